#include "fs/find_copyset.h"

#include <utility>

#include "admin/admin_client.h"
#include "fs/cluster_data.h"
#include "fs/cluster_generation.h"

namespace curvefs::fs {
namespace {

constexpr Duration kLook = std::chrono::seconds(2);

// Returns the status of the first replica that replies and has been formatted.
Result<proto::GetCopysetStatusResponse> Look(const MountSource& place, const std::string& cluster,
                                             const net::TlsFiles& tls) {
  bool unformatted = false;
  Status last{Code::kUnavailable, "no metaserver is named"};
  for (const net::Address& address : place.servers) {
    auto client = admin::AdminClient::To(address.ToString(), cluster, tls, kLook);
    if (!client) return Fail(std::move(client).error());
    proto::GetCopysetStatusRequest request;
    request.mutable_header()->set_copyset_id(place.copyset);
    auto response = client->Call<proto::GetCopysetStatusResponse>(admin::AdminCall::kStatus, request);
    if (response && !response->super_uuid().empty()) return response;
    unformatted |= response.has_value();
    if (response) continue;
    last = {response.error().code(), address.ToString() + ": " + response.error().message()};
  }
  if (unformatted) {
    return Fail(Code::kInvalid, "copyset " + std::to_string(place.copyset) +
                                    " holds no file system; 'curvefs copyset create --format' makes one");
  }
  return Fail(last.code(), "copyset " + std::to_string(place.copyset) +
                               " cannot be asked: " + last.message() +
                               "; 'curvefs copyset list --server HOST:PORT' shows what a metaserver has");
}

}  // namespace

Result<FoundCopyset> FindCopyset(Disk& disk, const MountSource& place, const std::string& cluster,
                                 const net::TlsFiles& tls, const std::string& token,
                                 const ObjectsOptions& objects, bool read_only) {
  const std::string dir = objects.data.value_or("");
  if (!dir.starts_with(kDirectoryData) || dir.size() == kDirectoryData.size()) {
    return Fail(Code::kInvalid, "--data dir:PATH is needed: a directory that every mount of " +
                                    place.ToString() + " reaches, and that holds its data");
  }
  const std::string path = dir.substr(kDirectoryData.size());
  ASSIGN_OR_RETURN(const bool there, disk.Exists(path));
  if (!there)
    return Fail(Code::kNotFound, "--data: " + path + " does not exist; make it first: mkdir " + path);
  ASSIGN_OR_RETURN(const auto reply, Look(place, cluster, tls));
  FoundCopyset found{.fs = FsId(reply.status().fs_id())};
  found.routes.partitions.push_back({.id = PartitionId(0), .copyset = place.copyset, .grows = true});
  found.routes.copysets[place.copyset] = place.servers;
  ASSIGN_OR_RETURN(auto metadata, MakeClusterGeneration({.name = place.ToString(),
                                                         .fs = found.fs,
                                                         .copyset = place.copyset,
                                                         .metaservers = place.servers,
                                                         .cluster = cluster,
                                                         .tls = tls,
                                                         .token = token}));
  const bool has_mds = !reply.status().fs_uuid().empty();
  proto::FsInfo fs;
  fs.set_fs_name(place.ToString());
  fs.set_uuid(has_mds ? reply.status().fs_uuid() : UuidText(reply.super_uuid()));
  fs.set_directory(path);
  auto marked = MarkedDirectory(disk, path);
  if (!marked && marked.error().code() == Code::kNotFound && !has_mds) {
    // Asking for generation 1 makes the leader confirm that it is still 0.
    ASSIGN_OR_RETURN(const auto state, metadata->Advance(1, /*step=*/0, /*wait=*/true));
    if (state.generation == 0) {
      RETURN_IF_ERROR(ClaimData(disk, fs, {}));
      marked = path;
    }
  }
  ASSIGN_OR_RETURN(found.directory, std::move(marked));
  RETURN_IF_ERROR(CheckUncoded(disk, found.directory + "/objects"));
  ObjectsOptions located = objects;
  located.data = std::string(kDirectoryData) + found.directory;
  ASSIGN_OR_RETURN(found.opened, OpenData(disk, fs, located, read_only, std::move(metadata)));
  return found;
}

}  // namespace curvefs::fs
