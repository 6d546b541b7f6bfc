#include "test/integration/mds/history.h"

#include <algorithm>
#include <map>
#include <optional>
#include <set>

namespace curvefs::test {
namespace {

bool WrittenByLeader(const Effect& effect, int64_t highest_epoch) {
  return effect.epoch == effect.leader_epoch && effect.epoch >= highest_epoch;
}

}  // namespace

size_t CountNonLeaderWrites(const std::vector<Effect>& effects) {
  size_t count = 0;
  int64_t highest = 0;
  for (const Effect& effect : effects) {
    if (!WrittenByLeader(effect, highest)) ++count;
    highest = std::max(highest, effect.epoch);
  }
  return count;
}

std::vector<std::string> FindViolations(const std::vector<Effect>& effects,
                                        const std::vector<Attempt>& attempts) {
  std::vector<std::string> faults;
  std::map<std::string, const Effect*> made;
  int64_t highest = 0;
  for (const Effect& effect : effects) {
    const std::string what = "revision " + std::to_string(effect.revision) + " (" + effect.name + ")";
    if (!WrittenByLeader(effect, highest)) {
      faults.push_back(what + " was written in epoch " + std::to_string(effect.epoch) +
                       ", but the leader was " + (effect.leader_epoch == 0 ? "(none)" : effect.leader) +
                       " in epoch " + std::to_string(effect.leader_epoch) +
                       " and the highest epoch written before was " + std::to_string(highest));
    }
    highest = std::max(highest, effect.epoch);
    if (!made.emplace(effect.name, &effect).second) faults.push_back(what + " was written twice");
  }
  for (const Attempt& attempt : attempts) {
    const auto at = made.find(attempt.name);
    const std::string what = attempt.name + " sent to " + attempt.mds;
    if (at == made.end()) {
      if (attempt.outcome == Attempt::Outcome::kAcknowledged)
        faults.push_back(what + " was acknowledged, but is not in etcd");
      continue;
    }
    if (attempt.outcome == Attempt::Outcome::kRefused)
      faults.push_back(what + " was rejected, but is in etcd");
    if (at->second->leader != attempt.mds)
      faults.push_back(what + " was written while " + at->second->leader + " was the leader");
  }
  return faults;
}

Availability MeasureAvailability(std::vector<ReadResult> reads) {
  std::ranges::sort(reads, {}, &ReadResult::end);
  struct Run {
    size_t mds;
    SteadyTime begin, end;
  };
  std::vector<Run> runs;
  std::map<size_t, size_t> open;  // For each MDS that is serving, the index of its current run.
  Availability availability;
  std::optional<SteadyTime> last;
  std::optional<size_t> who;
  for (const ReadResult& read : reads) {
    if (!read.served) {
      open.erase(read.mds);
      continue;
    }
    const auto [at, is_new] = open.emplace(read.mds, runs.size());
    if (is_new) runs.push_back({read.mds, read.begin, read.end});
    runs[at->second].end = read.end;
    if (last) availability.longest_outage = std::max(availability.longest_outage, read.end - *last);
    last = read.end;
    if (who && *who != read.mds) ++availability.changes;
    who = read.mds;
  }
  for (size_t i = 0; i < runs.size(); ++i) {
    for (size_t j = i + 1; j < runs.size(); ++j) {
      if (runs[i].mds == runs[j].mds) continue;
      const Duration both = std::min(runs[i].end, runs[j].end) - std::max(runs[i].begin, runs[j].begin);
      if (both > Duration::zero()) availability.overlap += both;
    }
  }
  return availability;
}

}  // namespace curvefs::test
