#include "client/mount/remount.h"

#include <absl/strings/str_split.h>
#include <signal.h>
#include <sys/mount.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <set>
#include <sstream>

#include "client/control/control_client.h"
#include "client/fuse/channel.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/mount/helper_options.h"
#include "client/mount/mount.h"
#include "client/mount/mount_report.h"
#include "client/vfs/virtual_names.h"
#include "common/base/wording.h"

namespace curvefs::mount {
namespace {

constexpr uint64_t kChangeableFlags = MS_NOSUID | MS_NODEV | MS_NOEXEC | config::kMountNoSymfollow;
constexpr uint64_t kFixedFlags = MS_SYNCHRONOUS | MS_DIRSYNC | MS_NODIRATIME;

std::vector<std::string> Split(const std::string& text, char separator) {
  return absl::StrSplit(text, separator, absl::SkipEmpty());
}

std::string ReadText(const std::string& path) {
  std::ifstream file(path);
  std::ostringstream text;
  text << file.rdbuf();
  return text.str();
}

uint64_t CurrentFlags(const fs::MountEntry& mount) {
  fuse::MountOptions parsed;
  for (const std::string& option : Split(mount.options, ',')) {
    if (option != "rw") (void)fuse::ApplyMountOption(option, &parsed);  // "ro" at either level wins
  }
  return parsed.flags;
}

// The lines of .curvefs.config.
Result<std::set<std::string>> RunningSettings(const std::string& root) {
  const std::string path = root + "/" + std::string(vfs::kConfigName);
  const std::vector<std::string> lines = Split(ReadText(path), '\n');
  if (lines.empty()) return Fail(Code::kIo, "cannot read " + path + "; unmount and mount again");
  return std::set<std::string>(lines.begin(), lines.end());
}

Result<config::MountConfig> RequestedConfig(uint64_t flags, const std::vector<std::string>& option_lists) {
  MountRequest request;
  request.config.kernel_flags = flags;
  request.config.read_only = (flags & MS_RDONLY) != 0;
  for (const std::string& list : option_lists) {
    for (const std::string& option : Split(list, ',')) {
      // mount(8) copies these from the kernel's mount table.
      const bool from_kernel =
          option.starts_with("user_id=") || option.starts_with("group_id=") || option == "seclabel";
      if (option != "remount" && !from_kernel)
        RETURN_IF_ERROR(config::ApplyMountOptions(&request.config, option));
    }
  }
  setup::MakePathsAbsolute(&request);
  return request.config;
}

Status CheckUnchanged(const config::MountConfig& requested, uint64_t flags,
                      const std::set<std::string>& running) {
  const auto refuse = [](const std::string& what) {
    return Status(Code::kNotSupported, "a remount cannot change " + what + "; unmount and mount again");
  };
  if (((requested.kernel_flags ^ flags) & kFixedFlags) != 0) return refuse("sync, dirsync or nodiratime");
  for (const std::string& line : Split(config::ConfigText(requested), '\n')) {
    const size_t begin = line.find('.') + 1;
    const std::string name = line.substr(begin, line.find(' ') - begin);
    if (!requested.is_given(name) || name == "read-only" || running.contains(line)) continue;
    // The mount table shows allow_other for every mount by root, and relatime for atime=strict.
    if (name == "allow-other" && requested.allow_other) continue;
    if (name == "atime" && requested.atime == "relatime" && (flags & MS_NOATIME) == 0) continue;
    return refuse("the option '" + name + "'");
  }
  return {};
}

// Returns kBusy if the file system would stay mounted somewhere after an unmount of `mount`.
Status CheckSoleMount(const fs::MountEntry& mount) {
  std::error_code ignored;
  const auto own_namespace = std::filesystem::read_symlink("/proc/self/ns/mnt", ignored);
  std::set<std::filesystem::path> seen;
  for (const auto& process : std::filesystem::directory_iterator("/proc", ignored)) {
    const auto name_space = std::filesystem::read_symlink(process.path() / "ns/mnt", ignored);
    if (name_space.empty() || !seen.insert(name_space).second) continue;
    const bool own = name_space == own_namespace;
    for (const fs::MountEntry& other :
         own ? fs::CurrentMounts() : fs::ParseMountInfo(ReadText(process.path() / "mountinfo"))) {
      if (other.device != mount.device) continue;
      if (other.mount_point == mount.mount_point && (own || other.propagates)) continue;
      return {Code::kBusy,
              "it is also mounted at " + other.mount_point +
                  (own ? "" : " in the namespace of process " + process.path().filename().string())};
    }
  }
  return {};
}

// Since util-linux 2.39, mount(8) can hold a descriptor of the mount point while its helper runs.
Status CheckNotHeldByMountCommand(const fs::MountEntry& mount) {
  if (ParentMountCommand().empty()) return {};
  std::error_code ignored;
  const std::string descriptors = "/proc/" + std::to_string(::getppid()) + "/fd";
  for (const auto& descriptor : std::filesystem::directory_iterator(descriptors, ignored)) {
    if (std::filesystem::read_symlink(descriptor.path(), ignored) != mount.mount_point) continue;
    return {Code::kBusy,
            "it is in use by mount(8) itself; repeat the command with LIBMOUNT_FORCE_MOUNT2=always in the "
            "environment"};
  }
  return {};
}

// A process that started read-only has not recovered its journal or claimed its store for writing, so it has
// to reopen the file system. See docs/design/client.md.
Status ReopenWritable(const fs::MountEntry& mount) {
  const auto process = MountProcess::Find(mount);
  if (!process) return {Code::kNotFound, "its process is not visible from this namespace"};
  RETURN_IF_ERROR(CheckSoleMount(mount));
  RETURN_IF_ERROR(CheckNotHeldByMountCommand(mount));
  const uint64_t before = process->Read().reopens;
  process->Signal(SIGUSR2);
  while (!process->AwaitExit(std::chrono::milliseconds(10))) {
    if (const MountProcess::State state = process->Read(); state.reopens != before) return state.reopened;
  }
  return {Code::kIo, "its process has exited"};
}

Status MakeWritable(const fs::MountEntry& mount, const std::string& root, std::set<std::string> running) {
  if (running.contains("mount.read-only = true")) {
    if (const Status status = ReopenWritable(mount); !status.ok()) {
      return {status.code(),
              mount.mount_point +
                  " was mounted read-only and cannot be reopened for writing: " + status.message()};
    }
    ASSIGN_OR_RETURN(running, RunningSettings(root));
  }
  if (!running.contains("fs.read_only = true")) return {};
  return {Code::kReadOnly, mount.mount_point +
                               " cannot become writable: its token allows only reads, or another "
                               "copy of the file system owns the data store; see the log of the mount"};
}

}  // namespace

bool IsRemount(const std::vector<std::string>& option_lists) {
  return std::ranges::any_of(
      option_lists, [](const std::string& list) { return ("," + list + ",").contains(",remount,"); });
}

Status Remount(const std::string& mount_point, const std::vector<std::string>& option_lists) {
  ASSIGN_OR_RETURN(const fs::MountEntry mount, fs::FindMount(fs::AbsolutePath(mount_point)));
  const std::string& path = mount.mount_point;
  if (::geteuid() != 0) return {Code::kNotPermitted, "only root can remount " + path};
  const uint64_t flags = CurrentFlags(mount);
  ASSIGN_OR_RETURN(const fs::ControlClient control,
                   mount.root == "/" ? fs::ControlClient(path) : fs::ControlClient::For(path));
  ASSIGN_OR_RETURN(const auto running, RunningSettings(control.mount_point()));
  // mount(8) passes every restriction that should remain, and omits exec, suid and dev. A mount of a cluster
  // or a snapshot drops nosuid and nodev only on request, because they are its defaults.
  const bool restricted = fs::IsClusterSource(mount.source) || !running.contains("mount.snapshot = \"\"");
  uint64_t implied = restricted ? kChangeableFlags & ~uint64_t{MS_NOSUID | MS_NODEV} : kChangeableFlags;
  if (ParentMountCommand().empty()) implied = 0;
  ASSIGN_OR_RETURN(const config::MountConfig requested, RequestedConfig(flags & ~implied, option_lists));
  RETURN_IF_ERROR(CheckUnchanged(requested, flags, running));
  if (!requested.read_only) RETURN_IF_ERROR(MakeWritable(mount, control.mount_point(), running));

  // Without any atime flag, the kernel preserves the current ones.
  const uint64_t wanted = (requested.kernel_flags & (kChangeableFlags | MS_SYNCHRONOUS | MS_DIRSYNC)) |
                          (requested.read_only ? MS_RDONLY : 0);
  if (::mount(nullptr, path.c_str(), nullptr, MS_REMOUNT | wanted, nullptr) != 0) {
    if (errno != EBUSY) return FromErrno(errno, "remount " + path);
    return {Code::kBusy,
            "cannot remount " + path + " read-only: files are open for writing; close them first"};
  }
  const auto synced = control.Call({"remount", {}});
  if (synced) return {};
  return {synced.error().code(),
          path + " was remounted, but its data could not be synced: " + ErrorText(synced.error())};
}

}  // namespace curvefs::mount
