#include "test/integration/cluster/client.h"

#include <algorithm>

#include "server/metaserver/handlers/handlers.h"
#include "server/metaserver/process/admin_calls.h"

namespace curvefs::cluster {
namespace {

constexpr Duration kPause = std::chrono::milliseconds(10);
constexpr Duration kAttemptTimeout = std::chrono::seconds(1);

// Every response has its header in the same field, so any message type can parse it.
proto::ResponseHeader HeaderOf(const std::string& bytes) {
  proto::CloseSessionResponse any;
  CURVEFS_CHECK(any.ParseFromString(bytes));
  return any.header();
}

}  // namespace

uint16_t MetaMethodNumber(std::string_view name) {
  const auto* method = metaserver::FindMetaMethod(name);
  CURVEFS_CHECK(method != nullptr);
  return method->number;
}
uint16_t AdminMethodNumber(std::string_view name) {
  for (const auto& method : metaserver::AdminMethods())
    if (method.name == name) return method.number;
  CURVEFS_CHECK(false);
  return 0;
}

Client::Client(net::AsioLoop& loop, std::vector<net::Address> servers)
    : loop_(loop), servers_(std::move(servers)) {
  for (const net::Address& address : servers_)
    clients_.push_back(
        std::make_unique<net::Client>(loop_, net::ClientOptions{.dialer = {.address = address}}));
}

void Client::CallOnce(size_t server, uint16_t method, const std::string& request, Duration timeout,
                      Done done) {
  clients_[server]->Call(method, request, timeout, std::move(done));
}

void Client::OpenSession(uint64_t copyset, std::function<void(Status)> done) {
  proto::OpenSessionRequest request;
  request.set_owner("test/integration/cluster");
  Read(copyset, MetaMethodNumber("OpenSession"), request,
       [this, copyset, done = std::move(done)](Result<std::string> bytes) {
         proto::OpenSessionResponse response;
         CURVEFS_CHECK(bytes && response.ParseFromString(*bytes));
         const Status status = StatusOf(response.header());
         if (status.ok()) sessions_[copyset] = {.id = response.session_id()};
         done(status);
       });
}

void Client::Start(uint64_t copyset, uint16_t method, std::string bytes, uint64_t sequence, Done done) {
  ++counters_.calls;
  Attempt(std::make_shared<Pending>(Pending{copyset, sequence, method, std::move(bytes), std::move(done)}));
}

void Client::Attempt(std::shared_ptr<Pending> p) {
  ++counters_.attempts;
  const size_t server = leaders_[p->copyset];
  net::Client& client = *clients_[server];
  const std::string bytes = p->bytes;
  const uint16_t method = p->method;
  client.Call(method, bytes, kAttemptTimeout, [this, p = std::move(p), server](Result<std::string> reply) {
    OnReply(p, server, std::move(reply));
  });
}

void Client::OnReply(const std::shared_ptr<Pending>& p, size_t asked, Result<std::string> reply) {
  size_t& leader = leaders_[p->copyset];
  // Another request may already have moved on from this server.
  auto try_next_server = [&] {
    if (leader == asked) leader = (asked + 1) % servers_.size();
  };
  if (!reply) {
    ++counters_.timed_out;
    try_next_server();
    return Retry(p, kPause);
  }
  const proto::ResponseHeader header = HeaderOf(*reply);
  switch (FromWire(header.status())) {
    case Code::kNotLeader: {
      ++counters_.not_leader;
      auto hint = std::ranges::find_if(
          servers_, [&](const net::Address& a) { return a.ToString() == header.leader().address(); });
      if (hint != servers_.end()) {
        leader = static_cast<size_t>(hint - servers_.begin());
        return Retry(p, leader == asked ? kPause : Duration::zero());
      }
      try_next_server();
      return Retry(p, kPause);
    }
    case Code::kUnavailable:
      ++counters_.unavailable;
      return Retry(p, kPause);
    case Code::kTimedOut:
      ++counters_.timed_out;
      return Retry(p, kPause);
    default:
      break;
  }
  if (p->sequence != 0) sessions_[p->copyset].outstanding.erase(p->sequence);
  p->done(std::move(reply));
}

void Client::Retry(const std::shared_ptr<Pending>& p, Duration pause) {
  loop_.After(pause, [this, p] { Attempt(p); });
}

}  // namespace curvefs::cluster
