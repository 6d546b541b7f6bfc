// Single objects: their names and records, storing them, and deleting those that nothing came to name.
#include <algorithm>
#include <utility>

#include "data/core.h"

namespace curvefs::data {

object::ObjectName DataCache::Core::NameOf(const meta::ChunkRecord& r) const {
  return {r.chunk_id, r.block, r.compaction, index.fs(), r.object_inode};
}

// A record of an object yet to be stored: all but its digest, and the place of a part.
meta::ChunkRecord DataCache::Core::NewObject(InodeId inode, uint64_t begin, uint64_t bytes,
                                             ObjectId chunk) const {
  meta::ChunkRecord r;
  r.chunk_id = chunk;
  r.block = static_cast<uint32_t>(begin % layout.chunk_size / layout.block_size);
  r.object_inode = inode;
  r.object_size = bytes;
  return r;
}

// Stores the object that the record names, and sets its digest.
Status DataCache::Core::Put(meta::ChunkRecord* record, const BufferList& bytes) {
  const object::ObjectName name = NameOf(*record);
  auto digest = objects.Put(name, bytes);
  // The existing object is not ours, so it must not be deleted below. A retry uses a new name.
  if (!digest && digest.error().code() == Code::kExists) return {Code::kIo, digest.error().message()};
  if (digest && index.durable_at_once()) {
    if (Status s = objects.Sync(std::span(&name, 1)); !s.ok()) digest = Fail(s);
  }
  if (!digest && digest.error().code() == Code::kNotFound)  // only the index says that an inode is gone
    digest = Fail(Code::kIo, "the object store has no place for " + object::DirectoryStorePath(name) + ": " +
                                 digest.error().ToString());
  if (digest || !IsCancelled()) outage.Note(digest ? Status() : digest.error());
  if (!digest) {
    // It may be there, half or whole, or yet arrive; and a store that is away is not waited for once more.
    DeleteLater(std::span(&name, 1));
    return digest.error();
  }
  record->digest = *digest;
  counters.objects_put.fetch_add(1, std::memory_order_relaxed);
  free_bytes.fetch_sub(static_cast<int64_t>(record->object_size), std::memory_order_relaxed);
  return {};
}

// Stores one object and returns the records for its parts.
Result<std::vector<meta::ChunkRecord>> DataCache::Core::PutObject(InodeId inode, const PlannedObject& plan,
                                                                  const BufferList& bytes, ObjectId chunk,
                                                                  uint32_t compaction) {
  meta::ChunkRecord r = NewObject(inode, plan.parts.front().begin, plan.bytes, chunk);
  r.compaction = compaction;
  RETURN_IF_ERROR(Put(&r, bytes));
  // Scattered writes will be compacted, and a block that was is likely to be again.
  if (options.far_objects && (plan.parts.size() > 1 || compaction > 0))
    read_cache.Keep({NameOf(r), r.digest, r.object_size}, bytes);
  std::vector<meta::ChunkRecord> records;
  records.reserve(plan.parts.size());
  for (const Range& part : plan.parts) records.push_back(TakePart(&r, part));
  return records;
}

// The record of the next part of a file in an object, whose parts lie one behind the other. `stored` goes on
// to the part behind it.
meta::ChunkRecord DataCache::Core::TakePart(meta::ChunkRecord* stored, const Range& part) {
  meta::ChunkRecord record = *stored;
  record.offset = part.begin;
  record.len = part.size();
  stored->object_offset += part.size();
  return record;
}

void DataCache::Core::DeleteObjects(const std::vector<meta::ChunkRecord>& records) {
  std::vector<object::ObjectName> names;
  for (const auto& r : records) {
    if (r.in_object() && (names.empty() || names.back() != NameOf(r))) names.push_back(NameOf(r));
  }
  if (!names.empty() && (outage.last_failed() || !objects.DeleteMany(names).ok())) DeleteLater(names);
}

void DataCache::Core::DeleteLater(std::span<const object::ObjectName> names) {
  constexpr size_t kMost = 100'000;  // gc finds the others
  MutexLock lock(mu_);
  if (delete_later_.size() < kMost) delete_later_.insert(delete_later_.end(), names.begin(), names.end());
}

void DataCache::Core::DeleteThoseOfLater() {
  std::vector<object::ObjectName> names;
  {
    MutexLock lock(mu_);
    names = std::exchange(delete_later_, {});
  }
  if (!names.empty() && !objects.DeleteMany(names).ok()) DeleteLater(names);
}

}  // namespace curvefs::data
