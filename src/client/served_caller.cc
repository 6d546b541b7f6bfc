#include "client/served_caller.h"

#include <signal.h>
#include <sys/wait.h>

#include <charconv>
#include <cstdio>
#include <fstream>
#include <optional>
#include <string>
#include <string_view>

#include "base/clock.h"

namespace curvefs::client {
namespace {

thread_local uint32_t served = 0;
thread_local const std::atomic<bool>* served_by_gone = nullptr;
thread_local std::optional<SteadyTime> ending_since;
thread_local SteadyTime waits_until;

// No signal reaches a process that is ending, so it must not wait for ever; but elections are shorter.
constexpr Duration kEndingWaits = std::chrono::seconds(15);

}  // namespace

ServedCaller::ServedCaller(uint32_t tid, const std::atomic<bool>* gone) {
  served = tid;
  ending_since.reset();
  waits_until = {};
  served_by_gone = gone;
}
ServedCaller::~ServedCaller() {
  served = 0;
  served_by_gone = nullptr;
}

void LetKilledCallerWait() {
  waits_until = Clock::System().Steady() + kEndingWaits;
}

bool CallerWasKilled() {
  if (served_by_gone != nullptr && served_by_gone->load(std::memory_order_relaxed)) return true;
  if (served == 0 || Clock::System().Steady() < waits_until) return false;
  const std::string of = "/proc/" + std::to_string(served);
  std::ifstream status(of + "/status"), stat(of + "/stat");
  constexpr std::string_view kPending = "SigPnd:\t";  // of the thread, as a hexadecimal mask (proc(5))
  for (std::string line; std::getline(status, line);) {
    if (!line.starts_with(kPending)) continue;
    uint64_t mask = 0;
    std::from_chars(line.data() + kPending.size(), line.data() + line.size(), mask, 16);
    if ((mask & (uint64_t{1} << (SIGKILL - 1))) != 0) return true;
    break;
  }
  // It closes its files as it ends: PF_EXITING of the flags, the seventh field behind the name.
  std::string text;
  std::getline(stat, text);
  const size_t name_end = text.rfind(')');
  unsigned flags = 0;
  if (name_end == text.npos ||
      std::sscanf(text.c_str() + name_end + 1, " %*c %*d %*d %*d %*d %*d %u", &flags) != 1 ||
      (flags & 4) == 0)
    return false;
  int exit_code = 0;  // the last field, as of waitpid(2)
  std::from_chars(text.data() + text.rfind(' ') + 1, text.data() + text.size(), exit_code);
  const SteadyTime now = Clock::System().Steady();
  if (!ending_since) ending_since = now;
  return WIFSIGNALED(exit_code) || now - *ending_since > kEndingWaits;
}

}  // namespace curvefs::client
