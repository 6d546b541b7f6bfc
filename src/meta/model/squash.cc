#include "meta/model/squash.h"

#include "meta/model/acl.h"
#include "meta/model/ops/attributes.h"

namespace curvefs::meta {
namespace {

Status PermitIf(bool permitted) {
  return permitted ? Code::kOk : Code::kNotPermitted;
}

}  // namespace

Status CheckSquashedCreate(const Squash& squash, uint32_t mode, uint32_t uid, uint32_t gid, uint32_t rdev) {
  const bool device = S_ISBLK(mode) || (S_ISCHR(mode) && rdev != 0);
  return PermitIf(!device && squash.AllowsUid(uid) && squash.AllowsGid(gid));
}

bool InheritsSquashedSetgid(const Squash& squash, const Inode& parent, uint32_t mode) {
  return !S_ISDIR(mode) && (mode & parent.mode & S_ISGID) != 0 && !squash.AllowsGid(parent.gid);
}

Status CheckSquashedSetAttr(const Squash& squash, const Inode& inode, const SetAttrOp& request) {
  if (request.protection) return Code::kNotPermitted;
  const uint32_t uid = request.uid.value_or(inode.uid), gid = request.gid.value_or(inode.gid);
  const bool sets_mode = request.mode && !OnlyClearsSetId(inode, *request.mode & 07777);
  if (!sets_mode && uid == inode.uid && gid == inode.gid) return {};
  const bool setgid = sets_mode && !inode.is_dir() && (*request.mode & S_ISGID) != 0;
  return PermitIf(squash.AllowsUid(inode.uid) && squash.AllowsUid(uid) &&
                  (squash.AllowsGid(gid) || (gid == inode.gid && !setgid)));
}

Status CheckSquashedXattr(const Squash& squash, const Inode& inode, std::string_view name, bool remove) {
  if (name == kAclAccess || name == kAclDefault) return PermitIf(squash.AllowsUid(inode.uid));
  if (name == "security.capability") return PermitIf(remove);  // A write removes it.
  return PermitIf(!name.starts_with("trusted."));
}

}  // namespace curvefs::meta
