#include "meta/copyset/fork_calls.h"

#include "common/base/bytes.h"
#include "meta/copyset/snapshot_calls.h"
#include "meta/copyset/space.h"

namespace curvefs::metaserver {
namespace {

using ForkRequest = proto::FormatCopysetRequest::Fork;

Status CheckRoot(const meta::Reader& snapshot, const meta::SnapshotMarker& marker, InodeId root,
                 const ForkRequest& fork) {
  const proto::ForkGrant& grant = fork.grant();
  if (fork.has_grant() &&
      grant.mac() != meta::ForkGrantMac(marker.secret, ByteReader(fork.creator_hash()).Be(8), root,
                                        {grant.bytes(), grant.inodes()}))
    return {Code::kAccessDenied, "the source was outside the token's directory when the snapshot was taken"};
  const Result<meta::Inode> inode = snapshot.GetInode(root);
  if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
  if (inode && inode->is_dir() && inode->nlink > 0) return {};
  return {Code::kNotDirectory, "the snapshot does not contain the source as a directory"};
}

// Returns nullopt if the partition is newer than the snapshot.
Result<std::optional<meta::SnapshotMarker>> FindBaseMarker(const meta::Txn& txn, const kv::View& applied,
                                                           PartitionId partition, const ForkRequest& fork) {
  const meta::FsContext context{.fs = txn.fs().base.fs};
  const meta::Reader base(txn.view(), context);
  const SnapshotId id = txn.fs().base.snapshot;
  const bool has_root = PartitionOf(txn.fs().root) == partition;
  ASSIGN_OR_RETURN(const meta::SnapshotMarker history, meta::GetMarkerHistory(base, partition));
  if (fork.needs_unsealed_cut() && id <= history.sealed)
    return Fail(Code::kStale, "a sweep has overtaken the cut");
  auto marker = meta::GetMarker(base, partition, id);
  if (!marker && marker.error().code() != Code::kNotFound) return Fail(marker.error());
  if (!marker && !has_root) return std::nullopt;
  if (!marker) return Fail(Code::kNotDirectory, "the snapshot has been deleted");
  if (!marker->transactions.empty())
    return Fail(Code::kNotDirectory, "the snapshot of a backup cannot be forked");
  if (has_root) {
    const meta::SnapshotView snapshot(applied, partition, *marker);
    RETURN_IF_ERROR(CheckRoot({snapshot, context}, *marker, txn.fs().root, fork));
  }
  return *std::move(marker);
}

// Handles the records that exist only in partition 0.
Status InheritSettings(meta::Txn& txn, bool from_cut) {
  const meta::FsContext base{.fs = txn.fs().base.fs};
  ASSIGN_OR_RETURN(proto::SnapshotCatalog of_base, GetSnapshotCatalog({txn.view(), base}));
  proto::SnapshotCatalog catalog;
  catalog.set_last_id(meta::kForkStart.value);
  catalog.set_backup_key(of_base.backup_key());
  proto::SnapshotSchedule& schedule = *catalog.mutable_schedule() = of_base.schedule();
  schedule.clear_hourly();
  schedule.clear_daily();
  schedule.clear_weekly();
  txn.Set(meta::CatalogKey(txn.fs().fs), catalog.SerializeAsString());
  if (!from_cut) {
    // Only a sweep deletes a snapshot that has outlived its entry. The new id keeps a running one from ending
    // them.
    if (of_base.last_cut_id() == 0) of_base.set_swept_ns(txn.now().ns);
    of_base.set_last_id(of_base.last_id() + 1);
    of_base.set_last_cut_id(of_base.last_id());
    of_base.set_version(of_base.version() + 1);
    txn.Set(meta::CatalogKey(base.fs), of_base.SerializeAsString());
  }
  std::map<std::string, std::string> sources;
  RETURN_IF_ERROR(txn.view().ScanPrefix(meta::KindPrefix(base.fs, PartitionId(0), meta::KeyKind::kSource),
                                        [&](std::string_view key, std::string_view value) {
                                          if (meta::ParsedKey parsed; meta::ParseKey(key, &parsed))
                                            sources[meta::SourceKey(txn.fs().fs, parsed.source)] = value;
                                          return true;
                                        }));
  for (auto& [key, value] : sources) txn.Set(key, std::move(value));
  return {};
}

}  // namespace

Status StartForkPartition(meta::Txn& txn, const kv::View& applied, PartitionId partition,
                          const ForkRequest& fork) {
  const FsId fs = txn.fs().fs;
  const meta::ForkBase& base = txn.fs().base;
  std::optional<meta::SnapshotMarker> marker;
  if (fork.is_new()) {
    ASSIGN_OR_RETURN(marker, FindBaseMarker(txn, applied, partition, fork));
  }
  meta::PartitionRecord counters;
  if (marker) {
    txn.Set(meta::HoldKey(base.fs, partition, base.snapshot, fs), fork.hold().SerializeAsString());
    counters = {.next_inode = marker->counters.next_inode,
                .inodes = marker->counters.inodes,
                .bytes = marker->counters.bytes};
  }
  if (partition == PartitionId(0)) {
    counters.next_object_id = fork.first_object_id();
    RETURN_IF_ERROR(InheritSettings(txn, marker && marker->is_cut));
  }
  txn.Set(meta::PartitionKey(fs, partition), meta::EncodePartition(counters));
  proto::SnapshotHold own;
  own.set_snapshot_id(meta::kForkStart.value);
  txn.Set(meta::HoldKey(fs, partition, meta::kForkStart, fs), own.SerializeAsString());
  return meta::AddMarker(txn, partition, meta::kForkStart, fork.secret());
}

Status ReleaseBase(const kv::View& state, FsId fs, kv::WriteBatch* batch) {
  const meta::FsContext context{.fs = fs};
  const Result<meta::SuperBlock> super = meta::Reader(state, context).GetSuperBlock();
  if (!super || !super->base.fs)
    return super || super.error().code() == Code::kNotFound ? Status() : super.error();
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(state, fs));
  for (const PartitionId partition : partitions)
    batch->Del(meta::HoldKey(super->base.fs, partition, super->base.snapshot, fs));
  return {};
}

}  // namespace curvefs::metaserver
