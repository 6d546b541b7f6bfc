// The commands of the curvefs program. This directory declares arguments, sends simple requests and prints
// results. Longer procedures are in the other directories of tools/.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "common/config/command.h"
#include "common/config/exit_code.h"

namespace curvefs::cli {

using config::Command;
using enum config::ExitCode;

// Returns the root command with all its subcommands.
std::unique_ptr<Command> MakeRootCommand();

// The main function of curvefs. Depending on argv[0], it also acts as the helper of mount(8) or umount(8).
int CurvefsMain(int argc, char** argv);
// mount.curvefs SOURCE MNT [-fnsv] [-o LIST]
int MountHelperMain(int argc, char** argv);
// umount.fuse.curvefs MNT [-flnrv] [-t TYPE] [-N NAMESPACE]
int UmountHelperMain(int argc, char** argv);

// Each of these adds one command, with its subcommands, to `parent`.
void AddBackupCommand(Command& parent);
void AddBackupUpgradeCommand(Command& parent);
void AddReplicaCommand(Command& parent);
void AddBenchCommand(Command& parent);
void AddCacheCommand(Command& parent);
void AddClientCommand(Command& parent);
void AddCloneCommand(Command& parent);
void AddClusterCommand(Command& parent);
void AddCompactCommand(Command& parent);
void AddCompletionCommand(Command& parent);
void AddConfigCommand(Command& parent);
void AddConsoleCommand(Command& parent);
void AddCopysetCommand(Command& parent);
void AddDoctorCommand(Command& parent);
void AddDumpCommand(Command& parent);
void AddEventsCommand(Command& parent);
void AddForkCommand(Command& parent);
void AddFsCommand(Command& parent);
void AddFsckCommand(Command& parent);
void AddGcCommand(Command& parent);
void AddImportCommand(Command& parent);
void AddInfoCommand(Command& parent);
void AddDuCommand(Command& parent);
void AddInviteCommand(Command& parent);
void AddKeysCommand(Command& parent);
void AddLoadCommand(Command& parent);
void AddLocksCommand(Command& parent);
void AddMaintainCommand(Command& parent);
void AddManualCommand(Command& parent);
void AddMdsCommand(Command& parent);
void AddMetaserverCommand(Command& parent);
void AddMountCommand(Command& parent);
void AddOkToStopCommand(Command& parent);
void AddPartitionCommand(Command& parent);
void AddPassphraseCommand(Command& parent);
void AddProfileCommand(Command& parent);
void AddQuotaCommand(Command& parent);
void AddRestoreCommand(Command& parent);
void AddRestoreMdsCommand(Command& parent);
void AddServerCommand(Command& parent);
void AddShareCommand(Command& parent);
void AddSnapshotCommand(Command& parent);
void AddStatsCommand(Command& parent);
void AddStatusCommand(Command& parent);
void AddTakeoverCommand(Command& parent);
void AddTokenCommand(Command& parent);
void AddTopCommand(Command& parent);
void AddTopologyCommand(Command& parent);
void AddTraceCommand(Command& parent);
void AddTrashCommand(Command& parent);
void AddUmountCommand(Command& parent);
void AddVersionCommand(Command& parent);
void AddWarmupCommand(Command& parent);
// Adds ls, cp, cat and rm.
void AddExportCommand(Command& parent);
void AddFileCommands(Command& parent);

// Replaces this process with curvefs-SERVER from the same directory as this program. The servers are separate
// programs because of the Go runtime; see docs/design/metadata.md. Returns an exit code only on failure,
// which it reports as an error of `command`.
int ExecServer(const std::string& server, std::string_view command, std::vector<std::string> args);

}  // namespace curvefs::cli
