// Runs a cluster of real etcd servers (Debian's etcd-server) on free loopback ports, with their data in a
// temporary directory. If the test process dies, the kernel kills the servers.
#pragma once

#include <sys/types.h>

#include <memory>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::test {

struct EtcdClusterOptions {
  size_t members = 1;
  Duration heartbeat = std::chrono::milliseconds(50);
  // etcd's election timeout. The shortest lease is 1.5 times this, rounded up to whole seconds.
  Duration election = std::chrono::milliseconds(500);
  net::TlsFiles tls;  // If set, clients must use TLS and present a certificate.
};

// Returns `count` distinct loopback ports that are free at the time of the call.
std::vector<uint16_t> FreePorts(size_t count);

class EtcdCluster {
 public:
  // Returns true if etcd and setpriv are installed. CURVEFS_NEEDS_ETCD() skips a test if they are not.
  static bool Installed();

  explicit EtcdCluster(EtcdClusterOptions options);  // Does not start the members.
  ~EtcdCluster();                                    // Kills the members and deletes their data.

  Status StartAll();                  // Starts all members and waits for a leader.
  void Start(size_t i);               // Starts or restarts member `i` without waiting.
  void Kill(size_t i);                // Sends SIGKILL and waits for the process to exit.
  void Signal(size_t i, int signal);  // For example SIGSTOP or SIGCONT.
  Status AwaitLeader();               // Waits until every running member serves reads.

  size_t size() const { return members_.size(); }
  bool running(size_t i) const { return members_[i].pid != 0; }
  std::vector<std::string> endpoints() const;
  // Returns the index of the leader, or size() if no running member reports that it is the leader.
  size_t Leader();
  // Discards the history before `revision`.
  Status Compact(int64_t revision);

 private:
  struct Member {
    uint16_t client_port = 0, peer_port = 0;
    pid_t pid = 0;
  };
  std::string Log(size_t i) const;

  const EtcdClusterOptions options_;
  std::string dir_;
  std::vector<Member> members_;
};

}  // namespace curvefs::test

#define CURVEFS_NEEDS_ETCD()                      \
  if (!::curvefs::test::EtcdCluster::Installed()) \
  GTEST_SKIP() << "NOT TESTED: etcd is not installed; run 'scripts/deps.sh test' (Debian: etcd-server)"
