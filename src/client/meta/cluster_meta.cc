#include "client/meta/cluster_meta.h"

#include <algorithm>
#include <map>
#include <utility>
#include <variant>

#include "common/base/format.h"
#include "meta/model/keys.h"

namespace curvefs::client {
namespace {

constexpr Duration kPartitionDiscoveryInterval = std::chrono::minutes(1);
constexpr Duration kBusyPartitionDiscoveryInterval = std::chrono::seconds(4);
constexpr Duration kPackScanInterval = std::chrono::minutes(1);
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
  ASSIGN_OR_RETURN(const CopysetSessionPtr root, meta->router_.SessionFor(PartitionId(0)));
  meta->clock_ = root->client->leader_clock();
  meta->router_.ReplacePredecessor();
  return meta;
}

ClusterMeta::ClusterMeta(ClusterMetaOptions options)
    : MetaClient(this),
      context_{.fs = options.client.fs, .hash_seed = options.routes.hash_seed},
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
    if (Status s = session->meta->delegations().Sync(/*urgent=*/true); first.ok()) first = std::move(s);
  }
  return first;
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
  object_fs_ = response.original_fs_id() != 0 ? FsId(response.original_fs_id()) : fs();
  return layout;
}

FsId ClusterMeta::object_fs() const {
  // A store reports no error for the deletion of a wrong name, so a guess would leak objects silently.
  CURVEFS_CHECK(object_fs_ != FsId());
  return object_fs_;
}

void ClusterMeta::RunMaintenance() {
  const SteadyTime now = Clock::System().Steady();
  // A mount that creates directories must soon learn about new and crowded partitions.
  if (now - routes_refreshed_at_ > kPartitionDiscoveryInterval ||
      (now - routes_refreshed_at_ > kBusyPartitionDiscoveryInterval && router_.TakePlacements() > 0)) {
    routes_refreshed_at_ = now;
    (void)router_.RefreshRoutes();
  }
  transactions_.ForgetCompleted();
}

// ---- Namespace operations

namespace {

// Executes namespace operations, whose records may be in several copysets.
class OperationRunner {
 public:
  explicit OperationRunner(ClusterMeta& cluster)
      : names_(cluster),
        context_(cluster.context()),
        router_(cluster.router()),
        transactions_(cluster.transactions()) {}

  // Only operations that need more than Route have an overload.
  template <typename Op>
  Result<typename Op::Reply> Run(const Op& op) {
    return Route(op);
  }

  Result<meta::Inode> Run(const meta::LookupOp& op) {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(op.parent));
    for (int i = 0;; ++i) {
      InodeId remote;
      auto inode = session->meta->LookupLocal(op.parent, op.name, &remote);
      if (!inode || !remote) return inode;
      inode = names_.GetInode(remote);
      // The inode was deleted between the two reads, and the name may now refer to another one.
      if (inode || inode.error().code() != Code::kNotFound || i == kMaxLookupRetries) return inode;
    }
  }

  Result<std::vector<meta::DirEntry>> Run(const meta::ReadDirOp& op) {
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

  Result<meta::Inode> Run(const meta::CreateOp& op) {
    if (!S_ISDIR(op.mode)) {
      router_.NoteFile();
      return Route(op);
    }
    auto dir = CreateIn(router_.PartitionForDirectory(op.parent), op);
    if (dir) router_.NoteNewDirectory(dir->id);
    return dir;
  }

  Result<meta::Inode> Run(const meta::LinkOp& op) {
    if (PartitionOf(op.inode) == PartitionOf(op.parent)) return Route(op);
    if (const auto session = router_.SessionFor(op.parent); !session) return Fail(session.error());
    return transactions_.Run(PartitionOf(op.inode), op);
  }

  Result<meta::RenameReply> Run(const meta::RenameOp& request) {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(request.parent));
    meta::RenameOp op = request;
    ASSIGN_OR_RETURN(const CopysetSessionPtr target_session, router_.SessionFor(request.new_parent));
    if (target_session == session) {
      auto moved = session->meta->Execute(op);
      if (moved || moved.error().code() != Code::kWrongPartition) return moved;
    }
    ASSIGN_OR_RETURN(const meta::Inode source, names_.Lookup(request.parent, request.name));
    const auto target = names_.Lookup(request.new_parent, request.new_name);
    meta::Guesses guesses;
    RETURN_IF_ERROR(GuessEntry(request.parent, request.name, &source, &guesses));
    RETURN_IF_ERROR(GuessEntry(request.new_parent, request.new_name, target ? &*target : nullptr, &guesses));
    const bool whiteout =
        request.kind == meta::RenameKind::kWhiteout || request.kind == meta::RenameKind::kWhiteoutNoReplace;
    if (!whiteout) return transactions_.Run(PartitionOf(source.id), op, std::move(guesses));
    return WithReservedInode(PartitionOf(request.parent), S_IFCHR, [&](const meta::Inode& reserved) {
      op.whiteout = reserved.id;
      return transactions_.Run(PartitionOf(source.id), op, std::exchange(guesses, {}));
    });
  }

  Result<meta::CloneReply> Run(const meta::CloneRangeOp& op) {
    if (PartitionOf(op.from) == PartitionOf(op.to) && !op.from_snapshot) return Route(op);
    ASSIGN_OR_RETURN(const CopysetSessionPtr lender, router_.SessionFor(op.from));
    ASSIGN_OR_RETURN(const CopysetSessionPtr borrower, router_.SessionFor(op.to));
    ASSIGN_OR_RETURN(const uint64_t session, borrower->meta->SessionFor(op.to));
    RETURN_IF_ERROR(lender->meta->delegations().Flush());
    RETURN_IF_ERROR(borrower->meta->delegations().Flush());
    const LeaseCache::MutationGuard bypass_cache(borrower->client->leases(), {op.to});
    auto cloned = transactions_.RunAtServer(PartitionOf(op.to), op, session);
    // If the target has too many extents to overwrite at once, the kernel copies the bytes instead.
    return !cloned && cloned.error().code() == Code::kTooBig ? Fail(Code::kCrossDevice) : cloned;
  }

  // Only the coordinator of a transaction checks quotas atomically, so it is the partition of the new inode.
  Result<meta::Inode> CreateIn(PartitionId partition, const meta::CreateOp& request) {
    if (partition == PartitionOf(request.parent)) return Route(request);
    meta::Guesses guesses;
    RETURN_IF_ERROR(GuessEntry(request.parent, request.name, nullptr, &guesses));
    return WithReservedInode(partition, request.mode, [&](const meta::Inode& reserved) {
      guesses[meta::InodeKey(context_.fs, reserved.id)] = meta::EncodeInode(reserved);
      meta::CreateOp op = request;
      op.reserved = reserved.id;
      return transactions_.Run(partition, op, std::exchange(guesses, {}));
    });
  }

 private:
  // Reserves an inode, and runs the transaction that gives it a name. If the session expires in between, the
  // leader purges the inode, and the transaction fails with kNotFound although its operands exist. In that
  // case, starts again with a new inode.
  template <typename F>
  std::invoke_result_t<F, meta::Inode> WithReservedInode(PartitionId partition, uint32_t mode, F run) {
    for (;;) {
      ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
      const uint64_t session_id = session->client->session();
      ASSIGN_OR_RETURN(const meta::Inode reserved, session->meta->Reserve(partition, mode));
      auto reply = run(reserved);
      session->meta->NoteClosed(reserved.id);
      if (reply) return *std::move(reply);
      if (reply.error().code() != Code::kNotFound) return Fail(reply.error());
      RETURN_IF_ERROR(session->client->RenewSession());
      if (session->client->session() == session_id) return Fail(reply.error());
    }
  }

  // Sends `op` to the copyset of its routing inode. If the operation turns out to span partitions, runs it as
  // a transaction.
  template <typename Op>
  Result<typename Op::Reply> Route(const Op& op) {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(op.routing_inode()));
    auto reply = session->meta->Execute(op);
    if (reply || reply.error().code() != Code::kWrongPartition || !op.flags().may_span_partitions)
      return reply;
    return transactions_.Run(PartitionOf(op.routing_inode()), op);
  }

  // Fetches the attributes of the entries whose inodes are in other copysets or delegated.
  Status FillInodes(std::vector<meta::DirEntry>* page, bool skip_delegated) {
    std::map<PartitionId, std::vector<meta::DirEntry*>> missing;
    for (meta::DirEntry& entry : *page) {
      if (!entry.inode.id) missing[PartitionOf(entry.dentry.inode)].push_back(&entry);
    }
    for (auto& [partition, entries] : missing) {
      ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
      RETURN_IF_ERROR(session->meta->FetchInodes(entries));
    }
    if (skip_delegated) return {};
    // A request for a single inode recalls its delegation.
    for (meta::DirEntry& entry : *page) {
      if (entry.inode.id) continue;
      auto inode = names_.GetInode(entry.dentry.inode);
      if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
      if (inode) entry.inode = *std::move(inode);
    }
    // Drop entries that were deleted between the two reads.
    std::erase_if(*page, [](const meta::DirEntry& entry) { return !entry.inode.id; });
    return {};
  }

  // Adds the records of a directory and of one of its entries. `child` is null if the name should not exist.
  // The kernel has just looked up the directory and the name, so both are normally in the lease cache.
  Status GuessEntry(InodeId dir, std::string_view name, const meta::Inode* child, meta::Guesses* guesses) {
    ASSIGN_OR_RETURN(const meta::Inode parent, names_.GetInode(dir));
    (*guesses)[meta::InodeKey(context_.fs, dir)] = meta::EncodeInode(parent);
    auto& dentry =
        (*guesses)[meta::DentryKey(context_.fs, dir, meta::NameHash(context_.hash_seed, name), name)];
    if (child == nullptr) return {};
    dentry = meta::EncodeDentry({child->id, child->mode >> 12});
    (*guesses)[meta::InodeKey(context_.fs, child->id)] = meta::EncodeInode(*child);
    return {};
  }

  NamespaceClient& names_;
  const meta::FsContext& context_;
  PartitionRouter& router_;
  TransactionClient& transactions_;
};

}  // namespace

Result<meta::Inode> ClusterMeta::CreateIn(PartitionId partition, const meta::CreateOp& request) {
  return OperationRunner(*this).CreateIn(partition, request);
}

Result<meta::AnyReply> ClusterMeta::ExecuteAny(const meta::AnyOp& any) {
  return std::visit(
      [this]<typename Op>(const Op& op) -> Result<meta::AnyReply> {
        auto reply = OperationRunner(*this).Run(op);
        if constexpr (std::is_same_v<Op, meta::UnlinkOp>) {
          if (reply) ReportIfOpen(*reply);
        } else if constexpr (std::is_same_v<Op, meta::RenameOp>) {
          if (reply && reply->replaced) ReportIfOpen(*reply->replaced);
        }
        return reply;
      },
      any);
}

void ClusterMeta::ReportIfOpen(const meta::Inode& deleted) {
  if (deleted.nlink > 0 || !deleted.is_file()) return;
  if (const auto session = router_.SessionFor(deleted.id)) (*session)->meta->ReportOpenOrphan(deleted.id);
}

std::vector<PartitionId> ClusterMeta::KnownPartitions(bool refresh) {
  if (refresh) (void)router_.RefreshRoutes();
  std::vector<PartitionId> ids;
  for (const Routes::Partition& partition : router_.Partitions()) ids.push_back(partition.id);
  return ids;
}

Result<meta::Inode> ClusterMeta::CreateOpen(const meta::CreateOp& request) {
  router_.NoteFile();
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(request.parent));
  return session->meta->CreateOpen(request);
}

// ---- File data

Result<std::vector<meta::ChunkRecord>> ClusterMeta::GetChunkRecords(InodeId inode, uint64_t offset,
                                                                    uint64_t len) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(inode));
  return session->meta->GetChunkRecords(inode, offset, len);
}

Result<std::vector<Result<meta::AppendReply>>> ClusterMeta::AppendChunks(
    const std::vector<meta::AppendRequest>& requests) {
  if (requests.empty()) return std::vector<Result<meta::AppendReply>>();
  for (const auto& r : requests) {
    if (PartitionOf(r.inode) != PartitionOf(requests.front().inode)) return Fail(Code::kCrossDevice);
  }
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
  if (repacking_paused_ || now < scan_paused_until_) return {};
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

Result<ObjectId> ClusterMeta::AllocateObjectIds(PartitionId partition, uint32_t n) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(partition));
  proto::AllocateObjectIdsRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_count(n);
  ASSIGN_OR_RETURN(const auto response, session->client->Mutate<proto::AllocateObjectIdsResponse>(
                                            proto::MetaCall::kAllocateObjectIds, std::move(request)));
  return ObjectId(response.chunk_id());
}

// ---- Statistics

std::string ClusterMeta::StatsText() {
  CounterSums sums = router_.SumCounters();
  transactions_.AddCounters(sums);
  std::string text;
  for (const auto& [name, value] : sums) text += fmt::format("{} {}\n", name, value);
  return text;
}

}  // namespace curvefs::client
