// Fuzzes the metaserver's admin service (CopysetService). Every request must get a reply, and afterwards the
// metaserver must restart from its directory with the same replicas.
#include <algorithm>
#include <map>
#include <set>

#include "server/metaserver/process/servers_fixture_test.h"
#include "test/fuzz/random_messages.h"

namespace curvefs::metaserver {
namespace {

class AdminRequests : public ThreeServers {
 protected:
  static constexpr int kRequestsPerRun = 300;

  // Replaces random peer addresses with a closed loopback port, because the server connects to them.
  static void UseLoopbackAddresses(google::protobuf::Message* request) {
    if (auto* change = dynamic_cast<proto::ChangePeersRequest*>(request))
      change->mutable_peer()->set_address("127.0.0.1:1");
    if (auto* create = dynamic_cast<proto::CreateCopysetRequest*>(request))
      for (auto& peer : *create->mutable_peer()) peer.set_address("127.0.0.1:1");
  }
  static proto::CreateCopysetRequest SingleReplicaRequest(uint64_t copyset) {
    proto::CreateCopysetRequest create;
    create.mutable_header()->set_copyset_id(copyset);
    create.set_fs_id(1);
    create.set_replica_id(1);
    create.add_peer()->set_replica_id(1);
    return create;
  }
  // Creates copyset 1 with a single replica, so that it can commit.
  void CreateSingleReplicaCopyset() {
    EXPECT_EQ(CodeOf(Call<proto::CreateCopysetResponse>(0, Admin("CreateCopyset"), SingleReplicaRequest(1))),
              Code::kOk);
    EXPECT_EQ(Leader(1), 0u);
  }
  // TakeOverStore succeeds only on a formatted copyset, which random requests rarely produce.
  void Format() {
    proto::FormatCopysetRequest format;
    format.mutable_header()->set_copyset_id(1);
    format.set_fs_id(1);
    EXPECT_EQ(CodeOf(Call<proto::FormatCopysetResponse>(0, Admin("FormatCopyset"), format)), Code::kOk);
  }
  // DropFileSystem needs a shared copyset.
  void CreateSharedCopyset() {
    proto::CreateCopysetRequest create = SingleReplicaRequest(2);
    create.clear_fs_id();
    create.mutable_header()->set_copyset_uuid("shared");
    EXPECT_EQ(CodeOf(Call<proto::CreateCopysetResponse>(0, Admin("CreateCopyset"), create)), Code::kOk);
    EXPECT_EQ(Leader(2), 0u);
  }
  void Send(test::RandomMessages& random) {
    const AdminMethod& method = random.OneOf(AdminMethods());
    const auto request = test::NewMessage(method.name, "Request");
    random.Fill(request.get());
    UseLoopbackAddresses(request.get());
    ++*open_;
    servers[0]->Handle(method.number, request->SerializeAsString(),
                       [open = open_, served = &served_[method.name]](const std::string& bytes) {
                         proto::CreateCopysetResponse response;  // Every reply type starts with the header.
                         *served += response.ParseFromString(bytes) && CodeOf(response) == Code::kOk;
                         --*open;
                       });
    (void)Eventually([&] { return *open_ == 0; }, std::chrono::milliseconds(5));
  }
  std::set<std::pair<uint64_t, uint64_t>> Replicas() {
    const auto list =
        Call<proto::ListCopysetsResponse>(0, Admin("ListCopysets"), proto::ListCopysetsRequest());
    std::set<std::pair<uint64_t, uint64_t>> replicas;
    for (const auto& replica : list.status()) replicas.emplace(replica.copyset_id(), replica.replica_id());
    return replicas;
  }
  void Adjust(size_t, ServerOptions* options) override {
    options->tick = std::chrono::milliseconds(2);
    options->has_mds = true;  // SyncUsage needs it.
  }

  std::map<std::string_view, std::atomic<int>> served_;
  const std::shared_ptr<std::atomic<int>> open_ = std::make_shared<std::atomic<int>>();
};

TEST_F(AdminRequests, GetRepliesAndServerRestartsWithSameReplicas) {
  const auto run = [&](uint64_t seed) {
    std::filesystem::remove_all(DirOf(0));
    ASSERT_NO_FATAL_FAILURE(Start(0));
    test::RandomMessages random(seed);
    random.Numbers("copyset_id", {1, 2, 3});
    random.Numbers("replica_id", {1, 1, 2});
    random.Numbers("fs_id", {1});
    for (const char* field : {"size", "mds_epoch", "voters"}) random.Numbers(field, {0});
    random.Numbers("store_generation", {0});
    CreateSingleReplicaCopyset();
    if (seed % 2 == 0) Format();
    if (seed % 3 == 0) {
      CreateSharedCopyset();
      random.Texts("copyset_uuid", {"shared"});
    }
    for (int i = 0; i < kRequestsPerRun; ++i) Send(random);
    ASSERT_TRUE(Eventually([&] { return *open_ == 0; })) << "a request got no reply";
    const auto before = Replicas();
    Kill(0);
    ASSERT_NO_FATAL_FAILURE(Start(0));
    EXPECT_EQ(Replicas(), before);
    Kill(0);
  };
  test::ForEachSeed(20, run);
  // Some methods accept few random requests, and which ones are generated changes with the protocol.
  const auto all_succeeded = [&] {
    return std::ranges::all_of(served_, [](const auto& method) { return method.second > 0; });
  };
  for (uint64_t seed = 21; seed <= 400 && !all_succeeded() && !HasFailure(); ++seed) run(seed);
  Kill(0);
  for (const auto& [name, count] : served_) EXPECT_GT(count, 0) << "no " << name << " request succeeded";
}

TEST_F(AdminRequests, RejectInvalidReplicaIds) {
  ASSERT_NO_FATAL_FAILURE(Start(0));
  CreateSingleReplicaCopyset();
  constexpr uint64_t kWithoutMetaserverId = uint64_t{1} << 32, kTooLarge = (uint64_t{1} << 63) + 2;
  proto::ChangePeersRequest add;
  add.mutable_header()->set_copyset_id(1);
  add.mutable_peer()->set_replica_id(kWithoutMetaserverId);
  UseLoopbackAddresses(&add);
  EXPECT_EQ(CodeOf(Call<proto::ChangePeersResponse>(0, Admin("ChangePeers"), add)), Code::kInvalid);
  for (const uint64_t replica : {kWithoutMetaserverId, kTooLarge}) {
    proto::CreateCopysetRequest create = SingleReplicaRequest(2);
    create.add_peer()->set_replica_id(replica);
    UseLoopbackAddresses(&create);
    EXPECT_EQ(CodeOf(Call<proto::CreateCopysetResponse>(0, Admin("CreateCopyset"), create)), Code::kInvalid);
  }
  Kill(0);
  Start(0);
}

}  // namespace
}  // namespace curvefs::metaserver
