#include "server/metaserver/lease/lease_table.h"

#include <algorithm>
#include <utility>

#include "common/base/injected_bug.h"

namespace curvefs::metaserver {
namespace {

constexpr uint64_t kUntilExpiry = ~uint64_t{0};  // A recall number that no acknowledgment satisfies.

LeaseTable::Item InodeItemOf(const LeaseTable::Item& item) {
  return {item.fs, item.inode};
}

bool ChangesPermissions(uint8_t parts) {
  return (parts & (LeaseTable::kAttributes | LeaseTable::kOnlyEntries)) == LeaseTable::kAttributes;
}

bool TouchesInode(const LeaseTable::Parts& parts, const LeaseTable::Item& item) {
  const auto first = parts.lower_bound(InodeItemOf(item));
  return first != parts.end() && InodeItemOf(first->first) == InodeItemOf(item);
}

}  // namespace

void LeaseTable::Start(uint64_t epoch) {
  Clear();
  next_epoch_ = epoch;
}

void LeaseTable::Clear() {
  sessions_.clear();
  holders_.clear();
  covered_.clear();
  lease_count_ = full_recalls_ = 0;
  mutating_.clear();
  for (auto& [number, waiting] : std::exchange(recalls_, {})) waiting.then();
}

uint64_t LeaseTable::Touch(uint64_t session, uint64_t connection) {
  Entry& entry = sessions_[session];
  if (connection < entry.connection) return 0;
  if (connection > entry.connection) {
    if (entry.connection != 0) {
      full_recalls_ += entry.full_recall == 0;
      entry.full_recall = kUntilExpiry;
    }
    entry.connection = connection;
    entry.epoch = next_epoch_++;
  }
  return entry.full_recall == 0 ? entry.epoch : 0;
}

// ---- The set of leases

void LeaseTable::SetCovering(const Item& item, Holders* holders, InodeId covering) {
  if (holders->covering == covering) return;
  if (const auto old = covered_.find({item.fs, holders->covering}); old != covered_.end()) {
    old->second.erase(item);
    if (old->second.empty()) covered_.erase(old);
  }
  holders->covering = covering;
  if (covering) covered_[{item.fs, covering}].insert(item);
}

void LeaseTable::Add(uint64_t session, Entry* entry, const Item& item, uint8_t parts, InodeId covering) {
  Holders& holders = holders_[item];
  SetCovering(item, &holders, item.name != 0 ? item.inode : covering);
  if (item.name == 0 && (parts & kNames) != 0) entry->exceptions.erase(item);
  if (auto mine = std::ranges::find(holders.list, session, &Holder::session); mine != holders.list.end()) {
    mine->parts |= parts;
    return;
  }
  holders.list.push_back({session, parts});
  entry->items.insert(item);
  ++lease_count_;
}

// Returns the parts that the session held.
uint8_t LeaseTable::Remove(uint64_t session, Item item, uint8_t parts) {
  const auto found = holders_.find(item);
  if (found == holders_.end()) return 0;
  auto& list = found->second.list;
  const auto mine = std::ranges::find(list, session, &Holder::session);
  if (mine == list.end()) return 0;
  Entry& entry = sessions_.at(session);
  const auto held = static_cast<uint8_t>(mine->parts & parts);
  if ((held & kNames) != 0) entry.exceptions.erase(item);
  mine->parts &= static_cast<uint8_t>(~parts);
  if (mine->parts != 0) return held;
  list.erase(mine);
  entry.items.erase(item);
  --lease_count_;
  if (list.empty()) {
    SetCovering(item, &found->second, InodeId());
    holders_.erase(found);
  }
  return held;
}

bool LeaseTable::Grant(uint64_t session, const Item& item, uint8_t parts, InodeId covering) {
  const auto found = sessions_.find(session);
  if (found == sessions_.end() || found->second.full_recall != 0) return false;
  Entry& entry = found->second;
  const uint8_t held = HeldParts(session, item);
  // A lease that is still held during a mutation belongs to the mutating session. Listings are the exception,
  // because they survive the recall of a name.
  const bool listing = item.name == 0 && (parts & kNames) != 0;
  const auto mutations = mutating_.find(item);
  const bool changing =
      mutations != mutating_.end() && (parts != kPermissions || mutations->second.of_permissions > 0);
  if (changing && (listing || (held & parts) != parts)) return false;
  if (held == 0) {
    if (entry.items.size() >= bounds_.items_per_session) return RecallAll(&entry, session), false;
    if (holders_.size() >= bounds_.items || lease_count_ >= bounds_.leases) return Evict(), false;
  }
  Add(session, &entry, item, parts, covering);
  return true;
}

void LeaseTable::Adopt(uint64_t session, const Item& item) {
  const auto found = sessions_.find(session);
  if (found == sessions_.end()) return;
  Entry& entry = found->second;
  Add(session, &entry, item, kNames, InodeId());
  if (entry.full_recall == 0 && entry.items.size() > bounds_.items_per_session) RecallAll(&entry, session);
}

void LeaseTable::Release(uint64_t session, const Item& item) {
  Remove(session, item, kAttributes | kNames | kPermissions);
}

bool LeaseTable::Extend(uint64_t session, SteadyTime until) {
  const auto it = sessions_.find(session);
  if (it == sessions_.end() || it->second.full_recall != 0) return false;
  it->second.until = std::max(it->second.until, until);
  return true;
}

uint8_t LeaseTable::HeldParts(uint64_t session, const Item& item) const {
  const auto it = holders_.find(item);
  if (it == holders_.end()) return 0;
  const auto mine = std::ranges::find(it->second.list, session, &Holder::session);
  return mine == it->second.list.end() ? 0 : mine->parts;
}

std::vector<uint64_t> LeaseTable::OtherHolders(uint64_t self, const Item& item, uint8_t parts) const {
  std::vector<uint64_t> others;
  const auto it = holders_.find(item);
  if (it == holders_.end()) return others;
  for (const Holder& holder : it->second.list) {
    if (holder.session != self && (holder.parts & parts) != 0) others.push_back(holder.session);
  }
  return others;
}

std::vector<uint64_t> LeaseTable::HoldersOf(const Item& item) const {
  return OtherHolders(0, item, kAttributes);
}

std::vector<uint64_t> LeaseTable::SessionsWithUnexpiredLeases(SteadyTime now) const {
  std::vector<uint64_t> found;
  for (const auto& [session, entry] : sessions_) {
    if (entry.until > now) found.push_back(session);
  }
  return found;
}

// ---- Recalls of all leases of a session

// The leases stay recorded until the client acknowledges or they expire, because its kernel may still use
// cached names.
void LeaseTable::RecallAll(Entry* entry, uint64_t session) {
  entry->full_recall = ++next_recall_;
  ++full_recalls_;
  send_recall_(session, entry->full_recall, {.all = true});
}

// Recalls about an eighth of all leases.
void LeaseTable::Evict() {
  if (full_recalls_ > 0) return;
  std::vector<std::pair<SteadyTime, uint64_t>> by_age;
  for (const auto& [session, entry] : sessions_) {
    if (!entry.items.empty()) by_age.emplace_back(entry.until, session);
  }
  std::ranges::sort(by_age);
  for (size_t evicted = 0; const auto& [until, session] : by_age) {
    Entry& entry = sessions_[session];
    RecallAll(&entry, session);
    evicted += entry.items.size();
    if (evicted > lease_count_ / 8) return;
  }
}

void LeaseTable::ReleaseAll(Entry* entry, uint64_t session) {
  for (const Item& item : std::exchange(entry->items, {})) Release(session, item);
  full_recalls_ -= std::exchange(entry->full_recall, 0) != 0;
}

void LeaseTable::StopWaitingFor(uint64_t session) {
  for (auto& [number, waiting] : recalls_) {
    waiting.blockers.erase(waiting.blockers.lower_bound({session, 0}),
                           waiting.blockers.lower_bound({session, kUntilExpiry}));
  }
}

// ---- Recalls for a mutation

void LeaseTable::TakeItem(uint64_t self, const Item& item, uint8_t parts, RecalledBySession* recalled) {
  if (ChangesPermissions(parts) && !InjectedBug("keep_shared_permissions")) parts |= kPermissions;
  for (const uint64_t session : OtherHolders(self, item, parts)) {
    const uint8_t held = Remove(session, item, parts);
    if ((held & (kAttributes | kPermissions)) != 0) (*recalled)[session].attributes.insert(item.inode);
    if ((held & kNames) != 0) (*recalled)[session].directories.insert(item.inode);
  }
}

void LeaseTable::TakeName(uint64_t self, const Item& item, const std::string& name, bool is_new,
                          SteadyTime now, RecalledBySession* recalled) {
  for (const uint64_t session : OtherHolders(self, item, kNames)) {
    Remove(session, item, kNames);
    (*recalled)[session].names.emplace(item.inode, name);
  }
  const Item listing = InodeItemOf(item);
  for (const uint64_t session : OtherHolders(self, listing, kNames)) {
    Entry& entry = sessions_.at(session);
    Exceptions& exceptions = entry.exceptions[listing];
    if (exceptions.names.size() >= bounds_.names_per_listing) exceptions.names.clear();
    if (!exceptions.names.insert(item.name).second) continue;
    if (!is_new || (exceptions.recalls == 0 && !InjectedBug("keep_complete_listing"))) {
      ++exceptions.recalls;
      (*recalled)[session].names.emplace(item.inode, name);
    }
    // End the stream of recalls to a session that is idle, or that has listed a busy directory only once.
    if (entry.until > now && exceptions.recalls < bounds_.names_per_listing) continue;
    Remove(session, listing, kNames);
    (*recalled)[session].directories.insert(item.inode);
  }
}

// A session that has not acknowledged an overlapping recall may still use the item. It gets no second
// message; otherwise two mutations could recall from it in turn forever.
void LeaseTable::InheritBlockers(uint64_t self, SteadyTime now, PendingRecall* waiting) const {
  for (const auto& [number, before] : recalls_) {
    const auto overlaps = [&](const auto& part) { return TouchesInode(waiting->parts, part.first); };
    if (std::ranges::none_of(before.parts, overlaps)) continue;
    for (const auto& [blocker, until] : before.blockers) {
      if (blocker.first != self && until > now) waiting->blockers[blocker] = until;
    }
  }
}

uint64_t LeaseTable::Recall(uint64_t self, const Changes& changes, SteadyTime now) {
  RecalledBySession recalled;
  Parts covered_files;
  for (const auto& [item, parts] : changes.parts) {
    if (item.name != 0) {
      TakeName(self, item, changes.names.at(item), (parts & kNewName) != 0, now, &recalled);
      continue;
    }
    TakeItem(self, item, parts, &recalled);
    const auto covered = (parts & kCovered) != 0 ? covered_.find(item) : covered_.end();
    if (covered == covered_.end()) continue;
    for (const Item& child : ItemSet(covered->second)) {
      TakeItem(self, child, kAttributes | kNames, &recalled);
      if (child.name == 0) covered_files[child] = kAttributes;
    }
  }

  PendingRecall waiting;
  const uint64_t number = ++next_recall_;
  for (const auto& [session, items] : recalled) {
    const SteadyTime until = sessions_.at(session).until;
    if (until > now) waiting.blockers[{session, number}] = until;
    send_recall_(session, until > now ? number : 0, items);
  }
  if (waiting.blockers.empty() && recalls_.empty()) return 0;
  waiting.parts = changes.parts;
  waiting.parts.merge(covered_files);
  InheritBlockers(self, now, &waiting);
  if (waiting.blockers.empty()) return 0;
  BeginMutation(waiting.parts);
  recalls_[number] = std::move(waiting);
  return number;
}

// The mutation of a name is also one of the listing.
void LeaseTable::CountMutation(const Parts& parts, int delta) {
  const auto count = [&](const Item& item, bool of_permissions) {
    const auto it = mutating_.try_emplace(item).first;
    if (of_permissions) it->second.of_permissions += delta;
    if ((it->second.all += delta) <= 0) mutating_.erase(it);  // A mutation can end after Clear.
  };
  for (const auto& [item, part] : parts) {
    count(item, ChangesPermissions(part));
    if (item.name != 0) count(InodeItemOf(item), false);
  }
}

void LeaseTable::AcknowledgeRecall(uint64_t session, uint64_t number) {
  if (number == 0 || number == kUntilExpiry) return;
  if (const auto entry = sessions_.find(session);
      entry != sessions_.end() && entry->second.full_recall == number) {
    ReleaseAll(&entry->second, session);
    StopWaitingFor(session);
  }
  for (auto& [recall, waiting] : recalls_) waiting.blockers.erase({session, number});
  FinishRecalls();
}

void LeaseTable::RemoveSession(uint64_t session) {
  const auto it = sessions_.find(session);
  if (it == sessions_.end()) return;
  ReleaseAll(&it->second, session);
  StopWaitingFor(session);
  sessions_.erase(it);
  FinishRecalls();
}

void LeaseTable::FenceSession(uint64_t session) {
  const auto it = sessions_.find(session);
  if (it == sessions_.end()) return;
  if (!it->second.items.empty() && InjectedBug("fence_drops_read_leases")) return RemoveSession(session);
  it->second.fenced = true;
  full_recalls_ += std::exchange(it->second.full_recall, kUntilExpiry) == 0;
}

void LeaseTable::Tick(SteadyTime now) {
  for (auto next = sessions_.begin(); next != sessions_.end() && full_recalls_ > 0;) {
    const auto it = next++;
    if (it->second.full_recall == 0 || it->second.until > now) continue;
    ReleaseAll(&it->second, it->first);
    if (it->second.fenced) sessions_.erase(it);
  }
  for (auto& [number, waiting] : recalls_)
    std::erase_if(waiting.blockers, [&](const auto& blocker) { return blocker.second <= now; });
  FinishRecalls();
}

void LeaseTable::FinishRecalls() {
  for (;;) {
    auto ready = std::ranges::find_if(recalls_, [](const auto& r) { return r.second.blockers.empty(); });
    if (ready == recalls_.end()) return;
    const PendingRecall waiting = std::move(ready->second);
    recalls_.erase(ready);
    EndMutation(waiting.parts);
    waiting.then();
  }
}

}  // namespace curvefs::metaserver
