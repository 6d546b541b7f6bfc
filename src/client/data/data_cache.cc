#include "client/data/data_cache.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/wait_times.h"

namespace curvefs::data {
namespace {

// A write from a buffer larger than kMaxSharedBuffer is split into pieces, which bounds the budget that one
// step needs.
constexpr size_t kWritePiece = 1 << 20;
constexpr size_t kMaxSharedBuffer = 2 << 20;

// A store that keeps up frees memory sooner than this, so the limit holds in normal operation.
constexpr Duration kWaitBeforeOverdraft = std::chrono::seconds(1);
constexpr Duration kShutdownRetryInterval = std::chrono::milliseconds(100);

constexpr uint64_t kMinWriteCache = 8 << 20;  // One block being filled and one being stored.
static_assert(kMaxSharedBuffer < kMinWriteCache / 2, "a writer must wait only under memory pressure");

DataOptions ClampOptions(DataOptions o) {
  o.write_cache_bytes = std::max(o.write_cache_bytes, kMinWriteCache);
  o.inline_max = std::min<uint64_t>(o.inline_max, kMaxInlineRecord);
  o.flush_threads = std::max<uint32_t>(o.flush_threads, 1);
  o.ahead_threads = std::max<uint32_t>(o.ahead_threads, 1);
  return o;
}

}  // namespace

DataCache::DataCache(ChunkIndex& index, store::ObjectStore& objects, DataOptions options)
    : options_(ClampOptions(std::move(options))),
      io_(options_, index, objects, counters_),
      shared_{options_, index, files_, io_, counters_, clock_} {
  if (options_.reservation) {
    options_.reservation->TrackUnstored(
        [this] { return store::WriteReservation::Unstored{budget_.used(), compactor_.staged_bytes()}; });
  }
}

DataCache::~DataCache() {
  compactor_.RequestStop();  // It must not start new work while the last flushes run.
  queue_.Stop();
  if (options_.reservation) options_.reservation->TrackUnstored(nullptr);
}

// Dirty data counts as used, so that the writer gets the error now instead of a flush later.
Status DataCache::CheckSpace(uint64_t more) {
  const int64_t free = io_.EstimateFreeBytes();
  const uint64_t needed = options_.reserve_bytes + budget_.used() + more;
  if (free >= 0 && static_cast<uint64_t>(free) >= needed) return {};
  return {Code::kNoSpace,
          fmt::format("the data store has {} bytes free, but unflushed data and the reserve need {}; delete "
                      "files or add space to the store",
                      std::max<int64_t>(free, 0), needed)};
}

Status DataCache::Write(InodeId inode, uint64_t offset, BufferSlice data, const WriteOptions& write) {
  if (data.size == 0) return {Code::kInvalid, fmt::format("cannot write zero bytes to inode {}", inode)};
  if (offset > options_.layout.max_file_size() || data.size > options_.layout.max_file_size() - offset)
    return Code::kFileTooBig;
  const uint64_t stored_bytes = data.is_zero() ? 0 : data.size;
  // The kernel's writeback must not wait for a metaserver, because a lease recall may be waiting for it.
  if (!options_.reservation || (write.from_page_cache && options_.reservation->is_remote())) {
    RETURN_IF_ERROR(CheckSpace(stored_bytes));
    return WritePieces(inode, offset, data, write);
  }
  RETURN_IF_ERROR(options_.reservation->Reserve(PartitionOf(inode), stored_bytes));
  Status s = WritePieces(inode, offset, data, write);
  options_.reservation->EndReserve(stored_bytes);
  return s;
}

Status DataCache::WritePieces(InodeId inode, uint64_t offset, const BufferSlice& data,
                              const WriteOptions& write) {
  if (data.is_zero() || data.buffer->size() <= kMaxSharedBuffer) {
    RETURN_IF_ERROR(WritePiece(inode, offset, data, write));
  } else {
    for (size_t at = 0; at < data.size; at += kWritePiece) {
      BufferSlice piece = data.Sub(at, std::min(kWritePiece, data.size - at));
      RETURN_IF_ERROR(WritePiece(inode, offset + at, piece, write));
    }
  }
  counters_.written_bytes.fetch_add(data.size, std::memory_order_relaxed);
  return {};
}

Status DataCache::WritePiece(InodeId inode, uint64_t offset, const BufferSlice& data,
                             const WriteOptions& write) {
  const FilePtr file = files_.FindOrCreate(inode);
  // After a quota error, reject writes at once. After kNoSpace, accept them while memory lasts, because space
  // may be freed in time.
  if (const Code space_error = file->space_error;
      space_error == Code::kQuotaExceeded || (space_error != Code::kOk && budget_.under_pressure()))
    return {space_error, fmt::format("cannot write to inode {}: its earlier writes could not be stored; free "
                                     "some space or raise the quota",
                                     inode)};
  const uint64_t end = offset + data.size;
  bool overdraw = write.from_page_cache && budget_.overdrawn();
  std::optional<SteadyTime> overdraw_at;
  while (true) {
    uint64_t cost;
    {
      MutexLock lock(file->mu);
      if (file->forgotten) return {};  // The file was deleted while this thread waited.
      if (write.discards.value_or(file->discards) != file->discards)
        return {Code::kIo, "earlier writes to the file were lost; see the mount's log"};
      cost = file->dirty.Cost(offset, data);
      if (budget_.TryAcquire(cost, overdraw)) {
        const SteadyTime now = clock_.Steady();
        if (file->dirty.empty()) file->oldest = now;
        file->Insert(offset, data, write);
        queue_.Schedule(file, now + options_.flush_age);
        const uint64_t block = offset / options_.layout.block_size * options_.layout.block_size;
        if (end >= block + options_.layout.block_size &&
            file->dirty.Covers(block, block + options_.layout.block_size))
          queue_.ScheduleFullBlocks(file);
        if (budget_.under_pressure()) queue_.CheckBudget();
        return {};
      }
    }
    if (write.from_page_cache && !overdraw) {
      if (!overdraw_at) overdraw_at = clock_.Steady() + kWaitBeforeOverdraft;
      overdraw = !WaitForMemory(cost, /*overdraw=*/false, *overdraw_at).ok();
    } else {
      RETURN_IF_ERROR(WaitForMemory(cost, overdraw));
    }
  }
}

Status DataCache::WaitForMemory(uint64_t n, bool overdraw, SteadyTime until) {
  const WaitScope wait(WaitKind::kStore);
  counters_.waits.fetch_add(1, std::memory_order_relaxed);
  budget_.BeginWait();
  queue_.CheckBudget();
  return budget_.Wait(n, overdraw, until);
}

Status DataCache::MutateRange(InodeId inode, uint64_t offset, uint64_t len,
                              const std::function<Status()>& commit) {
  FilePtr file = files_.FindOrCreate(inode);
  const uint64_t end = len > ~uint64_t{0} - offset ? ~uint64_t{0} : offset + len;
  {
    // With the store down, a background flush would hold the lock for a whole timeout.
    constexpr Duration kFlushGrace = std::chrono::seconds(2);
    MutexLock lock(file->mu);
    if (offset < end && offset < std::max(file->dirty.end(), file->flushing.end()))
      file->cancel_flush_at = std::min(file->cancel_flush_at.load(), clock_.Steady() + kFlushGrace);
  }
  const bool locked = file->flush_mu.LockUnlessCancelled();
  file->cancel_flush_at = SteadyTime::max();
  if (!locked) {
    files_.Release(std::move(file));
    return CancelledError();
  }
  Status s;
  {
    FlushLockGuard flush_lock(file->flush_mu, std::adopt_lock);
    {
      MutexLock lock(file->mu);
      if (offset < end) file->dirty.Remove(offset, end, &file->discarding);
    }
    s = commit();
    if (const auto origins = s.ok() && offset < end ? file->origins() : nullptr)
      origins->NoteReplaced({offset, end});
    MutexLock lock(file->mu);
    if (s.ok() || file->forgotten) {
      file->discarding.Clear();
      if (file->dirty.empty()) file->space_error = Code::kOk;
    } else if (!file->discarding.empty()) {
      file->dirty.InsertUnder(&file->discarding);
      queue_.Schedule(file, clock_.Steady() + options_.flush_age);
    }
  }
  files_.Release(std::move(file));
  for (const uint64_t edge : {offset, end}) {  // An object at an edge of the range may now be mostly unused.
    if (s.ok() && edge % options_.layout.chunk_size != 0 && edge < options_.layout.max_file_size())
      compactor_.ScheduleCheck(inode, edge);
  }
  return s;
}

void DataCache::Forget(InodeId inode) {
  compactor_.Forget(inode);
  io_.read_cache().Forget(inode);
  const FilePtr file = files_.Remove(inode);
  if (file == nullptr) return;
  // A flush in progress drops its data when it sees this flag or finds that the inode is gone.
  MutexLock lock(file->mu);
  file->forgotten = true;
  file->dirty.Clear();
}

uint64_t DataCache::DirtyEnd(InodeId inode) const {
  const FilePtr file = files_.Find(inode);
  return file ? file->GetUncommitted().end : 0;
}

Status DataCache::Flush(InodeId inode, bool durable_soon) {
  FilePtr file = files_.Find(inode);
  if (file == nullptr) return {};
  const WaitScope wait(WaitKind::kStore);
  Status s = flusher_.FlushFile(file, durable_soon ? FlushMode::kDurableSoon : FlushMode::kAll);
  files_.Release(std::move(file));
  return s;
}

Status DataCache::FlushDuringMutation(const DirtyFile& locked) {
  const FilePtr file = files_.Find(locked.inode);
  if (file.get() != &locked) return {};  // The file has been deleted.
  const WaitScope wait(WaitKind::kStore);
  file->flush_mu.AssertHeld();
  return flusher_.FlushLocked(file, FlushMode::kDurableSoon);
}

Status DataCache::FlushAll() {
  const WaitScope wait(WaitKind::kStore);
  Status first;
  std::vector<FilePtr> files = files_.All();
  const CircuitBreaker::Window window(io_.breaker());
  for (const FilePtr& file : packer_.FlushSmallFiles(files, window)) {
    Status s = flusher_.FlushFile(file, window.tripped() ? FlushMode::kNoObjects : FlushMode::kAll);
    if (!s.ok() && window.tripped()) s = flusher_.FlushFile(file, FlushMode::kNoObjects);
    if (first.ok()) first = std::move(s);
    if (!first.ok() && IsCancelled()) break;
  }
  for (FilePtr& file : files) files_.Release(std::move(file));
  if (first.ok() && !window.tripped()) io_.DeleteDeferred();
  return first;
}

Status DataCache::FlushForShutdown() {
  const SteadyTime deadline = clock_.Steady() + options_.final_flush_timeout;
  const Status first = FlushAll();
  const auto store_fails = [&] { return !first.ok() && io_.breaker().last_failed(); };
  const CancellationScope scope([&] { return clock_.Steady() >= deadline && store_fails(); });
  if (!store_fails()) return first;
  while (clock_.Steady() < deadline) {
    SleepFor(kShutdownRetryInterval);
    if (FlushAll().ok()) return {};
  }
  return first;
}

std::vector<InodeId> DataCache::FlushFiles(std::span<const InodeId> inodes, bool urgent) {
  constexpr uint64_t kAlwaysStagedBytes = 16 << 10;  // An object for less costs more than the metadata log.
  constexpr Duration kUploadPatience = std::chrono::seconds(5), kStagingPatience = std::chrono::seconds(1);
  std::vector<FilePtr> files;
  uint64_t total_bytes = 0;
  for (const InodeId inode : inodes) {
    FilePtr file = files_.Find(inode);
    const uint64_t bytes = file ? file->GetUncommitted().bytes : 0;
    total_bytes += bytes;
    if (bytes > 0) files.push_back(std::move(file));
  }

  std::vector<FilePtr> left = files;
  SteadyTime deadline = clock_.Steady() + kUploadPatience;
  const CancellationScope scope([&] { return clock_.Steady() >= deadline; });
  const bool stage = (urgent || total_bytes <= kAlwaysStagedBytes) && compactor_.MayStage(total_bytes);
  if (!stage && !io_.breaker().last_failed()) {
    left = packer_.FlushSmallFiles(files, CircuitBreaker::Window(io_.breaker()));
    for (const FilePtr& file : left) ScheduleNow(file);  // The flush threads upload in parallel.
    std::erase_if(left, [&](const FilePtr& file) {
      if (file->failures > 0 || IsCancelled() || !flusher_.FlushFile(file, FlushMode::kAll).ok())
        return false;
      deadline = clock_.Steady() + kUploadPatience;
      return true;
    });
  }

  deadline = clock_.Steady() + kStagingPatience;
  std::vector<InodeId> unstored;
  for (const FilePtr& file : left) {
    if (compactor_.MayStage(file->GetUncommitted().bytes) &&
        flusher_.FlushFile(file, FlushMode::kDurableSoon).ok())
      continue;
    ScheduleNow(file);
    unstored.push_back(file->inode);
  }
  left.clear();
  for (FilePtr& file : files) files_.Release(std::move(file));
  return unstored;
}

bool DataCache::RunBetweenFlushes(InodeId inode, const std::function<bool()>& f) {
  FilePtr file = files_.FindOrCreate(inode);
  bool result = false;
  if (const std::unique_lock flush_lock(file->flush_mu, std::try_to_lock); flush_lock) result = f();
  files_.Release(std::move(file));
  return result;
}

// Does nothing if the file is waiting for a retry.
void DataCache::ScheduleNow(const FilePtr& file) {
  const SteadyTime now = clock_.Steady();
  {
    MutexLock lock(file->mu);
    if (file->dirty.empty() || file->failures > 0) return;
    file->oldest = std::min(file->oldest, now - options_.flush_age);  // Backdate the write.
  }
  queue_.Schedule(file, now);
}

void DataCache::FlushInBackground(const FilePtr& file, FlushMode mode) {
  if (mode == FlushMode::kAll && file->failures == 0 && !budget_.under_pressure()) {
    SteadyTime due;
    {
      MutexLock lock(file->mu);
      if (file->dirty.empty()) return;
      due = file->oldest + options_.flush_age;
    }
    if (due > clock_.Steady()) {  // The file was flushed and written again after it was scheduled.
      queue_.Schedule(file, due);
      return;
    }
  }
  // The error is not lost. The data stays dirty and is scheduled again, and the next caller of Flush or the
  // next writer that waits for memory gets the error.
  const CancellationScope scope([&] { return clock_.Steady() >= file->cancel_flush_at.load(); });
  (void)flusher_.FlushFile(file, mode);
}

void DataCache::FlushGroup(const std::vector<FilePtr>& group) {
  for (const FilePtr& file : packer_.FlushSmallFiles(group, CircuitBreaker::Window(io_.breaker()))) {
    if (file->failures == 0)
      FlushInBackground(file, FlushMode::kAll);  // Otherwise EndFlush has scheduled a retry.
  }
}

void DataCache::FlushClaimed(std::vector<FilePtr> group, FlushMode mode) {
  if (group.size() == 1) {
    FlushInBackground(group.front(), mode);
  } else {
    FlushGroup(group);
  }
  queue_.Unclaim(group);
  for (FilePtr& f : group) files_.Release(std::move(f));
}

}  // namespace curvefs::data
