#include "common/base/log.h"

#include <absl/strings/escaping.h>

#include <algorithm>
#include <cstdio>
#include <utility>

#include "common/base/fork_guard.h"
#include "common/base/mutex.h"

namespace curvefs {
namespace {

// The program has fewer distinct texts than this. The limit only guards against a caller that varies its
// text.
constexpr size_t kMaxLogBuckets = 1024;

struct Logger {
  Mutex mu;  // Held while the sink writes, so that lines do not interleave.
  LogSink sink CURVEFS_GUARDED_BY(mu);
  LogRateLimiter limiter CURVEFS_GUARDED_BY(mu);
};

// Never destroyed, because detached threads may log during exit.
Logger& GlobalLogger() {
  static Logger* logger = new Logger;
  return *logger;
}

void AppendLogField(const LogField& field, std::string* line) {
  const bool quote = field.value.empty() || std::ranges::any_of(field.value, [](unsigned char c) {
                       return c <= ' ' || c == '"' || c == '\\' || c == 0x7f;
                     });
  if (!quote) {
    *line += fmt::format(" {}={}", field.key, field.value);
    return;
  }
  *line += fmt::format(" {}=\"", field.key);
  for (const char& c : field.value) {
    if (c == '\'') {
      *line += c;  // Abseil would escape it, which is noise inside double quotes.
    } else {
      *line += absl::Utf8SafeCEscape(absl::string_view(&c, 1));
    }
  }
  *line += '"';
}

}  // namespace

std::optional<uint64_t> LogRateLimiter::Admit(std::string_view text, SteadyTime now) {
  auto it = buckets_.find(text);
  if (it == buckets_.end()) {
    if (buckets_.size() >= kMaxLogBuckets) buckets_.clear();
    it = buckets_.emplace(text, Bucket{now}).first;
  }
  Bucket& bucket = it->second;
  const SteadyTime full_at = std::max(bucket.full_at, now) + kInterval;
  if (full_at - now > kBurst * kInterval) {
    ++bucket.dropped;
    return std::nullopt;
  }
  bucket.full_at = full_at;
  return std::exchange(bucket.dropped, 0);
}

std::string FormatLogLine(std::string_view text, LogFields fields) {
  std::string line(text);
  for (const LogField& field : fields) AppendLogField(field, &line);
  return line;
}

void Log(LogLevel level, std::string_view text, LogFields fields) {
  const ForkGuard guard;
  std::string line = FormatLogLine(text, fields);
  Logger& logger = GlobalLogger();
  const MutexLock lock(logger.mu);
  if (level >= LogLevel::kWarning) {
    const auto dropped = logger.limiter.Admit(text, Clock::System().Steady());
    if (!dropped) return;
    if (*dropped > 0) AppendLogField({"suppressed", *dropped}, &line);
  }
  if (logger.sink) {
    logger.sink(level, line);
  } else if (level >= LogLevel::kWarning) {
    std::fprintf(stderr, "curvefs: %s%s\n", level == LogLevel::kWarning ? "warning: " : "", line.c_str());
  }
}

void SetLogSink(LogSink sink) {
  const ForkGuard guard;
  Logger& logger = GlobalLogger();
  const MutexLock lock(logger.mu);
  logger.sink = std::move(sink);
  logger.limiter = {};
}

}  // namespace curvefs
