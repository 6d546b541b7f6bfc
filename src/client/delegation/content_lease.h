// ContentLease: while a mount is the only one that uses a file system, what was written need not be stored
// when its file is closed: the background does that, many files together, or this, before anybody else is
// served (docs/adr/0022-content-of-closed-files.md).
//
// It is taken when several files with content are closed in a row, and given back when others want to use the
// file system, or when none has been closed for a while. Everything else is asked of the copyset, as ever.
// Thread-safe.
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

class ContentLease final : public KeptFiles {
 public:
  struct Options {
    StoreFiles store;                                 // on a thread of its own
    int after_files = 3;                              // so many, each closed soon after the one before
    Duration idle = std::chrono::milliseconds(500);   // after so long without a file it is given back
    Duration pause = std::chrono::seconds(1);         // not taken again for so long when others wanted it
    Duration retry = std::chrono::milliseconds(500);  // nor when it was refused; longer each time
  };

  // `copyset` outlives it, and has partition 0.
  ContentLease(CopysetClient& copyset, Options options);
  ~ContentLease() override;

  // Never waits.
  bool Keep(InodeId inode, uint64_t version) override;

  // Gives the lease back, and takes it no more; `store` is not called any more. All has been stored before.
  // Waits for the copyset's answer, or its client's end.
  void Finish();
  // For the end of a process: nobody waits for the copyset any more.
  void Stop();

  std::string StatsText();  // lines of .stats

 private:
  enum class Phase { kNone, kTaking, kHeld, kStoring, kReturning };
  Status AwaitLease(InodeId inode) override;
  void Run();
  void Take() CURVEFS_REQUIRES(mu_);
  // Tells the copyset that it is still wanted, or no more.
  void Say(bool give_back) CURVEFS_REQUIRES(mu_);
  void Leave() CURVEFS_REQUIRES(mu_);
  void Store();
  bool Holds(SteadyTime now) const CURVEFS_REQUIRES(mu_);

  CopysetClient& copyset_;
  const Options options_;
  Mutex mu_;  // not held over calls; before those of the copyset's client
  CondVar changed_;
  Phase phase_ CURVEFS_GUARDED_BY(mu_) = Phase::kNone;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false, finish_ CURVEFS_GUARDED_BY(mu_) = false;
  bool wanted_ CURVEFS_GUARDED_BY(mu_) = false;
  // Inodes that others have open. What is kept back goes with a file's last name, and they would miss it.
  std::set<uint64_t> elsewhere_ CURVEFS_GUARDED_BY(mu_);
  uint64_t stores_ CURVEFS_GUARDED_BY(mu_) = 0;
  Duration time_ CURVEFS_GUARDED_BY(mu_){};  // for so long after a request that was answered it holds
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
