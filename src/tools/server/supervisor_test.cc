// Tests the supervisor with shell commands as its children.
#include "tools/server/supervisor.h"

#include <gtest/gtest.h>
#include <sched.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <thread>

#include "common/base/clock.h"
#include "common/base/disk.h"

namespace curvefs::server {
namespace {

using namespace std::chrono_literals;

class SupervisorTest : public testing::Test {
 protected:
  void SetUp() override {
    std::string name = testing::TempDir() + "/curvefs-supervisor-XXXXXX";
    ASSERT_NE(::mkdtemp(name.data()), nullptr);
    // The path is longer than a socket address can hold.
    dir_ = name + "/" + std::string(120, 'x');
    ASSERT_TRUE(std::filesystem::create_directories(dir_ + "/log"));
    top_ = name;
    pid_ = ::fork();
    ASSERT_GE(pid_, 0);
    if (pid_ == 0) {
      const Status s = Supervise(
          dir_, {Process("sleeps1", "exec sleep 1000"), Process("fails1", "echo why it fails; exit 3")},
          [] {});
      ::_exit(s.ok() ? 0 : 1);
    }
    ASSERT_TRUE(Eventually([&] { return SupervisorStatus(dir_).has_value(); }));
  }
  void TearDown() override {
    if (pid_ > 0) {
      ::kill(pid_, SIGKILL);
      ::waitpid(pid_, nullptr, 0);
    }
    std::filesystem::remove_all(top_);
  }
  ProcessPlan Process(const std::string& name, const std::string& script) {
    return {.name = name,
            .kind = ProcessKind::kMds,
            .command = {"/bin/sh", "-c", script},
            .log = dir_ + "/log/" + name};
  }
  template <typename F>
  static bool Eventually(F f) {
    for (int i = 0; i < 3000; ++i) {
      if (f()) return true;
      SleepFor(10ms);
    }
    return false;
  }
  ProcessState StateOf(const std::string& name) {
    auto all = SupervisorStatus(dir_);
    if (!all) return {};
    for (const ProcessState& p : *all) {
      if (p.name == name) return p;
    }
    return {};
  }

  std::string dir_, top_;
  pid_t pid_ = 0;
};

TEST_F(SupervisorTest, RestartsCrashedProcessButNotKilledOne) {
  const ProcessState first = StateOf("sleeps1");
  EXPECT_EQ(first.state, "running");
  ASSERT_GT(first.pid, 0);
  ::kill(static_cast<pid_t>(first.pid), SIGKILL);
  EXPECT_TRUE(Eventually([&] { return StateOf("sleeps1").restarts == 1 && StateOf("sleeps1").pid > 0; }));
  EXPECT_EQ(StateOf("sleeps1").last_exit, "signal Killed");
  ASSERT_TRUE(CommandSupervisor(dir_, "kill", "sleeps1").ok());
  EXPECT_TRUE(Eventually([&] { return StateOf("sleeps1").state == "killed"; }));
  // A process that fails immediately is restarted with backoff, and its output goes to its log.
  EXPECT_TRUE(Eventually([&] { return StateOf("fails1").restarts >= 2; }));
  EXPECT_EQ(StateOf("fails1").last_exit, "exit code 3");
  EXPECT_EQ(StateOf("sleeps1").state, "killed") << "a killed process must not be restarted";
  std::ifstream log(dir_ + "/log/fails1");
  EXPECT_TRUE(std::string(std::istreambuf_iterator<char>(log), {}).starts_with("why it fails\n"));
  ASSERT_TRUE(CommandSupervisor(dir_, "start", "sleeps1").ok());
  EXPECT_TRUE(Eventually([&] { return StateOf("sleeps1").pid > 0; }));
  EXPECT_EQ(CommandSupervisor(dir_, "kill", "unknown1").code(), Code::kNotFound);
}

TEST_F(SupervisorTest, RejectsSecondSupervisorAndStopsAllChildren) {
  const auto pid = static_cast<pid_t>(StateOf("sleeps1").pid);
  const pid_t second = ::fork();
  if (second == 0) ::_exit(Supervise(dir_, {}, [] {}).code() == Code::kBusy ? 0 : 1);
  int status = 1;
  ASSERT_EQ(::waitpid(second, &status, 0), second);
  EXPECT_EQ(status, 0) << "a second supervisor must fail with kBusy";
  ASSERT_TRUE(CommandSupervisor(dir_, "down").ok());
  ASSERT_EQ(::waitpid(pid_, &status, 0), pid_);
  pid_ = 0;
  EXPECT_EQ(status, 0);
  EXPECT_NE(::kill(pid, 0), 0);
  EXPECT_EQ(SupervisorStatus(dir_).error().code(), Code::kNotFound);
}

TEST_F(SupervisorTest, ReleasesDirectoryBeforeItRepliesToDown) {
  std::jthread([&] {
    // On one CPU and at a lower priority, the supervisor stops running as soon as it has sent the reply.
    cpu_set_t cpus;
    CPU_ZERO(&cpus);
    CPU_SET(::sched_getcpu(), &cpus);
    for (const pid_t pid : {0, pid_}) ASSERT_EQ(::sched_setaffinity(pid, sizeof cpus, &cpus), 0);
    const sched_param priority{};
    ASSERT_EQ(::sched_setscheduler(pid_, SCHED_IDLE, &priority), 0);
    ASSERT_TRUE(CommandSupervisor(dir_, "down").ok());
    EXPECT_FALSE(std::filesystem::exists(dir_ + "/control"));
    EXPECT_TRUE(Disk::Posix().Lock(dir_ + "/LOCK").has_value());
  }).join();
}

TEST_F(SupervisorTest, ChildrenExitWhenSupervisorIsKilled) {
  const auto pid = static_cast<pid_t>(StateOf("sleeps1").pid);
  ASSERT_GT(pid, 0);
  ::kill(pid_, SIGKILL);
  ASSERT_EQ(::waitpid(pid_, nullptr, 0), pid_);
  pid_ = 0;
  EXPECT_TRUE(Eventually([&] {
    std::ifstream stat("/proc/" + std::to_string(pid) + "/stat");
    std::string text((std::istreambuf_iterator<char>(stat)), {});
    return text.empty() || text.find(") Z") != text.npos;
  }));
}

}  // namespace
}  // namespace curvefs::server
