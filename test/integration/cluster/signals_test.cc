// Tests the signal handling of the metaserver.
#include <gtest/gtest.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <string>
#include <vector>

#include "test/integration/cluster/servers.h"
#include "test/support/paths.h"

namespace curvefs::cluster {
namespace {

std::vector<pid_t> ThreadsOf(pid_t pid) {
  std::vector<pid_t> threads;
  for (const auto& entry : std::filesystem::directory_iterator("/proc/" + std::to_string(pid) + "/task"))
    threads.push_back(static_cast<pid_t>(std::atoi(entry.path().filename().c_str())));
  return threads;
}

// The kernel may deliver a signal to any thread that does not block it, including those of the Go runtime.
TEST(SignalsTest, ExitsCleanlyWhicheverThreadReceivesSigterm) {
  const std::string root =
      std::filesystem::temp_directory_path() / ("curvefs-signals-" + std::to_string(::getpid()));
  Servers servers(test::ProgramPath("curvefs-metaserver"), root, 1);
  ASSERT_TRUE(servers.Start(0).ok());
  const pid_t pid = servers.pid(0);
  size_t others = 0;
  for (pid_t thread : ThreadsOf(pid)) {
    if (thread == pid) continue;
    ++others;
    ::syscall(SYS_tgkill, pid, thread, SIGTERM);  // May fail if the thread has already exited.
  }
  EXPECT_GT(others, 3u) << "the Go runtime should have started threads";
  // A thread of the Go runtime may also take the signal of Stop, which ThreadSanitizer then never handles.
  ::syscall(SYS_tgkill, pid, pid, SIGTERM);
  EXPECT_EQ(servers.Stop(0), 0);
  std::filesystem::remove_all(root);
}

}  // namespace
}  // namespace curvefs::cluster
