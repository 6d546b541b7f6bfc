// The methods of MetaServerService: their numbers on the RPC transport (docs/reference/formats.md), and the
// mapping between operation descriptors and their messages (docs/design/metadata.md).
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

#include "meta/model/ops/operations.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::proto {

// Numbers are part of the wire format. Add new methods at the end, and never reuse a number.
enum class MetaCall : uint16_t {
  kGetDentry = 256,
  kListDentry,
  kCreateDentry,
  kUpdateDentry,
  kDeleteDentry,
  kGetInode,
  kCreateInode,
  kUpdateInode,
  kDeleteInode,
  kLookup,
  kReadDir,
  kCreate,
  kLink,
  kUnlink,
  kRemoveDirectory,
  kRename,
  kSetXattr,
  kRemoveXattr,
  kGetXattr,
  kListXattr,
  kListChunks,
  kAppendChunks,
  kReplaceChunks,
  kZeroRange,
  kAllocate,
  kCloneRange,
  kAllocateObjectIds,
  kGetUsage,
  kOpenSession,
  kRenewSession,
  kCloseSession,
  kOpenInode,
  kCloseInode,
  kSetLock,
  kGetLock,
  kReplayLocks,
  kListFreed,
  kDropFreed,
  kTouchInodes,
  kGetInodes,
  kGetRecords,
  kPrepareTransaction,
  kCommitTransaction,
  kFinishTransaction,
  kResolveTransaction,
  kForgetTransaction,
  kListTransactions,
  kDropLeases,
  kGetDirUsage,
  kSetQuota,
  kListQuotas,
  kCheckUsage,
  kLockForRepair,
  kWriteRecords,
  kPinState = 311,  // 310 is reserved.
  kResumeChanges,
  kUnpinState = 314,  // 313 is reserved.
  kListUnderusedPacks,
  kAdvanceStoreGeneration,
  kAcquireDelegation,
  kReadDelegated,
  kApplyOperations,
  kListFragmentedChunks,
  // SpaceAllocService:
  kInitSpace,
  kAllocateSpace,
  kDeallocateSpace,
  kStatSpace,
  kUnInitSpace,
  kMoveSpace,
  kListSpace,
  // MetaServerService:
  kLendRange,
  kBorrowRange,
  kReturnLoans,
  kReadSnapshot,
  kUpdateSnapshots,
  kCaptureSnapshot,
  kCloneEntries,
  kListTrash,
  kUndelete,
  kDropTombstones,
  kPeekInode,
  kRunTransaction,
  kConcludeTransaction,
  kImportEntries,
  kRecallDelegations,
  kTakeCut,
  kUpdateDirectoryCatalog,
  kRemoveEntries,
  kAuthorizeFork,
};

// Added to a MetaCall that one metaserver sends to another. Such a call needs a server's certificate instead
// of a token.
inline constexpr uint16_t kPeerCall = 4096;
// The frame type of LeaseRecall, which the server sends unsolicited.
inline constexpr uint16_t kLeaseRecallFrame = 2048;

// Maps an operation descriptor to its RPC. From a specialization, the client derives the call, and the
// metaserver derives the handler. LookupOp and ReadDirOp have none: their replies can
// refer to inodes in other copysets, so both sides handle them by hand.
template <typename Op>
struct OpRpc {};

template <typename Op>
concept HasRpc = requires { OpRpc<Op>::kCall; };

template <MetaCall Call, typename RequestMessage, typename ResponseMessage>
struct RpcBase {
  static constexpr MetaCall kCall = Call;
  using Request = RequestMessage;
  using Response = ResponseMessage;
  // Rejects a request that DecodeRequest cannot represent faithfully.
  static Status Validate(const Request&) { return {}; }
};

// The base for methods whose response has a single field called `inode`.
template <MetaCall Call, typename RequestMessage, typename ResponseMessage>
struct RpcWithInodeReply : RpcBase<Call, RequestMessage, ResponseMessage> {
  static void EncodeReply(FsId fs, const meta::Inode& reply, ResponseMessage* out) {
    ToWire(fs, reply, out->mutable_inode());
  }
  static meta::Inode DecodeReply(ResponseMessage& in) { return FromWire(in.inode()); }
};

// Sets the fields that CreateRequest and CreateInodeRequest have in common.
template <typename Request>
void EncodeNewInode(const meta::CreateOp& op, Request* out) {
  out->set_parent_inode_id(op.parent.value);
  out->set_mode(op.mode);
  out->set_uid(op.uid);
  out->set_gid(op.gid);
  out->set_umask(op.umask);
  out->set_rdev(op.rdev);
  out->set_symlink(std::string(op.symlink));
}

template <>
struct OpRpc<meta::CreateOp> : RpcWithInodeReply<MetaCall::kCreate, CreateRequest, CreateResponse> {
  static constexpr std::string_view kName = "Create";
  static void EncodeRequest(const meta::CreateOp& op, Request* out) {
    EncodeNewInode(op, out);
    out->set_name(std::string(op.name));
  }
  static meta::CreateOp DecodeRequest(const Request& in) {
    return {.parent = InodeId(in.parent_inode_id()),
            .name = in.name(),
            .mode = in.mode(),
            .uid = in.uid(),
            .gid = in.gid(),
            .umask = in.umask(),
            .rdev = in.rdev(),
            .symlink = in.symlink()};
  }
};

template <>
struct OpRpc<meta::LinkOp> : RpcWithInodeReply<MetaCall::kLink, LinkRequest, LinkResponse> {
  static constexpr std::string_view kName = "Link";
  static void EncodeRequest(const meta::LinkOp& op, Request* out) {
    out->set_inode_id(op.inode.value);
    out->set_parent_inode_id(op.parent.value);
    out->set_name(std::string(op.name));
  }
  static meta::LinkOp DecodeRequest(const Request& in) {
    return {.inode = InodeId(in.inode_id()), .parent = InodeId(in.parent_inode_id()), .name = in.name()};
  }
};

template <typename Request>
void EncodeDeletion(const meta::Deletion& deletion, Request* out) {
  if (deletion.time.ns == 0) return;
  out->mutable_trash()->set_time_ns(deletion.time.ns);
  out->mutable_trash()->set_process(deletion.process);
  out->mutable_trash()->set_uid(deletion.uid);
  out->mutable_trash()->set_listed_ns(deletion.listed.ns);
  out->mutable_trash()->set_entries(deletion.entries);
  out->mutable_trash()->set_temporary(deletion.temporary);
}
inline meta::Deletion DecodeDeletion(const Deletion& in) {
  return {{in.time_ns()}, in.process(), in.uid(), {in.listed_ns()}, in.entries(), in.temporary()};
}

template <>
struct OpRpc<meta::UnlinkOp> : RpcWithInodeReply<MetaCall::kUnlink, UnlinkRequest, UnlinkResponse> {
  static constexpr std::string_view kName = "Unlink";
  static void EncodeRequest(const meta::UnlinkOp& op, Request* out) {
    out->set_parent_inode_id(op.parent.value);
    out->set_name(std::string(op.name));
    EncodeDeletion(op.trash, out);
  }
  static meta::UnlinkOp DecodeRequest(const Request& in) {
    return {.parent = InodeId(in.parent_inode_id()), .name = in.name(), .trash = DecodeDeletion(in.trash())};
  }
};

template <>
struct OpRpc<meta::RemoveDirectoryOp>
    : RpcWithInodeReply<MetaCall::kRemoveDirectory, RemoveDirectoryRequest, RemoveDirectoryResponse> {
  static constexpr std::string_view kName = "RemoveDirectory";
  static void EncodeRequest(const meta::RemoveDirectoryOp& op, Request* out) {
    out->set_parent_inode_id(op.parent.value);
    out->set_name(std::string(op.name));
    EncodeDeletion(op.trash, out);
  }
  static meta::RemoveDirectoryOp DecodeRequest(const Request& in) {
    return {.parent = InodeId(in.parent_inode_id()), .name = in.name(), .trash = DecodeDeletion(in.trash())};
  }
};

template <>
struct OpRpc<meta::RenameOp> : RpcBase<MetaCall::kRename, RenameRequest, RenameResponse> {
  static constexpr std::string_view kName = "Rename";
  static void EncodeRequest(const meta::RenameOp& op, Request* out) {
    out->set_parent_inode_id(op.parent.value);
    out->set_name(std::string(op.name));
    out->set_new_parent_inode_id(op.new_parent.value);
    out->set_new_name(std::string(op.new_name));
    out->set_kind(static_cast<RenameKind>(op.kind));
    out->set_uid(op.uid);
    out->set_gid(op.gid);
    EncodeDeletion(op.trash, out);
  }
  static meta::RenameOp DecodeRequest(const Request& in) {
    return {.parent = InodeId(in.parent_inode_id()),
            .name = in.name(),
            .new_parent = InodeId(in.new_parent_inode_id()),
            .new_name = in.new_name(),
            .kind = static_cast<meta::RenameKind>(in.kind()),
            .uid = in.uid(),
            .gid = in.gid(),
            .trash = DecodeDeletion(in.trash())};
  }
  static Status Validate(const Request& in) {
    static_assert(WHITEOUT_NO_REPLACE == static_cast<int>(meta::RenameKind::kWhiteoutNoReplace));
    if (RenameKind_IsValid(in.kind())) return {};
    return {Code::kNotSupported, "unknown kind of rename; upgrade the metaserver"};
  }
  static void EncodeReply(FsId fs, const meta::RenameReply& reply, Response* out) {
    ToWire(fs, reply.moved, out->mutable_moved());
    if (reply.replaced) ToWire(fs, *reply.replaced, out->mutable_replaced());
  }
  static meta::RenameReply DecodeReply(Response& in) {
    meta::RenameReply reply{.moved = FromWire(in.moved())};
    if (in.has_replaced()) reply.replaced = FromWire(in.replaced());
    return reply;
  }
};

template <>
struct OpRpc<meta::GetInodeOp> : RpcWithInodeReply<MetaCall::kGetInode, GetInodeRequest, GetInodeResponse> {
  static constexpr std::string_view kName = "GetInode";
  static void EncodeRequest(const meta::GetInodeOp& op, Request* out) { out->set_inode_id(op.inode.value); }
  static meta::GetInodeOp DecodeRequest(const Request& in) { return {.inode = InodeId(in.inode_id())}; }
};

template <>
struct OpRpc<meta::SetAttrOp>
    : RpcWithInodeReply<MetaCall::kUpdateInode, UpdateInodeRequest, UpdateInodeResponse> {
  static constexpr std::string_view kName = "UpdateInode";
  static void EncodeRequest(const meta::SetAttrOp& op, Request* out) { ToWire(op, out); }
  static meta::SetAttrOp DecodeRequest(const Request& in) { return FromWire(in); }
};

template <>
struct OpRpc<meta::SetXattrOp> : RpcWithInodeReply<MetaCall::kSetXattr, SetXattrRequest, SetXattrResponse> {
  static constexpr std::string_view kName = "SetXattr";
  static void EncodeRequest(const meta::SetXattrOp& op, Request* out) {
    out->set_inode_id(op.inode.value);
    out->set_name(std::string(op.name));
    out->set_value(std::string(op.value));
    out->set_create(op.create);
    out->set_replace(op.replace);
    out->set_kill_sgid(op.kill_sgid);
  }
  static meta::SetXattrOp DecodeRequest(const Request& in) {
    return {.inode = InodeId(in.inode_id()),
            .name = in.name(),
            .value = in.value(),
            .create = in.create(),
            .replace = in.replace(),
            .kill_sgid = in.kill_sgid()};
  }
};

template <>
struct OpRpc<meta::RemoveXattrOp>
    : RpcWithInodeReply<MetaCall::kRemoveXattr, RemoveXattrRequest, RemoveXattrResponse> {
  static constexpr std::string_view kName = "RemoveXattr";
  static void EncodeRequest(const meta::RemoveXattrOp& op, Request* out) {
    out->set_inode_id(op.inode.value);
    out->set_name(std::string(op.name));
  }
  static meta::RemoveXattrOp DecodeRequest(const Request& in) {
    return {.inode = InodeId(in.inode_id()), .name = in.name()};
  }
};

template <>
struct OpRpc<meta::GetXattrOp> : RpcBase<MetaCall::kGetXattr, GetXattrRequest, GetXattrResponse> {
  static constexpr std::string_view kName = "GetXattr";
  static void EncodeRequest(const meta::GetXattrOp& op, Request* out) {
    out->set_inode_id(op.inode.value);
    out->set_name(std::string(op.name));
  }
  static meta::GetXattrOp DecodeRequest(const Request& in) {
    return {.inode = InodeId(in.inode_id()), .name = in.name()};
  }
  static void EncodeReply(FsId, std::string reply, Response* out) { out->set_value(std::move(reply)); }
  static std::string DecodeReply(Response& in) { return std::move(*in.mutable_value()); }
};

template <>
struct OpRpc<meta::ListXattrsOp> : RpcBase<MetaCall::kListXattr, ListXattrRequest, ListXattrResponse> {
  static constexpr std::string_view kName = "ListXattr";
  static void EncodeRequest(const meta::ListXattrsOp& op, Request* out) { out->set_inode_id(op.inode.value); }
  static meta::ListXattrsOp DecodeRequest(const Request& in) { return {.inode = InodeId(in.inode_id())}; }
  static void EncodeReply(FsId, std::string reply, Response* out) { out->set_names(std::move(reply)); }
  static std::string DecodeReply(Response& in) { return std::move(*in.mutable_names()); }
};

template <>
struct OpRpc<meta::ZeroRangeOp>
    : RpcWithInodeReply<MetaCall::kZeroRange, ZeroRangeRequest, ZeroRangeResponse> {
  static constexpr std::string_view kName = "ZeroRange";
  static void EncodeRequest(const meta::ZeroRangeOp& op, Request* out) {
    out->set_inode_id(op.inode.value);
    out->set_offset(op.offset);
    out->set_len(op.len);
    out->set_kill_suid_gid(op.kill_suid_gid);
  }
  static meta::ZeroRangeOp DecodeRequest(const Request& in) {
    return {.inode = InodeId(in.inode_id()),
            .offset = in.offset(),
            .len = in.len(),
            .kill_suid_gid = in.kill_suid_gid()};
  }
};

template <>
struct OpRpc<meta::AllocateOp> : RpcWithInodeReply<MetaCall::kAllocate, AllocateRequest, AllocateResponse> {
  static constexpr std::string_view kName = "Allocate";
  static void EncodeRequest(const meta::AllocateOp& op, Request* out) {
    out->set_inode_id(op.inode.value);
    out->set_end(op.end);
    out->set_extend(op.extend);
    out->set_kill_suid_gid(op.kill_suid_gid);
  }
  static meta::AllocateOp DecodeRequest(const Request& in) {
    return {.inode = InodeId(in.inode_id()),
            .end = in.end(),
            .extend = in.extend(),
            .kill_suid_gid = in.kill_suid_gid()};
  }
};

template <>
struct OpRpc<meta::CloneRangeOp> : RpcBase<MetaCall::kCloneRange, CloneRangeRequest, CloneRangeResponse> {
  static constexpr std::string_view kName = "CloneRange";
  static void EncodeRequest(const meta::CloneRangeOp& op, Request* out) {
    out->set_from_inode_id(op.from.value);
    out->set_from_offset(op.from_offset);
    out->set_to_inode_id(op.to.value);
    out->set_to_offset(op.to_offset);
    out->set_len(op.len);
    out->set_max_records(op.max_records);
    out->set_kill_suid_gid(op.kill_suid_gid);
  }
  static meta::CloneRangeOp DecodeRequest(const Request& in) {
    constexpr uint32_t kLimit = meta::CloneRangeOp::kMaxRecords;
    return {.from = InodeId(in.from_inode_id()),
            .from_offset = in.from_offset(),
            .to = InodeId(in.to_inode_id()),
            .to_offset = in.to_offset(),
            .len = in.len(),
            .max_records = in.max_records() == 0 ? kLimit : std::min(in.max_records(), kLimit),
            .kill_suid_gid = in.kill_suid_gid()};
  }
  static void EncodeReply(FsId fs, const meta::CloneReply& reply, Response* out) {
    out->set_bytes(reply.bytes);
    ToWire(fs, reply.to, out->mutable_to());
  }
  static meta::CloneReply DecodeReply(Response& in) { return {.bytes = in.bytes(), .to = FromWire(in.to())}; }
};

inline void EncodeTombstoneId(const meta::TombstoneId& id, TombstoneId* out) {
  out->set_time_ns(id.time.ns);
  out->set_inode_id(id.inode.value);
}
inline meta::TombstoneId DecodeTombstoneId(const TombstoneId& in) {
  return {{in.time_ns()}, InodeId(in.inode_id())};
}

template <MetaCall Call, typename RequestMessage, typename ResponseMessage>
struct RpcWithTrashReply : RpcBase<Call, RequestMessage, ResponseMessage> {
  static void EncodeReply(FsId fs, const std::vector<meta::TrashEntry>& reply, ResponseMessage* out) {
    for (const meta::TrashEntry& entry : reply) {
      TrashEntry* encoded = out->add_entry();
      EncodeTombstoneId(entry.id(), encoded->mutable_id());
      encoded->set_record(meta::EncodeTombstone(entry.tombstone));
      ToWire(fs, entry.inode, encoded->mutable_inode());
    }
  }
  static Result<std::vector<meta::TrashEntry>> DecodeReply(ResponseMessage& in) {
    std::vector<meta::TrashEntry> reply;
    for (const TrashEntry& entry : in.entry()) {
      const meta::TombstoneId id = DecodeTombstoneId(entry.id());
      ASSIGN_OR_RETURN(meta::Tombstone tombstone, meta::DecodeTombstone(id.inode, id.time, entry.record()));
      reply.push_back({std::move(tombstone), FromWire(entry.inode())});
    }
    return reply;
  }
};

template <>
struct OpRpc<meta::ListTrashOp>
    : RpcWithTrashReply<MetaCall::kListTrash, ListTrashRequest, ListTrashResponse> {
  static constexpr std::string_view kName = "ListTrash";
  static void EncodeRequest(const meta::ListTrashOp& op, Request* out) {
    EncodeTombstoneId(op.from, out->mutable_start());
    out->set_count(op.max_entries);
    out->set_recall(op.recall);
  }
  static meta::ListTrashOp DecodeRequest(const Request& in) {
    return {.from = DecodeTombstoneId(in.start()), .max_entries = in.count(), .recall = in.recall()};
  }
};

template <>
struct OpRpc<meta::PeekInodeOp>
    : RpcWithInodeReply<MetaCall::kPeekInode, PeekInodeRequest, PeekInodeResponse> {
  static constexpr std::string_view kName = "PeekInode";
  static void EncodeRequest(const meta::PeekInodeOp& op, Request* out) { out->set_inode_id(op.inode.value); }
  static meta::PeekInodeOp DecodeRequest(const Request& in) { return {.inode = InodeId(in.inode_id())}; }
};

template <>
struct OpRpc<meta::UndeleteOp> : RpcWithInodeReply<MetaCall::kUndelete, UndeleteRequest, UndeleteResponse> {
  static constexpr std::string_view kName = "Undelete";
  static void EncodeRequest(const meta::UndeleteOp& op, Request* out) {
    EncodeTombstoneId(op.id, out->mutable_id());
    out->set_parent_inode_id(op.parent.value);
    out->set_name(std::string(op.name));
    out->set_since_ns(op.since.ns);
  }
  static meta::UndeleteOp DecodeRequest(const Request& in) {
    return {DecodeTombstoneId(in.id()), InodeId(in.parent_inode_id()), in.name(), {in.since_ns()}};
  }
};

template <>
struct OpRpc<meta::DropTombstonesOp>
    : RpcWithTrashReply<MetaCall::kDropTombstones, DropTombstonesRequest, DropTombstonesResponse> {
  static constexpr std::string_view kName = "DropTombstones";
  static void EncodeRequest(const meta::DropTombstonesOp& op, Request* out) {
    for (const meta::TombstoneId& id : op.ids) EncodeTombstoneId(id, out->add_id());
  }
  static meta::DropTombstonesOp DecodeRequest(const Request& in) {
    meta::DropTombstonesOp op;
    for (const TombstoneId& id : in.id()) op.ids.push_back(DecodeTombstoneId(id));
    return op;
  }
};

}  // namespace curvefs::proto
