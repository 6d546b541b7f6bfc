// ChunkIndex is the data layer's view of the metadata. client::MetaChunkIndex implements it, and tests use a
// fake.
//
// A file is divided into chunks of a fixed size. Each chunk has a list of records, and each record maps a
// byte range to a part of an object, to inline data or to zeros. Where records overlap, the one with the
// highest sequence number wins. Bytes below the file's length that no record covers are zero. No record
// crosses a chunk boundary.
//
// Implementations are thread-safe. All methods may block unless stated otherwise.
#pragma once

#include <cstdint>
#include <functional>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/records.h"

namespace curvefs::data {

class ChunkIndex {
 public:
  virtual ~ChunkIndex() = default;

  // Returns the records that overlap [offset, offset + len), ordered by sequence number within each chunk.
  // Returns kNotFound if the inode has been deleted.
  virtual Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) = 0;

  // Returns the committed inode. Only the flush of a file with PageOrigins needs it.
  virtual Result<meta::Inode> GetInode(InodeId) { return Fail(Code::kNotSupported); }

  using Appended = Result<meta::AppendReply>;
  // Adds records to several distinct files. The records become the newest of their chunks, in the given
  // order; their `sequence` is ignored. Older records that they cover completely are removed. Each file's
  // length is raised to at least the end of its last record. The files may share new objects.
  //
  // The result has one entry per file, with the errors of meta::AppendChunks, or kAccessDenied if the file
  // has left the directory of the token. An error of the whole call means that nothing changed, unless
  // MayHaveHappened() is true for it. The call fails with kFenced if `wanted` returns false before the
  // mutation is ordered. That function must not block.
  virtual Result<std::vector<Appended>> Append(std::vector<meta::AppendRequest> files,
                                               const std::function<bool()>& wanted) = 0;
  // Returns whether the commit of the file's dirty data is deferred under a delegation. Such a file never
  // shares a pack with one that is not: their common commit would have to wait until the delegation is
  // returned, which in turn waits for the data. Called under the file's flush lock.
  virtual bool IsDeferred(InodeId) { return false; }

  // Commits a compaction of several distinct chunks. In each, replaces the records `before`, which the caller
  // read earlier, by `after`, which hold the same data (see meta/model/replacement.h). The new records may
  // share objects.
  //
  // The result has one entry per chunk. kNotFound and kBusy mean that the chunk was not changed. An error of
  // the whole call means that nothing changed, unless MayHaveHappened() is true for it.
  virtual Result<std::vector<Status>> Replace(std::vector<meta::ReplaceRequest> chunks) = 0;

  // Returns up to `max` packs of which less than half is still in use. A pack is returned again when more of
  // it becomes unused, and also periodically.
  virtual std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) = 0;

  // Allocates `n` consecutive object ids and returns the first. An id is never reused, even after a crash.
  virtual Result<ObjectId> AllocateObjectIds(InodeId file, uint32_t n) = 0;

  virtual FsId fs() const = 0;

  // Returns true if Append and Replace are durable when they return. The data layer then syncs each object
  // before it commits a record that refers to it. Otherwise the code that syncs the metadata must sync the
  // objects first.
  virtual bool commits_durably() const { return false; }
};

}  // namespace curvefs::data
