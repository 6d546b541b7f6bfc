// `curvefs fsck`, `gc`, `dump` and `takeover`, which open a standalone or cluster file system without
// mounting it.
#include <absl/strings/str_join.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <memory>

#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/stores/objects.h"
#include "common/base/private_path.h"
#include "common/config/values.h"
#include "tools/admin/fork_restore.h"
#include "tools/backup/dump.h"
#include "tools/backup/outdated_copy.h"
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
  bool json = false;

  bool is_cluster() const { return fs::IsClusterSource(source); }
};

struct FsckArgs : TargetArgs {
  tools::FsckOptions options;
  std::string passphrase_file, rsa_key_file;
};

struct GcArgs : TargetArgs {
  tools::GcOptions options;
  bool idle = false;
};

struct DumpArgs : TargetArgs {
  std::string file = "-";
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
  AddTokenFileOption(command, &args->access.token_file);
  command.AddOption(
      "--data", "URL", &args->access.data,
      "The data directory (dir:PATH) or the volume (volume:PATH), if its path is different on this machine.");
  AddS3CaOption(command, &args->access.s3_ca);
  AddTlsOptions(command, &args->access.tls);
}

// Replaces `args.source` by a cluster's URL or an absolute directory. Returns kInvalid if a directory comes
// with an option that applies only to a cluster.
Status ResolveTarget(TargetArgs& args, bool modifies) {
  if (modifies) RETURN_IF_ERROR(CheckUnambiguous(args.source, args.mds));
  ASSIGN_OR_RETURN(args.source, ResolveSource(args.source, args.mds, Prefer::kPath));
  if (args.is_cluster()) return {};
  for (const config::Argument& argument : args.command->arguments()) {
    if (!argument.given || argument.section != kClusterSection) continue;
    return {Code::kInvalid,
            fmt::format("{} applies only to a cluster file system (mds://HOST:PORT/NAME)", argument.name())};
  }
  ASSIGN_OR_RETURN(args.source, fs::ResolveStandaloneDir(args.source));
  return {};
}

// Corruption that prevents a complete check counts as errors in the file system.
int ReportToolError(std::string_view command, const Status& error) {
  if (error.code() == Code::kCorrupt) return config::ReportError(command, error, kExitErrorsLeft);
  return config::ReportStatus(command, error);
}

const char* FindingLevelName(tools::Finding::Level level) {
  using Level = tools::Finding::Level;
  if (level == Level::kUnchecked) return "unchecked";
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
  uint64_t found = 0, lost = 0, imported = 0;
  for (const auto& [kind, count] : r.counts) {
    found += count;
    if (kind == "missing-import" || kind == "unreadable-import") imported += count;
  }
  for (const tools::Finding& f : r.findings) lost += f.level >= tools::Finding::Level::kLost;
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
    Print("{} ({}) can be reclaimed with 'curvefs gc --delete'\n", CountOf(r.leaked, "unreferenced object"),
          config::RoundedSize(r.leaked_bytes));
  }
  if (args.options.repair && r.repaired > 0) Print("{} made\n", CountOf(r.repaired, "repair"));
  if (r.errors_left == 0) {
    Print("clean\n");
  } else if (imported >= r.errors_left) {
    Print(
        "{} in imported buckets, which fsck cannot repair; make the objects readable again, repeat the "
        "import, or delete the affected files and snapshots\n",
        CountOf(r.errors_left, "error"));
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
  if (args.is_cluster()) return tools::RunClusterFsck(args.source, args.access, args.options);
  return tools::Fsck(Disk::Posix(), args.source, args.options);
}

Result<int> RunFsck(FsckArgs args) {
  RETURN_IF_ERROR(ResolveTarget(args, args.options.repair));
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
  Json json = {{"found", r.found},
               {"bytes", r.bytes},
               {"deleted", r.deleted},
               {"kept_young", r.kept_young},
               {"kept_for_backups", r.kept_for_backups},
               {"in_use", r.in_use},
               {"waiting", r.waiting},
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
  if (r.kept_for_backups > 0)
    Print("skipped {} that backups from before the restore may need until they expire\n",
          CountOf(r.kept_for_backups, "unreferenced object"));
  Print("{} in use\n", CountOf(r.in_use, "object"));
  if (r.waiting > 0)
    Print("{} to be deleted by {} mount\n", CountOf(r.waiting, "freed object"),
          args.is_cluster() ? "a" : "the next");
}

Result<tools::GcReport> CollectTarget(GcArgs args) {
  ProgressLine progress("collecting garbage");
  args.options.progress = [&](uint64_t done, uint64_t total) { progress.ShowCount(done, total, "objects"); };
  if (args.is_cluster()) return tools::RunClusterGc(args.source, args.access, args.options, args.idle);
  return tools::Gc(Disk::Posix(), Clock::System(), args.source, args.options);
}

Result<int> RunGc(GcArgs args) {
  RETURN_IF_ERROR(ResolveTarget(args, args.options.remove));
  const auto report = CollectTarget(args);
  if (!report) return ReportToolError("gc", report.error());
  if (args.json) {
    PrintJson(GcReportToJson(*report));
  } else {
    PrintGcReport(*report, args);
  }
  return kExitOk;
}

struct TakeoverArgs : TargetArgs {
  bool force = false;
};

// The takeover applies to the whole family.
Status CheckForksAreCurrent(const TakeoverArgs& args) {
  MdsArgs family{.fs = args.source};
  family.cluster.name = args.access.cluster;
  family.cluster.tls = args.access.tls;
  RETURN_IF_ERROR(ResolveFsName(&family));
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(family.cluster));
  fs::ObjectsOptions store{.s3_ca = args.access.s3_ca};
  if (!args.access.data.empty()) store.data = fs::AbsoluteStoreUrl(args.access.data);
  ASSIGN_OR_RETURN(const auto left, admin::FindForksLeftBehind(cluster, family.fs, store));
  if (left.empty()) return {};
  return {Code::kNotPermitted,
          fmt::format("this copy lacks these forks, or their newest backups: {}; restore them with 'curvefs "
                      "restore --takeover', or pass --force to give those files up",
                      absl::StrJoin(left, ", "))};
}

Status RunTakeover(TakeoverArgs args) {
  RETURN_IF_ERROR(ResolveTarget(args, /*modifies=*/true));
  if (!args.force) {
    RETURN_IF_ERROR(args.is_cluster() ? tools::CheckClusterCopyIsCurrent(args.source, args.access)
                                      : tools::CheckCopyIsCurrent(Disk::Posix(), args.source));
    if (args.is_cluster()) RETURN_IF_ERROR(CheckForksAreCurrent(args));
  }
  RETURN_IF_ERROR(args.is_cluster() ? tools::TakeOverClusterStore(args.source, args.access)
                                    : fs::TakeOverStore(Disk::Posix(), args.source));
  PrintResult(args.json, {{"source", args.source}, {"writable", true}},
              fmt::format("{} owns its data store now; other copies can only read.\nMount it again to write. "
                          "'curvefs fsck' lists the files whose data the former owner has deleted.",
                          args.source));
  return {};
}

Status DumpToStream(const DumpArgs& args, std::ostream& out) {
  return args.is_cluster() ? tools::DumpCluster(args.source, args.access, out)
                           : tools::Dump(Disk::Posix(), args.source, out);
}

Status DumpToPath(const DumpArgs& args, const std::string& path) {
  std::ofstream file(path, std::ios::binary | std::ios::trunc);
  return file ? DumpToStream(args, file) : FromErrno(errno, "open " + path);
}

// Replaces a regular file atomically, so that the previous dump survives a failure. Anything else, such as a
// pipe or a tape, is written directly.
Status DumpToFile(const DumpArgs& args, const std::string& path) {
  if (!IsDescriptorPath(path)) RETURN_IF_ERROR(CheckTrustedPath(path));
  struct stat st{};
  const bool exists = ::lstat(path.c_str(), &st) == 0;
  if (exists && !S_ISREG(st.st_mode)) return DumpToPath(args, path);

  // The dump contains names and small files. O_EXCL ensures that no other user has prepared the file.
  const std::string temporary = path + ".tmp";
  (void)::unlink(temporary.c_str());
  const int fd = ::open(temporary.c_str(), O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600);
  if (fd < 0) return FromErrno(errno, "create " + temporary);
  if (exists && st.st_uid == ::geteuid()) (void)::fchmod(fd, st.st_mode & 07777);
  ::close(fd);

  Disk& disk = Disk::Posix();
  Status status = DumpToPath(args, temporary);
  if (status.ok()) {
    const auto file = disk.Open(temporary, Disk::Mode::kReadWrite);
    status = file ? (*file)->Sync() : file.error();
  }
  if (status.ok()) status = disk.Rename(temporary, path);
  if (status.ok()) status = disk.SyncDir(std::filesystem::absolute(path).parent_path().string());
  if (!status.ok()) (void)::unlink(temporary.c_str());
  return status;
}

Result<int> RunDump(DumpArgs args) {
  RETURN_IF_ERROR(ResolveTarget(args, /*modifies=*/false));
  const Status status = args.file == "-" ? DumpToStream(args, std::cout) : DumpToFile(args, args.file);
  return status.ok() ? int{kExitOk} : config::ReportError("dump", status, kExitFailed);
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

void AddDumpCommand(Command& parent) {
  auto args = std::make_shared<DumpArgs>();
  Command& command = parent.AddCommand("dump", "Export the metadata of a file system as JSON Lines");
  command.SetDescription(
      "A standalone file system must not be mounted; a cluster file system may be in use. The dump has a "
      "header line, one line per record and an end line. "
      "Names that are not UTF-8 are encoded in base64. File data that is stored in objects is not included.");
  AddTargetArguments(command, args.get());
  command.AddPositional("FILE", &args->file, "Output file, or - for standard output.");
  command.AddExample("curvefs dump /srv/fs /backup/meta.jsonl");
  command.AddExample("curvefs dump /srv/fs | grep '\"kind\":\"dentry\"'");
  command.SetActionWithExitCode([args] { return RunDump(*args); });
}

void AddTakeoverCommand(Command& parent) {
  auto args = std::make_shared<TakeoverArgs>();
  Command& command =
      parent.AddCommand("takeover", "Make a restored or copied file system the owner of its data store");
  command.SetDescription(
      "Only one copy of a file system's metadata may write to the data store or delete from it. After this "
      "command, that is FS, and all other copies can only read. A mount of such a copy notices that within "
      "30 seconds of its next change. Do not use it in a restore drill: a copy can be read without it.");
  command.AddFlag("--force", &args->force,
                  "Take over even if the store has a backup that may be newer than this copy.");
  AddJsonFlag(command, &args->json);
  AddTargetArguments(command, args.get());
  command.AddExample("curvefs takeover /srv/restored");
  command.AddExample("curvefs takeover mds://10.0.0.1:8300/home");
  command.SetAction([args] { return RunTakeover(*args); });
}

}  // namespace curvefs::cli
