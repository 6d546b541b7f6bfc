#include "tools/cli/connections.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <filesystem>
#include <future>
#include <thread>

#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/vfs/virtual_names.h"
#include "common/base/ids.h"
#include "common/config/exit_code.h"
#include "common/config/values.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"

namespace curvefs::cli {
namespace {

constexpr std::string_view kTimeoutOption = "timeout=";

bool IsTimeoutOption(const std::string& option) {
  return option.starts_with(kTimeoutOption);
}

// A probe returns when the mount has replied. An error is a reply too.
using Probe = void (*)(const std::string& mount_point);

void ProbeProcessAndMetaserver(const std::string& mount_point) {
  struct statfs ignored;
  (void)::statfs(mount_point.c_str(), &ignored);
}

void ProbeProcess(const std::string& mount_point) {
  const int fd = ::open(fmt::format("{}/{}", mount_point, vfs::kConfigName).c_str(), O_RDONLY | O_CLOEXEC);
  if (fd >= 0) ::close(fd);
}

// A command that ends soon sends no probe.
[[noreturn]] void ExitWhenMountStalls(const std::string& mount_point, Probe send_probe, Duration limit) {
  for (;;) {
    SleepFor(limit / 8);
    std::packaged_task<void()> probe([=] { send_probe(mount_point); });
    const std::future<void> replied = probe.get_future();
    std::thread(std::move(probe)).detach();
    if (replied.wait_for(limit) == std::future_status::ready) continue;
    const std::string message = fmt::format(
        "the mount at {0} has not replied for {1}, and may still complete the command; run 'curvefs doctor "
        "{0}'",
        mount_point, config::FormatExactDuration(limit));
    std::_Exit(config::ReportError("", {Code::kTimedOut, message}, kExitFailed));
  }
}

// Watches the mounts that contain `path`, except those that are already in `watched`.
void WatchMounts(const std::string& path, Probe probe, Duration limit, std::set<std::string>* watched) {
  // Resolving symbolic links could already block.
  std::error_code error;
  const std::string absolute = std::filesystem::absolute(path, error).lexically_normal().string() + "/";
  for (const fs::MountEntry& mount : fs::CurrentMounts()) {
    if (limit > Duration() && mount.type == fs::kFsType && absolute.starts_with(mount.mount_point + "/") &&
        watched->insert(mount.mount_point).second)
      std::thread(&ExitWhenMountStalls, mount.mount_point, probe, limit).detach();
  }
}

void MaskBrokenPipe(int how) {
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGPIPE);
  ::pthread_sigmask(how, &signals, nullptr);
}

bool ShowsWholeLiveFs(const FilePath& mount_point) {
  const auto st = mount_point.Stat(/*follow_link=*/false);
  return st && st->st_ino == kRootInode.value &&
         mount_point.ReadConfig().value_or("").contains("\nmount.snapshot = \"\"\n");
}

}  // namespace

Result<std::string> ResolveAndWatchMount(const std::string& text, const std::string& mds, Duration limit) {
  std::set<std::string> watched;
  WatchMounts(text, &ProbeProcess, limit, &watched);
  ASSIGN_OR_RETURN(std::string path, ResolveMountPoint(text, mds));
  WatchMounts(path, &ProbeProcess, limit, &watched);
  return path;
}

void Connections::SetAction(Command& command, std::function<Status(Connections&)> run) {
  SetActionWithExitCode(command, [run](Connections& connections) -> Result<int> {
    RETURN_IF_ERROR(run(connections));
    return kExitOk;
  });
}

void Connections::SetActionWithExitCode(Command& command, std::function<Result<int>(Connections&)> run) {
  auto self = std::make_shared<Connections>();
  AddMdsAddressOption(command, &self->mds_);
  command.AddOption("--standalone", "DIR", &self->standalone_,
                    "Directory of the unmounted file system that curvefs:///PATH refers to. In a cluster, a "
                    "URL is curvefs://[HOST:PORT/]NAME/PATH.");
  command
      .AddOption("-o", "NAME=VALUE", &self->options_,
                 "Without a mount, an option of 'curvefs mount', such as cache-dir=DIR. Can be repeated.")
      .Repeated();
  command.SetActionWithExitCode([self, run] {
    Result<int> result = run(*self);
    for (const auto& [source, client] : self->clients_) {
      if (curvefs_disconnect(client) != 0 && result)
        result = Fail(Code::kIo, fmt::format("{}: {}", source, curvefs_last_error()));
    }
    MaskBrokenPipe(SIG_UNBLOCK);
    return result;
  });
}

void Connections::AcceptConnectionOptions(Command& root) {
  for (Command& command : root.commands()) AcceptConnectionOptions(command);
  auto& arguments = root.arguments();
  const auto generic = std::ranges::find_if(arguments, [](const config::Argument& argument) {
    return argument.names == "-o" && argument.value_name == "NAME=VALUE";
  });
  if (generic == arguments.end()) return;
  const auto sink_for = [&](const std::string& name) {
    return config::ValueSink(config::ValueSink::Function(
        [sink = generic->sink, name](const std::string& value) { return sink.Store(name + "=" + value); }));
  };
  root.BeginSection(generic->section);
  AddTokenFileOption(root, sink_for("token-file"));
  root.AddOption(
      "--timeout", "TIME", sink_for("timeout"),
      "How long to wait for a mount or a server that does not reply. Default: 1m. 0 waits forever.");
  for (const std::string name :
       {"cluster", "tls-ca", "tls-cert", "tls-key", "encrypt-passphrase-file", "encrypt-rsa-key", "data",
        "s3-endpoint", "s3-region", "s3-style", "s3-ca"}) {
    if (std::ranges::count(arguments, "--" + name, &config::Argument::names) == 0)
      root.AddOption("--" + name, "VALUE", sink_for(name), "The same as with -o.").hidden = true;
  }
}

void Connections::AddOption(const std::string& name, const std::string& value) {
  if (!value.empty()) options_.push_back(name + "=" + value);
}

Status Connections::WatchMountOf(const std::string& path) {
  Duration limit = kDefaultMountTimeout;
  for (const std::string& option : options_) {
    if (!IsTimeoutOption(option)) continue;
    ASSIGN_OR_RETURN(limit, config::ParseDuration(option.substr(kTimeoutOption.size())));
  }
  WatchMounts(path, &ProbeProcessAndMetaserver, limit, &watched_mounts_);
  return {};
}

Result<FilePath> Connections::OpenFile(const std::string& text, Access access) {
  if (!text.contains("://")) RETURN_IF_ERROR(WatchMountOf(text));
  if (!text.contains("://")) return FilePath::Local(text);
  if (fs::IsClusterSource(text)) return Connect(text, access, {.path = "/", .name = text});
  ASSIGN_OR_RETURN(FileUrl url, ParseFileUrl(text, mds_));
  if (url.source.empty()) {
    url.source = standalone_;
    if (url.source.empty())
      return Fail(Code::kInvalid, fmt::format("'{}' names no file system; add --standalone DIR", text));
    if (access == kWrite && !IsStandaloneDir(url.source))
      return Fail(Code::kNotFound, fmt::format("{} holds no CurveFS file system", url.source));
  }
  return Connect(url.source, access, {.path = url.path, .name = text});
}

Result<FilePath> Connections::Open(const std::string& text, Access access) {
  if (text.starts_with(kFileUrlScheme)) return OpenFile(text, access);
  if (!text.contains("://")) RETURN_IF_ERROR(WatchMountOf(text));
  ASSIGN_OR_RETURN(const std::string source, ResolveUnlessPath(text, mds_));
  if (source.empty()) return FilePath::Local(text);
  // Only one process can open a standalone file system, so its mount has to serve the command.
  if (!fs::IsClusterSource(source) && std::ranges::all_of(options_, &IsTimeoutOption)) {
    for (const std::string& point : MountPointsOf(source)) {
      RETURN_IF_ERROR(WatchMountOf(point));
      if (const FilePath root = FilePath::Local(point); ShowsWholeLiveFs(root)) return root;
    }
  }
  return Connect(source, access, {.path = "/", .name = text});
}

Result<FilePath> Connections::Connect(const std::string& source, Access access, FilePath file) {
  const std::string key = fs::IsClusterSource(source) ? source : fs::AbsolutePath(source);
  if (access == kWrite && !standalone_.empty() && key != fs::AbsolutePath(standalone_))
    return Fail(
        Code::kInvalid,
        fmt::format("'{}' is not in the file system of --standalone; write curvefs:///PATH", file.name));
  if (!clients_.contains(key)) {
    // Defer SIGPIPE until the sessions have ended. Otherwise other clients would wait for their leases.
    MaskBrokenPipe(SIG_BLOCK);
    std::vector<const char*> options;
    for (const std::string& option : options_) options.push_back(option.c_str());
    if (access == kRead) options.push_back("read-only");
    options.push_back(nullptr);
    curvefs_t* client = nullptr;
    if (const int error = curvefs_connect(source.c_str(), options.data(), nullptr, &client))
      return Fail(error == -EINVAL ? Code::kInvalid : Code::kIo, curvefs_last_error());
    clients_[key] = client;
  }
  file.client = clients_[key];
  return file;
}

}  // namespace curvefs::cli
