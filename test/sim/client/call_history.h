// Checks the file system calls of several mounts against the contract of delegations (ADR 0042).
//
// The history must be linearizable: some order of the calls, consistent with real time, must give every call
// its result in a sequential model. A killed or fenced mount may lose calls, but only a suffix of those that
// it made since its last successful fsync. A lost call has no effect at all, so a call that another mount has
// observed cannot be lost.
//
// There is one exception. Later writes to a file whose data is deferred can be committed together with that
// data, and so survive calls that precede them.
//
// The search is that of Wing and Gong (1993), with the memoization of Lowe (2017).
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::sim {

// Identifies an inode in the model. The creator chooses it, so it is known even if the creation gets no
// reply.
using NodeId = uint32_t;
inline constexpr NodeId kRootNode = 0;
// Names are the numbers below this one.
inline constexpr uint32_t kNamesPerDirectory = 8;

struct FsCall {
  enum class Kind {
    kLookup,  // `value` is the node that `name` refers to.
    kList,    // `value` has a bit for each name.
    kStat,    // `value` is from AttributesValue.
    kRead,    // `value` is from ContentValue.
    kCreate,  // Creates the file or directory `other` with the mode `value`.
    kRemove,  // unlink(2) or rmdir(2).
    kRename,  // Moves `name` to `other_name` in the directory `other`.
    kChmod,   // `value` is the mode.
    kAppend,  // Adds the record `other`, which has `value` bytes. The call ends with close(2).
  };
  static constexpr uint64_t kNever = UINT64_MAX;

  Kind kind = Kind::kLookup;
  NodeId node = 0;  // The directory, if the call has a name.
  uint32_t name = 0;
  uint32_t other = 0, other_name = 0;
  uint64_t value = 0;
  Code result = Code::kOk;
  // If `end` is kNever, the outcome is unknown. The call may have taken effect at any time after `begin`.
  uint64_t begin = 0, end = kNever;
  // If not 0, the call may be lost, together with all following calls that have the same value. It is the
  // time until which the mount cannot have been fenced; up to then, no call may reveal the loss.
  uint64_t losable_after = 0;

  bool mutates() const { return kind >= Kind::kCreate; }
  std::string ToString() const;
};

inline uint64_t AttributesValue(uint64_t mode, uint64_t length) {
  return length << 16 | mode;
}
// Returns the value of a file after `record` is appended. An empty file has the value 0.
inline uint64_t ContentValue(uint64_t before, uint32_t record) {
  return before * 1'000'003 + record;
}

// The calls of one thread of a mount, in the order in which they take effect.
using CallSequence = std::vector<FsCall>;

// Returns an empty string if the history satisfies the contract, and otherwise describes the calls that
// cannot be explained. The file system starts with an empty root directory.
std::string FindContractViolation(const std::vector<CallSequence>& mounts);

}  // namespace curvefs::sim
