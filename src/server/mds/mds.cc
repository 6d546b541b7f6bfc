#include "server/mds/mds.h"

#include <algorithm>
#include <vector>

#include "common/base/log.h"
#include "common/base/wording.h"
#include "common/net/hello.h"
#include "server/mds/state/state_copy.h"

namespace curvefs::mds {
namespace {

constexpr Duration kStepDownAfter = std::chrono::seconds(2);  // After a failure to load the state.

MdsOptions WithPrefixes(MdsOptions options) {
  options.election.prefix = options.prefix + "election/";
  options.state_writer.prefix = options.prefix + "state/";
  return options;
}

bool IsRevoked(const State& state, const proto::Mountpoint& mount) {
  return mount.token_id() != 0 &&
         state.Find<proto::FsToken>(TokenKey(mount.fs_id(), mount.token_id())) == nullptr;
}

}  // namespace

Mds::Mds(Loop& loop, Coordinator& coordinator, Metaservers* metaservers, MdsOptions options)
    : loop_(loop),
      coordinator_(coordinator),
      metaservers_(metaservers),
      options_(WithPrefixes(std::move(options))),
      election_(
          loop, coordinator, options_.election,
          {.lead = [this](Revision) { OnElected(); }, .stop = [this](const std::string&) { StopServing(); }}),
      state_(std::make_unique<State>()) {
  CURVEFS_CHECK(options_.random != nullptr);
}

Mds::~Mds() {
  StopServing();
}

void Mds::Start() {
  election_.Start();
}

void Mds::Resign(Duration timeout, std::function<void()> done) {
  CURVEFS_CHECK(!std::exchange(resigning_, true));
  const SteadyTime end = loop_.clock().Steady() + timeout;
  auto resign = [this, end, done = std::move(done)]() mutable {
    election_.Resign(std::max(end - loop_.clock().Steady(), Duration(1)), std::move(done));
  };
  if (!serves_) return resign();
  // New operations are rejected from now on. Resign when the earlier ones are durable, or at the timeout.
  auto once = std::make_shared<std::function<void()>>(std::move(resign));
  auto run = [once] {
    if (auto f = std::exchange(*once, nullptr)) f();
  };
  writer_->Append({}, alive_.Guard([this, run](const Status&) { loop_.Post(alive_.Guard(run)); }));
  loop_.After(timeout, alive_.Guard(run));
}

void Mds::OnElected() {
  ++counters_.elections_won;
  elected_ = loop_.clock().Steady();
  state_ = std::make_unique<State>();
  context_ = {};
  context_.random = options_.random;
  context_.share_copysets_after = options_.share_copysets_after;
  context_.require_tokens = options_.require_tokens;
  context_.master_key = options_.master_key;
  context_.now_s = [this] { return loop_.clock().Wall().sec(); };
  context_.elected_s = context_.now_s();
  context_.session_time_ms = static_cast<uint32_t>(
      std::chrono::duration_cast<std::chrono::milliseconds>(options_.session_time).count());
  if (options_.record_event) context_.record_event = options_.record_event;
  last_refresh_.clear();
  reports_.clear();
  writer_ = std::make_unique<FencedStateWriter>(
      loop_, coordinator_, options_.state_writer, election_.Fence(),
      alive_.Guard([this](const Status& status) {
        // This runs inside the writer, which must not be destroyed before it has returned.
        SetServing(false);
        loop_.Post(alive_.Guard([this, status] {
          election_.StepDown("failed to write the cluster state to etcd: " + ErrorText(status));
        }));
      }));
  writer_->Load(
      alive_.Guard([this](Result<FencedStateWriter::Pairs> pairs) { OnStateLoaded(std::move(pairs)); }));
}

void Mds::OnStateLoaded(Result<FencedStateWriter::Pairs> pairs) {
  Status status = StatusOnly(pairs);
  // Check the format first, because the rows of a newer format may look corrupt.
  if (pairs) std::ranges::stable_partition(*pairs, [](const auto& pair) { return pair.first == "format"; });
  for (size_t i = 0; status.ok() && i < pairs->size(); ++i)
    status = state_->Load((*pairs)[i].first, (*pairs)[i].second);
  if (!status.ok()) {
    LogError("failed to load the cluster state from etcd; stepping down", {{"error", status}});
    // Another MDS, such as a newer version, may succeed. The delay prevents rapid re-elections if none does.
    return loop_.After(kStepDownAfter, alive_.Guard([this, status, election = counters_.elections_won] {
      if (election == counters_.elections_won)
        election_.StepDown("failed to load the cluster state: " + ErrorText(status));
    }));
  }
  // Every mount gets a full session time to reach the new leader.
  for (const auto& [key, mount] : state_->All<proto::Mountpoint>())
    last_refresh_[{mount.fs_id(), mount.session_id()}] = loop_.clock().Steady();
  SetServing(true);
  context_.record_event(
      "election", FormatLogLine("the MDS has a new leader", {{"address", options_.election.name}}), false);
  counters_.load_time = loop_.clock().Steady() - elected_;
  ExpireSessions();
  const MutateFn mutate = std::bind_front(&Mds::Mutate, this);
  heartbeat_handler_ = std::make_unique<HeartbeatHandler>(loop_, *state_, context_, metaservers_,
                                                          static_cast<uint64_t>(epoch()), options_.heartbeat,
                                                          options_.schedule, mutate);
  if (metaservers_ != nullptr) {
    provisioner_ = std::make_unique<CopysetProvisioner>(
        loop_, *state_, *metaservers_, static_cast<uint64_t>(epoch()), mutate,
        [this] { return heartbeat_handler_->CheckReports().ok(); },
        [this] { heartbeat_handler_->RequestAllHeartbeats(); });
  }
}

void Mds::SetServing(bool serves) {
  if (std::exchange(serves_, serves) != serves && options_.serves) options_.serves(serves);
}

void Mds::StopServing() {
  SetServing(false);
  provisioner_.reset();
  heartbeat_handler_.reset();
  // Destroying the writer runs pending callbacks. New requests from them are rejected.
  auto writer = std::move(writer_);
}

void Mds::RestoreState(const proto::RestoreMdsStateRequest& request, Done done) {
  if (!serves_ || resigning_) return done(NotServingError());
  const auto copy = DecodeStateCopy(request.mds_state());
  if (!copy) return done(copy.error());
  auto changes = PlanStateRestore(*state_, *copy);
  if (!changes) return done(changes.error());
  if (const Status s = heartbeat_handler_->CheckNewestCopy(*copy); !s.ok() && !request.allow_stale())
    return done(s);
  // The state in memory is obsolete from here on.
  SetServing(false);
  for (KeyChange& change : *changes) writer_->Append({std::move(change)}, [](const Status&) {});
  writer_->Append(
      {}, [done = std::move(done), step_down = alive_.Guard([this] {
        loop_.Post(alive_.Guard([this] { election_.StepDown("the cluster state has been restored"); }));
      })](const Status& s) mutable {
        done(s);
        if (s.ok()) step_down();
      });
  LogWarning("restoring the cluster state from the copy of a metaserver", {{"rows", changes->size()}});
}

Status Mds::NotServingError() {
  ++counters_.refused;
  if (election_.leads())
    return {Code::kUnavailable, "the MDS leader is loading its state or shutting down; try again"};
  return {Code::kNotLeader, "this MDS is not the leader"};
}

void Mds::Mutate(const Mutation& operation, Done done) {
  if (!serves_ || resigning_) return done(NotServingError());
  ++counters_.changes;
  std::vector<KeyChange> changes;
  Status status;
  {
    context_.reports =
        heartbeat_handler_ != nullptr ? heartbeat_handler_->CheckReports() : Status(Code::kUnavailable);
    StateTxn txn(*state_);
    status = operation(txn, context_);
    if (txn.allocated_ids() && !context_.reports.ok()) status = context_.reports;
    if (status.ok() &&
        (txn.size() > FencedStateWriter::kMaxAppend || txn.bytes() > FencedStateWriter::kMaxAppendBytes))
      status = {Code::kTooBig, "the change does not fit into one etcd transaction"};
    if (status.ok()) changes = txn.TakeChanges();
    if (status.ok() && txn.allocated_ids()) heartbeat_handler_->PublishLastIds();
  }
  // An error can depend on state that is not durable yet, so it waits too.
  writer_->Append(std::move(changes), [status = std::move(status), done = std::move(done)](
                                          const Status& durable) { done(durable.ok() ? status : durable); });
}

void Mds::Read(const std::function<Status(const State&)>& operation, Done done) {
  if (!serves_ || resigning_) return done(NotServingError());
  ++counters_.reads;
  Status status = operation(*state_);
  writer_->Append({}, [status = std::move(status), done = std::move(done)](const Status& durable) {
    // A read has no unknown outcome, so the client can simply retry elsewhere.
    done(durable.ok() ? status : Status(Code::kNotLeader));
  });
}

void Mds::RefreshSession(uint32_t fs, uint64_t session, const std::string& token, Done done) {
  Read(
      [&](const State& state) -> Status {
        const auto* mount = state.Find<proto::Mountpoint>(MountKey(fs, session));
        if (mount == nullptr) return {Code::kFenced, "the session has ended"};
        if (IsRevoked(state, *mount)) return {Code::kFenced, "the token of the session has been revoked"};
        const auto* info = state.FindFs(fs);
        if (info == nullptr) return {Code::kFenced, "the file system of the session no longer exists"};
        RETURN_IF_ERROR(CheckMountToken(state, *info, *mount, token, context_.now_s()));
        last_refresh_[{fs, session}] = loop_.clock().Steady();
        return {};
      },
      std::move(done));
}

void Mds::RecordMountReport(uint32_t fs, uint64_t session, proto::MountReport report, std::string address) {
  constexpr size_t kMaxReportBytes = 8192;
  if (!serves_ || report.ByteSizeLong() > kMaxReportBytes) return;
  proto::ListMountReportsResponse::Entry& entry = reports_[{fs, session}];
  entry.set_clock_offset_ms(report.wall_time_ns() / 1'000'000 - loop_.clock().Wall().ns / 1'000'000);
  entry.set_address(std::move(address));
  *entry.mutable_report() = std::move(report);
}

void Mds::ListMountReports(proto::ListMountReportsResponse* response) const {
  for (const auto& [key, mount] : state_->All<proto::Mountpoint>()) {
    const std::pair id{mount.fs_id(), mount.session_id()};
    proto::ListMountReportsResponse::Entry* entry = response->add_mount();
    if (const auto report = reports_.find(id); report != reports_.end()) *entry = report->second;
    entry->set_session_id(mount.session_id());
    if (const auto joined = context_.cache_members.find(id); joined != context_.cache_members.end()) {
      entry->set_cache_group(joined->second.group);
      entry->set_cache_address(joined->second.member.address());
      entry->set_cache_capacity(joined->second.member.capacity());
    }
    if (const auto refresh = last_refresh_.find(id); refresh != last_refresh_.end())
      entry->set_silent_ms(
          static_cast<uint64_t>((loop_.clock().Steady() - refresh->second) / std::chrono::milliseconds(1)));
  }
}

void Mds::VerifyAddress(const proto::RegisterMetaserverRequest& request, const std::string& sender,
                        Done done) {
  if (!serves_ || resigning_) return done(NotServingError());
  const auto* known = state_->FindMetaserver(request.known_id());
  if (!request.verify_address() || metaservers_ == nullptr ||
      (known != nullptr && known->uuid() == request.uuid() && known->address() == request.address() &&
       known->grpc_address() == request.grpc_address()))
    return done({});
  const auto refuse = [address = request.address()](const std::string& reason) {
    return Status(
        Code::kInvalid,
        fmt::format(
            "the metaserver cannot use the address {}: {}; check --listen, --advertise and the firewall",
            address, reason));
  };
  if (net::IsLoopbackHost(net::ParseAddress(request.address()).value_or(net::Address()).host) &&
      !net::IsLoopbackHost(sender))
    return done(refuse("other machines cannot reach a loopback address"));
  metaservers_->Probe(request.grpc_address(), request.known_id(),
                      [refuse, done = std::move(done)](const Status& s) {
                        done(s.ok() ? s : refuse("the MDS failed to reach it (" + s.message() + ")"));
                      });
}

void Mds::Dispatch(const std::function<Status(HeartbeatHandler&)>& operation, Done done) {
  if (heartbeat_handler_ == nullptr) return done(NotServingError());
  // Commands must be based on durable state, and must come from the current leader.
  Read([&](const State&) { return operation(*heartbeat_handler_); }, std::move(done));
}

// Removes expired mounts and the write-back caches of revoked tokens. Runs eight times per session time.
void Mds::ExpireSessions() {
  if (!serves_) return;
  const SteadyTime now = loop_.clock().Steady();
  std::vector<std::pair<uint32_t, uint64_t>> ended;
  for (const auto& [key, mount] : state_->All<proto::Mountpoint>()) {
    // A client without a uuid does not refresh its session, so its silence means nothing.
    if (mount.client_uuid().empty() && !IsRevoked(*state_, mount)) continue;
    const std::pair<uint32_t, uint64_t> id{mount.fs_id(), mount.session_id()};
    // A new session counts from when this loop first sees it.
    if (now - last_refresh_.try_emplace(id, now).first->second >= options_.session_time) ended.push_back(id);
  }
  for (const auto& id : ended) {
    if (!serves_ || resigning_) return;
    last_refresh_.erase(id);
    ++counters_.sessions_expired;
    if (const auto* mount = state_->Find<proto::Mountpoint>(MountKey(id.first, id.second))) {
      context_.record_event(
          "mount",
          FormatLogLine(
              "the session of a mount has expired",
              {{"client", mount->client_id()}, {"host", mount->host()}, {"path", mount->mount_dir()}}),
          true);
    }
    Mutate([id](StateTxn& txn,
                OpContext& context) { return EndMount(txn, id.first, id.second, context.now_s()); },
           [](const Status&) {});
  }
  for (const proto::WritebackCacheInfo& cache : RevokedWritebackCaches(*state_)) {
    if (!serves_ || resigning_) return;
    context_.record_event("mount",
                          FormatLogLine("abandoned the write-back cache of a revoked token",
                                        {{"host", cache.host()}, {"path", cache.dir()}}),
                          true);
    Mutate([&](StateTxn& txn, OpContext&) { return txn.Remove(cache), Status(); }, [](const Status&) {});
  }
  std::erase_if(last_refresh_, [&](const auto& s) {
    return state_->Find<proto::Mountpoint>(MountKey(s.first.first, s.first.second)) == nullptr;
  });
  std::erase_if(context_.cache_members,
                [&](const auto& member) { return !last_refresh_.contains(member.first); });
  std::erase_if(reports_, [&](const auto& report) { return !last_refresh_.contains(report.first); });
  loop_.After(options_.session_time / 8, alive_.Guard([this, election = counters_.elections_won] {
    if (election == counters_.elections_won) ExpireSessions();
  }));
}

MdsCounters Mds::counters() const {
  MdsCounters counters = counters_;
  if (writer_) {
    counters.commits = writer_->commits();
    counters.unknown_outcomes = writer_->unknown();
  }
  return counters;
}

}  // namespace curvefs::mds
