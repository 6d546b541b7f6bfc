// `curvefs dump` and `curvefs load`.
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <memory>

#include "base/private_path.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "fs/mount_table.h"
#include "tools/dump/dump.h"

namespace curvefs::cli {
namespace {

struct DumpArgs {
  std::string dir, file = "-", engine;
};

Status DumpToStream(const std::string& dir, std::ostream& out, const std::string& name) {
  const auto records = tools::Dump(Disk::Posix(), dir, [&](const std::string& line) -> Status {
    if (!(out << line << '\n')) return FromErrno(errno, "write " + name);
    return {};
  });
  if (!records) return records.error();
  return out.flush() ? Status() : FromErrno(errno, "write " + name);
}

// Writes to `path`, and uses `name` in errors about writes.
Status DumpToPath(const std::string& dir, const std::string& path, const std::string& name) {
  std::ofstream file(path, std::ios::binary | std::ios::trunc);
  if (!file) return FromErrno(errno, "open " + path);
  return DumpToStream(dir, file, name);
}

// Replaces a regular file atomically, so that the previous dump survives a failure. Anything else, such as a
// pipe or a tape, is written directly.
Status DumpToFile(const std::string& dir, const std::string& path) {
  if (!IsDescriptorPath(path)) RETURN_IF_ERROR(CheckTrustedPath(path));
  struct stat st{};
  const bool exists = ::lstat(path.c_str(), &st) == 0;
  if (exists && !S_ISREG(st.st_mode)) return DumpToPath(dir, path, path);

  // The dump contains names and small files. O_EXCL ensures that no other user has prepared the file.
  const std::string temporary = path + ".tmp";
  (void)::unlink(temporary.c_str());
  const int fd = ::open(temporary.c_str(), O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600);
  if (fd < 0) return FromErrno(errno, "create " + temporary);
  if (exists && st.st_uid == ::geteuid()) (void)::fchmod(fd, st.st_mode & 07777);
  ::close(fd);

  Disk& disk = Disk::Posix();
  Status status = DumpToPath(dir, temporary, path);
  if (status.ok()) {
    const auto file = disk.Open(temporary, Disk::Mode::kReadWrite);
    status = file ? (*file)->Sync() : file.error();
  }
  if (status.ok()) status = disk.Rename(temporary, path);
  if (status.ok()) status = disk.SyncDir(std::filesystem::absolute(path).parent_path().string());
  if (!status.ok()) (void)::unlink(temporary.c_str());
  return status;
}

int RunDump(const DumpArgs& args) {
  const auto dir = fs::ResolveStandaloneDir(args.dir);
  if (!dir) return config::ReportError("dump", dir.error(), kExitUsage);
  const Status status =
      args.file == "-" ? DumpToStream(*dir, std::cout, "standard output") : DumpToFile(*dir, args.file);
  return status.ok() ? int{kExitOk} : config::ReportError("dump", status, kExitFailed);
}

int RunLoad(const DumpArgs& args) {
  const auto dir = fs::ResolveStandaloneDir(args.dir);
  if (!dir) return config::ReportError("load", dir.error(), kExitUsage);
  const bool from_stdin = args.file == "-";
  std::ifstream file;
  if (!from_stdin) {
    file.open(args.file, std::ios::binary);
    if (!file) return config::ReportError("load", FromErrno(errno, "open " + args.file), kExitFailed);
  }
  std::istream& in = from_stdin ? std::cin : file;
  const auto records = tools::Load(
      Disk::Posix(), *dir, [&](std::string* line) { return bool(std::getline(in, *line)); }, args.engine);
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
  Command& command =
      parent.AddCommand("dump", "Export the metadata of a standalone file system as JSON Lines");
  command.SetDescription(
      "The file system must not be mounted. The dump has a header line, one line per record and an end line. "
      "Names that are not UTF-8 are encoded in base64. File data that is stored in objects is not included.");
  command.AddPositional("DIR", &args->dir, "Directory of the file system.").Required();
  command.AddPositional("FILE", &args->file, "Output file, or - for standard output.");
  command.AddExample("curvefs dump /srv/fs /backup/meta.jsonl");
  command.AddExample("curvefs dump /srv/fs | grep '\"kind\":\"dentry\"'");
  command.SetActionWithExitCode([args] { return RunDump(*args); });
}

void AddLoadCommand(Command& parent) {
  auto args = std::make_shared<DumpArgs>();
  Command& command = parent.AddCommand("load", "Create a standalone file system from a dump");
  command.SetDescription(
      "A dump contains no objects. If the original stored them in its own directory, copy its objects "
      "subdirectory into the new one.");
  command.AddPositional("FILE", &args->file, "Output of 'curvefs dump', or - for standard input.").Required();
  command.AddPositional("DIR", &args->dir, "A missing or empty directory.").Required();
  command.AddOption("--meta-engine", "ENGINE", &args->engine,
                    "Metadata engine, memory or rocksdb. Defaults to that of the original.");
  command.AddExample("curvefs load /backup/meta.jsonl /srv/new && cp -a /srv/fs/objects/. /srv/new/objects/");
  command.AddExample("curvefs dump /srv/fs | curvefs load --meta-engine rocksdb - /srv/new",
                     "Convert the metadata to another engine.");
  command.SetActionWithExitCode([args] { return RunLoad(*args); });
}

}  // namespace curvefs::cli
