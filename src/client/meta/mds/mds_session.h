// MdsSession registers this mount with the MDS, renews the registration from a background thread, and removes
// it on destruction. If the session expires while the MDS is unreachable, it opens a new one. Thread-safe.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "client/meta/mds/mds_client.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/model/squash.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::client {

struct MdsSessionOptions {
  std::vector<net::Address> mds;
  net::TlsFiles tls;  // All three files, or none.
  std::string fs;     // The name of the file system.
  std::string token;  // The access token, if the file system needs one.
  // The host and the mount point are shown to operators, and used to detect a duplicate mount.
  std::string host;
  std::string mount_dir;
  std::string client;     // A unique, non-empty id of this mount process.
  std::string client_id;  // See meta/proto/client_id.h. May be empty.
  // Returns whether `client`, which is registered for the same host and mount point, is known to be dead. If
  // so, its session is ended. May be null.
  std::function<bool(const std::string& client)> is_gone;
  // The caller has verified that `mount_dir` is free in its mount namespace (see MountFsRequest).
  bool mount_point_verified = false;
  // How long Begin() waits for a file system that is still being created. The MDS also repeats the end of a
  // creation after its state has been restored from a copy that was made during that creation.
  Duration creation_timeout = std::chrono::seconds(10);
  // Receives the current file system record after each renewal, on the session's thread. May be null.
  std::function<void(const proto::FsInfo&)> on_refresh;
  // Called every two seconds on the session's thread. The report of an idle mount is sent only with a regular
  // renewal. May be null.
  std::function<proto::MountReport()> make_report;
};

class MdsSession {
 public:
  // Registers the mount. Errors:
  //   kNotPermitted  The file system needs a token, and `options.token` is not valid.
  //   kNotFound      The file system does not exist, or is being deleted.
  //   kBusy          The file system is still being created after `options.creation_timeout`.
  //   kExists        It is already mounted at this host and mount point.
  //   kUnavailable   No MDS leader replied.
  static Result<std::unique_ptr<MdsSession>> Begin(MdsSessionOptions options);
  // Ends the session on a best-effort basis.
  ~MdsSession();

  const proto::FsInfo& fs() const { return fs_; }         // As of Begin().
  bool read_only() const { return read_only_; }           // The token allows only reading.
  const std::string& subdir() const { return subdir_; }   // The token's directory. Empty means the root.
  bool confined() const { return confined_; }             // The metaservers deny access outside of subdir().
  const meta::Squash& squash() const { return squash_; }  // The users that the token squashes.
  bool serves_cache() const { return serves_cache_; }     // The client may be a member of a cache group.
  // Returns the latest keys from the MDS, or kNotFound with the reason. Never blocks.
  Result<proto::S3Keys> s3_keys() const;
  // Returns the latest recovery key from the MDS, or an empty string. Never blocks.
  std::string recovery_key() const;
  proto::ObjectCodes codes() const;  // Unlike fs(), this follows a replacement of the passphrase.
  // Asks the MDS whether it still accepts this client and its token. Blocks, and fails like Begin().
  Status CheckAdmission();
  // Checks that `token` is valid, and that it grants the same access as the token of this session.
  Status CheckEquivalent(const std::string& token);
  uint64_t id() const;
  uint64_t begun() const;  // Returns how many sessions have been opened.

 private:
  MdsSession(MdsSessionOptions options, std::unique_ptr<MdsClient> mds)
      : options_(std::move(options)), mds_(std::move(mds)) {}
  Result<proto::MountFsResponse> MountOnce();
  Status Mount();
  Status Refresh(const std::optional<proto::MountReport>& report, bool fetch_settings);
  uint64_t KeysVersion(const proto::FsInfo& fs) const;
  void RefreshIfDue();
  SteadyTime NextRenewal() const;

  const MdsSessionOptions options_;
  const std::unique_ptr<MdsClient> mds_;
  proto::FsInfo fs_;
  bool read_only_ = false, confined_ = false, serves_cache_ = false;
  std::string subdir_;
  meta::Squash squash_;
  // After Begin, only `task_` uses these.
  uint64_t keys_version_ = 0;  // The version of `s3_keys_`.
  bool healthy_ = true, reported_idle_ = false;
  SteadyTime renewed_at_{};

  mutable Mutex mu_;
  uint64_t id_ CURVEFS_GUARDED_BY(mu_) = 0;  // Zero while there is no session.
  uint64_t begun_ CURVEFS_GUARDED_BY(mu_) = 0;
  Duration time_ CURVEFS_GUARDED_BY(mu_){};  // The session timeout.
  Result<proto::S3Keys> s3_keys_ CURVEFS_GUARDED_BY(mu_) = Fail(Code::kNotFound);
  std::string recovery_key_ CURVEFS_GUARDED_BY(mu_);
  proto::ObjectCodes codes_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask task_{[this] {
    RefreshIfDue();
    task_.ScheduleAt(NextRenewal());
  }};
};

}  // namespace curvefs::client
