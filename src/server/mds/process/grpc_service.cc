#include "server/mds/process/grpc_service.h"

#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/proto_utils.h>
#include <grpcpp/impl/codegen/server_callback_handlers.h>
#include <grpcpp/impl/service_type.h>

#include <atomic>
#include <list>
#include <utility>

#include "common/net/grpc/credentials.h"
#include "common/net/grpc/port.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/topology.pb.h"
#include "server/mds/client_methods.h"
#include "server/mds/log_positions.h"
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
template <typename Request, typename Operation>
void MutateAndRecord(Mds& mds, const net::Caller& caller, const Request& request, const Operation& operation,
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

class GrpcServiceImpl final : public GrpcService {
 public:
  GrpcServiceImpl(Loop& loop, Reporter reporter)
      : loop_(loop),
        reporter_(std::move(reporter)),
        mds_service_(*this),
        topology_service_(*this),
        heartbeat_service_(*this),
        schedule_service_(*this),
        monitor_service_(*this) {
    mds_service_.RegisterMethods();
    topology_service_.RegisterMethods();
    heartbeat_service_.RegisterMethods();
    schedule_service_.RegisterMethods();
    monitor_service_.RegisterMethods();
  }

  Status Listen(const std::string& address, const net::TlsFiles& tls) {
    ASSIGN_OR_RETURN(port_, net::GrpcPort::Open({address, tls, kMaxMessage, kMaxReplyBytes, kShutdownTimeout},
                                                {&mds_service_, &topology_service_, &heartbeat_service_,
                                                 &schedule_service_, &monitor_service_}));
    SetServing(false);
    return {};
  }
  int port() const override { return port_->port(); }
  void Attach(Mds* mds) override { mds_ = mds; }
  void SetServing(bool leads) override {
    port_->health().SetServingStatus("curvefs.proto.MdsService", leads);
    port_->health().SetServingStatus("curvefs.proto.TopologyService", leads);
    port_->health().SetServingStatus("curvefs.proto.HeartbeatService", leads);
    port_->health().SetServingStatus("curvefs.proto.ScheduleService", leads);
    port_->health().SetServingStatus("curvefs.proto.MonitorService", leads);
  }
  void SetShuttingDown() override { port_->health().SetServingStatus(false); }
  uint64_t requests() const override { return requests_; }

 private:
  // A service whose calls are handed to the loop.
  class Service : public grpc::Service {
   public:
    explicit Service(GrpcServiceImpl& owner, std::string name)
        : owner_(owner), name_("/curvefs.proto." + std::move(name) + "/") {}

   protected:
    // Registers a method. `work(mds, caller, request, response, done)` runs on the loop.
    template <typename Request, typename Response>
    void Add(
        const std::string& method,
        std::function<void(Mds&, const net::Caller&, const Request&, const std::shared_ptr<Response>&, Done)>
            work) {
      names_.push_back(name_ + method);
      AddMethod(new grpc::internal::RpcServiceMethod(names_.back().c_str(),
                                                     grpc::internal::RpcMethod::NORMAL_RPC, nullptr));
      MarkMethodCallback(
          static_cast<int>(names_.size()) - 1,
          new grpc::internal::CallbackUnaryHandler<Request, Response>(
              [owner = &owner_, work = std::move(work), is_public = IsClientMethod(method)](
                  grpc::CallbackServerContext* context, const Request* request, Response* response) {
                auto* call = new net::LimitedCall(owner->limits_, *context);
                const Status admitted = is_public || net::PeerMayServe(*context)
                                            ? call->Begin(request->SpaceUsedLong())
                                            : Status(Code::kNotPermitted, net::kClientOnlyCertificateError);
                if (admitted.ok()) {
                  // Unknown fields from a client must not be stored in a row and passed on to others.
                  if (is_public) const_cast<Request*>(request)->DiscardUnknownFields();
                  owner->template Handle<Request, Response>(*request, response, work, call, is_public,
                                                            net::CallerOf(*context));
                } else {
                  // Free the request now. It is not counted against any limit while the reply is pending.
                  Request().Swap(const_cast<Request*>(request));
                  Finish(call, admitted, response);
                }
                return call;
              }));
    }
    template <typename Request, typename Response>
    void Mutate(const std::string& method,
                Status (*operation)(StateTxn&, OpContext&, const Request&, Response*)) {
      Add<Request, Response>(method, [operation](Mds& mds, const net::Caller& caller, const Request& request,
                                                 const std::shared_ptr<Response>& response, Done done) {
        MutateAndRecord(
            mds, caller, request,
            [&](StateTxn& txn, OpContext& context) {
              return operation(txn, context, request, response.get());
            },
            std::move(done));
      });
    }
    template <typename Request, typename Response>
    void Read(const std::string& method, Status (*operation)(const State&, const Request&, Response*)) {
      Add<Request, Response>(method, [operation](Mds& mds, const net::Caller&, const Request& request,
                                                 const std::shared_ptr<Response>& response, Done done) {
        mds.Read([&](const State& s) { return operation(s, request, response.get()); }, std::move(done));
      });
    }

    template <typename Request, typename Response>
    void Dispatch(const std::string& method,
                  std::function<Status(HeartbeatHandler&, const Request&, Response*)> f) {
      Add<Request, Response>(
          method, [f = std::move(f)](Mds& mds, const net::Caller&, const Request& request,
                                     const std::shared_ptr<Response>& response, Done done) {
            mds.Dispatch([&](HeartbeatHandler& handler) { return f(handler, request, response.get()); },
                         std::move(done));
          });
    }

    GrpcServiceImpl& owner_;

   private:
    const std::string name_;
    std::list<std::string> names_;
  };

  class MdsService final : public Service {
   public:
    explicit MdsService(GrpcServiceImpl& owner) : Service(owner, "MdsService") {}
    void RegisterMethods();
  };
  class TopologyService final : public Service {
   public:
    explicit TopologyService(GrpcServiceImpl& owner) : Service(owner, "TopologyService") {}
    void RegisterMethods();
  };
  class HeartbeatService final : public Service {
   public:
    explicit HeartbeatService(GrpcServiceImpl& owner) : Service(owner, "HeartbeatService") {}
    void RegisterMethods();
  };
  class ScheduleService final : public Service {
   public:
    explicit ScheduleService(GrpcServiceImpl& owner) : Service(owner, "ScheduleService") {}
    void RegisterMethods();
  };
  class MonitorService final : public Service {
   public:
    explicit MonitorService(GrpcServiceImpl& owner) : Service(owner, "MonitorService") {}
    void RegisterMethods();
  };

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
          work(*mds_, caller, request, reply, std::move(done));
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
  MdsService mds_service_;
  TopologyService topology_service_;
  HeartbeatService heartbeat_service_;
  ScheduleService schedule_service_;
  MonitorService monitor_service_;
  std::unique_ptr<net::GrpcPort> port_;
};

// In the order of mds.proto.
void GrpcServiceImpl::MdsService::RegisterMethods() {
  Mutate<proto::CreateFsRequest, proto::CreateFsResponse>("CreateFs", &CreateFs);
  Mutate<proto::MountFsRequest, proto::MountFsResponse>("MountFs", &MountFs);
  Mutate<proto::UmountFsRequest, proto::UmountFsResponse>(
      "UmountFs", [](StateTxn& txn, OpContext& context, const proto::UmountFsRequest& q,
                     proto::UmountFsResponse*) { return UmountFs(txn, context, q); });
  Add<proto::RefreshSessionRequest, proto::RefreshSessionResponse>(
      "RefreshSession",
      [](Mds& mds, const net::Caller& caller, const proto::RefreshSessionRequest& q, const auto&, Done done) {
        mds.RefreshSession(q.fs_id(), q.session_id(), q.token(),
                           [&mds, &q, address = caller.address, done = std::move(done)](Status s) {
                             if (s.ok() && q.has_report())
                               mds.RecordMountReport(q.fs_id(), q.session_id(), q.report(), address);
                             done(std::move(s));
                           });
      });
  Add<proto::GetFsInfoRequest, proto::GetFsInfoResponse>(
      "GetFsInfo",
      [](Mds& mds, const net::Caller&, const proto::GetFsInfoRequest& q, const auto& r, Done done) {
        const auto get = [&](const State& s) -> Status {
          RETURN_IF_ERROR(GetFsInfo(s, q, r.get()));
          FillMaintenance(mds.context(), r->mutable_fs());
          return {};
        };
        mds.Read(get, std::move(done));
      });
  Add<proto::ListFsInfoRequest, proto::ListFsInfoResponse>(
      "ListFsInfo",
      [](Mds& mds, const net::Caller&, const proto::ListFsInfoRequest&, const auto& r, Done done) {
        const auto list = [&](const State& s) -> Status {
          RETURN_IF_ERROR(ListFsInfo(s, r.get()));
          for (proto::FsInfo& fs : *r->mutable_fs()) FillMaintenance(mds.context(), &fs);
          return {};
        };
        mds.Read(list, std::move(done));
      });
  Mutate<proto::UpdateFsInfoRequest, proto::UpdateFsInfoResponse>(
      "UpdateFsInfo", [](StateTxn& txn, OpContext&, const proto::UpdateFsInfoRequest& q,
                         proto::UpdateFsInfoResponse* r) { return UpdateFsInfo(txn, q, r); });
  Mutate<proto::DeleteFsInfoRequest, proto::DeleteFsInfoResponse>(
      "DeleteFsInfo", [](StateTxn& txn, OpContext&, const proto::DeleteFsInfoRequest& q,
                         proto::DeleteFsInfoResponse*) { return DeleteFsInfo(txn, q); });
  Mutate<proto::SetWritebackCachesRequest, proto::SetWritebackCachesResponse>(
      "SetWritebackCaches",
      [](StateTxn& txn, OpContext& context, const proto::SetWritebackCachesRequest& q,
         proto::SetWritebackCachesResponse*) { return SetWritebackCaches(txn, context, q); });
  Mutate<proto::AllocateS3ChunkRequest, proto::AllocateS3ChunkResponse>("AllocateS3Chunk", &AllocateS3Chunk);
  Mutate<proto::CreateFsTokenRequest, proto::CreateFsTokenResponse>(
      "CreateFsToken", [](StateTxn& txn, OpContext&, const proto::CreateFsTokenRequest& q,
                          proto::CreateFsTokenResponse* r) { return CreateFsToken(txn, q, r); });
  Read<proto::ListFsTokensRequest, proto::ListFsTokensResponse>("ListFsTokens", &ListFsTokens);
  Mutate<proto::RevokeFsTokenRequest, proto::RevokeFsTokenResponse>(
      "RevokeFsToken", [](StateTxn& txn, OpContext&, const proto::RevokeFsTokenRequest& q,
                          proto::RevokeFsTokenResponse*) { return RevokeFsToken(txn, q); });
  Mutate<proto::SetS3KeysRequest, proto::SetS3KeysResponse>("SetS3Keys", &SetS3Keys);
  Mutate<proto::ClaimMaintenanceRequest, proto::ClaimMaintenanceResponse>("ClaimMaintenance",
                                                                          &ClaimMaintenance);
  Mutate<proto::UpdateRecoveryKeyRequest, proto::UpdateRecoveryKeyResponse>("UpdateRecoveryKey",
                                                                            &UpdateRecoveryKey);
}

// In the order of topology.proto.
void GrpcServiceImpl::TopologyService::RegisterMethods() {
  using namespace proto;  // NOLINT: this function names only its messages.
  Mutate<CreatePoolRequest, CreatePoolResponse>(
      "CreatePool", [](StateTxn& txn, OpContext&, const CreatePoolRequest& q, CreatePoolResponse* r) {
        return CreatePool(txn, q, r);
      });
  Mutate<DeletePoolRequest, DeletePoolResponse>(
      "DeletePool", [](StateTxn& txn, OpContext&, const DeletePoolRequest& q, DeletePoolResponse*) {
        return DeletePool(txn, q);
      });
  Mutate<CreateZoneRequest, CreateZoneResponse>(
      "CreateZone", [](StateTxn& txn, OpContext&, const CreateZoneRequest& q, CreateZoneResponse* r) {
        return CreateZone(txn, q, r);
      });
  Mutate<DeleteZoneRequest, DeleteZoneResponse>(
      "DeleteZone", [](StateTxn& txn, OpContext&, const DeleteZoneRequest& q, DeleteZoneResponse*) {
        return DeleteZone(txn, q);
      });
  Mutate<CreateServerRequest, CreateServerResponse>(
      "CreateServer", [](StateTxn& txn, OpContext&, const CreateServerRequest& q, CreateServerResponse* r) {
        return CreateServer(txn, q, r);
      });
  Mutate<DeleteServerRequest, DeleteServerResponse>(
      "DeleteServer", [](StateTxn& txn, OpContext&, const DeleteServerRequest& q, DeleteServerResponse*) {
        return DeleteServer(txn, q);
      });
  Add<RegisterMetaserverRequest, RegisterMetaserverResponse>(
      "RegisterMetaserver", [&owner = owner_](Mds& mds, const net::Caller& caller,
                                              const RegisterMetaserverRequest& q, const auto& r, Done done) {
        mds.VerifyAddress(
            q, caller.address, [&owner, caller, &q, r, done = std::move(done)](const Status& verified) {
              if (!verified.ok()) return done(verified);
              if (owner.mds_ == nullptr) return done({Code::kUnavailable, "this MDS is shutting down"});
              MutateAndRecord(
                  *owner.mds_, caller, q,
                  [&](StateTxn& txn, OpContext& context) { return JoinCluster(txn, context, q, r.get()); },
                  done);
            });
      });
  Mutate<RetireMetaserverRequest, RetireMetaserverResponse>(
      "RetireMetaserver", [](StateTxn& txn, OpContext&, const RetireMetaserverRequest& q,
                             RetireMetaserverResponse*) { return RetireMetaserver(txn, q); });
  Mutate<DeleteMetaserverRequest, DeleteMetaserverResponse>(
      "DeleteMetaserver", [](StateTxn& txn, OpContext& context, const DeleteMetaserverRequest& q,
                             DeleteMetaserverResponse*) { return DeleteMetaserver(txn, context, q); });
  Read<ListTopologyRequest, ListTopologyResponse>(
      "ListTopology",
      [](const State& s, const ListTopologyRequest&, ListTopologyResponse* r) { return ListTopology(s, r); });
  Mutate<AbandonCopysetRequest, AbandonCopysetResponse>("AbandonCopyset", &AbandonCopyset);
  Mutate<CreatePartitionRequest, CreatePartitionResponse>("CreatePartition", &CreatePartition);
  Read<ListPartitionRequest, ListPartitionResponse>("ListPartition", &ListPartition);
  Read<ListCopysetRequest, ListCopysetResponse>(
      "ListCopyset",
      [](const State& s, const ListCopysetRequest&, ListCopysetResponse* r) { return ListCopyset(s, r); });
}

// In the order of heartbeat.proto.
void GrpcServiceImpl::HeartbeatService::RegisterMethods() {
  Dispatch<proto::HeartbeatRequest, proto::HeartbeatResponse>(
      "Heartbeat", [](HeartbeatHandler& handler, const proto::HeartbeatRequest& q,
                      proto::HeartbeatResponse* r) { return handler.Heartbeat(q, r); });
  Add<proto::RestoreMdsStateRequest, proto::RestoreMdsStateResponse>(
      "RestoreMdsState", [](Mds& mds, const net::Caller&, const proto::RestoreMdsStateRequest& request,
                            const auto&, Done done) { mds.RestoreState(request, std::move(done)); });
  Mutate<proto::ReportLogPositionRequest, proto::ReportLogPositionResponse>(
      "ReportLogPosition", [](StateTxn& txn, OpContext&, const proto::ReportLogPositionRequest& q,
                              proto::ReportLogPositionResponse* r) { return ReportLogPosition(txn, q, r); });
}
void GrpcServiceImpl::ScheduleService::RegisterMethods() {
  Dispatch<proto::GetAccessStatusRequest, proto::GetAccessStatusResponse>(
      "GetAccessStatus", [](HeartbeatHandler& handler, const proto::GetAccessStatusRequest& q,
                            proto::GetAccessStatusResponse* r) { return handler.GetAccessStatus(q, r); });
  Dispatch<proto::GetOperatorsRequest, proto::GetOperatorsResponse>(
      "GetOperators", [](HeartbeatHandler& handler, const auto&, proto::GetOperatorsResponse* r) -> Status {
        handler.GetOperators(r);
        return {};
      });
  Dispatch<proto::ListMetaserversRequest, proto::ListMetaserversResponse>(
      "ListMetaservers",
      [](HeartbeatHandler& handler, const auto&, proto::ListMetaserversResponse* r) -> Status {
        handler.ListMetaservers(r);
        return {};
      });
}

// In the order of monitor.proto.
void GrpcServiceImpl::MonitorService::RegisterMethods() {
  Add<proto::GetMdsReportRequest, proto::GetMdsReportResponse>(
      "GetMdsReport", [&owner = owner_](Mds&, const net::Caller&, const auto&, const auto& r, Done done) {
        owner.reporter_(r.get(), [done = std::move(done)] { done({}); });
      });
  Add<proto::ListMountReportsRequest, proto::ListMountReportsResponse>(
      "ListMountReports", [](Mds& mds, const net::Caller& caller, const auto&, const auto& r, Done done) {
        const auto list = [&](const State&) -> Status {
          mds.ListMountReports(r.get());
          for (auto& mount : *r->mutable_mount()) {
            if (caller.administrator || !mount.has_report()) continue;
            mount.mutable_report()->clear_lost_path();
            mount.mutable_report()->clear_sampled_inode_id();
          }
          return {};
        };
        mds.Read(list, std::move(done));
      });
  Read<proto::ListEventsRequest, proto::ListEventsResponse>("ListEvents", &ListEvents);
  Add<proto::EvictClientRequest, proto::EvictClientResponse>(
      "EvictClient",
      [](Mds& mds, const net::Caller& caller, const proto::EvictClientRequest& q, const auto&, Done done) {
        MutateAndRecord(
            mds, caller, q, [&](StateTxn& txn, OpContext& context) { return EvictClient(txn, context, q); },
            std::move(done));
        // The replies to these heartbeats wait until the eviction is durable.
        mds.Dispatch([](HeartbeatHandler& handler) { return handler.RequestAllHeartbeats(), Status(); },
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
