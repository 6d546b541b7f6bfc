#include "common/base/metrics.h"

#include <prometheus/counter.h>
#include <prometheus/gauge.h>
#include <prometheus/histogram.h>
#include <prometheus/registry.h>
#include <prometheus/text_serializer.h>

#include <algorithm>
#include <map>
#include <variant>
#include <vector>

#include "common/base/status.h"

namespace curvefs {
namespace {

std::map<std::string, std::string> LabelMap(const MetricsPage::Labels& labels) {
  std::map<std::string, std::string> map;
  for (const auto& [name, value] : labels) map.emplace(name, value);
  return map;
}

}  // namespace

void TimeHistogram::Record(Duration took) {
  const auto ns = static_cast<uint64_t>(std::max<int64_t>(took.count(), 0));
  const auto bucket = std::ranges::lower_bound(kBounds, (ns + 999) / 1000) - kBounds.begin();
  buckets_[static_cast<size_t>(bucket)].fetch_add(1, std::memory_order_relaxed);
  sum_ns_.fetch_add(ns, std::memory_order_relaxed);
}

uint64_t TimeHistogram::count() const {
  uint64_t count = 0;
  for (const auto& bucket : buckets_) count += bucket.load(std::memory_order_relaxed);
  return count;
}

struct MetricsPage::Rep {
  prometheus::Registry registry;
  // The metric that was begun last. The others are null.
  prometheus::Family<prometheus::Counter>* counter = nullptr;
  prometheus::Family<prometheus::Gauge>* gauge = nullptr;
  prometheus::Family<prometheus::Histogram>* histogram = nullptr;
};

MetricsPage::MetricsPage() : rep_(std::make_unique<Rep>()) {}
MetricsPage::~MetricsPage() = default;

void MetricsPage::Begin(std::string_view name, std::string_view type, std::string_view help) {
  const auto family = [&](auto builder) {
    return &builder.Name(std::string(name)).Help(std::string(help)).Register(rep_->registry);
  };
  rep_->counter = type == "counter" ? family(prometheus::BuildCounter()) : nullptr;
  rep_->gauge = type == "gauge" ? family(prometheus::BuildGauge()) : nullptr;
  rep_->histogram = type == "histogram" ? family(prometheus::BuildHistogram()) : nullptr;
}

void MetricsPage::Sample(const Labels& labels, double value) {
  if (rep_->counter != nullptr) return rep_->counter->Add(LabelMap(labels)).Increment(value);
  CURVEFS_CHECK(rep_->gauge != nullptr);
  prometheus::Gauge& gauge = rep_->gauge->Add(LabelMap(labels));
  gauge.Set(gauge.Value() + value);
}

void MetricsPage::Sample(const Labels& labels, const TimeHistogram& histogram) {
  CURVEFS_CHECK(rep_->histogram != nullptr);
  std::vector<double> bounds, counts;
  for (const uint64_t us : TimeHistogram::kBounds) bounds.push_back(static_cast<double>(us) / 1e6);
  for (size_t i = 0; i <= bounds.size(); ++i) counts.push_back(static_cast<double>(histogram.in_bucket(i)));
  rep_->histogram->Add(LabelMap(labels), bounds)
      .ObserveMultiple(counts, std::chrono::duration<double>(histogram.sum()).count());
}

std::string MetricsPage::text() const {
  return prometheus::TextSerializer().Serialize(rep_->registry.Collect());
}

}  // namespace curvefs
