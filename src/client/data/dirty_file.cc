#include "client/data/dirty_file.h"

#include <algorithm>
#include <utility>

namespace curvefs::data {

Uncommitted DirtyFile::GetUncommitted() const {
  const MutexLock lock(mu);
  const uint64_t end = std::max(dirty.end(), withdrawn ? 0 : flushing.end());
  uint64_t visible_end = hidden_from < end ? 0 : end;
  for (const DirtyMap* map : {&dirty, &flushing}) {
    if (hidden_from >= end || (withdrawn && map == &flushing)) break;
    // Another mount may have truncated the file since the offset of the hidden data was chosen.
    if (const auto below = map->Collect(0, hidden_from); !below.empty())
      visible_end = std::max(visible_end, below.back().end());
  }
  if (origins_) visible_end = std::min(visible_end, written_end);  // A mapping cannot extend the file.
  return {.end = end,
          .bytes = dirty.bytes() + (withdrawn ? 0 : flushing.bytes()),
          .written = written_,
          .attributes = attributes_ ? std::optional(*attributes_) : std::nullopt,
          .discards = discards,
          .visible_end = visible_end};
}

void DirtyFile::Insert(uint64_t offset, const BufferSlice& data, const WriteOptions& options) {
  if (empty() && discarding.empty()) {
    base_version_ = std::max(options.version, own_versions_.to);
    requires_unchanged_ = false;
    written_end = 0;
  }
  const uint64_t end = offset + data.size;
  if (!options.from_page_cache) written_end = std::max(written_end, end);
  // The rest of a page that has a gap cannot be merged, so it counts as a write.
  if (origins_ && options.from_page_cache && offset % PageOrigins::page_bytes() == 0) {
    origins_->NoteWriteback({offset, end}, dirty.Runs(offset, end, /*zeros=*/false),
                            withdrawn ? std::vector<Range>() : flushing.Runs(offset, end, /*zeros=*/false));
  } else if (origins_) {
    origins_->NoteWrite(offset, data, options.direct || options.from_page_cache);
  }
  dirty.Insert(offset, data);
  dirty_bytes = dirty.bytes();
  if (!options.time) return;
  // Each write gets a distinct mtime, because the kernel drops cached pages only when the mtime changes. A
  // larger difference means that the clock was set back. The commit enforces this rule too, but stat(2) may
  // have shown the time by then.
  constexpr int64_t kMaxAheadNs = 20'000'000;
  Timestamp time = *options.time;
  for (const Timestamp last : {last_written_, options.previous_mtime}) {
    if (last >= time && last.ns - time.ns <= kMaxAheadNs) time.ns = last.ns + 1;
  }
  written_ = last_written_ = time;
  if (attributes_) attributes_->mtime.reset();
}

void DirtyFile::Discard() {
  const MutexLock lock(mu);
  DiscardLocked();
}

void DirtyFile::DiscardLocked() {
  ++discards;
  withdrawn = !flushing.empty();
  dirty.Clear();
  discarding.Clear();
  dirty_bytes = 0;
  space_error = Code::kOk;
  written_.reset();
  attributes_.reset();
  own_versions_ = {};  // Lost commits have not used their version numbers.
  if (origins_) origins_->NoteDiscarded();
}

void DirtyFile::Refuse(Code why) {
  if (withdrawn) return;
  DiscardLocked();
  refusal_ = why;
}

bool DirtyFile::SetAttributes(const meta::SetAttrOp& set) {
  const MutexLock lock(mu);
  if (dirty.empty()) return false;
  attributes_ = std::make_unique<meta::SetAttrOp>(set);
  return true;
}

void DirtyFile::ClearAttributes(const meta::SetAttrOp& set) {
  const MutexLock lock(mu);
  if (attributes_ && *attributes_ == set) attributes_.reset();
}

void DirtyFile::ClearWriteTime() {
  const MutexLock lock(mu);
  written_.reset();
  last_written_ = {};
}

void DirtyFile::RequireUnchanged() {
  const MutexLock lock(mu);
  requires_unchanged_ = true;
}

void DirtyFile::CheckUnchanged(uint64_t version) {
  const MutexLock lock(mu);
  if (requires_unchanged_ && !empty() && !committing_ && !truncating_ && version > base_version_)
    Refuse(Code::kStale);
}

void DirtyFile::BeginTruncation() {
  const MutexLock lock(mu);
  truncating_ = true;
}

void DirtyFile::EndTruncation(uint64_t version) {
  const MutexLock lock(mu);
  truncating_ = false;
  if (origins_ && version != 0) origins_->NoteOwnVersion(version);
  if (version == base_version_ + 1) ++base_version_;
}

void DirtyFile::SetOrigins(std::shared_ptr<PageOrigins> origins) {
  const MutexLock lock(mu);
  if (origins == origins_ || (origins_ && origins_->HasMappedPages())) return;
  origins_ = std::move(origins);
  // A commit may have ended since the caller read the version.
  const auto version = origins_ ? origins_->unshared_version() : std::nullopt;
  if (version && own_versions_.from <= *version) {
    for (uint64_t own = *version + 1; own <= own_versions_.to; ++own) origins_->NoteOwnVersion(own);
  }
}

std::shared_ptr<PageOrigins> DirtyFile::origins() const {
  const MutexLock lock(mu);
  return origins_;
}

void DirtyFile::NoteOwnVersion(uint64_t version) {
  if (const auto tracked = origins()) tracked->NoteOwnVersion(version);
}

void DirtyFile::BeginSynchronousWrite(std::optional<uint64_t> length, bool acknowledged) {
  const MutexLock lock(mu);
  acknowledged_ = acknowledged;
  expected_length_ = length;
}

void DirtyFile::HideFrom(uint64_t offset) {
  const MutexLock lock(mu);
  hidden_from = offset;
}

void DirtyFile::EndSynchronousWrite(Range failed) {
  const MutexLock lock(mu);
  acknowledged_ = true;
  expected_length_.reset();
  if (failed.size() == 0) return;
  dirty.Remove(failed.begin, failed.end, nullptr);
  dirty_bytes = dirty.bytes();
  space_error = Code::kOk;
}

VersionRun DirtyFile::GetOwnVersions() const {
  const MutexLock lock(mu);
  return own_versions_;
}

bool DirtyFile::IsOvertaken(uint64_t version) const {
  const MutexLock lock(mu);
  return version > (committing_ ? std::max(base_version_, own_versions_.to) + 1 : own_versions_.to) &&
         (committing_ || own_versions_.to > 0);
}

void DirtyFile::AwaitCommit(SteadyTime deadline) {
  const MutexLock lock(mu);
  while (committing_ && commit_ended_.WaitUntil(mu, deadline)) {
  }
}

bool DirtyFile::BeginCommit(meta::AppendRequest* request) {
  const MutexLock lock(mu);
  CURVEFS_CHECK(!committing_);
  if (withdrawn || forgotten) return false;
  committing_ = true;
  request->written = written_;
  request->length = expected_length_;
  if (attributes_) request->attributes = *attributes_;
  if (requires_unchanged_) request->version = base_version_;
  request->acknowledged = acknowledged_;
  return true;
}

void DirtyFile::EndCommit(const meta::AppendRequest& sent, const meta::AppendReply* committed) {
  const MutexLock lock(mu);
  CURVEFS_CHECK(std::exchange(committing_, false));
  commit_ended_.NotifyAll();
  if (committed == nullptr || withdrawn) return;
  if (written_ == sent.written) written_.reset();
  if (attributes_ && *attributes_ == sent.attributes) attributes_.reset();
  if (expected_length_ && sent.length) expected_length_ = committed->inode.length;
  if (committed->inode.version == base_version_ + 1) ++base_version_;
  if (committed->inode.version != own_versions_.to + 1) own_versions_.from = committed->inode.version - 1;
  own_versions_.to = committed->inode.version;
  if (origins_) origins_->NoteOwnVersion(committed->inode.version);
}

}  // namespace curvefs::data
