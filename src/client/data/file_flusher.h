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
#include "client/data/compactor.h"
#include "client/data/data_part.h"
#include "client/data/flush_queue.h"
#include "client/data/object_plan.h"
#include "client/data/page_merger.h"
#include "client/data/parallel_loop.h"

namespace curvefs::data {

// The records of one file that are ready to be committed.
struct PendingCommit {
  DirtyFile* file = nullptr;
  std::vector<meta::ChunkRecord> records;
  std::optional<uint64_t> base_fingerprint;  // The precondition of the commit; see meta::AppendRequest.
  // For mapped pages. If the file has another version, the commit fails with kStale and retains its objects.
  std::optional<uint64_t> version;
  PageMerger* merger = nullptr;
};

// Returns the records for the ranges of `map` that read as zeros.
std::vector<meta::ChunkRecord> ZeroRecords(const Layout& layout, const DirtyMap& map);

// Thread-safe. The constructor's arguments must outlive it.
class FileFlusher : private DataPart {
 public:
  FileFlusher(const DataPart& shared, Budget& budget, FlushQueue& queue, Compactor& compactor, Reader& reader)
      : DataPart(shared), budget_(budget), queue_(queue), compactor_(compactor), reader_(reader) {}

  // Acquires flush_mu and runs a complete flush. The Packer calls the following steps itself.
  Status FlushFile(const FilePtr& file, FlushMode mode);
  Status FlushLocked(const FilePtr& file, FlushMode mode) CURVEFS_REQUIRES(file->flush_mu);

  // Moves the data to be flushed to `flushing`, and returns false if there is none. Otherwise the caller must
  // hold flush_mu until it has called EndFlush.
  bool BeginFlush(DirtyFile& file, FlushMode mode) CURVEFS_REQUIRES(file.flush_mu);
  // Stores and commits all of `flushing`.
  Status StoreFlushing(DirtyFile& file, FlushMode mode) CURVEFS_REQUIRES(file.flush_mu);
  // If the whole file, including `flushing`, is small enough to be inline, adds one record with all of its
  // data to `stored` and returns true.
  Result<bool> MergeSmallFile(const DirtyFile& file, PendingCommit* stored) CURVEFS_REQUIRES(file.flush_mu);
  // Commits the records of several files in one mutation, and returns a status for each. The caller holds the
  // flush_mu of every file, and has dealt with their mapped pages. Deletes the new objects that are certainly
  // unreferenced afterwards.
  std::vector<Status> Commit(std::vector<PendingCommit> stored);
  // Ends a flush whose result was `s`, and schedules a retry if it failed. Returns `s`, or ok if the data has
  // been discarded.
  Status EndFlush(const FilePtr& file, Status s) CURVEFS_REQUIRES(file->flush_mu);

 private:
  void SelectFullBlocks(DirtyFile& file) CURVEFS_REQUIRES(file.mu);
  bool SelectNextBlock(DirtyFile& file, Range block) CURVEFS_REQUIRES(file.flush_mu);
  Status StoreInline(DirtyFile& file) CURVEFS_REQUIRES(file.flush_mu);
  Status StoreObjects(DirtyFile& file, bool follow_writer) CURVEFS_REQUIRES(file.flush_mu);
  Result<size_t> PutAndCommit(DirtyFile& file, std::vector<PlannedObject> plan, bool follow_writer)
      CURVEFS_REQUIRES(file.flush_mu);
  Status CommitInBatches(DirtyFile& file, std::span<meta::ChunkRecord> records)
      CURVEFS_REQUIRES(file.flush_mu);
  Status CommitFile(PendingCommit commit);  // Merges mapped pages.
  Status FinishCommit(DirtyFile& file, std::span<const Range> ranges, const ChunkIndex::Appended& appended);

  Budget& budget_;
  FlushQueue& queue_;
  Compactor& compactor_;
  Reader& reader_;
  ParallelLoop upload_pool_{options_.put_threads};
};

}  // namespace curvefs::data
