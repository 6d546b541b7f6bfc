// AttributeView combines the committed attributes of an inode with those that wait in its write buffer, and
// commits the latter. Thread-safe.
#pragma once

#include <absl/functional/function_ref.h>

#include "client/vfs/vfs_state.h"

namespace curvefs::vfs {

class AttributeView {
 public:
  explicit AttributeView(VfsState& state) : state_(state) {}

  // Returns the attributes that a program sees: those that `read` returns from the metadata, with the node's
  // uncommitted state applied. Nothing else computes a length or a time.
  Result<meta::Inode> View(Node& node, absl::FunctionRef<Result<meta::Inode>()> read);
  Result<meta::Inode> Get(Node& node) {
    return View(node, [&] { return meta_.GetInode(node.id); });
  }
  Result<meta::Inode> Get(InodeId inode);
  // Returns whether any file has dirty data. For MakeEntry(), call it before reading the inode.
  bool AnyDirty() const { return data_.unstored_bytes() > 0 || state_.appender.any(); }
  // Returns an Entry and takes its reference. `maybe_dirty` means that a flush may have committed a new
  // length since `inode` was read.
  Entry MakeEntry(meta::Inode inode, bool maybe_dirty);
  // Sets attributes in the same mutation as the file's dirty data. Timestamps are deferred; anything else
  // flushes the file. If it returns false, the caller must commit `*request` with ExecuteSetAttr.
  Result<bool> SetAttributesWithData(Node& node, meta::SetAttrOp* request);
  // Commits `request` together with the attributes that were deferred earlier.
  Result<meta::Inode> ExecuteSetAttr(Node& node, meta::SetAttrOp request);
  // Commits deferred attributes that have no data left to accompany.
  void CommitDeferredAttributes(Node& node);
  // Commits deferred attributes, with the file's data if possible.
  void FlushAttributes(Node& node);
  // Returns the mode that is equivalent to the ACL `value`, if there is one and the file has dirty data.
  std::optional<uint32_t> ModeInsteadOfAcl(Node& node, std::string_view value);
  // Updates the access time if the options ask for it; returns whether it did.
  bool UpdateAtime(const meta::Inode& inode);
  // Clears a set-group-id bit without group execute permission if the writer is not in the file's group, as
  // Linux does.
  Result<meta::Inode> DropForeignSetgid(const Caller& caller, meta::Inode inode);

 private:
  VfsState& state_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  data::DataCache& data_ = state_.data;
  const VfsOptions& options_ = state_.options;
  const Clock& clock_ = state_.clock;
};

}  // namespace curvefs::vfs
