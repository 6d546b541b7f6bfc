// Squashing maps the superuser, or all users, to an anonymous user, as root_squash and all_squash do in
// exports(5). See docs/design/client.md.
//
// The Check functions hold the rules that do not depend on the caller, which a metaserver does not know. The
// metaserver applies them to the requests of a squashing token. The client applies them too, because under a
// delegation it acknowledges an operation before the metaserver sees it. They return kNotPermitted.
#pragma once

#include <cstdint>
#include <string_view>

#include "common/base/status.h"
#include "meta/model/records.h"

namespace curvefs::meta {

struct SetAttrOp;

inline constexpr uint32_t kAnonymousId = 65534;  // The default uid and gid of a squashed user.

struct Squash {
  enum class Mode : uint8_t { kNone, kRoot, kAll };
  Mode mode = Mode::kNone;
  uint32_t uid = kAnonymousId, gid = kAnonymousId;  // Neither is 0.

  bool enabled() const { return mode != Mode::kNone; }
  bool all() const { return mode == Mode::kAll; }
  uint32_t MapUid(uint32_t id) const { return all() || (enabled() && id == 0) ? uid : id; }
  uint32_t MapGid(uint32_t id) const { return all() || (enabled() && id == 0) ? gid : id; }
  // Whether any caller can have this id after the mapping.
  bool AllowsUid(uint32_t id) const { return MapUid(id) == id; }
  bool AllowsGid(uint32_t id) const { return MapGid(id) == id; }
};

// A new inode must have an allowed owner and group, and must not be a device other than a whiteout.
Status CheckSquashedCreate(const Squash& squash, uint32_t mode, uint32_t uid, uint32_t gid, uint32_t rdev);

// Returns whether a new file with `mode` would be set-group-id to a group that it inherits from `parent` and
// that is not allowed.
bool InheritsSquashedSetgid(const Squash& squash, const Inode& parent, uint32_t mode);

// The flags cannot change. The mode, owner and group can change only if the owner is allowed, and only to
// allowed ids. Clearing set-id bits is always possible, because a write does that.
Status CheckSquashedSetAttr(const Squash& squash, const Inode& inode, const SetAttrOp& request);

// Applies to setting an extended attribute, or with `remove` to removing it. Trusted attributes cannot
// change, capabilities can only be removed, and an ACL can change only if the owner is allowed.
Status CheckSquashedXattr(const Squash& squash, const Inode& inode, std::string_view name, bool remove);

// Returns whether the permission bits `mode` differ from those of `inode` at most by lacking set-id bits.
inline bool OnlyClearsSetId(const Inode& inode, uint32_t mode) {
  const uint32_t current = inode.mode & 07777;
  return (mode & ~current) == 0 && (current & ~mode & ~uint32_t{S_ISUID | S_ISGID}) == 0;
}

}  // namespace curvefs::meta
