// Vfs is the POSIX file system interface of a mount, as plain blocking functions. VfsImpl (vfs_impl.h)
// implements it on top of the metadata client and the data cache. src/client/fuse translates kernel requests
// into these calls, and tests call them directly.
//
// The Vfs does not check file permissions; the kernel does, or its caller with permissions.h. It does not
// rely on the kernel's inode locks, so any thread may call any function at any time.
//
// Inode lifetime: each Entry that is returned holds one reference on its inode, which the caller releases
// with Forget(). An unlinked inode is purged once its last reference and its last handle are gone, or after a
// crash by the next mount.
//
// Losses: a fence, a restart or a refused commit can lose acknowledged changes. node.h describes how the
// calls report that, and docs/semantics.md states the contract.
#pragma once

#include <linux/falloc.h>

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "client/data/data_cache.h"
#include "client/meta/meta_client.h"
#include "client/vfs/control.h"
#include "client/vfs/recovery_table.h"
#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/limits.h"
#include "common/base/status.h"
#include "meta/model/file_locks.h"
#include "meta/model/records.h"

namespace curvefs::vfs {

// The uid and gid of a caller who has not been identified. No file or ACL names it.
inline constexpr uint32_t kUnknownId = UINT32_MAX;

// The credentials of the process that made a request.
struct Caller {
  uint32_t uid = 0;
  uint32_t gid = 0;
  uint32_t pid = 0;
  uint32_t umask = 0;
  // If set, these are the supplementary groups, and the groups and capabilities of `pid` do not apply.
  std::optional<std::span<const uint32_t>> groups;
  // The request may come through an ID-mapped mount. If it creates an inode, `uid` and `gid` are the owner of
  // that. Otherwise they are kUnknownId; see Identify in process_info.h.
  bool may_be_mapped = false;
};

// Returns the caller's primary and supplementary groups. May read them from /proc.
std::vector<uint32_t> GroupsOf(const Caller& caller);

// The result of a lookup: an inode and one reference on it.
struct Entry {
  meta::Inode inode;      // Includes the effect of dirty data, for example on the length.
  bool cacheable = true;  // False if the kernel must not cache the dentry or the attributes.
};

using HandleId = uint64_t;  // Identifies an open file or directory. Zero means none.
// For an fsync of a directory that the kernel has opened without a request, as it does on a connection that
// version 0.1.0 has set up.
inline constexpr HandleId kUnknownHandle = ~HandleId{0};

// An open flag (__FMODE_EXEC) that marks the open of execve(2).
inline constexpr int kOpenForExec = 0x20;

struct Opened {
  HandleId handle = 0;
  bool keep_cache = true;  // The pages that the kernel has cached are still valid.
  // The handle must bypass the page cache. Not needed for O_DIRECT, which the kernel handles itself.
  bool direct = false;
  bool attributes_changed = false;  // The attributes that the kernel has cached are now stale.
  // The file may have grown since the kernel got its length. Call KernelCache::FindStalePages before the
  // reply.
  bool has_grown = false;
};

// The arguments of SetAttributes(). The bits of `what` select the fields to apply.
struct SetAttr {
  enum : uint32_t {
    kMode = 1,
    kUid = 2,
    kGid = 4,
    kSize = 8,
    kAtime = 16,
    kMtime = 32,
    kCtime = 64,
    kAtimeNow = 128,
    kMtimeNow = 256,
    kKillSuidGid = 512,  // The caller lacks CAP_FSETID, so truncation clears the set-id bits.
  };
  uint32_t what = 0;
  uint32_t mode = 0;  // Permission bits (07777).
  uint32_t uid = 0, gid = 0;
  uint64_t size = 0;
  Timestamp atime, mtime, ctime;
  bool by_handle = false;  // From ftruncate(2) or the kernel's writeback, but never from futimens(3).
  HandleId handle = 0;     // The open file if `by_handle`. After a loss, it cannot extend the file.
  // For a caller that `may_be_mapped`: the owner against which the kernel has checked the permission.
  std::optional<uint32_t> checked_owner{};
};

struct StatFs {
  uint64_t total_bytes = 0, free_bytes = 0;
  uint64_t total_inodes = 0, free_inodes = 0;
};

struct DirEntry {
  std::string_view name;  // Valid only while the visitor runs.
  InodeId inode;
  uint32_t type = 0;    // As d_type in readdir(3).
  uint64_t cookie = 0;  // Resumes the listing after this entry. In [1, 2^63 - 1].
  // Set if attributes were requested, except for "." and "..". If the visitor accepts the entry, it owns the
  // reference.
  const Entry* entry = nullptr;
};

// The work needed to read a whole file, which measures its fragmentation.
struct ReadCost {
  uint64_t records = 0;
  uint64_t objects = 0;
  uint64_t object_bytes = 0;  // The total size of those objects, including data of other files.
  uint64_t requests = 0;      // Object reads, one for each contiguous byte range.
  ReadCost& operator+=(const ReadCost& o) {
    records += o.records;
    objects += o.objects;
    object_bytes += o.object_bytes;
    requests += o.requests;
    return *this;
  }
  friend bool operator==(const ReadCost&, const ReadCost&) = default;
};

// A file or directory that has lost acknowledged changes.
struct LostPath {
  std::string path;  // From the root of the mount. A part that is not known appears as "<inode N>".
  std::string cause;
  bool reported = false;  // A call has failed because of the loss.
};

// `flags` are those of renameat2(2).
Result<meta::RenameKind> ParseRenameFlags(unsigned flags);

struct VfsOptions {
  bool read_only = false;
  bool sync_close = false;      // close(2) is as durable as fsync(2).
  bool store_close = false;     // close(2) stores or defers dirty data, so that other mounts see it.
  bool gather_appends = false;  // On a shared file system, batches bursts of O_APPEND writes.
  bool direct_io = false;       // On a shared file system, bypasses the kernel's page cache.
  // True if the kernel's writeback cache is on. The kernel then maintains mtime and ctime, and sends them
  // when it writes pages back. Otherwise each write sets them.
  bool kernel_times = true;
  enum class Atime { kRelatime, kNoatime, kStrict } atime = Atime::kRelatime;
  // With kRelatime, reading an inode whose ctime is earlier leaves its access time alone, so a fork need not
  // copy it.
  Timestamp inherited_before{INT64_MIN};
  bool dir_atime = true;                    // Listing a directory updates its access time.
  Duration trash = Duration();              // The trash retention period. Zero disables the trash.
  std::string config_text;                  // The contents of .curvefs.config.
  std::function<std::string()> stats_text;  // Returns additional lines for .curvefs.stats. May be null.
  // Returns how many objects a write-back cache has lost before their upload. When the number rises, the next
  // fsync of each open file fails. May be null.
  std::function<uint64_t()> lost_objects;
  // Precedes each change, and refuses it by returning an error. It must not block. May be null.
  std::function<Status()> check_change;
  // Receives the state that the next mount process needs. May be null; otherwise it must outlive the Vfs.
  RecoveryTable* recovery = nullptr;
  // Changes that no application syncs are marked as durable after about this time.
  Duration sync_interval = std::chrono::seconds(1);
  ControlService control;    // Serves .curvefs.control. If null, that file does not exist.
  uint32_t control_uid = 0;  // The owner of .curvefs.control. Only this user and root may open it.
};

// Describes the pages of an open file that the kernel must drop, and the state of the file afterwards.
struct StalePages {
  InodeId inode;
  uint64_t version = 0, length = 0;  // The current data version and length.
  uint64_t last_page_at = 0;         // An offset in the kernel's last page, or in an earlier one.
  uint64_t truncated_from = 0;       // The length that the kernel has cached, if it exceeds `length`.
  std::vector<data::Range> ranges;   // The stale byte ranges. Empty means the whole file.
  bool only_appended = false;        // `ranges` holds only data that this mount has appended.
  bool grows = false;                // `length` exceeds the length that the kernel has cached.
  bool may_shrink = false;           // The kernel may have a larger length.
  // Counters that let KernelPages detect events that happen while the pages are being dropped.
  uint32_t invalidations = 0;
  uint64_t writes = 0;
};

// Decides what the kernel may cache of a Vfs, and reports when that becomes stale. See
// docs/design/coherence.md.
class KernelCache {
 public:
  virtual ~KernelCache() = default;

  // What the Vfs needs from the kernel.
  struct Kernel {
    // Starts to write back the dirty pages of a file from `offset` on, and returns at once. Calls `then`
    // afterwards, on a thread that may block, or destroys it if the mount stops first.
    std::function<void(InodeId, uint64_t offset, std::function<void()> then)> write_back_pages;
    bool maps_direct_files = false;  // A handle that bypasses the page cache supports shared mappings.
  };
  // Call before the first request. Until then, and after a call with an empty Kernel, the Vfs assumes that
  // nothing caches pages.
  virtual void Attach(Kernel kernel) = 0;
  // Call before a read starts. Waits briefly while an append may yet give the kernel too large a length.
  virtual void AwaitAppliedAppends(InodeId inode) = 0;

  // Returns whether the trash or a new snapshot can create this name without a request from the kernel. If
  // so, the kernel must not cache a failed lookup of it.
  virtual bool MayAppearExternally(InodeId parent, std::string_view name) = 0;

  // Returns whether this mount has removed the last name of an inode that the kernel has.
  virtual bool HasRemoved(InodeId inode) = 0;

  // Returns true while writeback from the kernel has filled the write cache beyond its limit. Never blocks.
  virtual bool WritersMustWait() = 0;
  // With its writeback cache, the kernel accepts write(2) without a request, unless it lacks the attributes.
  // This returns whether writes to the file must pass AdmitWrite first. Never blocks.
  virtual bool NeedsAdmission(InodeId inode) = 0;
  // Decides on a write(2) of which only the handle is known. Waits while the write cache is over its limit.
  // Returns true if the decision should be repeated after the kernel has written back the file's pages.
  virtual Result<bool> AdmitWrite(InodeId inode, HandleId handle) = 0;
  // Returns whether the file is open for writing, in which case the kernel may hold dirty pages of it.
  virtual bool HasWriters(InodeId inode) = 0;
  // Returns whether an ACL may have changed the mode of the file while it has been open for writing.
  virtual bool AclChangedWhileWritten(InodeId inode) = 0;

  // Call before an open file is read or locked, with the result of Vfs::GetAttr(). If the kernel may hold
  // stale pages, the caller must invalidate them and then call NotePagesInvalidated().
  virtual std::optional<StalePages> FindStalePages(const meta::Inode& now) = 0;
  // The same for AttributeWatcher::data_changed. Never blocks.
  virtual std::optional<StalePages> FindStalePages(const client::FileVersion& file) = 0;
  // Returns whether the kernel must not apply these attributes before it has dropped the file's pages,
  // because a reader would see the zeros at the end of the old last page.
  virtual bool GrowsOverStalePages(const meta::Inode& now) = 0;
  // Waits briefly while a change to the kernel's inode would make it ignore the end of the file that a read
  // has just reported.
  virtual void AwaitQuiet(InodeId inode) = 0;
  // Call these around an invalidation of the attributes or the pages of an open file. The first calls
  // AwaitQuiet. `spares_reads` means that no short read that the invalidation has disturbed can still be
  // pending.
  virtual void BeginInvalidation(InodeId inode) = 0;
  virtual void EndInvalidation(InodeId inode, bool spares_reads) = 0;
  // Call before an invalidation of the attributes that cannot wait. Never blocks.
  virtual void NoteRecalled(InodeId inode) = 0;
  // Call these around an append and around the whole of an invalidation that can raise the kernel's length.
  // Meanwhile, writeback does not store zeros beyond the old length; see zeroed_tails.h. They never block.
  virtual void BeginExtension(InodeId inode) = 0;
  virtual void EndExtension(InodeId inode) = 0;
  // Call between dropping the pages and raising the length. Waits briefly for the processes that could undo
  // the growth, or apply it to a page that they have taken before. Returns false if the length must not be
  // raised, because the kernel has a larger one, which only a short read can lower.
  virtual bool BeginGrowth(const StalePages& stale) = 0;
  // Call before replying with an entry. Returns true once after another mount has overwritten a program that
  // is running. The kernel must then get a new generation of the inode, so that the program retains its
  // pages.
  virtual bool TakeOverwrittenProgram(const meta::Inode& now) = 0;
  // Returns whether the kernel has received a newer and smaller length since `stale` was computed.
  virtual bool TruncatedSince(const StalePages& stale) = 0;
  virtual void NotePagesInvalidated(const StalePages& stale) = 0;
  // For a file without stale pages, may return the mtime that the kernel already has. Replying to a reader
  // with it keeps the kernel from dropping valid pages.
  virtual std::optional<Timestamp> MtimeForReader(const meta::Inode& now) = 0;

  // Records that these attributes are about to be sent to the kernel, and returns how long it may cache them.
  virtual Duration AttrTtl(const meta::Inode& inode) = 0;
  // Returns how long the name of `inode` in `dir` may be cached; see MetaClient::NameTtl.
  virtual Duration NameTtl(InodeId dir, std::string_view name, InodeId inode) = 0;
  // Registers callbacks for lease recalls. An empty watcher unregisters them and waits for running calls.
  virtual void WatchAttributes(client::AttributeWatcher watcher) = 0;
  using ExternalWatcher = std::function<void(InodeId, std::span<const std::string_view>)>;
  // Registers the callback of NoteExternalChanges. Null unregisters it and waits for a running call.
  virtual void WatchExternalChanges(ExternalWatcher watcher) = 0;
  // Reports that a command of the mount process has added or removed entries, bypassing the kernel. Must not
  // be called while serving a request from the kernel. Without names, only the attributes of `dir` have
  // changed, and it may be any inode.
  virtual void NoteExternalChanges(InodeId dir, std::span<const std::string_view> names) = 0;
  void NoteExternalChange(InodeId dir, std::string_view name) {
    NoteExternalChanges(dir, {&name, name.empty() ? 0u : 1u});
  }
};

class VfsImpl;

// The settings, reports and maintenance of a running Vfs, for commands and for the mount process.
class Admin {
 public:
  explicit Admin(VfsImpl& vfs) : vfs_(vfs) {}

  // Records that the kernel mount was remounted read-only, or writable again. The kernel rejects writes
  // itself; while this is set, the Vfs also stops updating access times.
  void SetRemountedReadOnly(bool read_only) { remounted_read_only_ = read_only; }
  bool remounted_read_only() const { return remounted_read_only_; }
  // Changes VfsOptions::trash.
  void SetTrashRetention(Duration retention);
  Duration trash_retention() const;
  // Returns the recursive usage of a directory, including dirty data. The first call may scan all inodes.
  Result<client::DirUsage> DirectoryUsage(InodeId dir);
  // Returns the cost of reading the file's stored data. It is zero for anything but a regular file.
  Result<ReadCost> CostOfReading(InodeId inode);
  // Stores the file's dirty data and compacts all its chunks. Calls `proceed`, which may be null, with the
  // offset of each chunk, and returns kInterrupted if that returns false.
  Status Compact(InodeId inode, const std::function<bool(uint64_t)>& proceed);
  // The following serve commands that use the metadata client directly.
  data::DataCache& data();
  // Reports that the last name of the inode has been removed, so that it is purged once it is unused.
  void NoteUnlinked(const meta::Inode& inode);
  // Returns the contents of .curvefs.stats.
  std::string StatsText();
  // Returns the inodes whose losses still matter, those that no call has reported first. Without
  // `find_paths`, it sends no request, so the paths of the latest losses may be unknown.
  std::vector<LostPath> ListLosses(bool find_paths);
  // Call before exiting for an upgrade, after the held locks have been collected for the next process.
  void PrepareHandover();

 private:
  VfsImpl& vfs_;
  std::atomic<bool> remounted_read_only_{false};
};

class Vfs {
 public:
  struct Created {
    Entry entry;
    Opened opened;
  };

  struct WriteFlags {
    bool append = false;           // Write at the end of the file, and ignore the offset.
    bool at_end = false;           // The kernel chose the end of the file as the offset, because of O_APPEND.
    bool from_page_cache = false;  // This is kernel writeback, not a write(2) call.
    bool direct = false;           // The data has bypassed the page cache.
    bool sync = false;             // Make the data durable before returning.
    bool kill_suid_gid = false;    // Clear the set-id bits, because the writer lacks CAP_FSETID.
    Caller caller;                 // Used only with `kill_suid_gid`.
    // Receives whether the mode or the block count that the kernel has cached is now stale.
    bool* changes_attributes = nullptr;
    // Receives whether the write bypassed cached pages. If so, the caller must invalidate them before the
    // kernel learns the new length.
    bool* bypassed_pages = nullptr;
    // Receives whether the caller must also raise the kernel's length, and then drop the last page again. For
    // writeback, and for a write through the page cache, it does so after the reply.
    bool* needs_refresh = nullptr;
    // Receives whether the write has gone through the last page, which is mapped, and has extended the file.
    bool* extends_mapped_page = nullptr;
  };

  virtual ~Vfs() = default;

  // ---- Namespace operations

  virtual Result<Entry> Lookup(const Caller&, InodeId parent, std::string_view name) = 0;
  // Releases `count` references on the inode.
  virtual void Forget(InodeId inode, uint64_t count) = 0;
  virtual Result<Entry> MkNod(const Caller&, InodeId parent, std::string_view name, uint32_t mode,
                              uint32_t rdev) = 0;
  virtual Result<Entry> MkDir(const Caller&, InodeId parent, std::string_view name, uint32_t mode) = 0;
  virtual Result<Entry> Symlink(const Caller&, InodeId parent, std::string_view name,
                                std::string_view target) = 0;
  virtual Result<Entry> Link(const Caller&, InodeId inode, InodeId parent, std::string_view name) = 0;
  virtual Status Unlink(const Caller&, InodeId parent, std::string_view name) = 0;
  virtual Status RmDir(const Caller&, InodeId parent, std::string_view name) = 0;
  virtual Status Rename(const Caller&, InodeId parent, std::string_view name, InodeId new_parent,
                        std::string_view new_name, meta::RenameKind mode) = 0;
  virtual Result<std::string> ReadLink(InodeId inode) = 0;

  // ---- Attributes

  virtual Result<meta::Inode> GetAttr(InodeId inode) = 0;
  virtual Result<meta::Inode> SetAttributes(const Caller&, InodeId inode, const SetAttr& change) = 0;
  // Sets the bits of meta::kProtectionFlags to `flags`, after storing the file's dirty data.
  virtual Status SetProtection(InodeId inode, uint32_t flags) = 0;
  virtual Status SetXattr(const Caller&, InodeId inode, std::string_view name, std::string_view value,
                          bool create, bool replace, bool kill_sgid) = 0;
  virtual Result<std::string> GetXattr(InodeId inode, std::string_view name) = 0;
  // Returns the names, each followed by a zero byte.
  virtual Result<std::string> ListXattr(const Caller&, InodeId inode) = 0;
  virtual Status RemoveXattr(const Caller&, InodeId inode, std::string_view name) = 0;
  // Returns capacity and usage, bounded by the quotas that apply to `inode`.
  virtual Result<StatFs> GetStatFs(InodeId inode) = 0;

  // ---- Open files

  // In the next three functions, `flags` are those of open(2) without O_CREAT and O_NOCTTY.
  virtual Result<Created> Create(const Caller&, InodeId parent, std::string_view name, uint32_t mode,
                                 int flags) = 0;
  virtual Result<Created> TmpFile(const Caller&, InodeId parent, uint32_t mode, int flags) = 0;
  virtual Result<Opened> Open(const Caller&, InodeId inode, int flags, bool kill_suid_gid = false) = 0;
  // With `fills_pages`, the data is for the kernel's page cache. The call then fails with kWouldBlock if the
  // kernel could take the end of the file for zeros. Invalidate the attributes, and have the kernel retry.
  virtual Result<BufferList> Read(InodeId inode, HandleId handle, uint64_t offset, size_t n,
                                  bool fills_pages = false) = 0;
  // Accepts all of `data` or fails; there are no short writes.
  virtual Result<size_t> Write(InodeId inode, HandleId handle, uint64_t offset, BufferSlice data,
                               WriteFlags flags) = 0;
  // Called for close(2) of each descriptor that refers to the handle.
  virtual Status Flush(InodeId inode, HandleId handle) = 0;
  // Makes the file durable. After a loss, fails once for each handle.
  virtual Status Fsync(InodeId inode, HandleId handle, bool data_only) = 0;
  // Makes everything durable, for the mount's own purposes. It leaves losses for applications to receive;
  // they sync the whole mount with FsyncDir.
  virtual Status SyncFs() = 0;
  // Closes a handle and releases the locks that were acquired through it. Returns true if the kernel must
  // invalidate the attributes, because it may have cached a placeholder block count for an empty file.
  virtual bool Release(InodeId inode, HandleId handle) = 0;
  // `mode` combines FALLOC_FL_KEEP_SIZE with FALLOC_FL_PUNCH_HOLE or FALLOC_FL_ZERO_RANGE.
  // After a loss, these two calls fail like a Write through the same handle, which may be 0.
  virtual Status Fallocate(const Caller&, InodeId inode, HandleId handle, uint32_t mode, uint64_t offset,
                           uint64_t len) = 0;
  virtual Result<size_t> CopyFileRange(const Caller&, InodeId from, uint64_t from_offset, InodeId to,
                                       HandleId to_handle, uint64_t to_offset, uint64_t len) = 0;
  // Implements SEEK_DATA (if `data`) or SEEK_HOLE, at a granularity of aligned 4 KiB blocks.
  virtual Result<uint64_t> Seek(InodeId inode, uint64_t offset, bool data) = 0;
  // Returns whether the handle was opened with O_SYNC or O_DSYNC.
  virtual bool SyncsWrites(InodeId inode, HandleId handle) = 0;
  // Appends `part` to the request on a handle of .curvefs.control. Returns kNotSupported for any other file.
  virtual Status Control(InodeId inode, HandleId handle, std::string_view part) = 0;

  // ---- Advisory locks. Only a shared file system uses these; otherwise the kernel manages the locks.

  // Acquires or releases a lock. Returns kWouldBlock instead of waiting. Stores dirty data before it releases
  // or downgrades a lock.
  virtual Status SetLock(InodeId inode, HandleId handle, meta::FileLock lock) = 0;
  // Returns a lock that conflicts with `wanted`, if there is one.
  virtual Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& wanted) = 0;
  // Releases all fcntl(2) locks of `owner` on the file, as close(2) requires. Returns whether there were any.
  virtual bool ReleaseLocks(InodeId inode, uint64_t owner) = 0;

  // ---- Directories

  virtual Result<Opened> OpenDir(InodeId inode) = 0;  // Release() closes the handle.
  // Calls `visit` for each entry after `cookie`. Cookie 0 starts at the beginning, with "." and "..". `visit`
  // returns false to reject an entry and stop. With `attributes`, each DirEntry carries an Entry. With
  // `accessed`, the directory's access time is updated.
  virtual Status ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                         const std::function<bool(const DirEntry&)>& visit, bool accessed = true) = 0;
  // Call it before a ReadDir at cookie 0 on behalf of a process. It marks where a recursive removal begins.
  virtual void NoteListing(const Caller&, InodeId, HandleId = 0) {}
  // Like Fsync. On the root directory, it covers the whole mount. Without a handle, a loss is reported once.
  // With kUnknownHandle, it is reported to every call for a minute.
  virtual Status FsyncDir(InodeId inode, HandleId handle) = 0;

  // ---- Restarting the mount process (see docs/design/client.md)

  // Recreates the nodes and handles in VfsOptions::recovery, and records what the previous process has lost.
  // Call it before anything is opened. It first calls `visit` for each inode that was open or unsynced, with
  // a lower bound of the length that the kernel has cached. A crash during this call loses nothing more.
  virtual void Recover(bool crashed, const std::function<void(InodeId, uint64_t length)>& visit) = 0;
  // Returns kIo for a handle that has not survived a restart, because its file or a lock on that is gone.
  virtual Status CheckHandle(InodeId inode, HandleId handle) = 0;
  virtual bool HasCommands(bool of_all_users) = 0;  // See ControlFiles::HasCommands.

  // ---- Losses

  virtual uint64_t CountLosses() = 0;  // The result rises with each loss.
  // Makes all acknowledged mutations durable, without flushing file data. Returns kIo if anything has been
  // lost since CountLosses returned `losses`.
  virtual Status SyncMetadata(uint64_t losses) = 0;
  // Returns kIo if no call has reported one of Admin::ListLosses.
  virtual Status CheckLossesReported() = 0;

  // ---- The mount as a whole

  virtual KernelCache& kernel_cache() = 0;
  virtual Admin& admin() = 0;
  // Makes everything durable and stops background work. Afterwards the object may only be destroyed.
  virtual Status Shutdown() = 0;
};

// Returns the Vfs of a standalone or a cluster file system. `meta`, `objects` and `clock` must outlive it.
// Call Shutdown() before destroying it, or dirty data may be lost.
std::unique_ptr<Vfs> MakeVfs(client::MetaClient& meta, store::ObjectStore& objects,
                             data::DataOptions data_options, VfsOptions options, const Clock& clock);

}  // namespace curvefs::vfs
