#include "tools/server/ports.h"

#include <absl/cleanup/cleanup.h>
#include <arpa/inet.h>
#include <ifaddrs.h>
#include <netdb.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include <algorithm>
#include <memory>
#include <random>

#include "common/base/format.h"

namespace curvefs::server {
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

using AddressList = std::unique_ptr<addrinfo, decltype(&::freeaddrinfo)>;

AddressList Resolve(const net::Address& address, int flags) {
  const addrinfo hints{.ai_flags = flags, .ai_socktype = SOCK_STREAM};
  addrinfo* found = nullptr;
  (void)::getaddrinfo(address.host.c_str(), std::to_string(address.port).c_str(), &hints, &found);
  return {found, &::freeaddrinfo};
}

std::string HostText(const sockaddr* address) {
  char host[NI_MAXHOST] = {};
  (void)::getnameinfo(address, sizeof(sockaddr_storage), host, sizeof host, nullptr, 0, NI_NUMERICHOST);
  return host;
}

}  // namespace

bool CanListen(const net::Address& address) {
  const AddressList found = Resolve(address, AI_NUMERICHOST);
  if (!found) return false;
  const int fd = ::socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const absl::Cleanup close = [fd] { ::close(fd); };
  // A connection in TIME_WAIT must not count as a user of the port.
  const int on = 1;
  (void)::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  return ::bind(fd, found->ai_addr, found->ai_addrlen) == 0 && (address.port == 0 || ::listen(fd, 1) == 0);
}

std::string FindOwnAddress(const std::string& toward) {
  constexpr char kAnyRemoteAddress[] = "198.51.100.1";  // Reserved by RFC 5737.
  if (const AddressList remote = Resolve({toward.empty() ? kAnyRemoteAddress : toward, 9}, 0)) {
    const int fd = ::socket(remote->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    const absl::Cleanup close = [fd] { ::close(fd); };
    sockaddr_storage own{};
    socklen_t size = sizeof own;
    auto* address = reinterpret_cast<sockaddr*>(&own);
    if (::connect(fd, remote->ai_addr, remote->ai_addrlen) == 0 && ::getsockname(fd, address, &size) == 0)
      return HostText(address);
  }
  std::string host = "127.0.0.1";
  ifaddrs* interfaces = nullptr;
  if (::getifaddrs(&interfaces) != 0) return host;
  for (const ifaddrs* at = interfaces; at != nullptr && net::IsLoopbackHost(host); at = at->ifa_next) {
    if (at->ifa_addr != nullptr && at->ifa_addr->sa_family == AF_INET) host = HostText(at->ifa_addr);
  }
  ::freeifaddrs(interfaces);
  return host;
}

Result<uint16_t> FindFreePorts(uint16_t count) {
  std::random_device device;
  const int rows = (kLast - kFirst) / count, first = static_cast<int>(device() % static_cast<unsigned>(rows));
  for (int i = 0; i < rows; ++i) {
    const auto base = static_cast<uint16_t>(kFirst + (first + i) % rows * count);
    bool free = true;
    for (uint16_t n = 0; free && n < count; ++n)
      free = CanListen({"127.0.0.1", static_cast<uint16_t>(base + n)});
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

}  // namespace curvefs::server
