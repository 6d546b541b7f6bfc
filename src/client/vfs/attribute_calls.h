// AttributeCalls implements the POSIX rules for attributes, extended attributes and statfs. Thread-safe.
#pragma once

#include "client/vfs/attribute_view.h"
#include "client/vfs/durability.h"
#include "client/vfs/extent_editor.h"

namespace curvefs::vfs {

class AttributeCalls {
 public:
  AttributeCalls(VfsState& state, AttributeView& attributes, Durability& durability, ExtentEditor& extents)
      : state_(state), attributes_(attributes), durability_(durability), extents_(extents) {}

  // See Vfs.
  Result<meta::Inode> GetAttr(InodeId inode);
  Result<meta::Inode> SetAttributes(const Caller&, InodeId inode, const SetAttr& change);
  Status SetProtection(InodeId inode, uint32_t flags);
  Status SetXattr(const Caller&, InodeId inode, std::string_view name, std::string_view value, bool create,
                  bool replace, bool kill_sgid);
  Result<std::string> GetXattr(InodeId inode, std::string_view name);
  Result<std::string> ListXattr(const Caller&, InodeId inode);
  Status RemoveXattr(const Caller&, InodeId inode, std::string_view name);
  Result<StatFs> GetStatFs(InodeId inode);

 private:
  VfsState& state_;
  AttributeView& attributes_;
  Durability& durability_;
  ExtentEditor& extents_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
};

}  // namespace curvefs::vfs
