#include "tools/devcluster/plan.h"

#include <nlohmann/json.hpp>
#include <utility>

#include "common/base/format.h"
#include "tools/server/host.h"
#include "tools/server/membership.h"

namespace curvefs::devcluster {
namespace {

using Json = nlohmann::ordered_json;

constexpr uint32_t kSeparateFormat = 1, kHostsFormat = 2;
// Port offsets from `base`. An etcd member and an MDS use two ports each, and a metaserver uses three.
constexpr uint16_t kMdsFrom = 2 * kMaxEtcdMembers;
constexpr uint16_t kMetaserversFrom = kMdsFrom + 2 * kMaxMdsServers;
constexpr uint16_t kConsoleAt = 52;
static_assert(kMetaserversFrom + 3 * kMaxMetaservers <= kConsoleAt && kConsoleAt < kPortCount);

std::string LoopbackAddress(uint16_t port) {
  return "127.0.0.1:" + std::to_string(port);
}
uint16_t EtcdPort(const ClusterPlan& p, uint32_t n) {
  return static_cast<uint16_t>(p.base + 2 * (n - 1));
}
uint16_t MdsPort(const ClusterPlan& p, uint32_t n) {
  return static_cast<uint16_t>(p.base + kMdsFrom + 2 * (n - 1));
}
uint16_t MetaserverPort(const ClusterPlan& p, uint32_t n) {
  return static_cast<uint16_t>(p.base + kMetaserversFrom + 3 * (n - 1));
}

// Returns "f(1),f(2),...,f(count)".
template <typename F>
std::string JoinNumbered(uint32_t count, F f) {
  std::string text;
  for (uint32_t n = 1; n <= count; ++n) text += (n > 1 ? "," : "") + f(n);
  return text;
}

net::TlsFiles TlsOf(const std::string& dir, const std::string& name) {
  const std::string at = dir + "/tls/";
  return {.ca = at + "cluster-ca.pem", .cert = at + name + ".pem", .key = at + name + ".key"};
}
// `name` is a certificate issued by etcd's own CA.
net::TlsFiles EtcdTlsOf(const std::string& dir, const std::string& name) {
  net::TlsFiles files = TlsOf(dir, name);
  files.ca = dir + "/tls/etcd-ca.pem";
  return files;
}

// Host `n` poses as a separate machine in one of three zones. Its MDS has short timeouts, for a fast
// failover.
server::HostPlan PlanHost(const ClusterPlan& p, uint32_t n, const std::string& dir,
                          const std::string& programs) {
  const auto after = [](int port, int offset) { return static_cast<uint16_t>(port + offset); };
  const uint16_t etcd = EtcdPort(p, n), mds = MdsPort(p, n), metaserver = MetaserverPort(p, n);
  server::HostPlan host{
      .programs = programs,
      .dir = dir,
      .suffix = std::to_string(n),
      .listen_host = "127.0.0.1",
      .advertised_host = "127.0.0.1",
      .ports = {.mds = mds,
                .metaserver = metaserver,
                .grpc = after(metaserver, 1),
                .etcd_peer = after(etcd, 1),
                .mds_metrics = after(mds, 1),
                .metaserver_metrics = after(metaserver, 2),
                .etcd_client = etcd,
                .console = after(p.base, kConsoleAt)},
      .mds = JoinNumbered(p.mds, [&](uint32_t i) { return LoopbackAddress(MdsPort(p, i)); }),
      .etcd_clients = JoinNumbered(p.etcd, [&](uint32_t i) { return LoopbackAddress(EtcdPort(p, i)); }),
      .etcd_name = fmt::format("etcd{}", n),
      .etcd_members = JoinNumbered(p.etcd,
                                   [&](uint32_t i) {
                                     return fmt::format("etcd{}={}://127.0.0.1:{}", i,
                                                        p.tls ? "https" : "http", EtcdPort(p, i) + 1);
                                   }),
      .election_timeout = std::chrono::seconds(1),
      .etcd_options = {{"initial-cluster-token", p.name}},
      .mds_options = {{"cluster", p.name},
                      {"lease-time", "5s"},
                      {"periodic-get-time", "1s"},
                      {"get-timeout", "3s"}},
      .metaserver_options = {{"cluster", p.name},
                             {"pool", "cluster"},
                             {"zone", fmt::format("zone{}", (n - 1) % 3 + 1)},
                             {"host-name", fmt::format("host{}", n)}}};
  if (p.tls) host.mds_options["metrics-scheme"] = host.metaserver_options["metrics-scheme"] = "https";
  return host;
}

void SetConsole(const ProcessPlan& console, const std::string& dir, Layout* layout) {
  layout->console_url = fmt::format("http://{}/", console.address);
  layout->console_token_file = dir + server::kConsoleTokenFile;
}

std::string HostDir(const std::string& cluster_dir, uint32_t n) {
  return fmt::format("{}{}/host{}", cluster_dir, kHostsDir, n);
}

// The `file` of a lost host has no membership.
Status AddHost(const std::string& cluster_dir, uint32_t n, const proto::HostFile& file,
               proto::Host::Role role, Layout* layout) {
  const std::string name = fmt::format("host{}", n), dir = HostDir(cluster_dir, n);
  ASSIGN_OR_RETURN(const server::HostPlan host, server::PlanHost(dir, file));
  const bool lost = !file.has_membership(), first = !lost && layout->console_url.empty();
  if (first) {
    layout->tls = host.tls;
    SetConsole(host.Process(ProcessKind::kConsole), dir, layout);
  }
  ProcessPlan service{
      .name = name,
      .kind = ProcessKind::kHost,
      .command = {host.programs + "/curvefs", "server", "start", "--foreground", "--dir", dir},
      .log = fmt::format("{}/log/{}.log", cluster_dir, name)};
  using enum ProcessKind;
  for (const ProcessKind kind : {kEtcd, kMds, kMetaserver, kConsole}) {
    ProcessPlan process = host.Process(kind);
    const std::string local_name = process.name;
    service.ports.insert(service.ports.end(), process.ports.begin(), process.ports.end());
    process.log = service.log;
    if (kind != kConsole) process.name += std::to_string(n);
    if (kind == kConsole ? first : kind == kMetaserver || role == proto::Host::VOTER)
      layout->servers.push_back({process, name, dir, local_name, lost});
  }
  if (!lost) layout->children.push_back(service);
  return {};
}

Result<Layout> ReadHosts(const ClusterPlan& plan, const std::string& dir) {
  std::map<uint32_t, proto::HostFile> files;
  proto::Membership newest;
  for (uint32_t n = 1; n <= kMaxMetaservers; ++n) {
    const auto file = server::ReadHostFile(HostDir(dir, n));
    if (!file && file.error() != Code::kNotFound) return Fail(file.error());
    if (file) files[n] = *file;
    if (!file && n <= kHostCount) files[n].mutable_host()->set_address(FounderAddress(plan, n));
    if (file && file->has_membership() && file->membership().version() >= newest.version())
      newest = file->membership();
  }
  if (newest.host().empty())
    return Fail(Code::kNotFound, fmt::format("{} contains no hosts", dir + kHostsDir));
  Layout layout;
  for (const auto& [n, file] : files) {
    if (const proto::Host* member = server::FindHost(newest, file.host().address()))
      RETURN_IF_ERROR(AddHost(dir, n, file, member->role(), &layout));
  }
  for (const proto::Host& host : newest.host()) {
    if (host.role() == proto::Host::VOTER) layout.mds += (layout.mds.empty() ? "" : ",") + host.address();
  }
  return layout;
}

}  // namespace

Status CheckPlan(const ClusterPlan& p) {
  if (p.etcd == 0 || p.etcd > kMaxEtcdMembers || p.etcd % 2 == 0) {
    return {Code::kInvalid,
            fmt::format("--etcd must be 1, 3 or 5, not {}; an even number adds no fault tolerance", p.etcd)};
  }
  if (p.mds == 0 || p.mds > kMaxMdsServers)
    return {Code::kInvalid, fmt::format("--mds must be 1 to {}, not {}", kMaxMdsServers, p.mds)};
  if (p.metaservers == 0 || p.metaservers > kMaxMetaservers)
    return {Code::kInvalid,
            fmt::format("--metaservers must be 1 to {}, not {}", kMaxMetaservers, p.metaservers)};
  if (p.base < 1024 || p.base > UINT16_MAX - kPortCount)
    return {Code::kInvalid, fmt::format("base port {} is out of range", p.base)};
  if (p.name.empty() && !p.hosts) return {Code::kInvalid, "the cluster name is empty"};
  return {};
}

std::string FormatPlan(const ClusterPlan& p) {
  Json j{{"curvefs_cluster", p.hosts ? kHostsFormat : kSeparateFormat},
         {"name", p.name},
         {"base_port", p.base},
         {"etcd", p.etcd},
         {"mds", p.mds},
         {"metaservers", p.metaservers}};
  if (p.tls) j["tls"] = true;
  return j.dump(2) + "\n";
}

Result<ClusterPlan> ParsePlan(std::string_view text) {
  const Json j = Json::parse(text, nullptr, /*allow_exceptions=*/false);
  auto number = [&](const char* key) -> uint64_t {
    return j.contains(key) && j[key].is_number_unsigned() ? j[key].get<uint64_t>() : 0;
  };
  if (!j.is_object() || number("curvefs_cluster") == 0)
    return Fail(Code::kCorrupt, "not a cluster description");
  if (number("curvefs_cluster") > kHostsFormat)
    return Fail(Code::kUnsupportedVersion, "written by a newer version of curvefs; use that version");
  for (const char* key : {"base_port", "etcd", "mds", "metaservers"}) {
    if (number(key) > UINT16_MAX) return Fail(Code::kCorrupt, fmt::format("'{}' is out of range", key));
  }
  ClusterPlan p{.name = j.contains("name") && j["name"].is_string() ? j["name"].get<std::string>() : "",
                .base = static_cast<uint16_t>(number("base_port")),
                .etcd = static_cast<uint32_t>(number("etcd")),
                .mds = static_cast<uint32_t>(number("mds")),
                .metaservers = static_cast<uint32_t>(number("metaservers")),
                .tls = j.contains("tls") && j["tls"].is_boolean() && j["tls"].get<bool>(),
                .hosts = number("curvefs_cluster") == kHostsFormat};
  if (Status s = CheckPlan(p); !s.ok()) return Fail(Code::kCorrupt, s.message());
  return p;
}

std::vector<ProcessPlan> PlanProcesses(const ClusterPlan& plan, const std::string& dir,
                                       const std::string& programs) {
  std::vector<ProcessPlan> all;
  const auto add = [&](ProcessKind kind, uint32_t count) {
    for (uint32_t n = 1; n <= count; ++n) {
      server::HostPlan host = PlanHost(plan, n, dir, programs);
      if (const std::string name = host.Process(kind).name; plan.tls) {
        host.tls = TlsOf(dir, kind == ProcessKind::kConsole ? "client" : name);
        host.etcd_tls = EtcdTlsOf(dir, kind == ProcessKind::kEtcd ? name : name + kEtcdClientSuffix);
      }
      ProcessPlan& process = all.emplace_back(host.Process(kind));
      process.log = fmt::format("{}/log/{}.log", dir, process.name);
      // A server can reopen its log on SIGHUP only if it knows the path.
      if (kind != ProcessKind::kEtcd)
        process.command.insert(process.command.end(), {"--log-file", process.log});
    }
  };
  add(ProcessKind::kEtcd, plan.etcd);
  add(ProcessKind::kMds, plan.mds);
  add(ProcessKind::kMetaserver, plan.metaservers);
  add(ProcessKind::kConsole, 1);
  return all;
}

Result<Layout> ReadLayout(const ClusterPlan& plan, const std::string& dir) {
  if (plan.hosts) return ReadHosts(plan, dir);
  ASSIGN_OR_RETURN(const std::string programs, server::FindServerPrograms());
  Layout layout{.children = PlanProcesses(plan, dir, programs),
                .cluster_name = plan.name,
                .mds = PlanHost(plan, 1, dir, programs).mds};
  for (const ProcessPlan& process : layout.children)
    layout.servers.push_back({process, "", dir, process.name});
  if (plan.tls) layout.tls = TlsOf(dir, "client");
  SetConsole(layout.children.back(), dir, &layout);
  return layout;
}

std::string FounderAddress(const ClusterPlan& plan, uint32_t n) {
  return LoopbackAddress(static_cast<uint16_t>(plan.base + (n - 1) * server::kPortsPerHost));
}

}  // namespace curvefs::devcluster
