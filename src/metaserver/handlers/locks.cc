#include "metaserver/handlers/locks.h"

#include "base/limits.h"
#include "metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

Status Heard(const MetaTarget& target, const proto::RequestHeader& header) {
  if (target.copyset->KeepAlive(header.session_id(), header.acknowledged())) return {};
  return {Code::kFenced, "there is no such session, or it has ended"};
}

Status Known(const MetaTarget& target) {
  if (target.copyset->locks_known()) return {};
  return {Code::kUnavailable, "sessions have time yet to say what they have locked"};
}

Result<meta::FileLock> FromWire(uint64_t session, const proto::FileLock& in) {
  if (in.kind() < proto::LOCK_RANGE || in.kind() > proto::LOCK_APPEND || in.type() < proto::UNLOCK ||
      in.type() > proto::WRITE_LOCK || in.last() < in.begin())
    return Fail(Code::kInvalid, "a lock that makes no sense");
  return meta::FileLock{.kind = static_cast<meta::LockKind>(in.kind()),
                        .type = static_cast<meta::LockType>(in.type()),
                        .session = session,
                        .owner = in.owner(),
                        .begin = in.begin(),
                        .last = in.last(),
                        .pid = in.pid()};
}

// As with a descriptor that is open for reading: fcntl(2) gives it no write lock, flock(2) does.
bool MayTake(const MetaTarget& target, const meta::FileLock& lock) {
  if (!target.read_only || lock.type == meta::LockType::kUnlock) return true;
  return lock.kind != meta::LockKind::kAppend &&
         (lock.kind != meta::LockKind::kRange || lock.type == meta::LockType::kRead);
}

Status Setting(const MetaTarget& target, const meta::Reader& reader, const proto::SetLockRequest& in,
               proto::SetLockResponse*) {
  RETURN_IF_ERROR(Heard(target, in.header()));
  ASSIGN_OR_RETURN(const meta::FileLock lock, FromWire(in.header().session_id(), in.lock()));
  if (!MayTake(target, lock)) return {Code::kNotPermitted, "the token allows to read only"};
  if (lock.type != meta::LockType::kUnlock) {
    RETURN_IF_ERROR(Known(target));
    if (auto found = reader.GetInode(InodeId(in.inode_id())); !found) return found.error();
  }
  return target.copyset->SetLock(in.order(), {target.fs, InodeId(in.inode_id())}, lock);
}

Status Getting(const MetaTarget& target, const meta::Reader&, const proto::GetLockRequest& in,
               proto::GetLockResponse* out) {
  RETURN_IF_ERROR(Heard(target, in.header()));
  ASSIGN_OR_RETURN(const meta::FileLock lock, FromWire(in.header().session_id(), in.lock()));
  RETURN_IF_ERROR(Known(target));
  const meta::FileLock* held = target.copyset->locks().Conflict({target.fs, InodeId(in.inode_id())}, lock);
  if (held == nullptr) return {};
  proto::FileLock* lock_out = out->mutable_lock();
  lock_out->set_kind(static_cast<proto::LockKind>(held->kind));
  lock_out->set_type(static_cast<proto::LockType>(held->type));
  lock_out->set_owner(held->owner);
  lock_out->set_begin(held->begin);
  lock_out->set_last(held->last);
  lock_out->set_pid(held->pid);
  out->set_of_session(held->session == lock.session);
  return {};
}

Status Saying(const MetaTarget& target, const meta::Reader&, const proto::SayLocksRequest& in,
              proto::SayLocksResponse* out) {
  RETURN_IF_ERROR(Heard(target, in.header()));
  // One more: a lock that was changed in its middle.
  if (in.held_size() > static_cast<int>(kMaxSessionLocks) + 2)
    return {Code::kTooBig, "too many locks in one request"};
  std::vector<std::pair<OpenFile, meta::FileLock>> held;
  std::vector<uint32_t> places;  // of those, in the request
  for (uint32_t place = 0; const auto& said : in.held()) {
    ASSIGN_OR_RETURN(const meta::FileLock lock, FromWire(in.header().session_id(), said.lock()));
    if (said.inode_id() == 0 || !MayTake(target, lock)) {  // 0: out of its token's reach by now
      out->add_lost(place++);
      continue;
    }
    held.push_back({{target.fs, InodeId(said.inode_id())}, lock});
    places.push_back(place++);
  }
  ASSIGN_OR_RETURN(const auto lost,
                   target.copyset->locks().SayAgain(in.header().session_id(), in.order(), held));
  for (const size_t i : lost) out->add_lost(places[i]);
  return {};
}

}  // namespace

void SetLock(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Setting, target, bytes, std::move(answer));
}
void GetLock(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Getting, target, bytes, std::move(answer));
}
void SayLocks(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Saying, target, bytes, std::move(answer), Locks::kNone);
}

}  // namespace curvefs::metaserver::calls
