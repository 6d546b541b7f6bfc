#include "client/features/trash/trash_cursor.h"

#include <algorithm>
#include <map>

namespace curvefs::client {

TrashCursor::TrashCursor(NamespaceClient& meta, const Options& options) : meta_(meta) {
  const uint32_t page = std::clamp(options.page_entries, 1U, meta::kMaxTrashEntriesPerOp);
  for (const PartitionId partition : meta.KnownPartitions(options.current))
    partitions_.push_back(
        {meta::ListTrashOp{{options.from, MakeInodeId(partition, 1)}, page, options.current}});
}

Result<std::optional<meta::TrashEntry>> TrashCursor::Next() {
  std::deque<meta::TrashEntry>* oldest = nullptr;
  for (auto& [next_page, entries] : partitions_) {
    if (entries.empty() && next_page) {
      ASSIGN_OR_RETURN(auto page, meta_.Execute(*next_page));
      if (page.size() < next_page->max_entries) {
        next_page.reset();
      } else {
        next_page->from = page.back().id();
        ++next_page->from.inode.value;
        next_page->recall = false;
      }
      std::ranges::move(page, std::back_inserter(entries));
    }
    if (!entries.empty() && (oldest == nullptr || entries.front().id() < oldest->front().id()))
      oldest = &entries;
  }
  if (oldest == nullptr) return std::nullopt;
  meta::TrashEntry entry = std::move(oldest->front());
  oldest->pop_front();
  return entry;
}

Result<uint64_t> DropFromTrash(NamespaceClient& meta, std::span<const meta::TombstoneId> ids) {
  uint64_t count = 0;
  for (size_t n = 0; !ids.empty(); ids = ids.subspan(n)) {
    n = std::min<size_t>(ids.size(), meta::kMaxTrashEntriesPerOp);
    std::map<PartitionId, meta::DropTombstonesOp> requests;
    for (const meta::TombstoneId& id : ids.first(n)) requests[PartitionOf(id.inode)].ids.push_back(id);
    for (const auto& [partition, request] : requests) {
      ASSIGN_OR_RETURN(const auto dropped, meta.Execute(request));
      count += dropped.size();
      for (const auto& [tombstone, inode] : dropped) {
        if (inode.tombstones == 0 && (inode.flags & meta::kRetired) != 0) meta.ReleaseOrphan(inode.id);
      }
    }
  }
  return count;
}

}  // namespace curvefs::client
