#include "meta/proto/request_size.h"

#include <gtest/gtest.h>

#include "common/base/limits.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::proto {
namespace {

TEST(RequestSize, AcceptsAllLocksOfASession) {
  ReplayLocksRequest request;
  for (size_t i = 1; i <= kMaxSessionLocks + 2; ++i) {
    auto* held = request.add_held();
    held->set_inode_id(i);
    FileLock* lock = held->mutable_lock();
    lock->set_kind(static_cast<LockKind>(1));
    lock->set_type(static_cast<LockType>(1));
    lock->set_owner(i);
    lock->set_begin(i);
    lock->set_last(i);
    lock->set_pid(1);
  }
  EXPECT_TRUE(ParseRequest(request.SerializeAsString(), &request).ok());
}

TEST(RequestSize, CountsEmptyAndNestedSubmessages) {
  std::string parts;
  for (int i = 0; i < 1'000'000; ++i) parts.append("\x12\x00", 2);
  AppendChunksRequest request;
  EXPECT_EQ(ParseRequest(parts, &request).code(), Code::kTooBig);
  EXPECT_EQ(ParseRequest("\x12\x80\x89\x7a" + parts, &request).code(), Code::kTooBig);
  EXPECT_EQ(ParseRequest(parts.substr(0, 100'001), &request).code(), Code::kInvalid);
}

}  // namespace
}  // namespace curvefs::proto
