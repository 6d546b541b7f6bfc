// Recovery lets one process continue the FUSE connection of another, after an upgrade or a crash
// (docs/design/client.md). The Vfs restores its handles and decides what was lost. This class deals only with
// the kernel: it repairs the kernel's caches, and keeps a request that the kernel repeats from taking effect
// twice. Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <atomic>

#include "client/fuse/decode.h"
#include "client/fuse/options.h"
#include "client/fuse/page_dropper.h"
#include "client/vfs/vfs.h"

namespace curvefs::fuse {

class Recovery {
 public:
  // The arguments must outlive this object. Cache invalidations are sent to `fd`.
  Recovery(vfs::Vfs& vfs, PageDropper& pages, int fd, const SessionOptions& options)
      : vfs_(vfs), pages_(pages), fd_(fd), options_(options), table_(options.recovery) {}

  // Calls Vfs::Recover. Call it before any request is served.
  void Resume(bool crashed);

  bool resumed() const { return resumed_; }

  // Returns the errno with which the request must fail without being served, or 0.
  int Admit(const Request& request);
  // Returns the generation number for an entry that is sent to the kernel.
  uint64_t GenerationFor(const meta::Inode& inode);
  // Makes the next lookup give the kernel a new inode, because its old one is unusable.
  void RaiseGeneration(InodeId inode);
  // Call after writeback that would have made the file `end` bytes long has failed.
  void NoteFailedPageFlush(InodeId inode, uint64_t end);

 private:
  struct Generation {
    uint64_t number = 0;
    bool replaced = false;         // This process has raised the number.
    bool awaiting_lookup = false;  // The kernel has the old number.
  };
  bool ReplaceIfShorter(InodeId inode, uint64_t kernel_length);
  void RaiseGenerationLocked(InodeId inode) CURVEFS_REQUIRES(mu_);
  void InvalidateAllNames();

  vfs::Vfs& vfs_;
  PageDropper& pages_;
  const int fd_;
  const SessionOptions& options_;
  vfs::RecoveryTable* const table_;
  bool resumed_ = false;
  Mutex mu_;
  absl::flat_hash_map<InodeId, Generation> generations_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fuse
