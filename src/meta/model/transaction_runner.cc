#include "meta/model/transaction_runner.h"

#include <algorithm>
#include <map>
#include <set>

#include "common/base/wording.h"

namespace curvefs::meta {
namespace {

constexpr int kOptimisticRounds = 2;
constexpr int kMaxRounds = 200;

// A view that fetches records from the copysets and remembers them as the transaction's read set.
class FetchedView final : public kv::View {
 public:
  FetchedView(PartitionCalls& calls, const TransactionId& id, Guesses guesses)
      : calls_(calls), id_(id), guesses_(std::move(guesses)) {}

  Status Get(std::string_view key, std::string* value) const override {
    auto known = read_.find(std::string(key));
    if (const auto guess = guesses_.find(std::string(key)); known == read_.end() && guess != guesses_.end())
      known = read_.insert(*guess).first;
    if (known == read_.end()) {
      if (static_cast<KeyKind>(key[kKeyHeader - 1]) == KeyKind::kPartition)
        return {Code::kNotSupported, "a cross-partition transaction cannot allocate ids"};
      Status s = calls_.Get(id_, key, value, &by_);
      if (!s.ok() && s.code() != Code::kNotFound) return s;
      known = read_.emplace(key, s.ok() ? std::optional(*value) : std::nullopt).first;
    }
    if (!known->second) return Code::kNotFound;
    *value = *known->second;
    return {};
  }

  // Fetches one pair per request, because operations need only the first one or two.
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
    std::string at(begin);
    for (bool first = true;; first = false) {
      auto pair = calls_.First(id_, at, end, &by_);
      if (!pair) return pair.error();
      if (!*pair) {
        if (first && begin.size() == kInodePrefix &&
            static_cast<KeyKind>(begin[kKeyHeader - 1]) == KeyKind::kDentry)
          empty_.emplace(begin);
        return {};
      }
      auto& [key, value] = **pair;
      auto known = read_.emplace(key, value).first;
      if (known->second != value) return Code::kStale;  // The key changed since an earlier read.
      if (!visit(key, value)) return {};
      at = key + '\0';
    }
  }

  void Clear() {
    read_.clear();
    empty_.clear();
    guesses_.clear();
  }
  using Read = std::map<std::string, std::optional<std::string>>;
  const Read& read() const { return read_; }
  const std::set<std::string>& empty() const { return empty_; }
  const Guesses& guesses() const { return guesses_; }
  const LockedBy& by() const { return by_; }

 private:
  PartitionCalls& calls_;
  const TransactionId id_;
  Guesses guesses_;
  mutable Read read_;
  mutable std::set<std::string> empty_;
  mutable LockedBy by_;
};

using Parts = std::map<PartitionId, TransactionPart>;

Parts Split(const FetchedView& view, const kv::WriteBatch& batch) {
  Parts parts;
  std::set<std::string> written;
  kv::WriteBatch::ForEachTrusted(batch.encoded(),
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   kv::WriteBatch& writes = parts[PartitionOfKey(key)].writes;
                                   written.emplace(key);
                                   writes.Add(type, key, value);
                                 });
  for (const auto& [key, value] : view.read()) {
    // An inode that is read but not written is an ancestor. Do not validate it: it changes often, and only
    // its parent matters, which the directory rename lock protects.
    if (static_cast<KeyKind>(key[kKeyHeader - 1]) == KeyKind::kInode && !written.contains(key) &&
        !view.guesses().contains(key))
      continue;
    parts[PartitionOfKey(key)].expected.push_back({key, value});
  }
  for (const std::string& prefix : view.empty()) parts[PartitionOfKey(prefix)].empty.push_back(prefix);
  return parts;
}

// Returns a part that only locks the keys of `part`, so that they can be read again without conflicts.
TransactionPart LocksOf(const TransactionPart& part) {
  TransactionPart locks;
  for (const Expectation& e : part.expected) locks.locked.push_back(e.key);
  kv::WriteBatch::ForEachTrusted(
      part.writes.encoded(),
      [&](kv::RecordType, std::string_view key, std::string_view) { locks.locked.emplace_back(key); });
  return locks;
}

// Whether the call may have taken effect although it failed.
bool IsOutcomeUnknownCode(Code code) {
  return code == Code::kNotLeader || IsNoReply(code);
}

class Runner {
 public:
  Runner(PartitionCalls& calls, const FsContext& fs, PartitionId coordinator, const Evaluation& evaluate,
         Guesses guesses)
      : calls_(calls),
        fs_(fs),
        coordinator_(coordinator),
        evaluate_(evaluate),
        guesses_(std::move(guesses)) {}

  Status Run() {
    for (int round = 0; round < kMaxRounds; ++round) {
      id_ = calls_.NewId();
      prepared_.clear();
      done_ = confirm_ = false;
      const bool guessed = !guesses_.empty();
      Status s = Round(round >= kOptimisticRounds);
      if (done_) return s;
      Abort();
      if (s.code() == Code::kLocked) {
        RETURN_IF_ERROR(WaitForLock(calls_, by_, round));
      } else if (s.code() == Code::kStale) {
        if (!guessed) calls_.Pause(round);
      } else if (!confirm_) {
        return s;
      }
    }
    return {
        Code::kBusy,
        "the cross-partition operation kept conflicting with other clients in the same directories; retry"};
  }

 private:
  // Sets done_ if the result is final. Otherwise the round has had no effect beyond its prepared intents.
  Status Round(bool lock_first) {
    FetchedView view(calls_, id_, std::exchange(guesses_, {}));
    std::set<std::string> held;  // Keys that were locked before they were read.
    bool mutex = false, locked = false;
    for (;;) {
      Txn txn(view, fs_, calls_.Now());
      auto moves = evaluate_(txn);
      if (!moves) {
        by_ = view.by();
        const Code code = moves.error().code();
        if (code == Code::kLocked || code == Code::kStale || IsOutcomeUnknownCode(code)) return moves.error();
        if (lock_first && !locked && view.read().size() <= kMaxTransactionKeys) {
          RETURN_IF_ERROR(LockAll(view.read(), &held));
          locked = true;
          view.Clear();
          continue;
        }
        const bool was_locked =
            std::ranges::all_of(view.read(), [&](const auto& read) { return held.contains(read.first); });
        return Confirm(view, moves.error(), was_locked);
      }
      if (*moves && !mutex) {
        TransactionPart part;
        part.locked.push_back(DirectoryRenameKey(fs_.fs));
        RETURN_IF_ERROR(Prepare(PartitionId(0), part));
        mutex = true;
        view.Clear();
        continue;
      }
      ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
      if (batch.empty()) return Confirm(view, Status());
      const Parts parts = Split(view, batch);
      if (lock_first && !locked) {
        for (const auto& [partition, part] : parts) RETURN_IF_ERROR(Prepare(partition, LocksOf(part)));
        locked = true;
        view.Clear();
        continue;
      }
      return PrepareAndCommit(parts);
    }
  }

  // Locks the read set, so that a failed evaluation can be confirmed even under contention.
  Status LockAll(const FetchedView::Read& read, std::set<std::string>* held) {
    Parts parts;
    for (const auto& [key, value] : read) {
      parts[PartitionOfKey(key)].locked.push_back(key);
      held->insert(key);
    }
    for (const auto& [partition, part] : parts) RETURN_IF_ERROR(Prepare(partition, part));
    return {};
  }

  // The reads happened at different times, so a result without writes may not match any real state. It is
  // final if the keys were locked, or if two consecutive rounds read the same values.
  Status Confirm(const FetchedView& view, const Status& result, bool was_locked = false) {
    if (was_locked || (seen_ && *seen_ == view.read() && seen_result_ == result)) {
      done_ = true;
      Abort();
      return result;
    }
    if (view.guesses().empty()) seen_ = view.read();
    seen_result_ = result;
    confirm_ = true;
    return result;
  }

  Status Prepare(PartitionId partition, const TransactionPart& part) {
    prepared_.insert(partition);  // Recorded first, because the reply may be lost.
    return calls_.Prepare(partition, id_, coordinator_, part, &by_);
  }

  Status PrepareAndCommit(const Parts& parts) {
    TransactionPart own;
    for (const auto& [partition, part] : parts) {
      if (partition == coordinator_) {
        own = part;
      } else {
        RETURN_IF_ERROR(Prepare(partition, part));
      }
    }
    std::vector<PartitionId> participants;
    for (PartitionId p : prepared_) {
      if (p != coordinator_) participants.push_back(p);
    }
    const Timestamp begun = calls_.Now();
    Status s = calls_.Commit(coordinator_, id_, own, participants, &by_);
    // The reply cache does not store kLocked, so a duplicate of the request could still commit.
    const bool locked = s.code() == Code::kLocked;
    if (locked || IsOutcomeUnknownCode(s.code())) {
      auto decision = calls_.Resolve(coordinator_, id_);
      // After this long, a commit decision may have been forgotten, so an abort cannot be trusted.
      if (decision && !decision->committed && calls_.Now().ns - begun.ns > kAbortRetention.count() / 2)
        decision = Fail(Code::kTimedOut, "the client stalled for too long to learn the decision");
      if (!decision) {
        // The next client that meets the intents resolves them.
        done_ = true;
        return {Code::kTimedOut, "the outcome of a cross-partition operation is not known yet: " +
                                     ErrorText(decision.error())};
      }
      s = decision->committed ? Status() : Status(locked ? Code::kLocked : Code::kStale);
    }
    RETURN_IF_ERROR(s);
    done_ = true;
    bool finished = true;
    for (PartitionId p : participants) finished = calls_.Finish(p, id_, true).ok() && finished;
    if (finished) (void)calls_.Forget(coordinator_, id_);  // Otherwise the leader does it.
    return {};
  }

  // Discards the intents. This is safe because only this client can commit the transaction.
  void Abort() {
    for (PartitionId p : prepared_) (void)calls_.Finish(p, id_, false);
    prepared_.clear();
  }

  PartitionCalls& calls_;
  const FsContext& fs_;
  const PartitionId coordinator_;
  const Evaluation& evaluate_;
  Guesses guesses_;  // Until the first round.
  TransactionId id_;
  std::set<PartitionId> prepared_;
  LockedBy by_;
  bool done_ = false, confirm_ = false;
  std::optional<FetchedView::Read> seen_;
  Status seen_result_;
};

}  // namespace

Status RunTransaction(PartitionCalls& calls, const FsContext& fs, PartitionId coordinator,
                      const Evaluation& evaluate, Guesses guesses) {
  return Runner(calls, fs, coordinator, evaluate, std::move(guesses)).Run();
}

Status WaitForLock(PartitionCalls& calls, const LockedBy& by, int round) {
  if (by.age < kLockResolveAge) {
    calls.Pause(round);
    return {};
  }
  ASSIGN_OR_RETURN(const Decision decision, calls.Resolve(by.coordinator, by.txn));
  return calls.Finish(by.partition, by.txn, decision.committed);
}

}  // namespace curvefs::meta
