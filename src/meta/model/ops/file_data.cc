#include "meta/model/ops/file_data.h"

#include <algorithm>
#include <map>
#include <set>
#include <tuple>
#include <utility>

#include "common/base/bytes.h"
#include "meta/model/extents.h"
#include "meta/model/ops/attributes.h"
#include "meta/model/ops/protection.h"
#include "meta/model/replacement.h"
#include "meta/model/well_formed.h"

namespace curvefs::meta {
namespace {

// The high bits of a sequence number the mutation, and the low bits the record within that mutation.
constexpr int kOrdinalBitsInSequence = 16;
constexpr int64_t kClockTickNs =
    10'000'000;  // The coarsest resolution of the clocks that file times come from.

uint64_t SequenceAfter(uint64_t newest) {
  return ((newest >> kOrdinalBitsInSequence) + 1) << kOrdinalBitsInSequence;
}
uint64_t NextSequence(const std::vector<ChunkRecord>& existing) {
  return SequenceAfter(existing.empty() ? 0 : existing.back().sequence);
}

// The size of the parts of a record that kRecordBytes does not cover.
uint64_t VariableBytes(const ChunkRecord& record) {
  const size_t extents = record.location.extents.size();
  return record.inline_data.size() + record.foreign.size() +
         (extents > 1 ? extents * sizeof(VolumeExtent) : 0);
}

Status CheckRecord(const Txn& txn, const ChunkRecord& r) {
  uint64_t chunk = txn.fs().chunk_size;
  if (r.len == 0 || r.end() < r.offset || r.end() > txn.fs().max_file_size()) return Code::kFileTooBig;
  if (r.offset / chunk != (r.end() - 1) / chunk)
    return {Code::kInvalid, "a chunk record crosses a chunk boundary"};
  if (r.is_inline() && (r.inline_data.size() != r.len || r.len > kMaxInlineRecord)) {
    return {Code::kInvalid, "an inline chunk record has the wrong size"};
  }
  return CheckNoPlaintext(txn.fs(), r);
}

// Adds `added` as the newest records of one chunk. Scans all records of the chunk, but fully decodes only
// those that must shrink or go.
Result<ChunkState> AppendToChunk(Txn& txn, Inode* inode, uint32_t index,
                                 const std::vector<const ChunkRecord*>& added) {
  const Ranges covered = Union(added);
  std::vector<ChunkRecord> touched;
  ChunkState state{.chunk_index = index};
  auto count = [&state](uint64_t len, bool in_object, bool is_inline) {
    ++state.records;
    if (in_object || is_inline) state.live_bytes += len;
    if (is_inline) state.inline_bytes += len;
  };
  uint64_t newest = 0;
  Status failure;
  const std::string begin = ChunkPrefix(txn.fs().fs, inode->id, index);
  RETURN_IF_ERROR(txn.view().ScanPrefix(begin, [&](std::string_view key, std::string_view value) {
    newest = GetBe(key.data() + key.size() - 8, 8);
    auto extent = PeekChunk(newest, value);
    if (!extent) {
      failure = extent.error();
      return false;
    }
    auto [from, to] = Uncovered(extent->offset, extent->end(), covered);
    state.overwritten |= extent->in_object && Overlaps(extent->offset, extent->end(), covered);
    if (from < to) count(to - from, extent->in_object || extent->is_foreign, extent->is_inline);
    if (from == extent->offset && to == extent->end()) return true;
    auto record = DecodeChunk(inode->id, newest, value);
    if (!record) {
      failure = record.error();
      return false;
    }
    touched.push_back(*std::move(record));
    return true;
  }));
  RETURN_IF_ERROR(failure);
  for (const auto& t : touched) {
    auto [from, to] = Uncovered(t.offset, t.end(), covered);
    if (from == to) {
      RETURN_IF_ERROR(txn.RemoveChunk(inode, t));
    } else {
      RETURN_IF_ERROR(txn.ShrinkChunk(inode, t, from, to - from));
    }
  }
  uint64_t sequence = SequenceAfter(newest);
  for (const auto* r : added) {
    txn.AddChunk(inode, *r, sequence++);
    count(r->len, r->in_object(), r->is_inline());
  }
  return state;
}

void MarkDataModified(Txn& txn, Inode* inode, bool kill_suid_gid) {
  inode->mtime = inode->ctime = txn.now();
  ++inode->version;
  if (kill_suid_gid) DropPrivileges(txn, inode, /*group_member=*/true);
}

Result<Inode> GetFile(const Txn& txn, InodeId id) {
  ASSIGN_OR_RETURN(Inode inode, txn.GetInode(id));
  if (inode.is_dir()) return Fail(Code::kIsDirectory);
  if (!inode.is_file()) return Fail(Code::kInvalid);
  return inode;
}

uint32_t ChunkOf(const Txn& txn, uint64_t offset) {
  return static_cast<uint32_t>(offset / txn.fs().chunk_size);
}

// Returns the first chunk at or after `index` that has records.
Result<std::optional<uint32_t>> NextUsedChunk(const Txn& txn, InodeId inode, uint32_t index) {
  std::optional<uint32_t> found;
  const std::string end = kv::PrefixEnd(InodePrefix(txn.fs().fs, KeyKind::kChunk, inode));
  RETURN_IF_ERROR(txn.view().Scan(ChunkPrefix(txn.fs().fs, inode, index), end,
                                  [&](std::string_view key, std::string_view) {
                                    if (ParsedKey parsed; ParseKey(key, &parsed)) found = parsed.chunk_index;
                                    return !found;
                                  }));
  return found;
}

// Collects the references to new objects, to register each object once.
class NewObjects {
 public:
  Status Add(const Txn& txn, InodeId inode, const std::vector<ChunkRecord>& records) {
    for (const auto& r : records) {
      if (r.is_foreign()) return {Code::kInvalid, "only an import can make a file refer to a foreign object"};
      if (!r.in_object()) continue;
      Use& use = objects_[r.object_id];
      const auto object = [](const ChunkRecord& of) {
        return std::tie(of.block, of.compaction, of.object_inode, of.object_size, of.digest, of.location);
      };
      if (use.record != nullptr && object(*use.record) != object(r))
        return {Code::kInvalid, "two chunk records disagree about their object"};
      use.record = &r;
      ++use.count;
      use.bytes += r.len;
      const SharedObject::User user{inode, ChunkOf(txn, r.offset)};
      if (use.users.empty() || use.users.back() != user) use.users.push_back(user);
    }
    return {};
  }
  void Put(Txn& txn) {
    for (auto& [chunk, use] : objects_) {
      std::sort(use.users.begin(), use.users.end());
      use.users.erase(std::unique(use.users.begin(), use.users.end()), use.users.end());
      txn.AddNewObject(*use.record, use.count, use.bytes, std::move(use.users));
    }
  }

 private:
  struct Use {
    const ChunkRecord* record = nullptr;  // Any record that uses the object.
    uint64_t count = 0, bytes = 0;
    std::vector<SharedObject::User> users;
  };
  std::map<ObjectId, Use> objects_;
};

// Returns kBusy or kStale if a precondition does not hold, and kNotPermitted for an immutable file.
Status CheckPreconditions(const Txn& txn, const Inode& inode, const AppendRequest& request) {
  RETURN_IF_ERROR(CheckNotImmutable(inode));
  if (request.version && *request.version != inode.version) return Code::kStale;
  if (request.length && *request.length != inode.length) return Code::kBusy;
  if (!request.base_fingerprint || request.records.empty()) return {};
  const ChunkRecord& record = request.records.front();
  ASSIGN_OR_RETURN(auto covered, txn.ChunkRecords(request.inode, ChunkOf(txn, record.offset)));
  std::erase_if(covered, [&](const auto& r) { return r.end() <= record.offset || r.offset >= record.end(); });
  return FingerprintOf(covered) == *request.base_fingerprint ? Status() : Status(Code::kBusy);
}

// Appends the records of one file. The caller registers their objects.
Status AppendToFile(Txn& txn, const AppendRequest& request, AppendReply* reply) {
  std::map<uint32_t, std::vector<const ChunkRecord*>> by_chunk;
  uint64_t end = reply->inode.length;
  const bool had_data = end > 0;
  for (const auto& r : request.records) {
    RETURN_IF_ERROR(CheckRecord(txn, r));
    by_chunk[ChunkOf(txn, r.offset)].push_back(&r);
    end = std::max(end, r.end());
  }
  for (const auto& [index, records] : by_chunk) {
    ASSIGN_OR_RETURN(ChunkState state, AppendToChunk(txn, &reply->inode, index, records));
    reply->chunks.push_back(state);
  }
  reply->inode.length = end;
  ++reply->inode.version;
  if (request.written) {
    // If the inode changed after the write, that change may have set a later mtime.
    const bool newest = *request.written >= reply->inode.ctime;
    const Timestamp before = reply->inode.mtime;
    reply->inode.mtime = newest ? *request.written : std::max(before, *request.written);
    // Other mounts drop their cached pages when mtime changes. It must therefore change even if the writer's
    // clock lags or two writes fall within one tick.
    const bool same_tick = *request.written <= before && before.ns - request.written->ns < kClockTickNs;
    if (had_data && (same_tick || reply->inode.mtime == before)) reply->inode.mtime.ns = before.ns + 1;
    reply->inode.ctime = std::max(reply->inode.ctime, *request.written);
  }
  txn.PutInode(reply->inode);
  return {};
}

Status ApplyAppendedAttributes(Txn& txn, SetAttrOp set, AppendReply* reply) {
  if (set.inode != reply->inode.id || set.size || set.protection)
    return {Code::kInvalid,
            "the attributes in an append must be for the same file and must not set a length or flags"};
  // The file has become append-only since the client accepted the attributes. Its data must still be stored.
  if (!CheckProtection(reply->inode, set).ok()) return {};
  if (set.ctime) set.ctime = std::max(*set.ctime, reply->inode.ctime);
  ASSIGN_OR_RETURN(reply->inode, SetAttributes(txn, set));
  return {};
}

}  // namespace

Result<std::vector<Result<AppendReply>>> AppendChunks(Txn& txn, const std::vector<AppendRequest>& requests) {
  std::vector<Result<AppendReply>> replies;
  replies.reserve(requests.size());
  NewObjects objects;
  std::set<InodeId> files;
  for (const auto& request : requests) {
    auto inode = GetFile(txn, request.inode);
    if (inode && requests.size() > 1 && !files.insert(request.inode).second)
      return Fail(Code::kInvalid, "a file appears twice in one append");
    if (const Status s = inode ? CheckPreconditions(txn, *inode, request) : Status();
        s.code() == Code::kBusy || s.code() == Code::kStale || s.code() == Code::kNotPermitted) {
      replies.push_back(Fail(s));
    } else if (!s.ok()) {
      return Fail(s);
    } else if (inode) {
      RETURN_IF_ERROR(objects.Add(txn, request.inode, request.records));
      replies.push_back(AppendReply{.inode = *std::move(inode)});
    } else if (inode.error().code() == Code::kNotFound) {
      replies.push_back(Fail(inode.error()));
    } else {
      return Fail(inode.error());
    }
  }
  if (std::ranges::all_of(requests, &AppendRequest::acknowledged)) txn.AllowQuotaExcess();
  // Register the objects first, because one record of a request can cover another and drop its reference.
  objects.Put(txn);
  for (size_t i = 0; i < requests.size(); ++i) {
    if (!replies[i]) continue;
    RETURN_IF_ERROR(AppendToFile(txn, requests[i], &*replies[i]));
    if (requests[i].attributes)
      RETURN_IF_ERROR(ApplyAppendedAttributes(txn, *requests[i].attributes, &*replies[i]));
  }
  return replies;
}

Result<AppendReply> AppendChunks(Txn& txn, const AppendRequest& request) {
  ASSIGN_OR_RETURN(auto replies, AppendChunks(txn, std::vector{request}));
  return std::move(replies.front());
}

namespace {

Result<Replacement> PlanRequest(const Txn& txn, const ReplaceRequest& request) {
  const auto& [id, before, after] = request;
  if (before.empty()) return Fail(Code::kInvalid);
  ASSIGN_OR_RETURN(const Inode file, GetFile(txn, id));
  const uint32_t index = ChunkOf(txn, before.front().offset);
  for (const auto* records : {&before, &after}) {
    for (const auto& r : *records) {
      RETURN_IF_ERROR(CheckRecord(txn, r));
      if (ChunkOf(txn, r.offset) != index) return Fail(Code::kInvalid);
    }
  }
  ASSIGN_OR_RETURN(const auto existing, txn.ChunkRecords(id, index));
  ASSIGN_OR_RETURN(Replacement plan, PlanReplacement(existing, before, after));
  for (const auto& [record, from, to] : plan.added) {
    if (from < to && to > file.length) return Fail(Code::kBusy);  // No quota would count that data.
  }
  return plan;
}

// Adds each new record in full and then shrinks it, so that an object that is no longer needed gets freed.
Status Replace(Txn& txn, const ReplaceRequest& request, const Replacement& replacement) {
  ASSIGN_OR_RETURN(Inode inode, GetFile(txn, request.inode));
  for (const auto& old : replacement.removed) RETURN_IF_ERROR(txn.RemoveChunk(&inode, old));
  for (const auto& [record, from, to] : replacement.added) {
    txn.AddChunk(&inode, record, record.sequence);
    if (from == to) {
      RETURN_IF_ERROR(txn.RemoveChunk(&inode, record));
    } else if (to - from < record.len) {
      RETURN_IF_ERROR(txn.ShrinkChunk(&inode, record, from, to - from));
    }
  }
  txn.PutInode(inode);
  return {};
}

}  // namespace

Result<std::vector<Status>> ReplaceChunks(Txn& txn, const std::vector<ReplaceRequest>& requests) {
  std::vector<Status> statuses;
  std::vector<Replacement> plans(requests.size());
  NewObjects objects;
  std::set<std::pair<InodeId, uint32_t>> chunks;
  for (size_t i = 0; i < requests.size(); ++i) {
    const auto& [inode, before, after] = requests[i];
    const bool duplicate =
        !before.empty() && !chunks.emplace(inode, ChunkOf(txn, before.front().offset)).second;
    auto plan = duplicate ? Fail(inode ? Code::kBusy : Code::kNotFound) : PlanRequest(txn, requests[i]);
    statuses.push_back(StatusOnly(plan));
    if (plan) {
      plans[i] = *std::move(plan);
      RETURN_IF_ERROR(objects.Add(txn, inode, after));
    } else if (plan.error().code() != Code::kBusy && plan.error().code() != Code::kNotFound) {
      return Fail(plan.error());
    }
  }
  objects.Put(txn);
  for (size_t i = 0; i < requests.size(); ++i) {
    if (statuses[i].ok()) RETURN_IF_ERROR(Replace(txn, requests[i], plans[i]));
  }
  return statuses;
}

// Makes [offset, offset + len) read as zeros. The caller stores the inode.
static Status ClearRange(Txn& txn, Inode* inode, uint64_t offset, uint64_t len) {
  const uint64_t chunk = txn.fs().chunk_size;
  for (uint64_t at = offset; at < offset + len;) {
    // Skip holes in one step, because they can span billions of chunks.
    ASSIGN_OR_RETURN(const auto next, NextUsedChunk(txn, inode->id, ChunkOf(txn, at)));
    if (!next || *next * chunk >= offset + len) break;
    at = std::max(at, *next * chunk);
    uint64_t to = std::min(offset + len, (at / chunk + 1) * chunk);
    ASSIGN_OR_RETURN(auto existing, txn.ChunkRecords(inode->id, ChunkOf(txn, at)));
    bool split = false;
    for (const auto& e : existing) {
      uint64_t from = std::max(e.offset, at), end = std::min(e.end(), to);
      if (from >= end) continue;
      if (from == e.offset && end == e.end()) {
        RETURN_IF_ERROR(txn.RemoveChunk(inode, e));
      } else if (from == e.offset) {
        RETURN_IF_ERROR(txn.ShrinkChunk(inode, e, end, e.end() - end));
      } else if (end == e.end()) {
        RETURN_IF_ERROR(txn.ShrinkChunk(inode, e, e.offset, from - e.offset));
      } else {
        split = true;
      }
    }
    if (split) {
      txn.AddChunk(inode, {.offset = at, .len = to - at}, NextSequence(existing));
    }
    at = to;
  }
  return Status();
}

Result<Inode> ZeroRange(Txn& txn, InodeId id, uint64_t offset, uint64_t len, bool kill_suid_gid) {
  ASSIGN_OR_RETURN(Inode inode, GetFile(txn, id));
  RETURN_IF_ERROR(CheckUnprotected(inode));
  // There are no records past the end of the file.
  if (offset < inode.length)
    RETURN_IF_ERROR(ClearRange(txn, &inode, offset, std::min(len, inode.length - offset)));
  MarkDataModified(txn, &inode, kill_suid_gid);
  txn.PutInode(inode);
  return inode;
}

Result<Inode> Allocate(Txn& txn, InodeId id, uint64_t end, bool extend, bool kill_suid_gid) {
  ASSIGN_OR_RETURN(Inode inode, GetFile(txn, id));
  RETURN_IF_ERROR(CheckNotImmutable(inode));
  if (end > txn.fs().max_file_size()) return Fail(Code::kFileTooBig);
  if (extend && end > inode.length) {
    inode.length = end;
  }
  MarkDataModified(txn, &inode, kill_suid_gid);
  txn.PutInode(inode);
  return inode;
}

Result<SharedRange> ReadSharedRange(const Reader& reader, InodeId from, uint64_t offset, uint64_t len,
                                    uint32_t max_records, uint64_t max_bytes) {
  ASSIGN_OR_RETURN(const Inode file, reader.GetInode(from));
  if (file.is_dir()) return Fail(Code::kIsDirectory);
  if (!file.is_file() || len > file.length || offset > file.length - len) return Fail(Code::kInvalid);
  // Avoid reading far more records than the result can hold.
  Result<std::vector<ChunkRecord>> records;
  for (const uint64_t chunk = reader.fs().chunk_size;; len /= 2) {
    records = RecordsInRange(reader, from, offset, len,
                             len > chunk ? max_bytes + max_records * kRecordBytes : UINT64_MAX);
    if (records) break;
    if (records.error().code() != Code::kTooBig) return Fail(records.error());
  }
  SharedRange range;
  uint64_t bytes = 0;
  for (const Piece& piece : Resolve(*records, offset, len)) {
    uint64_t end = piece.end();
    if (piece.record >= 0) {
      if (range.records.size() >= max_records || bytes >= max_bytes) break;
      const ChunkRecord& record = (*records)[static_cast<size_t>(piece.record)];
      if (record.is_inline()) end = std::min(end, piece.offset + max_bytes - bytes);
      range.records.push_back(SliceRecord(record, piece.offset, end));
      range.records.back().offset -= offset;
      bytes += VariableBytes(range.records.back());
    }
    range.len = end - offset;
    if (end < piece.end()) break;
  }
  return range;
}

Result<Inode> WriteSharedRange(Txn& txn, const SharedRange& range, InodeId to, uint64_t offset,
                               bool kill_suid_gid) {
  ASSIGN_OR_RETURN(Inode file, GetFile(txn, to));
  RETURN_IF_ERROR(CheckUnprotected(file));
  const uint64_t limit = txn.fs().max_file_size(), chunk = txn.fs().chunk_size;
  if (range.len > limit || offset > limit - range.len) return Fail(Code::kFileTooBig);
  std::vector<ChunkRecord> copies;  // Split at the target's chunk boundaries.
  for (ChunkRecord record : range.records) {
    if (record.len > chunk) return Fail(Code::kInvalid, "a chunk record is longer than a chunk");
    record.offset += offset;
    for (uint64_t at = record.offset; at < record.end(); at = copies.back().end())
      copies.push_back(SliceRecord(record, at, std::min(record.end(), (at / chunk + 1) * chunk)));
  }
  // Add the new references before dropping the old ones, so that a shared object is not freed.
  for (const auto& c : copies) {
    if (c.in_object()) RETURN_IF_ERROR(txn.ChangeRefs(PartitionOf(to), c, +1));
  }
  RETURN_IF_ERROR(ClearRange(txn, &file, offset, range.len));
  for (size_t i = 0; i < copies.size();) {
    const uint32_t index = ChunkOf(txn, copies[i].offset);
    ASSIGN_OR_RETURN(const auto existing, txn.ChunkRecords(to, index));
    for (uint64_t sequence = NextSequence(existing);
         i < copies.size() && ChunkOf(txn, copies[i].offset) == index; ++i)
      txn.AddChunk(&file, copies[i], sequence++);
  }
  file.length = std::max(file.length, offset + range.len);
  MarkDataModified(txn, &file, kill_suid_gid);
  txn.PutInode(file);
  return file;
}

Result<CloneReply> CloneRange(Txn& txn, const CloneRangeOp& request) {
  ASSIGN_OR_RETURN(Inode from, GetFile(txn, request.from));
  CloneReply reply;
  ASSIGN_OR_RETURN(reply.to, GetFile(txn, request.to));
  if (PartitionOf(request.from) != PartitionOf(request.to)) return Fail(Code::kCrossDevice);  // Needs loans.
  if (request.len == 0) return reply;
  if (request.len > from.length || request.from_offset > from.length - request.len)
    return Fail(Code::kInvalid);
  if (const uint64_t limit = txn.fs().max_file_size();
      request.len > limit || request.to_offset > limit - request.len)
    return Fail(Code::kFileTooBig);
  // Removing the overwritten records must fit into the same batch, so shorten the range if there are many.
  constexpr uint64_t kMaxOverwrittenBytes = kMaxBatchRecords / 5 * kRecordBytes;
  uint64_t len = request.len;
  for (; len > txn.fs().chunk_size; len /= 2) {
    const auto overwritten_records =
        RecordsInRange(txn, request.to, request.to_offset, len, kMaxOverwrittenBytes);
    if (overwritten_records || overwritten_records.error().code() != Code::kTooBig) break;
  }
  ASSIGN_OR_RETURN(const SharedRange range, ReadSharedRange(txn, request.from, request.from_offset, len,
                                                            request.max_records, kMaxBatchBytes / 4));
  ASSIGN_OR_RETURN(reply.to,
                   WriteSharedRange(txn, range, request.to, request.to_offset, request.kill_suid_gid));
  reply.bytes = range.len;
  return reply;
}

namespace {

// Returns the records that extend past `length`, ordered by their end. If there are more than `enough`, it
// may return only those of the last chunks. It scans backwards with a window that doubles across holes and
// halves when it holds too many records.
Result<std::vector<ChunkRecord>> LastRecords(const Txn& txn, const Inode& inode, uint64_t length,
                                             uint32_t enough) {
  const uint64_t chunk = txn.fs().chunk_size;
  std::vector<ChunkRecord> found;
  bool grows = true;
  uint64_t end = (std::min(inode.length, txn.fs().max_file_size()) + chunk - 1) / chunk * chunk;
  for (uint64_t window = chunk; end > length && found.size() <= enough;) {
    const uint64_t begin = end - std::min(window, end - length);
    auto more = RecordsInRange(txn, inode.id, begin, end - begin,
                               window > chunk ? (uint64_t{enough} + 1) * kRecordBytes : UINT64_MAX);
    if (more) {
      std::ranges::move(*more, std::back_inserter(found));
      end = begin;
      grows |= !more->empty();
      if (grows) window *= 2;
    } else if (more.error().code() == Code::kTooBig) {
      grows = false;
      window /= 2;
    } else {
      return more;
    }
  }
  std::ranges::sort(found, {}, &ChunkRecord::end);
  return found;
}

}  // namespace

Result<bool> TruncateRecords(Txn& txn, Inode* inode, uint64_t length, uint32_t max_records) {
  ASSIGN_OR_RETURN(auto cut, LastRecords(txn, *inode, length, max_records));
  const uint64_t requested = length;
  if (cut.size() > max_records) {
    // End the file at the start of a record. Cutting at an end makes no progress if many records share it.
    const auto first_removed = cut.end() - max_records;
    std::ranges::nth_element(cut, first_removed, {}, &ChunkRecord::offset);
    length = std::max(length, first_removed->offset);
  }
  for (const auto& r : cut) {
    if (r.offset >= length) {
      RETURN_IF_ERROR(txn.RemoveChunk(inode, r));
    } else if (r.end() > length) {
      RETURN_IF_ERROR(txn.ShrinkChunk(inode, r, r.offset, length - r.offset));
    }
  }
  inode->length = length;
  return length == requested;
}

Result<bool> PurgeOrphan(Txn& txn, InodeId id, uint32_t max_records) {
  ASSIGN_OR_RETURN(bool orphan, txn.IsOrphan(id));
  if (!orphan) return true;
  auto found = txn.GetInode(id);
  if (!found) {
    if (found.error().code() != Code::kNotFound) return Fail(found.error());
    txn.DeleteOrphan(id);
    return true;
  }
  Inode inode = *std::move(found);
  if (inode.tombstones > 0) {
    inode.flags |= kRetired;
    txn.PutInode(inode);
    txn.DeleteOrphan(id);
    return true;
  }
  // Delete from the end, so that the next call does not scan this call's deleted keys, which is slow in
  // RocksDB.
  ASSIGN_OR_RETURN(auto records, LastRecords(txn, inode, 0, max_records));
  for (uint32_t i = 0; i < max_records && !records.empty(); ++i, records.pop_back())
    RETURN_IF_ERROR(txn.RemoveChunk(&inode, records.back()));
  if (!records.empty()) {
    inode.length = records.back().end();
    txn.PutInode(inode);
    return false;
  }
  std::vector<std::string> xattrs;
  const std::string begin = InodePrefix(txn.fs().fs, KeyKind::kXattr, id);
  if ((inode.flags & kHasXattrs) != 0) {
    RETURN_IF_ERROR(txn.view().ScanPrefix(begin, [&](std::string_view key, std::string_view) {
      xattrs.emplace_back(key);
      return true;
    }));
  }
  for (const auto& key : xattrs) txn.Del(key);
  txn.DeleteInode(inode);
  txn.DeleteOrphan(id);
  return true;
}

Result<std::vector<ChunkRecord>> RecordsInRange(const Reader& reader, InodeId inode, uint64_t offset,
                                                uint64_t len, uint64_t max_bytes) {
  std::vector<ChunkRecord> records;
  if (len == 0) return records;
  const uint64_t chunk = reader.fs().chunk_size;
  const uint64_t limit = reader.fs().max_file_size();
  uint64_t end = len > limit - std::min(offset, limit) ? limit : offset + len;
  if (offset >= end) return records;
  auto first = static_cast<uint32_t>(offset / chunk);
  uint64_t last = (end - 1) / chunk;
  std::string to = last >= ~uint32_t{0} ? kv::PrefixEnd(InodePrefix(reader.fs().fs, KeyKind::kChunk, inode))
                                        : ChunkPrefix(reader.fs().fs, inode, static_cast<uint32_t>(last + 1));
  uint64_t bytes = 0;
  RETURN_IF_ERROR(reader.ScanChunks(inode, ChunkPrefix(reader.fs().fs, inode, first), to, offset, end,
                                    [&](ChunkRecord&& record) {
                                      bytes += kRecordBytes + VariableBytes(record);
                                      records.push_back(std::move(record));
                                      return bytes <= max_bytes;
                                    }));
  if (bytes > max_bytes)
    return Fail(Code::kTooBig, "the range has too many chunk records; request a smaller range");
  return records;
}

}  // namespace curvefs::meta
