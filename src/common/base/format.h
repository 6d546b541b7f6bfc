// Text formatting. Include this header to use fmt::format with Status, Code and the strong ids.
#pragma once

#include <fmt/format.h>

#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"

namespace curvefs {

// Rounds a duration to three digits and one unit, such as "250ms", "1.5s" or "2.25h". Options accept this
// form.
std::string FormatDuration(std::chrono::duration<double> duration);
// Formats a point in time as in RFC 3339, in UTC, such as "2026-01-31T17:05:00Z". It is rounded down.
std::string FormatTime(Timestamp time, int fraction_digits = 0);

// The forms of durations and times in the JSON output of commands.
inline double InSeconds(std::chrono::duration<double> duration) {
  return duration.count();
}
inline std::string JsonTime(Timestamp time) {
  return FormatTime(time, 9);
}

// Lower-case hexadecimal, two digits per byte.
std::string HexEncode(std::string_view bytes);
// Base64 with padding (RFC 4648, section 4).
std::string Base64Encode(std::string_view bytes);
// Returns kInvalid unless `text` is exactly what Base64Encode produces for some input.
Result<std::string> Base64Decode(std::string_view text);

namespace internal {
// The base of our formatters, which accept no format specification. Deriving from one of fmt's formatters
// would compile its padding and number conversion into every translation unit.
struct PlainFormatter {
  constexpr auto parse(fmt::format_parse_context& context) { return context.begin(); }
  static fmt::appender Write(std::string_view text, fmt::format_context& context);
};
}  // namespace internal

}  // namespace curvefs

// Formats as Status::ToString().
template <>
struct fmt::formatter<curvefs::Status> : curvefs::internal::PlainFormatter {
  auto format(const curvefs::Status& status, fmt::format_context& context) const {
    return Write(status.ToString(), context);
  }
};

// Formats as CodeName().
template <>
struct fmt::formatter<curvefs::Code> : curvefs::internal::PlainFormatter {
  auto format(curvefs::Code code, fmt::format_context& context) const {
    return Write(curvefs::CodeName(code), context);
  }
};

// Formats as the underlying integer.
template <typename Tag, typename Rep>
struct fmt::formatter<curvefs::StrongId<Tag, Rep>> : curvefs::internal::PlainFormatter {
  auto format(curvefs::StrongId<Tag, Rep> id, fmt::format_context& context) const {
    return Write(fmt::format("{}", id.value), context);
  }
};
