#include "client/fs/find_copyset.h"

#include <utility>

#include "client/cluster/rpc/admin_client.h"
#include "client/fs/cluster_data.h"
#include "client/fs/cluster_generation.h"
#include "common/base/format.h"
#include "common/base/uuid.h"

namespace curvefs::fs {
namespace {

constexpr Duration kStatusTimeout = std::chrono::seconds(2);

// Returns the status of the first replica that replies and has been formatted.
Result<proto::GetCopysetStatusResponse> FetchCopysetStatus(const MountSource& source,
                                                           const std::string& cluster,
                                                           const net::TlsFiles& tls) {
  bool unformatted = false;
  Status last{Code::kUnavailable, "no metaserver address was given"};
  for (const net::Address& address : source.servers) {
    auto client = client::AdminClient::To(address.ToString(), cluster, tls, kStatusTimeout);
    if (!client) return Fail(std::move(client).error());
    proto::GetCopysetStatusRequest request;
    request.mutable_header()->set_copyset_id(source.copyset);
    request.mutable_header()->set_fs_id(source.tenant);
    auto response = client->Call<proto::GetCopysetStatusResponse>(client::AdminCall::kStatus, request);
    if (response && response->status().fs_id() == 0 && source.tenant == 0) {
      return Fail(Code::kInvalid,
                  fmt::format("copyset {} is shared; append the id of the file system, as in {}/FS_ID",
                              source.copyset, source.ToString()));
    }
    if (response && source.tenant != 0 && response->status().fs_id() != source.tenant) {
      last = {Code::kNotFound, fmt::format("it does not hold file system {}", source.tenant)};
      continue;
    }
    if (response && !response->super_uuid().empty()) return response;
    unformatted |= response.has_value();
    if (response) continue;
    last = {response.error().code(), address.ToString() + ": " + response.error().message()};
  }
  if (unformatted) {
    return Fail(
        Code::kInvalid,
        fmt::format("copyset {} holds no file system; create one with 'curvefs copyset create --format'",
                    source.copyset));
  }
  return Fail(last.code(),
              fmt::format("cannot get the status of copyset {}: {}; 'curvefs copyset list --server "
                          "HOST:PORT' shows the copysets of a metaserver",
                          source.copyset, last.message()));
}

}  // namespace

Result<FoundCopyset> FindCopyset(Disk& disk, const MountSource& source, const std::string& cluster,
                                 const net::TlsFiles& tls, const std::string& token,
                                 const ObjectsOptions& objects, bool read_only) {
  const std::string dir = objects.data.value_or("");
  if (!dir.starts_with(kDirectoryData) || dir.size() == kDirectoryData.size()) {
    return Fail(Code::kInvalid,
                fmt::format("{} needs --data dir:PATH, the data directory that all its mounts share",
                            source.ToString()));
  }
  const std::string path = dir.substr(kDirectoryData.size());
  ASSIGN_OR_RETURN(const bool exists, disk.Exists(path));
  if (!exists)
    return Fail(Code::kNotFound,
                fmt::format("the data directory {0} does not exist; create it with 'mkdir {0}'", path));
  ASSIGN_OR_RETURN(const auto reply, FetchCopysetStatus(source, cluster, tls));
  FoundCopyset found{.fs = FsId(reply.status().fs_id())};
  found.routes.partitions.push_back({.id = PartitionId(0), .copyset = source.copyset, .grows = true});
  found.routes.copysets[source.copyset] = source.servers;
  ASSIGN_OR_RETURN(auto metadata, MakeClusterGeneration({.name = source.ToString(),
                                                         .fs = found.fs,
                                                         .copyset = source.copyset,
                                                         .metaservers = source.servers,
                                                         .cluster = cluster,
                                                         .tls = tls,
                                                         .token = token}));
  const bool has_mds = !reply.status().fs_uuid().empty();
  proto::FsInfo fs;
  fs.set_fs_name(source.ToString());
  fs.set_uuid(has_mds ? reply.status().fs_uuid() : UuidText(reply.super_uuid()));
  fs.set_directory(path);
  auto marked = FindStoreRoot(disk, path);
  if (!marked && marked.error().code() == Code::kNotFound && !has_mds) {
    // Asking for generation 1 makes the leader confirm that it is still 0.
    ASSIGN_OR_RETURN(const auto state, metadata->Advance(1, /*step=*/0, /*wait=*/true));
    if (state.generation == 0) {
      RETURN_IF_ERROR(ClaimDataStore(disk, fs, {}));
      marked = path;
    }
  }
  ASSIGN_OR_RETURN(found.directory, std::move(marked));
  RETURN_IF_ERROR(CheckNoCodecs(disk, found.directory + "/objects"));
  ObjectsOptions located = objects;
  located.data = std::string(kDirectoryData) + found.directory;
  ASSIGN_OR_RETURN(found.opened, OpenDataStore(disk, fs, located, read_only, std::move(metadata)));
  return found;
}

}  // namespace curvefs::fs
