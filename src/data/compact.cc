// Compaction: rewriting chunks so that fewer records, and larger objects, hold them (SPEC §7).
// This is when and how; compaction_plan.h decides what.
#include <algorithm>
#include <map>
#include <utility>

#include "base/crc32c.h"
#include "data/core.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxQueued = 100'000;  // beyond it a chunk waits for its next flush
constexpr size_t kMaxTogether = 1000;   // chunks whose turn has come
constexpr int kAttempts = 3;            // in a row
constexpr int kAgain = 6;               // idle times until the next attempt
constexpr int kPutOff = 12;             // idle times, at most, for a chunk that is written again and again
constexpr Duration kPause = std::chrono::seconds(1);  // when nothing could be moved, however much is staged
constexpr int kRest = 4;  // times as long as a merge took, where others sync meanwhile
constexpr size_t kRecordsWithoutRest = 4 * kRecordLimitPerChunk;  // of a chunk: beyond, they cost more
constexpr Duration kNow = Duration::zero();

Status Ended() {
  return {Code::kInterrupted, "compaction was interrupted by the end of the mount"};
}

uint32_t NextCompaction(const std::vector<meta::ChunkRecord>& records) {
  uint32_t highest = 0;
  for (const auto& r : records) highest = std::max(highest, r.compaction);
  return highest + 1;
}

// Whether this is a small file that lives in the metadata for good.
bool IsSmallFile(const std::vector<meta::ChunkRecord>& records, uint64_t inline_max) {
  return std::ranges::all_of(records, [&](const auto& r) { return !r.in_object() && r.end() <= inline_max; });
}

// Whether these are the bytes of a small file that were synced, and wait in the metadata for an object, which
// they may share.
bool IsSmallSynced(const ChunkLoad& load, const std::vector<meta::ChunkRecord>& records,
                   const DataOptions& options) {
  return load.inline_bytes > options.inline_max && load.inline_bytes <= PackBelow(options.layout) &&
         !TooManyRecords(load) && std::ranges::none_of(records, &meta::ChunkRecord::in_object);
}

}  // namespace

// ---- the background thread ----

void DataCache::Core::ConsiderCompaction(InodeId inode, const std::vector<ChunkLoad>& loads) {
  for (const ChunkLoad& load : loads) {
    if (!WorthTidying(load, options.inline_max)) continue;
    MutexLock lock(mu_);
    const auto known = scattered_.find({inode, load.chunk_index});
    const bool now = WorthCompacting(load, options.inline_max, known == scattered_.end() ? 0 : known->second);
    const SteadyTime due = clock.Steady() + (now ? kNow : options.idle);
    CompactAt({inode, load.chunk_index}, due, load.inline_bytes);
  }
}

// Whoever wrote it may have ended before it came to that.
void DataCache::Core::ConsiderTidying(InodeId inode, const std::vector<meta::ChunkRecord>& read) {
  if (WorthTidying(LoadOf(0, read), options.inline_max)) TidyLater(inode, read.front().offset);
}

void DataCache::Core::TidyLater(InodeId inode, uint64_t offset) {
  if (!options.tidies) return;
  MutexLock lock(mu_);
  CompactAgain({inode, layout.ChunkOf(offset)}, 0);
}

void DataCache::Core::CompactAt(const ChunkOfFile& chunk, SteadyTime due, uint64_t staged) {
  auto it = compactions_.find(chunk);
  if (it != compactions_.end()) {
    staged_ += staged - it->second.staged;
    it->second.staged = staged;
    const bool was_due = it->second.due <= clock.Steady();
    if (was_due) return;
    auto [from, to] = compactions_by_time_.equal_range(it->second.due);
    compactions_by_time_.erase(std::find_if(from, to, [&](const auto& e) { return e.second == chunk; }));
    it->second.due = due = std::min(due, it->second.latest);
  } else {
    if (compactions_.size() >= kMaxQueued) return;
    compactions_[chunk] = {due, clock.Steady() + kPutOff * options.idle, staged};
    staged_ += staged;
  }
  const auto added = compactions_by_time_.emplace(due, chunk);
  if (added == compactions_by_time_.begin() || TooMuchStaged()) compactor_work_.NotifyOne();
}

// What could not be moved, perhaps because the store is away, would stay in the metadata for good otherwise.
void DataCache::Core::CompactAgain(const ChunkOfFile& chunk, uint64_t staged) {
  const auto planned = compactions_.find(chunk);
  if (planned == compactions_.end()) return CompactAt(chunk, clock.Steady() + kAgain * options.idle, staged);
  if (staged > planned->second.staged) staged_ += staged - std::exchange(planned->second.staged, staged);
}

bool DataCache::Core::MayStage(uint64_t bytes) const {
  MutexLock lock(mu_);
  return bytes <= options.staged_max && staged_ + moving_ + bytes <= 2 * options.staged_total;
}

// Those that are nearly due go along: they may share objects.
std::map<DataCache::Core::ChunkOfFile, DataCache::Core::Planned> DataCache::Core::TakeDueChunks(bool hurry) {
  std::map<ChunkOfFile, Planned> due;
  const SteadyTime until = clock.Steady() + options.idle / 2;
  for (auto next = compactions_by_time_.begin();
       next != compactions_by_time_.end() && due.size() < kMaxTogether &&
       moving_ <= options.staged_total / 2 &&
       (next->first <= until || (hurry && staged_ > options.staged_total / 2));
       next = compactions_by_time_.erase(next)) {
    const uint64_t staged = due.insert(compactions_.extract(next->second)).position->second.staged;
    staged_ -= staged;
    moving_ += staged;
  }
  return due;
}

// What fails is planned for later, and so not waited for.
void DataCache::Core::FinishTidying(Duration patience) {
  const bool away = outage.last_failed();
  MutexLock lock(mu_);
  const SteadyTime now = clock.Steady();
  compactions_by_time_.clear();
  for (auto& [chunk, planned] : compactions_)
    compactions_by_time_.emplace(planned.latest = planned.due = now, chunk);
  compactor_work_.NotifyOne();
  while (!away &&
         (compacting_ || (!compactions_by_time_.empty() && compactions_by_time_.begin()->first <= now)) &&
         compactor_done_.WaitUntil(mu_, now + patience)) {
  }
  finished_ = true;
  compactor_work_.NotifyOne();
  // An object that is on its way gets its record while there is somebody to take it.
  for (const SteadyTime until = clock.Steady() + kPause;
       !away && compacting_ && compactor_done_.WaitUntil(mu_, until);) {
  }
}

void DataCache::Core::CompactorMain() {
  RelockableMutexLock lock(mu_);
  SteadyTime next_repack = clock.Steady() + options.idle, hurry_from;
  Duration pause = kNow;
  while (!stop_ && !finished_) {
    if (clock.Steady() >= next_repack) {
      lock.Unlock();
      DeleteThoseOfLater();
      if (options.tidies) (void)Repack();  // best effort, as below
      lock.Lock();
      next_repack = clock.Steady() + options.idle;
      continue;
    }
    if (compactions_by_time_.empty()) {
      compactor_work_.WaitUntil(mu_, next_repack);
      continue;
    }
    // With too much staged those that were written longest ago are not waited for.
    const bool hurry = TooMuchStaged();
    const SteadyTime next =
        std::min(compactions_by_time_.begin()->first, hurry ? hurry_from : SteadyTime::max());
    if (next > clock.Steady()) {
      compactor_work_.WaitUntil(mu_, std::min(next, next_repack));
      continue;
    }
    const auto due = TakeDueChunks(hurry);
    compacting_ = true;
    lock.Unlock();
    const auto left = CompactTogether(due);
    lock.Lock();
    moving_ = 0;
    compacting_ = false;
    compactor_done_.NotifyAll();
    for (const ChunkOfFile& chunk : left) CompactAgain(chunk, due.at(chunk).staged);
    for (const auto& [chunk, planned] : due) {
      if (planned.aim() == CompactionGoal::kSpace)
        CompactAgain(chunk, 0);  // no more writes may come to ask for that
    }
    pause = left.size() < due.size() ? kNow : std::clamp(2 * pause, kPause, 16 * kPause);
    hurry_from = clock.Steady() + pause;
  }
}

// Best effort: the data is right as it is. Returns those that are worth another attempt.
std::vector<DataCache::Core::ChunkOfFile> DataCache::Core::CompactTogether(
    const std::map<ChunkOfFile, Planned>& chunks) {
  Moves together;
  std::vector<ChunkOfFile> left;
  for (const auto& [chunk, planned] : chunks) {
    if (stopping()) return {};
    const auto [inode, chunk_index] = chunk;
    auto records = index.Records(inode, chunk_index * layout.chunk_size, layout.chunk_size);
    const auto move_staged = [&, inode = inode] {
      Moves moves;
      if (!records || !Collect(inode, *records, &meta::ChunkRecord::is_inline, &moves).ok()) return false;
      (void)Add(std::move(moves), &together, &left);
      return true;
    };
    if (records && IsSmallSynced(LoadOf(chunk_index, *records), *records, options) && move_staged()) continue;
    const Code code = Compact(inode, chunk_index, planned.aim()).code();
    if (code == Code::kTooBig) {  // and will be again: at least that
      move_staged();
    } else if (code != Code::kOk && code != Code::kCorrupt) {
      left.push_back(chunk);
    }
  }
  (void)Move(std::move(together), &left);
  return left;
}

// ---- one chunk ----

// First without keeping others from storing. If they cut what is being rewritten, or overwrite whole objects,
// in the end with flush_mu held: else it might never succeed.
Status DataCache::Core::Compact(InodeId inode, uint32_t chunk_index, CompactionGoal aim) {
  FilePtr file = FindOrMake(inode);
  Status s = Code::kBusy;
  for (int attempt = 1; attempt <= kAttempts && (s.code() == Code::kBusy || s.code() == Code::kStale);
       ++attempt) {
    std::unique_lock<FlushLock> flush_lock(file->flush_mu, std::defer_lock);
    if (attempt == kAttempts) flush_lock.lock();
    s = CompactOnce(*file, chunk_index, aim, /*exclusive=*/flush_lock.owns_lock());
  }
  Release(std::move(file));
  if (s.code() == Code::kNotFound) return {};  // deleted meanwhile
  return s;
}

Status DataCache::Core::CompactOnce(File& file, uint32_t chunk_index, CompactionGoal aim, bool exclusive) {
  ASSIGN_OR_RETURN(auto records,
                   index.Records(file.inode, chunk_index * layout.chunk_size, layout.chunk_size));
  if (IsSmallFile(records, options.inline_max)) return {};
  size_t left = records.size();
  const auto step = [&](const std::vector<meta::ChunkRecord>& before, const auto& store) {
    const SteadyTime began = clock.Steady();
    std::vector<meta::ChunkRecord> after;
    Status s = store(&after);
    if (s.ok()) {
      // Between a Change and its commit nothing is replaced.
      std::unique_lock<FlushLock> flush_lock(file.flush_mu, std::defer_lock);
      if (!exclusive) flush_lock.lock();
      s = clock.Steady() - began < options.named_within
              ? ReplaceOne({file.inode, before, after})
              : Status(Code::kTooBig, "the store is too slow to compact a block");
      if (s.ok()) counters.compactions.fetch_add(1, std::memory_order_relaxed);
      left += after.size() - before.size();
      if (s.ok() || MayHaveHappened(s.code())) return s;
    }
    DeleteObjects(after);
    return s;
  };
  const auto plan = PlanCompaction(layout, file.inode, std::move(records), options.inline_max, aim);
  Status overtaken;  // one block that keeps changing does not hold up the others
  for (const Merge& merge : plan.merges) {
    const SteadyTime began = clock.Steady();
    const uint64_t syncs = counters.syncs;
    Status s = step(merge.records, [&](auto* after) { return RewriteVisible(file.inode, merge, after); });
    if (!s.ok() && s.code() != Code::kBusy) return s;
    if (!s.ok()) overtaken = std::move(s);
    if (aim != CompactionGoal::kAskedFor && !exclusive && counters.syncs != syncs &&
        left <= kRecordsWithoutRest)
      Rest(kRest * (clock.Steady() - began));
  }
  for (const auto& moved : plan.moves)
    RETURN_IF_ERROR(step(moved, [&](auto* after) { return MoveOut(file.inode, moved, after); }));
  if (!overtaken.ok() || aim == CompactionGoal::kSpace) return overtaken;
  MutexLock lock(mu_);
  if (scattered_.size() >= kMaxQueued) scattered_.clear();
  scattered_.erase({file.inode, chunk_index});
  if (left > kRecordLimitPerChunk / 2) scattered_[{file.inode, chunk_index}] = static_cast<uint32_t>(left);
  return {};
}

Status DataCache::Core::ReplaceOne(ChunkIndex::Replacement replacement) {
  std::vector<ChunkIndex::Replacement> one;
  one.push_back(std::move(replacement));
  ASSIGN_OR_RETURN(const auto statuses, index.Replace(std::move(one)));
  return statuses.front();
}

// Each fsync waits for what the disk, and the metaserver, were given before it.
void DataCache::Core::Rest(Duration time) {
  const SteadyTime until = clock.Steady() + std::min(time, kPause);
  MutexLock lock(mu_);
  while (!stop_ && !finished_ && !TooMuchStaged() && compactor_work_.WaitUntil(mu_, until)) {
  }
}

bool DataCache::Core::stopping() const {
  MutexLock lock(mu_);
  return stop_ || finished_;
}

// The bytes of an object that is to be made. Thousands of pieces may come from one old object: each is read
// once, from the first of them to the last.
Result<BufferSlice> DataCache::Core::Gather(InodeId inode, const std::vector<meta::ChunkRecord>& records,
                                            const std::vector<Piece>& pieces, const PlannedObject& plan) {
  struct Copy {
    const meta::ChunkRecord* record;
    Range range;  // of the file
    char* to;
    uint64_t from() const { return record->object_offset + (range.begin - record->offset); }
  };
  BufferSlice out{Buffer::Make(plan.bytes), 0, plan.bytes};
  char* to = out.buffer->data();
  std::map<object::ObjectName, std::vector<Copy>> by_object;
  for (const Range& part : plan.parts) {
    for (auto p = std::ranges::upper_bound(pieces, part.begin, {}, &Piece::offset) - 1;
         p != pieces.end() && p->offset < part.end; ++p) {
      const auto& r = records[static_cast<size_t>(p->record)];
      const Range range{std::max(part.begin, p->offset), std::min(part.end, p->end())};
      by_object[NameOf(r)].push_back({&r, range, std::exchange(to, to + range.size())});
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
    if (whole.in_object()) {
      auto bytes = ReadPiece(inode, whole, hull, false);
      if (!bytes && bytes.error().code() != Code::kCorrupt)
        return bytes;  // damage may lie between the pieces
      if (bytes) read = *std::move(bytes);
    }
    for (const Copy& c : copies) {
      ASSIGN_OR_RETURN(const BufferSlice bytes, read ? read->Sub(c.from() - hull.begin, c.range.size())
                                                     : ReadPiece(inode, *c.record, c.range, false));
      CopyOut({bytes}, c.to);
    }
  }
  return out;
}

// Stores what the records show in new objects, block by block.
Status DataCache::Core::RewriteVisible(InodeId inode, const Merge& merge,
                                       std::vector<meta::ChunkRecord>* after) {
  const auto& [before, pieces, plan] = merge;
  if (plan.empty()) return {};
  const uint32_t compaction = NextCompaction(before);
  ASSIGN_OR_RETURN(const ObjectId chunk, index.NewChunks(static_cast<uint32_t>(plan.size())));
  for (size_t i = 0; i < plan.size(); ++i) {
    if (stopping()) return Ended();
    ASSIGN_OR_RETURN(const BufferSlice bytes, Gather(inode, before, pieces, plan[i]));
    ASSIGN_OR_RETURN(auto records, PutObject(inode, plan[i], {bytes}, ObjectId(chunk.value + i), compaction));
    std::ranges::move(records, std::back_inserter(*after));
  }
  return {};
}

// Stores the bytes of records in a new object, with one record in place of each.
Status DataCache::Core::MoveOut(InodeId inode, const std::vector<meta::ChunkRecord>& before,
                                std::vector<meta::ChunkRecord>* after) {
  if (stopping()) return Ended();
  PlannedObject plan;
  BufferList bytes;
  for (const auto& r : before) {
    ASSIGN_OR_RETURN(auto slice, ReadPiece(inode, r, {r.offset, r.end()}, false));  // verifies it
    bytes.push_back(std::move(slice));
    plan.parts.push_back({r.offset, r.end()});
    plan.bytes += r.len;
  }
  ASSIGN_OR_RETURN(const ObjectId chunk, index.NewChunks(1));
  ASSIGN_OR_RETURN(*after, PutObject(inode, plan, bytes, chunk, 1));
  return {};
}

}  // namespace curvefs::data
