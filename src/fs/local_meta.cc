#include "fs/local_meta.h"

#include <initializer_list>
#include <utility>
#include <variant>

#include "base/format.h"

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
    if (reply && durable_ && !op.flags().file_data) RETURN_IF_ERROR(copyset_.Sync());
    return reply;
  } else {
    return copyset_.Read([&](const Reader& reader) { return op.Evaluate(reader); });
  }
}

Result<meta::AnyReply> LocalMeta::ExecuteAny(const meta::AnyOp& any) {
  return std::visit([this](const auto& op) -> Result<meta::AnyReply> { return Run(op); }, any);
}

Result<meta::Inode> LocalMeta::CreateOpen(const meta::CreateOp& op) {
  if (!op.name.empty()) return Run(op);
  auto created = copyset_.Mutate([&](Txn& txn) { return meta::CreateUnnamed(txn, op); });
  if (created && durable_) RETURN_IF_ERROR(copyset_.Sync());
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

Result<ObjectId> LocalMeta::AllocateObjectIds(uint32_t n) {
  return copyset_.Mutate([&](Txn& t) { return t.AllocateObjectIds(PartitionOf(root()), n); });
}

Result<client::MetaUsage> LocalMeta::Usage() {
  return copyset_.Read([&](const Reader& r) -> Result<client::MetaUsage> {
    ASSIGN_OR_RETURN(meta::PartitionRecord counters, r.GetPartition(PartitionOf(root())));
    return client::MetaUsage{.inodes = counters.inodes, .bytes = counters.bytes};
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
  return copyset_.Sync();
}

Result<std::vector<client::Limit>> LocalMeta::ListQuotas() {
  return ToLimits(copyset_.ListQuotas());
}

std::string LocalMeta::StatsText() {
  metaserver::CopysetStats s = copyset_.stats();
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
           {"snapshots_written", s.snapshots},
           {"snapshots_failed", s.snapshot_failures},
           {"objects_freed_waiting", s.freed_objects_waiting},
           {"objects_freed_deleted", s.freed_objects_deleted},
       }) {
    text += fmt::format("{} {}\n", name, value);
  }
  if (more_stats_) text += more_stats_();
  return text;
}

}  // namespace curvefs::fs
