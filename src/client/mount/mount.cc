#include "client/mount/mount.h"

#include <fcntl.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/sysmacros.h>
#include <syslog.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <set>
#include <thread>
#include <vector>

#include "client/fuse/init.h"
#include "client/fuse/passed_device.h"
#include "client/fuse/session.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/local_state/token_file.h"
#include "client/mount/mount_point.h"
#include "client/mount/mount_report.h"
#include "client/mount/restart_state.h"
#include "client/mount/signals.h"
#include "client/mount/supervisor.h"
#include "client/mount/systemd.h"
#include "client/vfs/virtual_names.h"
#include "common/base/daemon.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/memory.h"
#include "common/base/wording.h"
#include "common/config/log.h"
#include "common/config/values.h"
#include "common/net/http/http_service.h"
#include "common/net/token.h"

namespace curvefs::mount {
namespace {

Status CheckMountPoint(const MountRequest& r) {
  if (r.mount_point.empty())
    return {Code::kInvalid, "the mount point is empty; name a directory to mount on"};
  RETURN_IF_ERROR(CheckNotMounted(r.mount_point));
  struct stat st{};
  // A mount whose process has died returns ENOTCONN. fuse::Session::Mount detaches it.
  if (::stat(r.mount_point.c_str(), &st) != 0 && errno != ENOTCONN) {
    Status status = FromErrno(errno, "mount point " + r.mount_point);
    if (errno == ENOENT)
      return {status.code(),
              fmt::format("the mount point {0} does not exist; create it with 'mkdir {0}'", r.mount_point)};
    return status;
  }
  if (st.st_mode != 0 && !S_ISDIR(st.st_mode))
    return {Code::kNotDirectory, fmt::format("the mount point {} is not a directory", r.mount_point)};
  return {};
}

// Only the kernel can enforce these flags, so the helper that has mounted must have set them.
Status CheckFlagsOfHelper(const MountRequest& r, const fs::MountEntry& mount) {
  constexpr std::pair<uint64_t, std::string_view> kFlags[] = {{MS_NOSUID, "nosuid"},
                                                              {MS_NODEV, "nodev"},
                                                              {MS_NOEXEC, "noexec"},
                                                              {config::kMountNoSymfollow, "nosymfollow"}};
  std::vector<std::string_view> missing;
  for (const auto& [flag, name] : kFlags) {
    if ((r.config.kernel_flags & flag) != 0 && !mount.options.contains(fmt::format(",{},", name)))
      missing.push_back(name);
  }
  if (missing.empty()) return {};
  if (mount.mount_point.empty()) {
    fmt::print(stderr, "curvefs mount: warning: cannot verify that the helper has mounted {} with {}\n",
               r.mount_point, fmt::join(missing, ","));
    return {};
  }
  return {Code::kInvalid, fmt::format("the helper has mounted {} without {}; add that to the helper's "
                                      "options, or waive it with an option such as '-o {}'",
                                      mount.mount_point, fmt::join(missing, ","), missing.front().substr(2))};
}

// Runs the checks that are possible before the file system is opened.
Status CheckRequest(const MountRequest& r) {
  if (const auto fd = r.passed_device()) {
    RETURN_IF_ERROR(fuse::PreparePassedDevice(*fd));
    RETURN_IF_ERROR(CheckFlagsOfHelper(r, fs::FindMountOfDevice(fuse::DeviceOfConnection(*fd))));
    return setup::CheckOptions(r);
  }
  RETURN_IF_ERROR(CheckMountPoint(r));
  RETURN_IF_ERROR(setup::CheckOptions(r));
  if (::access("/dev/fuse", R_OK | W_OK) == 0) return {};
  if (errno == ENOENT) {
    return {Code::kNotFound,
            "/dev/fuse is missing; load the kernel module with 'modprobe fuse', or start the container with "
            "'--device /dev/fuse --cap-add SYS_ADMIN'"};
  }
  return FromErrno(errno,
                   "cannot open /dev/fuse (run as root, or give your user read and write access to it)");
}

// Buffers log lines until the log is open. The default log file is inside DIR, which may not exist yet.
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

fuse::SessionOptions ToSessionOptions(const MountRequest& r) {
  fuse::SessionOptions o;
  o.mount.passed_fd = r.passed_device().value_or(-1);
  o.mount.fsname = r.source();
  o.shared = r.is_cluster() && r.config.snapshot.empty();
  o.root = r.root;
  o.mount.allow_other = r.config.allow_other || ::geteuid() == 0;
  o.allow_idmap = r.config.allow_idmap;
  o.mount.flags = r.config.kernel_flags;
  o.workers = static_cast<int>(r.config.threads);
  // Each background request (read-ahead, write-back) can block a thread on the store. The additional threads
  // serve the foreground requests in the meantime.
  if (o.workers == 0)
    o.workers =
        fuse::kMaxBackground + std::clamp(2 * static_cast<int>(std::thread::hardware_concurrency()), 8, 32);
  o.cache_directories =
      r.config.trash == Duration();  // The trash must see each listing (docs/design/metadata.md).
  o.flush_on_close = r.config.sync_close || o.shared;
  return o;
}

// State of a `remount,rw` of a mount that was started read-only (client/mount/remount.h).
struct Reopening {
  std::atomic<bool> requested{false};  // The session is ending, and a writable one should follow.
  std::optional<Status> result;        // Reported once the file system is mounted again.
  std::optional<fs::FileSystemOptions::Restart> identity;  // What the last session has served.
};

// What a restarted process has received from its supervisor.
struct Resumption {
  MountState state;
  bool crashed = false;
  Handover handover;  // After a crash, it has only `paused_at`.
};

// The state of the mount process that lasts across FUSE sessions.
struct Process {
  Readiness& starter;
  MountReport& report;
  int supervisor = -1;            // The socket, or -1 if the mount runs without a supervisor.
  SharedState* shared = nullptr;  // Null without a supervisor.
  std::optional<Credentials>
      credentials;  // Read once, because ReadToken removes the token from the environment.
  std::optional<Resumption> resumption;  // Set until a restarted process serves.
  Reopening reopening;
  // How long the mount serves its users after SIGTERM during a shutdown, when D-Bus may already be gone.
  const Duration grace_period = std::min<Duration>(GetStopPolicy().timeout / 2, std::chrono::minutes(1));
  std::atomic<uint64_t> device{0};  // The st_dev of the current session.
};

// Returns the directory on which the file system is mounted. If a helper has chosen it, it may be unknown,
// and the result is then empty.
std::string MountedPath(const MountRequest& r, const std::optional<Resumption>& resumption) {
  const auto fd = r.passed_device();
  if (!fd) return r.mount_point;
  return fs::FindMountOfDevice(resumption ? resumption->state.connection.device
                                          : fuse::DeviceOfConnection(*fd))
      .mount_point;
}

void NotifySupervisor(const Process& process, const Message& message) {
  if (process.supervisor < 0) return;
  if (const Status sent = SendMessage(process.supervisor, message); !sent.ok())
    LogWarning("failed to notify the supervisor; the mount may not survive a crash", {{"error", sent}});
}

// Ends a read-only session so that Serve can start a writable one. Fails if the mount is in use.
void BeginReopening(const MountRequest& r, fuse::Session& session, Process& process) {
  Status status;
  if (!r.config.snapshot.empty()) {
    status = {Code::kReadOnly, "a snapshot is always read-only"};
  } else if (r.config.read_only && r.passed_device()) {
    status = {Code::kNotSupported, "a helper has mounted it; unmount and mount again"};
  } else if (r.config.read_only) {
    process.reopening.requested = true;
    if (::umount2(r.mount_point.c_str(), UMOUNT_NOFOLLOW) == 0) {
      (void)session.Stop(fuse::Session::StopMode::kAbort);
      return;
    }
    status = errno == EBUSY ? Status(Code::kBusy, "it is in use; close its files and directories first")
                            : FromErrno(errno, "unmount " + r.mount_point);
    process.reopening.requested = false;
  }
  process.report.Reopened(status);
}

// Returns the state that the supervisor passes to the next process.
Message ServingMessage(const MountRequest& given, const Credentials& credentials, fs::FileSystem& file_system,
                       fuse::Session& session) {
  const fuse::Connection connection = session.connection();
  return {MessageType::kServing,
          EncodeMountState({given, credentials, file_system.live_root(), connection, file_system.uuid()}),
          connection.devices};
}

// Makes everything durable and exits, leaving the connection, the sessions and the locks to the next process.
// That one starts as it would after a crash. Returns only after a failure, and the mount then continues.
Status HandOver(const MountRequest& given, fs::FileSystem& file_system, fuse::Session& session,
                Process& process) {
  constexpr Duration kTimeout = std::chrono::seconds(30);
  constexpr uint64_t kMaxReplayedBytes = 4 << 20;
  if (process.shared == nullptr) return {Code::kNotSupported, "the mount has no supervisor"};
  Credentials next = *process.credentials;
  // The token file need not outlive the start of the mount.
  if (const auto token =
          net::ParseToken(Disk::Posix().ReadWholeFile(given.config.token_file, 4096).value_or(""));
      token && *token != next.token)
    next.previous_token = std::exchange(next.token, *token);
  const bool replaces_token = next.token != process.credentials->token;
  if (const Status s = file_system.CheckRestartable(replaces_token ? next.token : ""); !s.ok())
    return {s.code(), "a new process could not start now: " + s.message()};
  metaserver::StandaloneStore* copyset = file_system.read_only() ? nullptr : file_system.copyset();
  // A checkpoint saves the next process from replaying the journal while the mount is paused.
  if (copyset != nullptr && copyset->stats().journal.disk_bytes > kMaxReplayedBytes)
    (void)copyset->CheckpointNow();
  RETURN_IF_ERROR(session.Quiesce(Clock::System().Steady() + kTimeout));
  Handover handover{file_system.HeldLocks(), session.LockWaiters(), session.paused_at()};
  // Append locks belong to this process, not to an application.
  std::erase_if(handover.locks, [](const auto& held) { return held.lock.kind == meta::LockKind::kAppend; });
  file_system.vfs().admin().PrepareHandover();
  Status status = process.shared->SetHandover(handover, session.connection().devices);
  if (status.ok() && replaces_token)
    status = SendMessage(process.supervisor, ServingMessage(given, next, file_system, session));
  if (status.ok()) status = SendMessage(process.supervisor, {MessageType::kHandedOver});
  if (status.ok()) {
    LogInfo("exiting for an upgrade");
    std::_Exit(0);
  }
  session.Unpause();
  return status;
}

// The flags of the superblock are the only record of a `remount,ro`. A bind mount does not change them.
bool IsMountedReadOnly(uint64_t device) {
  const std::string name = fmt::format("{}:{}", major(device), minor(device));
  return std::ranges::any_of(fs::CurrentMounts(), [&](const fs::MountEntry& mount) {
    return mount.device == name && mount.options.contains(",ro,");
  });
}

Result<std::unique_ptr<fuse::Session>> MountSession(const MountRequest& r, fs::FileSystem& file_system,
                                                    const Process& process) {
  fuse::SessionOptions options = ToSessionOptions(r);
  options.mountpoint = MountedPath(r, process.resumption);
  options.monitor = &file_system.meters().operations;
  options.squash = file_system.squash();
  if (options.allow_idmap && options.squash.enabled())
    return Fail(
        Code::kInvalid,
        "--allow-idmap hides the users whom the token squashes; omit it, or use a token without squashing");
  if (process.shared != nullptr) options.recovery = &process.shared->table();
  options.on_disconnect = [&process] { NotifySupervisor(process, {MessageType::kDisconnected}); };
  if (const auto& resumed = process.resumption) {
    file_system.NoteRemount();
    return fuse::Session::Resume(file_system.vfs(), std::move(options), resumed->state.connection,
                                 resumed->crashed, resumed->handover.waiters);
  }
  if (r.passed_device()) return fuse::Session::Mount(file_system.vfs(), std::move(options));
  const MountPointLock lock(r.mount_point);
  RETURN_IF_ERROR(CheckNotMounted(r.mount_point));  // Another process may have mounted in the meantime.
  return fuse::Session::Mount(file_system.vfs(), std::move(options));
}

// Returns null without --metrics.
Result<std::unique_ptr<net::HttpService>> ServeMetrics(const MountRequest& r, fs::FileSystem& file_system) {
  if (r.config.metrics.empty()) return nullptr;
  const auto address = net::ParseAddress(r.config.metrics);
  if (!address) return Fail(Code::kInvalid, "--metrics: " + address.error().message());
  return net::HttpService::StartMetrics({*address}, [&file_system] { return file_system.MetricsText(); });
}

// Returns a callback that publishes the pending uploads, and stops the wait as ShouldStopWaiting says.
fs::UploadProgress ReportUploads(MountReport& report, bool or_termination) {
  return [&report, or_termination](uint64_t objects, uint64_t bytes) {
    report.Waiting(objects, bytes);
    return !ShouldStopWaiting(or_termination);
  };
}

// Logs that the session is about to serve, and notifies the supervisor and waiting commands. `given` is the
// request before it was adjusted to the opened file system.
void AnnounceSession(const MountRequest& given, fs::FileSystem& file_system, fuse::Session& session,
                     Process& process) {
  const fs::FsDir* dir = file_system.dir();
  LogInfo(!process.resumption           ? "mounted the file system"
          : process.resumption->crashed ? "resumed the mount after a crash"
                                        : "resumed the mount after an upgrade",
          {{"fs", given.source()},
           {"mount_point", given.mount_point},
           {"metadata", dir != nullptr ? std::string(fs::EngineName(dir->description().engine)) : "cluster"},
           {"version", CURVEFS_VERSION}});
  process.resumption.reset();
  const fuse::Connection connection = session.connection();
  process.device = connection.device;
  process.report.Mounted(fmt::format("{}:{}", major(connection.device), minor(connection.device)));
  NotifySupervisor(process, ServingMessage(given, *process.credentials, file_system, session));
  if (process.reopening.result) process.report.Reopened(*process.reopening.result);
  process.reopening.result.reset();
  if (!process.starter.Ready()) {
    LogWarning("the mount command was killed before it finished; unmounting");
    (void)session.Stop(fuse::Session::StopMode::kWait);
  }
  if (!given.foreground) config::RedirectStderrToLog();
}

SignalWatch::Handlers SignalHandlers(const MountRequest& given, const MountRequest& r,
                                     fs::FileSystem& file_system, fuse::Session& session, Process& process) {
  const auto stop = [&session](fuse::Session::StopMode mode) {
    if (const Status s = session.Stop(mode); !s.ok()) LogError("failed to unmount", {{"error", s}});
  };
  const auto unmount = [&, stop] {
    if (!IsSystemStopping()) return stop(fuse::Session::StopMode::kWait);
    session.Disconnect(process.grace_period, [&r] { return !fs::ProcessesUsing(r.mount_point, 1).empty(); });
  };
  return {.unmount = unmount,
          .abort =
              [&, stop] {
                if (r.is_cluster())
                  file_system.GiveUp();  // Must come first, because Stop waits for requests.
                stop(fuse::Session::StopMode::kAbort);
              },
          .disconnect = [&] { session.Disconnect(); },
          .reopen = [&] { BeginReopening(r, session, process); },
          .upgrade =
              [&] {
                const Status refusal = HandOver(given, file_system, session, process);
                LogWarning("refused an upgrade", {{"error", refusal}});
                NotifySupervisor(process, {MessageType::kRefused, ErrorText(refusal)});
              }};
}

// Serves FUSE requests until the file system is unmounted, and then shuts it down.
Status ServeSession(const MountRequest& given, const MountRequest& r, fs::FileSystem& file_system,
                    Process& process) {
  auto metrics = ServeMetrics(r, file_system);
  if (!metrics && process.resumption) {
    LogError("failed to serve metrics after a restart", {{"error", metrics.error()}});
    metrics = nullptr;
  }
  auto session = metrics ? MountSession(r, file_system, process) : Fail(metrics.error());
  if (!session) {
    (void)file_system.Shutdown();
    return session.error();
  }
  AnnounceSession(given, file_system, **session, process);
  std::optional<SignalWatch> watch(std::in_place, SignalHandlers(given, r, file_system, **session, process));
  const MemoryTrimmer trimmer;
  const Status served = (*session)->Run();
  metrics->reset();  // The next mount may need the port.
  process.report.Unmounted();
  // The shutdown of a cluster file system can wait for servers indefinitely, so a second signal must be able
  // to cancel it. A standalone file system waits only for uploads, and ReportUploads polls the signals.
  if (!r.is_cluster()) watch.reset();
  const Status stored = file_system.Shutdown();
  watch.reset();
  session->reset();
  process.report.Ended(stored);
  if (!served.ok()) LogError("the FUSE session failed", {{"mount_point", r.mount_point}, {"error", served}});
  if (stored.ok()) {
    LogInfo("unmounted cleanly", {{"mount_point", r.mount_point}});
  } else {
    LogError("unmounted, but failed to store all data", {{"mount_point", r.mount_point}, {"error", stored}});
    // After a shutdown, an operator looks for failures in the system's log.
    if (LogTarget(r).starts_with('/'))
      ::syslog(LOG_ERR, "failed to store all data of %s; see %s", r.mount_point.c_str(),
               LogTarget(r).c_str());
  }
  return stored.ok() ? served : stored;
}

// Returns `request` for a mount that turned out to be read-only.
MountRequest AsReadOnly(MountRequest request) {
  request.config.read_only = true;
  request.config.kernel_flags |= MS_RDONLY;
  return request;
}

// The user did not ask for a read-only mount, so the reason also goes to the terminal.
void WarnNotOwner(const MountRequest& r, const Status& refusal) {
  LogWarning("mounting read-only", {{"reason", refusal.message()}});
  if (LogTarget(r) != "-") std::fprintf(stderr, "curvefs mount: warning: %s\n", refusal.message().c_str());
}

// Starts the log that LogTarget selects, unless that is standard error, and writes the buffered lines to it.
Status OpenLog(const MountRequest& r, const Process& process, EarlyMessages& early) {
  Status started = LogTarget(r) == "-" ? Status() : config::StartLog(LogTarget(r), r.config.log_level);
  // A log file that has become unusable must not keep a mount from recovering.
  if (!started.ok() && process.resumption) started = config::StartLog("syslog", r.config.log_level);
  RETURN_IF_ERROR(started);
  early.Replay();
  return {};
}

// The startup steps that need the directory of a standalone file system to be open.
Status FinishStandaloneStartup(const MountRequest& r, fs::FileSystem& file_system, const Process& process,
                               EarlyMessages& early) {
  const fs::FsDir& dir = *file_system.dir();
  if (r.config.is_given("metadata-cache-size") &&
      dir.description().engine == metaserver::MetaEngine::kMemory) {
    return {Code::kInvalid,
            fmt::format("--metadata-cache-size limits only the rocksdb engine, but {} uses the memory "
                        "engine; omit --metadata-cache-size",
                        r.dir)};
  }
  RETURN_IF_ERROR(OpenLog(r, process, early));
  if (dir.crashed_holder().pid != 0 && (!process.resumption || process.resumption->crashed)) {
    LogWarning("recovered a file system that was not closed cleanly",
               {{"fs", r.dir},
                {"pid", dir.crashed_holder().pid},
                {"replayed_batches", file_system.copyset()->recovery().batches}});
  }
  return {};
}

void PrepareForShutdown(const MountRequest& r, fs::FileSystem& file_system, const Process& process) {
  const bool needs_network = r.is_cluster() || file_system.dir()->description().url.data.contains("://");
  if (!SubscribeToShutdown(needs_network) || process.resumption || process.reopening.identity) return;
  if (const Status started = StartShutdownUnit(); !started.ok()) {
    if (!needs_network) return;
    std::fprintf(stderr,
                 "curvefs mount: warning: unmount %s before a shutdown, or it can lose unsynced data: %s\n",
                 r.mount_point.c_str(), started.message().c_str());
    return;
  }
  std::vector<pid_t> processes{::getpid()};
  if (process.supervisor >= 0) processes.push_back(::getppid());
  if (const Status left = LeaveLoginSession(processes); !left.ok())
    LogWarning("the mount will end with the login session", {{"error", left}});
}

// Makes the file system record its state for the next process, and take over that of the previous one.
void ConfigureRestarts(const Process& process, fs::FileSystemOptions* options) {
  // The kernel caches attributes and names under a lease for at most 350 ms; see
  // client/fuse/kernel_attributes.h.
  constexpr Duration kKernelCacheTime = std::chrono::milliseconds(400);
  SharedState* shared = process.shared;
  if (shared == nullptr) return;
  options->on_session = [shared](uint64_t copyset, uint64_t session) {
    shared->SetSession(copyset, session);
  };
  options->on_snapshot_part = [shared](auto part) { shared->AddSnapshotPart(part); };
  options->vfs.recovery = &shared->table();
  if (!process.resumption) return shared->Clear();
  const Resumption& resumed = *process.resumption;
  std::set<InodeId> open;
  for (const vfs::RecoveryTable::HandleSlot* handle : shared->table().Handles())
    open.emplace(handle->inode.get());
  options->restart = {.crashed = resumed.crashed,
                      .live_root = resumed.state.live_root,
                      .uuid = resumed.state.fs_uuid,
                      .predecessor = {.sessions = shared->Sessions(),
                                      .open_inodes = {open.begin(), open.end()},
                                      .locks = resumed.handover.locks,
                                      .kernel_cache_expiry = resumed.handover.paused_at + kKernelCacheTime,
                                      .token = resumed.state.credentials.previous_token}};
  options->snapshot_parts = shared->SnapshotParts();
}

// Opens the file system, serves one FUSE session and shuts down.
Status OpenAndServe(const MountRequest& r, Process& process) {
  EarlyMessages early;
  if (LogTarget(r) == "-") RETURN_IF_ERROR(config::StartLog("-", r.config.log_level));
  if (!process.credentials) {
    ASSIGN_OR_RETURN(process.credentials, setup::ReadCredentials(r, fs::TokenVariable::kRemove));
  }
  fs::FileSystemOptions options = setup::ToFileSystemOptions(r, process.credentials->client_id);
  // In a cluster, SignalWatch handles SIGINT and SIGTERM until the end.
  options.on_pending_uploads = ReportUploads(process.report, /*or_termination=*/!r.is_cluster());
  options.stack.secret = process.credentials->secret;
  options.cluster.token = process.credentials->token;
  // In a cluster, changes are durable after about 0.1 s. The shorter the interval, the fewer of those does a
  // crash report as lost.
  options.vfs.sync_interval =
      std::max<Duration>(r.config.commit_interval / (r.is_cluster() ? 4 : 1), std::chrono::milliseconds(100));
  options.restart = process.reopening.identity;
  if (process.resumption) process.device = process.resumption->state.connection.device;
  if (!r.config.read_only)
    options.kernel_read_only = [&process] { return IsMountedReadOnly(process.device); };
  ConfigureRestarts(process, &options);
  if (r.is_cluster()) RETURN_IF_ERROR(OpenLog(r, process, early));
  ASSIGN_OR_RETURN(const auto file_system, fs::FileSystem::Open(r.source(), std::move(options)));
  if (Status s = r.is_cluster() ? Status() : FinishStandaloneStartup(r, *file_system, process, early);
      !s.ok()) {
    (void)file_system->Shutdown();
    return s;
  }

  process.credentials->previous_token.clear();
  if (std::string& wrapped = process.credentials->secret.wrapped_key; wrapped.empty())
    wrapped = file_system->wrapped_key();
  PrepareForShutdown(r, *file_system, process);
  process.reopening.identity = {.live_root = file_system->live_root(), .uuid = file_system->uuid()};
  MountRequest effective = file_system->read_only() ? AsReadOnly(r) : r;
  effective.root = file_system->root();
  if (!file_system->store_writable().ok()) {
    WarnNotOwner(r, file_system->store_writable());
  } else if (file_system->read_only() && !r.config.read_only) {
    LogInfo("mounting read-only because the token allows only reads");
  }
  return ServeSession(r, effective, *file_system, process);
}

Result<MountResources> ResourcesOf(const MountRequest& r, const std::optional<Resumption>& resumption) {
  MountResources resources{.mount_point = MountedPath(r, resumption)};
  std::string name = r.dir;
  if (r.is_cluster()) {
    ASSIGN_OR_RETURN(const fs::MountSource source, fs::ParseMountSource(r.cluster));
    name = source.fs;
  } else {
    resources.locks.push_back(r.dir);
  }
  for (const std::string& dir : setup::CacheDirs(r.config)) resources.locks.push_back(dir + ":" + name);
  return resources;
}

// Serves one session, and another one after each `remount,rw` of a read-only mount.
Status ServeSessions(const MountRequest& r, Process& process) {
  Reopening& reopening = process.reopening;
  const auto serve = [&](const MountRequest& request) { return OpenAndServe(request, process); };
  Status status = serve(r.config.snapshot.empty() ? r : AsReadOnly(r));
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

// Starts the supervisor, and serves the mount in its child.
Status Serve(const MountRequest& r, Readiness& readiness) {
  ASSIGN_OR_RETURN(const MountResources resources, ResourcesOf(r, std::nullopt));
  // Signals are not blocked yet, so they can interrupt this wait.
  AwaitPreviousMounts(resources, /*uploads=*/!r.config.read_only);
  BlockMountSignals();
  const int report_fd = MountReport::Create();
  MountReport report(report_fd, resources);
  Process process{readiness, report};
  const auto shared = SharedState::Create();
  if (shared) {
    process.shared = shared->get();
    ASSIGN_OR_RETURN(process.supervisor,
                     ForkMountProcess({r.mount_point, LogTarget(r), r.config.log_level, report_fd,
                                       (*shared)->id(), r.passed_device().value_or(-1)},
                                      readiness));
  } else {
    std::fprintf(stderr, "curvefs mount: warning: the mount will not survive a crash or an upgrade: %s\n",
                 ErrorText(shared.error()).c_str());
  }
  return ServeSessions(r, process);
}

// Sets `*resumed` once the process has begun to serve.
Status ServeAfterRestart(const Inheritance& inherited, bool* resumed) {
  const auto message = ReceiveMessage(inherited.socket, /*wait=*/true);
  if (!message) return {Code::kIo, "the supervisor of the mount has exited"};
  Resumption resumption{.crashed = message->type == MessageType::kAfterCrash,
                        .handover = {.paused_at = Clock::System().Steady()}};
  ASSIGN_OR_RETURN(resumption.state, DecodeMountState(message->bytes));
  resumption.state.connection.devices = message->devices;
  ASSIGN_OR_RETURN(const auto shared, SharedState::Attach(inherited.segment));
  if (!resumption.crashed) {
    ASSIGN_OR_RETURN(resumption.handover, shared->GetHandover(message->devices));
  }
  const MountRequest r = resumption.state.request;
  ASSIGN_OR_RETURN(const MountResources resources, ResourcesOf(r, resumption));
  MountReport report(inherited.report, resources);
  Readiness no_parent(-1);
  Process process{no_parent, report, inherited.socket, shared.get(), resumption.state.credentials,
                  resumption};
  const Status served = ServeSessions(r, process);
  *resumed = !process.resumption;
  return served;
}

// Verifies, in the parent process, that the new mount serves requests.
Status ProbeMount(const MountRequest& r) {
  struct statfs fs{};
  struct stat st{};
  if (::statfs(r.mount_point.c_str(), &fs) != 0 || ::stat(r.mount_point.c_str(), &st) != 0) {
    const int error = errno;
    return FromErrno(error, fmt::format("{} was mounted but does not respond (see the log: {})",
                                        r.mount_point, LogTarget(r)));
  }
  // The first lookup of a name takes the directory's lock, which a stalled operation may hold later.
  for (const std::string_view name : {vfs::kStatsName, vfs::kConfigName, vfs::kControlName})
    (void)::stat((r.mount_point + "/" + std::string(name)).c_str(), &st);
  return {};
}

}  // namespace

std::optional<Status> ContinueMount() {
  const auto inherited = Inheritance::FromEnvironment();
  if (!inherited) return std::nullopt;
  ::prctl(PR_SET_NAME, "curvefs");  // After fexecve(3), the name can be the number of a descriptor.
  RetainFreedMemory();
  BlockMountSignals();
  bool resumed = false;
  const Status status = ServeAfterRestart(*inherited, &resumed);
  if (!resumed) {
    const bool unreachable = status.code() == Code::kUnavailable || status.code() == Code::kTimedOut;
    (void)SendMessage(inherited->socket,
                      {unreachable ? MessageType::kUnreachable : MessageType::kFailed, ErrorText(status)});
  }
  return status;
}

Status Mount(const MountRequest& given) {
  RETURN_IF_ERROR(CheckRequest(given));
  MountRequest request = given;
  const std::optional<pid_t> recipient = GetStopPolicy().sole_recipient;
  if (!request.config.read_only && recipient && !(request.foreground && recipient == ::getpid())) {
    request.config.sync_close = request.config.sync_metadata = true;
    std::fprintf(
        stderr,
        "curvefs mount: warning: this service has KillMode=mixed, so stopping it can kill the mount; using "
        "--sync-close and --sync-metadata, which are slow. Set KillMode=control-group, or mount from "
        "/etc/fstab\n");
  }
  if (request.foreground) {
    Readiness no_parent(-1);
    return Serve(request, no_parent);
  }
  RETURN_IF_ERROR(RunInBackground([&](Readiness& readiness) {
    Status status = Serve(request, readiness);
    readiness.Failed(status);
    return status.ok() ? 0 : 1;
  }));
  return request.passed_device() ? Status() : ProbeMount(request);
}

}  // namespace curvefs::mount
