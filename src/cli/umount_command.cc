#include <unistd.h>

#include <cstdio>
#include <memory>
#include <string>

#include "base/format.h"
#include "cli/commands.h"
#include "config/values.h"
#include "mount/unmount.h"

namespace curvefs::cli {
namespace {

struct UmountArgs {
  std::string mount_point;
  mount::UnmountOptions options;
};

// Explains a long wait on standard error: in place on a terminal, and otherwise with occasional lines.
class UnmountProgressPrinter {
 public:
  ~UnmountProgressPrinter() {
    if (terminal_ && !last_text_.empty()) std::fputc('\n', stderr);
  }

  void Update(const mount::UnmountProgress& progress) {
    constexpr auto kInitialDelay = std::chrono::seconds(5);
    constexpr auto kLineInterval = std::chrono::seconds(30);
    const SteadyTime now = Clock::System().Steady();
    if (now - start_ < kInitialDelay) return;
    if (!terminal_ && !last_text_.empty() && now - last_printed_ < kLineInterval) return;
    const std::string text =
        progress.pending_objects == 0
            ? fmt::format("waiting for process {} to store its data", progress.pid)
            : fmt::format(
                  "waiting for uploads: {} objects, {} (to leave them for the next mount: kill -USR1 {})",
                  progress.pending_objects, config::RoundedSize(progress.pending_bytes), progress.pid);
    if (text == last_text_) return;
    std::fprintf(stderr, terminal_ ? "\r\033[Kcurvefs umount: %s" : "curvefs umount: %s\n", text.c_str());
    last_printed_ = now;
    last_text_ = text;
  }

 private:
  const SteadyTime start_ = Clock::System().Steady();
  const bool terminal_ = ::isatty(STDERR_FILENO) == 1;
  SteadyTime last_printed_{};
  std::string last_text_;
};

Status RunUmount(UmountArgs args) {
  UnmountProgressPrinter printer;
  args.options.progress = [&](const mount::UnmountProgress& progress) { printer.Update(progress); };
  return mount::Unmount(args.mount_point, args.options);
}

}  // namespace

void AddUmountCommand(Command& parent) {
  auto args = std::make_shared<UmountArgs>();
  Command& command = parent.AddCommand("umount", "Unmount a file system and wait until its data is stored");
  command.SetDescription("Users other than root need fusermount3, from the package fuse3.");
  command.AddPositional("MNT", &args->mount_point, "The mount point.").Required();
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
  command.SetAction([args] { return RunUmount(*args); });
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
