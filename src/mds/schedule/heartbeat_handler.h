// HeartbeatHandler: heartbeats in, commands out, for one office of an MDS: the fleet and the schedule, a
// round of which comes with every interval of heartbeats. On the loop, thrown away with the office.
#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/loop.h"
#include "mds/metaservers.h"
#include "mds/ops/operations.h"
#include "mds/schedule/cluster_view.h"
#include "mds/schedule/schedule.h"

namespace curvefs::mds {

struct DispatcherOptions {
  FleetOptions fleet;
  ScheduleOptions schedule;
};

class HeartbeatHandler {
 public:
  using Change =
      std::function<void(std::function<Status(StateTxn&, OpContext&)>, std::function<void(Status)>)>;
  // `change`: makes a change of the state durable, as Mds::Change. `state`, `known` and `metaservers`
  // outlive it. `metaservers` may be null; heartbeats are then never requested ahead of time.
  HeartbeatHandler(Loop& loop, const State& state, OpContext& known, Metaservers* metaservers, uint64_t term,
                   DispatcherOptions options, Change change);

  Status Heartbeat(const proto::HeartbeatRequest& request, proto::HeartbeatResponse* response);
  // A new leader cannot tell whether etcd was restored from a backup. Returns kUnavailable, with the remedy,
  // until the metaservers have reported what they know: all that are not retired or, after a short grace
  // period, a majority of them. Once it has returned OK, it always does.
  Status CheckReports();
  // Called after ids were allocated. Requests a heartbeat from all metaservers, at most once a second, so
  // that they store the new counters without waiting for the next interval.
  void PublishLastIds();
  // Lists the metaservers that do not yet enforce the current access rules of a file system, and requests a
  // heartbeat from each. kNotFound: no file system has that UUID.
  Status GetAccessStatus(const proto::GetAccessStatusRequest& request,
                         proto::GetAccessStatusResponse* response);
  void GetOperators(proto::GetOperatorsResponse* response) const;
  void ListMetaservers(proto::ListMetaserversResponse* response) const;
  const Schedule& schedule() const { return schedule_; }

 private:
  void Round();
  void RecordMembers();
  void Upkeep();
  // One change of a file system's partitions at a time.
  void Extend(uint32_t fs, std::string reason, std::function<Status(StateTxn&, OpContext&)> change);
  void Tell(Notice notice);
  uint32_t NextGeneration();
  // Returns whether the state now contains everything that the heartbeat reports.
  bool CatchUpWith(const proto::HeartbeatRequest& heartbeat);
  void ConfirmTokenRequirements();
  std::vector<uint32_t> Unreported() const;
  void RequestHeartbeat(uint32_t metaserver);

  template <typename F>
  auto IfAlive(F f) {
    return [alive = std::weak_ptr<bool>(alive_), f = std::move(f)](auto&&... args) mutable {
      if (!alive.expired()) f(std::forward<decltype(args)>(args)...);
    };
  }

  Loop& loop_;
  const State& state_;
  OpContext& known_;
  Metaservers* const metaservers_;
  const uint64_t term_;
  const Change change_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
  ClusterView fleet_;
  Schedule schedule_;
  ClusterView view_;  // of the last round
  struct Event {
    SteadyTime at{};
    Notice notice;
  };
  std::deque<Event> events_;      // the last ones, for people
  std::set<uint32_t> recording_;  // copysets
  bool reserving_ = false, ending_ = false;
  std::set<uint32_t> reported_;  // metaservers whose knowledge has been merged into the state
  bool reports_complete_ = false;
  bool publish_paused_ = false, publish_due_ = false;  // of PublishLastIds
  std::set<uint32_t> requesting_;                      // metaservers with a RequestHeartbeat in flight
  std::set<uint32_t> extending_;                       // file systems
  std::set<uint32_t> placing_;                         // copysets
  std::set<std::string> told_;                         // failures that the log knows
};

}  // namespace curvefs::mds
