// WriteLease: a mount that is alone on a file system evaluates its operations itself, over records that it
// keeps, and sends what they change a moment later (docs/adr/0017-write-leases.md).
//
//   WriteLease::Operation operation(lease, /*changes=*/true);
//   if (!operation.own()) return ask the copyset;
//   auto made = operation.Change([&](meta::Txn& txn) { return meta::Create(txn, request); });
//   if (made) return *made;   // else the lease is lost, and nothing was done: again
//
// It is taken when there are several changes in a row, and given back when others want to use the file system
// or nothing has been done for a while. Thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <set>
#include <thread>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/deferred_task.h"
#include "base/mutex.h"
#include "client/delegation/kept_files.h"
#include "client/rpc/copyset_client.h"
#include "meta/kept_state.h"
#include "meta/txn.h"

namespace curvefs::client {

class WriteLease final : public KeptFiles {
 public:
  struct Options {
    meta::FsContext context;
    // The copyset hears of what it has not been told yet: before the lease is taken, and what is open before
    // it is given back.
    std::function<void()> before_taking;
    std::function<Status()> before_giving_back;
    StoreFiles store;                                 // on a thread of its own; needed if Keep is called
    int after_changes = 3;                            // so many, each soon after the one before
    Duration gather = std::chrono::milliseconds(10);  // changes of that time are sent together
    Duration idle = std::chrono::milliseconds(500);   // after so long without any operation it is given back
    Duration pause = std::chrono::seconds(1);         // not taken again for so long when others wanted it
    Duration retry = std::chrono::milliseconds(500);  // nor when it was refused
    size_t most_records = 1'000'000;                  // kept
    Duration timeout{};  // of an operation that waits for the copyset; 0: until Stop
  };

  // `copyset` outlives it.
  WriteLease(CopysetClient& copyset, Options options);
  ~WriteLease() override { Finish(); }

  // While it lives the lease is neither taken nor given back; so it is short, and waits for no other.
  class Operation {
   public:
    Operation(WriteLease& lease, bool changes) : lease_(lease), own_(lease.Begin(changes)) {}
    ~Operation() { lease_.End(own_); }
    Operation(const Operation&) = delete;
    Operation& operator=(const Operation&) = delete;

    bool own() const { return own_; }
    // `f` gives a Result, and may run more than once. Empty: the lease is lost, and nothing was done.
    template <typename F>
    auto Read(F&& f) -> std::optional<decltype(f(std::declval<const meta::Reader&>()))> {
      std::optional<decltype(f(std::declval<const meta::Reader&>()))> result;
      Status s = lease_.Evaluate(false, [&](const kv::View& view) {
        result = f(meta::Reader(view, lease_.options_.context));
        return kv::WriteBatch();
      });
      if (s.code() == Code::kFenced) return std::nullopt;
      if (!s.ok()) result = Fail(std::move(s));
      return result;
    }
    template <typename F>
    auto Change(F&& f) -> std::optional<decltype(f(std::declval<meta::Txn&>()))> {
      std::optional<decltype(f(std::declval<meta::Txn&>()))> result;
      Status s = lease_.Evaluate(true, [&](const kv::View& view) CURVEFS_REQUIRES(lease_.mu_) {
        meta::Txn txn(view, lease_.options_.context, lease_.Now());
        result = f(txn);
        if (!*result || txn.empty()) return kv::WriteBatch();
        auto batch = txn.ToBatch();
        if (!batch) result = Fail(batch.error());
        return std::move(batch).value_or(kv::WriteBatch());
      });
      if (s.code() == Code::kFenced) return std::nullopt;
      if (!s.ok()) result = Fail(std::move(s));
      return result;
    }

   private:
    WriteLease& lease_;
    const bool own_;
  };

  // For how long from now nobody else changes anything, unless it is given back. 0: it is not had.
  Duration Holds();

  // Never waits. What is kept is stored before the lease is given back.
  bool Keep(InodeId inode, uint64_t version) override;

  // A series of operations that must not be torn apart by others': while there is one, the lease is kept.
  // False: it is not had.
  bool BeginSection();
  Status EndSection();  // kIo: the lease was lost meanwhile

  // All that was changed so far is committed. kIo, of Sync once: something was lost since its last call.
  Status Sync();
  Status Commit();
  // Of the inode that lost its last name here; others may have it open.
  bool OpenElsewhere(InodeId inode);
  // Sends what there is and gives the lease back; it is not taken again. Waits for the copyset's answer, or
  // its client's end.
  void Finish();
  // Who waits fails: for the end of a process. Before CopysetClient::Stop.
  void Stop();

  struct Counters {
    uint64_t held = 0, taken = 0, refused = 0, wanted = 0, changes = 0, batches = 0, reads = 0, records = 0,
             lost = 0;
  };
  Counters counters();

 private:
  enum class Phase { kNone, kTaking, kHeld, kReturning };
  enum class Content { kNone, kKept, kStoring };  // of closed files
  using Attempt = std::function<kv::WriteBatch(const kv::View&)>;

  bool Begin(bool changes, bool section = false);
  void End(bool own);
  // Runs `attempt` until it misses no records. kFenced: the lease is lost.
  Status Evaluate(bool changes, const Attempt& attempt);
  // kFenced: the lease is lost. kUnavailable: the copyset does not answer.
  Status AwaitRoom(bool changes, bool first) CURVEFS_REQUIRES(mu_);
  Status Fetch(const std::vector<meta::KeptState::Range>& ranges, uint64_t generation);
  Timestamp Now() CURVEFS_REQUIRES(mu_);
  bool ShouldTake(SteadyTime now) CURVEFS_REQUIRES(mu_);
  void Take() CURVEFS_REQUIRES(mu_);
  Status AwaitLease(InodeId inode) override;
  void StoreContent();
  // Operations must still be let in, though the lease is to be given back.
  bool Unfinished() const CURVEFS_REQUIRES(mu_) { return sections_ > 0 || content_ != Content::kNone; }
  void Run();
  // What is to be done about the lease now; false: nothing, until *wake.
  bool Step(SteadyTime* wake) CURVEFS_REQUIRES(mu_);
  void Send(bool give_back) CURVEFS_REQUIRES(mu_);
  void Leave() CURVEFS_REQUIRES(mu_);
  void Lose(const Status& why) CURVEFS_REQUIRES(mu_);
  void Trim() CURVEFS_REQUIRES(mu_);

  CopysetClient& copyset_;
  Options options_;  // what changes is the seed of the context, under mu_
  Mutex mu_;         // not held over calls; before those of the copyset's client
  CondVar changed_;
  Phase phase_ CURVEFS_GUARDED_BY(mu_) = Phase::kNone;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false, finish_ CURVEFS_GUARDED_BY(mu_) = false;
  bool wanted_ CURVEFS_GUARDED_BY(mu_) = false;
  bool lost_ CURVEFS_GUARDED_BY(mu_) = false;     // the lease, while operations are under way
  bool refused_ CURVEFS_GUARDED_BY(mu_) = false;  // records, and the lease is had yet
  bool hurry_ CURVEFS_GUARDED_BY(mu_) = false;    // somebody waits for what has changed
  // Operations under way: evaluated here, asked of the copyset; and series of them.
  size_t own_ CURVEFS_GUARDED_BY(mu_) = 0, asking_ CURVEFS_GUARDED_BY(mu_) = 0;
  size_t sections_ CURVEFS_GUARDED_BY(mu_) = 0;
  Content content_ CURVEFS_GUARDED_BY(mu_) = Content::kNone;
  SteadyTime keeps_from_ CURVEFS_GUARDED_BY(mu_){};

  meta::KeptState state_ CURVEFS_GUARDED_BY(mu_);
  uint64_t generation_ CURVEFS_GUARDED_BY(mu_) = 0;  // of state_: grows when it is cleared
  Timestamp now_ CURVEFS_GUARDED_BY(mu_);            // of the last change
  std::set<InodeId> elsewhere_ CURVEFS_GUARDED_BY(mu_);
  Duration time_ CURVEFS_GUARDED_BY(mu_){};  // for so long after a request that was answered it holds
  SteadyTime until_ CURVEFS_GUARDED_BY(mu_){}, used_ CURVEFS_GUARDED_BY(mu_){};
  SteadyTime first_change_ CURVEFS_GUARDED_BY(mu_){};  // that has not been sent
  // Numbers of changes: made, committed.
  uint64_t made_ CURVEFS_GUARDED_BY(mu_) = 0, committed_ CURVEFS_GUARDED_BY(mu_) = 0;

  SteadyTime last_asked_ CURVEFS_GUARDED_BY(mu_){}, not_before_ CURVEFS_GUARDED_BY(mu_){};
  SteadyTime taken_at_ CURVEFS_GUARDED_BY(mu_){};
  int in_a_row_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t losses_ CURVEFS_GUARDED_BY(mu_) = 0;          // of leases
  uint64_t section_losses_ CURVEFS_GUARDED_BY(mu_) = 0;  // as of the first section under way
  Duration pause_ CURVEFS_GUARDED_BY(mu_){};
  uint64_t lost_told_ CURVEFS_GUARDED_BY(mu_) = 0;
  Counters counters_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask store_{Duration(), [this] { StoreContent(); }};
  std::thread sender_;
};

}  // namespace curvefs::client
