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
// This class accepts writes and starts the flushes. FileFlusher, Packer, Reader and Compactor do the I/O.
//
// Thread-safe. A file can have any number of concurrent readers and writers; operations on the same bytes
// take effect in the order in which they get the file's lock. dirty_file.h gives the lock order.
#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <span>
#include <vector>

#include "client/data/compactor.h"
#include "client/data/packer.h"
#include "client/data/reader.h"
#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "store/object_store.h"

namespace curvefs::data {

class DataCache {
 public:
  // `index` and `objects` must outlive the cache.
  DataCache(ChunkIndex& index, store::ObjectStore& objects, DataOptions options);
  // Discards any dirty data. Call FlushAll first.
  ~DataCache();

  // Writes `data`, which must not be empty, at `offset`. A large buffer is shared instead of copied, so the
  // caller must not modify it afterwards. Blocks while the write cache is full. Returns kNoSpace if the store
  // is nearly full, and the flush error if the cache is full and cannot be flushed.
  Status Write(InodeId inode, uint64_t offset, BufferSlice data, const WriteOptions& options = {});
  // Returns the file's write buffer, which stays the same object until Unpin or Forget. Never blocks.
  FilePtr Pin(InodeId inode) { return files_.FindOrCreate(inode); }
  void Unpin(FilePtr file) { files_.Release(std::move(file)); }
  // Returns true while the write cache exceeds its limit. Never blocks.
  bool IsOverdrawn() const { return budget_.overdrawn(); }
  // Waits until the write cache is within its limit. Fails like Write.
  Status WaitUntilWithinLimit() { return IsOverdrawn() ? WaitForMemory(0) : Status(); }

  // Returns the bytes [offset, min(offset + n, length)) of a file of `length` bytes. The result may be empty.
  // `stream` tracks the access pattern for read-ahead and may be null.
  Result<BufferList> Read(InodeId inode, uint64_t offset, size_t n, uint64_t length, ReadStream* stream) {
    return reader_.Read(inode, offset, n, length, stream);
  }

  // Returns Uncommitted::end. A file's length is the larger of this value, which must be read first, and the
  // committed length.
  uint64_t DirtyEnd(InodeId inode) const;
  bool IsDirty(InodeId inode) const { return DirtyEnd(inode) > 0; }

  // Stores the file's current dirty data and commits its records. `durable_soon` means that the caller will
  // sync the metadata next, so small amounts of data are staged. Succeeds if the data is refused; see
  // DirtyFile::refusal.
  Status Flush(InodeId inode, bool durable_soon);
  // Like a `durable_soon` flush, but it must run inside the `commit` of a MutateRange on the same file.
  Status FlushDuringMutation(const DirtyFile& locked);
  // Returns true if a `durable_soon` flush of `bytes` would be staged now, and so would not need the object
  // store.
  bool MayStage(uint64_t bytes) const { return compactor_.MayStage(bytes); }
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

  // Returns the first offset >= `offset` that is in data (or in a hole) of a file of `length` bytes. The file
  // is divided into aligned units of `unit_bytes`; a unit is data if any of its bytes is. The end of the file
  // is a hole. kNoSuchExtent: `offset` >= `length`, or no data follows.
  Result<uint64_t> SeekData(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes = 1) {
    return reader_.Seek(inode, offset, length, unit_bytes, /*data=*/true);
  }
  Result<uint64_t> SeekHole(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes = 1) {
    return reader_.Seek(inode, offset, length, unit_bytes, /*data=*/false);
  }

  // Rewrites one chunk into fewer and larger objects, none of which is mostly unused. Succeeds if there is
  // nothing to do.
  Status Compact(InodeId inode, uint32_t chunk_index, CompactionGoal goal = CompactionGoal::kManual) {
    return compactor_.Compact(inode, chunk_index, goal);
  }

  // Copies the foreign data of these distinct chunks into the data store, in parallel, and packs small files.
  // The files stay usable. Returns a status for each chunk, which is OK if it has no foreign extent any more.
  std::vector<Status> CopyForeign(std::span<const ChunkKey> chunks) { return compactor_.CopyForeign(chunks); }

  // Runs all scheduled compactions now, because the schedule is lost at unmount. This moves staged data to
  // objects and frees truncated and overwritten data. Best effort; returns after about `timeout` at the
  // latest. No compaction starts afterwards.
  void FinishCompaction(Duration timeout) { compactor_.Finish(timeout); }

  // Moves the live data of underused packs to new packs. This also runs in the background every
  // DataOptions::idle.
  Status Repack() { return compactor_.Repack(); }

  // Returns true if the store reserves space, and some dirty data has none. Its flush may then fail with
  // kNoSpace.
  bool LacksReservedSpace() const { return options_.reservation && !options_.reservation->CoversDirtyData(); }
  // Returns the memory of the data that is dirty or being flushed.
  uint64_t unstored_bytes() const { return std::max(budget_.used(), counters_.flushing_bytes.load()); }
  uint64_t dirty_bytes() const {
    const uint64_t flushing = counters_.flushing_bytes;
    return std::max(budget_.used(), flushing) - flushing;
  }
  const DataCounters& counters() const { return counters_; }
  ReadCache& read_cache() { return io_.read_cache(); }

 private:
  // Starts flushes, and waits until `n` more bytes fit. Fails like Budget::Wait.
  Status WaitForMemory(uint64_t n, bool overdraw = false, SteadyTime until = SteadyTime::max());
  Status CheckSpace(uint64_t more);
  Status WritePieces(InodeId inode, uint64_t offset, const BufferSlice& data, const WriteOptions& write);
  Status WritePiece(InodeId inode, uint64_t offset, const BufferSlice& data, const WriteOptions& write);
  void ScheduleNow(const FilePtr& file);
  void FlushInBackground(const FilePtr& file, FlushMode mode);
  void FlushGroup(const std::vector<FilePtr>& group);
  void FlushClaimed(std::vector<FilePtr> group, FlushMode mode);

  // Each member refers only to those declared before it, so its tasks stop before those are destroyed.
  const DataOptions options_;
  Clock& clock_ = Clock::System();
  DataCounters counters_;
  Budget budget_{options_.write_cache_bytes, options_.overdraft_bytes};
  ObjectIo io_;
  FileTable files_{budget_};
  const DataPart shared_;
  Compactor compactor_{shared_};
  Reader reader_{shared_, compactor_};
  FlushQueue queue_{options_, budget_, std::bind_front(&DataCache::FlushClaimed, this)};
  FileFlusher flusher_{shared_, budget_, queue_, compactor_, reader_};
  Packer packer_{shared_, flusher_};
};

}  // namespace curvefs::data
