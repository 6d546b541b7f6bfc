#include "tools/admin/activity.h"

#include <absl/strings/numbers.h>
#include <absl/strings/str_split.h>

#include <algorithm>
#include <ranges>
#include <set>
#include <tuple>
#include <utility>

#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "meta/proto/client_id.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/json.h"

namespace curvefs::admin {
namespace {

constexpr uint64_t kRateLifetimeMs = 6'000;  // A busy mount reports every two seconds.

// A mount is not trusted to report sensible numbers.
proto::MountReport CurrentReport(const proto::ListMountReportsResponse::Entry& entry) {
  proto::MountReport report = entry.report();
  const auto rate = [&](double value) {
    return entry.silent_ms() <= kRateLifetimeMs && value > 0 ? std::min(value, 1e15) : 0;
  };
  report.set_operations_per_second(rate(report.operations_per_second()));
  report.set_read_bytes_per_second(rate(report.read_bytes_per_second()));
  report.set_written_bytes_per_second(rate(report.written_bytes_per_second()));
  report.set_mean_latency_us(rate(report.mean_latency_us()));
  report.set_version(TruncatePrintable(report.version(), 32));
  report.set_store_error(ToPrintable(report.store_error()));
  return report;
}

struct SessionListing {
  std::vector<proto::SessionInfo> sessions;
  std::set<uint32_t> missing;  // The copysets for which no leader has replied.
};

Result<SessionListing> ListSessions(const Cluster& cluster, const ClusterReport& report) {
  std::vector<std::string> addresses;
  for (const auto& [id, probed] : report.metaservers) {
    if (probed.reply) addresses.push_back(report.AddressOf(id));
  }
  std::vector<Result<proto::ListSessionsResponse>> replies(addresses.size());
  ForEachInParallel(addresses.size(), [&](size_t i) {
    replies[i] = CallMetaserver<proto::ListSessionsResponse>(
        cluster, addresses[i], client::AdminCall::kListSessions, proto::ListSessionsRequest());
  });
  SessionListing listing;
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    if (copyset.state() == proto::COPYSET_READY &&
        std::ranges::count(report.FileSystemsIn(copyset), proto::FS_INITED, &proto::FsInfo::state) > 0)
      listing.missing.insert(copyset.copyset_id());
  }
  for (const auto& reply : replies) {
    if (!reply && reply.error().code() == Code::kNotPermitted) return Fail(reply.error());
    if (!reply) continue;
    listing.sessions.insert(listing.sessions.end(), reply->session().begin(), reply->session().end());
    for (const uint64_t id : reply->copyset_id()) listing.missing.erase(static_cast<uint32_t>(id));
  }
  return listing;
}

Result<ClusterReport> CollectFromLeader(Cluster& cluster) {
  ASSIGN_OR_RETURN(ClusterReport report, CollectClusterReport(cluster, Verification::kNone));
  if (report.mds_leader().empty())
    return Fail(Code::kUnavailable, "no MDS is the leader; see 'curvefs status'");
  return report;
}

// Returns the `max_rows` keys with the highest load, in descending order, and omits idle ones.
template <typename Key>
std::vector<Key> Busiest(const std::map<Key, double>& loads, size_t max_rows) {
  std::multimap<double, Key, std::greater<>> by_load;
  for (const auto& [key, load] : loads) by_load.emplace(load, key);
  std::vector<Key> keys;
  for (const auto& [load, key] : by_load) {
    if (load > 0 && keys.size() < max_rows) keys.push_back(key);
  }
  return keys;
}

// The load of a row is the sum of the fields `first` and `second`.
Json BusiestRows(const Json& rows, size_t max_rows, const char* first, const char* second) {
  std::map<uint64_t, double> loads;
  for (size_t i = 0; i < rows.size(); ++i)
    loads[i] = rows[i][first].get<double>() + rows[i][second].get<double>();
  Json busiest = Json::array();
  for (const uint64_t i : Busiest(loads, max_rows)) busiest.push_back(rows[i]);
  return busiest;
}

// The directory may be deleted before its path has been found. The result is then that of an ancestor.
std::string DescribeDirectory(NamespaceInspector& inspector, uint32_t fs, uint64_t dir) {
  constexpr int kAttempts = 8;
  for (int attempt = 0; dir != 0 && attempt < kAttempts; ++attempt) {
    if (std::string path = inspector.PathOf(fs, dir); !path.empty()) return path;
    const uint64_t remaining = inspector.DirectoriesOf(fs, {dir})[dir];
    if (remaining == dir) return fmt::format("<inode {}>", dir);
    dir = remaining;
  }
  return "<new or deleted files>";
}

// Estimates from samples the operations on each directory and on the files directly in it.
Json BusiestDirectories(Cluster& cluster, const ClusterReport& report, const std::vector<ClientInfo>& clients,
                        size_t max_rows) {
  constexpr size_t kMaxInodesPerFs = 2'000;
  std::map<uint32_t, std::map<uint64_t, double>> sampled;  // Operations per second, by file system and inode.
  for (const ClientInfo& client : clients) {
    for (const uint64_t inode : client.report.sampled_inode_id())
      sampled[client.fs_id][inode] +=
          client.report.operations_per_second() / client.report.sampled_inode_id_size();
  }
  NamespaceInspector inspector(cluster, report);
  std::map<std::pair<uint32_t, uint64_t>, double> by_directory;
  for (const auto& [fs, weights] : sampled) {
    const std::vector<uint64_t> inodes = Busiest(weights, kMaxInodesPerFs);
    std::map<uint64_t, uint64_t> directory_of = inspector.DirectoriesOf(fs, inodes);
    for (const uint64_t inode : inodes) by_directory[{fs, directory_of[inode]}] += weights.at(inode);
  }
  std::map<std::pair<uint32_t, std::string>, double> by_path;
  for (const auto& [fs, dir] : Busiest(by_directory, max_rows))
    by_path[{fs, DescribeDirectory(inspector, fs, dir)}] += by_directory[{fs, dir}];
  Json directories = Json::array();
  for (const auto& [fs, path] : Busiest(by_path, max_rows))
    directories.push_back({{"fs", report.FindFs(fs)->fs_name()},
                           {"path", path},
                           {"operations_per_second", by_path[{fs, path}]}});
  return directories;
}

}  // namespace

ClientInfo ParseSessionOwner(const std::string& owner) {
  ClientInfo client{.id = proto::ClientIdOf(owner), .path = ToPrintable(owner)};
  const std::vector<std::string> words = absl::StrSplit(owner, absl::MaxSplits(' ', 3));
  if (words.size() == 4 && words[0] == client.id && absl::SimpleAtoi(words[2], &client.pid)) {
    client.host = ToPrintable(words[1]);
    client.path = ToPrintable(words[3]);
  }
  return client;
}

Result<std::vector<ClientInfo>> ListClients(const Cluster& cluster, const ClusterReport& report) {
  ASSIGN_OR_RETURN(const SessionListing listing, ListSessions(cluster, report));
  if (!listing.missing.empty())
    cluster.Warn(fmt::format("the sessions of copyset {} are missing, because no leader replied",
                             fmt::join(listing.missing, ", ")));
  std::map<std::pair<uint32_t, std::string>, ClientInfo> clients;  // By file system and id.
  for (const proto::SessionInfo& session : listing.sessions) {
    ClientInfo parsed = ParseSessionOwner(session.owner());
    parsed.silent_ms = session.idle_ms();
    ClientInfo& client = clients.try_emplace({session.fs_id(), parsed.id}, parsed).first->second;
    if (!session.address().empty()) client.address = session.address();
    client.silent_ms = std::min(client.silent_ms, session.idle_ms());
    client.open_files += session.open_files();
    client.locks += session.locks();
    client.delegations += session.delegations();
    client.requests += session.requests();
  }
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    for (const proto::Mountpoint& mount : fs.mountpoints()) {
      const auto entry = report.mounts.find(mount.session_id());
      if (mount.client_id().empty() || entry == report.mounts.end()) continue;
      const ClientInfo from_mds{.id = mount.client_id(),
                                .host = ToPrintable(mount.host()),
                                .path = ToPrintable(mount.mount_dir()),
                                .pid = entry->second.report().pid(),
                                .silent_ms = entry->second.silent_ms()};
      ClientInfo& client = clients.try_emplace({fs.fs_id(), mount.client_id()}, from_mds).first->second;
      client.silent_ms = std::min(client.silent_ms, from_mds.silent_ms);
      client.token_id = mount.token_id();
      if (client.address.empty()) client.address = entry->second.address();
      client.report = CurrentReport(entry->second);
    }
  }
  std::vector<ClientInfo> list;
  for (auto& [key, client] : clients) {
    const proto::FsInfo* fs = report.FindFs(key.first);
    if (fs == nullptr) continue;
    client.fs_id = key.first;
    client.fs = fs->fs_name();
    list.push_back(std::move(client));
  }
  std::ranges::sort(list, {}, [](const ClientInfo& c) { return std::tie(c.fs, c.host, c.path, c.id); });
  return list;
}

Result<ClientInfo> EvictClient(Cluster& cluster, const std::string& id) {
  ASSIGN_OR_RETURN(const ClusterReport report, CollectFromLeader(cluster));
  ASSIGN_OR_RETURN(const std::vector<ClientInfo> clients, ListClients(cluster, report));
  const auto client = std::ranges::find(clients, id, &ClientInfo::id);
  if (client == clients.end())
    return Fail(Code::kNotFound,
                fmt::format("no client has the id '{}'; see 'curvefs client list'", ToPrintable(id)));
  proto::EvictClientRequest request;
  request.set_client_id(id);
  RETURN_IF_ERROR(
      StatusOnly(cluster.mds().Call<proto::EvictClientResponse>("MonitorService/EvictClient", request)));
  for (const SteadyTime deadline = Clock::System().Steady() + cluster.options().timeout;;
       SleepFor(std::chrono::milliseconds(20))) {
    ASSIGN_OR_RETURN(const SessionListing listing, ListSessions(cluster, report));
    const bool unknown = std::ranges::any_of(report.copysets.copyset(), [&](const proto::Copyset& copyset) {
      return HoldsFs(copyset, client->fs_id) && listing.missing.contains(copyset.copyset_id());
    });
    if (!unknown && std::ranges::none_of(listing.sessions, [&](const auto& session) {
          return proto::ClientIdOf(session.owner()) == id;
        }))
      return *client;
    if (Clock::System().Steady() > deadline) {
      return Fail(Code::kTimedOut,
                  fmt::format("client {} is evicted, but not every copyset has confirmed that it is fenced; "
                              "they fence it as soon as they work again. See 'curvefs status'",
                              id));
    }
  }
}

Result<Json> ListEvents(Cluster& cluster, uint64_t after) {
  proto::ListEventsRequest request;
  request.set_after(after);
  ASSIGN_OR_RETURN(const auto listed,
                   cluster.mds().Call<proto::ListEventsResponse>("MonitorService/ListEvents", request));
  Json events = Json::array();
  for (const proto::Event& e : listed.event())
    events.push_back({{"number", e.number()},
                      {"time", JsonTime({e.time_ns()})},
                      {"kind", e.kind()},
                      {"warning", e.warning()},
                      {"text", e.text()},
                      {"actor", e.actor()}});
  return events;
}

// ---- NamespaceInspector

Result<uint32_t> NamespaceInspector::CopysetOf(uint32_t fs, uint64_t inode) {
  if (!partitions_.contains(fs)) {
    ASSIGN_OR_RETURN(partitions_[fs], ListPartitions(cluster_, fs));
  }
  const auto& all = partitions_[fs].partition();
  const auto found =
      std::ranges::find(all, PartitionOf(InodeId(inode)).value, &proto::Partition::partition_id);
  if (found == all.end()) return Fail(Code::kNotFound, fmt::format("inode {} is in no partition", inode));
  return found->copyset_id();
}

template <typename Response, typename Request>
Result<Response> NamespaceInspector::CallLeader(uint32_t fs, uint32_t copyset, client::AdminCall call,
                                                Request request) {
  const auto row = std::ranges::find(report_.copysets.copyset(), copyset, &proto::Copyset::copyset_id);
  const proto::CopysetStatus* leader =
      row != report_.copysets.copyset().end() ? report_.FindLeader(*row) : nullptr;
  if (leader == nullptr) return Fail(Code::kNotLeader, fmt::format("copyset {} has no leader", copyset));
  request.mutable_header()->set_copyset_id(copyset);
  request.mutable_header()->set_fs_id(fs);
  return CallMetaserver<Response>(cluster_, report_.AddressOf(leader->replica_id()), call, request);
}

std::map<uint64_t, proto::InspectInodesResponse::Entry> NamespaceInspector::Inspect(
    uint32_t fs, const std::set<uint64_t>& inodes) {
  std::map<uint32_t, proto::InspectInodesRequest> requests;
  for (const uint64_t inode : inodes) {
    if (const auto copyset = CopysetOf(fs, inode)) requests[*copyset].add_inode_id(inode);
  }
  std::map<uint64_t, proto::InspectInodesResponse::Entry> entries;
  for (const auto& [copyset, request] : requests) {
    const auto reply =
        CallLeader<proto::InspectInodesResponse>(fs, copyset, client::AdminCall::kInspectInodes, request);
    for (int i = 0; reply && i < std::min(reply->inode_size(), request.inode_id_size()); ++i)
      entries[request.inode_id(i)] = reply->inode(i);
  }
  return entries;
}

std::map<uint64_t, uint64_t> NamespaceInspector::DirectoriesOf(uint32_t fs,
                                                               const std::vector<uint64_t>& inodes) {
  constexpr int kMaxDeletedAncestors = 64;
  std::map<uint64_t, uint64_t> directories;
  std::multimap<uint64_t, uint64_t> pending;  // From the next inode to inspect, to one of `inodes`.
  for (const uint64_t inode : inodes) pending.emplace(inode, inode);
  for (int level = 0; !pending.empty() && level <= kMaxDeletedAncestors; ++level) {
    const auto next = std::views::keys(pending);
    auto entries = Inspect(fs, {next.begin(), next.end()});
    for (const auto& [at, inode] : std::exchange(pending, {})) {
      const proto::InspectInodesResponse::Entry& entry = entries[at];
      if (entry.parent_inode_id() != 0) {
        directories[inode] = entry.is_directory() ? at : entry.parent_inode_id();
      } else if (entry.former_parent_inode_id() != 0) {
        pending.emplace(entry.former_parent_inode_id(), inode);
      }
    }
  }
  return directories;
}

std::string NamespaceInspector::PathOf(uint32_t fs, uint64_t dir) {
  const proto::FsInfo* info = report_.FindFs(fs);
  if (dir == kRootInode.value || (info != nullptr && dir == info->root_inode_id())) return "/";
  // The empty entry also ends a cycle, which concurrent renames could produce.
  if (const auto [known, added] = paths_.try_emplace({fs, dir}); !added) return known->second;
  const auto find = [&]() -> Result<std::string> {
    proto::InspectInodesRequest get;
    get.add_inode_id(dir);
    ASSIGN_OR_RETURN(const uint32_t copyset, CopysetOf(fs, dir));
    ASSIGN_OR_RETURN(const auto got, CallLeader<proto::InspectInodesResponse>(
                                         fs, copyset, client::AdminCall::kInspectInodes, get));
    if (got.inode_size() != 1 || got.inode(0).parent_inode_id() == 0) return "";
    proto::InspectDirectoryRequest search;
    search.set_inode_id(got.inode(0).parent_inode_id());
    search.set_find_inode_id(dir);
    ASSIGN_OR_RETURN(const uint32_t parent_copyset, CopysetOf(fs, search.inode_id()));
    ASSIGN_OR_RETURN(const auto found, CallLeader<proto::InspectDirectoryResponse>(
                                           fs, parent_copyset, client::AdminCall::kInspectDirectory, search));
    const std::string parent = found.entry().empty() ? "" : PathOf(fs, search.inode_id());
    return parent.empty() ? "" : (parent == "/" ? "" : parent) + "/" + ToPrintable(found.entry(0).name());
  };
  const std::string path = find().value_or("");
  return paths_[{fs, dir}] = path;
}

Result<proto::InspectDirectoryResponse> NamespaceInspector::UsageBelow(uint32_t fs, uint64_t dir) {
  const auto inspect = [&](uint64_t inode, bool usage_only) -> Result<proto::InspectDirectoryResponse> {
    ASSIGN_OR_RETURN(const uint32_t copyset, CopysetOf(fs, inode));
    proto::InspectDirectoryRequest request;
    request.set_inode_id(inode);
    request.set_usage_only(usage_only);
    return CallLeader<proto::InspectDirectoryResponse>(fs, copyset, client::AdminCall::kInspectDirectory,
                                                       request);
  };
  ASSIGN_OR_RETURN(proto::InspectDirectoryResponse directory, inspect(dir, /*usage_only=*/false));
  for (const auto& entry : directory.remote_entry()) {
    if (!entry.is_directory()) continue;
    ASSIGN_OR_RETURN(const auto remote, inspect(entry.inode_id(), /*usage_only=*/true));
    *(*directory.add_entry() = entry).mutable_usage() = remote.usage();
  }
  return directory;
}

Result<proto::InspectRetentionResponse> NamespaceInspector::Retention(uint32_t fs) {
  proto::InspectRetentionResponse total;
  for (const proto::Copyset& copyset : report_.copysets.copyset()) {
    if (!HoldsFs(copyset, fs) || copyset.state() != proto::COPYSET_READY) continue;
    ASSIGN_OR_RETURN(auto part, CallLeader<proto::InspectRetentionResponse>(
                                    fs, copyset.copyset_id(), client::AdminCall::kInspectRetention,
                                    proto::InspectRetentionRequest()));
    part.set_trash_entries(part.trash_entries() + total.trash_entries());
    total.MergeFrom(part);
  }
  return total;
}

// ---- Load

Result<proto::MountReport> SumMountRates(Cluster& cluster) {
  ASSIGN_OR_RETURN(const auto mounts,
                   cluster.mds().Call<proto::ListMountReportsResponse>("MonitorService/ListMountReports",
                                                                       proto::ListMountReportsRequest()));
  proto::MountReport sum;
  double busy_us = 0;
  for (const auto& entry : mounts.mount()) {
    const proto::MountReport report = CurrentReport(entry);
    sum.set_operations_per_second(sum.operations_per_second() + report.operations_per_second());
    sum.set_read_bytes_per_second(sum.read_bytes_per_second() + report.read_bytes_per_second());
    sum.set_written_bytes_per_second(sum.written_bytes_per_second() + report.written_bytes_per_second());
    busy_us += report.mean_latency_us() * report.operations_per_second();
  }
  if (busy_us > 0) sum.set_mean_latency_us(busy_us / sum.operations_per_second());
  return sum;
}

Result<Json> MeasureLoad(Cluster& cluster, Duration interval, size_t max_rows) {
  ASSIGN_OR_RETURN(const ClusterReport before, CollectFromLeader(cluster));
  ASSIGN_OR_RETURN(const std::vector<ClientInfo> clients_before, ListClients(cluster, before));
  const SteadyTime began = Clock::System().Steady();
  SleepFor(interval);
  ASSIGN_OR_RETURN(const ClusterReport report, CollectFromLeader(cluster));
  ASSIGN_OR_RETURN(const std::vector<ClientInfo> clients, ListClients(cluster, report));
  const double seconds = std::chrono::duration<double>(Clock::System().Steady() - began).count();
  // A counter starts again at 0 after a restart or an election.
  const auto rate = [&](uint64_t now, uint64_t earlier) {
    return static_cast<double>(now >= earlier ? now - earlier : now) / seconds;
  };

  Json client_rows = Json::array(), copyset_rows = Json::array();
  std::map<std::pair<uint32_t, std::string>, uint64_t> requests_before;
  for (const ClientInfo& client : clients_before)
    requests_before[{client.fs_id, client.id}] = client.requests;
  for (const ClientInfo& client : clients) {
    client_rows.push_back(ClientToJson(client));
    client_rows.back()["requests_per_second"] =
        rate(client.requests, requests_before[{client.fs_id, client.id}]);
  }
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::CopysetStatus* leader = report.FindLeader(copyset);
    const proto::CopysetStatus* earlier =
        leader != nullptr ? before.FindReplica(copyset.copyset_id(), leader->replica_id()) : nullptr;
    const std::vector<const proto::FsInfo*> held = report.FileSystemsIn(copyset);
    if (earlier == nullptr || held.empty()) continue;
    const std::string fs =
        held.size() == 1 ? held[0]->fs_name() : fmt::format("<{}>", CountOf(held.size(), "file system"));
    const double reads = rate(leader->load().reads(), earlier->load().reads());
    const double mutations = rate(leader->load().mutations(), earlier->load().mutations());
    if (reads + mutations == 0) continue;
    const double busy = rate(leader->load().request_us(), earlier->load().request_us()) / 1e6;
    copyset_rows.push_back({{"id", copyset.copyset_id()},
                            {"fs", fs},
                            {"leader", report.AddressOf(leader->replica_id())},
                            {"reads_per_second", reads},
                            {"mutations_per_second", mutations},
                            {"mean_latency_seconds", busy / (reads + mutations)}});
  }
  return Json{{"clients", BusiestRows(client_rows, max_rows, "operations_per_second", "requests_per_second")},
              {"directories", BusiestDirectories(cluster, report, clients, max_rows)},
              {"copysets", BusiestRows(copyset_rows, max_rows, "reads_per_second", "mutations_per_second")}};
}

}  // namespace curvefs::admin
