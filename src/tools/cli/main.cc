#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <exception>
#include <string>
#include <system_error>

#include "client/mount/mount.h"
#include "client/mount/remount.h"
#include "common/base/daemon.h"
#include "common/base/log.h"
#include "common/base/private_path.h"
#include "common/config/command_line.h"
#include "tools/cli/commands.h"
#include "tools/cli/connections.h"
#include "tools/cli/invitations.h"

namespace curvefs::cli {
namespace {

// Fails the command if its output could not be written, for example to a full disk.
int FlushOutput(int exit_code) {
  const bool failed = std::ferror(stdout) != 0;
  // stdio does not retain the errno of an earlier failure. One more write fails for the same reason.
  if (failed) std::fputc('\n', stdout);
  errno = 0;
  const bool flushed = std::fflush(stdout) == 0;
  if (flushed && !failed) return exit_code;
  if (exit_code == kExitFailed) return exit_code;  // The command has already reported an error.
  const Status status = flushed ? Status(Code::kIo, "standard output: the output is incomplete")
                                : FromErrno(errno, "standard output");
  return config::ReportError("", status, exit_code == kExitOk ? int{kExitFailed} : exit_code);
}

// The standard library throws if it cannot start a thread, and no caller could continue without the thread.
void ExitWhenThreadsAreExhausted() {
  static const std::terminate_handler previous = std::set_terminate([] {
    try {
      if (const std::exception_ptr error = std::current_exception()) std::rethrow_exception(error);
    } catch (const std::system_error& error) {
      if (error.code() == std::errc::resource_unavailable_try_again) {
        LogError(
            "failed to start a thread; check the free memory, 'ulimit -u', kernel.pid_max and the "
            "control group's pids.max");
        std::_Exit(kExitFailed);
      }
    } catch (...) {
    }
    previous();
  });
}

// mount.fuse appends "dev" and "suid" unless the list has their opposites. They must not weaken a mount.
int RemountFromMountFuse(const std::string& mount_point, std::string list) {
  for (const std::string_view added : {",suid", ",dev"}) {
    if (list.ends_with(added)) list.erase(list.rfind(added));
  }
  const Status status = mount::Remount(mount_point, {list});
  return status.ok() ? int{kExitOk} : config::ReportError("mount", status, kExitMountFailed);
}

}  // namespace

std::unique_ptr<Command> MakeRootCommand() {
  auto root = std::make_unique<Command>("", "CurveFS, a POSIX file system for one machine or many");
  const auto add_section = [&](const char* heading, std::initializer_list<void (*)(Command&)> commands) {
    root->BeginSection(heading);
    for (const auto add : commands) add(*root);
  };
  add_section("Use a file system",
              {AddMountCommand, AddUmountCommand, AddInfoCommand, AddDuCommand, AddQuotaCommand,
               AddSnapshotCommand, AddForkCommand, AddCloneCommand, AddImportCommand, AddExportCommand,
               AddTrashCommand, AddWarmupCommand, AddCompactCommand});
  add_section("Use files without a mount", {AddFileCommands});
  add_section("Examine a mount", {AddStatsCommand, AddProfileCommand, AddTraceCommand, AddLocksCommand,
                                  AddDoctorCommand, AddBenchCommand});
  add_section("Check, back up and restore",
              {AddFsckCommand, AddGcCommand, AddBackupCommand, AddReplicaCommand, AddRestoreCommand,
               AddRestoreMdsCommand, AddDumpCommand, AddLoadCommand, AddTakeoverCommand});
  add_section("Manage a cluster", {AddFsCommand, AddTopologyCommand, AddPartitionCommand, AddCopysetCommand});
  add_section("Monitor a cluster", {AddStatusCommand, AddOkToStopCommand, AddTopCommand, AddClientCommand,
                                    AddEventsCommand, AddConsoleCommand});
  add_section("Run servers", {AddServerCommand, AddClusterCommand, AddMdsCommand, AddMetaserverCommand,
                              AddMaintainCommand, AddCacheCommand});
  add_section("Reference", {AddConfigCommand, AddVersionCommand, AddCompletionCommand, AddManualCommand});
  Connections::AcceptConnectionOptions(*root);
  root->SetVersion(CURVEFS_VERSION);
  root->AddExample("curvefs mount --standalone /srv/fs /mnt",
                   "Create a file system in /srv/fs and mount it.");
  root->AddExample("curvefs server init", "Start a cluster, to share file systems among machines.");
  root->AddExample("curvefs cluster up ~/cluster", "Try a complete cluster on this machine.");
  return root;
}

int CurvefsMain(int argc, char** argv) {
  ReserveStandardDescriptors();
  UsePrivateUmask();
  AllowManyOpenFiles();
  ExitWhenThreadsAreExhausted();
  if (const auto status = mount::ContinueMount())
    return status->ok() ? int{kExitOk} : config::ReportError("mount", *status, kExitMountFailed);
  std::vector<std::string> args = TakeArguments(argc, argv);
  std::vector<char*> pointers;
  const auto use_args = [&] {
    pointers.clear();
    for (std::string& arg : args) pointers.push_back(arg.data());
    pointers.push_back(nullptr);
    argv = pointers.data();
  };
  use_args();
  const std::string program = argc > 0 ? argv[0] : "curvefs";
  const std::string name = program.substr(program.rfind('/') + 1);
  if (name == "mount.curvefs" || name == "mount.fuse.curvefs") return MountHelperMain(argc, argv);
  // Without mount.fuse.curvefs, mount(8) runs mount.fuse, which runs "curvefs SOURCE MNT -o LIST".
  if (argc == 5 && std::string_view(argv[1]).contains('/') && std::string_view(argv[3]) == "-o" &&
      mount::IsRemount({argv[4]}))
    return RemountFromMountFuse(argv[2], argv[4]);
  if (name.starts_with("umount.")) return UmountHelperMain(argc, argv);
  if (const Status s = SelectCredentials(&args); !s.ok()) return config::ReportStatus("", s);
  use_args();
  return FlushOutput(config::RunCommandLine(*MakeRootCommand(), argc, argv));
}

}  // namespace curvefs::cli
