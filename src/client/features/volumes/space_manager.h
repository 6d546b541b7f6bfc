// SpaceManager is a client's part of the space allocator of a volume. See docs/design/data.md.
//
// It reserves space in large steps, one reservation per partition, and allocates objects from those without a
// request. It returns what it does not need for dirty data when it is idle, and as soon as it sees that the
// pool is running out; a client that finds the pool empty waits for that. It also reclaims the space of
// deleted objects and of ended sessions: it moves that space into its own account, discards it, and returns
// it to the pool.
//
// After an error with an unknown outcome, the manager forgets the extents concerned. They remain in one of
// its accounts, and are reclaimed when the session ends.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <vector>

#include "client/features/volumes/space_service.h"
#include "common/base/deferred_task.h"
#include "common/base/mutex.h"
#include "store/volume/volume_store.h"
#include "store/volume/write_reservation.h"

namespace curvefs::client {

struct SpaceManagerOptions {
  // Discards unused space on the device. It must send nothing after `start_by`. See BlockDevice::Discard.
  // kBusy means that the discard may take effect at any later time, so the space must stay in use.
  std::function<Status(VolumeExtent range, SteadyTime start_by)> discard;
  Duration interval = std::chrono::milliseconds(500);  // Between the rounds of the background thread.
  Duration idle = std::chrono::seconds(5);             // A reservation is returned after this time unused.
  Duration reclaim_interval = std::chrono::seconds(2);
  Duration quarantine = std::chrono::seconds(kVolumeQuarantineSeconds);
  // How long a writer waits for space that is neither in use nor in the pool. The default covers the session
  // timeout of a dead client and the quarantine.
  Duration max_wait = std::chrono::seconds(90);
  // The same for Purpose::kRewrite. The default covers the deletion of what the previous rewrite has freed.
  Duration max_rewrite_wait = std::chrono::seconds(6);
  // How long a deletion may take to reach a metaserver. A writer waits this long before it gets kNoSpace.
  Duration deletion_delay = std::chrono::milliseconds(200);
  bool remote = true;  // The SpaceService is on another machine.
};

// Thread-safe.
class SpaceManager final : public store::VolumeAllocator, public store::WriteReservation {
 public:
  // `service` is used until Stop returns.
  SpaceManager(std::unique_ptr<SpaceService> service, SpaceManagerOptions options);
  ~SpaceManager() override { Stop(); }

  // Fetches the size of the volume, and grows it to `size` if it is smaller. Returns the resulting size.
  Result<uint64_t> Open(uint64_t size);
  // Starts the background thread. Without it, the caller must call RunRound.
  void Start() { rounds_.Schedule(); }
  // Returns unneeded reservations, and reclaims space if that is due.
  Status RunRound();
  // Reclaims one batch from each partition. Returns the number of bytes.
  Result<uint64_t> Reclaim();
  // Leaves reclaiming to a maintenance service, or resumes it. Allocate still reclaims if it must.
  void PauseReclaiming(bool paused) { reclaiming_paused_ = paused; }
  // Makes the next round grow the volume to `size`.
  void GrowLater(uint64_t size) { wanted_size_ = size; }

  // Makes Allocate fail instead of waiting from now on.
  void CancelWaits();
  // Refuses further allocations and returns all reservations, on a best-effort basis. Objects that are not
  // committed yet can then no longer be. With `reclaim`, first reclaims all the space that it can.
  void Finish(bool reclaim);
  // Waits for the background threads.
  void Stop();

  Result<VolumeLocation> Allocate(PartitionId partition, uint64_t bytes, Purpose purpose) override;
  Result<SteadyTime> WriteDeadline(PartitionId partition, const VolumeLocation& location) override;
  void EndWrite(PartitionId partition, const VolumeLocation& location, Outcome outcome) override;
  void Free(PartitionId partition, const VolumeLocation& location) override;
  DiskSpace Space() override;

  void TrackUnstored(std::function<Unstored()> unstored) override;
  Status Reserve(PartitionId partition, uint64_t bytes) override;
  void EndReserve(uint64_t bytes) override;
  bool is_remote() const override { return options_.remote; }
  bool CoversDirtyData() override;

 private:
  // Every block of `unused` and `busy` is in the account {partition, owner}, unless that has been reclaimed.
  struct Reservation {
    uint64_t owner = 0;
    ExtentSet unused;
    ExtentSet busy;  // A write or a discard may reach these blocks.
    // The parts of `busy` whose write got no reply, by the time at which they become unused.
    std::multimap<SteadyTime, VolumeExtents> quarantined;
    uint64_t step_bytes = 0;  // The size of the last refill.
    SteadyTime used_at{};
  };

  // Returns the reservation of `owner`, or null if the partition's reservation has another owner now.
  Reservation* Find(PartitionId partition, uint64_t owner) CURVEFS_REQUIRES(mu_);
  Result<SpaceService::Lease> AdoptLease(PartitionId partition);
  uint64_t UnusedBytes() const CURVEFS_REQUIRES(mu_);
  uint64_t SpareBytes() const CURVEFS_REQUIRES(mu_);  // The part of the pool that new writes may use.
  Unstored UnstoredBytes() const CURVEFS_REQUIRES(mu_);
  uint64_t MissingForWrite(uint64_t bytes) const CURVEFS_REQUIRES(mu_);
  Status ReserveOnce(PartitionId partition, uint64_t bytes);
  Result<VolumeLocation> AllocateOnce(PartitionId partition, uint64_t bytes, Purpose purpose);
  Status Refill(PartitionId partition, uint64_t owner, uint64_t missing_bytes) CURVEFS_REQUIRES(refill_mu_);
  Status MoveFromOtherPartition(PartitionId partition, uint64_t owner, uint64_t bytes)
      CURVEFS_REQUIRES(refill_mu_);
  Status RetryUntilFull(Duration max_wait, const std::function<Status()>& attempt,
                        const std::function<uint64_t()>& needed_bytes);
  Status ReturnToPool(const meta::SpaceAccount& account, const VolumeExtents& extents);
  Status ReturnUnneeded();
  Result<uint64_t> ReclaimFrom(PartitionId partition);
  Status DiscardAll(uint64_t owner, const VolumeExtents& extents);
  Status ReturnAccount(PartitionId partition, uint64_t owner, const ExtentSet& busy);
  // Sets `*purging` if the space of deleted files is about to be freed.
  Result<DiskSpace> FetchSpace(bool* purging = nullptr);
  void RunInBackground();

  const std::unique_ptr<SpaceService> service_;
  const SpaceManagerOptions options_;
  std::atomic<bool> reclaiming_paused_{false};
  std::atomic<uint64_t> wanted_size_{0};
  // Only RunRound and its caller use these two.
  SteadyTime next_reclaim_{};
  bool failing_ = false;

  // Held during the requests that refill a reservation, so that concurrent writers share one refill.
  Mutex refill_mu_ CURVEFS_ACQUIRED_BEFORE(mu_);
  uint64_t next_offset_ CURVEFS_GUARDED_BY(refill_mu_) = 0;  // The end of the last refill.

  Mutex mu_;  // Only `unstored_` takes other locks while this one is held.
  CondVar changed_;
  std::map<PartitionId, Reservation> reservations_ CURVEFS_GUARDED_BY(mu_);
  uint64_t pool_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;  // As last reported.
  std::function<Unstored()> unstored_ CURVEFS_GUARDED_BY(mu_);
  uint64_t admitted_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;  // Between Reserve and EndReserve.
  DiskSpace space_ CURVEFS_GUARDED_BY(mu_);
  SteadyTime space_as_of_ CURVEFS_GUARDED_BY(mu_){};
  // When Space first asked for a refresh that has not finished yet.
  std::optional<SteadyTime> refresh_requested_ CURVEFS_GUARDED_BY(mu_);
  bool waits_cancelled_ CURVEFS_GUARDED_BY(mu_) = false;
  bool finished_ CURVEFS_GUARDED_BY(mu_) = false;

  DeferredTask refresh_, rounds_;
};

}  // namespace curvefs::client
