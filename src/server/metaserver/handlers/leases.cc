#include "server/metaserver/handlers/leases.h"

#include <chrono>
#include <map>
#include <optional>

#include "common/base/injected_bug.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver {
namespace {

ReadLeaseManager::Wanted LeaseOnInode(const proto::Inode& in) {
  const meta::Inode inode{
      .id = InodeId(in.inode_id()), .mode = in.mode(), .nlink = in.nlink(), .parent = InodeId(in.parent())};
  return {.inode = inode.id, .parts = LeaseTable::kAttributes, .covering = meta::CoveringDirectory(inode)};
}

}  // namespace

LeasedParts LeasedPartsOf(const proto::LookupRequest& in, const proto::LookupResponse& out) {
  LeasedParts parts{{InodeId(in.parent_inode_id()), LeaseTable::kNames, in.name()}};
  if (out.has_inode()) parts.push_back(LeaseOnInode(out.inode()));
  return parts;
}

LeasedParts LeasedPartsOf(const proto::GetInodeRequest&, const proto::GetInodeResponse& out) {
  return {LeaseOnInode(out.inode())};
}

LeasedParts LeasedPartsOf(const proto::GetInodesRequest&, const proto::GetInodesResponse& out) {
  LeasedParts parts;
  for (const proto::Inode& inode : out.inode()) {
    if (inode.inode_id() != 0) parts.push_back(LeaseOnInode(inode));
  }
  return parts;
}

LeasedParts LeasedPartsOf(const proto::ReadDirRequest& in, const proto::ReadDirResponse& out) {
  if (!in.with_inodes()) return {};
  LeasedParts parts;
  const auto add_page = [&parts](uint64_t dir, const proto::ReadDirResponse& page) {
    parts.push_back({InodeId(dir), LeaseTable::kNames});
    for (const proto::Inode& inode : page.inode()) {
      if (inode.inode_id() != 0) parts.push_back(LeaseOnInode(inode));
    }
  };
  add_page(in.dir_inode_id(), out);
  for (int i = 0; i < out.next_size(); ++i) {
    if (out.next(i).header().status() != proto::OK) continue;
    if (!InjectedBug("predict_without_lease")) add_page(in.next_inode_id(i), out.next(i));
  }
  return parts;
}

LeasedParts LeasedPartsOf(const proto::OpenInodeRequest&, const proto::OpenInodeResponse& out) {
  LeasedParts parts;
  for (const proto::Inode& inode : out.inode()) parts.push_back(LeaseOnInode(inode));
  return parts;
}

LeasedParts LeasedPartsOf(const proto::ListChunksRequest& in, const proto::ListChunksResponse& out) {
  if (out.has_inode()) return {LeaseOnInode(out.inode())};
  return {{InodeId(in.inode_id()), LeaseTable::kAttributes}};
}

Status CheckDirectoriesCurrent(const MetaTarget& target, const LeasedParts& parts) {
  const meta::Reader state = target.copyset->AppliedState(target.fs);
  PartitionId scanned;
  std::optional<std::map<InodeId, meta::LockedBy>> pending;
  for (const ReadLeaseManager::Wanted& part : parts) {
    if (part.parts != LeaseTable::kAttributes || part.covering) continue;  // A directory has no `covering`.
    if (!pending || PartitionOf(part.inode) != scanned) {
      scanned = PartitionOf(part.inode);
      ASSIGN_OR_RETURN(pending, meta::PreparedDirectories(state, scanned, target.copyset->now()));
    }
    if (const auto found = pending->find(part.inode); found != pending->end()) {
      target.copyset->set_locked_by(found->second);
      return Code::kLocked;
    }
  }
  return {};
}

std::string WithQuotaHint(const MetaTarget& target, std::string encoded) {
  const UsageTracker* tracker = target.copyset->file_systems().FindTracker(target.fs);
  if (tracker == nullptr || (!tracker->tree().has_quotas() && !tracker->tree().has_owner_quotas()))
    return encoded;
  // A protobuf parser merges concatenated messages, and every response has its header in field 1.
  proto::CloseSessionResponse hint;
  hint.mutable_header()->set_has_quotas(true);
  hint.AppendToString(&encoded);
  return encoded;
}

void GrantLeases(const MetaTarget& target, const proto::RequestHeader& in, const LeasedParts& parts,
                 proto::ResponseHeader* out) {
  const auto grant = target.copyset->read_leases().Grant(target.fs, in.session_id(), target.link, parts);
  if (grant.epoch == 0) return;
  out->set_lease_epoch(grant.epoch);
  out->set_lease_us(
      static_cast<uint32_t>(std::chrono::duration_cast<std::chrono::microseconds>(grant.time).count()));
  for (const InodeId inode : grant.busy) out->add_busy_inode_id(inode.value);
}

}  // namespace curvefs::metaserver
