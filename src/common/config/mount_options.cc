#include <sys/mount.h>

#include <algorithm>
#include <array>

#include "common/base/format.h"
#include "common/config/config.h"
#include "common/config/option_table.h"
#include "common/config/values.h"

namespace curvefs::config {
namespace {

std::vector<row::Group> MountGroups() {
  using namespace row;
  using C = MountConfig;
  return {
      {"General",
       {
           Basic(
               Switch("read-only", &C::read_only,
                      "Mount read-only. The directory of a standalone file system is not modified either.")),
           Basic(
               Text("subdir", &C::subdir, "PATH",
                    "Mount only this directory of the file system. If the token is for a directory, PATH is "
                    "relative to that one.")),
           Basic(Text(
               "snapshot", &C::snapshot, "NAME",
               "Mount this snapshot instead of the live file system. The mount is read-only, and the kernel "
               "caches everything without a time limit.")),
           Basic(Switch("allow-other", &C::allow_other,
                        "Let other users access the mount. Always on when root mounts. Other users need "
                        "user_allow_other in /etc/fuse.conf to set it.")),
           Switch("allow-idmap", &C::allow_idmap,
                  "Allow ID-mapped bind mounts of this mount, as pods with user namespaces need. Requires "
                  "Linux 6.12, and excludes squashing. Processes in other user namespaces then cannot run "
                  "commands on the mount."),
           Switch("root-squash", &C::root_squash,
                  "Treat root as the anonymous user, as NFS does. A token can require this. The kernel then "
                  "caches no dentries and forwards each write immediately."),
           Switch("all-squash", &C::all_squash, "Like --root-squash, but for all users."),
           Count("anon-uid", &C::anon_uid, 1, UINT32_MAX - 1, "The user that squashed users become."),
           Count("anon-gid", &C::anon_gid, 1, UINT32_MAX - 1, "The group that squashed groups become."),
           Choice("atime", &C::atime, "relatime|noatime|strict",
                  "When a read updates the access time: only if it is older than the last change or older "
                  "than a day (relatime), never (noatime), or always (strict)."),
           Basic(
               Text("data", &C::data, "URL",
                    "Location of the data store. A new standalone file system takes an unused "
                    "s3://BUCKET/PREFIX (or gs:// or az://), volume:PATH or nbd://HOST:PORT/EXPORT (default: "
                    "DIR/objects) and "
                    "remembers it. Any mount can give the path that a shared data directory (dir:PATH) or a "
                    "volume has on this machine. S3 credentials come from the "
                    "environment or ~/.aws/credentials.")),
       }},
      {"Monitoring",
       {
           Text("metrics", &C::metrics, "HOST:PORT", "Serve Prometheus metrics at http://HOST:PORT/metrics."),
       }},
      {"Durability",
       {
           Time("commit-interval", &C::commit_interval, 10, 60'000,
                "Maximum time until a change is durable without fsync, once the kernel has sent it to the "
                "mount."),
           Switch("sync-close", &C::sync_close, "Make close as durable as fsync."),
           Switch(
               "sync-metadata", &C::sync_metadata,
               "Make every namespace and attribute operation durable before it returns, like '-o dirsync'. "
               "By default, a killed mount can lose its most recent unsynced operations. A cluster mount "
               "with this option uses no delegations. See docs/semantics.md."),
       }},
      {"Cache",
       {
           Basic(Text("cache-dir", &C::cache_dir, "DIR[:DIR...]",
                      "Directories for the disk cache, one per disk. Only one mount at a time can use a "
                      "directory.")),
           Basic(Size("cache-size", &C::cache_size, 16 * kMiB, 1024 * kTiB,
                      "Total size of the disk cache. Requires --cache-dir.")),
           Text("cache-group", &C::cache_group, "NAME",
                "Share the disk caches of all clients of a cluster file system that name this group, so that "
                "they download each object once. Without --cache-dir, the client only reads from the group."),
           Text("cache-listen", &C::cache_listen, "HOST:PORT",
                "Address at which the disk cache is served to its group, or 'none' to only read from the "
                "group. Defaults to any free port, and to the IP address from which the MDS is reached."),
           Size("memory-cache-size", &C::memory_cache_size, 16 * kMiB, kTiB,
                "Memory for file data. Half of it buffers writes, and half caches reads."),
           Size("metadata-cache-size", &C::metadata_cache_size, 16 * kMiB, kTiB,
                "Memory for cached metadata and for buffered metadata updates. A standalone file system "
                "accepts it only with the rocksdb engine, and defaults to 128MiB."),
           Ratio("free-space-ratio", &C::free_space_ratio, 0, 950,
                 "Fraction of each cache disk that the cache leaves free."),
           Basic(Switch("writeback", &C::writeback,
                        "Let fsync return once the data is on the local cache disk, and upload it in the "
                        "background. If the disk fails, data that has not been uploaded is lost. Requires "
                        "--cache-dir.")),
       }},
      {"Standalone file systems",
       {
           Choice("meta-engine", &C::meta_engine, "memory|rocksdb",
                  "Metadata engine of a new file system: memory is fastest and holds all metadata in "
                  "RAM; rocksdb needs a bounded amount of memory. Fixed at creation."),
           Size("capacity", &C::capacity, 0, uint64_t{1} << 60,
                "Limit on the total length of all files in a new file system; 0 means no limit. Change it "
                "later with 'curvefs quota'."),
           Count("inodes", &C::inodes, 0, uint64_t{1} << 40,
                 "Limit on the number of inodes in a new file system; 0 means no limit. Change it later "
                 "with 'curvefs quota'."),
           Time("trash", &C::trash, 0, kMaxTrashSeconds * 1000,
                "How long deleted files stay in the trash before they are purged. "
                "0s disables the trash."),
       }},
      {"Cluster file systems",
       {
           Text("cluster", &C::cluster, "NAME", "Cluster name, if the metaservers were started with one."),
           Time("timeout", &C::timeout, 0, 86'400'000,
                "How long an operation waits for an unreachable cluster before it fails with EIO. With 0s, "
                "it waits until the cluster is back."),
           Switch("direct-io", &C::direct_io,
                  "Bypass the kernel's page cache, as O_DIRECT does but without alignment rules. Use it for "
                  "programs that read files without locking while other mounts change their length. Small "
                  "reads are much slower, and shared mappings require Linux 6.6."),
           Basic(
               Text("token-file", &C::token_file, "FILE",
                    "File with the access token, if the file system requires one. Only you should be able to "
                    "read the file. Alternatively, set CURVEFS_TOKEN to the token.")),
           Text("tls-ca", &C::tls_ca, "FILE",
                "CA certificate (PEM) of a cluster that uses TLS. Requires --tls-cert and --tls-key."),
           Text("tls-cert", &C::tls_cert, "FILE", "Client certificate (PEM) of this mount."),
           Text("tls-key", &C::tls_key, "FILE", "Private key (PEM) for --tls-cert."),
       }},
      {"Compression and encryption",
       {
           Choice("compress", &C::compress, "none|lz4|zstd",
                  "Compression of the objects of a new standalone file system. Fixed at creation. For a "
                  "cluster, use 'curvefs fs create --compress'."),
           Text("encrypt-passphrase-file", &C::encrypt_passphrase_file, "FILE",
                "File with the passphrase that encrypts a new file system or unlocks an encrypted one. "
                "Alternatively, set CURVEFS_PASSPHRASE. Only file data is encrypted; names, symlink targets "
                "and other metadata are not."),
           Text("encrypt-rsa-key", &C::encrypt_rsa_key, "FILE",
                "RSA key (PEM) to use instead of a passphrase. The public key is enough to create a file "
                "system; unlocking it requires the private key."),
       }},
      {"S3",
       {
           Basic(Text(
               "s3-endpoint", &C::s3_endpoint, "URL",
               "S3 server, as https://HOST or http://HOST:PORT. Defaults to AWS_ENDPOINT_URL, or else to "
               "Amazon S3 in --s3-region. It also applies to gs:// and az://. A "
               "standalone file system remembers the last value given.")),
           Text("s3-region", &C::s3_region, "REGION",
                "Region of the bucket. Defaults to AWS_REGION, or else to us-east-1. Remembered like "
                "--s3-endpoint."),
           Choice("s3-style", &C::s3_style, "path|virtual",
                  "Bucket addressing: https://HOST/BUCKET (path) or https://BUCKET.HOST (virtual). "
                  "Remembered like --s3-endpoint."),
           Text("s3-ca", &C::s3_ca, "FILE",
                "CA certificates with which to verify the S3 server. Defaults to the system's. Remembered "
                "like --s3-endpoint."),
           Text("s3-sse", &C::s3_sse, "MODE",
                "Server-side encryption of new objects: s3 (SSE-S3), kms or kms:KEY_ID (SSE-KMS), or default "
                "for the bucket's own setting. A standalone file system remembers it. For a cluster, use "
                "'curvefs fs update'."),
           Text("s3-storage-class", &C::s3_storage_class, "CLASS",
                "Storage class of new objects, such as STANDARD_IA, or default for the bucket's own setting. "
                "A standalone file system remembers it. For a cluster, use 'curvefs fs update'."),
           Choice("s3-payload", &C::s3_payload, "auto|signed|unsigned",
                  "Whether the signature of an upload covers the SHA-256 of its data, or only a CRC-32C, "
                  "which needs less CPU but detects no forgery. auto uses the CRC for large uploads if the "
                  "store verifies it. unsigned always does, and needs HTTPS."),
           Count("s3-uploads", &C::s3_uploads, 1, 1024,
                 "Maximum number of concurrent uploads. With --writeback, up to half as many come from the "
                 "cache disk."),
           Size("s3-upload-limit", &C::s3_upload_limit, 0, kTiB,
                "Total upload bandwidth in bytes per second; 0 means no limit."),
           Size("s3-download-limit", &C::s3_download_limit, 0, kTiB,
                "Total download bandwidth in bytes per second; 0 means no limit."),
           Time("s3-timeout", &C::s3_timeout, 1'000, 3'600'000,
                "How long a failing request is retried before the application gets an error. An attempt "
                "that makes no progress for this long, or for 20s if that is shorter, counts as failed. "
                "Written data is retained and uploaded when the store is reachable again. "
                "It also limits the wait for a data directory, or for a cache disk that has the only copy."),
       }},
      {"Logging",
       {
           Text("log-file", &C::log_file, "FILE",
                "Log destination: a file, 'syslog', or '-' for standard error. Defaults to standard error "
                "with --foreground, to DIR/curvefs.log for a writable standalone mount, and otherwise to "
                "syslog."),
           Choice("log-level", &C::log_level, "debug|info|warn|error", "Lowest severity that is logged."),
       }},
      {kTestSettings,
       {
           Count("threads", &C::threads, 0, 256,
                 "Most threads that serve FUSE requests, unless all are stalled. 0 chooses it from the "
                 "number of CPUs."),
           Size("inline-max", &C::inline_max, 0, kMaxInlineRecord,
                "Store files up to this size in the metadata instead of in objects. 0 disables this. "
                "Encrypted file systems never store data inline."),
           Size("stage-max", &C::stage_max, 0, kStagedInlineMax,
                "An fsync of up to this many bytes writes them to the metadata log and returns; the object "
                "is uploaded a few seconds later. With 0, and on encrypted file systems, fsync always waits "
                "for the upload."),
           Size("checkpoint-journal", &C::checkpoint_journal, kMiB, kTiB,
                "Write a checkpoint of the metadata when the journal reaches this size, or the size of the "
                "metadata if that is larger. A smaller value shortens recovery at the next mount."),
           Time("upload-wait", &C::upload_wait, 0, 86'400'000,
                "How long a read waits for data that a mount with --writeback has not uploaded yet, before "
                "it fails with EIO."),
       }},
  };
}

// An option of mount(8) that sets or clears flags of mount(2).
struct KernelOption {
  std::string_view name;
  uint64_t set, clear;
};
constexpr std::array<KernelOption, 16> kKernelOptions = {{
    {"rw", 0, MS_RDONLY},
    {"dev", 0, MS_NODEV},
    {"nodev", MS_NODEV, 0},
    {"suid", 0, MS_NOSUID},
    {"nosuid", MS_NOSUID, 0},
    {"exec", 0, MS_NOEXEC},
    {"noexec", MS_NOEXEC, 0},
    {"symfollow", 0, kMountNoSymfollow},
    {"nosymfollow", kMountNoSymfollow, 0},
    {"diratime", 0, MS_NODIRATIME},
    {"nodiratime", MS_NODIRATIME, 0},
    {"sync", MS_SYNCHRONOUS, 0},
    {"async", 0, MS_SYNCHRONOUS},
    {"dirsync", MS_DIRSYNC, 0},
    {"silent", MS_SILENT, 0},
    {"loud", 0, MS_SILENT},
}};

// An option of mount(8) that is shorthand for one of ours.
struct OptionAlias {
  std::string_view name, option, value;
};
constexpr std::array<OptionAlias, 6> kOptionAliases = {{
    {"ro", "read-only", "true"},
    {"rw", "read-only", "false"},
    {"atime", "atime", "relatime"},
    {"noatime", "atime", "noatime"},
    {"relatime", "atime", "relatime"},
    {"strictatime", "atime", "strict"},
}};

// Options that mount(8) or systemd handles, or that request behavior that is always on.
constexpr std::array<std::string_view, 15> kIgnoredOptions = {
    "defaults", "auto",       "noauto",    "user",    "nouser",        "users",
    "owner",    "group",      "nofail",    "_netdev", "nostrictatime", "default_permissions",
    "acl",      "user_xattr", "norelatime"};

// Generic options that change nothing here. A mount decides itself when it stores times and versions, and
// Linux has dropped mandatory locks.
constexpr std::array<std::string_view, 6> kIneffectiveOptions = {"lazytime",   "nolazytime", "iversion",
                                                                 "noiversion", "mand",       "nomand"};
constexpr std::array<std::string_view, 4> kIgnoredPrefixes = {"x-", "X-", "comment=", "user="};

bool IsIgnoredOption(std::string_view item) {
  return std::ranges::count(kIgnoredOptions, item) > 0 || std::ranges::count(kIneffectiveOptions, item) > 0 ||
         std::ranges::any_of(kIgnoredPrefixes,
                             [&](std::string_view prefix) { return item.starts_with(prefix); });
}

Status ApplyMountOption(MountConfig* config, std::string_view item) {
  bool known = false;
  for (const KernelOption& o : kKernelOptions) {
    if (item != o.name) continue;
    config->kernel_flags = (config->kernel_flags | o.set) & ~o.clear;
    config->cleared_kernel_flags = (config->cleared_kernel_flags | o.clear) & ~o.set;
    known = true;
  }
  for (const OptionAlias& alias : kOptionAliases) {
    if (item != alias.name) continue;
    RETURN_IF_ERROR(SetOption(config, *FindMountOption(alias.option), alias.value));
    known = true;
  }
  if (known || IsIgnoredOption(item)) return {};
  const size_t equals = item.find('=');
  const std::string_view name = item.substr(0, equals);
  const Option* option = FindMountOption(name);
  if (option == nullptr) {
    const std::string suggestion = SuggestOption(MountOptionTable(), name);
    return {Code::kInvalid,
            fmt::format("unknown mount option '{}'{}", item,
                        suggestion.empty() ? "; see 'curvefs mount --help-all'" : suggestion)};
  }
  if (equals != item.npos) return SetOption(config, *option, item.substr(equals + 1));
  if (option->kind == OptionKind::kSwitch) return SetOption(config, *option, "true");
  return {Code::kInvalid, fmt::format("mount option '{0}' needs a value: {0}={1}", item, option->value_name)};
}

}  // namespace

std::span<const Option> MountOptionTable() {
  static const std::vector<Option> table = row::Table(MountConfig(), MountGroups());
  return table;
}

const Option* FindMountOption(std::string_view name) {
  return FindOption(MountOptionTable(), name);
}

bool IsKnownMountOption(std::string_view item) {
  return std::ranges::count(kKernelOptions, item, &KernelOption::name) > 0 ||
         std::ranges::count(kOptionAliases, item, &OptionAlias::name) > 0 || IsIgnoredOption(item) ||
         FindMountOption(item.substr(0, item.find('='))) != nullptr;
}

Status ApplyMountOptions(MountConfig* config, std::string_view list) {
  for (const std::string& item : SplitList(list)) {
    if (!item.empty()) RETURN_IF_ERROR(ApplyMountOption(config, item));
  }
  return {};
}

Result<MountConfig> MakeMountConfig(const GetEnv& getenv, const std::vector<std::string>& option_lists,
                                    const OptionValues& flags) {
  MountConfig config;
  RETURN_IF_ERROR(ApplyEnvironment(&config, MountOptionTable(), getenv));
  for (const std::string& list : option_lists) {
    if (Status s = ApplyMountOptions(&config, list); !s.ok()) return Fail(s.code(), "-o: " + s.message());
  }
  RETURN_IF_ERROR(ApplyFlags(&config, MountOptionTable(), flags));
  if (config.atime == "noatime") config.kernel_flags |= MS_NOATIME;
  if (config.read_only) config.kernel_flags |= MS_RDONLY;
  return config;
}

std::string ConfigText(const MountConfig& config) {
  std::string text;
  for (const Option& option : MountOptionTable()) {
    if (option.hidden() && !config.is_given(option.name)) continue;
    const bool unquoted = option.kind == OptionKind::kSwitch || option.kind == OptionKind::kCount ||
                          option.kind == OptionKind::kRatio;
    text += fmt::format("mount.{0} = {1}{2}{1}\n", option.name, unquoted ? "" : "\"",
                        FormatValue(config, option));
  }
  return text;
}

std::string StandardMountOptionsMarkdown() {
  std::string kernel, aliases, ignored;
  for (const KernelOption& option : kKernelOptions) kernel += fmt::format(" `{}`", option.name);
  for (const OptionAlias& alias : kOptionAliases)
    aliases +=
        fmt::format("{} `{}` is `{}={}`", aliases.empty() ? "" : ",", alias.name, alias.option, alias.value);
  for (const std::string_view name : kIgnoredOptions) ignored += fmt::format(" `{}`", name);
  for (const std::string_view prefix : kIgnoredPrefixes) ignored += fmt::format(" `{}*`", prefix);
  return fmt::format(
      "\n### Standard options of mount(8) and fstab(5)\n\n"
      "- Passed to the kernel:{}. Cluster and snapshot mounts default to `nosuid` and `nodev`. `nosymfollow` "
      "needs Linux 5.10.\n"
      "- Shorthand for the options above:{}.\n"
      "- Accepted because they concern mounting at boot, are handled by mount(8) or are always on:{}.\n"
      "- Accepted without effect: `{}`.\n"
      "- `remount` changes `ro`, `rw`, `[no]suid`, `[no]dev`, `[no]exec` and `[no]symfollow` on a running "
      "mount.\n"
      "- Any other option is an error. With `mount -s`, it is ignored with a warning.\n",
      kernel, aliases, ignored, fmt::join(kIneffectiveOptions, "` `"));
}

}  // namespace curvefs::config
