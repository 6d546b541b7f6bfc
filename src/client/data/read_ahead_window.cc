#include "client/data/read_ahead_window.h"

#include <algorithm>

namespace curvefs::data {
namespace {

// A new connection needs about 12 round trips for one object. The window covers more than that, so that it
// keeps growing until the link or the reader is the limit.
constexpr double kRoundTripsPerWindow = 16;
constexpr double kSampleWeight = 1.0 / 16;

}  // namespace

void ReadAheadWindow::RecordPrefetch(uint64_t bytes_in_flight, Duration took) {
  if (took <= Duration()) return;
  // By Little's law.
  const double sample = static_cast<double>(bytes_in_flight) / std::chrono::duration<double>(took).count();
  const double before = bytes_per_second_.load(std::memory_order_relaxed);
  // A hit in the disk cache says nothing about the link, so one sample has a bounded effect.
  bytes_per_second_.store(before + kSampleWeight * (std::min(sample, 2 * before) - before),
                          std::memory_order_relaxed);
}

uint64_t ReadAheadWindow::BytesFor(Duration latency, uint64_t min_bytes, uint64_t max_bytes) const {
  const double product = bytes_per_second_.load(std::memory_order_relaxed) *
                         std::chrono::duration<double>(latency).count() * kRoundTripsPerWindow;
  return std::max(min_bytes, static_cast<uint64_t>(std::min(product, static_cast<double>(max_bytes))));
}

}  // namespace curvefs::data
