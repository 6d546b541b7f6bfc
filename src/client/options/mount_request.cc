#include "client/options/mount_request.h"

#include <absl/strings/str_split.h>
#include <sys/mount.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <cstdlib>
#include <filesystem>
#include <random>

#include "client/assembly/cluster_data.h"
#include "client/commands/control_commands.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/meta/mds/invitation.h"
#include "client/options/mount_environment.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/private_path.h"
#include "common/base/timed_calls.h"
#include "common/base/uuid.h"
#include "meta/proto/client_id.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::setup {
namespace {

constexpr uint64_t kStandaloneMetadataCacheBytes = 128 << 20;

bool IsBelow(const std::string& path, const std::string& top) {
  return path.starts_with(top) && (path.size() == top.size() || path[top.size()] == '/' || top == "/");
}

// Returns the closest ancestor of `dir` that is the directory of a standalone file system, or an empty
// string.
std::string EnclosingFileSystem(const std::string& dir) {
  std::error_code ignored;
  std::filesystem::path at = std::filesystem::absolute(dir, ignored).lexically_normal();
  while (at.has_relative_path()) {
    at = at.parent_path();
    if (std::filesystem::exists(at / "curvefs.toml", ignored)) return at.string();
  }
  return {};
}

// Whether the mount has --sync-metadata, or the option sync or dirsync.
bool IsSynchronous(const config::MountConfig& c) {
  return c.sync_metadata || (c.kernel_flags & (MS_SYNCHRONOUS | MS_DIRSYNC)) != 0;
}

Status CheckCacheDirs(const MountRequest& r) {
  const std::vector<std::string> dirs = CacheDirs(r.config);
  if (dirs.empty() && r.config.writeback)
    return {Code::kInvalid, "--writeback needs a disk cache; give --cache-dir as well"};
  if (r.is_cluster() && r.config.writeback && dirs.size() > proto::kMaxCacheDirs) {
    return {Code::kInvalid,
            fmt::format(
                "--cache-dir names {} directories, but a cluster mount with --writeback can use at most {}",
                dirs.size(), proto::kMaxCacheDirs)};
  }
  for (const std::string& dir : dirs) {
    if (std::ranges::count(dirs, dir) > 1)
      return {Code::kInvalid, fmt::format("--cache-dir names {} twice", dir)};
    if (!r.dir.empty() && IsBelow(dir, r.dir))
      return {Code::kInvalid,
              fmt::format("the cache directory {} is inside DIR; choose a path outside it", dir)};
    RETURN_IF_ERROR(fs::CheckOutsideMount("the cache directory", dir, r.mount_point));
    // The cache uses only the subdirectory that is named after the file system's UUID.
    const std::filesystem::path below = std::filesystem::path(r.mount_point).lexically_relative(dir);
    if (!below.empty() && UuidBytes(below.begin()->string())) {
      RETURN_IF_ERROR(fs::CheckDisjointFromMount("the cache directory", dir, r.mount_point));
    }
  }
  return {};
}

Status CheckDir(const MountRequest& r) {
  if (r.dir.empty())
    return {Code::kInvalid, "DIR is empty; name the directory that holds, or will hold, the file system"};
  if (std::string outer = EnclosingFileSystem(r.dir); !outer.empty()) {
    return {Code::kInvalid, fmt::format("DIR ({}) is inside {}, which holds another CurveFS file system; "
                                        "choose a directory outside it",
                                        r.dir, outer)};
  }
  if (!r.mount_point.empty() && (IsBelow(r.dir, r.mount_point) || IsBelow(r.mount_point, r.dir))) {
    return {Code::kInvalid,
            fmt::format("DIR ({}) and the mount point ({}) overlap, so the mount would hide its "
                        "own files; choose paths that do not contain each other",
                        r.dir, r.mount_point)};
  }
  RETURN_IF_ERROR(fs::CheckDisjointFromMount("DIR", r.dir, r.mount_point));
  return CheckCacheDirs(r);
}

Status RejectOptions(const MountRequest& r, std::span<const std::string_view> options,
                     std::string_view scope) {
  for (const std::string_view option : options) {
    if (r.config.is_given(option))
      return {Code::kInvalid, fmt::format("--{} applies only to {}", option, scope)};
  }
  return {};
}

bool LogsToFile(const config::MountConfig& c) {
  return !c.log_file.empty() && c.log_file != "-" && c.log_file != "syslog";
}

// Paths that come from the file system's own settings are checked when its store is opened.
Status CheckFilesOutsideMount(const MountRequest& r) {
  const config::MountConfig& c = r.config;
  const std::pair<std::string_view, std::string> files[] = {
      {"the log file", LogsToFile(c) && !IsDescriptorPath(c.log_file) ? c.log_file : ""},
      {"the data directory",
       c.data.starts_with(fs::kDirectoryData) ? c.data.substr(fs::kDirectoryData.size()) : ""},
      {"the passphrase file", c.encrypt_passphrase_file},
      {"the RSA key", c.encrypt_rsa_key},
      {"the token file", c.token_file},
      {"the TLS CA file", c.tls_ca},
      {"the TLS certificate", c.tls_cert},
      {"the TLS key", c.tls_key},
      {"the S3 CA file", c.s3_ca}};
  for (const auto& [what, path] : files) RETURN_IF_ERROR(fs::CheckOutsideMount(what, path, r.mount_point));
  return {};
}

// See meta/proto/client_id.h.
std::string NewClientId() {
  std::random_device random;
  return proto::MakeClientId(uint64_t{random()} << 32 | random());
}

void IdentifyClient(const MountRequest& r, std::string client_id, fs::FileSystemOptions::Cluster* cluster) {
  cluster->client_id = client_id.empty() ? NewClientId() : std::move(client_id);
  cluster->location = ToPrintable(
      r.mount_point.empty() ? fmt::format("library:{}", program_invocation_short_name) : r.mount_point);
  cluster->session_owner = TruncatePrintable(
      fmt::format("{} {} {} {}", cluster->client_id, fs::HostName(), ::getpid(), cluster->location),
      kMaxSessionOwner);
  cluster->version = CURVEFS_VERSION;
}

// Does not resolve symbolic links, because their targets may be replaced while the file system is mounted.
std::string Absolute(const std::string& path) {
  std::error_code error;
  std::string absolute = std::filesystem::absolute(path, error).string();
  return error ? path : absolute;
}

}  // namespace

std::optional<int> MountRequest::passed_device() const {
  constexpr std::string_view kPrefix = "/dev/fd/";
  if (!mount_point.starts_with(kPrefix)) return std::nullopt;
  int fd = -1;
  const char* const last = mount_point.data() + mount_point.size();
  const auto [end, error] = std::from_chars(mount_point.data() + kPrefix.size(), last, fd);
  return error == std::errc() && end == last && fd >= 0 ? std::optional(fd) : std::nullopt;
}

std::vector<std::string> CacheDirs(const config::MountConfig& c) {
  return absl::StrSplit(c.cache_dir, ':', absl::SkipEmpty());
}

Result<std::string> ResolveInvitation(const std::string& text, std::vector<std::string>* options) {
  ASSIGN_OR_RETURN(const client::Invitation invitation, client::Invitation::Read(text));
  if (invitation.fs.empty())
    return Fail(Code::kInvalid,
                "this invitation is not for a file system; create one with 'curvefs fs invite NAME'");
  ASSIGN_OR_RETURN(const client::InvitedAccess access, client::OpenInvitation(invitation));
  options->insert(options->end(), {"tls-ca=" + access.tls.ca, "tls-cert=" + access.tls.cert,
                                   "tls-key=" + access.tls.key, "token-file=" + access.token_file});
  return access.source();
}

Status CheckOptions(const MountRequest& r) {
  if ((r.config.is_given("anon-uid") || r.config.is_given("anon-gid")) && !r.config.root_squash &&
      !r.config.all_squash)
    return {Code::kInvalid, "--anon-uid and --anon-gid need --root-squash or --all-squash"};
  if (r.config.allow_idmap && (r.config.root_squash || r.config.all_squash))
    return {Code::kInvalid,
            "--allow-idmap hides the users whom --root-squash and --all-squash must check; omit one of the "
            "options"};
  // The mount identifies callers by their pids, which would be those of the helper's pid namespace.
  if (r.config.allow_idmap && r.passed_device())
    return {Code::kInvalid,
            fmt::format("--allow-idmap does not work with {}; mount on a directory", r.mount_point)};
  if (r.config.cache_dir.empty() && r.config.is_explicit("cache-size")) {
    return {
        Code::kInvalid,
        "--cache-size is the size of the disk cache; give --cache-dir as well, or use --memory-cache-size"};
  }
  if (r.config.is_explicit("cache-listen") && r.config.cache_listen != "none") {
    if (r.config.cache_group.empty() || r.config.cache_dir.empty())
      return {Code::kInvalid, "--cache-listen needs --cache-group and --cache-dir"};
    if (const auto address = net::ParseAddress(r.config.cache_listen); !address)
      return {Code::kInvalid, "--cache-listen: " + address.error().message()};
  }
  RETURN_IF_ERROR(CheckFilesOutsideMount(r));
  if (!r.is_cluster()) {
    RETURN_IF_ERROR(
        RejectOptions(r, kClusterOnlyOptions, "a cluster file system (mds://...), not to --standalone"));
    return CheckDir(r);
  }
  RETURN_IF_ERROR(RejectOptions(r, kLocalMetadataOptions,
                                "--standalone, but " + r.cluster + " is a cluster file system"));
  RETURN_IF_ERROR(RejectOptions(
      r, kMdsManagedOptions,
      "--standalone; for a cluster file system, set it with 'curvefs fs create' or 'curvefs fs update'"));
  if (const auto source = fs::ParseMountSource(r.cluster); !source) return source.error();
  return CheckCacheDirs(r);
}

Result<Credentials> ReadCredentials(const MountRequest& r, fs::TokenVariable variable) {
  const config::MountConfig& c = r.config;
  ASSIGN_OR_RETURN(fs::Secret secret,
                   fs::ReadSecret(Disk::Posix(), c.encrypt_passphrase_file, c.encrypt_rsa_key,
                                  std::getenv(fs::kPassphraseVariable)));
  secret.from_environment |= c.from_environment.contains("encrypt-passphrase-file") ||
                             c.from_environment.contains("encrypt-rsa-key");
  if (!r.is_cluster()) return Credentials{.secret = std::move(secret)};
  ASSIGN_OR_RETURN(std::string token, fs::ReadToken(c.token_file, variable));
  return Credentials{std::move(token), std::move(secret), NewClientId()};
}

void MakeEnvironmentPathsAbsolute() {
  for (const char* name :
       {"HOME", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "GOOGLE_APPLICATION_CREDENTIALS", "CLOUDSDK_CONFIG",
        "AZURE_FEDERATED_TOKEN_FILE", "AZURE_CONFIG_DIR"}) {
    const char* path = std::getenv(name);
    if (path != nullptr && *path != '\0' && *path != '~')
      ::setenv(name, Absolute(path).c_str(), /*replace=*/1);
  }
}

Status CheckPathOwners(const MountRequest& r) {
  if (!r.dir.empty()) RETURN_IF_ERROR(CheckTrustedPath(r.dir));
  for (const std::string& dir : CacheDirs(r.config)) {
    // This is the first access to the disk, which may hang.
    TimedCalls calls(dir, {.full = r.config.s3_timeout}, TimedCalls::Use::kRequired);
    const Status s = calls.Run([dir] { return CheckTrustedPath(dir); });
    if (s == Code::kTimedOut) return {Code::kIo, s.message() + "; repair it, or remove it from --cache-dir"};
    RETURN_IF_ERROR(s);
  }
  if (!LogsToFile(r.config) || IsDescriptorPath(r.config.log_file)) return {};
  return CheckTrustedPath(r.config.log_file);
}

void MakePathsAbsolute(MountRequest* request) {
  config::MountConfig& c = request->config;
  for (std::string* file : {&c.encrypt_passphrase_file, &c.encrypt_rsa_key, &c.s3_ca, &c.tls_ca, &c.tls_cert,
                            &c.token_file, &c.tls_key, &c.log_file}) {
    const bool special = file == &c.log_file && (c.log_file == "-" || c.log_file == "syslog");
    if (!file->empty() && !special) *file = Absolute(*file);
  }
  c.data = fs::AbsoluteStoreUrl(c.data);
  std::string cache_dirs;
  for (const std::string& dir : CacheDirs(c))
    cache_dirs += (cache_dirs.empty() ? "" : ":") + fs::AbsolutePath(dir);
  c.cache_dir = std::move(cache_dirs);
  if (!request->dir.empty()) request->dir = fs::AbsolutePath(request->dir);
  if (!request->mount_point.empty() && !request->passed_device())
    request->mount_point = fs::AbsolutePath(request->mount_point);
}

fs::FileSystemOptions ToFileSystemOptions(const MountRequest& r, std::string client_id) {
  const config::MountConfig& c = r.config;
  fs::FileSystemOptions o{.run_command = &fs::RunControlCommand};
  if (r.is_cluster()) {
    o.cluster.name = c.cluster;
    o.cluster.tls = c.tls();
    IdentifyClient(r, std::move(client_id), &o.cluster);
    o.cluster.timeout = c.timeout;
    o.cluster.delegations = !IsSynchronous(c);
    o.cluster.metadata_cache_bytes = c.metadata_cache_size;
    o.cluster.cache_group = c.cache_group;
    o.cluster.cache_listen = c.cache_listen;
    o.vfs.direct_io = c.direct_io;
    o.data.upload_wait_timeout = c.upload_wait;
  } else {
    // Options that are not given must not conflict with an existing file system.
    if (c.is_given("meta-engine")) o.standalone.engine = *fs::ParseEngine(c.meta_engine);
    if (c.is_given("capacity") || c.is_given("inodes"))
      o.standalone.limits = meta::Quota{c.capacity, c.inodes};
    o.standalone.holder = {.pid = ::getpid(), .command = "mount", .mount_point = r.mount_point};
    o.standalone.sync_metadata = IsSynchronous(c);
    o.standalone.copyset.rocks.memory_bytes =
        c.is_given("metadata-cache-size") ? c.metadata_cache_size : kStandaloneMetadataCacheBytes;
    o.standalone.copyset.commit_interval = c.commit_interval;
    o.standalone.copyset.checkpoint_journal_bytes = c.checkpoint_journal;
  }
  auto given = [&c](const char* name, const std::string& value) {
    return c.is_given(name) ? std::optional(value) : std::nullopt;
  };
  o.objects = {.data = given("data", c.data),
               .s3_endpoint = given("s3-endpoint", c.s3_endpoint),
               .s3_region = given("s3-region", c.s3_region),
               .s3_style = given("s3-style", c.s3_style),
               .s3_ca = given("s3-ca", c.s3_ca),
               .s3_sse = given("s3-sse", c.s3_sse),
               .s3_storage_class = given("s3-storage-class", c.s3_storage_class),
               .s3_payload = c.s3_payload == "auto"     ? store::cloud::Payload::kAuto
                             : c.s3_payload == "signed" ? store::cloud::Payload::kSigned
                                                        : store::cloud::Payload::kUnsigned,
               .s3_uploads = c.s3_uploads,
               .s3_upload_limit = c.s3_upload_limit,
               .s3_download_limit = c.s3_download_limit,
               .s3_timeout = c.s3_timeout};
  if (!r.passed_device()) o.objects.mount_point = r.mount_point;
  const uint64_t memory = c.memory_cache_size;
  o.data.write_cache_bytes = memory / 2;
  o.data.read_cache_bytes = memory - memory / 2;
  o.data.staged_total = memory / 4;
  // By default Linux lets a FUSE mount have 1% of its dirty page limit, which is about 0.2% of the memory.
  const auto machine_memory = static_cast<uint64_t>(::sysconf(_SC_PHYS_PAGES) * ::sysconf(_SC_PAGESIZE));
  o.data.overdraft_bytes = std::max(o.data.overdraft_bytes, machine_memory / 128);
  o.stack.cache_dirs = CacheDirs(c);
  o.stack.cache_bytes = c.cache_size;
  o.stack.free_space_ratio = static_cast<double>(c.free_space_ratio) / 1000;
  o.stack.disk_timeouts.full = c.s3_timeout;
  o.stack.lend_cache = true;
  o.stack.writeback = c.writeback;
  o.stack.upload_threads = static_cast<uint32_t>(std::clamp<uint64_t>(c.s3_uploads / 2, 1, 256));
  if (c.is_given("compress")) o.stack.compress = *store::ParseCompression(c.compress);
  o.data.inline_max = c.inline_max;
  o.data.staged_max = c.stage_max;
  o.data.flush_age = c.commit_interval;
  o.vfs.read_only = c.read_only;
  o.subdir = c.subdir;
  o.snapshot = c.snapshot;
  if (c.root_squash || c.all_squash) {
    o.squash = {.mode = c.all_squash ? meta::Squash::Mode::kAll : meta::Squash::Mode::kRoot,
                .uid = static_cast<uint32_t>(c.anon_uid),
                .gid = static_cast<uint32_t>(c.anon_gid)};
  }
  o.vfs.dir_atime = (c.kernel_flags & MS_NODIRATIME) == 0;
  o.vfs.trash = c.trash;
  o.vfs.sync_close = c.sync_close;
  o.vfs.kernel_times = !r.mount_point.empty() && !r.is_cluster();
  o.vfs.atime = c.atime == "noatime"  ? vfs::VfsOptions::Atime::kNoatime
                : c.atime == "strict" ? vfs::VfsOptions::Atime::kStrict
                                      : vfs::VfsOptions::Atime::kRelatime;
  o.vfs.config_text = fmt::format("{}mount.point = \"{}\"\nmount.pid = {}\n", config::ConfigText(c),
                                  r.mount_point, ::getpid());
  if (r.is_cluster()) o.vfs.config_text += fmt::format("mount.client_id = \"{}\"\n", o.cluster.client_id);
  return o;
}

}  // namespace curvefs::setup
