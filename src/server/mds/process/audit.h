// Describes the requests that the event log records. Each function is called before its request runs, and its
// result is recorded if the request succeeds and changes the state. No secret is ever included.
#pragma once

#include <optional>
#include <string>

#include "common/base/log.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {

struct AuditEntry {
  std::string kind, text;
};
using Audit = std::optional<AuditEntry>;

// Other requests are not recorded.
template <typename Request>
Audit DescribeRequest(const State&, const Request&) {
  return std::nullopt;
}

inline Audit MakeAudit(const char* kind, std::string_view text, LogFields fields) {
  return AuditEntry{kind, FormatLogLine(text, fields)};
}

inline Audit DescribeRequest(const State&, const proto::CreateFsRequest& q) {
  return MakeAudit("fs", "created a file system", {{"fs", q.fs_name()}});
}
inline Audit DescribeRequest(const State& state, const proto::CreateForkRequest& q) {
  const auto* base = state.FindFs(q.base_fs_id());
  return MakeAudit("fs", "created a fork",
                   {{"fs", q.fs_name()}, {"base", base != nullptr ? base->fs_name() : ""}});
}
inline Audit DescribeRequest(const State&, const proto::DeleteForkRequest& q) {
  return q.objects_deleted() ? Audit() : MakeAudit("fs", "deleted a fork", {{"fs", q.fs_name()}});
}
inline Audit DescribeRequest(const State& state, const proto::DeleteFsInfoRequest& q) {
  if (FindFs(state, q.fs_name()) == nullptr) return std::nullopt;  // A later step of the deletion.
  return MakeAudit("fs", "deleted a file system", {{"fs", q.fs_name()}});
}
inline Audit DescribeRequest(const State&, const proto::UpdateFsInfoRequest& q) {
  std::string changes;
  const auto add = [&](bool changed, std::string_view name, const auto& value) {
    if (changed) changes = FormatLogLine(changes, {{name, value}});
  };
  add(q._capacity_case() != 0, "capacity", q.capacity());
  add(q._inodes_case() != 0, "inodes", q.inodes());
  add(q._trash_s_case() != 0, "trash_s", q.trash_s());
  add(q.volume_size() != 0, "volume_size", q.volume_size());
  add(q.has_s3(), "s3_endpoint", q.s3().endpoint());
  add(q.lost_cache_size() > 0, "lost_caches", q.lost_cache_size());
  if (changes.empty()) return std::nullopt;  // A step of the creation.
  return AuditEntry{"fs", FormatLogLine("updated a file system", {{"fs", q.fs_name()}}) + changes};
}
inline Audit DescribeRequest(const State& state, const proto::CreatePartitionRequest& q) {
  const auto* fs = state.FindFs(q.fs_id());
  return MakeAudit("fs", "added partitions",
                   {{"fs", fs != nullptr ? fs->fs_name() : ""}, {"writable", q.count()}});
}
inline Audit DescribeRequest(const State&, const proto::AbandonCopysetRequest& q) {
  return MakeAudit("fs", "abandoned a lost copyset", {{"copyset", q.copyset_id()}});
}
inline Audit DescribeRequest(const State&, const proto::MountFsRequest& q) {
  return MakeAudit(
      "mount", "mounted a file system",
      {{"fs", q.fs_name()}, {"client", q.client_id()}, {"host", q.host()}, {"path", q.mount_dir()}});
}
inline Audit DescribeMount(const State& state, const char* kind, std::string_view text,
                           const proto::Mountpoint& mount) {
  const auto* fs = state.FindFs(mount.fs_id());
  return MakeAudit(kind, text,
                   {{"fs", fs != nullptr ? fs->fs_name() : ""},
                    {"client", mount.client_id()},
                    {"host", mount.host()},
                    {"path", mount.mount_dir()}});
}
inline Audit DescribeRequest(const State& state, const proto::UmountFsRequest& q) {
  const proto::FsInfo* fs = FindFs(state, q.fs_name());
  const auto* mount =
      fs != nullptr ? state.Find<proto::Mountpoint>(MountKey(fs->fs_id(), q.session_id())) : nullptr;
  if (mount != nullptr) return DescribeMount(state, "mount", "unmounted a file system", *mount);
  return MakeAudit("mount", "unmounted a file system", {{"fs", q.fs_name()}});
}
inline Audit DescribeRequest(const State& state, const proto::EvictClientRequest& q) {
  for (const auto& [key, mount] : state.All<proto::Mountpoint>()) {
    if (mount.client_id() == q.client_id())
      return DescribeMount(state, "eviction", "evicted a client", mount);
  }
  return MakeAudit("eviction", "evicted a client", {{"client", q.client_id()}});
}
inline Audit DescribeRequest(const State& state, const proto::CreateFsTokenRequest& q) {
  return MakeAudit("token", "created a token",
                   {{"fs", q.fs_name()},
                    {"id", state.ValueOf(kTokenIds) + 1},
                    {"read_only", q.read_only()},
                    {"subdir", q.subdir()},
                    {"comment", q.comment()}});
}
inline Audit DescribeRequest(const State&, const proto::RevokeFsTokenRequest& q) {
  return MakeAudit("token", "revoked a token", {{"fs", q.fs_name()}, {"id", q.token_id()}});
}
inline Audit DescribeRequest(const State&, const proto::SetS3KeysRequest& q) {
  return MakeAudit("token", q.has_keys() ? "set S3 credentials" : "removed S3 credentials",
                   {{"fs", q.fs_name()}, {"read_only", q.read_only()}, {"maintenance", q.maintenance()}});
}
inline Audit DescribeRequest(const State&, const proto::UpdateRecoveryKeyRequest& q) {
  if (q.new_key().empty() && q.saved_key().empty()) return std::nullopt;
  return MakeAudit("token", q.new_key().empty() ? "confirmed the recovery key" : "replaced the recovery key",
                   {{"fs", q.fs_name()}});
}
inline Audit DescribeRequest(const State&, const proto::UpdateReplicaRequest& q) {
  return MakeAudit("fs", "changed the replica of a file system",
                   {{"fs", q.fs_name()}, {"action", proto::UpdateReplicaRequest::Action_Name(q.action())}});
}
inline Audit DescribeRequest(const State&, const proto::RegisterMetaserverRequest& q) {
  if (q.address().empty()) return std::nullopt;  // It only asks for its id.
  return MakeAudit("metaserver", "registered a metaserver",
                   {{"address", q.address()}, {"zone", q.zone()}, {"host", q.host_name()}});
}
inline Audit DescribeRequest(const State&, const proto::RetireMetaserverRequest& q) {
  return MakeAudit("metaserver", q.retired() ? "retired a metaserver" : "returned a metaserver to service",
                   {{"metaserver", q.metaserver_id()}});
}
inline Audit DescribeRequest(const State&, const proto::DeleteMetaserverRequest& q) {
  return MakeAudit("metaserver", "deleted a metaserver", {{"metaserver", q.metaserver_id()}});
}
inline Audit DescribeRequest(const State&, const proto::UpdateMembershipRequest& q) {
  return q.event().empty() ? Audit() : AuditEntry{"host", q.event()};
}

}  // namespace curvefs::mds
