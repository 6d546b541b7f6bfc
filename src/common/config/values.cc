#include "common/config/values.h"

#include <absl/strings/str_replace.h>
#include <absl/time/time.h>

#include <algorithm>
#include <array>
#include <cctype>
#include <charconv>
#include <cmath>
#include <ctime>

#include "common/base/format.h"

namespace curvefs::config {
namespace {

struct Unit {
  std::string_view name;
  double factor;
};

// Splits `text` into a non-negative decimal number and the unit that follows it, in lower case.
bool SplitUnit(std::string_view text, double* number, std::string* unit) {
  auto [end, error] =
      std::from_chars(text.data(), text.data() + text.size(), *number, std::chars_format::fixed);
  if (error != std::errc() || !std::isfinite(*number) || *number < 0) return false;
  for (const char* p = end; p != text.data() + text.size(); ++p) {
    if (*p != ' ') unit->push_back(static_cast<char>(std::tolower(static_cast<unsigned char>(*p))));
  }
  return true;
}

constexpr std::array<std::string_view, 6> kSizeUnits = {"", "k", "m", "g", "t", "p"};

}  // namespace

Result<uint64_t> ParseSize(std::string_view text) {
  double number = 0;
  std::string unit;
  if (SplitUnit(text, &number, &unit)) {
    double factor = 1;
    for (std::string_view name : kSizeUnits) {
      const std::string base(name);
      if (unit == base || unit == base + "b" || (!base.empty() && unit == base + "ib")) {
        const double bytes = base.empty() ? number : std::round(number * factor);
        // A double cannot represent every integer above 2^53.
        if (number > 0x1p53 || bytes > 0x1p62 || bytes != std::floor(bytes)) break;
        if (bytes == 0 && number != 0) break;  // 0 often means no limit.
        return static_cast<uint64_t>(bytes);
      }
      factor *= 1024;
    }
  }
  return Fail(
      Code::kInvalid,
      fmt::format("'{}' is not a size; use a number with an optional unit, such as 64KiB or 1G", text));
}

std::string FormatSize(uint64_t bytes) {
  static constexpr std::array<const char*, 6> kNames = {"", "KiB", "MiB", "GiB", "TiB", "PiB"};
  size_t unit = 0;
  while (bytes != 0 && bytes % 1024 == 0 && unit + 1 < kNames.size()) {
    bytes /= 1024;
    ++unit;
  }
  return fmt::format("{}{}", bytes, kNames[unit]);
}

std::string RoundedSize(uint64_t bytes) {
  static constexpr std::array<const char*, 6> kNames = {"B", "KiB", "MiB", "GiB", "TiB", "PiB"};
  size_t unit = 0;
  auto value = static_cast<double>(bytes);
  for (; value >= 1024 && unit + 1 < kNames.size(); ++unit) value /= 1024;
  return fmt::format("{:g}{}", std::round(value * 10) / 10, kNames[unit]);
}

Result<uint64_t> ParseCount(std::string_view text) {
  uint64_t value = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value);
  if (error != std::errc() || end != text.data() + text.size())
    return Fail(Code::kInvalid, fmt::format("'{}' is not a non-negative integer", text));
  return value;
}

Result<Duration> ParseDuration(std::string_view text) {
  static constexpr std::array<Unit, 10> kUnits = {{{"ns", 1},
                                                   {"us", 1e3},
                                                   {"ms", 1e6},
                                                   {"s", 1e9},
                                                   {"sec", 1e9},
                                                   {"m", 60e9},
                                                   {"min", 60e9},
                                                   {"h", 3600e9},
                                                   {"d", 86400e9},
                                                   {"w", 7 * 86400e9}}};
  const auto invalid = [text](const std::string& problem) {
    return Fail(Code::kInvalid,
                fmt::format("'{}' {}; use a number followed by ms, s, m (minutes), h, d or w, such as 30d",
                            text, problem));
  };
  double number = 0;
  std::string unit;
  if (!SplitUnit(text, &number, &unit)) return invalid("is not a duration");
  if (unit.empty()) return number == 0 ? Result<Duration>(Duration()) : invalid("has no unit");
  // Other programs read "M" as months. Reading it as minutes would cut a retention period short.
  if (unit == "m" && text.contains('M')) return invalid("is ambiguous");
  for (const Unit& u : kUnits) {
    if (unit != u.name) continue;
    if (number * u.factor >= 9e18) return invalid("is too long");
    return Duration(std::llround(number * u.factor));
  }
  return invalid("is not a duration");
}

std::string FormatExactDuration(Duration duration) {
  struct Exact {
    const char* name;
    int64_t ns;
  };
  static constexpr std::array<Exact, 7> kUnits = {{{"d", 86'400'000'000'000},
                                                   {"h", 3'600'000'000'000},
                                                   {"m", 60'000'000'000},
                                                   {"s", 1'000'000'000},
                                                   {"ms", 1'000'000},
                                                   {"us", 1'000},
                                                   {"ns", 1}}};
  if (duration.count() == 0) return "0s";
  for (const Exact& u : kUnits) {
    if (duration.count() % u.ns == 0) return fmt::format("{}{}", duration.count() / u.ns, u.name);
  }
  return {};
}

Result<Timestamp> ParsePastTime(const std::string& text, Timestamp now) {
  const std::string short_age = absl::StrReplaceAll(text, {{" ago", ""},
                                                           {" seconds", "s"},
                                                           {" second", "s"},
                                                           {" minutes", "m"},
                                                           {" minute", "m"},
                                                           {" hours", "h"},
                                                           {" hour", "h"},
                                                           {" days", "d"},
                                                           {" day", "d"},
                                                           {" weeks", "w"},
                                                           {" week", "w"}});
  if (const auto age = ParseDuration(short_age)) return Timestamp{now.ns - age->count()};
  if (absl::Time time; absl::ParseTime(absl::RFC3339_full, text, &time, nullptr))
    return Timestamp{absl::ToUnixNanos(time)};
  for (const char* format : {"%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d"}) {
    std::tm parts{.tm_isdst = -1};
    const char* end = ::strptime(text.c_str(), format, &parts);
    if (end != nullptr && *end == '\0') return Timestamp::From(std::mktime(&parts), 0);
  }
  return Fail(
      Code::kInvalid,
      fmt::format("'{}' is neither an age such as 10m nor a time such as 2026-01-31T17:05:00Z", text));
}

Result<bool> ParseBool(std::string_view text) {
  for (std::string_view yes : {"true", "yes", "on", "1"}) {
    if (text == yes) return true;
  }
  for (std::string_view no : {"false", "no", "off", "0"}) {
    if (text == no) return false;
  }
  return Fail(Code::kInvalid, fmt::format("'{}' is neither true nor false", text));
}

std::vector<std::string> SplitList(std::string_view text) {
  std::vector<std::string> items;
  while (!text.empty()) {
    const size_t end = std::min(text.find(','), text.size());
    items.emplace_back(text.substr(0, end));
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return items;
}

}  // namespace curvefs::config
