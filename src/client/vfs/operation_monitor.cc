#include "client/vfs/operation_monitor.h"

#include <algorithm>
#include <system_error>
#include <utility>

#include "common/base/log.h"

namespace curvefs::vfs {
namespace {

constexpr size_t kMaxTraceRecords = 100'000;

bool IsRoutineError(int error) {
  using enum std::errc;
  const auto code = static_cast<std::errc>(error);
  return code == no_such_file_or_directory || code == file_exists || code == no_message_available ||
         code == resource_unavailable_try_again || code == function_not_supported ||
         code == directory_not_empty || code == no_such_device_or_address;
}

}  // namespace

bool OperationMonitor::Count(OperationKind kind, InodeId inode, Duration took, int error, uint64_t bytes) {
  constexpr auto kRelaxed = std::memory_order_relaxed;
  latencies_[std::to_underlying(kind)].Record(took);
  if (error != 0 && !IsRoutineError(error)) errors_[std::to_underlying(kind)].fetch_add(1, kRelaxed);
  if (bytes > 0) (kind == OperationKind::kRead ? read_bytes_ : written_bytes_).fetch_add(bytes, kRelaxed);
  OfferSample(inode, static_cast<uint64_t>(took.count()));
  return traces_running_.load(kRelaxed) > 0 || (slow_ > Duration() && took > slow_);
}

void OperationMonitor::CountBulk(InodeId dir, uint64_t entries) {
  bulk_entries_ += entries;
  for (uint64_t i = 0; i < entries; ++i) OfferSample(dir, dir.value);
}

// Reservoir sampling (Vitter's algorithm R), with a hash of `seed` as the random number. A lost update of the
// counter only changes the sample.
void OperationMonitor::OfferSample(InodeId inode, uint64_t seed) {
  constexpr auto kRelaxed = std::memory_order_relaxed;
  const uint64_t n = offered_.load(kRelaxed);
  offered_.store(static_cast<uint32_t>(n + 1), kRelaxed);
  const uint64_t random = ((seed + n) * 0x9e3779b97f4a7c15) >> 32;
  if (const uint64_t slot = n < sample_.size() ? n : (random * (n + 1)) >> 32; slot < sample_.size())
    sample_[slot].store(inode.value, kRelaxed);
}

void OperationMonitor::Report(const OperationRecord& r) {
  if (slow_ > Duration() && r.total > slow_) {
    LogWarning("slow operation", {{"operation", kOperationNames[std::to_underlying(r.kind)]},
                                  {"inode", r.inode},
                                  {"name", r.name},
                                  {"pid", r.pid},
                                  {"errno", r.error},
                                  {"total", r.total},
                                  {"metadata", r.metadata},
                                  {"store", r.store},
                                  {"recall", r.recall}});
  }
  const MutexLock lock(mu_);
  for (const std::weak_ptr<Trace>& weak : traces_) {
    const std::shared_ptr<Trace> trace = weak.lock();
    if (trace == nullptr) continue;
    const MutexLock trace_lock(trace->mu_);
    if (trace->records_.size() == kMaxTraceRecords) {
      ++trace->dropped_;
      continue;
    }
    if (trace->records_.empty()) trace->added_.NotifyOne();
    trace->records_.push_back(r);
  }
}

std::shared_ptr<OperationMonitor::Trace> OperationMonitor::StartTrace() {
  const std::shared_ptr<Trace> trace(new Trace(*this));
  const MutexLock lock(mu_);
  std::erase_if(traces_, [](const auto& weak) { return weak.expired(); });
  traces_.push_back(trace);
  return trace;
}

std::vector<OperationRecord> OperationMonitor::Trace::Take(Duration timeout, uint64_t* dropped) {
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  const MutexLock lock(mu_);
  while (records_.empty() && added_.WaitUntil(mu_, deadline)) {
  }
  *dropped = std::exchange(dropped_, 0);
  return std::exchange(records_, {});
}

OperationMonitor::Totals OperationMonitor::totals() const {
  Totals totals{.read_bytes = read_bytes_, .written_bytes = written_bytes_, .bulk_entries = bulk_entries_};
  for (size_t kind = 0; kind < latencies_.size(); ++kind) {
    totals.operations += latencies_[kind].count();
    totals.time += latencies_[kind].sum();
    totals.errors += errors_[kind];
  }
  return totals;
}

std::vector<InodeId> OperationMonitor::TakeSample() {
  std::vector<InodeId> inodes(std::min<size_t>(offered_.exchange(0), sample_.size()));
  for (size_t i = 0; i < inodes.size(); ++i) inodes[i] = InodeId(sample_[i]);
  return inodes;
}

}  // namespace curvefs::vfs
