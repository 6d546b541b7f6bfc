#include "server/mds/etcd/etcd_coordinator.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "common/net/grpc/credentials.h"
#include "meta/proto/etcd.pb.h"
#include "server/mds/etcd/grpc_channels.h"

namespace curvefs::mds {
namespace {

constexpr Duration kEtcdRetryDelay = std::chrono::milliseconds(50);  // Between two attempts.
constexpr int kMaxMessage = 64 << 20;  // Bytes in a reply. The state is read in pages.

// Calls etcd. Everything but a transaction is idempotent, and is retried on one endpoint after another until
// `end`. `last` is the error of the previous attempt.
template <typename Response, typename Request>
void CallEtcd(std::shared_ptr<GrpcChannels> channels, const std::string& method, const Request& request,
              SteadyTime end, Coordinator::Done<Response> done, const Status& last) {
  constexpr bool kIdempotent = !std::is_same_v<Request, etcdserverpb::TxnRequest>;
  const Duration left = end - channels->loop().clock().Steady();
  if (left <= Duration()) return done(Fail(last));
  const auto finished = [=, endpoint = channels->current()](const grpc::Status& status, Response& response) {
    if (status.ok()) return done(std::move(response));
    const Status error = FromGrpc(status, kIdempotent ? Code::kUnavailable : Code::kTimedOut);
    if (IsLost(status)) channels->Failed(endpoint);
    if (!IsLost(status) || !kIdempotent) return done(Fail(error));
    channels->After(kEtcdRetryDelay,
                    [=] { CallEtcd<Response>(channels, method, request, end, done, error); });
  };
  CallOnce<Request, Response>(channels, channels->channel(), "/etcdserverpb." + method, request,
                              kIdempotent ? std::min(left, channels->attempt()) : left, finished);
}

class EtcdCoordinator final : public Coordinator {
 public:
  explicit EtcdCoordinator(std::shared_ptr<GrpcChannels> channels) : channels_(std::move(channels)) {}
  ~EtcdCoordinator() override { channels_->Close(); }

  void List(const KeyRange& range, size_t count, Revision at, Duration timeout, Done<Listing> done) override {
    etcdserverpb::RangeRequest request;
    request.set_key(range.begin);
    request.set_range_end(range.end);
    request.set_limit(static_cast<int64_t>(count));
    request.set_revision(at);
    const auto convert = [](etcdserverpb::RangeResponse& response) {
      Listing listing{.more = response.more(), .revision = response.header().revision()};
      for (auto& kv : *response.mutable_kvs()) {
        listing.entries.push_back({std::move(*kv.mutable_key()), std::move(*kv.mutable_value()),
                                   kv.create_revision(), kv.mod_revision(), LeaseId(kv.lease())});
      }
      return listing;
    };
    Call<etcdserverpb::RangeResponse>("KV/Range", request, timeout, std::move(done), convert);
  }

  void Commit(Transaction transaction, Duration timeout, Done<CommitResult> done) override {
    etcdserverpb::TxnRequest request;
    for (Condition& condition : transaction.conditions) {
      auto* compare = request.add_compare();
      compare->set_key(std::move(condition.key));
      if (condition.of == Condition::Of::kCreated) {
        compare->set_target(etcdserverpb::Compare::CREATE);
        compare->set_create_revision(condition.revision);
      } else {
        compare->set_target(etcdserverpb::Compare::MOD);
        compare->set_mod_revision(condition.revision);
      }
    }
    for (KeyChange& change : transaction.changes) {
      auto* op = request.add_success();
      if (change.value) {
        op->mutable_request_put()->set_key(std::move(change.key));
        op->mutable_request_put()->set_value(*std::move(change.value));
        op->mutable_request_put()->set_lease(change.lease.value);
      } else {
        op->mutable_request_delete_range()->set_key(std::move(change.key));
      }
    }
    const auto convert = [](const auto& response) {
      return CommitResult{response.succeeded(), response.header().revision()};
    };
    Call<etcdserverpb::TxnResponse>("KV/Txn", request, timeout, std::move(done), convert);
  }

  void Grant(Duration time, Duration timeout, Done<LeaseId> done) override {
    etcdserverpb::LeaseGrantRequest request;
    // A retry may grant a second lease, which is harmless because the first one expires.
    request.set_ttl(std::chrono::ceil<std::chrono::seconds>(time).count());
    const auto convert = [](const auto& response) -> Result<LeaseId> {
      if (!response.error().empty()) return Fail(Code::kUnavailable, "etcd: " + response.error());
      return LeaseId(response.id());
    };
    Call<etcdserverpb::LeaseGrantResponse>("Lease/LeaseGrant", request, timeout, std::move(done), convert);
  }

  void KeepAlive(LeaseId lease, Duration timeout, Done<Duration> done) override {
    etcdserverpb::LeaseKeepAliveRequest request;
    request.set_id(lease.value);
    const auto convert = [](const auto& response) -> Result<Duration> {
      if (response.ttl() <= 0) return Fail(Code::kNotFound, "the etcd lease expired");
      return std::chrono::seconds(response.ttl());
    };
    // The method takes a stream, but a stream with a single exchange is the same as a unary call.
    Call<etcdserverpb::LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", request, timeout, std::move(done),
                                               convert);
  }

  void Revoke(LeaseId lease, Duration timeout, Done<std::monostate> done) override {
    etcdserverpb::LeaseRevokeRequest request;
    request.set_id(lease.value);
    const auto convert = [](const auto&) { return std::monostate(); };
    Call<etcdserverpb::LeaseRevokeResponse>("Lease/LeaseRevoke", request, timeout, std::move(done), convert);
  }

  std::unique_ptr<Watch> StartWatch(const KeyRange& range, Revision from, Events events) override {
    return WatchEtcd(channels_, range, from, std::move(events));
  }

 private:
  // Passes convert(response), or the error, to `done`.
  template <typename Response, typename Request, typename Callback, typename Convert>
  void Call(const char* method, const Request& request, Duration timeout, Callback done, Convert convert) {
    const auto finished = [done = std::move(done), convert](Result<Response> response) {
      response ? done(convert(*response)) : done(Fail(response.error()));
    };
    CallEtcd<Response>(channels_, method, request, channels_->loop().clock().Steady() + timeout, finished,
                       {Code::kUnavailable, "etcd: the request timed out"});
  }
  const std::shared_ptr<GrpcChannels> channels_;
};

}  // namespace

Result<std::unique_ptr<Coordinator>> ConnectEtcd(Loop& loop, EtcdOptions options) {
  if (options.endpoints.empty()) return Fail(Code::kInvalid, "no etcd endpoint was given; set --etcd");
  const net::TlsFiles& tls = options.tls;
  if (tls.given() && (tls.ca.empty() || tls.cert.empty() != tls.key.empty())) {
    return Fail(Code::kInvalid,
                "TLS to etcd needs a CA file, and either both a certificate and a key or neither");
  }
  ASSIGN_OR_RETURN(const auto credentials, net::MakeChannelCredentials(tls, /*anonymous=*/true));
  grpc::ChannelArguments arguments = DefaultChannelArguments();
  arguments.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, 100);
  arguments.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, 100);
  // Pings detect a dead machine. etcd accepts at most one every 5 s.
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, 10'000);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, 5'000);
  arguments.SetMaxReceiveMessageSize(kMaxMessage);
  std::vector<std::shared_ptr<grpc::Channel>> channels;
  for (const std::string& endpoint : options.endpoints)
    channels.push_back(grpc::CreateCustomChannel(endpoint, credentials, arguments));
  return std::make_unique<EtcdCoordinator>(
      std::make_shared<GrpcChannels>(loop, options.attempt, std::move(channels)));
}

}  // namespace curvefs::mds
