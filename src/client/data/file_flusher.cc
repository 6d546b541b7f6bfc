#include "client/data/file_flusher.h"

#include <algorithm>
#include <atomic>
#include <cstring>
#include <set>
#include <utility>

#include "client/data/extents.h"
#include "common/base/cancellation.h"
#include "common/base/crc32c.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxRecordsPerAppend = 1000;
// The smallest batch that is committed during a flush. Each commit frees memory.
constexpr size_t kObjectsPerAppend = 8;
constexpr size_t kMaxObjectsPerRound = 128;
constexpr size_t kMaxFollowedObjects =
    64;  // A round stops growing here, because others may wait for the file.
constexpr int kMaxMergeAttempts = 4;
constexpr int kMaxPageMergeAttempts = 1000;  // Each failed attempt means that another mount has succeeded.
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

std::string JoinSegments(const std::vector<Segment>& segments, size_t n) {
  std::string bytes;
  bytes.resize_and_overwrite(n, [&](char* data, size_t) {
    CopyOut(BytesOf(segments), data);
    return n;
  });
  return bytes;
}

}  // namespace

std::vector<meta::ChunkRecord> ZeroRecords(const Layout& layout, const DirtyMap& map) {
  std::vector<meta::ChunkRecord> records;
  for (const Range& part :
       CutAt(map.Runs(0, map.end(), /*zeros=*/true), layout.chunk_size, layout.chunk_size))
    records.push_back({.offset = part.begin, .len = part.size()});
  return records;
}

Status FileFlusher::FlushFile(const FilePtr& file, FlushMode mode) {
  if (!file->flush_mu.LockUnlessCancelled()) return CancelledError();
  FlushLockGuard flush_lock(file->flush_mu, std::adopt_lock);
  return FlushLocked(file, mode);
}

Status FileFlusher::FlushLocked(const FilePtr& file, FlushMode mode) {
  if (mode == FlushMode::kDurableSoon) counters_.syncs.fetch_add(1, std::memory_order_relaxed);
  if (!BeginFlush(*file, mode)) return {};
  return EndFlush(file, StoreFlushing(*file, mode));
}

// Moves the full blocks to `flushing`, and other data too if it is old enough. The block after the last full
// one stays, because the application is still filling it.
void FileFlusher::SelectFullBlocks(DirtyFile& file) {
  const std::vector<Range> runs = file.dirty.FullBlocks(options_.layout.block_size);
  if (runs.empty()) return;
  for (const Range& run : runs) file.dirty.Remove(run.begin, run.end, &file.flushing);
  const Range young{runs.back().end, runs.back().end + options_.layout.block_size};
  const SteadyTime now = clock_.Steady();
  if (now - file.oldest >= options_.flush_age) {
    file.dirty.Remove(0, young.begin, &file.flushing);
    file.dirty.Remove(young.end, ~uint64_t{0}, &file.flushing);
  }
  if (file.dirty.begin() >= young.begin && file.dirty.end() <= young.end) file.oldest = now;
}

// Moves `block` to `flushing` if a sequential writer has completed it. Any other dirty data would have to
// wait longer for its own flush.
bool FileFlusher::SelectNextBlock(DirtyFile& file, Range block) {
  MutexLock lock(file.mu);
  if (file.withdrawn || file.forgotten || file.dirty.bytes() < block.size() ||
      file.dirty.begin() != block.begin || file.dirty.end() - file.dirty.begin() != file.dirty.bytes() ||
      !file.dirty.Runs(block.begin, block.end, /*zeros=*/true).empty())
    return false;
  file.dirty.Remove(block.begin, block.end, &file.flushing);
  file.dirty_bytes = file.dirty.bytes();
  if (file.dirty.bytes() < block.size()) file.oldest = clock_.Steady();
  if (PageOrigins* origins = file.locked_origins()) origins->NoteFlushing(block);
  counters_.flushing_bytes += block.size();
  return true;
}

bool FileFlusher::BeginFlush(DirtyFile& file, FlushMode mode) {
  MutexLock lock(file.mu);
  if (mode == FlushMode::kFullBlocks) {
    SelectFullBlocks(file);
  } else {
    std::swap(file.dirty, file.flushing);
  }
  file.dirty_bytes = file.dirty.bytes();
  if (file.flushing.empty()) return false;
  if (PageOrigins* origins = file.locked_origins(); origins != nullptr && origins->HasMappedPages()) {
    for (const Range& run : file.flushing.Runs(0, file.flushing.end(), /*zeros=*/false))
      origins->NoteFlushing(run);
  }
  counters_.flushing_bytes += file.flushing.bytes();
  return true;
}

Status FileFlusher::EndFlush(const FilePtr& file, Status s) {
  counters_.flushes.fetch_add(1, std::memory_order_relaxed);
  const bool cancelled = !s.ok() && !IsOutOfSpace(s.code()) && IsCancelled();  // A flush thread will retry.
  MutexLock lock(file->mu);
  counters_.flushing_bytes -= file->flushing.bytes();  // Zero if the flush succeeded.
  if (s.code() == Code::kNotFound && !file->forgotten) file->Refuse(Code::kNotFound);
  if (file->withdrawn.exchange(false) || file->forgotten) {
    file->flushing.Clear();
    file->failures = 0;
    return {};
  }
  const bool conflict = s.code() == Code::kBusy;  // Another client changed the file. This is not a failure.
  if (!conflict && !cancelled) file->space_error = IsOutOfSpace(s.code()) ? s.code() : Code::kOk;
  if (s.ok()) {
    file->failures = 0;
    return {};
  }
  file->dirty.InsertUnder(&file->flushing);
  file->dirty_bytes = file->dirty.bytes();
  if (conflict || cancelled) {
    queue_.Schedule(file, clock_.Steady());
    return s;
  }
  counters_.flush_failures.fetch_add(1, std::memory_order_relaxed);
  const uint32_t doublings = std::min(file->failures++, kRetryDoublings);
  queue_.Schedule(file, clock_.Steady() + kRetryFirst * (1 << doublings));
  budget_.FlushFailed(s);
  return s;
}

Status FileFlusher::StoreFlushing(DirtyFile& file, FlushMode mode) {
  for (int i = 0; i < kMaxMergeAttempts; ++i) {
    PendingCommit stored{.file = &file};
    ASSIGN_OR_RETURN(const bool small, MergeSmallFile(file, &stored));
    if (!small) break;
    Status s = CommitFile(std::move(stored));
    if (s.code() != Code::kBusy) return s;
    if (i + 1 == kMaxMergeAttempts)
      return StoreInline(file);  // Stop merging under contention, and add separate records.
  }
  const bool stages = mode == FlushMode::kDurableSoon || mode == FlushMode::kNoObjects;
  if (stages && compactor_.MayStage(file.being_stored().bytes())) return StoreInline(file);
  if (mode == FlushMode::kNoObjects) return io_.breaker().last_error();
  return StoreObjects(file, mode == FlushMode::kFullBlocks && options_.high_latency_store);
}

Result<bool> FileFlusher::MergeSmallFile(const DirtyFile& file, PendingCommit* stored) {
  if (file.being_stored().end() > options_.inline_max) return false;
  ASSIGN_OR_RETURN(const auto records, index_.Records(file.inode, 0, options_.inline_max + 1));
  uint64_t end = file.being_stored().end();
  for (const auto& r : records) {
    if (r.in_any_object() || r.end() > options_.inline_max) return false;
    // Merging would give damaged data a valid checksum.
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
  for (const Segment& s : file.being_stored().Collect(0, end)) CopyOut({s.bytes}, content.data() + s.offset);
  stored->records.push_back(InlineRecord(0, std::move(content)));
  stored->base_fingerprint = meta::FingerprintOf(records);
  return true;
}

Status FileFlusher::StoreInline(DirtyFile& file) {
  const DirtyMap& map = file.being_stored();
  std::vector<meta::ChunkRecord> records = ZeroRecords(options_.layout, map);
  for (const Range& part :
       CutAt(map.Runs(0, map.end(), /*zeros=*/false), options_.layout.chunk_size, kMaxInlineRecord))
    records.push_back(InlineRecord(part.begin, JoinSegments(map.Collect(part.begin, part.end), part.size())));
  return CommitInBatches(file, records);
}

// The records must not refer to objects, because a failure deletes only those of the current batch.
Status FileFlusher::CommitInBatches(DirtyFile& file, std::span<meta::ChunkRecord> records) {
  while (!records.empty()) {
    const auto batch = records.first(std::min(records.size(), kMaxRecordsPerAppend));
    RETURN_IF_ERROR(
        CommitFile({&file, {std::make_move_iterator(batch.begin()), std::make_move_iterator(batch.end())}}));
    records = records.subspan(batch.size());
  }
  return {};
}

// Uploads the planned objects in parallel, and commits them in order as they finish. Returns the number of
// committed objects, which is less than all if the store is too slow for parallel uploads. Deletes the
// others. With `follow_writer`, the blocks that are written meanwhile extend the plan, so that they do not
// wait for the slowest upload.
Result<size_t> FileFlusher::PutAndCommit(DirtyFile& file, std::vector<PlannedObject> plan,
                                         bool follow_writer) {
  struct Upload {
    PlannedObject object;
    ObjectId id;
    BufferList bytes;
    SteadyTime began;
    Result<std::vector<meta::ChunkRecord>> records;
    std::atomic<bool> stored{false};  // Publishes the other fields.
  };
  std::vector<Upload> uploads(std::max(plan.size(), follow_writer ? kMaxFollowedObjects : 0));
  size_t prepared = 0;
  const auto prepare = [&]() -> Status {
    file.flush_mu.AssertHeld();
    if (prepared == plan.size()) return {};
    ASSIGN_OR_RETURN(ObjectId id,
                     index_.AllocateObjectIds(file.inode, static_cast<uint32_t>(plan.size() - prepared)));
    for (; prepared < plan.size(); ++prepared, ++id.value) {
      Upload& u = uploads[prepared];
      u.object = plan[prepared];
      u.id = id;
      for (const Range& part : u.object.parts)
        std::ranges::move(BytesOf(file.being_stored().Collect(part.begin, part.end)),
                          std::back_inserter(u.bytes));
    }
    return {};
  };
  RETURN_IF_ERROR(prepare());
  std::atomic<bool> stop{false};
  const auto put = [&](size_t i) {
    if (stop) return;
    Upload& u = uploads[i];
    u.began = clock_.Steady();
    u.records = io_.PutObject(file.inode, u.object, std::exchange(u.bytes, {}), u.id, 0);
    (u.records ? u.stored : stop) = true;
  };
  size_t next = 0;  // The uploads before this index have been passed to Commit.
  Status failure;
  const auto commit = [&](size_t at_least) {
    file.flush_mu.AssertHeld();
    size_t end = next;
    while (end < plan.size() && uploads[end].stored) ++end;
    if (!failure.ok() || end - next < at_least) return;
    const bool late = plan.size() > 1 && clock_.Steady() - uploads[next].began > options_.max_commit_delay;
    std::vector<meta::ChunkRecord> records;
    for (; !late && next < end; ++next)
      std::ranges::move(*uploads[next].records, std::back_inserter(records));
    if (!records.empty()) failure = CommitFile({&file, std::move(records)});
    if (late || !failure.ok()) stop = true;
  };
  const auto follow = [&, end = file.being_stored().end()]() mutable {
    file.flush_mu.AssertHeld();
    const bool due = next < prepared && uploads[next].stored &&
                     clock_.Steady() - uploads[next].began > options_.flush_age / 2;
    commit(due ? 1 : kObjectsPerAppend);
    const uint64_t block = options_.layout.block_size;
    for (; !stop && plan.size() < uploads.size() && end % block == 0 &&
           SelectNextBlock(file, {end, end + block});
         end += block)
      plan.push_back({{{end, end + block}}, block});
    if (failure.ok()) failure = prepare();
    if (!failure.ok()) stop = true;
    return prepared;
  };
  if (follow_writer) {
    upload_pool_.RunGrowing(put, follow);
  } else {
    upload_pool_.Run(plan.size(), put, [&] { commit(kObjectsPerAppend); });
  }
  // A small plan is committed completely or not at all, because it may hold a single O_APPEND write.
  if (!stop || plan.size() > kObjectsPerAppend) commit(1);
  std::vector<meta::ChunkRecord> unreferenced;
  for (const Upload& u : std::span(uploads).subspan(next)) {
    if (u.stored) unreferenced.push_back(u.records->front());
    if (!u.records && failure.ok()) failure = u.records.error();
  }
  io_.DeleteObjects(unreferenced);
  RETURN_IF_ERROR(failure);
  return next;
}

Status FileFlusher::StoreObjects(DirtyFile& file, bool follow_writer) {
  const DirtyMap& map = file.being_stored();
  auto zeros = ZeroRecords(options_.layout, map);
  const auto plan = PlanObjects(options_.layout, map.Runs(0, map.end(), /*zeros=*/false));
  RETURN_IF_ERROR(CommitInBatches(file, zeros));
  size_t round_objects = kMaxObjectsPerRound;
  for (size_t first = 0; first < plan.size();) {
    size_t last = first, records_planned = 0;
    while (last < plan.size() && last - first < round_objects &&
           (last == first || records_planned + plan[last].parts.size() <= kMaxRecordsPerAppend)) {
      records_planned += plan[last++].parts.size();
    }
    const auto round = std::span(plan).subspan(first, last - first);
    const bool follows = follow_writer && round.size() == plan.size() &&
                         records_planned + kMaxFollowedObjects <= kMaxRecordsPerAppend;
    ASSIGN_OR_RETURN(const size_t committed, PutAndCommit(file, {round.begin(), round.end()}, follows));
    first += committed;
    if (first < last) round_objects = 1;
  }
  // Blocks that have extended the plan remain if the store was too slow.
  return follow_writer && !map.empty() ? StoreObjects(file, false) : Status();
}

Status FileFlusher::CommitFile(PendingCommit commit) {
  PageMerger merger(*this, reader_, *commit.file, commit.records);
  if (merger.empty()) {
    std::vector<PendingCommit> stored;
    stored.push_back(std::move(commit));
    return Commit(std::move(stored)).front();
  }
  commit.merger = &merger;
  Status s = Code::kBusy;
  for (int attempt = 0; attempt < kMaxPageMergeAttempts && !IsCancelled(); ++attempt) {
    const Result<uint64_t> version = merger.Prepare();
    if (!version) {
      s = version.error();
      break;
    }
    commit.version = *version;
    if (Status committed = Commit({commit}).front(); committed.code() != Code::kStale) return committed;
  }
  std::erase_if(commit.records, [](const meta::ChunkRecord& record) { return !record.in_object(); });
  std::ranges::copy(merger.merged(), std::back_inserter(commit.records));
  io_.DeleteObjects(commit.records);
  return s;
}

std::vector<Status> FileFlusher::Commit(std::vector<PendingCommit> stored) {
  std::vector<Status> statuses(stored.size(), Status(Code::kNotFound));
  std::vector<std::vector<meta::ChunkRecord>> objects_put(stored.size());
  std::vector<std::vector<Range>> ranges(stored.size());
  std::vector<meta::AppendRequest> files, sent;  // `sent` has no records.
  std::vector<size_t> positions;                 // The index in `stored` of each entry of `files`.
  uint64_t inline_records = 0;
  for (size_t i = 0; i < stored.size(); ++i) {
    auto& records = stored[i].records;
    for (const auto& r : records) ranges[i].push_back({r.offset, r.end()});
    std::ranges::copy_if(records, std::back_inserter(objects_put[i]), &meta::ChunkRecord::in_object);
    const auto merged =
        stored[i].merger ? std::span(stored[i].merger->merged()) : std::span<const meta::ChunkRecord>();
    std::ranges::copy(merged, std::back_inserter(objects_put[i]));
    meta::AppendRequest request{.inode = stored[i].file->inode,
                                .base_fingerprint = stored[i].base_fingerprint};
    if (!stored[i].file->BeginCommit(&request)) continue;
    if (request.version) stored[i].version.reset();  // The buffer's own condition is stricter.
    if (stored[i].version) request.version = stored[i].version;
    sent.push_back(request);
    inline_records += static_cast<uint64_t>(std::ranges::count_if(records, &meta::ChunkRecord::is_inline));
    // The end of the last record determines the file's length.
    std::ranges::sort(records, {}, &meta::ChunkRecord::offset);
    std::ranges::copy(merged, std::back_inserter(records));
    request.records = std::move(records);
    files.push_back(std::move(request));
    positions.push_back(i);
  }
  const auto wanted = [&] {
    return std::ranges::none_of(positions, [&](size_t i) { return stored[i].file->withdrawn.load(); });
  };
  Status failure;
  if (!files.empty()) {
    const auto appended = index_.Append(std::move(files), wanted);
    if (!appended) failure = appended.error();
    // The other files of a pack are not at fault, so they are retried at once.
    if (failure.code() == Code::kFenced && !wanted()) failure = Code::kBusy;
    for (size_t k = 0; k < positions.size(); ++k) {
      DirtyFile& file = *stored[positions[k]].file;
      file.EndCommit(sent[k], appended && (*appended)[k] ? &*(*appended)[k] : nullptr);
      const PendingCommit& commit = stored[positions[k]];
      if (appended && commit.version && StatusOnly((*appended)[k]).code() == Code::kStale)
        return {Status(Code::kStale)};
      if (appended && commit.merger != nullptr && (*appended)[k]) commit.merger->Finish();
      statuses[positions[k]] = appended ? FinishCommit(file, ranges[positions[k]], (*appended)[k]) : failure;
    }
    if (failure.ok()) counters_.inline_records.fetch_add(inline_records, std::memory_order_relaxed);
  }
  // If the outcome is unknown, the records may exist. The objects must stay; fsck finds any that are unused.
  if (MayHaveHappened(failure.code())) return statuses;
  std::set<ObjectId> referenced;
  for (size_t i = 0; i < stored.size(); ++i) {
    if (!statuses[i].ok()) continue;
    for (const auto& r : objects_put[i]) referenced.insert(r.object_id);
  }
  for (size_t i = 0; i < stored.size(); ++i) {
    if (statuses[i].ok()) continue;
    std::erase_if(objects_put[i], [&](const auto& r) { return !referenced.insert(r.object_id).second; });
    io_.DeleteObjects(objects_put[i]);
  }
  return statuses;
}

// Frees the memory of the data whose records have been committed. Data that can never be committed would
// occupy the write cache permanently, so it is discarded, and the flush ends as for a deleted file.
Status FileFlusher::FinishCommit(DirtyFile& file, std::span<const Range> ranges,
                                 const ChunkIndex::Appended& appended) {
  {
    MutexLock lock(file.mu);
    if (!appended) {
      const Code code = appended.error().code();
      if (code != Code::kAccessDenied && code != Code::kNotPermitted && code != Code::kStale)
        return appended.error();
      ++counters_.refusals;
      file.Refuse(code);
      return Code::kNotFound;
    }
    const uint64_t before = file.flushing.bytes();
    for (const Range& range : ranges) {
      file.flushing.Remove(range.begin, range.end, nullptr);
      if (PageOrigins* origins = file.locked_origins()) origins->NoteStored(range);
    }
    counters_.flushing_bytes -= before - file.flushing.bytes();
  }
  compactor_.OnRecordsAppended(file.inode, appended->chunks);
  return {};
}

}  // namespace curvefs::data
