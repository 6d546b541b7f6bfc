#include "console/access.h"

#include "net/token.h"

namespace curvefs::console {

Status CheckAccess(const AccessPolicy& policy, const net::HttpRequest& request) {
  const auto header = [&](const char* name) {
    const auto found = request.headers.find(name);
    return found != request.headers.end() ? found->second : "";
  };
  const std::string host = header("host"), origin = header("origin");
  if (header("sec-fetch-site") == "cross-site" ||
      (!origin.empty() && origin != "http://" + host && origin != "https://" + host))
    return {Code::kNotPermitted, "the request comes from another web site"};
  // Comparing hashes reveals nothing about the token through timing.
  if (net::TokenHash(header("authorization")) == net::TokenHash("Bearer " + policy.token)) return {};
  // With DNS rebinding, a foreign page reaches the loopback address under its own host name.
  auto address = net::ParseAddress(host);
  if (!address) address = net::ParseAddress(host + ":80");
  if (request.method == "GET" && policy.loopback && address && net::IsLoopbackHost(address->host)) return {};
  return {Code::kAccessDenied, "this needs the token of the console"};
}

}  // namespace curvefs::console
