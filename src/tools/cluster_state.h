// ClusterState: the metadata of a cluster's file system as they were at one moment, of all its partitions
// together, though it is in use: what the Checker of fsck and gc looks at
// (docs/adr/0016-checks-of-a-cluster.md).
//
// All in memory: some hundred bytes for each file.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "client/mds/mds_routes.h"
#include "client/rpc/copyset_client.h"
#include "kv/store.h"
#include "tools/fsck/fsck.h"

namespace curvefs::tools {

class ClusterState {
 public:
  struct Options {
    client::CopysetClientOptions client;  // but for servers and copyset
    client::Routes routes;
    std::function<Result<client::Routes>()> find;  // where things are by now; null: they stay
  };
  explicit ClusterState(Options options) : options_(std::move(options)) {}

  // As it is at some moment during the call. kUnavailable: a copyset does not answer, or they cannot be had
  // at one moment. kNotPermitted: the token does not allow to write, which this takes.
  struct Taken {
    std::unique_ptr<kv::KVStore> store;  // as if no transaction between partitions were under way
    std::vector<Finding> findings;       // about those
  };
  Result<Taken> Take();
  // The chunks of objects that chunk records name, at some moment during the call at which every leader has
  // led for `led` at least: that is waited for.
  Result<std::unordered_set<uint64_t>> NamedObjects(Duration led = Duration());
  FsId fs() const { return options_.client.fs; }
  // To the copyset of each partition.
  Result<std::map<PartitionId, client::CopysetClient*>> Copysets();

 private:
  struct Pinned {
    client::CopysetClient* client = nullptr;
    uint64_t pin = 0;
  };
  using Pins = std::map<uint64_t, Pinned>;  // by copyset
  using Sink = std::function<Status(std::string_view records)>;

  // `begin` is called whenever it has to begin anew.
  Status ReadAll(Duration led, const std::function<void()>& begin, const Sink& sink);
  Result<client::CopysetClient*> ClientOf(uint64_t copyset);
  Status Pin(Duration hold, Pins* pins);
  Status FindMore();
  Status ReadPages(const Pins& pins, const Sink& sink);

  Options options_;
  std::map<uint64_t, std::unique_ptr<client::CopysetClient>> clients_;
  Duration leads_{};  // of the last Pin: for how long the newest leader has led
};

// Finishes what transactions are under way in a state that is of one moment: those that are decided have
// happened, the others have not. Their records go. Exposed for tests.
Status SettleTransactions(FsId fs, Timestamp now, kv::KVStore* store, std::vector<Finding>* findings);

}  // namespace curvefs::tools
