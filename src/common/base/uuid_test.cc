#include "common/base/uuid.h"

#include <gtest/gtest.h>

namespace curvefs {
namespace {

TEST(UuidTest, SetsVersionAndVariant) {
  EXPECT_EQ(UuidFromBits(0, 0), "00000000-0000-4000-8000-000000000000");
  EXPECT_EQ(UuidFromBits(UINT64_MAX, UINT64_MAX), "ffffffff-ffff-4fff-bfff-ffffffffffff");
}

TEST(UuidTest, RoundTripsThroughBinaryForm) {
  const std::string uuid = NewUuid();
  EXPECT_NE(uuid, NewUuid());
  EXPECT_EQ(UuidBytes(uuid).value().size(), 16u);
  EXPECT_EQ(UuidText(UuidBytes(uuid).value()), uuid);
}

TEST(UuidTest, RejectsMalformedText) {
  for (const char* text : {"", "0f8fad5bd9cb469fa16570867728950e", "0f8fad5b-d9cb-469f-a165-70867728950g",
                           "0f8fad5b-d9cb-469f-a165-70867728950e "})
    EXPECT_FALSE(UuidBytes(text).has_value()) << text;
}

}  // namespace
}  // namespace curvefs
