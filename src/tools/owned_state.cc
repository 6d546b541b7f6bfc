#include "tools/owned_state.h"

#include <chrono>
#include <utility>

#include "base/bytes.h"
#include "client/cluster_calls.h"
#include "client/rpc/pause.h"
#include "meta/keys.h"
#include "proto/metaserver.pb.h"

namespace curvefs::tools {
namespace {

using meta::KeyKind;
using proto::MetaCall;

// Who has the lease and is not heard of for some seconds is given up when others want it.
constexpr Duration kSignOfLife = std::chrono::seconds(1);

// What mounts that have gone leave behind ends with their sessions at the latest, and a new leader gives them
// that time.
constexpr Duration kPatience = std::chrono::seconds(45);
constexpr Duration kPause = std::chrono::milliseconds(500);

// So old is a transaction that nobody will finish (cluster_meta.cc).
constexpr Duration kLeftBehind = std::chrono::seconds(10);

constexpr KeyKind kKinds[] = {KeyKind::kInode,  KeyKind::kDentry,    KeyKind::kChunk, KeyKind::kXattr,
                              KeyKind::kOrphan, KeyKind::kFree,      KeyKind::kRefs,  KeyKind::kLink,
                              KeyKind::kShared, KeyKind::kPartition, KeyKind::kQuota, KeyKind::kSuperBlock};

}  // namespace

OwnedState::OwnedState(Copysets copysets)
    : copysets_(std::move(copysets)),
      store_(kv::MakeMemoryStore(Disk::Posix(), "")),  // never saved
      sign_of_life_(kSignOfLife, [this] {
        for (client::CopysetClient* copyset : all_)
          (void)copyset->InSession<proto::ReadRecordsResponse>(MetaCall::kReadRecords,
                                                               proto::ReadRecordsRequest());
        sign_of_life_.Schedule();
      }) {
  for (const auto& [partition, copyset] : copysets_) all_.insert(copyset);
}

Result<std::unique_ptr<OwnedState>> OwnedState::Take(Copysets copysets, FsId fs) {
  std::unique_ptr<OwnedState> state(new OwnedState(std::move(copysets)));
  state->sign_of_life_.Schedule();
  for (const SteadyTime until = Clock::System().Steady() + kPatience;;) {
    const Status taken = state->TakeLeases();
    if (taken.ok()) break;
    state->GiveBack();  // others wait for them
    if (taken.code() != Code::kBusy || Clock::System().Steady() >= until) return Fail(taken);
    client::PauseFor(kPause);
  }
  RETURN_IF_ERROR(state->ReadAll(fs));
  return state;
}

Status OwnedState::TakeLeases() {
  if (copysets_.size() > 1) RETURN_IF_ERROR(FinishTransactions());
  proto::TakeWriteLeaseRequest take;
  take.set_repairs(true);
  take.set_knows_layout(true);
  for (client::CopysetClient* copyset : all_) {
    const auto taken = copyset->Change<proto::TakeWriteLeaseResponse>(MetaCall::kTakeWriteLease, take);
    if (!taken) return taken.error();
  }
  return {};
}

Status OwnedState::FinishTransactions() {
  client::ClusterCalls calls([this](PartitionId partition) -> Result<std::shared_ptr<client::CopysetClient>> {
    const auto found = copysets_.find(partition);
    if (found == copysets_.end())
      return Fail(Code::kNotFound, "there is no partition " + std::to_string(partition.value));
    return std::shared_ptr<client::CopysetClient>(std::shared_ptr<void>(), found->second);  // not ours
  });
  for (const auto& [partition, copyset] : copysets_) {
    ASSIGN_OR_RETURN(const size_t finished, calls.FinishLeft(partition, kLeftBehind));
    (void)finished;
  }
  return {};
}

OwnedState::~OwnedState() {
  sign_of_life_.Stop();
  GiveBack();
}

void OwnedState::GiveBack() {
  proto::WriteRecordsRequest last;
  last.set_give_back(true);
  for (client::CopysetClient* copyset : all_)
    (void)copyset->Change<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, last);
}

Status OwnedState::ReadAll(FsId fs) {
  for (const auto& [partition, copyset] : copysets_) {
    for (const KeyKind kind : kKinds)
      RETURN_IF_ERROR(ReadKind(*copyset, meta::KindPrefix(fs, partition, kind)));
  }
  return {};
}

Status OwnedState::ReadKind(client::CopysetClient& copyset, const std::string& prefix) {
  const std::string end = kv::PrefixEnd(prefix);
  for (std::string begin = prefix; begin < end;) {
    proto::ReadRecordsRequest request;
    auto* range = request.add_range();
    range->set_begin(begin);
    range->set_end(end);
    ASSIGN_OR_RETURN(const auto page,
                     copyset.InSession<proto::ReadRecordsResponse>(MetaCall::kReadRecords, request));
    if (page.part_size() != 1 || page.part(0).until() <= begin)
      return {Code::kIo, "an answer with other records than were asked for"};
    kv::WriteBatch batch;
    for (const auto& pair : page.part(0).pair()) batch.Set(pair.key(), pair.value());
    if (!batch.empty()) RETURN_IF_ERROR(store_->Apply(batch.encoded(), ++seq_));
    begin = page.part(0).until();
  }
  return {};
}

Status OwnedState::Commit(const kv::WriteBatch& batch) {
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
    return {Code::kCorrupt, "a repair of a partition that is not known; this is a defect of curvefs"};
  for (const auto& [copyset, part] : parts) {
    proto::WriteRecordsRequest request;
    request.set_records(std::string(part.encoded()));
    request.set_repairs(true);
    const auto written = copyset->Change<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, request);
    if (!written) return written.error();
  }
  return batch.empty() ? Status() : store_->Apply(batch.encoded(), ++seq_);
}

}  // namespace curvefs::tools
