#include "server/metaserver/replica/read_views.h"

#include <algorithm>
#include <string>
#include <utility>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "meta/model/keys.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kOverheadPerKey = 250;  // The approximate memory overhead of a saved key, in bytes.

}  // namespace

void ReadViews::Start(uint64_t first) {
  Clear();
  next_ = first;
}

void ReadViews::Clear() {
  pins_.clear();
  ResumeIfUnpaused();
}

Result<uint64_t> ReadViews::Pause(PinOwner owner, Duration time, SteadyTime now, uint64_t salt) {
  const auto used = std::ranges::count(pins_, owner.fs, [](const auto& pin) { return pin.second.owner.fs; });
  if (static_cast<size_t>(used) >= kMaxPins)
    return Fail(Code::kBusy, fmt::format("the copyset already serves {} full scans of this file system, such "
                                         "as fsck, gc or dump; retry when "
                                         "one has finished",
                                         kMaxPins));
  if (!paused_) paused_since_ = now;
  uint64_t id = 0;
  while (id == 0 || pins_.contains(id)) id = salt + next_++;
  pins_[id] = {.owner = owner,
               .pauses = true,
               .created = now,
               .pause_until = std::min(now + time, paused_since_ + kMaxPause),
               .idle_until = now + kIdleTimeout,
               .before = nullptr};
  paused_ = true;
  return id;
}

void ReadViews::Capture(uint64_t id) {
  if (auto pin = pins_.find(id); pin != pins_.end())
    pin->second.before = std::make_unique<kv::Overlay>(state_);
}

ReadViews::Pin* ReadViews::FindPin(uint64_t id, PinOwner owner) {
  auto pin = pins_.find(id);
  return pin == pins_.end() || pin->second.owner != owner ? nullptr : &pin->second;
}

Status ReadViews::Resume(uint64_t id, PinOwner owner) {
  Pin* pin = FindPin(id, owner);
  if (pin == nullptr) return Code::kNotFound;
  if (!std::exchange(pin->pauses, false)) return Code::kStale;
  ResumeIfUnpaused();
  return {};
}

const kv::View* ReadViews::Find(uint64_t id, PinOwner owner, SteadyTime now) {
  Pin* pin = FindPin(id, owner);
  if (pin == nullptr) return nullptr;
  pin->idle_until = now + kIdleTimeout;
  return pin->before.get();
}

void ReadViews::Drop(uint64_t id, PinOwner owner) {
  if (FindPin(id, owner) == nullptr) return;
  pins_.erase(id);
  ResumeIfUnpaused();
}

Duration ReadViews::AgeOfOldestPin(FsId fs, SteadyTime now) const {
  SteadyTime oldest = now;
  for (const auto& [id, pin] : pins_) {
    if (pin.owner.fs == fs) oldest = std::min(oldest, pin.created);
  }
  return now - oldest;
}

// A resumed callback may start a new pause.
void ReadViews::ResumeIfUnpaused() {
  paused_ = std::ranges::any_of(pins_, [](const auto& pin) { return pin.second.pauses; });
  if (paused_) return;
  for (auto& then : std::exchange(waiting_, {})) then();
}

void ReadViews::SaveOldValue(Pin* pin, std::string_view key) const {
  if (pin->changed.contains(key)) return;  // Only the first old value matters.
  pin->changed.emplace(key);
  std::string value;
  const Status s = state_.Get(key, &value);
  if (s.ok()) {
    pin->before->Set(key, value);
  } else {
    pin->before->Del(key);
  }
  pin->saved_bytes += kOverheadPerKey + 2 * key.size() + value.size();
  // A value that cannot be read must not appear to be absent.
  const bool read_failed = !s.ok() && s.code() != Code::kNotFound;
  if (!read_failed && pin->saved_bytes <= max_saved_bytes_ / pins_.size()) return;
  pin->before.reset();  // The reader gets an error and starts over.
  pin->changed.clear();
}

void ReadViews::BeforeApply(std::string_view encoded) {
  for (auto& [id, pin] : pins_) {
    kv::WriteBatch::ForEachTrusted(encoded, [&](kv::RecordType, std::string_view key, std::string_view) {
      if (pin.before && key.size() >= meta::kKeyHeader && GetBe(key.data(), 4) == pin.owner.fs.value)
        SaveOldValue(&pin, key);
    });
  }
}

void ReadViews::Tick(SteadyTime now) {
  for (auto& [id, pin] : pins_) pin.pauses = pin.pauses && now < pin.pause_until;
  std::erase_if(pins_, [&](const auto& pin) { return now >= pin.second.idle_until; });
  if (paused_) ResumeIfUnpaused();
}

}  // namespace curvefs::metaserver
