// Usage is counted for, and a quota applies to, a *subject*: a directory, a user or a group. Users and groups
// are *owners*. They are identified by the highest inode ids of partition 0, which no inode gets, so that all
// subjects have the same kind of id and of quota record.
#pragma once

#include <cstdint>

#include "common/base/ids.h"

namespace curvefs::meta {

inline constexpr uint64_t kFirstUserSubject = kInodeCounterMask + 1 - (uint64_t{2} << 32);
inline constexpr uint64_t kFirstGroupSubject = kFirstUserSubject + (uint64_t{1} << 32);

constexpr InodeId UserSubject(uint32_t uid) {
  return InodeId(kFirstUserSubject + uid);
}
constexpr InodeId GroupSubject(uint32_t gid) {
  return InodeId(kFirstGroupSubject + gid);
}
constexpr bool IsOwnerSubject(InodeId id) {
  return id.value >= kFirstUserSubject && id.value <= kInodeCounterMask;
}
// These two require IsOwnerSubject(id).
constexpr bool IsGroupSubject(InodeId id) {
  return id.value >= kFirstGroupSubject;
}
constexpr uint32_t UidOrGidOf(InodeId id) {
  return static_cast<uint32_t>(id.value);
}

}  // namespace curvefs::meta
