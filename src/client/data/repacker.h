// Repacker moves committed records of many files into new packs. It frees underused packs, and the Compactor
// uses it for the staged data of small files.
#pragma once

#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "client/data/data_part.h"
#include "common/base/buffer.h"

namespace curvefs::data {

// An inode and the index of one of its chunks.
using ChunkKey = std::pair<InodeId, uint32_t>;

// Thread-safe. The constructor's reference arguments must outlive it.
class Repacker : private DataPart {
 public:
  // The records that will move to one new pack, and their data.
  struct Batch {
    std::vector<meta::ReplaceRequest> chunks;  // The records in `after` do not name an object yet.
    BufferList bytes;
    uint64_t size = 0;
    size_t records = 0;
  };

  // Repack returns early once `stopping` returns true.
  Repacker(const DataPart& shared, std::function<bool()> stopping)
      : DataPart(shared), stopping_(std::move(stopping)) {}

  // Moves the live data of underused packs to new packs. Returns the first error.
  Status Repack();

  // Reads those `records` of one chunk for which `select` is true into the empty `batch`, as far as they fit
  // into one pack.
  Status Collect(InodeId inode, std::vector<meta::ChunkRecord> records,
                 const std::function<bool(const meta::ChunkRecord&)>& select, Batch* batch);
  // Appends `more` to `batch`. If they cannot share a pack, first stores `batch`.
  Status Add(Batch more, Batch* batch, std::vector<ChunkKey>* left = nullptr);
  // Stores the pack and replaces the old records. Skips files whose flush_mu is held. Appends the chunks that
  // were not replaced to `left`, unless their files have been deleted.
  Status Store(Batch batch, std::vector<ChunkKey>* left = nullptr);

 private:
  Status ReplaceRecords(std::vector<meta::ReplaceRequest> moved, const meta::ChunkRecord& stored,
                        std::vector<ChunkKey>* unchanged);

  const std::function<bool()> stopping_;
};

}  // namespace curvefs::data
