// Reads a consistent, point-in-time copy of the metadata of a cluster file system across all its partitions,
// while the file system is in use. fsck, gc and dump work on that copy. See docs/design/metadata.md.
//
// The copy is held in a kv::ScratchMemory. Not thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

#include "client/features/snapshots/consistent_cut.h"
#include "client/features/snapshots/snapshot_reader.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/store.h"
#include "tools/fsck/fsck.h"

namespace curvefs::tools {

class ClusterState {
 public:
  struct Options {
    client::CopysetClientOptions client;  // `servers` and `copyset` are taken from `routes`.
    client::Routes routes;
    std::function<Result<client::Routes>()> find;  // Fetches the current routes. Null if they never change.
  };
  explicit ClusterState(Options options) : options_(std::move(options)) {}

  struct Copy {
    std::unique_ptr<kv::KVStore> store;  // Cross-partition transactions in progress have been resolved.
    std::vector<Finding> findings;       // Problems with those transactions.
  };
  // Returns the metadata as of one instant during the call. Returns kUnavailable if a copyset does not reply
  // or no consistent copy could be made. Returns kNotPermitted unless the token has write access, which is
  // needed because mutations are paused briefly.
  Result<Copy> ReadCopy();
  // Returns those of the object ids `candidates` that extents reference at one instant during the call. Waits
  // until every leader has been the leader for at least `min_tenure`.
  Result<std::unordered_set<uint64_t>> ReferencedObjects(const std::unordered_set<uint64_t>& candidates,
                                                         Duration min_tenure = Duration());
  FsId fs() const { return options_.client.fs; }
  // Returns the copysets with their clients. The error names the partitions that are unavailable.
  Result<client::ConsistentCut> Connect();

 private:
  // Passes all records to `visit`, which is called by one thread at a time. Calls `begin` before each
  // attempt, to discard the previous one.
  Status ReadAll(Duration min_tenure, const std::function<void()>& begin, const client::PageVisitor& visit);
  Status Pin(client::ConsistentCut& cut, Duration hold);

  Options options_;
  std::map<uint64_t, std::shared_ptr<client::CopysetClient>> clients_;  // By copyset id.
};

// Resolves the cross-partition transactions in a point-in-time copy: applies the committed ones, aborts the
// others, and removes their records. Exposed for tests.
Status ResolveTransactions(FsId fs, Timestamp now, kv::KVStore* store, std::vector<Finding>* findings);

}  // namespace curvefs::tools
