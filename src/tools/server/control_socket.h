// The Unix socket DIR/control, through which commands reach a supervisor. Each
// connection carries one request and one reply, each a line of JSON. There is no authentication, because only
// its owner can access DIR.
#pragma once

#include <functional>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::server {

// The listening end. Not thread-safe.
class ControlSocket {
 public:
  using Json = nlohmann::ordered_json;

  // Replaces an existing socket, so the caller must hold a lock that excludes other listeners.
  static Result<std::unique_ptr<ControlSocket>> Listen(const std::string& dir);
  ~ControlSocket();

  int fd() const { return fd_; }  // Becomes readable when a client connects.
  // Accepts one connection and passes its request to `handler`. If the handler returns nullopt, the client
  // waits for ReplyToWaiters.
  void Serve(const std::function<std::optional<Json>(const Json&)>& handler);
  void ReplyToWaiters(const Json& reply);
  // Closes and removes the socket, as the destructor does. Clients that are waiting stay connected.
  void StopListening();

 private:
  ControlSocket(std::string dir, int fd) : dir_(std::move(dir)), fd_(fd) {}
  const std::string dir_;
  int fd_;  // -1 after StopListening.
  std::vector<int> waiting_;
};

// Sends a request and waits for the reply. Returns kNotFound if no supervisor is listening.
Result<nlohmann::ordered_json> SendControlRequest(const std::string& dir,
                                                  const nlohmann::ordered_json& request);

}  // namespace curvefs::server
