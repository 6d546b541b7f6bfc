// ObjectIo is the data layer's only access to the object store. It stores objects and builds their records,
// reads the data of a record through the read cache, and deletes objects that were never committed.
#pragma once

#include <atomic>
#include <cstdint>
#include <span>
#include <vector>

#include "client/data/chunk_index.h"
#include "client/data/circuit_breaker.h"
#include "client/data/data_counters.h"
#include "client/data/data_options.h"
#include "client/data/object_plan.h"
#include "client/data/pack_policy.h"
#include "client/data/read_cache.h"
#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "store/object_store.h"

namespace curvefs::data {

// Guesses whether the record is in a pack, which is an object that small files share.
bool IsInPack(const Layout& layout, const meta::ChunkRecord& r);
// Guesses whether the record is a whole small file in a pack, so that the rest of the object is other files.
bool IsPackedFile(const Layout& layout, const meta::ChunkRecord& r);
// Returns the whole object of a record of `file`. `fs` is the id in the names of objects.
ObjectRef RefOf(FsId fs, InodeId file, const meta::ChunkRecord& r);
// Returns the blocks that hold the file range `range` of a foreign extent, in order.
std::vector<ObjectRef> ForeignBlocks(InodeId file, const meta::ChunkRecord& r, Range range);
// Returns the record that maps the file range `part` to the next bytes of the object `stored`, and advances
// stored->object_offset past them.
meta::ChunkRecord NextPartRecord(meta::ChunkRecord* stored, const Range& part);

// Thread-safe. The constructor's arguments must outlive it.
class ObjectIo {
 public:
  ObjectIo(const DataOptions& options, ChunkIndex& index, store::ObjectStore& objects,
           DataCounters& counters);

  store::ObjectName NameOf(const meta::ChunkRecord& record) const;
  // Returns a record that names a new object of `bytes` bytes, whose data starts at the file offset `begin`.
  // Put and NextPartRecord complete it.
  meta::ChunkRecord NewObject(InodeId inode, uint64_t begin, uint64_t bytes, ObjectId object_id) const;
  // Stores the object that `record` names, and sets the record's digest. Never returns kNotFound or kExists.
  // Anything that a failed upload leaves behind is deleted later.
  Status Put(meta::ChunkRecord* record, const BufferList& bytes);
  // Stores one object and returns a record for each part of `plan`.
  Result<std::vector<meta::ChunkRecord>> PutObject(InodeId inode, const PlannedObject& plan,
                                                   const BufferList& bytes, ObjectId object_id,
                                                   uint32_t compaction);

  // Deletes the objects of records that were never committed. If the store is failing, leaves them to
  // DeleteDeferred.
  void DeleteObjects(const std::vector<meta::ChunkRecord>& records);
  void DeleteDeferred();

  // Returns the verified data of the file range `range`, which must be within `record`. `sequential` means
  // that the rest of the object will be read too. Returns kStale if the object is missing; the caller should
  // then look up the records again.
  Result<BufferSlice> ReadPiece(InodeId inode, const meta::ChunkRecord& record, Range range, bool sequential);

  // Starts reading the pack that holds `record`, if that is worthwhile for a reader of most of its files.
  void PrefetchPack(InodeId inode, const meta::ChunkRecord& record);

  // Returns the store's free space at the last poll minus the uploads since, which may be negative. Polls at
  // most ten times a second.
  int64_t EstimateFreeBytes();

  const ReadAheadWindow& read_ahead_window() const { return read_ahead_window_; }
  ReadCache& read_cache() { return read_cache_; }
  const CircuitBreaker& breaker() const { return breaker_; }

 private:
  Result<BufferSlice> ReadForeign(InodeId inode, const meta::ChunkRecord& record, Range range,
                                  bool sequential);
  Result<BufferSlice> ReadObject(InodeId inode, const ObjectRef& object, const meta::ChunkRecord& record,
                                 Range range, bool sequential);
  void DeleteLater(std::span<const store::ObjectName> names);

  const DataOptions& options_;
  ChunkIndex& index_;
  store::ObjectStore& objects_;
  DataCounters& counters_;
  Clock& clock_ = Clock::System();
  ReadAheadWindow read_ahead_window_;
  ReadCache read_cache_;
  PackPolicy packs_{options_};
  CircuitBreaker breaker_;
  std::atomic<int64_t> free_bytes_{INT64_MAX};
  std::atomic<int64_t> next_space_poll_{0};  // Steady time in nanoseconds.

  Mutex mu_;
  std::vector<store::ObjectName> deferred_deletes_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::data
