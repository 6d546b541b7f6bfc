#include "meta/kv/journal.h"

#include <algorithm>
#include <iterator>
#include <optional>
#include <random>
#include <vector>

#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/base/loop.h"
#include "common/base/mutex.h"
#include "meta/kv/journal_format.h"
#include "meta/kv/journal_recovery.h"
#include "meta/kv/write_batch.h"

namespace curvefs::kv {
namespace {

constexpr size_t kChunkBytes = 256 << 10;   // Size of a buffer chunk. A larger frame gets a chunk of its own.
constexpr uint64_t kPrepareStep = 2 << 20;  // Bytes of a spare segment to allocate per sync.
constexpr size_t kFreeChunks = 16;          // The maximum number of chunks retained for reuse.
constexpr char kPageOfZeros[4096] = {};

// Consecutive frames, stored in chunks so that an append never moves earlier frames.
using Frames = std::vector<std::string>;
struct FramePosition {
  size_t chunk = 0, offset = 0;
};

class FileJournal final : public Journal {
 public:
  FileJournal(Disk& disk, std::string dir, JournalOptions options, RecoveredJournal recovered)
      : disk_(disk),
        dir_(std::move(dir)),
        options_(options),
        active_(std::move(recovered.active)),
        segments_(std::move(recovered.segments)),
        spare_(recovered.has_spare ? Spare::kReady : Spare::kNone),
        last_(recovered.last),
        durable_(recovered.last) {
    if (options_.prepare_ahead && !options_.read_only) preparer_.emplace();
  }

  void SetBarrier(Barrier barrier) override { barrier_ = std::move(barrier); }
  Result<Seq> Append(std::string_view encoded) override;
  Status Sync(Seq upto) override;
  Status TrimTo(Seq upto) override;
  Result<std::string> Read(Seq seq, FrameLocation location) const override;
  Seq last() const override { return last_.load(std::memory_order_acquire); }
  Seq durable() const override { return durable_.load(std::memory_order_acquire); }
  JournalStats stats() const override;

 private:
  enum class Spare { kNone, kPreparing, kReady };

  std::string Path(const std::string& name) const { return dir_ + "/" + name; }
  Status WriteFrames(FramePosition* done) CURVEFS_REQUIRES(leader_);
  Status RollOver(Seq first, size_t frame_bytes) CURVEFS_REQUIRES(leader_);
  Status CreateSegment(Seq first, uint64_t size, bool from_spare) CURVEFS_REQUIRES(leader_);
  bool ClaimSpare(uint64_t size) CURVEFS_REQUIRES(leader_);
  void RequeueUnwritten(FramePosition done) CURVEFS_REQUIRES(leader_, mu_);

  void PrepareSpare();
  uint64_t Salt() const;
  Status ReadOnlyError() const {
    return {Code::kReadOnly, fmt::format("cannot modify the journal in {}: it is open read-only", dir_)};
  }

  Disk& disk_;
  const std::string dir_;
  const JournalOptions options_;
  Barrier barrier_;

  Role leader_;  // Held by the group commit leader, the thread that set syncing_.
  ActiveSegment active_ CURVEFS_GUARDED_BY(leader_);
  Frames writing_ CURVEFS_GUARDED_BY(leader_);  // The frames that the leader is writing.

  mutable Mutex mu_;  // Never held during I/O.
  CondVar synced_;
  Frames pending_ CURVEFS_GUARDED_BY(mu_);               // Frames that no leader has picked up yet.
  size_t buffered_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;    // Total of pending_ and writing_.
  Frames free_ CURVEFS_GUARDED_BY(mu_);                  // Empty chunks for reuse.
  Seq writing_last_ CURVEFS_GUARDED_BY(mu_) = 0;         // The last frame in writing_.
  bool syncing_ CURVEFS_GUARDED_BY(mu_) = false;         // True while there is a leader.
  uint64_t attempts_ CURVEFS_GUARDED_BY(mu_) = 0;        // The number of finished syncs.
  uint64_t failed_attempt_ CURVEFS_GUARDED_BY(mu_) = 0;  // The latest failed sync; its error is failure_.
  Status failure_ CURVEFS_GUARDED_BY(mu_);
  std::vector<Segment> segments_ CURVEFS_GUARDED_BY(mu_);  // Oldest first.
  Spare spare_ CURVEFS_GUARDED_BY(mu_);
  CondVar spare_changed_;
  uint64_t syncs_ CURVEFS_GUARDED_BY(mu_) = 0,
                  appended_bytes_ CURVEFS_GUARDED_BY(mu_) = 0, failures_ CURVEFS_GUARDED_BY(mu_) = 0;

  std::atomic<Seq> last_;     // Written under mu_.
  std::atomic<Seq> durable_;  // Written by the leader.

  std::optional<TaskQueue> preparer_;  // Declared last, so that it stops before other members are destroyed.
};

Result<Seq> FileJournal::Append(std::string_view encoded) {
  if (options_.read_only) return Fail(ReadOnlyError());
  if (encoded.size() > kMaxBatchBytes) {
    return Fail(Code::kTooBig, fmt::format("a batch of {} bytes exceeds the journal's limit of {} bytes",
                                           encoded.size(), kMaxBatchBytes));
  }
  const uint32_t count = options_.payload_format->count(encoded);
  const size_t size = FrameSize(encoded.size());
  RelockableMutexLock lock(mu_);
  while (buffered_bytes_ + size > options_.max_buffer_bytes && buffered_bytes_ > 0) {
    Seq upto = last_.load(std::memory_order_relaxed);
    lock.Unlock();
    if (Status s = Sync(upto); !s.ok()) {
      return Fail(Code::kNoSpace,
                  fmt::format("the journal buffer ({} bytes) is full and cannot be written to {}: {}",
                              options_.max_buffer_bytes, dir_, s.message()));
    }
    lock.Lock();
  }
  Seq seq = last_.load(std::memory_order_relaxed) + 1;
  if (pending_.empty() || pending_.back().capacity() - pending_.back().size() < size) {
    if (size <= kChunkBytes && !free_.empty()) {
      pending_.push_back(std::move(free_.back()));
      free_.pop_back();
    } else {
      pending_.emplace_back().reserve(std::max(kChunkBytes, size));
    }
  }
  AppendFrame(&pending_.back(), seq, count, encoded);
  buffered_bytes_ += size;
  appended_bytes_ += size;
  last_.store(seq, std::memory_order_release);
  return seq;
}

Status FileJournal::Sync(Seq upto) {
  if (durable() >= upto) return {};
  if (options_.read_only) return ReadOnlyError();
  RelockableMutexLock lock(mu_);
  upto = std::min(upto, last_.load(std::memory_order_relaxed));
  while (syncing_) {
    // Another thread is the leader. This call shares its result if it is writing all batches up to `upto`.
    const uint64_t attempt = attempts_ + 1;
    const bool ours = upto <= writing_last_;
    while (attempts_ < attempt) synced_.Wait(mu_);
    if (durable() >= upto) return {};
    if (ours && failed_attempt_ == attempt) return failure_;
  }
  if (durable() >= upto) return {};

  syncing_ = true;
  leader_.Begin();
  writing_.swap(pending_);
  const Seq last = writing_last_ = last_.load(std::memory_order_relaxed);
  lock.Unlock();

  FramePosition done;
  Status status = barrier_ ? barrier_(last) : Status();
  if (status.ok()) status = WriteFrames(&done);

  lock.Lock();
  RequeueUnwritten(done);
  ++attempts_;
  ++syncs_;
  if (!status.ok()) {
    ++failures_;
    failed_attempt_ = attempts_;
    failure_ = status;
  }
  leader_.End();
  syncing_ = false;
  lock.Unlock();
  synced_.NotifyAll();
  return status;
}

// Recycles the chunks that were written and moves unwritten frames back to the front of pending_.
void FileJournal::RequeueUnwritten(FramePosition done) {
  for (size_t i = 0; i < done.chunk; ++i) {
    buffered_bytes_ -= writing_[i].size();
    writing_[i].clear();
    if (free_.size() < kFreeChunks && writing_[i].capacity() <= 2 * kChunkBytes)
      free_.push_back(std::move(writing_[i]));
  }
  writing_.erase(writing_.begin(), writing_.begin() + static_cast<ptrdiff_t>(done.chunk));
  if (!writing_.empty()) {
    writing_[0].erase(0, done.offset);
    buffered_bytes_ -= done.offset;
    std::move(pending_.begin(), pending_.end(), std::back_inserter(writing_));
    pending_ = std::move(writing_);
  }
  writing_.clear();
}

// Writes and syncs writing_ one segment at a time and advances durable_. Even on failure, *done is set to the
// end of the durable part of writing_.
Status FileJournal::WriteFrames(FramePosition* done) {
  std::vector<iovec> pieces;
  std::vector<std::pair<Seq, FrameLocation>> locations;
  while (done->chunk < writing_.size()) {
    const Seq first = durable() + 1;
    const size_t first_size = UnstampedFrameSize(writing_[done->chunk].data() + done->offset);
    if (!active_.file || active_.offset + first_size > active_.size) {
      RETURN_IF_ERROR(RollOver(first, first_size));
    }
    // Gather as many frames as fit into the active segment.
    Seq last = 0;
    size_t size = 0;
    FramePosition end = *done;
    pieces.clear();
    locations.clear();
    while (end.chunk < writing_.size()) {
      std::string& chunk = writing_[end.chunk];
      const size_t begin = end.offset;
      while (end.offset < chunk.size()) {
        char* frame = chunk.data() + end.offset;
        size_t frame_size = UnstampedFrameSize(frame);
        if (active_.offset + size + frame_size > active_.size) break;
        last = StampFrame(frame, first - 1, active_.salt);
        if (options_.on_located) locations.push_back({last, {active_.first, active_.offset + size}});
        size += frame_size;
        end.offset += frame_size;
      }
      if (end.offset > begin) pieces.push_back({chunk.data() + begin, end.offset - begin});
      if (end.offset < chunk.size()) break;
      end = {end.chunk + 1, 0};
    }
    // Pad to a page boundary. A partial write to an uncached page makes the kernel read it from disk first.
    const uint64_t stop = active_.offset + size;
    if (const uint64_t rest = std::min(-stop % sizeof kPageOfZeros, active_.size - stop); rest > 0)
      pieces.push_back({const_cast<char*>(kPageOfZeros), rest});
    Status written = active_.file->Write(active_.offset, pieces);
    if (written.ok()) written = active_.file->Sync();
    if (!written.ok()) {
      // The state of the segment on disk is now unknown, so never write to it again. The next attempt creates
      // a new segment.
      active_ = {};
      return written;
    }
    active_.offset += size;
    *done = end;
    for (const auto& [seq, location] : locations) options_.on_located(seq, location);
    durable_.store(last, std::memory_order_release);
    if (preparer_ && active_.offset > active_.size / 2) {
      {
        MutexLock lock(mu_);
        if (spare_ != Spare::kNone) continue;
        spare_ = Spare::kPreparing;
      }
      preparer_->Post([this] { PrepareSpare(); });
    }
  }
  return {};
}

// Starts a new active segment at `first`. All earlier batches must be durable.
Status FileJournal::RollOver(Seq first, size_t frame_bytes) {
  active_ = {};
  uint64_t size = std::max<uint64_t>(options_.segment_bytes, kSegmentHeaderBytes + frame_bytes);
  Status created = CreateSegment(first, size, ClaimSpare(size));
  if (!created.ok()) active_ = {};
  return created;
}

// The file is renamed into place only after its header and zeros are durable, so a file with a segment name
// is always complete. If a segment that starts at `first` exists already, its first sync failed, and it is
// replaced.
Status FileJournal::CreateSegment(Seq first, uint64_t size, bool from_spare) {
  const std::string temporary = Path(from_spare ? kSpareName : kSegmentTemporary);
  const std::string path = Path(SegmentName(first));
  SegmentHeader header{.first = first,
                       .durable = first - 1,
                       .salt = Salt(),
                       .size = size,
                       .payload_format = options_.payload_format->number};
  Status created = [&]() CURVEFS_REQUIRES(leader_) -> Status {
    ASSIGN_OR_RETURN(active_.file, disk_.Open(temporary, Disk::Mode::kCreate));
    if (!from_spare) RETURN_IF_ERROR(active_.file->Truncate(0));
    RETURN_IF_ERROR(active_.file->Allocate(size));
    RETURN_IF_ERROR(active_.file->Write(0, EncodeSegmentHeader(header)));
    RETURN_IF_ERROR(active_.file->Sync());
    return disk_.Rename(temporary, path);
  }();
  if (!created.ok()) {
    (void)disk_.Remove(temporary);
    return created;
  }
  RETURN_IF_ERROR(disk_.SyncDir(dir_));
  active_.first = first;
  active_.offset = kSegmentHeaderBytes;
  active_.size = size;
  active_.salt = header.salt;
  MutexLock lock(mu_);
  if (!segments_.empty() && segments_.back().first == first) segments_.pop_back();
  segments_.push_back({first, size, header.salt});
  return {};
}

// Claims the spare segment and returns true if there is one of the given size. Waits for a spare that is
// being prepared, because that is faster than allocating another segment.
bool FileJournal::ClaimSpare(uint64_t size) {
  MutexLock lock(mu_);
  while (spare_ == Spare::kPreparing) spare_changed_.Wait(mu_);
  if (spare_ != Spare::kReady || size != options_.segment_bytes) return false;
  spare_ = Spare::kNone;
  return true;
}

// Runs on the preparer thread. Errors are ignored here, because RollOver will hit and report them.
void FileJournal::PrepareSpare() {
  const std::string temporary = Path(kSpareTemporary);
  Status created = [&]() -> Status {
    ASSIGN_OR_RETURN(auto file, disk_.Open(temporary, Disk::Mode::kCreate));
    RETURN_IF_ERROR(file->Truncate(0));
    // Sync in small steps, because a concurrent commit has to wait for all earlier writes to the disk.
    for (uint64_t size = 0; size < options_.segment_bytes;) {
      size = std::min(size + kPrepareStep, options_.segment_bytes);
      RETURN_IF_ERROR(file->Allocate(size));
      RETURN_IF_ERROR(file->Sync());
    }
    return disk_.Rename(temporary, Path(kSpareName));
  }();
  if (!created.ok()) (void)disk_.Remove(temporary);
  {
    MutexLock lock(mu_);
    spare_ = created.ok() ? Spare::kReady : Spare::kNone;
  }
  spare_changed_.NotifyAll();
}

Status FileJournal::TrimTo(Seq upto) {
  if (options_.read_only) return ReadOnlyError();
  std::vector<Segment> old;
  {
    MutexLock lock(mu_);
    size_t n = 0;
    while (n + 1 < segments_.size() && segments_[n + 1].first <= upto + 1) ++n;
    old.assign(segments_.begin(), segments_.begin() + static_cast<ptrdiff_t>(n));
    segments_.erase(segments_.begin(), segments_.begin() + static_cast<ptrdiff_t>(n));
  }
  if (old.empty()) return {};
  // Remove the oldest first, so that a crash cannot leave a gap.
  for (size_t i = 0; i < old.size(); ++i) {
    Status removed = disk_.Remove(Path(SegmentName(old[i].first)));
    if (removed.ok() || removed.code() == Code::kNotFound) continue;
    MutexLock lock(mu_);
    segments_.insert(segments_.begin(), old.begin() + static_cast<ptrdiff_t>(i), old.end());
    return removed;
  }
  return disk_.SyncDir(dir_);
}

Result<std::string> FileJournal::Read(Seq seq, FrameLocation location) const {
  const std::string path = Path(SegmentName(location.segment));
  uint64_t salt = 0;
  {
    MutexLock lock(mu_);
    auto it = std::find_if(segments_.begin(), segments_.end(),
                           [&](const Segment& s) { return s.first == location.segment; });
    if (it == segments_.end())
      return Fail(Code::kNotFound, fmt::format("journal segment {} has been removed", path));
    salt = it->salt;
  }
  auto damaged = [&] {
    return Fail(Code::kCorrupt,
                fmt::format("{} at byte {}: frame {} is damaged", path, location.offset, seq));
  };
  ASSIGN_OR_RETURN(auto file, disk_.Open(path, Disk::Mode::kRead));
  std::string bytes(kFrameHeaderBytes, '\0');
  ASSIGN_OR_RETURN(size_t n, file->Read(location.offset, bytes.data(), bytes.size()));
  auto header = DecodeFrameHeader(std::string_view(bytes).substr(0, n), salt);
  if (!header || header->seq != seq) return damaged();
  bytes.resize(FrameSize(header->length));
  ASSIGN_OR_RETURN(n, file->Read(location.offset, bytes.data(), bytes.size()));
  if (!IsFrameIntact(std::string_view(bytes).substr(0, n), *header, salt)) return damaged();
  return bytes.substr(kFrameHeaderBytes, header->length);
}

JournalStats FileJournal::stats() const {
  MutexLock lock(mu_);
  const Seq durable_now = durable();  // Read before last(), so that durable <= last.
  JournalStats stats{.last = last(),
                     .durable = durable_now,
                     .buffered_bytes = buffered_bytes_,
                     .disk_bytes = spare_ == Spare::kNone ? 0 : options_.segment_bytes,
                     .syncs = syncs_,
                     .appended_bytes = appended_bytes_,
                     .failures = failures_};
  for (const Segment& segment : segments_) stats.disk_bytes += segment.bytes;
  return stats;
}

uint64_t FileJournal::Salt() const {
  if (options_.salt != 0) return options_.salt;
  std::random_device random;
  return uint64_t{random()} << 32 | random();
}

uint32_t CountBatch(std::string_view encoded) {
  uint32_t count = 0;
  WriteBatch::ForEachTrusted(encoded, [&](RecordType, std::string_view, std::string_view) { ++count; });
  return count;
}

}  // namespace

const PayloadFormat kWriteBatchFormat{.number = 0, .count = &CountBatch, .verify = &WriteBatch::Verify};

Result<std::unique_ptr<Journal>> Journal::Open(Disk& disk, std::string dir, Seq applied, const Replay& replay,
                                               JournalOptions options, JournalRecovery* recovery) {
  JournalRecovery unused;
  if (recovery == nullptr) recovery = &unused;
  ASSIGN_OR_RETURN(auto recovered, RecoverJournal(disk, dir, applied, replay, options, recovery));
  return std::make_unique<FileJournal>(disk, std::move(dir), options, std::move(recovered));
}

}  // namespace curvefs::kv
