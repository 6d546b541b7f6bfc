// Machines that store the simulator's registers as files in a real ReplicatedCopyset. A write is a metadata
// mutation, and a read is a lookup.
#pragma once

#include <memory>
#include <string>
#include <utility>

#include "server/metaserver/replica/replicated_copyset.h"
#include "test/sim/machine.h"

namespace curvefs::sim {

inline const meta::FsContext kFs{.fs = FsId(1), .hash_seed = 7};

// The copyset's wall clock jumps by a second on every reading, which exposes any dependence of a replica's
// state on its own clock.
std::unique_ptr<Machine> MakeCopysetMachine(Disk& disk, const Clock& clock, const std::string& dir,
                                            const raft::Members& first, Watcher watcher);

// Uses the machine's wall clock, which transaction locks need in order to expire.
std::unique_ptr<Machine> MakeClusterMachine(Disk& disk, const Clock& clock, const std::string& dir,
                                            const raft::Members& first, Watcher watcher);
// Also has the session timeout of a real metaserver, from which the times of delegations follow.
std::unique_ptr<Machine> MakeMetaserverMachine(Disk& disk, const Clock& clock, const std::string& dir,
                                               const raft::Members& first, Watcher watcher);
// Creates these partitions of kFs in the copyset. Idempotent.
void Format(Machine& machine, const std::vector<PartitionId>& partitions, std::function<void(Status)> done);

// Depending on `value`, either updates the register's file or renames a new file over it.
Status WriteRegister(meta::Txn& txn, uint64_t key, uint64_t value, size_t padding);
Result<uint64_t> ReadRegister(const meta::Reader& reader, uint64_t key);

}  // namespace curvefs::sim
