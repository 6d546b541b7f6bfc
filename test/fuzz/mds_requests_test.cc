// Fuzzes the MDS with random requests from clients and metaservers. Every request must get a reply, the MDS
// must remain the leader, and its successor must load the same state from the store.
#include <map>

#include "common/base/log.h"
#include "server/mds/mds_fixture_test.h"
#include "test/fuzz/random_messages.h"

namespace curvefs::mds {
namespace {

constexpr int kRequestsPerRun = 600;
constexpr const char* kToken = "the same for all metaservers";

// One MDS with six metaservers and two file systems, and the random requests of one seed.
class FuzzRun {
 public:
  // `served` counts, by type, the requests that succeeded.
  FuzzRun(uint64_t seed, std::map<std::string, int>* served) : random_(seed), served_(*served) {
    SetLogSink([](LogLevel, const std::string&) {});
    cluster_.Begin(1);
    for (int i = 1; i <= 6; ++i) Join(i);
    EXPECT_TRUE(cluster_.Ready(cluster_.MakeFs("a")->fs_id()).ok());
    CreateS3Fs("c");
    Mount("a");
    for (const char* field : {"access_key", "secret_key"}) random_.Texts(field, {"k"});
    random_.Texts("fs_name", {"a", "a", "b", "c"});
    random_.Texts("uuid", {"", "", "uuid1", "uuid2", "new", "01234567-89ab-cdef-0123-456789abcdef"});
    random_.Texts("address", {"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:9"});
    random_.Texts("token", {kToken, kToken, ""});
    random_.Numbers("fs_id", {1, 1, 2});
    random_.Texts("hash", {std::string(32, 'a'), std::string(32, 'b')});
    for (const char* field : {"directory", "dir"}) random_.Texts(field, {"/a", "/b"});
    for (const char* field : {"compression", "with", "key", "subdir"}) random_.Texts(field, {""});
    for (const char* field : {"size", "known_id", "failure", "hash_seed"}) random_.Numbers(field, {0});
    random_.Numbers("id", {1, 2, 3, 4, 5, 6});
    AddAll(&CreateFs, &MountFs, &UmountFs, &GetFsInfo, &UpdateFsInfo, &DeleteFsInfo, &SetWritebackCaches,
           &AllocateS3Chunk, &CreateFsToken, &ListFsTokens, &RevokeFsToken, &SetS3Keys, &UpdateRecoveryKey,
           &CreatePool, &DeletePool, &CreateZone, &DeleteZone, &CreateServer, &DeleteServer, &JoinCluster,
           &RetireMetaserver, &DeleteMetaserver, &CreatePartition, &ListPartition, &UpdateReplica,
           &GetBackupSettings);
  }

  void SendRequests() {
    for (int i = 0; i < kRequestsPerRun; ++i) {
      random_.OneIn(3) ? Heartbeat() : random_.OneOf(calls_)();
      if (random_.OneIn(10)) cluster_.loop_.Advance(3s);
    }
    EXPECT_EQ(cluster_.At(1).counters().elections_won, 1u);
    cluster_.loop_.Advance(3min);  // Let sessions expire and deletions finish.
  }
  bool SuccessorHasSameState() {
    const std::string before = DumpState();
    cluster_.Kill(1);
    cluster_.Begin(2);
    return cluster_.Leader() != nullptr && DumpState() == before;
  }
  void MutateInMemoryOnly() {
    proto::Pool pool;
    pool.set_pool_id(99);
    StateTxn txn(const_cast<State&>(cluster_.At(1).state()));
    txn.Put(pool);
    (void)txn.TakeChanges();
  }

 private:
  // Also sets a master key, so that the MDS can store S3 credentials for the file system.
  void CreateS3Fs(const std::string& name) {
    proto::CreateFsRequest q;
    q.set_fs_name(name);
    q.mutable_s3()->set_bucket("bucket");
    proto::CreateFsResponse made;
    const Status s = cluster_.Mutate([&](StateTxn& d, OpContext& v) {
      v.master_key = MasterKey::From(std::string(32, 'k')).value();
      return CreateFs(d, v, q, &made);
    });
    EXPECT_TRUE(s.ok()) << s.ToString();
  }
  // Random requests rarely create a mount and then use its session before it expires.
  void Mount(const std::string& name) {
    proto::MountFsRequest q;
    q.set_fs_name(name);
    q.set_host("host");
    q.set_mount_dir("/mnt");
    proto::MountFsResponse mounted;
    const Status s = cluster_.Mutate([&](StateTxn& d, OpContext& v) { return MountFs(d, v, q, &mounted); });
    EXPECT_TRUE(s.ok()) << s.ToString();
    random_.Learn(mounted);
  }
  void Join(int n) {
    proto::RegisterMetaserverRequest q;
    q.set_uuid("uuid" + std::to_string(n));
    q.set_pool("pool");
    q.set_zone("zone" + std::to_string(n % 3));
    q.set_host_name(q.uuid());
    q.set_address("127.0.0.1:" + std::to_string(n));
    q.set_token(kToken);
    proto::RegisterMetaserverResponse joined;
    const Status s =
        cluster_.Mutate([&](StateTxn& d, OpContext& v) { return JoinCluster(d, v, q, &joined); });
    EXPECT_TRUE(s.ok()) << s.ToString();
    random_.Texts("cluster_uuid", {joined.cluster_uuid()});
  }
  std::string DumpState() {
    proto::ListFsInfoResponse all;
    proto::ListTopologyResponse topology;
    proto::ListCopysetResponse copysets;
    const Status read = cluster_.Read([&](const State& s) -> Status {
      RETURN_IF_ERROR(ListFsInfo(s, &all));
      RETURN_IF_ERROR(ListTopology(s, &topology));
      return ListCopyset(s, &copysets);
    });
    EXPECT_TRUE(read.ok()) << read.ToString();
    return all.DebugString() + topology.DebugString() + copysets.DebugString();
  }

  template <typename Request, typename Response, typename F>
  void CallWithRandomRequest(F call) {
    Request request;
    Response response;
    random_.Fill(&request);
    const Status s = call(request, &response);
    EXPECT_NE(s.code(), Code::kInterrupted) << "no reply to " << request.GetTypeName();
    served_[request.GetTypeName()] += s.ok();
    if (s.ok()) random_.Learn(response);
  }
  void Heartbeat() {
    CallWithRandomRequest<proto::HeartbeatRequest, proto::HeartbeatResponse>(
        [this](const auto& request, auto* response) {
          auto result = std::make_shared<std::optional<Status>>();
          cluster_.At(1).Dispatch([&](HeartbeatHandler& d) { return d.Heartbeat(request, response); },
                                  [result](Status s) { *result = std::move(s); });
          return cluster_.Wait(result);
        });
  }

  // The overloads of Add adapt each signature that an MDS operation can have.
  template <typename Q, typename R = proto::UmountFsResponse, typename F>
  void AddMutation(F f) {
    calls_.push_back([this, f] {
      CallWithRandomRequest<Q, R>([&](const Q& q, R* r) {
        return cluster_.Mutate([&](StateTxn& d, OpContext& v) { return f(d, v, q, r); });
      });
    });
  }
  template <typename Q, typename R>
  void Add(Status (*f)(StateTxn&, OpContext&, const Q&, R*)) {
    AddMutation<Q, R>(f);
  }
  template <typename Q, typename R>
  void Add(Status (*f)(StateTxn&, const Q&, R*)) {
    AddMutation<Q, R>([f](StateTxn& d, OpContext&, const Q& q, R* r) { return f(d, q, r); });
  }
  template <typename Q, typename R>
  void Add(Status (*f)(const State&, const Q&, R*)) {
    AddMutation<Q, R>([f](StateTxn& d, OpContext&, const Q& q, R* r) { return f(d.state(), q, r); });
  }
  template <typename Q>
  void Add(Status (*f)(StateTxn&, const Q&)) {
    AddMutation<Q>([f](StateTxn& d, OpContext&, const Q& q, auto*) { return f(d, q); });
  }
  template <typename V, typename Q>
  void Add(Status (*f)(StateTxn&, V&, const Q&)) {
    AddMutation<Q>([f](StateTxn& d, OpContext& v, const Q& q, auto*) { return f(d, v, q); });
  }
  void AddAll(auto... operations) { (Add(operations), ...); }

  Cluster cluster_;
  test::RandomMessages random_;
  std::map<std::string, int>& served_;
  std::vector<std::function<void()>> calls_;
};

TEST(MdsRequests, SuccessorLoadsSameState) {
  std::map<std::string, int> served;
  test::ForEachSeed(50, [&](uint64_t seed) {
    FuzzRun run(seed, &served);
    run.SendRequests();
    EXPECT_TRUE(run.SuccessorHasSameState());
  });
  if (HasFailure()) return;
  for (const auto& [type, count] : served) EXPECT_GT(count, 0) << "no " << type << " succeeded";
}

TEST(MdsRequests, DetectsUnpersistedMutation) {
  std::map<std::string, int> served;
  FuzzRun run(1, &served);
  run.MutateInMemoryOnly();
  EXPECT_FALSE(run.SuccessorHasSameState());
}

}  // namespace
}  // namespace curvefs::mds
