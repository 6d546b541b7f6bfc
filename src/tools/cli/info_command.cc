// `curvefs info` and `curvefs du`, which read the virtual extended attributes.
#include <sys/stat.h>

#include <cstdlib>
#include <map>
#include <memory>
#include <sstream>

#include "client/local_state/fs_dir.h"
#include "common/base/disk.h"
#include "common/base/ids.h"
#include "common/base/printable.h"
#include "common/config/values.h"
#include "store/codec/data_key.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

// A virtual attribute of every inode. listxattr does not show it.
constexpr const char* kInodeAttribute = "curvefs.inode";
// The recursive usage of a directory, in the attributes curvefs.dir.NAME.
constexpr const char* kRecursiveCounters[] = {"rentries", "rfiles", "rsubdirs", "rbytes"};
constexpr size_t kMaxDescriptionBytes = 1 << 20;
constexpr uint64_t kDefaultDuRows = 20;

struct InfoArgs {
  std::vector<std::string> paths;
  bool json = false;
};

uint64_t NumberField(const Json& json, const char* field) {
  auto found = json.find(field);
  return found != json.end() && found->is_number_unsigned() ? found->get<uint64_t>() : 0;
}

std::string TextField(const Json& json, const char* field) {
  auto found = json.find(field);
  return found != json.end() && found->is_string() ? found->get<std::string>() : std::string();
}

Result<Json> DescribeInode(const FilePath& file) {
  const auto text = file.ReadAttribute(kInodeAttribute);
  if (!text) {
    const auto root = file.Root();  // Its error explains a path outside CurveFS.
    return Fail(root ? text.error() : root.error());
  }
  Json inode = Json::parse(*text, nullptr, /*allow_exceptions=*/false);
  if (!inode.is_object()) {
    return Fail(
        Code::kCorrupt,
        fmt::format("{}: the mount's reply is not JSON; it may run another version of curvefs", file.name));
  }
  if (const auto st = file.Stat(/*follow_link=*/false); st && S_ISDIR(st->st_mode)) {
    inode["entries"] = NumberField(inode, "length");
    for (const char* counter : kRecursiveCounters) {
      if (auto value = file.ReadAttribute(fmt::format("curvefs.dir.{}", counter)))
        inode[counter] = std::strtoull(value->c_str(), nullptr, 10);
    }
  }
  return inode;
}

// Returns kNotFound or kNotDirectory if `path` is not the directory of a standalone file system.
Result<Json> DescribeStandaloneDir(const std::string& path) {
  const std::string file = path + "/curvefs.toml";
  ASSIGN_OR_RETURN(const std::string text, Disk::Posix().ReadWholeFile(file, kMaxDescriptionBytes));
  ASSIGN_OR_RETURN(const fs::FsDescription d, fs::ParseDescription(text, file));
  Json json = {{"uuid", d.uuid}, {"name", d.name}, {"engine", EngineName(d.engine)}, {"format", d.format}};
  json["compress"] = store::CompressionName(d.compress);
  json["encrypted"] = !d.wrapped_key.empty();
  if (!d.wrapped_key.empty()) {
    ASSIGN_OR_RETURN(json["encrypted_with"], store::WrappedWith(d.wrapped_key));
  }
  ASSIGN_OR_RETURN(json["uploads_waiting"], Disk::Posix().Exists(path + "/writeback"));
  return json;
}

// Returns the "fs." entries of the virtual configuration file. Fails unless `file` is the root.
Result<Json> DescribeOpenFs(const FilePath& file) {
  ASSIGN_OR_RETURN(const auto st, file.Stat(/*follow_link=*/false));
  if (st.st_ino != kRootInode.value) return Fail(Code::kNotFound);
  ASSIGN_OR_RETURN(const std::string text, file.ReadConfig());
  Json json = Json::object();
  std::istringstream lines(text);
  for (std::string line; std::getline(lines, line);) {
    constexpr std::string_view kPrefix = "fs.";
    const size_t equals = line.find(" = ");
    if (!line.starts_with(kPrefix) || equals == line.npos) continue;
    const std::string value = line.substr(equals + 3);
    json[line.substr(kPrefix.size(), equals - kPrefix.size())] =
        value.starts_with('"') ? Json(value.substr(1, value.size() - 2))
                               : Json::parse(value, nullptr, /*allow_exceptions=*/false);
  }
  return json;
}

// Returns where the data of one extent is stored.
std::string DescribeStorage(const Json& record) {
  const std::string object = TextField(record, "object");
  if (object.empty()) return "";
  const uint64_t pieces = NumberField(record, "volume_extent_count");
  if (pieces == 0) return fmt::format("{} + {}", object, NumberField(record, "object_offset"));
  return fmt::format("{}{}", NumberField(record, "volume_offset"),
                     pieces > 1 ? fmt::format(" (the first of {})", CountOf(pieces, "piece")) : "");
}

void PrintInode(const Json& inode) {
  const auto number = [&](const char* field) { return NumberField(inode, field); };
  Table properties = Table::Properties(2);
  properties.AddRow("inode", number("inode"));
  properties.AddRow("partition", number("partition"));
  if (inode.contains("entries")) {
    properties.AddRow("entries", number("entries"));
  } else {
    properties.AddRow("length",
                      fmt::format("{} ({})", number("length"), config::RoundedSize(number("length"))));
  }
  if (inode.contains("rfiles")) {
    properties.AddRow("subtree",
                      fmt::format("{}, {}, {} ({})", CountOf(number("rfiles"), "file"),
                                  CountOf(number("rsubdirs"), "directory", "directories"),
                                  CountOf(number("rbytes"), "byte"), config::RoundedSize(number("rbytes"))));
  }
  properties.Print();
  const auto records = inode.find("records");
  if (records == inode.end() || !records->is_array() || records->empty()) return;
  const bool on_volume =
      std::ranges::any_of(*records, [](const Json& r) { return r.contains("volume_offset"); });
  Table extents({{"CHUNK", Table::kRight},
                 {"OFFSET", Table::kRight},
                 {"LENGTH", Table::kRight},
                 {"KIND"},
                 {on_volume ? "VOLUME OFFSET" : "OBJECT + OFFSET"}},
                2);
  for (const Json& r : *records) {
    extents.AddRow(NumberField(r, "chunk"), NumberField(r, "offset"), NumberField(r, "len"),
                   TextField(r, "kind"), DescribeStorage(r));
  }
  extents.Print();
  if (inode.contains("truncated")) Print("  (the file has more extents than can be listed)\n");
}

void PrintFsProperties(const Json& json) {
  Table table = Table::Properties(2);
  for (const auto& [name, value] : json.items())
    table.AddRow(name, value.is_string() ? value.get<std::string>() : value.dump());
  table.Print();
}

// Prints the description of `path`, or with `json`, appends it to `results`.
Status DescribePath(Connections& connections, const std::string& path, bool json, Json* results) {
  Json result = {{"path", path}};
  if (const auto dir = DescribeStandaloneDir(path)) {
    result.update(*dir);
    if (!json) {
      Print("{}\n", path);
      PrintFsProperties(*dir);
    }
  } else if (dir.error().code() != Code::kNotFound && dir.error().code() != Code::kNotDirectory) {
    return dir.error();
  } else {
    ASSIGN_OR_RETURN(const FilePath file, connections.Open(path, Connections::kRead));
    ASSIGN_OR_RETURN(const Json inode, DescribeInode(file));
    const auto file_system = DescribeOpenFs(file);
    result.update(inode);
    if (file_system) result["file_system"] = *file_system;
    if (!json) {
      Print("{}\n", path);
      PrintInode(inode);
      if (file_system) PrintFsProperties(*file_system);
    }
  }
  if (json) results->push_back(std::move(result));
  return {};
}

int RunInfo(Connections& connections, const InfoArgs& args) {
  int exit_code = kExitOk;
  Json results = Json::array();
  for (const std::string& path : args.paths) {
    if (const Status s = DescribePath(connections, path, args.json, &results); !s.ok())
      exit_code = config::ReportError("info", s, kExitFailed);
  }
  if (args.json) PrintJson(results);
  return exit_code;
}

struct DuArgs {
  std::string path;
  std::optional<uint64_t> top, depth;
  bool json = false;
};

struct MeasuredDirectory {
  FilePath file;
  uint64_t depth = 0, bytes = 0, files = 0, directories = 0;
};

Result<uint64_t> ReadCounter(const FilePath& dir, const char* counter) {
  ASSIGN_OR_RETURN(const std::string text, dir.ReadAttribute(fmt::format("curvefs.dir.{}", counter)));
  return std::strtoull(text.c_str(), nullptr, 10);
}

// No directory is larger than its parent, so only those in the result have to be listed.
Result<int> RunDu(Connections& connections, const DuArgs& args) {
  ASSIGN_OR_RETURN(const FilePath top, connections.Open(args.path, Connections::kRead));
  RETURN_IF_ERROR(StatusOnly(top.Root()));
  ASSIGN_OR_RETURN(const auto top_stat, top.Stat(/*follow_link=*/true));
  if (!S_ISDIR(top_stat.st_mode)) return Fail(FromErrno(ENOTDIR, args.path));
  std::multimap<uint64_t, MeasuredDirectory, std::greater<>> candidates;
  const auto add = [&](const FilePath& dir, uint64_t depth) -> Status {
    ASSIGN_OR_RETURN(const uint64_t bytes, ReadCounter(dir, "rbytes"));
    candidates.emplace(bytes, MeasuredDirectory{dir, depth, bytes});
    return {};
  };
  RETURN_IF_ERROR(add({top.client, top.path + "/", top.name}, 0));
  int exit_code = kExitOk;
  const auto report = [&](const Status& s) {
    if (!s.ok() && s.code() != Code::kNotFound) exit_code = config::ReportError("du", s, kExitFailed);
  };
  Json json = Json::array();
  Table table({{"SIZE", Table::kRight}, {"FILES", Table::kRight}, {"DIRECTORIES", Table::kRight}, {"PATH"}});
  const auto show = [&](MeasuredDirectory dir) -> Status {
    ASSIGN_OR_RETURN(dir.files, ReadCounter(dir.file, "rfiles"));
    ASSIGN_OR_RETURN(dir.directories, ReadCounter(dir.file, "rsubdirs"));
    const std::string path = ToPrintable(dir.file.name);
    json.push_back(
        {{"path", path}, {"bytes", dir.bytes}, {"files", dir.files}, {"directories", dir.directories}});
    table.AddRow(config::RoundedSize(dir.bytes), dir.files, dir.directories, path);
    if (dir.directories == 0 || dir.depth == args.depth || json.size() == args.top.value_or(kDefaultDuRows))
      return {};
    ASSIGN_OR_RETURN(const FilePath::Entries entries, dir.file.ListDirectory());
    for (const auto& [name, st] : entries) {
      if (S_ISDIR(st.st_mode) && st.st_dev == top_stat.st_dev)
        report(add(dir.file.Child(name), dir.depth + 1));
    }
    return {};
  };
  while (!candidates.empty() && json.size() < args.top.value_or(kDefaultDuRows))
    report(show(std::move(candidates.extract(candidates.begin()).mapped())));
  PrintResult(args.json, json, table.ToString());
  return exit_code;
}

}  // namespace

void AddDuCommand(Command& parent) {
  auto args = std::make_shared<DuArgs>();
  Command& command = parent.AddCommand("du", "List the largest directories, without reading the whole tree");
  command.SetDescription(
      "The size is the total length of the files below a directory. A file with several names counts only "
      "once.");
  command.AddPositional("DIR", &args->path, kAnyPathHelp).Required();
  command.AddOption("--top", "N", &args->top,
                    fmt::format("List this many directories. Default: {}.", kDefaultDuRows));
  command.AddOption("--depth", "N", &args->depth, "Go at most this many levels below DIR.");
  AddJsonFlag(command, &args->json);
  command.AddExample("curvefs du /mnt/home --depth 1");
  Connections::SetActionWithExitCode(command,
                                     [args](Connections& connections) { return RunDu(connections, *args); });
}

void AddInfoCommand(Command& parent) {
  auto args = std::make_shared<InfoArgs>();
  Command& command = parent.AddCommand("info", "Show how a file is stored: its inode, partition and objects");
  command.SetDescription(
      "Extents are listed in the order in which they were written. Where they overlap, the later one "
      "applies.");
  command.AddPositional("PATH", &args->paths, kAnyPathHelp).Required().Repeated();
  AddJsonFlag(command, &args->json);
  command.AddExample("curvefs info /mnt/file");
  command.AddExample("curvefs info --json /mnt/a /mnt/b");
  Connections::SetActionWithExitCode(
      command, [args](Connections& connections) { return RunInfo(connections, *args); });
}

}  // namespace curvefs::cli
