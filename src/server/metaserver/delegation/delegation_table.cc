#include "server/metaserver/delegation/delegation_table.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "meta/model/keys.h"
#include "meta/proto/meta_methods.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kRecallResendInterval = std::chrono::milliseconds(100);
constexpr Duration kGrantPause = std::chrono::seconds(1);

bool IsDelegationRecord(std::string_view key) {
  if (key.size() < meta::kKeyHeader) return false;
  const auto kind = static_cast<meta::KeyKind>(key[meta::kKeyHeader - 1]);
  return (kind == meta::KeyKind::kDelegation || kind == meta::KeyKind::kAccount) &&
         key.starts_with(meta::KindPrefix(FsId(0), PartitionId(0), kind));
}

}  // namespace

bool DelegationTable::Holder::IsConfined() const {
  return std::ranges::any_of(accounts, [](const auto& entry) { return entry.second.subtree != InodeId(); });
}

// ---- The index

Status DelegationTable::Load(const kv::View& state) {
  entries_.clear();
  delegated_files_.clear();
  for (auto& [session, holder] : holders_) holder = {.link = holder.link};
  for (const meta::KeyKind kind : {meta::KeyKind::kDelegation, meta::KeyKind::kAccount}) {
    const std::string begin = meta::KindPrefix(FsId(0), PartitionId(0), kind);
    Status failure;
    RETURN_IF_ERROR(
        state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view value) {
          if (!InjectedBug("forget_at_failover")) failure = Put(key, value);
          return failure.ok();
        }));
    RETURN_IF_ERROR(failure);
  }
  return {};
}

void DelegationTable::Clear() {
  entries_.clear();
  delegated_files_.clear();
  holders_.clear();
  contention_.Clear();
  for (const Waiter& waiter : std::exchange(waiters_, {})) waiter.then(Code::kNotLeader);
}

Status DelegationTable::Put(std::string_view key, std::string_view value) {
  meta::ParsedKey parsed;
  if (!meta::ParseKey(key, &parsed)) return {Code::kCorrupt, "malformed delegation key"};
  Holder& holder = holders_[parsed.session];
  if (parsed.kind == meta::KeyKind::kAccount) {
    ASSIGN_OR_RETURN(meta::DelegationAccount account, meta::DecodeAccount(value));
    holder.accounts[{parsed.delegated_fs, parsed.partition}] = std::move(account);
    return {};
  }
  ASSIGN_OR_RETURN(const meta::Delegation delegation, meta::DecodeDelegation(value));
  const InodeRef inode{parsed.delegated_fs, parsed.inode};
  if (const Entry* existing = Find(inode)) {
    if (existing->session == parsed.session) return {};
    return {Code::kCorrupt, fmt::format("inode {} is delegated to two sessions", inode.inode)};
  }
  entries_[inode] = {delegation, parsed.session};
  if (delegation.parent) ++delegated_files_[{inode.fs, delegation.parent}];
  holder.inodes.insert(inode);
  holder.under_quota += delegation.under_quota;
  // Otherwise a tenant could evade the time limit of a recall by creating a new directory each time.
  if (holder.all_recalled && holder.IsConfined())
    holder.recalled.emplace(inode, holder.recalled.begin()->second);
  return {};
}

void DelegationTable::Erase(InodeRef inode) {
  const Entry entry = entries_.extract(inode).mapped();
  if (entry.parent && --delegated_files_[{inode.fs, entry.parent}] == 0)
    delegated_files_.erase({inode.fs, entry.parent});
  Holder& holder = holders_.at(entry.session);
  holder.inodes.erase(inode);
  contention_.NoteReturn(inode, entry.session, clock_.Steady());
  holder.under_quota -= entry.under_quota;
  if (const auto recall = holder.recalled.extract(inode))
    counters_.recall_time += clock_.Steady() - recall.mapped();

  if (holder.recalled.empty()) holder.all_recalled = false;
}

DelegationTable::Update DelegationTable::OnProposed(const kv::WriteBatch& batch) {
  Update update;
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        if (!IsDelegationRecord(key)) return;
        update.any = true;
        meta::ParsedKey parsed;
        CURVEFS_CHECK(meta::ParseKey(key, &parsed));
        const bool is_delegation = parsed.kind == meta::KeyKind::kDelegation;
        if (type == kv::RecordType::kSet) {
          CURVEFS_CHECK(Put(key, value).ok());
          counters_.grants += is_delegation;
        } else if (is_delegation) {
          update.returned.push_back({parsed.session, {parsed.delegated_fs, parsed.inode}});
        }
      });
  return update;
}

void DelegationTable::OnCommitted(const Update& update, const kv::View& proposed) {
  std::string value;
  for (const auto& [session, inode] : update.returned) {
    const Entry* entry = Find(inode);
    // A later proposal may have granted it again.
    if (entry != nullptr && entry->session == session &&
        proposed.Get(meta::DelegationKey(session, inode.fs, inode.inode), &value).code() == Code::kNotFound)
      Erase(inode);
  }
  if (!update.returned.empty()) ResumeWaiters();
}

void DelegationTable::SetLink(uint64_t session, const std::shared_ptr<ClientLink>& link, bool create) {
  if (!link || (!create && !holders_.contains(session))) return;
  Holder& holder = holders_[session];
  if (holder.link && holder.link->number() >= link->number()) return;
  holder.link = link;
  if (!holder.recalled.empty()) SendRecall(session, &holder);
}

const DelegationTable::Entry* DelegationTable::Find(InodeRef inode) const {
  const auto found = entries_.find(inode);
  return found == entries_.end() ? nullptr : &found->second;
}

const DelegationTable::Entry* DelegationTable::FindCovering(FsId fs, const meta::Inode& inode,
                                                            InodeId* delegated) const {
  for (const InodeId candidate : {inode.id, meta::CoveringDirectory(inode)}) {
    const Entry* entry = Find({fs, candidate});
    if (entry == nullptr) continue;
    if (delegated != nullptr) *delegated = candidate;
    return entry;
  }
  return nullptr;
}

std::set<uint64_t> DelegationTable::HoldersIn(FsId fs) const {
  std::set<uint64_t> sessions;
  for (const auto& [session, holder] : holders_) {
    const auto first = holder.inodes.lower_bound({fs, InodeId()});
    if (first != holder.inodes.end() && first->fs == fs) sessions.insert(session);
  }
  return sessions;
}

std::map<uint64_t, meta::Allowance> DelegationTable::ReservationsAgainst(InodeRef dir) const {
  std::map<uint64_t, meta::Allowance> reservations;
  for (const auto& [session, holder] : holders_) {
    if (holder.under_quota == 0) continue;
    for (const auto& [partition, account] : holder.accounts) {
      if (partition.first == dir.fs && std::ranges::find(account.quotas, dir.inode) != account.quotas.end())
        reservations[session] += account.reserved();
    }
  }
  return reservations;
}

DelegationTable::OutstandingRecall DelegationTable::OldestRecallIn(FsId fs) const {
  OutstandingRecall oldest;
  const SteadyTime now = clock_.Steady();
  for (const auto& [session, holder] : holders_) {
    for (const auto& [inode, since] : holder.recalled) {
      if (inode.fs == fs && now - since >= oldest.age) oldest = {session, now - since};
    }
  }
  return oldest;
}

bool DelegationTable::IsContended(InodeRef inode, uint64_t session) const {
  const SteadyTime now = clock_.Steady();
  return now < no_grants_until_ || draining() || contention_.IsContended(inode, session, now);
}

// ---- Recalls

void DelegationTable::Recall(const DelegationConflict& conflict, uint64_t requester,
                             std::function<void(Status)> then) {
  const SteadyTime now = clock_.Steady();
  std::vector<InodeRef> inodes(conflict.inodes.begin(), conflict.inodes.end());
  std::set<uint64_t> notify;
  for (const uint64_t session : conflict.sessions) {
    Holder& holder = holders_.at(session);
    inodes.insert(inodes.end(), holder.inodes.begin(), holder.inodes.end());
    if (!holder.inodes.empty() && !std::exchange(holder.all_recalled, true)) notify.insert(session);
    no_grants_until_ = now + kGrantPause;
  }
  for (const InodeRef inode : inodes) {
    const uint64_t session = entries_.at(inode).session;
    if (!holders_.at(session).recalled.emplace(inode, now).second) continue;
    ++counters_.recalls;
    notify.insert(session);
    if (session != requester && conflict.inodes.contains(inode)) contention_.NoteRecall(inode, now);
  }
  for (const uint64_t session : notify) SendRecall(session, &holders_.at(session));
  if (then) waiters_.push_back({std::move(inodes), now + kMaxWait, std::move(then), RecallWait::Current()});
}

Status DelegationTable::RecallAll(FsId fs) {
  const DelegationConflict conflict{.sessions = HoldersIn(fs)};
  if (conflict.empty()) return {};
  Recall(conflict, 0, nullptr);
  return {Code::kUnavailable, "clients are returning their delegations; retry"};
}

void DelegationTable::SendRecall(uint64_t session, Holder* holder) {
  holder->recall_sent_at = clock_.Steady();
  if (!holder->link) return;  // A new leader learns the connection from the holder's next request.
  proto::LeaseRecall recall;
  recall.set_copyset_id(copyset_);
  recall.set_session_id(session);
  recall.set_all_delegations(holder->all_recalled);
  for (const auto& [inode, since] : holder->recalled) recall.add_delegation(inode.inode.value);
  holder->link->Send(proto::kLeaseRecallFrame, recall.SerializeAsString());
}

void DelegationTable::Tick() {
  if (!waiters_.empty()) ResumeWaiters();
  if (entries_.empty()) return;
  const SteadyTime now = clock_.Steady();
  for (auto& [session, holder] : holders_) {
    if (!holder.recalled.empty() && now - holder.recall_sent_at >= kRecallResendInterval)
      SendRecall(session, &holder);
  }
}

void DelegationTable::ResumeWaiters() {
  const SteadyTime now = clock_.Steady();
  std::list<Waiter> finished;
  for (auto next = waiters_.begin(); next != waiters_.end();) {
    const auto waiter = next++;
    while (!waiter->inodes.empty() && !entries_.contains(waiter->inodes.back())) waiter->inodes.pop_back();
    if (waiter->inodes.empty() || now >= waiter->deadline) finished.splice(finished.end(), waiters_, waiter);
  }
  for (const Waiter& waiter : finished) {
    const RecallWait::Scope scope(waiter.request);
    if (const Entry* entry = waiter.inodes.empty() ? nullptr : Find(waiter.inodes.back()))
      RecallWait::NoteHolder(entry->session);
    waiter.then(waiter.inodes.empty()
                    ? Status()
                    : Status(Code::kUnavailable,
                             fmt::format("another mount has not yet returned its delegation on inode {}",
                                         waiter.inodes.back().inode)));
  }
}

}  // namespace curvefs::metaserver
