// The handlers for snapshots, for cloning trees (docs/design/snapshots.md), and for pinned views
// (docs/design/metadata.md).

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/net/token.h"
#include "meta/copyset/snapshot_calls.h"
#include "meta/copyset/space.h"
#include "meta/model/delegation.h"
#include "meta/model/forks.h"
#include "meta/model/snapshot_retention.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

// A snapshot never changes, so neither transactions nor delegations concern it.
constexpr RequestMode kSnapshotRequest{.txn_locks = TxnLocks::kSkip, .on_delegation = OnDelegation::kIgnore};

PinOwner OwnerOf(const MetaTarget& target) {
  return {.fs = target.fs, .principal = target.principal};
}

const meta::VersionIndex& IndexOf(const MetaTarget& target) {
  return target.copyset->state_machine().version_index();
}

Status PinExpiredError() {
  return {Code::kNotFound,
          "the pinned metadata view no longer exists: the leader changed, the view was idle for a minute, "
          "or too much was modified since; run the command again"};
}

// Runs as a linearizable read, which proves that no other replica has led since the pin was created.
Status ResumeChanges(const MetaTarget& target, const meta::Reader&, const proto::ResumeChangesRequest& in,
                     proto::ResumeChangesResponse*) {
  Status s = target.copyset->pins().Resume(in.pin(), OwnerOf(target));
  return s.code() == Code::kNotFound ? PinExpiredError() : s;
}

Status UnpinState(const MetaTarget& target, const meta::Reader&, const proto::UnpinStateRequest& in,
                  proto::UnpinStateResponse*) {
  target.copyset->pins().Drop(in.pin(), OwnerOf(target));
  return {};
}

// The input has a fixed length, so prefixing the secret is a secure MAC.
std::string MacOf(std::string secret, InodeId top, InodeId inode) {
  PutBe(&secret, top.value, 8);
  PutBe(&secret, inode.value, 8);
  return net::TokenHash(secret);
}

// Confines the reads of one request to the directory `top` as it was in the snapshot.
//
// An inode is inside if its ancestors in this partition lead to `top`, or to an inode for which the client
// has a proof. The client gets a proof with each dentry that cannot be followed upward in that way.
class SnapshotSubtree {
 public:
  SnapshotSubtree(const meta::SnapshotView& view, const meta::FsContext& fs, InodeId top)
      : reader_(view, fs), secret_(view.marker().secret), top_(top) {}

  // Adds the proofs that could grant access to `out` if those in `in` do not.
  Status Check(const proto::ReadSnapshotRequest& in, proto::ReadSnapshotResponse* out) {
    inside_ = {top_};
    for (const auto& proof : in.proof()) {
      if (proof.mac() == MacOf(secret_, top_, InodeId(proof.inode_id()))) inside_.emplace(proof.inode_id());
    }
    for (const auto& range : in.range()) {
      const InodeId inode = meta::SnapshotOwnerOf(range.begin());
      if (!inode || range.end() > kv::PrefixEnd(range.begin().substr(0, meta::kInodePrefix)))
        return {Code::kAccessDenied, "a token for a directory may read a snapshot only inode by inode"};
      RETURN_IF_ERROR(CheckInode(inode, out));
    }
    return {};
  }

  void AddProofs(const proto::ReadSnapshotRequest& in, proto::ReadSnapshotResponse* out) const {
    for (const auto& range : in.range()) {
      if (in.wants_proofs()) AddProof(meta::SnapshotOwnerOf(range.begin()), out);
    }
    for (const auto& part : out->part()) {
      for (const auto& pair : part.pair()) {
        if (meta::KindOfKey(pair.key()) != meta::KeyKind::kDentry) break;
        const InodeId child = meta::DecodeDentry(pair.value()).value_or(meta::Dentry()).inode;
        const InodeId dir = meta::OwnerOfKey(reader_.fs().fs, pair.key());
        if (reader_.GetInode(child).value_or(meta::Inode()).parent != dir) AddProof(child, out);
      }
    }
  }

  // A cursor would reveal the keys of other tenants, so the list must fit into one request.
  Status ProveChanged(const MetaTarget& target, const proto::ReadSnapshotRequest& in,
                      proto::ReadSnapshotResponse* out) const {
    constexpr int kMaxPages = 8;
    std::set<InodeId> changed;
    std::optional<std::string> cursor = "";
    for (int page = 0; cursor; ++page) {
      if (page == kMaxPages) return {Code::kTooBig, "there are too many changes for one request"};
      ASSIGN_OR_RETURN(
          cursor,
          IndexOf(target).VisitKeys(
              target.copyset->state_machine().view(), target.fs, PartitionId(in.header().partition_id()),
              {SnapshotId(in.changed_in().from_id()), SnapshotId(in.changed_in().to_id())}, *cursor,
              [&](std::string_view key) { changed.insert(meta::SnapshotOwnerOf(key)); }));
    }
    const meta::Subtree tree = meta::Subtree::Below(reader_, top_);
    for (const InodeId inode : changed) {
      if (!inode || reader_.GetInode(inode).value_or(meta::Inode()).nlink == 0) continue;
      const Status inside = tree.CheckInode(inode);
      if (inside.ok()) AddProof(inode, out);
      if (!inside.ok() && inside.code() != Code::kAccessDenied)
        return {Code::kTooBig, "the changes cannot be attributed within one request"};
    }
    return {};
  }

 private:
  void AddProof(InodeId inode, proto::ReadSnapshotResponse* out) const {
    auto* proof = out->add_proof();
    proof->set_inode_id(inode.value);
    proof->set_mac(MacOf(secret_, top_, inode));
  }

  Status CheckInode(InodeId inode, proto::ReadSnapshotResponse* out) {
    std::vector<InodeId> path;
    for (InodeId at = inode; !inside_.contains(at);) {
      path.push_back(at);
      const auto found = reader_.GetInode(at);
      if (++steps_ > kMaxSteps) return {Code::kTooBig, "too many directories in one request"};
      if (!found || !found->parent || at == kRootInode || PartitionOf(found->parent) != PartitionOf(at)) {
        out->add_missing_proof(inode.value);
        out->add_missing_proof(at.value);
        if (found && at != kRootInode) out->set_proof_parent(found->parent.value);
        return {};
      }
      at = found->parent;
    }
    inside_.insert(path.begin(), path.end());
    return {};
  }

  static constexpr size_t kMaxSteps = 100'000;
  const meta::Reader reader_;
  const std::string secret_;
  const InodeId top_;
  std::set<InodeId> inside_;
  size_t steps_ = 0;
};

Status ReadSnapshot(const MetaTarget& target, const meta::Reader& reader,
                    const proto::ReadSnapshotRequest& in, proto::ReadSnapshotResponse* out) {
  RETURN_IF_ERROR(CheckClientKnowsImports(target.copyset->state_machine().view(), target.fs, in.header()));
  if (in.pin() != 0) {
    RETURN_IF_ERROR(CheckMayCall(target, proto::PinStateRequest()));
    const kv::View* pinned = target.copyset->FindPinnedState(in.pin(), OwnerOf(target));
    return pinned != nullptr ? metaserver::ReadSnapshot({*pinned, reader.fs()}, IndexOf(target), in, out)
                             : PinExpiredError();
  }
  const PartitionId partition(in.header().partition_id());
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), target.fs, partition));
  if (!target.subdir || in.snapshot_id() == 0) {
    RETURN_IF_ERROR(metaserver::ReadSnapshot(reader, IndexOf(target), in, out));
    if (target.subdir) out->clear_changes();
    return {};
  }
  proto::ReadSnapshotRequest empty;
  std::optional<meta::Subtree> live;
  RETURN_IF_ERROR(ConfineOperation(target, reader, in.header().session_id(), &empty, &live));
  ASSIGN_OR_RETURN(meta::SnapshotMarker marker,
                   meta::GetMarker(reader, partition, SnapshotId(in.snapshot_id())));
  const meta::SnapshotView view(reader.view(), partition, std::move(marker));
  if (const InodeId dir(in.parent_of()); dir) {
    if (!live->IsAncestorOfTop(dir) || PartitionOf(dir) != partition)
      return {Code::kAccessDenied, "the inode is not an ancestor of the token's directory"};
    const Result<meta::Inode> then = meta::Reader(view, reader.fs()).GetInode(dir);
    if (then) out->set_proof_parent(then->parent.value);
    return then || then.error().code() == Code::kNotFound ? Status() : then.error();
  }
  SnapshotSubtree subtree(view, reader.fs(), live->top());
  if (in.has_changed_in()) return subtree.ProveChanged(target, in, out);
  RETURN_IF_ERROR(subtree.Check(in, out));
  if (out->missing_proof_size() > 0) return {};
  RETURN_IF_ERROR(metaserver::ReadSnapshot(reader, IndexOf(target), in, out));
  subtree.AddProofs(in, out);
  return {};
}

// A client of version 0.1.0 dates a snapshot by its own clock. A wrong time would postpone the backups of the
// other clients, and make a restore prefer this one.
Status CheckTimesOfNewSnapshots(const meta::Txn& txn, const proto::SnapshotCatalog& catalog) {
  constexpr Duration kMaxError = std::chrono::minutes(5);
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog current, GetSnapshotCatalog(txn));
  for (const proto::Snapshot& snapshot : catalog.snapshot()) {
    const int64_t time_ns = snapshot.created_ns();
    if (snapshot.state() != proto::Snapshot::CREATING ||
        (time_ns >= txn.now().ns - kMaxError.count() && time_ns <= txn.now().ns + kMaxError.count()) ||
        std::ranges::count(current.snapshot(), time_ns, &proto::Snapshot::created_ns) > 0)
      continue;
    return {Code::kNotPermitted,
            fmt::format("the snapshot has the time {}, but the metaserver has {}; synchronize the clocks",
                        FormatTime({time_ns}), FormatTime(txn.now()))};
  }
  return {};
}

Status UpdateSnapshots(const MetaTarget& target, meta::Txn& txn, const proto::UpdateSnapshotsRequest& in,
                       proto::UpdateSnapshotsResponse* out) {
  if (in.has_capture()) return {Code::kInvalid, "a snapshot can only be started with CaptureSnapshot"};
  RETURN_IF_ERROR(
      meta::CheckPartitionPresent(txn.view(), txn.fs().fs, PartitionId(in.header().partition_id())));
  if (in.has_catalog()) RETURN_IF_ERROR(CheckTimesOfNewSnapshots(txn, in.catalog()));
  return metaserver::UpdateSnapshots(txn, IndexOf(target), in, out);
}

void PinState(const MetaTarget& target, std::shared_ptr<proto::PinStateRequest> request,
              ReplyCallback reply) {
  if (request->for_cut() || (request->drain() && !request->committed_only())) {
    if (const Status s = target.copyset->Drain(target.fs, !request->for_cut()); !s.ok())
      return reply(FailureOf(target, s));
  }
  target.copyset->PinState(
      OwnerOf(target), request->header().session_id(), std::chrono::milliseconds(request->hold_ms()),
      !request->committed_only() && !request->for_cut(),
      [target, reply = std::move(reply)](const Result<uint64_t>& pin) {
        if (!pin) return reply(FailureOf(target, pin.error()));
        proto::PinStateResponse response;
        response.set_pin(*pin);
        response.set_leader_for_ms(static_cast<uint64_t>(
            std::chrono::duration_cast<std::chrono::milliseconds>(target.copyset->sessions().time_as_leader())
                .count()));
        reply(response.SerializeAsString());
      });
}

// This is the only mutation that runs during a pause. The mutations that wait are ordered after it as soon as
// it has been proposed.
void CaptureSnapshot(const MetaTarget& target, std::shared_ptr<proto::UpdateSnapshotsRequest> request,
                     ReplyCallback reply) {
  const PinOwner owner = OwnerOf(target);
  const auto capture = [target, request, owner](meta::Txn& txn) -> Result<std::string> {
    if (!request->has_capture()) return Fail(Code::kInvalid, "the request has no snapshot");
    for (const uint32_t partition : request->capture().partition_id())
      RETURN_IF_ERROR(meta::CheckPartitionPresent(txn.view(), target.fs, PartitionId(partition)));
    proto::UpdateSnapshotsResponse response;
    RETURN_IF_ERROR(metaserver::UpdateSnapshots(txn, IndexOf(target), *request, &response));
    // A retry of a request that has succeeded writes nothing.
    if (!txn.empty() && !target.copyset->pins().IsPausing(request->capture().pin(), owner))
      return Fail(Code::kStale, "mutations had already resumed");
    return response.SerializeAsString();
  };
  target.copyset->Mutate(target.fs, capture, ReplySender(target, std::move(reply)), kSnapshotRequest);
  if (!request->capture().with_transactions())
    target.copyset->delegations().table().EndDraining(/*recalled=*/!request->capture().is_cut());
  target.copyset->pins().Drop(request->capture().pin(), owner);
}

// Returns the delegations below the directory, and inside the subtree of the token.
Result<std::vector<InodeRef>> FindDelegationsBelow(const MetaTarget& target, const meta::Reader& reader,
                                                   InodeId dir) {
  meta::RemoteTree* remote = target.copyset->exchange().remote_tree(target.fs);
  const meta::Subtree below = meta::Subtree::Below(reader, dir, remote);
  ASSIGN_OR_RETURN(const meta::Subtree allowed,
                   meta::Subtree::At(reader, target.subdir ? std::string_view(*target.subdir) : "/", remote));
  std::vector<InodeRef> found;
  Status failure;
  for (const auto& [session, holder] : target.copyset->delegations().table().holders()) {
    for (const InodeRef delegated : holder.inodes) {
      if (delegated.fs != target.fs) continue;
      Status s = below.CheckInode(delegated.inode);
      if (s.ok() && target.subdir) s = allowed.CheckInode(delegated.inode);
      if (s.ok()) found.push_back(delegated);
      // The loop continues, so that all ancestors in other copysets are looked up at once.
      if (!s.ok() && s.code() != Code::kAccessDenied && s.code() != Code::kNotFound) failure = s;
    }
  }
  if (failure.code() == Code::kWrongPartition)
    return Fail(Code::kUnavailable, "the metaserver is still loading the directory tree; retry");
  RETURN_IF_ERROR(failure);
  return found;
}

void RecallDelegations(const MetaTarget& target, std::shared_ptr<proto::RecallDelegationsRequest> request,
                       ReplyCallback reply) {
  const auto recall = [target,
                       send = ReplySender(target, std::move(reply))](Result<std::vector<InodeRef>> found) {
    if (!found) return send(Fail(found.error()));
    DelegationTable& table = target.copyset->delegations().table();
    std::erase_if(*found, [&](InodeRef inode) { return table.Find(inode) == nullptr; });
    if (found->empty()) return send(std::string());
    table.Recall({.inodes = {found->begin(), found->end()}}, 0,
                 [send](const Status& s) { send(s.ok() ? Result<std::string>() : Fail(s)); });
  };
  const auto find = [target, request](const meta::Reader& reader) {
    return FindDelegationsBelow(target, reader, InodeId(request->inode_id()));
  };
  target.copyset->Read(target.fs, find, recall, {.on_delegation = OnDelegation::kIgnore});
}

void TakeCut(const MetaTarget& target, std::shared_ptr<proto::TakeCutRequest>, ReplyCallback reply) {
  const kv::View& state = target.copyset->state_machine().view();
  Status s = !target.group->status().leads ? Code::kNotLeader
             : !target.cut                 ? Code::kNotSupported
                                           : meta::CheckPartitionPresent(state, target.fs, PartitionId(0));
  if (s.ok() && target.upgrade_pending)
    s = {Code::kNotSupported,
         "a server still runs version 0.1.0, which has neither forks nor snapshots of "
         "directories; upgrade all servers first"};
  auto partitions = s.ok() ? ListPartitions(state, target.fs) : Fail(s);
  partitions ? target.cut(*std::move(partitions), std::move(reply))
             : reply(FailureOf(target, partitions.error()));
}

// Returns the lowest limits that apply to `dir`.
Result<meta::Quota> FindLimits(const MetaTarget& target, const meta::Inode& dir) {
  meta::Quota limits;
  const UsageTracker* tracker = target.copyset->file_systems().FindTracker(target.fs);
  if (tracker == nullptr) return limits;
  if (!target.copyset->exchange().MayDelegate(target.fs, dir) ||
      (tracker->tree().has_quotas() && !tracker->usage()))
    return Fail(Code::kUnavailable, "the metaserver is still loading the quotas; retry");
  const auto lower = [](uint64_t a, uint64_t b) { return a == 0 || (b != 0 && b < a) ? b : a; };
  for (const QuotaUsage& above : tracker->tree().QuotasAbove(dir.id))
    limits = {lower(limits.bytes, above.quota.bytes), lower(limits.inodes, above.quota.inodes)};
  return limits;
}

Status AuthorizeFork(const MetaTarget& target, const meta::Reader& reader,
                     const proto::AuthorizeForkRequest& in, proto::AuthorizeForkResponse* out) {
  proto::ReadSnapshotRequest empty;
  ASSIGN_OR_RETURN(const InodeId top, Confine(target, reader, in.header().session_id(), &empty));
  const PartitionId partition(in.header().partition_id());
  if (!top || PartitionOf(top) != partition)
    return {Code::kInvalid, "the request needs a token for a directory in this partition"};
  ASSIGN_OR_RETURN(const meta::SnapshotMarker marker,
                   meta::GetMarker(reader, partition, SnapshotId(in.snapshot_id())));
  const InodeId root(in.proof().inode_id());
  if (root != top && in.proof().mac() != MacOf(marker.secret, top, root))
    return {Code::kAccessDenied, "the source was outside the token's directory when the snapshot was taken"};
  ASSIGN_OR_RETURN(const meta::Inode dir, reader.GetDirectory(top));
  ASSIGN_OR_RETURN(const meta::Quota limits, FindLimits(target, dir));
  out->mutable_grant()->set_bytes(limits.bytes);
  out->mutable_grant()->set_inodes(limits.inodes);
  out->mutable_grant()->set_mac(meta::ForkGrantMac(marker.secret, target.principal, root, limits));
  return {};
}

Status UpdateDirectoryCatalog(const MetaTarget&, meta::Txn& txn,
                              const proto::UpdateDirectoryCatalogRequest& in,
                              proto::UpdateDirectoryCatalogResponse*) {
  return metaserver::UpdateDirectoryCatalog(txn, in);
}

Status RemoveEntries(const MetaTarget&, meta::Txn& txn, const proto::RemoveEntriesRequest& in,
                     proto::RemoveEntriesResponse* out) {
  return metaserver::RemoveEntries(txn, in, out);
}

Status CloneEntries(const MetaTarget& target, meta::Txn& txn, const proto::CloneEntriesRequest& in,
                    proto::CloneEntriesResponse* out) {
  proto::ReadSnapshotRequest empty;
  ASSIGN_OR_RETURN(const InodeId top, Confine(target, txn, in.header().session_id(), &empty));
  for (const auto& entry : in.entry()) {
    // CloneEntries skips a source in another partition.
    const bool is_local =
        PartitionOf(InodeId(entry.proof().inode_id())) == PartitionOf(InodeId(in.parent_inode_id()));
    if (target.subdir && (entry.has_proof() ? is_local : in.snapshot_id() != 0))
      RETURN_IF_ERROR(CheckProof(txn, SnapshotId(in.snapshot_id()), top, entry.proof()));
  }
  return metaserver::CloneEntries(txn, target.copyset->state_machine().view(), in, out);
}

Status ImportEntries(const MetaTarget&, meta::Txn& txn, const proto::ImportEntriesRequest& in,
                     proto::ImportEntriesResponse* out) {
  return metaserver::ImportEntries(txn, in, out);
}

}  // namespace

Status CheckProof(const meta::Reader& reader, SnapshotId snapshot, InodeId top,
                  const proto::SubtreeProof& proof) {
  const InodeId inode(proof.inode_id());
  if (snapshot && inode) {
    ASSIGN_OR_RETURN(const meta::SnapshotMarker marker,
                     meta::GetMarker(reader, PartitionOf(inode), snapshot));
    if (proof.mac() == MacOf(marker.secret, top, inode)) return {};
  }
  return {Code::kAccessDenied, "the source was outside the token's directory when the snapshot was taken"};
}

std::vector<MetaMethod> SnapshotMethods() {
  return {
      CustomMethod(MetaCall::kPinState, &PinState, /*mutates=*/true),
      Method(MetaCall::kResumeChanges, &ResumeChanges, kUncheckedRequest),
      Method(MetaCall::kUnpinState, &UnpinState, kUncheckedRequest),
      Method(MetaCall::kReadSnapshot, &ReadSnapshot, kSnapshotRequest),
      Method(MetaCall::kUpdateSnapshots, &UpdateSnapshots, kSnapshotRequest),
      CustomMethod(MetaCall::kCaptureSnapshot, &CaptureSnapshot, /*mutates=*/true, "CaptureSnapshot"),
      CustomMethod(MetaCall::kRecallDelegations, &RecallDelegations, /*mutates=*/true),
      CustomMethod(MetaCall::kTakeCut, &TakeCut, /*mutates=*/true),
      Method(MetaCall::kAuthorizeFork, &AuthorizeFork, kSnapshotRequest),
      Method(MetaCall::kUpdateDirectoryCatalog, &UpdateDirectoryCatalog),
      Method(MetaCall::kRemoveEntries, &RemoveEntries),
      Method(MetaCall::kCloneEntries, &CloneEntries),
      Method(MetaCall::kImportEntries, &ImportEntries),
  };
}

}  // namespace curvefs::metaserver::calls
