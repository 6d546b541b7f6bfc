#include "metaserver/process/admin_calls.h"

#include <algorithm>
#include <array>
#include <memory>
#include <random>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/hash.h"
#include "base/log.h"
#include "meta/keys.h"
#include "meta/ops/create.h"
#include "meta/store_generation.h"
#include "metaserver/process/server.h"
#include "metaserver/space.h"
#include "proto/copyset.pb.h"
#include "proto/meta_wire.h"
#include "proto/request_size.h"

namespace curvefs::metaserver {
namespace {

// What a call works on, once it is on the loop of its copyset.
struct Site {
  MetaServer& server;
  CopysetLoop& loop;
};

std::string Good() {
  return {};  // a response whose header says OK, and nothing else
}

std::string Outcome(MetaServer& server, const HeldCopyset* held, const Status& status) {
  if (status.ok()) return Good();
  if (status.code() != Code::kNotLeader || held == nullptr) return EncodeFailure(status, 0, "");
  const raft::ReplicaId leader = held->group->status().leader;
  return EncodeFailure(status, leader.value, leader ? server.AddressOf(leader) : std::string());
}

// The commands that can destroy or replace data. They must name the copyset by its UUIDs.
template <typename Request>
constexpr bool kRequiresUuids = std::is_same_v<Request, proto::CreateCopysetRequest> ||
                                std::is_same_v<Request, proto::FormatCopysetRequest> ||
                                std::is_same_v<Request, proto::ChangePeersRequest> ||
                                std::is_same_v<Request, proto::DestroyCopysetRequest>;

// Fails if this metaserver has a replica with the id in `header`, but of another copyset or file system.
Status CheckUuids(const CopysetLoop& loop, const proto::CopysetRequestHeader& header, bool required) {
  const CopysetDescription* here = loop.FindDescription(raft::GroupId(header.copyset_id()));
  const auto matches = [&](const std::string& named, const std::string& actual) {
    return named == actual || (named.empty() && !required);
  };
  if (here == nullptr ||
      (matches(header.copyset_uuid(), here->uuid) && matches(header.fs_uuid(), here->fs_uuid)))
    return {};
  return {Code::kNotPermitted,
          "copyset " + std::to_string(header.copyset_id()) + " on this metaserver has uuid '" + here->uuid +
              "' and belongs to file system '" + here->fs_uuid + "', but the command names '" +
              header.copyset_uuid() + "' and '" + header.fs_uuid() +
              "'; ids can be reused after an etcd restore, so check 'curvefs copyset list --json'"};
}

// Decodes, checks the term of office of a command, and goes on on the loop of the copyset. Questions say
// nothing about terms: mounts may ask them.
template <typename Request, void (*F)(Site, const Request&, Answer), bool is_command = true>
void Run(MetaServer& server, std::string_view bytes, Answer answer) {
  auto request = std::make_shared<Request>();
  if (Status s = proto::ParseRequest(bytes, request.get()); !s.ok()) return answer(EncodeFailure(s, 0, ""));
  if constexpr (is_command) {
    if (Status s = server.CheckOffice(request->header().office_term()); !s.ok())
      return answer(EncodeFailure(s, 0, ""));
  }
  CopysetLoop& loop = server.LoopFor(raft::GroupId(request->header().copyset_id()));
  loop.loop().Post([&server, &loop, request, answer = std::move(answer)]() mutable {
    if (Status s = CheckUuids(loop, request->header(), kRequiresUuids<Request>); !s.ok())
      return answer(EncodeFailure(s, 0, ""));
    F({server, loop}, *request, std::move(answer));
  });
}

// The same for a copyset that must be there.
template <typename Request, void (*F)(Site, HeldCopyset&, const Request&, Answer)>
void OnCopyset(Site site, const Request& request, Answer answer) {
  const raft::GroupId id(request.header().copyset_id());
  HeldCopyset* held = site.loop.Find(id);
  if (held == nullptr) {
    return answer(EncodeFailure(
        {Code::kNotFound, "copyset " + std::to_string(id.value) + " is not on this metaserver"}, 0, ""));
  }
  F(site, *held, request, std::move(answer));
}

void Create(Site site, const proto::CreateCopysetRequest& in, Answer answer) {
  CopysetDescription d{.id = raft::GroupId(in.header().copyset_id()),
                       .self = raft::ReplicaId(in.replica_id()),
                       .fs = FsId(in.fs_id()),
                       .hash_seed = in.hash_seed(),
                       .uuid = in.header().copyset_uuid(),
                       .fs_uuid = in.header().fs_uuid()};
  auto refuse = [&](std::string why) { answer(EncodeFailure({Code::kInvalid, std::move(why)}, 0, "")); };
  if (!d.id || !d.self || !d.fs) return refuse("a copyset, a replica and a file system have ids from 1 on");
  if (MetaserverOf(d.self) != site.server.id()) {
    return refuse("replica " + std::to_string(d.self.value) + " belongs to metaserver " +
                  std::to_string(MetaserverOf(d.self)) + ", and this is " + std::to_string(site.server.id()));
  }
  if (static_cast<size_t>(in.peer_size()) > raft::kMaxMembers) return refuse("too many replicas");
  for (const proto::CopysetPeer& peer : in.peer()) {
    if (MetaserverOf(raft::ReplicaId(peer.replica_id())) == 0 || peer.learner())
      return refuse("a copyset begins with voters, whose metaservers' ids are not 0");
    d.first.voters.emplace_back(peer.replica_id());
  }
  std::ranges::sort(d.first.voters);
  if (std::ranges::adjacent_find(d.first.voters) != d.first.voters.end())
    return refuse("a replica is named twice");
  if (!d.first.voters.empty() && !d.first.Contains(d.self))
    return refuse("this replica is not among the first");
  for (const proto::CopysetPeer& peer : in.peer())
    site.server.LearnAddress(raft::ReplicaId(peer.replica_id()), peer.address());
  if (Status s = site.server.access().Learn(in.access()); !s.ok()) return answer(EncodeFailure(s, 0, ""));
  site.loop.Create(d, [answer = std::move(answer)](const Status& s) {
    answer(s.ok() ? Good() : EncodeFailure(s, 0, ""));
  });
}

void Fill(MetaServer& server, const CopysetLoop& loop, const HeldCopyset& held, proto::CopysetStatus* out) {
  const raft::GroupStatus status = held.group->status();
  out->set_copyset_id(held.description.id.value);
  out->set_replica_id(status.self.value);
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
  out->set_snapshot(status.snapshot);
  for (const auto* list : {&status.members.voters, &status.members.learners}) {
    for (raft::ReplicaId replica : *list) {
      proto::CopysetPeer* peer = out->add_peer();
      peer->set_replica_id(replica.value);
      peer->set_address(server.AddressOf(replica));
      peer->set_learner(list == &status.members.learners);
    }
  }
  out->set_removed(status.removed);
  out->set_failure(ToWire(status.failure.code()));
  out->set_failure_message(status.failure.message());
  out->set_fs_id(held.description.fs.value);
  out->set_hash_seed(held.description.hash_seed);
  out->set_copyset_uuid(held.description.uuid);
  out->set_fs_uuid(held.description.fs_uuid);
  const kv::View& state = held.copyset->store();
  (void)ForEachPartition(state, [&](FsId fs, PartitionId partition) {  // as many as can be read
    if (fs == held.description.fs && meta::CheckHere(state, fs, partition).ok())
      out->add_partition_id(partition.value);
    return true;
  });
  out->set_pairs(held.copyset->store().stats().pairs);
  out->set_log_bytes(server.LogBytes(held.description.id));
  out->set_loop(static_cast<uint32_t>(loop.number()));
}

void GetStatus(Site site, HeldCopyset& held, const proto::GetCopysetStatusRequest&, Answer answer) {
  proto::GetCopysetStatusResponse response;
  Fill(site.server, site.loop, held, response.mutable_status());
  response.set_copied_directory_id(site.server.directory_copy_id());
  std::string value;
  if (held.copyset->store().Get(meta::SuperBlockKey(held.description.fs), &value).ok()) {
    const meta::SuperBlock super = meta::DecodeSuperBlock(value).value_or(meta::SuperBlock());
    response.set_super_uuid(super.uuid);
    response.set_store_generation(super.store_generation);
  }
  answer(response.SerializeAsString());
}

// From loop to loop, and the last one answers.
void List(MetaServer& server, std::string_view, Answer answer) {
  struct Walk {
    MetaServer& server;
    proto::ListCopysetsResponse response;
    Answer answer;
    void Visit(size_t number, std::shared_ptr<Walk> self) {
      CopysetLoop& loop = server.LoopAt(number);
      loop.loop().Post([this, number, &loop, self = std::move(self)]() mutable {
        for (const auto& [id, held] : loop.copysets()) Fill(server, loop, *held, response.add_status());
        for (const auto& [id, broken] : loop.broken()) {
          proto::CopysetStatus* out = response.add_status();
          out->set_copyset_id(id.value);
          out->set_replica_id(broken.description.self.value);
          out->set_fs_id(broken.description.fs.value);
          out->set_hash_seed(broken.description.hash_seed);
          out->set_copyset_uuid(broken.description.uuid);
          out->set_fs_uuid(broken.description.fs_uuid);
          out->set_failure(ToWire(broken.why.code()));
          out->set_failure_message(broken.why.message());
          out->set_loop(static_cast<uint32_t>(loop.number()));
        }
        if (number + 1 < server.loops()) return Visit(number + 1, std::move(self));
        answer(response.SerializeAsString());
      });
    }
  };
  auto walk = std::make_shared<Walk>(Walk{server, {}, std::move(answer)});
  walk->response.set_metaserver_id(static_cast<uint32_t>(server.id()));
  walk->response.set_loops(static_cast<uint32_t>(server.loops()));
  walk->Visit(0, walk);
}

void ChangePeers(Site site, HeldCopyset& held, const proto::ChangePeersRequest& in, Answer answer) {
  static constexpr raft::MemberChange::Kind kKinds[] = {raft::MemberChange::Kind::kAddLearner,
                                                        raft::MemberChange::Kind::kPromote,
                                                        raft::MemberChange::Kind::kRemove};
  const raft::ReplicaId replica(in.peer().replica_id());
  const auto kind = static_cast<size_t>(in.change());
  if (kind >= std::size(kKinds) || !replica)
    return answer(EncodeFailure({Code::kInvalid, "a change is of a kind, and of a replica"}, 0, ""));
  if (in.voters() != 0 && held.group->leads() && in.voters() != held.group->status().members.voters.size())
    return answer(EncodeFailure({Code::kBusy, "the members have changed since this was decided"}, 0, ""));
  site.server.LearnAddress(replica, in.peer().address());
  if (kKinds[kind] == raft::MemberChange::Kind::kAddLearner && site.server.AddressOf(replica).empty()) {
    return answer(
        EncodeFailure({Code::kInvalid, "it is not known where metaserver " +
                                           std::to_string(MetaserverOf(replica)) + " is: give its address"},
                      0, ""));
  }
  raft::MemberChange change{
      .kind = kKinds[kind], .replica = replica, .context = site.server.AddressOf(replica)};
  held.group->ChangeMembers(
      change, [site, id = held.description.id, answer = std::move(answer)](Result<raft::Index> index) {
        answer(Outcome(site.server, site.loop.Find(id), index ? Status() : index.error()));
      });
}

void Transfer(Site site, HeldCopyset& held, const proto::TransferLeaderRequest& in, Answer answer) {
  answer(Outcome(site.server, &held, held.group->TransferLeadership(raft::ReplicaId(in.replica_id()))));
}

void Snapshot(Site site, HeldCopyset& held, const proto::SnapshotCopysetRequest&, Answer answer) {
  held.group->SnapshotNow();
  answer(Outcome(site.server, &held, held.group->status().failure));
}

void Destroy(Site site, const proto::DestroyCopysetRequest& in, Answer answer) {
  const raft::GroupId id(in.header().copyset_id());
  const CopysetDescription* here = site.loop.FindDescription(id);
  if (here != nullptr && in.replica_id() != 0 && in.replica_id() != here->self.value) {
    return answer(EncodeFailure(
        {Code::kNotPermitted, "this metaserver has replica " + std::to_string(here->self.value) +
                                  " of copyset " + std::to_string(id.value) + ", not replica " +
                                  std::to_string(in.replica_id())},
        0, ""));
  }
  const HeldCopyset* held = site.loop.Find(id);
  const raft::GroupStatus status = held == nullptr ? raft::GroupStatus() : held->group->status();
  if (held != nullptr && !in.force() && !status.removed && status.failure.ok() &&
      status.members.Contains(status.self)) {
    return answer(
        EncodeFailure({Code::kBusy, "replica " + std::to_string(status.self.value) +
                                        " is a member of the copyset; remove it first, or use force"},
                      0, ""));
  }
  const Status destroyed = site.loop.Destroy(id);
  if (destroyed.ok())
    Log(LogLevel::kInfo, "destroyed a replica; 'curvefs copyset restore' can restore it for a day copyset=" +
                             std::to_string(id.value) + " uuid=" + in.header().copyset_uuid());
  answer(Outcome(site.server, nullptr, destroyed));
}

void Digest(Site, HeldCopyset& held, const proto::GetStateDigestRequest&, Answer answer) {
  const kv::KVStore& store = held.copyset->store();
  proto::GetStateDigestResponse response;
  Xxh3Stream digest;
  uint64_t pairs = 0;
  std::string lengths;
  // The upper end is above any key.
  const Status s =
      store.Scan("", std::string(kMaxKey, '\xff'), [&](std::string_view key, std::string_view value) {
        lengths.clear();
        PutLe<uint64_t>(&lengths, key.size());
        PutLe<uint64_t>(&lengths, value.size());
        for (std::string_view part : {std::string_view(lengths), key, value}) digest.Update(part);
        ++pairs;
        return true;
      });
  if (!s.ok()) return answer(EncodeFailure(s, 0, ""));
  response.set_applied(store.applied());
  response.set_pairs(pairs);
  response.set_digest(digest.Digest());
  answer(response.SerializeAsString());
}

// Another one for whoever asks again: that finds the first, and EXISTS.
std::string NewUuid() {
  std::random_device random;
  std::string uuid;
  while (uuid.size() < 16) PutLe<uint32_t>(&uuid, random());
  return uuid;
}

void Format(Site site, HeldCopyset& held, const proto::FormatCopysetRequest& in, Answer answer) {
  const CopysetDescription& d = held.description;
  if (in.fs_id() == 0) return answer(EncodeFailure({Code::kInvalid, "a file system without an id"}, 0, ""));
  const auto layout = Layout::Make(in.block_size(), in.chunk_size());
  if (!layout) return answer(EncodeFailure(layout.error(), 0, ""));
  meta::SuperBlock super{.fs = FsId(in.fs_id()),
                         .name = in.fs_name(),
                         .uuid = NewUuid(),
                         .root = kRootInode,
                         .chunk_size = layout->chunk_size,
                         .block_size = layout->block_size,
                         .created = Clock::System().Wall(),
                         .hash_seed = d.hash_seed,
                         .homes = true,
                         .encrypted = in.encrypted()};
  const uint32_t mode = in.root_mode() != 0 ? in.root_mode() : 0755;
  std::vector<PartitionId> partitions;
  for (const uint32_t id : in.partition_id()) partitions.emplace_back(id);
  if (partitions.empty()) partitions.emplace_back(0);
  auto done = [site, id = d.id, answer = std::move(answer)](const Status& s) {
    answer(Outcome(site.server, site.loop.Find(id), s));
  };
  held.copyset->Format(
      super, partitions, mode, in.root_uid(), in.root_gid(),
      [site, id = d.id, limits = meta::Quota{in.bytes(), in.inodes()}, done](const Status& s) {
        // EXISTS: perhaps what was missing are the limits.
        HeldCopyset* formatted = site.loop.Find(id);
        if (!limits.any() || formatted == nullptr || (!s.ok() && s.code() != Code::kExists)) return done(s);
        formatted->copyset->SetQuota(formatted->description.fs, kRootInode, limits,
                                     [done, s](const Status& set) { done(set.ok() ? s : set); });
      });
}

void SetLimits(Site site, HeldCopyset& held, const proto::SetLimitsRequest& in, Answer answer) {
  held.copyset->SetQuota(held.description.fs, kRootInode, {in.bytes(), in.inodes()},
                         [site, id = held.description.id, answer = std::move(answer)](const Status& s) {
                           answer(Outcome(site.server, site.loop.Find(id), s));
                         });
}

void RequestHeartbeat(MetaServer& server, std::string_view, Answer answer) {
  server.RequestHeartbeat();
  answer(Good());
}

void TakeOverStore(Site site, HeldCopyset& held, const proto::TakeOverStoreRequest& in, Answer answer) {
  const FsId fs(in.fs_id());
  if (held.group->leads() && !held.copyset->Holds(fs)) {
    const Status missing(Code::kNotFound,
                         "the copyset does not hold file system " + std::to_string(fs.value));
    return answer(EncodeFailure(missing, 0, ""));
  }
  auto done = [site, id = held.description.id, answer = std::move(answer)](Result<uint64_t> generation) {
    if (!generation) return answer(Outcome(site.server, site.loop.Find(id), generation.error()));
    proto::TakeOverStoreResponse response;
    response.set_generation(*generation);
    answer(response.SerializeAsString());
  };
  held.copyset->Change(
      fs, [observed = in.store_generation()](meta::Txn& txn) { return meta::TakeOverStore(txn, observed); },
      std::move(done));
}

template <typename Request, void (*F)(Site, HeldCopyset&, const Request&, Answer), bool is_command = true>
constexpr auto kOnCopyset = &Run<Request, &OnCopyset<Request, F>, is_command>;

constexpr auto kMethods = std::to_array<AdminMethod>({
    {1024, "CreateCopyset", true, &Run<proto::CreateCopysetRequest, &Create>},
    {1025, "GetCopysetStatus", false, kOnCopyset<proto::GetCopysetStatusRequest, &GetStatus, false>},
    {1026, "ListCopysets", false, &List},
    {1027, "ChangePeers", true, kOnCopyset<proto::ChangePeersRequest, &ChangePeers>},
    {1028, "TransferLeader", true, kOnCopyset<proto::TransferLeaderRequest, &Transfer>},
    {1029, "SnapshotCopyset", true, kOnCopyset<proto::SnapshotCopysetRequest, &Snapshot>},
    {1030, "DestroyCopyset", true, &Run<proto::DestroyCopysetRequest, &Destroy>},
    {1031, "GetStateDigest", true, kOnCopyset<proto::GetStateDigestRequest, &Digest, false>},
    {1032, "FormatCopyset", true, kOnCopyset<proto::FormatCopysetRequest, &Format>},
    {1040, "SetLimits", true, kOnCopyset<proto::SetLimitsRequest, &SetLimits>},
    {1050, "RequestHeartbeat", true, &RequestHeartbeat},
    {1060, "TakeOverStore", true, kOnCopyset<proto::TakeOverStoreRequest, &TakeOverStore>},
});

}  // namespace

std::span<const AdminMethod> AdminMethods() {
  return kMethods;
}

const AdminMethod* FindAdminMethod(uint16_t number) {
  static_assert(std::ranges::is_sorted(kMethods, {}, &AdminMethod::number));
  auto it = std::ranges::lower_bound(kMethods, number, {}, &AdminMethod::number);
  return it == kMethods.end() || it->number != number ? nullptr : &*it;
}

bool IsForAdministrators(uint16_t number) {
  const AdminMethod* method = FindAdminMethod(number);
  return method != nullptr && method->changes;
}

}  // namespace curvefs::metaserver
