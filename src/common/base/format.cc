#include "common/base/format.h"

#include <absl/strings/escaping.h>
#include <absl/time/time.h>

#include <algorithm>
#include <cmath>
#include <utility>

namespace curvefs {

std::string FormatDuration(std::chrono::duration<double> duration) {
  // Each unit, with the number of them in the next one.
  constexpr std::pair<const char*, double> kUnits[] = {{"ns", 1000}, {"us", 1000}, {"ms", 1000}, {"s", 60},
                                                       {"m", 60},    {"h", 24},    {"d", 1000}};
  double value = duration.count() * 1e9;
  if (value == 0) return "0s";
  for (const auto& [unit, limit] : kUnits) {
    if (std::abs(value) < std::min(limit - 0.05, 999.5)) return fmt::format("{:.3g}{}", value, unit);
    value = std::copysign(std::max(std::abs(value) / limit, 1.0), value);
  }
  return fmt::format("{:.0f}d", duration / std::chrono::days(1));
}

std::string FormatTime(Timestamp time, int fraction_digits) {
  return absl::FormatTime(fmt::format("%Y-%m-%dT%H:%M:%E{}SZ", fraction_digits), absl::FromUnixNanos(time.ns),
                          absl::UTCTimeZone());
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
