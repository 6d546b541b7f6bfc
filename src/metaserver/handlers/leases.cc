#include "metaserver/handlers/leases.h"

#include <chrono>

#include "metaserver/handlers/handler_call.h"

namespace curvefs::metaserver {
namespace {

std::pair<InodeId, uint8_t> Itself(const proto::Inode& inode) {
  const bool is_dir = S_ISDIR(inode.mode());
  return {InodeId(inode.inode_id()),
          is_dir ? LeaseTable::kAttributes | LeaseTable::kDentry : LeaseTable::kAttributes};
}

}  // namespace

KeptParts PartsOf(const proto::LookupRequest& in, const proto::LookupResponse& out) {
  KeptParts parts{{InodeId(in.parent_inode_id()), LeaseTable::kNames}};
  if (out.has_inode()) parts.push_back(Itself(out.inode()));
  return parts;
}

KeptParts PartsOf(const proto::GetInodeRequest&, const proto::GetInodeResponse& out) {
  return {Itself(out.inode())};
}

KeptParts PartsOf(const proto::GetInodesRequest&, const proto::GetInodesResponse& out) {
  KeptParts parts;
  for (const proto::Inode& inode : out.inode()) {
    if (inode.inode_id() != 0) parts.push_back(Itself(inode));
  }
  return parts;
}

KeptParts PartsOf(const proto::ReadDirRequest& in, const proto::ReadDirResponse& out) {
  if (!in.with_inodes()) return {};
  KeptParts parts{{InodeId(in.dir_inode_id()), LeaseTable::kNames}};
  for (const proto::Inode& inode : out.inode()) {
    if (inode.inode_id() != 0) parts.push_back(Itself(inode));
  }
  return parts;
}

KeptParts PartsOf(const proto::OpenInodeRequest&, const proto::OpenInodeResponse& out) {
  KeptParts parts;
  for (const proto::Inode& inode : out.inode()) parts.push_back(Itself(inode));
  return parts;
}

KeptParts PartsOf(const proto::ListChunksRequest& in, const proto::ListChunksResponse&) {
  return {{InodeId(in.inode_id()), LeaseTable::kAttributes}};
}

void GiveLeases(const MetaTarget& target, const proto::RequestHeader& in, const KeptParts& parts,
                proto::ResponseHeader* out) {
  const auto grant = target.copyset->KeepLeases(target.fs, in.session_id(), target.link, parts);
  if (grant.epoch == 0) return;
  out->set_lease_epoch(grant.epoch);
  out->set_lease_us(
      static_cast<uint32_t>(std::chrono::duration_cast<std::chrono::microseconds>(grant.time).count()));
  for (const InodeId inode : grant.busy) out->add_busy_inode_id(inode.value);
}

namespace calls {

void DropLeases(const MetaTarget& at, std::string_view bytes, Answer answer) {
  MetaTarget target = at;
  auto request = Decode<proto::DropLeasesRequest>(target, bytes, answer);
  if (!request) return;
  if (!target.group->leads()) return answer(FailureOf(target, Code::kNotLeader));
  // No more than it may keep can it have opened without asking.
  constexpr int kMost = LeaseTable::Bounds().of_session;
  if (request->open_inode_id_size() > kMost) request->mutable_open_inode_id()->Truncate(kMost);
  if (!CheckReach(target, target.copyset->Proposed(target.fs), request.get()).ok())
    request->clear_open_inode_id();
  const uint64_t session = request->header().session_id();
  for (const uint64_t id : request->open_inode_id()) {
    if (id == 0) continue;
    // Of a session that has ended nothing is open.
    if (!target.copyset->NoteOpen(session, {target.fs, InodeId(id)}, request->open_order()).ok()) break;
  }
  target.copyset->LeasesDropped(session, request->number(), std::chrono::microseconds(request->places_us()));
  answer(proto::DropLeasesResponse().SerializeAsString());
}

}  // namespace calls
}  // namespace curvefs::metaserver
