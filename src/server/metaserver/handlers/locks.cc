// Handlers for advisory file locks. metaserver.proto documents each method.

#include "common/base/limits.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

Status CheckLocksKnown(const MetaTarget& target) {
  if (target.copyset->sessions().locks_known()) return {};
  return {Code::kUnavailable, "the new leader is waiting for clients to replay their locks; retry"};
}

Result<meta::FileLock> DecodeFileLock(uint64_t session, const proto::FileLock& in) {
  if (in.kind() < proto::LOCK_RANGE || in.kind() > proto::LOCK_APPEND || in.type() < proto::UNLOCK ||
      in.type() > proto::WRITE_LOCK || in.last() < in.begin())
    return Fail(Code::kInvalid, "invalid file lock: unknown kind or type, or an empty range");
  return meta::FileLock{.kind = static_cast<meta::LockKind>(in.kind()),
                        .type = static_cast<meta::LockType>(in.type()),
                        .session = session,
                        .owner = in.owner(),
                        .begin = in.begin(),
                        .last = in.last(),
                        .pid = in.pid()};
}

// A read-only token acts like a descriptor opened for reading: flock(2) allows it a write lock, fcntl(2) does
// not.
bool MayAcquire(const MetaTarget& target, const meta::FileLock& lock) {
  if (!target.read_only || lock.type == meta::LockType::kUnlock) return true;
  return lock.kind != meta::LockKind::kAppend &&
         (lock.kind != meta::LockKind::kRange || lock.type == meta::LockType::kRead);
}

Status SetLock(const MetaTarget& target, const meta::Reader& reader, const proto::SetLockRequest& in,
               proto::SetLockResponse*) {
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  ASSIGN_OR_RETURN(const meta::FileLock lock, DecodeFileLock(in.header().session_id(), in.lock()));
  if (!MayAcquire(target, lock))
    return {Code::kNotPermitted, "cannot take a write lock with a read-only token; use a read-write token"};
  if (lock.type != meta::LockType::kUnlock) {
    RETURN_IF_ERROR(CheckLocksKnown(target));
    if (auto found = reader.GetInode(InodeId(in.inode_id())); !found) return found.error();
  }
  return target.copyset->sessions().SetLock(in.order(), {target.fs, InodeId(in.inode_id())}, lock);
}

void EncodeFileLock(const meta::FileLock& lock, proto::FileLock* out) {
  out->set_kind(static_cast<proto::LockKind>(lock.kind));
  out->set_type(static_cast<proto::LockType>(lock.type));
  out->set_owner(lock.owner);
  out->set_begin(lock.begin);
  out->set_last(lock.last);
  out->set_pid(lock.pid);
}

Status ListLocks(const MetaTarget& target, OpenFile file, proto::GetLockResponse* out) {
  constexpr int kMaxListedLocks = 1'000;
  RETURN_IF_ERROR(CheckLocksKnown(target));
  const auto add = [&](const meta::FileLock& lock) {
    proto::GetLockResponse::Listed* listed = out->add_listed();
    EncodeFileLock(lock, listed->mutable_lock());
    listed->set_session_owner(target.copyset->session_table().OwnerOf(lock.session));
    return listed;
  };
  const LockTable& locks = target.copyset->sessions().locks();
  for (const meta::FileLock& lock : locks.LocksOf(file)) {
    if (out->listed_size() < kMaxListedLocks) add(lock);
  }
  for (const auto& [lock, waited] : locks.WaitersOf(file, Clock::System().Steady())) {
    if (out->listed_size() == 2 * kMaxListedLocks) break;
    proto::GetLockResponse::Listed* listed = add(lock);
    listed->set_waiting(true);
    listed->set_waited_ms(static_cast<uint64_t>(waited / std::chrono::milliseconds(1)));
  }
  return {};
}

Status GetLock(const MetaTarget& target, const meta::Reader&, const proto::GetLockRequest& in,
               proto::GetLockResponse* out) {
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  if (in.list()) return ListLocks(target, {target.fs, InodeId(in.inode_id())}, out);
  ASSIGN_OR_RETURN(const meta::FileLock lock, DecodeFileLock(in.header().session_id(), in.lock()));
  RETURN_IF_ERROR(CheckLocksKnown(target));
  const meta::FileLock* held =
      target.copyset->sessions().locks().Conflict({target.fs, InodeId(in.inode_id())}, lock);
  if (held == nullptr) return {};
  EncodeFileLock(*held, out->mutable_lock());
  out->set_same_session(held->session == lock.session);
  return {};
}

Status ReplayLocks(const MetaTarget& target, const meta::Reader&, const proto::ReplayLocksRequest& in,
                   proto::ReplayLocksResponse* out) {
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  // Modifying the middle of a locked range splits it, so a session can exceed the limit by two.
  if (in.held_size() > static_cast<int>(kMaxSessionLocks) + 2) return TooManyItems("locks", kMaxSessionLocks);
  const uint64_t predecessor = in.predecessor_session_id();
  const uint64_t principal =
      in.predecessor_token().empty() ? target.principal : PrincipalOf(in.predecessor_token());
  // Other mounts may have held the locks since the predecessor's session expired.
  const bool expired =
      predecessor != 0 && (target.copyset->session_table().BelongsToOther(predecessor, principal) ||
                           !target.copyset->sessions().KeepAlive(predecessor, 0));
  std::vector<std::pair<OpenFile, meta::FileLock>> held;
  std::vector<uint32_t> indexes;  // The index in the request of each element of `held`.
  for (uint32_t index = 0; const auto& replayed : in.held()) {
    ASSIGN_OR_RETURN(const meta::FileLock lock, DecodeFileLock(in.header().session_id(), replayed.lock()));
    // Inode 0 means that the file has left the token's subtree.
    if (expired || replayed.inode_id() == 0 || !MayAcquire(target, lock)) {
      out->add_lost(index++);
      continue;
    }
    held.push_back({{target.fs, InodeId(replayed.inode_id())}, lock});
    indexes.push_back(index++);
  }
  if (predecessor != 0 && !expired) target.copyset->sessions().locks().RemoveSession(predecessor);
  ASSIGN_OR_RETURN(const auto lost,
                   target.copyset->sessions().locks().Replay(in.header().session_id(), in.order(), held));
  for (const size_t i : lost) out->add_lost(indexes[i]);
  return {};
}

}  // namespace

std::vector<MetaMethod> LockMethods() {
  return {
      Method(MetaCall::kSetLock, &SetLock, kSessionStateRequest),
      Method(MetaCall::kGetLock, &GetLock),
      Method(MetaCall::kReplayLocks, &ReplayLocks, kControlRequest),
  };
}

}  // namespace curvefs::metaserver::calls
