// The codecs of the records of cross-partition transactions (src/meta/proto/records.proto).
#include "common/base/bytes.h"
#include "common/base/protowire.h"
#include "meta/model/transaction.h"

namespace curvefs::meta {
namespace {

Status MalformedTransactionRecord(const char* what) {
  return {Code::kCorrupt, std::string("malformed ") + what + " record of a transaction"};
}
PartitionId Partition(uint64_t v) {
  return PartitionId(static_cast<uint32_t>(v));
}

}  // namespace

constexpr auto kLockFields = [](auto& io, auto& lock, auto& id) {
  io.Bytes(1, id);
  io.Varint(2, lock.coordinator.value);
  io.Fixed64(3, lock.since.ns);
  io.Varint(4, lock.writes);
};

std::string EncodeLock(const Lock& lock) {
  std::string id;
  PutBe(&id, lock.txn.high, 8);
  PutBe(&id, lock.txn.low, 8);
  return EncodeFields(kLockFields, lock, id);
}

Result<Lock> DecodeLock(std::string_view value) {
  Lock lock;
  std::string_view id;
  if (!DecodeFields(value, kLockFields, lock, id) || id.size() != 16)
    return Fail(MalformedTransactionRecord("lock"));
  lock.txn = {GetBe(id.data(), 8), GetBe(id.data() + 8, 8)};
  return lock;
}

std::string EncodeIntent(const Intent& intent) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, intent.coordinator.value);
  w.Fixed64(2, static_cast<uint64_t>(intent.since.ns));
  for (const std::string& key : intent.locked) w.Bytes(3, key);
  w.Bytes(4, intent.writes);
  w.Bytes(5, intent.bases);
  return out;
}

Result<Intent> DecodeIntent(std::string_view value) {
  Intent intent;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) intent.coordinator = Partition(r.number());
    if (r.field() == 2) intent.since.ns = static_cast<int64_t>(r.number());
    if (r.field() == 3) intent.locked.emplace_back(r.bytes());
    if (r.field() == 4) intent.writes = r.bytes();
    if (r.field() == 5) intent.bases = r.bytes();
  }
  if (!r.ok()) return Fail(MalformedTransactionRecord("intent"));
  for (const std::string& key : intent.locked) {
    if (key.size() < kKeyHeader) return Fail(MalformedTransactionRecord("intent"));
  }
  if (!kv::WriteBatch::Verify(intent.writes) || !kv::WriteBatch::Verify(intent.bases))
    return Fail(MalformedTransactionRecord("intent"));
  return intent;
}

std::string EncodeDecision(const Decision& decision) {
  std::string out, participants;
  for (PartitionId p : decision.participants) PutVarint(&participants, p.value);
  ProtoWriter w(&out);
  w.Varint(1, decision.committed);
  w.Fixed64(2, static_cast<uint64_t>(decision.made.ns));
  w.Bytes(3, participants);  // A packed repeated field.
  return out;
}

Result<Decision> DecodeDecision(std::string_view value) {
  Decision decision;
  bool ok = true;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) decision.committed = r.number() != 0;
    if (r.field() == 2) decision.made.ns = static_cast<int64_t>(r.number());
    if (r.field() != 3) continue;
    const char *p = r.bytes().data(), *end = p + r.bytes().size();
    for (uint64_t v; ok && p < end;) {
      ok = GetVarint(&p, end, &v);
      decision.participants.push_back(Partition(v));
    }
  }
  if (!ok || !r.ok()) return Fail(MalformedTransactionRecord("decision"));
  return decision;
}

}  // namespace curvefs::meta
