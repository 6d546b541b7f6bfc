#include "tools/server/processes.h"

#include <absl/strings/str_split.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>

#include "client/meta/mds/mds_client.h"
#include "client/meta/net/admin_client.h"
#include "common/base/bytes.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/protowire.h"
#include "common/config/values.h"
#include "common/net/grpc/unary_client.h"
#include "meta/proto/etcd.pb.h"
#include "tools/server/ports.h"

namespace curvefs::server {
namespace {

constexpr char kEtcdWalDir[] = "/member/wal";  // Relative to the data directory.

// Returns an empty string unless etcd is in `programs` or in an absolute directory of PATH.
std::string FindEtcd(const std::string& programs) {
  const char* path = std::getenv("PATH");
  const std::vector<std::string> dirs =
      absl::StrSplit(fmt::format("{}:{}", programs, path ? path : "/usr/bin"), ':');
  for (const std::string& dir : dirs) {
    if (dir.starts_with('/') && ::access((dir + "/etcd").c_str(), X_OK) == 0) return dir + "/etcd";
  }
  return "";
}

std::string At(const std::string& host, uint16_t port) {
  return net::Address{host, port}.ToString();
}
std::string OnLoopback(uint16_t port) {
  return At("127.0.0.1", port);
}

ProcessPlan PlanEtcd(const HostPlan& host) {
  const HostPorts& ports = host.ports;
  const net::TlsFiles& tls = host.etcd_tls;
  const std::string client = host.EtcdUrl(OnLoopback(ports.etcd_client));
  const int64_t election_ms = host.election_timeout / std::chrono::milliseconds(1);
  HostPlan::Options options = host.etcd_options;
  options.insert({{"name", host.etcd_name},
                  {"data-dir", host.dir + "/etcd" + host.suffix},
                  {"listen-client-urls", client},
                  {"advertise-client-urls", client},
                  {"listen-peer-urls", host.EtcdUrl(At(host.listen_host, ports.etcd_peer))},
                  {"initial-advertise-peer-urls", host.EtcdUrl(At(host.advertised_host, ports.etcd_peer))},
                  {"initial-cluster", host.etcd_members},
                  {"heartbeat-interval", std::to_string(election_ms / 10)},
                  {"election-timeout", std::to_string(election_ms)},
                  // Otherwise a member of etcd 3.4 that returns from a partition forces an election.
                  {"pre-vote", "true"},
                  {"auto-compaction-retention", "5m"},
                  {"logger", "zap"},
                  {"log-outputs", "stderr"}});
  ProcessPlan process{.name = "etcd" + host.suffix,
                      .command = {FindEtcd(host.programs)},
                      .address = OnLoopback(ports.etcd_client),
                      .ports = {ports.etcd_client, ports.etcd_peer},
                      .etcd_tls = tls};
  for (const std::string side : {"", "peer-"}) {
    if (!tls.given()) break;
    options.insert({{side + "cert-file", tls.cert},
                    {side + "key-file", tls.key},
                    {side + "trusted-ca-file", tls.ca},
                    {side + "client-cert-auth", "true"}});
  }
  for (const auto& [name, value] : options) {
    process.command.push_back("--" + name + (value == "false" ? "=false" : ""));
    if (value != "true" && value != "false") process.command.push_back(value);
  }
  return process;
}

// Returns true if the log ends before its first Raft state. Such a member has neither voted nor acknowledged
// an entry. The format is that of etcd's package `wal`: each record is a message of walpb/record.proto, after
// a word with the size in its low 56 bits and the padding in the next three. Zeros follow the last record.
bool IsEtcdLogUnused(std::string_view bytes) {
  constexpr uint64_t kMetadataRecord = 1, kStateRecord = 3;
  bool has_metadata = false;
  for (size_t at = 0; at + 8 <= bytes.size();) {
    const uint64_t word = GetLe<uint64_t>(&bytes[at]), size = word << 8 >> 8, padding = word >> 56 & 7;
    if (word == 0) return has_metadata && bytes.find_first_not_of('\0', at) == bytes.npos;
    ProtoReader record(bytes.substr(at + 8, size));
    if (!record.Next() || record.field() != 1 || record.number() == kStateRecord) return false;
    has_metadata |= record.number() == kMetadataRecord;
    at += 8 + size + padding;
  }
  return false;
}

}  // namespace

Result<bool> HasEtcdLog(const std::string& data_dir) {
  // etcd or the supervisor may be renaming the directory.
  constexpr char kFirstSegment[] = "0000000000000000-0000000000000000.wal";
  const auto names = Disk::Posix().List(data_dir + kEtcdWalDir);
  if (!names) return names.error() == Code::kNotFound ? Result<bool>(false) : Fail(names.error());
  if (std::ranges::any_of(*names,
                          [&](const auto& name) { return name.ends_with(".wal") && name != kFirstSegment; }))
    return true;
  const auto file = Disk::Posix().Open(data_dir + kEtcdWalDir + "/" + kFirstSegment, Disk::Mode::kRead);
  if (!file) return file.error() == Code::kNotFound ? Result<bool>(false) : Fail(file.error());
  std::string bytes(64 << 10, '\0');
  RETURN_IF_ERROR(StatusOnly((*file)->Read(0, bytes.data(), bytes.size())));
  return !IsEtcdLogUnused(bytes);
}

Status DiscardUnusedEtcdLog(const ProcessPlan& etcd) {
  const auto option = std::ranges::find(etcd.command, "--data-dir");
  if (etcd.command.end() - option < 2 || HasEtcdLog(option[1]) != false) return {};
  // etcd builds a new log under the second name, and empties that directory first.
  const Status s = Disk::Posix().Rename(option[1] + kEtcdWalDir, option[1] + kEtcdWalDir + ".tmp");
  return s == Code::kNotFound ? Status() : s;
}

ProcessPlan HostPlan::Process(ProcessKind kind) const {
  if (kind == ProcessKind::kEtcd) return PlanEtcd(*this);
  ProcessPlan process;
  Options options;
  if (kind == ProcessKind::kMds) {
    process = {"mds" + suffix, kind, {programs + "/curvefs-mds"}, At(advertised_host, ports.mds)};
    process.ports = {ports.mds, ports.mds_metrics};
    options = mds_options;
    options.insert({{"etcd", etcd_clients},
                    {"listen", At(listen_host, ports.mds)},
                    {"metrics", At(listen_host, ports.mds_metrics)},
                    {"election-timeout", config::FormatExactDuration(election_timeout)},
                    {"master-key-file", dir + kMasterKeyFile}});
    if (etcd_tls.given())
      options.insert({{"etcd-ca", etcd_tls.ca}, {"etcd-cert", etcd_tls.cert}, {"etcd-key", etcd_tls.key}});
  } else if (kind == ProcessKind::kMetaserver) {
    process = {"metaserver" + suffix,
               kind,
               {programs + "/curvefs-metaserver"},
               At(advertised_host, ports.metaserver)};
    process.ports = {ports.metaserver, ports.grpc, ports.metaserver_metrics};
    options = metaserver_options;
    options.insert({{"dir", dir + "/" + process.name},
                    {"mds", mds},
                    {"listen", At(listen_host, ports.metaserver)},
                    {"grpc-listen", At(listen_host, ports.grpc)},
                    {"metrics", At(listen_host, ports.metaserver_metrics)}});
  } else {
    process = {"console", kind, {programs + "/curvefs", "console"}, OnLoopback(ports.console)};
    process.ports = {ports.console};
    options = {{"mds", mds}, {"listen", process.address}, {"token-file", dir + kConsoleTokenFile}};
  }
  if (kind != ProcessKind::kConsole && listen_host != advertised_host) options["advertise"] = process.address;
  if (tls.given()) options.insert({{"tls-ca", tls.ca}, {"tls-cert", tls.cert}, {"tls-key", tls.key}});
  for (const auto& [name, value] : options)
    process.command.insert(process.command.end(), {"--" + name, value});
  return process;
}

Result<std::string> FindServerPrograms() {
  std::error_code error;
  const std::string dir = std::filesystem::read_symlink("/proc/self/exe", error).parent_path().string();
  if (error) return Fail(Code::kIo, "cannot locate the server programs because /proc is not mounted");
  for (const char* program : {"curvefs-mds", "curvefs-metaserver"}) {
    if (::access(fmt::format("{}/{}", dir, program).c_str(), X_OK) == 0) continue;
    return Fail(
        Code::kNotFound,
        fmt::format("{}/{} is missing; install the package curvefs-server, or use a build that includes the "
                    "servers",
                    dir, program));
  }
  if (FindEtcd(dir).empty())
    return Fail(Code::kNotFound,
                "etcd is not in PATH; install it, on Debian with 'apt-get install etcd-server'");
  return dir;
}

Status CheckPortsAreFree(const std::string& host, const std::vector<ProcessPlan>& processes) {
  for (const ProcessPlan& process : processes) {
    for (uint16_t port : process.ports) {
      if (CanListen({host, port})) continue;
      return {Code::kBusy, fmt::format("port {} of {} is in use; find the program with 'ss -ltnp'. It can be "
                                       "part of a server that another user has started",
                                       port, process.name)};
    }
  }
  return {};
}

bool IsReady(const ProcessPlan& process, const net::TlsFiles& tls, const std::string& cluster) {
  constexpr Duration kProbeTimeout = std::chrono::seconds(2);
  const auto address = net::ParseAddress(process.address);
  if (!address) return false;
  switch (process.kind) {
    case ProcessKind::kHost:
      break;
    case ProcessKind::kEtcd: {
      etcdserverpb::RangeRequest read;
      read.set_key("health");
      const auto context = net::LoadTls(process.etcd_tls);
      return context &&
             net::UnaryClient(*context, "server")
                 .Call(*address, "/etcdserverpb.KV/Range", read.SerializeAsString(), kProbeTimeout);
    }
    case ProcessKind::kConsole:
      return HttpResponseContains(address->port, "/health", "serving");
    case ProcessKind::kMds: {
      auto mds = client::MdsClient::Create(
          {.servers = {*address}, .tls = tls, .attempt_limit = kProbeTimeout, .exact_servers = true});
      if (!mds) return false;
      const client::MdsProbe seen = (*mds)->Probe().front();
      return seen.answers.ok() && !seen.leader.empty();
    }
    case ProcessKind::kMetaserver: {
      auto metaserver = client::AdminClient::To(process.address, cluster, tls, kProbeTimeout);
      return metaserver &&
             metaserver
                 ->Call<proto::ListCopysetsResponse>(client::AdminCall::kList, proto::ListCopysetsRequest())
                 .has_value();
    }
  }
  return false;
}

std::string DescribeLogTail(const std::string& path) {
  constexpr size_t kMaxLogBytes = size_t{64} << 20;
  std::string text = Disk::Posix().ReadWholeFile(path, kMaxLogBytes).value_or("");
  while (text.ends_with('\n')) text.pop_back();
  if (text.empty()) return fmt::format("its log {} is empty", path);
  size_t start = text.size();
  for (int i = 0; i < 3 && start != text.npos && start > 0; ++i) start = text.rfind('\n', start - 1);
  return fmt::format("its log {} ends with:\n{}", path, start == text.npos ? text : text.substr(start + 1));
}

}  // namespace curvefs::server
