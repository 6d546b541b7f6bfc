// `curvefs snapshot`, `fork`, `backup`, `clone` and `trash`. Most of them run control commands.
#include <fcntl.h>
#include <sys/stat.h>

#include <cstdio>
#include <filesystem>

#include "client/assembly/fs_info.h"
#include "client/features/snapshots/forks.h"
#include "client/local_state/mount_table.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "common/config/values.h"
#include "meta/proto/shared_numbers.h"
#include "tools/admin/file_systems.h"
#include "tools/cli/backup_source.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct SnapshotArgs {
  std::string path, name, other;
  std::optional<uint64_t> hourly, daily, weekly, id;
  Duration ttl{};
  std::optional<uint64_t> capacity;
  uint64_t inodes = 0;
  std::optional<std::string> every, keep, since;
  bool all = false, json = false, dry_run = false;
  BackupSource source;
};

std::string PathIn(const fs::ControlFields& fields, const std::string& name = "path") {
  return ToPrintable(Base64Decode(TextIn(fields, name)).value_or("?"));
}
std::string TimeIn(const fs::ControlFields& fields, const std::string& name) {
  return FormatTime(Timestamp{static_cast<int64_t>(NumberIn(fields, name))});
}
std::string SizeIn(const fs::ControlFields& fields, const std::string& name) {
  return fields.contains(name) ? config::RoundedSize(NumberIn(fields, name)) : "-";
}

Json FieldsToJson(const fs::ControlFields& fields) {
  Json json = Json::object();
  for (const auto& [name, value] : fields) std::visit([&](const auto& v) { json[name] = v; }, value);
  for (const std::string name : {"created", "deleted", "nearby_since"}) {
    const Timestamp time{static_cast<int64_t>(NumberIn(fields, name + "_ns"))};
    if (json.erase(name + "_ns") > 0) json[name] = time.ns == 0 ? Json() : Json(JsonTime(time));
  }
  for (const std::string name : {"backup_interval", "backup_retention"}) {
    if (json.erase(name + "_s") > 0) json[name + "_seconds"] = NumberIn(fields, name + "_s");
  }
  for (const std::string name : {"path", "old_path"}) {
    if (fields.contains(name)) json[name] = PathIn(fields, name);
  }
  return json;
}

Json RowsToJson(const std::vector<fs::ControlFields>& rows) {
  Json json = Json::array();
  for (const fs::ControlFields& row : rows) json.push_back(FieldsToJson(row));
  return json;
}

// Shows the counts that a command reports, and appends its other progress lines to `rows`.
Result<fs::ControlFields> CallWithProgress(const FilePath& target, const fs::ControlRequest& request,
                                           const std::string& activity,
                                           std::vector<fs::ControlFields>* rows = nullptr) {
  ProgressLine line(activity);
  return target.Call(request, [&](const fs::ControlFields& fields) {
    if (fields.contains("undo")) {
      line.Clear();
      std::fprintf(stderr, "the snapshot '%s' has the state before this command\n",
                   TextIn(fields, "undo").c_str());
      return;
    }
    if (fields.contains("done")) return line.ShowCount(NumberIn(fields, "done"), 0, "records");
    if (rows != nullptr) rows->push_back(fields);
  });
}

Connections::Access AccessFor(const fs::ControlRequest& request) {
  return request.command.ends_with("_list") ? Connections::kRead : Connections::kWrite;
}

// A user who names a directory expects the command to concern only that directory.
Status CheckIsRoot(const FilePath& target) {
  ASSIGN_OR_RETURN(const FilePath root, target.Root());
  if (target.path == root.path) return {};
  ASSIGN_OR_RETURN(const auto named, target.Stat(/*follow_link=*/true));
  ASSIGN_OR_RETURN(const auto top, root.Stat(/*follow_link=*/true));
  if (named.st_ino == top.st_ino) return {};
  return {Code::kInvalid, fmt::format("backups cover the whole file system, not only {}; give "
                                      "{} instead, or use 'curvefs snapshot create'",
                                      target.name, root.client ? "the URL without a path" : root.name)};
}

// A mount of version 0.1.0 rejects the argument, so it is left out for the root.
Status AddDirectory(const FilePath& target, fs::ControlRequest* request) {
  RETURN_IF_ERROR(StatusOnly(target.Root()));
  ASSIGN_OR_RETURN(const auto dir, target.Stat(/*follow_link=*/true));
  if (!S_ISDIR(dir.st_mode)) return FromErrno(ENOTDIR, target.name);
  if (!CheckIsRoot(target).ok()) request->arguments["inode"] = dir.st_ino;
  return {};
}

Result<fs::ControlFields> CallFileSystem(Connections& connections, const SnapshotArgs& args,
                                         fs::ControlRequest request, const std::string& activity,
                                         std::vector<fs::ControlFields>* rows = nullptr) {
  // A schedule deletes the snapshots and backups that it does not retain.
  if (request.command == "snapshot_delete" || request.command.ends_with("schedule"))
    RETURN_IF_ERROR(CheckUnambiguous(args.path, connections.mds()));
  ASSIGN_OR_RETURN(const FilePath target, connections.Open(args.path, AccessFor(request)));
  if (const auto st = target.Stat(/*follow_link=*/false); target.client && !st) return Fail(st.error());
  if (request.command.starts_with("snapshot_")) {
    RETURN_IF_ERROR(AddDirectory(target, &request));
  } else if (AccessFor(request) == Connections::kWrite) {
    RETURN_IF_ERROR(CheckIsRoot(target));
  }
  auto result = CallWithProgress(target, request, activity, rows);
  if (request.command == "snapshot_schedule" && !request.arguments.contains("inode") && !result &&
      result.error().code() == Code::kNotSupported)  // A mount of version 0.1.0.
    return CallWithProgress(target, {"schedule", request.arguments}, activity);
  return result;
}

Status RunSnapshotCreate(Connections& connections, const SnapshotArgs& args) {
  ASSIGN_OR_RETURN(const auto created,
                   CallFileSystem(connections, args, {"snapshot_create", {{"name", Base64Encode(args.name)}}},
                                  "creating the snapshot"));
  PrintResult(args.json, FieldsToJson(created), fmt::format("created the snapshot '{}'\n", args.name));
  return {};
}

Status RunSnapshotDelete(Connections& connections, const SnapshotArgs& args) {
  ASSIGN_OR_RETURN(const auto deleted,
                   CallFileSystem(connections, args, {"snapshot_delete", {{"name", Base64Encode(args.name)}}},
                                  "deleting the snapshot"));
  PrintResult(args.json, FieldsToJson(deleted), fmt::format("deleted the snapshot '{}'\n", args.name));
  return {};
}

Status RunSnapshotList(Connections& connections, const SnapshotArgs& args) {
  std::vector<fs::ControlFields> rows;
  RETURN_IF_ERROR(
      StatusOnly(CallFileSystem(connections, args, {"snapshot_list", {}}, "measuring the snapshots", &rows)));
  Table table({{"NAME"}, {"CREATED"}, {"RETAINED", Table::kRight}, {"UNIQUE", Table::kRight}});
  for (const auto& row : rows)
    table.AddRow(TextIn(row, "name"), TimeIn(row, "created_ns"),
                 FlagIn(row, "inherited") ? "inherited" : SizeIn(row, "retained_bytes"),
                 SizeIn(row, "unique_bytes"));
  PrintResult(args.json, RowsToJson(rows), rows.empty() ? "there are no snapshots\n" : table.ToString());
  return {};
}

void PrintChanges(const std::vector<fs::ControlFields>& rows, bool json) {
  if (json) return PrintJson(RowsToJson(rows));
  for (const fs::ControlFields& row : rows)
    Print("{} {}{}\n", TextIn(row, "change"),
          row.contains("old_path") ? PathIn(row, "old_path") + " -> " : "", PathIn(row));
}

Status ShowDiff(Connections& connections, const SnapshotArgs& args, fs::ControlFields states) {
  fs::ControlRequest request{"snapshot_diff", std::move(states)};
  ASSIGN_OR_RETURN(const FilePath target, connections.Open(args.path, Connections::kWrite));
  RETURN_IF_ERROR(AddDirectory(target, &request));
  std::vector<fs::ControlFields> rows;
  RETURN_IF_ERROR(StatusOnly(CallWithProgress(target, request, "comparing", &rows)));
  PrintChanges(rows, args.json);
  return {};
}

Status RunSnapshotDiff(Connections& connections, const SnapshotArgs& args) {
  return ShowDiff(
      connections, args,
      {{"old", Base64Encode(args.name)}, {"new", Base64Encode(args.other)}, {"present", args.other.empty()}});
}

Status RunForkCreate(Connections& connections, const SnapshotArgs& args) {
  const auto ttl = std::chrono::ceil<std::chrono::seconds>(args.ttl).count();
  fs::ControlRequest request{"fork_create",
                             {{"name", Base64Encode(args.name)},
                              {"ttl_s", static_cast<uint64_t>(ttl)},
                              {"capacity", args.capacity.value_or(0)},
                              {"inodes", args.inodes}}};
  ASSIGN_OR_RETURN(const FilePath target, connections.Open(args.path, Connections::kWrite));
  RETURN_IF_ERROR(AddDirectory(target, &request));
  ASSIGN_OR_RETURN(const auto fork, target.Call(request));
  if (args.json) return PrintJson(FieldsToJson(fork)), Status();
  const bool needs_token = fork.contains("token") && !fork.contains("invitation");
  std::fprintf(stderr, "created the fork '%s'; give this to 'curvefs mount'%s:\n", args.name.c_str(),
               needs_token ? ", with the token on the second line" : "");
  Print("{}\n", TextIn(fork, fork.contains("invitation") ? "invitation" : "source"));
  if (needs_token) Print("{}\n", TextIn(fork, "token"));
  return {};
}

Status RunForkDiff(Connections& connections, const SnapshotArgs& args) {
  return ShowDiff(connections, args, {{"origin", true}, {"present", true}});
}

Status RunForkList(admin::Cluster& cluster, const MdsArgs& args) {
  ASSIGN_OR_RETURN(const proto::FsInfo member,
                   args.fs.empty() ? proto::FsInfo() : fs::FindFs(cluster.mds(), args.fs));
  const uint32_t family = fs::FamilyIdOf(member);
  ASSIGN_OR_RETURN(const auto all, admin::ListFileSystems(cluster));
  std::map<uint32_t, std::string> names;
  for (const proto::FsInfo& fs : all.fs()) names[fs.fs_id()] = fs.fs_name();
  Table table({{"NAME"},
               {"ORIGIN"},
               {"CREATED"},
               {"EXPIRES"},
               {"MOUNTS", Table::kRight},
               {"ADDED", Table::kRight},
               {"INODES", Table::kRight}});
  Json json = Json::array();
  for (const proto::FsInfo& fs : all.fs()) {
    const proto::ForkInfo& fork = fs.fork();
    if (!fs.has_fork() || fs.state() == proto::FS_DELETING || (family != 0 && fork.family_fs_id() != family))
      continue;
    const Timestamp created{fork.created_s() * 1'000'000'000}, expires{fork.expires_s() * 1'000'000'000};
    table.AddRow(fs.fs_name(), names[fork.base_fs_id()], FormatTime(created),
                 expires.ns != 0 ? FormatTime(expires) : "never", fs.mount_num(),
                 config::RoundedSize(fork.added_bytes()), fmt::format("{:+}", fork.added_inodes()));
    json.push_back({{"name", fs.fs_name()},
                    {"origin", names[fork.base_fs_id()]},
                    {"family", names[fork.family_fs_id()]},
                    {"created", JsonTime(created)},
                    {"expires", expires.ns != 0 ? Json(JsonTime(expires)) : Json()},
                    {"mounts", fs.mount_num()},
                    {"added_bytes", fork.added_bytes()},
                    {"added_inodes", fork.added_inodes()}});
  }
  PrintResult(args.json, json, json.empty() ? "there are no forks\n" : table.ToString());
  return {};
}

Status RunForkDelete(admin::Cluster& cluster, const MdsArgs& args) {
  ASSIGN_OR_RETURN(const std::string token, cluster.AccessToken());
  RETURN_IF_ERROR(client::DeleteFork(cluster.mds(), args.fs, token));
  PrintResult(args.json, {{"deleted", args.fs}}, fmt::format("deleted the fork '{}'\n", args.fs));
  return {};
}

// Returns the directory that contains `file`. Makes the path of `file` absolute, and removes a trailing
// slash.
FilePath SplitOffParent(FilePath* file) {
  std::filesystem::path path = std::filesystem::absolute(file->path);
  while (!path.has_filename() && path.has_relative_path()) path = path.parent_path();
  file->path = path;
  return {file->client, path.parent_path() / ".", path.parent_path()};
}

Status RunSnapshotRollback(Connections& connections, const SnapshotArgs& args) {
  fs::ControlRequest request{"snapshot_rollback",
                             {{"name", Base64Encode(args.name)}, {"dry_run", args.dry_run}}};
  // The path need not exist, so a word must not select a whole file system of that name.
  ASSIGN_OR_RETURN(FilePath target, connections.OpenFile(args.path, Connections::kWrite));
  auto dir = target.Stat(/*follow_link=*/false);
  if (!dir && dir.error().code() != Code::kNotFound) return dir.error();
  if (!dir || !S_ISDIR(dir->st_mode)) {
    const FilePath parent = SplitOffParent(&target);
    request.arguments["entry"] = Base64Encode(target.BaseName());
    target = parent;
    dir = target.Stat(/*follow_link=*/false);
    if (!dir && dir.error().code() == Code::kNotFound)
      return {Code::kNotFound,
              fmt::format("{} does not exist; roll back that directory instead", target.name)};
    if (!dir) return dir.error();
  }
  request.arguments["inode"] = dir->st_ino;
  std::vector<fs::ControlFields> rows;
  ASSIGN_OR_RETURN(const auto result, CallWithProgress(target, request, "rolling back", &rows));
  if (args.dry_run) {
    PrintChanges(rows, args.json);
    return {};
  }
  PrintResult(args.json, FieldsToJson(result),
              result.contains("undo")
                  ? fmt::format("rolled back {}\n", CountOf(NumberIn(result, "changes"), "change"))
                  : fmt::format("{} has not changed since the snapshot\n", args.path));
  return {};
}

Status SendSchedule(Connections& connections, const SnapshotArgs& args, const std::string& command) {
  fs::ControlFields changes;
  for (const auto& [name, value] :
       {std::pair("hourly", args.hourly), std::pair("daily", args.daily), std::pair("weekly", args.weekly)}) {
    if (value) changes[name] = *value;
  }
  if (args.keep) {
    const auto count = config::ParseCount(*args.keep);
    ASSIGN_OR_RETURN(const Duration age, count ? Duration() : config::ParseDuration(*args.keep));
    const uint64_t value = count.value_or(static_cast<uint64_t>(age / std::chrono::seconds(1)));
    if (value == 0)
      return {Code::kInvalid, "--keep must be at least 1 or 1s; use --every off to stop automatic backups"};
    changes[count ? "backups" : "backup_retention_s"] = value;
  }
  if (args.every) {
    ASSIGN_OR_RETURN(const Duration every,
                     *args.every == "off" ? Duration() : config::ParseDuration(*args.every));
    if (*args.every != "off" && every < std::chrono::seconds(1))
      return {Code::kInvalid, "--every must be 'off' or at least 1s"};
    changes["backup_interval_s"] = static_cast<uint64_t>(every / std::chrono::seconds(1));
  }
  ASSIGN_OR_RETURN(const auto schedule,
                   CallFileSystem(connections, args, {command, changes}, "updating the schedule"));
  const uint64_t interval = NumberIn(schedule, "backup_interval_s");
  std::string text = fmt::format("snapshots: {} hourly, {} daily, {} weekly\n", NumberIn(schedule, "hourly"),
                                 NumberIn(schedule, "daily"), NumberIn(schedule, "weekly"));
  if (FlagIn(schedule, "skipped"))
    text +=
        "the last one was skipped, because the directory has reached its quota or its limit of snapshots\n";
  if (schedule.contains("backups"))
    text += fmt::format(
        "backups: {}, retaining {}\n",
        interval == 0 ? "on request" : "every " + config::FormatExactDuration(std::chrono::seconds(interval)),
        NumberIn(schedule, "backups") != 0 ? std::to_string(NumberIn(schedule, "backups"))
                                           : "them for " + config::FormatExactDuration(std::chrono::seconds(
                                                               NumberIn(schedule, "backup_retention_s"))));
  PrintResult(args.json, FieldsToJson(schedule), text);
  return {};
}

Status RunSnapshotSchedule(Connections& connections, const SnapshotArgs& args) {
  return SendSchedule(connections, args, "snapshot_schedule");
}

Status RunBackupSchedule(Connections& connections, const SnapshotArgs& args) {
  return SendSchedule(connections, args, "schedule");
}

Status RunBackupCreate(Connections& connections, const SnapshotArgs& args) {
  ASSIGN_OR_RETURN(const auto backup, CallFileSystem(connections, args, {"backup_create", {}}, "backing up"));
  PrintResult(
      args.json, FieldsToJson(backup),
      fmt::format("created backup {} with {} in {}{}\n", NumberIn(backup, "id"),
                  CountOf(NumberIn(backup, "inodes"), "inode"),
                  FlagIn(backup, "incremental") ? "a delta of " : "", SizeIn(backup, "stored_bytes")));
  if (FlagIn(backup, "fork") && !args.json)
    Print("to restore this fork, its origin also needs a backup that is newer than the fork\n");
  return {};
}

Result<std::vector<fs::ControlFields>> FetchBackups(Connections& connections, const SnapshotArgs& args,
                                                    const fs::ControlFields& request) {
  if (IsStoreUrl(args.path)) {
    if (connections.has_options())
      return Fail(Code::kInvalid,
                  "-o, --standalone and the options of a cluster do not apply to a data store; use options "
                  "such as --s3-endpoint");
    BackupSource source = args.source;
    source.store.data = fs::AbsoluteStoreUrl(args.path);
    return source.List(request);
  }
  const BackupSource& source = args.source;
  if (!source.recovery_key_file.empty())
    return Fail(Code::kInvalid,
                "--recovery-key-file needs the URL of a data store; a file system knows its key");
  connections.AddOption("encrypt-passphrase-file", source.passphrase_file);
  connections.AddOption("encrypt-rsa-key", source.rsa_key_file);
  connections.AddOption("s3-endpoint", source.store.s3_endpoint.value_or(""));
  connections.AddOption("s3-region", source.store.s3_region.value_or(""));
  connections.AddOption("s3-style", source.store.s3_style.value_or(""));
  connections.AddOption("s3-ca", source.store.s3_ca.value_or(""));
  std::vector<fs::ControlFields> rows;
  RETURN_IF_ERROR(
      StatusOnly(CallFileSystem(connections, args, {"backup_list", request}, "reading the backups", &rows)));
  return rows;
}

Result<std::vector<fs::ControlFields>> ShowBackups(Connections& connections, const SnapshotArgs& args,
                                                   const fs::ControlFields& request) {
  const bool verify = request.contains("verify");
  ASSIGN_OR_RETURN(const auto rows, FetchBackups(connections, args, request));
  Table table({{"BACKUP"}, {"CREATED"}, {"INODES", Table::kRight}, {"SIZE", Table::kRight}, {"STATE"}});
  for (const auto& row : rows) {
    const std::string state = row.contains("error") ? "unusable: " + TextIn(row, "error")
                              : verify              ? "verified"
                                                    : "complete";
    const bool exposed = !row.contains("error") && !fs::FieldOr<bool>(row, "protected", true);
    table.AddRow(NumberIn(row, "id"), row.contains("created_ns") ? TimeIn(row, "created_ns") : "-",
                 NumberIn(row, "inodes"), SizeIn(row, "stored_bytes"),
                 state + (exposed ? ", but its objects are not protected" : ""));
  }
  PrintResult(args.json, RowsToJson(rows), rows.empty() ? "there are no backups\n" : table.ToString());
  return rows;
}

Status RunBackupList(Connections& connections, const SnapshotArgs& args) {
  return StatusOnly(ShowBackups(connections, args, {}));
}

Status RunBackupVerify(Connections& connections, const SnapshotArgs& args) {
  std::vector<fs::ControlFields> all;
  if (!args.id && !args.all) {
    ASSIGN_OR_RETURN(all, FetchBackups(connections, args, {}));
  }
  std::erase_if(all, [](const auto& row) { return row.contains("incomplete"); });
  fs::ControlFields request{{"verify", true}};
  if (args.id || !all.empty()) request["id"] = args.id ? *args.id : NumberIn(all.back(), "id");
  ASSIGN_OR_RETURN(const auto rows, ShowBackups(connections, args, request));
  if (rows.empty()) return {Code::kNotFound, "there is no such backup; see 'curvefs backup list'"};
  const auto bad = std::ranges::count_if(rows, [](const auto& row) { return row.contains("error"); });
  return bad == 0 ? Status()
                  : Status(Code::kCorrupt,
                           fmt::format("{} cannot be restored; verify an earlier one with --backup. If the "
                                       "file system still exists, "
                                       "run 'backup verify' and then 'backup create' on a mount of it",
                                       CountOf(static_cast<uint64_t>(bad), "backup")));
}

// The client builds the copy under a temporary name, and the rename makes it appear at once.
Status RunClone(Connections& connections, const SnapshotArgs& args) {
  ASSIGN_OR_RETURN(FilePath target, connections.OpenFile(args.other, Connections::kWrite));
  ASSIGN_OR_RETURN(const FilePath source, connections.Open(args.path, Connections::kRead));
  const FilePath parent = SplitOffParent(&target);
  ASSIGN_OR_RETURN(const auto from, source.Stat(/*follow_link=*/false));
  ASSIGN_OR_RETURN(const auto into, parent.Stat(/*follow_link=*/false));
  if (source.client != parent.client || from.st_dev != into.st_dev)
    return {Code::kCrossDevice,
            "the source and the target must be in the same mount, or be URLs of the same file system; "
            "otherwise use cp"};
  if (target.Stat(/*follow_link=*/false)) return FromErrno(EEXIST, args.other);
  const std::string name = proto::kClonePrefix + NewUuid();
  fs::ControlRequest request{"clone",
                             {{"source", from.st_ino},
                              {"parent", into.st_ino},
                              {"name", name},
                              {"target", Base64Encode(target.BaseName())}}};
  auto reply = CallWithProgress(parent, request, "cloning");
  if (!reply && reply.error().message().contains("'target'")) {  // A mount of version 0.1.0.
    request.arguments.erase("target");
    reply = CallWithProgress(parent, request, "cloning");
    if (const Status renamed = reply ? parent.Child(name).RenameTo(target, RENAME_NOREPLACE) : Status();
        !renamed.ok()) {
      (void)parent.Child(name).Remove(S_ISDIR(from.st_mode));
      return renamed;
    }
  }
  if (!reply && reply.error().code() == Code::kExists) return FromErrno(EEXIST, args.other);
  ASSIGN_OR_RETURN(const auto cloned, std::move(reply));
  // An fsync of the parent would receive the errors that are meant for other programs.
  RETURN_IF_ERROR((S_ISREG(from.st_mode) || S_ISDIR(from.st_mode) ? target : parent).Sync());
  PrintResult(args.json, FieldsToJson(cloned),
              fmt::format("cloned {}\n", CountOf(NumberIn(cloned, "inodes"), "inode")));
  return {};
}

// Sends a trash command for a path that need not exist. The paths in `rows` are those that the caller sees.
Result<fs::ControlFields> CallTrash(Connections& connections, const SnapshotArgs& args,
                                    fs::ControlRequest request,
                                    std::vector<fs::ControlFields>* rows = nullptr) {
  // Inside a mount, a word is a deleted file, even if a file system has that name. Emptying cannot be
  // undone, so a word in the wrong working directory must not select a whole file system either.
  if (!args.path.contains('/')) RETURN_IF_ERROR(connections.WatchMountOf(args.path));
  const bool is_entry =
      !args.path.contains('/') && (request.command == "trash_empty" || FilePath::Local(".").Root());
  ASSIGN_OR_RETURN(const FilePath file,
                   is_entry ? FilePath::Local(args.path) : connections.Open(args.path, AccessFor(request)));
  // The trash records paths as they were, so today's tree cannot tell where these would have led.
  if (request.command == "trash_empty" &&
      (("/" + file.path + "/").contains("/../") || (!file.client && file.ReadLink())))
    return Fail(
        Code::kInvalid,
        fmt::format("{} has '..' or is a symbolic link; give the path that 'curvefs trash list' shows",
                    args.path));
  if (file.client) {
    request.arguments["path"] = Base64Encode(std::filesystem::path(file.path).lexically_normal().string());
    return CallWithProgress(file, request, "reading the trash", rows);
  }
  std::error_code error;
  std::filesystem::path path = std::filesystem::absolute(file.path, error);
  if (!error) path = std::filesystem::weakly_canonical(path, error);
  if (error) return Fail(FromErrno(error.value(), args.path));
  std::filesystem::path existing = path;
  while (!std::filesystem::exists(existing, error) && existing.has_relative_path())
    existing = existing.parent_path();
  const FilePath found = FilePath::Local(existing);
  if (const auto root = found.Root(); !root) return Fail(root.error());
  // The path may lead through a bind mount of a subdirectory.
  while (!fs::FindMount(existing) && existing.has_relative_path()) existing = existing.parent_path();
  ASSIGN_OR_RETURN(const fs::MountEntry via, fs::FindMount(existing));
  const std::string outside = via.mount_point == "/" ? "" : via.mount_point,
                    inside = via.root == "/" ? "" : via.root;
  request.arguments["path"] = Base64Encode(inside + path.string().substr(outside.size()));
  auto result = CallWithProgress(found, request, "reading the trash", rows);
  for (auto& row : rows != nullptr ? std::span(*rows) : std::span<fs::ControlFields>())
    row["path"] =
        Base64Encode(Base64Decode(TextIn(row, "path")).value_or("").replace(0, inside.size(), outside));
  return result;
}

Status RunTrashList(Connections& connections, const SnapshotArgs& args) {
  std::vector<fs::ControlFields> rows;
  RETURN_IF_ERROR(StatusOnly(CallTrash(connections, args, {"trash_list"}, &rows)));
  Table table({{"DELETED"}, {"UID", Table::kRight}, {"SIZE", Table::kRight}, {"PATH"}});
  for (const auto& row : rows) {
    const bool is_dir = FlagIn(row, "directory");
    table.AddRow(TimeIn(row, "deleted_ns"), NumberIn(row, "uid"), is_dir ? "-" : SizeIn(row, "bytes"),
                 PathIn(row) + (is_dir ? "/" : ""));
  }
  PrintResult(args.json, RowsToJson(rows),
              rows.empty() ? fmt::format("the trash has nothing from {}\n", args.path) : table.ToString());
  return {};
}

Status RunTrashEmpty(Connections& connections, const SnapshotArgs& args) {
  ASSIGN_OR_RETURN(const auto result, CallTrash(connections, args, {"trash_empty"}));
  PrintResult(
      args.json, FieldsToJson(result),
      fmt::format("removed {} from the trash\n", CountOf(NumberIn(result, "removed"), "entry", "entries")));
  return {};
}

Status RunTrashRestore(Connections& connections, const SnapshotArgs& args) {
  if (args.all && args.since) return {Code::kInvalid, "give either --all or --since"};
  fs::ControlRequest request{"trash_restore"};
  if (args.all || args.since) {
    ASSIGN_OR_RETURN(const Timestamp since,
                     args.all ? Timestamp() : config::ParsePastTime(*args.since, Clock::System().Wall()));
    request.arguments["since_ns"] = static_cast<uint64_t>(std::max<int64_t>(since.ns, 0));
  }
  // The times in the trash are not by this machine's clock. A mount of version 0.1.0 rejects the argument.
  Result<fs::ControlFields> reply = Fail(Code::kInvalid);
  if (const auto age = config::ParseDuration(args.since.value_or("none")))
    reply =
        CallTrash(connections, args, {request.command, {{"age_ns", static_cast<uint64_t>(age->count())}}});
  if (!reply && reply.error().code() == Code::kInvalid)
    reply = CallTrash(connections, args, std::move(request));
  ASSIGN_OR_RETURN(const auto result, std::move(reply));
  const auto entries = [&](const char* name) { return CountOf(NumberIn(result, name), "entry", "entries"); };
  std::string text = "restored " + entries("restored");
  if (NumberIn(result, "older") > 0)
    text += fmt::format("; {} deleted earlier stayed in the trash (see --all)", entries("older"));
  if (NumberIn(result, "nearby") > 0) {
    text += fmt::format(
        "\nif several processes removed the tree, add --since '{}' to restore up to {} more; "
        "first check with 'curvefs trash list' that no stale journal or lock file is among them",
        TimeIn(result, "nearby_since_ns"), NumberIn(result, "nearby"));
  }
  PrintResult(args.json, FieldsToJson(result), text + "\n");
  if (NumberIn(result, "denied") > 0)
    return {
        Code::kAccessDenied,
        fmt::format("{} stayed in the trash, because you may not write to the directory", entries("denied"))};
  if (NumberIn(result, "conflicts") > 0)
    return {
        Code::kExists,
        fmt::format("{} stayed in the trash, because the name is in use; rename the current file and repeat",
                    entries("conflicts"))};
  if (NumberIn(result, "missing") > 0) {
    return {
        Code::kNotFound,
        fmt::format(
            "the tree is incomplete: at least {} had already left the trash, or may not be restored by you",
            entries("missing"))};
  }
  return {};
}

// Adds a command whose first argument is a path.
Command& AddPathCommand(Command& parent, const std::shared_ptr<SnapshotArgs>& args, const std::string& name,
                        std::string summary, Status (*run)(Connections&, const SnapshotArgs&),
                        std::string example, std::string path_name = "FS") {
  Command& command = parent.AddCommand(name, std::move(summary));
  command.AddPositional(std::move(path_name), &args->path, kAnyPathHelp).Required();
  AddJsonFlag(command, &args->json);
  command.AddExample(std::move(example));
  Connections::SetAction(command, [args, run](Connections& connections) { return run(connections, *args); });
  return command;
}

}  // namespace

void AddForkCommand(Command& parent) {
  auto args = std::make_shared<SnapshotArgs>();
  Command& group = parent.AddCommand("fork", "Make a writable copy of a tree in an instant");
  group.SetDescription(
      "A fork is a new file system in a cluster that starts with the files of a directory or a snapshot. It "
      "copies "
      "neither data nor metadata, and neither side sees the other's later changes. The word 'create' can be "
      "left out.");
  group.AddExample("curvefs fork /mnt/project job-1 --ttl 2h");
  group.SetDefaultCommand("create");
  Command& create =
      AddPathCommand(group, args, "create", "Create a fork, and print what mounts it", &RunForkCreate,
                     "curvefs fork create /mnt/project/.snapshots/nightly job-1", "SOURCE");
  create.SetDescription(
      "If the origin requires tokens, the result is a secret that grants access to the fork alone.");
  create.AddPositional("NAME", &args->name, "Name of the new file system.").Required();
  create.AddOption("--ttl", "TIME", &args->ttl,
                   "Delete the fork after this time, once it has neither mounts nor forks.");
  create.AddOption("--capacity", "SIZE", config::ValueSink::Size(&args->capacity),
                   "Limit on its file data, including what it inherits.");
  create.AddOption("--inodes", "N", &args->inodes,
                   "Limit on its files and directories, including those it inherits.");

  auto listed = std::make_shared<MdsArgs>();
  Command& list = group.AddCommand("list", "List forks, and what each adds to its origin");
  list.SetDescription(
      "ADDED is the file data that the fork has written and still uses. INODES is the change in their "
      "number.");
  list.AddPositional("FS", &listed->fs, "Any member of a family of forks. Default: all families.");
  SetMdsAction(list, listed, &RunForkList);
  list.AddExample("curvefs fork list home");
  AddPathCommand(group, args, "diff", "List the paths that have changed in a fork", &RunForkDiff,
                 "curvefs fork diff /work", "DIR")
      .SetDescription(
          "Each path below DIR is marked as added (+), removed (-), renamed (R) or modified (M).");
  auto deleted = std::make_shared<MdsArgs>();
  Command& remove = group.AddCommand("delete", "Delete a fork that has neither mounts nor forks");
  remove.SetDescription("Its data and its backups are deleted in the background.");
  remove.AddPositional("FORK", &deleted->fs, "Its name, its URL or its invitation.").Required();
  SetMdsAction(remove, deleted, &RunForkDelete);
  remove.AddExample("curvefs fork delete job-1");
}

void AddSnapshotCommand(Command& parent) {
  auto args = std::make_shared<SnapshotArgs>();
  Command& group = parent.AddCommand("snapshot", "Create, compare, roll back to and delete snapshots");
  group.SetDescription(
      "A snapshot is one consistent moment of a directory, or of the whole file system. Users read it at "
      "DIR/.snapshots/NAME, in that directory and in all below it. Users can run these commands on their own "
      "directories.");
  group.AddExample("curvefs snapshot create /mnt/project before-upgrade");
  AddPathCommand(group, args, "create", "Take a snapshot of a directory", &RunSnapshotCreate,
                 "curvefs snapshot create /mnt/project before-upgrade", "DIR")
      .AddPositional("NAME", &args->name, "Name of the new snapshot.")
      .Required();
  AddPathCommand(group, args, "list", "List the snapshots and their space", &RunSnapshotList,
                 "curvefs snapshot list /mnt/project", "DIR")
      .SetDescription(
          "RETAINED is the data that the snapshot has and the live file system does not. UNIQUE is the part "
          "of it that "
          "no other snapshot of DIR has. An inherited snapshot belongs to a directory above DIR.");
  AddPathCommand(group, args, "delete", "Delete a snapshot", &RunSnapshotDelete,
                 "curvefs snapshot delete /mnt/project before-upgrade", "DIR")
      .AddPositional("NAME", &args->name, "Name of the snapshot.")
      .Required();
  Command& diff =
      AddPathCommand(group, args, "diff", "List the paths that have changed since a snapshot",
                     &RunSnapshotDiff, "curvefs snapshot diff /mnt/project before-upgrade", "DIR");
  diff.SetDescription(
      "Each path below DIR is marked as added (+), removed (-), renamed (R) or modified (M). A removed path "
      "and the "
      "first path of a rename are those in OLD.");
  diff.AddPositional("OLD", &args->name, "Name of the earlier snapshot.").Required();
  diff.AddPositional("NEW", &args->other, "Name of the later snapshot. Default: the present.");
  Command& rollback = group.AddCommand("rollback", "Restore a directory or a file in place from a snapshot");
  rollback.SetDescription(
      "The command first takes a snapshot, with which you can undo it. Directories and unmodified files keep "
      "their "
      "inodes, quotas and mounts. Stop the programs that write below PATH: one that has a modified file open "
      "keeps "
      "the replaced file. If the command is interrupted, repeat it.");
  rollback.AddPositional("PATH", &args->path, "A path in a mount, or a URL. It may have been deleted.")
      .Required();
  rollback.AddPositional("NAME", &args->name, "Name of the snapshot.").Required();
  rollback.AddFlag("--dry-run", &args->dry_run, "Only list the changes that the rollback would make.");
  AddJsonFlag(rollback, &args->json);
  rollback.AddExample("curvefs snapshot rollback /mnt/project before-upgrade");
  Connections::SetAction(
      rollback, [args](Connections& connections) { return RunSnapshotRollback(connections, *args); });
  Command& schedule =
      AddPathCommand(group, args, "schedule", "Show or set the schedule of snapshots", &RunSnapshotSchedule,
                     "curvefs snapshot schedule /mnt --hourly 24 --daily 7", "DIR");
  schedule.SetDescription(
      "A count of 0 stops taking snapshots of that kind, and leaves the "
      "existing ones.");
  schedule.AddOption("--hourly", "N", &args->hourly, "Take a snapshot every hour, and retain the last N.");
  schedule.AddOption("--daily", "N", &args->daily, "Take a snapshot every day, and retain the last N.");
  schedule.AddOption("--weekly", "N", &args->weekly, "Take a snapshot every week, and retain the last N.");
}

void AddBackupCommand(Command& parent) {
  auto args = std::make_shared<SnapshotArgs>();
  Command& group = parent.AddCommand("backup", "Back up the metadata into the data store");
  group.SetDescription(
      "With a backup, the data store is enough for 'curvefs restore', with the recovery key if the file "
      "system requires tokens. If the data is in S3, one is created in every minute in which something has "
      "changed.");
  group.AddExample("curvefs backup create /mnt");
  AddPathCommand(group, args, "create", "Create a backup now", &RunBackupCreate,
                 "curvefs backup create /mnt");
  Command& list =
      AddPathCommand(group, args, "list", "List the backups", &RunBackupList, "curvefs backup list /mnt");
  Command& verify =
      AddPathCommand(group, args, "verify", "Check that a backup is intact and its objects exist",
                     &RunBackupVerify, "curvefs backup verify /mnt");
  verify.AddOption("--backup", "ID", &args->id, "The backup to check. Default: the newest.");
  verify.AddFlag("--all", &args->all, "Check all backups.");
  list.AddExample("curvefs backup list s3://bucket/home", "After the loss of the file system.");
  for (Command* command : {&list, &verify}) {
    command->SetDescription(
        "FS can also be a data store, as in s3://BUCKET/PREFIX or dir:PATH. That needs neither a mount nor a "
        "server.");
    command->BeginSection("Data store");
    args->source.AddStoreOptions(*command);
  }
  args->source.AddKeyOptions(verify);
  Command& schedule = AddPathCommand(group, args, "schedule", "Show or set the schedule of backups",
                                     &RunBackupSchedule, "curvefs backup schedule /mnt --every 5m --keep 7d");
  schedule.AddOption("--every", "TIME", &args->every, "Time between automatic backups, or off.");
  schedule.AddOption("--keep", "TIME", &args->keep,
                     "How long a backup is retained, or a number of backups. After an hour only hourly ones "
                     "remain, and after a day only daily ones. Default: 1d.");
  AddBackupUpgradeCommand(group);
}

void AddCloneCommand(Command& parent) {
  auto args = std::make_shared<SnapshotArgs>();
  Command& command =
      AddPathCommand(parent, args, "clone", "Copy a tree without copying its data", &RunClone,
                     "curvefs clone /mnt/.snapshots/monday/project /mnt/project-monday", "SRC");
  command.SetDescription(
      "SRC may be in a snapshot. DST appears whole or not at all. Owners, modes, times, extended attributes "
      "and hard links are preserved. Other users than root and the one who mounted the file system can clone "
      "only "
      "their own files.");
  command
      .AddPositional("DST", &args->other, "A new path in the same mount, or a URL in the same file system.")
      .Required();
}

void AddTrashCommand(Command& parent) {
  auto args = std::make_shared<SnapshotArgs>();
  Command& group = parent.AddCommand("trash", "List, restore or purge deleted files");
  group.SetDescription(
      "PATH need not exist any more. Users see the entries that they own, and those that were deleted from "
      "their directories.");
  group.AddExample("curvefs trash restore /mnt/project");
  AddPathCommand(group, args, "list", "List what was deleted at or below a path", &RunTrashList,
                 "curvefs trash list /mnt/project", "PATH");
  Command& restore = AddPathCommand(group, args, "restore", "Restore the last deletion at or below a path",
                                    &RunTrashRestore, "curvefs trash restore /mnt/project", "PATH");
  restore.SetDescription(
      "A deletion is what one process, such as rm -rf, has removed. Existing files are never replaced.");
  restore.AddOption("--since", "TIME", &args->since,
                    "Restore all deletions since a time, or of an age such as 10m.");
  restore.AddFlag("--all", &args->all, "Restore all deletions.");
  AddPathCommand(group, args, "empty", "Permanently remove what was deleted at or below a path",
                 &RunTrashEmpty, "curvefs trash empty /mnt/project", "PATH")
      .SetDescription(
          "A word without a slash is always a path. For a whole file system, write curvefs://NAME or ./DIR.");
}

}  // namespace curvefs::cli
