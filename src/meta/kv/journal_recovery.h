// Journal recovery: replays the segments at startup and prepares the directory for new appends. Internal to
// Journal::Open. See journal.h for the rules and journal_format.h for the format.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "meta/kv/journal.h"
#include "meta/kv/journal_format.h"

namespace curvefs::kv {

// A segment on disk.
struct Segment {
  Seq first = 0;
  uint64_t bytes = 0;
  uint64_t salt = 0;  // 0 if recovery skipped the segment.
};

// The segment that receives new frames.
struct ActiveSegment {
  std::unique_ptr<File> file;  // Null if there is no active segment; the next write creates one.
  Seq first = 0;
  uint64_t offset = 0;  // Where the next frame will be written.
  uint64_t size = 0;
  uint64_t salt = 0;
};

inline constexpr const char* kSpareName = "journal-spare.log";       // A preallocated segment, all zeros.
inline constexpr const char* kSpareTemporary = "journal-spare.tmp";  // The spare while it is being allocated.
inline constexpr const char* kSegmentTemporary = "journal-next.tmp";  // A new segment before its rename.

struct RecoveredJournal {
  std::vector<Segment> segments;  // Oldest first. The active segment is the last.
  ActiveSegment active;
  Seq last = 0;  // Appends continue at last + 1.
  bool has_spare = false;
};

// Arguments and errors are those of Journal::Open, except that `report` must not be null.
Result<RecoveredJournal> RecoverJournal(Disk& disk, const std::string& dir, Seq applied,
                                        const Journal::Replay& replay, const JournalOptions& options,
                                        JournalRecovery* report);

}  // namespace curvefs::kv
