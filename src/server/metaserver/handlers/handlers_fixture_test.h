// A fixture that runs handlers against a copyset on a simulated disk.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "common/base/log.h"
#include "common/base/loop.h"
#include "meta/model/ops/create.h"
#include "meta/proto/meta_wire.h"
#include "server/metaserver/handlers/handlers.h"
#include "server/raft/etcd/etcd_engine.h"
#include "server/raft/host.h"
#include "test/support/sim_disk.h"

namespace curvefs::metaserver {

using test::SimDisk;

struct NoTransport final : raft::Transport {
  void Send(raft::Message) override {}
  void Send(raft::CheckpointChunk) override {}
  void Send(raft::CheckpointReply) override {}
  bool IsPeerAlive(raft::GroupId, raft::ReplicaId) const override { return false; }
};
struct Syncer final : raft::LogSyncer {
  explicit Syncer(ManualLoop& on, raft::LogStore& of) : loop(on), log(of) {}
  void Sync(std::function<void(Status)> done) override {
    loop.Post([this, done = std::move(done)] { done(log.Sync()); });
  }
  ManualLoop& loop;
  raft::LogStore& log;
};
struct Inline final : Background {
  explicit Inline(ManualLoop& on) : loop(on) {}
  void Run(std::function<void()> work, std::function<void()> then) override {
    loop.Post([work = std::move(work), then = std::move(then)] { work(), then(); });
  }
  ManualLoop& loop;
};

// Serves replica 1 of one copyset.
class HandlersTest : public testing::Test {
 protected:
  // Without a `lease_tick` there is no leader lease, and the leader grants no read leases.
  explicit HandlersTest(std::optional<Duration> lease_tick = std::nullopt) {
    SetLogSink([](LogLevel, const std::string&) {});
    EXPECT_TRUE(disk.MakeDir("/log").ok() && disk.SyncDir("/").ok());
    log = *raft::LogStore::Open(disk, "/log",
                                {.journal = {.segment_bytes = 64 << 10, .prepare_ahead = false}}, nullptr);
    syncer = std::make_unique<Syncer>(loop, *log);
    engine = raft::MakeEtcdEngine();
    raft::GroupOptions options;
    if (lease_tick) options.lease = {.clock = &loop, .tick = *lease_tick};
    host = std::make_unique<raft::Host>(options, *engine, *log, transport, *syncer);
  }
  // Creates the copyset or, without `voters`, restarts it from the disk.
  void Start(std::vector<raft::ReplicaId> voters = {}) {
    const raft::GroupId id(5);
    const bool restart = voters.empty();
    host->Close(id);
    auto opened =
        ReplicatedCopyset::Open(disk, "/copyset", {.voters = std::move(voters)}, fs, loop, background);
    ASSERT_TRUE(opened.has_value()) << opened.error().ToString();
    copyset = *std::move(opened);
    auto group = restart ? host->Open(id, raft::ReplicaId(1), copyset->state_machine())
                         : host->Create(id, raft::ReplicaId(1), copyset->state_machine());
    ASSERT_TRUE(group.has_value());
    copyset->Attach(*group);
    target = {.copyset = copyset.get(), .group = *group, .fs = fs.fs, .address_of = [](raft::ReplicaId of) {
                return "host" + std::to_string(of.value);
              }};
    if ((*group)->status().members.voters.size() > 1) return;
    // A restarted replica may still be bound by a promise to the previous leader, so the election can take a
    // while.
    for (int i = 0; i < 10'000 && !(*group)->leads(); ++i) {
      if (i % 100 == 0) host->Tick();
      if (i % 1'000 == 0) (*group)->Campaign();
      Turn();
    }
    ASSERT_TRUE((*group)->leads());
  }
  void Open(const std::vector<raft::ReplicaId>& voters) {
    ASSERT_NO_FATAL_FAILURE(Start(voters));
    if (voters.size() > 1) return;
    std::optional<Status> formatted;
    copyset->Mutate(
        [](meta::Txn& txn) -> Status {
          meta::MakeRoot(txn, 0755, 0, 0);
          return {};
        },
        [&](Status s) { formatted = s; });
    for (int i = 0; i < 100 && !formatted; ++i) Turn();
    ASSERT_TRUE(formatted && formatted->ok());
  }
  void Turn() {
    host->Pump();
    loop.Advance(std::chrono::milliseconds(1));
  }
  std::string Raw(std::string_view name, std::string_view request) {
    const MetaMethod* method = FindMetaMethod(name);
    if (method == nullptr) {
      ADD_FAILURE() << name;
      return {};
    }
    std::optional<std::string> reply;
    method->run(target, request, [&](std::string bytes) {
      EXPECT_FALSE(reply.has_value()) << "the handler replied twice";
      reply = std::move(bytes);
    });
    for (int i = 0; i < 1000 && !reply; ++i) Turn();
    EXPECT_TRUE(reply.has_value()) << name;
    return reply.value_or("");
  }
  template <typename Response, typename Request>
  Response Call(std::string_view name, Request request) {
    request.mutable_header()->set_fs_id(now);
    Response response;
    EXPECT_TRUE(response.ParseFromString(Raw(name, request.SerializeAsString())));
    return response;
  }
  proto::CreateResponse Make(uint64_t parent, const std::string& name, uint32_t mode = S_IFREG | 0644) {
    proto::CreateRequest request;
    request.set_parent_inode_id(parent);
    request.set_name(name);
    request.set_mode(mode);
    request.set_uid(10);
    return Call<proto::CreateResponse>("Create", request);
  }
  template <typename Response>
  static Code CodeOf(const Response& response) {
    return StatusOf(response.header()).code();
  }

  // Adds another file system to the copyset.
  Status Format(uint32_t id, const std::string& uuid,
                std::vector<PartitionId> partitions = {PartitionId(0)}) {
    std::optional<Status> formatted;
    copyset->Format({.fs = FsId(id),
                     .uuid = uuid + std::string(16 - uuid.size(), '.'),
                     .root = kRootInode,
                     .chunk_size = kChunkSize,
                     .block_size = kBlockSize,
                     .hash_seed = id},
                    partitions, 0, 0, [&](Status s) { formatted = s; });
    for (int i = 0; i < 100 && !formatted; ++i) Turn();
    return formatted.value_or(Status(Code::kTimedOut));
  }

  uint32_t now = 1;  // The file system that Call addresses.
  ManualLoop loop;
  SimDisk disk;
  NoTransport transport;
  Inline background{loop};
  std::unique_ptr<raft::LogStore> log;
  std::unique_ptr<Syncer> syncer;
  std::unique_ptr<raft::Engine> engine;
  std::unique_ptr<raft::Host> host;
  meta::FsContext fs{.fs = FsId(1), .hash_seed = 7};
  std::unique_ptr<ReplicatedCopyset> copyset;
  MetaTarget target;
};

}  // namespace curvefs::metaserver
