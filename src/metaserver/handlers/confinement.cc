#include "metaserver/handlers/confinement.h"

#include <functional>
#include <map>

#include "meta/delegation.h"
#include "meta/owner_subject.h"
#include "meta/subtree.h"
#include "meta/transaction.h"
#include "metaserver/handlers/squashing.h"
#include "proto/meta_methods.h"
#include "proto/meta_wire.h"
#include "proto/metaserver.pb.h"
#include "proto/space.pb.h"

namespace curvefs::metaserver {
namespace {

using google::protobuf::Descriptor;
using google::protobuf::Message;
using namespace proto;  // NOLINT: the table names most of its messages

Status NeedsFullTokenError() {
  return {Code::kAccessDenied,
          "the token is confined to a directory; this operation needs a token for the whole file system"};
}

struct Scope {
  const meta::Subtree& tree;
  const meta::Reader& reader;
  const MetaTarget& target;
  uint64_t session;

  // A session retains access to its open files wherever they move.
  Status Has(uint64_t inode) const {
    const Status s = tree.CheckInode(InodeId(inode));
    return s.code() == Code::kAccessDenied &&
                   target.copyset->session_table().HasOpen(session, {target.fs, InodeId(inode)})
               ? Status()
               : s;
  }
  Status HasDirectory(uint64_t dir) const { return tree.CheckDirectory(InodeId(dir)); }

  // A transaction's id names the token that runs it. See ADR 0046.
  Status OwnsTransaction(const std::string& transaction) const {
    ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(transaction));
    return id.high == target.principal
               ? Status()
               : Status(Code::kNotPermitted, "the transaction belongs to another token");
  }

  // The owner of a transaction may have crashed, so any token can apply the decision of its coordinator.
  Status MayFinish(const proto::FinishTransactionRequest& in) const {
    ASSIGN_OR_RETURN(const meta::TransactionId id, TransactionIdOf(in.transaction()));
    if (id.high == target.principal) return {};
    const FsId fs = reader.fs().fs;
    std::string value;
    const Status found =
        reader.view().Get(meta::IntentKey(fs, PartitionId(in.header().partition_id()), id), &value);
    if (!found.ok()) return found.code() == Code::kNotFound ? Status() : found;
    ASSIGN_OR_RETURN(const meta::Intent intent, meta::DecodeIntent(value));
    ASSIGN_OR_RETURN(const auto committed,
                     target.copyset->exchange().FindOutcome(fs, intent.coordinator, id));
    if (!committed) return {Code::kUnavailable, "the transaction has not been decided yet"};
    return *committed == in.committed() ? Status()
                                        : Status(Code::kNotPermitted, "the transaction has another outcome");
  }

  Status Check(const proto::TransactionPart& encoded) const {
    ASSIGN_OR_RETURN(const meta::TransactionPart part, FromWire(encoded));
    for (const std::string& key : part.locked) RETURN_IF_ERROR(tree.CheckRead(key));
    for (const std::string& prefix : part.empty) RETURN_IF_ERROR(tree.CheckRead(prefix));
    // The writes are judged by the current records, so an outdated transaction must start over instead.
    for (const meta::Expectation& expected : part.expected) {
      RETURN_IF_ERROR(tree.CheckRead(expected.key));
      std::string value;
      const Status found = reader.view().Get(expected.key, &value);
      if (!found.ok() && found.code() != Code::kNotFound) return found;
      if ((found.ok() ? std::optional(value) : std::nullopt) != expected.value) return Code::kStale;
    }
    Status first;
    RETURN_IF_ERROR(kv::WriteBatch::ForEach(
        part.writes.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
          if (first.ok()) first = tree.CheckWrite(key, type == kv::RecordType::kSet ? &value : nullptr);
        }));
    return first;
  }

  Status Check(const meta::Operand& operand) const {
    switch (operand.role) {
      case meta::Role::kInode:
        return Has(operand.inode.value);
      case meta::Role::kInodeOrAncestor:
        return tree.IsAncestorOfTop(operand.inode) ? Status() : Has(operand.inode.value);
      case meta::Role::kLinkSource:
        return tree.CheckInode(operand.inode);
      case meta::Role::kDirectory:
        return tree.CheckDirectory(operand.inode);
      case meta::Role::kTrash:
        return NeedsFullTokenError();
    }
    return Code::kAccessDenied;
  }

  // What to do with the id of an inode that does not exist. The id may later belong to an inode outside the
  // subtree, so it must be hidden from requests whose effect outlasts them.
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

// Adds a rule for the request types that do not have one yet.
template <typename... Request, typename Rule>
void Allow(Rules& rules, Rule rule) {
  (rules.emplace(Request::descriptor(),
                 [rule](const Scope& s, Message& m) -> Status { return rule(s, static_cast<Request&>(m)); }),
   ...);
}

void AllowNames(Rules& rules) {
  Allow<LookupRequest, GetDentryRequest>(rules, [](const Scope& s, auto& in) {
    return s.tree.CheckLookup(InodeId(in.parent_inode_id()), in.name());
  });
  Allow<ReadDirRequest, ListDentryRequest>(
      rules, [](const Scope& s, auto& in) { return s.HasDirectory(in.dir_inode_id()); });
  Allow<DeleteDentryRequest>(rules,
                             [](const Scope& s, auto& in) { return s.HasDirectory(in.parent_inode_id()); });
  // A reserved inode belongs to the subtree, like any other orphan that the token creates.
  Allow<CreateInodeRequest>(rules, [](const Scope& s, auto& in) {
    return in.reserve() && s.tree.top() ? Status() : s.HasDirectory(in.parent_inode_id());
  });
  const auto link = [](const Scope& s, const auto& in) -> Status {
    RETURN_IF_ERROR(s.tree.CheckInode(InodeId(in.inode_id())));
    return s.HasDirectory(in.parent_inode_id());
  };
  Allow<CreateDentryRequest, UpdateDentryRequest>(
      rules, [link](const Scope& s, auto& in) { return link(s, in.dentry()); });
}

void AllowInodes(Rules& rules) {
  Allow<DeleteInodeRequest, ListChunksRequest, GetLockRequest, GetDirUsageRequest, BorrowRangeRequest>(
      rules, [](const Scope& s, auto& in) { return s.Has(in.inode_id()); });
  Allow<AppendChunksRequest, ReplaceChunksRequest>(
      rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_file(), Scope::Missing::kPass); });
  Allow<SetLockRequest>(rules, [](const Scope& s, auto& in) {
    return in.lock().type() == UNLOCK ? Status() : s.Has(in.inode_id());
  });
  Allow<AcquireDelegationRequest>(rules, [](const Scope& s, auto& in) {
    return in.regular_file() ? s.tree.CheckInode(InodeId(in.inode_id())) : s.HasDirectory(in.inode_id());
  });
  // ReadDelegated needs a delegation, and ApplyOperations checks each of its operations.
  Allow<ReadDelegatedRequest, ApplyOperationsRequest>(rules, [](const Scope&, auto&) { return Status(); });
  Allow<SetQuotaRequest>(rules, [](const Scope& s, auto& in) {
    return InodeId(in.inode_id()) == s.tree.top() || meta::IsOwnerSubject(InodeId(in.inode_id()))
               ? NeedsFullTokenError()
               : s.HasDirectory(in.inode_id());
  });
  Allow<GetInodesRequest, OpenInodeRequest>(
      rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_inode_id()); });
  Allow<DropLeasesRequest>(rules,
                           [](const Scope& s, auto& in) { return s.HideEach(in.mutable_open_inode_id()); });
  Allow<TouchInodesRequest>(rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_touched()); });
  Allow<ReplayLocksRequest>(rules, [](const Scope& s, auto& in) { return s.HideEach(in.mutable_held()); });
}

void AllowTransactions(Rules& rules) {
  Allow<GetRecordsRequest>(rules, [](const Scope& s, auto& in) -> Status {
    RETURN_IF_ERROR(s.OwnsTransaction(in.transaction()));
    for (const std::string& key : in.key()) RETURN_IF_ERROR(s.tree.CheckRead(key));
    return in.begin().empty() ? Status() : s.tree.CheckRead(in.begin().substr(0, meta::kInodePrefix));
  });
  Allow<PrepareTransactionRequest, CommitTransactionRequest>(rules, [](const Scope& s, auto& in) -> Status {
    RETURN_IF_ERROR(s.OwnsTransaction(in.transaction()));
    return s.Check(in.part());
  });
  Allow<ResolveTransactionRequest>(rules, [](const Scope&, auto&) { return Status(); });
  Allow<FinishTransactionRequest>(rules, [](const Scope& s, auto& in) { return s.MayFinish(in); });
  Allow<ForgetTransactionRequest>(
      rules, [](const Scope& s, auto& in) { return s.OwnsTransaction(in.transaction()); });
}

void AllowCopies(Rules& rules) {
  Allow<LendRangeRequest>(rules, [](const Scope& s, auto& in) {
    return in.snapshot_id() != 0 ? NeedsFullTokenError() : s.Has(in.inode_id());
  });
  Allow<CloneEntriesRequest>(rules, [](const Scope& s, auto& in) -> Status {
    if (in.snapshot_id() != 0) return NeedsFullTokenError();
    RETURN_IF_ERROR(s.HasDirectory(in.parent_inode_id()));
    for (auto& entry : *in.mutable_entry()) {
      if (PartitionOf(InodeId(entry.inode_id())) != PartitionOf(InodeId(in.parent_inode_id()))) continue;
      ASSIGN_OR_RETURN(const uint64_t inode, s.Hide(entry.inode_id(), Scope::Missing::kHide));
      entry.set_inode_id(inode);
    }
    return {};
  });
  // The handler checks the records of a snapshot.
  Allow<ReadSnapshotRequest>(rules, [](const Scope&, auto& in) {
    const auto is_catalog = [](const auto& range) {
      return meta::KindOfKey(range.begin()) == meta::KeyKind::kCatalog;
    };
    return in.snapshot_id() != 0 || std::all_of(in.range().begin(), in.range().end(), is_catalog)
               ? Status()
               : NeedsFullTokenError();
  });
}

void AllowDescribedOps(Rules& rules) {
  meta::ForEachOpType([&rules]<typename Op>() {
    if constexpr (HasRpc<Op>) {
      Allow<typename OpRpc<Op>::Request>(rules, [](const Scope& s, auto& in) -> Status {
        const Op op = OpRpc<Op>::DecodeRequest(in);
        for (const meta::Operand& operand : op.operands()) RETURN_IF_ERROR(s.Check(operand));
        return {};
      });
    }
  });
}

const Rules& AllRules() {
  static const Rules all = [] {
    Rules rules;
    AllowNames(rules);
    AllowInodes(rules);
    AllowTransactions(rules);
    AllowCopies(rules);
    AllowDescribedOps(rules);  // After the hand-written rules, which take precedence.
    // These neither reveal nor modify a file. ListQuotas filters its own result.
    Allow<OpenSessionRequest, RenewSessionRequest, CloseSessionRequest, CloseInodeRequest,
          AllocateObjectIdsRequest, GetUsageRequest, ListFreedRequest, DropFreedRequest, ReturnLoansRequest,
          ListQuotasRequest, AdvanceStoreGenerationRequest, InitSpaceRequest, AllocateSpaceRequest,
          DeallocateSpaceRequest, StatSpaceRequest, MoveSpaceRequest, ListSpaceRequest>(
        rules, [](const Scope&, auto&) { return Status(); });
    return rules;
  }();
  return all;
}

}  // namespace

Status CheckConfinedCall(const Message& request) {
  return AllRules().contains(request.GetDescriptor()) ? Status() : NeedsFullTokenError();
}

Status ConfineOperation(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        Message* request, std::optional<meta::Subtree>* tree) {
  if (target.squash.enabled()) RETURN_IF_ERROR(CheckSquashedRequest(target, reader, request));
  if (!target.subdir) return {};
  RETURN_IF_ERROR(CheckConfinedCall(*request));
  const DelegationTable::Unguarded unguarded(target.copyset->delegations().table());
  if (!*tree) {
    ASSIGN_OR_RETURN(
        meta::Subtree created,
        meta::Subtree::At(reader, *target.subdir, target.copyset->exchange().remote_tree(reader.fs().fs)));
    tree->emplace(std::move(created));
  }
  return AllRules().at(request->GetDescriptor())({**tree, reader, target, session}, *request);
}

Result<InodeId> Confine(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        Message* request) {
  std::optional<meta::Subtree> tree;
  RETURN_IF_ERROR(ConfineOperation(target, reader, session, request, &tree));
  return tree ? tree->top() : InodeId();
}

}  // namespace curvefs::metaserver
