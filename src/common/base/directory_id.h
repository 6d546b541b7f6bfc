// Distinguishes a directory from a copy of it.
#pragma once

#include <string>

#include "common/base/disk.h"

namespace curvefs {

// Returns an identifier that stays the same when `path` is renamed or the machine restarts, and that differs
// for a copy made file by file (cp, rsync, tar). A block-level image or a file system snapshot has the same
// identifier as its original. The identifier consists of letters, digits and '-'. Thread-safe.
//
// It is the directory's birth time, or its inode number on a file system without birth times. A Disk other
// than Disk::Posix() has neither, so the identifier is derived from the path.
std::string DirectoryId(const Disk& disk, const std::string& path);

}  // namespace curvefs
