// Removes expired entries from the trash once a minute, on a background thread.
#pragma once

#include "base/loop.h"
#include "vfs/vfs.h"

namespace curvefs::fs {

class TrashLoop {
 public:
  // `vfs` must outlive this object.
  explicit TrashLoop(vfs::Vfs& vfs);
  // Waits for the batch in progress.
  ~TrashLoop() { loop_.Stop(); }

 private:
  void Expire();

  vfs::Vfs& vfs_;
  ThreadLoop loop_{"trash"};
};

}  // namespace curvefs::fs
