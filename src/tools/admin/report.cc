#include "tools/admin/report.h"

#include <algorithm>
#include <atomic>
#include <thread>
#include <utility>

#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/topology.h"

namespace curvefs::admin {
namespace {

constexpr size_t kMaxConcurrentProbes = 16;
constexpr Duration kCatchUpTime = std::chrono::seconds(2), kReprobePause = std::chrono::milliseconds(100);

bool IsRunning(const proto::CopysetStatus* replica) {
  return replica != nullptr && replica->failure() == proto::OK && !replica->removed();
}

template <typename Response, typename Call>
void TimeProbe(Probed<Response>* probed, const Call& call) {
  const Timestamp sent = Clock::System().Wall();
  const SteadyTime began = Clock::System().Steady();
  probed->reply = call();
  probed->round_trip = Clock::System().Steady() - began;
  if (probed->reply)
    probed->clock_offset =
        Duration(probed->reply->server().wall_time_ns() - sent.ns) - probed->round_trip / 2;
}

std::vector<MdsReport> ProbeMdsServers(Cluster& cluster, const proto::ListTopologyResponse& topology) {
  std::vector<client::MdsProbe> probes = cluster.mds().Probe();
  // --mds may name only some of the hosts.
  for (const proto::Host& host : topology.host()) {
    if (host.role() == proto::Host::VOTER &&
        !std::ranges::count(probes, host.address(), &client::MdsProbe::address))
      probes.push_back({.address = host.address()});
  }
  std::vector<MdsReport> reports(probes.size());
  ForEachInParallel(probes.size(), [&](size_t i) {
    reports[i].address = probes[i].address;
    reports[i].leads = probes[i].leads;
    TimeProbe(&reports[i], [&]() -> Result<proto::GetMdsReportResponse> {
      RETURN_IF_ERROR(probes[i].answers);
      ASSIGN_OR_RETURN(auto servers, client::ParseMdsList(probes[i].address));
      ASSIGN_OR_RETURN(const auto mds, client::MdsClient::Create({.servers = std::move(servers),
                                                                  .tls = cluster.options().tls,
                                                                  .timeout = kServerProbeTimeout,
                                                                  .exact_servers = true}));
      return mds->Call<proto::GetMdsReportResponse>("MonitorService/GetMdsReport",
                                                    proto::GetMdsReportRequest());
    });
  });
  return reports;
}

// Probes the metaservers until every copyset has shown that it works, or the time is up.
Status VerifyReplicas(const Cluster& cluster, Verification verification, ClusterReport* report) {
  const bool scrub_all = verification == Verification::kScrub;
  const SteadyTime began = Clock::System().Steady();
  std::map<std::pair<uint32_t, uint64_t>, uint64_t> passes_before;  // By copyset and replica.
  for (bool may_scrub = true;; ProbeMetaservers(cluster, report)) {
    bool catching_up = false;
    std::vector<std::pair<uint32_t, std::string>> to_scrub;  // With the leader's address.
    for (const proto::Copyset& copyset : report->copysets.copyset()) {
      const proto::CopysetStatus* leader = report->FindLeader(copyset);
      catching_up |= leader == nullptr && copyset.state() == proto::COPYSET_READY;
      if (leader == nullptr) continue;
      // A leader that differed from its predecessor says nothing about the current replicas.
      bool scrub = leader->scrub().diverged();
      for (const proto::CopysetPeer& peer : leader->peer()) {
        const proto::CopysetStatus* replica = report->FindReplica(copyset.copyset_id(), peer.replica_id());
        if (!IsRunning(replica)) continue;
        const bool lags = !report->DescribeLag(*replica, *leader).empty();
        const uint64_t passes = replica->scrub().passes();
        const uint64_t before =
            passes_before.try_emplace({copyset.copyset_id(), peer.replica_id()}, passes).first->second;
        catching_up |= lags;
        scrub |= !lags && (scrub_all ? passes == before : passes == 0);
      }
      if (scrub) to_scrub.emplace_back(copyset.copyset_id(), report->AddressOf(leader->replica_id()));
    }
    std::atomic<bool> refused{false};
    ForEachInParallel(may_scrub ? to_scrub.size() : 0, [&](size_t i) {
      proto::ScrubCopysetRequest request;
      request.mutable_header()->set_copyset_id(to_scrub[i].first);
      const auto started = CallMetaserver<proto::ScrubCopysetResponse>(cluster, to_scrub[i].second,
                                                                       client::AdminCall::kScrub, request);
      if (!started && started.error().code() == Code::kNotPermitted) refused = true;
    });
    may_scrub &= !refused;
    const bool scrubbing = may_scrub && !to_scrub.empty();
    const Duration waited = Clock::System().Steady() - began;
    const Duration limit = scrub_all && scrubbing ? cluster.options().timeout : kCatchUpTime;
    if (scrub_all && refused) return {Code::kNotPermitted, "a scrub needs an administrator's certificate"};
    if (scrub_all && scrubbing && waited >= limit)
      return {Code::kTimedOut, "the scrub has not finished within --timeout; it continues in the background"};
    if ((!catching_up && !scrubbing) || waited >= limit) return {};
    SleepFor(kReprobePause);
  }
}

}  // namespace

void ForEachInParallel(size_t count, const std::function<void(size_t)>& f) {
  std::atomic<size_t> next = 0;
  std::vector<std::jthread> threads;
  for (size_t t = 0; t < std::min(kMaxConcurrentProbes, count); ++t) {
    threads.emplace_back([&] {
      for (size_t i = next++; i < count; i = next++) f(i);
    });
  }
}

// The low 32 bits of a replica id are the id of its metaserver.
const proto::CopysetStatus* ClusterReport::FindReplica(uint32_t copyset, uint64_t replica) const {
  const auto probed = metaservers.find(static_cast<uint32_t>(replica));
  if (probed == metaservers.end() || !probed->second.reply) return nullptr;
  const auto& all = probed->second.reply->status();
  const auto found = std::ranges::lower_bound(all, copyset, {}, &proto::CopysetStatus::copyset_id);
  return found != all.end() && found->copyset_id() == copyset && found->replica_id() == replica ? &*found
                                                                                                : nullptr;
}

const proto::CopysetStatus* ClusterReport::FindLeader(const proto::Copyset& copyset) const {
  const proto::CopysetStatus* leader = nullptr;
  for (const proto::CopysetPeer& peer : copyset.peer()) {
    const proto::CopysetStatus* replica = FindReplica(copyset.copyset_id(), peer.replica_id());
    if (IsRunning(replica) && replica->leads() && (leader == nullptr || replica->term() > leader->term()))
      leader = replica;
  }
  return leader;
}

std::string ClusterReport::DescribeLag(const proto::CopysetStatus& replica,
                                       const proto::CopysetStatus& leader) const {
  const auto misses = [](const proto::CopysetStatus& from, const proto::CopysetStatus& to) {
    return std::ranges::count(from.unreachable_replica_id(), to.replica_id()) > 0;
  };
  std::vector<std::string> causes;
  if (const auto target = committed.find(leader.copyset_id());
      target != committed.end() && replica.applied() < target->second)
    causes.push_back(fmt::format(
        "it is {} behind the leader",
        CountOf(std::max(leader.commit(), target->second) - replica.applied(), "log entry", "log entries")));
  if (misses(replica, leader) || misses(leader, replica)) {
    causes.push_back(
        fmt::format("it has no working connection to the leader at {}", AddressOf(leader.replica_id())));
  } else if (replica.leader().replica_id() != leader.replica_id()) {
    causes.push_back("it does not follow the leader");
  }
  return fmt::format("{}", fmt::join(causes, ", and "));
}

std::string ClusterReport::AddressOf(uint64_t metaserver_or_replica) const {
  const auto found = std::ranges::find(topology.metaserver(), static_cast<uint32_t>(metaserver_or_replica),
                                       &proto::Metaserver::metaserver_id);
  return found != topology.metaserver().end() ? found->address() : "";
}

const proto::FsInfo* ClusterReport::FindFs(uint32_t id) const {
  const auto found = std::ranges::find(file_systems.fs(), id, &proto::FsInfo::fs_id);
  return found != file_systems.fs().end() ? &*found : nullptr;
}

bool HoldsFs(const proto::Copyset& copyset, uint32_t fs) {
  return copyset.fs_id() == fs || std::ranges::count(copyset.tenant_fs_id(), fs) > 0;
}

const proto::FsUsage& UsageIn(const proto::CopysetStatus& replica, uint32_t fs) {
  const auto found = std::ranges::find(replica.file_system(), fs, &proto::FsUsage::fs_id);
  return found != replica.file_system().end() ? *found : proto::FsUsage::default_instance();
}

std::vector<const proto::FsInfo*> ClusterReport::FileSystemsIn(const proto::Copyset& copyset) const {
  std::vector<const proto::FsInfo*> found{FindFs(copyset.fs_id())};
  for (const uint32_t id : copyset.tenant_fs_id()) found.push_back(FindFs(id));
  std::erase(found, nullptr);
  return found;
}

std::string ClusterReport::mds_leader() const {
  const auto found = std::ranges::find_if(mds, &MdsReport::leads);
  return found != mds.end() ? found->address : "";
}

std::optional<proto::FsUsage> ClusterReport::UsageOf(uint32_t fs) const {
  proto::FsUsage sum;
  for (const proto::Copyset& copyset : copysets.copyset()) {
    if (!HoldsFs(copyset, fs) || copyset.state() != proto::COPYSET_READY) continue;
    const proto::CopysetStatus* newest = nullptr;
    for (const proto::CopysetPeer& peer : copyset.peer()) {
      const proto::CopysetStatus* replica = FindReplica(copyset.copyset_id(), peer.replica_id());
      if (IsRunning(replica) && (newest == nullptr || replica->applied() > newest->applied()))
        newest = replica;
    }
    if (newest == nullptr) return std::nullopt;
    sum.set_bytes(sum.bytes() + UsageIn(*newest, fs).bytes());
    sum.set_inodes(sum.inodes() + UsageIn(*newest, fs).inodes());
    sum.set_volume_bytes(sum.volume_bytes() + UsageIn(*newest, fs).volume_bytes());
  }
  return sum;
}

void ProbeMetaservers(const Cluster& cluster, ClusterReport* report) {
  std::vector<std::pair<std::string, Probed<proto::ListCopysetsResponse>*>> targets;
  for (const proto::Metaserver& metaserver : report->topology.metaserver()) {
    const auto [entry, is_new] = report->metaservers.try_emplace(metaserver.metaserver_id());
    if (!metaserver.address().empty() && (is_new || entry->second.reply))
      targets.emplace_back(metaserver.address(), &entry->second);
  }
  proto::ListCopysetsRequest request;
  request.set_with_report(true);
  ForEachInParallel(targets.size(), [&](size_t i) {
    TimeProbe(targets[i].second, [&] {
      return CallMetaserver<proto::ListCopysetsResponse>(cluster, targets[i].first, client::AdminCall::kList,
                                                         request);
    });
  });
  for (auto& [id, probed] : report->metaservers) {
    if (probed.reply && probed.reply->metaserver_id() != id)
      probed.reply = Fail(Code::kExists,
                          fmt::format("metaserver {} replies at its address", probed.reply->metaserver_id()));
    if (probed.reply)
      std::ranges::sort(*probed.reply->mutable_status(), {}, &proto::CopysetStatus::copyset_id);
  }
  for (const proto::Copyset& copyset : report->copysets.copyset()) {
    if (const auto* leader = report->FindLeader(copyset))
      report->committed.try_emplace(copyset.copyset_id(), leader->commit());
  }
}

EtcdMembers ListEtcdMembers(const ClusterReport& report) {
  EtcdMembers members;
  auto& [all, working, errors] = members;
  for (const MdsReport& mds : report.mds) {
    if (!mds.reply) continue;
    for (const auto& member : mds.reply->etcd()) {
      all.insert(member.address());
      if (member.error().empty()) working.insert(member.address());
      if (!member.error().empty())
        errors.try_emplace(member.address(), fmt::format("MDS {} cannot read from it: {}", mds.address,
                                                         ToPrintable(member.error())));
    }
  }
  for (const proto::Host& host : report.topology.host()) {
    if (host.role() != proto::Host::VOTER && !host.reinstalled()) continue;
    if (all.insert(host.address()).second) errors[host.address()] = "the MDS on its host does not reply";
  }
  return members;
}

Result<ClusterReport> CollectClusterReport(Cluster& cluster, Verification verification) {
  ClusterReport report;
  const Status listed = [&]() -> Status {
    ASSIGN_OR_RETURN(report.topology, ListTopology(cluster));
    ASSIGN_OR_RETURN(report.copysets, ListCopysets(cluster));
    ASSIGN_OR_RETURN(report.file_systems, ListFileSystems(cluster));
    ASSIGN_OR_RETURN(report.heartbeats, ListMetaservers(cluster));
    ASSIGN_OR_RETURN(const auto mounts,
                     cluster.mds().Call<proto::ListMountReportsResponse>("MonitorService/ListMountReports",
                                                                         proto::ListMountReportsRequest()));
    for (const auto& mount : mounts.mount()) report.mounts[mount.session_id()] = mount;
    return {};
  }();
  if (!listed.ok()) report = {};
  report.time = Clock::System().Wall();
  // The calls above have waited for a leader, so they come before the probes of the individual MDS servers.
  report.mds = ProbeMdsServers(cluster, report.topology);
  if (!listed.ok()) {
    for (MdsReport& mds : report.mds) mds.leads = false;
    if (std::ranges::none_of(report.mds, [](const MdsReport& mds) { return mds.reply.has_value(); }))
      return Fail(listed);
    return report;
  }
  ProbeMetaservers(cluster, &report);
  if (verification != Verification::kNone) RETURN_IF_ERROR(VerifyReplicas(cluster, verification, &report));
  return report;
}

std::string MountName(const proto::Mountpoint& mount) {
  return fmt::format("client {} at {}:{}", mount.client_id(), ToPrintable(mount.host()),
                     ToPrintable(mount.mount_dir()));
}

}  // namespace curvefs::admin
