#include "meta/kv/overlay.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "common/base/limits.h"

namespace curvefs::kv {

Status Overlay::Get(std::string_view key, std::string* value) const {
  auto it = entries_.find(key);
  if (it == entries_.end()) return base_.Get(key, value);
  if (!it->second.value) return Code::kNotFound;
  *value = *it->second.value;
  return {};
}

Status Overlay::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  auto entry = entries_.lower_bound(begin);
  auto in_range = [&] {
    return entry != entries_.end() && (end.empty() || std::string_view(entry->first) < end);
  };
  if (!in_range()) return base_.Scan(begin, end, visit);

  bool stopped = false;
  // Visits the overlay's entries before `key`. Returns false if the visitor stops the scan.
  auto visit_entries_before = [&](std::string_view key, bool to_the_end) {
    for (; in_range() && (to_the_end || std::string_view(entry->first) < key); ++entry) {
      if (entry->second.value && !visit(entry->first, *entry->second.value)) {
        stopped = true;
        return false;
      }
    }
    return true;
  };
  RETURN_IF_ERROR(base_.Scan(begin, end, [&](std::string_view key, std::string_view value) {
    if (!visit_entries_before(key, false)) return false;
    if (in_range() && entry->first == key) {  // The overlay shadows the base.
      stopped = entry->second.value && !visit(key, *entry->second.value);
      ++entry;
    } else {
      stopped = !visit(key, value);
    }
    return !stopped;
  }));
  if (!stopped) visit_entries_before({}, true);
  return {};
}

void Overlay::Put(std::string_view key, std::optional<std::string> value, uint64_t number) {
  auto it = entries_.lower_bound(key);
  if (it == entries_.end() || it->first != key) {
    entries_.emplace_hint(it, key, Entry{{std::move(value), number}, {}});
    return;
  }
  Entry& entry = it->second;
  if (entry.number != number) entry.hidden.push_back(std::move(static_cast<Version&>(entry)));
  entry.value = std::move(value);
  entry.number = number;
}

void Overlay::Add(std::string_view encoded, uint64_t number) {
  WriteBatch::ForEachTrusted(encoded, [&](RecordType type, std::string_view key, std::string_view value) {
    Put(key, type == RecordType::kSet ? std::optional(std::string(value)) : std::nullopt, number);
  });
}

void Overlay::Remove(std::string_view encoded, uint64_t number) {
  WriteBatch::ForEachTrusted(encoded, [&](RecordType, std::string_view key, std::string_view) {
    auto it = entries_.find(key);
    if (it == entries_.end()) return;
    Entry& entry = it->second;
    if (entry.number != number) {
      auto hidden = std::ranges::find(entry.hidden, number, &Version::number);
      if (hidden != entry.hidden.end()) entry.hidden.erase(hidden);
    } else if (entry.hidden.empty()) {
      entries_.erase(it);
    } else {
      static_cast<Version&>(entry) = std::move(entry.hidden.back());
      entry.hidden.pop_back();
    }
  });
}

Result<WriteBatch> Overlay::ToBatch() const {
  size_t bytes = 0;
  bool fits = entries_.size() <= kMaxBatchRecords;
  for (const auto& [key, entry] : entries_) {
    const std::string_view value = entry.value ? std::string_view(*entry.value) : std::string_view();
    fits = fits && key.size() <= kMaxKey && value.size() <= kMaxValue;
    bytes += WriteBatch::SizeOf(key, value);
  }
  if (!fits || bytes > kMaxBatchBytes)
    return Fail(Code::kTooBig,
                fmt::format("a mutation of {} records and {} bytes is too large; split it into smaller "
                            "operations",
                            entries_.size(), bytes));
  WriteBatch batch;
  batch.Reserve(bytes);
  for (const auto& [key, entry] : entries_) {
    if (entry.value) {
      batch.Set(key, *entry.value);
    } else {
      batch.Del(key);
    }
  }
  return batch;
}

}  // namespace curvefs::kv
