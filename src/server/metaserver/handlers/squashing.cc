#include "server/metaserver/handlers/squashing.h"

#include "meta/model/squash.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::metaserver {
namespace {

template <typename... Request>
bool IsAnyOf(const google::protobuf::Message& request) {
  return ((request.GetDescriptor() == Request::descriptor()) || ...);
}

// The rules for the requests that set owners, modes, flags or extended attributes. They return kNotPermitted.
class SquashRules {
 public:
  SquashRules(const meta::Squash& squash, const meta::Reader& reader) : squash_(squash), reader_(reader) {}

  // Applies the rule for the type of `request`, if that is one of `Request`.
  template <typename... Request>
  Status CheckAnyOf(google::protobuf::Message& request) const {
    Status s;
    (void)((IsAnyOf<Request>(request) && (s = Check(static_cast<Request&>(request)), true)) || ...);
    return s;
  }

 private:
  // If the inode is missing or in another copyset, the operation itself fails in the same way.
  template <typename Rule>
  Status CheckInode(uint64_t id, Rule rule) const {
    const auto inode = reader_.GetInode(InodeId(id));
    if (inode) return rule(*inode);
    const Code code = inode.error().code();
    return code == Code::kNotFound || code == Code::kWrongPartition ? Status() : inode.error();
  }

  template <typename Request>
  Status CheckNewInode(const Request& in) const {
    RETURN_IF_ERROR(meta::CheckSquashedCreate(squash_, in.mode(), in.uid(), in.gid(), in.rdev()));
    if ((in.mode() & S_ISGID) == 0) return {};
    return CheckInode(in.parent_inode_id(), [&](const meta::Inode& parent) -> Status {
      return meta::InheritsSquashedSetgid(squash_, parent, in.mode()) ? Code::kNotPermitted : Code::kOk;
    });
  }

  Status Check(const proto::CreateRequest& in) const { return CheckNewInode(in); }
  Status Check(const proto::CreateInodeRequest& in) const {
    return in.reserve() ? Status() : CheckNewInode(in);
  }

  // A reserved inode belongs to root, so it must not get a name as it is.
  Status CheckLinkSource(uint64_t id) const {
    return CheckInode(id, [&](const meta::Inode& inode) -> Status {
      return inode.nlink > 0 || squash_.AllowsUid(inode.uid) ? Code::kOk : Code::kNotPermitted;
    });
  }
  Status Check(const proto::LinkRequest& in) const { return CheckLinkSource(in.inode_id()); }
  Status Check(const proto::CreateDentryRequest& in) const { return CheckLinkSource(in.dentry().inode_id()); }
  Status Check(const proto::UpdateDentryRequest& in) const { return CheckLinkSource(in.dentry().inode_id()); }

  Status Check(const proto::RenameRequest& in) const {
    const meta::RenameOp op = proto::OpRpc<meta::RenameOp>::DecodeRequest(in);
    if (op.kind != meta::RenameKind::kWhiteout && op.kind != meta::RenameKind::kWhiteoutNoReplace) return {};
    return meta::CheckSquashedCreate(squash_, S_IFCHR, op.uid, op.gid, /*rdev=*/0);
  }

  Status Check(const proto::UpdateInodeRequest& in) const {
    return CheckInode(in.inode_id(), [&](const meta::Inode& inode) {
      return meta::CheckSquashedSetAttr(squash_, inode, FromWire(in));
    });
  }

  Status Check(proto::AppendChunksRequest& in) const {
    for (auto& file : *in.mutable_file()) {
      const Status s = file.has_attributes() ? Check(file.attributes()) : Status();
      if (s.code() != Code::kNotPermitted) RETURN_IF_ERROR(s);
      if (!s.ok()) file.clear_attributes();
    }
    return {};
  }

  Status CheckXattr(uint64_t id, std::string_view name, bool remove) const {
    return CheckInode(
        id, [&](const meta::Inode& inode) { return meta::CheckSquashedXattr(squash_, inode, name, remove); });
  }
  Status Check(const proto::SetXattrRequest& in) const { return CheckXattr(in.inode_id(), in.name(), false); }
  Status Check(const proto::RemoveXattrRequest& in) const {
    return CheckXattr(in.inode_id(), in.name(), true);
  }

  Status Check(const proto::CheckUsageRequest& in) const {
    return in.repair() ? Code::kNotPermitted : Code::kOk;
  }

  const meta::Squash& squash_;
  const meta::Reader& reader_;
};

}  // namespace

Status CheckSquashedRequest(const MetaTarget& target, const meta::Reader& reader,
                            google::protobuf::Message* request) {
  using namespace proto;  // NOLINT
  const Status s =
      SquashRules(target.squash, reader)
          .CheckAnyOf<CreateRequest, CreateInodeRequest, LinkRequest, CreateDentryRequest,
                      UpdateDentryRequest, RenameRequest, UpdateInodeRequest, AppendChunksRequest,
                      SetXattrRequest, RemoveXattrRequest, CheckUsageRequest>(*request);
  if (s.code() != Code::kNotPermitted) return s;
  return {Code::kAccessDenied,
          "the token squashes root, and the request needs the rights of a squashed user"};
}

}  // namespace curvefs::metaserver
