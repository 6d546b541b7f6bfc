// Removes expired entries from the trash once a minute, on a background thread.
#pragma once

#include <functional>

#include "base/loop.h"
#include "vfs/vfs.h"

namespace curvefs::fs {

class TrashLoop {
 public:
  // `vfs` must outlive this object.
  // The loop skips its work while `paused` returns true.
  TrashLoop(vfs::Vfs& vfs, std::function<bool()> paused);
  // Waits for the batch in progress.
  ~TrashLoop() { loop_.Stop(); }

 private:
  void Expire();

  vfs::Vfs& vfs_;
  const std::function<bool()> paused_;
  ThreadLoop loop_{"trash"};
};

}  // namespace curvefs::fs
