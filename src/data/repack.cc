// Shared objects (pack.cc) of which most is no longer used: what is left moves to new ones, packed again.
#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "data/core.h"

namespace curvefs::data {
namespace {

constexpr uint32_t kMaxSparse = 256;       // objects looked at in one go
constexpr size_t kMaxRecordsMoved = 1000;  // in one change of the metadata

}  // namespace

Status DataCache::Core::Repack() {
  std::map<ChunkOfFile, std::set<ObjectId>> wanted;
  for (const meta::SharedObject& object : index.TakeSparse(kMaxSparse)) {
    for (const auto& user : object.users) wanted[{user.inode, user.chunk_index}].insert(object.chunk);
  }
  Status first;
  Moves moves;
  for (const auto& [chunk, objects] : wanted) {
    if (stopping()) break;
    const auto [inode, chunk_index] = chunk;
    auto records = index.Records(inode, chunk_index * layout.chunk_size, layout.chunk_size);
    if (!records && records.error().code() == Code::kNotFound) continue;
    Moves of_chunk;
    auto uses = [&of = objects](const meta::ChunkRecord& r) {
      return r.in_object() && of.contains(r.chunk_id);
    };
    Status s = records ? Collect(inode, *std::move(records), uses, &of_chunk) : records.error();
    if (s.ok()) s = Add(std::move(of_chunk), &moves);
    if (first.ok()) first = std::move(s);
  }
  if (Status s = Move(std::move(moves)); first.ok()) first = std::move(s);
  return first;
}

// Moves what is there already if the rest does not go into the same object.
Status DataCache::Core::Add(Moves more, Moves* moves, std::vector<ChunkOfFile>* left) {
  if (more.size == 0) return {};
  Status s;
  if (moves->size > 0 &&
      (moves->size + more.size > layout.block_size || moves->records + more.records > kMaxRecordsMoved ||
       PartitionOf(moves->chunks.front().inode) != PartitionOf(more.chunks.front().inode)))
    s = Move(std::exchange(*moves, {}), left);
  moves->size += more.size;
  moves->records += more.records;
  std::ranges::move(more.chunks, std::back_inserter(moves->chunks));
  std::ranges::move(more.bytes, std::back_inserter(moves->bytes));
  return s;
}

// Those of a chunk's records that are meant, with their bytes; not more than can be packed.
Status DataCache::Core::Collect(InodeId inode, std::vector<meta::ChunkRecord> records,
                                const std::function<bool(const meta::ChunkRecord&)>& meant, Moves* moves) {
  ChunkIndex::Replacement replacement{.inode = inode};
  for (auto& r : records) {
    if (!meant(r)) continue;
    if (moves->size + r.len > layout.block_size || moves->records >= kMaxRecordsMoved) break;
    ASSIGN_OR_RETURN(auto slice, ReadPiece(inode, r, {r.offset, r.end()}, false));
    moves->bytes.push_back(std::move(slice));
    meta::ChunkRecord after{.offset = r.offset, .len = r.len};
    moves->size += r.len;
    ++moves->records;
    replacement.after.push_back(std::move(after));
    replacement.before.push_back(std::move(r));
  }
  if (moves->size > 0) moves->chunks.push_back(std::move(replacement));
  return {};
}

// Stores the object, and puts its records in place of the old ones. Files that are being flushed or changed
// are left alone: their old object stays until it has lost still more.
Status DataCache::Core::Move(Moves moves, std::vector<ChunkOfFile>* left) {
  if (moves.chunks.empty()) return {};
  std::vector<ChunkOfFile> stay;
  auto chunk_of = [this](const ChunkIndex::Replacement& c) {
    return ChunkOfFile(c.inode, layout.ChunkOf(c.before.front().offset));
  };
  std::ranges::transform(moves.chunks, std::back_inserter(stay), chunk_of);
  Status s = [&]() -> Status {
    const auto& first = moves.chunks.front();
    ASSIGN_OR_RETURN(const ObjectId chunk, index.NewChunks(1));
    meta::ChunkRecord stored = NewObject(first.inode, first.after.front().offset, moves.size, chunk);
    RETURN_IF_ERROR(Put(&stored, moves.bytes));
    return PutInPlace(std::move(moves.chunks), stored, &stay);
  }();
  if (left != nullptr) std::ranges::move(stay, std::back_inserter(*left));
  return s;
}

// The parts of the object are those of `moved`, one behind the other. Takes what is in place from `stay`.
Status DataCache::Core::PutInPlace(std::vector<ChunkIndex::Replacement> moved,
                                   const meta::ChunkRecord& stored, std::vector<ChunkOfFile>* stay) {
  std::vector<FilePtr> files;
  std::vector<std::unique_lock<FlushLock>> locks;
  std::vector<ChunkIndex::Replacement> chunks;
  std::vector<ChunkOfFile> meant, others;
  meta::ChunkRecord next = stored;
  for (size_t i = 0; i < moved.size(); ++i) {
    ChunkIndex::Replacement& c = moved[i];
    for (auto& r : c.after) r = TakePart(&next, {r.offset, r.end()});
    const bool locked_already = !files.empty() && files.back()->inode == c.inode;
    if (!locked_already) {
      FilePtr file = FindOrMake(c.inode);
      std::unique_lock lock(file->flush_mu, std::try_to_lock);
      files.push_back(std::move(file));
      locks.push_back(std::move(lock));
    }
    const bool locked = locks.back().owns_lock();
    (locked ? meant : others).push_back((*stay)[i]);
    if (locked) chunks.push_back(std::move(c));
  }
  auto statuses = index.Replace(std::move(chunks));
  locks.clear();
  for (FilePtr& file : files) Release(std::move(file));

  if (!statuses && MayHaveHappened(statuses.error().code())) return statuses.error();  // it may be in use
  if (!statuses || std::ranges::none_of(*statuses, &Status::ok)) {
    DeleteObjects({stored});
  } else {
    counters.compactions.fetch_add(1, std::memory_order_relaxed);
  }
  if (!statuses) return statuses.error();
  for (size_t i = 0; i < meant.size(); ++i) {
    const Code code = (*statuses)[i].code();
    if (code != Code::kOk && code != Code::kNotFound) others.push_back(meant[i]);
  }
  *stay = std::move(others);
  return {};
}

}  // namespace curvefs::data
