#include "meta/model/session.h"

#include <algorithm>
#include <vector>

#include "common/base/format.h"
#include "common/base/protowire.h"
#include "meta/model/keys.h"

namespace curvefs::meta {

constexpr auto kSessionFields = [](auto& io, auto& s) {
  io.Bytes(1, s.owner);
  io.Fixed64(2, s.opened.ns);
  io.Varint(3, s.acknowledged);
  io.Varint(4, s.last);
  io.Varint(6, s.repair_lock.value);
  io.Fixed64(7, s.principal);
};

std::string EncodeSession(const Session& s) {
  return EncodeFields(kSessionFields, s);
}

Result<Session> DecodeSession(std::string_view value) {
  Session s;
  if (!DecodeFields(value, kSessionFields, s)) return Fail(Code::kCorrupt, "malformed session record");
  return s;
}

constexpr auto kReplyCacheEntryFields = [](auto& io, auto& o, auto& code, auto& message) {
  io.Varint(1, code);
  io.Bytes(2, message);
  io.Bytes(3, o.reply);
  io.Varint(4, o.acknowledged);
};

std::string EncodeReplyCacheEntry(const ReplyCacheEntry& o) {
  return EncodeFields(kReplyCacheEntryFields, o, static_cast<uint64_t>(o.status.code()), o.status.message());
}

Result<ReplyCacheEntry> DecodeReplyCacheEntry(std::string_view value) {
  ReplyCacheEntry o;
  Code code = Code::kOk;
  std::string message;
  if (!DecodeFields(value, kReplyCacheEntryFields, o, code, message))
    return Fail(Code::kCorrupt, "malformed reply cache record");
  o.status = Status(code, std::move(message));
  return o;
}

Result<uint64_t> OpenSession(Txn& txn, std::string_view owner, uint64_t salt, uint64_t principal) {
  if (owner.size() > kMaxSessionOwner)
    return Fail(Code::kInvalid, fmt::format("the session's owner exceeds {} bytes", kMaxSessionOwner));
  ASSIGN_OR_RETURN(const auto stored, txn.view().FindValue(SessionKey(0)));
  ASSIGN_OR_RETURN(Session counter, DecodeSession(stored.value_or("")));
  ++counter.last;
  txn.Set(SessionKey(0), EncodeSession(counter));
  const uint64_t id = salt + counter.last;
  ASSIGN_OR_RETURN(const auto taken, txn.view().FindValue(SessionKey(id)));  // Id 0 is the counter.
  if (taken) return Fail(Code::kUnavailable, "the new session id is already in use; retry");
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
