// TCP and edge-triggered epoll, as far as asio uses them. All sockets are non-blocking, and have unlimited
// buffers.
#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/epoll.h>

#include <cerrno>
#include <cstring>
#include <memory>

#include "test/sim/os/internal.h"

namespace curvefs::sim::os {
namespace {

constexpr int kFirstDescriptor = 1 << 20;
constexpr Duration kRetransmissionDelay = 200ms;

struct Descriptor;
using DescriptorPtr = std::shared_ptr<Descriptor>;

// A socket, an epoll instance or an eventfd.
struct Descriptor : std::enable_shared_from_this<Descriptor> {
  // Wakes the epoll instance. asio tolerates events without a cause, so each one reports both directions.
  void Signal() {
    if (!epoll || std::exchange(signaled, true)) return;
    epoll->ready.push_back(shared_from_this());
    Notify(epoll.get());
    epoll->Signal();
  }
  void Fail(int reason) {
    error = reason;
    Signal();
  }
  // Runs `arrive` when the packet has reached the remote machine, after all earlier ones.
  void Send(std::function<void()> arrive) {
    packets.emplace_back(Now() + PacketDelay(), std::move(arrive));
    if (packets.size() == 1) TransmitAfter(packets.front().first - Now());
  }
  void TransmitAfter(Duration delay) {
    After(delay, [self = shared_from_this()] { self->Transmit(); });
  }
  void Transmit();
  void Close();

  Process* process = nullptr;
  DescriptorPtr epoll;
  epoll_data_t epoll_data{};
  bool signaled = false, is_epoll = false, one_shot = false;
  int polls = 0;  // Consecutive calls of epoll_wait without a timeout.
  std::deque<DescriptorPtr>
      ready;  // The signaled descriptors of an epoll instance, or the backlog of a listener.

  sockaddr_in local{}, remote{};
  const Machine* remote_machine = nullptr;
  DescriptorPtr peer;  // Set once the socket is connected.
  std::deque<std::pair<Time, std::function<void()>>> packets;
  std::string received;
  bool listens = false, closed = false, at_end = false;
  bool aborted = false;  // It was closed with SO_LINGER, which discards the data that has not arrived.
  int error = 0;
  uint64_t power_failures = 0;  // Those of its machine before it was created.
};

std::map<int, DescriptorPtr> descriptors;
std::map<in_addr_t, const Machine*> hosts;
int next_descriptor = kFirstDescriptor;
uint16_t connections = 0;

void Descriptor::Transmit() {
  if (power_failures != process->machine.power_failures) return;
  if (!process->machine.Reaches(*remote_machine)) return TransmitAfter(kRetransmissionDelay);
  if (peer && Chance(settings().broken_connections)) {
    Count("network: broken connection");
    for (const DescriptorPtr& end : {shared_from_this(), peer})
      After(Between(1ms, 500ms), [end] { end->Fail(ECONNRESET); });
    return;
  }
  packets.front().second();
  packets.pop_front();
  if (!packets.empty()) TransmitAfter(packets.front().first - Now());
}

void Descriptor::Close() {
  closed = true;
  epoll = nullptr;
  for (const DescriptorPtr& waiting : std::exchange(ready, {})) {
    if (listens) waiting->Close();
  }
  if (!peer) return;
  Send([end = peer] {
    end->at_end = true;
    end->Signal();
  });
}

DescriptorPtr NewDescriptor(Process& process) {
  const IgnoreRaces ignore;
  auto descriptor = std::make_shared<Descriptor>();
  descriptor->process = &process;
  descriptor->power_failures = process.machine.power_failures;
  return descriptor;
}

int Install(DescriptorPtr descriptor = NewDescriptor(CurrentProcess())) {
  const IgnoreRaces ignore;
  descriptors[next_descriptor] = std::move(descriptor);
  return next_descriptor++;
}

int FailWith(int error) {
  errno = error;
  return -1;
}

int CopyAddress(const sockaddr_in& address, sockaddr_in* out, socklen_t* size) {
  if (out != nullptr) std::tie(*out, *size) = std::pair(address, sizeof address);
  return 0;
}

void ArriveAtListener(const DescriptorPtr& client) {
  if (client->closed) return;
  for (const auto& [fd, listener] : descriptors) {
    if (!listener->listens || &listener->process->machine != client->remote_machine ||
        listener->local.sin_port != client->remote.sin_port)
      continue;
    const DescriptorPtr server = NewDescriptor(*listener->process);
    server->local = client->remote;
    server->remote = client->local;
    server->remote_machine = &client->process->machine;
    server->peer = client;
    server->Send([client, server] {
      client->peer = server;
      client->closed ? client->Close() : client->Signal();
    });
    listener->ready.push_back(server);
    return listener->Signal();
  }
  client->Fail(ECONNREFUSED);
}

}  // namespace

void CloseDescriptors(const Process& process) {
  std::erase_if(descriptors, [&](const auto& entry) {
    if (entry.second->process == &process) entry.second->Close();
    return entry.second->closed;
  });
}

SIM_REPLACE(int, close, int fd) {
  const IgnoreRaces ignore;
  if (fd < kFirstDescriptor) return real_close(fd);
  descriptors.at(fd)->Close();
  descriptors.erase(fd);
  return 0;
}

// ---- epoll

SIM_REPLACE(int, epoll_create1, int) {
  const IgnoreRaces ignore;
  const int fd = Install();
  descriptors.at(fd)->is_epoll = true;
  return fd;
}

SIM_REPLACE(int, epoll_ctl, int epoll, int operation, int fd, epoll_event* event) {
  const IgnoreRaces ignore;
  Descriptor& descriptor = *descriptors.at(fd);
  const DescriptorPtr& instance = descriptors.at(epoll);
  HappensBefore(instance.get());
  if (std::exchange(descriptor.signaled, false)) std::erase(instance->ready, descriptors.at(fd));
  descriptor.epoll = operation == EPOLL_CTL_DEL || event->events == 0 ? nullptr : instance;
  descriptor.epoll_data = event->data;
  descriptor.one_shot = (event->events & EPOLLONESHOT) != 0;
  if (!descriptor.is_epoll || !descriptor.ready.empty()) descriptor.Signal();
  return 0;
}

SIM_REPLACE(int, epoll_wait, int fd, epoll_event* events, int capacity, int timeout_ms) {
  const IgnoreRaces ignore;
  const DescriptorPtr epoll = descriptors.at(fd);
  if (epoll->ready.empty() && timeout_ms != 0)
    Wait(epoll.get(), timeout_ms < 0 ? kNever : DeadlineAfter(timeout_ms * 1ms));
  // asio polls without a pause during the last microsecond before a deadline.
  epoll->polls = timeout_ms == 0 ? epoll->polls + 1 : 0;
  if (epoll->polls > 20) Sleep(0ns);
  HappensAfter(epoll.get());
  int count = 0;
  for (; count < capacity && !epoll->ready.empty(); epoll->ready.pop_front()) {
    Descriptor& next = *epoll->ready.front();
    next.signaled = false;
    if (next.one_shot) next.epoll = nullptr;
    if (!next.closed) events[count++] = {EPOLLIN | EPOLLOUT, next.epoll_data};
  }
  return count;
}

// asio leaves its eventfd readable, and wakes a loop with epoll_ctl.
SIM_REPLACE(int, eventfd, unsigned, int) {
  return Install();
}

// Without a timerfd, asio uses the timeout of epoll_wait.
SIM_REPLACE(int, timerfd_create, int, int) {
  return FailWith(ENOSYS);
}

// asio polls only to see whether a connection attempt has ended.
SIM_REPLACE(int, poll, pollfd* fds, nfds_t count, int timeout_ms) {
  CURVEFS_CHECK(count == 1 && timeout_ms == 0);
  const Descriptor& socket = *descriptors.at(fds->fd);
  return socket.peer || socket.error != 0;
}

// ---- TCP

SIM_REPLACE(int, getaddrinfo, const char* host, const char* port, const addrinfo*, addrinfo** result) {
  const addrinfo hints{.ai_flags = AI_NUMERICHOST, .ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
  return real_getaddrinfo(host, port, &hints, result);
}

SIM_REPLACE(int, socket, int, int, int) {
  return Install();
}

SIM_REPLACE(int, bind, int fd, const sockaddr_in* address, socklen_t) {
  const IgnoreRaces ignore;
  descriptors.at(fd)->local = *address;
  hosts[address->sin_addr.s_addr] = &CurrentProcess().machine;
  return 0;
}

SIM_REPLACE(int, listen, int fd, int) {
  const IgnoreRaces ignore;
  descriptors.at(fd)->listens = true;
  return 0;
}

SIM_REPLACE(int, accept, int fd, sockaddr_in* address, socklen_t* size) {
  const IgnoreRaces ignore;
  std::deque<DescriptorPtr>& backlog = descriptors.at(fd)->ready;
  if (backlog.empty()) return FailWith(EAGAIN);
  CopyAddress(backlog.front()->remote, address, size);
  const int accepted = Install(backlog.front());
  backlog.pop_front();
  return accepted;
}

SIM_REPLACE(int, connect, int fd, const sockaddr_in* address, socklen_t) {
  const IgnoreRaces ignore;
  const DescriptorPtr socket = descriptors.at(fd);
  socket->local = socket->remote = *address;
  socket->local.sin_addr.s_addr = ::inet_addr(CurrentProcess().machine.address.c_str());
  socket->local.sin_port = htons(++connections | 0x8000);
  socket->remote_machine = hosts[address->sin_addr.s_addr];
  if (socket->remote_machine == nullptr) return FailWith(ECONNREFUSED);
  socket->Send([socket] { ArriveAtListener(socket); });
  return FailWith(EINPROGRESS);
}

SIM_REPLACE(ssize_t, send, int fd, const char* data, size_t size, int) {
  const IgnoreRaces ignore;
  Descriptor& socket = *descriptors.at(fd);
  if (socket.error != 0) return FailWith(socket.error);
  socket.Send([&socket, bytes = std::string(data, size)] {
    if (socket.aborted) return;
    if (socket.peer->closed) return socket.Fail(ECONNRESET);
    socket.peer->received += bytes;
    socket.peer->Signal();
  });
  return static_cast<ssize_t>(size);
}

SIM_REPLACE(ssize_t, sendmsg, int fd, const msghdr* message, int flags) {
  std::string bytes;
  for (const iovec& piece : std::span(message->msg_iov, message->msg_iovlen))
    bytes.append(static_cast<const char*>(piece.iov_base), piece.iov_len);
  return simulated_send(fd, bytes.data(), bytes.size(), flags);
}

SIM_REPLACE(ssize_t, recv, int fd, char* out, size_t size, int) {
  const IgnoreRaces ignore;
  Descriptor& socket = *descriptors.at(fd);
  if (socket.error != 0) return FailWith(socket.error);
  if (socket.received.empty()) return socket.at_end ? 0 : FailWith(EAGAIN);
  size = socket.received.copy(out, size);
  socket.received.erase(0, size);
  if (socket.at_end) socket.Signal();
  return static_cast<ssize_t>(size);
}

SIM_REPLACE(int, getsockname, int fd, sockaddr_in* address, socklen_t* size) {
  return CopyAddress(descriptors.at(fd)->local, address, size);
}

SIM_REPLACE(int, getpeername, int fd, sockaddr_in* address, socklen_t* size) {
  return CopyAddress(descriptors.at(fd)->remote, address, size);
}

SIM_REPLACE(int, getsockopt, int fd, int, int option, int* value, socklen_t*) {
  if (fd < 0) return FailWith(EBADF);
  if (option == TCP_INFO) {
    const auto& packets = descriptors.at(fd)->packets;
    reinterpret_cast<tcp_info*>(value)->tcpi_retransmits =
        !packets.empty() && packets.front().first + kRetransmissionDelay < Now();
    return 0;
  }
  if (option != SO_ERROR) return FailWith(ENOPROTOOPT);
  *value = descriptors.at(fd)->error;
  return 0;
}

SIM_REPLACE(int, setsockopt, int fd, int level, int option, const int* value, socklen_t) {
  const IgnoreRaces ignore;
  if (level == SOL_SOCKET && option == SO_LINGER && *value != 0) descriptors.at(fd)->aborted = true;
  return 0;
}

SIM_REPLACE(int, ioctl, int fd, uint64_t request, void* argument) {
  return fd < kFirstDescriptor ? real_ioctl(fd, request, argument) : 0;
}

}  // namespace curvefs::sim::os
