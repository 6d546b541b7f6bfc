// Checks of the objects (reference counts, and missing, damaged or leaked objects) and of the partition
// counters.
#include <algorithm>
#include <atomic>
#include <string>
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "client/features/buckets/foreign_check.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "common/base/wording.h"
#include "meta/model/snapshots.h"
#include "tools/fsck/fsck_checker.h"

namespace curvefs::tools {

namespace {

constexpr uint64_t kPiece = 1 << 20;  // Bytes per read.
constexpr size_t kVerifiers = 16;     // Objects that are verified concurrently.

}  // namespace

using Level = Finding::Level;

void Checker::CheckRefs(const ObjectFacts& object) {
  const ObjectId object_id = object.name.object_id;
  if (IsInherited(object_id)) return;
  if (object.pins != object.versions) {
    AddRepairable("snapshot-pins", "snapshots have {} of object id {}, but its record says {}",
                  CountOf(object.versions, "extent"), object_id, object.pins);
    const std::string key = meta::PinKey(fs_, object.partition, object_id);
    object.versions > 0 ? Set(key, meta::EncodePinCount(object.versions)) : Drop(key);
  }
  if (object.retained && !object.needed()) {
    AddRepairable("snapshot-pins", "object id {} is retained, but no snapshot has it", object_id);
    Drop(meta::RetainedKey(fs_, object.partition, object_id));
    const store::ObjectName& name = object.name;
    Set(meta::FreeKey(fs_, object.partition, object_id),
        meta::EncodeFreeObject({object_id, name.block, name.compaction, name.inode, name.location}));
  }
  if (object.uses > 0 && object.freed) {
    AddRepairable("freed-in-use", "object {} is queued for deletion, but {} uses it", object.name.ToString(),
                  DescribeInode(object.user));
    Drop((object.retained ? meta::RetainedKey : meta::FreeKey)(fs_, object.partition, object_id));
  }
  if (object.uses == 0 && object.shared) {
    AddRepairable("reference-count", "object id {} is recorded as a shared pack, but no file uses it",
                  object_id);
    Drop(meta::SharedKey(fs_, object.partition, object_id));
  }
  // An object with one reference has no record, unless it is a pack.
  meta::ObjectRefs expected;
  if (object.uses > 0 && object.shared) expected = {object.uses, object.live};
  if (object.uses > 1 && !object.shared) expected = {object.uses, 0};
  if (object.refs == expected) return;
  AddRepairable("reference-count", "object id {} has {} ({} live pack bytes), but its record says {} ({})",
                object_id, CountOf(object.uses, "reference"), expected.live, object.refs.count,
                object.refs.live);
  std::string key = meta::RefsKey(fs_, object.partition, object_id);
  if (expected.count > 0) {
    Set(std::move(key), meta::EncodeRefs(expected));
  } else {
    Drop(key);
  }
}

void Checker::CheckLoans() {
  uint64_t unused = 0;
  for (auto& [number, loan] : loans_) {
    if (IsInherited(loan.object)) continue;  // So is an unknown one, in a fork.
    const ObjectId id(number);
    loan.counts.name.object_id = id;
    CheckRefs(loan.counts);
    if (const auto object = object_facts_.find(loan.object.value); object != object_facts_.end())
      object->second.unused_loans += loan.lender && !loan.counts.needed();
    if (loan.lender && !loan.counts.needed() && !loan.counts.freed) {
      ++unused;
      Drop(meta::LoanKey(fs_, *loan.lender, id));
    }
    if (loan.lender || !loan.use) continue;
    AddRepairable("loan", "{} shares object id {}, but partition {} has no record of that",
                  DescribeInode(loan.counts.user), loan.use->object_id, loan.use->lender);
    meta::ChunkRecord record = *loan.use;
    record.loan = ObjectId();
    record.lender = PartitionId();
    Set(meta::LoanKey(fs_, PartitionOf(record.object_inode), id), meta::EncodeChunk(InodeId(), record));
    CountObjectUse(record, PartitionOf(record.object_inode), loan.counts.user);
  }
  if (unused == 0) return;
  AddFinding(Level::kNote, "unused-loan",
             fmt::format("{} reserved for copies between partitions that are in progress or were "
                         "interrupted; --repair releases them",
                         CountOf(unused, "extent is", "extents are")));
}

// The result for one object. An error without a `kind` means that the object could not be examined.
struct Checker::Verdict {
  const ObjectFacts* object = nullptr;
  Status status;
  const char* kind = nullptr;  // The kind of the finding, or null if there is none.
  bool deep = false;           // The contents were read.
};

// Called by several threads at once.
Checker::Verdict Checker::VerifyObject(const ObjectFacts& object) const {
  const auto lost = [](const Status& s) { return s.code() == Code::kNotFound || s.code() == Code::kCorrupt; };
  if (depth_ == Depth::kNames) {
    // A volume cannot be listed, and a fork lists only its own objects.
    if (object.listed_in_store || IsInherited(object.name.object_id) || !object.name.location.empty())
      return {.object = &object};
    return {&object, Status(Code::kNotFound, "is missing"), "missing-object"};
  }
  // A size from the listing saves a request.
  auto size = object.listed_size ? *object.listed_size : objects_.Size(object.name);
  if (!size) {
    const bool missing = size.error().code() == Code::kNotFound;
    return {&object, missing ? Status(Code::kNotFound, "is missing") : size.error(),
            missing              ? "missing-object"
            : lost(size.error()) ? "damaged-object"
                                 : nullptr};
  }
  if (*size != object.size) {
    return {&object, Status(Code::kCorrupt, fmt::format("has {} bytes instead of {}", *size, object.size)),
            "damaged-object"};
  }
  if (depth_ != Depth::kBytes) return {.object = &object};
  auto content = objects_.ReadWhole(object.name, object.digest);
  if (content) return {.object = &object, .deep = true};
  return {&object, content.error(), lost(content.error()) ? "damaged-object" : nullptr, true};
}

// Verifies objects in parallel to hide the latency of the store. The findings are sorted by object name, so
// the report is deterministic.
Status Checker::VerifyObjects() {
  std::pmr::vector<const ObjectFacts*> used(&scratch_);
  for (const auto& [object_id, object] : object_facts_) {
    // A backup does not retain the object of an unused loan, so a restored file system can lack it.
    if (object.uses > object.unused_loans || object.versions > 0) used.push_back(&object);
  }
  std::ranges::sort(used, {}, [](const ObjectFacts* o) { return o->name; });
  std::atomic<size_t> next{0};
  std::atomic<bool> stop{false};
  Mutex mu;
  std::vector<Verdict> bad;  // Guarded by `mu`, as are `done` and `report_.verified`.
  uint64_t done = 0;
  auto work = [&] {
    for (size_t i; !stop && (i = next++) < used.size();) {
      Verdict verdict = VerifyObject(*used[i]);
      MutexLock lock(mu);
      report_.verified += verdict.status.ok() && verdict.deep;
      if (!verdict.status.ok() && verdict.kind == nullptr) stop = true;
      if (!verdict.status.ok()) bad.push_back(std::move(verdict));
      ++done;
      if (progress_) progress_(done, used.size());
    }
  };
  std::vector<std::thread> threads;
  const size_t n = depth_ == Depth::kNames ? 0 : std::min(kVerifiers, used.size());
  for (size_t i = 1; i < n; ++i) threads.emplace_back(work);
  work();
  for (std::thread& t : threads) t.join();
  std::ranges::sort(bad, {}, [](const Verdict& v) { return v.object->name; });
  for (const Verdict& v : bad) {
    if (v.kind == nullptr) return v.status;
  }
  if (referenced_now_ && !bad.empty()) {
    std::unordered_set<uint64_t> candidates;
    for (const Verdict& v : bad) candidates.insert(v.object->name.object_id.value);
    ASSIGN_OR_RETURN(const auto named, referenced_now_(candidates));
    std::erase_if(bad, [&](const Verdict& v) { return !named.contains(v.object->name.object_id.value); });
  }
  ASSIGN_OR_RETURN(const Users affected, FindAffected(bad));
  for (const Verdict& v : bad) {
    const std::string what = ErrorText(v.status);
    const auto found = affected.find(v.object->name.object_id.value);
    if (found == affected.end() && v.deep && v.object->versions == 0) {
      AddFinding(Level::kNote, "damaged-unused",
                 fmt::format("object {}: {}; no file uses the damaged part, and repacking will remove it",
                             v.object->name.ToString(), what));
      continue;
    }
    const std::string users = found == affected.end() ? "a snapshot or backup" : DescribeInode(found->second);
    deep_errors_ += v.deep;
    AddFinding(
        Level::kLost, v.kind,
        fmt::format("object {} of {}{}{}", v.object->name.ToString(), users, v.deep ? ": " : " ", what));
  }
  return {};
}

// Returns the files that lose data with each bad object. For a damaged pack, those are only the files whose
// own range is unreadable.
Result<Checker::Users> Checker::FindAffected(const std::vector<Verdict>& bad) const {
  Users affected;
  if (bad.empty()) return affected;
  std::unordered_map<uint64_t, const Verdict*> by_object_id;
  for (const Verdict& v : bad) by_object_id[v.object->name.object_id.value] = &v;
  std::vector<char> bytes;
  Status failure;
  RETURN_IF_ERROR(view_.Scan("", "", [&](std::string_view raw_key, std::string_view value) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw_key, &key) || key.kind != meta::KeyKind::kChunk) return true;
    auto record = meta::DecodeChunk(key.inode, key.sequence, value);
    if (!record || !record->in_object()) return true;
    const auto found = by_object_id.find(record->object_id.value);
    if (found == by_object_id.end()) return true;
    std::vector<InodeId>& users = affected[record->object_id.value];
    if (std::ranges::find(users, key.inode) != users.end()) return true;
    const Verdict& v = *found->second;
    bool readable = v.deep;  // A missing object, or one of the wrong size, affects all its files.
    for (uint64_t at = 0; readable && at < record->len; at += kPiece) {
      const auto n = static_cast<size_t>(std::min<uint64_t>(kPiece, record->len - at));
      bytes.resize(n);
      const Status read =
          objects_.Read(v.object->name, v.object->digest, record->object_offset + at, bytes.data(), n);
      readable = read.ok();
      if (!readable && read.code() != Code::kCorrupt && read.code() != Code::kNotFound) {
        failure = read;
        return false;
      }
    }
    if (!readable) users.push_back(key.inode);
    return true;
  }));
  RETURN_IF_ERROR(failure);
  std::erase_if(affected, [](const auto& users) { return users.second.empty(); });
  return affected;
}

std::string Checker::DescribeInode(const std::vector<InodeId>& ids) const {
  constexpr size_t kMaxListed = 20;
  std::string text;
  for (size_t i = 0; i < std::min(ids.size(), kMaxListed); ++i)
    text += (i > 0 ? ", " : "") + DescribeInode(ids[i]);
  if (ids.size() > kMaxListed) text += fmt::format(" and {} more", ids.size() - kMaxListed);
  return text;
}

Status Checker::CheckObjects() {
  uint64_t listed = 0;
  RETURN_IF_ERROR(objects_.ListDetails(ObjectId(0), [&](const store::ObjectDetails& object) {
    if (store::IsBackupObject(object.name)) return true;
    if (progress_) progress_(++listed, 0);
    auto found = object_facts_.find(object.name.object_id.value);
    if (found != object_facts_.end() && (found->second.needed() || found->second.freed) &&
        found->second.name == object.name) {
      found->second.listed_in_store = true;
      found->second.listed_size = object.size;
    } else {
      leaked_.push_back(object);
    }
    return true;
  }));
  for (store::ObjectDetails& object : leaked_) {
    if (!object.size) object.size = objects_.Size(object.name).value_or(0);
    report_.leaked_bytes += *object.size;
  }
  if (!leaked_.empty() && !referenced_now_) {
    AddFinding(Level::kNote, "leaked-object",
               fmt::format("{} not referenced by any file, for example {}",
                           CountOf(leaked_.size(), "object is", "objects are"), leaked_[0].name.ToString()));
  }
  for (auto& [object_id, object] : object_facts_) {
    object.name.object_id = ObjectId(object_id);
    CheckRefs(object);
  }
  return VerifyObjects();
}

Status Checker::CheckImports(fs::Buckets& buckets) {
  if (!has_sources_) return {};
  fs::ForeignCheck check;
  RETURN_IF_ERROR(view_.Scan("", "", [&](std::string_view raw_key, std::string_view value) {
    const auto add = [&](InodeId file, std::string_view extent) {
      check.AddExtent(file, meta::DecodeChunk(file, 0, extent).value_or(meta::ChunkRecord()));
    };
    meta::ParsedKey key;
    if (!meta::ParseKey(raw_key, &key)) return true;
    if (key.kind == meta::KeyKind::kSource) check.AddSource(value);
    if (key.kind == meta::KeyKind::kChunk && !IsHidden(key.inode)) add(key.inode, value);
    const auto version =
        key.kind == meta::KeyKind::kVersion ? meta::DecodeVersion(raw_key, value) : std::nullopt;
    if (version && version->value && meta::KindOfKey(version->key) == meta::KeyKind::kChunk)
      add(InodeId(), *version->value);
    return true;
  }));
  ASSIGN_OR_RETURN(auto problems, check.Run(buckets, depth_ == Depth::kBytes, [this](uint64_t done) {
    if (progress_) progress_(done, 0);
    return Status();
  }));
  for (fs::ForeignCheck::Problem& problem : problems) {
    const bool in_snapshot = !problem.files.front();
    // An import moves a file to the trash because its object is gone, so that is no error.
    std::erase_if(problem.files,
                  [this](InodeId file) { return Find(file) == nullptr || Find(file)->nlink == 0; });
    const bool is_error = in_snapshot || !problem.files.empty();
    deep_errors_ += is_error;
    AddFinding(!is_error              ? Level::kNote
               : problem.is_missing() ? Level::kLost
                                      : Level::kUnchecked,
               !is_error              ? "deleted-import"
               : problem.is_missing() ? "missing-import"
                                      : "unreadable-import",
               fmt::format("{}; this affects {}", problem.status.message(),
                           !problem.files.empty() ? DescribeInode(problem.files)
                           : in_snapshot          ? "a snapshot or backup"
                                                  : "a deleted file"));
  }
  return {};
}

void Checker::CheckPartitions() {
  for (const auto& [id, inode] : inodes_)
    partitions_[PartitionOf(InodeId(id)).value].bytes += inode.chunk_bytes;
  for (auto& [number, facts] : partitions_) {
    const meta::PartitionRecord stored = facts.stored.value_or(meta::PartitionRecord());
    meta::PartitionRecord right = stored;
    // The counters of a fork include the hidden inodes.
    if (fork_number_ == 0) right.inodes = facts.inodes, right.bytes = facts.bytes;
    right.volume_bytes = facts.volume_bytes;
    // A partition that has never allocated an inode has no counter.
    if (facts.highest_inode > kRootInode.value)
      right.next_inode = std::max(stored.next_inode, facts.highest_inode + 1);
    // Partition 0 allocates the object ids for all partitions. In a cluster that is in use, it continues
    // while the others are being pinned.
    if (number == 0 && highest_object_id_ > 0 && (!referenced_now_ || partitions_.size() == 1))
      right.next_object_id = std::max(stored.next_object_id, highest_object_id_ + 1);
    auto check = [&](const char* what, uint64_t is, uint64_t should) {
      if (is == should) return;
      AddRepairable("partition", "partition {}: {} is {}, should be {}", number, what, is, should);
      Set(meta::PartitionKey(fs_, PartitionId(number)), meta::EncodePartition(right));
    };
    check("number of inodes", stored.inodes, right.inodes);
    check("number of bytes", stored.bytes, right.bytes);
    check("volume space in use", stored.volume_bytes, right.volume_bytes);
    check("next inode id", stored.next_inode, right.next_inode);
    check("next object id", stored.next_object_id, right.next_object_id);
  }
}

}  // namespace curvefs::tools
