// The attribute operations of the library. Each function takes the current attributes of an inode, and checks
// arguments and permissions as the corresponding Linux system call does. Thread-safe.
#pragma once

#include <sys/stat.h>
#include <sys/statvfs.h>

#include <string>
#include <string_view>

#include "client/library/context.h"

namespace curvefs::library {

// Returns what stat(2) reports on a mount, except that st_dev is 0.
struct stat ToStat(const meta::Inode& inode);
Result<struct statvfs> GetStatVfs(Context& context, const meta::Inode& inode);

Status ChangeMode(Context& context, const meta::Inode& inode, uint32_t mode);
// An id of UINT32_MAX is left unchanged.
Status ChangeOwner(Context& context, const meta::Inode& inode, uint32_t uid, uint32_t gid);
// `times` is null or has two elements, as for utimensat(2).
Status ChangeTimes(Context& context, const meta::Inode& inode, const timespec* times);
// `handle` is 0 unless the caller has the file open for writing.
Status Truncate(Context& context, const meta::Inode& inode, int64_t length, vfs::HandleId handle);

Result<std::string> GetXattr(Context& context, const meta::Inode& inode, std::string_view name);
Status SetXattr(Context& context, const meta::Inode& inode, std::string_view name, std::string_view value,
                int flags);
Status RemoveXattr(Context& context, const meta::Inode& inode, std::string_view name);

}  // namespace curvefs::library
