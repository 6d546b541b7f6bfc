// The records of forks. See docs/design/snapshots.md.
//
// A fork is a file system whose records lie over a snapshot of another one, its *base*. It has the partitions
// of the base, in the same copysets. A *hold* in each partition keeps the snapshot from being deleted.
//
// A fork starts with a snapshot of its own, which it holds forever. The first change of an inherited record
// therefore saves a version, and that version is what hides the record once it has been deleted.
#pragma once

#include <absl/container/node_hash_map.h>

#include <map>

#include "meta/model/snapshots.h"

namespace curvefs::meta {

// The snapshot that shows a fork as it was created.
inline constexpr SnapshotId kForkStart{1};

// The kinds of records that a fork inherits, in key order. It counts no references to inherited objects,
// because the base keeps those. Quotas, snapshots and the trash start empty.
inline constexpr KeyKind kInheritedKinds[] = {KeyKind::kChunk, KeyKind::kDentry, KeyKind::kInode,
                                              KeyKind::kLink, KeyKind::kXattr};

// Sets `out` to the same key in the file system `fs`, and returns it. `key` must have a header.
const std::string& MoveToFs(FsId fs, std::string_view key, std::string* out);

// The state of a copyset as operations see it, in which each fork also has the records that it inherits.
//
// A scan shows these only if its range lies within one partition. Wider scans return what is stored. Not
// thread-safe, not even the const methods.
class ForkView final : public kv::View {
 public:
  // `stored` must be an applied state, and must outlive the view.
  explicit ForkView(const kv::View& stored) : stored_(stored) {}

  Status Get(std::string_view key, std::string* value) const override;
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

  // Call it after a marker or a hold has changed, and when the state has been replaced.
  void Reset() { bases_.clear(); }

 private:
  // One partition of a base's snapshot, under the keys of the fork.
  class Base final : public kv::View {
   public:
    Base(const kv::View& state, FsId fs, InodeId root, PartitionId partition, SnapshotMarker marker)
        : fs_(fs), root_(root), snapshot_(state, partition, std::move(marker)) {}
    Status Get(std::string_view key, std::string* value) const override;
    Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;
    const SnapshotMarker& marker() const { return snapshot_.marker(); }

   private:
    const FsId fs_;
    const InodeId root_;  // Of the fork.
    const SnapshotView snapshot_;
  };

  // Returns null unless the key is in a partition that inherits records.
  Result<const Base*> FindBase(std::string_view key) const;
  // Scans keys of one kind that `base` covers. Returns false if `visit` has.
  Result<bool> ScanInherited(const Base& base, std::string from, std::string_view end,
                             const Visitor& visit) const;

  const kv::View& stored_;
  mutable absl::node_hash_map<FsId, std::map<PartitionId, Base>> bases_;  // Empty unless it is a fork.
};

// Returns the MAC of a ForkGrant in metaserver.proto. `secret` is that of the snapshot's markers, and
// `principal` identifies the token.
std::string ForkGrantMac(std::string_view secret, uint64_t principal, InodeId root, const Quota& limits);

}  // namespace curvefs::meta
