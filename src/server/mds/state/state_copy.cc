#include "server/mds/state/state_copy.h"

#include "common/base/format.h"
#include "common/base/hash.h"
#include "meta/proto/heartbeat.pb.h"

namespace curvefs::mds {

proto::MdsStateCopy MakeStateCopy(const State& state) {
  proto::MdsStateCopy copy;
  for (auto& [key, value] : state.Dump()) {
    if (state.Find<proto::Mountpoint>(key) || state.Find<proto::Event>(key) ||
        state.Find<proto::WritebackCacheInfo>(key) || key == CounterKey(kSessionIds) ||
        key == CounterKey(kObjectIds))
      continue;
    auto& row = *copy.add_row();
    row.set_key(key);
    row.set_value(std::move(value));
  }
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) copy.add_fs_id(fs.fs_id());
  for (const auto& [key, server] : state.All<proto::Metaserver>())
    copy.add_metaserver_id(server.metaserver_id());
  return copy;
}

std::string EncodeStateCopy(proto::MdsStateCopy copy, Timestamp changed) {
  copy.set_changed_ns(changed.ns);
  copy.set_checksum(Xxh3(copy.SerializeAsString()));
  return copy.SerializeAsString();
}

Result<proto::MdsStateCopy> DecodeStateCopy(const std::string& encoded) {
  proto::MdsStateCopy copy;
  const bool parsed = copy.ParseFromString(encoded);
  const uint64_t checksum = copy.checksum();
  copy.clear_checksum();
  if (!parsed || checksum != Xxh3(copy.SerializeAsString()))
    return Fail(Code::kCorrupt, "the copy of the MDS state is damaged; use that of another metaserver");
  return copy;
}

Result<std::vector<KeyChange>> PlanStateRestore(const State& current, const proto::MdsStateCopy& copy) {
  State restored;
  for (const auto& row : copy.row()) RETURN_IF_ERROR(restored.Load(row.key(), row.value()));

  // The cluster's identity is written last, so a state that has it is complete.
  const auto* identity = current.Find<proto::ClusterInfo>(kClusterKey);
  const auto* wanted = restored.Find<proto::ClusterInfo>(kClusterKey);
  if (identity != nullptr && wanted != nullptr &&
      identity->SerializeAsString() == wanted->SerializeAsString())
    return Fail(Code::kExists,
                "the MDS already has the state of this cluster, so there is nothing to restore");
  for (const auto& [key, fs] : current.All<proto::FsInfo>()) {
    if (const auto* same = restored.Find<proto::FsInfo>(key); same == nullptr || same->uuid() != fs.uuid())
      return Fail(
          Code::kExists,
          fmt::format(
              "the MDS has the file system '{}', which a restore would lose; start with an empty etcd",
              fs.fs_name()));
  }
  std::vector<KeyChange> changes;
  auto rows = restored.Dump();
  // `curvefs server recover` stores the hosts first, with the new members of etcd.
  if (current.Find<proto::Membership>(kMembershipKey)) rows[kMembershipKey] = current.Dump()[kMembershipKey];
  for (const auto& [key, value] : current.Dump()) {
    if (!rows.contains(key)) changes.push_back({key, std::nullopt});
  }
  auto last = rows.extract(kClusterKey);
  for (auto& [key, value] : rows) changes.push_back({key, std::move(value)});
  if (last) changes.push_back({last.key(), last.mapped()});
  return changes;
}

}  // namespace curvefs::mds
