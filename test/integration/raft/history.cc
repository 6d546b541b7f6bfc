#include "test/integration/raft/history.h"

#include <algorithm>
#include <map>

#include "common/base/format.h"

namespace curvefs::sim {
namespace {

struct Zone {
  uint64_t first_end = Operation::kNever, last_begin = 0;
  const Operation* write = nullptr;
  const Operation* last = nullptr;  // The operation that starts last.
  bool seen = false;                // A read returned the value.
  bool forward() const { return first_end < last_begin; }
  uint64_t low() const { return std::min(first_end, last_begin); }
  uint64_t high() const { return std::max(first_end, last_begin); }
};

std::string Name(const Zone& zone, uint64_t value) {
  std::string text = fmt::format("value {}", value);
  if (zone.write && zone.write->id) text += fmt::format(" (operation {})", zone.write->id);
  return fmt::format("{} from {} to {}", text, zone.low(), zone.high());
}

std::string CheckKey(uint64_t key, std::map<uint64_t, Zone>& zones) {
  std::vector<std::pair<uint64_t, const Zone*>> forward, backward;
  for (auto& [value, zone] : zones) {
    if (!zone.write) return fmt::format("key {}: value {} was read but never written", key, value);
    if (zone.first_end < zone.write->begin)
      return fmt::format("key {}: {} was read before it was written", key, Name(zone, value));
    // A write with an unknown result may never have happened, unless a read returned its value.
    if (!zone.seen && zone.write->end == Operation::kNever) continue;
    (zone.forward() ? forward : backward).emplace_back(value, &zone);
  }
  std::sort(forward.begin(), forward.end(),
            [](const auto& a, const auto& b) { return a.second->low() < b.second->low(); });
  for (size_t i = 1; i < forward.size(); ++i) {
    if (forward[i].second->low() < forward[i - 1].second->high()) {
      return fmt::format("key {}: the register must hold both {} and {}", key,
                         Name(*forward[i - 1].second, forward[i - 1].first),
                         Name(*forward[i].second, forward[i].first));
    }
  }
  for (const auto& [value, zone] : backward) {
    // Only the last forward zone that starts before this zone can contain it.
    auto it = std::upper_bound(forward.begin(), forward.end(), zone->low(),
                               [](uint64_t low, const auto& f) { return low < f.second->low(); });
    if (it == forward.begin()) continue;
    --it;
    if (it->second->low() < zone->low() && zone->high() < it->second->high()) {
      return fmt::format("key {}: {} took effect while the register must hold {}", key, Name(*zone, value),
                         Name(*it->second, it->first));
    }
  }
  return {};
}

}  // namespace

std::string FindViolation(const std::vector<Operation>& history) {
  static const Operation kInitial{.write = true, .begin = 0, .end = 0};
  std::map<uint64_t, std::map<uint64_t, Zone>> keys;
  for (const Operation& op : history) {
    std::map<uint64_t, Zone>& zones = keys[op.key];
    if (zones.empty()) zones[0] = {.first_end = 0, .last_begin = 0, .write = &kInitial, .last = &kInitial};
    Zone& zone = zones[op.value];
    if (op.write) {
      if (zone.write) return fmt::format("value {} was written twice", op.value);
      zone.write = &op;
    } else {
      zone.seen = true;
    }
    zone.first_end = std::min(zone.first_end, op.end);
    if (op.begin >= zone.last_begin) {
      zone.last_begin = op.begin;
      zone.last = &op;
    }
  }
  for (auto& [key, zones] : keys) {
    if (std::string what = CheckKey(key, zones); !what.empty()) return what;
  }
  return {};
}

}  // namespace curvefs::sim
