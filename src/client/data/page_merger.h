// PageMerger prepares one commit of a flush for the case that it has mapped pages (see page_origins.h). It
// finds the version that the file must still have, and stores the merged pages as further records.
//
// Not thread-safe. The caller holds the file's flush lock for the lifetime of the object.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "client/data/data_part.h"
#include "client/data/reader.h"

namespace curvefs::data {

class PageMerger : private DataPart {
 public:
  // `records` are those of the commit. The references must outlive this object.
  PageMerger(const DataPart& shared, Reader& reader, DirtyFile& file,
             std::span<const meta::ChunkRecord> records);

  bool empty() const { return pages_.empty(); }  // The commit has no mapped pages.
  // Returns the version on which the commit must be conditional, and updates merged(). Call it again after
  // the condition has failed. If a page cannot be merged, refuses the file's data and returns kNotFound.
  Result<uint64_t> Prepare();
  // These records must follow the others in the commit.
  const std::vector<meta::ChunkRecord>& merged() const { return merged_; }
  // Call after the commit has succeeded.
  void Finish();

 private:
  struct Page {
    Range range;
    BufferList bytes;
  };
  Result<std::vector<Segment>> MergePages();
  Status StoreMerged(const std::vector<Segment>& pages);
  Status Refuse();

  Reader& reader_;
  DirtyFile& file_;
  const std::shared_ptr<PageOrigins> origins_;
  std::vector<Page> pages_;  // Ordered by offset.
  bool is_first_attempt_ = true;
  std::optional<std::vector<meta::ChunkRecord>> compared_;  // The committed records that `merged_` includes.
  std::vector<meta::ChunkRecord> merged_;
};

}  // namespace curvefs::data
