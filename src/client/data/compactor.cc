#include "client/data/compactor.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "client/data/extents.h"
#include "client/data/parallel_loop.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxQueued = 100'000;  // Further chunks are dropped until their next flush.
constexpr size_t kMaxBatchChunks = 1000;
constexpr int kMaxCompactionAttempts = 3;
// Both delays are multiples of DataOptions::idle.
constexpr int kRetryIdlePeriods = 6;         // Until a failed compaction is retried.
constexpr int kMaxPostponeIdlePeriods = 12;  // The longest delay for a chunk that is written continuously.
constexpr Duration kPause = std::chrono::seconds(1);  // The first backoff after a batch without progress.
// While applications call fsync, the compactor sleeps this many times as long as each merge took. It does not
// sleep if the chunk has more than kMaxRecordsForThrottling records, because those cost more than the merge.
constexpr int kThrottleFactor = 4;
constexpr size_t kMaxRecordsForThrottling = 4 * kRecordLimitPerChunk;
constexpr Duration kNow = Duration::zero();

Status CompactionInterrupted() {
  return {Code::kInterrupted, "compaction was interrupted because the file system is being unmounted"};
}

uint32_t NextCompaction(const std::vector<meta::ChunkRecord>& records) {
  uint32_t highest = 0;
  for (const auto& r : records) highest = std::max(highest, r.compaction);
  return highest + 1;
}

// Returns true if the file is small enough to stay inline permanently.
bool IsSmallFile(const std::vector<meta::ChunkRecord>& records, uint64_t inline_max) {
  return std::ranges::all_of(records,
                             [&](const auto& r) { return !r.in_any_object() && r.end() <= inline_max; });
}

// Returns true if the chunk consists of staged inline data that is small enough to go into a pack.
bool IsPackableStagedData(const meta::ChunkState& load, const std::vector<meta::ChunkRecord>& records,
                          const DataOptions& options) {
  return load.inline_bytes > options.inline_max && load.inline_bytes <= PackThreshold(options.layout) &&
         !TooManyRecords(load) && std::ranges::none_of(records, &meta::ChunkRecord::in_object);
}

}  // namespace

Compactor::Compactor(const DataPart& shared)
    : DataPart(shared), repacker_(shared, [this] { return stopping(); }) {
  task_.ScheduleAt(next_repack_);
}

Compactor::~Compactor() {
  RequestStop();
  task_.Stop();
}

void Compactor::RequestStop() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  unthrottled_.NotifyAll();
}

void Compactor::OnRecordsAppended(InodeId inode, const std::vector<meta::ChunkState>& loads) {
  for (const meta::ChunkState& load : loads) {
    if (!ShouldCompactWhenIdle(load, options_.inline_max)) continue;
    MutexLock lock(mu_);
    const auto known = irreducible_records_.find({inode, load.chunk_index});
    const bool now =
        ShouldCompactNow(load, options_.inline_max, known == irreducible_records_.end() ? 0 : known->second);
    const SteadyTime due = clock_.Steady() + (now ? kNow : options_.idle);
    Schedule({inode, load.chunk_index}, due, load.inline_bytes);
  }
}

void Compactor::OnRecordsRead(InodeId inode, const std::vector<meta::ChunkRecord>& read) {
  if (IsSnapshotInode(inode)) return;
  if (ShouldCompactWhenIdle(LoadOf(0, read), options_.inline_max)) ScheduleCheck(inode, read.front().offset);
}

void Compactor::ScheduleCheck(InodeId inode, uint64_t offset) {
  if (!options_.compact_existing_data) return;
  MutexLock lock(mu_);
  ScheduleRetry({inode, options_.layout.ChunkOf(offset)}, 0);
}

// Schedules the chunk for `due`. If it is already scheduled but not yet due, moves it to `due`, but not
// beyond Job::latest.
void Compactor::Schedule(const ChunkKey& chunk, SteadyTime due, uint64_t staged) {
  auto it = jobs_.find(chunk);
  if (it != jobs_.end()) {
    staged_ += staged - it->second.staged;
    it->second.staged = staged;
    const bool was_due = it->second.due <= clock_.Steady();
    if (was_due) return;
    auto [from, to] = jobs_by_time_.equal_range(it->second.due);
    jobs_by_time_.erase(std::find_if(from, to, [&](const auto& e) { return e.second == chunk; }));
    it->second.due = due = std::min(due, it->second.latest);
  } else {
    if (jobs_.size() >= kMaxQueued) return;
    jobs_[chunk] = {due, clock_.Steady() + kMaxPostponeIdlePeriods * options_.idle, staged};
    staged_ += staged;
  }
  jobs_by_time_.emplace(due, chunk);
  task_.ScheduleAt(TooMuchStaged() ? SteadyTime() : due);
  if (TooMuchStaged()) unthrottled_.NotifyOne();
}

// Schedules the chunk unless it is already scheduled. Without a retry, staged data that could not be moved
// during an outage would stay in the metadata permanently.
void Compactor::ScheduleRetry(const ChunkKey& chunk, uint64_t staged) {
  const auto job = jobs_.find(chunk);
  if (job == jobs_.end()) return Schedule(chunk, clock_.Steady() + kRetryIdlePeriods * options_.idle, staged);
  if (staged > job->second.staged) staged_ += staged - std::exchange(job->second.staged, staged);
}

void Compactor::Forget(InodeId inode) {
  MutexLock lock(mu_);
  for (auto job = jobs_.lower_bound({inode, 0}); job != jobs_.end() && job->first.first == inode;
       job = jobs_.erase(job)) {
    auto [from, to] = jobs_by_time_.equal_range(job->second.due);
    jobs_by_time_.erase(std::find_if(from, to, [&](const auto& e) { return e.second == job->first; }));
    staged_ -= job->second.staged;
  }
}

bool Compactor::MayStage(uint64_t bytes) const {
  MutexLock lock(mu_);
  return bytes <= options_.staged_max && staged_ + moving_ + bytes <= 2 * options_.staged_total;
}

uint64_t Compactor::staged_bytes() const {
  MutexLock lock(mu_);
  return staged_ + moving_;
}

// Includes the chunks that are almost due, because they may share objects with the others.
std::map<ChunkKey, Compactor::Job> Compactor::PopDueJobs(bool over_limit) {
  std::map<ChunkKey, Job> due;
  const SteadyTime until = clock_.Steady() + options_.idle / 2;
  for (auto next = jobs_by_time_.begin();
       next != jobs_by_time_.end() && due.size() < kMaxBatchChunks && moving_ <= options_.staged_total / 2 &&
       (next->first <= until || (over_limit && staged_ > options_.staged_total / 2));
       next = jobs_by_time_.erase(next)) {
    const uint64_t staged = due.insert(jobs_.extract(next->second)).position->second.staged;
    staged_ -= staged;
    moving_ += staged;
  }
  return due;
}

// A chunk that fails is rescheduled for later, so this function does not wait for it.
void Compactor::Finish(Duration timeout) {
  const bool store_failing = io_.breaker().last_failed();
  MutexLock lock(mu_);
  const SteadyTime now = clock_.Steady();
  jobs_by_time_.clear();
  for (auto& [chunk, job] : jobs_) jobs_by_time_.emplace(job.latest = job.due = now, chunk);
  task_.FlushNow();
  while (!store_failing && (compacting_ || (!jobs_by_time_.empty() && jobs_by_time_.begin()->first <= now)) &&
         batch_done_.WaitUntil(mu_, now + timeout)) {
  }
  finished_ = true;
  unthrottled_.NotifyOne();
  // Give an upload in flight a moment to commit its record while the metadata is still available.
  for (const SteadyTime until = clock_.Steady() + kPause;
       !store_failing && compacting_ && batch_done_.WaitUntil(mu_, until);) {
  }
}

void Compactor::Run() {
  RelockableMutexLock lock(mu_);
  while (!stop_ && !finished_) {
    if (clock_.Steady() >= next_repack_) {
      compacting_ = true;
      lock.Unlock();
      io_.DeleteDeferred();
      if (options_.compact_existing_data) (void)repacker_.Repack();  // Best effort.
      lock.Lock();
      compacting_ = false;
      batch_done_.NotifyAll();
      next_repack_ = clock_.Steady() + options_.idle;
      continue;
    }
    if (jobs_by_time_.empty()) return task_.ScheduleAt(next_repack_);
    // If too much data is staged, the oldest chunks are compacted before they are due.
    const bool over_limit = TooMuchStaged();
    const SteadyTime next =
        std::min(jobs_by_time_.begin()->first, over_limit ? backoff_until_ : SteadyTime::max());
    if (next > clock_.Steady()) return task_.ScheduleAt(std::min(next, next_repack_));
    const auto due = PopDueJobs(over_limit);
    compacting_ = true;
    lock.Unlock();
    const auto left = CompactBatch(due);
    lock.Lock();
    moving_ = 0;
    compacting_ = false;
    batch_done_.NotifyAll();
    for (const ChunkKey& chunk : left) ScheduleRetry(chunk, due.at(chunk).staged);
    for (const auto& [chunk, job] : due) {
      if (job.goal() == CompactionGoal::kSpace)
        ScheduleRetry(chunk, 0);  // No further write may arrive to schedule the full compaction.
    }
    backoff_ = left.size() < due.size() ? kNow : std::clamp(2 * backoff_, kPause, 16 * kPause);
    backoff_until_ = clock_.Steady() + backoff_;
  }
}

// Best effort, because the data is correct without compaction. Returns the chunks that should be retried.
std::vector<ChunkKey> Compactor::CompactBatch(const std::map<ChunkKey, Job>& chunks) {
  Repacker::Batch batch;
  std::vector<ChunkKey> left;
  for (const auto& [chunk, job] : chunks) {
    if (stopping()) return {};
    const auto [inode, chunk_index] = chunk;
    auto records =
        index_.Records(inode, chunk_index * options_.layout.chunk_size, options_.layout.chunk_size);
    const auto move_staged = [&, inode = inode] {
      Repacker::Batch moves;
      if (!records || !repacker_.Collect(inode, *records, &meta::ChunkRecord::is_inline, &moves).ok())
        return false;
      (void)repacker_.Add(std::move(moves), &batch, &left);
      return true;
    };
    if (records && IsPackableStagedData(LoadOf(chunk_index, *records), *records, options_) && move_staged())
      continue;
    const Code code = Compact(inode, chunk_index, job.goal()).code();
    if (code == Code::kTooBig) {  // A retry would fail too, so at least move the staged data.
      move_staged();
    } else if (code != Code::kOk && code != Code::kCorrupt) {
      left.push_back(chunk);
    }
  }
  (void)repacker_.Store(std::move(batch), &left);
  return left;
}

// The first attempts do not block flushes, so a truncation or an overwrite can invalidate them. The last
// attempt holds flush_mu, because otherwise compaction might never succeed.
Status Compactor::Compact(InodeId inode, uint32_t chunk_index, CompactionGoal goal) {
  FilePtr file = files_.FindOrCreate(inode);
  Status s = Code::kBusy;
  for (int attempt = 1;
       attempt <= kMaxCompactionAttempts && (s.code() == Code::kBusy || s.code() == Code::kStale);
       ++attempt) {
    std::unique_lock<FlushLock> flush_lock(file->flush_mu, std::defer_lock);
    if (attempt == kMaxCompactionAttempts) flush_lock.lock();
    s = TryCompact(*file, chunk_index, goal, /*exclusive=*/flush_lock.owns_lock());
  }
  files_.Release(std::move(file));
  if (s.code() == Code::kNotFound) return {};  // The file was deleted meanwhile.
  return s;
}

// The small extents go into packs first, in the order of `chunks`. Compaction then copies whatever is left.
std::vector<Status> Compactor::CopyForeign(std::span<const ChunkKey> chunks) {
  constexpr size_t kThreads = 32, kWindow = 128;  // The data of one window is in memory.
  ParallelLoop workers(static_cast<uint32_t>(std::min(kThreads, chunks.size())));
  const auto records_of = [this](const ChunkKey& chunk) {
    return index_.Records(chunk.first, chunk.second * options_.layout.chunk_size, options_.layout.chunk_size);
  };
  const auto is_small = [this](const meta::ChunkRecord& r) {
    return r.is_foreign() && r.len <= PackThreshold(options_.layout);
  };
  std::vector<Status> statuses(chunks.size());
  Repacker::Batch pack;
  Status stored;
  for (size_t first = 0; first < chunks.size() && stored.ok() && !IsCancelled(); first += kWindow) {
    std::vector<Repacker::Batch> read(std::min(kWindow, chunks.size() - first));
    workers.Run(read.size(), [&](size_t i) {
      const ChunkKey& chunk = chunks[first + i];
      if (const auto records = records_of(chunk); records && records->size() == 1)
        statuses[first + i] = repacker_.Collect(chunk.first, *records, is_small, &read[i]);
    });
    for (size_t i = 0; i < read.size() && stored.ok(); ++i) stored = repacker_.Add(std::move(read[i]), &pack);
  }
  if (stored.ok()) stored = repacker_.Store(std::move(pack));
  const auto copy_rest = [&](const ChunkKey& chunk) -> Status {
    for (int attempt = 0; attempt < kMaxCompactionAttempts; ++attempt) {
      if (IsCancelled()) return CancelledError();
      const auto records = records_of(chunk);
      if (!records) return records.error().code() == Code::kNotFound ? Status() : records.error();
      if (std::ranges::none_of(*records, &meta::ChunkRecord::is_foreign)) return {};
      RETURN_IF_ERROR(stored);
      RETURN_IF_ERROR(Compact(chunk.first, chunk.second, CompactionGoal::kNoForeign));
    }
    return {Code::kBusy, "the file is being modified; repeat the command later"};
  };
  workers.Run(chunks.size(), [&](size_t i) {
    if (statuses[i].ok()) statuses[i] = copy_rest(chunks[i]);
  });
  return statuses;
}

Status Compactor::TryCompact(DirtyFile& file, uint32_t chunk_index, CompactionGoal goal, bool exclusive,
                             bool read_foreign) {
  ASSIGN_OR_RETURN(auto records, index_.Records(file.inode, chunk_index * options_.layout.chunk_size,
                                                options_.layout.chunk_size));
  if (IsSmallFile(records, options_.inline_max)) return {};
  size_t left = records.size();
  const auto step = [&](const std::vector<meta::ChunkRecord>& before, const auto& store) {
    const SteadyTime began = clock_.Steady();
    std::vector<meta::ChunkRecord> after;
    Status s = store(&after);
    if (s.ok()) {
      // The lock prevents a replacement while MutateRange is committing.
      std::unique_lock<FlushLock> flush_lock(file.flush_mu, std::defer_lock);
      if (!exclusive) flush_lock.lock();
      s = clock_.Steady() - began < options_.max_commit_delay
              ? ReplaceOne({file.inode, before, after})
              : Status(Code::kTooBig,
                       fmt::format("failed to compact inode {}: rewriting one block took longer than {}",
                                   file.inode, FormatDuration(options_.max_commit_delay)));
      if (s.ok()) counters_.compactions.fetch_add(1, std::memory_order_relaxed);
      left += after.size() - before.size();
      if (s.ok() || MayHaveHappened(s.code())) return s;
    }
    io_.DeleteObjects(after);
    return s;
  };
  const auto plan = PlanCompaction(options_.layout, file.inode, std::move(records), options_.inline_max, goal,
                                   read_foreign);
  Status conflict;  // A block that changes concurrently does not prevent the compaction of the others.
  for (const Merge& merge : plan.merges) {
    const SteadyTime began = clock_.Steady();
    const uint64_t syncs = counters_.syncs;
    Status s = step(merge.records, [&](auto* after) { return RewriteVisible(file.inode, merge, after); });
    if (!s.ok() && s.code() != Code::kBusy) {
      // A foreign object may be permanently gone, and must not keep staged data in the metadata.
      const bool skip = goal < CompactionGoal::kManual &&
                        std::ranges::any_of(merge.records, &meta::ChunkRecord::is_foreign);
      return skip ? TryCompact(file, chunk_index, goal, exclusive, /*read_foreign=*/false) : s;
    }
    if (!s.ok()) conflict = std::move(s);
    if (goal < CompactionGoal::kManual && !exclusive && counters_.syncs != syncs &&
        left <= kMaxRecordsForThrottling)
      Throttle(kThrottleFactor * (clock_.Steady() - began));
  }
  for (const auto& moved : plan.moves)
    RETURN_IF_ERROR(step(moved, [&](auto* after) { return MoveToObject(file.inode, moved, after); }));
  if (!conflict.ok() || goal == CompactionGoal::kSpace) return conflict;
  MutexLock lock(mu_);
  if (irreducible_records_.size() >= kMaxQueued) irreducible_records_.clear();
  irreducible_records_.erase({file.inode, chunk_index});
  if (left > kRecordLimitPerChunk / 2)
    irreducible_records_[{file.inode, chunk_index}] = static_cast<uint32_t>(left);
  return {};
}

Status Compactor::ReplaceOne(meta::ReplaceRequest replacement) {
  std::vector<meta::ReplaceRequest> one;
  one.push_back(std::move(replacement));
  ASSIGN_OR_RETURN(const auto statuses, index_.Replace(std::move(one)));
  return statuses.front();
}

// Leaves the disk and the metaserver to the applications, whose fsync calls wait behind compaction I/O.
void Compactor::Throttle(Duration time) {
  const SteadyTime until = clock_.Steady() + std::min(time, kPause);
  MutexLock lock(mu_);
  while (!stop_ && !finished_ && !TooMuchStaged() && unthrottled_.WaitUntil(mu_, until)) {
  }
}

bool Compactor::stopping() const {
  MutexLock lock(mu_);
  return stop_ || finished_;
}

// Reads the data for the new object `plan`.
Result<BufferSlice> Compactor::Gather(InodeId inode, const std::vector<meta::ChunkRecord>& records,
                                      const std::vector<Piece>& pieces, const PlannedObject& plan) {
  struct Copy {
    const meta::ChunkRecord* record;
    Range range;  // In the file.
    char* to;
    uint64_t from() const { return record->object_offset + (range.begin - record->offset); }
  };
  BufferSlice out{Buffer::Make(plan.bytes), 0, plan.bytes};
  char* to = out.buffer->data();
  // Thousands of pieces can come from one old object, so each object is read once, from the first piece to
  // the last.
  // A foreign object can be huge, so each of its extents is read separately.
  std::map<std::pair<store::ObjectName, uint64_t>, std::vector<Copy>> by_object;
  for (const Range& part : plan.parts) {
    for (auto p = std::ranges::upper_bound(pieces, part.begin, {}, &Piece::offset) - 1;
         p != pieces.end() && p->offset < part.end; ++p) {
      const auto& r = records[static_cast<size_t>(p->record)];
      const Range range{std::max(part.begin, p->offset), std::min(part.end, p->end())};
      by_object[{io_.NameOf(r), r.is_foreign() ? r.sequence + 1 : 0}].push_back(
          {&r, range, std::exchange(to, to + range.size())});
    }
  }
  for (const auto& [name, copies] : by_object) {
    Range hull{~uint64_t{0}, 0};
    for (const Copy& c : copies)
      hull = {std::min(hull.begin, c.from()), std::max(hull.end, c.from() + c.range.size())};
    meta::ChunkRecord whole = *copies.front().record;
    whole.offset = whole.object_offset = 0;
    whole.len = whole.object_size;
    std::optional<BufferSlice> read;
    if (whole.in_any_object()) {
      auto bytes = io_.ReadPiece(inode, whole, hull, false);
      // After kCorrupt the pieces are read one by one, because the damage may be between them.
      if (!bytes && bytes.error().code() != Code::kCorrupt) return bytes;
      if (bytes) read = *std::move(bytes);
    }
    for (const Copy& c : copies) {
      ASSIGN_OR_RETURN(const BufferSlice bytes, read ? read->Sub(c.from() - hull.begin, c.range.size())
                                                     : io_.ReadPiece(inode, *c.record, c.range, false));
      CopyOut({bytes}, c.to);
    }
  }
  return out;
}

// Stores the visible data of `merge` in new objects, and appends their records to `after`.
Status Compactor::RewriteVisible(InodeId inode, const Merge& merge, std::vector<meta::ChunkRecord>* after) {
  const auto& [before, pieces, plan] = merge;
  if (plan.empty()) return {};
  const uint32_t compaction = NextCompaction(before);
  ASSIGN_OR_RETURN(const ObjectId object_id,
                   index_.AllocateObjectIds(inode, static_cast<uint32_t>(plan.size())));
  for (size_t i = 0; i < plan.size(); ++i) {
    if (stopping()) return CompactionInterrupted();
    ASSIGN_OR_RETURN(const BufferSlice bytes, Gather(inode, before, pieces, plan[i]));
    ASSIGN_OR_RETURN(auto records,
                     io_.PutObject(inode, plan[i], {bytes}, ObjectId(object_id.value + i), compaction));
    std::ranges::move(records, std::back_inserter(*after));
  }
  return {};
}

// Stores the data of `before` in one new object, with one new record for each old one.
Status Compactor::MoveToObject(InodeId inode, const std::vector<meta::ChunkRecord>& before,
                               std::vector<meta::ChunkRecord>* after) {
  if (stopping()) return CompactionInterrupted();
  PlannedObject plan;
  BufferList bytes;
  for (const auto& r : before) {
    ASSIGN_OR_RETURN(auto slice,
                     io_.ReadPiece(inode, r, {r.offset, r.end()}, false));  // Verifies the checksum.
    bytes.push_back(std::move(slice));
    plan.parts.push_back({r.offset, r.end()});
    plan.bytes += r.len;
  }
  ASSIGN_OR_RETURN(const ObjectId object_id, index_.AllocateObjectIds(inode, 1));
  ASSIGN_OR_RETURN(*after, io_.PutObject(inode, plan, bytes, object_id, 1));
  return {};
}

}  // namespace curvefs::data
