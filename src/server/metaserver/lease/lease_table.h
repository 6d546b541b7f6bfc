// LeaseTable records which read leases each session holds (see docs/design/coherence.md). It exists only in
// the leader's memory.
//
// A lease lets the client serve an item from its cache: the attributes and extents of an inode, one name in a
// directory, or the listing of a directory. Before a mutation is proposed, the leader recalls the affected
// leases from all other sessions and waits until each has acknowledged the recall or its leases have expired.
// No new lease on those items is granted until the mutation is applied. The mutating session keeps its leases
// and receives the new values.
//
// A listing covers every name in the directory. When one name changes, only that name is taken out of it.
// The client then no longer assumes that unlisted names are missing, so new names need no recall.
//
// All leases of a session share one expiry time, which every grant extends. Recalls and replies use the same
// connection, so a client always sees a recall before a later extension. The leader therefore need not wait
// for a session whose leases have expired. A client that reconnects has dropped its whole cache, but its
// kernel has not, so its leases stay until they expire.
//
// The table does no I/O and reads no clock. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <absl/container/flat_hash_map.h>
#include <absl/container/flat_hash_set.h>
#include <absl/container/inlined_vector.h>

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"

namespace curvefs::metaserver {

class LeaseTable {
 public:
  // Bit flags.
  enum Part : uint8_t {
    kAttributes = 1,
    kNames = 2,
    kPermissions = 4,  // The attributes of a directory, except for its size and times. Not used in Changes.
    // The others are never granted, and only describe a mutation.
    kCovered = 8,       // Every item that a delegation on the directory covers (meta/model/delegation.h).
    kOnlyEntries = 16,  // With kAttributes: leases on kPermissions are not affected.
    kNewName = 32,      // With kNames: the name does not exist yet.
  };
  struct Item {
    FsId fs;
    InodeId inode;
    uint64_t name =
        0;  // 0 for the inode and its listing. Otherwise meta::NameHash + 1 of one of its entries.
    friend auto operator<=>(const Item&, const Item&) = default;
  };
  using Parts = std::map<Item, uint8_t>;

  // What a mutation modifies.
  struct Changes {
    Parts parts;
    std::map<Item, std::string> names;  // The text of each name in `parts`.
  };
  // What one session must drop.
  struct Recalled {
    bool all = false;
    std::set<InodeId> attributes;
    std::set<InodeId> directories;  // All names in these.
    std::set<std::pair<InodeId, std::string>> names;
  };

  // When a session reaches items_per_session, all its leases are recalled. When the table reaches one of the
  // other limits, the leases of the least recently active sessions are recalled.
  struct Bounds {
    size_t items_per_session = 300'000;
    size_t items = 1'500'000;
    size_t leases = 4'000'000;       // Pairs of an item and a session.
    size_t names_per_listing = 256;  // A listing is recalled entirely after this many of its names.
  };

  // Sends a recall. Unless `number` is 0, a mutation waits for the client to acknowledge it.
  using SendRecall = std::function<void(uint64_t session, uint64_t number, const Recalled& recalled)>;

  explicit LeaseTable(SendRecall send_recall) : LeaseTable(std::move(send_recall), Bounds()) {}
  LeaseTable(SendRecall send_recall, Bounds bounds) : send_recall_(std::move(send_recall)), bounds_(bounds) {}

  // Starts a term with no leases. Epochs count up from `epoch`, which no earlier leader may have reached.
  void Start(uint64_t epoch);
  // Drops all leases, and runs the callbacks of all pending recalls.
  void Clear();

  // Records a request on the given connection (ClientLink::number) and returns the session's lease epoch. The
  // client's cache is valid only while the epoch stays the same. Returns 0 if the session already has a newer
  // connection, or while all its leases are being recalled.
  uint64_t Touch(uint64_t session, uint64_t connection);
  // Grants a lease. For a file, `covering` is its meta::CoveringDirectory. Returns false if the item is being
  // mutated or a limit is reached.
  bool Grant(uint64_t session, const Item& item, uint8_t parts, InodeId covering = {});
  // Records a lease on a name or a listing that the session's kernel may have cached without a grant, after a
  // rename or under a delegation. Does nothing if the session has never had a lease.
  void Adopt(uint64_t session, const Item& item);
  // Drops a lease without a recall. The caller must notify the client on its connection.
  void Release(uint64_t session, const Item& item);
  void ReleaseAttributes(uint64_t session, const Item& item) { Remove(session, item, kAttributes); }
  // Extends all leases of the session. Returns false, and does nothing, while all are being recalled.
  bool Extend(uint64_t session, SteadyTime until);

  uint8_t HeldParts(uint64_t session, const Item& item) const;
  std::vector<uint64_t> HoldersOf(const Item& item) const;
  bool HasSession(uint64_t session) const { return sessions_.contains(session); }
  uint64_t EpochOf(uint64_t session) const {
    auto it = sessions_.find(session);
    return it == sessions_.end() ? 0 : it->second.epoch;
  }
  std::vector<uint64_t> SessionsWithUnexpiredLeases(SteadyTime now) const;
  size_t size() const { return holders_.size(); }

  // Recalls the leases on `changes` from all sessions except `self` (0 for none). Returns 0 if the mutation
  // may be proposed now. Otherwise returns a recall, which the caller must pass to OnRecallDone; the items
  // cannot be leased until then.
  uint64_t Recall(uint64_t self, const Changes& changes, SteadyTime now);
  // Runs `then` once, when the recall completes or the table is cleared, but never inside this call.
  void OnRecallDone(uint64_t recall, std::function<void()> then) { recalls_[recall].then = std::move(then); }
  // Bracket a proposal. In between, the items in `parts` cannot be leased.
  void BeginMutation(const Parts& parts) { CountMutation(parts, 1); }
  void EndMutation(const Parts& parts) { CountMutation(parts, -1); }

  // Records that neither the client nor its kernel uses the items of recall `number` any more.
  void AcknowledgeRecall(uint64_t session, uint64_t number);
  // For a client that has stopped using its leases.
  void RemoveSession(uint64_t session);
  // For a client that may still use its leases. Tick removes the session when they have expired.
  void FenceSession(uint64_t session);
  // Completes the recalls whose remaining leases have expired. Call it every few milliseconds.
  void Tick(SteadyTime now);
  bool has_recalls() const { return !recalls_.empty() || full_recalls_ > 0; }

 private:
  struct ItemHash {
    size_t operator()(const Item& i) const {
      const uint64_t mixed = (i.inode.value ^ (uint64_t{i.fs.value} << 48) ^ i.name) * 0x9E3779B97F4A7C15U;
      return static_cast<size_t>(mixed ^ (mixed >> 32));
    }
  };
  using ItemSet = absl::flat_hash_set<Item, ItemHash>;
  struct Holder {
    uint64_t session = 0;
    uint8_t parts = 0;
  };
  struct Holders {
    absl::InlinedVector<Holder, 1> list;
    InodeId covering;  // The item is in covered_ under this directory, unless it is 0.
  };
  struct Exceptions {
    size_t recalls = 0;
    absl::flat_hash_set<uint64_t> names;  // Some of the names that the listing does not cover.
  };
  // The pending mutations and recalls of an item.
  struct Mutations {
    int all = 0, of_permissions = 0;
  };
  struct Entry {
    uint64_t epoch = 0, connection = 0;
    SteadyTime until{};
    ItemSet items;
    absl::flat_hash_map<Item, Exceptions, ItemHash> exceptions;  // By listing.
    uint64_t full_recall = 0;  // The number of a pending recall of all its leases, or 0.
    bool fenced = false;
  };
  struct PendingRecall {
    // For each session and recall number that is not acknowledged, when the wait ends at the latest.
    std::map<std::pair<uint64_t, uint64_t>, SteadyTime> blockers;
    Parts parts;
    std::function<void()> then;
  };
  using RecalledBySession = std::map<uint64_t, Recalled>;

  void Add(uint64_t session, Entry* entry, const Item& item, uint8_t parts, InodeId covering);
  uint8_t Remove(uint64_t session, Item item, uint8_t parts);
  void SetCovering(const Item& item, Holders* holders, InodeId covering);
  std::vector<uint64_t> OtherHolders(uint64_t self, const Item& item, uint8_t parts) const;
  void TakeItem(uint64_t self, const Item& item, uint8_t parts, RecalledBySession* recalled);
  void TakeName(uint64_t self, const Item& item, const std::string& name, bool is_new, SteadyTime now,
                RecalledBySession* recalled);
  void CountMutation(const Parts& parts, int delta);
  void InheritBlockers(uint64_t self, SteadyTime now, PendingRecall* waiting) const;
  void RecallAll(Entry* entry, uint64_t session);
  void Evict();
  void ReleaseAll(Entry* entry, uint64_t session);
  void StopWaitingFor(uint64_t session);
  void FinishRecalls();

  const SendRecall send_recall_;
  const Bounds bounds_;
  uint64_t next_epoch_ = 0, next_recall_ = 0;
  std::map<uint64_t, Entry> sessions_;
  size_t lease_count_ = 0;   // The total number of items of all sessions.
  size_t full_recalls_ = 0;  // The number of sessions with a full_recall.
  // A flat map, because freeing one node per item of a session blocked the loop for almost an election
  // timeout.
  absl::flat_hash_map<Item, Holders, ItemHash> holders_;
  absl::flat_hash_map<Item, ItemSet, ItemHash> covered_;  // The leased names and files of each directory.
  absl::flat_hash_map<Item, Mutations, ItemHash> mutating_;
  std::map<uint64_t, PendingRecall> recalls_;
};

}  // namespace curvefs::metaserver
