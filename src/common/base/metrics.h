// Latency histograms, and the registry from which every process serves its Prometheus metrics.
//
// Components count with plain atomics, because the library's metric types take a lock on every update. A
// scrape copies those values into a MetricsPage.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <initializer_list>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "common/base/clock.h"

namespace curvefs {

// A latency histogram. Thread-safe, and cheap enough to record every operation.
class TimeHistogram {
 public:
  // Inclusive upper bounds of the buckets, in microseconds. A final bucket counts longer durations.
  static constexpr std::array<uint64_t, 19> kBounds = {
      10,     20,     50,      100,     200,     500,       1'000,     2'000,     5'000,     10'000,
      20'000, 50'000, 100'000, 200'000, 500'000, 1'000'000, 2'000'000, 5'000'000, 10'000'000};

  void Record(Duration took);
  uint64_t count() const;
  Duration sum() const { return Duration(static_cast<int64_t>(sum_ns_.load(std::memory_order_relaxed))); }
  uint64_t in_bucket(size_t i) const { return buckets_[i].load(std::memory_order_relaxed); }

 private:
  std::array<std::atomic<uint64_t>, kBounds.size() + 1> buckets_{};
  std::atomic<uint64_t> sum_ns_{0};
};

// A prometheus-cpp registry for one scrape. Samples with the same labels add up. Not thread-safe.
class MetricsPage {
 public:
  using Labels = std::initializer_list<std::pair<std::string_view, std::string>>;

  MetricsPage();
  ~MetricsPage();

  // Starts a metric. `type` is "counter" or "gauge". Follow it with one Sample call per set of labels.
  void Begin(std::string_view name, std::string_view type, std::string_view help);
  void Sample(const Labels& labels, uint64_t value) { Sample(labels, static_cast<double>(value)); }
  void Sample(const Labels& labels, double value);
  // Starts a histogram metric. Follow it with one Sample call per set of labels.
  void BeginHistogram(std::string_view name, std::string_view help) { Begin(name, "histogram", help); }
  void Sample(const Labels& labels, const TimeHistogram& histogram);

  // Adds a metric that has a single sample and no labels.
  void Add(std::string_view name, std::string_view type, std::string_view help, uint64_t value) {
    Begin(name, type, help);
    Sample({}, value);
  }

  // Returns the page in the text format. A metric without samples is omitted.
  std::string text() const;

 private:
  struct Rep;
  const std::unique_ptr<Rep> rep_;
};

}  // namespace curvefs
