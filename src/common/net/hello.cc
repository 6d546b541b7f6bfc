#include "common/net/hello.h"

#include <algorithm>
#include <charconv>

#include "common/base/format.h"
#include "common/base/protowire.h"

namespace curvefs::net {

constexpr auto kHelloFields = [](auto& io, auto& hello, auto& role) {
  io.Varint(1, hello.version);
  io.Varint(2, hello.oldest);
  io.Varint(3, hello.features);
  io.Varint(4, hello.needs);
  io.Varint(5, role);
  io.Varint(6, hello.sender);
  io.Varint(7, hello.receiver);
  io.Fixed64(8, hello.incarnation);
  io.Bytes(9, hello.cluster);
  io.Varint(10, hello.max_payload);
  io.Varint(11, hello.lane);
  io.Varint(12, hello.lanes);
  io.Bytes(13, hello.info);
};

std::string EncodeHello(const Hello& hello) {
  return EncodeFields(kHelloFields, hello, static_cast<uint8_t>(hello.role));
}

Result<Hello> DecodeHello(std::string_view bytes) {
  Hello hello{.version = 0, .oldest = 0};
  uint64_t role = 0;
  bool good = DecodeFields(bytes, kHelloFields, hello, role) && hello.version > 0 && hello.oldest > 0 &&
              hello.oldest <= hello.version;
  good &= role >= 1 && role <= 255 && hello.cluster.size() <= kMaxCluster && hello.info.size() <= kMaxInfo;
  if (!good) return Fail(Code::kCorrupt, "received a malformed handshake message");
  hello.role = static_cast<Role>(role);
  return hello;
}

Status CheckHello(const Hello& local_hello, const Hello& peer_hello) {
  const uint32_t version = std::min(local_hello.version, peer_hello.version);
  if (version < std::max(local_hello.oldest, peer_hello.oldest)) {
    return {Code::kUnsupportedVersion,
            fmt::format("incompatible protocol versions: one side supports {} to {}, the other {} to {}; "
                        "upgrade the older side",
                        local_hello.oldest, local_hello.version, peer_hello.oldest, peer_hello.version)};
  }
  if ((local_hello.needs & ~peer_hello.features) != 0 || (peer_hello.needs & ~local_hello.features) != 0)
    return {Code::kUnsupportedVersion,
            "one side of the connection requires a protocol feature that the other lacks; upgrade the older "
            "side"};
  if (!local_hello.cluster.empty() && !peer_hello.cluster.empty() &&
      local_hello.cluster != peer_hello.cluster) {
    return {Code::kInvalid, fmt::format("the two sides of the connection belong to different clusters, '{}' "
                                        "and '{}'; check the address",
                                        peer_hello.cluster, local_hello.cluster)};
  }
  auto is_addressed_to = [](const Hello& from, const Hello& to) {
    return from.receiver == 0 || from.receiver == to.sender;
  };
  if (!is_addressed_to(local_hello, peer_hello) || !is_addressed_to(peer_hello, local_hello)) {
    return {Code::kInvalid,
            fmt::format("another process (id {}) is at this address, not the expected one",
                        is_addressed_to(local_hello, peer_hello) ? local_hello.sender : peer_hello.sender)};
  }
  return {};
}

std::string EncodeStatus(const Status& status) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, static_cast<uint8_t>(status.code()));
  w.Bytes(2, status.message());
  return out;
}

Status DecodeStatus(std::string_view bytes) {
  uint64_t code = 0;
  std::string message;
  ProtoReader in(bytes);
  while (in.Next()) {
    if (in.field() == 1) code = in.number();
    if (in.field() == 2) message = in.bytes();
  }
  if (!in.ok() || code == 0 || code > 255) return {Code::kCorrupt, "received a malformed error status"};
  // Treat an unknown code as a generic I/O error.
  if (code > static_cast<uint8_t>(kLastCode)) code = static_cast<uint8_t>(Code::kIo);
  return {static_cast<Code>(code), std::move(message)};
}

std::string Address::ToString() const {
  const bool brackets = host.find(':') != std::string::npos;
  return (brackets ? "[" + host + "]" : host) + ":" + std::to_string(port);
}

bool IsLoopbackHost(std::string_view host) {
  if (host.starts_with("::ffff:")) host.remove_prefix(7);
  return host == "localhost" || host == "::1" ||
         (host.starts_with("127.") && host.find_first_not_of("0123456789.") == host.npos);
}

bool IsWildcardHost(std::string_view host) {
  return host.find_first_not_of("0.:") == host.npos;
}

Result<Address> ParseAddress(std::string_view text) {
  Address address;
  const size_t colon = text.rfind(':');
  auto bad = [&] {
    return Fail(Code::kInvalid, fmt::format("invalid address '{}': expected HOST:PORT", text));
  };
  if (colon == std::string_view::npos) return bad();
  std::string_view host = text.substr(0, colon), port = text.substr(colon + 1);
  if (host.size() >= 2 && host.front() == '[' && host.back() == ']') {
    host = host.substr(1, host.size() - 2);
  } else if (host.find(':') != std::string_view::npos) {
    return bad();
  }
  auto [end, error] = std::from_chars(port.data(), port.data() + port.size(), address.port);
  if (error != std::errc() || end != port.data() + port.size() || port.empty()) return bad();
  address.host = host;
  return address;
}

}  // namespace curvefs::net
