// Tests SpaceAllocService and the scan for fragmented chunks against a single-replica copyset.
#include "meta/model/volume_space.h"

#include <gtest/gtest.h>

#include "meta/proto/meta_wire.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class SpaceHandlersTest : public HandlersTest {
 protected:
  void SetUp() override {
    Open({raft::ReplicaId(1)});
    proto::InitSpaceRequest init;
    init.set_volume_size(kMinVolumeBytes);
    ASSERT_EQ(Call<proto::InitSpaceResponse>("InitSpace", init).volume_size(), kMinVolumeBytes);
    session_ = Call<proto::OpenSessionResponse>("OpenSession", proto::OpenSessionRequest()).session_id();
  }
  proto::AllocateSpaceResponse Reserve(uint64_t owner, uint64_t sequence = 0) {
    proto::AllocateSpaceRequest request;
    if (sequence != 0) request.mutable_header()->set_session_id(session_);
    request.mutable_header()->set_sequence(sequence);
    request.set_size(1 << 20);
    request.set_owner(owner);
    return Call<proto::AllocateSpaceResponse>("AllocateSpace", request);
  }
  uint64_t Used() { return Call<proto::StatSpaceResponse>("StatSpace", proto::StatSpaceRequest()).used(); }
  uint64_t ReclaimableOwner() {
    proto::ListSpaceRequest request;
    request.set_reclaimable(true);
    return Call<proto::ListSpaceResponse>("ListSpace", request).owner();
  }
  Code Append(uint64_t file, const std::vector<meta::ChunkRecord>& records) {
    proto::AppendChunksRequest request;
    request.add_file()->set_inode_id(file);
    for (const auto& record : records) ToWire(InodeId(file), record, request.mutable_file(0)->add_chunk());
    return CodeOf(Call<proto::AppendChunksResponse>("AppendChunks", request));
  }

  uint64_t session_ = 0;
};

TEST_F(SpaceHandlersTest, RetriedAllocationTakesEffectOnceAcrossRestart) {
  const auto first = Reserve(/*owner=*/0, /*sequence=*/1);
  ASSERT_NO_FATAL_FAILURE(Start());
  EXPECT_EQ(FromWire(Reserve(0, 1).extents()), FromWire(first.extents()));
  EXPECT_EQ(Used(), kVolumeHeaderBytes + (1 << 20));
  EXPECT_NE(FromWire(Reserve(0).extents()), FromWire(first.extents()));
  EXPECT_EQ(CodeOf(Call<proto::UnInitSpaceResponse>("UnInitSpace", proto::UnInitSpaceRequest())),
            Code::kBusy);

  proto::DeallocateSpaceRequest deallocate;
  *deallocate.mutable_extents() = first.extents();
  EXPECT_EQ(CodeOf(Call<proto::DeallocateSpaceResponse>("DeallocateSpace", deallocate)), Code::kOk);
  EXPECT_EQ(CodeOf(Call<proto::DeallocateSpaceResponse>("DeallocateSpace", deallocate)), Code::kStale);
}

TEST_F(SpaceHandlersTest, ReservationIsReclaimableOnlyAfterSessionEndAndQuarantine) {
  constexpr auto kQuarantine = std::chrono::seconds(kVolumeQuarantineSeconds);
  ASSERT_EQ(CodeOf(Reserve(session_)), Code::kOk);
  ASSERT_EQ(CodeOf(Reserve(/*owner=*/0)), Code::kOk);
  EXPECT_EQ(ReclaimableOwner(), 0u);
  loop.Advance(2 * kQuarantine);
  EXPECT_EQ(ReclaimableOwner(), 0u) << "the session still exists";

  proto::CloseSessionRequest close;
  close.mutable_header()->set_session_id(session_);
  ASSERT_EQ(CodeOf(Call<proto::CloseSessionResponse>("CloseSession", close)), Code::kOk);
  EXPECT_EQ(ReclaimableOwner(), 0u);
  loop.Advance(kQuarantine - std::chrono::seconds(1));
  EXPECT_EQ(ReclaimableOwner(), 0u);
  loop.Advance(std::chrono::seconds(1));
  EXPECT_EQ(ReclaimableOwner(), session_);
  ASSERT_NO_FATAL_FAILURE(Start());
  EXPECT_EQ(ReclaimableOwner(), 0u) << "a new leader does not know when the session ended";
}

TEST_F(SpaceHandlersTest, AppendConsumesReservation) {
  const uint64_t file = Make(1, "f").inode().inode_id();
  meta::ChunkRecord record{
      .len = 9, .object_id = ObjectId(1), .object_inode = InodeId(file), .object_size = 9};
  record.location = {session_, 9, FromWire(Reserve(session_).extents())};
  EXPECT_EQ(Append(file, {record}), Code::kOk);
  record.object_id = ObjectId(2);
  EXPECT_EQ(Append(file, {record}), Code::kStale);
}

TEST_F(SpaceHandlersTest, ListsFragmentedChunksOnceWriterHasPaused) {
  const auto make = [&](const std::string& name, uint64_t count, uint64_t object_size) {
    const uint64_t file = Make(1, name).inode().inode_id();
    std::vector<meta::ChunkRecord> records;
    for (uint64_t i = 0; i < count; ++i)
      records.push_back({.offset = 100 * i,
                         .len = 100,
                         .object_id = ObjectId(10'000 * file + i),
                         .object_inode = InodeId(file),
                         .object_size = object_size});
    EXPECT_EQ(Append(file, records), Code::kOk);
    return file;
  };
  const uint64_t fragmented = make("fragmented", 3'000, 100);
  make("tidy", 3, 100);
  const uint64_t truncated = make("truncated", 1, kBlockSize);
  const auto scan = [&] {
    std::vector<uint64_t> files;
    proto::ListFragmentedChunksRequest request;
    do {
      const auto page = Call<proto::ListFragmentedChunksResponse>("ListFragmentedChunks", request);
      for (const auto& chunk : page.chunk()) files.push_back(chunk.inode_id());
      request.set_after(page.last());
    } while (!request.after().empty());
    return files;
  };
  EXPECT_TRUE(scan().empty());
  loop.Advance(std::chrono::seconds(11));
  EXPECT_EQ(scan(), (std::vector{fragmented, truncated}));
}

}  // namespace
}  // namespace curvefs::metaserver
