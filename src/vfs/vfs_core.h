// The internal state of VfsImpl: inode references, open handles, virtual files, and the adapter between the
// data cache and the metadata client. Private to src/vfs.
#pragma once

#include <absl/container/flat_hash_map.h>
#include <fcntl.h>

#include <array>
#include <atomic>
#include <memory>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "vfs/appender.h"
#include "vfs/dirty_attributes.h"
#include "vfs/dirty_mtimes.h"
#include "vfs/page_cache_tracker.h"
#include "vfs/root_cache.h"
#include "vfs/trash.h"
#include "vfs/vfs_impl.h"
#include "vfs/virtual_names.h"

namespace curvefs::vfs {

// Counts the lookup references and open handles of each inode. An inode with neither has no entry.
// Thread-safe.
class InodeRefs {
 public:
  void AddLookup(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    ++s.refs[inode].lookups;
  }
  void AddOpen(InodeId inode, bool writer) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    Ref& r = s.refs[inode];
    ++r.opens;
    r.writers += writer;
  }
  // The Drop functions return true if they released the last reference of an orphan. The caller must purge
  // it.
  [[nodiscard]] bool DropLookups(InodeId inode, uint64_t n) {
    return Drop(inode, [n](Ref& r) { r.lookups -= std::min(r.lookups, n); });
  }
  [[nodiscard]] bool DropOpen(InodeId inode, bool writer) {
    return Drop(inode, [writer](Ref& r) {
      if (r.opens > 0) --r.opens;
      if (writer && r.writers > 0) --r.writers;
    });
  }
  // Records that the inode has no links. Returns true if it has no references either; the caller must then
  // purge it.
  [[nodiscard]] bool MarkOrphan(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    auto it = s.refs.find(inode);
    if (it == s.refs.end()) return true;
    it->second.orphan = true;
    return false;
  }
  void ClearOrphan(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    if (auto it = s.refs.find(inode); it != s.refs.end()) it->second.orphan = false;
  }
  bool IsOrphan(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    auto it = s.refs.find(inode);
    return it != s.refs.end() && it->second.orphan;
  }
  bool HasWriters(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    auto it = s.refs.find(inode);
    return it != s.refs.end() && it->second.writers > 0;
  }
  // Returns the file's read-ahead state, or null if it is not open. All handles share one, because they share
  // the page cache, and each sees only some of a reader's requests.
  std::shared_ptr<data::ReadStream> StreamOf(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    if (auto it = s.refs.find(inode); it == s.refs.end() || it->second.opens == 0) return nullptr;
    auto& stream = s.streams[inode];
    if (!stream) stream = std::make_shared<data::ReadStream>();
    return stream;
  }
  // A run of appends to one file in quick succession, through any handles. Dropped when the last handle
  // closes.
  struct Burst {
    uint64_t appends = 0;
    SteadyTime ended{};  // When the last append finished.
  };
  Burst BurstOf(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    const auto it = s.bursts.find(inode);
    return it == s.bursts.end() ? Burst() : it->second;
  }
  void SetBurst(InodeId inode, const Burst& burst) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    if (auto it = s.refs.find(inode); it != s.refs.end() && it->second.opens > 0) s.bursts[inode] = burst;
  }
  size_t size() {
    size_t n = 0;
    for (auto& s : shards_) {
      MutexLock lock(s.mu);
      n += s.refs.size();
    }
    return n;
  }

 private:
  struct Ref {
    uint64_t lookups = 0;
    uint32_t opens = 0;
    uint32_t writers : 31 = 0;
    uint32_t orphan : 1 = 0;
  };
  struct alignas(64) Shard {
    Mutex mu;
    absl::flat_hash_map<InodeId, Ref> refs CURVEFS_GUARDED_BY(mu);
    absl::flat_hash_map<InodeId, std::shared_ptr<data::ReadStream>> streams CURVEFS_GUARDED_BY(mu);
    absl::flat_hash_map<InodeId, Burst> bursts CURVEFS_GUARDED_BY(mu);
  };
  template <typename F>
  bool Drop(InodeId inode, F&& f) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    auto it = s.refs.find(inode);
    if (it == s.refs.end()) return false;
    f(it->second);
    if (it->second.opens == 0) {
      s.streams.erase(inode);
      s.bursts.erase(inode);
    }
    if (it->second.lookups > 0 || it->second.opens > 0) return false;
    bool orphan = it->second.orphan;
    s.refs.erase(it);
    return orphan;
  }
  Shard& shard(InodeId inode) { return shards_[inode.value % shards_.size()]; }
  std::array<Shard, 16> shards_;
};

struct OpenFile {
  InodeId inode;
  int flags = 0;
  std::atomic<uint64_t> losses_reported = 0;  // The value of Core::Losses() at the open or the last fsync.
  // Why dirty data of the file was discarded. Cleared when fsync reports it.
  std::atomic<Code> write_error = Code::kOk;
  // Why gathered appends were discarded. Cleared when fsync or the next append reports it.
  std::atomic<Code> append_error = Code::kOk;
  std::atomic<SteadyTime> no_capabilities_until{};  // Caches the absence of security.capability.
  std::atomic<bool> truncated = false;              // Opened with O_TRUNC, and not flushed since.
  std::atomic<bool> append_only = false;            // Opened while the file was append-only.
  std::atomic<uint64_t> appends = 0;
  BufferSlice content;  // The contents of a virtual file. Set before the handle is returned.
};

// The table of open handles. Ids are never reused. Thread-safe.
class OpenFiles {
 public:
  // Assigns an id unless `id` has one, which must be below the argument of SkipTo.
  HandleId Add(InodeId inode, int flags, uint64_t lost, HandleId id = 0) {
    auto file = std::make_shared<OpenFile>();
    file->inode = inode;
    file->flags = flags;
    file->losses_reported = lost;
    if (id == 0) id = next_.fetch_add(1, std::memory_order_relaxed);
    Shard& s = shard(id);
    MutexLock lock(s.mu);
    s.files.emplace(id, std::move(file));
    return id;
  }
  void SkipTo(HandleId next) { next_ = std::max(next_.load(), next); }
  std::vector<std::shared_ptr<OpenFile>> Writable() {
    std::vector<std::shared_ptr<OpenFile>> writable;
    for (Shard& s : shards_) {
      MutexLock lock(s.mu);
      for (const auto& [id, file] : s.files) {
        if ((file->flags & O_ACCMODE) != O_RDONLY) writable.push_back(file);
      }
    }
    return writable;
  }
  std::shared_ptr<OpenFile> Find(HandleId id) {
    Shard& s = shard(id);
    MutexLock lock(s.mu);
    auto it = s.files.find(id);
    return it == s.files.end() ? nullptr : it->second;
  }
  std::shared_ptr<OpenFile> Remove(HandleId id) {
    Shard& s = shard(id);
    MutexLock lock(s.mu);
    auto it = s.files.find(id);
    if (it == s.files.end()) return nullptr;
    auto file = std::move(it->second);
    s.files.erase(it);
    return file;
  }
  // Returns whether the file has a writable handle without `append_only`.
  bool HasUnrestrictedWriter(InodeId inode) {
    for (Shard& s : shards_) {
      MutexLock lock(s.mu);
      for (auto& [id, file] : s.files) {
        if (file->inode == inode && (file->flags & O_ACCMODE) != O_RDONLY && !file->append_only) return true;
      }
    }
    return false;
  }
  // Sets `write_error`, and with `in_append` also `append_error`, on every writable handle of the file.
  void SetWriteError(InodeId inode, Code code, bool in_append = false) {
    for (Shard& s : shards_) {
      MutexLock lock(s.mu);
      for (auto& [id, file] : s.files) {
        if (file->inode != inode || (file->flags & O_ACCMODE) == O_RDONLY) continue;
        file->write_error = code;
        if (in_append) file->append_error = code;
      }
    }
  }

 private:
  struct alignas(64) Shard {
    Mutex mu;
    absl::flat_hash_map<HandleId, std::shared_ptr<OpenFile>> files CURVEFS_GUARDED_BY(mu);
  };
  Shard& shard(HandleId id) { return shards_[id % shards_.size()]; }
  std::atomic<HandleId> next_{1};
  std::array<Shard, 16> shards_;
};

// Files of the root that exist in no directory (virtual_names.h). Each has one fixed inode, so that the
// kernel can revalidate its dentry without the lock of the root directory, which a stalled operation may
// hold. They bypass the page cache. The counters are rendered at open(2); like a file in /proc, their file
// has size 0. Immutable.
class VirtualFiles {
 public:
  VirtualFiles(Timestamp created, uint64_t config_bytes, uint32_t control_uid)
      : created_(created), config_bytes_(config_bytes), control_uid_(control_uid) {}

  static bool IsVirtual(InodeId inode) { return IsVirtualInode(inode); }
  static InodeId IdOf(VirtualFile file) {
    return MakeInodeId(kVirtualPartition, static_cast<uint64_t>(file) + 1);
  }
  static bool IsControl(InodeId inode) {
    return inode == IdOf(VirtualFile::kControl) || inode == IdOf(VirtualFile::kUserControl);
  }
  Result<meta::Inode> Get(InodeId inode) const;

 private:
  const Timestamp created_;
  const uint64_t config_bytes_;
  const uint32_t control_uid_;
};

// Implements data::ChunkIndex on top of the metadata client. Allocates object ids in runs. Thread-safe.
class MetaChunkIndex final : public data::ChunkIndex {
 public:
  // `lost` is called when a file's dirty data is discarded because it can no
  // longer be committed.
  MetaChunkIndex(client::MetaClient& meta, DirtyMtimes& written, PageCacheTracker& pages,
                 DirtyAttributes& dirty_attrs, std::function<void(InodeId)> lost)
      : meta_(meta), written_(written), pages_(pages), dirty_attrs_(dirty_attrs), lost_(std::move(lost)) {}
  Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) override;
  bool IsDeferred(InodeId inode) override { return meta_.IsDataDeferred(inode); }
  Result<std::vector<Appended>> Append(std::vector<FileRecords> files) override;
  Result<std::vector<Status>> Replace(std::vector<Replacement> chunks) override;
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override {
    return meta_.NextUnderusedPacks(max);
  }
  Result<ObjectId> AllocateObjectIds(InodeId file, uint32_t n) override;
  FsId fs() const override { return meta_.object_fs(); }
  bool commits_durably() const override { return meta_.shared(); }
  // Makes commits of the file conditional on its length, starting from `length` and following this mount's
  // own commits. A commit fails with kBusy if another mount has changed the length, which can happen after
  // the append lock was lost. Nullopt removes the condition.
  void ExpectLength(InodeId inode, std::optional<uint64_t> length);

 private:
  static constexpr uint32_t kRun = 256;
  // Cached ids are discarded long before the metaserver withdraws them (meta::kGrantLifetime).
  static constexpr Duration kRunLifetime = std::chrono::hours(1);
  // Discards the cached ids if `failure` may mean that their grant is gone. The caller's retry gets new ids.
  void DiscardRunIfDenied(const Status& failure);
  Status DiscardRefused(InodeId id, Code refusal);
  std::optional<uint64_t> ExpectedLength(InodeId inode);
  client::MetaClient& meta_;
  DirtyMtimes& written_;
  PageCacheTracker& pages_;
  DirtyAttributes& dirty_attrs_;
  const std::function<void(InodeId)> lost_;
  Mutex lengths_mu_;  // No other mutex is acquired while this one is held.
  std::map<InodeId, uint64_t> lengths_ CURVEFS_GUARDED_BY(lengths_mu_);
  Mutex mu_;  // Held while a run is fetched, so that concurrent callers share one request.
  struct Run {
    uint64_t next = 0, end = 0;  // The unused ids are [next, end).
    SteadyTime expires{};
  };
  std::map<PartitionId, Run> runs_ CURVEFS_GUARDED_BY(mu_);
};

// Bit numbers from capabilities(7).
enum class Capability : uint8_t { kChown = 0, kFowner = 3 };
// Returns whether the caller is root, owns the file, or has the capability `instead`.
bool MayActAsOwner(const Caller& caller, const meta::Inode& inode, Capability instead);
// Returns whether the caller is root, or has `gid` as its primary or a supplementary group.
bool InGroup(const Caller& caller, uint32_t gid);

struct VfsImpl::Core final : Appender::Target {
  static constexpr Duration kGatherWindow = std::chrono::milliseconds(5);

  Core(client::MetaClient& m, object::ObjectStore& o, data::DataOptions d, VfsOptions v, const Clock& c)
      : meta(m),
        objects(o),
        options(std::move(v)),
        layout(d.layout),
        high_latency_store(d.high_latency_store),
        inline_max(d.inline_max),
        clock(c),
        index(m, written, pages, dirty_attrs,
              [this](InodeId id) {
                files.SetWriteError(id, Code::kIo);
                pages.Invalidate(id);
              }),
        data(index, o, d),
        trash(m, c, options.read_only ? Duration() : options.trash, options.control_uid,
              [this](InodeId dir) { NotifyDirectoryChanged(dir); }),
        control(options.control) {
    meta.WatchLocks([this](InodeId id) { HandleLostLock(id); });
    meta.HandleDeferredData(
        {.store = [this](std::span<const InodeId> ids, bool urgent) { return StoreDeferred(ids, urgent); },
         .discard = [this](InodeId id) { DiscardDirty(id, Code::kIo); }});
  }
  ~Core() override {
    meta.HandleDeferredData({});
    meta.WatchLocks(nullptr);
  }

  client::MetaClient& meta;
  object::ObjectStore& objects;
  const VfsOptions options;
  const Layout layout;
  const bool high_latency_store;
  const uint64_t inline_max;
  const Clock& clock;
  DirtyMtimes written;
  DirtyAttributes dirty_attrs;
  OpenFiles files;
  PageCacheTracker pages;  // Used only on a shared file system.
  MetaChunkIndex index;
  data::DataCache data;  // Its threads use the members above, so it is declared after them.
  InodeRefs refs;
  const VirtualFiles virtuals{clock.Wall(), options.config_text.size(), options.control_uid};
  RootCache root{meta};
  Trash trash;
  Mutex watcher_mu;  // Held while `watcher` runs, so that replacing it waits for a running call.
  std::function<void(InodeId)> watcher CURVEFS_GUARDED_BY(watcher_mu);
  // Held while `name_watcher` runs. That waits for the kernel's requests in the directory, which may need
  // watcher_mu.
  Mutex name_watcher_mu;
  std::function<void(InodeId, std::string_view)> name_watcher CURVEFS_GUARDED_BY(name_watcher_mu);
  // Sharded by inode. Makes finding the end of a file and writing there atomic. Acquired before any other
  // mutex.
  std::array<Mutex, 64> append_mu;
  Appender appender{*this, kGatherWindow};  // Replaces `append_mu` on a shared file system.
  std::array<std::atomic<uint64_t>, static_cast<size_t>(Call::kCount_)> calls{};
  std::atomic<uint64_t> bytes_read{0}, bytes_written{0};
  std::atomic<bool> remounted_read_only{false};
  // Counts this mount's truncations, sharded by inode. They can drop dirty data without changing the version.
  std::atomic<uint64_t>& TruncationsOf(InodeId inode) {
    return truncations[inode.value % truncations.size()];
  }
  std::array<std::atomic<uint64_t>, 256> truncations{};
  ControlFiles control;  // Declared last, because running commands use the other members.
  void Count(Call call) { calls[static_cast<size_t>(call)].fetch_add(1, std::memory_order_relaxed); }

  // The uncommitted state of a file. Read it before the inode: data that is committed in between then appears
  // in at least one of the two.
  struct Dirty {
    uint64_t end = 0;
    uint64_t bytes = 0;
    std::optional<Timestamp> written;
    std::optional<meta::SetAttrOp> dirty_attrs;
  };
  // Returns whether the file has dirty data that was lost with a delegation or a lock. Such data is discarded
  // in the background. It must be ignored until then, because another mount may have changed the file.
  bool HasLostData(InodeId inode);
  // Waits until such data is gone. Returns kIo if that takes too long.
  Status AwaitDiscard(InodeId inode);
  Dirty DirtyOf(InodeId inode) {
    (void)appender.Store(inode);
    if (HasLostData(inode)) return {};
    const uint64_t end = data.DirtyEnd(inode);
    return {.end = end,
            .bytes = end == 0 ? 0 : data.DirtyBytes(inode),
            .written = written.GetPublished(inode),
            .dirty_attrs = dirty_attrs.Get(inode)};
  }
  // Overlays the uncommitted state on a committed inode.
  void ApplyDirty(meta::Inode* inode, const Dirty& dirty) const {
    if (!inode->is_file()) return;
    if (dirty.written) {
      inode->mtime = std::max(inode->mtime, *dirty.written);
      inode->ctime = std::max(inode->ctime, *dirty.written);
    }
    if (dirty.dirty_attrs) {
      inode->atime = dirty.dirty_attrs->atime.value_or(inode->atime);
      inode->mtime = dirty.dirty_attrs->mtime.value_or(inode->mtime);
      inode->ctime = std::max(inode->ctime, dirty.dirty_attrs->ctime.value_or(inode->ctime));
      inode->mode = (inode->mode & ~07777u) | dirty.dirty_attrs->mode.value_or(inode->mode & 07777);
      inode->uid = dirty.dirty_attrs->uid.value_or(inode->uid);
      inode->gid = dirty.dirty_attrs->gid.value_or(inode->gid);
    }
    inode->length = std::max(inode->length, dirty.end);
    inode->bytes = std::max(inode->bytes, std::min(inode->bytes + dirty.bytes, inode->length));
  }
  // Returns the inode with its uncommitted state applied.
  Result<meta::Inode> Attributes(InodeId inode);
  // Sets attributes in the same mutation as the file's dirty data. Timestamps are deferred; anything else
  // flushes the file. If it returns false, the caller must commit `*request`, into which earlier deferred
  // attributes have been merged.
  Result<bool> SetAttributesWithData(meta::SetAttrOp* request);
  // Commits deferred attributes in a mutation of their own.
  void CommitDeferredAttributes(InodeId inode);
  // Commits deferred attributes, with the file's data if possible.
  void FlushAttributes(InodeId inode) {
    (void)data.Flush(inode, true);
    CommitDeferredAttributes(inode);
  }
  // Call after some or all of a file's dirty data was discarded.
  void AfterDiscard(InodeId inode);
  Result<Opened> MakeOpenedFile(const meta::Inode& inode, int flags);  // `inode` must be current.
  // Like DataCache::Flush(), but retries once if another mount has modified the file concurrently.
  Status Flush(InodeId id, bool durable_soon);
  // Flushes the file before a mutation that must not be committed without its data. Where an upload would be
  // slow, small files are stored inline.
  Status FlushFirst(InodeId id) {
    RETURN_IF_ERROR(appender.Store(id));
    return Flush(id, high_latency_store || meta.shared());
  }
  Status FlushAll() {
    const Status appended = appender.StoreAll(), flushed = data.FlushAll();
    return flushed.ok() ? appended : flushed;
  }
  // Returns whether copying the file's bytes is cheaper than cloning its extents.
  bool CopiesByWriting(const meta::Inode& source) const;
  // Returns the mode that is equivalent to the ACL `value`, if there is one and the file has dirty data.
  std::optional<uint32_t> ModeInsteadOfAcl(InodeId id, std::string_view value);
  // Stores the file's dirty data, gathered appends and deferred attributes.
  Status Store(InodeId id);
  // Call before releasing a write lock. Discards what cannot be stored, because it could later overwrite the
  // next holder's writes.
  Status StoreForNextHolder(InodeId id);
  bool ReleaseLocks(InodeId id, const std::function<bool(const meta::FileLock&)>& which);
  // Discards the file's dirty data. Its writable handles report `why`.
  void DiscardDirty(InodeId id, Code why);
  void HandleLostLock(InodeId id);  // Called when the session lost a write lock on the file.
  // Tries to defer the commit of the file's dirty data; see CoherenceClient::DeferData.
  bool TryDefer(InodeId id);
  bool HasSpaceToDefer() const;
  // Implements DeferredDataHandler::store.
  std::vector<InodeId> StoreDeferred(std::span<const InodeId> ids, bool urgent);
  // Returns whether the file may have capabilities (security.capability), which a write must remove.
  bool HasCapabilities(const meta::Inode& inode, HandleId handle);
  // Adds data to the write cache. With `timed`, the write gets its own mtime, which is committed with it.
  Status BufferWrite(InodeId id, uint64_t at, BufferSlice bytes, bool timed, bool from_page_cache = false);
  // Appends on a shared file system. `file` may be null.
  Status AppendShared(InodeId id, OpenFile* file, const BufferSlice& bytes, bool synced);
  Status LockEnd(InodeId id, bool locked) override;
  Status StoreAtEnd(InodeId id, const BufferSlice& bytes) override;
  void OnAppendsDropped(InodeId id, const Status& why) override;
  void NotifyDirectoryChanged(InodeId dir) {
    MutexLock lock(watcher_mu);
    if (watcher) watcher(dir);
  }
  // Returns whether any file has dirty data. For MakeEntry(), call it before reading the inode.
  bool AnyDirty() const {
    data::DataStats s = data.stats();
    return s.dirty_bytes + s.flushing_bytes > 0 || appender.any();
  }
  // Returns an Entry and takes its reference. `maybe_dirty` means that a flush may have committed a new
  // length since `inode` was read.
  Entry MakeEntry(meta::Inode inode, bool maybe_dirty);
  // Call after removing a link to the inode.
  void AfterUnlink(const meta::Inode& inode);
  void PurgeOrphan(InodeId inode);
  // Updates the access time if the options ask for it; returns whether it did.
  bool UpdateAtime(const meta::Inode& inode);
  Status CheckWritable(InodeId inode) const;
  // Returns kNotPermitted if the flags of `inode` forbid a write through `file`, which may be null.
  Status CheckWriteProtection(const meta::Inode& inode, const OpenFile* file, const WriteFlags& flags);
  // Returns the virtual file that the name refers to, if any. With `bounded`, it does not wait for
  // unreachable metaservers.
  std::optional<VirtualFile> VirtualFileOf(InodeId parent, std::string_view name, bool bounded);
  Status CheckNotVirtualName(InodeId parent, std::string_view name);
  // Counts the acknowledged metadata changes and objects that have been lost.
  uint64_t Losses() { return meta.LostWriteCount() + (options.lost_objects ? options.lost_objects() : 0); }
  Result<meta::Inode> Truncate(meta::SetAttrOp request);
  // Commits a new mtime and ctime after a write whose times the kernel does not maintain.
  Status TouchWritten(InodeId inode, bool kill_suid_gid);
  // Clears a set-group-id bit without group execute permission if the writer is not in the file's group, as
  // Linux does.
  Result<meta::Inode> DropForeignSetgid(const Caller& caller, meta::Inode inode);
  Result<Opened> MakeOpened(InodeId inode, int flags);
  // Waits until all mutations so far are durable. After a loss, returns kIo once for each handle that was
  // open.
  Status SyncMeta(HandleId handle);
  // Like MetaClient::Sync, for an application. It reports a loss once even if a background sync saw it first.
  Status SyncAndReportLoss();
  std::atomic<uint64_t> lost_writes_reported{0};
  // Returns the recursive usage of a directory. The first call starts usage tracking.
  Result<client::DirUsage> UsageOf(InodeId dir);
  Result<std::string> UsageText(InodeId dir, std::string_view what);
  // Returns the free space of the data store minus dirty data, ignoring quotas.
  Result<uint64_t> FreeBytes();
};

}  // namespace curvefs::vfs
