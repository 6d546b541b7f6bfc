// Evaluates the health of a cluster as a list of named checks. docs/monitoring.md describes them. All
// functions are pure.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "tools/admin/report.h"

namespace curvefs::admin {

enum class Severity {
  kOk,
  kNotice,   // Worth knowing, but the cluster is healthy.
  kUnknown,  // The check lacks evidence. This counts like a warning.
  kWarning,  // The cluster works, but needs attention.
  kError,    // Requests fail or return wrong results.
};
const char* SeverityName(Severity severity);

struct Finding {
  Severity severity = Severity::kWarning;
  std::string object;  // What is affected, such as "copyset 7".
  std::string cause;
  std::string action;  // The next step for the operator.
};

struct HealthCheck {
  // Adds a finding after those that are at least as severe.
  void Add(Severity level, std::string object, std::string cause, std::string action);
  Severity severity() const;  // That of the worst finding.
  // Returns the evidence, after the number of findings that need attention if there are any. The evidence
  // alone may describe only the part that works.
  std::string Summary() const;

  std::string name;
  std::string evidence;           // What was verified. Empty if the check could not run.
  std::vector<Finding> findings;  // The most severe first.
};

struct Health {
  enum Level {
    kHealthy,
    kDegraded,  // The worst check has a warning or lacks evidence.
    kBroken,    // A check has an error.
  };
  Level level = kHealthy;
  std::vector<HealthCheck> checks;  // Always the same names, in the same order.
  uint32_t copysets_with_leader = 0;
  uint32_t copysets_fully_replicated = 0;  // At least three voters, all of which follow the leader.
};
const char* LevelName(Health::Level level);
Health::Level LevelOf(const std::vector<HealthCheck>& checks);  // `checks` must not be empty.

// Returns the path of a directory, given its file system and inode, or an empty string if that is unknown.
using DirectoryNamer = std::function<std::string(uint32_t fs, uint64_t inode)>;
// `report` must have been collected with verification. `name_directory` may be null.
Health EvaluateHealth(const ClusterReport& report, const DirectoryNamer& name_directory = nullptr);

struct StopVerdict {
  std::vector<std::string> servers;    // The servers that the names refer to.
  std::vector<std::string> obstacles;  // Empty if all of them can be stopped together.
};
// Determines whether every copyset, the MDS and etcd would keep working without the named servers. A name is
// the id or the address of a metaserver, the address of an MDS or an etcd member, or the name of a machine.
// Returns kNotFound for another name.
Result<StopVerdict> EvaluateStop(const ClusterReport& report, const std::vector<std::string>& names);

}  // namespace curvefs::admin
