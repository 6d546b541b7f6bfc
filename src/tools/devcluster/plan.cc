#include "tools/devcluster/plan.h"

#include <absl/strings/str_split.h>
#include <unistd.h>

#include <cstdlib>
#include <nlohmann/json.hpp>
#include <utility>

#include "common/base/format.h"

namespace curvefs::devcluster {
namespace {

using Json = nlohmann::ordered_json;

constexpr uint32_t kFormat = 1;
// Port offsets from `base`. An etcd member and an MDS use two ports each, and a metaserver uses three.
constexpr uint16_t kMdsFrom = 2 * kMaxEtcdMembers;
constexpr uint16_t kMetaserversFrom = kMdsFrom + 2 * kMaxMdsServers;
// With TLS, each etcd member has one more port, for its health endpoint.
constexpr uint16_t kEtcdHealthFrom = kMetaserversFrom + 3 * kMaxMetaservers;
constexpr uint16_t kConsoleAt = kEtcdHealthFrom + kMaxEtcdMembers;
static_assert(kConsoleAt < kPortCount);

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
void Append(std::vector<std::string>* command, std::initializer_list<std::string> more) {
  command->insert(command->end(), more);
}

// Requires TLS from clients and peers. The health endpoint gets its own port and remains plain HTTP.
void AddEtcdTls(const ClusterPlan& p, uint32_t n, const std::string& dir, ProcessPlan* process) {
  const net::TlsFiles tls = EtcdTlsOf(dir, "etcd" + std::to_string(n));
  const auto health = static_cast<uint16_t>(p.base + kEtcdHealthFrom + n - 1);
  Append(&process->command,
         {"--cert-file", tls.cert, "--key-file", tls.key, "--trusted-ca-file", tls.ca, "--client-cert-auth",
          "--peer-cert-file", tls.cert, "--peer-key-file", tls.key, "--peer-trusted-ca-file", tls.ca,
          "--peer-client-cert-auth", "--listen-metrics-urls", "http://" + LoopbackAddress(health)});
  process->health = health;
  process->ports.push_back(health);
}

ProcessPlan PlanEtcd(const ClusterPlan& p, uint32_t n, const std::string& dir) {
  const uint16_t port = EtcdPort(p, n), peer_port = port + 1;
  const std::string name = "etcd" + std::to_string(n), scheme = p.tls ? "https://" : "http://",
                    client = scheme + LoopbackAddress(port), peer = scheme + LoopbackAddress(peer_port);
  const std::string members = JoinNumbered(p.etcd, [&](uint32_t i) {
    return fmt::format("etcd{}={}127.0.0.1:{}", i, scheme, EtcdPort(p, i) + 1);
  });
  ProcessPlan process{.command = {FindEtcd(), "--name", name, "--data-dir", dir + "/" + name},
                      .address = LoopbackAddress(port),
                      .ports = {port, peer_port},
                      .health = port};
  Append(&process.command, {"--listen-client-urls", client, "--advertise-client-urls", client});
  Append(&process.command, {"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer});
  Append(&process.command, {"--initial-cluster", members, "--initial-cluster-token", p.name});
  Append(&process.command, {"--heartbeat-interval", "100", "--election-timeout", "1000"});
  Append(&process.command,
         {"--auto-compaction-retention", "5m", "--logger", "zap", "--log-outputs", "stderr"});
  if (p.tls) AddEtcdTls(p, n, dir, &process);
  return process;
}

// etcd's default election timeout is enough on one machine, so the MDS timeouts are short too, for a fast
// failover.
ProcessPlan PlanMds(const ClusterPlan& p, uint32_t n, const std::string& dir, const std::string& programs) {
  const uint16_t port = MdsPort(p, n), metrics = port + 1;
  ProcessPlan process{
      .command = {programs + "/curvefs-mds", "--etcd",
                  JoinNumbered(p.etcd, [&](uint32_t i) { return LoopbackAddress(EtcdPort(p, i)); }),
                  "--listen", LoopbackAddress(port), "--metrics", LoopbackAddress(metrics), "--cluster",
                  p.name, "--election-timeout", "1s", "--lease-time", "5s", "--periodic-get-time", "1s",
                  "--get-timeout", "3s", "--master-key-file", dir + kMasterKeyFile},
      .address = LoopbackAddress(port),
      .ports = {port, metrics}};
  if (p.tls) {
    const net::TlsFiles etcd = EtcdTlsOf(dir, fmt::format("mds{}{}", n, kEtcdClientSuffix));
    Append(&process.command, {"--etcd-ca", etcd.ca, "--etcd-cert", etcd.cert, "--etcd-key", etcd.key});
  }
  return process;
}

// The metaserver registers itself with the MDS. Each one poses as a separate machine in one of three zones.
ProcessPlan PlanMetaserver(const ClusterPlan& p, uint32_t n, const std::string& dir,
                           const std::string& programs) {
  const uint16_t port = MetaserverPort(p, n), grpc = port + 1, http = port + 2;
  return {.command = {programs + "/curvefs-metaserver", "--dir", dir + "/metaserver" + std::to_string(n),
                      "--mds", MdsList(p), "--pool", "cluster", "--zone",
                      "zone" + std::to_string((n - 1) % 3 + 1), "--host-name", "host" + std::to_string(n),
                      "--listen", LoopbackAddress(port), "--grpc-listen", LoopbackAddress(grpc), "--metrics",
                      LoopbackAddress(http), "--cluster", p.name},
          .address = LoopbackAddress(port),
          .ports = {port, grpc, http}};
}

ProcessPlan PlanConsole(const ClusterPlan& p, const std::string& dir, const std::string& programs) {
  const auto port = static_cast<uint16_t>(p.base + kConsoleAt);
  return {.command = {programs + "/curvefs", "console", "--mds", MdsList(p), "--listen",
                      LoopbackAddress(port), "--token-file", dir + kConsoleTokenFile},
          .address = LoopbackAddress(port),
          .ports = {port},
          .health = port};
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
  if (p.name.empty()) return {Code::kInvalid, "the cluster name is empty"};
  return {};
}

std::string FormatPlan(const ClusterPlan& p) {
  Json j{{"curvefs_cluster", kFormat},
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
  if (number("curvefs_cluster") > kFormat)
    return Fail(Code::kUnsupportedVersion, "written by a newer version of curvefs; use that version");
  for (const char* key : {"base_port", "etcd", "mds", "metaservers"}) {
    if (number(key) > UINT16_MAX) return Fail(Code::kCorrupt, fmt::format("'{}' is out of range", key));
  }
  ClusterPlan p{.name = j.contains("name") && j["name"].is_string() ? j["name"].get<std::string>() : "",
                .base = static_cast<uint16_t>(number("base_port")),
                .etcd = static_cast<uint32_t>(number("etcd")),
                .mds = static_cast<uint32_t>(number("mds")),
                .metaservers = static_cast<uint32_t>(number("metaservers")),
                .tls = j.contains("tls") && j["tls"].is_boolean() && j["tls"].get<bool>()};
  if (Status s = CheckPlan(p); !s.ok()) return Fail(Code::kCorrupt, s.message());
  return p;
}

std::vector<ProcessPlan> PlanProcesses(const ClusterPlan& plan, const std::string& dir,
                                       const std::string& programs) {
  std::vector<ProcessPlan> all;
  auto add = [&](ProcessPlan p, ProcessKind kind, const char* name, uint32_t n) {
    p.name = kind == ProcessKind::kConsole ? name : name + std::to_string(n);
    p.kind = kind;
    p.number = n;
    p.log = dir + "/log/" + p.name + ".log";
    if (plan.tls && kind != ProcessKind::kEtcd) {
      const net::TlsFiles tls = TlsOf(dir, kind == ProcessKind::kConsole ? "client" : p.name);
      Append(&p.command, {"--tls-ca", tls.ca, "--tls-cert", tls.cert, "--tls-key", tls.key});
      if (kind != ProcessKind::kConsole) Append(&p.command, {"--metrics-scheme", "https"});
    }
    // A server can reopen its log on SIGHUP only if it knows the path.
    if (kind != ProcessKind::kEtcd) Append(&p.command, {"--log-file", p.log});
    all.push_back(std::move(p));
  };
  for (uint32_t n = 1; n <= plan.etcd; ++n) add(PlanEtcd(plan, n, dir), ProcessKind::kEtcd, "etcd", n);
  for (uint32_t n = 1; n <= plan.mds; ++n) add(PlanMds(plan, n, dir, programs), ProcessKind::kMds, "mds", n);
  for (uint32_t n = 1; n <= plan.metaservers; ++n)
    add(PlanMetaserver(plan, n, dir, programs), ProcessKind::kMetaserver, "metaserver", n);
  add(PlanConsole(plan, dir, programs), ProcessKind::kConsole, "console", 1);
  return all;
}

std::string ConsoleUrl(const ClusterPlan& plan) {
  return fmt::format("http://{}/", LoopbackAddress(static_cast<uint16_t>(plan.base + kConsoleAt)));
}

net::TlsFiles ClientTlsFiles(const ClusterPlan& plan, const std::string& dir) {
  return plan.tls ? TlsOf(dir, "client") : net::TlsFiles();
}

std::string MdsList(const ClusterPlan& plan) {
  return JoinNumbered(plan.mds, [&](uint32_t n) { return LoopbackAddress(MdsPort(plan, n)); });
}

std::string FindEtcd() {
  const char* path = std::getenv("PATH");
  const std::vector<std::string> dirs = absl::StrSplit(path != nullptr ? path : "/usr/bin", ':');
  for (const std::string& dir : dirs) {
    if (dir.starts_with('/') && ::access((dir + "/etcd").c_str(), X_OK) == 0) return dir + "/etcd";
  }
  return "";
}

}  // namespace curvefs::devcluster
