#include "client/data/object_io.h"

#include <algorithm>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/crc32c.h"
#include "common/base/format.h"
#include "common/base/wait_times.h"
#include "common/base/wording.h"
#include "store/foreign_store.h"

namespace curvefs::data {
namespace {

constexpr uint64_t kReadWhole = 128 << 10;  // Objects up to this size are read whole and cached.
// The latency of one request, expressed as the bytes that could be transferred in that time.
constexpr uint64_t kFarRequest = 512 << 10, kNearRequest = 128 << 10;
constexpr Duration kSpacePollInterval = std::chrono::milliseconds(100);

// Converts kNotFound to kStale, because callers must not mistake a missing object for a deleted inode.
Status MissingObject(const Status& s) {
  return s.code() == Code::kNotFound ? Status(Code::kStale, s.message()) : s;
}

}  // namespace

bool IsInPack(const Layout& layout, const meta::ChunkRecord& r) {
  return r.in_object() && r.len > 0 && r.len < r.object_size && r.len <= PackThreshold(layout);
}

bool IsPackedFile(const Layout& layout, const meta::ChunkRecord& r) {
  return r.offset == 0 && IsInPack(layout, r);
}

ObjectRef RefOf(FsId fs, InodeId file, const meta::ChunkRecord& r) {
  const store::ReadHint hint{file, r.offset, static_cast<uint32_t>(r.object_size)};
  return {{r.object_id, r.block, r.compaction, fs, r.object_inode, r.location, nullptr, hint},
          r.digest,
          r.object_size};
}

std::vector<ObjectRef> ForeignBlocks(InodeId file, const meta::ChunkRecord& r, Range range) {
  std::vector<ObjectRef> blocks;
  const uint64_t begin = r.object_offset + (range.begin - r.offset);
  for (uint64_t at = begin - begin % kBlockSize; at < begin + range.size(); at += kBlockSize) {
    store::ObjectName name = store::ForeignBlockName(r.foreign, r.object_size, at);
    name.hint = {file, r.offset, static_cast<uint32_t>(name.foreign->size)};
    blocks.push_back({.name = name, .size = name.foreign->size});
  }
  return blocks;
}

meta::ChunkRecord NextPartRecord(meta::ChunkRecord* stored, const Range& part) {
  meta::ChunkRecord record = *stored;
  record.offset = part.begin;
  record.len = part.size();
  stored->object_offset += part.size();
  return record;
}

ObjectIo::ObjectIo(const DataOptions& options, ChunkIndex& index, store::ObjectStore& objects,
                   DataCounters& counters)
    : options_(options),
      index_(index),
      objects_(objects),
      counters_(counters),
      read_ahead_window_(options.readahead_bytes,
                         std::min(options.max_readahead_bytes, options.read_cache_bytes / 4 * 3)),
      read_cache_(objects, options.read_cache_bytes, options.ahead_threads, read_ahead_window_,
                  !options.below_page_cache) {}

store::ObjectName ObjectIo::NameOf(const meta::ChunkRecord& r) const {
  return {r.object_id, r.block, r.compaction, index_.fs(), r.object_inode, r.location};
}

meta::ChunkRecord ObjectIo::NewObject(InodeId inode, uint64_t begin, uint64_t bytes,
                                      ObjectId object_id) const {
  meta::ChunkRecord r;
  r.object_id = object_id;
  r.block = static_cast<uint32_t>(begin % options_.layout.chunk_size / options_.layout.block_size);
  r.object_inode = inode;
  r.object_size = bytes;
  return r;
}

Status ObjectIo::Put(meta::ChunkRecord* record, const BufferList& bytes) {
  const store::ObjectName name = NameOf(*record);
  auto digest = objects_.Put(name, bytes);
  // The existing object is not ours, so it must not be deleted below. A retry uses a new name.
  if (!digest && digest.error().code() == Code::kExists) return {Code::kIo, digest.error().message()};
  if (digest) {
    auto location = objects_.Locate(name);
    if (!location) return {Code::kIo, location.error().message()};
    record->location = *std::move(location);
  }
  if (digest && index_.commits_durably()) {
    if (Status s = objects_.Sync(std::span(&name, 1)); !s.ok()) digest = Fail(s);
  }
  if (!digest && digest.error().code() == Code::kNotFound) {
    // To the callers, kNotFound means that the inode was deleted and that its data may be dropped.
    digest = Fail(Code::kIo, fmt::format("failed to store object {} because its location in the data store "
                                         "does not exist: {}",
                                         store::DirectoryStorePath(name), ErrorText(digest.error())));
  }
  if (digest || !IsCancelled()) breaker_.Record(StatusOnly(digest));
  if (!digest) {
    // The object may exist, in part or completely, or may still arrive. Deleting it now could block for
    // another timeout.
    DeleteLater(std::span(&name, 1));
    return digest.error();
  }
  record->digest = *digest;
  counters_.objects_put.fetch_add(1, std::memory_order_relaxed);
  free_bytes_.fetch_sub(static_cast<int64_t>(record->object_size), std::memory_order_relaxed);
  return {};
}

Result<std::vector<meta::ChunkRecord>> ObjectIo::PutObject(InodeId inode, const PlannedObject& plan,
                                                           const BufferList& bytes, ObjectId object_id,
                                                           uint32_t compaction) {
  meta::ChunkRecord r = NewObject(inode, plan.parts.front().begin, plan.bytes, object_id);
  r.compaction = compaction;
  RETURN_IF_ERROR(Put(&r, bytes));
  // Compaction will read scattered writes back, and a compacted block is likely to be compacted again.
  if (options_.high_latency_store && (plan.parts.size() > 1 || compaction > 0))
    read_cache_.Insert({NameOf(r), r.digest, r.object_size}, bytes);
  std::vector<meta::ChunkRecord> records;
  records.reserve(plan.parts.size());
  for (const Range& part : plan.parts) records.push_back(NextPartRecord(&r, part));
  return records;
}

void ObjectIo::DeleteObjects(const std::vector<meta::ChunkRecord>& records) {
  std::vector<store::ObjectName> names;
  for (const auto& r : records) {
    if (r.in_object() && (names.empty() || names.back() != NameOf(r))) names.push_back(NameOf(r));
  }
  if (!names.empty() && (breaker_.last_failed() || !objects_.DeleteMany(names).ok())) DeleteLater(names);
}

void ObjectIo::DeleteLater(std::span<const store::ObjectName> names) {
  constexpr size_t kMaxDeferred = 100'000;  // 'curvefs gc' finds the objects beyond this limit.
  MutexLock lock(mu_);
  if (deferred_deletes_.size() < kMaxDeferred)
    deferred_deletes_.insert(deferred_deletes_.end(), names.begin(), names.end());
}

void ObjectIo::DeleteDeferred() {
  std::vector<store::ObjectName> names;
  {
    MutexLock lock(mu_);
    names = std::exchange(deferred_deletes_, {});
  }
  if (!names.empty() && !objects_.DeleteMany(names).ok()) DeleteLater(names);
}

Result<BufferSlice> ObjectIo::ReadPiece(InodeId inode, const meta::ChunkRecord& r, Range range,
                                        bool sequential) {
  const size_t n = range.size();
  if (r.is_inline()) {
    if (options_.encrypted) {
      return Fail(Code::kCorrupt,
                  fmt::format("inode {} has unencrypted data at offset {} in an encrypted file system, so it "
                              "may be forged; restore the file from a backup",
                              inode, r.offset));
    }
    if (r.inline_data.size() != r.len || Crc32c(r.inline_data) != r.inline_crc) {
      return Fail(Code::kCorrupt,
                  fmt::format("inode {}: the inline data at offset {} has a wrong checksum; restore the file "
                              "from a backup",
                              inode, r.offset));
    }
    return BufferSlice::CopyOf(std::string_view(r.inline_data).substr(range.begin - r.offset, n));
  }
  if (r.is_foreign()) return ReadForeign(inode, r, range, sequential);
  return r.in_object() ? ReadObject(inode, RefOf(index_.fs(), inode, r), r, range, sequential)
                       : BufferSlice::Zeros(n);
}

Result<BufferSlice> ObjectIo::ReadForeign(InodeId inode, const meta::ChunkRecord& r, Range range,
                                          bool sequential) {
  if (!options_.foreign_latency) return Fail(Code::kNotSupported, "this client cannot read imported data");
  const uint64_t begin = r.object_offset + (range.begin - r.offset);
  BufferList parts;
  for (const ObjectRef& block : ForeignBlocks(inode, r, range)) {
    const meta::ChunkRecord whole{
        .offset = block.name.foreign->offset, .len = block.size, .object_size = block.size};
    const Range part{std::max(begin, whole.offset), std::min(begin + range.size(), whole.end())};
    ASSIGN_OR_RETURN(parts.emplace_back(), ReadObject(inode, block, whole, part, sequential));
  }
  if (parts.size() == 1) return std::move(parts.front());
  BufferSlice joined{Buffer::Make(range.size()), 0, range.size()};
  CopyOut(parts, joined.buffer->data());
  return joined;
}

Result<BufferSlice> ObjectIo::ReadObject(InodeId inode, const ObjectRef& object, const meta::ChunkRecord& r,
                                         Range range, bool sequential) {
  const size_t n = range.size();
  const store::ObjectName& name = object.name;
  const bool in_remote_pack = options_.high_latency_store && IsInPack(options_.layout, r);
  const bool remote = options_.high_latency_store || name.foreign;
  const uint64_t at = r.object_offset + (range.begin - r.offset);
  // Find waits if the object is being read ahead.
  const WaitScope wait(WaitKind::kStore);
  if (auto bytes = read_cache_.Find(name, sequential); bytes != nullptr && at + n <= bytes->size()) {
    counters_.read_hits.fetch_add(1, std::memory_order_relaxed);
    if (in_remote_pack) packs_.RecordHit(r.object_id, n);
    if (sequential && at + n == r.object_size) read_cache_.MarkConsumed(name);
    return BufferSlice{std::move(bytes), at, n};
  }
  ObjectRef part{name, r.digest, r.len, r.object_offset};
  const bool packed = part.name.hint.packed = IsPackedFile(options_.layout, r);
  const bool has_part = packed && remote && read_cache_.Contains(part);
  (has_part ? counters_.read_hits : counters_.read_misses).fetch_add(1, std::memory_order_relaxed);
  if (remote || sequential || n > kReadWhole) AboutToBlock();
  const bool may_fetch_whole = !has_part && (!packed || packs_.allows_whole_packs());
  const bool whole_object =
      may_fetch_whole && ((sequential && !packed) || r.object_size <= kReadWhole ||
                          ((in_remote_pack || (remote && n >= kReadWhole)) && read_cache_.Contains(object)) ||
                          (in_remote_pack && packs_.RecordMiss(inode, r, n)));
  if (may_fetch_whole && !whole_object && n <= (packed && remote ? store::kMinRequestCost - 1 : kReadWhole))
    read_cache_.RecordPartialRead(object, !remote  ? kNearRequest
                                          : packed ? store::kMinRequestCost
                                                   : kFarRequest);
  if (whole_object) {
    if (in_remote_pack) packs_.RecordHit(r.object_id, n);
    auto whole = read_cache_.Get(object);
    // Damage in another part of the object must not fail this read.
    if (!whole && whole.error().code() != Code::kCorrupt) return Fail(MissingObject(whole.error()));
    if (whole) {
      auto bytes = *std::move(whole);
      if (sequential && at + n == r.object_size) read_cache_.MarkConsumed(name);
      if (at + n <= bytes->size()) return BufferSlice{std::move(bytes), at, n};
    }
  } else if (packed && remote && (has_part || sequential || n == r.len || r.len <= kReadWhole)) {
    auto bytes = read_cache_.Get(part);
    if (bytes) return BufferSlice{*std::move(bytes), range.begin, n};
    if (bytes.error().code() != Code::kCorrupt) return Fail(MissingObject(bytes.error()));
  }
  BufferSlice slice{Buffer::Make(n), 0, n};
  if (Status s = objects_.Read(part.name, r.digest, at, slice.buffer->data(), n); !s.ok()) {
    if (s.code() == Code::kCorrupt) return Fail(s.code(), fmt::format("inode {}: {}", inode, s.message()));
    return Fail(MissingObject(s));
  }
  return slice;
}

void ObjectIo::PrefetchPack(InodeId inode, const meta::ChunkRecord& r) {
  if (options_.high_latency_store && IsInPack(options_.layout, r) && packs_.allows_whole_packs())
    (void)read_cache_.Prefetch(RefOf(index_.fs(), inode, r));
}

int64_t ObjectIo::EstimateFreeBytes() {
  const int64_t now = clock_.Steady().time_since_epoch().count();
  int64_t due = next_space_poll_.load(std::memory_order_relaxed);
  if (now >= due && next_space_poll_.compare_exchange_strong(due, now + kSpacePollInterval.count())) {
    if (auto space = objects_.Space()) {
      free_bytes_ = static_cast<int64_t>(std::min<uint64_t>(space->free_bytes, INT64_MAX));
    }
  }
  return free_bytes_.load(std::memory_order_relaxed);
}

}  // namespace curvefs::data
