#include "client/library/session.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <atomic>

#include "client/options/mount_environment.h"
#include "common/base/daemon.h"
#include "common/base/fork_guard.h"
#include "common/base/log.h"

namespace curvefs::library {

// portable/without_rocksdb.cc overrides this definition.
[[gnu::weak, gnu::noinline]] bool HasRocksDb() {
  return true;
}

namespace {

// RocksDB has thread pools for the whole process. A child inherits their state but not their threads.
std::atomic<pid_t> rocksdb_user{0};

bool UsesRocksDb(const setup::MountRequest& request) {
  if (request.is_cluster()) return false;
  const auto existing = setup::ReadDescription(Disk::Posix(), request.dir);
  return (existing ? fs::EngineName(existing->engine) : request.config.meta_engine) == "rocksdb";
}

// An exit handler. In a child, the static destructors of RocksDB would wait forever for the parent's threads.
void SkipRocksDbDestructorsInChild(int exit_status, void*) {
  if (rocksdb_user == ::getpid()) return;
  ::fflush(nullptr);
  ::_exit(exit_status);
}

Status ClaimRocksDb() {
  if (!HasRocksDb())
    return {Code::kNotSupported,
            "this build of libcurvefs lacks the rocksdb engine; mount the file system instead"};
  pid_t first = 0;
  if (rocksdb_user.compare_exchange_strong(first, ::getpid()) || first == ::getpid()) return {};
  return {Code::kNotSupported,
          "the rocksdb engine cannot be used after fork if the parent has used it; start the process with "
          "exec (in Python, with the start method 'spawn')"};
}

// Stops the wait for pending uploads when none has finished for `limit`. They then stay in the disk cache.
fs::UploadProgress WaitWhileUploadsProgress(Duration limit) {
  return [limit, last_bytes = uint64_t{0}, since = SteadyTime()](uint64_t, uint64_t bytes) mutable {
    const SteadyTime now = Clock::System().Steady();
    if (std::exchange(last_bytes, bytes) != bytes) since = now;
    return now - since < limit;
  };
}

}  // namespace

Result<std::unique_ptr<Session>> Session::Open(const ClientSettings& settings, Session* parent) {
  ReserveStandardDescriptors();
  const setup::MountRequest& request = settings.request;
  const bool uses_rocksdb = UsesRocksDb(request);
  if (uses_rocksdb) RETURN_IF_ERROR(ClaimRocksDb());
  std::unique_ptr<Session> session(new Session);
  fs::FileSystemOptions options = setup::ToFileSystemOptions(request);
  options.stack.secret = settings.credentials.secret;
  options.stack.borrow_busy_cache = true;
  options.data.below_page_cache = false;
  options.cluster.token = settings.credentials.token;
  options.standalone.holder = {.pid = ::getpid(), .command = "library", .shares_reading = true};
  // Context::FinishMutation syncs instead. This option would also sync the timestamps of each read and write.
  options.standalone.sync_metadata = false;
  options.on_pending_uploads = WaitWhileUploadsProgress(request.config.s3_timeout);
  if (parent != nullptr) {
    options.restart = parent->identity_;
    options.snapshot_parts = session->snapshot_parts_ = parent->snapshot_parts_;
  }
  options.on_snapshot_part = [parts = &session->snapshot_parts_](fs::FileSystemOptions::SnapshotPart part) {
    const ForkGuard guard;
    parts->push_back(part);
  };
  auto opened = fs::FileSystem::Open(request.source(), std::move(options));
  // Exit handlers run in reverse order, and RocksDB registers its destructors when it opens a database.
  if (uses_rocksdb) ::on_exit(&SkipRocksDbDestructorsInChild, nullptr);
  ASSIGN_OR_RETURN(session->file_system_, std::move(opened));
  session->identity_ = {.live_root = session->file_system_->live_root(),
                        .uuid = session->file_system_->uuid()};
  if (const Status& writable = session->file_system_->store_writable(); !writable.ok())
    LogWarning("opened the file system read-only", {{"reason", writable.message()}});
  session->context_.emplace(*session->file_system_, settings.context);
  if (parent != nullptr) session->descriptors_.InheritFrom(parent->descriptors_, session->context());
  return session;
}

std::unique_ptr<Session> Session::Wrap(fs::FileSystem& file_system, const ContextOptions& options) {
  std::unique_ptr<Session> session(new Session);
  session->context_.emplace(file_system, options);
  return session;
}

Status Session::Close() {
  const Status closed = descriptors_.CloseAll();
  const Status stopped = file_system_ != nullptr ? file_system_->Shutdown() : Status();
  return closed.ok() ? stopped : closed;
}

}  // namespace curvefs::library
