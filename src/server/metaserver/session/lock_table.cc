#include "server/metaserver/session/lock_table.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/limits.h"
#include "meta/proto/maintenance_session.h"

namespace curvefs::metaserver {

namespace {

// Longer than the interval at which a waiting client repeats its request.
constexpr Duration kLockWaiterTimeout = std::chrono::milliseconds(500);

}  // namespace

void LockTable::Clear() {
  denied_.clear();
  holders_.clear();
  files_.clear();
  append_waiters_.clear();
  awaiting_replay_ = 0;
}

void LockTable::ExpectReplay(const std::vector<SessionTable::Info>& sessions) {
  Clear();
  for (const auto& info : sessions) {
    // Maintenance often dies together with the old leader, whose process has started it.
    if (info.owner.starts_with(proto::kMaintenanceOwnerPrefix)) continue;
    holders_[info.session].must_replay = true;
    ++awaiting_replay_;
  }
}

std::vector<uint64_t> LockTable::AwaitedSessions() const {
  std::vector<uint64_t> sessions;
  for (const auto& [session, holder] : holders_) {
    if (holder.must_replay) sessions.push_back(session);
  }
  return sessions;
}

void LockTable::FinishReplay(uint64_t session) {
  const auto it = holders_.find(session);
  if (it != holders_.end() && std::exchange(it->second.must_replay, false)) --awaiting_replay_;
}

void LockTable::DropAll(uint64_t session, Holder* holder) {
  for (const OpenFile& file : holder->files) {
    auto it = files_.find(file);
    it->second.Drop([&](const meta::FileLock& held) { return held.session == session; });
    if (it->second.empty()) files_.erase(it);
  }
  holder->files.clear();
  holder->locks = 0;
}

void LockTable::RemoveSession(uint64_t session) {
  auto it = holders_.find(session);
  if (it == holders_.end()) return;
  DropAll(session, &it->second);
  if (it->second.must_replay) --awaiting_replay_;
  holders_.erase(it);
}

Status LockTable::CheckOrder(Holder* holder, uint64_t order) const {
  if (order < holder->order)
    return {Code::kBusy,
            "the lock request is stale: a later request of the same session has already arrived"};
  holder->order = order;
  return {};
}

void LockTable::ApplyLock(Holder* holder, OpenFile file, const meta::FileLock& lock) {
  meta::FileLocks& locks = files_[file];
  auto own = [&] {
    return static_cast<size_t>(std::ranges::count(locks.all(), lock.session, &meta::FileLock::session));
  };
  const size_t before = own();
  locks.Apply(lock);
  const size_t holds = own();
  holder->locks += holds - before;
  if (holds > 0)
    holder->files.insert(file);
  else
    holder->files.erase(file);
  if (locks.empty()) files_.erase(file);
}

// A busy appender requests the lock again as soon as it has released it, which would starve waiters that
// poll.
bool LockTable::MayAppend(OpenFile file, const meta::FileLock& lock, SteadyTime now) {
  constexpr Duration kYieldAfter = std::chrono::milliseconds(10);
  constexpr Duration kWaiterTimeout =
      std::chrono::milliseconds(150);  // Longer than a waiter's polling interval.
  auto it = append_waiters_.find(file);
  if (it != append_waiters_.end() && now - it->second.last > kWaiterTimeout) {
    append_waiters_.erase(std::exchange(it, append_waiters_.end()));
  }
  if (const meta::FileLock* held = Conflict(file, lock)) {
    if (append_waiters_.size() >= kMaxLocks) append_waiters_.clear();
    append_waiters_.try_emplace(file, Waiters{held->session, now}).first->second.last = now;
    return false;
  }
  if (it == append_waiters_.end()) return true;
  if (it->second.last_holder == lock.session) return now - it->second.first < kYieldAfter;
  append_waiters_.erase(it);
  return true;
}

Status LockTable::Set(uint64_t order, OpenFile file, const meta::FileLock& lock, SteadyTime now) {
  if (now - denied_pruned_at_ > kLockWaiterTimeout) {
    std::erase_if(denied_, [&](const auto& entry) { return now - entry.second.last > kLockWaiterTimeout; });
    denied_pruned_at_ = now;
  }
  Status s = TrySet(order, file, lock, now);
  const std::tuple key{file, lock.session, lock.owner, lock.kind};
  if (s.code() != Code::kWouldBlock) {
    denied_.erase(key);
  } else if (denied_.size() < kMaxLocks || denied_.contains(key)) {
    Denied& denied = denied_.try_emplace(key, Denied{.first = now}).first->second;
    denied.lock = lock;
    denied.last = now;
  }
  return s;
}

std::vector<std::pair<meta::FileLock, Duration>> LockTable::WaitersOf(OpenFile file, SteadyTime now) const {
  std::vector<std::pair<meta::FileLock, Duration>> waiters;
  for (const auto& [key, denied] : denied_) {
    if (std::get<OpenFile>(key) == file && denied.first < denied.last &&
        now - denied.last <= kLockWaiterTimeout)
      waiters.emplace_back(denied.lock, now - denied.first);
  }
  return waiters;
}

std::span<const meta::FileLock> LockTable::LocksOf(OpenFile file) const {
  const auto it = files_.find(file);
  return it == files_.end() ? std::span<const meta::FileLock>() : it->second.all();
}

size_t LockTable::CountHeldBy(uint64_t session) const {
  const auto it = holders_.find(session);
  return it == holders_.end() ? 0 : it->second.locks;
}

Status LockTable::TrySet(uint64_t order, OpenFile file, const meta::FileLock& lock, SteadyTime now) {
  Holder& holder = holders_[lock.session];
  if (holder.must_replay)
    return {Code::kUnavailable, "the session must replay its locks after the failover first"};
  RETURN_IF_ERROR(CheckOrder(&holder, order));
  // As in flock(2), a conversion first releases the old lock, so that two conversions cannot deadlock.
  if (lock.kind == meta::LockKind::kWhole && lock.type != meta::LockType::kUnlock) {
    meta::FileLock old = lock;
    old.type = meta::LockType::kUnlock;
    if (Conflict(file, lock) != nullptr) {
      ApplyLock(&holder, file, old);
      return Code::kWouldBlock;
    }
  }
  // The holder retries if the reply was lost, and must not be queued behind its own waiters.
  const auto has = [&](const meta::FileLock& held) {
    return held.kind == lock.kind && held.session == lock.session;
  };
  if (lock.kind == meta::LockKind::kAppend && lock.type != meta::LockType::kUnlock &&
      !(holder.files.contains(file) && std::ranges::any_of(files_[file].all(), has)) &&
      !MayAppend(file, lock, now))
    return Code::kWouldBlock;
  if (Conflict(file, lock) != nullptr) return Code::kWouldBlock;
  auto it = files_.find(file);
  auto splits = [&](const meta::FileLock& held) {
    return held.session == lock.session && held.owner == lock.owner && held.kind == lock.kind &&
           held.begin < lock.begin && lock.last < held.last;
  };
  if (holder.locks >= kMaxSessionLocks &&
      (lock.type != meta::LockType::kUnlock ||
       (it != files_.end() && std::ranges::any_of(it->second.all(), splits))))
    return {Code::kNoMemory, fmt::format("the session has reached its limit of {} locks", kMaxSessionLocks)};
  if (lock.type != meta::LockType::kUnlock) {
    if (it != files_.end() && it->second.size() >= kMaxLocks)
      return {Code::kNoMemory,
              fmt::format("inode {} has reached its limit of {} locks", file.inode, kMaxLocks)};
    if (holder.files.size() >= kMaxLocks)
      return {Code::kNoMemory,
              fmt::format("the session has reached its limit of {} locked files", kMaxLocks)};
  }
  ApplyLock(&holder, file, lock);
  return {};
}

Result<std::vector<size_t>> LockTable::Replay(uint64_t session, uint64_t order,
                                              const std::vector<std::pair<OpenFile, meta::FileLock>>& held) {
  Holder& holder = holders_[session];
  RETURN_IF_ERROR(CheckOrder(&holder, order));
  DropAll(session, &holder);
  struct FileReplay {
    std::vector<meta::FileLock> locks;
    std::vector<size_t> indexes;  // Into `held`.
  };
  std::map<OpenFile, FileReplay> by_file;
  for (size_t i = 0; const auto& [file, lock] : held) {
    FileReplay& of = by_file[file];
    of.locks.push_back(lock);
    of.indexes.push_back(i++);
  }
  std::vector<size_t> lost;
  for (const auto& [file, of] : by_file) {
    meta::FileLocks& locks = files_[file];
    const size_t before = locks.size();
    for (const size_t i : locks.AddAll(of.locks)) lost.push_back(of.indexes[i]);
    holder.locks += locks.size() - before;
    if (locks.size() > before) holder.files.insert(file);
    if (locks.empty()) files_.erase(file);
  }
  FinishReplay(session);
  return lost;
}

const meta::FileLock* LockTable::Conflict(OpenFile file, const meta::FileLock& wanted) const {
  auto it = files_.find(file);
  return it == files_.end() ? nullptr : it->second.Conflict(wanted);
}

bool LockTable::HeldByOthers(uint64_t session, FsId fs) const {
  return std::ranges::any_of(holders_, [&](const auto& holder) {
    if (holder.first == session) return false;
    return holder.second.must_replay ||
           std::ranges::any_of(holder.second.files, [&](const OpenFile& f) { return f.fs == fs; });
  });
}

size_t LockTable::size() const {
  size_t n = 0;
  for (const auto& [file, locks] : files_) n += locks.size();
  return n;
}

}  // namespace curvefs::metaserver
