// One run of the schedulers (schedule.h). It computes the load that each metaserver will have when the
// current operators are complete, and starts new operators. Schedule::Tick creates one for each call.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "server/mds/schedule/schedule.h"

namespace curvefs::mds {

class Round {
 public:
  Round(Schedule& schedule, const ClusterView& view, SteadyTime now,
        const std::function<uint32_t()>& generation);
  void Recover();
  void CheckReplicaCounts();
  void BalanceCopysets();
  void BalanceLeaders();

  bool is_recovering() const { return in_progress_[static_cast<size_t>(Scheduler::kRecover)] > 0; }
  std::vector<Operator>& begun() { return begun_; }

 private:
  struct Load {
    const MetaserverView* view = nullptr;
    size_t replicas = 0, leaders = 0;
    size_t incoming = 0, outgoing = 0;  // Operators in progress.
    std::vector<const CopysetView*> copysets;
  };
  // By zone: the (replica count, id) of each metaserver that can receive a replica.
  using Targets = std::map<uint32_t, std::set<std::pair<size_t, uint32_t>>>;

  bool MayStart(Scheduler by) const;
  // Returns true if the copyset has a leader, has no operator, and is not pausing after a failure.
  bool IsSchedulable(const CopysetView& copyset) const;
  bool MaySend(uint32_t metaserver) const;
  bool MayReceive(const Load& load) const;
  // Chooses the metaserver for a new replica of `copyset`, assuming that the replica `without` is removed.
  std::optional<uint32_t> TargetFor(const CopysetView& copyset, uint64_t without) const;
  void GrowFromOneVoter(const CopysetView& copyset);
  bool WasTooSlow(const CopysetView& copyset, uint32_t metaserver) const;
  // Returns true if no zone is left for a replacement of `without`, and a majority of the other voters works.
  bool MayShrink(const CopysetView& copyset, uint64_t without) const;
  // Returns true if an existing learner can become the voter that replaces `without`.
  bool CanPromote(const CopysetView& copyset, const Member& learner, uint64_t without) const;
  uint32_t ZoneOf(const Member& member) const { return view_.HostOf(member.replica).zone; }  // 0 if unknown.
  const Member* FindZoneDuplicate(const CopysetView& copyset) const;
  // Starts an operator. Returns false if no replica id is available.
  bool Begin(Scheduler by, const CopysetView& copyset, uint32_t target, uint64_t remove, uint32_t lead,
             std::string reason);
  void AddOperator(Operator op, const CopysetView& copyset);
  void AddTarget(const Load& load), RemoveTarget(const Load& load);
  void AdjustLoad(uint32_t metaserver, int replicas, int incoming);
  size_t Tolerance(size_t total, size_t metaservers) const;

  Schedule& schedule_;
  const ScheduleOptions& options_;
  const ClusterView& view_;
  const SteadyTime now_;
  const std::function<uint32_t()>& generation_;
  std::unordered_map<uint32_t, Load> loads_;
  std::map<uint32_t, Targets> targets_;  // by pool
  size_t in_progress_[kSchedulers] = {};
  std::vector<Operator> begun_;
};

}  // namespace curvefs::mds
