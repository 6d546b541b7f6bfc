// TrashView presents the tombstones as the read-only directory /.trash. It has a directory YYYY-MM-DD-HH for
// each hour (UTC) with deletions, whose entries are called <nanoseconds into the hour>-<inode>-<name>.
//
// The caches above assume that a presented file never changes, but a deleted file can still be open or have
// other names. Each version of it therefore gets an id of its own, and outdated ids give kStale. Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include "client/meta/meta_client.h"
#include "common/base/mutex.h"

namespace curvefs::client {

// An old copy of a file must not give privileges, because its owner can no longer fix or remove it.
inline constexpr std::string_view kCapabilityXattr = "security.capability";
void DropPrivileges(meta::Inode* inode);  // Clears the set-id bits of a file and the number of a device.
std::string WithoutCapability(std::string xattr_names);  // Each name ends with a NUL.

inline constexpr std::string_view kTrashName = ".trash";  // In the root of the file system.

class TrashView {
 public:
  explicit TrashView(MetaClient& live) : live_(live) {}  // `live` must outlive this object.

  // The inode of each call must satisfy IsTrashInode.
  Result<meta::Inode> Read(const meta::GetInodeOp& op);
  Result<meta::Inode> Read(const meta::LookupOp& op);
  Result<std::vector<meta::DirEntry>> Read(const meta::ReadDirOp& op);
  Result<std::string> Read(meta::GetXattrOp op);
  Result<std::string> Read(meta::ListXattrsOp op);
  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(InodeId id, uint64_t offset, uint64_t len);

 private:
  struct Source {
    meta::TombstoneId id;
    uint64_t version = 0;
    friend bool operator==(const Source&, const Source&) = default;
  };
  meta::Inode Present(const meta::TrashEntry& entry);
  Result<meta::TrashEntry> FindEntry(const meta::TombstoneId& id);
  Result<meta::TrashEntry> EntryOf(InodeId presented);
  Result<std::vector<meta::DirEntry>> ListHours(int64_t first, uint32_t max, bool current);

  MetaClient& live_;
  Mutex mu_;  // No other lock is acquired while this one is held.
  absl::flat_hash_map<InodeId, Source> sources_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
