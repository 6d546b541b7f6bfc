#include "common/base/printable.h"

#include <charconv>
#include <cstdint>

#include "common/base/format.h"

namespace curvefs {

std::string ToPrintable(std::string_view bytes) {
  return IsPrintableUtf8(bytes) ? std::string(bytes) : fmt::format("(base64 {})", Base64Encode(bytes));
}

bool IsPrintableUtf8(std::string_view s) {
  for (size_t i = 0; i < s.size();) {
    auto c = static_cast<unsigned char>(s[i]);
    if (c < 0x20 || c == 0x7f) return false;
    if (c < 0x80) {
      ++i;
      continue;
    }
    int more = c >= 0xf0 ? 3 : c >= 0xe0 ? 2 : 1;
    if (c < 0xc2 || c > 0xf4 || i + static_cast<size_t>(more) >= s.size()) return false;
    uint32_t code = c & (0x3fu >> more);
    for (int k = 1; k <= more; ++k) {
      auto next = static_cast<unsigned char>(s[i + static_cast<size_t>(k)]);
      if ((next & 0xc0) != 0x80) return false;
      code = code << 6 | (next & 0x3fu);
    }
    if ((more == 2 && code < 0x800) || (more == 3 && (code < 0x10000 || code > 0x10ffff))) return false;
    if (code >= 0xd800 && code <= 0xdfff) return false;
    i += static_cast<size_t>(more) + 1;
  }
  return true;
}

std::string TruncatePrintable(std::string_view bytes, size_t max_bytes) {
  std::string text = ToPrintable(bytes).substr(0, max_bytes);
  while (!IsPrintableUtf8(text)) text.pop_back();
  return text;
}

std::string UriDecode(std::string_view text) {
  std::string out;
  out.reserve(text.size());
  for (size_t i = 0; i < text.size(); ++i) {
    const char* digits = text.data() + i + 1;
    uint8_t byte = 0;
    if (text[i] == '%' && i + 2 < text.size() &&
        std::from_chars(digits, digits + 2, byte, 16).ptr == digits + 2) {
      out += static_cast<char>(byte);
      i += 2;
    } else {
      out += text[i];
    }
  }
  return out;
}

}  // namespace curvefs
