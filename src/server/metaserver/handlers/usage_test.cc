// Tests the methods for directory usage and quotas.
#include "server/metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class UsageCallsTest : public HandlersTest {
 protected:
  void SetUp() override {
    Open({raft::ReplicaId(1)});
    ASSERT_TRUE(Format(2, "two").ok());
    now = 2;
  }
  uint64_t MkDir(uint64_t parent, const std::string& name) {
    const auto made = Make(parent, name, S_IFDIR | 0755);
    EXPECT_EQ(CodeOf(made), Code::kOk);
    return made.inode().inode_id();
  }
  // Retries the call while the leader is still counting.
  template <typename Response, typename Request>
  Response Counted(std::string_view name, const Request& request) {
    for (int i = 0; i < 100; ++i) {
      const auto response = Call<Response>(name, request);
      if (CodeOf(response) != Code::kUnavailable) return response;
    }
    ADD_FAILURE() << name << " never completed";
    return {};
  }
  proto::GetDirUsageResponse Below(uint64_t inode) {
    proto::GetDirUsageRequest request;
    request.set_inode_id(inode);
    return Counted<proto::GetDirUsageResponse>("GetDirUsage", request);
  }
  Code SetQuota(uint64_t dir, uint64_t bytes, uint64_t inodes) {
    proto::SetQuotaRequest request;
    request.set_inode_id(dir);
    request.set_bytes(bytes);
    request.set_inodes(inodes);
    return CodeOf(Call<proto::SetQuotaResponse>("SetQuota", request));
  }
  Code Append(uint64_t file, uint64_t length) {
    proto::AppendChunksRequest request;
    auto* of = request.add_file();
    of->set_inode_id(file);
    auto* chunk = of->add_chunk();  // An extent of zeros.
    chunk->set_len(length);
    return CodeOf(Call<proto::AppendChunksResponse>("AppendChunks", request));
  }
};

TEST_F(UsageCallsTest, UsageIsCountedOnFirstRequestAndThenMaintained) {
  const uint64_t a = MkDir(1, "a"), b = MkDir(a, "b");
  const uint64_t file = Make(b, "f").inode().inode_id();
  ASSERT_EQ(Append(file, 1000), Code::kOk);
  auto found = Below(a);
  ASSERT_EQ(CodeOf(found), Code::kOk);
  EXPECT_EQ(found.usage().files(), 1u);
  EXPECT_EQ(found.usage().subdirs(), 1u);
  EXPECT_EQ(found.usage().bytes(), 1000u);
  EXPECT_EQ(found.limit_size(), 0);
  ASSERT_EQ(Append(file, 3000), Code::kOk);
  Make(a, "g");
  found = Below(a);
  EXPECT_EQ(found.usage().files(), 2u);
  EXPECT_EQ(found.usage().bytes(), 3000u);
  EXPECT_EQ(Below(b).usage().files(), 1u);
  EXPECT_EQ(CodeOf(Below(99)), Code::kNotFound);
}

TEST_F(UsageCallsTest, QuotasRejectMutationsThatExceedThem) {
  const uint64_t a = MkDir(1, "a"), b = MkDir(a, "b");
  EXPECT_EQ(SetQuota(1, 1, 1), Code::kInvalid);
  EXPECT_EQ(SetQuota(99, 1, 1), Code::kNotFound);
  ASSERT_EQ(SetQuota(a, 2000, 3), Code::kOk);
  const uint64_t file = Make(b, "f").inode().inode_id();
  EXPECT_EQ(Append(file, 2000), Code::kOk);
  EXPECT_EQ(Append(file, 2001), Code::kQuotaExceeded);
  EXPECT_EQ(CodeOf(Make(b, "g")), Code::kOk);
  EXPECT_EQ(CodeOf(Make(a, "h")), Code::kQuotaExceeded);
  EXPECT_EQ(CodeOf(Make(1, "h")), Code::kOk);
  const auto found = Below(file);
  ASSERT_EQ(found.limit_size(), 1);
  EXPECT_EQ(found.limit(0).inode_id(), a);
  EXPECT_EQ(found.limit(0).bytes(), 2000u);
  EXPECT_EQ(found.limit(0).used().files(), 2u);

  ASSERT_EQ(SetQuota(b, 0, 7), Code::kOk);
  auto all = Counted<proto::ListQuotasResponse>("ListQuotas", proto::ListQuotasRequest());
  ASSERT_EQ(all.limit_size(), 2);
  EXPECT_EQ(all.limit(1).inode_id(), b);
  proto::ListQuotasRequest rest;
  rest.set_after_inode_id(a);
  EXPECT_EQ(Counted<proto::ListQuotasResponse>("ListQuotas", rest).limit_size(), 1);
  ASSERT_EQ(SetQuota(a, 0, 0), Code::kOk);
  EXPECT_EQ(Append(file, 2001), Code::kOk);
}

TEST_F(UsageCallsTest, EachLeaderAllowsOneMarginForBufferedWrites) {
  constexpr uint64_t kQuota = 8 << 20, kStep = kQuota / 16, kMargin = kMaxQuotaExcess + kQuota / 16;
  const uint64_t dir = MkDir(1, "a"), file = Make(dir, "f").inode().inode_id();
  ASSERT_EQ(SetQuota(dir, kQuota, 0), Code::kOk);
  const auto fill = [&] {
    proto::AppendChunksRequest request;
    request.set_acknowledged(true);
    request.add_file()->set_inode_id(file);
    proto::S3ChunkInfo* chunk = request.mutable_file(0)->add_chunk();
    chunk->set_len(kStep);
    do chunk->set_offset(Below(dir).usage().bytes());
    while (chunk->offset() < 4 * kMargin &&
           CodeOf(Call<proto::AppendChunksResponse>("AppendChunks", request)) == Code::kOk);
    return chunk->offset();
  };
  EXPECT_EQ(fill(), kQuota + kMargin);
  EXPECT_EQ(fill(), kQuota + kMargin);
  ASSERT_NO_FATAL_FAILURE(Start());
  EXPECT_EQ(fill(), kQuota + 2 * kMargin);
}

TEST_F(UsageCallsTest, CheckRecountsWithoutLosingQuotas) {
  const uint64_t a = MkDir(1, "a");
  ASSERT_EQ(SetQuota(a, 0, 10), Code::kOk);
  for (const bool repair : {false, true}) {
    proto::CheckUsageRequest request;
    request.set_repair(repair);
    const auto checked = Counted<proto::CheckUsageResponse>("CheckUsage", request);
    EXPECT_EQ(CodeOf(checked), Code::kOk);
    EXPECT_EQ(checked.wrong_inode_id_size(), 0);
    Make(a, repair ? "f" : "g");
  }
  const auto found = Below(a);
  EXPECT_EQ(found.usage().files(), 2u);
  ASSERT_EQ(found.limit_size(), 1) << "the quota survives the repair";
}

TEST_F(UsageCallsTest, OrphanThatGrewWithoutAChargeCannotExceedTheQuota) {
  const uint64_t dir = MkDir(1, "d");
  (void)Below(dir);
  ASSERT_EQ(SetQuota(dir, 100, 0), Code::kOk);
  proto::CreateInodeRequest create;
  create.set_parent_inode_id(dir);
  create.set_mode(S_IFREG);
  const uint64_t file = Call<proto::CreateInodeResponse>("CreateInode", create).inode().inode_id();
  ASSERT_EQ(Append(file, 1'000), Code::kOk);
  copyset->RunMaintenance();
  EXPECT_EQ(Below(1).usage().bytes(), 100u);
  proto::LinkRequest link;
  link.set_inode_id(file);
  link.set_parent_inode_id(dir);
  link.set_name("f");
  EXPECT_EQ(CodeOf(Call<proto::LinkResponse>("Link", link)), Code::kQuotaExceeded);
}

TEST_F(UsageCallsTest, GrowthOfManyFilesCannotOverflow) {
  const uint64_t dir = MkDir(1, "d");
  (void)Below(dir);
  ASSERT_EQ(SetQuota(dir, 100, 0), Code::kOk);
  proto::AppendChunksRequest request;
  for (int i = 0; i < 40; ++i) {
    auto* file = request.add_file();
    file->set_inode_id(Make(dir, std::to_string(i)).inode().inode_id());
    file->add_chunk()->set_len(1);
    file->mutable_chunk(0)->set_offset(kMaxFileSize - 1);
  }
  EXPECT_EQ(CodeOf(Call<proto::AppendChunksResponse>("AppendChunks", request)), Code::kQuotaExceeded);
  request.set_acknowledged(true);
  EXPECT_EQ(CodeOf(Call<proto::AppendChunksResponse>("AppendChunks", request)), Code::kQuotaExceeded);
}

}  // namespace
}  // namespace curvefs::metaserver
