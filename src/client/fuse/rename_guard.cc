#include "client/fuse/rename_guard.h"

#include <absl/hash/hash.h>

#include <algorithm>
#include <random>
#include <vector>

#include "common/base/blocking.h"

namespace curvefs::fuse {
namespace {

uint64_t HashOf(InodeId dir, std::string_view name) {
  return absl::HashOf(dir, std::hash<std::string_view>()(name));
}

}  // namespace

// The kernel may still have the temporary nodes of an earlier process, so the numbers start at random.
RenameGuard::RenameGuard(std::function<void(InodeId)> await_unlocked, Duration period)
    : await_unlocked_(std::move(await_unlocked)),
      period_(period),
      next_node_(uint64_t{std::random_device()()} << 7) {
  const MutexLock lock(mu_);
  for (auto& each : history_) each = std::make_shared<Period>();
}

void RenameGuard::Stop() {
  {
    const MutexLock lock(mu_);
    stopped_ = true;
    unlocked_.NotifyAll();
  }
  if (timer_) timer_->Stop();
  jobs_.Stop();
}

void RenameGuard::StartNextPeriod() {
  auto period = std::make_shared<Period>();  // Frees the oldest one after the mutex has been released.
  const MutexLock lock(mu_);
  for (auto& each : history_) std::swap(each, period);
  if (std::ranges::any_of(history_, [](const auto& each) { return !each->names.empty(); }))
    timer_->Schedule();
}

void RenameGuard::Add(Period& period, InodeId inode, InodeId dir, std::string_view name, uint32_t thread) {
  // A rename can look its target up twice, which leaves room for its source.
  constexpr size_t kUsesPerThread = 2, kUsesPerInode = 8;
  if (stopped_) return;
  if (!timer_) timer_ = std::make_unique<DeferredTask>(period_, [this] { StartNextPeriod(); });
  if (period.names.empty()) timer_->Schedule();
  const bool any_thread = thread == kAnyThread;
  period.names[HashOf(dir, name)].any_thread |= any_thread;
  Uses& uses = any_thread ? period.by_inode[inode] : period.by_thread[thread];
  const auto same =
      std::ranges::find_if(uses, [&](const Use& use) { return use.dir == dir && use.name == name; });
  if (same != uses.end()) uses.erase(same);
  if (uses.size() == (any_thread ? kUsesPerInode : kUsesPerThread)) uses.erase(uses.begin());
  uses.push_back({inode, dir, std::string(name), ++sequence_});
}

void RenameGuard::NoteEntry(InodeId inode, InodeId dir, std::string_view name, uint32_t thread) {
  const MutexLock lock(mu_);
  Add(*history_.front(), inode, dir, name, thread);
}

// A rename also holds the lock of its target's directory.
void RenameGuard::NoteUnknownName(const History& history, InodeId inode, InodeId dir) {
  const MutexLock lock(mu_);
  Add(*history.front(), inode, dir, "", kAnyThread);
}

void RenameGuard::NoteDropped(InodeId dir, std::string_view name, uint64_t since) {
  const uint64_t hash = HashOf(dir, name);
  const MutexLock lock(mu_);
  for (const auto& period : history_) {
    if (const auto found = period->names.find(hash); found != period->names.end())
      found->second.dropped = std::max(found->second.dropped, since);
  }
}

void RenameGuard::NoteRecalled(InodeId dir, std::string_view name) {
  const uint64_t hash = HashOf(dir, name);
  const MutexLock lock(mu_);
  bool used = false;
  for (const auto& period : history_) {
    if (const auto found = period->names.find(hash); found != period->names.end())
      used |= std::exchange(found->second.any_thread, false);
  }
  if (used) StartAwaiting(dir, std::string(name), InodeId());
}

void RenameGuard::StartAwaiting(InodeId dir, std::string name, InodeId node) {
  jobs_.Post([this, dir, name = std::move(name), node, since = Now()] {
    await_unlocked_(dir);
    NoteDropped(dir, name, since);
    const MutexLock lock(mu_);
    if (const auto found = temporaries_.find(node); found != temporaries_.end()) --found->second.awaited;
    unlocked_.NotifyAll();
  });
}

RenameGuard::History RenameGuard::BeginLookup() {
  const MutexLock lock(mu_);
  return history_;
}

std::optional<InodeId> RenameGuard::Substitute(
    const History& history, const meta::Inode& found, InodeId dir, std::string_view name, uint32_t thread,
    const std::function<bool(InodeId, std::string_view)>& is_hard_link) {
  struct Earlier {
    Use use;
    bool any_thread;
  };
  std::vector<Earlier> earlier;
  RelockableMutexLock lock(mu_);
  for (const auto& period : history) {
    const auto collect = [&](const auto& map, auto key, bool any_thread) {
      const auto uses = map.find(key);
      if (uses == map.end()) return;
      for (const Use& use : uses->second) {
        // During a rename, the kernel itself refuses to find a directory under another parent.
        if (use.inode != found.id || (use.dir == dir ? use.name == name : found.is_dir())) continue;
        if (use.sequence > period->names[HashOf(use.dir, use.name)].dropped)
          earlier.push_back({use, any_thread});
      }
    };
    collect(period->by_inode, found.id, true);
    collect(period->by_thread, thread, false);
  }
  if (!earlier.empty() && !found.is_dir() && found.nlink > 1) {
    lock.Unlock();
    std::erase_if(earlier, [&](const Earlier& e) {
      return !e.use.name.empty() && is_hard_link(e.use.dir, e.use.name);
    });
    lock.Lock();
  }
  if (earlier.empty()) return std::nullopt;
  const InodeId node = MakeInodeId(vfs::kVirtualPartition, kTemporaryBit | ++next_node_);
  Temporary& temporary = temporaries_[node] = {found.id, found.is_file() || found.is_symlink()};
  for (Earlier& e : earlier) {
    temporary.awaited += e.any_thread;
    if (e.any_thread) StartAwaiting(e.use.dir, std::move(e.use.name), node);
  }
  return node;
}

std::optional<InodeId> RenameGuard::Resolve(InodeId node, uint32_t thread, bool can_redirect) {
  // The caller itself may hold the lock.
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(1);
  AboutToBlock();
  const MutexLock lock(mu_);
  for (const auto& period : history_) period->by_thread.erase(thread);  // It has finished its lookups.
  for (;;) {
    const auto found = temporaries_.find(node);
    if (found == temporaries_.end()) return std::nullopt;
    if (can_redirect && found->second.has_requests) return found->second.inode;
    if (found->second.awaited == 0 || stopped_ || !unlocked_.WaitUntil(mu_, deadline)) return std::nullopt;
  }
}

void RenameGuard::Forget(InodeId node) {
  const MutexLock lock(mu_);
  temporaries_.erase(node);
}

}  // namespace curvefs::fuse
