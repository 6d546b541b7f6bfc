#include "client/vfs/root_cache.h"

#include "client/meta/request_context.h"
#include "meta/model/acl.h"

namespace curvefs::vfs {
namespace {

// One path walk takes several requests. Only the first of them waits for the time limit.
constexpr Duration kSameWalk = std::chrono::milliseconds(200);

}  // namespace

bool RootCache::TimesOut(const std::function<bool()>& read) {
  const bool known_down = Clock::System().Steady() < timed_out_at_.load() + kSameWalk;
  const client::MetadataTimeLimit limit(known_down ? Duration::zero() : kTimeLimit);
  if (read() || !client::MetadataTimeLimit::Expired()) return false;
  if (!known_down) timed_out_at_ = Clock::System().Steady();
  return true;
}

Result<meta::Inode> RootCache::GetInode() {
  if (!meta_.shared()) return meta_.GetInode(meta_.root());
  Result<meta::Inode> root;
  const auto read = [&] { return (root = meta_.GetInode(meta_.root())).has_value(); };
  if (TimesOut(read)) {
    {
      MutexLock lock(mu_);
      if (inode_) return *inode_;
    }
    read();
  }
  if (root) Update(*root);
  return root;
}

Result<std::string> RootCache::GetAccessAcl() {
  if (!meta_.shared()) return meta_.Execute(meta::GetXattrOp{meta_.root(), meta::kAclAccess});
  Result<std::string> acl;
  const auto known = [&] { return acl || acl.error().code() == Code::kNoAttribute; };
  const auto read = [&] {
    acl = meta_.Execute(meta::GetXattrOp{meta_.root(), meta::kAclAccess});
    return known();
  };
  if (TimesOut(read)) {
    {
      MutexLock lock(mu_);
      if (inode_ && (inode_->flags & meta::kHasAccessAcl) == 0) return Fail(Code::kNoAttribute);
      if (acl_ && acl_->has_value()) return *acl_;
    }
    read();
  }
  MutexLock lock(mu_);
  if (known()) acl_ = acl;
  return acl;
}

bool RootCache::HasEntry(std::string_view name) {
  bool found = false;
  TimesOut([&] {
    const auto entry = meta_.Lookup(meta_.root(), name);
    found = entry.has_value();
    return found || entry.error().code() == Code::kNotFound;
  });
  return found;
}

void RootCache::Update(const meta::Inode& root) {
  MutexLock lock(mu_);
  inode_ = root;
}

}  // namespace curvefs::vfs
