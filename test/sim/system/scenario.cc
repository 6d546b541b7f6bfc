#include "test/sim/system/scenario.h"

#include <sysexits.h>

#include <array>
#include <cstdlib>
#include <set>

#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::sim {
namespace {

[[noreturn]] void RejectOverride(const std::string& name, int64_t value, const std::set<int64_t>& values) {
  fmt::print(stderr, "{}={} is out of range; a seed chooses one of {}\n", name, value,
             fmt::join(values, ", "));
  std::_Exit(EX_USAGE);
}

}  // namespace

Scenario& scenario() {
  static Scenario instance;
  return instance;
}

void Scenario::Seed(uint64_t seed, std::map<std::string, int64_t> overrides) {
  seed_ = seed;
  overrides_ = std::move(overrides);
}

int64_t Scenario::Choose(const std::string& name, std::initializer_list<int64_t> values) {
  const int64_t value = Record(name, values.begin()[Xxh3(name + std::to_string(seed_)) % values.size()]);
  if (value < std::min<int64_t>(std::min(values), 1)) RejectOverride(name, value, values);
  return value;
}

int64_t Scenario::ChooseKind(const std::string& name, std::initializer_list<int64_t> values) {
  const int64_t value = Choose(name, values);
  if (value > std::max(values)) RejectOverride(name, value, values);
  return value;
}

bool Scenario::Enables(const std::string& name, uint64_t runs) {
  return Record(name, runs != 0 && Xxh3(name + std::to_string(seed_)) % runs == 0) != 0;
}

bool Scenario::Injects(const std::string& fault) {
  // A fault that can have no effect would only relax the oracle.
  if ((fault == "mount_no_store" && store() == kDirectory) || (fault == "mount_partition" && standalone()) ||
      (fault.starts_with("mount_") && fault.contains("disk") && !standalone() && !disk_cache()))
    return false;
  if (fault.starts_with("mount_") && !only_mount_fault().empty())
    return Enables(fault, fault == only_mount_fault() ? 1 : 0);
  return Enables(fault, fault == "mount_kill" ? 2 : 3);
}

std::string Scenario::only_mount_fault() {
  constexpr std::array kFaults{"", "mount_kill", "mount_no_store", "mount_fence", "mount_expiry"};
  return kFaults.at(standalone() ? ChooseKind("only_mount_fault", {0, 0, 0, 1, 1, 2})
                                 : ChooseKind("only_mount_fault", {0, 0, 0, 0, 0, 1, 2, 3, 3, 4}));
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
