#include "metaserver/handlers/usage.h"

#include "metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

void ToWire(const Usage& usage, proto::DirUsage* out) {
  out->set_files(usage.files);
  out->set_subdirs(usage.subdirs);
  out->set_bytes(usage.bytes);
}

void ToWire(const QuotaUsage& limit, proto::DirLimit* out) {
  out->set_inode_id(limit.dir.value);
  out->set_bytes(limit.quota.bytes);
  out->set_inodes(limit.quota.inodes);
  ToWire(limit.used, out->mutable_used());
}

// The figures are of what is proposed, so an answer waits until that is committed: as that of a change which
// has nothing to do.
template <typename Request, typename Response>
void OfFigures(Status (*f)(const MetaTarget&, const meta::Reader&, const Request&, Response*),
               MetaTarget target, std::string_view bytes, Answer answer) {
  auto request = Decode<Request>(target, bytes, answer);
  if (!request) return;
  target.copyset->Change(
      target.fs,
      [f, target, request](meta::Txn& txn) -> Result<std::string> {
        Response response;
        RETURN_IF_ERROR(CheckReach(target, txn, request.get()));
        RETURN_IF_ERROR(f(target, txn, *request, &response));
        return response.SerializeAsString();
      },
      Deliver(target, request, std::move(answer)));
}

Status Below(const MetaTarget& target, const meta::Reader& reader, const proto::GetDirUsageRequest& in,
             proto::GetDirUsageResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, reader.GetInode(InodeId(in.inode_id())));
  ASSIGN_OR_RETURN(const UsageTree* usage, target.copyset->CountedUsage(reader.fs().fs));
  if (inode.is_dir()) ToWire(usage->Below(inode.id), out->mutable_usage());
  for (const QuotaUsage& limit : usage->QuotasAbove(inode.is_dir() ? inode.id : inode.parent))
    ToWire(limit, out->add_limit());
  return {};
}

Status Limits(const MetaTarget& target, const meta::Reader& reader, const proto::ListQuotasRequest& in,
              proto::ListQuotasResponse* out) {
  ASSIGN_OR_RETURN(const UsageTree* usage, target.copyset->CountedUsage(reader.fs().fs));
  ASSIGN_OR_RETURN(const meta::Subtree tree,
                   meta::Subtree::At(reader, target.subdir ? std::string_view(*target.subdir) : "/"));
  for (const QuotaUsage& limit : usage->AllQuotas()) {
    if (limit.dir.value <= in.after_inode_id()) continue;
    if (target.subdir && !tree.CheckDirectory(limit.dir).ok()) continue;
    ToWire(limit, out->add_limit());
    if (static_cast<size_t>(out->limit_size()) == kMaxListed) break;
  }
  return {};
}

Status Checked(const MetaTarget& target, const meta::Reader& reader, const proto::CheckUsageRequest& in,
               proto::CheckUsageResponse* out) {
  if (in.repair() && target.read_only)
    return {Code::kNotPermitted,
            "cannot repair usage counters with a read-only token; use a read-write token"};
  ASSIGN_OR_RETURN(const auto wrong, target.copyset->CheckUsage(reader.fs().fs, in.repair()));
  for (const InodeId dir : wrong) out->add_wrong_inode_id(dir.value);
  return {};
}

}  // namespace

void GetDirUsage(const MetaTarget& target, std::string_view bytes, Answer answer) {
  OfFigures(&Below, target, bytes, std::move(answer));
}

void ListQuotas(const MetaTarget& target, std::string_view bytes, Answer answer) {
  OfFigures(&Limits, target, bytes, std::move(answer));
}

void CheckUsage(const MetaTarget& target, std::string_view bytes, Answer answer) {
  OfFigures(&Checked, target, bytes, std::move(answer));
}

void SetQuota(const MetaTarget& at, std::string_view bytes, Answer answer) {
  MetaTarget target = at;
  auto request = Decode<proto::SetQuotaRequest>(target, bytes, answer);
  if (!request) return;
  const InodeId dir(request->inode_id());
  if (dir == kRootInode)
    return answer(
        FailureOf(target, {Code::kInvalid, "the limits of a whole file system are set by SetLimits"}));
  auto set = [target, request, dir,
              deliver = Deliver(target, request, std::move(answer))](const Status& may) {
    if (!may.ok()) return deliver(Fail(may));
    target.copyset->SetQuota(target.fs, dir, {request->bytes(), request->inodes()},
                             [deliver](const Status& s) {
                               if (!s.ok()) return deliver(Fail(s));
                               deliver(proto::SetQuotaResponse().SerializeAsString());
                             });
  };
  if (!target.subdir) return set({});
  target.copyset->Change(
      target.fs, [target, request](meta::Txn& txn) { return CheckReach(target, txn, request.get()); }, set);
}

}  // namespace curvefs::metaserver::calls
