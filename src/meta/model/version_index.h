// VersionIndex finds the records that have changed between two snapshots, without a scan of all versions.
//
// It lists the keys of the versions by snapshot id. It exists only in memory, is limited in size, and starts
// empty after a restart. For the ids that it does not cover, it scans the versions instead. Every replica
// builds the same list for an id that it covers, so a cursor stays valid when the leader changes.
//
// Not thread-safe, except that const methods may run concurrently.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "common/base/ids.h"
#include "meta/kv/view.h"

namespace curvefs::meta {

// The snapshot ids [from, to).
struct SnapshotRange {
  SnapshotId from, to{UINT32_MAX};
  bool Contains(SnapshotId id) const { return from <= id && id < to; }
};

class VersionIndex {
 public:
  explicit VersionIndex(size_t max_bytes = 16 << 20) : max_bytes_(max_bytes) {}

  // The partition of `key` has a new marker `id`, and no versions with that id or a higher one. Its oldest
  // marker is `oldest`.
  void NoteMarker(std::string_view key, SnapshotId id, SnapshotId oldest);
  void NoteVersion(std::string_view key, SnapshotId id);
  void NoteCatalogChange(FsId fs) { ++saved_[fs].count; }  // For the catalog of a directory.
  // Stops covering the partition of `key`, whose versions are being written by a restore or a repair.
  void Forget(std::string_view key);
  void Clear() { *this = VersionIndex(max_bytes_); }

  // The versions that each file system has saved since the start, except those of its super block.
  struct Saved {
    uint64_t count = 0;  // Includes the calls of NoteCatalogChange.
    SnapshotId newest;
  };
  const std::map<FsId, Saved>& saved() const { return saved_; }

  // Visits a bounded number of the keys that have a version in `range`. A key may be visited repeatedly, and
  // also after its version has been removed. Returns the cursor for the next call, or nullopt after the last
  // key. The first cursor is empty.
  Result<std::optional<std::string>> VisitKeys(const kv::View& state, FsId fs, PartitionId partition,
                                               SnapshotRange range, std::string_view cursor,
                                               const std::function<void(std::string_view key)>& visit) const;

 private:
  struct Partition {
    SnapshotId covered_from;
    // The keys from their kind on, each preceded by its length in two bytes.
    std::map<SnapshotId, std::string> keys;
    size_t bytes = 0;
  };
  void DropBelow(Partition& partition, SnapshotId id);

  size_t max_bytes_, bytes_ = 0;
  std::map<uint64_t, Partition> partitions_;  // By the bytes that precede the kind in a key.
  std::map<FsId, Saved> saved_;
};

}  // namespace curvefs::meta
