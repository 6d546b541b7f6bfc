// Durability stores and syncs the changes of files, and records and reports their loss. Thread-safe.
#pragma once

#include "client/vfs/attribute_view.h"

namespace curvefs::vfs {

class Durability {
 public:
  Durability(VfsState& state, AttributeView& attributes) : state_(state), attributes_(attributes) {}

  // See Vfs.
  Status Fsync(InodeId inode, HandleId handle, bool data_only);
  Status FsyncDir(InodeId inode, HandleId handle);
  Status SyncFs();
  Status SyncMetadata(uint64_t losses);
  Status Shutdown();
  Status CheckLossesReported();
  Status CheckHandle(InodeId inode, HandleId handle);

  // Like DataCache::Flush(), but retries once if another mount has modified the file concurrently.
  // `for_writer` means that the caller reports a failure to the writer. The data is then stored later only if
  // no other mount has written the file by then.
  Status Flush(Node& node, bool durable_soon, bool for_writer = true);
  void NoteFailureReported(Node& node);
  // Flushes the file before a mutation that must not be committed without its data. Where an upload would be
  // slow, small files are stored inline.
  Status FlushFirst(Node& node) {
    RETURN_IF_ERROR(state_.appender.Store(node));
    RETURN_IF_ERROR(Flush(node, state_.high_latency_store || meta_.shared()));
    return CommitDeferredLength(node);
  }
  Status FlushAll() {
    const Status appended = state_.appender.StoreAll(), flushed = data_.FlushAll();
    return flushed.ok() ? appended : flushed;
  }
  // Stores the file's dirty data, gathered appends and deferred attributes. See Flush for `for_writer`.
  Status Store(Node& node, bool for_writer = true);
  // Call before releasing a write lock. Discards what cannot be stored, because it could later overwrite the
  // next holder's writes.
  Status StoreForNextHolder(Node& node);
  // Stores the dirty data and then that length. With `only`, leaves any other length deferred.
  Status CommitDeferredLength(Node& node, uint64_t only = 0);
  // Tries to defer the commit of the file's dirty data; see MetaClient::DeferData.
  bool TryDefer(InodeId id);
  bool HasSpaceToDefer() const;
  void RecordSessionLoss(const client::SessionLoss& loss);

 private:
  VfsState& state_;
  AttributeView& attributes_;
  client::MetaClient& meta_ = state_.meta;
  NodeTable& nodes_ = state_.nodes;
  data::DataCache& data_ = state_.data;
  const VfsOptions& options_ = state_.options;
};

}  // namespace curvefs::vfs
