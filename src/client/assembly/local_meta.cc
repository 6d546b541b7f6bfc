#include "client/assembly/local_meta.h"

#include <initializer_list>
#include <random>
#include <utility>
#include <variant>

#include "common/base/format.h"
#include "common/base/gcm.h"
#include "common/base/wait_times.h"
#include "meta/copyset/snapshot_calls.h"
#include "meta/model/ops/loans.h"

namespace curvefs::fs {

using meta::Reader;
using meta::Txn;

namespace {

std::vector<client::Limit> ToLimits(const std::vector<metaserver::QuotaUsage>& quotas) {
  std::vector<client::Limit> limits;
  for (const auto& q : quotas)
    limits.push_back({q.dir, q.quota, {q.used.files, q.used.subdirs, q.used.bytes}});
  return limits;
}

}  // namespace

template <typename Op>
Result<typename Op::Reply> LocalMeta::Run(const Op& op) {
  if constexpr (meta::kIsMutation<Op>) {
    auto reply = copyset_.Mutate([&](Txn& txn) { return op.Evaluate(txn); });
    if (reply && durable_ && !op.flags().file_data) RETURN_IF_ERROR(Sync());
    return reply;
  } else {
    return copyset_.Read([&](const Reader& reader) { return op.Evaluate(reader); });
  }
}

Result<meta::CloneReply> LocalMeta::Run(const meta::CloneRangeOp& op) {
  if (PartitionOf(op.from) == PartitionOf(op.to) && !op.from_snapshot) return Run<meta::CloneRangeOp>(op);
  std::random_device device;
  std::mt19937_64 random(uint64_t{device()} << 32 | device());
  std::array<ObjectId, meta::kMaxLoansPerCall> ids;
  for (ObjectId& id : ids) id = ObjectId(random() | meta::kLoanBit);
  return copyset_.Mutate([&](Txn& txn) -> Result<meta::CloneReply> {
    metaserver::CloneSource source(txn, copyset_.store());
    RETURN_IF_ERROR(source.UseSnapshot(PartitionOf(op.from), op.from_snapshot));
    ASSIGN_OR_RETURN(const meta::SharedRange range,
                     meta::LendRange(txn, source.reader(), op.from, op.from_offset, op.len, ids));
    ASSIGN_OR_RETURN(meta::Inode to, meta::BorrowRange(txn, range, op.to, op.to_offset, op.kill_suid_gid));
    return meta::CloneReply{range.len, std::move(to)};
  });
}

Result<proto::ReadSnapshotResponse> LocalMeta::ReadSnapshot(PartitionId partition,
                                                            proto::ReadSnapshotRequest request) {
  request.mutable_header()->set_partition_id(partition.value);
  proto::ReadSnapshotResponse response;
  RETURN_IF_ERROR(copyset_.Read([&](const Reader& reader) {
    return metaserver::ReadSnapshot(reader, copyset_.version_index(), request, &response);
  }));
  return response;
}

Result<proto::UpdateSnapshotsResponse> LocalMeta::UpdateSnapshots(PartitionId partition,
                                                                  proto::UpdateSnapshotsRequest request) {
  request.mutable_header()->set_partition_id(partition.value);
  proto::UpdateSnapshotsResponse response;
  RETURN_IF_ERROR(copyset_.Mutate([&](Txn& txn) {
    return metaserver::UpdateSnapshots(txn, copyset_.version_index(), request, &response);
  }));
  RETURN_IF_ERROR(Sync());
  return response;
}

Status LocalMeta::Capture(SnapshotId id, const std::string& secret, client::Consistency) {
  RETURN_IF_ERROR(copyset_.Mutate([&](Txn& txn) -> Status {
    for (const PartitionId partition : copyset_.partitions())
      RETURN_IF_ERROR(meta::AddMarker(txn, partition, id, secret));
    return {};
  }));
  return Sync();
}

Result<SnapshotId> LocalMeta::TakeCut() {
  ASSIGN_OR_RETURN(const DataKey secret, DataKey::Random());
  proto::UpdateSnapshotsRequest request;
  request.mutable_new_cut();
  proto::UpdateSnapshotsResponse cut;
  RETURN_IF_ERROR(copyset_.Mutate([&](Txn& txn) -> Status {
    RETURN_IF_ERROR(metaserver::UpdateSnapshots(txn, copyset_.version_index(), request, &cut));
    for (const PartitionId partition : copyset_.partitions())
      RETURN_IF_ERROR(meta::AddMarker(txn, partition, SnapshotId(cut.snapshot_id()),
                                      std::string(secret.view()),
                                      /*with_transactions=*/false, /*is_cut=*/true));
    return {};
  }));
  return SnapshotId(cut.snapshot_id());
}

Status LocalMeta::UpdateDirectoryCatalog(proto::UpdateDirectoryCatalogRequest request) {
  RETURN_IF_ERROR(
      copyset_.Mutate([&](Txn& txn) { return metaserver::UpdateDirectoryCatalog(txn, request); }));
  return Sync();
}

Result<proto::RemoveEntriesResponse> LocalMeta::RemoveEntries(proto::RemoveEntriesRequest request) {
  proto::RemoveEntriesResponse response;
  RETURN_IF_ERROR(
      copyset_.Mutate([&](Txn& txn) { return metaserver::RemoveEntries(txn, request, &response); }));
  return response;
}

Result<proto::CloneEntriesResponse> LocalMeta::CloneEntries(proto::CloneEntriesRequest request) {
  proto::CloneEntriesResponse response;
  RETURN_IF_ERROR(copyset_.Mutate(
      [&](Txn& txn) { return metaserver::CloneEntries(txn, copyset_.store(), request, &response); }));
  return response;
}

Result<proto::ImportEntriesResponse> LocalMeta::ImportEntries(proto::ImportEntriesRequest request) {
  proto::ImportEntriesResponse response;
  RETURN_IF_ERROR(
      copyset_.Mutate([&](Txn& txn) { return metaserver::ImportEntries(txn, request, &response); }));
  return response;
}

Result<meta::AnyReply> LocalMeta::ExecuteAny(const meta::AnyOp& any) {
  return std::visit([this](const auto& op) -> Result<meta::AnyReply> { return Run(op); }, any);
}

Result<meta::Inode> LocalMeta::CreateOpen(const meta::CreateOp& op) {
  if (!op.name.empty()) return Run(op);
  auto created = copyset_.Mutate([&](Txn& txn) { return meta::CreateUnnamed(txn, op); });
  if (created && durable_) RETURN_IF_ERROR(Sync());
  return created;
}

Result<std::vector<meta::ChunkRecord>> LocalMeta::GetChunkRecords(InodeId inode, uint64_t offset,
                                                                  uint64_t len) {
  return copyset_.Read([&](const Reader& r) { return meta::RecordsInRange(r, inode, offset, len); });
}

Result<std::vector<Result<meta::AppendReply>>> LocalMeta::AppendChunks(
    const std::vector<meta::AppendRequest>& requests) {
  return copyset_.Mutate([&](Txn& t) {
    t.BypassQuotas();  // AnnounceLength has already charged this data.
    return meta::AppendChunks(t, requests);
  });
}

Result<std::vector<Status>> LocalMeta::ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) {
  return copyset_.Mutate([&](Txn& t) { return meta::ReplaceChunks(t, requests); });
}

std::vector<meta::SharedObject> LocalMeta::NextUnderusedPacks(uint32_t max) {
  return copyset_.NextUnderusedPacks(max);
}

Result<ObjectId> LocalMeta::AllocateObjectIds(PartitionId, uint32_t n) {
  return copyset_.Mutate([&](Txn& t) { return t.AllocateObjectIds(PartitionId(0), n); });
}

Result<client::MetaUsage> LocalMeta::Usage() {
  return copyset_.Read([&](const Reader& r) -> Result<client::MetaUsage> {
    client::MetaUsage sum;
    for (const PartitionId partition : copyset_.partitions()) {
      ASSIGN_OR_RETURN(const meta::PartitionRecord counters, r.GetPartition(partition));
      sum = {sum.inodes + counters.inodes, sum.bytes + counters.bytes};
    }
    return sum;
  });
}

Result<client::DirUsage> LocalMeta::UsageBelow(InodeId dir) {
  ASSIGN_OR_RETURN(metaserver::Usage u, copyset_.UsageBelow(dir));
  return client::DirUsage{u.files, u.subdirs, u.bytes};
}

std::vector<client::Limit> LocalMeta::LimitsAbove(InodeId inode) {
  return ToLimits(copyset_.QuotasAbove(inode));
}

Status LocalMeta::SetQuota(InodeId dir, const meta::Quota& quota) {
  RETURN_IF_ERROR(copyset_.SetQuota(dir, quota));
  return Sync();
}

Result<std::vector<client::Limit>> LocalMeta::ListQuotas() {
  return ToLimits(copyset_.ListQuotas());
}

Result<std::vector<client::Limit>> LocalMeta::ListOwners() {
  RETURN_IF_ERROR(copyset_.TrackUsage());
  return ToLimits(copyset_.ListOwners());
}

Status LocalMeta::Sync() {
  const WaitScope wait(WaitKind::kMetadata);
  return copyset_.Sync();
}

std::string LocalMeta::StatsText() {
  metaserver::StandaloneStoreStats s = copyset_.stats();
  std::string text;
  for (auto [name, value] : std::initializer_list<std::pair<const char*, uint64_t>>{
           {"meta_changes", s.changes},
           {"meta_reads", s.reads},
           {"meta_pairs", s.store.pairs},
           {"meta_key_value_bytes", s.store.key_value_bytes},
           {"meta_memory_bytes", s.store.memory_bytes},
           {"meta_orphans_waiting", s.orphans_waiting},
           {"journal_last", s.journal.last},
           {"journal_durable", s.journal.durable},
           {"journal_buffered_bytes", s.journal.buffered_bytes},
           {"journal_disk_bytes", s.journal.disk_bytes},
           {"journal_syncs", s.journal.syncs},
           {"journal_appended_bytes", s.journal.appended_bytes},
           {"journal_failures", s.journal.failures},
           {"checkpoints_written", s.checkpoints},
           {"checkpoints_failed", s.checkpoint_failures},
           {"objects_freed_waiting", s.freed_objects_waiting},
           {"objects_freed_deleted", s.freed_objects_deleted},
       }) {
    text += fmt::format("{} {}\n", name, value);
  }
  return text;
}

}  // namespace curvefs::fs
