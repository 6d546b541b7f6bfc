// The threads that flush in the background: which file, and when.
#include <algorithm>
#include <utility>

#include "data/core.h"

namespace curvefs::data {

// Has the file flushed at `due`, or earlier if it was to be flushed earlier anyway.
void DataCache::Core::Schedule(const FilePtr& file, SteadyTime due) {
  bool first;
  {
    MutexLock lock(mu_);
    if (file->scheduled) {
      if (file->due <= due) return;
      auto [from, to] = due_.equal_range(file->due);
      due_.erase(std::find_if(from, to, [&](const auto& e) { return e.second == file; }));
    }
    file->scheduled = true;
    file->due = due;
    auto added = due_.emplace(due, file);
    first = added == due_.begin() || std::prev(added)->second->taken;
  }
  if (first) flusher_work_.NotifyOne();
}

void DataCache::Core::FlushWithin(const FilePtr& file, Duration time) {
  SteadyTime due = clock.Steady() + time;
  {
    MutexLock lock(file->mu);
    if (file->dirty.empty() && file->flushing.empty()) index.Clean(file->inode);  // since the caller looked
    if (file->dirty.empty() || file->failures > 0) return;
    file->oldest = std::min(file->oldest, due - options.flush_age);  // as if it had been written then
    due = file->oldest + options.flush_age;
  }
  Schedule(file, due);
}

// Waits for memory, with the flushers knowing that somebody does.
Status DataCache::Core::WaitForMemory(uint64_t n, bool overdraw, SteadyTime until) {
  counters.waits.fetch_add(1, std::memory_order_relaxed);
  budget.BeginWait();
  {
    MutexLock lock(mu_);
  }  // a flusher that has seen no waiter is asleep by now, and hears us
  flusher_work_.NotifyAll();
  return budget.Wait(n, overdraw, until);
}

void DataCache::Core::ScheduleFullBlocks(const FilePtr& file) {
  {
    MutexLock lock(mu_);
    if (file->urgent) return;
    file->urgent = true;
    urgent_.push_back(file);
  }
  flusher_work_.NotifyOne();
}

DataCache::Core::FilePtr DataCache::Core::TakeUrgent() {
  const auto next = std::ranges::find(urgent_, false, &File::taken);
  if (next == urgent_.end()) return nullptr;
  FilePtr file = std::move(*next);
  urgent_.erase(next);
  file->urgent = false;
  return file;
}

DataCache::Core::FilePtr DataCache::Core::TakeDue(const std::function<bool(const File&)>& suits,
                                                  SteadyTime until) {
  for (auto next = due_.begin(); next != due_.end() && next->first <= until; ++next) {
    if (next->second->taken || !suits(*next->second)) continue;
    FilePtr file = std::move(next->second);
    due_.erase(next);
    file->scheduled = false;
    return file;
  }
  return nullptr;
}

// The next file to work on: by turns one with a full block and one whose data is old enough; or, when memory
// runs short, the oldest. None that another flusher is at. Null when the threads have to end.
DataCache::Core::FilePtr DataCache::Core::NextToFlush(FlushMode* mode) {
  while (!stop_) {
    const SteadyTime now = clock.Steady();
    for (int i = 0; i < 2; ++i) {
      urgent_first_ = !urgent_first_;
      *mode = urgent_first_ ? FlushMode::kFullBlocks : FlushMode::kAll;
      if (FilePtr file = urgent_first_ ? TakeUrgent() : TakeDue([](const File& f) { return !f.urgent; }, now))
        return file;
    }
    if (const bool awaited = budget.has_waiters(); awaited || budget.pressed()) {
      // Files that failed lately wait for their time, unless a writer waits for them.
      *mode = FlushMode::kAll;
      if (FilePtr file =
              TakeDue([&](const File& f) { return awaited || f.failures == 0; }, SteadyTime::max()))
        return file;
    }
    if (const auto next = due_.upper_bound(now); next != due_.end()) {
      flusher_work_.WaitUntil(mu_, next->first);
    } else {
      flusher_work_.Wait(mu_);
    }
  }
  return nullptr;
}

void DataCache::Core::FlushInBackground(const FilePtr& file, FlushMode mode) {
  if (mode == FlushMode::kAll && file->failures == 0 && !budget.pressed()) {
    SteadyTime due;
    {
      MutexLock lock(file->mu);
      if (file->dirty.empty()) return;
      due = file->oldest + options.flush_age;
    }
    if (due > clock.Steady()) {  // flushed since it was scheduled, and written again
      Schedule(file, due);
      return;
    }
  }
  // The error stays with the data: the file is scheduled again, and whoever calls Flush, or waits for memory,
  // gets it.
  const CancellationScope scope([&] { return clock.Steady() >= file->cancel_flush_at.load(); });
  (void)FlushFile(file, mode);
}

void DataCache::Core::FlusherMain() {
  RelockableMutexLock lock(mu_);
  FlushMode mode;
  std::vector<FilePtr> group;
  while (FilePtr file = NextToFlush(&mode)) {
    group.push_back(std::move(file));
    if (mode == FlushMode::kAll) TakeSmallDue(&group);
    for (const FilePtr& f : group) f->taken = true;
    if (!due_.empty() || !urgent_.empty()) flusher_work_.NotifyOne();  // another one watches those meanwhile
    lock.Unlock();
    if (group.size() == 1) {
      FlushInBackground(group.front(), mode);
    } else {
      FlushGroup(group);
    }
    lock.Lock();
    for (const FilePtr& f : group) f->taken = false;
    lock.Unlock();
    for (FilePtr& f : group) Release(std::move(f));
    group.clear();
    lock.Lock();
  }
}

}  // namespace curvefs::data
