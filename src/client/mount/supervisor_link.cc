#include "client/mount/supervisor_link.h"

#include <fcntl.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "common/base/format.h"

namespace curvefs::mount {
namespace {

constexpr const char* kVariable = "_CURVEFS_SUPERVISOR";
constexpr size_t kMaxBytes = 128 << 10;
using Descriptors = std::array<int, 3>;

}  // namespace

Status SendMessage(int socket, const Message& message) {
  if (message.bytes.size() > kMaxBytes)
    return {Code::kTooBig, "the options and keys of the mount exceed 128 KiB"};
  std::string bytes = static_cast<char>(message.type) + message.bytes;
  iovec iov{bytes.data(), bytes.size()};
  msghdr header{};
  header.msg_iov = &iov;
  header.msg_iovlen = 1;
  // A descriptor exists only if those before it do.
  const Descriptors fds{message.devices.main, message.devices.blocking, message.devices.nonblocking};
  const size_t fd_bytes = static_cast<size_t>(std::ranges::find(fds, -1) - fds.begin()) * sizeof(int);
  alignas(cmsghdr) char control[CMSG_SPACE(sizeof fds)] = {};
  if (fd_bytes > 0) {
    header.msg_control = control;
    header.msg_controllen = CMSG_SPACE(fd_bytes);
    cmsghdr* rights = CMSG_FIRSTHDR(&header);
    rights->cmsg_level = SOL_SOCKET;
    rights->cmsg_type = SCM_RIGHTS;
    rights->cmsg_len = CMSG_LEN(fd_bytes);
    std::memcpy(CMSG_DATA(rights), fds.data(), fd_bytes);
  }
  while (::sendmsg(socket, &header, MSG_NOSIGNAL) < 0) {
    if (errno != EINTR) return FromErrno(errno, "send a message between the processes of the mount");
  }
  return {};
}

std::optional<Message> ReceiveMessage(int socket, bool wait) {
  const int flags = MSG_CMSG_CLOEXEC | (wait ? 0 : MSG_DONTWAIT);
  std::string bytes(kMaxBytes + 1, '\0');
  iovec iov{bytes.data(), bytes.size()};
  Descriptors fds{-1, -1, -1};
  alignas(cmsghdr) char control[CMSG_SPACE(sizeof fds)];
  msghdr header{};
  header.msg_iov = &iov;
  header.msg_iovlen = 1;
  header.msg_control = control;
  header.msg_controllen = sizeof control;
  ssize_t n = ::recvmsg(socket, &header, flags);
  // A peer that exits with unread messages causes one ECONNRESET, ahead of the messages that it sent.
  if (n < 0 && errno == ECONNRESET) n = ::recvmsg(socket, &header, flags);
  if (n <= 0) return std::nullopt;
  if (const cmsghdr* rights = CMSG_FIRSTHDR(&header); rights != nullptr && rights->cmsg_type == SCM_RIGHTS)
    std::memcpy(fds.data(), CMSG_DATA(rights), std::min(sizeof fds, rights->cmsg_len - CMSG_LEN(0)));
  return Message{static_cast<MessageType>(bytes[0]),
                 bytes.substr(1, static_cast<size_t>(n) - 1),
                 {fds[0], fds[1], fds[2]}};
}

std::string Inheritance::ToEnvironment() const {
  return fmt::format("{}={},{},{}", kVariable, socket, report, segment);
}

std::optional<Inheritance> Inheritance::FromEnvironment() {
  const char* value = std::getenv(kVariable);
  Inheritance own;
  if (value == nullptr || std::sscanf(value, "%d,%d,%d", &own.socket, &own.report, &own.segment) != 3)
    return std::nullopt;
  ::unsetenv(kVariable);
  for (const int fd : {own.socket, own.report}) ::fcntl(fd, F_SETFD, FD_CLOEXEC);
  return own;
}

}  // namespace curvefs::mount
