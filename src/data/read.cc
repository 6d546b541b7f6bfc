// Reading: dirty bytes first, then what the records say.
#include <algorithm>
#include <thread>
#include <utility>

#include "base/blocking.h"
#include "base/crc32c.h"
#include "data/core.h"

namespace curvefs::data {
namespace {

constexpr uint64_t kReadWhole = 128 << 10;  // objects up to this size are read whole, and cached
constexpr uint64_t kNextFileWithin = 4;     // inode ids: directories, and files without objects, lie between
constexpr uint64_t kFilesInOrderFrom = 4;   // of one object
constexpr uint64_t kSharedAhead = 4;        // objects
// What a request costs, in bytes that could be read in its time.
constexpr uint64_t kFarRequest = 512 << 10, kNearRequest = 128 << 10;
constexpr int kMaxAttempts = 5;
constexpr Duration kFirstLook =
    std::chrono::milliseconds(10);  // for an object that is to come; doubled up to
constexpr Duration kLastLook = std::chrono::milliseconds(500);
constexpr Duration kHalfThere = std::chrono::seconds(10);  // for so long an object may be half written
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

// Fills what `segments` leaves open in `range` from `map`.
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

// A missing object must not be taken for a missing inode. kStale: look the records up again.
Status MissingObject(const Status& s) {
  return s.code() == Code::kNotFound ? Status(Code::kStale, s.message()) : s;
}

// Whether that is how an object looks which is not in the store yet, or not whole.
bool IsMissing(const Status& s) {
  return s.code() == Code::kStale || s.code() == Code::kCorrupt;
}

// Whether it looks like a part of an object that small files share.
bool IsShared(const Layout& layout, const meta::ChunkRecord& r) {
  return r.in_object() && r.len > 0 && r.len < r.object_size && r.len <= PackBelow(layout);
}

// The rest of its object is other files', most likely.
bool IsPackedFile(const Layout& layout, const meta::ChunkRecord& r) {
  return r.offset == 0 && IsShared(layout, r);
}

ObjectRef RefOf(const object::ObjectName& name, const meta::ChunkRecord& r) {
  return {name, r.digest, r.object_size};
}

}  // namespace

std::vector<Segment> DataCache::Core::NotYetStored(InodeId inode, Range range) const {
  const FilePtr file = Find(inode);
  if (file == nullptr) return {};
  MutexLock lock(file->mu);
  auto segments = file->dirty.Collect(range.begin, range.end);
  AddUnder(file->flushing, range, &segments);
  AddUnder(file->leaving, range, &segments);
  return segments;
}

// The bytes `range` of the file, which lie within the record.
Result<BufferSlice> DataCache::Core::ReadPiece(InodeId inode, const meta::ChunkRecord& r, Range range,
                                               bool whole_objects) {
  const size_t n = range.size();
  if (r.is_inline()) {
    if (options.encrypted) {
      return Fail(Code::kCorrupt,
                  "inode " + std::to_string(inode.value) + " has unencrypted data at offset " +
                      std::to_string(r.offset) +
                      " in an encrypted file system, so it may be forged; restore the file from a backup");
    }
    if (r.inline_data.size() != r.len || Crc32c(r.inline_data) != r.inline_crc) {
      return Fail(Code::kCorrupt,
                  "inode " + std::to_string(inode.value) + ": the bytes kept in the metadata for offset " +
                      std::to_string(r.offset) + " have a wrong checksum; restore the file from a backup");
    }
    return BufferSlice::CopyOf(std::string_view(r.inline_data).substr(range.begin - r.offset, n));
  }
  if (!r.in_object()) return BufferSlice::Zeros(n);

  const object::ObjectName name = NameOf(r);
  const uint64_t at = r.object_offset + (range.begin - r.offset);
  if (auto bytes = read_cache.Find(name, whole_objects); bytes != nullptr && at + n <= bytes->size()) {
    counters.read_hits.fetch_add(1, std::memory_order_relaxed);
    if (whole_objects && at + n == r.object_size) read_cache.PassedBy(name);
    return BufferSlice{std::move(bytes), at, n};
  }
  counters.read_misses.fetch_add(1, std::memory_order_relaxed);
  // Files that were stored together are often read together.
  const bool together = options.far_objects && IsShared(layout, r) && read_cache.IsReadWith(name, inode);
  const bool whole_object =
      (whole_objects && !IsPackedFile(layout, r)) || r.object_size <= kReadWhole || together;
  if (options.far_objects || whole_objects || n > kReadWhole) AboutToBlock();
  if (whole_object) {
    auto whole = read_cache.Get(RefOf(name, r));
    // Damage elsewhere in the object, in another file's content perhaps, does no harm to this piece.
    if (!whole && whole.error().code() != Code::kCorrupt) return Fail(MissingObject(whole.error()));
    if (whole) {
      auto bytes = *std::move(whole);
      if (whole_objects && at + n == r.object_size) read_cache.PassedBy(name);
      if (at + n <= bytes->size()) return BufferSlice{std::move(bytes), at, n};
    }
  } else if (options.far_objects && IsPackedFile(layout, r) && n < r.len &&
             (whole_objects || r.len <= kReadWhole)) {
    auto part = read_cache.Get({name, r.digest, r.len, r.object_offset});
    if (part) return BufferSlice{*std::move(part), range.begin, n};
    if (part.error().code() != Code::kCorrupt) return Fail(MissingObject(part.error()));
  }
  if (!whole_object && n <= kReadWhole)
    read_cache.NotePart(RefOf(name, r), options.far_objects ? kFarRequest : kNearRequest);
  BufferSlice slice{Buffer::Make(n), 0, n};
  if (Status s = objects.Read(name, r.digest, at, slice.buffer->data(), n); !s.ok()) {
    if (s.code() == Code::kCorrupt)
      return Fail(s.code(), "inode " + std::to_string(inode.value) + ": " + s.message());
    return Fail(MissingObject(s));
  }
  return slice;
}

Result<BufferList> DataCache::Core::ReadOnce(InodeId inode, Range range, bool sequential) {
  // What is not yet stored comes first: what leaves the cache meanwhile is in the records by then.
  auto segments = NotYetStored(inode, range);
  const auto gaps = GapsOf(segments, range);
  if (!gaps.empty()) {
    const Range hull{gaps.front().begin, gaps.back().end};
    ASSIGN_OR_RETURN(const auto records, index.Records(inode, hull.begin, hull.size()));
    ConsiderTidying(inode, records);
    if (options.far_objects && range.begin == 0 && !records.empty()) ReadFilesAhead(inode, records.front());
    const auto pieces = Resolve(records, hull.begin, hull.size());
    auto piece = pieces.begin();
    for (const Range& gap : gaps) {
      while (piece->end() <= gap.begin) ++piece;
      for (uint64_t at = gap.begin; at < gap.end;) {
        const uint64_t end = std::min(gap.end, piece->end());
        BufferSlice bytes = BufferSlice::Zeros(end - at);
        if (piece->record >= 0) {
          ASSIGN_OR_RETURN(
              bytes, ReadPiece(inode, records[static_cast<size_t>(piece->record)], {at, end}, sequential));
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

// Finds out how the reader goes through the file, and asks for what it will want next. Whether there is a
// pattern, so that objects are worth reading whole.
bool DataCache::Core::Prefetch(InodeId inode, Range range, uint64_t length, ReadStream* stream) {
  if (stream == nullptr || range.size() == length) return false;
  const auto advice =
      stream->Note(range, streamed_bytes.fetch_add(range.size()),
                   read_habit.Note(range, std::min(length, layout.block_size)),
                   {layout.block_size, options.readahead_bytes, options.read_cache_bytes / 2});
  for (const Range& ahead : advice.fetch) {
    if (ahead.begin < length) ReadAhead(inode, {ahead.begin, std::min(ahead.end, length)}, *stream);
    if (ahead.end > length) stream->NotFetched(length);  // it may grow
  }
  return advice.whole_objects;
}

Result<BufferList> DataCache::Core::Read(InodeId inode, uint64_t offset, size_t n, uint64_t length,
                                         ReadStream* stream) {
  if (offset >= length || n == 0) return BufferList{};
  const Range range{offset, offset + std::min<uint64_t>(n, length - offset)};
  const bool ahead = Prefetch(inode, range, length, stream);

  // An object may be compacted away after its record was looked up: then there are new records, of the same
  // content.
  Result<BufferList> result = ReadOnce(inode, range, ahead);
  for (int attempt = 1; attempt < kMaxAttempts && !result && result.error().code() == Code::kStale; ++attempt)
    result = ReadOnce(inode, range, ahead);
  if (!result && options.elsewhere && IsMissing(result.error())) result = AwaitObjects(inode, range, ahead);
  if (result) counters.read_bytes.fetch_add(range.size(), std::memory_order_relaxed);
  if (result || result.error().code() != Code::kStale) return result;
  return Fail(Code::kIo, "inode " + std::to_string(inode.value) + ": " + result.error().message() +
                             "; the metadata names it: restore the object from a backup, or delete the file");
}

// Reads what was not in the store as soon as it is, for as long as it may still come.
Result<BufferList> DataCache::Core::AwaitObjects(InodeId inode, Range range, bool sequential) {
  AboutToBlock();
  const SteadyTime began = clock.Steady();
  bool repeated;
  {
    MutexLock lock(mu_);
    std::erase_if(await_timed_out_, [&](const auto& entry) { return began - entry.second > kKernelRetry; });
    repeated = await_timed_out_.contains(inode);
  }
  for (Duration pause = kFirstLook;; pause = std::min(2 * pause, kLastLook)) {
    const std::string where = options.elsewhere();
    // Only now: it may have come while that was asked. And the records are looked up anew, as they may have
    // changed.
    auto result = ReadOnce(inode, range, sequential);
    if (result || !IsMissing(result.error()) || where.empty()) return result;
    const bool half = result.error().code() == Code::kCorrupt;
    const Duration patience =
        half ? std::min(kHalfThere, options.elsewhere_patience) : options.elsewhere_patience;
    if (repeated || clock.Steady() - began >= patience) {
      if (!repeated) {
        MutexLock lock(mu_);
        await_timed_out_[inode] = clock.Steady();
      }
      if (half) return result;
      return Fail(Code::kIo, "inode " + std::to_string(inode.value) + ": " + result.error().message() +
                                 "; it may be waiting for its upload on " + where +
                                 ", and can be read when it is uploaded");
    }
    if (IsCancelled()) return Fail(CancelledError());
    std::this_thread::sleep_for(pause);
  }
}

// Asks for the objects under `range` in the background.
void DataCache::Core::ReadAhead(InodeId inode, Range range, ReadStream& stream) {
  auto records = index.Records(inode, range.begin, range.size());
  if (!records) return;  // the read itself will say so
  for (const Piece& p : Resolve(*records, range.begin, range.size())) {
    if (p.record < 0) continue;
    const auto& r = (*records)[static_cast<size_t>(p.record)];
    if (r.in_object() && !IsPackedFile(layout, r) && !read_cache.Prefetch(RefOf(NameOf(r), r)))
      return stream.NotFetched(p.offset);
  }
}

// Whoever reads small files in the order in which they were made will want the objects that were made next.
// Their names are not known, but inode ids rise: it looks as many files ahead as were read of the last
// object.
void DataCache::Core::ReadFilesAhead(InodeId inode, const meta::ChunkRecord& first) {
  if (!IsShared(layout, first)) return;
  const bool in_order = inode.value - file_stream.last.exchange(inode.value) <= kNextFileWithin;
  const bool same_object = file_stream.object.exchange(first.chunk_id.value) == first.chunk_id.value;
  if (in_order && same_object) return;
  const uint64_t files = inode.value - file_stream.first.exchange(inode.value);
  if (!in_order || files < kFilesInOrderFrom) return;
  // What is read ahead must stay until it is wanted.
  for (uint64_t i = 1; i <= std::min(kSharedAhead, options.read_cache_bytes / layout.block_size / 4); ++i) {
    const InodeId later(inode.value + i * files + files / 2);
    if (PartitionOf(later) != PartitionOf(inode)) return;
    const auto records = index.Records(later, 0, 1);
    if (records && !records->empty() && IsShared(layout, records->front()))
      (void)read_cache.Prefetch(RefOf(NameOf(records->front()), records->front()));
  }
}

Result<uint64_t> DataCache::Core::Seek(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes,
                                       bool data) {
  if (offset >= length) return Fail(Code::kNoSuchExtent);
  // Windows that double, so that neither a small file nor a hole of a terabyte takes long.
  uint64_t window = layout.chunk_size;
  const auto round_down = [unit_bytes](uint64_t at) { return at - at % unit_bytes; };
  uint64_t hole = round_down(offset);  // start of the first unit in which no data has been found yet
  for (uint64_t at = hole; at < length;) {
    const Range range{at, at + std::min(window, length - at)};
    const auto dirty = NotYetStored(inode, range);
    ASSIGN_OR_RETURN(const auto records, index.Records(inode, range.begin, range.size()));
    auto is_data = [&](const Piece& p) {
      if (p.record < 0) return false;
      const auto& r = records[static_cast<size_t>(p.record)];
      return r.in_object() || r.is_inline();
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
