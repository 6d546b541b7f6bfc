#include "client/cluster/snapshot/snapshot_reader.h"

#include <map>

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

std::shared_ptr<const SnapshotReader::Page> SnapshotReader::FindCached(SnapshotId snapshot,
                                                                       const Range& range) {
  const std::pair key(snapshot, range);
  const MutexLock lock(mu_);
  for (const Cache* cache : {&newer_, &older_}) {
    if (const auto found = cache->find(key); found != cache->end()) return found->second;
  }
  return nullptr;
}

Result<std::shared_ptr<const SnapshotReader::Page>> SnapshotReader::Fetch(SnapshotId snapshot,
                                                                          const std::vector<Range>& ranges,
                                                                          uint32_t page_pairs) {
  constexpr size_t kGenerationBytes = 32 << 20, kBytesPerPage = 300;
  proto::ReadSnapshotRequest request;
  request.set_snapshot_id(snapshot.value);
  request.set_max_pairs(page_pairs);
  for (const auto& [begin, end] : ranges) {
    auto& range = *request.add_range();
    range.set_begin(begin);
    range.set_end(end);
  }
  const PartitionId partition = meta::PartitionOfKey(ranges.front().first);
  auto response = client_.ReadSnapshot(partition, request);
  if (response && response->missing_proof_size() > 0) {
    {
      const MutexLock lock(mu_);
      for (const uint64_t inode : response->missing_proof()) {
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

  std::shared_ptr<const Page> first;
  Cache dropped;  // Destroyed without the lock.
  const MutexLock lock(mu_);
  if (newer_bytes_ > kGenerationBytes) {
    dropped = std::exchange(older_, std::exchange(newer_, {}));
    newer_bytes_ = 0;
  }
  for (const proto::SubtreeProof& proof : response->proof()) proofs_[{snapshot, proof.inode_id()}] = proof;
  for (int i = 0; i < response->part_size(); ++i) {
    const Range& range = ranges[static_cast<size_t>(i)];
    if (response->part(i).until() <= range.first) continue;  // The reply was full.
    const auto page = std::make_shared<const Page>(std::move(*response->mutable_part(i)));
    newer_bytes_ +=
        kBytesPerPage + page->ByteSizeLong() + static_cast<size_t>(page->pair_size()) * kBytesPerPage / 2;
    newer_[{snapshot, range}] = page;
    if (i == 0) first = page;
  }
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
    auto page = reader_.FindCached(snapshot_, range);
    if (page == nullptr) {
      ASSIGN_OR_RETURN(page, reader_.Fetch(snapshot_, {range}, page_pairs_));
    }
    for (const auto& pair : page->pair()) {
      if (!visit(pair.key(), pair.value())) return {};
    }
    range.first = page->until();
  }
  return {};
}

Result<std::vector<meta::DirEntry>> SnapshotReader::List(SnapshotId snapshot, meta::ReadDirOp op) {
  constexpr size_t kInodesPerFetch = 1'000;
  const bool with_inodes = std::exchange(op.with_inodes, false);
  ASSIGN_OR_RETURN(
      auto entries,
      Read(snapshot, [&](const meta::Reader& reader) { return op.Evaluate(reader); }, op.max_entries + 1));
  if (!with_inodes) return entries;
  std::map<PartitionId, std::vector<Range>> missing;
  for (const meta::DirEntry& entry : entries) {
    const std::string key = meta::InodeKey(client_.context().fs, entry.dentry.inode);
    std::vector<Range>& ranges = missing[PartitionOf(entry.dentry.inode)];
    if (Range range(key, key + '\0');
        ranges.size() < kInodesPerFetch && FindCached(snapshot, range) == nullptr)
      ranges.push_back(std::move(range));
  }
  for (const auto& [partition, ranges] : missing) {
    if (const auto fetched = ranges.empty() ? nullptr : Fetch(snapshot, ranges, 0); !fetched)
      return Fail(fetched.error());
  }
  for (meta::DirEntry& entry : entries) {
    ASSIGN_OR_RETURN(entry.inode, Read(snapshot, [&](const meta::Reader& reader) {
                       return reader.GetInode(entry.dentry.inode);
                     }));
  }
  return entries;
}

}  // namespace curvefs::client
