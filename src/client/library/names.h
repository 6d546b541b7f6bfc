// The namespace operations of the library. Each function checks permissions and reports errors in the same
// order as the Linux system call of the same name. Thread-safe.
#pragma once

#include <string_view>

#include "client/library/context.h"

namespace curvefs::library {

// Checks that the user may add an entry to `dir`, and returns `mode` without the bits that the user may not
// set on a new file there.
Result<uint32_t> CheckCreate(Context& context, const meta::Inode& dir, uint32_t mode);

Status MkDir(Context& context, std::string_view path, uint32_t mode);
Status MkNod(Context& context, std::string_view path, uint32_t mode, uint64_t device);
Status Symlink(Context& context, std::string_view target, std::string_view path);
Status Link(Context& context, const meta::Inode& inode, std::string_view new_path);
Status Unlink(Context& context, std::string_view path);
Status RmDir(Context& context, std::string_view path);
// `flags` are those of renameat2(2).
Status Rename(Context& context, std::string_view path, std::string_view new_path, unsigned flags);

}  // namespace curvefs::library
