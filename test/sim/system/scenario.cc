#include "test/sim/system/scenario.h"

#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::sim {

Scenario& scenario() {
  static Scenario instance;
  return instance;
}

void Scenario::Seed(uint64_t seed, std::map<std::string, int64_t> overrides) {
  seed_ = seed;
  overrides_ = std::move(overrides);
}

int64_t Scenario::Choose(const std::string& name, std::initializer_list<int64_t> values) {
  return Record(name, values.begin()[Xxh3(name + std::to_string(seed_)) % values.size()]);
}

bool Scenario::Enables(const std::string& name, uint64_t runs) {
  return Record(name, runs != 0 && Xxh3(name + std::to_string(seed_)) % runs == 0) != 0;
}

int64_t Scenario::Record(const std::string& name, int64_t drawn) {
  const os::IgnoreRaces ignore;
  const auto [choice, first] =
      choices_.try_emplace(name, overrides_.contains(name) ? overrides_[name] : drawn);
  if (first) os::Trace(fmt::format("chooses {}={}", name, choice->second));
  return choice->second;
}

void Scenario::CheckOverrides() const {
  for (const auto& [name, value] : overrides_) {
    if (!choices_.contains(name)) fmt::print(stderr, "warning: this run had no choice named {}\n", name);
  }
}

void Must(const Status& status, std::string_view operation) {
  if (!status.ok()) os::Abort(fmt::format("failed to {}: {}", operation, status));
}

void Eventually(std::string_view operation, Duration limit, const std::function<Status()>& attempt) {
  const os::Time begin = os::Now();
  for (Status status; !(status = attempt()).ok(); os::Sleep(500ms + (os::Now() - begin) / 4)) {
    os::Trace(fmt::format("cannot {} yet: {}", operation, status));
    if (os::Now() - begin > limit) Must(status, operation);
  }
}

}  // namespace curvefs::sim
