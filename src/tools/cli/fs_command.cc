// `curvefs fs` and `curvefs partition`.
#include <cstdlib>
#include <memory>

#include "client/assembly/backup_settings.h"
#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "client/local_state/mount_table.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/config/values.h"
#include "tools/admin/access.h"
#include "tools/admin/backlog.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/json.h"
#include "tools/admin/topology.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/invitations.h"
#include "tools/cli/output.h"
#include "tools/cli/recovery_key_command.h"
#include "tools/cli/table.h"
#include "tools/cluster/cluster_tools.h"

namespace curvefs::cli {
namespace {

struct AbandonArgs : MdsArgs {
  uint32_t partition = 0;
  bool confirmed = false;
};
struct FsCreateArgs : MdsArgs {
  admin::CreateFsOptions options;
  std::string compress = "none", passphrase_file, rsa_key_file;
  bool no_wait = false, keep_keys = false;
};
struct FsUpdateArgs : MdsArgs {
  admin::UpdateFsOptions options;
};
struct FsDeleteArgs : MdsArgs {
  admin::DeleteFsOptions options;
  bool confirmed = false;
};

std::string CompressionOf(const proto::FsInfo& fs) {
  return fs.codes().compression().empty() ? "none" : fs.codes().compression();
}

std::string CapacityText(const proto::FsInfo& fs) {
  return fs.capacity() == 0 ? "unlimited" : config::FormatSize(fs.capacity());
}

Json FsToJson(const proto::FsInfo& fs) {
  Json json{{"id", fs.fs_id()},
            {"name", fs.fs_name()},
            {"uuid", fs.uuid()},
            {"state", admin::FsStateName(fs)},
            {"data", fs::DataStoreText(fs)},
            {"capacity", fs.capacity()},
            {"inodes", fs.inodes()},
            {"trash_seconds", fs.trash_s()},
            {"block_size", fs.block_size()},
            {"chunk_size", fs.chunk_size()},
            {"token", fs.require_token()},
            {"token_unconfirmed", fs.require_token_pending()},
            {"fork", fs.has_fork()},
            {"compress", CompressionOf(fs)},
            {"encrypted", !fs.codes().encrypted_with().empty()}};
  if (!fs.codes().encrypted_with().empty()) json["encrypted_with"] = fs.codes().encrypted_with();
  if (fs.has_s3()) {
    json["s3"] = {{"endpoint", fs.s3().endpoint()},
                  {"region", fs.s3().region()},
                  {"style", fs.s3().style()},
                  {"sse", fs.s3().sse()},
                  {"storage_class", fs.s3().storage_class()},
                  {"keys", fs.has_s3_keys()},
                  {"read_keys", fs.has_s3_read_keys()},
                  {"maintenance_keys", fs.has_s3_maintenance_keys()}};
  }
  if (admin::UsesRecoveryKey(fs)) json["recovery_key_confirmed"] = fs.recovery_key().confirmed();
  if (fs.has_volume())
    json["volume"] = {{"size", fs.volume().volume_size()}, {"block_size", fs.volume().block_size()}};
  if (fs.has_replica()) json["replica"] = fs::ReplicaUrl(fs.replica());
  json["waiting_caches"] = Json::array();
  for (const auto& c : fs.writeback_cache())
    json["waiting_caches"].push_back({{"id", c.id()}, {"host", c.host()}, {"dir", c.dir()}});
  json["mounts"] = Json::array();
  for (const auto& m : fs.mountpoints())
    json["mounts"].push_back({{"host", m.host()}, {"dir", m.mount_dir()}, {"session", m.session_id()}});
  return json;
}

Json MaintenanceToJson(const proto::MaintenanceStatus& status, const Result<admin::Backlog>& backlog) {
  Json json{{"by", status.worker().empty() ? "mounts" : "server"}};
  if (!status.worker().empty()) {
    json["worker"] = status.worker();
    json["fragmented_chunks"] = status.fragmented_chunks();
  }
  if (!status.obstacle().empty()) json["obstacle"] = status.obstacle();
  if (backlog) json["freed_objects"] = backlog->freed_objects;
  return json;
}

void AddMaintenanceRows(const proto::MaintenanceStatus& status, const Result<admin::Backlog>& backlog,
                        Table* table) {
  const bool by_server = !status.worker().empty();
  const std::string why = status.obstacle().empty() ? "" : " (" + ToPrintable(status.obstacle()) + ")";
  table->AddRow("maintenance", by_server ? ToPrintable(status.worker()) : "mounts" + why);
  if (!backlog) return table->AddRow("waiting", "unknown: " + backlog.error().message());
  std::string waiting = fmt::format("{}{} to delete", backlog->truncated ? "at least " : "",
                                    CountOf(backlog->freed_objects, "object"));
  if (by_server) waiting += fmt::format(", {} to compact", CountOf(status.fragmented_chunks(), "chunk"));
  table->AddRow("waiting", waiting);
}

// Prints the state of maintenance only if `backlog` is not null.
void PrintFs(const proto::FsInfo& fs, bool json, const Result<admin::Backlog>* backlog = nullptr) {
  if (json) {
    Json all = FsToJson(fs);
    if (backlog != nullptr) all["maintenance"] = MaintenanceToJson(fs.maintenance(), *backlog);
    return PrintJson(all);
  }
  Table table = Table::Properties();
  table.AddRow("name", fs.fs_name());
  table.AddRow("id", fs.fs_id());
  table.AddRow("uuid", fs.uuid());
  table.AddRow("state", admin::FsStateName(fs));
  if (fs.has_fork()) table.AddRow("fork", "yes; see 'curvefs fork list " + fs.fs_name() + "'");
  table.AddRow("data", fs::DataStoreText(fs));
  if (fs.has_volume()) table.AddRow("volume size", config::FormatSize(fs.volume().volume_size()));
  if (fs.has_s3())
    table.AddRow("endpoint",
                 fs.s3().endpoint() + (fs.s3().region().empty() ? "" : " (" + fs.s3().region() + ")"));
  if (!fs.s3().sse().empty()) table.AddRow("S3 SSE", fs.s3().sse());
  if (!fs.s3().storage_class().empty()) table.AddRow("S3 class", fs.s3().storage_class());
  if (fs.has_s3_keys()) table.AddRow("S3 keys", "distributed to read-write mounts");
  if (fs.has_s3_read_keys()) table.AddRow("S3 keys", "distributed to mounts with a read-only token");
  if (fs.has_s3_maintenance_keys()) table.AddRow("S3 keys", "distributed to the maintenance service");
  if (fs.has_replica()) table.AddRow("replica", fs::ReplicaUrl(fs.replica()));
  table.AddRow("capacity", CapacityText(fs));
  table.AddRow("inodes", fs.inodes() == 0 ? "unlimited" : std::to_string(fs.inodes()));
  table.AddRow("trash",
               fs.trash_s() == 0 ? "off" : config::FormatExactDuration(std::chrono::seconds(fs.trash_s())));
  table.AddRow("block size", config::FormatSize(fs.block_size()));
  table.AddRow("chunk size", config::FormatSize(fs.chunk_size()));
  table.AddRow("compression", CompressionOf(fs));
  if (!fs.codes().encrypted_with().empty()) table.AddRow("encryption", fs.codes().encrypted_with());
  if (fs.require_token())
    table.AddRow("token",
                 fs.require_token_pending() ? "required (not confirmed by all metaservers)" : "required");
  if (admin::UsesRecoveryKey(fs))
    table.AddRow("recovery", fs.recovery_key().confirmed()
                                 ? "key confirmed"
                                 : "key not confirmed; see 'curvefs help fs recovery-key'");
  if (backlog != nullptr) AddMaintenanceRows(fs.maintenance(), *backlog, &table);
  table.AddRow("mounts", fs.mountpoints_size());
  for (const auto& m : fs.mountpoints())
    table.AddRow("", fmt::format("{} (session {})", fs::DescribeMount(m), m.session_id()));
  for (const auto& c : fs.writeback_cache()) {
    table.AddRow("write-back", fmt::format("pending uploads in {}:{} (cache {})", ToPrintable(c.host()),
                                           ToPrintable(c.dir()), ToPrintable(c.id())));
  }
  table.Print();
}

Status RunFsCreate(admin::Cluster& cluster, const FsCreateArgs& args) {
  admin::CreateFsOptions options = args.options;
  options.wait = !args.no_wait;
  if (auto& data = options.store.data;
      data && data->starts_with(fs::kDirectoryData) && *data != fs::kDirectoryData)
    data = fmt::format("{}{}", fs::kDirectoryData, fs::AbsolutePath(data->substr(fs::kDirectoryData.size())));
  options.store.data = options.store.data.transform(fs::AbsoluteStoreUrl);
  ASSIGN_OR_RETURN(options.codecs.compress, store::ParseCompression(args.compress));
  ASSIGN_OR_RETURN(options.codecs.secret,
                   fs::ReadSecret(Disk::Posix(), args.passphrase_file, args.rsa_key_file,
                                  std::getenv(fs::kPassphraseVariable)));
  ASSIGN_OR_RETURN(const proto::FsInfo fs, admin::CreateFs(cluster, args.fs, options));
  if (const auto topology = admin::ListTopology(cluster); topology && !admin::ReplicatesMetadata(*topology))
    LogWarning("the metadata is not replicated until metaservers run in three zones", {{"fs", fs.fs_name()}});
  const std::string token_step =
      fs.require_token()
          ? fmt::format("create a token with: curvefs fs token create {0} --out {0}.token\n", fs.fs_name())
          : "";
  Json json = FsToJson(fs);
  if (admin::UsesRecoveryKey(fs))
    json["recovery_key"] = AnnounceRecoveryKey(cluster, fs.fs_name(), /*quiet=*/args.json);
  std::string next = OfferMount(cluster, fs, !args.keep_keys, options.store.s3_ca, &json);
  if (next.empty()) {
    next = fmt::format("{}mount it with: curvefs mount mds://{}/{} MNT{}", token_step, args.cluster.mds,
                       fs.fs_name(),
                       fs.require_token() ? fmt::format(" --token-file {}.token", fs.fs_name()) : "");
  }
  PrintResult(args.json, json,
              fmt::format("file system '{}' is {}, with its data in {}\n{}", fs.fs_name(),
                          fs.state() == proto::FS_NEW ? "being created" : admin::FsStateName(fs),
                          fs::DataStoreText(fs), next));
  return {};
}

Status RunFsList(admin::Cluster& cluster, const MdsArgs& args) {
  ASSIGN_OR_RETURN(const auto all, admin::ListFileSystems(cluster));
  Json json = Json::array();
  Table table({{"ID", Table::kRight},
               {"NAME"},
               {"STATE"},
               {"MOUNTS", Table::kRight},
               {"CAPACITY", Table::kRight},
               {"DATA"}});
  for (const auto& fs : all.fs()) {
    json.push_back(FsToJson(fs));
    table.AddRow(fs.fs_id(), fs.fs_name(), admin::FsStateName(fs), fs.mount_num(), CapacityText(fs),
                 fs::DataStoreText(fs));
  }
  args.json ? PrintJson(json) : table.Print();
  return {};
}

Status RunFsInfo(admin::Cluster& cluster, const MdsArgs& args) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), args.fs));
  const auto backlog = admin::BacklogReader(cluster).Read(fs.fs_id());
  PrintFs(fs, args.json, fs.state() == proto::FS_INITED ? &backlog : nullptr);
  return {};
}

Status RunFsUpdate(admin::Cluster& cluster, const FsUpdateArgs& args) {
  admin::UpdateFsOptions options = args.options;
  options.store.data = options.store.data.transform(fs::AbsoluteStoreUrl);
  ASSIGN_OR_RETURN(const proto::FsInfo fs, admin::UpdateFs(cluster, args.fs, options));
  PrintFs(fs, args.json);
  return {};
}

Status RunFsDelete(admin::Cluster& cluster, const FsDeleteArgs& args) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, admin::FindFsToDelete(cluster, args.fs));
  const std::string store = fs::DataStoreText(fs);
  if (!args.confirmed) {
    return {Code::kInvalid,
            fmt::format("this permanently deletes file system '{}' (uuid {}, data in {}) and all "
                        "its files; add --yes to confirm",
                        args.fs, fs.uuid(), store)};
  }
  std::optional<ProgressLine> progress(std::in_place, "deleting");
  admin::DeleteFsOptions options = args.options;
  options.progress = [&](uint64_t count) { progress->ShowCount(count, 0, "objects deleted"); };
  ASSIGN_OR_RETURN(const admin::DeleteFsReport report, admin::DeleteFs(cluster, fs, options));
  progress.reset();
  Json json{{"deleted", fs.fs_name()}, {"uuid", fs.uuid()}, {"data", store}};
  std::string text = fmt::format("deleted file system '{}'", fs.fs_name());
  if (fs.has_fork()) {
    text += "; the data that it has added is deleted in the background";
  } else if (options.delete_data) {
    json["objects_deleted"] = report.objects_deleted;
    text += fs.has_volume() ? fmt::format(" and its data on {}", store)
                            : fmt::format(" and {} in {}", CountOf(report.objects_deleted, "object"), store);
    if (report.foreign_files > 0)
      text += fmt::format("\nleft {} in place", CountOf(report.foreign_files, "unrelated file"));
  } else {
    text += fmt::format(
        "; its data remains in {}\nremove that only if no other file system uses it: a restored copy shares "
        "it with its original",
        store);
  }
  PrintResult(args.json, json, text);
  return {};
}

Status RunPartitionList(admin::Cluster& cluster, const MdsArgs& args) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), args.fs));
  ASSIGN_OR_RETURN(const auto all, admin::ListPartitions(cluster, fs.fs_id()));
  Json json = Json::array();
  for (const auto& p : all.partition()) {
    const char* state = p.state() == proto::PARTITION_READ_WRITE  ? "read-write"
                        : p.state() == proto::PARTITION_READ_ONLY ? "read-only"
                                                                  : "deleting";
    json.push_back({{"partition", p.partition_id()},
                    {"copyset", p.copyset_id()},
                    {"first_inode", p.start()},
                    {"last_inode", p.end()},
                    {"state", state}});
  }
  PrintRows(args.json, json,
            {{"PARTITION", "partition"},
             {"COPYSET", "copyset"},
             {"STATE", "state"},
             {"FIRST INODE", "first_inode"},
             {"LAST INODE", "last_inode"}});
  return {};
}

Status RunPartitionAbandon(admin::Cluster& cluster, const AbandonArgs& args) {
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), args.fs));
  if (!args.confirmed) {
    return {Code::kInvalid,
            fmt::format("this permanently gives up all files in partition {} of '{}' and in the other "
                        "partitions of its copyset; add --yes to confirm",
                        args.partition, args.fs)};
  }
  RETURN_IF_ERROR(admin::AbandonPartition(cluster, fs, args.partition));
  const std::string source = fmt::format("mds://{}/{}", cluster.options().mds, args.fs);
  tools::ClusterAccess access{.tls = cluster.options().tls, .cluster = cluster.options().name};
  ASSIGN_OR_RETURN(access.token, cluster.AccessToken());
  const auto report = tools::RunClusterFsck(source, access, {.repair = true});
  if (!report) {
    return {report.error().code(),
            fmt::format("the partition is abandoned, but the repair failed: {}; run 'curvefs "
                        "fsck --repair {}' before mounting",
                        report.error().message(), source)};
  }
  const auto count = [&](const char* kind) {
    return report->counts.contains(kind) ? report->counts.at(kind) : 0;
  };
  PrintResult(args.json,
              Json{{"abandoned", args.partition},
                   {"removed_entries", count("entry-inode")},
                   {"lost_and_found", count("unreachable")},
                   {"errors_left", report->errors_left}},
              fmt::format("abandoned partition {}: removed {} to it, and moved {} to /lost+found\n"
                          "'curvefs gc --delete' deletes the objects of the lost files",
                          args.partition, CountOf(count("entry-inode"), "reference"),
                          CountOf(count("unreachable"), "inode")));
  return {};
}

void AddLimitOptions(Command& command, admin::FsLimits* limits) {
  const config::ValueSink trash([limits](const std::string& text) -> Status {
    if (text.empty()) return {};
    ASSIGN_OR_RETURN(const Duration time, config::ParseDuration(text));
    const auto seconds = std::chrono::duration_cast<std::chrono::seconds>(time);
    if (seconds != time || static_cast<uint64_t>(seconds.count()) > kMaxTrashSeconds)
      return {Code::kInvalid, "the time must be in whole seconds, and at most 3650d"};
    limits->trash_seconds = static_cast<uint64_t>(seconds.count());
    return {};
  });
  command.AddOption("--capacity", "SIZE", config::ValueSink::Size(&limits->capacity_bytes),
                    "Limit on the total length of all files, such as 10G; 0 means no limit.");
  command.AddOption("--inodes", "N", &limits->inodes,
                    "Limit on the number of files and directories; 0 means no limit.");
  command.AddOption("--trash", "TIME", trash,
                    "How long deleted files stay in /.trash, such as 7d; 0 disables the trash.");
}

void AddFsCreateCommand(Command& parent) {
  auto args = std::make_shared<FsCreateArgs>();
  admin::CreateFsOptions& options = args->options;
  Command& command = parent.AddCommand("create", "Create a file system and wait until it can be mounted");
  command.SetDescription(
      "S3 credentials are read from the environment or ~/.aws/credentials. A cluster from 'curvefs server "
      "init' "
      "distributes them to its clients, and the command prints an invitation. For other clusters, see "
      "'curvefs help fs "
      "keys'. If the command is interrupted, repeat it.");
  command.AddPositional("NAME", &args->fs, "Name of the file system: letters, digits, '-', '_' and '.'.")
      .Required();
  command.AddOption(
      "--data", "URL", &options.store.data,
      "Location of the data store, which must be unused: s3://BUCKET/PREFIX (or gs:// or az://), dir:PATH "
      "for a shared "
      "directory, volume:PATH for a shared block device or image file, or nbd://HOST:PORT/EXPORT. "
      "Required.");
  AddLimitOptions(command, &options.limits);
  command.AddOption("--partitions", "N", &options.partitions,
                    "Initial number of metadata partitions; the default is one. The MDS adds more when the "
                    "file system grows or gets busy.");
  command.AddFlag("--require-token", &options.require_token,
                  "Require a token for every mount from the start. See 'curvefs help fs token'.");
  command.AddFlag(
      "--no-wait", &args->no_wait,
      "Return as soon as the MDS has recorded the file system, without waiting for its copysets.");
  command.BeginSection("Data format (fixed at creation)");
  command.AddOption("--compress", "CODEC", &args->compress, "Compression of the objects.")
      .OneOf({"none", "lz4", "zstd"});
  command.AddOption("--encrypt-passphrase-file", "FILE", &args->passphrase_file,
                    "Encrypt the objects with the passphrase in this file. Every mount needs the passphrase. "
                    "Alternatively, set CURVEFS_PASSPHRASE.");
  command.AddOption(
      "--encrypt-rsa-key", "FILE", &args->rsa_key_file,
      "Encrypt with an RSA key (PEM) instead of a passphrase. The public key is enough here; every "
      "mount needs the private key.");
  command.AddOption("--block-size", "SIZE", config::ValueSink::Size(&options.block_size),
                    "Maximum size of an object: a power of two from 256KiB to 4MiB. Default: 4MiB.");
  command.AddOption(
      "--chunk-size", "SIZE", config::ValueSink::Size(&options.chunk_size),
      "Size of the file ranges that are indexed and compacted as a unit: a power of two from 1 to "
      "256 blocks, and at most 256MiB. Default: 64MiB.");
  AddS3Options(command, &options.store, /*creating=*/true);
  AddKeepKeysFlag(command, &args->keep_keys);
  SetMdsAction(command, args, &RunFsCreate);
  command.AddExample(
      "curvefs fs create home --mds 10.0.0.1:8300,10.0.0.2:8300 --data s3://bucket/home "
      "--s3-endpoint https://s3.example.org --capacity 1T");
  command.AddExample("curvefs fs create fast --mds 10.0.0.1:8300 --data volume:/dev/mapper/lun0");
  command.AddExample(
      "curvefs fs create scratch --mds 10.0.0.1:8300 --data dir:/shared/scratch --compress lz4 "
      "--encrypt-passphrase-file /etc/curvefs/scratch.pass");
}

void AddFsUpdateCommand(Command& parent) {
  auto args = std::make_shared<FsUpdateArgs>();
  admin::UpdateFsOptions& options = args->options;
  Command& command =
      parent.AddCommand("update", "Change the limits, partitions or data store settings of a file system");
  command.SetDescription(
      "The file system can remain mounted. Mounts pick up new settings within ten seconds, and new "
      "partitions within a minute.");
  AddFsNameArgument(command, &args->fs);
  AddLimitOptions(command, &options.limits);
  command.AddOption(
      "--partitions", "N", &options.partitions,
      "Increase the number of metadata partitions for new directories to N. This cannot be undone.");
  command.BeginSection("Volume");
  command.AddFlag(
      "--grow", &options.grow,
      "Use the whole device after it has been enlarged. Every client must already see its new size.");
  command.AddOption("--data", "URL", &options.store.data,
                    "With --grow, the location of the volume on this machine, if it differs.");
  command.BeginSection("After losing a client");
  command
      .AddOption("--lost-cache", "ID", &options.lost_caches,
                 "Give up a write-back cache that 'curvefs fs info' lists. Its pending uploads are lost, and "
                 "readers stop waiting for them. Can be repeated.")
      .Repeated();
  command
      .AddOption("--lost-mount", "HOST:DIR", &options.lost_mounts,
                 "Remove the record of a mount that a third-party client left behind. The records of curvefs "
                 "mounts expire automatically. Can be repeated.")
      .Repeated();
  AddS3Options(command, &options.store, /*creating=*/false);
  AddTokenFileOption(command, &args->cluster.token_file);
  SetMdsAction(command, args, &RunFsUpdate);
  command.AddExample("curvefs fs update home --capacity 2T --trash 7d --mds 10.0.0.1:8300");
  command.AddExample("curvefs fs update fast --grow --mds 10.0.0.1:8300");
  command.AddExample("curvefs fs update home --s3-endpoint https://s3.new.example.org --mds 10.0.0.1:8300");
}

void AddFsDeleteCommand(Command& parent) {
  auto args = std::make_shared<FsDeleteArgs>();
  Command& command = parent.AddCommand("delete", "Delete a file system that is not mounted");
  AddFsNameArgument(command, &args->fs);
  command.AddFlag("--yes", &args->confirmed, "Confirm the deletion. Without it, nothing is deleted.");
  command.AddFlag("--data", &args->options.delete_data,
                  "Also delete the objects. This machine needs access to the data store.");
  AddS3CaOption(command, &args->options.s3_ca);
  SetMdsAction(command, args, &RunFsDelete);
  command.AddExample("curvefs fs delete scratch --yes --data --mds 10.0.0.1:8300");
}

}  // namespace

void AddFsCommand(Command& parent) {
  Command& group = parent.AddCommand("fs", "Create, list, update and delete the file systems of a cluster");
  group.AddExample("curvefs fs create home --mds 10.0.0.1:8300,10.0.0.2:8300 --data dir:/shared/home");
  group.AddExample("curvefs mount mds://10.0.0.1:8300,10.0.0.2:8300/home /mnt");
  AddFsCreateCommand(group);

  Command& list = group.AddCommand("list", "List the file systems, including those being created or deleted");
  SetMdsAction(list, std::make_shared<MdsArgs>(), &RunFsList);
  list.AddExample("curvefs fs list --mds 10.0.0.1:8300");

  auto info_args = std::make_shared<MdsArgs>();
  Command& info = group.AddCommand("info", "Show the settings, mounts and maintenance of a file system");
  AddFsNameArgument(info, &info_args->fs);
  SetMdsAction(info, info_args, &RunFsInfo);
  info.AddExample("curvefs fs info home --mds 10.0.0.1:8300");

  AddFsUpdateCommand(group);
  AddFsDeleteCommand(group);
  AddShareCommand(group);
  AddInviteCommand(group);
  AddTokenCommand(group);
  AddPassphraseCommand(group);
  AddKeysCommand(group);
  AddRecoveryKeyCommand(group);
}

void AddPartitionCommand(Command& parent) {
  constexpr char kExample[] = "curvefs partition list home --mds 10.0.0.1:8300";
  Command& group =
      parent.AddCommand("partition", "List the metadata partitions of a file system, or give up a lost one");
  group.AddExample(kExample);
  auto args = std::make_shared<MdsArgs>();
  Command& list = group.AddCommand("list", "List the partitions with their inode ranges and copysets");
  AddFsNameArgument(list, &args->fs);
  SetMdsAction(list, args, &RunPartitionList);
  list.AddExample(kExample);

  auto lost = std::make_shared<AbandonArgs>();
  Command& abandon = group.AddCommand("abandon", "Give up a partition whose replicas are all lost");
  abandon.SetDescription(
      "Replaces the partition's copyset by an empty one and repairs the file system, which must be unmounted "
      "everywhere. Files and directories that only the lost partition referred to move to /lost+found. A "
      "replica "
      "that reappears later is destroyed.");
  AddFsNameArgument(abandon, &lost->fs);
  abandon.AddPositional("PARTITION", &lost->partition, "The id of the partition.").Required();
  abandon.AddFlag("--yes", &lost->confirmed, "Confirm that the partition's files are to be given up.");
  AddTokenFileOption(abandon, &lost->cluster.token_file);
  SetMdsAction(abandon, lost, &RunPartitionAbandon);
  abandon.AddExample("curvefs partition abandon home 2 --yes --mds 10.0.0.1:8300");
}

}  // namespace curvefs::cli
