#include "client/data/page_merger.h"

#include <algorithm>
#include <utility>

#include "common/base/injected_bug.h"

namespace curvefs::data {
namespace {

std::string Concatenate(const BufferList& list) {
  std::string bytes(TotalSize(list), '\0');
  CopyOut(list, bytes.data());
  return bytes;
}

}  // namespace

PageMerger::PageMerger(const DataPart& shared, Reader& reader, DirtyFile& file,
                       std::span<const meta::ChunkRecord> records)
    : DataPart(shared), reader_(reader), file_(file), origins_(file.origins()) {
  if (!origins_ || !origins_->HasMappedPages() || InjectedBug("store_whole_pages")) return;
  file.flush_mu.AssertHeld();
  for (const meta::ChunkRecord& record : records) {
    for (const Range& mapped : origins_->ListMappedPages({record.offset, record.end()})) {
      // A part is missing if the page has been written back since this flush began.
      const std::vector<Range> runs = file.being_stored().Runs(mapped.begin, mapped.end, /*zeros=*/false);
      if (runs.empty() || runs.front().begin != mapped.begin) continue;
      const Range range = runs.front();
      Page& page = pages_.emplace_back(range);
      for (Segment& segment : file.being_stored().Collect(range.begin, range.end))
        page.bytes.push_back(std::move(segment.bytes));
    }
  }
  std::ranges::sort(pages_, {}, [](const Page& page) { return page.range.begin; });
}

Result<uint64_t> PageMerger::Prepare() {
  if (const auto version = origins_->unshared_version(); std::exchange(is_first_attempt_, false) && version)
    return *version;
  ASSIGN_OR_RETURN(const meta::Inode inode, index_.GetInode(file_.inode));
  origins_->NoteCommittedVersion(inode.version);
  // A mapping cannot extend a file, so another mount has truncated it.
  const Range hull{pages_.front().range.begin, pages_.back().range.end};
  const uint64_t written_end = [&] {
    const MutexLock lock(file_.mu);
    return file_.written_end;
  }();
  if (hull.end > std::max(inode.length, written_end)) return Fail(Refuse());
  // The other mounts usually work elsewhere in the file, so a retry need not compare the pages again.
  ASSIGN_OR_RETURN(auto records, index_.Records(file_.inode, hull.begin, hull.size()));
  const auto identity = [&](const meta::ChunkRecord& r) {
    return std::tuple(r.sequence, r.offset, meta::EncodeChunk(file_.inode, r));
  };
  if (!compared_ || !std::ranges::equal(records, *compared_, {}, identity, identity)) {
    io_.DeleteObjects(std::exchange(merged_, {}));
    ASSIGN_OR_RETURN(const std::vector<Segment> pages, MergePages());
    RETURN_IF_ERROR(StoreMerged(pages));
    compared_ = std::move(records);
  }
  return inode.version;
}

// Returns the pages that must differ from those in the write buffer.
Result<std::vector<Segment>> PageMerger::MergePages() {
  constexpr uint64_t kMaxReadBytes = 1 << 20;
  const uint64_t page_bytes = PageOrigins::page_bytes();
  std::vector<Segment> merged;
  for (auto first = pages_.begin(), last = first; first != pages_.end(); first = last) {
    Range run{first->range.begin, first->range.begin};
    for (; last != pages_.end() && last->range.begin == run.end && run.size() < kMaxReadBytes; ++last)
      run.end += page_bytes;
    ASSIGN_OR_RETURN(const BufferList list, reader_.ReadCommitted(file_.inode, run));
    const std::string committed = Concatenate(list);
    for (const Page& page : std::span(first, last)) {
      const std::string ours = Concatenate(page.bytes);
      const std::optional<std::string> result =
          origins_->Merge(page.range.begin, ours,
                          std::string_view(committed).substr(page.range.begin - run.begin, page_bytes));
      if (!result) return Fail(Refuse());
      if (*result != ours) merged.push_back({page.range.begin, BufferSlice::CopyOf(*result)});
    }
  }
  return merged;
}

Status PageMerger::StoreMerged(const std::vector<Segment>& pages) {
  std::vector<Range> runs;
  for (const Segment& page : pages) {
    if (runs.empty() || runs.back().end != page.offset) runs.push_back({page.offset, page.offset});
    runs.back().end = page.end();
  }
  auto next = pages.begin();
  for (const PlannedObject& object : PlanObjects(options_.layout, runs)) {
    BufferList bytes;
    for (; next != pages.end() && next->offset < object.parts.back().end; ++next)
      bytes.push_back(next->bytes);
    ASSIGN_OR_RETURN(const ObjectId id, index_.AllocateObjectIds(file_.inode, 1));
    ASSIGN_OR_RETURN(const auto records, io_.PutObject(file_.inode, object, bytes, id, /*compaction=*/0));
    std::ranges::copy(records, std::back_inserter(merged_));
  }
  return {};
}

Status PageMerger::Refuse() {
  ++counters_.refusals;
  const MutexLock lock(file_.mu);
  file_.Refuse(Code::kBusy);
  return Code::kNotFound;
}

void PageMerger::Finish() {
  for (const Page& page : pages_) {
    const std::string ours = Concatenate(page.bytes);
    const MutexLock lock(file_.mu);
    const bool rewritten = file_.dirty.Covers(page.range.begin, page.range.end);
    origins_->NoteCommitted(page.range.begin, ours, rewritten);
    if (rewritten) continue;
    // The kernel's page also has the write(2) calls that have followed the start of the flush.
    for (const Segment& later :
         file_.dirty.Collect(page.range.begin, page.range.begin + PageOrigins::page_bytes()))
      origins_->NoteWrite(later.offset, later.bytes, /*direct=*/false);
  }
}

}  // namespace curvefs::data
