// PageOrigins remembers what the kernel's pages of one file contained before a mapping could change them.
//
// The kernel writes a mapped page back whole, so it would overwrite the bytes that another mount has changed
// in the same page. A flush therefore commits such a page only if the file has not changed, or else merges
// three versions: the page's *origin*, our page, and the committed page. This is the multiple-writer protocol
// of distributed shared memory (Keleher et al., "TreadMarks", USENIX 1994). See docs/design/coherence.md.
//
// The origins of the first pages are copies. For the others, only a hash is kept. It shows whether the
// committed page has changed, and confirms a guess of the origin, which is right for pages that were zero and
// for pages that two mounts have divided at one point.
//
// Thread-safe. No method blocks.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "client/data/dirty_map.h"
#include "common/base/mutex.h"

namespace curvefs::data {

class PageOrigins {
 public:
  // The memory of all instances that share a counter. Beyond it, the origins of further pages are unknown.
  static constexpr uint64_t kMaxBytes = 48 << 20;
  static uint64_t page_bytes();

  // `version` is the file's current Inode::version. `used_bytes` must outlive this object.
  PageOrigins(uint64_t version, std::atomic<uint64_t>& used_bytes)
      : used_bytes_(used_bytes), version_(version) {}
  ~PageOrigins() { used_bytes_ -= own_bytes_; }

  // ---- What happens to the kernel's pages

  // The kernel fills the pages of `range`, which is aligned, with `data` and then with zeros.
  void NoteRead(Range range, const BufferList& data);
  // A write(2) has put `data` into the write buffer. Unless it was `direct`, it has also changed the pages.
  void NoteWrite(uint64_t offset, const BufferSlice& data, bool direct);
  // The kernel has written the pages of `range` back. The write buffer already had the ranges `dirty`, and a
  // flush had taken the ranges `flushing`.
  void NoteWriteback(Range range, std::span<const Range> dirty, std::span<const Range> flushing = {});
  uint64_t writebacks() const { return writebacks_; }  // The number of those calls.
  // This mount has truncated the range, or has replaced its data without a write.
  void NoteReplaced(Range range);
  void NoteDiscarded();  // The write buffer has been discarded.

  // ---- Versions of the file. The callers of the first two hold the file's flush lock.

  void NoteOwnVersion(uint64_t version);        // This mount has just produced it.
  void NoteCommittedVersion(uint64_t version);  // The metadata has it now.
  // Returns the newest version, unless another mount has changed the file.
  std::optional<uint64_t> unshared_version() const;

  // ---- Flushing

  void NoteFlushing(Range range);  // A flush has taken the range from the write buffer.
  void NoteStored(Range range);    // It has committed the range.
  bool HasMappedPages() const;     // Returns whether the write buffer has pages that were written back.
  // Returns those that begin in `range`. The last page of the file is shorter than the others.
  std::vector<Range> ListMappedPages(Range range) const;
  // Returns `ours`, the mapped page at `offset`, with the changes that other mounts have made in `committed`,
  // which is a whole page. Returns nullopt if the changes are indistinguishable.
  std::optional<std::string> Merge(uint64_t offset, std::string_view ours, std::string_view committed) const;
  // The mapped page has been committed, with `ours` as its unmerged data. `rewritten` means that the write
  // buffer has a newer version of it.
  void NoteCommitted(uint64_t offset, std::string_view ours, bool rewritten);

 private:
  static constexpr uint64_t kPagesPerGroup = 32;
  static constexpr uint64_t kUnknown = 0;  // A hash.
  struct Mapped {
    uint64_t bytes = 0;
    // The bytes of uncommitted write(2) calls, which always win. Each is empty if there are none.
    std::vector<bool> dirty, flushing;
  };

  uint64_t HashAt(uint64_t page) const CURVEFS_REQUIRES(mu_);
  // Sets the origin, and copies `bytes` unless they are zeros or the file has `max_copies` already.
  void Set(uint64_t page, uint64_t hash, std::string_view bytes, size_t max_copies) CURVEFS_REQUIRES(mu_);
  void Patch(uint64_t offset, std::string_view bytes) CURVEFS_REQUIRES(mu_);
  void MarkWritten(Range range, std::vector<bool> Mapped::* bytes) CURVEFS_REQUIRES(mu_);
  // Clears the bits of `range` in `from`, and sets them in `to` unless that is null.
  void MoveWritten(Range range, std::vector<bool> Mapped::* from, std::vector<bool> Mapped::* to)
      CURVEFS_REQUIRES(mu_);
  bool Reserve(uint64_t bytes, uint64_t limit) CURVEFS_REQUIRES(mu_);

  std::atomic<uint64_t>& used_bytes_;
  std::atomic<uint64_t> writebacks_ = 0;
  mutable Mutex mu_;
  uint64_t own_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t version_ CURVEFS_GUARDED_BY(mu_);
  bool shared_ CURVEFS_GUARDED_BY(mu_) = false;  // Another mount has changed the file.
  // By page number, divided by kPagesPerGroup.
  absl::flat_hash_map<uint64_t, std::array<uint64_t, kPagesPerGroup>> hashes_ CURVEFS_GUARDED_BY(mu_);
  // These two are by page number.
  absl::flat_hash_map<uint64_t, std::string> copies_ CURVEFS_GUARDED_BY(mu_);
  std::map<uint64_t, Mapped> mapped_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::data
