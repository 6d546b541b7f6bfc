#include "client/fuse/page_dropper.h"

#include "client/fuse/reply.h"

namespace curvefs::fuse {

void PageDropper::Post(InodeId inode, std::function<void()> reply) {
  Run([this, inode, reply = std::move(reply)] {
    FlushPages(fd_, inode);
    reply();
  });
}

void PageDropper::DropStalePages(const vfs::StalePages& stale, std::function<void()> reply) {
  Run([this, stale, reply = std::move(reply)] {
    if (stale.ranges.empty()) FlushPages(fd_, stale.inode);
    for (const auto& range : stale.ranges) FlushPages(fd_, stale.inode, range.begin, range.size());
    if (vfs_.kernel_cache().TruncatedSince(stale)) return reply();
    RaiseLength(fd_, stale.inode, stale.length);  // After the drop, because the old last page ends in zeros.
    vfs_.kernel_cache().NotePagesInvalidated(stale);
    reply();
  });
}

}  // namespace curvefs::fuse
