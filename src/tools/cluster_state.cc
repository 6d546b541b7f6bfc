#include "tools/cluster_state.h"

#include <algorithm>
#include <set>
#include <utility>

#include "client/rpc/pause.h"
#include "meta/keys.h"
#include "meta/records.h"
#include "meta/transaction.h"
#include "proto/metaserver.pb.h"

namespace curvefs::tools {
namespace {

using meta::KeyKind;
using proto::MetaCall;

constexpr int kAttempts = 8;
constexpr Duration kFirstHold = std::chrono::milliseconds(500);  // each attempt has twice that of the last
constexpr Duration kBetween = std::chrono::milliseconds(200);
constexpr Duration kLeftBehind = std::chrono::minutes(1);  // mounts finish what is older than ten seconds

// Whether another attempt may do better.
bool IsRetryable(Code code) {
  return code == Code::kStale || code == Code::kNotFound || code == Code::kUnavailable;
}

std::set<uint32_t> PartitionsOf(const client::Routes& routes) {
  std::set<uint32_t> all;
  for (const auto& partition : routes.partitions) all.insert(partition.id.value);
  return all;
}

}  // namespace

Result<client::CopysetClient*> ClusterState::ClientOf(uint64_t copyset) {
  std::unique_ptr<client::CopysetClient>& client = clients_[copyset];
  if (!client) {
    client::CopysetClientOptions options = options_.client;
    options.servers = options_.routes.copysets[copyset];
    options.copyset = copyset;
    options.leases = false;
    ASSIGN_OR_RETURN(client, client::CopysetClient::Open(std::move(options)));
  }
  return client.get();
}

Result<std::map<PartitionId, client::CopysetClient*>> ClusterState::Copysets() {
  std::map<PartitionId, client::CopysetClient*> copysets;
  for (const auto& partition : options_.routes.partitions) {
    ASSIGN_OR_RETURN(copysets[partition.id], ClientOf(partition.copyset));
  }
  return copysets;
}

// All copysets at one moment: while the last is pinned, nobody changes the first.
Status ClusterState::Pin(Duration hold, Pins* pins) {
  for (const auto& partition : options_.routes.partitions) {
    ASSIGN_OR_RETURN((*pins)[partition.copyset].client, ClientOf(partition.copyset));
  }
  proto::PinStateRequest request;
  request.set_hold_ms(
      static_cast<uint32_t>(std::chrono::duration_cast<std::chrono::milliseconds>(hold).count()));
  Status failure;
  leads_ = Duration::max();
  for (auto& [copyset, pinned] : *pins) {
    auto pin = pinned.client->Read<proto::PinStateResponse>(MetaCall::kPinState, request);
    if (!pin) {
      failure = pin.error();
      break;
    }
    pinned.pin = pin->pin();
    leads_ = std::min<Duration>(leads_, std::chrono::milliseconds(pin->leads_ms()));
  }
  // Whatever came of it, nobody is to wait any longer.
  for (auto& [copyset, pinned] : *pins) {
    if (pinned.pin == 0) continue;
    proto::ResumeChangesRequest resume;
    resume.set_pin(pinned.pin);
    auto resumed = pinned.client->Read<proto::ResumeChangesResponse>(MetaCall::kResumeChanges, resume);
    if (!resumed && failure.ok()) failure = resumed.error();
  }
  return failure;
}

// Partitions that came while the others were pinned may have names there already.
Status ClusterState::FindMore() {
  if (!options_.find) return {};
  ASSIGN_OR_RETURN(client::Routes routes, options_.find());
  const bool more = PartitionsOf(routes) != PartitionsOf(options_.routes);
  options_.routes = std::move(routes);
  return more ? Status(Code::kStale, "partitions are being added") : Status();
}

// A page of each in turn, so that no pin is idle.
Status ClusterState::ReadPages(const Pins& pins, const Sink& sink) {
  std::vector<std::pair<client::Routes::Partition, std::string>> left;
  for (const auto& partition : options_.routes.partitions) left.emplace_back(partition, "");
  while (!left.empty()) {
    for (auto& [partition, after] : left) {
      const Pinned& pinned = pins.at(partition.copyset);
      proto::ReadStateRequest request;
      request.mutable_header()->set_partition_id(partition.id.value);
      request.set_pin(pinned.pin);
      request.set_after(after);
      ASSIGN_OR_RETURN(auto page,
                       pinned.client->Read<proto::ReadStateResponse>(MetaCall::kReadState, request));
      if (auto verified = kv::WriteBatch::Verify(page.records()); !verified) return verified.error();
      RETURN_IF_ERROR(sink(page.records()));
      after = std::move(*page.mutable_last());
    }
    std::erase_if(left, [](const auto& partition) { return partition.second.empty(); });
  }
  return {};
}

Status ClusterState::ReadAll(Duration led, const std::function<void()>& begin, const Sink& sink) {
  Duration hold = kFirstHold;
  Status last;
  for (int attempt = 0; attempt < kAttempts; ++attempt, hold *= 2) {
    begin();
    Pins pins;
    Duration pause = kBetween;
    last = Pin(hold, &pins);
    if (last.ok()) last = FindMore();
    if (last.ok() && leads_ < led) {
      last = {Code::kUnavailable, "a leader has just been elected"};
      pause = led - leads_;
    }
    if (last.ok()) last = ReadPages(pins, sink);
    for (auto& [copyset, pinned] : pins) {
      if (pinned.pin == 0) continue;
      proto::UnpinStateRequest unpin;
      unpin.set_pin(pinned.pin);
      // It would go by itself.
      (void)pinned.client->Read<proto::UnpinStateResponse>(MetaCall::kUnpinState, unpin);
    }
    if (last.ok() || !IsRetryable(last.code())) return last;
    client::PauseFor(pause);
  }
  return {Code::kUnavailable, "the metadata cannot be read as they are at one moment: " + last.ToString() +
                                  "; try again when all metaservers are well ('curvefs status'), or less is "
                                  "being changed"};
}

Result<ClusterState::Taken> ClusterState::Take() {
  Taken taken;
  Seq seq = 0;
  RETURN_IF_ERROR(ReadAll(
      Duration(),
      [&] {
        taken.store = kv::MakeMemoryStore(Disk::Posix(), "");  // never saved
        seq = 0;
      },
      [&](std::string_view records) { return taken.store->Apply(records, ++seq); }));
  RETURN_IF_ERROR(
      SettleTransactions(options_.client.fs, Clock::System().Wall(), taken.store.get(), &taken.findings));
  return taken;
}

Result<std::unordered_set<uint64_t>> ClusterState::NamedObjects(Duration led) {
  std::unordered_set<uint64_t> chunks;
  RETURN_IF_ERROR(ReadAll(
      led, [&] { chunks.clear(); },
      [&](std::string_view records) -> Status {
        kv::WriteBatch::ForEachTrusted(
            records, [&](kv::RecordType, std::string_view raw, std::string_view value) {
              meta::ParsedKey key;
              if (!meta::ParseKey(raw, &key) || key.kind != KeyKind::kChunk) return;
              const auto record = meta::DecodeChunk(key.inode, key.sequence, value);
              if (record && record->in_object()) chunks.insert(record->chunk_id.value);
            });
        return {};
      }));
  return chunks;
}

// ---- Transactions

Status SettleTransactions(FsId fs, Timestamp now, kv::KVStore* store, std::vector<Finding>* findings) {
  struct Left {
    PartitionId partition;
    meta::TransactionId id;
    meta::Intent intent;
  };
  std::vector<Left> intents;
  std::set<std::pair<uint32_t, meta::TransactionId>> committed;  // and their coordinator
  std::vector<std::string> decisions;
  Status failure;
  RETURN_IF_ERROR(store->Scan("", "", [&](std::string_view raw, std::string_view value) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key)) return true;  // the Checker's to tell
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
  for (const Left& left : intents) {
    meta::Txn txn(*store, context, now);
    RETURN_IF_ERROR(meta::Finish(txn, left.partition, left.id,
                                 committed.contains({left.intent.coordinator.value, left.id})));
    ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
    RETURN_IF_ERROR(store->Apply(batch.encoded(), ++seq));
    old += now.ns - left.intent.since.ns > kLeftBehind.count();
  }
  if (old > 0) {
    findings->push_back({Finding::Level::kNote, "transaction",
                         std::to_string(old) +
                             " parts of transactions between partitions that somebody has left; a mount "
                             "finishes them within seconds"});
  }
  // What is locked yet no transaction will let go.
  kv::WriteBatch rest;
  for (const std::string& key : decisions) rest.Del(key);
  RETURN_IF_ERROR(store->Scan("", "", [&](std::string_view raw, std::string_view) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key) || key.kind != KeyKind::kLock) return true;
    findings->push_back({Finding::Level::kRepairable, "lock",
                         "partition " + std::to_string(key.partition.value) +
                             " has a lock without a transaction: who wants what it is on waits for ever"});
    rest.Del(raw);
    return true;
  }));
  return rest.empty() ? Status() : store->Apply(rest.encoded(), ++seq);
}

}  // namespace curvefs::tools
