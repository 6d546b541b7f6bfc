#include "client/commands/trace.h"

#include <fstream>
#include <map>
#include <set>
#include <utility>

#include "client/meta/request_context.h"
#include "client/vfs/path_finder.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/printable.h"

namespace curvefs::fs {
namespace {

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
  const auto length =
      std::chrono::milliseconds(std::min<uint64_t>(NumberIn(arguments, "milliseconds"), UINT32_MAX));
  const SteadyTime end = length.count() > 0 ? Clock::System().Steady() + length : SteadyTime::max();
  progress.AllowInterruption();
  const auto trace = monitor.StartTrace();
  vfs::PathFinder paths(meta);
  std::unordered_map<uint32_t, TracedProcess> processes;
  for (uint64_t dropped = 0; progress.Report({{"dropped", dropped}}).ok();) {
    if (Clock::System().Steady() >= end) return ControlFields();
    SleepFor(kBatchPause);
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
      RETURN_IF_ERROR(progress.Report(fields));
    }
  }
  return Fail(Code::kInterrupted);
}

}  // namespace curvefs::fs
