// The encodings and hashes that S3 requests use.
#pragma once

#include <string>
#include <string_view>

#include "common/base/buffer.h"
#include "common/base/clock.h"

struct evp_md_st;
struct evp_md_ctx_st;

namespace curvefs::store::cloud {

// Computes a hash incrementally. Not thread-safe.
class Hasher {
 public:
  static Hasher Md5();
  static Hasher Sha256();
  Hasher& Add(const BufferList& bytes);
  std::string Finish();  // Returns the binary hash. Call it once.

 private:
  explicit Hasher(const evp_md_st* kind);
  std::unique_ptr<evp_md_ctx_st, void (*)(evp_md_ctx_st*)> context_;
};

// Convert between an ETag as HTTP writes it, and a version, which has no quotes.
std::string VersionOfEtag(std::string_view etag);
std::string EtagOfVersion(const std::string& version);

// Percent-encodes every byte except letters, digits, "-._~" and, if `keep_slash`, '/'.
std::string UriEncode(std::string_view text, bool keep_slash);

std::string Sha256Hex(std::string_view bytes);
std::string Sha256Hex(const BufferList& bytes);
std::string Crc32cBase64(const BufferList& bytes);
std::string Md5Base64(const BufferList& bytes);

// Formats a time as "20130524T000000Z". The first eight characters are the date.
std::string AmzTime(Timestamp time);

// Formats a time as "Fri, 24 May 2013 00:00:00 GMT", whatever the locale.
std::string HttpDate(Timestamp time);
// These return 0 if the text is malformed.
Timestamp ParseHttpDate(const std::string& text);
Timestamp ParseRfc3339(const std::string& text);

}  // namespace curvefs::store::cloud
