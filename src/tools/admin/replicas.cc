#include "tools/admin/replicas.h"

#include <algorithm>
#include <atomic>
#include <filesystem>
#include <random>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::admin {
namespace {

// Returns whether two URLs may lead to the same store. Different endpoints can do so too.
bool MayBeSameStore(const std::string& a, const std::string& b) {
  std::error_code error;
  const size_t prefix = fs::kDirectoryData.size();
  return a == b || (a.starts_with(fs::kDirectoryData) && b.starts_with(fs::kDirectoryData) &&
                    std::filesystem::equivalent(a.substr(prefix), b.substr(prefix), error));
}

// Stands for metadata that are newer than any store, and notes the generation of the store.
struct NewestMetadata final : fs::MetadataGeneration {
  Result<State> Advance(uint64_t store_generation, uint32_t, bool) override {
    seen = store_generation;
    return State{.generation = UINT64_MAX};
  }
  Result<State> TakeOver(uint64_t) override { return Fail(Code::kNotSupported); }
  std::string name() const override { return "the file system"; }
  std::atomic<uint64_t> seen = 0;
};

// A store with the file system's marker may be its data store, or belong to a restored copy. Unless it is
// empty, it must be marked as a replica, and the file system must already have one.
Status CheckUsableAsReplica(proto::BackupSettings settings, const fs::ObjectsOptions& access, bool is_new) {
  settings.clear_replica_keys();  // Those of the environment are about to replace them.
  const auto metadata = std::make_shared<NewestMetadata>();
  ASSIGN_OR_RETURN(const auto opened, fs::OpenReplicaStore(Disk::Posix(), settings, access, metadata));
  bool empty = true;
  if (is_new || metadata->seen == 0)
    RETURN_IF_ERROR(opened.store->List(ObjectId(0), [&](const store::ObjectName&) { return empty = false; }));
  if (empty && opened.writable.ok()) return {};
  return {Code::kNotEmpty,
          fmt::format("{} has been used by this file system or by a copy of it; choose an empty prefix",
                      fs::ReplicaUrl(settings.replica()))};
}

// Calls `visit` with what the leader of each of the file system's copysets reports. It skips a copyset that
// has no partition yet, whose empty report would look like one of version 0.1.0.
void ForEachLeaderUsage(const ClusterReport& report, const proto::FsInfo& fs,
                        const std::function<void(const proto::FsUsage&)>& visit) {
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::CopysetStatus* leader = HoldsFs(copyset, fs.fs_id()) ? report.FindLeader(copyset) : nullptr;
    if (leader == nullptr) continue;
    if (const proto::FsUsage& usage = UsageIn(*leader, fs.fs_id()); usage.fs_id() != 0) visit(usage);
  }
}

// Returns whether the snapshot may lack a change that HasChangedSince does not know yet. A leader needs some
// seconds to find a user's change among many versions, but knows at once that it has saved a version.
bool MayHaveChangedSince(const ClusterReport& report, const proto::FsInfo& fs, uint32_t snapshot) {
  return std::ranges::any_of(report.copysets.copyset(), [&](const proto::Copyset& copyset) {
    if (!HoldsFs(copyset, fs.fs_id())) return false;
    const proto::CopysetStatus* leader = report.FindLeader(copyset);
    return leader == nullptr ||
           std::ranges::any_of(UsageIn(*leader, fs.fs_id()).first_change(),
                               [&](const auto& change) { return change.snapshot_id() >= snapshot; });
  });
}

// Returns an upper bound for the age of the first change after the snapshot, in seconds.
uint64_t AgeOfFirstChange(const ClusterReport& report, const proto::FsInfo& fs, uint32_t snapshot) {
  uint64_t oldest = 0;
  ForEachLeaderUsage(report, fs, [&](const proto::FsUsage& usage) {
    if (usage.has_changed_after_snapshot_id() && usage.changed_after_snapshot_id() < snapshot) return;
    const auto& changes = usage.first_change();
    const auto first =
        std::ranges::lower_bound(changes, snapshot, {}, &proto::FsUsage::FirstChange::snapshot_id);
    const bool forgotten =
        first == changes.end() || (first == changes.begin() && first->snapshot_id() > snapshot &&
                                   static_cast<size_t>(changes.size()) == proto::kMaxFirstChanges);
    oldest = std::max(oldest, forgotten ? UINT64_MAX : first->age_s());
  });
  return oldest;
}

}  // namespace

Status PrepareReplica(const ReplicaOptions& options, const std::string& data_store,
                      proto::BackupSettings* settings) {
  if (store::IsVolumeUrl(options.store.data.value_or("")))
    return {Code::kInvalid, "a volume cannot be a replica; give s3://BUCKET/PREFIX or dir:PATH"};
  const std::string current = settings->has_replica() ? fs::ReplicaUrl(settings->replica()) : "";
  const std::string previous_s3 = settings->replica().s3().SerializeAsString();
  proto::CreateFsRequest location;
  fs::ObjectsOptions store = options.store;
  if (const proto::S3Info& s3 = settings->replica().s3();
      store.data == current && !store.has_s3_settings() && settings->replica().has_s3()) {
    *location.mutable_s3() = s3;
  } else {
    RETURN_IF_ERROR(fs::SetRequestedStore(store, &location));
  }
  proto::ReplicaInfo& replica = *settings->mutable_replica();
  location.has_s3() ? (void)(*replica.mutable_s3() = location.s3())
                    : replica.set_directory(location.directory());
  const proto::FsInfo target = fs::ReplicaAsFs(*settings);
  const std::string url = fs::DataStoreText(target);
  if (!current.empty() && current != url)
    return {Code::kExists,
            fmt::format("the file system already has the replica {}; remove that first", current)};
  const fs::ObjectsOptions access{.s3_ca = store.s3_ca};
  if (current.empty() && MayBeSameStore(url, data_store) &&
      fs::OpenDataStore(Disk::Posix(), target, access, /*read_only=*/true))
    return {Code::kInvalid,
            fmt::format("{} is the file system's own data store; choose another bucket or prefix", url)};
  RETURN_IF_ERROR(fs::ClaimDataStore(Disk::Posix(), target, access));
  if (current.empty() || replica.s3().SerializeAsString() != previous_s3)
    RETURN_IF_ERROR(CheckUsableAsReplica(*settings, access, /*is_new=*/current.empty()));
  if (current.empty()) {
    std::random_device random;
    replica.set_id(uint64_t{random()} << 32 | random() | 1);
    replica.set_added_ns(Clock::System().Wall().ns);
  }
  if (current.empty() || options.retention)
    replica.set_retention_s(static_cast<uint64_t>(options.retention.value_or(fs::kDefaultReplicaRetention) /
                                                  std::chrono::seconds(1)));
  if (replica.retention_s() == 0 || replica.retention_s() > kMaxTrashSeconds)
    return {Code::kInvalid, "--keep must be from 1s to 3650d"};
  if (options.bytes_per_second) replica.set_bytes_per_second(*options.bytes_per_second);
  replica.clear_keys();
  settings->set_incremental(true);
  const auto provider = store::cloud::ProviderOf(url);
  const auto local =
      provider && options.store_keys ? fs::LocalCredentials(Disk::Posix(), *provider) : Fail(Code::kNotFound);
  if (local && !local->secret_key.empty() && local->expires == Timestamp()) {
    proto::S3Keys& keys = *settings->mutable_replica_keys();
    keys.set_access_key(local->access_key);
    keys.set_secret_key(local->secret_key);
    keys.set_session_token(local->session_token);
  }
  return {};
}

Status UpdateReplica(Cluster& cluster, const std::string& fs_name, proto::UpdateReplicaRequest::Action action,
                     const proto::ReplicaInfo& replica, const proto::S3Keys* keys) {
  proto::UpdateReplicaRequest request;
  request.set_fs_name(fs_name);
  request.set_action(action);
  *request.mutable_replica() = replica;
  if (keys != nullptr) *request.mutable_keys() = *keys;
  return StatusOnly(cluster.mds().Call<proto::UpdateReplicaResponse>("MdsService/UpdateReplica", request));
}

Status FinishRestore(Cluster& cluster, const std::string& fs_name, const proto::BackupSettings& settings) {
  for (const proto::FsToken& token : settings.token()) {
    proto::CreateFsTokenRequest request;
    request.set_fs_name(fs_name);
    request.set_hash(token.hash());
    request.set_read_only(token.read_only());
    request.set_created_s(token.created_s());
    request.set_expires_s(token.expires_s());
    request.set_comment(token.comment());
    request.set_subdir(token.subdir());
    request.set_trust_client((!token.subdir().empty() || settings.has_fork()) && !token.confined());
    if (token.has_squash()) *request.mutable_squash() = token.squash();
    request.set_serves_cache(token.serves_cache());
    request.set_single_use(token.single_use());
    const Status s =
        StatusOnly(cluster.mds().Call<proto::CreateFsTokenResponse>("MdsService/CreateFsToken", request));
    if (IsNoReply(s.code())) return s;
    if (!s.ok()) cluster.Warn(fmt::format("token {} was not restored: {}", token.token_id(), s.message()));
  }
  proto::UpdateFsInfoRequest request;
  request.set_fs_name(fs_name);
  request.mutable_restoring();
  return StatusOnly(cluster.mds().Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request));
}

bool HasChangedSince(const ClusterReport& report, const proto::FsInfo& fs, uint32_t snapshot) {
  bool changed = false;
  uint64_t inodes = 0;
  ForEachLeaderUsage(report, fs, [&](const proto::FsUsage& usage) {
    inodes += usage.inodes();
    // A metaserver of version 0.1.0 does not know.
    changed |= usage.has_changed_after_snapshot_id() ? usage.changed_after_snapshot_id() >= snapshot
                                                     : fs.mount_num() > 0;
  });
  return snapshot == 0 ? inodes > 0 : changed;  // The root is not counted.
}

std::optional<BackupState> DescribeBackups(const ClusterReport& report, const proto::FsInfo& fs,
                                           bool of_replica) {
  using std::chrono::seconds;
  std::optional<proto::FsUsage> root;
  ForEachLeaderUsage(report, fs, [&](const proto::FsUsage& usage) {
    if (usage.describes_backups() || usage.backup_age_s() > 0) root = usage;
  });
  if (!root || (of_replica && !fs.has_replica())) return std::nullopt;
  uint64_t interval_s = fs.has_s3() ? proto::DefaultBackupIntervalSeconds(fs.incremental_backups()) : 0;
  if (root->has_backup_interval_s()) interval_s = std::min(root->backup_interval_s(), kMaxTrashSeconds);
  uint32_t snapshot = root->backup_snapshot_id();
  uint64_t age_s = root->backup_age_s();
  if (of_replica) {
    interval_s = proto::ReplicaIntervalSeconds(interval_s);
    snapshot = root->replicated().replica_id() == fs.replica().id() ? root->replicated().id() : 0;
    const int64_t since_s = std::max(Timestamp{fs.replica().added_ns()}.sec(), fs.fork().created_s());
    age_s =
        snapshot != 0 ? root->replica_age_s() : static_cast<uint64_t>(std::abs(report.time.sec() - since_s));
  }
  BackupState state{.interval = seconds(fs.has_volume() && !of_replica ? 0 : interval_s)};
  state.snapshot = snapshot;
  if (snapshot != 0) state.age = seconds(age_s);
  if ((of_replica && snapshot == 0) || HasChangedSince(report, fs, snapshot)) {
    if (snapshot != 0) age_s = std::min(age_s, AgeOfFirstChange(report, fs, snapshot));
    state.lag = seconds(std::max<uint64_t>(age_s, 1));  // A lag of 0 promises that no change is missing.
  } else if (of_replica && MayHaveChangedSince(report, fs, snapshot)) {
    state.lag = seconds(1);  // An operator may be waiting for a lag of 0 before giving up the data store.
  }
  for (const proto::BackupStatus& status : root->backup_status()) {
    if (status.replica_id() == (of_replica ? fs.replica().id() : 0)) state.status = status;
  }
  return state;
}

std::optional<BackupState> DescribeReplica(const ClusterReport& report, const proto::FsInfo& fs) {
  std::optional<BackupState> state = DescribeBackups(report, fs, /*of_replica=*/true);
  if (!state) return state;
  for (const proto::FsInfo& fork : report.file_systems.fs()) {
    if (fork.fork().family_fs_id() != fs.fs_id() || fork.state() != proto::FS_INITED) continue;
    // Nothing is known about a fork before its leader's first report, so it may have changed.
    const BackupState unknown{.lag = std::chrono::seconds(1)};
    const BackupState other = DescribeBackups(report, fork, /*of_replica=*/true).value_or(unknown);
    state->lag = std::max(state->lag, other.lag);
    if (state->status.error().empty() && !other.status.error().empty())
      state->status.set_error(fmt::format("fork '{}': {}", fork.fs_name(), other.status.error()));
  }
  return state;
}

Json BackupStateToJson(const BackupState& state) {
  const proto::BackupStatus& status = state.status;
  const auto text_or_null = [](const std::string& text) {
    return text.empty() ? Json() : Json(ToPrintable(text));
  };
  return {{"interval_seconds", state.interval / std::chrono::seconds(1)},
          {"age_seconds", state.age ? Json(*state.age / std::chrono::seconds(1)) : Json()},
          {"lag_seconds", state.lag / std::chrono::seconds(1)},
          {"error", text_or_null(status.error())},
          {"drilled", status.drilled_ns() != 0 ? Json(JsonTime({status.drilled_ns()})) : Json()},
          {"drill_error", text_or_null(status.drill_error())}};
}

}  // namespace curvefs::admin
