// Appender implements O_APPEND on a file system that several mounts share (see ADR 0030).
//
// It finds the end of the file and writes there while it holds a cluster-wide append lock. A burst of appends
// can be gathered: the Appender holds the lock for a short window, buffers the appends, and stores them with
// one write. They get their offset only at that point, so even if the lock was lost they neither overwrite
// nor are overwritten by other data. Gathered appends that cannot be stored are dropped, and the Target is
// notified.
//
// Thread-safe. Calls block, and the caller must not hold a mutex that the Target acquires.
#pragma once

#include <atomic>
#include <map>
#include <string>
#include <vector>

#include "base/buffer.h"
#include "base/deferred_task.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/status.h"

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
    // Returns kBusy, and stores nothing, if the file's length changed concurrently.
    virtual Status StoreAtEnd(InodeId inode, const BufferSlice& bytes) = 0;
    // Reports that appends were dropped after they had been acknowledged.
    virtual void OnAppendsDropped(InodeId inode, const Status& why) = 0;
  };

  // `target` must outlive this object. `window` is how long appends are gathered. Call StoreAll() before
  // destruction.
  Appender(Target& target, Duration window) : target_(target), window_(window) {}
  ~Appender();

  // Appends `bytes`. Unless `gather` is set, they are stored, or deferred under a delegation, before the call
  // returns. On failure they are discarded. `append_error` may be null; otherwise OnAppendsDropped() is
  // expected to set it. If it is set, Append() clears and returns it, so that a writer never continues
  // unaware of a gap.
  Status Append(InodeId inode, const BufferSlice& bytes, bool gather, std::atomic<Code>* append_error);

  // Stores gathered appends. OK means that none remain: they were either stored or dropped.
  Status Store(InodeId inode);
  Status StoreAll();
  // Returns whether any file may have gathered appends.
  bool any() const { return any_; }

 private:
  struct File {
    Mutex mu;  // Held during calls to the target. Acquired before `mu_`.
    std::string gathered CURVEFS_GUARDED_BY(mu);
    bool locked CURVEFS_GUARDED_BY(mu) = false;
    SteadyTime due CURVEFS_GUARDED_BY(mu);
    std::atomic<bool> gathering = false;  // Equals !gathered.empty(), and is readable without `mu`.
    int users = 0;                        // Guarded by `mu_`.
  };
  class Use;
  std::vector<InodeId> Inodes();
  Status Lock(InodeId inode, File& file, bool wait) CURVEFS_REQUIRES(file.mu);
  Status StoreBytes(InodeId inode, File& file, const BufferSlice& bytes, bool wait) CURVEFS_REQUIRES(file.mu);
  Status StoreGathered(InodeId inode, File& file, bool wait) CURVEFS_REQUIRES(file.mu);
  void StoreLater(InodeId inode);
  void StoreDue(uint32_t timer);

  Target& target_;
  const Duration window_;
  Mutex mu_;                                               // Only a timer's mutex is acquired under it.
  std::map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);  // Files that are in use or gathering.
  std::atomic<bool> any_ = false;
  // Sharded by partition, so that a leaderless copyset does not delay the release of locks in other copysets.
  std::map<uint32_t, DeferredTask> timers_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
