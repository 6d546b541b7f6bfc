#include "vfs/deletion_tracker.h"

#include <unistd.h>

#include <algorithm>
#include <fstream>

#include "base/format.h"
#include "base/hash.h"
#include "vfs/process_info.h"

namespace curvefs::vfs {
namespace {

// The result survives a restart of the mount. A caller without a pid is the library's own process, or is in
// another pid namespace, where only users can be distinguished.
uint64_t IdentifyProcess(const Caller& caller) {
  thread_local uint32_t cached_tid = 0;
  thread_local SteadyTime cached_until;
  thread_local uint64_t cached = 0;
  const uint32_t tid = caller.pid != 0 ? caller.pid : static_cast<uint32_t>(::getpid());
  if (const SteadyTime now = Clock::System().Steady(); tid != cached_tid || now > cached_until) {
    std::string boot;
    std::ifstream("/proc/sys/kernel/random/boot_id") >> boot;
    const ProcessStart start = StartOfProcess(tid).value_or(ProcessStart{tid});
    cached = Xxh3(fmt::format("{} {} {}", boot, start.pid, start.boot_time_ns));
    cached_tid = tid;
    cached_until = now + std::chrono::seconds(1);
  }
  return cached + caller.uid;
}

}  // namespace

void DeletionTracker::NoteCreated(InodeId dir, std::string_view name) {
  if (retention() == Duration()) return;
  const uint64_t hash = Xxh3(name, dir.value);
  unlisted_[hash % unlisted_.size()] = hash;
}

void DeletionTracker::NoteListed(InodeId dir, std::string_view name) {
  if (retention() == Duration()) return;
  uint64_t hash = Xxh3(name, dir.value);
  unlisted_[hash % unlisted_.size()].compare_exchange_strong(hash, 0);
}

meta::Deletion DeletionTracker::Describe(const Caller& caller, InodeId dir, std::string_view name) {
  if (retention() == Duration()) return {};
  int64_t last = last_ns_, now = clock_.Wall().ns;
  do {
    now = std::max(now, last + 1);
  } while (!last_ns_.compare_exchange_weak(last, now));
  const uint64_t hash = Xxh3(name, dir.value);
  return {{now}, IdentifyProcess(caller), unlisted_[hash % unlisted_.size()] == hash};
}

}  // namespace curvefs::vfs
