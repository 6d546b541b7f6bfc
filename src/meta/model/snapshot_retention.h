// SnapshotRetention decides which versions the snapshots of directories need. See docs/design/snapshots.md.
//
// The marker of a cut makes a partition save versions of all its records. A snapshot of a directory needs
// only those of the inodes that were below or above that directory at the cut. The others are dropped inode
// by inode. In each cut, an inode therefore either has all its records, or does not exist. An inode that no
// snapshot needs may have the extents of a later compaction, because that changes no inode record.
//
// Call NoteVersion for each version, AddRecord until TakeUnknown returns nothing, Decide once, and then the
// const methods. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <span>
#include <string>
#include <unordered_map>
#include <vector>

#include "meta/model/snapshots.h"

namespace curvefs::meta {

class SnapshotRetention {
 public:
  struct Partition {
    std::vector<SnapshotMarker> markers;  // Oldest first, without the cuts that no snapshot uses.
    SnapshotId last;  // `markers` and `cuts` are complete up to this id. Later versions are retained.
  };
  using Cuts = std::unordered_map<InodeId, std::vector<SnapshotId>>;  // By directory, in ascending order.

  void NoteVersion(const Version& version);
  // Returns the inodes whose records have become necessary since the last call.
  std::vector<InodeId> TakeUnknown() { return std::exchange(unknown_, {}); }
  bool Knows(InodeId inode) const { return histories_.contains(inode); }
  // Takes an inode or link record, or a version of one, and ignores other kinds. If the file system is in
  // use, each live record must have been read before its versions.
  void AddRecord(std::string_view key, std::string_view value);

  // The keys of the unneeded versions of inode records. Apply them in this order, before any other version is
  // dropped.
  struct Forgotten {
    std::vector<std::string> absent;  // These get the value of a record that did not exist.
    std::vector<std::string> dropped;
  };
  Forgotten Decide(FsId fs, std::map<PartitionId, Partition> partitions, Cuts cuts);

  // For a version of any record but an inode. `previous` is as for IsVersionUsed.
  bool IsNeeded(const Version& version, SnapshotId previous) const;
  // Visits the directories whose snapshots read the version, from the inside out, each with the cuts that do.
  // `charged` is true if `visit` has returned true for a directory further inside.
  using HolderVisitor = std::function<bool(InodeId dir, std::span<const SnapshotId> cuts, bool charged)>;
  void ForEachHolder(const Version& version, SnapshotId previous, const HolderVisitor& visit) const;

 private:
  static constexpr SnapshotId kLive{UINT32_MAX};
  // A record in the snapshots after the previous period, up to and including `until`.
  struct Period {
    SnapshotId until = kLive;
    bool exists = false, needed = false;
    InodeId parent{};
  };
  using Periods = std::vector<Period>;  // In order. The last one ends with kLive.
  // In the snapshots (after, until], an inode has a name in `parent`.
  struct Place {
    SnapshotId after, until;
    InodeId parent;
  };
  struct History {
    Periods periods{Period()};
    std::vector<Place> places;
    SnapshotId newest_version;  // Of any record of the inode.
  };

  History& HistoryOf(InodeId inode);
  static void AddPlaces(const Periods& periods, History* history);
  void MarkAncestors();
  void DecideInode(FsId fs, InodeId inode, History* history, Forgotten* forgotten) const;
  void VisitHolders(InodeId inode, SnapshotId after, SnapshotId until, const HolderVisitor& visit) const;
  // Returns the id of the last marker that does not cover the key, or 0.
  SnapshotId LastBefore(std::string_view key) const;
  // These return whether the partition has a marker, or one of the whole file system, in (after, until].
  bool HasMarker(PartitionId partition, SnapshotId after, SnapshotId until) const;
  bool HasWholeMarker(PartitionId partition, SnapshotId after, SnapshotId until) const;

  std::unordered_map<InodeId, History> histories_;
  std::map<std::string, Periods> links_;  // By key.
  std::vector<InodeId> unknown_;
  std::map<PartitionId, Partition> partitions_;
  std::map<PartitionId, std::vector<SnapshotId>> whole_markers_;
  Cuts cuts_, cuts_below_;  // The second has the cuts of the directories below each directory.
};

// Returns the inode whose record has this key, if a snapshot of a directory contains that kind. Otherwise 0.
InodeId SnapshotOwnerOf(std::string_view key);

}  // namespace curvefs::meta
