#include "store/metered_store.h"

#include <utility>

#include "common/base/format.h"
#include "common/base/wording.h"
#include "store/forwarding_store.h"

namespace curvefs::store {
namespace {

constexpr Duration kStoreErrorLifetime = std::chrono::minutes(5);
constexpr Duration kStoreStallTime = std::chrono::seconds(10);

bool IsStoreError(const Status& result) {
  return !result.ok() && result.code() != Code::kNotFound && result.code() != Code::kInterrupted;
}

class MeteredStore final : public ForwardingStore {
 public:
  MeteredStore(std::unique_ptr<ObjectStore> inner, StoreMeter& meter)
      : ForwardingStore(std::move(inner)), meter_(meter) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override {
    const SteadyTime began = meter_.Begin();
    auto digest = inner_->Put(name, data);
    meter_.End(StoreMeter::kPut, began, StatusOnly(digest), TotalSize(data));
    return digest;
  }
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    // A policy that denies reading a manifest is not a problem of the store.
    if (IsBackupObject(name)) return inner_->Read(name, digest, offset, out, n);
    const SteadyTime began = meter_.Begin();
    Status s = inner_->Read(name, digest, offset, out, n);
    meter_.End(StoreMeter::kGet, began, s, n);
    return s;
  }
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    const SteadyTime began = meter_.Begin();
    auto whole = inner_->ReadWhole(name, digest);
    meter_.End(StoreMeter::kGet, began, StatusOnly(whole), whole ? (*whole)->size() : 0);
    return whole;
  }
  Status Sync(std::span<const ObjectName> names) override {
    if (names.empty()) return inner_->Sync(names);
    meter_.Begin();
    Status s = inner_->Sync(names);
    meter_.EndSync(s);
    return s;
  }
  Status DeleteMany(std::span<const ObjectName> names) override {
    const SteadyTime began = meter_.Begin();
    Status s = inner_->DeleteMany(names);
    meter_.End(StoreMeter::kDelete, began, s, 0);
    return s;
  }

 private:
  StoreMeter& meter_;
};

}  // namespace

SteadyTime StoreMeter::Begin() {
  const SteadyTime now = Clock::System().Steady();
  if (in_flight_.fetch_add(1, std::memory_order_relaxed) == 0)
    progress_at_.store(now, std::memory_order_relaxed);
  return now;
}

SteadyTime StoreMeter::EndAny() {
  const SteadyTime now = Clock::System().Steady();
  progress_at_.store(now, std::memory_order_relaxed);
  in_flight_.fetch_sub(1, std::memory_order_relaxed);
  return now;
}

void StoreMeter::EndSync(const Status& result) {
  const SteadyTime now = EndAny();
  if (result.ok() || !IsStoreError(result)) return;
  ++totals_[kPut].errors;
  RecordError(kPut, result, now);
}

void StoreMeter::End(Kind kind, SteadyTime began, const Status& result, uint64_t bytes) {
  const SteadyTime now = EndAny();
  Count(kind, now - began, result, bytes);
  if (result.ok()) return failed_at_[kind].store({}, std::memory_order_relaxed);
  if (IsStoreError(result)) RecordError(kind, result, now);
}

void StoreMeter::RecordError(Kind kind, const Status& error, SteadyTime now) {
  const MutexLock lock(mu_);
  errors_[kind] = ErrorText(error);
  failed_at_[kind] = now;
}

void StoreMeter::Count(Kind kind, Duration took, const Status& result, uint64_t bytes) {
  totals_[kind].latency.Record(took);
  if (result.ok()) totals_[kind].bytes.fetch_add(bytes, std::memory_order_relaxed);
  if (IsStoreError(result)) ++totals_[kind].errors;
}

std::string StoreMeter::CurrentProblem() const {
  const SteadyTime now = Clock::System().Steady();
  const MutexLock lock(mu_);
  for (size_t kind = 0; kind < kKinds; ++kind) {
    const SteadyTime at = failed_at_[kind];
    if (at != SteadyTime() && now - at < kStoreErrorLifetime) return errors_[kind];
  }
  if (const Duration stalled = now - progress_at_.load(); in_flight_ > 0 && stalled > kStoreStallTime)
    return fmt::format("no request has completed for {}", FormatDuration(stalled));
  return {};
}

std::unique_ptr<ObjectStore> MakeMeteredStore(std::unique_ptr<ObjectStore> store, StoreMeter& meter) {
  return std::make_unique<MeteredStore>(std::move(store), meter);
}

}  // namespace curvefs::store
