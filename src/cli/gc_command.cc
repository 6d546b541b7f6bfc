#include <CLI/CLI.hpp>
#include <cstdio>
#include <memory>
#include <nlohmann/json.hpp>

#include "cli/checked_cluster.h"
#include "cli/commands.h"
#include "cli/progress_line.h"
#include "config/values.h"
#include "fs/mount_source.h"
#include "mount/mounts.h"
#include "tools/gc/gc.h"

namespace curvefs::cli {
namespace {

constexpr Duration kNamedSurely =
    std::chrono::minutes(10);  // after it was stored, unless nobody can be reached

using Json = nlohmann::ordered_json;

struct GcArgs {
  std::string place, older_than = "1h";  // a directory, or of a cluster
  ClusterArgs cluster;
  bool remove = false, json = false, idle = false;
};

void PrintJson(const tools::GcReport& r) {
  Json j = {{"found", r.found},           {"bytes", r.bytes},   {"deleted", r.deleted},
            {"kept_young", r.kept_young}, {"in_use", r.in_use}, {"waiting", r.waiting},
            {"objects", Json::array()}};
  for (const tools::GcObject& o : r.objects) {
    j["objects"].push_back(
        {{"name", o.name.ToString()},
         {"bytes", o.size},
         {"age_seconds", std::chrono::duration_cast<std::chrono::seconds>(o.age).count()}});
  }
  std::printf("%s\n", j.dump(2).c_str());
}

void Print(const tools::GcReport& r, const GcArgs& args) {
  auto u = [](uint64_t v) { return static_cast<unsigned long long>(v); };
  constexpr size_t kShown = 100;
  for (size_t i = 0; i < std::min(kShown, r.objects.size()); ++i) {
    const tools::GcObject& o = r.objects[i];
    std::printf("%s  %s\n", o.name.ToString().c_str(), config::RoundedSize(o.size).c_str());
  }
  if (r.found > kShown) std::printf("and %llu more\n", u(r.found - kShown));
  std::printf("%llu objects that nothing names, %s%s\n", u(r.found), config::RoundedSize(r.bytes).c_str(),
              r.found == 0  ? ""
              : args.remove ? "; deleted"
                            : "; --delete deletes them");
  if (r.kept_young > 0)
    std::printf("%llu more are younger than %s and kept\n", u(r.kept_young), args.older_than.c_str());
  std::printf("%llu objects are in use\n", u(r.in_use));
  if (r.waiting > 0) {
    std::printf("%llu objects wait for deletion by %s mount\n", u(r.waiting),
                fs::IsClusterPlace(args.place) ? "a" : "the next");
  }
}

Result<tools::GcReport> CollectCluster(const GcArgs& args, const tools::GcOptions& options) {
  ASSIGN_OR_RETURN(CheckedCluster fs, OpenCluster(Disk::Posix(), args.place, args.cluster, !args.remove));
  RETURN_IF_ERROR(fs.opened.writable);
  if (args.remove && fs.mounted && !args.idle && options.older_than < kNamedSurely) {
    return Fail(
        Code::kInvalid,
        "a mount stores objects before it names them, and may be about to: give --older-than 10m or more, "
        "or unmount the file system everywhere first, or say that nobody writes to it (--idle)");
  }
  return tools::GcCluster(*fs.state, Clock::System(), *fs.opened.store, options);
}

Result<tools::GcReport> CollectDirectory(const GcArgs& args, const tools::GcOptions& options) {
  RETURN_IF_ERROR(CheckNoClusterOptions(args.cluster));
  ASSIGN_OR_RETURN(const std::string dir, mount::DirectoryOfFs(args.place));
  return tools::Gc(Disk::Posix(), Clock::System(), dir, options);
}

int RunGc(const GcArgs& args) {
  auto older_than = config::ParseDuration(args.older_than);
  if (!older_than) return Complain("gc", older_than.error(), kExitUsage);
  ProgressLine progress("objects");
  tools::GcOptions options{.remove = args.remove, .older_than = *older_than, .progress = nullptr};
  options.progress = [&](uint64_t done, uint64_t total) { progress.Show(done, total); };
  auto report =
      fs::IsClusterPlace(args.place) ? CollectCluster(args, options) : CollectDirectory(args, options);
  progress.End();
  if (!report) {
    const Code code = report.error().code();
    return Complain("gc", report.error(),
                    code == Code::kCorrupt   ? kExitErrorsLeft
                    : code == Code::kInvalid ? kExitUsage
                                             : kExitFailed);
  }
  if (args.json) {
    PrintJson(*report);
  } else {
    Print(*report, args);
  }
  return kExitOk;
}

}  // namespace

void AddGc(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<GcArgs>();
  CLI::App* command =
      app.add_subcommand("gc", "List the objects of a file system that nothing names; delete them");
  command
      ->add_option("FS", args->place,
                   "The directory of a file system that is not mounted; or one of a cluster, mounted or not: "
                   "mds://HOST:PORT,…/NAME")
      ->type_name("")
      ->required();
  command
      ->add_option("--older-than", args->older_than,
                   "Leave younger objects alone; 0s: do not ask the store for their age")
      ->capture_default_str();
  command->add_flag("--delete", args->remove, "Delete them; without it nothing is changed");
  command->add_flag(
      "--idle", args->idle,
      "Nobody writes to the file system, though it is mounted: --delete may take younger objects "
      "than 10m, too");
  command->add_flag("--json", args->json, "Print one JSON object");
  AddClusterOptions(*command, &args->cluster);
  command->footer(
      "A mount removes by itself what a crash has left. gc is for what comes from elsewhere, as when the "
      "metadata "
      "were restored from a backup.\n\n"
      "Exit codes: 0 done, 4 the metadata have errors (fsck first), 8 could not, 16 usage.\n\n"
      "Examples:\n  curvefs gc /srv/fs\n  curvefs gc /srv/fs --older-than 1d --delete\n"
      "  curvefs gc mds://10.0.0.1:8300/home");
  command->callback([=] { *exit_code = RunGc(*args); });
}

}  // namespace curvefs::cli
