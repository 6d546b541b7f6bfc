// Selects the checks that the RequestPipeline applies to a read or a mutation.
#pragma once

#include "common/base/ids.h"

namespace curvefs::metaserver {

// Whether the pipeline evaluates the request through a meta::LockGuard.
enum class TxnLocks {
  // The request fails with kLocked if it conflicts with a cross-partition transaction, and with
  // kWrongPartition if it touches a partition of another copyset.
  kCheck,
  // The request makes these checks itself, or does not need them.
  kSkip,
};

// Whether the request is rejected while another session holds the repair lock of the file system.
enum class RepairLockCheck { kCheck, kSkip };

// What happens if the request touches a record that a delegation covers.
enum class OnDelegation {
  // The delegation is recalled. A read by its holder is exempt, because the holder knows which records it has
  // modified and does not request those.
  kRecall,
  // Like kRecall for RequestMode::directory and its files. Any other delegated inode appears to be in another
  // copyset, so that the client requests it separately if it needs it.
  kHide,
  // The request acquires or uses the session's own delegations. Those of other sessions are recalled.
  kHolder,
  // The request reveals and modifies nothing that a holder relies on.
  kIgnore,
};

struct RequestMode {
  TxnLocks txn_locks = TxnLocks::kCheck;
  RepairLockCheck repair_lock = RepairLockCheck::kCheck;
  OnDelegation on_delegation = OnDelegation::kRecall;
  InodeId directory{};  // For OnDelegation::kHide.
  // The mutation only raises access times. Holders of read leases are notified instead of recalled.
  bool access_times = false;
  // The session for whose client another metaserver sends the mutation, or 0. The kernel of that client may
  // be unable to return read leases until the operation has ended, so they are dropped without waiting.
  uint64_t on_behalf_of = 0;
};

// The combinations that are in use.
inline constexpr RequestMode kClientRequest{};
inline constexpr RequestMode kUncheckedRequest{.txn_locks = TxnLocks::kSkip};
// For advisory locks and open files.
inline constexpr RequestMode kSessionStateRequest{.on_delegation = OnDelegation::kIgnore};
inline constexpr RequestMode kAccessTimeRequest{.on_delegation = OnDelegation::kIgnore, .access_times = true};
inline constexpr RequestMode kHolderRequest{.on_delegation = OnDelegation::kHolder};
// For the space of a volume, which no delegation covers.
inline constexpr RequestMode kSpaceRequest{.on_delegation = OnDelegation::kIgnore};
// For bookkeeping, such as a session renewal, and for the holder of the repair lock.
inline constexpr RequestMode kControlRequest{TxnLocks::kSkip, RepairLockCheck::kSkip, OnDelegation::kIgnore};

}  // namespace curvefs::metaserver
