// A fixture for requests that wait: several sessions, each with a connection that records its recalls.
#pragma once

#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {

struct RecordingLink final : ClientLink {
  uint64_t number() const override { return 1; }
  void Send(uint16_t type, std::string bytes) override {
    EXPECT_EQ(type, proto::kLeaseRecallFrame);
    EXPECT_TRUE(recalls.emplace_back().ParseFromString(bytes));
  }
  std::vector<proto::LeaseRecall> recalls;
};

struct TestMount {
  std::string subdir{};  // The directory to which its token is confined. Empty: the whole file system.
  bool wants_leases = false;
  uint64_t session = 0, sequence = 0;
  std::shared_ptr<RecordingLink> link = std::make_shared<RecordingLink>();
  meta::DelegationAccount account{};
};

// Serves file system kFs, which has a super block and therefore supports quotas.
class MountsTest : public HandlersTest {
 protected:
  static constexpr FsId kFs{2};
  // Any response parses as a message that has only a header.
  using AnyResponse = proto::CloseSessionResponse;
  template <typename Response = AnyResponse>
  using Pending = std::shared_ptr<std::optional<Response>>;

  MountsTest() : HandlersTest(std::chrono::milliseconds(100)) {
    Open({raft::ReplicaId(1)});
    EXPECT_TRUE(Format(kFs.value, "two").ok());
    now = kFs.value;
    Connect(holder);
    Connect(other);
  }
  void Connect(TestMount& mount) {
    mount.session =
        As<proto::OpenSessionResponse>(mount, "OpenSession", proto::OpenSessionRequest()).session_id();
    EXPECT_NE(mount.session, 0u);
  }

  // Starts a request without waiting for its response.
  template <typename Response = AnyResponse, typename Request>
  Pending<Response> Send(TestMount& mount, std::string_view name, Request request) {
    proto::RequestHeader* header = request.mutable_header();
    header->set_fs_id(now);
    header->set_token(mount.subdir);
    header->set_session_id(mount.session);
    header->set_sequence(++mount.sequence);
    header->set_acknowledged(mount.sequence);
    header->set_wants_leases(mount.wants_leases);
    MetaTarget from = target;
    from.link = mount.link;
    if (!mount.subdir.empty()) from.subdir = std::make_shared<std::string>(mount.subdir);
    auto pending = std::make_shared<std::optional<Response>>();
    FindMetaMethod(name)->run(from, request.SerializeAsString(), [pending](const std::string& bytes) {
      EXPECT_FALSE(pending->has_value()) << "the handler replied twice";
      EXPECT_TRUE(pending->emplace().ParseFromString(bytes));
    });
    return pending;
  }
  template <typename Response>
  Response Await(const Pending<Response>& pending) {
    for (int i = 0; i < 2'000 && !*pending; ++i) RunFor(1);
    if (*pending) return **pending;
    ADD_FAILURE() << "the handler did not reply";
    Response response;
    response.mutable_header()->set_status(proto::TIMED_OUT);
    return response;
  }
  // Returns true if the request has no response after much more time than a commit takes.
  template <typename Response>
  bool Waits(const Pending<Response>& pending) {
    RunFor(20);
    return !pending->has_value();
  }
  template <typename Response, typename Request>
  Response As(TestMount& mount, std::string_view name, const Request& request) {
    return Await(Send<Response>(mount, name, request));
  }
  template <typename Request>
  Code Try(TestMount& mount, std::string_view name, const Request& request) {
    return CodeOf(As<AnyResponse>(mount, name, request));
  }
  // Advances the simulated clock.
  void RunFor(int milliseconds) {
    for (int i = 0; i < milliseconds; ++i) {
      copyset->Tick();
      Turn();
    }
  }

  // These have no session, so they do not count as a use of the directory.
  uint64_t MakeFile(uint64_t parent, const std::string& name, uint32_t mode = S_IFREG | 0644) {
    const auto created = Make(parent, name, mode);
    EXPECT_EQ(CodeOf(created), Code::kOk) << name;
    return created.inode().inode_id();
  }
  uint64_t MakeDir(uint64_t parent, const std::string& name) {
    return MakeFile(parent, name, S_IFDIR | 0755);
  }
  void SetQuota(uint64_t dir, const meta::Quota& quota) {
    std::optional<Status> set;
    copyset->SetQuota(kFs, InodeId(dir), quota, [&](const Status& s) { set = s; });
    RunFor(20);
    CURVEFS_CHECK(set && set->ok());
  }

  // These inspect the leader's state, and recall nothing.
  bool Exists(uint64_t dir, const std::string& name) {
    return copyset->AppliedState(kFs).GetDentry(InodeId(dir), name).has_value();
  }
  Usage UsageBelow(uint64_t dir) {
    return copyset->file_systems().GetUsage(kFs).value()->Below(InodeId(dir));
  }

  static proto::LookupRequest LookupOf(uint64_t dir, const std::string& name) {
    proto::LookupRequest request;
    request.set_parent_inode_id(dir);
    request.set_name(name);
    return request;
  }
  static proto::CreateRequest CreateOf(uint64_t dir, const std::string& name, uint32_t type = S_IFREG) {
    proto::CreateRequest request;
    request.set_parent_inode_id(dir);
    request.set_name(name);
    request.set_mode(type | 0755);
    return request;
  }
  // Returns a request of which only inode_id is set.
  template <typename Request>
  static Request ForInode(uint64_t inode) {
    Request request;
    request.set_inode_id(inode);
    return request;
  }

  TestMount holder, other;
};

}  // namespace curvefs::metaserver
