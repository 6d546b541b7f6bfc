#include "tools/fsck/repair_lock.h"

#include <chrono>
#include <utility>

#include "client/meta/cluster_calls.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "meta/model/keys.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::tools {
namespace {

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

}  // namespace

RepairLock::RepairLock(client::ConsistentCut& copysets)
    : heartbeat_(kHeartbeatInterval, [this] {
        for (client::CopysetClient* copyset : all_) (void)copyset->RenewSession();
        heartbeat_.Schedule();
      }) {
  for (const auto& [id, member] : copysets.members()) {
    all_.push_back(member.client.get());
    for (const PartitionId partition : member.partitions) copysets_[partition] = member.client;
  }
}

Result<std::unique_ptr<RepairLock>> RepairLock::Acquire(ClusterState& state) {
  ASSIGN_OR_RETURN(client::ConsistentCut copysets, state.Connect());
  std::unique_ptr<RepairLock> lock(new RepairLock(copysets));
  lock->heartbeat_.Schedule();
  const SteadyTime began = Clock::System().Steady();
  for (SteadyTime until = began + kAcquireTimeout;;) {
    const Status acquired = lock->AcquireLocks();
    if (acquired.ok()) return lock;
    lock->ReleaseLocks();  // Do not block other clients while waiting.
    const bool in_grace_period = acquired.code() == Code::kWouldBlock;
    if (!in_grace_period && acquired.code() != Code::kBusy) return Fail(acquired);
    const SteadyTime now = Clock::System().Steady();
    if (in_grace_period) until = std::min(now + kAcquireTimeout, began + kMaxAcquireTime);
    if (now >= until) return Fail(Code::kBusy, acquired.message());
    SleepFor(kAcquirePause);
  }
}

Status RepairLock::AcquireLocks() {
  client::ClusterCalls calls([this](PartitionId partition) -> Result<std::shared_ptr<client::CopysetClient>> {
    const auto found = copysets_.find(partition);
    if (found == copysets_.end())
      return Fail(Code::kWrongPartition, fmt::format("partition {} does not exist", partition));
    return found->second;
  });
  for (const auto& [partition, copyset] : copysets_)
    RETURN_IF_ERROR(calls.FinishAbandoned(partition, kAbandonedAfter));
  proto::LockForRepairRequest take;
  for (client::CopysetClient* copyset : all_) {
    const auto acquired = copyset->Mutate<proto::LockForRepairResponse>(MetaCall::kLockForRepair, take);
    if (!acquired) return acquired.error();
  }
  return {};
}

RepairLock::~RepairLock() {
  heartbeat_.Stop();
  ReleaseLocks();
}

void RepairLock::ReleaseLocks() {
  proto::WriteRecordsRequest last;
  last.set_unlock(true);
  for (client::CopysetClient* copyset : all_)
    (void)copyset->Mutate<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, last);
}

Status RepairLock::Write(const kv::WriteBatch& batch) {
  std::map<client::CopysetClient*, kv::WriteBatch> parts;
  bool known = true;
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        const auto at =
            key.size() < meta::kKeyHeader ? copysets_.end() : copysets_.find(meta::PartitionOfKey(key));
        if (at == copysets_.end()) {
          known = false;
        } else if (type == kv::RecordType::kDel) {
          parts[at->second.get()].Del(key);
        } else {
          parts[at->second.get()].Set(key, value);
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
