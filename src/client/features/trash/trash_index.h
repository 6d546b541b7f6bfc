// TrashIndex has the entries of the trash that were at or below one path, and restores or drops them.
//
// The trash is flat: each entry has the id of its former parent, which may be in the trash itself. The index
// reads the whole trash twice, and holds its entries and all deleted directories in memory. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "client/meta/meta_client.h"
#include "client/vfs/control.h"

namespace curvefs::fs {

class TrashIndex {
 public:
  struct Entry : meta::TrashEntry {
    std::string path;      // From the root of the mount, such as "/a/b".
    bool visible = false;  // The user may list, restore and drop it.
  };
  struct Restored {
    uint64_t entries = 0;
    uint64_t older = 0;      // Not restored, because they belong to other deletions.
    uint64_t conflicts = 0;  // Not restored, because the name is in use.
    uint64_t denied = 0;     // Not restored, because the user may not write to the directory.
    uint64_t missing = 0;    // Were part of the removal, but have left the trash or are not visible.
    // The other deletions that came directly before, with no long pause, and the time of the first one.
    uint64_t nearby = 0;
    Timestamp nearby_since;
  };
  // Is called for each modified directory entry, and with an empty name for each modified inode.
  using Changed = std::function<Status(InodeId, std::string_view name)>;

  // `path` starts at the root of the mount, which is "". With `user`, the index has only the entries that the
  // user could reach, and that the user owns, has deleted, or whose former parent the user owns. `meta` must
  // outlive the index.
  TrashIndex(client::MetaClient& meta, std::optional<vfs::ControlUser> user, std::string path)
      : meta_(meta), user_(std::move(user)), path_(std::move(path)) {}
  // Call it first. Returns kInterrupted once `cancelled` returns true.
  Status Load(const std::function<bool()>& cancelled);

  const std::vector<Entry>& entries() const { return entries_; }  // The oldest first.

  // Restores the most recent removal (docs/design/metadata.md), or everything that was deleted at or after
  // `since`, and any deleted ancestors. Returns kNotFound if there is no such entry.
  Result<Restored> Restore(std::optional<Timestamp> since, const Changed& changed);
  // Returns the entries that the user may delete permanently, the oldest first.
  std::vector<meta::TombstoneId> Droppable() const;

 private:
  struct Directory {
    meta::Inode inode;
    std::string path;
    bool searchable = true;  // The user may search it and all its ancestors.
  };
  Status Locate(Entry* entry);
  // Returns null if the directory is gone or outside the mount.
  Result<const Directory*> FindDirectory(InodeId id, int depth);
  Result<std::string> NameOfLiveDirectory(const meta::Inode& dir);
  // `wanted` is a mask of W_OK and X_OK.
  Result<bool> MayAccess(const meta::Inode& dir, uint32_t wanted) const;
  Result<std::vector<const Entry*>> LastRemoval() const;
  bool PrecedesRestoredRemoval(const Entry& entry) const;
  uint64_t CountMissing(const std::vector<const Entry*>& chosen) const;
  Status Undelete(std::vector<const Entry*> chosen, const Changed& changed, Restored* restored);

  client::MetaClient& meta_;
  const std::optional<vfs::ControlUser> user_;
  const std::string path_;
  std::vector<Entry> entries_;
  std::vector<meta::TombstoneId> pathless_;  // A former ancestor is gone. Only for root, at the root.
  std::map<InodeId, Entry> deleted_directories_;
  std::set<InodeId> needed_;  // The deleted ancestors of entries that are not visible.
  std::map<InodeId, std::optional<Directory>> directories_;
  std::map<InodeId, std::map<InodeId, std::string>> subdirectory_names_;  // By parent.
};

}  // namespace curvefs::fs
