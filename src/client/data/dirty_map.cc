#include "client/data/dirty_map.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "common/base/limits.h"

namespace curvefs::data {

// Returns the extent that ends exactly at `offset` if it can be extended in place.
DirtyMap::Map::const_iterator DirtyMap::AppendableEndingAt(uint64_t offset) const {
  auto it = extents_.lower_bound(offset);
  if (it == extents_.begin()) return extents_.end();
  --it;
  const Extent& e = it->second;
  const bool continues =
      e.backing->appendable && it->first + e.len == offset && e.at + e.len == e.backing->filled;
  return continues ? it : extents_.end();
}

DirtyMap::Decision DirtyMap::Decide(uint64_t offset, const BufferSlice& data) const {
  if (data.is_zero()) return {Method::kZeros};
  // A small part of a large buffer would pin all of it.
  if (data.size >= kMinReferenceBytes && data.size * 2 >= data.buffer->size()) return {Method::kReference};
  auto tail = AppendableEndingAt(offset);
  if (tail != extents_.end()) {
    const Extent& e = tail->second;
    if (e.backing->buffer->size() - e.backing->filled >= data.size) return {Method::kAppend};
    const size_t together = e.len + data.size;
    if (together <= kMaxAppendBuffer)
      return {Method::kGrow, std::clamp<size_t>(2 * e.len, together, kMaxAppendBuffer)};
    return {
        Method::kCopy,
        std::max(data.size, kMaxAppendBuffer)};  // The previous buffer is full, so start with a large one.
  }
  return {Method::kCopy, data.size};
}

uint64_t DirtyMap::Cost(uint64_t offset, const BufferSlice& data) const {
  const Decision d = Decide(offset, data);
  switch (d.method) {
    case Method::kZeros:
      return kOverhead;
    case Method::kReference:
      return kOverhead + data.buffer->size();
    case Method::kAppend:
      return 0;
    case Method::kGrow:
    case Method::kCopy:
      break;
  }
  return kOverhead + d.capacity;
}

DirtyMap::Map::iterator DirtyMap::Add(uint64_t offset, Extent extent) {
  bytes_ += extent.len;
  extent.backing->live += extent.len;
  return extents_.insert_or_assign(offset, std::move(extent)).first;
}

DirtyMap::Map::iterator DirtyMap::CutAt(uint64_t at) {
  auto next = extents_.lower_bound(at);
  if (next == extents_.begin()) return next;
  auto it = std::prev(next);
  Extent& e = it->second;
  if (it->first + e.len <= at) return next;
  const uint64_t head = at - it->first;
  Extent tail{e.len - head, e.at + static_cast<size_t>(head), e.backing};
  e.len = head;
  return extents_.emplace_hint(next, at, std::move(tail));
}

bool DirtyMap::Cut(uint64_t begin, uint64_t end, DirtyMap* to) {
  CutAt(begin);
  auto stop = CutAt(end);
  auto it = extents_.lower_bound(begin);
  const bool any = it != stop;
  while (it != stop) {
    Extent& e = it->second;
    bytes_ -= e.len;
    e.backing->live -= e.len;
    if (to != nullptr) {
      if (e.backing->live > 0) e.backing->split = true;
      to->Add(it->first, std::move(e));
    }
    it = extents_.erase(it);
  }
  return any;
}

void DirtyMap::ShrinkNeighbors(uint64_t begin, uint64_t end) {
  auto it = extents_.lower_bound(begin);
  if (it != extents_.begin()) ShrinkBuffer(std::prev(it));
  it = extents_.lower_bound(end);
  if (it != extents_.end()) ShrinkBuffer(it);
}

void DirtyMap::Remove(uint64_t begin, uint64_t end, DirtyMap* to) {
  if (Cut(begin, end, to)) ShrinkNeighbors(begin, end);
}

void DirtyMap::CopyOut(Extent& e, size_t capacity, uint64_t charge) {
  auto fresh = std::make_shared<Backing>(budget_, charge);
  fresh->buffer = Buffer::Make(capacity);
  std::memcpy(fresh->buffer->data(), e.backing->buffer->data() + e.at, e.len);
  fresh->filled = e.len;
  fresh->live = e.len;
  fresh->appendable = true;
  e.backing->live -= e.len;
  e.backing = std::move(fresh);
  e.at = 0;
}

void DirtyMap::ShrinkBuffer(Map::iterator extent) {
  const std::shared_ptr<Backing> backing = extent->second.backing;
  if (backing->buffer == nullptr) return;
  const size_t size = backing->filled;
  if (size < 4 * kOverhead) return;
  if (backing->split) {
    // Other extents of the buffer are in another map. Only this one can be copied, and the copy needs budget
    // of its own.
    const uint64_t len = extent->second.len;
    if (len * 4 < size && backing->live > len && budget_->TryAcquire(len + kOverhead))
      CopyOut(extent->second, len, len + kOverhead);
    return;
  }
  if (backing->live * 4 >= size) return;
  // All extents of the buffer are near this one, because each is still at the file offset where it was
  // written.
  const uint64_t origin = extent->first - extent->second.at;
  const uint64_t end = origin + backing->filled;
  for (auto it = extents_.lower_bound(origin); it != extents_.end() && it->first < end; ++it) {
    if (it->second.backing != backing) continue;
    const uint64_t charge = it->second.len + kOverhead;
    if (charge > backing->charge) return;  // Copying many tiny extents would save no memory.
    backing->charge -= charge;             // The copy takes over this part of the charge.
    CopyOut(it->second, it->second.len, charge);
  }
}

void DirtyMap::Insert(uint64_t offset, BufferSlice data) {
  const Decision d = Decide(offset, data);
  const uint64_t charge = Cost(offset, data);
  const size_t size = data.size;
  const bool overwrote = Cut(offset, offset + size, nullptr);
  if (d.method == Method::kAppend || d.method == Method::kGrow) {
    const uint64_t start = AppendableEndingAt(offset)->first;
    if (d.method == Method::kGrow) CopyOut(extents_.at(start), d.capacity, charge);
    const std::shared_ptr<Backing> backing = extents_.at(start).backing;
    std::memcpy(backing->buffer->data() + backing->filled, data.data(), size);
    backing->filled += size;
    backing->live += size;
    extents_.at(start).len += size;
    bytes_ += size;
    if (overwrote) ShrinkNeighbors(offset, offset + size);
    return;
  }

  auto backing = std::make_shared<Backing>(budget_, charge);
  if (d.method == Method::kReference) {
    backing->buffer = std::move(data.buffer);
    backing->filled = data.offset + size;
  } else if (d.method == Method::kCopy) {
    backing->buffer = Buffer::Make(d.capacity);
    std::memcpy(backing->buffer->data(), data.data(), size);
    backing->filled = size;
    backing->appendable = true;
  }
  Add(offset, {size, d.method == Method::kReference ? data.offset : 0, std::move(backing)});
  if (overwrote) ShrinkNeighbors(offset, offset + size);
}

void DirtyMap::InsertUnder(DirtyMap* older) {
  for (auto& [offset, extent] : older->extents_) {
    older->bytes_ -= extent.len;
    extent.backing->live -= extent.len;
    uint64_t at = offset;
    const uint64_t end = offset + extent.len;
    while (at < end) {
      auto over = FirstOverlapping(at);
      const uint64_t gap_end = over == extents_.end() ? end : std::min(end, std::max(at, over->first));
      if (gap_end > at) {
        Add(at, {gap_end - at, extent.at + static_cast<size_t>(at - offset), extent.backing});
        at = gap_end;
      } else {
        at = over->first + over->second.len;
      }
    }
  }
  older->extents_.clear();
}

uint64_t DirtyMap::end() const {
  if (extents_.empty()) return 0;
  auto last = std::prev(extents_.end());
  return last->first + last->second.len;
}

// Returns the first extent that ends after `offset`.
DirtyMap::Map::const_iterator DirtyMap::FirstOverlapping(uint64_t offset) const {
  auto it = extents_.upper_bound(offset);
  if (it != extents_.begin()) {
    auto before = std::prev(it);
    if (before->first + before->second.len > offset) return before;
  }
  return it;
}

bool DirtyMap::Covers(uint64_t begin, uint64_t end) const {
  for (auto it = FirstOverlapping(begin); it != extents_.end() && it->first <= begin; ++it) {
    begin = it->first + it->second.len;
    if (begin >= end) return true;
  }
  return begin >= end;
}

std::vector<Segment> DirtyMap::Collect(uint64_t begin, uint64_t end) const {
  std::vector<Segment> segments;
  for (auto it = FirstOverlapping(begin); it != extents_.end() && it->first < end; ++it) {
    const Extent& e = it->second;
    const uint64_t from = std::max(begin, it->first);
    const uint64_t to = std::min(end, it->first + e.len);
    BufferSlice bytes{e.backing->buffer, e.at + static_cast<size_t>(from - it->first),
                      static_cast<size_t>(to - from)};
    if (bytes.is_zero()) bytes.offset = 0;
    segments.push_back({from, std::move(bytes)});
  }
  return segments;
}

std::vector<Range> DirtyMap::Runs(uint64_t begin, uint64_t end, bool zeros) const {
  std::vector<Range> runs;
  for (auto it = FirstOverlapping(begin); it != extents_.end() && it->first < end; ++it) {
    if ((it->second.backing->buffer == nullptr) != zeros) continue;
    const uint64_t from = std::max(begin, it->first);
    const uint64_t to = std::min(end, it->first + it->second.len);
    if (!runs.empty() && runs.back().end == from) {
      runs.back().end = to;
    } else {
      runs.push_back({from, to});
    }
  }
  return runs;
}

std::vector<Range> DirtyMap::FullBlocks(uint64_t block_size) const {
  std::vector<Range> blocks;
  uint64_t begin = 0, end = 0;  // The current run.
  auto close = [&] {
    const uint64_t last = end / block_size * block_size;
    if (last >= begin + block_size) blocks.push_back({begin, last});
  };
  for (const auto& [offset, extent] : extents_) {
    if (offset != end) {
      close();
      begin = offset;
    }
    end = offset + extent.len;
  }
  close();
  return blocks;
}

}  // namespace curvefs::data
