#include "client/features/snapshots/forks.h"

#include <algorithm>
#include <filesystem>

#include "client/features/snapshots/snapshots.h"
#include "client/meta/mds/invitation.h"
#include "client/meta/walk_tree.h"
#include "common/base/uuid.h"
#include "common/net/token.h"

namespace curvefs::client {
namespace {

constexpr Duration kForkTimeout = std::chrono::seconds(30);  // Several elections fit into it.

// The MDS client of a mount gives up before an election has ended.
template <typename F>
auto AwaitLeader(const F& call) {
  for (const SteadyTime until = Clock::System().Steady() + kForkTimeout;;
       SleepFor(std::chrono::milliseconds(100))) {
    auto result = call();
    if (result || result.error().code() != Code::kUnavailable || Clock::System().Steady() >= until)
      return result;
  }
}

}  // namespace

Status AwaitFork(MdsClient& mds, uint32_t fs_id) {
  proto::GetFsInfoRequest request;
  request.set_fs_id(fs_id);
  const SteadyTime began = Clock::System().Steady();
  for (Duration waited{}; waited < kForkTimeout; waited = Clock::System().Steady() - began) {
    SleepFor(std::chrono::milliseconds(2) + waited / 16);
    const auto info = mds.Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", request);
    if (!info && info.error().code() == Code::kUnavailable) continue;
    if (!info || info->fs().state() == proto::FS_INITED) return StatusOnly(info);
    if (info->fs().state() != proto::FS_DELETING) continue;
    const proto::ForkInfo& fork = info->fs().fork();
    if (fork.failure().empty()) return {Code::kNotFound, "the fork was deleted while it was being created"};
    return {FromWire(fork.failure_code()), fork.failure()};
  }
  return {Code::kUnavailable,
          "the fork was not created, because a server is unavailable; see 'curvefs status'"};
}

Status DeleteFork(MdsClient& mds, const std::string& name, const std::string& token,
                  const std::string& uuid) {
  proto::DeleteForkRequest request;
  request.set_fs_name(name);
  request.set_token(token);
  request.set_uuid(uuid);
  return StatusOnly(mds.Call<proto::DeleteForkResponse>("MdsService/DeleteFork", request));
}

// The path lets the fork use the cache group of its base. One that leads nowhere only prevents that.
std::string ForkClient::PathInBase(InodeId dir) {
  constexpr size_t kMaxPathBytes = 1'000;
  std::string below = base_.mounted_dir + "/" + fs::PathOf(live_, dir).value_or("?");
  const auto is_plain = [](char c) { return c >= ' ' && c <= '~' && c != '?'; };
  if (below.size() > kMaxPathBytes || !std::ranges::all_of(below, is_plain)) below = ".curvefs.unknown";
  std::string path = std::filesystem::path("/" + base_.token_dir + "/" + below + "/").lexically_normal();
  path.erase(path.find_last_not_of('/') + 1);
  return path.erase(0, std::max<size_t>(path.empty() ? 0 : path.find_first_not_of('/'), 1) - 1);
}

Result<proto::ForkGrant> ForkClient::Authorize(SnapshotMeta& meta, SnapshotId snapshot, InodeId dir) {
  ASSIGN_OR_RETURN(const InodeId top, fs::ResolveDirectory(live_, live_.fs_root(), base_.token_dir));
  ASSIGN_OR_RETURN(const auto proofs, meta.reader().Prove(snapshot, {&dir, 1}));
  proto::AuthorizeForkRequest request;
  request.mutable_header()->set_partition_id(PartitionOf(top).value);
  request.set_snapshot_id(snapshot.value);
  *request.mutable_proof() = proofs.front();
  request.mutable_proof()->set_inode_id(dir.value);
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, live_.router().SessionFor(top));
  ASSIGN_OR_RETURN(const auto response, session->client->Read<proto::AuthorizeForkResponse>(
                                            proto::MetaCall::kAuthorizeFork, std::move(request)));
  return response.grant();
}

// Makes one attempt, and leaves no fork behind if it fails and the MDS is reachable.
Status ForkClient::Send(SnapshotMeta& meta, SnapshotId snapshot, proto::CreateForkRequest* request) {
  request->set_uuid(NewUuid());
  request->set_snapshot_id(snapshot.value);
  if (live_.confined()) {
    ASSIGN_OR_RETURN(*request->mutable_grant(), Authorize(meta, snapshot, InodeId(request->root_inode_id())));
  }
  const auto created =
      AwaitLeader([&] { return mds_.Call<proto::CreateForkResponse>("MdsService/CreateFork", *request); });
  const Status s = created ? AwaitFork(mds_, created->fs_id()) : created.error();
  if (IsNoReply(s.code())) (void)DeleteFork(mds_, request->fs_name(), base_.token, request->uuid());
  return s;
}

Result<NewFork> ForkClient::Create(SnapshotMeta& meta, SnapshotClient& snapshots, InodeId dir,
                                   const ForkOptions& options) {
  ASSIGN_OR_RETURN(const SnapshotMeta::Origin origin, meta.OriginOf(dir));
  NewFork fork{.source = base_.source.substr(0, base_.source.rfind('/') + 1) + options.name};
  proto::CreateForkRequest request;
  if (base_.requires_token) {
    ASSIGN_OR_RETURN(fork.token, net::NewToken());
    request.set_token_hash(net::TokenHash(fork.token));
    if (auto invitation = AwaitLeader([&] { return NewInvitation(mds_, base_.tls); })) {
      invitation->fs = options.name;
      invitation->secret = fork.token;
      fork.invitation = invitation->ToString();
    } else if (invitation.error().code() != Code::kNotSupported) {
      return Fail(invitation.error());
    }
  }
  request.set_base_fs_id(base_.fs.value);
  request.set_token(base_.token);
  request.set_fs_name(options.name);
  request.set_root_inode_id(origin.inode.value);
  request.set_path(PathInBase(origin.inode));
  request.set_ttl_s(options.ttl_s);
  request.set_capacity(options.limits.bytes);
  request.set_inodes(options.limits.inodes);
  if (!origin.snapshot) {
    if (base_.read_only)
      return Fail(Code::kAccessDenied,
                  "a read-only token can fork only snapshots; give a path in .snapshots");
    request.set_needs_unsealed_cut(true);
    RETURN_IF_ERROR(snapshots.RecallBelow(dir));
    RETURN_IF_ERROR(WithNewCut(snapshots, [&](SnapshotId cut) { return Send(meta, cut, &request); }));
    return fork;
  }
  RETURN_IF_ERROR(Send(meta, origin.snapshot, &request));
  // Unless the snapshot is still listed, some partitions may have lost it before the fork held it.
  const auto all = meta.ListSnapshots(origin.top ? origin.top : live_.root());
  const auto is_source = [&](const SnapshotMeta::Named& named) {
    return named.snapshot.id() == origin.snapshot.value;
  };
  if (all && std::ranges::any_of(*all, is_source)) return fork;
  (void)DeleteFork(mds_, options.name, base_.token, request.uuid());
  return Fail(all ? Status(Code::kNotFound, "the snapshot has been deleted") : all.error());
}

}  // namespace curvefs::client
