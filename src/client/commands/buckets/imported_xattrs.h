// Gives an imported inode the extended attributes and ACLs from a manifest, unless users have changed them.
//
// The attributes fall into classes. For each, a hidden attribute has a hash of what an import has set last,
// which shows whether the present ones are local.
#pragma once

#include <map>
#include <string>

#include "client/meta/meta_client.h"

namespace curvefs::fs {

enum class XattrClass {
  kUser,        // user.*, the only class that grants nothing.
  kSystem,      // The access ACL, trusted.*, and security.* except for the next one.
  kCapability,  // Any change of the data or of the owner removes it.
  kDefaultAcl,
  kNone,  // An import never sets these.
};
XattrClass ClassOfXattr(std::string_view name);

// Not thread-safe. The methods block.
class ImportedXattrs {
 public:
  using Values = std::map<std::string, std::string>;

  // Reads the attributes of `inode`. `meta` must outlive the result.
  static Result<ImportedXattrs> Read(client::MetaClient& meta, const meta::Inode& inode);

  // Makes one class equal to that part of `recorded`. `is_new` means that the inode has only what it has
  // inherited. Never changes the mode. Returns false if local changes have prevented an update. Call it at
  // most once for each class.
  Result<bool> Restore(XattrClass which, const Values& recorded, bool is_new);
  bool modified() const { return modified_; }  // By Restore.
  // Returns whether any attribute is not from an import.
  bool HasLocalChanges() const;

 private:
  ImportedXattrs(client::MetaClient& meta, const meta::Inode& inode) : meta_(&meta), inode_(inode) {}

  Values Select(XattrClass which, const Values& all) const;
  std::string StoredHash(XattrClass which) const;
  Status Set(const std::string& name, const std::string* value);

  client::MetaClient* meta_;
  meta::Inode inode_;
  Values present_;
  bool modified_ = false;
};

}  // namespace curvefs::fs
