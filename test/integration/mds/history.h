// Checks a recorded history of MDS failovers: that only the leader wrote to etcd, that every reply to a write
// was truthful, and how long reads were unavailable. The functions are pure.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "common/base/clock.h"

namespace curvefs::test {

// A write that was found in etcd.
struct Effect {
  int64_t revision = 0;      // The etcd revision of the write.
  std::string name;          // The name of the created object, unique to one attempt.
  int64_t epoch = 0;         // The writer's leadership epoch, from the serial key that it wrote.
  int64_t leader_epoch = 0;  // The epoch of the elected leader just before the write; 0 if none.
  std::string leader;        // The name of that leader.
};

// A write request that a client sent.
struct Attempt {
  // kRefused means that the MDS replied that the request had no effect.
  enum class Outcome { kAcknowledged, kRefused, kUnknown };

  std::string mds;  // The election name of the MDS that received it.
  std::string name;
  Outcome outcome;
};

// Returns the number of effects that were not written by the leader at the time. `effects` must be sorted by
// revision.
size_t CountNonLeaderWrites(const std::vector<Effect>& effects);

// Returns one message for each violation. `effects` must be sorted by revision.
std::vector<std::string> FindViolations(const std::vector<Effect>& effects,
                                        const std::vector<Attempt>& attempts);

// The result of one read. `served` is false if the MDS rejected it or did not reply.
struct ReadResult {
  size_t mds = 0;
  SteadyTime begin, end;
  bool served = false;
};

struct Availability {
  Duration longest_outage{};  // The longest time between two served reads.
  // The total time in which two MDS were serving. An MDS is serving from the first to the last read of an
  // unbroken run of served reads.
  Duration overlap{};
  size_t changes = 0;  // The number of times that the serving MDS changed.
};
Availability MeasureAvailability(std::vector<ReadResult> reads);

}  // namespace curvefs::test
