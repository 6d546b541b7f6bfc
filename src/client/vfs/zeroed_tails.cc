#include "client/vfs/zeroed_tails.h"

#include <utility>

#include "client/data/page_origins.h"

namespace curvefs::vfs {

void ZeroedTails::EndExtension(uint64_t length) {
  extensions_ -= extensions_ > 0;  // The file may have been idle meanwhile.
  if (extensions_ == 0) NotePublished(length);
}

void ZeroedTails::NoteLength(uint64_t length, uint64_t version) {
  if (published_ == UINT64_MAX || (length < published_ ? version > version_ : extensions_ == 0))
    published_ = std::max(length, written_end_);
  NoteVersion(version);
}

void ZeroedTails::SetLength(uint64_t length) {
  published_ = length;
  written_end_ = std::min(written_end_, length);
}

void ZeroedTails::NoteWrite(data::Range range) {
  written_end_ = std::max(written_end_, range.end);
  NotePublished(range.end);
  NoteFilled(range);
}

bool ZeroedTails::NoteWriteback(uint64_t end) {
  const uint64_t page_bytes = data::PageOrigins::page_bytes();
  if (end % page_bytes == 0) return false;
  short_end_ = end;
  if (end >= written_end_) return false;
  const data::Range range{end, std::min(written_end_, end - end % page_bytes + page_bytes)};
  NoteFilled(range);  // This avoids overlaps.
  cleared_.push_back(range);
  return true;
}

void ZeroedTails::NoteFilled(data::Range range) {
  for (const data::Range& old : std::exchange(cleared_, {})) {
    if (old.begin < range.begin) cleared_.push_back({old.begin, std::min(old.end, range.begin)});
    if (old.end > range.end) cleared_.push_back({std::max(old.begin, range.end), old.end});
  }
}

bool ZeroedTails::ExtendsMappedPage(data::Range write) const {
  const uint64_t page_bytes = data::PageOrigins::page_bytes();
  return short_end_ != 0 && write.end > published_ && write.begin / page_bytes <= short_end_ / page_bytes &&
         short_end_ / page_bytes == published_ / page_bytes;
}

std::vector<data::Range> ZeroedTails::ListStoredParts(uint64_t offset, std::string_view bytes) const {
  const uint64_t end = offset + bytes.size(), unpublished = extensions_ > 0 ? published_ : UINT64_MAX;
  if (end <= unpublished && cleared_.empty()) return {{offset, end}};
  const auto may_be_cleared = [&](uint64_t at) {
    return at >= unpublished || std::ranges::any_of(cleared_, [&](const data::Range& cleared) {
             return cleared.begin <= at && at < cleared.end;
           });
  };
  std::vector<data::Range> parts;
  for (uint64_t at = offset; at < end; ++at) {
    if (bytes[at - offset] == '\0' && may_be_cleared(at)) continue;
    // A part that begins within a page ends with it, because only whole pages are merged.
    const uint64_t page_bytes = data::PageOrigins::page_bytes();
    if (parts.empty() || parts.back().end != at ||
        (at % page_bytes == 0 && parts.back().begin % page_bytes != 0))
      parts.push_back({at, at});
    ++parts.back().end;
  }
  return parts;
}

}  // namespace curvefs::vfs
