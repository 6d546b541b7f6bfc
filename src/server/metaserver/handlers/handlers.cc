#include "server/metaserver/handlers/handlers.h"

#include <algorithm>
#include <array>
#include <type_traits>
#include <utility>
#include <vector>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/net/token.h"
#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/delegations.h"
#include "server/metaserver/handlers/freed.h"
#include "server/metaserver/handlers/handler_call.h"
#include "server/metaserver/handlers/inodes.h"
#include "server/metaserver/handlers/leases.h"
#include "server/metaserver/handlers/locks.h"
#include "server/metaserver/handlers/names.h"
#include "server/metaserver/handlers/repair.h"
#include "server/metaserver/handlers/sessions.h"
#include "server/metaserver/handlers/snapshots.h"
#include "server/metaserver/handlers/transactions.h"
#include "server/metaserver/handlers/usage.h"
#include "server/metaserver/handlers/volume_space.h"

namespace curvefs::metaserver {
namespace {

using proto::MetaCall;
using std::to_underlying;

// The methods with hand-written handlers. Lookup, ReadDir and Create are among them although they have
// descriptors, because their RPCs have additional features.
constexpr auto kHandWrittenMethods = std::to_array<MetaMethod>({
    {to_underlying(MetaCall::kGetDentry), "GetDentry", false, &Run<&calls::GetDentry>},
    {to_underlying(MetaCall::kListDentry), "ListDentry", false, &Run<&calls::ListDentry>},
    {to_underlying(MetaCall::kCreateDentry), "CreateDentry", true, &Run<&calls::CreateDentry>},
    {to_underlying(MetaCall::kUpdateDentry), "UpdateDentry", true, &Run<&calls::UpdateDentry>},
    {to_underlying(MetaCall::kDeleteDentry), "DeleteDentry", true, &Run<&calls::DeleteDentry>},
    {to_underlying(MetaCall::kCreateInode), "CreateInode", true, &calls::CreateInode},
    {to_underlying(MetaCall::kDeleteInode), "DeleteInode", true, &calls::DeleteInode},
    {to_underlying(MetaCall::kLookup), "Lookup", false, &Run<&calls::Lookup>},
    {to_underlying(MetaCall::kReadDir), "ReadDir", false, &Run<&calls::ReadDir>},
    {to_underlying(MetaCall::kCreate), "Create", true, &Run<&calls::Create>},
    {to_underlying(MetaCall::kListChunks), "ListChunks", false, &Run<&calls::ListChunks>},
    {to_underlying(MetaCall::kAppendChunks), "AppendChunks", true, &Run<&calls::AppendChunks>},
    {to_underlying(MetaCall::kReplaceChunks), "ReplaceChunks", true, &Run<&calls::ReplaceChunks>},
    {to_underlying(MetaCall::kAllocateObjectIds), "AllocateObjectIds", true, &calls::AllocateObjectIds},
    {to_underlying(MetaCall::kGetUsage), "GetUsage", false, &Run<&calls::GetUsage>},
    {to_underlying(MetaCall::kOpenSession), "OpenSession", true, &calls::OpenSession},
    {to_underlying(MetaCall::kRenewSession), "RenewSession", true, &calls::RenewSession},
    {to_underlying(MetaCall::kCloseSession), "CloseSession", true, &calls::CloseSession},
    {to_underlying(MetaCall::kOpenInode), "OpenInode", false, &calls::OpenInode},
    {to_underlying(MetaCall::kCloseInode), "CloseInode", false, &calls::CloseInode},
    {to_underlying(MetaCall::kSetLock), "SetLock", false, &calls::SetLock},
    {to_underlying(MetaCall::kGetLock), "GetLock", false, &calls::GetLock},
    {to_underlying(MetaCall::kReplayLocks), "ReplayLocks", false, &calls::ReplayLocks},
    {to_underlying(MetaCall::kListFreed), "ListFreed", false, &calls::ListFreed},
    {to_underlying(MetaCall::kDropFreed), "DropFreed", true, &calls::DropFreed},
    {to_underlying(MetaCall::kTouchInodes), "TouchInodes", true, &Run<&calls::TouchInodes>},
    {to_underlying(MetaCall::kGetInodes), "GetInodes", false, &Run<&calls::GetInodes>},
    {to_underlying(MetaCall::kGetRecords), "GetRecords", false, &calls::GetRecords},
    {to_underlying(MetaCall::kPrepareTransaction), "PrepareTransaction", true, &calls::PrepareTransaction},
    {to_underlying(MetaCall::kCommitTransaction), "CommitTransaction", true, &calls::CommitTransaction},
    {to_underlying(MetaCall::kFinishTransaction), "FinishTransaction", true, &calls::FinishTransaction},
    {to_underlying(MetaCall::kResolveTransaction), "ResolveTransaction", true, &calls::ResolveTransaction},
    {to_underlying(MetaCall::kForgetTransaction), "ForgetTransaction", true, &calls::ForgetTransaction},
    {to_underlying(MetaCall::kListTransactions), "ListTransactions", false, &calls::ListTransactions},
    {to_underlying(MetaCall::kDropLeases), "DropLeases", false, &calls::DropLeases},
    {to_underlying(MetaCall::kGetDirUsage), "GetDirUsage", false, &calls::GetDirUsage},
    {to_underlying(MetaCall::kSetQuota), "SetQuota", true, &calls::SetQuota},
    {to_underlying(MetaCall::kListQuotas), "ListQuotas", false, &calls::ListQuotas},
    {to_underlying(MetaCall::kCheckUsage), "CheckUsage", false, &calls::CheckUsage},
    {to_underlying(MetaCall::kLockForRepair), "LockForRepair", true, &calls::LockForRepair},
    {to_underlying(MetaCall::kWriteRecords), "WriteRecords", true, &calls::WriteRecords},
    {to_underlying(MetaCall::kPinState), "PinState", true, &calls::PinState},
    {to_underlying(MetaCall::kResumeChanges), "ResumeChanges", false, &calls::ResumeChanges},
    {to_underlying(MetaCall::kUnpinState), "UnpinState", false, &calls::UnpinState},
    {to_underlying(MetaCall::kListUnderusedPacks), "ListUnderusedPacks", false, &calls::ListUnderusedPacks},
    {to_underlying(MetaCall::kAdvanceStoreGeneration), "AdvanceStoreGeneration", true,
     &calls::AdvanceStoreGeneration},
    {to_underlying(MetaCall::kAcquireDelegation), "AcquireDelegation", true, &calls::AcquireDelegation},
    {to_underlying(MetaCall::kReadDelegated), "ReadDelegated", false, &calls::ReadDelegated},
    {to_underlying(MetaCall::kApplyOperations), "ApplyOperations", true, &calls::ApplyOperations},
    {to_underlying(MetaCall::kListFragmentedChunks), "ListFragmentedChunks", false,
     &calls::ListFragmentedChunks},
    {to_underlying(MetaCall::kInitSpace), "InitSpace", true, &calls::InitSpace},
    {to_underlying(MetaCall::kAllocateSpace), "AllocateSpace", true, &calls::AllocateSpace},
    {to_underlying(MetaCall::kDeallocateSpace), "DeallocateSpace", true, &calls::DeallocateSpace},
    {to_underlying(MetaCall::kStatSpace), "StatSpace", false, &calls::StatSpace},
    {to_underlying(MetaCall::kUnInitSpace), "UnInitSpace", true, &calls::UnInitSpace},
    {to_underlying(MetaCall::kMoveSpace), "MoveSpace", true, &calls::MoveSpace},
    {to_underlying(MetaCall::kListSpace), "ListSpace", false, &calls::ListSpace},
    {to_underlying(MetaCall::kLendRange), "LendRange", true, &calls::LendRange},
    {to_underlying(MetaCall::kBorrowRange), "BorrowRange", true, &Run<&calls::BorrowRange>},
    {to_underlying(MetaCall::kReturnLoans), "ReturnLoans", true, &Run<&calls::ReturnLoans>},
    {to_underlying(MetaCall::kReadSnapshot), "ReadSnapshot", false, &calls::ReadSnapshot},
    {to_underlying(MetaCall::kUpdateSnapshots), "UpdateSnapshots", true, &calls::UpdateSnapshots},
    {to_underlying(MetaCall::kCaptureSnapshot), "CaptureSnapshot", true, &calls::CaptureSnapshot},
    {to_underlying(MetaCall::kCloneEntries), "CloneEntries", true, &calls::CloneEntries},
    {to_underlying(MetaCall::kRunTransaction), "RunTransaction", true, &calls::RunTransaction},
    {to_underlying(MetaCall::kConcludeTransaction), "ConcludeTransaction", true, &calls::ConcludeTransaction},
});

// The handler of an operation that has a descriptor.
template <typename Op, typename Rpc = proto::OpRpc<Op>>
Status ServeOp(std::conditional_t<meta::kIsMutation<Op>, meta::Txn, const meta::Reader>& state,
               const typename Rpc::Request& in, typename Rpc::Response* out) {
  RETURN_IF_ERROR(Rpc::Validate(in));
  ASSIGN_OR_RETURN(auto reply, Rpc::DecodeRequest(in).Evaluate(state));
  Rpc::EncodeReply(state.fs().fs, std::move(reply), out);
  return {};
}

void ListTrash(const MetaTarget& at, std::string_view bytes, ReplyCallback reply) {
  MetaTarget target = at;
  const auto request = Decode<proto::ListTrashRequest>(target, bytes, reply);
  if (!request) return;
  auto list = [at, bytes = std::string(bytes), reply = std::move(reply)](const Status& recalled) {
    recalled.ok() ? Run<&ServeOp<meta::ListTrashOp>>(at, bytes, reply) : reply(FailureOf(at, recalled));
  };
  DelegationTable& delegations = target.copyset->delegations().table();
  const DelegationConflict holders{.sessions = delegations.HoldersIn(target.fs)};
  if (!request->recall() || holders.empty()) return list({});
  delegations.Recall(holders, 0, std::move(list));
}

constexpr uint16_t kFirstMethodNumber = to_underlying(MetaCall::kGetDentry);

// Returns the table, sorted by number. A hand-written row overrides a generated one.
std::vector<MetaMethod> BuildMethodTable() {
  std::vector<MetaMethod> table;
  const auto add = [&table](const MetaMethod& method) {
    const size_t index = method.number - kFirstMethodNumber;
    table.resize(std::max(table.size(), index + 1));
    table[index] = method;
  };
  meta::ForEachOpType([&add]<typename Op>() {
    if constexpr (proto::HasRpc<Op>) {
      using Rpc = proto::OpRpc<Op>;
      add({to_underlying(Rpc::kCall), Rpc::kName, meta::kIsMutation<Op>, &Run<&ServeOp<Op>>});
    }
  });
  for (const MetaMethod& method : kHandWrittenMethods) add(method);
  add({to_underlying(MetaCall::kListTrash), "ListTrash", false, &ListTrash});
  std::erase_if(table, [](const MetaMethod& method) { return method.run == nullptr; });  // Reserved numbers.
  return table;
}

}  // namespace

std::span<const MetaMethod> MetaMethods() {
  static const std::vector<MetaMethod> table = BuildMethodTable();
  return table;
}

const MetaMethod* FindMetaMethod(uint16_t number) {
  const auto methods = MetaMethods();
  const auto it = std::ranges::lower_bound(methods, number, {}, &MetaMethod::number);
  return it != methods.end() && it->number == number ? &*it : nullptr;
}

const MetaMethod* FindMetaMethod(std::string_view name) {
  const auto methods = MetaMethods();
  const auto it = std::ranges::find(methods, name, &MetaMethod::name);
  return it == methods.end() ? nullptr : &*it;
}

std::string FailureOf(const MetaTarget& target, const Status& status) {
  if (status.code() == Code::kLocked) return EncodeLocked(status, target.copyset->locked_by());
  if (status.code() != Code::kNotLeader) return EncodeFailure(status, 0, "");
  target.group->Wake();
  const raft::ReplicaId leader = target.group->status().leader;
  return EncodeFailure(status, leader.value, leader ? target.address_of(leader) : std::string());
}

uint64_t PrincipalOf(const proto::RequestHeader& header) {
  return header.token().empty() ? 0 : GetBe(net::TokenHash(header.token()).data(), 8);
}

Status CheckSessionOwner(const MetaTarget& target, const proto::RequestHeader& header) {
  if (target.peer || !target.copyset->session_table().BelongsToOther(header.session_id(), target.principal))
    return {};
  return {Code::kNotPermitted,
          fmt::format("session {} was opened with another token; open a session with this token",
                      header.session_id())};
}

Status TouchSession(const MetaTarget& target, const proto::RequestHeader& header) {
  if (target.copyset->sessions().KeepAlive(header.session_id(), header.acknowledged())) return {};
  return {Code::kFenced,
          fmt::format("session {} does not exist or has expired; open a new session", header.session_id())};
}

Status TooManyItems(std::string_view items, size_t limit) {
  return {Code::kTooBig, fmt::format("too many {} in one request; the limit is {}", items, limit)};
}

Status CheckHeader(const MetaTarget& target, const proto::RequestHeader& header) {
  const FsId fs(header.fs_id());
  if (const PartitionId partition(header.partition_id()); PartitionOf(MakeInodeId(partition, 0)) != partition)
    return {Code::kInvalid, "the partition id is out of range"};
  if (target.authorized_fs && *target.authorized_fs != fs)
    return {Code::kInvalid, "malformed request: it has more than one header"};
  // A follower's state may lag, so only the leader checks this. A follower redirects the client later.
  if (fs != target.fs && target.group->status().leads && !target.copyset->file_systems().Contains(fs)) {
    return {Code::kNotFound, fmt::format("copyset {} holds no partition of file system {}",
                                         header.copyset_id(), header.fs_id())};
  }
  return {};
}

}  // namespace curvefs::metaserver
