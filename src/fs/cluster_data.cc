#include "fs/cluster_data.h"

#include <algorithm>
#include <filesystem>
#include <nlohmann/json.hpp>
#include <utility>
#include <vector>

#include "base/private_path.h"
#include "mount/mount_point.h"
#include "object/codec/data_key.h"
#include "object/s3/location.h"

namespace curvefs::fs {
namespace {

using Json = nlohmann::ordered_json;

constexpr const char* kMarker = "/curvefs.json";
constexpr const char* kObjects = "/objects";
constexpr size_t kMaxMarker = 64 << 10;

std::string DirectoryOf(std::string_view data) {
  return std::string(data.substr(kDirectoryData.size()));
}

// Directories that are not empty stay: RemoveDir refuses them.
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
  return {.uuid = fs.uuid(), .name = fs.fs_name()};
}

// kNotFound: there is no marker.
Status CheckMarker(Disk& disk, const std::string& directory, const proto::FsInfo& fs) {
  auto text = disk.ReadWholeFile(directory + kMarker, kMaxMarker);
  if (!text) return text.error();
  const Json j = Json::parse(*text, nullptr, /*allow_exceptions=*/false);
  if (!j.is_object() || !j.contains("uuid") || !j["uuid"].is_string())
    return {Code::kCorrupt, directory + kMarker +
                                " does not say whose data lie there; restore it, or, if nothing is in " +
                                directory + kObjects + ", delete it"};
  if (j["uuid"] == fs.uuid()) return {};
  return {Code::kExists,
          directory + " holds the data of another file system (" + j.value("name", std::string("?")) + ", " +
              j["uuid"].get<std::string>() +
              "); give each a directory of its own, or, if that one is deleted, empty this one"};
}

Status CheckStorePath(const std::string& directory, const ObjectsOptions& options) {
  RETURN_IF_ERROR(
      mount::CheckDisjointFromMount("the data directory", directory + kObjects, options.mount_point));
  return CheckSharedPath(directory + kObjects);
}

Status ClaimDirectory(Disk& disk, const std::string& directory, const proto::FsInfo& fs) {
  std::error_code error;
  std::filesystem::create_directories(directory, error);
  if (error) return FromErrno(error.value(), "make " + directory);
  Status status = CheckMarker(disk, directory, fs);
  if (status.code() != Code::kNotFound) return status;
  ASSIGN_OR_RETURN(auto there, disk.List(directory));
  std::erase(there, "lost+found");  // of a disk that is all theirs
  // Left by an interrupted claim: the temporary marker, and an empty directory for objects.
  std::erase_if(there, [&](const std::string& name) {
    if ("/" + name != kObjects) return ("/" + name).starts_with(std::string(kMarker) + "." + fs.uuid());
    const auto objects = disk.List(directory + kObjects);
    return objects && objects->empty();
  });
  if (!there.empty())
    return {Code::kExists,
            directory + " is not empty (" + there.front() + "); data need a directory of their own"};
  Json j{{"curvefs", 1}, {"uuid", fs.uuid()}, {"name", fs.fs_name()}};
  if (fs.has_codes()) j["coded"] = true;
  RETURN_IF_ERROR(disk.MakeDir(directory + kObjects));
  // One of two that come at a time has it: a link is made once.
  const std::string mine = directory + kMarker + "." + fs.uuid();
  RETURN_IF_ERROR(
      disk.WriteFileAtomically(mine, j.dump(2, ' ', false, Json::error_handler_t::replace) + "\n"));
  status = disk.Link(mine, directory + kMarker);
  (void)disk.Remove(mine);
  RETURN_IF_ERROR(disk.SyncDir(directory));
  if (!status.ok() && status.code() != Code::kExists) return status;
  return CheckMarker(disk, directory, fs);
}

}  // namespace

Result<std::string> MarkedDirectory(Disk& disk, const std::string& path) {
  ASSIGN_OR_RETURN(bool marked, disk.Exists(path + kMarker));
  if (marked) return path;
  const auto normal = (std::filesystem::path(path) / ".").lexically_normal().parent_path();
  const std::string parent = normal.parent_path().string();
  if (normal.filename() == "objects") {
    ASSIGN_OR_RETURN(marked, disk.Exists(parent + kMarker));
  }
  if (marked) return parent;
  return Fail(Code::kNotFound,
              path + kMarker +
                  " is missing, so this is not the data store of the file system; give the "
                  "right directory with --data dir:PATH, and check that its disk is mounted");
}

Result<StoreUrl> S3Place(const proto::FsInfo& fs, ObjectsOptions options) {
  StoreUrl place;
  place.data = DataText(fs);
  place.s3_endpoint = fs.s3().endpoint();
  place.s3_region = fs.s3().region();
  place.s3_style = fs.s3().style();
  place.s3_sse = fs.s3().sse();
  place.s3_storage_class = fs.s3().storage_class();
  options.data.reset();
  return ChoosePlace(place, /*fresh=*/false, options, "the file system '" + fs.fs_name() + "'");
}

std::string DataText(const proto::FsInfo& fs) {
  if (fs.storage_case() == proto::FsInfo::kDirectory) return std::string(kDirectoryData) + fs.directory();
  if (!fs.has_s3()) return "a volume";
  return "s3://" + fs.s3().bucket() + (fs.s3().prefix().empty() ? "" : "/" + fs.s3().prefix());
}

Status DescribeData(const ObjectsOptions& options, proto::CreateFsRequest* request) {
  if (!options.data) {
    return {Code::kInvalid,
            "--data is needed, the place of the file system's data: dir:PATH, a directory that every machine "
            "that mounts it "
            "reaches under this path, or s3://BUCKET/PREFIX"};
  }
  if (options.data->starts_with(kDirectoryData)) {
    const std::string directory = DirectoryOf(*options.data);
    if (!directory.starts_with('/'))
      return {Code::kInvalid, "--data dir:PATH: '" + directory + "' is no absolute path"};
    if (options.has_s3_settings())
      return {Code::kInvalid, "--s3-… say how to reach a bucket, but the data are to lie in " + directory};
    request->set_directory(directory);
    return {};
  }
  if (!options.data->starts_with("s3://"))
    return {Code::kInvalid, "--data '" + *options.data + "' is neither dir:PATH nor s3://BUCKET/PREFIX"};
  ASSIGN_OR_RETURN(const StoreUrl place, ChoosePlace({}, /*fresh=*/true, options, "the file system"));
  ASSIGN_OR_RETURN(const auto location, object::s3::Location::Parse(place.data));
  proto::S3Info& s3 = *request->mutable_s3();
  s3.set_endpoint(place.s3_endpoint);
  s3.set_region(place.s3_region);
  s3.set_style(place.s3_style);
  s3.set_sse(place.s3_sse);
  s3.set_storage_class(place.s3_storage_class);
  s3.set_bucket(location.bucket);
  s3.set_prefix(location.prefix);
  return {};
}

Status ClaimData(Disk& disk, const proto::FsInfo& fs, const ObjectsOptions& options) {
  if (fs.storage_case() == proto::FsInfo::kDirectory) {
    const bool elsewhere = options.data && options.data->starts_with(kDirectoryData);
    const std::string directory = elsewhere ? DirectoryOf(*options.data) : fs.directory();
    RETURN_IF_ERROR(CheckStorePath(directory, options));
    return ClaimDirectory(disk, directory, fs);
  }
  ASSIGN_OR_RETURN(const StoreUrl place, S3Place(fs, options));
  ASSIGN_OR_RETURN(const OpenedObjects claimed,
                   OpenS3Objects(disk, OwnerOf(fs), place, options, ObjectsUse::kMake));
  return {};
}

Result<OpenedObjects> OpenData(Disk& disk, const proto::FsInfo& fs, const ObjectsOptions& options,
                               bool read_only, std::shared_ptr<MetadataGeneration> metadata) {
  if (fs.storage_case() == proto::FsInfo::kDirectory) {
    std::string directory = fs.directory();
    if (options.data) {
      if (!options.data->starts_with(kDirectoryData))
        return Fail(Code::kInvalid, "the data of '" + fs.fs_name() + "' lie in the directory " + directory +
                                        "; --data can say where that is on this machine: dir:PATH");
      directory = DirectoryOf(*options.data);
    }
    RETURN_IF_ERROR(CheckStorePath(directory, options));
    Status status = CheckMarker(disk, directory, fs);
    if (status.code() == Code::kNotFound) {
      return Fail(Code::kNotFound, directory + kMarker + " is missing, so the data of '" + fs.fs_name() +
                                       "' are not there: is the disk that holds them mounted on this "
                                       "machine? If they are at another path here, "
                                       "say so with --data dir:PATH");
    }
    RETURN_IF_ERROR(status);
    if (!read_only) RETURN_IF_ERROR(disk.MakeDir(directory + kObjects));
    OpenedObjects opened;
    opened.store = object::MakeDirectoryStore(disk, directory + kObjects);
    opened.unclaim = [&disk, directory] { return UnclaimDirectory(disk, directory); };
    if (metadata != nullptr && !read_only)
      RETURN_IF_ERROR(GuardDirectoryStore(disk, directory, fs.uuid(), std::move(metadata), &opened));
    return opened;
  }
  if (!fs.has_s3())
    return Fail(Code::kNotSupported,
                "the data of '" + fs.fs_name() + "' lie on a volume, which this version cannot read");
  if (options.data)
    return Fail(Code::kInvalid, "the data of '" + fs.fs_name() + "' lie in " + DataText(fs) +
                                    ", as the MDS knows; leave --data out");
  ASSIGN_OR_RETURN(const StoreUrl place, S3Place(fs, options));
  return OpenS3Objects(disk, OwnerOf(fs), place, options, read_only ? ObjectsUse::kRead : ObjectsUse::kUse,
                       std::move(metadata));
}

Status DescribeCodes(const DataStackOptions& stack, proto::CreateFsRequest* request) {
  FsDescription fresh{.uuid = request->uuid()};
  std::optional<DataKey> key;
  RETURN_IF_ERROR(ChooseCodes(stack, &fresh, &key));
  if (fresh.compress != object::Compression::kNone)
    request->mutable_codes()->set_compression(std::string(object::CompressionName(fresh.compress)));
  if (fresh.wrapped_key.empty()) return {};
  ASSIGN_OR_RETURN(const std::string with, object::WrappedWith(fresh.wrapped_key));
  request->mutable_codes()->set_encrypted_with(with);
  request->mutable_codes()->set_wrapped_key(fresh.wrapped_key);
  return {};
}

Result<FsDescription> DescriptionOf(const proto::FsInfo& fs) {
  FsDescription description = OwnerOf(fs);
  description.wrapped_key = fs.codes().wrapped_key();
  if (fs.codes().compression().empty()) return description;
  auto compress = object::ParseCompression(fs.codes().compression());
  if (!compress)
    return Fail(Code::kNotSupported, "'" + fs.fs_name() + "' is compressed by " + fs.codes().compression() +
                                         ", which this version does not know; mount it with a newer curvefs");
  description.compress = *compress;
  return description;
}

Status CheckUncoded(Disk& disk, const std::string& directory) {
  // With a last "." the parent of "a/objects" and of "a/objects/" is the same.
  const auto objects = (std::filesystem::path(directory) / ".").lexically_normal().parent_path();
  const std::string marker = objects.parent_path().string() + kMarker;
  auto text = disk.ReadWholeFile(marker, kMaxMarker);
  if (!text) return text.error().code() == Code::kNotFound ? Status() : text.error();
  const Json j = Json::parse(*text, nullptr, /*allow_exceptions=*/false);
  if (!j.is_object() || !j.contains("coded")) return {};
  return {Code::kNotSupported,
          marker + " says that the objects in " + directory +
              " are compressed or encrypted, and only the MDS knows how; mount it by name: "
              "mds://HOST:PORT/NAME"};
}

Result<uint64_t> DeleteData(const proto::FsInfo& fs, object::ObjectStore& objects,
                            const std::function<void(uint64_t)>& progress, uint64_t* foreign) {
  constexpr size_t kAtOnce = 1'000;
  uint64_t deleted = 0;
  *foreign = 0;
  for (ObjectId from(0);;) {
    std::vector<object::ObjectName> batch;
    uint64_t strange = 0;
    RETURN_IF_ERROR(objects.List(
        from,
        [&](const object::ObjectName& name) {
          if (name.fs.value == fs.fs_id())
            batch.push_back(name);
          else
            ++strange;
          return batch.size() < kAtOnce;
        },
        &strange));
    *foreign = std::max(*foreign, strange);
    if (batch.empty()) break;
    RETURN_IF_ERROR(objects.DeleteMany(batch));
    deleted += batch.size();
    progress(deleted);
    if (batch.size() < kAtOnce) break;
    from = batch.back().chunk;
  }
  return deleted;
}

}  // namespace curvefs::fs
