#include "server/metaserver/process/access.h"

#include <gtest/gtest.h>

#include "common/net/token.h"
#include "test/support/sim_disk.h"

namespace curvefs::metaserver {
namespace {

constexpr Timestamp kNow{1'000'000'000'000};  // 1000 s

proto::AccessRules Rules() {
  proto::AccessRules rules;
  auto* fs = rules.add_fs();
  fs->set_fs_id(7);
  fs->set_fs_uuid("uuid7");
  auto add = [&](const char* token, bool read_only, int64_t expires) {
    auto* t = fs->add_token();
    t->set_hash(net::TokenHash(token));
    t->set_read_only(read_only);
    t->set_expires_s(expires);
  };
  add("writer", false, 0);
  add("reader", true, 1'001);
  add("old", false, 1'000);
  return rules;
}

Code CheckToken(const Access& access, uint32_t fs, std::string_view token, bool mutates) {
  const std::string uuid = "uuid" + std::to_string(fs);
  const auto checked = access.Check({.fs = fs, .fs_uuid = uuid, .token = token, .mutates = mutates}, kNow);
  return checked ? Code::kOk : checked.error().code();
}

void ExpectRules(const Access& access) {
  EXPECT_EQ(CheckToken(access, 7, "writer", true), Code::kOk);
  EXPECT_EQ(CheckToken(access, 7, "reader", false), Code::kOk);
  EXPECT_EQ(CheckToken(access, 7, "reader", true), Code::kNotPermitted);
  EXPECT_EQ(CheckToken(access, 7, "old", false), Code::kNotPermitted);
  EXPECT_EQ(CheckToken(access, 7, "other", false), Code::kNotPermitted);
  EXPECT_EQ(CheckToken(access, 7, "", false), Code::kNotPermitted);
  EXPECT_EQ(CheckToken(access, 8, "", true), Code::kOk) << "another file system needs none";
}

TEST(AccessTest, AllowsOnlyWhatTheTokenGrants) {
  test::SimDisk disk;
  ASSERT_TRUE(disk.MakeDir("/ms").ok());
  auto access = Access::Open(disk, "/ms");
  ASSERT_TRUE(access.has_value());
  EXPECT_EQ(CheckToken(**access, 7, "", true), Code::kOk) << "there are no rules yet";
  ASSERT_TRUE((*access)->AddRules(Rules()).ok());
  ExpectRules(**access);
  auto again = Access::Open(disk, "/ms");
  ASSERT_TRUE(again.has_value());
  ExpectRules(**again);
  // Revoke a token, then delete the file system.
  proto::AccessRules less = Rules();
  less.mutable_fs(0)->mutable_token(0)->set_revoked(true);
  ASSERT_TRUE((*again)->AddRules(less).ok());
  EXPECT_EQ(CheckToken(**again, 7, "writer", false), Code::kNotPermitted);
  ASSERT_TRUE((*again)->RemoveFileSystem("uuid7").ok());
  EXPECT_EQ(CheckToken(**again, 7, "", true), Code::kOk);
}

TEST(AccessTest, OlderRulesLiftNoRestrictionEvenAfterRestart) {
  test::SimDisk disk;
  ASSERT_TRUE(disk.MakeDir("/ms").ok());
  proto::AccessRules revoked = Rules();
  revoked.mutable_fs(0)->mutable_token(0)->set_revoked(true);
  ASSERT_TRUE(Access::Open(disk, "/ms").value()->AddRules(revoked).ok());
  for (const proto::AccessRules& older : {Rules(), proto::AccessRules()}) {
    const auto access = Access::Open(disk, "/ms").value();
    ASSERT_TRUE(access->AddRules(older).ok());
    EXPECT_EQ(CheckToken(*access, 7, "writer", false), Code::kNotPermitted);
    EXPECT_EQ(CheckToken(*access, 7, "", false), Code::kNotPermitted);
    EXPECT_EQ(CheckToken(*access, 7, "reader", false), Code::kOk);
  }
}

TEST(AccessTest, RulesMissingFromReturnsOnlyWhatTheBaseLacks) {
  test::SimDisk disk;
  ASSERT_TRUE(disk.MakeDir("/ms").ok());
  const auto access = Access::Open(disk, "/ms").value();
  proto::AccessRules revoked = Rules();
  revoked.mutable_fs(0)->mutable_token(0)->set_revoked(true);
  ASSERT_TRUE(access->AddRules(revoked).ok());
  EXPECT_EQ(access->RulesMissingFrom(revoked).fs_size(), 0);
  EXPECT_EQ(access->RulesMissingFrom({}).fs(0).token_size(), 3);
  const proto::AccessRules extra = access->RulesMissingFrom(Rules());
  ASSERT_EQ(extra.fs(0).token_size(), 1);
  EXPECT_EQ(extra.fs(0).token(0).hash(), net::TokenHash("writer"));
  EXPECT_TRUE(extra.fs(0).token(0).revoked());
}

TEST(AccessTest, AddRulesFailsUntilTheRulesAreDurable) {
  test::SimDisk disk;
  ASSERT_TRUE(disk.MakeDir("/ms").ok());
  const auto access = Access::Open(disk, "/ms").value();
  disk.FailNth(test::SimDisk::Op::kSync, 1, Code::kIo);
  EXPECT_EQ(access->AddRules(Rules()).code(), Code::kIo);
  ExpectRules(*access);
  ASSERT_TRUE(access->AddRules(Rules()).ok());
  ExpectRules(*Access::Open(disk, "/ms").value());
}

TEST(AccessTest, OpenFailsWhenTheFileIsCorrupt) {
  test::SimDisk disk;
  ASSERT_TRUE(disk.MakeDir("/ms").ok());
  ASSERT_TRUE(disk.WriteFileAtomically("/ms/access", "\xff\xff\xff").ok());
  EXPECT_EQ(Access::Open(disk, "/ms").error().code(), Code::kCorrupt);
}

}  // namespace
}  // namespace curvefs::metaserver
