#include "server/metaserver/handlers/handlers.h"

#include <algorithm>
#include <map>
#include <type_traits>
#include <utility>
#include <vector>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/net/token.h"
#include "meta/proto/client_id.h"
#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver {
namespace {

constexpr RequestMode kTrashRequest{.on_delegation = OnDelegation::kIgnore};

// The handler of an operation that has a descriptor.
template <typename Op, typename Rpc = proto::OpRpc<Op>>
Status ServeOp(const MetaTarget&,
               std::conditional_t<meta::kIsMutation<Op>, meta::Txn, const meta::Reader>& state,
               const typename Rpc::Request& in, typename Rpc::Response* out) {
  RETURN_IF_ERROR(Rpc::Validate(in));
  ASSIGN_OR_RETURN(auto reply, Rpc::DecodeRequest(in).Evaluate(state));
  Rpc::EncodeReply(state.fs().fs, std::move(reply), out);
  return {};
}

void ListTrash(const MetaTarget& target, std::shared_ptr<proto::ListTrashRequest> request,
               ReplyCallback reply) {
  auto list = [target, request, reply = std::move(reply)](const Status& recalled) {
    if (!recalled.ok()) return reply(FailureOf(target, recalled));
    RunRead(&ServeOp<meta::ListTrashOp>, target, request, reply, kTrashRequest);
  };
  DelegationTable& delegations = target.copyset->delegations().table();
  const DelegationConflict holders{.sessions = delegations.HoldersIn(target.fs)};
  if (!request->recall() || holders.empty()) return list({});
  delegations.Recall(holders, 0, std::move(list));
}

// A tenant does not learn the hosts and paths of other mounts.
std::string EncodeRecallFailure(const MetaTarget& target, Code code, uint64_t holder) {
  const std::string owner = target.copyset->session_table().OwnerOf(holder);
  proto::CloseSessionResponse response;
  proto::ResponseHeader& header = *response.mutable_header();
  header.set_status(ToWire(code));
  header.set_message(
      fmt::format("{} has not returned its delegations",
                  target.subdir ? "client " + proto::ClientIdOf(owner) : proto::DescribeClient(owner)));
  header.set_awaits_recall(true);
  return response.SerializeAsString();
}

// Returns the table, sorted by number. A hand-written row overrides a generated one.
std::vector<MetaMethod> BuildMethodTable() {
  std::map<uint16_t, MetaMethod> rows;
  const auto add = [&rows](const MetaMethod& method) { rows[method.number] = method; };
  meta::ForEachOpType([&add]<typename Op>() {
    if constexpr (proto::HasRpc<Op>) add(Method(proto::OpRpc<Op>::kCall, &ServeOp<Op>));
  });
  for (const auto& methods :
       {calls::NameMethods(), calls::InodeMethods(), calls::DelegationMethods(), calls::FreedMethods(),
        calls::LockMethods(), calls::SessionMethods(), calls::SnapshotMethods(), calls::TransactionMethods(),
        calls::UsageMethods(), calls::SpaceMethods(), calls::RepairMethods()})
    std::ranges::for_each(methods, add);
  add(CustomMethod(MetaCall::kListTrash, &ListTrash, /*mutates=*/false));
  add(Method(MetaCall::kPeekInode, &ServeOp<meta::PeekInodeOp>, kTrashRequest));
  std::vector<MetaMethod> table;
  for (const auto& [number, method] : rows) table.push_back(method);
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
  const uint64_t holder = RecallWait::Current() ? RecallWait::Current()->holder : 0;
  if (holder != 0 && (status.code() == Code::kUnavailable || status.code() == Code::kBusy))
    return EncodeRecallFailure(target, status.code(), holder);
  if (status.code() != Code::kNotLeader) return EncodeFailure(status);
  target.group->Wake();
  const raft::ReplicaId leader = target.group->status().leader;
  return EncodeFailure(status, leader.value, leader ? target.address_of(leader) : std::string());
}

SessionManager::Done ReplySender(const MetaTarget& target, ReplyCallback reply) {
  return [target, reply = std::move(reply)](Result<std::string> encoded) {
    reply(encoded ? WithQuotaHint(target, *std::move(encoded)) : FailureOf(target, encoded.error()));
  };
}

ReplyCallback ReplyAfterNotices(const MetaTarget& target, uint64_t session, ReplyCallback reply, bool skip) {
  return [&watches = target.copyset->read_leases().watches(), session, skip,
          reply = std::move(reply)](std::string encoded) {
    if (!watches.HasNotices(session)) return reply(std::move(encoded));
    if (skip) {
      proto::AppendChunksResponse pending;
      pending.set_has_notices(true);
      return reply(encoded + pending.SerializeAsString());
    }
    watches.AfterNotices(session, [reply, encoded = std::move(encoded)] { reply(encoded); });
  };
}

Status CheckSessionOwner(const MetaTarget& target, const proto::RequestHeader& header) {
  if (target.peer || !target.copyset->session_table().BelongsToOther(header.session_id(), target.principal))
    return {};
  return {Code::kNotPermitted,
          fmt::format("session {} was opened with another token; open a session with this token",
                      header.session_id())};
}

uint64_t PrincipalOf(const std::string& token) {
  return token.empty() ? 0 : GetBe(net::TokenHash(token).data(), 8);
}

Status TouchSession(const MetaTarget& target, const proto::RequestHeader& header) {
  if (target.copyset->sessions().KeepAlive(header.session_id(), header.acknowledged())) return {};
  return SessionEndedError(header.session_id());
}

Status TooManyItems(std::string_view items, size_t limit) {
  return {Code::kTooBig, fmt::format("too many {} in one request; the limit is {}", items, limit)};
}

Status AdmitRequest(const google::protobuf::Message& request, const proto::RequestHeader& header,
                    MetaTarget* target) {
  const FsId fs(header.fs_id());
  if (const PartitionId partition(header.partition_id()); PartitionOf(MakeInodeId(partition, 0)) != partition)
    return {Code::kInvalid, "the partition id is out of range"};
  if (target->authorized_fs && *target->authorized_fs != fs)
    return {Code::kInvalid, "malformed request: it has more than one header"};
  // A follower's state may lag, so only the leader checks this. A follower redirects the client later.
  if (fs != target->fs && target->group->status().leads && !target->copyset->file_systems().Contains(fs)) {
    return {Code::kNotFound, fmt::format("copyset {} holds no partition of file system {}",
                                         header.copyset_id(), header.fs_id())};
  }
  target->fs = fs;
  target->principal = PrincipalOf(header.token());
  RETURN_IF_ERROR(CheckSessionOwner(*target, header));
  return CheckMayCall(*target, request);
}

}  // namespace curvefs::metaserver
