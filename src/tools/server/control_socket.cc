#include "tools/server/control_socket.h"

#include <fcntl.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <utility>

#include "common/base/format.h"

namespace curvefs::server {
namespace {

using Json = nlohmann::ordered_json;

constexpr size_t kMaxLine = 1 << 20;
constexpr int kSocketTimeoutSeconds = 5;  // Limits how long one client can block the supervisor.

// A socket path is limited to 107 bytes, so the socket is addressed through a descriptor of its directory.
struct SocketAddress {
  explicit SocketAddress(const std::string& dir) : fd(::open(dir.c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC)) {
    address.sun_family = AF_UNIX;
    const std::string path = fmt::format("/proc/self/fd/{}/control", fd);
    path.copy(address.sun_path, sizeof address.sun_path - 1);
  }
  ~SocketAddress() {
    if (fd >= 0) ::close(fd);
  }
  SocketAddress(const SocketAddress&) = delete;
  SocketAddress& operator=(const SocketAddress&) = delete;
  const sockaddr* get() const { return reinterpret_cast<const sockaddr*>(&address); }

  const int fd;
  sockaddr_un address{};
};

std::string ReadLine(int fd) {
  std::string line;
  char buffer[4096];
  while (line.find('\n') == line.npos && line.size() < kMaxLine) {
    const ssize_t n = ::recv(fd, buffer, sizeof buffer, 0);
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return {};
    line.append(buffer, static_cast<size_t>(n));
  }
  return line;
}

bool WriteLine(int fd, const Json& json) {
  const std::string line = json.dump(-1, ' ', false, Json::error_handler_t::replace) + "\n";
  for (size_t at = 0; at < line.size();) {
    const ssize_t n = ::send(fd, line.data() + at, line.size() - at, MSG_NOSIGNAL);
    if (n < 0 && errno == EINTR) continue;
    if (n <= 0) return false;
    at += static_cast<size_t>(n);
  }
  return true;
}

}  // namespace

Result<std::unique_ptr<ControlSocket>> ControlSocket::Listen(const std::string& dir) {
  const SocketAddress name(dir);
  if (name.fd < 0) return Fail(FromErrno(errno, "open " + dir));
  (void)::unlink((dir + "/control").c_str());
  const int fd = ::socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
  if (fd < 0 || ::bind(fd, name.get(), sizeof name.address) != 0 || ::listen(fd, 16) != 0) {
    Status failed = FromErrno(errno, "listen on " + dir + "/control");
    if (fd >= 0) ::close(fd);
    return Fail(std::move(failed));
  }
  return std::unique_ptr<ControlSocket>(new ControlSocket(dir, fd));
}

ControlSocket::~ControlSocket() {
  StopListening();
  for (int fd : waiting_) ::close(fd);
}

void ControlSocket::StopListening() {
  if (fd_ < 0) return;
  ::close(std::exchange(fd_, -1));
  (void)::unlink((dir_ + "/control").c_str());
}

void ControlSocket::Serve(const std::function<std::optional<Json>(const Json&)>& handler) {
  const int fd = ::accept4(fd_, nullptr, nullptr, SOCK_CLOEXEC);
  if (fd < 0) return;
  const timeval limit{.tv_sec = kSocketTimeoutSeconds, .tv_usec = 0};
  for (int option : {SO_RCVTIMEO, SO_SNDTIMEO})
    (void)::setsockopt(fd, SOL_SOCKET, option, &limit, sizeof limit);
  const Json request = Json::parse(ReadLine(fd), nullptr, /*allow_exceptions=*/false);
  if (request.is_object()) {
    if (auto reply = handler(request)) {
      (void)WriteLine(fd, *reply);
    } else {
      waiting_.push_back(fd);
      return;
    }
  }
  ::close(fd);
}

void ControlSocket::ReplyToWaiters(const Json& reply) {
  for (int fd : waiting_) {
    (void)WriteLine(fd, reply);
    ::close(fd);
  }
  waiting_.clear();
}

Result<Json> SendControlRequest(const std::string& dir, const Json& request) {
  const SocketAddress name(dir);
  auto not_running = [&] {
    return Fail(Code::kNotFound, fmt::format("no server or cluster is running in {}", dir));
  };
  if (name.fd < 0) return not_running();
  const int fd = ::socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return Fail(FromErrno(errno, "socket"));
  Json reply;
  const bool connected = ::connect(fd, name.get(), sizeof name.address) == 0;
  const int error = errno;
  if (connected && WriteLine(fd, request))
    reply = Json::parse(ReadLine(fd), nullptr, /*allow_exceptions=*/false);
  ::close(fd);
  if (!connected && error != ENOENT && error != ECONNREFUSED)
    return Fail(FromErrno(error, "connect to the supervisor of " + dir));
  if (!connected) return not_running();
  if (!reply.is_object()) {
    return Fail(Code::kIo, fmt::format("the supervisor of {} exited without replying; see its log", dir));
  }
  return reply;
}

}  // namespace curvefs::server
