// Appender: O_APPEND where other mounts append too (docs/adr/0030-appends-are-gathered.md).
//
// The end of a file is found, and written to, under a lock of all mounts. A writer in a hurry may have its
// appends gathered: the lock is then kept for a moment, and all that came meanwhile is stored as one. They
// get their place only then, so whatever became of the lock they overwrite nothing, and are not overwritten.
//
// Thread-safe. Calls block, and must not be made under a lock that Target takes.
#pragma once

#include <atomic>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/buffer.h"
#include "base/ids.h"
#include "base/later.h"
#include "base/status.h"

namespace curvefs::client {

class Appender {
 public:
  // Called for each file by one thread at a time.
  class Target {
   public:
    virtual ~Target() = default;
    virtual Status LockEnd(InodeId inode, bool locked) = 0;  // kWouldBlock: another mount has it
    // Stores the bytes at the end, and says where that was, also if it fails. kBusy: the end has moved.
    virtual Status StoreAtEnd(InodeId inode, const BufferSlice& bytes, std::optional<uint64_t>* offset) = 0;
    virtual Result<bool> HasAt(InodeId inode, uint64_t offset, std::string_view bytes) = 0;
    virtual void Refused(InodeId inode, Code why) = 0;  // what was gathered is dropped
  };

  // `target` outlives it. `window`: for so long appends are gathered. StoreAll before its end.
  Appender(Target& target, Duration window);

  // Not `gather`: stored when it returns. After an error the bytes are not kept; it may be that of earlier
  // ones.
  Status Append(InodeId inode, const BufferSlice& bytes, bool gather);

  // Stores what is gathered. What fails is tried again later, unless it was Refused.
  Status Store(InodeId inode);
  Status StoreAll();
  // The same for one who only looks, and does not wait for what has failed already.
  void Show(InodeId inode);
  bool any() const { return any_; }  // may be gathered

 private:
  struct File {
    Mutex mu;  // held over calls of the target; before mu_
    std::string gathered CURVEFS_GUARDED_BY(mu);
    bool locked CURVEFS_GUARDED_BY(mu) = false;
    SteadyTime due CURVEFS_GUARDED_BY(mu);
    std::optional<uint64_t> perhaps_at CURVEFS_GUARDED_BY(mu);  // by an attempt whose outcome is unknown
    enum State { kEmpty, kGathering, kFailed };
    std::atomic<State> state = kEmpty;
    int users = 0;  // guarded by mu_
  };
  class Use;
  std::vector<InodeId> Inodes();
  Status Lock(InodeId inode, File& file, bool wait) CURVEFS_REQUIRES(file.mu);
  Status StoreBytes(InodeId inode, File& file, const BufferSlice& bytes, bool wait) CURVEFS_REQUIRES(file.mu);
  Status StoreGathered(InodeId inode, File& file, bool wait) CURVEFS_REQUIRES(file.mu);
  void StoreDue();

  Target& target_;
  const Duration window_;
  Mutex mu_;                                               // a leaf
  std::map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);  // in use, or not empty
  std::atomic<bool> any_ = false;
  Later later_;
};

}  // namespace curvefs::client
