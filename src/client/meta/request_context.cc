#include "client/meta/request_context.h"

#include <signal.h>
#include <sys/wait.h>

#include <array>
#include <charconv>
#include <cstdio>
#include <fstream>
#include <string>
#include <string_view>
#include <utility>

namespace curvefs::client {
namespace {

// No signal reaches a process that is exiting, so it must not wait forever. Elections are shorter than this.
constexpr Duration kEndingWaits = std::chrono::seconds(15);
// A working object store gets this long to finish the request of a killed process, so that other mounts
// normally see the data as soon as the process has exited.
constexpr Duration kStoreGrace = std::chrono::seconds(2);
// Longer than one round of attempts at all replicas and the MDS.
constexpr Duration kOutageMemory = std::chrono::seconds(10);

struct RequestState {
  uint32_t tid = 0;
  const std::atomic<bool>* gone = nullptr;
  std::function<bool()> interrupted;
  std::optional<SteadyTime> start;
  std::optional<SteadyTime> exiting_since;
  std::optional<SteadyTime> protected_until;
  bool ended_by_signal = false;
};
thread_local RequestState request;
thread_local std::optional<SteadyTime> metadata_deadline;

std::atomic<SteadyTime> metadata_down_until{};
// Killed threads that have used up kStoreGrace, by hash. They do not get it again for each file they close.
std::array<std::atomic<uint32_t>, 1024> grace_used{};

SteadyTime Now() {
  return Clock::System().Steady();
}

bool MetadataIsDown() {
  return Now() < metadata_down_until.load(std::memory_order_relaxed);
}

bool MountIsGone() {
  return request.gone != nullptr && request.gone->load(std::memory_order_relaxed);
}

enum class ThreadState { kInvisible, kRunning, kExiting, kKilled };

// The fields are described in proc(5).
ThreadState ReadThreadState(uint32_t tid) {
  if (tid == 0) return ThreadState::kInvisible;
  const std::string dir = "/proc/" + std::to_string(tid);
  std::ifstream status(dir + "/status");
  if (!status) return ThreadState::kInvisible;
  bool has_memory = false;
  for (std::string line; std::getline(status, line);) {
    has_memory |= line.starts_with("VmSize:");
    if (!line.starts_with("SigPnd:\t") && !line.starts_with("ShdPnd:\t")) continue;
    uint64_t mask = 0;
    std::from_chars(line.data() + line.find('\t') + 1, line.data() + line.size(), mask, 16);
    if ((mask & (uint64_t{1} << (SIGKILL - 1))) != 0) return ThreadState::kKilled;
  }
  // An exiting thread releases its memory before it closes its files. Do not read "stat" of any other thread:
  // that takes a lock which execve(2) holds while it closes files, possibly waiting for this very request.
  if (has_memory) return ThreadState::kRunning;
  std::ifstream stat(dir + "/stat");
  std::string text;
  std::getline(stat, text);
  constexpr unsigned kExitingFlag = 4;  // PF_EXITING; the flags are the seventh field after the name
  const size_t name_end = text.rfind(')');
  unsigned flags = 0;
  if (name_end == text.npos ||
      std::sscanf(text.c_str() + name_end + 1, " %*c %*d %*d %*d %*d %*d %u", &flags) != 1 ||
      (flags & kExitingFlag) == 0)
    return ThreadState::kRunning;
  int exit_code = 0;  // the last field, in the format of waitpid(2)
  std::from_chars(text.data() + text.rfind(' ') + 1, text.data() + text.size(), exit_code);
  return WIFSIGNALED(exit_code) ? ThreadState::kKilled : ThreadState::kExiting;
}

// The check for waits on the object store and on other threads. Those end with the store's timeout unless
// they are stuck behind a metadata call, so it cancels less readily than CallerWasKilled.
bool RequestIsCancelled() {
  if (MetadataTimeLimit::Expired()) return true;
  if (request.protected_until) return MetadataIsDown() && CallerWasKilled();
  if (MountIsGone()) return true;
  std::atomic<uint32_t>& used = grace_used[request.tid % grace_used.size()];
  if (used != request.tid && Now() - *request.start < kStoreGrace) return false;
  if (ReadThreadState(request.tid) != ThreadState::kKilled) return MetadataIsDown() && CallerWasKilled();
  used = request.tid;
  return true;
}

}  // namespace

RequestContext::RequestContext(uint32_t tid, const std::atomic<bool>* gone, std::function<bool()> interrupted)
    : cancellation_(&RequestIsCancelled) {
  request = {.tid = tid, .gone = gone, .interrupted = std::move(interrupted), .start = Now()};
}

RequestContext::~RequestContext() {
  request = {};
}

void LetKilledCallerWait() {
  if (request.start) request.protected_until = Now() + kEndingWaits;
}

bool CallerWasKilled() {
  if (MountIsGone() || MetadataTimeLimit::Expired()) return true;
  const SteadyTime now = Now();
  if (!request.start || now < request.protected_until.value_or(now)) return false;
  switch (ReadThreadState(request.tid)) {
    case ThreadState::kRunning:
      return false;
    case ThreadState::kKilled:
      return true;
    case ThreadState::kExiting:
      if (!request.exiting_since) request.exiting_since = now;
      return now - *request.exiting_since > kEndingWaits;
    case ThreadState::kInvisible:
      request.ended_by_signal |= request.interrupted && MetadataIsDown() && request.interrupted();
      return request.ended_by_signal;
  }
  return false;
}

bool CallerWasInterrupted() {
  return request.ended_by_signal;
}

void NoteMetadataWait(Duration waited) {
  if (waited > kEndingWaits) metadata_down_until.store(Now() + kOutageMemory, std::memory_order_relaxed);
}

uint32_t CallerThread() {
  return request.tid;
}

SteadyTime RequestStart() {
  return request.start ? *request.start : Now();
}

MetadataTimeLimit::MetadataTimeLimit(Duration limit) {
  metadata_deadline = Now() + limit;
}

MetadataTimeLimit::~MetadataTimeLimit() {
  metadata_deadline.reset();
}

std::optional<Duration> MetadataTimeLimit::Remaining() {
  if (!metadata_deadline) return std::nullopt;
  return *metadata_deadline - Now();
}

bool MetadataTimeLimit::Expired() {
  return metadata_deadline && Now() >= *metadata_deadline;
}

namespace {
thread_local const MutationPrecondition* current_precondition = nullptr;
}  // namespace

MutationPrecondition::MutationPrecondition(std::function<bool()> holds) : holds_(std::move(holds)) {
  CURVEFS_CHECK(std::exchange(current_precondition, this) == nullptr);
}

MutationPrecondition::~MutationPrecondition() {
  current_precondition = nullptr;
}

Status MutationPrecondition::Check() {
  if (current_precondition == nullptr || current_precondition->holds_()) return {};
  return {Code::kFenced, "earlier operations were lost with their session; see the mount's log"};
}

}  // namespace curvefs::client
