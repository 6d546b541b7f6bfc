#include "client/fuse/page_dropper.h"

#include <thread>

#include "client/fuse/reply.h"
#include "common/base/blocking.h"

namespace curvefs::fuse {

bool PageDropper::Notify(InodeId inode, bool spares_reads, const std::function<void()>& send,
                         const vfs::StalePages* unless_truncated) {
  vfs::KernelCache& cache = vfs_.kernel_cache();
  std::atomic<int>& unsent = UnsentOf(inode);
  cache.AwaitQuiet(inode);  // So that the next wait rarely delays AwaitUnsent.
  ++unsent;
  cache.BeginInvalidation(inode);
  const bool is_wanted = unless_truncated == nullptr || !cache.TruncatedSince(*unless_truncated);
  if (is_wanted) {
    WaitForKernel(fd_, [&] {
      --unsent;
      send();
      return 0;
    });
  } else {
    --unsent;
  }
  cache.EndInvalidation(inode, spares_reads);
  return is_wanted;
}

void PageDropper::Drop(InodeId inode, uint64_t offset, uint64_t bytes) {
  Notify(inode, /*spares_reads=*/bytes == 0, [&] { FlushPages(fd_, inode, offset, bytes); });
}

void PageDropper::AwaitUnsent(InodeId inode) {
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::milliseconds(100);
  while (UnsentOf(inode) > 0 && Clock::System().Steady() < deadline) {
    AboutToBlock();
    std::this_thread::sleep_for(std::chrono::microseconds(200));
  }
}

void PageDropper::Post(InodeId inode, std::function<void()> reply, uint64_t offset) {
  Run([this, inode, offset, reply = std::move(reply)] {
    Drop(inode, offset, 0);
    reply();
  });
}

// The notification sets the length, and then waits for the page that the write has locked. So the reply
// cannot wait for its end.
void PageDropper::RaiseDuringWrite(InodeId inode, uint64_t length) {
  const auto decided = std::make_shared<std::atomic<bool>>(false);
  Run([this, inode, length, decided] {
    Notify(inode, /*spares_reads=*/true, [&] {
      if (!decided->exchange(true)) RaiseLength(fd_, inode, length);
    });
  });
  AboutToBlock();
  for (int waits = 0; !*decided && waits < 500; ++waits) SleepFor(std::chrono::microseconds(200));
  // After the reply, the notification could undo a truncation.
  if (decided->exchange(true)) SleepFor(std::chrono::milliseconds(1));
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
    vfs_.kernel_cache().BeginExtension(inode);
    if (stale.ranges.empty()) Drop(inode, 0, 0);
    for (const auto& range : stale.ranges) Drop(inode, range.begin, range.size());
    vfs_.kernel_cache().BeginGrowth(stale);
    const auto raise = [&] { RaiseLength(fd_, inode, stale.length); };
    const bool raises = stale.truncated_from == 0 && stale.length > 0;
    const bool is_current = raises ? Notify(inode, /*spares_reads=*/true, raise, &stale)
                                   : !vfs_.kernel_cache().TruncatedSince(stale);
    // Only read-ahead can be refused without an error.
    if (raises && is_current && (stale.ranges.empty() || stale.may_shrink))
      Drop(inode, stale.last_page_at, 0);
    if (is_current) vfs_.kernel_cache().NotePagesInvalidated(stale);
    vfs_.kernel_cache().EndExtension(inode);
    if (reply) reply();
  });
}

}  // namespace curvefs::fuse
