#include "client/mds/mds_session.h"

#include <algorithm>
#include <utility>

#include "base/log.h"

namespace curvefs::client {
namespace {

constexpr Duration kGoodbyeSilence = std::chrono::seconds(3);  // if nobody answers …
constexpr Duration kGoodbye = std::chrono::seconds(15);        // … or somebody does, and none leads yet
constexpr Duration kLeastTime = std::chrono::milliseconds(300);
constexpr uint32_t kDataLevel = 2;  // mds.proto, MountFsRequest

proto::UmountFsRequest Goodbye(const MdsSessionOptions& options, uint64_t session) {
  proto::UmountFsRequest request;
  request.set_fs_name(options.fs);
  request.set_token(options.token);
  request.set_session_id(session);
  // Nobody knows the number of one whose begin was interrupted.
  if (session == 0) request.set_client_uuid(options.client);
  return request;
}

// That there is none of this name is not the whole truth if one is being deleted.
Status Missing(MdsClient& mds, const std::string& name, Status status) {
  auto all = mds.Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest());
  if (!all) return status;
  for (const auto& fs : all->fs()) {
    if (fs.fs_name() == name && fs.state() == proto::FS_DELETING)
      return {Code::kNotFound,
              "the file system '" + name +
                  "' was deleted, and what it has is being removed; it cannot be mounted any more"};
  }
  return {Code::kNotFound,
          "there is no file system '" + name +
              "'; 'curvefs fs list' shows those that there are, 'curvefs fs create' makes one"};
}

}  // namespace

Result<std::unique_ptr<MdsSession>> MdsSession::Begin(MdsSessionOptions options) {
  ASSIGN_OR_RETURN(auto mds, MdsClient::To({.servers = options.mds, .tls = options.tls}));
  std::unique_ptr<MdsSession> session(new MdsSession(std::move(options), std::move(mds)));
  const SteadyTime deadline = Clock::System().Steady() + MdsClientOptions().timeout;
  Status mounted = session->Mount();
  // After a cold start, the leading MDS accepts no mounts until the metaservers have reported. The client
  // pauses between its attempts.
  while (mounted.code() == Code::kUnavailable && !session->mds_->leader().empty() &&
         Clock::System().Steady() < deadline)
    mounted = session->Mount();
  RETURN_IF_ERROR(mounted);
  session->thread_ = std::thread([p = session.get()] { p->Run(); });
  return session;
}

MdsSession::~MdsSession() {
  {
    const MutexLock lock(mu_);
    stopped_ = true;
    changed_.NotifyAll();
  }
  mds_->Stop();
  if (thread_.joinable()) thread_.join();
  if (begun() == 0) return;
  // One that does not answer yet, after a power cut for one, must not use up the time for the others.
  auto mds = MdsClient::To({.servers = options_.mds,
                            .tls = options_.tls,
                            .attempt_limit = kGoodbyeSilence / 3,
                            .timeout = kGoodbye,
                            .silence = kGoodbyeSilence});
  if (!mds) return;
  auto ended = (*mds)->Call<proto::UmountFsResponse>("MdsService/UmountFs", Goodbye(options_, id()));
  if (!ended && ended.error().code() != Code::kNotFound)
    Log(LogLevel::kWarning,
        "the MDS could not be told of the end of the mount, which it finds out by itself: " +
            ended.error().ToString());
}

uint64_t MdsSession::id() const {
  const MutexLock lock(mu_);
  return id_;
}

Result<proto::S3Keys> MdsSession::s3_keys() const {
  const MutexLock lock(mu_);
  return s3_keys_;
}

// Of the keys for this mount; 0: there are none.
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
  request.set_token(options_.token);
  request.set_data_level(kDataLevel);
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
    Log(LogLevel::kInfo, "ending the session of a dead mount session=" + std::to_string(mount.session_id()));
    // Best effort: the session may have expired, or may belong to another token.
    (void)mds_->Call<proto::UmountFsResponse>("MdsService/UmountFs", Goodbye(options_, mount.session_id()));
  }
  request.set_mount_point_verified(options_.mount_point_verified);
  return mds_->Call<proto::MountFsResponse>("MdsService/MountFs", request);
}

Status MdsSession::Mount() {
  auto mounted = MountOnce();
  if (!mounted && mounted.error().code() == Code::kNotFound)
    return Missing(*mds_, options_.fs, mounted.error());
  if (!mounted) return mounted.error();
  const bool first = fs_.fs_id() == 0;
  if (first) {
    fs_ = mounted->fs();
    read_only_ = mounted->read_only();
    subdir_ = mounted->subdir();
    confined_ = mounted->confined();
  }
  if (mounted->fs().fs_id() != fs_.fs_id()) {
    (void)mds_->Call<proto::UmountFsResponse>("MdsService/UmountFs",
                                              Goodbye(options_, mounted->session_id()));
    return {Code::kNotFound, "the file system '" + options_.fs + "' was deleted, and another has its name"};
  }
  const MutexLock lock(mu_);
  if (std::exchange(id_, mounted->session_id()) != mounted->session_id()) ++begun_;
  if (mounted->has_s3_keys()) {
    s3_keys_ = mounted->s3_keys();
    keys_version_ = KeysVersion(mounted->fs());
  } else if (!s3_keys_) {
    s3_keys_ = Fail(Code::kNotFound, mounted->why_no_s3_keys());
  }
  time_ = std::max<Duration>(std::chrono::milliseconds(mounted->session_time_ms()), kLeastTime);
  return {};
}

Status MdsSession::Refresh() {
  proto::RefreshSessionRequest request;
  request.set_fs_id(fs_.fs_id());
  request.set_session_id(id());
  request.set_token(options_.token);
  if (request.session_id() != 0) {
    auto refreshed = mds_->Call<proto::RefreshSessionResponse>("MdsService/RefreshSession", request);
    if (!refreshed && refreshed.error().code() != Code::kFenced) return refreshed.error();
    if (refreshed) {
      if (!options_.news) return {};
      proto::GetFsInfoRequest get;
      get.set_fs_id(fs_.fs_id());
      ASSIGN_OR_RETURN(const auto info, mds_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", get));
      options_.news(info.fs());
      // Asked for again it is the same mount, with the keys of now.
      const uint64_t version = KeysVersion(info.fs());
      if (version == 0 || version == keys_version_) return {};
      RETURN_IF_ERROR(Mount());
      if (version == keys_version_) return {};
      return {Code::kAccessDenied,
              "it cannot open the keys to S3 that it keeps; have all MDS the same --master-key-file?"};
    }
    const MutexLock lock(mu_);
    id_ = 0;
  }
  RETURN_IF_ERROR(Mount());
  Log(LogLevel::kWarning, "session " + std::to_string(request.session_id()) +
                              " of this mount with the MDS had ended; session " + std::to_string(id()) +
                              " has begun");
  return {};
}

void MdsSession::Run() {
  bool well = true;
  for (;;) {
    {
      const MutexLock lock(mu_);
      const SteadyTime until = Clock::System().Steady() + time_ / (well ? 3 : 12);
      while (!stopped_ && Clock::System().Steady() < until) changed_.WaitUntil(mu_, until);
      if (stopped_) return;
    }
    const Status status = Refresh();
    if (status.code() == Code::kInterrupted) return;
    if (!status.ok() && well)
      Log(LogLevel::kWarning, "the session of this mount with the MDS: " + status.ToString());
    if (status.ok() && !well) Log(LogLevel::kInfo, "the MDS knows of this mount again");
    well = status.ok();
  }
}

}  // namespace curvefs::client
