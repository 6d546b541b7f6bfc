#include "common/net/grpc/unary_client.h"

#include <absl/strings/ascii.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <nghttp2/nghttp2.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cerrno>
#include <optional>
#include <vector>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/printable.h"

namespace curvefs::net {
namespace {

constexpr int32_t kMaxReplyBytes = 256 << 20;  // The listings of a large cluster are big.
constexpr size_t kMessagePrefixBytes = 5;      // A compression flag and a big-endian length.
constexpr int kStopCheckMs = 20;
// Values of the trailer grpc-status.
constexpr std::string_view kGrpcOk = "0", kGrpcDeadlineExceeded = "4", kGrpcNoSuchMethod = "12";

Status SocketError(int error, std::string_view what) {
  return {Code::kUnavailable, FromErrno(error, what).message()};
}

std::string_view View(const uint8_t* bytes, size_t size) {
  return {reinterpret_cast<const char*>(bytes), size};
}

nghttp2_nv Header(std::string_view name, std::string_view value) {
  const auto bytes = [](std::string_view text) {
    return reinterpret_cast<uint8_t*>(const_cast<char*>(text.data()));
  };
  return {bytes(name), bytes(value), name.size(), value.size(), NGHTTP2_NV_FLAG_NONE};
}

std::string MessagePrefix(size_t size) {
  std::string prefix(1, '\0');
  PutBe(&prefix, size, 4);
  return prefix;
}

// The state of one call. The callbacks of nghttp2 receive it as their user data.
struct Stream {
  std::string_view unsent;
  std::string body, status, message;
  bool closed = false;
};

nghttp2_session* NewSession(Stream* stream) {
  nghttp2_session_callbacks* callbacks = nullptr;
  CURVEFS_CHECK(nghttp2_session_callbacks_new(&callbacks) == 0);
  nghttp2_session_callbacks_set_on_header_callback(
      callbacks, [](nghttp2_session*, const nghttp2_frame*, const uint8_t* name, size_t name_size,
                    const uint8_t* value, size_t size, uint8_t, void* user) {
        if (View(name, name_size) == "grpc-status") static_cast<Stream*>(user)->status = View(value, size);
        if (View(name, name_size) == "grpc-message") static_cast<Stream*>(user)->message = View(value, size);
        return 0;
      });
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(
      callbacks, [](nghttp2_session*, uint8_t, int32_t, const uint8_t* data, size_t size, void* user) {
        static_cast<Stream*>(user)->body += View(data, size);
        return 0;
      });
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks,
                                                         [](nghttp2_session*, int32_t, uint32_t, void* user) {
                                                           static_cast<Stream*>(user)->closed = true;
                                                           return 0;
                                                         });
  nghttp2_session* session = nullptr;
  CURVEFS_CHECK(nghttp2_session_client_new(&session, callbacks, stream) == 0);
  nghttp2_session_callbacks_del(callbacks);
  const nghttp2_settings_entry settings[] = {{NGHTTP2_SETTINGS_ENABLE_PUSH, 0},
                                             {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, kMaxReplyBytes}};
  nghttp2_submit_settings(session, NGHTTP2_FLAG_NONE, settings, std::size(settings));
  nghttp2_session_set_local_window_size(session, NGHTTP2_FLAG_NONE, 0, kMaxReplyBytes);
  return session;
}

ssize_t ProvideRequest(nghttp2_session*, int32_t, uint8_t* out, size_t size, uint32_t* flags,
                       nghttp2_data_source*, void* user) {
  std::string_view& unsent = static_cast<Stream*>(user)->unsent;
  size = unsent.copy(reinterpret_cast<char*>(out), size);
  unsent.remove_prefix(size);
  if (unsent.empty()) *flags |= NGHTTP2_DATA_FLAG_EOF;
  return static_cast<ssize_t>(size);
}

Result<std::string> ReplyOf(Stream stream) {
  if (stream.status == kGrpcDeadlineExceeded) return Fail(Code::kTimedOut, "request timed out");
  if (stream.status == kGrpcNoSuchMethod) return Fail(Code::kNotSupported);
  if (stream.status.empty()) return Fail(Code::kUnavailable, "the server ended the call without a reply");
  if (stream.status != kGrpcOk)
    return Fail(Code::kUnavailable,
                ToPrintable(fmt::format("gRPC status {}: {}", stream.status, stream.message)));
  if (stream.body.size() < kMessagePrefixBytes ||
      !stream.body.starts_with(MessagePrefix(stream.body.size() - kMessagePrefixBytes)))
    return Fail(Code::kUnavailable, "the server sent a malformed reply");
  return std::move(stream.body.erase(0, kMessagePrefixBytes));
}

}  // namespace

// One HTTP/2 connection, which carries one call at a time. It is unusable after any error.
class UnaryClient::Channel {
 public:
  Channel(const UnaryClient& client, Address server)
      : client_(client), server_(std::move(server)), session_(NewSession(&stream_)) {}
  ~Channel() {
    nghttp2_session_del(session_);
    CloseSocket();
  }

  Result<std::string> Call(const std::string& path, std::string_view request, SteadyTime deadline) {
    if (fd_ < 0) RETURN_IF_ERROR(Connect(deadline));
    const std::string body = MessagePrefix(request.size()).append(request), authority = server_.ToString();
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::System().Steady());
    const std::string timeout = fmt::format("{}m", std::clamp<int64_t>(left.count(), 1, 99'999'999));
    const nghttp2_nv headers[] = {Header(":method", "POST"),
                                  Header(":scheme", tls_ ? "https" : "http"),
                                  Header(":path", path),
                                  Header(":authority", authority),
                                  Header("te", "trailers"),
                                  Header("grpc-timeout", timeout),
                                  Header("content-type", "application/grpc"),
                                  Header(kUserMetadataKey, client_.user_)};
    stream_ = {.unsent = body};
    const nghttp2_data_provider provider{.read_callback = &ProvideRequest};
    RETURN_IF_ERROR(CheckHttp2(
        nghttp2_submit_request(session_, nullptr, headers, std::size(headers), &provider, nullptr)));
    for (;;) {
      RETURN_IF_ERROR(SendFrames(deadline));
      if (stream_.closed) return ReplyOf(std::move(stream_));
      if (nghttp2_session_want_read(session_) == 0)
        return Fail(Code::kUnavailable, "the server preface or a later HTTP/2 frame is invalid");
      if (stream_.body.size() > kMaxReplyBytes) return Fail(Code::kUnavailable, "the reply is too large");
      RETURN_IF_ERROR(ReceiveFrames(deadline));
    }
  }

  bool has_old_certificate() const { return tls_ && tls_version_ != client_.tls_->files_version(); }

 private:
  static Status CheckHttp2(ssize_t result) {
    if (result >= 0) return {};
    return {Code::kUnavailable, fmt::format("HTTP/2 error: {}", nghttp2_strerror(static_cast<int>(result)))};
  }

  void CloseSocket() {
    if (fd_ < 0) return;
    ::shutdown(fd_, SHUT_RDWR);  // A child process may have a copy of the descriptor.
    ::close(std::exchange(fd_, -1));
  }

  Status Await(short events, SteadyTime deadline) {
    for (pollfd socket{.fd = fd_, .events = events};;) {
      if (client_.stopped_) return {Code::kInterrupted, "the call was cancelled"};
      if (Clock::System().Steady() >= deadline) return {Code::kTimedOut, "request timed out"};
      if (::poll(&socket, 1, kStopCheckMs) > 0) return {};
    }
  }

  Status ConnectSocket(const addrinfo& address, SteadyTime deadline) {
    CloseSocket();
    fd_ = ::socket(address.ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd_ < 0 || (::connect(fd_, address.ai_addr, address.ai_addrlen) != 0 && errno != EINPROGRESS))
      return SocketError(errno, "cannot connect");
    RETURN_IF_ERROR(Await(POLLOUT, deadline));
    int error = 0, on = 1;
    socklen_t size = sizeof error;
    ::getsockopt(fd_, SOL_SOCKET, SO_ERROR, &error, &size);
    ::setsockopt(fd_, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return error == 0 ? Status() : SocketError(error, "cannot connect");
  }

  Status Connect(SteadyTime deadline) {
    const addrinfo hints{.ai_flags = AI_NUMERICSERV, .ai_socktype = SOCK_STREAM};
    addrinfo* found = nullptr;
    if (const int error =
            ::getaddrinfo(server_.host.c_str(), std::to_string(server_.port).c_str(), &hints, &found))
      return {Code::kUnavailable,
              fmt::format("cannot resolve host '{}': {}", server_.host, ::gai_strerror(error))};
    Status connected = Code::kUnavailable;
    for (const addrinfo* at = found; at != nullptr && !connected.ok(); at = at->ai_next) {
      // An address that does not respond must leave time for the others.
      const Duration left = deadline - Clock::System().Steady();
      connected = ConnectSocket(*at, at->ai_next != nullptr ? deadline - left / 2 : deadline);
    }
    ::freeaddrinfo(found);
    if (!connected.ok() || client_.tls_ == nullptr) return connected;
    tls_version_ = client_.tls_->files_version();
    tls_.emplace(*client_.tls_, /*dials=*/true,
                 client_.fingerprint_.empty() ? server_.host : client_.fingerprint_);
    tls_->OfferProtocol("h2");
    for (;;) {
      ASSIGN_OR_RETURN(const bool done, tls_->Handshake());
      RETURN_IF_ERROR(Send({}, deadline));
      if (done) return {};
      ASSIGN_OR_RETURN(const std::string bytes, Receive(deadline));
      tls_->Feed(bytes);
    }
  }

  // With TLS, encrypts `bytes` and also sends pending handshake messages.
  Status Send(std::string bytes, SteadyTime deadline) {
    if (tls_) {
      RETURN_IF_ERROR(tls_->Write(std::exchange(bytes, {})));
      tls_->DrainOutput(&bytes);
    }
    for (std::string_view rest = bytes; !rest.empty();) {
      const ssize_t sent = ::send(fd_, rest.data(), rest.size(), MSG_NOSIGNAL);
      if (sent < 0 && errno != EAGAIN) return SocketError(errno, "send");
      if (sent < 0) RETURN_IF_ERROR(Await(POLLOUT, deadline));
      if (sent > 0) rest.remove_prefix(static_cast<size_t>(sent));
    }
    return {};
  }

  // Returns the next bytes of the socket, without decrypting them.
  Result<std::string> Receive(SteadyTime deadline) {
    for (char buffer[16 << 10];;) {
      RETURN_IF_ERROR(Await(POLLIN, deadline));
      const ssize_t size = ::recv(fd_, buffer, sizeof buffer, 0);
      if (size > 0) return std::string(buffer, static_cast<size_t>(size));
      if (size == 0) return Fail(Code::kUnavailable, "socket closed");
      if (errno != EAGAIN) return Fail(SocketError(errno, "receive"));
    }
  }

  Status SendFrames(SteadyTime deadline) {
    std::string frames;
    const uint8_t* data = nullptr;
    while (const ssize_t size = nghttp2_session_mem_send(session_, &data)) {
      RETURN_IF_ERROR(CheckHttp2(size));
      frames += View(data, static_cast<size_t>(size));
    }
    const Status sent = Send(std::move(frames), deadline);
    return stream_.closed ? Status() : sent;  // A complete reply is valid even if the server has gone since.
  }

  Status ReceiveFrames(SteadyTime deadline) {
    const auto parse = [this](const char* bytes, size_t size) {
      return CheckHttp2(nghttp2_session_mem_recv(session_, reinterpret_cast<const uint8_t*>(bytes), size));
    };
    ASSIGN_OR_RETURN(const std::string bytes, Receive(deadline));
    if (!tls_) return parse(bytes.data(), bytes.size());
    tls_->Feed(bytes);
    for (char buffer[16 << 10]; !stream_.closed;) {
      ASSIGN_OR_RETURN(const size_t size, tls_->Read(buffer, sizeof buffer));
      if (size == 0) break;
      RETURN_IF_ERROR(parse(buffer, size));
    }
    return {};
  }

  const UnaryClient& client_;
  const Address server_;
  Stream stream_;
  nghttp2_session* const session_;
  int fd_ = -1;
  std::optional<TlsStream> tls_;
  std::string tls_version_;
};

UnaryClient::UnaryClient(std::shared_ptr<TlsContext> tls, std::string user, std::string fingerprint)
    : tls_(std::move(tls)), user_(std::move(user)), fingerprint_(std::move(fingerprint)) {}

UnaryClient::~UnaryClient() = default;

Result<std::string> UnaryClient::Call(const Address& server, const std::string& path,
                                      std::string_view request, Duration timeout) {
  if (stopped_) return Fail(Code::kInterrupted, "the call was cancelled");
  const SteadyTime deadline = Clock::System().Steady() + timeout;
  std::unique_ptr<Channel> channel;
  const auto swap_with_idle = [&] {
    const MutexLock lock(mu_);
    channel.swap(idle_[server.ToString()]);
  };
  swap_with_idle();
  for (bool reused = channel != nullptr && !channel->has_old_certificate();; reused = false) {
    if (!reused) channel = std::make_unique<Channel>(*this, server);
    Result<std::string> reply = channel->Call(path, request, deadline);
    if (reply) swap_with_idle();
    const Code code = reply ? Code::kOk : reply.error().code();
    if (reply || code == Code::kTimedOut || code == Code::kInterrupted || code == Code::kNotSupported)
      return reply;
    if (!reused)
      return Fail(Code::kUnavailable, DescribeGrpcFailure(reply.error().message(), tls_ != nullptr));
  }
}

std::string DescribeGrpcFailure(std::string text, bool tls) {
  std::string low = absl::AsciiStrToLower(text);
  std::ranges::replace(low, '_', ' ');
  auto mentions = [&](const char* what) { return low.find(what) != low.npos; };
  if (mentions("connection refused") || mentions("no route") || mentions("timeout") || mentions("deadline"))
    return text;
  if (tls) {
    const bool wrong_name =
        mentions("peer name") || mentions("hostname verification") || mentions("mismatch");
    if (mentions("certificate verify failed") && !wrong_name) {
      text +=
          " (the server's certificate has expired or was not issued by the CA in --tls-ca; pass the "
          "cluster's CA, or issue the server a new certificate)";
    } else if (mentions("wrong version number") || mentions("wrong ssl version")) {
      text +=
          " (the server does not use TLS; omit --tls-ca, --tls-cert and --tls-key, or enable TLS on the "
          "server)";
    } else if (wrong_name) {
      text +=
          " (the server's certificate does not cover the name or address used to reach it; issue the "
          "server a certificate that includes it)";
    } else if (mentions("socket closed") || mentions("connection reset") || mentions("broken pipe") ||
               mentions("alert")) {
      text +=
          " (the server closed the connection and may have rejected this process's certificate; check that "
          "--tls-cert was issued by the cluster's CA and has not expired)";
    }
  } else if (mentions("socket closed") || mentions("connection reset") || mentions("broken pipe") ||
             mentions("server preface")) {
    text += " (the server may require TLS; if so, pass --tls-ca, --tls-cert and --tls-key)";
  }
  return text;
}

}  // namespace curvefs::net
