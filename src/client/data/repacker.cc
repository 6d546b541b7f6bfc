#include "client/data/repacker.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "common/base/format.h"

namespace curvefs::data {
namespace {

constexpr uint32_t kMaxPacksPerRun = 256;
constexpr uint64_t kMinPackBytes = 512 << 10;
constexpr size_t kMaxRecordsMoved = 1000;  // Per metadata mutation.

}  // namespace

Status Repacker::Repack() {
  std::map<ChunkKey, std::set<ObjectId>> wanted;
  for (const meta::SharedObject& object : index_.NextUnderusedPacks(kMaxPacksPerRun)) {
    for (const auto& user : object.users) wanted[{user.inode, user.chunk_index}].insert(object.object_id);
  }
  Status first;
  Batch batch;
  for (const auto& [chunk, objects] : wanted) {
    if (stopping_()) break;
    const auto [inode, chunk_index] = chunk;
    auto records =
        index_.Records(inode, chunk_index * options_.layout.chunk_size, options_.layout.chunk_size);
    if (!records && records.error().code() == Code::kNotFound) continue;
    Batch of_chunk;
    auto uses = [&of = objects](const meta::ChunkRecord& r) {
      return r.in_object() && of.contains(r.object_id);
    };
    Status s = records ? Collect(inode, *std::move(records), uses, &of_chunk) : records.error();
    if (s.ok()) s = Add(std::move(of_chunk), &batch);
    if (IsOutOfSpace(s.code())) return s;
    if (first.ok()) first = std::move(s);
  }
  if (Status s = Store(std::move(batch)); first.ok()) first = std::move(s);
  return first;
}

Status Repacker::Add(Batch more, Batch* batch, std::vector<ChunkKey>* left) {
  if (more.size == 0) return {};
  // On a nearly full store, small packs free the space for larger ones.
  const auto half_of_free = static_cast<uint64_t>(std::max<int64_t>(io_.EstimateFreeBytes(), 0) / 2);
  const uint64_t max_bytes = std::min(std::max(half_of_free, kMinPackBytes), options_.layout.block_size);
  Status s;
  if (batch->size > 0 &&
      (batch->size + more.size > max_bytes || batch->records + more.records > kMaxRecordsMoved ||
       PartitionOf(batch->chunks.front().inode) != PartitionOf(more.chunks.front().inode)))
    s = Store(std::exchange(*batch, {}), left);
  batch->size += more.size;
  batch->records += more.records;
  std::ranges::move(more.chunks, std::back_inserter(batch->chunks));
  std::ranges::move(more.bytes, std::back_inserter(batch->bytes));
  return s;
}

Status Repacker::Collect(InodeId inode, std::vector<meta::ChunkRecord> records,
                         const std::function<bool(const meta::ChunkRecord&)>& select, Batch* batch) {
  meta::ReplaceRequest replacement{.inode = inode};
  for (auto& r : records) {
    if (!select(r)) continue;
    if (batch->size + r.len > options_.layout.block_size || batch->records >= kMaxRecordsMoved) break;
    if (batch->records > 0) io_.PrefetchPack(inode, r);
    ASSIGN_OR_RETURN(auto slice, io_.ReadPiece(inode, r, {r.offset, r.end()}, false));
    batch->bytes.push_back(std::move(slice));
    meta::ChunkRecord after{.offset = r.offset, .len = r.len};
    batch->size += r.len;
    ++batch->records;
    replacement.after.push_back(std::move(after));
    replacement.before.push_back(std::move(r));
  }
  if (batch->size > 0) batch->chunks.push_back(std::move(replacement));
  return {};
}

Status Repacker::Store(Batch batch, std::vector<ChunkKey>* left) {
  if (batch.chunks.empty()) return {};
  std::vector<ChunkKey> unchanged;
  auto chunk_of = [this](const meta::ReplaceRequest& c) {
    return ChunkKey(c.inode, options_.layout.ChunkOf(c.before.front().offset));
  };
  std::ranges::transform(batch.chunks, std::back_inserter(unchanged), chunk_of);
  Status s = [&]() -> Status {
    const auto& first = batch.chunks.front();
    ASSIGN_OR_RETURN(const ObjectId object_id, index_.AllocateObjectIds(first.inode, 1));
    meta::ChunkRecord stored = io_.NewObject(first.inode, first.after.front().offset, batch.size, object_id);
    stored.compaction = 1;
    const SteadyTime began = Clock::System().Steady();
    RETURN_IF_ERROR(io_.Put(&stored, batch.bytes));
    if (Clock::System().Steady() - began > options_.max_commit_delay) {
      io_.DeleteObjects({stored});
      return {Code::kTooBig,
              fmt::format("storing a pack took longer than {}", FormatDuration(options_.max_commit_delay))};
    }
    return ReplaceRecords(std::move(batch.chunks), stored, &unchanged);
  }();
  if (left != nullptr) std::ranges::move(unchanged, std::back_inserter(*left));
  return s;
}

// Commits the new records of `moved`, whose data is concatenated in the object `stored`. On entry,
// `unchanged` lists the chunks of `moved` in the same order. Removes those that were replaced or deleted.
Status Repacker::ReplaceRecords(std::vector<meta::ReplaceRequest> moved, const meta::ChunkRecord& stored,
                                std::vector<ChunkKey>* unchanged) {
  std::vector<FilePtr> files;
  std::vector<std::unique_lock<FlushLock>> locks;
  std::vector<meta::ReplaceRequest> chunks;
  std::vector<ChunkKey> attempted, others;
  meta::ChunkRecord next = stored;
  for (size_t i = 0; i < moved.size(); ++i) {
    meta::ReplaceRequest& c = moved[i];
    for (auto& r : c.after) r = NextPartRecord(&next, {r.offset, r.end()});
    const bool locked_already = !files.empty() && files.back()->inode == c.inode;
    if (!locked_already) {
      FilePtr file = files_.FindOrCreate(c.inode);
      std::unique_lock lock(file->flush_mu, std::try_to_lock);
      files.push_back(std::move(file));
      locks.push_back(std::move(lock));
    }
    const bool locked = locks.back().owns_lock();
    (locked ? attempted : others).push_back((*unchanged)[i]);
    if (locked) chunks.push_back(std::move(c));
  }
  auto statuses = index_.Replace(std::move(chunks));
  locks.clear();
  for (FilePtr& file : files) files_.Release(std::move(file));

  if (!statuses && MayHaveHappened(statuses.error().code()))
    return statuses.error();  // The new object may be in use.
  if (!statuses || std::ranges::none_of(*statuses, &Status::ok)) {
    io_.DeleteObjects({stored});
  } else {
    counters_.compactions.fetch_add(1, std::memory_order_relaxed);
  }
  if (!statuses) return statuses.error();
  for (size_t i = 0; i < attempted.size(); ++i) {
    const Code code = (*statuses)[i].code();
    if (code != Code::kOk && code != Code::kNotFound) others.push_back(attempted[i]);
  }
  *unchanged = std::move(others);
  return {};
}

}  // namespace curvefs::data
