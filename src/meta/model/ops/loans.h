// Sharing of objects between files in different partitions. See docs/design/data.md.
//
// A reference count is stored in one partition, so that it changes atomically with the extents. A partition
// can therefore use an object of another only through a *loan*, which counts as one reference at the lender.
// The borrower counts its own references to the loan. After the last one, it queues the loan like a freed
// object, and the client that deletes freed objects returns it.
#pragma once

#include <span>

#include "meta/model/ops/file_data.h"

namespace curvefs::meta {

inline constexpr uint32_t kMaxLoansPerCall = 256;

// Returns a prefix of the range as it is in `source`, in which each object is replaced by a new loan with one
// of the `ids`. The result is small enough for the reply cache. The ids must be random and satisfy IsLoan.
// Returns kInvalid if the range exceeds the file.
Result<SharedRange> LendRange(Txn& txn, const Reader& source, InodeId from, uint64_t offset, uint64_t len,
                              std::span<const ObjectId> ids);

// Writes a result of LendRange at `offset` of the file `to`, and takes over its loans. After a failure, the
// caller must return them.
Result<Inode> BorrowRange(Txn& txn, const SharedRange& range, InodeId to, uint64_t offset,
                          bool kill_suid_gid);

// Ends a loan of the partition. Succeeds if the loan does not exist.
Status ReturnLoan(Txn& txn, PartitionId lender, ObjectId loan);

}  // namespace curvefs::meta
