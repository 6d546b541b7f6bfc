// DataCache: the content of files between the mount and the object store (SPEC D3–D8).
//
// Written data waits in the write cache, per file a map of non-overlapping dirty extents; the newest write
// wins. Flush gathers them into objects of at most a block (scattered small extents share one object),
// stores those, and only then commits the records that name them. Small files and small synced changes skip
// the object: their bytes are in the record itself ("inline"). Reads take dirty bytes first, then what the
// records say.
//
// Memory is bounded: a full write cache makes Write wait for a flush, or fail with the flush's error; the
// read cache evicts. When a flush fails its data goes back to the write cache, under whatever was written
// meanwhile, and is tried again.
//
// Threads: every function may be called by any thread. Per file: any number of readers and writers at once;
// the order of racing operations on the same bytes is the order in which they get the file's lock. Lock
// order: File::flush_mu, then File::mu, then the cache's mu_. No I/O under mu or mu_.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>

#include "base/buffer.h"
#include "base/ids.h"
#include "base/layout.h"
#include "base/limits.h"
#include "base/loop.h"
#include "base/status.h"
#include "data/chunk_index.h"
#include "data/read_stream.h"
#include "object/object_store.h"

namespace curvefs::data {

struct DataOptions {
  Layout layout;                           // of the file system
  uint64_t write_cache_bytes = 256 << 20;  // hard limit of dirty and flushing bytes
  uint64_t read_cache_bytes = 256 << 20;
  uint64_t overdraft_bytes = 128 << 20;     // by which WriteFromPageCache may exceed write_cache_bytes
  Duration final_flush_timeout{0};          // for how long FlushForShutdown retries while the store fails
  uint64_t inline_max = kDefaultInlineMax;  // files up to this long live in the metadata; 0: never
  uint64_t staged_max = kStagedInlineMax;   // durable flushes of up to this many bytes go inline first;
                                            // compaction moves them out later,
  uint64_t staged_total = 128 << 20;        // or at once what is more than that, of all files together.
                                            // At twice as much nothing more is staged
  uint64_t readahead_bytes = 16 << 20;      // ahead of a sequential reader
  Duration flush_age = std::chrono::seconds(1);  // dirty data older than this is flushed in the background
  Duration idle = std::chrono::seconds(5);       // nobody wrote for so long: objects are tidied up
  // Whether the background also rewrites what was not just written through this cache: objects that are
  // mostly unused, and what a read finds in pieces, or left in the metadata.
  bool tidies = true;
  // The file system is encrypted. Inline records are not authenticated, so reading one fails with kCorrupt.
  bool encrypted = false;
  // Objects that took longer are not named any more: after ten minutes 'curvefs gc' may take them.
  Duration named_within = std::chrono::minutes(5);
  uint32_t flush_threads = 2;         // each at one file, or one pack of them
  uint32_t put_threads = 1;           // that store objects beside those: several of one file at once
  uint32_t ahead_threads = 2;         // that read ahead
  bool far_objects = false;           // each read of the store may take long, however short it is
  uint64_t reserve_bytes = 32 << 20;  // free space of the store below which writes fail with kNoSpace
  // If others bring objects to the store after the records that name them: where one that is missing may
  // still be, for people; empty: nowhere, it is lost. Called by readers, and may take a while. Null: nobody
  // does.
  std::function<std::string()> elsewhere;
  Duration elsewhere_patience = std::chrono::seconds(60);  // of a read, until it fails
};

struct DataStats {
  uint64_t dirty_bytes = 0, flushing_bytes = 0, read_cache_bytes = 0;
  uint64_t read_bytes = 0, read_hits = 0, read_misses = 0, written_bytes = 0;
  uint64_t flushes = 0, flush_failures = 0, objects_put = 0, inline_records = 0, compactions = 0, waits = 0;
};

class DataCache {
 public:
  // All arguments outlive the cache.
  DataCache(ChunkIndex& index, object::ObjectStore& objects, DataOptions options);
  // Drops what is still dirty; call FlushAll before.
  ~DataCache();

  // Takes `data` (at least 1 byte) as the content at `offset`; the buffer is shared, not copied, if it is
  // large, and must not be changed any more. Waits while the write cache is full. kNoSpace; the error of the
  // flush if the cache is full and cannot be flushed.
  Status Write(InodeId inode, uint64_t offset, BufferSlice data);
  // Like Write, for data that the kernel has already accepted from an application. The kernel cannot
  // interrupt its writeback and drops the pages if it fails. Therefore this call waits for memory for about a
  // second only, and then exceeds the limit of the write cache by up to `overdraft_bytes`.
  Status WriteFromPageCache(InodeId inode, uint64_t offset, BufferSlice data);
  // Returns true while the write cache exceeds its limit. Never blocks.
  bool IsOverdrawn() const;
  // Waits until the write cache is within its limit. Fails like Write.
  Status WaitUntilWithinLimit();

  // The bytes [offset, min(offset + n, length)) of a file that is `length` bytes long; may be empty. `stream`
  // may be null.
  Result<BufferList> Read(InodeId inode, uint64_t offset, size_t n, uint64_t length, ReadStream* stream);

  // End of the last byte that is dirty or being flushed; 0 if there is none. A file's length is the larger of
  // this, read first, and the committed one.
  uint64_t DirtyEnd(InodeId inode) const;
  // How many bytes those are, roughly: what a flush would add if nothing is overwritten.
  uint64_t DirtyBytes(InodeId inode) const;
  bool IsDirty(InodeId inode) const;

  // Stores all that is dirty now and commits its records. `durable_soon` says that the caller will sync the
  // journal next, so small data goes through it. Ok if the inode has been deleted meanwhile.
  Status Flush(InodeId inode, bool durable_soon);
  // Whether so many bytes would go that way now, and so not need the object store.
  bool MayStage(uint64_t bytes) const;
  // Every file; the first error. Once the store is found to be away it is asked no more: what is small goes
  // into the metadata then, the rest fails.
  Status FlushAll();
  // Like FlushAll, but retries for `final_flush_timeout` while the store fails, because the data that remains
  // dirty is lost.
  Status FlushForShutdown();
  // The background stores what is dirty now within that time, if `flush_age` is longer.
  void FlushWithin(InodeId inode, Duration time);

  // Changes the committed content of a file: waits for a flush under way, keeps others out, drops dirty bytes
  // in [offset, offset + len) and then runs `commit`. If `commit` fails the dropped bytes are put back. len
  // ~0 means to the end.
  Status Change(InodeId inode, uint64_t offset, uint64_t len, const std::function<Status()>& commit);

  // The file is deleted: drops everything of it.
  void Forget(InodeId inode);
  // Drops clean cached data (tests, cold reads).
  void DropClean();

  // Returns the first offset >= `offset` that is in data (or in a hole) of a file of `length` bytes. The file
  // is divided into aligned units of `unit_bytes`; a unit is data if any of its bytes is. The end of the file
  // is a hole. kNoSuchExtent: `offset` >= `length`, or no data follows.
  Result<uint64_t> SeekData(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes = 1);
  Result<uint64_t> SeekHole(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes = 1);

  // Rewrites one chunk of a file so that fewer, larger, objects hold it, and none
  // that is mostly cut off (SPEC §7). Called in the background
  // when a chunk is worth it; ok if there was nothing to do.
  Status Compact(InodeId inode, uint32_t chunk_index);

  // Before the end: does now what the background has planned, of which nobody else will hear: synced bytes
  // get their objects, and what was cut off or overwritten is freed. Best effort, for about so long at most.
  // Nothing is compacted afterwards.
  void FinishTidying(Duration patience);

  // Moves what is still used of objects that files share, and that are mostly unused by now, to new ones.
  // Done in the background every few seconds.
  Status Repack();

  DataStats stats() const;

 private:
  struct Core;
  std::unique_ptr<Core> core_;
};

}  // namespace curvefs::data
