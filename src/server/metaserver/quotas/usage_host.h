// What UsageSubscriber and UsageAuthority need from the leader of their copyset, for one file system.
#pragma once

#include <cstdint>
#include <functional>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "meta/copyset/usage.h"
#include "meta/proto/copyset.pb.h"

namespace curvefs::metaserver {

// After this long without a reply, a leader continues without the other copyset.
inline constexpr Duration kMaxPeerSilence = std::chrono::seconds(5);
// The limit on each list in a SyncUsage message.
inline constexpr int kMaxSyncEntries = 2'000;

using SyncDone = std::function<void(Result<proto::SyncUsageResponse>)>;

// No method calls back into the subscriber or the authority before it returns.
class UsageHost {
 public:
  virtual ~UsageHost() = default;

  virtual UsageTree& tree() = 0;
  virtual SteadyTime now() const = 0;
  virtual uint64_t incarnation() const = 0;  // See SyncUsageRequest.
  // Returns the parent of a local directory, or 0 if it is not linked or is no directory.
  virtual InodeId ParentOf(InodeId dir) = 0;
  virtual InodeId Lookup(InodeId inode, std::string_view name) = 0;  // See SyncUsageRequest.Lookup.

  // Returns how much of a subject's quota delegations and moves in progress have reserved.
  virtual meta::Allowance Reserved(InodeId subject) = 0;
  // Recalls the delegations of the holders that have reserved quota of `subject`, or of all holders if it is
  // 0. Returns true if there are none, and no move has reserved quota of `subject`. Call it until it does.
  virtual bool Recall(InodeId subject) = 0;

  // See FileSystemTable::IsCountDeferred.
  virtual bool IsCountDeferred() const { return false; }
  virtual void RequireCount() {}

  virtual uint64_t CopysetOf(InodeId subject) = 0;    // Returns 0 while that is unknown.
  virtual std::vector<uint64_t> OtherCopysets() = 0;  // Of the file system.
  // Fills in the sender and sends the request to the copyset's leader. `done` does not run after the
  // incarnation has ended.
  virtual void Send(uint64_t copyset, proto::SyncUsageRequest request, SyncDone done) = 0;

  // Lets the waiting requests try again.
  virtual void Wake() = 0;
  // Like Wake. Those that need at least `needed` from the quota of `subject` then fail.
  virtual void Deny(InodeId subject, const meta::Allowance& needed) = 0;
};

inline meta::Allowance AmountFromWire(const proto::QuotaAmount& in) {
  return {in.bytes(), in.inodes()};
}
inline void AmountToWire(const meta::Allowance& in, proto::QuotaAmount* out) {
  out->set_bytes(in.bytes);
  out->set_inodes(in.inodes);
}
inline void UsageToWire(const Usage& usage, proto::DirUsage* out) {
  out->set_files(usage.files);
  out->set_subdirs(usage.subdirs);
  out->set_bytes(usage.bytes);
}

inline void QuotaToWire(const QuotaUsage& limit, proto::DirLimit* out) {
  out->set_inode_id(limit.dir.value);
  out->set_bytes(limit.quota.bytes);
  out->set_inodes(limit.quota.inodes);
  UsageToWire(limit.total(), out->mutable_used());
}
inline meta::Allowance AmountOf(const meta::Quota& quota) {
  return {quota.bytes, quota.inodes};
}
// These work on each dimension separately.
inline meta::Allowance MaxOf(const meta::Allowance& a, const meta::Allowance& b) {
  return a + (b - a);
}
inline meta::Allowance MinOf(const meta::Allowance& a, const meta::Allowance& b) {
  return a - (a - b);
}
// Returns `amount` without the dimensions that `quota` does not limit.
inline meta::Allowance LimitedPart(const meta::Allowance& amount, const meta::Quota& quota) {
  return {quota.bytes > 0 ? amount.bytes : 0, quota.inodes > 0 ? amount.inodes : 0};
}

}  // namespace curvefs::metaserver
