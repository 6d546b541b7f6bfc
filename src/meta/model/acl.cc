#include "meta/model/acl.h"

#include <bit>

#include "common/base/bytes.h"

namespace curvefs::meta {
namespace {

constexpr uint32_t kVersion = 2;
constexpr uint32_t kNoId = ~uint32_t{0};

AclEntry* FindEntry(Acl* acl, uint16_t tag) {
  for (auto& e : *acl) {
    if (e.tag == tag) return &e;
  }
  return nullptr;
}

}  // namespace

Result<Acl> ParseAcl(std::string_view value) {
  ByteReader r(value);
  if (r.Le<uint32_t>() != kVersion || !r.ok() || r.remaining() % 8 != 0) return Fail(Code::kInvalid);
  Acl acl;
  // Entries must be ordered by tag. There must be exactly one owner, group and other entry, and a mask if
  // there is a named user or group.
  uint32_t tags = 0;  // Each tag is one bit.
  constexpr uint32_t kNamed = AclEntry::kUser | AclEntry::kGroup;
  constexpr uint32_t kRequired = AclEntry::kUserObj | AclEntry::kGroupObj | AclEntry::kOther;
  while (r.remaining() > 0) {
    AclEntry e;
    e.tag = r.Le<uint16_t>();
    e.perm = r.Le<uint16_t>();
    e.id = r.Le<uint32_t>();
    if (e.perm > 7 || !std::has_single_bit(e.tag) || e.tag > AclEntry::kOther) return Fail(Code::kInvalid);
    const bool named = (e.tag & kNamed) != 0;
    if (!acl.empty() && (e.tag < acl.back().tag || (e.tag == acl.back().tag && !named)))
      return Fail(Code::kInvalid);
    if (!named) e.id = kNoId;
    tags |= e.tag;
    acl.push_back(e);
  }
  if ((tags & kRequired) != kRequired || ((tags & kNamed) != 0 && (tags & AclEntry::kMask) == 0))
    return Fail(Code::kInvalid);
  return acl;
}

std::string FormatAcl(const Acl& acl) {
  std::string out;
  PutLe<uint32_t>(&out, kVersion);
  for (const auto& e : acl) {
    PutLe<uint16_t>(&out, e.tag);
    PutLe<uint16_t>(&out, e.perm);
    PutLe<uint32_t>(&out, e.id);
  }
  return out;
}

bool IsMinimal(const Acl& acl) {
  return acl.size() == 3;
}

uint32_t ModeOf(const Acl& acl) {
  uint32_t user = 0, group = 0, other = 0, mask = 8;
  for (const auto& e : acl) {
    if (e.tag == AclEntry::kUserObj) user = e.perm;
    if (e.tag == AclEntry::kGroupObj) group = e.perm;
    if (e.tag == AclEntry::kMask) mask = e.perm;
    if (e.tag == AclEntry::kOther) other = e.perm;
  }
  return user << 6 | (mask < 8 ? mask : group) << 3 | other;
}

void ApplyMode(Acl* acl, uint32_t mode) {
  AclEntry* group = FindEntry(acl, AclEntry::kMask);
  if (group == nullptr) group = FindEntry(acl, AclEntry::kGroupObj);
  if (AclEntry* e = FindEntry(acl, AclEntry::kUserObj)) e->perm = mode >> 6 & 7;
  if (group != nullptr) group->perm = mode >> 3 & 7;
  if (AclEntry* e = FindEntry(acl, AclEntry::kOther)) e->perm = mode & 7;
}

void Inherit(Acl* acl, uint32_t* mode) {
  *mode &= ~uint32_t{0777} | ModeOf(*acl);
  ApplyMode(acl, *mode);
}

}  // namespace curvefs::meta
