// FileLocks: the advisory locks on one file, with the semantics of fcntl(2) and flock(2). The leader of a
// copyset uses it for the locks of all sessions, and a client for its own. Not thread-safe.
//
// Locks of different kinds never conflict. An owner never conflicts with itself: a new lock replaces the
// owner's existing locks in that range.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <vector>

namespace curvefs::meta {

enum class LockKind : uint8_t {
  kRange = 1,   // A byte range: POSIX and open file description locks of fcntl(2).
  kWhole = 2,   // The whole file: flock(2).
  kAppend = 3,  // Internal: a mount holds it on a file while appending.
};
enum class LockType : uint8_t { kUnlock = 0, kRead = 1, kWrite = 2 };

struct FileLock {
  LockKind kind = LockKind::kRange;
  LockType type = LockType::kWrite;
  uint64_t session = 0;  // The session that holds the lock.
  uint64_t owner = 0;    // Unique within the session.
  uint64_t begin = 0;
  uint64_t last = ~uint64_t{0};  // The last locked byte, inclusive. begin <= last.
  uint32_t pid = 0;              // Reported by F_GETLK.
  uint64_t handle = 0;           // On a client: the file handle through which the lock was acquired.

  bool Overlaps(const FileLock& o) const { return begin <= o.last && o.begin <= last; }
  friend bool operator==(const FileLock&, const FileLock&) = default;
};

class FileLocks {
 public:
  // Returns a conflicting lock of another owner, or null. The pointer is valid until the next modification.
  const FileLock* Conflict(const FileLock& wanted) const;
  // Sets, converts or (with kUnlock) releases the owner's locks in the range, without checking for conflicts.
  void Apply(const FileLock& lock);
  // Adds the locks that a session replays after a failover. They must not conflict with each other, and the
  // session must have no locks here yet. Skips those that conflict with existing locks and returns their
  // indexes. Takes O(n log n) time.
  std::vector<size_t> AddAll(const std::vector<FileLock>& locks);
  // Removes the locks that match `which`. Returns whether there were any.
  bool Drop(const std::function<bool(const FileLock&)>& which);

  const std::vector<FileLock>& all() const { return locks_; }
  bool empty() const { return locks_.empty(); }
  size_t size() const { return locks_.size(); }

 private:
  std::vector<FileLock> locks_;  // Locks of the same owner and kind do not overlap.
};

}  // namespace curvefs::meta
