#include "meta/kv/pair_map.h"

#include <algorithm>
#include <cstring>

#include "common/base/bytes.h"
#include "common/base/limits.h"

namespace curvefs::kv {
namespace {

constexpr size_t kMaxPageBytes = 2048;  // A page with a single pair may be larger.
constexpr size_t kPageGrowthBytes = 128;
constexpr size_t kSlotBytes = 2 * sizeof(uint16_t);
static_assert(kMaxKey <= UINT16_MAX && kMaxPageBytes <= UINT16_MAX);

size_t CommonLength(std::string_view a, std::string_view b) {
  return static_cast<size_t>(std::ranges::mismatch(a, b).in1 - a.begin());
}

// Within a page, keys usually differ in their first bytes, where this is faster than a call of memcmp.
int CompareSuffixes(std::string_view a, std::string_view b) {
  const size_t common = CommonLength(a, b);
  if (common == a.size() || common == b.size()) return static_cast<int>(a.size() - b.size());
  return static_cast<unsigned char>(a[common]) - static_cast<unsigned char>(b[common]);
}

std::pair<uint64_t, uint64_t> HeadOfKey(std::string_view prefix, std::string_view suffix = {}) {
  char bytes[16] = {};
  const size_t copied = prefix.copy(bytes, sizeof bytes);
  suffix.copy(bytes + copied, sizeof bytes - copied);
  return {std::byteswap(GetLe<uint64_t>(bytes)), std::byteswap(GetLe<uint64_t>(bytes + 8))};
}

}  // namespace

// The header of a page. It is followed by the common prefix, the slots, and the data. The data of a pair is
// the rest of its key and then its value. A slot holds the offset of that data and the length of that rest.
class PairMap::Page {
 public:
  uint32_t capacity = 0;  // This and `bytes` exclude the header.
  uint32_t bytes = 0;
  uint16_t count = 0, prefix_length = 0;

  char* body() { return reinterpret_cast<char*>(this + 1); }
  const char* body() const { return reinterpret_cast<const char*>(this + 1); }
  std::string_view prefix() const { return {body(), prefix_length}; }
  std::string_view suffix(size_t slot) const {
    return {body() + DataAt(slot), GetLe<uint16_t>(body() + SlotAt(slot) + sizeof(uint16_t))};
  }
  std::string_view value(size_t slot) const { return {suffix(slot).end(), body() + DataAt(slot + 1)}; }

  int CompareFirstKey(std::string_view key) const {
    if (const int order = prefix().compare(key.substr(0, prefix_length)); order != 0) return order;
    return suffix(0).compare(key.substr(prefix_length));
  }

  struct Position {
    size_t slot;  // Of the first key that is not less than the wanted one.
    bool found;
  };
  Position Search(std::string_view key) const {
    if (const int order = key.substr(0, prefix_length).compare(prefix()); order != 0)
      return {order < 0 ? size_t{0} : count, false};
    key.remove_prefix(prefix_length);
    size_t low = 0;
    for (size_t high = count; low < high;) {
      const size_t middle = (low + high) / 2;
      const int order = CompareSuffixes(suffix(middle), key);
      if (order == 0) return {middle, true};
      if (order < 0) low = middle + 1;
      if (order > 0) high = middle;
    }
    return {low, false};
  }

  // The remaining methods require enough capacity.
  void Insert(size_t slot, std::string_view rest_of_key, std::string_view new_value) {
    const size_t length = rest_of_key.size() + new_value.size(), at = DataAt(slot);
    const size_t offset = at - SlotAt(count);
    Splice(at, 0, kSlotBytes + length);
    std::memmove(body() + SlotAt(slot + 1), body() + SlotAt(slot), at - SlotAt(slot));
    std::ranges::copy(new_value, std::ranges::copy(rest_of_key, body() + at + kSlotBytes).out);
    ++count;
    SetSlot(slot, offset, rest_of_key.size());
    ShiftOffsets(slot + 1, length);
  }
  void Replace(size_t slot, std::string_view new_value) {
    const std::string_view old = value(slot);
    const auto at = static_cast<size_t>(old.data() - body());
    if (old.size() != new_value.size()) {
      Splice(at, old.size(), new_value.size());
      ShiftOffsets(slot + 1, new_value.size() - old.size());
    }
    std::ranges::copy(new_value, body() + at);
  }
  void Remove(size_t slot) {
    const size_t at = DataAt(slot), length = DataAt(slot + 1) - at;
    std::memmove(body() + SlotAt(slot), body() + SlotAt(slot + 1), at - SlotAt(slot + 1));
    Splice(at - kSlotBytes, kSlotBytes + length, 0);
    --count;
    ShiftOffsets(slot, -length);
  }
  void SetSlot(size_t slot, size_t offset, size_t suffix_length) {
    const uint16_t fields[] = {static_cast<uint16_t>(offset), static_cast<uint16_t>(suffix_length)};
    std::memcpy(body() + SlotAt(slot), fields, kSlotBytes);
  }
  size_t SlotAt(size_t slot) const { return prefix_length + slot * kSlotBytes; }

 private:
  size_t DataAt(size_t slot) const {
    return slot == count ? bytes : SlotAt(count) + GetLe<uint16_t>(body() + SlotAt(slot));
  }
  // Replaces `removed` bytes at `at` with `added` uninitialized ones.
  void Splice(size_t at, size_t removed, size_t added) {
    std::memmove(body() + at + added, body() + at + removed, bytes - at - removed);
    bytes = static_cast<uint32_t>(bytes + added - removed);
  }
  // A negative `delta` is given in two's complement.
  void ShiftOffsets(size_t from, size_t delta) {
    for (char *slot = body() + SlotAt(from), *end = body() + SlotAt(count); slot != end; slot += kSlotBytes) {
      const auto offset = static_cast<uint16_t>(GetLe<uint16_t>(slot) + delta);
      std::memcpy(slot, &offset, sizeof offset);
    }
  }
};

// The pairs of pages that are being rebuilt. The values point into those pages.
struct PairMap::Contents {
  struct Pair {
    size_t key_at, key_length;
    std::string_view value;
  };
  std::string keys;
  std::vector<Pair> pairs;

  std::string_view key(size_t i) const { return {keys.data() + pairs[i].key_at, pairs[i].key_length}; }
  void Add(std::string_view prefix, std::string_view suffix, std::string_view value) {
    pairs.push_back({keys.size(), prefix.size() + suffix.size(), value});
    keys.append(prefix).append(suffix);
  }
  void Add(const Page& page, size_t begin, size_t end) {
    for (size_t slot = begin; slot < end; ++slot) Add(page.prefix(), page.suffix(slot), page.value(slot));
  }
};

inline PairMap::Key::Key(std::string_view key) : head(HeadOfKey(key)), text(key) {}

inline bool PairMap::ByFirstKey::operator()(const Entry& a, const Entry& b) const {
  if (a.head != b.head) return a.head < b.head;
  return a.page->CompareFirstKey(std::string(b.page->prefix()).append(b.page->suffix(0))) < 0;
}
inline bool PairMap::ByFirstKey::operator()(const Entry& entry, const Key& key) const {
  return entry.head != key.head ? entry.head < key.head : entry.page->CompareFirstKey(key.text) < 0;
}
inline bool PairMap::ByFirstKey::operator()(const Key& key, const Entry& entry) const {
  return entry.head != key.head ? key.head < entry.head : entry.page->CompareFirstKey(key.text) > 0;
}

PairMap::~PairMap() {
  for (const Entry& entry : index_) Free(entry.page);
}

uint64_t PairMap::memory_bytes() const {
  constexpr uint64_t kOverheadPerPage = 52;  // The allocator's header and the entry in the index.
  return page_bytes_ + index_.size() * kOverheadPerPage;
}

PairMap::Index::const_iterator PairMap::PageOf(std::string_view key) const {
  const auto after = index_.upper_bound(Key(key));
  return after == index_.begin() ? after : std::prev(after);
}

PairMap::Page* PairMap::Allocate(size_t bytes) {
  const size_t total = (sizeof(Page) + bytes + kPageGrowthBytes - 1) / kPageGrowthBytes * kPageGrowthBytes;
  page_bytes_ += total;
  return new (memory_->allocate(total, alignof(Page)))
      Page{.capacity = static_cast<uint32_t>(total - sizeof(Page))};
}

void PairMap::Free(Page* page) {
  const size_t total = sizeof(Page) + page->capacity;
  page_bytes_ -= total;
  memory_->deallocate(page, total, alignof(Page));
}

PairMap::Page* PairMap::Resize(Index::const_iterator at, size_t bytes) {
  Page* old = at->page;
  if (bytes <= old->capacity && old->capacity - bytes < std::max(2 * kPageGrowthBytes, bytes / 2)) return old;
  Page* page = Allocate(bytes);
  *page = {page->capacity, old->bytes, old->count, old->prefix_length};
  std::memcpy(page->body(), old->body(), old->bytes);
  at->page = page;
  Free(old);
  return page;
}

void PairMap::AddPages(const Contents& contents, size_t begin, size_t end) {
  const std::string_view first = contents.key(begin);
  const size_t prefix = CommonLength(first, contents.key(end - 1));
  size_t bytes = prefix;
  for (size_t i = begin; i < end; ++i)
    bytes += kSlotBytes + contents.pairs[i].key_length - prefix + contents.pairs[i].value.size();
  if (bytes > kMaxPageBytes && end - begin > 1) {
    AddPages(contents, begin, (begin + end) / 2);
    return AddPages(contents, (begin + end) / 2, end);
  }
  Page* page = Allocate(bytes);
  *page = {page->capacity, static_cast<uint32_t>(bytes), static_cast<uint16_t>(end - begin),
           static_cast<uint16_t>(prefix)};
  first.copy(page->body(), prefix);
  char* const data = page->body() + page->SlotAt(page->count);
  char* out = data;
  for (size_t i = begin; i < end; ++i) {
    const std::string_view suffix = contents.key(i).substr(prefix);
    page->SetSlot(i - begin, static_cast<size_t>(out - data), suffix.size());
    out = std::ranges::copy(contents.pairs[i].value, std::ranges::copy(suffix, out).out).out;
  }
  index_.insert({HeadOfKey(first), page});
}

std::optional<std::string_view> PairMap::Find(std::string_view key) const {
  const auto at = PageOf(key);
  if (at == index_.end()) return std::nullopt;
  const auto [slot, found] = at->page->Search(key);
  return found ? std::optional(at->page->value(slot)) : std::nullopt;
}

void PairMap::Set(std::string_view key, std::string_view value) {
  const auto at = PageOf(key);
  Page* page = at == index_.end() ? nullptr : at->page;
  const auto [slot, found] = page != nullptr ? page->Search(key) : Page::Position{0, false};
  const size_t growth = found ? value.size() - page->value(slot).size() : key.size() + value.size();
  size_ += !found;
  key_value_bytes_ += growth;

  if (page != nullptr && key.starts_with(page->prefix())) {
    const size_t bytes = page->bytes + growth + (found ? 0 : kSlotBytes - page->prefix_length);
    if (bytes <= kMaxPageBytes && page->bytes <= kMaxPageBytes) {
      page = Resize(at, std::max<size_t>(bytes, page->bytes));
      if (slot == 0) at->head = HeadOfKey(key);
      return found ? page->Replace(slot, value) : page->Insert(slot, key.substr(page->prefix_length), value);
    }
  }
  // A large pair gets a page of its own, so the preceding page need not be rebuilt.
  if (page != nullptr && slot == page->count && std::max<size_t>(page->bytes, value.size()) > kMaxPageBytes)
    page = nullptr;
  Contents contents;
  if (page != nullptr) contents.Add(*page, 0, slot);
  contents.Add({}, key, value);
  if (page != nullptr) {
    contents.Add(*page, slot + found, page->count);
    index_.erase(at);
  }
  AddPages(contents, 0, contents.pairs.size());
  if (page != nullptr) Free(page);
}

void PairMap::Erase(std::string_view key) {
  const auto at = PageOf(key);
  if (at == index_.end()) return;
  Page* page = at->page;
  const auto [slot, found] = page->Search(key);
  if (!found) return;
  --size_;
  key_value_bytes_ -= key.size() + page->value(slot).size();
  if (page->count == 1) {
    index_.erase(at);
    return Free(page);
  }
  page->Remove(slot);
  if (slot == 0) at->head = HeadOfKey(page->prefix(), page->suffix(0));
  Resize(at, page->bytes);
  MergeIfSmall(at);
}

void PairMap::MergeIfSmall(Index::const_iterator at) {
  if (at->page->bytes > kMaxPageBytes / 4) return;
  const auto next = std::next(at);
  if (next == index_.end() || at->page->bytes + next->page->bytes > kMaxPageBytes / 4) return;
  Page *left = at->page, *right = next->page;
  Contents contents;
  contents.Add(*left, 0, left->count);
  contents.Add(*right, 0, right->count);
  index_.erase(at, std::next(next));
  AddPages(contents, 0, contents.pairs.size());
  Free(left);
  Free(right);
}

PairMap::Cursor::Cursor(const PairMap& map, std::string_view key)
    : page_(map.PageOf(key)), end_(map.index_.end()) {
  if (!valid()) return;
  slot_ = page_->page->Search(key).slot;
  LoadKey();
}

std::string_view PairMap::Cursor::value() const {
  return page_->page->value(slot_);
}

void PairMap::Cursor::Next() {
  ++slot_;
  LoadKey();
}

void PairMap::Cursor::LoadKey() {
  if (slot_ == page_->page->count) {
    ++page_;
    slot_ = 0;
  }
  if (valid()) key_.assign(page_->page->prefix()).append(page_->page->suffix(slot_));
}

}  // namespace curvefs::kv
