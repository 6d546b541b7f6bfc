// Checks that the calls of several mounts are linearizable, except for the losses that docs/semantics.md
// allows. Some order of the calls, consistent with real time, must give each its result in a sequential
// model. A lost call has no effect at all, so one that another mount has observed cannot be lost.
//
// The search is that of Wing and Gong (1993), with the memoization of Lowe (2017).
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::sim {

// A small number for an inode. The creator chooses it, so it is known even if the creation gets no reply.
using NodeId = uint32_t;
inline constexpr NodeId kRootNode = 0;  // It starts as an empty directory.
// Names are the numbers below this one.
inline constexpr uint32_t kNamesPerDirectory = 8;

struct FsCall {
  enum class Kind {
    kLookup,  // `value` is the node that `name` refers to.
    kList,    // `value` has a bit for each name.
    kStat,    // `value` is the mode, and `other` is the length.
    kRead,    // `value` is from ContentValue.
    kCreate,  // Creates the file or directory `other` with the mode `value`.
    kRemove,  // unlink(2) or rmdir(2).
    kRename,  // Moves `name` to another place: `other_name` in the directory `other`.
    kChmod,   // `value` is the mode.
    kAppend,  // Adds the record `other`, which has `value` bytes. The call ends with close(2).
  };

  bool mutates() const { return kind >= Kind::kCreate; }
  bool mutates_names() const { return mutates() && kind <= Kind::kRename; }
  bool has_effect() const { return mutates() && result == Code::kOk; }
  // Describes the arguments, and what a read has returned.
  std::string ToString() const;

  Kind kind = Kind::kLookup;
  NodeId node = 0;  // The directory, if the call has a name.
  uint32_t name = 0;
  uint32_t other = 0, other_name = 0;
  uint64_t value = 0;
  Code result = Code::kOk;
  uint64_t begin = 0, end = 0;  // On a logical clock. `begin` also identifies the call in messages.
  bool synced = false;          // A successful fsync has followed.
  // The mount has crashed or reported a loss after this call. Any unsynced suffix up to here may be lost.
  bool precedes_loss = false;
  std::string_view mount{};
};

// Returns the value of a file after `record` is appended. An empty file has the value 0. In decimal, a value
// ends with the last records.
inline uint64_t ContentValue(uint64_t before, uint32_t record) {
  return before % 999'999'999'989 * 10'000 + record;
}

// The calls that one mount has made in one partition, one after the other.
using CallSequence = std::vector<FsCall>;

struct CallHistory {
  std::vector<CallSequence> sequences;
  // Mutations that have failed. Each may take effect at any time after its `begin`, or never.
  std::vector<FsCall> uncertain{};
  std::set<NodeId> files_with_unknown_data{};
};

// Returns kInvalid, with the calls that no order explains, if the history violates the contract. Returns
// kTimedOut if the search needs more than `max_states`.
Status CheckLinearizable(const CallHistory& history, size_t max_states = 30'000);

}  // namespace curvefs::sim
