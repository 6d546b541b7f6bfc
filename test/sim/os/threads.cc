// Threads, locks, clocks and the other sources of nondeterminism in the C and C++ libraries.
#include <sys/resource.h>

#include <cerrno>
#include <cstdio>
#include <mutex>
#include <thread>

#include "test/sim/os/internal.h"

namespace curvefs::sim::os {
namespace {

Duration ReadClock(clockid_t clock) {
  const Machine& machine = CurrentProcess().machine;
  if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)
    return kWallClockAtStart + Now() + machine.wall_clock_error;
  return machine.uptime_at_start + std::chrono::duration_cast<Duration>(Now() * machine.clock_rate);
}

Duration ToDuration(const timespec& time) {
  return std::chrono::seconds(time.tv_sec) + Duration(time.tv_nsec);
}

Time DeadlineAt(clockid_t clock, Duration time) {
  return DeadlineAfter(std::max(time, 0ns) - ReadClock(clock));
}

int lock_waiters = 0;

// The locks themselves stay real.
template <typename Lock>
int Acquire(int (*try_lock)(Lock*), Lock* lock, Time deadline = kNever) {
  if (current_task->static_initializers == 0 && Chance(settings().preemption)) Sleep(Between(1us, 10ms));
  while (try_lock(lock) != 0) {
    const IgnoreRaces ignore;
    ++lock_waiters;
    const bool released = Wait(lock, deadline);
    --lock_waiters;
    if (!released) return ETIMEDOUT;
  }
  return 0;
}

}  // namespace

// ---- Threads

SIM_REPLACE(int, pthread_create, pthread_t* thread, const pthread_attr_t* attributes, void* (*body)(void*),
            void* argument) {
  // Only the Go runtime passes attributes. Its threads do not influence the results of the Raft engine.
  if (!current_task || attributes != nullptr) return real_pthread_create(thread, attributes, body, argument);
  *thread = StartTask(CurrentProcess(), [=] { body(argument); }).id();
  return 0;
}

SIM_REPLACE(int, pthread_join, pthread_t thread, void**) {
  JoinTask(thread);
  return 0;
}

// A std::thread consists of its pthread_t.
SIM_REPLACE_SYMBOL("_ZNSt6thread15_M_start_threadESt10unique_ptrINS_6_StateESt14default_deleteIS1_EEPFvvE",
                   void, start_thread, pthread_t* thread, std::thread::_State_ptr body, void (*)()) {
  *thread =
      StartTask(CurrentProcess(), [shared = std::shared_ptr(std::move(body))] { shared->_M_run(); }).id();
}

SIM_REPLACE_SYMBOL("_ZNSt6thread4joinEv", void, join_thread, pthread_t* thread) {
  JoinTask(*thread);
  *thread = {};
}

SIM_REPLACE_SYMBOL("_ZNSt6thread6detachEv", void, detach_thread, pthread_t* thread) {
  DetachTask(std::exchange(*thread, {}));
}

SIM_REPLACE(pthread_t, pthread_self) {
  return current_task ? current_task->id() : real_pthread_self();
}

// The Go runtime asks for the stack of a thread that calls it.
SIM_REPLACE(int, pthread_getattr_np, pthread_t thread, pthread_attr_t* attributes) {
  if (!current_task) return real_pthread_getattr_np(thread, attributes);
  pthread_attr_init(attributes);
  return pthread_attr_setstack(attributes, current_task->stack.data(), current_task->stack.size());
}

SIM_REPLACE(int, pthread_setname_np, pthread_t, const char*) {
  return 0;
}

SIM_REPLACE(int, sched_yield) {
  if (!current_task) return real_sched_yield();
  Sleep(0ns);
  return 0;
}

SIM_REPLACE(int, __cxa_guard_acquire, void* guard) {
  const IgnoreRaces ignore;
  const int first = real___cxa_guard_acquire(guard);
  if (current_task) current_task->static_initializers += first;
  return first;
}

SIM_REPLACE(void, __cxa_guard_release, void* guard) {
  const IgnoreRaces ignore;
  if (current_task) --current_task->static_initializers;
  real___cxa_guard_release(guard);
}

// ---- Locks

SIM_REPLACE(int, pthread_mutex_lock, pthread_mutex_t* mutex) {
  return current_task ? Acquire(&pthread_mutex_trylock, mutex) : real_pthread_mutex_lock(mutex);
}

SIM_REPLACE(int, pthread_mutex_timedlock, pthread_mutex_t* mutex, const timespec* time) {
  return Acquire(&pthread_mutex_trylock, mutex, DeadlineAt(CLOCK_REALTIME, ToDuration(*time)));
}

SIM_REPLACE(int, pthread_mutex_unlock, pthread_mutex_t* mutex) {
  if (current_task && lock_waiters > 0) Notify(mutex);
  return real_pthread_mutex_unlock(mutex);
}

SIM_REPLACE(int, pthread_rwlock_rdlock, pthread_rwlock_t* lock) {
  return current_task ? Acquire(&pthread_rwlock_tryrdlock, lock) : real_pthread_rwlock_rdlock(lock);
}

SIM_REPLACE(int, pthread_rwlock_wrlock, pthread_rwlock_t* lock) {
  return current_task ? Acquire(&pthread_rwlock_trywrlock, lock) : real_pthread_rwlock_wrlock(lock);
}

SIM_REPLACE(int, pthread_rwlock_unlock, pthread_rwlock_t* lock) {
  if (current_task && lock_waiters > 0) Notify(lock);
  return real_pthread_rwlock_unlock(lock);
}

// ---- Condition variables and futures

SIM_REPLACE(int, pthread_cond_clockwait, void* condition, pthread_mutex_t* mutex, clockid_t clock,
            const timespec* time) {
  simulated_pthread_mutex_unlock(mutex);
  const bool notified = Wait(condition, time != nullptr ? DeadlineAt(clock, ToDuration(*time)) : kNever);
  simulated_pthread_mutex_lock(mutex);
  return notified ? 0 : ETIMEDOUT;
}

// Only CondVar and asio call this, and both use the monotonic clock.
SIM_REPLACE(int, pthread_cond_timedwait, void* condition, pthread_mutex_t* mutex, const timespec* time) {
  return simulated_pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, time);
}

SIM_REPLACE(int, pthread_cond_wait, void* condition, pthread_mutex_t* mutex) {
  return current_task ? simulated_pthread_cond_timedwait(condition, mutex, nullptr)
                      : real_pthread_cond_wait(condition, mutex);
}

SIM_REPLACE(int, pthread_cond_signal, void* condition) {
  if (current_task) NotifyOne(condition);
  return real_pthread_cond_signal(condition);
}

SIM_REPLACE(int, pthread_cond_broadcast, void* condition) {
  if (current_task) Notify(condition);
  return real_pthread_cond_broadcast(condition);
}

SIM_REPLACE_SYMBOL("_ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE", void, wait, void* condition,
                   std::unique_lock<std::mutex>& lock) {
  simulated_pthread_cond_wait(condition, lock.mutex()->native_handle());
}

SIM_REPLACE_SYMBOL("_ZNSt18condition_variable10notify_oneEv", void, notify_one, void* condition) {
  NotifyOne(condition);
}

SIM_REPLACE_SYMBOL("_ZNSt18condition_variable10notify_allEv", void, notify_all, void* condition) {
  Notify(condition);
}

#define SIM_FUTEX "_ZNSt28__atomic_futex_unsigned_base"
#define SIM_FUTEX_WAIT_PARAMETERS \
  "EPjjbNSt6chrono8durationIlSt5ratioILl1ELl1EEEENS2_IlS3_ILl1ELl1000000000EEEE"

SIM_REPLACE_SYMBOL(SIM_FUTEX "19_M_futex_wait_until" SIM_FUTEX_WAIT_PARAMETERS, bool, wait_for_future, void*,
                   unsigned* word, unsigned value, bool timed, std::chrono::seconds seconds, Duration rest) {
  const IgnoreRaces ignore;
  return *word != value || Wait(word, timed ? DeadlineAt(CLOCK_REALTIME, seconds + rest) : kNever);
}

SIM_REPLACE_SYMBOL(SIM_FUTEX "26_M_futex_wait_until_steady" SIM_FUTEX_WAIT_PARAMETERS, bool,
                   wait_for_future_steady, void*, unsigned* word, unsigned value, bool timed,
                   std::chrono::seconds seconds, Duration rest) {
  const IgnoreRaces ignore;
  return *word != value || Wait(word, timed ? DeadlineAt(CLOCK_MONOTONIC, seconds + rest) : kNever);
}

SIM_REPLACE_SYMBOL(SIM_FUTEX "19_M_futex_notify_allEPj", void, notify_future, unsigned* word) {
  Notify(word);
}

// ---- Clocks

SIM_REPLACE(int, clock_gettime, clockid_t clock, timespec* time) {
  if (!current_task) return real_clock_gettime(clock, time);
  *time = {.tv_sec = ReadClock(clock) / 1s, .tv_nsec = (ReadClock(clock) % 1s).count()};
  return 0;
}

SIM_REPLACE_SYMBOL("_ZNSt6chrono3_V212steady_clock3nowEv", Duration, steady_now) {
  return current_task ? ReadClock(CLOCK_MONOTONIC) : 0ns;
}

SIM_REPLACE_SYMBOL("_ZNSt6chrono3_V212system_clock3nowEv", Duration, system_now) {
  return current_task ? ReadClock(CLOCK_REALTIME) : kWallClockAtStart;
}

SIM_REPLACE(int, nanosleep, const timespec* time, timespec* left) {
  if (!current_task) return real_nanosleep(time, left);
  Sleep(DeadlineAfter(ToDuration(*time)) - Now());
  return 0;
}

// ---- Random numbers

SIM_REPLACE_SYMBOL("_ZNSt13random_device9_M_getvalEv", unsigned, read_random_device, void*) {
  return static_cast<unsigned>(Below(uint64_t{1} << 32));
}

SIM_REPLACE(int, RAND_bytes, unsigned char* out, int size) {
  while (size > 0) out[--size] = static_cast<unsigned char>(Below(256));
  return 1;
}

SIM_REPLACE(int, RAND_priv_bytes, unsigned char* out, int size) {
  return simulated_RAND_bytes(out, size);
}

// The real cost of deriving a key would dominate a run.
SIM_REPLACE(int, EVP_PBE_scrypt, const char* secret, size_t secret_size, const void* salt, size_t salt_size,
            uint64_t, uint64_t r, uint64_t p, uint64_t memory, void* key, size_t key_size) {
  return real_EVP_PBE_scrypt(secret, secret_size, salt, salt_size, 2, r, p, memory, key, key_size);
}

// ---- The machine and the process

SIM_REPLACE(int, getpid) {
  return current_task ? CurrentProcess().pid : real_getpid();
}

SIM_REPLACE(int, gethostname, char* name, size_t size) {
  std::snprintf(name, size, "%s", CurrentProcess().machine.name.c_str());
  return 0;
}

SIM_REPLACE(int, getrusage, int, rusage* usage) {
  *usage = {};
  return 0;
}

SIM_REPLACE_SYMBOL("_ZN7curvefs4Disk5PosixEv", Disk&, local_disk) {
  return *CurrentProcess().machine.disk;
}

}  // namespace curvefs::sim::os

// The C++ library opens its file streams with this function. Simulated processes must not read /proc.
extern "C" FILE* fopen64(const char* path, const char* mode) {
  if (!curvefs::sim::os::current_task) return std::fopen(path, mode);
  errno = ENOENT;
  return nullptr;
}
