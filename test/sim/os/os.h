// A deterministic operating system for unmodified production code. See docs/architecture.md.
//
// The linker redirects the calls for threads, locks, clocks, random numbers and sockets to this directory.
// Threads are coroutines, so only one runs at a time, and time passes only while all of them wait. The seed
// determines their order. Simulator code therefore needs no locks, but must expect other threads to run
// during any call of production code.
//
// A program holds one simulation. The threads and the memory of a killed process are abandoned.
#pragma once

#include <chrono>
#include <cstdint>
#include <deque>
#include <functional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "test/sim/os/sanitizers.h"

namespace curvefs::sim::os {

using namespace std::chrono_literals;  // NOLINT: nearly every file of the simulator states durations.

using Time = Duration;  // True time since the start of the simulation.
inline constexpr Time kNever = Time::max();
inline constexpr Duration kWallClockAtStart = 1'800'000'000s - 40s;  // Most runs reach the next hour.

struct Machine {
  // Returns whether packets from this machine currently arrive at `other`.
  bool Reaches(const Machine& other) const {
    return powered && other.powered && !cut_to.contains(other.address);
  }

  std::string name, address;  // The address is in IPv4 notation.
  double clock_rate = 1;      // The speed of the steady clock.
  Duration uptime_at_start{}, wall_clock_error{};
  bool powered = true;
  uint64_t power_failures = 0;        // Each one discards the packets that the machine has not delivered.
  std::multiset<std::string> cut_to;  // Addresses, once for each fault that blocks them.
  Disk* disk = nullptr;               // What Disk::Posix() returns.
};

struct Task;

// Processes and machines are never destroyed.
class Process {
 public:
  Process(Machine& host, std::string process_name);

  // Starts a detached thread, unless the process is dead.
  void Spawn(std::function<void()> body);
  // Runs `body` on a thread of this process, after those of earlier calls.
  void Deliver(std::function<void()> body);
  // Runs `body` on a new thread, and waits for it. Returns false if the process dies first.
  bool Run(const std::function<void()>& body);
  // Acts like SIGKILL. Does not return if the caller belongs to the process.
  void Kill();
  // Acts like SIGSTOP, followed by SIGCONT after `time`.
  void Pause(Duration time);

  bool alive() const { return alive_; }
  Time paused_until() const { return paused_until_; }

  Machine& machine;
  const std::string name;
  const int pid;

 private:
  bool alive_ = true, has_main_thread_ = false;
  Time paused_until_{};
  std::deque<std::function<void()>> inbox_;
  std::set<const void*> callers_;  // The events for which calls of Run wait.
};

// These may change during a run.
struct Settings {
  bool print_trace = false;
  double preemption = 0;           // The probability that a thread is delayed before it acquires a lock.
  Duration network_delay = 500us;  // The upper bound for an ordinary packet.
  double late_packets = 0;         // The probability that a packet takes up to 300 ms.
  double broken_connections = 0;   // The probability that a packet is lost together with its connection.
};
Settings& settings();

// Runs `main` in a first process, prints the counters, and exits the program.
[[noreturn]] void Boot(uint64_t seed, const std::function<void()>& main);
// Reports a violation, prints the counters, and exits the program with status 1.
[[noreturn]] void Abort(std::string_view violation);
Machine& AddMachine(const std::string& name);
Process& CurrentProcess();

// ---- Time

Time Now();
void Sleep(Duration time);
// Runs `call` later, outside of any process. It must neither block nor call production code.
void After(Duration delay, std::function<void()> call);
// Blocks until Notify(event), and returns false if the deadline comes first.
bool Wait(const void* event, Time deadline = kNever);
void Notify(const void* event);

// ---- Random numbers

uint64_t Below(uint64_t bound);  // Returns 0 if `bound` is 0.
bool Chance(double probability);
// Short durations are as likely as long ones: the logarithm of the result is roughly uniform.
Duration Between(Duration low, Duration high);
template <typename T>
T OneOf(std::initializer_list<T> values) {
  return values.begin()[Below(values.size())];
}
Duration PacketDelay();

// ---- Results

// Adds a line to the trace. The counter "trace hash" covers all lines and their times.
void Trace(std::string_view text);
void Count(const std::string& counter);

}  // namespace curvefs::sim::os
