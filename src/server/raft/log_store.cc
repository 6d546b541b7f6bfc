#include "server/raft/log_store.h"

#include <algorithm>

#include "common/base/format.h"
#include "server/raft/log_record.h"

namespace curvefs::raft {
namespace {

// Limits the size of a record, because reading one entry from disk reads its entire record.
constexpr size_t kRecordBytes = 256 << 10;
constexpr size_t kEntryOnDisk = 16;          // The approximate overhead of an entry, in bytes.
constexpr size_t kMaxStaleCacheRefs = 1024;  // Elements of cached_ whose payload is no longer cached.

std::unexpected<Status> InconsistentRecord(Seq seq, const std::string& what) {
  return Fail(Code::kCorrupt, fmt::format("record {} of the Raft log is inconsistent: {}", seq, what));
}

// Returns how many of the entries fit into one record.
size_t RecordPart(std::span<const Entry> entries) {
  size_t bytes = 0;
  for (size_t i = 0; i < entries.size(); ++i) {
    bytes += BytesOf(entries[i].payload).size() + sizeof(Entry);
    if (i > 0 && bytes > kRecordBytes) return i;
  }
  return entries.size();
}

}  // namespace

Result<std::unique_ptr<LogStore>> LogStore::Open(Disk& disk, std::string dir, LogOptions options,
                                                 kv::JournalRecovery* recovery) {
  std::unique_ptr<LogStore> store(new LogStore);
  LogStore* self = store.get();
  options.journal.payload_format = &kRaftLogContent;
  options.journal.from_oldest = true;
  options.journal.on_located = [self](Seq seq, kv::FrameLocation place) { self->RecordPlace(seq, place); };
  self->options_ = options;
  kv::JournalRecovery report;
  ASSIGN_OR_RETURN(
      self->journal_,
      kv::Journal::Open(
          disk, dir, 0, [self](Seq seq, std::string_view bytes) { return self->Replay(seq, bytes); },
          options.journal, &report));
  if (recovery) *recovery = report;
  MutexLock lock(self->mu_);
  // Trim makes its record durable before it deletes a segment, so any other gap means lost files.
  if (report.first > self->trimmed_ + 1) {
    return Fail(Code::kCorrupt,
                fmt::format("the oldest segments of the Raft log in {} are missing: it starts at record {}, "
                            "but only the records up to {} were trimmed. Restore the files, or remove this "
                            "metaserver's replicas from their copysets and add new ones",
                            dir, report.first, self->trimmed_));
  }
  RETURN_IF_ERROR(self->CheckReplayed());
  return store;
}

// ---- Recovery
//
// Trimmed segments may have held the start of a group's history. Trim retains all live state, so the final
// result is correct, but replay can meet dead entries that follow nothing and bases that do not match them.
// Such gaps count as corruption only once a Reset record has established the group's entire state
// (GroupLog::complete).

Status LogStore::Replay(Seq seq, std::string_view bytes) {
  std::vector<uint32_t> sizes;
  ASSIGN_OR_RETURN(LogRecord record, DecodeRecord(bytes, false, &sizes));
  MutexLock lock(mu_);
  if (record.kind == RecordKind::kTrim) {
    if (record.trimmed >= seq) return InconsistentRecord(seq, "it trims later records").error();
    trimmed_ = std::max(trimmed_, record.trimmed);
    return {};
  }
  if (record.kind == RecordKind::kRemove) {
    groups_.erase(record.group);
    return {};
  }
  GroupLog& log = groups_[record.group];
  if (record.kind == RecordKind::kReset) log = {.complete = true};
  if (record.hard) {
    log.hard = *record.hard;
    log.hard_seq = seq;
  }
  if (record.base) RETURN_IF_ERROR(ReplayBase(seq, record, &log));
  RETURN_IF_ERROR(ReplayEntries(seq, record, sizes, &log));
  if (record.kind == RecordKind::kRewrite)
    log.half_copied = (record.entries.empty() ? log.base.index : record.entries.back().index) < log.last();
  return {};
}

Status LogStore::ReplayBase(Seq seq, const LogRecord& record, GroupLog* log) {
  const CheckpointMeta& base = *record.base;
  log->stated = base;
  log->stated_seq = seq;
  if (base.index >= log->base.index && base.index <= log->last()) {
    CompactMemory(log, base);
  } else if (record.kind == RecordKind::kReset || (!log->complete && base.index > log->last())) {
    TruncateFrom(log, log->base.index + 1);
    log->base = base;
  } else if (log->complete) {
    return InconsistentRecord(seq, "its base is outside the log").error();
  } else {
    return {};  // The base refers to dead entries.
  }
  log->base_seq = seq;
  return {};
}

Status LogStore::ReplayEntries(Seq seq, const LogRecord& record, std::span<const uint32_t> sizes,
                               GroupLog* log) {
  for (size_t i = 0; i < record.entries.size(); ++i) {
    const Entry& e = record.entries[i];
    const bool fits = e.index > log->base.index && e.index <= log->last() + 1;
    if (!fits && log->complete) return InconsistentRecord(seq, "its entries do not continue the log").error();
    if (!fits) {
      TruncateFrom(log, log->base.index + 1);
      const bool stated = log->stated.index == e.index - 1;
      log->base = stated ? log->stated : CheckpointMeta{.index = e.index - 1};
      log->base_seq = stated ? log->stated_seq : 0;  // 0 means that the base is unknown.
    }
    if (e.index <= log->last()) {
      Slot& old = log->slots[e.index - log->base.index - 1];
      if (record.kind == RecordKind::kRewrite && old.term == e.term) {
        old.seq = seq;  // A copy relocates one entry and does not truncate the log.
        continue;
      }
      TruncateFrom(log, e.index);
    }
    Push(record.group, log, {.term = e.term, .seq = seq, .size = sizes[i], .kind = e.kind});
  }
  return {};
}

Status LogStore::CheckReplayed() {
  for (auto& [group, log] : groups_) {
    if (log.base_seq == 0 || log.hard_seq == 0) {
      return {Code::kCorrupt,
              fmt::format("the Raft log has entries of group {} but lacks its base or hard state", group)};
    }
    log.complete = true;
    log.stated = {};
  }
  return {};
}

// ---- Frame positions

void LogStore::RecordPlace(Seq seq, kv::FrameLocation place) {
  MutexLock lock(places_mu_);
  if (places_.empty()) first_place_ = seq;
  CURVEFS_CHECK(seq == first_place_ + places_.size());
  places_.push_back(place);
}

std::optional<kv::FrameLocation> LogStore::PlaceOf(Seq seq) const {
  MutexLock lock(places_mu_);
  if (seq < first_place_ || seq - first_place_ >= places_.size()) return std::nullopt;
  return places_[seq - first_place_];
}

// ---- Reading

std::vector<GroupId> LogStore::Groups() const {
  MutexLock lock(mu_);
  std::vector<GroupId> ids;
  for (const auto& [id, log] : groups_) ids.push_back(id);
  return ids;
}

std::optional<GroupLogInfo> LogStore::Info(GroupId group) const {
  MutexLock lock(mu_);
  auto it = groups_.find(group);
  if (it == groups_.end()) return std::nullopt;
  const GroupLog& log = it->second;
  return GroupLogInfo{
      .hard = log.hard,
      .base = log.base,
      .last = log.last(),
      .bytes = log.bytes,
      .blocks_trim = log.trims_waited > 0,
      .limit_bytes = std::min(share_bytes_, log.trims_waited > 0 ? options_.eager_copy_bytes : UINT64_MAX)};
}

Index LogStore::BaseWithin(GroupId group, Index last, uint64_t max_bytes) const {
  MutexLock lock(mu_);
  const GroupLog& log = groups_.at(group);
  Index base = std::clamp(last, log.base.index, log.last());
  for (uint64_t bytes = 0; base > log.base.index; --base) {
    bytes += log.slots[base - log.base.index - 1].size;
    if (bytes > max_bytes) break;
  }
  return base;
}

std::optional<Term> LogStore::TermOf(GroupId group, Index index) const {
  MutexLock lock(mu_);
  auto it = groups_.find(group);
  if (it == groups_.end()) return std::nullopt;
  const GroupLog& log = it->second;
  if (index == log.base.index) return log.base.term;
  if (index < log.base.index || index > log.last()) return std::nullopt;
  return log.slots[index - log.base.index - 1].term;
}

std::vector<LogStore::EntryHead> LogStore::Heads(GroupId group) const {
  MutexLock lock(mu_);
  std::vector<EntryHead> heads;
  auto it = groups_.find(group);
  if (it == groups_.end()) return heads;
  for (const Slot& slot : it->second.slots) heads.push_back({slot.term, slot.kind, slot.size});
  return heads;
}

Result<std::vector<Entry>> LogStore::Read(GroupId group, Index begin, Index end, uint64_t max_bytes) const {
  for (;;) {
    bool moved = false;
    auto entries = ReadOnce(group, begin, end, max_bytes, &moved);
    if (entries || !moved) return entries;
  }
}

// Sets *moved if it failed because a concurrent Trim relocated an entry and deleted its old frame.
Result<std::vector<Entry>> LogStore::ReadOnce(GroupId group, Index begin, Index end, uint64_t max_bytes,
                                              bool* moved) const {
  std::vector<Entry> entries;
  std::vector<Seq> frames;  // For each entry, the frame to read its payload from, or 0.
  {
    MutexLock lock(mu_);
    auto it = groups_.find(group);
    if (it == groups_.end()) return Fail(Code::kNotFound);
    const GroupLog& log = it->second;
    if (begin <= log.base.index || begin > log.last()) return Fail(Code::kNotFound);
    uint64_t bytes = 0;
    for (Index i = begin; i < std::min(end, log.last() + 1); ++i) {
      const Slot& slot = log.slots[i - log.base.index - 1];
      bytes += slot.size;
      if (i > begin && bytes > max_bytes) break;
      entries.push_back({.term = slot.term, .index = i, .kind = slot.kind, .payload = slot.payload});
      frames.push_back(slot.size > 0 && !slot.payload ? slot.seq : 0);
    }
  }
  Frame frame;
  for (size_t i = 0; i < entries.size(); ++i) {
    if (frames[i] == 0) continue;
    auto payload = Load(entries[i], frames[i], &frame);
    *moved = !payload && !PlaceOf(frames[i]);
    ASSIGN_OR_RETURN(entries[i].payload, std::move(payload));
  }
  return entries;
}

uint64_t LogStore::rewritten_bytes() const {
  MutexLock lock(mu_);
  return rewritten_bytes_;
}

// ---- Changes

Status LogStore::Reset(GroupId group, const CheckpointMeta& base, const HardState& hard) {
  MutexLock lock(mu_);
  Seq seq = 0;
  RETURN_IF_ERROR(AppendRecord(RecordKind::kReset, group, &hard, &base, {}, &seq));
  GroupLog& log = groups_[group];
  TruncateFrom(&log, log.base.index + 1);
  log = {.hard = hard, .base = base, .hard_seq = seq, .base_seq = seq, .complete = true};
  return {};
}

Status LogStore::Append(GroupId group, const HardState* hard, std::span<const Entry> entries) {
  MutexLock lock(mu_);
  auto it = groups_.find(group);
  CURVEFS_CHECK(it != groups_.end());
  GroupLog& log = it->second;
  if (!entries.empty()) {
    CURVEFS_CHECK(entries[0].index > log.base.index && entries[0].index <= log.last() + 1);
  }
  bool first = true;
  while (first || !entries.empty()) {
    auto part = entries.first(RecordPart(entries));
    Seq seq = 0;
    RETURN_IF_ERROR(AppendRecord(RecordKind::kAppend, group, first ? hard : nullptr, nullptr, part, &seq));
    if (first && hard) {
      log.hard = *hard;
      log.hard_seq = seq;
    }
    for (const Entry& e : part) {
      if (e.index <= log.last()) TruncateFrom(&log, e.index);
      CURVEFS_CHECK(e.index == log.last() + 1);
      Push(group, &log,
           {.term = e.term,
            .seq = seq,
            .size = static_cast<uint32_t>(BytesOf(e.payload).size()),
            .kind = e.kind,
            .payload = e.payload});
    }
    entries = entries.subspan(part.size());
    first = false;
  }
  Evict();
  return {};
}

Status LogStore::Compact(GroupId group, const CheckpointMeta& base) {
  MutexLock lock(mu_);
  auto it = groups_.find(group);
  CURVEFS_CHECK(it != groups_.end());
  GroupLog& log = it->second;
  CURVEFS_CHECK(base.index <= log.last());
  if (base.index <= log.base.index) return {};
  Seq seq = 0;
  RETURN_IF_ERROR(AppendRecord(RecordKind::kCompact, group, nullptr, &base, {}, &seq));
  CompactMemory(&log, base);
  log.base_seq = seq;
  // Groups write their checkpoints one at a time, so give the other waiting groups more time.
  if (std::exchange(log.trims_waited, 0) > 0) {
    for (auto& [id, other] : groups_) other.trims_waited = std::min(other.trims_waited, 1u);
  }
  return {};
}

Status LogStore::Remove(GroupId group) {
  MutexLock lock(mu_);
  auto it = groups_.find(group);
  if (it == groups_.end()) return {};
  Seq seq = 0;
  RETURN_IF_ERROR(AppendRecord(RecordKind::kRemove, group, nullptr, nullptr, {}, &seq));
  TruncateFrom(&it->second, it->second.base.index + 1);
  groups_.erase(it);
  return {};
}

Status LogStore::Sync() {
  return journal_->Sync(journal_->last());
}

// ---- Trimming

Seq LogStore::GroupLog::OldestFrame() const {
  Seq oldest = std::min(hard_seq, base_seq);
  // Check every slot, because an interrupted copy leaves earlier entries in newer frames.
  for (const Slot& slot : slots) oldest = std::min(oldest, slot.seq);
  return oldest;
}

Status LogStore::Trim() {
  MutexLock trimming(trimming_mu_);
  uint64_t live_bytes = 0;
  {
    MutexLock lock(mu_);
    for (const auto& [group, log] : groups_) live_bytes += log.bytes + log.slots.size() * kEntryOnDisk;
    share_bytes_ =
        live_bytes > options_.max_live_bytes ? options_.max_live_bytes / groups_.size() : UINT64_MAX;
  }
  // If nonzero, live records before this frame are copied so that the segments before it can be deleted.
  Seq keep_from = 0;
  {
    MutexLock lock(places_mu_);
    std::vector<Seq> segments;
    for (const kv::FrameLocation& place : places_) {
      if (segments.empty() || segments.back() != place.segment) segments.push_back(place.segment);
    }
    const size_t allowed =
        std::max<size_t>({options_.max_segments, 2 * live_bytes / options_.journal.segment_bytes, 1});
    if (segments.size() > allowed) keep_from = segments[segments.size() - allowed];
  }
  RETURN_IF_ERROR(CopyOld(keep_from));
  Seq upto = 0;
  {
    MutexLock lock(mu_);
    Seq oldest = journal_->last() + 1;
    for (const auto& [group, log] : groups_) oldest = std::min(oldest, log.OldestFrame());
    upto = oldest - 1;
    MutexLock places(places_mu_);
    // There is nothing to do unless the entire oldest segment is dead.
    size_t n = 0;
    while (n < places_.size() && places_[n].segment == places_[0].segment) ++n;
    if (n == places_.size() || first_place_ + n > upto + 1) return {};
  }
  // The trim record must be durable first. Otherwise recovery would report the deleted files as lost.
  {
    MutexLock lock(mu_);
    ASSIGN_OR_RETURN(Seq seq, journal_->Append(EncodeTrim(upto)));
    (void)seq;
    trimmed_ = upto;
  }
  RETURN_IF_ERROR(Sync());
  {
    // The journal deletes only entire segments, so it retains the one that holds upto + 1.
    MutexLock lock(places_mu_);
    while (!places_.empty() && first_place_ <= upto) {
      places_.pop_front();
      ++first_place_;
    }
  }
  return journal_->TrimTo(upto);
}

// Releases the lock between groups, so that other threads can use the log.
Status LogStore::CopyOld(Seq keep_from) {
  for (const GroupId group : Groups()) {
    MutexLock lock(mu_);
    auto it = groups_.find(group);
    if (it == groups_.end()) continue;
    GroupLog& log = it->second;
    const bool old = keep_from > 0 && log.OldestFrame() < keep_from;
    if (old && !log.half_copied && log.bytes > options_.eager_copy_bytes &&
        ++log.trims_waited <= options_.max_deferred_trims)
      continue;
    log.trims_waited = 0;
    if (!old && !log.half_copied) continue;
    RETURN_IF_ERROR(Copy(group, &log));
    Evict();
  }
  return {};
}

// Copies the group's entire log to the end of the stream, including the entries in newer frames. Once the old
// frames are deleted, recovery starts the group's log from this copy.
Status LogStore::Copy(GroupId group, GroupLog* log) {
  log->half_copied = true;
  Seq seq = 0;
  RETURN_IF_ERROR(AppendRecord(RecordKind::kRewrite, group, &log->hard, &log->base, {}, &seq));
  log->hard_seq = log->base_seq = seq;
  std::vector<Entry> part;
  size_t bytes = 0;
  Frame frame;
  for (size_t i = 0; i < log->slots.size(); ++i) {
    const Slot& slot = log->slots[i];
    const size_t more = slot.size + sizeof(Entry);
    if (!part.empty() && bytes + more > kRecordBytes) {
      RETURN_IF_ERROR(CopyPart(group, log, &part));
      bytes = 0;
    }
    Entry e{.term = slot.term, .index = log->base.index + 1 + i, .kind = slot.kind, .payload = slot.payload};
    if (slot.size > 0 && !e.payload) {
      ASSIGN_OR_RETURN(e.payload, Load(e, slot.seq, &frame));
    }
    bytes += more;
    part.push_back(std::move(e));
  }
  if (!part.empty()) RETURN_IF_ERROR(CopyPart(group, log, &part));
  log->half_copied = false;
  return {};
}

// Writes consecutive entries as one record and clears `part`.
Status LogStore::CopyPart(GroupId group, GroupLog* log, std::vector<Entry>* part) {
  Seq seq = 0;
  RETURN_IF_ERROR(AppendRecord(RecordKind::kRewrite, group, &log->hard, &log->base, *part, &seq));
  for (Entry& copied : *part) {
    Slot& slot = log->slots[copied.index - log->base.index - 1];
    rewritten_bytes_ += slot.size + sizeof(Entry);
    slot.seq = seq;
    if (slot.size == 0) continue;
    if (!slot.payload) {  // The new frame is not on disk yet, so the payload must be cached.
      slot.payload = std::move(copied.payload);
      cached_bytes_ += slot.size;
      ++cached_payloads_;
    }
    cached_.push_back({group, copied.index, seq});
  }
  part->clear();
  return {};
}

// Reads an entry's payload from frame `seq` on disk. `frame` caches the last frame between calls.
Result<Payload> LogStore::Load(const Entry& entry, Seq seq, Frame* frame) const {
  if (frame->seq != seq) {
    auto place = PlaceOf(seq);
    if (!place) return Fail(Code::kNotFound);
    ASSIGN_OR_RETURN(std::string bytes, journal_->Read(seq, *place));
    ASSIGN_OR_RETURN(LogRecord record, DecodeRecord(bytes, true, nullptr));
    *frame = {seq, std::move(record.entries)};
  }
  const Index at = entry.index - (frame->entries.empty() ? 0 : frame->entries[0].index);
  if (at >= frame->entries.size() || frame->entries[at].term != entry.term) {
    return InconsistentRecord(seq, fmt::format("it does not contain entry {}", entry.index));
  }
  return frame->entries[at].payload;
}

Status LogStore::AppendRecord(RecordKind kind, GroupId group, const HardState* hard,
                              const CheckpointMeta* base, std::span<const Entry> entries, Seq* seq) {
  ASSIGN_OR_RETURN(*seq, journal_->Append(EncodeRecord(kind, group, hard, base, entries)));
  return {};
}

void LogStore::TruncateFrom(GroupLog* log, Index from) {
  while (log->last() >= from && !log->slots.empty()) {
    Slot& slot = log->slots.back();
    log->bytes -= slot.size;
    Uncache(&slot);
    log->slots.pop_back();
  }
}

void LogStore::Push(GroupId group, GroupLog* log, Slot slot) {
  log->bytes += slot.size;
  if (slot.payload) {
    cached_bytes_ += slot.size;
    ++cached_payloads_;
    cached_.push_back({group, log->last() + 1, slot.seq});
  }
  log->slots.push_back(std::move(slot));
}

void LogStore::CompactMemory(GroupLog* log, const CheckpointMeta& base) {
  while (log->base.index < base.index && !log->slots.empty()) {
    Slot& slot = log->slots.front();
    log->bytes -= slot.size;
    Uncache(&slot);
    log->slots.pop_front();
    ++log->base.index;
  }
  log->base = base;
}

void LogStore::Uncache(Slot* slot) {
  if (!slot->payload) return;
  slot->payload.reset();
  cached_bytes_ -= slot->size;
  --cached_payloads_;
}

// Returns the slot that `cached` refers to, or null if its payload is no longer cached.
LogStore::Slot* LogStore::Find(const Cached& cached) {
  auto it = groups_.find(cached.group);
  if (it == groups_.end()) return nullptr;
  GroupLog& log = it->second;
  if (cached.index <= log.base.index || cached.index > log.last()) return nullptr;
  Slot& slot = log.slots[cached.index - log.base.index - 1];
  return slot.seq == cached.seq && slot.payload ? &slot : nullptr;
}

// Evicts the oldest payloads until the cache is within its limit.
void LogStore::Evict() {
  while (cached_bytes_ > options_.cache_bytes && !cached_.empty()) {
    if (Slot* slot = Find(cached_.front())) {
      if (!PlaceOf(slot->seq)) break;  // Not on disk yet. The journal's buffer limits these.
      Uncache(slot);
    }
    cached_.pop_front();
  }
  if (cached_.size() > 2 * cached_payloads_ + kMaxStaleCacheRefs) {
    std::erase_if(cached_,
                  [&](const Cached& cached) CURVEFS_REQUIRES(mu_) { return Find(cached) == nullptr; });
  }
}

}  // namespace curvefs::raft
