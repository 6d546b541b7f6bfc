// Tests DirectoryPlacer, and simulates it together with the MDS's PlanGrowth and ChoosePlacement.
// CURVEFS_SIM_METASERVERS sets the size of the simulated cluster, which gets 10 million files per metaserver.
#include "client/meta/directory_placer.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <numeric>
#include <random>
#include <set>

#include "common/base/format.h"
#include "server/mds/ops/operations.h"
#include "server/mds/schedule/growth.h"
#include "server/mds/schedule/placement.h"

namespace curvefs::client {
namespace {

std::vector<Routes::Partition> OpenPartitions(uint32_t count) {
  std::vector<Routes::Partition> partitions;
  for (uint32_t i = 0; i < count; ++i)
    partitions.push_back({.id = PartitionId(i), .copyset = i + 1, .grows = true});
  return partitions;
}

TEST(DirectoryPlacerTest, OwnTreeStaysTogetherAndForeignDirectorySpreads) {
  DirectoryPlacer placer(0);
  placer.SetPartitions(OpenPartitions(3));
  const InodeId own = MakeInodeId(PartitionId(1), 5), foreign = MakeInodeId(PartitionId(1), 6);
  placer.NoteNewDirectory(own);
  std::set<PartitionId> chosen;
  for (int i = 0; i < 3; ++i) {
    EXPECT_EQ(placer.Place(own), PartitionId(1));
    chosen.insert(placer.Place(foreign));
  }
  EXPECT_EQ(chosen.size(), 3u);
}

TEST(DirectoryPlacerTest, FewDirectoriesLeaveUnlessThePartitionIsFull) {
  DirectoryPlacer placer(0);
  auto partitions = OpenPartitions(3);
  const auto count_leaving = [&] {
    placer.SetPartitions(partitions);
    uint64_t left = 0;
    for (int i = 0; i < 10'000; ++i) left += placer.Place(MakeInodeId(PartitionId(1), 5)) != PartitionId(1);
    return left;
  };
  partitions[1].crowded = true;
  EXPECT_NEAR(count_leaving(), DirectoryPlacer::kMaxSpreadBurst + 100, 1);
  partitions[1].grows = false;
  EXPECT_EQ(count_leaving(), 10'000u);
}

TEST(GrowthTest, GrowsWithSizeOrLoadUpToTheNumberOfMetaservers) {
  const auto copysets = [](size_t have, mds::OpenCopyset each, size_t metaservers) {
    return mds::PlanGrowth(std::vector(have, each), metaservers, 8'000).copysets;
  };
  EXPECT_EQ(copysets(1, {.records = 999, .load = 1}, 9), 1u);
  EXPECT_EQ(copysets(1, {.records = 1'000}, 9), 3u);
  EXPECT_EQ(copysets(3, {.load = 3}, 9), 6u);
  EXPECT_EQ(copysets(6, {.load = 3}, 9), 9u);
  EXPECT_EQ(copysets(6, {.load = 3}, 4), 6u);
  const std::vector<mds::OpenCopyset> uneven{{.records = 900}, {.records = 100}, {.unavailable = true}};
  EXPECT_EQ(mds::PlanGrowth(uneven, 3, 8'000).crowded, (std::vector{true, false, true}));
}

struct TreeShape {
  const char* name;
  uint64_t files_per_directory;
  uint64_t directories_per_tree;  // After these, the mount starts another tree in a shared directory.
  size_t parent_choices;          // A new directory goes into one of this many latest ones; 0 means the top.
};

// Each partition has its own copyset. The metaservers are in ten zones.
class PlacementSimulation {
 public:
  explicit PlacementSimulation(size_t metaservers) : metaservers_(metaservers) {
    mds::StateTxn txn(state_);
    mds::OpContext context;
    for (size_t i = 0; i < metaservers; ++i) {
      proto::RegisterMetaserverRequest request;
      request.set_uuid(fmt::format("uuid{}", i));
      request.set_token(fmt::format("the token of metaserver {}", i));
      request.set_pool("pool");
      request.set_zone(fmt::format("zone{}", i % 10));
      request.set_host_name(fmt::format("host{}", i));
      request.set_address(fmt::format("host{}:8200", i));
      proto::RegisterMetaserverResponse response;
      CURVEFS_CHECK(JoinCluster(txn, context, request, &response).ok());
    }
    txn.TakeChanges();
    AddPartition();
  }

  void Run(const TreeShape& shape, uint64_t files) {
    std::vector<Mount> mounts(std::max<size_t>(metaservers_ / 10, 8));
    for (Mount& mount : mounts) mount.placer = DirectoryPlacer(random_());
    const uint64_t files_per_heartbeat = metaservers_ * 10'000 / mounts.size();  // Of one mount.
    while (files_ < files) {
      for (Mount& mount : mounts) {
        mount.placer.SetPartitions(partitions_);
        for (const uint64_t end = files_ + files_per_heartbeat; files_ < end;) AddDirectory(shape, &mount);
      }
      Heartbeat();
    }
  }

  double FullestToMean() const {
    std::vector<double> held(metaservers_);
    for (const auto& [key, copyset] : state_.All<proto::Copyset>()) {
      for (const auto& peer : copyset.peer())
        held.at(peer.replica_id() - 1) += static_cast<double>(records_[copyset.copyset_id() - 1]);
    }
    return std::ranges::max(held) * static_cast<double>(metaservers_) / std::reduce(held.begin(), held.end());
  }
  double CrossingFraction() const {
    return static_cast<double>(crossing_) / static_cast<double>(files_ + last_inode_);
  }
  size_t copysets() const { return partitions_.size(); }

 private:
  static constexpr uint64_t kFullRecords = 16'000'000;
  struct Mount {
    DirectoryPlacer placer{0};
    std::vector<InodeId> tree;
  };

  void AddPartition() {
    partitions_.push_back({.id = PartitionId(static_cast<uint32_t>(records_.size())), .grows = true});
    records_.push_back(0);
    proto::Copyset copyset;
    copyset.set_copyset_id(static_cast<uint32_t>(records_.size()));
    const auto placement = mds::ChoosePlacement(state_, mds::kReplicas, {}, random_());
    for (const uint32_t id : placement.value().metaservers) copyset.add_peer()->set_replica_id(id);
    mds::StateTxn txn(state_);
    txn.Put(std::move(copyset));
    txn.TakeChanges();
  }

  void AddDirectory(const TreeShape& shape, Mount* mount) {
    std::vector<InodeId>& tree = mount->tree;
    if (tree.size() >= shape.directories_per_tree) tree.clear();
    InodeId parent = tree.empty() ? InodeId(2) : tree.front();
    if (!tree.empty() && shape.parent_choices > 0)
      parent = tree[tree.size() - 1 - random_() % std::min(tree.size(), shape.parent_choices)];
    const PartitionId partition = mount->placer.Place(parent);
    mount->placer.NoteNewDirectory(tree.emplace_back(MakeInodeId(partition, ++last_inode_)));
    mount->placer.NoteFile(shape.files_per_directory);
    crossing_ += partition != PartitionOf(parent);
    records_[partition.value] += 2 + 3 * shape.files_per_directory;
    files_ += shape.files_per_directory;
  }

  void Heartbeat() {
    std::vector<mds::OpenCopyset> open;
    std::vector<size_t> indexes;
    for (size_t i = 0; i < partitions_.size(); ++i) {
      if (!partitions_[i].grows) continue;
      indexes.push_back(i);
      open.push_back({.records = records_[i], .crowded = partitions_[i].crowded});
    }
    const mds::GrowthPlan plan = mds::PlanGrowth(open, metaservers_, kFullRecords);
    for (size_t i = 0; i < open.size(); ++i) {
      partitions_[indexes[i]].crowded = plan.crowded[i];
      if (open[i].records < kFullRecords) continue;
      partitions_[indexes[i]].grows = false;
      AddPartition();
    }
    for (size_t i = open.size(); i < std::min(plan.copysets, open.size() + 16); ++i) AddPartition();
  }

  const size_t metaservers_;
  mds::State state_;
  std::mt19937_64 random_{1};
  std::vector<Routes::Partition> partitions_;
  std::vector<uint64_t> records_;
  uint64_t files_ = 0, last_inode_ = 2, crossing_ = 0;
};

TEST(PlacementSimulationTest, ServersFillEvenlyAndFewOperationsCrossPartitions) {
  const char* size = std::getenv("CURVEFS_SIM_METASERVERS");
  const size_t metaservers = size != nullptr ? std::stoul(size) : 10;
  for (const TreeShape& shape :
       {TreeShape{"home directories", 100, 1'000, 50}, TreeShape{"data sets", 1'300, 1'000, 0},
        TreeShape{"one deep tree", 100, UINT64_MAX, 3}}) {
    PlacementSimulation simulation(metaservers);
    simulation.Run(shape, metaservers * 10'000'000);
    std::puts(
        fmt::format(
            "{}: {} copysets, fullest server {:.2f} times the mean, {:.3f} % of creations cross partitions",
            shape.name, simulation.copysets(), simulation.FullestToMean(),
            100 * simulation.CrossingFraction())
            .c_str());
    EXPECT_LE(simulation.FullestToMean(), 1.3) << shape.name;
    EXPECT_LT(simulation.CrossingFraction(), 0.02) << shape.name;
  }
}

}  // namespace
}  // namespace curvefs::client
