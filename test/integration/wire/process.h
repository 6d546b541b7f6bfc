// Process simulates a metaserver process with a thread. It has an event loop, an engine, a log on a simulated
// disk, a host whose groups replicate RegisterMachines, and a real NetTransport.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <thread>

#include "common/net/listener.h"
#include "server/raft/host.h"
#include "server/raft/net_transport.h"
#include "test/integration/raft/machine.h"
#include "test/support/sim_disk.h"

namespace curvefs::test {

using raft::GroupId;
using raft::Index;
using raft::ProcessId;
using raft::ReplicaId;

struct ProcessOptions {
  size_t processes = 3;  // Every group has a replica on each process.
  size_t groups = 1;
  Duration tick = std::chrono::milliseconds(100);
  raft::GroupOptions raft;
  raft::NetTransportOptions wire;
};

class Process final : public raft::NetTransport::Receiver, public raft::LogSyncer {
 public:
  // Recovers from `disk`, which must outlive the process. A restarted process passes its previous port.
  Process(ProcessId id, const ProcessOptions& options, SimDisk& disk, uint16_t port = 0);
  ~Process() override;  // Stops abruptly, without notifying the peers.

  const net::Address& address() const { return listener_->address(); }
  void AddPeer(ProcessId other, const net::Address& address) { transport_->SetPeer(other, address); }
  void Run();  // Starts the thread.

  // Runs `call` on the loop and waits for it.
  void On(const std::function<void()>& call);
  // Returns the number of groups that this process leads.
  size_t Leads();
  // Returns the index of the committed write, or 0 on any failure.
  Index Write(GroupId group, uint64_t key, uint64_t value);
  // Performs a linearizable read. Fails if this process is not the leader.
  Result<uint64_t> Read(GroupId group, uint64_t key);
  Index Applied(GroupId group);
  std::string Dump(GroupId group);
  raft::NetTransport& transport() { return *transport_; }
  uint64_t rounds() const { return rounds_; }
  uint64_t runs();  // See raft::Host::runs.

  static ReplicaId ReplicaOf(ProcessId process, GroupId group) {
    return ReplicaId(group.value * 10 + process);
  }

  // ---- raft::NetTransport::Receiver, raft::LogSyncer
  Loop* LoopOf(GroupId) override { return &loop_; }
  void Receive(raft::Message message) override { host_->Receive(std::move(message)); }
  void Receive(raft::CheckpointChunk chunk) override { host_->Receive(std::move(chunk)); }
  void Receive(raft::CheckpointReply reply) override { host_->Receive(reply); }
  void OnUnreachable(GroupId group, ReplicaId replica) override { host_->ReportUnreachable(group, replica); }
  void Sync(std::function<void(Status)> done) override;

 private:
  void OpenGroup(GroupId group, bool create);
  void Tick();

  const ProcessId id_;
  const ProcessOptions options_;
  SimDisk& disk_;
  net::AsioLoop loop_;
  std::unique_ptr<raft::LogStore> log_;
  std::unique_ptr<raft::Engine> engine_;
  std::unique_ptr<raft::NetTransport> transport_;
  std::unique_ptr<net::Listener> listener_;
  std::map<GroupId, std::unique_ptr<sim::RegisterMachine>> machines_;
  std::unique_ptr<raft::Host> host_;
  std::atomic<uint64_t> rounds_ = 0;
  std::atomic<bool> running_ = false;
  std::atomic<bool> ended_ = false;
};

}  // namespace curvefs::test
