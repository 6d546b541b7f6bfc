// Delegations runs a mount's operations locally on the directories and files that the leader of one copyset
// has delegated to it (docs/design/coherence.md). It acquires and returns the delegations, and sends the
// queued operations.
//
//   ASSIGN_OR_RETURN(const bool local, delegations.TryMutate(mutation));
//   if (!local) ... send the mutation as a request of its own ...
//
// One background task sends the batches, one at a time. Another has the data of deferred files stored.
//
// Thread-safe. A call that waits for the leader fails with kUnavailable after Options::timeout, after Stop(),
// or if its caller is killed (client/meta/request_context.h). One that waits for data that cannot be
// stored fails after CopysetClientOptions::recall_timeout.
#pragma once

#include <atomic>
#include <functional>
#include <optional>
#include <thread>
#include <vector>

#include "client/meta/cache/walk_predictor.h"
#include "client/meta/delegation/delegation_policy.h"
#include "client/meta/delegation/delegation_state.h"
#include "client/meta/meta_client.h"
#include "client/meta/net/copyset_client.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"

namespace curvefs::client {

struct DelegationOptions {
  bool enabled = false;  // If false, nothing is ever delegated.
  Duration timeout{};    // Zero waits indefinitely.
};

struct DelegationCounters {
  // Totals. `grants` does not count new directories.
  uint64_t grants = 0, refusals = 0, recalls = 0, operations = 0, batches = 0, lost_operations = 0;
  Duration recall_time{};  // From the arrival of a recall to the commit of the return, summed over all.
};

class Delegations {
 public:
  // `copyset` must outlive this object. `on_return` is called without a lock, after delegations have been
  // returned. `on_loss` receives each inode whose operations are lost.
  Delegations(CopysetClient& copyset, DelegationOptions options, std::function<void()> on_return,
              LossWatcher on_loss);
  // Queued operations are lost; call Flush() first. Stops the copyset client if delegations are enabled.
  ~Delegations();

  // Returns true if the mutation was evaluated locally, whether it succeeded or not. Returns false if the
  // caller must send it to the leader; all earlier operations are committed by then. Returns kFenced if the
  // caller's MutationPrecondition does not hold.
  Result<bool> TryMutate(const DelegableMutation& mutation);

  enum class ReadIf {
    kCovered,   // A delegation covers the inode.
    kModified,  // In addition, this mount has modified it. Otherwise the lease cache serves it as well.
  };
  // Returns true if `read` has run on the local records. It may run several times, under a mutex, and must
  // tolerate that inodes other than `subject` cannot be read. Returns false if the leader's state is current.
  Result<bool> TryRead(InodeId subject, ReadIf condition,
                       const std::function<void(const meta::Reader&)>& read);

  // These implement the methods of MetaClient with similar names. The first two return nullopt if no
  // delegation covers the inode or the directory.
  std::optional<Duration> AttrTtl(InodeId inode);
  std::optional<Duration> NameTtl(InodeId dir, std::string_view name, InodeId inode);
  bool Covers(InodeId inode);
  bool DeferData(InodeId file, std::optional<uint64_t> version);
  bool IsDataDeferred(InodeId file);
  void SetDataHandler(DeferredDataHandler handler);

  // Returns whether this mount has created the inode and the leader may not know it yet.
  bool IsUncommitted(InodeId inode);
  // The caller of these two must hold the mutex of the InodeTable. The first returns whether other mounts
  // cannot modify or delete the inode yet. The second returns whether `inode` may be read without TryRead.
  bool IsExclusive(InodeId inode);
  bool IsCurrent(const DelegatedInode& inode);
  // Returns the part of the quota allowance that is left for the file, kUnlimitedHeadroom if no quota
  // applies, or nullopt if only the leader knows.
  std::optional<int64_t> HeadroomBytes(InodeId file);

  // Starts to send all queued operations, without waiting.
  void StartFlush();
  // Waits until all operations so far are committed or lost.
  Status Flush();
  // Like Flush, on behalf of the vfs. Unless it is `urgent`, it sends nothing earlier than usual.
  Status Sync(bool urgent);

  // Fails the calls that are waiting. Used during shutdown, together with CopysetClient::Stop.
  void Stop();
  bool IsEmpty();  // Nothing is delegated, queued or waiting to be returned.
  void AddCounters(CounterSums& sums);

 private:
  // How long operations and deferred data wait for others to share a batch or a pack with.
  static constexpr Duration kBatchDelay = std::chrono::milliseconds(30),
                            kDataDelay = std::chrono::milliseconds(50);

  using Phase = DelegationState::Phase;
  using Attempt = DelegationState::Attempt;
  // What one mutation has already tried, so that it tries nothing twice.
  struct Tried {
    absl::InlinedVector<InodeId, 4> fetched, acquired;
    bool flushed = false;
  };

  // delegations.cc: the callers' side.
  Result<bool> RemoveObstacle(const DelegableMutation& mutation, const Attempt& attempt, Tried* tried)
      CURVEFS_REQUIRES(mu_);
  Result<bool> ObtainInode(const DelegableMutation& mutation, InodeId inode, Tried* tried)
      CURVEFS_REQUIRES(mu_);
  Result<bool> Acquire(InodeId inode, const DelegableMutation& mutation) CURVEFS_REQUIRES(mu_);
  std::vector<InodeId> EndAcquire(std::span<const InodeId> inodes,
                                  const proto::AcquireDelegationResponse* grant,
                                  const DelegationState::PendingRead& read) CURVEFS_REQUIRES(mu_);
  Status Fetch(const DelegatedRecords::Range& range) CURVEFS_REQUIRES(mu_);
  Status PrepareRequest(const DelegableMutation& mutation, const Attempt& attempt) CURVEFS_REQUIRES(mu_);
  bool IsValid(SteadyTime now) CURVEFS_REQUIRES(mu_);
  Status Revalidate() CURVEFS_REQUIRES(mu_);
  Status AwaitReset() CURVEFS_REQUIRES(mu_);
  Status AwaitSettled(InodeId delegation) CURVEFS_REQUIRES(mu_);
  Status CheckMayAwaitData() CURVEFS_REQUIRES(mu_);
  Status AwaitCommit(bool urgent = true) CURVEFS_REQUIRES(mu_);
  Status Await(const std::function<bool()>& done) CURVEFS_REQUIRES(mu_);
  Duration LeaseTtl(InodeId delegation) CURVEFS_REQUIRES(mu_);
  bool QueueIsFull() CURVEFS_REQUIRES(mu_);
  void NoteQueued(SteadyTime now) CURVEFS_REQUIRES(mu_);
  void RequestFlush() CURVEFS_REQUIRES(mu_);
  void RequestReturn(InodeId delegation) CURVEFS_REQUIRES(mu_);
  void OnRecall(const proto::LeaseRecall& recall);

  // delegation_tasks.cc: the background tasks.
  void RunSender();
  void ReturnUnneeded(SteadyTime now) CURVEFS_REQUIRES(mu_);
  void Send(DelegationState::Batch batch) CURVEFS_REQUIRES(mu_);
  Result<proto::ApplyOperationsResponse> Transmit(const proto::ApplyOperationsRequest& request,
                                                  uint64_t session);
  void Reset(const Status& why, size_t lost_in_flight) CURVEFS_REQUIRES(mu_);
  void RunDataWriter();
  void StoreDeferred(bool stalled) CURVEFS_REQUIRES(mu_);

  CopysetClient& copyset_;
  const DelegationOptions options_;
  const std::function<void()> on_return_;
  const LossWatcher on_loss_;
  std::atomic<bool> active_{false};  // Lets callers skip the mutex while nothing is delegated.

  Mutex handler_mu_;  // Held while `handler_` runs. Acquired before `mu_`.

  Mutex& mu_ = copyset_.inodes().mu;
  CondVar changed_;
  DelegationState state_ CURVEFS_GUARDED_BY(mu_);
  DelegationPolicy policy_ CURVEFS_GUARDED_BY(mu_);
  WalkPredictor walk_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;

  uint64_t session_ CURVEFS_GUARDED_BY(mu_) = 0;  // The session that holds the delegations.
  Duration validity_ CURVEFS_GUARDED_BY(mu_){};
  SteadyTime valid_until_ CURVEFS_GUARDED_BY(mu_){};
  bool session_ended_ CURVEFS_GUARDED_BY(mu_) = false;  // The sender must reset the state.
  bool return_all_ CURVEFS_GUARDED_BY(mu_) =
      false;  // The leader still records delegations from before a reset.

  uint64_t flush_to_ CURVEFS_GUARDED_BY(mu_) = 0;   // Entries up to this position are sent without delay.
  uint64_t awaited_ CURVEFS_GUARDED_BY(mu_) = 0;    // A caller or another mount is waiting for this position.
  bool in_budget_ CURVEFS_GUARDED_BY(mu_) = false;  // See MetadataBudget::CountDelegatingCopyset.
  bool returns_due_ CURVEFS_GUARDED_BY(mu_) = false;
  // When the oldest unsent entry and the oldest unstored deferral were added. Nullopt if there is none.
  std::optional<SteadyTime> queued_at_ CURVEFS_GUARDED_BY(mu_), deferred_at_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime mutated_at_ CURVEFS_GUARDED_BY(mu_){}, recalled_at_ CURVEFS_GUARDED_BY(mu_){};

  DeferredDataHandler handler_ CURVEFS_GUARDED_BY(mu_);
  bool deferrals_paused_ CURVEFS_GUARDED_BY(mu_) = false;  // Until a batch can end somewhere.
  SteadyTime no_deferrals_until_ CURVEFS_GUARDED_BY(mu_){};

  DelegationCounters counters_ CURVEFS_GUARDED_BY(mu_);
  std::thread::id data_writer_id_ CURVEFS_GUARDED_BY(mu_);  // Set during StoreDeferred.
  SteadyTime next_idle_check_ CURVEFS_GUARDED_BY(mu_){}, next_retry_ CURVEFS_GUARDED_BY(mu_){};
  DeferredTask sender_{[this] { RunSender(); }}, data_writer_{[this] { RunDataWriter(); }};
};

}  // namespace curvefs::client
