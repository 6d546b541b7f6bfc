// One MDS instance, without its network transport. It takes part in the election and, while it is the leader,
// holds the cluster state and runs operations (ops/operations.h) on it.
//
//   mds.Mutate([&](StateTxn& txn, OpContext& ctx) { return CreateFs(txn, ctx, request, &reply); }, done);
//   mds.Read([&](const State& state) { return GetFsInfo(state, request, &reply); }, done);
//
// Operations run immediately, in order. Their `done` callback runs once everything that they changed or read
// is durable in etcd. Besides the operation's own status, it can receive:
//   kNotLeader: nothing was changed. leader() may name the MDS to use instead.
//   kUnavailable: nothing was changed. The new leader is still loading its state, or the operation
//     allocates ids and the metaservers have not reported yet (HeartbeatHandler::CheckReports).
//   kTimedOut: leadership ended while the change was in flight, so it may have been applied.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "common/base/loop.h"
#include "server/mds/election/election.h"
#include "server/mds/lifetime.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/copyset_provisioner.h"
#include "server/mds/schedule/heartbeat_handler.h"
#include "server/mds/state/fenced_state_writer.h"
#include "server/mds/state/state.h"

namespace curvefs::mds {

struct MdsOptions {
  ElectionOptions election;         // The caller sets `name`. The prefix is derived from the one below.
  std::string prefix = "curvefs/";  // The prefix of all etcd keys of this cluster.
  Duration session_time = std::chrono::seconds(60);  // A mount's session expires after this much silence.
  std::optional<MasterKey> master_key;               // Without it, the MDS cannot store secrets.
  std::function<uint64_t()> random;                  // Required.
  std::function<void(bool serves)> serves;           // Optional. Called when serving starts and stops.
  EventSink record_event;           // Optional. It must not call the Mds before it has returned.
  StateWriterOptions state_writer;  // The prefix is derived from the one above.
  HeartbeatOptions heartbeat;
  ScheduleOptions schedule;
  uint64_t share_copysets_after = OpContext().share_copysets_after;
  bool require_tokens = false;  // See OpContext.
};

struct MdsCounters {
  uint64_t changes = 0, reads = 0, refused = 0;  // `refused` counts requests received while not serving.
  uint64_t commits = 0, unknown_outcomes = 0;    // In this leadership epoch.
  uint64_t elections_won = 0, sessions_expired = 0;
  Duration load_time{};  // How long loading the state took after the last election.
};

// Not thread-safe: all calls and callbacks run on the loop. The coordinator must outlive the Mds.
class Mds {
 public:
  // `metaservers` must outlive the Mds. If it is null, planned copysets are never created.
  Mds(Loop& loop, Coordinator& coordinator, Metaservers* metaservers, MdsOptions options);
  ~Mds();

  void Start();
  // Waits for the commits in flight, gives up leadership, and revokes the lease. Calls `done` then, or after
  // `timeout`. Call it at most once.
  void Resign(Duration timeout, std::function<void()> done);

  using Done = std::function<void(Status)>;
  void Mutate(const Mutation& operation, Done done);
  void Read(const std::function<Status(const State&)>& operation, Done done);
  // Extends a mount's session. Fails with kFenced if it has ended, or kNotPermitted if `token` may not act
  // for the mount.
  void RefreshSession(uint32_t fs, uint64_t session, const std::string& token, Done done);
  // Stores the report of a mount whose session has just been refreshed. `address` is its IP address.
  void RecordMountReport(uint32_t fs, uint64_t session, proto::MountReport report, std::string address);
  void ListMountReports(proto::ListMountReportsResponse* response) const;
  // Calls `done` with kInvalid if the request has new addresses that others cannot use. `sender` is the IP
  // address that it came from. See RegisterMetaserverRequest.verify_address.
  void VerifyAddress(const proto::RegisterMetaserverRequest& request, const std::string& sender, Done done);
  // Runs `operation` on the heartbeat handler. As for Read, `done` waits until the state is durable.
  void Dispatch(const std::function<Status(HeartbeatHandler&)>& operation, Done done);

  // Starts to create the planned partitions without waiting for the next periodic scan.
  void ProvisionNow() {
    if (provisioner_) provisioner_->Scan();
  }

  // See RestoreMdsStateRequest. Fails like PlanStateRestore.
  void RestoreState(const proto::RestoreMdsStateRequest& request, Done done);

  bool serves() const { return serves_; }
  Revision epoch() const { return election_.epoch(); }
  std::string leader() const { return election_.leader(); }  // The leader's address as last observed, or "".
  const State& state() const { return *state_; }             // Valid only while serves().
  const OpContext& context() const { return context_; }      // Likewise.
  MdsCounters counters() const;

 private:
  void OnElected();
  void StopServing();
  void OnStateLoaded(Result<FencedStateWriter::Pairs> pairs);
  void SetServing(bool serves);
  void ExpireSessions();
  Status NotServingError();

  Loop& loop_;
  Coordinator& coordinator_;
  Metaservers* const metaservers_;
  const MdsOptions options_;
  Lifetime alive_;
  Election election_;
  bool serves_ = false, resigning_ = false;
  SteadyTime elected_{};

  // The state of the current leadership epoch.
  std::unique_ptr<State> state_;
  OpContext context_;
  // The last refresh, by file system and session.
  std::map<std::pair<uint32_t, uint64_t>, SteadyTime> last_refresh_;
  std::map<std::pair<uint32_t, uint64_t>, proto::ListMountReportsResponse::Entry> reports_;  // Likewise.
  std::unique_ptr<FencedStateWriter> writer_;
  std::unique_ptr<CopysetProvisioner> provisioner_;
  std::unique_ptr<HeartbeatHandler> heartbeat_handler_;
  MdsCounters counters_;
};

}  // namespace curvefs::mds
