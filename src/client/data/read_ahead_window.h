// ReadAheadWindow sizes the read-ahead of sequential readers by the bandwidth-delay product of the store.
// See docs/design/data.md.
//
// The delay is the store's shortest reply time, which queueing does not inflate. The bandwidth is estimated
// from completed prefetches. A distant store therefore gets a large window, but a slow link does not.
//
// Thread-safe; concurrent updates may be lost. Does no I/O.
#pragma once

#include <atomic>
#include <cstdint>

#include "common/base/clock.h"

namespace curvefs::data {

class ReadAheadWindow {
 public:
  // The window stays in [min_bytes, max_bytes]. If that range is empty, it is `min_bytes`.
  ReadAheadWindow(uint64_t min_bytes, uint64_t max_bytes) : min_bytes_(min_bytes), max_bytes_(max_bytes) {}

  // Records that a prefetch took `took`, while prefetches of `bytes_in_flight` were running, including
  // itself.
  void RecordPrefetch(uint64_t bytes_in_flight, Duration took);

  // Returns the window for a store that starts to reply after `latency`.
  uint64_t BytesFor(Duration latency) const { return BytesFor(latency, min_bytes_, max_bytes_); }
  uint64_t BytesFor(Duration latency, uint64_t min_bytes, uint64_t max_bytes) const;

 private:
  const uint64_t min_bytes_, max_bytes_;
  // Optimistic at first, so that the connections of the first reader all go through TCP slow start together.
  std::atomic<double> bytes_per_second_{200e6};
};

}  // namespace curvefs::data
