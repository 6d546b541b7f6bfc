#include "client/meta/mds/mds_session.h"

#include <algorithm>
#include <thread>
#include <utility>

#include "common/base/format.h"
#include "common/base/log.h"
#include "common/net/recovery_key.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::client {
namespace {

constexpr Duration kUmountSilence =
    std::chrono::seconds(3);  // The limit on ending the session if no MDS replies.
constexpr Duration kUmountTimeout =
    std::chrono::seconds(15);  // The limit if an MDS replies, but none is the leader.
constexpr Duration kMinSessionTimeout = std::chrono::milliseconds(300);

constexpr Duration kCreationPollInterval = std::chrono::milliseconds(100);
constexpr Duration kReportInterval = std::chrono::seconds(2);

// A mount with a disk cache always reports, so that its death is noticed soon if it has pending uploads.
bool IsIdle(const proto::MountReport& report) {
  return report.operations_per_second() == 0 && report.store_error().empty() && report.cache_dir().empty() &&
         report.lost_paths() == 0 && !report.has_cache_group();
}

proto::UmountFsRequest MakeUmountRequest(const MdsSessionOptions& options, uint64_t session) {
  proto::UmountFsRequest request;
  request.set_fs_name(options.fs);
  request.set_token(options.token);
  request.set_session_id(session);
  // The id is unknown if opening the session was interrupted.
  if (session == 0) request.set_client_uuid(options.client);
  return request;
}

// Returns a more helpful error than `status`, which distinguishes a file system that is being deleted.
Status ExplainNotFound(MdsClient& mds, const std::string& name, Status status) {
  auto all = mds.Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
  if (!all) return status;
  for (const auto& fs : all->fs()) {
    if (fs.fs_name() == name && fs.state() == proto::FS_DELETING)
      return {
          Code::kNotFound,
          fmt::format("file system '{}' was deleted and is being cleaned up; it cannot be mounted", name)};
  }
  return {Code::kNotFound,
          fmt::format("file system '{}' does not exist; list file systems with 'curvefs fs list', or create "
                      "one with 'curvefs fs create'",
                      name)};
}

}  // namespace

Result<std::unique_ptr<MdsSession>> MdsSession::Begin(MdsSessionOptions options) {
  ASSIGN_OR_RETURN(auto mds, MdsClient::Create({.servers = options.mds, .tls = options.tls}));
  std::unique_ptr<MdsSession> session(new MdsSession(std::move(options), std::move(mds)));
  const SteadyTime start = Clock::System().Steady();
  Status mounted = session->Mount();
  for (;; mounted = session->Mount()) {
    const Duration elapsed = Clock::System().Steady() - start;
    // After a cold start, the leading MDS accepts no mounts until the metaservers have reported. The client
    // pauses between its attempts.
    if (mounted.code() == Code::kUnavailable && !session->mds_->leader().empty() &&
        elapsed < MdsClientOptions().timeout)
      continue;
    if (mounted.code() != Code::kBusy || elapsed >= session->options_.creation_timeout) break;
    SleepFor(kCreationPollInterval);
  }
  RETURN_IF_ERROR(mounted);
  session->renewed_at_ = Clock::System().Steady();
  session->task_.FlushNow();
  return session;
}

MdsSession::~MdsSession() {
  mds_->Stop();
  task_.Stop();
  if (begun() == 0) return;
  // Use short attempts, so that one unresponsive MDS leaves time to try the others.
  auto mds = MdsClient::Create({.servers = options_.mds,
                                .tls = options_.tls,
                                .attempt_limit = kUmountSilence / 3,
                                .timeout = kUmountTimeout,
                                .silence = kUmountSilence});
  if (!mds) return;
  auto ended =
      (*mds)->Call<proto::UmountFsResponse>("MdsService/UmountFs", MakeUmountRequest(options_, id()));
  if (!ended && ended.error().code() != Code::kNotFound)
    LogWarning("failed to end the MDS session; it will expire instead",
               {{"fs", options_.fs}, {"session", id()}, {"error", ended.error()}});
}

uint64_t MdsSession::id() const {
  const MutexLock lock(mu_);
  return id_;
}

Result<proto::S3Keys> MdsSession::s3_keys() const {
  const MutexLock lock(mu_);
  return s3_keys_;
}

std::string MdsSession::recovery_key() const {
  const MutexLock lock(mu_);
  return recovery_key_;
}

proto::ObjectCodes MdsSession::codes() const {
  const MutexLock lock(mu_);
  return codes_;
}

// Returns the version of the keys that this mount may use, or 0 if there are none.
uint64_t MdsSession::KeysVersion(const proto::FsInfo& fs) const {
  return (read_only_ ? fs.s3_read_keys() : fs.s3_keys()).version();
}

uint64_t MdsSession::begun() const {
  const MutexLock lock(mu_);
  return begun_;
}

Result<proto::MountFsResponse> MdsSession::MountOnce() {
  proto::MountFsRequest request;
  request.set_fs_name(options_.fs);
  request.set_host(options_.host);
  request.set_mount_dir(options_.mount_dir);
  request.set_client_uuid(options_.client);
  request.set_knows_forks(true);
  request.set_client_id(options_.client_id);
  request.set_token(options_.token);
  auto mounted = mds_->Call<proto::MountFsResponse>("MdsService/MountFs", request);
  if (mounted || mounted.error().code() != Code::kExists) return mounted;
  // Another session has this host and directory. End it if its process is known to be dead; otherwise it
  // belongs to another container, or will expire.
  proto::GetFsInfoRequest get;
  get.set_fs_name(options_.fs);
  ASSIGN_OR_RETURN(const auto info, mds_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get));
  for (const auto& mount : info.fs().mountpoints()) {
    if (mount.host() != options_.host || mount.mount_dir() != options_.mount_dir || !options_.is_gone ||
        !options_.is_gone(mount.client_uuid()))
      continue;
    LogInfo("ending the MDS session of a dead mount", {{"fs", options_.fs}, {"session", mount.session_id()}});
    // Best effort: the session may have expired, or may belong to another token.
    (void)mds_->Call<proto::UmountFsResponse>("MdsService/UmountFs",
                                              MakeUmountRequest(options_, mount.session_id()));
  }
  request.set_mount_point_verified(options_.mount_point_verified);
  return mds_->Call<proto::MountFsResponse>("MdsService/MountFs", request);
}

Status MdsSession::CheckAdmission() {
  const auto mounted = MountOnce();  // A repeated request returns the same session.
  return StatusOnly(mounted);
}

Status MdsSession::CheckEquivalent(const std::string& token) {
  ASSIGN_OR_RETURN(const auto other, Begin({.mds = options_.mds,
                                            .tls = options_.tls,
                                            .fs = options_.fs,
                                            .token = token,
                                            .host = options_.host,
                                            .mount_dir = options_.mount_dir,
                                            .client = options_.client}));
  const auto rights = [](const MdsSession& s) {
    return std::tuple(s.fs_.fs_id(), s.read_only_, s.subdir_, s.confined_, s.squash_.mode, s.squash_.uid,
                      s.squash_.gid);
  };
  if (rights(*other) == rights(*this)) return {};
  return {Code::kInvalid, "the new token has another directory or other rights; mount again to use it"};
}

Status MdsSession::Mount() {
  auto mounted = MountOnce();
  if (!mounted && mounted.error().code() == Code::kNotFound)
    return ExplainNotFound(*mds_, options_.fs, mounted.error());
  if (!mounted) return mounted.error();
  const bool first = fs_.fs_id() == 0;
  if (first) {
    fs_ = mounted->fs();
    read_only_ = mounted->read_only();
    subdir_ = mounted->subdir();
    confined_ = mounted->confined();
    serves_cache_ = mounted->serves_cache();
    if (mounted->has_squash()) squash_ = FromWire(mounted->squash());
  }
  if (mounted->fs().fs_id() != fs_.fs_id()) {
    (void)mds_->Call<proto::UmountFsResponse>("MdsService/UmountFs",
                                              MakeUmountRequest(options_, mounted->session_id()));
    return {
        Code::kNotFound,
        fmt::format("file system '{}' was deleted, and a new one has the same name; unmount and mount again",
                    options_.fs)};
  }
  const MutexLock lock(mu_);
  if (std::exchange(id_, mounted->session_id()) != mounted->session_id()) ++begun_;
  recovery_key_ = mounted->recovery_key();
  codes_ = mounted->fs().codes();
  if (mounted->has_s3_keys()) {
    s3_keys_ = mounted->s3_keys();
    keys_version_ = KeysVersion(mounted->fs());
  } else if (!s3_keys_) {
    s3_keys_ = Fail(Code::kNotFound, mounted->no_s3_keys_reason());
  }
  time_ = std::max<Duration>(std::chrono::milliseconds(mounted->session_time_ms()), kMinSessionTimeout);
  return {};
}

Status MdsSession::Refresh(const std::optional<proto::MountReport>& report, bool fetch_settings) {
  proto::RefreshSessionRequest request;
  if (report) *request.mutable_report() = *report;
  request.set_fs_id(fs_.fs_id());
  request.set_session_id(id());
  request.set_token(options_.token);
  if (request.session_id() != 0) {
    auto refreshed = mds_->Call<proto::RefreshSessionResponse>("MdsService/RefreshSession", request);
    if (!refreshed && refreshed.error().code() != Code::kFenced) return refreshed.error();
    if (refreshed) {
      mds_->RenewCredentials(refreshed->enrollment_digest());
      if (!options_.on_refresh || !fetch_settings) return {};
      proto::GetFsInfoRequest get;
      get.set_fs_id(fs_.fs_id());
      ASSIGN_OR_RETURN(const auto info, mds_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get));
      // Repeating MountFs keeps the session, and returns the current keys.
      if (info.fs().codes().key_version() != codes().key_version()) RETURN_IF_ERROR(Mount());
      options_.on_refresh(info.fs());
      const bool backs_up = !read_only_ && !confined_ && !squash_.enabled();
      if (backs_up && info.fs().recovery_key().id() != net::RecoveryKeyId(recovery_key()))
        RETURN_IF_ERROR(Mount());
      const uint64_t version = KeysVersion(info.fs());
      if (version == 0 || version == keys_version_) return {};
      RETURN_IF_ERROR(Mount());
      if (version == keys_version_) return {};
      return {
          Code::kAccessDenied,
          "the MDS cannot decrypt the stored S3 keys; check that every MDS has the same --master-key-file"};
    }
    const MutexLock lock(mu_);
    id_ = 0;
  }
  RETURN_IF_ERROR(Mount());
  LogWarning("MDS session expired; opened a new one",
             {{"fs", options_.fs}, {"old_session", request.session_id()}, {"session", id()}});
  return {};
}

SteadyTime MdsSession::NextRenewal() const {
  const MutexLock lock(mu_);
  return renewed_at_ + time_ / (healthy_ ? 3 : 12);
}

void MdsSession::RefreshIfDue() {
  const bool renewal_due = Clock::System().Steady() >= NextRenewal();
  std::optional<proto::MountReport> report;
  if (options_.make_report) {
    report = options_.make_report();
    task_.ScheduleAt(Clock::System().Steady() + kReportInterval);
  }
  if (!renewal_due && (!report || !healthy_ || (reported_idle_ && IsIdle(*report)))) return;
  const Status status = Refresh(report, /*fetch_settings=*/renewal_due);
  reported_idle_ = status.ok() && report && IsIdle(*report);
  if (renewal_due) renewed_at_ = Clock::System().Steady();
  if (status.code() == Code::kInterrupted) return;
  if (!status.ok() && healthy_)
    LogWarning("failed to renew the MDS session; will retry", {{"fs", options_.fs}, {"error", status}});
  if (status.ok() && !healthy_) LogInfo("MDS session renewal has recovered", {{"fs", options_.fs}});
  healthy_ = status.ok();
}

}  // namespace curvefs::client
