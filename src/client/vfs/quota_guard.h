// QuotaGuard applies byte quotas to writes before they are acknowledged, so that a quota never has to discard
// one. See docs/design/client.md. Thread-safe.
//
// On a shared file system, a write is buffered only while the quota is far away. Closer to it, the write is
// stored before it returns, and the metaserver decides. Buffered writes may exceed a quota by a bounded
// amount.
//
// On a standalone file system, the kernel accepts writes into its page cache without asking. Those are always
// stored, and the *next* write is refused. Close to a quota, the pages are written back before each write.
#pragma once

#include <deque>
#include <vector>

#include "client/data/data_cache.h"
#include "client/meta/meta_client.h"
#include "client/vfs/node.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

class QuotaGuard {
 public:
  // The references must outlive this object.
  QuotaGuard(client::MetaClient& meta, data::DataCache& data, const Clock& clock)
      : meta_(meta), data_(data), clock_(clock) {}

  // ---- Shared file systems

  // Returns whether a write that extends the file from `length` to `end` may be buffered.
  Result<bool> MayBuffer(Node& node, uint64_t length, uint64_t end);

  // ---- Standalone file systems

  // Charges a write that ends at `end`. Fails at a quota, unless the write comes from the page cache.
  Status Charge(Node& node, uint64_t end, bool from_page_cache);
  // Updates Node::Quota::near, and returns the headroom. Call it when a file is opened for writing.
  int64_t Examine(Node& node);
  // Decides on a write whose range is unknown. `extends` means that it can only extend the file.
  Status AdmitWrite(Node& node, bool extends);
  // The kernel forgets a deleted file shortly after the deletion, unless a descriptor refers to it. The mount
  // does not see O_PATH descriptors. Returns the earlier orphans that must be charged if they still exist.
  std::vector<InodeId> NoteOrphan(const meta::Inode& orphan);

 private:
  client::MetaClient& meta_;
  data::DataCache& data_;
  const Clock& clock_;
  Mutex mu_;
  std::deque<std::pair<SteadyTime, InodeId>> new_orphans_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
