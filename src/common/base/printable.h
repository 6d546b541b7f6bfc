// Helpers for showing arbitrary bytes, such as file names, in messages and in JSON.
#pragma once

#include <string>
#include <string_view>

namespace curvefs {

// Returns true if `bytes` is well-formed UTF-8 (no surrogates or overlong forms) and contains no ASCII
// control characters.
bool IsPrintableUtf8(std::string_view bytes);

// Returns `bytes` unchanged if IsPrintableUtf8 accepts them, and "(base64 ...)" otherwise.
std::string ToPrintable(std::string_view bytes);
// Like ToPrintable, but cuts the result at a character boundary so that it has at most `max_bytes`.
std::string TruncatePrintable(std::string_view bytes, size_t max_bytes);

// Reverses percent-encoding (RFC 3986). '+' and malformed escapes are left unchanged.
std::string UriDecode(std::string_view text);

}  // namespace curvefs
