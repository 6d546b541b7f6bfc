// Kernel models the dentries and the pages that Linux caches of one mount process. It retains them for as
// long as the Vfs allows, so a missing invalidation makes a reader see stale data. Only readers use it.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "client/vfs/vfs.h"

namespace curvefs::sim {

// All methods must run in the mount process.
class Kernel {
 public:
  // `vfs` must be that of a cluster, and must not outlive this object.
  explicit Kernel(vfs::Vfs& vfs);

  // The kernel retains the reference of the result until it evicts the inode.
  Result<vfs::Entry> Lookup(InodeId directory, const std::string& name);
  // Runs a local call that removes or replaces names.
  Status ChangeNames(const std::function<Status()>& call);

  void NoteOpen(InodeId inode, bool writes, bool keep_cache);
  void NoteRelease(InodeId inode, bool writes);
  // Returns the cached contents of an open file if they are valid, and otherwise those of `fetch`.
  Result<std::string> Read(InodeId inode, const std::function<Result<std::string>()>& fetch);
  // Releases the inodes that are not open.
  void Evict();

 private:
  struct Dentry {
    vfs::Entry entry;
    SteadyTime expiry;
  };
  struct CachedFile {
    void DropPages() {
      pages.reset();
      ++drops;
    }

    std::optional<std::string> pages;
    uint64_t references = 0, opens = 0, writers = 0, drops = 0;
  };
  bool Recall(const client::NameRecall& recall);

  vfs::Vfs& vfs_;
  std::map<std::pair<InodeId, std::string>, Dentry> dentries_;
  uint64_t name_events_ = 0, name_changes_in_progress_ = 0;
  std::map<InodeId, CachedFile> files_;
};

}  // namespace curvefs::sim
