#include "metaserver/replica/read_views.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/bytes.h"
#include "meta/keys.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kPerKey = 250;  // what a key that is kept costs beside its bytes

}  // namespace

void ReadViews::Start(uint64_t first) {
  Clear();
  next_ = first;
}

void ReadViews::Clear() {
  pins_.clear();
  Release();
}

Result<uint64_t> ReadViews::Hold(PinOwner owner, Duration time, SteadyTime now, uint64_t salt) {
  if (pins_.size() >= kMaxPins)
    return Fail(Code::kBusy, "the state is being read by " + std::to_string(kMaxPins) +
                                 " others; try again when some have ended");
  if (!holding_) held_since_ = now;
  uint64_t id = 0;
  while (id == 0 || pins_.contains(id)) id = salt + next_++;
  pins_[id] = {.owner = owner,
               .holds = true,
               .hold_until = std::min(now + time, held_since_ + kLongestHold),
               .idle_until = now + kIdle,
               .before = nullptr};
  holding_ = true;
  return id;
}

void ReadViews::Take(uint64_t id) {
  if (auto pin = pins_.find(id); pin != pins_.end())
    pin->second.before = std::make_unique<kv::Overlay>(state_);
}

ReadViews::Pin* ReadViews::Of(uint64_t id, PinOwner owner) {
  auto pin = pins_.find(id);
  return pin == pins_.end() || pin->second.owner != owner ? nullptr : &pin->second;
}

Status ReadViews::Resume(uint64_t id, PinOwner owner) {
  Pin* pin = Of(id, owner);
  if (pin == nullptr) return Code::kNotFound;
  if (!std::exchange(pin->holds, false)) return Code::kStale;
  Release();
  return {};
}

const kv::View* ReadViews::Find(uint64_t id, PinOwner owner, SteadyTime now) {
  Pin* pin = Of(id, owner);
  if (pin == nullptr) return nullptr;
  pin->idle_until = now + kIdle;
  return pin->before.get();
}

void ReadViews::Drop(uint64_t id, PinOwner owner) {
  if (Of(id, owner) == nullptr) return;
  pins_.erase(id);
  Release();
}

// What waited goes on once nobody holds it. It may be held anew while it does.
void ReadViews::Release() {
  holding_ = std::ranges::any_of(pins_, [](const auto& pin) { return pin.second.holds; });
  if (holding_) return;
  for (auto& then : std::exchange(waiting_, {})) then();
}

void ReadViews::Keep(Pin* pin, std::string_view key) const {
  if (pin->changed.contains(key)) return;  // it is as it was at the first change
  pin->changed.emplace(key);
  std::string value;
  const Status s = state_.Get(key, &value);
  if (s.ok()) {
    pin->before->Set(key, value);
  } else {
    pin->before->Del(key);
  }
  pin->kept += kPerKey + 2 * key.size() + value.size();
  // A value that cannot be read must not be taken for one that is not there.
  const bool unread = !s.ok() && s.code() != Code::kNotFound;
  if (!unread && pin->kept <= max_kept_ / pins_.size()) return;
  pin->before.reset();  // its reader is told, and begins anew
  pin->changed.clear();
}

void ReadViews::Before(std::string_view encoded) {
  for (auto& [id, pin] : pins_) {
    kv::WriteBatch::ForEachTrusted(encoded, [&](kv::RecordType, std::string_view key, std::string_view) {
      if (pin.before && key.size() >= meta::kKeyHeader && GetBe(key.data(), 4) == pin.owner.fs.value)
        Keep(&pin, key);
    });
  }
}

void ReadViews::Tick(SteadyTime now) {
  for (auto& [id, pin] : pins_) pin.holds = pin.holds && now < pin.hold_until;
  std::erase_if(pins_, [&](const auto& pin) { return now >= pin.second.idle_until; });
  if (holding_) Release();
}

}  // namespace curvefs::metaserver
