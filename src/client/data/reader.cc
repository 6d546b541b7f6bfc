#include "client/data/reader.h"

#include <algorithm>
#include <utility>

#include "client/data/extents.h"
#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"

namespace curvefs::data {
namespace {

// The largest gap between the inode ids of consecutive files. Directories and inline files use ids too.
constexpr uint64_t kNextFileWithin = 4;
constexpr uint64_t kFilesInOrderFrom = 4;  // The files of one pack that must be read in order.
constexpr uint64_t kPacksAhead = 4;
constexpr int kMaxReadAttempts = 5;
// Read-ahead ramps up faster by the factor by which the latency of the store exceeds this.
constexpr Duration kNearbyLatency = std::chrono::milliseconds(15);
// The polling interval for an object that another client has yet to upload doubles between these bounds.
constexpr Duration kFirstPoll = std::chrono::milliseconds(10);
constexpr Duration kMaxPoll = std::chrono::milliseconds(500);
// An object that is still incomplete after this time is damaged.
constexpr Duration kPartialObjectTimeout = std::chrono::seconds(10);
// The kernel repeats a failed read-ahead at once as a synchronous read, which must not wait again.
constexpr Duration kKernelRetry = std::chrono::milliseconds(500);

std::vector<Range> GapsOf(const std::vector<Segment>& segments, Range range) {
  std::vector<Range> gaps;
  uint64_t at = range.begin;
  for (const auto& s : segments) {
    if (s.offset > at) gaps.push_back({at, s.offset});
    at = s.end();
  }
  if (at < range.end) gaps.push_back({at, range.end});
  return gaps;
}

// Fills the gaps of `segments` within `range` from `map`.
void AddUnder(const DirtyMap& map, Range range, std::vector<Segment>* segments) {
  if (map.empty()) return;
  std::vector<Segment> more;
  for (const Range& gap : GapsOf(*segments, range)) {
    for (Segment& s : map.Collect(gap.begin, gap.end)) more.push_back(std::move(s));
  }
  if (more.empty()) return;
  std::ranges::move(more, std::back_inserter(*segments));
  std::ranges::sort(*segments, {}, &Segment::offset);
}

// Returns true if the error could come from an object that has been deleted, or whose upload has not
// finished.
bool IsMissing(const Status& s) {
  return s.code() == Code::kStale || s.code() == Code::kCorrupt;
}

}  // namespace

// Returns the uncommitted data in `range`, ordered by offset.
std::vector<Segment> Reader::CollectDirty(InodeId inode, Range range) const {
  const FilePtr file = files_.Find(inode);
  if (file == nullptr) return {};
  MutexLock lock(file->mu);
  if (range.begin >= file->hidden_from) return {};
  range.end = std::min(range.end, file->hidden_from);
  auto segments = file->dirty.Collect(range.begin, range.end);
  if (!file->withdrawn) AddUnder(file->flushing, range, &segments);
  AddUnder(file->discarding, range, &segments);
  return segments;
}

Result<BufferList> Reader::ReadOnce(const Request& request) {
  const auto [inode, range, sequential, committed] = request;
  // Read the dirty data first. Data that leaves the write cache after this point is already in the records.
  auto segments = committed ? std::vector<Segment>() : CollectDirty(inode, range);
  const auto gaps = GapsOf(segments, range);
  if (!gaps.empty()) {
    const Range hull{gaps.front().begin, gaps.back().end};
    ASSIGN_OR_RETURN(const auto records, index_.Records(inode, hull.begin, hull.size()));
    compactor_.OnRecordsRead(inode, records);
    if (options_.high_latency_store && range.begin == 0 && !records.empty())
      ReadFilesAhead(inode, records.front());
    const auto pieces = Resolve(records, hull.begin, hull.size());
    auto piece = pieces.begin();
    for (const Range& gap : gaps) {
      while (piece->end() <= gap.begin) ++piece;
      for (uint64_t at = gap.begin; at < gap.end;) {
        const uint64_t end = std::min(gap.end, piece->end());
        BufferSlice bytes = BufferSlice::Zeros(end - at);
        if (piece->record >= 0) {
          ASSIGN_OR_RETURN(bytes, io_.ReadPiece(inode, records[static_cast<size_t>(piece->record)], {at, end},
                                                sequential));
        }
        segments.push_back({at, std::move(bytes)});
        at = end;
        if (piece->end() == at) ++piece;
      }
    }
    if (gaps.size() > 1 || gaps.front() != range) std::ranges::sort(segments, {}, &Segment::offset);
  }
  BufferList list;
  list.reserve(segments.size());
  for (auto& s : segments) list.push_back(std::move(s.bytes));
  return list;
}

ReadStream::Limits Reader::ReadAheadLimits(bool foreign) const {
  ReadStream::Limits limits{options_.layout.block_size, options_.readahead_bytes,
                            options_.read_cache_bytes / 2};
  const auto& measure = foreign ? options_.foreign_latency : options_.store_latency;
  const Duration latency = measure ? measure() : Duration();
  uint64_t window = io_.read_ahead_window().BytesFor(latency);
  if (foreign) {  // The options describe the data store, which may be a local disk.
    limits.ahead_bytes = std::max(limits.ahead_bytes, kRemoteReadAheadBytes);
    window = io_.read_ahead_window().BytesFor(
        latency, limits.ahead_bytes,
        std::min(kRemoteAheadThreads * kBlockSize, options_.read_cache_bytes / 4 * 3));
  }
  if (window <= limits.ahead_bytes) return limits;
  limits.acceleration = std::max<uint64_t>(1, static_cast<uint64_t>(latency / kNearbyLatency));
  limits.ahead_bytes = window;
  limits.shared_bytes = std::max(limits.shared_bytes, window);
  return limits;
}

// Updates the access pattern and starts the read-ahead. Returns true if the objects under `range` are worth
// reading whole.
bool Reader::Prefetch(InodeId inode, Range range, uint64_t length, ReadStream* stream) {
  if (stream == nullptr || range.size() == length) return false;
  ReadStream::Limits limits = ReadAheadLimits(stream->foreign);
  // With a disk cache, a wrong guess costs at most one download of the file.
  if (length <= options_.disk_cache_bytes / 2)
    limits.loading_bytes = std::max(length / 32, 4 * limits.block_bytes);
  const auto advice = stream->RecordRead(
      range, streamed_bytes_.fetch_add(range.size()),
      access_pattern_.RecordRead(range, std::min(length, options_.layout.block_size)), limits);
  for (const Range& ahead : advice.fetch) {
    if (ahead.begin < length) ReadAhead(inode, {ahead.begin, std::min(ahead.end, length)}, *stream);
    if (ahead.end > length) stream->RetryPrefetchFrom(length);  // The file may grow.
  }
  return advice.whole_objects;
}

Result<BufferList> Reader::Read(InodeId inode, uint64_t offset, size_t n, uint64_t length,
                                ReadStream* stream) {
  if (offset >= length || n == 0) return BufferList{};
  const Range range{offset, offset + std::min<uint64_t>(n, length - offset)};
  Result<BufferList> result = ReadRange({inode, range, Prefetch(inode, range, length, stream)});
  if (result) counters_.read_bytes.fetch_add(range.size(), std::memory_order_relaxed);
  return result;
}

Result<BufferList> Reader::ReadRange(const Request& request) {
  // Compaction can delete an object after its record was looked up, and a volume can then reuse its space. A
  // new lookup finds other records with the same data.
  Result<BufferList> result = ReadOnce(request);
  for (int attempt = 1; attempt < kMaxReadAttempts && !result && IsMissing(result.error()); ++attempt)
    result = ReadOnce(request);
  if (!result && options_.locate_pending_uploads && IsMissing(result.error()))
    result = WaitForUploads(request);
  if (result || result.error().code() != Code::kStale) return result;
  return Fail(Code::kIo,
              fmt::format("failed to read inode {}: {}; restore the object from a backup, or delete the file",
                          request.inode, result.error().message()));
}

// Retries the read for as long as the missing objects may still be in another client's write-back cache.
Result<BufferList> Reader::WaitForUploads(const Request& request) {
  const InodeId inode = request.inode;
  AboutToBlock();
  const SteadyTime began = clock_.Steady();
  bool repeated;
  {
    MutexLock lock(mu_);
    std::erase_if(wait_timed_out_, [&](const auto& entry) { return began - entry.second > kKernelRetry; });
    repeated = wait_timed_out_.contains(inode);
  }
  for (Duration pause = kFirstPoll;; pause = std::min(2 * pause, kMaxPoll)) {
    const std::string where = options_.locate_pending_uploads();
    // Read after locating, because the upload may have finished meanwhile. The records are looked up again,
    // because they may have changed.
    auto result = ReadOnce(request);
    if (result || !IsMissing(result.error()) || where.empty()) return result;
    const bool partial = result.error().code() == Code::kCorrupt;
    const Duration timeout = partial ? std::min(kPartialObjectTimeout, options_.upload_wait_timeout)
                                     : options_.upload_wait_timeout;
    if (repeated || clock_.Steady() - began >= timeout) {
      if (!repeated) {
        MutexLock lock(mu_);
        wait_timed_out_[inode] = clock_.Steady();
      }
      if (partial) return result;
      return Fail(Code::kIo,
                  fmt::format("failed to read inode {}: {}; it may be waiting for its upload on {}; "
                              "retry after the upload has finished",
                              inode, result.error().message(), where));
    }
    if (IsCancelled()) return Fail(CancelledError());
    SleepFor(pause);
  }
}

// Prefetches the objects under `range`.
void Reader::ReadAhead(InodeId inode, Range range, ReadStream& stream) {
  auto records = index_.Records(inode, range.begin, range.size());
  if (!records) return;  // The read itself will report the error.
  for (const Piece& p : Resolve(*records, range.begin, range.size())) {
    if (p.record < 0) continue;
    const auto& r = (*records)[static_cast<size_t>(p.record)];
    if (r.is_foreign() && options_.foreign_latency) {
      stream.foreign = true;
      for (const ObjectRef& block : ForeignBlocks(inode, r, {p.offset, p.end()})) {
        if (!io_.read_cache().Prefetch(block)) return stream.RetryPrefetchFrom(p.offset);
      }
    }
    if (r.in_object() && !IsPackedFile(options_.layout, r) &&
        !io_.read_cache().Prefetch(RefOf(index_.fs(), inode, r)))
      return stream.RetryPrefetchFrom(p.offset);
  }
}

// An application that reads small files in creation order will need the packs that were written next. Their
// names are unknown, but inode ids increase, so this looks ahead by multiples of the number of files that
// were read from the previous pack.
void Reader::ReadFilesAhead(InodeId inode, const meta::ChunkRecord& first) {
  if (!IsInPack(options_.layout, first)) return;
  const bool in_order = inode.value - file_scan_.last.exchange(inode.value) <= kNextFileWithin;
  const bool same_object = file_scan_.object.exchange(first.object_id.value) == first.object_id.value;
  if (in_order && same_object) return (void)file_scan_.missing.fetch_sub(static_cast<int64_t>(first.len));
  const bool read_most =
      file_scan_.missing.exchange(static_cast<int64_t>(first.object_size / 3 * 2 - first.len)) <= 0;
  const uint64_t files = inode.value - file_scan_.first.exchange(inode.value);
  if (!in_order || !read_most || files < kFilesInOrderFrom) return;
  // Prefetched objects must not be evicted before they are used.
  for (uint64_t i = 1; i <= std::min(kPacksAhead, options_.read_cache_bytes / options_.layout.block_size / 4);
       ++i) {
    const InodeId later(inode.value + i * files + files / 2);
    if (PartitionOf(later) != PartitionOf(inode)) return;
    const auto records = index_.Records(later, 0, 1);
    if (records && !records->empty()) io_.PrefetchPack(later, records->front());
  }
}

Result<uint64_t> Reader::Seek(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes,
                              bool data) {
  if (offset >= length) return Fail(Code::kNoSuchExtent);
  // The window doubles, so that both a small file and a hole of a terabyte are fast.
  uint64_t window = options_.layout.chunk_size;
  const auto round_down = [unit_bytes](uint64_t at) { return at - at % unit_bytes; };
  uint64_t hole = round_down(offset);  // The start of the first unit in which no data has been found yet.
  for (uint64_t at = hole; at < length;) {
    const Range range{at, at + std::min(window, length - at)};
    const auto dirty = CollectDirty(inode, range);
    ASSIGN_OR_RETURN(const auto records, index_.Records(inode, range.begin, range.size()));
    auto is_data = [&](const Piece& p) {
      if (p.record < 0) return false;
      const auto& r = records[static_cast<size_t>(p.record)];
      return !r.is_zeros();
    };
    std::vector<std::pair<Range, bool>> runs;
    for (const Segment& s : dirty) runs.push_back({{s.offset, s.end()}, !s.bytes.is_zero()});
    for (const Range& gap : GapsOf(dirty, range)) {
      for (const Piece& p : Resolve(records, gap.begin, gap.size()))
        runs.push_back({{p.offset, p.end()}, is_data(p)});
    }
    std::ranges::sort(runs, {}, [](const auto& run) { return run.first.begin; });
    for (const auto& [run, holds] : runs) {
      if (holds && data) return std::max(offset, round_down(run.begin));
      if (holds) hole = round_down(run.end + unit_bytes - 1);
      if (!holds && !data && std::min(hole + unit_bytes, length) <= run.end)
        return std::clamp(hole, offset, length);
    }
    at = range.end;
    if (records.size() < kRecordLimitPerChunk) window *= 2;
  }
  if (data) return Fail(Code::kNoSuchExtent);
  return length;
}

}  // namespace curvefs::data
