// FileWriter takes writes and appends into the write buffer of a file, or stores them at once where they must
// not wait there. Thread-safe.
#pragma once

#include "client/vfs/attribute_view.h"
#include "client/vfs/durability.h"
#include "client/vfs/kernel_cache.h"

namespace curvefs::vfs {

class FileWriter final : public Appender::Target {
 public:
  FileWriter(VfsState& state, AttributeView& attributes, KernelCacheImpl& kernel_cache,
             Durability& durability)
      : state_(state), attributes_(attributes), kernel_cache_(kernel_cache), durability_(durability) {}

  // See Vfs.
  Result<size_t> Write(InodeId inode, HandleId handle, uint64_t offset, BufferSlice data,
                       Vfs::WriteFlags flags);

 private:
  // Implements Vfs::Write for a regular file, without the sync.
  Status Write(Node& node, HandleId handle, uint64_t offset, BufferSlice bytes, const Vfs::WriteFlags& flags);
  // Adds data to the node's write buffer.
  Status BufferWrite(Node& node, uint64_t at, BufferSlice bytes, data::WriteOptions write);
  // Writes at a position on a shared file system.
  Status WriteShared(Node& node, uint64_t at, BufferSlice bytes, const data::WriteOptions& write,
                     uint64_t length);
  // Stores a write, at the end of the file if `at` is unset, or else discards it and fails. The caller holds
  // Node::Appends::mu.
  Status StoreWrite(Node& node, std::optional<uint64_t> at, const BufferSlice& bytes, uint64_t discards,
                    bool acknowledged);
  Status AppendShared(Node& node, HandleId handle, const BufferSlice& bytes, uint64_t length, bool synced);
  Status LockEnd(InodeId id, bool locked) override;
  Status StoreAtEnd(Node& node, const BufferSlice& bytes, uint64_t discards, bool acknowledged) override {
    return StoreWrite(node, std::nullopt, bytes, discards, acknowledged);
  }
  // Returns whether the file may have capabilities (security.capability), which a write must remove.
  bool HasCapabilities(Node& node, const meta::Inode& inode, HandleId handle);

  VfsState& state_;
  AttributeView& attributes_;
  KernelCacheImpl& kernel_cache_;
  Durability& durability_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  data::DataCache& data_ = state_.data;
  const VfsOptions& options_ = state_.options;
  const Clock& clock_ = state_.clock;
};

}  // namespace curvefs::vfs
