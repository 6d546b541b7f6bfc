#include "client/fuse/session.h"

#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "client/fuse/reply.h"
#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/log.h"

namespace curvefs::fuse {
namespace {

// Interrupts a worker's read(2) during an abort or a pause. Its handler does nothing.
const int kWakeSignal = SIGRTMIN + 7;

constexpr auto kStallCheckInterval = std::chrono::milliseconds(200);
// How long a worker polls for the next request before it sleeps. See reader_pool.h.
constexpr auto kPollTime = std::chrono::microseconds(60);
constexpr int kMaxWorkers = 2048;

// Returns whether `error` means that the connection has ended normally.
bool IsDisconnect(int error) {
  return error == ENODEV || error == ECONNABORTED || error == ENOTCONN || error == ECONNRESET;
}

// ENOENT means that the request was aborted while it was being read.
bool IsRetryable(int error) {
  return error == EINTR || error == EAGAIN || error == ENOENT;
}

SessionOptions Normalize(SessionOptions options, const Channel* channel = nullptr) {
  if (channel != nullptr) options.mountpoint = channel->mountpoint();
  if (options.shared) options.writeback_cache = options.cache_directories = false;
  if (options.squash.enabled()) options.writeback_cache = options.cache_directories = false;
  // The kernel would deny users access to the files that they create as the anonymous user.
  if (options.squash.all()) options.mount.default_permissions = false;
  return options;
}

}  // namespace

Session::Session(vfs::Vfs& vfs, SessionOptions options, std::unique_ptr<Channel> channel)
    : vfs_(vfs),
      options_(Normalize(std::move(options), channel.get())),
      channel_(std::move(channel)),
      handlers_(vfs, channel_->fd(), options_),
      reader_pool_(channel_->fd(),
                   std::clamp(static_cast<int>(std::thread::hardware_concurrency()), 1,
                              std::clamp(options_.workers, 1, 256)),
                   [this] { AddWorker(); }),
      workers_(kMaxWorkers),
      stall_check_(kStallCheckInterval, [this] { AddWorkersIfStalled(); }) {
  vfs_.kernel_cache().WatchExternalChanges([this, fd = channel_->fd()](InodeId dir, auto names) {
    if (!InvalidateAttributes(fd, options_.ToKernelInode(dir))) return;
    InvalidateNames(fd, options_.ToKernelInode(dir), names);
    InvalidateDirectory(fd, options_.ToKernelInode(dir));
  });
  if (options_.shared) vfs_.kernel_cache().WatchAttributes(handlers_.Watcher());
}

Result<std::unique_ptr<Session>> Session::Mount(vfs::Vfs& vfs, SessionOptions options) {
  ASSIGN_OR_RETURN(auto channel, Channel::Mount(options.mountpoint, Normalize(options).mount));
  std::unique_ptr<Session> session(new Session(vfs, std::move(options), std::move(channel)));
  RETURN_IF_ERROR(session->Handshake());               // On failure, the destructor unmounts.
  session->channel_->RaiseReadAhead(/*kib=*/4 << 10);  // Best effort: it requires root.
  return session;
}

Result<std::unique_ptr<Session>> Session::Attach(vfs::Vfs& vfs, int fd, SessionOptions options) {
  std::unique_ptr<Session> session(new Session(vfs, std::move(options), Channel::Over(fd)));
  RETURN_IF_ERROR(session->Handshake());
  return session;
}

std::unique_ptr<Session> Session::Resume(vfs::Vfs& vfs, SessionOptions options, const Connection& connection,
                                         bool crashed, std::span<const LockQueue::Waiter> waiters) {
  auto channel =
      Channel::Adopt(connection.devices, options.mountpoint, connection.device, options.mount.passed_fd >= 0);
  std::unique_ptr<Session> session(new Session(vfs, std::move(options), std::move(channel)));
  session->agreed_.flags = connection.protocol_flags;
  session->agreed_.dialect = DialectOf(connection.protocol_flags);
  session->handlers_.recovery().Resume(crashed);
  // No request may get a reply before Run(), because the caller can still give up until then.
  session->handlers_.lock_queue().SetPaused(true);
  for (const LockQueue::Waiter& w : waiters)
    session->handlers_.lock_queue().Post(w.unique, w.inode, w.op, Responder(w.fd, w.unique));
  return session;
}

Session::~Session() {
  vfs_.kernel_cache().WatchExternalChanges(nullptr);
  vfs_.kernel_cache().WatchAttributes({});
  handlers_.Stop();
  if (disconnect_at_.load() == SteadyTime()) (void)channel_->Unmount(true).ok();
  if (unmounter_.joinable()) unmounter_.join();
}

Status Session::Handshake() {
  RequestBuffer buffer(options_.max_write);
  for (;;) {
    ssize_t n = buffer.Receive(channel_->fd());
    if (n < 0 && IsRetryable(errno)) continue;
    if (n < 0) return FromErrno(errno, "read the FUSE INIT request");
    Request request;
    RETURN_IF_ERROR(DecodeRequest(buffer.message(), {}, &request));
    const Init* offer = std::get_if<Init>(&request.operation);
    if (offer == nullptr) return {Code::kInvalid, "the kernel's first FUSE request is not INIT"};
    Responder reply(channel_->fd(), request.unique);
    Result<Negotiated> agreed = Negotiate(*offer, options_);
    if (!agreed) {
      reply.Error(EPROTO);
      return agreed.error();
    }
    if (!reply.Structs(agreed->reply)) return FromErrno(errno, "reply to the FUSE INIT request");
    agreed_ = *agreed;
    if (offer->major == FUSE_KERNEL_VERSION) return {};
  }
}

Status Session::Run() {
  const Devices devices = channel_->devices();
  const Lane lane{.fd = devices.blocking >= 0 ? devices.blocking : devices.main,
                  .nonblocking_fd = devices.nonblocking};
  if ((agreed_.flags & kHasExpireOnly) != 0) handlers_.replier().names().EnableExpiry();
  handlers_.AttachKernel(agreed_.flags);
  handlers_.lock_queue().SetPaused(false);
  std::jthread disconnector;  // Is joined after the mutex has been released.
  MutexLock lock(mu_);
  lane_ = lane;
  StartWorker();
  while (running_ > 0) ended_.Wait(mu_);
  has_run_ = true;
  disconnector = std::move(disconnector_);
  if (options_.on_disconnect) options_.on_disconnect();
  handlers_.Stop();
  vfs_.kernel_cache().WatchExternalChanges(nullptr);
  vfs_.kernel_cache().WatchAttributes({});
  if (draining_) {  // A reply to SETATTR may have renewed the attributes.
    for (const InodeId inode : OpenInodes()) InvalidateAttributes(channel_->fd(), inode);
  }
  if (abort_) channel_->CloseDevice();  // Makes the kernel fail all pending requests.
  return failure_;
}

void Session::StartWorker() {
  ++running_;
  workers_.Post([this] { RunWorker(); });
}

void Session::AddWorker() {
  const MutexLock lock(mu_);
  if (running_ < options_.workers) return StartWorker();
  if (!std::exchange(lacks_worker_, true)) finished_ = 0;
  stall_check_.Schedule();
}

// While every worker waits for the network, no thread would read the requests that need none, such as those
// for the virtual files or the last ones of a killed process.
void Session::AddWorkersIfStalled() {
  const MutexLock lock(mu_);
  const int64_t finished = finished_.exchange(0);
  lacks_worker_ = !abort_ && running_ > 0 && !reader_pool_.has_reader();
  if (!lacks_worker_) return;
  stall_check_.Schedule();
  if (finished >= running_) return;
  for (int n = std::max(running_ / 2, 4); n > 0 && running_ < kMaxWorkers; --n) StartWorker();
}

void Session::Serve(const Request& request, Workspace& workspace, int fd) {
  busy_.fetch_add(1, std::memory_order_relaxed);
  handlers_.Handle(request, workspace, fd);
  busy_.fetch_sub(1, std::memory_order_relaxed);
  finished_.fetch_add(1, std::memory_order_relaxed);
}

namespace {

// Returns whether the operation is likely to block. The others finish faster than another thread wakes up.
bool MayBlock(const Request& request) {
  if (const auto* change = std::get_if<SetAttributes>(&request.operation))
    return (change->change.what & vfs::SetAttr::kSize) != 0;
  if (const auto* open = std::get_if<Open>(&request.operation)) return (open->flags & O_TRUNC) != 0;
  if (const auto* write = std::get_if<Write>(&request.operation)) return write->flags.sync;
  return IsOneOf<Read, Fsync, FsyncDir, SyncFs, Fallocate, Seek, CopyFileRange>(request);
}

// The kernel writes back times with SETATTR.
bool CompletesEarlierWork(const Request& request) {
  if (const auto* write = std::get_if<Write>(&request.operation)) return write->flags.from_page_cache;
  return IsOneOf<SetAttributes, Flush, Fsync, Release, Forget, BatchForget, Interrupt, Destroy>(request);
}

// After finding this many requests in a row without waiting, a reader asks for another reader.
constexpr int kBacklog = 16;

}  // namespace

ssize_t Session::ReceivePooled(RequestBuffer& buffer, const Lane& lane, bool* reading, int* from,
                               bool* was_queued) {
  thread_local int queued_in_a_row = 0;
  for (;;) {
    if (!*reading) {
      --engaged_;
      *reading = reader_pool_.Enter();
      Engage();
      if (!*reading) return 0;
    }
    if (lane.nonblocking_fd < 0) return buffer.Receive(*from = lane.fd);
    *from = lane.nonblocking_fd;
    ssize_t n = buffer.Receive(lane.nonblocking_fd);
    *was_queued = n >= 0;
    if (n >= 0 || errno != EAGAIN) {
      if (++queued_in_a_row >= kBacklog) {
        queued_in_a_row = 0;
        reader_pool_.Grow();
      }
      return n;
    }
    queued_in_a_row = 0;
    for (auto until = std::chrono::steady_clock::now() + kPollTime;
         std::chrono::steady_clock::now() < until;) {
      ::sched_yield();  // Let other runnable threads go first.
      n = buffer.Receive(lane.nonblocking_fd);
      if (n >= 0 || errno != EAGAIN) return n;
    }
    if (abort_.load(std::memory_order_relaxed)) return 0;
    if (reader_pool_.LeaveIfSpare()) {
      *reading = false;
      continue;
    }
    *from = lane.fd;
    return buffer.Receive(lane.fd);
  }
}

void Session::RunWorker() {
  sigset_t wake;
  ::sigemptyset(&wake);
  ::sigaddset(&wake, kWakeSignal);
  ::pthread_sigmask(SIG_UNBLOCK, &wake, nullptr);
  ::pthread_setname_np(::pthread_self(), "fuse");
  RelockableMutexLock lock(mu_);
  threads_.push_back(::pthread_self());
  const Lane lane = lane_;
  lock.Unlock();
  const std::optional<Status> result = ServeRequests(lane);
  --engaged_;
  if (result || abort_) {
    handlers_.NotifyUnmounted();
    reader_pool_.Stop();  // The connection has ended, so wake the parked workers.
  }
  ::pthread_sigmask(SIG_BLOCK, &wake, nullptr);  // The thread goes on to run other tasks.
  ::pthread_setname_np(::pthread_self(), "cfs-pool");
  lock.Lock();
  std::erase(threads_, ::pthread_self());
  if (result && failure_.ok()) failure_ = *result;
  if (--running_ == 0) ended_.NotifyAll();
}

std::optional<Status> Session::ServeRequests(const Lane& lane) {
  Workspace workspace{.buffer = RequestBuffer(options_.max_write), .scratch = {}};
  bool reading = false;  // This worker is a reader in the pool.
  auto stop_reading = [&] {
    if (std::exchange(reading, false)) reader_pool_.Leave();
  };
  // The process often sends its next request before the reply call returns. This worker must be a reader
  // again by then, or that request would wake another.
  const BlockingHook hook(stop_reading, [&, was_reading = false](bool begins) mutable {
    if (begins) {
      was_reading = reading;
      stop_reading();
    } else if (was_reading) {
      reading = reader_pool_.Enter(/*park=*/false);
    }
  });
  for (Engage(); !abort_.load(std::memory_order_relaxed); YieldIfPaused()) {
    int fd = lane.fd;
    bool was_queued = false;
    const ssize_t n = ReceivePooled(workspace.buffer, lane, &reading, &fd, &was_queued);
    if (!reading) return std::nullopt;
    if (n < 0 && IsRetryable(errno)) continue;
    if (n == 0 || (n < 0 && IsDisconnect(errno))) break;
    if (n < 0) return FromErrno(errno, "read a request from /dev/fuse");
    if (lane.nonblocking_fd < 0) stop_reading();
    if (!was_queued && has_backlog_) has_backlog_ = false;
    Request request{.in_backlog = has_backlog_};
    Status decoded = DecodeRequest(workspace.buffer.message(), agreed_.dialect, &request);
    if (!decoded.ok()) {
      LogWarning("rejected a malformed FUSE request", {{"error", decoded}});
      // These requests take no reply.
      if (request.opcode == FUSE_FORGET || request.opcode == FUSE_BATCH_FORGET) continue;
      request.operation = Refused{EINVAL};
    }
    if (draining_ && !CompletesEarlierWork(request)) request.operation = Refused{ENOTCONN};
    if (draining_ && IsOneOf<Write>(request)) wrote_back_ = true;
    handlers_.TranslateRoot(&request);
    const auto* read = std::get_if<Read>(&request.operation);
    if (read != nullptr && read->size <= QuickReads::kMaxBytes) {
      // Hand over if more requests are queued or reads are slow, because other requests would have to wait.
      if (was_queued || !quick_reads_.Likely()) stop_reading();
      const auto begin = std::chrono::steady_clock::now();
      Serve(request, workspace, fd);
      quick_reads_.Record(std::chrono::steady_clock::now() - begin);
      continue;
    }
    if (reading && MayBlock(request)) stop_reading();
    Serve(request, workspace, fd);
  }
  return Status();
}

void Session::Engage() {
  for (++engaged_; paused_; ++engaged_) {
    --engaged_;
    MutexLock lock(mu_);
    while (paused_) unpaused_.Wait(mu_);
  }
}

// A request can depend on one that has not been read yet, as when dirty pages must be written back before a
// reply. The caller must then unpause and try again.
bool Session::TryPause(SteadyTime deadline) {
  constexpr Duration kMaxDeferredWait = std::chrono::milliseconds(20);
  paused_ = true;
  for (SteadyTime now = Clock::System().Steady(); now < deadline; now = Clock::System().Steady()) {
    const bool locks_idle = handlers_.lock_queue().SetPaused(true);
    if (engaged_ == 0 && locks_idle) {
      if (!handlers_.HasDeferredReplies()) return true;
      deadline = std::min(deadline, now + kMaxDeferredWait);
    } else if (busy_ == 0) {
      MutexLock lock(mu_);
      WakeWorkers();
    }
    std::this_thread::sleep_for(std::chrono::microseconds(500));
  }
  return false;
}

void Session::Unpause() {
  handlers_.lock_queue().SetPaused(false);
  MutexLock lock(mu_);
  paused_ = false;
  unpaused_.NotifyAll();
}

Status Session::Quiesce(SteadyTime deadline) {
  constexpr Duration kMaxPauseAttempt = std::chrono::milliseconds(500);
  constexpr Duration kRetryDelay = std::chrono::milliseconds(50);
  if (MutexLock lock(mu_); running_ == 0 || unmounter_.joinable() || disconnector_.joinable())
    return {Code::kBusy, "the mount is starting or stopping"};
  const client::RequestContext context(0);
  const client::MetadataTimeLimit limit(deadline - Clock::System().Steady());
  // Most data is stored while the mount still runs, so that the pause is short.
  RETURN_IF_ERROR(vfs_.SyncFs());
  // An unprivileged user must not be able to prevent an upgrade.
  const SteadyTime users_deadline = deadline - (deadline - Clock::System().Steady()) / 2;
  const auto has_commands = [&] { return vfs_.HasCommands(Clock::System().Steady() < users_deadline); };
  for (;;) {
    for (; has_commands(); std::this_thread::sleep_for(std::chrono::milliseconds(1))) {
      if (Clock::System().Steady() >= deadline)
        return {Code::kBusy, "a command such as 'curvefs clone' is running; try again when it has finished"};
    }
    if (TryPause(Clock::System().Steady() + kMaxPauseAttempt) && !has_commands()) break;
    Unpause();
    if (Clock::System().Steady() >= deadline)
      return {Code::kBusy, "requests to the mount are still in progress"};
    std::this_thread::sleep_for(kRetryDelay);
  }
  paused_at_ = Clock::System().Steady();
  const Status synced = vfs_.SyncFs();
  if (!synced.ok()) Unpause();
  return synced;
}

// Interrupts the workers that are blocked in read(2). A signal that arrives just before the call is lost.
void Session::WakeWorkers() {
  struct sigaction action{};
  action.sa_handler = [](int) {};
  ::sigaction(kWakeSignal, &action, nullptr);
  for (const pthread_t thread : threads_) ::pthread_kill(thread, kWakeSignal);
}

Status Session::Stop(StopMode mode) {
  if (mode == StopMode::kWait && channel_->is_passed()) {
    Disconnect();
    return {};
  }
  if (mode == StopMode::kWait) {
    MutexLock lock(mu_);
    // Unmounting blocks while the kernel writes back dirty pages, and kAbort must be able to cut that short.
    if (!unmounter_.joinable() && disconnect_at_.load() == SteadyTime())
      unmounter_ = std::thread([this] { Unmount(); });
    return {};
  }
  AbortWorkers();
  return channel_->Unmount(true);
}

void Session::Unmount() {
  Status status = channel_->Unmount(false);
  if (status.code() == Code::kBusy) {
    LogWarning("mount point is in use; detaching it and serving until its last user closes it",
               {{"path", channel_->mountpoint()}});
    // Store dirty data now, instead of when the remaining processes close their files.
    // This process could not exit after SIGKILL if one of its own threads waited for its reply.
    const std::string path = channel_->mountpoint();
    WaitForKernel(/*keep_fd=*/-1, [&] {
      const int root = ::open(path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
      if (root < 0) return errno;
      ::syncfs(root);
      return ::close(root);
    });
    status = channel_->Unmount(true);
  }
  if (!status.ok()) LogWarning("failed to unmount", {{"path", channel_->mountpoint()}, {"error", status}});
}

void Session::Disconnect(Duration grace_period, std::function<bool()> in_use) {
  disconnect_at_ = Clock::System().Steady() + grace_period;
  MutexLock lock(mu_);
  if (disconnector_.joinable() || has_run_) return;
  LogInfo(channel_->is_passed() ? "disconnecting the mount; its helper must unmount it"
                                : "the machine is shutting down; disconnecting the mount",
          {{"path", channel_->mountpoint()}});
  disconnector_ = std::jthread([this, in_use = std::move(in_use)] {
    WriteBackPages();  // The process may be killed before the grace period ends.
    ServeWhile([&] {
      return Clock::System().Steady() < disconnect_at_.load() && (!OpenInodes().empty() || in_use());
    });
    Drain();
    AbortWorkers();
  });
}

std::set<InodeId> Session::OpenInodes() const {
  std::set<InodeId> inodes;
  if (options_.recovery == nullptr) return inodes;
  for (const auto* handle : options_.recovery->Handles()) inodes.emplace(handle->inode.get());
  return inodes;
}

void Session::ServeWhile(const std::function<bool()>& condition) {
  while (condition()) {
    MutexLock lock(mu_);
    if (has_run_) return;
    ended_.WaitUntil(mu_, std::chrono::steady_clock::now() + std::chrono::milliseconds(50));
  }
}

// Unlike syncfs(2), this works for a mount that no path leads to.
void Session::WriteBackPages() {
  const auto pending = std::make_shared<std::atomic<int>>(0);
  for (const InodeId inode : OpenInodes()) {
    if (!vfs_.kernel_cache().HasWriters(inode)) continue;
    ++*pending;
    handlers_.pages().Post(inode, [pending] { --*pending; });
  }
  ServeWhile([&] { return *pending > 0; });
}

// With its writeback cache, the kernel accepts write(2) even without a connection, as long as it has the
// file's attributes. WriteBackPages drops them and the mapped pages, and the kernel cannot fetch either
// again.
void Session::Drain() {
  draining_ = true;
  // Before Linux 6.16, a page counts as written while its request is still queued.
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(10);
  ServeWhile([&, idle_polls = 0]() mutable {
    WriteBackPages();
    idle_polls = wrote_back_.exchange(false) ? 0 : idle_polls + 1;
    return idle_polls < 4 && Clock::System().Steady() < deadline;
  });
}

void Session::AbortWorkers() {
  handlers_.Stop();  // First, because its threads may be waiting for the workers.
  abort_ = true;
  reader_pool_.Stop();
  MutexLock lock(mu_);
  while (running_ > 0) {
    WakeWorkers();
    ended_.WaitUntil(mu_, std::chrono::steady_clock::now() + std::chrono::milliseconds(10));
  }
}

}  // namespace curvefs::fuse
