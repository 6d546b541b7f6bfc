// Selects the checks that the RequestPipeline applies to a read or a mutation.
#pragma once

namespace curvefs::metaserver {

// Whether the pipeline evaluates the request through a meta::LockGuard.
enum class TxnLocks {
  // The request fails with kLocked if it conflicts with a cross-partition transaction, and with
  // kWrongPartition if it touches a partition of another copyset.
  kCheck,
  // The request makes these checks itself, or does not need them.
  kSkip,
};

// Where a request comes from. This decides whether it must wait for the write lease of the file system.
enum class Origin {
  kClient,            // A file system operation. It recalls the write lease of any other session.
  kWriteLeaseHolder,  // A request that acquires or uses the write lease.
  kControl,           // Bookkeeping, such as a session renewal, that touches nothing under a write lease.
  kLeader,            // The leader's own work, such as an orphan purge. Only a full lease blocks it.
};

struct RequestMode {
  TxnLocks txn_locks = TxnLocks::kCheck;
  Origin origin = Origin::kClient;
};

// The combinations that are in use.
inline constexpr RequestMode kClientRequest{TxnLocks::kCheck, Origin::kClient};
inline constexpr RequestMode kUncheckedRequest{TxnLocks::kSkip, Origin::kClient};
inline constexpr RequestMode kWriteLeaseRequest{TxnLocks::kSkip, Origin::kWriteLeaseHolder};
inline constexpr RequestMode kControlRequest{TxnLocks::kSkip, Origin::kControl};
inline constexpr RequestMode kLeaderRequest{TxnLocks::kCheck, Origin::kLeader};

}  // namespace curvefs::metaserver
