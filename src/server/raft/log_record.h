// The records of the Raft log store. Each is the payload of one journal frame. See docs/reference/formats.md.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "meta/kv/journal.h"
#include "server/raft/types.h"

namespace curvefs::raft {

enum class RecordKind : uint8_t {
  kAppend = 1,   // Entries that replace the log from their first index on, a hard state, or both.
  kReset = 2,    // Replaces the log with an empty one that follows `base`, and sets the hard state.
  kCompact = 3,  // Discards the entries up to and including base.index.
  kRemove = 4,   // Deletes the group.
  kTrim = 5,     // States that the frames up to `trimmed` may have been deleted on purpose.
  kRewrite = 6,  // A copy of live state (base, hard state, entries) that makes older frames obsolete.
};

struct LogRecord {
  RecordKind kind = RecordKind::kAppend;
  GroupId group;
  std::optional<HardState> hard;
  std::optional<CheckpointMeta> base;
  Seq trimmed = 0;
  std::vector<Entry> entries;  // Consecutive.
};

// `hard` and `base` may be null if the kind of record does not need them.
std::string EncodeRecord(RecordKind kind, GroupId group, const HardState* hard, const CheckpointMeta* base,
                         std::span<const Entry> entries);
std::string EncodeTrim(Seq upto);

// Decodes a record, or returns kCorrupt. If `payloads` is false, the entries' payloads are left null. If
// `sizes` is not null, it receives the payload sizes.
Result<LogRecord> DecodeRecord(std::string_view bytes, bool payloads, std::vector<uint32_t>* sizes);

// Identifies a journal as a Raft log and tells it how to verify the records.
extern const kv::PayloadFormat kRaftLogContent;

}  // namespace curvefs::raft
