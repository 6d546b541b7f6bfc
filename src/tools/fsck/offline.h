// Direct access to the metadata of an unmounted standalone file system, for fsck, gc, dump and load. Loads
// the checkpoint and replays the journal, but starts no background work. Not thread-safe.
#pragma once

#include <memory>
#include <string>

#include "client/assembly/data_stack.h"
#include "client/local_state/fs_dir.h"
#include "common/base/disk.h"
#include "meta/kv/journal.h"
#include "meta/kv/store.h"
#include "meta/model/snapshots.h"

namespace curvefs::tools {

class OfflineStore {
 public:
  struct Options {
    bool write = false;                   // If false, nothing on the disk is modified.
    bool truncate_at_corruption = false;  // See kv::JournalOptions. Without `write`, only the replay stops.
  };
  // `disk` and `dir` must outlive the result.
  static Result<std::unique_ptr<OfflineStore>> Open(Disk& disk, const fs::FsDir& dir, Options options);

  const kv::View& view() const { return *store_; }
  const kv::JournalRecovery& recovery() const { return recovery_; }

  // Appends `batch` to the journal and applies it. It is durable after Sync or Finish.
  Status Commit(const kv::WriteBatch& batch);
  Status Sync() { return journal_->Sync(journal_->last()); }
  // Syncs the journal and writes a checkpoint.
  Status Finish();

 private:
  OfflineStore() = default;

  std::unique_ptr<kv::KVStore> store_;
  std::unique_ptr<kv::Journal> journal_;
  kv::JournalRecovery recovery_;
  meta::VersionKeeper versions_;
};

// Opens the data store of `dir` with its codecs. With `write`, it fails unless `dir` owns the store.
Result<std::unique_ptr<store::ObjectStore>> OpenOfflineObjects(Disk& disk, fs::FsDir& dir, bool write,
                                                               const fs::Secret& secret);

}  // namespace curvefs::tools
