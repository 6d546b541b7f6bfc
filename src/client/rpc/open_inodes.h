// OpenInodes: which inodes this mount has open, said to the copyset, so that one that loses its last name,
// here or at another mount, stays until it is closed. Thread-safe.
//
// One whose attributes the mount may rely on (lease_cache.h) is opened without asking. The leader tells the
// mount to forget them before it lets another take the last name, and hears then what is open; it also hears
// a moment later by itself. So it never hears of most files, which are closed by then.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <vector>

#include "base/clock.h"
#include "base/deferred_task.h"
#include "base/ids.h"
#include "base/mutex.h"
#include "base/status.h"
#include "client/rpc/copyset_client.h"
#include "meta/records.h"

namespace curvefs::client {

class OpenInodes {
 public:
  // How long one that was closed is kept for whoever opens it next; and closings of that time are said
  // together.
  static constexpr Duration kLinger = std::chrono::milliseconds(100);
  // How long one that was opened without asking may be open before that is said.
  static constexpr Duration kUnsaid = std::chrono::milliseconds(20);

  // `copyset` outlives it.
  explicit OpenInodes(CopysetClient& copyset, Duration linger = kLinger);
  // What it has not said goes with the session. Waits for a call under way.
  ~OpenInodes();

  // Counted. Asks the copyset, or its lease, unless the session has it open: then there are its attributes,
  // too. kStale: it is gone.
  Result<std::optional<meta::Inode>> Open(InodeId inode);
  // Never waits: the copyset hears of it later.
  void Close(InodeId inode);

  // A request that makes an inode and opens it carries an order (metaserver.proto); once it is answered the
  // inode counts as opened once.
  struct Creating {
    uint64_t order = 0;
    uint64_t round = 0;
  };
  Creating BeginCreate();
  Status Created(const Creating& creating, InodeId inode);

  // Opened once more, by who need not ask since it has the write lease of the file system: the copyset does
  // not hear of it before SayAgain.
  void Note(InodeId inode);

  // For a leader, or a session, that knows nothing of them.
  Status SayAgain();
  size_t size();  // open, not counting those that linger

 private:
  struct Entry {
    uint64_t count = 0;  // 0: closed, and the copyset does not know
    bool told = false;   // the leader may have heard that the session has it open
    bool held = false;   // it has
  };
  Result<meta::Inode> Say(InodeId inode);
  CopysetClient::Opened Forgetting(std::span<const InodeId> inodes);
  void SayOpened();
  void SayClosed();
  std::vector<InodeId> TakeClosed(uint64_t* order) CURVEFS_REQUIRES(mu_);

  CopysetClient& copyset_;
  Mutex saying_;  // held over calls of SayOpened and SayClosed, or one would overtake the other; before mu_
  Mutex mu_;      // before Later's own
  uint64_t order_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t rounds_ CURVEFS_GUARDED_BY(mu_) = 0;  // of SayAgain
  std::map<InodeId, Entry> open_ CURVEFS_GUARDED_BY(mu_);
  std::vector<InodeId> closed_ CURVEFS_GUARDED_BY(mu_);  // may be open again, or be named twice
  std::set<InodeId> unsaid_ CURVEFS_GUARDED_BY(mu_);     // may be closed, or said
  DeferredTask later_, say_;
};

}  // namespace curvefs::client
