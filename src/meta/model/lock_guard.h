// LockGuard: a view that makes an operation respect the locks of cross-partition transactions
// (meta/model/transaction.h).
//
// Reading a key that a transaction will write, or writing a key that it has locked, fails with kLocked, and
// by() then describes the lock. No operation can therefore see half a transaction or invalidate its reads.
//
//   LockGuard guard(view, fs, now);
//   Txn txn(guard, fs, now);
//   ... the operation ...
//   RETURN_IF_ERROR(guard.CheckWrites(batch));
//
// With Partitions::kSome, it also returns kWrongPartition for keys of partitions that the view does not hold.
//
// If a partition has no locks, the overhead is one or two lookups per partition. Not thread-safe.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "meta/kv/view.h"
#include "meta/kv/write_batch.h"
#include "meta/model/transaction.h"

namespace curvefs::meta {

// Returns kWrongPartition unless the view holds the partition, that is, has its partition record. Partition 0
// is also present if the view has the root directory or has no super block at all.
Status CheckPartitionPresent(const kv::View& view, FsId fs, PartitionId partition);

class LockGuard final : public kv::View {
 public:
  enum class Partitions { kAll, kSome };
  // The locks of the transaction `self` are ignored. `view` and `fs` must outlive the guard.
  LockGuard(const kv::View& view, const FsContext& fs, Timestamp now,
            std::optional<TransactionId> self = std::nullopt, Partitions partitions = Partitions::kAll)
      : view_(view), fs_(fs), now_(now), self_(self), partitions_(partitions) {}

  Status Get(std::string_view key, std::string* value) const override;
  // May return kLocked after visiting pairs. The caller must then discard what it saw.
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

  Status CheckWrites(const kv::WriteBatch& batch) const;
  // Checks that a directory may move to another parent within this copyset. Returns kLocked while a
  // transaction is moving a directory, and kWrongPartition if the copyset lacks partition 0, which holds that
  // lock.
  Status CheckDirectoryRename() const;
  // Returns kLocked if the key is locked against reading or, with `writing`, against writing.
  Status CheckKey(std::string_view key, bool writing) const;

  // The lock that caused the last kLocked.
  const LockedBy& by() const { return by_; }

 private:
  bool BelongsToFs(std::string_view key) const;
  bool IsLockable(std::string_view key) const;
  bool PartitionHasLocks(std::string_view key) const;
  Status CheckPartitionOf(std::string_view key) const;
  Status CheckLock(std::string_view key, const std::string& lock, bool writing) const;

  const kv::View& view_;
  const FsContext& fs_;
  const Timestamp now_;
  const std::optional<TransactionId> self_;
  const Partitions partitions_;
  struct Known {
    PartitionId partition;
    bool locks = false;
  };
  mutable std::vector<Known> known_;
  mutable std::vector<PartitionId> present_;
  mutable LockedBy by_;
};

}  // namespace curvefs::meta
