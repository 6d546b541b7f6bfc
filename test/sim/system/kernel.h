// Kernel models the dentries and the files that Linux caches of one mount. It retains them for as long as the
// Vfs allows, so a missing invalidation makes a reader see stale data. It outlives the mount process, but not
// the machine.
#pragma once

#include <map>
#include <set>
#include <string>

#include "test/sim/system/cached_file.h"

namespace curvefs::sim {

// All methods must run in the mount process.
class Kernel {
 public:
  // A standalone mount has the writeback cache, with which write(2) only dirties pages.
  explicit Kernel(bool has_writeback_cache) : has_writeback_cache_(has_writeback_cache) {}

  // Connects a new process, and calls Vfs::Recover if it is `restarted`.
  void Attach(vfs::Vfs& vfs, bool restarted, bool crashed);
  // Releases everything before the Vfs shuts down.
  void Detach();
  // While the kernel is paused, it starts no jobs.
  void SetPaused(bool paused);
  bool has_running_jobs() const { return running_jobs_ > 0; }

  // The kernel retains the reference of the result until it evicts the inode. Only for a cluster.
  Result<vfs::Entry> Lookup(InodeId directory, const std::string& name);
  // Runs a local call that removes or replaces names.
  Status ChangeNames(const std::function<Status()>& call);
  std::shared_ptr<CachedFile> GetFile(InodeId inode);
  // Releases the inodes that are not in use.
  void Evict();
  // Returns when the mount was last too slow in dropping pages, so that a writer may not have waited for it.
  os::Time last_slow_notice() const;

  // ---- For CachedFile

  vfs::Vfs& vfs() const { return *vfs_; }
  bool has_writeback_cache() const { return has_writeback_cache_; }
  // Runs `job` on a new thread after `delay`, unless the process dies first.
  void Post(InodeId inode, Duration delay, std::function<void(CachedFile&)> job);
  // Follows the function of this name in fuse::Recovery.
  void ReplaceIfShorter(InodeId inode, uint64_t kernel_length);

 private:
  struct Dentry {
    vfs::Entry entry;
    SteadyTime expiry;
  };
  bool Recall(const client::NameRecall& recall);
  bool HandleNotice(const client::FileVersion& file, std::function<void()> done);

  const bool has_writeback_cache_;
  std::map<InodeId, std::shared_ptr<CachedFile>> files_;
  os::Time last_slow_notice_{};

  // The rest belongs to the current process.
  vfs::Vfs* vfs_ = nullptr;
  std::map<std::pair<InodeId, std::string>, Dentry> dentries_;
  std::map<InodeId, uint64_t> references_;
  uint64_t name_events_ = 0, name_changes_in_progress_ = 0;
  std::set<InodeId> replaced_;
  std::multiset<os::Time> notices_;  // When those in progress have arrived.
  int running_jobs_ = 0;
  bool restarted_ = false, paused_ = false;
};

}  // namespace curvefs::sim
