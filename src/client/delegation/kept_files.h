// KeptFiles: the closed files whose content a mount keeps back under a lease, and what becomes of it if the
// lease is lost: it is stored only where nobody else has written meanwhile
// (docs/adr/0022-content-of-closed-files.md). The base of both leases. Thread-safe.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <vector>

#include "base/mutex.h"
#include "vfs/vfs.h"

namespace curvefs::client {

class KeptFiles : public vfs::KeptBack {
 public:
  // Stores what was kept back of those files; false: not all.
  using StoreFiles = std::function<bool(const std::vector<InodeId>&)>;

  // Waits for the copyset if the lease may be lost.
  Result<std::optional<uint64_t>> MayStore(InodeId inode, const AskVersion& version) final;
  void Stored(InodeId inode) final;
  void Changed(InodeId inode, uint64_t length, uint64_t changes, uint64_t version) final;
  bool IsVoid(InodeId inode);

  uint64_t files_kept() const { return files_kept_; }  // so far
  uint64_t files_lost() const { return files_lost_; }

 protected:
  void AddFile(InodeId inode, uint64_t version);
  bool IsKept(InodeId inode);
  bool StoreKept(const StoreFiles& store);  // false: not all
  // The lease is over: others may come first now with what could not be stored.
  void ExposeKept();
  // The same, and changes are lost with it: versions say nothing any more, and nothing is to be stored.
  void VoidKept();

 private:
  // Returns when the lease holds, or the file is not kept any more: a mount that has slept must ask first.
  virtual Status AwaitLease(InodeId inode) = 0;

  Mutex files_mu_;  // a leaf
  // Not stored since, with the version of what was stored before.
  std::map<InodeId, uint64_t> kept_ CURVEFS_GUARDED_BY(files_mu_), exposed_ CURVEFS_GUARDED_BY(files_mu_);
  std::atomic<bool> any_ = false;  // of both
  std::atomic<uint64_t> files_kept_ = 0, files_lost_ = 0;
};

}  // namespace curvefs::client
