#include "tools/bench/bench.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <random>
#include <thread>

#include "common/base/format.h"

namespace curvefs::tools {
namespace {

constexpr uint64_t kLargeBlockBytes = 1 << 20, kSmallFileBytes = 64 << 10, kRandomReadBytes = 4 << 10;
constexpr uint64_t kMaxLargeBytes = uint64_t{4} << 30, kMaxSmallFiles = 20'000,
                   kMaxEmptyFiles = 200'000;  // For all threads.
constexpr size_t kSteps = 9;

// One thread's share of the benchmark.
struct BenchWorker {
  std::string PathOf(const char* prefix, uint64_t i) const { return fmt::format("{}/{}{}", dir, prefix, i); }

  std::string dir;
  std::string data;  // Random, so that compression does not shrink it.
  std::string buffer = std::string(kLargeBlockBytes, '\0');
  std::mt19937_64 random{std::random_device()()};
  int large = -1;  // The descriptor of its large file.
};

Status CheckCall(bool succeeded, std::string_view what) {
  return succeeded ? Status() : FromErrno(errno != 0 ? errno : EIO, what);
}

Status WriteAt(int fd, std::string_view data, uint64_t offset) {
  for (ssize_t n; !data.empty();
       data.remove_prefix(static_cast<size_t>(n)), offset += static_cast<uint64_t>(n)) {
    n = ::pwrite(fd, data.data(), data.size(), static_cast<off_t>(offset));
    RETURN_IF_ERROR(CheckCall(n > 0, "write"));
  }
  return {};
}

Status ReadAndCompare(BenchWorker& w, int fd, uint64_t offset, uint64_t bytes) {
  const ssize_t n = ::pread(fd, w.buffer.data(), bytes, static_cast<off_t>(offset));
  RETURN_IF_ERROR(CheckCall(n >= 0, "read"));
  if (static_cast<uint64_t>(n) == bytes &&
      std::memcmp(w.buffer.data(), &w.data[offset % kLargeBlockBytes], bytes) == 0)
    return {};
  return {Code::kCorrupt, "a read returned other data than was written; run 'curvefs fsck --deep'"};
}

Status WithFile(const std::string& path, int flags, const std::function<Status(int)>& use) {
  const int fd = ::open(path.c_str(), flags | O_CLOEXEC, 0600);
  RETURN_IF_ERROR(CheckCall(fd >= 0, path));
  const Status used = use(fd), closed = CheckCall(::close(fd) == 0, "close " + path);
  return used.ok() ? closed : used;
}

class Benchmark {
 public:
  Benchmark(std::string dir, const BenchOptions& options)
      : dir_(std::move(dir)), options_(options), workers_(options.threads) {}
  ~Benchmark() {
    for (const BenchWorker& w : workers_) {
      if (w.large >= 0) ::close(w.large);
    }
  }

  Result<std::vector<BenchRow>> Run() {
    struct statvfs space{};
    RETURN_IF_ERROR(CheckCall(::statvfs(dir_.c_str(), &space) == 0, dir_));
    const uint64_t usable_bytes = space.f_bavail * space.f_frsize / 8;
    for (size_t i = 0; i < workers_.size(); ++i) {
      BenchWorker& w = workers_[i];
      w.dir = fmt::format("{}/{}", dir_, i);
      w.data.resize(kLargeBlockBytes);
      std::ranges::generate(w.data, [&] { return static_cast<char>(w.random()); });
      RETURN_IF_ERROR(CheckCall(::mkdir(w.dir.c_str(), 0700) == 0, w.dir));
      w.large = ::open(w.PathOf("large", 0).c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
      RETURN_IF_ERROR(CheckCall(w.large >= 0, w.dir));
    }
    RunLargeFiles(std::min(kMaxLargeBytes, usable_bytes) / kLargeBlockBytes);
    RunSmallFiles(std::min({kMaxSmallFiles, usable_bytes / kSmallFileBytes, space.f_favail / 8}));
    RunMetadata(std::min(kMaxEmptyFiles, space.f_favail / 8));
    RETURN_IF_ERROR(status_);
    return rows_;
  }

 private:
  using Counts = std::vector<uint64_t>;  // Per worker.
  using Operation = std::function<Status(BenchWorker&, uint64_t)>;
  enum class Kind {
    kRead,
    kUpdate,
    kCreate,  // Gets half the time, because the files must be synced and deleted too.
  };

  Counts Share(uint64_t total) const {
    return Counts(workers_.size(), std::max<uint64_t>(total / workers_.size(), 1));
  }

  // Runs operation(worker, 0), operation(worker, 1), ... until the limit or the time is reached. Returns how
  // many each worker has completed. Does nothing after a step has failed.
  Counts Step(const std::string& name, Kind kind, uint64_t bytes_each, const Counts& limits,
              const Operation& operation) {
    if (!status_.ok()) return limits;
    if (options_.on_step) options_.on_step(name, rows_.size(), kSteps);
    const SteadyTime began = Clock::System().Steady(),
                     end = began + options_.time / kSteps / (kind == Kind::kCreate ? 2 : 1);
    Counts done(workers_.size());
    std::vector<Status> results(workers_.size());
    std::vector<std::jthread> threads;
    for (size_t t = 0; t < workers_.size(); ++t) {
      threads.emplace_back([&, t] {
        uint64_t i = 0;
        for (; i < limits[t] && results[t].ok() && (i == 0 || Clock::System().Steady() < end); ++i)
          results[t] = options_.cancelled && options_.cancelled() ? Status(Code::kInterrupted, "interrupted")
                                                                  : operation(workers_[t], i);
        done[t] = i;
        // An fsync of a directory also commits the operations that the mount has queued.
        if (results[t].ok() && kind != Kind::kRead) {
          results[t] = WithFile(workers_[t].dir, O_RDONLY, [&](int fd) {
            return CheckCall(::fsync(workers_[t].large) == 0 && ::syncfs(fd) == 0 && ::fsync(fd) == 0,
                             "sync");
          });
        }
      });
    }
    threads.clear();
    for (const Status& result : results) {
      if (status_.ok()) status_ = result;
    }
    BenchRow& row = rows_.emplace_back(BenchRow{.name = name, .elapsed = Clock::System().Steady() - began});
    for (const uint64_t count : done) row.operations += count;
    row.bytes = row.operations * bytes_each;
    return done;
  }

  void DropLargeFromPageCache() {
    for (const BenchWorker& w : workers_) ::posix_fadvise(w.large, 0, 0, POSIX_FADV_DONTNEED);
  }

  void RunLargeFiles(uint64_t max_blocks) {
    const Counts blocks =
        Step("large file write (1MiB)", Kind::kCreate, kLargeBlockBytes, Share(max_blocks),
             [](BenchWorker& w, uint64_t i) { return WriteAt(w.large, w.data, i * kLargeBlockBytes); });
    DropLargeFromPageCache();
    Step("large file read (1MiB)", Kind::kRead, kLargeBlockBytes, blocks, [](BenchWorker& w, uint64_t i) {
      return ReadAndCompare(w, w.large, i * kLargeBlockBytes, kLargeBlockBytes);
    });
    DropLargeFromPageCache();
    // Reading only a sixteenth of the pages keeps the kernel's cache from serving many of them.
    const uint64_t pages = std::ranges::min(blocks) * kLargeBlockBytes / kRandomReadBytes;
    for (const BenchWorker& w : workers_) ::posix_fadvise(w.large, 0, 0, POSIX_FADV_RANDOM);
    Step("large file random read (4KiB)", Kind::kRead, kRandomReadBytes, Counts(workers_.size(), pages / 16),
         [pages](BenchWorker& w, uint64_t) {
           return ReadAndCompare(w, w.large, w.random() % pages * kRandomReadBytes, kRandomReadBytes);
         });
  }

  void RunSmallFiles(uint64_t max_files) {
    const auto write = [](BenchWorker& w, uint64_t i) {
      return WithFile(w.PathOf("small", i), O_WRONLY | O_CREAT,
                      [&](int fd) { return WriteAt(fd, {w.data.data(), kSmallFileBytes}, 0); });
    };
    const Counts files =
        Step("small file write (64KiB)", Kind::kCreate, kSmallFileBytes, Share(max_files), write);
    Step("small file read (64KiB)", Kind::kRead, kSmallFileBytes, files, [](BenchWorker& w, uint64_t i) {
      return WithFile(w.PathOf("small", i), O_RDONLY, [&](int fd) {
        ::posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
        return ReadAndCompare(w, fd, 0, kSmallFileBytes);
      });
    });
  }

  void RunMetadata(uint64_t max_files) {
    const Counts created = Step("create", Kind::kCreate, 0, Share(max_files), [](BenchWorker& w, uint64_t i) {
      return WithFile(w.PathOf("empty", i), O_WRONLY | O_CREAT, [](int) { return Status(); });
    });
    Step("stat", Kind::kRead, 0, created, [](BenchWorker& w, uint64_t i) {
      struct stat st{};
      return CheckCall(::stat(w.PathOf("empty", i).c_str(), &st) == 0, "stat");
    });
    const Counts renamed = Step("rename", Kind::kUpdate, 0, created, [](BenchWorker& w, uint64_t i) {
      return CheckCall(::rename(w.PathOf("empty", i).c_str(), w.PathOf("renamed", i).c_str()) == 0, "rename");
    });
    Step("delete", Kind::kUpdate, 0, renamed, [](BenchWorker& w, uint64_t i) {
      return CheckCall(::unlink(w.PathOf("renamed", i).c_str()) == 0, "unlink");
    });
  }

  const std::string dir_;
  const BenchOptions& options_;
  std::vector<BenchWorker> workers_;
  std::vector<BenchRow> rows_;
  Status status_;  // The first error.
};

}  // namespace

Result<std::vector<BenchRow>> RunBenchmark(const std::string& dir, const BenchOptions& options) {
  std::string work = dir + "/curvefs-bench.XXXXXX";
  if (::mkdtemp(work.data()) == nullptr) return Fail(FromErrno(errno, "create a directory in " + dir));
  auto rows = Benchmark(work, options).Run();
  if (options.on_step) options.on_step("cleaning up", kSteps, kSteps);
  std::error_code error;
  std::filesystem::remove_all(work, error);
  if (rows && error) return Fail(FromErrno(error.value(), "remove " + work));
  return rows;
}

}  // namespace curvefs::tools
