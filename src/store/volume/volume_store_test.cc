// The specifics of the volume store. object_store_test.cc runs the ObjectStore contract on it.
#include "store/volume/volume_store.h"

#include <gtest/gtest.h>

#include "test/support/fake_allocator.h"
#include "test/support/memory_device.h"

namespace curvefs::store {
namespace {

using namespace std::chrono_literals;
using Op = test::MemoryDisk::Op;
using Outcome = VolumeAllocator::Outcome;

class VolumeStoreTest : public testing::Test {
 protected:
  VolumeStoreTest() {
    EXPECT_TRUE(volume_->Claim("home").ok());
    store_.SetAllocator(allocator_);
    for (size_t i = 0; i < data_.size(); ++i) data_[i] = static_cast<char>(i * 7 + i / 4096);
  }
  std::shared_ptr<Volume> VolumeOf(const std::string& uuid) {
    return std::make_shared<Volume>(disk_.Open(), "volume:/test", uuid, VolumeTimeouts{200ms, 200ms});
  }
  Result<uint32_t> Put() { return store_.Put(name_, {BufferSlice::CopyOf(data_)}); }
  // Reads through another store, which has no cached checksums.
  Result<std::string> ReadElsewhere(const ObjectName& name, uint32_t digest, uint64_t offset, size_t n) {
    std::string out(n, '\0');
    RETURN_IF_ERROR(VolumeStore(volume_).Read(name, digest, offset, out.data(), n));
    return out;
  }
  ObjectName Located() {
    ObjectName name = name_;
    name.location = *store_.Locate(name_);
    return name;
  }

  test::MemoryDisk disk_{kMinVolumeBytes};
  const std::shared_ptr<Volume> volume_ = VolumeOf("uuid");
  const std::shared_ptr<test::FakeAllocator> allocator_ =
      std::make_shared<test::FakeAllocator>(kMinVolumeBytes, 100 << 10);
  VolumeStore store_{volume_};
  const ObjectName name_{ObjectId(1), 0, 0, FsId(1), InodeId(2)};
  std::string data_ = std::string(300'001, '\0');
};

TEST_F(VolumeStoreTest, AnotherClientReadsScatteredObjectByLocation) {
  const uint32_t digest = *Put();
  ASSERT_EQ(Located().location.extents.size(), 3u);
  for (const auto& [offset, n] :
       {std::pair<size_t, size_t>{0, 300'001}, {102'399, 2}, {4096, 4096}, {300'000, 1}})
    EXPECT_TRUE(ReadElsewhere(Located(), digest, offset, n) == data_.substr(offset, n)) << offset;
  EXPECT_EQ(ReadElsewhere(name_, digest, 0, 1).error().code(), Code::kNotFound);
}

TEST_F(VolumeStoreTest, DetectsDamageAndReusedSpace) {
  const uint32_t digest = *Put();
  const ObjectName old = Located();
  disk_.Damage(old.location.extents[0].offset + 5'000);
  EXPECT_EQ(ReadElsewhere(old, digest, 4096, 1).error().code(), Code::kCorrupt);
  EXPECT_TRUE(ReadElsewhere(old, digest, 0, 4096).has_value());

  ASSERT_TRUE(store_.Delete(old).ok());
  data_[0] ^= 1;
  ASSERT_TRUE(Put().has_value());
  ASSERT_EQ(Located().location.extents, old.location.extents);
  EXPECT_EQ(ReadElsewhere(old, digest, 0, 1).error().code(), Code::kCorrupt);
}

TEST_F(VolumeStoreTest, FreesUncommittedObjectOnlyOnce) {
  const uint64_t free = allocator_->free.bytes();
  ASSERT_TRUE(Put().has_value());
  const ObjectName located = Located();
  EXPECT_TRUE(store_.DeleteMany(std::vector{located, located}).ok());
  EXPECT_EQ(allocator_->free.bytes(), free);
  ASSERT_TRUE(Put().has_value());
  EXPECT_TRUE(store_.Delete(name_).ok());
  EXPECT_LT(allocator_->free.bytes(), free) << "the metadata releases the space of a committed object";
}

TEST_F(VolumeStoreTest, WriteWithoutReplyIsRetriedInOtherSpace) {
  std::optional<VolumeExtent> lost;
  disk_.SetHook([&](Op op, VolumeExtent range) -> Status {
    if (op != Op::kWrite || lost) return {};
    lost = range;
    return Code::kTimedOut;
  });
  ASSERT_TRUE(Put().has_value());
  EXPECT_EQ(allocator_->outcomes, (std::vector{Outcome::kUnknown, Outcome::kWritten}));
  EXPECT_EQ(ExtentSet(Located().location.extents).Remove(*lost), 0u);
}

TEST_F(VolumeStoreTest, PersistentErrorBecomesEioAndLeaksNothing) {
  const uint64_t free = allocator_->free.bytes();
  disk_.SetHook([](Op, VolumeExtent) { return Status(Code::kIo); });
  EXPECT_EQ(Put().error().code(), Code::kIo);
  EXPECT_GT(allocator_->outcomes.size(), 1u);
  EXPECT_EQ(allocator_->free.bytes(), free);
}

TEST_F(VolumeStoreTest, NeverWritesWithoutLease) {
  disk_.SetHook([](Op op, VolumeExtent) {
    EXPECT_NE(op, Op::kWrite);
    return Status();
  });
  allocator_->deadline = Clock::System().Steady() - 1ms;
  EXPECT_EQ(Put().error().code(), Code::kIo);
  allocator_->deadline = Fail(Code::kFenced);
  EXPECT_EQ(Put().error().code(), Code::kIo);
}

TEST_F(VolumeStoreTest, SuperblockSurvivesDamageToOneCopy) {
  disk_.Damage(30);
  EXPECT_EQ(volume_->ReadSuperblock().value_or(VolumeSuperblock()).name, "home");
  EXPECT_EQ(VolumeOf("other")->Claim("other").code(), Code::kExists);
  disk_.Damage((16 << 10) + 30);
  EXPECT_EQ(volume_->ReadSuperblock().error().code(), Code::kCorrupt);
  EXPECT_EQ(VolumeOf("other")->Claim("other").code(), Code::kCorrupt);
}

TEST_F(VolumeStoreTest, StopsRetryingIfDeviceHasAnotherFileSystem) {
  int attempts = 0;
  const Status s = VolumeOf("other")->Retry([&] { return ++attempts, Status(Code::kUnavailable); });
  EXPECT_EQ(s.code(), Code::kIo);
  EXPECT_EQ(attempts, 1);
}

}  // namespace
}  // namespace curvefs::store
