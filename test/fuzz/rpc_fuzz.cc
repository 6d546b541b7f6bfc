// Fuzzes the handlers of a new metaserver or MDS, in simulated time. A piece that names a method is followed
// by the body of the request, which must get exactly one reply. Any other piece lets time pass.
#include <set>

#include "meta/proto/space.pb.h"
#include "server/mds/mds_fixture_test.h"
#include "server/mds/process/grpc_service.h"
#include "server/mds/state/state_copy.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"
#include "test/fuzz/fuzzer.h"
#include "test/fuzz/random_messages.h"

namespace curvefs::metaserver {
namespace {

// A copyset with two file systems, and a session in one of them. Inode 2 is /a, 3 is /a/a, 4 is /b and 5 is
// /a/b.
class FuzzedCopyset final : public HandlersTest {
 public:
  FuzzedCopyset() {
    Open({raft::ReplicaId(1)});
    target.link = std::make_shared<Link>();
    for (const uint32_t id : {kBystander, kOwn}) {
      CURVEFS_CHECK(Format(id, std::to_string(id)).ok());
      now = id;
      for (const uint64_t dir : {1, 2}) Make(dir, "a", S_IFDIR | 0755);
      for (const uint64_t dir : {1, 2}) Make(dir, "b");
    }
    session_ = Call<proto::OpenSessionResponse>("OpenSession", proto::OpenSessionRequest()).session_id();
    CURVEFS_CHECK(session_ != 0);
  }

  void Serve(std::string_view input) {
    const std::string before = BystanderRecords();
    for (uint64_t sequence = 1; !input.empty() && sequence <= 64; ++sequence) {
      const std::string name = fuzz::TakePiece(&input);
      if (name == "confine") target.subdir = std::make_shared<std::string>("/a");
      const MetaMethod* method = FindMetaMethod(name);
      method != nullptr ? Send(*method, sequence, fuzz::TakePiece(&input)) : AdvanceOneSecond();
    }
    for (int i = 0; i < 200 && !open_.empty(); ++i) AdvanceOneSecond();
    AdvanceOneSecond();
    CURVEFS_CHECK(open_.empty() && target.group->leads());
    Start();
    CURVEFS_CHECK(!HasFailure() && BystanderRecords() == before);
    now = kBystander;
    CURVEFS_CHECK(CodeOf(Make(1, "new")) == Code::kOk && !HasFailure());
  }

 private:
  static constexpr uint32_t kBystander = 2, kOwn = 3;
  struct Link final : ClientLink {
    uint64_t number() const override { return 1; }
    void Send(uint16_t, std::string) override {}
  };

  void TestBody() override {}
  void AdvanceOneSecond() {
    loop.Advance(std::chrono::seconds(1));
    host->Tick();
    copyset->Tick();
    copyset->RunMaintenance();
    for (int i = 0; i < 10; ++i) Turn();
  }
  std::string BystanderRecords() const {
    const std::string prefix = meta::SuperBlockKey(FsId(kBystander)).substr(0, 4);
    std::string records;
    const auto add = [&](std::string_view key, std::string_view value) {
      records.append(key).append(value);
      return true;
    };
    CURVEFS_CHECK(copyset->store().Scan(prefix, kv::PrefixEnd(prefix), add).ok());
    return records;
  }
  // A request without a header gets that of the session.
  void Send(const MetaMethod& method, uint64_t sequence, std::string body) {
    if (const auto request = test::NewMessage(method.name, "Request"); request->ParseFromString(body)) {
      auto* header = test::HeaderOf<proto::RequestHeader>(request.get());
      if (header->ByteSizeLong() == 0) {
        header->set_session_id(session_);
        header->set_sequence(sequence);
      }
      header->set_fs_id(kOwn);  // The server checks it against the token before it calls a handler.
      if (auto* q = dynamic_cast<proto::WriteRecordsRequest*>(request.get()))
        fuzz::SealBatch(q->mutable_records());
      if (auto* q = dynamic_cast<proto::PrepareTransactionRequest*>(request.get()))
        fuzz::SealBatch(q->mutable_part()->mutable_writes());
      if (auto* q = dynamic_cast<proto::CommitTransactionRequest*>(request.get()))
        fuzz::SealBatch(q->mutable_part()->mutable_writes());
      // The size of a volume determines the run time.
      if (auto* init = dynamic_cast<proto::InitSpaceRequest*>(request.get()))
        init->set_volume_size(init->volume_size() % (1 << 30));
      body = request->SerializeAsString();
    }
    open_.insert(sequence);
    method.run(target, body, [this, &method, sequence](const std::string& bytes) {
      const auto response = test::NewMessage(method.name, "Response");
      CURVEFS_CHECK(open_.erase(sequence) == 1 && response->ParseFromString(bytes));
      if (StatusOf(*test::HeaderOf<proto::ResponseHeader>(response.get())).ok()) fuzz::NoteAccepted();
    });
    for (int i = 0; i < 4; ++i) Turn();
  }

  uint64_t session_ = 0;
  std::set<uint64_t> open_;  // The requests in flight.
};

// The replica must restart, and the other file system must remain unchanged and usable. The piece "confine"
// limits the token to /a.
void FuzzMetaserver(std::string_view input) {
  FuzzedCopyset().Serve(input);
}
const fuzz::Target kFuzzMetaserver("rpc", 0, FuzzMetaserver);

}  // namespace
}  // namespace curvefs::metaserver

namespace curvefs::mds {
namespace {

// Corrects the checksum in a RestoreMdsStateRequest.
std::string SealStateCopy(const std::string& body) {
  proto::RestoreMdsStateRequest request;
  proto::MdsStateCopy copy;
  if (!request.ParseFromString(body) || !copy.ParseFromString(request.mds_state())) return body;
  copy.clear_checksum();
  request.set_mds_state(EncodeStateCopy(copy, Timestamp{copy.changed_ns()}));
  return request.SerializeAsString();
}

// The cluster has three metaservers. The piece "mount" adds the file system "a" and a mount. In the end, the
// rows in etcd must load and equal the state in memory.
void FuzzMds(std::string_view input) {
  Cluster cluster;
  cluster.master_key = MasterKey::From(std::string(32, 'k')).value();
  cluster.Begin(1);
  proto::HeartbeatRequest identity;
  for (const std::string n : {"1", "2", "3"}) {
    proto::RegisterMetaserverRequest q;
    q.set_uuid("uuid" + n);
    q.set_pool("pool");
    q.set_zone("zone" + n);
    q.set_host_name("host" + n);
    q.set_address("127.0.0.1:" + n);
    q.set_token("the same for all metaservers");
    proto::RegisterMetaserverResponse joined;
    CURVEFS_CHECK(
        cluster.Mutate([&](auto& txn, auto& context) { return JoinCluster(txn, context, q, &joined); }).ok());
    identity.set_cluster_uuid(joined.cluster_uuid());
  }
  std::vector<net::GrpcMethod> methods;
  const auto service =
      GrpcService::WithoutPort(cluster.loop_, [](auto*, const auto& done) { done(); }, &methods);
  service->Attach(&cluster.At(1));
  for (int i = 0; !input.empty() && i < 64; ++i) {
    const std::string name = fuzz::TakePiece(&input);
    if (name == "mount") {
      if (const auto fs = cluster.MakeFs("a"); fs && cluster.Ready(fs->fs_id()).ok())
        (void)cluster.Mount("a", "/mnt", "client");
    }
    const auto method = std::ranges::find(methods, name, &net::GrpcMethod::name);
    if (method == methods.end()) {
      cluster.loop_.Advance(5s);
      continue;
    }
    const std::string body =
        (name == "Heartbeat" ? identity.SerializeAsString() : "") + fuzz::TakePiece(&input);
    const auto result = std::make_shared<std::optional<Status>>();
    method->handle({.peer = "host", .address = "127.0.0.1", .administrator = method->for_administrators},
                   name == "RestoreMdsState" ? SealStateCopy(body) : body,
                   [result](const std::string& bytes) {
                     proto::UmountFsResponse response;  // Every reply type starts with the header.
                     CURVEFS_CHECK(!result->has_value() && response.ParseFromString(bytes));
                     *result = StatusOf(response.header());
                   });
    if (cluster.Wait(result).ok()) fuzz::NoteAccepted();
    CURVEFS_CHECK(result->has_value());
  }
  cluster.loop_.Advance(1s);
  const Mds* leader = cluster.Leader();
  CURVEFS_CHECK(leader != nullptr && !testing::Test::HasFailure());
  for (int waits = 0;; ++waits, cluster.loop_.Advance(7ms)) {  // A background change may be in flight.
    State stored;
    for (const auto& [key, value] : cluster.Stored()) CURVEFS_CHECK(stored.Load(key, value).ok());
    CURVEFS_CHECK(leader->serves() && waits < 100);
    if (stored.Dump() == leader->state().Dump()) break;
  }
  cluster.Kill(1);
}
const fuzz::Target kFuzzMds("rpc", 1, FuzzMds);

}  // namespace
}  // namespace curvefs::mds
