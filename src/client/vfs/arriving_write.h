// ArrivingWrite is the write(2) to a file that the mount has received last, until its data is buffered.
//
// The kernel does not keep its pages locked during that time. If one is dropped and read again too early, it
// lacks the data, and a mapping would write the old bytes back. Thread-safe.
#pragma once

#include "client/data/dirty_map.h"
#include "common/base/blocking.h"

namespace curvefs::vfs {

class ArrivingWrite {
 public:
  class Scope {
   public:
    Scope(ArrivingWrite& write, data::Range range) : write_(write) {
      const MutexLock lock(write_.mu_);
      write_.range_ = range;
      number_ = ++write_.number_;
    }
    ~Scope() {
      const MutexLock lock(write_.mu_);
      if (write_.number_ == number_) write_.range_ = {};
    }

   private:
    ArrivingWrite& write_;
    uint64_t number_;
  };

  // Waits until no write to `range` is arriving. The time is limited, because the write may need the reader's
  // lock.
  void AwaitOutside(data::Range range) {
    for (int polls = 0; polls < 1000 && Overlaps(range); ++polls) {
      AboutToBlock();
      SleepFor(std::chrono::microseconds(200));
    }
  }

 private:
  bool Overlaps(data::Range range) {
    const MutexLock lock(mu_);
    return range.begin < range_.end && range_.begin < range.end;
  }

  Mutex mu_;  // No other mutex is acquired while this one is held.
  data::Range range_ CURVEFS_GUARDED_BY(mu_);
  uint64_t number_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace curvefs::vfs
