#include "meta/model/replacement.h"

#include <algorithm>
#include <tuple>

#include "meta/model/extents.h"

namespace curvefs::meta {
namespace {

using Records = std::vector<ChunkRecord>;

const ChunkRecord* FindBySequence(const Records& records, uint64_t sequence) {
  const auto it = std::ranges::lower_bound(records, sequence, {}, &ChunkRecord::sequence);
  return it != records.end() && it->sequence == sequence ? &*it : nullptr;
}

// Compares the contents, because the sequence of a removed record can be reused.
bool IsPartOf(const ChunkRecord& part, ChunkRecord whole) {
  whole.loan = part.loan;  // Requests do not include loans.
  whole.lender = part.lender;
  if (part.offset < whole.offset || part.end() > whole.end()) return false;
  return EncodeChunk(InodeId(), part) == EncodeChunk(InodeId(), SliceRecord(whole, part.offset, part.end()));
}

bool IsCovered(uint64_t from, uint64_t to, const Ranges& by) {
  const auto left = Uncovered(from, to, by);
  return left.first >= left.second;
}

Replacement::Added Placed(ChunkRecord record, uint64_t sequence, std::pair<uint64_t, uint64_t> needed) {
  record.sequence = sequence;
  return {std::move(record), needed.first, needed.second};
}

// Returns the current range of `record`, or an empty range at its start if it was removed.
std::pair<uint64_t, uint64_t> RemainingRange(const ChunkRecord& record, const Records& now) {
  const ChunkRecord* left = FindBySequence(now, record.sequence);
  return left != nullptr ? std::pair(left->offset, left->end()) : std::pair(record.offset, record.offset);
}

// The new records must get lower sequences than every record that has since overwritten `before`.
Status PlaceMerged(const Records& now, const Records& before, const Records& after, Replacement* plan) {
  const uint64_t newest = before.back().sequence;
  if (newest > now.back().sequence) return Code::kBusy;
  std::vector<const ChunkRecord*> concerned, newer;
  for (const Records* records : {&before, &after}) {
    for (const auto& r : *records) concerned.push_back(&r);
  }
  const Ranges ranges = Union(concerned);
  for (const auto& r : now) {
    if (Overlaps(r.offset, r.end(), ranges) && FindBySequence(before, r.sequence) == nullptr)
      newer.push_back(&r);
  }
  std::vector<uint64_t> sequences;
  for (const auto& r : before) sequences.push_back(r.sequence);
  for (uint64_t next = newest + 1; sequences.size() < after.size(); ++next) {
    if (FindBySequence(now, next) == nullptr) sequences.push_back(next);
  }
  if (!newer.empty() && newer.front()->sequence < sequences.back()) return Code::kBusy;
  const Ranges overwritten = Union(newer);
  for (const auto& r : before) {
    const auto [from, to] = RemainingRange(r, now);
    if (!IsCovered(r.offset, from, overwritten) || !IsCovered(to, r.end(), overwritten)) return Code::kBusy;
  }
  for (size_t i = 0; i < after.size(); ++i) {
    plan->added.push_back(
        Placed(after[i], sequences[i], Uncovered(after[i].offset, after[i].end(), overwritten)));
  }
  return {};
}

}  // namespace

Result<Replacement> PlanReplacement(const Records& now, const Records& before, const Records& after) {
  if (std::ranges::adjacent_find(before, std::greater_equal(), &ChunkRecord::sequence) != before.end())
    return Fail(Code::kInvalid, "the records to replace are not ordered by sequence");
  Replacement plan;
  for (const auto& r : before) {
    const ChunkRecord* left = FindBySequence(now, r.sequence);
    if (left == nullptr) continue;
    if (!IsPartOf(*left, r)) return Fail(Code::kBusy);
    plan.removed.push_back(*left);
  }
  if (plan.removed.empty()) return Fail(Code::kBusy);
  const auto range = [](const ChunkRecord& r) { return std::tie(r.offset, r.len); };
  if (std::ranges::equal(before, after, {}, range, range)) {
    for (size_t i = 0; i < after.size(); ++i)
      plan.added.push_back(Placed(after[i], before[i].sequence, RemainingRange(before[i], now)));
  } else {
    RETURN_IF_ERROR(PlaceMerged(now, before, after, &plan));
  }
  return plan;
}

}  // namespace curvefs::meta
