#include "common/base/volume_extent.h"

#include <algorithm>
#include <functional>

#include "common/base/status.h"

namespace curvefs {

bool VolumeExtent::IsValid() const {
  return length > 0 && offset % kVolumeBlockBytes == 0 && length % kVolumeBlockBytes == 0 &&
         offset < kMaxVolumeBytes && length <= kMaxVolumeBytes - offset;
}

uint64_t TotalLength(std::span<const VolumeExtent> extents) {
  uint64_t total = 0;
  for (const VolumeExtent& extent : extents) total += extent.length;
  return total;
}

bool VolumeLocation::IsValid() const {
  constexpr uint64_t kMaxBytes = 2 * kMaxObjectData;
  if (empty()) return true;
  const auto plausible = [](const VolumeExtent& e) { return e.IsValid() && e.length <= kMaxBytes; };
  if (!std::ranges::all_of(extents, plausible)) return false;
  const uint64_t total = TotalLength(extents);
  return data_bytes <= kMaxObjectData && data_bytes < total && total <= kMaxBytes;
}

VolumeExtents SliceExtents(std::span<const VolumeExtent> extents, uint64_t offset, uint64_t length) {
  VolumeExtents parts;
  for (const VolumeExtent& extent : extents) {
    if (length == 0) break;
    if (offset >= extent.length) {
      offset -= extent.length;
      continue;
    }
    parts.push_back({extent.offset + offset, std::min(length, extent.length - offset)});
    length -= parts.back().length;
    offset = 0;
  }
  return parts;
}

ExtentSet::ExtentSet(std::span<const VolumeExtent> extents) {
  for (const VolumeExtent& extent : extents) Add(extent);
}

uint64_t ExtentSet::Add(VolumeExtent extent) {
  if (extent.length == 0) return 0;
  const uint64_t before = bytes_;
  uint64_t begin = extent.offset, end = extent.end();
  auto it = ends_.upper_bound(begin);
  if (it != ends_.begin() && std::prev(it)->second >= begin) --it;
  for (; it != ends_.end() && it->first <= end; it = ends_.erase(it)) {
    begin = std::min(begin, it->first);
    end = std::max(end, it->second);
    bytes_ -= it->second - it->first;
  }
  ends_.emplace_hint(it, begin, end);
  bytes_ += end - begin;
  return bytes_ - before;
}

uint64_t ExtentSet::MoveTo(VolumeExtent extent, ExtentSet* target) {
  if (extent.length == 0) return 0;
  uint64_t removed = 0;
  auto it = ends_.upper_bound(extent.offset);
  if (it != ends_.begin() && std::prev(it)->second > extent.offset) --it;
  while (it != ends_.end() && it->first < extent.end()) {
    const auto [begin, end] = *it;
    it = ends_.erase(it);
    const uint64_t from = std::max(begin, extent.offset), length = std::min(end, extent.end()) - from;
    removed += length;
    if (target != nullptr) target->Add({from, length});
    if (begin < extent.offset) ends_.emplace(begin, extent.offset);
    if (end > extent.end()) ends_.emplace(extent.end(), end);
  }
  bytes_ -= removed;
  return removed;
}

VolumeExtents ExtentSet::Take(uint64_t length) {
  CURVEFS_CHECK(length <= bytes_);
  const auto fit = std::ranges::find_if(ends_, [&](const auto& e) { return e.second - e.first >= length; });
  VolumeExtents taken;
  if (fit != ends_.end()) {
    taken.push_back({fit->first, length});
  } else {
    VolumeExtents all = extents();
    std::ranges::stable_sort(all, std::greater(), &VolumeExtent::length);
    taken = SliceExtents(all, 0, length);
    std::ranges::sort(taken);
  }
  for (const VolumeExtent& extent : taken) Remove(extent);
  return taken;
}

VolumeExtents ExtentSet::extents() const {
  VolumeExtents all;
  all.reserve(ends_.size());
  for (const auto& [begin, end] : ends_) all.push_back({begin, end - begin});
  return all;
}

}  // namespace curvefs
