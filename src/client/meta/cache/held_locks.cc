#include "client/meta/cache/held_locks.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "common/base/cancellation.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::client {

using meta::FileLock;
using proto::MetaCall;

namespace {

void LockToWire(const FileLock& lock, proto::FileLock* out) {
  out->set_kind(static_cast<proto::LockKind>(lock.kind));
  out->set_type(static_cast<proto::LockType>(lock.type));
  out->set_owner(lock.owner);
  out->set_begin(lock.begin);
  out->set_last(lock.last);
  out->set_pid(lock.pid);
}

FileLock LockFromWire(const proto::FileLock& lock) {
  return {.kind = static_cast<meta::LockKind>(lock.kind()),
          .type = static_cast<meta::LockType>(lock.type()),
          .owner = lock.owner(),
          .begin = lock.begin(),
          .last = lock.last(),
          .pid = lock.pid()};
}

// Returns whether the lock protects dirty data, which must be discarded if the lock is lost.
bool GuardsData(const FileLock& lock) {
  return lock.type == meta::LockType::kWrite && lock.kind != meta::LockKind::kAppend;
}

// Returns whether `wanted` would turn one of `locks` from a read lock into a write lock.
bool ConvertsReadLock(const meta::FileLocks& locks, const FileLock& wanted) {
  return wanted.type == meta::LockType::kWrite && std::ranges::any_of(locks.all(), [&](const FileLock& lock) {
           return lock.type == meta::LockType::kRead && lock.kind == wanted.kind &&
                  lock.owner == wanted.owner && lock.Overlaps(wanted);
         });
}

std::vector<FileLock> WriteLocksOf(const meta::FileLocks& locks) {
  std::vector<FileLock> found = locks.all();
  std::erase_if(found, [](const FileLock& lock) { return !GuardsData(lock); });
  return found;
}

}  // namespace

void HeldLocks::MarkLost(InodeId inode, const FileLock& lock) {
  table_.Update(inode, [&](CachedInode& entry) {
    if (!entry.locks.Drop([&](const FileLock& held) { return held == lock; })) return;
    // A lost read lock matters only to an atomic conversion, which flock(2) does not have.
    if (GuardsData(lock) || lock.kind == meta::LockKind::kRange) entry.lost_locks.Apply(lock);
    if (GuardsData(lock)) on_loss_({.inode = inode, .write_lock = true});
  });
}

// Forgets the lost locks of this owner in this range. Returns whether any was a write lock.
bool HeldLocks::ForgetLost(InodeId inode, FileLock lock) {
  MutexLock guard(mu_);
  const std::vector<FileLock> before = WriteLocksOf(table_.Get(inode).lost_locks);
  lock.type = meta::LockType::kUnlock;
  table_.Update(inode, [&](CachedInode& entry) { entry.lost_locks.Apply(lock); });
  return WriteLocksOf(table_.Get(inode).lost_locks) != before;
}

Result<uint64_t> HeldLocks::SessionFor(std::span<const InodeId> files) {
  MutexLock guard(mu_);
  if (session_ == 0) return 0;  // No lock has ever been requested.
  SyncSession();
  bool guarded = false;
  for (const InodeId inode : files) {
    const CachedInode& entry = table_.Get(inode);
    if (std::ranges::any_of(entry.lost_locks.all(), GuardsData))
      return Fail(Code::kFenced,
                  "the file lock was lost when the metaserver session expired; acquire the lock again");
    guarded |= std::ranges::any_of(entry.locks.all(), GuardsData);
  }
  return guarded ? session_ : 0;
}

// Sets `*again` if the request must be repeated, for example because a concurrent replay may have omitted it.
Status HeldLocks::TrySet(InodeId inode, const FileLock& lock, bool* again) {
  proto::SetLockRequest request;
  request.set_inode_id(inode.value);
  LockToWire(lock, request.mutable_lock());
  uint64_t session = 0, round = 0;
  {
    MutexLock guard(mu_);
    session = SyncSession();
    // The owner would write on the basis of what it read before other mounts could change the file.
    if (ConvertsReadLock(table_.Get(inode).lost_locks, lock) && !InjectedBug("convert_lost_read_lock")) {
      *again = false;
      return {Code::kIo, "the read lock was lost when the metaserver session expired; release it first"};
    }
    request.set_order(++order_);
    round = replays_;
    requested_ = HeldLock{.inode = inode, .lock = lock};
  }
  auto response = copyset_.CallInGivenSession<proto::SetLockResponse>(session, MetaCall::kSetLock, request);
  {
    MutexLock guard(mu_);
    requested_.reset();
  }
  const Code code = response ? Code::kOk : response.error().code();
  if (code == Code::kFenced) {
    const Status reopened = copyset_.ReopenSession(session);
    *again = reopened.ok();
    return reopened;
  }
  MutexLock guard(mu_);
  *again = round != replays_ || session != session_ || code == Code::kBusy;
  if (*again) return {};
  FileLock change = lock;
  // As in flock(2), a conversion releases the old lock even if the new one is not granted.
  if (code == Code::kWouldBlock && lock.kind == meta::LockKind::kWhole) change.type = meta::LockType::kUnlock;
  // An unlock takes effect locally even without a reply. The leader learns of it from the next replay.
  const bool gone = IsNoReply(code) && lock.type == meta::LockType::kUnlock;
  if (code == Code::kOk || change.type != lock.type || gone)
    table_.Update(inode, [&](CachedInode& entry) { entry.locks.Apply(change); });
  return StatusOnly(response);
}

Status HeldLocks::Set(InodeId inode, const FileLock& lock) {
  if (!LockUnlessCancelled(request_mu_)) return CancelledError();
  const AdoptedLock one_at_a_time(request_mu_);
  return SetLocked(inode, lock);
}

Status HeldLocks::SetLocked(InodeId inode, const FileLock& lock) {
  for (bool again = true;;) {
    Status s = TrySet(inode, lock, &again);
    if (again) continue;
    // The outcome is unknown. A replay brings the leader back in sync.
    if (IsNoReply(s.code())) copyset_.ScheduleReplay();
    const bool unlocks = lock.type == meta::LockType::kUnlock;
    const bool was_lost = (s.ok() || unlocks) && ForgetLost(inode, lock);
    return was_lost && unlocks ? Status(Code::kIo, "the file lock was lost before it was released") : s;
  }
}

// Returns the current session. Locks of an earlier session are lost, because other mounts may have held them
// since.
uint64_t HeldLocks::SyncSession() {
  const uint64_t before = std::exchange(session_, copyset_.session());
  const std::vector<HeldLock> lost = before == session_ || before == 0 ? std::vector<HeldLock>() : ListHeld();
  if (lost.empty()) return session_;
  LogWarning(
      "file locks were lost because the metaserver session expired; applications must acquire them again",
      {{"session", before}, {"locks", lost.size()}});
  for (const auto& [inode, lock] : lost) MarkLost(inode, lock);
  return session_;
}

Result<std::optional<FileLock>> HeldLocks::Conflict(InodeId inode, const FileLock& wanted) {
  proto::GetLockRequest request;
  request.set_inode_id(inode.value);
  LockToWire(wanted, request.mutable_lock());
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.CallInSession<proto::GetLockResponse>(MetaCall::kGetLock, request));
  if (response.lock().kind() == proto::LOCK_NONE) return std::optional<FileLock>();
  FileLock lock = LockFromWire(response.lock());
  if (!response.same_session()) lock.owner = lock.pid = 0;
  return lock;
}

Result<std::vector<ListedLock>> HeldLocks::List(InodeId inode) {
  proto::GetLockRequest request;
  request.set_inode_id(inode.value);
  request.set_list(true);
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.CallInSession<proto::GetLockResponse>(MetaCall::kGetLock, request));
  std::vector<ListedLock> locks;
  for (const proto::GetLockResponse::Listed& listed : response.listed()) {
    locks.push_back({LockFromWire(listed.lock()), listed.session_owner()});
    if (listed.waiting()) locks.back().waited = std::chrono::milliseconds(listed.waited_ms());
  }
  return locks;
}

bool HeldLocks::Holds(InodeId inode, const std::function<bool(const FileLock&)>& which) {
  MutexLock guard(mu_);
  return std::ranges::any_of(table_.Get(inode).locks.all(), which);
}

bool HeldLocks::HasLost(InodeId inode) {
  MutexLock guard(mu_);
  const meta::FileLocks& lost = table_.Get(inode).lost_locks;
  if (lost.empty()) return false;
  if (std::ranges::any_of(lost.all(), GuardsData)) return !InjectedBug("restart_forgets_lost_write_lock");
  return !InjectedBug("restart_forgets_lost_read_lock");
}

std::vector<FileLock> HeldLocks::HeldOrLost(InodeId inode) {
  MutexLock guard(mu_);
  const CachedInode& entry = table_.Get(inode);
  std::vector<FileLock> all = entry.locks.all();
  std::ranges::copy(entry.lost_locks.all(), std::back_inserter(all));
  return all;
}

bool HeldLocks::Release(InodeId inode, const std::function<bool(const FileLock&)>& which) {
  // Closing a file without locks must not wait for the lock requests of other processes.
  if (std::ranges::none_of(HeldOrLost(inode), which)) return false;
  // An unlock request names an owner and a range, and the kernel reuses the owner of a closed file at once.
  // No request may run between selecting and unlocking, or the unlock could remove the new file's lock.
  if (!LockUnlessCancelled(request_mu_)) {
    // Another request is stalled. Forget the locks here; the leader learns of it from the next full report.
    {
      MutexLock guard(mu_);
      table_.Update(inode, [&](CachedInode& entry) {
        entry.locks.Drop(which);
        entry.lost_locks.Drop(which);
      });
    }
    copyset_.ScheduleReplay();
    return true;
  }
  const AdoptedLock one_at_a_time(request_mu_);
  std::vector<FileLock> released, retained;
  std::ranges::partition_copy(HeldOrLost(inode), std::back_inserter(released), std::back_inserter(retained),
                              which);
  for (size_t i = 0; i < released.size();) {
    FileLock lock = released[i++];
    // If the owner retains no locks, release all of them with one request.
    const auto same = [&](const FileLock& other) {
      return other.kind == lock.kind && other.owner == lock.owner;
    };
    for (const bool all = std::ranges::none_of(retained, same);
         all && i < released.size() && same(released[i]); ++i) {
      lock.begin = std::min(lock.begin, released[i].begin);
      lock.last = std::max(lock.last, released[i].last);
    }
    lock.type = meta::LockType::kUnlock;
    if (Status s = SetLocked(inode, lock); !s.ok())
      LogWarning("failed to release a file lock", {{"inode", inode}, {"error", s}});
  }
  return !released.empty();
}

// The leader may have executed an unlock or a downgrade whose reply is still missing, and granted the range
// to another mount. A replay of the old lock would then report it as lost.
void HeldLocks::ApplyRequestedRelease() {
  if (!requested_ || requested_->lock.type == meta::LockType::kWrite) return;
  const FileLock& wanted = requested_->lock;
  for (FileLock part : std::vector(table_.Get(requested_->inode).locks.all())) {
    if (part.kind != wanted.kind || part.owner != wanted.owner || !part.Overlaps(wanted)) continue;
    part.type = wanted.type;
    part.begin = std::max(part.begin, wanted.begin);
    part.last = std::min(part.last, wanted.last);
    table_.Update(requested_->inode, [&](CachedInode& entry) { entry.locks.Apply(part); });
  }
}

Status HeldLocks::Replay() {
  uint64_t session = 0;
  proto::ReplayLocksRequest request;
  std::vector<HeldLock> replayed;
  {
    MutexLock guard(mu_);
    session = SyncSession();
    request.set_order(++order_);
    request.set_predecessor_session_id(predecessor_);
    if (predecessor_ != 0) request.set_predecessor_token(copyset_.predecessor_token());
    ++replays_;
    ApplyRequestedRelease();
    replayed = ListHeld();
  }
  for (const auto& [inode, lock] : replayed) {
    auto* held = request.add_held();
    held->set_inode_id(inode.value);
    LockToWire(lock, held->mutable_lock());
  }
  // After kFenced, a new session is opened, and it holds no locks.
  ASSIGN_OR_RETURN(const auto response, copyset_.CallInGivenSession<proto::ReplayLocksResponse>(
                                            session, MetaCall::kReplayLocks, request));
  MutexLock guard(mu_);
  for (const uint32_t i : response.lost()) {
    if (i >= replayed.size()) continue;
    auto [inode, lock] = replayed[i];
    LogWarning("file lock was lost during a leader change or a restart of the mount process",
               {{"inode", inode}});
    MarkLost(inode, lock);
  }
  return {};
}

Status HeldLocks::Inherit(uint64_t predecessor, std::span<const HeldLock> locks) {
  {
    MutexLock guard(mu_);
    SyncSession();
    predecessor_ = predecessor;
    for (const HeldLock& held : locks) table_.FindOrAdd(held.inode).locks.Apply(held.lock);
  }
  const Status replayed = Replay();
  MutexLock guard(mu_);
  predecessor_ = 0;
  return replayed;
}

std::vector<HeldLock> HeldLocks::All() {
  MutexLock guard(mu_);
  SyncSession();
  return ListHeld();
}

std::vector<HeldLock> HeldLocks::ListHeld() {
  std::vector<HeldLock> all;
  for (const InodeId inode : table_.List([](const CachedInode& entry) { return !entry.locks.empty(); })) {
    for (const FileLock& lock : table_.Get(inode).locks.all()) all.push_back({inode, lock});
  }
  return all;
}

}  // namespace curvefs::client
