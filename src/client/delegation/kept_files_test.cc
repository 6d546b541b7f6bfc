#include "client/delegation/kept_files.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

constexpr InodeId kFile{7};

// The file is kept at version 5.
class KeptFilesTest : public testing::Test, protected DeferredFiles {
 protected:
  KeptFilesTest() { AddFile(kFile, 5); }
  bool TryDefer(InodeId, uint64_t) override { return false; }
  Status AwaitLease(InodeId) override { return {}; }
  auto StoreOver(uint64_t version) {
    return MayStore(kFile, [&](bool) { return version; });
  }
};

TEST_F(KeptFilesTest, EachPartIsStoredOnConditionUntilAllIs) {
  EXPECT_EQ(StoreOver(5).value(), 5u);
  Changed(kFile, 100, 1, 6);
  EXPECT_TRUE(IsKept(kFile));
  ExposeKept();
  EXPECT_EQ(StoreOver(6).value(), 6u);
  EXPECT_FALSE(StoreOver(7).has_value()) << "that failed, and another mount came first";
  Stored(kFile);
  EXPECT_EQ(StoreOver(7).value(), std::nullopt);
}

TEST_F(KeptFilesTest, AVersionThatWasNeverSentProvesNothing) {
  VoidKept();
  EXPECT_FALSE(StoreOver(5).has_value());
  EXPECT_EQ(files_lost(), 1u);
}

}  // namespace
}  // namespace curvefs::client
