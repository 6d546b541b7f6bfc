// What the state of a copyset says about space: objects that wait for deletion, orphans, limits. Shared by
// the standalone copyset and the replicated one; reads a view, changes nothing but the transaction it is
// given.
#pragma once

#include <cstddef>
#include <functional>
#include <string>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "kv/view.h"
#include "meta/records.h"
#include "meta/txn.h"
#include "metaserver/usage.h"
#include "object/object_store.h"

namespace curvefs::metaserver {

inline constexpr size_t kUsageSlice = 2'000;        // inodes counted in one turn of a strand
inline constexpr size_t kUsageAtOnce = 50'000;      // by the leader of a copyset, in some 50 ms
inline constexpr size_t kWrongFiguresTold = 1'000;  // directories
inline constexpr uint32_t kReclaimSlice =
    2'000;  // chunk records per transaction in the background, so that others get their turn
inline constexpr size_t kDeleteSlice = 1'000;  // objects deleted in one go
inline constexpr size_t kSparseSlice = 1'000;  // uses of objects looked at for a mount
inline constexpr size_t kSparseListed = 100;   // told to it at once, each with up to 1,000 users
inline constexpr size_t kFreedListed = 5'000;  // told to a mount, which may have to hold them back for long

inline object::ObjectName NameOf(FsId fs, const meta::ObjectRef& o) {
  return {o.chunk, o.block, o.compaction, fs, o.inode};
}

// Every partition that has a record, in order, until `visit` returns false. Skips from one to the next.
Status ForEachPartition(const kv::View& state, const std::function<bool(FsId, PartitionId)>& visit);

// Adds what has every partition pass over more ids of inodes and chunks than changes that were lost can have
// handed out: mounts may have those inodes open, and objects have those names.
Status LeapIds(const kv::View& state, kv::WriteBatch* batch);

// Adds to *found until it has `max`.
Status FindFreed(const kv::View& state, FsId fs, PartitionId partition,
                 std::vector<object::ObjectName>* found, size_t max = SIZE_MAX);
// Objects that files share and of which less than half is still used, among the next `max` that count their
// uses, from *from on; empty: from the first. *from becomes where to go on; empty: there are no more.
Status FindSparse(const kv::View& state, FsId fs, PartitionId partition, size_t max, std::string* from,
                  std::vector<meta::SharedObject>* found);
// In their order, until `visit` returns false.
Status FindOrphans(const kv::View& state, FsId fs, PartitionId partition,
                   const std::function<bool(InodeId)>& visit);

// ---- Limits; of partition 0
Result<bool> HasQuotas(const kv::View& state, const meta::SuperBlock& super);
Status LoadQuotas(const kv::View& state, FsId fs, UsageTree* tree);
// The next `max` inodes; UsageTree::Complete when there is none.
Status AddToUsage(const kv::View& state, FsId fs, size_t max, UsageTree* tree);
// Sets or takes away (a zero quota) the limits of a directory; of the root: those of the file system, in
// *super too. kNotFound, kNotDirectory.
Status ChangeQuota(meta::Txn& txn, InodeId dir, const meta::Quota& quota, meta::SuperBlock* super);

}  // namespace curvefs::metaserver
