// Server: an RPC server. Each connection is a Session, on which the server replies to requests and can push
// messages of its own.
//
//   Server server({.request = [](Session& s, const Request& r, Reply reply) { reply(Handle(r)); }});
//   auto adopt = [&](ConnectionPtr c) { server.Adopt(c); };
//   auto listener = Listener::Open(loop, {.address = address}, {.connected = adopt});
//
// A session belongs to the loop of its connection, and its events run there. One server can have sessions on
// several loops.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "common/net/connection.h"

namespace curvefs::net {

class Session;

struct Request {
  FrameType type = 0;
  uint64_t id = 0;         // 0 for a one-way message.
  std::string_view bytes;  // Valid only during the request callback.
};

// Completes a request. Copyable. It must be called exactly once, from any thread, even for a one-way message,
// because the request counts as outstanding until then. The reply is discarded if the session has closed or
// the client has canceled the request.
class Reply {
 public:
  void operator()(Result<std::string> result) const;
  // Replies without a copy. Must be called on the session's loop.
  void SendBuffer(const BufferSlice& payload) const;
  bool wanted() const { return id_ != 0; }  // False for a one-way message.

 private:
  friend class Session;
  std::weak_ptr<Session> session_;
  HostLimit::Share request_;  // Charges the request's memory to its host until the Reply is destroyed.
  FrameType type_ = 0;
  uint64_t id_ = 0;
};

struct ServerEvents {
  std::function<void(Session&)> opened;
  // A request has arrived. The handler may store the Reply and call it later.
  std::function<void(Session&, const Request&, Reply)> request;
  // The client no longer waits for the reply to this request.
  std::function<void(Session&, uint64_t id)> cancelled;
  std::function<void(Session&, const Status& why)> closed;
};

struct ServerOptions {
  // The server stops reading from a session that has this many outstanding requests, until half of them
  // complete.
  size_t max_outstanding = 1024;
  // Requests per second and session, with a burst of 100 ms worth. The server enforces the rate by pausing
  // reads. 0 means no limit.
  uint64_t max_rate = 0;
};

class Server {
 public:
  Server(ServerEvents events, ServerOptions options = {});
  // Closes all sessions. No other thread may be running a loop that has sessions of this server.
  ~Server();

  // Starts a session on the connection. Must be called on the connection's loop.
  void Adopt(ConnectionPtr connection);
  // Closes all sessions asynchronously, each on its own loop. Thread-safe.
  void CloseAll(Status why);
  size_t sessions() const;  // The number of open sessions. Thread-safe.

 private:
  friend class Session;
  struct Rep;
  std::shared_ptr<Rep> rep_;
};

// The server's side of one client connection. Must be used on the connection's loop.
class Session final : public std::enable_shared_from_this<Session> {
 public:
  // Sends a one-way message to the client. Errors are those of Connection::Send.
  Status Push(FrameType type, std::string bytes);
  void Close(Status why);

  uint64_t number() const { return number_; }  // Unique within the server.
  const Hello& hello() const { return connection_->peer_hello(); }
  Connection& connection() { return *connection_; }
  std::shared_ptr<void> context;  // For the application's use.

  Session(std::shared_ptr<Server::Rep> server, ConnectionPtr connection, uint64_t number);

 private:
  friend class Server;
  friend class Reply;
  void OnFrame(const Frame& frame);
  void SendReply(FrameType type, uint64_t id, Result<std::string> result);
  void MaybeResume();
  void CountRequest();

  std::shared_ptr<Server::Rep> server_;
  ConnectionPtr connection_;
  const uint64_t number_;
  size_t outstanding_ = 0;
  bool paused_ = false;
  // The token bucket for max_rate: the balance at counted_at_. Reading pauses when it drops below 1.
  double allowance_ = 0;
  SteadyTime counted_at_{};
  bool throttled_ = false;
};

}  // namespace curvefs::net
