#include "admin/health.h"

#include <algorithm>
#include <atomic>
#include <thread>
#include <utility>

#include "admin/file_systems.h"
#include "admin/topology.h"
#include "base/format.h"

namespace curvefs::admin {
namespace {

constexpr Duration kProbeDeadline = std::chrono::seconds(3);  // For one metaserver.
constexpr size_t kMaxConcurrentProbes = 16;
constexpr int kVoters = 3;

using Problems = std::vector<std::pair<Health::Level, std::string>>;

Result<proto::ListCopysetsResponse> ProbeMetaserver(const Cluster& cluster, const std::string& address) {
  ASSIGN_OR_RETURN(auto metaserver, cluster.ConnectMetaserver(address, kProbeDeadline));
  return metaserver.Call<proto::ListCopysetsResponse>(client::AdminCall::kList, proto::ListCopysetsRequest());
}

void ProbeMetaservers(const Cluster& cluster, ClusterReport* report) {
  const auto& all = report->topology.metaserver();
  std::vector<Result<proto::ListCopysetsResponse>> replies(static_cast<size_t>(all.size()),
                                                           Fail(Code::kUnavailable));
  std::atomic<int> next = 0;
  std::vector<std::thread> threads;
  for (size_t t = 0; t < std::min(kMaxConcurrentProbes, replies.size()); ++t) {
    threads.emplace_back([&] {
      for (int i = next++; i < all.size(); i = next++)
        replies[static_cast<size_t>(i)] = ProbeMetaserver(cluster, all.at(i).address());
    });
  }
  for (std::thread& thread : threads) thread.join();
  for (int i = 0; i < all.size(); ++i)
    report->metaservers.emplace(all.at(i).metaserver_id(), std::move(replies[static_cast<size_t>(i)]));
}

// Returns null if the replica's metaserver did not report it. The low 32 bits of a replica ID are the ID of
// its metaserver.
const proto::CopysetStatus* FindReplica(const ClusterReport& report, uint32_t copyset, uint64_t replica) {
  const auto reply = report.metaservers.find(static_cast<uint32_t>(replica));
  if (reply == report.metaservers.end() || !reply->second) return nullptr;
  for (const auto& status : reply->second->status()) {
    if (status.copyset_id() == copyset && status.replica_id() == replica) return &status;
  }
  return nullptr;
}

void EvaluateCopyset(const ClusterReport& report, const proto::Copyset& copyset, Health* health,
                     Problems* problems) {
  const uint32_t id = copyset.copyset_id();
  if (std::ranges::any_of(report.file_systems.fs(), [&](const proto::FsInfo& fs) {
        return fs.fs_id() == copyset.fs_id() && fs.incomplete();
      }))
    return;  // This is reported once for the whole file system.
  if (copyset.state() == proto::COPYSET_PLANNED) {
    problems->emplace_back(
        Health::kDegraded,
        fmt::format("copyset {} is not created yet: the MDS has not reached all of its metaservers", id));
    return;
  }
  bool has_leader = false;
  int replicas_up = 0;
  std::string missing, failures;
  for (const auto& peer : copyset.peer()) {
    const proto::CopysetStatus* status = FindReplica(report, id, peer.replica_id());
    const bool up = status != nullptr && status->failure() == proto::OK && !status->removed();
    has_leader |= up && status->leads();
    replicas_up += up;
    if (up) continue;
    missing += fmt::format("{}{}", missing.empty() ? "" : ", ", peer.replica_id());
    if (status != nullptr && status->failure() != proto::OK) {
      missing += fmt::format(" ({})", status->failure_message());
      failures += fmt::format("; replica {} has stopped ({})", peer.replica_id(), status->failure_message());
    }
  }
  health->copysets_with_leader += has_leader;
  const auto voters = std::ranges::count_if(copyset.peer(), [](const auto& peer) { return !peer.learner(); });
  health->copysets_fully_replicated += has_leader && missing.empty() && voters >= kVoters;
  if (!has_leader) {
    problems->emplace_back(Health::kBroken,
                           fmt::format("copyset {} has no leader: {} of {} replicas are up, and an election "
                                       "needs a majority{}",
                                       id, replicas_up, copyset.peer_size(), failures));
  } else if (!missing.empty()) {
    problems->emplace_back(Health::kDegraded, fmt::format("copyset {} is missing replica {}", id, missing));
  } else if (voters < kVoters) {
    problems->emplace_back(Health::kDegraded,
                           fmt::format("copyset {} has only {} voting replicas; 'curvefs status --operators' "
                                       "shows the progress of the repair",
                                       id, voters));
  }
}

void EvaluateMetadata(const ClusterReport& report, Health* health, Problems* problems) {
  for (const auto& metaserver : report.topology.metaserver()) {
    const uint32_t id = metaserver.metaserver_id();
    const auto reply = report.metaservers.find(id);
    if (reply != report.metaservers.end() && reply->second) {
      ++health->metaservers_up;
    } else if (metaserver.address().empty()) {
      problems->emplace_back(
          Health::kDegraded,
          fmt::format("metaserver {0} has no address: it is starting, or it was replaced. If "
                      "it was replaced, run 'curvefs topology delete metaserver {0}'",
                      id));
    } else {
      problems->emplace_back(
          Health::kDegraded,
          fmt::format("metaserver {} at {} is unreachable{}", id, metaserver.address(),
                      reply == report.metaservers.end() ? "" : ": " + reply->second.error().message()));
    }
  }
  for (const auto& fs : report.file_systems.fs()) {
    if (!fs.incomplete() || fs.state() != proto::FS_NEW) continue;
    problems->emplace_back(
        Health::kDegraded,
        fmt::format("the creation of file system '{}' has not completed; repeat 'curvefs fs "
                    "create', or delete it",
                    fs.fs_name()));
  }
  for (const auto& copyset : report.copysets.copyset()) EvaluateCopyset(report, copyset, health, problems);
}

}  // namespace

Result<ClusterReport> CollectClusterReport(Cluster& cluster) {
  ClusterReport report;
  // This call waits for a leader, so it comes before the probes of the individual MDS servers.
  auto topology = ListTopology(cluster);
  report.mds = cluster.mds().Probe();
  if (!topology) {
    for (const client::MdsProbe& mds : report.mds) {
      if (mds.answers.ok()) return report;
    }
    return Fail(topology.error());
  }
  report.topology = *std::move(topology);
  ASSIGN_OR_RETURN(report.copysets, ListCopysets(cluster));
  ASSIGN_OR_RETURN(report.file_systems, ListFileSystems(cluster));
  ProbeMetaservers(cluster, &report);
  return report;
}

const char* LevelName(Health::Level level) {
  return level == Health::kHealthy ? "healthy" : level == Health::kDegraded ? "degraded" : "broken";
}

Health EvaluateHealth(const ClusterReport& report) {
  Health health;
  Problems problems;
  for (const client::MdsProbe& mds : report.mds) {
    if (mds.leads) health.leader = mds.address;
    if (!mds.answers.ok()) {
      problems.emplace_back(Health::kDegraded,
                            fmt::format("MDS {} is unreachable: {}", mds.address, mds.answers.message()));
    }
  }
  if (health.leader.empty()) {
    problems.emplace_back(
        Health::kBroken,
        "no MDS is the leader, so file systems cannot be created, updated or mounted; check "
        "that a majority of the etcd members is up");
  } else {
    EvaluateMetadata(report, &health, &problems);
  }
  std::ranges::stable_sort(problems, [](const auto& a, const auto& b) { return a.first > b.first; });
  if (!problems.empty()) health.level = problems.front().first;
  for (auto& problem : problems) health.problems.push_back(std::move(problem.second));
  return health;
}

}  // namespace curvefs::admin
