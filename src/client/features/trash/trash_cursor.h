// TrashCursor reads the trash of all partitions, the oldest deletion first. Not thread-safe.
#pragma once

#include <deque>
#include <optional>
#include <vector>

#include "client/meta/meta_client.h"

namespace curvefs::client {

class TrashCursor {
 public:
  struct Options {
    Timestamp from;                                       // Earlier deletions are skipped.
    uint32_t page_entries = meta::kMaxTrashEntriesPerOp;  // Per request.
    bool current = false;  // Includes the deletions that mounts have not committed yet, and new partitions.
  };
  // `meta` must outlive the cursor.
  TrashCursor(NamespaceClient& meta, const Options& options);

  // Returns nullopt after the last entry.
  Result<std::optional<meta::TrashEntry>> Next();

 private:
  struct Partition {
    std::optional<meta::ListTrashOp> next_page;  // nullopt after the last page.
    std::deque<meta::TrashEntry> entries;
  };

  NamespaceClient& meta_;
  std::vector<Partition> partitions_;
};

// Deletes entries from the trash permanently, and returns how many of them still existed.
Result<uint64_t> DropFromTrash(NamespaceClient& meta, std::span<const meta::TombstoneId> ids);

}  // namespace curvefs::client
