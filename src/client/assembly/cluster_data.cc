#include "client/assembly/cluster_data.h"

#include <algorithm>
#include <filesystem>
#include <utility>
#include <vector>

#include "client/assembly/fs_info.h"
#include "client/features/backup/backup.h"
#include "client/local_state/mount_table.h"
#include "common/base/fork_objects.h"
#include "common/base/format.h"
#include "common/base/json.h"
#include "common/base/private_path.h"
#include "common/base/timed_disk.h"
#include "store/cloud/location.h"
#include "store/codec/data_key.h"

namespace curvefs::fs {
namespace {

using Json = nlohmann::ordered_json;

constexpr const char* kMarker = "/curvefs.json";
constexpr const char* kObjects = "/objects";
constexpr size_t kMaxMarker = 64 << 10;

std::string DirectoryOf(std::string_view data) {
  return std::string(data.substr(kDirectoryData.size()));
}

// Removes the marker and the empty object directories. Fails if objects remain.
Status UnclaimDirectory(Disk& disk, const std::string& directory) {
  const std::string root = directory + kObjects;
  ASSIGN_OR_RETURN(const auto parts, disk.List(root));
  for (const std::string& part : parts) (void)disk.RemoveDir(root + "/" + part);
  RETURN_IF_ERROR(disk.RemoveDir(root));
  // An interrupted claim may have left the temporary marker.
  ASSIGN_OR_RETURN(const auto names, disk.List(directory));
  for (const std::string& name : names) {
    if (("/" + name).starts_with(std::string(kMarker) + ".")) (void)disk.Remove(directory + "/" + name);
  }
  return disk.Remove(directory + kMarker);
}

FsDescription OwnerOf(const proto::FsInfo& fs) {
  return {.uuid = StoreUuidOf(fs), .name = fs.fs_name()};
}

// Returns kNotFound if there is no marker.
Status CheckMarker(Disk& disk, const std::string& directory, const proto::FsInfo& fs) {
  auto text = disk.ReadWholeFile(directory + kMarker, kMaxMarker);
  if (!text) return text.error();
  const Json j = ParseJson<Json>(*text);
  if (j.is_object() && j.contains("curvefs") && j["curvefs"] > 1)
    return {Code::kUnsupportedVersion,
            fmt::format("{}{} was written by a newer version of CurveFS; upgrade", directory, kMarker)};
  if (!j.is_object() || !j.contains("uuid") || !j["uuid"].is_string())
    return {Code::kCorrupt,
            fmt::format("the marker {0}{1} is damaged; restore it from a backup, or delete it if "
                        "{0}{2} is empty",
                        directory, kMarker, kObjects)};
  if (j["uuid"] == StoreUuidOf(fs)) return {};
  return {Code::kExists,
          fmt::format(
              "{0} holds the data of another file system ({1}, {2}). If you have lost its metadata, recover "
              "it with 'curvefs restore --from dir:{0}'. For a new file system, use a different directory",
              directory, j.value("name", std::string("?")), j["uuid"].get<std::string>())};
}

Status CheckStorePath(const std::string& directory, const ObjectsOptions& options) {
  RETURN_IF_ERROR(CheckDisjointFromMount("the data directory", directory + kObjects, options.mount_point));
  return CheckSharedPath(directory + kObjects);
}

Status ClaimDirectory(Disk& disk, const std::string& directory, const proto::FsInfo& fs) {
  std::error_code error;
  std::vector<std::string> parents;  // Those of the new directories.
  for (std::filesystem::path at = directory; at.has_relative_path() && !std::filesystem::exists(at, error);
       at = at.parent_path())
    parents.push_back(ParentDirectory(at));
  std::filesystem::create_directories(directory, error);
  if (error) return FromErrno(error.value(), "create " + directory);
  for (const std::string& parent : parents) RETURN_IF_ERROR(Disk::Posix().SyncDir(parent));
  Status status = CheckMarker(disk, directory, fs);
  if (status.code() != Code::kNotFound) return status;
  ASSIGN_OR_RETURN(auto entries, disk.List(directory));
  std::erase(entries, "lost+found");  // The directory may be the root of a dedicated disk.
  // Ignore what an interrupted claim leaves: the temporary marker and an empty object directory.
  std::erase_if(entries, [&](const std::string& name) {
    if ("/" + name != kObjects) return ("/" + name).starts_with(std::string(kMarker) + "." + StoreUuidOf(fs));
    const auto objects = disk.List(directory + kObjects);
    return objects && objects->empty();
  });
  if (!entries.empty())
    return {Code::kExists,
            fmt::format("{} is not empty (it contains '{}'); use an empty directory for the data", directory,
                        entries.front())};
  Json j{{"curvefs", 1}, {"uuid", StoreUuidOf(fs)}, {"name", fs.fs_name()}};
  RETURN_IF_ERROR(disk.MakeDir(directory + kObjects));
  // link(2) fails if the target exists, so only one of several concurrent claims succeeds.
  const std::string temporary = directory + kMarker + "." + StoreUuidOf(fs);
  RETURN_IF_ERROR(
      disk.WriteFileAtomically(temporary, j.dump(2, ' ', false, Json::error_handler_t::replace) + "\n"));
  status = disk.Link(temporary, directory + kMarker);
  (void)disk.Remove(temporary);
  RETURN_IF_ERROR(disk.SyncDir(directory));
  if (!status.ok() && status.code() != Code::kExists) return status;
  return CheckMarker(disk, directory, fs);
}

Result<OpenedObjects> OpenClusterVolume(const proto::FsInfo& fs, const ObjectsOptions& options,
                                        ObjectsUse use, std::shared_ptr<MetadataGeneration> metadata) {
  ASSIGN_OR_RETURN(const StoreUrl url, ResolveStoreUrl({.data = DataStoreText(fs)}, /*fresh=*/false, options,
                                                       fmt::format("the file system '{}'", fs.fs_name())));
  return OpenVolumeObjects(OwnerOf(fs), url.data, options, use, std::move(metadata));
}

}  // namespace

Result<StoreUrl> S3StoreUrl(const proto::FsInfo& fs, ObjectsOptions options) {
  StoreUrl url;
  url.data = DataStoreText(fs);
  url.s3_endpoint = fs.s3().endpoint();
  url.s3_region = fs.s3().region();
  url.s3_style = fs.s3().style();
  url.s3_sse = fs.s3().sse();
  url.s3_storage_class = fs.s3().storage_class();
  options.data.reset();
  return ResolveStoreUrl(url, /*fresh=*/false, options, fmt::format("the file system '{}'", fs.fs_name()));
}

std::string DataStoreText(const proto::FsInfo& fs) {
  if (fs.storage_case() == proto::FsInfo::kDirectory) return std::string(kDirectoryData) + fs.directory();
  if (fs.has_volume()) {
    const std::string& name = fs.volume().volume_name();
    return name.starts_with(store::kNbdScheme) ? name : std::string(store::kVolumeScheme) + name;
  }
  return (store::cloud::ProviderOf(fs.s3().bucket()) ? "" : "s3://") + fs.s3().bucket() +
         (fs.s3().prefix().empty() ? "" : "/" + fs.s3().prefix());
}

Status SetRequestedStore(const ObjectsOptions& options, proto::CreateFsRequest* request) {
  if (!options.data) {
    return {Code::kInvalid,
            "--data is required; give s3://BUCKET/PREFIX, nbd://HOST:PORT/EXPORT, or volume:PATH or dir:PATH "
            "for a "
            "device or a directory that has the same path on every client machine"};
  }
  if (options.data->starts_with(kDirectoryData)) {
    const std::string directory = DirectoryOf(*options.data);
    if (!directory.starts_with('/'))
      return {Code::kInvalid, fmt::format("--data dir:PATH needs an absolute path, not '{}'", directory)};
    if (options.has_s3_settings())
      return {Code::kInvalid,
              fmt::format("the --s3-* options do not apply to the data directory {}; omit them", directory)};
    request->set_directory(directory);
    return {};
  }
  if (store::IsVolumeUrl(*options.data)) {
    ASSIGN_OR_RETURN(const StoreUrl url, ResolveStoreUrl({}, /*fresh=*/true, options, "the file system"));
    ASSIGN_OR_RETURN(const auto device, options.open_device(url.data, /*writable=*/false));
    ASSIGN_OR_RETURN(const uint64_t size, device->Size());
    RETURN_IF_ERROR(store::CheckVolumeSize(url.data, size));
    proto::Volume& volume = *request->mutable_volume();
    volume.set_volume_size(size - size % kVolumeBlockBytes);
    volume.set_block_size(kVolumeBlockBytes);
    volume.set_volume_name(
        url.data.substr(url.data.starts_with(store::kVolumeScheme) ? store::kVolumeScheme.size() : 0));
    return {};
  }
  if (!store::cloud::ProviderOf(*options.data))
    return {Code::kInvalid, fmt::format("--data '{}' is neither dir:PATH nor s3://BUCKET/PREFIX nor "
                                        "volume:PATH nor nbd://HOST:PORT/EXPORT",
                                        *options.data)};
  ASSIGN_OR_RETURN(const StoreUrl url, ResolveStoreUrl({}, /*fresh=*/true, options, "the file system"));
  ASSIGN_OR_RETURN(const auto location, store::cloud::Location::Parse(url.data));
  proto::S3Info& s3 = *request->mutable_s3();
  s3.set_endpoint(url.s3_endpoint);
  s3.set_region(url.s3_region);
  s3.set_style(url.s3_style);
  s3.set_sse(url.s3_sse);
  s3.set_storage_class(url.s3_storage_class);
  // A client that knows only S3 rejects a name with a scheme, whereas it would ignore a new field.
  s3.set_bucket(location.provider == store::cloud::Provider::kS3
                    ? location.bucket
                    : store::cloud::Location{location.bucket, "", location.provider}.ToString());
  s3.set_prefix(location.prefix);
  return {};
}

Status ClaimDataStore(Disk& disk, const proto::FsInfo& fs, const ObjectsOptions& options) {
  if (fs.storage_case() == proto::FsInfo::kDirectory) {
    const bool overridden = options.data && options.data->starts_with(kDirectoryData);
    const std::string directory = overridden ? DirectoryOf(*options.data) : fs.directory();
    RETURN_IF_ERROR(CheckStorePath(directory, options));
    return ClaimDirectory(disk, directory, fs);
  }
  if (fs.has_volume()) {
    const auto claimed = OpenClusterVolume(fs, options, ObjectsUse::kCreate, nullptr);
    return StatusOnly(claimed);
  }
  ASSIGN_OR_RETURN(const StoreUrl url, S3StoreUrl(fs, options));
  ASSIGN_OR_RETURN(const OpenedObjects claimed,
                   OpenS3Objects(disk, OwnerOf(fs), url, options, ObjectsUse::kCreate));
  return {};
}

Result<OpenedObjects> OpenDataStore(Disk& disk, const proto::FsInfo& fs, ObjectsOptions options,
                                    bool read_only, std::shared_ptr<MetadataGeneration> metadata) {
  options.fork_number = fs.fork().number();
  options.fork_tag = fs.fork().tag();
  if (fs.storage_case() == proto::FsInfo::kDirectory) {
    std::string directory = fs.directory();
    if (options.data) {
      if (!options.data->starts_with(kDirectoryData))
        return Fail(Code::kInvalid,
                    fmt::format("the data of '{}' is in the directory {}; --data can only give "
                                "its path on this machine, as dir:PATH",
                                fs.fs_name(), directory));
      directory = DirectoryOf(*options.data);
    }
    TimedDisk timed(disk, directory, {.full = options.s3_timeout}, TimedCalls::Use::kRequired);
    RETURN_IF_ERROR(timed.Run([directory, options](Disk&) { return CheckStorePath(directory, options); }));
    Status status = CheckMarker(timed, directory, fs);
    if (status.code() == Code::kNotFound) {
      return Fail(
          Code::kNotFound,
          fmt::format("cannot find the data of '{}': {}{} is missing; check that its disk is mounted on "
                      "this machine, or give the local path with --data dir:PATH",
                      fs.fs_name(), directory, kMarker));
    }
    RETURN_IF_ERROR(status);
    if (!read_only) RETURN_IF_ERROR(timed.MakeDir(directory + kObjects));
    OpenedObjects opened;
    opened.store = SelectFamilyMember(
        store::MakeTimedDirectoryStore(disk, directory + kObjects, options.s3_timeout), options);
    opened.unclaim = [&disk, directory] { return UnclaimDirectory(disk, directory); };
    if (metadata != nullptr && !read_only)
      RETURN_IF_ERROR(
          GuardDirectoryStore(disk, directory, StoreUuidOf(fs), options, std::move(metadata), &opened));
    return opened;
  }
  if (fs.has_volume())
    return OpenClusterVolume(fs, options, read_only ? ObjectsUse::kRead : ObjectsUse::kUse,
                             std::move(metadata));
  if (options.data)
    return Fail(Code::kInvalid,
                fmt::format("the data of '{}' is in {}, which a client cannot override; omit --data",
                            fs.fs_name(), DataStoreText(fs)));
  ASSIGN_OR_RETURN(const StoreUrl url, S3StoreUrl(fs, options));
  return OpenS3Objects(disk, OwnerOf(fs), url, options, read_only ? ObjectsUse::kRead : ObjectsUse::kUse,
                       std::move(metadata));
}

Status SetRequestedCodecs(const DataStackOptions& stack, proto::CreateFsRequest* request) {
  FsDescription fresh{.uuid = request->uuid()};
  std::optional<DataKey> key;
  RETURN_IF_ERROR(InitCodecs(stack, &fresh, &key));
  if (fresh.compress != store::Compression::kNone)
    request->mutable_codes()->set_compression(std::string(store::CompressionName(fresh.compress)));
  if (fresh.wrapped_key.empty()) return {};
  ASSIGN_OR_RETURN(const std::string with, store::WrappedWith(fresh.wrapped_key));
  request->mutable_codes()->set_encrypted_with(with);
  request->mutable_codes()->set_wrapped_key(fresh.wrapped_key);
  return {};
}

Result<proto::FsImage> ImageOf(const proto::FsInfo& fs) {
  ASSIGN_OR_RETURN(const FsDescription description, DescriptionOf(fs));
  proto::FsImage image;
  DescribeImage(description, &image);
  image.set_s3_sse(fs.s3().sse());
  image.set_s3_storage_class(fs.s3().storage_class());
  image.set_trash_s(fs.trash_s());
  image.set_require_token(fs.require_token());
  image.set_fork_number(fs.fork().number());
  return image;
}

Status AdoptDataDirectory(Disk& disk, const std::string& directory, const proto::FsImage& image) {
  ASSIGN_OR_RETURN(const bool marked, disk.Exists(directory + kMarker));
  ASSIGN_OR_RETURN(const bool standalone, disk.Exists(directory + "/curvefs.toml"));
  ASSIGN_OR_RETURN(const bool has_objects, disk.Exists(directory + kObjects));
  if ((standalone && !marked) || !has_objects)
    return {Code::kInvalid,
            "a cluster cannot use the directory of a standalone file system; copy its objects subdirectory "
            "into a directory PATH that all clients can reach, and give dir:PATH"};
  return marked ? Status() : MarkDataDirectory(disk, directory, image.uuid(), image.name());
}

Status MarkDataDirectory(Disk& disk, const std::string& directory, const std::string& uuid,
                         const std::string& name) {
  Json j{{"curvefs", 1}, {"uuid", uuid}, {"name", name}};
  return disk.WriteFileAtomically(directory + kMarker,
                                  j.dump(2, ' ', false, Json::error_handler_t::replace) + "\n");
}

Result<FsDescription> DescriptionOf(const proto::FsInfo& fs) {
  FsDescription description = OwnerOf(fs);
  description.wrapped_key = fs.codes().wrapped_key();
  if (fs.codes().compression().empty()) return description;
  auto compress = store::ParseCompression(fs.codes().compression());
  if (!compress)
    return Fail(
        Code::kNotSupported,
        fmt::format("'{}' is compressed with {}, which this version does not support; upgrade curvefs",
                    fs.fs_name(), fs.codes().compression()));
  description.compress = *compress;
  return description;
}

Result<uint64_t> DeleteAllObjects(const proto::FsInfo& fs, store::ObjectStore& objects,
                                  const std::function<void(uint64_t)>& progress, uint64_t* foreign) {
  constexpr size_t kBatchSize = 1'000;
  uint64_t deleted = 0;
  *foreign = 0;
  for (ObjectId from(0);;) {
    std::vector<store::ObjectName> batch;
    uint64_t skipped = 0;
    RETURN_IF_ERROR(objects.List(
        from,
        [&](const store::ObjectName& name) {
          if (name.fs == ObjectFsOf(fs) || ForkNumberOf(name.object_id) != 0 ||
              (fs.has_fork() && store::IsBackupObject(name)))
            batch.push_back(name);
          else
            ++skipped;
          return batch.size() < kBatchSize;
        },
        &skipped));
    *foreign = std::max(*foreign, skipped);
    if (batch.empty()) break;
    RETURN_IF_ERROR(objects.DeleteMany(batch));
    deleted += batch.size();
    progress(deleted);
    if (batch.size() < kBatchSize) break;
    from = batch.back().object_id;
  }
  return deleted;
}

}  // namespace curvefs::fs
