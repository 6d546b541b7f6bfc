#include "common/base/format.h"

#include <absl/strings/escaping.h>
#include <absl/time/time.h>

namespace curvefs {

std::string FormatDuration(Duration duration) {
  if (duration >= std::chrono::seconds(1)) duration = std::chrono::floor<std::chrono::milliseconds>(duration);
  return duration == Duration::zero() ? "0s" : absl::FormatDuration(absl::FromChrono(duration));
}

fmt::appender internal::PlainFormatter::Write(std::string_view text, fmt::format_context& context) {
  return std::copy(text.begin(), text.end(), context.out());
}

std::string HexEncode(std::string_view bytes) {
  return absl::BytesToHexString(absl::string_view(bytes.data(), bytes.size()));
}

std::string Base64Encode(std::string_view bytes) {
  return absl::Base64Escape(absl::string_view(bytes.data(), bytes.size()));
}

Result<std::string> Base64Decode(std::string_view text) {
  std::string bytes;
  // Abseil also accepts white space and missing padding. Encoding the result again rejects those.
  if (!absl::Base64Unescape(absl::string_view(text.data(), text.size()), &bytes) ||
      Base64Encode(bytes) != text)
    return Fail(Code::kInvalid, "invalid base64");
  return bytes;
}

}  // namespace curvefs
