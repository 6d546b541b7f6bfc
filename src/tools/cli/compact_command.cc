#include <memory>

#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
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
  for (const char* name : kCompactCounters) (*json)[name] = NumberIn(fields, name);
}

std::string CompactCountersText(const fs::ControlFields& fields) {
  const auto counter = [&](int i) { return NumberIn(fields, kCompactCounters[i]); };
  return fmt::format("objects {} -> {}, read requests {} -> {}", counter(0), counter(1), counter(2),
                     counter(3));
}

Status CompactPath(Connections& connections, const std::string& path, const CompactArgs& args,
                   Json* results) {
  ASSIGN_OR_RETURN(const FilePath target, connections.Open(path, Connections::kWrite));
  ASSIGN_OR_RETURN(const auto st, target.Stat(/*follow_link=*/false));
  Json changed_files = Json::array();
  std::optional<ProgressLine> progress(std::in_place, "compacting");
  const auto on_file = [&](const fs::ControlFields& fields) {
    if (!fields.contains("path"))
      return progress->ShowCount(NumberIn(fields, "done_bytes"), NumberIn(fields, "total_bytes"), "bytes");
    const std::string relative = TextIn(fields, "path");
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
  ASSIGN_OR_RETURN(const fs::ControlFields total, target.Call({"compact", {{"inode", st.st_ino}}}, on_file));
  progress.reset();
  const uint64_t files = NumberIn(total, "files");
  const uint64_t changed = NumberIn(total, "changed");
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

int RunCompact(Connections& connections, const CompactArgs& args) {
  int exit_code = kExitOk;
  Json results = Json::array();
  for (const std::string& path : args.paths) {
    if (const Status s = CompactPath(connections, path, args, &results); !s.ok())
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
      "Directories are processed recursively. The files can remain in use. A mount also compacts heavily "
      "fragmented files automatically. Only root "
      "and the user who mounted the file system can run this command.");
  command.AddPositional("PATH", &args->paths, kAnyPathHelp).Required().Repeated();
  command.AddFlag("-q,--quiet", &args->quiet, "Print only the totals, not each compacted file.");
  AddJsonFlag(command, &args->json);
  command.AddExample("curvefs compact /mnt/database");
  Connections::SetActionWithExitCode(
      command, [args](Connections& connections) { return RunCompact(connections, *args); });
}

}  // namespace curvefs::cli
