// DirtyFile is the write buffer of one file: its uncommitted data, the attributes that are committed with
// that data, and the conditions and results of its commits. A flush takes everything that it needs from here
// and leaves its result here, so the data layer never calls its user.
//
// Lock order of the data layer:
//   1. DirtyFile::flush_mu, the only lock that is held during I/O
//   2. the mutex of a FileTable shard
//   3. DirtyFile::mu
//   4. the mutex of any other class
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>

#include "client/data/budget.h"
#include "client/data/chunk_index.h"
#include "client/data/dirty_map.h"
#include "client/data/flush_lock.h"
#include "client/data/page_origins.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/model/ops/attributes.h"

namespace curvefs::data {

// What a file has that is not committed yet.
struct Uncommitted {
  uint64_t end = 0;                  // The end of the last byte that is dirty or being flushed, or 0.
  uint64_t bytes = 0;                // The number of those bytes. Bytes that are both count twice.
  std::optional<Timestamp> written;  // The time of the last write that had one.
  std::optional<meta::SetAttrOp>
      attributes;            // They are applied after `written`. See docs/design/coherence.md.
  uint64_t discards = 0;     // The number of calls to DirtyFile::Discard.
  uint64_t visible_end = 0;  // Like `end`, but limited by DirtyFile::HideFrom.
};

// Each version of the file in (from, to] resulted from a commit of this buffer.
struct VersionRun {
  uint64_t from = 0, to = 0;
};

// The description of a write. All fields are optional.
struct WriteOptions {
  // The kernel has already accepted the data from an application. It cannot interrupt its writeback, and
  // drops the pages if that fails. The write therefore waits for memory for about a second only, and then
  // exceeds the limit of the write cache by up to DataOptions::overdraft_bytes.
  bool from_page_cache = false;
  bool direct = false;               // The kernel has not put the data into its page cache.
  std::optional<Timestamp> time;     // Becomes the file's mtime, in the same mutation as the data.
  std::optional<uint64_t> discards;  // The write fails with kIo if Uncommitted::discards differs.
  uint64_t version = 0;              // The newest Inode::version that the writer knows.
  Timestamp previous_mtime;          // The mtime of the existing data, from which the new one must differ.
};

// The methods are thread-safe and never block, except AwaitCommit. The fields are for the data layer.
struct DirtyFile {
  DirtyFile(InodeId i, Budget& budget) : inode(i), dirty(budget), flushing(budget), discarding(budget) {}

  Uncommitted GetUncommitted() const;
  // Drops all data and attributes. A flush in progress commits nothing more, and reads no longer see its
  // data.
  void Discard();
  // If the metadata has refused the data permanently, the flush has called Discard. This returns the error
  // until ClearRefusal: kNotFound, kNotPermitted, kAccessDenied, kStale after RequireUnchanged, or kBusy for
  // a mapped page that cannot be merged.
  Code refusal() const { return refusal_; }
  void ClearRefusal() { refusal_ = Code::kOk; }

  // Replaces the attributes of the next commit. Returns false, and does nothing, if no data awaits a flush.
  bool SetAttributes(const meta::SetAttrOp& set);
  // Drops the attributes if they still equal `set`, because the caller has committed them.
  void ClearAttributes(const meta::SetAttrOp& set);
  // Drops the time of the last write, because a later mutation supersedes it.
  void ClearWriteTime();

  // Until the buffer is empty, makes its commits conditional on no other client having modified the file
  // since the oldest write in it.
  void RequireUnchanged();
  // Refuses the data now if that condition is in force and the file has reached `version` without a commit
  // of this buffer.
  void CheckUnchanged(uint64_t version);
  // These bracket a truncation by this client, which does not violate that condition. `version` is the one
  // that it has produced, or 0 if it has failed. The caller holds flush_mu.
  void BeginTruncation();
  void EndTruncation(uint64_t version);
  // These bracket a write that is flushed at once. With `length`, commits fail with kBusy if another client
  // has changed the file's length. Unless the write is `acknowledged`, they obey quotas strictly.
  void BeginSynchronousWrite(std::optional<uint64_t> length, bool acknowledged);
  // Drops the data in `failed`, which may be empty. The caller holds flush_mu from the one call to the other.
  void EndSynchronousWrite(Range failed);
  // Hides the uncommitted data from `offset` on, until ShowAll. It is for an append whose position is not
  // final.
  void HideFrom(uint64_t offset);
  void ShowAll() { HideFrom(UINT64_MAX); }

  // From now on, flushes merge the pages of mappings, which `origins` tracks. Null ends that. Does nothing
  // while the buffer has mapped pages of the earlier `origins`.
  void SetOrigins(std::shared_ptr<PageOrigins> origins);
  std::shared_ptr<PageOrigins> origins() const;
  // Records a change of the data that this mount has made without the buffer. The caller holds flush_mu.
  void NoteOwnVersion(uint64_t version);

  VersionRun GetOwnVersions() const;
  // Returns whether this Inode::version can follow a commit of the buffer and a change by another mount.
  bool IsOvertaken(uint64_t version) const;
  // Waits until no commit is in flight, or until `deadline`.
  void AwaitCommit(SteadyTime deadline);

  // ---- For the data layer

  // Adds a write whose cost the caller has acquired from the budget.
  void Insert(uint64_t offset, const BufferSlice& data, const WriteOptions& options) CURVEFS_REQUIRES(mu);
  // Completes `request` with the attributes and the conditions. EndCommit must follow. Returns false instead
  // if the data that is being flushed has been discarded.
  bool BeginCommit(meta::AppendRequest* request);
  // `sent` is that request, and `committed` is null if it has failed.
  void EndCommit(const meta::AppendRequest& sent, const meta::AppendReply* committed);
  void Refuse(Code why) CURVEFS_REQUIRES(mu);
  bool empty() const CURVEFS_REQUIRES(mu) { return dirty.empty() && (flushing.empty() || withdrawn); }
  PageOrigins* locked_origins() const CURVEFS_REQUIRES(mu) { return origins_.get(); }  // Null unless tracked.
  // Returns `flushing`, which the holder of flush_mu may read without `mu`.
  const DirtyMap& being_stored() const CURVEFS_REQUIRES(flush_mu) CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
    return flushing;
  }

  const InodeId inode;
  // Held by a flush, by MutateRange, and by a compaction while it commits.
  FlushLock flush_mu CURVEFS_ACQUIRED_BEFORE(mu);

  mutable Mutex mu;  // Changing `flushing` requires flush_mu as well.
  DirtyMap dirty CURVEFS_GUARDED_BY(mu);
  DirtyMap flushing CURVEFS_GUARDED_BY(mu);  // Being stored. Reads use it until its records are committed.
  // Removed by a MutateRange that has not committed yet. Reads use it, but it does not count for the length.
  DirtyMap discarding CURVEFS_GUARDED_BY(mu);
  uint64_t hidden_from CURVEFS_GUARDED_BY(mu) = UINT64_MAX;
  uint64_t written_end CURVEFS_GUARDED_BY(mu) = 0;  // The end of the data that is not from the page cache.
  std::atomic<bool> withdrawn{false};               // `flushing` has been discarded. Changed under `mu`.
  uint64_t discards CURVEFS_GUARDED_BY(mu) = 0;     // See Uncommitted.
  SteadyTime oldest CURVEFS_GUARDED_BY(mu);         // When the oldest data in `dirty` was written.
  std::atomic<uint64_t> dirty_bytes{0};             // An estimate of dirty.bytes() that needs no lock.
  bool forgotten CURVEFS_GUARDED_BY(mu) = false;    // The file has been deleted.
  std::atomic<uint32_t> failures{0};                // Consecutive failed flushes.
  // When a background flush gives way to a MutateRange that waits to discard some of its data.
  std::atomic<SteadyTime> cancel_flush_at{SteadyTime::max()};
  // kNoSpace or kQuotaExceeded if the last flush failed that way. Further writes are then rejected, so that
  // one file cannot fill the cache.
  std::atomic<Code> space_error{Code::kOk};

  // These fields belong to the FlushQueue, whose mutex guards them.
  bool scheduled = false;  // The file is queued for the time `due`.
  SteadyTime due;
  bool urgent = false;   // The file is queued because it has a full block.
  bool claimed = false;  // A flush thread is working on the file.

 private:
  void DiscardLocked() CURVEFS_REQUIRES(mu);

  std::optional<Timestamp> written_ CURVEFS_GUARDED_BY(mu);
  Timestamp last_written_ CURVEFS_GUARDED_BY(mu);  // Like `written_`, but a commit does not clear it.
  std::unique_ptr<meta::SetAttrOp> attributes_ CURVEFS_GUARDED_BY(mu);
  uint64_t base_version_ CURVEFS_GUARDED_BY(mu) = 0;  // The version to which the data applies.
  std::optional<uint64_t> expected_length_ CURVEFS_GUARDED_BY(mu);
  VersionRun own_versions_ CURVEFS_GUARDED_BY(mu);
  std::shared_ptr<PageOrigins> origins_ CURVEFS_GUARDED_BY(mu);
  std::atomic<Code> refusal_{Code::kOk};
  bool requires_unchanged_ CURVEFS_GUARDED_BY(mu) = false;
  bool acknowledged_ CURVEFS_GUARDED_BY(mu) = true;
  bool committing_ CURVEFS_GUARDED_BY(mu) = false;
  bool truncating_ CURVEFS_GUARDED_BY(mu) = false;
  CondVar commit_ended_;
};
using FilePtr = std::shared_ptr<DirtyFile>;

}  // namespace curvefs::data
