// DirtyMap holds the data of one file that has been written but not stored, as non-overlapping extents
// ordered by offset. A new write replaces the older data that it overlaps.
//
// A large write shares the caller's buffer. Small writes are copied, and consecutive ones are appended to one
// buffer that grows up to kMaxAppendBuffer. The Budget is charged for the memory that is held, not for the
// live bytes. When less than a quarter of a buffer is still live, those bytes are copied and the buffer is
// released.
//
// Not thread-safe; the file's lock guards it. The extents of one buffer may be spread over several maps of
// the same file, so one lock must guard all of them. Bytes that Collect has returned never change.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <vector>

#include "client/data/budget.h"
#include "common/base/buffer.h"

namespace curvefs::data {

// File data and its offset in the file.
struct Segment {
  uint64_t offset = 0;
  BufferSlice bytes;
  uint64_t end() const { return offset + bytes.size; }
};

// The byte range [begin, end).
struct Range {
  uint64_t begin = 0;
  uint64_t end = 0;
  uint64_t size() const { return end - begin; }
  friend bool operator==(const Range&, const Range&) = default;
};

class DirtyMap {
 public:
  static constexpr size_t kMinReferenceBytes = 64 << 10;  // Smaller writes are copied.
  static constexpr size_t kMaxAppendBuffer = 1 << 20;
  static constexpr size_t kOverhead = 256;  // The bytes charged for the bookkeeping of each buffer.

  explicit DirtyMap(Budget& budget) : budget_(&budget) {}

  // Returns the bytes that Insert will charge. The caller must acquire them from the budget before Insert,
  // and must hold the file's lock from Cost to Insert.
  uint64_t Cost(uint64_t offset, const BufferSlice& data) const;
  // `data` must not be empty. It may be a zero slice, which needs no buffer.
  void Insert(uint64_t offset, BufferSlice data);

  // Moves the data of `older` into the gaps of this map, and empties `older`.
  void InsertUnder(DirtyMap* older);

  // Removes [begin, end). If `to` is not null, moves the data there; `to` must have none in that range.
  void Remove(uint64_t begin, uint64_t end, DirtyMap* to);
  void Clear() { Remove(0, ~uint64_t{0}, nullptr); }

  bool empty() const { return extents_.empty(); }
  uint64_t begin() const { return empty() ? 0 : extents_.begin()->first; }
  uint64_t end() const;  // The end of the last extent, or 0 if the map is empty.
  uint64_t bytes() const { return bytes_; }
  bool Covers(uint64_t begin, uint64_t end) const;

  // Returns the data in [begin, end), ordered by offset. Adjacent extents may be separate segments.
  std::vector<Segment> Collect(uint64_t begin, uint64_t end) const;
  // Returns the maximal contiguous ranges in [begin, end) that consist of zero slices (if `zeros`) or of
  // other data.
  std::vector<Range> Runs(uint64_t begin, uint64_t end, bool zeros) const;
  // Returns each contiguous range that contains a complete aligned block, cut off at the end of its last
  // complete block.
  std::vector<Range> FullBlocks(uint64_t block_size) const;

 private:
  // A buffer and its charge against the budget. It maps to one contiguous range of the file.
  struct Backing {
    Backing(Budget* b, uint64_t c) : budget(b), charge(c) {}
    ~Backing() { budget->Release(charge); }
    Backing(const Backing&) = delete;

    Budget* budget;
    uint64_t charge;
    std::shared_ptr<Buffer> buffer;  // Null for zeros.
    uint64_t live = 0;               // The total length of the extents that use it.
    size_t filled = 0;               // The bytes ever written. Readers may still refer to all of them.
    bool appendable = false;         // The map allocated the buffer and may append to it.
    bool split = false;              // Its extents are in more than one map.
  };
  struct Extent {
    uint64_t len = 0;
    size_t at = 0;  // The offset in the buffer.
    std::shared_ptr<Backing> backing;
  };
  using Map = std::map<uint64_t, Extent>;

  // How Insert stores a write.
  enum class Method { kZeros, kReference, kAppend, kGrow, kCopy };
  struct Decision {
    Method method;
    size_t capacity = 0;  // The size of the new buffer.
  };
  Decision Decide(uint64_t offset, const BufferSlice& data) const;
  Map::const_iterator AppendableEndingAt(uint64_t offset) const;

  Map::iterator Add(uint64_t offset, Extent extent);
  // Splits the extent that spans `at`, if any. Returns the first extent at or after `at`.
  Map::iterator CutAt(uint64_t at);
  // Like Remove, but does not shrink buffers. Returns true if the range had data.
  bool Cut(uint64_t begin, uint64_t end, DirtyMap* to);
  // Shrinks the buffers next to a removed range, which may now be mostly unused.
  void ShrinkNeighbors(uint64_t begin, uint64_t end);
  // Replaces the buffer of `extent` by smaller copies if less than a quarter of it is live.
  void ShrinkBuffer(Map::iterator extent);
  void CopyOut(Extent& extent, size_t capacity, uint64_t charge);
  Map::const_iterator FirstOverlapping(uint64_t offset) const;

  Budget* budget_;
  Map extents_;
  uint64_t bytes_ = 0;
};

}  // namespace curvefs::data
