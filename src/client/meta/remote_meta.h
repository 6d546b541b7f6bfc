// RemoteMeta: the part of a file system's metadata that one copyset holds. It evaluates an operation
// under its delegations or serves it from the lease cache where it can, and otherwise turns it into an RPC.
// An operation that needs another copyset fails with kWrongPartition; ClusterMeta combines the copysets.
//
// Thread-safe. A mutation is durable on a majority of the replicas after Delegations::Sync. Methods without a
// comment behave like their counterparts in client/meta/meta_client.h.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "client/meta/cache/access_times.h"
#include "client/meta/cache/directory_prefetch.h"
#include "client/meta/cache/held_locks.h"
#include "client/meta/cache/list_ahead.h"
#include "client/meta/cache/open_inodes.h"
#include "client/meta/cache/walk_predictor.h"
#include "client/meta/delegation/delegations.h"
#include "client/meta/meta_client.h"
#include "client/meta/net/copyset_client.h"
#include "meta/proto/meta_methods.h"

namespace curvefs::client {

class RemoteMeta final {
 public:
  // `copyset` must outlive this object. `on_loss` must not be null.
  RemoteMeta(CopysetClient& copyset, const LossWatcher& on_loss, DelegationOptions delegations = {});
  ~RemoteMeta();

  // Executes an operation locally or with one RPC.
  template <proto::HasRpc Op>
  Result<typename Op::Reply> Execute(const Op& op) {
    return Call(op, [] {});
  }
  // These overloads also consult the lease cache or the buffered access times.
  Result<meta::Inode> Execute(const meta::GetInodeOp& op);
  Result<meta::Inode> Execute(const meta::SetAttrOp& op);
  Result<std::string> Execute(const meta::GetXattrOp& op);
  Result<std::string> Execute(const meta::ListXattrsOp& op);

  // If the dentry's inode is in another copyset or must be requested separately, stores its id in `*remote`
  // and returns an empty inode. Otherwise `*remote` stays 0.
  Result<meta::Inode> LookupLocal(InodeId parent, std::string_view name, InodeId* remote);
  // An entry whose inode is in another copyset or delegated may have `inode.id` 0.
  Result<std::vector<meta::DirEntry>> List(InodeId dir, uint64_t cookie, uint32_t max, bool with_inodes);
  // Sets the attributes of the entries. An inode that this copyset does not have, or that another mount
  // holds, gets id 0.
  Status FetchInodes(std::span<meta::DirEntry* const> entries);
  // Calls meta::ReserveInode. The inode counts as open until NoteClosed.
  Result<meta::Inode> Reserve(PartitionId partition, uint32_t mode);

  Status NoteAccess(InodeId inode, Timestamp time);

  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId inode, uint64_t offset, uint64_t len);
  Result<std::vector<Result<meta::AppendReply>>> AppendChunks(
      const std::vector<meta::AppendRequest>& requests);
  Result<std::vector<Status>> ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests);
  // Returns the next few underused packs after `*cursor` and advances it. An empty cursor means the start on
  // entry, and the end on return.
  Result<std::vector<meta::SharedObject>> ListUnderusedPacks(PartitionId partition, std::string* cursor);

  Result<meta::Inode> OpenInode(InodeId inode);
  void NoteClosed(InodeId inode) { open_.Close(inode); }
  void WatchData(InodeId file) { open_.Watch(file); }
  void ConfirmWatch(InodeId file) { open_.ConfirmWatch(file); }
  void AwaitWatchers() { open_.AwaitNotices(); }
  Result<meta::Inode> CreateOpen(const meta::CreateOp& request);
  Status SetLock(InodeId inode, const meta::FileLock& lock);
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted);
  // Returns the session under which the file is write-locked, 0 if it is not, or kFenced if the lock is lost.
  Result<uint64_t> SessionFor(InodeId inode) { return locks_.SessionFor({&inode, 1}); }

  Result<int64_t> HeadroomBytes(InodeId file);
  // Reports at once whether this mount has the deleted file open. Only then does it count against quotas.
  void ReportOpenOrphan(InodeId file);

  Duration AttrTtl(const meta::Inode& inode);
  Duration NameTtl(InodeId dir, std::string_view name, InodeId inode);

  Delegations& delegations() { return delegations_; }
  LeaseCache& leases() { return copyset_.leases(); }
  HeldLocks& locks() { return locks_; }
  // Takes open inodes and locks over from the session `predecessor`; see client/meta/predecessor.h.
  Status Inherit(uint64_t predecessor, std::span<const InodeId> open, std::span<const HeldLock> locks) {
    RETURN_IF_ERROR(open_.Inherit(open));
    return locks_.Inherit(predecessor, locks);
  }
  // Returns true if the end of the session would lose nothing but cached metadata.
  bool HoldsNothing();
  void AddCounters(CounterSums& sums);

  // Commits the queued operations, and sends the buffered access times on a best-effort basis. Call it when
  // unmounting.
  Status Finish();

 private:
  // Returns the result if the mutation was evaluated under a delegation or has failed. Otherwise the caller
  // must send its RPC.
  template <typename Op>
  std::optional<Result<typename Op::Reply>> MutateLocally(const Op& op, bool background = false,
                                                          uint64_t lock_session = 0) {
    using Rpc = proto::OpRpc<Op>;
    using enum DelegableMutation::Kind;
    auto operands = op.operands();
    std::swap(operands.front(), *std::ranges::find(operands, op.routing_inode(), &meta::Operand::inode));
    const bool file_data = op.flags().file_data || op.flags().needs_intact_locks;
    Result<typename Op::Reply> reply;
    const Result<bool> local = delegations_.TryMutate(
        {.kind = background  ? kBackground
                 : file_data ? kFileData
                             : kMetadata,
         .method = Rpc::kCall,
         .operands = operands,
         .evaluate =
             [&](meta::Txn& txn) {
               const Status locked = CheckLockSession(lock_session);
               reply = locked.ok() ? op.Evaluate(txn) : Result<typename Op::Reply>(Fail(locked));
               return StatusOnly(reply);
             },
         .encode =
             [&] {
               typename Rpc::Request request;
               Rpc::EncodeRequest(op, &request);
               return request.SerializeAsString();
             }});
    if (!local) return Fail(local.error());
    return *local ? std::optional(std::move(reply)) : std::nullopt;
  }

  // Like MutateLocally, for a read. `read(reader)` returns a Result.
  template <typename F>
  auto ReadLocally(InodeId subject, Delegations::ReadIf condition, F read)
      -> std::optional<decltype(read(std::declval<const meta::Reader&>()))> {
    std::optional<decltype(read(std::declval<const meta::Reader&>()))> result;
    const Result<bool> local =
        delegations_.TryRead(subject, condition, [&](const meta::Reader& reader) { result = read(reader); });
    if (!local) return Fail(local.error());
    return *local ? std::move(result) : std::nullopt;
  }

  // Executes `op`. For a mutation, `before_send` runs once the lock check has passed.
  template <typename Op, typename F>
  Result<typename Op::Reply> Call(const Op& op, F before_send) {
    using Rpc = proto::OpRpc<Op>;
    using Response = typename Rpc::Response;
    typename Rpc::Request request;
    if constexpr (meta::kIsMutation<Op>) {
      uint64_t session = 0;
      if (op.flags().needs_intact_locks) {
        ASSIGN_OR_RETURN(session, SessionFor(op.routing_inode()));
      }
      before_send();
      if (auto reply = MutateLocally(op, /*background=*/false, session)) return *std::move(reply);
      Rpc::EncodeRequest(op, &request);
      const LeaseCache::MutationGuard bypass_cache = std::apply(
          [this](const auto&... operand) {
            return LeaseCache::MutationGuard(leases(), {operand.inode...},
                                             {{operand.inode, operand.affected_entry}...});
          },
          op.operands());
      auto response = copyset_.Mutate<Response>(Rpc::kCall, std::move(request), Duration(), nullptr, session);
      if (!response) return Fail(std::move(response).error());
      return Rpc::DecodeReply(*response);
    } else {
      Rpc::EncodeRequest(op, &request);
      auto response = copyset_.Read<Response>(Rpc::kCall, std::move(request));
      if (!response) return Fail(std::move(response).error());
      return Rpc::DecodeReply(*response);
    }
  }

  // Returns kFenced unless this result of SessionFor is still current. A local mutation can wait for so long
  // that it runs under a delegation of the next session.
  Status CheckLockSession(uint64_t session);
  // Returns the attributes if the mount has at least the right `needed`.
  std::optional<Result<meta::Inode>> FindInode(InodeId inode,
                                               CachedInode::Right needed = CachedInode::Right::kLease);
  std::optional<Result<meta::Inode>> LookupCached(InodeId parent, std::string_view name, InodeId* remote);
  Result<meta::Inode> CreateUnnamed(proto::CreateInodeRequest request);
  bool Prefetch(InodeId dir);
  Status CommitCreation(InodeId inode);
  bool HasNoXattrs(InodeId inode);
  Result<std::shared_ptr<const LeaseCache::Page>> FetchPage(InodeId dir, uint64_t cookie, uint32_t max,
                                                            bool with_inodes);
  Result<std::vector<meta::ChunkRecord>> FetchInParts(InodeId inode, uint64_t begin, uint64_t end);
  Result<std::vector<meta::ChunkRecord>> FetchRecords(InodeId inode, uint64_t begin, uint64_t end);
  Result<meta::Inode> WithAccessTime(Result<meta::Inode> inode);

  CopysetClient& copyset_;
  AccessTimes access_;
  OpenInodes open_;
  HeldLocks locks_;
  ListAhead list_ahead_;
  DirectoryPrefetch prefetch_;
  WalkPredictor walk_;
  Delegations delegations_;  // Its tasks use `open_`.
};

}  // namespace curvefs::client
