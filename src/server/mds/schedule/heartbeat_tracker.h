// Tracks the metaservers' heartbeats during one leadership epoch: which metaservers are alive, which replicas
// they hold, and which replicas lead. It builds the ClusterView for the schedulers and turns their operators
// into commands. It does no I/O, takes the time as a parameter, and is not thread-safe.
//
// Metaservers that were registered manually have no token and send no heartbeats, so their health is unknown.
// Silence counts from the start of the epoch at the earliest.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "meta/proto/heartbeat.pb.h"
#include "server/mds/schedule/growth.h"
#include "server/mds/schedule/schedule.h"
#include "server/mds/state/state.h"

namespace curvefs::mds {

// Thresholds for the health of a metaserver.
struct HeartbeatOptions {
  Duration interval = std::chrono::seconds(5);         // Between heartbeats.
  Duration unstable_after = std::chrono::seconds(20);  // Silence after which it gets no replicas.
  Duration offline_after = std::chrono::minutes(10);   // Silence after which its replicas move.
  Duration stable_after = std::chrono::minutes(1);     // Online time before it receives work again.
  uint64_t copyset_records = 16'000'000;               // Records in a full copyset; about 2 GB.
};

class HeartbeatTracker {
 public:
  HeartbeatTracker(HeartbeatOptions options, SteadyTime begun) : options_(options), begun_(begun) {}

  // Records a heartbeat. Ignores it and returns kNotFound, kNotPermitted or kInvalid if it is unauthorized or
  // malformed.
  Status RecordHeartbeat(const State& state, const proto::HeartbeatRequest& heartbeat, SteadyTime now);
  // Starts counting the silence of newly registered metaservers.
  void TrackNewMetaservers(const State& state, SteadyTime now);
  // Returns true once every metaserver has had time to send a heartbeat in this epoch.
  bool GracePeriodOver(SteadyTime now) const { return now - begun_ >= 2 * options_.interval; }
  // Returns the copysets whose leader reports other members than the state has, with those members.
  std::vector<std::pair<uint32_t, PeerList>> MembersToRecord(const State& state) const;
  // Returns the copysets whose leader last reported at least `copyset_records` records.
  std::set<uint32_t> FullCopysets() const;
  ClusterView View(const State& state, SteadyTime now) const;
  // Returns the heartbeat without the replicas whose copyset id the state has given to another copyset, as
  // can happen after an etcd restore. They must neither count as replicas of that copyset nor be destroyed.
  static proto::HeartbeatRequest WithoutForeignReplicas(const State& state,
                                                        proto::HeartbeatRequest heartbeat);
  // Returns an event for each metaserver whose health has changed since the last call.
  std::vector<Notice> HealthChanges(const ClusterView& view, SteadyTime now);
  // Returns one event for each voter that lags behind its leader and has made no progress for `stable_after`.
  // Such replicas are not replaced automatically, because one may hold entries that the others have lost.
  std::vector<Notice> StuckReplicas(const ClusterView& view, SteadyTime now);
  // Returns the metaservers that must not receive new replicas: the silent ones and the full ones.
  static std::set<uint32_t> Unreachable(const ClusterView& view);
  static std::set<uint32_t> Silent(const ClusterView& view);  // Unstable or offline.
  // Fills in the reply to a heartbeat. Unwanted replicas are destroyed only if `grace_period_over` is true.
  void FillReply(const State& state, const ClusterView& view, const Schedule& schedule, uint32_t metaserver,
                 uint64_t epoch, bool grace_period_over, proto::HeartbeatResponse* response) const;
  // Returns the metaservers that hold or are about to hold a replica of `fs`, and whose last heartbeat did
  // not acknowledge the current access rules.
  std::set<uint32_t> AccessPending(const State& state, const Schedule& schedule, uint32_t fs,
                                   SteadyTime now) const;

  // Returns the size and the load of a copyset, which are 0 until its leader has reported. For a shared
  // copyset, returns the size of `fs`, and attributes the whole load to the busiest tenant.
  OpenCopyset Measure(uint32_t copyset, uint32_t fs, SteadyTime now) const;
  // Returns whether a report that the copyset's leader has sent after `since` lacks the tenant.
  bool HasDropped(uint32_t copyset, uint32_t fs, SteadyTime since) const;
  // Describes all metaservers for `curvefs status`.
  void List(const State& state, SteadyTime now, proto::ListMetaserversResponse* response) const;
  const HeartbeatOptions& options() const { return options_; }
  SteadyTime begun() const { return begun_; }

 private:
  struct Heartbeats {
    SteadyTime last{},
        online_since{};  // When the latest heartbeat arrived, and when the metaserver last came online.
    proto::HeartbeatRequest report;  // The latest heartbeat.
  };
  struct Leader {
    uint32_t metaserver = 0;
    uint64_t term = 0, applied = 0;
    SteadyTime at{};
    PeerList members;
    SteadyTime members_since{};  // Since when the copyset has been READY with these members.
    uint64_t records = 0;
    bool shared = false;
    std::map<uint32_t, proto::FsUsage> tenants{};  // By file system.
  };
  // The mutations of a copyset's leader, as of the last sample.
  struct LoadSamples {
    uint64_t term = 0, mutations = 0, mutation_us = 0;
    SteadyTime at{};
    double last = 0, previous = 0;                    // See OpenCopyset::load.
    std::map<uint32_t, uint64_t> tenant_mutations{};  // By file system.
    uint32_t busiest_tenant = 0;  // In the last interval. 0 if the copyset has no tenants.
  };
  struct Behind {
    uint64_t applied = 0;
    SteadyTime since{};
    bool logged = false;
  };
  void SampleLoad(const proto::CopysetStatus& leader, SteadyTime now);
  Health HealthOf(const proto::Metaserver& metaserver, SteadyTime now) const;
  Duration Silence(uint32_t metaserver, SteadyTime now) const;
  bool IsOrphan(const State& state, const Schedule& schedule, const proto::CopysetStatus& replica,
                SteadyTime report) const;

  const HeartbeatOptions options_;
  const SteadyTime begun_;
  std::map<uint32_t, Heartbeats> heartbeats_;
  std::map<uint32_t, Leader> leaders_;         // By copyset; the leader with the highest term.
  std::map<uint32_t, LoadSamples> loads_;      // By copyset.
  std::map<uint32_t, uint64_t> terms_;         // By copyset; the highest term that any replica reported.
  std::map<uint32_t, SteadyTime> first_seen_;  // By metaserver; when it first appeared in the state.
  std::map<std::pair<uint32_t, uint64_t>, Behind> behind_;  // by copyset and replica
  std::map<uint32_t, Health> logged_;  // By metaserver; the last health that was reported.
};

}  // namespace curvefs::mds
