// Journal: a write-ahead log of batches with group commit.
//
// Append copies a batch into memory and assigns its sequence number. Sync makes all batches up to a sequence
// number durable. Concurrent callers of Sync share one write and one fdatasync.
//
// On disk, the journal is a series of segment files named `journal-<first seq, 20 digits>.log`. Segments are
// preallocated and filled with zeros, so that a sync does not have to commit file metadata. A segment holds a
// header and one frame per batch. Each frame records its sequence number, the highest sequence number that
// was durable when it was written, its length and an XXH3-64 checksum. See docs/reference/formats.md.
//
// Recovery reads the segments in order and stops at the first invalid frame. If a later frame or segment
// header shows that this frame was once durable, the journal is corrupt, and Open fails with the file name
// and offset (but see JournalOptions::truncate_at_corruption). Otherwise the frame is a torn write that was
// never acknowledged, and recovery overwrites it and everything after it with zeros. Recovery skips segments
// whose batches are all in the store already, so damage in them is harmless.
//
// A failed write or sync loses nothing. Frames stay in memory until they are durable, and the next Sync
// writes them to a new segment, which supersedes the old segment from its first frame on. Meanwhile, Append
// succeeds until `max_buffer_bytes` are buffered and then fails with kNoSpace.
//
// All functions are thread-safe. A caller that needs a particular order of batches must serialize its
// appends.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "common/base/disk.h"
#include "common/base/ids.h"
#include "common/base/status.h"

namespace curvefs::kv {

// The position of a frame on disk.
struct FrameLocation {
  Seq segment = 0;      // The segment's first sequence number, which determines its file name.
  uint64_t offset = 0;  // In bytes from the start of the segment file.
};

// Describes the payloads of a journal. The journal treats payloads as opaque bytes.
struct PayloadFormat {
  uint32_t number = 0;  // Stored in each segment header: 0 for write batches, 1 for Raft log records.
  // Counts the records in a payload that this process encoded. The count is stored in the frame header.
  uint32_t (*count)(std::string_view payload) = nullptr;
  // Validates a payload that was read from disk and returns its record count.
  Result<uint32_t> (*verify)(std::string_view payload) = nullptr;
};
extern const PayloadFormat kWriteBatchFormat;

inline constexpr uint64_t kJournalBufferBytes = 64 << 20;

struct JournalOptions {
  uint64_t segment_bytes = 32 << 20;              // A frame that is larger than this gets a larger segment.
  size_t max_buffer_bytes = kJournalBufferBytes;  // The limit on frames that are not yet durable.
  // Makes Open discard the first corrupt frame and all later ones instead of failing. Used by fsck --repair.
  bool truncate_at_corruption = false;
  // Recovers without modifying any file. Append, Sync and TrimTo fail with kReadOnly.
  bool read_only = false;
  // Preallocates the next segment on a background thread, instead of when the active segment is full.
  bool prepare_ahead = true;
  // The checksum seed of new segments. 0 selects a random seed; only tests may set another value.
  uint64_t salt = 0;
  const PayloadFormat* payload_format = &kWriteBatchFormat;
  // Ignores `applied` and replays from the oldest segment. The caller must detect missing batches itself.
  bool from_oldest = false;
  // Reports the location of each frame once, in order. Recovery calls it before it replays the frame. Sync
  // calls it once the frame is durable, with no locks held.
  std::function<void(Seq, FrameLocation)> on_located;
};

// What Journal::Open found on disk.
struct JournalRecovery {
  Seq first = 0;            // The lowest sequence number on disk, or 0 if there is none.
  Seq last = 0;             // The last replayed sequence number, or `applied` if nothing was replayed.
  uint64_t batches = 0;     // The number of replayed batches.
  uint64_t torn_bytes = 0;  // Bytes discarded after the last valid frame.
  std::string corruption;   // Describes the corruption at which the journal was truncated, if any.
};

struct JournalStats {
  Seq last = 0, durable = 0;  // durable <= last
  uint64_t buffered_bytes = 0, disk_bytes = 0, syncs = 0, appended_bytes = 0, failures = 0;
};

class Journal {
 public:
  // Recovers the journal in the existing directory `dir`. Calls `replay` for each batch after `applied`, in
  // order and without gaps. All replayed batches are durable when Open returns. `disk` must outlive the
  // journal, and `recovery` may be null.
  //
  // Returns kCorrupt if a durable batch after `applied` is damaged or missing, kUnsupportedVersion for a
  // newer format, kInvalid for another payload format, or the first error from `replay`.
  using Replay = std::function<Status(Seq, std::string_view encoded)>;
  static Result<std::unique_ptr<Journal>> Open(Disk& disk, std::string dir, Seq applied, const Replay& replay,
                                               JournalOptions options, JournalRecovery* recovery);
  // Does not sync. Batches that are not durable are lost, as in a crash.
  virtual ~Journal() = default;

  // Sets a function that runs before the frames up to `upto` are written. It makes the data that those
  // batches refer to durable ("data before metadata"). It runs on the syncing thread with no locks held. If
  // it fails, Sync writes nothing and returns its error. It must not wait for a caller of Append, which may
  // itself be waiting for this sync. Call SetBarrier at most once, before the first Append.
  using Barrier = std::function<Status(Seq upto)>;
  virtual void SetBarrier(Barrier barrier) = 0;

  // Copies the batch into the buffer and returns its sequence number. Does no I/O unless the buffer is full;
  // then it syncs first and returns kNoSpace if the sync fails. Returns kTooBig if the batch exceeds
  // kMaxBatchBytes.
  virtual Result<Seq> Append(std::string_view encoded) = 0;

  // Blocks until all batches up to min(upto, last()) are durable.
  virtual Status Sync(Seq upto) = 0;

  // Removes the segments that hold only batches <= upto, except for the active segment. The caller must have
  // saved these batches elsewhere. After a failure, the next call retries the remaining segments.
  virtual Status TrimTo(Seq upto) = 0;

  // Reads the payload of a durable frame. Returns kNotFound if its segment was trimmed, and kCorrupt, with
  // the file name and offset, if the frame is damaged.
  virtual Result<std::string> Read(Seq seq, FrameLocation location) const = 0;

  virtual Seq last() const = 0;     // The sequence number of the last appended batch.
  virtual Seq durable() const = 0;  // All batches up to this sequence number are durable.
  virtual JournalStats stats() const = 0;
};

}  // namespace curvefs::kv
