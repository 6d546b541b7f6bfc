#include "tools/fsck/cluster_state.h"

#include <algorithm>
#include <set>
#include <thread>
#include <utility>

#include "client/cluster/rpc/pause.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "meta/kv/scratch_memory.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "meta/model/snapshots.h"
#include "meta/model/transaction.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::tools {
namespace {

using meta::KeyKind;
using proto::MetaCall;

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

std::set<uint32_t> PartitionsOf(const client::Routes& routes) {
  std::set<uint32_t> all;
  for (const auto& partition : routes.partitions) all.insert(partition.id.value);
  return all;
}

}  // namespace

Status ClusterState::Connect() {
  std::map<uint64_t, std::string> missing;  // The partitions of each copyset, as text.
  for (const auto& partition : options_.routes.partitions) {
    if (clients_.contains(partition.copyset)) continue;
    std::string& text = missing[partition.copyset];
    text += fmt::format("{}{}", text.empty() ? "" : ", ", partition.id);
  }
  std::map<uint64_t, Result<std::unique_ptr<client::CopysetClient>>> opened;
  {
    std::vector<std::jthread> threads;
    for (const auto& [copyset, partitions] : missing) {
      client::CopysetClientOptions options = options_.client;
      options.servers = options_.routes.copysets[copyset];
      options.copyset = copyset;
      options.leases = false;
      threads.emplace_back(
          [result = &opened[copyset], options] { *result = client::CopysetClient::Open(options); });
    }
  }
  std::string unavailable;
  for (auto& [copyset, result] : opened) {
    if (result) {
      clients_[copyset] = *std::move(result);
    } else if (IsRetryable(result.error().code())) {
      unavailable += fmt::format("{}partition {} in copyset {}", unavailable.empty() ? "" : "; ",
                                 missing[copyset], copyset);
    } else {
      return result.error();
    }
  }
  if (unavailable.empty()) return {};
  return {Code::kUnavailable,
          fmt::format(
              "some metadata is unavailable ({}); 'curvefs status' shows why. If all replicas of a copyset "
              "are lost permanently, use 'curvefs partition abandon'",
              unavailable)};
}

Result<std::map<PartitionId, client::CopysetClient*>> ClusterState::Copysets() {
  RETURN_IF_ERROR(Connect());
  std::map<PartitionId, client::CopysetClient*> copysets;
  for (const auto& partition : options_.routes.partitions)
    copysets[partition.id] = clients_.at(partition.copyset).get();
  return copysets;
}

// Pins the state of every copyset. Each copyset pauses its mutations until the last one is pinned, so all
// pins show the same instant.
Status ClusterState::Pin(Duration hold, Pins* pins) {
  for (const auto& partition : options_.routes.partitions)
    (*pins)[partition.copyset].client = clients_.at(partition.copyset).get();
  proto::PinStateRequest request;
  request.set_hold_ms(
      static_cast<uint32_t>(std::chrono::duration_cast<std::chrono::milliseconds>(hold).count()));
  Status failure;
  shortest_tenure_ = Duration::max();
  for (auto& [copyset, pinned] : *pins) {
    auto pin = pinned.client->Read<proto::PinStateResponse>(MetaCall::kPinState, request);
    if (!pin) {
      failure = pin.error();
      break;
    }
    pinned.pin = pin->pin();
    shortest_tenure_ = std::min<Duration>(shortest_tenure_, std::chrono::milliseconds(pin->leader_for_ms()));
  }
  // Resume the mutations even after a failure.
  for (auto& [copyset, pinned] : *pins) {
    if (pinned.pin == 0) continue;
    proto::ResumeChangesRequest resume;
    resume.set_pin(pinned.pin);
    auto resumed = pinned.client->Read<proto::ResumeChangesResponse>(MetaCall::kResumeChanges, resume);
    if (!resumed && failure.ok()) failure = resumed.error();
  }
  return failure;
}

// Returns kStale if partitions were added during Pin, because the pinned dentries may already point into
// them.
Status ClusterState::RefreshRoutes() {
  if (!options_.find) return {};
  ASSIGN_OR_RETURN(client::Routes routes, options_.find());
  const bool more = PartitionsOf(routes) != PartitionsOf(options_.routes);
  options_.routes = std::move(routes);
  return more ? Status(Code::kStale, "partitions are being added") : Status();
}

// Reads all copysets in parallel, which also keeps their pins from expiring.
Status ClusterState::ReadPages(const Pins& pins, const Sink& sink) {
  Mutex mu;
  Status failure;  // Guarded by `mu`, as is `sink`.
  const auto read = [&](const Pinned& pinned, PartitionId partition) -> Status {
    proto::ReadStateRequest request;
    request.mutable_header()->set_partition_id(partition.value);
    request.set_pin(pinned.pin);
    do {
      ASSIGN_OR_RETURN(const auto page,
                       pinned.client->Read<proto::ReadStateResponse>(MetaCall::kReadState, request));
      if (auto verified = kv::WriteBatch::Verify(page.records()); !verified) return verified.error();
      request.set_after(page.last());
      const MutexLock lock(mu);
      RETURN_IF_ERROR(failure);
      RETURN_IF_ERROR(sink(page.records()));
    } while (!request.after().empty());
    return {};
  };
  {
    std::vector<std::jthread> threads;
    for (const auto& pin : pins) {
      threads.emplace_back([&] {
        for (const auto& partition : options_.routes.partitions) {
          const Status s = partition.copyset == pin.first ? read(pin.second, partition.id) : Status();
          const MutexLock lock(mu);
          if (failure.ok()) failure = s;
          if (!failure.ok()) return;
        }
      });
    }
  }
  return failure;
}

Status ClusterState::ReadAll(Duration min_tenure, const std::function<void()>& begin, const Sink& sink) {
  Duration hold = kFirstHold;
  Status last;
  for (int attempt = 0; attempt < kAttempts; ++attempt, hold *= 2) {
    RETURN_IF_ERROR(Connect());
    begin();
    Pins pins;
    Duration pause = kAttemptPause;
    last = Pin(hold, &pins);
    if (last.ok()) last = RefreshRoutes();
    if (last.ok() && shortest_tenure_ < min_tenure) {
      last = {Code::kUnavailable, "a leader has just been elected"};
      pause = min_tenure - shortest_tenure_;
    }
    if (last.ok()) last = ReadPages(pins, sink);
    for (auto& [copyset, pinned] : pins) {
      if (pinned.pin == 0) continue;
      proto::UnpinStateRequest unpin;
      unpin.set_pin(pinned.pin);
      // A failure is harmless, because the pin expires.
      (void)pinned.client->Read<proto::UnpinStateResponse>(MetaCall::kUnpinState, unpin);
    }
    if (last.ok() || !IsRetryable(last.code())) return last;
    client::PauseFor(pause);
  }
  return {Code::kUnavailable,
          fmt::format("cannot read a consistent copy of the metadata: {}; try again when all "
                      "metaservers are healthy (see 'curvefs status') or the load is lower",
                      last)};
}

Result<ClusterState::Checkpoint> ClusterState::ReadCheckpoint() {
  Checkpoint checkpoint;
  Seq seq = 0;
  RETURN_IF_ERROR(ReadAll(
      Duration(),
      [&] {
        checkpoint.store = kv::MakeScratchStore();
        seq = 0;
      },
      [&](std::string_view records) { return checkpoint.store->Apply(records, ++seq); }));
  RETURN_IF_ERROR(ResolveTransactions(options_.client.fs, Clock::System().Wall(), checkpoint.store.get(),
                                      &checkpoint.findings));
  return checkpoint;
}

Result<std::unordered_set<uint64_t>> ClusterState::ReferencedObjects(
    const std::unordered_set<uint64_t>& candidates, Duration min_tenure) {
  std::unordered_set<uint64_t> object_ids;
  RETURN_IF_ERROR(ReadAll(
      min_tenure, [&] { object_ids.clear(); },
      [&](std::string_view records) -> Status {
        kv::WriteBatch::ForEachTrusted(
            records, [&](kv::RecordType, std::string_view raw, std::string_view value) {
              meta::ParsedKey key;
              if (meta::ParseKey(raw, &key) && key.kind == KeyKind::kVersion) {
                const auto extent = meta::DecodeVersion(raw, value).value_or(meta::Version()).PinnedExtent();
                if (extent && candidates.contains(extent->object_id.value))
                  object_ids.insert(extent->object_id.value);
              }
              if (!meta::ParseKey(raw, &key) || (key.kind != KeyKind::kChunk && key.kind != KeyKind::kLoan))
                return;
              const auto record = meta::DecodeChunk(key.inode, key.sequence, value);
              if (record && candidates.contains(record->object_id.value))
                object_ids.insert(record->object_id.value);
            });
        return {};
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
  Status failure;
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
    findings->push_back(
        {Finding::Level::kNote, "transaction",
         fmt::format("{} parts of cross-partition transactions were abandoned by their clients; "
                     "any read-write mount resolves them within seconds",
                     old)});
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
