// Appender: O_APPEND where other mounts append too (docs/adr/0030-appends-are-gathered.md).
//
// The end of a file is found, and written to, under a lock of all mounts. A writer in a hurry may have its
// appends gathered: the lock is then kept for a moment, and all that came meanwhile is stored as one. They
// get their place only then, so whatever became of the lock they overwrite nothing, and are not overwritten.
// What cannot be stored is dropped, as under any other lock.
//
// Thread-safe. Calls block, and must not be made under a lock that Target takes.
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
  static constexpr size_t kMostGathered = kStagedInlineMax;  // of a file: it need not wait for an object

  // Called for each file by one thread at a time.
  class Target {
   public:
    virtual ~Target() = default;
    virtual Status LockEnd(InodeId inode, bool locked) = 0;  // kWouldBlock: another mount has it
    virtual Status StoreAtEnd(InodeId inode, const BufferSlice& bytes) = 0;  // kBusy: the end has moved
    virtual void DroppedAppends(InodeId inode, const Status& why) = 0;       // that were acknowledged
  };

  // `target` outlives it. `window`: for so long appends are gathered. StoreAll before its end.
  Appender(Target& target, Duration window) : target_(target), window_(window) {}
  ~Appender();

  // Not `gather`: stored when it returns. After an error the bytes are not kept. `*gap`, if not null, is set
  // by DroppedAppends: it is returned and cleared instead, so that nobody appends behind a gap unawares.
  Status Append(InodeId inode, const BufferSlice& bytes, bool gather, std::atomic<Code>* gap);

  // Ok: nothing is gathered any more; it is stored, or dropped.
  Status Store(InodeId inode);
  Status StoreAll();
  bool any() const { return any_; }  // may be gathered

 private:
  struct File {
    Mutex mu;  // held over calls of the target; before mu_
    std::string gathered CURVEFS_GUARDED_BY(mu);
    bool locked CURVEFS_GUARDED_BY(mu) = false;
    SteadyTime due CURVEFS_GUARDED_BY(mu);
    std::atomic<bool> gathering = false;  // `gathered` is not empty, for who does not hold mu
    int users = 0;                        // guarded by mu_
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
  Mutex mu_;                                               // before the timers' own only
  std::map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);  // in use, or gathering
  std::atomic<bool> any_ = false;
  // By partition: a copyset without a leader must not keep the locks of files in others.
  std::map<uint32_t, DeferredTask> timers_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
