#include "server/mds/process/grpc_service.h"

#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/proto_utils.h>
#include <grpcpp/impl/codegen/server_callback_handlers.h>
#include <grpcpp/impl/service_type.h>

#include <atomic>
#include <list>
#include <tuple>
#include <utility>
#include <vector>

#include "common/net/grpc/credentials.h"
#include "common/net/grpc/port.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/topology.pb.h"
#include "server/mds/client_methods.h"
#include "server/mds/process/audit.h"

namespace curvefs::mds {
namespace {

constexpr int kMaxMessage = 4 << 20;       // Bytes in a request.
constexpr int kMaxReplyBytes = 256 << 20;  // Bytes in a reply; a large cluster has long lists.
constexpr Duration kShutdownTimeout =
    std::chrono::seconds(2);  // The time for requests in progress at shutdown.

using Done = std::function<void(Status)>;

template <typename Response>
void Finish(net::LimitedCall* call, const Status& status, Response* response) {
  response->mutable_header()->set_status(ToWire(status.code()));
  response->mutable_header()->set_message(status.message());
  call->Finish(grpc::Status::OK);
}

// Runs a mutation, and records it in the event log in the same transaction.
template <typename Request>
void MutateAndRecord(Mds& mds, const net::Caller& caller, const Request& request, const Mutation& operation,
                     Done done) {
  const auto recorded = [&](StateTxn& txn, OpContext& context) -> Status {
    const Audit audit = DescribeRequest(txn.state(), request);
    RETURN_IF_ERROR(operation(txn, context));
    if (!audit || txn.size() == 0) return {};
    proto::Event event;
    event.set_time_ns(Clock::System().Wall().ns);
    event.set_kind(audit->kind);
    event.set_text(audit->text);
    event.set_actor(caller.description);
    AppendEvent(txn, std::move(event));
    return {};
  };
  mds.Mutate(recorded, std::move(done));
}

// A gRPC service to which methods are added at run time.
struct NamedService final : grpc::Service {
  explicit NamedService(const std::string& service) : name("curvefs.proto." + service) {}

  // Takes ownership of `handler`.
  void Add(const std::string& method, grpc::internal::MethodHandler* handler) {
    paths.push_back("/" + name + "/" + method);
    AddMethod(new grpc::internal::RpcServiceMethod(paths.back().c_str(),
                                                   grpc::internal::RpcMethod::NORMAL_RPC, nullptr));
    MarkMethodCallback(static_cast<int>(paths.size()) - 1, handler);
  }

  const std::string name;
  std::list<std::string> paths;
};

class GrpcServiceImpl final : public GrpcService {
 public:
  GrpcServiceImpl(Loop& loop, Reporter reporter) : loop_(loop), reporter_(std::move(reporter)) {}

  Status Listen(const std::string& address, const net::TlsFiles& tls) {
    AddMdsService();
    AddTopologyService();
    AddHeartbeatServices();
    AddMonitorService();
    std::vector<grpc::Service*> all;
    for (NamedService& service : services_) all.push_back(&service);
    ASSIGN_OR_RETURN(port_,
                     net::GrpcPort::Open({address, tls, kMaxMessage, kMaxReplyBytes, kShutdownTimeout}, all));
    SetServing(false);
    return {};
  }
  int port() const override { return port_->port(); }
  void Attach(Mds* mds) override { mds_ = mds; }
  void SetServing(bool leads) override {
    for (const NamedService& service : services_) port_->health().SetServingStatus(service.name, leads);
  }
  void SetShuttingDown() override { port_->health().SetServingStatus(false); }
  uint64_t requests() const override { return requests_; }

 private:
  void AddMdsService();
  void AddTopologyService();
  void AddHeartbeatServices();
  void AddMonitorService();

  // Adds the method that is named after `Request` to the last service. `work` runs on the loop while mds_ is
  // set. The request and the response are valid until it calls `done`.
  template <typename Request, typename Response>
  void Add(std::function<void(const net::Caller&, const Request&, Response*, Done)> work) {
    const std::string& type = Request::descriptor()->name();
    const std::string method = type.substr(0, type.rfind("Request"));
    const auto admit = [this, work, is_public = IsClientMethod(method)](
                           grpc::CallbackServerContext* context, const Request* request, Response* response) {
      auto* call = new net::LimitedCall(limits_, *context);
      const Status admitted = is_public || net::PeerMayServe(*context)
                                  ? call->Begin(request->SpaceUsedLong())
                                  : Status(Code::kNotPermitted, net::kClientOnlyCertificateError);
      if (admitted.ok()) {
        // Unknown fields from a client must not be stored in a row and passed on to others.
        if (is_public) const_cast<Request*>(request)->DiscardUnknownFields();
        Handle(*request, response, work, call, is_public, net::CallerOf(*context));
      } else {
        // Free the request now. It is not counted against any limit while the reply is pending.
        Request().Swap(const_cast<Request*>(request));
        Finish(call, admitted, response);
      }
      return call;
    };
    services_.back().Add(method, new grpc::internal::CallbackUnaryHandler<Request, Response>(admit));
  }

  // `operation` takes the transaction and the request, and the context and the response if it needs them.
  template <typename Request, typename Response, typename... Parameters>
  void Mutate(Status (*operation)(Parameters...)) {
    Add<Request, Response>(
        [this, operation](const net::Caller& caller, const Request& q, Response* r, Done done) {
          const auto run = [&](StateTxn& txn, OpContext& context) {
            const std::tuple<StateTxn&, OpContext&, const OpContext&, const Request&, Response*> all(
                txn, context, context, q, r);
            return operation(std::get<Parameters>(all)...);
          };
          MutateAndRecord(*mds_, caller, q, run, std::move(done));
        });
  }

  template <typename Request, typename Response>
  void Read(std::function<Status(const State&, const Request&, Response*)> operation) {
    Add<Request, Response>([this, operation](const net::Caller&, const Request& q, Response* r, Done done) {
      mds_->Read([&](const State& state) { return operation(state, q, r); }, std::move(done));
    });
  }

  template <typename Request, typename Response>
  void Dispatch(std::function<Status(HeartbeatHandler&, const Request&, Response*)> operation) {
    Add<Request, Response>([this, operation](const net::Caller&, const Request& q, Response* r, Done done) {
      mds_->Dispatch([&](HeartbeatHandler& handler) { return operation(handler, q, r); }, std::move(done));
    });
  }

  template <typename Request, typename Response, typename Work>
  void Handle(const Request& request, Response* response, const Work& work, net::LimitedCall* call,
              bool is_public, net::Caller caller) {
    ++requests_;
    if (++open_ > kMaxOpen) {
      --open_;
      return Finish(call, {Code::kUnavailable, "the MDS has too many requests in progress; try again"},
                    response);
    }
    // gRPC keeps the request and the response alive until the call is finished.
    loop_.Post(
        [this, &request, response, work, call, is_public, peer = call->peer(), caller = std::move(caller)] {
          auto reply = std::make_shared<Response>();
          auto share = std::make_shared<net::HostLimit::Share>();
          Done done = [this, reply, share, response, call](Status status) {
            share->reset();
            if (status.ok()) status = call->ReserveReply(reply->ByteSizeLong());
            if (status.ok()) *response = std::move(*reply);
            if (status.code() == Code::kNotLeader && mds_ != nullptr)
              response->mutable_header()->mutable_leader()->set_address(mds_->leader());
            --open_;
            Finish(call, status, response);
          };
          if (mds_ == nullptr) return done({Code::kUnavailable, "this MDS is starting or shutting down"});
          if (is_public && !pending_replies_.TryAcquire(peer, 1))
            return done({Code::kUnavailable,
                         "the MDS has too many pending replies to this client machine; try again"});
          work(caller, request, reply.get(), std::move(done));
          if (is_public) *share = pending_replies_.Overdraw(peer, reply->ByteSizeLong());
        });
  }

  Loop& loop_;
  const Reporter reporter_;
  Mds* mds_ = nullptr;  // Accessed only on the loop.
  std::atomic<int> open_{0};
  const net::CallLimits limits_;
  const net::HostLimit pending_replies_{32 << 20};  // Bytes of replies that wait for an etcd commit.
  std::atomic<uint64_t> requests_{0};
  std::list<NamedService> services_;
  std::unique_ptr<net::GrpcPort> port_;
};

void GrpcServiceImpl::AddMdsService() {
  using namespace proto;  // NOLINT: these functions name only its messages.
  services_.emplace_back("MdsService");
  Mutate<CreateFsRequest, CreateFsResponse>(&CreateFs);
  Mutate<MountFsRequest, MountFsResponse>(&MountFs);
  Mutate<UmountFsRequest, UmountFsResponse>(&UmountFs);
  Mutate<UpdateFsInfoRequest, UpdateFsInfoResponse>(&UpdateFsInfo);
  Mutate<DeleteFsInfoRequest, DeleteFsInfoResponse>(&DeleteFsInfo);
  Mutate<SetWritebackCachesRequest, SetWritebackCachesResponse>(&SetWritebackCaches);
  Mutate<AllocateS3ChunkRequest, AllocateS3ChunkResponse>(&AllocateS3Chunk);
  Mutate<CreateFsTokenRequest, CreateFsTokenResponse>(&CreateFsToken);
  Mutate<RevokeFsTokenRequest, RevokeFsTokenResponse>(&RevokeFsToken);
  Mutate<SetS3KeysRequest, SetS3KeysResponse>(&SetS3Keys);
  Mutate<ClaimMaintenanceRequest, ClaimMaintenanceResponse>(&ClaimMaintenance);
  Mutate<UpdateRecoveryKeyRequest, UpdateRecoveryKeyResponse>(&UpdateRecoveryKey);
  Read<ListFsTokensRequest, ListFsTokensResponse>(&ListFsTokens);
  Read<GetFsInfoRequest, GetFsInfoResponse>([this](const State& s, const auto& q, auto* r) -> Status {
    RETURN_IF_ERROR(GetFsInfo(s, q, r));
    FillMaintenance(mds_->context(), r->mutable_fs());
    return {};
  });
  Read<ListFsInfoRequest, ListFsInfoResponse>([this](const State& s, const auto&, auto* r) -> Status {
    RETURN_IF_ERROR(ListFsInfo(s, r));
    for (proto::FsInfo& fs : *r->mutable_fs()) FillMaintenance(mds_->context(), &fs);
    return {};
  });
  Add<RefreshSessionRequest, RefreshSessionResponse>(
      [this](const net::Caller& caller, const RefreshSessionRequest& q, auto*, Done done) {
        const auto record = [mds = mds_, &q, address = caller.address, done](const Status& s) {
          if (s.ok() && q.has_report())
            mds->RecordMountReport(q.fs_id(), q.session_id(), q.report(), address);
          done(s);
        };
        mds_->RefreshSession(q.fs_id(), q.session_id(), q.token(), record);
      });
}

void GrpcServiceImpl::AddTopologyService() {
  using namespace proto;  // NOLINT
  services_.emplace_back("TopologyService");
  Mutate<CreatePoolRequest, CreatePoolResponse>(&CreatePool);
  Mutate<DeletePoolRequest, DeletePoolResponse>(&DeletePool);
  Mutate<CreateZoneRequest, CreateZoneResponse>(&CreateZone);
  Mutate<DeleteZoneRequest, DeleteZoneResponse>(&DeleteZone);
  Mutate<CreateServerRequest, CreateServerResponse>(&CreateServer);
  Mutate<DeleteServerRequest, DeleteServerResponse>(&DeleteServer);
  Mutate<RetireMetaserverRequest, RetireMetaserverResponse>(&RetireMetaserver);
  Mutate<DeleteMetaserverRequest, DeleteMetaserverResponse>(&DeleteMetaserver);
  Mutate<AbandonCopysetRequest, AbandonCopysetResponse>(&AbandonCopyset);
  Mutate<CreatePartitionRequest, CreatePartitionResponse>(&CreatePartition);
  Read<ListPartitionRequest, ListPartitionResponse>(&ListPartition);
  Read<ListTopologyRequest, ListTopologyResponse>([](auto& s, auto&, auto* r) { return ListTopology(s, r); });
  Read<ListCopysetRequest, ListCopysetResponse>([](auto& s, auto&, auto* r) { return ListCopyset(s, r); });
  Add<RegisterMetaserverRequest, RegisterMetaserverResponse>([this](const net::Caller& caller,
                                                                    const RegisterMetaserverRequest& q,
                                                                    RegisterMetaserverResponse* r,
                                                                    Done done) {
    mds_->VerifyAddress(q, caller.address, [this, caller, &q, r, done](const Status& verified) {
      if (!verified.ok()) return done(verified);
      if (mds_ == nullptr) return done({Code::kUnavailable, "this MDS is shutting down"});
      const auto join = [&](StateTxn& txn, OpContext& context) { return JoinCluster(txn, context, q, r); };
      MutateAndRecord(*mds_, caller, q, join, done);
    });
  });
}

void GrpcServiceImpl::AddHeartbeatServices() {
  using namespace proto;  // NOLINT
  services_.emplace_back("HeartbeatService");
  Dispatch<HeartbeatRequest, HeartbeatResponse>(&HeartbeatHandler::Heartbeat);
  Mutate<ReportLogPositionRequest, ReportLogPositionResponse>(&ReportLogPosition);
  Add<RestoreMdsStateRequest, RestoreMdsStateResponse>(
      [this](auto&, auto& q, auto*, Done done) { mds_->RestoreState(q, std::move(done)); });

  services_.emplace_back("ScheduleService");
  Dispatch<GetAccessStatusRequest, GetAccessStatusResponse>(&HeartbeatHandler::GetAccessStatus);
  Dispatch<GetOperatorsRequest, GetOperatorsResponse>(
      [](auto& handler, auto&, auto* r) { return handler.GetOperators(r), Status(); });
  Dispatch<ListMetaserversRequest, ListMetaserversResponse>(
      [](auto& handler, auto&, auto* r) { return handler.ListMetaservers(r), Status(); });
}

void GrpcServiceImpl::AddMonitorService() {
  using namespace proto;  // NOLINT
  services_.emplace_back("MonitorService");
  Read<ListEventsRequest, ListEventsResponse>(&ListEvents);
  Add<GetMdsReportRequest, GetMdsReportResponse>(
      [this](auto&, auto&, auto* r, Done done) { reporter_(r, [done] { done({}); }); });
  Add<ListMountReportsRequest, ListMountReportsResponse>(
      [this](const net::Caller& caller, auto&, ListMountReportsResponse* r, Done done) {
        const auto list = [&](const State&) -> Status {
          mds_->ListMountReports(r);
          for (auto& mount : *r->mutable_mount()) {
            if (caller.administrator || !mount.has_report()) continue;
            mount.mutable_report()->clear_lost_path();
            mount.mutable_report()->clear_sampled_inode_id();
          }
          return {};
        };
        mds_->Read(list, std::move(done));
      });
  Add<EvictClientRequest, EvictClientResponse>([this](auto& caller, auto& q, auto*, Done done) {
    const auto evict = [&](StateTxn& txn, OpContext& context) { return EvictClient(txn, context, q); };
    MutateAndRecord(*mds_, caller, q, evict, std::move(done));
    // The replies to these heartbeats wait until the eviction is durable.
    mds_->Dispatch([](HeartbeatHandler& handler) { return handler.RequestAllHeartbeats(), Status(); },
                   [](const Status&) {});
  });
}

}  // namespace

Result<std::unique_ptr<GrpcService>> GrpcService::Listen(Loop& loop, const std::string& address,
                                                         const net::TlsFiles& tls, Reporter reporter) {
  auto owner = std::make_unique<GrpcServiceImpl>(loop, std::move(reporter));
  RETURN_IF_ERROR(owner->Listen(address, tls));
  return owner;
}

}  // namespace curvefs::mds
