// ExtentEditor changes file data by mutations of the extents: it truncates, allocates, zeroes and clones. It
// orders each of them with the dirty data in the mount and in the kernel. Thread-safe.
#pragma once

#include "client/vfs/attribute_view.h"
#include "client/vfs/durability.h"
#include "client/vfs/file_writer.h"
#include "client/vfs/kernel_cache.h"

namespace curvefs::vfs {

class ExtentEditor {
 public:
  ExtentEditor(VfsState& state, AttributeView& attributes, KernelCacheImpl& kernel_cache,
               Durability& durability, FileWriter& writer)
      : state_(state),
        attributes_(attributes),
        kernel_cache_(kernel_cache),
        durability_(durability),
        writer_(writer) {}

  // See Vfs.
  Status Fallocate(const Caller&, InodeId inode, HandleId handle, uint32_t mode, uint64_t offset,
                   uint64_t len);
  Result<size_t> CopyFileRange(const Caller&, InodeId from, uint64_t from_offset, InodeId to,
                               HandleId to_handle, uint64_t to_offset, uint64_t len);

  Result<meta::Inode> Truncate(Node& node, meta::SetAttrOp request, HandleId handle = 0);

 private:
  // Call before any change of file data other than a write. Reports a loss like Node::BeginWrite.
  Status BeginDataChange(Node& node, HandleId handle);
  // The kernel sends a truncation before the dirty pages of the file. If it extends the file, the length is
  // therefore committed after those pages (docs/design/coherence.md). Returns nullopt if the truncation does
  // not qualify.
  Result<std::optional<meta::Inode>> DeferLength(Node& node, meta::SetAttrOp request);
  // Call before anything else extends the file over a hole that ends at `hole_end`. The kernel may have dirty
  // pages in that hole, so this collects them.
  Status CollectPagesBelow(Node& node, uint64_t hole_end);
  // Returns whether copying the file's bytes is cheaper than cloning its extents.
  bool CopiesByWriting(const meta::Inode& source) const;

  VfsState& state_;
  AttributeView& attributes_;
  KernelCacheImpl& kernel_cache_;
  Durability& durability_;
  FileWriter& writer_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  data::DataCache& data_ = state_.data;
};

}  // namespace curvefs::vfs
