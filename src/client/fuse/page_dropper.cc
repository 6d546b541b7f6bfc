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
  Post([this, inode, offset, reply = std::move(reply)] {
    Drop(inode, offset, 0);
    reply();
  });
}

// The write has locked its last page unless that was cached. The notification then cannot return before the
// reply, but no writeback can have cleared the page either.
void PageDropper::RefreshDuringWrite(InodeId inode, data::Range write) {
  enum Step { kQueued, kRaising, kRaised, kEnded };
  const auto step = std::make_shared<std::atomic<Step>>(kQueued);
  Post([this, inode, write, step] {
    // Notify would wait for readers, and a writeback could clear the bytes meanwhile.
    WaitForKernel(fd_, [&] {
      if (Step queued = kQueued; step->compare_exchange_strong(queued, kRaising))
        RaiseLength(fd_, inode, write.end);
      return 0;
    });
    if (Step raising = kRaising; !step->compare_exchange_strong(raising, kRaised)) return;
    Drop(inode, write.begin, 0);  // This waits for the writebacks that show a cleared page.
    Refresh(inode, [step] { *step = kEnded; });
  });
  AboutToBlock();
  // Ends the job if it stays in `current` for too long. A late notification could undo a truncation.
  for (const auto& [current, limit] : {std::pair(kQueued, 100), {kRaising, 2}, {kRaised, 250}}) {
    const SteadyTime deadline = Clock::System().Steady() + std::chrono::milliseconds(limit);
    while (*step == current && Clock::System().Steady() < deadline) SleepFor(std::chrono::microseconds(100));
    if (Step late = current; step->compare_exchange_strong(late, kEnded)) return;
  }
}

void PageDropper::Refresh(InodeId inode, std::function<void()> reply) {
  const auto now = vfs_.GetAttr(inode);
  if (!now) return Post(inode, std::move(reply));  // Assume that the pages are stale.
  if (const auto stale = vfs_.kernel_cache().FindStalePages(*now))
    return DropStalePages(*stale, std::move(reply));
  reply();
}

void PageDropper::DropStalePages(const vfs::StalePages& stale, std::function<void()> reply) {
  Post([this, stale, reply = std::move(reply)] {
    const InodeId inode = stale.inode;
    vfs_.kernel_cache().BeginExtension(inode);
    if (stale.ranges.empty()) Drop(inode, 0, 0);
    for (const auto& range : stale.ranges) Drop(inode, range.begin, range.size());
    const bool raises = vfs_.kernel_cache().BeginGrowth(stale);
    const auto raise = [&] { RaiseLength(fd_, inode, stale.length); };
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
