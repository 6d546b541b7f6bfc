#include "client/fuse/lock_queue.h"

#include <algorithm>
#include <cerrno>

#include "client/meta/request_context.h"

namespace curvefs::fuse {
namespace {

constexpr Duration kFirstPause = std::chrono::milliseconds(1);
constexpr Duration kLongestPause = std::chrono::milliseconds(50);
constexpr size_t kMaxRecentInterrupts = 4096;

SteadyTime Now() {
  return Clock::System().Steady();
}

}  // namespace

void LockQueue::Post(uint64_t unique, InodeId inode, const SetLock& op, Responder reply) {
  MutexLock lock(mu_);
  if (stop_) return;
  if (std::erase(recent_interrupts_, unique) > 0) return reply.Error(EINTR);
  jobs_.push_back({unique, inode, op, reply, Now() + kFirstPause, kFirstPause});
  task_.ScheduleAt(jobs_.back().next);
}

void LockQueue::Grant(InodeId inode, Responder reply) {
  pages_.Refresh(inode, [reply] { reply.Ok(); });
}

// A worker may not have queued the request yet, or it may not be a lock request at all.
void LockQueue::Interrupt(uint64_t unique) {
  MutexLock lock(mu_);
  auto it = std::ranges::find(jobs_, unique, &Job::unique);
  if (it == jobs_.end()) {
    recent_interrupts_.push_back(unique);
    if (recent_interrupts_.size() > kMaxRecentInterrupts) recent_interrupts_.pop_front();
  } else if (&*it == attempting_) {
    it->interrupted = true;
  } else {
    it->reply.Error(EINTR);
    jobs_.erase(it);
  }
}

bool LockQueue::WasInterrupted(uint64_t unique) {
  MutexLock lock(mu_);
  return std::ranges::find(recent_interrupts_, unique) != recent_interrupts_.end();
}

void LockQueue::Wake() {
  MutexLock lock(mu_);
  for (Job& job : jobs_) {
    job.blocked_by = kUnknown;
    job.next = SteadyTime();
    job.pause = kFirstPause;
  }
  if (!jobs_.empty() && !paused_) task_.FlushNow();
}

bool LockQueue::SetPaused(bool paused) {
  MutexLock lock(mu_);
  paused_ = paused;
  if (!jobs_.empty() && !paused_) task_.FlushNow();
  return attempting_ == nullptr;
}

std::vector<LockQueue::Waiter> LockQueue::Waiters() {
  MutexLock lock(mu_);
  std::vector<Waiter> waiters;
  for (const Job& job : jobs_) waiters.push_back({job.unique, job.inode, job.op, job.reply.fd()});
  return waiters;
}

void LockQueue::Stop() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  task_.Stop();
}

bool LockQueue::IsDeadlocked(const Job& job) const {
  const uint64_t owner = job.op.lock.owner;
  // The conflicting lock may belong to a closed file, whose owner token now identifies another open file.
  const auto blocker_of = [this](const Job& waiter) {
    return closing_.List(waiter.inode).empty() ? waiter.blocked_by : kUnknown;
  };
  uint64_t next = blocker_of(job);
  for (size_t i = 0; i < jobs_.size() && next != kUnknown && next != kRemoteOwner; ++i) {
    if (next == owner) return true;
    auto it = std::ranges::find_if(jobs_, [next](const Job& other) {
      return other.op.lock.kind == meta::LockKind::kRange && other.op.lock.owner == next;
    });
    if (it == jobs_.end()) return false;
    next = blocker_of(*it);
  }
  return next == owner;
}

void LockQueue::AttemptDueJobs() {
  RelockableMutexLock lock(mu_);
  while (!stop_) {
    auto first = std::ranges::min_element(jobs_, {}, &Job::next);
    if (first == jobs_.end() || paused_) return;
    if (first->next > Now()) return task_.ScheduleAt(first->next);
    first->pause = std::min(first->pause * 2, kLongestPause);
    first->next = Now() + first->pause;  // Wake() may reset this during the attempt.
    attempting_ = &*first;
    // A flock belongs to an open file, not to a process, so it takes no part in deadlock detection.
    const bool find_blocker = first->blocked_by == kUnknown && first->op.lock.kind == meta::LockKind::kRange;
    lock.Unlock();
    const Status s = [&] {
      const client::RequestContext caller(first->op.lock.pid,
                                          &unmounted_);  // Stops waiting if the process is killed.
      const Status set = vfs_.SetLock(first->inode, first->op.handle, first->op.lock);
      if (set.ok()) Grant(first->inode, first->reply);
      return set;
    }();
    uint64_t blocked_by = kUnknown;
    if (s.code() == Code::kWouldBlock && find_blocker) {
      auto conflict = vfs_.LockConflict(first->inode, first->op.lock);
      blocked_by = conflict && *conflict && (*conflict)->owner != 0 ? (*conflict)->owner : kRemoteOwner;
    }
    lock.Lock();
    attempting_ = nullptr;
    // A Wake() during the attempt makes the result obsolete.
    if (blocked_by != kUnknown && first->next != SteadyTime()) first->blocked_by = blocked_by;
    const bool blocked = s.code() == Code::kWouldBlock, deadlocked = blocked && IsDeadlocked(*first);
    if (blocked && !deadlocked && !first->interrupted) continue;
    if (!s.ok()) first->reply.Error(deadlocked ? EDEADLK : blocked ? EINTR : LockErrno(s));
    jobs_.erase(first);
  }
}

}  // namespace curvefs::fuse
