#include "fs/trace.h"

#include <fstream>
#include <map>
#include <set>
#include <unordered_map>
#include <utility>

#include "base/format.h"
#include "base/printable.h"
#include "client/request_context.h"
#include "client/rpc/pause.h"

namespace curvefs::fs {
namespace {

// The kernel names inodes, not paths. This class learns names from the traced operations, and finds other
// names by listing the parent directory. Nothing has to be recorded while no trace is running.
class PathFinder {
 public:
  explicit PathFinder(client::MetaClient& meta) : meta_(meta) {}

  // Call it after the paths of the operation have been determined.
  void Learn(const vfs::OperationRecord& r) {
    if (entries_.size() > kMaxEntries) {
      entries_.clear();
      inodes_.clear();
      listed_.clear();
    }
    if (r.error != 0 || r.name == "." || r.name == "..") return;
    if (r.found) Add(r.found, {r.inode, r.name});
    if (r.kind != vfs::OperationKind::kRename) return;
    if (const auto moved = inodes_.extract({r.inode, r.name}))
      Add(moved.mapped(), {r.new_parent, r.new_name});
  }

  // Returns the path from the root of the mount. A part that is unknown appears as "<inode N>".
  std::string PathOf(InodeId inode, std::string_view name) {
    constexpr int kMaxDepth = 256;  // Outdated entries can form a cycle.
    std::string path = name.empty() ? "" : "/" + ToPrintable(name);
    for (int depth = 0; inode != meta_.root(); ++depth) {
      if (!entries_.contains(inode)) Search(inode);
      const Entry& entry = entries_[inode];
      if (!entry.first || depth == kMaxDepth) return fmt::format("<inode {}>{}", inode, path);
      path.insert(0, "/" + ToPrintable(entry.second));
      inode = entry.first;
    }
    return path.empty() ? "/" : path;
  }

 private:
  using Entry = std::pair<InodeId, std::string>;  // The parent, which is 0 if it is unknown, and the name.
  static constexpr size_t kMaxEntries = 500'000;

  void Add(InodeId inode, Entry entry) {
    inodes_[entry] = inode;
    entries_[inode] = std::move(entry);
  }

  // Retains the whole listing, because siblings are usually accessed together.
  void Search(InodeId inode) {
    constexpr uint32_t kPage = 1024;
    // While the metaservers are down, the trace must go on without paths.
    if (Clock::System().Steady() < pause_until_) return;
    const client::MetadataTimeLimit limit(std::chrono::seconds(1));
    const InodeId parent = meta_.GetInode(inode).value_or(meta::Inode()).parent;
    for (uint64_t cookie = 0; parent && entries_.size() <= kMaxEntries && listed_[parent] < kMaxListings;) {
      const auto page = meta_.List(parent, cookie, kPage, false);
      if (!page || page->empty()) break;
      for (const auto& entry : *page) Add(entry.dentry.inode, {parent, entry.name});
      cookie = page->back().cookie;
    }
    ++listed_[parent];
    if (client::MetadataTimeLimit::Expired())
      pause_until_ = Clock::System().Steady() + std::chrono::seconds(5);
  }

  static constexpr int kMaxListings = 3;  // Per directory.
  client::MetaClient& meta_;
  std::unordered_map<InodeId, Entry> entries_;
  std::map<Entry, InodeId> inodes_;
  std::unordered_map<InodeId, int> listed_;
  SteadyTime pause_until_{};
};

struct TracedProcess {
  uint64_t pid = 0;
  std::string name;
};

// Returns the thread's own id and no name if it has exited.
TracedProcess ProcessOfThread(uint32_t tid) {
  TracedProcess process{tid, tid == 0 ? "kernel" : ""};
  std::ifstream status(fmt::format("/proc/{}/status", tid));
  for (std::string line; std::getline(status, line);) {
    if (line.starts_with("Name:\t")) process.name = ToPrintable(line.substr(6));
    if (line.starts_with("Tgid:\t")) process.pid = std::strtoull(line.c_str() + 6, nullptr, 10);
  }
  return process;
}

}  // namespace

Result<ControlFields> TraceOperations(client::MetaClient& meta, vfs::OperationMonitor& monitor,
                                      const ControlFields& arguments, ControlProgress& progress) {
  constexpr Duration kMaxSilence = std::chrono::milliseconds(100), kBatchPause = std::chrono::milliseconds(5);
  constexpr size_t kMaxProcesses = 10'000;
  const auto length = std::chrono::milliseconds(
      std::min<uint64_t>(FieldOr<uint64_t>(arguments, "milliseconds", 0), UINT32_MAX));
  const SteadyTime end = length.count() > 0 ? Clock::System().Steady() + length : SteadyTime::max();
  const auto trace = monitor.StartTrace();
  PathFinder paths(meta);
  std::unordered_map<uint32_t, TracedProcess> processes;
  for (uint64_t dropped = 0; progress.Report({{"dropped", dropped}});) {
    if (Clock::System().Steady() >= end) return ControlFields();
    client::PauseFor(kBatchPause);
    const std::vector<vfs::OperationRecord> records = trace->Take(kMaxSilence, &dropped);
    // Names change at exec, so they are read again for each batch, and before the processes exit.
    if (processes.size() > kMaxProcesses) processes.clear();
    std::set<uint32_t> threads;
    for (const vfs::OperationRecord& r : records) threads.insert(r.pid);
    for (const uint32_t tid : threads) {
      if (TracedProcess now = ProcessOfThread(tid); !now.name.empty() || !processes.contains(tid))
        processes[tid] = std::move(now);
    }
    for (const vfs::OperationRecord& r : records) {
      const auto ns = [](Duration time) { return static_cast<uint64_t>(time.count()); };
      ControlFields fields{{"time_ns", static_cast<uint64_t>(r.ended.ns)},
                           {"operation", std::string(vfs::kOperationNames[std::to_underlying(r.kind)])},
                           {"path", paths.PathOf(r.inode, r.name)},
                           {"pid", processes[r.pid].pid},
                           {"process", processes[r.pid].name},
                           {"uid", uint64_t{r.uid}},
                           {"errno", static_cast<uint64_t>(r.error)},
                           {"total_ns", ns(r.total)}};
      const std::pair<const char*, uint64_t> optional[] = {
          {"offset", r.offset},      {"bytes", r.bytes},
          {"queued", r.queued},      {"metadata_ns", ns(r.metadata)},
          {"store_ns", ns(r.store)}, {"recall_ns", ns(r.recall)}};
      for (const auto& [name, value] : optional) {
        if (value != 0) fields[name] = value;
      }
      if (r.new_parent) fields["new_path"] = paths.PathOf(r.new_parent, r.new_name);
      paths.Learn(r);
      if (!progress.Report(fields)) return Fail(Code::kInterrupted);
    }
  }
  return Fail(Code::kInterrupted);
}

}  // namespace curvefs::fs
