// Trash: deleted names that are kept for a while. Unlink, RemoveDirectory and Rename take the directory of
// the hour, which lies in the trash directory, and move there what they would have removed.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "meta/txn.h"

namespace curvefs::meta {

inline constexpr std::string_view kTrashName = ".trash";  // in the root directory

// "YYYY-MM-DD-HH" in UTC, and ".PARTITION" but for the first: a directory of the trash.
std::string HourName(Timestamp time, PartitionId partition = PartitionId(0));
// When the hour begins, whichever partition's it is.
std::optional<Timestamp> ParseHourName(std::string_view name);

// "<inode of the directory>-<inode>-<name>": what a name is called in the trash; a long name is cut.
std::string TrashName(InodeId parent, InodeId inode, std::string_view name);

// Moves the only name of `child` (an empty directory, or anything else) to `trash`, puts all three inodes,
// and returns true. False, with nothing done: `trash` is none, the file has other names, or it lies in the
// trash already, as far as that can be seen here: not where a directory above lies in another copyset.
// kBadHandle: `trash` is no directory that can take it, or is not in the trash directory any more.
Result<bool> MoveToTrash(Txn& txn, Inode* parent, std::string_view name, Inode* child, InodeId trash);

// Whether `dir` is `ancestor` or below it.
Result<bool> IsBelow(Txn& txn, InodeId dir, InodeId ancestor);

}  // namespace curvefs::meta
