// Structured logging. A log line is fixed text followed by `key=value` fields:
//
//   LogError("failed to persist peer addresses", {{"path", path}, {"error", status}});
//   // failed to persist peer addresses path=/srv/ms/peers error="no space: write: No space left on device"
//
// Put everything that varies in a field. Operators search for the fixed text, and repeated warnings and
// errors are rate-limited by it. All functions are thread-safe.
#pragma once

#include <functional>
#include <initializer_list>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>

#include "common/base/clock.h"
#include "common/base/format.h"

namespace curvefs {

enum class LogLevel {
  kDebug,    // Detail for developers, such as one line per retry. Hidden by default.
  kInfo,     // A normal but rare event, such as a mount or an election.
  kWarning,  // A fault that the process works around.
  kError,    // A fault that fails requests or needs an operator.
};

// One field of a log line. The value can be a std::chrono duration or anything that fmt can format, which
// includes Status and the strong ids. `key` must outlive the field.
struct LogField {
  template <typename T>
  LogField(std::string_view name, const T& field_value) : key(name) {
    if constexpr (std::is_convertible_v<const T&, Duration>) {
      value = FormatDuration(field_value);
    } else {
      value = fmt::format("{}", field_value);
    }
  }

  std::string_view key;
  std::string value;
};
using LogFields = std::initializer_list<LogField>;

// Returns `text` followed by the fields. Values that are empty or contain spaces, quotes or control
// characters are quoted and escaped.
std::string FormatLogLine(std::string_view text, LogFields fields);

// Writes one line. Warnings and errors are subject to a LogRateLimiter.
void Log(LogLevel level, std::string_view text, LogFields fields = {});

inline void LogDebug(std::string_view text, LogFields fields = {}) {
  Log(LogLevel::kDebug, text, fields);
}
inline void LogInfo(std::string_view text, LogFields fields = {}) {
  Log(LogLevel::kInfo, text, fields);
}
inline void LogWarning(std::string_view text, LogFields fields = {}) {
  Log(LogLevel::kWarning, text, fields);
}
inline void LogError(std::string_view text, LogFields fields = {}) {
  Log(LogLevel::kError, text, fields);
}

// Receives each formatted line, without a trailing newline. Calls are serialized. A sink must not log.
using LogSink = std::function<void(LogLevel, const std::string&)>;

// Replaces the sink and resets the rate limits. Without a sink, warnings and errors go to standard error.
void SetLogSink(LogSink sink);

// A token bucket for each distinct text: kBurst lines at once, then one line every kInterval.
// Not thread-safe.
class LogRateLimiter {
 public:
  static constexpr int kBurst = 20;
  static constexpr Duration kInterval = std::chrono::seconds(5);

  // Returns nullopt if the line must be dropped. Otherwise returns the number of lines with this text that
  // were dropped since the last one that was admitted.
  std::optional<uint64_t> Admit(std::string_view text, SteadyTime now);

 private:
  struct Bucket {
    SteadyTime full_at;  // The time at which the bucket will hold kBurst tokens again.
    uint64_t dropped = 0;
  };
  std::map<std::string, Bucket, std::less<>> buckets_;
};

}  // namespace curvefs
