// DelegationTable is the leader's index of the delegations in a copyset (docs/design/coherence.md). It also
// recalls them, and holds the requests that wait for a recall.
//
// The records in meta/model/delegation.h are authoritative. A delegation enters the table when its grant is
// proposed, and leaves when its return is committed. No other session can therefore observe the holder's
// operations before they are durable.
//
// The table is filled only on the leader. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <functional>
#include <list>
#include <map>
#include <memory>
#include <set>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "meta/copyset/inode_ref.h"
#include "meta/kv/view.h"
#include "meta/kv/write_batch.h"
#include "meta/model/delegation.h"
#include "server/metaserver/delegation/contention_tracker.h"
#include "server/metaserver/lease/client_link.h"
#include "server/metaserver/replica/recall_wait.h"

namespace curvefs::metaserver {

// The delegations that must be returned before a request can run.
struct DelegationConflict {
  std::set<InodeRef> inodes;
  std::set<uint64_t> sessions;  // All delegations of these sessions.
  bool empty() const { return inodes.empty() && sessions.empty(); }
};

class DelegationTable {
 public:
  // A request waits at most this long, which is less than the timeout of a client's attempt.
  static constexpr Duration kMaxWait = std::chrono::seconds(1);

  struct Entry : meta::Delegation {
    uint64_t session = 0;
  };
  struct Holder {
    std::set<InodeRef> inodes;
    size_t under_quota = 0;  // How many of them are.
    std::map<std::pair<FsId, PartitionId>, meta::DelegationAccount> accounts;
    std::shared_ptr<ClientLink> link;
    std::map<InodeRef, SteadyTime> recalled;  // The outstanding recalls, and when each began.
    bool all_recalled = false;                // The next recall message asks for all delegations.
    SteadyTime recall_sent_at{};

    bool IsConfined() const;  // Its token is for a subtree.
  };
  // Counted since the replica was opened.
  struct Counters {
    uint64_t grants = 0, recalls = 0, fenced_holders = 0;
    Duration recall_time{};  // The sum over all completed recalls.
  };

  explicit DelegationTable(const Clock& clock) : clock_(clock) {}
  // Sets the copyset id that recall messages carry.
  void set_copyset(uint64_t copyset) { copyset_ = copyset; }

  // Rebuilds the index from the records in `state`.
  Status Load(const kv::View& state);
  // Drops everything. Waiting requests fail with kNotLeader.
  void Clear();
  // Resends recalls and fails the requests that have waited too long. Call it every few milliseconds.
  void Tick();

  // The effect of a batch on delegations.
  struct Update {
    bool any = false;
    std::vector<std::pair<uint64_t, InodeRef>> returned;  // With the session of each.
  };
  // Records the grants of a batch that has just been proposed.
  Update OnProposed(const kv::WriteBatch& batch);
  // Records the returns, and resumes the requests that no longer conflict. `proposed` is the proposed state.
  void OnCommitted(const Update& update, const kv::View& proposed);
  // Sets the connection for a session's recalls. Unless `create` is set, ignores a session that is unknown.
  void SetLink(uint64_t session, const std::shared_ptr<ClientLink>& link, bool create);
  // Call when the end of the session is committed.
  void RemoveSession(uint64_t session) { holders_.erase(session); }

  // These return null if there is no such delegation. The pointers are valid until the table changes.
  const Entry* Find(InodeRef inode) const;
  // Finds the delegation that covers `inode`, and stores the delegated inode in `*delegated` if that is
  // given.
  const Entry* FindCovering(FsId fs, const meta::Inode& inode, InodeId* delegated = nullptr) const;
  // Returns whether a file is delegated that a delegation on `dir` would cover.
  bool HasDelegatedFiles(InodeRef dir) const { return delegated_files_.contains(dir); }
  const std::map<uint64_t, Holder>& holders() const { return holders_; }
  std::set<uint64_t> HoldersIn(FsId fs) const;
  // Returns the space that each session has reserved against the quota of `dir`.
  std::map<uint64_t, meta::Allowance> ReservationsAgainst(InodeRef dir) const;
  size_t size() const { return entries_.size(); }
  struct OutstandingRecall {
    uint64_t session = 0;  // 0: there is none.
    Duration age{};
  };
  OutstandingRecall OldestRecallIn(FsId fs) const;

  // Recalls the delegations for a request of `requester` (0 for none). If `then` is not null, it runs later:
  // with OK when all have been returned, with kUnavailable after kMaxWait, or with kNotLeader. It runs with
  // the caller's RecallWait, which then names the holder.
  void Recall(const DelegationConflict& conflict, uint64_t requester, std::function<void(Status)> then);
  // Returns OK if nothing in `fs` is delegated. Otherwise recalls everything and returns kUnavailable.
  Status RecallAll(FsId fs);
  // Grants nothing to subtree tokens until EndDraining, or until the other copysets have had the time to
  // fence a holder. A tenant could otherwise delay a consistent cut at each copyset in turn.
  void ExcludeTenants() { no_tenants_until_ = clock_.Steady() + std::chrono::seconds(20); }
  bool excludes_tenants() const { return clock_.Steady() < no_tenants_until_; }

  // While the copyset is draining for a snapshot, it grants no delegations and prepares no transactions.
  void BeginDraining() { draining_until_ = clock_.Steady() + std::chrono::seconds(1); }
  void EndDraining(bool recalled = true) {
    draining_until_ = {};
    if (recalled) no_grants_until_ = no_tenants_until_ = {};
  }
  bool draining() const { return clock_.Steady() < draining_until_; }

  // See ContentionTracker::NoteWriter.
  bool NoteWriter(InodeRef dir, uint64_t session) {
    return contention_.NoteWriter(dir, session, clock_.Steady());
  }
  // Records that a request of `session` has used the inode.
  void NoteUse(InodeRef inode, uint64_t session) { contention_.NoteUse(inode, session, clock_.Steady()); }
  // Returns whether delegating the inode to `session` would probably cause a recall soon.
  bool IsContended(InodeRef inode, uint64_t session) const;
  void RunMaintenance() { contention_.Prune(clock_.Steady()); }

  // While one exists, every DelegationGuard lets reads pass. Access checks use it to walk up the tree, which
  // is safe because directories are never moved under a delegation without recalling the sessions concerned.
  class Unguarded {
   public:
    explicit Unguarded(DelegationTable& table) : table_(table) { ++table_.unguarded_; }
    ~Unguarded() { --table_.unguarded_; }
    Unguarded(const Unguarded&) = delete;
    Unguarded& operator=(const Unguarded&) = delete;

   private:
    DelegationTable& table_;
  };
  bool unguarded() const { return unguarded_ > 0; }

  Counters& counters() { return counters_; }

 private:
  struct Waiter {
    std::vector<InodeRef> inodes;  // Those that may still be delegated.
    SteadyTime deadline;
    std::function<void(Status)> then;
    RecallWait::Ptr request;
  };

  Status Put(std::string_view key, std::string_view value);
  void Erase(InodeRef inode);
  void SendRecall(uint64_t session, Holder* holder);
  void ResumeWaiters();

  const Clock& clock_;
  uint64_t copyset_ = 0;
  absl::flat_hash_map<InodeRef, Entry> entries_;
  absl::flat_hash_map<InodeRef, size_t> delegated_files_;  // By covering directory.
  std::map<uint64_t, Holder> holders_;                     // By session.
  std::list<Waiter> waiters_;
  ContentionTracker contention_;
  SteadyTime no_grants_until_{};  // Keeps a recall of all delegations from being undone by new grants.
  SteadyTime draining_until_{}, no_tenants_until_{};
  int unguarded_ = 0;
  Counters counters_;
};

}  // namespace curvefs::metaserver
