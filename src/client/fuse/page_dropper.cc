#include "client/fuse/page_dropper.h"

#include <thread>

#include "client/fuse/reply.h"
#include "common/base/blocking.h"

namespace curvefs::fuse {

bool PageDropper::Notify(InodeId inode, const std::function<void()>& send,
                         const vfs::StalePages* unless_truncated) {
  vfs::KernelCache& cache = vfs_.kernel_cache();
  std::atomic<int>& unsent = UnsentOf(inode);
  cache.BeginInvalidation(inode);  // Waits here, so that the second call rarely delays AwaitUnsent.
  ++unsent;
  cache.BeginInvalidation(inode);
  if (unless_truncated != nullptr && cache.TruncatedSince(*unless_truncated)) {
    --unsent;
    return false;
  }
  WaitForKernel(fd_, [&] {
    --unsent;
    send();
    return 0;
  });
  return true;
}

void PageDropper::AwaitUnsent(InodeId inode) {
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::milliseconds(100);
  while (UnsentOf(inode) > 0 && Clock::System().Steady() < deadline) {
    AboutToBlock();
    std::this_thread::sleep_for(std::chrono::microseconds(200));
  }
}

void PageDropper::Post(InodeId inode, std::function<void()> reply) {
  Run([this, inode, reply = std::move(reply)] {
    Notify(inode, [&] { FlushPages(fd_, inode); });
    reply();
  });
}

void PageDropper::Refresh(InodeId inode, std::function<void()> reply) {
  const auto now = vfs_.GetAttr(inode);
  if (!now) return Post(inode, std::move(reply));  // Assume that the pages are stale.
  if (const auto stale = vfs_.kernel_cache().FindStalePages(*now))
    return DropStalePages(*stale, std::move(reply));
  reply();
}

void PageDropper::DropStalePages(const vfs::StalePages& stale, std::function<void()> reply) {
  Run([this, stale, reply = std::move(reply)] {
    const InodeId inode = stale.inode;
    if (stale.ranges.empty()) Notify(inode, [&] { FlushPages(fd_, inode); });
    for (const auto& range : stale.ranges)
      Notify(inode, [&] { FlushPages(fd_, inode, range.begin, range.size()); });
    vfs_.kernel_cache().BeginGrowth(stale);
    const bool raises = stale.truncated_from == 0 && stale.length > 0;
    const bool is_current = raises ? Notify(
                                         inode, [&] { RaiseLength(fd_, inode, stale.length); }, &stale)
                                   : !vfs_.kernel_cache().TruncatedSince(stale);
    if (raises && is_current && stale.ranges.empty())
      Notify(inode, [&] { FlushPages(fd_, inode, stale.length - 1, 1); });
    if (is_current) vfs_.kernel_cache().NotePagesInvalidated(stale);
    if (reply) reply();
  });
}

}  // namespace curvefs::fuse
