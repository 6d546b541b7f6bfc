// Measures the requests to a data store, and remembers whether it is failing.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <memory>
#include <string>

#include "common/base/metrics.h"
#include "common/base/mutex.h"
#include "store/object_store.h"

namespace curvefs::store {

// Thread-safe.
class StoreMeter {
 public:
  enum Kind { kPut, kGet, kDelete, kKinds };
  static constexpr const char* kKindNames[kKinds] = {"put", "get", "delete"};
  struct Totals {
    TimeHistogram latency;  // Includes the store's own retries.
    std::atomic<uint64_t> bytes{0}, errors{0};
  };

  // Bracket a request. A missing object and a cancellation do not count as errors.
  SteadyTime Begin();
  void End(Kind kind, SteadyTime began, const Status& result, uint64_t bytes);
  // Adds a request to the totals only. That suits a read from an imported bucket, which says nothing about
  // the health of the data store.
  void Count(Kind kind, Duration took, const Status& result, uint64_t bytes);
  void EndSync(const Status& result);  // A sync is not counted, but its failure is that of a put.

  const Totals& totals(Kind kind) const { return totals_[kind]; }
  // Describes an error of the last five minutes that no success of the same kind has followed, or requests
  // that make no progress. Otherwise returns an empty string.
  std::string CurrentProblem() const;

 private:
  SteadyTime EndAny();
  void RecordError(Kind kind, const Status& error, SteadyTime now);

  std::array<Totals, kKinds> totals_;
  std::atomic<uint32_t> in_flight_{0};
  std::atomic<SteadyTime> progress_at_{};
  std::array<std::atomic<SteadyTime>, kKinds> failed_at_{};  // Zero after a success.
  mutable Mutex mu_;                                         // A leaf lock.
  std::array<std::string, kKinds> errors_ CURVEFS_GUARDED_BY(mu_);
};

// Returns a store that forwards to `store`. `meter` must outlive it.
std::unique_ptr<ObjectStore> MakeMeteredStore(std::unique_ptr<ObjectStore> store, StoreMeter& meter);

}  // namespace curvefs::store
