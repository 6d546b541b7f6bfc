// The dispatch table of MetaServerService and SpaceAllocService. A handler decodes a request, checks it,
// evaluates it in the copyset and encodes the response. Handlers know nothing about the transport, so gRPC
// and the RPC transport share them.
//
// An operation with a descriptor gets its row automatically (docs/design/metadata.md). The other methods have
// hand-written handlers, which each source file of this directory lists at its end.
//
// Handlers run on the copyset's event loop.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "common/base/status.h"
#include "meta/model/squash.h"
#include "server/metaserver/replica/replicated_copyset.h"
#include "server/raft/types.h"

namespace curvefs::metaserver {

// Receives the encoded response. Called exactly once, possibly before the handler returns.
using ReplyCallback = std::function<void(std::string)>;

struct TransactionJob;

// The copyset that a request is addressed to, and what its sender may do there. Cheap to copy. The copyset
// and the group outlive every request.
struct MetaTarget {
  ReplicatedCopyset* copyset = nullptr;
  raft::Group* group = nullptr;
  // The file system that the copyset was created for. Decoding replaces it with the one in the request,
  // because a copyset can hold several.
  FsId fs;
  // Returns the address of a replica, or an empty string if it is unknown.
  std::function<std::string(raft::ReplicaId)> address_of;
  // The file system for which the token was verified. If set, the request must name the same one.
  std::optional<FsId> authorized_fs;
  // The directory to which the token is confined, such as "/a/b" (see confinement.h), or null.
  std::shared_ptr<const std::string> subdir;
  bool read_only = false;            // The token is read-only.
  std::shared_ptr<ClientLink> link;  // Sends lease recalls to the client. Null if the transport cannot.
  // Identifies the token of the request; 0: it has none. Sessions, pins and object grants belong to a
  // principal. Set when the request is decoded.
  uint64_t principal = 0;
  meta::Squash squash;           // The users that the token squashes (see squashing.h).
  bool volume = false;           // The token is for a file system on a volume.
  bool covers_tenants = false;   // Another token is for a directory below that of this one.
  bool peer = false;             // Another metaserver has sent the request, so it has no token.
  bool upgrade_pending = false;  // A server of the cluster runs version 0.1.0.
  // Continues a RunTransaction that needs other copysets. May be null.
  std::function<void(TransactionJob, ReplyCallback)> drive;
  // Continues a TakeCut, given the partitions of this copyset. May be null.
  std::function<void(std::vector<PartitionId>, ReplyCallback)> cut;
};

struct MetaMethod {
  uint16_t number;        // A proto::MetaCall.
  std::string_view name;  // The name in the gRPC service.
  bool mutates;           // The method may modify replicated state.
  std::function<void(const MetaTarget& target, std::string_view request, ReplyCallback reply)> run;
};
// Returns all methods, ordered by number.
std::span<const MetaMethod> MetaMethods();
// These return null for an unknown method.
const MetaMethod* FindMetaMethod(uint16_t number);
const MetaMethod* FindMetaMethod(std::string_view name);

// The limits of one page of a listing. The client requests the rest with another call.
inline constexpr size_t kMaxListed = 10'000;
inline constexpr size_t kMaxListedBytes = 1 << 20;

// Encodes an error response, with the leader hint for kNotLeader, the lock holder for kLocked, or the holder
// of a delegation that the current RecallWait names.
std::string FailureOf(const MetaTarget& target, const Status& status);

}  // namespace curvefs::metaserver
