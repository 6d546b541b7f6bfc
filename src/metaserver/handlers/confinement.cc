#include "metaserver/handlers/confinement.h"

#include <functional>
#include <map>

#include "meta/subtree.h"
#include "proto/metaserver.pb.h"

namespace curvefs::metaserver {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::Message;
using namespace proto;  // NOLINT: the table names most of its messages

// A mount says a moment later what it has opened, and may have deleted it by then.
constexpr Duration kSaidWithin = std::chrono::seconds(10);
constexpr Timestamp kAlways{INT64_MIN};

struct Scope {
  const meta::Subtree& tree;
  const MetaTarget& target;
  uint64_t session;
  Timestamp now;

  // What the session has opened stays its own wherever its names go. A new leader does not know that yet.
  Status Has(uint64_t inode) const {
    const Timestamp lately = target.copyset->settling() ? kAlways : Timestamp{now.ns - kSaidWithin.count()};
    const Status s = tree.CheckInode(InodeId(inode), lately);
    return s.code() == Code::kAccessDenied && target.copyset->HasOpen(session, {target.fs, InodeId(inode)})
               ? Status()
               : s;
  }
  Status HasDirectory(uint64_t dir) const { return tree.CheckDirectory(InodeId(dir)); }

  // One that is not there may be somebody else's tomorrow: what outlasts the request must not name it.
  enum class Missing { kHide, kPass };
  Result<uint64_t> Hide(uint64_t inode, Missing missing) const {
    const Status s = Has(inode);
    if (s.ok() || (s.code() == Code::kNotFound && missing == Missing::kPass)) return inode;
    if (s.code() == Code::kAccessDenied || s.code() == Code::kNotFound) return 0;
    return Fail(s);
  }
  Status HideEach(google::protobuf::RepeatedField<uint64_t>* inodes) const {
    for (uint64_t& inode : *inodes) {
      ASSIGN_OR_RETURN(inode, Hide(inode, Missing::kHide));
    }
    return {};
  }
  template <typename Item>
  Status HideEach(google::protobuf::RepeatedPtrField<Item>* items, Missing missing = Missing::kHide) const {
    for (Item& item : *items) {
      ASSIGN_OR_RETURN(const uint64_t inode, Hide(item.inode_id(), missing));
      item.set_inode_id(inode);
    }
    return {};
  }
};

using Rules = std::map<const Descriptor*, std::function<Status(const Scope&, Message&)>>;

template <typename... Request, typename Rule>
void Allow(Rules& rules, Rule rule) {
  (rules.emplace(Request::descriptor(),
                 [rule](const Scope& s, Message& m) -> Status { return rule(s, static_cast<Request&>(m)); }),
   ...);
}

Status NeedsAll() {
  return {Code::kAccessDenied, "the token is for a directory, and this needs one for the whole file system"};
}

void AllowNames(Rules& rules) {
  Allow<LookupRequest, GetDentryRequest>(rules, [](const Scope& s, auto& in) {
    return s.tree.CheckLookup(InodeId(in.parent_inode_id()), in.name(), s.now);
  });
  Allow<ReadDirRequest, ListDentryRequest>(
      rules, [](const Scope& s, auto& in) { return s.HasDirectory(in.dir_inode_id()); });
  Allow<CreateRequest>(rules, [](const Scope& s, auto& in) {
    if (in.umask() != 0 || in.gid() != 0 || in.open_order() != 0) return s.HasDirectory(in.parent_inode_id());
    return s.tree.CheckCreate(InodeId(in.parent_inode_id()), in.name(), in.mode(), in.uid(), s.now);
  });
  // That trash_inode_id is in the trash the operations see themselves.
  Allow<UnlinkRequest, RemoveDirectoryRequest, DeleteDentryRequest, CreateInodeRequest>(
      rules, [](const Scope& s, auto& in) { return s.HasDirectory(in.parent_inode_id()); });
  const auto link = [](const Scope& s, const auto& in) -> Status {
    RETURN_IF_ERROR(s.tree.CheckInode(InodeId(in.inode_id()), std::nullopt));
    return s.HasDirectory(in.parent_inode_id());
  };
  Allow<LinkRequest>(rules, link);
  Allow<CreateDentryRequest, UpdateDentryRequest>(
      rules, [link](const Scope& s, auto& in) { return link(s, in.dentry()); });
  Allow<RenameRequest>(rules, [](const Scope& s, auto& in) -> Status {
    RETURN_IF_ERROR(s.HasDirectory(in.parent_inode_id()));
    return s.HasDirectory(in.new_parent_inode_id());
  });
}

void AllowInodes(Rules& rules) {
  Allow<GetInodeRequest>(rules, [](const Scope& s, auto& in) {
    return s.tree.IsOnTheWay(InodeId(in.inode_id())) ? Status() : s.Has(in.inode_id());
  });
  Allow<UpdateInodeRequest, DeleteInodeRequest, SetXattrRequest, RemoveXattrRequest, GetXattrRequest,
        ListXattrRequest, ListChunksRequest, ZeroRangeRequest, AllocateRequest, GetLockRequest,
        GetDirUsageRequest>(rules, [](const Scope& s, auto& in) { return s.Has(in.inode_id()); });
  Allow<CloneRangeRequest>(rules, [](const Scope& s, auto& in) -> Status {
    RETURN_IF_ERROR(s.Has(in.from_inode_id()));
    return s.Has(in.to_inode_id());
  });
  Allow<AppendChunksRequest, ReplaceChunksRequest>(
      rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_file(), Scope::Missing::kPass); });
  Allow<SetLockRequest>(rules, [](const Scope& s, auto& in) {
    return in.lock().type() == UNLOCK ? Status() : s.Has(in.inode_id());
  });
  Allow<SetQuotaRequest>(rules, [](const Scope& s, auto& in) {
    return InodeId(in.inode_id()) == s.tree.top() ? NeedsAll() : s.HasDirectory(in.inode_id());
  });
  Allow<GetInodesRequest, OpenInodeRequest>(
      rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_inode_id()); });
  Allow<DropLeasesRequest>(rules,
                           [](const Scope& s, auto& in) { return s.HideEach(in.mutable_open_inode_id()); });
  Allow<TouchInodesRequest>(rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_touched()); });
  Allow<SayLocksRequest>(rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_held()); });
}

const Rules& AllRules() {
  static const Rules all = [] {
    Rules rules;
    AllowNames(rules);
    AllowInodes(rules);
    // These show and change no file; ListQuotas leaves out what is outside.
    Allow<OpenSessionRequest, RenewSessionRequest, CloseSessionRequest, CloseInodeRequest, NewChunksRequest,
          GetUsageRequest, ListFreedRequest, DropFreedRequest, ListQuotasRequest,
          AdvanceStoreGenerationRequest>(rules, [](const Scope&, auto&) { return Status(); });
    return rules;
  }();
  return all;
}

}  // namespace

Status CheckConfinedCall(const Message& request) {
  return AllRules().contains(request.GetDescriptor()) ? Status() : NeedsAll();
}

Result<InodeId> Confine(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        Message* request) {
  if (!target.subdir) return InodeId();
  RETURN_IF_ERROR(CheckConfinedCall(*request));
  ASSIGN_OR_RETURN(const meta::Subtree tree, meta::Subtree::At(reader, *target.subdir));
  RETURN_IF_ERROR(
      AllRules().at(request->GetDescriptor())({tree, target, session, target.copyset->now()}, *request));
  return tree.top();
}

}  // namespace curvefs::metaserver
