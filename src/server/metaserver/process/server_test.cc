// Tests a single in-process metaserver: its directory, its services, restarts, and rejected commands.
#include "server/metaserver/process/server.h"

#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>
#include <gtest/gtest.h>
#include <httplib.h>
#include <sys/mount.h>
#include <unistd.h>

#include <condition_variable>
#include <filesystem>
#include <fstream>
#include <mutex>
#include <thread>

#include "common/base/log.h"
#include "common/net/http/http_service.h"
#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/process/admin_calls.h"
#include "server/metaserver/process/grpc_service.h"
#include "server/metaserver/process/last_ids.h"
#include "server/metaserver/process/retained_replicas.h"
#include "server/raft/etcd/etcd_engine.h"
#include "test/support/eventually.h"

namespace curvefs::metaserver {
namespace {

class ServerTest : public testing::Test {
 protected:
  ServerTest() {
    SetLogSink([](LogLevel, const std::string&) {});
    std::filesystem::remove_all(root);
    std::filesystem::create_directories(root);
  }
  ~ServerTest() override {
    Stop();
    std::filesystem::remove_all(root);
  }
  ServerOptions Options() {
    return {.dir = root + "/1",
            .id = 1,
            .listen = {"127.0.0.1", 0},
            .loops = 2,
            .tick = std::chrono::milliseconds(10),
            .log = {.journal = {.segment_bytes = 1 << 20}},
            .make_engine = raft::MakeEtcdEngine,
            .start_thread = raft::StartEngineThread};
  }
  void Start() {
    auto started = MetaServer::Start(Options());
    ASSERT_TRUE(started.has_value()) << started.error().ToString();
    server = *std::move(started);
  }
  void Stop() {
    if (server) server->Shutdown();
    server.reset();
  }
  template <typename Response, typename Request>
  Response Call(uint16_t number, const Request& request) {
    std::mutex mu;
    std::condition_variable changed;
    std::optional<std::string> reply;
    server->Handle(number, request.SerializeAsString(), [&](std::string bytes) {
      const std::lock_guard lock(mu);
      reply = std::move(bytes);
      changed.notify_one();
    });
    std::unique_lock lock(mu);
    changed.wait(lock, [&] { return reply.has_value(); });
    Response response;
    EXPECT_TRUE(response.ParseFromString(*reply));
    return response;
  }
  template <typename Response>
  static Code CodeOf(const Response& response) {
    return StatusOf(response.header()).code();
  }
  static uint16_t Admin(std::string_view name) {
    for (const AdminMethod& m : AdminMethods())
      if (m.name == name) return m.number;
    return 0;
  }
  Code Create(uint64_t copyset, uint64_t replica = 1, uint64_t epoch = 0) {
    proto::CreateCopysetRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    request.mutable_header()->set_mds_epoch(epoch);
    request.set_replica_id(replica);
    request.set_fs_id(1);
    request.add_peer()->set_replica_id(replica);
    return CodeOf(Call<proto::CreateCopysetResponse>(Admin("CreateCopyset"), request));
  }
  void Format(uint64_t copyset) {
    proto::FormatCopysetRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    request.set_fs_id(1);
    Code code = Code::kNotLeader;
    const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(10);
    while (code == Code::kNotLeader && Clock::System().Steady() < end)
      code = CodeOf(Call<proto::FormatCopysetResponse>(Admin("FormatCopyset"), request));
    EXPECT_EQ(code, Code::kOk);
    EXPECT_EQ(CodeOf(Call<proto::FormatCopysetResponse>(Admin("FormatCopyset"), request)), Code::kExists);
  }
  Code Lookup(uint64_t copyset, const std::string& name) {
    proto::LookupRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    request.mutable_header()->set_fs_id(1);
    request.set_parent_inode_id(1);
    request.set_name(name);
    Code code = Code::kNotLeader;
    const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(10);
    while (code == Code::kNotLeader && Clock::System().Steady() < end)
      code = CodeOf(Call<proto::LookupResponse>(FindMetaMethod("Lookup")->number, request));
    return code;
  }
  Code Make(uint64_t copyset, const std::string& name) {
    proto::CreateRequest request;
    request.mutable_header()->set_copyset_id(copyset);
    request.mutable_header()->set_fs_id(1);
    request.set_parent_inode_id(1);
    request.set_name(name);
    request.set_mode(S_IFREG | 0644);
    return CodeOf(Call<proto::CreateResponse>(FindMetaMethod("Create")->number, request));
  }
  size_t Copysets() {
    return static_cast<size_t>(
        Call<proto::ListCopysetsResponse>(Admin("ListCopysets"), proto::ListCopysetsRequest()).status_size());
  }

  const std::string root =
      std::filesystem::temp_directory_path() / ("curvefs-server-" + std::to_string(::getpid()));
  std::unique_ptr<MetaServer> server;
};

TEST_F(ServerTest, EveryCopysetServiceMethodHasAHandler) {
  const auto* service =
      proto::CreateCopysetRequest::descriptor()->file()->FindServiceByName("CopysetService");
  EXPECT_EQ(AdminMethods().size(), static_cast<size_t>(service->method_count()));
  for (const AdminMethod& m : AdminMethods()) {
    EXPECT_EQ(IsForAdministrators(m.number), m.name != "GetCopysetStatus" && m.name != "ListCopysets")
        << m.name;
    EXPECT_NE(service->FindMethodByName(std::string(m.name)), nullptr) << m.name;
    EXPECT_EQ(FindAdminMethod(m.number), &m);
    EXPECT_EQ(FindMetaMethod(m.number), nullptr) << "the two services must not share a method id";
  }
}

TEST_F(ServerTest, ReplicasSurviveRestart) {
  Start();
  for (uint64_t id : {1, 2, 3}) {
    EXPECT_EQ(Create(id), Code::kOk);
    EXPECT_EQ(Create(id), Code::kOk) << "creation is idempotent";
    Format(id);
    EXPECT_EQ(Make(id, "f" + std::to_string(id)), Code::kOk);
  }
  EXPECT_EQ(Create(1, (uint64_t{1} << 32) + 1), Code::kBusy) << "the copyset exists with another replica id";
  EXPECT_EQ(Create(4, 2), Code::kInvalid) << "the replica belongs to metaserver 2";
  Stop();
  Start();
  EXPECT_EQ(Copysets(), 3u);
  for (uint64_t id : {1, 2, 3}) {
    EXPECT_EQ(Lookup(id, "f" + std::to_string(id)), Code::kOk);
    EXPECT_EQ(Lookup(id, "g"), Code::kNotFound);
  }
  // Simulate a crash.
  server.reset();
  Start();
  EXPECT_EQ(Lookup(2, "f2"), Code::kOk);

  proto::DestroyCopysetRequest destroy;
  destroy.mutable_header()->set_copyset_id(2);
  EXPECT_EQ(CodeOf(Call<proto::DestroyCopysetResponse>(Admin("DestroyCopyset"), destroy)), Code::kBusy)
      << "the replica is still a member";
  destroy.set_force(true);
  EXPECT_EQ(CodeOf(Call<proto::DestroyCopysetResponse>(Admin("DestroyCopyset"), destroy)), Code::kOk);
  EXPECT_EQ(Copysets(), 2u);
  server.reset();
  Start();
  EXPECT_EQ(Copysets(), 2u);
  EXPECT_EQ(Create(2), Code::kOk) << "the id can be reused";
  Format(2);
  EXPECT_EQ(Lookup(2, "f2"), Code::kNotFound);
}

TEST_F(ServerTest, ServesGrpcWithHealthAndReflection) {
  Start();
  ASSERT_EQ(Create(1), Code::kOk);
  Format(1);
  auto grpc = ServeGrpc(*server, "127.0.0.1:0");
  ASSERT_TRUE(grpc.has_value()) << grpc.error().ToString();
  EXPECT_FALSE(ServeGrpc(*server, "127.0.0.1:" + std::to_string((*grpc)->port())).has_value())
      << "the port is in use";
  auto channel =
      grpc::CreateChannel("127.0.0.1:" + std::to_string((*grpc)->port()), grpc::InsecureChannelCredentials());
  grpc::GenericStub stub(channel);
  auto call = [&](const std::string& method, const std::string& bytes, std::string* out) {
    grpc::ClientContext context;
    grpc::CompletionQueue queue;
    const grpc::Slice slice(bytes);
    const grpc::ByteBuffer request(&slice, 1);
    grpc::ByteBuffer response;
    grpc::Status status;
    auto rpc = stub.PrepareUnaryCall(&context, method, request, &queue);
    rpc->StartCall();
    rpc->Finish(&response, &status, nullptr);
    void* tag;
    bool ok;
    queue.Next(&tag, &ok);
    std::vector<grpc::Slice> slices;
    (void)response.Dump(&slices);
    for (const auto& s : slices) out->append(reinterpret_cast<const char*>(s.begin()), s.size());
    return status.error_code();
  };
  proto::CreateRequest create;
  create.mutable_header()->set_copyset_id(1);
  create.mutable_header()->set_fs_id(1);
  create.set_parent_inode_id(1);
  create.set_name("over-grpc");
  create.set_mode(S_IFREG | 0644);
  std::string bytes;
  EXPECT_EQ(call("/curvefs.proto.MetaServerService/Create", create.SerializeAsString(), &bytes),
            grpc::StatusCode::OK);
  proto::CreateResponse created;
  ASSERT_TRUE(created.ParseFromString(bytes));
  EXPECT_EQ(CodeOf(created), Code::kOk);
  EXPECT_EQ(Lookup(1, "over-grpc"), Code::kOk) << "gRPC must reach the same handlers";
  bytes.clear();
  EXPECT_EQ(call("/curvefs.proto.CopysetService/ListCopysets", "", &bytes), grpc::StatusCode::OK);
  proto::ListCopysetsResponse listed;
  ASSERT_TRUE(listed.ParseFromString(bytes));
  EXPECT_EQ(listed.status_size(), 1);
  proto::InitSpaceRequest init;
  *init.mutable_header() = create.header();
  init.set_volume_size(kMinVolumeBytes);
  bytes.clear();
  EXPECT_EQ(call("/curvefs.proto.SpaceAllocService/InitSpace", init.SerializeAsString(), &bytes),
            grpc::StatusCode::OK);
  proto::InitSpaceResponse initialized;
  ASSERT_TRUE(initialized.ParseFromString(bytes));
  EXPECT_EQ(initialized.volume_size(), kMinVolumeBytes);
  // In grpc.health.v1, field 1 is 1 for SERVING and 2 for NOT_SERVING.
  bytes.clear();
  EXPECT_EQ(call("/grpc.health.v1.Health/Check", "", &bytes), grpc::StatusCode::OK);
  EXPECT_EQ(bytes, "\x08\x01");
  (*grpc)->SetServing(false);
  bytes.clear();
  EXPECT_EQ(call("/grpc.health.v1.Health/Check", "", &bytes), grpc::StatusCode::OK);
  EXPECT_EQ(bytes, "\x08\x02");

  // Reflection: ServerReflectionRequest{list_services: ""}.
  grpc::ClientContext context;
  grpc::CompletionQueue queue;
  auto stream =
      stub.PrepareCall(&context, "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", &queue);
  void* tag;
  bool ok;
  stream->StartCall(nullptr);
  queue.Next(&tag, &ok);
  const grpc::Slice question("\x3a\x00", 2);
  stream->Write(grpc::ByteBuffer(&question, 1), nullptr);
  queue.Next(&tag, &ok);
  grpc::ByteBuffer reply;
  stream->Read(&reply, nullptr);
  queue.Next(&tag, &ok);
  std::vector<grpc::Slice> slices;
  ASSERT_TRUE(reply.Dump(&slices).ok());
  std::string text;
  for (const auto& s : slices) text.append(reinterpret_cast<const char*>(s.begin()), s.size());
  EXPECT_NE(text.find("curvefs.proto.MetaServerService"), text.npos) << text;
  EXPECT_NE(text.find("curvefs.proto.CopysetService"), text.npos) << text;
  context.TryCancel();
  grpc::Status status;
  stream->Finish(&status, nullptr);
  queue.Next(&tag, &ok);
}

TEST_F(ServerTest, ExportsMetrics) {
  Start();
  ASSERT_EQ(Create(7), Code::kOk);
  Format(7);
  ASSERT_EQ(Make(7, "f"), Code::kOk);
  auto http = net::HttpService::StartMetrics({{"127.0.0.1", 0}}, [&] { return server->MetricsText(); });
  ASSERT_TRUE(http.has_value());
  httplib::Client client("127.0.0.1", (*http)->port());
  auto page = client.Get("/metrics");
  ASSERT_TRUE(page);
  for (const char* line :
       {"curvefs_copyset_leads{copyset=\"7\"} 1\n", "curvefs_copyset_commit_seconds_count{copyset=\"7\"} 1\n",
        "curvefs_request_seconds_count{method=\"Create\"} 1\n",
        "curvefs_copyset_applied_index{copyset=\"7\"} ",
        "curvefs_copyset_apply_seconds_count{copyset=\"7\"} ", "curvefs_copyset_sessions{copyset=\"7\"} 0\n",
        "curvefs_copyset_open_files{copyset=\"7\"} 0\n", "curvefs_log_sync_seconds_count "})
    EXPECT_NE(page->body.find(line), std::string::npos) << line;
  EXPECT_EQ(client.Get("/health")->body, "serving\n");
  EXPECT_FALSE(
      net::HttpService::Start({{"127.0.0.1", static_cast<uint16_t>((*http)->port())}}, nullptr).has_value())
      << "the port is in use";
}

// The token is checked before the request is fully parsed, so both steps must see the same file system.
TEST_F(ServerTest, RejectsRequestWithHeadersForTwoFileSystems) {
  struct Twice {
    proto::LookupRequest first, second;
    std::string SerializeAsString() const { return first.SerializeAsString() + second.SerializeAsString(); }
  } request;
  Start();
  ASSERT_EQ(Create(7), Code::kOk);
  Format(7);
  ASSERT_EQ(Make(7, "f"), Code::kOk);
  for (auto* part : {&request.first, &request.second}) {
    part->mutable_header()->set_copyset_id(7);
    part->mutable_header()->set_fs_id(1);
  }
  request.second.set_parent_inode_id(1);
  request.second.set_name("f");
  const uint16_t lookup = FindMetaMethod("Lookup")->number;
  EXPECT_EQ(CodeOf(Call<proto::LookupResponse>(lookup, request)), Code::kOk);
  request.first.mutable_header()->set_fs_id(9);
  EXPECT_EQ(CodeOf(Call<proto::LookupResponse>(lookup, request)), Code::kInvalid);
}

TEST_F(ServerTest, RejectsCommandsFromDeposedMds) {
  Start();
  EXPECT_EQ(Create(1, 1, 5), Code::kOk);
  EXPECT_EQ(Create(2, 1, 4), Code::kNotPermitted);
  EXPECT_EQ(Create(2, 1, 6), Code::kOk);
  EXPECT_EQ(Create(3, 1, 5), Code::kNotPermitted);
  EXPECT_EQ(Create(3), Code::kOk) << "an operator sends no epoch";
  Stop();
  Start();
  EXPECT_EQ(Create(4, 1, 5), Code::kNotPermitted) << "the epoch survives a restart";
}

// Mounts may send queries, and must not be able to fence the MDS with them.
TEST_F(ServerTest, QueriesDoNotRaiseMdsEpoch) {
  Start();
  EXPECT_EQ(Create(1, 1, 5), Code::kOk);
  proto::GetCopysetStatusRequest question;
  question.mutable_header()->set_copyset_id(1);
  question.mutable_header()->set_mds_epoch(~uint64_t{0});
  EXPECT_EQ(CodeOf(Call<proto::GetCopysetStatusResponse>(Admin("GetCopysetStatus"), question)), Code::kOk);
  EXPECT_EQ(Create(2, 1, 5), Code::kOk);
}

TEST_F(ServerTest, StartRejectsUnusableDirectories) {
  Start();
  auto refused = [&](ServerOptions options) {
    auto started = MetaServer::Start(std::move(options));
    return StatusOnly(started);
  };
  EXPECT_EQ(refused(Options()).code(), Code::kBusy);
  ServerOptions taken = Options();
  taken.dir = root + "/2";
  taken.listen = server->address();
  EXPECT_EQ(refused(taken).code(), Code::kUnavailable);
  Stop();
  ServerOptions other = Options();
  other.id = 2;
  EXPECT_EQ(refused(other).code(), Code::kInvalid) << "the directory belongs to metaserver 1";
  ServerOptions none = Options();
  none.dir = root + "/new";
  none.id = 0;
  EXPECT_EQ(refused(none).code(), Code::kInvalid) << "a new directory needs an id";
  std::filesystem::create_directories(root + "/full");
  std::ofstream(root + "/full/something") << "else";
  none.dir = root + "/full";
  none.id = 3;
  EXPECT_EQ(refused(none).code(), Code::kExists);
  std::ofstream(root + "/1/curvefs-metaserver.toml") << "format = 99\nid = 1\n";
  EXPECT_EQ(refused(Options()).code(), Code::kUnsupportedVersion);
  std::ofstream(root + "/1/curvefs-metaserver.toml") << "format = \n";
  EXPECT_EQ(refused(Options()).code(), Code::kCorrupt);
}

TEST_F(ServerTest, StartFailsWhenRaftLogIsMissing) {
  Start();
  ASSERT_EQ(Create(1), Code::kOk);
  Stop();
  std::filesystem::remove_all(root + "/1/log");
  std::filesystem::create_directory(root + "/1/log");
  for (int i = 0; i < 2; ++i) EXPECT_FALSE(MetaServer::Start(Options()));
}

TEST_F(ServerTest, StartCleansUpInterruptedCreationAndDestruction) {
  Start();
  ASSERT_EQ(Create(1), Code::kOk);
  Stop();
  const std::string copysets = root + "/1/copysets/";
  std::filesystem::create_directories(copysets + "0000000000000002");  // It has no description yet.
  std::filesystem::rename(copysets + "0000000000000001", copysets + "0000000000000001.gone");
  Start();
  EXPECT_EQ(Copysets(), 0u);
  EXPECT_FALSE(std::filesystem::exists(copysets + "0000000000000001.gone"));
  EXPECT_EQ(Create(1), Code::kOk);
  EXPECT_EQ(Create(2), Code::kOk);
  EXPECT_EQ(Copysets(), 2u);
}

TEST_F(ServerTest, CompletesInterruptedCreationAfterFullDisk) {
  Start();
  Stop();
  const raft::ReplicaId self(1);
  const CopysetDescription description{raft::GroupId(1), self, {.voters = {self}}, FsId(1)};
  ASSERT_TRUE(ServerDir::Open(Disk::Posix(), root + "/1", 0).value()->WriteDescription(description).ok());
  const std::string store = root + "/1/copysets/0000000000000001/store";
  std::filesystem::create_directories(store);
  if (::mount("tmpfs", store.c_str(), "tmpfs", 0, "size=4k,mode=700") != 0) GTEST_SKIP() << "needs root";
  std::ofstream(store + "/filler") << "x";
  Start();
  ::umount2(store.c_str(), MNT_DETACH);
  ASSERT_EQ(Create(1), Code::kBusy);
  ASSERT_TRUE(test::Eventually([&] { return Create(1) == Code::kOk; }));
  Format(1);
}

TEST_F(ServerTest, RestartsWithStoredAccessRules) {
  Start();
  proto::AccessRules rules;
  rules.add_fs()->set_fs_id(1);
  ASSERT_TRUE(server->access().AddRules(rules).ok());
  ASSERT_EQ(Create(1), Code::kOk);
  Stop();
  Start();
  EXPECT_EQ(Copysets(), 1u);
}

// The copyset was created again before its predecessor was fully deleted, so the log belongs to the new
// replica.
TEST_F(ServerTest, CleanupOfPredecessorKeepsNewReplicasLog) {
  Start();
  ASSERT_EQ(Create(1), Code::kOk);
  Format(1);
  ASSERT_EQ(Make(1, "f"), Code::kOk);
  Stop();
  std::filesystem::create_directories(root + "/1/copysets/0000000000000001.gone");
  Start();
  EXPECT_EQ(Lookup(1, "f"), Code::kOk);
  EXPECT_FALSE(std::filesystem::exists(root + "/1/copysets/0000000000000001.gone"));
}

class ServerUuidTest : public ServerTest {
 protected:
  template <typename Request>
  static Request For(const std::string& copyset_uuid, const std::string& fs_uuid) {
    Request request;
    request.mutable_header()->set_copyset_id(1);
    request.mutable_header()->set_copyset_uuid(copyset_uuid);
    request.mutable_header()->set_fs_uuid(fs_uuid);
    return request;
  }
  template <typename Request>
  Code Send(std::string_view method, const Request& request) {
    return CodeOf(Call<proto::CreateCopysetResponse>(Admin(method), request));  // all begin with the header
  }
  Code CreateAs(const std::string& copyset_uuid, const std::string& fs_uuid, bool require_token = false) {
    auto request = For<proto::CreateCopysetRequest>(copyset_uuid, fs_uuid);
    request.set_replica_id(1);
    request.set_fs_id(1);
    request.add_peer()->set_replica_id(1);
    if (require_token) request.mutable_access()->add_fs()->set_fs_uuid(fs_uuid);
    return Send("CreateCopyset", request);
  }
  Code FormatAs(const std::string& copyset_uuid, const std::string& fs_uuid) {
    auto request = For<proto::FormatCopysetRequest>(copyset_uuid, fs_uuid);
    request.set_fs_id(1);
    Code code = Code::kNotLeader;
    const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(30);
    while (code == Code::kNotLeader && Clock::System().Steady() < end) code = Send("FormatCopyset", request);
    return code;
  }
  Code DestroyAs(const std::string& copyset_uuid, const std::string& fs_uuid, uint64_t replica = 0) {
    auto request = For<proto::DestroyCopysetRequest>(copyset_uuid, fs_uuid);
    request.set_force(true);
    request.set_replica_id(replica);
    return Send("DestroyCopyset", request);
  }
  // Creates copyset 1 with one file, which exists only in the Raft log.
  void Populate(const std::string& uuid, const std::string& file) {
    ASSERT_EQ(CreateAs(uuid, "fs"), Code::kOk);
    ASSERT_EQ(FormatAs(uuid, "fs"), Code::kOk);
    ASSERT_EQ(Make(1, file), Code::kOk);
  }
  Code Restore(const std::string& uuid = "") {
    const auto restored = RestoreReplica(Disk::Posix(), root + "/1", raft::GroupId(1), uuid);
    return restored ? Code::kOk : restored.error().code();
  }
};

TEST_F(ServerUuidTest, RejectsCommandsForAnotherCopysetWithTheSameId) {
  Start();
  ASSERT_NO_FATAL_FAILURE(Populate("set", "f"));
  Stop();
  Start();
  for (const auto& [set, fs] : {std::pair{"other", "fs"}, std::pair{"set", "other"}, std::pair{"", ""}}) {
    EXPECT_EQ(CreateAs(set, fs), Code::kNotPermitted);
    EXPECT_EQ(FormatAs(set, fs), Code::kNotPermitted);
    EXPECT_EQ(DestroyAs(set, fs), Code::kNotPermitted);
    EXPECT_EQ(Send("ChangePeers", For<proto::ChangePeersRequest>(set, fs)), Code::kNotPermitted);
  }
  EXPECT_EQ(Send("SetLimits", For<proto::SetLimitsRequest>("", "other")), Code::kNotPermitted);
  EXPECT_EQ(DestroyAs("set", "fs", (uint64_t{1} << 32) + 1), Code::kNotPermitted);
  EXPECT_EQ(Lookup(1, "f"), Code::kOk);
  EXPECT_EQ(DestroyAs("set", "fs", 1), Code::kOk);
  EXPECT_EQ(Copysets(), 0u);
}

TEST_F(ServerUuidTest, NewReplicaRequiresTokenFromItsFirstRequest) {
  Start();
  ASSERT_EQ(CreateAs("set", "fs", /*require_token=*/true), Code::kOk);
  ASSERT_EQ(FormatAs("set", "fs"), Code::kOk);
  EXPECT_EQ(Make(1, "f"), Code::kNotPermitted);
  ASSERT_TRUE(server->DropAccessRules("fs").ok());
  server.reset();
  Start();
  EXPECT_EQ(Make(1, "f"), Code::kNotPermitted);
}

TEST_F(ServerUuidTest, RestoresDestroyedReplicaWithItsLog) {
  Start();
  ASSERT_NO_FATAL_FAILURE(Populate("first", "f"));
  ASSERT_EQ(DestroyAs("first", "fs"), Code::kOk);
  ASSERT_NO_FATAL_FAILURE(Populate("second", "g"));
  EXPECT_EQ(Restore("first"), Code::kBusy);
  Stop();
  EXPECT_EQ(Restore("first"), Code::kExists);
  // A crash right after the first step of a destruction.
  const std::string dir = root + "/1/copysets/0000000000000001";
  std::filesystem::rename(dir, dir + ".gone");
  Start();
  Stop();
  EXPECT_EQ(Restore(), Code::kInvalid);
  EXPECT_EQ(Restore("third"), Code::kNotFound);
  ASSERT_EQ(Restore("first"), Code::kOk);
  Start();
  EXPECT_EQ(Lookup(1, "f"), Code::kOk);
  EXPECT_EQ(Lookup(1, "g"), Code::kNotFound);
  ASSERT_EQ(DestroyAs("first", "fs"), Code::kOk);
  Stop();
  ASSERT_EQ(Restore("second"), Code::kOk);
  Start();
  EXPECT_EQ(Lookup(1, "g"), Code::kOk);
}

TEST_F(ServerUuidTest, PurgesDestroyedReplicasAfterOneDay) {
  Start();
  for (const char* uuid : {"old", "recent"}) {
    ASSERT_EQ(CreateAs(uuid, "fs"), Code::kOk);
    ASSERT_EQ(DestroyAs(uuid, "fs"), Code::kOk);
  }
  Stop();
  Start();  // finishes moving them aside
  Stop();
  const auto retained = ServerDir::Open(Disk::Posix(), root + "/1", 0).value()->Retained().value();
  ASSERT_EQ(retained.size(), 2u);
  const auto aged = [&](int hours) {
    return root + "/1/copysets/0000000000000001.destroyed-" +
           std::to_string(Clock::System().Wall().sec() - hours * 3600);
  };
  const std::string old = aged(25), recent = aged(23);
  std::filesystem::rename(retained[0].path, old);
  std::filesystem::rename(retained[1].path, recent);
  Start();
  const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(30);
  while (std::filesystem::exists(old) && Clock::System().Steady() < end) std::this_thread::yield();
  Stop();
  EXPECT_FALSE(std::filesystem::exists(old));
  EXPECT_EQ(Restore("recent"), Code::kOk);
}

TEST_F(ServerTest, LastIdsNeverDecreaseAcrossRestarts) {
  for (const uint64_t id : {5, 9, 2}) {
    proto::HeartbeatResponse response;
    (*response.mutable_last_ids())["token"] = id;
    ASSERT_TRUE(LastIds(Disk::Posix(), root).Raise(response).ok());
  }
  proto::HeartbeatRequest heartbeat;
  LastIds(Disk::Posix(), root).Report(&heartbeat);
  EXPECT_EQ(heartbeat.last_ids().at("token"), 9u);
}

TEST_F(ServerTest, HundredsOfCopysetsStartInSeconds) {
  Start();
  for (uint64_t id = 1; id <= 300; ++id) ASSERT_EQ(Create(id), Code::kOk);
  Stop();
  const SteadyTime begin = Clock::System().Steady();
  Start();
  EXPECT_EQ(Copysets(), 300u);
  const auto took = Clock::System().Steady() - begin;
  RecordProperty("start_ms", static_cast<int>(took / std::chrono::milliseconds(1)));
  EXPECT_LT(took, std::chrono::seconds(10));
  std::printf("300 copysets: started in %lld ms\n",
              static_cast<long long>(took / std::chrono::milliseconds(1)));
}

}  // namespace
}  // namespace curvefs::metaserver
