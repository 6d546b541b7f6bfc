#include "meta/model/session.h"

#include <algorithm>
#include <vector>

#include "common/base/format.h"
#include "common/base/protowire.h"
#include "meta/model/keys.h"

namespace curvefs::meta {

std::string EncodeSession(const Session& s) {
  std::string out;
  ProtoWriter w(&out);
  w.Bytes(1, s.owner);
  w.Fixed64(2, static_cast<uint64_t>(s.opened.ns));
  w.Varint(3, s.acknowledged);
  w.Varint(4, s.last);
  w.Varint(6, s.repair_lock.value);
  w.Fixed64(7, s.principal);
  return out;
}

Result<Session> DecodeSession(std::string_view value) {
  Session s;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) s.owner = r.bytes();
    if (r.field() == 2) s.opened.ns = static_cast<int64_t>(r.number());
    if (r.field() == 3) s.acknowledged = r.number();
    if (r.field() == 4) s.last = r.number();
    if (r.field() == 6) s.repair_lock = FsId(static_cast<uint32_t>(r.number()));
    if (r.field() == 7) s.principal = r.number();
  }
  if (!r.ok()) return Fail(Code::kCorrupt, "malformed session record");
  return s;
}

std::string EncodeReplyCacheEntry(const ReplyCacheEntry& o) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, static_cast<uint64_t>(o.status.code()));
  w.Bytes(2, o.status.message());
  w.Bytes(3, o.reply);
  w.Varint(4, o.acknowledged);
  return out;
}

Result<ReplyCacheEntry> DecodeReplyCacheEntry(std::string_view value) {
  ReplyCacheEntry o;
  Code code = Code::kOk;
  std::string message;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) code = static_cast<Code>(r.number());
    if (r.field() == 2) message = r.bytes();
    if (r.field() == 3) o.reply = r.bytes();
    if (r.field() == 4) o.acknowledged = r.number();
  }
  if (!r.ok()) return Fail(Code::kCorrupt, "malformed reply cache record");
  o.status = Status(code, std::move(message));
  return o;
}

Result<uint64_t> OpenSession(Txn& txn, std::string_view owner, uint64_t salt, uint64_t principal) {
  if (owner.size() > kMaxSessionOwner)
    return Fail(Code::kInvalid, fmt::format("the session's owner exceeds {} bytes", kMaxSessionOwner));
  Session counter;
  std::string value;
  Status s = txn.view().Get(SessionKey(0), &value);
  if (s.ok()) {
    ASSIGN_OR_RETURN(counter, DecodeSession(value));
  } else if (s.code() != Code::kNotFound) {
    return Fail(s);
  }
  ++counter.last;
  txn.Set(SessionKey(0), EncodeSession(counter));
  const uint64_t id = salt + counter.last;
  s = txn.view().Get(SessionKey(id), &value);  // This also rejects id 0, which is the counter.
  if (s.ok()) return Fail(Code::kUnavailable, "the new session id is already in use; retry");
  if (s.code() != Code::kNotFound) return Fail(s);
  txn.Set(SessionKey(id),
          EncodeSession({.owner = std::string(owner), .opened = txn.now(), .principal = principal}));
  return id;
}

namespace {

Result<Session> GetSession(const Txn& txn, uint64_t session) {
  std::string value;
  Status s = session == 0 ? Status(Code::kNotFound) : txn.view().Get(SessionKey(session), &value);
  if (s.code() == Code::kNotFound)
    return Fail(Code::kFenced, fmt::format("session {} does not exist or has expired", session));
  RETURN_IF_ERROR(s);
  return DecodeSession(value);
}

Status DeleteRange(Txn& txn, std::string_view begin, std::string_view end) {
  std::vector<std::string> keys;
  RETURN_IF_ERROR(txn.view().Scan(begin, end, [&](std::string_view key, std::string_view) {
    keys.emplace_back(key);
    return true;
  }));
  for (const std::string& key : keys) txn.Del(key);
  return {};
}

}  // namespace

Status EndSession(Txn& txn, uint64_t session) {
  ASSIGN_OR_RETURN(Session found, GetSession(txn, session));
  txn.Del(SessionKey(session));
  for (const KeyKind kind : {KeyKind::kReplyCache, KeyKind::kDelegation, KeyKind::kAccount}) {
    const std::string prefix = SessionPrefix(kind, session);
    RETURN_IF_ERROR(DeleteRange(txn, prefix, kv::PrefixEnd(prefix)));
  }
  return {};
}

Status Acknowledge(Txn& txn, uint64_t session, uint64_t acknowledged) {
  ASSIGN_OR_RETURN(Session found, GetSession(txn, session));
  found.acknowledged = std::max(found.acknowledged, acknowledged);
  txn.Set(SessionKey(session), EncodeSession(found));
  return DeleteRange(txn, ReplyCacheKey(session, 0), ReplyCacheKey(session, acknowledged));
}

Status SetRepairLock(Txn& txn, uint64_t session, FsId fs) {
  ASSIGN_OR_RETURN(Session found, GetSession(txn, session));
  found.repair_lock = fs;
  txn.Set(SessionKey(session), EncodeSession(found));
  return {};
}

}  // namespace curvefs::meta
