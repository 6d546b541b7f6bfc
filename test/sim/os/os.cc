// The scheduler. A thread that blocks runs the due events itself, and then switches to the next
// thread.
#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <bit>
#include <cerrno>
#include <cstdio>
#include <random>
#include <unordered_map>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "test/sim/os/internal.h"

extern "C" [[gnu::weak]] void __gcov_dump();  // NOLINT: exists in a coverage build.

namespace curvefs::sim::os {
namespace {

constexpr uint64_t kMaxWakeupDelayNs = 40'000;
constexpr size_t kStackBytes = 1 << 20;
constexpr int kFirstPid = 5'000'000;  // No real process has such an id.

struct State {
  std::mt19937_64 random;
  Time now{};
  EventQueue events;
  std::unordered_multimap<const void*, Task*> waiters;
  // The thread-local variables of the program, and their initial values. Those of shared libraries are not in
  // use while a task blocks.
  std::span<char> thread_locals;
  std::string initial_thread_locals;
  std::vector<Task*> idle_tasks;
  std::deque<Machine> machines;
  int processes = 0;
  uint64_t trace_hash = 0, switches = 0;
  std::map<std::string, uint64_t> counters;
};
State& state = *new State;

[[noreturn]] void Exit(int status) {
  state.counters["trace hash"] = state.trace_hash;
  state.counters["simulated seconds"] = static_cast<uint64_t>(state.now / 1s);
  state.counters["thread switches"] = state.switches;
  for (const auto& [name, value] : state.counters) fmt::print("count {} {}\n", value, name);
  std::fflush(stdout);
  if (__gcov_dump != nullptr) __gcov_dump();
  ::_exit(status);
}

void ResumeAt(Task& task, Time time) {
  if (task.wakeup) state.events.erase(*task.wakeup);
  task.wakeup =
      state.events.emplace(std::max(time, state.now) + Duration(1 + Below(kMaxWakeupDelayNs)), Event{&task});
}

Task& RunUntilNextTask() {
  for (;;) {
    if (state.events.empty()) Abort("all threads are blocked");
    const auto next = state.events.extract(state.events.begin());
    state.now = next.key();
    Task* task = next.mapped().task;
    if (task == nullptr) {
      next.mapped().call();
      continue;
    }
    task->wakeup.reset();
    if (!task->process->alive()) continue;
    if (task->process->paused_until() <= state.now) return *task;
    ResumeAt(*task, task->process->paused_until());
  }
}

void Switch(Task& from, Task& to) {
  ++state.switches;
  from.thread_locals.assign(state.thread_locals.data(), state.thread_locals.size());
  std::ranges::copy(to.thread_locals, state.thread_locals.begin());
  std::atomic_signal_fence(std::memory_order_seq_cst);
  current_task = &to;
  ::swapcontext(&from.context, &to.context);
}

void Suspend() {
  const int saved_errno = errno;
  if (Task& next = RunUntilNextTask(); &next != current_task) Switch(*current_task, next);
  errno = saved_errno;
}

// The first object that dl_iterate_phdr reports is the program.
int FindThreadLocals(dl_phdr_info* program, size_t, void*) {
  for (const auto& segment : std::span(program->dlpi_phdr, program->dlpi_phnum)) {
    if (segment.p_type != PT_TLS) continue;
    state.thread_locals = {static_cast<char*>(program->dlpi_tls_data), segment.p_memsz};
    state.initial_thread_locals.assign(reinterpret_cast<char*>(program->dlpi_addr + segment.p_vaddr),
                                       segment.p_filesz);
    state.initial_thread_locals.resize(segment.p_memsz);
  }
  return 1;
}

void RunTask() {
  for (Task& task = *current_task;; Suspend()) {
    {
      const auto body = std::exchange(task.body, [] {});  // The destructors of its captures may block.
      body();
    }
    task.body = nullptr;
    task.detached ? state.idle_tasks.push_back(&task) : Notify(&task);
  }
}

}  // namespace

constinit thread_local Task* current_task = nullptr;

Task& StartTask(Process& process, std::function<void()> body) {
  if (state.idle_tasks.empty()) {
    Task* task = state.idle_tasks.emplace_back(new Task);
    void* stack = ::mmap(nullptr, kStackBytes, PROT_READ | PROT_WRITE,
                         MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    CURVEFS_CHECK(stack != MAP_FAILED && ::mprotect(stack, 1, PROT_NONE) == 0);
    task->stack = {static_cast<char*>(stack), kStackBytes};
    task->thread_locals = state.initial_thread_locals;
    ::getcontext(&task->context);
    task->context.uc_stack = {.ss_sp = stack, .ss_size = kStackBytes};
    ::makecontext(&task->context, &RunTask, 0);
  }
  Task& task = *state.idle_tasks.back();
  state.idle_tasks.pop_back();
  task.process = &process;
  task.body = std::move(body);
  task.detached = false;
  ResumeAt(task, state.now);
  return task;
}

void JoinTask(pthread_t thread) {
  for (Task* task = reinterpret_cast<Task*>(thread); task->body;) Wait(task);
  DetachTask(thread);
}

void DetachTask(pthread_t thread) {
  Task* task = reinterpret_cast<Task*>(thread);
  task->detached = true;
  if (!task->body) state.idle_tasks.push_back(task);
}

Process::Process(Machine& host, std::string process_name)
    : machine(host), name(std::move(process_name)), pid(kFirstPid + state.processes++) {}

void Process::Spawn(std::function<void()> body) {
  if (alive_) StartTask(*this, std::move(body)).detached = true;
}

void Process::Deliver(std::function<void()> body) {
  inbox_.push_back(std::move(body));
  if (inbox_.size() > 1) return;
  Spawn([this] {
    for (; !inbox_.empty(); inbox_.pop_front()) std::exchange(inbox_.front(), nullptr)();
  });
}

bool Process::Run(const std::function<void()>& body) {
  const auto done = std::make_unique<bool>(false);  // Unlike those on a stack, its address is deterministic.
  Spawn([&] {
    body();
    *done = true;
    Notify(done.get());
  });
  callers_.insert(done.get());
  while (alive_ && !*done) Wait(done.get());
  callers_.erase(done.get());
  return *done;
}

void Process::Kill() {
  if (!std::exchange(alive_, false)) return;
  CloseDescriptors(*this);
  for (const void* caller : callers_) Notify(caller);
  if (&CurrentProcess() == this) Suspend();
}

void Process::Pause(Duration time) {
  paused_until_ = std::max(paused_until_, state.now + time);
}

Settings& settings() {
  static constinit Settings values;
  return values;
}

void Boot(uint64_t seed, const std::function<void()>& main) {
  ::dl_iterate_phdr(&FindThreadLocals, nullptr);
  state.random.seed(seed);
  (new Process(AddMachine("operator"), "test"))->Spawn([&main] {
    main();
    Exit(0);
  });
  Switch(*new Task, RunUntilNextTask());
  std::unreachable();
}

void Abort(std::string_view violation) {
  fmt::print("violation at {:.6f} s: {}\n", state.now / 1.0s, violation);
  std::fflush(stdout);
  Exit(1);
}

Machine& AddMachine(const std::string& name) {
  return state.machines.emplace_back(Machine{.name = name,
                                             .address = fmt::format("10.0.0.{}", state.machines.size() + 1),
                                             .uptime_at_start = Between(100s, 1000h)});
}

Process& CurrentProcess() {
  return *current_task->process;
}

Time Now() {
  return state.now;
}

Time DeadlineAfter(Duration timeout) {
  if (timeout > 10'000h) return kNever;
  return state.now +
         std::chrono::ceil<Duration>(std::max(timeout, 0ns) / CurrentProcess().machine.clock_rate) + 1ns;
}

void Sleep(Duration time) {
  ResumeAt(*current_task, state.now + time);
  Suspend();
}

void After(Duration delay, std::function<void()> call) {
  state.events.emplace(state.now + std::max(delay, 0ns), Event{.call = std::move(call)});
}

bool Wait(const void* event, Time deadline) {
  Task& task = *current_task;
  task.awaited = event;
  state.waiters.emplace(event, &task);
  if (deadline != kNever) ResumeAt(task, deadline);
  Suspend();
  if (std::exchange(task.awaited, nullptr) == nullptr) return true;
  auto waiter = state.waiters.find(event);
  while (waiter->second != &task) ++waiter;
  state.waiters.erase(waiter);
  return false;
}

void NotifyOne(const void* event) {
  const auto waiter = state.waiters.find(event);
  if (waiter == state.waiters.end()) return;
  waiter->second->awaited = nullptr;
  ResumeAt(*waiter->second, state.now);
  state.waiters.erase(waiter);
}

void Notify(const void* event) {
  while (state.waiters.contains(event)) NotifyOne(event);
}

uint64_t Below(uint64_t bound) {
  return bound == 0 ? 0 : state.random() % bound;
}

bool Chance(double probability) {
  return probability > 0 && static_cast<double>(state.random()) < probability * 0x1p64;
}

Duration Between(Duration low, Duration high) {
  const Duration from = low * (int64_t{1} << Below(std::bit_width(static_cast<uint64_t>(high / low))));
  return from + Duration(Below(static_cast<uint64_t>(std::min(from, high - from).count())));
}

Duration PacketDelay() {
  return Chance(settings().late_packets) ? Between(5ms, 300ms)
                                         : Between(settings().network_delay / 4, settings().network_delay);
}

void Trace(std::string_view text) {
  state.trace_hash = state.trace_hash * 1'000'003 + Xxh3(text) + static_cast<uint64_t>(state.now.count());
  // This must not use operator new, because addresses influence the run.
  if (settings().print_trace)
    std::printf("%11.6Lf %-13s %.*s\n", state.now / 1.0s, CurrentProcess().name.c_str(),
                static_cast<int>(text.size()), text.data());
}

void Count(const std::string& counter) {
  ++state.counters[counter];
}

}  // namespace curvefs::sim::os
