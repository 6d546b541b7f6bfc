// PageDropper: has the kernel write back and drop the pages of a file before a request is answered.
//
// That returns only when other threads have served the READs and WRITEs of those pages, so workers must not
// do it (all of them might, at once); threads of its own do, since one file may take as long as its store.
#pragma once

#include <deque>
#include <functional>
#include <thread>
#include <vector>

#include "base/ids.h"
#include "base/mutex.h"
#include "vfs/vfs.h"

namespace curvefs::fuse {

class PageDropper {
 public:
  explicit PageDropper(vfs::Vfs& vfs) : vfs_(vfs) {}
  ~PageDropper() { Stop(); }

  // Calls `answer` afterwards. The number waiting is bounded by the kernel: each has a process that waits.
  void Post(int fd, InodeId inode, std::function<void()> answer);
  // The same, for what Vfs::NewerContent has said: also raises the kernel's length, and tells the Vfs.
  void Renew(int fd, const vfs::Vfs::Content& content, std::function<void()> answer);

  // Drops what is left; call when nothing is served any more. Idempotent.
  void Stop();

 private:
  using Job = std::function<void()>;
  static constexpr size_t kMostThreads = 64;
  void Run(Job job);
  void Main();

  vfs::Vfs& vfs_;
  Mutex mu_;
  CondVar wake_;
  std::deque<Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::vector<std::thread> threads_;  // started as they are needed, under mu_
};

}  // namespace curvefs::fuse
