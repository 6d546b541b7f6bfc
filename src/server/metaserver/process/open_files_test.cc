// Tests that open files survive a change of leader.
#include <gtest/gtest.h>

#include <map>

#include "server/metaserver/process/servers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

class OpenFiles : public ThreeServers {
 protected:
  static constexpr Duration kTimeout = std::chrono::milliseconds(2500);
  void Adjust(size_t, ServerOptions* options) override { options->copyset.session_timeout = kTimeout; }
  uint64_t OpenSession() {
    return CallLeader<proto::OpenSessionResponse>(1, Meta("OpenSession"), proto::OpenSessionRequest())
        .session_id();
  }
  // Returns the leader's term, or 0 if the session is fenced.
  uint64_t Renew(uint64_t session) {
    proto::RenewSessionRequest request;
    request.mutable_header()->set_session_id(session);
    return CallLeader<proto::RenewSessionResponse>(1, Meta("RenewSession"), request).term();
  }
  Code OpenInode(uint64_t session, uint64_t inode, uint64_t order, bool again) {
    proto::OpenInodeRequest request;
    request.mutable_header()->set_session_id(session);
    request.add_inode_id(inode);
    request.set_order(order);
    request.set_replay(again);
    const auto response = CallLeader<proto::OpenInodeResponse>(1, Meta("OpenInode"), request);
    return CodeOf(response) == Code::kOk ? FromWire(response.status(0)) : CodeOf(response);
  }
  uint64_t Make(const std::string& name) {
    proto::CreateRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    request.set_mode(S_IFREG | 0644);
    return CallLeader<proto::CreateResponse>(1, Meta("Create"), request).inode().inode_id();
  }
  void Unlink(const std::string& name) {
    proto::UnlinkRequest request;
    request.set_parent_inode_id(1);
    request.set_name(name);
    EXPECT_EQ(CodeOf(CallLeader<proto::UnlinkResponse>(1, Meta("Unlink"), request)), Code::kOk);
  }
  bool Exists(uint64_t inode) {
    proto::GetInodeRequest request;
    request.set_inode_id(inode);
    return CodeOf(CallLeader<proto::GetInodeResponse>(1, Meta("GetInode"), request)) == Code::kOk;
  }
};

TEST_F(OpenFiles, SurviveLeaderChangeWhenReplayed) {
  StartAll();
  MakeCopyset(1);
  const uint64_t kept = Make("kept"), unlinked = Make("unlinked"), dropped = Make("dropped");
  const uint64_t alive = OpenSession(), silent = OpenSession();
  uint64_t term = Renew(alive);
  EXPECT_EQ(OpenInode(alive, kept, 1, false), Code::kOk);
  EXPECT_EQ(OpenInode(alive, unlinked, 2, false), Code::kOk);
  EXPECT_EQ(OpenInode(silent, dropped, 1, false), Code::kOk);
  Unlink("unlinked");
  MoveLeader(1);
  // The new leader does not know yet which files are open.
  Unlink("kept");
  Unlink("dropped");
  EXPECT_NE(Renew(alive), term) << "the new term tells the client to replay";
  EXPECT_EQ(OpenInode(alive, unlinked, 1, false), Code::kNotFound) << "only a replay may open an orphan";
  EXPECT_EQ(OpenInode(alive, kept, 1, true), Code::kOk);
  EXPECT_EQ(OpenInode(alive, unlinked, 2, true), Code::kOk);
  // A client must replay in every term, and a busy machine can cause an election at any time.
  MoveLeader(1);
  std::map<uint64_t, uint64_t> order_of_open = {{kept, 1}, {unlinked, 2}};
  const auto keep_alive = [&] {
    const uint64_t current = Renew(alive);
    EXPECT_NE(current, 0u);
    if (std::exchange(term, current) == current) return;
    for (const auto& [inode, order] : order_of_open)
      EXPECT_EQ(OpenInode(alive, inode, order, true), Code::kOk);
  };
  // The other session never replays, and is fenced.
  EXPECT_TRUE(Eventually([&] {
    keep_alive();
    return !Exists(dropped);
  }));
  EXPECT_EQ(Renew(silent), 0u);
  EXPECT_TRUE(Exists(kept));
  EXPECT_TRUE(Exists(unlinked));
  EXPECT_EQ(OpenInode(alive, dropped, 3, true), Code::kNotFound);

  proto::CloseInodeRequest close;
  close.mutable_header()->set_session_id(alive);
  close.add_inode_id(kept);
  close.set_order(3);
  EXPECT_EQ(CodeOf(CallLeader<proto::CloseInodeResponse>(1, Meta("CloseInode"), close)), Code::kOk);
  order_of_open.erase(kept);
  EXPECT_TRUE(Eventually([&] {
    keep_alive();
    return !Exists(kept);
  }));
  EXPECT_TRUE(Exists(unlinked));
}

}  // namespace
}  // namespace curvefs::metaserver
