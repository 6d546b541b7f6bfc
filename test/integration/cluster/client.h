// A minimal metaserver client for tests and benchmarks. It finds the leader of a copyset and retries
// requests. It numbers mutations within a session, so that each takes effect exactly once.
//
// Not thread-safe; use it only on its loop.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "common/base/status.h"
#include "common/net/client.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::cluster {

struct ClientCounters {
  uint64_t calls = 0, attempts = 0, not_leader = 0, unavailable = 0, timed_out = 0;
};

class Client {
 public:
  using Done = std::function<void(Result<std::string>)>;  // Receives an encoded reply with a final status.

  Client(net::AsioLoop& loop, std::vector<net::Address> servers);

  // Sends one request to one server, without retries.
  void CallOnce(size_t server, uint16_t method, const std::string& request, Duration timeout, Done done);

  // Opens the session that Mutate needs. The caller runs the loop until `done` is called.
  void OpenSession(uint64_t copyset, std::function<void(Status)> done);

  // Mutate and Read fill in the header of `message`, and retry until the reply has a final status.
  template <typename Request>
  void Mutate(uint64_t copyset, uint16_t method, Request message, Done done) {
    Session& session = sessions_[copyset];
    proto::RequestHeader& header = *message.mutable_header();
    header.set_fs_id(1);
    header.set_copyset_id(copyset);
    header.set_session_id(session.id);
    header.set_sequence(++session.last);
    session.outstanding.insert(session.last);
    header.set_acknowledged(*session.outstanding.begin());
    Start(copyset, method, message.SerializeAsString(), session.last, std::move(done));
  }
  template <typename Request>
  void Read(uint64_t copyset, uint16_t method, Request message, Done done) {
    message.mutable_header()->set_fs_id(1);
    message.mutable_header()->set_copyset_id(copyset);
    Start(copyset, method, message.SerializeAsString(), 0, std::move(done));
  }

  size_t servers() const { return servers_.size(); }
  size_t leader(uint64_t copyset) { return leaders_[copyset]; }
  const ClientCounters& counters() const { return counters_; }

 private:
  struct Session {
    uint64_t id = 0, last = 0;
    std::set<uint64_t> outstanding;
  };
  struct Pending {
    uint64_t copyset = 0, sequence = 0;
    uint16_t method = 0;
    std::string bytes;
    Done done;
  };
  void Start(uint64_t copyset, uint16_t method, std::string bytes, uint64_t sequence, Done done);
  void Attempt(std::shared_ptr<Pending> p);
  void OnReply(const std::shared_ptr<Pending>& p, size_t asked, Result<std::string> reply);
  void Retry(const std::shared_ptr<Pending>& p, Duration pause);

  net::AsioLoop& loop_;
  std::vector<net::Address> servers_;
  std::vector<std::unique_ptr<net::Client>> clients_;
  std::map<uint64_t, size_t> leaders_;  // The presumed leader of each copyset.
  std::map<uint64_t, Session> sessions_;
  ClientCounters counters_;
};

// Return the wire number of a method. Abort if there is no method with that name.
uint16_t MetaMethodNumber(std::string_view name);
uint16_t AdminMethodNumber(std::string_view name);

}  // namespace curvefs::cluster
