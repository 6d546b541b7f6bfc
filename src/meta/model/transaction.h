// Cross-partition transactions: a two-phase commit that the client drives. See docs/design/metadata.md. For a
// mount with a restricted token, a metaserver takes the role of the client (docs/design/cluster.md).
//
// The client evaluates an operation over records that it has fetched, and splits the reads and writes into
// one part per partition. One partition is the coordinator. The steps are:
//
//   Prepare  In the other partitions: validates the reads, locks the keys and stores the writes in an intent.
//   Commit   In the coordinator: validates and applies its own part, and stores the decision (commit point).
//   Finish   In the other partitions: applies or discards the intent and releases the locks.
//   Forget   In the coordinator: deletes the decision.
//
// A client that meets an old lock calls Resolve at the coordinator, which aborts the transaction unless it
// has committed, and then calls Finish. Each step is one mutation of one copyset. Every step can be retried
// at any time, except that Commit can be retried only until Forget.
//
// Adding or removing an entry does not lock its directory's inode, so transactions in one directory run
// concurrently. The changes to the directory's counters and times are merged when the writes are applied.
//
// meta/model/lock_guard.h makes ordinary operations respect the locks.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "meta/kv/write_batch.h"
#include "meta/model/keys.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// ---- Records

// An exclusive lock on a key. It blocks other writers and, if `writes` is set, also readers.
struct Lock {
  TransactionId txn;
  PartitionId coordinator;
  Timestamp since;
  bool writes = false;
  friend bool operator==(const Lock&, const Lock&) = default;
};
std::string EncodeLock(const Lock& lock);
Result<Lock> DecodeLock(std::string_view value);

// A prepared transaction's state in one partition.
struct Intent {
  PartitionId coordinator;
  Timestamp since;                  // The time of the first Prepare.
  std::vector<std::string> locked;  // Keys and key prefixes, ascending.
  std::string writes;               // An encoded kv::WriteBatch.
  std::string bases;  // Likewise: the values from which the written directory inodes were derived.
};
std::string EncodeIntent(const Intent& intent);
Result<Intent> DecodeIntent(std::string_view value);

struct Decision {
  bool committed = false;
  Timestamp made;
  std::vector<PartitionId> participants;  // If committed: the partitions other than the coordinator.
};
std::string EncodeDecision(const Decision& decision);
Result<Decision> DecodeDecision(std::string_view value);

// ---- The protocol

// A value that the transaction read. It must be unchanged when the transaction prepares or commits.
struct Expectation {
  std::string key;
  std::optional<std::string> value;  // nullopt: the key does not exist.
  friend bool operator==(const Expectation&, const Expectation&) = default;
};

// A transaction's reads and writes in one partition. All keys must be in that partition and of the kinds I,
// D, X, O, J, L or Q. The mutex may be locked too.
struct TransactionPart {
  std::vector<Expectation> expected;
  std::vector<std::string> empty;   // The dentry prefixes of directories that must be empty.
  std::vector<std::string> locked;  // Keys to lock regardless of their values.
  kv::WriteBatch writes;
};

inline constexpr size_t kMaxTransactionKeys = 200;         // Per part, over all four fields.
inline constexpr size_t kMaxTransactionBytes = 512 << 10;  // Per part: keys and values.
inline constexpr size_t kMaxParticipants = 64;
// An intent must fit into one value. It holds the writes and the keys of up to two Prepare calls.
static_assert(kMaxTransactionBytes + 2 * kMaxTransactionKeys * kMaxKey < kMaxValue);
// A lock of this age may belong to a crashed client, so other clients resolve its transaction.
inline constexpr Duration kLockResolveAge = Duration(1'000'000'000);
// Returns the age of a lock or an intent. A timestamp far in the future means that the clock was set back or
// the leader changed; such a lock counts as old.
inline Duration AgeOf(Timestamp since, Timestamp now) {
  const Duration age(now.ns - since.ns);
  return age < -kLockResolveAge ? Duration::max() : age;
}
// How long the decision to abort is retained, so that a delayed Commit is still rejected.
inline constexpr Duration kAbortRetention = Duration(3600'000'000'000);  // One hour.

// Returns the partition of a key or range that a transaction wants to read. Returns kInvalid unless it
// belongs to `fs` and is of a kind that TransactionPart allows. A range must lie within one inode's records.
Result<PartitionId> CheckReadable(FsId fs, std::string_view key);
Result<PartitionId> CheckReadable(FsId fs, std::string_view begin, std::string_view end);

// Describes the lock that blocked an operation.
struct LockedBy {
  TransactionId txn;
  PartitionId coordinator;
  PartitionId partition;  // The partition that holds the lock.
  Duration age{};
};

// Returns kStale if a read is outdated, in which case the client must evaluate again; kLocked, with `*by`
// set; kInvalid or kTooBig for an unacceptable part; kNotEmpty if it removes a directory that has snapshots.
// It may be called repeatedly to add locks. A non-empty `part.writes` replaces the writes of earlier calls.
Status Prepare(Txn& txn, PartitionId partition, const TransactionId& id, PartitionId coordinator,
               const TransactionPart& part, LockedBy* by);

// Returns the same errors as Prepare, and kStale if the transaction was aborted. Succeeds if it has already
// committed. Also finishes the transaction's intent in the coordinator, if there is one.
Status Commit(Txn& txn, PartitionId coordinator, const TransactionId& id, const TransactionPart& part,
              std::vector<PartitionId> participants, LockedBy* by);

// Succeeds without effect if the partition has no intent of the transaction.
Status Finish(Txn& txn, PartitionId partition, const TransactionId& id, bool committed);

// Returns the decision. If there is none yet, aborts the transaction.
Result<Decision> Resolve(Txn& txn, PartitionId coordinator, const TransactionId& id);

// Deletes the decision. For a committed transaction, call it only after Finish has succeeded everywhere. An
// abort is deleted only if it is older than kAbortRetention.
Status Forget(Txn& txn, PartitionId coordinator, const TransactionId& id);

// Returns the directories whose inodes an intent will modify. Changes to a directory commute, so the intent
// need not hold a lock on them.
std::vector<InodeId> DirectoriesOf(const Intent& intent);
// Returns those directories for all intents of the partition, each with its oldest transaction.
Result<std::map<InodeId, LockedBy>> PreparedDirectories(const Reader& reader, PartitionId partition,
                                                        Timestamp now);

// Visit the partition's intents or decisions in id order, until `visit` returns false. Used for cleanup.
Status ForEachIntent(const Reader& reader, PartitionId partition,
                     const std::function<bool(const TransactionId&, const Intent&)>& visit);
Status ForEachDecision(const Reader& reader, PartitionId coordinator,
                       const std::function<bool(const TransactionId&, const Decision&)>& visit);

}  // namespace curvefs::meta
