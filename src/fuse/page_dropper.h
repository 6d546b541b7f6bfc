// PageDropper: has the kernel write back and drop the pages of a file before a request is answered.
//
// That returns only when other threads have served the READs and WRITEs of those pages, so workers must not
// do it (all of them might, at once); this one thread does.
#pragma once

#include <deque>
#include <functional>
#include <thread>

#include "base/ids.h"
#include "base/mutex.h"

namespace curvefs::fuse {

class PageDropper {
 public:
  ~PageDropper() { Stop(); }

  // Calls `answer` afterwards. The number waiting is bounded by the kernel: each has a process that waits.
  void Post(int fd, InodeId inode, std::function<void()> answer);

  // Drops what is left; call when nothing is served any more. Idempotent.
  void Stop();

 private:
  struct Job {
    int fd;
    InodeId inode;
    std::function<void()> answer;
  };
  void Main();

  Mutex mu_;
  CondVar wake_;
  std::deque<Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;  // started by the first Post, under mu_: few mounts need it
};

}  // namespace curvefs::fuse
