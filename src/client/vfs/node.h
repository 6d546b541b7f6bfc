// Node owns everything that the mount knows about one inode in use: its handles, its write buffer, its append
// and read state, what the kernel caches of it, which changes are not durable yet, and what it has lost. See
// docs/design/client.md. NodeTable (node_table.h) owns the nodes.
//
// Whether changes are durable:
//
//   State     Event                                   Next state
//   clean     NoteChange                              unsynced
//   unsynced  EndSync, if nothing has changed since   clean
//   unsynced  the mount process is restarted          clean, and a loss is recorded (Restore)
//
// What has been lost. RecordLoss is the only way in, whatever the cause:
//
//   Flag         Set by a loss of  While it is set                Cleared by
//   sync_error   anything          the next fsync fails           that fsync
//   write_error  data or a name    the next write fails           that write, or an fsync by a writer
//   damaged      data              rename and link fail           Supersede only
//   taints_tree  anything          a rename above it fails        that rename; if not damaged, its own fsync
//   unreported   anything          unmounting fails               any call that fails with the error
//   stale        data, with kIo    every write fails (per handle) closing the handle, or acquiring a lock
//
// Supersede, which follows a truncation to zero or a deletion, clears the flags of the node. That change can
// be lost too, so it leaves the node unsynced. Each handle has its own copy of the two errors, from the loss
// or from its open, like errseq_t in Linux. So every handle that was open reports a loss once, and if none
// has, the next one does. A handle that was open cannot report for a writer that has closed the file.
//
// Invariants, which every mutating method asserts:
//  - writers_ <= handles_.size().
//  - An unsynced node is queued in the NodeTable.
//  - Only a loss of the inode's own changes can be `unreported`.
//
// With a RecoveryTable, every handle has a slot, and so has the node while it is unsynced, locked or has a
// loss.
//
// Thread-safe, except where a member says otherwise. No method blocks or calls the metadata client.
#pragma once

#include <absl/container/inlined_vector.h>
#include <fcntl.h>

#include <atomic>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "client/data/data_cache.h"
#include "client/vfs/arriving_write.h"
#include "client/vfs/idle_origins.h"
#include "client/vfs/kernel_pages.h"
#include "client/vfs/recovery_table.h"
#include "client/vfs/vfs.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

struct Loss {
  enum class Kind {
    kSyncOnly,  // Something that an fsync of this inode covers, but that is not the inode's own.
    kMetadata,  // Changes to its attributes, its names or the entries of a directory.
    kName,      // Another file had been given its name, and programs take this one for that.
    kWrite,     // A write that never reached the write buffer. The buffer stays valid.
    kData,      // Data that later writes build on, or the whole file. The write buffer is discarded.
    kReported,  // Like kData, but the writes were reported as failed, and another mount has rewritten the
                // file.
  };
  Kind kind = Kind::kData;
  std::string_view cause;  // A string literal, for the log.
  Code error = Code::kIo;  // What applications receive.
};

// One open file or directory.
struct Handle {
  HandleId id = 0;
  int flags = 0;  // As in open(2).
  Code sync_error = Code::kOk, write_error = Code::kOk;
  bool stale = false;
  bool revoked = false;      // See Node::RevokeWriters.
  bool saw_loss = false;     // It was open when data was lost, so close(2) reports `sync_error` too.
  bool truncated = false;    // It was opened with O_TRUNC, and has not been flushed since.
  bool append_only = false;  // It was opened while the file was append-only.
  bool detached = false;     // See Node::IsProgramOverwritten. Reads fail.
  std::optional<uint64_t> program_version;  // For execve(2) on a shared file system: the Inode::version.
  // For O_RDWR on a shared file system: no mapped page derives from an older Inode::version.
  std::optional<uint64_t> mapped_version;
  uint64_t appends = 0;
  SteadyTime no_capabilities_until{};  // Caches the absence of security.capability.
  BufferSlice content;                 // The contents of a virtual file.
  RecoveryTable::HandleSlot* slot = nullptr;

  bool writes() const { return (flags & O_ACCMODE) != O_RDONLY; }
};

// The name under which an inode was created, or to which it was moved, while that may not be durable.
struct NewName {
  InodeId parent;
  std::string name;
  friend auto operator<=>(const NewName&, const NewName&) = default;
};

class Node {
 public:
  // `data` and `table` must outlive the node. `table` may be null.
  Node(InodeId inode, data::DataCache& data, RecoveryTable* table, KernelPages::Saved pages)
      : id(inode), data_(data), table_(table), pages_(pages) {}
  ~Node();

  const InodeId id;

  // ---- Handles

  // A handle with a slot comes from the previous process. Any other starts with the node's errors.
  void AddHandle(Handle handle);
  std::optional<Handle> RemoveHandle(HandleId handle);
  // Calls `f(Handle&)` under the node's mutex, and returns whether the handle exists.
  template <typename F>
  bool WithHandle(HandleId handle, F f) {
    const MutexLock lock(mu_);
    Handle* found = Find(handle);
    if (found != nullptr) f(*found);
    return found != nullptr;
  }
  std::optional<Handle> FindHandle(HandleId handle);
  bool HasWriters() const { return writers_ > 0; }
  std::vector<HandleId> ListWriters();
  void RevokeWriters();  // The writable handles will not work after a restart.
  static bool IsRevoked(const RecoveryTable::HandleSlot& slot);
  bool HasUnrestrictedWriter();  // Returns whether a writable handle lacks Handle::append_only.
  bool MayBeMappedWritable();    // Returns whether a handle is open for both reading and writing.
  // Records whether the mount holds an advisory lock on the file. `acquired_by` has just got one, or is 0.
  void NoteLocks(bool locked, HandleId acquired_by);

  // A running program must not get the pages of another version. If `version` shows that another mount has
  // written one, this detaches all handles. Returns whether that has happened since the last call with
  // `take`.
  bool IsProgramOverwritten(uint64_t version, bool take = false);
  bool runs_program() const { return runs_program_; }  // It may also have run one earlier.

  // ---- File data

  // Returns the write buffer, or null if the file has not been written. It is valid as long as the node.
  data::DirtyFile* buffer() const { return buffer_view_.load(std::memory_order_acquire); }
  void NoteMtime(const meta::Inode& inode) { data_mtime = inode.length > 0 ? inode.mtime : Timestamp(); }
  data::Uncommitted GetUncommitted() const {
    return buffer() ? buffer()->GetUncommitted() : data::Uncommitted();
  }
  // Call before modifying the data. Reports a pending error, or creates the write buffer and returns
  // Uncommitted::discards. `handle` may be 0. Only a stale handle stops writeback from the page cache.
  Result<uint64_t> BeginWrite(HandleId handle, bool from_page_cache = false);
  // Returns whether BeginWrite would fail for some handle.
  bool RefusesWrites();
  // Call when a shared file has been opened, with the result of KernelPages::Open. Tracks the origins of the
  // pages if `handle` can be mapped for writing. Returns whether the kernel may still keep its pages.
  bool TrackOrigins(IdleOrigins& idle, const Handle& handle, uint64_t version, bool keep_cache);
  std::shared_ptr<data::PageOrigins> origins() const { return buffer() ? buffer()->origins() : nullptr; }
  void NotePagesInvalidated(const StalePages& stale);
  // Calls `f(KernelPages&)` under the node's mutex, and returns its result.
  template <typename F>
  auto WithPages(F f) {
    const MutexLock lock(mu_);
    if (buffer() != nullptr) pages_.NoteOwnVersions(buffer()->GetOwnVersions());
    return f(pages_);
  }

  // ---- Durability

  struct Change {
    bool data = false;       // Otherwise only metadata has changed.
    uint64_t length = 0;     // The file is now at least this long.
    bool truncates = false;  // It is exactly that long.
    InodeId parent{};        // If not zero, the inode now has the name `name` in this directory.
    std::string_view name{};
    bool moved = false;  // It has lost another name in exchange.
  };
  // Call after a change and before it is acknowledged. Returns true if the caller must queue the node for a
  // sync, which ends with Dequeue.
  [[nodiscard]] bool NoteChange(const Change& change);
  // Call these around a sync of the node's partition. BeginSync returns 0 if the node has uncommitted data.
  uint64_t BeginSync();
  void EndSync(uint64_t ticket);
  // Returns false, and leaves the node queued, if it is unsynced.
  [[nodiscard]] bool Dequeue();
  bool IsUnsynced();

  // ---- Losses

  void RecordLoss(const Loss& loss);  // Call it through NodeTable::RecordLoss.
  // A file in the trash stays damaged. For a deletion, call it through NodeTable::NoteDeleted.
  enum class Fate { kLives, kTrashed, kDeleted };
  void Supersede(Fate fate = Fate::kLives);
  // Returns whether the file would lack data if its latest changes were lost, even if the deletion is among
  // them.
  bool HasDataAtRisk();
  // Sets `failure_reported`, unless some of the data is from a writer that has closed the file before.
  void NoteFailureReported();
  // Reports the loss to an fsync, once. See Vfs::FsyncDir for the values that are not handles.
  Status ReportToSync(HandleId handle);
  Status ReportToClose(HandleId handle);
  // Returns kIo if the file is damaged, and must therefore not get a new name.
  Status CheckIntact();
  void MarkReported(bool by_rename_of_tree = false);
  struct LossState {
    std::string_view cause;
    Code sync_error = Code::kOk, write_error = Code::kOk;
    bool damaged = false, unreported = false, taints_tree = false;
    bool writer_left = false;    // A writer of the lost data had closed the file.
    bool own = false;            // Not all of the losses were Loss::Kind::kSyncOnly.
    std::vector<NewName> names;  // Those that may have been lost.
    std::string path;            // Empty until SetLostPath.
    int64_t boot_time_ns = 0;
  };
  std::optional<LossState> GetLoss();
  void SetLostPath(std::string path);
  // Moves a lost name to another directory, or forgets it if `parent` is zero. Returns how many names remain.
  size_t MoveLostName(const NewName& name, InodeId parent);

  // ---- Restarts

  // Adds the loss in a slot of the previous process, and returns what that process has lost by exiting.
  struct Restored {
    bool lost_data = false, lost_metadata = false, locked = false, deleted = false;
  };
  Restored Restore(const RecoveryTable::NodeSlot& slot);

  // ---- State that has its own synchronization

  // All handles share the read-ahead state, because they share the page cache, and each sees only some of a
  // reader's requests.
  data::ReadStream stream;
  // For the Appender, and for writes that are stored before they return.
  struct Appends {
    Mutex mu;  // Held during I/O. Acquired before any other mutex.
    std::string gathered CURVEFS_GUARDED_BY(mu);
    uint64_t discards CURVEFS_GUARDED_BY(mu) = 0;  // From BeginWrite, for `gathered`.
    bool locked CURVEFS_GUARDED_BY(mu) = false;
    SteadyTime due CURVEFS_GUARDED_BY(mu);
    std::atomic<bool> gathering = false;  // Equals !gathered.empty(), and is readable without `mu`.
    std::atomic<uint64_t> burst = 0;      // The number of appends in quick succession.
    std::atomic<SteadyTime> burst_ended{};
  } appends;
  // See QuotaGuard.
  struct Quota {
    std::atomic<uint64_t> admitted_end = 0;
    std::atomic<SteadyTime> admitted_until{};
    std::atomic<bool> near = false, exceeded = false;
  } quota;
  std::atomic<uint64_t> version = 0;    // The Inode::version at the last open or write.
  std::atomic<Timestamp> data_mtime{};  // The mtime that was seen last, or 0 if the file was empty.
  ArrivingWrite arriving_write;
  // Excludes the kernel's writeback from a truncation of a shared file. Held during I/O.
  Mutex truncation_mu;
  std::atomic<uint64_t> truncations = 0;       // They can drop dirty data without changing the version.
  std::atomic<uint64_t> deferred_length = 0;   // See ExtentEditor::DeferLength. Changed under the flush lock.
  std::atomic<uint32_t> pending_writes = 0;    // They have checked the locks, and may not be buffered yet.
  std::atomic<bool> failure_reported = false;  // A call has reported that the dirty data is not stored.
  std::atomic<bool> acl_changed = false;       // An ACL may have changed the mode while the file had writers.

 private:
  friend class NodeTable;
  Handle* Find(HandleId handle) CURVEFS_REQUIRES(mu_);
  // Returns whether an error that the handle receives also settles LossState::write_error.
  bool ReportsForFile(const Handle* handle) const CURVEFS_REQUIRES(mu_);
  Status Report(Code error) CURVEFS_REQUIRES(mu_);
  void PinBuffer() CURVEFS_REQUIRES(mu_);
  void AdvancePrograms() CURVEFS_REQUIRES(mu_);
  void AdvanceMappedVersions() CURVEFS_REQUIRES(mu_);
  uint64_t StateOf(const Handle& handle) const;
  void Persist(const Handle& handle) CURVEFS_REQUIRES(mu_);
  // Asserts the invariants, and writes the state to the slot. Every mutating method ends with it.
  void Persist() CURVEFS_REQUIRES(mu_);

  data::DataCache& data_;
  RecoveryTable* const table_;
  uint32_t references_ = 0, opens_ = 0, position_ = 0;  // Guarded by the node's shard of the NodeTable.
  bool listed_as_lost_ = false;                         // Guarded by the mutex of the lists in the NodeTable.
  std::atomic<uint32_t> writers_ = 0;
  std::atomic<bool> runs_program_ = false;
  std::atomic<data::DirtyFile*> buffer_view_ = nullptr;

  Mutex mu_;  // Acquired after the locks of the metadata client and of a shard, and before the data layer's.
  absl::InlinedVector<Handle, 1> handles_ CURVEFS_GUARDED_BY(mu_);
  data::FilePtr buffer_ CURVEFS_GUARDED_BY(mu_);
  KernelPages pages_ CURVEFS_GUARDED_BY(mu_);
  uint64_t changes_ CURVEFS_GUARDED_BY(mu_) = 1;
  bool unsynced_data_ CURVEFS_GUARDED_BY(mu_) = false, unsynced_metadata_ CURVEFS_GUARDED_BY(mu_) = false;
  // Since the last sync, the file has been deleted, or a writer has closed it.
  bool deleted_ CURVEFS_GUARDED_BY(mu_) = false, writer_left_ CURVEFS_GUARDED_BY(mu_) = false;
  bool queued_ CURVEFS_GUARDED_BY(mu_) = false, locked_ CURVEFS_GUARDED_BY(mu_) = false;
  bool name_changed_ CURVEFS_GUARDED_BY(mu_) = false;   // The slots do not have the current names.
  uint64_t kernel_length_ CURVEFS_GUARDED_BY(mu_) = 0;  // The kernel's length is at least this.
  absl::InlinedVector<NewName, 1> names_ CURVEFS_GUARDED_BY(mu_);
  std::unique_ptr<LossState> loss_ CURVEFS_GUARDED_BY(mu_);
  // One for each name. The first has the state.
  absl::InlinedVector<RecoveryTable::NodeSlot*, 1> slots_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
