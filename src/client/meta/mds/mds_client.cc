#include "client/meta/mds/mds_client.h"

#include <pwd.h>
#include <unistd.h>

#include <algorithm>
#include <future>
#include <optional>
#include <utility>

#include "client/meta/mds/invitation.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "common/net/grpc/unary_client.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::client {
namespace {

constexpr Duration kShortMdsPause = std::chrono::milliseconds(50);
constexpr Duration kLongMdsPause = std::chrono::seconds(1);
constexpr size_t kMaxMdsServers = 32;  // Configured and hinted servers together.

proto::ResponseHeader MdsHeaderOf(const std::string& bytes) {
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
    net::Address address;
    std::string last_error;  // The last error from this server.
  };
  Impl(std::shared_ptr<net::TlsContext> tls, std::string authority)
      : transport(std::move(tls), UserAndHost(), std::move(authority)) {}
  net::UnaryClient transport;
  Mutex mu;  // No other mutex is acquired while this one is held.
  CondVar changed;
  bool stopped CURVEFS_GUARDED_BY(mu) = false;
  std::vector<Server> servers CURVEFS_GUARDED_BY(mu);  // Never shrinks, so indexes stay valid.
  size_t guess CURVEFS_GUARDED_BY(mu) = 0;             // The index of the presumed leader.
  bool known CURVEFS_GUARDED_BY(mu) = false;           // `guess` has replied as the leader.
  SteadyTime next_renewal CURVEFS_GUARDED_BY(mu){};

  // Overwrites the list, and repeats addresses if it was longer.
  void ReplaceServers(const std::vector<std::string>& addresses) {
    if (addresses.empty()) return;
    const MutexLock lock(mu);
    servers.resize(std::max(servers.size(), addresses.size()));
    for (size_t i = 0; i < servers.size(); ++i) {
      const net::Address address = *net::ParseAddress(addresses[i % addresses.size()]);
      if (servers[i].address == address) continue;
      servers[i] = {address, ""};
      known = false;
    }
  }

  // Returns the server's index, adding it if necessary, or servers.size() if that is not possible.
  size_t FindOrAddServer(const std::string& text) {
    const auto address = net::ParseAddress(text);
    const MutexLock lock(mu);
    if (!address) return servers.size();
    const auto at =
        static_cast<size_t>(std::ranges::find(servers, *address, &Server::address) - servers.begin());
    if (at == servers.size() && at < kMaxMdsServers) servers.push_back({*address, ""});
    return at;
  }

  Result<std::string> CallServer(const net::Address& address, const std::string& method,
                                 const std::string& bytes, Duration limit) {
    auto reply = transport.Call(address, method, bytes, limit);
    if (reply || reply.error().code() != Code::kNotSupported) return reply;
    return Fail(Code::kNotSupported, "the server at this address is not an MDS");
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
      text += (text.empty() ? "" : "; ") + server.address.ToString() + ": " + server.last_error;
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
  if (!options_.exact_servers) impl_->ReplaceServers(net::ReadKnownServers(options_.tls).all);
}

MdsClient::~MdsClient() {
  Stop();
}

Result<std::unique_ptr<MdsClient>> MdsClient::Create(MdsClientOptions options) {
  if (options.servers.empty()) return Fail(Code::kInvalid, "no MDS address was given");
  if (auto enrollment = Enrollment::Find(options.tls); enrollment && !enrollment->usable())
    RETURN_IF_ERROR(enrollment->Renew(options.timeout));
  ASSIGN_OR_RETURN(auto tls,
                   options.authority.empty() ? net::LoadTls(options.tls) : net::TlsContext::Anonymous());
  auto impl = std::make_unique<Impl>(std::move(tls), options.authority);
  return std::unique_ptr<MdsClient>(new MdsClient(std::move(options), std::move(impl)));
}

void MdsClient::Stop() {
  const MutexLock lock(impl_->mu);
  impl_->stopped = true;
  impl_->transport.Stop();
  impl_->changed.NotifyAll();
}

bool MdsClient::RenewCredentials(std::optional<uint64_t> digest) {
  constexpr Duration kRenewalTimeout = std::chrono::seconds(4), kRenewalPause = std::chrono::seconds(2);
  auto enrollment = Enrollment::Find(options_.tls);
  if (!enrollment || (!enrollment->due() && digest.value_or(enrollment->digest()) == enrollment->digest()))
    return false;
  if (MutexLock lock(impl_->mu); impl_->stopped || Clock::System().Steady() < impl_->next_renewal)
    return false;
  const Status renewed = enrollment->Renew(std::min(kRenewalTimeout, options_.timeout));
  if (!renewed.ok()) LogWarning("failed to renew the certificate; will retry", {{"error", renewed}});
  const MutexLock lock(impl_->mu);
  impl_->next_renewal = Clock::System().Steady() + kRenewalPause;
  return renewed.ok();
}

std::string MdsClient::leader() {
  const MutexLock lock(impl_->mu);
  return impl_->known ? impl_->servers[impl_->guess].address.ToString() : "";
}

Result<std::string> MdsClient::CallLeader(std::string_view method, const std::string& bytes) {
  Impl& in = *impl_;
  const std::string path = "/curvefs.proto." + std::string(method);
  RenewCredentials();
  const SteadyTime begin = Clock::System().Steady();
  std::optional<SteadyTime> unavailable;  // When an MDS first reported that it is unavailable.
  bool answered = false;
  Duration pause = kShortMdsPause;
  size_t tried = 0, hints = 0;  // Since the last pause.
  for (;;) {
    size_t at, count;
    bool was_leader;
    net::Address address;
    {
      const MutexLock lock(in.mu);
      at = in.guess;
      count = in.servers.size();
      was_leader = in.known;
      address = in.servers[at].address;
    }
    const Duration left = options_.timeout - (Clock::System().Steady() - begin);
    auto answer =
        in.CallServer(address, path, bytes, std::min(options_.attempt_limit, std::max(left, kShortMdsPause)));
    if (was_leader && !answer && answer.error().code() == Code::kNotSupported)
      return Fail(Code::kNotSupported, "the MDS runs an earlier version that lacks this feature; upgrade it");
    size_t next = (at + 1) % count;
    Status last_error;
    if (!answer) {
      last_error = answer.error();
      if (last_error.code() == Code::kInterrupted) return Fail(std::move(last_error));
    } else {
      const proto::ResponseHeader header = MdsHeaderOf(*answer);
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
        for (Impl::Server& server : in.servers) server.last_error.clear();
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
      in.servers[at].last_error = ErrorText(last_error);
      in.known = false;
      in.guess = next;
    }
    LogDebug("MDS request failed", {{"method", method}, {"error", last_error}});
    if (++tried < count) continue;
    tried = hints = 0;
    // The authority may have been replaced while this client was offline. No enrollment has the digest 0.
    if (in.DescribeErrors().contains("certificate")) answered |= RenewCredentials(/*digest=*/0);
    if (!options_.exact_servers) in.ReplaceServers(net::ReadKnownServers(options_.tls).all);
    const SteadyTime now = Clock::System().Steady();
    const bool silent = !answered && now - begin + pause > options_.silence;
    if (silent || now - begin + pause > options_.timeout) {
      if (!answered) {
        return Fail(Code::kUnavailable,
                    fmt::format("no MDS is reachable ({}); check that the MDS is running and that the "
                                "addresses are correct; an invitation names only the hosts that existed when "
                                "it was created",
                                in.DescribeErrors()));
      }
      return Fail(Code::kUnavailable,
                  fmt::format("no MDS is the leader ({}); an election may be in progress, or etcd may have "
                              "lost its quorum; check the MDS logs",
                              in.DescribeErrors()));
    }
    if (!in.Pause(pause)) return Fail(Code::kInterrupted, "the MDS client is shutting down");
    pause = std::min<Duration>(2 * pause, kLongMdsPause);
  }
}

std::vector<MdsProbe> MdsClient::Probe() {
  std::vector<net::Address> targets;
  if (!options_.exact_servers) {
    for (const std::string& address : net::ReadKnownServers(options_.tls).current)
      targets.push_back(*net::ParseAddress(address));
  }
  if (targets.empty()) {
    const MutexLock lock(impl_->mu);
    for (const auto& server : impl_->servers) targets.push_back(server.address);
  }
  // The leader answers an empty request with kNotFound. The others reply with the leader's address.
  proto::GetFsInfoRequest nothing;
  const std::string bytes = nothing.SerializeAsString();
  std::vector<std::future<MdsProbe>> looks;
  for (const net::Address& target : targets) {
    looks.push_back(std::async(std::launch::async, [this, target, &bytes] {
      MdsProbe seen{.address = target.ToString()};
      auto answer =
          impl_->CallServer(target, "/curvefs.proto.MdsService/GetFsInfo", bytes, options_.attempt_limit);
      if (!answer) {
        seen.answers = answer.error();
        return seen;
      }
      const proto::ResponseHeader header = MdsHeaderOf(*answer);
      const Code code = StatusOf(header).code();
      seen.leads = code == Code::kNotFound || code == Code::kOk;
      seen.leader = seen.leads ? target.ToString() : header.leader().address();
      return seen;
    }));
  }
  std::vector<MdsProbe> all;
  for (auto& look : looks) all.push_back(look.get());
  return all;
}

}  // namespace curvefs::client
