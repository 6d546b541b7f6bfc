#include "server/metaserver/process/inspection.h"

#include <algorithm>
#include <vector>

#include "meta/copyset/snapshot_calls.h"
#include "meta/copyset/space.h"
#include "meta/model/forks.h"
#include "meta/model/ops/names.h"
#include "meta/model/transaction.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kMaxQuotasReported = 100;
// These bound how long a request blocks the event loop, to about 10 ms.
constexpr size_t kMaxEntriesSearched = 100'000, kMaxEntriesMeasured = 20'000;
constexpr size_t kMaxEntriesReported = 100;

double UsedFraction(const QuotaUsage& q) {
  const auto fraction = [](uint64_t used, uint64_t limit) {
    return limit == 0 ? 0 : static_cast<double>(used) / static_cast<double>(limit);
  };
  return std::max(fraction(q.total().bytes, q.quota.bytes), fraction(q.total().entries(), q.quota.inodes));
}

meta::Reader AppliedState(const HostedCopyset& hosted, const meta::FsContext& context) {
  return {hosted.copyset->state_machine().view(), context};
}

// A follower has no FileSystemTable, so this is built from the replica's description.
meta::FsContext ContextOf(const HostedCopyset& hosted, FsId fs) {
  meta::FsContext context = hosted.fs;
  context.fs = fs;
  return context;
}

// A time in the future comes from a wrong clock, and must not hide that nothing has followed it.
uint64_t AgeInSeconds(Timestamp time, Timestamp now) {
  return static_cast<uint64_t>(std::abs(now.sec() - time.sec()));
}

void DescribeScheduledSnapshots(const proto::SnapshotCatalog& catalog, Timestamp created, Timestamp now,
                                proto::FsUsage* out) {
  const proto::SnapshotSchedule& schedule = catalog.schedule();
  const Timestamp enabled = std::max(created, Timestamp{schedule.enabled_ns()});
  const auto describe = [&](const char* name, proto::Snapshot::Kind kind, uint64_t period_s) {
    proto::FsUsage::ScheduledSnapshots& scheduled = *out->add_scheduled();
    scheduled.set_kind(name);
    uint64_t overdue_s = UINT64_MAX;
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (snapshot.kind() != kind || snapshot.state() != proto::Snapshot::READY) continue;
      scheduled.set_newest_id(snapshot.id());
      overdue_s = std::max(AgeInSeconds({snapshot.created_ns()}, now), period_s) - period_s;
    }
    scheduled.set_overdue_s(std::min(overdue_s, AgeInSeconds(enabled, now)));
  };
  if (schedule.hourly() > 0) describe("hourly", proto::Snapshot::HOURLY, 3'600);
  if (schedule.daily() > 0) describe("daily", proto::Snapshot::DAILY, 86'400);
  if (schedule.weekly() > 0) describe("weekly", proto::Snapshot::WEEKLY, 7 * 86'400);
}

void DescribeSchedules(const meta::Reader& reader, Timestamp now, proto::FsUsage* out) {
  const auto catalog = GetSnapshotCatalog(reader);
  const auto super = reader.GetSuperBlock();
  if (!catalog || !super) return;
  const Timestamp created = super->created;
  Timestamp last = created;
  for (const proto::Snapshot& snapshot : catalog->snapshot()) {
    if (!snapshot.uploaded()) continue;
    if (snapshot.replica_id() != 0) {
      *out->mutable_replicated() = snapshot;
      out->set_replica_age_s(AgeInSeconds({snapshot.created_ns()}, now));
      continue;
    }
    last = {snapshot.created_ns()};
    if (snapshot.restored()) out->set_restored_snapshot_id(snapshot.id());
    out->set_backup_snapshot_id(snapshot.id());
    if (std::ranges::count(out->backup_key_id(), snapshot.recovery_key_id()) == 0)
      out->add_backup_key_id(snapshot.recovery_key_id());
  }
  // A restored file system starts with an old backup.
  out->set_backup_age_s(std::min(AgeInSeconds(last, now), AgeInSeconds(created, now)));
  if (catalog->schedule().has_backup_interval_s())
    out->set_backup_interval_s(catalog->schedule().backup_interval_s());
  out->set_describes_backups(true);
  if (catalog->last_cut_id() != 0)
    out->set_sweep_age_s(AgeInSeconds(std::max(created, {catalog->swept_ns()}), now));
  *out->mutable_backup_status() = catalog->status();
  DescribeScheduledSnapshots(*catalog, created, now, out);
}

}  // namespace

std::vector<PartitionId> PartitionsOf(const HostedCopyset& hosted, FsId fs) {
  return ListPartitions(hosted.copyset->store(), fs).value_or(std::vector<PartitionId>());
}

meta::SuperBlock SuperBlockOf(const HostedCopyset& hosted, FsId fs) {
  const meta::FsContext context{.fs = fs};
  return AppliedState(hosted, context).GetSuperBlock().value_or(meta::SuperBlock());
}

void DescribeLoad(const HostedCopyset& hosted, proto::CopysetLoad* out) {
  const CopysetMeters& meters = *hosted.meters;
  out->set_reads(meters.reads.count());
  out->set_mutations(meters.mutations.count());
  out->set_request_us(
      static_cast<uint64_t>((meters.reads.sum() + meters.mutations.sum()) / std::chrono::microseconds(1)));
}

void DescribeFileSystems(const HostedCopyset& hosted, bool for_report,
                         google::protobuf::RepeatedPtrField<proto::FsUsage>* out) {
  (void)ForEachPartition(hosted.copyset->store(), [&](FsId fs, PartitionId partition) {  // Best effort.
    const auto tenant = hosted.Identify(fs);
    if (!tenant || tenant->fs != fs || (!for_report && !hosted.IsTenant(fs))) return true;
    proto::FsUsage* usage =
        !out->empty() && out->rbegin()->fs_id() == fs.value ? &*out->rbegin() : out->Add();
    usage->set_fs_id(fs.value);
    usage->set_fs_uuid(tenant->uuid);
    if (const auto counted = hosted.tenant_mutations.find(fs); counted != hosted.tenant_mutations.end())
      usage->set_mutations(counted->second);
    const meta::FsContext context = ContextOf(hosted, fs);
    const meta::Reader reader = AppliedState(hosted, context);
    const meta::PartitionRecord counters = reader.GetPartition(partition).value_or(meta::PartitionRecord());
    if (for_report && partition == PartitionId(0) && reader.GetInode(kRootInode))
      DescribeSchedules(reader, hosted.copyset->now(), usage);
    if (const auto start = meta::GetMarker(reader, partition, meta::kForkStart);
        start && SuperBlockOf(hosted, fs).base.fs) {
      usage->set_fork_bytes(usage->fork_bytes() + counters.fork_bytes);
      usage->set_fork_inodes(usage->fork_inodes() +
                             static_cast<int64_t>(counters.inodes - start->counters.inodes));
    }
    usage->set_inodes(usage->inodes() + counters.inodes);
    usage->set_bytes(usage->bytes() + counters.bytes);
    usage->set_volume_bytes(usage->volume_bytes() + counters.volume_bytes +
                            meta::RetainedVolumeBytes(reader, partition).value_or(0));
    return true;
  });
}

void DescribeQuotas(const HostedCopyset& hosted, proto::FsUsage* out) {
  const UsageTracker* tracker =
      hosted.group->leads() ? hosted.copyset->file_systems().FindTracker(FsId(out->fs_id())) : nullptr;
  if (tracker == nullptr || tracker->usage() == nullptr || !tracker->usage()->has_quotas()) return;
  std::vector<QuotaUsage> quotas = tracker->usage()->AllQuotas();
  // The counters of the partitions show whether the capacity is reached, except in a fork.
  if (!SuperBlockOf(hosted, FsId(out->fs_id())).base.fs)
    std::erase_if(quotas, [](const QuotaUsage& q) { return q.dir == kRootInode; });
  std::ranges::stable_sort(quotas, std::greater(), UsedFraction);
  quotas.resize(std::min(quotas.size(), kMaxQuotasReported));
  for (const QuotaUsage& q : quotas) QuotaToWire(q, out->add_quota());
}

void DescribeHoldings(const HostedCopyset& hosted, proto::FsUsage* out) {
  if (!hosted.group->leads()) return;
  ReplicatedCopyset& copyset = *hosted.copyset;
  const FsId fs(out->fs_id());
  const SteadyTime now = Clock::System().Steady();
  Duration transaction{};
  const auto visit = [&](const meta::TransactionId&, const meta::Intent& intent) {
    transaction = std::max(transaction, meta::AgeOf(intent.since, copyset.now()));
    return true;
  };
  for (const PartitionId partition : PartitionsOf(hosted, fs))
    (void)meta::ForEachIntent(copyset.AppliedState(fs), partition, visit);  // Best effort.
  const auto recall = copyset.delegations().table().OldestRecallIn(fs);
  const auto in_ms = [](Duration age) { return static_cast<uint64_t>(age / std::chrono::milliseconds(1)); };
  out->set_oldest_transaction_ms(in_ms(transaction));
  out->set_oldest_recall_ms(in_ms(recall.age));
  out->set_oldest_recall_client(copyset.session_table().OwnerOf(recall.session));
  out->set_oldest_pin_ms(in_ms(copyset.pins().AgeOfOldestPin(fs, now)));
}

void DescribeChanges(const HostedCopyset& hosted, proto::FsUsage* out) {
  if (!hosted.group->leads()) return;
  SnapshotId outdated;
  const FsId fs(out->fs_id());
  for (const PartitionId partition : PartitionsOf(hosted, fs))
    outdated = std::max(outdated, hosted.copyset->changes().NewestOutdatedSnapshot(fs, partition));
  out->set_changed_after_snapshot_id(outdated.value);
  for (const auto& [snapshot, time] :
       hosted.copyset->changes().ListFirstChanges(fs, Clock::System().Steady())) {
    proto::FsUsage::FirstChange& change = *out->add_first_change();
    change.set_snapshot_id(snapshot.value);
    change.set_age_s(static_cast<uint64_t>((Clock::System().Steady() - time) / std::chrono::seconds(1)));
  }
}

void DescribeSessions(const HostedCopyset& hosted,
                      google::protobuf::RepeatedPtrField<proto::SessionInfo>* out) {
  ReplicatedCopyset& copyset = *hosted.copyset;
  const auto& holders = copyset.delegations().table().holders();
  for (const SessionTable::Info& session : copyset.session_table().List(Clock::System().Steady())) {
    proto::SessionInfo* info = out->Add();
    info->set_fs_id((hosted.IsTenant(session.fs) ? session.fs : hosted.description.fs).value);
    info->set_owner(session.owner);
    info->set_address(session.machine);
    info->set_requests(session.requests);
    info->set_idle_ms(static_cast<uint64_t>(session.idle / std::chrono::milliseconds(1)));
    info->set_open_files(session.open_files);
    info->set_locks(copyset.sessions().locks().CountHeldBy(session.session));
    if (const auto holder = holders.find(session.session); holder != holders.end())
      info->set_delegations(holder->second.inodes.size());
  }
}

void InspectInodes(const HostedCopyset& hosted, FsId fs, const proto::InspectInodesRequest& in,
                   proto::InspectInodesResponse* out) {
  const meta::FsContext context = ContextOf(hosted, fs);
  const meta::Reader reader = AppliedState(hosted, context);
  for (const uint64_t id : in.inode_id()) {
    const meta::Inode inode = reader.GetInode(InodeId(id)).value_or(meta::Inode());
    proto::InspectInodesResponse::Entry* entry = out->add_inode();
    entry->set_parent_inode_id(inode.parent.value);
    entry->set_is_directory(inode.is_dir());
    if (inode.parent) continue;
    const InodeId former =
        inode.id ? inode.former_parent : hosted.copyset->orphans().FormerParentOf({fs, InodeId(id)});
    entry->set_former_parent_inode_id(former.value);
  }
}

Status InspectDirectory(const HostedCopyset& hosted, FsId fs, const proto::InspectDirectoryRequest& in,
                        proto::InspectDirectoryResponse* out) {
  const meta::FsContext context = ContextOf(hosted, fs);
  const meta::Reader reader = AppliedState(hosted, context);
  const InodeId dir(in.inode_id());
  size_t visited = 0;
  if (in.find_inode_id() != 0) {
    return meta::ListDirectory(reader, dir, 0, [&](const meta::ListedEntry& entry) {
      if (entry.dentry.inode.value != in.find_inode_id()) return ++visited < kMaxEntriesSearched;
      out->add_entry()->set_name(std::string(entry.name));
      return false;
    });
  }
  if (!hosted.group->leads()) return Code::kNotLeader;
  ASSIGN_OR_RETURN(const UsageTree* tree, hosted.copyset->file_systems().GetUsage(fs));
  UsageToWire(tree->Below(dir), out->mutable_usage());
  if (in.usage_only()) return {};
  std::vector<proto::InspectDirectoryResponse::Entry> entries;
  RETURN_IF_ERROR(meta::ListDirectory(reader, dir, 0, [&](const meta::ListedEntry& listed) {
    const meta::Inode inode = reader.GetInode(listed.dentry.inode).value_or(meta::Inode());
    if (!tree->IsLocal(listed.dentry.inode)) {
      if (static_cast<size_t>(out->remote_entry_size()) < kMaxEntriesReported) {
        proto::InspectDirectoryResponse::Entry* entry = out->add_remote_entry();
        entry->set_name(std::string(listed.name));
        entry->set_inode_id(listed.dentry.inode.value);
        entry->set_is_directory(S_ISDIR(listed.dentry.type << 12));
      }
    } else if (inode.parent == dir) {  // A file with several names is charged to its primary parent only.
      proto::InspectDirectoryResponse::Entry& entry = entries.emplace_back();
      entry.set_name(std::string(listed.name));
      entry.set_inode_id(inode.id.value);
      entry.set_is_directory(inode.is_dir());
      UsageToWire(
          inode.is_dir() ? tree->Below(inode.id) : Usage{.files = 1, .bytes = meta::ShareOf(inode).bytes},
          entry.mutable_usage());
    }
    return ++visited < kMaxEntriesMeasured;
  }));
  const auto end = entries.begin() + static_cast<ptrdiff_t>(std::min(entries.size(), kMaxEntriesReported));
  std::ranges::partial_sort(entries, end, std::greater(),
                            [](const auto& entry) { return entry.usage().bytes(); });
  out->mutable_entry()->Add(entries.begin(), end);
  return {};
}

Status InspectRetention(const HostedCopyset& hosted, FsId fs, proto::InspectRetentionResponse* out) {
  const meta::FsContext context = ContextOf(hosted, fs);
  const meta::Reader reader = AppliedState(hosted, context);
  ASSIGN_OR_RETURN(const auto partitions, ListPartitions(hosted.copyset->store(), fs));
  for (const PartitionId partition : partitions) {
    if (partition == PartitionId(0)) {
      ASSIGN_OR_RETURN(*out->mutable_catalog(), GetSnapshotCatalog(reader));
    }
    const std::string prefix = meta::KindPrefix(fs, partition, meta::KeyKind::kTombstone);
    RETURN_IF_ERROR(
        reader.view().Scan(prefix, kv::PrefixEnd(prefix), [&](std::string_view, std::string_view) {
          out->set_trash_truncated(out->trash_entries() == kMaxEntriesSearched);
          if (!out->trash_truncated()) out->set_trash_entries(out->trash_entries() + 1);
          return !out->trash_truncated();
        }));
  }
  return {};
}

}  // namespace curvefs::metaserver
