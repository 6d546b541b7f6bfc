// TrashIndex reconstructs the original paths of the entries in the trash, and moves entries back.
//
// The trash is flat: each entry has the id of its former parent, which may be in the trash itself. The index
// holds all entries in memory. Not thread-safe.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "client/meta_client.h"
#include "vfs/control.h"

namespace curvefs::fs {

class TrashIndex {
 public:
  struct Entry {
    meta::Inode inode;  // Its ctime is the time of the deletion.
    InodeId parent;     // These two are its original place.
    std::string name;
    std::string trash_name;
    std::string path;  // From the root of the mount, such as "/a/b".
  };
  struct Restored {
    uint64_t entries = 0;
    uint64_t older = 0;      // Not restored, because they were deleted at another time or replaced.
    uint64_t conflicts = 0;  // Not restored, because the name is in use.
    uint64_t denied = 0;     // Not restored, because the user may not write to the directory.
  };

  // With `user`, the index has only the entries that the user could reach, and that the user owns or whose
  // former parent the user owns.
  // `meta` must outlive the index.
  TrashIndex(client::MetaClient& meta, std::optional<vfs::ControlUser> user) : meta_(meta), user_(user) {}
  Status Load();

  // Returns the entries that were at or below `path`, ordered by path.
  std::vector<const Entry*> Below(std::string_view path) const;

  // Restores the most recent deletion at or below `path`, and any deleted ancestors. A deletion is a series
  // of entries with no pause of a minute. With `all`, it restores earlier deletions too. Calls `changed` for
  // each entry. Returns kNotFound if the trash has nothing from there.
  Result<Restored> Restore(std::string_view path, bool all,
                           const std::function<Status(InodeId dir, std::string_view name)>& changed);

 private:
  struct Directory {
    meta::Inode inode;
    std::string path;
    bool searchable = true;  // The user may search it and all its ancestors.
  };
  // Returns null if the directory is gone or outside the mount.
  Result<const Directory*> FindDirectory(InodeId id, int depth);
  Result<std::string> NameOfLiveDirectory(const meta::Inode& dir);
  // `wanted` is a mask of W_OK and X_OK.
  Result<bool> MayAccess(const meta::Inode& dir, uint32_t wanted) const;

  client::MetaClient& meta_;
  const std::optional<vfs::ControlUser> user_;
  std::map<InodeId, Entry> entries_;
  std::set<InodeId> hidden_;  // In the trash, but not in `entries_`.
  std::map<InodeId, std::optional<Directory>> directories_;
  std::map<InodeId, std::map<InodeId, std::string>> subdirectory_names_;  // By parent.
};

}  // namespace curvefs::fs
