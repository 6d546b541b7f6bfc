// The parts of a Vfs: references on inodes, open files, virtual files, the chunk index over the metadata
// client. Private to this folder.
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
#include "vfs/page_cache_tracker.h"
#include "vfs/root_cache.h"
#include "vfs/trash.h"
#include "vfs/vfs.h"
#include "vfs/virtual_names.h"
#include "vfs/written_times.h"

namespace curvefs::vfs {

// How many references the outside holds on each inode, and how many handles are open. An inode without either
// has no entry.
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
  // Give references back. True if it was the last one and the inode is an orphan: the caller reclaims it.
  [[nodiscard]] bool DropLookups(InodeId inode, uint64_t n) {
    return Drop(inode, [n](Ref& r) { r.lookups -= std::min(r.lookups, n); });
  }
  [[nodiscard]] bool DropOpen(InodeId inode, bool writer) {
    return Drop(inode, [writer](Ref& r) {
      if (r.opens > 0) --r.opens;
      if (writer && r.writers > 0) --r.writers;
    });
  }
  // The inode has lost its last name, or (TmpFile, linked) got one. MarkOrphan returns true if nobody holds
  // it: the caller reclaims it.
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
  bool HasWriters(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    auto it = s.refs.find(inode);
    return it != s.refs.end() && it->second.writers > 0;
  }
  // One for all handles: they share the kernel's pages, so each sees only some of a reader's requests. Null
  // if none is open.
  std::shared_ptr<data::ReadStream> StreamOf(InodeId inode) {
    Shard& s = shard(inode);
    MutexLock lock(s.mu);
    if (auto it = s.refs.find(inode); it == s.refs.end() || it->second.opens == 0) return nullptr;
    auto& stream = s.streams[inode];
    if (!stream) stream = std::make_shared<data::ReadStream>();
    return stream;
  }
  // Appends to a file in a row, by whichever handles. Forgotten with the last of them.
  struct Burst {
    uint64_t appends = 0;
    SteadyTime ended{};  // the last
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
  std::atomic<uint64_t> lost_told = 0;    // of MetaClient::Lost
  std::atomic<Code> refused = Code::kOk;  // why data of the file were let go of, until fsync has said so
  std::atomic<Code> gap = Code::kOk;      // the same of appends, until that or the next one has
  std::atomic<SteadyTime> plain_until{};  // it had no capabilities lately
  std::atomic<bool> cut = false;  // the file was emptied when it was opened: its new content follows soon
  std::atomic<uint64_t> appends = 0;
  BufferSlice content;  // of a virtual file; set before the handle is returned
};

// The open handles. Numbers are never used twice.
class OpenFiles {
 public:
  HandleId Add(InodeId inode, int flags, uint64_t lost) {
    auto file = std::make_shared<OpenFile>();
    file->inode = inode;
    file->flags = flags;
    file->lost_told = lost;
    HandleId id = next_.fetch_add(1, std::memory_order_relaxed);
    Shard& s = shard(id);
    MutexLock lock(s.mu);
    s.files.emplace(id, std::move(file));
    return id;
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
  // Each that the file has been opened by to write: see OpenFile::refused, and gap.
  void Refuse(InodeId inode, Code code, bool gap = false) {
    for (Shard& s : shards_) {
      MutexLock lock(s.mu);
      for (auto& [id, file] : s.files) {
        if (file->inode != inode || (file->flags & O_ACCMODE) == O_RDONLY) continue;
        file->refused = code;
        if (gap) file->gap = code;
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

  static bool IsVirtual(InodeId inode) { return PartitionOf(inode) == kPartition; }
  static InodeId IdOf(VirtualFile file) { return MakeInodeId(kPartition, static_cast<uint64_t>(file) + 1); }
  static bool IsControl(InodeId inode) { return inode == IdOf(VirtualFile::kControl); }
  Result<meta::Inode> Get(InodeId inode) const;

 private:
  static constexpr PartitionId kPartition{0xffffff};
  const Timestamp created_;
  const uint64_t config_bytes_;
  const uint32_t control_uid_;
};

// data::ChunkIndex over the metadata service. Chunk ids are fetched in runs.
class MetaChunkIndex final : public data::ChunkIndex {
 public:
  // `kept_back`: may be null. `lost`: what was written to that file is worth nothing any more, since others
  // have changed it.
  MetaChunkIndex(client::MetaClient& meta, WrittenTimes& written, PageCacheTracker& pages,
                 DirtyAttributes& late, KeptBack* kept_back, std::function<void(InodeId)> lost)
      : meta_(meta),
        written_(written),
        pages_(pages),
        late_(late),
        kept_back_(kept_back),
        lost_(std::move(lost)) {}
  Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) override;
  Result<std::optional<uint64_t>> MayAppend(InodeId inode) override;
  void Clean(InodeId inode) override;
  Result<std::vector<Appended>> Append(std::vector<FileRecords> files) override;
  Result<std::vector<Status>> Replace(std::vector<Replacement> chunks) override;
  std::vector<meta::SharedObject> TakeSparse(uint32_t max) override { return meta_.TakeSparse(max); }
  Result<ObjectId> NewChunks(uint32_t n) override;
  FsId fs() const override { return meta_.fs(); }
  bool durable_at_once() const override { return meta_.shared(); }
  // From here on what is stored of the file follows its first `length` bytes, and what was stored since:
  // kBusy if another mount has appended meanwhile, as when the lock under which this one does was lost with
  // its session. None: whatever its length.
  void Follow(InodeId inode, std::optional<uint64_t> length);

 private:
  static constexpr uint32_t kRun = 256;
  // Cached ids are discarded long before the metaserver withdraws them (meta::kGrantLifetime).
  static constexpr Duration kRunLifetime = std::chrono::hours(1);
  // Discards the cached ids if `failure` may mean that their grant is gone. The caller's retry gets new ids.
  void DiscardRunIfDenied(const Status& failure);
  Status OutOfReach(InodeId id);
  std::optional<uint64_t> Followed(InodeId inode);
  client::MetaClient& meta_;
  WrittenTimes& written_;
  PageCacheTracker& pages_;
  DirtyAttributes& late_;
  KeptBack* const kept_back_;
  const std::function<void(InodeId)> lost_;
  Mutex lengths_mu_;  // a leaf
  std::map<InodeId, uint64_t> lengths_ CURVEFS_GUARDED_BY(lengths_mu_);
  Mutex mu_;  // held while the next run is fetched: whoever else wants ids waits for the same
  uint64_t next_ CURVEFS_GUARDED_BY(mu_) = 0, end_
                                              CURVEFS_GUARDED_BY(mu_) = 0;  // what is left of the last run
  SteadyTime run_expires_ CURVEFS_GUARDED_BY(mu_);
};

// Whether the caller owns the file, or has a capability (capabilities(7)) to act as if he did.
enum class Capability : uint8_t { kChown = 0, kFowner = 3 };
bool MayActAsOwner(const Caller& caller, const meta::Inode& inode, Capability instead);
// Whether the caller may act for the group: its own group, one of its supplementary groups, or the superuser.
bool InGroup(const Caller& caller, uint32_t gid);

// The calls that .stats counts, and their names there.
enum class Call : uint8_t {
  kLookup,
  kMkNod,
  kMkDir,
  kSymlink,
  kLink,
  kUnlink,
  kRmDir,
  kRename,
  kReadLink,
  kOpenDir,
  kReadDir,
  kFsyncDir,
  kGetAttr,
  kSetAttributes,
  kSetXattr,
  kGetXattr,
  kListXattr,
  kRemoveXattr,
  kGetStatFs,
  kCreate,
  kTmpFile,
  kOpen,
  kRead,
  kWrite,
  kFsync,
  kFallocate,
  kCopyFileRange,
  kSeek,
  kCount_
};
inline constexpr std::array<std::string_view, static_cast<size_t>(Call::kCount_)> kCallNames = {
    "lookup",      "mk_nod",         "mk_dir",          "symlink",   "link",       "unlink",
    "rm_dir",      "rename",         "read_link",       "open_dir",  "read_dir",   "fsync_dir",
    "get_attr",    "set_attributes", "set_xattr",       "get_xattr", "list_xattr", "remove_xattr",
    "get_stat_fs", "create",         "tmp_file",        "open",      "read",       "write",
    "fsync",       "fallocate",      "copy_file_range", "seek"};

struct Vfs::Core final : Appender::Target {
  static constexpr Duration kGatherWindow = std::chrono::milliseconds(5);

  Core(client::MetaClient& m, object::ObjectStore& o, data::DataOptions d, VfsOptions v, const Clock& c)
      : meta(m),
        objects(o),
        options(std::move(v)),
        layout(d.layout),
        far_objects(d.far_objects),
        inline_max(d.inline_max),
        clock(c),
        index(m, written, pages, late, options.kept_back,
              [this](InodeId id) {
                files.Refuse(id, Code::kIo);
                pages.Spoil(id);
              }),
        data(index, o, d),
        trash(m, c, options.read_only ? Duration() : options.trash, options.control_uid,
              [this](InodeId dir) { Changed(dir); }),
        control(options.control) {
    meta.WatchLocks([this](InodeId id) { LostLock(id); });
  }
  ~Core() override { meta.WatchLocks(nullptr); }

  client::MetaClient& meta;
  object::ObjectStore& objects;
  const VfsOptions options;
  const Layout layout;
  const bool far_objects;
  const uint64_t inline_max;
  const Clock& clock;
  WrittenTimes written;
  DirtyAttributes late;
  OpenFiles files;
  PageCacheTracker pages;  // where others change files too
  MetaChunkIndex index;
  data::DataCache data;  // its threads use what is before it
  InodeRefs refs;
  const VirtualFiles virtuals{clock.Wall(), options.config_text.size(), options.control_uid};
  RootCache root{meta};
  Trash trash;
  Mutex watcher_mu;  // held while the watcher is called: when Watch has returned, the old one is not
  std::function<void(InodeId)> watcher CURVEFS_GUARDED_BY(watcher_mu);
  // By inode: finding the end and writing there is one step. Taken before any other lock, held over the
  // write.
  std::array<Mutex, 64> append_mu;
  Appender appender{*this, kGatherWindow};  // in their place, where others append too
  std::array<std::atomic<uint64_t>, static_cast<size_t>(Call::kCount_)> calls{};
  std::atomic<uint64_t> bytes_read{0}, bytes_written{0};
  std::atomic<bool> remounted_read_only{false};
  // Truncations by this mount, of that file and some others: they drop bytes that no version has counted.
  std::atomic<uint64_t>& CutsOf(InodeId inode) { return cuts[inode.value % cuts.size()]; }
  std::array<std::atomic<uint64_t>, 256> cuts{};
  ControlFiles control;  // last: its commands use the others until they end
  void Count(Call call) { calls[static_cast<size_t>(call)].fetch_add(1, std::memory_order_relaxed); }

  // Of what is written but not yet stored. To be asked before the metadata are: what is stored in between is
  // in one of the two.
  struct Dirty {
    uint64_t end = 0;
    uint64_t bytes = 0;
    std::optional<Timestamp> written;
    std::optional<meta::SetAttrRequest> late;
  };
  Dirty DirtyOf(InodeId inode) {
    (void)appender.Store(inode);
    const uint64_t end = data.DirtyEnd(inode);
    return {.end = end,
            .bytes = end == 0 ? 0 : data.DirtyBytes(inode),
            .written = written.Shown(inode),
            .late = late.Get(inode)};
  }
  // The inode's length, space, times, owner and mode as a reader sees them now.
  void ApplyDirty(meta::Inode* inode, const Dirty& dirty) const {
    if (!inode->is_file()) return;
    if (dirty.written) {
      inode->mtime = std::max(inode->mtime, *dirty.written);
      inode->ctime = std::max(inode->ctime, *dirty.written);
    }
    if (dirty.late) {
      inode->atime = dirty.late->atime.value_or(inode->atime);
      inode->mtime = dirty.late->mtime.value_or(inode->mtime);
      inode->ctime = std::max(inode->ctime, dirty.late->ctime.value_or(inode->ctime));
      inode->mode = (inode->mode & ~07777u) | dirty.late->mode.value_or(inode->mode & 07777);
      inode->uid = dirty.late->uid.value_or(inode->uid);
      inode->gid = dirty.late->gid.value_or(inode->gid);
    }
    inode->length = std::max(inode->length, dirty.end);
    inode->bytes = std::max(inode->bytes, std::min(inode->bytes + dirty.bytes, inode->length));
  }
  Result<meta::Inode> Attributes(InodeId inode);
  // Whether owner and mode of a file that is being written may wait for its content: nobody else looks, and
  // nothing is stored of it that somebody could see whom they keep out. Others wait from now on until it is.
  bool OwnerMayWait(const meta::SetAttrRequest& request);
  bool LetOwnerWait(const meta::SetAttrRequest& request);  // false: they may not any more
  // Sets attributes of a file of which content waits to be stored, in one change with that. Times alone wait
  // for it. False: it must be done without; then nothing waits any more.
  Result<bool> SetWithContent(meta::SetAttrRequest* request);
  // Sets by themselves attributes that waited for content which cannot be stored now.
  void SetWaiting(InodeId inode);
  // Attributes wait no more: they are stored with the content, or without it.
  void Settle(InodeId inode) {
    (void)data.Flush(inode, true);
    SetWaiting(inode);
  }
  // Dirty data have been let go of, perhaps all.
  void Dropped(InodeId inode);
  Result<Opened> MakeOpenedFile(const meta::Inode& inode, int flags);  // whose attributes are of now
  // As DataCache::Flush; once more if the condition of KeptBack::MayStore has failed.
  Status Flush(InodeId id, bool durable_soon);
  // Before a change of the metadata that must not come without the content. Where an object of its own would
  // take long, small content goes by the log.
  Status FlushFirst(InodeId id) {
    RETURN_IF_ERROR(appender.Store(id));
    return Flush(id, far_objects || meta.shared());
  }
  Status FlushAll() {
    const Status appended = appender.StoreAll(), flushed = data.FlushAll();
    return flushed.ok() ? appended : flushed;
  }
  // Whether a copy of the file is better written like any other than made of its records.
  bool CopiesByWriting(const meta::Inode& source) const;
  // The mode that an access list comes to, if that is all that it changes of a file that is being written.
  std::optional<uint32_t> ModeInsteadOfAcl(InodeId id, std::string_view value);
  Status Store(InodeId id);
  // Before a write lock is given back. What fails is dropped: later it would come over the next holder's.
  Status StoreForNextHolder(InodeId id);
  bool ReleaseLocks(InodeId id, const std::function<bool(const meta::FileLock&)>& which);
  // Drops what is not stored, and each open file will say why.
  void DiscardDirty(InodeId id, Code why);
  void LostLock(InodeId id);  // as of MetaClient::WatchLocks
  // Whether content that the metadata have not yet may wait.
  bool KeepBack(const meta::Inode& inode);
  // Of an executable, which a write takes away.
  bool HasCapabilities(const meta::Inode& inode, HandleId handle);
  // Into the write cache. `timed`: with a time of its own, which is stored with it.
  Status Take(InodeId id, uint64_t at, BufferSlice bytes, bool timed, bool from_page_cache = false);
  Status AppendShared(InodeId id, OpenFile* file, const BufferSlice& bytes,
                      bool synced);  // `file` may be null
  Status LockEnd(InodeId id, bool locked) override;
  Status StoreAtEnd(InodeId id, const BufferSlice& bytes) override;
  void DroppedAppends(InodeId id, const Status& why) override;
  // Tells the watcher.
  void Changed(InodeId dir) {
    MutexLock lock(watcher_mu);
    if (watcher) watcher(dir);
  }
  // Whether any file has data that is not stored yet. To be asked before the metadata are read, for
  // MakeEntry.
  bool AnyDirty() const {
    data::DataStats s = data.stats();
    return s.dirty_bytes + s.flushing_bytes > 0 || appender.any();
  }
  // An entry for the kernel, with a reference. `maybe_dirty`: a flush may have committed a new length since
  // the inode was read.
  Entry MakeEntry(meta::Inode inode, bool maybe_dirty);
  // After an operation that took a name away.
  void AfterUnlink(const meta::Inode& inode);
  void Reclaim(InodeId inode);
  // Updates the access time if the options ask for it; returns whether it did.
  bool Accessed(const meta::Inode& inode);
  Status CheckWritable(InodeId inode) const;
  // Which virtual file a name stands for, if any. With `bounded` it does not wait for unreachable
  // metaservers.
  std::optional<VirtualFile> VirtualFileOf(InodeId parent, std::string_view name, bool bounded);
  Status CheckNotVirtualName(InodeId parent, std::string_view name);
  // Counts the acknowledged metadata changes and objects that have been lost.
  uint64_t Losses() { return meta.Lost() + (options.lost_objects ? options.lost_objects() : 0); }
  Result<meta::Inode> Truncate(meta::SetAttrRequest request);
  // The metadata's times after data that did not come from the kernel's page cache.
  Status TouchWritten(InodeId inode, bool kill_suid_gid);
  // A set-group-id bit without group execution goes when one who is not in the file's group changes its
  // content.
  Result<meta::Inode> DropForeignSetgid(const Caller& caller, meta::Inode inode);
  Result<Opened> MakeOpened(InodeId inode, int flags);
  // What is changed so far is committed. kIo, once for each handle that was open then: something is lost.
  Status SyncMeta(HandleId handle);
  // Usage of a directory, kept from the first time it is asked for.
  Result<client::DirUsage> UsageOf(InodeId dir);
  Result<std::string> UsageText(InodeId dir, std::string_view what);
  // Without regard to limits.
  Result<uint64_t> FreeBytes();
};

}  // namespace curvefs::vfs
