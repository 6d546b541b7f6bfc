#include "server/mds/process/grpc_service.h"

#include <atomic>
#include <tuple>
#include <utility>
#include <vector>

#include "common/net/grpc/port.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/request_size.h"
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
using Message = google::protobuf::Message;
using Work = std::function<void(const net::Caller&, const Message& request, Message* response, Done)>;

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

class GrpcServiceImpl final : public GrpcService {
 public:
  GrpcServiceImpl(Loop& loop, Reporter reporter, bool invitations)
      : loop_(loop), reporter_(std::move(reporter)) {
    AddMdsService();
    AddTopologyService();
    AddHeartbeatServices();
    AddMonitorService();
    if (invitations) AddMembershipService();
  }

  std::vector<net::GrpcMethod> TakeMethods() { return std::move(methods_); }
  Status Listen(const std::string& address, const net::TlsFiles& tls) {
    const net::GrpcPortOptions options{.address = address,
                                       .tls = tls,
                                       .max_request = kMaxMessage,
                                       .max_reply = kMaxReplyBytes,
                                       .shutdown_timeout = kShutdownTimeout,
                                       .encode_failure = [](const Status& s) { return EncodeFailure(s); }};
    uses_tls_ = tls.given();
    ASSIGN_OR_RETURN(port_, net::GrpcPort::Open(options, TakeMethods()));
    SetServing(false);
    return {};
  }
  int port() const override { return port_->port(); }
  void Attach(Mds* mds) override { mds_ = mds; }
  void SetServing(bool leads) override {
    for (const std::string& service : services_) port_->SetServing(leads, service);
  }
  void SetShuttingDown() override { port_->SetServing(false); }
  uint64_t requests() const override { return requests_; }

 private:
  // A request in progress, and its part of the limits.
  struct Call {
    net::Caller caller;
    bool is_public = false;
    net::GrpcMethod::Reply reply;
    std::unique_ptr<Message> request{}, response{};
    net::HostLimit::Share slot{}, request_memory{}, response_memory{};
  };

  void AddMdsService();
  void AddTopologyService();
  void AddHeartbeatServices();
  void AddMonitorService();
  void AddMembershipService();

  // Adds the method that is named after `Request` to the last service. `work` runs on the loop while mds_ is
  // set. The request and the response are valid until it calls `done`.
  template <typename Request, typename Response>
  void Add(std::function<void(const net::Caller&, const Request&, Response*, Done)> work) {
    AddMethod(Request::default_instance(), Response::default_instance(),
              [work](const net::Caller& caller, const Message& q, Message* r, Done done) {
                work(caller, static_cast<const Request&>(q), static_cast<Response*>(r), std::move(done));
              });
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

  void AddMethod(const Message& request_type, const Message& response_type, const Work& work) {
    const std::string& type = request_type.GetDescriptor()->name();
    const std::string method = type.substr(0, type.rfind("Request"));
    const bool is_public = IsClientMethod(method);
    const auto admit = [=, this, &request_type, &response_type](
                           const net::Caller& caller, std::string_view bytes, net::GrpcMethod::Reply reply) {
      ++requests_;
      const auto call = std::make_shared<Call>(caller, is_public, reply);
      call->request.reset(request_type.New());
      call->response.reset(response_type.New());
      if (const Status s = proto::ParseRequest(bytes, call->request.get()); !s.ok())
        return reply(EncodeFailure(s));
      // Unknown fields from a client must not be stored in a row and passed on to others.
      if (is_public) call->request->DiscardUnknownFields();
      call->slot = open_.TryAcquire(caller.peer, 1);
      call->request_memory = parsed_requests_.TryAcquire(caller.peer, call->request->SpaceUsedLong());
      if (!call->slot || !call->request_memory)
        return reply(
            EncodeFailure({Code::kUnavailable, "the MDS has too many requests in progress; try again"}));
      loop_.Post([this, call, work] { Run(call, work); });
    };
    methods_.push_back({services_.back(), method, !is_public, admit});
  }

  void Run(const std::shared_ptr<Call>& call, const Work& work) {
    const Done done = [this, call](const Status& s) {
      std::string bytes = EncodeFailure(s, 0, mds_ != nullptr ? mds_->leader() : "");  // Only the header.
      if (s.ok()) call->response->AppendToString(&bytes);
      call->reply(std::move(bytes));
    };
    const std::string& peer = call->caller.peer;
    if (mds_ == nullptr) return done({Code::kUnavailable, "this MDS is starting or shutting down"});
    if (call->is_public && !pending_replies_.TryAcquire(peer, 1))
      return done(
          {Code::kUnavailable, "the MDS has too many pending replies to this client machine; try again"});
    Status accepted =
        mds_->serves() ? CheckCertificateName(mds_->state(), call->caller.certificate) : Status();
    // The metaserver's own token authenticates these two, and they must not pause while it renews its
    // certificate.
    const bool reports = call->request->GetDescriptor() == proto::HeartbeatRequest::descriptor() ||
                         call->request->GetDescriptor() == proto::ReportLogPositionRequest::descriptor();
    if (accepted.ok() && mds_->serves() && !call->is_public && !reports && uses_tls_)
      accepted = CheckIssuer(mds_->state(), mds_->context(), call->caller.pem);
    if (!accepted.ok()) return done(accepted);
    work(call->caller, *call->request, call->response.get(), done);
    if (call->is_public)
      call->response_memory = pending_replies_.Overdraw(peer, call->response->ByteSizeLong());
  }

  Loop& loop_;
  const Reporter reporter_;
  bool uses_tls_ = true;
  Mds* mds_ = nullptr;  // Accessed only on the loop.
  const net::HostLimit open_{kMaxOpen, kMaxOpen};
  const net::HostLimit parsed_requests_{128 << 20};  // In bytes.
  const net::HostLimit pending_replies_{32 << 20};   // Bytes of replies that wait for an etcd commit.
  std::atomic<uint64_t> requests_{0};
  std::vector<std::string> services_;
  std::vector<net::GrpcMethod> methods_;  // Listen passes them to the port.
  std::unique_ptr<net::GrpcPort> port_;
};

void GrpcServiceImpl::AddMdsService() {
  using namespace proto;  // NOLINT: these functions name only its messages.
  services_.emplace_back("curvefs.proto.MdsService");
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
  Mutate<UpdateReplicaRequest, UpdateReplicaResponse>(&UpdateReplica);
  Mutate<GetBackupSettingsRequest, GetBackupSettingsResponse>(&GetBackupSettings);
  Read<ListFsTokensRequest, ListFsTokensResponse>(&ListFsTokens);
  Read<GetFsInfoRequest, GetFsInfoResponse>([this](const State& s, const auto& q, auto* r) -> Status {
    RETURN_IF_ERROR(GetFsInfo(s, q, r));
    FillStatus(mds_->context(), r->mutable_fs());
    return {};
  });
  Read<ListFsInfoRequest, ListFsInfoResponse>([this](const State& s, const auto&, auto* r) -> Status {
    RETURN_IF_ERROR(ListFsInfo(s, r));
    for (proto::FsInfo& fs : *r->mutable_fs()) FillStatus(mds_->context(), &fs);
    return {};
  });
  Add<CreateForkRequest, CreateForkResponse>([this](auto& caller, auto& q, auto* r, Done done) {
    const auto create = [&](StateTxn& txn, OpContext& context) { return CreateFork(txn, context, q, r); };
    MutateAndRecord(*mds_, caller, q, create, [mds = mds_, done](const Status& s) {
      if (s.ok()) mds->ProvisionNow();
      done(s);
    });
  });
  Add<DeleteForkRequest, DeleteForkResponse>([this](auto& caller, auto& q, auto*, Done done) {
    // Without TLS, every caller counts as an administrator, but one that presents a token is held to it.
    const bool administrator = caller.administrator && (uses_tls_ || q.token().empty());
    const auto remove = [&](StateTxn& txn, OpContext& context) {
      return DeleteFork(txn, context, q, administrator);
    };
    MutateAndRecord(*mds_, caller, q, remove, std::move(done));
  });
  Add<JoinCacheGroupRequest, JoinCacheGroupResponse>([this](auto& caller, auto& q, auto* r, Done done) {
    const auto join = [&](StateTxn& txn, OpContext& context) {
      return JoinCacheGroup(txn.state(), context, q, caller.address, r);
    };
    mds_->Mutate(join, std::move(done));
  });
  Add<RefreshSessionRequest, RefreshSessionResponse>(
      [this](const net::Caller& caller, const RefreshSessionRequest& q, auto* r, Done done) {
        if (mds_->serves()) r->set_enrollment_digest(EnrollmentDigest(mds_->state()));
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
  services_.emplace_back("curvefs.proto.TopologyService");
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
  Read<ListTopologyRequest, ListTopologyResponse>([this](auto& s, auto&, auto* r) {
    ListHosts(s, mds_->context(), r->mutable_host());
    for (Host& host : *r->mutable_host()) host.clear_secret_hash();
    return ListTopology(s, r);
  });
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
  services_.emplace_back("curvefs.proto.HeartbeatService");
  Dispatch<HeartbeatRequest, HeartbeatResponse>(&HeartbeatHandler::Heartbeat);
  Mutate<ReportLogPositionRequest, ReportLogPositionResponse>(&ReportLogPosition);
  Add<RestoreMdsStateRequest, RestoreMdsStateResponse>(
      [this](auto&, auto& q, auto*, Done done) { mds_->RestoreState(q, std::move(done)); });

  services_.emplace_back("curvefs.proto.ScheduleService");
  Dispatch<GetAccessStatusRequest, GetAccessStatusResponse>(&HeartbeatHandler::GetAccessStatus);
  Dispatch<GetOperatorsRequest, GetOperatorsResponse>(
      [](auto& handler, auto&, auto* r) { return handler.GetOperators(r), Status(); });
  Dispatch<ListMetaserversRequest, ListMetaserversResponse>(
      [](auto& handler, auto&, auto* r) { return handler.ListMetaservers(r), Status(); });
}

void GrpcServiceImpl::AddMonitorService() {
  using namespace proto;  // NOLINT
  services_.emplace_back("curvefs.proto.MonitorService");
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

void GrpcServiceImpl::AddMembershipService() {
  using namespace proto;  // NOLINT
  services_.emplace_back("curvefs.proto.MembershipService");
  Mutate<EnrollRequest, EnrollResponse>(&Enroll);
  methods_.back().for_anonymous_callers = true;
  Mutate<UpdateMembershipRequest, UpdateMembershipResponse>(&UpdateMembership);
  Read<GetMembershipRequest, GetMembershipResponse>(
      [this](auto& s, auto&, auto* r) { return GetMembership(s, mds_->context(), r->mutable_membership()); });
}

}  // namespace

Result<std::unique_ptr<GrpcService>> GrpcService::Listen(Loop& loop, const std::string& address,
                                                         const net::TlsFiles& tls, Reporter reporter,
                                                         bool invitations) {
  auto owner = std::make_unique<GrpcServiceImpl>(loop, std::move(reporter), invitations);
  RETURN_IF_ERROR(owner->Listen(address, tls));
  return owner;
}

std::unique_ptr<GrpcService> GrpcService::WithoutPort(Loop& loop, Reporter reporter,
                                                      std::vector<net::GrpcMethod>* methods) {
  auto owner = std::make_unique<GrpcServiceImpl>(loop, std::move(reporter), /*invitations=*/false);
  *methods = owner->TakeMethods();
  return owner;
}

}  // namespace curvefs::mds
