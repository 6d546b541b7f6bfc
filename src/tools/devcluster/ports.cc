#include "tools/devcluster/ports.h"

#include <absl/cleanup/cleanup.h>
#include <arpa/inet.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include <algorithm>
#include <random>

#include "common/base/format.h"

namespace curvefs::devcluster {
namespace {

constexpr uint16_t kFirst = 20'000, kLast = 30'000;  // Linux's ephemeral ports start at 32768.
constexpr size_t kMaxResponseBytes = 64 << 10;

sockaddr_in Loopback(uint16_t port) {
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_port = htons(port);
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  return address;
}

}  // namespace

bool PortIsFree(uint16_t port) {
  const int fd = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const absl::Cleanup close = [fd] { ::close(fd); };
  // A connection in TIME_WAIT must not count as a user of the port.
  const int on = 1;
  (void)::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  const sockaddr_in address = Loopback(port);
  return ::bind(fd, reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0 && ::listen(fd, 1) == 0;
}

Result<uint16_t> FindFreePorts(uint16_t count) {
  std::random_device device;
  const int rows = (kLast - kFirst) / count, first = static_cast<int>(device() % static_cast<unsigned>(rows));
  for (int i = 0; i < rows; ++i) {
    const auto base = static_cast<uint16_t>(kFirst + (first + i) % rows * count);
    bool free = true;
    for (uint16_t n = 0; free && n < count; ++n) free = PortIsFree(static_cast<uint16_t>(base + n));
    if (free) return base;
  }
  return Fail(Code::kUnavailable,
              fmt::format("cannot find {} consecutive free ports between {} and {} on the loopback interface",
                          count, kFirst, kLast));
}

bool HttpResponseContains(uint16_t port, const std::string& path, const std::string& needle) {
  const int fd = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const absl::Cleanup close = [fd] { ::close(fd); };
  const timeval limit{.tv_sec = 1, .tv_usec = 0};
  for (int option : {SO_RCVTIMEO, SO_SNDTIMEO})
    (void)::setsockopt(fd, SOL_SOCKET, option, &limit, sizeof limit);
  const sockaddr_in address = Loopback(port);
  if (::connect(fd, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0) return false;
  const std::string request = "GET " + path + " HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n";
  if (::send(fd, request.data(), request.size(), MSG_NOSIGNAL) != static_cast<ssize_t>(request.size()))
    return false;
  std::string response;
  char buffer[4096];
  for (ssize_t n = 0; response.size() < kMaxResponseBytes && (n = ::recv(fd, buffer, sizeof buffer, 0)) > 0;)
    response.append(buffer, static_cast<size_t>(n));
  return response.find(needle) != response.npos;
}

}  // namespace curvefs::devcluster
