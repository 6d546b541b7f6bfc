// The replicated records behind sessions and exactly-once mutations.
//
// A client opens a session and numbers its mutations from 1. The leader stores the result of each mutation in
// the reply cache, in the same batch as the mutation. A retry therefore gets the original reply from any
// leader. Every request carries `acknowledged`, the sequence below which the client has all replies. Entries
// below it are deleted, and late retries of them are rejected.
//
// The functions here only read and write through the transaction. server/metaserver/session/session_table.h
// decides when to call them.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "meta/model/txn.h"

namespace curvefs::meta {

struct Session {
  std::string owner;  // A human-readable description of the client.
  Timestamp opened;
  uint64_t acknowledged = 0;  // A reply cache entry may hold a higher value.
  uint64_t last = 0;          // Only in session 0: the last allocated counter value.
  FsId repair_lock;           // The file system whose repair lock the session holds, or 0.
  uint64_t principal = 0;     // Identifies the token that opened the session. 0: no token.
};
std::string EncodeSession(const Session& session);
Result<Session> DecodeSession(std::string_view value);

struct ReplyCacheEntry {
  Status status;
  std::string reply;          // The encoded response, if `status` is OK.
  uint64_t acknowledged = 0;  // The session's value when the entry was written.
};
std::string EncodeReplyCacheEntry(const ReplyCacheEntry& outcome);
Result<ReplyCacheEntry> DecodeReplyCacheEntry(std::string_view value);

// Creates a session that belongs to `principal` and returns its id, which is a counter plus `salt`. A random
// salt prevents other holders of the same token from guessing the id.
Result<uint64_t> OpenSession(Txn& txn, std::string_view owner, uint64_t salt = 0, uint64_t principal = 0);
// The following functions return kFenced if the session does not exist.

// Deletes the session, its reply cache and its delegations.
Status EndSession(Txn& txn, uint64_t session);
// Raises Session::acknowledged and deletes the reply cache entries below it.
Status Acknowledge(Txn& txn, uint64_t session, uint64_t acknowledged);
// Sets Session::repair_lock.
Status SetRepairLock(Txn& txn, uint64_t session, FsId fs);

}  // namespace curvefs::meta
