// Parses and formats the values of options: sizes, counts, durations, booleans and lists.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::config {

// Parses "65536", "64KiB", "64K", "1G" or "1.5MiB". Units are powers of 1024 and are case-insensitive.
// Returns kInvalid for anything else.
Result<uint64_t> ParseSize(std::string_view text);
// Returns the shortest exact form that ParseSize accepts, such as "64KiB" or "65537".
std::string FormatSize(uint64_t bytes);
// The same notation for a measured size, rounded to one decimal place, such as "1.5GiB" or "12B".
std::string RoundedSize(uint64_t bytes);

// Parses a decimal number without a sign. Returns kInvalid for anything else.
Result<uint64_t> ParseCount(std::string_view text);

// Parses "200ms", "1.5s", "2m", "1h", "7d" or "4w". Every duration except "0" needs a unit. Returns kInvalid
// for anything else, including "1M", which could mean minutes or months.
Result<Duration> ParseDuration(std::string_view text);
// Returns the shortest exact form that ParseDuration accepts, such as "90s" or "7d".
std::string FormatExactDuration(Duration duration);

// Parses a time as FormatTime prints it, a local time such as "2026-01-31 17:05", or a duration before `now`,
// such as "10m" or "10 minutes ago". Returns kInvalid for anything else.
Result<Timestamp> ParsePastTime(const std::string& text, Timestamp now);

// Accepts "true", "yes", "on", "1", "false", "no", "off" and "0". Returns kInvalid for anything else.
Result<bool> ParseBool(std::string_view text);

// Splits "a,b,c" at the commas. An empty text has no items, and a trailing comma is ignored.
std::vector<std::string> SplitList(std::string_view text);

}  // namespace curvefs::config
