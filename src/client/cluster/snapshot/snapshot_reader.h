// Reads the records of snapshots through a SnapshotClient.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <functional>
#include <memory>

#include "client/cluster/snapshot/snapshot_client.h"
#include "common/base/mutex.h"
#include "meta/model/ops/operations.h"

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

// Evaluates read operations in snapshots. It caches about 64 MiB of records, which never become outdated.
// Thread-safe.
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
  // Like ReadDirOp::Evaluate, but fetches the inodes with one request per partition.
  Result<std::vector<meta::DirEntry>> List(SnapshotId snapshot, meta::ReadDirOp op);

 private:
  using Page = proto::ReadSnapshotResponse::Part;
  using Range = std::pair<std::string, std::string>;

  class View final : public kv::View {
   public:
    View(SnapshotReader& reader, SnapshotId snapshot, uint32_t page_pairs)
        : reader_(reader), snapshot_(snapshot), page_pairs_(page_pairs) {}
    Status Get(std::string_view key, std::string* value) const override;
    Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

   private:
    SnapshotReader& reader_;
    const SnapshotId snapshot_;
    const uint32_t page_pairs_;
  };

  // Fetches and caches the first page of each range, and returns that of the first. All are in one partition.
  Result<std::shared_ptr<const Page>> Fetch(SnapshotId snapshot, const std::vector<Range>& ranges,
                                            uint32_t page_pairs);
  std::shared_ptr<const Page> FindCached(SnapshotId snapshot, const Range& range);

  SnapshotClient& client_;
  Mutex mu_;  // No other lock is acquired while this one is held.
  // Two generations. The older is dropped when the newer is full.
  using Cache = absl::flat_hash_map<std::pair<SnapshotId, Range>, std::shared_ptr<const Page>>;
  Cache newer_ CURVEFS_GUARDED_BY(mu_), older_ CURVEFS_GUARDED_BY(mu_);
  size_t newer_bytes_ CURVEFS_GUARDED_BY(mu_) = 0;
  // See ReadSnapshotRequest.proof. Empty unless the token is for a directory.
  absl::flat_hash_map<std::pair<SnapshotId, uint64_t>, proto::SubtreeProof> proofs_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
