// Creates planned copysets and partitions on the metaservers.
//
// A PLANNED copyset is created on each of its metaservers and then becomes READY. Its partitions are then
// formatted, which also creates the root directory. A new file system becomes INITED when all of its
// partitions are formatted. Every step is idempotent, so the next MDS leader can resume the work.
//
// All calls run on the loop. A provisioner serves one leadership epoch.
#pragma once

#include <functional>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "common/base/loop.h"
#include "server/mds/lifetime.h"
#include "server/mds/metaservers.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {

// The outstanding work, as derived from the state by PlansOf.
struct Plans {
  std::vector<proto::Copyset> copysets;  // PLANNED, except those of incomplete file systems
  // A READY copyset and its partitions that are not formatted yet. A copyset with another hash seed than the
  // root's is skipped, because it would order directory entries differently.
  struct Format {
    proto::FsInfo fs;
    proto::Copyset copyset;
    std::vector<uint32_t> partitions;
  };
  std::vector<Format> formats;
};
Plans PlansOf(const State& state);

class CopysetProvisioner {
 public:
  static constexpr size_t kMaxConcurrent = 32;  // Copysets being created at a time.
  static constexpr Duration kScanInterval = std::chrono::milliseconds(200);  // Between scans of the state.

  // `mutate` commits a state change, like Mds::Mutate. `state` and `metaservers` must outlive this object.
  // No command is sent while `may_provision` returns false. `announce` is called when a fork has become
  // ready, so that the metaservers learn its routes and access rules.
  CopysetProvisioner(
      Loop& loop, const State& state, Metaservers& metaservers, uint64_t epoch, MutateFn mutate,
      std::function<bool()> may_provision, std::function<void()> announce = [] {});

  // Starts the outstanding work. This also happens periodically.
  void Scan();

 private:
  void ScanPeriodically();
  void CreateCopyset(const proto::Copyset& copyset);
  void Format(const Plans::Format& plan, int peer);
  std::string GrpcAddress(const proto::CopysetPeer& peer) const;

  Loop& loop_;
  const State& state_;
  Metaservers& metaservers_;
  const uint64_t epoch_;
  const MutateFn mutate_;
  const std::function<bool()> may_provision_;
  const std::function<void()> announce_;
  Lifetime alive_;
  std::set<uint32_t> copysets_;                      // Those being created.
  std::set<std::pair<uint32_t, uint32_t>> formats_;  // The copysets and file systems being formatted.
  std::set<std::string> logged_;                     // Failures that have been logged.
};

}  // namespace curvefs::mds
