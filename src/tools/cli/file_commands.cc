// `curvefs ls`, `cp`, `cat` and `rm`, which need no mount.
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <set>
#include <span>

#include "client/local_state/mount_table.h"
#include "common/base/printable.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct FileArgs {
  std::vector<std::string> operands;
  bool recursive = false, snapshots = false, long_format = false, json = false;
};

// Refuses a local path outside CurveFS, which is probably a mistyped URL.
Result<FilePath> RequireCurveFs(Result<FilePath> file) {
  if (!file) return file;
  const auto root = file->Root();
  if (root) return file;
  return Fail(Code::kInvalid, fmt::format("'{}' is not a URL or a file in a mount ({})",
                                          ToPrintable(file->name), root.error().message()));
}

Status RefuseFile(const FilePath& file, std::string_view reason) {
  return {Code::kNotPermitted, fmt::format("{} {}", ToPrintable(file.name), reason)};
}

// Returns, for example, "drwxr-xr-x".
std::string SymbolicMode(mode_t mode) {
  std::string text(1, "?pc?d?b?-?l?s???"[(mode & S_IFMT) >> 12]);
  for (unsigned bit = 0; bit < 9; ++bit) text += (mode & (0400u >> bit)) != 0 ? "rwx"[bit % 3] : '-';
  if (mode & S_ISUID) text[3] = text[3] == 'x' ? 's' : 'S';
  if (mode & S_ISGID) text[6] = text[6] == 'x' ? 's' : 'S';
  if (mode & S_ISVTX) text[9] = text[9] == 'x' ? 't' : 'T';
  return text;
}

using ListVisitor =
    std::function<Status(const FilePath&, const std::string& relative_path, const struct stat&)>;

Status VisitDirectory(const FilePath& dir, const std::string& prefix, bool recursive,
                      const ListVisitor& visit) {
  ASSIGN_OR_RETURN(const FilePath::Entries entries, dir.ListDirectory());
  for (const auto& [name, st] : entries) {
    RETURN_IF_ERROR(visit(dir.Child(name), prefix + name, st));
    if (recursive && S_ISDIR(st.st_mode))
      RETURN_IF_ERROR(VisitDirectory(dir.Child(name), prefix + name + "/", recursive, visit));
  }
  return {};
}

Status RunLs(Connections& connections, const FileArgs& args) {
  Json json = Json::array();
  const Table::Column text{"", Table::kLeft}, number{"", Table::kRight};
  Table table({text, number, number, number, text, text});
  const ListVisitor show = [&](const FilePath& file, const std::string& path,
                               const struct stat& st) -> Status {
    if (!args.json && !args.long_format) {
      Print("{}\n", ToPrintable(path));
      return {};
    }
    std::string target;
    if (S_ISLNK(st.st_mode)) {
      ASSIGN_OR_RETURN(target, file.ReadLink());
    }
    const Timestamp modified = Timestamp::From(st.st_mtim.tv_sec, static_cast<uint32_t>(st.st_mtim.tv_nsec));
    if (args.json) {
      json.push_back({{"path", path},
                      {"mode", SymbolicMode(st.st_mode)},
                      {"uid", st.st_uid},
                      {"gid", st.st_gid},
                      {"bytes", st.st_size},
                      {"modified", JsonTime(modified)}});
      if (!target.empty()) json.back()["target"] = target;
    } else {
      table.AddRow(SymbolicMode(st.st_mode), st.st_uid, st.st_gid, st.st_size, FormatTime(modified),
                   ToPrintable(target.empty() ? path : path + " -> " + target));
    }
    return {};
  };
  ASSIGN_OR_RETURN(const FilePath top,
                   RequireCurveFs(connections.Open(args.operands.front(), Connections::kRead)));
  ASSIGN_OR_RETURN(const auto top_stat, top.Stat(/*follow_link=*/top.name.ends_with('/')));
  RETURN_IF_ERROR(S_ISDIR(top_stat.st_mode) ? VisitDirectory(top, "", args.recursive, show)
                                            : show(top, top.BaseName(), top_stat));
  args.json ? PrintJson(json) : table.Print();
  return {};
}

Status RunCat(Connections& connections, const FileArgs& args) {
  const auto print = [](std::string_view data) {
    return std::fwrite(data.data(), 1, data.size(), stdout) == data.size()
               ? Status()
               : FromErrno(errno, "standard output");
  };
  for (const std::string& url : args.operands) {
    ASSIGN_OR_RETURN(const FilePath file, RequireCurveFs(connections.OpenFile(url, Connections::kRead)));
    RETURN_IF_ERROR(file.ReadFile(print));
  }
  return {};
}

// Only the kernel knows what a mount point hides or protects.
bool HasMountBelow(const FilePath& dir) {
  if (dir.client) return false;
  std::error_code error;
  const std::string prefix = std::filesystem::canonical(dir.path, error).string() + "/";
  return std::ranges::any_of(fs::CurrentMounts(),
                             [&](const auto& m) { return m.mount_point.starts_with(prefix); });
}

Status RunRm(Connections& connections, const FileArgs& args) {
  for (const std::string& url : args.operands) {
    ASSIGN_OR_RETURN(FilePath file, connections.OpenFile(url, Connections::kWrite));
    // With a trailing slash, the path of a symbolic link would name its target.
    while (file.path.size() > 1 && file.path.ends_with('/')) file.path.pop_back();
    ASSIGN_OR_RETURN(file, RequireCurveFs(file));
    if (file.BaseName() == ".")
      return RefuseFile(file, "cannot be removed, because it is the root, '.' or '..'");
    ASSIGN_OR_RETURN(const auto st, file.Stat(/*follow_link=*/false));
    if (S_ISDIR(st.st_mode) && !args.recursive)
      return RefuseFile(file, "is a directory; add -r to remove it");
    if (S_ISDIR(st.st_mode) && !file.client && fs::FindMount(fs::AbsolutePath(file.path)))
      return RefuseFile(file, "cannot be removed, because it is a mount point");
    // The client removes most entries in batches. The ordinary calls remove the rest, and report any errors.
    const fs::ControlRequest request{
        "empty_tree", {{"inode", st.st_ino}, {"uid", uint64_t{::geteuid()}}, {"snapshots", args.snapshots}}};
    const auto emptied =
        S_ISDIR(st.st_mode) && !HasMountBelow(file) ? file.Call(request, nullptr) : fs::ControlFields();
    const Status removed = file.Remove(S_ISDIR(st.st_mode));
    if (removed.code() == Code::kNotEmpty && emptied && NumberIn(*emptied, "snapshots") > 0)
      return {Code::kNotEmpty,
              fmt::format(
                  "{} or a directory in it has snapshots, so it remains; add --snapshots to delete them too",
                  ToPrintable(file.name))};
    RETURN_IF_ERROR(removed);
  }
  return {};
}

// One file system can be reached through several addresses and through mounts. These have no device number in
// common, so the change time stands in for it.
bool IsSameFile(const FilePath& a, const FilePath& b) {
  const auto x = a.Stat(/*follow_link=*/true), y = b.Stat(/*follow_link=*/false);
  if (!x || !y || x->st_ino != y->st_ino) return false;
  if (a.client == b.client) return x->st_dev == y->st_dev;
  return x->st_ctim.tv_sec == y->st_ctim.tv_sec && x->st_ctim.tv_nsec == y->st_ctim.tv_nsec;
}

// `mode` is that of `from`. `top` is the target of the outermost call.
Status CopyFileTree(const FilePath& from, mode_t mode, const FilePath& to, const FilePath& top) {
  const auto existing = to.Stat(/*follow_link=*/false);
  if (!existing && existing.error().code() != Code::kNotFound) return existing.error();
  if (existing && (existing->st_mode & S_IFMT) != (mode & S_IFMT))
    return RefuseFile(to, "exists and has another file type than the source");
  if (existing && IsSameFile(from, to)) return RefuseFile(to, "is the same file as the source");
  // A new file has a new owner, so it must not be setuid.
  if (S_ISREG(mode)) return to.ReplaceWithCopy(from, existing ? std::nullopt : std::optional(mode & 0777));
  if (S_ISLNK(mode)) {
    ASSIGN_OR_RETURN(const std::string target, from.ReadLink());
    return to.ReplaceWithLink(target);
  }
  if (!S_ISDIR(mode)) return RefuseFile(from, "is a special file, which cannot be copied");
  if (IsSameFile(from, top)) return RefuseFile(top, "is inside the directory that is being copied");
  if (!existing) RETURN_IF_ERROR(to.CreateDirectory(0700));
  ASSIGN_OR_RETURN(const FilePath::Entries entries, from.ListDirectory());
  for (const auto& [name, st] : entries)
    RETURN_IF_ERROR(CopyFileTree(from.Child(name), st.st_mode, to.Child(name), top));
  return existing ? Status() : to.SetMode(mode & 07777);
}

Status RunCp(Connections& connections, const FileArgs& args) {
  const auto sources = std::span(args.operands).first(args.operands.size() - 1);
  if (sources.empty()) return {Code::kInvalid, "expected a source and a target"};
  const auto is_standalone = [](const std::string& operand) {
    return (operand + "/").starts_with("curvefs:///");
  };
  if (!connections.standalone().empty() && std::ranges::none_of(args.operands, is_standalone))
    return {Code::kInvalid, "no operand is in the file system of --standalone; write curvefs:///PATH"};
  ASSIGN_OR_RETURN(const FilePath target, connections.OpenFile(args.operands.back(), Connections::kCreate));
  const auto existing = target.Stat(/*follow_link=*/true);
  if (!existing && existing.error().code() != Code::kNotFound) return existing.error();
  const bool into_directory = existing && S_ISDIR(existing->st_mode);
  std::set<std::string> copied;
  for (const std::string& source : sources) {
    ASSIGN_OR_RETURN(const FilePath from, connections.OpenFile(source, Connections::kRead));
    ASSIGN_OR_RETURN(const auto st, from.Stat(/*follow_link=*/!args.recursive || source.ends_with('/')));
    if (S_ISDIR(st.st_mode) && !args.recursive) return RefuseFile(from, "is a directory; add -r to copy it");
    if (!into_directory && (sources.size() > 1 || (target.name.ends_with('/') && !S_ISDIR(st.st_mode))))
      return RefuseFile(target, "is not a directory");
    const FilePath to = into_directory ? target.Child(from.BaseName()) : target;
    if (!copied.insert(to.path).second) return RefuseFile(to, "is the target of two sources");
    RETURN_IF_ERROR(CopyFileTree(from, st.st_mode, to, to));
  }
  return {};
}

// Call it after the command's own options have been added.
void SetFileAction(Command& command, const std::shared_ptr<FileArgs>& args,
                   Status (*run)(Connections&, const FileArgs&), const std::string& description) {
  command.SetDescription(description + " The command stops at the first error.");
  Connections::SetAction(command, [args, run](Connections& connections) { return run(connections, *args); });
}

}  // namespace

void AddFileCommands(Command& parent) {
  auto args = std::make_shared<FileArgs>();
  Command& ls = parent.AddCommand("ls", "List a directory");
  ls.AddPositional("PATH", &args->operands, kAnyPathHelp).Required();
  ls.AddFlag("-l,--long", &args->long_format, "Also show the mode, uid, gid, size and modification time.");
  ls.AddFlag("-R,--recursive", &args->recursive, "Also list the subdirectories.");
  AddJsonFlag(ls, &args->json);
  SetFileAction(ls, args, &RunLs, "Paths are sorted, and relative to the directory.");
  ls.AddExample("curvefs ls -l curvefs://10.0.0.1:8300/home/project");

  Command& cp = parent.AddCommand("cp", "Copy files into, out of or between file systems");
  cp.AddPositional("PATH", &args->operands,
                   "The sources, followed by the target. Each is a URL or a local path.")
      .Required()
      .Repeated();
  cp.AddFlag("-r,--recursive", &args->recursive, "Copy directories, and copy symbolic links as links.");
  SetFileAction(
      cp, args, &RunCp,
      "If the target is a directory, the sources are copied into it. Existing files are replaced "
      "atomically, and retain their owner, mode and ACL. New files get the mode of the source, but not its "
      "owner, times or hard links. A file gets its name when it is complete, unless its file system lacks "
      "O_TMPFILE.");
  cp.AddExample("curvefs cp -r project curvefs://10.0.0.1:8300/home/");
  cp.AddExample("curvefs cp --standalone /srv/fs curvefs:///notes.txt .");

  Command& cat = parent.AddCommand("cat", "Print files");
  cat.AddPositional("PATH", &args->operands, "URLs, or paths in a mount.").Required().Repeated();
  SetFileAction(cat, args, &RunCat, "Symbolic links are followed.");
  cat.AddExample("curvefs cat curvefs://home/notes.txt --mds 10.0.0.1:8300");

  Command& rm = parent.AddCommand("rm", "Remove files or directories");
  rm.AddPositional("PATH", &args->operands, "URLs, or paths in a mount.").Required().Repeated();
  rm.AddFlag("-r,--recursive", &args->recursive, "Remove directories with all that they contain.");
  rm.AddFlag("--snapshots", &args->snapshots, "With -r, also delete the snapshots of these directories.");
  SetFileAction(rm, args, &RunRm, "A symbolic link is removed, not its target.");
  rm.AddExample("curvefs rm -r curvefs://10.0.0.1:8300/home/project");
}

}  // namespace curvefs::cli
