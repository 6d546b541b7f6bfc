#include "server/metaserver/process/server.h"

#include <algorithm>
#include <random>
#include <utility>

#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/protowire.h"
#include "meta/proto/client_id.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/shared_numbers.h"
#include "server/metaserver/process/admin_calls.h"
#include "server/metaserver/process/retained_replicas.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kHandOverPoll = std::chrono::milliseconds(20);
constexpr uint64_t kPollsPerAttempt = 40;
constexpr Duration kFinalReportLimit = std::chrono::milliseconds(500);

// The fields of a RequestHeader that routing and the token check need. The header is field 1 of every
// request.
struct PeekedHeader {
  raft::GroupId copyset;
  Duration timeout{};
  uint32_t fs = 0;
  uint64_t session = 0;
  std::string_view token;
};
bool Peek(std::string_view request, PeekedHeader* out) {
  ProtoReader fields(request);
  while (fields.Next()) {
    if (fields.field() != 1) continue;
    ProtoReader header(fields.bytes());
    while (header.Next()) {
      if (header.field() == proto::RequestHeader::kCopysetIdFieldNumber)
        out->copyset = raft::GroupId(header.number());
      if (header.field() == proto::RequestHeader::kFsIdFieldNumber)
        out->fs = static_cast<uint32_t>(header.number());
      if (header.field() == proto::RequestHeader::kSessionIdFieldNumber) out->session = header.number();
      if (header.field() == proto::RequestHeader::kTokenFieldNumber) out->token = header.bytes();
      if (header.field() == proto::RequestHeader::kTimeoutMsFieldNumber)
        out->timeout = std::chrono::milliseconds(std::min<uint64_t>(header.number(), UINT32_MAX));
    }
    return header.ok();  // The handler validates the rest of the request.
  }
  return fields.ok();
}

// Returns true if a read-only token must not call the method. Managing one's own session is always allowed.
bool NeedsWriteAccess(const MetaMethod& method) {
  using proto::MetaCall;
  const auto call = static_cast<MetaCall>(method.number);
  if (call == MetaCall::kListFreed || call == MetaCall::kListUnderusedPacks)
    return true;  // These claim a job that modifies the data store.
  return method.mutates && call != MetaCall::kOpenSession && call != MetaCall::kRenewSession &&
         call != MetaCall::kCloseSession;
}

// The header is field 1 of every response, and a parser merges two occurrences of it.
void AppendRecallWait(Duration wait, std::string* response) {
  proto::CloseSessionResponse any;
  any.mutable_header()->set_recall_wait_us(static_cast<uint32_t>(wait / std::chrono::microseconds(1)));
  any.AppendToString(response);
}

// A recall must never be lost silently, so a failed send closes the connection. The client then drops its
// cache.
class SessionLink final : public ClientLink {
 public:
  explicit SessionLink(net::Session& session)
      : session_(session.weak_from_this()),
        number_(session.number()),
        machine_(net::HostOf(session.connection().remote())) {}
  std::string machine() const override { return machine_; }
  uint64_t number() const override { return number_; }
  void Send(uint16_t type, std::string bytes) override {
    auto session = session_.lock();
    if (!session) return;
    auto push = [session, type](std::string pushed) {
      if (Status s = session->Push(type, std::move(pushed)); !s.ok()) session->Close(std::move(s));
    };
    net::AsioLoop& loop = session->connection().loop();
    if (loop.InLoop()) return push(std::move(bytes));
    loop.Post([push, bytes = std::move(bytes)]() mutable { push(std::move(bytes)); });
  }

 private:
  const std::weak_ptr<net::Session> session_;
  const uint64_t number_;
  const std::string machine_;
};

}  // namespace

MetaServer::MetaServer(ServerOptions options)
    : options_(std::move(options)), started_(Clock::System().Steady()), method_times_(MetaMethods().size()) {
  if (options_.lease_drift)
    options_.group.lease = {
        .clock = &Clock::System(), .tick = options_.tick, .max_drift = *options_.lease_drift};
}

MetaServer::~MetaServer() {
  StopLoops();
}

Result<std::unique_ptr<MetaServer>> MetaServer::Start(ServerOptions options) {
  std::unique_ptr<MetaServer> server(new MetaServer(std::move(options)));
  RETURN_IF_ERROR(server->Open());
  RETURN_IF_ERROR(server->Listen());
  RETURN_IF_ERROR(server->StartLoops());
  server->rollback_guard_->Start([self = server.get()](bool all) { return self->Quarantine(all); });
  return server;
}

Status MetaServer::Open() {
  Disk& disk = Disk::Posix();
  ASSIGN_OR_RETURN(dir_, ServerDir::Open(disk, options_.dir, options_.id, options_.copyset.engine));
  ASSIGN_OR_RETURN(access_, Access::Open(disk, options_.dir));
  options_.copyset.handle_salt = [] {
    std::random_device random;
    return std::uniform_int_distribution<uint64_t>()(random);
  };
  options_.copyset.is_evicted = [this](std::string_view owner) {
    const MutexLock lock(evicted_mu_);
    return !evicted_.empty() && evicted_.contains(proto::ClientIdOf(owner));
  };
  options_.copyset.is_revoked = std::bind_front(&Access::IsRevoked, access_.get());
  if (dir_->engine() == MetaEngine::kRocksdb)
    options_.copyset.rocks.memory = kv::MakeRocksMemory(options_.meta_memory);
  {
    const MutexLock lock(mu_);
    addresses_ = options_.peers;
    for (const auto& [id, text] : dir_->Peers()) {
      if (auto address = net::ParseAddress(text)) addresses_.try_emplace(id, *address);
    }
  }
  mds_epoch_ = dir_->mds_epoch();
  RETURN_IF_ERROR(dir_->CheckLogExists());
  ASSIGN_OR_RETURN(log_, raft::LogStore::Open(disk, dir_->log_dir(), options_.log, nullptr));
  ASSIGN_OR_RETURN(const auto withdrawn, dir_->Withdrawn());
  for (raft::GroupId id : withdrawn) RetainReplicaOrWarn(disk, *dir_, *log_, id);
  const auto durable_seq = [this]() -> uint64_t { return log_->stats().durable; };
  RollbackOptions rollback = options_.rollback;
  if (options_.listen.port != 0) rollback.address = options_.listen.ToString();
  ASSIGN_OR_RETURN(rollback_guard_,
                   RollbackGuard::Open(disk, options_.dir, dir_->id(), durable_seq, std::move(rollback)));
  sync_ = std::make_unique<SyncThread>(
      *log_, [this] { rollback_guard_->AfterSync(); }, [this] { dir_->ProbeDisk(); });
  background_ = std::make_unique<TaskQueue>();
  TrimPeriodically(*log_, *background_);
  return {};
}

Status MetaServer::Listen() {
  if (options_.has_mds)
    routes_ = std::make_unique<PeerRoutes>(Disk::Posix(), options_.dir, [this] { RequestHeartbeat(); });
  if (routes_) driver_ = std::make_unique<TransactionDriver>(*this, *routes_);
  CopysetLoop::Parts parts{
      .disk = &Disk::Posix(),
      .dir = dir_.get(),
      .log = log_.get(),
      .sync = sync_.get(),
      .background = background_.get(),
      .rollback_guard = rollback_guard_.get(),
      .copyset = options_.copyset,
      .routes = routes_.get(),
      .driver = driver_.get(),
      .dialer = {.connection = {.tls = options_.tls}, .hello = {.cluster = options_.cluster}},
      .address_of = [this](raft::ReplicaId replica) { return AddressOf(replica); }};
  // The transport needs a loop and the loops need the transport, so they are connected afterwards.
  for (size_t i = 0; i < options_.loops; ++i)
    loops_.push_back(
        std::make_unique<CopysetLoop>(i, parts, options_.make_engine(), options_.group, options_.tick));
  net::AsioLoop& first = loops_[0]->loop();
  const net::ConnectionOptions connection{.tls = options_.tls};
  transport_ = std::make_unique<raft::NetTransport>(
      first, dir_->id(),
      raft::NetTransportOptions{
          .connection = connection,
          .cluster = options_.cluster,
          .process_of = MetaserverOf,
          .keepalive_interval = options_.tick,
          .liveness_timeout = options_.tick * options_.group.election_ticks / 2,
          .checkpoint_bytes_per_second = options_.checkpoint_bytes_per_second,
          .make_info = std::bind_front(&RollbackGuard::MessageFor, rollback_guard_.get()),
          .on_info = std::bind_front(&RollbackGuard::OnMessage, rollback_guard_.get())});
  for (auto& loop : loops_) loop->SetTransport(*transport_);
  transport_->Start(*this);
  {
    const MutexLock lock(mu_);
    for (const auto& [id, address] : addresses_) {
      if (id != dir_->id()) transport_->SetPeer(id, address);
    }
  }
  server_ = std::make_unique<net::Server>(
      net::ServerEvents{
          .opened = [](net::Session& session) { session.context = std::make_shared<SessionLink>(session); },
          .request =
              [this](net::Session& session, const net::Request& request, net::Reply reply) {
                if (IsForAdministrators(request.type) && !session.connection().PeerMayServe())
                  return reply(EncodeFailure({Code::kNotPermitted, net::kClientOnlyCertificateError}));
                Handle(
                    request.type, request.bytes,
                    [reply = std::move(reply)](std::string bytes) { reply(std::move(bytes)); },
                    std::static_pointer_cast<SessionLink>(session.context));
              }},
      net::ServerOptions{.max_rate = options_.client_rate});
  std::vector<net::AsioLoop*> lanes;
  for (auto& loop : loops_) lanes.push_back(&loop->loop());
  net::ListenerOptions listen{.address = options_.listen,
                              .connection = connection,
                              .hello = {.sender = dir_->id(), .cluster = options_.cluster}};
  const auto admit = [this](const net::Hello& theirs, net::Hello* reply) {
    return theirs.role == net::Role::kSession ? Status() : transport_->Admit(theirs, reply);
  };
  const auto adopt = [this](net::ConnectionPtr c) {
    if (c->peer_hello().role == net::Role::kSession) return server_->Adopt(std::move(c));
    transport_->Adopt(std::move(c));
  };
  ASSIGN_OR_RETURN(listener_,
                   net::Listener::Open(first, listen, {.admit = admit, .connected = adopt}, lanes));
  address_ = listener_->address();
  advertised_address_ = options_.advertise.host.empty() ? address_ : options_.advertise;
  if (advertised_address_.port == 0) advertised_address_.port = address_.port;
  return {};
}

Status MetaServer::StartLoops() {
  ASSIGN_OR_RETURN(const auto copysets, dir_->Copysets());
  std::vector<std::vector<CopysetDescription>> by_loop(loops_.size());
  for (const CopysetDescription& d : copysets) by_loop[LoopNumber(d.id, loops_.size())].push_back(d);
  std::vector<std::future<Status>> loads;
  for (auto& loop : loops_) {
    const auto loaded = std::make_shared<std::promise<Status>>();
    const auto ended = std::make_shared<std::promise<void>>();
    loads.push_back(loaded->get_future());
    threads_.push_back(ended->get_future());
    options_.start_thread([loaded, ended, &loop = *loop, replicas = std::move(by_loop[loop->number()])] {
      const Status s = loop.Load(replicas);
      loaded->set_value(s);
      if (s.ok()) loop.Run();
      ended->set_value();  // The server may be destroyed from now on.
    });
  }
  for (const auto& load : loads) load.wait();
  for (auto& load : loads) RETURN_IF_ERROR(load.get());
  return {};
}

void MetaServer::StopLoops() {
  if (stopped_) return;
  stopped_ = true;
  if (driver_) driver_->Stop();
  if (rollback_guard_) rollback_guard_->Stop();  // A quarantine in progress needs the loops.
  for (auto& loop : loops_) loop->loop().Stop();
  for (const auto& thread : threads_) thread.wait();
  // Destroy the helper threads first, because they post to the loops, and the loops last.
  sync_.reset();
  background_.reset();
  listener_.reset();
  server_.reset();
  for (auto& loop : loops_) loop->Clear();
  transport_.reset();
  loops_.clear();
}

void MetaServer::HandOver() {
  const SteadyTime limit = Clock::System().Steady() + options_.handover_limit;
  for (uint64_t polls = 0; Clock::System().Steady() < limit; ++polls) {
    std::atomic<bool> leads{false};
    OnEveryLoop([&](CopysetLoop& loop) {
      if (!loop.HandOver(polls / kPollsPerAttempt)) leads = true;
    });
    if (!leads) break;
    SleepFor(kHandOverPoll);
  }
}

void MetaServer::Shutdown() {
  server_->CloseAll({Code::kUnavailable, "the metaserver is shutting down"});
  // One more iteration of every loop flushes the queued messages.
  OnEveryLoop([](CopysetLoop&) {});
  StopLoops();
  rollback_guard_->FlushToMds(kFinalReportLimit);
}

Status MetaServer::Quarantine(bool all) {
  std::vector<Status> results(loops_.size());
  OnEveryLoop([&](CopysetLoop& loop) { results[loop.number()] = loop.Quarantine(all); });
  for (const Status& result : results) RETURN_IF_ERROR(result);
  return {};
}

void MetaServer::OnEveryLoop(const std::function<void(CopysetLoop&)>& f) {
  std::vector<std::future<void>> calls;
  for (auto& loop : loops_) {
    const auto call = std::make_shared<std::promise<void>>();
    calls.push_back(call->get_future());
    loop->loop().Post([call, &f, &loop = *loop] {
      f(loop);
      call->set_value();
    });
  }
  for (const auto& call : calls) call.wait();
}

void MetaServer::Handle(uint16_t number, std::string_view request, ReplyCallback reply,
                        std::shared_ptr<ClientLink> link) {
  const bool peer = (number & proto::kPeerCall) != 0;
  const MetaMethod* method = FindMetaMethod(static_cast<uint16_t>(number & ~proto::kPeerCall));
  if (method == nullptr) {
    if (const AdminMethod* admin = FindAdminMethod(number))
      return admin->run(*this, request, std::move(reply));
    return reply(EncodeFailure(
        {Code::kNotSupported,
         fmt::format("unknown RPC method {}; the client may be newer than this metaserver", number)}));
  }
  PeekedHeader header;
  if (!Peek(request, &header))
    return reply(EncodeFailure({Code::kInvalid, fmt::format("malformed {} request", method->name)}));
  CopysetLoop& loop = LoopFor(header.copyset);
  const SteadyTime arrived = Clock::System().Steady();
  if (loop.loop().InLoop())
    return HandleMeta(*method, peer, loop, header.copyset, FsId(header.fs), header.session, header.token,
                      request, std::move(reply), std::move(link), arrived);
  loop.loop().Post([this, method, peer, &loop, header, token = std::string(header.token),
                    bytes = std::string(request), reply = std::move(reply), link = std::move(link),
                    arrived]() mutable {
    if (header.timeout > Duration::zero() && Clock::System().Steady() - arrived > header.timeout)
      return reply(EncodeFailure(
          {Code::kUnavailable, "the request timed out in the metaserver's queue; it was not executed"}));
    HandleMeta(*method, peer, loop, header.copyset, FsId(header.fs), header.session, token, bytes,
               std::move(reply), std::move(link), arrived);
  });
}

void MetaServer::HandleMeta(const MetaMethod& method, bool peer, CopysetLoop& loop, raft::GroupId id, FsId fs,
                            uint64_t session, std::string_view token, std::string_view request,
                            ReplyCallback reply, std::shared_ptr<ClientLink> link, SteadyTime arrived) {
  HostedCopyset* hosted = loop.Find(id);
  if (hosted == nullptr) {
    // The replica may have moved. kNotLeader makes the client try another server; kNotFound would become
    // ENOENT.
    return reply(EncodeFailure({Code::kNotLeader, fmt::format("copyset {} is not on this metaserver", id)}));
  }
  Result<meta::Tenant> tenant = hosted->IsTenant(fs) ? hosted->Identify(fs) : meta::Tenant();
  if (!tenant)  // A follower's state may lag.
    return reply(FailureOf(hosted->target, hosted->group->leads() ? tenant.error() : Code::kNotLeader));
  const std::string& fs_uuid = hosted->IsTenant(fs) ? tenant->uuid : hosted->description.fs_uuid;
  auto checked = peer ? Access::Right()
                      : access_->Check({.fs = fs.value,
                                        .fs_uuid = fs_uuid,
                                        .token = token,
                                        .mutates = NeedsWriteAccess(method),
                                        .needs_rules = tenant->requires_token},
                                       Clock::System().Wall());
  if (!checked) return reply(EncodeFailure(checked.error()));
  Access::Right& right = *checked;
  const std::shared_ptr<TimeHistogram> copyset_latency(
      hosted->meters, method.mutates ? &hosted->meters->mutations : &hosted->meters->reads);
  TimeHistogram& method_latency = method_times_[static_cast<size_t>(&method - MetaMethods().data())];
  MetaTarget target = hosted->target;
  target.authorized_fs = fs;
  target.subdir = std::move(right.subdir);
  target.read_only = right.read_only;
  target.squash = right.squash;
  target.volume = right.volume;
  target.covers_tenants = right.covers_tenants;
  target.peer = peer;
  target.upgrade_pending = upgrade_pending_;
  if (driver_ && method.number == std::to_underlying(proto::MetaCall::kRunTransaction))
    target.drive =
        std::bind_front(&TransactionDriver::Run, driver_.get(), TransactionDriver::Origin{id, fs, fs_uuid});
  if (driver_ && method.number == std::to_underlying(proto::MetaCall::kTakeCut))
    target.cut =
        std::bind_front(&TransactionDriver::Cut, driver_.get(), TransactionDriver::Origin{id, fs, fs_uuid});
  target.link = std::move(link);
  hosted->copyset->session_table().CountRequest(session, fs);
  if (hosted->shared() && method.mutates) ++hosted->tenant_mutations[fs];
  const auto wait = std::make_shared<RecallWait>();
  const RecallWait::Scope scope(wait);
  method.run(target, request,
             [copyset_latency, &method_latency, arrived, wait, reply = std::move(reply)](std::string bytes) {
               const Duration took = Clock::System().Steady() - arrived;
               copyset_latency->Record(took);
               method_latency.Record(took);
               if (wait->total > Duration()) AppendRecallWait(wait->total, &bytes);
               reply(std::move(bytes));
             });
}

Status MetaServer::CheckMdsEpoch(uint64_t epoch) {
  if (epoch == 0 || epoch == mds_epoch_) return {};
  if (epoch >= proto::kMaxMdsEpoch)
    return {Code::kInvalid, fmt::format("the MDS leadership epoch {} is out of range", epoch)};
  const MutexLock lock(mu_);
  if (epoch < dir_->mds_epoch()) {
    return {Code::kNotPermitted,
            fmt::format("rejected a command from a deposed MDS: its leadership epoch is {}, but this "
                        "metaserver has seen epoch {}",
                        epoch, dir_->mds_epoch())};
  }
  RETURN_IF_ERROR(dir_->SetMdsEpoch(epoch));
  mds_epoch_ = epoch;
  return {};
}

Status MetaServer::DropAccessRules(const std::string& fs_uuid) {
  // In the order in which a replica passes through these states, so that none is missed.
  ASSIGN_OR_RETURN(auto replicas, dir_->Copysets());
  ASSIGN_OR_RETURN(const auto withdrawn, dir_->Withdrawn());
  ASSIGN_OR_RETURN(const auto retained, dir_->Retained());
  for (const RetainedReplica& replica : retained) replicas.push_back(replica.description);
  if (!withdrawn.empty() ||
      std::ranges::find(replicas, fs_uuid, &CopysetDescription::fs_uuid) != replicas.end())
    return {};
  return access_->RemoveFileSystem(fs_uuid);
}

void MetaServer::SetPeerAddress(raft::ReplicaId replica, const std::string& text) {
  const MetaserverId id = MetaserverOf(replica);
  if (text.empty() || id == 0 || id == dir_->id()) return;
  auto address = net::ParseAddress(text);
  if (!address) return;
  {
    const MutexLock lock(mu_);
    net::Address& known = addresses_[id];
    if (known == *address) return;
    known = *address;
    std::map<MetaserverId, std::string> peers;
    for (const auto& [other, where] : addresses_) peers[other] = where.ToString();
    if (Status s = dir_->SetPeers(peers); !s.ok())
      LogWarning("failed to persist peer addresses", {{"path", dir_->path() + "/peers"}, {"error", s}});
  }
  transport_->SetPeer(id, *address);
}

std::string MetaServer::AddressOf(raft::ReplicaId replica) const {
  const MetaserverId id = MetaserverOf(replica);
  if (id == dir_->id()) return advertised_address_.ToString();
  const MutexLock lock(mu_);
  auto it = addresses_.find(id);
  return it == addresses_.end() ? std::string() : it->second.ToString();
}

proto::ServerReport MetaServer::Report() const {
  proto::ServerReport report = options_.report;
  report.set_certificate_expires_s(net::CertificateExpiry(options_.tls_files));
  if (const Duration stalled = DiskStalledFor(); stalled > Duration()) {
    report.set_disk_stalled_ms(static_cast<uint64_t>(stalled / std::chrono::milliseconds(1)));
  } else if (const auto space = report_disk_.Space(options_.dir)) {
    report.set_disk_bytes(space->total_bytes);
    report.set_disk_free_bytes(space->free_bytes);
  }
  report.set_wall_time_ns(Clock::System().Wall().ns);
  return report;
}

void MetaServer::SetEvictedClients(std::set<std::string> ids) {
  {
    const MutexLock lock(evicted_mu_);
    if (evicted_ == ids) return;
    evicted_ = std::move(ids);
  }
  for (auto& loop : loops_) {
    loop->loop().Post([&loop = *loop] {
      for (const auto& [id, hosted] : loop.copysets()) hosted->copyset->FenceEvictedClients();
    });
  }
}

void MetaServer::SetRoutes(const proto::CopysetRoutes& routes) {
  if (routes_) routes_->Update(routes);
}

void MetaServer::RequestHeartbeat() {
  const MutexLock lock(mu_);
  if (heartbeat_trigger_) heartbeat_trigger_();
}

void MetaServer::SetHeartbeatTrigger(std::function<void()> trigger) {
  const MutexLock lock(mu_);
  heartbeat_trigger_ = std::move(trigger);
}

uint64_t MetaServer::LogBytes(raft::GroupId id) const {
  const auto info = log_->Info(id);
  return info ? info->bytes : 0;
}

// ---- raft::NetTransport::Receiver

Loop* MetaServer::LoopOf(raft::GroupId group) {
  return &LoopFor(group).loop();
}
void MetaServer::Receive(raft::Message message) {
  CopysetLoop& loop = LoopFor(message.group);
  if (loop.MayReceive(message.group)) loop.host().Receive(std::move(message));
}
void MetaServer::Receive(raft::CheckpointChunk chunk) {
  CopysetLoop& loop = LoopFor(chunk.group);
  if (loop.MayReceive(chunk.group)) loop.host().Receive(std::move(chunk));
}
void MetaServer::Receive(raft::CheckpointReply reply) {
  LoopFor(reply.group).host().Receive(std::move(reply));
}
void MetaServer::OnUnreachable(raft::GroupId group, raft::ReplicaId replica) {
  LoopFor(group).host().ReportUnreachable(group, replica);
}

}  // namespace curvefs::metaserver
