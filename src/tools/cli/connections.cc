#include "tools/cli/connections.h"

#include <signal.h>

#include <cerrno>

#include "client/host/mount_source.h"
#include "client/host/mount_table.h"
#include "common/base/ids.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"

namespace curvefs::cli {
namespace {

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
                 "Without a mount, an option of 'curvefs mount', such as token-file=FILE. Can be repeated.")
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

Result<FilePath> Connections::OpenFile(const std::string& text, Access access) {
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
  ASSIGN_OR_RETURN(const std::string source, ResolveUnlessPath(text, mds_));
  if (source.empty()) return FilePath::Local(text);
  // Only one process can open a standalone file system, so its mount has to serve the command.
  if (!fs::IsClusterSource(source) && options_.empty()) {
    for (const std::string& point : MountPointsOf(source)) {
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
