#include "client/data/page_origins.h"

#include <unistd.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "common/base/hash.h"

namespace curvefs::data {
namespace {

// Most files that are written are never mapped, so writes make fewer copies than reads.
constexpr size_t kMaxCopiesForReads = 1024, kMaxCopiesForWrites = 64;

std::string_view ZeroPage() {
  static const std::string zeros(PageOrigins::page_bytes(), '\0');
  return zeros;
}

uint64_t HashOfPage(std::string_view page) {
  static const uint64_t of_zeros = Xxh3(ZeroPage()) | 1;
  return page.data() == ZeroPage().data() ? of_zeros : Xxh3(page) | 1;
}

// Calls `visit(offset, bytes)` for the part of `slice`, which starts at `offset`, in each page.
void ForEachPart(uint64_t offset, const BufferSlice& slice,
                 const std::function<void(uint64_t, std::string_view)>& visit) {
  for (size_t at = 0, n = 0; at < slice.size; at += n) {
    n = std::min<size_t>(slice.size - at,
                         PageOrigins::page_bytes() - (offset + at) % PageOrigins::page_bytes());
    visit(offset + at, slice.is_zero() ? ZeroPage().substr(0, n) : slice.view().substr(at, n));
  }
}

// Returns the page with this hash from which two mounts can have derived `a` and `b`, if it is easy to guess.
std::optional<std::string> GuessOrigin(const std::string& a, std::string_view b, uint64_t hash) {
  std::string guess = a;
  for (size_t i = 0; i < a.size(); ++i) {
    if (a[i] != b[i]) guess[i] = '\0';
  }
  if (HashOfPage(guess) == hash) return guess;
  // The mount that has changed the end of the page still has the beginning of the origin.
  for (const auto& [head, tail] : {std::pair<std::string_view, std::string_view>(a, b), {b, a}}) {
    guess = tail;
    for (size_t i = 0; i < guess.size(); ++i) {
      if (std::exchange(guess[i], head[i]) != head[i] && HashOfPage(guess) == hash) return guess;
    }
  }
  return std::nullopt;
}

}  // namespace

uint64_t PageOrigins::page_bytes() {
  static const auto bytes = static_cast<uint64_t>(::getpagesize());
  return bytes;
}

bool PageOrigins::Reserve(uint64_t bytes, uint64_t limit) {
  if (used_bytes_ + bytes > limit) return false;
  used_bytes_ += bytes;
  own_bytes_ += bytes;
  return true;
}

uint64_t PageOrigins::HashAt(uint64_t page) const {
  const auto group = hashes_.find(page / kPagesPerGroup);
  return group == hashes_.end() ? kUnknown : group->second[page % kPagesPerGroup];
}

void PageOrigins::Set(uint64_t page, uint64_t hash, std::string_view bytes, size_t max_copies) {
  constexpr uint64_t kGroupBytes = 2 * kPagesPerGroup * sizeof hash;  // The table can be half empty.
  if (!hashes_.contains(page / kPagesPerGroup) && (hash == kUnknown || !Reserve(kGroupBytes, kMaxBytes)))
    return;
  hashes_[page / kPagesPerGroup][page % kPagesPerGroup] = hash;
  const auto copy = copies_.find(page);
  if (hash == kUnknown || hash == HashOfPage(ZeroPage())) {
    if (copy == copies_.end()) return;
    copies_.erase(copy);
    used_bytes_ -= page_bytes();
    own_bytes_ -= page_bytes();
  } else if (copy != copies_.end()) {
    copy->second = bytes;
  } else if (copies_.size() < max_copies && Reserve(page_bytes(), kMaxBytes / 3)) {
    copies_.emplace(page, bytes);
  }
}

// Changes a part of one origin.
void PageOrigins::Patch(uint64_t offset, std::string_view bytes) {
  const uint64_t page = offset / page_bytes();
  const auto copy = copies_.find(page);
  if (copy == copies_.end() && HashAt(page) != HashOfPage(ZeroPage())) return Set(page, kUnknown, {}, 0);
  std::string origin(copy == copies_.end() ? ZeroPage() : copy->second);
  origin.replace(offset % page_bytes(), bytes.size(), bytes);
  Set(page, HashOfPage(origin), origin, kMaxCopiesForReads);
}

void PageOrigins::MarkWritten(Range range, std::vector<bool> Mapped::* bytes) {
  for (auto it = mapped_.lower_bound(range.begin / page_bytes());
       it != mapped_.end() && it->first * page_bytes() < range.end; ++it) {
    const uint64_t begin = it->first * page_bytes();
    std::vector<bool>& bits = it->second.*bytes;
    bits.resize(page_bytes());
    for (uint64_t at = std::max(begin, range.begin); at < std::min(begin + page_bytes(), range.end); ++at)
      bits[at - begin] = true;
  }
}

void PageOrigins::MoveWritten(Range range, std::vector<bool> Mapped::* from, std::vector<bool> Mapped::* to) {
  for (auto it = mapped_.lower_bound(range.begin / page_bytes());
       it != mapped_.end() && it->first * page_bytes() < range.end; ++it) {
    const uint64_t begin = it->first * page_bytes();
    std::vector<bool>& bits = it->second.*from;
    if (to != nullptr && !bits.empty()) (it->second.*to).resize(page_bytes());
    for (uint64_t at = std::max(begin, range.begin); at < std::min(begin + bits.size(), range.end); ++at) {
      if (to != nullptr && bits[at - begin]) (it->second.*to)[at - begin] = true;
      bits[at - begin] = false;
    }
  }
}

// ---- What happens to the kernel's pages

void PageOrigins::NoteRead(Range range, const BufferList& data) {
  std::string pieces;  // Of a page that spans slices.
  const auto add = [&](uint64_t offset, std::string_view bytes) {
    if (bytes.size() < page_bytes()) bytes = pieces.append(bytes);
    if (bytes.size() < page_bytes()) return;
    const uint64_t hash = HashOfPage(bytes), page = offset / page_bytes();
    // A mapped page comes from the write buffer, and still derives from its old origin.
    if (const MutexLock lock(mu_); !mapped_.contains(page)) Set(page, hash, bytes, kMaxCopiesForReads);
    pieces.clear();
  };
  for (const BufferSlice& slice : data) {
    ForEachPart(range.begin, slice, add);
    range.begin += slice.size;
  }
  ForEachPart(range.begin, BufferSlice::Zeros(range.size()), add);
}

void PageOrigins::NoteWrite(uint64_t offset, const BufferSlice& data, bool direct) {
  {
    const MutexLock lock(mu_);
    MarkWritten({offset, offset + data.size}, &Mapped::dirty);
  }
  if (direct) return;
  ForEachPart(offset, data, [&](uint64_t at, std::string_view bytes) {
    const uint64_t hash = bytes.size() == page_bytes() ? HashOfPage(bytes) : kUnknown;
    const MutexLock lock(mu_);
    if (mapped_.contains(at / page_bytes())) return;
    hash != kUnknown ? Set(at / page_bytes(), hash, bytes, kMaxCopiesForWrites) : Patch(at, bytes);
  });
}

void PageOrigins::NoteWriteback(Range range, std::span<const Range> dirty, std::span<const Range> flushing) {
  const MutexLock lock(mu_);
  ++writebacks_;
  for (uint64_t at = range.begin; at < range.end; at += page_bytes()) {
    const auto [mapped, added] = mapped_.try_emplace(at / page_bytes());
    const uint64_t end = std::min(range.end, at + page_bytes());
    mapped->second.bytes = std::max(mapped->second.bytes, end - at);
    // The origin includes the earlier write(2) calls, but the committed page does not.
    if (!added) continue;
    for (const auto& [ranges, bytes] : {std::pair(dirty, &Mapped::dirty), {flushing, &Mapped::flushing}}) {
      for (const Range& written : ranges) {
        if (written.begin < end && at < written.end)
          MarkWritten({std::max(at, written.begin), std::min(end, written.end)}, bytes);
      }
    }
  }
}

void PageOrigins::NoteReplaced(Range range) {
  const MutexLock lock(mu_);
  // The kernel drops the pages within the range, so their origins do not matter, and zeroes the edges.
  const uint64_t first = (range.begin + page_bytes() - 1) / page_bytes(), end = range.end / page_bytes();
  if (first < end) mapped_.erase(mapped_.lower_bound(first), mapped_.lower_bound(end));
  const uint64_t head_end = std::min(range.end, first * page_bytes());
  for (const Range edge :
       {Range{range.begin, head_end}, {std::max(head_end, end * page_bytes()), range.end}}) {
    if (edge.begin >= edge.end) continue;
    Patch(edge.begin, ZeroPage().substr(0, edge.size()));
    if (const auto mapped = mapped_.find(edge.begin / page_bytes());
        mapped != mapped_.end() && edge.end >= mapped->first * page_bytes() + mapped->second.bytes) {
      mapped->second.bytes = std::min(mapped->second.bytes, edge.begin % page_bytes());
      if (mapped->second.bytes == 0) mapped_.erase(mapped);
    }
  }
}

void PageOrigins::NoteDiscarded() {
  const MutexLock lock(mu_);
  mapped_.clear();
}

// ---- Versions

void PageOrigins::NoteOwnVersion(uint64_t version) {
  const MutexLock lock(mu_);
  shared_ |= version != version_ && version != version_ + 1;
  version_ = version;
}

void PageOrigins::NoteCommittedVersion(uint64_t version) {
  const MutexLock lock(mu_);
  shared_ |= std::exchange(version_, version) != version;
}

std::optional<uint64_t> PageOrigins::unshared_version() const {
  const MutexLock lock(mu_);
  return shared_ ? std::nullopt : std::optional(version_);
}

// ---- Flushing

void PageOrigins::NoteFlushing(Range range) {
  const MutexLock lock(mu_);
  MoveWritten(range, &Mapped::dirty, &Mapped::flushing);
}

void PageOrigins::NoteStored(Range range) {
  const MutexLock lock(mu_);
  MoveWritten(range, &Mapped::flushing, nullptr);
}

bool PageOrigins::HasMappedPages() const {
  const MutexLock lock(mu_);
  return !mapped_.empty();
}

std::vector<Range> PageOrigins::ListMappedPages(Range range) const {
  std::vector<Range> pages;
  const MutexLock lock(mu_);
  for (auto it = mapped_.lower_bound((range.begin + page_bytes() - 1) / page_bytes());
       it != mapped_.end() && it->first * page_bytes() < range.end; ++it)
    pages.push_back({it->first * page_bytes(), it->first * page_bytes() + it->second.bytes});
  return pages;
}

std::optional<std::string> PageOrigins::Merge(uint64_t offset, std::string_view ours,
                                              std::string_view committed) const {
  const uint64_t page = offset / page_bytes();
  std::optional<std::string> origin;
  std::vector<bool> written;
  RelockableMutexLock lock(mu_);
  const uint64_t hash = HashAt(page);
  if (const auto copy = copies_.find(page); copy != copies_.end()) origin = copy->second;
  if (const auto mapped = mapped_.find(page); mapped != mapped_.end()) written = mapped->second.flushing;
  lock.Unlock();

  std::string merged(ours);
  if (hash == HashOfPage(committed)) return merged;
  written.resize(page_bytes());
  bool differs = false;
  for (size_t i = 0; i < ours.size() && !differs; ++i) differs = !written[i] && ours[i] != committed[i];
  if (!differs) return merged;
  if (!origin && hash != kUnknown)
    origin = GuessOrigin(merged + std::string(page_bytes() - ours.size(), '\0'), committed, hash);
  if (!origin) return std::nullopt;
  for (size_t i = 0; i < ours.size(); ++i) {
    if (!written[i] && ours[i] == (*origin)[i]) merged[i] = committed[i];
  }
  return merged;
}

void PageOrigins::NoteCommitted(uint64_t offset, std::string_view ours, bool rewritten) {
  std::string page(ours);
  page.resize(page_bytes());
  const uint64_t hash = HashOfPage(page);
  const MutexLock lock(mu_);
  const auto mapped = mapped_.find(offset / page_bytes());
  if (mapped == mapped_.end() || (rewritten && ours.size() < mapped->second.bytes)) return;
  Set(mapped->first, hash, page, kMaxCopiesForReads);
  if (!rewritten) mapped_.erase(mapped);
}

}  // namespace curvefs::data
