// The subset of etcd that the MDS uses for its election and its state: ordered keys with revisions,
// conditional transactions, leases and watches. ConnectEtcd returns the real implementation, and MemoryStore
// provides a fake with fault injection. coordinator_test.cc tests both.
//
// Every change to the store has a revision, starting at 1. Each key records the revision that created it and
// the one that last modified it. A key that is deleted and put again gets a new creation revision.
//
// A coordinator belongs to one loop. Call it on that loop. Each callback runs on the loop exactly once, never
// from within the call, and not at all after the coordinator has been destroyed. `timeout` bounds the whole
// call, including retries.
//
// Every call can fail with:
//   kUnavailable: the store could not be reached, and nothing was changed.
//   kTimedOut: the outcome of a write is unknown. It may have been applied, or may be applied later.
//   kInvalid, kTooBig, kAccessDenied: the store rejected the request.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"

namespace curvefs::mds {

using Revision = int64_t;
using LeaseId = StrongId<struct LeaseIdTag, int64_t>;  // 0 means no lease.

struct Entry {
  std::string key, value;
  Revision created = 0, changed = 0;
  LeaseId lease;  // The key is deleted when this lease ends.
};

// The half-open range [begin, end).
struct KeyRange {
  std::string begin, end;

  static KeyRange Prefix(const std::string& prefix);  // `prefix` must contain a byte other than 0xff.
  static KeyRange Key(const std::string& key) { return {key, key + '\0'}; }
  bool Contains(const std::string& key) const { return key >= begin && key < end; }
};

struct Listing {
  std::vector<Entry> entries;  // Sorted by key.
  bool more = false;           // The range has further entries.
  Revision revision = 0;       // The store's revision at the time of the read.
};

// Holds if the key's creation or modification revision equals `revision`. A missing key has revision 0.
struct Condition {
  enum class Of { kCreated, kChanged };
  std::string key;
  Of of = Of::kChanged;
  Revision revision = 0;
};

struct KeyChange {
  std::string key;
  std::optional<std::string> value;  // nullopt deletes the key.
  LeaseId lease;                     // The lease to attach to the key, if any.
};

// Applies all changes if all conditions hold, and none otherwise. The changed keys must be distinct.
struct Transaction {
  std::vector<Condition> conditions;
  std::vector<KeyChange> changes;
};
// etcd's default limits are 128 operations and 1.5 MiB. These leave a margin for the request's overhead.
inline constexpr size_t kMaxTransactionChanges = 100;
inline constexpr size_t kMaxTransactionBytes = 1 << 20;

struct CommitResult {
  bool succeeded = false;  // The conditions held and the changes were applied.
  Revision revision = 0;   // The store's revision afterwards, which is that of all the changes.
};

struct Event {
  bool deleted = false;
  Entry entry;  // For a deletion, only `key` and `changed` are set.
};

// A handle for a watch. Destroying it cancels the watch.
class Watch {
 public:
  virtual ~Watch() = default;
};

class Coordinator {
 public:
  template <typename T>
  using Done = std::function<void(Result<T>)>;

  virtual ~Coordinator() = default;

  // A linearizable read of at most `count` entries (0 for all) at revision `at` (0 for the latest). Returns
  // kStale if that revision has been compacted.
  virtual void List(const KeyRange& range, size_t count, Revision at, Duration timeout,
                    Done<Listing> done) = 0;
  // Reads one key. The result is nullopt if the key does not exist.
  void Get(const std::string& key, Duration timeout, Done<std::optional<Entry>> done);

  // Returns kNotFound, and changes nothing, if the transaction refers to a lease that has ended.
  virtual void Commit(Transaction transaction, Duration timeout, Done<CommitResult> done) = 0;

  // Creates a lease that expires, with its keys, unless it is renewed within `time`. The store rounds `time`
  // up to whole seconds and to its minimum. After an outage of the store, every lease restarts with its full
  // time.
  virtual void Grant(Duration time, Duration timeout, Done<LeaseId> done) = 0;
  // KeepAlive and Revoke return kNotFound if the lease has already ended.
  virtual void KeepAlive(LeaseId lease, Duration timeout, Done<Duration> done) = 0;
  virtual void Revoke(LeaseId lease, Duration timeout, Done<std::monostate> done) = 0;

  // Delivers every change in `range` from revision `from` (at least 1) on, in order and exactly once, even
  // across reconnections. The events of one transaction may be split over several calls. The only error is
  // kStale: the revision has been compacted, the watch has ended, and the caller must list the range again.
  // Destroy the watch before the coordinator. Its own callback may destroy it.
  using Events = std::function<void(Result<std::vector<Event>>)>;
  virtual std::unique_ptr<Watch> StartWatch(const KeyRange& range, Revision from, Events events) = 0;
};

}  // namespace curvefs::mds
