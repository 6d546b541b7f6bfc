// OpenInodes reports this mount's open inodes to a copyset, so that an inode that is unlinked, on any mount,
// is not purged until it is closed. Thread-safe.
//
// An inode under a read lease (lease_cache.h) is opened without a request. That is safe because the leader
// recalls the lease before another mount may unlink the inode, and the client reports the open inodes before
// it acknowledges. An inode that stays open is also reported after a short delay. Most files are closed by
// then, and are never reported. The same reports name the files that are watched (MetaClient::WatchData).
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <span>
#include <vector>

#include "client/meta/net/copyset_client.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/model/records.h"

namespace curvefs::client {

class OpenInodes {
 public:
  // How long a close is delayed, so that reopening is free and closes are batched.
  static constexpr Duration kLinger = std::chrono::milliseconds(100);
  // How long an inode that was opened under a lease can stay open before it is reported.
  static constexpr Duration kReportDelay = std::chrono::milliseconds(20);

  // `copyset` must outlive this object.
  explicit OpenInodes(CopysetClient& copyset, Duration linger = kLinger);
  // Waits for a call in flight. Unreported closes take effect when the session ends.
  ~OpenInodes();

  // Increments the inode's open count. Returns its attributes, or nullopt if the leader has already confirmed
  // it as open. Returns kStale if the inode no longer exists.
  Result<std::optional<meta::Inode>> Open(InodeId inode);
  // Decrements the open count. Never blocks; the last close is reported in the background.
  void Close(InodeId inode);

  // For a request that creates and opens an inode, call BeginCreate(), send its `order` with the request, and
  // then call Created(), which counts one open unless it fails.
  struct Creating {
    uint64_t order = 0;
    uint64_t round = 0;
  };
  Creating BeginCreate();
  Status Created(const Creating& creating, InodeId inode);

  // Counts an open of an inode that a delegation covers. It is reported like one under a lease.
  void OpenDelegated(InodeId inode);
  bool IsOpen(InodeId inode);
  void Watch(InodeId file);  // The file must be open.
  // Reports a watch that the leader has not confirmed, and waits for the reply.
  void ConfirmWatch(InodeId file);
  // The first records that other mounts are dropping pages that this one has changed. The second waits for
  // that.
  void NoteNotices();
  void AwaitNotices();
  // Sends the reports that DelayReports has held back, without the usual delay.
  void ReportSoon();
  // Reports whether the inode is open or closed and waits for the reply, unless the leader knows already.
  void ReportNow(InodeId inode);
  // Delays the report of the inodes for which `must_wait` returns true, such as those that the leader does
  // not know yet. Call it before any open. The function runs under the mutex of the table, and must stay
  // valid until Stop().
  void DelayReports(std::function<bool(InodeId)> must_wait) { must_wait_ = std::move(must_wait); }
  // Ends the background reports. Idempotent.
  void Stop();

  // Sends all open and lingering inodes to a new leader or session.
  Status Replay();
  // Registers inodes that another session has open, so that they survive its end and later failovers. Counts
  // no open, so each stays registered until it has been opened and closed.
  Status Inherit(std::span<const InodeId> inodes);
  size_t size() const { return open_inodes_; }  // The number of open inodes, without the lingering ones.

 private:
  OpenState* Find(InodeId inode) CURVEFS_REQUIRES(mu_);
  OpenState& FindOrAdd(InodeId inode) CURVEFS_REQUIRES(mu_);
  OpenState& CountOpen(InodeId inode) CURVEFS_REQUIRES(mu_);
  bool IsProtected(InodeId inode) CURVEFS_REQUIRES(mu_);
  Result<meta::Inode> SendOpen(InodeId inode);
  Status SendReport(const proto::OpenInodeRequest& request);
  CopysetClient::OpenInodeList CollectForRecall(std::span<const InodeId> inodes);
  void ReportOpened();
  void ReportClosed();

  CopysetClient& copyset_;
  std::function<bool(InodeId)> must_wait_;
  Mutex report_mu_;  // Keeps background open and close reports in order. Acquired before `mu_`.
  InodeTable& table_ = copyset_.inodes();
  Mutex& mu_ = table_.mu;
  std::atomic<size_t> open_inodes_ = 0;
  std::atomic<SteadyTime> notices_until_{};  // Zero if none are pending.
  uint64_t order_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t replays_ CURVEFS_GUARDED_BY(mu_) = 0;          // Counts calls to Replay().
  std::vector<InodeId> closed_ CURVEFS_GUARDED_BY(mu_);   // May contain duplicates and reopened inodes.
  std::set<InodeId> unreported_ CURVEFS_GUARDED_BY(mu_);  // May contain closed and reported inodes.
  DeferredTask close_task_, open_task_;
};

}  // namespace curvefs::client
