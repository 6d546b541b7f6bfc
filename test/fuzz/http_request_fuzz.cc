// Fuzzes the HTTP server behind /metrics and /health. It must send a well-formed reply or none, and serve a
// page only for those two paths.
#include <asio.hpp>
#include <cstdint>
#include <string>

#include "net/http/http_service.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  static const auto service =
      net::HttpService::Start("127.0.0.1", 0, [] { return "page\n"; }, [] { return "page\n"; }).value();
  const std::string_view request(reinterpret_cast<const char*>(data), size);
  asio::io_context io;
  asio::ip::tcp::socket socket(io);
  socket.connect({asio::ip::address_v4::loopback(), static_cast<uint16_t>(service->port())});
  socket.set_option(asio::socket_base::linger(true, 0));  // Avoids running out of ports in TIME_WAIT.
  asio::error_code error;
  asio::write(socket, asio::buffer(request), error);
  socket.shutdown(asio::socket_base::shutdown_send, error);
  std::string answer;
  asio::read(socket, asio::dynamic_buffer(answer), error);
  CURVEFS_CHECK(answer.empty() || (answer.starts_with("HTTP/1.1 ") && answer.contains("\r\n\r\n")));
  CURVEFS_CHECK(!answer.ends_with("page\n") || request.starts_with("GET /metrics") ||
                request.starts_with("GET /health"));
  return 0;
}
