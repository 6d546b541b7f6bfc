// Helpers that the tests of this directory share.
#pragma once

#include <fcntl.h>

#include <string>

#include "client/assembly/file_system.h"
#include "common/base/buffer.h"

namespace curvefs::fs {

// The superuser.
inline const vfs::Caller kRoot{};

// Returns the contents of the file `name` in the root directory, or "error: " and the reason.
inline std::string ReadTopFile(FileSystem& fs, const std::string& name) {
  auto entry = fs.vfs().Lookup(kRoot, kRootInode, name);
  if (!entry) return "error: " + entry.error().ToString();
  auto opened = fs.vfs().Open(kRoot, entry->inode.id, O_RDONLY);
  if (!opened) return "error: " + opened.error().ToString();
  auto bytes = fs.vfs().Read(entry->inode.id, opened->handle, 0, entry->inode.length);
  fs.vfs().Release(entry->inode.id, opened->handle);
  if (!bytes) return "error: " + bytes.error().ToString();
  std::string out(TotalSize(*bytes), '\0');
  CopyOut(*bytes, out.data());
  return out;
}

}  // namespace curvefs::fs
