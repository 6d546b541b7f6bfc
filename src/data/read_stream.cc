#include "data/read_stream.h"

#include <algorithm>
#include <utility>

namespace curvefs::data {
namespace {

constexpr size_t kMostRuns = 128;
constexpr uint64_t kRecentReads = 256;
// Requests of one run may overtake one another by so many of their size, and a little.
constexpr uint64_t kOvertaking = 4, kOutOfOrder = 64 << 10;
constexpr uint64_t kMostExpected = 16 << 20;
constexpr uint64_t kLeastRun = 128 << 10;  // for less no object is read whole
constexpr uint32_t kMostInParts = 8;       // requests of a run; then objects are read whole
constexpr uint64_t kEagerness = 8;         // times as far ahead where nothing is expected
constexpr uint32_t kStridesFrom = 2;       // equal distances in a row
constexpr int64_t kStridesAhead = 4;

}  // namespace

AccessPattern::Kind AccessPattern::Note(Range read, uint64_t through) {
  constexpr int kMost = 8;
  const int score = score_.load(std::memory_order_relaxed);
  const bool begins = read.begin == 0, ends = read.begin < through && read.end >= through;
  if (begins != ends)
    score_.store(std::clamp(score + (ends ? 2 : -1), -kMost, kMost), std::memory_order_relaxed);
  return score > 1 ? Kind::kThrough : score < -2 ? Kind::kHeads : Kind::kUnknown;
}

ReadStream::Advice ReadStream::Note(Range read, uint64_t all_bytes, Habit habit, const Limits& limits) {
  const MutexLock lock(mu_);
  const uint64_t now = ++reads_;
  const auto found = std::find_if(runs_.rbegin(), runs_.rend(), [&](const Run& run) {
    // Among many runs a random read is near one too often.
    const bool within = read.begin >= run.read.begin && read.end <= run.read.end;
    const bool likely = now - run.last_read <= (run.fetched_to > 0 || within ? kRecentReads : 1);
    const uint64_t slack =
        likely ? kOutOfOrder + kOvertaking * std::max(run.largest, read.size()) : run.largest;
    return read.begin <= run.read.end + slack && read.begin + slack >= run.read.end;
  });
  if (found == runs_.rend()) return Begin(read, all_bytes, habit, limits);
  std::rotate(runs_.rbegin(), found, std::next(found));
  Run& run = runs_.back();
  run.requests += read.end > run.read.end;
  run.read.end = std::max(run.read.end, read.end);
  run.last_read = reads_;
  run.bytes += read.size();
  run.lately += read.size();
  run.largest = std::max(run.largest, read.size());

  const uint64_t gone = std::min(run.bytes, run.read.size());
  const uint64_t beyond = gone - std::min(gone, run.expected);
  const bool eager = run.expected == 0;
  run.whole_objects |= eager || run.requests > kMostInParts || gone > limits.block_bytes;
  if (!run.whole_objects || beyond == 0) return {run.whole_objects};
  const uint64_t window = std::min({eager ? 2 * limits.block_bytes + kEagerness * beyond : beyond,
                                    limits.ahead_bytes, ShareOf(run, all_bytes + read.size(), limits)});
  // Whole blocks, each as soon as the window reaches its end.
  Range ahead{std::max(run.read.end, run.fetched_to),
              (run.read.end + window) / limits.block_bytes * limits.block_bytes};
  // Those who have split a file among them stop where the next has begun.
  for (const Run& other : runs_) {
    if (other.read.begin >= run.read.end && other.bytes > limits.block_bytes &&
        reads_ - other.last_read <= kRecentReads)
      ahead.end = std::min(ahead.end, other.read.begin);
  }
  if (ahead.begin >= ahead.end) return {true};
  run.fetched_to = ahead.end;
  return {true, {ahead}};
}

ReadStream::Advice ReadStream::Begin(Range read, uint64_t all_bytes, Habit habit, const Limits& limits) {
  Run run{.read = read,
          .bytes = read.size(),
          .largest = read.size(),
          .lately = read.size(),
          .all_before = all_bytes};
  run.last_read = reads_;
  Advice advice;
  if (read.begin == 0) {
    run.expected = habit == Habit::kHeads ? limits.block_bytes : 0;
    advice.whole_objects = habit == Habit::kThrough;
  } else if (runs_.empty()) {
    run.expected = kLeastRun;
  } else {
    const Run& last = runs_.back();
    run.expected = std::min(last.bytes, kMostExpected);
    const auto stride = static_cast<int64_t>(read.begin - last.read.begin);
    strides_ = std::exchange(stride_, stride) == stride ? strides_ + 1 : 0;
    const bool strided = strides_ >= kStridesFrom && run.expected >= kLeastRun;
    advice.whole_objects = run.whole_objects = strided || run.expected >= 2 * limits.block_bytes;
    for (int64_t i = 1; strided && i <= kStridesAhead; ++i) {
      const uint64_t at = read.begin + static_cast<uint64_t>(i * stride);
      if (static_cast<int64_t>(at) < 0 || static_cast<uint64_t>(i) * run.expected > limits.ahead_bytes) break;
      advice.fetch.push_back({at, at + run.expected});
    }
  }
  if (runs_.size() == kMostRuns) {
    // Random reads must not push out who is read ahead of.
    const auto older = runs_.begin() + kMostRuns / 2;
    const auto lesser = std::ranges::find(runs_.begin(), older, 0u, &Run::fetched_to);
    runs_.erase(lesser == older ? runs_.begin() : lesser);
  }
  runs_.push_back(run);
  return advice;
}

// What is read ahead must stay in the cache until it is wanted.
uint64_t ReadStream::ShareOf(Run& run, uint64_t all_bytes, const Limits& limits) {
  const uint64_t own = run.lately, all = std::max(own, all_bytes - std::min(all_bytes, run.all_before));
  if (own > limits.ahead_bytes) {  // what is past fades
    run.lately = own / 2;
    run.all_before = all_bytes - all / 2;
  }
  const double part = static_cast<double>(own) / static_cast<double>(all);
  return std::max(static_cast<uint64_t>(static_cast<double>(limits.shared_bytes) * part),
                  limits.block_bytes * 3 / 2);
}

void ReadStream::NotFetched(uint64_t offset) {
  const MutexLock lock(mu_);
  for (Run& run : runs_) {
    if (run.read.begin <= offset) run.fetched_to = std::min(run.fetched_to, offset);
  }
}

}  // namespace curvefs::data
