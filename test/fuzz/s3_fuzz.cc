// Fuzzes the replies and the settings of S3.
#include <cctype>

#include "common/base/status.h"
#include "store/cloud/credential_providers.h"
#include "store/cloud/credentials.h"
#include "store/cloud/http.h"
#include "store/cloud/location.h"
#include "store/cloud/protocol.h"
#include "store/cloud/store.h"
#include "store/cloud/xml.h"
#include "test/fuzz/fuzzer.h"

namespace curvefs::store::cloud {
namespace {

// Fuzzes the parsers of each provider's replies, which may fail only with kCorrupt. Also checks that keys in
// a generated request cannot inject XML elements.
void FuzzS3Xml(std::string_view text) {
  if (auto page = ParseListPage(text)) {
    CURVEFS_CHECK(!page->truncated || !page->next.empty() || !page->objects.empty());
  } else {
    CURVEFS_CHECK(page.error().code() == Code::kCorrupt);
  }
  if (auto failures = ParseDeleteResult(text); !failures) {
    CURVEFS_CHECK(failures.error().code() == Code::kCorrupt);
  }
  for (const Protocol* protocol : {&S3Protocol(), &GcsProtocol(), &AzureProtocol()}) {
    const auto page = protocol->ParseListing({Kind::kList}, text);
    CURVEFS_CHECK(page || page.error().code() == Code::kCorrupt);
    (void)protocol->ReadError({.status = 404, .text = std::string(text)});
  }
  const std::vector<std::string> words = {std::string(text.substr(0, text.size() / 2)),
                                          std::string(text.substr(text.size() / 2))};
  auto result = ParseDeleteResult(DeleteRequest(words));
  CURVEFS_CHECK(!result || result->empty());
}
const fuzz::Target kFuzzS3Xml("s3", 0, FuzzS3Xml);

// Fuzzes the HTTP header parsers. A parsed header must have a lower-case name and a trimmed value. A parsed
// Content-Range must satisfy first <= last < total.
void FuzzS3Header(std::string_view text) {
  if (auto header = ParseHeader(text)) {
    CURVEFS_CHECK(!header->name.empty() && header->name.size() + header->value.size() < text.size());
    for (const unsigned char c : header->name) CURVEFS_CHECK(std::tolower(c) == c && c != ':');
    const std::string& v = header->value;
    CURVEFS_CHECK(v.empty() || (!std::isspace(static_cast<unsigned char>(v.front())) || v.front() == '\v' ||
                                v.front() == '\f'));
    CURVEFS_CHECK(v.empty() || (v.back() != '\n' && v.back() != '\r' && v.back() != ' ' && v.back() != '\t'));
  }
  if (auto range = ParseContentRange(text)) {
    CURVEFS_CHECK(range->first <= range->last && range->last < range->total);
  }
}
const fuzz::Target kFuzzS3Header("s3", 1, FuzzS3Header);

void CheckAddress(const store::cloud::Address& address) {
  CURVEFS_CHECK(!address.host.empty() && address.host.find_first_of("\r\n \t/") == std::string::npos);
  CURVEFS_CHECK(address.path.starts_with('/'));
  for (const char c : address.path) CURVEFS_CHECK(c > ' ' && c < 127);
}

// Fuzzes the parsers of S3 locations and endpoints. A parsed value must survive a round trip, and the request
// addresses built from it must contain no unescaped special characters.
void FuzzS3Location(std::string_view text) {
  if (auto location = Location::Parse(text)) {
    auto again = Location::Parse(location->ToString());
    CURVEFS_CHECK(again && again->bucket == location->bucket && again->prefix == location->prefix);
    const std::string key = location->Key("objects/x");
    CURVEFS_CHECK(!key.starts_with('/') && key.ends_with("objects/x"));
    for (Style style : {Style::kPath, Style::kVirtual})
      CheckAddress(AddressOf({.tls = true, .authority = "host:1"}, style, location->bucket, key));
  } else {
    CURVEFS_CHECK(location.error().code() == Code::kInvalid);
  }
  if (auto endpoint = Endpoint::Parse(text)) {
    auto again = Endpoint::Parse(endpoint->ToString());
    CURVEFS_CHECK(again && again->tls == endpoint->tls && again->authority == endpoint->authority);
    for (Style style : {Style::kPath, Style::kVirtual})
      CheckAddress(AddressOf(*endpoint, style, "bucket", text));
  } else {
    CURVEFS_CHECK(endpoint.error().code() == Code::kInvalid);
  }
  if (const auto redirect = ParseRedirect(text, {.tls = true, .authority = "host"}))
    CURVEFS_CHECK(redirect->endpoint.tls && redirect->path.starts_with('/'));
}
const fuzz::Target kFuzzS3Location("s3", 2, FuzzS3Location);

// Fuzzes the parser of AWS credentials files; the first line is the profile name. It must fail, or return
// non-empty keys without line breaks or surrounding spaces.
void FuzzS3Credentials(std::string_view text) {
  const std::string_view profile = text.substr(0, text.find('\n'));
  text.remove_prefix(profile.size());
  auto keys = store::cloud::ParseCredentials(text, profile);
  if (!keys) {
    CURVEFS_CHECK(keys.error().code() == Code::kNotFound || keys.error().code() == Code::kInvalid);
    return;
  }
  CURVEFS_CHECK(!keys->access_key.empty() && !keys->secret_key.empty());
  for (const std::string& key : {keys->access_key, keys->secret_key, keys->session_token}) {
    CURVEFS_CHECK(key.find_first_of("\r\n") == key.npos);
    CURVEFS_CHECK(key.empty() || (key.front() != ' ' && key.back() != ' '));
  }
}
const fuzz::Target kFuzzS3Credentials("s3", 3, FuzzS3Credentials);

// Fuzzes the marker of a store and the reply of a credential provider. Credentials must not inject a header.
void FuzzS3Json(std::string_view text) {
  const auto owner = ParseMarker(text, {.bucket = "bucket"});
  CURVEFS_CHECK(owner ? !owner->uuid.empty()
                      : owner.error().code() == Code::kCorrupt ||
                            owner.error().code() == Code::kUnsupportedVersion);
  const auto keys = ParseJsonCredentials(text, "Token");
  if (keys)
    CURVEFS_CHECK((keys->access_key + keys->session_token).find_first_of("\r\n") == std::string::npos);
  if (const auto token = ParseAccessToken(text)) CURVEFS_CHECK(!token->bearer_token.contains('\n'));
  if (owner || keys) fuzz::NoteAccepted();
}
const fuzz::Target kFuzzS3Json("s3", 4, FuzzS3Json);

}  // namespace
}  // namespace curvefs::store::cloud
