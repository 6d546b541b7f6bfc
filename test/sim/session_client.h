// SessionClient is a correct client of a simulated copyset. It has one request in flight, numbered within its
// session, and retries it at any replica until it gets a reply. Occasionally it sends a duplicate after that.
//
// It checks that each request is executed once and always gets the same reply, and it records its writes in
// the world's history.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "test/sim/world.h"

namespace curvefs::sim {

class SessionClient {
 public:
  // `number` identifies the client, and `keys` is the number of registers that it writes.
  SessionClient(World& world, GroupId group, size_t number, size_t keys)
      : world_(world), group_(group), number_(number), keys_(keys) {}

  void Start() { StartNextRequest(); }
  // Stops after the request that is in flight.
  void Stop() { running_ = false; }
  bool idle() const { return !busy_; }
  // The number of fenced sessions and of retries.
  uint64_t fenced() const { return fenced_; }
  uint64_t repeated() const { return repeated_; }

 private:
  enum class Kind : uint8_t { kWrite, kCreate, kRemove };  // The last two fail when clients conflict.
  struct Request {
    Kind kind = Kind::kWrite;
    uint64_t session = 0, sequence = 0, key = 0, value = 0;
    bool Is(const Request& other) const { return session == other.session && sequence == other.sequence; }
  };

  void StartNextRequest();
  void OpenSession();
  void SendWithRetries();
  void Send();
  void OnReply(const Request& request, const Result<std::string>& reply);
  void OnFenced();
  metaserver::ReplicatedCopyset* PickReplica(size_t* machine);
  static Result<std::string> Evaluate(meta::Txn& txn, const Request& request);

  World& world_;
  const GroupId group_;
  const size_t number_, keys_;
  bool running_ = true, busy_ = false;
  uint64_t session_ = 0;   // 0 if there is none.
  uint64_t attempts_ = 0;  // Incrementing it cancels the pending retry.
  uint64_t fenced_ = 0, repeated_ = 0;
  Request request_;       // The current or most recent request.
  size_t operation_ = 0;  // Its position in the history, if it is a write.
  std::optional<Result<std::string>> reply_;
};

}  // namespace curvefs::sim
