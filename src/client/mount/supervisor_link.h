// The socket between the supervisor of a mount and its current mount process. See docs/design/client.md.
#pragma once

#include <optional>
#include <string>

#include "client/fuse/channel.h"
#include "common/base/status.h"

namespace curvefs::mount {

// A supervisor keeps running its version across upgrades, so these values never change.
enum class MessageType : char {
  // From the mount process.
  kServing = 'S',       // It is about to serve `devices`. `bytes` is its encoded MountState.
  kDisconnected = 'D',  // It has stopped serving, and must not be restarted.
  kHandedOver = 'H',    // It is exiting for an upgrade.
  kRefused = 'R',       // It cannot hand over, and continues to serve. `bytes` is the reason.
  kFailed = 'F',        // It cannot continue the mount, and exits. `bytes` is the reason.
  kUnreachable = 'U',   // Like kFailed, but only because servers do not reply.
  // From the supervisor, as the first message to a restarted process, with the contents of the last kServing.
  kAfterCrash = 'c',
  kAfterHandover = 'h',
};

struct Message {
  MessageType type;
  std::string bytes;      // At most 128 KiB.
  fuse::Devices devices;  // The receiver gets copies, and owns them.
};

// `socket` is one end of a SOCK_SEQPACKET pair. Both functions are thread-safe.
Status SendMessage(int socket, const Message& message);
// Returns nullopt if the peer has exited, or if no message is waiting and `wait` is false.
std::optional<Message> ReceiveMessage(int socket, bool wait = false);

// The descriptors and the shared memory segment that a mount process gets from its supervisor.
struct Inheritance {
  int socket = -1;
  int report = -1;   // For MountReport. May be -1.
  int segment = -1;  // For SharedState.

  // The environment variable with which the supervisor starts a replacement process.
  std::string ToEnvironment() const;
  // Returns nullopt unless a supervisor has started this process. Removes the variable, so call it only once.
  static std::optional<Inheritance> FromEnvironment();
};

}  // namespace curvefs::mount
