// LogStore stores the Raft logs of all replicas on one disk in a single stream of records.
//
// Each group has a hard state (term, vote, commit index), a base (the last entry before its log) and the
// entries after the base. A change is visible immediately and becomes durable with the next Sync. One write
// and one fdatasync serve all groups and all concurrent callers (group commit).
//
// The stream is a kv::Journal, which provides segments, checksums and recovery from torn or failed writes.
// Each frame holds one record (log_record.h). Memory holds an index of all live entries, 40 bytes each, and
// the payloads that are recent or not yet written. Other payloads are read from disk and verified.
//
// Trim deletes the segments that no group needs. If there are too many segments, it first copies the live
// records of the oldest ones to the end of the stream, so that an idle group cannot pin the log of a busy
// one. It thereby keeps the stream within twice the live bytes, or within max_segments.
//
// All functions are thread-safe. The caller must serialize the changes to each group.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/kv/journal.h"
#include "server/raft/types.h"

namespace curvefs::raft {

struct LogRecord;
enum class RecordKind : uint8_t;

struct LogOptions {
  // The store overrides `payload_format`, `on_located` and `from_oldest`.
  kv::JournalOptions journal{.segment_bytes = 64 << 20};
  size_t cache_bytes = 64 << 20;  // Limits the cached payloads.
  // Trim copies live records if there are more segments than this and at least half of their bytes are dead.
  // With fewer dead bytes, it would copy the same records repeatedly and free little.
  size_t max_segments = 4;
  // Copying a log blocks all groups. A log larger than eager_copy_bytes is therefore first reported as
  // GroupLogInfo::blocks_trim for max_deferred_trims calls of Trim, so that its group can take a checkpoint
  // instead.
  uint64_t eager_copy_bytes = 64 << 20;
  uint32_t max_deferred_trims = 12;
  // If all logs together are larger, Trim gives each group an equal share as GroupLogInfo::limit_bytes.
  uint64_t max_live_bytes = 256 << 20;
};

struct GroupLogInfo {
  HardState hard;
  CheckpointMeta base;
  Index last = 0;                     // Equal to base.index if there are no entries.
  uint64_t bytes = 0;                 // The total size of the payloads.
  bool blocks_trim = false;           // Trim will copy this log unless it is compacted soon.
  uint64_t limit_bytes = UINT64_MAX;  // The group should compact its log if `bytes` is larger.
};

class LogStore {
 public:
  // Recovers the logs in the existing directory `dir`. `disk` must outlive the store. `recovery` may be null.
  // If a durable record is damaged, returns kCorrupt with the file name and offset.
  static Result<std::unique_ptr<LogStore>> Open(Disk& disk, std::string dir, LogOptions options,
                                                kv::JournalRecovery* recovery);

  std::vector<GroupId> Groups() const;
  // Returns nullopt if the group has no log.
  std::optional<GroupLogInfo> Info(GroupId group) const;
  // Returns the term of an entry or of the base, or nullopt for any other index.
  std::optional<Term> TermOf(GroupId group, Index index) const;
  // Returns the longest prefix of the entries [begin, end) whose payloads fit into `max_bytes`, but at least
  // one entry. Returns kNotFound if `begin` is not in the log.
  Result<std::vector<Entry>> Read(GroupId group, Index begin, Index end, uint64_t max_bytes) const;
  // Returns the lowest base at which the entries up to `last` would have at most `max_bytes` of payloads.
  // The group must have a log. The result is never below its current base.
  Index BaseWithin(GroupId group, Index last, uint64_t max_bytes) const;
  // An entry without its payload. Heads returns one for each entry of a group's log.
  struct EntryHead {
    Term term = 0;
    EntryKind kind = EntryKind::kData;
    uint32_t size = 0;
  };
  std::vector<EntryHead> Heads(GroupId group) const;

  // The next four functions return kNoSpace if the journal's buffer is full and cannot be written. They then
  // have no effect, except that a large Append may have stored a prefix of its entries.

  // Replaces the group's log with an empty one that follows `base`. Creates the group if necessary.
  Status Reset(GroupId group, const CheckpointMeta& base, const HardState& hard);
  // Stores a hard state (unless null) and entries (unless empty). The entries must be consecutive and start
  // in (base.index, last + 1]. They replace the log from their first index on.
  Status Append(GroupId group, const HardState* hard, std::span<const Entry> entries);
  // Discards the entries up to and including base.index, which must not exceed the last index.
  Status Compact(GroupId group, const CheckpointMeta& base);
  Status Remove(GroupId group);

  // Makes all earlier changes durable. Blocks on I/O.
  Status Sync();
  // Frees disk space as described above. Blocks on I/O. Call it periodically.
  Status Trim();

  kv::JournalStats stats() const { return journal_->stats(); }
  // The total size of the entries that Trim has copied.
  uint64_t rewritten_bytes() const;

 private:
  struct Slot {  // One log entry.
    Term term = 0;
    Seq seq = 0;  // The frame that holds the entry.
    uint32_t size = 0;
    EntryKind kind = EntryKind::kData;
    Payload payload;  // Null if the payload is empty or not cached.
  };
  struct GroupLog {
    HardState hard;
    CheckpointMeta base;
    Seq hard_seq = 0, base_seq = 0;  // The frames that hold `hard` and `base`.
    std::deque<Slot> slots;          // slots[i] has index base.index + 1 + i.
    uint64_t bytes = 0;
    // A copy of the log was interrupted. It must be redone before any segment is deleted, because recovery
    // would otherwise take the partial copy for the entire log.
    bool half_copied = false;
    uint32_t trims_waited = 0;  // Consecutive calls of Trim that waited for a compaction.

    // Used only during recovery:
    bool complete = false;  // All records since the group's last reset have been seen.
    CheckpointMeta stated;  // The base in the most recent record that had one.
    Seq stated_seq = 0;
    Index last() const { return base.index + slots.size(); }
    Seq OldestFrame() const;
  };
  struct Cached {
    GroupId group;
    Index index;
    Seq seq;
  };

  LogStore() = default;
  Status Replay(Seq seq, std::string_view bytes);
  Status ReplayBase(Seq seq, const LogRecord& record, GroupLog* log) CURVEFS_REQUIRES(mu_);
  Status CheckReplayed() CURVEFS_REQUIRES(mu_);
  Status ReplayEntries(Seq seq, const LogRecord& record, std::span<const uint32_t> sizes, GroupLog* log)
      CURVEFS_REQUIRES(mu_);
  void RecordPlace(Seq seq, kv::FrameLocation place);
  std::optional<kv::FrameLocation> PlaceOf(Seq seq) const;
  Status AppendRecord(RecordKind kind, GroupId group, const HardState* hard, const CheckpointMeta* base,
                      std::span<const Entry> entries, Seq* seq) CURVEFS_REQUIRES(mu_);
  void TruncateFrom(GroupLog* log, Index from) CURVEFS_REQUIRES(mu_);
  void Push(GroupId group, GroupLog* log, Slot slot) CURVEFS_REQUIRES(mu_);
  void CompactMemory(GroupLog* log, const CheckpointMeta& base) CURVEFS_REQUIRES(mu_);
  void Evict() CURVEFS_REQUIRES(mu_);
  void Uncache(Slot* slot) CURVEFS_REQUIRES(mu_);
  Slot* Find(const Cached& cached) CURVEFS_REQUIRES(mu_);
  struct Frame {  // The most recently decoded frame.
    Seq seq = 0;
    std::vector<Entry> entries;
  };
  Status CopyOld(Seq keep_from);
  Status Copy(GroupId group, GroupLog* log) CURVEFS_REQUIRES(mu_);
  Status CopyPart(GroupId group, GroupLog* log, std::vector<Entry>* part) CURVEFS_REQUIRES(mu_);
  Result<Payload> Load(const Entry& entry, Seq seq, Frame* frame) const;
  Result<std::vector<Entry>> ReadOnce(GroupId group, Index begin, Index end, uint64_t max_bytes,
                                      bool* moved) const;

  LogOptions options_;
  std::unique_ptr<kv::Journal> journal_;

  Mutex trimming_mu_ CURVEFS_ACQUIRED_BEFORE(mu_);  // Serializes Trim. Held during I/O.

  // Held during I/O only when the journal's buffer is full or Trim copies a log.
  mutable Mutex mu_ CURVEFS_ACQUIRED_BEFORE(places_mu_);
  std::map<GroupId, GroupLog> groups_ CURVEFS_GUARDED_BY(mu_);
  std::deque<Cached> cached_ CURVEFS_GUARDED_BY(mu_);  // In eviction order. May refer to deleted entries.
  size_t cached_bytes_ CURVEFS_GUARDED_BY(mu_) = 0, cached_payloads_ CURVEFS_GUARDED_BY(mu_) = 0;
  Seq trimmed_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t rewritten_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t share_bytes_ CURVEFS_GUARDED_BY(mu_) = UINT64_MAX;

  mutable Mutex places_mu_;
  // places_[i] is the position on disk of frame first_place_ + i.
  std::deque<kv::FrameLocation> places_ CURVEFS_GUARDED_BY(places_mu_);
  Seq first_place_ CURVEFS_GUARDED_BY(places_mu_) = 0;
};

}  // namespace curvefs::raft
