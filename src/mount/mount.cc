#include "mount/mount.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <functional>
#include <thread>
#include <vector>

#include "base/log.h"
#include "base/private_path.h"
#include "cli/base64.h"
#include "config/log.h"
#include "config/values.h"
#include "fs/cluster_data.h"
#include "fs/cluster_fs.h"
#include "fs/mount_source.h"
#include "fs/token_file.h"
#include "fuse/init.h"
#include "fuse/session.h"
#include "mount/daemon.h"
#include "mount/mount_environment.h"
#include "mount/mount_point.h"
#include "mount/mount_report.h"
#include "mount/mounts.h"
#include "proto/shared_numbers.h"
#include "vfs/virtual_names.h"

namespace curvefs::mount {
namespace {

bool IsBelow(const std::string& path, const std::string& top) {
  return path.starts_with(top) && (path.size() == top.size() || path[top.size()] == '/' || top == "/");
}

// What can be said before anything is done.
// The file system that `dir` would lie inside the files of; empty if none.
std::string EnclosingFileSystem(const std::string& dir) {
  std::error_code ignored;
  std::filesystem::path at = std::filesystem::absolute(dir, ignored).lexically_normal();
  while (at.has_relative_path()) {
    at = at.parent_path();
    if (std::filesystem::exists(at / "curvefs.toml", ignored)) return at.string();
  }
  return {};
}

std::vector<std::string> CacheDirs(const config::MountConfig& c);

Status CheckCacheDirs(const MountRequest& r) {
  const std::vector<std::string> dirs = CacheDirs(r.config);
  if (dirs.empty() && r.config.writeback)
    return {Code::kInvalid, "--writeback needs a disk to write to: give --cache-dir as well"};
  if (!r.cluster.empty() && r.config.writeback && dirs.size() > proto::kMostCacheDirs) {
    return {Code::kInvalid, "--cache-dir names " + std::to_string(dirs.size()) +
                                " directories; with --writeback a cluster takes " +
                                std::to_string(proto::kMostCacheDirs) + " at most"};
  }
  for (size_t i = 0; i < dirs.size(); ++i) {
    if (std::find(dirs.begin(), dirs.begin() + static_cast<ptrdiff_t>(i), dirs[i]) !=
        dirs.begin() + static_cast<ptrdiff_t>(i))
      return {Code::kInvalid, "--cache-dir names " + dirs[i] + " twice"};
    if (!r.dir.empty() && IsBelow(dirs[i], r.dir))
      return {Code::kInvalid, "the cache directory " + dirs[i] + " is inside DIR; choose a path outside it"};
    RETURN_IF_ERROR(CheckOutsideMount("the cache directory", dirs[i], r.mount_point));
    // The cache uses only the subdirectory that is named after the file system's UUID.
    const std::filesystem::path below = std::filesystem::path(r.mount_point).lexically_relative(dirs[i]);
    if (!below.empty() && fs::UuidBytes(below.begin()->string())) {
      RETURN_IF_ERROR(CheckDisjointFromMount("the cache directory", dirs[i], r.mount_point));
    }
  }
  return {};
}

Status CheckMountPoint(const MountRequest& r) {
  if (r.mount_point.empty())
    return {Code::kInvalid, "the mount point is empty; name a directory to mount on"};
  RETURN_IF_ERROR(CheckNotMounted(r.mount_point));
  struct stat st{};
  // A mount whose process died answers ENOTCONN; the session takes it away.
  if (::stat(r.mount_point.c_str(), &st) != 0 && errno != ENOTCONN) {
    Status status = FromErrno(errno, "mount point " + r.mount_point);
    if (errno == ENOENT)
      return {status.code(), r.mount_point + " does not exist; make it first: mkdir " + r.mount_point};
    return status;
  }
  if (st.st_mode != 0 && !S_ISDIR(st.st_mode))
    return {Code::kNotDirectory, r.mount_point + " is not a directory"};
  return {};
}

Status CheckDir(const MountRequest& r) {
  if (r.dir.empty())
    return {Code::kInvalid, "DIR is empty; name the directory that holds, or will hold, the file system"};
  if (std::string outer = EnclosingFileSystem(r.dir); !outer.empty()) {
    return {Code::kInvalid, "DIR (" + r.dir + ") lies in " + outer +
                                ", which is itself a CurveFS file system; choose a place outside"};
  }
  if (IsBelow(r.dir, r.mount_point) || IsBelow(r.mount_point, r.dir)) {
    return {Code::kInvalid,
            "DIR (" + r.dir + ") and the mount point (" + r.mount_point +
                ") lie one in the other; the mount would hide its own files. Choose another place"};
  }
  RETURN_IF_ERROR(CheckDisjointFromMount("DIR", r.dir, r.mount_point));
  return CheckCacheDirs(r);
}

// Knobs of what lies in DIR, or is chosen when a file system is made; and what a mount that shares its file
// system with others cannot have.
Status CheckClusterKnobs(const MountRequest& r) {
  for (const std::string_view option : kLocalMetadataOptions) {
    if (r.config.is_given(std::string(option)))
      return {Code::kInvalid,
              "--" + std::string(option) + " is for --standalone; " + r.cluster + " is a cluster's"};
  }
  for (const std::string_view option : kMdsManagedOptions) {
    if (r.config.is_given(std::string(option)))
      return {Code::kInvalid, "--" + std::string(option) +
                                  " is for --standalone; of a cluster's file system it is set by 'curvefs fs "
                                  "create' and 'curvefs fs update'"};
  }
  ASSIGN_OR_RETURN(const fs::MountSource place, fs::ParseClusterPlace(r.cluster));
  if (place.by_name()) return CheckCacheDirs(r);
  for (const char* knob :
       {"cache-dir", "writeback", "upload-threads", "upload-wait", "compress", "encrypt-passphrase-file",
        "encrypt-rsa-key", "s3-endpoint", "s3-region", "s3-style", "s3-ca"}) {
    if (r.config.is_given(knob))
      return {Code::kInvalid, std::string("--") + knob + " is not for " + r.cluster +
                                  ", which names a copyset alone; mount by name: mds://HOST:PORT/NAME"};
  }
  return {};
}

// And those that say how to reach a cluster.
Status CheckStandaloneKnobs(const MountRequest& r) {
  for (const std::string_view option : kClusterOnlyOptions) {
    if (r.config.is_given(std::string(option)))
      return {Code::kInvalid,
              "--" + std::string(option) +
                  " is for a cluster's file system, mds://...; a standalone one has no server"};
  }
  return {};
}

bool LogsToFile(const config::MountConfig& c) {
  return !c.log_file.empty() && c.log_file != "-" && c.log_file != "syslog";
}

// Paths that come from the file system's own settings are checked when its store is opened.
Status CheckFilesOutsideMount(const MountRequest& r) {
  const config::MountConfig& c = r.config;
  const std::pair<std::string_view, std::string> files[] = {
      {"the log file", LogsToFile(c) && !IsDescriptorPath(c.log_file) ? c.log_file : ""},
      {"the data directory",
       c.data.starts_with(fs::kDirectoryData) ? c.data.substr(fs::kDirectoryData.size()) : ""},
      {"the passphrase file", c.encrypt_passphrase_file},
      {"the RSA key", c.encrypt_rsa_key},
      {"the token file", c.token_file},
      {"the TLS CA file", c.tls_ca},
      {"the TLS certificate", c.tls_cert},
      {"the TLS key", c.tls_key},
      {"the S3 CA file", c.s3_ca}};
  for (const auto& [what, path] : files) RETURN_IF_ERROR(CheckOutsideMount(what, path, r.mount_point));
  return {};
}

Status CheckPlaces(const MountRequest& r) {
  RETURN_IF_ERROR(CheckMountPoint(r));
  RETURN_IF_ERROR(CheckFilesOutsideMount(r));
  if (r.cluster.empty()) {
    RETURN_IF_ERROR(CheckStandaloneKnobs(r));
    RETURN_IF_ERROR(CheckDir(r));
  } else {
    RETURN_IF_ERROR(CheckClusterKnobs(r));
    if ((r.config.kernel_flags & (MS_SYNCHRONOUS | MS_DIRSYNC)) != 0 &&
        (r.config.early_answers || r.config.write_lease))
      return {Code::kInvalid,
              "'sync' and 'dirsync' wait for each commit, --early-answers and --write-lease for none"};
  }
  if (::access("/dev/fuse", R_OK | W_OK) == 0) return {};
  if (errno == ENOENT) {
    return {Code::kNotFound,
            "/dev/fuse is missing; load the kernel module (modprobe fuse), in a container give it --device "
            "/dev/fuse and "
            "--cap-add SYS_ADMIN"};
  }
  return FromErrno(errno, "/dev/fuse may not be used; run as root, or let your user open it");
}

// Until the log can be opened (DIR may have to be made first), messages wait here.
class EarlyMessages {
 public:
  EarlyMessages() {
    SetLogSink(
        [this](LogLevel level, const std::string& message) { messages_.emplace_back(level, message); });
  }
  ~EarlyMessages() { SetLogSink(nullptr); }
  void Replay() {
    for (const auto& [level, message] : messages_) Log(level, message);
    messages_.clear();
  }

 private:
  std::vector<std::pair<LogLevel, std::string>> messages_;
};

std::string LogTarget(const MountRequest& r) {
  if (!r.config.log_file.empty()) return r.config.log_file;
  if (r.foreground) return "-";
  return r.config.read_only || r.dir.empty() ? "syslog" : r.dir + "/curvefs.log";
}

sigset_t EndSignals() {
  sigset_t set;
  sigemptyset(&set);
  for (int s : {SIGINT, SIGTERM}) sigaddset(&set, s);
  return set;
}

sigset_t WatchedSignals() {
  sigset_t set = EndSignals();
  for (int s : {SIGHUP, SIGUSR2}) sigaddset(&set, s);
  return set;
}

// 'curvefs umount --no-wait' sends it to a process that may have to wait for uploads at its end.
sigset_t NoWaitSignal() {
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, SIGUSR1);
  return set;
}

// Whether one of the signals, all of them blocked, has come that say not to wait for uploads: `set`, or
// SIGUSR1.
bool AskedToEnd(sigset_t set) {
  static std::atomic<bool> asked{false};
  sigaddset(&set, SIGUSR1);
  const timespec now{};
  if (::sigtimedwait(&set, nullptr, &now) > 0) asked = true;
  return asked;
}

std::vector<std::string> CacheDirs(const config::MountConfig& c) {
  std::vector<std::string> dirs;
  std::string_view list = c.cache_dir;
  while (!list.empty()) {
    const size_t end = std::min(list.find(':'), list.size());
    if (end > 0) dirs.emplace_back(list.substr(0, end));
    list.remove_prefix(std::min(end + 1, list.size()));
  }
  return dirs;
}

// Handles the signals of a mount process, which are blocked in every other thread. SIGINT and SIGTERM end the
// session; the second one also calls `give_up`, if it is set. SIGHUP reopens the log. SIGUSR2 calls `reopen`.
class SignalWatch {
 public:
  SignalWatch(fuse::Session& session, std::function<void()> give_up, std::function<void()> reopen)
      : give_up_(std::move(give_up)),
        reopen_(std::move(reopen)),
        thread_([this, &session] { Watch(session); }) {}
  ~SignalWatch() {
    done_ = true;
    ::pthread_kill(thread_.native_handle(), SIGTERM);
    thread_.join();
  }

 private:
  void Watch(fuse::Session& session) {
    const sigset_t set = WatchedSignals();
    for (bool again = false;;) {
      int signal = 0;
      if (::sigwait(&set, &signal) != 0) continue;
      if (done_) return;
      if (signal == SIGHUP) config::ReopenLog();
      if (signal == SIGUSR2 && !again) reopen_();
      if (signal == SIGHUP || signal == SIGUSR2) continue;
      Log(LogLevel::kInfo,
          std::string(::strsignal(signal)) + (again ? ", again: closing what is open" : ": unmounting"));
      if (again && give_up_) give_up_();  // first: the session waits for what is being served
      Status status = session.Stop(again ? fuse::Session::StopMode::kAbort : fuse::Session::StopMode::kWait);
      if (!status.ok()) Log(LogLevel::kError, "unmounting: " + status.ToString());
      again = true;
    }
  }

  const std::function<void()> give_up_, reopen_;
  std::atomic<bool> done_{false};
  std::thread thread_;
};

fuse::SessionOptions ToSessionOptions(const MountRequest& r) {
  fuse::SessionOptions o;
  o.mountpoint = r.mount_point;
  o.mount.fsname = r.cluster.empty() ? r.dir : r.cluster;
  o.shared = !r.cluster.empty();
  o.root = r.root;
  o.shared_times = {.entry = r.config.entry_cache, .attr = r.config.attr_cache};
  o.mount.allow_other = r.config.allow_other || ::geteuid() == 0;
  o.mount.flags = r.config.kernel_flags;
  o.workers = static_cast<int>(r.config.threads);
  // Read-ahead and write-back may wait for the store, each with a thread: others are served meanwhile. Few
  // are ever awake at a time.
  if (o.workers == 0)
    o.workers =
        fuse::kMaxBackground + std::clamp(2 * static_cast<int>(std::thread::hardware_concurrency()), 8, 32);
  o.writeback_cache = !r.config.no_writeback_cache;
  o.flush_on_close = r.config.sync_close || o.shared;
  o.log = [](std::string_view line) { Log(LogLevel::kWarning, std::string(line)); };
  return o;
}

// State of a `remount,rw` of a mount that was started read-only (mount/remount.h).
struct Reopening {
  std::atomic<bool> requested{false};  // the session is ending, and a writable one should follow
  std::optional<Status> result;        // to be reported once the file system is mounted again
};

// Who hears how it goes.
struct Listeners {
  Readiness& starter;
  MountReport& umount;
  Reopening& reopening;
};

// Ends a read-only session so that Serve can start a writable one. Fails if the mount is in use.
void BeginReopening(const MountRequest& r, fuse::Session& session, const Listeners& listeners) {
  Status status;
  if (r.config.read_only) {
    listeners.reopening.requested = true;
    if (::umount2(r.mount_point.c_str(), UMOUNT_NOFOLLOW) == 0) {
      (void)session.Stop(fuse::Session::StopMode::kAbort);
      return;
    }
    status = errno == EBUSY ? Status(Code::kBusy, "it is in use; close its files and directories first")
                            : FromErrno(errno, "unmount " + r.mount_point);
    listeners.reopening.requested = false;
  }
  listeners.umount.Reopened(status);
}

Result<std::unique_ptr<fuse::Session>> MountSession(const MountRequest& r, vfs::Vfs& vfs) {
  const MountPointLock lock(r.mount_point);
  RETURN_IF_ERROR(CheckNotMounted(r.mount_point));  // again: opening the file system takes time
  return fuse::Session::Mount(vfs, ToSessionOptions(r));
}

// Whether to go on waiting for so many uploads: neither one of the signals nor SIGUSR1 has come.
std::function<bool(uint64_t objects, uint64_t bytes)> Draining(MountReport& report, sigset_t signals) {
  return [&report, signals](uint64_t objects, uint64_t bytes) {
    report.Waiting(objects, bytes);
    return !AskedToEnd(signals);
  };
}

// Serves until it is unmounted, and stores what is dirty with `shutdown`. With `give_up` it may wait for
// servers without end, and `give_up` ends that.
Status ServeSession(const MountRequest& r, vfs::Vfs& vfs, const std::string& what, const Listeners& listeners,
                    const std::function<Status()>& shutdown, const std::function<void()>& give_up = nullptr) {
  auto session = MountSession(r, vfs);
  if (!session) {
    (void)shutdown();
    return session.error();
  }
  Log(LogLevel::kInfo, what + " is mounted at " + r.mount_point + " (curvefs " CURVEFS_VERSION ")");
  if (auto mount = FindMount(r.mount_point)) listeners.umount.Mounted(mount->device);
  if (listeners.reopening.result) listeners.umount.Reopened(*listeners.reopening.result);
  listeners.reopening.result.reset();
  if (!listeners.starter.Ready()) {
    Log(LogLevel::kWarning, "the command that started this has been ended: unmounting");
    (void)(*session)->Stop(fuse::Session::StopMode::kWait);
  }
  if (!r.foreground) config::RedirectStderrToLog();
  std::optional<SignalWatch> watch(std::in_place, **session, give_up,
                                   [&] { BeginReopening(r, **session, listeners); });
  const Status served = (*session)->Run();
  listeners.umount.Unmounted();
  if (!give_up) watch.reset();  // `shutdown` looks at the signals itself
  const Status stored = shutdown();
  watch.reset();
  session->reset();
  listeners.umount.Ended(stored);
  if (!served.ok()) Log(LogLevel::kError, "serving the mount: " + served.ToString());
  if (stored.ok()) {
    Log(LogLevel::kInfo, r.mount_point + " is unmounted, all is stored");
  } else {
    Log(LogLevel::kError, "not all could be stored: " + stored.ToString());
  }
  return stored.ok() ? served : stored;
}

Result<fs::Secret> SecretOf(const config::MountConfig& c) {
  ASSIGN_OR_RETURN(fs::Secret secret,
                   fs::ReadSecret(Disk::Posix(), c.encrypt_passphrase_file, c.encrypt_rsa_key,
                                  std::getenv(fs::kPassphraseVariable)));
  secret.from_environment |= c.from_environment.contains("encrypt-passphrase-file") ||
                             c.from_environment.contains("encrypt-rsa-key");
  return secret;
}

// Returns `request` for a mount that turned out to be read-only.
MountRequest AsReadOnly(MountRequest request) {
  request.config.read_only = true;
  request.config.kernel_flags |= MS_RDONLY;
  return request;
}

// The user did not ask for a read-only mount, so the reason also goes to the terminal.
void WarnNotOwner(const MountRequest& r, const Status& refusal) {
  Log(LogLevel::kWarning, "mounting read-only reason=" + refusal.message());
  if (LogTarget(r) != "-") std::fprintf(stderr, "curvefs mount: warning: %s\n", refusal.message().c_str());
}

Status ServeStandalone(const MountRequest& r, EarlyMessages& early, const Listeners& listeners) {
  fs::StandaloneOptions options = ToStandaloneOptions(r);
  options.draining = Draining(listeners.umount, EndSignals());
  const config::MountConfig& c = r.config;
  ASSIGN_OR_RETURN(options.stack.secret, SecretOf(c));
  ASSIGN_OR_RETURN(auto fs, fs::Standalone::Open(r.dir, std::move(options)));
  const std::string engine(EngineName(fs->dir().description().engine));
  if (r.config.is_given("meta-memory") && fs->dir().description().engine == metaserver::MetaEngine::kMemory) {
    (void)fs->Shutdown();
    return {Code::kInvalid, "--meta-memory bounds the rocksdb engine, and " + r.dir +
                                " has the memory engine, which needs what it needs"};
  }
  // DIR is there now.
  if (Status s = LogTarget(r) == "-" ? Status() : config::StartLog(LogTarget(r), r.config.log_level);
      !s.ok()) {
    (void)fs->Shutdown();
    return s;
  }
  early.Replay();
  if (fs->dir().crashed_user().pid != 0) {
    Log(LogLevel::kWarning, r.dir + " was not closed cleanly by process " +
                                std::to_string(fs->dir().crashed_user().pid) + "; recovered, " +
                                std::to_string(fs->copyset().recovery().batches) +
                                " changes replayed from the journal");
  }
  const bool is_owner = fs->store_writable().ok();
  if (!is_owner) WarnNotOwner(r, fs->store_writable());
  return ServeSession(is_owner ? r : AsReadOnly(r), fs->vfs(), r.dir + " (" + engine + " engine)", listeners,
                      [&fs] { return fs->Shutdown(); });
}

Status ServeCluster(const MountRequest& r, std::string* token, EarlyMessages& early,
                    const Listeners& listeners) {
  const fs::StandaloneOptions common = ToStandaloneOptions(r);
  fs::ClusterFsOptions options{.objects = common.objects,
                               .stack = common.stack,
                               .mount_point = r.mount_point,
                               .cache = common.data,
                               .vfs = common.vfs};
  ASSIGN_OR_RETURN(options.place, fs::ParseClusterPlace(r.cluster));
  ASSIGN_OR_RETURN(options.stack.secret, SecretOf(r.config));
  options.cluster = r.config.cluster;
  options.timeout = r.config.timeout;
  options.early_answers = r.config.early_answers;
  options.write_lease = r.config.write_lease;
  options.keep_back = !r.config.store_at_close && !r.config.early_answers &&
                      (r.config.kernel_flags & (MS_SYNCHRONOUS | MS_DIRSYNC)) == 0;
  options.vfs.direct_io = r.config.direct_io;
  options.cache.elsewhere_patience = r.config.upload_wait;
  // The others are watched for until the end (SignalWatch).
  options.draining = Draining(listeners.umount, NoWaitSignal());
  options.tls = {.ca = r.config.tls_ca, .cert = r.config.tls_cert, .key = r.config.tls_key};
  options.owner = HostName() + " " + std::to_string(::getpid()) + " " + cli::AsText(r.mount_point);
  options.owner.resize(std::min(options.owner.size(), kMaxSessionOwner));
  while (!cli::IsPlainUtf8(options.owner)) options.owner.pop_back();  // half a character
  if (token->empty()) {  // ReadToken removes it from the environment, so it works only once
    ASSIGN_OR_RETURN(*token, fs::ReadToken(r.config.token_file));
  }
  options.token = *token;
  if (LogTarget(r) != "-") RETURN_IF_ERROR(config::StartLog(LogTarget(r), r.config.log_level));
  early.Replay();
  ASSIGN_OR_RETURN(auto fs, fs::ClusterFs::Open(Disk::Posix(), std::move(options)));
  MountRequest as_allowed = fs->read_only() ? AsReadOnly(r) : r;
  as_allowed.root = fs->root();
  if (!fs->store_writable().ok()) {
    WarnNotOwner(r, fs->store_writable());
  } else if (fs->read_only() && !r.config.read_only) {
    Log(LogLevel::kInfo, "the token allows to read only: so is the mount");
  }
  return ServeSession(
      as_allowed, fs->vfs(), r.cluster, listeners, [&fs] { return fs->Shutdown(); }, [&fs] { fs->GiveUp(); });
}

Result<MountResources> ResourcesOf(const MountRequest& r) {
  MountResources resources{.mount_point = r.mount_point};
  if (r.cluster.empty()) resources.locks.push_back(r.dir);
  std::string name = r.dir;
  if (!r.cluster.empty()) {
    ASSIGN_OR_RETURN(const fs::MountSource place, fs::ParseClusterPlace(r.cluster));
    name = place.fs;
  }
  for (const std::string& dir : CacheDirs(r.config)) resources.locks.push_back(dir + ":" + name);
  return resources;
}

Status Serve(const MountRequest& r, Readiness& readiness) {
  ASSIGN_OR_RETURN(const MountResources resources, ResourcesOf(r));
  AwaitPreviousMounts(resources, /*uploads=*/!r.config.read_only);  // while signals can still interrupt it
  const sigset_t set = WatchedSignals();
  ::pthread_sigmask(SIG_BLOCK, &set, nullptr);
  const sigset_t no_wait = NoWaitSignal();
  ::pthread_sigmask(SIG_BLOCK, &no_wait, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
  MountReport report(resources);
  Reopening reopening;
  const Listeners listeners{readiness, report, reopening};
  std::string token;
  const auto serve = [&](const MountRequest& request) -> Status {
    EarlyMessages early;
    if (LogTarget(request) == "-") RETURN_IF_ERROR(config::StartLog("-", request.config.log_level));
    return request.cluster.empty() ? ServeStandalone(request, early, listeners)
                                   : ServeCluster(request, &token, early, listeners);
  };
  Status status = serve(r);
  while (reopening.requested.exchange(false)) {
    MountRequest writable = r;
    writable.config.read_only = false;
    writable.config.kernel_flags &= ~uint64_t{MS_RDONLY};
    reopening.result = Status();
    status = serve(writable);
    if (!reopening.result) continue;
    // The writable mount did not start. Restore the read-only one.
    reopening.result = status;
    status = serve(r);
  }
  return status;
}

// The parent's last step: the mount answers as one asks it.
Status AskMount(const MountRequest& r) {
  struct statfs fs{};
  struct stat st{};
  if (::statfs(r.mount_point.c_str(), &fs) != 0 || ::stat(r.mount_point.c_str(), &st) != 0) {
    return FromErrno(errno, r.mount_point + " was mounted but does not answer; see " + LogTarget(r));
  }
  // The first lookup of a name takes the directory's lock, which a stalled operation may hold later.
  for (const std::string_view name : {vfs::kStatsName, vfs::kConfigName, vfs::kControlName})
    (void)::stat((r.mount_point + "/" + std::string(name)).c_str(), &st);
  return {};
}

// Symbolic links stay as they are: what they lead to may be exchanged while the file system lives.
std::string Absolute(const std::string& path) {
  std::error_code error;
  std::string absolute = std::filesystem::absolute(path, error).string();
  return error ? path : absolute;
}

}  // namespace

Status CheckPathOwners(const MountRequest& r) {
  if (!r.dir.empty()) RETURN_IF_ERROR(CheckTrustedPath(r.dir));
  for (const std::string& dir : CacheDirs(r.config)) RETURN_IF_ERROR(CheckTrustedPath(dir));
  if (!LogsToFile(r.config) || IsDescriptorPath(r.config.log_file)) return {};
  return CheckTrustedPath(r.config.log_file);
}

void MakePathsAbsolute(MountRequest* request) {
  config::MountConfig& c = request->config;
  (void)fs::S3CredentialsFile();  // resolves a relative path now
  for (std::string* file : {&c.encrypt_passphrase_file, &c.encrypt_rsa_key, &c.s3_ca, &c.tls_ca, &c.tls_cert,
                            &c.token_file, &c.tls_key, &c.log_file}) {
    const bool special = file == &c.log_file && (c.log_file == "-" || c.log_file == "syslog");
    if (!file->empty() && !special) *file = Absolute(*file);
  }
  if (c.data.starts_with(fs::kDirectoryData) && c.data.size() > fs::kDirectoryData.size())
    c.data = std::string(fs::kDirectoryData) + Absolute(c.data.substr(fs::kDirectoryData.size()));
  std::string cache_dirs;
  for (const std::string& dir : CacheDirs(c))
    cache_dirs += (cache_dirs.empty() ? "" : ":") + AbsolutePath(dir);
  c.cache_dir = std::move(cache_dirs);
  if (!request->dir.empty()) request->dir = AbsolutePath(request->dir);
  if (!request->mount_point.empty()) request->mount_point = AbsolutePath(request->mount_point);
}

fs::StandaloneOptions ToStandaloneOptions(const MountRequest& r) {
  const config::MountConfig& c = r.config;
  fs::StandaloneOptions o;
  // Without --meta-engine an existing file system says itself which it has.
  if (c.is_given("meta-engine")) o.engine = *ParseEngine(c.meta_engine);
  if (c.is_given("capacity") || c.is_given("inodes")) o.limits = meta::Quota{c.capacity, c.inodes};
  o.user = {.pid = ::getpid(), .command = "mount", .mount_point = r.mount_point};
  auto given = [&c](const char* name, const std::string& value) {
    return c.is_given(name) ? std::optional(value) : std::nullopt;
  };
  o.objects = {.data = given("data", c.data),
               .s3_endpoint = given("s3-endpoint", c.s3_endpoint),
               .s3_region = given("s3-region", c.s3_region),
               .s3_style = given("s3-style", c.s3_style),
               .s3_ca = given("s3-ca", c.s3_ca),
               .s3_sse = given("s3-sse", c.s3_sse),
               .s3_storage_class = given("s3-storage-class", c.s3_storage_class),
               .s3_sign_payload = c.s3_payload == "signed",
               .s3_uploads = c.s3_uploads,
               .s3_downloads = c.s3_downloads,
               .s3_upload_limit = c.s3_upload_limit,
               .s3_download_limit = c.s3_download_limit,
               .s3_timeout = c.s3_timeout};
  o.objects.mount_point = r.mount_point;
  o.copyset.rocks.memory_bytes = c.meta_memory;
  o.copyset.commit_interval = c.commit_interval;
  o.copyset.snapshot_journal_bytes = c.snapshot_journal;
  const bool as_before = c.cache_dir.empty() && !c.is_given("memory-cache-size");
  const uint64_t memory = as_before ? c.cache_size : c.memory_cache_size;
  o.data.write_cache_bytes = memory / 2;
  o.data.read_cache_bytes = memory - memory / 2;
  o.data.staged_total = memory / 4;
  // By default Linux lets a FUSE mount have 1% of its dirty page limit, which is about 0.2% of the memory.
  const auto machine_memory = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES) * ::sysconf(_SC_PAGESIZE));
  o.data.overdraft_bytes = std::max(o.data.overdraft_bytes, machine_memory / 128);
  o.stack.cache_dirs = CacheDirs(c);
  if (c.is_given("cache-size")) o.stack.cache_bytes = c.cache_size;
  o.stack.free_space_ratio = static_cast<double>(c.free_space_ratio) / 1000;
  o.stack.writeback = c.writeback;
  o.stack.upload_threads = static_cast<uint32_t>(c.upload_threads);
  if (c.is_given("compress")) o.stack.compress = *object::ParseCompression(c.compress);
  o.data.inline_max = c.inline_max;
  o.data.staged_max = c.stage_max;
  o.data.flush_age = c.commit_interval;
  o.durable_names = (c.kernel_flags & (MS_SYNCHRONOUS | MS_DIRSYNC)) != 0;
  o.vfs.read_only = c.read_only;
  o.vfs.dir_atime = (c.kernel_flags & MS_NODIRATIME) == 0;
  o.vfs.trash = c.trash;
  o.vfs.sync_close = c.sync_close;
  o.vfs.kernel_times = !c.no_writeback_cache && r.cluster.empty();
  o.vfs.atime = c.atime == "noatime"  ? vfs::VfsOptions::Atime::kNoatime
                : c.atime == "strict" ? vfs::VfsOptions::Atime::kStrict
                                      : vfs::VfsOptions::Atime::kRelatime;
  o.vfs.config_text = config::ConfigText(c) + "mount.point = \"" + r.mount_point +
                      "\"\nmount.pid = " + std::to_string(::getpid()) + "\n";
  return o;
}

Status Mount(const MountRequest& request) {
  RETURN_IF_ERROR(CheckPlaces(request));
  if (request.foreground) {
    Readiness nobody(-1);
    return Serve(request, nobody);
  }
  RETURN_IF_ERROR(RunInBackground([&](Readiness& readiness) {
    Status status = Serve(request, readiness);
    readiness.Failed(status);
    return status.ok() ? 0 : 1;
  }));
  return AskMount(request);
}

}  // namespace curvefs::mount
