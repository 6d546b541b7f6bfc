#include "client/meta/net/copyset_client.h"

#include <algorithm>
#include <utility>

#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/wait_times.h"
#include "common/base/wording.h"

namespace curvefs::client {
namespace {

constexpr Duration kShortPause = std::chrono::milliseconds(5);
// A server that names itself as leader while refusing requests is tried this many times in a row.
constexpr uint32_t kMaxSelfHints = 8;
// A call that has waited this long checks whether the calling process was killed.
constexpr Duration kCheckCallerAfter = std::chrono::milliseconds(250);
// A call that directly follows one that timed out belongs to the same system call: it is the next step of the
// request, or the kernel's retry. It does not wait for a second timeout.
constexpr Duration kKernelRetry = std::chrono::milliseconds(20);
constexpr Duration kRepeatedTimeout = std::chrono::milliseconds(500);
constexpr Duration kLongPause = std::chrono::milliseconds(500);
constexpr Duration kCloseSessionTimeout = std::chrono::milliseconds(500);
// Bounds how long an idle mount takes to notice a new leader, which grants no file locks until every mount
// has replayed its own.
constexpr Duration kMaxKeepAliveInterval = std::chrono::seconds(2);
constexpr Duration kExpeditedKeepAliveInterval = std::chrono::milliseconds(50);
constexpr size_t kMaxServers = 4096;
constexpr Duration kMinRefreshInterval = std::chrono::seconds(1);
constexpr Duration kReplayRetryDelay = std::chrono::milliseconds(500);

proto::ResponseHeader HeaderOf(const std::string& bytes) {
  // Every response has its header in the same field; parsing skips the rest.
  proto::CloseSessionResponse any;
  if (!any.ParseFromString(bytes)) any.mutable_header()->set_status(proto::IO);
  return any.header();
}

// `reply` is the leader's description of the holder.
Status RecallTimeoutError(Code code, const Status& reply) {
  return {code, reply.message() + "; check that mount's access to the data store, and run 'curvefs status'"};
}

}  // namespace

Result<std::unique_ptr<CopysetClient>> CopysetClient::Create(CopysetClientOptions options, bool has_session) {
  if (options.servers.empty())
    return Fail(Code::kInvalid,
                fmt::format("no metaserver address is known for copyset {}", options.copyset));
  if (!options.connections) options.connections = std::make_shared<MetaserverConnections>();
  return std::unique_ptr<CopysetClient>(new CopysetClient(std::move(options), has_session));
}

Result<std::unique_ptr<CopysetClient>> CopysetClient::Open(CopysetClientOptions options) {
  ASSIGN_OR_RETURN(auto client, Create(std::move(options), /*has_session=*/true));
  RETURN_IF_ERROR(client->ReopenSession(0, client->options_.open_timeout));
  return client;
}

CopysetClient::CopysetClient(CopysetClientOptions options, bool has_session)
    : options_(std::move(options)), has_session_(has_session), leases_(Clock::System(), options_.budget) {
  for (const net::Address& address : options_.servers) (void)FindOrAddServer(address.ToString());
}

CopysetClient::~CopysetClient() {
  Close(kCloseSessionTimeout, /*abandoned=*/false);
  servers_.clear();  // Their events use the other members.
}

// Unlike Call(), this search for the leader works after Stop(), and ends at once if no server replies.
void CopysetClient::Close(Duration timeout, const std::atomic<bool>& abandoned) {
  Stop();
  keep_alive_.Stop();
  replays_after_disconnect_ = false;
  if (MutexLock lock(lifetime_->mu); !std::exchange(lifetime_->alive, false)) return;
  if (session() == 0) return;
  proto::CloseSessionRequest request;
  FillHeader(request.mutable_header());
  request.mutable_header()->set_session_id(session());
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  for (size_t at = leader_, misses = 0, rotation_size = 1, round = 0; misses < rotation_size; ++round) {
    const Duration left = deadline - Clock::System().Steady();
    if (left <= Duration() || (round > 0 && abandoned)) return;
    const auto reply = server(at).Call(static_cast<uint16_t>(proto::MetaCall::kCloseSession),
                                       request.SerializeAsString(), std::min(left, options_.attempt_limit));
    at = NextServer(at, &rotation_size);
    misses = reply ? 0 : misses + 1;
    if (!reply) continue;
    const proto::ResponseHeader header = HeaderOf(*reply);
    const Code code = StatusOf(header).code();
    if (code != Code::kNotLeader && code != Code::kUnavailable && code != Code::kTimedOut) return;
    if (const size_t hinted = FindOrAddServer(header.leader().address()); hinted < servers()) at = hinted;
    SleepFor(kShortPause * std::clamp<int>(static_cast<int>(round), 1, 20));
  }
}

void CopysetClient::Stop() {
  MutexLock lock(mu_);
  stopped_ = true;
  changed_.NotifyAll();
}

Status CopysetClient::MalformedReplyError() {
  return {Code::kIo,
          "cannot parse a reply from a metaserver; check that it runs the same version of CurveFS"};
}

void CopysetClient::AddCounters(CounterSums& sums) const {
  sums["meta_calls"] += calls_;
  sums["meta_attempts"] += attempts_;
  sums["meta_not_leader"] += not_leader_;
  sums["meta_unavailable"] += unavailable_;
  sums["meta_unknown"] += unknown_;
  sums["meta_sessions"] += sessions_;
}

void CopysetClient::FillHeader(proto::RequestHeader* header) const {
  header->set_fs_id(options_.fs.value);
  header->set_copyset_id(options_.copyset);
  header->set_knows_imports(true);
  if (!options_.token.empty() && header->token().empty()) header->set_token(options_.token);
}

CopysetClient::Ticket CopysetClient::AssignSequence(proto::RequestHeader* header) {
  MutexLock lock(mu_);
  const Ticket ticket{session_, ++last_sequence_};
  outstanding_.insert(ticket.sequence);
  header->set_session_id(ticket.session);
  header->set_sequence(ticket.sequence);
  header->set_acknowledged(*outstanding_.begin());
  return ticket;
}

uint64_t CopysetClient::SetSession(proto::RequestHeader* header) {
  MutexLock lock(mu_);
  header->set_session_id(session_);
  header->set_acknowledged(outstanding_.empty() ? last_sequence_ + 1 : *outstanding_.begin());
  return session_;
}

uint64_t CopysetClient::session() {
  MutexLock lock(mu_);
  return session_;
}

void CopysetClient::ScheduleReplay() {
  MutexLock lock(mu_);
  replayed_ = false;
  ScheduleKeepAlive();
}

void CopysetClient::OnNewLeader(std::function<bool()> f) {
  MutexLock lock(mu_);
  while (replaying_) changed_.Wait(mu_);
  on_new_leader_ = std::move(f);
}

CopysetClient::SessionState CopysetClient::session_state() {
  MutexLock lock(mu_);
  return {session_, confirmed_at_};
}

void CopysetClient::ScheduleLeaseRenewal() {
  MutexLock lock(mu_);
  if (options_.leases && !std::exchange(renew_leases_, true)) ScheduleKeepAlive();
}

void CopysetClient::OnDelegationRecall(std::function<void(const proto::LeaseRecall&)> f) {
  MutexLock lock(inodes().mu);
  on_delegation_recall_ = std::move(f);
}

void CopysetClient::OnRecall(std::function<OpenInodeList(std::span<const InodeId>)> f) {
  MutexLock lock(inodes().mu);
  on_recall_ = std::move(f);
}

// The first session has no state to replay.
void CopysetClient::ObserveSession(uint64_t session, uint64_t term, SteadyTime sent) {
  const MutexLock table_lock(inodes().mu), lock(mu_);
  confirmed_at_ = session == session_ ? std::max(confirmed_at_, sent) : sent;
  const bool first = session_ == 0;
  if (session == session_ && term == term_) return;
  if (session != session_) {
    leases_.ClearLocked();
    session_ = session;
    last_sequence_ = 0;
    outstanding_.clear();
  }
  term_ = term;
  replayed_ = first;
  if (first) kept_alive_at_ = Clock::System().Steady();
  ScheduleKeepAlive();
}

void CopysetClient::ReleaseSequence(const Ticket& ticket) {
  MutexLock lock(mu_);
  if (ticket.session == session_) outstanding_.erase(ticket.sequence);
}

// The copyset's membership may have changed. A newly discovered server is tried next.
Status CopysetClient::RefreshServers() {
  if (!options_.find_servers || refreshing_.exchange(true)) return {};
  AboutToBlock();
  Status status;
  if (Clock::System().Steady() - refreshed_at_ >= kMinRefreshInterval) {
    refreshed_at_ = Clock::System().Steady();
    const auto found = options_.find_servers();
    if (!found) status = found.error();
    std::vector<size_t> members;
    for (const net::Address& address : found.value_or(std::vector<net::Address>())) {
      const size_t known = servers();
      const size_t at = FindOrAddServer(address.ToString());
      if (at < kMaxServers) members.push_back(at);
      if (at == known && at < kMaxServers) leader_.store(at, std::memory_order_relaxed);
    }
    MutexLock lock(servers_mu_);
    if (!members.empty()) rotation_ = std::move(members);
  }
  refreshing_ = false;
  return status;
}

// `waited` is the time that the current call has spent in recalls that did not complete.
bool CopysetClient::RecallHasTimedOut(Duration waited) {
  if (waited < options_.recall_timeout)
    return waited >= kRepeatedTimeout && recall_timed_out_at_.load() + kKernelRetry > RequestStart();
  recall_timed_out_at_ = Clock::System().Steady();
  return true;
}

CopysetClient::CallResult CopysetClient::Call(proto::MetaCall call, const std::string& bytes,
                                              Duration timeout) {
  WaitScope wait(WaitKind::kMetadata);
  calls_.fetch_add(1, std::memory_order_relaxed);
  const SteadyTime begin = Clock::System().Steady();
  CallResult result{Fail(Code::kUnavailable), false, false};
  Status last, refreshed;
  Duration recall_wait{};
  Status awaited;  // The leader's last reply, if that has named the holder of a delegation.
  SteadyTime replied_at = begin;
  const bool has_default_timeout = timeout == options_.timeout;
  const bool counts_timeout =
      timeout > Duration() && has_default_timeout && call != proto::MetaCall::kRenewSession;
  const bool repeated = counts_timeout && timed_out_at_.load() + kKernelRetry > RequestStart();
  if (repeated) timeout = std::min(timeout, kRepeatedTimeout);
  const auto abandoned = [&] {
    return MetadataTimeLimit::Expired() ||
           (Clock::System().Steady() - begin >= kCheckCallerAfter && CallerWasKilled());
  };
  uint32_t misses = 0;  // Consecutive attempts that got neither a leader's reply nor a useful hint.
  for (uint32_t round = 0;; ++round) {
    const std::optional<Duration> time_left = MetadataTimeLimit::Remaining();
    if (time_left && *time_left <= Duration()) {
      result.reply =
          Fail(awaited.ok() ? Status(Code::kUnavailable, "no metaserver replied within the time limit")
                            : RecallTimeoutError(Code::kUnavailable, awaited));
      return result;
    }
    attempts_.fetch_add(1, std::memory_order_relaxed);
    size_t at = leader_.load(std::memory_order_relaxed);
    auto try_next_server = [&] {
      if (MetadataTimeLimit::Expired()) return;  // The attempt was too short to judge the server.
      size_t rotation_size = 0;
      const size_t next = NextServer(at, &rotation_size);
      leader_.compare_exchange_strong(at, next);
      if (++misses % rotation_size == 0 && !time_left && !abandoned()) refreshed = RefreshServers();
    };
    Duration pause = round < 4 ? kShortPause : std::min<Duration>(kShortPause * round, kLongPause);
    result.attempt = leases_.BeginAttempt(at);
    result.reply = server(at).Call(static_cast<uint16_t>(call), bytes,
                                   std::min(options_.attempt_limit, time_left.value_or(Duration::max())));
    if (!result.reply) {
      last = result.reply.error();
      if (last.code() == Code::kTooBig) return result;  // Every server would reject it.
      // kTimedOut means that the request was sent, so it may have been executed.
      if (last.code() == Code::kTimedOut) {
        result.outcome_unknown = true;
        unknown_.fetch_add(1, std::memory_order_relaxed);
      }
      if (!MetadataTimeLimit::Expired()) awaited = {};
      try_next_server();
      ExpediteKeepAlive();
    } else {
      const proto::ResponseHeader header = HeaderOf(*result.reply);
      wait.Reattribute(WaitKind::kRecall, std::chrono::microseconds(header.recall_wait_us()));
      last = StatusOf(header);
      // Some requests fail at once instead of waiting for the recall, so the pauses between them count too.
      const Duration since_reply =
          Clock::System().Steady() - std::exchange(replied_at, Clock::System().Steady());
      const Duration waited = header.awaits_recall() && !awaited.ok()
                                  ? since_reply
                                  : std::chrono::microseconds(header.recall_wait_us());
      awaited = header.awaits_recall() ? last : Status();
      switch (last.code()) {
        case Code::kNotLeader:
          ExpediteKeepAlive();
          not_leader_.fetch_add(1, std::memory_order_relaxed);
          recall_wait = {};  // A new leader gives the holder more time before it fences it.
          if (size_t hinted = FindOrAddServer(header.leader().address());
              hinted < servers() && hinted != at) {
            misses = 0;
            pause = round < 4 ? Duration::zero() : pause;
            leader_.store(hinted, std::memory_order_relaxed);
          } else if (hinted >= servers() || round % kMaxSelfHints == kMaxSelfHints - 1) {
            try_next_server();  // A server that names itself is usually about to become leader.
          }
          break;
        case Code::kUnavailable:
          misses = 0;
          ExpediteKeepAlive();
          unavailable_.fetch_add(1, std::memory_order_relaxed);
          if (has_default_timeout) recall_wait += waited;
          break;
        case Code::kTimedOut:
          misses = 0;
          result.outcome_unknown = true;
          unknown_.fetch_add(1, std::memory_order_relaxed);
          break;
        default:
          if (header.has_quotas() || (last.ok() && call == proto::MetaCall::kRenewSession))
            has_quotas_ = header.has_quotas();
          result.session_expired = last.code() == Code::kFenced;
          result.deferred = last.code() == Code::kLocked || last.code() == Code::kWrongPartition;
          if (last.code() == Code::kLocked) result.locked = FromWire(header.locked_by());
          return result;
      }
    }
    if (refreshed.code() == Code::kStale) {
      result.reply = Fail(refreshed);
      return result;
    }
    AboutToBlock();
    LogDebug("metadata request failed", {{"copyset", options_.copyset},
                                         {"method", static_cast<int>(call)},
                                         {"attempt", round + 1},
                                         {"error", last}});
    const SteadyTime now = Clock::System().Steady();
    NoteMetadataWait(now - begin);
    const bool late = timeout > Duration() && now - begin + pause > timeout;
    if (late && counts_timeout && !repeated) timed_out_at_ = now;
    const bool stuck = RecallHasTimedOut(recall_wait);
    if (stuck || late || abandoned() || !Pause(pause)) {
      const Code code = result.outcome_unknown ? Code::kIo : Code::kUnavailable;
      result.reply =
          stuck || !awaited.ok()
              ? Fail(RecallTimeoutError(code, awaited.ok() ? last : awaited))
              : Fail(code,
                     fmt::format("the leader of copyset {} is not responding ({}); check the metaservers",
                                 options_.copyset, ErrorText(last)));
      return result;
    }
  }
}

void CopysetClient::ApplyWithdrawal(CallResult withdrawal, CallResult* result) {
  if (!withdrawal.reply || withdrawal.deferred) {
    *result = {.reply =
                   Fail(Code::kIo, "no metaserver replied; the operation may or may not have been applied")};
  } else if (StatusOf(HeaderOf(*withdrawal.reply)).code() != Code::kWouldBlock) {
    // kWouldBlock confirms the withdrawal. Anything else is the outcome of an earlier attempt.
    *result = std::move(withdrawal);
    result->outcome_unknown = true;
  }
}

bool CopysetClient::WaitForLock(CallResult* result, meta::LockedBy* by, int round) {
  if (!result->locked) return false;
  if (by != nullptr) {
    *by = *result->locked;
    return false;
  }
  if (!options_.when_locked) return false;
  AboutToBlock();
  const WaitScope wait(WaitKind::kMetadata);
  Status s = options_.when_locked(*result->locked, round);
  if (!s.ok()) result->reply = Fail(std::move(s));
  return result->reply.has_value();
}

Status CopysetClient::ReopenSession(uint64_t ended, Duration timeout) {
  AboutToBlock();
  if (!LockUnlessCancelled(renewing_)) return CancelledError();
  const AdoptedLock renewing(renewing_);
  if (session() != ended) return {};  // Another thread has opened a new session.
  if (ended != 0) {
    LogWarning("metaserver session expired; opening a new one",
               {{"session", ended}, {"copyset", options_.copyset}});
  }
  const SteadyTime sent = Clock::System().Steady();
  proto::OpenSessionRequest request;
  request.set_owner(options_.owner);
  FillHeader(request.mutable_header());
  ASSIGN_OR_RETURN(const proto::OpenSessionResponse opened,
                   Decode<proto::OpenSessionResponse>(
                       Call(proto::MetaCall::kOpenSession, request.SerializeAsString(), timeout).reply));
  leader_clock_->Observe({opened.time_ns()});
  sessions_.fetch_add(1, std::memory_order_relaxed);
  {
    MutexLock lock(mu_);
    lease_ = std::chrono::milliseconds(std::max(opened.lease_ms(), 100U));
  }
  if (ended != 0 && options_.on_session) options_.on_session(options_.copyset, opened.session_id());
  ObserveSession(opened.session_id(), opened.term(), sent);
  return {};
}

// A periodic renewal does not extend the read leases, so that no mutation waits for an idle mount.
Status CopysetClient::KeepAlive(bool with_leases) {
  const LeaseCache::Ticket ticket = leases_.Begin();
  proto::RenewSessionRequest request;
  FillHeader(request.mutable_header());
  const uint64_t session = SetSession(request.mutable_header());
  request.mutable_header()->set_wants_leases(with_leases);
  if (MutexLock lock(mu_); last_replay_.first == session) request.set_replayed_term(last_replay_.second);
  CallResult result = Call(proto::MetaCall::kRenewSession, request.SerializeAsString(), options_.timeout);
  if (result.session_expired) return ReopenSession(session, options_.timeout);
  ASSIGN_OR_RETURN(const auto response, Decode<proto::RenewSessionResponse>(std::move(result.reply)));
  leader_clock_->Observe({response.time_ns()});
  // The mutex keeps a late reply from reinstating a session that another thread has replaced.
  if (!LockUnlessCancelled(renewing_)) return CancelledError();
  const AdoptedLock renewing(renewing_);
  if (session != this->session()) return {};
  ObserveSession(session, response.term(), result.attempt.sent);
  leases_.Insert(ticket, result.attempt, response.header(), {});
  return {};
}

SteadyTime CopysetClient::NextKeepAlive() const {
  if (stopped_ || session_ == 0) return SteadyTime::max();
  if (replay_failed_) return kept_alive_at_ + kReplayRetryDelay;
  if (!replayed_ || renew_leases_) return kept_alive_at_;
  return kept_alive_at_ +
         (expedited_ ? kExpeditedKeepAliveInterval : std::min(lease_ / 3, kMaxKeepAliveInterval));
}

void CopysetClient::RunKeepAlive() {
  std::function<bool()> replay;
  std::pair<uint64_t, uint64_t> replay_for;
  bool with_leases = false;
  {
    MutexLock lock(mu_);
    if (Clock::System().Steady() < NextKeepAlive()) return ScheduleKeepAlive();
    with_leases = std::exchange(renew_leases_, false);
    replay_for = {session_, term_};
    if (!replayed_) replay = on_new_leader_;
    if (!replayed_ && !replay) last_replay_ = replay_for;  // The session has no such state.
    replayed_ = true;
    replaying_ = replay != nullptr;
  }
  const bool replay_failed = replay && !replay();
  if (replay) {
    MutexLock lock(mu_);
    if (!replay_failed) last_replay_ = replay_for;
    replaying_ = false;
    changed_.NotifyAll();
  }
  // After a replay, this renewal lets the leader end its grace period.
  if (Status s = KeepAlive(with_leases); !s.ok())
    LogWarning("failed to renew the metaserver session", {{"copyset", options_.copyset}, {"error", s}});
  MutexLock lock(mu_);
  expedited_ = false;
  kept_alive_at_ = Clock::System().Steady();
  replay_failed_ = replay_failed;
  // Retry the replay. Otherwise the leader would eventually grant this mount's locks to other mounts.
  if (replay_failed) replayed_ = false;
  ScheduleKeepAlive();
}

// Called when the leader may have changed, so that RunKeepAlive finds out soon.
void CopysetClient::ExpediteKeepAlive() {
  MutexLock lock(mu_);
  if (expedited_) return;
  expedited_ = true;
  ScheduleKeepAlive();
}

bool CopysetClient::Pause(Duration time) {
  MutexLock lock(mu_);
  const SteadyTime until = Clock::System().Steady() + time;
  while (!stopped_ && Clock::System().Steady() < until) changed_.WaitUntil(mu_, until);
  return !stopped_;
}

net::BlockingClient& CopysetClient::server(size_t i) {
  MutexLock lock(servers_mu_);
  return servers_[i].link->client();
}

net::Address CopysetClient::presumed_leader() {
  MutexLock lock(servers_mu_);
  return servers_[leader_].address;
}

// Skips servers that are no longer members of the copyset.
size_t CopysetClient::NextServer(size_t at, size_t* rotation_size) {
  MutexLock lock(servers_mu_);
  *rotation_size = rotation_.size();
  const auto it = std::ranges::find(rotation_, at);
  return it == rotation_.end() || it + 1 == rotation_.end() ? rotation_.front() : *(it + 1);
}

size_t CopysetClient::servers() {
  MutexLock lock(servers_mu_);
  return servers_.size();
}

size_t CopysetClient::FindOrAddServer(const std::string& text) {
  auto address = net::ParseAddress(text);
  MutexLock lock(servers_mu_);
  if (!address) return kMaxServers;
  auto it = std::ranges::find(servers_, *address, &Server::address);
  const auto at = static_cast<size_t>(it - servers_.begin());
  if (it != servers_.end()) return at;
  if (servers_.size() >= kMaxServers) return kMaxServers;
  MetaserverConnections::Events events;
  if (has_session_)
    events = {options_.copyset, std::bind_front(&CopysetClient::HandleRecall, this),
              [this, at] { HandleDisconnect(at); }};
  const net::DialerOptions dialer{
      .address = *address, .connection = options_.connection, .hello = {.cluster = options_.cluster}};
  servers_.push_back({*address, options_.connections->Connect(dialer, std::move(events))});
  rotation_.push_back(at);
  return at;
}

void CopysetClient::HandleDisconnect(size_t server) {
  leases_.OnDisconnect(server);
  if (server == leader_.load(std::memory_order_relaxed) && replays_after_disconnect_.exchange(false))
    ScheduleReplay();
}

// Runs on the thread that drives the connection.
void CopysetClient::HandleRecall(net::BlockingClient& from, const proto::LeaseRecall& recall) {
  if (recall.delegation_size() > 0 || recall.all_delegations()) {
    MutexLock lock(inodes().mu);
    if (on_delegation_recall_) on_delegation_recall_(recall);
    return;
  }
  constexpr auto call = static_cast<uint16_t>(proto::MetaCall::kDropLeases);
  proto::DropLeasesRequest dropped;
  const auto fill_header = [&] {
    FillHeader(dropped.mutable_header());
    dropped.mutable_header()->set_session_id(recall.session_id());
  };
  const auto acknowledge_later = [&] {
    return [lifetime = lifetime_, &from, acknowledgment = dropped.SerializeAsString()] {
      MutexLock lock(lifetime->mu);
      if (lifetime->alive) from.Notify(call, acknowledgment);
    };
  };
  if (recall.has_changed_file()) {
    fill_header();
    dropped.set_notice(recall.notice());
    if (leases_.NotifyDataChanged(recall.changed_file(), acknowledge_later()))
      from.Notify(call, dropped.SerializeAsString());
    return;
  }
  leases_.ApplyRecall(recall);
  if (recall.number() == 0) return static_cast<void>(leases_.RecallNames(recall, nullptr));

  fill_header();
  const std::vector<InodeId> recalled(recall.inode_id().begin(), recall.inode_id().end());
  // The open files go first and separately, because the acknowledgment may be delayed or never sent.
  OpenInodeList opened;
  if (MutexLock lock(inodes().mu); on_recall_ && (recall.all() || !recalled.empty()))
    opened = on_recall_(recalled);
  if (!opened.inodes.empty()) {
    proto::DropLeasesRequest report = dropped;
    for (const InodeId inode : opened.inodes) report.add_open_inode_id(inode.value);
    for (const InodeId inode : opened.watched) report.add_watched_inode_id(inode.value);
    report.set_open_order(opened.order);
    from.Notify(call, report.SerializeAsString());
  }

  dropped.set_number(recall.number());
  if (leases_.RecallNames(recall, acknowledge_later())) from.Notify(call, dropped.SerializeAsString());
}

}  // namespace curvefs::client
