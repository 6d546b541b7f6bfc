// Tests the transitions that node.h lists, also across restarts.
#include "client/vfs/node.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <thread>

#include "client/vfs/node_fixture_test.h"

namespace curvefs::vfs {
namespace {

class NodeTest : public NodeFixture {
 protected:
  static constexpr InodeId kInode{7}, kOther{8}, kDir{9};

  NodeRef Get(InodeId inode = kInode) { return nodes_->Activate(inode); }
  HandleId Open(int flags = O_RDWR, InodeId inode = kInode) {
    nodes_->AddHandle(*Get(inode), {.id = ++last_handle_, .flags = flags});
    return last_handle_;
  }
  bool Close(HandleId handle) {
    const NodeRef node = Get();
    EXPECT_TRUE(node->RemoveHandle(handle));
    return nodes_->NoteClosed(*node);
  }
  void Lose(Loss::Kind kind = Loss::Kind::kData, Code error = Code::kIo) {
    nodes_->RecordLoss(*Get(), {kind, "a test", error});
  }
  Code Sync(HandleId handle, InodeId inode = kInode) { return Get(inode)->ReportToSync(handle).code(); }
  Code Write(HandleId handle, InodeId inode = kInode) {
    const Result<uint64_t> begun = Get(inode)->BeginWrite(handle);
    return begun ? Code::kOk : begun.error().code();
  }
  // Returns what the next process finds of the only node that has a slot.
  Node::Restored Crash() {
    Restart();
    Node::Restored restored;
    for (RecoveryTable::NodeSlot* slot : recovery_->Nodes()) {
      const InodeId inode(slot->inode.get());
      const Node::Restored each = nodes_->Restore(*Get(inode), *slot);
      if (inode == kInode) restored = each;
      recovery_->Remove(slot);
    }
    return restored;
  }

  HandleId last_handle_ = 0;
};

TEST_F(NodeTest, EachOpenHandleReportsALossOnce) {
  const HandleId reader = Open(O_RDONLY), writer = Open(), unrelated = Open(O_RDWR, kOther);
  Lose();
  EXPECT_EQ(Sync(unrelated, kOther), Code::kOk);
  for (const HandleId handle : {reader, writer}) {
    EXPECT_EQ(Sync(handle), Code::kIo);
    EXPECT_EQ(Sync(handle), Code::kOk);
  }
  EXPECT_EQ(Sync(Open()), Code::kOk);
  EXPECT_EQ(Sync(0, kRootInode), Code::kIo);
}

TEST_F(NodeTest, NextHandleReportsALossThatNoneHasReported) {
  const HandleId closed = Open();
  Lose();
  Close(closed);
  Close(Open());
  EXPECT_TRUE(Get()->GetLoss()->unreported);
  EXPECT_EQ(Sync(Open(O_RDONLY)), Code::kIo);
  EXPECT_FALSE(Get()->GetLoss()->unreported);
  EXPECT_EQ(Write(Open()), Code::kIo) << "a reader's fsync does not inform the writer";
}

TEST_F(NodeTest, LossDiscardsTheBufferAndStopsItsWriters) {
  const HandleId writer = Open();
  ASSERT_EQ(Write(writer), Code::kOk);
  ASSERT_TRUE(data_.Write(kInode, 0, BufferSlice::CopyOf("data")).ok());
  Lose();
  EXPECT_EQ(Get()->GetUncommitted().end, 0u);
  EXPECT_EQ(Write(writer), Code::kIo);
  EXPECT_EQ(Write(writer), Code::kIo);
  EXPECT_EQ(Write(Open()), Code::kOk);
  Get()->NoteLocks(true, writer);
  EXPECT_EQ(Write(writer), Code::kOk);
}

TEST_F(NodeTest, OpenWriterDoesNotReportForOneThatHasClosedTheFile) {
  const HandleId daemon = Open(), closed = Open();
  nodes_->NoteChange(kInode, {.data = true});
  Close(closed);
  Lose();
  EXPECT_EQ(Write(daemon), Code::kIo);
  EXPECT_EQ(Sync(daemon), Code::kIo);
  EXPECT_EQ(Write(Open()), Code::kIo);
  EXPECT_EQ(Write(Open()), Code::kOk);
}

TEST_F(NodeTest, FailureOfALaterWriterDoesNotReportForOneThatHasClosedTheFile) {
  const NodeRef node = Get();
  const HandleId closed = Open();
  ASSERT_EQ(Write(closed), Code::kOk);
  ASSERT_TRUE(data_.Write(kInode, 0, BufferSlice::CopyOf("data")).ok());
  nodes_->NoteChange(kInode, {.data = true});
  Close(closed);
  const HandleId later = Open();
  node->buffer()->RequireUnchanged();
  node->NoteFailureReported();
  Close(later);
  node->buffer()->CheckUnchanged(/*version=*/9);
  nodes_->CollectRefusal(*node);
  EXPECT_EQ(Sync(Open()), Code::kIo);
  EXPECT_EQ(Sync(0, kRootInode), Code::kIo);
}

TEST_F(NodeTest, DamageReturnsIfTheDeletionIsLost) {
  Lose();
  nodes_->NoteDeleted(*Get(), Node::Fate::kDeleted);
  EXPECT_FALSE(Get()->GetLoss());
  const Node::Restored restored = Crash();
  EXPECT_TRUE(restored.deleted && restored.lost_data);
}

TEST_F(NodeTest, WriterContinuesAfterAFullDisk) {
  const HandleId writer = Open();
  Lose(Loss::Kind::kData, Code::kNoSpace);
  EXPECT_EQ(Write(writer), Code::kNoSpace);
  EXPECT_EQ(Write(writer), Code::kOk);
  EXPECT_EQ(Sync(writer), Code::kNoSpace);
}

TEST_F(NodeTest, DamagedFileGetsNoNewNameUntilItIsRewritten) {
  Lose(Loss::Kind::kMetadata);
  EXPECT_TRUE(Get()->CheckIntact().ok());
  Lose();
  EXPECT_EQ(Sync(Open()), Code::kIo);
  EXPECT_EQ(Get()->CheckIntact().code(), Code::kIo);
  Get()->Supersede();
  EXPECT_TRUE(Get()->CheckIntact().ok());
  EXPECT_EQ(Write(Open()), Code::kOk);
}

TEST_F(NodeTest, FileThatContinuesALostOneInheritsTheLoss) {
  constexpr InodeId kNewDir{10};
  for (const bool fresh : {true, false}) {
    nodes_->NoteChange(kDir, {.parent = kRootInode, .name = "dir"});
    nodes_->NoteChange(kInode, {.data = true, .parent = kDir, .name = "log"});
    nodes_->RecordLoss(*Get(kDir), {Loss::Kind::kMetadata, "a test"});
    Lose();
    nodes_->PassOnName(*nodes_->FindLostName(kRootInode, "dir"), /*gone=*/true, kNewDir,
                       Loss::Kind::kSyncOnly);
    nodes_->PassOnName(*nodes_->FindLostName(kNewDir, "log"), /*gone=*/true, kOther,
                       fresh ? std::nullopt : std::optional(Loss::Kind::kWrite));
    EXPECT_EQ(Sync(0, kNewDir), Code::kIo);
    EXPECT_EQ(Write(0, kOther), fresh ? Code::kOk : Code::kIo);
    EXPECT_FALSE(Get()->GetLoss());
  }
}

TEST_F(NodeTest, LostNameIsForgottenWithItsLoss) {
  nodes_->NoteChange(kInode, {.data = true, .parent = kDir, .name = "log"});
  Lose();
  (void)nodes_->ListLost();
  EXPECT_TRUE(nodes_->HasLostNames());
  Get()->Supersede();
  (void)nodes_->ListLost();
  EXPECT_FALSE(nodes_->HasLostNames());
}

TEST_F(NodeTest, SyncCoversOnlyTheChangesBeforeIt) {
  nodes_->NoteChange(kInode, {.data = true});
  const uint64_t ticket = Get()->BeginSync();
  nodes_->NoteChange(kInode, {.data = true});
  Get()->EndSync(ticket);
  EXPECT_TRUE(Crash().lost_data);

  nodes_->NoteChange(kInode);
  const Node::Restored restored = Crash();
  EXPECT_TRUE(restored.lost_metadata && !restored.lost_data);
}

TEST_F(NodeTest, NodeWithBufferedDataStaysUnsynced) {
  nodes_->NoteChange(kInode, {.data = true});
  ASSERT_EQ(Write(0), Code::kOk);
  ASSERT_TRUE(data_.Write(kInode, 0, BufferSlice::CopyOf("data")).ok());
  Get()->EndSync(Get()->BeginSync());
  EXPECT_TRUE(Crash().lost_data);
}

TEST_F(NodeTest, SyncedNodeBecomesIdleAndLosesNothing) {
  nodes_->AddLookup(kInode);
  nodes_->NoteChange(kInode, {.data = true});
  Get()->EndSync(Get()->BeginSync());
  nodes_->Requeue(nodes_->TakeUnsynced(std::nullopt));
  EXPECT_FALSE(nodes_->Find(kInode));
  EXPECT_TRUE(recovery_->Nodes().empty());
  EXPECT_FALSE(nodes_->DropLookups(kInode, 1));
  EXPECT_EQ(nodes_->size(), 0u);
}

TEST_F(NodeTest, LossSurvivesRestarts) {
  nodes_->NoteChange(kInode, {.data = true, .parent = kDir, .name = "file"});
  const std::string long_name(255, 'n');
  nodes_->NoteChange(kInode, {.parent = kDir, .name = long_name});
  Lose();
  Get()->EndSync(Get()->BeginSync());
  Crash();
  Crash();
  std::vector<NewName> names = Get()->GetLoss()->names;
  std::ranges::sort(names);
  EXPECT_EQ(names, (std::vector<NewName>{{kDir, "file"}, {kDir, long_name}}));
  EXPECT_EQ(Sync(0), Code::kIo);
  Crash();
  EXPECT_EQ(Sync(0), Code::kOk);
  EXPECT_EQ(Get()->CheckIntact().code(), Code::kIo);
  EXPECT_EQ(Sync(0, kRootInode), Code::kIo);
}

TEST_F(NodeTest, ReportedLossInASlotDoesNotHideANewOne) {
  Lose();
  EXPECT_EQ(Sync(0, kRootInode), Code::kIo);
  Restart();
  const std::vector<RecoveryTable::NodeSlot*> slots = recovery_->Nodes();
  Lose();
  for (RecoveryTable::NodeSlot* slot : slots) nodes_->Restore(*Get(InodeId(slot->inode.get())), *slot);
  EXPECT_EQ(Sync(0, kRootInode), Code::kIo);
}

TEST_F(NodeTest, FileInTheTrashStaysDamaged) {
  Lose();
  nodes_->NoteDeleted(*Get(), Node::Fate::kTrashed);
  EXPECT_FALSE(Get()->GetLoss()->unreported);
  EXPECT_EQ(Get()->CheckIntact().code(), Code::kIo);
}

TEST_F(NodeTest, NextProcessFindsOpenHandlesAndNeverReusesIds) {
  const HandleId writer = Open();
  Close(Open(O_RDONLY));
  Lose();
  Crash();
  ASSERT_EQ(recovery_->Handles().size(), 1u);
  EXPECT_EQ(recovery_->next_handle(), 3u);
  nodes_->AddHandle(*Get(), {.id = writer, .flags = O_RDWR, .slot = recovery_->Handles()[0]});
  EXPECT_EQ(Sync(writer), Code::kIo);
  EXPECT_EQ(Write(writer), Code::kIo);

  Restart();
  recovery_->AddGeneration(kInode);
  recovery_->Clear();
  EXPECT_TRUE(recovery_->Handles().empty() && recovery_->Nodes().empty() && recovery_->Generations().empty());
}

TEST_F(NodeTest, OrphanIsPurgedWithItsLastReference) {
  nodes_->AddLookup(kInode);
  const HandleId handle = Open();
  EXPECT_FALSE(nodes_->SetOrphan(kInode, true));
  EXPECT_FALSE(nodes_->DropLookups(kInode, 1));
  EXPECT_TRUE(Close(handle));
  EXPECT_EQ(nodes_->size(), 0u);
}

TEST_F(NodeTest, ConcurrentLossesAndSyncsLeaveNoLossUnreported) {
  const HandleId handle = Open();
  std::atomic<bool> done = false;
  std::thread syncer([&] {
    while (!done) {
      std::vector<NodeRef> unsynced = nodes_->TakeUnsynced(std::nullopt);
      for (const NodeRef& node : unsynced) node->EndSync(node->BeginSync());
      nodes_->Requeue(std::move(unsynced));
      for (const NodeRef& lost : nodes_->ListLost()) (void)lost->ReportToSync(0);
    }
  });
  for (int i = 0; i < 2000; ++i) {
    nodes_->NoteChange(kInode);
    nodes_->NoteChange(kOther);
    Lose();
    EXPECT_EQ(Sync(handle), Code::kIo);
  }
  done = true;
  syncer.join();
}

}  // namespace
}  // namespace curvefs::vfs
