#include "store/cloud/encoding.h"

#include <absl/strings/ascii.h>
#include <absl/time/time.h>
#include <curl/curl.h>
#include <openssl/evp.h>

#include <algorithm>
#include <array>
#include <ctime>
#include <iomanip>
#include <iterator>
#include <memory>
#include <sstream>

#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/base/status.h"

namespace curvefs::store::cloud {

Hasher::Hasher(const EVP_MD* kind) : context_(EVP_MD_CTX_new(), EVP_MD_CTX_free) {
  const ForkGuard guard;
  CURVEFS_CHECK(context_ != nullptr && EVP_DigestInit_ex(context_.get(), kind, nullptr) == 1);
}

Hasher Hasher::Md5() {
  return Hasher(EVP_md5());
}

Hasher Hasher::Sha256() {
  return Hasher(EVP_sha256());
}

Hasher& Hasher::Add(const BufferList& bytes) {
  ForEachPiece(bytes, [&](const char* data, size_t n) {
    CURVEFS_CHECK(EVP_DigestUpdate(context_.get(), data, n) == 1);
  });
  return *this;
}

std::string Hasher::Finish() {
  unsigned char digest[EVP_MAX_MD_SIZE];
  unsigned int n = 0;
  CURVEFS_CHECK(EVP_DigestFinal_ex(context_.get(), digest, &n) == 1);
  return std::string(digest, digest + n);
}

std::string VersionOfEtag(std::string_view etag) {
  std::string version(etag.substr(etag.starts_with("W/") ? 2 : 0));
  std::erase_if(version, [](char c) { return c == '"' || c < ' ' || c > '~'; });
  return version;
}

std::string EtagOfVersion(const std::string& version) {
  return '"' + version + '"';
}

std::string UriEncode(std::string_view text, bool keep_slash) {
  std::string out;
  out.reserve(text.size());
  for (char c : text) {
    if (absl::ascii_isalnum(static_cast<unsigned char>(c)) || std::string_view("-._~").contains(c) ||
        (c == '/' && keep_slash)) {
      out += c;
    } else {
      fmt::format_to(std::back_inserter(out), "%{:02X}", static_cast<unsigned char>(c));
    }
  }
  return out;
}

std::string Sha256Hex(std::string_view bytes) {
  return Sha256Hex(bytes.empty() ? BufferList() : BufferList{BufferSlice::CopyOf(bytes)});
}

std::string Sha256Hex(const BufferList& bytes) {
  return HexEncode(Hasher::Sha256().Add(bytes).Finish());
}

std::string Crc32cBase64(const BufferList& bytes) {
  uint32_t crc = 0;
  ForEachPiece(bytes, [&](const char* data, size_t n) { crc = Crc32c(crc, data, n); });
  std::string big_endian;
  PutBe(&big_endian, crc, 4);
  return Base64Encode(big_endian);
}

std::string Md5Base64(const BufferList& bytes) {
  return Base64Encode(Hasher::Md5().Add(bytes).Finish());
}

std::string AmzTime(Timestamp time) {
  const time_t seconds = time.sec();
  std::tm utc{};
  ::gmtime_r(&seconds, &utc);
  std::array<char, 32> text;
  return {text.data(), std::strftime(text.data(), text.size(), "%Y%m%dT%H%M%SZ", &utc)};
}

std::string HttpDate(Timestamp time) {
  const time_t seconds = time.sec();
  std::tm utc{};
  ::gmtime_r(&seconds, &utc);
  std::ostringstream text;
  text.imbue(std::locale::classic());
  text << std::put_time(&utc, "%a, %d %b %Y %T GMT");
  return text.str();
}

Timestamp ParseHttpDate(const std::string& text) {
  return {absl::ToUnixNanos(absl::FromTimeT(std::max<time_t>(curl_getdate(text.c_str(), nullptr), 0)))};
}

Timestamp ParseRfc3339(const std::string& text) {
  absl::Time time;
  if (!absl::ParseTime(absl::RFC3339_full, text, &time, nullptr)) return {};
  return {std::max<int64_t>(absl::ToUnixNanos(time), 1)};
}

}  // namespace curvefs::store::cloud
