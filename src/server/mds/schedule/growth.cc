#include "server/mds/schedule/growth.h"

#include <algorithm>

namespace curvefs::mds {
namespace {

constexpr double kBusyLoad = 2;        // Mutations wait for each other.
constexpr uint64_t kLargeDivisor = 8;  // A file system grows when its copysets are this fraction of full.
// A copyset becomes crowded above the first multiple of the mean, and stays so until it is below the second.
constexpr double kCrowdedFrom = 1.1, kCrowdedUntil = 1.02;
constexpr double kOverloadedFrom = 1.5;  // The load varies more than the size.
// After the first growth, each server of the smallest cluster has a leader.
constexpr size_t kMinCopysets = 3;

}  // namespace

GrowthPlan PlanGrowth(std::span<const OpenCopyset> copysets, size_t metaservers, uint64_t full_records) {
  GrowthPlan plan{.copysets = copysets.size(), .crowded = {}};
  double records = 0, load = 0;
  for (const OpenCopyset& copyset : copysets) {
    records += static_cast<double>(copyset.records) / static_cast<double>(copysets.size());
    load += copyset.load / static_cast<double>(copysets.size());
  }
  const auto large = static_cast<double>(full_records / kLargeDivisor);
  if (records >= large || load >= kBusyLoad)
    plan.copysets =
        std::max(copysets.size(), std::min(std::max(2 * copysets.size(), kMinCopysets), metaservers));
  for (const OpenCopyset& copyset : copysets) {
    // Differences between small copysets do not matter.
    const double share = std::max(records * (copyset.crowded ? kCrowdedUntil : kCrowdedFrom), large / 8);
    plan.crowded.push_back((copyset.unavailable && copysets.size() > 1) ||
                           static_cast<double>(copyset.records) > share ||
                           copyset.load > std::max(kOverloadedFrom * load, kBusyLoad));
  }
  return plan;
}

bool OutgrowsSharedCopyset(const OpenCopyset& tenant, uint64_t max_records) {
  return tenant.records >= max_records || tenant.load >= kBusyLoad;
}

}  // namespace curvefs::mds
