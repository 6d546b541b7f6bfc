// ImportClaims keeps an import from replacing a file that a program is about to write. See
// docs/design/data.md.
//
// An import cannot see the dirty data of other processes, so a writer *claims* the file by raising its data
// version. If the import was faster, kStale makes the kernel look up the name again. The kernel does that
// only once, and the import could be faster again, so that lookup claims the new file before it replies.
#pragma once

#include <map>

#include "client/meta/meta_client.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

// Thread-safe. The methods block, and the constructor's arguments must outlive it.
class ImportClaims {
 public:
  ImportClaims(client::MetaClient& meta, const Clock& clock) : meta_(meta), clock_(clock) {}

  // Claims the file if that is necessary, and updates its version. Returns kStale if an import has replaced
  // or removed it.
  Status Claim(meta::Inode* file);
  // Like MetaClient::Lookup, but claims the file if a claim of its predecessor has just failed.
  Result<meta::Inode> Lookup(InodeId parent, std::string_view name);

 private:
  bool IsAwaited(const meta::Inode& file);

  client::MetaClient& meta_;
  const Clock& clock_;
  Mutex mu_;  // A leaf lock.
  // The Inode::import_name of each failed claim, and until when its writer is expected to return.
  std::map<uint32_t, SteadyTime> awaited_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
