// Creates and deletes forks. See docs/design/snapshots.md. All functions are thread-safe and block.
#pragma once

#include <string>

#include "client/features/snapshots/snapshot_meta.h"
#include "client/meta/cluster_meta.h"
#include "client/meta/mds/mds_client.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::client {

struct ForkOptions {
  std::string name;
  uint64_t ttl_s = 0;  // 0: the fork does not expire.
  meta::Quota limits;  // Those of a tenant may lower them.
};

struct NewFork {
  std::string source;  // mds://ADDRESSES/NAME.
  std::string token;   // Empty unless the family requires tokens.
  std::string
      invitation;  // Contains the token. Empty if there is none, or if the cluster has no invitations.
};

// Waits until the fork from a CreateForkResponse can be mounted, or returns why it will never exist. Returns
// kUnavailable after half a minute.
Status AwaitFork(MdsClient& mds, uint32_t fs_id);
// The errors are those of DeleteForkResponse. `token` may be empty for an administrator.
Status DeleteFork(MdsClient& mds, const std::string& name, const std::string& token,
                  const std::string& uuid = "");

// Acts with the rights of one open file system.
class ForkClient {
 public:
  struct Base {
    FsId fs;
    std::string source;
    net::TlsFiles tls;
    std::string token;
    std::string token_dir, mounted_dir;  // The second is relative to the first. Either may be empty.
    bool requires_token = false, read_only = false;  // The second describes the token.
  };
  // `mds` and `live` must outlive the client.
  ForkClient(MdsClient& mds, ClusterMeta& live, Base base) : mds_(mds), live_(live), base_(std::move(base)) {}

  // Forks `dir`, which is as `meta` presents it, and returns once the fork can be mounted. The fork of a live
  // directory lacks this process's dirty data. The errors are those of CreateForkResponse.
  Result<NewFork> Create(SnapshotMeta& meta, SnapshotClient& snapshots, InodeId dir,
                         const ForkOptions& options);
  Status Delete(const std::string& name) { return DeleteFork(mds_, name, base_.token); }

 private:
  std::string PathInBase(InodeId dir);
  Result<proto::ForkGrant> Authorize(SnapshotMeta& meta, SnapshotId snapshot, InodeId dir);
  Status Send(SnapshotMeta& meta, SnapshotId snapshot, proto::CreateForkRequest* request);

  MdsClient& mds_;
  ClusterMeta& live_;
  const Base base_;
};

}  // namespace curvefs::client
