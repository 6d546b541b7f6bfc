// Objects that a crash has left behind, and objects of which little is still used: what a start looks for.
#include <algorithm>
#include <limits>
#include <map>
#include <set>

#include "base/log.h"
#include "meta/ops/content.h"
#include "metaserver/local/copyset.h"
#include "metaserver/space.h"

namespace curvefs::metaserver {
namespace {

// Ids that batches lost in a crash had handed out lie above the recovered counter, where a list of the
// objects would show the highest. Without one the counter goes past any that they can have reached.
constexpr uint32_t kChunkLeap = 1 << 24;
constexpr uint64_t kMostChunks = uint64_t{1} << 56;  // no counter has come so far
// So long after a process was killed an object of it may still appear.
constexpr Duration kLatePuts = std::chrono::minutes(10);
constexpr uint64_t kEverything = std::numeric_limits<uint64_t>::max();
constexpr size_t kLookSlice = 256;  // objects looked up between two turns of others

}  // namespace

// Objects without a record: stored, but the batch that would have named them was lost. Their chunk ids are at
// or above the recovered counter, or within the last reserved runs below it.
Status Copyset::SweepOrDefer() {
  ASSIGN_OR_RETURN(meta::PartitionRecord counters, meta::Reader(*store_, fs_).GetPartition(PartitionId(0)));
  uint64_t from = counters.next_chunk > kChunkWindow ? counters.next_chunk - kChunkWindow : 0;
  if (counters.sweep_from != 0) from = std::min(from, counters.sweep_from);
  from = std::max<uint64_t>(from, 1);
  bool reached = !options_.objects_reached || options_.objects_reached();
  if (const Status s = reached ? Sweep(from, kEverything, counters.next_chunk) : Status(); !s.ok()) {
    Log(LogLevel::kWarning, dir_ + ": objects that a crash may have left are deleted later: " + s.ToString());
    reached = false;
  }
  if (reached && !options_.late_puts) {
    if (counters.sweep_from == 0) return {};
    return Change([](meta::Txn& txn) { return txn.SetSweepFrom(PartitionId(0), 0); });
  }
  // The store remembers how far back to look, so that it is not forgotten if we end before. An id that is yet
  // to appear is not handed out again: the old object would take the place of the new one.
  const uint32_t leap = reached ? kChunkWindow : kChunkLeap;
  auto first = Change([&](meta::Txn& txn) -> Result<ObjectId> {
    RETURN_IF_ERROR(txn.SetSweepFrom(PartitionId(0), from));
    return txn.NewChunks(PartitionId(0), leap);
  });
  if (!first) return first.error();
  if (reached) sweep_after_ = clock_.Steady() + kLatePuts;
  sweep_below_ = first->value + leap;
  return {};
}

Status Copyset::SweepDeferred() {
  if (sweep_below_ == 0 || clock_.Steady() < sweep_after_) return {};
  if (options_.objects_reached && !options_.objects_reached()) return {};
  auto counters = Read([](const meta::Reader& r) { return r.GetPartition(PartitionId(0)); });
  if (!counters) return counters.error();
  RETURN_IF_ERROR(Sweep(counters->sweep_from, sweep_below_, kEverything));
  RETURN_IF_ERROR(Change([](meta::Txn& txn) { return txn.SetSweepFrom(PartitionId(0), 0); }));
  sweep_below_ = 0;
  return {};
}

// Deletes the unreferenced objects of chunk ids [from, below), all of which were handed out before the start.
// No record can name an id from `unused_from` on.
Status Copyset::Sweep(uint64_t from, uint64_t below, uint64_t unused_from) {
  std::vector<object::ObjectName> lost, perhaps;
  uint64_t highest = 0;
  RETURN_IF_ERROR(objects_.List(ObjectId(from), [&](const object::ObjectName& name) {
    if (name.chunk.value >= below) return false;
    if (name.fs != fs_.fs) return true;
    if (name.chunk.value < kMostChunks) highest = std::max(highest, name.chunk.value);
    (name.chunk.value >= unused_from ? lost : perhaps).push_back(name);
    return true;
  }));
  ASSIGN_OR_RETURN(auto unreferenced, Unreferenced(perhaps, ObjectId(from)));
  std::ranges::copy(unreferenced, std::back_inserter(lost));
  const bool keep = options_.keep_unknown && options_.keep_unknown();
  if (!lost.empty() && !keep) {
    RETURN_IF_ERROR(objects_.DeleteMany(lost));
    Log(LogLevel::kInfo,
        dir_ + ": deleted " + std::to_string(lost.size()) + " objects that a crash had left unreferenced");
  }
  if (highest == 0) return {};
  // Ids that the lost batches had handed out are not handed out again, and what is kept stays out of reach of
  // the next start.
  const uint64_t next = highest + 1 + (keep ? kChunkWindow : 0);
  return Change([&](meta::Txn& txn) -> Status {
    ASSIGN_OR_RETURN(const meta::PartitionRecord counters, txn.GetPartition(PartitionId(0)));
    for (uint64_t at = std::max<uint64_t>(counters.next_chunk, 1); at < next;) {
      const auto n = static_cast<uint32_t>(std::min<uint64_t>(next - at, UINT32_MAX));
      ASSIGN_OR_RETURN(const ObjectId first, txn.NewChunks(PartitionId(0), n));
      at = first.value + n;
    }
    return {};
  });
}

// Those of the objects that no record names and that do not wait for deletion.
Result<std::vector<object::ObjectName>> Copyset::Unreferenced(const std::vector<object::ObjectName>& names,
                                                              ObjectId from) const {
  std::vector<object::ObjectName> doubtful;  // not named by the inode in their name; perhaps by a clone
  std::map<InodeId, std::set<ObjectId>> used_by;
  for (size_t at = 0; at < names.size(); at += kLookSlice) {
    RETURN_IF_ERROR(Read([&](const meta::Reader& reader) -> Status {
      for (size_t i = at; i < std::min(at + kLookSlice, names.size()); ++i) {
        const object::ObjectName& name = names[i];
        auto [it, fresh] = used_by.try_emplace(name.inode);
        if (fresh) {
          ASSIGN_OR_RETURN(const auto records, meta::RecordsInRange(reader, name.inode, 0, kMaxFileSize));
          for (const auto& r : records) it->second.insert(r.chunk_id);
        }
        if (it->second.contains(name.chunk)) continue;
        std::string shared;  // by other files, though the one in its name may be gone
        if (!store_->Get(meta::SharedKey(fs_.fs, PartitionId(0), name.chunk), &shared).ok())
          doubtful.push_back(name);
      }
      return {};
    }));
  }
  if (doubtful.empty()) return doubtful;
  // In one turn, so that no record moves from where we have not looked to where we have.
  auto used = Read([&](const meta::Reader& reader) { return ReferencedFrom(reader, from); });
  if (!used) return Fail(used.error());
  std::erase_if(doubtful, [&](const auto& name) { return used->contains(name.chunk); });
  return doubtful;
}

// The chunk ids >= from that any record names, or that wait for deletion.
Result<std::set<ObjectId>> Copyset::ReferencedFrom(const meta::Reader& reader, ObjectId from) const {
  std::set<ObjectId> used;
  std::string begin = meta::KindPrefix(fs_.fs, PartitionId(0), meta::KeyKind::kChunk);
  RETURN_IF_ERROR(
      reader.view().Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view value) {
        meta::ParsedKey parsed;
        if (!meta::ParseKey(key, &parsed)) return true;
        auto record = meta::DecodeChunk(parsed.inode, parsed.sequence, value);
        if (record && record->chunk_id >= from) used.insert(record->chunk_id);
        return true;
      }));
  MutexLock lock(mu_);
  for (const auto& p : freed_) used.insert(p.name.chunk);
  return used;
}

// What TakeSparse knew when the last process ended, had no room for, or has told in vain: the next slice of
// the records that say it.
void Copyset::FindSparse() {
  MutexLock one_at_a_time(sparse_search_mu_);
  constexpr uint32_t kAnew = 200;  // calls, of which there is one in some seconds
  if (sparse_next_.empty() && ++sparse_rests_ % kAnew != 0) return;
  std::vector<meta::SharedObject> found;
  std::string next = sparse_next_;
  const Status s = Read([&](const meta::Reader& reader) {
    return metaserver::FindSparse(reader.view(), fs_.fs, PartitionId(0), kSparseSlice, &next, &found);
  });
  if (!s.ok()) return;  // again with the next call
  sparse_next_ = std::move(next);
  MutexLock lock(mu_);
  for (const meta::SharedObject& object : found) {
    if (sparse_.size() < kMaxSparse) sparse_.insert(object.chunk);
  }
}

std::vector<meta::SharedObject> Copyset::TakeSparse(uint32_t max) {
  FindSparse();
  std::vector<ObjectId> chunks;
  {
    MutexLock lock(mu_);
    for (; !sparse_.empty() && chunks.size() < max; sparse_.erase(sparse_.begin()))
      chunks.push_back(*sparse_.begin());
  }
  std::vector<meta::SharedObject> objects;
  if (chunks.empty()) return objects;
  return Read([&](const meta::Reader& reader) {
    for (ObjectId chunk : chunks) {
      std::string value;
      if (!reader.view().Get(meta::SharedKey(fs_.fs, PartitionId(0), chunk), &value).ok()) continue;
      if (auto object = meta::DecodeShared(chunk, value)) objects.push_back(*std::move(object));
    }
    return objects;
  });
}

}  // namespace curvefs::metaserver
