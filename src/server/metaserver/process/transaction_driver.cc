#include "server/metaserver/process/transaction_driver.h"

#include <algorithm>
#include <future>

#include "common/base/gcm.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "meta/copyset/space.h"
#include "meta/proto/transaction_calls.h"
#include "server/metaserver/process/server.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kMaxDriverJobs = 256, kMaxDriverJobsPerToken = 16;
constexpr Duration kTransactionLifetime = std::chrono::seconds(5);
constexpr Duration kStepTimeout = std::chrono::seconds(3);  // Longer than a recall or an election.
constexpr Duration kMaxCutPause = std::chrono::milliseconds(200);

}  // namespace

// The steps of one job. They use no session, so a step whose outcome is unknown is never retried.
class TransactionDriver::Calls final : public proto::TransactionCalls<Calls> {
 public:
  Calls(TransactionDriver& driver, Origin origin, TransactionJob job = {})
      : driver_(driver), origin_(std::move(origin)), job_(std::move(job)) {}

  // Returns the encoded response for the client.
  std::string Run() {
    Status s = CheckOperands();
    if (s.ok()) s = job_.evaluate ? RunTwoPhaseCommit() : RunClone();
    if (concluded_) return concluded_->SerializeAsString();
    // The operation may have failed because an earlier attempt has succeeded.
    const Status withdrawn = Withdraw();
    if (concluded_) return concluded_->SerializeAsString();
    if (withdrawn.code() != Code::kWouldBlock)
      return EncodeFailure(IsNoReply(withdrawn.code()) ? Status(Code::kTimedOut) : withdrawn);
    return EncodeFailure(s.ok() || IsNoReply(s.code()) || s.code() == Code::kLocked ? withdrawn : s);
  }

  // The steps are those of a snapshot of the whole file system, but no delegation is recalled. The routes are
  // read first, so a sweep that has seen the id also sees all partitions of the cut.
  Result<proto::TakeCutResponse> Cut(const std::vector<PartitionId>& local) {
    std::map<PartitionId, uint64_t> routes = driver_.routes_.Find(origin_.fs_uuid)->copyset_of;
    for (const PartitionId partition : local) routes[partition] = origin_.copyset.value;
    proto::TakeCutResponse response;
    std::map<uint64_t, Capture> captures;
    for (const auto& [partition, copyset] : routes) {
      captures[copyset].add_partition_id(partition.value);
      response.add_partition_id(partition.value);
    }
    const auto for_all = [&](const std::function<Status(Capture&)>& step) {
      std::vector<std::future<Status>> steps;
      for (auto& [copyset, capture] : captures)
        steps.push_back(
            std::async(steps.empty() ? std::launch::deferred : std::launch::async, step, std::ref(capture)));
      Status first;
      for (std::future<Status>& result : steps) {
        if (const Status s = result.get(); first.ok()) first = s;
      }
      return first;
    };
    // No copyset drains unless all have a leader, and none pauses while a transaction still needs it.
    for (const bool drains : {false, true}) {
      if (captures.size() == 1) break;
      RETURN_IF_ERROR(for_all([&](Capture& capture) -> Status {
        RETURN_IF_ERROR(PauseMutations(capture, Duration(), drains));
        return Unpin(capture);
      }));
    }
    ASSIGN_OR_RETURN(const DataKey secret, DataKey::Random());
    ASSIGN_OR_RETURN(const uint32_t id, AllocateCutId());
    response.set_snapshot_id(id);
    Status s =
        for_all([&](Capture& capture) { return PauseMutations(capture, kMaxCutPause, /*drains=*/true); });
    if (s.ok()) s = for_all([&](Capture& capture) { return AddMarkers(capture, id, secret); });
    if (s.ok()) return response;
    (void)for_all(std::bind_front(&Calls::Unpin, this));
    return Fail(s);
  }

  void ForgetCompleted() {
    if (completed_) (void)TransactionCalls::Forget(coordinator(), *completed_);
  }

  template <typename Response, typename Request>
  Result<Response> Send(proto::MetaCall call, Request request, meta::LockedBy* by = nullptr) {
    Response response;
    for (const SteadyTime begin = Clock::System().Steady();; Pause(3)) {
      const SteadyTime now = Clock::System().Steady();
      if (driver_.stopped_ || now > begin + kStepTimeout ||
          (call == proto::MetaCall::kGetRecords && now > deadline_))
        return Fail(Code::kUnavailable, "a copyset did not execute a step of the transaction in time");
      FillHeader(call, request.mutable_header());
      const Result<std::string> reply = Exchange(call, request.header(), request.SerializeAsString());
      const Status s = !reply                             ? reply.error()
                       : response.ParseFromString(*reply) ? StatusOf(response.header())
                                                          : Status(Code::kIo);
      if (s.ok()) return response;
      if (s.code() == Code::kLocked && by != nullptr) *by = FromWire(response.header().locked_by());
      if (s.code() == Code::kWrongPartition) {
        driver_.routes_.RequestUpdate();
      } else if (s.code() != Code::kUnavailable && s.code() != Code::kNotLeader) {
        return Fail(s);
      }
    }
  }

 private:
  using Capture = proto::UpdateSnapshotsRequest::Capture;

  // A later id would make a snapshot or backup that is being created start again, so it gets a head start.
  Result<uint32_t> AllocateCutId() {
    proto::UpdateSnapshotsRequest request;
    for (const SteadyTime until = Clock::System().Steady() + std::chrono::seconds(1);; Pause(3)) {
      request.mutable_new_cut()->set_yields(Clock::System().Steady() < until);
      const auto cut = Send<proto::UpdateSnapshotsResponse>(proto::MetaCall::kUpdateSnapshots, request);
      if (cut) return cut->snapshot_id();
      if (cut.error().code() != Code::kBusy || !request.new_cut().yields()) return Fail(cut.error());
    }
  }

  Status PauseMutations(Capture& capture, Duration time, bool drains) {
    proto::PinStateRequest request;
    request.mutable_header()->set_partition_id(capture.partition_id(0));
    request.set_hold_ms(static_cast<uint32_t>(time / std::chrono::milliseconds(1)));
    request.set_committed_only(true);
    request.set_for_cut(drains);
    ASSIGN_OR_RETURN(const auto pinned, Send<proto::PinStateResponse>(proto::MetaCall::kPinState, request));
    capture.set_pin(pinned.pin());
    return {};
  }

  Status Unpin(Capture& capture) {
    proto::UnpinStateRequest request;
    request.mutable_header()->set_partition_id(capture.partition_id(0));
    request.set_pin(capture.pin());
    capture.clear_pin();
    return request.pin() == 0 ? Status() : CallForStatus(proto::MetaCall::kUnpinState, request);
  }

  Status AddMarkers(Capture& capture, uint32_t id, const DataKey& secret) {
    proto::UpdateSnapshotsRequest request;
    request.mutable_header()->set_partition_id(capture.partition_id(0));
    capture.set_snapshot_id(id);
    capture.set_secret(std::string(secret.view()));
    capture.set_is_cut(true);
    *request.mutable_capture() = capture;
    capture.clear_pin();
    return CallForStatus(proto::MetaCall::kCaptureSnapshot, request);
  }

  PartitionId coordinator() const { return PartitionId(job_.request.header().partition_id()); }
  void Pause(int round) override { SleepFor(Backoff(round)); }
  Status Forget(PartitionId, const meta::TransactionId& id) override {
    completed_ = id;
    return {};
  }

  // A file system with one copyset has no routes.
  void FillHeader(proto::MetaCall call, proto::RequestHeader* header) {
    const auto routes = driver_.routes_.Find(origin_.fs_uuid);
    const auto route = routes->copyset_of.find(PartitionId(header->partition_id()));
    header->set_fs_id(origin_.fs.value);
    header->set_copyset_id(route != routes->copyset_of.end() ? route->second : origin_.copyset.value);
    if (call != proto::MetaCall::kPrepareTransaction && call != proto::MetaCall::kFinishTransaction) return;
    for (const auto& session : job_.request.session()) {
      if (session.copyset_id() == header->copyset_id()) header->set_session_id(session.session_id());
    }
  }

  // A request with a token has only the rights of that token.
  Result<std::string> Exchange(proto::MetaCall call, const proto::RequestHeader& header, std::string bytes) {
    const auto method =
        static_cast<uint16_t>(std::to_underlying(call) | (header.token().empty() ? proto::kPeerCall : 0));
    const auto promise = std::make_shared<std::promise<Result<std::string>>>();
    auto future = promise->get_future();
    const auto done = [promise](Result<std::string> reply) { promise->set_value(std::move(reply)); };
    CopysetLoop& loop = driver_.server_.LoopFor(origin_.copyset);
    loop.loop().Post([=, &loop, &server = driver_.server_, uuid = origin_.fs_uuid,
                      copyset = header.copyset_id(), bytes = std::move(bytes)] {
      const HostedCopyset* hosted = loop.Find(raft::GroupId(copyset));
      if (hosted != nullptr && hosted->group->leads()) return server.Handle(method, bytes, done);
      loop.peers()->Call({uuid, copyset, method, bytes, kStepTimeout}, done);
    });
    constexpr Duration kPoll = std::chrono::milliseconds(50);
    for (Duration waited{}; waited < kStepTimeout && !driver_.stopped_; waited += kPoll) {
      if (future.wait_for(kPoll) == std::future_status::ready) return future.get();
    }
    return Fail(Code::kTimedOut);
  }

  // Without a session, ListXattr succeeds exactly for the inodes that belong to the token's subtree.
  Status CheckOperands() {
    for (const InodeId inode : job_.unchecked) {
      proto::ListXattrRequest probe;
      probe.mutable_header()->set_partition_id(PartitionOf(inode).value);
      probe.mutable_header()->set_token(job_.request.header().token());
      probe.set_inode_id(inode.value);
      RETURN_IF_ERROR(CallForStatus(proto::MetaCall::kListXattr, probe));
    }
    return {};
  }

  // Returns kExists if another attempt has concluded the request.
  Status Conclude(proto::ConcludeTransactionRequest request, meta::LockedBy* by = nullptr) {
    request.mutable_header()->set_partition_id(coordinator().value);
    request.mutable_header()->set_session_id(job_.request.header().session_id());
    request.mutable_header()->set_sequence(job_.request.header().sequence());
    request.set_attempt(attempt_);
    request.set_response(response_);
    ASSIGN_OR_RETURN(concluded_, Send<proto::RunTransactionResponse>(proto::MetaCall::kConcludeTransaction,
                                                                     std::move(request), by));
    return concluded_->attempt() == attempt_ ? Code::kOk : Code::kExists;
  }

  // Returns kWouldBlock if no attempt has concluded the request. None can afterward.
  Status Withdraw() {
    proto::ConcludeTransactionRequest request;
    request.mutable_header()->set_withdraw(true);
    return Conclude(request);
  }

  Status SendCommit(proto::CommitTransactionRequest commit, meta::LockedBy* by) override {
    proto::ConcludeTransactionRequest request;
    *request.mutable_commit() = std::move(commit);
    const Status s = Conclude(std::move(request), by);
    if (s.code() == Code::kStale) return Code::kExists;  // The client has given up the sequence number.
    return s.code() == Code::kInterrupted ? Status(Code::kStale) : s;
  }

  Status RunTwoPhaseCommit() {
    RETURN_IF_ERROR(
        meta::RunTransaction(*this, job_.fs, coordinator(), [this](meta::Txn& txn) -> Result<bool> {
          ASSIGN_OR_RETURN(response_, job_.evaluate(txn));
          return txn.moves_directory();
        }));
    return concluded_ ? Status() : Conclude({});  // The operation may have written nothing.
  }

  Status RunClone() {
    const auto lent = Send<proto::LendRangeResponse>(proto::MetaCall::kLendRange, job_.lend);
    Status s = StatusOnly(lent);
    if (!lent && !IsNoReply(s.code())) return s;
    if (lent) {
      proto::ConcludeTransactionRequest request;
      *request.mutable_borrow() = job_.borrow;
      *request.mutable_borrow()->mutable_range() = lent->range();
      s = Conclude(std::move(request));
      // If the borrower may have the loans, they are left to fsck.
      if (s.ok() || (IsNoReply(s.code()) && Withdraw().code() != Code::kWouldBlock)) return s;
    }
    proto::ReturnLoansRequest unused;
    *unused.mutable_header() = job_.lend.header();
    *unused.mutable_loan_id() = job_.lend.loan_id();
    (void)CallForStatus(proto::MetaCall::kReturnLoans, std::move(unused));
    return s;
  }

  TransactionDriver& driver_;
  const Origin origin_;
  const TransactionJob job_;
  const uint64_t attempt_ = NewId().low | 1;
  const SteadyTime deadline_ = Clock::System().Steady() + 2 * kTransactionLifetime;
  std::string response_;  // Of the last evaluation.
  std::optional<proto::RunTransactionResponse> concluded_;
  std::optional<meta::TransactionId> completed_;
};

void TransactionDriver::Run(Origin origin, TransactionJob job, ReplyCallback reply) {
  const Key key{origin.copyset, job.request.header().session_id(), job.request.header().sequence()};
  Running running{{origin.fs, job.principal}, std::move(reply)};
  Start(key, std::move(running), [this, key, origin = std::move(origin), job = std::move(job)]() mutable {
    Calls calls(*this, std::move(origin), std::move(job));
    Reply(key, calls.Run());
    calls.ForgetCompleted();
  });
}

// Each cut briefly pauses all writers, so the job rests for longer than it has worked.
void TransactionDriver::Cut(Origin origin, std::vector<PartitionId> partitions, ReplyCallback reply) {
  constexpr Duration kMinRest = std::chrono::milliseconds(20), kMaxRest = std::chrono::seconds(2);
  const FsId fs = origin.fs;
  Key key{raft::GroupId(), 0, 0};  // No copyset has id 0.
  {
    const MutexLock lock(mu_);
    const auto [requests, starts] = cut_requests_.try_emplace(fs);
    requests->second.push_back(std::move(reply));
    if (!starts) return;
    std::get<2>(key) = ++cut_jobs_;
  }
  const auto refuse = [this, fs](const std::string& response) {
    for (const ReplyCallback& waiting : TakeCutRequests(fs, /*ends=*/true)) waiting(response);
  };
  Start(key, {{fs, 0}, refuse}, [=, this] {
    for (std::vector<ReplyCallback> requests; !(requests = TakeCutRequests(fs, /*ends=*/false)).empty();) {
      const SteadyTime began = Clock::System().Steady();
      const auto cut = Calls(*this, origin).Cut(partitions);
      const Duration rest = std::clamp(2 * (Clock::System().Steady() - began), kMinRest, kMaxRest);
      for (const ReplyCallback& waiting : requests)
        waiting(cut ? cut->SerializeAsString() : EncodeFailure({Code::kStale, ErrorText(cut.error())}));
      for (Duration rested{}; rested < rest && !stopped_; rested += kMinRest) SleepFor(kMinRest);
    }
  });
}

std::vector<ReplyCallback> TransactionDriver::TakeCutRequests(FsId fs, bool ends) {
  const MutexLock lock(mu_);
  std::vector<ReplyCallback> requests = std::exchange(cut_requests_[fs], {});
  if (ends || requests.empty()) cut_requests_.erase(fs);
  return requests;
}

void TransactionDriver::FinishAbandoned(const HostedCopyset& hosted) {
  constexpr int kMaxExaminedDecisions = 100;
  const Timestamp now = hosted.copyset->now();
  (void)ForEachPartition(hosted.copyset->state_machine().view(), [&](FsId fs, PartitionId partition) {
    const meta::Reader state = hosted.copyset->AppliedState(fs);
    bool due = false;
    (void)meta::ForEachIntent(state, partition, [&](const auto&, const meta::Intent& intent) {
      return !(due = meta::AgeOf(intent.since, now) >= kTransactionLifetime);
    });
    (void)meta::ForEachDecision(state, partition,
                                [&, n = 0](const auto&, const meta::Decision& decision) mutable {
                                  due |= now.ns - decision.made.ns >= meta::kAbortRetention.count();
                                  return !due && ++n < kMaxExaminedDecisions;
                                });
    if (!due) return true;
    const Origin origin{hosted.description.id, fs, hosted.Identify(fs).value_or(meta::Tenant()).uuid};
    // No client has session 0.
    Start({origin.copyset, 0, uint64_t{fs.value} << 32 | partition.value}, {}, [this, origin, partition] {
      if (const Status s = Calls(*this, origin).FinishAbandoned(partition, kTransactionLifetime); !s.ok())
        LogWarning("failed to finish abandoned transactions; will retry",
                   {{"fs", origin.fs}, {"partition", partition}, {"error", s}});
    });
    return true;
  });
}

void TransactionDriver::Start(const Key& key, Running running, std::function<void()> body) {
  Status refusal(Code::kUnavailable, "too many cross-partition operations are in progress; retry");
  if (const MutexLock lock(mu_); running_.contains(key)) {
    // The retry receives the result instead of the earlier request.
    if (ReplyCallback& earlier = running_.at(key).reply) earlier.swap(running.reply);
    refusal = Code::kTimedOut;
  } else if (!stopped_ && running_.size() < kMaxDriverJobs &&
             std::cmp_less(std::ranges::count(running_, running.token,
                                              [](const auto& job) { return job.second.token; }),
                           kMaxDriverJobsPerToken)) {
    running.thread = Thread([this, key, body = std::move(body)] {
      body();
      const MutexLock ending(mu_);
      last_ended_.Join();
      last_ended_ = std::move(running_.extract(key).mapped().thread);
      ended_.NotifyAll();
    });
    running_.emplace(key, std::move(running));
    return;
  }
  if (running.reply) running.reply(EncodeFailure(refusal));
}

void TransactionDriver::Reply(const Key& key, std::string response) {
  ReplyCallback reply;
  {
    const MutexLock lock(mu_);
    reply.swap(running_.at(key).reply);
  }
  reply(std::move(response));
}

void TransactionDriver::Stop() {
  const MutexLock lock(mu_);
  stopped_ = true;
  while (!running_.empty()) ended_.Wait(mu_);
  last_ended_.Join();
}

}  // namespace curvefs::metaserver
