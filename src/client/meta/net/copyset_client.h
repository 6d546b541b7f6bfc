// CopysetClient makes blocking calls to one copyset (a Raft group of metaservers). It finds the leader,
// retries failed attempts, and keeps a session alive. Every mutation carries a sequence number within that
// session, so the server applies it exactly once despite lost messages and leader changes (see
// meta/model/session.h).
//
// While no leader is reachable, a call retries until its timeout expires. Thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "client/meta/cache/lease_cache.h"
#include "client/meta/net/leader_clock.h"
#include "client/meta/net/metaserver_connections.h"
#include "common/base/clock.h"
#include "common/base/deferred_task.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "common/net/blocking_client.h"
#include "meta/model/transaction.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::client {

struct CopysetClientOptions {
  // The initial replica addresses; at least one. More are learned from leader hints and from `find_servers`.
  std::vector<net::Address> servers;
  net::ConnectionOptions connection;  // Includes the TLS settings.
  std::string cluster;                // The cluster's name, or empty.
  uint64_t copyset = 0;
  FsId fs;
  // Returns the current replica addresses. Called, by one thread at a time, when none of the known replicas
  // responds. It may block for several seconds. kStale means that the copyset no longer exists, and fails the
  // waiting call. May be null.
  std::function<Result<std::vector<net::Address>>()> find_servers;
  // Called on the caller's thread when a cross-partition transaction has locked a record that a request
  // needs. `round` counts the earlier conflicts of the same call. The function waits or resolves the
  // transaction, and returns OK to retry the call. If null, the call fails with kLocked.
  std::function<Status(const meta::LockedBy& by, int round)> when_locked;
  // Called with the copyset id and the session id when a new session replaces an expired one. May be null.
  std::function<void(uint64_t, uint64_t)> on_session;
  std::string owner;                                 // Describes the session to operators.
  std::string token;                                 // The access token, if the file system needs one.
  std::string predecessor_token{};                   // See Predecessor::token.
  Duration attempt_limit = std::chrono::seconds(2);  // The timeout of one attempt at one server.
  Duration open_timeout = std::chrono::seconds(15);  // The timeout of Open().
  Duration timeout = Duration();  // The timeout of a call, over all attempts. Zero waits until Stop().
  // How long a call waits for a delegation that its holder does not return, usually because it cannot store
  // data. It must exceed the time that a leader needs to fence a holder. Calls with a timeout of their own
  // ignore it.
  Duration recall_timeout = std::chrono::seconds(30);
  bool leases = true;  // Whether to request read leases and cache replies in the LeaseCache.
  // The clients of one file system share these two. Without `connections`, the client creates its own.
  std::shared_ptr<MetadataBudget> budget = std::make_shared<MetadataBudget>();
  std::shared_ptr<MetaserverConnections> connections{};
};

class CopysetClient {
 public:
  // Connects and opens a session. Returns kInvalid if `options.servers` is empty, and kUnavailable if no
  // leader replies within `options.open_timeout`.
  static Result<std::unique_ptr<CopysetClient>> Open(CopysetClientOptions options);
  // Returns a client that supports only Read(). It costs the servers nothing, and does no background work.
  static Result<std::unique_ptr<CopysetClient>> WithoutSession(CopysetClientOptions options) {
    return Create(std::move(options), /*has_session=*/false);
  }
  // Calls Close() with a timeout of half a second.
  ~CopysetClient();
  // Stops the client and closes its session on a best-effort basis. A new leader grants no file locks until
  // the session has ended, so this waits for an election, until `timeout` passes or `abandoned` is set. Only
  // the first call has an effect. No other call may be in progress.
  void Close(Duration timeout, const std::atomic<bool>& abandoned);

  // The call functions below fill in the request's header; the caller may preset only its partition. Besides
  // the errors of the operation itself, they return:
  //   kUnavailable  No leader replied in time, and the request was not executed.
  //   kIo           No leader replied in time, or the session expired. A mutation may have been applied.

  // Sends a read-only request. If `by` is not null, a transaction lock is not waited for: the call returns
  // kLocked and stores the holder in `*by`.
  template <typename Response, typename Request>
  Result<Response> Read(proto::MetaCall call, Request request, meta::LockedBy* by = nullptr) {
    FillHeader(request.mutable_header());
    for (int round = 0;; ++round) {
      SetSession(request.mutable_header());  // Otherwise the leader would recall this client's own leases.
      CallResult result = Call(call, request.SerializeAsString(), options_.timeout);
      if (!WaitForLock(&result, by, round)) return Decode<Response>(std::move(result.reply));
    }
  }
  // Like Read(), but requests a read lease and caches the reply if the leader grants one. `describe(response,
  // &facts)` runs for every response and lists what it proves, which includes a negative lookup. With
  // `within`, the request is sent in the session even if leases are disabled.
  template <typename Response, typename Request, typename Describe>
  Result<Response> ReadAndCache(proto::MetaCall call, Request request, Describe describe,
                                bool within = false) {
    FillHeader(request.mutable_header());
    for (int round = 0;; ++round) {
      const LeaseCache::Ticket ticket = leases_.Begin();
      uint64_t session = 0;
      if (within || options_.leases) session = SetSession(request.mutable_header());
      request.mutable_header()->set_wants_leases(options_.leases);
      CallResult result = Call(call, request.SerializeAsString(), options_.timeout);
      if (WaitForLock(&result, nullptr, round)) continue;
      if (result.session_expired) {
        RETURN_IF_ERROR(ReopenSession(session, options_.timeout));
        continue;
      }
      if (!result.reply) return Fail(result.reply.error());
      Response response;
      if (!response.ParseFromString(*result.reply)) return Fail(MalformedReplyError());
      LeaseCache::Facts facts;
      describe(response, &facts);
      leases_.Insert(ticket, result.attempt, response.header(), facts);
      if (Status s = StatusOf(response.header()); !s.ok()) return Fail(std::move(s));
      return response;
    }
  }
  InodeTable& inodes() { return leases_.table(); }
  LeaseCache& leases() { return leases_; }
  std::shared_ptr<const Clock> leader_clock() const { return leader_clock_; }
  MetadataBudget& budget() const { return *options_.budget; }
  FsId fs() const { return options_.fs; }
  uint64_t copyset() const { return options_.copyset; }
  const std::string& predecessor_token() const { return options_.predecessor_token; }
  Duration recall_timeout() const { return options_.recall_timeout; }
  bool has_quotas() const { return has_quotas_; }  // See ResponseHeader.has_quotas.
  bool wants_leases() const { return options_.leases; }

  // Applies a mutation exactly once. A zero `timeout` selects the one in the options. `by` is as for Read().
  // If `within` is not zero, the mutation is applied only in that session, and kFenced means that the session
  // has expired and nothing was applied.
  template <typename Response, typename Request>
  Result<Response> Mutate(proto::MetaCall call, Request request, Duration timeout = Duration(),
                          meta::LockedBy* by = nullptr, uint64_t within = 0) {
    if (timeout == Duration()) timeout = options_.timeout;
    FillHeader(request.mutable_header());
    for (int round = 0;; ++round) {
      const Ticket ticket = AssignSequence(request.mutable_header());
      if (within != 0 && ticket.session != within) {
        ReleaseSequence(ticket);
        return Fail(Code::kFenced, "the session with the metaserver has expired");
      }
      CallResult result = Call(call, request.SerializeAsString(), timeout);
      if (result.outcome_unknown && result.deferred) {
        // An earlier attempt may still be in flight. Withdraw the sequence number, so that the attempt cannot
        // be applied after this call has retried or failed.
        Request withdrawal = request;
        withdrawal.mutable_header()->set_withdraw(true);
        ApplyWithdrawal(Call(call, withdrawal.SerializeAsString(), timeout), &result);
      }
      ReleaseSequence(ticket);
      if (WaitForLock(&result, by, round)) continue;
      if (!result.session_expired) return Decode<Response>(std::move(result.reply));
      const Status renewed = ReopenSession(ticket.session, timeout);
      if (result.outcome_unknown)
        return Fail(
            Code::kIo,
            "the session with the metaserver expired; the operation may or may not have been applied");
      RETURN_IF_ERROR(renewed);  // The mutation was not applied, so retry it in the new session.
    }
  }

  // Sends an idempotent request about state that the leader holds in memory for the session, such as open
  // files. If the session has expired, opens a new one and retries.
  template <typename Response, typename Request>
  Result<Response> CallInSession(proto::MetaCall call, Request request) {
    FillHeader(request.mutable_header());
    for (int round = 0;; ++round) {
      const uint64_t session = SetSession(request.mutable_header());
      CallResult result = Call(call, request.SerializeAsString(), options_.timeout);
      if (WaitForLock(&result, nullptr, round)) continue;
      if (!result.session_expired) return Decode<Response>(std::move(result.reply));
      RETURN_IF_ERROR(ReopenSession(session, options_.timeout));
    }
  }
  // Like CallInSession(), but only in the given session. Returns kFenced if that session has expired.
  template <typename Response, typename Request>
  Result<Response> CallInGivenSession(uint64_t session, proto::MetaCall call, Request request) {
    FillHeader(request.mutable_header());
    request.mutable_header()->set_session_id(session);
    for (int round = 0;; ++round) {
      CallResult result = Call(call, request.SerializeAsString(), options_.timeout);
      if (!WaitForLock(&result, nullptr, round)) return Decode<Response>(std::move(result.reply));
    }
  }

  net::Address presumed_leader();
  // Returns the id of the current session.
  uint64_t session();
  struct SessionState {
    uint64_t id = 0;
    SteadyTime
        confirmed_at{};  // The leader has received a renewal of the session that was sent at this time.
  };
  SessionState session_state();
  // Renews the session now, or opens a new one if it has expired.
  Status RenewSession() { return KeepAlive(/*with_leases=*/false); }
  // Extends the read leases in the background.
  void ScheduleLeaseRenewal();
  // Opens a new session to replace `ended`, unless another thread already has.
  Status ReopenSession(uint64_t ended) { return ReopenSession(ended, options_.timeout); }

  // The three On...() functions register a callback. Passing null unregisters it, and waits for a running
  // call to finish.

  // `f` runs in the background after a change of leader or session, to replay the in-memory state that
  // was sent with CallInSession(). It runs again later if it returns false.
  void OnNewLeader(std::function<bool()> f);
  // Schedules the OnNewLeader() callback. Use it when the leader's view of the session may differ from this
  // client's.
  void ScheduleReplay();
  // From now on, a lost connection to the leader schedules that callback too, because the leader sends the
  // changes of watched files on the connection that has reported them.
  void ReplayAfterDisconnect() { replays_after_disconnect_ = true; }

  // `f` runs when the leader recalls delegations. It runs on a thread that drives a connection, under the
  // mutex of inodes(), so it must not make calls.
  void OnDelegationRecall(std::function<void(const proto::LeaseRecall&)> f);
  // `f` runs when the leader recalls the read leases on `inodes` (all inodes if empty). It returns those that
  // this mount has open, so that the leader does not purge them when they are unlinked. It runs like the
  // previous callback.
  struct OpenInodeList {
    std::vector<InodeId> inodes, watched;  // `watched` is a part of `inodes`.
    uint64_t order = 0;  // Orders this report relative to open and close requests; see OpenInodeRequest.
  };
  void OnRecall(std::function<OpenInodeList(std::span<const InodeId> inodes)> f);

  // Fails the calls that are waiting, and limits later calls to one attempt. Used during shutdown.
  void Stop();
  void AddCounters(CounterSums& sums) const;

 private:
  struct Ticket {
    uint64_t session = 0, sequence = 0;
  };
  struct CallResult {
    Result<std::string> reply;
    bool outcome_unknown = false;  // An attempt got no reply and may have been executed.
    bool session_expired = false;  // The reply is kFenced.
    std::optional<meta::LockedBy> locked = std::nullopt;  // Set if the reply is kLocked.
    LeaseCache::Attempt attempt{};                        // The last attempt.
    bool deferred = false;  // The reply is kLocked or kWrongPartition, which the reply cache does not store.
  };

  static Result<std::unique_ptr<CopysetClient>> Create(CopysetClientOptions options, bool has_session);
  CopysetClient(CopysetClientOptions options, bool has_session);

  static Status MalformedReplyError();
  // Updates `result` with the reply to its withdrawal (RequestHeader.withdraw).
  static void ApplyWithdrawal(CallResult withdrawal, CallResult* result);

  void FillHeader(proto::RequestHeader* header) const;
  Ticket AssignSequence(proto::RequestHeader* header);
  void ReleaseSequence(const Ticket& ticket);
  // Sets the session, without a sequence number, and returns its id.
  uint64_t SetSession(proto::RequestHeader* header);
  // Retries until a leader gives a definite reply. A zero `timeout` waits until Stop().
  CallResult Call(proto::MetaCall call, const std::string& bytes, Duration timeout);
  // Returns true if the request hit a transaction lock and should be retried.
  bool WaitForLock(CallResult* result, meta::LockedBy* by, int round);
  Status ReopenSession(uint64_t ended, Duration timeout);
  Status KeepAlive(bool with_leases);
  void RunKeepAlive();
  SteadyTime NextKeepAlive() const CURVEFS_REQUIRES(mu_);
  void ScheduleKeepAlive() CURVEFS_REQUIRES(mu_) { keep_alive_.ScheduleAt(NextKeepAlive()); }
  bool RecallHasTimedOut(Duration waited);
  void ExpediteKeepAlive();
  void ObserveSession(uint64_t session, uint64_t term, SteadyTime sent);
  bool Pause(Duration time);  // Returns false if the client was stopped.
  Status RefreshServers();    // Returns the error of `find_servers`.
  net::BlockingClient& server(size_t i);
  size_t servers();
  size_t NextServer(size_t at, size_t* rotation_size);
  // Returns the server's index, or a value >= servers() if the address is invalid or the table is full.
  size_t FindOrAddServer(const std::string& address);
  void HandleRecall(net::BlockingClient& from, const proto::LeaseRecall& recall);
  void HandleDisconnect(size_t server);

  template <typename Response>
  static Result<Response> Decode(Result<std::string> bytes) {
    if (!bytes) return Fail(std::move(bytes).error());
    Response response;
    if (!response.ParseFromString(*bytes)) return Fail(MalformedReplyError());
    if (Status s = StatusOf(response.header()); !s.ok()) return Fail(std::move(s));
    return response;
  }

  const CopysetClientOptions options_;
  const bool has_session_;
  LeaseCache leases_;
  const std::shared_ptr<LeaderClock> leader_clock_ = std::make_shared<LeaderClock>(Clock::System());
  // Lets an acknowledgment that the watcher has delayed find out whether the connections still exist.
  struct Lifetime {
    Mutex mu;  // Held while such an acknowledgment is sent.
    bool alive CURVEFS_GUARDED_BY(mu) = true;
  };
  const std::shared_ptr<Lifetime> lifetime_ = std::make_shared<Lifetime>();
  Mutex servers_mu_;  // The events of a link must not acquire it.
  struct Server {
    net::Address address;
    std::unique_ptr<MetaserverConnections::Link> link;
  };
  std::vector<Server> servers_ CURVEFS_GUARDED_BY(servers_mu_);  // Only grows, so indexes are stable.
  // The indexes of the servers that are tried in turn: the last result of `find_servers` (initially the
  // configured servers), plus those learned since. Never empty.
  std::vector<size_t> rotation_ CURVEFS_GUARDED_BY(servers_mu_);
  SteadyTime refreshed_at_{};      // Belongs to the thread that has set `refreshing_`.
  std::atomic<size_t> leader_{0};  // The index of the presumed leader.
  std::atomic<uint64_t> calls_{0}, attempts_{0}, not_leader_{0}, unavailable_{0}, unknown_{0}, sessions_{0};

  std::atomic<bool> refreshing_{false}, has_quotas_{false}, replays_after_disconnect_{false};
  std::atomic<SteadyTime> timed_out_at_{};  // When a call last used up the whole of `options_.timeout`.
  std::atomic<SteadyTime> recall_timed_out_at_{};  // The same for `options_.recall_timeout`.

  Mutex mu_;
  CondVar changed_;
  bool stopped_ CURVEFS_GUARDED_BY(mu_) = false;
  uint64_t session_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t last_sequence_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::set<uint64_t> outstanding_ CURVEFS_GUARDED_BY(mu_);  // Sequence numbers of mutations in flight.
  Duration lease_ CURVEFS_GUARDED_BY(mu_) = std::chrono::seconds(1);
  uint64_t term_ CURVEFS_GUARDED_BY(mu_) = 0;     // The last leader term seen.
  bool replayed_ CURVEFS_GUARDED_BY(mu_) = true;  // `on_new_leader_` has run for `term_` and `session_`.
  // The values of `session_` and `term_` before the last successful run of `on_new_leader_`.
  std::pair<uint64_t, uint64_t> last_replay_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime confirmed_at_ CURVEFS_GUARDED_BY(mu_){};
  bool renew_leases_ CURVEFS_GUARDED_BY(mu_) = false;
  SteadyTime kept_alive_at_ CURVEFS_GUARDED_BY(mu_){};  // When RunKeepAlive last finished.
  bool replay_failed_ CURVEFS_GUARDED_BY(mu_) = false;  // In that run.
  bool expedited_ CURVEFS_GUARDED_BY(mu_) = false;
  std::function<bool()> on_new_leader_ CURVEFS_GUARDED_BY(mu_);
  bool replaying_ CURVEFS_GUARDED_BY(mu_) = false;  // `on_new_leader_` is running.
  // The mutex of inodes() guards these two.
  std::function<void(const proto::LeaseRecall&)> on_delegation_recall_;
  std::function<OpenInodeList(std::span<const InodeId>)> on_recall_;
  Mutex renewing_;  // Held while a session is being opened. Acquired before `mu_`.
  DeferredTask keep_alive_{[this] { RunKeepAlive(); }};
};

}  // namespace curvefs::client
