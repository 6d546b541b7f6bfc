#include "meta/model/tenants.h"

#include <utility>

#include "common/base/format.h"
#include "meta/model/keys.h"

namespace curvefs::meta {
namespace {

constexpr char kTenantRequiresToken = 1, kTenantDropped = 2;

Result<Tenant> DecodeTenant(FsId fs, std::string_view value) {
  if (value.empty() || (value[0] & ~(kTenantRequiresToken | kTenantDropped)) != 0)
    return Fail(Code::kCorrupt, fmt::format("the tenant record of file system {} is malformed", fs));
  return Tenant{.fs = fs,
                .uuid = std::string(value.substr(1)),
                .requires_token = (value[0] & kTenantRequiresToken) != 0,
                .dropped = (value[0] & kTenantDropped) != 0};
}

}  // namespace

std::string EncodeTenant(const Tenant& tenant) {
  const int flags =
      (tenant.requires_token ? kTenantRequiresToken : 0) | (tenant.dropped ? kTenantDropped : 0);
  return static_cast<char>(flags) + tenant.uuid;
}

Result<Tenant> FindTenant(const kv::View& state, FsId fs) {
  std::string value;
  RETURN_IF_ERROR(state.Get(TenantKey(fs), &value));
  return DecodeTenant(fs, value);
}

Result<std::vector<Tenant>> ListTenants(const kv::View& state) {
  const std::string begin = KindPrefix(FsId(0), PartitionId(0), KeyKind::kTenant);
  std::vector<Tenant> tenants;
  Status failure;
  RETURN_IF_ERROR(state.ScanPrefix(begin, [&](std::string_view key, std::string_view value) {
    ParsedKey parsed;
    if (!ParseKey(key, &parsed)) return true;
    auto tenant = DecodeTenant(parsed.delegated_fs, value);
    if (!tenant) failure = tenant.error();
    if (tenant) tenants.push_back(*std::move(tenant));
    return failure.ok();
  }));
  RETURN_IF_ERROR(failure);
  return tenants;
}

kv::WriteBatch DropTenant(Tenant tenant) {
  tenant.dropped = true;
  kv::WriteBatch batch;
  batch.Set(TenantKey(tenant.fs), EncodeTenant(tenant));
  batch.Del(SuperBlockKey(tenant.fs));
  return batch;
}

// While a snapshot marker exists, deleting a record saves a version of it, so the markers go first. Deleting
// versions can still write records, so only an empty scan shows that none is left.
Result<kv::WriteBatch> PurgeTenant(const kv::View& state, FsId fs, size_t max_records) {
  kv::WriteBatch batch;
  for (const std::string& prefix : {KindPrefix(fs, PartitionId(0), KeyKind::kMarker), GrantPrefix(fs),
                                    SuperBlockKey(fs).substr(0, sizeof(fs.value))}) {
    RETURN_IF_ERROR(state.ScanPrefix(prefix, [&](std::string_view key, std::string_view) {
      batch.Del(key);
      return --max_records > 0;
    }));
    if (!batch.empty()) return batch;
  }
  batch.Del(TenantKey(fs));
  return batch;
}

}  // namespace curvefs::meta
