#include <CLI/CLI.hpp>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <nlohmann/json.hpp>

#include "cli/checked_cluster.h"
#include "cli/commands.h"
#include "cli/mds_args.h"
#include "cli/progress_line.h"
#include "config/values.h"
#include "fs/mount_source.h"
#include "mount/mounts.h"
#include "tools/fsck/fsck.h"
#include "tools/owned_state.h"

namespace curvefs::cli {
namespace {

using Json = nlohmann::ordered_json;

struct FsckArgs {
  std::string place;  // a directory, or of a cluster
  ClusterArgs cluster;
  tools::FsckOptions options;
  bool json = false;
  std::string passphrase_file, rsa_file;
};

const char* LevelName(tools::Finding::Level level) {
  switch (level) {
    case tools::Finding::Level::kNote:
      return "note";
    case tools::Finding::Level::kRepairable:
      return "error";
    case tools::Finding::Level::kLost:
      return "lost";
  }
  return "";
}

void PrintJson(const tools::FsckReport& r, int exit_code) {
  Json j;
  j["exit_code"] = exit_code;
  j["errors"] = r.errors;
  j["errors_left"] = r.errors_left;
  j["repaired"] = r.repaired;
  j["counts"] = r.counts;
  j["directories"] = r.directories;
  j["files"] = r.files;
  j["others"] = r.others;
  j["orphans"] = r.orphans;
  j["bytes"] = r.bytes;
  j["objects"] = r.objects;
  j["verified_objects"] = r.verified;
  j["leaked_objects"] = r.leaked;
  j["leaked_bytes"] = r.leaked_bytes;
  j["journal_batches"] = r.journal_batches;
  j["findings"] = Json::array();
  for (const tools::Finding& f : r.findings) {
    j["findings"].push_back({{"level", LevelName(f.level)}, {"kind", f.kind}, {"what", f.what}});
  }
  std::printf("%s\n", j.dump(2, ' ', false, Json::error_handler_t::replace).c_str());
}

void Print(const tools::FsckReport& r, const FsckArgs& args) {
  auto u = [](uint64_t v) { return static_cast<unsigned long long>(v); };
  constexpr size_t kShown = 100;
  uint64_t lost = 0;
  for (const tools::Finding& f : r.findings) lost += f.level == tools::Finding::Level::kLost;
  for (size_t i = 0; i < std::min(kShown, r.findings.size()); ++i) {
    const tools::Finding& f = r.findings[i];
    std::printf("%s: %s: %s\n", LevelName(f.level), f.kind.c_str(), f.what.c_str());
  }
  uint64_t found = 0;
  for (const auto& [kind, count] : r.counts) found += count;
  if (found > kShown)
    std::printf("and %llu more; --json lists up to %zu\n", u(found - kShown),
                tools::FsckReport::kMaxFindings);
  std::printf("%llu directories, %llu files, %llu others, %s in %llu objects", u(r.directories), u(r.files),
              u(r.others), config::RoundedSize(r.bytes).c_str(), u(r.objects));
  if (args.options.deep) std::printf(" (%llu read and verified)", u(r.verified));
  std::printf("\n");
  const bool cluster = fs::IsClusterPlace(args.place);
  if (r.orphans > 0) {
    std::printf("%llu files without a name, %s\n", u(r.orphans),
                cluster ? "open somewhere or being reclaimed" : "reclaimed at the next mount");
  }
  if (r.leaked > 0 && !args.options.repair) {
    std::printf("%llu objects (%s) can be reclaimed: curvefs fsck --repair\n", u(r.leaked),
                config::RoundedSize(r.leaked_bytes).c_str());
  }
  if (args.options.repair && r.repaired > 0) std::printf("%llu repairs made\n", u(r.repaired));
  if (r.errors_left > 0) {
    const char* advice = "; curvefs fsck --repair mends what can be mended";
    if (args.options.repair || lost >= r.errors_left)
      advice = " that nothing here can mend: restore what is named above from a backup";
    std::printf("%llu errors%s\n", u(r.errors_left), advice);
  } else {
    std::printf("clean\n");
  }
}

Result<tools::FsckReport> CheckCluster(const FsckArgs& args) {
  ASSIGN_OR_RETURN(CheckedCluster fs,
                   OpenCluster(Disk::Posix(), args.place, args.cluster, !args.options.repair));
  RETURN_IF_ERROR(fs.opened.writable);
  if (fs.encrypted && args.options.deep && !args.cluster.secret.given())
    return Fail(Code::kAccessDenied,
                args.place +
                    " is encrypted, so --deep needs its key; give --encrypt-passphrase-file or "
                    "--encrypt-rsa-key, or set CURVEFS_PASSPHRASE");
  if (!fs.waits.empty())
    return Fail(Code::kBusy, "objects of " + args.place + " wait for their upload at " + fs.waits +
                                 ", and would be taken for lost; check it when they are uploaded");
  if (!args.options.repair) return tools::FsckCluster(*fs.state, *fs.opened.store, args.options);
  if (fs.mds && fs.mounted)
    return Fail(Code::kBusy,
                args.place + " is mounted (" + fs.mounts + "); unmount it there first. " + kDeadMounts);
  ASSIGN_OR_RETURN(auto copysets, fs.state->Copysets());
  auto owned = tools::OwnedState::Take(std::move(copysets), fs.state->fs());
  if (!owned && owned.error().code() == Code::kBusy)
    return Fail(Code::kBusy, args.place + " cannot be repaired now: " + owned.error().message());
  if (!owned) return Fail(owned.error());
  return tools::RepairCluster(**owned, *fs.opened.store, args.options);
}

Result<tools::FsckReport> CheckDirectory(const FsckArgs& args) {
  RETURN_IF_ERROR(CheckNoClusterOptions(args.cluster));
  ASSIGN_OR_RETURN(const std::string dir, mount::DirectoryOfFs(args.place));
  return tools::Fsck(Disk::Posix(), dir, args.options);
}

int RunFsck(FsckArgs args) {
  auto secret = fs::ReadSecret(Disk::Posix(), args.passphrase_file, args.rsa_file,
                               std::getenv(fs::kPassphraseVariable));
  if (!secret) return Complain("fsck", secret.error(), kExitUsage);
  args.options.secret = *std::move(secret);
  if (args.options.deep) args.cluster.secret = args.options.secret;
  ProgressLine progress("objects looked at");
  args.options.progress = [&](uint64_t done, uint64_t total) { progress.Show(done, total); };
  auto report = fs::IsClusterPlace(args.place) ? CheckCluster(args) : CheckDirectory(args);
  progress.End();
  if (!report) {
    // Damage that cannot be passed over leaves errors; the message says what --repair would do.
    const Code code = report.error().code();
    return Complain("fsck", report.error(),
                    code == Code::kCorrupt   ? kExitErrorsLeft
                    : code == Code::kInvalid ? kExitUsage
                                             : kExitFailed);
  }
  int code = report->errors_left > 0 ? kExitErrorsLeft : report->repaired > 0 ? kExitRepaired : kExitOk;
  if (args.json) {
    PrintJson(*report, code);
  } else {
    Print(*report, args);
  }
  return code;
}

}  // namespace

void AddFsck(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<FsckArgs>();
  CLI::App* command = app.add_subcommand("fsck", "Check a file system, and repair it");
  command
      ->add_option("FS", args->place,
                   "The directory of a file system that is not mounted; or one of a cluster, mounted or not: "
                   "mds://HOST:PORT,…/NAME")
      ->type_name("")
      ->required();
  command->add_flag("--repair", args->options.repair,
                    "Repair what can be repaired; files without a name go to /lost+found. In a cluster "
                    "nobody may have it mounted");
  command->add_flag("--deep", args->options.deep,
                    "Read every object, several at a time, and verify its checksums");
  command
      ->add_option("--encrypt-passphrase-file", args->passphrase_file,
                   "The passphrase of an encrypted file system, to read its objects (--deep); or in the "
                   "environment as CURVEFS_PASSPHRASE")
      ->type_name("FILE");
  command->add_option("--encrypt-rsa-key", args->rsa_file, "Its private RSA key, if it is encrypted with one")
      ->type_name("PEM");
  command->add_flag("--json", args->json, "Print one JSON object");
  AddClusterOptions(*command, &args->cluster);
  command->footer(
      "Exit codes: 0 clean, 1 repaired, 4 errors are left, 8 could not check, 16 usage.\n\n"
      "Examples:\n  curvefs fsck /srv/fs\n  curvefs fsck --deep --json /srv/fs\n  curvefs fsck --repair "
      "/srv/fs\n  curvefs fsck --deep mds://10.0.0.1:8300/home");
  command->callback([=] { *exit_code = RunFsck(*args); });
}

}  // namespace curvefs::cli
