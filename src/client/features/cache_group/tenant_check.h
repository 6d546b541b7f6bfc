// TenantCheck decides what a member of a cache group serves to a confined token: only bytes that belong to a
// live file in the token's directory. For other tokens, it checks that a file refers to a foreign block.
#pragma once

#include <map>
#include <string>

#include "client/features/cache_group/protocol.h"
#include "client/meta/meta_client.h"
#include "common/base/mutex.h"

namespace curvefs::group {

// Thread-safe.
class TenantCheck {
 public:
  // `meta` must outlive this object, and reach the whole file system. If objects are `encoded`, that is
  // compressed or encrypted, a range of one cannot be attributed to a file.
  TenantCheck(client::MetaClient& meta, bool encoded) : meta_(meta), encoded_(encoded) {}

  // `name` is the result of ObjectOf. Blocks for the metaservers, and returns false if they fail.
  bool Allows(const CacheRequest& request, const store::ObjectName& name);

 private:
  bool Covers(const meta::ChunkRecord& r, const CacheRequest& request, const store::ObjectName& name) const;
  bool IsInside(InodeId dir, const std::string& subdir);

  client::MetaClient& meta_;
  const bool encoded_;
  Mutex mu_;  // A leaf in the lock order.
  // The results of IsInside, which are valid for a few seconds.
  std::map<std::pair<InodeId, std::string>, bool> verdicts_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime verdicts_expire_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::group
