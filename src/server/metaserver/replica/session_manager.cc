#include "server/metaserver/replica/session_manager.h"

#include <memory>
#include <optional>

#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "meta/copyset/space.h"
#include "meta/model/keys.h"
#include "meta/model/lock_guard.h"
#include "meta/model/session.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kMaxCachedMessageBytes = 1 << 10;

// Returns true if the client retries the same request after this error, which therefore must not be cached.
bool IsRetryable(Code code) {
  switch (code) {
    case Code::kNotLeader:
    case Code::kUnavailable:
    case Code::kTimedOut:
    case Code::kIo:
    case Code::kCorrupt:
    case Code::kNoMemory:
    case Code::kInterrupted:
    case Code::kWrongPartition:
    case Code::kLocked:
      return true;
    default:
      return false;
  }
}

}  // namespace

Status SessionManager::BecomeLeader() {
  RETURN_IF_ERROR(table_.Load(proposals_.applied_state(), clock_.Steady()));
  elected_at_ = clock_.Steady();
  replay_deadline_ = elected_at_ + 2 * timeout_;  // One timeout to find the leader, and one to replay.
  const std::vector<SessionTable::Info> inherited = table_.List(elected_at_);
  unreplayed_.clear();
  for (const SessionTable::Info& info : inherited) unreplayed_.insert(info.session);
  locks_.ExpectReplay(inherited);
  return {};
}

void SessionManager::StepDown() {
  table_.Clear();
  locks_.Clear();
}

void SessionManager::MutateOnce(FsId fs, const RequestId& id, Evaluate evaluate, Done done,
                                RequestMode mode) {
  if (!proposals_.leads()) return done(Fail(Code::kNotLeader));
  if (pins_.paused()) {
    return pins_.WhenResumed([this, fs, id, evaluate = std::move(evaluate), done = std::move(done), mode] {
      MutateOnce(fs, id, evaluate, done, mode);
    });
  }
  // Even the holder of the repair lock must release it before the leader evaluates an operation for it.
  if (Status s = repair_locks_.Admit(fs, 0, mode.repair_lock); !s.ok()) return done(Fail(s));

  Status rejection;
  switch (table_.Admit(id, clock_.Steady(), &done, &rejection)) {
    case SessionTable::Verdict::kNew:
      return EvaluateAndCommit(fs, id, evaluate, std::move(done), mode);
    case SessionTable::Verdict::kJoined:
      return;
    case SessionTable::Verdict::kRejected:
      return done(Fail(rejection));
    case SessionTable::Verdict::kCached:
      // A cached reply is committed, so it is valid even if this replica has been deposed.
      return done(ReadCachedReply(id));
    case SessionTable::Verdict::kUnknownSession:
      break;
  }
  // A newer leader may have opened the session. Confirm leadership before reporting it as fenced.
  proposals_.WaitForPending(
      [this, fs, id, evaluate = std::move(evaluate), done = std::move(done), mode](const Status& s) mutable {
        if (!s.ok()) return done(Fail(s.code() == Code::kTimedOut ? Status(Code::kNotLeader) : s));
        if (!KeepAlive(id.session, 0)) return done(Fail(SessionEndedError(id.session)));
        MutateOnce(fs, id, std::move(evaluate), std::move(done), mode);
      });
}

Result<std::string> SessionManager::ReadCachedReply(const RequestId& id) const {
  std::string value;
  RETURN_IF_ERROR(proposals_.applied_state().Get(meta::ReplyCacheKey(id.session, id.sequence), &value));
  ASSIGN_OR_RETURN(auto cached, meta::DecodeReplyCacheEntry(value));
  RETURN_IF_ERROR(cached.status);
  return std::move(cached.reply);
}

void SessionManager::EvaluateAndCommit(FsId fs, const RequestId& id, const Evaluate& evaluate, Done done,
                                       RequestMode mode) {
  const kv::View& state = proposals_.proposed_state();
  RequestPipeline::Evaluation evaluation(pipeline_, fs,
                                         {.session = id.session, .mutation = true, .mode = mode});
  const Timestamp now = clock_.Wall();
  auto txn = std::make_unique<meta::Txn>(evaluation.view(), file_systems_.ContextOf(fs), now);
  Result<std::string> result = id.withdraw ? Fail(Code::kWouldBlock) : evaluate(*txn);
  if (result && result->size() > kMaxReply) {
    result = Fail(Code::kTooBig, fmt::format("the reply has {} bytes, but the reply cache allows at most {}",
                                             result->size(), kMaxReply));
  }
  if (const auto recall = pipeline_.RecallConflicts(evaluation, result ? txn.get() : nullptr)) {
    return recall([this, fs, id, evaluate, done = std::move(done), mode](const Status& s) mutable {
      if (!s.ok()) return done(Fail(s));
      MutateOnce(fs, id, evaluate, std::move(done), mode);
    });
  }
  if (!result && IsRetryable(result.error().code())) {
    pipeline_.RecordLockConflict(result.error(), evaluation);
    return done(std::move(result));
  }

  // If Commit rejects the mutation, for example because of a quota, a second attempt caches that error.
  for (int attempt = 0;; ++attempt) {
    meta::ReplyCacheEntry cached;
    if (result) {
      cached.reply = *result;
    } else {
      txn = std::make_unique<meta::Txn>(state, file_systems_.ContextOf(fs), now);  // Discards partial writes.
      cached.status = {result.error().code(), result.error().message().substr(0, kMaxCachedMessageBytes)};
    }
    uint64_t acknowledged = 0;
    const size_t bytes = cached.reply.size() + cached.status.message().size();
    for (const uint64_t sequence : table_.BeginRequest(id, bytes, &acknowledged)) {
      txn->Del(meta::ReplyCacheKey(id.session, sequence));
    }
    cached.acknowledged = acknowledged;
    txn->Set(meta::ReplyCacheKey(id.session, id.sequence), meta::EncodeReplyCacheEntry(cached));
    auto finished = [this, id, acknowledged, result, done](const Status& s) mutable {
      Result<std::string> reply = s.ok() ? std::move(result) : Fail(s);
      for (Done& retry : s.ok() ? table_.CommitRequest(id, acknowledged) : table_.AbortRequest(id))
        retry(reply);
      done(std::move(reply));
    };
    const Status rejected = pipeline_.Commit(*txn, evaluation, std::move(finished));
    if (rejected.ok()) return;
    (void)table_.AbortRequest(id);  // No retry can have joined yet.
    if (attempt > 0 || !result || IsRetryable(rejected.code())) return done(Fail(rejected));
    result = Fail(rejected);
  }
}

void SessionManager::OpenSession(const std::string& owner, const std::string& machine, uint64_t principal,
                                 std::function<void(Result<uint64_t>)> done) {
  if (!proposals_.leads()) return done(Fail(Code::kNotLeader));
  if (table_.size() + opening_ >= kMaxSessions) {
    return done(Fail(Code::kUnavailable,
                     fmt::format("the copyset has reached its limit of {} sessions; unmount unused clients",
                                 kMaxSessions)));
  }
  if (table_.CountFromMachine(machine) + opening_ >= kMaxMachineSessions) {
    return done(Fail(Code::kUnavailable,
                     fmt::format("this machine has reached its limit of {} sessions; unmount unused clients",
                                 kMaxMachineSessions)));
  }
  ++opening_;
  // Session records cannot be leased, so the mutation is evaluated once, before Mutate returns.
  pipeline_.Mutate(
      file_systems_.default_fs(),
      [&](meta::Txn& txn) { return meta::OpenSession(txn, owner, handle_salt_(), principal); },
      [this, owner, machine, principal, done = std::move(done)](Result<uint64_t> session) {
        --opening_;
        if (session) table_.Add(*session, owner, clock_.Steady(), machine, principal);
        done(std::move(session));
      },
      kControlRequest);
}

void SessionManager::EndSession(uint64_t session, std::function<void(Status)> done) {
  if (!proposals_.leads()) return done(Code::kNotLeader);
  table_.SetEnding(session, true);
  pipeline_.Mutate(
      file_systems_.default_fs(), [session](meta::Txn& txn) { return meta::EndSession(txn, session); },
      [this, session, done = std::move(done)](Status s) {
        if (s.ok()) {
          table_.Remove(session);
          unreplayed_.erase(session);
          locks_.RemoveSession(session);
          delegations_.RemoveSession(session);
          read_leases_.FenceSession(session);
        } else {
          table_.SetEnding(session, false);
        }
        done(s.code() == Code::kFenced ? Status() : s);
      },
      kControlRequest);
}

void SessionManager::RunMaintenance() {
  std::vector<uint64_t> late = table_.Expired(clock_.Steady(), timeout_);
  if (locks_.awaiting_replay() && clock_.Steady() > replay_deadline_) {
    for (const uint64_t session : locks_.AwaitedSessions()) late.push_back(session);
    replay_deadline_ = clock_.Steady() + timeout_;  // Repeats the attempt if a commit fails.
  }
  for (const uint64_t session : late) {
    EndSession(session, [session, timeout = timeout_](const Status& s) {
      if (s.ok()) LogInfo("fenced a session that timed out", {{"session", session}, {"timeout", timeout}});
    });
  }
  for (const auto& trim : table_.Trimmable()) {
    const uint64_t session = trim.first, acknowledged = trim.second;
    pipeline_.Mutate(
        file_systems_.default_fs(),
        [session, acknowledged](meta::Txn& txn) { return meta::Acknowledge(txn, session, acknowledged); },
        [this, session, acknowledged](const Status& s) {
          if (s.ok()) table_.RecordTrimmed(session, acknowledged);
        },
        kControlRequest);
  }
}

}  // namespace curvefs::metaserver
