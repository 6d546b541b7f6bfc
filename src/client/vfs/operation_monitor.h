// OperationMonitor measures the requests that a mount serves, for metrics, the slow operation log, the
// mount's report to the MDS, and `curvefs trace`.
//
// While no trace is running, a request costs one clock reading and a few atomic additions.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/metrics.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

enum class OperationKind : uint8_t {
  kLookup,
  kGetAttr,
  kSetAttr,
  kReadLink,
  kSymlink,
  kMkNod,
  kMkDir,
  kUnlink,
  kRmDir,
  kRename,
  kLink,
  kOpen,
  kCreate,
  kRead,
  kWrite,
  kStatFs,
  kRelease,
  kFlush,
  kFsync,
  kSetXattr,
  kGetXattr,
  kListXattr,
  kRemoveXattr,
  kOpenDir,
  kReadDir,
  kFallocate,
  kSeek,
  kCopyFileRange,
  kGetLock,
  kSetLock,
};
inline constexpr auto kOperationNames =
    std::to_array({"lookup",  "getattr",   "setattr",  "readlink",        "symlink",     "mknod",
                   "mkdir",   "unlink",    "rmdir",    "rename",          "link",        "open",
                   "create",  "read",      "write",    "statfs",          "release",     "flush",
                   "fsync",   "setxattr",  "getxattr", "listxattr",       "removexattr", "opendir",
                   "readdir", "fallocate", "lseek",    "copy_file_range", "getlk",       "setlk"});
static_assert(kOperationNames.size() == static_cast<size_t>(OperationKind::kSetLock) + 1);

struct OperationRecord {
  OperationKind kind{};
  InodeId inode;     // The operand, or the directory of `name`.
  std::string name;  // Empty unless the operation is about a directory entry.
  InodeId new_parent;
  std::string new_name;       // The target of a rename.
  InodeId found;              // The inode that `name` refers to after the operation, if the reply has it.
  uint32_t pid = 0, uid = 0;  // `pid` is a thread id, or 0 for the kernel itself.
  uint64_t offset = 0, bytes = 0;  // Of a read or a write.
  int error = 0;                   // An errno value.
  bool queued = false;             // Another thread sends the reply later, so the result is unknown.
  Timestamp ended;
  Duration total{}, metadata{}, store{}, recall{};  // See common/base/wait_times.h.
};

// Thread-safe.
class OperationMonitor {
 public:
  // The records of one trace. The monitor stops adding to it when the last reference is dropped.
  class Trace {
   public:
    ~Trace() { --monitor_.traces_running_; }
    // Waits up to `timeout` for a record, and takes all records. Sets *dropped to the number of those that
    // did not fit since the last call.
    std::vector<OperationRecord> Take(Duration timeout, uint64_t* dropped);

   private:
    friend class OperationMonitor;
    explicit Trace(OperationMonitor& monitor) : monitor_(monitor) { ++monitor_.traces_running_; }

    OperationMonitor& monitor_;
    Mutex mu_;
    CondVar added_;
    std::vector<OperationRecord> records_ CURVEFS_GUARDED_BY(mu_);
    uint64_t dropped_ CURVEFS_GUARDED_BY(mu_) = 0;
  };

  // Operations that take longer than `slow` are logged. Zero disables that.
  explicit OperationMonitor(Duration slow) : slow_(slow) {}

  // Counts an operation that has ended. Returns true if the caller must also pass its details to Report.
  bool Count(OperationKind kind, InodeId inode, Duration took, int error, uint64_t bytes);
  void Report(const OperationRecord& record);
  // Counts entries that a command has created in `dir`. They are in the sample, but not in the latencies.
  void CountBulk(InodeId dir, uint64_t entries);
  // The monitor must outlive the trace.
  std::shared_ptr<Trace> StartTrace();

  struct Totals {
    uint64_t operations = 0, errors = 0, read_bytes = 0, written_bytes = 0, bulk_entries = 0;
    Duration time{};
  };
  // `errors` excludes routine results, such as ENOENT and EEXIST.
  Totals totals() const;
  const TimeHistogram& latency(size_t kind) const { return latencies_[kind]; }
  uint64_t errors(size_t kind) const { return errors_[kind]; }
  // Returns the operands of a uniform sample of the operations since the last call.
  std::vector<InodeId> TakeSample();

 private:
  void OfferSample(InodeId inode, uint64_t seed);

  const Duration slow_;
  std::array<TimeHistogram, kOperationNames.size()> latencies_;
  std::array<std::atomic<uint64_t>, kOperationNames.size()> errors_{};
  std::atomic<uint64_t> read_bytes_{0}, written_bytes_{0}, bulk_entries_{0};
  std::atomic<uint32_t> offered_{0};  // Operations since the last TakeSample.
  std::array<std::atomic<uint64_t>, 64> sample_{};

  std::atomic<int> traces_running_{0};
  Mutex mu_;  // Acquired before the mutex of a trace.
  std::vector<std::weak_ptr<Trace>> traces_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
