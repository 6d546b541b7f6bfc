#include "tools/admin/deployment.h"

#include <algorithm>
#include <cctype>
#include <chrono>
#include <memory>
#include <span>
#include <string_view>

#include "client/host/token_file.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/net/authority.h"
#include "common/net/token.h"

namespace curvefs::admin {
namespace {

using Use = net::Authority::Use;

constexpr size_t kCoordinatorHosts = 3;  // The hosts that run etcd and an MDS.
constexpr auto kCertificateValidity = std::chrono::hours(24 * 3650);
constexpr int kMetaserverPort = 8200, kMdsPort = 8300, kEtcdClientPort = 2379, kEtcdPeerPort = 2380;

// Such text needs no quoting in TOML or in a shell.
bool IsAlphanumericOr(std::string_view text, std::string_view others) {
  return std::ranges::all_of(
      text, [&](char c) { return std::isalnum(static_cast<unsigned char>(c)) != 0 || others.contains(c); });
}

Status CheckOptions(const DeploymentOptions& options) {
  if (options.hosts.size() < kCoordinatorHosts) {
    return {Code::kInvalid,
            "--hosts needs at least three hosts; to try a cluster on one machine, use 'curvefs cluster up'"};
  }
  for (const std::string& host : options.hosts) {
    if (host.empty() || !IsAlphanumericOr(host.substr(0, 1), "") || !IsAlphanumericOr(host, ".-") ||
        host == "0.0.0.0")
      return {Code::kInvalid,
              fmt::format("--hosts: '{}' is not the DNS name or IPv4 address of a host", host)};
    if (std::ranges::count(options.hosts, host) > 1)
      return {Code::kInvalid, fmt::format("--hosts names '{}' more than once", host)};
  }
  for (const std::string& path : {options.config_dir, options.data_dir}) {
    if (!path.starts_with('/') || !IsAlphanumericOr(path, "/._-")) {
      return {Code::kInvalid,
              fmt::format("'{}' must be an absolute path of letters, digits, '.', '_' and '-'", path)};
    }
  }
  return {};
}

// A host may resolve its own name to a loopback address, and etcd binds only to IP addresses.
std::string ListenHost(const std::string& host) {
  return host.find_first_not_of("0123456789.") == std::string::npos ? host : "0.0.0.0";
}

class DeploymentWriter {
 public:
  DeploymentWriter(const std::string& dir, const DeploymentOptions& options) : dir_(dir), options_(options) {}

  Status Write() {
    for (const char* name : {"/authority", "/servers"}) RETURN_IF_ERROR(disk_.MakeDir(dir_ + name));
    ASSIGN_OR_RETURN(cluster_ca_,
                     net::Authority::Make(dir_ + "/authority/cluster", "CurveFS", kCertificateValidity));
    ASSIGN_OR_RETURN(etcd_ca_,
                     net::Authority::Make(dir_ + "/authority/etcd", "CurveFS etcd", kCertificateValidity));
    ASSIGN_OR_RETURN(const std::string random, net::NewToken());
    const std::string master_key = random.substr(random.find('_') + 1);
    for (size_t i = 0; i < options_.hosts.size(); ++i) {
      const std::string& host = options_.hosts[i];
      const std::string dir = dir_ + "/servers/" + host;
      RETURN_IF_ERROR(WriteMember(dir, "server", host, Use::kAny));
      RETURN_IF_ERROR(disk_.WriteFileAtomically(dir + "/metaserver.toml", MetaserverConfig(host)));
      if (i >= kCoordinatorHosts) continue;
      RETURN_IF_ERROR(CopyAuthority("etcd", dir + "/etcd-ca.pem"));
      RETURN_IF_ERROR(Issue(*etcd_ca_, dir + "/etcd", host, Use::kAny));
      RETURN_IF_ERROR(Issue(*etcd_ca_, dir + "/mds-etcd", host, Use::kClient));
      RETURN_IF_ERROR(fs::WriteSecret(dir + "/master.key", master_key));
      RETURN_IF_ERROR(disk_.WriteFileAtomically(dir + "/mds.toml", MdsConfig(host)));
      RETURN_IF_ERROR(disk_.WriteFileAtomically(dir + "/etcd.sh", EtcdScript(host)));
    }
    RETURN_IF_ERROR(WriteMember(dir_ + "/client", "mount", "mount", Use::kClient));
    RETURN_IF_ERROR(WriteMember(dir_ + "/admin", "admin", "admin", Use::kAny));
    return disk_.WriteFileAtomically(dir_ + "/admin/env.sh", AdminEnvironment());
  }

  // Returns "HOST:PORT,..." for the hosts that run etcd and an MDS.
  std::string CoordinatorAddresses(int port) const {
    std::string list;
    for (const std::string& host : coordinators())
      list += fmt::format("{}{}:{}", list.empty() ? "" : ",", host, port);
    return list;
  }

 private:
  std::span<const std::string> coordinators() const {
    return std::span(options_.hosts).first(kCoordinatorHosts);
  }

  static Status Issue(net::Authority& authority, const std::string& stem, const std::string& host, Use use) {
    const auto issued = authority.Issue(stem, {host}, kCertificateValidity, use);
    return StatusOnly(issued);
  }

  Status CopyAuthority(std::string_view name, const std::string& target) {
    ASSIGN_OR_RETURN(const std::string pem,
                     disk_.ReadWholeFile(fmt::format("{}/authority/{}-ca.pem", dir_, name)));
    return disk_.WriteFileAtomically(target, pem);
  }

  // Creates `dir` with the cluster's CA certificate and the certificate `name`, which is valid for `host`.
  Status WriteMember(const std::string& dir, const std::string& name, const std::string& host, Use use) {
    RETURN_IF_ERROR(disk_.MakeDir(dir));
    RETURN_IF_ERROR(CopyAuthority("cluster", dir + "/ca.pem"));
    return Issue(*cluster_ca_, dir + "/" + name, host, use);
  }

  std::string ServerConfig(std::string_view program, const std::string& host, int port) const {
    return fmt::format(R"(# Written by 'curvefs cluster init'. 'curvefs help {0}' lists all options.
listen = "{1}:{3}"
advertise = "{2}:{3}"
tls-ca = "{4}/ca.pem"
tls-cert = "{4}/server.pem"
tls-key = "{4}/server.key"
)",
                       program, ListenHost(host), host, port, options_.config_dir);
  }

  std::string MetaserverConfig(const std::string& host) const {
    return ServerConfig("metaserver", host, kMetaserverPort) +
           fmt::format(R"(
dir = "{0}/metaserver"
mds = "{1}"

host-name = "{2}"
# Before the first start, give hosts that can fail together the same zone. A cluster needs three zones.
zone = "{2}"
)",
                       options_.data_dir, CoordinatorAddresses(kMdsPort), host);
  }

  std::string MdsConfig(const std::string& host) const {
    return ServerConfig("mds", host, kMdsPort) + fmt::format(R"(
require-tokens = true
master-key-file = "{0}/master.key"

etcd = "{1}"
etcd-ca = "{0}/etcd-ca.pem"
etcd-cert = "{0}/mds-etcd.pem"
etcd-key = "{0}/mds-etcd.key"
)",
                                                             options_.config_dir,
                                                             CoordinatorAddresses(kEtcdClientPort));
  }

  std::string EtcdScript(const std::string& host) const {
    std::string members;
    for (const std::string& member : coordinators())
      members += fmt::format("{0}{1}=https://{1}:{2}", members.empty() ? "" : ",", member, kEtcdPeerPort);
    return fmt::format(
        R"(# Written by 'curvefs cluster init'. Runs the etcd member of this host: sh {5}/etcd.sh
exec etcd --name {0} --data-dir {6}/etcd \
  --listen-client-urls https://{1}:{2} --advertise-client-urls https://{0}:{2} \
  --listen-peer-urls https://{1}:{3} --initial-advertise-peer-urls https://{0}:{3} \
  --initial-cluster {4} \
  --initial-cluster-token curvefs --heartbeat-interval 300 --election-timeout 3000 \
  --auto-compaction-retention 5m \
  --client-cert-auth --trusted-ca-file {5}/etcd-ca.pem \
  --cert-file {5}/etcd.pem --key-file {5}/etcd.key \
  --peer-client-cert-auth --peer-trusted-ca-file {5}/etcd-ca.pem \
  --peer-cert-file {5}/etcd.pem --peer-key-file {5}/etcd.key "$@"
)",
        host, ListenHost(host), kEtcdClientPort, kEtcdPeerPort, members, options_.config_dir,
        options_.data_dir);
  }

  std::string AdminEnvironment() const {
    std::string quoted;
    for (const char c : dir_) quoted += c == '\'' ? std::string("'\\''") : std::string(1, c);
    return fmt::format(R"(# Written by 'curvefs cluster init'. Source this file to administer the cluster.
export CURVEFS_MDS={0}
export CURVEFS_TLS_CA='{1}/admin/ca.pem'
export CURVEFS_TLS_CERT='{1}/admin/admin.pem'
export CURVEFS_TLS_KEY='{1}/admin/admin.key'
)",
                       CoordinatorAddresses(kMdsPort), quoted);
  }

  Disk& disk_ = Disk::Posix();
  const std::string& dir_;
  const DeploymentOptions& options_;
  std::unique_ptr<net::Authority> cluster_ca_, etcd_ca_;
};

}  // namespace

Result<std::string> WriteDeployment(const std::string& dir, const DeploymentOptions& options) {
  RETURN_IF_ERROR(CheckOptions(options));
  RETURN_IF_ERROR(Disk::Posix().MakeDir(dir));
  ASSIGN_OR_RETURN(const auto names, Disk::Posix().List(dir));
  if (!names.empty()) {
    return Fail(
        Code::kExists,
        fmt::format("{} is not empty, and may have the keys of a cluster; use another directory", dir));
  }
  DeploymentWriter writer(dir, options);
  if (const Status s = writer.Write(); !s.ok())
    return Fail(s.code(), fmt::format("{}; remove the incomplete directory {} and try again", s, dir));
  return writer.CoordinatorAddresses(kMdsPort);
}

}  // namespace curvefs::admin
