#include "client/cluster_meta.h"

#include <algorithm>
#include <map>
#include <utility>
#include <variant>

#include "base/format.h"

namespace curvefs::client {
namespace {

constexpr Duration kMaintenanceInterval = std::chrono::seconds(10);
constexpr Duration kPartitionDiscoveryInterval = std::chrono::minutes(1);
constexpr Duration kPackScanInterval = std::chrono::minutes(1);
constexpr size_t kInodesPerRequest = 1'000;
constexpr int kMaxLookupRetries = 100;  // For a name that is replaced continuously.

ClusterMetaOptions WithLockHandler(ClusterMetaOptions options,
                                   std::function<Status(const meta::LockedBy&, int)> when_locked) {
  options.client.when_locked = std::move(when_locked);
  return options;
}

}  // namespace

// ---- Lifetime and maintenance

Result<std::unique_ptr<ClusterMeta>> ClusterMeta::Open(ClusterMetaOptions options) {
  std::unique_ptr<ClusterMeta> meta(new ClusterMeta(std::move(options)));
  if (auto root = meta->router_.SessionFor(PartitionId(0)); !root) return Fail(root.error());
  return meta;
}

ClusterMeta::ClusterMeta(ClusterMetaOptions options)
    : context_{.fs = options.client.fs, .hash_seed = options.routes.hash_seed},
      router_(WithLockHandler(std::move(options), [this](const meta::LockedBy& by, int round) {
        return transactions_.WaitForLock(by, round);
      })) {}

ClusterMeta::~ClusterMeta() {
  // A session's background thread may be waiting for a transaction lock, which involves other copysets.
  transactions_.Stop();
  router_.Close();
}

void ClusterMeta::Stop() {
  transactions_.Stop();
  router_.Stop();
}

Status ClusterMeta::Finish() {
  Status first;
  for (auto& [id, session] : router_.OpenSessions()) {
    if (Status s = session->meta->Finish(); first.ok()) first = std::move(s);
  }
  return first;
}

Status ClusterMeta::Sync() {
  const auto sessions = router_.OpenSessions();
  for (const auto& [id, session] : sessions) session->meta->delegations().StartFlush();
  Status first;
  for (const auto& [id, session] : sessions) {
    if (Status s = session->meta->delegations().Sync(); first.ok()) first = std::move(s);
  }
  return first;
}

uint64_t ClusterMeta::LostWriteCount() {
  return router_.LostOperations();
}

Result<MetaUsage> ClusterMeta::Usage() {
  RETURN_IF_ERROR(router_.FlushDelegated());
  return limits_.FetchUsage();
}

Result<Layout> ClusterMeta::FetchLayout() {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(kRootInode));
  ASSIGN_OR_RETURN(const auto response, session->client->Read<proto::GetUsageResponse>(
                                            proto::MetaCall::kGetUsage, proto::GetUsageRequest()));
  const auto layout = Layout::Make(response.block_size(), response.chunk_size());
  if (!layout) {
    return Fail(Code::kNotSupported,
                fmt::format("the file system has an unsupported layout ({}); it needs a newer curvefs",
                            layout.error().message()));
  }
  context_.chunk_size = layout->chunk_size;
  return layout;
}

void ClusterMeta::RunMaintenance() {
  const SteadyTime now = Clock::System().Steady();
  if (maintained_at_ != SteadyTime() && now - maintained_at_ < kMaintenanceInterval) return;
  maintained_at_ = now;
  if (now - routes_refreshed_at_ > kPartitionDiscoveryInterval) {
    routes_refreshed_at_ = now;
    (void)router_.RefreshRoutes();
  }
  transactions_.FinishAbandoned();
}

// ---- Namespace operations

template <typename Op>
Result<typename Op::Reply> ClusterMeta::Route(const Op& op) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(op.routing_inode()));
  auto reply = session->meta->Execute(op);
  if (reply || reply.error().code() != Code::kWrongPartition || !op.flags().may_span_partitions) return reply;
  return transactions_.Run(PartitionOf(op.routing_inode()), op);
}

template <typename Op>
Result<typename Op::Reply> ClusterMeta::Run(const Op& op) {
  if constexpr (requires { op.trash; }) {
    Op resolved = op;
    ASSIGN_OR_RETURN(resolved.trash, TrashFor(op.routing_inode(), op.trash));
    return Route(resolved);
  } else {
    return Route(op);
  }
}

Result<meta::AnyReply> ClusterMeta::ExecuteAny(const meta::AnyOp& any) {
  return std::visit([this](const auto& op) -> Result<meta::AnyReply> { return Run(op); }, any);
}

Result<meta::Inode> ClusterMeta::Run(const meta::LookupOp& op) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(op.parent));
  for (int i = 0;; ++i) {
    InodeId remote;
    auto inode = session->meta->LookupLocal(op.parent, op.name, &remote);
    if (!inode || !remote) return inode;
    inode = GetInode(remote);
    // The inode was deleted between the two reads, and the name may now refer to another one.
    if (inode || inode.error().code() != Code::kNotFound || i == kMaxLookupRetries) return inode;
  }
}

Status ClusterMeta::FillInodes(std::vector<meta::DirEntry>* page, bool skip_delegated) {
  std::map<PartitionId, std::vector<meta::DirEntry*>> missing;
  for (meta::DirEntry& entry : *page) {
    if (!entry.inode.id) missing[PartitionOf(entry.dentry.inode)].push_back(&entry);
  }
  for (auto& [partition, entries] : missing) {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
    for (size_t at = 0; at < entries.size(); at += kInodesPerRequest) {
      std::vector<InodeId> ids;
      for (size_t i = at; i < std::min(at + kInodesPerRequest, entries.size()); ++i)
        ids.push_back(entries[i]->dentry.inode);
      ASSIGN_OR_RETURN(auto inodes, session->meta->GetInodes(ids));
      for (size_t i = 0; i < ids.size(); ++i) entries[at + i]->inode = std::move(inodes[i]);
    }
  }
  if (skip_delegated) return {};
  // A request for a single inode recalls its delegation.
  for (meta::DirEntry& entry : *page) {
    if (entry.inode.id) continue;
    auto inode = GetInode(entry.dentry.inode);
    if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
    if (inode) entry.inode = *std::move(inode);
  }
  // Drop entries that were deleted between the two reads.
  std::erase_if(*page, [](const meta::DirEntry& entry) { return !entry.inode.id; });
  return {};
}

Result<std::vector<meta::DirEntry>> ClusterMeta::Run(const meta::ReadDirOp& op) {
  auto [dir, cookie, max, with_inodes, skip_delegated] = op;
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(dir));
  std::vector<meta::DirEntry> all;
  for (;;) {
    const uint32_t wanted = max - static_cast<uint32_t>(all.size());
    ASSIGN_OR_RETURN(auto page, session->meta->List(dir, cookie, wanted, with_inodes));
    const bool last = page.size() < wanted;
    if (!page.empty()) cookie = page.back().cookie;
    if (with_inodes) RETURN_IF_ERROR(FillInodes(&page, skip_delegated));
    if (all.empty()) {
      all = std::move(page);
    } else {
      std::ranges::move(page, std::back_inserter(all));
    }
    if (last || all.size() >= max) return all;
  }
}

Result<meta::Inode> ClusterMeta::Run(const meta::CreateOp& op) {
  return CreateIn(S_ISDIR(op.mode) ? router_.PartitionForDirectory(op.parent) : PartitionOf(op.parent), op);
}

Result<meta::Inode> ClusterMeta::CreateRemote(const meta::CreateOp& request, PartitionId partition) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
  meta::CreateOp op = request;
  ASSIGN_OR_RETURN(op.reserved, session->meta->Reserve(partition, request.mode));
  auto created = transactions_.Run(PartitionOf(request.parent), op);
  session->meta->NoteClosed(op.reserved);
  return created;
}

Result<meta::Inode> ClusterMeta::CreateIn(PartitionId partition, const meta::CreateOp& request) {
  RETURN_IF_ERROR(limits_.Charge(1, 0));
  if (partition != PartitionOf(request.parent)) return CreateRemote(request, partition);
  return Route(request);
}

Result<meta::Inode> ClusterMeta::CreateOpen(const meta::CreateOp& request) {
  RETURN_IF_ERROR(limits_.Charge(1, 0));
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(request.parent));
  return session->meta->CreateOpen(request);
}

Result<meta::Inode> ClusterMeta::Run(const meta::LinkOp& op) {
  if (PartitionOf(op.inode) == PartitionOf(op.parent)) return Route(op);
  if (const auto session = router_.SessionFor(op.parent); !session) return Fail(session.error());
  return transactions_.Run(PartitionOf(op.parent), op);
}

Result<InodeId> ClusterMeta::TrashFor(InodeId dir, InodeId trash) {
  if (!trash || router_.partition_count() < 2) return trash;
  return trash_.Resolve(dir, trash);
}

Result<meta::RenameReply> ClusterMeta::Run(const meta::RenameOp& request) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(request.parent));
  meta::RenameOp op = request;
  ASSIGN_OR_RETURN(op.trash, TrashFor(request.new_parent, request.trash));
  auto moved = session->meta->Execute(op);
  if (moved || moved.error().code() != Code::kWrongPartition) return moved;
  const bool whiteout =
      request.kind == meta::RenameKind::kWhiteout || request.kind == meta::RenameKind::kWhiteoutNoReplace;
  if (whiteout) {
    RETURN_IF_ERROR(limits_.Charge(1, 0));
    ASSIGN_OR_RETURN(op.whiteout, session->meta->Reserve(PartitionOf(request.parent), S_IFCHR));
  }
  moved = transactions_.Run(PartitionOf(request.parent), op);
  if (whiteout) session->meta->NoteClosed(op.whiteout);
  return moved;
}

// ---- Open files, locks and leases

Duration ClusterMeta::AttrTtl(const meta::Inode& inode) {
  const auto session = router_.SessionFor(inode.id);
  return session ? (*session)->meta->AttrTtl(inode) : Duration();
}

Duration ClusterMeta::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  const auto session = router_.SessionFor(dir);
  return session ? (*session)->meta->NameTtl(dir, name, inode) : Duration();
}

bool ClusterMeta::IsDelegated(InodeId inode) {
  const auto session = router_.SessionFor(inode);
  return session && (*session)->meta->delegations().Covers(inode);
}

bool ClusterMeta::DeferData(InodeId file, std::optional<uint64_t> version) {
  // With a limit, close(2) must be able to report that the data does not fit.
  if (limits_.Get().any()) return false;
  const auto session = router_.SessionFor(file);
  return session && (*session)->meta->delegations().DeferData(file, version);
}

bool ClusterMeta::IsDataDeferred(InodeId file) {
  const auto session = router_.SessionFor(file);
  return session && (*session)->meta->delegations().IsDataDeferred(file);
}

Status ClusterMeta::NoteAccess(InodeId inode, Timestamp time) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  return session->meta->NoteAccess(inode, time);
}
Result<std::vector<meta::ChunkRecord>> ClusterMeta::GetChunkRecords(InodeId inode, uint64_t offset,
                                                                    uint64_t len) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  return session->meta->GetChunkRecords(inode, offset, len);
}
Result<meta::Inode> ClusterMeta::OpenInode(InodeId inode) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  return session->meta->OpenInode(inode);
}
void ClusterMeta::NoteClosed(InodeId inode) {
  if (auto session = router_.SessionFor(inode)) (*session)->meta->NoteClosed(inode);
}
Status ClusterMeta::SetLock(InodeId inode, const meta::FileLock& lock) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  return session->meta->SetLock(inode, lock);
}
Result<std::optional<meta::FileLock>> ClusterMeta::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  return session->meta->LockConflict(inode, wanted);
}
bool ClusterMeta::HoldsLock(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) {
  auto session = router_.SessionFor(inode);
  return session && (*session)->meta->HoldsLock(inode, which);
}
Status ClusterMeta::CheckLocks(InodeId inode) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  const auto fence = session->meta->SessionFor(inode);
  return fence ? session->meta->delegations().CheckIntact(inode) : fence.error();
}
bool ClusterMeta::ReleaseLocks(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) {
  auto session = router_.SessionFor(inode);
  return session && (*session)->meta->ReleaseLocks(inode, which);
}

// ---- File data

Result<std::vector<Result<meta::AppendReply>>> ClusterMeta::AppendChunks(
    const std::vector<meta::AppendRequest>& requests) {
  if (requests.empty()) return std::vector<Result<meta::AppendReply>>();
  uint64_t bytes = 0;
  for (const auto& r : requests) {
    if (PartitionOf(r.inode) != PartitionOf(requests.front().inode)) return Fail(Code::kCrossDevice);
    for (const meta::ChunkRecord& record : r.records) bytes += record.is_zeros() ? 0 : record.len;
  }
  RETURN_IF_ERROR(limits_.Charge(0, bytes));
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(requests.front().inode));
  return session->meta->AppendChunks(requests);
}

Result<std::vector<Status>> ClusterMeta::ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) {
  if (requests.empty()) return std::vector<Status>();
  for (const auto& r : requests) {
    if (PartitionOf(r.inode) != PartitionOf(requests.front().inode)) return Fail(Code::kCrossDevice);
  }
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(requests.front().inode));
  return session->meta->ReplaceChunks(requests);
}

std::vector<meta::SharedObject> ClusterMeta::NextUnderusedPacks(uint32_t) {
  const SteadyTime now = Clock::System().Steady();
  if (now < scan_paused_until_) return {};
  auto partitions = router_.Partitions();
  std::ranges::sort(partitions, {}, &Routes::Partition::id);
  const auto at = std::ranges::find_if(partitions, [&](const auto& p) { return p.id >= scan_partition_; });
  if (at == partitions.end()) {
    scan_paused_until_ = now + kPackScanInterval;
    scan_partition_ = PartitionId(0);
    return {};
  }
  if (at->id != scan_partition_) scan_cursor_.clear();
  scan_partition_ = at->id;
  const auto session = router_.SessionFor(at->id);
  auto found = session ? (*session)->meta->ListUnderusedPacks(at->id, &scan_cursor_) : Fail(session.error());
  // After a failure, skip the partition until the next pass.
  if (!found || scan_cursor_.empty()) {
    scan_cursor_.clear();
    scan_partition_ = PartitionId(at->id.value + 1);
  }
  return found.value_or(std::vector<meta::SharedObject>());
}

Result<meta::CloneReply> ClusterMeta::Run(const meta::CloneRangeOp& op) {
  if (PartitionOf(op.from) != PartitionOf(op.to)) return Fail(Code::kCrossDevice);
  return Route(op);
}

Result<ObjectId> ClusterMeta::AllocateObjectIds(uint32_t n) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(PartitionId(0)));
  return session->meta->AllocateObjectIds(n);
}

// ---- Directory usage and quotas

Status ClusterMeta::TrackUsage() {
  const size_t partitions = router_.partition_count();
  if (partitions < 2) return {};
  return {Code::kNotSupported,
          fmt::format("directory usage and quotas need a file system with one partition, but this one has {} "
                      "(see 'curvefs fs create --partitions')",
                      partitions)};
}

Result<DirUsage> ClusterMeta::UsageBelow(InodeId dir) {
  RETURN_IF_ERROR(TrackUsage());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(dir));
  ASSIGN_OR_RETURN(const RemoteMeta::UsageAndLimits usage, session->meta->GetDirUsage(dir));
  return usage.below;
}

// The ancestors' flags show whether any quota applies, and the ancestors are usually in the lease cache.
Result<std::vector<Limit>> ClusterMeta::QuotasAbove(InodeId inode) {
  if (router_.partition_count() > 1) return std::vector<Limit>();
  InodeId at = inode;
  for (int i = 0; at && at != kRootInode && i < kMaxAncestorWalk; ++i) {
    ASSIGN_OR_RETURN(const meta::Inode found, GetInode(at));
    if ((found.flags & meta::kHasQuota) != 0) {
      ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
      ASSIGN_OR_RETURN(RemoteMeta::UsageAndLimits usage, session->meta->GetDirUsage(inode));
      return std::move(usage.limits);
    }
    at = found.parent;
  }
  return std::vector<Limit>();
}

Status ClusterMeta::SetQuota(InodeId dir, const meta::Quota& quota) {
  // If the file system has gained partitions, a quota that is set now could never be removed.
  (void)router_.RefreshRoutes();
  RETURN_IF_ERROR(TrackUsage());
  if (dir == kRootInode) {
    return {Code::kNotSupported,
            "cannot set a quota on the root of a cluster file system; use 'curvefs fs update NAME --capacity "
            "SIZE --inodes N'"};
  }
  if (dir == root_) {
    return {
        Code::kNotPermitted,
        "cannot change the quota of the mounted directory; change it through a mount of a parent directory"};
  }
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(dir));
  return session->meta->SetQuota(dir, quota);
}

Result<std::vector<Limit>> ClusterMeta::ListQuotas() {
  RETURN_IF_ERROR(TrackUsage());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(kRootInode));
  return session->meta->ListQuotas();
}

Result<std::vector<InodeId>> ClusterMeta::CheckUsage(bool repair) {
  RETURN_IF_ERROR(TrackUsage());
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(kRootInode));
  return session->meta->CheckUsage(repair);
}

std::vector<Limit> ClusterMeta::LimitsAbove(InodeId inode) {
  if (auto quotas = QuotasAbove(inode); quotas && !quotas->empty()) return *std::move(quotas);
  const meta::Quota limits = limits_.Get();
  if (!limits.any()) return {};
  auto usage = Usage();
  if (!usage) return {};
  // The root directory does not count toward the inode limit.
  return {{kRootInode,
           limits,
           {.files = usage->inodes - std::min<uint64_t>(usage->inodes, 1), .bytes = usage->bytes}}};
}

// ---- Statistics

std::string ClusterMeta::StatsText() {
  CopysetClientCounters sum;
  LeaseCache::Counters leases;
  DelegationCounters d;
  size_t open = 0;
  const auto sessions = router_.OpenSessions();
  for (const auto& [id, session] : sessions) {
    const CopysetClientCounters c = session->client->counters();
    sum.calls += c.calls;
    sum.attempts += c.attempts;
    sum.not_leader += c.not_leader;
    sum.unavailable += c.unavailable;
    sum.unknown += c.unknown;
    sum.sessions += c.sessions;
    open += session->meta->open_inodes();
    const LeaseCache::Counters l = session->client->leases().counters();
    leases.hits += l.hits;
    leases.misses += l.misses;
    leases.recalls += l.recalls;
    leases.entries += l.entries;
    d += session->meta->delegations().counters();
  }
  const TransactionClient::Counters t = transactions_.counters();
  std::string text;
  auto line = [&](const char* name, uint64_t value) { text += fmt::format("meta_{} {}\n", name, value); };
  line("calls", sum.calls);
  line("lease_hits", leases.hits);
  line("lease_misses", leases.misses);
  line("lease_recalls", leases.recalls);
  line("lease_entries", leases.entries);
  line("attempts", sum.attempts);
  line("not_leader", sum.not_leader);
  line("unavailable", sum.unavailable);
  line("unknown", sum.unknown);
  line("sessions", sum.sessions);
  line("open_inodes", open);
  line("copysets", sessions.size());
  line("partitions", router_.partition_count());
  line("transactions", t.transactions);
  line("lock_waits", t.lock_waits);
  line("transactions_settled", t.resolved);
  const std::pair<const char*, uint64_t> delegation_lines[] = {
      {"held", d.held},
      {"grants", d.grants},
      {"refusals", d.refusals},
      {"recalls", d.recalls},
      {"recall_microseconds", d.recall_time / std::chrono::microseconds(1)},
      {"operations", d.operations},
      {"batches", d.batches},
      {"queued_operations", d.queued_operations},
      {"queued_bytes", d.queued_bytes},
      {"deferred_files", d.deferred_files},
      {"cached_bytes", d.cached_bytes},
      {"lost_operations", d.lost_operations},
  };
  for (const auto& [name, value] : delegation_lines) text += fmt::format("delegation_{} {}\n", name, value);
  return text;
}

}  // namespace curvefs::client
