// Caller makes blocking RPCs to the copysets of a simulated cluster, from a fiber. Like
// client::CopysetClient, it finds the leader, numbers mutations within a session, retries them, and
// eventually gives up. While faults are enabled, it occasionally pauses or crashes before a call.
#pragma once

#include <functional>
#include <map>
#include <string>

#include "common/base/format.h"
#include "meta/proto/meta_wire.h"
#include "server/metaserver/handlers/handlers.h"
#include "test/sim/cluster.h"
#include "test/support/fiber.h"

namespace curvefs::sim {

class Caller {
 public:
  // `body` starts when the world next runs. The world must not run after the Caller is destroyed.
  Caller(Cluster& cluster, std::function<void()> body);
  ~Caller() { ending_ = dead_ = true; }
  bool finished() const { return fiber_.finished(); }

  // ---- These functions may be called only from `body`.

  // Executes a request on a replica. It may run several times, and even after the call has returned.
  using Serve = std::function<void(const metaserver::MetaTarget&, const proto::RequestHeader&,
                                   metaserver::ReplyCallback)>;
  // Returns the encoded reply. kUnavailable means that nothing was sent, and kIo that the result is unknown.
  Result<std::string> Call(PartitionId partition, bool mutates, const Serve& serve, meta::LockedBy* by);
  // Calls the real handler of a MetaServerService method.
  template <typename Request, typename Response = proto::CloseSessionResponse>
  Status Call(PartitionId partition, std::string_view name, const Request& request,
              meta::LockedBy* by = nullptr, Response* response = nullptr) {
    const metaserver::MetaMethod& method = *metaserver::FindMetaMethod(name);
    cluster_.world.Trace(fmt::format("{} at partition {}", name, partition));
    ASSIGN_OR_RETURN(const std::string bytes, Call(partition, method.mutates, Handler(method, request), by));
    CURVEFS_CHECK(response == nullptr || response->ParseFromString(bytes));
    return {};
  }
  // The term of the replica that last replied for this partition.
  Term term(PartitionId partition) { return sessions_[cluster_.routes.at(partition)].term; }
  void Wait(Time time);
  // Replaces a crashed client with a new one. Returns false if `body` must return.
  bool RestartIfCrashed();

 private:
  struct Session {
    uint64_t id = 0, sequence = 0;
    size_t machine = 0;  // The target of the next attempt.
    Term term = 0;
  };
  struct Reply {
    std::string bytes;
    proto::ResponseHeader header;
  };

  template <typename Request>
  static Serve Handler(const metaserver::MetaMethod& method, Request request) {
    return [&method, request](const auto& target, const auto& header, auto send_reply) mutable {
      *request.mutable_header() = header;
      method.run(target, request.SerializeAsString(), std::move(send_reply));
    };
  }
  Status Open(GroupId group);
  // Retries until a leader replies. Sets `*unknown` if an attempt timed out.
  Result<Reply> CallLeader(GroupId group, proto::RequestHeader header, const Serve& serve, bool* unknown);
  Reply Attempt(GroupId group, size_t machine, const proto::RequestHeader& header, const Serve& serve);
  void Wake(uint64_t wait);

  Cluster& cluster_;
  std::map<GroupId, Session> sessions_;
  bool dead_ = false, ending_ = false;
  uint64_t wait_ = 0;  // The number of completed waits, which identifies the current one.
  std::string reply_;
  test::Fiber fiber_;  // Declared last, because its destructor finishes `body`.
};

}  // namespace curvefs::sim
