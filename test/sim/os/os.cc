// The scheduler. A thread that blocks runs the due events itself, and then switches to the next
// thread.
#include <dlfcn.h>
#include <link.h>
#include <sys/mman.h>
#include <sys/syscall.h>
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

extern "C" [[gnu::weak]] int __llvm_profile_write_file();  // NOLINT: exists in a coverage build.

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

// Bypasses the wrapper of AddressSanitizer, which would forget the bounds of all variables on the stack.
[[maybe_unused]] const auto swap_context =
    reinterpret_cast<decltype(&::swapcontext)>(::dlsym(::dlopen("libc.so.6", RTLD_LAZY), "swapcontext"));

bool BelongsToTest(const Process& process) {
  return &process.machine == &state.machines.front();
}

[[noreturn]] void Exit(int status) {
  const IgnoreRaces ignore;
  state.counters["trace hash"] = state.trace_hash;
  state.counters["simulated seconds"] = static_cast<uint64_t>(state.now / 1s);
  state.counters["CPU milliseconds"] = static_cast<uint64_t>(std::clock() / (CLOCKS_PER_SEC / 1000));
  state.counters["thread switches"] = state.switches;
  for (const auto& [name, value] : state.counters) fmt::print("count {} {}\n", value, name);
  std::fflush(stdout);
  if (__llvm_profile_write_file != nullptr) __llvm_profile_write_file();
  ::syscall(SYS_exit_group, status);  // In _exit, ThreadSanitizer would object to IgnoreRaces.
  std::unreachable();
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

#ifndef __clang__
// GCC's built-in functions make no system call, unlike swapcontext, and run no cleanup handlers, unlike
// longjmp.
[[gnu::noinline]] void JumpTo(Task& task) {
  if (std::exchange(task.started, true)) __builtin_longjmp(task.registers, 1);
  ::setcontext(&task.context);
}
#endif

void Switch(Task& from, Task& to) {
  ++state.switches;
  from.thread_locals.assign(state.thread_locals.data(), state.thread_locals.size());
  std::ranges::copy(to.thread_locals, state.thread_locals.begin());
  std::atomic_signal_fence(std::memory_order_seq_cst);
  current_task = &to;
  SIM_IF_ASAN(__sanitizer_start_switch_fiber(&from.sanitizer_state, to.stack.data(), to.stack.size()));
  SIM_IF_TSAN(__tsan_switch_to_fiber(to.sanitizer_state, __tsan_switch_to_fiber_no_sync));
#ifdef __clang__
  swap_context(&from.context, &to.context);
#else
  if (__builtin_setjmp(from.registers) == 0) JumpTo(to);
#endif
  SIM_IF_ASAN(__sanitizer_finish_switch_fiber(from.sanitizer_state, nullptr, nullptr));
}

void Suspend() {
  const IgnoreRaces ignore;
  const int saved_errno = errno;
  Task& task = *current_task;
  HappensBefore(&task.process->machine);  // If the process is killed, its successor sees what it has done.
  if (task.coordinates) HappensBefore(&state);
  if (Task& next = RunUntilNextTask(); &next != &task) Switch(task, next);
  if (task.coordinates) HappensAfter(&state);
  errno = saved_errno;
}

int FindThreadLocals(dl_phdr_info* object, size_t, void*) {
  for (const auto& segment : std::span(object->dlpi_phdr, object->dlpi_phnum)) {
    if (segment.p_type != PT_TLS || object->dlpi_tls_data == nullptr) continue;
    SIM_IF_TSAN(AnnotateBenignRaceSized(__FILE__, __LINE__, object->dlpi_tls_data, segment.p_memsz, "TLS"));
    if (!state.thread_locals.empty()) continue;  // The first object is the program.
    state.thread_locals = {static_cast<char*>(object->dlpi_tls_data), segment.p_memsz};
    state.initial_thread_locals.assign(reinterpret_cast<char*>(object->dlpi_addr + segment.p_vaddr),
                                       segment.p_filesz);
    state.initial_thread_locals.resize(segment.p_memsz);
  }
  return 0;
}

// The addresses of local variables influence a run, like those in the heap (see heap.cc).
void* NextStackAddress() {
#if defined(CURVEFS_ASAN) || defined(CURVEFS_TSAN)
  return nullptr;
#else
  static constinit uintptr_t next = uintptr_t{1} << 45;
  return reinterpret_cast<void*>(next += kStackBytes);
#endif
}

void RunTask() {
  SIM_IF_ASAN(__sanitizer_finish_switch_fiber(nullptr, nullptr, nullptr));
  std::optional<IgnoreRaces> ignore(std::in_place);
  for (Task& task = *current_task;; Suspend()) {
    HappensAfter(&task);
    {
      const auto body = std::exchange(task.body, [] {});  // The destructors of its captures may block.
      if (!BelongsToTest(*task.process)) ignore.reset();
      body();
    }
    ignore.emplace();
    HappensBefore(&task);
    task.body = nullptr;
    task.detached ? state.idle_tasks.push_back(&task) : Notify(&task);
  }
}

}  // namespace

constinit thread_local Task* current_task = nullptr;

Task& StartTask(Process& process, std::function<void()> body) {
  const IgnoreRaces ignore;
  if (state.idle_tasks.empty()) {
    Task* task = state.idle_tasks.emplace_back(new Task);
    void* stack = ::mmap(NextStackAddress(), kStackBytes, PROT_READ | PROT_WRITE,
                         MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    CURVEFS_CHECK(stack != MAP_FAILED && ::mprotect(stack, 1, PROT_NONE) == 0);
    task->stack = {static_cast<char*>(stack), kStackBytes};
    task->thread_locals = state.initial_thread_locals;
    ::getcontext(&task->context);
    task->context.uc_stack = {.ss_sp = stack, .ss_size = kStackBytes};
    ::makecontext(&task->context, &RunTask, 0);
    SIM_IF_TSAN(task->sanitizer_state = __tsan_create_fiber(0));
  }
  Task& task = *state.idle_tasks.back();
  state.idle_tasks.pop_back();
  task.process = &process;
  task.body = std::move(body);
  task.detached = false;
  task.coordinates = BelongsToTest(process);
  HappensBefore(&task);
  ResumeAt(task, state.now);
  return task;
}

void JoinTask(pthread_t thread) {
  Task* task = reinterpret_cast<Task*>(thread);
  while (task->body) Wait(task);
  HappensAfter(task);
  DetachTask(thread);
}

void DetachTask(pthread_t thread) {
  const IgnoreRaces ignore;
  Task* task = reinterpret_cast<Task*>(thread);
  task->detached = true;
  if (!task->body) state.idle_tasks.push_back(task);
}

Process::Process(Machine& host, std::string process_name)
    : machine(host), name(std::move(process_name)), pid(kFirstPid + state.processes++) {}

void Process::Spawn(std::function<void()> body) {
  if (!alive_) return;
  const IgnoreRaces ignore;
  const bool is_main = !std::exchange(has_main_thread_, true);
  Task& task = StartTask(*this, [this, is_main, body = std::move(body)]() mutable {
    if (is_main) HappensAfter(&machine);
    HappensAfter(&state);
    std::exchange(body, nullptr)();
    HappensBefore(&state);
  });
  task.detached = true;
  task.coordinates |= is_main;
}

void Process::Deliver(std::function<void()> body) {
  const IgnoreRaces ignore;
  HappensBefore(&inbox_);
  inbox_.push_back(std::move(body));
  if (inbox_.size() > 1) return;
  Spawn([this] {
    const IgnoreRaces ignore_delivery;
    for (; !inbox_.empty(); inbox_.pop_front()) {
      HappensAfter(&inbox_);
      std::exchange(inbox_.front(), nullptr)();
    }
  });
}

bool Process::Run(const std::function<void()>& body) {
  const IgnoreRaces ignore;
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
  const IgnoreRaces ignore;
  if (!std::exchange(alive_, false)) return;
  CloseDescriptors(*this);
  for (const void* caller : callers_) Notify(caller);
  if (&CurrentProcess() == this) Suspend();
}

void Process::Pause(Duration time) {
  const IgnoreRaces ignore;
  paused_until_ = std::max(paused_until_, state.now + time);
}

Settings& settings() {
  static constinit Settings values;
  return values;
}

void Boot(uint64_t seed, const std::function<void()>& main) {
  const IgnoreRaces ignore;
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
  const IgnoreRaces ignore;
  ResumeAt(*current_task, state.now + time);
  Suspend();
}

void After(Duration delay, std::function<void()> call) {
  const IgnoreRaces ignore;
  state.events.emplace(state.now + std::max(delay, 0ns), Event{.call = std::move(call)});
}

bool Wait(const void* event, Time deadline) {
  const IgnoreRaces ignore;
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
  const IgnoreRaces ignore;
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
  const IgnoreRaces ignore;
  return bound == 0 ? 0 : state.random() % bound;
}

bool Chance(double probability) {
  const IgnoreRaces ignore;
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
  const IgnoreRaces ignore;
  state.trace_hash = state.trace_hash * 1'000'003 + Xxh3(text) + static_cast<uint64_t>(state.now.count());
  // This must not use operator new, because addresses influence the run.
  if (settings().print_trace)
    std::printf("%11.6Lf %-13s %.*s\n", state.now / 1.0s, CurrentProcess().name.c_str(),
                static_cast<int>(text.size()), text.data());
}

void Count(const std::string& counter) {
  const IgnoreRaces ignore;
  ++state.counters[counter];
}

}  // namespace curvefs::sim::os

#ifdef CURVEFS_TSAN
extern "C" const char* __tsan_default_options() {  // NOLINT
  return "halt_on_error=1";
}
#endif
