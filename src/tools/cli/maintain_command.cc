// `curvefs maintain`.
#include <poll.h>
#include <signal.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <memory>

#include "client/local_state/mount_table.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/config/log.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/maintenance/service.h"

namespace curvefs::cli {
namespace {

constexpr unsigned kMaintainExitSeconds = 5;  // The process may be killed at any time, so it does not linger.
constexpr uint32_t kMaxMaintainWorkers = 64;

struct MaintainArgs {
  admin::ClusterOptions cluster;
  maintenance::ServiceOptions service;
  std::optional<uint64_t> rate;
  bool supervised = false;
};

// Returns when a signal arrives on `signal_fd` or, if `supervised`, when standard input is closed.
void ServeUntilStopped(const maintenance::Service& service, int signal_fd, bool supervised) {
  constexpr int kMetricsIntervalMs = 1'000;
  pollfd fds[] = {{.fd = signal_fd, .events = POLLIN},
                  {.fd = supervised ? STDIN_FILENO : -1, .events = POLLIN}};
  std::string reported;
  do {
    if (std::string page = service.MetricsText(); supervised && page != reported) {
      reported = std::move(page);
      std::fputs((reported + "\n").c_str(), stdout);
      std::fflush(stdout);
    }
  } while (::poll(fds, std::size(fds), kMetricsIntervalMs) <= 0);
}

Status RunMaintain(MaintainArgs args) {
  if (args.service.workers == 0 || args.service.workers > kMaxMaintainWorkers)
    return {Code::kInvalid, fmt::format("--workers must be 1 to {}", kMaxMaintainWorkers)};
  if (args.service.name.empty())
    args.service.name = fmt::format("process {} on {}", ::getpid(), fs::HostName());
  args.service.bytes_per_second = args.rate.value_or(args.service.bytes_per_second);

  // The threads inherit the signal mask, so it must be set before any of them starts.
  sigset_t signals;
  ::sigemptyset(&signals);
  ::sigaddset(&signals, SIGTERM);
  ::sigaddset(&signals, SIGINT);
  ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
  const int signal_fd = ::signalfd(-1, &signals, SFD_CLOEXEC);
  if (signal_fd < 0) return FromErrno(errno, "wait for signals");

  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
  if (args.supervised) {
    SetLogSink([](LogLevel level, std::string_view line) {
      if (level < LogLevel::kInfo) return;
      std::fputs(fmt::format("{} {}\n", level == LogLevel::kInfo ? "info" : "warn", line).c_str(), stderr);
    });
  } else {
    RETURN_IF_ERROR(config::StartLog("-", "info"));
  }
  const maintenance::Service service(cluster, args.service);
  ServeUntilStopped(service, signal_fd, args.supervised);
  ::close(signal_fd);
  ::alarm(kMaintainExitSeconds);
  return {};
}

}  // namespace

void AddMaintainCommand(Command& parent) {
  auto args = std::make_shared<MaintainArgs>();
  Command& command =
      parent.AddCommand("maintain", "Compact and delete data in the background, without a mount");
  command.SetDescription(
      "Runs until it is stopped. It takes the scheduled snapshots and backups, updates the replica, deletes "
      "freed objects, expires the trash, and compacts files "
      "that are not encrypted, for each file system whose data store this machine can reach. Each file "
      "system is maintained by one such service at a time. Every metaserver runs one by default, so you need "
      "this command only if the metaservers cannot reach the data store. With TLS, it needs a server's "
      "certificate.");
  command.AddOption("--name", "TEXT", &args->service.name, "Name of this service in 'curvefs fs info'.");
  command.AddOption("--workers", "N", &args->service.workers,
                    "Number of file systems to work on at the same time.");
  command.AddOption(
      "--rate", "SIZE", config::ValueSink::Size(&args->rate),
      "Bytes per second to rewrite; deleting an object counts as 16KiB. 0 means no limit. Default: 64MiB.");
  AddS3CaOption(command, &args->service.s3_ca);
  command.AddFlag(
      "--supervised", &args->supervised,
      "Run as the helper of a metaserver: write metrics to standard output, and exit when standard "
      "input is closed.");
  command.BeginSection("Connection");
  AddMdsAddressOption(command, &args->cluster.mds);
  AddClusterNameOption(command, &args->cluster.name);
  AddTlsOptions(command, &args->cluster.tls);
  command.AddExample("curvefs maintain --mds 10.0.0.1:8300,10.0.0.2:8300 --rate 200MiB");
  command.SetAction([args] { return RunMaintain(*args); });
}

}  // namespace curvefs::cli
