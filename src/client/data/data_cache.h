// DataCache reads and writes file data. It sits between the vfs and the object store.
//
// Writes go to an in-memory write cache, which holds the non-overlapping dirty extents of each file. A flush
// packs them into objects of at most one block, stores the objects, and only then commits the records that
// refer to them. Small files need no object, because their data is "inline" in the record. Small synced
// writes are "staged": they are committed inline, and compaction moves them to objects later. A read returns
// dirty data where there is some, and committed data elsewhere.
//
// Memory is bounded. When the write cache is full, Write waits for a flush or fails with the flush's error.
// If a flush fails, its data becomes dirty again, below any newer writes, and is retried.
//
// The work is done by WriteCache, Reader and Compactor, which share a FileTable and an ObjectIo.
//
// Thread-safe. A file can have any number of concurrent readers and writers; operations on the same bytes
// take effect in the order in which they get the file's lock. dirty_file.h gives the lock order.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <vector>

#include "client/data/chunk_index.h"
#include "client/data/compaction_plan.h"
#include "client/data/data_options.h"
#include "client/data/dirty_file.h"
#include "client/data/read_stream.h"
#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "store/object_store.h"

namespace curvefs::data {

// The first three fields are current sizes. The others count since the cache was created.
struct DataStats {
  uint64_t dirty_bytes = 0, flushing_bytes = 0, read_cache_bytes = 0;
  uint64_t read_bytes = 0, read_hits = 0, read_misses = 0, written_bytes = 0;
  uint64_t flushes = 0, flush_failures = 0, objects_put = 0, inline_records = 0, compactions = 0;
  uint64_t refusals = 0;  // Flushes whose data was discarded; see DirtyFile::refusal.
  uint64_t waits = 0;     // How often a writer waited for memory.
};

class DataCache {
 public:
  // `index` and `objects` must outlive the cache.
  DataCache(ChunkIndex& index, object::ObjectStore& objects, DataOptions options);
  // Discards any dirty data. Call FlushAll first.
  ~DataCache();

  // Writes `data`, which must not be empty, at `offset`. A large buffer is shared instead of copied, so the
  // caller must not modify it afterwards. Blocks while the write cache is full. Returns kNoSpace if the store
  // is nearly full, and the flush error if the cache is full and cannot be flushed.
  Status Write(InodeId inode, uint64_t offset, BufferSlice data, const WriteOptions& options = {});
  // Returns the file's write buffer, which stays the same object until Unpin or Forget. Never blocks.
  FilePtr Pin(InodeId inode);
  void Unpin(FilePtr file);
  // Returns true while the write cache exceeds its limit. Never blocks.
  bool IsOverdrawn() const;
  // Waits until the write cache is within its limit. Fails like Write.
  Status WaitUntilWithinLimit();

  // Returns the bytes [offset, min(offset + n, length)) of a file of `length` bytes. The result may be empty.
  // `stream` tracks the access pattern for read-ahead and may be null.
  Result<BufferList> Read(InodeId inode, uint64_t offset, size_t n, uint64_t length, ReadStream* stream);

  // Returns Uncommitted::end. A file's length is the larger of this value, which must be read first, and the
  // committed length.
  uint64_t DirtyEnd(InodeId inode) const;
  bool IsDirty(InodeId inode) const { return DirtyEnd(inode) > 0; }

  // Stores the file's current dirty data and commits its records. `durable_soon` means that the caller will
  // sync the metadata next, so small amounts of data are staged. Succeeds if the data is refused; see
  // DirtyFile::refusal.
  Status Flush(InodeId inode, bool durable_soon);
  // Returns true if a `durable_soon` flush of `bytes` would be staged now, and so would not need the object
  // store.
  bool MayStage(uint64_t bytes) const;
  // Flushes all files and returns the first error. After two uploads in a row have failed, it stops using the
  // store: it stages what it can and fails for the rest.
  Status FlushAll();
  // Like FlushAll, but retries for `final_flush_timeout` while the store fails, because the data that remains
  // dirty is lost.
  Status FlushForShutdown();
  // Flushes several files, the small ones as packs. If the store fails or makes no progress for a few
  // seconds, stages what it can. With `urgent`, prefers staging to an upload. Returns the files that still
  // have the data that was dirty when the call began; their flushes are retried in the background.
  std::vector<InodeId> FlushFiles(std::span<const InodeId> inodes, bool urgent);
  // Runs `f` and returns its result, unless a flush of the file is in progress. Returns false in that case.
  // No flush starts while `f` runs.
  bool RunBetweenFlushes(InodeId inode, const std::function<bool()>& f);

  // Runs `commit`, a metadata mutation that replaces the file's data in [offset, offset + len), such as a
  // truncation. Waits for a flush in progress, blocks new flushes, and discards the dirty data in the range.
  // If `commit` fails, the discarded data is restored. A `len` of ~0 extends to the end of the file.
  Status MutateRange(InodeId inode, uint64_t offset, uint64_t len, const std::function<Status()>& commit);

  // Discards the dirty and cached data of a deleted file.
  void Forget(InodeId inode);
  // Empties the read cache.
  void DropClean();

  // Returns the first offset >= `offset` that is in data (or in a hole) of a file of `length` bytes. The file
  // is divided into aligned units of `unit_bytes`; a unit is data if any of its bytes is. The end of the file
  // is a hole. kNoSuchExtent: `offset` >= `length`, or no data follows.
  Result<uint64_t> SeekData(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes = 1);
  Result<uint64_t> SeekHole(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes = 1);

  // Rewrites one chunk into fewer and larger objects, none of which is mostly unused. Succeeds if there is
  // nothing to do.
  Status Compact(InodeId inode, uint32_t chunk_index, CompactionGoal goal = CompactionGoal::kManual);

  // Runs all scheduled compactions now, because the schedule is lost at unmount. This moves staged data to
  // objects and frees truncated and overwritten data. Best effort; returns after about `timeout` at the
  // latest. No compaction starts afterwards.
  void FinishCompaction(Duration timeout);

  // Moves the live data of underused packs to new packs. This also runs in the background every
  // DataOptions::idle.
  Status Repack();

  // Returns true if the store reserves space, and some dirty data has none. Its flush may then fail with
  // kNoSpace.
  bool LacksReservedSpace() const;
  DataStats stats() const;

 private:
  struct Parts;
  std::unique_ptr<Parts> parts_;
};

}  // namespace curvefs::data
