// PeerQueue holds the outgoing messages and checkpoint chunks for one peer process. It encodes messages into
// bundles as they are added.
//
// A bundle is a sequence of items. Each item consists of the length of the rest (4 bytes, little-endian), its
// kind (1 byte), and a message encoded as in message.h.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/mutex.h"
#include "common/net/frame.h"
#include "server/raft/message.h"

namespace curvefs::raft {

// The frame types on connections between Raft peers.
inline constexpr net::FrameType kBundle = net::kFirstUserType;          // Role kPeer.
inline constexpr net::FrameType kChunkFrame = net::kFirstUserType + 1;  // Role kPeerCheckpoints.
inline constexpr net::FrameType kInfo = net::kFirstUserType + 2;        // See NetTransportOptions::make_info.

enum class BundleItem : uint8_t { kMessage = 1, kCheckpointReply = 2 };

// Calls `visit` for each item of a bundle in order. Returns its first error, or kCorrupt if the bundle is
// malformed.
Status ParseBundle(std::string_view bundle, const std::function<Status(BundleItem, std::string_view)>& visit);

// Thread-safe.
class PeerQueue {
 public:
  struct Limits {
    size_t bytes = 32 << 20;            // Limits the queued messages.
    size_t bundle = 256 << 10;          // No further messages are added to a bundle of this size.
    size_t checkpoint_bytes = 8 << 20;  // Limits the queued chunks.
  };
  explicit PeerQueue(Limits limits) : limits_(limits) {}

  // Queues a message. Returns kUnavailable if the queue is closed and kWouldBlock if it is full. Sets
  // `*notify` if the caller must wake the consumer, which it may delay if the message allows batching.
  Status Add(const Message& message, bool* notify);
  Status Add(const CheckpointReply& reply, bool* notify);
  // Replaces a queued chunk for the same replica, because the new chunk is a retry.
  Status Add(CheckpointChunk chunk, bool* notify);

  // Removes and returns the oldest bundle, if there is one.
  std::optional<std::string> TakeBundle();
  std::optional<CheckpointChunk> TakeChunk();

  // The queue is open while there is a connection. Closing it discards the queued messages.
  void Open();
  void Close();
  bool open() const;
  void DropChunks();
  size_t bytes() const;

 private:
  Status Append(BundleItem kind, size_t estimated_bytes, const std::function<void(std::string*)>& encode,
                bool allow_batching, bool* notify) CURVEFS_REQUIRES(mu_);

  const Limits limits_;
  mutable Mutex mu_;  // No other lock is acquired while this one is held.
  bool open_ CURVEFS_GUARDED_BY(mu_) = false;
  // The consumer has been woken and has not drained the bundles yet.
  bool notified_ CURVEFS_GUARDED_BY(mu_) = false;
  std::deque<std::string> bundles_ CURVEFS_GUARDED_BY(mu_);
  size_t bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::deque<CheckpointChunk> chunks_ CURVEFS_GUARDED_BY(mu_);
  size_t chunk_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  bool chunks_notified_ CURVEFS_GUARDED_BY(mu_) = false;
};

}  // namespace curvefs::raft
