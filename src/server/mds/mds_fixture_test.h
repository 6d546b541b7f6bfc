// A test fixture with several MDS instances on one in-memory store.
#pragma once

#include <gtest/gtest.h>

#include <chrono>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <vector>

#include "meta/proto/shared_numbers.h"
#include "server/mds/mds.h"
#include "test/support/etcd/memory_store.h"

namespace curvefs::mds {

using namespace std::chrono_literals;

class Cluster {
 public:
  Cluster() : store_(loop_) {}
  ~Cluster() { mds_.clear(); }

  void Begin(int n) {
    coordinators_[n] = store_.Connect("mds" + std::to_string(n));
    MdsOptions options{.random = [this] { return random_(); }};
    options.election.name = "mds" + std::to_string(n);
    options.session_time = session_time;
    options.master_key = master_key;
    mds_[n] = std::make_unique<Mds>(loop_, *coordinators_[n], metaservers, options);
    mds_[n]->Start();
  }
  void Kill(int n) {
    mds_.erase(n);
    coordinators_.erase(n);
  }
  Mds& At(int n) { return *mds_.at(n); }
  std::map<int, std::unique_ptr<Mds>>& all() { return mds_; }
  // Waits for an MDS to serve and returns it. Returns null after a simulated minute.
  Mds* Leader() {
    for (int i = 0; i < 60'000; ++i) {
      for (auto& [n, mds] : mds_) {
        if (mds->serves()) return mds.get();
      }
      loop_.Advance(1ms);
    }
    return nullptr;
  }
  // Runs the operation on the leader. Returns kInterrupted if there is no reply within a simulated minute.
  Status Mutate(const std::function<Status(StateTxn&, OpContext&)>& operation) {
    Mds* leader = Leader();
    if (leader == nullptr) return Code::kInterrupted;
    auto result = std::make_shared<std::optional<Status>>();
    leader->Mutate(operation, [result](Status s) {
      EXPECT_FALSE(result->has_value());
      *result = std::move(s);
    });
    return Wait(result);
  }
  template <typename Response>
  Result<Response> Do(std::function<Status(StateTxn&, OpContext&, Response*)> operation) {
    Response response;
    Status s = Mutate([&](StateTxn& txn, OpContext& context) { return operation(txn, context, &response); });
    if (!s.ok()) return Fail(s);
    return response;
  }
  Status Read(const std::function<Status(const State&)>& operation) {
    Mds* leader = Leader();
    if (leader == nullptr) return Code::kInterrupted;
    auto result = std::make_shared<std::optional<Status>>();
    leader->Read(operation, [result](Status s) { *result = std::move(s); });
    return Wait(result);
  }
  Status Wait(const std::shared_ptr<std::optional<Status>>& result) {
    for (int i = 0; i < 60'000 && !result->has_value(); ++i) loop_.Advance(1ms);
    return result->value_or(Status(Code::kInterrupted));
  }

  // Returns the state rows in the store, without the serial key.
  std::map<std::string, std::string> Stored() {
    std::map<std::string, std::string> rows;
    for (const auto& [key, entry] : store_.entries()) {
      if (key.starts_with("curvefs/state/") && key != "curvefs/state/serial")
        rows[key.substr(14)] = entry.value;
    }
    return rows;
  }
  // Zones 1 to `zones` with `each` metaservers.
  void BuildTopology(int zones, int each) {
    auto pool = Do<proto::CreatePoolResponse>([](StateTxn& txn, OpContext&, auto* r) {
      proto::CreatePoolRequest q;
      q.set_name("pool");
      return CreatePool(txn, q, r);
    });
    ASSERT_TRUE(pool.has_value());
    for (int z = 1; z <= zones; ++z) {
      auto zone = Do<proto::CreateZoneResponse>([&](StateTxn& txn, OpContext&, auto* r) {
        proto::CreateZoneRequest q;
        q.set_pool_id(pool->pool().pool_id());
        q.set_name("zone" + std::to_string(z));
        return CreateZone(txn, q, r);
      });
      ASSERT_TRUE(zone.has_value());
      for (int m = 1; m <= each; ++m) {
        const std::string name = std::to_string(z) + "-" + std::to_string(m);
        auto server = Do<proto::CreateServerResponse>([&](StateTxn& txn, OpContext&, auto* r) {
          proto::CreateServerRequest q;
          q.set_zone_id(zone->zone().zone_id());
          q.set_host_name("host" + name);
          return CreateServer(txn, q, r);
        });
        ASSERT_TRUE(server.has_value());
        auto metaserver = Do<proto::RegisterMetaserverResponse>([&](StateTxn& txn, OpContext&, auto* r) {
          proto::RegisterMetaserverRequest q;
          q.set_server_id(server->server().server_id());
          q.set_uuid("uuid" + name);
          q.set_address("10.0." + std::to_string(z) + "." + std::to_string(m) + ":8200");
          q.set_grpc_address("grpc" + name);
          return RegisterMetaserver(txn, q, r);
        });
        ASSERT_TRUE(metaserver.has_value());
      }
    }
  }
  Result<proto::FsInfo> MakeFs(const std::string& name, const std::string& uuid = "") {
    auto created = Do<proto::CreateFsResponse>([&](StateTxn& txn, OpContext& context, auto* r) {
      proto::CreateFsRequest q;
      q.set_fs_name(name);
      q.set_uuid(uuid);
      q.set_directory("/objects");
      return CreateFs(txn, context, q, r);
    });
    if (!created) return Fail(created.error());
    return created->fs();
  }
  Result<proto::MountFsResponse> Mount(const std::string& name, const std::string& dir,
                                       const std::string& uuid) {
    return Do<proto::MountFsResponse>([&](StateTxn& txn, OpContext& context, auto* r) {
      proto::MountFsRequest q;
      q.set_fs_name(name);
      q.set_host("host");
      q.set_mount_dir(dir);
      q.set_client_uuid(uuid);
      return MountFs(txn, context, q, r);
    });
  }
  Status SetCaches(uint32_t fs, uint64_t session, const std::vector<std::string>& pending,
                   const std::vector<std::string>& done, uint64_t round = 0) {
    proto::SetWritebackCachesRequest q;
    q.set_fs_id(fs);
    q.set_session_id(session);
    auto fill = [round](const std::string& id, proto::WritebackCacheInfo* cache) {
      cache->set_id(id);
      cache->set_round(round);
    };
    for (const std::string& id : pending) fill(id, q.add_cache());
    for (const std::string& id : done) fill(id, q.add_done());
    return Mutate([&](StateTxn& txn, OpContext& context) { return SetWritebackCaches(txn, context, q); });
  }
  Result<uint64_t> AllocateObjectIds(uint32_t fs, uint32_t count) {
    auto created = Do<proto::AllocateS3ChunkResponse>([&](StateTxn& txn, OpContext& context, auto* r) {
      proto::AllocateS3ChunkRequest q;
      q.set_fs_id(fs);
      q.set_count(count);
      return AllocateS3Chunk(txn, context, q, r);
    });
    if (!created) return Fail(created.error());
    return created->first_chunk_id() - proto::kFirstMdsObjectId;
  }
  Status Ready(uint32_t fs) {
    return Mutate([fs](StateTxn& txn, OpContext&) { return MarkFsReady(txn, fs); });
  }

  ManualLoop loop_;
  MemoryStore store_;
  Metaservers* metaservers = nullptr;
  Duration session_time = 60s;
  std::optional<MasterKey> master_key;

 private:
  std::mt19937_64 random_{1};
  std::map<int, std::unique_ptr<Coordinator>> coordinators_;
  std::map<int, std::unique_ptr<Mds>> mds_;
};

inline proto::FsInfo Info(Cluster& c, const std::string& name) {
  proto::GetFsInfoResponse response;
  proto::GetFsInfoRequest request;
  request.set_fs_name(name);
  EXPECT_TRUE(c.Read([&](const State& s) { return GetFsInfo(s, request, &response); }).ok());
  return response.fs();
}

}  // namespace curvefs::mds
