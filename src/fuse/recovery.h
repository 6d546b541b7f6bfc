// Recovery lets one process continue the FUSE connection of another, after an upgrade or a crash (ADR 0053).
//
// While the mount runs, it updates the RecoveryTable. In the next process it reopens the handles, and decides
// which of them are lost: those that had unsynced writes or a lock. A lost handle fails with EIO until
// it is closed. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <set>

#include "base/deferred_task.h"
#include "fuse/decode.h"
#include "fuse/page_dropper.h"
#include "fuse/recovery_table.h"
#include "vfs/vfs.h"

namespace curvefs::fuse {

struct RecoveryOptions {
  RecoveryTable* table = nullptr;  // If null, nothing is recorded. It must outlive the session.
  // Changes that no application syncs are marked as durable at this interval.
  Duration sync_interval = std::chrono::seconds(3);
};

class Recovery {
 public:
  struct Kernel {
    int fd = -1;          // For cache invalidations.
    InodeId root;         // The inode that the kernel knows as node 1.
    bool shared = false;  // See HandlerOptions.
  };
  // The references must outlive this object. `unmounted` ends waits for unreachable servers.
  Recovery(vfs::Vfs& vfs, PageDropper& pages, Kernel kernel, RecoveryOptions options,
           const std::atomic<bool>& unmounted);

  // Reopens the handles of the previous process. Call it before any request is served. Returns the number of
  // lost handles.
  size_t Resume(bool crashed);

  // Returns the errno with which the request must fail without being served, or 0.
  int Admit(const Request& request);
  bool IsLost(vfs::HandleId handle) const {
    return handle != 0 && handle < first_own_handle_ && !table_->HasHandle(handle);
  }
  uint64_t GenerationOf(InodeId inode) const { return table_ != nullptr ? table_->GenerationOf(inode) : 0; }

  // Call these before the reply.
  void NoteLookup(InodeId inode);
  void NoteOpen(const vfs::Opened& opened, InodeId inode, int flags);
  void NoteRelease(vfs::HandleId handle, InodeId inode);
  void NoteLocks(InodeId inode);  // The file's advisory locks may have changed.
  // Records the metadata that the request modifies. Call it before and after serving any request.
  void NoteChanges(const Request& request);

  void NoteLength(InodeId inode, uint64_t length) {
    if (table_ != nullptr) table_->SetLength(inode, length, /*exactly=*/false);
  }

  // These run an operation of the Vfs that modifies or syncs a file, and return its result. A successful
  // write makes the file at least `length` bytes long, or exactly that long with `truncates`.
  struct Effect {
    uint64_t length = 0;
    bool truncates = false, syncs = false;
  };
  template <typename Run>
  auto Write(InodeId inode, Effect effect, Run run) {
    if (table_ == nullptr) return run();
    const auto ticket = table_->BeginWrite(inode);
    auto result = run();
    table_->EndWrite(inode);
    if (Succeeded(result)) table_->SetLength(inode, effect.length, effect.truncates);
    if (effect.truncates && effect.length == 0 && Succeeded(result)) table_->TakeLoss(inode);
    if (effect.syncs && Succeeded(result)) table_->EndSync(ticket);
    ScheduleCheckpoint();
    return result;
  }
  // Also returns kIo, once, if a crash may have undone changes to the inode. Every handle reports lost
  // writes, but only one from before the crash reports lost attributes. Pass no handle for a directory,
  // because programs open one just to sync it.
  Status Sync(InodeId inode, vfs::HandleId handle, const std::function<Status()>& run);

  // Syncs the metadata, and marks the files that have no cached writes as synced.
  Status Checkpoint();
  void Stop() { checkpoint_task_.Stop(); }  // Idempotent.

 private:
  static bool Succeeded(const Status& status) { return status.ok(); }
  template <typename T>
  static bool Succeeded(const Result<T>& result) {
    return result.has_value();
  }
  void ScheduleCheckpoint();
  void InvalidateKernelCaches(const std::set<InodeId>& inodes);
  void ReplaceKernelInode(InodeId inode);
  void InvalidateAllNames();

  vfs::Vfs& vfs_;
  PageDropper& pages_;
  const Kernel kernel_;
  RecoveryTable* const table_;
  vfs::HandleId first_own_handle_ = 0;  // Lower ids come from earlier processes. Set by Resume.
  std::atomic<bool> checkpoint_scheduled_{false};
  Mutex locks_mu_;  // Orders the updates of NoteLocks. Acquired before the mutexes of the Vfs and the table.
  Mutex mu_;
  std::set<InodeId> maybe_undone_ CURVEFS_GUARDED_BY(mu_);  // The next fsync of each reports the crash.
  std::set<InodeId> replaced_ CURVEFS_GUARDED_BY(mu_);      // This process has given them a new generation.
  std::set<InodeId> awaiting_lookup_ CURVEFS_GUARDED_BY(mu_);  // The kernel has their old generation.
  DeferredTask checkpoint_task_;
};

}  // namespace curvefs::fuse
