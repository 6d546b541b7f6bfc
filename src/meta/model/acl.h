// POSIX access control lists as Linux stores them in extended attributes: system.posix_acl_access and
// system.posix_acl_default.
//
// The kernel enforces them. CurveFS keeps them consistent with the mode bits and implements inheritance,
// following acl(5) (POSIX 1003.1e draft 17). The value is a u32 version (2) followed by entries of {u16 tag,
// u16 permissions, u32 id}, all little-endian (linux/posix_acl_xattr.h).
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"

namespace curvefs::meta {

inline constexpr std::string_view kAclAccess = "system.posix_acl_access";
inline constexpr std::string_view kAclDefault = "system.posix_acl_default";

struct AclEntry {
  enum Tag : uint16_t { kUserObj = 1, kUser = 2, kGroupObj = 4, kGroup = 8, kMask = 16, kOther = 32 };
  uint16_t tag = 0;
  uint16_t perm = 0;  // The rwx bits, 0 to 7.
  uint32_t id = 0;    // The uid or gid for kUser and kGroup, and otherwise ~0.
};
using Acl = std::vector<AclEntry>;

Result<Acl> ParseAcl(std::string_view value);  // kInvalid if it is not a valid ACL.
std::string FormatAcl(const Acl& acl);

// Returns whether the nine permission bits can express the ACL.
bool IsMinimal(const Acl& acl);
// Returns the permission bits that correspond to the owner, mask (or group) and other entries.
uint32_t ModeOf(const Acl& acl);
// Implements chmod: copies the permission bits into the owner, mask (or group) and other entries.
void ApplyMode(Acl* acl, uint32_t mode);
// Derives the access ACL of a new inode from its parent's default ACL. Restricts `*acl` and the permission
// bits of `*mode` to their intersection.
void Inherit(Acl* acl, uint32_t* mode);

}  // namespace curvefs::meta
