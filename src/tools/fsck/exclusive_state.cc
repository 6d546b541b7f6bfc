#include "tools/fsck/exclusive_state.h"

#include <chrono>
#include <utility>

#include "client/cluster/cluster_calls.h"
#include "client/cluster/rpc/pause.h"
#include "common/base/bytes.h"
#include "common/base/format.h"
#include "meta/kv/scratch_memory.h"
#include "meta/model/keys.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::tools {
namespace {

using meta::KeyKind;
using proto::MetaCall;

// A metaserver revokes a contended repair lock if its holder has been silent for a few seconds.
constexpr Duration kHeartbeatInterval = std::chrono::seconds(1);

// Long enough for the sessions of crashed mounts to expire. Every election starts a grace period and gives
// those sessions a new timeout, so this time starts again after each, up to kMaxAcquireTime in total.
constexpr Duration kAcquireTimeout = std::chrono::seconds(45);
constexpr Duration kMaxAcquireTime = std::chrono::minutes(10);
constexpr Duration kAcquirePause = std::chrono::milliseconds(500);

// The age at which a transaction counts as abandoned. Mounts use the same value.
constexpr Duration kAbandonedAfter = std::chrono::seconds(10);

constexpr KeyKind kKinds[] = {KeyKind::kInode,    KeyKind::kDentry,    KeyKind::kChunk, KeyKind::kXattr,
                              KeyKind::kOrphan,   KeyKind::kFree,      KeyKind::kRefs,  KeyKind::kLink,
                              KeyKind::kShared,   KeyKind::kPartition, KeyKind::kQuota, KeyKind::kSuperBlock,
                              KeyKind::kSpace,    KeyKind::kVolume,    KeyKind::kLoan,  KeyKind::kCatalog,
                              KeyKind::kMarker,   KeyKind::kVersion,   KeyKind::kPin,   KeyKind::kRetained,
                              KeyKind::kTombstone};

}  // namespace

ExclusiveState::ExclusiveState(Copysets copysets)
    : copysets_(std::move(copysets)), store_(kv::MakeScratchStore()), heartbeat_(kHeartbeatInterval, [this] {
        for (client::CopysetClient* copyset : all_)
          (void)copyset->CallInSession<proto::ReadRecordsResponse>(MetaCall::kReadRecords,
                                                                   proto::ReadRecordsRequest());
        heartbeat_.Schedule();
      }) {
  for (const auto& [partition, copyset] : copysets_) all_.insert(copyset);
}

Result<std::unique_ptr<ExclusiveState>> ExclusiveState::Acquire(Copysets copysets, FsId fs) {
  std::unique_ptr<ExclusiveState> state(new ExclusiveState(std::move(copysets)));
  state->heartbeat_.Schedule();
  const SteadyTime began = Clock::System().Steady();
  for (SteadyTime until = began + kAcquireTimeout;;) {
    const Status acquired = state->AcquireLocks();
    if (acquired.ok()) break;
    state->ReleaseLocks();  // Do not block other clients while waiting.
    const bool in_grace_period = acquired.code() == Code::kWouldBlock;
    if (!in_grace_period && acquired.code() != Code::kBusy) return Fail(acquired);
    const SteadyTime now = Clock::System().Steady();
    if (in_grace_period) until = std::min(now + kAcquireTimeout, began + kMaxAcquireTime);
    if (now >= until) return Fail(Code::kBusy, acquired.message());
    client::PauseFor(kAcquirePause);
  }
  RETURN_IF_ERROR(state->ReadAll(fs));
  return state;
}

Status ExclusiveState::AcquireLocks() {
  RETURN_IF_ERROR(FinishTransactions());
  proto::LockForRepairRequest take;
  for (client::CopysetClient* copyset : all_) {
    const auto acquired = copyset->Mutate<proto::LockForRepairResponse>(MetaCall::kLockForRepair, take);
    if (!acquired) return acquired.error();
  }
  return {};
}

Status ExclusiveState::FinishTransactions() {
  client::ClusterCalls calls([this](PartitionId partition) -> Result<std::shared_ptr<client::CopysetClient>> {
    const auto found = copysets_.find(partition);
    if (found == copysets_.end())
      return Fail(Code::kWrongPartition, fmt::format("partition {} does not exist", partition));
    return std::shared_ptr<client::CopysetClient>(std::shared_ptr<void>(),
                                                  found->second);  // A non-owning pointer.
  });
  for (const auto& [partition, copyset] : copysets_)
    RETURN_IF_ERROR(calls.FinishAbandoned(partition, kAbandonedAfter));
  return {};
}

ExclusiveState::~ExclusiveState() {
  heartbeat_.Stop();
  ReleaseLocks();
}

void ExclusiveState::ReleaseLocks() {
  proto::WriteRecordsRequest last;
  last.set_unlock(true);
  for (client::CopysetClient* copyset : all_)
    (void)copyset->Mutate<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, last);
}

Status ExclusiveState::ReadAll(FsId fs) {
  for (const auto& [partition, copyset] : copysets_) {
    for (const KeyKind kind : kKinds)
      RETURN_IF_ERROR(ReadKind(*copyset, meta::KindPrefix(fs, partition, kind)));
  }
  return {};
}

Status ExclusiveState::ReadKind(client::CopysetClient& copyset, const std::string& prefix) {
  const std::string end = kv::PrefixEnd(prefix);
  for (std::string begin = prefix; begin < end;) {
    proto::ReadRecordsRequest request;
    auto* range = request.add_range();
    range->set_begin(begin);
    range->set_end(end);
    ASSIGN_OR_RETURN(const auto page,
                     copyset.CallInSession<proto::ReadRecordsResponse>(MetaCall::kReadRecords, request));
    if (page.part_size() != 1 || page.part(0).until() <= begin)
      return {Code::kIo, "a metaserver replied with a different key range than was requested"};
    kv::WriteBatch batch;
    for (const auto& pair : page.part(0).pair()) batch.Set(pair.key(), pair.value());
    if (!batch.empty()) RETURN_IF_ERROR(store_->Apply(batch.encoded(), ++seq_));
    begin = page.part(0).until();
  }
  return {};
}

Status ExclusiveState::Commit(const kv::WriteBatch& batch) {
  RETURN_IF_ERROR(Write(batch));
  return meta::ApplyWithVersions(*store_, versions_, batch.encoded(), ++seq_);
}

Status ExclusiveState::Write(const kv::WriteBatch& batch) {
  std::map<client::CopysetClient*, kv::WriteBatch> parts;
  bool known = true;
  kv::WriteBatch::ForEachTrusted(batch.encoded(),
                                 [&](kv::RecordType type, std::string_view key, std::string_view value) {
                                   const auto at = copysets_.find(meta::PartitionOfKey(key));
                                   if (at == copysets_.end()) {
                                     known = false;
                                   } else if (type == kv::RecordType::kDel) {
                                     parts[at->second].Del(key);
                                   } else {
                                     parts[at->second].Set(key, value);
                                   }
                                 });
  if (!known)
    return {Code::kCorrupt,
            "a repair refers to an unknown partition; this is a bug in curvefs, please report it"};
  for (const auto& [copyset, part] : parts) {
    proto::WriteRecordsRequest request;
    request.set_records(std::string(part.encoded()));
    const auto written = copyset->Mutate<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, request);
    if (!written) return written.error();
  }
  return {};
}

}  // namespace curvefs::tools
