#include "mds/process/grpc_service.h"

#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/proto_utils.h>
#include <grpcpp/impl/codegen/server_callback_handlers.h>
#include <grpcpp/impl/service_type.h>

#include <atomic>
#include <list>
#include <set>
#include <utility>

#include "mds/log_positions.h"
#include "net/grpc/credentials.h"
#include "net/grpc/port.h"
#include "proto/heartbeat.pb.h"
#include "proto/mds.pb.h"
#include "proto/meta_wire.h"
#include "proto/topology.pb.h"

namespace curvefs::mds {
namespace {

constexpr int kMaxMessage = 4 << 20;                     // of requests
constexpr int kMaxAnswer = 256 << 20;                    // a large cluster's lists
constexpr Duration kEndLimit = std::chrono::seconds(2);  // for answers under way

using Done = std::function<void(Status)>;

// What a mount asks for, and what anybody may read; all else is for administrators and metaservers.
bool IsForAll(const std::string& method) {
  static const std::set<std::string> methods{"MountFs",         "UmountFs",      "RefreshSession",
                                             "GetFsInfo",       "ListFsInfo",    "SetWaitingCaches",
                                             "ListTopology",    "ListPartition", "AllocateS3Chunk",
                                             "ListMetaservers", "ListCopyset",   "GetOperators"};
  return methods.contains(method);
}

template <typename Response>
void Finish(net::LimitedCall* call, const Status& status, Response* response) {
  response->mutable_header()->set_status(ToWire(status.code()));
  response->mutable_header()->set_message(status.message());
  call->Finish(grpc::Status::OK);
}

class Running final : public GrpcService {
 public:
  explicit Running(Loop& loop)
      : loop_(loop),
        mds_service_(*this),
        topology_service_(*this),
        heartbeat_service_(*this),
        schedule_service_(*this) {
    mds_service_.Fill();
    topology_service_.Fill();
    heartbeat_service_.Fill();
    schedule_service_.Fill();
  }

  Status Listen(const std::string& address, const net::TlsFiles& tls) {
    ASSIGN_OR_RETURN(port_, net::GrpcPort::Open({address, tls, kMaxMessage, kMaxAnswer, kEndLimit},
                                                {&mds_service_, &topology_service_, &heartbeat_service_,
                                                 &schedule_service_}));
    SetLeads(false);
    return {};
  }
  int port() const override { return port_->port(); }
  void Attach(Mds* mds) override { mds_ = mds; }
  void SetLeads(bool leads) override {
    port_->health().SetServingStatus("curvefs.proto.MdsService", leads);
    port_->health().SetServingStatus("curvefs.proto.TopologyService", leads);
    port_->health().SetServingStatus("curvefs.proto.HeartbeatService", leads);
    port_->health().SetServingStatus("curvefs.proto.ScheduleService", leads);
  }
  void SetEnding() override { port_->health().SetServingStatus(false); }
  uint64_t requests() const override { return requests_; }

 private:
  // A service whose calls are handed to the loop.
  class Service : public grpc::Service {
   public:
    explicit Service(Running& running, std::string name)
        : running_(running), name_("/curvefs.proto." + std::move(name) + "/") {}

   protected:
    // `work(mds, request, response, done)`, on the loop.
    template <typename Request, typename Response>
    void Add(const std::string& method,
             std::function<void(Mds&, const Request&, const std::shared_ptr<Response>&, Done)> work) {
      names_.push_back(name_ + method);
      AddMethod(new grpc::internal::RpcServiceMethod(names_.back().c_str(),
                                                     grpc::internal::RpcMethod::NORMAL_RPC, nullptr));
      MarkMethodCallback(
          static_cast<int>(names_.size()) - 1,
          new grpc::internal::CallbackUnaryHandler<Request, Response>(
              [running = &running_, work = std::move(work), for_all = IsForAll(method)](
                  grpc::CallbackServerContext* context, const Request* request, Response* response) {
                auto* call = new net::LimitedCall(running->limits_, *context);
                const Status let_in = for_all || net::PeerMayServe(*context)
                                          ? call->Begin(request->SpaceUsedLong())
                                          : Status(Code::kNotPermitted, net::kForMountsAlone);
                if (let_in.ok()) {
                  // What we do not know must not get into a row, and from there into everybody's answers.
                  if (for_all) const_cast<Request*>(request)->DiscardUnknownFields();
                  running->template Handle<Request, Response>(*request, response, work, call, for_all);
                } else {
                  Request().Swap(
                      const_cast<Request*>(request));  // else it stays, uncounted, until the answer is taken
                  Finish(call, let_in, response);
                }
                return call;
              }));
    }
    template <typename Request, typename Response>
    void Change(const std::string& method,
                Status (*operation)(StateTxn&, OpContext&, const Request&, Response*)) {
      Add<Request, Response>(method, [operation](Mds& mds, const Request& request,
                                                 const std::shared_ptr<Response>& response, Done done) {
        mds.Change([&](StateTxn& d, OpContext& v) { return operation(d, v, request, response.get()); },
                   std::move(done));
      });
    }
    template <typename Request, typename Response>
    void Read(const std::string& method, Status (*operation)(const State&, const Request&, Response*)) {
      Add<Request, Response>(method, [operation](Mds& mds, const Request& request,
                                                 const std::shared_ptr<Response>& response, Done done) {
        mds.Read([&](const State& s) { return operation(s, request, response.get()); }, std::move(done));
      });
    }

    template <typename Request, typename Response>
    void Dispatch(const std::string& method,
                  std::function<Status(HeartbeatHandler&, const Request&, Response*)> f) {
      Add<Request, Response>(
          method, [f = std::move(f)](Mds& mds, const Request& request,
                                     const std::shared_ptr<Response>& response, Done done) {
            mds.Dispatch([&](HeartbeatHandler& d) { return f(d, request, response.get()); }, std::move(done));
          });
    }

   private:
    Running& running_;
    const std::string name_;
    std::list<std::string> names_;
  };

  class MdsService final : public Service {
   public:
    explicit MdsService(Running& running) : Service(running, "MdsService") {}
    void Fill();
  };
  class TopologyService final : public Service {
   public:
    explicit TopologyService(Running& running) : Service(running, "TopologyService") {}
    void Fill();
  };
  class HeartbeatService final : public Service {
   public:
    explicit HeartbeatService(Running& running) : Service(running, "HeartbeatService") {}
    void Fill();
  };
  class ScheduleService final : public Service {
   public:
    explicit ScheduleService(Running& running) : Service(running, "ScheduleService") {}
    void Fill();
  };

  template <typename Request, typename Response, typename Work>
  void Handle(const Request& request, Response* response, const Work& work, net::LimitedCall* call,
              bool for_all) {
    ++requests_;
    if (++open_ > kMaxOpen) {
      --open_;
      return Finish(call, {Code::kUnavailable, "too many requests wait already"}, response);
    }
    // The request and the response are gRPC's until the call is finished.
    loop_.Post([this, &request, response, work, call, for_all, peer = call->peer()] {
      auto made = std::make_shared<Response>();
      auto share = std::make_shared<net::HostLimit::Share>();
      Done done = [this, made, share, response, call](Status status) {
        share->reset();
        if (status.ok()) status = call->MayAnswer(made->ByteSizeLong());
        if (status.ok()) *response = std::move(*made);
        if (status.code() == Code::kNotLeader && mds_ != nullptr)
          response->mutable_header()->mutable_leader()->set_address(mds_->leader());
        --open_;
        Finish(call, status, response);
      };
      if (mds_ == nullptr) return done({Code::kUnavailable, "this MDS is beginning or ending"});
      if (for_all && !built_.Take(peer, 1))
        return done({Code::kUnavailable, "too many answers to that machine wait already; try again"});
      work(*mds_, request, made, std::move(done));
      if (for_all) *share = built_.Overdraw(peer, made->ByteSizeLong());
    });
  }

  Loop& loop_;
  Mds* mds_ = nullptr;  // of the loop
  std::atomic<int> open_{0};
  const net::CallLimits limits_;
  const net::HostLimit built_{32 << 20};  // bytes of answers that wait for the ledger
  std::atomic<uint64_t> requests_{0};
  MdsService mds_service_;
  TopologyService topology_service_;
  HeartbeatService heartbeat_service_;
  ScheduleService schedule_service_;
  std::unique_ptr<net::GrpcPort> port_;
};

// In the order of mds.proto.
void Running::MdsService::Fill() {
  Change<proto::CreateFsRequest, proto::CreateFsResponse>("CreateFs", &CreateFs);
  Change<proto::MountFsRequest, proto::MountFsResponse>("MountFs", &MountFs);
  Change<proto::UmountFsRequest, proto::UmountFsResponse>(
      "UmountFs", [](StateTxn& d, OpContext& v, const proto::UmountFsRequest& q, proto::UmountFsResponse*) {
        return UmountFs(d, v, q);
      });
  Add<proto::RefreshSessionRequest, proto::RefreshSessionResponse>(
      "RefreshSession", [](Mds& mds, const proto::RefreshSessionRequest& q, const auto&, Done done) {
        mds.RefreshSession(q.fs_id(), q.session_id(), q.token(), std::move(done));
      });
  Read<proto::GetFsInfoRequest, proto::GetFsInfoResponse>("GetFsInfo", &GetFsInfo);
  Read<proto::ListFsInfoRequest, proto::ListFsInfoResponse>(
      "ListFsInfo", [](const State& s, const proto::ListFsInfoRequest&, proto::ListFsInfoResponse* r) {
        return ListFsInfo(s, r);
      });
  Change<proto::UpdateFsInfoRequest, proto::UpdateFsInfoResponse>(
      "UpdateFsInfo", [](StateTxn& d, OpContext&, const proto::UpdateFsInfoRequest& q,
                         proto::UpdateFsInfoResponse* r) { return UpdateFsInfo(d, q, r); });
  Change<proto::DeleteFsInfoRequest, proto::DeleteFsInfoResponse>(
      "DeleteFsInfo", [](StateTxn& d, OpContext&, const proto::DeleteFsInfoRequest& q,
                         proto::DeleteFsInfoResponse*) { return DeleteFsInfo(d, q); });
  Change<proto::SetWaitingCachesRequest, proto::SetWaitingCachesResponse>(
      "SetWaitingCaches", [](StateTxn& d, OpContext& v, const proto::SetWaitingCachesRequest& q,
                             proto::SetWaitingCachesResponse*) { return SetWaitingCaches(d, v, q); });
  Change<proto::AllocateS3ChunkRequest, proto::AllocateS3ChunkResponse>("AllocateS3Chunk", &AllocateS3Chunk);
  Change<proto::CreateFsTokenRequest, proto::CreateFsTokenResponse>(
      "CreateFsToken", [](StateTxn& d, OpContext&, const proto::CreateFsTokenRequest& q,
                          proto::CreateFsTokenResponse* r) { return CreateFsToken(d, q, r); });
  Read<proto::ListFsTokensRequest, proto::ListFsTokensResponse>("ListFsTokens", &ListFsTokens);
  Change<proto::RevokeFsTokenRequest, proto::RevokeFsTokenResponse>(
      "RevokeFsToken", [](StateTxn& d, OpContext&, const proto::RevokeFsTokenRequest& q,
                          proto::RevokeFsTokenResponse*) { return RevokeFsToken(d, q); });
  Change<proto::SetS3KeysRequest, proto::SetS3KeysResponse>("SetS3Keys", &SetS3Keys);
}

// In the order of topology.proto.
void Running::TopologyService::Fill() {
  using namespace proto;  // NOLINT: nothing but its messages is named here
  Change<CreatePoolRequest, CreatePoolResponse>(
      "CreatePool", [](StateTxn& d, OpContext&, const CreatePoolRequest& q, CreatePoolResponse* r) {
        return CreatePool(d, q, r);
      });
  Change<DeletePoolRequest, DeletePoolResponse>(
      "DeletePool", [](StateTxn& d, OpContext&, const DeletePoolRequest& q, DeletePoolResponse*) {
        return DeletePool(d, q);
      });
  Change<CreateZoneRequest, CreateZoneResponse>(
      "CreateZone", [](StateTxn& d, OpContext&, const CreateZoneRequest& q, CreateZoneResponse* r) {
        return CreateZone(d, q, r);
      });
  Change<DeleteZoneRequest, DeleteZoneResponse>(
      "DeleteZone", [](StateTxn& d, OpContext&, const DeleteZoneRequest& q, DeleteZoneResponse*) {
        return DeleteZone(d, q);
      });
  Change<CreateServerRequest, CreateServerResponse>(
      "CreateServer", [](StateTxn& d, OpContext&, const CreateServerRequest& q, CreateServerResponse* r) {
        return CreateServer(d, q, r);
      });
  Change<DeleteServerRequest, DeleteServerResponse>(
      "DeleteServer", [](StateTxn& d, OpContext&, const DeleteServerRequest& q, DeleteServerResponse*) {
        return DeleteServer(d, q);
      });
  Change<RegisterMetaserverRequest, RegisterMetaserverResponse>("RegisterMetaserver", &JoinCluster);
  Change<RetireMetaserverRequest, RetireMetaserverResponse>(
      "RetireMetaserver", [](StateTxn& d, OpContext&, const RetireMetaserverRequest& q,
                             RetireMetaserverResponse*) { return RetireMetaserver(d, q); });
  Change<DeleteMetaserverRequest, DeleteMetaserverResponse>(
      "DeleteMetaserver", [](StateTxn& d, OpContext& v, const DeleteMetaserverRequest& q,
                             DeleteMetaserverResponse*) { return DeleteMetaserver(d, v, q); });
  Read<ListTopologyRequest, ListTopologyResponse>(
      "ListTopology",
      [](const State& s, const ListTopologyRequest&, ListTopologyResponse* r) { return ListTopology(s, r); });
  Change<CreatePartitionRequest, CreatePartitionResponse>("CreatePartition", &CreatePartition);
  Read<ListPartitionRequest, ListPartitionResponse>("ListPartition", &ListPartition);
  Read<ListCopysetRequest, ListCopysetResponse>(
      "ListCopyset",
      [](const State& s, const ListCopysetRequest&, ListCopysetResponse* r) { return ListCopyset(s, r); });
}

// In the order of heartbeat.proto.
void Running::HeartbeatService::Fill() {
  Dispatch<proto::HeartbeatRequest, proto::HeartbeatResponse>(
      "Heartbeat", [](HeartbeatHandler& d, const proto::HeartbeatRequest& q, proto::HeartbeatResponse* r) {
        return d.Heartbeat(q, r);
      });
  Change<proto::ReportLogPositionRequest, proto::ReportLogPositionResponse>(
      "ReportLogPosition", [](StateTxn& d, OpContext&, const proto::ReportLogPositionRequest& q,
                              proto::ReportLogPositionResponse* r) { return ReportLogPosition(d, q, r); });
}
void Running::ScheduleService::Fill() {
  Dispatch<proto::GetAccessStatusRequest, proto::GetAccessStatusResponse>(
      "GetAccessStatus", [](HeartbeatHandler& d, const proto::GetAccessStatusRequest& q,
                            proto::GetAccessStatusResponse* r) { return d.GetAccessStatus(q, r); });
  Dispatch<proto::GetOperatorsRequest, proto::GetOperatorsResponse>(
      "GetOperators", [](HeartbeatHandler& d, const auto&, proto::GetOperatorsResponse* r) -> Status {
        d.GetOperators(r);
        return {};
      });
  Dispatch<proto::ListMetaserversRequest, proto::ListMetaserversResponse>(
      "ListMetaservers", [](HeartbeatHandler& d, const auto&, proto::ListMetaserversResponse* r) -> Status {
        d.ListMetaservers(r);
        return {};
      });
}

}  // namespace

Result<std::unique_ptr<GrpcService>> GrpcService::Listen(Loop& loop, const std::string& address,
                                                         const net::TlsFiles& tls) {
  auto running = std::make_unique<Running>(loop);
  RETURN_IF_ERROR(running->Listen(address, tls));
  return running;
}

}  // namespace curvefs::mds
