#include "client/meta/delegation/delegation_state.h"

#include <algorithm>

#include "meta/model/keys.h"

namespace curvefs::client {
namespace {

using AttemptResult = DelegationState::Attempt::Result;
using MutationKind = DelegableMutation::Kind;

// Accounts for the records that only the leader writes, such as reference counts.
constexpr size_t kWeightPerRecord = 256;
constexpr size_t kMaxOperationWeight = OperationQueue::kMaxBatchWeight / 2;
constexpr size_t kMaxReturnsPerBatch = 10'000;

Status MalformedRecordsError() {
  return {Code::kIo, "a metaserver sent malformed records for a delegation; run `curvefs fsck`"};
}

}  // namespace

InodeId DelegationState::Account::NextInode(PartitionId partition) const {
  for (const meta::InodeRange& range : latest.inode_ids) {
    if (next_inode < range.end) return MakeInodeId(partition, std::max(next_inode, range.begin));
  }
  return {};
}

DelegationState::Delegation* DelegationState::Find(InodeId inode) {
  const auto found = delegations_.find(inode);
  return found == delegations_.end() ? nullptr : &found->second;
}

bool DelegationState::IsUsable(InodeId delegation, bool while_draining) const {
  const auto found = delegations_.find(delegation);
  return found != delegations_.end() &&
         (found->second.phase == Phase::kHeld || (while_draining && found->second.phase == Phase::kDraining));
}

// Returns the delegation that would cover the inode, whether or not this mount has it.
InodeId DelegationState::DelegationFor(const meta::Inode& inode) const {
  if (inode.is_dir() || inode.nlink == 0) return inode.id;
  const auto own = delegations_.find(inode.id);
  // Drain may have added an entry for a file without a delegation of its own.
  const DelegatedRecords::Node* node = records_.Find(inode.id);
  const bool has_own = own != delegations_.end() && (own->second.phase == Phase::kHeld ||
                                                     (node != nullptr && node->delegation == inode.id));
  return has_own ? inode.id : meta::CoveringDirectory(inode);
}

// ---- Evaluation

DelegationState::Attempt DelegationState::Read(const std::function<void(const meta::Reader&)>& read) const {
  const DelegatedRecords::Access access(records_);
  read(meta::Reader(access, context_));
  for (const InodeId delegation : access.delegations()) {
    if (!IsUsable(delegation, /*while_draining=*/true)) return {AttemptResult::kMustWait, delegation};
  }
  if (access.missing_range()) return {AttemptResult::kMissingRange, {}, *access.missing_range()};
  return {};
}

// Returns false if an inode would end up under a delegation that this mount does not hold.
bool DelegationState::CollectInodes(const kv::WriteBatch& writes, WrittenInodes* written) const {
  bool covered = true;
  kv::WriteBatch::ForEachTrusted(writes.encoded(), [&](kv::RecordType type, std::string_view key,
                                                       std::string_view value) {
    if (meta::KindOfKey(key) != meta::KeyKind::kInode) return;
    CURVEFS_CHECK(type == kv::RecordType::kSet);  // Only the leader purges inodes.
    meta::Inode inode = meta::DecodeInode(meta::OwnerOfKey(context_.fs, key), value).value();
    const InodeId delegation = DelegationFor(inode);
    const DelegatedRecords::Node* node = records_.Find(inode.id);
    if (node != nullptr && inode.nlink > 0 && delegations_.at(node->delegation).watched.contains(inode.id))
      covered &= inode.version == node->inode.version && delegation == node->delegation;
    if (node != nullptr && node->delegation != delegation) {
      const bool deferred = queue_.IsDeferred(inode.id);
      if (inode.nlink == 0) {
        // Another mount may have an older file open, and must find its data there after the deletion.
        covered &= !(deferred && node->created == 0) && !delegations_.contains(inode.id);
      } else {
        covered &= IsUsable(delegation, /*while_draining=*/true) && node->delegation != inode.id &&
                   !(deferred && delegations_.at(delegation).under_quota);
      }
    }
    written->emplace_back(std::move(inode), delegation);
  });
  return covered;
}

namespace {

bool ListsOwners(const meta::DelegationAccount& account, const meta::UsageShare& share) {
  return std::ranges::count(account.owners, share.user) > 0 &&
         std::ranges::count(account.owners, share.group) > 0;
}

// Returns false if the transaction increases the usage of a user or group whose quota the account may ignore.
bool CoversOwners(const meta::DelegationAccount& account, const meta::Txn& txn) {
  return account.owners.empty() ||
         std::ranges::all_of(txn.usage_changes(), [&](const meta::UsageChange& change) {
           const auto& [inode, before, after] = change;
           if (!after.user) return true;
           if (before.user && (before.user != after.user || before.group != after.group)) return false;
           return (before.user && after.bytes <= before.bytes) || ListsOwners(account, after);
         });
}

}  // namespace

// Deletions are not credited. The leader accounts for them when it replenishes the allowance.
meta::Allowance DelegationState::ChargeOf(const meta::Txn& txn, const WrittenInodes& written) const {
  meta::Allowance charge;
  for (const auto& [inode, before, after] : txn.usage_changes()) {
    if (!after.primary_parent) continue;
    const auto entry = std::ranges::find(written, inode, [](const auto& w) { return w.first.id; });
    const auto delegation = delegations_.find(after.is_dir ? after.primary_parent : entry->second);
    if (delegation == delegations_.end() || !delegation->second.under_quota) continue;
    charge += before.primary_parent == after.primary_parent
                  ? meta::Allowance{after.bytes, 0} - meta::Allowance{before.bytes, 0}
                  : meta::Allowance{after.bytes, 1};
  }
  return charge;
}

bool DelegationState::BlocksDeferredData(const DelegableMutation& mutation) const {
  const bool all = mutation.kind == MutationKind::kAppend || mutation.kind == MutationKind::kBackground;
  return std::ranges::any_of(all ? mutation.operands : mutation.operands.first(1),
                             [&](const meta::Operand& operand) { return queue_.IsDeferred(operand.inode); });
}

DelegationState::Attempt DelegationState::Mutate(const DelegableMutation& mutation, Timestamp time,
                                                 SteadyTime now) {
  const InodeId subject = mutation.operands.front().inode;
  if (mutation.operands.front().role == meta::Role::kTrash) return {AttemptResult::kNotDelegable};
  if (records_.Find(subject) == nullptr) return {AttemptResult::kMissingInode, subject};
  const PartitionId partition = PartitionOf(subject);
  Account& account = accounts_[partition];
  const InodeId next_inode = account.NextInode(partition);
  const DelegatedRecords::Access access(records_);
  meta::Txn txn(access, context_, time);
  txn.BeginDelegatedOperation(time, next_inode);
  const Status evaluated = mutation.evaluate(txn);

  Attempt attempt{.used = access.delegations()};
  const auto finish = [&attempt](AttemptResult result, InodeId inode = {}) {
    attempt.result = result;
    attempt.inode = inode;
    return std::move(attempt);
  };
  // During a stall, a return can take indefinitely, and the mount must be able to delete files.
  const bool deferred = BlocksDeferredData(mutation);
  for (const InodeId delegation : attempt.used) {
    if (IsUsable(delegation, /*while_draining=*/deferred || queue_.stalled_files() > 0)) continue;
    return deferred ? finish(AttemptResult::kNotDelegable) : finish(AttemptResult::kMustWait, delegation);
  }
  // Moves are serialized across the file system, and change the ancestors of inodes that others may hold.
  if (txn.moves_directory()) return finish(AttemptResult::kNotDelegable);
  if (access.missing_inode()) return finish(AttemptResult::kMissingInode, access.missing_inode());
  if (access.missing_range()) {
    attempt.range = *access.missing_range();
    return finish(AttemptResult::kMissingRange);
  }
  if (evaluated.code() == Code::kNoSpace && !next_inode) return finish(AttemptResult::kNeedsAccount);
  if (!evaluated.ok() || txn.empty()) return finish(AttemptResult::kDone);

  const Result<kv::WriteBatch> writes = txn.ToBatch();
  WrittenInodes written;
  if (!writes || !CollectInodes(*writes, &written)) return finish(AttemptResult::kNotDelegable);
  if (const auto& link = txn.required_space();
      link && delegations_.at(link->after.primary_parent).under_quota &&
      !(account.latest.granted - account.charged).Contains({link->after.bytes, 1}))
    return finish(AttemptResult::kNotDelegable);
  QueuedOperation operation{.method = std::to_underlying(mutation.method),
                            .request = mutation.encode(),
                            .time = time,
                            .new_inode = txn.unused_inode_id() ? InodeId() : next_inode,
                            .partition = partition,
                            .charge = ChargeOf(txn, written),
                            .best_effort = mutation.kind == MutationKind::kBackground};
  operation.weight = operation.request.size() + writes->encoded().size() + writes->count() * kWeightPerRecord;
  if (operation.weight > kMaxOperationWeight && !(deferred && mutation.kind == MutationKind::kAppend))
    return finish(AttemptResult::kNotDelegable);
  if (!CoversOwners(account.latest, txn)) return finish(AttemptResult::kNotDelegable);
  if (!(account.latest.granted - account.charged).Contains(operation.charge))
    return finish(AttemptResult::kNeedsAccount);

  account.charged += operation.charge;
  if (operation.new_inode) account.next_inode = (operation.new_inode.value & kInodeCounterMask) + 1;
  Apply(mutation, std::move(operation), *writes, std::move(written), attempt, now);
  return finish(AttemptResult::kDone);
}

void DelegationState::Apply(const DelegableMutation& mutation, QueuedOperation operation,
                            const kv::WriteBatch& writes, WrittenInodes written, const Attempt& attempt,
                            SteadyTime now) {
  const InodeId new_inode = operation.new_inode;
  uint64_t position = 0;
  if (mutation.kind == MutationKind::kAppend) {
    std::vector<InodeId> files;
    for (const auto& [inode, delegation] : written) {
      files.push_back(inode.id);
      const DelegatedRecords::Node& node = *records_.Find(inode.id);
      position = std::max({position, node.modified, node.named});
    }
    position = queue_.PushData(std::move(operation), files, position);
  } else {
    position = queue_.Push(std::move(operation));
  }

  const auto use = [&](InodeId id) {
    Delegation& delegation = delegations_.at(id);
    CURVEFS_CHECK(delegation.phase == Phase::kHeld || delegation.phase == Phase::kDraining);
    delegation.last_position = std::max(delegation.last_position, position);
    if (mutation.kind != MutationKind::kBackground) delegation.used_at = now;
  };
  for (const InodeId id : attempt.used) {
    use(id);
    ++delegations_.at(id).operations;
  }
  for (auto& [inode, id] : written) {
    if (!delegations_.contains(id)) {  // A new directory or a deleted file.
      const bool under_quota = inode.is_dir() && delegations_.at(inode.parent).under_quota;
      delegations_[id] = {.phase = Phase::kHeld, .granted = inode.is_dir(), .under_quota = under_quota};
    }
    use(id);
    if (inode.nlink == 0) Drain(id);
    if (inode.nlink == 0 || mutation.kind == MutationKind::kFileData)
      queue_.NoteSuperseded(inode.id, position);
    DelegatedRecords::Node& node = records_.PutInode(std::move(inode), id);
    node.modified = position;
    if (mutation.kind != MutationKind::kBackground) node.acknowledged = std::max(node.acknowledged, position);
    if (node.inode.id == new_inode) node.created = position;
    if (mutation.kind == MutationKind::kAppend || mutation.kind == MutationKind::kFileData)
      node.data_modified = position;
  }
  for (const meta::Operand& operand : mutation.operands) {
    if (DelegatedRecords::Node* node = records_.Find(operand.inode))
      node->named = std::max(node->named, position);
  }
  kv::WriteBatch::ForEachTrusted(
      writes.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        if (meta::KindOfKey(key) != meta::KeyKind::kInode && meta::OwnerOfKey(context_.fs, key))
          records_.Modify(key, type == kv::RecordType::kSet ? std::optional(value) : std::nullopt);
      });
}

void DelegationState::Defer(InodeId file, SteadyTime now) {
  Delegation& delegation = delegations_.at(records_.Find(file)->delegation);
  CURVEFS_CHECK(delegation.phase == Phase::kHeld && !delegation.under_quota);
  delegation.last_position = queue_.Defer(file);
  delegation.used_at = now;
}

// ---- Acquiring and reading

void DelegationState::UpdateAccount(const proto::DelegationAccount& update) {
  auto decoded = meta::DecodeAccount(update.record());
  Account& account = accounts_[PartitionId(update.partition_id())];
  if (!decoded || decoded->version <= account.latest.version) return;
  if (account.latest.version == 0) account.charged = decoded->used;
  account.latest = *std::move(decoded);
}

Status DelegationState::EndAcquire(InodeId inode, const proto::AcquireDelegationResponse* grant,
                                   const PendingRead& read, SteadyTime now) {
  Delegation& delegation = delegations_.at(inode);
  CURVEFS_CHECK(delegation.phase == Phase::kAcquiring);
  if (grant == nullptr || read.cancelled) {
    delegations_.erase(inode);
    return {};
  }
  delegation.phase = Phase::kHeld;
  delegation.under_quota = grant->under_quota();
  for (const uint64_t file : grant->watched_inode_id()) delegation.watched.emplace(file);
  delegation.used_at = now;
  if (grant->chunk_size() == 0) return MalformedRecordsError();
  context_.hash_seed = grant->hash_seed();
  context_.chunk_size = grant->chunk_size();
  context_.encrypted = grant->encrypted();
  UpdateAccount(grant->account());
  for (const proto::DelegatedRange& range : grant->range()) RETURN_IF_ERROR(Learn(range, read));
  if (const DelegatedRecords::Node* node = records_.Find(inode))
    delegation.parent = meta::CoveringDirectory(node->inode);
  return {};
}

Status DelegationState::Learn(const proto::DelegatedRange& range, const PendingRead& read) {
  const InodeId owner = meta::OwnerOfKey(context_.fs, range.begin());
  if (!owner || range.begin() >= range.end() ||
      range.end() > kv::PrefixEnd(range.begin().substr(0, meta::kInodePrefix)) ||
      !kv::WriteBatch::Verify(range.records()))
    return MalformedRecordsError();
  if (read.cancelled || read.dropped.contains(owner)) return {};

  bool valid = true;
  std::vector<std::pair<std::string_view, std::string_view>> pairs;
  kv::WriteBatch::ForEachTrusted(
      range.records(), [&](kv::RecordType, std::string_view key, std::string_view value) {
        meta::ParsedKey parsed;
        valid = valid && meta::ParseKey(key, &parsed);
        if (!valid) return;
        if (parsed.kind != meta::KeyKind::kInode) {
          valid = range.begin() <= key && key < range.end();
          pairs.emplace_back(key, value);
          return;
        }
        auto inode = meta::DecodeInode(parsed.inode, value);
        valid = inode.has_value();
        if (!valid || records_.Find(parsed.inode) != nullptr || read.dropped.contains(parsed.inode)) return;
        const InodeId delegation = DelegationFor(*inode);
        if (IsUsable(delegation, /*while_draining=*/true) && !read.dropped.contains(delegation))
          records_.PutInode(*std::move(inode), delegation);
      });
  if (!valid) return MalformedRecordsError();
  if (meta::KindOfKey(range.begin()) != meta::KeyKind::kInode && records_.Find(owner) != nullptr)
    records_.Learn({range.begin(), range.end()}, pairs);
  return {};
}

// ---- Returning

void DelegationState::Drain(InodeId inode) {
  Delegation& delegation = delegations_.try_emplace(inode, Delegation{.phase = Phase::kHeld}).first->second;
  if (delegation.phase != Phase::kHeld) return;
  delegation.phase = Phase::kDraining;
  draining_.insert(inode);
}

std::vector<InodeId> DelegationState::Returnable(uint64_t position) {
  std::vector<InodeId> returnable;
  if (draining_.empty()) return returnable;
  absl::flat_hash_set<InodeId> with_deferred_data;
  for (const bool stalled : {false, true}) {
    for (const InodeId file : queue_.DeferredFiles(stalled))
      with_deferred_data.insert(records_.Find(file)->delegation);
  }
  for (const InodeId inode : draining_) {
    if (delegations_.at(inode).last_position <= position && !with_deferred_data.contains(inode))
      returnable.push_back(inode);
    if (returnable.size() == kMaxReturnsPerBatch) break;
  }
  return returnable;
}

DelegationState::Batch DelegationState::TakeBatch(bool with_operations) {
  Batch batch;
  std::map<PartitionId, meta::Allowance> charges;
  for (QueuedOperation& operation : with_operations ? queue_.TakeBatch() : std::vector<QueuedOperation>()) {
    auto* out = batch.request.add_operation();
    out->set_method(operation.method);
    out->set_request(std::move(operation.request));
    out->set_time_ns(operation.time.ns);
    out->set_new_inode_id(operation.new_inode.value);
    if (operation.charge != meta::Allowance()) charges[operation.partition] += operation.charge;
    batch.reported_operations += !operation.best_effort;
  }
  for (const auto& [partition, charge] : charges) {
    auto* out = batch.request.add_charge();
    out->set_partition_id(partition.value);
    out->set_bytes(charge.bytes);
    out->set_inodes(charge.inodes);
  }
  batch.returned = Returnable(queue_.taken());
  for (const InodeId inode : batch.returned) {
    Delegation& delegation = delegations_.at(inode);
    delegation.phase = Phase::kReturning;
    draining_.erase(inode);
    if (delegation.granted) batch.request.add_returned_inode_id(inode.value);
  }
  return batch;
}

std::vector<InodeId> DelegationState::NoteCommitted(const Batch& batch,
                                                    const proto::ApplyOperationsResponse& response) {
  queue_.NoteCommitted();
  for (const proto::DelegationAccount& account : response.account()) UpdateAccount(account);
  std::vector<InodeId> dropped;
  for (const InodeId delegation : batch.returned) {
    CURVEFS_CHECK(delegations_.extract(delegation).mapped().phase == Phase::kReturning);
    for (const InodeId inode : records_.CoveredBy(delegation)) {
      CURVEFS_CHECK(records_.Find(inode)->modified <= queue_.committed() && !queue_.IsDeferred(inode));
      records_.Drop(inode);
      dropped.push_back(inode);
    }
  }
  for (PendingRead& read : reads_) {
    read.dropped.insert(dropped.begin(), dropped.end());
    read.dropped.insert(batch.returned.begin(), batch.returned.end());
  }
  return dropped;
}

std::optional<int64_t> DelegationState::HeadroomBytes(InodeId file) const {
  const DelegatedRecords::Node* node = records_.Find(file);
  if (node == nullptr || node->inode.nlink == 0) return std::nullopt;
  if (!delegations_.at(node->delegation).under_quota) return kUnlimitedHeadroom;
  const auto account = accounts_.find(PartitionOf(file));
  if (account == accounts_.end()) return std::nullopt;
  const meta::DelegationAccount& latest = account->second.latest;
  if (!latest.owners.empty() && !ListsOwners(latest, meta::ShareOf(node->inode))) return std::nullopt;
  return static_cast<int64_t>((latest.granted - account->second.charged).bytes);
}

size_t DelegationState::Clear(std::vector<SessionLoss>* losses) {
  const uint64_t committed = queue_.committed();
  for (const InodeId inode : records_.List()) {
    const DelegatedRecords::Node& node = *records_.Find(inode);
    const SessionLoss loss{.inode = node.inode.id,
                           .data = node.data_modified > committed || queue_.IsDeferred(node.inode.id),
                           .creation = node.created > committed,
                           .metadata = node.acknowledged > committed,
                           .deleted = node.inode.nlink == 0};
    if (loss.data || loss.metadata) losses->push_back(loss);
  }
  records_.Clear();
  absl::erase_if(delegations_, [](const auto& entry) { return entry.second.phase != Phase::kAcquiring; });
  draining_.clear();
  accounts_.clear();
  for (PendingRead& read : reads_) read.cancelled = true;
  return queue_.Clear();
}

}  // namespace curvefs::client
