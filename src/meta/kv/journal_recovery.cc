#include "meta/kv/journal_recovery.h"

#include <algorithm>

#include "common/base/format.h"

namespace curvefs::kv {
namespace {

// Returns the length of `bytes` without its trailing zeros. Most of a preallocated segment is zero.
size_t LengthWithoutZeros(std::string_view bytes) {
  static constexpr char kZeros[4096] = {};
  while (bytes.ends_with(std::string_view(kZeros, sizeof kZeros))) bytes.remove_suffix(sizeof kZeros);
  return bytes.find_last_not_of('\0') + 1;
}

bool AllZero(std::string_view bytes) {
  return bytes.find_first_not_of('\0') == std::string_view::npos;
}

class Recovery {
 public:
  Recovery(Disk& disk, const std::string& dir, Seq applied, const Journal::Replay& replay,
           const JournalOptions& options, JournalRecovery* report)
      : disk_(disk), dir_(dir), applied_(applied), replay_(replay), options_(options), report_(report) {}

  Result<RecoveredJournal> Run() {
    RETURN_IF_ERROR(ListSegments());
    RETURN_IF_ERROR(DropEmptyLast());
    report_->first = out_.segments.empty() ? 0 : out_.segments[0].first;
    // Skip the segments whose batches are all in the store already.
    size_t i = 0;
    while (i + 1 < out_.segments.size() && out_.segments[i + 1].first <= applied_ + 1) ++i;
    expected_ = out_.segments.empty() ? applied_ + 1 : out_.segments[i].first;
    if (options_.from_oldest) applied_ = expected_ - 1;
    if (expected_ > applied_ + 1) {
      // The journal is intact, but the state that it builds on is missing. Truncating the journal would
      // discard everything, so fail even with truncate_at_corruption.
      return Fail(Code::kCorrupt,
                  fmt::format("batches {} to {} are missing before {}: the checkpoint that contained them is "
                              "missing or outdated; restore it from a backup of the whole directory",
                              applied_ + 1, out_.segments[0].first - 1, PathOf(out_.segments[0])));
    }
    for (; i < out_.segments.size(); ++i) RETURN_IF_ERROR(ReadSegment(i));
    out_.last = std::max(expected_ - 1, applied_);
    report_->last = out_.last;
    if (report_->first >= expected_) report_->first = 0;
    if (options_.read_only) return std::move(out_);
    if (expected_ - 1 < applied_) {
      // The store saved batches that never became durable in the journal. Start a new journal after them.
      RETURN_IF_ERROR(RemoveFrom(0));
      report_->first = 0;
    }
    RETURN_IF_ERROR(PrepareActiveSegment());
    return std::move(out_);
  }

 private:
  std::string Path(const std::string& name) const { return dir_ + "/" + name; }
  std::string PathOf(const Segment& segment) const { return Path(SegmentName(segment.first)); }
  bool IsLast(size_t i) const { return i + 1 == out_.segments.size(); }

  Status ListSegments() {
    ASSIGN_OR_RETURN(auto names, disk_.List(dir_));
    for (const std::string& name : names) {
      if (auto first = ParseSegmentName(name)) {
        ASSIGN_OR_RETURN(auto file, disk_.Open(Path(name), Disk::Mode::kRead));
        ASSIGN_OR_RETURN(uint64_t size, file->Size());
        out_.segments.push_back({*first, size});
      } else if (name == kSpareName) {
        out_.has_spare = true;
      } else if (!options_.read_only && (name == kSpareTemporary || name == kSegmentTemporary)) {
        RETURN_IF_ERROR(disk_.Remove(Path(name)));
      }
    }
    std::sort(out_.segments.begin(), out_.segments.end(),
              [](const Segment& a, const Segment& b) { return a.first < b.first; });
    return {};
  }

  // An all-zero last segment was being created at the time of a crash and never held a frame.
  Status DropEmptyLast() {
    if (out_.segments.empty()) return {};
    const std::string path = PathOf(out_.segments.back());
    ASSIGN_OR_RETURN(auto file, disk_.Open(path, Disk::Mode::kRead));
    std::string block(kSegmentHeaderBytes, '\0');
    ASSIGN_OR_RETURN(size_t n, file->Read(0, block.data(), block.size()));
    if (!AllZero(std::string_view(block).substr(0, n))) return {};
    ASSIGN_OR_RETURN(std::string bytes, disk_.ReadWholeFile(path, kMaxSegment));
    if (!AllZero(bytes)) return {};
    if (options_.read_only) {
      out_.segments.pop_back();
      return {};
    }
    return RemoveFrom(out_.segments.size() - 1);
  }

  // Replays segment i from expected_ on.
  Status ReadSegment(size_t i) {
    const Segment segment = out_.segments[i];
    const std::string path = PathOf(segment);
    if (segment.first > expected_) {
      return HandleCorruption(
          i, fmt::format("batches {} to {} are missing before {}", expected_, segment.first - 1, path));
    }
    ASSIGN_OR_RETURN(std::string bytes, disk_.ReadWholeFile(path, kMaxSegment));
    auto header = DecodeSegmentHeader(bytes);
    if (!header && header.error().code() == Code::kUnsupportedVersion)
      return {Code::kUnsupportedVersion, fmt::format("{}: {}", path, header.error().message())};
    if (!header) return HandleCorruption(i, fmt::format("{} at byte 0: {}", path, header.error().message()));
    if (header->first != segment.first) {
      return HandleCorruption(
          i, fmt::format("{} at byte 0: the segment starts with batch {}, which does not match "
                         "its file name",
                         path, header->first));
    }
    if (header->payload_format != options_.payload_format->number) {
      return {Code::kInvalid,
              fmt::format("{}: the journal holds another kind of log (payload format {}, expected {}); check "
                          "that this is the right directory",
                          path, header->payload_format, options_.payload_format->number)};
    }
    out_.segments[i].salt = header->salt;
    uint64_t offset = kSegmentHeaderBytes;
    tail_ = offset;
    const Seq end = IsLast(i) ? 0 : out_.segments[i + 1].first;  // 0 means unbounded.
    while (expected_ != end) {
      std::string_view rest = std::string_view(bytes).substr(offset);
      auto frame = DecodeFrameHeader(rest, header->salt);
      if (!frame || frame->seq != expected_ || !IsFrameIntact(rest, *frame, header->salt)) break;
      if (options_.on_located) options_.on_located(expected_, {segment.first, offset});
      RETURN_IF_ERROR(ReplayFrame(*frame, rest.substr(kFrameHeaderBytes, frame->length), path, offset));
      if (frame->durable + 1 == frame->seq) tail_ = offset;  // The first frame of a commit group.
      offset += FrameSize(frame->length);
      ++expected_;
    }
    if (expected_ == end) return {};
    std::string evidence = IsLast(i)
                               ? FindDurabilityEvidence(bytes, offset, header->salt)
                               : fmt::format("the next segment, {}", SegmentName(out_.segments[i + 1].first));
    if (!evidence.empty()) {
      RETURN_IF_ERROR(HandleCorruption(
          i + 1, fmt::format("{} at byte {}: batch {} is damaged, but was durable according to {}", path,
                             offset, expected_, evidence)));
    }
    last_bytes_ = std::move(bytes);
    last_header_ = *header;
    last_end_ = offset;
    return {};
  }

  Status ReplayFrame(const FrameHeader& frame, std::string_view encoded, const std::string& path,
                     uint64_t at) {
    if (frame.seq <= applied_) return {};
    auto count = options_.payload_format->verify(encoded);
    if (!count || *count != frame.count) {
      return {Code::kCorrupt,
              fmt::format("{} at byte {}: batch {} has a valid checksum but is malformed: {}", path, at,
                          frame.seq, count ? "record count mismatch" : count.error().message())};
    }
    ++report_->batches;
    return replay_(frame.seq, encoded);
  }

  // Searches from the invalid frame at `offset` for a frame header which proves that batch expected_ was
  // durable. Returns a description of that frame, or an empty string.
  std::string FindDurabilityEvidence(std::string_view bytes, uint64_t offset, uint64_t salt) const {
    const uint64_t end = LengthWithoutZeros(bytes);
    for (uint64_t at = offset; at < end && at + kFrameHeaderBytes <= bytes.size(); at += kFrameAlign) {
      auto frame = DecodeFrameHeader(bytes.substr(at), salt);
      if (frame && frame->durable >= expected_) {
        return fmt::format("the frame of batch {} at byte {}", frame->seq, at);
      }
    }
    return {};
  }

  // Returns kCorrupt or, with truncate_at_corruption, drops segment i and all later ones.
  Status HandleCorruption(size_t i, const std::string& what) {
    if (!options_.truncate_at_corruption) {
      return {Code::kCorrupt,
              fmt::format("{}; fsck --repair truncates the journal there, losing all later batches", what)};
    }
    report_->corruption = what;
    if (!options_.read_only) return RemoveFrom(i);
    out_.segments.resize(std::min(i, out_.segments.size()));
    return {};
  }

  // Removes segment i and all later ones, newest first, so that a crash cannot leave a gap.
  Status RemoveFrom(size_t i) {
    if (i >= out_.segments.size()) return {};
    while (out_.segments.size() > i) {
      RETURN_IF_ERROR(disk_.Remove(PathOf(out_.segments.back())));
      out_.segments.pop_back();
    }
    return disk_.SyncDir(dir_);
  }

  // Prepares the last segment for appends and zeroes any torn tail. Frames that are not known to be durable
  // are rewritten, because after a failed sync the page cache can hold data that never reached the disk.
  Status PrepareActiveSegment() {
    if (out_.segments.empty()) return {};
    // The previous process may have stopped between renaming a segment and syncing the directory.
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
    Segment& segment = out_.segments.back();
    if (last_header_.first != segment.first) {
      // This segment is complete and its successors were dropped. The next write starts a new segment.
      return {};
    }
    ASSIGN_OR_RETURN(auto file, disk_.Open(PathOf(segment), Disk::Mode::kReadWrite));
    RETURN_IF_ERROR(file->Allocate(last_header_.size));  // The file may have been truncated.
    std::string_view bytes = last_bytes_;
    size_t dirty_end = LengthWithoutZeros(bytes);
    if (dirty_end > last_end_) {
      report_->torn_bytes = dirty_end - last_end_;
      std::fill(last_bytes_.begin() + static_cast<ptrdiff_t>(last_end_),
                last_bytes_.begin() + static_cast<ptrdiff_t>(dirty_end), '\0');
    }
    size_t end = std::max<size_t>(dirty_end, last_end_);
    if (tail_ < end) RETURN_IF_ERROR(file->Write(tail_, bytes.substr(tail_, end - tail_)));
    RETURN_IF_ERROR(file->Sync());
    segment.bytes = std::max<uint64_t>(last_header_.size, bytes.size());
    out_.active = {.file = std::move(file),
                   .first = segment.first,
                   .offset = last_end_,
                   .size = segment.bytes,
                   .salt = last_header_.salt};
    return {};
  }

  static constexpr size_t kMaxSegment = size_t{4} << 30;

  Disk& disk_;
  const std::string& dir_;
  Seq applied_;
  const Journal::Replay& replay_;
  const JournalOptions& options_;
  JournalRecovery* const report_;

  RecoveredJournal out_;
  Seq expected_ = 0;   // The next sequence number to read.
  uint64_t tail_ = 0;  // Offset in the current segment of the first frame that is not known to be durable.

  // The segment in which the log ends.
  std::string last_bytes_;
  SegmentHeader last_header_;
  uint64_t last_end_ = 0;
};

}  // namespace

Result<RecoveredJournal> RecoverJournal(Disk& disk, const std::string& dir, Seq applied,
                                        const Journal::Replay& replay, const JournalOptions& options,
                                        JournalRecovery* report) {
  *report = {};
  return Recovery(disk, dir, applied, replay, options, report).Run();
}

}  // namespace curvefs::kv
