// The handshake message that each side of a connection sends first (see src/meta/proto/net.proto), the wire
// encoding of Status, and network addresses.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::net {

// Each direction of a connection starts with these bytes, followed by a kHello frame.
inline constexpr std::string_view kPreface = "CURVEFSN";

inline constexpr uint32_t kVersion = 1;        // The newest protocol version that this program supports.
inline constexpr uint32_t kOldestVersion = 1;  // The oldest protocol version that it supports.

// The purpose of a connection: client RPCs, Raft messages, or Raft checkpoint transfers.
enum class Role : uint8_t { kSession = 1, kPeer = 2, kPeerCheckpoints = 3 };

struct Hello {
  uint32_t version = kVersion;
  uint32_t oldest = kOldestVersion;
  uint64_t features = 0;  // A bit mask of the features that the sender supports.
  uint64_t needs = 0;     // A bit mask of the features that the receiver must support.
  Role role = Role::kSession;
  uint64_t sender = 0;       // The sender's server or session id, or 0 if it has none.
  uint64_t receiver = 0;     // The expected id of the receiver. 0 accepts any.
  uint64_t incarnation = 0;  // Chosen at random when the sender starts, so that peers detect restarts.
  std::string cluster;       // Must match on both sides, unless one side leaves it empty.
  uint32_t max_payload = 0;  // The largest frame payload that the sender accepts, in bytes.
  uint32_t lane = 0;         // Set by the dialer: the index of the server event loop that it wants.
  uint32_t lanes = 0;        // Set by the server: its number of event loops.
  std::string info;          // Application-defined data of at most kMaxInfo bytes.
};
inline constexpr size_t kMaxInfo = 64 << 10;
inline constexpr size_t kMaxCluster = 64;

std::string EncodeHello(const Hello& hello);
Result<Hello> DecodeHello(std::string_view bytes);  // Returns kCorrupt if the message is malformed.

// Checks that the two sides can communicate. Returns kUnsupportedVersion if their versions or features are
// incompatible, and kInvalid if the cluster or a receiver id does not match.
Status CheckHello(const Hello& local_hello, const Hello& peer_hello);

// Encode and decode an error as the payload of a kGoodbye frame or a kError reply.
std::string EncodeStatus(const Status& status);
Status DecodeStatus(std::string_view bytes);  // Returns kCorrupt if `bytes` is malformed or encodes ok.

// A network address. The text form is "host:port", with brackets around an IPv6 address.
struct Address {
  std::string host;
  uint16_t port = 0;
  std::string ToString() const;
  friend bool operator==(const Address&, const Address&) = default;
};
// Whether `host` is "localhost" or a literal loopback address, and whether it is the literal "any" address.
bool IsLoopbackHost(std::string_view host);
bool IsWildcardHost(std::string_view host);
Result<Address> ParseAddress(std::string_view text);  // Returns kInvalid if `text` is malformed.

}  // namespace curvefs::net
