#include "server/metaserver/process/heartbeats.h"

#include <absl/strings/str_join.h>

#include <algorithm>
#include <future>
#include <utility>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/log.h"
#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/shared_numbers.h"
#include "server/metaserver/process/admin_calls.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kFirstRegisterTimeout = std::chrono::seconds(5);  // How long Start waits for the MDS.
constexpr Duration kCallTimeout = std::chrono::seconds(10);
constexpr Duration kHeartbeatRetryDelay = std::chrono::seconds(1);
constexpr Duration kMinHeartbeatInterval = std::chrono::milliseconds(50),
                   kMaxHeartbeatInterval = std::chrono::minutes(10);
// The MDS repeats a command that times out in its next heartbeat reply.
constexpr uint32_t kCommandLimitMs = 10'000;

proto::RegisterMetaserverRequest RequestOf(const MdsOptions& options, const Registration& registration) {
  proto::RegisterMetaserverRequest request;
  request.set_uuid(registration.uuid);
  request.set_token(registration.token);
  request.set_cluster_uuid(registration.cluster);
  request.set_pool(options.pool);
  request.set_zone(options.zone);
  request.set_host_name(options.host_name);
  return request;
}

// Returns true for the errors that a retry cannot fix.
bool IsRejection(const Status& s) {
  return s.code() == Code::kNotPermitted || s.code() == Code::kInvalid || s.code() == Code::kExists;
}

proto::MdsStateCopy SummaryOfCopy(const std::string& encoded) {
  proto::MdsStateCopy copy;
  if (!copy.ParseFromString(encoded)) copy.Clear();
  copy.clear_row();
  return copy;
}

// Has its own link, so that a report never waits behind a heartbeat.
struct GrpcMdsWitness final : MdsWitness {
  Result<proto::LogPosition> Report(const proto::LogPositionReport& report) override {
    proto::ReportLogPositionRequest request;
    request.set_metaserver_id(registration.metaserver_id);
    request.set_token(registration.token);
    *request.mutable_report() = report;
    proto::ReportLogPositionResponse response;
    RETURN_IF_ERROR(link->ReportLogPosition(request, &response, kCallTimeout));
    return response.recorded();
  }
  void Cancel() override { link->Cancel(); }

  Registration registration;
  std::unique_ptr<MdsLink> link;
};

}  // namespace

Result<std::shared_ptr<MdsWitness>> MakeMdsWitness(const MdsOptions& options) {
  auto witness = std::make_shared<GrpcMdsWitness>();
  ASSIGN_OR_RETURN(witness->registration, Registration::LoadOrCreate(Disk::Posix(), options.dir));
  ASSIGN_OR_RETURN(witness->link, MdsLink::Create(options.mds, options.tls));
  return witness;
}

Result<MetaserverId> Heartbeats::Identify(const MdsOptions& options) {
  ASSIGN_OR_RETURN(Registration registration, Registration::LoadOrCreate(Disk::Posix(), options.dir));
  if (registration.metaserver_id != 0) return registration.metaserver_id;
  ASSIGN_OR_RETURN(const auto link, MdsLink::Create(options.mds, options.tls));
  proto::RegisterMetaserverResponse response;
  LogInfo("waiting for the MDS to register this new metaserver", {{"mds", absl::StrJoin(options.mds, ",")}});
  for (Duration limit = kFirstRegisterTimeout;;
       limit = std::min<Duration>(2 * limit, std::chrono::minutes(1))) {
    const Status s = link->Register(RequestOf(options, registration), &response, limit);
    if (s.ok()) break;
    if (s != Code::kUnavailable) return Fail(s);
    LogWarning("failed to register with the MDS; retrying", {{"error", s}});
  }
  registration.metaserver_id = response.metaserver().metaserver_id();
  registration.cluster = response.cluster_uuid();
  if (registration.metaserver_id == 0 || registration.cluster.empty())
    return Fail(Code::kCorrupt, "the MDS's reply to the registration has no metaserver id or cluster UUID");
  RETURN_IF_ERROR(registration.Write(Disk::Posix(), options.dir));
  return registration.metaserver_id;
}

Heartbeats::Heartbeats(MdsOptions options, MetaServer& server, std::string grpc_address)
    : options_(std::move(options)),
      server_(server),
      grpc_address_(std::move(grpc_address)),
      last_ids_(Disk::Posix(), options_.dir),
      mds_state_(SummaryOfCopy(
          Disk::Posix().ReadWholeFile(options_.dir + proto::kMdsStateFile, 64 << 20).value_or(""))) {}

Result<std::unique_ptr<Heartbeats>> Heartbeats::Start(MdsOptions options, MetaServer& server,
                                                      std::string grpc_address) {
  std::unique_ptr<Heartbeats> heartbeats(new Heartbeats(std::move(options), server, std::move(grpc_address)));
  ASSIGN_OR_RETURN(heartbeats->registration_,
                   Registration::LoadOrCreate(Disk::Posix(), heartbeats->options_.dir));
  ASSIGN_OR_RETURN(heartbeats->link_, MdsLink::Create(heartbeats->options_.mds, heartbeats->options_.tls));
  const Status registered = heartbeats->Register(kFirstRegisterTimeout);
  if (IsRejection(registered)) return Fail(registered);
  if (!registered.ok())
    LogWarning("failed to register with the MDS; retrying in the background", {{"error", registered}});
  server.SetHeartbeatTrigger([self = heartbeats.get()] {
    const MutexLock lock(self->mu_);
    self->requested_ = true;
    self->changed_.NotifyAll();
  });
  heartbeats->thread_ = std::thread(&Heartbeats::Run, heartbeats.get(), registered.ok());
  return heartbeats;
}

Heartbeats::~Heartbeats() {
  server_.SetHeartbeatTrigger(nullptr);
  {
    const MutexLock lock(mu_);
    stopping_ = true;
    changed_.NotifyAll();
  }
  if (link_) link_->Cancel();
  if (thread_.joinable()) thread_.join();
}

Status Heartbeats::Register(Duration limit) {
  proto::RegisterMetaserverRequest request = RequestOf(options_, registration_);
  request.set_known_id(static_cast<uint32_t>(server_.id()));
  request.set_address(server_.advertised_address().ToString());
  request.set_verify_address(true);
  request.set_grpc_address(grpc_address_);
  proto::RegisterMetaserverResponse response;
  RETURN_IF_ERROR(link_->Register(request, &response, limit));
  if (response.metaserver().metaserver_id() != server_.id()) {
    return {Code::kExists,
            fmt::format("the MDS has registered this metaserver with id {}, but {} belongs to metaserver {}; "
                        "check that the directory is from this cluster",
                        response.metaserver().metaserver_id(), options_.dir, server_.id())};
  }
  return {};
}

void Heartbeats::Run(bool registered) {
  Duration interval = kHeartbeatRetryDelay;
  std::string last_error;
  for (;;) {
    // The MDS accepts heartbeats without a registration, but only that tells it the address.
    Status s = registered ? Status() : Register(kCallTimeout);
    registered = s.ok();
    if (registered) s = SendHeartbeat(&interval);
    if (s.code() == Code::kInterrupted) return;
    // The metaserver was removed from the topology, or the MDS has lost its state.
    if (s.code() == Code::kNotFound) s = Register(kCallTimeout);
    LogDebug("sent a heartbeat to the MDS", {{"result", s}});
    const std::string text = s.ok() ? "" : s.ToString();
    if (text != last_error) {
      if (s.ok()) {
        LogInfo("heartbeats to the MDS succeed again");
      } else {
        LogWarning("failed to send a heartbeat to the MDS; retrying", {{"error", s}});
      }
      last_error = text;
    }
    const MutexLock lock(mu_);
    const SteadyTime next =
        Clock::System().Steady() + (s.ok() ? interval : std::max(interval, kHeartbeatRetryDelay));
    while (!stopping_ && !requested_ && Clock::System().Steady() < next) (void)changed_.WaitUntil(mu_, next);
    requested_ = false;
    if (stopping_) return;
  }
}

// Calls a method of the local server, and blocks for the reply.
std::string Heartbeats::CallServer(uint16_t method, const std::string& request) {
  const auto promise = std::make_shared<std::promise<std::string>>();
  auto reply = promise->get_future();
  server_.Handle(method, request, [promise](std::string bytes) { promise->set_value(std::move(bytes)); });
  return reply.wait_for(kCallTimeout) == std::future_status::ready ? reply.get()
                                                                   : EncodeFailure(Code::kTimedOut);
}

Status Heartbeats::SendHeartbeat(Duration* interval) {
  // Without heartbeats, the MDS moves no leaders here, and eventually replaces the replicas.
  if (server_.DiskStalledFor() > Duration())
    return {Code::kIo, "heartbeats are suspended while the disk does not respond"};
  proto::HeartbeatRequest request;
  request.set_metaserver_id(static_cast<uint32_t>(server_.id()));
  request.set_token(registration_.token);
  request.set_cluster_uuid(registration_.cluster);
  request.set_version(options_.version);
  request.set_knows_forks(true);
  request.set_sessions(server_.sessions());
  request.set_mds_epoch(server_.mds_epoch());
  last_ids_.Report(&request);
  request.set_mds_state_hash(mds_state_hash_);
  request.set_mds_state_ns(mds_state_.changed_ns());
  request.set_access_digest(access_digest_);
  if (!access_digest_.empty())
    *request.mutable_extra_access() = server_.access().RulesMissingFrom(mds_access_);
  if (auto space = Disk::Posix().Space(options_.dir)) {
    request.set_disk_bytes(space->total_bytes);
    request.set_disk_free_bytes(space->free_bytes);
  }
  proto::ListCopysetsResponse list;
  if (!list.ParseFromString(
          CallServer(MethodNumber("ListCopysets"), proto::ListCopysetsRequest().SerializeAsString())))
    return {Code::kIo, "cannot send a heartbeat: failed to decode the local list of copysets"};
  RETURN_IF_ERROR(StatusOf(list.header()));
  request.mutable_copyset()->Swap(list.mutable_status());

  proto::HeartbeatResponse response;
  RETURN_IF_ERROR(link_->Heartbeat(request, &response, kCallTimeout));
  *interval = std::clamp<Duration>(std::chrono::milliseconds(response.interval_ms()), kMinHeartbeatInterval,
                                   kMaxHeartbeatInterval);
  for (const auto& peer : response.peer())
    server_.SetPeerAddress(raft::ReplicaId(peer.replica_id()), peer.address());
  server_.SetEvictedClients({response.evicted_client_id().begin(), response.evicted_client_id().end()});
  server_.SetUpgradePending(!response.all_upgraded());
  server_.SetRoutes(response.routes());
  StoreAccess(response, request);
  if (!response.mds_state().empty()) StoreMdsState(response.mds_state(), request);
  if (const Status s = last_ids_.Raise(response); !s.ok())
    LogWarning("failed to store the last ids from the MDS", {{"error", s}});
  for (const auto& command : response.command()) ExecuteCommand(command);
  // The MDS may be waiting for the acknowledgment.
  if (access_digest_ != request.access_digest()) *interval = Duration::zero();
  return {};
}

void Heartbeats::StoreAccess(const proto::HeartbeatResponse& response, const proto::HeartbeatRequest& sent) {
  if (response.has_access()) {
    if (const Status s = server_.access().AddRules(response.access()); !s.ok())
      return LogWarning("failed to store access rules from the MDS", {{"error", s}});
    mds_access_ = response.access();
    access_digest_ = response.access_digest();
  }
  for (const std::string& uuid : response.deleted_fs_uuid()) {
    // The rules protect a tenant of a shared copyset until it has been dropped.
    if (std::ranges::any_of(sent.copyset(), [&](const auto& replica) {
          return std::ranges::count(replica.file_system(), uuid, &proto::FsUsage::fs_uuid) > 0;
        }))
      continue;
    if (const Status s = server_.DropAccessRules(uuid); !s.ok())
      LogWarning("failed to drop the access rules of a deleted file system",
                 {{"fs_uuid", uuid}, {"error", s}});
  }
}

void Heartbeats::StoreMdsState(const std::string& copy, const proto::HeartbeatRequest& sent) {
  const std::string path = options_.dir + proto::kMdsStateFile;
  proto::MdsStateCopy summary = SummaryOfCopy(copy);
  // The MDS forgets a file system that still has replicas here if it is restored from an old backup or copy.
  const auto is_lost = [&](uint32_t fs) {
    return std::ranges::count(mds_state_.fs_id(), fs) > std::ranges::count(summary.fs_id(), fs);
  };
  const bool loses_fs = std::ranges::any_of(sent.copyset(), [&](const auto& replica) {
    return is_lost(replica.fs_id()) ||
           std::ranges::any_of(replica.file_system(), is_lost, &proto::FsUsage::fs_id);
  });
  if (loses_fs) (void)Disk::Posix().Rename(path, path + ".previous");
  const Status s = Disk::Posix().WriteFileAtomically(path, copy);
  if (s.ok()) {
    mds_state_hash_ = Xxh3(copy);
    mds_state_ = std::move(summary);
  }
  if (!s.ok()) LogWarning("failed to store the copy of the MDS state", {{"error", s}});
}

void Heartbeats::ExecuteCommand(const proto::HeartbeatCommand& command) {
  auto execute = [this](const char* name, auto request) {
    request.mutable_header()->set_timeout_ms(kCommandLimitMs);
    proto::CreateCopysetResponse response;  // Only the header is needed, which is field 1 of every reply.
    const uint64_t copyset = request.header().copyset_id();
    // Epoch 0 is for operators, and would bypass the check for a deposed MDS.
    if (request.header().mds_epoch() == 0) {
      return LogWarning("ignored an MDS command without a leadership epoch",
                        {{"command", name}, {"copyset", copyset}});
    }
    Status s(Code::kIo, "the reply is malformed");
    if (response.ParseFromString(CallServer(MethodNumber(name), request.SerializeAsString())))
      s = StatusOf(response.header());
    if (s.ok()) return LogInfo("executed an MDS command", {{"command", name}, {"copyset", copyset}});
    const bool expected =
        s.code() == Code::kExists || s.code() == Code::kBusy || s.code() == Code::kNotLeader;
    Log(expected ? LogLevel::kInfo : LogLevel::kWarning, "failed to execute an MDS command",
        {{"command", name}, {"copyset", copyset}, {"error", s}});
  };
  if (command.has_create()) execute("CreateCopyset", command.create());
  if (command.has_change()) execute("ChangePeers", command.change());
  if (command.has_transfer()) execute("TransferLeader", command.transfer());
  if (command.has_destroy()) execute("DestroyCopyset", command.destroy());
  if (command.has_drop()) execute("DropFileSystem", command.drop());
}

}  // namespace curvefs::metaserver
