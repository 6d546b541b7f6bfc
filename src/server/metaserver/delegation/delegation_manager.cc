#include "server/metaserver/delegation/delegation_manager.h"

#include <algorithm>
#include <ranges>

#include "common/base/injected_bug.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "meta/model/keys.h"
#include "meta/model/lock_guard.h"
#include "meta/model/owner_subject.h"

namespace curvefs::metaserver {
namespace {

// A session is kept supplied with at least this many inode ids, which is what its queue can hold.
constexpr uint64_t kReservedInodeIds = 4'096;
// An allowance is a quarter of the unreserved space, within these limits. Below the minimum, mutations are
// synchronous, so that a quota can be used to the last byte.
constexpr uint64_t kAllowanceDivisor = 4;
constexpr meta::Allowance kMinAllowance{.bytes = 256 << 10, .inodes = 16};
constexpr meta::Allowance kMaxAllowance{.bytes = 1 << 30, .inodes = 2 * kReservedInodeIds};
constexpr size_t kMaxQuotasPerAccount = 64;
// Snapshots and some moves recall all delegations, so a tenant must not retain one by renewing its session.
constexpr Duration kMaxTenantRecall = std::chrono::seconds(10),
                   kBarredAfterIgnoredRecall = std::chrono::hours(1);

// Returns how long a tenant gets no delegations after a recall has taken `time`. Otherwise it could always
// have another one to return slowly. The square makes this negligible for a prompt return.
Duration BarAfterRecall(Duration time) {
  const double part = std::min(1.0, 1.0 * time / kMaxTenantRecall);
  return std::chrono::duration_cast<Duration>(kBarredAfterIgnoredRecall * part * part);
}

meta::Allowance ShareOfSpace(const meta::Allowance& space) {
  return {std::min(space.bytes / kAllowanceDivisor, kMaxAllowance.bytes),
          std::min(space.inodes / kAllowanceDivisor, kMaxAllowance.inodes)};
}

Status NotDelegated(std::string_view why) {
  return {Code::kBusy, fmt::format("the inode cannot be delegated: {}", why)};
}

}  // namespace

// ---- DelegationManager

Duration DelegationManager::TenantRecallAge(const DelegationTable::Holder& holder) const {
  if (holder.recalled.empty() || !holder.IsConfined()) return {};
  return clock_.Steady() - std::ranges::min(std::views::values(holder.recalled));
}

bool DelegationManager::MayRenew(uint64_t session) const {
  const auto holder = table_.holders().find(session);
  return holder == table_.holders().end() ||
         TenantRecallAge(holder->second) <= kMaxTenantRecall - fencing_delay();
}

void DelegationManager::Tick() {
  table_.Tick();
  std::erase_if(barred_until_, [this](const auto& barred) { return barred.second < clock_.Steady(); });
  if (table_.size() == 0) return;
  const SteadyTime silent_since = clock_.Steady() - fencing_delay();
  const auto is_silent = [&](SteadyTime last_contact) {
    return last_contact < silent_since ||
           (last_contact < silent_since + validity() && InjectedBug("fence_early"));
  };
  std::vector<uint64_t> silent;
  for (const auto& [session, holder] : table_.holders()) {
    if (holder.recalled.empty()) continue;
    const Duration time = TenantRecallAge(holder);
    for (const auto& [partition, account] : holder.accounts) {
      if (!account.subtree) continue;
      SteadyTime& barred = barred_until_[{partition.first, account.subtree}];
      barred = std::max(barred, clock_.Steady() + BarAfterRecall(time));
    }
    // At kMaxTenantRecall, MayRenew has refused all renewals for the fencing delay.
    if ((time > kMaxTenantRecall || is_silent(session_table_.LastContact(session))) &&
        fencing_.insert(session).second)
      silent.push_back(session);
  }
  for (const uint64_t session : silent) {
    sessions_.EndSession(session, [this, session](const Status& s) {
      fencing_.erase(session);
      if (!s.ok()) return;
      ++table_.counters().fenced_holders;
      LogWarning("fenced a session that did not return its delegations; its unsent operations are lost",
                 {{"session", session}});
    });
  }
}

bool DelegationManager::HasOwnerQuotas(FsId fs) {
  const UsageTracker* tracker = file_systems_.FindTracker(fs);
  return tracker != nullptr && tracker->tree().has_owner_quotas();
}

Result<std::vector<QuotaUsage>> DelegationManager::QuotasAbove(FsId fs, const meta::Inode& inode) {
  const UsageTracker* tracker = file_systems_.FindTracker(fs);
  if (tracker == nullptr || !tracker->tree().has_quotas()) return std::vector<QuotaUsage>();
  if (tracker->usage() == nullptr) return Fail(NotDelegated("directory usage is being counted"));
  std::vector<QuotaUsage> quotas;
  for (const InodeId subject : {inode.is_dir() ? inode.id : inode.parent, meta::UserSubject(inode.uid),
                                meta::GroupSubject(inode.gid)})
    std::ranges::copy(tracker->usage()->QuotasAbove(subject), std::back_inserter(quotas));
  return quotas;
}

meta::Allowance DelegationManager::Unreserved(FsId fs, const QuotaUsage& quota, uint64_t session) const {
  meta::Allowance space = quota.Headroom();
  for (const auto& [holder, reserved] : table_.ReservationsAgainst({fs, quota.dir})) {
    if (holder != session) space = space - reserved;
  }
  return space;
}

// A prepared transaction writes its records later without reading them, so it would not notice a delegation.
Result<bool> DelegationManager::IsLockedByTransaction(FsId fs, InodeId inode) const {
  const meta::Reader reader(proposals_.proposed_state(), file_systems_.ContextOf(fs));
  const std::string begin = meta::KindPrefix(fs, PartitionOf(inode), meta::KeyKind::kLock);
  bool locked = false;
  RETURN_IF_ERROR(
      reader.view().Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view) {
        if (const InodeId owner = meta::OwnerOfKey(fs, meta::LockedKeyOf(key)))
          locked = owner == inode ||
                   meta::CoveringDirectory(reader.GetInode(owner).value_or(meta::Inode())) == inode;
        return !locked;
      }));
  return locked;
}

Result<meta::Inode> DelegationManager::CheckGrantable(InodeRef ref, bool regular_file, uint64_t session) {
  const meta::Reader reader(proposals_.proposed_state(), file_systems_.ContextOf(ref.fs));
  ASSIGN_OR_RETURN(meta::Inode inode, reader.GetInode(ref.inode));
  if (regular_file ? !inode.is_file() : !inode.is_dir())
    return Fail(Code::kInvalid, "the inode cannot be delegated: it has the wrong type");
  if (const DelegationTable::Entry* own = table_.Find(ref); own != nullptr && own->session == session)
    return inode;
  // The parent of a linked file with an anchor does not determine its quotas. See meta::Txn::PutInode.
  if (quota_changes_ > 0 || (inode.nlink > 0 && inode.anchor) || !exchange_.MayDelegate(ref.fs, inode))
    return Fail(NotDelegated("a quota is being changed"));
  if (inode.nlink == 0) return Fail(NotDelegated("it has been removed"));
  if (table_.FindCovering(ref.fs, inode) != nullptr || table_.HasDelegatedFiles(ref) ||
      table_.IsContended(ref, session))
    return Fail(NotDelegated("other sessions are using it"));
  ASSIGN_OR_RETURN(const bool locked, IsLockedByTransaction(ref.fs, ref.inode));
  if (locked) return Fail(NotDelegated("a transaction has locked it"));
  ASSIGN_OR_RETURN(const std::vector<QuotaUsage> quotas, QuotasAbove(ref.fs, inode));
  for (const QuotaUsage& quota : quotas) {
    if (!ShareOfSpace(Unreserved(ref.fs, quota, session)).Contains(kMinAllowance))
      return Fail(NotDelegated("a quota is almost used up"));
  }
  return inode;
}

// ---- DelegationTxn

const DelegationTable::Holder& DelegationTxn::holder() const {
  static const DelegationTable::Holder none;
  const auto found = manager_.table_.holders().find(session_);
  return found == manager_.table_.holders().end() ? none : found->second;
}

Result<meta::DelegationAccount*> DelegationTxn::AccountOf(PartitionId partition) {
  if (const auto found = accounts_.find(partition); found != accounts_.end()) return &found->second;
  RETURN_IF_ERROR(meta::CheckPartitionPresent(txn_.view(), fs_, partition));
  std::string value;
  const Status s = txn_.view().Get(meta::AccountKey(session_, fs_, partition), &value);
  if (!s.ok() && s.code() != Code::kNotFound) return Fail(s);
  ASSIGN_OR_RETURN(accounts_[partition], meta::DecodeAccount(value));
  return &accounts_[partition];
}

Result<std::optional<meta::Delegation>> DelegationTxn::Find(InodeId inode) const {
  std::string value;
  const Status s = txn_.view().Get(meta::DelegationKey(session_, fs_, inode), &value);
  if (s.code() == Code::kNotFound) return std::nullopt;
  RETURN_IF_ERROR(s);
  return meta::DecodeDelegation(value);
}

void DelegationTxn::Put(InodeId inode, const meta::Delegation& delegation) {
  txn_.Set(meta::DelegationKey(session_, fs_, inode), meta::EncodeDelegation(delegation));
  ++added_;
  added_under_quota_ += delegation.under_quota;
}

Result<meta::Delegation> DelegationTxn::Grant(const meta::Inode& inode, InodeId subtree) {
  if (manager_.barred_until_.contains({fs_, subtree}))
    return Fail(NotDelegated("the token has recently been slow to return a delegation"));
  if (subtree && manager_.table_.excludes_tenants())
    return Fail(NotDelegated("all delegations have been recalled"));
  ASSIGN_OR_RETURN(meta::DelegationAccount * account, AccountOf(PartitionOf(inode.id)));
  account->subtree = subtree;
  ASSIGN_OR_RETURN(const auto existing, Find(inode.id));
  if (existing) return *existing;
  ASSIGN_OR_RETURN(const std::vector<QuotaUsage> quotas, manager_.QuotasAbove(fs_, inode));
  for (const QuotaUsage& quota : quotas) {
    if (std::ranges::find(account->quotas, quota.dir) != account->quotas.end()) continue;
    // The client may spend its allowance under any of its delegations, so it must fit under every quota.
    if (account->quotas.size() >= kMaxQuotasPerAccount ||
        !manager_.Unreserved(fs_, quota, session_).Contains(account->reserved()))
      return Fail(NotDelegated("the session's allowance exceeds its quota"));
    account->quotas.push_back(quota.dir);
  }
  const bool owner_quotas = manager_.HasOwnerQuotas(fs_);
  for (const InodeId owner : {meta::UserSubject(inode.uid), meta::GroupSubject(inode.gid)}) {
    if (!owner_quotas || std::ranges::find(account->owners, owner) != account->owners.end()) continue;
    if (account->owners.size() >= kMaxQuotasPerAccount)
      return Fail(NotDelegated("the session has too many users"));
    account->owners.push_back(owner);
  }
  const meta::Delegation delegation{.parent = meta::CoveringDirectory(inode),
                                    .under_quota = owner_quotas || !quotas.empty()};
  Put(inode.id, delegation);
  return delegation;
}

Status DelegationTxn::GrantNewDirectory(const meta::Inode& dir) {
  ASSIGN_OR_RETURN(const auto parent, Find(dir.parent));
  if (!parent) return {Code::kStale, fmt::format("directory {} is not delegated to the session", dir.parent)};
  Put(dir.id, {.under_quota = parent->under_quota});
  return {};
}

Status DelegationTxn::ConsumeInodeId(InodeId inode) {
  ASSIGN_OR_RETURN(meta::DelegationAccount * account, AccountOf(PartitionOf(inode)));
  if (account->ConsumeInodeId(inode.value & kInodeCounterMask)) return {};
  return {Code::kNotPermitted, fmt::format("inode id {} is not reserved for the session", inode)};
}

Status DelegationTxn::Charge(PartitionId partition, const meta::Allowance& amount) {
  ASSIGN_OR_RETURN(meta::DelegationAccount * account, AccountOf(partition));
  if (!account->reserved().Contains(amount))
    return {Code::kQuotaExceeded, "the delegated operations exceed the session's quota allowance"};
  account->used += amount;
  charged_[partition] += amount;
  return {};
}

Status DelegationTxn::Return(InodeId inode) {
  ASSIGN_OR_RETURN(const auto delegation, Find(inode));
  if (!delegation) return {};
  txn_.Del(meta::DelegationKey(session_, fs_, inode));
  --added_;
  if (!delegation->under_quota) return {};
  --added_under_quota_;
  const auto account = AccountOf(PartitionOf(inode));  // Finish may release the allowance.
  return StatusOnly(account);
}

Status DelegationTxn::ReturnAll() {
  for (const InodeRef inode : holder().inodes) {
    if (inode.fs == fs_) RETURN_IF_ERROR(Return(inode.inode));
  }
  return {};
}

Status DelegationTxn::ReplenishInodeIds(PartitionId partition, meta::DelegationAccount* account) {
  uint64_t left = 0;
  for (const meta::InodeRange& range : account->inode_ids) left += range.end - range.begin;
  if (left >= kReservedInodeIds) return {};
  const auto first = txn_.ReserveInodeIds(partition, kReservedInodeIds);
  if (first) account->inode_ids.push_back({*first, *first + kReservedInodeIds});
  // Without ids, the client creates synchronously and gets the error there.
  return first || first.error().code() == Code::kNoSpace ? Status() : first.error();
}

// `uncounted` is space that this transaction uses and the usage counters do not include yet.
void DelegationTxn::ReplenishAllowance(meta::DelegationAccount* account, const meta::Allowance& uncounted) {
  if (static_cast<int64_t>(holder().under_quota) + added_under_quota_ <= 0) {
    account->granted = account->used;
    account->quotas.clear();
    account->owners.clear();
    return;
  }
  const UsageTracker* tracker = manager_.file_systems_.FindTracker(fs_);
  if ((account->quotas.empty() && account->owners.empty()) || tracker == nullptr ||
      tracker->usage() == nullptr)
    return;
  meta::Allowance target = kMaxAllowance;
  for (const InodeId dir : account->quotas) {
    for (const QuotaUsage& quota : tracker->usage()->QuotasAbove(dir)) {
      const meta::Allowance share = ShareOfSpace(manager_.Unreserved(fs_, quota, session_) - uncounted);
      target = {std::min(target.bytes, share.bytes), std::min(target.inodes, share.inodes)};
    }
  }
  if (target.Contains(kMinAllowance)) account->granted += target - account->reserved();
}

Result<std::map<PartitionId, meta::DelegationAccount>> DelegationTxn::Finish() {
  if (added_ > 0 && holder().inodes.size() + static_cast<size_t>(added_) > kMaxSessionDelegations)
    return Fail(Code::kBusy,
                fmt::format("a session can hold at most {} delegations", kMaxSessionDelegations));
  for (auto& [partition, account] : accounts_) {
    RETURN_IF_ERROR(ReplenishInodeIds(partition, &account));
    ReplenishAllowance(&account, charged_[partition]);
    ++account.version;
    txn_.Set(meta::AccountKey(session_, fs_, partition), meta::EncodeAccount(account));
  }
  return std::move(accounts_);
}

}  // namespace curvefs::metaserver
