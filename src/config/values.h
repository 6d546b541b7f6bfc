// Sizes, durations and yes/no as people write them.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/clock.h"
#include "base/status.h"

namespace curvefs::config {

// "65536", "64KiB", "64K", "1G", "1.5MiB": all units are powers of 1024; case does not matter. kInvalid.
Result<uint64_t> ParseSize(std::string_view text);
// The shortest exact form: "64KiB", "65537". Zero is "0".
std::string FormatSize(uint64_t bytes);
// For people, rounded: "1.5 GiB".
std::string RoundedSize(uint64_t bytes);

// Parses "200ms", "1.5s", "2m", "1h", "7d" or "4w". Every duration except "0" needs a unit. Returns kInvalid
// for anything else, including "1M", which could mean minutes or months.
Result<Duration> ParseDuration(std::string_view text);
std::string FormatDuration(Duration duration);

// "true", "yes", "on", "1" and "false", "no", "off", "0". kInvalid.
Result<bool> ParseBool(std::string_view text);

}  // namespace curvefs::config
