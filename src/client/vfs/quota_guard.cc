#include "client/vfs/quota_guard.h"

#include <algorithm>

#include "common/base/injected_bug.h"
#include "common/base/limits.h"

namespace curvefs::vfs {
namespace {

// A file may buffer this part of the headroom, so that this many mounts can write at once without an excess.
constexpr int64_t kHeadroomDivisor = 8;
// The headroom is requested again after this much growth or time.
constexpr int64_t kMaxCreditBytes = kMaxQuotaExcess / 4;
constexpr Duration kCreditLifetime = std::chrono::seconds(1);

constexpr int64_t kNearBytes = 16 << 20;
// Overwrites cannot be distinguished from extensions. They are refused too if a quota is exceeded by more
// than this.
constexpr int64_t kMaxExcessForOverwrites = 4 * kMaxQuotaExcess;

}  // namespace

Result<bool> QuotaGuard::MayBuffer(Node& node, uint64_t length, uint64_t end) {
  const SteadyTime now = clock_.Steady();
  if (end <= length || (end <= node.quota.admitted_end && now < node.quota.admitted_until.load()))
    return true;
  ASSIGN_OR_RETURN(const int64_t headroom, meta_.quotas().HeadroomBytes(node.id));
  uint64_t admitted_end = end + kMaxCreditBytes;
  if (headroom != kUnlimitedHeadroom) {
    // Any of the buffered data may count toward the same quota.
    const int64_t left = std::max<int64_t>(headroom, 0) - static_cast<int64_t>(data_.unstored_bytes());
    admitted_end =
        length + static_cast<uint64_t>(std::clamp<int64_t>(left / kHeadroomDivisor, 0, kMaxCreditBytes));
  }
  node.quota.admitted_end = admitted_end;
  node.quota.admitted_until = now + kCreditLifetime;
  return end <= admitted_end || InjectedBug("quota_discards_write");
}

Status QuotaGuard::Charge(Node& node, uint64_t end, bool from_page_cache) {
  if (!meta_.quotas().tracks_usage() || end <= node.GetUncommitted().end) return {};
  const Status charged = meta_.quotas().AnnounceLength(node.id, end, /*exactly=*/false);
  if (!from_page_cache) return charged;
  const bool exceeds = IsOutOfSpace(charged.code());
  if (exceeds) node.quota.exceeded = true;
  const Status stored = exceeds ? meta_.quotas().AnnounceLength(node.id, end, /*exactly=*/true) : charged;
  Examine(node);
  return stored;
}

int64_t QuotaGuard::Examine(Node& node) {
  const int64_t headroom = meta_.quotas().tracks_usage()
                               ? meta_.quotas().HeadroomBytes(node.id).value_or(kUnlimitedHeadroom)
                               : kUnlimitedHeadroom;
  node.quota.near = headroom < kNearBytes;
  return headroom;
}

Status QuotaGuard::AdmitWrite(Node& node, bool extends) {
  if (!node.quota.near) return {};
  const int64_t headroom = Examine(node);
  // This is reported once, so that a database can still roll back by overwriting.
  const bool exceeded = node.quota.exceeded.exchange(false);
  if (headroom > 0 || (!exceeded && !extends && headroom > -kMaxExcessForOverwrites)) return {};
  // An announcement that cannot fit changes nothing, and its error names the limit.
  ASSIGN_OR_RETURN(const meta::Inode inode, meta_.GetInode(node.id));
  const uint64_t length = std::max(inode.length, node.GetUncommitted().end);
  RETURN_IF_ERROR(meta_.quotas().AnnounceLength(node.id, length + 1, /*exactly=*/false));
  return meta_.quotas().AnnounceLength(node.id, length,
                                       /*exactly=*/true);  // Space was freed in the meantime.
}

std::vector<InodeId> QuotaGuard::NoteOrphan(const meta::Inode& orphan) {
  constexpr Duration kTimeToForget = std::chrono::milliseconds(2);
  std::vector<InodeId> due;
  if (meta_.shared() || !meta_.quotas().tracks_usage() || !orphan.is_file()) return due;
  const SteadyTime now = clock_.Steady();
  const MutexLock lock(mu_);
  for (; !new_orphans_.empty() && new_orphans_.front().first <= now; new_orphans_.pop_front())
    due.push_back(new_orphans_.front().second);
  new_orphans_.emplace_back(now + kTimeToForget, orphan.id);
  return due;
}

}  // namespace curvefs::vfs
