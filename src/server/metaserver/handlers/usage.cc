// Handlers for directory usage and quotas. metaserver.proto documents each method.

#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

Result<const UsageTree*> CompleteUsage(const MetaTarget& target, FsId fs) {
  ASSIGN_OR_RETURN(const UsageTree* usage, target.copyset->file_systems().GetUsage(fs));
  RETURN_IF_ERROR(target.copyset->exchange().CheckUsageComplete(fs));
  return usage;
}

// The usage counters include mutations that are proposed but not committed. Running the query as an empty
// mutation delays the reply until those are committed.
template <typename Request, typename Response>
MetaMethod UsageQueryMethod(MetaCall call,
                            Status (*f)(const MetaTarget&, const meta::Reader&, const Request&, Response*)) {
  auto handle = [f](const MetaTarget& target, std::shared_ptr<Request> request, ReplyCallback reply) {
    const SessionManager::Evaluate query = [f, target, request](meta::Txn& txn) -> Result<std::string> {
      Response response;
      RETURN_IF_ERROR(CheckInSubtree(target, txn, request.get()));
      RETURN_IF_ERROR(f(target, txn, *request, &response));
      return response.SerializeAsString();
    };
    target.copyset->Mutate(target.fs, query, ReplySender(target, std::move(reply)));
  };
  return MakeMethod<Request>(call, /*mutates=*/false, handle);
}

Status GetDirUsage(const MetaTarget& target, const meta::Reader& reader, const proto::GetDirUsageRequest& in,
                   proto::GetDirUsageResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, reader.GetInode(InodeId(in.inode_id())));
  ASSIGN_OR_RETURN(const UsageTree* usage, CompleteUsage(target, reader.fs().fs));
  if (inode.is_dir()) UsageToWire(usage->Below(inode.id), out->mutable_usage());
  for (const QuotaUsage& limit : usage->QuotasAbove(inode.is_dir() ? inode.id : inode.parent)) {
    if (!limit.proxy) QuotaToWire(limit, out->add_limit());
  }
  // An inherited hard link in a fork changes its quotas with the first write that extends it.
  const bool quotas_known = (inode.nlink == 0 || inode.anchor != kRootInode) &&
                            target.copyset->exchange().MayDelegate(reader.fs().fs, inode);
  out->set_headroom_bytes(quotas_known ? usage->HeadroomBytes(usage->ChargeOf(inode)) : 0);
  return {};
}

Status ListQuotas(const MetaTarget& target, const meta::Reader& reader, const proto::ListQuotasRequest& in,
                  proto::ListQuotasResponse* out) {
  ASSIGN_OR_RETURN(const UsageTree* usage, CompleteUsage(target, reader.fs().fs));
  ASSIGN_OR_RETURN(const meta::Subtree tree,
                   meta::Subtree::At(reader, target.subdir ? std::string_view(*target.subdir) : "/",
                                     target.copyset->exchange().remote_tree(reader.fs().fs)));
  for (const QuotaUsage& limit : in.owners() ? usage->AllOwners() : usage->AllQuotas()) {
    if (limit.dir.value <= in.after_inode_id()) continue;
    const Status inside = target.subdir ? tree.CheckDirectory(limit.dir) : Status();
    if (inside.code() == Code::kUnavailable) return inside;
    if (!inside.ok()) continue;
    QuotaToWire(limit, out->add_limit());
    if (static_cast<size_t>(out->limit_size()) == kMaxListed) break;
  }
  return {};
}

Status CheckUsage(const MetaTarget& target, const meta::Reader& reader, const proto::CheckUsageRequest& in,
                  proto::CheckUsageResponse* out) {
  if (in.repair() && target.read_only)
    return {Code::kNotPermitted,
            "cannot repair usage counters with a read-only token; use a read-write token"};
  ASSIGN_OR_RETURN(const auto wrong, target.copyset->file_systems().CheckUsage(reader.fs().fs, in.repair()));
  for (const InodeId dir : wrong) out->add_wrong_inode_id(dir.value);
  return {};
}

void SetQuota(const MetaTarget& target, std::shared_ptr<proto::SetQuotaRequest> request,
              ReplyCallback reply) {
  const InodeId dir(request->inode_id());
  if (dir == kRootInode || dir == target.copyset->file_systems().ContextOf(target.fs).root)
    return reply(
        FailureOf(target, {Code::kInvalid, "cannot set a quota on the root directory; use SetLimits"}));
  auto set = [target, request, dir, deliver = ReplySender(target, std::move(reply))](const Status& allowed) {
    if (!allowed.ok()) return deliver(Fail(allowed));
    target.copyset->SetQuota(target.fs, dir, {request->bytes(), request->inodes()},
                             [deliver](const Status& s) {
                               if (!s.ok()) return deliver(Fail(s));
                               deliver(proto::SetQuotaResponse().SerializeAsString());
                             });
  };
  if (!target.subdir) return set({});
  target.copyset->Mutate(
      target.fs, [target, request](meta::Txn& txn) { return CheckInSubtree(target, txn, request.get()); },
      set);
}

}  // namespace

std::vector<MetaMethod> UsageMethods() {
  return {
      UsageQueryMethod(MetaCall::kGetDirUsage, &GetDirUsage),
      UsageQueryMethod(MetaCall::kListQuotas, &ListQuotas),
      UsageQueryMethod(MetaCall::kCheckUsage, &CheckUsage),
      CustomMethod(MetaCall::kSetQuota, &SetQuota, /*mutates=*/true),
  };
}

}  // namespace curvefs::metaserver::calls
