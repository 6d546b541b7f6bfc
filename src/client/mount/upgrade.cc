#include "client/mount/upgrade.h"

#include <filesystem>
#include <random>

#include "client/local_state/mount_table.h"
#include "client/mount/mount_report.h"
#include "client/mount/signals.h"
#include "common/base/format.h"

namespace curvefs::mount {

Status Upgrade(const std::string& path) {
  constexpr Duration kTimeout = std::chrono::minutes(2);
  ASSIGN_OR_RETURN(const fs::MountEntry mount, fs::FindMount(fs::AbsolutePath(path)));
  const auto fail = [&](Code code, std::string_view why) {
    return Status(code, fmt::format("cannot upgrade {}: {}", mount.mount_point, why));
  };
  const auto process = MountProcess::Find(mount);
  if (!process)
    return fail(Code::kNotFound, "its process has exited, or belongs to another user or container");
  std::error_code error;
  std::random_device random;
  const UpgradeRequest request{uint64_t{random()} << 32 | random() | 1,
                               std::filesystem::read_symlink("/proc/self/exe", error)};
  if (error) return FromErrno(error.value(), "/proc/self/exe");
  RETURN_IF_ERROR(fs::CheckOutsideMount("the program", request.program, mount.mount_point));

  const SteadyTime deadline = Clock::System().Steady() + kTimeout;
  while (Clock::System().Steady() < deadline) {
    // The request is repeated, because a concurrent command can overwrite it. The supervisor ignores
    // duplicates.
    RETURN_IF_ERROR(process->RequestUpgrade(request));
    process->Signal(UpgradeSignal());
    for (int polls = 0; polls < 100; ++polls) {
      if (process->AwaitExit(std::chrono::milliseconds(10)))
        return fail(Code::kIo, "its process has exited; see its log");
      if (const auto result = process->UpgradeResult(request.id))
        return result->ok() ? Status() : fail(result->code(), result->message());
    }
  }
  return fail(Code::kTimedOut,
              "the new process is not serving yet, and keeps trying; see the log of the mount");
}

}  // namespace curvefs::mount
