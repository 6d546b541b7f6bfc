// WriteCache accepts writes within the memory budget, and flushes them on request or
// from its background threads. It holds data in memory; the write-back cache on disk is DiskCacheStore.
#pragma once

#include <cstdint>
#include <functional>
#include <vector>

#include "client/data/budget.h"
#include "client/data/chunk_index.h"
#include "client/data/compactor.h"
#include "client/data/data_counters.h"
#include "client/data/data_options.h"
#include "client/data/file_flusher.h"
#include "client/data/file_table.h"
#include "client/data/flush_queue.h"
#include "client/data/object_io.h"
#include "client/data/packer.h"
#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/scheduler.h"

namespace curvefs::data {

// Thread-safe. The constructor's arguments must outlive it. Methods without a comment are described in
// data_cache.h.
class WriteCache {
 public:
  WriteCache(const DataOptions& options, ChunkIndex& index, FileTable& files, ObjectIo& io, Budget& budget,
             Compactor& compactor, DataCounters& counters);
  // Waits for the background flushes in progress, but starts no others.
  ~WriteCache();

  Status Write(InodeId inode, uint64_t offset, BufferSlice data, const WriteOptions& write);
  // Wakes the flush threads and waits until `n` more bytes fit. Fails like Budget::Wait.
  Status WaitForMemory(uint64_t n, bool overdraw = false, SteadyTime until = SteadyTime::max());
  Status MutateRange(InodeId inode, uint64_t offset, uint64_t len, const std::function<Status()>& commit);
  void Forget(InodeId inode);

  Status Flush(InodeId inode, FlushMode mode);
  Status FlushAll();
  Status FlushForShutdown();
  std::vector<InodeId> FlushFiles(std::span<const InodeId> inodes, bool urgent);
  bool RunBetweenFlushes(InodeId inode, const std::function<bool()>& f);

 private:
  Status CheckSpace(uint64_t more);
  Status WritePieces(InodeId inode, uint64_t offset, const BufferSlice& data, const WriteOptions& write);
  Status WritePiece(InodeId inode, uint64_t offset, const BufferSlice& data, const WriteOptions& write);
  void ScheduleNow(const FilePtr& file);
  void FlushInBackground(const FilePtr& file, FlushMode mode);
  void FlushGroup(const std::vector<FilePtr>& group);
  void RunFlushThread();

  const DataOptions& options_;
  FileTable& files_;
  ObjectIo& io_;
  Budget& budget_;
  Compactor& compactor_;
  DataCounters& counters_;
  Clock& clock_ = Clock::System();
  FlushQueue queue_;
  FileFlusher flusher_;
  Packer packer_;
  std::vector<Thread> threads_;
};

}  // namespace curvefs::data
