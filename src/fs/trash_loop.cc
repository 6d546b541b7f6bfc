#include "fs/trash_loop.h"

#include "base/log.h"

namespace curvefs::fs {
namespace {

constexpr size_t kTrashBatch = 1'000;  // Entries per call, which bounds the wait at shutdown.
constexpr Duration kTrashInterval = std::chrono::minutes(1);

}  // namespace

TrashLoop::TrashLoop(vfs::Vfs& vfs, std::function<bool()> paused) : vfs_(vfs), paused_(std::move(paused)) {
  loop_.Post([this] { Expire(); });
}

void TrashLoop::Expire() {
  const Result<size_t> removed = paused_() ? 0 : vfs_.ExpireTrash(kTrashBatch);
  if (!removed) LogWarning("failed to remove expired entries from the trash", {{"error", removed.error()}});
  loop_.After(removed && *removed == kTrashBatch ? Duration() : kTrashInterval, [this] { Expire(); });
}

}  // namespace curvefs::fs
