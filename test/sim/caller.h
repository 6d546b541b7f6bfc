// Caller: blocking calls on the copysets of a simulated cluster, by the rules of client::CopysetClient: it
// looks for the leader, numbers changes within a session, sends them again, and gives up in the end. While
// there are troubles it stands still or dies, now and then, before a call.
#pragma once

#include <functional>
#include <map>
#include <string>

#include "metaserver/handlers/handlers.h"
#include "proto/meta_wire.h"
#include "test/sim/cluster.h"
#include "test/support/fiber.h"

namespace curvefs::sim {

class Caller {
 public:
  // `life` begins when the world runs. The world does not run any more once this is gone.
  Caller(Cluster& cluster, std::function<void()> life);
  ~Caller() { ending_ = dead_ = true; }
  bool finished() const { return fiber_.finished(); }

  // ---- From `life` alone

  // What a request does at a replica; perhaps several times, and after the call has ended.
  using Serve =
      std::function<void(const metaserver::MetaTarget&, const proto::RequestHeader&, metaserver::Answer)>;
  // The encoded response, or its failure. kUnavailable: nothing was sent. kIo: it may have been done.
  Result<std::string> Call(PartitionId partition, bool changes, const Serve& serve, meta::LockedBy* by);
  // A method of MetaServerService, by its handler.
  template <typename Request, typename Response = proto::CloseSessionResponse>
  Status Call(PartitionId partition, std::string_view name, const Request& request,
              meta::LockedBy* by = nullptr, Response* response = nullptr) {
    const metaserver::MetaMethod& method = *metaserver::FindMetaMethod(name);
    cluster_.world.Trace(std::string(name) + " at partition " + std::to_string(partition.value));
    ASSIGN_OR_RETURN(const std::string bytes, Call(partition, method.changes, Handler(method, request), by));
    CURVEFS_CHECK(response == nullptr || response->ParseFromString(bytes));
    return {};
  }
  // Of the replica that has answered last there.
  Term term(PartitionId partition) { return sessions_[cluster_.routes.at(partition)].term; }
  void Wait(Time time);
  // If it has died, another client takes its place. False: `life` is to end.
  bool Revive();

 private:
  struct Session {
    uint64_t id = 0, sequence = 0;
    size_t machine = 0;  // that is asked next
    Term term = 0;
  };
  struct Reply {
    std::string bytes;
    proto::ResponseHeader header;
  };

  template <typename Request>
  static Serve Handler(const metaserver::MetaMethod& method, Request request) {
    return [&method, request](const auto& target, const auto& header, auto answer) mutable {
      *request.mutable_header() = header;
      method.run(target, request.SerializeAsString(), std::move(answer));
    };
  }
  Status Open(GroupId group);
  // Until a leader answers. `unknown` is set if an attempt had no outcome.
  Result<Reply> Ask(GroupId group, proto::RequestHeader header, const Serve& serve, bool* unknown);
  Reply Attempt(GroupId group, size_t machine, const proto::RequestHeader& header, const Serve& serve);
  void Wake(uint64_t wait);

  Cluster& cluster_;
  std::map<GroupId, Session> sessions_;
  bool dead_ = false, ending_ = false;
  uint64_t wait_ = 0;  // counts those that have ended
  std::string answer_;
  test::Fiber fiber_;  // the last: it runs to its end while the others are there
};

}  // namespace curvefs::sim
