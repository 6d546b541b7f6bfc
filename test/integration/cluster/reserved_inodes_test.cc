// Tests of the transactions that name a reserved inode, which lasts only as long as the client's session.
#include <gtest/gtest.h>

#include "client/meta/request_context.h"
#include "test/integration/cluster/meta_of_three.h"

namespace curvefs::client {
namespace {

class ReservedInodes : public OneCopyset {
 protected:
  static constexpr uint64_t kCopyset = 2;
  static constexpr PartitionId kPartition{1};

  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(OneCopyset::SetUp());
    ASSERT_NO_FATAL_FAILURE(MakeCopyset(kCopyset, kPartition.value));
    client = OpenMeta(addresses, /*partitions=*/2);
    const auto made = Mkdir(kRootInode, "dir");
    ASSERT_TRUE(made) << made.error().ToString();
    dir = last_inode = made->id;
  }

  Result<meta::Inode> Mkdir(InodeId parent, const std::string& name) {
    return client->CreateIn(kPartition, {.parent = parent, .name = name, .mode = S_IFDIR | 0755});
  }

  // A transaction checks its precondition after it has reserved its inode, and before it reads any record.
  MutationPrecondition ExpireInNextTransactions(int count) {
    expiries_left = count;
    return MutationPrecondition([this] {
      if (expiries_left > 0) Expire();
      return true;
    });
  }

  std::unique_ptr<ClusterMeta> client;
  InodeId dir, last_inode;  // Both are in kPartition.
  int expiries_left = 0;

 private:
  // Purges the reserved inode, and ends the session. In this order, the client cannot reopen the inode.
  void Expire() {
    --expiries_left;
    ++last_inode.value;
    const uint64_t session = (*client->router().SessionFor(kPartition))->client->session();
    proto::CloseInodeRequest close;
    close.mutable_header()->set_session_id(session);
    close.add_inode_id(last_inode.value);
    close.set_order(UINT32_MAX);
    ASSERT_EQ(CodeOf(CallLeader<proto::CloseInodeResponse>(kCopyset, Meta("CloseInode"), close)), Code::kOk);
    proto::DeleteInodeRequest purge;
    purge.set_inode_id(last_inode.value);
    ASSERT_TRUE(Eventually(
        [&] { return CallLeader<proto::DeleteInodeResponse>(kCopyset, Meta("DeleteInode"), purge).gone(); }));
    proto::CloseSessionRequest end;
    end.mutable_header()->set_session_id(session);
    ASSERT_EQ(CodeOf(CallLeader<proto::CloseSessionResponse>(kCopyset, Meta("CloseSession"), end)),
              Code::kOk);
  }
};

TEST_F(ReservedInodes, MkdirSucceedsWhenSessionExpires) {
  const auto expiry = ExpireInNextTransactions(2);
  const auto made = Mkdir(kRootInode, "new");
  ASSERT_TRUE(made) << made.error().ToString();
  EXPECT_EQ(expiries_left, 0);
  EXPECT_EQ(client->Lookup(kRootInode, "new").value().id, made->id);
}

TEST_F(ReservedInodes, RenameLeavesWhiteoutWhenSessionExpires) {
  const InodeId file = last_inode =
      client->Execute(meta::CreateOp{.parent = dir, .name = "old", .mode = S_IFREG | 0644}).value().id;
  const auto expiry = ExpireInNextTransactions(2);
  const auto moved = client->Execute(meta::RenameOp{.parent = dir,
                                                    .name = "old",
                                                    .new_parent = kRootInode,
                                                    .new_name = "new",
                                                    .kind = meta::RenameKind::kWhiteout});
  ASSERT_TRUE(moved) << moved.error().ToString();
  EXPECT_EQ(expiries_left, 0);
  EXPECT_EQ(client->Lookup(kRootInode, "new").value().id, file);
  EXPECT_TRUE(S_ISCHR(client->Lookup(dir, "old").value().mode));
}

TEST_F(ReservedInodes, MkdirFailsWhenParentIsRemovedMeanwhile) {
  const auto other = OpenMeta(addresses, /*partitions=*/2);
  const InodeId parent =
      other->CreateIn(PartitionId(0), {.parent = kRootInode, .name = "gone", .mode = S_IFDIR}).value().id;
  const MutationPrecondition removal([&] {
    std::jthread(
        [&] { EXPECT_TRUE(other->Execute(meta::RemoveDirectoryOp{.parent = kRootInode, .name = "gone"})); });
    return true;
  });
  EXPECT_EQ(StatusOnly(Mkdir(parent, "new")).code(), Code::kNotFound);
}

}  // namespace
}  // namespace curvefs::client
