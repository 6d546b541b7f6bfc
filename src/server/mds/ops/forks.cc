// The creation, the expiry and the deletion of forks. See docs/design/snapshots.md.
#include <algorithm>

#include "common/base/fork_objects.h"
#include "common/base/gcm.h"
#include "common/base/log.h"
#include "common/net/token.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/shared_numbers.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

using Private = proto::ForkInfo::Private;

constexpr size_t kMaxForkPartitions = 80;  // Their rows must fit into one transaction.
constexpr uint64_t kMaxTtlSeconds = uint64_t{3650} * 86'400;
// A mount may have protected the original beyond its expiry. The operator needs time to mount the copy.
constexpr int64_t kMinRestoredLifetimeSeconds = 86'400;

Status CheckForkable(const State& state, const OpContext& context, const proto::FsInfo& base) {
  if (base.has_volume())
    return {Code::kNotSupported, "a file system on a volume cannot be forked; use 'curvefs clone'"};
  if (!context.without_forks.empty())
    return {Code::kNotSupported,
            fmt::format("metaserver {} runs version 0.1.0, which has no forks; upgrade it first",
                        *context.without_forks.begin())};
  for (const auto& [fs, claim] : context.maintenance) {
    if (!claim.status.worker().empty() && !claim.status.follows_schedules() && fs == base.fs_id() &&
        context.now_s() - claim.renewed_s < kMaxCommitDelaySeconds)
      return {Code::kNotSupported,
              claim.status.worker() + " runs version 0.1.0, which has no forks; upgrade it first"};
  }
  if (LineageOf(state, base).size() > proto::kMaxForkDepth)
    return {Code::kNoSpace,
            fmt::format("forks can be nested at most {} deep; copy the files into a new file system",
                        proto::kMaxForkDepth)};
  if (state.Count<proto::Partition>(PartitionPrefix(base.fs_id())) > kMaxForkPartitions)
    return {Code::kNotSupported,
            fmt::format("a file system with more than {} partitions cannot be forked", kMaxForkPartitions)};
  return {};
}

// Checks the limits on the number of forks, and gives the fork a number unless it has one.
Status AdmitToFamily(const State& state, OpContext& context, proto::ForkInfo* fork) {
  std::set<uint32_t> numbers;
  size_t of_account = 0;
  const uint32_t account = fork->private_info().account();
  for (const auto& [key, other] : state.All<proto::FsInfo>()) {
    if (other.fork().family_fs_id() != fork->family_fs_id()) continue;
    numbers.insert(other.fork().number());
    of_account += account != 0 && other.fork().private_info().account() == account &&
                  other.state() != proto::FS_DELETING;
  }
  if (fork->number() != 0)
    return numbers.contains(fork->number()) || fork->number() > kMaxForkNumber
               ? Status(Code::kExists, "the fork has already been restored")
               : Status();
  if (of_account >= proto::kMaxForksPerTenant)
    return {Code::kNoSpace, fmt::format("the token has reached its limit of {} forks; delete some",
                                        proto::kMaxForksPerTenant)};
  // The rest is reserved, because deleted forks count until their data is gone, and a tenant can make many.
  if (numbers.size() >= proto::kMaxForksPerFamily / (account != 0 ? 2 : 1))
    return {Code::kNoSpace, fmt::format("the file system has reached its limit of {} forks, including those "
                                        "whose data is still being deleted; see 'curvefs fork list'",
                                        numbers.size())};
  auto number = static_cast<uint32_t>(context.random() % kMaxForkNumber) + 1;
  while (numbers.contains(number)) number = number % kMaxForkNumber + 1;
  fork->set_number(number);
  fork->set_tag(static_cast<uint32_t>(context.random()) | 1);
  return {};
}

Result<proto::ForkInfo> DescribeFork(OpContext& context, const proto::CreateForkRequest& request,
                                     const proto::FsInfo& base, const proto::FsToken* creator) {
  proto::ForkInfo fork = request.restored();
  Private& info = *fork.mutable_private_info();
  if (!request.has_restored()) {
    fork.set_created_s(context.now_s());
    if (request.ttl_s() != 0) fork.set_expires_s(context.now_s() + static_cast<int64_t>(request.ttl_s()));
    const Private& of_base = base.fork().private_info();
    if (creator != nullptr) info.set_creator_hash(creator->hash());
    if (!IsUnrestricted(creator))
      info.set_account(of_base.account() != 0 ? of_base.account() : creator->token_id());
    info.set_token_hash(request.token_hash());
    info.set_read_only_keys(of_base.read_only_keys() || (creator != nullptr && creator->read_only()));
    info.set_path(request.path());
  } else if (fork.expires_s() != 0) {
    fork.set_expires_s(std::max(fork.expires_s(), context.now_s() + kMinRestoredLifetimeSeconds));
  }
  if (creator != nullptr && creator->confined()) {
    if (creator->subdir() != "/" && !(request.path() + "/").starts_with(creator->subdir() + "/"))
      return Fail(Code::kAccessDenied, "the source is outside the token's directory");
    *info.mutable_grant() = request.grant();
  }
  fork.set_base_fs_id(base.fs_id());
  fork.set_family_fs_id(base.has_fork() ? base.fork().family_fs_id() : base.fs_id());
  fork.set_snapshot_id(request.snapshot_id());
  info.set_needs_unsealed_cut(request.needs_unsealed_cut());
  ASSIGN_OR_RETURN(const DataKey secret, DataKey::Random());
  info.set_secret(std::string(secret.view()));
  return fork;
}

proto::FsInfo NewForkRecord(const State& state, const proto::CreateForkRequest& request,
                            const proto::FsInfo& base, const proto::FsToken* creator) {
  const proto::FsInfo& family = FamilyOf(state, base);
  proto::FsInfo fs;
  fs.set_fs_name(request.fs_name());
  fs.set_uuid(request.uuid());
  fs.set_root_inode_id(request.root_inode_id());
  fs.set_block_size(base.block_size());
  fs.set_chunk_size(base.chunk_size());
  fs.set_require_token(base.require_token());
  fs.set_trash_s(base.trash_s());
  fs.set_incremental_backups(true);
  family.has_s3() ? (void)fs.mutable_s3() : fs.set_directory(family.directory());
  if (family.has_codes()) fs.mutable_codes()->set_encrypted_with(family.codes().encrypted_with());
  fs.mutable_origin()->set_uuid(family.has_origin() ? family.origin().uuid() : family.uuid());
  fs.mutable_origin()->set_fs_id(family.has_origin() ? family.origin().fs_id() : family.fs_id());
  fs.mutable_origin()->set_hash_seed(state.FindRootCopyset(base.fs_id())->hash_seed());
  if (request.has_restored()) *fs.mutable_restoring() = request.restoring();
  const auto lowest = [&](uint64_t wanted, uint64_t granted, uint64_t of_base) {
    for (const uint64_t limit : {granted, of_base}) {
      if (!IsUnrestricted(creator) && limit != 0 && (wanted == 0 || limit < wanted)) wanted = limit;
    }
    return wanted;
  };
  fs.set_capacity(lowest(request.capacity(), request.grant().bytes(), base.capacity()));
  fs.set_inodes(lowest(request.inodes(), request.grant().inodes(), base.inodes()));
  return fs;
}

// The token allows no more than the creator's, except that it can write.
proto::FsToken FirstTokenOf(const proto::FsInfo& fs, const proto::FsToken& creator) {
  proto::FsToken token;
  token.set_fs_id(fs.fs_id());
  token.set_expires_s(creator.expires_s());
  // A restore finds its temporary token by this comment (admin::kRestoreTokenComment), and revokes it.
  token.set_comment(fs.has_restoring() ? "created by a restore" : "created with the fork");
  token.set_confined(!fs.has_restoring() &&
                     (!IsUnrestricted(&creator) || fs.root_inode_id() != kRootInode.value));
  if (token.confined()) token.set_subdir("/");
  token.set_serves_cache(creator.serves_cache() && !token.confined());
  if (creator.has_squash()) *token.mutable_squash() = creator.squash();
  return token;
}

// The name is free at once. The record remains until the copysets have dropped the fork and its objects are
// gone.
void MarkDeleted(StateTxn& txn, proto::FsInfo fs) {
  fs.set_data_left(fs.state() == proto::FS_INITED && !fs.has_restoring());
  fs.set_state(proto::FS_DELETING);
  fs.set_fs_name(fmt::format("{}:deleted-{}", fs.fs_name(), fs.fs_id()));
  txn.Put(std::move(fs));
}

bool MayDelete(const State& state, const OpContext& context, const proto::FsInfo& fork,
               const std::string& secret) {
  const Private& info = fork.fork().private_info();
  for (const proto::FsInfo* fs : LineageOf(state, fork)) {
    const auto token = CheckToken(state, *fs, secret, context.now_s());
    if (!token) continue;
    if (fs != &fork && IsUnrestricted(*token)) return true;
    if (*token != nullptr && fork.state() != proto::FS_DELETING &&
        ((*token)->hash() == info.creator_hash() || (*token)->hash() == info.token_hash()))
      return true;
  }
  return false;
}

}  // namespace

const proto::FsInfo& FamilyOf(const State& state, const proto::FsInfo& fs) {
  const proto::FsInfo* family = fs.has_fork() ? state.FindFs(fs.fork().family_fs_id()) : nullptr;
  return family != nullptr ? *family : fs;
}

std::vector<const proto::FsInfo*> LineageOf(const State& state, const proto::FsInfo& fs) {
  std::vector<const proto::FsInfo*> lineage;
  for (const proto::FsInfo* at = &fs; at != nullptr;
       at = at->has_fork() ? state.FindFs(at->fork().base_fs_id()) : nullptr)
    lineage.push_back(at);
  // The base of a deleted fork may be gone.
  if (const proto::FsInfo* family = &FamilyOf(state, fs); lineage.back() != family) lineage.push_back(family);
  return lineage;
}

std::vector<const proto::FsInfo*> ForksOf(const State& state, const proto::FsInfo& fs) {
  std::vector<const proto::FsInfo*> forks;
  for (const auto& [key, other] : state.All<proto::FsInfo>()) {
    if (other.has_fork() && other.fork().base_fs_id() == fs.fs_id() && other.state() != proto::FS_DELETING)
      forks.push_back(&other);
  }
  return forks;
}

proto::FsInfo WithFamilySettings(const State& state, const proto::FsInfo& fs) {
  if (!fs.has_fork()) return fs;
  const proto::FsInfo& family = FamilyOf(state, fs);
  proto::FsInfo merged = fs;
  family.has_s3() ? merged.mutable_s3()->CopyFrom(family.s3()) : merged.set_directory(family.directory());
  if (family.has_codes()) *merged.mutable_codes() = family.codes();
  if (family.has_replica()) *merged.mutable_replica() = family.replica();
  if (family.has_s3_keys()) *merged.mutable_s3_keys() = family.s3_keys();
  if (family.has_s3_read_keys()) *merged.mutable_s3_read_keys() = family.s3_read_keys();
  if (family.has_s3_maintenance_keys()) *merged.mutable_s3_maintenance_keys() = family.s3_maintenance_keys();
  if (family.has_recovery_key()) *merged.mutable_recovery_key() = family.recovery_key();
  return merged;
}

Status CheckNotFork(const State& state, const proto::FsInfo& fs, std::string_view setting) {
  if (!fs.has_fork()) return {};
  return {Code::kInvalid, fmt::format("'{0}' is a fork and uses the {1} of '{2}'; run the command for '{2}'",
                                      fs.fs_name(), setting, FamilyOf(state, fs).fs_name())};
}

Status CreateFork(StateTxn& txn, OpContext& context, const proto::CreateForkRequest& request,
                  proto::CreateForkResponse* response) {
  RETURN_IF_ERROR(context.reports);  // The state may be a restored backup that lacks a revocation.
  const State& state = txn.state();
  const proto::FsInfo* base = state.FindFs(request.base_fs_id());
  if (base == nullptr || base->state() != proto::FS_INITED) return FsNotFound(request.base_fs_id());
  ASSIGN_OR_RETURN(const proto::FsToken* creator, CheckToken(state, *base, request.token(), context.now_s()));
  RETURN_IF_ERROR(CheckFsName(request.fs_name()));
  if (request.uuid().empty() || request.snapshot_id() == 0 || request.root_inode_id() == 0 ||
      request.ByteSizeLong() > 2 * kMaxText || request.uuid().size() > kMaxFsName ||
      request.ttl_s() > kMaxTtlSeconds ||
      request.token_hash().size() != (creator != nullptr ? net::kTokenHashBytes : 0))
    return {Code::kInvalid, "the description of the fork is incomplete, or its path or lifetime is too long"};
  if (!request.has_restored() || !IsUnrestricted(creator)) RETURN_IF_ERROR(CheckNotInTransit(*base));
  if (request.has_restored() && !base->has_restoring())
    return {Code::kInvalid, "a fork can only be restored together with its base"};
  if (const auto* same = FindFs(state, request.fs_name());
      same != nullptr && same->uuid() == request.uuid() && same->fork().base_fs_id() == base->fs_id()) {
    response->set_fs_id(same->fs_id());
    return {};
  }
  RETURN_IF_ERROR(CheckFsIsNew(state, request.fs_name(), request.uuid()));
  RETURN_IF_ERROR(CheckForkable(state, context, *base));
  proto::FsInfo fs = NewForkRecord(state, request, *base, creator);
  ASSIGN_OR_RETURN(*fs.mutable_fork(), DescribeFork(context, request, *base, creator));
  RETURN_IF_ERROR(AdmitToFamily(state, context, fs.mutable_fork()));
  // An earlier fork with this number may have left objects in caches.
  fs.mutable_fork()->mutable_private_info()->set_first_object_id(FirstDataIdOfFork(fs.fork().number()).value +
                                                                 context.random() % (kDataIdsPerFork / 4));
  fs.set_fs_id(static_cast<uint32_t>(txn.NextIds(kFsIds)));
  std::vector<proto::Partition> partitions;
  state.ForEach<proto::Partition>(PartitionPrefix(base->fs_id()), [&](const proto::Partition& partition) {
    if (partition.formatted()) partitions.push_back(partition);
  });
  for (proto::Partition& partition : partitions) {
    partition.set_fs_id(fs.fs_id());
    partition.clear_formatted();
    txn.Put(partition);
  }
  SkipIds(txn, PartitionIds(fs.fs_id()), state.ValueOf(PartitionIds(base->fs_id())));
  if (creator != nullptr) {
    proto::FsToken token = FirstTokenOf(fs, *creator);
    token.set_token_id(static_cast<uint32_t>(txn.NextIds(kTokenIds)));
    token.set_hash(request.token_hash());
    token.set_created_s(context.now_s());
    txn.Put(std::move(token));
  }
  proto::Mountpoint writer;
  writer.set_fs_id(base->fs_id());
  writer.set_token_id(creator != nullptr ? creator->token_id() : 0);
  RETURN_IF_ERROR(CheckRate(context, writer, txn.size(), txn.bytes() + fs.ByteSizeLong()));
  // Only backups in the incremental format contain the snapshots that forks lie over.
  txn.Update(&FamilyOf(state, *base), [](proto::FsInfo& family) {
    family.set_was_forked(true);
    family.set_incremental_backups(true);
  });
  response->set_fs_id(fs.fs_id());
  txn.Put(std::move(fs));
  return {};
}

Status DeleteFork(StateTxn& txn, const OpContext& context, const proto::DeleteForkRequest& request,
                  bool administrator) {
  RETURN_IF_ERROR(context.reports);
  const auto& all = txn.state().All<proto::FsInfo>();
  const auto found = std::ranges::find_if(all, [&](const auto& row) {
    const proto::FsInfo& fs = row.second;
    return fs.fs_name() == request.fs_name() && (request.uuid().empty() || fs.uuid() == request.uuid()) &&
           (fs.state() == proto::FS_DELETING) == request.objects_deleted();
  });
  if (found == all.end())
    return {Code::kNotFound, "there is no fork '" + request.fs_name() + "'; see 'curvefs fork list'"};
  const proto::FsInfo& fs = found->second;
  if (!fs.has_fork())
    return {Code::kInvalid, fmt::format("'{}' is not a fork; see 'curvefs help fs delete'", fs.fs_name())};
  if (!administrator && !MayDelete(txn.state(), context, fs, request.token()))
    return {Code::kNotPermitted,
            fmt::format("only the creator of '{}' or an administrator may delete it", fs.fs_name())};
  if (request.objects_deleted()) return txn.Update(&fs, [](auto& row) { row.clear_data_left(); }), Status();
  RETURN_IF_ERROR(CheckDeletable(txn.state(), fs));
  MarkDeleted(txn, fs);
  return {};
}

Status AbandonFork(StateTxn& txn, uint32_t id, const Status& reason) {
  const proto::FsInfo* found = txn.state().FindFs(id);
  if (found == nullptr || found->state() != proto::FS_NEW) return Code::kNotFound;
  proto::FsInfo fs = *found;
  fs.mutable_fork()->set_failure(reason.message());
  fs.mutable_fork()->set_failure_code(ToWire(reason.code()));
  MarkDeleted(txn, std::move(fs));
  return {};
}

Status ExpireForks(StateTxn& txn, OpContext& context) {
  constexpr size_t kMaxRows = 60;
  const State& state = txn.state();
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (!fs.has_fork() || fs.state() == proto::FS_DELETING || FamilyOf(state, fs).has_restoring()) continue;
    const Private& info = fs.fork().private_info();
    if (fs.fork().expires_s() != 0 && context.now_s() >= fs.fork().expires_s() && txn.size() < kMaxRows &&
        CheckDeletable(state, fs).ok()) {
      context.record_event("fs", FormatLogLine("deleted a fork that had expired", {{"fs", fs.fs_name()}}),
                           false);
      MarkDeleted(txn, fs);
    } else if (!info.creator_hash().empty() &&
               FindToken(state, fs.fork().base_fs_id(), info.creator_hash()) == nullptr) {
      const proto::FsToken* token = FindToken(state, fs.fs_id(), info.token_hash());
      // RevokeToken also removes the token's mounts.
      if (token != nullptr &&
          (txn.size() == 0 ||
           txn.size() + state.Count<proto::Mountpoint>(MountPrefix(fs.fs_id())) < kMaxRows))
        RevokeToken(txn, *token);
    }
  }
  return {};
}

}  // namespace curvefs::mds
