// `curvefs fsck`, `curvefs gc` and `curvefs takeover`, which open a standalone or cluster file system without
// mounting it.
#include <algorithm>
#include <cstdlib>
#include <memory>

#include "client/fs/objects.h"
#include "client/host/mount_source.h"
#include "client/host/mount_table.h"
#include "common/config/values.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"
#include "tools/cluster/cluster_tools.h"
#include "tools/fsck/fsck.h"
#include "tools/gc/gc.h"

namespace curvefs::cli {
namespace {

constexpr size_t kMaxRowsShown = 100;
constexpr char kClusterSection[] = "Cluster file systems";

// The file system that a command works on.
struct TargetArgs {
  std::string source, mds;
  tools::ClusterAccess access;
  Command* command = nullptr;

  bool is_cluster() const { return fs::IsClusterSource(source); }
};

struct FsckArgs : TargetArgs {
  tools::FsckOptions options;
  std::string passphrase_file, rsa_key_file;
  bool json = false;
};

struct GcArgs : TargetArgs {
  tools::GcOptions options;
  bool json = false, idle = false;
};

void AddTargetArguments(Command& command, TargetArgs* args) {
  args->command = &command;
  command
      .AddPositional("FS", &args->source,
                     "The name, URL or mount point of a cluster file system, or the directory of an "
                     "unmounted standalone one.")
      .Required();
  command.BeginSection(kClusterSection);
  AddMdsAddressOption(command, &args->mds);
  AddClusterNameOption(command, &args->access.cluster);
  command.AddOption("--token-file", "FILE", &args->access.token_file,
                    "File with a read-write token, if the file system requires one. Alternatively, set "
                    "CURVEFS_TOKEN.");
  command.AddOption(
      "--data", "URL", &args->access.data,
      "The data directory (dir:PATH) or the volume (volume:PATH), if its path is different on this machine.");
  AddS3CaOption(command, &args->access.s3_ca);
  AddTlsOptions(command, &args->access.tls);
}

// Returns kInvalid if the command line has an option that applies only to a cluster.
Result<std::string> ResolveStandaloneTarget(const TargetArgs& args) {
  for (const config::Argument& argument : args.command->arguments()) {
    if (!argument.given || argument.section != kClusterSection) continue;
    return Fail(Code::kInvalid, fmt::format("{} applies only to a cluster file system (mds://HOST:PORT/NAME)",
                                            argument.name()));
  }
  return fs::ResolveStandaloneDir(args.source);
}

// Corruption that prevents a complete check counts as errors in the file system.
int ReportToolError(std::string_view command, const Status& error) {
  if (error.code() == Code::kCorrupt) return config::ReportError(command, error, kExitErrorsLeft);
  return config::ReportStatus(command, error);
}

const char* FindingLevelName(tools::Finding::Level level) {
  using Level = tools::Finding::Level;
  return level == Level::kNote ? "note" : level == Level::kRepairable ? "error" : "lost";
}

Json FsckReportToJson(const tools::FsckReport& r, int exit_code) {
  Json json = {{"exit_code", exit_code},
               {"errors", r.errors},
               {"errors_left", r.errors_left},
               {"repaired", r.repaired},
               {"counts", r.counts},
               {"directories", r.directories},
               {"files", r.files},
               {"others", r.others},
               {"orphans", r.orphans},
               {"bytes", r.bytes},
               {"objects", r.objects},
               {"verified_objects", r.verified},
               {"leaked_objects", r.leaked},
               {"leaked_bytes", r.leaked_bytes},
               {"journal_batches", r.journal_batches},
               {"findings", Json::array()}};
  for (const tools::Finding& f : r.findings)
    json["findings"].push_back({{"level", FindingLevelName(f.level)}, {"kind", f.kind}, {"what", f.what}});
  return json;
}

void PrintFsckReport(const tools::FsckReport& r, const FsckArgs& args) {
  for (size_t i = 0; i < std::min(kMaxRowsShown, r.findings.size()); ++i) {
    const tools::Finding& f = r.findings[i];
    Print("{}: {}: {}\n", FindingLevelName(f.level), f.kind, f.what);
  }
  uint64_t found = 0, lost = 0;
  for (const auto& [kind, count] : r.counts) found += count;
  for (const tools::Finding& f : r.findings) lost += f.level == tools::Finding::Level::kLost;
  if (found > kMaxRowsShown)
    Print("and {} more; --json lists up to {}\n", found - kMaxRowsShown, tools::FsckReport::kMaxFindings);
  Print("{}, {}, {}, {} in {}{}\n", CountOf(r.directories, "directory", "directories"),
        CountOf(r.files, "file"), CountOf(r.others, "other inode"), config::RoundedSize(r.bytes),
        CountOf(r.objects, "object"),
        args.options.deep ? fmt::format(" ({} read and verified)", r.verified) : "");
  if (r.orphans > 0) {
    Print("{}, {}\n", CountOf(r.orphans, "deleted file"),
          args.is_cluster() ? "still open or being purged" : "to be purged at the next mount");
  }
  if (r.leaked > 0 && !args.options.repair) {
    Print("{} ({}) can be reclaimed with 'curvefs fsck --repair'\n", CountOf(r.leaked, "unreferenced object"),
          config::RoundedSize(r.leaked_bytes));
  }
  if (args.options.repair && r.repaired > 0) Print("{} made\n", CountOf(r.repaired, "repair"));
  if (r.errors_left == 0) {
    Print("clean\n");
  } else if (args.options.repair || lost >= r.errors_left) {
    Print("{} that fsck cannot repair; restore the affected files from a backup\n",
          CountOf(r.errors_left, "error"));
  } else {
    Print("{}; run 'curvefs fsck --repair'\n", CountOf(r.errors_left, "error"));
  }
}

Result<tools::FsckReport> CheckTarget(FsckArgs args) {
  ProgressLine progress("checking");
  args.options.progress = [&](uint64_t done, uint64_t total) { progress.ShowCount(done, total, "objects"); };
  if (args.is_cluster()) return tools::RunClusterFsck(Disk::Posix(), args.source, args.access, args.options);
  ASSIGN_OR_RETURN(const std::string dir, ResolveStandaloneTarget(args));
  return tools::Fsck(Disk::Posix(), dir, args.options);
}

Result<int> RunFsck(FsckArgs args) {
  ASSIGN_OR_RETURN(args.source, ResolveSource(args.source, args.mds, Prefer::kPath));
  auto secret = fs::ReadSecret(Disk::Posix(), args.passphrase_file, args.rsa_key_file,
                               std::getenv(fs::kPassphraseVariable));
  if (!secret) return config::ReportError("fsck", secret.error(), kExitUsage);
  args.options.secret = *std::move(secret);
  if (args.options.deep) args.access.secret = args.options.secret;
  const auto report = CheckTarget(args);
  if (!report) return ReportToolError("fsck", report.error());
  const int exit_code = report->errors_left > 0 ? kExitErrorsLeft
                        : report->repaired > 0  ? kExitRepaired
                                                : kExitOk;
  if (args.json) {
    PrintJson(FsckReportToJson(*report, exit_code));
  } else {
    PrintFsckReport(*report, args);
  }
  return exit_code;
}

Json GcReportToJson(const tools::GcReport& r) {
  Json json = {{"found", r.found},           {"bytes", r.bytes},   {"deleted", r.deleted},
               {"kept_young", r.kept_young}, {"in_use", r.in_use}, {"waiting", r.waiting},
               {"objects", Json::array()}};
  for (const tools::GcObject& o : r.objects) {
    json["objects"].push_back(
        {{"name", o.name.ToString()},
         {"bytes", o.size},
         {"age_seconds", std::chrono::duration_cast<std::chrono::seconds>(o.age).count()}});
  }
  return json;
}

void PrintGcReport(const tools::GcReport& r, const GcArgs& args) {
  Table table({{"OBJECT"}, {"SIZE", Table::kRight}});
  for (size_t i = 0; i < std::min(kMaxRowsShown, r.objects.size()); ++i)
    table.AddRow(r.objects[i].name.ToString(), config::RoundedSize(r.objects[i].size));
  if (!r.objects.empty()) table.Print();
  if (r.found > kMaxRowsShown) Print("and {} more\n", r.found - kMaxRowsShown);
  Print("{}, {}{}\n", CountOf(r.found, "unreferenced object"), config::RoundedSize(r.bytes),
        r.found == 0          ? ""
        : args.options.remove ? "; deleted"
                              : "; use --delete to delete them");
  if (r.kept_young > 0) {
    Print("skipped {} younger than {}\n", CountOf(r.kept_young, "unreferenced object"),
          config::FormatExactDuration(args.options.older_than));
  }
  Print("{} in use\n", CountOf(r.in_use, "object"));
  if (r.waiting > 0)
    Print("{} to be deleted by {} mount\n", CountOf(r.waiting, "freed object"),
          args.is_cluster() ? "a" : "the next");
}

Result<tools::GcReport> CollectTarget(GcArgs args) {
  ProgressLine progress("collecting garbage");
  args.options.progress = [&](uint64_t done, uint64_t total) { progress.ShowCount(done, total, "objects"); };
  if (args.is_cluster())
    return tools::RunClusterGc(Disk::Posix(), args.source, args.access, args.options, args.idle);
  ASSIGN_OR_RETURN(const std::string dir, ResolveStandaloneTarget(args));
  return tools::Gc(Disk::Posix(), Clock::System(), dir, args.options);
}

Result<int> RunGc(GcArgs args) {
  ASSIGN_OR_RETURN(args.source, ResolveSource(args.source, args.mds, Prefer::kPath));
  const auto report = CollectTarget(args);
  if (!report) return ReportToolError("gc", report.error());
  if (args.json) {
    PrintJson(GcReportToJson(*report));
  } else {
    PrintGcReport(*report, args);
  }
  return kExitOk;
}

Status RunTakeover(TargetArgs args) {
  ASSIGN_OR_RETURN(args.source, ResolveSource(args.source, args.mds, Prefer::kPath));
  if (args.is_cluster()) {
    RETURN_IF_ERROR(tools::TakeOverClusterStore(Disk::Posix(), args.source, args.access));
  } else {
    ASSIGN_OR_RETURN(const std::string dir, ResolveStandaloneTarget(args));
    RETURN_IF_ERROR(fs::TakeOverStore(Disk::Posix(), dir));
  }
  Print(
      "{} owns its data store now; other copies can only read.\n"
      "Mount it again to write. 'curvefs fsck' lists the files whose data the former owner has deleted.\n",
      args.source);
  return {};
}

}  // namespace

void AddFsckCommand(Command& parent) {
  auto args = std::make_shared<FsckArgs>();
  Command& command = parent.AddCommand("fsck", "Check a file system and optionally repair it");
  command.SetDescription(
      "A cluster file system can be checked while it is mounted, but must be unmounted everywhere for a "
      "repair.\n\n"
      "Exit codes: 0 clean, 1 repaired, 4 errors remain, 8 the check failed, 16 usage error.");
  command.AddFlag("--repair", &args->options.repair,
                  "Repair the errors that can be repaired. Files that no directory refers to are linked into "
                  "/lost+found.");
  command.AddFlag("--deep", &args->options.deep, "Also read every object and verify its checksums.");
  command.AddOption(
      "--encrypt-passphrase-file", "FILE", &args->passphrase_file,
      "File with the passphrase of an encrypted file system, which --deep needs. Alternatively, "
      "set CURVEFS_PASSPHRASE.");
  command.AddOption("--encrypt-rsa-key", "FILE", &args->rsa_key_file,
                    "Private RSA key (PEM), if the file system is encrypted with one.");
  AddJsonFlag(command, &args->json);
  AddTargetArguments(command, args.get());
  command.AddExample("curvefs fsck /srv/fs");
  command.AddExample("curvefs fsck --repair /srv/fs");
  command.AddExample("curvefs fsck --deep mds://10.0.0.1:8300/home");
  command.SetActionWithExitCode([args] { return RunFsck(*args); });
}

void AddGcCommand(Command& parent) {
  auto args = std::make_shared<GcArgs>();
  Command& command = parent.AddCommand("gc", "Find and delete objects that no file refers to");
  command.SetDescription(
      "A mount cleans up after a crash automatically. Use gc for other leaks, for example after the metadata "
      "was restored from a backup. A cluster file system can remain mounted.\n\n"
      "Exit codes: 0 success, 4 the metadata has errors (run fsck first), 8 failure, 16 usage error.");
  command.AddFlag("--delete", &args->options.remove, "Delete the objects. Without it, they are only listed.");
  command.AddOption("--older-than", "TIME", &args->options.older_than,
                    "Skip objects that are younger than this. With 0s, their age is not checked.");
  command.AddFlag(
      "--idle", &args->idle,
      "Confirm that no mount is writing, which allows --delete with an --older-than below 10m while "
      "the file system is mounted.");
  AddJsonFlag(command, &args->json);
  AddTargetArguments(command, args.get());
  command.AddExample("curvefs gc /srv/fs");
  command.AddExample("curvefs gc mds://10.0.0.1:8300/home --older-than 1d --delete");
  command.SetActionWithExitCode([args] { return RunGc(*args); });
}

void AddTakeoverCommand(Command& parent) {
  auto args = std::make_shared<TargetArgs>();
  Command& command =
      parent.AddCommand("takeover", "Make a restored or copied file system the owner of its data store");
  command.SetDescription(
      "Only one copy of a file system's metadata may write to the data store or delete from it. After this "
      "command, that is FS, and all other copies, including those that are mounted, can only read. Do not "
      "use it in a restore drill: a copy can be read without it.");
  AddTargetArguments(command, args.get());
  command.AddExample("curvefs takeover /srv/restored");
  command.AddExample("curvefs takeover mds://10.0.0.1:8300/home");
  command.SetAction([args] { return RunTakeover(*args); });
}

}  // namespace curvefs::cli
