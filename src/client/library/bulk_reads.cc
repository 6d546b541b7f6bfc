#include "client/library/bulk_reads.h"

#include <algorithm>
#include <cstdlib>
#include <thread>

#include "client/commands/warmup.h"
#include "client/library/open_file.h"
#include "common/base/blocking.h"
#include "common/base/format.h"

namespace curvefs::library {
namespace {

constexpr size_t kMaxReadThreads = 32;

// The attributes of the virtual file with the counters report a length of 0, so only reading finds its end.
Result<uint64_t> MeasureLength(OpenFile& file) {
  ASSIGN_OR_RETURN(const meta::Inode inode, file.GetAttributes());
  if (inode.length > 0) return inode.length;
  char block[4096];
  for (uint64_t length = 0;; length += sizeof block) {
    ASSIGN_OR_RETURN(const size_t done, file.ReadAt(static_cast<int64_t>(length), block));
    if (done < sizeof block) return length + done;
  }
}

Result<size_t> ReadFile(Context& context, curvefs_read_request& request) try {
  ASSIGN_OR_RETURN(const auto file, OpenFile::Open(context, request.path, O_RDONLY, 0));
  if (request.buffer != nullptr)
    return file->ReadAt(request.offset, {static_cast<char*>(request.buffer), request.size});
  ASSIGN_OR_RETURN(const uint64_t length, MeasureLength(*file));
  const uint64_t skipped = std::min(length, static_cast<uint64_t>(request.offset));
  const size_t size = std::min(request.size, length - skipped);
  std::unique_ptr<char, decltype(&std::free)> buffer(static_cast<char*>(std::malloc(size + 1)), &std::free);
  if (buffer == nullptr) return Fail(Code::kNoMemory);
  ASSIGN_OR_RETURN(const size_t done, file->ReadAt(request.offset, {buffer.get(), size}));
  request.buffer = buffer.release();
  return done;
} catch (const std::exception& error) {  // Memory or threads are exhausted.
  return Fail(Code::kNoMemory, error.what());
}

class ReadBatch {
 public:
  ReadBatch(Context& context, std::span<curvefs_read_request> requests)
      : context_(context), requests_(requests), results_(requests.size()) {}

  std::vector<Result<size_t>> Run() && {
    Work();
    return std::move(results_);
  }

 private:
  // Each thread starts at most one other, and waits for it at the end.
  void Work() {
    std::jthread successor;
    const BlockingHook hook([&] {
      if (successor.joinable() || next_ >= requests_.size() || threads_ >= kMaxReadThreads) return;
      ++threads_;
      try {
        successor = std::jthread([this] { Work(); });
      } catch (const std::system_error&) {  // The existing threads finish the batch.
      }
    });
    for (size_t i; (i = next_++) < requests_.size();) results_[i] = ReadFile(context_, requests_[i]);
  }

  Context& context_;
  const std::span<curvefs_read_request> requests_;
  std::vector<Result<size_t>> results_;
  std::atomic<size_t> next_{0}, threads_{1};
};

}  // namespace

std::vector<Result<size_t>> ReadFiles(Context& context, std::span<curvefs_read_request> requests) {
  return ReadBatch(context, requests).Run();
}

Status WarmCache(Context& context, const meta::Inode& top) {
  if (context.file_system.warmable() == nullptr) {
    return {
        Code::kNotSupported,
        "this client owns no disk cache; set the option cache-dir, or warm the cache through the mount or "
        "client that opened that directory first"};
  }
  RETURN_IF_ERROR(context.CheckAccess(top, vfs::kMayRead));
  fs::ControlProgress progress(/*handler=*/nullptr);
  ASSIGN_OR_RETURN(const fs::ControlFields totals,
                   fs::Warmup(context.file_system.meta(), context.file_system.warmable(),
                              {{"inodes", std::vector{top.id.value}}}, progress));
  const auto total = [&](const char* name) { return fs::NumberIn(totals, name); };
  const auto failure = fs::TextIn(totals, "failure");
  if (!failure.empty() && total("failure_code") != static_cast<uint64_t>(Code::kNoSpace))
    return {Code::kIo, failure};
  if (total("cached_objects") == total("objects")) return {};
  return {Code::kNoSpace, fmt::format("only {} of {} bytes fit into the disk cache; raise cache-size",
                                      total("cached_bytes"), total("bytes"))};
}

}  // namespace curvefs::library
