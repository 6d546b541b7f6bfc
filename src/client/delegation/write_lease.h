// WriteLease: a mount that is alone on a file system evaluates its operations itself, over records that it
// caches, and sends the changed records shortly afterwards (see ADR 0017).
//
//   WriteLease::Operation operation(lease, /*changes=*/true);
//   if (!operation.own()) return remote.Execute(request);
//   auto made = operation.Change([&](meta::Txn& txn) { return meta::Create(txn, request); });
//   if (made) return *made;   // Otherwise the lease was lost and nothing was done; retry.
//
// The lease is acquired after several mutations in a row. It is released when another mount needs the file
// system, or after an idle period. Thread-safe.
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
#include "meta/record_cache.h"
#include "meta/txn.h"

namespace curvefs::client {

class WriteLease final : public DeferredFiles {
 public:
  struct Options {
    meta::FsContext context;
    // These send deferred state to the copyset: pending updates before the lease is acquired, and the open
    // inodes before it is released.
    std::function<void()> before_taking;
    std::function<Status()> before_giving_back;
    StoreFiles store;       // Runs on a dedicated thread. Required if TryDefer is called.
    int after_changes = 3;  // The lease is acquired after this many mutations in a row.
    Duration gather = std::chrono::milliseconds(10);  // Mutations within this time are sent in one batch.
    // The lease is released after this long without an operation.
    Duration idle = std::chrono::milliseconds(500);
    // The backoff after another mount has recalled the lease, and after a refusal.
    Duration pause = std::chrono::seconds(1);
    Duration retry = std::chrono::milliseconds(500);
    size_t most_records = 1'000'000;  // The limit on cached records.
    Duration timeout{};               // How long an operation waits for the copyset. Zero waits until Stop().
  };

  // `copyset` must outlive this object.
  WriteLease(CopysetClient& copyset, Options options);
  ~WriteLease() override { Finish(); }

  // While one exists, the lease is neither acquired nor released. It must be short and must not wait for
  // another.
  class Operation {
   public:
    Operation(WriteLease& lease, bool changes) : lease_(lease), own_(lease.Begin(changes)) {}
    ~Operation() { lease_.End(own_); }
    Operation(const Operation&) = delete;
    Operation& operator=(const Operation&) = delete;

    bool own() const { return own_; }
    // `f` returns a Result and may run more than once. Nullopt means that the lease was lost and nothing was
    // done.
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

  // Returns how long the lease excludes other writers unless it is released, or zero if it is not held.
  Duration Holds();

  // Never blocks. Deferred files are stored before the lease is released.
  bool TryDefer(InodeId inode, uint64_t version) override;

  // A section is a series of operations that other mounts must not interleave with. The lease is not released
  // during one. Returns false if the lease is not held.
  bool BeginSection();
  Status EndSection();  // Returns kIo if the lease was lost during the section.

  // Both wait until all mutations so far are committed. Sync also returns kIo, once, if mutations were lost
  // since its last call.
  Status Sync();
  Status Commit();
  // Returns whether another mount may have the inode open, in which case it must not be purged.
  bool OpenElsewhere(InodeId inode);
  // Sends the pending mutations and releases the lease permanently. Blocks until the copyset replies or its
  // client is stopped.
  void Finish();
  // Fails the calls that are waiting. Used during shutdown, before CopysetClient::Stop.
  void Stop();

  struct Counters {
    uint64_t held = 0, taken = 0, refused = 0, wanted = 0, changes = 0, batches = 0, reads = 0, records = 0,
             lost = 0;
  };
  Counters counters();

 private:
  enum class Phase { kNone, kTaking, kHeld, kReturning };
  enum class Content { kNone, kKept, kStoring };  // The state of the deferred data of closed files.
  using Attempt = std::function<kv::WriteBatch(const kv::View&)>;

  bool Begin(bool changes, bool section = false);
  void End(bool own);
  // Runs `attempt` until it misses no records. kFenced: the lease is lost.
  Status Evaluate(bool changes, const Attempt& attempt);
  // kFenced: the lease is lost. kUnavailable: the copyset is not responding.
  Status AwaitRoom(bool changes, bool first) CURVEFS_REQUIRES(mu_);
  Status Fetch(const std::vector<meta::RecordCache::Range>& ranges, uint64_t generation);
  Timestamp Now() CURVEFS_REQUIRES(mu_);
  bool ShouldTake(SteadyTime now) CURVEFS_REQUIRES(mu_);
  void Take() CURVEFS_REQUIRES(mu_);
  Status AwaitLease(InodeId inode) override;
  void StoreContent();
  // Returns whether operations must still be admitted although the lease is being released.
  bool Unfinished() const CURVEFS_REQUIRES(mu_) { return sections_ > 0 || content_ != Content::kNone; }
  void Run();
  // Performs the next action on the lease. Returns false if there is none until *wake.
  bool Step(SteadyTime* wake) CURVEFS_REQUIRES(mu_);
  void Send(bool release_lease) CURVEFS_REQUIRES(mu_);
  void Leave() CURVEFS_REQUIRES(mu_);
  void Lose(const Status& why) CURVEFS_REQUIRES(mu_);
  void Trim() CURVEFS_REQUIRES(mu_);

  CopysetClient& copyset_;
  Options options_;  // Only context.hash_seed changes, under `mu_`.
  Mutex mu_;         // Not held during RPCs. Acquired before the mutexes of the CopysetClient.
  CondVar changed_;
  Phase phase_ CURVEFS_GUARDED_BY(mu_) = Phase::kNone;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false, finish_ CURVEFS_GUARDED_BY(mu_) = false;
  bool wanted_ CURVEFS_GUARDED_BY(mu_) = false;
  bool lost_ CURVEFS_GUARDED_BY(mu_) = false;     // The lease was lost while operations were running.
  bool refused_ CURVEFS_GUARDED_BY(mu_) = false;  // A batch was rejected, but the lease is still held.
  bool hurry_ CURVEFS_GUARDED_BY(mu_) = false;    // A caller is waiting for the pending changes.
  // Running operations that are evaluated locally or sent to the copyset, and running sections.
  size_t own_ CURVEFS_GUARDED_BY(mu_) = 0, asking_ CURVEFS_GUARDED_BY(mu_) = 0;
  size_t sections_ CURVEFS_GUARDED_BY(mu_) = 0;
  Content content_ CURVEFS_GUARDED_BY(mu_) = Content::kNone;
  SteadyTime keeps_from_ CURVEFS_GUARDED_BY(mu_){};

  meta::RecordCache state_ CURVEFS_GUARDED_BY(mu_);
  uint64_t generation_ CURVEFS_GUARDED_BY(mu_) = 0;  // Incremented when `state_` is cleared.
  Timestamp now_ CURVEFS_GUARDED_BY(mu_);            // The timestamp of the last mutation.
  std::set<InodeId> elsewhere_ CURVEFS_GUARDED_BY(mu_);
  Duration time_ CURVEFS_GUARDED_BY(mu_){};  // The lease duration, counted from when a request was sent.
  SteadyTime until_ CURVEFS_GUARDED_BY(mu_){}, used_ CURVEFS_GUARDED_BY(mu_){};
  SteadyTime first_change_ CURVEFS_GUARDED_BY(mu_){};  // The time of the oldest unsent mutation.

  // The numbers of mutations evaluated and committed.
  uint64_t made_ CURVEFS_GUARDED_BY(mu_) = 0, committed_ CURVEFS_GUARDED_BY(mu_) = 0;

  SteadyTime last_asked_ CURVEFS_GUARDED_BY(mu_){}, not_before_ CURVEFS_GUARDED_BY(mu_){};
  SteadyTime taken_at_ CURVEFS_GUARDED_BY(mu_){};
  int in_a_row_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t losses_ CURVEFS_GUARDED_BY(mu_) = 0;  // How often the lease was lost.
  // The value of `losses_` when the oldest running section began.
  uint64_t section_losses_ CURVEFS_GUARDED_BY(mu_) = 0;
  Duration pause_ CURVEFS_GUARDED_BY(mu_){};
  uint64_t lost_told_ CURVEFS_GUARDED_BY(mu_) = 0;
  Counters counters_ CURVEFS_GUARDED_BY(mu_);
  DeferredTask store_{Duration(), [this] { StoreContent(); }};
  std::thread sender_;
};

}  // namespace curvefs::client
