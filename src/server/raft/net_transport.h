// NetTransport carries Raft messages between metaserver processes over src/common/net.
//
// One connection between each pair of processes serves all their groups. The messages that are sent to a peer
// in one round of the event loop form one frame, called a bundle, so the heartbeats of hundreds of groups
// cost one frame per tick. Checkpoints use a separate, rate-limited connection.
//
// Messages to a peer stay in order. If the peer's queue is full or there is no connection, messages are
// dropped, and Receiver::OnUnreachable reports the affected replicas.
//
//   NetTransport transport(loop, self, options);
//   transport.Start(receiver);
//   transport.SetPeer(2, {"10.0.0.2", 8200});
//   Host host(group_options, engine, log, transport, syncer);
//   // In the listener's events: {.connected = [&](net::ConnectionPtr c) { transport.Adopt(std::move(c)); }}
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/net/dialer.h"
#include "server/raft/seams.h"

namespace curvefs::raft {

using ProcessId = uint64_t;  // A metaserver id. Never 0.

struct NetTransportOptions {
  net::ConnectionOptions connection;
  std::string cluster;  // The cluster id, which is sent in the handshake.
  // Maps a replica id to the process that hosts it. If set, a peer that sends on behalf of another process's
  // replica is disconnected.
  std::function<ProcessId(ReplicaId)> process_of;
  uint64_t incarnation = 0;  // Distinguishes restarts of this process. 0 selects a random value.
  // The interval of keepalives on an idle connection. Zero disables them, and groups then never quiesce.
  Duration keepalive_interval{};
  Duration liveness_timeout{};       // IsPeerAlive is true for this long after a frame arrives.
  size_t max_peer_bytes = 32 << 20;  // Limits the messages queued for one peer.
  size_t bundle_bytes = 256 << 10;   // No further messages are added to a bundle of this size.
  uint64_t checkpoint_bytes_per_second = 64 << 20;  // For all peers together. 0 means unlimited.
  size_t max_checkpoint_bytes = 8 << 20;            // Limits the chunks queued for one peer.
  // The backoff between connection attempts.
  Duration min_pause = std::chrono::milliseconds(50), max_pause = std::chrono::seconds(1);
  // The process with the smaller id dials. The other one dials too if it is not connected after this long.
  Duration dial_grace = std::chrono::seconds(1);
  // Optional opaque state that two processes exchange; set both or neither. The result of make_info is sent
  // first on a new connection. If it has changed, it is also sent before each bundle of messages and every
  // `keepalive_interval`. An error from on_info closes the connection. Both run on the transport's loop.
  std::function<std::string(ProcessId to)> make_info;
  std::function<Status(ProcessId from, std::string_view info)> on_info;
};

struct NetTransportCounters {
  uint64_t messages_out = 0, messages_in = 0, frames_out = 0, frames_in = 0, bytes_out = 0, bytes_in = 0;
  uint64_t dropped = 0;    // Messages dropped for lack of a connection, a route or queue space.
  uint64_t malformed = 0;  // Connections closed because the peer sent invalid data.
};

class NetTransport final : public Transport {
 public:
  // Receives incoming messages and failure reports.
  class Receiver {
   public:
    virtual ~Receiver() = default;
    // Returns the loop that owns the group, or null to drop the message. Runs on the transport's loop.
    virtual Loop* LoopOf(GroupId group) = 0;
    // The remaining functions run on the loop that owns the group.
    virtual void Receive(Message message) = 0;
    virtual void Receive(CheckpointChunk chunk) = 0;
    virtual void Receive(CheckpointReply reply) = 0;
    // Messages to this replica may have been lost. Forward this to Host::ReportUnreachable.
    virtual void OnUnreachable(GroupId group, ReplicaId replica) = 0;
  };

  // The transport must be constructed, started and destroyed on `loop`, which must outlive it. Its listener
  // must run on the same loop, or use it as its first lane, and must send `self` as the sender of its Hello.
  NetTransport(net::AsioLoop& loop, ProcessId self, NetTransportOptions options);
  ~NetTransport() override;
  // `receiver` must outlive the transport and all tasks that the transport has posted to its loops.
  void Start(Receiver& receiver);
  // Takes over an accepted connection with the role kPeer or kPeerCheckpoints. Call it on the loop.
  void Adopt(net::ConnectionPtr connection);
  // Implements Listener::Events::admit for those two roles. Call it on the loop.
  Status Admit(const net::Hello& theirs, net::Hello* reply);

  // ---- The remaining functions are thread-safe.

  // Sets a peer's address. If the address changes, the existing connections are closed.
  void SetPeer(ProcessId peer, net::Address address);
  // Records which process hosts a replica. Routes are also learned from incoming messages.
  void SetRoute(GroupId group, ReplicaId replica, ProcessId process);
  void RemoveRoutes(GroupId group);

  void Send(Message message) override;
  void Send(CheckpointChunk chunk) override;
  void Send(CheckpointReply reply) override;
  bool IsPeerAlive(GroupId group, ReplicaId replica) const override;

  bool connected(ProcessId peer) const;
  NetTransportCounters counters() const;

  struct Rep;  // Defined in net_transport.cc.

 private:
  std::shared_ptr<Rep> rep_;
};

}  // namespace curvefs::raft
