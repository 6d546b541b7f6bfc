#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <cerrno>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <memory>

#include "base/private_path.h"
#include "cli/commands.h"
#include "mount/mounts.h"
#include "tools/dump/dump.h"

namespace curvefs::cli {
namespace {

struct DumpArgs {
  std::string dir, file = "-", engine;
};

int RunDump(const DumpArgs& args) {
  const auto dir = mount::DirectoryOfFs(args.dir);
  if (!dir) return Complain("dump", dir.error(), kExitUsage);
  const bool to_stdout = args.file == "-";
  // The last dump stays until this one is whole. What is no ordinary file (a pipe, a tape) is written itself.
  struct stat st{};
  const bool there = !to_stdout && ::lstat(args.file.c_str(), &st) == 0;
  const bool beside = !to_stdout && (!there || S_ISREG(st.st_mode));
  const std::string path = args.file + (beside ? ".tmp" : "");
  std::ofstream file;
  if (!to_stdout) {
    if (const Status s = IsDescriptorPath(args.file) ? Status() : CheckTrustedPath(args.file); !s.ok())
      return Complain("dump", s, kExitFailed);
    if (beside) {
      // The dump contains names and small files. O_EXCL ensures that no other user has prepared the file.
      (void)::unlink(path.c_str());
      const int made = ::open(path.c_str(), O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0600);
      if (made < 0) return Complain("dump", FromErrno(errno, "create " + path), kExitFailed);
      if (there && st.st_uid == ::geteuid()) (void)::fchmod(made, st.st_mode & 07777);
      ::close(made);
    }
    file.open(path, std::ios::binary | std::ios::trunc);
    if (!file) return Complain("dump", FromErrno(errno, "open " + path), kExitFailed);
  }
  auto fail = [&](const Status& why) {
    if (beside) (void)::unlink(path.c_str());
    return Complain("dump", why, kExitFailed);
  };
  std::ostream& out = to_stdout ? std::cout : file;
  auto pairs = tools::Dump(Disk::Posix(), *dir, [&](const std::string& line) -> Status {
    if (!(out << line << '\n')) return FromErrno(errno, "write " + args.file);
    return {};
  });
  if (!pairs) return fail(pairs.error());
  if (!out.flush()) return fail(FromErrno(errno, "write " + args.file));
  if (!beside) return kExitOk;
  file.close();
  Disk& disk = Disk::Posix();
  auto written = disk.Open(path, Disk::Mode::kReadWrite);
  Status kept = written ? (*written)->Sync() : written.error();
  if (kept.ok()) kept = disk.Rename(path, args.file);
  if (kept.ok()) kept = disk.SyncDir(std::filesystem::absolute(args.file).parent_path().string());
  return kept.ok() ? int{kExitOk} : fail(kept);
}

int RunLoad(const DumpArgs& args) {
  const auto dir = mount::DirectoryOfFs(args.dir);
  if (!dir) return Complain("load", dir.error(), kExitUsage);
  const bool from_stdin = args.file == "-";
  std::ifstream file;
  if (!from_stdin) {
    file.open(args.file, std::ios::binary);
    if (!file) return Complain("load", FromErrno(errno, "open " + args.file), kExitFailed);
  }
  std::istream& in = from_stdin ? std::cin : file;
  auto pairs = tools::Load(
      Disk::Posix(), *dir, [&](std::string* line) { return bool(std::getline(in, *line)); }, args.engine);
  if (!pairs) {
    Status status(pairs.error().code(), args.file + ": " + pairs.error().message());
    return Complain("load", pairs.error().code() == Code::kInvalid ? status : pairs.error(), kExitFailed);
  }
  std::printf("%llu pairs loaded\n", static_cast<unsigned long long>(*pairs));
  return kExitOk;
}

}  // namespace

void AddDump(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<DumpArgs>();
  CLI::App* command =
      app.add_subcommand("dump", "Write the metadata of an unmounted file system as JSON lines");
  command->add_option("DIR", args->dir, "The directory of the file system")->type_name("")->required();
  command->add_option("FILE", args->file, "Where to write; - is standard output")
      ->type_name("")
      ->capture_default_str();
  command->footer(
      "A header, one line for each record, an end line; names that are not UTF-8 as base64. File data in "
      "objects are not\n"
      "part of it.\n\n"
      "Examples:\n  curvefs dump /srv/fs /backup/meta.jsonl\n  curvefs dump /srv/fs | grep "
      "'\"kind\":\"dentry\"'");
  command->callback([=] { *exit_code = RunDump(*args); });
}

void AddLoad(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<DumpArgs>();
  CLI::App* command = app.add_subcommand("load", "Make a file system from what dump wrote");
  command->add_option("FILE", args->file, "What to read; - is standard input")->type_name("")->required();
  command->add_option("DIR", args->dir, "A new or empty directory")->type_name("")->required();
  command->add_option("--meta-engine", args->engine, "memory or rocksdb, instead of the one it came from")
      ->type_name("ENGINE");
  command->footer(
      "File data in objects come separately: copy DIR/objects of the old directory into the new one.\n\n"
      "Examples:\n  curvefs load /backup/meta.jsonl /srv/new && cp -a /srv/fs/objects/. /srv/new/objects/\n"
      "  curvefs dump /srv/fs | curvefs load --meta-engine rocksdb - /srv/new");
  command->callback([=] { *exit_code = RunLoad(*args); });
}

}  // namespace curvefs::cli
