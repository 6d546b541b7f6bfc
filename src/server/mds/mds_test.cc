// Tests the MDS on the in-memory store: its operations, failures of every transaction, and failover.
#include "server/mds/mds.h"

#include <gtest/gtest.h>

#include <map>
#include <optional>
#include <random>
#include <set>

#include "common/base/injected_bug.h"
#include "common/base/limits.h"
#include "server/mds/mds_fixture_test.h"
#include "server/mds/schedule/placement.h"

namespace curvefs::mds {
namespace {

TEST(Mds, GivesPartitionsDisjointIdsAndThreeZones) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(4, 2);
  auto fs = c.MakeFs("data");
  ASSERT_TRUE(fs.has_value());
  proto::CreatePartitionRequest more;
  more.set_fs_id(fs->fs_id());
  more.set_count(10);
  auto created = c.Do<proto::CreatePartitionResponse>(
      [&](StateTxn& txn, OpContext& context, auto* r) { return CreatePartition(txn, context, more, r); });
  ASSERT_TRUE(created.has_value());
  EXPECT_EQ(created->partition_size(), 7) << "three partitions already existed";
  for (uint32_t full : {0, 4}) more.add_full(full);
  created = c.Do<proto::CreatePartitionResponse>(
      [&](StateTxn& txn, OpContext& context, auto* r) { return CreatePartition(txn, context, more, r); });
  EXPECT_EQ(created->partition_size(), 2) << "full partitions do not count";

  proto::ListPartitionRequest list;
  list.set_fs_id(fs->fs_id());
  proto::ListPartitionResponse all;
  ASSERT_TRUE(c.Read([&](const State& s) { return ListPartition(s, list, &all); }).ok());
  EXPECT_EQ(all.partition_size(), 12);
  uint64_t end = 0;
  for (const auto& p : all.partition()) {
    EXPECT_GT(p.start(), end) << "inode id ranges must not overlap";
    end = p.end();
    EXPECT_EQ(PartitionOf(InodeId(p.start())).value, p.partition_id());
    EXPECT_EQ(PartitionOf(InodeId(p.end())).value, p.partition_id());
  }
  EXPECT_EQ(all.partition(0).start(), kRootInode.value);
  EXPECT_EQ(all.copyset_size(), 9) << "one per metaserver, and one in place of the full one";
  const State& state = c.Leader()->state();
  for (const auto& copyset : all.copyset()) {
    std::set<uint32_t> zones;
    for (const auto& peer : copyset.peer()) {
      const auto* m = state.Find<proto::Metaserver>(MetaserverKey(static_cast<uint32_t>(peer.replica_id())));
      zones.insert(state.Find<proto::Server>(ServerKey(m->server_id()))->zone_id());
      EXPECT_EQ(peer.address(), m->address());
    }
    EXPECT_EQ(zones.size(), 3u);
  }
  more.add_full(99);
  EXPECT_EQ(c.Do<proto::CreatePartitionResponse>([&](StateTxn& txn, OpContext& context, auto* r) {
               return CreatePartition(txn, context, more, r);
             })
                .error()
                .code(),
            Code::kNotFound);
  more.clear_full();
  more.set_count(3 * kMaxPartitionsPerTxn);
  EXPECT_FALSE(c.Do<proto::CreatePartitionResponse>(
      [&](StateTxn& txn, OpContext& context, auto* r) { return CreatePartition(txn, context, more, r); }));
}

TEST(Placement, BalancesAndAvoidsUnusableMetaservers) {
  State state;
  uint32_t next = 0;
  {
    StateTxn txn(state);
    for (uint32_t z = 1; z <= 5; ++z) {
      proto::Zone zone;
      zone.set_zone_id(z);
      zone.set_pool_id(1);
      txn.Put(zone);
      proto::Server server;
      server.set_server_id(z);
      server.set_zone_id(z);
      txn.Put(server);
      for (int m = 0; m < 6; ++m) {
        proto::Metaserver metaserver;
        metaserver.set_metaserver_id(++next);
        metaserver.set_server_id(z);
        metaserver.set_retired(next == 7);
        txn.Put(metaserver);
      }
    }
    txn.TakeChanges();
  }
  std::mt19937_64 random(1);
  std::map<uint32_t, int> load;
  for (uint32_t id = 1; id <= 1000; ++id) {
    auto place = ChoosePlacement(state, 3, {9, 10}, random());
    ASSERT_TRUE(place.has_value());
    proto::Copyset copyset;
    copyset.set_copyset_id(id);
    for (uint32_t m : place->metaservers) {
      copyset.add_peer()->set_replica_id(m);
      ++load[m];
    }
    StateTxn txn(state);
    txn.Put(copyset);
    txn.TakeChanges();
  }
  EXPECT_EQ(load.size(), 27u) << "the retired and unreachable metaservers get none";
  for (auto [id, n] : load) EXPECT_NEAR(n, 3000.0 / 27, 4) << id;
  std::set<uint32_t> unreachable;
  for (uint32_t id = 1; id <= 18; ++id) unreachable.insert(id);
  EXPECT_EQ(ChoosePlacement(state, 3, unreachable, 1).error().code(), Code::kUnavailable);
}

TEST(Mds, PreservesTopologyConstraints) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  c.BuildTopology(3, 1);  // Creation is idempotent.
  proto::ListTopologyResponse all;
  EXPECT_TRUE(c.Read([&](const State& s) { return ListTopology(s, &all); }).ok());
  EXPECT_EQ(all.pool_size(), 1);
  EXPECT_EQ(all.zone_size(), 3);
  EXPECT_EQ(all.metaserver_size(), 3);
  ASSERT_TRUE(c.MakeFs("data").has_value());

  proto::DeletePoolRequest pool;
  pool.set_pool_id(1);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext&) { return DeletePool(txn, pool); }).code(),
            Code::kNotEmpty);
  proto::DeleteZoneRequest zone;
  zone.set_zone_id(1);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext&) { return DeleteZone(txn, zone); }).code(),
            Code::kNotEmpty);
  proto::DeleteServerRequest server;
  server.set_server_id(1);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext&) { return DeleteServer(txn, server); }).code(),
            Code::kNotEmpty);
  proto::DeleteMetaserverRequest metaserver;
  metaserver.set_metaserver_id(1);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext& context) {
               return DeleteMetaserver(txn, context, metaserver);
             }).code(),
            Code::kBusy);
  metaserver.set_metaserver_id(9);
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext& context) {
               return DeleteMetaserver(txn, context, metaserver);
             }).code(),
            Code::kNotFound);

  proto::RegisterMetaserverRequest reg;
  reg.set_uuid("uuid1-1");
  reg.set_server_id(1);
  reg.set_address("10.9.9.9:1");
  auto again = c.Do<proto::RegisterMetaserverResponse>(
      [&](StateTxn& txn, OpContext&, auto* r) { return RegisterMetaserver(txn, reg, r); });
  EXPECT_EQ(again->metaserver().metaserver_id(), 1u);
  EXPECT_EQ(again->metaserver().address(), "10.9.9.9:1");
  reg.set_uuid("stranger");
  EXPECT_EQ(c.Mutate([&](StateTxn& txn, OpContext&) {
               proto::RegisterMetaserverResponse r;
               return RegisterMetaserver(txn, reg, &r);
             }).code(),
            Code::kExists);
}

TEST(Mds, SessionsExpire) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  auto fs = c.MakeFs("data");
  EXPECT_TRUE(c.Ready(fs->fs_id()).ok());
  auto quiet = c.Mount("data", "/quiet", "a"), alive = c.Mount("data", "/alive", "b");
  auto refresh = [&](uint64_t session) {
    auto result = std::make_shared<std::optional<Status>>();
    c.Leader()->RefreshSession(fs->fs_id(), session, "", [result](Status s) { *result = s; });
    return c.Wait(result);
  };
  for (int i = 0; i < 10; ++i) {
    c.loop_.Advance(10s);
    EXPECT_TRUE(refresh(alive->session_id()).ok());
  }
  EXPECT_EQ(refresh(quiet->session_id()).code(), Code::kFenced);
  ASSERT_EQ(Info(c, "data").mount_num(), 1u);
  EXPECT_EQ(Info(c, "data").mountpoints(0).mount_dir(), "/alive");
  EXPECT_TRUE(c.Mount("data", "/quiet", "c").has_value()) << "the mount point is free";
  // A new leader gives every mount a full session time.
  c.Begin(2);
  c.loop_.Advance(50s);
  EXPECT_TRUE(refresh(alive->session_id()).ok());
  c.Kill(1);
  ASSERT_NE(c.Leader(), nullptr);
  c.loop_.Advance(50s);
  EXPECT_EQ(Info(c, "data").mount_num(), 2u);
  c.loop_.Advance(20s);
  EXPECT_EQ(Info(c, "data").mount_num(), 0u);
}

TEST(Mds, MountWithoutUuidExpiresOnlyWhenItsTokenIsRevoked) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  const uint32_t fs = c.MakeFs("data")->fs_id();
  const auto two = [&](StateTxn& txn, OpContext&) {
    for (const uint32_t token : {0u, 9u}) {
      proto::Mountpoint mount;
      mount.set_fs_id(fs);
      mount.set_session_id(txn.NextIds(kSessionIds));
      mount.set_token_id(token);
      txn.Put(mount);
    }
    return Status();
  };
  ASSERT_TRUE(c.Mutate(two).ok());
  c.loop_.Advance(100s);
  ASSERT_EQ(Info(c, "data").mount_num(), 1u);
  EXPECT_EQ(Info(c, "data").mountpoints(0).token_id(), 0u);
}

TEST(Mds, NeverReusesObjectIdsAcrossFailovers) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  const uint32_t fs = c.MakeFs("data")->fs_id();
  EXPECT_EQ(*c.AllocateObjectIds(fs, 10), 1u);
  EXPECT_EQ(*c.AllocateObjectIds(fs, 10), 11u);
  const uint64_t before = c.Leader()->counters().commits;
  for (int i = 0; i < 100; ++i) ASSERT_TRUE(c.AllocateObjectIds(fs, 64).has_value());
  EXPECT_EQ(c.Leader()->counters().commits, before) << "ids from the reserved batch need no commit";
  const uint64_t last = *c.AllocateObjectIds(fs, 65'536) + 65'535;
  c.Kill(1);
  c.Begin(2);
  const uint64_t next = *c.AllocateObjectIds(fs, 1);
  EXPECT_GT(next, last);
  EXPECT_LE(next, (1 << 20) + 1) << "at most a batch is lost";
  EXPECT_EQ(c.AllocateObjectIds(fs, 0).error().code(), Code::kInvalid);
  EXPECT_EQ(c.AllocateObjectIds(99, 1).error().code(), Code::kNotFound);
}

TEST(Mds, GroupsConcurrentChangesIntoFewCommits) {
  Cluster c;
  c.Begin(1);
  c.BuildTopology(3, 1);
  const uint64_t before = c.Leader()->counters().commits;
  int done = 0;
  for (int i = 0; i < 500; ++i) {
    c.Leader()->Mutate(
        [i](StateTxn& txn, OpContext&) {
          proto::CreatePoolRequest q;
          proto::CreatePoolResponse r;
          q.set_name("pool" + std::to_string(i));
          return CreatePool(txn, q, &r);
        },
        [&](const Status& s) { done += s.ok(); });
  }
  c.loop_.Advance(1s);
  EXPECT_EQ(done, 500);
  EXPECT_LE(c.Leader()->counters().commits - before, 8u)
      << "the first change commits alone, the rest in groups of 99";
  EXPECT_EQ(c.Leader()->state().Dump(), c.Stored());
}

TEST(Mds, StandbyNamesTheLeader) {
  Cluster c;
  c.Begin(1);
  ASSERT_NE(c.Leader(), nullptr);
  c.Begin(2);
  c.loop_.Advance(1s);
  std::optional<Status> status;
  c.At(2).Read([](const State&) { return Status(); }, [&](Status s) { status = s; });
  EXPECT_EQ(status->code(), Code::kNotLeader);
  EXPECT_EQ(c.At(2).leader(), "mds1");
}

TEST(Mds, ResignCompletesChangesInFlight) {
  Cluster c;
  c.Begin(1);
  ASSERT_NE(c.Leader(), nullptr);
  c.Begin(2);
  c.loop_.Advance(1s);
  std::optional<Status> status;
  bool resigned = false;
  auto make = [](StateTxn& txn, OpContext&) {
    proto::CreatePoolRequest q;
    proto::CreatePoolResponse r;
    q.set_name("p");
    return CreatePool(txn, q, &r);
  };
  c.At(1).Mutate(make, [&](Status s) { status = s; });
  c.At(1).Resign(2s, [&] { resigned = true; });
  std::optional<Status> late;
  c.At(1).Mutate(make, [&](Status s) { late = s; });
  EXPECT_EQ(late->code(), Code::kUnavailable);
  c.loop_.Advance(100ms);
  EXPECT_TRUE(status->ok());
  EXPECT_TRUE(resigned);
  EXPECT_TRUE(c.At(2).serves());
  EXPECT_EQ(c.At(2).state().All<proto::Pool>().size(), 1u);
}

// Metaservers that record the commands that they receive.
class FakeMetaservers final : public Metaservers {
 public:
  void Probe(const std::string&, uint32_t, Done done) override { done(Code::kNotSupported); }
  explicit FakeMetaservers(Loop& loop) : loop_(loop) {}
  void Create(const std::string& address, const proto::CreateCopysetRequest& request, Done done) override {
    Reply(address, request.header().mds_epoch(), std::move(done), [=, this]() -> Status {
      EXPECT_EQ(request.peer_size(), 3);
      const auto [existing, created] =
          copysets.emplace(std::pair{address, request.header().copyset_id()}, request.replica_id());
      EXPECT_EQ(existing->second, request.replica_id());
      return created ? Status() : Status(Code::kExists);
    });
  }
  void Format(const std::string& address, const proto::FormatCopysetRequest& request, Done done) override {
    Reply(address, request.header().mds_epoch(), std::move(done), [=, this]() -> Status {
      EXPECT_TRUE(copysets.contains({address, request.header().copyset_id()}));
      if (address != "grpc2-1") return Code::kNotLeader;
      bool any = false;
      for (const uint32_t id : request.partition_id())
        any |= formatted[{request.fs_id(), id}].insert(request.header().copyset_id()).second;
      return any ? Status() : Status(Code::kExists);
    });
  }
  void RequestHeartbeat(const std::string&, Done) override {
    ADD_FAILURE() << "manually registered metaservers send no heartbeats";
  }
  std::map<std::pair<std::string, uint64_t>, uint64_t> copysets;
  std::map<std::pair<uint32_t, uint32_t>, std::set<uint64_t>> formatted;  // Copyset ids by (fs, partition).
  std::set<uint64_t> epochs;
  std::function<bool()> lose = [] { return false; };  // Whether to drop the reply.

 private:
  void Reply(const std::string& address, uint64_t epoch, Done done, const std::function<Status()>& work) {
    EXPECT_FALSE(address.empty());
    epochs.insert(epoch);
    Status status = work();
    if (lose()) status = Code::kTimedOut;
    loop_.After(1ms, [=] { done(status); });
  }
  Loop& loop_;
};

TEST(Mds, ProvisionsPlannedCopysetsAcrossFailover) {
  Cluster c;
  FakeMetaservers fake(c.loop_);
  c.metaservers = &fake;
  std::mt19937 random(3);
  bool all_lost = true;
  fake.lose = [&] { return all_lost || random() % 3 == 0; };
  c.Begin(1);
  c.BuildTopology(3, 1);
  auto fs = c.MakeFs("data");
  ASSERT_TRUE(fs.has_value());
  c.loop_.Advance(5s);
  EXPECT_EQ(Info(c, "data").state(), proto::FS_NEW);
  // Another MDS takes over halfway, with a higher epoch.
  c.Kill(1);
  c.Begin(2);
  ASSERT_NE(c.Leader(), nullptr);
  all_lost = false;
  c.loop_.Advance(10s);
  EXPECT_EQ(Info(c, "data").state(), proto::FS_INITED);
  EXPECT_EQ(fake.copysets.size(), 9u) << "three copysets, each on three metaservers";
  ASSERT_EQ(fake.formatted.size(), 3u);
  auto check = [&](uint32_t partitions) {
    uint64_t seed = 0;
    uint32_t found = 0;
    c.Leader()->state().ForEach<proto::Partition>(PartitionPrefix(fs->fs_id()), [&](const auto& p) {
      ++found;
      EXPECT_TRUE(p.formatted()) << p.partition_id();
      const std::pair key{fs->fs_id(), p.partition_id()};
      EXPECT_EQ(fake.formatted[key], std::set<uint64_t>{p.copyset_id()});
      const auto* copyset = c.Leader()->state().template Find<proto::Copyset>(CopysetKey(p.copyset_id()));
      ASSERT_NE(copyset, nullptr);
      if (p.partition_id() == 0) seed = copyset->hash_seed();
      EXPECT_EQ(copyset->hash_seed(), seed) << "all copysets must order dentries alike";
    });
    EXPECT_EQ(found, partitions);
  };
  check(3);
  // Partitions that are added later are formatted too.
  proto::CreatePartitionRequest more;
  more.set_fs_id(fs->fs_id());
  more.set_count(5);
  ASSERT_TRUE(c.Do<proto::CreatePartitionResponse>(
      [&](StateTxn& txn, OpContext& context, auto* r) { return CreatePartition(txn, context, more, r); }));
  c.loop_.Advance(10s);
  check(5);
  ASSERT_EQ(fake.epochs.size(), 2u);
  EXPECT_EQ(*fake.epochs.rbegin(), static_cast<uint64_t>(c.At(2).epoch()));
  for (const auto& [key, copyset] : c.Leader()->state().All<proto::Copyset>())
    EXPECT_EQ(copyset.state(), proto::COPYSET_READY);
  EXPECT_TRUE(c.Mount("data", "/mnt", "x").has_value());
}

TEST(Mds, CreatesNoCopysetWhoseRecordIsNotDurable) {
  Cluster c;
  FakeMetaservers fake(c.loop_);
  c.metaservers = &fake;
  c.Begin(1);
  c.BuildTopology(3, 1);
  proto::CreatePartitionRequest more;
  more.set_fs_id(c.MakeFs("data").value().fs_id());
  more.add_full(0);
  more.set_count(3);
  c.loop_.Advance(5s);
  const auto before = fake.copysets;
  const auto records = [&](int mds) { return c.At(mds).state().All<proto::Copyset>().size(); };
  c.store_.Cut("mds1", true);
  proto::CreatePartitionResponse added;
  c.At(1).Mutate(
      [&](StateTxn& txn, OpContext& context) { return CreatePartition(txn, context, more, &added); },
      [](const Status&) {});
  ASSERT_EQ(records(1), 4u);
  c.Begin(2);
  c.loop_.Advance(1min);
  ASSERT_EQ(records(2), 3u);
  EXPECT_EQ(fake.copysets, before);
}

TEST(Mds, RefusesToServeStateOfNewerVersion) {
  Cluster c;
  auto writer = c.store_.Connect("writer");
  writer->Commit({.changes = {{"curvefs/state/future/1", "x", {}}}}, 1s, [](auto) {});
  c.loop_.Advance(1s);
  c.Begin(1);
  c.loop_.Advance(10s);
  EXPECT_FALSE(c.At(1).serves());
  EXPECT_GT(c.At(1).counters().elections_won, 1u) << "the MDS steps down and runs for election again";
}

// ---- Each transaction fails once in each way. The leader either recovers or is replaced.

enum class FaultKind {
  kRequestLost,
  kReplyLost,
  kLate,
  kLateAndDead,
  kReplyLostAndDead,
  kRequestLostAndDead
};

// A fixed sequence of operations. Each step is retried, as a client would after getting no reply.
class Scenario {
 public:
  // The ids that have been allocated.
  std::set<uint64_t> object_ids;
  std::set<uint32_t> file_systems;
  std::set<uint64_t> sessions;

  void Run(Cluster& c) {
    Retry([&] { return Pool(c, "pool"); });
    for (int z = 1; z <= 3; ++z) Retry([&] { return ZoneAndServer(c, z); });
    for (const char* name : {"one", "two", "three"}) {
      uint32_t fs = 0;
      Retry([&] {
        auto created = c.MakeFs(name, std::string("uuid-") + name);
        if (created) fs = created->fs_id();
        return StatusOnly(created);
      });
      EXPECT_TRUE(file_systems.insert(fs).second) << "a file system id was reused";
      Retry([&] {
        Status s = c.Ready(fs);
        return s.code() == Code::kInvalid ? Status() : s;  // An earlier attempt succeeded.
      });
      for (int i = 0; i < 3; ++i) {
        // Object ids whose reply was lost are skipped and never reused.
        auto first = c.AllocateObjectIds(fs, 700'000 / 16);
        if (!first) continue;
        for (uint64_t id = *first; id < *first + 700'000 / 16; id += 1000)
          EXPECT_TRUE(object_ids.insert(id).second) << "an object id was reused";
      }
      uint64_t session = 0;
      Retry([&] {
        auto mount = c.Mount(name, "/mnt", "client");
        if (mount) session = mount->session_id();
        return StatusOnly(mount);
      });
      EXPECT_TRUE(sessions.insert(session).second) << "a session id was reused";
    }
    proto::UmountFsRequest umount;
    umount.set_fs_name("two");
    umount.set_session_id(*std::next(sessions.begin()));
    Retry([&] {
      Status s = c.Mutate([&](StateTxn& txn, OpContext& context) { return UmountFs(txn, context, umount); });
      return s.code() == Code::kNotFound ? Status() : s;
    });
  }
  // Checks that every acknowledged change is present and that the leader's state equals the store's.
  void Check(Cluster& c) {
    c.loop_.Advance(30s);
    ASSERT_NE(c.Leader(), nullptr);
    EXPECT_EQ(c.Leader()->state().Dump(), c.Stored());
    EXPECT_EQ(c.Leader()->state().All<proto::FsInfo>().size(), 3u);
    EXPECT_EQ(c.Leader()->state().All<proto::Mountpoint>().size(), 2u);
    EXPECT_EQ(c.Leader()->state().All<proto::Partition>().size(), 9u);
    EXPECT_EQ(c.Leader()->state().All<proto::Copyset>().size(), 9u);
    EXPECT_EQ(c.Leader()->state().All<proto::Metaserver>().size(), 3u);
    EXPECT_EQ(Info(c, "one").state(), proto::FS_INITED);
  }

 private:
  // Retries as a client does.
  static void Retry(const std::function<Status()>& step) {
    Status s;
    for (int i = 0; i < 20; ++i) {
      s = step();
      if (s.code() != Code::kTimedOut && s.code() != Code::kNotLeader && s.code() != Code::kUnavailable)
        break;
    }
    EXPECT_TRUE(s.ok()) << s.ToString();
  }
  static Status Pool(Cluster& c, const char* name) {
    return c.Mutate([&](StateTxn& txn, OpContext&) {
      proto::CreatePoolRequest q;
      proto::CreatePoolResponse r;
      q.set_name(name);
      return CreatePool(txn, q, &r);
    });
  }
  static Status ZoneAndServer(Cluster& c, int z) {
    return c.Mutate([&](StateTxn& txn, OpContext&) -> Status {
      proto::CreateZoneRequest zone;
      proto::CreateZoneResponse created;
      zone.set_pool_id(1);
      zone.set_name("z" + std::to_string(z));
      RETURN_IF_ERROR(CreateZone(txn, zone, &created));
      proto::CreateServerRequest server;
      proto::CreateServerResponse host;
      server.set_zone_id(created.zone().zone_id());
      server.set_host_name("h" + std::to_string(z));
      RETURN_IF_ERROR(CreateServer(txn, server, &host));
      proto::RegisterMetaserverRequest reg;
      proto::RegisterMetaserverResponse registered;
      reg.set_server_id(host.server().server_id());
      reg.set_uuid("u" + std::to_string(z));
      reg.set_address("a" + std::to_string(z) + ":1");
      return RegisterMetaserver(txn, reg, &registered);
    });
  }
};

// Runs the scenario and injects `fault_kind` into state transaction number `which`. Returns the number of
// transactions.
int RunWithFault(Cluster& c, Scenario& scenario, int which, FaultKind fault_kind) {
  int count = 0;
  bool injected = false;
  std::string victim;
  c.store_.OnCommit([&](const std::string& client, const Transaction& t) -> MemoryStore::Fault {
    if (!t.changes[0].key.starts_with("curvefs/state/")) return {};
    if (++count != which) return {};
    injected = true;
    const bool dead = fault_kind == FaultKind::kLateAndDead || fault_kind == FaultKind::kReplyLostAndDead ||
                      fault_kind == FaultKind::kRequestLostAndDead;
    if (dead) {
      // The leader is also disconnected from the store until long after it has been replaced.
      c.loop_.After(1500us, [&c, client] { c.store_.Cut(client, true); });
      c.loop_.After(40s, [&c, client] { c.store_.Cut(client, false); });
    }
    switch (fault_kind) {
      case FaultKind::kRequestLost:
      case FaultKind::kRequestLostAndDead:
        return {.lose_request = true};
      case FaultKind::kReplyLost:
      case FaultKind::kReplyLostAndDead:
        return {.lose_reply = true};
      case FaultKind::kLate:
        return {.late = 4s};  // Arrives after its retry.
      case FaultKind::kLateAndDead:
        return {.late = 60s};  // Arrives after the failover.
    }
    return {};
  });
  for (int n : {1, 2, 3}) c.Begin(n);
  scenario.Run(c);
  c.loop_.Advance(70s);
  EXPECT_EQ(injected, which != 0 && which <= count);
  c.store_.OnCommit(nullptr);
  return count;
}

TEST(MdsFailures, SurvivesEveryFaultInEveryTransaction) {
  int transactions = 0;
  {
    Cluster c;
    c.session_time = 1h;
    Scenario scenario;
    transactions = RunWithFault(c, scenario, 0, FaultKind::kReplyLost);
    scenario.Check(c);
  }
  ASSERT_GE(transactions, 15);
  for (FaultKind fault_kind :
       {FaultKind::kRequestLost, FaultKind::kReplyLost, FaultKind::kLate, FaultKind::kLateAndDead,
        FaultKind::kReplyLostAndDead, FaultKind::kRequestLostAndDead}) {
    for (int which = 1; which <= transactions; ++which) {
      SCOPED_TRACE("fault " + std::to_string(static_cast<int>(fault_kind)) + ", transaction " +
                   std::to_string(which));
      Cluster c;
      c.session_time = 1h;
      Scenario scenario;
      RunWithFault(c, scenario, which, fault_kind);
      scenario.Check(c);
      if (testing::Test::HasFailure()) return;
    }
  }
}

#if CURVEFS_INJECTED_BUGS
// Without its conditions, a delayed write of a deposed leader is applied.
TEST(MdsFailures, TestDetectsMissingFence) {
  const ScopedInjectedBug bug("unfenced_state_write");
  int damaged = 0;
  for (int which = 1; which <= 20; ++which) {
    Cluster c;
    c.session_time = 1h;
    Scenario scenario;
    int count = 0;
    c.store_.OnCommit([&](const std::string& client, const Transaction& t) -> MemoryStore::Fault {
      if (!t.changes[0].key.starts_with("curvefs/state/") || ++count != which) return {};
      c.loop_.After(1500us, [&c, client] { c.store_.Cut(client, true); });
      c.loop_.After(40s, [&c, client] { c.store_.Cut(client, false); });
      return {.late = 60s};
    });
    for (int n : {1, 2, 3}) c.Begin(n);
    scenario.Run(c);
    c.loop_.Advance(70s);
    Mds* leader = c.Leader();
    damaged += leader == nullptr || leader->state().Dump() != c.Stored();
  }
  EXPECT_GT(damaged, 0);
}
#endif

TEST(MdsFailures, RandomKillsAndFaults) {
  for (uint32_t seed = 1; seed <= 30; ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    std::mt19937 random(seed);
    Cluster c;
    c.session_time = 1h;
    c.store_.OnCommit([&](const std::string&, const Transaction&) -> MemoryStore::Fault {
      if (random() % 100 >= 15) return {};
      return {.lose_reply = random() % 2 == 0,
              .lose_request = random() % 3 == 0,
              .late = random() % 4 == 0 ? 12s : 0s};
    });
    for (int n : {1, 2, 3}) c.Begin(n);
    std::set<uint64_t> object_ids;
    std::map<std::string, uint32_t> created;
    uint32_t fs = 0;
    for (int step = 0; step < 40; ++step) {
      const int n = 1 + static_cast<int>(random() % 3);
      switch (random() % 6) {
        case 0:
          c.Kill(n);
          c.Begin(n);
          break;
        case 1:
          c.store_.Cut("mds" + std::to_string(n), random() % 2 == 0);
          break;
        case 2:
          if (random() % 4 == 0) c.store_.ExpireAllLeases();
          break;
        default:
          break;
      }
      for (int k : {1, 2, 3}) {
        if (k != n) c.store_.Cut("mds" + std::to_string(k), false);
      }
      const std::string name = "p" + std::to_string(random() % 30);
      proto::CreatePoolRequest q;
      q.set_name(name);
      proto::CreatePoolResponse r;
      if (c.Mutate([&](StateTxn& txn, OpContext&) { return CreatePool(txn, q, &r); }).ok()) {
        auto [existing, fresh] = created.emplace(name, r.pool().pool_id());
        EXPECT_EQ(existing->second, r.pool().pool_id()) << "the id of an existing pool changed";
      }
      if (fs == 0) {
        // Allocating object ids needs a file system.
        Status s = c.Mutate([&](StateTxn& txn, OpContext&) {
          proto::FsInfo info;
          info.set_fs_id(7);
          txn.Put(info);
          return Status();
        });
        if (s.ok()) fs = 7;
      }
      if (auto first = fs != 0 ? c.AllocateObjectIds(fs, 1000) : Fail(Code::kNotFound)) {
        EXPECT_TRUE(object_ids.insert(*first).second) << "an object id was reused";
      }
    }
    c.store_.OnCommit(nullptr);
    for (int k : {1, 2, 3}) c.store_.Cut("mds" + std::to_string(k), false);
    c.loop_.Advance(60s);
    ASSERT_NE(c.Leader(), nullptr);
    EXPECT_TRUE(c.Read([](const State&) { return Status(); }).ok());
    EXPECT_EQ(c.Leader()->state().Dump(), c.Stored());
    std::set<uint32_t> ids;
    for (const auto& [name, id] : created) {
      EXPECT_TRUE(ids.insert(id).second) << "a pool id was reused";
      const auto* pool = c.Leader()->state().Find<proto::Pool>(PoolKey(id));
      EXPECT_TRUE(pool != nullptr && pool->name() == name) << "an acknowledged pool was lost: " << name;
    }
    if (testing::Test::HasFailure()) return;
  }
}

// ---- Rows

TEST(StateTest, RollsBackUncommittedTransaction) {
  State state;
  proto::Pool pool;
  pool.set_pool_id(1);
  pool.set_name("a");
  {
    StateTxn txn(state);
    txn.Put(pool);
    txn.NextIds("x", 5);
    EXPECT_EQ(txn.TakeChanges().size(), 2u);
  }
  const auto before = state.Dump();
  {
    StateTxn txn(state);
    pool.set_name("b");
    txn.Put(pool);
    txn.Put(pool);
    txn.Remove(pool);
    EXPECT_EQ(txn.NextIds("x"), 6u);
    EXPECT_EQ(txn.NextIds("x"), 7u);
    EXPECT_EQ(txn.NextIds("y", 3), 1u);
    EXPECT_EQ(state.All<proto::Pool>().size(), 0u);
  }
  EXPECT_EQ(state.Dump(), before);
}

TEST(StateTest, RejectsCorruptAndUnknownRows) {
  State state;
  proto::Pool pool;
  pool.set_pool_id(1);
  EXPECT_TRUE(state.Load("pool/00000001", pool.SerializeAsString()).ok());
  EXPECT_EQ(state.Load("pool/00000002", pool.SerializeAsString()).code(), Code::kCorrupt)
      << "the row does not match its key";
  EXPECT_EQ(state.Load("pool/00000001", "\xff\xff").code(), Code::kCorrupt);
  EXPECT_EQ(state.Load("what/1", "").code(), Code::kUnsupportedVersion);
}

}  // namespace
}  // namespace curvefs::mds
