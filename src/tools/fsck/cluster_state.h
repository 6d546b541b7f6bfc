// Reads a consistent, point-in-time copy of the metadata of a cluster file system across all its partitions,
// while the file system is in use. fsck and gc check that copy. See ADR 0016.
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

#include "client/cluster/mds/mds_routes.h"
#include "client/cluster/rpc/copyset_client.h"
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

  struct Checkpoint {
    std::unique_ptr<kv::KVStore> store;  // Cross-partition transactions in progress have been resolved.
    std::vector<Finding> findings;       // Problems with those transactions.
  };
  // Returns the metadata as of one instant during the call. Returns kUnavailable if a copyset does not reply
  // or no consistent copy could be made. Returns kNotPermitted unless the token has write access, which is
  // needed because mutations are paused briefly.
  Result<Checkpoint> ReadCheckpoint();
  // Returns those of the object ids `candidates` that extents reference at one instant during the call. Waits
  // until every leader has been the leader for at least `min_tenure`.
  Result<std::unordered_set<uint64_t>> ReferencedObjects(const std::unordered_set<uint64_t>& candidates,
                                                         Duration min_tenure = Duration());
  FsId fs() const { return options_.client.fs; }
  // Returns the client for the copyset of each partition. This object owns the clients.
  Result<std::map<PartitionId, client::CopysetClient*>> Copysets();

 private:
  struct Pinned {
    client::CopysetClient* client = nullptr;
    uint64_t pin = 0;
  };
  using Pins = std::map<uint64_t, Pinned>;  // Keyed by copyset id.
  using Sink = std::function<Status(std::string_view records)>;

  // Passes all records to `sink`, which is called by one thread at a time. Calls `begin` before each attempt,
  // to discard the previous one.
  Status ReadAll(Duration min_tenure, const std::function<void()>& begin, const Sink& sink);
  // Connects to the copysets that have no client yet. The error names the partitions that are unavailable.
  Status Connect();
  Status Pin(Duration hold, Pins* pins);
  Status RefreshRoutes();
  Status ReadPages(const Pins& pins, const Sink& sink);

  Options options_;
  std::map<uint64_t, std::unique_ptr<client::CopysetClient>> clients_;
  Duration shortest_tenure_{};  // How long the newest leader had been the leader at the last Pin.
};

// Resolves the cross-partition transactions in a point-in-time copy: applies the committed ones, aborts the
// others, and removes their records. Exposed for tests.
Status ResolveTransactions(FsId fs, Timestamp now, kv::KVStore* store, std::vector<Finding>* findings);

}  // namespace curvefs::tools
