#include "test/sim/caller.h"

#include "test/sim/copyset_machine.h"

namespace curvefs::sim {
namespace {

constexpr Time kAttemptLimit = 150 * kMillisecond;  // less than a message may be late
constexpr Time kCallLimit = 3 * kSecond;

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

Caller::Caller(Cluster& cluster, std::function<void()> life) : cluster_(cluster), fiber_(std::move(life)) {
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

bool Caller::Revive() {
  if (ending_) return false;
  if (std::exchange(dead_, false)) {
    ++cluster_.tally["clients died"];
    sessions_.clear();
  }
  return true;
}

Result<std::string> Caller::Call(PartitionId partition, bool changes, const Serve& serve,
                                 meta::LockedBy* by) {
  if (Random& random = cluster_.world.random(); cluster_.troubles && changes && !dead_) {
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
    if (changes) header.set_sequence(++session.sequence);
    bool unknown = false;
    ASSIGN_OR_RETURN(Reply reply, Ask(group, header, serve, &unknown));
    const bool put_off = reply.header.status() == proto::LOCKED || reply.header.status() == proto::ELSEWHERE;
    if (changes && unknown && put_off) {
      header.set_withdraw(true);
      ASSIGN_OR_RETURN(const Reply last, Ask(group, header, serve, &unknown));
      ++cluster_.tally[last.header.status() == proto::WOULD_BLOCK ? "changes withdrawn"
                                                                  : "changes done before their withdrawal"];
      if (last.header.status() != proto::WOULD_BLOCK) reply = last;
    }
    const Status s = StatusOf(reply.header);
    cluster_.tally["changes sent again"] += changes && unknown;
    if (s.ok()) return reply.bytes;
    if (s.code() == Code::kLocked && by != nullptr) *by = FromWire(reply.header.locked_by());
    if (s.code() != Code::kFenced) return Fail(s);
    ++cluster_.tally["sessions fenced"];
    session.id = session.sequence = 0;
    if (unknown) return Fail(Code::kIo);
  }
}

Status Caller::Open(GroupId group) {
  const Serve open = Handler(*metaserver::FindMetaMethod("OpenSession"), proto::OpenSessionRequest());
  bool unknown = false;
  ASSIGN_OR_RETURN(const Reply reply, Ask(group, {}, open, &unknown));
  proto::OpenSessionResponse opened;
  CURVEFS_CHECK(opened.ParseFromString(reply.bytes));
  sessions_[group].id = opened.session_id();
  return StatusOf(reply.header);
}

Result<Caller::Reply> Caller::Ask(GroupId group, proto::RequestHeader header, const Serve& serve,
                                  bool* unknown) {
  World& world = cluster_.world;
  Session& session = sessions_[group];
  header.set_fs_id(kFs.fs.value);
  header.set_copyset_id(group.value);
  for (const Time end = world.now() + kCallLimit; world.now() < end && !dead_; Wait(20 * kMillisecond)) {
    Reply reply = Attempt(group, session.machine, header, serve);
    const Code code = StatusOf(reply.header).code();
    if (code != Code::kNotLeader && !IsNoReply(code)) return reply;
    *unknown |= code == Code::kTimedOut;
    const std::string& hint = reply.header.leader().address();
    session.machine = hint.empty() ? world.random().Below(world.options().machines) : std::stoul(hint);
    if (cluster_.canary == ClusterCanary::kNewSequence && header.sequence() != 0)
      header.set_sequence(++session.sequence);
  }
  return Fail(Code::kIo);
}

// Over a connection, which doubles nothing: a request comes twice when it was sent twice. Cuts are between
// machines only, so a leader that is cut off is asked, too.
Caller::Reply Caller::Attempt(GroupId group, size_t machine, const proto::RequestHeader& header,
                              const Serve& serve) {
  World& world = cluster_.world;
  auto answer = [this, &world, group, wait = wait_](Term term, const std::string& bytes) {
    world.Transmit([=, this] {
      if (wait != wait_) return;
      answer_ = bytes;
      sessions_[group].term = term;
      Wake(wait);
    });
  };
  auto arrive = [=, &world, arrived = std::make_shared<bool>()] {
    if (std::exchange(*arrived, true)) return;
    const raft::Group* replica = world.replica(group, machine);
    if (replica == nullptr) return answer(0, EncodeFailure(Code::kUnavailable, 0, ""));
    serve(TargetAt(world, group, machine), header, std::bind_front(answer, replica->status().term));
    world.Pump(machine);
  };
  // Not with canaries, which need clients that meet often.
  if (cluster_.troubles && cluster_.canary == ClusterCanary::kNone && header.sequence() != 0 &&
      world.random().Percent(5)) {
    world.At(kAttemptLimit + world.random().Between(20, 80) * kMillisecond,
             arrive);  // just behind the next attempt
  } else {
    world.Transmit(arrive);
  }
  answer_ = EncodeFailure(Code::kTimedOut, 0, "");
  Wait(kAttemptLimit);
  proto::CloseSessionResponse any;  // has a header and nothing else
  CURVEFS_CHECK(any.ParseFromString(answer_));
  world.Trace("group " + std::to_string(group.value) + " session " + std::to_string(header.session_id()) +
              " request " + std::to_string(header.sequence()) + " at " + std::to_string(machine) + ": " +
              StatusOf(any.header()).ToString());
  return {answer_, any.header()};
}

}  // namespace curvefs::sim
