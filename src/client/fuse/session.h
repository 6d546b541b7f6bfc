// Session is a mounted file system: a pool of workers that read requests from the kernel, serve them with a
// Vfs, and reply.
//
//   ASSIGN_OR_RETURN(auto session, fuse::Session::Mount(vfs, options));
//   Status status = session->Run();  // Returns after an unmount or Stop().
//   Status stored = vfs.Shutdown();
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <thread>
#include <vector>

#include "client/fuse/channel.h"
#include "client/fuse/handlers.h"
#include "client/fuse/init.h"
#include "client/fuse/reader_pool.h"
#include "client/fuse/request_buffer.h"
#include "client/vfs/vfs.h"
#include "common/base/deferred_task.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/model/squash.h"

namespace curvefs::fuse {

// What another process needs in order to serve a connection.
struct Connection {
  Devices devices;
  uint64_t device = 0;          // The mount's st_dev.
  uint64_t protocol_flags = 0;  // The negotiated FUSE_* flags.
};

class Session {
 public:
  // Mounts the file system and completes the INIT handshake. The mount is then visible, but operations on it
  // block until Run() is called. `vfs` must outlive the session.
  static Result<std::unique_ptr<Session>> Mount(vfs::Vfs& vfs, SessionOptions options);
  // Continues a connection that another process has served with the same options and RecoveryTable
  // (docs/design/client.md). Takes ownership of the descriptors. `waiters` are the result of LockWaiters() in
  // that process.
  static std::unique_ptr<Session> Resume(vfs::Vfs& vfs, SessionOptions options, const Connection& connection,
                                         bool crashed, std::span<const LockQueue::Waiter> waiters);
  // For tests: uses a message-oriented socket instead of /dev/fuse. Takes ownership of `fd`.
  static Result<std::unique_ptr<Session>> Attach(vfs::Vfs& vfs, int fd, SessionOptions options);
  // Unmounts, except after Disconnect(). Must not be called while Run() is running.
  ~Session();

  // Serves requests until the mount ends. Call it once. Returns an error if reading from the device fails.
  Status Run();

  enum class StopMode {
    kWait,   // Unmount. A mount that is in use is detached, and served until its last user closes it.
    kAbort,  // Fail all operations. Pages that the kernel has not written back are lost.
  };
  // Makes Run() return. Thread-safe and idempotent, but not async-signal-safe; the call must return before
  // the session is destroyed. kWait returns immediately and logs any failure. It may be followed by kAbort.
  // If a helper has mounted (passed_device.h), neither mode unmounts, and kWait acts like Disconnect().
  Status Stop(StopMode mode);
  // Makes Run() return once the kernel has written back its pages, but does not unmount, so that all later
  // operations fail (docs/design/client.md). For up to `grace_period`, the session first continues while
  // files are open or `in_use` returns true. Thread-safe, and returns immediately. A later call only replaces
  // the period. Run() must be called, before or afterwards.
  void Disconnect(Duration grace_period = {}, std::function<bool()> in_use = [] { return false; });

  // Stops reading requests, and waits until all but the queued lock requests have a reply. Then makes all
  // acknowledged changes durable. After a success, the process may exit and leave the connection to another
  // one. After a failure, the session is running again; kBusy means that requests or commands were in
  // progress until `deadline`. Call it during Run().
  Status Quiesce(SteadyTime deadline);
  void Unpause();  // Undoes Quiesce.
  std::vector<LockQueue::Waiter> LockWaiters() { return handlers_.lock_queue().Waiters(); }
  SteadyTime paused_at() const { return paused_at_; }  // The time of the last reply before Quiesce returned.

  Connection connection() const { return {channel_->devices(), channel_->device(), agreed_.flags}; }

 private:
  Session(vfs::Vfs& vfs, SessionOptions options, std::unique_ptr<Channel> channel);
  bool TryPause(SteadyTime deadline);
  // Blocks while the session is paused, and then counts the worker in `engaged_`.
  void Engage();
  void YieldIfPaused() {
    if (!paused_) return;
    --engaged_;
    Engage();
  }
  void WakeWorkers() CURVEFS_REQUIRES(mu_);
  Status Handshake();
  // The descriptors that all workers read from. A reply goes to the descriptor that delivered the request.
  struct Lane {
    int fd = -1;
    int nonblocking_fd =
        -1;  // A non-blocking clone. If it is -1, a reader leaves the pool after each request.
  };
  void StartWorker() CURVEFS_REQUIRES(mu_);
  void AddWorker();  // Respects SessionOptions::workers.
  void AddWorkersIfStalled();
  void RunWorker();
  // Returns the result for Run() if the connection has ended, or nullopt if this worker is no longer needed.
  std::optional<Status> ServeRequests(const Lane& lane);
  void Serve(const Request& request, Workspace& workspace, int fd);
  // Joins the ReaderPool and reads a request, polling before it blocks. Sets `*from` to the descriptor that
  // delivered it, and `*was_queued` to whether it was already waiting. Returns like RequestBuffer::Receive(),
  // and 0 without `*reading` if the pool has no use for the worker. The worker is engaged on return.
  ssize_t ReceivePooled(RequestBuffer& buffer, const Lane& lane, bool* reading, int* from, bool* was_queued);
  void Unmount();
  std::set<InodeId> OpenInodes() const;                     // Empty without a RecoveryTable.
  void ServeWhile(const std::function<bool()>& condition);  // Polls. Returns early if the workers exit.
  void WriteBackPages();
  void Drain();
  void AbortWorkers();

  vfs::Vfs& vfs_;
  const SessionOptions options_;
  std::unique_ptr<Channel> channel_;
  Handlers handlers_;
  Negotiated agreed_;
  std::atomic<bool> abort_ = false;  // Workers exit after their current request.
  ReaderPool reader_pool_;
  QuickReads quick_reads_;
  std::atomic<int> busy_ = 0;             // Workers that are serving a request.
  std::atomic<int64_t> finished_ = 0;     // Requests finished since the last AddWorkersIfStalled().
  std::atomic<int> engaged_ = 0;          // Workers that are reading or serving a request.
  std::atomic<bool> draining_ = false;    // Requests that could add dirty data fail.
  std::atomic<bool> wrote_back_ = false;  // A WRITE has arrived since Drain() last checked.
  std::atomic<bool> has_backlog_ = true;  // No worker has had to wait for a request yet.
  std::atomic<bool> paused_ = false;
  SteadyTime paused_at_{};
  std::atomic<SteadyTime> disconnect_at_{};  // Zero until Disconnect() is called.

  Mutex mu_;
  CondVar ended_, unpaused_;
  Lane lane_ CURVEFS_GUARDED_BY(mu_);
  std::vector<pthread_t> threads_ CURVEFS_GUARDED_BY(mu_);  // Of the workers that have started.
  int running_ CURVEFS_GUARDED_BY(mu_) = 0;            // Workers that have been posted and have not exited.
  bool lacks_worker_ CURVEFS_GUARDED_BY(mu_) = false;  // The limit has prevented AddWorker from adding one.
  std::thread unmounter_ CURVEFS_GUARDED_BY(mu_);
  std::jthread disconnector_ CURVEFS_GUARDED_BY(mu_);
  bool has_run_ CURVEFS_GUARDED_BY(mu_) = false;
  Status failure_ CURVEFS_GUARDED_BY(mu_);  // The first error of any worker.
  TaskQueue workers_;
  DeferredTask stall_check_;
};

}  // namespace curvefs::fuse
