#include "test/sim/client/network.h"

#include <algorithm>
#include <deque>
#include <map>
#include <optional>
#include <utility>

#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/handlers.h"
#include "test/sim/copyset_machine.h"

namespace curvefs::sim {
namespace {

constexpr uint16_t kFirstPort = 7000;

net::Address AddressOfMachine(size_t machine) {
  return {"metaserver", static_cast<uint16_t>(kFirstPort + machine)};
}

}  // namespace

// The client's end of a series of links to one machine. Its own thread runs the callbacks.
class ClientNetwork::Connection final : public client::ServerConnection {
 public:
  Connection(ClientNetwork& network, Process& process, size_t machine, net::Client::Events events)
      : network_(network), process_(process), machine_(machine), events_(std::move(events)) {}
  ~Connection() override;

  Result<std::string> Call(net::FrameType type, std::string bytes, Duration timeout) override;
  void Notify(net::FrameType type, std::string bytes) override;

  // The link calls these from outside the process.
  void OnReply(uint64_t call, std::string bytes) {
    Post([this, call, bytes = std::move(bytes)] { Complete(call, bytes); });
  }
  void OnPush(net::FrameType type, std::string bytes) {
    Post([this, type, bytes = std::move(bytes)] { events_.push(type, bytes); });
  }
  void OnBroken() {
    Post([this] {
      const Status why(Code::kTimedOut, "the connection was lost");
      events_.down(why);
      link_.reset();
      for (const auto& [call, reply] : calls_) Complete(call, Fail(why));
    });
  }

 private:
  void Post(std::function<void()> work) {
    inbox_.push_back(std::move(work));
    process_.Notify(&inbox_);
  }
  void Complete(uint64_t call, Result<std::string> reply) {
    const auto found = calls_.find(call);
    if (found == calls_.end() || found->second) return;
    found->second = std::move(reply);
    process_.Notify(&found->second);
  }
  void RunReader() {
    while (!closing_) {
      if (inbox_.empty()) {
        process_.Wait(&inbox_, SteadyTime::max());
        continue;
      }
      inbox_.front()();
      inbox_.pop_front();
    }
  }

  ClientNetwork& network_;
  Process& process_;
  const size_t machine_;
  const net::Client::Events events_;
  std::shared_ptr<Link> link_;
  std::deque<std::function<void()>> inbox_;
  std::map<uint64_t, std::optional<Result<std::string>>> calls_;  // Those in progress, by number.
  uint64_t last_call_ = 0;
  bool closing_ = false;
  Thread reader_{[this] { RunReader(); }};
};

// One TCP connection.
class ClientNetwork::Link final : public metaserver::ClientLink, public std::enable_shared_from_this<Link> {
 public:
  Link(ClientNetwork& network, Connection& client, const Process& process, size_t server)
      : network_(network),
        client_(&client),
        process_(process),
        server_(server),
        number_(++network.links_opened_),
        random_(network.world_.random().Next()) {}

  uint64_t number() const override { return number_; }
  void Send(uint16_t type, std::string bytes) override {
    if (broken_ || (network_.granting_ && SuppressRecall(bytes))) return;
    ToClient([type, bytes = std::move(bytes)](Connection& client) { client.OnPush(type, bytes); });
  }

  // `call` is 0 if the client ignores the reply.
  void SendRequest(net::FrameType type, std::string bytes, uint64_t call) {
    if (random_.Percent(network_.options_.lost_request_percent)) Break();
    if (!carries_messages()) return;
    network_.world_.At(NextDelay(&last_at_server_), [self = shared_from_this(), type, bytes, call] {
      self->network_.Serve(self, type, bytes, call);
    });
  }
  void SendReply(net::FrameType type, uint64_t call, std::string bytes) {
    if (broken_ || call == 0) return;
    if (random_.Percent(network_.options_.lost_reply_percent)) {
      proto::ApplyOperationsResponse response;
      network_.lost_batch_replies_ += type == std::to_underlying(proto::MetaCall::kApplyOperations) &&
                                      response.ParseFromString(bytes) &&
                                      response.header().status() == proto::OK;
      return Break();
    }
    ToClient([call, bytes = std::move(bytes)](Connection& client) { client.OnReply(call, bytes); });
  }

  void Break() {
    if (std::exchange(broken_, true)) return;
    network_.world_.Trace(fmt::format("connection {} breaks", number_));
    const Time delay = NextDelay(&last_at_client_) + random_.Below(20 * kMillisecond);
    network_.world_.At(delay, [self = shared_from_this()] {
      if (self->client_ != nullptr) self->client_->OnBroken();
    });
  }
  void DetachClient() {
    client_ = nullptr;
    broken_ = true;
  }

  bool broken() const { return broken_; }
  const Process& process() const { return process_; }
  size_t server() const { return server_; }

 private:
  bool carries_messages() const { return !broken_ && !network_.isolated_.contains(&process_); }

  // Returns a delay that keeps the message behind the previous one in its direction.
  Time NextDelay(Time* last_arrival) {
    const Time now = network_.world_.now();
    const Time limit = random_.Percent(network_.options_.slow_percent) ? 30 * kMillisecond : kMillisecond;
    *last_arrival = std::max(*last_arrival, now + random_.Between(100, limit));
    return *last_arrival - now;
  }
  void ToClient(std::function<void(Connection&)> arrive) {
    if (!carries_messages()) return;
    network_.world_.At(NextDelay(&last_at_client_), [self = shared_from_this(), arrive = std::move(arrive)] {
      if (self->client_ != nullptr) arrive(*self->client_);
    });
  }
  // See Options::grants_keep_read_leases.
  bool SuppressRecall(const std::string& bytes) {
    proto::LeaseRecall recall;
    if (!network_.options_.grants_keep_read_leases || !recall.ParseFromString(bytes) || recall.number() == 0)
      return false;
    network_.world_.At(0, [&world = network_.world_, server = server_, recall] {
      if (Machine* machine = world.state(world.group(0), server))
        machine->copyset()->read_leases().AcknowledgeRecall(recall.session_id(), recall.number());
    });
    return true;
  }

  ClientNetwork& network_;
  Connection* client_;
  const Process& process_;
  const size_t server_;
  const uint64_t number_;
  // The leader recalls leases in the order of a hash table, so links must not share a generator.
  Random random_;
  Time last_at_server_ = 0, last_at_client_ = 0;
  bool broken_ = false;
};

ClientNetwork::Connection::~Connection() {
  closing_ = true;
  process_.Notify(&inbox_);
  reader_.Join();
  if (link_) link_->DetachClient();
}

Result<std::string> ClientNetwork::Connection::Call(net::FrameType type, std::string bytes,
                                                    Duration timeout) {
  if (!link_) {
    if (!network_.world_.up(machine_) || network_.isolated_.contains(&process_)) {
      SleepFor(std::chrono::milliseconds(1));
      return Fail(Code::kUnavailable, "failed to connect");
    }
    link_ = network_.links_.emplace_back(std::make_shared<Link>(network_, *this, process_, machine_));
  }
  const uint64_t call = ++last_call_;
  const auto& reply = calls_[call];
  link_->SendRequest(type, std::move(bytes), call);
  const SteadyTime deadline = process_.clock().Steady() + timeout;
  while (!reply && process_.Wait(&reply, deadline)) continue;
  return calls_.extract(call).mapped().value_or(Fail(Code::kTimedOut, "the metaserver did not reply"));
}

void ClientNetwork::Connection::Notify(net::FrameType type, std::string bytes) {
  if (link_) link_->SendRequest(type, std::move(bytes), 0);
}

ClientNetwork::ClientNetwork(World& world, Options options) : world_(world), options_(options) {}

std::vector<net::Address> ClientNetwork::addresses() const {
  std::vector<net::Address> all;
  for (size_t i = 0; i < world_.options().machines; ++i) all.push_back(AddressOfMachine(i));
  return all;
}

client::Connector ClientNetwork::ConnectorFor(Process& process) {
  return [this, &process](const net::Address& address, net::Client::Events events) {
    const auto machine = static_cast<size_t>(address.port - kFirstPort);
    return std::make_unique<Connection>(*this, process, machine, std::move(events));
  };
}

void ClientNetwork::SetIsolated(Process& process, bool isolated) {
  if (isolated) return static_cast<void>(isolated_.insert(&process));
  isolated_.erase(&process);
  BreakLinksOf(process);  // They have lost messages.
}

void ClientNetwork::Disconnect(Process& process) {
  isolated_.insert(&process);
  BreakLinksOf(process);
}

void ClientNetwork::BreakLinksOf(const Process& process) {
  for (const auto& link : links_) {
    if (&link->process() == &process) link->Break();
  }
}

void ClientNetwork::Tick() {
  for (const auto& link : links_) {
    if (!world_.up(link->server())) link->Break();
  }
  std::erase_if(links_, [](const auto& link) { return link->broken(); });
}

void ClientNetwork::Serve(const std::shared_ptr<Link>& link, net::FrameType type, const std::string& request,
                          uint64_t call) {
  const GroupId group = world_.group(0);
  const size_t server = link->server();
  if (!world_.up(server)) return link->Break();
  const metaserver::MetaMethod& method = *metaserver::FindMetaMethod(type);
  world_.Trace(fmt::format("machine {} serves {} on connection {}", server, method.name, link->number()));
  const auto address_of = [this, group](ReplicaId replica) {
    for (size_t i = 0; i < world_.options().machines; ++i) {
      if (world_.replica_on(group, i) == replica) return AddressOfMachine(i).ToString();
    }
    return std::string();
  };
  const metaserver::MetaTarget target{.copyset = world_.state(group, server)->copyset(),
                                      .group = world_.replica(group, server),
                                      .fs = kFs.fs,
                                      .address_of = address_of,
                                      .link = link};
  granting_ = type == std::to_underlying(proto::MetaCall::kAcquireDelegation);
  method.run(target, request,
             [link, type, call](std::string reply) { link->SendReply(type, call, std::move(reply)); });
  granting_ = false;
  world_.Pump(server);
}

}  // namespace curvefs::sim
