// Fuzzes the HTTP servers over loopback. They keep running between inputs.
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>

#include "test/fuzz/fuzzer.h"
#include "tools/console/console.h"

namespace curvefs::console {
namespace {

// Sends `request` on a new connection, and waits until the server closes it. Returns the status line and the
// headers of the first reply, or an empty string if there is none.
std::string Exchange(int port, std::string_view request) {
  const int fd = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const sockaddr_in to{.sin_family = AF_INET,
                       .sin_port = htons(static_cast<uint16_t>(port)),
                       .sin_addr = {htonl(INADDR_LOOPBACK)}};
  // libFuzzer's timer interrupts system calls.
  CURVEFS_CHECK(TEMP_FAILURE_RETRY(::connect(fd, reinterpret_cast<const sockaddr*>(&to), sizeof to)) == 0);
  (void)::send(fd, request.data(), request.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
  ::shutdown(fd, SHUT_WR);
  std::string reply;
  char bytes[16 << 10];
  for (ssize_t n; (n = TEMP_FAILURE_RETRY(::read(fd, bytes, sizeof bytes))) > 0;)
    reply.append(bytes, static_cast<size_t>(n));
  ::close(fd);
  CURVEFS_CHECK(reply.empty() || reply.starts_with("HTTP/1."));
  return reply.substr(0, reply.find("\r\n\r\n"));
}

bool HasStatus(std::string_view reply, std::string_view status) {
  return !reply.empty() && reply.substr(std::size("HTTP/1.1")).starts_with(status);
}

// Fuzzes the metrics port, where only GET and HEAD may succeed.
void FuzzMetricsPort(std::string_view request) {
  static const auto* service =
      net::HttpService::StartMetrics({.address = {"127.0.0.1", 0}}, [] { return "up 1\n"; })
          .value()
          .release();
  if (!HasStatus(Exchange(service->port(), request), "200")) return;
  fuzz::NoteAccepted();
  CURVEFS_CHECK(request.contains("GET") || request.contains("HEAD"));
}
const fuzz::Target kFuzzMetricsPort("http", 0, FuzzMetricsPort);

// Fuzzes a console whose cluster is unreachable. The API must refuse a request without the token, and each
// page must have the security headers.
void FuzzConsole(std::string_view request) {
  constexpr const char* kToken = "~";  // One byte, which a folded header cannot split.
  static const auto* console =
      Console::Start({.cluster = {.mds = "127.0.0.1:1", .timeout = std::chrono::milliseconds(1)},
                      .listen = {"127.0.0.1", 0},
                      .token = kToken})
          .value()
          .release();
  const std::string reply = Exchange(console->port(), request);
  const bool api = reply.contains("application/json");
  if (api ? HasStatus(reply, "401") || HasStatus(reply, "403") : !HasStatus(reply, "200")) return;
  fuzz::NoteAccepted();
  CURVEFS_CHECK(!api || request.contains(kToken));
  CURVEFS_CHECK(reply.contains("Content-Security-Policy: "));
}
const fuzz::Target kFuzzConsole("http", 1, FuzzConsole);

}  // namespace
}  // namespace curvefs::console
