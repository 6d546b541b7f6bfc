#include "metaserver/handlers/write_leases.h"

#include <algorithm>
#include <chrono>

#include "base/bytes.h"
#include "base/limits.h"
#include "meta/keys.h"
#include "meta/well_formed.h"
#include "metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

constexpr int kMaxRanges = 100;
constexpr size_t kMaxOpen = 10'000;  // files of others, of one TakeWriteLease

// ---- Writing

// Of names, attributes and content; not of sessions, transactions and limits.
bool MayWrite(meta::KeyKind kind) {
  switch (kind) {
    case meta::KeyKind::kInode:
    case meta::KeyKind::kDentry:
    case meta::KeyKind::kChunk:
    case meta::KeyKind::kXattr:
    case meta::KeyKind::kOrphan:
    case meta::KeyKind::kFree:
    case meta::KeyKind::kRefs:
    case meta::KeyKind::kLink:
    case meta::KeyKind::kShared:
    case meta::KeyKind::kPartition:
      return true;
    default:
      return false;
  }
}

// Whether the key is one of a partition that the client may write: the first, and with `repairs` all that are
// here.
bool MayWriteIn(const meta::Txn& txn, std::string_view key, bool repairs) {
  if (key.size() < meta::kKeyHeader || GetBe(key.data(), 4) != txn.fs().fs.value) return false;
  const PartitionId partition = meta::PartitionOfKey(key);
  std::string counters;
  return partition == PartitionId(0) ||
         (repairs && txn.view().Get(meta::PartitionKey(txn.fs().fs, partition), &counters).ok());
}

// As if the operations had been evaluated here: what becomes free, and who may be open yet, is noted.
Status WriteOne(meta::Txn& txn, kv::RecordType type, std::string_view key, std::string_view value,
                bool repairs) {
  meta::ParsedKey parsed;
  const bool known = meta::ParseKey(key, &parsed);
  const bool useless =
      repairs && type == kv::RecordType::kDel && (!known || parsed.kind == meta::KeyKind::kQuota);
  if (!MayWriteIn(txn, key, repairs) || (!useless && (!known || !MayWrite(parsed.kind))))
    return {Code::kInvalid, "a record that is not the client's to write"};
  if (type == kv::RecordType::kDel) {
    txn.Del(key);
  } else if (!meta::IsWellFormed(parsed, value)) {
    return {Code::kInvalid, "a malformed record"};
  } else if (parsed.kind == meta::KeyKind::kChunk) {
    ASSIGN_OR_RETURN(const meta::ChunkRecord record, meta::DecodeChunk(parsed.inode, parsed.sequence, value));
    RETURN_IF_ERROR(meta::CheckNoPlaintext(txn.fs(), record));
    txn.Set(key, std::string(value));
  } else if (parsed.kind == meta::KeyKind::kOrphan) {
    txn.PutOrphan(parsed.inode);
  } else if (parsed.kind == meta::KeyKind::kFree) {
    ASSIGN_OR_RETURN(const meta::FreeObject object, meta::DecodeFreeObject(parsed.chunk, value));
    txn.PutFreed({object.chunk, object.block, object.compaction, object.inode});
  } else {
    txn.Set(key, std::string(value));
  }
  return {};
}

Status WriteAll(meta::Txn& txn, std::string_view records, bool repairs) {
  ASSIGN_OR_RETURN(const uint32_t count, kv::WriteBatch::Verify(records));
  if (count > kMaxBatchRecords) return {Code::kTooBig, "too many records in one request"};
  Status failure;
  kv::WriteBatch::ForEachTrusted(records,
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   if (failure.ok()) failure = WriteOne(txn, type, key, value, repairs);
                                 });
  return failure;
}

// What the state says of the lease counts once the change has its outcome.
Answer ThenRefresh(const MetaTarget& target, Answer answer, uint64_t taken_by = 0) {
  return [target, taken_by, answer = std::move(answer)](std::string bytes) {
    target.copyset->RefreshWriteLeases(taken_by);
    answer(std::move(bytes));
  };
}

// ---- Reading

class Reading {
 public:
  Reading(const meta::Reader& reader, proto::ReadRecordsResponse* out) : reader_(reader), out_(out) {}

  Status Read(const proto::ReadRecordsRequest::Range& range) {
    const FsId fs = reader_.fs().fs;
    if (range.begin().size() < meta::kKeyHeader || range.begin() >= range.end() ||
        range.end() > kv::PrefixEnd(range.begin().substr(0, meta::kKeyHeader)) ||
        range.begin().substr(0, 4) !=
            meta::KindPrefix(fs, PartitionId(0), meta::KeyKind::kInode).substr(0, 4))
      return {Code::kInvalid, "a range of no file system's records"};
    auto* part = out_->add_part();
    part->set_until(range.end());
    const bool names =
        static_cast<meta::KeyKind>(range.begin()[meta::kKeyHeader - 1]) == meta::KeyKind::kDentry;
    Status failure;
    RETURN_IF_ERROR(
        reader_.view().Scan(range.begin(), range.end(), [&](std::string_view key, std::string_view value) {
          if (bytes_ >= kMaxListedBytes) {
            part->set_until(key.data(), key.size());
            return false;
          }
          Add(key, value, part->add_pair());
          if (names) failure = AddInodeOf(value);
          return failure.ok();
        }));
    return failure;
  }

 private:
  void Add(std::string_view key, std::string_view value, proto::ReadRecordsResponse::Pair* pair) {
    pair->set_key(key.data(), key.size());
    pair->set_value(value.data(), value.size());
    bytes_ += key.size() + value.size();
  }
  // Whoever lists a directory looks at what is in it.
  Status AddInodeOf(std::string_view entry) {
    const auto dentry = meta::DecodeDentry(entry);
    if (!dentry) return {};  // whoever evaluates with it will see
    const std::string key = meta::InodeKey(reader_.fs().fs, dentry->inode);
    std::string value;
    Status s = reader_.view().Get(key, &value);
    if (s.ok()) Add(key, value, out_->add_inode());
    return s.code() == Code::kNotFound || s.code() == Code::kWrongPartition ? Status() : s;
  }

  const meta::Reader& reader_;
  proto::ReadRecordsResponse* out_;
  size_t bytes_ = 0;
};

Status ReadAll(const MetaTarget& target, const meta::Reader& reader, const proto::ReadRecordsRequest& in,
               proto::ReadRecordsResponse* out) {
  const uint64_t session = in.header().session_id();
  if (!target.copyset->KeepAlive(session, in.header().acknowledged()))
    return {Code::kFenced, "there is no such session, or it has ended"};
  if (!target.copyset->HasWriteLease(target.fs, session))
    return {Code::kStale, "the session has no write lease"};
  if (in.range_size() > kMaxRanges) return {Code::kTooBig, "too many ranges in one request"};
  out->set_wanted(target.copyset->HearOfHolder(target.fs, session, target.link, /*content=*/false));
  Reading reading(reader, out);
  for (const auto& range : in.range()) RETURN_IF_ERROR(reading.Read(range));
  return {};
}

}  // namespace

void TakeWriteLease(const MetaTarget& at, std::string_view bytes, Answer answer) {
  MetaTarget target = at;
  auto request = Decode<proto::TakeWriteLeaseRequest>(target, bytes, answer);
  if (!request) return;
  const uint64_t session = request->header().session_id();
  if (Status s = target.copyset->HoldWriteLease(target.fs, session, target.link, request->repairs(),
                                                request->content());
      !s.ok())
    return answer(FailureOf(target, s));
  auto take = [target, session](meta::Txn& txn, const proto::TakeWriteLeaseRequest& in,
                                proto::TakeWriteLeaseResponse* out) -> Status {
    if (!in.content() && !in.knows_layout() && txn.fs().chunk_size != kChunkSize)
      return {Code::kNotSupported,
              "the file system has chunks of a size that this client is too old to know"};
    const auto open = target.copyset->OpenElsewhere(session, target.fs, kMaxOpen + 1);
    if (open.size() > kMaxOpen) return {Code::kBusy, "others have too many files open"};
    for (const InodeId inode : open) out->add_open_inode_id(inode.value);
    const auto time =
        std::chrono::duration_cast<std::chrono::milliseconds>(target.copyset->write_lease_time(in.content()));
    out->set_lease_ms(static_cast<uint32_t>(time.count()));
    out->set_now_ns(txn.now().ns);
    out->set_hash_seed(txn.fs().hash_seed);
    if (!in.repairs()) {  // who repairs makes nothing, and the first partition may be elsewhere
      ASSIGN_OR_RETURN(const meta::PartitionRecord counters, txn.GetPartition(PartitionId(0)));
      out->set_next_inode(std::max(counters.next_inode, kRootInode.value + 1));
      out->set_next_chunk(std::max<uint64_t>(counters.next_chunk, 1));
    }
    return meta::SetWriteLease(txn, session, target.fs);
  };
  RunChange<proto::TakeWriteLeaseRequest, proto::TakeWriteLeaseResponse>(
      take, at, bytes, ThenRefresh(target, std::move(answer), session), Locks::kLeased);
}

void WriteRecords(const MetaTarget& at, std::string_view bytes, Answer answer) {
  auto write = [link = at.link, copyset = at.copyset](meta::Txn& txn, const proto::WriteRecordsRequest& in,
                                                      proto::WriteRecordsResponse* out) -> Status {
    const uint64_t session = in.header().session_id();
    const FsId fs = txn.fs().fs;
    if (!copyset->HasWriteLease(fs, session)) return {Code::kStale, "the session has no write lease"};
    out->set_wanted(copyset->HearOfHolder(fs, session, link, in.content()));
    RETURN_IF_ERROR(WriteAll(txn, in.records(), in.repairs()));
    if (in.some_lost()) RETURN_IF_ERROR(copyset->LeaveIdsOut(txn, PartitionId(0)));
    return in.give_back() ? meta::SetWriteLease(txn, session, FsId()) : Status();
  };
  RunChange<proto::WriteRecordsRequest, proto::WriteRecordsResponse>(
      write, at, bytes, ThenRefresh(at, std::move(answer)), Locks::kLeased);
}

void ReadRecords(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&ReadAll, target, bytes, std::move(answer));
}

}  // namespace curvefs::metaserver::calls
