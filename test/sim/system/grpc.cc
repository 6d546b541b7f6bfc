#include "test/sim/system/grpc.h"

#include <algorithm>

#include "common/net/grpc/port.h"
#include "common/net/grpc/unary_client.h"
#include "meta/proto/meta_wire.h"
#include "server/mds/etcd/etcd_coordinator.h"
#include "server/mds/metaservers.h"
#include "test/sim/os/internal.h"

namespace curvefs::sim {
namespace {

using namespace std::chrono_literals;

struct GrpcServer {
  os::Process* process = nullptr;
  std::map<std::string, net::GrpcMethod> methods;  // By path.
  std::atomic<int> unfinished = 0;                 // Running handlers and pending replies.
  bool closed = false;
};
std::map<std::string, std::shared_ptr<GrpcServer>> grpc_servers;  // By address.

void SendMessage(const os::Machine& from, const os::Machine& to, std::function<void()> arrive) {
  if (from.Reaches(to) && !os::Chance(os::settings().broken_connections))
    os::After(os::PacketDelay(), std::move(arrive));
}

Result<std::string> CallGrpc(const std::string& address, const std::string& path, std::string request,
                             Duration timeout, const std::atomic<bool>& stopped) {
  const os::IgnoreRaces ignore;
  const os::Machine& client = os::CurrentProcess().machine;
  const std::shared_ptr<GrpcServer> server = grpc_servers[address];
  if (!server) return Fail(Code::kUnavailable, "connection refused");
  const auto result = std::make_shared<std::optional<Result<std::string>>>();
  const auto reply = [result, server, &client](const Result<std::string>& response) {
    SendMessage(server->process->machine, client, [result, response] {
      *result = response;
      os::Notify(result.get());
    });
  };
  SendMessage(client, server->process->machine, [=, &client] {
    if (!server->process->alive()) return reply(Fail(Code::kUnavailable, "connection refused"));
    server->process->Spawn([=, &client] {
      if (server->closed) return reply(Fail(Code::kUnavailable, "connection refused"));
      server->unfinished += 2;
      server->methods.at(path).handle({client.address + ":1", client.address, client.name, true}, request,
                                      [=](const std::string& response) {
                                        reply(response);
                                        --server->unfinished;
                                      });
      --server->unfinished;
    });
  });
  for (const os::Time deadline = os::DeadlineAfter(timeout); !*result;) {
    if (stopped) return Fail(Code::kInterrupted, "the call was cancelled");
    if (os::Now() >= deadline) return Fail(Code::kTimedOut, "deadline exceeded");
    os::Wait(result.get(), std::min(deadline, os::Now() + 200ms));
  }
  return **result;
}

// Moves callbacks to the loop of the process that has created this object, and drops them after its
// destruction.
class CallbackQueue {
 public:
  explicit CallbackQueue(Loop& loop) : loop_(loop) {}
  ~CallbackQueue() { *alive_ = false; }

  template <typename T>
  std::function<void(T)> Bind(std::function<void(T)> callback) {
    // Only the process may destroy the captures of the callback.
    const auto held = std::make_shared<std::function<void(T)>>(std::move(callback));
    return [held, alive = alive_, &loop = loop_, &process = os::CurrentProcess()](const T& result) {
      process.Deliver([=, &loop] {
        if (*alive) loop.Post([=] { *alive ? (*held)(result) : void(); });
      });
    };
  }

 private:
  Loop& loop_;
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

class MetaserverCommands final : public mds::Metaservers {
 public:
  MetaserverCommands(Loop& loop, Duration timeout) : callbacks_(loop), timeout_(timeout) {}

  void Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) override {
    Call(address, "CreateCopyset", request.SerializeAsString(), timeout_, done);
  }
  void Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) override {
    Call(address, "FormatCopyset", request.SerializeAsString(), timeout_, done);
  }
  void RequestHeartbeat(const std::string& address, Done done) override {
    Call(address, "RequestHeartbeat", "", timeout_, done);
  }
  void Probe(const std::string& address, uint32_t, Done done) override {
    Call(address, "ListCopysets", "", 2s, done);
  }

 private:
  void Call(const std::string& address, const std::string& method, const std::string& request,
            Duration timeout, const Done& done) {
    os::CurrentProcess().Spawn([=, finish = callbacks_.Bind(done)] {
      const auto reply =
          CallGrpc(address, "/curvefs.proto.CopysetService/" + method, request, timeout, false);
      proto::CloseSessionResponse any;  // Every response has its header in the same field.
      finish(reply && any.ParseFromString(*reply) ? StatusOf(any.header()) : Status(Code::kTimedOut));
    });
  }

  CallbackQueue callbacks_;
  const Duration timeout_;
};

class EtcdClient final : public mds::Coordinator {
 public:
  explicit EtcdClient(Loop& loop) : loop_(loop), callbacks_(loop) {}

  void List(const mds::KeyRange& range, size_t count, mds::Revision at, Duration timeout,
            Done<mds::Listing> done) override {
    const os::IgnoreRaces ignore;
    etcd_->List(range, count, at, timeout, callbacks_.Bind(done));
  }
  void Commit(mds::Transaction transaction, Duration timeout, Done<mds::CommitResult> done) override {
    const os::IgnoreRaces ignore;
    etcd_->Commit(std::move(transaction), timeout, callbacks_.Bind(done));
  }
  void Grant(Duration time, Duration timeout, Done<mds::LeaseId> done) override {
    const os::IgnoreRaces ignore;
    etcd_->Grant(time, timeout, callbacks_.Bind(done));
  }
  void KeepAlive(mds::LeaseId lease, Duration timeout, Done<Duration> done) override {
    const os::IgnoreRaces ignore;
    etcd_->KeepAlive(lease, timeout, callbacks_.Bind(done));
  }
  void Revoke(mds::LeaseId lease, Duration timeout, Done<std::monostate> done) override {
    const os::IgnoreRaces ignore;
    etcd_->Revoke(lease, timeout, callbacks_.Bind(done));
  }
  std::unique_ptr<mds::Watch> StartWatch(const mds::KeyRange& range, mds::Revision from,
                                         Events events) override {
    const os::IgnoreRaces ignore;
    auto watch = std::make_unique<QueuedWatch>(loop_);
    watch->inner = etcd_->StartWatch(range, from, watch->Bind(events));
    return watch;
  }

 private:
  struct QueuedWatch final : mds::Watch, CallbackQueue {
    using CallbackQueue::CallbackQueue;
    std::unique_ptr<mds::Watch> inner;
  };

  Loop& loop_;
  CallbackQueue callbacks_;
  const std::unique_ptr<mds::Coordinator> etcd_ = Etcd().Connect(os::CurrentProcess().machine.name);
};

struct TrueTimeLoop final : Loop, Clock {
  void After(Duration delay, Task task) override { os::After(delay, std::move(task)); }
  const Clock& clock() const override { return *this; }
  Timestamp Wall() const override { return {(os::kWallClockAtStart + os::Now()).count()}; }
  SteadyTime Steady() const override { return SteadyTime(os::Now()); }
};

mds::MemoryStore* current_etcd = nullptr;

}  // namespace

mds::MemoryStore& Etcd() {
  return *current_etcd;
}

void StartEmptyEtcd() {
  current_etcd = new mds::MemoryStore(*new TrueTimeLoop);
}

SIM_REPLACE_SYMBOL("_ZN7curvefs3mds11ConnectEtcdERNS_4LoopENS0_11EtcdOptionsE",
                   Result<std::unique_ptr<mds::Coordinator>>, connect_etcd, Loop& loop, mds::EtcdOptions) {
  return std::make_unique<EtcdClient>(loop);
}

SIM_REPLACE_SYMBOL(
    "_ZN7curvefs3mds18ConnectMetaserversERNS_4LoopE"
    "NSt6chrono8durationIlSt5ratioILl1ELl1000000000EEEERKNS_3net8TlsFilesE",
    Result<std::unique_ptr<mds::Metaservers>>, connect_metaservers, Loop& loop, Duration timeout,
    const net::TlsFiles&) {
  return std::make_unique<MetaserverCommands>(loop, timeout);
}

}  // namespace curvefs::sim

namespace curvefs::net {

struct GrpcPort::Rep {
  std::shared_ptr<sim::GrpcServer> server;
  int port = 0;
};

GrpcPort::GrpcPort(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {}

Result<std::unique_ptr<GrpcPort>> GrpcPort::Open(const GrpcPortOptions& options,
                                                 std::vector<GrpcMethod> methods) {
  ASSIGN_OR_RETURN(const Address address, ParseAddress(options.address));
  const auto server = sim::grpc_servers[options.address] =
      std::make_shared<sim::GrpcServer>(&sim::os::CurrentProcess());
  for (const GrpcMethod& method : methods) server->methods["/" + method.service + "/" + method.name] = method;
  return std::unique_ptr<GrpcPort>(new GrpcPort(std::make_unique<Rep>(server, address.port)));
}

GrpcPort::~GrpcPort() {
  rep_->server->closed = true;
  while (rep_->server->unfinished > 0) sim::os::Sleep(std::chrono::milliseconds(1));
}

int GrpcPort::port() const {
  return rep_->port;
}

void GrpcPort::SetServing(bool, const std::string&) {}

class UnaryClient::Channel {};
UnaryClient::UnaryClient(std::shared_ptr<TlsContext>, std::string, std::string) {}
UnaryClient::~UnaryClient() = default;

Result<std::string> UnaryClient::Call(const Address& server, const std::string& path,
                                      std::string_view request, Duration timeout) {
  if (stopped_) return Fail(Code::kInterrupted, "the call was cancelled");
  return sim::CallGrpc(server.ToString(), path, std::string(request), timeout, stopped_);
}

std::string DescribeGrpcFailure(std::string text, bool) {
  return text;
}

}  // namespace curvefs::net
