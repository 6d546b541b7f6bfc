#include "client/stores/store_ownership.h"

#include <algorithm>
#include <random>
#include <utility>

#include "common/base/clock.h"
#include "common/base/log.h"
#include "meta/model/store_generation.h"
#include "store/forwarding_store.h"

namespace curvefs::fs {
namespace {

using store::ObjectName;

constexpr Duration kFinishTimeout = std::chrono::seconds(2);
constexpr size_t kMaxListedDirectories = 64;
constexpr int kTakeOverAttempts = 5;

SteadyTime Now() {
  return Clock::System().Steady();
}

bool ListsDirectory(const OwnerRecord& record, const std::string& directory) {
  return std::ranges::find(record.directories, directory) != record.directories.end();
}

// Callers of a store give kNotFound, kExists and others a meaning that does not apply to the marker.
Status AsStoreError(const Status& status) {
  const Code code = status.code();
  if (status.ok() || code == Code::kNotOwner || code == Code::kReadOnly || code == Code::kInterrupted)
    return status;
  return {Code::kIo, status.message()};
}

class OwnedStore final : public store::ForwardingStore {
 public:
  OwnedStore(std::unique_ptr<ObjectStore> store, std::shared_ptr<StoreOwnership> ownership)
      : ForwardingStore(std::move(store)), ownership_(std::move(ownership)) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override {
    RETURN_IF_ERROR(ownership_->CheckWrite());
    return inner_->Put(name, data);
  }
  Status DeleteMany(std::span<const ObjectName> names) override {
    constexpr size_t kBatch = 1000;  // a long deletion is checked repeatedly
    Status first_error;
    for (size_t at = 0; at < names.size(); at += kBatch) {
      RETURN_IF_ERROR(ownership_->CheckDelete());
      Status deleted = inner_->DeleteMany(names.subspan(at, std::min(kBatch, names.size() - at)));
      if (first_error.ok()) first_error = std::move(deleted);
    }
    return first_error;
  }
  // The probe object must pass the checks above.
  Result<Timestamp> StoreTime() override { return ObjectStore::StoreTime(); }

 private:
  const std::shared_ptr<StoreOwnership> ownership_;
};

}  // namespace

StoreOwnership::StoreOwnership(OwnerMarker marker, std::shared_ptr<MetadataGeneration> metadata,
                               std::string store, Options options)
    : marker_(std::move(marker)),
      metadata_(std::move(metadata)),
      store_(std::move(store)),
      options_(options) {}

StoreOwnership::~StoreOwnership() {
  {
    const MutexLock lock(mu_);
    if (!running_) return;
    modified_at_.reset();
    stopping_ = true;
  }
  marker_.cancel();
}

// Generations cannot decide this, because takeovers of two stores can start the same epoch.
bool StoreOwnership::HasWrongRole(const OwnerRecord& record) const {
  return options_.of_replica && record.generation != 0 && !record.is_replica;
}

// `record` must have been read before `state`. In the other order, another mount of the same metadata could
// advance both generations in between, and the store would seem to be ahead.
Status StoreOwnership::Evaluate(const OwnerRecord& record, const MetadataGeneration::State& state) {
  const auto unlisted = static_cast<size_t>(std::ranges::count_if(
      state.copies, [&](const std::string& id) { return !ListsDirectory(record, id); }));
  std::string cause;
  if (HasWrongRole(record)) {
    cause = "a copy of its metadata has made that its data store";
  } else if (meta::StoreEpoch(state.generation) < meta::StoreEpoch(record.generation)) {
    cause = "another copy of its metadata has taken the store over";
  } else if (state.generation < record.generation) {
    cause = "a newer copy of its metadata has used the store";
  } else if (2 * unlisted > state.directories && !(options_.of_replica && record.generation == 0)) {
    cause = "its metadata was copied or restored from a backup";
  }
  const Verdict verdict = cause.empty() ? Verdict::kOwner : Verdict::kNotOwner;
  Verdict previous;
  {
    const MutexLock lock(mu_);
    previous = verdict_.exchange(verdict);
    metadata_generation_ = state.generation;
    store_generation_ = record.generation;
    marked_as_replica_ = record.is_replica;
    if (verdict == Verdict::kNotOwner) lease_end_ = {};
  }
  const std::string name = metadata_->name();
  if (previous != Verdict::kUnknown && previous != verdict) {
    if (cause.empty()) {
      LogInfo("regained ownership of the data store", {{"fs", name}, {"store", store_}});
    } else {
      LogError("lost ownership of the data store", {{"fs", name}, {"store", store_}});
    }
  }
  if (cause.empty()) return {};
  if (options_.of_replica)
    return {Code::kNotOwner, fmt::format("{} cannot use {} as its replica because {}; add another replica",
                                         name, store_, cause)};
  return {
      Code::kNotOwner,
      fmt::format("{0} does not own the data store {1} because {2}, so it may only read. That is expected in "
                  "a drill. Only if the owner is lost or retired, replace it with 'curvefs takeover {0}'",
                  name, store_, cause)};
}

Status StoreOwnership::Verify(const OwnerRecord& record) {
  ASSIGN_OR_RETURN(const auto state, metadata_->Advance(record.generation, /*step=*/0, /*wait=*/true));
  return Evaluate(record, state);
}

uint64_t StoreOwnership::generation() const {
  const MutexLock lock(mu_);
  return metadata_generation_;
}

// Writes must go on while the metadata are unreachable, for example during an election. They therefore
// consult the metadata only after a takeover; a write cannot destroy an object in any case.
Result<OwnerRecord> StoreOwnership::ReadAndEvaluate(bool deleting) {
  ASSIGN_OR_RETURN(const OwnerRecord record, marker_.read());
  bool in_doubt;
  {
    const MutexLock lock(mu_);
    const bool taken_over = meta::StoreEpoch(record.generation) > meta::StoreEpoch(metadata_generation_);
    in_doubt = verdict_ != Verdict::kOwner || taken_over || HasWrongRole(record) ||
               (deleting && record.generation > metadata_generation_);
  }
  if (in_doubt) {
    ASSIGN_OR_RETURN(const auto state, metadata_->Advance(record.generation, /*step=*/0, /*wait=*/false));
    RETURN_IF_ERROR(Evaluate(record, state));
  }
  return record;
}

Status StoreOwnership::Check(bool deleting) {
  const SteadyTime started = Now();
  ASSIGN_OR_RETURN(const OwnerRecord record, ReadAndEvaluate(deleting));
  const MutexLock lock(mu_);
  modified_at_ = store_generation_ = record.generation;
  lease_end_ = started + options_.lease;
  return {};
}

Status StoreOwnership::CheckWrite() {
  {
    const MutexLock lock(mu_);
    const SteadyTime now = Now();
    // In the second half of the lease one writer renews it while the others continue.
    if (now < lease_end_ && (renewing_ || now + options_.lease / 2 < lease_end_)) {
      modified_at_ = store_generation_;
      return {};
    }
    renewing_ = true;
  }
  const Status checked = Check(/*deleting=*/false);
  const MutexLock lock(mu_);
  renewing_ = false;
  return AsStoreError(checked);
}

Status StoreOwnership::CheckDelete() {
  return AsStoreError(Check(/*deleting=*/true));
}

Status StoreOwnership::CheckMetadataChange() {
  if (!metadata_changed_) metadata_changed_ = true;  // Only the first call writes to the shared cache line.
  return verdict_ == Verdict::kNotOwner ? Status(Code::kNotOwner) : Status();
}

// Only verifies if another mount has advanced the generation since `modified_at`.
Status StoreOwnership::Advance(std::optional<uint64_t> modified_at) {
  ASSIGN_OR_RETURN(OwnerRecord record, marker_.read());
  const bool due = !modified_at || record.generation <= *modified_at;
  const uint32_t step = due ? 1 + std::random_device()() % meta::kMaxGenerationStep : 0;
  ASSIGN_OR_RETURN(const auto state, metadata_->Advance(record.generation, step, /*wait=*/false));
  RETURN_IF_ERROR(Evaluate(record, state));
  if (!due) return {};
  // Not every store has a compare-and-swap. Reading again narrows the window in which the write could undo
  // a takeover, and TakeOver covers the rest.
  ASSIGN_OR_RETURN(record, marker_.read());
  if (record.generation >= state.generation || HasWrongRole(record)) return {};
  record.generation = state.generation;
  record.is_replica = options_.of_replica;
  for (const std::string& id : state.copies) {
    if (!ListsDirectory(record, id)) record.directories.insert(record.directories.begin(), id);
  }
  record.directories.resize(std::min(record.directories.size(), kMaxListedDirectories));
  RETURN_IF_ERROR(marker_.write(record));
  const MutexLock lock(mu_);
  store_generation_ = record.generation;
  return {};
}

// A failure is not fatal: a file system whose store or metadata disk is full must still allow deletions.
void StoreOwnership::AdvanceOrRetryLater(std::optional<uint64_t> modified_at) {
  const Status advanced = Advance(modified_at);
  // A retry cannot help if another copy owns the store or if a disk is read-only.
  if (advanced.ok() || advanced.code() == Code::kNotOwner || advanced.code() == Code::kReadOnly) return;
  if (advanced.code() == Code::kAccessDenied) return;  // A bucket policy may protect the marker from mounts.
  LogInfo("failed to advance the store generation", {{"store", store_}, {"error", advanced}});
  const MutexLock lock(mu_);
  modified_at_ = store_generation_;
}

void StoreOwnership::Start(bool advance_now) {
  RelockableMutexLock lock(mu_);
  if (advance_now || marked_as_replica_) {
    lock.Unlock();
    AdvanceOrRetryLater(std::nullopt);
    lock.Lock();
  }
  running_ = true;
  task_.Schedule();
}

void StoreOwnership::AdvanceOrCheckOwner() {
  RelockableMutexLock lock(mu_);
  if (!running_) return;
  const bool last = stopping_;
  const bool metadata_changed = metadata_changed_.exchange(false);
  const std::optional<uint64_t> modified_at = std::exchange(modified_at_, std::nullopt);
  lock.Unlock();
  if (modified_at) {
    AdvanceOrRetryLater(modified_at);
  } else if (metadata_changed && !last) {
    (void)ReadAndEvaluate(/*deleting=*/false);  // After a failure, the next change causes another attempt.
  }
  lock.Lock();
  if (!last) return task_.Schedule();
  running_ = false;
  changed_.NotifyAll();
}

void StoreOwnership::Finish() {
  const SteadyTime deadline = Now() + kFinishTimeout;
  const MutexLock lock(mu_);
  stopping_ = true;
  if (running_) task_.FlushNow();
  while (running_ && changed_.WaitUntil(mu_, deadline)) {
  }
}

Status StoreOwnership::TakeOver() {
  ASSIGN_OR_RETURN(OwnerRecord record, marker_.read());
  ASSIGN_OR_RETURN(const auto state, metadata_->TakeOver(record.generation));
  // The former owner may overwrite the marker once more, if it had read it just before.
  for (int attempt = 0; attempt < kTakeOverAttempts; ++attempt) {
    RETURN_IF_ERROR(marker_.write({state.generation, state.copies}));
    SleepFor(options_.lease);
    ASSIGN_OR_RETURN(record, marker_.read());
    if (record.generation >= state.generation) return Verify(record);
  }
  return {Code::kBusy, "failed to take over " + store_ +
                           ": another copy of the file system overwrites curvefs.json; stop it and retry"};
}

std::unique_ptr<store::ObjectStore> MakeOwnedStore(std::unique_ptr<store::ObjectStore> store,
                                                   std::shared_ptr<StoreOwnership> ownership) {
  return std::make_unique<OwnedStore>(std::move(store), std::move(ownership));
}

}  // namespace curvefs::fs
