#include "server/metaserver/process/admin_calls.h"

#include <algorithm>
#include <array>
#include <memory>
#include <type_traits>
#include <utility>
#include <vector>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/log.h"
#include "common/base/uuid.h"
#include "meta/copyset/space.h"
#include "meta/model/keys.h"
#include "meta/model/ops/create.h"
#include "meta/model/store_generation.h"
#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/request_size.h"
#include "server/metaserver/process/inspection.h"
#include "server/metaserver/process/server.h"

namespace curvefs::metaserver {
namespace {

// One request for a copyset. Use it on the event loop of that copyset.
struct CopysetCall {
  void Respond(const google::protobuf::Message& response) const { reply(response.SerializeAsString()); }
  // Replies with only a status.
  void Finish(const Status& status) const {
    if (status.ok()) return reply({});  // An empty message decodes as a reply with an OK header.
    const HostedCopyset* hosted = loop.Find(id);
    if (status.code() != Code::kNotLeader || hosted == nullptr) return reply(EncodeFailure(status));
    const raft::ReplicaId leader = hosted->group->status().leader;
    reply(EncodeFailure(status, leader.value, leader ? server.AddressOf(leader) : std::string()));
  }
  std::function<void(Status)> Finisher() const { return std::bind_front(&CopysetCall::Finish, *this); }

  MetaServer& server;
  CopysetLoop& loop;
  raft::GroupId id;
  ReplyCallback reply;
};

// The commands that can destroy or replace data. They must name the copyset by its UUIDs.
template <typename Request>
constexpr bool kRequiresUuids = std::is_same_v<Request, proto::CreateCopysetRequest> ||
                                std::is_same_v<Request, proto::FormatCopysetRequest> ||
                                std::is_same_v<Request, proto::ChangePeersRequest> ||
                                std::is_same_v<Request, proto::DropFileSystemRequest> ||
                                std::is_same_v<Request, proto::DestroyCopysetRequest>;

// Fails if this metaserver has a replica with the id in `header`, but of another copyset or file system.
Status CheckUuids(CopysetLoop& loop, const proto::CopysetRequestHeader& header, bool required) {
  const CopysetDescription* here = loop.FindDescription(raft::GroupId(header.copyset_id()));
  const auto matches = [&](const std::string& named, const std::string& actual) {
    return named == actual || (named.empty() && !required);
  };
  if (here == nullptr) return {};
  std::string fs_uuid = here->fs_uuid;
  const HostedCopyset* hosted = loop.Find(here->id);
  if (hosted != nullptr ? hosted->IsTenant(FsId(header.fs_id())) : !here->fs) {
    const auto tenant = hosted != nullptr ? hosted->Identify(FsId(header.fs_id())) : Fail(Code::kNotFound);
    fs_uuid = tenant ? tenant->uuid : header.fs_uuid();
  }
  if (matches(header.copyset_uuid(), here->uuid) && matches(header.fs_uuid(), fs_uuid)) return {};
  return {Code::kNotPermitted,
          fmt::format("copyset {} on this metaserver has uuid '{}' and belongs to file system '{}', but the "
                      "command names '{}' and '{}'; ids can be reused after an etcd restore, so check "
                      "'curvefs copyset list --json'",
                      header.copyset_id(), here->uuid, fs_uuid, header.copyset_uuid(), header.fs_uuid())};
}

FsId FsOf(const HostedCopyset& hosted, const proto::CopysetRequestHeader& header) {
  return hosted.IsTenant(FsId(header.fs_id())) ? FsId(header.fs_id()) : hosted.description.fs;
}

// Decodes the request and runs F on the event loop of the copyset, which must exist if F takes it. Only
// commands are checked against the MDS leadership epoch. Mounts may send queries, and must not be able to
// raise the epoch.
template <typename Request, auto F, bool is_command = true>
void Run(MetaServer& server, std::string_view bytes, ReplyCallback reply) {
  auto request = std::make_shared<Request>();
  if (Status s = proto::ParseRequest(bytes, request.get()); !s.ok()) return reply(EncodeFailure(s));
  if constexpr (is_command) {
    if (Status s = server.CheckMdsEpoch(request->header().mds_epoch()); !s.ok())
      return reply(EncodeFailure(s));
  }
  const raft::GroupId id(request->header().copyset_id());
  const CopysetCall call{server, server.LoopFor(id), id, std::move(reply)};
  call.loop.loop().Post([call, request] {
    if (Status s = CheckUuids(call.loop, request->header(), kRequiresUuids<Request>); !s.ok())
      return call.Finish(s);
    if constexpr (std::is_invocable_v<decltype(F), CopysetCall, Request>) {
      F(call, *request);
    } else if (HostedCopyset* hosted = call.loop.Find(call.id)) {
      F(call, *hosted, *request);
    } else {
      call.Finish({Code::kNotFound, fmt::format("copyset {} is not on this metaserver", call.id)});
    }
  });
}

void Create(const CopysetCall& call, const proto::CreateCopysetRequest& in) {
  CopysetDescription d{.id = raft::GroupId(in.header().copyset_id()),
                       .self = raft::ReplicaId(in.replica_id()),
                       .fs = FsId(in.fs_id()),
                       .hash_seed = in.hash_seed(),
                       .uuid = in.header().copyset_uuid(),
                       .fs_uuid = in.header().fs_uuid()};
  auto refuse = [&](std::string_view reason) {
    call.Finish({Code::kInvalid, fmt::format("cannot create copyset {}: {}", d.id, reason)});
  };
  if (!d.id || !d.self || (!d.fs && d.uuid.empty()))
    return refuse("the copyset, replica and file system ids must not be 0");
  if (MetaserverOf(d.self) != call.server.id()) {
    return refuse(fmt::format("replica {} belongs to metaserver {}, but this is metaserver {}", d.self,
                              MetaserverOf(d.self), call.server.id()));
  }
  if (static_cast<size_t>(in.peer_size()) > raft::kMaxMembers)
    return refuse(fmt::format("too many replicas; the limit is {}", raft::kMaxMembers));
  for (const proto::CopysetPeer& peer : in.peer()) {
    if (MetaserverOf(raft::ReplicaId(peer.replica_id())) == 0 || peer.learner())
      return refuse("every initial member must be a voter with a nonzero metaserver id");
    d.initial_members.voters.emplace_back(peer.replica_id());
  }
  std::ranges::sort(d.initial_members.voters);
  if (std::ranges::adjacent_find(d.initial_members.voters) != d.initial_members.voters.end())
    return refuse("a replica is listed twice");
  if (!d.initial_members.voters.empty() && !d.initial_members.Contains(d.self))
    return refuse(fmt::format("replica {} is not among the initial members", d.self));
  for (const proto::CopysetPeer& peer : in.peer())
    call.server.SetPeerAddress(raft::ReplicaId(peer.replica_id()), peer.address());
  if (Status s = call.server.access().AddRules(in.access()); !s.ok()) return call.Finish(s);
  call.loop.Create(d, call.Finisher());
}

void FillIdentity(const CopysetLoop& loop, const CopysetDescription& d, const Status& failure,
                  proto::CopysetStatus* out) {
  out->set_copyset_id(d.id.value);
  out->set_replica_id(d.self.value);
  out->set_fs_id(d.fs.value);
  out->set_hash_seed(d.hash_seed);
  out->set_copyset_uuid(d.uuid);
  out->set_fs_uuid(d.fs_uuid);
  out->set_failure(ToWire(failure.code()));
  out->set_failure_message(failure.message());
  out->set_loop(static_cast<uint32_t>(loop.number()));
}

void FillStatus(MetaServer& server, const CopysetLoop& loop, const HostedCopyset& hosted,
                proto::CopysetStatus* out) {
  const raft::GroupStatus status = hosted.group->status();
  FillIdentity(loop, hosted.description, status.failure, out);
  if (status.leader) {
    out->mutable_leader()->set_replica_id(status.leader.value);
    out->mutable_leader()->set_address(server.AddressOf(status.leader));
  }
  out->set_leads(status.leads);
  out->set_term(status.term);
  out->set_commit(status.commit);
  out->set_applied(status.applied);
  out->set_first(status.first);
  out->set_last(status.last);
  out->set_snapshot(status.checkpoint);
  for (raft::ReplicaId replica : status.members.All()) {
    proto::CopysetPeer* peer = out->add_peer();
    peer->set_replica_id(replica.value);
    peer->set_address(server.AddressOf(replica));
    peer->set_learner(status.members.IsLearner(replica));
  }
  out->set_removed(status.removed);
  const kv::View& state = hosted.copyset->store();
  const FsId fs = hosted.description.fs;
  for (const PartitionId partition : fs ? PartitionsOf(hosted, fs) : std::vector<PartitionId>()) {
    if (meta::CheckPartitionPresent(state, fs, partition).ok()) out->add_partition_id(partition.value);
  }
  out->set_pairs(hosted.copyset->store().stats().pairs);
  out->set_log_bytes(server.LogBytes(hosted.description.id));
}

void GetStatus(const CopysetCall& call, HostedCopyset& hosted, const proto::GetCopysetStatusRequest& in) {
  proto::GetCopysetStatusResponse response;
  FillStatus(call.server, call.loop, hosted, response.mutable_status());
  response.set_copied_directory_id(call.server.directory_copy_id());
  const FsId fs = FsOf(hosted, in.header());
  if (const auto tenant = hosted.Identify(fs)) {
    response.mutable_status()->set_fs_id(fs.value);
    response.mutable_status()->set_fs_uuid(tenant->uuid);
  }
  const FsId family = SuperBlockOf(hosted, fs).base.family;
  const meta::SuperBlock owner = SuperBlockOf(hosted, family ? family : fs);
  response.set_store_generation(owner.store_generation);
  if (owner.original_fs && owner.store_generation == 0 && response.copied_directory_id().empty())
    response.set_copied_directory_id(meta::kRestoredDirectoryId);
  call.Respond(response);
}

// Calls visit(loop, response) on the event loops one after another, starting at `number`, and then replies.
template <typename Response, typename Visit>
void CollectFromLoops(MetaServer& server, size_t number, Response response, Visit visit,
                      ReplyCallback reply) {
  CopysetLoop& loop = server.LoopAt(number);
  loop.loop().Post(
      [&server, &loop, response = std::move(response), visit, reply = std::move(reply)]() mutable {
        visit(loop, &response);
        if (loop.number() + 1 == server.loops()) return reply(response.SerializeAsString());
        CollectFromLoops(server, loop.number() + 1, std::move(response), visit, std::move(reply));
      });
}

void FillReport(MetaServer& server, const HostedCopyset& hosted, proto::CopysetStatus* out) {
  const Scrubber& scrubber = hosted.copyset->scrubber();
  proto::ScrubStatus* scrub = out->mutable_scrub();
  scrub->set_passes(scrubber.passes());
  scrub->set_age_ms(static_cast<uint64_t>(scrubber.age() / std::chrono::milliseconds(1)));
  scrub->set_interval_ms(static_cast<uint64_t>(scrubber.interval() / std::chrono::milliseconds(1)));
  scrub->set_diverged(scrubber.diverged());
  DescribeLoad(hosted, out->mutable_load());
  for (proto::FsUsage& usage : *out->mutable_file_system()) {
    DescribeQuotas(hosted, &usage);
    DescribeHoldings(hosted, &usage);
    DescribeChanges(hosted, &usage);
  }
  for (const proto::CopysetPeer& peer : out->peer()) {
    if (peer.replica_id() != out->replica_id() &&
        !server.IsPeerAlive(hosted.description.id, raft::ReplicaId(peer.replica_id())))
      out->add_unreachable_replica_id(peer.replica_id());
  }
}

void List(MetaServer& server, std::string_view bytes, ReplyCallback reply) {
  proto::ListCopysetsRequest request;
  if (Status s = proto::ParseRequest(bytes, &request); !s.ok()) return reply(EncodeFailure(s));
  proto::ListCopysetsResponse first;
  first.set_metaserver_id(static_cast<uint32_t>(server.id()));
  first.set_loops(static_cast<uint32_t>(server.loops()));
  if (request.with_report()) *first.mutable_server() = server.Report();
  const auto visit = [&server](CopysetLoop& loop, proto::ListCopysetsResponse* response) {
    for (const auto& [id, hosted] : loop.copysets()) {
      proto::CopysetStatus* out = response->add_status();
      FillStatus(server, loop, *hosted, out);
      DescribeFileSystems(*hosted, response->has_server(), out->mutable_file_system());
      if (response->has_server()) FillReport(server, *hosted, out);
      out->set_mutation_us(
          static_cast<uint64_t>(hosted->meters->mutations.sum() / std::chrono::microseconds(1)));
      out->set_sessions(static_cast<uint32_t>(hosted->copyset->session_table().size()));
      out->set_mutations(hosted->meters->mutations.count());
    }
    for (const auto& [id, broken] : loop.broken())
      FillIdentity(loop, broken.description, broken.error, response->add_status());
  };
  CollectFromLoops(server, 0, std::move(first), visit, std::move(reply));
}

void ListSessions(MetaServer& server, std::string_view, ReplyCallback reply) {
  const auto visit = [](CopysetLoop& loop, proto::ListSessionsResponse* response) {
    for (const auto& [id, hosted] : loop.copysets()) {
      if (!hosted->group->leads()) continue;
      response->add_copyset_id(id.value);
      DescribeSessions(*hosted, response->mutable_session());
    }
  };
  CollectFromLoops(server, 0, proto::ListSessionsResponse(), visit, std::move(reply));
}

void Scrub(const CopysetCall& call, HostedCopyset& hosted, const proto::ScrubCopysetRequest&) {
  call.Finish(hosted.copyset->scrubber().StartPass());
}

void ServeInspectInodes(const CopysetCall& call, HostedCopyset& hosted,
                        const proto::InspectInodesRequest& in) {
  proto::InspectInodesResponse response;
  InspectInodes(hosted, FsOf(hosted, in.header()), in, &response);
  call.Respond(response);
}

void ServeInspectDirectory(const CopysetCall& call, HostedCopyset& hosted,
                           const proto::InspectDirectoryRequest& in) {
  proto::InspectDirectoryResponse response;
  const Status s = InspectDirectory(hosted, FsOf(hosted, in.header()), in, &response);
  s.ok() ? call.Respond(response) : call.Finish(s);
}

void ServeInspectRetention(const CopysetCall& call, HostedCopyset& hosted,
                           const proto::InspectRetentionRequest& in) {
  proto::InspectRetentionResponse response;
  const Status s = InspectRetention(hosted, FsOf(hosted, in.header()), &response);
  s.ok() ? call.Respond(response) : call.Finish(s);
}

void ServeSyncUsage(const CopysetCall& call, HostedCopyset& hosted, const proto::SyncUsageRequest& in) {
  hosted.copyset->SyncUsage(in, [call](const Result<proto::SyncUsageResponse>& response) {
    response ? call.Respond(*response) : call.Finish(response.error());
  });
}

void ChangePeers(const CopysetCall& call, HostedCopyset& hosted, const proto::ChangePeersRequest& in) {
  static constexpr raft::MemberChange::Kind kKinds[] = {raft::MemberChange::Kind::kAddLearner,
                                                        raft::MemberChange::Kind::kPromote,
                                                        raft::MemberChange::Kind::kRemove};
  const raft::ReplicaId replica(in.peer().replica_id());
  const auto kind = static_cast<size_t>(in.change());
  if (kind >= std::size(kKinds) || !replica)
    return call.Finish({Code::kInvalid, "a membership change needs a valid kind and a nonzero replica id"});
  if (in.voters() != 0 && hosted.group->leads() &&
      in.voters() != hosted.group->status().members.voters.size())
    return call.Finish(
        {Code::kBusy, "the number of voters has changed since the membership change was planned; retry"});
  call.server.SetPeerAddress(replica, in.peer().address());
  if (kKinds[kind] == raft::MemberChange::Kind::kAddLearner && call.server.AddressOf(replica).empty()) {
    return call.Finish(
        {Code::kInvalid,
         fmt::format("cannot add replica {}: the address of metaserver {} is unknown; specify it", replica,
                     MetaserverOf(replica))});
  }
  raft::MemberChange change{
      .kind = kKinds[kind], .replica = replica, .context = call.server.AddressOf(replica)};
  hosted.group->ChangeMembers(change, [call](Result<raft::Index> index) { call.Finish(StatusOnly(index)); });
}

void Transfer(const CopysetCall& call, HostedCopyset& hosted, const proto::TransferLeaderRequest& in) {
  call.Finish(hosted.group->TransferLeadership(raft::ReplicaId(in.replica_id())));
}

void Checkpoint(const CopysetCall& call, HostedCopyset& hosted, const proto::SnapshotCopysetRequest&) {
  hosted.group->CheckpointNow();
  call.Finish(hosted.group->status().failure);
}

void Destroy(const CopysetCall& call, const proto::DestroyCopysetRequest& in) {
  const raft::GroupId id = call.id;
  const CopysetDescription* here = call.loop.FindDescription(id);
  if (here != nullptr && in.replica_id() != 0 && in.replica_id() != here->self.value) {
    return call.Finish(
        {Code::kNotPermitted, fmt::format("this metaserver has replica {} of copyset {}, not replica {}",
                                          here->self, id, in.replica_id())});
  }
  const HostedCopyset* hosted = call.loop.Find(id);
  const raft::GroupStatus status = hosted == nullptr ? raft::GroupStatus() : hosted->group->status();
  if (hosted != nullptr && !in.force() && !status.removed && status.failure.ok() &&
      status.members.Contains(status.self)) {
    return call.Finish(
        {Code::kBusy,
         fmt::format("replica {} is still a member of copyset {}; remove it first, or use --force",
                     status.self, id)});
  }
  const Status destroyed = call.loop.Destroy(id);
  if (destroyed.ok())
    LogInfo("destroyed a replica; 'curvefs copyset restore' can restore it for a day",
            {{"copyset", id}, {"uuid", in.header().copyset_uuid()}});
  call.Finish(destroyed);
}

void Digest(const CopysetCall& call, HostedCopyset& hosted, const proto::GetStateDigestRequest&) {
  const kv::KVStore& store = hosted.copyset->store();
  proto::GetStateDigestResponse response;
  Xxh3Stream digest;
  uint64_t pairs = 0;
  std::string lengths;
  // The upper bound is greater than any key.
  const Status s =
      store.Scan("", std::string(kMaxKey, '\xff'), [&](std::string_view key, std::string_view value) {
        lengths.clear();
        PutLe<uint64_t>(&lengths, key.size());
        PutLe<uint64_t>(&lengths, value.size());
        for (std::string_view part : {std::string_view(lengths), key, value}) digest.Update(part);
        ++pairs;
        return true;
      });
  if (!s.ok()) return call.Finish(s);
  response.set_applied(store.applied());
  response.set_pairs(pairs);
  response.set_digest(digest.Digest());
  call.Respond(response);
}

void Format(const CopysetCall& call, HostedCopyset& hosted, const proto::FormatCopysetRequest& in) {
  const CopysetDescription& d = hosted.description;
  if (in.fs_id() == 0) return call.Finish({Code::kInvalid, "the file system id must not be 0"});
  std::optional<meta::Tenant> tenant;
  const proto::FormatCopysetRequest::Fork& fork = in.fork();
  if (hosted.IsTenant(FsId(in.fs_id()))) {
    if (in.header().fs_id() != in.fs_id() || in.header().fs_uuid().empty())
      return call.Finish({Code::kInvalid, "only the MDS can add a file system to this copyset"});
    tenant = {.fs = FsId(in.fs_id()), .uuid = in.header().fs_uuid(), .requires_token = in.requires_token()};
  }
  const auto layout = Layout::Make(in.block_size(), in.chunk_size());
  if (!layout) return call.Finish(layout.error());
  meta::SuperBlock super{.fs = FsId(in.fs_id()),
                         // A retry gets a new UUID, and therefore fails with kExists.
                         .name = in.fs_name(),
                         .uuid = *UuidBytes(NewUuid()),
                         .root = in.has_fork() ? InodeId(fork.hold().root_inode_id()) : kRootInode,
                         .chunk_size = layout->chunk_size,
                         .block_size = layout->block_size,
                         .created = Clock::System().Wall(),
                         .hash_seed = d.hash_seed,
                         .encrypted = in.encrypted(),
                         .original_fs = FsId(in.original_fs_id()),
                         .base = {FsId(fork.base_fs_id()), SnapshotId(fork.hold().snapshot_id()),
                                  FsId(fork.family_fs_id()), fork.hold().fork_number()}};
  // The other replicas receive the rules with their next heartbeat.
  if (Status s = hosted.group->leads() ? call.server.access().AddRules(fork.access()) : Status(); !s.ok())
    return call.Finish(s);
  std::vector<PartitionId> partitions;
  for (const uint32_t id : in.partition_id()) partitions.emplace_back(id);
  if (partitions.empty()) partitions.emplace_back(0);
  const auto set_limits = [call, fs = super.fs, root = super.root,
                           limits = meta::Quota{in.bytes(), in.inodes()}](const Status& s) {
    // Set the limits after kExists too, because an earlier attempt may have failed before this step.
    HostedCopyset* formatted = call.loop.Find(call.id);
    if (!limits.any() || formatted == nullptr || (!s.ok() && s.code() != Code::kExists))
      return call.Finish(s);
    formatted->copyset->SetQuota(fs, root, limits,
                                 [call, s](const Status& set) { call.Finish(set.ok() ? s : set); });
  };
  hosted.copyset->Format(super, partitions, in.root_uid(), in.root_gid(), set_limits, tenant, fork);
}

void DropFileSystem(const CopysetCall& call, HostedCopyset& hosted, const proto::DropFileSystemRequest& in) {
  const FsId fs(in.header().fs_id());
  if (!hosted.IsTenant(fs)) {
    return call.Finish(
        {Code::kInvalid, fmt::format("copyset {} is not shared; destroy it instead", hosted.description.id)});
  }
  hosted.tenant_mutations.erase(fs);
  hosted.copyset->DropTenant(fs, call.Finisher());
}

void SetLimits(const CopysetCall& call, HostedCopyset& hosted, const proto::SetLimitsRequest& in) {
  const FsId fs = FsOf(hosted, in.header());
  hosted.copyset->SetQuota(fs, SuperBlockOf(hosted, fs).root, {in.bytes(), in.inodes()}, call.Finisher());
}

void RequestHeartbeat(MetaServer& server, std::string_view, ReplyCallback reply) {
  server.RequestHeartbeat();
  reply({});
}

void TakeOverStore(const CopysetCall& call, HostedCopyset& hosted, const proto::TakeOverStoreRequest& in) {
  const FsId fs(in.fs_id());
  if (hosted.group->leads() && !hosted.copyset->file_systems().Contains(fs))
    return call.Finish(
        {Code::kNotFound, fmt::format("copyset {} does not hold file system {}", hosted.description.id, fs)});
  auto done = [call](Result<uint64_t> generation) {
    if (!generation) return call.Finish(generation.error());
    proto::TakeOverStoreResponse response;
    response.set_generation(*generation);
    call.Respond(response);
  };
  hosted.copyset->Mutate(
      fs, [observed = in.store_generation()](meta::Txn& txn) { return meta::TakeOverStore(txn, observed); },
      std::move(done));
}

void GetBacklog(const CopysetCall& call, HostedCopyset& hosted, const proto::GetBacklogRequest& in) {
  const meta::FsContext fs{.fs = FsId(in.fs_id())};
  const auto backlog = MeasureBacklog(meta::Reader(hosted.copyset->state_machine().view(), fs));
  if (!backlog) return call.Finish(backlog.error());
  proto::GetBacklogResponse response;
  response.set_leads(hosted.group->leads());
  response.set_freed_objects(backlog->freed_objects);
  response.set_unclaimed_accounts(backlog->unclaimed_accounts);
  response.set_fingerprint(backlog->fingerprint);
  const auto& saved = hosted.copyset->state_machine().version_index().saved();
  if (saved.contains(fs.fs)) response.set_saved_versions(saved.at(fs.fs).count);
  call.Respond(response);
}

constexpr auto kMethods = std::to_array<AdminMethod>({
    {1024, "CreateCopyset", true, &Run<proto::CreateCopysetRequest, &Create>},
    {1025, "GetCopysetStatus", false, &Run<proto::GetCopysetStatusRequest, &GetStatus, false>},
    {1026, "ListCopysets", false, &List},
    {1027, "ChangePeers", true, &Run<proto::ChangePeersRequest, &ChangePeers>},
    {1028, "TransferLeader", true, &Run<proto::TransferLeaderRequest, &Transfer>},
    {1029, "SnapshotCopyset", true, &Run<proto::SnapshotCopysetRequest, &Checkpoint>},
    {1030, "DestroyCopyset", true, &Run<proto::DestroyCopysetRequest, &Destroy>},
    {1031, "GetStateDigest", true, &Run<proto::GetStateDigestRequest, &Digest, false>},
    {1032, "FormatCopyset", true, &Run<proto::FormatCopysetRequest, &Format>},
    {1033, "DropFileSystem", true, &Run<proto::DropFileSystemRequest, &DropFileSystem>},
    {1040, "SetLimits", true, &Run<proto::SetLimitsRequest, &SetLimits>},
    {1050, "RequestHeartbeat", true, &RequestHeartbeat},
    {1060, "TakeOverStore", true, &Run<proto::TakeOverStoreRequest, &TakeOverStore>},
    {1070, "GetBacklog", true, &Run<proto::GetBacklogRequest, &GetBacklog, false>},
    {1080, "ScrubCopyset", true, &Run<proto::ScrubCopysetRequest, &Scrub, false>},
    {1081, "ListSessions", true, &ListSessions},
    {1082, "InspectInodes", true, &Run<proto::InspectInodesRequest, &ServeInspectInodes, false>},
    {1083, "InspectDirectory", true, &Run<proto::InspectDirectoryRequest, &ServeInspectDirectory, false>},
    {1084, "InspectRetention", true, &Run<proto::InspectRetentionRequest, &ServeInspectRetention, false>},
    {kSyncUsageMethod, "SyncUsage", true, &Run<proto::SyncUsageRequest, &ServeSyncUsage, false>},
});

}  // namespace

std::span<const AdminMethod> AdminMethods() {
  return kMethods;
}

const AdminMethod* FindAdminMethod(uint16_t number) {
  const auto it = std::ranges::find(kMethods, number, &AdminMethod::number);
  return it == kMethods.end() ? nullptr : &*it;
}

uint16_t MethodNumber(std::string_view name) {
  if (const MetaMethod* method = FindMetaMethod(name)) return method->number;
  const auto it = std::ranges::find(kMethods, name, &AdminMethod::name);
  CURVEFS_CHECK(it != kMethods.end());
  return it->number;
}

bool IsForAdministrators(uint16_t number) {
  const AdminMethod* method = FindAdminMethod(number);
  return (number & proto::kPeerCall) != 0 || (method != nullptr && method->admin_only);
}

}  // namespace curvefs::metaserver
