#include "client/commands/buckets/transfer.h"

#include "common/base/format.h"

namespace curvefs::fs {

Transfer::Transfer(ControlProgress& progress, std::initializer_list<const char*> counters, bool verbose)
    : progress_(progress), verbose_(verbose) {
  progress.AllowInterruption();  // The command can be repeated.
  for (const char* name : counters) counters_[name] = 0;
}

Status Transfer::ForEach(size_t n, const std::function<Status(size_t)>& part) {
  workers_.Run(n, [&](size_t i) {
    const CancellationScope scope([this] { return !status().ok(); });
    Status s = status();
    if (s.ok()) s = part(i);
    const MutexLock lock(mu_);
    if (failure_.ok()) failure_ = std::move(s);
  });
  return status();
}

Status Transfer::status() const {
  RETURN_IF_ERROR(progress_.CheckCancelled());
  const MutexLock lock(mu_);
  return failure_;
}

void Transfer::Count(const char* counter, uint64_t n) {
  const MutexLock lock(mu_);
  counters_[counter] += n;
  const auto* all = &counters_;  // The callback runs before the lock is released.
  (void)progress_.ReportPeriodically([all] { return ControlFields(all->begin(), all->end()); });
}

void Transfer::NoteChange(const char* counter, const std::string& path) {
  verbose_ ? Report(counter, path, "") : Count(counter);
}

void Transfer::Report(const char* counter, const std::string& path, const std::string& detail) {
  Count(counter);
  const MutexLock lock(mu_);
  (void)progress_.Report({{"event", std::string(counter)}, {"path", Base64Encode(path)}, {"detail", detail}});
}

ControlFields Transfer::counters() const {
  const MutexLock lock(mu_);
  return {counters_.begin(), counters_.end()};
}

}  // namespace curvefs::fs
