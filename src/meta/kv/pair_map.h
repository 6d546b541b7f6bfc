// PairMap is the ordered map of the memory engine. It stores adjacent pairs together in pages of about 2 KiB,
// with the common prefix of their keys stored once. A pair therefore costs little more than its value.
//
// Not thread-safe, but const methods may run concurrently. A modification invalidates all cursors and views.
#pragma once

#include <absl/container/btree_set.h>

#include <cstdint>
#include <memory_resource>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace curvefs::kv {

class PairMap {
  class Page;
  // The first 16 bytes of a key as big-endian numbers, padded with zeros. They decide most comparisons, so a
  // search of the index rarely reads a page.
  using Head = std::pair<uint64_t, uint64_t>;
  struct Key {
    explicit Key(std::string_view key);
    Head head;
    std::string_view text;
  };
  // The fields are mutable for changes that preserve the order of the index.
  struct Entry {
    mutable Head head;  // Of the page's first key.
    mutable Page* page;
  };
  // Orders the pages, none of which is empty, by their first keys.
  struct ByFirstKey {
    using is_transparent = void;
    bool operator()(const Entry& a, const Entry& b) const;
    bool operator()(const Entry& entry, const Key& key) const;
    bool operator()(const Key& key, const Entry& entry) const;
  };
  using Index = absl::btree_set<Entry, ByFirstKey, std::pmr::polymorphic_allocator<Entry>>;

 public:
  // Takes all memory from `memory`, which must outlive the map.
  explicit PairMap(std::pmr::memory_resource* memory) : memory_(memory), index_(memory) {}
  ~PairMap();
  PairMap(const PairMap&) = delete;
  PairMap& operator=(const PairMap&) = delete;

  std::optional<std::string_view> Find(std::string_view key) const;
  // `key` has at most kMaxKey bytes. Neither argument may point into the map.
  void Set(std::string_view key, std::string_view value);
  void Erase(std::string_view key);

  // Visits the pairs in key order.
  class Cursor {
   public:
    // Starts at the first key that is not less than `key`.
    Cursor(const PairMap& map, std::string_view key);
    bool valid() const { return page_ != end_; }
    // These require valid(). Next invalidates key().
    std::string_view key() const { return key_; }
    std::string_view value() const;
    void Next();

   private:
    void LoadKey();

    Index::const_iterator page_, end_;
    size_t slot_ = 0;
    std::string key_;
  };

  uint64_t size() const { return size_; }
  uint64_t key_value_bytes() const { return key_value_bytes_; }  // With the full length of each key.
  uint64_t memory_bytes() const;                                 // Includes an estimate for the allocator.

 private:
  struct Contents;

  // Returns the page that would hold `key`, or the end if there are no pages.
  Index::const_iterator PageOf(std::string_view key) const;
  Page* Allocate(size_t bytes);
  void Free(Page* page);
  // Gives the page a capacity that suits `bytes`, which must cover its current contents.
  Page* Resize(Index::const_iterator at, size_t bytes);
  // Stores the pairs [begin, end) of `contents` in new pages.
  void AddPages(const Contents& contents, size_t begin, size_t end);
  void MergeIfSmall(Index::const_iterator at);

  std::pmr::memory_resource* const memory_;
  Index index_;
  uint64_t size_ = 0, key_value_bytes_ = 0, page_bytes_ = 0;
};

}  // namespace curvefs::kv
