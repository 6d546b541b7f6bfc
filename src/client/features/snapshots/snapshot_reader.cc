#include "client/features/snapshots/snapshot_reader.h"

#include <algorithm>
#include <map>

#include "meta/model/snapshots.h"

namespace curvefs::client {
namespace {

Status MalformedSnapshotPage() {
  return {Code::kIo, "a metaserver replied with a different key range than was requested"};
}

}  // namespace

Status ForEachPage(
    const std::string& prefix,
    const std::function<Result<proto::ReadSnapshotResponse>(proto::ReadSnapshotRequest)>& fetch,
    const PageVisitor& visit) {
  proto::ReadSnapshotRequest request;
  auto& range = *request.add_range();
  range.set_begin(prefix);
  range.set_end(kv::PrefixEnd(prefix));
  while (range.begin() < range.end()) {
    ASSIGN_OR_RETURN(const auto page, fetch(request));
    if (page.part_size() != 1 || page.part(0).until() <= range.begin()) return MalformedSnapshotPage();
    RETURN_IF_ERROR(visit(page.part(0)));
    range.set_begin(page.part(0).until());
  }
  return {};
}

Status ForEachRecord(SnapshotClient& client, SnapshotId snapshot, PartitionId partition, meta::KeyKind kind,
                     const std::function<Status(std::string_view key, std::string_view value)>& visit) {
  const auto fetch = [&](proto::ReadSnapshotRequest request) {
    request.set_snapshot_id(snapshot.value);
    return client.ReadSnapshot(partition, std::move(request));
  };
  const std::string prefix = meta::KindPrefix(client.context().fs, partition, kind);
  return ForEachPage(prefix, fetch, [&](const auto& page) -> Status {
    for (const auto& pair : page.pair()) RETURN_IF_ERROR(visit(pair.key(), pair.value()));
    return {};
  });
}

Status ForEachRecordIn(SnapshotClient& client, SnapshotId snapshot, PartitionId partition,
                       std::vector<KeyRange> ranges,
                       const std::function<Status(std::string_view key, std::string_view value)>& visit) {
  constexpr int kBatchedRanges = 1'000;
  while (!ranges.empty()) {
    proto::ReadSnapshotRequest request;
    request.set_snapshot_id(snapshot.value);
    for (; !ranges.empty() && request.range_size() < kBatchedRanges; ranges.pop_back()) {
      auto& range = *request.add_range();
      range.set_begin(std::move(ranges.back().first));
      range.set_end(std::move(ranges.back().second));
    }
    ASSIGN_OR_RETURN(const auto page, client.ReadSnapshot(partition, request));
    if (page.part_size() != request.range_size() || page.part(0).until() <= request.range(0).begin())
      return MalformedSnapshotPage();
    for (int i = 0; i < page.part_size(); ++i) {
      for (const auto& pair : page.part(i).pair()) RETURN_IF_ERROR(visit(pair.key(), pair.value()));
      if (page.part(i).until() < request.range(i).end())
        ranges.emplace_back(page.part(i).until(), request.range(i).end());
    }
  }
  return {};
}

Status ForEachChangedKey(SnapshotClient& client, PartitionId partition, meta::SnapshotRange range,
                         const std::function<Status(std::string_view key)>& visit) {
  proto::ReadSnapshotRequest request;
  request.mutable_changed_in()->set_from_id(range.from.value);
  request.mutable_changed_in()->set_to_id(range.to.value);
  do {
    ASSIGN_OR_RETURN(const auto page, client.ReadSnapshot(partition, request));
    if (!page.has_changed()) {  // The metaserver runs version 0.1.0.
      return ForEachRecord(client, SnapshotId(), partition, meta::KeyKind::kVersion,
                           [&](std::string_view key, std::string_view value) {
                             const auto version = meta::DecodeVersion(key, value);
                             return version && range.Contains(version->snapshot) ? visit(version->key)
                                                                                 : Status();
                           });
    }
    for (const std::string& key : page.changed().key())
      RETURN_IF_ERROR(key.size() >= meta::kKeyHeader ? visit(key) : MalformedSnapshotPage());
    request.set_cursor(page.changed().cursor());
  } while (!request.cursor().empty());
  return {};
}

std::shared_ptr<const SnapshotReader::Page> SnapshotReader::FindCached(SnapshotId snapshot,
                                                                       std::string_view key) {
  const MutexLock lock(mu_);
  for (Cache* cache : {&newer_, &older_}) {
    const auto pages = cache->find(snapshot);
    if (pages == cache->end()) continue;
    pages->second.used_at = Clock::System().Steady();
    auto page = pages->second.by_key.upper_bound(key);
    if (page != pages->second.by_key.begin() && key < (--page)->second->until()) return page->second;
  }
  return nullptr;
}

Result<proto::ReadSnapshotResponse> SnapshotReader::Send(SnapshotId snapshot,
                                                         const std::vector<Range>& ranges,
                                                         proto::ReadSnapshotRequest request) {
  request.set_snapshot_id(snapshot.value);
  for (const auto& [begin, end] : ranges) {
    auto& range = *request.add_range();
    range.set_begin(begin);
    range.set_end(end);
  }
  const PartitionId partition = meta::PartitionOfKey(ranges.front().first);
  auto response = client_.ReadSnapshot(partition, request);
  for (const bool searches : {false, true}) {
    if (!response || response->missing_proof().empty()) break;
    if (searches) {
      if (ranges.size() > 1 || response->proof_parent() == 0) break;
      RETURN_IF_ERROR(SearchProof(snapshot, InodeId(response->proof_parent()),
                                  InodeId(*response->missing_proof().rbegin())));
    }
    {
      const MutexLock lock(mu_);
      for (const uint64_t inode : response->missing_proof()) {
        proofs_.insert(older_proofs_.extract({snapshot, inode}));
        if (const auto found = proofs_.find({snapshot, inode}); found != proofs_.end())
          *request.add_proof() = found->second;
      }
    }
    response = client_.ReadSnapshot(partition, request);
  }
  // A missing snapshot must not look like a missing record, such as a hole in a file.
  if (!response && response.error().code() == Code::kNotFound)
    return Fail(Code::kStale, response.error().message());
  if (!response) return Fail(response.error());
  if (response->missing_proof_size() > 0)
    return Fail(Code::kAccessDenied,
                "the inode was outside the token's directory when the snapshot was taken");
  if (response->part_size() != request.range_size() || response->part(0).until() <= ranges.front().first)
    return Fail(MalformedSnapshotPage());
  return response;
}

// The listing needs a proof in turn, until the search reaches the token's directory or is refused.
Status SnapshotReader::SearchProof(SnapshotId snapshot, InodeId parent, InodeId child) {
  constexpr int kMaxCrossings = 200;
  thread_local int crossings = 0;
  if (crossings == kMaxCrossings)
    return {Code::kLoop, "the path in the snapshot crosses too many partitions"};
  ++crossings;
  const Status s = Read(snapshot, [&](const meta::Reader& reader) {
    return meta::ListDirectory(reader, parent, 0,
                               [&](const meta::ListedEntry& e) { return e.dentry.inode != child; });
  });
  --crossings;
  return s;
}

Result<bool> SnapshotReader::WasBelow(SnapshotId snapshot, InodeId dir, InodeId ancestor) {
  constexpr size_t kMaxCachedAnswers = 4'096;
  if (const MutexLock lock(mu_); below_.contains({snapshot, dir, ancestor})) return true;
  InodeId at = dir;
  for (int depth = 0; at != ancestor; ++depth) {
    if (!at || at == kRootInode || depth == meta::kMaxAncestorWalk) return false;
    const Result<meta::Inode> inode =
        Read(snapshot, [&](const meta::Reader& reader) { return reader.GetInode(at); });
    if (inode || inode.error().code() != Code::kAccessDenied) {
      if (!inode) return Fail(inode.error());
      at = inode->parent;
      continue;
    }
    proto::ReadSnapshotRequest request;
    request.set_snapshot_id(snapshot.value);
    request.set_parent_of(at.value);
    ASSIGN_OR_RETURN(const auto response, client_.ReadSnapshot(PartitionOf(at), std::move(request)));
    at = InodeId(response.proof_parent());
  }
  const MutexLock lock(mu_);
  if (below_.size() == kMaxCachedAnswers) below_.clear();
  below_.emplace(snapshot, dir, ancestor);
  return true;
}

Result<std::vector<proto::SubtreeProof>> SnapshotReader::Prove(SnapshotId snapshot,
                                                               std::span<const InodeId> inodes) {
  std::map<PartitionId, std::vector<Range>> partitions;
  for (const InodeId inode : inodes)
    partitions[PartitionOf(inode)].push_back(RangeOf(meta::KeyKind::kInode, inode));
  proto::ReadSnapshotRequest request;
  request.set_wants_proofs(true);
  absl::flat_hash_map<uint64_t, proto::SubtreeProof> found;
  for (const auto& [partition, ranges] : partitions) {
    ASSIGN_OR_RETURN(const auto response, Send(snapshot, ranges, request));
    for (const proto::SubtreeProof& proof : response.proof()) found[proof.inode_id()] = proof;
  }
  std::vector<proto::SubtreeProof> proofs;
  for (const InodeId inode : inodes) proofs.push_back(found[inode.value]);
  return proofs;
}

Result<std::vector<InodeId>> SnapshotReader::ListChanged(SnapshotId snapshot, meta::SnapshotRange range) {
  proto::ReadSnapshotRequest request;
  request.set_snapshot_id(snapshot.value);
  request.mutable_changed_in()->set_from_id(range.from.value);
  request.mutable_changed_in()->set_to_id(range.to.value);
  ASSIGN_OR_RETURN(const auto response, client_.ReadSnapshot(PartitionId(0), std::move(request)));
  std::vector<InodeId> inodes;
  const MutexLock lock(mu_);
  for (const proto::SubtreeProof& proof : response.proof()) {
    inodes.emplace_back(proof.inode_id());
    proofs_[{snapshot, proof.inode_id()}] = proof;
  }
  return inodes;
}

Result<std::shared_ptr<const SnapshotReader::Page>> SnapshotReader::Fetch(SnapshotId snapshot,
                                                                          const std::vector<Range>& ranges,
                                                                          uint32_t page_pairs) {
  constexpr size_t kGenerationBytes = 32 << 20, kBytesPerPage = 300;
  constexpr Duration kMaxIdleTime = std::chrono::minutes(2);
  proto::ReadSnapshotRequest request;
  request.set_max_pairs(page_pairs);
  auto response = Send(snapshot, ranges, std::move(request));
  if (!response) return Fail(response.error());

  std::shared_ptr<const Page> first;
  Cache dropped;  // Destroyed without the lock.
  const MutexLock lock(mu_);
  if (newer_bytes_ > kGenerationBytes) {
    dropped = std::exchange(older_, std::exchange(newer_, {}));
    older_bytes_ = std::exchange(newer_bytes_, 0);
  }
  // Only a lookup of its name restores the proof of an inode, so many are retained, and the lookup must not
  // use a cached page.
  if (constexpr size_t kProofsPerGeneration = 400'000; proofs_.size() > kProofsPerGeneration) {
    older_proofs_ = std::exchange(proofs_, {});
    DropPages();
  }
  // The reader does not learn that a snapshot has been deleted.
  const SteadyTime now = Clock::System().Steady();
  newer_[snapshot].used_at = now;
  for (Cache* cache : {&newer_, &older_})
    absl::erase_if(*cache, [&](const auto& pages) { return now - pages.second.used_at > kMaxIdleTime; });
  for (const proto::SubtreeProof& proof : response->proof()) proofs_[{snapshot, proof.inode_id()}] = proof;
  for (int i = 0; i < response->part_size(); ++i) {
    const Range& range = ranges[static_cast<size_t>(i)];
    if (response->part(i).until() <= range.first) continue;  // The reply was full.
    const auto page = std::make_shared<const Page>(std::move(*response->mutable_part(i)));
    newer_bytes_ +=
        kBytesPerPage + page->ByteSizeLong() + static_cast<size_t>(page->pair_size()) * kBytesPerPage / 2;
    auto& pages = newer_[snapshot].by_key;
    // FindCached considers only the nearest page, so a page within this one would hide the rest of it.
    for (auto old = pages.lower_bound(range.first);
         old != pages.end() && old->second->until() <= page->until();)
      old = pages.erase(old);
    pages.emplace(range.first, page);
    if (i == 0) first = page;
  }
  account_.SetBytes(newer_bytes_ + older_bytes_);
  return first;
}

Status SnapshotReader::View::Get(std::string_view key, std::string* value) const {
  bool found = false;
  RETURN_IF_ERROR(Scan(key, std::string(key) + '\0', [&](std::string_view, std::string_view v) {
    found = true;
    *value = v;
    return false;
  }));
  return found ? Status() : Status(Code::kNotFound);
}

Status SnapshotReader::View::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  for (Range range(begin, end); range.first < range.second;) {
    auto page = reader_.FindCached(snapshot_, range.first);
    if (page == nullptr) {
      missed_ = true;
      ASSIGN_OR_RETURN(page, reader_.Fetch(snapshot_, {range}, page_pairs_));
    }
    auto pair = std::partition_point(page->pair().begin(), page->pair().end(),
                                     [&](const auto& p) { return p.key() < range.first; });
    for (; pair != page->pair().end() && pair->key() < end; ++pair) {
      if (!visit(pair->key(), pair->value())) return {};
    }
    range.first = page->until();
  }
  return {};
}

SnapshotReader::Range SnapshotReader::RangeOf(meta::KeyKind kind, InodeId inode) const {
  const std::string prefix = meta::InodePrefix(client_.context().fs, kind, inode);
  return {prefix, kv::PrefixEnd(prefix)};
}

Status SnapshotReader::FetchMissing(SnapshotId snapshot, std::vector<Range> ranges, uint32_t page_pairs) {
  constexpr ptrdiff_t kRangesPerRequest = 2'000;
  constexpr int kMaxRequests = 8;
  std::map<PartitionId, std::vector<Range>> partitions;
  for (Range& range : ranges) partitions[meta::PartitionOfKey(range.first)].push_back(std::move(range));
  for (auto& [partition, missing] : partitions) {
    for (int request = 0; request < kMaxRequests; ++request) {
      std::erase_if(missing,
                    [&](const Range& range) { return FindCached(snapshot, range.first) != nullptr; });
      if (missing.empty()) break;
      const std::vector<Range> some(missing.begin(),
                                    missing.begin() + std::min(std::ssize(missing), kRangesPerRequest));
      RETURN_IF_ERROR(StatusOnly(Fetch(snapshot, some, page_pairs)));
    }
  }
  return {};
}

void SnapshotReader::PrefetchInodes(SnapshotId snapshot, std::span<const InodeId> inodes) {
  std::map<PartitionId, std::vector<Range>> partitions;  // A partition may lack the snapshot.
  for (const InodeId inode : inodes)
    partitions[PartitionOf(inode)].push_back(RangeOf(meta::KeyKind::kInode, inode));
  for (auto& [partition, ranges] : partitions) (void)FetchMissing(snapshot, std::move(ranges), 0);
}

Status SnapshotReader::ForEachInode(SnapshotId snapshot, const std::vector<InodeId>& inodes,
                                    const std::function<Status(const meta::Inode&)>& visit) {
  constexpr size_t kBatch = 2'000;
  for (size_t i = 0; i < inodes.size(); ++i) {
    if (i % kBatch == 0)
      PrefetchInodes(snapshot, std::span(inodes).subspan(i, std::min(inodes.size() - i, kBatch)));
    ASSIGN_OR_RETURN(const meta::Inode inode,
                     Read(snapshot, [&](const meta::Reader& reader) { return reader.GetInode(inodes[i]); }));
    RETURN_IF_ERROR(visit(inode));
  }
  return {};
}

std::vector<InodeId> SnapshotReader::PredictDirectories(SnapshotId snapshot, InodeId dir) {
  const SteadyTime now = Clock::System().Steady();
  std::vector<InodeId> chosen, postponed;
  for (size_t entries = 0; const InodeId next : walk_.Predict(dir, now)) {
    // A candidate from another snapshot may be outside the token's directory in this one.
    if (!FindCached(snapshot, RangeOf(meta::KeyKind::kInode, next).first)) continue;
    const auto inode = Read(snapshot, [&](const meta::Reader& reader) { return reader.GetInode(next); });
    if (!inode || inode->length > kMaxPredictedEntries) continue;
    entries += inode->length;
    (entries <= kMaxPredictedEntries ? chosen : postponed).push_back(next);
  }
  walk_.AddCandidates(postponed, now);
  return chosen;
}

// Returns the entries without attributes, and caches the inodes of those and of the predicted directories.
Result<std::vector<meta::DirEntry>> SnapshotReader::FetchEntries(SnapshotId snapshot, meta::ReadDirOp op) {
  constexpr uint32_t kMaxPrefetchedExtents = 8;  // Per file.
  std::vector<InodeId> next;
  if (op.cookie <= meta::kMaxReservedCookie && prefetch_.HasCredit())
    next = PredictDirectories(snapshot, op.dir);
  if (!next.empty()) {
    std::vector<Range> dentries{RangeOf(meta::KeyKind::kDentry, op.dir)};
    for (const InodeId dir : next) dentries.push_back(RangeOf(meta::KeyKind::kDentry, dir));
    RETURN_IF_ERROR(FetchMissing(snapshot, std::move(dentries), kMaxPredictedEntries + 1));
  }

  const SteadyTime now = Clock::System().Steady();
  std::vector<Range> ranges, extents;
  std::vector<InodeId> candidates;
  const auto list = [&](const meta::ReadDirOp& page) -> Result<std::vector<meta::DirEntry>> {
    ASSIGN_OR_RETURN(auto entries,
                     Read(
                         snapshot, [&](const meta::Reader& reader) { return page.Evaluate(reader); },
                         page.max_entries + 1));
    for (const meta::DirEntry& entry : entries) {
      const auto [inode, type] = entry.dentry;
      ranges.push_back(RangeOf(meta::KeyKind::kInode, inode));
      if (type == S_IFREG >> 12 && prefetch_.WantsExtents(now))
        extents.push_back(RangeOf(meta::KeyKind::kChunk, inode));
      if (type == S_IFDIR >> 12) candidates.push_back(inode);
    }
    return entries;
  };
  ASSIGN_OR_RETURN(auto entries, list({op.dir, op.cookie, op.max_entries}));
  for (const InodeId dir : next) RETURN_IF_ERROR(StatusOnly(list({dir, 0, kMaxPredictedEntries})));
  prefetch_.NoteFetched(ranges.size());
  walk_.AddCandidates(candidates, now);
  std::ranges::move(extents, std::back_inserter(ranges));
  RETURN_IF_ERROR(FetchMissing(snapshot, std::move(ranges), kMaxPrefetchedExtents));
  return entries;
}

Result<std::vector<meta::DirEntry>> SnapshotReader::List(SnapshotId snapshot, const meta::ReadDirOp& op) {
  const auto list = [&](const meta::ReadDirOp& page) {
    return Read(
        snapshot, [&](const meta::Reader& reader) { return page.Evaluate(reader); }, op.max_entries + 1);
  };
  ASSIGN_OR_RETURN(auto entries, list({op.dir, op.cookie, op.max_entries}));
  if (!op.with_inodes) return entries;
  prefetch_.NoteAccess(entries.size());
  const auto is_cached = [&](const meta::DirEntry& entry) {
    return FindCached(snapshot, meta::InodeKey(client_.context().fs, entry.dentry.inode)) != nullptr;
  };
  if (!std::ranges::all_of(entries, is_cached)) RETURN_IF_ERROR(StatusOnly(FetchEntries(snapshot, op)));
  return list(op);
}

// Call after a file of `dir` has needed a request. Errors are left to the reads that need the records.
void SnapshotReader::NoteMiss(SnapshotId snapshot, InodeId dir) {
  const std::optional<uint64_t> cookie = prefetch_.BeginPage(dir, Clock::System().Steady());
  if (!cookie) return prefetch_.NoteMiss(dir, Clock::System().Steady());
  const auto page = FetchEntries(snapshot, {dir, *cookie, DirectoryPrefetch::kPageEntries});
  const bool more = page && page->size() == DirectoryPrefetch::kPageEntries;
  prefetch_.EndPage(dir, more ? std::optional(page->back().cookie) : std::nullopt, Clock::System().Steady());
}

Result<meta::Inode> SnapshotReader::Lookup(SnapshotId snapshot, InodeId dir, std::string_view name) {
  prefetch_.NoteAccess();
  const View view(*this, snapshot, 0);
  ASSIGN_OR_RETURN(meta::Inode inode, meta::Lookup({view, client_.context()}, dir, name));
  if (view.missed() && inode.is_file()) NoteMiss(snapshot, dir);
  return inode;
}

Result<std::vector<meta::ChunkRecord>> SnapshotReader::GetChunkRecords(SnapshotId snapshot, InodeId file,
                                                                       uint64_t offset, uint64_t len) {
  prefetch_.NoteDataRead(Clock::System().Steady());
  const meta::FsContext fs = client_.context();
  const View view(*this, snapshot, 0);
  const meta::Reader reader(view, fs);
  ASSIGN_OR_RETURN(auto records, meta::RecordsInRange(reader, file, offset, len));
  if (view.missed() && offset == 0) {
    if (const InodeId dir = reader.GetInode(file).value_or(meta::Inode()).parent) NoteMiss(snapshot, dir);
  }
  return records;
}

}  // namespace curvefs::client
