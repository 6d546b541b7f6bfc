// Reads the records of snapshots through a SnapshotClient.
#pragma once

#include <absl/container/btree_map.h>
#include <absl/container/flat_hash_map.h>
#include <absl/container/flat_hash_set.h>

#include <functional>
#include <memory>

#include "client/features/snapshots/snapshot_client.h"
#include "client/meta/cache/directory_prefetch.h"
#include "client/meta/cache/walk_predictor.h"
#include "common/base/mutex.h"
#include "meta/model/ops/operations.h"
#include "meta/model/version_index.h"

namespace curvefs::client {

// Visits the records whose keys start with `prefix`, page by page. `fetch` selects the state and sends the
// request.
using PageVisitor = std::function<Status(const proto::ReadSnapshotResponse::Part&)>;
Status ForEachPage(
    const std::string& prefix,
    const std::function<Result<proto::ReadSnapshotResponse>(proto::ReadSnapshotRequest)>& fetch,
    const PageVisitor& visit);

// Visits all records of one kind in a partition, in key order and without caching, until `visit` fails. With
// snapshot 0, it reads the live records that describe snapshots. Needs a token for the whole file system.
Status ForEachRecord(SnapshotClient& client, SnapshotId snapshot, PartitionId partition, meta::KeyKind kind,
                     const std::function<Status(std::string_view key, std::string_view value)>& visit);

// Like ForEachRecord, for the ranges [first, second), each within one kind of record. It batches the
// requests. The records of a range are visited in order, but those of different ranges may be interleaved.
using KeyRange = std::pair<std::string, std::string>;
Status ForEachRecordIn(SnapshotClient& client, SnapshotId snapshot, PartitionId partition,
                       std::vector<KeyRange> ranges,
                       const std::function<Status(std::string_view key, std::string_view value)>& visit);

// Visits the keys of the records that have changed from the snapshot `range.from` until `range.to`, except
// those of later inodes. See VersionIndex::VisitKeys. Needs a token for the whole file system.
Status ForEachChangedKey(SnapshotClient& client, PartitionId partition, meta::SnapshotRange range,
                         const std::function<Status(std::string_view key)>& visit);

// Evaluates read operations in snapshots. It caches up to 64 MiB of records within the client's
// MetadataBudget. They never become outdated. Thread-safe.
class SnapshotReader {
 public:
  // `client` must outlive the reader.
  explicit SnapshotReader(SnapshotClient& client) : client_(client) {}

  // Returns the result of read(const meta::Reader&). `page_pairs` is the number of records that a scan
  // fetches at once.
  template <typename F>
  auto Read(SnapshotId snapshot, F read, uint32_t page_pairs = 0) {
    const meta::FsContext fs = client_.context();
    const View view(*this, snapshot, page_pairs);
    return read(meta::Reader(view, fs));
  }
  // Caches up to a few thousand inodes, with one request per partition. Errors are left to their reads.
  void PrefetchInodes(SnapshotId snapshot, std::span<const InodeId> inodes);
  // Reads any number of inodes in batches, and stops at the first error.
  Status ForEachInode(SnapshotId snapshot, const std::vector<InodeId>& inodes,
                      const std::function<Status(const meta::Inode&)>& visit);
  // Like ReadDirOp::Evaluate, but fetches the inodes with one request per partition. During a walk, it also
  // fetches the next directories.
  Result<std::vector<meta::DirEntry>> List(SnapshotId snapshot, const meta::ReadDirOp& op);
  // Like meta::Lookup and meta::RecordsInRange, but these prefetch the other files of a directory that is in
  // use.
  Result<meta::Inode> Lookup(SnapshotId snapshot, InodeId dir, std::string_view name);
  Result<std::vector<meta::ChunkRecord>> GetChunkRecords(SnapshotId snapshot, InodeId file, uint64_t offset,
                                                         uint64_t len);

  // Returns whether `dir` was below `ancestor` in the snapshot. With a token for a directory, returns
  // kAccessDenied if the path led through a directory that is no longer an ancestor of the token's.
  Result<bool> WasBelow(SnapshotId snapshot, InodeId dir, InodeId ancestor);

  // These two are for a token for a directory.
  // Returns one proof for each inode, with which the token may copy it. It must have reached them in the
  // snapshot.
  Result<std::vector<proto::SubtreeProof>> Prove(SnapshotId snapshot, std::span<const InodeId> inodes);
  // Returns the inodes of partition 0 that have changed in `range`, and that the token may read in
  // `snapshot`. Returns kTooBig if the metaserver cannot tell.
  Result<std::vector<InodeId>> ListChanged(SnapshotId snapshot, meta::SnapshotRange range);

 private:
  using Page = proto::ReadSnapshotResponse::Part;
  using Range = KeyRange;

  class View final : public kv::View {
   public:
    View(SnapshotReader& reader, SnapshotId snapshot, uint32_t page_pairs)
        : reader_(reader), snapshot_(snapshot), page_pairs_(page_pairs) {}
    Status Get(std::string_view key, std::string* value) const override;
    Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;
    bool missed() const { return missed_; }  // Whether a read has needed a request.

   private:
    SnapshotReader& reader_;
    const SnapshotId snapshot_;
    const uint32_t page_pairs_;
    mutable bool missed_ = false;
  };

  // Sends the request, and again with the proofs that it turns out to need.
  Result<proto::ReadSnapshotResponse> Send(SnapshotId snapshot, const std::vector<Range>& ranges,
                                           proto::ReadSnapshotRequest request);
  Status SearchProof(SnapshotId snapshot, InodeId parent, InodeId child);
  // Fetches and caches the first page of each range, and returns that of the first. All are in one partition.
  Result<std::shared_ptr<const Page>> Fetch(SnapshotId snapshot, const std::vector<Range>& ranges,
                                            uint32_t page_pairs);
  // Fetches those of the ranges whose start is not cached, with a bounded number of requests per partition.
  Status FetchMissing(SnapshotId snapshot, std::vector<Range> ranges, uint32_t page_pairs);
  // Returns a page that covers `key`, or null.
  std::shared_ptr<const Page> FindCached(SnapshotId snapshot, std::string_view key);
  Range RangeOf(meta::KeyKind kind, InodeId inode) const;
  std::vector<InodeId> PredictDirectories(SnapshotId snapshot, InodeId dir);
  Result<std::vector<meta::DirEntry>> FetchEntries(SnapshotId snapshot, meta::ReadDirOp op);
  void NoteMiss(SnapshotId snapshot, InodeId dir);
  void DropPages() CURVEFS_REQUIRES(mu_) {
    newer_ = older_ = {};
    newer_bytes_ = older_bytes_ = 0;
  }

  SnapshotClient& client_;
  DirectoryPrefetch prefetch_;
  WalkPredictor walk_;
  Mutex mu_;  // Only the budget's locks are acquired after it.
  // Two generations of pages, by snapshot and first key. The older is dropped when the newer is full.
  struct SnapshotPages {
    absl::btree_map<std::string, std::shared_ptr<const Page>, std::less<>> by_key;
    SteadyTime used_at;
  };
  using Cache = absl::flat_hash_map<SnapshotId, SnapshotPages>;
  Cache newer_ CURVEFS_GUARDED_BY(mu_), older_ CURVEFS_GUARDED_BY(mu_);
  size_t newer_bytes_ CURVEFS_GUARDED_BY(mu_) = 0, older_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  // See ReadSnapshotRequest.proof. Empty unless the token is for a directory. Two generations, as for the
  // pages.
  using Proofs = absl::flat_hash_map<std::pair<SnapshotId, uint64_t>, proto::SubtreeProof>;
  Proofs proofs_ CURVEFS_GUARDED_BY(mu_), older_proofs_ CURVEFS_GUARDED_BY(mu_);
  // The arguments for which WasBelow has returned true.
  absl::flat_hash_set<std::tuple<SnapshotId, InodeId, InodeId>> below_ CURVEFS_GUARDED_BY(mu_);
  MetadataBudget::Account account_{client_.budget(), mu_, std::bind_front(&SnapshotReader::DropPages, this)};
};

}  // namespace curvefs::client
