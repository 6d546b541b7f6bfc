#include "client/space_limits.h"

#include <utility>

#include "base/format.h"

namespace curvefs::client {
namespace {

constexpr Duration kMaxUsageAge = std::chrono::seconds(1);
// A refusal needs a fresher total, because files may just have been deleted.
constexpr Duration kMaxUsageAgeToRefuse = std::chrono::milliseconds(20);

bool WouldExceed(uint64_t used, uint64_t more, uint64_t limit) {
  return limit > 0 && more > 0 && (used >= limit || more > limit - used);
}

}  // namespace

Result<MetaUsage> SpaceLimits::FetchUsage() {
  MetaUsage sum;
  for (const Routes::Partition& p : router_.Partitions()) {
    ASSIGN_OR_RETURN(const CopysetSessionPtr session, router_.SessionFor(p.id));
    ASSIGN_OR_RETURN(const MetaUsage usage, session->meta->UsageOf(p.id));
    sum.inodes += usage.inodes;
    sum.bytes += usage.bytes;
  }
  return sum;
}

Status SpaceLimits::RefreshEstimate(Duration max_age) {
  {
    MutexLock lock(mu_);
    const bool due = refreshed_at_ == SteadyTime() || Clock::System().Steady() - refreshed_at_ > max_age;
    if (!due || std::exchange(refreshing_, true)) return {};
  }
  const auto usage = FetchUsage();
  MutexLock lock(mu_);
  refreshing_ = false;
  if (!usage) return usage.error();
  estimate_ = *usage;
  refreshed_at_ = Clock::System().Steady();
  return {};
}

Status SpaceLimits::Charge(uint64_t inodes, uint64_t bytes) {
  const meta::Quota limits = Get();
  if (!limits.any() || router_.partition_count() < 2) return {};
  bool out_of_bytes = false;
  for (const Duration max_age : {kMaxUsageAge, kMaxUsageAgeToRefuse}) {
    RETURN_IF_ERROR(RefreshEstimate(max_age));
    MutexLock lock(mu_);
    out_of_bytes = WouldExceed(estimate_.bytes, bytes, limits.bytes);
    if (out_of_bytes || WouldExceed(estimate_.inodes, inodes, limits.inodes)) continue;
    estimate_.bytes += bytes;
    estimate_.inodes += inodes;
    return {};
  }
  return {Code::kNoSpace,
          fmt::format("the file system has reached its limit of {} {}; delete files, or raise the limit with "
                      "'curvefs fs update'",
                      out_of_bytes ? limits.bytes : limits.inodes, out_of_bytes ? "bytes" : "inodes")};
}

}  // namespace curvefs::client
