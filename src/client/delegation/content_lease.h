// ContentLease lets a mount that is the only user of a file system store file data after close(2) has
// returned. The data is stored in the background, many files at a time, and always before the leader serves
// another mount (see ADR 0022).
//
// The lease is acquired after several written files are closed in a row. It is released when another mount
// needs the file system, or when no file has been closed for a while. All other operations go to the copyset
// as usual. Thread-safe.
#pragma once

#include <set>
#include <string>
#include <thread>

#include "base/clock.h"
#include "base/deferred_task.h"
#include "base/mutex.h"
#include "client/delegation/kept_files.h"
#include "client/rpc/copyset_client.h"

namespace curvefs::client {

class ContentLease final : public DeferredFiles {
 public:
  struct Options {
    StoreFiles store;     // Runs on a dedicated thread.
    int after_files = 3;  // The lease is acquired after this many files are closed in a row.
    // The lease is released after this long without a closed file.
    Duration idle = std::chrono::milliseconds(500);
    // The initial backoff after another mount has recalled the lease, and after a refusal.
    Duration pause = std::chrono::seconds(1);
    Duration retry = std::chrono::milliseconds(500);
  };

  // `copyset` must hold partition 0 and outlive this object.
  ContentLease(CopysetClient& copyset, Options options);
  ~ContentLease() override;

  // Never blocks.
  bool TryDefer(InodeId inode, uint64_t version) override;

  // Releases the lease permanently; `store` is not called afterwards. All deferred files must have been
  // stored. Blocks until the copyset replies or its client is stopped.
  void Finish();
  // Ends all waits for the copyset. Used during shutdown.
  void Stop();

  std::string StatsText();  // Returns lines for .stats.

 private:
  enum class Phase { kNone, kTaking, kHeld, kStoring, kReturning };
  Status AwaitLease(InodeId inode) override;
  void Run();
  void Take() CURVEFS_REQUIRES(mu_);
  // Renews or releases the lease.
  void Say(bool release_lease) CURVEFS_REQUIRES(mu_);
  void Leave() CURVEFS_REQUIRES(mu_);
  void Store();
  bool Holds(SteadyTime now) const CURVEFS_REQUIRES(mu_);

  CopysetClient& copyset_;
  const Options options_;
  Mutex mu_;  // Not held during RPCs. Acquired before the mutexes of the CopysetClient.
  CondVar changed_;
  Phase phase_ CURVEFS_GUARDED_BY(mu_) = Phase::kNone;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false, finish_ CURVEFS_GUARDED_BY(mu_) = false;
  bool wanted_ CURVEFS_GUARDED_BY(mu_) = false;
  // Inodes that other mounts have open. They are not deferred, because an unlink would discard their data.
  std::set<uint64_t> elsewhere_ CURVEFS_GUARDED_BY(mu_);
  uint64_t stores_ CURVEFS_GUARDED_BY(mu_) = 0;
  Duration time_ CURVEFS_GUARDED_BY(mu_){};  // The lease duration, counted from when a request was sent.
  SteadyTime until_ CURVEFS_GUARDED_BY(mu_){}, used_ CURVEFS_GUARDED_BY(mu_){},
      taken_ CURVEFS_GUARDED_BY(mu_){};
  SteadyTime not_before_ CURVEFS_GUARDED_BY(mu_){};
  Duration pause_ CURVEFS_GUARDED_BY(mu_), retry_ CURVEFS_GUARDED_BY(mu_);
  int in_a_row_ CURVEFS_GUARDED_BY(mu_) = 0;
  struct {
    uint64_t taken = 0, refused = 0, wanted = 0;
  } counters_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask store_;
  std::thread thread_;
};

}  // namespace curvefs::client
