// Storing dirty data: objects first, then the records that name them.
#include <algorithm>
#include <cstring>
#include <span>
#include <utility>

#include "base/crc32c.h"
#include "data/core.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxRecordsPerAppend = 1000;
constexpr size_t kObjectsPerAppend = 8;  // at least; then memory is given back
constexpr size_t kMaxObjectsPerRound = 128;
constexpr int kMostMerges = 4;
constexpr Duration kRetryFirst = std::chrono::milliseconds(100);
constexpr uint32_t kRetryDoublings = 6;

meta::ChunkRecord InlineRecord(uint64_t offset, std::string bytes) {
  meta::ChunkRecord r;
  r.offset = offset;
  r.len = bytes.size();
  r.inline_crc = Crc32c(bytes);
  r.inline_data = std::move(bytes);
  return r;
}

BufferList BytesOf(const std::vector<Segment>& segments) {
  BufferList list;
  list.reserve(segments.size());
  for (const auto& s : segments) list.push_back(s.bytes);
  return list;
}

std::string Joined(const std::vector<Segment>& segments, size_t n) {
  std::string bytes;
  bytes.resize_and_overwrite(n, [&](char* data, size_t) {  // libstdc++ 12 passes the capacity here
    CopyOut(BytesOf(segments), data);
    return n;
  });
  return bytes;
}

}  // namespace

Status DataCache::Core::FlushAll() {
  Status first;
  std::vector<FilePtr> files = AllFiles();
  const CircuitBreaker::Watch watch(outage);
  for (const FilePtr& file : FlushTogether(files, watch)) {
    Status s = FlushFile(file, watch.away() ? FlushMode::kNoObjects : FlushMode::kAll);
    if (!s.ok() && watch.away()) s = FlushFile(file, FlushMode::kNoObjects);
    if (first.ok()) first = std::move(s);
    if (!first.ok() && IsCancelled()) break;
  }
  for (FilePtr& file : files) Release(std::move(file));
  if (first.ok() && !watch.away()) DeleteThoseOfLater();
  return first;
}

Status DataCache::Core::FlushForShutdown() {
  const SteadyTime deadline = clock.Steady() + options.final_flush_timeout;
  const Status first = FlushAll();
  const auto store_fails = [&] { return !first.ok() && outage.last_failed(); };
  const CancellationScope scope([&] { return clock.Steady() >= deadline && store_fails(); });
  if (!store_fails()) return first;
  while (clock.Steady() < deadline) {
    std::this_thread::sleep_for(kRetryFirst);
    if (FlushAll().ok()) return {};
  }
  return first;
}

// ---- one file ----

Status DataCache::Core::FlushFile(const FilePtr& file, FlushMode mode) {
  if (mode == FlushMode::kDurableSoon) counters.syncs.fetch_add(1, std::memory_order_relaxed);
  if (!file->flush_mu.LockUnlessCancelled()) return CancelledError();
  TurnLock flush_lock(file->flush_mu, kAlreadyLocked);
  if (!BeginFlush(*file, mode)) return {};
  return EndFlush(file, StoreFlushing(*file, mode));
}

// The block behind the last full one is being filled, and counts as young. Other bytes go along once they are
// old.
void DataCache::Core::TakeFullBlocks(File& file) {
  const std::vector<Range> runs = file.dirty.FullBlocks(layout.block_size);
  if (runs.empty()) return;
  for (const Range& run : runs) file.dirty.Remove(run.begin, run.end, &file.flushing);
  const Range young{runs.back().end, runs.back().end + layout.block_size};
  const SteadyTime now = clock.Steady();
  if (now - file.oldest >= options.flush_age) {
    file.dirty.Remove(0, young.begin, &file.flushing);
    file.dirty.Remove(young.end, ~uint64_t{0}, &file.flushing);
  }
  if (file.dirty.begin() >= young.begin && file.dirty.end() <= young.end) file.oldest = now;
}

// Moves what is to be stored to `flushing`; false if there is nothing. flush_mu is held until EndFlush.
bool DataCache::Core::BeginFlush(File& file, FlushMode mode) {
  MutexLock lock(file.mu);
  if (mode == FlushMode::kFullBlocks) {
    TakeFullBlocks(file);
  } else {
    std::swap(file.dirty, file.flushing);
  }
  file.waiting = file.dirty.bytes();
  if (file.flushing.empty()) return false;
  counters.flushing_bytes += file.flushing.bytes();
  return true;
}

// How it went: what is not stored goes back.
Status DataCache::Core::EndFlush(const FilePtr& file, Status s) {
  counters.flushes.fetch_add(1, std::memory_order_relaxed);
  const bool cancelled = !s.ok() && !IsOutOfSpace(s.code()) && IsCancelled();  // the background takes over
  MutexLock lock(file->mu);
  counters.flushing_bytes -= file->flushing.bytes();  // nothing, if all went well
  if (s.code() == Code::kNotFound || file->forgotten) {
    file->flushing.Clear();  // the inode has been deleted
    if (file->dirty.empty()) index.Clean(file->inode);
    return {};
  }
  const bool overtaken = s.code() == Code::kBusy;  // others have changed the file: that is no failure
  if (!overtaken && !cancelled) file->refused = IsOutOfSpace(s.code()) ? s.code() : Code::kOk;
  if (s.ok()) {
    file->failures = 0;
    if (file->dirty.empty()) index.Clean(file->inode);
    return {};
  }
  file->dirty.InsertUnder(&file->flushing);
  file->waiting = file->dirty.bytes();
  if (overtaken || cancelled) {
    Schedule(file, clock.Steady());
    return s;
  }
  counters.flush_failures.fetch_add(1, std::memory_order_relaxed);
  const uint32_t doublings = std::min(file->failures++, kRetryDoublings);
  Schedule(file, clock.Steady() + kRetryFirst * (1 << doublings));
  budget.FlushFailed(s);
  return s;
}

Status DataCache::Core::StoreFlushing(File& file, FlushMode mode) {
  for (int i = 0; i < kMostMerges; ++i) {
    Stored stored{.file = &file};
    ASSIGN_OR_RETURN(const bool small, SmallFile(file, &stored));
    if (!small) break;
    std::vector<Stored> one;
    one.push_back(std::move(stored));
    Status s = Commit(std::move(one)).front();
    if (s.code() != Code::kBusy) return s;
    if (i + 1 == kMostMerges) return StoreInline(file);  // others write all the time: beside theirs
  }
  const bool stages = mode == FlushMode::kDurableSoon || mode == FlushMode::kNoObjects;
  if (stages && MayStage(file.being_stored().bytes())) return StoreInline(file);
  return mode == FlushMode::kNoObjects ? outage.last_error() : StoreObjects(file);
}

// If the file, with what is now added, is small enough to live in the metadata, a record of all its content.
Result<bool> DataCache::Core::SmallFile(const File& file, Stored* stored) {
  if (file.being_stored().end() > options.inline_max) return false;
  ASSIGN_OR_RETURN(const auto records, index.Records(file.inode, 0, options.inline_max + 1));
  uint64_t end = file.being_stored().end();
  for (const auto& r : records) {
    if (r.in_object() || r.end() > options.inline_max) return false;
    // Damaged content must not be given a new, right, checksum.
    if (r.is_inline() && Crc32c(r.inline_data) != r.inline_crc) return false;
    end = std::max(end, r.end());
  }
  std::string content(end, '\0');
  for (const Piece& p : Resolve(records, 0, end)) {
    if (p.record < 0) continue;
    const auto& r = records[static_cast<size_t>(p.record)];
    if (r.is_inline())
      std::memcpy(content.data() + p.offset, r.inline_data.data() + (p.offset - r.offset), p.len);
  }
  for (const Segment& s : file.being_stored().Collect(0, end)) {
    if (s.bytes.is_zero()) {
      std::memset(content.data() + s.offset, 0, s.bytes.size);
    } else {
      std::memcpy(content.data() + s.offset, s.bytes.data(), s.bytes.size);
    }
  }
  stored->done.push_back({0, end});
  stored->records.push_back(InlineRecord(0, std::move(content)));
  stored->made_of = meta::MarkOf(records);
  return true;
}

meta::ChunkRecord DataCache::Core::ZeroRecord(Range range) {
  meta::ChunkRecord r;
  r.offset = range.begin;
  r.len = range.size();
  return r;
}

Status DataCache::Core::StoreInline(File& file) {
  constexpr uint64_t kAll = ~uint64_t{0};
  std::vector<meta::ChunkRecord> records;
  std::vector<Range> done;
  auto add = [&](meta::ChunkRecord record, Range range) CURVEFS_REQUIRES(file.flush_mu) -> Status {
    records.push_back(std::move(record));
    done.push_back(range);
    if (records.size() < kMaxRecordsPerAppend) return {};
    return CommitRecords(file, std::exchange(records, {}), std::exchange(done, {}));
  };
  const auto zeros = CutAt(file.being_stored().Runs(0, kAll, true), layout.chunk_size, layout.chunk_size);
  for (const Range& part : zeros) RETURN_IF_ERROR(add(ZeroRecord(part), part));
  for (const Range& part :
       CutAt(file.being_stored().Runs(0, kAll, false), layout.chunk_size, kMaxInlineRecord)) {
    std::string bytes = Joined(file.being_stored().Collect(part.begin, part.end), part.size());
    RETURN_IF_ERROR(add(InlineRecord(part.begin, std::move(bytes)), part));
  }
  return CommitRecords(file, std::move(records), std::move(done));
}

// Stores planned objects, several at once, and meanwhile commits those before which none is missing. Returns
// how many it has: fewer than all if the store is too slow for several at once. The others do not stay.
Result<size_t> DataCache::Core::PutAndCommit(File& file, std::span<const PlannedObject> plan) {
  ASSIGN_OR_RETURN(const ObjectId chunk, index.NewChunks(static_cast<uint32_t>(plan.size())));
  struct Upload {
    BufferList bytes;
    SteadyTime began;
    Result<std::vector<meta::ChunkRecord>> records;
    std::atomic<bool> stored{false};  // publishes the others
  };
  std::vector<Upload> uploads(plan.size());
  for (size_t i = 0; i < plan.size(); ++i) {
    for (const Range& part : plan[i].parts)
      std::ranges::move(BytesOf(file.being_stored().Collect(part.begin, part.end)),
                        std::back_inserter(uploads[i].bytes));
  }
  std::atomic<bool> stop{false};
  const auto put = [&](size_t i) {
    if (stop) return;
    Upload& u = uploads[i];
    u.began = clock.Steady();
    u.records = PutObject(file.inode, plan[i], std::exchange(u.bytes, {}), ObjectId(chunk.value + i), 0);
    (u.records ? u.stored : stop) = true;
  };
  size_t next = 0;  // those before it have been given to Commit
  Status failure;
  const auto commit = [&](size_t at_least) {
    file.flush_mu.AssertHeld();
    size_t end = next;
    while (end < plan.size() && uploads[end].stored) ++end;
    if (!failure.ok() || end - next < at_least) return;
    const bool late = plan.size() > 1 && clock.Steady() - uploads[next].began > options.named_within;
    std::vector<meta::ChunkRecord> records;
    std::vector<Range> done;
    for (; !late && next < end; ++next) {
      std::ranges::move(*uploads[next].records, std::back_inserter(records));
      std::ranges::copy(plan[next].parts, std::back_inserter(done));
    }
    failure = CommitRecords(file, std::move(records), std::move(done));
    if (late || !failure.ok()) stop = true;
  };
  putters.Run(plan.size(), put, [&] { commit(kObjectsPerAppend); });
  if (!stop || plan.size() > kObjectsPerAppend) commit(1);  // few go all or none: they may be one append
  std::vector<meta::ChunkRecord> unnamed;
  for (const Upload& u : std::span(uploads).subspan(next)) {
    if (u.stored) unnamed.push_back(u.records->front());
    if (!u.records && failure.ok()) failure = u.records.error();
  }
  DeleteObjects(unnamed);
  RETURN_IF_ERROR(failure);
  return next;
}

Status DataCache::Core::StoreObjects(File& file) {
  constexpr uint64_t kAll = ~uint64_t{0};
  const auto zeros = CutAt(file.being_stored().Runs(0, kAll, true), layout.chunk_size, layout.chunk_size);
  const auto plan = PlanObjects(layout, file.being_stored().Runs(0, kAll, false));
  for (size_t i = 0; i < zeros.size(); i += kMaxRecordsPerAppend) {
    const std::vector<Range> part(
        zeros.begin() + static_cast<ptrdiff_t>(i),
        zeros.begin() + static_cast<ptrdiff_t>(std::min(zeros.size(), i + kMaxRecordsPerAppend)));
    std::vector<meta::ChunkRecord> records;
    for (const Range& range : part) records.push_back(ZeroRecord(range));
    RETURN_IF_ERROR(CommitRecords(file, std::move(records), part));
  }
  size_t together = kMaxObjectsPerRound;
  for (size_t first = 0; first < plan.size();) {
    size_t last = first, records_planned = 0;
    while (last < plan.size() && last - first < together &&
           (last == first || records_planned + plan[last].parts.size() <= kMaxRecordsPerAppend)) {
      records_planned += plan[last++].parts.size();
    }
    ASSIGN_OR_RETURN(const size_t committed,
                     PutAndCommit(file, std::span(plan).subspan(first, last - first)));
    first += committed;
    if (first < last) together = 1;
  }
  return {};
}

Status DataCache::Core::CommitRecords(File& file, std::vector<meta::ChunkRecord> records,
                                      std::vector<Range> done) {
  if (records.empty()) return {};
  std::vector<Stored> stored;
  stored.push_back({&file, std::move(records), std::move(done)});
  return Commit(std::move(stored)).front();
}

// Commits records of several files, which may share objects, and lets go of what they store. Objects that
// then nobody names are deleted.
std::vector<Status> DataCache::Core::Commit(std::vector<Stored> stored) {
  std::vector<Status> statuses(stored.size(), Status(Code::kNotFound));
  std::vector<std::vector<meta::ChunkRecord>> objects_put(stored.size());
  std::vector<ChunkIndex::FileRecords> files;
  std::vector<size_t> places;  // of files[i], in `stored`
  uint64_t inline_records = 0;
  for (size_t i = 0; i < stored.size(); ++i) {
    auto& records = stored[i].records;
    std::ranges::copy_if(records, std::back_inserter(objects_put[i]), &meta::ChunkRecord::in_object);
    File& file = *stored[i].file;
    {
      MutexLock lock(file.mu);
      if (file.forgotten) continue;
    }
    const auto version = index.MayAppend(file.inode);
    if (!version) {
      if (version.error().code() == Code::kNotFound) {  // the rest of it, too; what comes from now on counts
        MutexLock lock(file.mu);
        file.dirty.Clear();
        file.waiting = 0;
        index.Clean(file.inode);
      }
      statuses[i] = version.error();
      continue;
    }
    inline_records += static_cast<uint64_t>(std::ranges::count_if(records, &meta::ChunkRecord::is_inline));
    std::ranges::sort(records, {}, &meta::ChunkRecord::offset);  // the last one's end raises the length
    files.push_back({file.inode, std::move(records), stored[i].made_of, *version});
    places.push_back(i);
  }
  Status failure;
  if (!files.empty()) {
    auto appended = index.Append(std::move(files));
    if (!appended) failure = appended.error();
    for (size_t k = 0; k < places.size(); ++k) {
      if (!appended) {
        statuses[places[k]] = failure;
      } else if (!(*appended)[k]) {
        statuses[places[k]] = (*appended)[k].error();
      } else {
        statuses[places[k]] = {};
        DiscardDirty(stored[places[k]], *(*appended)[k]);
      }
    }
    if (failure.ok()) counters.inline_records.fetch_add(inline_records, std::memory_order_relaxed);
  }
  // With an unknown outcome the records may be there: then the objects stay, for fsck to judge.
  if (MayHaveHappened(failure.code())) return statuses;
  std::set<ObjectId> named;
  for (size_t i = 0; i < stored.size(); ++i) {
    if (!statuses[i].ok()) continue;
    for (const auto& r : objects_put[i]) named.insert(r.chunk_id);
  }
  for (size_t i = 0; i < stored.size(); ++i) {
    if (statuses[i].ok()) continue;
    std::erase_if(objects_put[i], [&](const auto& r) { return !named.insert(r.chunk_id).second; });
    DeleteObjects(objects_put[i]);
  }
  return statuses;
}

// The records are committed.
void DataCache::Core::DiscardDirty(const Stored& stored, const std::vector<ChunkLoad>& loads) {
  File& file = *stored.file;
  {
    MutexLock lock(file.mu);
    const uint64_t before = file.flushing.bytes();
    for (const Range& range : stored.done) file.flushing.Remove(range.begin, range.end, nullptr);
    counters.flushing_bytes -= before - file.flushing.bytes();
  }
  ConsiderCompaction(file.inode, loads);
}

}  // namespace curvefs::data
