// Appender implements O_APPEND on a file system that several mounts share (see docs/design/coherence.md).
//
// It finds the end of the file and writes there while it holds a cluster-wide append lock. A burst of appends
// can be gathered: the Appender holds the lock for a short window, buffers the appends, and stores them with
// one write. They get their offset only at that point, so even if the lock was lost they neither overwrite
// nor are overwritten by other data. Gathered appends that cannot be stored are dropped, which is a loss of
// the node.
//
// Thread-safe. Calls block, and the caller must not hold a mutex that the Target acquires.
#pragma once

#include <atomic>
#include <map>
#include <vector>

#include "client/vfs/node_table.h"
#include "common/base/buffer.h"
#include "common/base/deferred_task.h"
#include "common/base/limits.h"

namespace curvefs::vfs {

class Appender {
 public:
  // The limit of gathered bytes per file. That much fits in the metadata, so storing it needs no upload.
  static constexpr size_t kMaxGathered = kStagedInlineMax;

  // The file system that an Appender writes to. Calls for one file are serialized.
  class Target {
   public:
    virtual ~Target() = default;
    // Acquires or releases the append lock. Returns kWouldBlock if another mount holds it.
    virtual Status LockEnd(InodeId inode, bool locked) = 0;
    // Returns kBusy, and stores nothing, if the file's length changed concurrently. `discards` is the result
    // of Node::BeginWrite. `acknowledged` means that the appends have already succeeded.
    virtual Status StoreAtEnd(Node& node, const BufferSlice& bytes, uint64_t discards, bool acknowledged) = 0;
  };

  // `target` and `nodes` must outlive this object. `window` is how long appends are gathered. Call StoreAll()
  // before destruction.
  Appender(Target& target, NodeTable& nodes, Duration window)
      : target_(target), nodes_(nodes), window_(window) {}
  ~Appender() { Stop(); }
  void Stop();  // Ends the background stores. No other call may be running.

  // Appends `bytes` through `handle`, which may be 0. Unless `gather` is set, they are stored, or deferred
  // under a delegation, before the call returns. On failure they are discarded. Fails like Node::BeginWrite
  // after earlier appends were dropped, so that a writer never continues unaware of a gap.
  Status Append(Node& node, HandleId handle, const BufferSlice& bytes, bool gather);

  // Stores gathered appends. OK means that none remain: they were either stored or dropped.
  Status Store(Node& node);
  Status StoreAll();
  // Returns whether any file has gathered appends.
  bool any() const { return count_ > 0; }

 private:
  std::vector<NodeRef> ListGathering();
  Status Lock(Node& node, bool wait) CURVEFS_REQUIRES(node.appends.mu);
  Status StoreBytes(Node& node, const BufferSlice& bytes, bool wait) CURVEFS_REQUIRES(node.appends.mu);
  Status StoreGathered(Node& node, bool wait) CURVEFS_REQUIRES(node.appends.mu);
  void StoreLater(InodeId inode) CURVEFS_REQUIRES(mu_);
  void StoreDue(uint32_t timer);

  Target& target_;
  NodeTable& nodes_;
  const Duration window_;
  Mutex mu_;  // Acquired before the mutexes of a timer and of the NodeTable.
  std::vector<NodeRef> gathering_ CURVEFS_GUARDED_BY(mu_);
  std::atomic<size_t> count_ = 0;  // Equals gathering_.size().
  // Sharded by partition, so that a leaderless copyset does not delay the release of locks in other copysets.
  std::map<uint32_t, DeferredTask> timers_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
