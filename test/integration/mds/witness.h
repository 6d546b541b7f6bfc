// Witness continuously sends reads and writes to every MDS, leader or not, and records the replies for the
// checker in history.h. Each write creates a pool with a unique name. The accessors are thread-safe.
#pragma once

#include <atomic>
#include <cstddef>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "test/integration/mds/history.h"

namespace curvefs::test {

class Witness {
 public:
  explicit Witness(std::vector<std::string> mds);  // Starts a reader and a writer thread per HOST:PORT.
  ~Witness();
  void Stop();  // Idempotent.

  // These describe the latest read from each MDS.
  bool Serves(size_t mds) const;
  bool Replies(size_t mds) const;        // True if it replied, even with an error.
  std::optional<size_t> Leader() const;  // Of the MDS that are serving, the one that served last.
  // Returns the time of the last read that `mds` served, or SteadyTime() if there was none.
  SteadyTime LastServed(size_t mds) const;

  // The complete history. Call these after Stop.
  std::vector<ReadResult> reads() const;
  std::vector<Attempt> attempts() const;

 private:
  void Read(size_t mds);
  void Write(size_t mds);
  bool Pause();  // Waits between two requests. Returns false after Stop.

  struct Newest {
    bool replies = false, serves = false;
    SteadyTime served;
  };
  const std::vector<std::string> mds_;
  mutable Mutex mu_;
  mutable CondVar stopped_;  // Signaled when stop_ is set.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::vector<Newest> newest_ CURVEFS_GUARDED_BY(mu_);
  std::vector<ReadResult> reads_ CURVEFS_GUARDED_BY(mu_);
  std::vector<Attempt> attempts_ CURVEFS_GUARDED_BY(mu_);
  std::vector<std::thread> threads_;
};

}  // namespace curvefs::test
