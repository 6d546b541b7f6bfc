#include "client/data/flush_queue.h"

#include <algorithm>
#include <utility>

#include "client/data/object_plan.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxGroup = 1000;  // Files.
constexpr size_t kMaxScanned = 4 * kMaxGroup;

}  // namespace

void FlushQueue::Schedule(const FilePtr& file, SteadyTime due) {
  {
    MutexLock lock(mu_);
    if (file->scheduled) {
      if (file->due <= due) return;
      auto [from, to] = due_.equal_range(file->due);
      due_.erase(std::find_if(from, to, [&](const auto& e) { return e.second == file; }));
    }
    file->scheduled = true;
    file->due = due;
    due_.emplace(due, file);
  }
  task_.ScheduleAt(due);
}

void FlushQueue::ScheduleFullBlocks(const FilePtr& file) {
  {
    MutexLock lock(mu_);
    if (file->urgent) return;
    file->urgent = true;
    urgent_.push_back(file);
  }
  task_.FlushNow();
}

void FlushQueue::Stop() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  task_.Stop();
}

void FlushQueue::FlushDueFiles() {
  RelockableMutexLock lock(mu_);
  FlushMode mode{};
  while (FilePtr file = stop_ ? nullptr : PopNext(&mode)) {
    std::vector<FilePtr> group{std::move(file)};
    if (mode == FlushMode::kAll) AddSmallFiles(&group);
    for (const FilePtr& f : group) f->claimed = true;
    if (!due_.empty() || !urgent_.empty()) task_.FlushNow();  // Another run looks after the other files.
    lock.Unlock();
    flush_(std::move(group), mode);
    lock.Lock();
  }
}

void FlushQueue::Unclaim(const std::vector<FilePtr>& group) {
  MutexLock lock(mu_);
  for (const FilePtr& f : group) f->claimed = false;
}

FilePtr FlushQueue::PopUrgent() {
  const auto next = std::ranges::find(urgent_, false, &DirtyFile::claimed);
  if (next == urgent_.end()) return nullptr;
  FilePtr file = std::move(*next);
  urgent_.erase(next);
  file->urgent = false;
  return file;
}

FilePtr FlushQueue::PopDue(const std::function<bool(const DirtyFile&)>& accept, SteadyTime until) {
  for (auto next = due_.begin(); next != due_.end() && next->first <= until; ++next) {
    if (next->second->claimed || !accept(*next->second)) continue;
    FilePtr file = std::move(next->second);
    due_.erase(next);
    file->scheduled = false;
    return file;
  }
  return nullptr;
}

// Alternates between files with a full block and files that are due. If there are none and memory is short,
// returns the file that is due first. Otherwise schedules the next run, and returns null.
FilePtr FlushQueue::PopNext(FlushMode* mode) {
  const SteadyTime now = clock_.Steady();
  for (int i = 0; i < 2; ++i) {
    urgent_first_ = !urgent_first_;
    *mode = urgent_first_ ? FlushMode::kFullBlocks : FlushMode::kAll;
    if (FilePtr file =
            urgent_first_ ? PopUrgent() : PopDue([](const DirtyFile& f) { return !f.urgent; }, now))
      return file;
  }
  // Without pressure, every write fits, so a waiting writer is about to wake up.
  if (budget_.under_pressure()) {
    // A file whose flush failed keeps its backoff, unless a writer is waiting for memory.
    const bool awaited = budget_.has_waiters();
    *mode = FlushMode::kAll;
    if (FilePtr file =
            PopDue([&](const DirtyFile& f) { return awaited || f.failures == 0; }, SteadyTime::max()))
      return file;
  }
  if (const auto next = due_.upper_bound(now); next != due_.end()) task_.ScheduleAt(next->first);
  return nullptr;
}

// Adds small files that are due soon to the group, as long as all of them fit into one object.
void FlushQueue::AddSmallFiles(std::vector<FilePtr>* group) {
  uint64_t bytes = group->front()->dirty_bytes;
  if (bytes > PackThreshold(options_.layout) || group->front()->failures != 0) return;
  const SteadyTime until = clock_.Steady() + options_.flush_age / 2;
  const bool under_pressure = budget_.under_pressure();
  size_t scanned = 0;
  for (auto it = due_.begin(); it != due_.end() && group->size() < kMaxGroup;) {
    if ((!under_pressure && it->first > until) || ++scanned > kMaxScanned) return;
    const FilePtr& file = it->second;
    const uint64_t file_bytes = file->dirty_bytes;
    if (file_bytes > PackThreshold(options_.layout) || file->failures != 0 || file->claimed ||
        PartitionOf(file->inode) != PartitionOf(group->front()->inode)) {
      ++it;
      continue;
    }
    if (bytes + file_bytes > options_.layout.block_size) return;
    bytes += file_bytes;
    file->scheduled = false;
    group->push_back(file);
    it = due_.erase(it);
  }
}

}  // namespace curvefs::data
