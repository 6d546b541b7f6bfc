#include "client/features/volumes/space_manager.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

// Refills double between these sizes, but never take more than a fraction of the pool.
constexpr uint64_t kMinRefillBytes = 8 << 20, kMaxRefillBytes = 256 << 20;
constexpr uint64_t kPoolShare = 8;
// With less than this spare in the pool, another client may be waiting, so no client holds unused space.
constexpr uint64_t kLowPoolBytes = 4 * kMaxObjectData;
constexpr Duration kSpaceRetryPause = std::chrono::milliseconds(50);
// Purges may be continuous, so they delay kNoSpace only by about the time that one takes to start.
constexpr Duration kMaxPurgeWait = std::chrono::seconds(5);
// Dirty data that is still not stored after this time is assumed to be stuck.
constexpr Duration kMaxFlushWait = std::chrono::seconds(5);
constexpr Duration kMaxSpaceAge = std::chrono::milliseconds(20);
constexpr Duration kMaxRefreshWait = std::chrono::milliseconds(250);
// One discard request covers at most this much, so that it ends within the quarantine period.
constexpr uint64_t kMaxDiscardBytes = 256 << 20;
constexpr PartitionId kPoolPartition{0};

SteadyTime SteadyNow() {
  return Clock::System().Steady();
}

uint64_t Excess(uint64_t bytes, uint64_t limit) {
  return bytes - std::min(bytes, limit);
}

}  // namespace

SpaceManager::SpaceManager(std::unique_ptr<SpaceService> service, SpaceManagerOptions options)
    : service_(std::move(service)),
      options_(std::move(options)),
      refresh_(Duration(),
               [this] {
                 (void)FetchSpace();  // Space returns the previous values after a failure.
                 const MutexLock lock(mu_);
                 refresh_requested_.reset();
                 changed_.NotifyAll();
               }),
      rounds_(options_.interval, [this] { RunInBackground(); }) {}

Result<uint64_t> SpaceManager::Open(uint64_t size) {
  ASSIGN_OR_RETURN(DiskSpace space, FetchSpace());
  if (space.total_bytes + kVolumeBlockBytes <= size) {
    RETURN_IF_ERROR(service_->GrowTo(size));
    ASSIGN_OR_RETURN(space, FetchSpace());
  }
  return space.total_bytes;
}

void SpaceManager::CancelWaits() {
  const MutexLock lock(mu_);
  waits_cancelled_ = true;
  changed_.NotifyAll();
}

void SpaceManager::Stop() {
  CancelWaits();
  rounds_.Stop();
  refresh_.Stop();
}

// ---- Allocation

SpaceManager::Reservation* SpaceManager::Find(PartitionId partition, uint64_t owner) {
  const auto found = reservations_.find(partition);
  return found != reservations_.end() && found->second.owner == owner ? &found->second : nullptr;
}

// Returns the current lease, and forgets the reservation of an earlier one.
Result<SpaceService::Lease> SpaceManager::AdoptLease(PartitionId partition) {
  ASSIGN_OR_RETURN(const SpaceService::Lease lease, service_->CurrentLease(partition));
  const MutexLock lock(mu_);
  if (finished_) return Fail(Code::kInterrupted, "the file system is being unmounted");
  if (Find(partition, lease.owner) == nullptr) reservations_[partition] = {.owner = lease.owner};
  return lease;
}

uint64_t SpaceManager::UnusedBytes() const {
  uint64_t bytes = 0;
  for (const auto& [partition, reservation] : reservations_) bytes += reservation.unused.bytes();
  return bytes;
}

uint64_t SpaceManager::SpareBytes() const {
  return Excess(pool_bytes_, store::WorkingSpaceBytes(space_.total_bytes));
}

// Counts the admitted writes as dirty.
SpaceManager::Unstored SpaceManager::UnstoredBytes() const {
  Unstored bytes = unstored_ ? unstored_() : Unstored();
  bytes.dirty += admitted_bytes_;
  return bytes;
}

Status SpaceManager::Refill(PartitionId partition, uint64_t owner, uint64_t missing_bytes) {
  uint64_t size = missing_bytes;
  {
    const MutexLock lock(mu_);
    if (Reservation* reservation = Find(partition, owner)) {
      reservation->step_bytes = std::clamp(2 * reservation->step_bytes, kMinRefillBytes, kMaxRefillBytes);
      size = std::max(size, std::min(reservation->step_bytes, SpareBytes() / kPoolShare));
    }
  }
  ASSIGN_OR_RETURN(const SpaceService::Lease root, AdoptLease(kPoolPartition));
  if (partition == kPoolPartition) owner = root.owner;
  ASSIGN_OR_RETURN(const SpaceService::Allocation got, service_->Allocate(root.owner, size, next_offset_));
  next_offset_ = got.extents.back().end();
  if (partition != kPoolPartition) {
    const Status moved = service_->Move({kPoolPartition, root.owner}, {partition, owner}, got.extents);
    if (!moved.ok()) {
      // This has no effect if the move has happened.
      (void)service_->Deallocate(root.owner, got.extents);
      return moved;
    }
  }
  const MutexLock lock(mu_);
  pool_bytes_ = got.pool_bytes;
  if (Reservation* reservation = Find(partition, owner)) {
    for (const VolumeExtent& extent : got.extents) reservation->unused.Add(extent);
    reservation->used_at = SteadyNow();
  }
  return {};
}

// The space of dirty data may be in any of this client's reservations. Returns kNoSpace if the others are
// empty.
Status SpaceManager::MoveFromOtherPartition(PartitionId partition, uint64_t owner, uint64_t bytes) {
  meta::SpaceAccount from;
  VolumeExtents extents;
  {
    const MutexLock lock(mu_);
    for (auto& [other, reservation] : reservations_) {
      if (other == partition || reservation.unused.empty()) continue;
      from = {other, reservation.owner};
      extents = reservation.unused.Take(std::min(bytes, reservation.unused.bytes()));
      break;
    }
  }
  if (extents.empty()) return Code::kNoSpace;
  for (const VolumeExtents& batch : meta::SplitIntoBatches(ExtentSet(extents).extents())) {
    const Status moved = service_->Move(from, {partition, owner}, batch);
    if (moved.code() == Code::kStale) continue;  // That reservation has been reclaimed.
    RETURN_IF_ERROR(moved);
    const MutexLock lock(mu_);
    if (Reservation* reservation = Find(partition, owner)) {
      for (const VolumeExtent& extent : batch) reservation->unused.Add(extent);
    }
  }
  return {};
}

// Returns kNoSpace if the pool is empty.
Result<VolumeLocation> SpaceManager::AllocateOnce(PartitionId partition, uint64_t bytes, Purpose purpose) {
  VolumeLocation location;
  // Returns the number of bytes that the reservation lacks. If that is 0, it has filled in `location`.
  const auto take = [&]() -> Result<uint64_t> {
    ASSIGN_OR_RETURN(const SpaceService::Lease lease, AdoptLease(partition));
    location.owner = lease.owner;
    const MutexLock lock(mu_);
    Reservation* reservation = Find(partition, lease.owner);
    if (reservation == nullptr || finished_) return bytes;
    uint64_t missing = Excess(bytes, reservation->unused.bytes());
    if (purpose == Purpose::kRewrite)
      missing = std::max(missing, Excess(bytes + UnstoredBytes().dirty, UnusedBytes()));
    if (missing > 0) return missing;
    location.extents = reservation->unused.Take(bytes);
    for (const VolumeExtent& extent : location.extents) reservation->busy.Add(extent);
    reservation->used_at = SteadyNow();
    return 0;
  };
  ASSIGN_OR_RETURN(uint64_t missing, take());
  if (missing == 0) return location;
  if (!LockUnlessCancelled(refill_mu_)) return Fail(CancelledError());
  const AdoptedLock refilling(refill_mu_);
  for (;;) {
    ASSIGN_OR_RETURN(missing, take());
    if (missing == 0) return location;
    Status s = Refill(partition, location.owner, missing);
    if (s.code() == Code::kNoSpace && purpose == Purpose::kFlush)
      s = MoveFromOtherPartition(partition, location.owner, missing);
    RETURN_IF_ERROR(s);
  }
}

// Repeats `attempt` while it fails with kNoSpace although files leave `needed_bytes()` free, or will soon.
Status SpaceManager::RetryUntilFull(Duration max_wait, const std::function<Status()>& attempt,
                                    const std::function<uint64_t()>& needed_bytes) {
  Status s = attempt();
  if (s.code() != Code::kNoSpace) return s;
  AboutToBlock();
  const SteadyTime began = SteadyNow();
  // The last time at which the space existed, or a purge was pending.
  for (SteadyTime hopeful_at = began;;) {
    const bool reclaimed = Reclaim().value_or(0) > 0;
    bool purging = false;
    ASSIGN_OR_RETURN(const DiskSpace space, FetchSpace(&purging));
    if (s = attempt(); s.code() != Code::kNoSpace) return s;
    RETURN_IF_ERROR(ReturnUnneeded());
    const SteadyTime now = SteadyNow();
    if (space.free_bytes >= needed_bytes() || (purging && now - began < kMaxPurgeWait)) hopeful_at = now;
    const MutexLock lock(mu_);
    if (waits_cancelled_ || now - began >= max_wait || now - hopeful_at > options_.deletion_delay) {
      return {Code::kNoSpace,
              fmt::format(
                  "the volume of {} bytes is full; delete files, or enlarge the device and grow the volume",
                  space.total_bytes)};
    }
    if (!reclaimed && !WaitUnlessCancelled(changed_, mu_, now + kSpaceRetryPause)) return CancelledError();
  }
}

Result<VolumeLocation> SpaceManager::Allocate(PartitionId partition, uint64_t bytes, Purpose purpose) {
  Result<VolumeLocation> location;
  const auto attempt = [&] {
    location = AllocateOnce(partition, bytes, purpose);
    return StatusOnly(location);
  };
  const bool rewrite = purpose == Purpose::kRewrite;
  RETURN_IF_ERROR(RetryUntilFull(rewrite ? options_.max_rewrite_wait : options_.max_wait, attempt, [&] {
    const MutexLock lock(mu_);
    return bytes + (rewrite ? UnstoredBytes().dirty : 0);
  }));
  return location;
}

// ---- Space for dirty data

void SpaceManager::TrackUnstored(std::function<Unstored()> unstored) {
  const MutexLock lock(mu_);
  unstored_ = std::move(unstored);
}

// Space that was taken from the working space does not count.
uint64_t SpaceManager::MissingForWrite(uint64_t bytes) const {
  const Unstored unstored = UnstoredBytes();
  const uint64_t borrowed = Excess(store::WorkingSpaceBytes(space_.total_bytes), pool_bytes_);
  return Excess(bytes + unstored.dirty + unstored.staged + borrowed, UnusedBytes());
}

// Returns kNoSpace if the pool, as last reported, has too little beyond the working space.
Status SpaceManager::ReserveOnce(PartitionId partition, uint64_t bytes) {
  // Returns the number of bytes that the reservations lack. If that is 0, it has admitted the write.
  const auto admit = [&]() -> Result<uint64_t> {
    const MutexLock lock(mu_);
    const uint64_t missing = MissingForWrite(bytes);
    if (missing > SpareBytes()) return Fail(Code::kNoSpace);
    if (missing == 0) admitted_bytes_ += bytes;
    return missing;
  };
  ASSIGN_OR_RETURN(uint64_t missing, admit());
  if (missing == 0) return {};
  AboutToBlock();
  if (!LockUnlessCancelled(refill_mu_)) return CancelledError();
  const AdoptedLock refilling(refill_mu_);
  for (;;) {
    ASSIGN_OR_RETURN(const SpaceService::Lease lease, AdoptLease(partition));
    ASSIGN_OR_RETURN(missing, admit());
    if (missing == 0) return {};
    RETURN_IF_ERROR(Refill(partition, lease.owner, missing));
  }
}

Status SpaceManager::Reserve(PartitionId partition, uint64_t bytes) {
  std::optional<SteadyTime> flushed_by;
  return RetryUntilFull(
      options_.max_wait, [&] { return ReserveOnce(partition, bytes); },
      [&] {
        if (!flushed_by) flushed_by = SteadyNow() + kMaxFlushWait;
        const MutexLock lock(mu_);
        // Data that is being flushed or moved counts twice, so the writer waits until it has been stored.
        const uint64_t dirty = SteadyNow() < *flushed_by ? 0 : UnstoredBytes().dirty;
        return bytes + dirty + store::WorkingSpaceBytes(space_.total_bytes);
      });
}

void SpaceManager::EndReserve(uint64_t bytes) {
  const MutexLock lock(mu_);
  admitted_bytes_ -= bytes;
}

bool SpaceManager::CoversDirtyData() {
  const MutexLock lock(mu_);
  return !unstored_ || unstored_().dirty <= UnusedBytes();
}

// ---- Writes

Result<SteadyTime> SpaceManager::WriteDeadline(PartitionId partition, const VolumeLocation& location) {
  ASSIGN_OR_RETURN(const SpaceService::Lease lease, service_->CurrentLease(partition));
  if (lease.owner == location.owner) return lease.until;
  return Fail(Code::kFenced, "the session that reserved the volume space has expired");
}

void SpaceManager::EndWrite(PartitionId partition, const VolumeLocation& location, Outcome outcome) {
  const MutexLock lock(mu_);
  Reservation* reservation = Find(partition, location.owner);
  if (reservation == nullptr) return;
  if (outcome == Outcome::kUnknown) {
    reservation->quarantined.emplace(SteadyNow() + options_.quarantine, location.extents);
    return;
  }
  for (const VolumeExtent& extent : location.extents) {
    reservation->busy.Remove(extent);
    if (outcome == Outcome::kFailed) reservation->unused.Add(extent);
  }
}

void SpaceManager::Free(PartitionId partition, const VolumeLocation& location) {
  EndWrite(partition, location, Outcome::kFailed);
}

// ---- Returning and reclaiming

// The caller must no longer use the extents.
Status SpaceManager::ReturnToPool(const meta::SpaceAccount& account, const VolumeExtents& extents) {
  for (const VolumeExtents& batch : meta::SplitIntoBatches(extents)) {
    uint64_t owner = account.owner;
    if (account.partition != kPoolPartition) {
      ASSIGN_OR_RETURN(const SpaceService::Lease root, service_->CurrentLease(kPoolPartition));
      owner = root.owner;
      RETURN_IF_ERROR(service_->Move(account, {kPoolPartition, owner}, batch));
    }
    RETURN_IF_ERROR(service_->Deallocate(owner, batch));
  }
  return {};
}

Status SpaceManager::ReturnUnneeded() {
  bool holds_space = false;
  {
    const MutexLock lock(mu_);
    for (auto& [partition, reservation] : reservations_) {
      auto& quarantined = reservation.quarantined;
      for (; !quarantined.empty() && quarantined.begin()->first <= SteadyNow();
           quarantined.erase(quarantined.begin())) {
        for (const VolumeExtent& extent : quarantined.begin()->second) {
          reservation.busy.Remove(extent);
          reservation.unused.Add(extent);
        }
      }
      holds_space |= !reservation.unused.empty();
    }
  }
  if (!holds_space) return {};
  ASSIGN_OR_RETURN(const SpaceService::Listing root,
                   service_->List(kPoolPartition, /*reclaimable=*/false, 0));
  std::vector<std::pair<meta::SpaceAccount, VolumeExtents>> unneeded;
  {
    // Space that a refill has just gathered is about to be used.
    if (!LockUnlessCancelled(refill_mu_)) return CancelledError();
    const AdoptedLock no_refill(refill_mu_);
    const MutexLock lock(mu_);
    pool_bytes_ = root.volume.pool_bytes;
    const uint64_t needed = RoundUpToVolumeBlocks(UnstoredBytes().dirty);
    for (auto& [partition, reservation] : reservations_) {
      if (SpareBytes() >= kLowPoolBytes && SteadyNow() - reservation.used_at < options_.idle) continue;
      const uint64_t bytes = std::min(reservation.unused.bytes(), Excess(UnusedBytes(), needed));
      if (bytes == 0) continue;
      unneeded.push_back(
          {{partition, reservation.owner}, ExtentSet(reservation.unused.Take(bytes)).extents()});
      reservation.step_bytes = 0;
    }
  }
  Status first;
  for (const auto& [account, extents] : unneeded) {
    // kStale: the session has ended, and its reservation has been reclaimed.
    if (Status s = ReturnToPool(account, extents); first.ok() && s.code() != Code::kStale)
      first = std::move(s);
  }
  return first;
}

// A discard destroys data like a write, so it needs the lease too.
Status SpaceManager::DiscardAll(uint64_t owner, const VolumeExtents& extents) {
  for (const VolumeExtent& extent : ExtentSet(extents).extents()) {
    for (uint64_t at = extent.offset; at < extent.end(); at += kMaxDiscardBytes) {
      ASSIGN_OR_RETURN(const SteadyTime start_by, WriteDeadline(kPoolPartition, {.owner = owner}));
      RETURN_IF_ERROR(options_.discard({at, std::min(kMaxDiscardBytes, extent.end() - at)}, start_by));
    }
  }
  return {};
}

Result<uint64_t> SpaceManager::ReclaimFrom(PartitionId partition) {
  ASSIGN_OR_RETURN(const SpaceService::Listing found, service_->List(partition, /*reclaimable=*/true, 0));
  if (found.extents.empty()) return 0;
  ASSIGN_OR_RETURN(const SpaceService::Lease root, AdoptLease(kPoolPartition));
  const meta::SpaceAccount from{partition, found.owner}, own{kPoolPartition, root.owner};
  if (from == own) return 0;  // This client has not noticed yet that its session has ended.
  const VolumeLocation adopted{.owner = root.owner, .extents = found.extents};
  const Status moved = service_->Move(from, own, adopted.extents);
  if (moved.code() == Code::kStale) return 0;  // Another client was faster.
  RETURN_IF_ERROR(moved);
  {
    const MutexLock lock(mu_);
    Reservation* reservation = Find(kPoolPartition, root.owner);
    if (reservation == nullptr || finished_) return 0;
    for (const VolumeExtent& extent : adopted.extents) reservation->busy.Add(extent);
  }
  const Status discarded = DiscardAll(root.owner, adopted.extents);
  if (discarded.code() == Code::kBusy) return Fail(discarded);
  if (discarded.code() == Code::kTimedOut) {
    EndWrite(kPoolPartition, adopted, Outcome::kUnknown);
    return Fail(discarded);
  }
  // The space is usable even if it was not discarded.
  EndWrite(kPoolPartition, adopted, Outcome::kWritten);
  RETURN_IF_ERROR(service_->Deallocate(root.owner, adopted.extents));
  if (!discarded.ok()) LogWarning("failed to discard unused volume space", {{"error", discarded}});
  return TotalLength(adopted.extents);
}

Result<uint64_t> SpaceManager::Reclaim() {
  uint64_t bytes = 0;
  Status first;
  for (const PartitionId partition : service_->Partitions()) {
    const auto reclaimed = ReclaimFrom(partition);
    bytes += reclaimed.value_or(0);
    if (!reclaimed && first.ok()) first = reclaimed.error();
  }
  RETURN_IF_ERROR(first);
  return bytes;
}

Status SpaceManager::RunRound() {
  if (const uint64_t size = wanted_size_; size > 0) {
    uint64_t known;
    {
      const MutexLock lock(mu_);
      known = space_.total_bytes;
    }
    if (known + kVolumeBlockBytes <= size) {
      if (const auto grown = Open(size); !grown) return grown.error();
    }
  }
  RETURN_IF_ERROR(ReturnUnneeded());
  if (reclaiming_paused_ || SteadyNow() < next_reclaim_) return {};
  next_reclaim_ = SteadyNow() + options_.reclaim_interval;
  ASSIGN_OR_RETURN(const uint64_t bytes, Reclaim());
  if (bytes > 0) next_reclaim_ = {};
  return {};
}

void SpaceManager::RunInBackground() {
  const Status s = RunRound();
  {
    const MutexLock lock(mu_);
    if (waits_cancelled_) return;
  }
  if (!s.ok() && !failing_)
    LogWarning("failed to return or reclaim volume space; will retry", {{"error", s}});
  failing_ = !s.ok();
  const bool has_more = s.ok() && !reclaiming_paused_ && next_reclaim_ == SteadyTime();
  has_more ? rounds_.FlushNow() : rounds_.Schedule();
}

// The account also has the space of any objects that were written but never committed.
Status SpaceManager::ReturnAccount(PartitionId partition, uint64_t owner, const ExtentSet& busy) {
  for (;;) {
    ASSIGN_OR_RETURN(const SpaceService::Listing own,
                     service_->List(partition, /*reclaimable=*/false, owner));
    ExtentSet rest(own.extents);
    for (const VolumeExtent& extent : busy.extents()) rest.Remove(extent);
    if (rest.empty()) return {};
    RETURN_IF_ERROR(ReturnToPool({partition, owner}, rest.extents()));
  }
}

void SpaceManager::Finish(bool reclaim) {
  Stop();
  while (reclaim && Reclaim().value_or(0) > 0) {
  }
  std::map<PartitionId, Reservation> all;
  {
    const MutexLock no_refill(refill_mu_);
    const MutexLock lock(mu_);
    finished_ = true;
    all = std::exchange(reservations_, {});
  }
  for (const auto& [partition, reservation] : all) {
    const Status s = ReturnAccount(partition, reservation.owner, reservation.busy);
    if (s.ok()) continue;
    LogInfo("failed to return the volume reservation; it will be reclaimed", {{"error", s}});
    return;
  }
}

// ---- Usage

Result<DiskSpace> SpaceManager::FetchSpace(bool* purging) {
  const SteadyTime began = SteadyNow();
  meta::VolumeRecord volume;
  uint64_t used = kVolumeHeaderBytes;
  for (const PartitionId partition : service_->Partitions()) {
    ASSIGN_OR_RETURN(const SpaceService::Listing listing,
                     service_->List(partition, /*reclaimable=*/false, 0));
    if (partition == kPoolPartition) volume = listing.volume;
    if (purging != nullptr) *purging |= listing.purging;
    used += listing.object_bytes + listing.volume.external_bytes;
  }
  const MutexLock lock(mu_);
  if (began >= space_as_of_) {
    space_ = {.total_bytes = volume.size, .free_bytes = volume.size - std::min(volume.size, used)};
    space_as_of_ = began;
    pool_bytes_ = volume.pool_bytes;
  }
  return space_;
}

// Writers call this, so it must not wait for an unreachable metaserver.
DiskSpace SpaceManager::Space() {
  RelockableMutexLock lock(mu_);
  if (waits_cancelled_ || SteadyNow() - space_as_of_ <= kMaxSpaceAge) return space_;
  if (!refresh_requested_) {
    refresh_requested_ = SteadyNow();
    lock.Unlock();
    refresh_.FlushNow();
    lock.Lock();
  }
  while (refresh_requested_ && changed_.WaitUntil(mu_, *refresh_requested_ + kMaxRefreshWait)) {
  }
  return space_;
}

}  // namespace curvefs::client
