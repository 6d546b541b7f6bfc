// The value types of Raft: entries, hard state, membership and messages.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/ids.h"
#include "common/base/limits.h"

namespace curvefs::raft {

using GroupId = StrongId<struct RaftGroupTag, uint64_t>;
// A replica id is never reused. A replica that has lost its disk rejoins with a new id.
using ReplicaId = StrongId<struct ReplicaTag, uint64_t>;
using Term = uint64_t;
using Index = uint64_t;  // The position of an entry in the log, starting at 1.
// Limits on values from peers, which keep the engine's arithmetic from overflowing.
inline constexpr uint64_t kMaxTerm = uint64_t{1} << 62, kMaxIndex = uint64_t{1} << 62;

// The immutable, shared contents of an entry. Null if the entry is empty.
using Payload = std::shared_ptr<const std::string>;
inline constexpr size_t kMaxEntryBytes =
    kMaxBatchBytes - 4096;  // Leaves space for the header of the log record.
inline std::string_view BytesOf(const Payload& p) {
  return p ? std::string_view(*p) : std::string_view();
}
inline Payload MakePayload(std::string_view bytes) {
  return bytes.empty() ? nullptr : std::make_shared<const std::string>(bytes);
}

enum class EntryKind : uint8_t {
  kData = 0,    // For the state machine. The engine also creates empty ones, such as the first of a term.
  kChange = 1,  // An encoded MemberChange.
};

struct Entry {
  Term term = 0;
  Index index = 0;
  EntryKind kind = EntryKind::kData;
  Payload payload;
};

// The state that a replica persists besides its log: Raft's term and vote, and the commit index.
struct HardState {
  Term term = 0;
  ReplicaId vote;
  Index commit = 0;
  friend bool operator==(const HardState&, const HardState&) = default;
};

// The membership of a group. Both lists are sorted and have no duplicates, and they are disjoint.
struct Members {
  std::vector<ReplicaId> voters;
  std::vector<ReplicaId> learners;     // They receive the log but do not vote or count toward a quorum.
  std::vector<ReplicaId> All() const;  // The voters, then the learners.
  bool Contains(ReplicaId id) const;
  bool IsVoter(ReplicaId id) const;
  bool IsLearner(ReplicaId id) const;
  friend bool operator==(const Members&, const Members&) = default;
};

// Describes a Raft checkpoint: the state and the membership after applying all entries up to `index`.
struct CheckpointMeta {
  Index index = 0;
  Term term = 0;  // The term of the entry at `index`.
  Members members;
  friend bool operator==(const CheckpointMeta&, const CheckpointMeta&) = default;
};

// A membership change. It affects one replica, and a new replica starts as a learner.
struct MemberChange {
  enum class Kind : uint8_t { kAddLearner = 1, kPromote = 2, kRemove = 3 };
  Kind kind = Kind::kAddLearner;
  ReplicaId replica;
  std::string context;  // Opaque to Raft; typically the replica's address. At most kMaxName bytes.
};

// Applies `change` to `members`. Returns false and leaves them unchanged if it would add an existing member,
// exceed kMaxMembers, promote a replica that is not a learner, or remove a non-member or the last voter.
bool ApplyChange(const MemberChange& change, Members* members);

std::string EncodeChange(const MemberChange& change);
// Returns false if `bytes` is malformed.
bool DecodeChange(std::string_view bytes, MemberChange* change);

enum class MessageType : uint8_t {  // The values are etcd's and are part of the wire format.
  kAppend = 3,
  kAppendReply = 4,
  kVote = 5,
  kVoteReply = 6,
  kCheckpoint = 7,  // Never sent over the network. See checkpoint_transfer.h.
  kHeartbeat = 8,
  kHeartbeatReply = 9,
  kTimeoutNow = 14,
  kPreVote = 17,
  kPreVoteReply = 18,
};
bool IsMessageType(uint8_t type);

// The fields of a message other than its entries. They mean the same as in etcd's raftpb.Message.
struct MessageHead {
  MessageType type = MessageType::kHeartbeat;
  ReplicaId to, from;
  Term term = 0, log_term = 0;
  Index index = 0, commit = 0;
  bool reject = false;
  Index reject_hint = 0;
  std::string context;        // At most kMaxContext bytes.
  CheckpointMeta checkpoint;  // Only for kCheckpoint.
};
inline constexpr size_t kMaxContext = 64;
inline constexpr size_t kMaxMessageEntries = 100'000;
inline constexpr size_t kMaxMembers = 64;  // In one group, including learners.

struct Message : MessageHead {
  GroupId group;
  bool quiesce = false;         // Marks the last heartbeat before the leader quiesces (quiescence.h).
  bool allow_batching = false;  // The transport may briefly delay the message. Not sent to the peer.
  std::vector<Entry> entries;   // Consecutive, starting at index + 1.
};

}  // namespace curvefs::raft
