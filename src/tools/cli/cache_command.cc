// `curvefs cache serve`.
#include <signal.h>

#include <algorithm>
#include <cstdlib>
#include <memory>

#include "client/local_state/mount_source.h"
#include "client/options/mount_environment.h"
#include "client/options/mount_request.h"
#include "common/base/memory.h"
#include "common/base/printable.h"
#include "common/config/log.h"
#include "common/net/http/http_service.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"

namespace curvefs::cli {
namespace {

// The options of a mount that apply to a cache node.
constexpr std::string_view kCacheNodeOptions[] = {
    "data",         "metrics",           "cache-dir",   "cache-size", "cache-group",
    "cache-listen", "free-space-ratio",  "cluster",     "token-file", "tls-ca",
    "tls-cert",     "tls-key",           "s3-endpoint", "s3-region",  "s3-style",
    "s3-ca",        "s3-download-limit", "s3-timeout",  "log-file",   "log-level"};

struct CacheServeArgs {
  std::string source, mds;
  config::OptionValues flags;
};

Result<std::unique_ptr<fs::FileSystem>> OpenCacheNode(setup::MountRequest& request) {
  const config::MountConfig& c = request.config;
  if (c.cache_group.empty() || c.cache_dir.empty() || c.cache_listen == "none")
    return Fail(Code::kInvalid, "a cache node needs --cache-group and --cache-dir, and must listen");
  RETURN_IF_ERROR(setup::CheckPathOwners(request));
  setup::MakePathsAbsolute(&request);
  RETURN_IF_ERROR(setup::CheckOptions(request));
  RETURN_IF_ERROR(config::StartLog(c.log_file.empty() ? "-" : c.log_file, c.log_level));
  request.config.read_only = true;
  fs::FileSystemOptions options = setup::ToFileSystemOptions(request);
  ASSIGN_OR_RETURN(options.cluster.token, fs::ReadToken(c.token_file, fs::TokenVariable::kRetain));
  options.cluster.location = ToPrintable("cache:" + c.cache_dir);
  options.stack.needs_key = false;
  return fs::FileSystem::Open(request.cluster, std::move(options));
}

Status RunCacheServe(const CacheServeArgs& args) {
  setup::MountRequest request;
  ASSIGN_OR_RETURN(request.cluster, ResolveSource(args.source, args.mds, Prefer::kName));
  if (!fs::IsClusterSource(request.cluster))
    return {Code::kInvalid,
            "a cache group needs a cluster file system: mds://HOST:PORT/NAME, or NAME with --mds"};
  ASSIGN_OR_RETURN(request.config, setup::ResolveMountConfig(
                                       Disk::Posix(), "", [](const char* name) { return std::getenv(name); },
                                       {}, args.flags));
  // The threads inherit the signal mask, so it must be set before any of them starts.
  sigset_t signals;
  ::sigemptyset(&signals);
  for (const int signal : {SIGTERM, SIGINT, SIGHUP}) ::sigaddset(&signals, signal);
  ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  ::signal(SIGPIPE, SIG_IGN);
  RetainFreedMemory();
  const MemoryTrimmer trimmer;

  ASSIGN_OR_RETURN(const auto file_system, OpenCacheNode(request));
  std::unique_ptr<net::HttpService> metrics;
  if (!request.config.metrics.empty()) {
    ASSIGN_OR_RETURN(const net::Address address, net::ParseAddress(request.config.metrics));
    ASSIGN_OR_RETURN(metrics,
                     net::HttpService::StartMetrics({address}, [&] { return file_system->MetricsText(); }));
  }
  for (int signal = 0; ::sigwait(&signals, &signal) == 0 && signal == SIGHUP;) config::ReopenLog();
  metrics.reset();
  file_system->cache()->SaveOrder();  // The node has nothing else to store.
  return {};
}

}  // namespace

void AddCacheCommand(Command& parent) {
  auto args = std::make_shared<CacheServeArgs>();
  Command& cache = parent.AddCommand("cache", "Run a member of a cache group");
  cache.AddExample("curvefs cache serve datasets --cache-group gpu --cache-dir /nvme/cache");
  Command& command = cache.AddCommand("serve", "Serve a disk cache to a cache group, without a mount");
  command.SetDescription(
      "Runs until it is stopped. It needs neither privileges nor the key of an encrypted file system. If the "
      "file system requires a token, create one with --read-only --serve-cache. 'curvefs status' lists the "
      "members of all groups.");
  command
      .AddPositional("SOURCE", &args->source, "mds://HOST:PORT[,HOST:PORT...]/NAME, or only NAME with --mds.")
      .Required();
  AddMdsAddressOption(command, &args->mds);
  std::vector<config::Option> options;
  for (config::Option option : config::MountOptionTable()) {
    option.basic =
        option.name.starts_with("cache-") || option.name == "token-file" || option.name == "metrics";
    if (std::ranges::count(kCacheNodeOptions, option.name) > 0) options.push_back(std::move(option));
  }
  command.AddOptionTable(options, /*bare_switches=*/true, &args->flags);
  command.AddExample(
      "curvefs cache serve mds://10.0.0.1:8300/datasets --cache-group gpu --cache-dir /nvme/cache");
  command.SetAction([args] { return RunCacheServe(*args); });
}

}  // namespace curvefs::cli
