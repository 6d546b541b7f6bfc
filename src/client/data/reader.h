// Reader serves reads by laying a file's uncommitted data over its committed records, and drives read-ahead.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <vector>

#include "client/data/compactor.h"
#include "client/data/data_part.h"
#include "client/data/read_stream.h"
#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace curvefs::data {

// Thread-safe. The constructor's arguments must outlive it.
class Reader : private DataPart {
 public:
  Reader(const DataPart& shared, Compactor& compactor) : DataPart(shared), compactor_(compactor) {}

  // See DataCache::Read.
  Result<BufferList> Read(InodeId inode, uint64_t offset, size_t n, uint64_t length, ReadStream* stream);
  // Returns the committed data in `range`, with zeros beyond the end of the file.
  Result<BufferList> ReadCommitted(InodeId inode, Range range) {
    return ReadRange({inode, range, /*sequential=*/false, /*committed=*/true});
  }
  // Implements DataCache::SeekData if `data` is true, and otherwise DataCache::SeekHole.
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes, bool data);

 private:
  std::vector<Segment> CollectDirty(InodeId inode, Range range) const;
  struct Request {
    InodeId inode;
    Range range;
    bool sequential = false;  // See ObjectIo::ReadPiece.
    bool committed = false;   // Ignores the write buffer.
  };
  Result<BufferList> ReadRange(const Request& request);
  Result<BufferList> ReadOnce(const Request& request);
  Result<BufferList> WaitForUploads(const Request& request);
  ReadStream::Limits ReadAheadLimits(bool foreign) const;
  bool Prefetch(InodeId inode, Range range, uint64_t length, ReadStream* stream);
  void ReadAhead(InodeId inode, Range range, ReadStream& stream);
  void ReadFilesAhead(InodeId inode, const meta::ChunkRecord& first);

  Compactor& compactor_;

  // The pack that was read last, and the first and last inode that were read from it in order. Races between
  // readers only affect read-ahead.
  struct {
    std::atomic<uint64_t> object{0}, first{0}, last{0};
    std::atomic<int64_t> missing{0};  // Bytes until two thirds of the pack have been read in order.
  } file_scan_;
  AccessPattern access_pattern_;
  std::atomic<uint64_t> streamed_bytes_{0};  // The bytes read through all ReadStreams.

  Mutex mu_;
  // When WaitForUploads last timed out for a file. Only recent entries matter.
  std::map<InodeId, SteadyTime> wait_timed_out_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::data
