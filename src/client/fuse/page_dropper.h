// PageDropper makes the kernel write back and drop a file's pages before a request is answered.
//
// The invalidation blocks until workers have served the READs and WRITEs of those pages, so workers must not
// perform it: they could all block at once. It runs on a pool of threads instead, because one file can take
// as long as an upload. Thread-safe.
#pragma once

#include <array>
#include <atomic>
#include <functional>

#include "client/vfs/vfs.h"
#include "common/base/ids.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class PageDropper : public TaskQueue {
 public:
  // Invalidations are sent to `fd`.
  PageDropper(vfs::Vfs& vfs, int fd) : TaskQueue(/*max_running=*/64), vfs_(vfs), fd_(fd) {}
  ~PageDropper() { Stop(); }  // The jobs use the members.

  using TaskQueue::Post;
  // Drops the pages of the file from `offset` on, then calls `reply`. The queue is bounded because each entry
  // has a blocked process.
  void Post(InodeId inode, std::function<void()> reply, uint64_t offset = 0);
  // Like Post(), for a result of KernelCache::FindStalePages(). Also raises the kernel's length and notifies
  // the Vfs. `reply` may be null.
  void DropStalePages(const vfs::StalePages& stale, std::function<void()> reply);
  // Call before the reply to a write that extends a mapped page. Raises the kernel's length, and drops the
  // page, in which a writeback may have cleared the written bytes. Usually blocks for a few milliseconds.
  void RefreshDuringWrite(InodeId inode, data::Range write);
  // Reads the attributes, drops the pages if they are stale, and then calls `reply`, possibly on this thread.
  void Refresh(InodeId inode, std::function<void()> reply);
  // Waits until the notifications that have passed KernelCache::BeginInvalidation have reached the kernel.
  void AwaitUnsent(InodeId inode);

 private:
  // Calls `send`, and returns true, unless KernelCache::TruncatedSince holds for `unless_truncated`.
  bool Notify(InodeId inode, bool spares_reads, const std::function<void()>& send,
              const vfs::StalePages* unless_truncated = nullptr);
  void Drop(InodeId inode, uint64_t offset, uint64_t bytes);  // Calls FlushPages.
  std::atomic<int>& UnsentOf(InodeId inode) { return unsent_[inode.value % unsent_.size()]; }

  std::array<std::atomic<int>, 64> unsent_{};
  vfs::Vfs& vfs_;
  const int fd_;
};

}  // namespace curvefs::fuse
