// ZeroedTails finds the zeros in written-back pages that the kernel has put there, and not a process.
//
// Since Linux 6.17, the kernel clears a page beyond its cached file length whenever it writes the page back.
// If the file has already grown, the page then has zeros in place of data, and its next writeback would store
// them. The mount learns of this in two ways (see ADR 0027):
//
// - During an *extension*, it raises the kernel's length and then drops the pages. No process can know of the
//   new bytes before that has ended, so all zeros among them are the kernel's.
// - At other times, a writeback that ends before the end of the file shows where a page has been cleared.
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
  // Records that the kernel gets this length. During an extension, only a smaller one counts.
  void NoteLength(uint64_t length) { published_ = extensions_ > 0 ? std::min(published_, length) : length; }

  // Records a writeback that ends at `end`, in a file of `length` bytes. Returns true if it shows a cleared
  // page that no extension will drop. The caller must then drop it, and call NoteDropped with `epoch` or a
  // larger value.
  bool NoteWriteback(uint64_t end, uint64_t length, uint32_t epoch);
  void NoteDropped(uint32_t epoch);
  // Returns whether `write` extends a last page that has been written back, and so is probably mapped.
  bool ExtendsMappedPage(data::Range write) const;

  // Returns the parts of a writeback of `bytes` at `offset` that must be stored, in order.
  std::vector<data::Range> ListStoredParts(uint64_t offset, std::string_view bytes) const;

 private:
  struct Cleared {
    data::Range range;
    uint32_t epoch;
  };

  uint64_t published_ = UINT64_MAX;
  uint64_t short_end_ = 0;  // The end of the last writeback that ended within a page.
  uint32_t extensions_ = 0;
  std::vector<Cleared> cleared_;
};

}  // namespace curvefs::vfs
