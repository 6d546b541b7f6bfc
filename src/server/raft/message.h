// The wire format of messages between Raft peers. It is defined by src/meta/proto/raft.proto and implemented
// by hand with common/base/protowire.h. A test checks the implementation against the generated classes.
//
// The Encode functions append to `out`. The Decode functions return kCorrupt for malformed input.
#pragma once

#include <string>
#include <string_view>

#include "common/base/status.h"
#include "server/raft/types.h"

namespace curvefs::raft {

void EncodeMessage(const Message& message, std::string* out);
// Also rejects a message that exceeds a limit in types.h or has a type that peers never send.
Result<Message> DecodeMessage(std::string_view bytes);

// A part of a Raft checkpoint that the leader sends to a follower.
struct CheckpointChunk {
  GroupId group;
  ReplicaId to, from;
  Term term = 0;        // The sender's current term.
  CheckpointMeta meta;  // Identifies the checkpoint.
  uint64_t offset = 0;
  std::string data;       // At most kMaxChunk bytes.
  bool last = false;      // This is the final chunk.
  uint64_t checksum = 0;  // XXH3-64 of `data`. The encoder computes it and the decoder verifies it.
};
inline constexpr size_t kMaxChunk = 1 << 20;

// The follower's reply to a CheckpointChunk.
struct CheckpointReply {
  GroupId group;
  ReplicaId to, from;
  Index index = 0;      // Identifies the checkpoint.
  uint64_t offset = 0;  // The offset of the next byte that the receiver expects.
  bool done = false;    // The receiver has the entire checkpoint or does not need it.
  bool failed = false;  // The receiver cannot store the checkpoint now.
};

void EncodeChunk(const CheckpointChunk& chunk, std::string* out);
Result<CheckpointChunk> DecodeChunk(std::string_view bytes);
void EncodeReply(const CheckpointReply& reply, std::string* out);
Result<CheckpointReply> DecodeReply(std::string_view bytes);

// The log store also uses this encoding for the base of a log.
void EncodeMeta(const CheckpointMeta& meta, std::string* out);
Result<CheckpointMeta> DecodeMeta(std::string_view bytes);

}  // namespace curvefs::raft
