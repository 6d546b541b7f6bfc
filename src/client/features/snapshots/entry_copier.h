// EntryCopier copies inodes within one file system by sharing their objects, for clones and rollbacks.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <span>
#include <string>
#include <vector>

#include "client/data/data_cache.h"
#include "client/features/snapshots/snapshot_meta.h"

namespace curvefs::fs {

// A source may be live or in a snapshot. A copy has its owner, mode, times and extended attributes, but
// neither its quota nor its flags. The copy of a directory is empty, and is in the partition of the source,
// where the reference counts of its files are. Sources that are hard links of each other get one copy.
// Thread-safe.
class EntryCopier {
 public:
  static constexpr uint32_t kPageEntries = 1'000;

  // The arguments must outlive this object.
  EntryCopier(client::SnapshotMeta& meta, client::SnapshotClient& client, data::DataCache& data)
      : meta_(meta), client_(client), data_(data) {}

  // Creates the entry `name` in `parent`. Sets `*copy` as soon as it exists, so also if a later step fails.
  Status CopyEntry(const meta::Inode& source, InodeId parent, const std::string& name, InodeId* copy);

  struct Page {
    std::vector<InodeId> copies;  // One for each entry. 0 if the source no longer exists.
    bool changed_times = false;   // The mtime of the parent has changed.
  };
  // Copies at most kPageEntries entries, whose inodes are all live or all in one snapshot. Most of them take
  // one request together.
  Result<Page> CopyPage(std::span<const meta::DirEntry> entries, InodeId parent);

  // Gives an existing inode the owner, mode, times and extended attributes of `source`.
  Status CopyAttributes(const meta::Inode& source, InodeId copy);

  // Copies the imported data of all copies into the data store, because the owner of an imported object can
  // delete it. Call this last. It stops with any error of `check_cancelled`.
  Status CopyForeignData(const std::function<Status()>& check_cancelled);

  // Returns how many of the new entries are further names of an earlier copy.
  uint64_t added_links() const { return added_links_; }

 private:
  Status AddProofs(proto::CloneEntriesRequest* request);
  Status CopyInode(const meta::Inode& source, InodeId parent, const std::string& name, InodeId* copy);
  Result<std::map<std::string, std::string>> ReadXattrs(const meta::Inode& inode);

  client::SnapshotMeta& meta_;
  client::SnapshotClient& client_;
  data::DataCache& data_;
  std::atomic<uint64_t> added_links_{0};
  Mutex links_mu_;  // Held while a file with several names is copied. Acquired before `mu_`.
  std::map<InodeId, InodeId> links_ CURVEFS_GUARDED_BY(links_mu_);
  Mutex mu_;
  std::map<data::ChunkKey, uint64_t> foreign_ CURVEFS_GUARDED_BY(mu_);  // The bytes to copy in each chunk.
};

}  // namespace curvefs::fs
