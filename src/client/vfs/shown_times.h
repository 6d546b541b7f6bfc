// ShownTimes: the mtime that the kernel is told of files that are open here while others may change them.
//
// Before a read the kernel drops a file's pages if its mtime or length is another than before. But content
// can change and neither of them: this mount has written later than the other, a write is stored in several
// commits, a time is set back. So the mtime is shown a nanosecond later for each such change, until it
// changes itself or the file is closed (docs/adr/0027-open-files-follow-versions.md). Thread-safe.
#pragma once

#include <cstdint>
#include <unordered_map>

#include "base/mutex.h"
#include "meta/records.h"

namespace curvefs::client {

class ShownTimes {
 public:
  // Inodes are as this mount sees them, with what it has not stored yet.
  void Open(const meta::Inode& inode);
  bool Close(InodeId inode);  // true: the kernel has a time that is shown no more
  Timestamp Show(const meta::Inode& inode);

  // One change by this mount, which its kernel knows of, has given the file that version.
  void OwnChange(const meta::Inode& changed);
  bool OnlyOwnChanges(InodeId inode, uint64_t from_version, uint64_t to_version);
  // What the kernel's pages have of this mount's writes has been let go of.
  void Dropped(InodeId inode);

 private:
  struct File {
    uint32_t opens = 0;
    Timestamp mtime, shown;
    uint64_t since = 0;                     // the version with which `mtime` was first seen
    uint64_t before_own = 0, last_own = 0;  // versions: those between are all of this mount
    int64_t offset_ns = 0;                  // beside one for each version since
  };
  Mutex mu_;  // a leaf
  std::unordered_map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
