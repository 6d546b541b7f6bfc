// The claims with which maintenance services divide the file systems among themselves. See
// docs/design/cluster.md.
#include <optional>
#include <utility>

#include "common/net/token.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr int64_t kClaimSeconds = 15;
constexpr int64_t kObstacleSeconds = 7'200;  // A service that has declined tries again within this time.

// Returns null if the claim has expired. A clock that was set back also ends it.
const OpContext::MaintenanceClaim* FindClaim(const OpContext& context, uint32_t fs) {
  const auto found = context.maintenance.find(fs);
  if (found == context.maintenance.end()) return nullptr;
  const int64_t age = context.now_s() - found->second.renewed_s;
  const int64_t limit = found->second.status.worker().empty() ? kObstacleSeconds : kClaimSeconds;
  return age >= 0 && age <= limit ? &found->second : nullptr;
}

// Makes `hash` the only token of a maintenance service for the file system.
Status InstallServiceToken(StateTxn& txn, const OpContext& context, uint32_t fs, const std::string& hash) {
  if (hash.size() != net::kTokenHashBytes) return {Code::kInvalid, "the token hash must be a SHA-256 digest"};
  if (txn.state().Find<proto::FsToken>(RevokedTokenKey(fs, hash)) != nullptr)
    return {Code::kNotPermitted, "the token of this maintenance service has been revoked"};
  std::optional<proto::FsToken> previous;
  bool installed = false;
  txn.state().ForEach<proto::FsToken>(TokenPrefix(fs), [&](const proto::FsToken& token) {
    installed |= token.hash() == hash;
    if (token.hash() != hash && token.comment() == kServiceTokenComment) previous = token;
  });
  if (previous) RevokeToken(txn, *std::move(previous));
  if (installed) return {};
  proto::FsToken token;
  token.set_fs_id(fs);
  token.set_token_id(static_cast<uint32_t>(txn.NextIds(kTokenIds)));
  token.set_hash(hash);
  token.set_created_s(context.now_s());
  token.set_comment(std::string(kServiceTokenComment));
  txn.Put(std::move(token));
  return {};
}

}  // namespace

Status ClaimMaintenance(StateTxn& txn, OpContext& context, const proto::ClaimMaintenanceRequest& request,
                        proto::ClaimMaintenanceResponse* response) {
  RETURN_IF_ERROR(context.reports);  // Checked here because a rollback does not restore the claims.
  const uint32_t id = request.fs_id();
  const auto* fs = txn.state().FindFs(id);
  if (fs == nullptr || fs->state() != proto::FS_INITED) {
    context.maintenance.erase(id);
    return FsNotFound(id);
  }
  if (request.claimant() == 0 || request.status().ByteSizeLong() > kMaxText)
    return {Code::kInvalid, "a maintenance claim needs a claimant, and its status is limited to 4096 bytes"};
  if (const auto* claim = FindClaim(context, id);
      claim != nullptr && claim->claimant != request.claimant() && !claim->status.worker().empty())
    return {Code::kBusy, fmt::format("{} maintains '{}'", claim->status.worker(), fs->fs_name())};
  if (!request.status().worker().empty()) {
    if ((fs->has_fork() || fs->was_forked()) && !request.status().follows_schedules())
      return {Code::kUnsupportedVersion,
              "the file system is a fork or has been forked; upgrade this service"};
    if (!request.for_move()) RETURN_IF_ERROR(CheckNotInTransit(*fs));
    // A service that has not ended its claim may be frozen, and may still commit a compaction.
    if (const auto last = context.maintenance.find(id);
        request.for_move() && last != context.maintenance.end() && !last->second.for_move &&
        !last->second.status.worker().empty() &&
        context.now_s() - last->second.renewed_s <= kMaxCommitDelaySeconds)
      return {Code::kBusy, fmt::format("{} has not stopped maintaining '{}'; try again in ten minutes",
                                       last->second.status.worker(), fs->fs_name())};
    const proto::FsInfo& family = FamilyOf(txn.state(), *fs);
    if (auto keys = OpenReplicaKeys(context, family)) *response->mutable_replica_keys() = *std::move(keys);
    response->set_settings_digest(BackupSettingsDigest(txn.state(), *fs));
    if (auto keys = OpenMaintenanceKeys(context, family)) *response->mutable_s3_keys() = *std::move(keys);
    if (fs->require_token() && !request.token_hash().empty())
      RETURN_IF_ERROR(InstallServiceToken(txn, context, id, request.token_hash()));
  }
  context.maintenance[id] = {request.claimant(), request.status(), context.now_s(), request.for_move()};
  return {};
}

void FillStatus(const OpContext& context, proto::FsInfo* fs) {
  for (auto part = context.fork_usage.lower_bound({fs->fs_id(), 0});
       fs->has_fork() && part != context.fork_usage.end() && part->first.first == fs->fs_id(); ++part) {
    proto::ForkInfo& fork = *fs->mutable_fork();
    fork.set_added_bytes(fork.added_bytes() + part->second.fork_bytes());
    fork.set_added_inodes(fork.added_inodes() + part->second.fork_inodes());
  }
  const auto* claim = FindClaim(context, fs->fs_id());
  if (claim == nullptr) return;
  *fs->mutable_maintenance() = claim->status;
  if (!claim->status.obstacle().empty()) fs->mutable_maintenance()->clear_worker();  // A tentative claim.
}

}  // namespace curvefs::mds
