#include "server/mds/state/state.h"

#include "common/base/format.h"

namespace curvefs::mds {
namespace {

// The version of the state. A state without the key "format" has version 1.
constexpr std::string_view kStateFormat = "1";

std::string Hex(uint32_t id) {
  return fmt::format("{:08x}", id);
}

}  // namespace

std::string FsKey(uint32_t fs) {
  return "fs/" + Hex(fs);
}
std::string MountPrefix(uint32_t fs) {
  return "mount/" + Hex(fs) + "/";
}
std::string MountKey(uint32_t fs, uint64_t session) {
  return MountPrefix(fs) + fmt::format("{:016x}", session);
}
std::string PoolKey(uint32_t pool) {
  return "pool/" + Hex(pool);
}
std::string ZoneKey(uint32_t zone) {
  return "zone/" + Hex(zone);
}
std::string ServerKey(uint32_t server) {
  return "server/" + Hex(server);
}
std::string MetaserverKey(uint32_t metaserver) {
  return "metaserver/" + Hex(metaserver);
}
std::string CopysetKey(uint32_t copyset) {
  return "copyset/" + Hex(copyset);
}
std::string PartitionPrefix(uint32_t fs) {
  return "partition/" + Hex(fs) + "/";
}
std::string PartitionKey(uint32_t fs, uint32_t partition) {
  return PartitionPrefix(fs) + Hex(partition);
}
std::string TokenPrefix(uint32_t fs) {
  return "token/" + Hex(fs) + "/";
}
std::string TokenKey(uint32_t fs, uint32_t token) {
  return TokenPrefix(fs) + Hex(token);
}
std::string RevokedTokenKey(uint32_t fs, const std::string& hash) {
  return "revoked/" + Hex(fs) + "/" + HexEncode(hash);
}
std::string CacheKey(uint32_t fs, const std::string& id) {
  return "cache/" + Hex(fs) + "/" + id;
}
std::string CounterKey(const std::string& name) {
  return "counter/" + name;
}
std::string EventKey(uint32_t slot) {
  return "event/" + Hex(slot);
}
std::string EvictedClientKey(const std::string& id) {
  return "evicted/" + id;
}
std::string CopysetTombstone(uint32_t copyset, const std::string& uuid) {
  return "gone/" + Hex(copyset) + "/" + uuid;
}
std::string FsTombstone(const std::string& uuid) {
  return "gone/fs/" + uuid;
}
std::string PartitionIds(uint32_t fs) {
  return "partition/" + Hex(fs);
}

const proto::Metaserver* State::FindMetaserver(uint32_t id) const {
  return Find<proto::Metaserver>(MetaserverKey(id));
}
const proto::Metaserver* State::FindHost(uint64_t replica) const {
  return FindMetaserver(static_cast<uint32_t>(replica));
}
const proto::Copyset* State::FindCopyset(uint64_t id) const {
  return Find<proto::Copyset>(CopysetKey(static_cast<uint32_t>(id)));
}
const proto::Copyset* State::FindRootCopyset(uint32_t fs) const {
  const auto* root = Find<proto::Partition>(PartitionKey(fs, 0));
  return root == nullptr ? nullptr : FindCopyset(root->copyset_id());
}
uint64_t State::ValueOf(const std::string& counter) const {
  const auto* row = Find<proto::Counter>(CounterKey(counter));
  return row == nullptr ? 0 : row->value();
}

template <typename Row>
Status State::LoadRow(const std::string& key, const std::string& value) {
  Row row;
  if (!row.ParseFromString(value) || KeyOf(row) != key)
    return {Code::kCorrupt,
            fmt::format("etcd key '{}' does not hold a valid record; restore etcd from a backup", key)};
  std::get<Table<Row>>(tables_)[key] = std::move(row);
  return {};
}

Status State::Load(const std::string& key, const std::string& value) {
  if (key == "format") {
    if (value == kStateFormat) return {};
    return {Code::kUnsupportedVersion,
            fmt::format("the cluster state has format {}, but this program supports only format {}; upgrade "
                        "this MDS",
                        value, kStateFormat)};
  }
  const std::string table = key.substr(0, key.find('/'));
  if (table == "fs") return LoadRow<proto::FsInfo>(key, value);
  if (table == "mount") return LoadRow<proto::Mountpoint>(key, value);
  if (table == "pool") return LoadRow<proto::Pool>(key, value);
  if (table == "zone") return LoadRow<proto::Zone>(key, value);
  if (table == "server") return LoadRow<proto::Server>(key, value);
  if (table == "metaserver") return LoadRow<proto::Metaserver>(key, value);
  if (table == "copyset") return LoadRow<proto::Copyset>(key, value);
  if (table == "partition") return LoadRow<proto::Partition>(key, value);
  if (table == "cluster") return LoadRow<proto::ClusterInfo>(key, value);
  if (table == "token" || table == "revoked") return LoadRow<proto::FsToken>(key, value);
  if (table == "cache") return LoadRow<proto::WritebackCacheInfo>(key, value);
  if (table == "event") return LoadRow<proto::Event>(key, value);
  if (table == "evicted") return LoadRow<proto::EvictedClient>(key, value);
  if (table == "membership") return LoadRow<proto::Membership>(key, value);
  if (table == "counter") return LoadRow<proto::Counter>(key, value);
  return {Code::kUnsupportedVersion,
          fmt::format("etcd key '{}' was written by a newer version; upgrade this MDS", key)};
}

std::map<std::string, std::string> State::Dump() const {
  std::map<std::string, std::string> rows;
  const auto add = [&](const auto& table) {
    for (const auto& [key, row] : table) rows[key] = row.SerializeAsString();
  };
  std::apply([&](const auto&... table) { (add(table), ...); }, tables_);
  return rows;
}

StateTxn::~StateTxn() {
  for (; !undo_.empty(); undo_.pop_back()) undo_.back()();
}

uint64_t StateTxn::NextIds(const std::string& counter, uint64_t count) {
  allocated_ids_ = true;
  proto::Counter row;
  row.set_name(counter);
  if (const auto* found = state_.Find<proto::Counter>(CounterKey(counter))) row = *found;
  const uint64_t first = row.value() + 1;
  row.set_value(row.value() + count);
  Put(std::move(row));
  return first;
}

std::vector<KeyChange> StateTxn::TakeChanges() {
  std::vector<KeyChange> changes;
  for (auto& [key, value] : changes_) changes.push_back({key, std::move(value), {}});
  changes_.clear();
  undo_.clear();
  return changes;
}

}  // namespace curvefs::mds
