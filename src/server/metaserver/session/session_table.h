// SessionTable is the leader's in-memory index of sessions: the requests in flight, the cached replies, the
// time of the last contact, and the open files.
//
// The session records (meta/model/session.h) are authoritative. A new leader builds the table from them and
// updates it as proposals commit. Open files exist only here.
//
// Limits (common/base/limits.h): a request must be fewer than kMaxUnacknowledgedRequests past the first
// unacknowledged one. Once a session has kMaxSessionBytes of cached replies, only its first unacknowledged
// request is admitted, which still lets the client make progress.
//
// Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/copyset/inode_ref.h"
#include "meta/kv/view.h"

namespace curvefs::metaserver {

// Identifies a mutation. Sequence numbers start at 1 in each session. The client has received the replies to
// all requests below `acknowledged`, and will not retry them.
struct RequestId {
  uint64_t session = 0;
  uint64_t sequence = 0;
  uint64_t acknowledged = 0;
  // Cancels the request: unless it has already run, its result becomes kWouldBlock.
  bool withdraw = false;
};

using OpenFile = InodeRef;

// Returns the kFenced error for a request in a session that does not exist.
Status SessionEndedError(uint64_t session);

class SessionTable {
 public:
  // Receives an encoded reply or an error.
  using Done = std::function<void(Result<std::string>)>;
  enum class Verdict {
    kNew,             // The caller must evaluate the request and call BeginRequest.
    kJoined,          // A retry of a request in flight. The table took *done, which gets the same result.
    kCached,          // The result is in the reply cache.
    kUnknownSession,  // The session does not exist on this replica.
    kRejected,        // *rejection has the error.
  };

  // Rebuilds the table from the session records. Every session counts as contacted at `now`.
  Status Load(const kv::View& state, SteadyTime now);
  void Clear();

  // Classifies a request, and renews its session.
  Verdict Admit(const RequestId& id, SteadyTime now, Done* done, Status* rejection);

  // Records that a kNew request is being proposed with a reply of `bytes`. Returns the sequence numbers whose
  // cached replies the batch must delete. The new cache entry must store *acknowledged.
  std::vector<uint64_t> BeginRequest(const RequestId& id, size_t bytes, uint64_t* acknowledged);
  // Finish a request after its proposal has committed or failed. They return the callbacks of the retries
  // that joined it.
  std::vector<Done> CommitRequest(const RequestId& id, uint64_t acknowledged);
  std::vector<Done> AbortRequest(const RequestId& id);

  // Adds a session whose record is committed.
  void Add(uint64_t session, std::string owner, SteadyTime now, std::string machine = {},
           uint64_t principal = 0);
  // Returns true if the session exists and was opened by a principal other than `principal`.
  bool BelongsToOther(uint64_t session, uint64_t principal) const;
  size_t CountFromMachine(const std::string& machine) const;  // Ignores sessions from earlier terms.
  size_t CountOfPrincipal(uint64_t principal) const;
  // While `ending` is set, all requests of the session are rejected.
  void SetEnding(uint64_t session, bool ending);
  void Remove(uint64_t session);
  // Renews a session. Returns false if it does not exist or is ending.
  bool Touch(uint64_t session, uint64_t acknowledged, SteadyTime now);
  // Moves the last contact of every session forward by `time`, for which this process was stalled.
  void ExtendDeadlines(Duration time, SteadyTime now);
  // Returns the sessions without contact for more than `timeout`.
  std::vector<uint64_t> Expired(SteadyTime now, Duration timeout) const;
  // Returns {session, acknowledged} for the sessions that have acknowledged replies in the cache and no
  // request in flight that would delete them. Call RecordTrimmed once their deletion is committed.
  std::vector<std::pair<uint64_t, uint64_t>> Trimmable() const;
  void RecordTrimmed(uint64_t session, uint64_t acknowledged);

  // `order` increases with every open and close in a session, so a close that arrives after a later open is
  // ignored. Both fail with kFenced if the session does not exist. RecordOpen fails with kUnavailable at
  // kMaxOpenFiles.
  Status RecordOpen(uint64_t session, OpenFile file, uint64_t order);
  Status RecordClose(uint64_t session, OpenFile file, uint64_t order);
  bool IsOpen(OpenFile file) const { return open_.contains(file); }
  bool HasOpen(uint64_t session, OpenFile file) const;
  // Returns the repair locks that Load found, as {file system, session}.
  std::vector<std::pair<FsId, uint64_t>> RepairLocks() const;
  SteadyTime LastContact(uint64_t session) const;  // The zero time point for an unknown session.
  size_t open_files() const { return open_.size(); }

  // Counts a request, and records its file system. Ignores an unknown session.
  void CountRequest(uint64_t session, FsId fs);
  FsId FsOf(uint64_t session) const;            // That of its last counted request, or 0.
  std::string OwnerOf(uint64_t session) const;  // Empty for an unknown session.

  size_t size() const { return sessions_.size(); }
  struct Info {
    uint64_t session = 0;
    std::string owner;
    uint64_t acknowledged = 0;
    size_t cached_replies = 0, bytes = 0, in_flight = 0, open_files = 0;
    Duration idle{};
    std::string machine;
    uint64_t requests = 0;
    FsId fs{};  // Of the last counted request.
    uint64_t principal = 0;
  };
  std::vector<Info> List(SteadyTime now) const;

 private:
  struct InFlight {
    size_t bytes = 0;
    std::vector<Done> joined;
  };
  struct Entry {
    std::string owner;
    uint64_t principal = 0;              // See meta::Session.
    std::optional<std::string> machine;  // Unknown for sessions from earlier terms.
    uint64_t acknowledged = 0;           // The highest value that the client has sent.
    uint64_t trimming_below = 0;         // Pending proposals delete the cached replies below this.
    SteadyTime last_contact;
    std::map<uint64_t, size_t> cached;  // The size of each committed reply, by sequence number.
    std::map<uint64_t, InFlight> in_flight;
    size_t bytes = 0;  // The total of `cached` and `in_flight`.
    uint64_t requests = 0;
    FsId fs{};  // Of the last counted request.
    bool ending = false;
    FsId repair_lock;                   // As of Load.
    std::map<OpenFile, uint64_t> open;  // The value is the order of the last open.
  };
  void TrimReplies(Entry* entry, uint64_t below);
  void DecrementOpenCount(OpenFile file);

  std::map<uint64_t, Entry> sessions_;
  std::map<OpenFile, uint32_t> open_;  // The number of sessions that have each file open.
};

}  // namespace curvefs::metaserver
