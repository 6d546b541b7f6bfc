// `curvefs dump` and `curvefs load`.
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <memory>

#include "client/host/mount_source.h"
#include "client/host/mount_table.h"
#include "common/base/private_path.h"
#include "tools/backup/dump.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/import_target.h"
#include "tools/cli/output.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::cli {
namespace {

struct DumpArgs {
  std::string dir, file = "-", engine, data, mds;
  tools::ClusterAccess access;
};

Status DumpToStream(const DumpArgs& args, std::ostream& out, const std::string& name) {
  const auto write = [&](const std::string& line) -> Status {
    if (!(out << line << '\n')) return FromErrno(errno, "write " + name);
    return {};
  };
  const auto records = fs::IsClusterSource(args.dir)
                           ? tools::DumpCluster(Disk::Posix(), args.dir, args.access, write)
                           : tools::Dump(Disk::Posix(), args.dir, write);
  if (!records) return records.error();
  return out.flush() ? Status() : FromErrno(errno, "write " + name);
}

// Writes to `path`, and uses `name` in errors about writes.
Status DumpToPath(const DumpArgs& args, const std::string& path, const std::string& name) {
  std::ofstream file(path, std::ios::binary | std::ios::trunc);
  if (!file) return FromErrno(errno, "open " + path);
  return DumpToStream(args, file, name);
}

// Replaces a regular file atomically, so that the previous dump survives a failure. Anything else, such as a
// pipe or a tape, is written directly.
Status DumpToFile(const DumpArgs& args, const std::string& path) {
  if (!IsDescriptorPath(path)) RETURN_IF_ERROR(CheckTrustedPath(path));
  struct stat st{};
  const bool exists = ::lstat(path.c_str(), &st) == 0;
  if (exists && !S_ISREG(st.st_mode)) return DumpToPath(args, path, path);

  // The dump contains names and small files. O_EXCL ensures that no other user has prepared the file.
  const std::string temporary = path + ".tmp";
  (void)::unlink(temporary.c_str());
  const int fd = ::open(temporary.c_str(), O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600);
  if (fd < 0) return FromErrno(errno, "create " + temporary);
  if (exists && st.st_uid == ::geteuid()) (void)::fchmod(fd, st.st_mode & 07777);
  ::close(fd);

  Disk& disk = Disk::Posix();
  Status status = DumpToPath(args, temporary, path);
  if (status.ok()) {
    const auto file = disk.Open(temporary, Disk::Mode::kReadWrite);
    status = file ? (*file)->Sync() : file.error();
  }
  if (status.ok()) status = disk.Rename(temporary, path);
  if (status.ok()) status = disk.SyncDir(std::filesystem::absolute(path).parent_path().string());
  if (!status.ok()) (void)::unlink(temporary.c_str());
  return status;
}

// Moves a file system out of a cluster, into one, or both.
Result<uint64_t> LoadByImport(const DumpArgs& args, const std::string& first_line,
                              const std::function<bool(std::string*)>& next) {
  ASSIGN_OR_RETURN(const tools::DumpHeader header, tools::ParseDumpHeader(first_line));
  ImportTarget target{.engine = args.engine};
  if (fs::IsClusterSource(args.dir)) {
    ASSIGN_OR_RETURN(const fs::MountSource source, fs::ParseMountSource(args.dir));
    target.cluster = {.tls = args.access.tls, .name = args.access.cluster, .on_warning = PrintWarning};
    for (const net::Address& server : source.servers)
      target.cluster.mds += (target.cluster.mds.empty() ? "" : ",") + server.ToString();
    target.name = source.fs;
  } else {
    target.dir = args.dir;
  }
  const auto unless_empty = [](const std::string& text) {
    return text.empty() ? std::nullopt : std::optional(text);
  };
  const fs::StoreUrl& url = header.url;
  target.store = {.data = unless_empty(args.data.empty() ? url.data : fs::AbsoluteStoreUrl(args.data)),
                  .s3_endpoint = unless_empty(url.s3_endpoint),
                  .s3_region = unless_empty(url.s3_region),
                  .s3_style = unless_empty(url.s3_style),
                  .s3_ca = unless_empty(url.s3_ca)};
  if (!target.store.data)
    return Fail(Code::kNotFound,
                "the original has its objects in its own directory; copy them to PATH/objects, and give "
                "--data dir:PATH");
  uint64_t records = 0;
  RETURN_IF_ERROR(ImportFileSystem(target, header.image, [&](const fs::RecordSink& sink) -> Status {
    ASSIGN_OR_RETURN(records, tools::ReadDumpRecords(next, sink));
    return {};
  }));
  return records;
}

Result<uint64_t> LoadFromStream(const DumpArgs& args, std::istream& in) {
  const auto next = [&](std::string* line) { return bool(std::getline(in, *line)); };
  std::string first_line;
  bool unread = next(&first_line);
  const tools::DumpHeader header = tools::ParseDumpHeader(first_line).value_or(tools::DumpHeader());
  const bool needs_recovery_key = header.image.require_token() && header.url.in_s3();
  if (fs::IsClusterSource(args.dir) || header.from_cluster || needs_recovery_key)
    return LoadByImport(args, first_line, next);
  if (!args.data.empty())
    return Fail(Code::kNotSupported, "--data applies only to moving a file system into or out of a cluster");
  const auto from_start = [&](std::string* line) {
    if (!std::exchange(unread, false)) return next(line);
    *line = first_line;
    return true;
  };
  return tools::Load(Disk::Posix(), args.dir, from_start, args.engine);
}

Result<std::string> ResolveDumpSource(const std::string& source) {
  return fs::IsClusterSource(source) ? source : fs::ResolveStandaloneDir(source);
}

Result<int> RunDump(DumpArgs args) {
  ASSIGN_OR_RETURN(args.dir, ResolveSource(args.dir, args.mds, Prefer::kPath));
  const auto dir = ResolveDumpSource(args.dir);
  if (!dir) return config::ReportError("dump", dir.error(), kExitUsage);
  args.dir = *dir;
  const Status status =
      args.file == "-" ? DumpToStream(args, std::cout, "standard output") : DumpToFile(args, args.file);
  return status.ok() ? int{kExitOk} : config::ReportError("dump", status, kExitFailed);
}

int RunLoad(DumpArgs args) {
  const auto dir = ResolveDumpSource(args.dir);
  if (!dir) return config::ReportError("load", dir.error(), kExitUsage);
  args.dir = *dir;
  const bool from_stdin = args.file == "-";
  std::ifstream file;
  if (!from_stdin) {
    file.open(args.file, std::ios::binary);
    if (!file) return config::ReportError("load", FromErrno(errno, "open " + args.file), kExitFailed);
  }
  std::istream& in = from_stdin ? std::cin : file;
  const auto records = LoadFromStream(args, in);
  if (!records) {
    Status error = records.error();
    if (error.code() == Code::kInvalid)
      error = {error.code(), fmt::format("{}: {}", args.file, error.message())};
    return config::ReportError("load", error, kExitFailed);
  }
  Print("loaded {}\n", CountOf(*records, "record"));
  return kExitOk;
}

}  // namespace

void AddDumpCommand(Command& parent) {
  auto args = std::make_shared<DumpArgs>();
  Command& command = parent.AddCommand("dump", "Export the metadata of a file system as JSON Lines");
  command.SetDescription(
      "A standalone file system must not be mounted; a cluster file system may be in use. The dump has a "
      "header line, one line per record and an end line. "
      "Names that are not UTF-8 are encoded in base64. File data that is stored in objects is not included.");
  command
      .AddPositional(
          "FS", &args->dir,
          "The name, URL or mount point of a cluster file system, or the directory of a standalone one.")
      .Required();
  command.AddPositional("FILE", &args->file, "Output file, or - for standard output.");
  command.BeginSection("For a cluster");
  AddMdsAddressOption(command, &args->mds);
  command.AddOption("--token-file", "FILE", &args->access.token_file,
                    "File with a token that has write access. Default: CURVEFS_TOKEN.");
  AddS3CaOption(command, &args->access.s3_ca);
  AddClusterNameOption(command, &args->access.cluster);
  AddTlsOptions(command, &args->access.tls);
  command.AddExample("curvefs dump /srv/fs /backup/meta.jsonl");
  command.AddExample("curvefs dump /srv/fs | grep '\"kind\":\"dentry\"'");
  command.SetActionWithExitCode([args] { return RunDump(*args); });
}

void AddLoadCommand(Command& parent) {
  auto args = std::make_shared<DumpArgs>();
  Command& command = parent.AddCommand("load", "Create a file system from a dump");
  command.SetDescription(
      "A dump contains no objects. If the original stored them in its own directory, copy its objects "
      "subdirectory into the new one.");
  command.AddPositional("FILE", &args->file, "Output of 'curvefs dump', or - for standard input.").Required();
  command.AddPositional("DIR", &args->dir, "A missing or empty directory, or mds://ADDRESSES/NAME.")
      .Required();
  command.AddOption("--meta-engine", "ENGINE", &args->engine,
                    "Metadata engine, memory or rocksdb. Defaults to that of the original.");
  command.BeginSection("For a cluster");
  command.AddOption("--data", "URL", &args->data,
                    "The data store, if it has moved or was inside a standalone directory.");
  AddClusterNameOption(command, &args->access.cluster);
  AddTlsOptions(command, &args->access.tls);
  command.AddExample("curvefs load /backup/meta.jsonl /srv/new && cp -a /srv/fs/objects/. /srv/new/objects/");
  command.AddExample("curvefs dump /srv/fs | curvefs load --meta-engine rocksdb - /srv/new",
                     "Convert the metadata to another engine.");
  command.SetActionWithExitCode([args] { return RunLoad(*args); });
}

}  // namespace curvefs::cli
