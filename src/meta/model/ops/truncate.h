// Helpers that remove ranges of file data. For use by the operations in this directory.
#pragma once

#include "meta/model/txn.h"

namespace curvefs::meta {

// Makes [offset, offset + len) read as zeros. The caller stores the inode.
Status ClearRange(Txn& txn, Inode* inode, uint64_t offset, uint64_t len);

// Truncates the file to `length`, removing at most `max_records` records. If that is not enough, leaves the
// file longer and returns false. Sets inode->length; the caller stores the inode.
Result<bool> TruncateRecords(Txn& txn, Inode* inode, uint64_t length, uint32_t max_records);

}  // namespace curvefs::meta
