#include "client/data/read_stream.h"

#include <algorithm>
#include <utility>

namespace curvefs::data {
namespace {

constexpr size_t kMaxRuns = 128;
constexpr uint64_t kRecentReads = 256;
// Requests of one run may be reordered by kOvertaking times their size plus kOutOfOrder bytes.
constexpr uint64_t kOvertaking = 4, kOutOfOrder = 64 << 10;
constexpr uint64_t kMaxExpected = 16 << 20;
constexpr uint64_t kMinRunBytes = 128 << 10;  // Shorter runs do not fetch whole objects.
constexpr uint32_t kMaxPartialRequests = 8;   // A run with more requests fetches whole objects.
constexpr uint64_t kEagerness = 8;   // The growth factor of the window if a run has no expected length.
constexpr uint32_t kMinStrides = 2;  // The number of equal distances in a row that make a stride.
constexpr int64_t kStridesAhead = 4;

}  // namespace

AccessPattern::Kind AccessPattern::RecordRead(Range read, uint64_t through) {
  constexpr int kMax = 8;
  const int score = score_.load(std::memory_order_relaxed);
  const bool begins = read.begin == 0, ends = read.begin < through && read.end >= through;
  if (begins != ends)
    score_.store(std::clamp(score + (ends ? 2 : -1), -kMax, kMax), std::memory_order_relaxed);
  return score > 1 ? Kind::kWholeFiles : score < -2 ? Kind::kHeadsOnly : Kind::kUnknown;
}

ReadStream::Advice ReadStream::RecordRead(Range read, uint64_t all_bytes, Pattern pattern,
                                          const Limits& limits) {
  const MutexLock lock(mu_);
  const uint64_t now = ++reads_;
  const auto found = std::find_if(runs_.rbegin(), runs_.rend(), [&](const Run& run) {
    // With many runs a random read often lands near one, so old runs get less slack.
    const bool within = read.begin >= run.read.begin && read.end <= run.read.end;
    const bool likely = now - run.last_read <= (run.fetched_to > 0 || within ? kRecentReads : 1);
    const uint64_t slack =
        likely ? kOutOfOrder + kOvertaking * std::max(run.largest, read.size()) : run.largest;
    return read.begin <= run.read.end + slack && read.begin + slack >= run.read.end;
  });
  if (found == runs_.rend()) return BeginRun(read, all_bytes, pattern, limits);
  std::rotate(runs_.rbegin(), found, std::next(found));
  Run& run = runs_.back();
  run.requests += read.end > run.read.end;
  run.read.end = std::max(run.read.end, read.end);
  run.last_read = reads_;
  run.bytes += read.size();
  run.recent_bytes += read.size();
  run.largest = std::max(run.largest, read.size());

  const uint64_t gone = std::min(run.bytes, run.read.size());
  if (run.read.begin > 0 && gone >= limits.block_bytes / 2) long_run_bytes_ += read.size();
  const bool loading = long_run_bytes_ >= limits.loading_bytes;
  const uint64_t beyond = loading ? gone + 3 * limits.block_bytes : gone - std::min(gone, run.expected);
  const bool eager = run.expected == 0;
  run.whole_objects |= eager || loading || run.requests > kMaxPartialRequests || gone > limits.block_bytes;
  if (!run.whole_objects || beyond == 0) return {run.whole_objects};
  const uint64_t window =
      std::min({eager ? limits.acceleration * (2 * limits.block_bytes + kEagerness * beyond) : beyond,
                limits.ahead_bytes, ShareOf(run, all_bytes + read.size(), limits)});
  // Fetch whole blocks, each as soon as the window reaches its end.
  Range ahead{std::max(run.read.end, run.fetched_to),
              (run.read.end + window) / limits.block_bytes * limits.block_bytes};
  // Threads that divide a file among themselves stop where the next thread started.
  for (const Run& other : runs_) {
    if (other.read.begin >= run.read.end && other.bytes > limits.block_bytes &&
        reads_ - other.last_read <= kRecentReads)
      ahead.end = std::min(ahead.end, other.read.begin);
  }
  if (ahead.begin >= ahead.end) return {true};
  run.fetched_to = ahead.end;
  return {true, {ahead}};
}

ReadStream::Advice ReadStream::BeginRun(Range read, uint64_t all_bytes, Pattern pattern,
                                        const Limits& limits) {
  Run run{.read = read,
          .bytes = read.size(),
          .largest = read.size(),
          .recent_bytes = read.size(),
          .all_before = all_bytes};
  run.last_read = reads_;
  Advice advice;
  if (read.begin == 0) {
    run.expected = pattern == Pattern::kHeadsOnly ? limits.block_bytes : 0;
    advice.whole_objects = pattern == Pattern::kWholeFiles;
  } else if (runs_.empty()) {
    run.expected = kMinRunBytes;
  } else {
    const Run& last = runs_.back();
    run.expected = std::min(last.bytes, kMaxExpected);
    const auto stride = static_cast<int64_t>(read.begin - last.read.begin);
    strides_ = std::exchange(stride_, stride) == stride ? strides_ + 1 : 0;
    const bool strided = strides_ >= kMinStrides && run.expected >= kMinRunBytes;
    advice.whole_objects = run.whole_objects = strided || run.expected >= 2 * limits.block_bytes;
    for (int64_t i = 1; strided && i <= kStridesAhead; ++i) {
      const uint64_t at = read.begin + static_cast<uint64_t>(i * stride);
      if (static_cast<int64_t>(at) < 0 || static_cast<uint64_t>(i) * run.expected > limits.ahead_bytes) break;
      advice.fetch.push_back({at, at + run.expected});
    }
  }
  if (long_run_bytes_ >= limits.loading_bytes) {
    advice.whole_objects = true;
    advice.fetch.push_back({read.end, read.end + 2 * limits.block_bytes});
  }
  if (runs_.size() == kMaxRuns) {
    // Random reads must not evict a run that has read-ahead.
    const auto older = runs_.begin() + kMaxRuns / 2;
    const auto lesser = std::ranges::find(runs_.begin(), older, 0u, &Run::fetched_to);
    runs_.erase(lesser == older ? runs_.begin() : lesser);
  }
  runs_.push_back(run);
  return advice;
}

// Returns the run's share of the read-ahead memory, in proportion to its recent throughput. The limit keeps
// prefetched data from being evicted before it is read.
uint64_t ReadStream::ShareOf(Run& run, uint64_t all_bytes, const Limits& limits) {
  const uint64_t own = run.recent_bytes, all = std::max(own, all_bytes - std::min(all_bytes, run.all_before));
  if (own > limits.ahead_bytes) {  // Decay the history.
    run.recent_bytes = own / 2;
    run.all_before = all_bytes - all / 2;
  }
  const double part = static_cast<double>(own) / static_cast<double>(all);
  return std::max(static_cast<uint64_t>(static_cast<double>(limits.shared_bytes) * part),
                  limits.block_bytes * 3 / 2);
}

void ReadStream::RetryPrefetchFrom(uint64_t offset) {
  const MutexLock lock(mu_);
  for (Run& run : runs_) {
    if (run.read.begin <= offset) run.fetched_to = std::min(run.fetched_to, offset);
  }
}

}  // namespace curvefs::data
