// DirectoryCache maps paths to the directories that they lead to, so that a call usually looks up only the
// last component of its path. An entry also records that the client's user may search all directories on the
// path.
//
// It follows the rules of the kernel's caches (client::MetaClient): an entry expires with the leases
// that it was derived from, and is invalidated before a recall is acknowledged. Invalidation is coarse: any
// change, in any client of the process, drops all entries. They are cheap to rebuild from the metadata cache.
//
// Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <atomic>
#include <optional>
#include <string>
#include <string_view>

#include "client/meta/meta_client.h"
#include "common/base/mutex.h"

namespace curvefs::library {

class DirectoryCache {
 public:
  // `meta` must outlive this object.
  explicit DirectoryCache(client::MetaClient& meta);

  // Tracks for how long the result of one path walk stays valid. Create it before the first lookup.
  struct Walk {
    uint64_t generation = generation_;
    SteadyTime started = Clock::System().Steady();
    Duration ttl = std::chrono::milliseconds(500);
  };
  // Record that the walk has checked the permissions of `dir`, or has followed one of its names.
  void NoteSearch(Walk* walk, const meta::Inode& dir);
  void NoteLookup(Walk* walk, InodeId dir, std::string_view name, InodeId child);
  void Insert(const Walk& walk, std::string_view path, const meta::Inode& dir);

  // The times, the length and the link count of the result may be stale.
  std::optional<meta::Inode> Find(std::string_view path);

  // Call after each of the client's own namespace and attribute operations, even after a failed one.
  static void Invalidate() { ++generation_; }

 private:
  struct Entry {
    meta::Inode dir;
    uint64_t generation = 0;
    SteadyTime expires;
  };
  // The live part of a standalone file system has no leases, because no other client can change it.
  bool NeedsLease(InodeId inode) const { return meta_.shared() || IsSnapshotInode(inode); }

  static inline std::atomic<uint64_t> generation_{0};
  client::MetaClient& meta_;
  Mutex mu_;  // A leaf lock.
  absl::flat_hash_map<std::string, Entry> entries_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::library
