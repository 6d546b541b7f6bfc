// The cluster state in the memory of the MDS leader: tables of protobuf rows (mds.proto, topology.proto),
// each row under a text key. This code does no I/O and is not thread-safe.
//
// A StateTxn modifies the state immediately and records the changes that must be written to etcd. The state
// is therefore ahead of etcd while a commit is in flight. An MDS that cannot commit gives up leadership and
// discards its state.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/proto/mds.pb.h"
#include "meta/proto/membership.pb.h"
#include "meta/proto/topology.pb.h"
#include "server/mds/etcd/coordinator.h"

namespace curvefs::mds {

// Row keys (docs/reference/formats.md). Ids have 8 or 16 hexadecimal digits, so that keys sort by id.
std::string FsKey(uint32_t fs);
std::string MountKey(uint32_t fs, uint64_t session);
std::string MountPrefix(uint32_t fs);
std::string PoolKey(uint32_t pool);
std::string ZoneKey(uint32_t zone);
std::string ServerKey(uint32_t server);
std::string MetaserverKey(uint32_t metaserver);
std::string CopysetKey(uint32_t copyset);
std::string PartitionKey(uint32_t fs, uint32_t partition);
std::string PartitionPrefix(uint32_t fs);
std::string TokenKey(uint32_t fs, uint32_t token);
std::string TokenPrefix(uint32_t fs);
std::string RevokedTokenKey(uint32_t fs, const std::string& hash);  // An empty hash gives the prefix.
std::string CacheKey(uint32_t fs, const std::string& id);           // An empty id gives the prefix.
std::string CounterKey(const std::string& name);
std::string EventKey(uint32_t slot);
std::string EvictedClientKey(const std::string& id);
inline constexpr const char* kClusterKey = "cluster/info";
inline constexpr const char* kMembershipKey = "membership/info";

inline std::string KeyOf(const proto::FsInfo& m) {
  return FsKey(m.fs_id());
}
inline std::string KeyOf(const proto::Mountpoint& m) {
  return MountKey(m.fs_id(), m.session_id());
}
inline std::string KeyOf(const proto::Pool& m) {
  return PoolKey(m.pool_id());
}
inline std::string KeyOf(const proto::Zone& m) {
  return ZoneKey(m.zone_id());
}
inline std::string KeyOf(const proto::Server& m) {
  return ServerKey(m.server_id());
}
inline std::string KeyOf(const proto::Metaserver& m) {
  return MetaserverKey(m.metaserver_id());
}
inline std::string KeyOf(const proto::Copyset& m) {
  return CopysetKey(m.copyset_id());
}
inline std::string KeyOf(const proto::Partition& m) {
  return PartitionKey(m.fs_id(), m.partition_id());
}
inline std::string KeyOf(const proto::FsToken& m) {
  return m.revoked() ? RevokedTokenKey(m.fs_id(), m.hash()) : TokenKey(m.fs_id(), m.token_id());
}
inline std::string KeyOf(const proto::WritebackCacheInfo& m) {
  return CacheKey(m.fs_id(), m.id());
}
inline std::string KeyOf(const proto::Counter& m) {
  return CounterKey(m.name());
}
inline std::string KeyOf(const proto::Event& m) {
  return EventKey(m.slot());
}
inline std::string KeyOf(const proto::EvictedClient& m) {
  return EvictedClientKey(m.client_id());
}
inline std::string KeyOf(const proto::ClusterInfo&) {
  return kClusterKey;
}
inline std::string KeyOf(const proto::Membership&) {
  return kMembershipKey;
}

using PeerList = google::protobuf::RepeatedPtrField<proto::CopysetPeer>;

class State {
 public:
  template <typename Row>
  using Table = std::map<std::string, Row>;  // Indexed by row key.

  template <typename Row>
  const Table<Row>& All() const {
    return std::get<Table<Row>>(tables_);
  }
  template <typename Row>
  const Row* Find(const std::string& key) const {
    auto found = All<Row>().find(key);
    return found == All<Row>().end() ? nullptr : &found->second;
  }
  // Calls f(row), in key order, for each row whose key starts with `prefix`.
  template <typename Row, typename F>
  void ForEach(const std::string& prefix, F f) const {
    for (auto i = All<Row>().lower_bound(prefix); i != All<Row>().end() && i->first.starts_with(prefix); ++i)
      f(i->second);
  }

  template <typename Row>
  size_t Count(const std::string& prefix) const {
    size_t count = 0;
    ForEach<Row>(prefix, [&](const Row&) { ++count; });
    return count;
  }

  // These return null if there is no such row.
  const proto::FsInfo* FindFs(uint32_t id) const { return Find<proto::FsInfo>(FsKey(id)); }
  const proto::Metaserver* FindMetaserver(uint32_t id) const;
  const proto::Metaserver* FindHost(uint64_t replica) const;
  const proto::Copyset* FindCopyset(uint64_t id) const;
  const proto::Copyset* FindRootCopyset(uint32_t fs) const;  // That of partition 0.
  uint64_t ValueOf(const std::string& counter) const;        // 0 if the counter does not exist.

  // Adds a row that was read from etcd. Returns kCorrupt if it cannot be parsed, and kUnsupportedVersion if
  // its table is unknown.
  Status Load(const std::string& key, const std::string& value);
  // Returns all rows as they would be stored in etcd.
  std::map<std::string, std::string> Dump() const;

 private:
  friend class StateTxn;
  template <typename Row>
  Status LoadRow(const std::string& key, const std::string& value);

  std::tuple<Table<proto::FsInfo>, Table<proto::Mountpoint>, Table<proto::Pool>, Table<proto::Zone>,
             Table<proto::Server>, Table<proto::Metaserver>, Table<proto::Copyset>, Table<proto::Partition>,
             Table<proto::Counter>, Table<proto::ClusterInfo>, Table<proto::FsToken>,
             Table<proto::WritebackCacheInfo>, Table<proto::Event>, Table<proto::EvictedClient>,
             Table<proto::Membership>>
      tables_;
};

// The names of counters.
inline constexpr const char* kFsIds = "fs";
inline constexpr const char* kSessionIds = "session";
inline constexpr const char* kTokenIds = "token";
inline constexpr const char* kPoolIds = "pool";
inline constexpr const char* kZoneIds = "zone";
inline constexpr const char* kServerIds = "server";
inline constexpr const char* kMetaserverIds = "metaserver";
inline constexpr const char* kCopysetIds = "copyset";
inline constexpr const char* kObjectIds = "chunk";
inline constexpr const char* kReplicaGenerations = "replica";  // The upper 32 bits of replica ids.
inline constexpr const char* kEpochOffset = "epoch";           // See CommandEpoch.
std::string PartitionIds(uint32_t fs);                         // "partition/FS"
// Tombstones for deleted copysets and file systems. They are stored as counters with the value 1.
std::string CopysetTombstone(uint32_t copyset, const std::string& uuid);  // "gone/COPYSET/UUID"
std::string FsTombstone(const std::string& uuid);                         // "gone/fs/UUID"

// A transaction on a State. Its changes are visible at once, and are rolled back unless TakeChanges is
// called.
class StateTxn {
 public:
  explicit StateTxn(State& state) : state_(state) {}
  ~StateTxn();
  StateTxn(const StateTxn&) = delete;
  StateTxn& operator=(const StateTxn&) = delete;

  const State& state() const { return state_; }
  template <typename Row>
  void Put(Row row) {  // Records no change if an identical row exists.
    const std::string key = KeyOf(row);
    std::string value = row.SerializeAsString();
    if (const Row* old = state_.Find<Row>(key); old != nullptr && old->SerializeAsString() == value) return;
    changes_[key] = std::move(value);
    auto& table = std::get<State::Table<Row>>(state_.tables_);
    Remember(key, &table);
    table[key] = std::move(row);
  }
  // Applies edit(Row&) to `row`, which must keep its key. Returns false if `row` is null.
  template <typename Row, typename Edit>
  bool Update(const Row* row, Edit edit) {
    if (row == nullptr) return false;
    Row edited = *row;
    edit(edited);
    Put(std::move(edited));
    return true;
  }
  template <typename Row>
  void Remove(const Row& row) {  // `row` may be the one in the state.
    const std::string key = KeyOf(row);
    changes_[key] = std::nullopt;
    auto& table = std::get<State::Table<Row>>(state_.tables_);
    Remember(key, &table);
    table.erase(key);
  }
  // Allocates `count` consecutive ids and returns the first. Ids start at 1. They must not be used before the
  // transaction is durable.
  uint64_t NextIds(const std::string& counter, uint64_t count = 1);
  bool allocated_ids() const { return allocated_ids_; }  // True if NextIds has been called.

  size_t size() const { return changes_.size(); }
  size_t bytes() const {  // Bytes of keys and values.
    size_t n = 0;
    for (const auto& [key, value] : changes_) n += key.size() + (value ? value->size() : 0);
    return n;
  }
  // Commits the transaction in memory and returns the changes that the caller must write to etcd.
  std::vector<KeyChange> TakeChanges();

 private:
  template <typename Row>
  void Remember(const std::string& key, State::Table<Row>* table) {
    auto found = table->find(key);
    if (found == table->end()) {
      undo_.push_back([=] { table->erase(key); });
    } else {
      undo_.push_back([=, row = found->second] { (*table)[key] = row; });
    }
  }

  State& state_;
  std::map<std::string, std::optional<std::string>> changes_;
  std::vector<std::function<void()>> undo_;  // Run in reverse order to roll back.
  bool allocated_ids_ = false;
};

}  // namespace curvefs::mds
