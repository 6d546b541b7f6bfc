#include "client/rpc/held_locks.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/cancellation.h"
#include "base/log.h"

namespace curvefs::client {

using meta::FileLock;
using proto::MetaCall;

namespace {

void ToWire(const FileLock& lock, proto::FileLock* out) {
  out->set_kind(static_cast<proto::LockKind>(lock.kind));
  out->set_type(static_cast<proto::LockType>(lock.type));
  out->set_owner(lock.owner);
  out->set_begin(lock.begin);
  out->set_last(lock.last);
  out->set_pid(lock.pid);
}

// What is written under it is for whoever has it next.
bool Guards(const FileLock& lock) {
  return lock.type == meta::LockType::kWrite && lock.kind != meta::LockKind::kAppend;
}

}  // namespace

HeldLocks::HeldLocks(CopysetClient& copyset, std::function<void(InodeId)> drop)
    : copyset_(copyset), drop_(std::move(drop)), drop_later_(Duration(), [this] { Drop(); }) {}

void HeldLocks::Drop() {
  MutexLock guard(mu_);
  while (!dropping_.empty()) {
    const InodeId inode = *dropping_.begin();
    mu_.Unlock();
    if (drop_) drop_(inode);
    mu_.Lock();
    dropping_.erase(inode);
    dropped_.NotifyAll();
  }
}

void HeldLocks::Lose(InodeId inode, const FileLock& lock) {
  if (!Guards(lock)) return;
  lost_[inode].Apply(lock);
  if (dropping_.insert(inode).second) drop_later_.FlushNow();
}

// Of that owner and range; whether there was any.
bool HeldLocks::ForgetLost(InodeId inode, FileLock lock) {
  MutexLock guard(mu_);
  const auto it = lost_.find(inode);
  if (it == lost_.end()) return false;
  const std::vector<FileLock> before = it->second.all();
  lock.type = meta::LockType::kUnlock;
  it->second.Apply(lock);
  const bool any = it->second.all() != before;
  if (it->second.empty()) lost_.erase(it);
  return any;
}

Result<uint64_t> HeldLocks::SessionFor(std::span<const InodeId> files) {
  MutexLock guard(mu_);
  if (held_.empty() && lost_.empty() && dropping_.empty()) return 0;
  Session();
  bool guarded = false;
  for (const InodeId inode : files) {
    if (lost_.contains(inode) || dropping_.contains(inode))
      return Fail(Code::kFenced, "the lock under which this was written is lost");
    const auto it = held_.find(inode);
    guarded |= it != held_.end() && std::ranges::any_of(it->second.all(), Guards);
  }
  return guarded ? session_ : 0;
}

// `*again`: a new leader was told what is held while this was under way, and perhaps without it.
Status HeldLocks::SetOnce(InodeId inode, const FileLock& lock, bool* again) {
  proto::SetLockRequest request;
  request.set_inode_id(inode.value);
  ToWire(lock, request.mutable_lock());
  uint64_t session = 0, round = 0;
  {
    MutexLock guard(mu_);
    session = Session();
    // Whoever has the lock now reads what is there, and not what is being dropped.
    while (lock.type != meta::LockType::kUnlock && dropping_.contains(inode)) dropped_.Wait(mu_);
    request.set_order(++order_);
    round = rounds_;
  }
  auto response = copyset_.Within<proto::SetLockResponse>(session, MetaCall::kSetLock, request);
  const Code code = response ? Code::kOk : response.error().code();
  if (code == Code::kFenced) {
    RETURN_IF_ERROR(copyset_.Renew(session));
    *again = true;
    return {};
  }
  MutexLock guard(mu_);
  *again = round != rounds_ || session != session_ || code == Code::kBusy;
  if (*again) return {};
  FileLock change = lock;
  // To change a whole lock is to give the old one up first.
  if (code == Code::kWouldBlock && lock.kind == meta::LockKind::kWhole) change.type = meta::LockType::kUnlock;
  // What is given back is not held any more, whether the leader has heard of it or will.
  const bool gone = IsNoReply(code) && lock.type == meta::LockType::kUnlock;
  if (code == Code::kOk || change.type != lock.type || gone) {
    meta::FileLocks& locks = held_[inode];
    locks.Apply(change);
    if (locks.empty()) held_.erase(inode);
  }
  return response ? Status() : response.error();
}

Status HeldLocks::Set(InodeId inode, const FileLock& lock) {
  if (!LockUnlessCancelled(saying_)) return CancelledError();
  const AdoptedLock one_at_a_time(saying_);
  return SetLocked(inode, lock);
}

Status HeldLocks::SetLocked(InodeId inode, const FileLock& lock) {
  for (bool again = true;;) {
    Status s = SetOnce(inode, lock, &again);
    if (again) continue;
    // It is not known whether the leader has done it. Saying all again settles it.
    if (IsNoReply(s.code())) copyset_.TellAgain();
    const bool unlocks = lock.type == meta::LockType::kUnlock;
    const bool was_lost = (s.ok() || unlocks) && ForgetLost(inode, lock);
    return was_lost && unlocks ? Status(Code::kIo, "the lock had been lost") : s;
  }
}

// What was got under another session is lost: others may have had it meanwhile.
uint64_t HeldLocks::Session() {
  const uint64_t before = std::exchange(session_, copyset_.session());
  if (before == session_ || held_.empty()) return session_;
  Log(LogLevel::kWarning, "advisory locks on " + std::to_string(held_.size()) +
                              " files are lost with the session that held them; whoever relied on them must "
                              "take them again");
  for (const auto& [inode, locks] : held_) {
    for (const FileLock& lock : locks.all()) Lose(inode, lock);
  }
  held_.clear();
  return session_;
}

Result<std::optional<FileLock>> HeldLocks::Conflict(InodeId inode, const FileLock& wanted) {
  proto::GetLockRequest request;
  request.set_inode_id(inode.value);
  ToWire(wanted, request.mutable_lock());
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.InSession<proto::GetLockResponse>(MetaCall::kGetLock, request));
  const proto::FileLock& lock = response.lock();
  if (lock.kind() == proto::LOCK_NONE) return std::optional<FileLock>();
  return FileLock{.kind = static_cast<meta::LockKind>(lock.kind()),
                  .type = static_cast<meta::LockType>(lock.type()),
                  .owner = lock.owner(),
                  .begin = lock.begin(),
                  .last = lock.last(),
                  .pid = response.of_session() ? lock.pid() : 0};
}

bool HeldLocks::Holds(InodeId inode, const std::function<bool(const FileLock&)>& which) {
  MutexLock guard(mu_);
  auto it = held_.find(inode);
  return it != held_.end() && std::ranges::any_of(it->second.all(), which);
}

std::vector<FileLock> HeldLocks::HeldOrLost(InodeId inode) {
  std::vector<FileLock> all;
  MutexLock guard(mu_);
  for (const auto* locks : {&held_, &lost_}) {
    if (const auto it = locks->find(inode); it != locks->end())
      all.insert(all.end(), it->second.all().begin(), it->second.all().end());
  }
  return all;
}

bool HeldLocks::Release(InodeId inode, const std::function<bool(const FileLock&)>& which) {
  // Closing a file without locks must not wait for the lock requests of other processes.
  if (std::ranges::none_of(HeldOrLost(inode), which)) return false;
  // An unlock request names an owner and a range, and the kernel reuses the owner of a closed file at once.
  // No request may run between selecting and unlocking, or the unlock could remove the new file's lock.
  if (!LockUnlessCancelled(saying_)) {
    // Another request is stalled. Forget the locks here; the leader learns of it from the next full report.
    {
      MutexLock guard(mu_);
      for (auto* locks : {&held_, &lost_}) {
        const auto it = locks->find(inode);
        if (it != locks->end() && it->second.Drop(which) && it->second.empty()) locks->erase(it);
      }
    }
    copyset_.TellAgain();
    return true;
  }
  const AdoptedLock one_at_a_time(saying_);
  std::vector<FileLock> going, staying;
  std::ranges::partition_copy(HeldOrLost(inode), std::back_inserter(going), std::back_inserter(staying),
                              which);
  for (size_t i = 0; i < going.size();) {
    FileLock lock = going[i++];
    // One request for all of an owner who keeps none.
    const auto same = [&](const FileLock& other) {
      return other.kind == lock.kind && other.owner == lock.owner;
    };
    for (const bool all = std::ranges::none_of(staying, same); all && i < going.size() && same(going[i]);
         ++i) {
      lock.begin = std::min(lock.begin, going[i].begin);
      lock.last = std::max(lock.last, going[i].last);
    }
    lock.type = meta::LockType::kUnlock;
    if (Status s = SetLocked(inode, lock); !s.ok())
      Log(LogLevel::kWarning,
          "giving back a lock of inode " + std::to_string(inode.value) + ": " + s.ToString());
  }
  return !going.empty();
}

Status HeldLocks::SayAgain() {
  uint64_t session = 0;
  proto::SayLocksRequest request;
  std::vector<std::pair<InodeId, FileLock>> said;
  {
    MutexLock guard(mu_);
    session = Session();
    request.set_order(++order_);
    ++rounds_;
    for (const auto& [inode, locks] : held_) {
      for (const FileLock& lock : locks.all()) said.emplace_back(inode, lock);
    }
  }
  for (const auto& [inode, lock] : said) {
    auto* held = request.add_held();
    held->set_inode_id(inode.value);
    ToWire(lock, held->mutable_lock());
  }
  // Fenced: there will be another session, which holds nothing.
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.Within<proto::SayLocksResponse>(session, MetaCall::kSayLocks, request));
  MutexLock guard(mu_);
  for (const uint32_t i : response.lost()) {
    if (i >= said.size()) continue;
    auto [inode, lock] = said[i];
    Log(LogLevel::kWarning, "a lock of inode " + std::to_string(inode.value) +
                                " is lost: another mount has got it while no leader knew of it");
    auto it = held_.find(inode);
    if (it == held_.end()) continue;
    if (it->second.Drop([&](const FileLock& held) { return held == lock; })) Lose(inode, lock);
    if (it->second.empty()) held_.erase(it);
  }
  return {};
}

size_t HeldLocks::size() {
  MutexLock guard(mu_);
  size_t n = 0;
  for (const auto& [inode, locks] : held_) n += locks.size();
  return n;
}

}  // namespace curvefs::client
