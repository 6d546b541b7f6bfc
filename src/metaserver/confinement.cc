#include "metaserver/confinement.h"

#include <functional>
#include <map>

#include "meta/subtree.h"
#include "proto/metaserver.pb.h"

namespace curvefs::metaserver {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::Message;
using namespace proto;  // NOLINT: the table names most of its messages

struct Scope {
  const meta::Subtree& tree;
  Timestamp now;

  Status Has(uint64_t inode) const { return tree.CheckInode(InodeId(inode)); }
  Status HasDirectory(uint64_t dir) const { return tree.CheckDirectory(InodeId(dir)); }
  // The same, or 0 if it is outside.
  Result<uint64_t> Hide(uint64_t inode) const {
    const Status s = Has(inode);
    if (s.ok()) return inode;
    if (s.code() == Code::kAccessDenied || s.code() == Code::kNotFound) return 0;
    return Fail(s);
  }
  template <typename Items>
  Status HideEach(Items* items) const {
    for (auto& item : *items) {
      CURVEFS_TRY(const uint64_t inode, Hide(item.inode_id()));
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
    return s.tree.CheckCreate(InodeId(in.parent_inode_id()), in.name(), in.mode() & ~(in.umask() & 0777),
                              in.uid(), s.now);
  });
  // That trash_inode_id is in the trash the operations see themselves.
  Allow<UnlinkRequest, RemoveDirectoryRequest, DeleteDentryRequest, CreateInodeRequest>(
      rules, [](const Scope& s, auto& in) { return s.HasDirectory(in.parent_inode_id()); });
  const auto link = [](const Scope& s, const auto& in) -> Status {
    CURVEFS_CHECK_OK(s.Has(in.inode_id()));
    return s.HasDirectory(in.parent_inode_id());
  };
  Allow<LinkRequest>(rules, link);
  Allow<CreateDentryRequest, UpdateDentryRequest>(
      rules, [link](const Scope& s, auto& in) { return link(s, in.dentry()); });
  Allow<RenameRequest>(rules, [](const Scope& s, auto& in) -> Status {
    CURVEFS_CHECK_OK(s.HasDirectory(in.parent_inode_id()));
    return s.HasDirectory(in.new_parent_inode_id());
  });
}

void AllowInodes(Rules& rules) {
  Allow<GetInodeRequest>(
      rules, [](const Scope& s, auto& in) { return s.tree.CheckGetInode(InodeId(in.inode_id())); });
  Allow<UpdateInodeRequest, DeleteInodeRequest, SetXattrRequest, RemoveXattrRequest, GetXattrRequest,
        ListXattrRequest, ListChunksRequest, ZeroRangeRequest, AllocateRequest, GetLockRequest,
        GetDirUsageRequest>(rules, [](const Scope& s, auto& in) { return s.Has(in.inode_id()); });
  Allow<CloneRangeRequest>(rules, [](const Scope& s, auto& in) -> Status {
    CURVEFS_CHECK_OK(s.Has(in.from_inode_id()));
    return s.Has(in.to_inode_id());
  });
  // Not hidden: a writer would take the file for deleted, and drop what it has without a word.
  Allow<AppendChunksRequest, ReplaceChunksRequest>(rules, [](const Scope& s, auto& in) -> Status {
    for (const auto& file : in.file()) {
      if (Status has = s.Has(file.inode_id()); !has.ok() && has.code() != Code::kNotFound) return has;
    }
    return {};
  });
  Allow<SetLockRequest>(rules, [](const Scope& s, auto& in) {
    return in.lock().type() == UNLOCK ? Status() : s.Has(in.inode_id());
  });
  Allow<SetQuotaRequest>(rules, [](const Scope& s, auto& in) {
    return InodeId(in.inode_id()) == s.tree.top() ? NeedsAll() : s.HasDirectory(in.inode_id());
  });
  Allow<GetInodesRequest, OpenInodeRequest>(rules, [](const Scope& s, auto& in) -> Status {
    for (uint64_t& inode : *in.mutable_inode_id()) {
      CURVEFS_TRY(inode, s.Hide(inode));
    }
    return {};
  });
  Allow<TouchInodesRequest>(rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_touched()); });
  Allow<SayLocksRequest>(rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_held()); });
}

const Rules& AllRules() {
  static const Rules all = [] {
    Rules rules;
    AllowNames(rules);
    AllowInodes(rules);
    // These show and change no file; ListQuotas leaves out what is outside.
    Allow<OpenSessionRequest, RenewSessionRequest, CloseSessionRequest, CloseInodeRequest, DropLeasesRequest,
          NewChunksRequest, GetUsageRequest, ListFreedRequest, DropFreedRequest, ListQuotasRequest>(
        rules, [](const Scope&, auto&) { return Status(); });
    return rules;
  }();
  return all;
}

}  // namespace

Status CheckConfinedCall(const Message& request) {
  return AllRules().contains(request.GetDescriptor()) ? Status() : NeedsAll();
}

Result<InodeId> Confine(const meta::Reader& reader, std::string_view subdir, Timestamp now,
                        Message* request) {
  CURVEFS_CHECK_OK(CheckConfinedCall(*request));
  CURVEFS_TRY(const meta::Subtree tree, meta::Subtree::At(reader, subdir));
  CURVEFS_CHECK_OK(AllRules().at(request->GetDescriptor())({tree, now}, *request));
  return tree.top();
}

}  // namespace curvefs::metaserver
