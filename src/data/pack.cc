// Storing small files together: those that are due at about the same time share an object and one change of
// the metadata, so that ten thousand small files cost a few requests.
#include <algorithm>
#include <utility>

#include "data/core.h"

namespace curvefs::data {
namespace {

constexpr size_t kMaxParts = 64;      // of a file that shares an object
constexpr size_t kMaxRecords = 1000;  // in one change of the metadata
constexpr size_t kMaxGroup = 1000;    // files
constexpr size_t kMaxLookedAt = 4 * kMaxGroup;

}  // namespace

// A file that takes part: its flush_mu is held, and what is to be stored is in `flushing`.
struct DataCache::Core::Member {
  FilePtr file;
  std::unique_lock<FlushLock> flush_lock;
  Stored stored;             // complete but for the records of `parts`
  std::vector<Range> parts;  // go to the object
  uint64_t bytes = 0;        // thereof
};

// Adds files that are due soon to the one that is due now, as long as all fit into one object.
void DataCache::Core::TakeSmallDue(std::vector<FilePtr>* group) {
  uint64_t bytes = group->front()->waiting;
  if (bytes > PackBelow(layout) || group->front()->failures != 0) return;
  const SteadyTime until = clock.Steady() + options.flush_age / 2;
  const bool pressed = budget.pressed();
  size_t looked_at = 0;
  for (auto it = due_.begin(); it != due_.end() && group->size() < kMaxGroup;) {
    if ((!pressed && it->first > until) || ++looked_at > kMaxLookedAt) return;
    const FilePtr& file = it->second;
    const uint64_t waiting = file->waiting;
    if (waiting > PackBelow(layout) || file->failures != 0 || file->taken ||
        PartitionOf(file->inode) != PartitionOf(group->front()->inode)) {
      ++it;
      continue;
    }
    if (bytes + waiting > layout.block_size) return;
    bytes += waiting;
    file->scheduled = false;
    group->push_back(file);
    it = due_.erase(it);
  }
}

void DataCache::Core::FlushGroup(const std::vector<FilePtr>& group) {
  for (const FilePtr& file : FlushTogether(group, CircuitBreaker::Watch(outage))) {
    if (file->failures == 0) FlushInBackground(file, FlushMode::kAll);  // else it is scheduled again
  }
}

// Takes the file's dirty bytes to be stored together with others'. False if that is done, or failed, already.
Result<bool> DataCache::Core::Join(Member* member) {
  const FilePtr& file = member->file;
  file->flush_mu.AssertHeld();
  if (!BeginFlush(*file, FlushMode::kAll)) return false;
  member->stored.file = file.get();
  const auto small = SmallFile(*file, &member->stored);
  if (!small) return Fail(EndFlush(file, small.error()));
  if (*small) return true;
  constexpr uint64_t kAll = ~uint64_t{0};
  member->parts = CutAt(file->being_stored().Runs(0, kAll, false), layout.chunk_size, layout.block_size);
  const auto zeros = CutAt(file->being_stored().Runs(0, kAll, true), layout.chunk_size, layout.chunk_size);
  for (const Range& part : member->parts) member->bytes += part.size();
  if (member->parts.size() + zeros.size() > kMaxParts || member->bytes > PackBelow(layout)) {
    RETURN_IF_ERROR(EndFlush(file, StoreFlushing(*file, FlushMode::kAll)));
    return false;
  }
  for (const Range& part : zeros) member->stored.records.push_back(ZeroRecord(part));
  member->stored.done = zeros;
  std::ranges::copy(member->parts, std::back_inserter(member->stored.done));
  return true;
}

// One object for the parts of all members.
Status DataCache::Core::PutTogether(std::vector<Member>& members) {
  BufferList bytes;
  const Member* first = nullptr;
  for (const Member& m : members) {
    if (first == nullptr && !m.parts.empty()) first = &m;
    for (const Range& part : m.parts) {
      const File& file = *m.file;
      file.flush_mu.AssertHeld();
      for (Segment& s : file.being_stored().Collect(part.begin, part.end))
        bytes.push_back(std::move(s.bytes));
    }
  }
  if (first == nullptr) return {};
  ASSIGN_OR_RETURN(const ObjectId chunk, index.NewChunks(1));
  meta::ChunkRecord r = NewObject(first->file->inode, first->parts.front().begin, TotalSize(bytes), chunk);
  RETURN_IF_ERROR(Put(&r, bytes));
  for (Member& m : members) {
    for (const Range& part : m.parts) m.stored.records.push_back(TakePart(&r, part));
  }
  return {};
}

// Stores and commits; adds the files for which that failed to `left`.
void DataCache::Core::StoreTogether(std::vector<Member> members, std::vector<FilePtr>* left) {
  const Status put = PutTogether(members);
  std::vector<Status> statuses(members.size(), put);
  if (!members.empty() && put.ok()) {
    std::vector<Stored> stored;
    for (Member& m : members) stored.push_back(std::move(m.stored));
    statuses = Commit(std::move(stored));
  }
  for (size_t i = 0; i < members.size(); ++i) {
    const FilePtr& file = members[i].file;
    file->flush_mu.AssertHeld();
    // Perhaps only another one of them is over its limit.
    if (members.size() > 1 && put.ok() && statuses[i].code() == Code::kQuotaExceeded)
      statuses[i] = StoreFlushing(*file, FlushMode::kAll);
    if (!EndFlush(file, statuses[i]).ok()) left->push_back(file);
  }
}

// Flushes those of the files that are small; returns those that are left to be flushed alone, because they
// are large, or just being flushed, or because it failed.
// Files of different partitions have nothing to do with one another: their records are not in one place.
std::vector<DataCache::Core::FilePtr> DataCache::Core::FlushTogether(const std::vector<FilePtr>& all,
                                                                     const CircuitBreaker::Watch& watch) {
  std::vector<FilePtr> files = all;
  // By partition, and as they were made: so they are often read, and deleted.
  std::ranges::sort(files, {}, [](const FilePtr& file) { return file->inode; });
  std::vector<FilePtr> left;
  std::vector<Member> members;
  uint64_t bytes = 0;
  size_t records = 0;
  auto store = [&] {
    StoreTogether(std::exchange(members, {}), &left);
    bytes = records = 0;
  };
  for (const FilePtr& file : files) {
    // Before that partition is asked anything: it may wait for a lease that waits for these.
    if (!members.empty() && PartitionOf(members.back().file->inode) != PartitionOf(file->inode)) store();
    Member m{.file = file};
    if (file->waiting <= PackBelow(layout) && !watch.away())
      m.flush_lock = std::unique_lock(file->flush_mu, std::try_to_lock);
    if (!m.flush_lock.owns_lock()) {
      left.push_back(file);
      continue;
    }
    auto joined = Join(&m);
    if (!joined) left.push_back(file);
    if (!joined || !*joined) continue;
    const size_t more = m.parts.size() + m.stored.records.size();
    if (bytes + m.bytes > layout.block_size || records + more > kMaxRecords) store();
    bytes += m.bytes;
    records += more;
    members.push_back(std::move(m));
  }
  store();
  return left;
}

}  // namespace curvefs::data
