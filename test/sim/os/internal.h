// What the parts of the simulated operating system share.
#pragma once

#include <pthread.h>
#include <ucontext.h>

#include <map>
#include <optional>

#include "test/sim/os/os.h"

// Begins the definition of the function that replaces `symbol`, and declares the original as real_NAME. The
// build passes --wrap to the linker for each such definition.
#define SIM_REPLACE_SYMBOL(symbol, result, name, ...)         \
  result real_##name(__VA_ARGS__) asm("__real_" symbol);      \
  result simulated_##name(__VA_ARGS__) asm("__wrap_" symbol); \
  result simulated_##name(__VA_ARGS__)
#define SIM_REPLACE(result, name, ...) SIM_REPLACE_SYMBOL(#name, result, name, __VA_ARGS__)

namespace curvefs::sim::os {

struct Event {
  Task* task = nullptr;  // The thread to resume. If it is null, `call` runs.
  std::function<void()> call;
};
using EventQueue = std::multimap<Time, Event>;

// A simulated thread, which is a coroutine. Its address is its pthread_t. It is reused after its body has
// returned, and retains its thread-local variables.
struct Task {
  pthread_t id() const { return reinterpret_cast<pthread_t>(this); }

  ucontext_t context{};
  void* registers[5] = {};  // The buffer of __builtin_setjmp.
  bool started = false;
  std::span<char> stack;
  std::string thread_locals;  // Their values while the task is suspended.
  Process* process = nullptr;
  std::function<void()> body;  // Null once it has returned.
  std::optional<EventQueue::iterator> wakeup;
  const void* awaited = nullptr;
  bool detached = false;
  int static_initializers = 0;  // Those in progress. Other threads would wait for them in the real kernel.
  void* sanitizer_state = nullptr;
  // The test's threads and the main thread of each process coordinate without locks. For ThreadSanitizer,
  // they are ordered with each other, and with the start and the end of each body of Spawn.
  bool coordinates = false;
};

// Null on the threads that the simulation does not control, such as those of the Go runtime.
extern constinit thread_local Task* current_task;

Task& StartTask(Process& process, std::function<void()> body);
void JoinTask(pthread_t thread);
void DetachTask(pthread_t thread);
void NotifyOne(const void* event);
void CloseDescriptors(const Process& process);
// Converts a timeout on the clock of the calling process.
Time DeadlineAfter(Duration timeout);

}  // namespace curvefs::sim::os
