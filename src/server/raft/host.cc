#include "server/raft/host.h"

#include <utility>

#include "common/base/format.h"
#include "server/raft/driver.h"
#include "server/raft/recovery.h"

namespace curvefs::raft {

Host::Host(GroupOptions options, Engine& engine, LogStore& log, Transport& transport, LogSyncer& syncer)
    : context_(options, engine, log, transport), syncer_(syncer) {}

Host::~Host() {
  *alive_ = false;
  for (const auto& [group, driver] : drivers_) context_.engine.RemoveGroup(group);
}

Result<Group*> Host::Create(GroupId group, ReplicaId self, StateMachine& machine) {
  return Add(group, self, machine, /*create=*/true);
}

Result<Group*> Host::Open(GroupId group, ReplicaId self, StateMachine& machine) {
  return Add(group, self, machine, /*create=*/false);
}

Result<Group*> Host::Add(GroupId group, ReplicaId self, StateMachine& machine, bool create) {
  if (drivers_.contains(group))
    return Fail(Code::kExists, fmt::format("Raft group {} is already open", group));
  ASSIGN_OR_RETURN(const EngineGroup start, RecoverReplica(context_, group, self, machine, create));
  std::unique_ptr<Driver>& driver = drivers_[group];
  driver = std::make_unique<Driver>(context_, group, start, machine, [this] { Pump(); });
  return driver.get();
}

Driver* Host::FindDriver(GroupId group) {
  auto it = drivers_.find(group);
  return it == drivers_.end() ? nullptr : it->second.get();
}

Group* Host::Find(GroupId group) {
  return FindDriver(group);
}

void Host::Close(GroupId group) {
  auto it = drivers_.find(group);
  if (it == drivers_.end()) return;
  it->second->Close();
  drivers_.erase(it);
}

Status Host::Destroy(GroupId group) {
  Close(group);
  return context_.log.Remove(group);
}

void Host::Stop(GroupId group, Status why) {
  if (Driver* driver = FindDriver(group); driver && !driver->stopped()) driver->Stop(std::move(why));
}

void Host::Tick(const std::function<bool(GroupId)>& waits) {
  for (auto& [group, driver] : drivers_) {
    if (!waits || !waits(group)) driver->Tick();
  }
}

void Host::Receive(Message message) {
  if (Driver* driver = FindDriver(message.group)) driver->Receive(std::move(message));
}

void Host::Receive(CheckpointChunk chunk) {
  if (Driver* driver = FindDriver(chunk.group)) driver->Receive(std::move(chunk));
}

void Host::Receive(CheckpointReply reply) {
  if (Driver* driver = FindDriver(reply.group)) driver->Receive(std::move(reply));
}

void Host::ReportUnreachable(GroupId group, ReplicaId peer) {
  if (Driver* driver = FindDriver(group)) driver->OnUnreachable(peer);
}

void Host::Pump() {
  if (pumping_) return;  // Called from a callback. The outer call continues until no work is left.
  pumping_ = true;
  for (bool more = true; more;) {
    more = false;
    for (auto& call : context_.DrainDeferred()) {
      call();
      more = true;
    }
    for (GroupId group : context_.DrainReaders()) {
      if (Driver* driver = FindDriver(group)) driver->ProcessReads();
      more = true;
    }
    // Handles issued from here on belong to inputs that this run does not see.
    const Handle watermark = context_.next_handle();
    more |= context_.engine.Run([&](GroupId group, Output& out) {
      if (Driver* driver = FindDriver(group)) driver->OnOutput(out, watermark);
    });
    runs_ += more;
  }
  pumping_ = false;
  StartSync();
}

// Group commit: one sync serves all waiting groups. Requests that arrive while it runs wait for the next one.
void Host::StartSync() {
  if (!context_.CanStartSync()) return;
  ++syncs_;
  syncer_.Sync([this, alive = alive_, requests = context_.BeginSync()](Status s) {
    if (!*alive) return;
    context_.EndSync();
    for (auto [group, ticket] : requests) {
      if (Driver* driver = FindDriver(group)) driver->OnSynced(s, ticket);
    }
    Pump();
    StartSync();
  });
}

}  // namespace curvefs::raft
