// Handles metaserver heartbeats and replies with commands. Once per heartbeat interval it also runs the
// schedulers and background maintenance. All calls run on the loop. A handler serves one leadership epoch.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "common/base/loop.h"
#include "server/mds/lifetime.h"
#include "server/mds/metaservers.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/heartbeat_tracker.h"
#include "server/mds/schedule/schedule.h"

namespace curvefs::mds {

class HeartbeatHandler {
 public:
  // `mutate` commits a state change, like Mds::Mutate. `state`, `context` and `metaservers` must outlive this
  // object. `metaservers` may be null, in which case heartbeats are never requested ahead of time.
  HeartbeatHandler(Loop& loop, const State& state, OpContext& context, Metaservers* metaservers,
                   uint64_t epoch, const HeartbeatOptions& heartbeat, const ScheduleOptions& schedule,
                   MutateFn mutate);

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
  // Requests a heartbeat from every metaserver, whose reply then carries the current state.
  void RequestAllHeartbeats();
  // Checks that no running metaserver has a newer copy of the state. See RestoreMdsStateRequest for the
  // errors.
  Status CheckNewestCopy(const proto::MdsStateCopy& copy) const;
  void GetOperators(proto::GetOperatorsResponse* response) const;
  void ListMetaservers(proto::ListMetaserversResponse* response) const;
  const Schedule& schedule() const { return schedule_; }

 private:
  void Round();
  void RecordMembers();
  void RunMaintenance();
  void PurgeNext();
  bool MayPurge(const proto::FsInfo& fs);
  void RecordForks(const proto::HeartbeatRequest& heartbeat);
  // Adds partitions to a file system, unless another such change is in flight.
  void AddPartitions(uint32_t fs, std::string reason, Mutation change);
  void RecordEvent(Notice notice);
  void RecordElections(const proto::HeartbeatRequest& heartbeat);
  void DeleteReplacedMetaservers();
  void Grow(uint32_t fs, size_t metaservers);
  uint32_t NextGeneration();
  // Returns whether the state now contains everything that the heartbeat reports.
  bool CatchUpWith(const proto::HeartbeatRequest& heartbeat);
  void ConfirmTokenRequirements();
  std::vector<uint32_t> Unreported() const;
  void RequestHeartbeat(uint32_t metaserver);

  void OfferStateCopy(const proto::HeartbeatRequest& request, proto::HeartbeatResponse* response);

  Loop& loop_;
  const State& state_;
  OpContext& context_;
  Metaservers* const metaservers_;
  const uint64_t epoch_;
  const MutateFn mutate_;
  Lifetime alive_;
  HeartbeatTracker tracker_;
  Schedule schedule_;
  ClusterView view_;  // As of the last round.
  struct Event {
    SteadyTime at{};
    Notice notice;
  };
  std::deque<Event> events_;      // Recent events, for `curvefs status`.
  std::set<uint32_t> recording_;  // Copysets whose members are being recorded.
  std::string state_copy_;        // See state/state_copy.h.
  uint64_t state_copy_hash_ = 0, state_rows_hash_ = 0;
  std::map<uint32_t, int64_t> foreign_copies_;  // The time of the copy of each metaserver in `foreign_`.
  const SteadyTime created_ = loop_.clock().Steady();
  SteadyTime state_copy_due_{};
  bool reserving_ = false, purging_ = false;
  std::set<uint32_t> reported_;  // metaservers whose knowledge has been merged into the state
  bool reports_complete_ = false;
  bool publish_paused_ = false, publish_due_ = false;  // State of PublishLastIds.
  std::set<uint32_t> requesting_;                      // metaservers with a RequestHeartbeat in flight
  std::set<uint32_t> extending_;                       // File systems that are getting partitions.
  std::set<uint32_t> replanning_;                      // Copysets that are being replanned.
  std::map<uint32_t, SteadyTime> foreign_;        // The last heartbeat of each metaserver of another cluster.
  std::map<uint64_t, uint64_t> leader_terms_;     // By copyset.
  std::map<uint32_t, SteadyTime> deleted_forks_;  // When this leader first saw each as deleted.
  std::set<std::string> logged_;                  // Events that have been logged.
};

}  // namespace curvefs::mds
