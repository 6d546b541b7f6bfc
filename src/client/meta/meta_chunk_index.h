// MetaChunkIndex implements the data layer's view of the metadata on top of a MetaClient. It allocates object
// ids in runs. Thread-safe.
#pragma once

#include <map>

#include "client/data/chunk_index.h"
#include "client/meta/meta_client.h"
#include "common/base/mutex.h"

namespace curvefs::client {

class MetaChunkIndex final : public data::ChunkIndex {
 public:
  // `meta` must outlive this object.
  explicit MetaChunkIndex(MetaClient& meta) : meta_(meta) {}

  Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) override {
    return meta_.GetChunkRecords(inode, offset, len);
  }
  Result<meta::Inode> GetInode(InodeId inode) override { return meta_.GetInode(inode); }
  bool IsDeferred(InodeId inode) override { return meta_.IsDataDeferred(inode); }
  Result<std::vector<Appended>> Append(std::vector<meta::AppendRequest> files,
                                       const std::function<bool()>& wanted) override;
  Result<std::vector<Status>> Replace(std::vector<meta::ReplaceRequest> chunks) override;
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override {
    return meta_.NextUnderusedPacks(max);
  }
  Result<ObjectId> AllocateObjectIds(InodeId file, uint32_t n) override;
  FsId fs() const override { return meta_.object_fs(); }
  bool commits_durably() const override { return meta_.shared(); }

 private:
  // The object ids of one partition.
  struct Run {
    Mutex mu;  // Held while ids are fetched, so that concurrent callers share one request.
    uint64_t next CURVEFS_GUARDED_BY(mu) = 0, end CURVEFS_GUARDED_BY(mu) = 0;  // The unused ids: [next, end).
    SteadyTime expires CURVEFS_GUARDED_BY(mu){};
  };
  Run& RunOf(InodeId file);
  void DiscardRunIfDenied(InodeId file, const Status& failure);

  MetaClient& meta_;
  Mutex mu_;  // No other mutex is acquired while this one is held.
  std::map<PartitionId, Run> runs_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
