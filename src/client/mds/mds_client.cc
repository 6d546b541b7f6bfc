#include "client/mds/mds_client.h"

#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>
#include <pwd.h>
#include <unistd.h>

#include <algorithm>
#include <future>
#include <optional>
#include <set>
#include <utility>

#include "base/format.h"
#include "base/log.h"
#include "net/grpc/credentials.h"
#include "proto/mds.pb.h"

namespace curvefs::client {
namespace {

constexpr Duration kShortPause = std::chrono::milliseconds(50);
constexpr Duration kLongPause = std::chrono::seconds(1);
constexpr size_t kMaxServers = 32;         // Configured and hinted servers together.
constexpr int kMaxReplyBytes = 256 << 20;  // The listings of a large cluster are big.
constexpr auto kNoSuchService = static_cast<grpc::StatusCode>(12);
constexpr int kReconnectMs[] = {100, 1'000};  // The initial and the maximum backoff.

std::shared_ptr<grpc::Channel> ChannelTo(const std::string& address,
                                         const std::shared_ptr<grpc::ChannelCredentials>& credentials) {
  grpc::ChannelArguments arguments;
  arguments.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, kReconnectMs[0]);
  arguments.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, kReconnectMs[1]);
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, kReconnectMs[1]);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  arguments.SetMaxReceiveMessageSize(kMaxReplyBytes);
  return grpc::CreateCustomChannel(address, credentials, arguments);
}

std::string BytesOf(const grpc::ByteBuffer& buffer) {
  std::vector<grpc::Slice> slices;
  std::string bytes;
  if (!buffer.Dump(&slices).ok()) return bytes;
  for (const grpc::Slice& slice : slices)
    bytes.append(reinterpret_cast<const char*>(slice.begin()), slice.size());
  return bytes;
}

proto::ResponseHeader HeaderOf(const std::string& bytes) {
  proto::UmountFsResponse any;  // Every response has its header in the same field; parsing skips the rest.
  if (!any.ParseFromString(bytes)) any.mutable_header()->set_status(proto::IO);
  return any.header();
}

// Returns USER@HOST for the event log. gRPC metadata must be printable ASCII.
std::string UserAndHost() {
  char host[256] = {}, buffer[4096];
  ::gethostname(host, sizeof host - 1);
  passwd entry{}, *found = nullptr;
  ::getpwuid_r(::getuid(), &entry, buffer, sizeof buffer, &found);
  std::string text =
      fmt::format("{}@{}", found != nullptr ? found->pw_name : std::to_string(::getuid()), host);
  std::ranges::replace_if(text, [](char c) { return c <= ' ' || c > '~'; }, '?');
  return text;
}

}  // namespace

struct MdsClient::Impl {
  struct Server {
    std::string address;
    std::shared_ptr<grpc::Channel> channel;
    std::string last_error;  // The last error from this server.
  };
  Impl(std::shared_ptr<grpc::ChannelCredentials> c, bool with_tls)
      : credentials(std::move(c)), tls(with_tls) {}
  const std::shared_ptr<grpc::ChannelCredentials> credentials;
  const bool tls;
  const std::string user = UserAndHost();
  Mutex mu;  // No other mutex is acquired while this one is held.
  CondVar changed;
  bool stopped CURVEFS_GUARDED_BY(mu) = false;
  std::vector<Server> servers CURVEFS_GUARDED_BY(mu);  // Only grows, so indexes are stable.
  size_t guess CURVEFS_GUARDED_BY(mu) = 0;             // The index of the presumed leader.
  bool known CURVEFS_GUARDED_BY(mu) = false;           // `guess` has replied as the leader.
  std::set<grpc::ClientContext*> open CURVEFS_GUARDED_BY(mu);

  // Returns the server's index, adding it if necessary, or servers.size() if that is not possible.
  size_t FindOrAddServer(const std::string& text) {
    const auto address = net::ParseAddress(text);
    const MutexLock lock(mu);
    if (!address) return servers.size();
    const std::string name = address->ToString();
    const auto at = static_cast<size_t>(std::ranges::find(servers, name, &Server::address) - servers.begin());
    if (at == servers.size() && at < kMaxServers) servers.push_back({name, ChannelTo(name, credentials), ""});
    return at;
  }

  Result<std::string> CallServer(const std::shared_ptr<grpc::Channel>& channel, const std::string& method,
                                 const std::string& bytes, Duration limit) {
    grpc::ClientContext context;
    context.AddMetadata(net::kUserMetadataKey, user);
    // Use the monotonic clock, so that a wall clock step does not affect the deadline.
    context.set_deadline(
        gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), gpr_time_from_nanos(limit.count(), GPR_TIMESPAN)));
    {
      const MutexLock lock(mu);
      if (stopped) return Fail(Code::kInterrupted, "the MDS client is shutting down");
      open.insert(&context);
    }
    const grpc::Slice slice(bytes);
    const grpc::ByteBuffer request(&slice, 1);
    grpc::ByteBuffer response;
    std::promise<grpc::Status> done;
    grpc::GenericStub stub(channel);
    stub.UnaryCall(&context, method, {}, &request, &response,
                   [&done](grpc::Status s) { done.set_value(std::move(s)); });
    const grpc::Status status = done.get_future().get();
    {
      const MutexLock lock(mu);
      open.erase(&context);
    }
    if (status.ok()) return BytesOf(response);
    switch (status.error_code()) {
      case grpc::StatusCode::DEADLINE_EXCEEDED:
        return Fail(Code::kTimedOut, "request timed out");
      case kNoSuchService:
        return Fail(Code::kInvalid, "the server at this address is not an MDS");
      case grpc::StatusCode::CANCELLED:
        return Fail(Code::kInterrupted, "the call was cancelled");
      default:
        return Fail(Code::kUnavailable, net::DescribeGrpcFailure(status, tls));
    }
  }

  bool Pause(Duration time) {  // Returns false if the client was stopped.
    const MutexLock lock(mu);
    const SteadyTime until = Clock::System().Steady() + time;
    while (!stopped && Clock::System().Steady() < until) changed.WaitUntil(mu, until);
    return !stopped;
  }

  std::string DescribeErrors() {
    const MutexLock lock(mu);
    std::string text;
    for (const Server& server : servers) {
      if (server.last_error.empty()) continue;
      text += (text.empty() ? "" : "; ") + server.address + ": " + server.last_error;
    }
    return text;
  }
};

Result<std::vector<net::Address>> ParseMdsList(std::string_view text) {
  std::vector<net::Address> servers;
  while (!text.empty()) {
    const size_t comma = std::min(text.find(','), text.size());
    ASSIGN_OR_RETURN(net::Address address, net::ParseAddress(text.substr(0, comma)));
    servers.push_back(std::move(address));
    text.remove_prefix(std::min(comma + 1, text.size()));
  }
  if (servers.empty())
    return Fail(Code::kInvalid, "no MDS address was given; expected HOST:PORT[,HOST:PORT...]");
  return servers;
}

MdsClient::MdsClient(MdsClientOptions options, std::unique_ptr<Impl> impl)
    : options_(std::move(options)), impl_(std::move(impl)) {
  for (const net::Address& address : options_.servers) (void)impl_->FindOrAddServer(address.ToString());
}

MdsClient::~MdsClient() {
  Stop();
}

Result<std::unique_ptr<MdsClient>> MdsClient::Create(MdsClientOptions options) {
  if (options.servers.empty()) return Fail(Code::kInvalid, "no MDS address was given");
  net::SilenceGrpc();
  ASSIGN_OR_RETURN(auto credentials, net::MakeChannelCredentials(options.tls));
  auto impl = std::make_unique<Impl>(std::move(credentials), options.tls.given());
  return std::unique_ptr<MdsClient>(new MdsClient(std::move(options), std::move(impl)));
}

void MdsClient::Stop() {
  const MutexLock lock(impl_->mu);
  impl_->stopped = true;
  for (grpc::ClientContext* context : impl_->open) context->TryCancel();
  impl_->changed.NotifyAll();
}

std::string MdsClient::leader() {
  const MutexLock lock(impl_->mu);
  return impl_->known ? impl_->servers[impl_->guess].address : "";
}

Result<std::string> MdsClient::CallLeader(std::string_view method, const std::string& bytes) {
  Impl& in = *impl_;
  const std::string path = "/curvefs.proto." + std::string(method);
  const SteadyTime begin = Clock::System().Steady();
  std::optional<SteadyTime> unavailable;  // When an MDS first reported that it is unavailable.
  bool answered = false;
  Duration pause = kShortPause;
  size_t tried = 0, hints = 0;  // Since the last pause.
  for (;;) {
    size_t at, count;
    std::shared_ptr<grpc::Channel> channel;
    {
      const MutexLock lock(in.mu);
      at = in.guess;
      count = in.servers.size();
      channel = in.servers[at].channel;
    }
    const Duration left = options_.timeout - (Clock::System().Steady() - begin);
    auto answer =
        in.CallServer(channel, path, bytes, std::min(options_.attempt_limit, std::max(left, kShortPause)));
    size_t next = (at + 1) % count;
    Status last_error;
    if (!answer) {
      last_error = answer.error();
      if (last_error.code() == Code::kInterrupted) return Fail(std::move(last_error));
    } else {
      const proto::ResponseHeader header = HeaderOf(*answer);
      last_error = StatusOf(header);
      const bool not_leader = last_error.code() == Code::kNotLeader;
      const bool transient = last_error.code() == Code::kUnavailable || last_error.code() == Code::kTimedOut;
      // The leader may be starting, or waiting for metaservers. If the error persists, return it.
      if (transient && !unavailable) unavailable = Clock::System().Steady();
      const bool persistent = transient && Clock::System().Steady() - *unavailable > options_.silence;
      if ((!not_leader && !transient) || persistent) {
        const MutexLock lock(in.mu);
        in.guess = at;
        in.known = true;
        return answer;
      }
      answered = true;
      const std::string& leader = header.leader().address();
      if (not_leader && !leader.empty()) {
        const size_t hinted = in.FindOrAddServer(leader);
        const MutexLock lock(in.mu);
        if (hinted < in.servers.size() && hinted != at && hints++ < 2) {
          next = hinted;
          tried = 0;
        }
        last_error = {last_error.code(), fmt::format("reports {} as the leader", leader)};
      } else if (not_leader) {
        last_error = {last_error.code(), "reports no leader"};
      }
    }
    {
      const MutexLock lock(in.mu);
      in.servers[at].last_error = last_error.message().empty() ? last_error.ToString() : last_error.message();
      in.known = false;
      in.guess = next;
    }
    LogDebug("MDS request failed", {{"method", method}, {"error", last_error}});
    if (++tried < count) continue;
    tried = hints = 0;
    const SteadyTime now = Clock::System().Steady();
    const bool silent = !answered && now - begin + pause > options_.silence;
    if (silent || now - begin + pause > options_.timeout) {
      if (!answered) {
        return Fail(Code::kUnavailable,
                    fmt::format("no MDS is reachable ({}); check that the MDS is running and that the "
                                "addresses in --mds or mds:// are correct",
                                in.DescribeErrors()));
      }
      return Fail(Code::kUnavailable,
                  fmt::format("no MDS is the leader ({}); an election may be in progress, or etcd may have "
                              "lost its quorum; check the MDS logs",
                              in.DescribeErrors()));
    }
    if (!in.Pause(pause)) return Fail(Code::kInterrupted, "the MDS client is shutting down");
    pause = std::min<Duration>(2 * pause, kLongPause);
  }
}

std::vector<MdsProbe> MdsClient::Probe() {
  struct Target {
    std::string address;
    std::shared_ptr<grpc::Channel> channel;
  };
  std::vector<Target> targets;
  {
    const MutexLock lock(impl_->mu);
    for (const auto& server : impl_->servers) targets.push_back({server.address, server.channel});
  }
  // The leader answers an empty request with kNotFound. The others reply with the leader's address.
  proto::GetFsInfoRequest nothing;
  const std::string bytes = nothing.SerializeAsString();
  std::vector<std::future<MdsProbe>> looks;
  for (const Target& target : targets) {
    looks.push_back(std::async(std::launch::async, [this, target, &bytes] {
      MdsProbe seen{.address = target.address};
      auto answer = impl_->CallServer(target.channel, "/curvefs.proto.MdsService/GetFsInfo", bytes,
                                      options_.attempt_limit);
      if (!answer) {
        seen.answers = answer.error();
        return seen;
      }
      const proto::ResponseHeader header = HeaderOf(*answer);
      const Code code = StatusOf(header).code();
      seen.leads = code == Code::kNotFound || code == Code::kOk;
      seen.leader = seen.leads ? target.address : header.leader().address();
      return seen;
    }));
  }
  std::vector<MdsProbe> all;
  for (auto& look : looks) all.push_back(look.get());
  return all;
}

}  // namespace curvefs::client
