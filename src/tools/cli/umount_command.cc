#include <algorithm>
#include <cstdio>
#include <memory>
#include <string>

#include "client/mount/unmount.h"
#include "common/base/format.h"
#include "common/config/values.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/output.h"

namespace curvefs::cli {
namespace {

struct UmountArgs {
  std::string mount_point, mds;
  mount::UnmountOptions options;
};

Status RunUmount(UmountArgs args) {
  std::optional<ProgressLine> line;
  uint64_t most_bytes = 0;
  args.options.progress = [&](const mount::UnmountProgress& progress) {
    if (!line) line.emplace(fmt::format("waiting for process {} to store its data", progress.pid));
    if (progress.pending_objects == 0) return;
    if (most_bytes == 0) {
      line->Clear();
      std::fputs(fmt::format("curvefs umount: waiting for uploads: {}, {} (to leave them for the next "
                             "mount: kill -USR1 {})\n",
                             CountOf(progress.pending_objects, "object"),
                             config::RoundedSize(progress.pending_bytes), progress.pid)
                     .c_str(),
                 stderr);
      line->SetActivity("uploading");
    }
    most_bytes = std::max({most_bytes, progress.pending_bytes, uint64_t{1}});
    line->ShowCount(most_bytes - progress.pending_bytes, most_bytes, "bytes");
  };
  return mount::Unmount(args.mount_point, args.options);
}

}  // namespace

void AddUmountCommand(Command& parent) {
  auto args = std::make_shared<UmountArgs>();
  Command& command = parent.AddCommand("umount", "Unmount a file system and wait until its data is stored");
  command.SetDescription("Users other than root need fusermount3, from the package fuse3.");
  command
      .AddPositional("MNT", &args->mount_point,
                     "A mount point, or a file system that is mounted once on this machine.")
      .Required();
  command.AddFlag(
      "--lazy", &args->options.lazy,
      "Detach the mount now, even if it is in use, and do not wait. Its process exits when the last "
      "open file is closed.");
  command.AddFlag(
      "--no-wait", &args->options.skip_uploads,
      "For a mount with --writeback, do not wait for uploads. The data is still made durable on the "
      "cache disk, and the next mount uploads it.");
  command.AddOption(
      "--timeout", "TIME", &args->options.timeout,
      "Stop waiting after this time; the process continues in the background. By default, or with "
      "0s, there is no limit.");
  command.AddExample("curvefs umount /mnt");
  command.AddExample("curvefs umount /mnt --timeout 30s");
  AddMdsAddressOption(command, &args->mds);
  command.SetAction([args]() -> Status {
    ASSIGN_OR_RETURN(args->mount_point, ResolveMountPoint(args->mount_point, args->mds));
    return RunUmount(*args);
  });
}

int UmountHelperMain(int argc, char** argv) {
  UmountArgs args;
  for (int i = 1; i < argc; ++i) {
    const std::string_view arg = argv[i];
    if (arg.empty() || arg[0] != '-') {
      args.mount_point = arg;
    } else if (arg == "-t" || arg == "-N") {
      ++i;
    } else {
      args.options.lazy |= arg.contains('l');
      args.options.force |= arg.contains('f');
    }
  }
  const Status status = RunUmount(args);
  return status.ok() ? int{kExitOk} : config::ReportError("umount", status, kExitMountFailed);
}

}  // namespace curvefs::cli
