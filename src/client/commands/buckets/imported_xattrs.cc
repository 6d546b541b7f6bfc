#include "client/commands/buckets/imported_xattrs.h"

#include <absl/strings/str_split.h>

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "meta/model/acl.h"

namespace curvefs::fs {
namespace {

constexpr std::string_view kHashXattrPrefix = "curvefs.import.xattrs.";

std::string HashXattrName(XattrClass which) {
  return fmt::format("{}{}", kHashXattrPrefix, std::to_underlying(which));
}

std::string AclWithMode(const std::string& value, uint32_t mode) {
  auto acl = meta::ParseAcl(value);
  if (acl) meta::ApplyMode(&*acl, mode);
  return acl ? meta::FormatAcl(*acl) : value;
}

// Is empty without attributes, and ignores the part of an ACL that follows the mode.
std::string HashOfXattrs(const ImportedXattrs::Values& values) {
  uint64_t hash = 0;
  for (const auto& [name, value] : values)
    hash = Xxh3(name == meta::kAclAccess ? AclWithMode(value, 0) : value, Xxh3(name, hash));
  return values.empty() ? "" : fmt::format("{:x}", hash);
}

}  // namespace

XattrClass ClassOfXattr(std::string_view name) {
  if (name.starts_with("user.")) return XattrClass::kUser;
  if (name == "security.capability") return XattrClass::kCapability;
  if (name == meta::kAclDefault) return XattrClass::kDefaultAcl;
  const bool system =
      name == meta::kAclAccess || name.starts_with("trusted.") || name.starts_with("security.");
  return system ? XattrClass::kSystem : XattrClass::kNone;
}

Result<ImportedXattrs> ImportedXattrs::Read(client::MetaClient& meta, const meta::Inode& inode) {
  ImportedXattrs xattrs(meta, inode);
  if ((inode.flags & meta::kHasXattrs) == 0) return xattrs;
  ASSIGN_OR_RETURN(const std::string list, meta.Execute(meta::ListXattrsOp{inode.id}));
  const std::vector<std::string> names = absl::StrSplit(list, '\0', absl::SkipEmpty());
  for (const std::string& name : names) {
    auto value = meta.Execute(meta::GetXattrOp{inode.id, name});
    if (!value && value.error().code() != Code::kNoAttribute) return Fail(value.error());
    if (value) xattrs.present_[name] = *std::move(value);
  }
  return xattrs;
}

ImportedXattrs::Values ImportedXattrs::Select(XattrClass which, const Values& all) const {
  Values selected;
  for (const auto& [name, value] : all) {
    if (ClassOfXattr(name) == which)
      selected[name] = name == meta::kAclAccess ? AclWithMode(value, inode_.mode) : value;
  }
  return selected;
}

std::string ImportedXattrs::StoredHash(XattrClass which) const {
  const auto found = present_.find(HashXattrName(which));
  return found != present_.end() ? found->second : "";
}

// Removes the attribute if `value` is null.
Status ImportedXattrs::Set(const std::string& name, const std::string* value) {
  modified_ = true;
  const Status s = StatusOnly(value != nullptr ? meta_->Execute(meta::SetXattrOp{inode_.id, name, *value})
                                               : meta_->Execute(meta::RemoveXattrOp{inode_.id, name}));
  return s.code() == Code::kNoAttribute ? Status() : s;
}

Result<bool> ImportedXattrs::Restore(XattrClass which, const Values& recorded, bool is_new) {
  const Values wanted = Select(which, recorded), present = Select(which, present_);
  const std::string hash = HashOfXattrs(wanted), stored = StoredHash(which);
  // An interrupted import leaves a subset.
  const bool incomplete =
      std::ranges::includes(wanted, present) && (stored != hash || which == XattrClass::kCapability);
  if (!is_new && !incomplete && HashOfXattrs(present) != stored) return stored == hash;
  for (const auto& [name, value] : present) {
    if (!wanted.contains(name)) RETURN_IF_ERROR(Set(name, nullptr));
  }
  for (const auto& [name, value] : wanted) {
    if (!present.contains(name) || present.at(name) != value) RETURN_IF_ERROR(Set(name, &value));
  }
  if (stored != hash) RETURN_IF_ERROR(Set(HashXattrName(which), hash.empty() ? nullptr : &hash));
  return true;
}

bool ImportedXattrs::HasLocalChanges() const {
  return std::ranges::any_of(present_, [this](const auto& xattr) {
    const XattrClass which = ClassOfXattr(xattr.first);
    return which == XattrClass::kNone ? !xattr.first.starts_with(kHashXattrPrefix)
                                      : HashOfXattrs(Select(which, present_)) != StoredHash(which);
  });
}

}  // namespace curvefs::fs
