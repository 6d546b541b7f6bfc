#include <absl/strings/str_split.h>
#include <sys/mount.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <memory>

#include "client/local_state/mount_source.h"
#include "client/local_state/token_file.h"
#include "client/meta/mds/invitation.h"
#include "client/mount/helper_options.h"
#include "client/mount/mount.h"
#include "client/mount/remount.h"
#include "client/mount/upgrade.h"
#include "client/options/mount_environment.h"
#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/memory.h"
#include "common/base/private_path.h"
#include "common/base/toml.h"
#include "common/config/config.h"
#include "common/config/values.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/file_path.h"
#include "tools/cli/fs_source.h"

namespace curvefs::cli {
namespace {

struct MountArgs {
  std::vector<std::string> operands;  // [SOURCE] MNT
  std::string standalone, cluster, mds, mount_point;
  bool foreground = false, upgrade = false;
  std::vector<std::string> option_lists;
  config::OptionValues flags;
};

int MountExitCode(const Status& status) {
  return status.ok() ? int{kExitOk} : config::ReportError("mount", status, kExitMountFailed);
}

// After a power failure, a client can boot sooner than its servers, and systemd tries a mount only once.
Status MountWhenReachable(const mount::MountRequest& request) {
  const SteadyTime deadline = Clock::System().Steady() + std::chrono::minutes(15);
  for (;;) {
    Status s = mount::Mount(request);
    if ((s != Code::kUnavailable && s != Code::kTimedOut) || Clock::System().Steady() > deadline) return s;
    fmt::print(stderr, "curvefs mount: {}; retrying because of _netdev\n", s.message());
    SleepFor(std::chrono::seconds(2));
  }
}

// Sets the source and the credentials of the mount.
Status UseInvitation(const std::string& invitation, MountArgs* args) {
  std::vector<std::string> options;
  ASSIGN_OR_RETURN(args->cluster, setup::ResolveInvitation(invitation, &options));
  for (const std::string& option : options)
    args->flags.push_back(absl::StrSplit(option, absl::MaxSplits('=', 1)));
  return {};
}

// An upgrade reads the token file again. The directory remains that of the first invitation, so that
// /etc/fstab need not change.
Status UpgradeWithInvitation(const std::string& path, const std::string& text) {
  ASSIGN_OR_RETURN(const auto invitation, client::Invitation::Read(text));
  ASSIGN_OR_RETURN(const auto access, client::OpenInvitation(invitation));
  ASSIGN_OR_RETURN(const std::string settings, FilePath::Local(path).ReadConfig());
  const std::string file(toml::parse(settings)["mount"]["token-file"].value_or(std::string_view()));
  if (!client::Enrollment::Find(client::CredentialFiles(std::filesystem::path(file).parent_path())))
    return {Code::kInvalid,
            path + " was not mounted with an invitation; replace its --token-file, and omit the invitation"};
  auto enrollment = client::Enrollment::Find(access.tls);
  if (enrollment) RETURN_IF_ERROR(enrollment->Renew(std::chrono::seconds(30)));  // Redeems a single use.
  ASSIGN_OR_RETURN(const std::string old_token, fs::ReadToken(file));
  ASSIGN_OR_RETURN(const std::string new_token, fs::ReadToken(access.token_file));
  if (new_token.empty()) return {Code::kInvalid, "this invitation is not for a file system"};
  RETURN_IF_ERROR(WritePrivateFile(file, new_token));
  const Status upgraded = mount::Upgrade(path);
  if (!upgraded.ok() && upgraded != Code::kTimedOut) RETURN_IF_ERROR(WritePrivateFile(file, old_token));
  return upgraded;
}

// An automounter passes the same options to every type of file system.
std::vector<std::string> WithoutUnknownOptions(const std::vector<std::string>& option_lists) {
  std::vector<std::string> known;
  for (const std::string& list : option_lists) {
    for (const std::string& item : config::SplitList(list)) {
      if (item.empty() || item == "remount" || config::IsKnownMountOption(item)) {
        known.push_back(item);
      } else {  // The value could be the password of another file system.
        fmt::print(stderr, "mount.curvefs: warning: ignoring the unknown option '{}'\n",
                   item.substr(0, item.find('=')));
      }
    }
  }
  return known;
}

int RunMount(const MountArgs& args, int usage_exit_code) {
  if (mount::IsRemount(args.option_lists)) {
    std::vector<std::string> lists = args.option_lists;
    for (const auto& [name, value] : args.flags) lists.push_back(name + "=" + value);
    return MountExitCode(mount::Remount(args.mount_point, lists));
  }
  auto config = setup::ResolveMountConfig(
      Disk::Posix(), args.standalone, [](const char* name) { return std::getenv(name); }, args.option_lists,
      args.flags);
  if (!config) return config::ReportError("mount", config.error(), usage_exit_code);
  // Any client that may write can create setuid programs and device nodes for every other mount. A
  // snapshot retains those that have been removed.
  if (!args.cluster.empty() || !config->snapshot.empty())
    config->kernel_flags |= (MS_NOSUID | MS_NODEV) & ~config->cleared_kernel_flags;
  mount::MountRequest request{
      .dir = args.standalone,
      .cluster = args.cluster,
      .mount_point = args.mount_point,
      .config = *std::move(config),
      .foreground = args.foreground,
  };
  if (const Status s = setup::CheckPathOwners(request); !s.ok()) return MountExitCode(s);
  setup::MakeEnvironmentPathsAbsolute();
  setup::MakePathsAbsolute(&request);
  RetainFreedMemory();
  const bool at_boot =
      !args.foreground && std::ranges::any_of(args.option_lists, [](const std::string& list) {
        return std::ranges::count(config::SplitList(list), "_netdev") > 0;
      });
  return MountExitCode(at_boot ? MountWhenReachable(request) : mount::Mount(request));
}

}  // namespace

void AddMountCommand(Command& parent) {
  auto args = std::make_shared<MountArgs>();
  Command& command = parent.AddCommand("mount", "Mount a standalone or cluster file system");
  command.SetDescription(
      "The command returns when the mount is ready, and a background process then serves it. That process "
      "unmounts on SIGTERM or SIGINT, and reopens its log on SIGHUP. If it crashes, its supervisor restarts "
      "it.\n\n"
      "Every option from the section General onward can also be given as -o NAME=VALUE, or in the "
      "environment, such as CURVEFS_CACHE_SIZE for --cache-size.");
  command
      .AddPositional(
          "[SOURCE] MNT", &args->operands,
          "SOURCE is an invitation or its file, mds://HOST:PORT[,HOST:PORT...]/NAME, only NAME with --mds, "
          "or the directory of an "
          "existing standalone file system. Omit it with --standalone. MNT is an existing directory, or "
          "/dev/fd/N for a /dev/fuse descriptor that a helper has mounted.")
      .Required()
      .Values(1, 2);
  AddMdsAddressOption(command, &args->mds);
  command.arguments().back().advanced = true;  // An invitation is usually the SOURCE.
  command.AddOption("--standalone", "DIR", &args->standalone,
                    "Mount the standalone file system in DIR. It is created if DIR is missing or empty.");
  command.AddFlag("-f,--foreground", &args->foreground,
                  "Stay in the foreground until the file system is unmounted.");
  command.AddFlag("--upgrade", &args->upgrade,
                  "Replace the process that serves MNT with this program, without unmounting. Open files, "
                  "mappings and locks stay valid. The options of the mount do not change, but it reads its "
                  "token file again. "
                  "With an invitation as SOURCE, the mount switches to that invitation, which must grant the "
                  "same access.");
  command
      .AddOption("-o", "LIST", &args->option_lists,
                 "Mount options as in fstab, such as ro,noatime,commit-interval=200ms.")
      .Repeated();
  command.AddOptionTable(config::MountOptionTable(), /*bare_switches=*/true, &args->flags);
  command.AddExample("curvefs mount --standalone /srv/fs /mnt");
  command.AddExample(
      "curvefs mount --standalone /srv/fs /mnt --data s3://bucket/fs --cache-dir /var/cache/curvefs");
  command.AddExample("curvefs mount /etc/curvefs/home.invitation /mnt");
  command.AddExample("curvefs mount mds://10.0.0.1:8300,10.0.0.2:8300,10.0.0.3:8300/home /mnt");
  command.AddExample("curvefs mount --upgrade /mnt");
  command.AddExample("mount -t curvefs /srv/fs /mnt -o noatime,commit-interval=200ms");
  command.AddExample("/srv/fs  /mnt  curvefs  defaults,nofail  0  0", "In /etc/fstab:");
  command.AddExample("/etc/curvefs/home.invitation  /mnt  curvefs  defaults,nofail,_netdev  0  0");
  command.SetActionWithExitCode([args]() -> Result<int> {
    const bool has_source = args->operands.size() == 2;
    args->mount_point = args->operands.back();
    const bool invited = has_source && client::IsInvitationSource(args->operands.front());
    if (args->upgrade) {
      if (has_source != invited || !args->standalone.empty() || args->foreground || !args->flags.empty() ||
          !args->option_lists.empty())
        return Fail(Code::kInvalid, "--upgrade takes only the mount point; to change options, mount again");
      ASSIGN_OR_RETURN(const std::string path, ResolveMountPoint(args->mount_point, args->mds));
      return MountExitCode(invited ? UpgradeWithInvitation(path, args->operands.front())
                                   : mount::Upgrade(path));
    }
    const Status usage(
        Code::kInvalid,
        "expected 'INVITATION MNT', '--standalone DIR MNT', 'mds://HOST:PORT/NAME MNT', or 'NAME MNT' with "
        "--mds or CURVEFS_MDS");
    if (has_source != args->standalone.empty()) return Fail(usage);
    if (invited) {
      RETURN_IF_ERROR(UseInvitation(args->operands.front(), args.get()));
    } else if (has_source) {
      ASSIGN_OR_RETURN(const std::string source,
                       ResolveSource(args->operands.front(), args->mds, Prefer::kName));
      if (!fs::IsClusterSource(source) && !IsStandaloneDir(source)) return Fail(usage);
      // A mount may show only a subdirectory or a snapshot, so mounting its source could reveal more.
      const std::string& operand = args->operands.front();
      if (source != operand && !operand.starts_with(kFileUrlScheme) &&
          source != fmt::format("mds://{}/{}", args->mds, operand))
        return Fail(Code::kInvalid,
                    fmt::format("{} is a mount point; use 'mount --bind', or mount {}", operand, source));
      (fs::IsClusterSource(source) ? args->cluster : args->standalone) = source;
    }
    return RunMount(*args, kExitUsage);
  });
}

int MountHelperMain(int argc, char** argv) {
  auto usage = [](const std::string& problem) {
    std::fprintf(stderr, "mount.curvefs: %s\nusage: mount.curvefs SOURCE MNT [-fnsv] [-o LIST]\n",
                 problem.c_str());
    return kExitMountUsage;
  };
  MountArgs args;
  bool fake = false, sloppy = false;
  for (int i = 1; i < argc; ++i) {
    const std::string arg = argv[i];
    if (arg.size() < 2 || arg[0] != '-') {
      args.operands.push_back(arg);
      continue;
    }
    for (size_t c = 1; c < arg.size(); ++c) {
      // -n (no mtab) and -v (verbose) have no effect here.
      fake |= arg[c] == 'f';
      sloppy |= arg[c] == 's';
      if (std::strchr("fnsv", arg[c]) != nullptr) continue;
      if (std::strchr("otN", arg[c]) == nullptr) return usage(fmt::format("unknown flag '{}'", arg));
      std::string value = arg.substr(c + 1);
      if (value.empty() && ++i < argc) value = argv[i];
      if (value.empty()) return usage(fmt::format("flag '{}' needs a value", arg));
      if (arg[c] == 'N') return usage("-N (mount in another namespace) is not supported; use nsenter(1)");
      if (arg[c] == 'o') args.option_lists.push_back(value);
      break;
    }
  }
  if (args.operands.size() != 2) return usage("expected a source and a mount point");
  if (sloppy) args.option_lists = WithoutUnknownOptions(args.option_lists);
  const std::string& source = args.operands[0];
  if (!client::IsInvitationSource(source) || mount::IsRemount(args.option_lists)) {
    (fs::IsClusterSource(source) ? args.cluster : args.standalone) = source;
  } else if (const Status s = UseInvitation(source, &args); !s.ok()) {
    return MountExitCode(s);
  }
  args.mount_point = args.operands[1];
  // These go first, so that a "nosuid" or "nodev" that mount(8) did pass overrides them.
  const auto removed = mount::OptionsRemovedByMount(mount::ParentMountCommand(), source, args.mount_point);
  args.option_lists.insert(args.option_lists.begin(), removed.begin(), removed.end());
  return fake ? int{kExitOk} : RunMount(args, kExitMountUsage);
}

}  // namespace curvefs::cli
