#include "server/metaserver/delegation/delegation_guard.h"

#include <algorithm>

#include "common/base/injected_bug.h"
#include "meta/model/keys.h"
#include "server/metaserver/quotas/usage_host.h"

namespace curvefs::metaserver {

using meta::KeyKind;

namespace {

bool MovesDirectory(const meta::UsageChange& change) {
  const auto& [inode, before, after] = change;
  return after.is_dir && before.primary_parent && before.primary_parent != after.primary_parent;
}

}  // namespace

bool DelegationGuard::IsChecked(std::string_view key) const {
  return request_.mode.on_delegation != OnDelegation::kIgnore && !table_.unguarded() &&
         meta::OwnerOfKey(fs_.fs, key);
}

bool DelegationGuard::IsExempt(const DelegationTable::Entry& entry) const {
  if (!request_.mutation && entry.session != request_.session && InjectedBug("no_recall_on_read"))
    return true;
  return entry.session == request_.session &&
         (!request_.mutation || request_.mode.on_delegation == OnDelegation::kHolder);
}

Status DelegationGuard::CheckInode(const meta::Inode& inode) const {
  if (inode.id == last_passed_) return {};
  const RequestMode& mode = request_.mode;
  const bool hides = mode.on_delegation == OnDelegation::kHide;
  InodeId delegated;
  const DelegationTable::Entry* entry = table_.FindCovering(fs_.fs, inode, &delegated);
  if (entry != nullptr && hides && delegated != mode.directory) return Code::kWrongPartition;
  if (entry != nullptr && !IsExempt(*entry)) {
    conflict_.inodes.insert({fs_.fs, delegated});
    return Code::kUnavailable;
  }
  last_passed_ = inode.id;
  if (entry == nullptr && request_.session != 0 && (!hides || inode.id == mode.directory)) {
    table_.NoteUse({fs_.fs, inode.id}, request_.session);
    if (const InodeId dir = meta::CoveringDirectory(inode)) table_.NoteUse({fs_.fs, dir}, request_.session);
  }
  return {};
}

// Checks the inode that owns the records at `key`.
Status DelegationGuard::CheckKey(std::string_view key) const {
  const InodeId owner = meta::OwnerOfKey(fs_.fs, key);
  if (owner == last_passed_) return {};
  if (meta::KindOfKey(key) == KeyKind::kDentry) return CheckInode({.id = owner, .mode = S_IFDIR});
  const auto inode = meta::Reader(base_, fs_).GetInode(owner);
  if (inode) return CheckInode(*inode);
  return inode.error().code() == Code::kNotFound ? Status() : inode.error();
}

Status DelegationGuard::Get(std::string_view key, std::string* value) const {
  if (!IsChecked(key)) return base_.Get(key, value);
  if (meta::KindOfKey(key) != KeyKind::kInode) {
    RETURN_IF_ERROR(CheckKey(key));
    return base_.Get(key, value);
  }
  RETURN_IF_ERROR(base_.Get(key, value));
  const auto inode = meta::DecodeInode(meta::OwnerOfKey(fs_.fs, key), *value);
  return inode ? CheckInode(*inode) : Status();  // The caller reports a corrupt record.
}

Status DelegationGuard::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  if (IsChecked(begin)) RETURN_IF_ERROR(CheckKey(begin));
  return base_.Scan(begin, end, visit);
}

// ---- Writes

void DelegationGuard::CheckWrites(const meta::Txn& txn, const kv::WriteBatch& batch,
                                  const UsageTracker* tracker) {
  if (table_.size() == 0 || request_.mode.on_delegation == OnDelegation::kIgnore) return;
  const bool any_confined = std::ranges::any_of(table_.holders(), [&](const auto& holder) {
    return holder.first != request_.session && !holder.second.inodes.empty() && holder.second.IsConfined();
  });
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        const KeyKind kind = meta::KindOfKey(key);
        const bool set = type == kv::RecordType::kSet;
        if (set && (kind == KeyKind::kQuota || kind == KeyKind::kSuperBlock))
          conflict_.sessions.merge(table_.HoldersIn(fs_.fs));
        if (const std::string locked = set && kind == KeyKind::kLock ? meta::LockedKeyOf(key) : "";
            IsChecked(locked))
          (void)CheckKey(locked);
        const InodeId owner = meta::OwnerOfKey(fs_.fs, key);
        if (owner && kind == KeyKind::kDentry && any_confined) CheckSubtrees(txn, key);
        if (!owner || kind != KeyKind::kInode || !set) return;
        last_passed_ = InodeId();
        if (const auto inode = meta::DecodeInode(owner, value)) (void)CheckInode(*inode);
      });
  if (tracker == nullptr) return;
  // The entries of such a move are in other copysets, so CheckSubtrees does not see it.
  if (any_confined && tracker->tree().has_proxies() &&
      std::ranges::any_of(txn.usage_changes(), MovesDirectory)) {
    for (const uint64_t session : table_.HoldersIn(fs_.fs)) {
      if (session != request_.session) conflict_.sessions.insert(session);
    }
  }
  if (tracker->tree().has_quotas()) CheckQuotas(txn, tracker->usage());
}

// `usage` is null while a new leader is counting.
void DelegationGuard::CheckQuotas(const meta::Txn& txn, const UsageTree* usage) {
  const bool by_holder = request_.mode.on_delegation == OnDelegation::kHolder;
  const std::vector<meta::UsageChange> changes = txn.usage_changes();
  if (usage == nullptr) {
    if (!by_holder && !changes.empty()) conflict_.sessions.merge(table_.HoldersIn(fs_.fs));
    return;
  }
  for (const meta::UsageChange& change : changes) {
    if (!MovesDirectory(change)) continue;
    const auto& [inode, before, after] = change;
    if (!std::ranges::equal(usage->QuotasAbove(before.primary_parent),
                            usage->QuotasAbove(after.primary_parent), {}, &QuotaUsage::dir, &QuotaUsage::dir))
      conflict_.sessions.merge(table_.HoldersIn(fs_.fs));
  }
  within_allowance_ = by_holder;
  for (const auto& [quota, growth] : usage->Growth(changes)) {
    auto reservations = table_.ReservationsAgainst({fs_.fs, quota.dir});
    // A batch within its allowance never waits, so two holders cannot wait for each other.
    if (const auto own =
            by_holder ? reservations.extract(request_.session) : decltype(reservations)::node_type();
        own && own.mapped().Contains(growth)) {
      // A hostile holder may never report what it has used, and can enlarge an orphan. The excess therefore
      // needs a bound that no holder can raise: all allowances together are smaller than the quota.
      const meta::Allowance limit{quota.quota.bytes, quota.quota.inodes};
      const meta::Allowance excess = LimitedPart(quota.used.amount() + growth - limit, quota.quota);
      within_allowance_ &= usage->orphaned().Contains(excess) && limit.Contains(excess);
      continue;
    }
    within_allowance_ &= growth == meta::Allowance();
    meta::Allowance reserved;
    for (const auto& [session, allowance] : reservations) reserved += allowance;
    if ((quota.Headroom() - reserved).Contains(growth)) continue;
    for (const auto& [session, allowance] : reservations) conflict_.sessions.insert(session);
  }
}

// Includes `dir` itself. Stops at a directory that cannot be read, and at a cycle.
std::set<InodeId> DelegationGuard::AncestorsOf(InodeId dir) const {
  std::set<InodeId> ancestors;
  while (dir && ancestors.insert(dir).second)
    dir = meta::Reader(base_, fs_).GetInode(dir).value_or(meta::Inode()).parent;
  return ancestors;
}

// If the move went ahead, the holder's queued operations would fail their access check and be lost.
void DelegationGuard::CheckSubtrees(const meta::Txn& txn, std::string_view dentry_key) {
  std::string value;
  if (!base_.Get(dentry_key, &value).ok()) return;
  const auto old = meta::DecodeDentry(value);
  if (!old || old->type != S_IFDIR >> 12) return;
  const DelegationTable::Unguarded unguarded(table_);
  const auto moved = txn.Reader::GetInode(old->inode);
  if (!moved || moved->length == 0) return;  // Nothing is below it.
  const std::set<InodeId> from = AncestorsOf(meta::OwnerOfKey(fs_.fs, dentry_key));
  const std::set<InodeId> to = AncestorsOf(moved->parent);
  for (const auto& [session, holder] : table_.holders()) {
    if (session == request_.session || holder.inodes.empty()) continue;
    for (const auto& [partition, account] : holder.accounts) {
      const InodeId top = account.subtree;
      if (top && partition.first == fs_.fs &&
          (from.contains(top) != to.contains(top) || AncestorsOf(top).contains(moved->id)))
        conflict_.sessions.insert(session);
    }
  }
}

}  // namespace curvefs::metaserver
