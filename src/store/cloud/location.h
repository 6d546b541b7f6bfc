// The URLs of buckets and endpoints, and the addresses of keys. Does no I/O.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::store::cloud {

enum class Provider { kS3, kGcs, kAzure };
// Returns the provider that the scheme of `url` selects, which is s3://, gs:// or az://.
std::optional<Provider> ProviderOf(std::string_view url);

// "s3://BUCKET/PREFIX", or the same with another provider's scheme. The prefix may be empty, and has no
// leading or trailing '/'.
struct Location {
  std::string bucket;
  std::string prefix;
  Provider provider = Provider::kS3;

  // Returns kInvalid if `text` is malformed. The prefix of a data store has a restricted alphabet.
  static Result<Location> Parse(std::string_view text, bool is_data_store = true);
  std::string ToString() const;
  std::string Key(std::string_view rest) const;  // Returns "PREFIX/rest".
};

// Whether the bucket's name is the first component of the path or of the host name.
enum class Style { kPath, kVirtual };

// The server, such as "https://HOST" or "http://HOST:PORT".
struct Endpoint {
  bool tls = true;
  std::string authority;  // The host, and the port unless it is the scheme's default.
  std::string path;  // Empty, or "/ACCOUNT" for an Azure server whose host name does not include the account.

  // Returns kInvalid if `text` is malformed.
  static Result<Endpoint> Parse(std::string_view text, Provider provider = Provider::kS3);
  static Endpoint OfAws(std::string_view region);
  std::string ToString() const;
};

// The address of a key. An empty key addresses the bucket.
struct Address {
  std::string host;  // The value of the Host header.
  std::string path;  // Percent-encoded. Starts with '/'.
};
Address AddressOf(const Endpoint& endpoint, Style style, std::string_view bucket, std::string_view key);

// The target of an HTTP redirect.
struct Redirect {
  Endpoint endpoint;  // Its authority is the Host header.
  std::string path;   // Percent-encoded as in Address, without the query.
};
// Parses the Location header of a reply that came from `from`. It holds an absolute URL or an absolute path.
// Returns nullopt if it is malformed, or if it leads from HTTPS to HTTP, which would expose the request.
std::optional<Redirect> ParseRedirect(std::string_view location, const Endpoint& from);

}  // namespace curvefs::store::cloud
