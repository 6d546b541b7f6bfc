// The store generation decides which copy of a file system's metadata owns the data store. See
// docs/design/data.md.
//
// The metadata and the store each record a generation. The owner advances it in the metadata first and in the
// store second, so metadata_generation >= store_generation holds for the owner at all times. The upper bits
// are the epoch, which a takeover increments. Every epoch has its own range of object ids.
#pragma once

#include <cstdint>

#include "common/base/status.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

// The largest step by which an owner advances the generation. Steps are random, so that two copies that
// advance concurrently do not stay equal.
inline constexpr uint32_t kMaxGenerationStep = 4096;

// The directory identity of restored metadata until a takeover. Its generation of 0 would not make it a copy
// if the owner has never managed to advance that of the store.
inline constexpr const char* kRestoredDirectoryId = "restored";

// Returns the first generation of the epoch after that of both arguments. kInvalid: no epoch is left.
Result<uint64_t> NextStoreEpoch(uint64_t metadata_generation, uint64_t store_generation);

// Returns the number of takeovers that `generation` reflects.
uint64_t StoreEpoch(uint64_t generation);

// Raises the object id counter of partition 0 into the range of the epoch of `generation`, if it is lower.
Status SkipObjectIdsToEpoch(Txn& txn, uint64_t generation);

// Adds `step` (at most kMaxGenerationStep) to SuperBlock::store_generation, unless that is lower than
// `store_generation`. Returns the resulting generation. kNotFound: there is no super block.
Result<uint64_t> AdvanceStoreGeneration(Txn& txn, uint64_t store_generation, uint32_t step);

// Moves SuperBlock::store_generation and the object ids of partition 0 into the next epoch. Returns the new
// generation. Errors as above; kWrongPartition: partition 0 is in another copyset.
Result<uint64_t> TakeOverStore(Txn& txn, uint64_t store_generation);

}  // namespace curvefs::meta
