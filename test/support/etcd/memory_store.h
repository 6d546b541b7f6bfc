// An in-memory fake of etcd with fault injection, for tests and the simulator. Each client gets its own
// Coordinator. Requests and replies each take `delay` on the loop's clock. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "common/base/loop.h"
#include "server/mds/etcd/coordinator.h"

namespace curvefs::mds {

class MemoryStore {
 public:
  struct Options {
    Duration delay = std::chrono::milliseconds(1);
    Duration min_lease = std::chrono::seconds(1);
  };
  // A fault for one commit.
  struct Fault {
    bool lose_reply = false;
    bool lose_request = false;
    Duration late = Duration();  // The request is delayed by this much, and its reply is dropped.
  };

  explicit MemoryStore(Loop& loop);
  MemoryStore(Loop& loop, Options options);
  ~MemoryStore();

  // Returns a coordinator for the named client. It may outlive the store.
  std::unique_ptr<Coordinator> Connect(const std::string& client);

  // ---- Faults
  // Disconnects or reconnects a client. Its commits in flight time out.
  void Cut(const std::string& client, bool cut);
  // Pauses or resumes the client's watches. Its other calls still work.
  void PauseWatches(const std::string& client, bool paused);
  // Starts or ends an outage. Leases do not expire during it and restart with their full time afterwards, as
  // after an etcd election.
  void SetDown(bool down);
  // Expires the leases immediately.
  void ExpireLeases(const std::vector<LeaseId>& leases);
  void ExpireAllLeases();
  void Compact(Revision revision);  // Discards the history before `revision`.
  // Sets a function that chooses the fault for each commit of a connected client.
  void OnCommit(std::function<Fault(const std::string& client, const Transaction&)> f) {
    fault_ = std::move(f);
  }
  // Sets a function that observes every applied commit.
  void SetCommitObserver(std::function<void(const std::string& client, const Transaction&, Revision)> f) {
    watcher_ = std::move(f);
  }

  // ---- Contents
  const std::map<std::string, Entry>& entries() const { return entries_; }
  std::vector<LeaseId> leases() const;
  Revision revision() const { return revision_; }

 private:
  friend class MemoryCoordinator;
  friend class MemoryWatch;
  struct Lease {
    Duration time;
    SteadyTime end;
    std::set<std::string> keys;
  };

  bool reachable(const std::string& client) const { return !down_ && !cut_.contains(client); }
  Result<CommitResult> Apply(const std::string& client, const Transaction& transaction);
  void ApplyChange(const KeyChange& change, Revision revision);
  void EndLease(LeaseId id);
  void ScheduleExpiry(LeaseId id);
  void ScheduleDelivery();  // Schedules delivery for every watch.

  Loop& loop_;
  const Options options_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
  std::map<std::string, Entry> entries_;
  std::vector<Event> history_;  // Ordered by revision.
  Revision revision_ = 1, compacted_ = 0;
  std::map<LeaseId, Lease> leases_;
  int64_t last_lease_ = 0x1000;
  std::set<std::string> cut_, paused_;
  bool down_ = false;
  std::vector<class MemoryWatch*> watches_;  // In order of creation, so that simulations are repeatable.
  std::function<Fault(const std::string&, const Transaction&)> fault_;
  std::function<void(const std::string&, const Transaction&, Revision)> watcher_;
};

}  // namespace curvefs::mds
