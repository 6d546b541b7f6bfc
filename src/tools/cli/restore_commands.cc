// `curvefs restore`, `load` and `fs share`, which differ in where the records come from, and `curvefs
// restore-mds`.
#include <absl/strings/str_join.h>

#include <fstream>
#include <iostream>
#include <thread>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/local_state/token_file.h"
#include "client/options/mount_environment.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/config/values.h"
#include "common/net/recovery_key.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/shared_numbers.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/fork_restore.h"
#include "tools/admin/replicas.h"
#include "tools/backup/dump.h"
#include "tools/backup/outdated_copy.h"
#include "tools/cli/backup_source.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/invitations.h"
#include "tools/cli/output.h"
#include "tools/cli/recovery_key_command.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::cli {
namespace {

// The new file system. It is in the cluster unless `dir` is set, and an empty `fs` means the original's name.
struct ImportArgs : MdsArgs {
  std::string dir, engine;
  fs::ObjectsOptions store;
  bool takeover = false, share_keys = false, keep_keys = false;
  std::function<Status()> before_takeover;  // If it is set and fails, the new file system is deleted.
  std::string recovery_key;  // That of the original. If it is empty and one is needed, a new one is created.
  admin::ForkRestore forks;
  Json result = Json::object();

  // Adds `fields` to the result, or prints `text`.
  void Report(const Json& fields, std::string_view text) {
    json ? result.update(fields) : Print("{}\n", text);
  }
};

Status ResolveDestination(ImportArgs& args) {
  if (!args.dir.empty() && !args.fs.empty()) return {Code::kInvalid, "give either FS or --standalone"};
  ASSIGN_OR_RETURN(const std::string source, ResolveSource(args.fs, args.cluster.mds, Prefer::kName));
  if (fs::IsClusterSource(source)) return ResolveFsName(&args);
  if (!source.empty()) args.dir = source;
  if (args.dir.empty())
    return args.cluster.mds.empty()
               ? Status(Code::kInvalid,
                        "this machine has no cluster; run 'curvefs server init' first, or give the "
                        "destination with --standalone DIR or --mds")
               : Status();
  ASSIGN_OR_RETURN(args.dir, fs::ResolveStandaloneDir(args.dir));
  return {};
}

void ReportOwnership(ImportArgs& args, const std::string& source) {
  const std::string& data = *args.store.data;
  args.Report({{"data", data}, {"writable", args.takeover}},
              args.takeover
                  ? fmt::format("it now owns {}; the original can no longer modify it", data)
                  : fmt::format("it is a read-only copy, and the original still owns {}\ncheck it with: "
                                "curvefs fsck --deep {}\nif the original is lost, see 'curvefs help restore'",
                                data, source));
}

// A backup has no credentials.
void ReportReplica(ImportArgs& args, const proto::BackupSettings& settings, const std::string& name) {
  if (!settings.has_replica()) {
    if (args.takeover)
      args.Report(Json::object(),
                  fmt::format("it has no replica; to add one, run: curvefs replica add {} URL", name));
    return;
  }
  const std::string url = fs::ReplicaUrl(settings.replica());
  args.Report({{"replica", url}}, fmt::format("its replica is {0}; if that has its own credentials, set them "
                                              "and run: curvefs replica add {1} {0}",
                                              url, name));
}

Status ImportIntoDirectory(ImportArgs& args, tools::Original original) {
  if (!args.engine.empty()) {
    ASSIGN_OR_RETURN(original.description.engine, fs::ParseEngine(args.engine));
  }
  const bool shared_store = args.store.data && !args.store.data->starts_with(fs::kDirectoryData);
  if (args.takeover && shared_store && original.backup != nullptr) {
    fs::ObjectsOptions family = args.store;
    family.with_forks = true;
    ASSIGN_OR_RETURN(const auto store, fs::OpenStoreOfUnknownFs(Disk::Posix(), family));
    RETURN_IF_ERROR(tools::CheckHasNoForks(*store));
  }
  std::string key = args.recovery_key;
  if (!original.standalone_dump) {
    original.description.url = {.data = *args.store.data};
    if (shared_store) {
      ASSIGN_OR_RETURN(original.description.url,
                       fs::ResolveStoreUrl({}, /*fresh=*/true, args.store, args.dir));
    }
    if (key.empty() && original.image.require_token()) {
      ASSIGN_OR_RETURN(key, net::NewRecoveryKey());
    }
  }
  RETURN_IF_ERROR(tools::ImportStandalone(Disk::Posix(), args.dir, original, key));
  if (key != args.recovery_key)
    PrintWarning(fmt::format(
        "restoring its backups will need the new recovery key in {}{}; copy that to another machine",
        args.dir, fs::kRecoveryKeyFile));
  if (args.takeover && shared_store) RETURN_IF_ERROR(fs::TakeOverStore(Disk::Posix(), args.dir));
  args.Report({{"source", args.dir}, {"writable", true}}, "created the file system in " + args.dir);
  ReportReplica(args, original.settings, args.dir);
  if (const uint64_t trash = original.image.trash_s(); trash > 0)
    args.Report({{"trash_seconds", trash}},
                fmt::format("the original had a trash; mount it with --trash {}",
                            config::FormatExactDuration(std::chrono::seconds(trash))));
  if (shared_store) ReportOwnership(args, args.dir);
  if (!shared_store && args.store.data && !args.json)
    Print("it has its own copy of the objects, and is independent of the original\n");
  return {};
}

// Sets `token_id` to that of access->token, if the file system needs one.
Status FillClusterFs(admin::Cluster& cluster, const proto::FsInfo& fs, const tools::Original& original,
                     const std::string& source, ImportArgs& args, tools::ClusterAccess* access,
                     uint32_t* token_id) {
  const std::string& recovery_key = args.recovery_key;
  if (original.settings.has_replica())
    RETURN_IF_ERROR(admin::UpdateReplica(cluster, fs.fs_name(), proto::UpdateReplicaRequest::SET,
                                         original.settings.replica()));
  if (!recovery_key.empty()) {
    const auto stored =
        admin::UpdateRecoveryKey(cluster, fs.fs_name(), {.new_key = recovery_key, .saved_key = recovery_key});
    if (!stored) return stored.error();
  }
  if (fs.require_token()) {
    ASSIGN_OR_RETURN(const admin::CreatedToken token,
                     admin::CreateToken(cluster, fs.fs_name(), {.comment = admin::kRestoreTokenComment}));
    RETURN_IF_ERROR(token.enforced);
    access->token = token.secret;
    *token_id = token.info.token_id();
  }
  RETURN_IF_ERROR(tools::ImportIntoCluster(source, *access, original));
  // The original's forks may still exist in this cluster.
  if (fs.fs_name() != original.image.name()) args.forks.name_prefix = fs.fs_name() + "-";
  if (original.backup != nullptr)
    RETURN_IF_ERROR(admin::RestoreForks(cluster, fs, *original.backup, *access, &args.forks));
  return admin::FinishRestore(cluster, fs.fs_name(), original.settings);
}

// The owner of a data store deletes the objects that only a missing fork has inherited.
Status CheckAllForksRestored(admin::Cluster& cluster, const std::string& name, const ImportArgs& args) {
  const auto left = admin::FindForksLeftBehind(cluster, name, {.s3_ca = args.store.s3_ca});
  if (!left)
    return {left.error().code(),
            "cannot check whether all forks have been restored: " + left.error().message()};
  if (left->empty()) return {};
  return {Code::kNotPermitted,
          fmt::format("these forks were not restored, or not from their newest backups: {}. A fork needs an "
                      "unused name, an intact backup, and a backup of its origin that is newer than the fork",
                      absl::StrJoin(*left, ", "))};
}

// After a failure that a restore cannot continue from, the file system is deleted again, without its data.
Status ImportIntoNewClusterFs(ImportArgs& args, const tools::Original& original) {
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
  const std::string name = args.fs.empty() ? original.image.name() : args.fs;
  const std::string source = fmt::format("mds://{}/{}", args.cluster.mds, name);
  tools::ClusterAccess access{
      .tls = args.cluster.tls, .cluster = args.cluster.name, .s3_ca = args.store.s3_ca};
  ASSIGN_OR_RETURN(const proto::FsInfo fs,
                   admin::CreateFsForImport(cluster, name, original.image, args.store,
                                            original.backup != nullptr ? original.backup->manifest().id() : 0,
                                            original.settings.incremental()));
  uint32_t token_id = 0;
  Status s = FillClusterFs(cluster, fs, original, source, args, &access, &token_id);
  if (s.ok() && args.before_takeover) s = args.before_takeover();
  if (fs.has_restoring() && (IsNoReply(s.code()) || s.code() == Code::kStale || s.code() == Code::kBusy))
    return {s.code(), s.message() + "; repeat the command to continue the restore"};
  if (!s.ok()) {
    if (!admin::DeleteFs(cluster, fs, {}))
      PrintWarning(fmt::format(
          "'{0}' is incomplete; remove it with 'curvefs fs delete {0} --yes', without --data", name));
    return s;
  }
  args.Report({{"source", source}}, "created the file system " + source);
  if (const auto& forks = args.forks.restored; !forks.empty())
    args.Report({{"forks", forks}},
                fmt::format("restored {}; 'curvefs fork list {}' shows their names for 'curvefs fs invite'",
                            CountOf(forks.size(), "fork"), name));
  const Status has_all_forks = CheckAllForksRestored(cluster, name, args);
  if (!has_all_forks.ok() && !args.takeover) PrintWarning(has_all_forks.message());
  const bool invites = NewInvitation(cluster).has_value();
  if (!access.token.empty() && !invites)
    args.Report({{"token", access.token}},
                (original.settings.token().empty()
                     ? "tokens are not restored; this new one has full access: "
                     : "its tokens are valid again, and this new one has full access: ") +
                    access.token);
  ReportReplica(args, original.settings, name);
  if (admin::UsesRecoveryKey(fs) && args.recovery_key.empty()) AnnounceRecoveryKey(cluster, name);
  if (args.takeover && !has_all_forks.ok())
    return {
        has_all_forks.code(),
        fmt::format("{}. A takeover would damage them, so '{}' is read-only. Either delete it and its forks "
                    "and restore again, or give them up with 'curvefs takeover --force {}'",
                    has_all_forks.message(), name, name)};
  if (args.takeover) RETURN_IF_ERROR(tools::TakeOverClusterStore(source, access));
  ReportOwnership(args, source);
  if (!invites && args.share_keys && original.settings.shares_keys() && fs.has_s3()) {
    if (const Status shared = admin::SetS3Keys(cluster, name, admin::S3KeysUser::kMounts, args.store.s3_ca);
        !shared.ok())
      PrintWarning("each client needs its own credentials for the data store: " + shared.message());
  }
  if (!invites) return {};
  Json invitation = Json::object();
  const std::string offer = OfferMount(cluster, fs, args.share_keys, args.store.s3_ca, &invitation);
  args.Report(invitation, offer);
  return token_id != 0 ? admin::RevokeToken(cluster, name, token_id) : Status();
}

// Creates the file system, and prints what the operator must know next. `total_records` is 0 if unknown.
Status ImportFileSystem(ImportArgs& args, tools::Original original, uint64_t total_records) {
  const proto::FsImage& image = original.image;
  // The objects may have been copied to a store that lacks these settings.
  const bool in_s3 = args.store.data.value_or("").starts_with("s3://");
  if (in_s3 && !image.s3_sse().empty()) args.store.s3_sse = image.s3_sse();
  if (in_s3 && !image.s3_storage_class().empty()) args.store.s3_storage_class = image.s3_storage_class();
  uint64_t records = 0;
  {
    std::optional<ProgressLine> progress;
    original.progress = [&](uint64_t done) {
      if (!progress) progress.emplace("loading");
      if (done - records > 1 || done % 4096 == 0) progress->ShowCount(done, total_records, "records");
      records = done;
      return Status();
    };
    original.on_loaded = [&] { progress.reset(); };
    RETURN_IF_ERROR(args.dir.empty() ? ImportIntoNewClusterFs(args, original)
                                     : ImportIntoDirectory(args, original));
  }
  args.Report({{"records", records}}, "loaded " + CountOf(records, "record"));
  if (args.json) PrintJson(args.result);
  return {};
}

struct LoadArgs : ImportArgs {
  std::string file;
  std::optional<proto::BackupSettings> settings;  // A dump does not have them.
};

Status LoadDump(LoadArgs& args) {
  std::ifstream file;
  if (args.file != "-") file.open(args.file, std::ios::binary);
  if (!file) return FromErrno(errno, "open " + args.file);
  ASSIGN_OR_RETURN(tools::Original original, tools::OpenDump(file.is_open() ? file : std::cin));
  original.settings.set_incremental(true);
  if (args.settings) original.settings = *args.settings;
  const fs::StoreUrl& url = original.description.url;
  // A dump lacks the recovery key, so the backups in S3 need a new one.
  if (original.image.require_token() && url.in_s3()) original.standalone_dump = false;
  if (!args.dir.empty() && original.standalone_dump) {
    if (args.store.data)
      return {Code::kNotSupported, "--data applies only to moving a file system into or out of a cluster"};
  } else if (original.image.uuid().empty()) {
    return {Code::kInvalid, "line 1: not the header of a complete dump"};
  } else if (!args.store.data && url.data.empty()) {
    return {Code::kNotFound,
            "the original has its objects in its own directory; copy them to PATH/objects, and give "
            "--data dir:PATH"};
  }
  const auto unless_empty = [](const std::string& text) {
    return text.empty() ? std::nullopt : std::optional(text);
  };
  args.store = {.data = unless_empty(args.store.data ? fs::AbsoluteStoreUrl(*args.store.data) : url.data),
                .s3_endpoint = unless_empty(url.s3_endpoint),
                .s3_region = unless_empty(url.s3_region),
                .s3_style = unless_empty(url.s3_style),
                .s3_ca = unless_empty(url.s3_ca)};
  // The credentials of one provider must not be sent to the endpoint of another.
  if (store::cloud::ProviderOf(args.store.data.value_or("")) != store::cloud::ProviderOf(url.data))
    args.store = {.data = args.store.data};
  return ImportFileSystem(args, original, 0);
}

Result<int> RunLoad(LoadArgs args) {
  RETURN_IF_ERROR(ResolveDestination(args));
  if (args.store.data == "") args.store.data.reset();
  Status s = LoadDump(args);
  if (s.code() == Code::kInvalid) s = {s.code(), fmt::format("{}: {}", args.file, s.message())};
  return s.ok() ? int{kExitOk} : config::ReportError("load", s, kExitFailed);
}

struct ShareArgs : LoadArgs {
  std::string from;
};

// The directory stays locked until it can no longer be mounted, so no change is left behind in it.
Status RunFsShare(ShareArgs args) {
  Disk& disk = Disk::Posix();
  ASSIGN_OR_RETURN(const std::string dir, fs::ResolveStandaloneDir(args.from));
  RETURN_IF_ERROR(ResolveFsName(&args));
  const std::optional<fs::FsDescription> description = setup::ReadDescription(disk, dir);
  if (!description)
    return {
        Code::kNotFound,
        fmt::format("{} holds no standalone file system; if it has been shared, see 'curvefs fs list'", dir)};
  const bool owns_objects = description->url.data.empty();
  if (!owns_objects && !description->url.in_s3())
    return {Code::kNotSupported, "a file system on a volume cannot be shared"};
  if (owns_objects) args.store.data = std::string(fs::kDirectoryData) + dir;
  args.recovery_key = fs::ReadRecoveryKey(dir + fs::kRecoveryKeyFile).value_or("");
  args.file = dir + "/shared.jsonl";
  args.takeover = true;
  ASSIGN_OR_RETURN(args.settings, fs::ReadBackupSettings(disk, dir));
  args.share_keys = !args.keep_keys;
  args.before_takeover = [&]() -> Status {
    RETURN_IF_ERROR(disk.Rename(dir + "/curvefs.toml", dir + "/curvefs.toml.shared"));
    return disk.SyncDir(dir);
  };
  std::ofstream out(args.file, std::ios::binary);
  const Status shared = tools::Dump(disk, dir, out, [&]() -> Status {
    if (owns_objects) RETURN_IF_ERROR(fs::MarkDataDirectory(disk, dir, description->uuid, description->name));
    return LoadDump(args);
  });
  (void)disk.Remove(args.file);
  if (shared.ok() && owns_objects)
    PrintWarning(fmt::format(
        "the data stays in {}, which every client must reach at that path, for example over NFS", dir));
  return shared;
}

struct RestoreArgs : ImportArgs {
  BackupSource source;
  uint64_t backup_id = 0;
  std::optional<std::string> at;
  bool allow_missing_objects = false;
};

// Returns the backup whose restore into the destination was interrupted, or 0. Meanwhile, another may have
// become the newest.
uint64_t FindInterruptedRestore(const RestoreArgs& args) {
  if (!args.dir.empty()) return tools::FindInterruptedRestore(Disk::Posix(), args.dir);
  auto cluster = admin::Cluster::Connect(args.cluster);
  for (const auto all = cluster ? admin::ListFileSystems(*cluster).value_or(proto::ListFsInfoResponse())
                                : proto::ListFsInfoResponse();
       const proto::FsInfo& fs : all.fs()) {
    if (fs.has_restoring() && !fs.has_fork() && fs.state() != proto::FS_DELETING &&
        (args.fs.empty() ? fs::DataStoreText(fs) == args.store.data : fs.fs_name() == args.fs))
      return fs.restoring().backup_id();
  }
  return 0;
}

Status RunRestore(RestoreArgs args) {
  if (!args.store.data) return {Code::kInvalid, "--from is required; give s3://BUCKET/PREFIX or dir:PATH"};
  RETURN_IF_ERROR(ResolveDestination(args));
  args.source.store.data = fs::AbsoluteStoreUrl(*args.store.data);
  args.store = args.source.store;
  if (args.at && args.backup_id != 0) return {Code::kInvalid, "give either --at or --backup"};
  tools::OpenBackupOptions options{.id = args.backup_id,
                                   .allow_missing_objects = args.allow_missing_objects,
                                   .with_forks = args.dir.empty()};
  if (args.at) {
    ASSIGN_OR_RETURN(options.at, config::ParsePastTime(*args.at, Clock::System().Wall()));
  }
  const uint64_t interrupted = FindInterruptedRestore(args);
  if (options.id == 0 && !args.at) options.id = interrupted;
  ASSIGN_OR_RETURN(tools::OpenedBackup backup, args.source.Open(options));
  if (const uint64_t id = backup.verified.reader->manifest().id(); interrupted != 0 && id != interrupted)
    return {
        Code::kExists,
        fmt::format("the destination has an interrupted restore of backup {0}, but the options select backup "
                    "{1}; continue with --backup {0}, or delete it or choose another destination",
                    interrupted, id)};
  // Only the owner of the data store may write to the replica.
  if (!args.takeover || (!args.dir.empty() && args.store.data->starts_with(fs::kDirectoryData)))
    backup.settings.clear_replica();
  args.recovery_key = backup.keys.recovery;
  args.share_keys = backup.settings.shares_keys() && !args.keep_keys;
  const fs::BackupReader& reader = *backup.verified.reader;
  const proto::BackupManifest& manifest = reader.manifest();
  const Timestamp created{manifest.created_ns()};
  args.Report({{"backup", manifest.id()},
               {"created", JsonTime(created)},
               {"inodes", manifest.inodes()},
               {"missing_extents", backup.verified.missing_extents}},
              fmt::format("restoring backup {} of '{}' from {}, with {}", manifest.id(),
                          ToPrintable(reader.image().name()), FormatTime(created),
                          CountOf(manifest.inodes(), "inode")));
  args.forks.backups = std::move(options);
  args.forks.backups.store = args.store;
  args.forks.backups.secret = backup.secret;
  args.forks.backups.recovery_key = backup.keys.recovery;
  args.forks.backups.progress = [](uint64_t) { return Status(); };
  // An idle origin gets no further backups, so its newest one can be much older than those of its forks.
  if (args.backup_id != 0 && backup.superseded) args.forks.backups.at = created;
  if (!args.dir.empty() && reader.omitted_forks() > 0)
    PrintWarning("the file system has forks, which only a restore into a cluster includes");
  if (const Status& s = backup.verified.missing; !s.ok())
    PrintWarning(s.message() + "; 'curvefs fsck' lists the files that are affected");
  if (backup.superseded)
    PrintWarning(
        "the store has newer backups, which become unusable once this file system owns the store and deletes "
        "files or runs 'curvefs gc --delete'");
  return ImportFileSystem(args, {.image = reader.image(), .backup = &reader, .settings = backup.settings},
                          reader.records());
}

void AddImportOptions(Command& command, ImportArgs* args) {
  command.AddOption("--meta-engine", "ENGINE", &args->engine,
                    "For a directory: memory or rocksdb. Default: the one in a dump, or else memory.");
  AddJsonFlag(command, &args->json);
  command.BeginSection("Cluster");
  AddMdsAddressOption(command, &args->cluster.mds);
  AddClusterNameOption(command, &args->cluster.name);
  AddTlsOptions(command, &args->cluster.tls);
}

struct RestoreMdsArgs : MdsArgs {
  std::string dir;
  bool previous = false, force = false;
};

Status RunRestoreMds(admin::Cluster& cluster, const RestoreMdsArgs& args) {
  constexpr size_t kMaxCopyBytes = 64 << 20;
  proto::RestoreMdsStateRequest request;
  ASSIGN_OR_RETURN(*request.mutable_mds_state(),
                   Disk::Posix().ReadWholeFile(
                       args.dir + proto::kMdsStateFile + (args.previous ? ".previous" : ""), kMaxCopyBytes));
  request.set_allow_stale(args.previous || args.force);
  for (;; std::this_thread::sleep_for(std::chrono::milliseconds(250))) {
    const auto response =
        cluster.mds().Call<proto::RestoreMdsStateResponse>("HeartbeatService/RestoreMdsState", request);
    if (response) break;
    if (response.error().code() != Code::kWouldBlock) return response.error();
  }
  ASSIGN_OR_RETURN(const auto restored, admin::ListFileSystems(cluster));
  const auto count = static_cast<uint64_t>(restored.fs_size());
  PrintResult(args.json, {{"file_systems", count}},
              fmt::format("restored the MDS state with {}\n", CountOf(count, "file system")));
  return {};
}

}  // namespace

void AddLoadCommand(Command& parent) {
  auto args = std::make_shared<LoadArgs>();
  Command& command = parent.AddCommand("load", "Create a file system from a dump");
  command.SetDescription(
      "A dump contains no objects. If the original stored them in its own directory, copy its objects "
      "subdirectory into the new one.");
  command.AddPositional("FILE", &args->file, "Output of 'curvefs dump', or - for standard input.").Required();
  command.AddPositional("FS", &args->fs, "A new name or URL, or a missing or empty directory.").Required();
  command.AddOption("--data", "URL", &args->store.data,
                    "The data store, if it has moved or was inside a standalone directory.");
  AddImportOptions(command, args.get());
  command.AddExample("curvefs load /backup/meta.jsonl /srv/new && cp -a /srv/fs/objects/. /srv/new/objects/");
  command.AddExample("curvefs dump /srv/fs | curvefs load --meta-engine rocksdb - /srv/new",
                     "Convert the metadata to another engine.");
  command.SetActionWithExitCode([args] { return RunLoad(*args); });
}

void AddShareCommand(Command& parent) {
  auto args = std::make_shared<ShareArgs>();
  Command& command =
      parent.AddCommand("share", "Move a standalone file system into the cluster, without copying data");
  command.SetDescription(
      "Unmount it first. Its metadata moves, including snapshots and quotas, and DIR can no longer be "
      "mounted. If the "
      "command is interrupted while DIR can still be mounted, delete the new file system without --data, and "
      "repeat it.");
  command.AddPositional("DIR", &args->from, "Directory of the standalone file system.").Required();
  command.AddPositional("NAME", &args->fs, "Its name in the cluster. Default: its current name.");
  AddKeepKeysFlag(command, &args->keep_keys);
  AddMdsOptions(command, args.get());
  command.AddExample("curvefs fs share /srv/fs home");
  command.SetAction([args] { return RunFsShare(*args); });
}

void AddRestoreCommand(Command& parent) {
  auto args = std::make_shared<RestoreArgs>();
  Command& command = parent.AddCommand("restore", "Create a file system from a backup in a data store");
  command.SetDescription(
      "It needs only the data store, and the recovery key if the file system requires tokens. The objects "
      "are "
      "not copied. Without --takeover, the new file "
      "system is read-only and "
      "cannot harm the original, which makes this a drill. It has the snapshots, the forks, the settings and "
      "the tokens "
      "of the original. An interrupted restore continues when it is repeated.\n\nIf the "
      "original is lost, pass --takeover, or run 'curvefs takeover' on the copy later. 'curvefs backup list "
      "URL' lists the backups.");
  command.AddPositional("FS", &args->fs,
                        "A new name or URL, or a missing or empty directory. Default: the original name.");
  command.AddOption("--from", "URL", &args->store.data,
                    "The data store or its replica: s3://BUCKET/PREFIX (or gs:// or az://) or dir:PATH.");
  command.AddOption("--backup", "ID", &args->backup_id, "The backup to restore. Default: the newest.");
  command.AddOption("--at", "TIME", &args->at,
                    "Restore the state as of a time, or of an age such as '10 minutes ago'.");
  command.AddOption("--standalone", "DIR", &args->dir,
                    "Restore into this missing or empty directory instead of a cluster.");
  command.AddFlag(
      "--takeover", &args->takeover,
      "Make the new file system the owner of the store in --from. Its former owner can no longer modify it.");
  command.AddFlag("--allow-missing-objects", &args->allow_missing_objects,
                  "Restore even if some file data is missing from the store or from an imported bucket.");
  args->source.AddKeyOptions(command);
  AddKeepKeysFlag(command, &args->keep_keys);
  AddImportOptions(command, args.get());
  command.BeginSection("S3");
  args->source.AddStoreOptions(command);
  command.AddExample("curvefs restore --from s3://bucket/home --standalone /tmp/drill",
                     "Try the newest backup.");
  command.AddExample("curvefs restore --from s3://bucket/home --mds mds1:8300 --takeover",
                     "Recover on a new cluster.");
  command.AddExample("curvefs restore --from s3://bucket/home --at '10 minutes ago' home-earlier");
  command.SetAction([args] { return RunRestore(*args); });
}

void AddRestoreMdsCommand(Command& parent) {
  auto args = std::make_shared<RestoreMdsArgs>();
  Command& command = parent.AddCommand("restore-mds", "Rebuild the MDS state after etcd was lost");
  command.SetDescription(
      "Start the MDS servers with an empty etcd, and run this on a metaserver's machine. Every metaserver "
      "has a copy of the "
      "state. The metaservers and the mounts can keep running.");
  command
      .AddPositional("DIR", &args->dir,
                     "Data directory of a metaserver that was running until etcd was lost.")
      .Required();
  command.AddFlag("--previous", &args->previous,
                  "Use the copy from before a file system last disappeared from the MDS state, although "
                  "newer ones exist.");
  command.AddFlag("--force", &args->force,
                  "Do not ask the running metaservers whether they have a newer copy.");
  command.AddExample("curvefs restore-mds /var/lib/curvefs/metaserver --mds mds1:8300");
  SetMdsAction(command, args, &RunRestoreMds);
}

}  // namespace curvefs::cli
