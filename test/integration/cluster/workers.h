// A self-checking workload. Each worker runs sequential operations in its own directory, so every reply is
// predictable, and a lost or duplicated mutation shows up as a wrong reply. The workers also read and write
// shared registers, whose history must be linearizable, and allocate object ids, which must be unique and
// contiguous.
#pragma once

#include <map>
#include <memory>
#include <random>
#include <set>
#include <string>
#include <vector>

#include "test/integration/cluster/cluster.h"
#include "test/integration/raft/history.h"

namespace curvefs::cluster {

class Workers {
 public:
  // With `careless`, mutations are retried without their request ids. This tests the checks themselves.
  Workers(Cluster& cluster, size_t copysets, size_t workers, uint64_t seed, bool omit_request_ids = false);
  ~Workers();

  Status Prepare();  // Creates the directories and registers.
  void Begin();
  // Stops issuing operations. Returns true if those in flight complete within `limit`.
  bool End(Duration limit);

  // These describe the first violation, or return an empty string. Call CheckHistory only after End.
  const std::string& first_violation() const { return violation_; }
  std::string CheckHistory() const;
  // Checks that the object ids of each copyset have no gaps. Allocates one more id in each.
  std::string CheckObjectIds();
  uint64_t done() const { return done_; }
  const std::vector<sim::Operation>& history(uint64_t copyset) const { return histories_.at(copyset); }

 private:
  struct Worker;
  static constexpr uint64_t kRegisters = 4;  // Per copyset.

  void Step(Worker& w);
  template <typename Response, typename Request>
  void Mutate(Worker& w, const char* name, Request request, std::function<void(const Response&)> then);
  template <typename Response, typename Request>
  void Read(Worker& w, const char* name, Request request, std::function<void(const Response&)> then);
  void Expect(const Worker& w, const char* what, const std::string& name, Code got, Code wanted);
  void RecordViolation(const std::string& what);
  uint64_t Now() const;

  Cluster& cluster_;
  const size_t copysets_;
  const bool omit_request_ids_;
  bool stop_ = false;
  size_t running_ = 0;
  uint64_t done_ = 0, next_value_ = 0, next_operation_ = 0;
  std::string violation_;
  std::vector<std::unique_ptr<Worker>> workers_;
  std::map<uint64_t, std::vector<uint64_t>> registers_;  // The inodes of the registers, by copyset.
  std::map<uint64_t, std::vector<sim::Operation>> histories_;
  std::map<uint64_t, std::set<uint64_t>> chunks_;
};

}  // namespace curvefs::cluster
