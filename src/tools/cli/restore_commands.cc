// `curvefs restore` and `curvefs restore-mds`.
#include <thread>

#include "client/fs/cluster_data.h"
#include "client/host/mount_source.h"
#include "client/host/token_file.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/net/recovery_key.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/shared_numbers.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/import_target.h"
#include "tools/cli/output.h"
#include "tools/cli/recovery_key_command.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::cli {
namespace {

void PrintOwnership(const ImportTarget& target, const std::string& source) {
  if (target.takeover)
    return Print("it now owns {}; the original can no longer modify it\n", *target.store.data);
  Print("it is read-only until it takes over {} from the original: curvefs takeover {}\n", *target.store.data,
        source);
}

Status ImportIntoDirectory(const ImportTarget& target, const proto::FsImage& image,
                           const tools::RecordSource& records) {
  ASSIGN_OR_RETURN(const std::string dir, fs::ResolveStandaloneDir(target.dir));
  ASSIGN_OR_RETURN(const auto engine, fs::ParseEngine(target.engine.empty() ? "memory" : target.engine));
  const bool own_objects = target.store.data->starts_with(fs::kDirectoryData);
  fs::StoreUrl url{.data = *target.store.data};
  if (!own_objects) {
    ASSIGN_OR_RETURN(url, fs::ResolveStoreUrl({}, /*fresh=*/true, target.store, dir));
  }
  std::string key = target.recovery_key;
  if (key.empty() && image.require_token()) {
    ASSIGN_OR_RETURN(key, net::NewRecoveryKey());
  }
  RETURN_IF_ERROR(tools::ImportStandalone(Disk::Posix(), dir, image, url, engine, key, records));
  if (key != target.recovery_key)
    PrintWarning(fmt::format(
        "restoring its backups will need the new recovery key in {}{}; copy that to another machine", dir,
        fs::kRecoveryKeyFile));
  if (target.takeover && !own_objects) RETURN_IF_ERROR(fs::TakeOverStore(Disk::Posix(), dir));
  Print("created the file system in {}\n", dir);
  if (image.trash_s() > 0) Print("the original had a trash; mount it with --trash {}s\n", image.trash_s());
  if (own_objects) Print("it has its own copy of the objects, and is independent of the original\n");
  if (!own_objects) PrintOwnership(target, dir);
  return {};
}

Status FillClusterFs(admin::Cluster& cluster, const proto::FsInfo& fs, const tools::RecordSource& records,
                     const std::string& source, const std::string& recovery_key,
                     tools::ClusterAccess* access) {
  if (!recovery_key.empty()) {
    const auto stored =
        admin::UpdateRecoveryKey(cluster, fs.fs_name(), {.new_key = recovery_key, .saved_key = recovery_key});
    if (!stored) return stored.error();
  }
  if (fs.require_token()) {
    ASSIGN_OR_RETURN(const admin::CreatedToken token,
                     admin::CreateToken(cluster, fs.fs_name(), {.comment = "created by a restore"}));
    RETURN_IF_ERROR(token.enforced);
    access->token = token.secret;
  }
  return tools::ImportIntoCluster(Disk::Posix(), source, *access, records);
}

Status ImportIntoNewClusterFs(const ImportTarget& target, const proto::FsImage& image,
                              const tools::RecordSource& records) {
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(target.cluster));
  const std::string name = target.name.empty() ? image.name() : target.name;
  const std::string source = fmt::format("mds://{}/{}", target.cluster.mds, name);
  tools::ClusterAccess access{
      .tls = target.cluster.tls, .cluster = target.cluster.name, .s3_ca = target.store.s3_ca.value_or("")};
  ASSIGN_OR_RETURN(const proto::FsInfo fs, admin::CreateFsForImport(cluster, name, image, target.store));
  if (const Status s = FillClusterFs(cluster, fs, records, source, target.recovery_key, &access); !s.ok()) {
    if (!admin::DeleteFs(cluster, fs, {}))
      PrintWarning(fmt::format(
          "'{0}' is incomplete; remove it with 'curvefs fs delete {0} --yes', without --data", name));
    return s;
  }
  Print("created the file system {}\n", source);
  if (!access.token.empty())
    Print("tokens are not restored; this new one has full access: {}\n", access.token);
  if (admin::UsesRecoveryKey(fs) && target.recovery_key.empty()) AnnounceRecoveryKey(cluster, name);
  if (target.takeover) RETURN_IF_ERROR(tools::TakeOverClusterStore(Disk::Posix(), source, access));
  PrintOwnership(target, source);
  return {};
}

struct RestoreArgs {
  ImportTarget target{.cluster = {.on_warning = PrintWarning}};
  tools::OpenBackupOptions backup;
  std::string passphrase_file, rsa_key_file, recovery_key_file;
};

Status RunRestore(RestoreArgs args) {
  ImportTarget& target = args.target;
  if (!target.store.data) return {Code::kInvalid, "--from is required; give s3://BUCKET/PREFIX or dir:PATH"};
  if (target.dir.empty() && target.cluster.mds.empty())
    return {Code::kInvalid, "give the destination with --mds or --standalone"};
  target.store.data = fs::AbsoluteStoreUrl(*target.store.data);
  ASSIGN_OR_RETURN(args.backup.secret, fs::ReadSecret(Disk::Posix(), args.passphrase_file, args.rsa_key_file,
                                                      std::getenv(fs::kPassphraseVariable)));
  if (!args.recovery_key_file.empty()) {
    ASSIGN_OR_RETURN(target.recovery_key, fs::ReadRecoveryKey(args.recovery_key_file));
    args.backup.recovery_key = target.recovery_key;
  }
  std::optional<ProgressLine> progress(std::in_place, "verifying the backup");
  args.backup.store = target.store;
  args.backup.progress = [&](uint64_t records) {
    progress->ShowCount(records, 0, "records");
    return Status();
  };
  ASSIGN_OR_RETURN(const tools::OpenedBackup backup, tools::OpenBackup(Disk::Posix(), args.backup));
  progress.reset();
  Print("restoring backup {} of '{}' from {}, with {}\n", backup.manifest.id(),
        ToPrintable(backup.image.name()), FormatTime(Timestamp{backup.manifest.created_ns()}),
        CountOf(backup.manifest.inodes(), "inode"));
  if (backup.missing_extents > 0)
    PrintWarning("some objects are missing; 'curvefs fsck' lists the files that are affected");
  return ImportFileSystem(target, backup.image, [&](const fs::RecordSink& sink) {
    ProgressLine restoring("restoring");
    uint64_t records = 0;
    return backup.ReadRecords([&](std::string_view key, std::string_view value) {
      if (++records % 4096 == 0) restoring.ShowCount(records, backup.manifest.records(), "records");
      return sink(key, value);
    });
  });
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

Status ImportFileSystem(const ImportTarget& given, const proto::FsImage& image,
                        const tools::RecordSource& records) {
  ImportTarget target = given;
  if (!image.s3_sse().empty()) target.store.s3_sse = image.s3_sse();
  if (!image.s3_storage_class().empty()) target.store.s3_storage_class = image.s3_storage_class();
  return target.dir.empty() ? ImportIntoNewClusterFs(target, image, records)
                            : ImportIntoDirectory(target, image, records);
}

void AddRestoreCommand(Command& parent) {
  auto args = std::make_shared<RestoreArgs>();
  ImportTarget& target = args->target;
  Command& command = parent.AddCommand("restore", "Create a file system from a backup in a data store");
  command.SetDescription(
      "Only the data store is needed, and its objects are not copied. Without --takeover, the new file "
      "system is read-only and "
      "cannot harm the original, which makes this a drill. Snapshots and tokens are not restored.");
  command.AddOption("--from", "URL", &target.store.data, "The data store: s3://BUCKET/PREFIX or dir:PATH.");
  command.AddOption("--backup", "ID", &args->backup.id, "The backup to restore. Default: the newest.");
  command.AddOption("--standalone", "DIR", &target.dir,
                    "Restore into this missing or empty directory instead of a cluster.");
  command.AddOption("--meta-engine", "ENGINE", &target.engine,
                    "With --standalone: memory or rocksdb. Default: memory.");
  command.AddOption("--name", "NAME", &target.name, "Name in the cluster. Default: that of the original.");
  command.AddFlag("--takeover", &target.takeover,
                  "Make the new file system the owner of the data store, and the original read-only.");
  command.AddFlag("--allow-missing-objects", &args->backup.allow_missing_objects,
                  "Restore even if some file data is missing from the store.");
  command.AddOption(
      "--encrypt-passphrase-file", "FILE", &args->passphrase_file,
      "File with the passphrase of an encrypted file system. Alternatively, set CURVEFS_PASSPHRASE.");
  command.AddOption("--encrypt-rsa-key", "FILE", &args->rsa_key_file,
                    "Private RSA key (PEM) of an encrypted file system.");
  command.AddOption("--recovery-key-file", "FILE", &args->recovery_key_file,
                    "File with the recovery key of a file system that requires tokens.");
  command.BeginSection("S3");
  command.AddOption("--s3-endpoint", "URL", &target.store.s3_endpoint,
                    "Address of the S3 service. Default: AWS.");
  command.AddOption("--s3-region", "REGION", &target.store.s3_region, "Region of the bucket.");
  command.AddOption("--s3-style", "STYLE", &target.store.s3_style,
                    "How requests address the bucket, as for 'curvefs fs create'.");
  AddS3CaOption(command, &target.store.s3_ca);
  command.BeginSection("Cluster");
  AddMdsAddressOption(command, &target.cluster.mds);
  AddClusterNameOption(command, &target.cluster.name);
  AddTlsOptions(command, &target.cluster.tls);
  command.AddExample("curvefs restore --from s3://bucket/home --standalone /tmp/drill",
                     "Try the newest backup.");
  command.AddExample("curvefs restore --from s3://bucket/home --mds mds1:6700 --takeover",
                     "Recover on a new cluster.");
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
  command.AddExample("curvefs restore-mds /var/lib/curvefs/metaserver --mds mds1:6700");
  SetMdsAction(command, args, &RunRestoreMds);
}

}  // namespace curvefs::cli
