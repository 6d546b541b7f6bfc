#include "client/vfs/deletion_tracker.h"

#include <algorithm>
#include <array>
#include <fstream>

#include "client/vfs/process_info.h"
#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::vfs {
namespace {

// The result survives a restart of the mount. A caller without a pid is in a pid namespace that the mount
// cannot see, where only users can be distinguished.
uint64_t IdentifyProcess(const Caller& caller) {
  struct Identity {
    uint32_t tid = 0, uid = 0;
    SteadyTime valid_until;
    uint64_t process = 0;
  };
  thread_local std::array<Identity, 64> cache;
  const uint32_t tid = caller.pid;
  const uint32_t uid = caller.may_be_mapped ? kUnknownId : caller.uid;  // It must not vary between requests.
  Identity& cached = cache[tid % cache.size()];
  const SteadyTime now = Clock::System().Steady();
  if (tid != cached.tid || uid != cached.uid || now > cached.valid_until) {
    std::string boot;
    std::ifstream("/proc/sys/kernel/random/boot_id") >> boot;
    const ProcessStart start = StartOfProcess(tid).value_or(ProcessStart{tid});
    cached = {tid, uid, now + std::chrono::seconds(1),
              Xxh3(fmt::format("{} {} {} {}", boot, start.pid, start.boot_time_ns, uid))};
  }
  return cached.process;
}

}  // namespace

DeletionTracker::Activity& DeletionTracker::ActivityOf(uint64_t process, InodeId dir) {
  constexpr size_t kMaxRecent = 32'768;
  if (recent_.size() >= kMaxRecent) older_ = std::exchange(recent_, {});
  recent_.insert(older_.extract(process + dir.value));
  return recent_[process + dir.value];
}

Timestamp DeletionTracker::NextTime() {
  return last_ = {std::max(clock_.Wall().ns, last_.ns + 1)};
}

void DeletionTracker::NoteCreated(const Caller& caller, InodeId dir, std::string_view name) {
  if (retention() == Duration()) return;
  const uint64_t process = IdentifyProcess(caller);
  const MutexLock lock(mu_);
  for (const InodeId scope : {InodeId(), dir, InodeId(Xxh3(name, dir.value))})
    ActivityOf(process, scope).created = NextTime();
}

bool DeletionTracker::IsRemoving(uint64_t process, HandleId except) {
  // A deep removal closes the upper directories, and can descend for a while before it deletes again.
  constexpr Duration kMaxDescent = std::chrono::seconds(1);
  const bool has_deleted = clock_.Steady() < ActivityOf(process, InodeId()).walk_deleted_at + kMaxDescent;
  for (auto it = listings_.lower_bound({process, InodeId(), 0});
       it != listings_.end() && std::get<0>(it->first) == process; ++it) {
    if (std::get<2>(it->first) != except && (it->second || has_deleted)) return true;
  }
  return false;
}

void DeletionTracker::NoteListing(const Caller& caller, InodeId dir, HandleId handle) {
  // Some programs, such as those written in Go, list a directory again after each batch of deletions.
  constexpr uint32_t kMinBatch = 1'000;
  const uint64_t process = IdentifyProcess(caller);
  const MutexLock lock(mu_);
  const bool is_removing = IsRemoving(process, handle);
  // A process that has created nothing has no journals, so all of its deletions may belong to one removal.
  const bool may_have_deleted_other = caller.pid == 0 || ActivityOf(process, InodeId()).created.ns != 0;
  Activity& activity = ActivityOf(process, dir);
  const bool continues =
      activity.created.ns == 0 && (activity.deleted >= kMinBatch || (activity.walked && is_removing));
  if (!continues && may_have_deleted_other) activity = {.listed = NextTime()};
  activity.walked = true;
  if (handle == 0 || !listing_of_.try_emplace(handle, process, dir, handle).second) return;
  listings_[{process, dir, handle}] = false;
  has_listings_ = true;
}

void DeletionTracker::EndListing(HandleId handle) {
  if (!has_listings_) return;
  const MutexLock lock(mu_);
  if (const auto listing = listing_of_.extract(handle)) listings_.erase(listing.mapped());
}

meta::Deletion DeletionTracker::Describe(const Caller& caller, InodeId dir, std::string_view name) {
  if (retention() == Duration()) return {};
  const uint64_t process = IdentifyProcess(caller);
  const uint32_t uid = Identify(caller).uid;
  const MutexLock lock(mu_);
  const Activity activity = ActivityOf(process, dir);
  const bool temporary = activity.created.ns != 0 &&
                         ActivityOf(process, InodeId(Xxh3(name, dir.value))).created > activity.listed;
  return {NextTime(), process, uid, activity.listed, /*entries=*/0, temporary};
}

void DeletionTracker::NoteDeleted(const meta::Deletion& deletion, InodeId dir, const meta::Inode& deleted) {
  if (deletion.time.ns == 0) return;
  const MutexLock lock(mu_);
  bool is_open = false;
  for (auto it = listings_.lower_bound({deletion.process, dir, 0});
       it != listings_.end() && it->first <= Listing(deletion.process, dir, kUnknownHandle); ++it)
    it->second = is_open = true;
  if (is_open) ActivityOf(deletion.process, InodeId()).walk_deleted_at = clock_.Steady();
  Activity& activity = ActivityOf(deletion.process, dir);
  ++activity.deleted;
  activity.walked &= is_open || deleted.is_dir();  // The removal may have reopened it without a listing.
  recent_.erase(deletion.process + deleted.id.value);
}

uint32_t DeletionTracker::CountIn(const meta::Deletion& deletion, InodeId dir) {
  const MutexLock lock(mu_);
  return ActivityOf(deletion.process, dir).deleted;
}

}  // namespace curvefs::vfs
