// FileFlusher turns the dirty data of a file into objects and committed records.
//
// The order of the steps is what keeps data safe. BeginFlush moves the data to DirtyFile::flushing, where
// reads still find it. The objects are stored, then their records are committed, and only then is the memory
// released. EndFlush makes anything that was not committed dirty again.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <vector>

#include "client/data/budget.h"
#include "client/data/chunk_index.h"
#include "client/data/compactor.h"
#include "client/data/data_counters.h"
#include "client/data/data_options.h"
#include "client/data/file_table.h"
#include "client/data/flush_queue.h"
#include "client/data/object_io.h"
#include "client/data/object_plan.h"
#include "client/data/workers.h"

namespace curvefs::data {

// The records of one file that are ready to be committed.
struct PendingCommit {
  DirtyFile* file = nullptr;
  std::vector<meta::ChunkRecord> records;
  std::vector<Range> done;                   // The ranges of `flushing` that the records cover.
  std::optional<uint64_t> base_fingerprint;  // The precondition of the commit; see meta::AppendRequest.
};

// Returns a record that makes `range` read as zeros.
meta::ChunkRecord ZeroRecord(Range range);

// Thread-safe. The constructor's arguments must outlive it.
class FileFlusher {
 public:
  FileFlusher(const DataOptions& options, ChunkIndex& index, ObjectIo& io, Budget& budget, FlushQueue& queue,
              Compactor& compactor, DataCounters& counters);

  // Acquires flush_mu and runs a complete flush. The Packer calls the following steps itself.
  Status FlushFile(const FilePtr& file, FlushMode mode);

  // Moves the data to be flushed to `flushing`, and returns false if there is none. Otherwise the caller must
  // hold flush_mu until it has called EndFlush.
  bool BeginFlush(DirtyFile& file, FlushMode mode) CURVEFS_REQUIRES(file.flush_mu);
  // Stores and commits all of `flushing`.
  Status StoreFlushing(DirtyFile& file, FlushMode mode) CURVEFS_REQUIRES(file.flush_mu);
  // If the whole file, including `flushing`, is small enough to be inline, adds one record with all of its
  // data to `stored` and returns true.
  Result<bool> MergeSmallFile(const DirtyFile& file, PendingCommit* stored) CURVEFS_REQUIRES(file.flush_mu);
  // Commits the records of several files in one mutation, and returns a status for each. The caller holds the
  // flush_mu of every file. Deletes the new objects that are certainly unreferenced afterwards.
  std::vector<Status> Commit(std::vector<PendingCommit> stored);
  // Ends a flush whose result was `s`, and schedules a retry if it failed. Returns `s`, or ok if the data has
  // been discarded.
  Status EndFlush(const FilePtr& file, Status s) CURVEFS_REQUIRES(file->flush_mu);

 private:
  void SelectFullBlocks(DirtyFile& file) CURVEFS_REQUIRES(file.mu);
  Status StoreInline(DirtyFile& file) CURVEFS_REQUIRES(file.flush_mu);
  Status StoreObjects(DirtyFile& file) CURVEFS_REQUIRES(file.flush_mu);
  Result<size_t> PutAndCommit(DirtyFile& file, std::span<const PlannedObject> plan)
      CURVEFS_REQUIRES(file.flush_mu);
  Status CommitRecords(DirtyFile& file, std::vector<meta::ChunkRecord> records, std::vector<Range> done)
      CURVEFS_REQUIRES(file.flush_mu);
  Status FinishCommit(const PendingCommit& stored, const ChunkIndex::Appended& appended);

  const DataOptions& options_;
  ChunkIndex& index_;
  ObjectIo& io_;
  Budget& budget_;
  FlushQueue& queue_;
  Compactor& compactor_;
  DataCounters& counters_;
  Clock& clock_ = Clock::System();
  Workers upload_pool_;
};

}  // namespace curvefs::data
