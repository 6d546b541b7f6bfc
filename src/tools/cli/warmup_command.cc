#include <algorithm>
#include <iostream>
#include <map>
#include <memory>

#include "client/commands/warmup.h"
#include "common/config/values.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/output.h"

namespace curvefs::cli {
namespace {

constexpr size_t kMaxInodesPerRequest = 4096;
constexpr const char* kWarmupCounters[] = {"files",        "objects", "bytes", "cached_objects",
                                           "cached_bytes", "changed", "failed"};

struct WarmupArgs {
  std::vector<std::string> paths;
  bool check = false, evict = false, json = false, quiet = false;
  uint64_t threads = 8;
};

struct WarmupTotals {
  std::map<std::string, uint64_t> counters;
  std::string first_failure;
  bool has_invalid_path = false;
};

// Sends the paths to their mounts in batches. An invalid path is reported and skipped.
Status SendWarmupRequests(Connections& connections, const WarmupArgs& args, WarmupTotals* totals) {
  std::map<FilePath, std::vector<uint64_t>> inodes_by_root;
  std::optional<ProgressLine> progress;
  if (!args.quiet) progress.emplace(args.check ? "checking" : args.evict ? "evicting" : "downloading");
  const auto show_progress = [&](const fs::ControlFields& fields) {
    const auto counter = [&](const char* name) { return NumberIn(fields, name); };
    if (progress)
      progress->ShowCount(
          totals->counters["objects"] + counter("done"),
          totals->counters["objects"] + std::max(counter("objects"), counter("expected_objects")), "objects");
  };
  const auto flush = [&](const FilePath& root) -> Status {
    std::vector<uint64_t> inodes;
    inodes.swap(inodes_by_root[root]);
    if (inodes.empty()) return {};
    const fs::ControlRequest request{"warmup",
                                     {{"inodes", std::move(inodes)},
                                      {"check", args.check},
                                      {"evict", args.evict},
                                      {"threads", args.threads}}};
    ASSIGN_OR_RETURN(const fs::ControlFields result, root.Call(request, show_progress));
    for (const char* name : kWarmupCounters) totals->counters[name] += NumberIn(result, name);
    if (totals->first_failure.empty()) totals->first_failure = TextIn(result, "failure");
    return {};
  };
  const auto add = [&](const std::string& path) -> Status {
    ASSIGN_OR_RETURN(const FilePath file, connections.Open(path, Connections::kRead));
    const auto st = file.Stat(/*follow_link=*/false);
    const auto root = st ? file.Root() : Fail(st.error());
    if (!root) {
      totals->has_invalid_path = true;
      config::ReportError("warmup", root.error(), kExitFailed);
      return {};
    }
    auto& inodes = inodes_by_root[*root];
    inodes.push_back(st->st_ino);
    return inodes.size() < kMaxInodesPerRequest ? Status() : flush(*root);
  };
  for (const std::string& path : args.paths) {
    if (path != "-") {
      RETURN_IF_ERROR(add(path));
      continue;
    }
    for (std::string line; std::getline(std::cin, line);) {
      if (!line.empty()) RETURN_IF_ERROR(add(line));
    }
  }
  for (const auto& [root, inodes] : inodes_by_root) RETURN_IF_ERROR(flush(root));
  return {};
}

Result<int> RunWarmup(Connections& connections, const WarmupArgs& args) {
  WarmupTotals totals;
  if (const Status s = SendWarmupRequests(connections, args, &totals); !s.ok())
    return config::ReportError("warmup", s, kExitFailed);
  auto& counters = totals.counters;
  Json json;
  for (const char* name : kWarmupCounters) json[name] = counters[name];
  std::string text = fmt::format(
      "{}, {} in {}; cached: {} in {}", CountOf(counters["files"], "file"),
      config::RoundedSize(counters["bytes"]), CountOf(counters["objects"], "object"),
      config::RoundedSize(counters["cached_bytes"]), CountOf(counters["cached_objects"], "object"));
  if (!args.check) text += fmt::format("; {} {}", counters["changed"], args.evict ? "evicted" : "downloaded");
  PrintResult(args.json, json, text);
  if (counters["failed"] > 0) {
    return Fail(Code::kIo, fmt::format("failed to download {}; the first error was: {}",
                                       CountOf(counters["failed"], "object"), totals.first_failure));
  }
  return totals.has_invalid_path ? kExitFailed : kExitOk;
}

}  // namespace

void AddWarmupCommand(Command& parent) {
  auto args = std::make_shared<WarmupArgs>();
  Command& command = parent.AddCommand("warmup", "Download files into a mount's disk cache or cache group");
  command.SetDescription(
      "Directories are processed recursively. With -, paths are read from standard input, one per line. A "
      "mount must use --cache-dir; without a mount, give -o cache-dir=DIR.\n\n"
      "The totals count only stored objects, so they exclude buffered writes "
      "and small files that are stored in the metadata. Only root and the user who mounted the file system "
      "can run this command.");
  command.AddPositional("PATH", &args->paths, kAnyPathHelp).Required().Repeated();
  command.AddFlag("--check", &args->check, "Only report how much of the data is cached.");
  command.AddFlag("--evict", &args->evict, "Remove the files from the cache, except for pending uploads.")
      .Excludes("--check");
  command.AddOption("--threads", "N", &args->threads, "Number of concurrent downloads.")
      .InRange(1, fs::kMaxWarmupThreads);
  command.AddFlag("-q,--quiet", &args->quiet, "Do not show the progress.");
  AddJsonFlag(command, &args->json);
  command.AddExample("curvefs warmup /mnt/dataset");
  command.AddExample("curvefs warmup --check /mnt");
  command.AddExample("find /mnt -name '*.idx' | curvefs warmup --threads 32 -");
  Connections::SetActionWithExitCode(
      command, [args](Connections& connections) { return RunWarmup(connections, *args); });
}

}  // namespace curvefs::cli
