#include "client/commands/warmup.h"

#include <algorithm>
#include <deque>
#include <map>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "client/data/object_io.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/mutex.h"
#include "common/base/wording.h"
#include "meta/model/extents.h"

namespace curvefs::fs {
namespace {

constexpr size_t kMaxQueue = 256;  // Objects that have been found but not yet processed.
constexpr auto kProgressInterval = std::chrono::milliseconds(200);

enum class WarmupMode { kFill, kCheck, kEvict };

struct WarmupObject {
  store::ObjectName name;
  uint32_t digest = 0;
  uint64_t bytes = 0;
  InodeId file;         // A file that references the object.
  uint64_t offset = 0;  // The offset of the reference in that file.
};

// Processes objects on its own threads while the caller walks the tree.
class WarmupPool {
 public:
  WarmupPool(client::MetaClient& meta, store::Warmable& cache, WarmupMode mode, size_t threads)
      : meta_(meta), cache_(cache), mode_(mode) {
    for (size_t i = 0; i < threads; ++i) threads_.emplace_back([this] { RunWorker(); });
  }
  ~WarmupPool() {
    MutexLock lock(mu_);
    stop_ = true;
    work_.NotifyAll();
  }

  // Enqueues an object. Returns false if the queue stayed full for kProgressInterval; the caller then
  // retries.
  bool Add(const WarmupObject& item) {
    MutexLock lock(mu_);
    const auto until = std::chrono::steady_clock::now() + kProgressInterval;
    while (queue_.size() >= kMaxQueue) {
      if (!progress_.WaitUntil(mu_, until) && queue_.size() >= kMaxQueue) return false;
    }
    if (!seen_.emplace(item.name.object_id, item.name.inode).second) return true;
    ++totals_["objects"];
    totals_["bytes"] += item.bytes;
    queue_.push_back(item);
    work_.NotifyOne();
    return true;
  }
  void AddFile() {
    MutexLock lock(mu_);
    ++totals_["files"];
  }
  // Waits up to kProgressInterval. Returns true if all objects have been processed.
  bool AwaitEmpty() {
    MutexLock lock(mu_);
    const auto until = std::chrono::steady_clock::now() + kProgressInterval;
    while (!(queue_.empty() && busy_ == 0) && progress_.WaitUntil(mu_, until)) {
    }
    return queue_.empty() && busy_ == 0;
  }
  // Counts the objects that later ones have evicted again. Call it once AwaitEmpty has returned true.
  void Recount() {
    MutexLock lock(mu_);
    for (const auto& [name, bytes] : filled_) {
      if (cache_.IsCached(name)) continue;
      --totals_["cached_objects"];
      totals_["cached_bytes"] -= bytes;
      if (totals_["failed"]++ == 0)
        failure_ = {Code::kNoSpace,
                    "an object was evicted again, so the cache may be too small; see --cache-size"};
    }
  }
  ControlFields Totals() {
    MutexLock lock(mu_);
    ControlFields fields(totals_.begin(), totals_.end());
    fields["failure"] = failure_.ok() ? "" : ErrorText(failure_);
    fields["failure_code"] = static_cast<uint64_t>(failure_.code());
    return fields;
  }

 private:
  // The file may have been deleted or rewritten meanwhile.
  bool IsStillReferenced(const WarmupObject& item) {
    const auto records = meta_.GetChunkRecords(item.file, item.offset, 1);
    if (!records) return records.error().code() != Code::kNotFound;
    return std::ranges::count(*records, item.name.object_id, &meta::ChunkRecord::object_id) > 0;
  }
  void RunWorker() {
    RelockableMutexLock lock(mu_);
    while (true) {
      while (!stop_ && queue_.empty()) work_.Wait(mu_);
      if (stop_) return;
      const WarmupObject item = queue_.front();
      queue_.pop_front();
      ++busy_;
      lock.Unlock();
      const bool before = cache_.IsCached(item.name);
      Status s;
      bool changed = false;
      if (mode_ == WarmupMode::kFill && !before) {
        s = cache_.Warm(item.name, item.digest);
        changed = s.ok();
        if (s.code() == Code::kNotFound && !IsStillReferenced(item)) s = {};
      } else if (mode_ == WarmupMode::kEvict) {
        changed = cache_.Evict(item.name);
      }
      const bool after = mode_ == WarmupMode::kCheck ? before : cache_.IsCached(item.name);
      lock.Lock();
      --busy_;
      ++totals_["done"];
      totals_["changed"] += changed;
      totals_["cached_objects"] += after;
      totals_["cached_bytes"] += after ? item.bytes : 0;
      if (after && mode_ == WarmupMode::kFill) filled_.emplace_back(item.name, item.bytes);
      if (!s.ok() && totals_["failed"]++ == 0) failure_ = s;
      progress_.NotifyAll();
    }
  }

  client::MetaClient& meta_;
  store::Warmable& cache_;
  const WarmupMode mode_;
  Mutex mu_;
  CondVar work_, progress_;
  std::deque<WarmupObject> queue_ CURVEFS_GUARDED_BY(mu_);
  std::set<std::pair<ObjectId, InodeId>> seen_ CURVEFS_GUARDED_BY(mu_);
  std::vector<std::pair<store::ObjectName, uint64_t>> filled_
      CURVEFS_GUARDED_BY(mu_);  // Names and sizes in bytes.
  size_t busy_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::map<std::string, uint64_t> totals_ CURVEFS_GUARDED_BY(mu_);  // See warmup.h for the names.
  Status failure_ CURVEFS_GUARDED_BY(mu_);
  std::vector<std::jthread> threads_;  // The last member, so they are joined first.
};

// Returns the objects that hold the current data of `file`.
Result<std::vector<WarmupObject>> ObjectsOf(client::MetaClient& meta, const meta::Inode& file) {
  std::vector<WarmupObject> out;
  if (file.length == 0) return out;
  auto records = meta.GetChunkRecords(file.id, 0, file.length);
  if (!records) {
    if (records.error().code() == Code::kNotFound) return out;  // The file has been deleted.
    return Fail(records.error());
  }
  std::set<size_t> visible;
  for (const curvefs::meta::Piece& piece : curvefs::meta::Resolve(*records, 0, file.length)) {
    if (piece.record >= 0) visible.insert(static_cast<size_t>(piece.record));
  }
  for (size_t i : visible) {
    const curvefs::meta::ChunkRecord& r = (*records)[i];
    if (r.is_foreign()) {
      for (const data::ObjectRef& block : data::ForeignBlocks(file.id, r, {r.offset, r.end()}))
        out.push_back({.name = block.name, .bytes = block.size, .file = file.id});
    }
    if (!r.in_object()) continue;
    out.push_back(
        {data::RefOf(meta.object_fs(), file.id, r).name, r.digest, r.object_size, file.id, r.offset});
  }
  return out;
}

}  // namespace

Result<ControlFields> Warmup(client::MetaClient& meta, store::Warmable* cache, const ControlFields& arguments,
                             ControlProgress& progress) {
  if (cache == nullptr) {
    return Fail(Code::kNotSupported,
                "this client has no disk cache; mount with --cache-dir or, without a mount, give -o "
                "cache-dir=DIR for a cache that is not in use");
  }
  const auto inodes = FieldOr<std::vector<uint64_t>>(arguments, "inodes", {});
  if (inodes.empty()) return Fail(Code::kInvalid, "the command 'warmup' needs the argument 'inodes'");
  const WarmupMode mode = FlagIn(arguments, "check")   ? WarmupMode::kCheck
                          : FlagIn(arguments, "evict") ? WarmupMode::kEvict
                                                       : WarmupMode::kFill;
  const uint64_t threads =
      std::clamp<uint64_t>(FieldOr<uint64_t>(arguments, "threads", 8), 1, kMaxWarmupThreads);
  WarmupPool pool(meta, *cache, mode, mode == WarmupMode::kFill ? threads : 1);
  // The queue is bounded, so the pool cannot tell how much is left. Small files share objects, and count by
  // their size.
  uint64_t expected_bytes = 0;
  for (const uint64_t id : inodes) {
    const auto top =
        mode == WarmupMode::kFill ? meta.GetInode(InodeIdOf(id, meta.root())) : Fail(Code::kNotSupported);
    if (!top) continue;
    RETURN_IF_ERROR(WalkTree(meta, *top, [&](const std::string&, const meta::Inode& at) {
      expected_bytes += at.is_file() ? at.bytes : 0;
      return progress.CheckCancelled();
    }));
  }
  const auto totals = [&] {
    ControlFields fields = pool.Totals();
    fields["expected_objects"] = uint64_t{expected_bytes / kBlockSize};
    return fields;
  };
  for (uint64_t id : inodes) {
    auto top = meta.GetInode(InodeIdOf(id, meta.root()));
    if (!top) {
      if (top.error().code() == Code::kNotFound) continue;
      return Fail(top.error());
    }
    RETURN_IF_ERROR(WalkTree(meta, *top, [&](const std::string&, const meta::Inode& at) -> Status {
      RETURN_IF_ERROR(progress.ReportPeriodically(totals));
      if (!at.is_file()) return {};
      pool.AddFile();
      ASSIGN_OR_RETURN(const auto objects, ObjectsOf(meta, at));
      for (const WarmupObject& item : objects) {
        while (!pool.Add(item)) RETURN_IF_ERROR(progress.ReportPeriodically(totals));
      }
      return {};
    }));
  }
  while (!pool.AwaitEmpty()) RETURN_IF_ERROR(progress.ReportPeriodically(totals));
  pool.Recount();
  return pool.Totals();
}

}  // namespace curvefs::fs
