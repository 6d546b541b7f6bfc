// The inside of DataCache, shared by its sources: write.cc, flusher.cc, flush.cc, objects.cc, pack.cc,
// repack.cc, read.cc, compact.cc.
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "data/budget.h"
#include "data/circuit_breaker.h"
#include "data/compaction_plan.h"
#include "data/data_cache.h"
#include "data/dirty_map.h"
#include "data/extents.h"
#include "data/flush_lock.h"
#include "data/plan.h"
#include "data/read_cache.h"
#include "data/workers.h"

namespace curvefs::data {

struct DataCache::Core {
  // What is not yet stored of one file. Kept while there is something, or someone is using it.
  struct File {
    File(InodeId i, Budget& budget) : inode(i), dirty(budget), flushing(budget), leaving(budget) {}
    const InodeId inode;

    // Held while data of the file is stored and its records are committed, by Flush, Change and the end of
    // Compact. First in the lock order; held over I/O.
    FlushLock flush_mu CURVEFS_ACQUIRED_BEFORE(mu);

    // Second in the lock order. No I/O under it. The maps are changed under it; `flushing` and `leaving` only
    // by the holder of flush_mu.
    mutable Mutex mu;
    DirtyMap dirty CURVEFS_GUARDED_BY(mu);
    DirtyMap flushing CURVEFS_GUARDED_BY(mu);  // being stored; readable until its records are committed
    // Dropped by a Change that is not yet committed; readable, but no longer counted as content.
    DirtyMap leaving CURVEFS_GUARDED_BY(mu);
    SteadyTime oldest CURVEFS_GUARDED_BY(mu);  // when the first of `dirty` was written
    std::atomic<uint64_t> waiting{0};          // bytes in `dirty`, for whoever does not hold mu
    bool forgotten CURVEFS_GUARDED_BY(mu) = false;
    std::atomic<uint32_t> failures{0};  // flushes that failed in a row
    // When a background flush gives way to a Change that waits to discard some of its data.
    std::atomic<SteadyTime> cancel_flush_at{SteadyTime::max()};
    std::atomic<Code> refused{
        Code::kOk};  // by a limit: then nothing more is taken, or one file fills the cache

    // Guarded by Core::mu_.
    bool scheduled = false;  // in due_, at `due`
    SteadyTime due;
    bool urgent = false;  // in urgent_
    bool taken = false;   // a flusher is at it

    // `flushing`, for the holder of flush_mu, who needs no lock to look at it.
    const DirtyMap& being_stored() const CURVEFS_REQUIRES(flush_mu) CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
      return flushing;
    }
  };
  using FilePtr = std::shared_ptr<File>;
  using ChunkOfFile = std::pair<InodeId, uint32_t>;
  enum class FlushMode { kAll, kDurableSoon, kFullBlocks, kNoObjects };

  Core(ChunkIndex& i, object::ObjectStore& o, DataOptions opts);
  ~Core();

  // write.cc
  Status Write(InodeId inode, uint64_t offset, BufferSlice data, bool may_overdraw);
  Status WritePiece(InodeId inode, uint64_t offset, const BufferSlice& data, bool may_overdraw);
  Status CheckSpace(uint64_t more);
  uint64_t DirtyEnd(InodeId inode) const;
  uint64_t DirtyBytes(InodeId inode) const;
  Status Change(InodeId inode, uint64_t offset, uint64_t len, const std::function<Status()>& commit);
  void Forget(InodeId inode);
  FilePtr Find(InodeId inode) const;
  FilePtr FindOrMake(InodeId inode);
  void Release(FilePtr file);  // removes the file's state if it is clean and nobody else uses it
  std::vector<FilePtr> AllFiles() const;

  // flusher.cc
  void Schedule(const FilePtr& file, SteadyTime due);
  void FlushWithin(const FilePtr& file, Duration time);
  void ScheduleFullBlocks(const FilePtr& file);
  Status WaitForMemory(uint64_t n, bool overdraw = false, SteadyTime until = SteadyTime::max());
  void FlusherMain();
  FilePtr NextToFlush(FlushMode* mode) CURVEFS_REQUIRES(mu_);
  void FlushInBackground(const FilePtr& file, FlushMode mode);
  FilePtr TakeUrgent() CURVEFS_REQUIRES(mu_);
  FilePtr TakeDue(const std::function<bool(const File&)>& suits, SteadyTime until) CURVEFS_REQUIRES(mu_);

  // flush.cc
  // Records ready to be committed, and the parts of `flushing` that they store.
  struct Stored {
    File* file = nullptr;
    std::vector<meta::ChunkRecord> records;
    std::vector<Range> done;
    std::optional<uint64_t> made_of;
  };
  Status FlushFile(const FilePtr& file, FlushMode mode);
  void TakeFullBlocks(File& file) CURVEFS_REQUIRES(file.mu);
  bool BeginFlush(File& file, FlushMode mode) CURVEFS_REQUIRES(file.flush_mu);
  Status EndFlush(const FilePtr& file, Status s) CURVEFS_REQUIRES(file->flush_mu);
  Status FlushAll();
  Status FlushForShutdown();
  Status StoreFlushing(File& file, FlushMode mode) CURVEFS_REQUIRES(file.flush_mu);
  Status StoreInline(File& file) CURVEFS_REQUIRES(file.flush_mu);
  static meta::ChunkRecord ZeroRecord(Range range);
  Result<bool> SmallFile(const File& file, Stored* stored) CURVEFS_REQUIRES(file.flush_mu);
  Status StoreObjects(File& file) CURVEFS_REQUIRES(file.flush_mu);
  Result<size_t> PutAndCommit(File& file, std::span<const PlannedObject> plan)
      CURVEFS_REQUIRES(file.flush_mu);
  std::vector<Status> Commit(std::vector<Stored> stored);  // flush_mu of all of them is held
  void DiscardDirty(const Stored& stored, const std::vector<ChunkLoad>& loads);
  Status CommitRecords(File& file, std::vector<meta::ChunkRecord> records, std::vector<Range> done)
      CURVEFS_REQUIRES(file.flush_mu);

  // objects.cc
  Result<std::vector<meta::ChunkRecord>> PutObject(InodeId inode, const PlannedObject& plan,
                                                   const BufferList& bytes, ObjectId chunk,
                                                   uint32_t compaction);
  meta::ChunkRecord NewObject(InodeId inode, uint64_t begin, uint64_t bytes, ObjectId chunk) const;
  Status Put(meta::ChunkRecord* record, const BufferList& bytes);
  static meta::ChunkRecord TakePart(meta::ChunkRecord* stored, const Range& part);
  void DeleteObjects(const std::vector<meta::ChunkRecord>& records);
  void DeleteLater(std::span<const object::ObjectName> names);
  void DeleteThoseOfLater();
  object::ObjectName NameOf(const meta::ChunkRecord& record) const;

  // pack.cc
  void TakeSmallDue(std::vector<FilePtr>* group) CURVEFS_REQUIRES(mu_);
  std::vector<FilePtr> FlushTogether(const std::vector<FilePtr>& files, const CircuitBreaker::Watch& watch);
  void FlushGroup(const std::vector<FilePtr>& group);
  struct Member;
  Result<bool> Join(Member* member);
  Status PutTogether(std::vector<Member>& members);
  void StoreTogether(std::vector<Member> members, std::vector<FilePtr>* left);

  // repack.cc
  Status Repack();
  // Records to be moved to one object, and their bytes.
  struct Moves {
    std::vector<ChunkIndex::Replacement> chunks;  // `after` as yet without their object
    BufferList bytes;
    uint64_t size = 0;
    size_t records = 0;
  };
  Status Collect(InodeId inode, std::vector<meta::ChunkRecord> records,
                 const std::function<bool(const meta::ChunkRecord&)>& meant, Moves* moves);
  Status Add(Moves more, Moves* moves, std::vector<ChunkOfFile>* left = nullptr);
  // `left`: gets the chunks that stay as they are, unless their files are gone.
  Status Move(Moves moves, std::vector<ChunkOfFile>* left = nullptr);
  Status PutInPlace(std::vector<ChunkIndex::Replacement> moved, const meta::ChunkRecord& stored,
                    std::vector<ChunkOfFile>* stay);

  // read.cc
  Result<BufferList> Read(InodeId inode, uint64_t offset, size_t n, uint64_t length, ReadStream* stream);
  Result<BufferList> ReadOnce(InodeId inode, Range range, bool sequential);
  Result<BufferList> AwaitObjects(InodeId inode, Range range, bool sequential);
  Result<BufferSlice> ReadPiece(InodeId inode, const meta::ChunkRecord& record, Range range,
                                bool whole_objects);
  std::vector<Segment> NotYetStored(InodeId inode, Range range) const;
  bool Prefetch(InodeId inode, Range range, uint64_t length, ReadStream* stream);
  void ReadFilesAhead(InodeId inode, const meta::ChunkRecord& first);
  void ReadAhead(InodeId inode, Range range, ReadStream& stream);
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes, bool data);

  // compact.cc
  struct Planned {
    SteadyTime due, latest;  // however often it is written meanwhile
    uint64_t staged = 0;     // bytes in the metadata that wait for an object
    CompactionGoal aim() const { return due < latest ? CompactionGoal::kFewRecords : CompactionGoal::kSpace; }
  };
  Status Compact(InodeId inode, uint32_t chunk_index, CompactionGoal aim);
  Status CompactOnce(File& file, uint32_t chunk_index, CompactionGoal aim, bool exclusive);
  Status RewriteVisible(InodeId inode, const Merge& merge, std::vector<meta::ChunkRecord>* after);
  Result<BufferSlice> Gather(InodeId inode, const std::vector<meta::ChunkRecord>& records,
                             const std::vector<Piece>& pieces, const PlannedObject& plan);
  Status MoveOut(InodeId inode, const std::vector<meta::ChunkRecord>& before,
                 std::vector<meta::ChunkRecord>* after);
  Status ReplaceOne(ChunkIndex::Replacement replacement);
  void ConsiderCompaction(InodeId inode, const std::vector<ChunkLoad>& loads);
  void ConsiderTidying(InodeId inode, const std::vector<meta::ChunkRecord>& read);
  void TidyLater(InodeId inode, uint64_t offset);
  void FinishTidying(Duration patience);
  void CompactorMain();
  std::vector<ChunkOfFile> CompactTogether(const std::map<ChunkOfFile, Planned>& chunks);
  void CompactAt(const ChunkOfFile& chunk, SteadyTime due, uint64_t staged) CURVEFS_REQUIRES(mu_);
  bool TooMuchStaged() const CURVEFS_REQUIRES(mu_) { return staged_ > options.staged_total; }
  bool MayStage(uint64_t bytes) const;
  std::map<ChunkOfFile, Planned> TakeDueChunks(bool hurry) CURVEFS_REQUIRES(mu_);
  void CompactAgain(const ChunkOfFile& chunk, uint64_t staged) CURVEFS_REQUIRES(mu_);
  void Rest(Duration time);
  bool stopping() const;

  DataStats Stats() const;

  ChunkIndex& index;
  object::ObjectStore& objects;
  const DataOptions options;
  const Layout& layout = options.layout;
  Clock& clock = Clock::System();
  Budget budget;
  // The shared object that was read of last, and the inodes that were, in order. Readers race harmlessly.
  struct {
    std::atomic<uint64_t> object{0}, first{0}, last{0};
  } file_stream;
  AccessPattern read_habit;
  std::atomic<uint64_t> streamed_bytes{0};  // through any ReadStream
  ReadCache read_cache;
  CircuitBreaker outage;
  Workers putters;

  // Files by inode. A shard's lock comes after File::flush_mu and before File::mu.
  static constexpr size_t kShards = 64;
  struct Shard {
    mutable Mutex mu;
    std::unordered_map<InodeId, FilePtr> files CURVEFS_GUARDED_BY(mu);
  };
  Shard shards[kShards];
  Shard& ShardOf(InodeId inode) { return shards[inode.value % kShards]; }
  const Shard& ShardOf(InodeId inode) const { return shards[inode.value % kShards]; }

  // Third in the lock order, after File::mu: what the background threads have to do.
  mutable Mutex mu_;
  CondVar flusher_work_;
  std::multimap<SteadyTime, FilePtr> due_ CURVEFS_GUARDED_BY(mu_);
  std::deque<FilePtr> urgent_ CURVEFS_GUARDED_BY(mu_);
  bool urgent_first_ CURVEFS_GUARDED_BY(mu_) = false;  // the two take turns
  CondVar compactor_work_, compactor_done_;
  bool finished_ CURVEFS_GUARDED_BY(mu_) = false;    // it begins nothing any more
  bool compacting_ CURVEFS_GUARDED_BY(mu_) = false;  // chunks that it has taken
  std::vector<object::ObjectName> delete_later_ CURVEFS_GUARDED_BY(mu_);
  std::map<ChunkOfFile, Planned> compactions_ CURVEFS_GUARDED_BY(mu_);
  uint64_t staged_ CURVEFS_GUARDED_BY(mu_) = 0;  // of all of them
  uint64_t moving_ CURVEFS_GUARDED_BY(mu_) = 0;  // staged bytes that the compactor is at
  std::multimap<SteadyTime, ChunkOfFile> compactions_by_time_ CURVEFS_GUARDED_BY(mu_);
  std::map<ChunkOfFile, uint32_t> scattered_ CURVEFS_GUARDED_BY(mu_);  // where compaction left many records
  // When AwaitObjects has recently timed out, by file.
  std::map<InodeId, SteadyTime> await_timed_out_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::vector<std::thread> threads_;

  // Free space of the store, as last asked, less what was put since.
  std::atomic<int64_t> free_bytes{INT64_MAX};
  std::atomic<int64_t> next_space_poll{0};  // steady time, ns

  struct {
    std::atomic<uint64_t> flushing_bytes{0}, read_bytes{0}, read_hits{0}, read_misses{0}, written_bytes{0},
        flushes{0}, flush_failures{0}, objects_put{0}, inline_records{0}, compactions{0}, waits{0}, syncs{0};
  } counters;
};

}  // namespace curvefs::data
