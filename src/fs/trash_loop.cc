#include "fs/trash_loop.h"

#include "base/log.h"

namespace curvefs::fs {
namespace {

constexpr size_t kSlice = 1'000;  // names removed before the loop looks at other work
constexpr Duration kInterval = std::chrono::minutes(1);

}  // namespace

TrashLoop::TrashLoop(vfs::Vfs& vfs) : vfs_(vfs) {
  loop_.Post([this] { Expire(); });
}

void TrashLoop::Expire() {
  auto removed = vfs_.ExpireTrash(kSlice);
  if (!removed) Log(LogLevel::kWarning, "emptying the trash: " + removed.error().ToString());
  loop_.After(removed && *removed == kSlice ? Duration() : kInterval, [this] { Expire(); });
}

}  // namespace curvefs::fs
