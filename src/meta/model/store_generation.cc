#include "meta/model/store_generation.h"

#include <algorithm>
#include <string>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "meta/model/keys.h"
#include "meta/model/lock_guard.h"
#include "meta/model/records.h"

namespace curvefs::meta {
namespace {

constexpr int kEpochShift = 40;          // In a generation.
constexpr int kObjectIdEpochShift = 44;  // In an object id.
constexpr uint64_t kEpochs = 4096;       // Keeps object ids below 2^56.

}  // namespace

Result<uint64_t> NextStoreEpoch(uint64_t metadata_generation, uint64_t store_generation) {
  const uint64_t epoch = StoreEpoch(std::max(metadata_generation, store_generation)) + 1;
  if (epoch >= kEpochs) {
    return Fail(Code::kInvalid, fmt::format("the data store has reached the limit of {} takeovers; copy the "
                                            "files into a new file system",
                                            kEpochs - 1));
  }
  return epoch << kEpochShift;
}

uint64_t StoreEpoch(uint64_t generation) {
  return generation >> kEpochShift;
}

Status SkipObjectIdsToEpoch(Txn& txn, uint64_t generation) {
  const uint64_t first = StoreEpoch(generation) << kObjectIdEpochShift;
  ASSIGN_OR_RETURN(PartitionRecord counters, txn.GetPartition(PartitionId(0)));
  if (counters.next_object_id >= first) return {};
  counters.next_object_id = first;
  txn.Set(PartitionKey(txn.fs().fs, PartitionId(0)), EncodePartition(counters));
  return {};
}

namespace {

// The id range of a fork is too small for epochs, so its counter skips a distance that depends on the epoch.
Status SkipObjectIdsOfForks(Txn& txn, FsId base, uint64_t generation) {
  constexpr uint64_t kMinGap = uint64_t{1} << 36;
  std::vector<FsId> forks;
  RETURN_IF_ERROR(txn.view().ScanPrefix(
      KindPrefix(base, PartitionId(0), KeyKind::kHold), [&](std::string_view key, std::string_view) {
        if (ParsedKey hold; ParseKey(key, &hold) && hold.delegated_fs != base)
          forks.push_back(hold.delegated_fs);
        return true;
      }));
  for (const FsId fork : forks) {
    const FsContext context{.fs = fork};
    ASSIGN_OR_RETURN(PartitionRecord counters, Reader(txn.view(), context).GetPartition(PartitionId(0)));
    counters.next_object_id += kMinGap + Xxh3(std::to_string(generation)) % kMinGap;
    txn.Set(PartitionKey(fork, PartitionId(0)), EncodePartition(counters));
    RETURN_IF_ERROR(SkipObjectIdsOfForks(txn, fork, generation));
  }
  return {};
}

}  // namespace

Result<uint64_t> AdvanceStoreGeneration(Txn& txn, uint64_t store_generation, uint32_t step) {
  const FsContext owner{.fs = txn.fs().base.family ? txn.fs().base.family : txn.fs().fs};
  ASSIGN_OR_RETURN(SuperBlock super, Reader(txn.view(), owner).GetSuperBlock());
  if (step == 0 || super.store_generation < store_generation) return super.store_generation;
  super.store_generation += std::min(step, kMaxGenerationStep);
  txn.Set(SuperBlockKey(super.fs), EncodeSuperBlock(super));
  return super.store_generation;
}

Result<uint64_t> TakeOverStore(Txn& txn, uint64_t store_generation) {
  ASSIGN_OR_RETURN(SuperBlock super, txn.GetSuperBlock());
  if (super.base.fs)
    return Fail(Code::kInvalid, "a fork uses the data store of its origin; run the command for the origin");
  RETURN_IF_ERROR(CheckPartitionPresent(txn.view(), super.fs, PartitionId(0)));
  ASSIGN_OR_RETURN(super.store_generation, NextStoreEpoch(super.store_generation, store_generation));
  RETURN_IF_ERROR(SkipObjectIdsToEpoch(txn, super.store_generation));
  RETURN_IF_ERROR(SkipObjectIdsOfForks(txn, super.fs, super.store_generation));
  txn.Set(SuperBlockKey(super.fs), EncodeSuperBlock(super));
  return super.store_generation;
}

}  // namespace curvefs::meta
