// Tests the access of a token for /ann to inodes that have left that directory. test/fuzz tries every method
// on inodes that were never inside.
#include "server/metaserver/handlers/confinement.h"

#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class ConfinementTest : public HandlersTest {
 protected:
  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(Open({raft::ReplicaId(1)}));
    ann = Make(1, "ann", S_IFDIR | 0755).inode().inode_id();
    hers = Make(ann, "hers").inode().inode_id();
    his = Make(1, "his").inode().inode_id();
    session = Call<proto::OpenSessionResponse>("OpenSession", proto::OpenSessionRequest()).session_id();
  }
  template <typename Response, typename Request>
  Response AsAnn(std::string_view name, Request request) {
    request.mutable_header()->set_session_id(session);
    request.mutable_header()->set_sequence(++sequence);
    target.subdir = std::make_shared<std::string>("/ann");
    const auto response = Call<Response>(name, request);
    target.subdir = nullptr;
    return response;
  }
  Code Look(uint64_t inode) {
    proto::GetInodeRequest request;
    request.set_inode_id(inode);
    return CodeOf(AsAnn<proto::GetInodeResponse>("GetInode", request));
  }

  uint64_t ann = 0, hers = 0, his = 0, session = 0, sequence = 0;
};

TEST(AccessRules, CoverEveryMethodAndField) {
  size_t methods = 0;
  for (const auto* type : {proto::CreateRequest::descriptor(), proto::InitSpaceRequest::descriptor()}) {
    for (int s = 0; s < type->file()->service_count(); ++s) {
      const auto* service = type->file()->service(s);
      for (int i = 0; i < service->method_count(); ++i, ++methods)
        EXPECT_EQ(FindMissingRules(service->method(i)->input_type()), std::vector<std::string>());
    }
  }
  EXPECT_EQ(methods, MetaMethods().size());
  EXPECT_FALSE(FindMissingRules(proto::ApplyOperationsRequest::Charge::descriptor()).empty());
}

TEST_F(ConfinementTest, TombstoneCannotBeInTheDistantFuture) {
  proto::UnlinkRequest unlink;
  unlink.set_parent_inode_id(ann);
  unlink.set_name("hers");
  unlink.mutable_trash()->set_time_ns(INT64_MAX);
  ASSERT_EQ(CodeOf(AsAnn<proto::UnlinkResponse>("Unlink", unlink)), Code::kOk);
  const auto trash = meta::ListTrashOp{}.Evaluate(copyset->AppliedState(fs.fs));
  EXPECT_LT(trash.value().at(0).id().time.sec(), copyset->now().sec() + 3'600);
}

TEST_F(ConfinementTest, SessionRetainsAccessOnlyToFilesOpenedInside) {
  proto::DropLeasesRequest opened;
  for (const uint64_t inode : {hers, his, his + 1}) opened.add_open_inode_id(inode);
  opened.set_open_order(1);
  ASSERT_EQ(CodeOf(AsAnn<proto::DropLeasesResponse>("DropLeases", opened)), Code::kOk);
  ASSERT_EQ(Make(1, "later").inode().inode_id(), his + 1);
  proto::RenameRequest out;
  out.set_parent_inode_id(ann);
  out.set_name("hers");
  out.set_new_parent_inode_id(1);
  out.set_new_name("moved");
  ASSERT_EQ(CodeOf(Call<proto::RenameResponse>("Rename", out)), Code::kOk);
  EXPECT_EQ(Look(hers), Code::kOk);
  EXPECT_EQ(Look(his), Code::kAccessDenied);
  EXPECT_EQ(Look(his + 1), Code::kAccessDenied);

  proto::LinkRequest back;
  back.set_inode_id(hers);
  back.set_parent_inode_id(ann);
  back.set_name("back");
  EXPECT_EQ(CodeOf(AsAnn<proto::LinkResponse>("Link", back)), Code::kAccessDenied);
}

TEST_F(ConfinementTest, OneFileOutsideDoesNotFailTheOthers) {
  proto::AppendChunksRequest append;
  proto::ReplayLocksRequest locks;
  locks.set_order(1);
  for (const uint64_t inode : {his, hers, his + 1}) {
    append.add_file()->set_inode_id(inode);
    auto* held = locks.add_held();
    held->set_inode_id(inode);
    held->mutable_lock()->set_kind(proto::LOCK_WHOLE);
    held->mutable_lock()->set_type(proto::WRITE_LOCK);
  }
  const auto appended = AsAnn<proto::AppendChunksResponse>("AppendChunks", append);
  ASSERT_EQ(appended.file_size(), 3);
  EXPECT_EQ(appended.file(0).status(), proto::ACCESS_DENIED);
  EXPECT_EQ(appended.file(1).status(), proto::OK);
  EXPECT_EQ(appended.file(2).status(), proto::NOT_FOUND);
  const auto replayed = AsAnn<proto::ReplayLocksResponse>("ReplayLocks", locks);
  EXPECT_EQ(std::vector(replayed.lost().begin(), replayed.lost().end()), (std::vector<uint32_t>{0, 2}));
}

// The id 0, which replaces that of such an inode, belongs to the range of partition 0.
TEST_F(ConfinementTest, MissingInodeDoesNotFailABatchInAnotherPartition) {
  ASSERT_TRUE(Format(2, "other", {PartitionId(1)}).ok());
  now = 2;
  target.fs = FsId(2);
  target.subdir = std::make_shared<std::string>("/");
  const uint64_t missing = (uint64_t{1} << 40) + 5;
  ASSERT_EQ(PartitionOf(InodeId(missing)), PartitionId(1));
  proto::OpenInodeRequest replay;
  replay.mutable_header()->set_session_id(session);
  replay.set_replay(true);
  replay.add_inode_id(missing);
  const auto replayed = Call<proto::OpenInodeResponse>("OpenInode", replay);
  ASSERT_EQ(CodeOf(replayed), Code::kOk);
  EXPECT_EQ(replayed.status(0), proto::NOT_FOUND);
  proto::TouchInodesRequest touch;
  touch.add_touched()->set_inode_id(missing);
  EXPECT_EQ(CodeOf(Call<proto::TouchInodesResponse>("TouchInodes", touch)), Code::kOk);
  proto::AppendChunksRequest append;
  append.mutable_header()->set_session_id(session);
  append.mutable_header()->set_sequence(1);
  append.add_file()->set_inode_id(0);
  EXPECT_EQ(CodeOf(Call<proto::AppendChunksResponse>("AppendChunks", append)), Code::kOk);
}

// Parsed as a CreateResponse, the cached reply to this AppendChunks names the root inode.
TEST_F(ConfinementTest, CachedReplyOfAnotherMethodOpensNoInode) {
  proto::AppendChunksRequest append;
  append.add_file()->set_inode_id(999);
  ASSERT_EQ(CodeOf(AsAnn<proto::AppendChunksResponse>("AppendChunks", append)), Code::kOk);
  --sequence;
  proto::CreateRequest create;
  create.set_open_order(1);
  EXPECT_EQ(CodeOf(AsAnn<proto::CreateResponse>("Create", create)), Code::kAccessDenied);
  EXPECT_FALSE(copyset->session_table().IsOpen({fs.fs, kRootInode}));
}

TEST_F(ConfinementTest, CanDeleteToTheTrashButNotAccessIt) {
  proto::UnlinkRequest unlink;
  unlink.set_parent_inode_id(ann);
  unlink.set_name("hers");
  unlink.mutable_trash()->set_time_ns(5);
  ASSERT_EQ(AsAnn<proto::UnlinkResponse>("Unlink", unlink).inode().tombstones(), 1u);
  proto::UndeleteRequest undelete;
  undelete.mutable_id()->set_time_ns(5);
  undelete.mutable_id()->set_inode_id(hers);
  undelete.set_parent_inode_id(ann);
  undelete.set_name("back");
  EXPECT_EQ(CodeOf(AsAnn<proto::UndeleteResponse>("Undelete", undelete)), Code::kAccessDenied);
  proto::DropTombstonesRequest drop;
  *drop.add_id() = undelete.id();
  EXPECT_EQ(CodeOf(AsAnn<proto::DropTombstonesResponse>("DropTombstones", drop)), Code::kAccessDenied);
  EXPECT_EQ(CodeOf(AsAnn<proto::ListTrashResponse>("ListTrash", proto::ListTrashRequest())),
            Code::kAccessDenied);
}

}  // namespace
}  // namespace curvefs::metaserver
