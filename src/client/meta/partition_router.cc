#include "client/meta/partition_router.h"

#include <algorithm>
#include <optional>
#include <random>
#include <set>
#include <utility>

#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

constexpr Duration kRouteRetryDelay = std::chrono::milliseconds(200);
constexpr Duration kOpenAttemptTimeout = std::chrono::seconds(2);  // For every session but the first.
constexpr Duration kIdleCloseTimeout = std::chrono::seconds(15);   // Enough for several elections.
constexpr Duration kMinRouteRefreshInterval = std::chrono::seconds(1);

}  // namespace

PartitionRouter::PartitionRouter(RouterOptions options)
    : options_(std::move(options)), routes_(options_.routes), placer_(std::random_device()()) {
  placer_.SetPartitions(routes_.partitions);
}

void PartitionRouter::Stop() {
  stopped_ = true;
  MutexLock lock(mu_);
  for (auto& [id, session] : sessions_) {
    session->meta->delegations().Stop();
    session->client->Stop();
  }
  for (auto& [id, reader] : readers_) reader->Stop();
}

Status PartitionRouter::FlushDelegated(const CopysetSession* except) {
  auto sessions = OpenSessions();
  std::erase_if(sessions, [&](const auto& entry) { return entry.second.get() == except; });
  for (const auto& [id, session] : sessions) session->meta->delegations().StartFlush();
  for (const auto& [id, session] : sessions) RETURN_IF_ERROR(session->meta->delegations().Flush());
  return {};
}

void PartitionRouter::Close() {
  stopped_ = true;
  closer_.Stop();
  std::map<uint64_t, CopysetSessionPtr> sessions;
  {
    MutexLock lock(mu_);
    sessions.swap(sessions_);
  }
  for (auto& [id, session] : sessions) session->meta.reset();
}

// An unknown partition may be new, so wait for the MDS in the same way that calls wait for a leader.
Result<uint64_t> PartitionRouter::CopysetOf(PartitionId partition) {
  const Duration timeout = options_.client.timeout;
  std::optional<SteadyTime> begin;
  for (bool up_to_date = false;; up_to_date = RefreshRoutes()) {
    {
      MutexLock lock(mu_);
      const auto found = std::ranges::find(routes_.partitions, partition, &Routes::Partition::id);
      if (found != routes_.partitions.end()) return found->copyset;
      up_to_date |= fs_deleted_;
    }
    if (!options_.find)
      return Fail(Code::kIo, "the file system has several copysets; mount it by its name (mds://)");
    const SteadyTime now = Clock::System().Steady();
    if (up_to_date || stopped_ || CallerWasKilled() ||
        (begin && timeout != Duration() && now - *begin > timeout)) {
      return Fail(Code::kIo, fmt::format("cannot find the copyset of partition {}; check that the MDS is "
                                         "reachable and that the file system still exists",
                                         partition));
    }
    AboutToBlock();
    if (begin) SleepFor(kRouteRetryDelay);
    begin = begin.value_or(now);
  }
}

bool PartitionRouter::RefreshRoutes() {
  if (!options_.find) return false;
  if (!LockUnlessCancelled(refresh_mu_)) return false;
  const AdoptedLock refresh_lock(refresh_mu_);
  {
    MutexLock lock(mu_);
    if (refreshed_at_ != SteadyTime() && Clock::System().Steady() - refreshed_at_ < kMinRouteRefreshInterval)
      return false;
  }
  auto routes = options_.find();
  MutexLock lock(mu_);
  refreshed_at_ = Clock::System().Steady();
  fs_deleted_ = !routes && routes.error().code() == Code::kNotFound;
  if (!routes) return false;
  routes_ = *std::move(routes);
  placer_.SetPartitions(routes_.partitions);
  return true;
}

std::vector<Routes::Partition> PartitionRouter::Partitions() {
  MutexLock lock(mu_);
  return routes_.partitions;
}

Result<std::vector<Routes::Partition>> PartitionRouter::FetchPartitions() {
  if (!options_.find) return Partitions();
  ASSIGN_OR_RETURN(Routes routes, options_.find());
  return std::move(routes.partitions);
}

PartitionId PartitionRouter::PartitionForDirectory(InodeId parent) {
  ++placements_;
  MutexLock lock(mu_);
  return placer_.Place(parent);
}

void PartitionRouter::NoteNewDirectory(InodeId dir) {
  MutexLock lock(mu_);
  placer_.NoteNewDirectory(dir);
}

void PartitionRouter::NoteFile() {
  MutexLock lock(mu_);
  placer_.NoteFile();
}

Result<CopysetSessionPtr> PartitionRouter::SessionFor(PartitionId partition) {
  ASSIGN_OR_RETURN(const uint64_t copyset, CopysetOf(partition));
  if (CopysetSessionPtr session = FindSession(copyset)) return session;
  return OpenSession(copyset);
}

CopysetSessionPtr PartitionRouter::FindSession(uint64_t copyset) {
  MutexLock lock(mu_);
  const auto found = sessions_.find(copyset);
  if (found == sessions_.end()) return nullptr;
  found->second->used_in_period = period_;
  return found->second;
}

Result<CopysetSessionPtr> PartitionRouter::ExistingSessionFor(PartitionId partition) {
  ASSIGN_OR_RETURN(const uint64_t copyset, CopysetOf(partition));
  {
    MutexLock lock(mu_);
    if (const auto found = sessions_.find(copyset); found != sessions_.end()) return found->second;
    if (!HasPredecessor(copyset)) return nullptr;
  }
  return OpenSession(copyset);
}

Result<std::shared_ptr<CopysetClient>> PartitionRouter::ReaderFor(PartitionId partition) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, ExistingSessionFor(partition));
  if (session) {
    RETURN_IF_ERROR(session->meta->delegations().Flush());
    return session->client;
  }
  ASSIGN_OR_RETURN(const uint64_t copyset, CopysetOf(partition));
  if (MutexLock lock(mu_); readers_.contains(copyset)) return readers_[copyset];
  ASSIGN_OR_RETURN(const std::shared_ptr reader, CopysetClient::WithoutSession(ClientOptionsFor(copyset)));
  MutexLock lock(mu_);
  if (stopped_) reader->Stop();
  return readers_.try_emplace(copyset, reader).first->second;
}

// No thread can obtain the session while `mu_` is held, so one that is unused and holds nothing stays so.
bool PartitionRouter::IsIdle(const CopysetSessionPtr& session) {
  constexpr size_t kCheapToFetchEntries = 1'000;
  constexpr uint64_t kPeriodsWithLargeCache = 60;
  // A session that fails to close would prolong the grace period of the next leader, so the current one must
  // be responding.
  constexpr Duration kMaxSilence = std::chrono::seconds(3);
  CopysetClient& client = *session->client;
  const uint64_t periods = client.leases().entries() > kCheapToFetchEntries ? kPeriodsWithLargeCache : 1;
  return period_ - session->used_in_period > periods && session.use_count() == 1 &&
         session->client.use_count() == 1 && session->meta->HoldsNothing() &&
         Clock::System().Steady() - client.session_state().confirmed_at < kMaxSilence;
}

void PartitionRouter::CloseIdleSessions() {
  std::vector<uint64_t> copysets;
  std::vector<std::shared_ptr<CopysetClient>> unused;  // Destroyed without the lock.
  if (routes_outdated_.exchange(false)) (void)RefreshRoutes();
  const Result<uint64_t> root = CopysetOf(PartitionId(0));
  {
    MutexLock lock(mu_);
    ++period_;
    for (const auto& [copyset, session] : sessions_) {
      if (root != copyset) copysets.push_back(copyset);
    }
    for (auto& [copyset, reader] : readers_) {
      if (reader.use_count() == 1) unused.push_back(std::move(reader));
    }
    std::erase_if(readers_, [](const auto& entry) { return entry.second == nullptr; });
  }
  // A client's list of servers is not locked under `mu_`, because its holder can wait for a recall that needs
  // `mu_`.
  const auto remember_leader = [this](CopysetClient& client) {
    const net::Address leader = client.presumed_leader();
    MutexLock lock(mu_);
    first_to_try_[client.copyset()] = leader;
  };
  for (const auto& reader : unused) remember_leader(*reader);
  for (const uint64_t copyset : copysets) {
    Mutex& open_mu = open_mu_[copyset % open_mu_.size()];
    if (stopped_ || !open_mu.TryLock()) continue;
    const AdoptedLock open_lock(open_mu);
    RelockableMutexLock lock(mu_);
    if (!IsIdle(sessions_.at(copyset))) continue;
    LogDebug("closing an idle metaserver session", {{"copyset", copyset}});
    CopysetSessionPtr session = std::move(sessions_.extract(copyset).mapped());
    closed_.insert(copyset);
    session->client->Stop();
    session->client->leases().Watch({});  // The kernel's attributes from the other copysets stay valid.
    session->client->leases().Clear();
    session->meta->AddCounters(closed_counters_);
    lock.Unlock();
    remember_leader(*session->client);
    session->meta.reset();
    session->client->Close(kIdleCloseTimeout, stopped_);
  }
  closer_.Schedule();
}

CounterSums PartitionRouter::SumCounters() {
  RelockableMutexLock lock(mu_);
  const auto sessions = sessions_;
  CounterSums sums = closed_counters_;
  sums["meta_copysets"] = sessions.size();
  sums["meta_partitions"] = routes_.partitions.size();
  lock.Unlock();
  for (const auto& [copyset, session] : sessions) session->meta->AddCounters(sums);
  return sums;
}

CopysetClientOptions PartitionRouter::ClientOptionsFor(uint64_t copyset) {
  CopysetClientOptions options = options_.client;
  options.copyset = copyset;
  options.connections = connections_;
  if (options_.find) {
    options.find_servers = [this, copyset]() -> Result<std::vector<net::Address>> {
      (void)RefreshRoutes();
      MutexLock lock(mu_);
      if (fs_deleted_) return Fail(Code::kStale, "the file system was deleted");
      return routes_.copysets[copyset];
    };
  }
  MutexLock lock(mu_);
  options.servers = routes_.copysets[copyset];
  std::ranges::rotate(options.servers, std::ranges::find(options.servers, first_to_try_[copyset]));
  return options;
}

Result<CopysetSessionPtr> PartitionRouter::OpenSession(uint64_t copyset, bool wait) {
  AboutToBlock();
  CopysetClientOptions options = ClientOptionsFor(copyset);
  DelegationOptions delegations = options_.delegations;
  delegations.timeout = options.timeout;
  const bool first = OpenSessions().empty();
  if (!first) options.open_timeout = kOpenAttemptTimeout;
  const SteadyTime begin = Clock::System().Steady();
  for (size_t failures = 0;; SleepFor(kRouteRetryDelay)) {
    Mutex& open_mu = open_mu_[copyset % open_mu_.size()];
    if (!LockUnlessCancelled(open_mu)) return Fail(CancelledError());
    const AdoptedLock open_lock(open_mu);
    if (CopysetSessionPtr session = FindSession(copyset)) return session;
    if (stopped_) return Fail(Code::kUnavailable, "the mount is shutting down");
    auto opened = CopysetClient::Open(options);
    if (opened) {
      auto session = std::make_shared<CopysetSession>();
      session->client = *std::move(opened);
      const auto on_loss = [this](const SessionLoss& loss) {
        MutexLock lock(loss_mu_);
        if (loss_watcher_) loss_watcher_(loss);
      };
      session->meta = std::make_unique<RemoteMeta>(*session->client, on_loss, delegations);
      RETURN_IF_ERROR(TakeOverSession(copyset, *session));
      MutexLock lock(mu_);
      if (watcher_.changed) session->client->leases().Watch(watcher_);
      session->meta->delegations().SetDataHandler(data_handler_);
      session->used_in_period = period_;
      sessions_[copyset] = session;
      if (options_.idle_period > Duration()) closer_.Schedule();
      return session;
    }
    const SteadyTime now = Clock::System().Steady();
    const bool token_may_be_new = opened.error().code() == Code::kNotPermitted && !options.token.empty() &&
                                  now - created_at_ < options_.token_propagation;
    // The first session fails fast, so that mounting does. Later ones wait for a leader like any other call.
    // kIo means that a reply was lost. If that attempt has opened a session, it expires unused.
    const bool wait_for_leader =
        wait && !first && (opened.error() == Code::kUnavailable || opened.error() == Code::kIo) &&
        (options.timeout == Duration() || now - begin < options.timeout) && !CallerWasKilled();
    if (!token_may_be_new && !wait_for_leader) return Fail(opened.error());
    if (opened.error() == Code::kIo && InjectedBug("lost_open_session_reply")) return Fail(opened.error());
    // A silent server uses up the whole attempt, so the next one starts with another.
    std::ranges::rotate(options.servers, options.servers.begin() + 1);
    if (++failures % options.servers.size() == 0 && !MetadataTimeLimit::Remaining() && RefreshRoutes())
      options.servers = ClientOptionsFor(copyset).servers;
  }
}

// Reports the new session and ends the predecessor's, whose delegations would otherwise block this mount and
// all others until it expires.
Status PartitionRouter::TakeOverSession(uint64_t copyset, CopysetSession& session) {
  const Predecessor& predecessor = options_.predecessor;
  const auto report = [&] {
    if (options_.client.on_session) options_.client.on_session(copyset, session.client->session());
  };
  if (RelockableMutexLock lock(mu_); !HasPredecessor(copyset)) {
    lock.Unlock();
    report();
    return {};
  }
  const auto previous = predecessor.sessions.find(copyset);
  std::set<PartitionId> partitions;
  for (const Routes::Partition& p : Partitions()) {
    if (p.copyset == copyset) partitions.insert(p.id);
  }
  const auto is_elsewhere = [&](InodeId inode) { return !partitions.contains(PartitionOf(inode)); };
  std::vector<InodeId> open = predecessor.open_inodes;
  std::erase_if(open, is_elsewhere);
  std::vector<HeldLock> locks = predecessor.locks;
  std::erase_if(locks, [&](const HeldLock& held) { return is_elsewhere(held.inode); });

  const Duration left = predecessor.kernel_cache_expiry - Clock::System().Steady();
  if (left > Duration()) SleepFor(left);
  RETURN_IF_ERROR(session.meta->Inherit(previous->second, open, locks));
  report();
  proto::CloseSessionRequest close;
  close.mutable_header()->set_token(predecessor.token);
  const auto closed = session.client->CallInGivenSession<proto::CloseSessionResponse>(
      previous->second, proto::MetaCall::kCloseSession, close);
  if (!closed && closed.error() != Code::kFenced) {
    LogWarning("failed to end the session of the previous mount process; it will expire",
               {{"copyset", copyset}, {"session", previous->second}, {"error", closed.error()}});
  }
  return {};
}

void PartitionRouter::ReplacePredecessor() {
  for (const auto& [copyset, session] : options_.predecessor.sessions) {
    if (std::ranges::count(Partitions(), copyset, &Routes::Partition::copyset) > 0)
      (void)OpenSession(copyset, /*wait=*/false);
  }
}

std::map<uint64_t, CopysetSessionPtr> PartitionRouter::OpenSessions() {
  MutexLock lock(mu_);
  return sessions_;
}

std::vector<std::shared_ptr<CopysetClient>> PartitionRouter::ConnectAll() {
  std::set<uint64_t> ids;
  for (const Routes::Partition& p : Partitions()) ids.insert(p.copyset);
  std::vector<std::shared_ptr<CopysetClient>> all;
  for (const uint64_t id : ids) {
    if (stopped_) break;
    if (auto session = OpenSession(id)) all.push_back((*session)->client);
  }
  return all;
}

void PartitionRouter::WatchAttributes(AttributeWatcher watcher) {
  MutexLock lock(mu_);
  for (auto& [id, session] : sessions_) session->client->leases().Watch(watcher);
  watcher_ = std::move(watcher);
}

// A running handler uses the router, so `mu_` must not be held while the sessions wait for it.
void PartitionRouter::HandleDeferredData(DeferredDataHandler handler) {
  {
    MutexLock lock(mu_);
    data_handler_ = handler;
  }
  for (auto& [id, session] : OpenSessions()) session->meta->delegations().SetDataHandler(handler);
}

void PartitionRouter::WatchLosses(LossWatcher watcher) {
  MutexLock lock(loss_mu_);
  loss_watcher_ = std::move(watcher);
}

}  // namespace curvefs::client
