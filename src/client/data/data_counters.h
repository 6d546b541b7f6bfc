// The counters that the parts of a DataCache update. Only `flushing_bytes` ever decreases.
#pragma once

#include <atomic>
#include <cstdint>

namespace curvefs::data {

struct DataCounters {
  std::atomic<uint64_t> flushing_bytes{0}, read_bytes{0}, read_hits{0}, read_misses{0}, written_bytes{0},
      flushes{0}, flush_failures{0}, objects_put{0}, inline_records{0}, compactions{0};
  std::atomic<uint64_t> waits{0};     // How often a writer waited for memory.
  std::atomic<uint64_t> refusals{0};  // Flushes whose data was discarded; see DirtyFile::refusal.
  std::atomic<uint64_t> syncs{0};     // Flushes for fsync. The compactor slows down while this increases.
};

}  // namespace curvefs::data
