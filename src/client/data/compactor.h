// Compactor rewrites chunks so that fewer records and larger objects hold them, and moves staged data from
// the metadata to objects. It decides when to compact and does the I/O; compaction_plan.h decides what to
// rewrite. Its thread also runs the Repacker and the deferred deletions. See docs/design/data.md.
#pragma once

#include <cstdint>
#include <map>
#include <vector>

#include "client/data/compaction_plan.h"
#include "client/data/data_part.h"
#include "client/data/repacker.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"

namespace curvefs::data {

// Thread-safe. The constructor's arguments must outlive it.
class Compactor : private DataPart {
 public:
  explicit Compactor(const DataPart& shared);
  ~Compactor();

  // Makes the background thread exit after its current step. Does not wait for it.
  void RequestStop();

  // Schedules the chunks that need compaction after a flush.
  void OnRecordsAppended(InodeId inode, const std::vector<meta::ChunkState>& loads);
  // Schedules a chunk if a read shows that it needs compaction. Its writer may have exited too early to do
  // so.
  void OnRecordsRead(InodeId inode, const std::vector<meta::ChunkRecord>& read);
  // Schedules the chunk that contains `offset`, if DataOptions::compact_existing_data is set.
  void ScheduleCheck(InodeId inode, uint64_t offset);
  // Cancels the scheduled compactions of a deleted file.
  void Forget(InodeId inode);
  // Returns true if a flush may stage `bytes` more bytes.
  bool MayStage(uint64_t bytes) const;
  // Returns the staged bytes that are waiting to be moved to objects.
  uint64_t staged_bytes() const;

  // Compacts one chunk on the calling thread. Succeeds if the file has been deleted.
  Status Compact(InodeId inode, uint32_t chunk_index, CompactionGoal goal);
  // See DataCache::CopyForeign.
  std::vector<Status> CopyForeign(std::span<const ChunkKey> chunks);
  Status Repack() { return repacker_.Repack(); }
  // See DataCache::FinishCompaction.
  void Finish(Duration timeout);

 private:
  // A scheduled compaction. Each write postpones `due`, up to `latest`.
  struct Job {
    SteadyTime due, latest;
    uint64_t staged = 0;  // The chunk's staged bytes.
    // A chunk that has reached `latest` is still being written, so merging its records would be wasted.
    CompactionGoal goal() const {
      return due < latest ? CompactionGoal::kFewRecords : CompactionGoal::kSpace;
    }
  };

  void Schedule(const ChunkKey& chunk, SteadyTime due, uint64_t staged) CURVEFS_REQUIRES(mu_);
  void ScheduleRetry(const ChunkKey& chunk, uint64_t staged) CURVEFS_REQUIRES(mu_);
  bool TooMuchStaged() const CURVEFS_REQUIRES(mu_) { return staged_ > options_.staged_total; }
  std::map<ChunkKey, Job> PopDueJobs(bool over_limit) CURVEFS_REQUIRES(mu_);
  void Run();
  std::vector<ChunkKey> CompactBatch(const std::map<ChunkKey, Job>& chunks);
  void Throttle(Duration time);
  bool stopping() const;

  // `exclusive` means that the caller holds the file's flush_mu.
  Status TryCompact(DirtyFile& file, uint32_t chunk_index, CompactionGoal goal, bool exclusive,
                    bool read_foreign = true);
  Status RewriteVisible(InodeId inode, const Merge& merge, std::vector<meta::ChunkRecord>* after);
  Result<BufferSlice> Gather(InodeId inode, const std::vector<meta::ChunkRecord>& records,
                             const std::vector<Piece>& pieces, const PlannedObject& plan);
  Status MoveToObject(InodeId inode, const std::vector<meta::ChunkRecord>& before,
                      std::vector<meta::ChunkRecord>* after);
  Status ReplaceOne(meta::ReplaceRequest replacement);

  Repacker repacker_;

  mutable Mutex mu_;
  CondVar unthrottled_, batch_done_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  bool finished_ CURVEFS_GUARDED_BY(mu_) = false;    // Finish has run, so nothing more starts.
  bool compacting_ CURVEFS_GUARDED_BY(mu_) = false;  // Run is working on a batch or on packs.
  std::map<ChunkKey, Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  std::multimap<SteadyTime, ChunkKey> jobs_by_time_ CURVEFS_GUARDED_BY(mu_);
  uint64_t staged_ CURVEFS_GUARDED_BY(mu_) = 0;  // The staged bytes of jobs_.
  uint64_t moving_ CURVEFS_GUARDED_BY(mu_) = 0;  // The staged bytes of the current batch.
  // The number of records that the last compaction left, for chunks where it left many.
  std::map<ChunkKey, uint32_t> irreducible_records_ CURVEFS_GUARDED_BY(mu_);
  // Only Run uses these.
  SteadyTime next_repack_ = clock_.Steady() + options_.idle, backoff_until_{};
  Duration backoff_{};
  DeferredTask task_{[this] { Run(); }};
};

}  // namespace curvefs::data
