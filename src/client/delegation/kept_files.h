// DeferredFiles tracks the closed files whose flush is deferred under a lease. If the lease is lost, a file's
// data is stored only if no other mount has written to the file since (see ADR 0022). It is the base class of
// both leases. Thread-safe.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <vector>

#include "base/mutex.h"
#include "client/delegation/deferred_flush.h"

namespace curvefs::client {

class DeferredFiles : public DeferredFlush {
 public:
  // Stores the deferred data of these files. Returns false if some of it could not be stored.
  using StoreFiles = std::function<bool(const std::vector<InodeId>&)>;

  // Waits for the copyset if the lease may be lost.
  Result<std::optional<uint64_t>> MayStore(InodeId inode, const VersionReader& version) final;
  void Stored(InodeId inode) final;
  void Changed(InodeId inode, uint64_t length, uint64_t changes, uint64_t version) final;
  bool IsVoid(InodeId inode);

  uint64_t files_kept() const { return files_kept_; }  // A running total.
  uint64_t files_lost() const { return files_lost_; }

 protected:
  void AddFile(InodeId inode, uint64_t version);
  bool IsKept(InodeId inode);
  bool StoreKept(const StoreFiles& store);  // Returns false if some files could not be stored.
  // Call when the lease ends. Other mounts may now modify the files that could not be stored.
  void ExposeKept();
  // Like ExposeKept, when mutations were lost too. Versions are then unreliable, so the data is discarded.
  void VoidKept();

 private:
  // Blocks until the lease is valid or the file is no longer deferred. A stalled mount must renew it first.
  virtual Status AwaitLease(InodeId inode) = 0;

  Mutex files_mu_;  // A leaf lock.
  // Files with unstored data and their committed versions: those under the lease, and those whose lease
  // ended.
  std::map<InodeId, uint64_t> kept_ CURVEFS_GUARDED_BY(files_mu_), exposed_ CURVEFS_GUARDED_BY(files_mu_);
  std::atomic<bool> any_ = false;  // Either map may be non-empty.
  std::atomic<uint64_t> files_kept_ = 0, files_lost_ = 0;
};

}  // namespace curvefs::client
