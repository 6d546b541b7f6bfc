// Starts and stops metaserver processes, which are identified by their index.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "common/base/status.h"
#include "common/net/hello.h"

namespace curvefs::cluster {

class Servers {
 public:
  // `program` is the path of curvefs-metaserver. The servers use the directories `root`/1, `root`/2 and so
  // on. The constructor chooses their ports.
  Servers(std::string program, std::string root, size_t count, std::vector<std::string> flags = {});
  ~Servers();  // Kills the running servers.

  // Starts a server with the additional flags `more`, and waits until it listens.
  Status Start(size_t i, const std::vector<std::string>& more = {});
  void Kill(size_t i, int signal);  // Signals a running server. After SIGKILL, waits for it.
  int Stop(size_t i);               // Sends SIGTERM and returns the exit code.
  bool running(size_t i) const { return pids_[i] != 0; }
  pid_t pid(size_t i) const { return pids_[i]; }

  const std::vector<net::Address>& addresses() const { return addresses_; }
  std::string dir(size_t i) const { return root_ + "/" + std::to_string(i + 1); }
  std::string log(size_t i) const { return root_ + "/" + std::to_string(i + 1) + ".log"; }
  // The total CPU time of all servers, including those that have exited.
  double CpuSeconds() const;
  uint64_t MaxResidentBytes() const;  // The largest current resident set size, in bytes.

 private:
  const std::string program_, root_;
  const std::vector<std::string> flags_;
  std::vector<net::Address> addresses_;
  std::vector<pid_t> pids_;
};

// Returns a loopback port that was free during the call.
uint16_t FreePort();

// Runs a program and returns its standard output and error. Sets `*code` to its exit code, or to -1.
std::string RunProgram(const std::vector<std::string>& args, int* code);

}  // namespace curvefs::cluster
