#include "server/mds/schedule/copyset_provisioner.h"

#include <algorithm>
#include <map>
#include <utility>

#include "common/base/log.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxLoggedFailures = 1000;

void FillFork(const State& state, const proto::FsInfo& fs, proto::FormatCopysetRequest::Fork* out) {
  const proto::ForkInfo& fork = fs.fork();
  const proto::ForkInfo::Private& info = fork.private_info();
  out->set_base_fs_id(fork.base_fs_id());
  out->set_family_fs_id(fork.family_fs_id());
  out->mutable_hold()->set_snapshot_id(fork.snapshot_id());
  out->mutable_hold()->set_root_inode_id(fs.root_inode_id());
  out->mutable_hold()->set_fork_number(fork.number());
  out->mutable_hold()->set_fork_tag(fork.tag());
  out->set_is_new(fs.state() == proto::FS_NEW);
  out->set_needs_unsealed_cut(info.needs_unsealed_cut());
  out->set_secret(info.secret());
  out->set_first_object_id(info.first_object_id());
  if (info.has_grant()) *out->mutable_grant() = info.grant();
  out->set_creator_hash(info.creator_hash());
  FillAccess(state, fs.fs_id(), out->mutable_access());
}

}  // namespace

Plans PlansOf(const State& state) {
  Plans plans;
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    if (copyset.state() != proto::COPYSET_PLANNED) continue;
    const auto* fs = state.FindFs(copyset.fs_id());
    if (fs == nullptr || !fs->incomplete()) plans.copysets.push_back(copyset);
  }
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.state() == proto::FS_DELETING || fs.incomplete()) continue;
    const auto* first = state.FindRootCopyset(fs.fs_id());
    if (first == nullptr) continue;
    std::map<uint32_t, std::vector<uint32_t>> missing;
    state.ForEach<proto::Partition>(PartitionPrefix(fs.fs_id()), [&](const proto::Partition& partition) {
      if (!partition.formatted()) missing[partition.copyset_id()].push_back(partition.partition_id());
    });
    for (auto& [id, partitions] : missing) {
      const auto* copyset = state.FindCopyset(id);
      if (copyset == nullptr || copyset->state() != proto::COPYSET_READY ||
          copyset->hash_seed() != first->hash_seed())
        continue;
      plans.formats.push_back({fs, *copyset, std::move(partitions)});
    }
  }
  return plans;
}

CopysetProvisioner::CopysetProvisioner(Loop& loop, const State& state, Metaservers& metaservers,
                                       uint64_t epoch, MutateFn mutate, std::function<bool()> may_provision,
                                       std::function<void()> announce)
    : loop_(loop),
      state_(state),
      metaservers_(metaservers),
      epoch_(epoch),
      mutate_(std::move(mutate)),
      may_provision_(std::move(may_provision)),
      announce_(std::move(announce)) {
  ScanPeriodically();
}

void CopysetProvisioner::ScanPeriodically() {
  Scan();
  loop_.After(kScanInterval, alive_.Guard([this] { ScanPeriodically(); }));
}

// The record of a plan may not be durable yet. If it were lost, nothing would ever drop what the metaservers
// have created.
void CopysetProvisioner::Scan() {
  const auto when_durable = [this](auto done) {
    mutate_([](StateTxn&, OpContext&) { return Status(); }, alive_.Guard(std::move(done)));
  };
  const Plans plans = may_provision_() ? PlansOf(state_) : Plans();
  for (const proto::Copyset& copyset : plans.copysets) {
    if (copysets_.size() >= kMaxConcurrent) break;
    if (!copysets_.insert(copyset.copyset_id()).second) continue;
    when_durable([this, copyset](const Status& s) {
      // The copyset may have been deleted or placed elsewhere in the meantime.
      const proto::Copyset* current = s.ok() ? state_.FindCopyset(copyset.copyset_id()) : nullptr;
      if (current != nullptr && current->SerializeAsString() == copyset.SerializeAsString())
        return CreateCopyset(copyset);
      copysets_.erase(copyset.copyset_id());
    });
  }
  for (const Plans::Format& format : plans.formats) {
    const std::pair id(format.copyset.copyset_id(), format.fs.fs_id());
    if (!formats_.insert(id).second) continue;
    when_durable([this, format, id](const Status& s) {
      const proto::FsInfo* fs = s.ok() ? state_.FindFs(id.second) : nullptr;
      fs != nullptr && fs->state() != proto::FS_DELETING ? Format(format, 0) : (void)formats_.erase(id);
    });
  }
}

std::string CopysetProvisioner::GrpcAddress(const proto::CopysetPeer& peer) const {
  const auto* metaserver = state_.FindHost(peer.replica_id());
  return metaserver == nullptr ? "" : metaserver->grpc_address();
}

void CopysetProvisioner::CreateCopyset(const proto::Copyset& copyset) {
  struct Round {
    int left = 0;
    Status status;
  };
  const uint32_t id = copyset.copyset_id();
  auto round = std::make_shared<Round>(Round{copyset.peer_size(), {}});
  auto one = alive_.Guard([=, this](Status s) {
    if (!s.ok() && s.code() != Code::kExists) round->status = std::move(s);
    if (--round->left > 0) return;
    if (!round->status.ok()) {
      if (logged_.size() > kMaxLoggedFailures) logged_.clear();
      if (logged_.insert(fmt::format("{} {}", id, round->status)).second)
        LogWarning("failed to create a copyset; retrying", {{"copyset", id}, {"error", round->status}});
      copysets_.erase(id);  // The next scan retries.
      return;
    }
    mutate_(
        [id](StateTxn& txn, OpContext&) -> Status {
          const auto ready = [](auto& row) { row.set_state(proto::COPYSET_READY); };
          return txn.Update(txn.state().FindCopyset(id), ready) ? Code::kOk : Code::kNotFound;
        },
        alive_.Guard([this, id](const Status&) { copysets_.erase(id); }));
  });
  proto::CreateCopysetRequest request;
  FillHeader(copyset, CommandEpoch(state_, epoch_), request.mutable_header());
  FillAccess(state_, copyset.fs_id(), request.mutable_access());
  request.set_fs_id(copyset.fs_id());
  request.set_hash_seed(copyset.hash_seed());
  *request.mutable_peer() = copyset.peer();
  for (const auto& peer : copyset.peer()) {
    const std::string address = GrpcAddress(peer);
    if (address.empty()) {
      loop_.Post([one, replica = peer.replica_id()]() mutable {
        one(Status(Code::kUnavailable, fmt::format("metaserver {} has not registered a gRPC address",
                                                   static_cast<uint32_t>(replica))));
      });
      continue;
    }
    request.set_replica_id(peer.replica_id());
    metaservers_.Create(address, request, one);
  }
}

// Tries one replica after another until it finds the leader.
void CopysetProvisioner::Format(const Plans::Format& plan, int peer) {
  const std::pair id(plan.copyset.copyset_id(), plan.fs.fs_id());
  if (peer >= plan.copyset.peer_size()) {
    formats_.erase(id);  // The next scan retries.
    return;
  }
  proto::FormatCopysetRequest request;
  FillHeader(plan.copyset, CommandEpoch(state_, epoch_), request.mutable_header());
  request.mutable_header()->set_fs_id(plan.fs.fs_id());
  request.mutable_header()->set_fs_uuid(plan.fs.uuid());
  request.set_fs_id(plan.fs.fs_id());
  request.set_requires_token(plan.fs.require_token());
  request.set_fs_name(plan.fs.fs_name());
  request.set_root_uid(plan.fs.root_uid());
  request.set_root_gid(plan.fs.root_gid());
  request.set_block_size(plan.fs.block_size());
  request.set_chunk_size(plan.fs.chunk_size());
  request.set_original_fs_id(plan.fs.origin().fs_id());
  request.set_encrypted(!plan.fs.codes().encrypted_with().empty());
  for (const uint32_t partition : plan.partitions) request.add_partition_id(partition);
  if (plan.fs.has_fork()) FillFork(state_, plan.fs, request.mutable_fork());
  if (std::ranges::count(plan.partitions, PartitionOf(InodeId(plan.fs.root_inode_id())).value) > 0) {
    request.set_bytes(plan.fs.capacity());
    request.set_inodes(plan.fs.inodes());
  }
  metaservers_.Format(GrpcAddress(plan.copyset.peer(peer)), request, alive_.Guard([=, this](const Status& s) {
    const bool rejected =
        plan.fs.has_fork() &&
        (s.code() == Code::kStale || s.code() == Code::kNotDirectory || s.code() == Code::kAccessDenied);
    // kExists means that an earlier attempt succeeded and its reply was lost.
    if (!s.ok() && s.code() != Code::kExists && !rejected) return Format(plan, peer + 1);
    bool completes_fork = false;
    const auto record = [&, fs = plan.fs.fs_id()](StateTxn& txn, OpContext&) -> Status {
      if (rejected) return AbandonFork(txn, fs, s);
      RETURN_IF_ERROR(MarkPartitionsFormatted(txn, fs, plan.partitions));
      completes_fork = plan.fs.has_fork() && txn.state().FindFs(fs)->state() == proto::FS_INITED;
      return {};
    };
    mutate_(record, alive_.Guard([this, id](const Status&) { formats_.erase(id); }));
    if (completes_fork) announce_();
  }));
}

}  // namespace curvefs::mds
