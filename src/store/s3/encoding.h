// The encodings and hashes that S3 requests use.
#pragma once

#include <string>
#include <string_view>

#include "common/base/buffer.h"
#include "common/base/clock.h"

namespace curvefs::object::s3 {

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

}  // namespace curvefs::object::s3
