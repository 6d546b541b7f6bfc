// usage: delaylink NAMESPACE NAMESPACE MICROSECONDS MEGABYTES_PER_SECOND
//
// Connects two network namespaces with a point-to-point link, "wan0", that delays every packet by the given
// time in each direction. Unlike netem, it needs no kernel support beyond TUN. Runs until it is signaled.
// The bandwidth applies to each direction, and 0 means no limit.
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <sched.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <map>
#include <string>

namespace {

using Clock = std::chrono::steady_clock;

struct Packet {
  int destination;  // A TUN device.
  std::string bytes;
};

[[noreturn]] void Die(const std::string& what) {
  std::perror(("delaylink: " + what).c_str());
  std::exit(1);
}

// Creates one end of the link. The process stays in that namespace.
int OpenTun(const std::string& name) {
  const int netns = open(("/run/netns/" + name).c_str(), O_RDONLY);
  if (netns < 0 || setns(netns, CLONE_NEWNET) != 0) Die("cannot enter the namespace " + name);
  const int tun = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
  ifreq request{};
  request.ifr_flags = IFF_TUN | IFF_NO_PI;
  std::strcpy(request.ifr_name, "wan0");
  if (tun < 0 || ioctl(tun, TUNSETIFF, &request) != 0) Die("cannot create a TUN device in " + name);
  return tun;
}

timespec TimeUntil(Clock::time_point due) {
  const long ns = std::max<long>(0, std::chrono::nanoseconds(due - Clock::now()).count());
  return {ns / 1'000'000'000, ns % 1'000'000'000};
}

}  // namespace

int main(int argc, char** argv) {
  if (argc != 5) {
    std::fputs("usage: delaylink NAMESPACE NAMESPACE MICROSECONDS MEGABYTES_PER_SECOND\n", stderr);
    return 2;
  }
  pollfd ends[2] = {{OpenTun(argv[1]), POLLIN, 0}, {OpenTun(argv[2]), POLLIN, 0}};
  const std::chrono::microseconds delay(std::atol(argv[3]));
  const long bytes_per_microsecond = std::atol(argv[4]);
  // The load that the link carries must not add to its delay.
  prctl(PR_SET_TIMERSLACK, 1);
  const sched_param priority{1};
  sched_setscheduler(0, SCHED_FIFO, &priority);

  std::multimap<Clock::time_point, Packet> in_flight;  // By the time of arrival.
  Clock::time_point busy_until[2];
  static char buffer[65536];
  for (;;) {
    for (; !in_flight.empty() && in_flight.begin()->first <= Clock::now();
         in_flight.erase(in_flight.begin())) {
      const Packet& packet = in_flight.begin()->second;
      // A failed write is a lost packet.
      [[maybe_unused]] const ssize_t written =
          write(packet.destination, packet.bytes.data(), packet.bytes.size());
    }
    const timespec timeout = in_flight.empty() ? timespec{1, 0} : TimeUntil(in_flight.begin()->first);
    ppoll(ends, 2, &timeout, nullptr);
    for (int i = 0; i < 2; ++i) {
      if ((ends[i].revents & POLLIN) == 0) continue;
      for (ssize_t size; (size = read(ends[i].fd, buffer, sizeof buffer)) > 0;) {
        busy_until[i] = std::max(busy_until[i], Clock::now());
        if (bytes_per_microsecond > 0)
          busy_until[i] += std::chrono::nanoseconds(size * 1000 / bytes_per_microsecond);
        in_flight.emplace(busy_until[i] + delay, Packet{ends[1 - i].fd, std::string(buffer, size)});
      }
    }
  }
}
