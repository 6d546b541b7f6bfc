// Adds a fork to a copyset, and releases it. See meta/model/forks.h.
#pragma once

#include "meta/model/forks.h"
#include "meta/proto/copyset.pb.h"

namespace curvefs::metaserver {

// Writes the first records of a partition of the fork `txn.fs()`, and the hold in its base. `applied` is the
// applied state. The errors are those of FormatCopysetResponse.
Status StartForkPartition(meta::Txn& txn, const kv::View& applied, PartitionId partition,
                          const proto::FormatCopysetRequest::Fork& fork);

// Adds the deletion of the holds that `fs` has in its base to `batch`. Does nothing unless it is a fork.
Status ReleaseBase(const kv::View& state, FsId fs, kv::WriteBatch* batch);

}  // namespace curvefs::metaserver
