#include "metaserver/lease/lease_table.h"

#include <algorithm>
#include <utility>

namespace curvefs::metaserver {
namespace {

constexpr uint64_t kUntilExpiry = ~uint64_t{0};  // A Blocker::recall that no acknowledgment satisfies.

bool MovesDirectory(const LeaseTable::Parts& parts) {
  return std::ranges::any_of(parts, [](const auto& p) { return (p.second & LeaseTable::kDentry) != 0; });
}

}  // namespace

void LeaseTable::Start(uint64_t epoch) {
  Clear();
  next_epoch_ = epoch;
}

void LeaseTable::Clear() {
  sessions_.clear();
  holders_.clear();
  lease_count_ = full_recalls_ = 0;
  mutating_.clear();
  for (auto& [number, waiting] : std::exchange(recalls_, {})) waiting.then();
}

uint64_t LeaseTable::Touch(uint64_t session, uint64_t connection) {
  Entry& entry = sessions_[session];
  if (connection < entry.connection) return 0;
  if (connection > entry.connection) {
    entry.dentries_until = std::max(entry.dentries_until, entry.until);
    WaitForDentryExpiry(session, entry.until);
    ReleaseAll(&entry, session);
    entry.connection = connection;
    entry.epoch = next_epoch_++;
  }
  return entry.epoch;
}

// Makes pending directory moves wait until `until`, even if the session acknowledges them, because its kernel
// still has the old dentries.
void LeaseTable::WaitForDentryExpiry(uint64_t session, SteadyTime until) {
  for (auto& [number, waiting] : recalls_) {
    auto it = waiting.sessions.find(session);
    if (it != waiting.sessions.end() && MovesDirectory(waiting.parts))
      it->second = {.until = std::min(it->second.until, until), .recall = kUntilExpiry};
  }
}

template <typename F>
void LeaseTable::DropHolders(const Item& item, F which) {
  const auto it = holders_.find(item);
  if (it == holders_.end()) return;
  it->second.erase(std::remove_if(it->second.begin(), it->second.end(), which), it->second.end());
  if (it->second.empty()) holders_.erase(it);
}

void LeaseTable::RecallAll(Entry* entry, uint64_t session) {
  entry->full_recall = ++next_recall_;
  ++full_recalls_;
  send_recall_(session, entry->full_recall, {}, true);
}

// Recalls about an eighth of all leases. They are freed when the sessions acknowledge or end.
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

// Called when the client has dropped its whole cache.
void LeaseTable::ReleaseAll(Entry* entry, uint64_t session) {
  for (const Item& item : entry->items)
    DropHolders(item, [&](const Holder& h) { return h.session == session; });
  lease_count_ -= std::exchange(entry->items, {}).size();
  full_recalls_ -= std::exchange(entry->full_recall, 0) != 0;
  entry->until = {};
  for (auto& [number, waiting] : recalls_) {
    auto it = waiting.sessions.find(session);
    if (it != waiting.sessions.end() && it->second.recall != kUntilExpiry) waiting.sessions.erase(it);
  }
}

bool LeaseTable::Grant(uint64_t session, const Item& item, uint8_t parts) {
  auto found = sessions_.find(session);
  if (found == sessions_.end() || found->second.full_recall != 0) return false;
  Entry& entry = found->second;
  auto it = holders_.find(item);
  if (it != holders_.end()) {
    auto mine = std::ranges::find(it->second, session, &Holder::session);
    if (mine != it->second.end() && (mine->parts & parts) == parts) return true;
    if (mutating_.contains(item)) return false;
    if (mine != it->second.end()) {
      mine->parts |= parts;
      return true;
    }
  }
  if (mutating_.contains(item)) return false;
  if (entry.items.size() >= bounds_.items_per_session) return RecallAll(&entry, session), false;
  if (holders_.size() >= bounds_.items || lease_count_ >= bounds_.leases) return Evict(), false;
  ++lease_count_;
  holders_[item].push_back({session, parts});
  entry.items.insert(item);
  return true;
}

void LeaseTable::Release(uint64_t session, const Item& item) {
  DropHolders(item, [&](const Holder& h) { return h.session == session; });
  if (auto entry = sessions_.find(session); entry != sessions_.end())
    lease_count_ -= entry->second.items.erase(item);
}

void LeaseTable::Extend(uint64_t session, SteadyTime until) {
  if (auto it = sessions_.find(session); it != sessions_.end())
    it->second.until = std::max(it->second.until, until);
}

bool LeaseTable::InUseByOthers(uint64_t session, SteadyTime now) const {
  return std::ranges::any_of(sessions_, [&](const auto& entry) {
    return entry.first != session && std::max(entry.second.until, entry.second.dentries_until) > now;
  });
}

uint8_t LeaseTable::HeldParts(uint64_t session, const Item& item) const {
  auto it = holders_.find(item);
  if (it == holders_.end()) return 0;
  auto mine = std::ranges::find(it->second, session, &Holder::session);
  return mine == it->second.end() ? 0 : mine->parts & static_cast<uint8_t>(~kDentry);
}

uint64_t LeaseTable::Recall(uint64_t self, const Parts& parts, SteadyTime now) {
  std::map<uint64_t, Parts> recalled;
  for (const auto& [item, part] : parts) {
    auto it = holders_.find(item);
    if (it == holders_.end()) continue;
    for (Holder& holder : it->second) {
      const auto held = static_cast<uint8_t>(holder.parts & part);
      if (holder.session == self || held == 0) continue;
      recalled[holder.session][item] = held;
      holder.parts &= static_cast<uint8_t>(~held);
      if (holder.parts == 0) lease_count_ -= sessions_[holder.session].items.erase(item);
    }
    DropHolders(item, [](const Holder& h) { return h.parts == 0; });
  }
  PendingRecall waiting;
  // Also wait for the sessions that an overlapping recall still waits for. They get no second message;
  // otherwise two mutations could recall from them in turn forever.
  for (const auto& [other, before] : recalls_) {
    const bool overlaps = std::ranges::any_of(parts, [&](const auto& p) {
      auto it = before.parts.find(p.first);
      return it != before.parts.end() && (it->second & p.second) != 0;
    });
    if (!overlaps) continue;
    for (const auto& [session, blocker] : before.sessions) {
      if (session == self || blocker.until <= now) continue;
      Blocker& longest = waiting.sessions[session];
      if (blocker.recall > longest.recall) longest = blocker;
    }
  }
  const uint64_t number = ++next_recall_;
  for (const auto& [session, session_parts] : recalled) {
    const SteadyTime until = sessions_[session].until;
    if (until > now) waiting.sessions[session] = {.until = until, .recall = number};
    send_recall_(session, until > now ? number : 0, session_parts, false);
  }
  const bool moves = MovesDirectory(parts);
  for (const auto& [session, entry] : sessions_) {
    if (!moves || session == self || entry.dentries_until <= now) continue;
    Blocker& blocker = waiting.sessions[session];
    blocker = {.until = std::max(blocker.until, entry.dentries_until), .recall = kUntilExpiry};
  }
  if (waiting.sessions.empty()) return 0;
  waiting.parts = parts;
  BeginMutation(parts);
  recalls_[number] = std::move(waiting);
  return number;
}

void LeaseTable::BeginMutation(const Parts& parts) {
  for (const auto& [item, part] : parts) ++mutating_[item];
}

void LeaseTable::EndMutation(const Parts& parts) {
  for (const auto& [item, part] : parts) {
    auto it = mutating_.find(item);
    if (it != mutating_.end() && --it->second == 0) mutating_.erase(it);
  }
}

void LeaseTable::AcknowledgeRecall(uint64_t session, uint64_t number, SteadyTime dentries_until) {
  auto entry = sessions_.find(session);
  if (entry != sessions_.end() && entry->second.full_recall != 0 && entry->second.full_recall == number) {
    const SteadyTime until = entry->second.until;
    entry->second.dentries_until = std::max(entry->second.dentries_until, std::min(until, dentries_until));
    WaitForDentryExpiry(session, dentries_until);
    ReleaseAll(&entry->second, session);
    entry->second.until = until;
  } else {
    // The client processes recalls in order, so this acknowledges the earlier ones too.
    for (auto& [recall, waiting] : recalls_) {
      auto it = waiting.sessions.find(session);
      if (it == waiting.sessions.end() || it->second.recall > number) continue;
      if (dentries_until > SteadyTime() && MovesDirectory(waiting.parts)) {
        it->second = {.until = std::min(it->second.until, dentries_until), .recall = kUntilExpiry};
      } else {
        waiting.sessions.erase(it);
      }
    }
  }
  FinishRecalls();
}

void LeaseTable::RemoveSession(uint64_t session) {
  auto it = sessions_.find(session);
  if (it == sessions_.end()) return;
  ReleaseAll(&it->second, session);
  sessions_.erase(it);
  FinishRecalls();
}

void LeaseTable::Tick(SteadyTime now) {
  for (auto& [number, waiting] : recalls_)
    std::erase_if(waiting.sessions, [&](const auto& s) { return s.second.until <= now; });
  FinishRecalls();
}

void LeaseTable::FinishRecalls() {
  for (;;) {
    auto ready = std::ranges::find_if(recalls_, [](const auto& r) { return r.second.sessions.empty(); });
    if (ready == recalls_.end()) return;
    const PendingRecall waiting = std::move(ready->second);
    recalls_.erase(ready);
    EndMutation(waiting.parts);
    waiting.then();
  }
}

}  // namespace curvefs::metaserver
