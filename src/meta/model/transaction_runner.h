// The client side of a cross-partition transaction (meta/model/transaction.h). It evaluates an operation over
// records that it fetches, and commits the result.
//
//   Status s = RunTransaction(calls, fs, PartitionOf(parent), [&](Txn& txn) -> Result<bool> {
//     ASSIGN_OR_RETURN(reply, Rename(txn, request));
//     return reply.moved.is_dir() && request.parent != request.new_parent;
//   });
//
// The first two rounds are optimistic. Later rounds lock the keys before reading them, so that clients that
// keep modifying the same directories cannot starve the transaction.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "meta/model/transaction.h"

namespace curvefs::meta {

// The requests that a transaction sends to the copysets. Each takes effect at most once. kLocked sets `*by`.
// kTimedOut, kUnavailable, kNotLeader and kIo mean that there was no reply despite retries, so the request
// may or may not have taken effect.
class PartitionCalls {
 public:
  using KeyValue = std::pair<std::string, std::string>;
  virtual ~PartitionCalls() = default;

  // Reads ignore the locks of the transaction `id`.
  virtual Status Get(const TransactionId& id, std::string_view key, std::string* value, LockedBy* by) = 0;
  // Returns the first pair in [begin, end), if there is one.
  virtual Result<std::optional<KeyValue>> First(const TransactionId& id, std::string_view begin,
                                                std::string_view end, LockedBy* by) = 0;

  virtual Status Prepare(PartitionId partition, const TransactionId& id, PartitionId coordinator,
                         const TransactionPart& part, LockedBy* by) = 0;
  virtual Status Commit(PartitionId coordinator, const TransactionId& id, const TransactionPart& part,
                        const std::vector<PartitionId>& participants, LockedBy* by) = 0;
  virtual Status Finish(PartitionId partition, const TransactionId& id, bool committed) = 0;
  virtual Result<Decision> Resolve(PartitionId coordinator, const TransactionId& id) = 0;
  // May be deferred or dropped, because the leader also forgets old decisions.
  virtual Status Forget(PartitionId coordinator, const TransactionId& id) = 0;

  virtual TransactionId NewId() = 0;
  virtual Timestamp Now() = 0;
  // Sleeps with a jittered backoff that grows with `round`.
  virtual void Pause(int round) = 0;
};

// Evaluates the operation. It may be called several times, each time with a new Txn. Returns true if the
// operation moves a directory to another parent, which requires the directory rename lock.
using Evaluation = std::function<Result<bool>(Txn&)>;

// Records that the caller has cached, by key; nullopt means that a key does not exist. The first round uses
// them instead of fetching them. They are validated like any other read, so a wrong one only costs a round.
using Guesses = std::map<std::string, std::optional<std::string>>;

// Runs the transaction. On success, its effect is visible to all clients. Returns kTimedOut if the outcome is
// unknown, kBusy after too many conflicts, and kNotSupported if the operation allocates ids. Any other error
// leaves the state unchanged; an error from `evaluate` reflects a consistent state.
Status RunTransaction(PartitionCalls& calls, const FsContext& fs, PartitionId coordinator,
                      const Evaluation& evaluate, Guesses guesses = {});

// Call before retrying a request that failed with kLocked. Backs off or, if the lock is older than
// kLockResolveAge, resolves and finishes its transaction.
Status WaitForLock(PartitionCalls& calls, const LockedBy& by, int round);

}  // namespace curvefs::meta
