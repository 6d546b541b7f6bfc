// The command lines of the processes on one host, for both `curvefs server` and `curvefs cluster up`.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::server {

// kHost is a whole `curvefs server`. As under systemd, it is not restarted after it has exited successfully.
enum class ProcessKind { kEtcd, kMds, kMetaserver, kConsole, kHost };
struct ProcessPlan {
  std::string name;  // For example, "etcd", "mds2" or "console".
  ProcessKind kind = ProcessKind::kEtcd;
  std::vector<std::string> command;  // The program and its arguments.
  std::string address{};             // The HOST:PORT that clients connect to.
  std::string log{};                 // The file that receives its output. Empty: the supervisor's log.
  std::vector<uint16_t> ports{};
  std::string start_after{};  // If not empty, the first start waits until this file exists.
  net::TlsFiles etcd_tls{};   // What a client of this etcd member needs.
};

struct HostPorts {
  uint16_t mds = 0, metaserver = 0, grpc = 0, etcd_peer = 0, mds_metrics = 0, metaserver_metrics = 0;
  uint16_t etcd_client = 0, console = 0;  // On loopback only.
};

struct HostPlan {
  using Options = std::map<std::string, std::string>;  // Without the leading dashes.

  ProcessPlan Process(ProcessKind kind) const;  // `kind` must not be kHost.
  std::string EtcdUrl(const std::string& address) const {
    return (etcd_tls.given() ? "https://" : "http://") + address;
  }

  std::string programs;  // The directory of the CurveFS programs.
  std::string dir;
  std::string suffix;  // Appended to the name of a process, which is also that of its directory.
  std::string listen_host, advertised_host;
  HostPorts ports;
  std::string mds;            // The addresses of the MDS servers, separated by commas.
  std::string etcd_clients;   // Likewise, the etcd members that the MDS uses.
  std::string etcd_name;      // The name of this host in `etcd_members`.
  std::string etcd_members;   // NAME=URL,...
  Duration election_timeout;  // Of etcd.
  // For the CurveFS programs, and for etcd and the connection to it. Without files, there is no TLS.
  net::TlsFiles tls, etcd_tls;
  Options etcd_options, mds_options, metaserver_options;  // These override the others.
};

inline constexpr char kConsoleTokenFile[] = "/console.token";  // Relative to DIR. The console creates it.
inline constexpr char kMasterKeyFile[] = "/master.key";  // Relative to DIR. All MDS servers have the same.

// Returns the directory of this program, after checking that the server programs and etcd are installed.
Result<std::string> FindServerPrograms();
// Returns kBusy if another program listens on one of their ports.
Status CheckPortsAreFree(const std::string& host, const std::vector<ProcessPlan>& processes);
// etcd is ready when it serves a read, an MDS when it knows the MDS leader, and a metaserver when it replies.
// `cluster` is the name that the metaserver has, if any. Blocks for a few seconds at most.
bool IsReady(const ProcessPlan& process, const net::TlsFiles& tls, const std::string& cluster);
// Returns whether the etcd member with this data directory has a log. A log that etcd created but was killed
// before using does not count. A damaged log does.
Result<bool> HasEtcdLog(const std::string& data_dir);
// Removes such an unused log of a stopped etcd process. With it, etcd would never learn its own membership.
Status DiscardUnusedEtcdLog(const ProcessPlan& etcd);
// Returns the last three lines of a log for an error message.
std::string DescribeLogTail(const std::string& path);

}  // namespace curvefs::server
