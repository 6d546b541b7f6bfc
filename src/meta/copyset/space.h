// Functions that scan a copyset's state for partitions, freed objects and underused packs, and that skip ids.
// The standalone copyset and the replicated copyset both use them.
#pragma once

#include <cstddef>
#include <functional>
#include <string>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/view.h"
#include "meta/model/records.h"
#include "meta/model/txn.h"
#include "store/object_store.h"

namespace curvefs::metaserver {

// The number of reference count records that one scan for underused packs examines.
inline constexpr size_t kPackScanSlice = 1'000;
// The maximum number of underused packs in one reply. Each lists up to 1,000 files.
inline constexpr size_t kMaxListedPacks = 100;
// The maximum number of freed objects in one reply. It is large because a client may have to delay their
// deletion.
inline constexpr size_t kMaxListedFreed = 5'000;

// The result has no location, so that a volume does not treat its deletion as that of an uncommitted object.
inline store::ObjectName NameOf(FsId fs, const meta::ObjectRef& o) {
  return {o.object_id, o.block, o.compaction, fs, o.inode};
}

// Visits every partition that has at least one record, in key order, until `visit` returns false. Costs one
// seek per partition.
Status ForEachPartition(const kv::View& state, const std::function<bool(FsId, PartitionId)>& visit,
                        FsId first = FsId(1));

// Returns the partitions of one file system that have at least one record, in ascending order.
Result<std::vector<PartitionId>> ListPartitions(const kv::View& state, FsId fs);

// Adds to `batch` the records that advance the inode and object id counters of every partition past any id
// that lost log entries can have allocated. Clients may still have those inodes open, and those objects may
// exist.
Status SkipIdsAfterDataLoss(const kv::View& state, kv::WriteBatch* batch);

// Appends the freed objects that await deletion to *found, until it has `max` elements.
Status FindFreed(const kv::View& state, FsId fs, PartitionId partition, std::vector<store::ObjectName>* found,
                 size_t max = SIZE_MAX);
// Appends to *found the packs of which less than half is still referenced, examining up to `max` reference
// count records. *from is a cursor: pass an empty string to start. It is empty again after the last record.
Status FindUnderusedPacks(const kv::View& state, FsId fs, PartitionId partition, size_t max,
                          std::string* from, std::vector<meta::SharedObject>* found);

// Returns the chunks among the next few thousand records that have many records, overlapping records, staged
// data or a mostly unused object. The test is cheap, and compaction may decide to leave a chunk as it is.
// *from is a cursor as for FindUnderusedPacks.
Result<std::vector<meta::SharedObject::User>> FindFragmentedChunks(const meta::Reader& reader,
                                                                   PartitionId partition, std::string* from);

// The maintenance work that is waiting in the partitions of one file system. See GetBacklogResponse.
struct Backlog {
  uint64_t freed_objects = 0;
  uint64_t unclaimed_accounts = 0;
  uint64_t fingerprint = 0;
};
Result<Backlog> MeasureBacklog(const meta::Reader& reader);

// Returns false if the copyset's state has no record of the session, which has therefore ended.
bool SessionExists(const kv::View& state, uint64_t session);

}  // namespace curvefs::metaserver
