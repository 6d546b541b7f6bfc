// The fixed limits of the system. The static assertions at the end check the relations between them.
#pragma once

#include <cstddef>
#include <cstdint>

namespace curvefs {

inline constexpr size_t kMaxName = 255;           // Bytes in the name of a directory entry.
inline constexpr size_t kMaxSymlink = 4095;       // Bytes in the target of a symbolic link.
inline constexpr uint32_t kMaxLinks = 1'000'000;  // Hard links of a file, or subdirectories of a directory.
inline constexpr size_t kMaxXattrName = 255;
inline constexpr size_t kMaxXattrValue = 64 << 10;           // Bytes; the same as the kernel's limit.
inline constexpr size_t kMaxXattrList = 64 << 10;            // Bytes that listxattr returns for one inode.
inline constexpr uint64_t kMaxFileSize = uint64_t{1} << 58;  // 2^32 chunks of the default size.

inline constexpr uint64_t kChunkSize = 64 << 20;         // The default chunk size; see common/base/layout.h.
inline constexpr uint64_t kBlockSize = 4 << 20;          // The default and maximum block size.
inline constexpr uint64_t kMaxCodecOverhead = 64 << 10;  // Bytes that compression and encryption may add.
inline constexpr uint64_t kMaxObjectData = kBlockSize + kMaxCodecOverhead;
inline constexpr size_t kChecksumUnit = 4 << 10;  // Bytes of an object that one CRC-32C covers.

// Block volumes; see meta/model/volume_space.h.
inline constexpr uint64_t kVolumeBlockBytes = 4 << 10;   // The unit of allocation and of I/O.
inline constexpr uint64_t kVolumeHeaderBytes = 1 << 20;  // The start of a volume, which is never allocated.
inline constexpr uint64_t kMinVolumeBytes = 64 << 20;
inline constexpr uint64_t kMaxVolumeBytes = uint64_t{1} << 50;
// A client starts a write only within this time after a leader has confirmed its session.
inline constexpr uint64_t kVolumeLeaseSeconds = 10;
// Space that a write may still reach is not reused for this long. It covers the lease and the write itself.
inline constexpr uint64_t kVolumeQuarantineSeconds = 30;

inline constexpr size_t kMaxKey = 1 << 10;           // Bytes in a KVStore key.
inline constexpr size_t kMaxValue = 1 << 20;         // Bytes in a KVStore value.
inline constexpr size_t kMaxBatchBytes = 16 << 20;   // Encoded bytes in one journal batch.
inline constexpr size_t kMaxBatchRecords = 100'000;  // Records in one journal batch.

// By default, files of up to this many bytes are stored permanently in the metadata instead of in objects.
inline constexpr size_t kDefaultInlineMax = 4 << 10;
// An fsync of up to this many dirty bytes is staged in the metadata log and moved to an object later.
inline constexpr size_t kStagedInlineMax = 128 << 10;
inline constexpr size_t kMaxInlineRecord = 128 << 10;  // Bytes of file data in one inline chunk record.

inline constexpr uint64_t kMaxTrashSeconds = uint64_t{3650} * 86'400;  // The longest trash retention.

// Limits on client sessions and their reply cache; see server/metaserver/session/session_table.h.
inline constexpr size_t kMaxSessions = 24'000;                   // Per copyset.
inline constexpr size_t kMaxMachineSessions = kMaxSessions / 4;  // Per client machine and leader.
inline constexpr size_t kMaxSessionOwner = 255;  // Bytes in the description of a session's owner.
// How far a request number may be ahead of the session's oldest unacknowledged request.
inline constexpr uint64_t kMaxUnacknowledgedRequests = 1'024;
inline constexpr size_t kMaxOpenFiles = 1'000'000;   // Per session.
inline constexpr size_t kMaxLocks = 10'000;          // Locks per file, and locked files per session.
inline constexpr size_t kMaxSessionLocks = 100'000;  // Locks that a session can replay to a new leader.
inline constexpr size_t kMaxReply = 64 << 10;        // Bytes in one cached reply.
inline constexpr size_t kMaxSessionBytes = 1 << 20;  // Bytes of cached replies per session.

// Limits on delegations; see server/metaserver/delegation/delegation_manager.h.
inline constexpr size_t kMaxSessionDelegations = 20'000;
inline constexpr size_t kMaxDelegatedOperations = 8'192;  // Per ApplyOperations request.

static_assert(kChunkSize % kBlockSize == 0);
static_assert(kBlockSize % kChecksumUnit == 0);
static_assert(kMaxCodecOverhead % kChecksumUnit == 0);
static_assert(kVolumeBlockBytes == kChecksumUnit);
static_assert(kVolumeQuarantineSeconds >= 2 * kVolumeLeaseSeconds);
static_assert(kMaxName + 64 < kMaxKey);
static_assert(kMaxXattrValue + 64 < kMaxValue);
static_assert(kMaxInlineRecord + 128 < kMaxValue);
static_assert(kStagedInlineMax <= kMaxInlineRecord);
static_assert(kMaxValue * 4 < kMaxBatchBytes);
static_assert(kMaxReply + 4096 < kMaxValue);
static_assert(kMaxUnacknowledgedRequests < kMaxBatchRecords);

// ---- Quotas

// The headroom of a file to which no byte limit applies.
inline constexpr int64_t kUnlimitedHeadroom = INT64_MAX;
// How many bytes of acknowledged writes may exceed a quota, so that they need not be discarded.
inline constexpr uint64_t kMaxQuotaExcess = 64 << 20;

// The directories that one request may name ahead of their use, and the total number of their entries.
inline constexpr size_t kMaxPredictedDirectories = 128;
inline constexpr size_t kMaxPredictedEntries = 1'000;

}  // namespace curvefs
