#include "tools/fsck/cluster_state.h"

#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <utility>

#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "common/base/wording.h"
#include "meta/kv/scratch_memory.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "meta/model/snapshots.h"
#include "meta/model/transaction.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::tools {
namespace {

using meta::KeyKind;
using Member = client::ConsistentCut::Member;

constexpr int kAttempts = 8;
// How long a copyset may pause its mutations. Each further attempt doubles it.
constexpr Duration kFirstHold = std::chrono::milliseconds(500);
constexpr Duration kAttemptPause = std::chrono::milliseconds(200);
// Mounts resolve transactions that are older than 10 s, so one of this age is worth reporting.
constexpr Duration kReportAge = std::chrono::minutes(1);

// Whether another attempt may succeed.
bool IsRetryable(Code code) {
  return code == Code::kStale || code == Code::kNotFound || code == Code::kUnavailable;
}

// Reads all copysets in parallel, which also keeps their pins from expiring.
Status ReadPinned(client::ConsistentCut& cut, FsId fs, const client::PageVisitor& visit) {
  Mutex mu;
  const auto visit_alone = [&](const auto& page) {
    const MutexLock lock(mu);
    return visit(page);
  };
  return cut.ForAll([&](Member& member) -> Status {
    for (const PartitionId partition : member.partitions) {
      const auto fetch = [&](proto::ReadSnapshotRequest request) {
        request.mutable_header()->set_partition_id(partition.value);
        request.set_pin(member.pin);
        return member.client->Read<proto::ReadSnapshotResponse>(proto::MetaCall::kReadSnapshot, request);
      };
      RETURN_IF_ERROR(client::ForEachPage(meta::PartitionPrefix(fs, partition), fetch, visit_alone));
    }
    return {};
  });
}

}  // namespace

Result<client::ConsistentCut> ClusterState::Connect() {
  client::ConsistentCut cut(options_.routes.partitions);
  for (auto& [copyset, member] : cut.members()) {
    member.client = clients_[copyset];
    options_.routes.copysets.try_emplace(copyset);
  }
  (void)cut.ForAll([&](Member& member) -> Status {
    if (member.client) return {};
    client::CopysetClientOptions options = options_.client;
    options.servers = options_.routes.copysets.at(member.copyset);
    options.copyset = member.copyset;
    options.leases = false;
    ASSIGN_OR_RETURN(member.client, client::CopysetClient::Open(std::move(options)));
    return {};
  });
  std::vector<std::string> unavailable;
  for (const auto& [copyset, member] : cut.members()) {
    clients_[copyset] = member.client;
    if (member.status.ok()) continue;
    if (!IsRetryable(member.status.code())) return Fail(member.status);
    unavailable.push_back(
        fmt::format("partition {} in copyset {}", fmt::join(member.partitions, ", "), copyset));
  }
  if (unavailable.empty()) return cut;
  return Fail(
      Code::kUnavailable,
      fmt::format("some metadata is unavailable ({}); 'curvefs status' shows why. If all replicas of a "
                  "copyset are lost permanently, use 'curvefs partition abandon'",
                  fmt::join(unavailable, "; ")));
}

// Transactions are not drained, because only a write could end one that its client has abandoned.
Status ClusterState::Pin(client::ConsistentCut& cut, Duration hold) {
  RETURN_IF_ERROR(cut.ForAll(
      [&](Member& member) { return member.Pause(hold, client::ConsistentCut::Prepare::kRecall); }));
  RETURN_IF_ERROR(cut.ForAll(&Member::Resume));
  if (!options_.find) return {};
  ASSIGN_OR_RETURN(options_.routes, options_.find());
  return cut.CheckCovers(options_.routes.partitions);
}

Status ClusterState::ReadAll(Duration min_tenure, const std::function<void()>& begin,
                             const client::PageVisitor& visit) {
  Duration hold = kFirstHold;
  Status last;
  for (int attempt = 0; attempt < kAttempts; ++attempt, hold *= 2) {
    ASSIGN_OR_RETURN(client::ConsistentCut cut, Connect());
    begin();
    last = Pin(cut, hold);
    const bool timed_out = last.code() == Code::kUnavailable;  // The client has already retried.
    Duration pause = kAttemptPause, tenure = min_tenure;
    for (const auto& [copyset, member] : cut.members()) tenure = std::min(tenure, member.leader_tenure);
    if (last.ok() && tenure < min_tenure) {
      last = {Code::kUnavailable, "a leader has just been elected"};
      pause = min_tenure - tenure;
    }
    if (last.ok()) last = ReadPinned(cut, fs(), visit);
    (void)cut.ForAll(&Member::Unpin);
    if (last.ok() || timed_out || !IsRetryable(last.code())) return last;
    SleepFor(pause);
  }
  return {Code::kUnavailable,
          fmt::format("cannot read a consistent copy of the metadata: {}; try again when all "
                      "metaservers are healthy (see 'curvefs status') or the load is lower",
                      ErrorText(last))};
}

Result<ClusterState::Copy> ClusterState::ReadCopy() {
  Copy copy;
  const auto begin = [&] { copy.store = kv::MakeScratchStore(); };
  RETURN_IF_ERROR(ReadAll(Duration(), begin, [&](const auto& page) -> Status {
    kv::WriteBatch batch;
    for (const auto& pair : page.pair()) {
      if (pair.key().empty() || pair.key().size() > kMaxKey || pair.value().size() > kMaxValue)
        return {Code::kCorrupt, "a metaserver replied with a record of an invalid size"};
      batch.Set(pair.key(), pair.value());
    }
    return batch.empty() ? Status() : copy.store->Apply(batch.encoded(), copy.store->applied() + 1);
  }));
  RETURN_IF_ERROR(ResolveTransactions(fs(), Clock::System().Wall(), copy.store.get(), &copy.findings));
  return copy;
}

Result<std::unordered_set<uint64_t>> ClusterState::ReferencedObjects(
    const std::unordered_set<uint64_t>& candidates, Duration min_tenure) {
  std::unordered_set<uint64_t> object_ids;
  const auto begin = [&] { object_ids.clear(); };
  RETURN_IF_ERROR(ReadAll(min_tenure, begin, [&](const auto& page) {
    for (const auto& pair : page.pair()) {
      const auto extent = meta::ExtentInRecord(pair.key(), pair.value());
      if (extent && candidates.contains(extent->object_id.value)) object_ids.insert(extent->object_id.value);
    }
    return Status();
  }));
  return object_ids;
}

Status ResolveTransactions(FsId fs, Timestamp now, kv::KVStore* store, std::vector<Finding>* findings) {
  struct PendingIntent {
    PartitionId partition;
    meta::TransactionId id;
    meta::Intent intent;
  };
  std::vector<PendingIntent> intents;
  std::set<std::pair<uint32_t, meta::TransactionId>> committed;  // With the partition of the coordinator.
  std::vector<std::string> decisions;
  RETURN_IF_ERROR(store->Scan("", "", [&](std::string_view raw, std::string_view value) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key)) return true;  // The Checker reports it.
    if (key.kind == KeyKind::kIntent) {
      if (auto intent = meta::DecodeIntent(value))
        intents.push_back({key.partition, key.transaction, *std::move(intent)});
    } else if (key.kind == KeyKind::kDecision) {
      auto decision = meta::DecodeDecision(value);
      if (decision && decision->committed) committed.emplace(key.partition.value, key.transaction);
      if (decision) decisions.emplace_back(raw);
    }
    return true;
  }));
  Seq seq = store->applied();
  const meta::FsContext context{.fs = fs};
  size_t old = 0;
  for (const PendingIntent& left : intents) {
    meta::Txn txn(*store, context, now);
    RETURN_IF_ERROR(meta::Finish(txn, left.partition, left.id,
                                 committed.contains({left.intent.coordinator.value, left.id})));
    ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
    RETURN_IF_ERROR(store->Apply(batch.encoded(), ++seq));
    old += now.ns - left.intent.since.ns > kReportAge.count();
  }
  if (old > 0) {
    findings->push_back({Finding::Level::kNote, "transaction",
                         fmt::format("clients have abandoned {} of cross-partition transactions; "
                                     "any read-write mount resolves them within seconds",
                                     CountOf(old, "part"))});
  }
  // A lock that remains now has no transaction that would release it.
  kv::WriteBatch rest;
  for (const std::string& key : decisions) rest.Del(key);
  RETURN_IF_ERROR(store->Scan("", "", [&](std::string_view raw, std::string_view) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key) || key.kind != KeyKind::kLock) return true;
    findings->push_back(
        {Finding::Level::kRepairable, "lock",
         fmt::format("partition {} has a lock without a transaction; operations on the locked "
                     "record block indefinitely",
                     key.partition)});
    rest.Del(raw);
    return true;
  }));
  return rest.empty() ? Status() : store->Apply(rest.encoded(), ++seq);
}

}  // namespace curvefs::tools
