// The records that list the *tenants* of a copyset: the file systems in a shared one
// (docs/design/metadata.md), and forks.
//
// The value of a record is one byte of flags followed by the UUID that the MDS has given the file system.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/view.h"
#include "meta/kv/write_batch.h"

namespace curvefs::meta {

struct Tenant {
  FsId fs;
  std::string uuid;
  bool requires_token = false;  // As of its creation. Access rules can add the requirement later.
  bool dropped = false;         // It has been deleted, and some of its records remain.
};

std::string EncodeTenant(const Tenant& tenant);

// These also return dropped tenants. They fail with kCorrupt for a malformed record, and FindTenant fails
// with kNotFound if there is none.
Result<Tenant> FindTenant(const kv::View& state, FsId fs);
Result<std::vector<Tenant>> ListTenants(const kv::View& state);

// Returns the writes that make a tenant inaccessible.
kv::WriteBatch DropTenant(Tenant tenant);
// Returns the writes that delete up to `max_records` records of a dropped tenant. The last batch deletes only
// the tenant record. `state` must include all earlier batches.
Result<kv::WriteBatch> PurgeTenant(const kv::View& state, FsId fs, size_t max_records);

}  // namespace curvefs::meta
