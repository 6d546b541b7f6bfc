#include "client/meta/delegation/operation_queue.h"

#include <algorithm>

#include "common/base/limits.h"
#include "common/base/status.h"

namespace curvefs::client {
namespace {

// Below the limit of the leader, because the operations at one position are never separated.
constexpr size_t kMaxBatchOperations = kMaxDelegatedOperations * 3 / 4;

}  // namespace

uint64_t OperationQueue::Push(QueuedOperation operation) {
  weight_ += operation.weight;
  operations_.emplace_hint(operations_.end(), ++last_, std::move(operation));
  return last_;
}

// Later operations do not involve these files, so the result is the same in either order.
uint64_t OperationQueue::PushData(QueuedOperation operation, std::span<const InodeId> files,
                                  uint64_t depends_on) {
  uint64_t first = UINT64_MAX, position = depends_on;
  bool all_deferred = true;
  for (const InodeId file : files) {
    const auto found = deferred_.find(file);
    if (found == deferred_.end() || found->second.stalled) {
      all_deferred = false;
      continue;
    }
    first = std::min(first, found->second.first);
    position = std::max(position, found->second.first);
  }
  if (!all_deferred || files.empty()) position = ++last_;
  CURVEFS_CHECK(taken_ < position && position <= last_);
  if (first < position) spans_[first] = std::max(spans_[first], position);
  weight_ += operation.weight;
  operations_.emplace(position, std::move(operation));
  return position;
}

uint64_t OperationQueue::Defer(InodeId file) {
  ++last_;
  deferred_.try_emplace(file, Deferral{.first = last_}).first->second.latest = last_;
  return last_;
}

void OperationQueue::NoteSuperseded(InodeId file, uint64_t position) {
  const auto found = deferred_.find(file);
  if (found == deferred_.end() || found->second.stalled) return;
  uint64_t& end = spans_[found->second.first];
  end = std::max(end, position);
}

std::vector<InodeId> OperationQueue::DeferredFiles(bool stalled) const {
  std::vector<InodeId> files;
  for (const auto& [file, deferral] : deferred_) {
    if (deferral.stalled == stalled) files.push_back(file);
  }
  std::ranges::sort(files);
  return files;
}

void OperationQueue::NoteStored(InodeId file, uint64_t through) {
  const auto found = deferred_.find(file);
  if (found == deferred_.end()) return;
  if (found->second.latest > through) {
    found->second.first = std::max(found->second.first, through + 1);
    return;
  }
  stalled_ -= found->second.stalled;
  deferred_.erase(found);
}

void OperationQueue::NoteStalled(InodeId file) {
  if (const auto found = deferred_.find(file); found != deferred_.end())
    stalled_ += !std::exchange(found->second.stalled, true);
}

uint64_t OperationQueue::CutAtOrBefore(uint64_t position) const {
  for (const auto& [file, deferral] : deferred_) {
    if (!deferral.stalled) position = std::min(position, deferral.first - 1);
  }
  for (auto span = spans_.rbegin(); span != spans_.rend(); ++span) {
    if (span->first <= position && position < span->second) position = span->first - 1;
  }
  CURVEFS_CHECK(position >= taken_);
  return position;
}

std::vector<QueuedOperation> OperationQueue::TakeBatch() {
  CURVEFS_CHECK(committed_ == taken_);
  uint64_t cut = LastCut();
  size_t weight = 0, count = 0;
  for (auto it = operations_.begin(); it != operations_.end() && it->first <= cut; ++it) {
    weight += it->second.weight;
    if (weight <= kMaxBatchWeight && ++count <= kMaxBatchOperations) continue;
    // Split a span only if it does not fit into any batch.
    cut = CutAtOrBefore(it->first - 1);
    if (cut == taken_) cut = std::max(it->first - 1, operations_.begin()->first);
    break;
  }

  std::vector<QueuedOperation> batch;
  while (!operations_.empty() && operations_.begin()->first <= cut) {
    batch.push_back(std::move(operations_.extract(operations_.begin()).mapped()));
    weight_ -= batch.back().weight;
  }
  taken_ = cut;
  spans_.erase(spans_.begin(), spans_.upper_bound(taken_));
  return batch;
}

size_t OperationQueue::Clear() {
  const auto reported = [](const auto& entry) { return !entry.second.best_effort; };
  const size_t lost = deferred_.size() + static_cast<size_t>(std::ranges::count_if(operations_, reported));
  operations_.clear();
  deferred_.clear();
  spans_.clear();
  taken_ = committed_ = last_;
  weight_ = stalled_ = 0;
  return lost;
}

}  // namespace curvefs::client
