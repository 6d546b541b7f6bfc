// `curvefs takeover`: makes a copy of a file system's metadata the owner of the data store.
#include <CLI/CLI.hpp>
#include <cstdio>
#include <memory>

#include "cli/checked_cluster.h"
#include "cli/commands.h"
#include "fs/mount_source.h"
#include "fs/objects.h"
#include "mount/mounts.h"

namespace curvefs::cli {
namespace {

struct TakeoverArgs {
  std::string place;
  ClusterArgs cluster;
};

Status TakeOverPlace(const TakeoverArgs& args) {
  if (fs::IsClusterPlace(args.place)) {
    ASSIGN_OR_RETURN(const CheckedCluster fs,
                     OpenCluster(Disk::Posix(), args.place, args.cluster, /*read_only=*/false));
    return fs.opened.ownership->TakeOver();
  }
  RETURN_IF_ERROR(CheckNoClusterOptions(args.cluster));
  ASSIGN_OR_RETURN(const std::string dir, mount::DirectoryOfFs(args.place));
  return fs::TakeOverStore(Disk::Posix(), dir);
}

int RunTakeover(const TakeoverArgs& args) {
  if (const Status s = TakeOverPlace(args); !s.ok())
    return Complain("takeover", s, s.code() == Code::kInvalid ? kExitUsage : kExitFailed);
  std::printf(
      "%s owns its data store now; other copies can only read.\n"
      "Mount it again to write. 'curvefs fsck' lists the files whose data the former owner has deleted.\n",
      args.place.c_str());
  return kExitOk;
}

}  // namespace

void AddTakeover(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<TakeoverArgs>();
  CLI::App* command =
      app.add_subcommand("takeover", "Make a restored or copied file system the owner of its data store");
  command
      ->add_option("FS", args->place,
                   "The directory of a standalone file system that is not mounted, or mds://HOST:PORT,…/NAME")
      ->type_name("")
      ->required();
  AddClusterOptions(*command, &args->cluster);
  command->footer(
      "Only one copy of a file system's metadata may write to the data store or delete from it. After this\n"
      "command, that is FS, and all other copies, including those that are mounted, can only read.\n"
      "Do not use it in a restore drill: a copy can be read without it.\n\n"
      "Examples:\n  curvefs takeover /srv/restored\n  curvefs takeover mds://10.0.0.1:8300/home");
  command->callback([=] { *exit_code = RunTakeover(*args); });
}

}  // namespace curvefs::cli
