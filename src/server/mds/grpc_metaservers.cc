// Sends commands to metaservers over gRPC.
#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/proto_utils.h>

#include <map>
#include <utility>

#include "common/base/format.h"
#include "common/net/grpc/credentials.h"
#include "common/net/grpc/unary_client.h"
#include "meta/proto/meta_wire.h"
#include "server/mds/etcd/grpc_channels.h"
#include "server/mds/metaservers.h"

namespace curvefs::mds {
namespace {

// At this size the channel cache is cleared, which drops the channels of removed metaservers.
constexpr size_t kMaxChannels = 10'000;

class GrpcMetaservers final : public Metaservers {
 public:
  GrpcMetaservers(Loop& loop, Duration timeout, std::shared_ptr<grpc::ChannelCredentials> credentials,
                  bool tls)
      : calls_(std::make_shared<GrpcChannels>(loop, timeout, Channels())),
        credentials_(std::move(credentials)),
        tls_(tls) {}
  ~GrpcMetaservers() override { calls_->Close(); }

  void Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) override {
    Call<proto::CreateCopysetRequest, proto::CreateCopysetResponse>(address, "CreateCopyset", request,
                                                                    std::move(done));
  }
  void Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) override {
    Call<proto::FormatCopysetRequest, proto::FormatCopysetResponse>(address, "FormatCopyset", request,
                                                                    std::move(done));
  }
  void RequestHeartbeat(const std::string& address, Done done) override {
    Call<proto::RequestHeartbeatRequest, proto::RequestHeartbeatResponse>(address, "RequestHeartbeat", {},
                                                                          std::move(done));
  }
  void Probe(const std::string& address, uint32_t id, Done done) override {
    constexpr Duration kProbeTimeout = std::chrono::seconds(2);  // Less than a metaserver waits for the MDS.
    channels_.erase(address);  // A cached channel may be backing off after a failure.
    CallFor<proto::ListCopysetsRequest, proto::ListCopysetsResponse>(
        address, "ListCopysets", {}, kProbeTimeout,
        [id, done = std::move(done)](const Status& s, const proto::ListCopysetsResponse& response) {
          if (!s.ok() || response.metaserver_id() == id) return done(s);
          done({Code::kExists, fmt::format("metaserver {} replies there", response.metaserver_id())});
        });
  }

 private:
  using Channels = std::vector<std::shared_ptr<grpc::Channel>>;

  template <typename Request, typename Response>
  void Call(const std::string& address, const std::string& method, const Request& request, Done done) {
    CallFor<Request, Response>(address, method, request, calls_->attempt(),
                               [done = std::move(done)](const Status& s, const Response&) { done(s); });
  }

  template <typename Request, typename Response>
  void CallFor(const std::string& address, const std::string& method, const Request& request,
               Duration timeout, std::function<void(const Status&, const Response&)> done) {
    const auto finished = [done = std::move(done), address, tls = tls_](const grpc::Status& status,
                                                                        Response& response) {
      if (status.ok()) return done(StatusOf(response.header()), response);
      const std::string reason = net::DescribeGrpcFailure(status.error_message(), tls);
      done({Code::kTimedOut, "metaserver " + address + ": " + reason}, response);
    };
    CallOnce<Request, Response>(calls_, ChannelTo(address), "/curvefs.proto.CopysetService/" + method,
                                request, timeout, finished);
  }

  const std::shared_ptr<grpc::Channel>& ChannelTo(const std::string& address) {
    if (channels_.size() >= kMaxChannels) channels_.clear();
    auto& channel = channels_[address];
    if (!channel) channel = grpc::CreateCustomChannel(address, credentials_, DefaultChannelArguments());
    return channel;
  }

  // Tracks the calls in flight and posts their results to the loop.
  const std::shared_ptr<GrpcChannels> calls_;
  const std::shared_ptr<grpc::ChannelCredentials> credentials_;
  const bool tls_;
  std::map<std::string, std::shared_ptr<grpc::Channel>> channels_;
};

}  // namespace

Result<std::unique_ptr<Metaservers>> ConnectMetaservers(Loop& loop, Duration timeout,
                                                        const net::TlsFiles& tls) {
  ASSIGN_OR_RETURN(auto credentials, net::MakeChannelCredentials(tls));
  return std::make_unique<GrpcMetaservers>(loop, timeout, std::move(credentials), tls.given());
}

}  // namespace curvefs::mds
