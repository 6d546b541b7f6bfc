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
constexpr size_t kMaxOpen = 10'000;  // Files that other sessions may have open when the lease is granted.

// ---- Writing

// The holder may write the namespace, attributes and extents, but not sessions, transactions or quotas.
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

// The holder may write to partition 0 or, with `repairs`, to any partition in this copyset.
bool MayWriteIn(const meta::Txn& txn, std::string_view key, bool repairs) {
  if (key.size() < meta::kKeyHeader || GetBe(key.data(), 4) != txn.fs().fs.value) return false;
  const PartitionId partition = meta::PartitionOfKey(key);
  std::string counters;
  return partition == PartitionId(0) ||
         (repairs && txn.view().Get(meta::PartitionKey(txn.fs().fs, partition), &counters).ok());
}

// Applies one record. Orphans and freed objects are registered as if the operation had been evaluated here.
Status WriteOne(meta::Txn& txn, kv::RecordType type, std::string_view key, std::string_view value,
                bool repairs) {
  meta::ParsedKey parsed;
  const bool known = meta::ParseKey(key, &parsed);
  const bool removable =
      repairs && type == kv::RecordType::kDel && (!known || parsed.kind == meta::KeyKind::kQuota);
  if (!MayWriteIn(txn, key, repairs) || (!removable && (!known || !MayWrite(parsed.kind))))
    return {Code::kInvalid, "the write lease does not allow writing this record"};
  if (type == kv::RecordType::kDel) {
    txn.Del(key);
  } else if (!meta::IsWellFormed(parsed, value)) {
    return {Code::kInvalid, "malformed record in WriteRecords"};
  } else if (parsed.kind == meta::KeyKind::kChunk) {
    ASSIGN_OR_RETURN(const meta::ChunkRecord record, meta::DecodeChunk(parsed.inode, parsed.sequence, value));
    RETURN_IF_ERROR(meta::CheckNoPlaintext(txn.fs(), record));
    txn.Set(key, std::string(value));
  } else if (parsed.kind == meta::KeyKind::kOrphan) {
    txn.PutOrphan(parsed.inode);
  } else if (parsed.kind == meta::KeyKind::kFree) {
    ASSIGN_OR_RETURN(const meta::FreeObject object, meta::DecodeFreeObject(parsed.object_id, value));
    txn.PutFreed({object.object_id, object.block, object.compaction, object.inode});
  } else {
    txn.Set(key, std::string(value));
  }
  return {};
}

Status WriteAll(meta::Txn& txn, std::string_view records, bool repairs) {
  ASSIGN_OR_RETURN(const uint32_t count, kv::WriteBatch::Verify(records));
  if (count > kMaxBatchRecords) return TooManyItems("records", kMaxBatchRecords);
  Status failure;
  kv::WriteBatch::ForEachTrusted(records,
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   if (failure.ok()) failure = WriteOne(txn, type, key, value, repairs);
                                 });
  return failure;
}

// Reloads the write leases from the replicated state when the mutation completes, then sends the response.
ReplyCallback ThenRefresh(const MetaTarget& target, ReplyCallback reply, uint64_t taken_by = 0) {
  return [target, taken_by, reply = std::move(reply)](std::string bytes) {
    target.copyset->write_leases().Refresh(taken_by);
    reply(std::move(bytes));
  };
}

// ---- Reading

class RangeReader {
 public:
  RangeReader(const meta::Reader& reader, proto::ReadRecordsResponse* out) : reader_(reader), out_(out) {}

  Status Read(const proto::ReadRecordsRequest::Range& range) {
    const FsId fs = reader_.fs().fs;
    if (range.begin().size() < meta::kKeyHeader || range.begin() >= range.end() ||
        range.end() > kv::PrefixEnd(range.begin().substr(0, meta::kKeyHeader)) ||
        range.begin().substr(0, 4) !=
            meta::KindPrefix(fs, PartitionId(0), meta::KeyKind::kInode).substr(0, 4))
      return {Code::kInvalid, "invalid key range: it must lie within one record kind of this file system"};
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
  // Prefetches the inode of a dentry, because a client that lists a directory usually needs it.
  Status AddInodeOf(std::string_view entry) {
    const auto dentry = meta::DecodeDentry(entry);
    if (!dentry) return {};  // The client reports the corruption when it decodes the dentry.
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

Status ServeReadRecords(const MetaTarget& target, const meta::Reader& reader,
                        const proto::ReadRecordsRequest& in, proto::ReadRecordsResponse* out) {
  const uint64_t session = in.header().session_id();
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  if (!target.copyset->write_leases().IsHolder(target.fs, session))
    return {Code::kStale, "the session does not hold the write lease"};
  if (in.range_size() > kMaxRanges) return TooManyItems("ranges", kMaxRanges);
  out->set_wanted(
      target.copyset->write_leases().TouchHolder(target.fs, session, target.link, /*content=*/false));
  RangeReader ranges(reader, out);
  for (const auto& range : in.range()) RETURN_IF_ERROR(ranges.Read(range));
  return {};
}

}  // namespace

void TakeWriteLease(const MetaTarget& at, std::string_view bytes, ReplyCallback reply) {
  MetaTarget target = at;
  auto request = Decode<proto::TakeWriteLeaseRequest>(target, bytes, reply);
  if (!request) return;
  const uint64_t session = request->header().session_id();
  if (Status s = target.copyset->write_leases().Acquire(target.fs, session, target.link, request->repairs(),
                                                        request->content());
      !s.ok())
    return reply(FailureOf(target, s));
  auto take = [target, session](meta::Txn& txn, const proto::TakeWriteLeaseRequest& in,
                                proto::TakeWriteLeaseResponse* out) -> Status {
    const auto open = target.copyset->session_table().OpenByOthers(session, target.fs, kMaxOpen + 1);
    if (open.size() > kMaxOpen)
      return {Code::kBusy, "cannot grant the write lease: other sessions have too many files open"};
    for (const InodeId inode : open) out->add_open_inode_id(inode.value);
    const auto time = std::chrono::duration_cast<std::chrono::milliseconds>(
        target.copyset->write_leases().lease_time(in.content()));
    out->set_lease_ms(static_cast<uint32_t>(time.count()));
    out->set_now_ns(txn.now().ns);
    out->set_hash_seed(txn.fs().hash_seed);
    if (!in.repairs()) {  // A repair allocates no ids, and partition 0 may be in another copyset.
      ASSIGN_OR_RETURN(const meta::PartitionRecord counters, txn.GetPartition(PartitionId(0)));
      out->set_next_inode(std::max(counters.next_inode, kRootInode.value + 1));
      out->set_next_object_id(std::max<uint64_t>(counters.next_object_id, 1));
    }
    return meta::SetWriteLease(txn, session, target.fs);
  };
  RunMutation<proto::TakeWriteLeaseRequest, proto::TakeWriteLeaseResponse>(
      take, at, bytes, ThenRefresh(target, std::move(reply), session), kWriteLeaseRequest);
}

void WriteRecords(const MetaTarget& at, std::string_view bytes, ReplyCallback reply) {
  auto write = [link = at.link, copyset = at.copyset](meta::Txn& txn, const proto::WriteRecordsRequest& in,
                                                      proto::WriteRecordsResponse* out) -> Status {
    const uint64_t session = in.header().session_id();
    const FsId fs = txn.fs().fs;
    if (!copyset->write_leases().IsHolder(fs, session))
      return {Code::kStale, "the session does not hold the write lease"};
    out->set_wanted(copyset->write_leases().TouchHolder(fs, session, link, in.content()));
    RETURN_IF_ERROR(WriteAll(txn, in.records(), in.repairs()));
    if (in.some_lost()) RETURN_IF_ERROR(SkipIds(txn, PartitionId(0)));
    return in.release_lease() ? meta::SetWriteLease(txn, session, FsId()) : Status();
  };
  RunMutation<proto::WriteRecordsRequest, proto::WriteRecordsResponse>(
      write, at, bytes, ThenRefresh(at, std::move(reply)), kWriteLeaseRequest);
}

void ReadRecords(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeReadRecords, target, bytes, std::move(reply));
}

}  // namespace curvefs::metaserver::calls
