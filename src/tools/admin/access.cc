#include "tools/admin/access.h"

#include <unistd.h>

#include <algorithm>

#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "client/local_state/token_file.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/net/token.h"
#include "meta/model/squash.h"
#include "meta/proto/heartbeat.pb.h"

namespace curvefs::admin {
namespace {

constexpr Duration kAccessPollInterval = std::chrono::milliseconds(50);
// Limits the wait for a new token that only grants access. An unconfirmed grant is not a security risk.
constexpr Duration kGrantTimeout = std::chrono::seconds(3);

// Waits until every metaserver that could serve `fs` enforces its current access rules and has stored them.
// The error names the metaservers that have not confirmed within `timeout`.
Status AwaitAccessRules(Cluster& cluster, const proto::FsInfo& fs, Duration timeout) {
  proto::GetAccessStatusRequest request;
  request.set_fs_uuid(fs.uuid());
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  for (;; SleepFor(kAccessPollInterval)) {
    ASSIGN_OR_RETURN(const auto status, cluster.mds().Call<proto::GetAccessStatusResponse>(
                                            "ScheduleService/GetAccessStatus", request));
    if (status.pending().empty()) return {};
    if (Clock::System().Steady() < deadline) continue;
    std::string list;
    for (const auto& metaserver : status.pending())
      list += fmt::format("{}{} ({})", list.empty() ? "" : ", ", metaserver.metaserver_id(),
                          metaserver.address());
    return {Code::kUnavailable, fmt::format("no confirmation from metaserver {}", list)};
  }
}

// Fails only if the file system may still accept requests without a token.
Status ConfirmNewToken(Cluster& cluster, const std::string& fs_name) {
  const auto unconfirmed = [&](const Status& cause) {
    return Status(
        cause.code(),
        fmt::format("the token is created, but the token requirement of '{0}' is not confirmed: {1}. A "
                    "metaserver may accept requests without a token until it reaches the MDS; stop it "
                    "or reconnect it. 'curvefs fs info {0}' shows when the requirement is confirmed",
                    fs_name, cause.message()));
  };
  const auto fs = fs::FindFs(cluster.mds(), fs_name);
  if (!fs) return unconfirmed(fs.error());
  const bool restricts = fs->require_token_pending();
  const Duration timeout = cluster.options().timeout;
  const Status status =
      AwaitAccessRules(cluster, *fs, restricts ? timeout : std::min(timeout, kGrantTimeout));
  if (status.ok()) return {};
  if (restricts) return unconfirmed(status);
  cluster.Warn(
      fmt::format("{}; a metaserver rejects the new token until it reaches the MDS", status.message()));
  return {};
}

// Wrong credentials would break every mount, so they must open the data store first.
Result<proto::S3Keys> VerifiedLocalKeys(Cluster& cluster, const proto::FsInfo& fs, bool read_only,
                                        const fs::ObjectsOptions& store) {
  ASSIGN_OR_RETURN(const auto location, store::cloud::Location::Parse(fs::DataStoreText(fs)));
  ASSIGN_OR_RETURN(const auto credentials, fs::LocalCredentials(Disk::Posix(), location.provider));
  if (credentials.secret_key.empty())
    return Fail(
        Code::kInvalid,
        "the MDS distributes only S3 keys and Azure account keys; give each mount its own credentials");
  if (credentials.expires != Timestamp()) {
    return Fail(Code::kInvalid,
                "the S3 credentials of this environment are temporary, and the MDS cannot renew them; "
                "use permanent keys, or give each mount its own role");
  }
  if (fs.unclaimed() && !read_only) RETURN_IF_ERROR(fs::ClaimDataStore(Disk::Posix(), fs, store));
  ASSIGN_OR_RETURN(const fs::OpenedObjects opened, fs::OpenDataStore(Disk::Posix(), fs, store, read_only));
  if (!opened.may_delete() && !fs.has_s3_maintenance_keys())
    cluster.Warn(
        fmt::format("these credentials cannot delete objects; to free space, the maintenance service needs "
                    "others, such as from 'curvefs fs keys set {} --maintenance'",
                    fs.fs_name()));
  proto::S3Keys keys;
  keys.set_access_key(credentials.access_key);
  keys.set_secret_key(credentials.secret_key);
  keys.set_session_token(credentials.session_token);
  return keys;
}

// Null `keys` removes the stored ones.
Status SendS3Keys(Cluster& cluster, const std::string& fs_name, S3KeysUser user, const proto::S3Keys* keys) {
  proto::SetS3KeysRequest request;
  request.set_fs_name(fs_name);
  request.set_read_only(user == S3KeysUser::kReadOnlyMounts);
  request.set_maintenance(user == S3KeysUser::kMaintenance);
  if (keys != nullptr) *request.mutable_keys() = *keys;
  return StatusOnly(cluster.mds().Call<proto::SetS3KeysResponse>("MdsService/SetS3Keys", request));
}

}  // namespace

Result<CreatedToken> CreateToken(Cluster& cluster, const std::string& fs_name,
                                 const CreateTokenOptions& options) {
  if (options.trust_client && options.subdir.empty()) {
    ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), fs_name));
    if (!fs.has_fork()) return Fail(Code::kInvalid, "--trust-client requires --subdir");
  }
  // The servers compare the expiry with their own clocks.
  ASSIGN_OR_RETURN(const auto mds, cluster.mds().Call<proto::GetMdsReportResponse>(
                                       "MonitorService/GetMdsReport", proto::GetMdsReportRequest()));
  const int64_t now = Timestamp{mds.server().wall_time_ns()}.sec();
  proto::CreateFsTokenRequest request;
  request.set_fs_name(fs_name);
  request.set_read_only(options.read_only);
  request.set_created_s(now);
  request.set_comment(options.comment);
  request.set_single_use(options.single_use);
  request.set_subdir(options.subdir);
  request.set_serves_cache(options.serve_cache);
  request.set_trust_client(options.trust_client);
  if (options.root_squash || options.all_squash) {
    request.mutable_squash()->set_all(options.all_squash);
    request.mutable_squash()->set_uid(options.anon_uid.value_or(meta::kAnonymousId));
    request.mutable_squash()->set_gid(options.anon_gid.value_or(meta::kAnonymousId));
  } else if (options.anon_uid || options.anon_gid) {
    return Fail(Code::kInvalid, "--anon-uid and --anon-gid need --root-squash or --all-squash");
  }
  if (options.lifetime) {
    if (options.lifetime->count() <= 0) return Fail(Code::kInvalid, "--expires must be at least 1s");
    request.set_expires_s(now + options.lifetime->count());
  }
  ASSIGN_OR_RETURN(const std::string secret, net::NewToken());
  request.set_hash(net::TokenHash(secret));
  // Write the file first, so that a failure cannot leave a token whose secret is lost.
  if (!options.output_file.empty())
    RETURN_IF_ERROR(fs::WriteSecret(options.output_file, options.encode ? options.encode(secret) : secret));
  const auto created = cluster.mds().Call<proto::CreateFsTokenResponse>("MdsService/CreateFsToken", request);
  if (!created) {
    if (!options.output_file.empty()) (void)::unlink(options.output_file.c_str());
    return Fail(created.error());
  }
  return CreatedToken{
      .info = created->token(), .secret = secret, .enforced = ConfirmNewToken(cluster, fs_name)};
}

Result<proto::ListFsTokensResponse> ListTokens(Cluster& cluster, const std::string& fs_name) {
  proto::ListFsTokensRequest request;
  request.set_fs_name(fs_name);
  return cluster.mds().Call<proto::ListFsTokensResponse>("MdsService/ListFsTokens", request);
}

Status RevokeToken(Cluster& cluster, const std::string& fs_name, uint32_t token_id) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), fs_name));
  proto::RevokeFsTokenRequest request;
  request.set_fs_name(fs_name);
  request.set_token_id(token_id);
  RETURN_IF_ERROR(
      StatusOnly(cluster.mds().Call<proto::RevokeFsTokenResponse>("MdsService/RevokeFsToken", request)));
  const Status s = AwaitAccessRules(cluster, fs, cluster.options().timeout);
  if (s.ok()) return {};
  return {s.code(),
          fmt::format("the revocation of token {} of '{}' is recorded, but not confirmed: {}. A "
                      "metaserver may accept the token until it reaches the MDS; stop it or reconnect "
                      "it, and repeat this command to confirm",
                      token_id, fs_name, s.message())};
}

Status SetS3Keys(Cluster& cluster, const std::string& fs_name, S3KeysUser user,
                 const std::optional<std::string>& s3_ca) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), fs_name));
  proto::S3Keys keys;
  if (fs.has_s3()) {
    ASSIGN_OR_RETURN(keys,
                     VerifiedLocalKeys(cluster, fs, user == S3KeysUser::kReadOnlyMounts,
                                       {.s3_ca = s3_ca, .deletion_optional = user == S3KeysUser::kMounts}));
  }
  // The MDS rejects the request if the file system does not use S3.
  RETURN_IF_ERROR(SendS3Keys(cluster, fs_name, user, fs.has_s3() ? &keys : nullptr));
  if (!cluster.options().tls.given())
    cluster.Warn("the cluster has no TLS, so any host that can reach an MDS can obtain these credentials");
  if (!fs.require_token() && user != S3KeysUser::kMaintenance) {
    cluster.Warn(fmt::format(
        "'{}' has no tokens, so every client of the cluster can obtain these credentials", fs_name));
  }
  return {};
}

Status RemoveS3Keys(Cluster& cluster, const std::string& fs_name, S3KeysUser user) {
  RETURN_IF_ERROR(StatusOnly(fs::FindFs(cluster.mds(), fs_name)));
  return SendS3Keys(cluster, fs_name, user, nullptr);
}

Result<std::string> UpdateRecoveryKey(Cluster& cluster, const std::string& fs_name,
                                      const RecoveryKeyUpdate& update) {
  proto::UpdateRecoveryKeyRequest request;
  request.set_fs_name(fs_name);
  request.set_new_key(update.new_key);
  request.set_saved_key(update.saved_key);
  ASSIGN_OR_RETURN(const auto response, cluster.mds().Call<proto::UpdateRecoveryKeyResponse>(
                                            "MdsService/UpdateRecoveryKey", request));
  return response.key();
}

}  // namespace curvefs::admin
