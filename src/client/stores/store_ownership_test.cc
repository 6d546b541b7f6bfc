#include "client/stores/store_ownership.h"

#include <gtest/gtest.h>

#include <atomic>
#include <mutex>

#include "meta/model/store_generation.h"
#include "test/support/eventually.h"
#include "test/support/memory_object_store.h"

namespace curvefs::fs {
namespace {

using namespace std::chrono_literals;

store::ObjectName Name(uint64_t id) {
  return {ObjectId(id), 0, 0, FsId(1), InodeId(7)};
}

// Three replicas, of which those in `copies` run from copied directories.
struct FakeMetadata final : MetadataGeneration {
  Result<State> Advance(uint64_t store_generation, uint32_t step, bool) override {
    if (!reachable) return Fail(Code::kUnavailable);
    if (generation >= store_generation) generation += step;
    return State{generation, 3, copies};
  }
  Result<State> TakeOver(uint64_t store_generation) override {
    ASSIGN_OR_RETURN(generation, meta::NextStoreEpoch(generation, store_generation));
    return State{generation, 3, copies};
  }
  std::string name() const override { return "fs"; }

  std::atomic<uint64_t> generation = 0;
  std::atomic<bool> reachable = true;
  std::vector<std::string> copies;
};

class StoreOwnershipTest : public testing::Test {
 protected:
  OwnerRecord Marker() {
    const std::lock_guard lock(mu_);
    return record_;
  }
  void SetMarker(const OwnerRecord& record) {
    const std::lock_guard lock(mu_);
    record_ = record;
  }
  std::shared_ptr<StoreOwnership> Open(std::shared_ptr<FakeMetadata> metadata) {
    OwnerMarker marker{.read = [this] { return Marker(); },
                       .write =
                           [this](const OwnerRecord& record) {
                             if (!drop_write_.exchange(false)) SetMarker(record);
                             return Status();
                           }};
    return std::make_shared<StoreOwnership>(std::move(marker), std::move(metadata), "store", options_);
  }
  Code Mount(std::shared_ptr<FakeMetadata> metadata) {
    const auto ownership = Open(std::move(metadata));
    const Status verified = ownership->Verify(Marker());
    if (verified.ok()) ownership->Start(/*advance_now=*/true);
    return verified.code();
  }
  std::shared_ptr<FakeMetadata> CopyOfProduction(std::vector<std::string> copied_directories) {
    auto copy = std::make_shared<FakeMetadata>();
    copy->generation = production_->generation.load();
    copy->copies = std::move(copied_directories);
    return copy;
  }

  StoreOwnership::Options options_{.lease = 20ms, .advance_interval = 1h};
  const std::shared_ptr<FakeMetadata> production_ = std::make_shared<FakeMetadata>();
  std::atomic<bool> drop_write_ = false;
  std::mutex mu_;
  OwnerRecord record_;
};

TEST_F(StoreOwnershipTest, RefusesCopiedDirectoriesBeforeProductionHasWritten) {
  EXPECT_EQ(Mount(CopyOfProduction({"a", "b", "c"})), Code::kNotOwner);
  EXPECT_EQ(Mount(CopyOfProduction({"a", "b"})), Code::kNotOwner);
  EXPECT_EQ(Marker().generation, 0u);
  EXPECT_EQ(Mount(production_), Code::kOk);
}

TEST_F(StoreOwnershipTest, AcceptsDirectoriesThatAreMovedOneAtATime) {
  for (const char* id : {"a", "b", "c"}) {
    production_->copies.emplace_back(id);
    EXPECT_EQ(Mount(production_), Code::kOk) << id;
  }
}

TEST_F(StoreOwnershipTest, RefusesAnImageAfterProductionWasMounted) {
  ASSERT_EQ(Mount(production_), Code::kOk);
  const auto image = CopyOfProduction({});
  ASSERT_EQ(Mount(production_), Code::kOk);
  for (int attempt = 0; attempt < 3; ++attempt) EXPECT_EQ(Mount(image), Code::kNotOwner);
  EXPECT_EQ(Mount(production_), Code::kOk);
}

TEST_F(StoreOwnershipTest, RefusesALiveImageAfterProductionHasWritten) {
  options_.advance_interval = 5ms;
  const auto mount = Open(production_);
  mount->Start(/*advance_now=*/true);
  const auto image = CopyOfProduction({});
  ASSERT_TRUE(mount->CheckWrite().ok());
  ASSERT_TRUE(test::Eventually([&] { return Marker().generation > image->generation; }));
  EXPECT_EQ(Mount(image), Code::kNotOwner);
}

TEST_F(StoreOwnershipTest, StaysOwnerWhenTheMarkerWriteIsLost) {
  drop_write_ = true;
  ASSERT_EQ(Mount(production_), Code::kOk);
  ASSERT_GT(production_->generation, Marker().generation);
  EXPECT_EQ(Mount(production_), Code::kOk);
}

TEST_F(StoreOwnershipTest, WritesButDoesNotDeleteWhileTheMetadataAreUnreachable) {
  const auto mount = Open(production_);
  ASSERT_TRUE(mount->Verify(Marker()).ok());
  ASSERT_EQ(Mount(production_), Code::kOk);  // a second mount advances the generation
  production_->reachable = false;
  EXPECT_TRUE(mount->CheckWrite().ok());
  EXPECT_EQ(mount->CheckDelete().code(), Code::kIo);
  production_->reachable = true;
  EXPECT_TRUE(mount->CheckDelete().ok());
}

TEST_F(StoreOwnershipTest, TakeOverStopsARunningFormerOwnerUntilItTakesBack) {
  const auto store = MakeOwnedStore(store::MakeMemoryObjectStore(), Open(production_));
  const auto digest = store->Put(Name(1), {BufferSlice::CopyOf("one")});
  ASSERT_TRUE(digest);
  const auto copy = CopyOfProduction({"a", "b", "c"});
  drop_write_ = true;  // as if the former owner had overwritten the marker
  ASSERT_TRUE(Open(copy)->TakeOver().ok());
  EXPECT_EQ(Mount(copy), Code::kOk);

  const auto refused = store->Put(Name(2), {BufferSlice::CopyOf("two")});
  ASSERT_FALSE(refused);
  EXPECT_EQ(refused.error().code(), Code::kNotOwner);
  EXPECT_EQ(store->Delete(Name(1)).code(), Code::kNotOwner);
  EXPECT_EQ(store->DeleteMany(std::vector{Name(1)}).code(), Code::kNotOwner);
  EXPECT_FALSE(store->StoreTime());
  EXPECT_TRUE(store->ReadWhole(Name(1), *digest));

  ASSERT_TRUE(Open(production_)->TakeOver().ok());
  EXPECT_TRUE(store->Put(Name(2), {BufferSlice::CopyOf("two")}));
  EXPECT_EQ(Mount(copy), Code::kNotOwner);
}

TEST_F(StoreOwnershipTest, FormerOwnerThatChangesOnlyMetadataNoticesATakeOver) {
  options_.advance_interval = 5ms;
  const auto ownership = Open(production_);
  ASSERT_TRUE(ownership->Verify(Marker()).ok());
  ownership->Start(/*advance_now=*/true);
  EXPECT_TRUE(ownership->CheckMetadataChange().ok());

  ASSERT_TRUE(Open(CopyOfProduction({"a", "b", "c"}))->TakeOver().ok());
  EXPECT_TRUE(test::Eventually([&] { return ownership->CheckMetadataChange().code() == Code::kNotOwner; }));
  ASSERT_TRUE(Open(production_)->TakeOver().ok());
  EXPECT_TRUE(test::Eventually([&] { return ownership->CheckMetadataChange().ok(); }));
}

TEST_F(StoreOwnershipTest, ReplicaThatWasTakenOverIsNoReplicaOfACopyInAnyEpoch) {
  options_.of_replica = true;
  ASSERT_EQ(Mount(production_), Code::kOk);
  EXPECT_TRUE(Marker().is_replica);
  const auto running = Open(production_);
  ASSERT_TRUE(running->CheckDelete().ok());

  options_.of_replica = false;
  ASSERT_TRUE(Open(std::make_shared<FakeMetadata>())->TakeOver().ok());
  options_.of_replica = true;
  production_->generation = Marker().generation + 1;
  EXPECT_EQ(running->CheckDelete().code(), Code::kNotOwner);
  EXPECT_EQ(Mount(production_), Code::kNotOwner);
}

}  // namespace
}  // namespace curvefs::fs
