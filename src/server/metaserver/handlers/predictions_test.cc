// Tests the directories that ReadDir and AcquireDelegation serve ahead of their use.
#include "server/metaserver/handlers/mounts_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class PredictionTest : public MountsTest {
 protected:
  using Ids = std::vector<uint64_t>;

  proto::ReadDirResponse List(TestMount& mount, const Ids& next) {
    proto::ReadDirRequest request;
    request.set_dir_inode_id(top);
    request.set_with_inodes(true);
    request.mutable_next_inode_id()->Add(next.begin(), next.end());
    return As<proto::ReadDirResponse>(mount, "ReadDir", request);
  }
  proto::AcquireDelegationResponse Acquire(TestMount& mount, uint64_t dir, const Ids& next = {}) {
    auto request = ForInode<proto::AcquireDelegationRequest>(dir);
    request.mutable_next_inode_id()->Add(next.begin(), next.end());
    return As<proto::AcquireDelegationResponse>(mount, "AcquireDelegation", request);
  }
  // Returns "+" for each directory that was served, and "-" for each that was skipped.
  static std::string Served(const auto& response) {
    EXPECT_EQ(CodeOf(response), Code::kOk);
    std::string text;
    for (const auto& next : response.next()) text += CodeOf(next) == Code::kOk ? '+' : '-';
    return text;
  }

  const uint64_t top = MakeDir(1, "top"), first = MakeDir(top, "first"), second = MakeDir(top, "second"),
                 file = MakeFile(first, "file"), outside = MakeDir(1, "outside");
};

TEST_F(PredictionTest, SkipsDelegatedAndInvalidDirectoriesWithoutRecall) {
  ASSERT_EQ(CodeOf(Acquire(other, second)), Code::kOk);
  const Ids next{second, file, 99'999, first};
  const auto listed = List(holder, next);
  ASSERT_EQ(Served(listed), "---+");
  EXPECT_EQ(listed.next(3).inode(0).inode_id(), file);
  const auto granted = Acquire(holder, top, next);
  ASSERT_EQ(Served(granted), "---+");
  EXPECT_EQ(granted.next(3).range_size(), 2);
  EXPECT_TRUE(other.link->recalls.empty());
}

TEST_F(PredictionTest, DirectoryOfAnotherOwnerIsNotDelegated) {
  proto::CreateRequest create;
  create.set_parent_inode_id(top);
  create.set_name("foreign");
  create.set_mode(S_IFDIR | 0755);
  create.set_uid(1234);
  const auto created = As<proto::CreateResponse>(holder, "Create", create);
  ASSERT_EQ(CodeOf(created), Code::kOk);
  EXPECT_EQ(Served(Acquire(holder, top, {created.inode().inode_id(), first})), "-+");
}

TEST_F(PredictionTest, TenantGetsNothingOutsideItsDirectory) {
  TestMount tenant{.subdir = "/top"};
  Connect(tenant);
  EXPECT_EQ(Served(List(tenant, {1, outside, first})), "--+");
  EXPECT_EQ(Served(Acquire(tenant, top, {1, outside, first})), "--+");
  EXPECT_EQ(copyset->delegations().table().size(), 2u);
}

TEST_F(PredictionTest, RepliesAreBounded) {
  for (int i = 1; i < 10; ++i) MakeFile(first, std::to_string(i));
  Ids next(kMaxPredictedDirectories, first);
  EXPECT_EQ(Served(List(holder, next)).size(), kMaxPredictedEntries / 10);
  EXPECT_EQ(Served(Acquire(holder, top, next)).size(), kMaxPredictedEntries / 10);
  next.push_back(first);
  EXPECT_EQ(CodeOf(List(holder, next)), Code::kTooBig);
  EXPECT_EQ(CodeOf(Acquire(holder, top, next)), Code::kTooBig);
}

}  // namespace
}  // namespace curvefs::metaserver
