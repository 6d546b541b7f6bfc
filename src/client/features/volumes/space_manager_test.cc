#include "client/features/volumes/space_manager.h"

#include <gtest/gtest.h>

#include <future>
#include <set>

#include "meta/kv/store.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;
using Outcome = store::VolumeAllocator::Outcome;

constexpr uint64_t kTestVolumeBytes = 256 << 20, kObjectBytes = 1 << 20;
constexpr auto kFlush = store::VolumeAllocator::Purpose::kFlush;
constexpr auto kRewrite = store::VolumeAllocator::Purpose::kRewrite;
constexpr PartitionId kFirst{0}, kSecond{1};

// The allocator's state, shared by the clients of a test.
struct SharedSpace {
  template <typename F>
  auto Mutate(F f) -> decltype(f(std::declval<meta::Txn&>())) {
    const MutexLock lock(mu);
    meta::Txn txn(*store, fs, {});
    auto result = f(txn);
    if (result && !txn.empty()) {
      EXPECT_TRUE(store->Apply(txn.ToBatch()->encoded(), ++seq).ok());
    }
    return result;
  }

  Mutex mu;
  std::unique_ptr<kv::KVStore> store = kv::MakeMemoryStore(Disk::Posix(), "");
  Seq seq = 0;
  meta::FsContext fs;
  std::atomic<uint64_t> used{0};       // What List reports as the space of objects.
  std::atomic<uint64_t> abandoned{0};  // An owner whose quarantine is over.
};

struct FakeSpaceService final : SpaceService {
  FakeSpaceService(SharedSpace& shared, std::atomic<uint64_t>& session) : space(shared), owner(session) {}

  Result<Lease> CurrentLease(PartitionId) override { return Lease{owner, SteadyTime::max()}; }
  std::vector<PartitionId> Partitions() override { return {kFirst, kSecond}; }
  Result<Listing> List(PartitionId partition, bool reclaimable, uint64_t of) override {
    return space.Mutate([&](meta::Txn& txn) -> Result<Listing> {
      Listing listing{.owner = reclaimable ? space.abandoned.load() : of};
      if (partition == kFirst) listing.volume = meta::GetVolume(txn).value_or(meta::VolumeRecord());
      if (partition == kFirst) listing.object_bytes = space.used;
      if (listing.owner != 0) listing.extents = *meta::ReadSpaceAccount(txn, {partition, listing.owner});
      return listing;
    });
  }
  Result<uint64_t> Init(uint64_t size) override {
    return space.Mutate([&](meta::Txn& txn) { return meta::InitSpace(txn, size); });
  }
  Result<Allocation> Allocate(uint64_t to, uint64_t size, uint64_t left_offset) override {
    return space.Mutate([&](meta::Txn& txn) -> Result<Allocation> {
      ASSIGN_OR_RETURN(
          auto extents,
          meta::AllocateSpace(txn, {.owner = to, .size = size, .partial = true, .left_offset = left_offset}));
      return Allocation{extents, meta::GetVolume(txn)->pool_bytes};
    });
  }
  Status Deallocate(uint64_t from, const VolumeExtents& extents) override {
    return space.Mutate([&](meta::Txn& txn) { return meta::DeallocateSpace(txn, from, extents); });
  }
  Status Move(const meta::SpaceAccount& from, const meta::SpaceAccount& to,
              const VolumeExtents& extents) override {
    return space.Mutate([&](meta::Txn& txn) { return meta::MoveSpace(txn, from, to, extents); });
  }

  SharedSpace& space;
  std::atomic<uint64_t>& owner;
};

class SpaceManagerTest : public testing::Test {
 protected:
  std::unique_ptr<SpaceManager> NewClient(std::atomic<uint64_t>& session, Duration quarantine = 1h) {
    const auto discard = [this](VolumeExtent range, SteadyTime) {
      return discarded_ += range.length, Status();
    };
    auto manager = std::make_unique<SpaceManager>(std::make_unique<FakeSpaceService>(space_, session),
                                                  SpaceManagerOptions{.discard = discard,
                                                                      .idle = 1h,
                                                                      .quarantine = quarantine,
                                                                      .max_wait = 60s,
                                                                      .max_rewrite_wait = {},
                                                                      .deletion_delay = {}});
    EXPECT_EQ(manager->Open(kTestVolumeBytes), kTestVolumeBytes);
    return manager;
  }
  // Allocates and writes an object, which counts as committed.
  Result<VolumeLocation> Store(SpaceManager& client, PartitionId partition) {
    ASSIGN_OR_RETURN(const VolumeLocation location, client.Allocate(partition, kObjectBytes, kFlush));
    client.EndWrite(partition, location, Outcome::kWritten);
    space_.used += kObjectBytes;
    return location;
  }
  uint64_t Unavailable() {
    return kTestVolumeBytes - kVolumeHeaderBytes -
           space_.Mutate([](meta::Txn& txn) { return meta::GetVolume(txn); })->pool_bytes;
  }

  SharedSpace space_;
  std::atomic<uint64_t> session_a_{10}, session_b_{20}, discarded_{0};
};

TEST_F(SpaceManagerTest, AllocatesMostObjectsWithoutRequest) {
  const auto client = NewClient(session_a_);
  const Seq before = space_.seq;
  for (int i = 0; i < 100; ++i) ASSERT_TRUE(Store(*client, kFirst).has_value());
  EXPECT_LE(space_.seq - before, 6u);
}

TEST_F(SpaceManagerTest, WaitsForReservationsOfOthersBeforeReportingNoSpace) {
  const auto a = NewClient(session_a_), b = NewClient(session_b_);
  ASSERT_TRUE(Store(*a, kSecond).has_value());
  ASSERT_TRUE(Store(*b, kFirst).has_value());
  auto filling = std::async(std::launch::async, [&] {
    Result<VolumeLocation> stored;
    while ((stored = Store(*b, kSecond)).has_value()) {
    }
    return stored.error().code();
  });
  while (filling.wait_for(5ms) != std::future_status::ready) ASSERT_TRUE(a->RunRound().ok());
  EXPECT_EQ(filling.get(), Code::kNoSpace);
  EXPECT_EQ(space_.used, kTestVolumeBytes - kVolumeHeaderBytes);
}

TEST_F(SpaceManagerTest, AcceptedWritesKeepTheirSpaceWhenAnotherClientFillsVolume) {
  const auto a = NewClient(session_a_), b = NewClient(session_b_);
  std::atomic<uint64_t> dirty{0};
  a->TrackUnstored([&] { return SpaceManager::Unstored{.dirty = dirty}; });
  ASSERT_TRUE(a->Reserve(kFirst, 250 * kObjectBytes).ok());
  dirty = 250 * kObjectBytes;
  a->EndReserve(dirty);
  EXPECT_EQ(a->Reserve(kFirst, 2 * kObjectBytes).code(), Code::kNoSpace);
  ASSERT_TRUE(a->RunRound().ok());

  // Rewrites can use the working space, but not the space of the dirty data.
  int rewrites = 0;
  for (; b->Allocate(kFirst, kObjectBytes, kRewrite).has_value(); ++rewrites) space_.used += kObjectBytes;
  EXPECT_EQ(rewrites, 5);
  EXPECT_EQ(a->Allocate(kFirst, kObjectBytes, kRewrite).error().code(), Code::kNoSpace);
  EXPECT_TRUE(a->CoversDirtyData());
  for (; dirty > 0; dirty -= kObjectBytes) ASSERT_TRUE(Store(*a, kSecond).has_value());
  a->TrackUnstored(nullptr);
}

TEST_F(SpaceManagerTest, FencedClientStopsUsingItsReservation) {
  const auto a = NewClient(session_a_), b = NewClient(session_b_);
  const VolumeLocation old = *a->Allocate(kSecond, kObjectBytes, kFlush);
  const uint64_t reserved = Unavailable();
  space_.abandoned = session_a_++;
  EXPECT_EQ(a->WriteDeadline(kSecond, old).error().code(), Code::kFenced);
  EXPECT_EQ(b->Reclaim(), reserved);
  EXPECT_EQ(discarded_, reserved);
  EXPECT_EQ(Unavailable(), 0u);

  ExtentSet given(b->Allocate(kFirst, kObjectBytes, kFlush)->extents);
  ASSERT_EQ(given.extents(), old.extents);
  const VolumeLocation fresh = *a->Allocate(kSecond, kObjectBytes, kFlush);
  a->EndWrite(kSecond, old, Outcome::kFailed);
  EXPECT_EQ(fresh.owner, session_a_);
  EXPECT_EQ(given.Remove(a->Allocate(kSecond, kObjectBytes, kFlush)->extents.front()), 0u);
}

TEST_F(SpaceManagerTest, SpaceOfUnansweredWriteIsReusedOnlyAfterQuarantine) {
  for (const Duration quarantine : {Duration(1h), Duration()}) {
    const auto client = NewClient(quarantine == 1h ? session_a_ : session_b_, quarantine);
    const VolumeLocation lost = *client->Allocate(kFirst, kObjectBytes, kFlush);
    client->EndWrite(kFirst, lost, Outcome::kUnknown);
    ASSERT_TRUE(client->RunRound().ok());
    EXPECT_EQ(client->Allocate(kFirst, kObjectBytes, kFlush)->extents == lost.extents,
              quarantine == Duration());
  }
}

TEST_F(SpaceManagerTest, FinishReturnsEverythingThatNoWriteCanReach) {
  const auto client = NewClient(session_a_);
  ASSERT_TRUE(Store(*client, kSecond).has_value());  // Never committed.
  ASSERT_TRUE(client->Allocate(kSecond, kObjectBytes, kFlush).has_value());
  client->Finish(/*reclaim=*/false);
  EXPECT_EQ(Unavailable(), kObjectBytes);
  EXPECT_FALSE(client->Allocate(kSecond, kObjectBytes, kFlush).has_value());
}

}  // namespace
}  // namespace curvefs::client
