// PageDropper makes the kernel write back and drop a file's pages before a request is answered.
//
// The invalidation blocks until workers have served the READs and WRITEs of those pages, so workers must not
// perform it: they could all block at once. It runs on a pool of threads instead, because one file can take
// as long as an upload. Thread-safe.
#pragma once

#include <deque>
#include <functional>
#include <thread>
#include <vector>

#include "client/vfs/vfs.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class PageDropper {
 public:
  using Job = std::function<void()>;

  // Invalidations are sent to `fd`.
  PageDropper(vfs::Vfs& vfs, int fd) : vfs_(vfs), fd_(fd) {}
  ~PageDropper() { Stop(); }

  // Drops all pages of the file, then calls `reply`. The queue is bounded because each entry has a blocked
  // process.
  void Post(InodeId inode, std::function<void()> reply);
  // Like Post(), for a result of KernelCache::FindStalePages(). Also raises the kernel's length and notifies
  // the Vfs.
  void DropStalePages(const vfs::StalePages& stale, std::function<void()> reply);
  // Runs any other job that may wait for workers.
  void Run(Job job);
  bool idle();

  // Joins the threads and discards queued jobs. Idempotent.
  void Stop();

 private:
  static constexpr size_t kMaxThreads = 64;
  void Main();

  vfs::Vfs& vfs_;
  const int fd_;
  Mutex mu_;
  CondVar wake_;
  std::deque<Job> jobs_ CURVEFS_GUARDED_BY(mu_);
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::vector<std::thread> threads_;  // Started on demand, under `mu_`.
};

}  // namespace curvefs::fuse
