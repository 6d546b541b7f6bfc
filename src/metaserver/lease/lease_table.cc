#include "metaserver/lease/lease_table.h"

#include <algorithm>
#include <utility>

namespace curvefs::metaserver {
namespace {

constexpr uint64_t kNeverDropped = ~uint64_t{0};  // its time must pass

bool Moves(const LeaseTable::Parts& parts) {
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
  holdings_ = dropping_all_ = 0;
  changing_.clear();
  for (auto& [number, waiting] : std::exchange(recalls_, {})) waiting.then();
}

uint64_t LeaseTable::Hear(uint64_t session, uint64_t connection) {
  Entry& entry = sessions_[session];
  if (connection < entry.connection) return 0;
  if (connection > entry.connection) {
    entry.places_until = std::max(entry.places_until, entry.until);
    AwaitPlaces(session, entry.until);
    ReleaseAll(&entry, session);
    entry.connection = connection;
    entry.epoch = next_epoch_++;
  }
  return entry.epoch;
}

// Whatever it says, its kernel finds what is being moved until then.
void LeaseTable::AwaitPlaces(uint64_t session, SteadyTime until) {
  for (auto& [number, waiting] : recalls_) {
    auto it = waiting.sessions.find(session);
    if (it != waiting.sessions.end() && Moves(waiting.parts))
      it->second = {.until = std::min(it->second.until, until), .told = kNeverDropped};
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
  entry->dropping_all = ++next_recall_;
  ++dropping_all_;
  tell_(session, entry->dropping_all, {}, true);
}

// For an eighth of what is held; it is there when they have answered, or ended.
void LeaseTable::MakeRoom() {
  if (dropping_all_ > 0) return;
  std::vector<std::pair<SteadyTime, uint64_t>> by_age;
  for (const auto& [session, entry] : sessions_) {
    if (!entry.items.empty()) by_age.emplace_back(entry.until, session);
  }
  std::ranges::sort(by_age);
  for (size_t going = 0; const auto& [until, session] : by_age) {
    Entry& entry = sessions_[session];
    RecallAll(&entry, session);
    going += entry.items.size();
    if (going > holdings_ / 8) return;
  }
}

// The client has nothing any more of what it held.
void LeaseTable::ReleaseAll(Entry* entry, uint64_t session) {
  for (const Item& item : entry->items)
    DropHolders(item, [&](const Holder& h) { return h.session == session; });
  holdings_ -= std::exchange(entry->items, {}).size();
  dropping_all_ -= std::exchange(entry->dropping_all, 0) != 0;
  entry->until = {};
  for (auto& [number, waiting] : recalls_) {
    auto it = waiting.sessions.find(session);
    if (it != waiting.sessions.end() && it->second.told != kNeverDropped) waiting.sessions.erase(it);
  }
}

bool LeaseTable::Changing(const Item& item, uint64_t session, bool knows_own) const {
  auto it = changing_.find(item);
  if (it == changing_.end()) return false;
  const Changes& c = it->second;
  return !knows_own || c.early != c.all || c.early_of != session;
}

bool LeaseTable::Hold(uint64_t session, const Item& item, uint8_t parts, bool knows_own) {
  auto found = sessions_.find(session);
  if (found == sessions_.end() || found->second.dropping_all != 0) return false;
  Entry& entry = found->second;
  auto it = holders_.find(item);
  if (it != holders_.end()) {
    auto mine = std::ranges::find(it->second, session, &Holder::session);
    if (mine != it->second.end() && (mine->parts & parts) == parts) return true;
    if (Changing(item, session, knows_own)) return false;
    if (mine != it->second.end()) {
      mine->parts |= parts;
      return true;
    }
  }
  if (Changing(item, session, knows_own)) return false;
  if (entry.items.size() >= bounds_.of_session) return RecallAll(&entry, session), false;
  if (holders_.size() >= bounds_.of_all || holdings_ >= bounds_.holdings) return MakeRoom(), false;
  ++holdings_;
  holders_[item].push_back({session, parts});
  entry.items.insert(item);
  return true;
}

void LeaseTable::Release(uint64_t session, const Item& item) {
  DropHolders(item, [&](const Holder& h) { return h.session == session; });
  if (auto entry = sessions_.find(session); entry != sessions_.end())
    holdings_ -= entry->second.items.erase(item);
}

void LeaseTable::Extend(uint64_t session, SteadyTime until) {
  if (auto it = sessions_.find(session); it != sessions_.end())
    it->second.until = std::max(it->second.until, until);
}

bool LeaseTable::ReliedOnBesides(uint64_t session, SteadyTime now) const {
  return std::ranges::any_of(sessions_, [&](const auto& entry) {
    return entry.first != session && std::max(entry.second.until, entry.second.places_until) > now;
  });
}

uint8_t LeaseTable::Held(uint64_t session, const Item& item) const {
  auto it = holders_.find(item);
  if (it == holders_.end()) return 0;
  auto mine = std::ranges::find(it->second, session, &Holder::session);
  return mine == it->second.end() ? 0 : mine->parts & static_cast<uint8_t>(~kDentry);
}

uint64_t LeaseTable::Recall(uint64_t self, const Parts& parts, SteadyTime now) {
  std::map<uint64_t, Parts> told;
  for (const auto& [item, part] : parts) {
    auto it = holders_.find(item);
    if (it == holders_.end()) continue;
    for (Holder& holder : it->second) {
      const auto held = static_cast<uint8_t>(holder.parts & part);
      if (holder.session == self || held == 0) continue;
      told[holder.session][item] = held;
      holder.parts &= static_cast<uint8_t>(~held);
      if (holder.parts == 0) holdings_ -= sessions_[holder.session].items.erase(item);
    }
    DropHolders(item, [](const Holder& h) { return h.parts == 0; });
  }
  Waiting waiting;
  // Whoever was told of a part before, and relies on it still, is waited for, too. It is not told again: two
  // changes would have it told by turns, and never be done.
  for (const auto& [other, before] : recalls_) {
    const bool meets = std::ranges::any_of(parts, [&](const auto& p) {
      auto it = before.parts.find(p.first);
      return it != before.parts.end() && (it->second & p.second) != 0;
    });
    if (!meets) continue;
    for (const auto& [session, relying] : before.sessions) {
      if (session == self || relying.until <= now) continue;
      Relying& longest = waiting.sessions[session];
      if (relying.told > longest.told) longest = relying;
    }
  }
  const uint64_t number = ++next_recall_;
  for (const auto& [session, gone] : told) {
    const SteadyTime until = sessions_[session].until;
    if (until > now) waiting.sessions[session] = {.until = until, .told = number};
    tell_(session, until > now ? number : 0, gone, false);
  }
  const bool moves = Moves(parts);
  for (const auto& [session, entry] : sessions_) {
    if (!moves || session == self || entry.places_until <= now) continue;
    Relying& relying = waiting.sessions[session];
    relying = {.until = std::max(relying.until, entry.places_until), .told = kNeverDropped};
  }
  if (waiting.sessions.empty()) return 0;
  waiting.parts = parts;
  Begin(parts);
  recalls_[number] = std::move(waiting);
  return number;
}

void LeaseTable::Begin(const Parts& parts, uint64_t early) {
  for (const auto& [item, part] : parts) {
    Changes& c = changing_[item];
    ++c.all;
    if (early == 0) continue;
    ++c.early;
    c.early_of = early;
  }
}

void LeaseTable::End(const Parts& parts, uint64_t early) {
  for (const auto& [item, part] : parts) {
    auto it = changing_.find(item);
    if (it == changing_.end()) continue;
    if (early != 0 && it->second.early > 0) --it->second.early;
    if (--it->second.all == 0) changing_.erase(it);
  }
}

void LeaseTable::Dropped(uint64_t session, uint64_t number, SteadyTime places) {
  auto entry = sessions_.find(session);
  if (entry != sessions_.end() && entry->second.dropping_all != 0 && entry->second.dropping_all == number) {
    const SteadyTime until = entry->second.until;
    entry->second.places_until = std::max(entry->second.places_until, std::min(until, places));
    AwaitPlaces(session, places);
    ReleaseAll(&entry->second, session);
    entry->second.until = until;
  } else {
    // What it was told before it has dropped, too: it hears of one after the other.
    for (auto& [recall, waiting] : recalls_) {
      auto it = waiting.sessions.find(session);
      if (it == waiting.sessions.end() || it->second.told > number) continue;
      if (places > SteadyTime() && Moves(waiting.parts)) {
        it->second = {.until = std::min(it->second.until, places), .told = kNeverDropped};
      } else {
        waiting.sessions.erase(it);
      }
    }
  }
  RunReady();
}

void LeaseTable::Ended(uint64_t session) {
  auto it = sessions_.find(session);
  if (it == sessions_.end()) return;
  ReleaseAll(&it->second, session);
  sessions_.erase(it);
  RunReady();
}

void LeaseTable::Tick(SteadyTime now) {
  for (auto& [number, waiting] : recalls_)
    std::erase_if(waiting.sessions, [&](const auto& s) { return s.second.until <= now; });
  RunReady();
}

void LeaseTable::RunReady() {
  for (;;) {
    auto ready = std::ranges::find_if(recalls_, [](const auto& r) { return r.second.sessions.empty(); });
    if (ready == recalls_.end()) return;
    const Waiting waiting = std::move(ready->second);
    recalls_.erase(ready);
    End(waiting.parts);
    waiting.then();
  }
}

}  // namespace curvefs::metaserver
