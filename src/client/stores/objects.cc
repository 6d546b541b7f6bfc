#include "client/stores/objects.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <fcntl.h>
#include <pwd.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cstdlib>
#include <filesystem>
#include <random>
#include <utility>

#include "client/local_state/mount_table.h"
#include "common/base/format.h"
#include "common/base/json.h"
#include "common/base/log.h"
#include "common/base/mutex.h"
#include "common/base/timed_disk.h"
#include "meta/model/store_generation.h"
#include "store/cloud/client.h"
#include "store/cloud/credentials.h"
#include "store/cloud/location.h"
#include "store/cloud/store.h"
#include "store/family_store.h"
#include "store/forwarding_store.h"
#include "store/lazy_store.h"

namespace curvefs::fs {
namespace {

namespace cloud = store::cloud;
using Json = nlohmann::ordered_json;

constexpr Duration kProbeTimeout =
    std::chrono::seconds(5);  // Short, because a user is waiting for the mount.
constexpr const char* kMarkerFile = "/curvefs.json";
constexpr size_t kMaxMarkerBytes = 64 << 10;
constexpr uint32_t kRemoteFlushThreads = 8;
constexpr uint32_t kMaxDownloads = 2 * data::kRemoteAheadThreads;
constexpr uint64_t kMaxThreadsPerPool = 128;

cloud::Client::CredentialSource CredentialSourceFor(Disk& disk, cloud::Provider provider,
                                                    const ObjectsOptions& options) {
  return [&disk, provider, options] { return FindStoreCredentials(disk, provider, options, StoreVariable); };
}

Status ApplyS3OnlyOptions(cloud::Provider provider, const ObjectsOptions& options, StoreUrl* url) {
  if (provider != cloud::Provider::kS3) {
    if (!options.s3_region && !options.s3_style && !options.s3_sse && !options.s3_storage_class) return {};
    return {Code::kInvalid, fmt::format("--s3-region, --s3-style, --s3-sse and --s3-storage-class do not "
                                        "apply to {}; omit them, and configure the bucket's defaults instead",
                                        url->data)};
  }
  if (options.s3_region) url->s3_region = *options.s3_region;
  if (url->s3_region.empty()) url->s3_region = cloud::FindRegion(StoreVariable, Disk::Posix());
  if (url->s3_region.empty()) url->s3_region = kDefaultRegion;
  if (options.s3_style) url->s3_style = *options.s3_style;
  if (url->s3_style.empty()) url->s3_style = "path";
  if (options.s3_sse) url->s3_sse = *options.s3_sse;
  if (options.s3_storage_class) url->s3_storage_class = *options.s3_storage_class;
  return StatusOnly(cloud::ObjectSettings::Parse(url->s3_sse, url->s3_storage_class));
}

// A client with short timeouts, for the checks that precede the use of a store.
Result<std::shared_ptr<cloud::Client>> MakeProber(Disk& disk, cloud::ClientOptions client,
                                                  const ObjectsOptions& options) {
  client.retry_total = std::min(client.retry_total, kProbeTimeout);
  client.request_timeout = std::min(client.request_timeout, 2 * kProbeTimeout);
  ASSIGN_OR_RETURN(
      std::shared_ptr<cloud::Client> prober,
      cloud::Client::Make(client, CredentialSourceFor(disk, client.provider, options), Clock::System()));
  prober->set_conditional_writes(false);  // The probe turns them on if the store supports them.
  return prober;
}

// Implements OpenedObjects::may_delete.
class OptionalDeletionStore final : public store::ForwardingStore {
 public:
  OptionalDeletionStore(std::unique_ptr<ObjectStore> inner, std::function<bool()> may_delete)
      : ForwardingStore(std::move(inner)), may_delete_(std::move(may_delete)) {}

  Status DeleteMany(std::span<const store::ObjectName> names) override {
    return may_delete_() ? inner_->DeleteMany(names) : Status();
  }

 private:
  const std::function<bool()> may_delete_;
};

// Checks that the store works and belongs to the file system. Sets `*writable` to the verdict of `ownership`,
// which may be null. If `may_delete` is null, the permission to delete is required.
Status ProbeStore(cloud::Client& prober, const cloud::Location& location, const FsDescription& description,
                  ObjectsUse use, StoreOwnership* ownership, Status* writable,
                  std::atomic<bool>* may_delete) {
  // Ownership comes first, so that a copy does not even write the probe. The steps below explain other
  // errors.
  if (ownership != nullptr && use == ObjectsUse::kUse) {
    cloud::Owner owner;
    const Status claimed = cloud::CheckClaim(prober, location, description.uuid, &owner);
    if (claimed.code() == Code::kUnavailable)
      return {claimed.code(),
              fmt::format("the object store {} cannot be used: {}", location.ToString(), claimed.message())};
    if (claimed.ok()) *writable = ownership->Verify({owner.generation, owner.directories, owner.is_replica});
    if (writable->code() != Code::kNotOwner) RETURN_IF_ERROR(*writable);
  }
  // This precedes the probe, which must not write among the user's objects.
  if (use == ObjectsUse::kCreate) RETURN_IF_ERROR(cloud::CheckNoOtherData(prober, location));
  bool deletes = true;
  if (Status s = cloud::Probe(prober, location, use == ObjectsUse::kRead || !writable->ok(),
                              may_delete != nullptr ? &deletes : nullptr);
      !s.ok()) {
    if (!IsOutOfSpace(s.code()) || use == ObjectsUse::kCreate) return s;
    LogWarning("the data store is full; files can still be read and deleted", {{"error", s.message()}});
  }
  if (!deletes && may_delete->exchange(false))
    LogInfo("the S3 credentials cannot delete objects; this client will not free space",
            {{"store", location.ToString()}});
  return use == ObjectsUse::kCreate ? cloud::Claim(prober, location, description.uuid, description.name)
                                    : cloud::CheckClaim(prober, location, description.uuid);
}

OwnerMarker S3Marker(std::shared_ptr<cloud::Client> client, const cloud::Location& location,
                     const FsDescription& fs) {
  return {.read = [client, location, uuid = fs.uuid]() -> Result<OwnerRecord> {
            cloud::Owner owner;
            RETURN_IF_ERROR(cloud::CheckClaim(*client, location, uuid, &owner));
            return OwnerRecord{owner.generation, std::move(owner.directories), owner.is_replica};
          },
          .write =
              [client, location, uuid = fs.uuid, name = fs.name](const OwnerRecord& record) {
                return cloud::WriteMarker(
                    *client, location,
                    {uuid, name, record.generation, record.directories, record.is_replica});
              },
          .cancel = [client] { client->GiveUp(); }};
}

OwnerMarker VolumeMarker(std::shared_ptr<store::Volume> volume, const FsDescription& fs) {
  return {.read = [volume]() -> Result<OwnerRecord> {
            ASSIGN_OR_RETURN(store::VolumeSuperblock superblock, volume->ReadSuperblock());
            return OwnerRecord{superblock.generation, std::move(superblock.directories)};
          },
          .write =
              [volume, uuid = fs.uuid, name = fs.name](const OwnerRecord& record) {
                return volume->WriteSuperblock({uuid, name, record.generation, record.directories});
              },
          .cancel = [volume] { volume->GiveUp(); }};
}

bool IsMountRoot(const std::string& path) {
  constexpr uint64_t kMountRoot = 0x2000;  // STATX_ATTR_MOUNT_ROOT of Linux 5.8.
  struct statx st{};
  if (::statx(AT_FDCWD, path.c_str(), 0, 0, &st) != 0) return false;
  if ((st.stx_attributes_mask & kMountRoot) != 0) return (st.stx_attributes & kMountRoot) != 0;
  return std::ranges::count(CurrentMounts(), AbsolutePath(path), &MountEntry::mount_point) > 0;
}

// A marker that root rewrites must stay readable for the user who created it. Best effort.
void CopyOwnerAndMode(const std::string& from, const std::string& to) {
  struct stat st{};
  if (::stat(from.c_str(), &st) != 0) return;
  const int fd = ::open(to.c_str(), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
  if (fd < 0) return;
  struct stat own{};
  if (::fstat(fd, &own) == 0 && own.st_nlink == 1) {
    std::ignore = ::fchown(fd, st.st_uid, st.st_gid);
    std::ignore = ::fchmod(fd, st.st_mode & 0666);
  }
  ::close(fd);
}

Result<Json> ReadMarkerFile(Disk& disk, const std::string& directory, const std::string& uuid) {
  const std::string path = directory + kMarkerFile;
  auto text = disk.ReadWholeFile(path, kMaxMarkerBytes);
  // On NFS, an open file becomes stale when another machine replaces it.
  if (!text && text.error().code() != Code::kNotFound) text = disk.ReadWholeFile(path, kMaxMarkerBytes);
  if (!text) return Fail(text.error());
  Json marker = ParseJson<Json>(*text);
  if (marker.is_object() && marker.contains("curvefs") && marker["curvefs"] > 1)
    return Fail(Code::kUnsupportedVersion, path + " was written by a newer version of CurveFS; upgrade");
  if (marker.is_object() && marker.contains("uuid") && marker["uuid"] == uuid) return marker;
  return Fail(
      Code::kExists,
      path + " is not the marker of this file system; check that the right directory is mounted there");
}

// Several machines may write at once, so each uses a temporary file of its own.
Status WriteMarkerFile(Disk& disk, const std::string& directory, const Json& marker) {
  const std::string path = directory + kMarkerFile;
  const std::string temporary = path + "." + std::to_string(std::random_device()());
  Status s =
      disk.WriteFileAtomically(temporary, marker.dump(2, ' ', false, Json::error_handler_t::replace) + "\n");
  if (s.ok() && &disk == &Disk::Posix()) CopyOwnerAndMode(path, temporary);
  if (s.ok()) s = disk.Rename(temporary, path);
  if (s.ok()) return disk.SyncDir(directory);
  (void)disk.Remove(temporary);
  (void)disk.Remove(temporary + ".tmp");
  return s;
}

OwnerMarker DirectoryMarker(Disk& inner, const std::string& directory, const std::string& uuid,
                            Duration timeout) {
  const auto timed = std::make_shared<TimedDisk>(inner, directory, DiskTimeouts{.full = timeout},
                                                 TimedCalls::Use::kRequired);
  return {.read = [timed, directory, uuid]() -> Result<OwnerRecord> {
            ASSIGN_OR_RETURN(Json marker, ReadMarkerFile(*timed, directory, uuid));
            OwnerRecord record{.is_replica = marker["replica"] == true};
            if (marker["generation"].is_number_unsigned())
              record.generation = marker["generation"].get<uint64_t>();
            for (const Json& id : marker["directories"]) {
              if (id.is_string()) record.directories.push_back(id.get<std::string>());
            }
            return record;
          },
          .write = [timed, directory, uuid](const OwnerRecord& record) -> Status {
            ASSIGN_OR_RETURN(Json marker, ReadMarkerFile(*timed, directory, uuid));
            marker["generation"] = record.generation;
            marker["directories"] = record.directories;
            record.is_replica ? (void)(marker["replica"] = true) : (void)marker.erase("replica");
            return timed->Run(
                [directory, marker](Disk& disk) { return WriteMarkerFile(disk, directory, marker); });
          }};
}

// The store generation of a standalone file system, in curvefs.toml.
class DirGeneration final : public MetadataGeneration {
 public:
  explicit DirGeneration(FsDir& dir) : dir_(dir) {}

  Result<State> Advance(uint64_t store_generation, uint32_t step, bool) override {
    State state;
    ASSIGN_OR_RETURN(state.generation, dir_.AdvanceStoreGeneration(store_generation, step));
    if (std::string id = dir_.CopyId(); !id.empty()) state.copies.push_back(std::move(id));
    return state;
  }

  // The journal is not opened, because it may need a repair, which only the owner may make. The next mount
  // moves the object ids into the new epoch.
  Result<State> TakeOver(uint64_t store_generation) override {
    ASSIGN_OR_RETURN(const uint64_t generation,
                     meta::NextStoreEpoch(dir_.description().store_generation, store_generation));
    RETURN_IF_ERROR(dir_.MarkCopy(true));
    RETURN_IF_ERROR(dir_.SetStoreGeneration(generation, /*adopt=*/true));
    return State{.generation = generation};
  }

  std::string name() const override { return dir_.path(); }

 private:
  FsDir& dir_;
};

}  // namespace

std::shared_ptr<MetadataGeneration> MakeDirGeneration(FsDir& dir) {
  return std::make_shared<DirGeneration>(dir);
}

const char* StoreVariable(const char* name) {
  static const std::string home = [] {
    const passwd* user = ::getpwuid(::geteuid());  // systemd does not set HOME for a mount unit
    return user != nullptr ? user->pw_dir : "";
  }();
  const char* value = std::getenv(name);
  return value == nullptr && std::string_view(name) == "HOME" ? home.c_str() : value;
}

Result<cloud::ClientOptions> ToClientOptions(const StoreUrl& url, const cloud::Location& location,
                                             const ObjectsOptions& options) {
  cloud::ClientOptions o;
  o.provider = location.provider;
  o.bucket = location.bucket;
  ASSIGN_OR_RETURN(o.endpoint, cloud::Endpoint::Parse(url.s3_endpoint, location.provider));
  o.region = url.s3_region;
  o.style = url.s3_style == "virtual" ? cloud::Style::kVirtual : cloud::Style::kPath;
  o.payload = options.s3_payload;
  ASSIGN_OR_RETURN(o.object_settings, cloud::ObjectSettings::Parse(url.s3_sse, url.s3_storage_class));
  o.retry_total = options.s3_timeout;
  o.request_timeout = std::max<Duration>(o.request_timeout, options.s3_timeout);
  // A stalled request must fail early enough for the operation to meet its timeout.
  o.transport.stall_timeout = std::min<Duration>(o.transport.stall_timeout, options.s3_timeout);
  o.transport.ca_file = url.s3_ca;
  o.transport.max_in_flight[static_cast<size_t>(cloud::Lane::kUpload)] = options.s3_uploads;
  o.transport.max_in_flight[static_cast<size_t>(cloud::Lane::kDownload)] = kMaxDownloads;
  o.transport.upload_bytes_per_second = options.s3_upload_limit;
  o.transport.download_bytes_per_second = options.s3_download_limit;
  return o;
}

// The instance's role comes last, because an EC2 machine often has one that is meant for something else.
Result<cloud::Credentials> FindStoreCredentials(Disk& disk, cloud::Provider provider,
                                                const ObjectsOptions& options,
                                                const cloud::Environment& environment) {
  if (options.credentials) return *options.credentials;
  auto own = cloud::CredentialsOf(provider).FindConfigured(environment, disk);
  if (own) return own;
  std::string message = own.error().message();
  if (options.fallback_credentials && provider != cloud::Provider::kGcs) {
    auto other = options.fallback_credentials();
    if (other) return other;
    message += ". " + other.error().message();
  }
  if (own.error().code() == Code::kNotFound) {
    auto instance = cloud::CredentialsOf(provider).FindAmbient(environment);
    if (instance || instance.error().code() != Code::kNotFound) return instance;
    if (provider != cloud::Provider::kS3) message += " (" + instance.error().message() + ")";
  }
  return Fail(own.error().code(), std::move(message));
}

Result<cloud::Credentials> LocalCredentials(Disk& disk, cloud::Provider provider) {
  return cloud::CredentialsOf(provider).FindConfigured(StoreVariable, disk);
}

Result<StoreUrl> ResolveStoreUrl(const StoreUrl& remembered, bool fresh, const ObjectsOptions& options,
                                 const std::string& dir) {
  StoreUrl url = remembered;
  if (store::IsVolumeUrl(options.data.value_or(url.data)) && (fresh || store::IsVolumeUrl(url.data))) {
    if (!options.has_s3_settings()) return StoreUrl{.data = options.data.value_or(url.data)};
    return Fail(Code::kInvalid, fmt::format("the --s3-* options do not apply, because the data of {} is on a "
                                            "volume; omit them",
                                            dir));
  }
  if (options.data) {
    std::string requested = *options.data;
    if (!store::IsVolumeUrl(requested)) {
      ASSIGN_OR_RETURN(const cloud::Location location, cloud::Location::Parse(requested));
      requested = location.ToString();
    }
    if (fresh) {
      url.data = requested;
    } else if (url.data != requested) {
      return Fail(
          Code::kInvalid,
          fmt::format("{} stores its data in {}, not in {}; omit --data. To move the data, create a new "
                      "file system there and copy the files",
                      dir, url.data.empty() ? dir + "/objects" : url.data, requested));
    }
  }
  if (url.data.empty()) {
    if (!options.has_s3_settings()) return url;
    return Fail(
        Code::kInvalid,
        fmt::format("the --s3-* options do not apply, because the data of {0} is in {0}/objects; to use "
                    "S3, create a new file system with --data s3://BUCKET/PREFIX",
                    dir));
  }
  const cloud::Provider provider = cloud::ProviderOf(url.data).value_or(cloud::Provider::kS3);
  RETURN_IF_ERROR(ApplyS3OnlyOptions(provider, options, &url));
  if (options.s3_ca) url.s3_ca = *options.s3_ca;
  if (!options.s3_endpoint && url.s3_endpoint.empty()) {
    ASSIGN_OR_RETURN(url.s3_endpoint, cloud::CredentialsOf(provider).DefaultEndpoint(
                                          StoreVariable, Disk::Posix(), url.s3_region));
  }
  ASSIGN_OR_RETURN(const cloud::Endpoint endpoint,
                   cloud::Endpoint::Parse(options.s3_endpoint.value_or(url.s3_endpoint), provider));
  url.s3_endpoint = endpoint.ToString();
  return url;
}

std::unique_ptr<store::ObjectStore> SelectFamilyMember(std::unique_ptr<store::ObjectStore> store,
                                                       const ObjectsOptions& options) {
  return options.with_forks
             ? std::move(store)
             : store::MakeFamilyMemberStore(std::move(store), options.fork_number, options.fork_tag);
}

Status GuardDirectoryStore(Disk& disk, const std::string& directory, const std::string& uuid,
                           const ObjectsOptions& options, std::shared_ptr<MetadataGeneration> metadata,
                           OpenedObjects* opened) {
  OwnerMarker marker = DirectoryMarker(disk, directory, uuid, options.s3_timeout);
  ASSIGN_OR_RETURN(const OwnerRecord record, marker.read());
  opened->ownership =
      std::make_shared<StoreOwnership>(std::move(marker), std::move(metadata), directory,
                                       StoreOwnership::Options{.of_replica = options.as_replica});
  opened->store = MakeOwnedStore(std::move(opened->store), opened->ownership);
  opened->writable = opened->ownership->Verify(record);
  return opened->writable.code() == Code::kNotOwner ? Status() : opened->writable;
}

Result<OpenedObjects> OpenObjects(Disk& disk, FsDir& dir, const StoreUrl& url, const ObjectsOptions& options,
                                  ObjectsUse use, bool may_be_unreachable) {
  const FsDescription& description = dir.description();
  auto metadata = std::make_shared<DirGeneration>(dir);
  if (store::IsVolumeUrl(url.data))
    return OpenVolumeObjects(description, url.data, options, use, std::move(metadata));
  if (url.in_s3())
    return OpenS3Objects(disk, description, url, options, use, std::move(metadata), may_be_unreachable);
  OpenedObjects opened;
  const std::string objects = dir.objects_dir();
  // If the disk of DIR hangs, so does the journal, and a time limit would only cost speed.
  const bool separate = IsMountRoot(objects);
  opened.store =
      SelectFamilyMember(separate ? store::MakeTimedDirectoryStore(disk, objects, options.s3_timeout)
                                  : store::MakeDirectoryStore(disk, objects),
                         options);
  if (use == ObjectsUse::kRead) return opened;
  // A copy of DIR has objects of its own, unless another directory is mounted at DIR/objects.
  if (!separate) {
    // With a generation, the mount may only be missing at the moment.
    if (description.store_generation == 0 && !dir.CopyId().empty())
      (void)dir.SetStoreGeneration(0, /*adopt=*/true);
    return opened;
  }
  ASSIGN_OR_RETURN(const bool marked, disk.Exists(objects + kMarkerFile));
  if (!marked) {
    const Json marker{{"curvefs", 1}, {"uuid", description.uuid}, {"name", description.name}};
    // A full or read-only disk must not prevent the mount. A later mount creates the marker.
    if (!WriteMarkerFile(disk, objects, marker).ok()) return opened;
  }
  RETURN_IF_ERROR(
      GuardDirectoryStore(disk, objects, description.uuid, options, std::move(metadata), &opened));
  return opened;
}

Result<OpenedObjects> OpenVolumeObjects(const FsDescription& description, const std::string& url,
                                        const ObjectsOptions& options, ObjectsUse use,
                                        std::shared_ptr<MetadataGeneration> metadata) {
  if (url.starts_with(store::kVolumeScheme))
    RETURN_IF_ERROR(
        CheckOutsideMount("the volume", url.substr(store::kVolumeScheme.size()), options.mount_point));
  ASSIGN_OR_RETURN(auto device, options.open_device(url, /*writable=*/use != ObjectsUse::kRead));
  const auto volume = std::make_shared<store::Volume>(std::move(device), url, description.uuid);
  if (use == ObjectsUse::kCreate) RETURN_IF_ERROR(volume->Claim(description.name));
  ASSIGN_OR_RETURN(const store::VolumeSuperblock superblock, volume->ReadSuperblock());

  OpenedObjects opened;
  auto store = std::make_unique<store::VolumeStore>(volume);
  opened.volume = volume;
  opened.volume_store = store.get();
  opened.store = std::move(store);
  opened.stats_text = [volume] { return fmt::format("volume_retries {}\n", volume->retries()); };
  opened.unclaim = [volume] { return volume->Unclaim(); };
  opened.give_up = [volume] { volume->GiveUp(); };
  if (metadata == nullptr || use == ObjectsUse::kRead) return opened;
  opened.ownership = std::make_shared<StoreOwnership>(VolumeMarker(volume, description), std::move(metadata),
                                                      url, StoreOwnership::Options());
  opened.store = MakeOwnedStore(std::move(opened.store), opened.ownership);
  opened.writable = opened.ownership->Verify({superblock.generation, superblock.directories});
  if (opened.writable.code() != Code::kNotOwner) RETURN_IF_ERROR(opened.writable);
  return opened;
}

Result<std::unique_ptr<store::ObjectStore>> OpenStoreOfUnknownFs(Disk& disk, const ObjectsOptions& options) {
  if (const std::string_view prefix = "dir:"; options.data->starts_with(prefix))
    return SelectFamilyMember(store::MakeTimedDirectoryStore(
                                  disk, options.data->substr(prefix.size()) + "/objects", options.s3_timeout),
                              options);
  if (!cloud::ProviderOf(*options.data))
    return Fail(Code::kInvalid,
                fmt::format("'{}' is neither s3://BUCKET/PREFIX nor dir:PATH", *options.data));
  ASSIGN_OR_RETURN(const StoreUrl url, ResolveStoreUrl({}, /*fresh=*/true, options, *options.data));
  ASSIGN_OR_RETURN(const cloud::Location location, cloud::Location::Parse(url.data));
  ASSIGN_OR_RETURN(const cloud::ClientOptions client_options, ToClientOptions(url, location, options));
  ASSIGN_OR_RETURN(const auto prober, MakeProber(disk, client_options, options));
  RETURN_IF_ERROR(cloud::Probe(*prober, location, /*read_only=*/true));
  ASSIGN_OR_RETURN(std::shared_ptr<cloud::Client> client,
                   cloud::Client::Make(client_options, CredentialSourceFor(disk, location.provider, options),
                                       Clock::System()));
  return SelectFamilyMember(cloud::MakeS3Store(client, location), options);
}

Status SuggestImport(const Status& error, const ObjectsOptions& options, const std::string& create,
                     const std::string& target) {
  if (error.code() != Code::kNotEmpty || !options.data) return error;
  const std::string url = options.data->substr(0, options.data->find_last_not_of('/') + 1);
  std::string settings;
  for (const auto& [name, value] : {std::pair("endpoint", options.s3_endpoint),
                                    {"region", options.s3_region},
                                    {"style", options.s3_style},
                                    {"ca", options.s3_ca}}) {
    if (value) settings += fmt::format(" --s3-{} {}", name, QuoteForShell(*value));
  }
  return {
      error.code(),
      fmt::format("{}. To see those objects as files, give the file system a prefix of its own, and import "
                  "them. Add your other options to the first command:\n  curvefs {} --data {}{}\n  curvefs "
                  "import {} {}",
                  error.message(), create, QuoteForShell(url + "/curvefs-data"), settings, QuoteForShell(url),
                  QuoteForShell(target))};
}

std::string QuoteForShell(const std::string& word) {
  const auto is_plain = [](char c) {
    return absl::ascii_isalnum(c) || std::string_view("%+,-./:=@_").contains(c);
  };
  return std::ranges::all_of(word, is_plain) ? word : "'" + absl::StrReplaceAll(word, {{"'", "'\\''"}}) + "'";
}

std::string AbsoluteStoreUrl(const std::string& url) {
  for (const std::string_view scheme : {std::string_view("dir:"), store::kVolumeScheme}) {
    if (!url.starts_with(scheme) || url.size() == scheme.size()) continue;
    // Symbolic links are preserved, because those in /dev/disk are more stable than their targets.
    std::error_code error;
    const auto absolute = std::filesystem::absolute(url.substr(scheme.size()), error);
    if (!error) return std::string(scheme) + absolute.string();
  }
  return url;
}

Status TakeOverStore(Disk& disk, const std::string& path) {
  ASSIGN_OR_RETURN(auto dir, FsDir::Open(disk, path, FsDir::Create::kNo, {}, {.command = "takeover"},
                                         /*read_only=*/false));
  auto take_over = [&]() -> Status {
    ASSIGN_OR_RETURN(const OpenedObjects opened,
                     OpenObjects(disk, *dir, dir->description().url, {}, ObjectsUse::kUse));
    if (opened.ownership == nullptr) {
      return {Code::kInvalid,
              fmt::format("the objects of {} are inside the directory and are not shared with a "
                          "copy; it needs no takeover",
                          path)};
    }
    return opened.ownership->TakeOver();
  };
  const Status taken = take_over();
  const Status cleaned = dir->MarkClean();
  return taken.ok() ? cleaned : taken;
}

void TuneForS3(const ObjectsOptions& objects, data::DataOptions* options) {
  options->flush_threads = kRemoteFlushThreads;
  // One large file must leave upload slots for other files, and read-ahead must leave half of the download
  // slots for foreground reads.
  options->put_threads =
      static_cast<uint32_t>(std::clamp<uint64_t>(objects.s3_uploads, 2, kMaxThreadsPerPool) - 2);
  options->ahead_threads = data::kRemoteAheadThreads;
  options->max_readahead_bytes = options->ahead_threads * kBlockSize;
  options->readahead_bytes =
      std::max(options->readahead_bytes, std::min(options->max_readahead_bytes, data::kRemoteReadAheadBytes));
  options->high_latency_store = true;
  options->final_flush_timeout = objects.s3_timeout;
}

void TuneForVolume(uint64_t bytes, data::DataOptions* options) {
  constexpr uint32_t kRequestsInFlight = 4;
  options->flush_threads = options->ahead_threads = kRequestsInFlight;
  options->put_threads = kRequestsInFlight - 1;
  options->reserve_bytes = store::WorkingSpaceBytes(bytes);
}

Result<OpenedObjects> OpenS3Objects(Disk& disk, const FsDescription& description, const StoreUrl& url,
                                    const ObjectsOptions& options, ObjectsUse use,
                                    std::shared_ptr<MetadataGeneration> metadata, bool may_be_unreachable) {
  // These files are read again while the file system is mounted.
  RETURN_IF_ERROR(CheckOutsideMount("the S3 CA file", url.s3_ca, options.mount_point));
  ASSIGN_OR_RETURN(const cloud::Location location, cloud::Location::Parse(url.data));
  for (const std::string& file : cloud::CredentialsOf(location.provider).Files(StoreVariable, disk))
    RETURN_IF_ERROR(CheckOutsideMount("the credentials file", file, options.mount_point));
  OpenedObjects opened;
  ASSIGN_OR_RETURN(const cloud::ClientOptions client_options, ToClientOptions(url, location, options));
  ASSIGN_OR_RETURN(const std::shared_ptr<cloud::Client> prober, MakeProber(disk, client_options, options));
  ASSIGN_OR_RETURN(std::shared_ptr<cloud::Client> client,
                   cloud::Client::Make(client_options, CredentialSourceFor(disk, location.provider, options),
                                       Clock::System()));
  opened.store = SelectFamilyMember(cloud::MakeS3Store(client, location), options);
  if (metadata != nullptr && use != ObjectsUse::kRead) {
    opened.ownership =
        std::make_shared<StoreOwnership>(S3Marker(client, location, description), std::move(metadata),
                                         url.data, StoreOwnership::Options{.of_replica = options.as_replica});
    opened.store = MakeOwnedStore(std::move(opened.store), opened.ownership);
  }
  std::shared_ptr<std::atomic<bool>> may_delete;
  if (options.deletion_optional) {
    may_delete = std::make_shared<std::atomic<bool>>(true);
    opened.may_delete = [may_delete] { return may_delete->load(); };
    opened.store = std::make_unique<OptionalDeletionStore>(std::move(opened.store), opened.may_delete);
  }
  auto look = [prober, client, may_delete, location, description, use,
               ownership = opened.ownership](Status* writable) {
    const Status s =
        ProbeStore(*prober, location, description, use, ownership.get(), writable, may_delete.get());
    client->set_conditional_writes(prober->conditional_writes());
    return s;
  };
  Status probed = look(&opened.writable);
  if (!probed.ok() && !(may_be_unreachable && probed.code() == Code::kUnavailable))
    return Fail(std::move(probed));

  const ObjectsUse later_use =
      use == ObjectsUse::kRead || !opened.writable.ok() ? ObjectsUse::kRead : ObjectsUse::kUse;
  opened.switch_endpoint = [&disk, client, location, description, options, later_use, may_delete,
                            current = url](const StoreUrl& to) mutable -> Status {
    if (to == current) return {};
    ASSIGN_OR_RETURN(const cloud::ClientOptions moved, ToClientOptions(to, location, options));
    ASSIGN_OR_RETURN(const std::shared_ptr<cloud::Client> moved_prober, MakeProber(disk, moved, options));
    Status unused;
    RETURN_IF_ERROR(
        ProbeStore(*moved_prober, location, description, later_use, nullptr, &unused, may_delete.get()));
    client->set_conditional_writes(moved_prober->conditional_writes());
    client->SetEndpoint(moved);
    current = to;
    LogInfo("switched to a new S3 endpoint", {{"endpoint", to.s3_endpoint}, {"region", to.s3_region}});
    return {};
  };
  opened.s3_stats = [client] { return client->stats(); };
  opened.latency = [client, prober] {
    const Duration latency = client->latency();
    return latency > Duration() ? latency : prober->latency();
  };
  opened.unclaim = [client, location, uuid = description.uuid] {
    return cloud::Unclaim(*client, location, uuid);
  };
  opened.give_up = [client] { client->GiveUp(); };
  if (probed.ok()) return opened;

  // A copied directory can be recognized without the store.
  if (opened.ownership != nullptr) opened.writable = opened.ownership->Verify({});
  LogWarning("the data store is unreachable; serving cached data, and other reads fail until it is back",
             {{"store", url.data}, {"error", probed.message()}});
  auto probe_again = [look] {
    Status writable;  // Not needed, because the store itself refuses writes without ownership.
    return look(&writable);
  };
  auto lazy = std::make_unique<store::LazyStore>(
      std::move(opened.store), store::LazyStoreOptions{.probe = probe_again, .timeout = options.s3_timeout},
      std::move(probed));
  opened.reached = [store = lazy.get()] { return store->reached(); };
  opened.give_up = [client, prober, store = lazy.get()] {
    prober->GiveUp();
    store->GiveUp();
    client->GiveUp();
  };
  opened.store = std::move(lazy);
  return opened;
}

}  // namespace curvefs::fs
