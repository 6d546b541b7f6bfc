// WatchTable records which sessions have the pages of a file in their kernel's cache while the file is open.
// See docs/design/coherence.md. It exists only in the leader's memory, and clients replay it together with
// their open files.
//
// A kernel serves sendfile(2) and mappings from those pages without a request, so a read lease cannot protect
// them. After a change of the data has been committed, the leader therefore sends a *notice* to each watcher,
// and holds the reply to the writer until the watchers have dropped their pages. A watcher that misses the
// deadline is not waited for again until it has acknowledged a notice.
//
// The table does no I/O and reads no clock. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <vector>

#include "common/base/clock.h"
#include "meta/copyset/inode_ref.h"

namespace curvefs::metaserver {

class WatchTable {
 public:
  static constexpr Duration kMaxWait = std::chrono::milliseconds(500);

  struct File {
    InodeRef ref;
    uint64_t version = 0, length = 0;
    InodeId covering;  // Its meta::CoveringDirectory.
  };
  // Sends a notice to one session.
  using SendNotice = std::function<void(uint64_t number, const File& file)>;

  // `file` is the committed state. `send` replaces the earlier function of the session.
  void Watch(uint64_t session, const File& file, SendNotice send);
  void Unwatch(uint64_t session, InodeRef file);
  void RemoveSession(uint64_t session);
  // Drops all watches, and runs the callbacks that wait.
  void Clear();

  // Returns the files that a delegation on `inode` covers and that a session other than `holder` watches.
  std::vector<InodeId> WatchedByOthers(InodeRef inode, uint64_t holder) const;

  // Call for each file that a committed batch of `writer` has written, in the order of the log.
  void NoteCommitted(uint64_t writer, const File& file, SteadyTime now);
  void Acknowledge(uint64_t session, uint64_t number);
  // Returns whether notices about changes of `writer` are still awaited.
  bool HasNotices(uint64_t writer) const;
  // Runs `then` when those notices have been acknowledged or have expired. HasNotices must be true.
  void AfterNotices(uint64_t writer, std::function<void()> then);
  // Expires notices. Call it every few milliseconds while has_notices() is true.
  void Tick(SteadyTime now);
  bool has_notices() const { return !notices_.empty(); }

 private:
  struct Watcher {
    SendNotice send;
    std::set<InodeRef> files;
    bool lagging = false;
  };
  struct Watched {
    uint64_t version = 0;
    InodeId covering;
    std::set<uint64_t> sessions;
  };
  struct Notice {
    uint64_t writer = 0, session = 0;
    SteadyTime deadline;
  };
  struct Waiter {
    uint64_t writer = 0, last_notice = 0;
    std::function<void()> then;
  };

  void SetCovering(InodeRef file, Watched* watched, InodeId covering);
  void RunFinishedWaiters();

  std::map<uint64_t, Watcher> watchers_;  // By session.
  std::map<InodeRef, Watched> files_;
  std::map<InodeRef, std::set<InodeId>> covered_;  // The watched files of each directory.
  std::map<uint64_t, Notice> notices_;             // Those that are awaited, by number.
  std::vector<Waiter> waiters_;
  uint64_t last_notice_ = 0;
};

}  // namespace curvefs::metaserver
