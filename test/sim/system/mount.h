// Mount is a host with a mount process, its supervisor, and a kernel. Its methods are the
// system calls of applications, which outlive the process. Paths are relative to the root.
#pragma once

#include <fcntl.h>

#include "client/assembly/file_system.h"
#include "test/sim/system/deployment.h"
#include "test/sim/system/kernel.h"

namespace curvefs::sim {

// Releases the reference that a successful lookup or creation has returned.
Result<InodeId> Forget(vfs::Vfs& vfs, const Result<vfs::Entry>& entry);

class Mount final : public Host {
 public:
  using File = OpenFile;
  using Entries = std::map<std::string, uint32_t>;  // The values are types, as in d_type.

  // Start mounts the file system, and RequestStop upgrades the process. `deployment` must outlive the mount.
  Mount(const std::string& name, const Deployment& deployment);

  // Runs `call` in the mount process, and traces it. Waits while there is no such process. Returns kIo if the
  // process dies during the call.
  Status Call(const std::string& description, const std::function<Status(fs::FileSystem&)>& call);
  Status Call(const std::string& description, const File& file, const std::function<Status(vfs::Vfs&)>& call);
  void AwaitProcess();
  static Result<InodeId> Resolve(fs::FileSystem& fs, std::string_view path);

  // Opens a file, runs `use`, and closes the file. Returns the first error.
  Status WithFile(const std::string& path, int flags, const std::function<Status(const File&)>& use);
  // Reads all of it, with one request per MiB. See CachedFile::Read for `revalidates`.
  Result<std::string> Read(const File& file, bool revalidates = true);
  Result<std::string> ReadFile(const std::string& path);
  Status Write(const File& file, uint64_t offset, std::string_view data);
  // Writes through a shared mapping, or like Write if the run has no kernel caches.
  Status Store(const File& file, uint64_t offset, std::string_view data);
  Status Truncate(const File& file, uint64_t size);
  Status Fallocate(const File& file, uint32_t mode, uint64_t offset, uint64_t bytes);
  Status SetAttributes(const File& file, const vfs::SetAttr& change);  // Except for the size.
  Status Copy(const File& from, uint64_t from_offset, const File& to, uint64_t to_offset, uint64_t bytes);
  Status Sync(const File& file);
  Status SyncDirectory(const std::string& path);
  Status MakeDirectory(const std::string& path);
  Status Remove(const std::string& path, bool directory = false);
  Status Rename(const std::string& from, const std::string& to,
                meta::RenameKind kind = meta::RenameKind::kReplace);
  Status Link(const std::string& from, const std::string& to);
  Status Link(const File& file, const std::string& to);
  Result<Entries> List(const std::string& path);
  Result<meta::Inode> Stat(const std::string& path);
  Result<uint64_t> InodeNumber(const std::string& path);
  // Sends a request through the control file, as the tools do.
  Result<fs::ControlFields> Command(const std::string& name, const fs::ControlFields& arguments = {});

  // Calls fsync on the mount point. Only one thread at a time may do so.
  Status SyncAll();
  // Unmounts and mounts again, unless the mount stays busy for some seconds.
  Status Remount();
  // After this, calls wait for MountAgain.
  Status Unmount();
  void MountAgain() { Kill(10ms); }
  // Returns whether SyncAll or an unmount has confirmed, by `deadline`, that a change of this mount is
  // durable.
  bool Confirms(os::Time begun, os::Time closed, os::Time deadline) const;

  // If a fault is waiting for the middle of a program's step, lets it happen now, and waits for its end.
  void InviteFault(bool after_release = false);
  // Returns false after `limit`. Otherwise the caller must call ResumePrograms after its fault.
  bool AwaitInvitation(Duration limit);
  void ResumePrograms() { os::Notify(&paused_programs_); }
  // Returns whether some operations under a delegation are not committed yet.
  bool HasQueuedOperations();

  // Rises whenever the mount forgets its open files and its losses, as in a power failure.
  uint64_t generation() const { return machine.power_failures + remounts_after_faults_; }
  const std::string& client_id() const { return client_id_; }
  const Kernel* kernel() const { return kernel_; }  // Null if the run has no kernel caches.
  bool has_writeback_cache() const { return kernel_ != nullptr && kernel_->has_writeback_cache(); }
  // Describes the calls in progress.
  std::string PendingCalls() const;

  // A fault has occurred that allows calls to fail and unsynced changes to be lost.
  bool disturbed = false;
  // From this time, calls may fail because another mount retains a delegation. Nothing may be lost.
  os::Time recalls_may_time_out_from = os::Time::max();
  std::vector<os::Time> hiccups;  // The starts of the pauses that are too short to disturb it.
  int shared_mappings = 0;        // The mappings of pages that other mounts also write.
  Duration metadata_timeout{};    // The option --timeout of the next process.
  bool is_tenant = false;         // It mounts only kWorkDirectory. Its paths still begin with that.
  bool is_fork = false;

 private:
  Status Main() override;
  void OnExit() override;
  fs::FileSystemOptions ChooseOptions() const;
  void ConfigureRestarts(fs::FileSystemOptions* options);
  void Recover(vfs::Vfs& vfs);
  Status HandOver();
  Status Open(fs::FileSystem& fs, File* file);
  Status ChangeNames(const std::string& description, const std::function<Status(fs::FileSystem&)>& call);
  Status Shutdown(fs::FileSystem& fs);

  const Deployment& deployment_;
  fs::FileSystem* file_system_ = nullptr;  // Null while no process serves calls.
  fs::FileSystem* opened_ = nullptr;       // That of the latest process.
  std::multiset<std::string> calls_;
  Kernel* kernel_ = nullptr;
  // Without kernel caches: descriptors that were opened before these times cannot read.
  std::map<InodeId, os::Time> replaced_;
  int open_files_ = 0;
  bool upgrading_ = false;
  uint64_t remounts_after_faults_ = 0;
  int waiting_faults_ = 0;
  char paused_programs_ = 0;  // An event.

  // At the time `at`, all changes that were made between `from` and `to` were durable.
  struct Confirmation {
    os::Time from, to, at;
  };
  std::vector<Confirmation> confirmations_;
  // The last times at which SyncAll, and any call, may have reported a loss, or the mount may have forgotten
  // one.
  os::Time last_sync_error_{}, last_error_{};

  // What the supervisor retains for the next process.
  std::string client_id_;
  void* shared_memory_ = nullptr;
  std::optional<fs::FileSystemOptions::Restart> restart_;
  std::map<uint64_t, uint64_t> sessions_;
  std::vector<fs::FileSystemOptions::SnapshotPart> snapshot_parts_;
};

}  // namespace curvefs::sim
