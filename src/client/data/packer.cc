#include "client/data/packer.h"

#include <algorithm>
#include <utility>

#include "client/data/object_plan.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxPartsPerFile = 64;  // A file with more extents is flushed separately.
constexpr size_t kMaxRecordsPerPack = 1000;

}  // namespace

// A file in a pack. Its flush_mu is held, and its data is in `flushing`.
struct Packer::Member {
  FilePtr file;
  std::unique_lock<FlushLock> flush_lock;
  PendingCommit stored;      // PutPack adds the records for `parts`.
  std::vector<Range> parts;  // The ranges that go into the pack.
  uint64_t bytes = 0;        // Their total size.
};

// Begins the file's flush. Returns false if the file does not join the pack, because it is clean or was
// flushed separately here.
Result<bool> Packer::PrepareMember(Member* member) {
  const FilePtr& file = member->file;
  file->flush_mu.AssertHeld();
  if (!flusher_.BeginFlush(*file, FlushMode::kAll)) return false;
  member->stored.file = file.get();
  if (const auto origins = file->origins(); origins && origins->HasMappedPages()) {
    RETURN_IF_ERROR(flusher_.EndFlush(file, flusher_.StoreFlushing(*file, FlushMode::kAll)));
    return false;
  }
  const auto small = flusher_.MergeSmallFile(*file, &member->stored);
  if (!small) return Fail(flusher_.EndFlush(file, small.error()));
  if (*small) return true;
  const DirtyMap& map = file->being_stored();
  member->parts =
      CutAt(map.Runs(0, map.end(), /*zeros=*/false), options_.layout.chunk_size, options_.layout.block_size);
  member->stored.records = ZeroRecords(options_.layout, map);
  for (const Range& part : member->parts) member->bytes += part.size();
  if (member->parts.size() + member->stored.records.size() > kMaxPartsPerFile ||
      member->bytes > PackThreshold(options_.layout)) {
    RETURN_IF_ERROR(flusher_.EndFlush(file, flusher_.StoreFlushing(*file, FlushMode::kAll)));
    return false;
  }
  return true;
}

// Stores the parts of all members in one object.
Status Packer::PutPack(std::vector<Member>& members) {
  BufferList bytes;
  const Member* first = nullptr;
  for (const Member& m : members) {
    if (first == nullptr && !m.parts.empty()) first = &m;
    for (const Range& part : m.parts) {
      const DirtyFile& file = *m.file;
      file.flush_mu.AssertHeld();
      for (Segment& s : file.being_stored().Collect(part.begin, part.end))
        bytes.push_back(std::move(s.bytes));
    }
  }
  if (first == nullptr) return {};
  ASSIGN_OR_RETURN(const ObjectId object_id, index_.AllocateObjectIds(first->file->inode, 1));
  meta::ChunkRecord r =
      io_.NewObject(first->file->inode, first->parts.front().begin, TotalSize(bytes), object_id);
  RETURN_IF_ERROR(io_.Put(&r, bytes));
  for (Member& m : members) {
    for (const Range& part : m.parts) m.stored.records.push_back(NextPartRecord(&r, part));
  }
  return {};
}

// Stores and commits the pack, and ends the flushes. Adds the files whose flush failed to `left`.
void Packer::StorePack(std::vector<Member> members, std::vector<FilePtr>* left) {
  const Status put = PutPack(members);
  std::vector<Status> statuses(members.size(), put);
  if (!members.empty() && put.ok()) {
    std::vector<PendingCommit> stored;
    for (Member& m : members) stored.push_back(std::move(m.stored));
    statuses = flusher_.Commit(std::move(stored));
  }
  for (size_t i = 0; i < members.size(); ++i) {
    const FilePtr& file = members[i].file;
    file->flush_mu.AssertHeld();
    // The quota may apply to another file of the pack only.
    if (members.size() > 1 && put.ok() && statuses[i].code() == Code::kQuotaExceeded)
      statuses[i] = flusher_.StoreFlushing(*file, FlushMode::kAll);
    if (!flusher_.EndFlush(file, statuses[i]).ok()) left->push_back(file);
  }
}

std::vector<FilePtr> Packer::FlushSmallFiles(const std::vector<FilePtr>& all,
                                             const CircuitBreaker::Window& window) {
  std::vector<FilePtr> files = all;
  // Inode order groups the files by partition and then by creation time, which is often the order in which
  // they are read and deleted.
  std::ranges::sort(files, {}, [](const FilePtr& file) { return file->inode; });
  std::vector<FilePtr> left;
  std::vector<Member> members;
  uint64_t bytes = 0;
  size_t records = 0;
  std::optional<bool> deferred;  // Whether the files in the packs are deferred; see ChunkIndex::IsDeferred.
  auto store = [&] {
    StorePack(std::exchange(members, {}), &left);
    bytes = records = 0;
  };
  for (const FilePtr& file : files) {
    // Commit before locking a file of the next partition, whose delegation may be waiting for that file.
    if (!members.empty() && PartitionOf(members.back().file->inode) != PartitionOf(file->inode)) store();
    Member m{.file = file};
    if (file->dirty_bytes <= PackThreshold(options_.layout) && !window.tripped())
      m.flush_lock = std::unique_lock(file->flush_mu, std::try_to_lock);
    if (m.flush_lock.owns_lock() && !deferred) deferred = index_.IsDeferred(file->inode);
    if (!m.flush_lock.owns_lock() || *deferred != index_.IsDeferred(file->inode)) {
      left.push_back(file);
      continue;
    }
    auto prepared = PrepareMember(&m);
    if (!prepared) left.push_back(file);
    if (!prepared || !*prepared) continue;
    const size_t more = m.parts.size() + m.stored.records.size();
    if (bytes + m.bytes > options_.layout.block_size || records + more > kMaxRecordsPerPack) store();
    bytes += m.bytes;
    records += more;
    members.push_back(std::move(m));
  }
  store();
  return left;
}

}  // namespace curvefs::data
