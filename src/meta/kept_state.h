// KeptState: the records of a partition as far as a client knows them, with what it has changed since.
// Whoever has the write lease of a file system evaluates operations over it (docs/adr/0017-write-leases.md).
//
// What an operation looks for and is not known here fails by kUnavailable; its outcome is worthless then, and
// TakeMissing says what to ask the leader for:
//
//   for (;;) {
//     Txn txn(state, context, now);
//     auto result = Create(txn, request);
//     if (!state.missing()) break;
//     for (const auto& range : state.TakeMissing()) state.Learn(range, Fetch(range));
//   }
//   if (result) state.Change(txn.ToBatch().value());
//
// What was changed here is newer than anything that is learned, however late that comes, until Clear.
// Pure. Not thread-safe.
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

class KeptState final : public kv::View {
 public:
  // Keys, [begin, end).
  struct Range {
    std::string begin, end;
    friend bool operator==(const Range&, const Range&) = default;
  };
  using Pairs = std::vector<std::pair<std::string, std::string>>;

  Status Get(std::string_view key, std::string* value) const override;
  // `end` is not empty. What comes before the first gap has been visited when it fails.
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

  bool missing() const { return !missing_.empty(); }
  // What was looked for in vain since the last call, with what is likely to be looked for next.
  std::vector<Range> TakeMissing();

  // These are all the pairs that the leader has there.
  void Learn(const Range& range, const Pairs& pairs);
  // The leader has this pair.
  void Learn(std::string_view key, std::string_view value) { Put(key, value); }
  // There are no inodes from that counter on, and no objects from that chunk id on, and so nothing of theirs.
  void LearnUnused(FsId fs, PartitionId partition, uint64_t next_inode, uint64_t next_chunk);

  void Change(const kv::WriteBatch& batch);
  // What has changed since the last call, each key once, as it is now.
  kv::WriteBatch TakeChanges();
  bool changed() const { return !changed_.empty(); }
  // About, each record as kLeast at least: it bounds their number as well.
  static constexpr size_t kLeast = 64;
  size_t changed_bytes() const { return changed_bytes_; }
  size_t size() const { return records_.size(); }

  // Nothing is known any more, nothing has changed.
  void Clear();

 private:
  struct Record {
    std::string value;
    bool there = false;    // false: there is no such key
    bool changed = false;  // it is in changed_
  };
  // Not if there is something already: that is newer.
  void Put(std::string_view key, std::string_view value);
  // To where all is known from `begin` on; `begin` itself: nothing is.
  std::string_view KnownTo(std::string_view begin) const;
  Range Around(std::string_view key) const;

  absl::btree_map<std::string, Record, std::less<>> records_;
  std::map<std::string, std::string, std::less<>>
      known_;  // ranges that are known as a whole: disjoint, apart
  std::vector<std::string> changed_;
  size_t changed_bytes_ = 0;
  mutable std::vector<Range> missing_;
};

}  // namespace curvefs::meta
