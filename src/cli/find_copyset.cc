#include "cli/find_copyset.h"

#include <utility>

#include "cli/admin_client.h"
#include "cli/cluster_data.h"

namespace curvefs::cli {
namespace {

constexpr Duration kLook = std::chrono::seconds(2);

// What the copyset says of itself, whichever replica answers first.
Result<proto::CopysetStatus> Look(const ClusterPlace& place, const std::string& cluster,
                                  const net::TlsFiles& tls) {
  Status last{Code::kUnavailable, "no metaserver is named"};
  for (const net::Address& address : place.servers) {
    auto client = AdminClient::To(address.ToString(), cluster, tls, kLook);
    if (!client) return Fail(std::move(client).error());
    proto::GetCopysetStatusRequest request;
    request.mutable_header()->set_copyset_id(place.copyset);
    auto response = client->Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, request);
    if (response) return response->status();
    last = {response.error().code(), address.ToString() + ": " + response.error().message()};
  }
  return Fail(last.code(), "copyset " + std::to_string(place.copyset) +
                               " cannot be asked: " + last.message() +
                               "; 'curvefs copyset list --server HOST:PORT' shows what a metaserver has");
}

}  // namespace

Result<FoundCopyset> FindCopyset(Disk& disk, const ClusterPlace& place, const std::string& cluster,
                                 const net::TlsFiles& tls, const std::optional<std::string>& data) {
  const std::string dir = data.value_or("");
  if (!dir.starts_with(kDirectoryData) || dir.size() == kDirectoryData.size()) {
    return Fail(Code::kInvalid, "--data dir:PATH is needed: a directory that every mount of " +
                                    place.ToString() + " reaches, and that holds its data");
  }
  const std::string path = dir.substr(kDirectoryData.size());
  CURVEFS_TRY(const bool there, disk.Exists(path));
  if (!there)
    return Fail(Code::kNotFound, "--data: " + path + " does not exist; make it first: mkdir " + path);
  CURVEFS_TRY(std::string directory, ObjectsDirectory(disk, path));
  CURVEFS_TRY(const proto::CopysetStatus status, Look(place, cluster, tls));
  if (status.fs_id() == 0) {
    return Fail(Code::kInvalid, "copyset " + std::to_string(place.copyset) +
                                    " holds no file system; 'curvefs copyset create --format' makes one");
  }
  client::Routes routes;
  routes.partitions.push_back({.id = PartitionId(0), .copyset = place.copyset, .grows = true});
  routes.copysets[place.copyset] = place.servers;
  return FoundCopyset{
      .fs = FsId(status.fs_id()), .routes = std::move(routes), .directory = std::move(directory)};
}

}  // namespace curvefs::cli
