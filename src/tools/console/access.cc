#include "tools/console/access.h"

#include "common/net/token.h"

namespace curvefs::console {

Status CheckAccess(const std::string& token, const net::HttpRequest& request) {
  const auto header = [&](const char* name) {
    const auto found = request.headers.find(name);
    return found != request.headers.end() ? found->second : "";
  };
  const std::string host = header("host"), origin = header("origin");
  if (header("sec-fetch-site") == "cross-site" ||
      (!origin.empty() && origin != "http://" + host && origin != "https://" + host))
    return {Code::kNotPermitted, "the request comes from another web site"};
  // Comparing hashes reveals nothing about the token through timing.
  if (net::TokenHash(header("authorization")) == net::TokenHash("Bearer " + token)) return {};
  return {Code::kAccessDenied, "this needs the token of the console"};
}

}  // namespace curvefs::console
