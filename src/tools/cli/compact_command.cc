#include <memory>

#include "client/control/control_client.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"

namespace curvefs::cli {
namespace {

struct CompactArgs {
  std::vector<std::string> paths;
  bool json = false, quiet = false;
};

constexpr const char* kCompactCounters[] = {"objects_before", "objects_after", "requests_before",
                                            "requests_after"};

void AddCompactCounters(const fs::ControlFields& fields, Json* json) {
  for (const char* name : kCompactCounters) (*json)[name] = fs::FieldOr<uint64_t>(fields, name, 0);
}

std::string CompactCountersText(const fs::ControlFields& fields) {
  const auto counter = [&](int i) { return fs::FieldOr<uint64_t>(fields, kCompactCounters[i], 0); };
  return fmt::format("objects {} -> {}, read requests {} -> {}", counter(0), counter(1), counter(2),
                     counter(3));
}

Status CompactPath(const std::string& path, const CompactArgs& args, Json* results) {
  ASSIGN_OR_RETURN(const fs::PathInMount target, fs::FindPathInMount(path));
  Json changed_files = Json::array();
  std::optional<ProgressLine> progress(std::in_place, "compacting");
  const auto on_file = [&](const fs::ControlFields& fields) {
    if (!fields.contains("path"))
      return progress->ShowCount(fs::FieldOr<uint64_t>(fields, "done_bytes", 0),
                                 fs::FieldOr<uint64_t>(fields, "total_bytes", 0), "bytes");
    const std::string relative = fs::FieldOr<std::string>(fields, "path", "");
    const std::string name = relative.empty() ? path : path + "/" + relative;
    if (args.json) {
      Json file = {{"path", name}};
      AddCompactCounters(fields, &file);
      changed_files.push_back(std::move(file));
    } else if (!args.quiet) {
      progress->Clear();
      Print("{}: {}\n", name, CompactCountersText(fields));
    }
  };
  ASSIGN_OR_RETURN(const fs::ControlFields total,
                   fs::ControlClient(target).Call({"compact", {{"inode", target.inode}}}, on_file));
  progress.reset();
  const uint64_t files = fs::FieldOr<uint64_t>(total, "files", 0);
  const uint64_t changed = fs::FieldOr<uint64_t>(total, "changed", 0);
  if (!args.json) {
    Print("{}: {}, {} compacted; {}\n", path, CountOf(files, "file"), changed, CompactCountersText(total));
    return {};
  }
  Json result = {{"path", path}, {"files", files}, {"changed", changed}};
  AddCompactCounters(total, &result);
  result["changed_files"] = std::move(changed_files);
  results->push_back(std::move(result));
  return {};
}

int RunCompact(const CompactArgs& args) {
  int exit_code = kExitOk;
  Json results = Json::array();
  for (const std::string& path : args.paths) {
    if (const Status s = CompactPath(path, args, &results); !s.ok())
      exit_code = config::ReportError("compact", s, kExitFailed);
  }
  if (args.json) PrintJson(results);
  return exit_code;
}

}  // namespace

void AddCompactCommand(Command& parent) {
  auto args = std::make_shared<CompactArgs>();
  Command& command = parent.AddCommand("compact", "Rewrite fragmented files into fewer, larger objects");
  command.SetDescription(
      "The files can remain in use. A mount also compacts heavily fragmented files automatically. Only root "
      "and the user who mounted the file system can run this command.");
  command.AddPositional("PATH", &args->paths, "Files in a mount, or directories to process recursively.")
      .Required()
      .Repeated();
  command.AddFlag("-q,--quiet", &args->quiet, "Print only the totals, not each compacted file.");
  AddJsonFlag(command, &args->json);
  command.AddExample("curvefs compact /mnt/database");
  command.SetActionWithExitCode([args] { return RunCompact(*args); });
}

}  // namespace curvefs::cli
