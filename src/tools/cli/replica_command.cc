// `curvefs replica` and `curvefs backup upgrade`, which change the settings of a cluster's file system in the
// MDS, and those of a standalone one in its directory.
#include <sys/stat.h>
#include <unistd.h>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "client/features/backup/backup_reader.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/options/mount_environment.h"
#include "common/base/format.h"
#include "common/config/values.h"
#include "tools/admin/access.h"
#include "tools/admin/replicas.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/output.h"
#include "tools/cli/recovery_key_command.h"
#include "tools/cli/table.h"
#include "tools/maintenance/move.h"

namespace curvefs::cli {
namespace {

struct ReplicaArgs : MdsArgs {
  admin::ReplicaOptions replica;
  std::optional<std::string> keep;
  std::string passphrase_file, rsa_key_file;
  bool keep_keys = false, store_is_lost = false;
};

// A file system of a cluster, or a standalone one.
struct ReplicatedFs {
  std::optional<admin::Cluster> cluster;
  proto::FsInfo info;  // Only in a cluster.
  std::string dir;     // Only without one.
  std::string name, data_store;
  proto::BackupSettings settings;

  Status SaveDirectory() const {
    proto::BackupSettings stored = settings;
    stored.clear_image();
    return fs::WriteBackupSettings(Disk::Posix(), dir, stored);
  }
};

Result<ReplicatedFs> FindReplicatedFs(ReplicaArgs& args) {
  ReplicatedFs found;
  ASSIGN_OR_RETURN(const std::string source, ResolveSource(args.fs, args.cluster.mds, Prefer::kName));
  if (fs::IsClusterSource(source) || !IsStandaloneDir(source)) {
    RETURN_IF_ERROR(ResolveFsName(&args));
    ASSIGN_OR_RETURN(found.cluster, admin::Cluster::Connect(args.cluster));
    ASSIGN_OR_RETURN(found.info, fs::FindFs(found.cluster->mds(), args.fs));
    ASSIGN_OR_RETURN(*found.settings.mutable_image(), fs::ImageOf(found.info));
    if (found.info.has_replica()) *found.settings.mutable_replica() = found.info.replica();
    found.name = args.fs;
    found.data_store = fs::DataStoreText(found.info);
    return found;
  }
  ASSIGN_OR_RETURN(found.dir, fs::ResolveStandaloneDir(source));
  const std::optional<fs::FsDescription> description = setup::ReadDescription(Disk::Posix(), found.dir);
  if (struct stat st{}; !description || ::stat(found.dir.c_str(), &st) != 0 || st.st_uid != ::geteuid())
    return Fail(Code::kAccessDenied, fmt::format("run this command as the owner of {}", found.dir));
  ASSIGN_OR_RETURN(found.settings, fs::ReadBackupSettings(Disk::Posix(), found.dir));
  fs::DescribeImage(*description, found.settings.mutable_image());
  found.name = found.dir;
  found.data_store =
      description->url.data.empty() ? std::string(fs::kDirectoryData) + found.dir : description->url.data;
  return found;
}

Status CheckHasReplica(const ReplicatedFs& target) {
  if (target.settings.has_replica()) return {};
  return {Code::kNotFound,
          fmt::format("{0} has no replica; add one with 'curvefs replica add {0} URL'", target.name)};
}

Status RunReplicaAdd(ReplicatedFs& target, ReplicaArgs& args) {
  if (args.keep) {
    ASSIGN_OR_RETURN(args.replica.retention, config::ParseDuration(*args.keep));
  }
  args.replica.store.data = fs::AbsoluteStoreUrl(args.replica.store.data.value_or(""));
  args.replica.store_keys = !args.keep_keys;
  proto::BackupSettings& settings = target.settings;
  RETURN_IF_ERROR(admin::PrepareReplica(args.replica, target.data_store, &settings));
  const proto::ReplicaInfo& replica = settings.replica();
  if (target.cluster) {
    const auto send = [&](const proto::S3Keys* keys) {
      return admin::UpdateReplica(*target.cluster, target.name, proto::UpdateReplicaRequest::SET, replica,
                                  keys);
    };
    Status s = send(settings.has_replica_keys() ? &settings.replica_keys() : nullptr);
    if (s.code() == Code::kNotSupported && settings.has_replica_keys() && (s = send(nullptr)).ok())
      settings.clear_replica_keys();
    RETURN_IF_ERROR(s);
    if (target.info.has_volume() && target.info.require_token() && !target.info.has_replica())
      AnnounceRecoveryKey(*target.cluster, target.name);
  } else {
    RETURN_IF_ERROR(target.SaveDirectory());
  }
  if (replica.has_s3() && !settings.has_replica_keys() && !target.info.replica().has_keys())
    PrintWarning(
        fmt::format("no credentials were stored, so the {} will use those of its machine for the replica",
                    target.cluster ? "maintenance service" : "mount"));
  PrintResult(args.json, {{"replica", fs::ReplicaUrl(replica)}, {"retention_seconds", replica.retention_s()}},
              fmt::format("{0} is now copied to {1}, which retains its backups for {2}\nfollow the progress "
                          "with: curvefs replica status {0}\n",
                          target.name, fs::ReplicaUrl(replica),
                          config::FormatExactDuration(std::chrono::seconds(replica.retention_s()))));
  return {};
}

Status RunReplicaRemove(ReplicatedFs& target, ReplicaArgs& args) {
  RETURN_IF_ERROR(CheckHasReplica(target));
  const proto::ReplicaInfo replica = target.settings.replica();
  if (target.info.moving()) {
    RETURN_IF_ERROR(admin::UpdateReplica(*target.cluster, target.name,
                                         proto::UpdateReplicaRequest::CANCEL_MOVE, replica));
    PrintWarning(fmt::format(
        "the move is cancelled; if it has left {0} read-only, run 'curvefs takeover {0}'", target.name));
  }
  target.settings.clear_replica();
  target.settings.clear_replica_keys();
  RETURN_IF_ERROR(target.cluster ? admin::UpdateReplica(*target.cluster, target.name,
                                                        proto::UpdateReplicaRequest::REMOVE, replica)
                                 : target.SaveDirectory());
  PrintResult(
      args.json, {{"replica", fs::ReplicaUrl(replica)}},
      fmt::format("{} is no longer updated; its objects and backups remain\n", fs::ReplicaUrl(replica)));
  return {};
}

// A standalone file system need not be mounted, so this asks its replica.
Result<Json> DescribeStandaloneReplica(const ReplicatedFs& target, const ReplicaArgs& args) {
  const fs::ObjectsOptions access = fs::WithReplicaKeys({.s3_ca = args.replica.store.s3_ca}, target.settings);
  ASSIGN_OR_RETURN(
      const fs::OpenedObjects opened,
      fs::OpenDataStore(Disk::Posix(), fs::ReplicaAsFs(target.settings), access, /*read_only=*/true));
  ASSIGN_OR_RETURN(const auto backups, fs::ListBackups(*opened.store));
  Json json{{"age_seconds", nullptr}};
  for (const fs::ListedBackup& backup : backups) {
    if (backup.manifest)
      json["age_seconds"] = Clock::System().Wall().sec() - Timestamp{backup.manifest->created_ns()}.sec();
  }
  return json;
}

Status RunReplicaStatus(ReplicatedFs& target, ReplicaArgs& args) {
  RETURN_IF_ERROR(CheckHasReplica(target));
  const proto::ReplicaInfo& replica = target.settings.replica();
  Json json{{"replica", fs::ReplicaUrl(replica)},
            {"retention_seconds", replica.retention_s()},
            {"bytes_per_second", replica.bytes_per_second()}};
  if (target.cluster) {
    ASSIGN_OR_RETURN(const admin::ClusterReport report,
                     admin::CollectClusterReport(*target.cluster, admin::Verification::kNone));
    const auto state = admin::DescribeReplica(report, target.info);
    if (!state) return {Code::kUnavailable, "the metadata is unavailable; 'curvefs status' shows why"};
    json.update(admin::BackupStateToJson(*state));
  } else {
    ASSIGN_OR_RETURN(const Json state, DescribeStandaloneReplica(target, args));
    json.update(state);
  }
  const auto time_in = [&](const char* field) {
    return FormatDuration(std::chrono::seconds(json[field].get<int64_t>()));
  };
  Table table(std::vector<Table::Column>(2));
  table.AddRow("replica", fs::ReplicaUrl(replica));
  table.AddRow("retention", config::FormatExactDuration(std::chrono::seconds(replica.retention_s())));
  table.AddRow("bandwidth", replica.bytes_per_second() == 0
                                ? "unlimited"
                                : ByteRate(static_cast<double>(replica.bytes_per_second())));
  table.AddRow("newest backup", json["age_seconds"].is_null() ? "none; the first copy is not complete"
                                                              : time_in("age_seconds") + " old");
  if (json.contains("lag_seconds")) {
    table.AddRow("lag", json["lag_seconds"] == 0 ? "none" : time_in("lag_seconds"));
    if (!json["error"].is_null()) table.AddRow("last attempt", "failed: " + json["error"].get<std::string>());
    table.AddRow("last drill", json["drilled"].is_null()
                                   ? "none"
                                   : json["drilled"].get<std::string>() +
                                         (json["drill_error"].is_null()
                                              ? ", passed"
                                              : ", failed: " + json["drill_error"].get<std::string>()));
  }
  PrintResult(args.json, json, table.ToString());
  return {};
}

Status RunReplicaPromote(ReplicatedFs& target, ReplicaArgs& args) {
  RETURN_IF_ERROR(CheckHasReplica(target));
  {
    const ProgressLine progress("moving");
    if (target.cluster) {
      RETURN_IF_ERROR(maintenance::MoveToReplica(*target.cluster, target.name,
                                                 {args.store_is_lost, args.replica.store.s3_ca}));
    } else {
      if (args.store_is_lost)
        return {Code::kNotSupported,
                "--store-is-lost needs a cluster; use 'curvefs restore' with the replica"};
      fs::FileSystemOptions options{.objects = {.s3_ca = args.replica.store.s3_ca}};
      options.standalone.holder = {.command = "replica promote"};
      options.standalone.copyset.background = false;
      ASSIGN_OR_RETURN(options.stack.secret,
                       fs::ReadSecret(Disk::Posix(), args.passphrase_file, args.rsa_key_file,
                                      std::getenv(fs::kPassphraseVariable)));
      RETURN_IF_ERROR(maintenance::MoveToReplica(target.dir, options));
    }
  }
  const std::string url = fs::ReplicaUrl(target.settings.replica());
  // The URLs are equal after an interruption of the last step, and if only the endpoints differ.
  const bool known = url != target.data_store;
  PrintResult(
      args.json, {{"data", url}, {"previous_data", known ? Json(target.data_store) : Json()}},
      fmt::format(
          "the data of {} is now in {}, and it can be mounted again\nit no longer uses the objects in {}{}\n",
          target.name, url, known ? target.data_store : "its previous store",
          args.store_is_lost ? "; 'curvefs fsck' lists the files whose data was not yet in the replica"
                             : ""));
  return {};
}

Status RunBackupUpgrade(ReplicatedFs& target, ReplicaArgs& args) {
  target.settings.set_incremental(true);
  if (target.cluster) {
    proto::UpdateFsInfoRequest request;
    request.set_fs_name(target.name);
    request.set_incremental_backups(true);
    ASSIGN_OR_RETURN(const auto updated, target.cluster->mds().Call<proto::UpdateFsInfoResponse>(
                                             "MdsService/UpdateFsInfo", request));
    if (!updated.fs().incremental_backups())
      return {Code::kNotSupported, "the MDS runs version 0.1.0; upgrade all servers first"};
  } else {
    RETURN_IF_ERROR(target.SaveDirectory());
  }
  PrintResult(args.json, {{"incremental", true}},
              fmt::format("the backups of {} are now incremental\n", target.name));
  return {};
}

Command& AddSettingsCommand(Command& parent, const std::shared_ptr<ReplicaArgs>& args,
                            const std::string& name, std::string summary,
                            Status (*run)(ReplicatedFs&, ReplicaArgs&), std::string example) {
  Command& command = parent.AddCommand(name, std::move(summary));
  command
      .AddPositional("FS", &args->fs, "The name, a mount point or the standalone directory of a file system.")
      .Required();
  command.AddExample(std::move(example));
  command.SetAction([args, run]() -> Status {
    ASSIGN_OR_RETURN(ReplicatedFs target, FindReplicatedFs(*args));
    return run(target, *args);
  });
  return command;
}

}  // namespace

void AddBackupUpgradeCommand(Command& parent) {
  auto args = std::make_shared<ReplicaArgs>();
  Command& command =
      AddSettingsCommand(parent, args, "upgrade", "Give a file system of version 0.1.0 incremental backups",
                         &RunBackupUpgrade, "curvefs backup upgrade home");
  command.SetDescription(
      "Upgrade all servers first. Version 0.1.0 cannot restore these backups. New file systems have them "
      "from the start.");
  AddMdsOptions(command, args.get());
}

void AddReplicaCommand(Command& parent) {
  auto args = std::make_shared<ReplicaArgs>();
  Command& group = parent.AddCommand("replica", "Copy a file system continuously to a second bucket");
  group.SetDescription(
      "A replica has its own copy of the data and its own backups, and usually lags by a minute. If the "
      "first bucket "
      "and the servers are lost, run 'curvefs restore --from URL --takeover' with the replica's URL.");
  group.AddExample("curvefs replica add home s3://other-bucket/home");
  Command& add = AddSettingsCommand(
      group, args, "add", "Start copying to a replica, or change its options", &RunReplicaAdd,
      "curvefs replica add home s3://other-bucket/home --keep 30d --bandwidth 50M");
  add.SetDescription(
      "It stores the credentials of this environment for the replica. Mounts of a cluster never get them.");
  add.AddPositional("URL", &args->replica.store.data,
                    "An empty s3://BUCKET/PREFIX (or gs:// or az://), or dir:PATH.")
      .Required();
  add.AddOption("--keep", "TIME", &args->keep, "How long the replica retains a backup. Default: 7d.");
  add.AddOption("--bandwidth", "SIZE", config::ValueSink::Size(&args->replica.bytes_per_second),
                "Limit for the file data, per second. Default: 0, which is none.");
  add.AddFlag("--no-store-keys", &args->keep_keys,
              "Use the credentials of the machine that does the copying.");
  AddS3Options(add, &args->replica.store, /*creating=*/true);
  Command& status = AddSettingsCommand(group, args, "status", "Show the replica and its lag",
                                       &RunReplicaStatus, "curvefs replica status home");
  Command& remove = AddSettingsCommand(group, args, "remove", "Stop copying, and leave the replica as it is",
                                       &RunReplicaRemove, "curvefs replica remove home");
  Command& promote = AddSettingsCommand(group, args, "promote", "Move the file system to its replica",
                                        &RunReplicaPromote, "curvefs replica promote home");
  promote.SetDescription(
      "Wait until the replica has caught up, unmount the file system everywhere, run this command, and mount "
      "it again. "
      "It copies the last changes, and makes the replica the data store. Tokens and invitations stay valid.");
  promote.AddFlag(
      "--store-is-lost", &args->store_is_lost,
      "Do not use the current data store. Files whose data is not yet in the replica become unreadable.");
  promote.AddOption("--encrypt-passphrase-file", "FILE", &args->passphrase_file,
                    "For an encrypted standalone file system.");
  promote.AddOption("--encrypt-rsa-key", "FILE", &args->rsa_key_file, "Likewise, a private RSA key (PEM).");
  for (Command* command : {&status, &promote}) AddS3CaOption(*command, &args->replica.store.s3_ca);
  for (Command* command : {&add, &status, &remove, &promote}) AddMdsOptions(*command, args.get());
}

}  // namespace curvefs::cli
