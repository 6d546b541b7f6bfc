// RecordCache: a client's partial copy of a partition's records, plus its own unsent modifications. The
// holder of a write lease evaluates operations over it. See ADR 0017.
//
// Reading a key that is not cached fails with kUnavailable. The caller must then discard the result, fetch
// the ranges from TakeMissing and try again:
//
//   for (;;) {
//     Txn txn(state, context, now);
//     auto result = Create(txn, request);
//     if (!state.missing()) break;
//     for (const auto& range : state.TakeMissing()) state.Learn(range, Fetch(range));
//   }
//   if (result) state.Change(txn.ToBatch().value());
//
// Until Clear, a local modification takes precedence over fetched records, however late they arrive. Not
// thread-safe.
#pragma once

#include <absl/container/btree_map.h>

#include <cstddef>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "kv/view.h"
#include "kv/write_batch.h"

namespace curvefs::meta {

class RecordCache final : public kv::View {
 public:
  // The keys [begin, end).
  struct Range {
    std::string begin, end;
    friend bool operator==(const Range&, const Range&) = default;
  };
  using Pairs = std::vector<std::pair<std::string, std::string>>;

  Status Get(std::string_view key, std::string* value) const override;
  // `end` must not be empty. On a miss, the pairs before the first gap have already been visited.
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

  bool missing() const { return !missing_.empty(); }
  // Returns and clears the ranges that reads have missed, widened to what is likely to be read next.
  std::vector<Range> TakeMissing();

  // Caches a range. `pairs` must be everything that the leader has in it.
  void Learn(const Range& range, const Pairs& pairs);
  // Caches a single pair from the leader.
  void Learn(std::string_view key, std::string_view value) { Put(key, value); }
  // Records that no inode or object exists at or above these counters, so that their keys never miss.
  void LearnUnused(FsId fs, PartitionId partition, uint64_t next_inode, uint64_t next_object_id);

  // Applies modifications that this client has not yet sent to the leader. Reads see them immediately, and
  // TakeChanges returns them for sending.
  void Change(const kv::WriteBatch& batch);
  // Returns the current state of each key that was modified since the last call.
  kv::WriteBatch TakeChanges();
  bool changed() const { return !changed_.empty(); }
  // changed_bytes() estimates the size of that batch. It adds this much per key, so it bounds their number
  // too.
  static constexpr size_t kBytesPerChangedKey = 64;
  size_t changed_bytes() const { return changed_bytes_; }
  size_t size() const { return records_.size(); }

  // Drops all records, including unsent modifications.
  void Clear();

 private:
  struct Record {
    std::string value;
    bool exists = false;   // False: the key is known not to exist.
    bool changed = false;  // The key is in changed_.
  };
  // Does not overwrite an existing record, which is at least as new.
  void Put(std::string_view key, std::string_view value);
  // Returns the end of the fully cached range that contains `begin`, or `begin` if there is none.
  std::string_view CachedUntil(std::string_view begin) const;
  Range RangeToFetch(std::string_view key) const;

  absl::btree_map<std::string, Record, std::less<>> records_;
  // The fully cached ranges, from begin to end. They neither overlap nor touch.
  std::map<std::string, std::string, std::less<>> known_;
  std::vector<std::string> changed_;
  size_t changed_bytes_ = 0;
  mutable std::vector<Range> missing_;
};

}  // namespace curvefs::meta
