// ZeroedTails finds the zeros in written-back pages that the kernel has put there, and not a process.
//
// Since Linux 6.17, the kernel clears a page beyond its cached file length whenever it writes the page back.
// If the file has already grown, the page then has zeros in place of data, and its next writeback would store
// them. The mount learns of this in two ways (see docs/design/coherence.md):
//
// - During an *extension*, it raises the kernel's length and then drops the pages. No call reports the
//   new bytes before that has ended, so zeros among them are taken for the kernel's.
// - At other times, a writeback that ends before the end of a write shows where a page has been cleared.
//
// Not thread-safe. All offsets and lengths are in bytes.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string_view>
#include <vector>

#include "client/data/dirty_map.h"

namespace curvefs::vfs {

class ZeroedTails {
 public:
  void BeginExtension() { ++extensions_; }
  // `length` is the kernel's length.
  void EndExtension(uint64_t length);
  // Records that processes can know of all bytes below `length`, so that they may store zeros there.
  void NotePublished(uint64_t length) { published_ = std::max(published_, length); }
  uint64_t published() const { return published_; }  // UINT64_MAX if it is unknown.
  // Records that the kernel gets this length. During an extension, only a smaller one counts. A smaller one
  // needs a newer `version`, because the reply can be older than a write.
  void NoteLength(uint64_t length, uint64_t version);
  void NoteVersion(uint64_t version) { version_ = std::max(version_, version); }
  // Records the length at the first open, or after a truncation by this mount.
  void SetLength(uint64_t length);
  // Records a write that publishes its bytes when it returns. It has replaced the zeros in `range`.
  void NoteWrite(data::Range range);
  // Returns whether a reply with this length would publish bytes before their extension has ended.
  bool IsPremature(uint64_t length) const { return extensions_ > 0 && length > published_; }

  // Records a writeback that ends at `end`. Returns true if it has cleared the bytes of a write. The caller
  // must then drop the page.
  bool NoteWriteback(uint64_t end);
  // Records that the kernel is reading the pages of `range`, so that it has none of their old contents. The
  // end of a drop would be too late, because a process can have stored zeros to the new page by then.
  void NoteFilled(data::Range range);
  // Returns whether `write` extends a last page that has been written back, and so is probably mapped.
  bool ExtendsMappedPage(data::Range write) const;

  // Returns the parts of a writeback of `bytes` at `offset` that must be stored, in order.
  std::vector<data::Range> ListStoredParts(uint64_t offset, std::string_view bytes) const;

 private:
  uint64_t published_ = UINT64_MAX;
  uint64_t short_end_ = 0;    // The end of the last writeback that ended within a page.
  uint64_t written_end_ = 0;  // The end of the writes since SetLength.
  uint64_t version_ = 0;
  uint32_t extensions_ = 0;
  std::vector<data::Range> cleared_;  // Each is within one page.
};

}  // namespace curvefs::vfs
