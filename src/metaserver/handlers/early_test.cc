// Early answers of a copyset with one replica: what the calls say to a client that takes them.
#include <memory>
#include <optional>
#include <string>

#include "metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class EarlyCalls : public HandlersTest {
 protected:
  EarlyCalls() {
    host.reset();
    engine = raft::MakeEtcdEngine();
    const raft::GroupOptions with_leases{
        .lease = {.clock = &loop, .tick = std::chrono::milliseconds(100), .max_drift = 0.05}};
    host = std::make_unique<raft::Host>(with_leases, *engine, *log, transport, *syncer);
  }
  void SetUp() override {
    Open({raft::ReplicaId(1)});
    session_ = Call<proto::OpenSessionResponse>("OpenSession", proto::OpenSessionRequest()).session_id();
    for (int i = 0; i < 20 && !early_; ++i) {
      early_ =
          Ask<proto::CreateResponse>("Create", Named("first" + std::to_string(i)))->header().early_order() !=
          0;
      Turns(20);
    }
    ASSERT_TRUE(early_);
  }
  void Turns(int n) {
    for (int i = 0; i < n; ++i) Turn();
  }
  proto::CreateRequest Named(const std::string& name) {
    proto::CreateRequest request;
    request.set_parent_inode_id(kRootInode.value);
    request.set_name(name);
    request.set_mode(S_IFREG | 0644);
    request.mutable_header()->set_sequence(++sequence_);
    return request;
  }
  // Begins a call; nothing else happens until somebody turns.
  template <typename Response, typename Request>
  std::shared_ptr<std::optional<Response>> Begin(std::string_view name, Request request) {
    request.mutable_header()->set_fs_id(now);
    request.mutable_header()->set_session_id(session_);
    request.mutable_header()->set_early(true);
    auto answer = std::make_shared<std::optional<Response>>();
    FindMetaMethod(name)->run(target, request.SerializeAsString(), [answer](const std::string& bytes) {
      EXPECT_TRUE(answer->emplace().ParseFromString(bytes));
    });
    return answer;
  }
  template <typename Response, typename Request>
  std::optional<Response> Ask(std::string_view name, Request request) {
    auto answer = Begin<Response>(name, std::move(request));
    for (int i = 0; i < 1000 && !*answer; ++i) Turn();
    EXPECT_TRUE(answer->has_value()) << name;
    return *answer;
  }

  uint64_t session_ = 0, sequence_ = 0;
  bool early_ = false;
};

// The client must have all of that, or it sees what nobody will do again.
TEST_F(EarlyCalls, AReadSaysWhichEarlyAnswersItHasSeen) {
  const auto made = Begin<proto::CreateResponse>("Create", Named("file"));
  ASSERT_TRUE(*made);
  ASSERT_NE((*made)->header().early_order(), 0u);
  proto::LookupRequest lookup;
  lookup.set_parent_inode_id(kRootInode.value);
  lookup.set_name("file");
  const auto seen = Ask<proto::LookupResponse>("Lookup", lookup);
  EXPECT_EQ(seen->inode().inode_id(), (*made)->inode().inode_id());
  EXPECT_EQ(seen->header().early_order(), (*made)->header().early_order());
  Turns(20);
  EXPECT_EQ(Ask<proto::LookupResponse>("Lookup", lookup)->header().early_order(), 0u);
}

// It may have been closed since.
TEST_F(EarlyCalls, WhatIsSentAgainOpensNothing) {
  auto create = Named("file");
  create.set_open_order(1);
  const auto made = Ask<proto::CreateResponse>("Create", create);
  const OpenFile file{FsId(now), InodeId(made->inode().inode_id())};
  EXPECT_TRUE(copyset->IsOpen(file));
  proto::CloseInodeRequest close;
  close.add_inode_id(file.inode.value);
  close.set_order(2);
  ASSERT_EQ(CodeOf(*Ask<proto::CloseInodeResponse>("CloseInode", close)), Code::kOk);
  create.mutable_header()->set_replay(true);
  EXPECT_EQ(Ask<proto::CreateResponse>("Create", create)->inode().inode_id(), file.inode.value);
  EXPECT_FALSE(copyset->IsOpen(file));
}

TEST_F(EarlyCalls, WhatWasSentAgainToALeaderBeforeIsRefused) {
  auto create = Named("file");
  create.mutable_header()->set_replay(true);
  create.mutable_header()->set_replay_term(copyset->office() - 1);
  EXPECT_EQ(CodeOf(*Ask<proto::CreateResponse>("Create", create)), Code::kUnavailable);
}

// Refusals are answered at their commit. While one is always under way, others do not wait for ever.
TEST_F(EarlyCalls, AChangeWaitsOnceForThoseOfItsSession) {
  auto refused = [&] { return Begin<proto::CreateResponse>("Create", Named("first0")); };
  (void)refused();
  const auto made = Begin<proto::CreateResponse>("Create", Named("file"));
  EXPECT_FALSE(*made);
  for (int i = 0; i < 50 && !*made; ++i) {
    host->Pump();
    (void)refused();
    loop.Advance(std::chrono::milliseconds(1));
  }
  ASSERT_TRUE(*made);
  EXPECT_EQ(CodeOf(**made), Code::kOk);
}

}  // namespace
}  // namespace curvefs::metaserver
