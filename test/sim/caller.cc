#include "test/sim/caller.h"

#include "test/sim/copyset_machine.h"

namespace curvefs::sim {
namespace {

constexpr Time kAttemptTimeout = 150 * kMillisecond;  // Shorter than the longest message delay.
constexpr Time kCallTimeout = 3 * kSecond;

// The address of a replica is the number of its machine.
metaserver::MetaTarget TargetAt(World& world, GroupId group, size_t machine) {
  auto address_of = [&world, group](ReplicaId replica) {
    for (size_t i = 0; i < world.options().machines; ++i) {
      if (world.replica_on(group, i) == replica) return std::to_string(i);
    }
    return std::string();
  };
  return {.copyset = world.state(group, machine)->copyset(),
          .group = world.replica(group, machine),
          .fs = kFs.fs,
          .address_of = address_of};
}

}  // namespace

Caller::Caller(Cluster& cluster, std::function<void()> body) : cluster_(cluster), fiber_(std::move(body)) {
  cluster_.world.At(0, [this] { Wake(0); });
}

void Caller::Wait(Time time) {
  cluster_.world.At(time, [this, wait = wait_] { Wake(wait); });
  fiber_.Yield();
}

void Caller::Wake(uint64_t wait) {
  if (wait != wait_) return;
  ++wait_;
  fiber_.Resume();
}

bool Caller::RestartIfCrashed() {
  if (ending_) return false;
  if (std::exchange(dead_, false)) {
    ++cluster_.counts["clients died"];
    sessions_.clear();
  }
  return true;
}

Result<std::string> Caller::Call(PartitionId partition, bool mutates, const Serve& serve,
                                 meta::LockedBy* by) {
  if (Random& random = cluster_.world.random(); cluster_.faults_enabled && mutates && !dead_) {
    if (random.Percent(0.3)) Wait(random.Between(kSecond, 3 * kSecond));
    dead_ |= random.Percent(0.5);
  }
  if (dead_) return Fail(Code::kUnavailable);
  const GroupId group = cluster_.routes.at(partition);
  for (Session& session = sessions_[group];;) {
    if (session.id == 0 && !Open(group).ok()) return Fail(Code::kUnavailable);
    proto::RequestHeader header;
    header.set_partition_id(partition.value);
    header.set_session_id(session.id);
    header.set_acknowledged(session.sequence + 1);
    if (mutates) header.set_sequence(++session.sequence);
    bool unknown = false;
    ASSIGN_OR_RETURN(Reply reply, CallLeader(group, header, serve, &unknown));
    const bool deferred =
        reply.header.status() == proto::LOCKED || reply.header.status() == proto::WRONG_PARTITION;
    if (mutates && unknown && deferred) {
      header.set_withdraw(true);
      ASSIGN_OR_RETURN(const Reply last, CallLeader(group, header, serve, &unknown));
      ++cluster_.counts[last.header.status() == proto::WOULD_BLOCK ? "mutations withdrawn"
                                                                   : "mutations done before withdrawal"];
      if (last.header.status() != proto::WOULD_BLOCK) reply = last;
    }
    const Status s = StatusOf(reply.header);
    cluster_.counts["mutations retried"] += mutates && unknown;
    if (s.ok()) return reply.bytes;
    if (s.code() == Code::kLocked && by != nullptr) *by = FromWire(reply.header.locked_by());
    if (s.code() != Code::kFenced) return Fail(s);
    ++cluster_.counts["sessions fenced"];
    session.id = session.sequence = 0;
    if (unknown) return Fail(Code::kIo);
  }
}

Status Caller::Open(GroupId group) {
  const Serve open = Handler(*metaserver::FindMetaMethod("OpenSession"), proto::OpenSessionRequest());
  bool unknown = false;
  ASSIGN_OR_RETURN(const Reply reply, CallLeader(group, {}, open, &unknown));
  proto::OpenSessionResponse opened;
  CURVEFS_CHECK(opened.ParseFromString(reply.bytes));
  sessions_[group].id = opened.session_id();
  return StatusOf(reply.header);
}

Result<Caller::Reply> Caller::CallLeader(GroupId group, proto::RequestHeader header, const Serve& serve,
                                         bool* unknown) {
  World& world = cluster_.world;
  Session& session = sessions_[group];
  header.set_fs_id(kFs.fs.value);
  header.set_copyset_id(group.value);
  for (const Time end = world.now() + kCallTimeout; world.now() < end && !dead_; Wait(20 * kMillisecond)) {
    Reply reply = Attempt(group, session.machine, header, serve);
    const Code code = StatusOf(reply.header).code();
    if (code != Code::kNotLeader && !IsNoReply(code)) return reply;
    *unknown |= code == Code::kTimedOut;
    const std::string& hint = reply.header.leader().address();
    session.machine = hint.empty() ? world.random().Below(world.options().machines) : std::stoul(hint);
    if (cluster_.bug == ClusterBug::kNewSequence && header.sequence() != 0)
      header.set_sequence(++session.sequence);
  }
  return Fail(Code::kIo);
}

// Models a TCP connection, so the network never duplicates a request. Partitions separate only machines from
// each other, so clients can still reach an isolated leader.
Caller::Reply Caller::Attempt(GroupId group, size_t machine, const proto::RequestHeader& header,
                              const Serve& serve) {
  World& world = cluster_.world;
  auto send_reply = [this, &world, group, wait = wait_](Term term, const std::string& bytes) {
    world.Transmit([=, this] {
      if (wait != wait_) return;
      reply_ = bytes;
      sessions_[group].term = term;
      Wake(wait);
    });
  };
  auto arrive = [=, &world, arrived = std::make_shared<bool>()] {
    if (std::exchange(*arrived, true)) return;
    const raft::Group* replica = world.replica(group, machine);
    if (replica == nullptr) return send_reply(0, EncodeFailure(Code::kUnavailable, 0, ""));
    serve(TargetAt(world, group, machine), header, std::bind_front(send_reply, replica->status().term));
    world.Pump(machine);
  };
  // Delay some mutations until just after their retry. Runs with an injected bug skip this, because they need
  // frequent conflicts.
  if (cluster_.faults_enabled && cluster_.bug == ClusterBug::kNone && header.sequence() != 0 &&
      world.random().Percent(5)) {
    world.At(kAttemptTimeout + world.random().Between(20, 80) * kMillisecond, arrive);
  } else {
    world.Transmit(arrive);
  }
  reply_ = EncodeFailure(Code::kTimedOut, 0, "");
  Wait(kAttemptTimeout);
  proto::CloseSessionResponse any;  // Any reply parses as this type, which has only a header.
  CURVEFS_CHECK(any.ParseFromString(reply_));
  world.Trace(fmt::format("group {} session {} request {} at {}: {}", group, header.session_id(),
                          header.sequence(), machine, StatusOf(any.header())));
  return {reply_, any.header()};
}

}  // namespace curvefs::sim
