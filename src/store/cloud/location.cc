#include "store/cloud/location.h"

#include <algorithm>
#include <cctype>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "store/cloud/encoding.h"

namespace curvefs::store::cloud {
namespace {

constexpr std::string_view kSchemes[] = {"s3://", "gs://", "az://"};  // By Provider.
constexpr size_t kMaxBucket = 255;  // AWS allows 63, but other stores allow more.
constexpr size_t kMaxPrefix = 512;  // A whole key may have 1024 bytes.

bool HostChar(char c) {
  return std::isalnum(static_cast<unsigned char>(c)) != 0 || c == '-' || c == '.' || c == '_';
}

}  // namespace

std::optional<Provider> ProviderOf(std::string_view url) {
  for (size_t i = 0; i < std::size(kSchemes); ++i) {
    if (url.starts_with(kSchemes[i])) return static_cast<Provider>(i);
  }
  return std::nullopt;
}

Result<Location> Location::Parse(std::string_view text, bool is_data_store) {
  Location location{.provider = ProviderOf(text).value_or(Provider::kS3)};
  const std::string_view scheme = kSchemes[static_cast<size_t>(location.provider)];
  auto wrong = [&](const std::string& what) {
    return Fail(Code::kInvalid, fmt::format("'{0}' {1}; use {2}BUCKET/PREFIX, for example {2}my-bucket/home",
                                            text, what, scheme));
  };
  if (location.provider == Provider::kAzure && text.contains("sig="))
    return Fail(Code::kInvalid, "the URL must not contain a SAS token; set AZURE_STORAGE_SAS_TOKEN instead");
  if (!text.starts_with(scheme)) return wrong("is not an s3://, gs:// or az:// URL");
  std::string_view rest = text.substr(scheme.size());
  location.bucket = rest.substr(0, rest.find('/'));
  rest.remove_prefix(std::min(location.bucket.size() + 1, rest.size()));
  while (rest.ends_with('/')) rest.remove_suffix(1);
  location.prefix = rest;
  if (location.bucket.empty()) return wrong("has no bucket name");
  if (location.bucket.size() > kMaxBucket || !std::ranges::all_of(location.bucket, HostChar))
    return wrong("has an invalid bucket name");
  if (location.prefix.size() > kMaxPrefix)
    return wrong(fmt::format("has a prefix of more than {} bytes", kMaxPrefix));
  for (std::string_view left = location.prefix; !left.empty();) {
    const std::string_view part = left.substr(0, left.find('/'));
    if (part.empty() || part == "." || part == "..")
      return wrong("has an empty component, '.' or '..' in its prefix");
    if (is_data_store &&
        std::ranges::any_of(part, [](char c) { return c < 0x21 || c > 0x7e || c == '"' || c == '\\'; }))
      return wrong("has a space, a quote, a backslash or a character outside printable ASCII in its prefix");
    left.remove_prefix(std::min(part.size() + 1, left.size()));
  }
  return location;
}

std::string Location::ToString() const {
  return std::string(kSchemes[static_cast<size_t>(provider)]) + bucket + (prefix.empty() ? "" : "/" + prefix);
}

std::string Location::Key(std::string_view rest) const {
  return prefix.empty() ? std::string(rest) : prefix + "/" + std::string(rest);
}

Result<Endpoint> Endpoint::Parse(std::string_view text, Provider provider) {
  auto wrong = [&](const std::string& what) {
    return Fail(Code::kInvalid,
                fmt::format("'{}' {}; use https://HOST or http://HOST:PORT, without a path", text, what));
  };
  if (text.contains('?'))
    return Fail(Code::kInvalid, "the endpoint must not have a query, such as a SAS token");
  Endpoint endpoint;
  if (text.starts_with("http://")) {
    endpoint.tls = false;
  } else if (!text.starts_with("https://")) {
    return wrong("is not an S3 endpoint");
  }
  std::string_view rest = text.substr(endpoint.tls ? 8 : 7);
  if (rest.ends_with('/')) rest.remove_suffix(1);
  if (rest.find('@') != rest.npos) {
    return Fail(Code::kInvalid,
                "the S3 endpoint must not contain credentials; set AWS_ACCESS_KEY_ID and "
                "AWS_SECRET_ACCESS_KEY instead");
  }
  if (const size_t slash = rest.find('/'); provider == Provider::kAzure && slash != rest.npos) {
    endpoint.path = rest.substr(slash);
    if (endpoint.path == "/" || !std::ranges::all_of(rest.substr(slash + 1), HostChar))
      return wrong("has an invalid account name");
    rest = rest.substr(0, slash);
  }
  size_t host_end = rest.find(':');
  if (rest.starts_with('[')) host_end = rest.find(']') == rest.npos ? 0 : rest.find(']') + 1;
  host_end = std::min(host_end, rest.size());
  std::string_view host = rest.substr(0, host_end), port = rest.substr(host_end);
  const bool literal = host.starts_with('[');
  if (host.empty() || (literal ? host.find_first_not_of("[]:.0123456789abcdefABCDEF") != host.npos
                               : !std::ranges::all_of(host, HostChar))) {
    return wrong("has an invalid host name");
  }
  if (!port.empty()) {
    const std::string_view digits = port.substr(1);
    if (port[0] != ':' || digits.empty() || digits.size() > 5 ||
        digits.find_first_not_of("0123456789") != digits.npos || std::stoi(std::string(digits)) > 65535) {
      return wrong("has an invalid port");
    }
    if (digits == (endpoint.tls ? "443" : "80")) port = {};
  }
  endpoint.authority = std::string(host) + std::string(port);
  return endpoint;
}

Endpoint Endpoint::OfAws(std::string_view region) {
  return {true, "s3." + std::string(region) + ".amazonaws.com"};
}

std::string Endpoint::ToString() const {
  return (tls ? "https://" : "http://") + authority + path;
}

std::optional<Redirect> ParseRedirect(std::string_view location, const Endpoint& from) {
  location = location.substr(0, location.find_first_of("?#"));
  Redirect redirect{.endpoint = from};
  if (!location.starts_with('/')) {
    const size_t scheme_end = location.find("://");
    if (scheme_end == location.npos) return std::nullopt;
    const size_t path_begin = std::min(location.find('/', scheme_end + 3), location.size());
    const auto endpoint = Endpoint::Parse(location.substr(0, path_begin));
    if (!endpoint || (from.tls && !endpoint->tls)) return std::nullopt;
    redirect.endpoint = *endpoint;
    location.remove_prefix(path_begin);
  }
  redirect.path = location.empty() ? "/" : UriEncode(UriDecode(location), true);
  return redirect;
}

Address AddressOf(const Endpoint& endpoint, Style style, std::string_view bucket, std::string_view key) {
  const std::string encoded = UriEncode(key, true);
  if (style == Style::kVirtual) return {std::string(bucket) + "." + endpoint.authority, "/" + encoded};
  return {endpoint.authority, endpoint.path + "/" + std::string(bucket) + (key.empty() ? "" : "/" + encoded)};
}

}  // namespace curvefs::store::cloud
