#include "tools/admin/health.h"

#include <algorithm>
#include <set>
#include <utility>

#include "client/assembly/fs_info.h"
#include "common/base/disk_fullness.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "common/config/values.h"
#include "meta/proto/client_id.h"
#include "meta/proto/shared_numbers.h"
#include "tools/admin/cache_groups.h"
#include "tools/admin/replicas.h"
#include "tools/admin/topology.h"

namespace curvefs::admin {
namespace {

constexpr int kVoters = 3;
constexpr double kNearlyFull = 0.9;
constexpr Duration kMaxClockSkew = std::chrono::seconds(2);
constexpr int64_t kCertificateWarningSeconds = 30 * 86'400;
constexpr uint64_t kMaxPendingUploadBytes = 1ull << 30;  // More than this is worth a notice.
constexpr uint64_t kFirstScrubOverdueMs = 3'600'000;

using enum Severity;

std::string MetaserverName(const ClusterReport& report, uint64_t metaserver_or_replica) {
  const std::string address = report.AddressOf(metaserver_or_replica);
  const auto& topology = report.topology;
  for (const proto::Metaserver& m : topology.metaserver()) {
    if (topology.host().empty() || m.metaserver_id() != static_cast<uint32_t>(metaserver_or_replica))
      continue;
    const auto host = std::ranges::find(topology.server(), m.server_id(), &proto::Server::server_id);
    if (host != topology.server().end())
      return fmt::format("metaserver {} on {}", m.metaserver_id(), host->host_name());
  }
  return fmt::format("metaserver {}{}{}", static_cast<uint32_t>(metaserver_or_replica),
                     address.empty() ? "" : " at ", address);
}

std::string ReplicaName(const ClusterReport& report, uint32_t copyset, uint64_t replica) {
  return fmt::format("the replica of copyset {} on {}", copyset, MetaserverName(report, replica));
}

std::string FsName(const proto::FsInfo& fs) {
  return fmt::format("file system '{}'", fs.fs_name());
}

// Returns, for example, "2 of 3 replicas".
std::string ShareOf(size_t part, size_t total, std::string_view noun) {
  return fmt::format("{} of {}", part, CountOf(total, noun));
}

// A server that has replied.
struct ServerFacts {
  std::string name;
  const proto::ServerReport* report;
  Duration clock_offset, round_trip;
  bool is_mds;
};
std::vector<ServerFacts> RepliedServers(const ClusterReport& report) {
  std::vector<ServerFacts> servers;
  for (const MdsReport& mds : report.mds) {
    if (mds.reply)
      servers.push_back({"MDS " + mds.address, &mds.reply->server(), mds.clock_offset, mds.round_trip, true});
  }
  for (const auto& [id, probed] : report.metaservers) {
    if (probed.reply)
      servers.push_back({MetaserverName(report, id), &probed.reply->server(), probed.clock_offset,
                         probed.round_trip, false});
  }
  return servers;
}

// The members of a copyset by their condition.
struct Members {
  const proto::CopysetStatus* leader = nullptr;
  size_t voters = 0;
  std::vector<const proto::CopysetStatus*> following;           // Voters only. Includes the leader.
  std::vector<std::pair<uint64_t, std::string>> down, lagging;  // The replica and the cause.
};
Members MembersOf(const ClusterReport& report, const proto::Copyset& copyset) {
  Members members{.leader = report.FindLeader(copyset)};
  for (const proto::CopysetPeer& peer : members.leader != nullptr ? members.leader->peer() : copyset.peer()) {
    if (peer.learner()) continue;
    ++members.voters;
    const uint64_t id = peer.replica_id();
    const proto::CopysetStatus* replica = report.FindReplica(copyset.copyset_id(), id);
    const auto probed = report.metaservers.find(static_cast<uint32_t>(id));
    if (probed == report.metaservers.end() || !probed->second.reply) {
      members.down.emplace_back(id, "its metaserver is unreachable");
    } else if (probed->second.reply->server().disk_stalled_ms() > 0) {
      members.down.emplace_back(id, "the disk of its metaserver does not respond");
    } else if (replica == nullptr || replica->removed()) {
      members.down.emplace_back(id, "its metaserver no longer has it");
    } else if (replica->failure() != proto::OK) {
      members.down.emplace_back(id, "it has stopped: " + replica->failure_message());
    } else if (members.leader != nullptr) {
      std::string lag = report.DescribeLag(*replica, *members.leader);
      lag.empty() ? members.following.push_back(replica) : members.lagging.push_back({id, std::move(lag)});
    }
  }
  return members;
}

// The copysets of file systems that are incomplete or being deleted need not work.
template <typename F>
void ForEachCopysetInUse(const ClusterReport& report, F f) {
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::FsInfo* fs = report.FindFs(copyset.fs_id());
    if (fs == nullptr || (!fs->incomplete() && fs->state() != proto::FS_DELETING)) f(copyset);
  }
}

// Calls f(fs, usage) for the part of each file system that the leader of a copyset has reported.
template <typename F>
void ForEachUsage(const ClusterReport& report, F f) {
  ForEachCopysetInUse(report, [&](const proto::Copyset& copyset) {
    const proto::CopysetStatus* leader = report.FindLeader(copyset);
    if (leader == nullptr) return;
    for (const proto::FsInfo* fs : report.FileSystemsIn(copyset)) f(fs, UsageIn(*leader, fs->fs_id()));
  });
}

// Returns the words that name the file system to a command that opens it.
std::string FsArgument(const proto::FsInfo& fs) {
  return fs.fs_name() + (fs.require_token() ? " --token-file FILE" : "");
}

// ---- The checks

void CheckMds(const ClusterReport& report, HealthCheck* check) {
  size_t up = 0;
  for (const MdsReport& mds : report.mds) {
    up += mds.reply.has_value();
    if (!mds.reply)
      check->Add(kWarning, "MDS " + mds.address, "it is unreachable: " + ErrorText(mds.reply.error()),
                 "start it, and check its log");
  }
  const std::string leader = report.mds_leader();
  if (leader.empty()) {
    check->Add(kError, "the MDS",
               "no MDS is the leader, so file systems cannot be created, updated or mounted",
               "check that a majority of the etcd members is up, and read the MDS logs");
  }
  check->evidence = fmt::format("{} of {} up, {}", up, report.mds.size(),
                                leader.empty() ? "no leader" : "leader " + leader);
}

void CheckHosts(const ClusterReport& report, HealthCheck* check) {
  const auto& hosts = report.topology.host();
  const auto voters = std::ranges::count(hosts, proto::Host::VOTER, &proto::Host::role);
  for (const proto::Host& host : hosts) {
    const std::string name = "host " + host.name();
    if (host.leaving()) {
      check->Add(kWarning, name, "it is being removed", "wait, and stop no other host");
    } else if (host.report().silent()) {
      check->Add(
          kWarning, name, "it is down",
          fmt::format(
              "start it; after the loss of its disk, run 'curvefs server join' there; if it is gone, run "
              "'curvefs server remove {}'",
              host.name()));
    } else if (!host.report().ready()) {
      check->Add(kWarning, name, "not all of its servers reply",
                 "wait, or read its log; 'curvefs server remove' undoes a failed join");
    }
  }
  if (std::cmp_less(hosts.size(), kVoters)) {
    check->Add(Severity::kNotice, "the cluster",
               voters == 1
                   ? "it depends on one host; the loss of its disk can lose all changes since the last backup"
                   : "it has two hosts, and stops while either is down",
               "add hosts with 'curvefs server invite' and 'curvefs server join', until there are three");
  } else if (!ReplicatesMetadata(report.topology)) {
    check->Add(kWarning, "the cluster",
               "its hosts are in fewer than three zones, so it does not survive the loss of one",
               "add a host with another --zone, or without that option");
  } else if (std::cmp_not_equal(voters, kVoters)) {
    check->Add(kWarning, "etcd",
               fmt::format("it has {} instead of {}", CountOf(static_cast<size_t>(voters), "voting member"),
                           kVoters),
               "wait a minute; then check the logs, and that the hosts reach each other's first four ports");
  }
  if (std::ranges::any_of(hosts, [](const proto::Host& h) {
        return !h.report().silent() && h.report().generation() != h.report().sole_generation();
      }))
    check->Add(kWarning, "the authority", "it is being replaced, and some servers still accept the old one",
               "see 'curvefs server list'");
  check->evidence =
      fmt::format("{} of {} ready", std::ranges::count_if(hosts, [](auto& h) { return h.report().ready(); }),
                  hosts.size());
}

void CheckEtcd(const ClusterReport& report, HealthCheck* check) {
  const auto [all, working, errors] = ListEtcdMembers(report);
  for (const auto& [address, error] : errors)
    check->Add(working.empty() ? kError : kWarning, "etcd member " + address, error,
               report.topology.host().empty() ? "start it; if it runs, check 'etcdctl endpoint health'"
                                              : "start its host, or read its log");
  if (!report.heartbeats.foreign_metaserver_id().empty()) {
    check->Add(report.topology.metaserver().empty() ? kError : kWarning, "the cluster state in etcd",
               fmt::format("etcd does not know the cluster of metaserver {}, so etcd has lost its data or "
                           "the wrong MDS is in use",
                           fmt::join(report.heartbeats.foreign_metaserver_id(), " and metaserver ")),
               "do not erase the metaservers; run 'curvefs restore-mds' on one of them, or correct their "
               "--mds option");
  }
  check->evidence = ShareOf(working.size(), all.size(), "member") + " can serve reads";
}

void CheckMetaservers(const ClusterReport& report, HealthCheck* check) {
  std::set<std::string> zones;
  size_t up = 0;
  for (const proto::MetaserverState& state : report.heartbeats.metaserver()) {
    const proto::Metaserver& metaserver = state.metaserver();
    const uint32_t id = metaserver.metaserver_id();
    const auto probed = report.metaservers.find(id);
    if (probed == report.metaservers.end()) continue;  // It has just registered.
    if (!metaserver.retired()) zones.insert(state.zone());
    const std::string name = MetaserverName(report, id);
    if (metaserver.replaced()) {
      check->Add(kWarning, name, "it was reinstalled",
                 "wait until the MDS has rebuilt its replicas; see 'curvefs status --operators'");
    } else if (metaserver.address().empty()) {
      check->Add(kWarning, name,
                 "it has no address, because it is starting or its address was refused or taken over",
                 fmt::format("read its log; if it is gone, run 'curvefs topology delete metaserver {}'", id));
    } else if (!probed->second.reply) {
      check->Add(
          kWarning, name, "it is unreachable: " + ErrorText(probed->second.reply.error()),
          fmt::format(
              "start it; the MDS rebuilds its replicas after --offline-after, or after 'curvefs topology "
              "retire {}'",
              id));
    } else if (const uint64_t stalled_ms = probed->second.reply->server().disk_stalled_ms()) {
      check->Add(kWarning, name,
                 fmt::format("its disk has not responded for {}",
                             FormatDuration(std::chrono::milliseconds(stalled_ms))),
                 "check that disk; the MDS rebuilds its replicas after --offline-after");
    } else {
      ++up;
      if (state.health() == proto::METASERVER_UNSTABLE || state.health() == proto::METASERVER_OFFLINE)
        check->Add(kWarning, name,
                   fmt::format("it runs, but the MDS has had no heartbeat for {}",
                               FormatDuration(std::chrono::milliseconds(state.silent_ms()))),
                   "read its log, and check its --mds option");
    }
  }
  if (report.topology.metaserver().empty()) {
    check->Add(kError, "the cluster", "no metaserver is registered", "start a metaserver with --mds");
  } else if (zones.size() < kVoters && ReplicatesMetadata(report.topology)) {
    check->Add(kWarning, "the cluster",
               fmt::format("its metaservers are in only {} of the {} zones that a copyset needs",
                           zones.size(), kVoters),
               "start a metaserver with another --zone");
  }
  check->evidence = fmt::format("{} of {} up", up, report.topology.metaserver_size());
}

void CheckCopysets(const ClusterReport& report, Health* health, HealthCheck* quorum, HealthCheck* lag) {
  size_t copysets = 0, following = 0, voters = 0;
  std::map<uint32_t, size_t> only_voters;  // The number of copysets that depend on each metaserver.
  ForEachCopysetInUse(report, [&](const proto::Copyset& copyset) {
    const uint32_t id = copyset.copyset_id();
    const std::string name = fmt::format("copyset {}", id);
    ++copysets;
    if (copyset.state() == proto::COPYSET_PLANNED)
      return quorum->Add(kWarning, name, "it is not created yet",
                         "wait, and check that the MDS can reach all metaservers");
    const Members members = MembersOf(report, copyset);
    following += members.following.size();
    voters += members.voters;
    health->copysets_with_leader += members.leader != nullptr;
    health->copysets_fully_replicated +=
        members.following.size() == members.voters && members.voters >= kVoters;
    if (2 * members.following.size() <= members.voters) {
      quorum->Add(
          kError, name,
          members.leader == nullptr
              ? fmt::format("it has no leader, with {} running",
                            ShareOf(members.voters - members.down.size(), members.voters, "replica"))
              : "a majority of its replicas does not follow its leader",
          members.voters == 1
              ? "start its metaserver; if that is lost permanently, see 'curvefs copyset recover "
                "--help' if another one has a replica, or else 'curvefs restore --help'"
              : "start or reconnect its metaservers; if two are lost permanently, see 'curvefs copyset "
                "recover --help'");
    } else if (members.voters == 1 && !ReplicatesMetadata(report.topology, copyset.pool_id())) {
      ++only_voters[static_cast<uint32_t>(members.leader->replica_id())];
    } else if (members.voters < kVoters && !ReplicatesMetadata(report.topology, copyset.pool_id())) {
      quorum->Add(Severity::kNotice, name, "it has two voters, and stops while either is down",
                  "add a host in a third zone");
    } else if (members.voters < kVoters) {
      quorum->Add(kWarning, name, "it has only " + ShareOf(members.voters, kVoters, "voting replica"),
                  "follow the repair with 'curvefs status --operators'");
    }
    for (const auto& [replica, cause] : members.down)
      quorum->Add(kWarning, ReplicaName(report, id, replica), cause,
                  "bring that metaserver back or wait for the repair, and stop no other one");
    for (const auto& [replica, cause] : members.lagging) {
      lag->Add(kWarning, ReplicaName(report, id, replica), cause,
               "check the network between the metaservers, and its disk and log; stop no other metaserver");
    }
  });
  for (const auto& [metaserver, count] : only_voters) {
    quorum->Add(
        Severity::kNotice, MetaserverName(report, metaserver),
        fmt::format("it is the only voter of {}; the files there are unavailable while it is "
                    "down, and the loss of its disk can lose all changes since the last backup",
                    ShareOf(count, copysets, "copyset")),
        "add hosts or metaservers, so that there are three zones; the copysets then grow while they are in "
        "use");
  }
  quorum->evidence = fmt::format("{}, {} with a leader, {} fully replicated", CountOf(copysets, "copyset"),
                                 health->copysets_with_leader, health->copysets_fully_replicated);
  lag->evidence = voters == 0 ? "there is no copyset" : ShareOf(following, voters, "replica") + " up to date";
}

void CheckDigests(const ClusterReport& report, HealthCheck* check) {
  size_t verified = 0, voters = 0;
  ForEachCopysetInUse(report, [&](const proto::Copyset& copyset) {
    const uint32_t id = copyset.copyset_id();
    const Members members = MembersOf(report, copyset);
    const auto diverged = [](const proto::CopysetStatus* replica) { return replica->scrub().diverged(); };
    voters += members.voters;
    if (members.leader == nullptr) return;
    const auto dissenters = static_cast<size_t>(std::ranges::count_if(members.following, diverged));
    const auto rebuild = [&](const proto::CopysetStatus& replica, const char* cause) {
      check->Add(
          kError, ReplicaName(report, id, replica.replica_id()), cause,
          fmt::format(
              "run 'curvefs copyset destroy {} --force --server {}', so that the MDS rebuilds it; then "
              "run 'curvefs fsck'",
              id, report.AddressOf(replica.replica_id())));
    };
    if (diverged(members.leader) || (dissenters > 0 && members.following.size() < members.voters)) {
      return check->Add(kError, fmt::format("copyset {}", id),
                        "its replicas differ, and it is not known which one is right",
                        "make sure that all replicas run, and run 'curvefs status --scrub'");
    }
    if (2 * dissenters > members.voters)
      return rebuild(*members.leader,
                     "it is the leader, and its state differs from that of the other replicas");
    for (const proto::CopysetStatus* replica : members.following) {
      const proto::ScrubStatus& scrub = replica->scrub();
      const bool overdue = scrub.age_ms() > 2 * scrub.interval_ms() + kFirstScrubOverdueMs;
      if (scrub.diverged()) {
        rebuild(*replica, "its state differs from that of the other replicas");
      } else if (scrub.passes() == 0 || overdue) {
        check->Add(overdue ? kWarning : kNotice, ReplicaName(report, id, replica->replica_id()),
                   overdue ? "its scrub is overdue" : "it has not been scrubbed since it started",
                   "run 'curvefs status --scrub'");
      } else {
        ++verified;
      }
    }
  });
  check->evidence = voters == 0
                        ? "there is no copyset"
                        : ShareOf(verified, voters, "replica") + " matched the leader in the last scrub";
}

void CheckDisks(const ClusterReport& report, HealthCheck* check) {
  double fullest = 0;
  for (const ServerFacts& server : RepliedServers(report)) {
    if (server.is_mds || server.report->disk_stalled_ms() > 0) continue;
    const uint64_t total = server.report->disk_bytes(), free = server.report->disk_free_bytes();
    if (total == 0) {
      check->Add(kUnknown, server.name, "it cannot determine the size of its disk",
                 "check that its directory is accessible");
      continue;
    }
    const double used = 1 - static_cast<double>(free) / static_cast<double>(total);
    fullest = std::max(fullest, used);
    if (IsDiskNearlyFull(total, free)) {
      check->Add(kWarning, server.name,
                 fmt::format("its disk is {:.0f}% full, with {} free", 100 * used, config::RoundedSize(free)),
                 "free or add space; it receives no new replicas, and a replica on a full disk stops");
    }
  }
  check->evidence = fmt::format("the fullest metaserver disk is {:.0f}% full", 100 * fullest);
}

void CheckConfiguration(const ClusterReport& report, HealthCheck* check) {
  // The servers with each value, by {is_mds, setting}.
  std::map<std::pair<bool, std::string>, std::map<std::string, std::vector<std::string>>> values;
  for (const ServerFacts& server : RepliedServers(report)) {
    for (const auto& [setting, value] : server.report->settings())
      values[{server.is_mds, setting}][value].push_back(server.name);
  }
  for (const auto& [key, servers_by_value] : values) {
    const auto common =
        std::ranges::max_element(servers_by_value, {}, [](const auto& entry) { return entry.second.size(); });
    for (const auto& [value, servers] : servers_by_value) {
      if (value == common->first) continue;
      check->Add(kWarning, fmt::format("{}", fmt::join(servers, ", ")),
                 fmt::format("{} is {}, but on {} it is {}", key.second, value, common->second.front(),
                             common->first),
                 fmt::format("restart the servers one at a time with the same {}",
                             key.second == "version" ? "version" : "value"));
    }
  }
  const auto same =
      std::ranges::count_if(values, [](const auto& setting) { return setting.second.size() == 1; });
  check->evidence = "the servers agree on " + ShareOf(static_cast<size_t>(same), values.size(), "setting");
}

void CheckClocks(const ClusterReport& report, HealthCheck* check) {
  std::vector<ServerFacts> servers = RepliedServers(report);
  if (servers.empty()) return;
  std::ranges::sort(servers, {}, &ServerFacts::clock_offset);
  const ServerFacts& median = servers[servers.size() / 2];
  size_t compared = 0;
  const auto compare = [&](const std::string& name, Duration offset, Duration uncertainty) {
    ++compared;
    const Duration skew = offset - median.clock_offset;
    if (std::chrono::abs(skew) <= kMaxClockSkew + uncertainty + median.round_trip / 2) return;
    check->Add(kWarning, name,
               fmt::format("its clock is {} {} those of the servers", FormatDuration(std::chrono::abs(skew)),
                           skew.count() > 0 ? "ahead of" : "behind"),
               "synchronize it with NTP; file times depend on it, and on a server so do snapshots, the trash "
               "and tokens");
  };
  for (const ServerFacts& server : servers) compare(server.name, server.clock_offset, server.round_trip / 2);
  const auto leader = std::ranges::find_if(report.mds, &MdsReport::leads);
  ForEachMountReport(report, [&](const proto::FsInfo&, const proto::Mountpoint& mount, const auto& entry) {
    // A report may have been retried for some seconds on its way.
    constexpr Duration kReportDelay = std::chrono::seconds(30);
    constexpr int64_t kMaxOffsetMs = int64_t{1} << 42;  // Keeps the conversion from overflowing.
    if (!entry.has_report() || leader == report.mds.end()) return;
    const std::chrono::milliseconds offset(std::clamp(entry.clock_offset_ms(), -kMaxOffsetMs, kMaxOffsetMs));
    compare(MountName(mount), leader->clock_offset + offset,
            leader->round_trip / 2 + (offset.count() < 0 ? kReportDelay : Duration()));
  });
  check->evidence = ShareOf(compared - check->findings.size(), compared, "clock") + " in sync";
}

void CheckCertificates(const ClusterReport& report, HealthCheck* check) {
  const auto leader = std::ranges::find_if(report.mds, &MdsReport::leads);
  const Timestamp now{report.time.ns + leader->clock_offset.count()};
  std::optional<int64_t> least_s;
  const auto examine = [&](const std::string& name, int64_t expires_s) {
    if (expires_s <= 0) return;
    const int64_t left_s = expires_s - now.sec();
    least_s = std::min(left_s, least_s.value_or(left_s));
    if (left_s > kCertificateWarningSeconds) return;
    check->Add(left_s < 0 ? kError : kWarning, name,
               left_s < 0 ? "its certificate or CA has expired"
                          : fmt::format("its certificate or CA expires in {}",
                                        FormatDuration(std::chrono::seconds(left_s))),
               "install a new one; if it should renew itself, read the log of the process");
  };
  for (const ServerFacts& server : RepliedServers(report))
    examine(server.name, server.report->certificate_expires_s());
  ForEachMountReport(report, [&](const proto::FsInfo&, const proto::Mountpoint& mount, const auto& entry) {
    examine(MountName(mount), entry.report().certificate_expires_s());
  });
  check->evidence =
      !least_s ? (report.topology.host().empty() ? "TLS is not in use" : "the certificates renew themselves")
      : *least_s < 0 ? "a certificate has expired"
                     : fmt::format("the first certificate expires in {}",
                                   FormatDuration(std::chrono::seconds(*least_s)));
}

void CheckStores(const ClusterReport& report, HealthCheck* check) {
  size_t reporting = 0;
  ForEachMountReport(report, [&](const proto::FsInfo& fs, const proto::Mountpoint& mount, const auto& entry) {
    reporting += entry.has_report();
    if (!entry.report().cache_error().empty())
      check->Add(kWarning, MountName(mount),
                 "its disk cache fails: " + ToPrintable(entry.report().cache_error()),
                 "check that disk; the mount uses the data store instead");
    if (entry.report().store_error().empty()) return;
    check->Add(kWarning, MountName(mount),
               fmt::format("the data store of '{}' fails: {}", fs.fs_name(),
                           ToPrintable(entry.report().store_error())),
               fmt::format("run 'curvefs doctor {}' on that machine", ToPrintable(mount.mount_dir())));
  });
  check->evidence = reporting == 0
                        ? "no mount has reported"
                        : fmt::format("{} in the reports of {}", CountOf(check->findings.size(), "error"),
                                      CountOf(reporting, "mount"));
}

void CheckLosses(const ClusterReport& report, HealthCheck* check) {
  uint64_t total = 0;
  ForEachMountReport(report, [&](const proto::FsInfo&, const proto::Mountpoint& mount, const auto& entry) {
    const proto::MountReport& lost = entry.report();
    total += lost.lost_paths();
    if (lost.lost_paths() == 0) return;
    const bool complete = lost.lost_paths() <= static_cast<uint64_t>(lost.lost_path_size());
    check->Add(lost.unreported_loss() ? kWarning : kNotice, MountName(mount),
               lost.lost_path().empty()
                   ? "it has lost unsynced changes to " + CountOf(lost.lost_paths(), "path")
                   : fmt::format("it has lost unsynced changes to {}{}",
                                 ToPrintable(fmt::to_string(fmt::join(lost.lost_path(), ", "))),
                                 complete ? "" : fmt::format(" and others, {} in all", lost.lost_paths())),
               fmt::format("run 'curvefs status {}' on that machine, and write those files again",
                           ToPrintable(mount.mount_dir())));
  });
  check->evidence = CountOf(total, "path has", "paths have") + " lost changes";
}

void CheckUploads(const ClusterReport& report, HealthCheck* check) {
  uint64_t pending_bytes = 0;
  std::set<std::tuple<uint32_t, std::string, std::string>>
      in_use;  // {fs, host, directory}; "" is any directory.
  ForEachMountReport(report, [&](const proto::FsInfo& fs, const proto::Mountpoint& mount, const auto& entry) {
    if (entry.silent_ms() > kMountSilenceMs) {
      if (entry.report().writes_back())
        check->Add(kUnknown, MountName(mount),
                   fmt::format("it uses write-back and has not reported for {}; it then had {} to upload",
                               FormatDuration(std::chrono::milliseconds(entry.silent_ms())),
                               config::RoundedSize(entry.report().pending_upload_bytes())),
                   "check that machine; if the mount has died, mount again with the same --cache-dir");
      return;
    }
    if (!entry.has_report()) in_use.emplace(fs::FamilyIdOf(fs), mount.host(), "");
    for (const std::string& dir : entry.report().cache_dir())
      in_use.emplace(fs::FamilyIdOf(fs), mount.host(), dir);
    const uint64_t bytes = entry.report().pending_upload_bytes();
    pending_bytes += bytes;
    if (bytes > kMaxPendingUploadBytes || (bytes > 0 && !entry.report().store_error().empty())) {
      check->Add(entry.report().store_error().empty() ? kNotice : kWarning, MountName(mount),
                 fmt::format("its cache disk has the only copy of {}", config::RoundedSize(bytes)),
                 "keep that machine running until the upload is complete");
    }
  });
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    for (const proto::WritebackCacheInfo& cache : fs.writeback_cache()) {
      if ((fs.has_fork() && cache.fs_id() != fs.fs_id()) ||
          in_use.contains({fs::FamilyIdOf(fs), cache.host(), cache.dir()}) ||
          in_use.contains({fs::FamilyIdOf(fs), cache.host(), ""}))
        continue;
      check->Add(
          kWarning,
          fmt::format("the write-back cache {}:{}", ToPrintable(cache.host()), ToPrintable(cache.dir())),
          fmt::format("it may hold the only copy of data of '{}', and no running mount uploads it",
                      fs.fs_name()),
          fmt::format(
              "mount the file system with that --cache-dir; if the disk is lost, run 'curvefs fs update {} "
              "--lost-cache {}'",
              fs.fs_name(), ToPrintable(cache.id())));
    }
  }
  check->evidence = fmt::format("the running mounts have {} to upload", config::RoundedSize(pending_bytes));
}

void CheckCacheGroups(const ClusterReport& report, HealthCheck* check) {
  const std::vector<CacheGroupInfo> groups = ListCacheGroups(report);
  size_t members = 0, faulty = 0;
  for (const CacheGroupInfo& group : groups) {
    const std::string name = fmt::format("the cache group '{}' of '{}'", group.name, group.fs);
    members += group.members.size();
    if (group.members.empty())
      check->Add(kNotice, name, "it has clients but no members",
                 "check the name, and give its mounts --cache-dir or run 'curvefs cache serve'");
    if (!group.error.empty())
      check->Add(kNotice, name, group.error, "check the token and the log of that client");
    for (const CacheGroupInfo::Member& member : group.members) {
      const std::string subject =
          fmt::format("the member {} ({}) of {}", member.address, member.location, name);
      if (member.damaged_objects > 0)
        check->Add(kNotice, subject, "it has dropped " + CountOf(member.damaged_objects, "damaged object"),
                   "check its cache disk");
      if (member.fault.empty()) continue;
      ++faulty;
      check->Add(kWarning, subject, member.fault,
                 "check that machine, its cache disk and its firewall; the other members serve its objects "
                 "meanwhile");
    }
  }
  check->evidence = groups.empty() ? "there is no cache group"
                                   : fmt::format("{}, {} working", CountOf(groups.size(), "group"),
                                                 ShareOf(members - faulty, members, "member"));
}

void CheckRecoveryKey(const proto::FsInfo& fs, const proto::FsUsage& usage, HealthCheck* check) {
  if (!fs.require_token() || fs.has_fork() || (usage.backup_key_id().empty() && !usage.has_replicated()))
    return;
  const std::string subject = FsName(fs);
  if (!fs.recovery_key().confirmed()) {
    check->Add(
        kNotice, subject, "a restore needs its recovery key, of which no copy has been confirmed",
        fmt::format(
            "save the output of 'curvefs fs recovery-key show {0}' outside the cluster, and run 'curvefs "
            "fs recovery-key confirm {0} FILE'",
            fs.fs_name()));
  }
  if (std::ranges::any_of(usage.backup_key_id(),
                          [&](uint64_t id) { return id == 0 || id != fs.recovery_key().id(); })) {
    check->Add(kNotice, subject, "some of its backups are not protected by its current recovery key",
               fmt::format("replace them with 'curvefs backup create {}'", FsArgument(fs)));
  }
}

// Returns where to look for the reason why scheduled work is overdue.
std::string WhoFollowsSchedules(const proto::FsInfo& fs) {
  const proto::MaintenanceStatus& service = fs.maintenance();
  if (service.follows_schedules() && !service.worker().empty())
    return fmt::format("read the log of the maintenance service {}", ToPrintable(service.worker()));
  return fmt::format(
      "no maintenance service follows its schedule ({}); see 'curvefs help maintain'",
      service.obstacle().empty() ? "none of this version is running" : ToPrintable(service.obstacle()));
}

void CheckOriginIsBackedUp(const ClusterReport& report, const proto::FsInfo& fork, bool of_replica,
                           HealthCheck* check) {
  const proto::FsInfo* origin = report.FindFs(fork.fork().base_fs_id());
  const auto state = origin != nullptr ? DescribeBackups(report, *origin, of_replica) : std::nullopt;
  const Duration age = std::chrono::seconds(report.time.sec() - fork.fork().created_s());
  // Both ages are rounded to seconds.
  if (!state || state->age.value_or(Duration::max()) <= age + std::chrono::seconds(1) ||
      age < 5 * state->interval)
    return;
  check->Add(kWarning, FsName(fork),
             "its backups cannot be restored, because all backups of its origin are older than the fork",
             fmt::format("run 'curvefs backup create {}'", FsArgument(*origin)));
}

// Checks the backups in the data stores, or in the replicas.
void CheckBackupStores(const ClusterReport& report, bool of_replica, HealthCheck* check) {
  const std::string_view where = of_replica ? "replica" : "data store";
  size_t count = 0;
  Duration largest_lag{};
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    const std::optional<BackupState> state =
        fs.state() == proto::FS_INITED ? DescribeBackups(report, fs, of_replica) : std::nullopt;
    if (!state || fs.has_restoring()) continue;
    const proto::BackupStatus& status = state->status;
    if (!status.drill_error().empty()) {
      check->Add(kWarning, FsName(fs),
                 fmt::format("the newest backup in its {} could not be restored: {}", where,
                             ToPrintable(status.drill_error())),
                 "a damaged backup is replaced automatically, and the drill is repeated within minutes; for "
                 "missing objects, run 'curvefs fsck'");
    } else if (state->age && status.drill_due_ns() != 0 &&
               report.time.ns - status.drill_due_ns() > Duration(std::chrono::days(1)).count()) {
      check->Add(kWarning, FsName(fs),
                 fmt::format("the backups in its {} have not been verified for days", where),
                 WhoFollowsSchedules(fs));
    }
    if (fs.has_fork() && state->age) CheckOriginIsBackedUp(report, fs, of_replica, check);
    if (state->interval == Duration()) continue;
    ++count;
    largest_lag = std::max(largest_lag, state->lag);
    if (!fs.incremental_backups() && fs.has_s3())
      check->Add(kNotice, FsName(fs),
                 "it has the complete backups of version 0.1.0, which are hourly by default",
                 fmt::format("once you will not roll back, run 'curvefs backup upgrade {}'", fs.fs_name()));
    if (state->lag <= (of_replica ? 5 : 2) * state->interval + std::chrono::seconds(3)) continue;
    check->Add(
        kWarning, FsName(fs),
        fmt::format(
            "no backup {}has been completed for {}, although it has changed and one is due every {}{}",
            of_replica ? "in its replica " : "", FormatDuration(state->lag), FormatDuration(state->interval),
            status.error().empty() ? "" : "; the last attempt failed: " + ToPrintable(status.error())),
        (of_replica ? "" : fmt::format("run 'curvefs backup create {}'; ", FsArgument(fs))) +
            WhoFollowsSchedules(fs));
  }
  check->evidence =
      count == 0
          ? fmt::format("no file system has {}", of_replica ? "a replica" : "automatic backups")
          : fmt::format("{}, at most {} behind", CountOf(count, "file system"), FormatDuration(largest_lag));
}

void CheckBackups(const ClusterReport& report, HealthCheck* check) {
  ForEachUsage(report, [&](const proto::FsInfo* fs, const proto::FsUsage& usage) {
    CheckRecoveryKey(*fs, usage, check);
  });
  CheckBackupStores(report, /*of_replica=*/false, check);
}

void CheckReplication(const ClusterReport& report, HealthCheck* check) {
  CheckBackupStores(report, /*of_replica=*/true, check);
}

void CheckSnapshots(const ClusterReport& report, HealthCheck* check) {
  constexpr uint64_t kToleranceSeconds = 600;
  size_t scheduled = 0;
  ForEachUsage(report, [&](const proto::FsInfo* fs, const proto::FsUsage& usage) {
    scheduled += usage.sweep_age_s() > 0;
    if (constexpr uint64_t kSweepIntervalSeconds = 3'900;
        usage.sweep_age_s() > kSweepIntervalSeconds + kToleranceSeconds)
      check->Add(
          kWarning, FsName(*fs),
          fmt::format("the snapshots of its directories have not been maintained for {}, so they follow no "
                      "schedule and retain deleted data",
                      FormatDuration(std::chrono::seconds(usage.sweep_age_s()))),
          WhoFollowsSchedules(*fs));
    for (const proto::FsUsage::ScheduledSnapshots& snapshots : usage.scheduled()) {
      ++scheduled;
      const uint32_t baseline = std::max(snapshots.newest_id(), usage.restored_snapshot_id());
      if (snapshots.overdue_s() <= kToleranceSeconds || !HasChangedSince(report, *fs, baseline)) continue;
      check->Add(kWarning, FsName(*fs),
                 fmt::format("it has changed, and its {} snapshot has been overdue for {}", snapshots.kind(),
                             FormatDuration(std::chrono::seconds(snapshots.overdue_s()))),
                 WhoFollowsSchedules(*fs));
    }
  });
  check->evidence = scheduled == 0 ? "there is no schedule"
                                   : ShareOf(check->findings.size(), scheduled, "schedule") + " overdue";
}

void CheckHoldings(const ClusterReport& report, HealthCheck* check) {
  constexpr uint64_t kStuckMs = 30'000;
  constexpr uint64_t kStuckPinMs = 3'600'000;  // A scan of a large file system needs its pin for minutes.
  uint64_t oldest_ms = 0;
  ForEachUsage(report, [&](const proto::FsInfo* fs, const proto::FsUsage& usage) {
    const auto examine = [&](uint64_t age_ms, uint64_t limit_ms, const std::string& cause,
                             const std::string& action) {
      oldest_ms = std::max(oldest_ms, age_ms);
      if (age_ms <= limit_ms) return;
      check->Add(kWarning, FsName(*fs),
                 fmt::format("{} for {}", cause, FormatDuration(std::chrono::milliseconds(age_ms))), action);
    };
    examine(
        usage.oldest_transaction_ms(), kStuckMs, "a prepared transaction has held its locks",
        fmt::format(
            "make all of its copysets available; if the transaction remains, run 'curvefs fsck --repair {}'",
            FsArgument(*fs)));
    const std::string& holder = usage.oldest_recall_client();  // Empty in version 0.1.0.
    examine(usage.oldest_recall_ms(), kStuckMs,
            (holder.empty() ? "a client" : proto::DescribeClient(holder)) +
                " has not returned a recalled delegation",
            fmt::format("check its access to the data store, or give up its unsynced changes with 'curvefs "
                        "client evict {}'",
                        holder.empty() ? "ID" : proto::ClientIdOf(holder)));
    examine(usage.oldest_pin_ms(), kStuckPinMs, "a client has pinned a view of the metadata",
            "stop the fsck, gc or dump that uses it, or revoke its token");
  });
  check->evidence = oldest_ms == 0 ? "no transaction, recall or pin is pending"
                                   : fmt::format("the oldest transaction, recall or pin is {} old",
                                                 FormatDuration(std::chrono::milliseconds(oldest_ms)));
}

void CheckQuotas(const ClusterReport& report, const DirectoryNamer& name_directory, HealthCheck* check) {
  constexpr size_t kMaxNamed = 20;
  size_t limits = 0;
  const auto examine = [&](const auto& name, uint64_t used, uint64_t limit, bool bytes,
                           const std::string& action) {
    limits += limit > 0;
    if (limit == 0 || static_cast<double>(used) < kNearlyFull * static_cast<double>(limit)) return;
    check->Add(kWarning, name(),
               bytes ? fmt::format("it uses {} of {}", config::RoundedSize(used), config::RoundedSize(limit))
                     : "it uses " + ShareOf(used, limit, "inode"),
               fmt::format("delete files, or {}", action));
  };
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    const auto usage = fs.state() == proto::FS_INITED ? report.UsageOf(fs.fs_id()) : std::nullopt;
    if (!usage) continue;
    const auto name = [&] { return FsName(fs); };
    const std::string action = fmt::format("raise the limit with 'curvefs fs update {}", fs.fs_name());
    if (fs.has_fork()) continue;  // Its limits appear as a quota.
    examine(name, usage->bytes(), fs.capacity(), true, action + " --capacity SIZE'");
    examine(name, usage->inodes(), fs.inodes(), false, action + " --inodes N'");
    examine([&] { return "the volume of " + name(); }, usage->volume_bytes(), fs.volume().volume_size(), true,
            "grow the volume");
  }
  ForEachUsage(report, [&](const proto::FsInfo* fs, const proto::FsUsage& usage) {
    for (const proto::DirLimit& quota : usage.quota()) {
      const auto name = [&] {
        const std::string path = name_directory && check->findings.size() < kMaxNamed
                                     ? name_directory(fs->fs_id(), quota.inode_id())
                                     : "";
        return fmt::format("directory {} of '{}'",
                           path.empty() ? fmt::format("with inode {}", quota.inode_id()) : path,
                           fs->fs_name());
      };
      const std::string action = "raise the quota with 'curvefs quota set'";
      examine(name, quota.used().bytes(), quota.bytes(), true, action);
      examine(name, quota.used().files() + quota.used().subdirs(), quota.inodes(), false, action);
    }
  });
  check->evidence = limits == 0 ? "there is no limit"
                                : ShareOf(check->findings.size(), limits, "limit") + " nearly reached";
}

void CheckFileSystems(const ClusterReport& report, HealthCheck* check) {
  for (const proto::FsInfo& fs : report.file_systems.fs()) {
    if (fs.incomplete() && fs.state() == proto::FS_NEW)
      check->Add(kWarning, FsName(fs), "its creation has not completed",
                 "repeat 'curvefs fs create', or delete it");
  }
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::CopysetStatus* leader = copyset.fs_id() == 0 ? report.FindLeader(copyset) : nullptr;
    if (leader == nullptr) continue;
    for (const proto::FsInfo* fs : report.FileSystemsIn(copyset)) {
      if (fs->state() != proto::FS_INITED || UsageIn(*leader, fs->fs_id()).fs_id() != 0) continue;
      check->Add(kError, FsName(*fs),
                 fmt::format("copyset {} no longer has its metadata; it may have been deleted after the etcd "
                             "backup that the MDS runs on",
                             copyset.copyset_id()),
                 fmt::format("delete it with 'curvefs fs delete {} --yes', without --data if you want to "
                             "restore a backup of it",
                             fs->fs_name()));
    }
  }
  for (const auto& unknown : report.heartbeats.unknown_fs()) {
    check->Add(
        kNotice, fmt::format("file system {} in copyset {}", unknown.fs_id(), unknown.copyset_id()),
        "the MDS has no record of it; it may have been created after the etcd backup that the MDS runs on",
        fmt::format(
            "copy its files out through a running mount, or restore a backup of it; then delete its metadata "
            "with '{}'",
            unknown.tenant()
                ? fmt::format("curvefs copyset drop-fs {} {} --uuid {} --server {}", unknown.copyset_id(),
                              unknown.fs_id(), ToPrintable(unknown.fs_uuid()),
                              report.AddressOf(unknown.metaserver_id()))
                : fmt::format("curvefs copyset destroy {} --force --server EACH_METASERVER",
                              unknown.copyset_id())));
  }
  check->evidence = fmt::format(
      "{} of {} ready", std::ranges::count(report.file_systems.fs(), proto::FS_INITED, &proto::FsInfo::state),
      std::ranges::count_if(report.file_systems.fs(), [](const proto::FsInfo& fs) {
        return !fs.has_fork() || fs.state() != proto::FS_DELETING;
      }));
}

}  // namespace

const char* SeverityName(Severity severity) {
  static constexpr const char* kNames[] = {"ok", "notice", "unknown", "warning", "error"};
  return kNames[std::to_underlying(severity)];
}

const char* LevelName(Health::Level level) {
  return level == Health::kHealthy ? "healthy" : level == Health::kDegraded ? "degraded" : "broken";
}

void HealthCheck::Add(Severity level, std::string object, std::string cause, std::string action) {
  findings.insert(std::ranges::upper_bound(findings, level, std::greater(), &Finding::severity),
                  Finding{level, std::move(object), std::move(cause), std::move(action)});
}

std::string HealthCheck::Summary() const {
  if (evidence.empty()) return "needs an MDS leader";
  const auto problems =
      std::ranges::count_if(findings, [](const Finding& f) { return f.severity > kNotice; });
  if (problems == 0) return evidence;
  return fmt::format("{}; {}", CountOf(static_cast<size_t>(problems), "problem"), evidence);
}

Severity HealthCheck::severity() const {
  return !findings.empty() ? findings.front().severity : evidence.empty() ? kUnknown : kOk;
}

Health::Level LevelOf(const std::vector<HealthCheck>& checks) {
  const Severity worst = std::ranges::max_element(checks, {}, &HealthCheck::severity)->severity();
  return worst == kError ? Health::kBroken : worst > kNotice ? Health::kDegraded : Health::kHealthy;
}

Health EvaluateHealth(const ClusterReport& report, const DirectoryNamer& name_directory) {
  Health health;
  // Without an MDS leader, only the first two checks have evidence.
  const auto run = [&](const char* name,
                       const std::function<void(const ClusterReport&, HealthCheck*)>& check) {
    health.checks.push_back({.name = name});
    if (health.checks.size() <= 2 || !report.mds_leader().empty()) check(report, &health.checks.back());
  };
  HealthCheck lag{.name = "replica-lag"};
  run("mds", CheckMds);
  run("etcd", CheckEtcd);
  if (!report.topology.host().empty()) run("hosts", CheckHosts);
  run("metaservers", CheckMetaservers);
  run("quorum", [&](const auto&, HealthCheck* quorum) { CheckCopysets(report, &health, quorum, &lag); });
  health.checks.push_back(std::move(lag));
  run("replica-digests", CheckDigests);
  run("disk-space", CheckDisks);
  run("configuration", CheckConfiguration);
  run("clock-skew", CheckClocks);
  run("certificates", CheckCertificates);
  run("store-errors", CheckStores);
  run("lost-changes", CheckLosses);
  run("pending-uploads", CheckUploads);
  run("cache-groups", CheckCacheGroups);
  run("holdings", CheckHoldings);
  run("quotas", [&](const auto&, HealthCheck* check) { CheckQuotas(report, name_directory, check); });
  run("backups", CheckBackups);
  run("replication", CheckReplication);
  run("snapshots", CheckSnapshots);
  run("file-systems", CheckFileSystems);
  health.level = LevelOf(health.checks);
  return health;
}

Result<StopVerdict> EvaluateStop(const ClusterReport& report, const std::vector<std::string>& names) {
  StopVerdict verdict;
  if (report.mds_leader().empty())
    return StopVerdict{names, {"no MDS is the leader, so the state of the copysets is unknown"}};
  std::set<uint32_t> metaservers;
  std::set<std::string> mds_servers, etcd_members;
  const EtcdMembers etcd = ListEtcdMembers(report);
  for (const std::string& name : names) {
    const auto host_of = [](const std::string& address) {
      return net::ParseAddress(address).value_or(net::Address()).host;
    };
    std::set<std::string> hosts{name};
    const auto named = std::ranges::find(report.topology.host(), name, &proto::Host::name);
    const std::string& named_address = named != report.topology.host().end() ? named->address() : name;
    bool found = false;
    for (const proto::Metaserver& m : report.topology.metaserver()) {
      const auto server =
          std::ranges::find(report.topology.server(), m.server_id(), &proto::Server::server_id);
      const bool is_machine = name == host_of(m.address()) ||
                              (server != report.topology.server().end() && server->host_name() == name);
      if (!is_machine && name != std::to_string(m.metaserver_id()) && name != m.address()) continue;
      // Several machines of a development cluster share the loopback address.
      if (is_machine && !net::IsLoopbackHost(host_of(m.address()))) hosts.insert(host_of(m.address()));
      found = true;
      metaservers.insert(m.metaserver_id());
    }
    for (const MdsReport& mds : report.mds) {
      if (named_address != mds.address && !hosts.contains(host_of(mds.address))) continue;
      found = true;
      mds_servers.insert(mds.address);
    }
    for (const std::string& address : etcd.all) {
      if (named_address != address && !hosts.contains(host_of(address))) continue;
      found = true;
      etcd_members.insert(address);
    }
    if (!found || name.empty())
      return Fail(Code::kNotFound, fmt::format("'{}' is not a server or a machine of this "
                                               "cluster; see 'curvefs topology list metaserver'",
                                               name));
  }
  for (const uint32_t id : metaservers) verdict.servers.push_back(MetaserverName(report, id));
  for (const std::string& address : mds_servers) verdict.servers.push_back("MDS " + address);
  for (const std::string& address : etcd_members) verdict.servers.push_back("etcd member " + address);

  const auto etcd_left = static_cast<size_t>(std::ranges::count_if(
      etcd.working, [&](const std::string& member) { return !etcd_members.contains(member); }));
  if (!etcd_members.empty() && 2 * etcd_left <= etcd.all.size()) {
    verdict.obstacles.push_back(fmt::format("etcd would be left with {}, which stops the MDS",
                                            ShareOf(etcd_left, etcd.all.size(), "working member")));
  }
  if (std::ranges::none_of(
          report.mds, [&](const MdsReport& mds) { return mds.reply && !mds_servers.contains(mds.address); }))
    verdict.obstacles.push_back(report.topology.host().empty() ? "no other MDS in --mds is running"
                                                               : "no other host runs an MDS");
  ForEachCopysetInUse(report, [&](const proto::Copyset& copyset) {
    const auto stops = [&](const auto& replica) {
      return metaservers.contains(static_cast<uint32_t>(replica.replica_id()));
    };
    const Members members = MembersOf(report, copyset);
    if (copyset.state() != proto::COPYSET_READY ||
        std::ranges::none_of(members.leader != nullptr ? members.leader->peer() : copyset.peer(), stops))
      return;
    const auto left = static_cast<size_t>(
        std::ranges::count_if(members.following, [&](const proto::CopysetStatus* replica) {
          return !stops(*replica) && !replica->scrub().diverged();
        }));
    if (2 * left > members.voters) return;
    std::string obstacle = members.leader == nullptr
                               ? fmt::format("copyset {} has no leader", copyset.copyset_id())
                               : fmt::format("copyset {} would be left with {}", copyset.copyset_id(),
                                             ShareOf(left, members.voters, "working replica"));
    for (const auto* unusable : {&members.down, &members.lagging}) {
      for (const auto& [replica, cause] : *unusable)
        obstacle +=
            fmt::format("; the one on {} does not count, because {}", MetaserverName(report, replica), cause);
    }
    verdict.obstacles.push_back(std::move(obstacle));
  });
  return verdict;
}

}  // namespace curvefs::admin
