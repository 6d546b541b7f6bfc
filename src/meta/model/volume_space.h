// The space allocator of a block volume. See docs/design/data.md.
//
// Every block after the volume's header belongs either to one object or to one account. An account is a set
// of blocks that has an owner and is stored in a partition. Blocks move only within a transaction, so they
// are never lost or duplicated:
//
//   pool --AllocateSpace--> reservation --ConsumeReservations--> object --DropFreedObjects--> released
//   released or abandoned reservation --MoveSpace--> reservation --DeallocateSpace--> pool
//
// The pool is in partition 0. A reservation must be in the partition of the files that will use it, so a
// client moves it there with MoveSpace, in a cross-partition transaction if necessary.
//
// The functions are pure: they read and write through the transaction only. All sizes are in bytes. They
// return kInvalid for an extent that is not VolumeExtent::IsValid, and kCorrupt for a malformed record.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/base/volume_extent.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// An account has one record for each group of this many bytes in which it has blocks.
inline constexpr uint64_t kSpaceGroupBytes = 128 << 20;
// The limits of one "batch" of extents, which fits into a cross-partition transaction and a cached reply.
inline constexpr size_t kMaxSpaceGroups = 16;
inline constexpr size_t kMaxSpaceExtents = 2'048;

// The owners that are not sessions. Any other owner is the id of a session with the partition's copyset.
inline constexpr uint64_t kPoolOwner = 0;                       // Free space.
inline constexpr uint64_t kReleasedOwner = ~uint64_t{0};        // Unused, but not yet discarded.
inline constexpr uint64_t kExternalOwner = kReleasedOwner - 1;  // Allocated by a third-party client.
inline constexpr uint64_t kLocalOwner = kReleasedOwner - 2;     // The mount of a standalone file system.

struct SpaceAccount {
  PartitionId partition;
  uint64_t owner = kPoolOwner;
  friend bool operator==(const SpaceAccount&, const SpaceAccount&) = default;
};

// The totals of a volume. A file system without a volume has no such record.
struct VolumeRecord {
  uint64_t size = 0;            // Includes the header.
  uint64_t pool_bytes = 0;      // The size of the account of kPoolOwner.
  uint64_t external_bytes = 0;  // The size of the account of kExternalOwner.
  friend bool operator==(const VolumeRecord&, const VolumeRecord&) = default;
};
std::string EncodeVolume(const VolumeRecord& volume);
Result<VolumeRecord> DecodeVolume(std::string_view value);
// Returns kNotFound before InitSpace.
Result<VolumeRecord> GetVolume(const Reader& reader);

// Encodes sorted, disjoint extents of one group as a list or as a bitmap, whichever is shorter. The result
// has at most 4,097 bytes, which bounds the size of an account at about 32 MiB per TiB.
std::string EncodeSpaceGroup(uint64_t group, std::span<const VolumeExtent> extents);
Result<VolumeExtents> DecodeSpaceGroup(uint64_t group, std::string_view value);
// Splits extents at group boundaries, and calls `visit(group, part)` for each part.
void ForEachGroupPart(std::span<const VolumeExtent> extents,
                      const std::function<void(uint64_t, VolumeExtent)>& visit);
// Splits sorted extents into batches.
std::vector<VolumeExtents> SplitIntoBatches(std::span<const VolumeExtent> extents);

// Grows the volume toward `size`, which is rounded down to whole blocks, and returns the resulting size. One
// call adds at most 1 TiB, so the caller repeats it. A volume never shrinks. Returns kInvalid unless
// kMinVolumeBytes <= size <= kMaxVolumeBytes.
Result<uint64_t> InitSpace(Txn& txn, uint64_t size);
// Removes up to 1 TiB from the end of a volume that is entirely free, and returns true once the volume is
// gone. Returns kBusy if any space is in use.
Result<bool> UnInitSpace(Txn& txn);

struct AllocationRequest {
  uint64_t owner = kExternalOwner;  // Its account in partition 0 receives the space.
  uint64_t size = 0;                // Rounded up to whole blocks.
  bool partial = false;             // Less than `size` is acceptable. The result is then one batch.
  // Use the smallest free extent that is long enough, instead of the first one.
  bool small = false;
  std::optional<uint64_t> left_offset;   // Prefer space that starts here, and then space after it.
  std::optional<uint64_t> right_offset;  // Prefer space that ends here.
};
// Moves space from the pool to the owner's account, and returns it as sorted extents. Returns kNoSpace if the
// pool is too small, and kTooBig if the result would exceed 1 TiB or kMaxSpaceExtents.
Result<VolumeExtents> AllocateSpace(Txn& txn, const AllocationRequest& request);
// Moves extents from the owner's account in partition 0 to the pool. Returns kStale unless the account has
// all of them, so a repeated call frees nothing twice.
Status DeallocateSpace(Txn& txn, uint64_t owner, std::span<const VolumeExtent> extents);
// Moves one batch between two accounts, neither of which is the pool or external. Returns kStale unless
// `from` has all the extents.
Status MoveSpace(Txn& txn, const SpaceAccount& from, const SpaceAccount& to,
                 std::span<const VolumeExtent> extents);

// Removes the extents of txn.new_objects() from the reservations that their locations name. Returns kStale if
// a reservation has been reclaimed; the caller must then discard the transaction.
Status ConsumeReservations(Txn& txn);
// Releases the extents of an object that was written but will never be committed. Does nothing if its
// reservation no longer has them.
Status ReleaseUnusedObject(Txn& txn, PartitionId partition, const VolumeLocation& location);
// Removes the records of freed objects that have been deleted, and releases their extents. Uses only the ids
// and the inodes in `objects`, and skips objects without a record.
Status DropFreedObjects(Txn& txn, std::span<const ObjectRef> objects);

// Returns the owners that have an account in the partition, except the pool and kExternalOwner.
Result<std::vector<uint64_t>> ListSpaceOwners(const Reader& reader, PartitionId partition);
// Returns the first batch of an account.
Result<VolumeExtents> ReadSpaceAccount(const Reader& reader, const SpaceAccount& account);

}  // namespace curvefs::meta
