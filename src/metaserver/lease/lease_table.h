// LeaseTable records which read leases each session holds (see ADR 0013). It exists only in the leader's
// memory.
//
// A lease covers a part of an inode, and lets the client serve that part from its cache. Before a mutation is
// proposed, the leader recalls the affected leases from all other sessions and waits until each has
// acknowledged the recall or its leases have expired. No new lease on those inodes is granted until the
// mutation is applied. The mutating session keeps its leases and receives the new values.
//
// All leases of a session share one expiry time, which every grant extends. Recalls and replies use the same
// connection, so a client always sees a recall before a later extension. The leader therefore need not wait
// for a session whose leases have expired. A client that reconnects has dropped its whole cache.
//
// The table does no I/O and reads no clock. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <absl/container/flat_hash_map.h>
#include <absl/container/flat_hash_set.h>
#include <absl/container/inlined_vector.h>

#include <compare>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <unordered_map>
#include <vector>

#include "base/clock.h"
#include "base/ids.h"

namespace curvefs::metaserver {

class LeaseTable {
 public:
  // Bit flags. kNames covers the entries of a directory. kDentry covers a directory's own name and parent. It
  // is granted with kAttributes but survives their recall, because the client's kernel caches directory
  // dentries.
  enum Part : uint8_t { kAttributes = 1, kNames = 2, kDentry = 4 };
  struct Item {
    FsId fs;
    InodeId inode;
    friend auto operator<=>(const Item&, const Item&) = default;
  };
  using Parts = std::map<Item, uint8_t>;

  // When a session reaches items_per_session, all its leases are recalled. When the table reaches one of the
  // other limits, the leases of the least recently active sessions are recalled.
  struct Bounds {
    size_t items_per_session = 200'000;
    size_t items = 1'000'000;
    size_t leases = 4'000'000;  // Pairs of an item and a session.
  };
  // Sends a recall of `recalled`, or of everything if `all` is set. Unless `number` is 0, the client must
  // acknowledge it.
  using SendRecall = std::function<void(uint64_t session, uint64_t number, const Parts& recalled, bool all)>;

  explicit LeaseTable(SendRecall send_recall) : LeaseTable(std::move(send_recall), Bounds()) {}
  LeaseTable(SendRecall send_recall, Bounds bounds) : send_recall_(std::move(send_recall)), bounds_(bounds) {}

  // Starts a term with no leases. Epochs count up from `epoch`, which no earlier leader may have reached.
  void Start(uint64_t epoch);
  // Drops all leases, and runs the callbacks of all pending recalls.
  void Clear();

  // Records a request on the given connection (ClientLink::number) and returns the session's lease epoch. The
  // client's cache is valid only while the epoch stays the same. Returns 0 if the session already has a newer
  // connection.
  uint64_t Touch(uint64_t session, uint64_t connection);
  // Grants a lease. Returns false if the item is being mutated or a limit is reached.
  bool Grant(uint64_t session, const Item& item, uint8_t parts);
  // Drops a lease without a recall. The caller must notify the client on its connection.
  void Release(uint64_t session, const Item& item);
  // Extends all leases of the session.
  void Extend(uint64_t session, SteadyTime until);
  uint8_t HeldParts(uint64_t session, const Item& item) const;  // Excludes kDentry.
  bool HasSession(uint64_t session) const { return sessions_.contains(session); }
  uint64_t EpochOf(uint64_t session) const {
    auto it = sessions_.find(session);
    return it == sessions_.end() ? 0 : it->second.epoch;
  }
  bool has_sessions() const { return !sessions_.empty(); }
  // Returns true if any other session has unexpired leases.
  bool InUseByOthers(uint64_t session, SteadyTime now) const;
  size_t size() const { return holders_.size(); }

  // Recalls the leases on `parts` from all sessions except `self` (0 for none). Returns 0 if the mutation may
  // be proposed now. Otherwise returns a recall, which the caller must pass to OnRecallDone; the items cannot
  // be leased until then.
  uint64_t Recall(uint64_t self, const Parts& parts, SteadyTime now);
  // Runs `then` once, when the recall completes or the table is cleared, but never inside this call.
  void OnRecallDone(uint64_t recall, std::function<void()> then) { recalls_[recall].then = std::move(then); }
  // Bracket a proposal. In between, the items in `parts` cannot be leased.
  void BeginMutation(const Parts& parts);
  void EndMutation(const Parts& parts);

  // Records that the client has processed all recalls up to `number`. Its kernel may use cached directory
  // dentries until `dentries_until`.
  void AcknowledgeRecall(uint64_t session, uint64_t number, SteadyTime dentries_until = {});
  void RemoveSession(uint64_t session);
  // Completes the recalls whose remaining leases have expired. Call it every few milliseconds.
  void Tick(SteadyTime now);
  bool has_recalls() const { return !recalls_.empty(); }

 private:
  struct ItemHash {
    size_t operator()(const Item& i) const {
      return static_cast<size_t>((i.inode.value ^ (uint64_t{i.fs.value} << 48)) * 0x9E3779B97F4A7C15U >> 7);
    }
  };
  struct Holder {
    uint64_t session = 0;
    uint8_t parts = 0;
  };
  struct Entry {
    uint64_t epoch = 0, connection = 0;
    SteadyTime until{};
    SteadyTime dentries_until{};  // The kernel may use directory dentries until then, despite recalls.
    absl::flat_hash_set<Item, ItemHash> items;
    uint64_t full_recall = 0;  // The number of a pending recall of all its leases, or 0.
  };
  // A session that a recall waits for.
  struct Blocker {
    SteadyTime until;     // The wait ends at this time at the latest.
    uint64_t recall = 0;  // It also ends when the session acknowledges this recall.
  };
  struct PendingRecall {
    std::map<uint64_t, Blocker> sessions;
    Parts parts;
    std::function<void()> then;
  };

  void WaitForDentryExpiry(uint64_t session, SteadyTime until);
  template <typename F>
  void DropHolders(const Item& item, F which);
  void RecallAll(Entry* entry, uint64_t session);
  void Evict();
  void ReleaseAll(Entry* entry, uint64_t session);
  void FinishRecalls();

  const SendRecall send_recall_;
  const Bounds bounds_;
  uint64_t next_epoch_ = 0, next_recall_ = 0;
  std::map<uint64_t, Entry> sessions_;
  size_t lease_count_ = 0;   // The total number of items of all sessions.
  size_t full_recalls_ = 0;  // The number of sessions with a full_recall.
  // A flat map, because freeing one node per item of a session blocked the loop for almost an election
  // timeout.
  absl::flat_hash_map<Item, absl::InlinedVector<Holder, 1>, ItemHash> holders_;
  std::unordered_map<Item, uint32_t, ItemHash> mutating_;  // The pending mutations and recalls of each item.
  std::map<uint64_t, PendingRecall> recalls_;
};

}  // namespace curvefs::metaserver
