// The trash retains deleted files for a while. It is a directory in the root with one subdirectory per hour.
// Unlink, RemoveDirectory and Rename take such an hourly directory and move an inode there instead of
// deleting it.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "meta/txn.h"

namespace curvefs::meta {

inline constexpr std::string_view kTrashName = ".trash";  // In the root directory.

// Returns the name of an hourly directory: "YYYY-MM-DD-HH" in UTC, plus ".PARTITION" except for partition 0.
std::string HourName(Timestamp time, PartitionId partition = PartitionId(0));
// Returns the start of the hour, or nullopt if HourName cannot produce `name`.
std::optional<Timestamp> ParseHourName(std::string_view name);

// Returns an entry's name in the trash, "<parent inode>-<inode>-<name>", truncated to kMaxName.
std::string TrashName(InodeId parent, InodeId inode, std::string_view name);

// Has the original name of an entry whose name in the trash has the maximum length.
inline constexpr std::string_view kTrashNameXattr = "trusted.curvefs.name";

// Moves the last name of `child` into the hourly directory `trash`, stores all three inodes and returns true.
// A directory must be empty.
//
// Returns false without any change if `trash` is 0, the file has other names, or it is in the trash already.
// The last case is not detected if an ancestor is in another copyset. Returns kBadHandle if `trash` no longer
// exists or was moved out of the trash.
Result<bool> MoveToTrash(Txn& txn, Inode* parent, std::string_view name, Inode* child, InodeId trash);

// Returns whether `dir` is `ancestor` or one of its descendants. Returns kCorrupt if it finds a cycle.
Result<bool> IsBelow(Txn& txn, InodeId dir, InodeId ancestor);

}  // namespace curvefs::meta
