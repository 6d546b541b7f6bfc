// RootCache lets a process open the virtual files while the metaservers are unreachable (see
// docs/design/client.md).
//
// Before the kernel looks up a name in the root directory, it checks the root's mode and access ACL. This
// class reads those with a time limit and falls back to the values that it saw last.
#pragma once

#include <atomic>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "client/meta/meta_client.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

// Thread-safe. For a file system that is not shared, it passes all calls on without a time limit.
class RootCache {
 public:
  static constexpr Duration kTimeLimit = std::chrono::milliseconds(500);

  // `meta` must outlive this object.
  explicit RootCache(client::MetaClient& meta) : meta_(meta) {}

  // These wait without a limit until they have succeeded once.
  Result<meta::Inode> GetInode();
  Result<std::string> GetAccessAcl();  // Returns kNoAttribute if the root has none.

  // Returns whether the root has a real entry with this name, or false if no metaserver replies in time.
  bool HasEntry(std::string_view name);

  // Records attributes of the root that another call has returned.
  void Update(const meta::Inode& root);

 private:
  // Runs `read`, which returns whether it succeeded. Returns true if it failed because time ran out.
  bool TimesOut(const std::function<bool()>& read);

  client::MetaClient& meta_;
  std::atomic<SteadyTime> timed_out_at_{};
  Mutex mu_;  // No other mutex is acquired while this one is held.
  std::optional<meta::Inode> inode_ CURVEFS_GUARDED_BY(mu_);
  std::optional<Result<std::string>> acl_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
