// TrashLoop: empties the trash of a mount, once a minute, on a thread of its own.
#pragma once

#include "base/loop.h"
#include "vfs/vfs.h"

namespace curvefs::fs {

class TrashLoop {
 public:
  // `vfs` outlives it.
  explicit TrashLoop(vfs::Vfs& vfs);
  // Waits for what is under way.
  ~TrashLoop() { loop_.Stop(); }

 private:
  void Expire();

  vfs::Vfs& vfs_;
  ThreadLoop loop_{"trash"};
};

}  // namespace curvefs::fs
