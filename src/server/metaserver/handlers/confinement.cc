#include "server/metaserver/handlers/confinement.h"

#include <algorithm>
#include <map>
#include <set>

#include "meta/model/owner_subject.h"
#include "meta/model/subtree.h"
#include "meta/proto/metaserver.pb.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/squashing.h"

namespace curvefs::metaserver {
namespace {
namespace rules {

using google::protobuf::Descriptor;
using google::protobuf::FieldDescriptor;
using google::protobuf::Message;

// ---- The table

// The tokens that may call a method.
enum Callers {
  kUnrestricted,  // Those that neither are confined nor squash.
  kWholeFs,       // Those that are not confined.
  kVolumeUsers,  // Also confined ones if the data is on a volume, all of which their mounts can write anyway.
  kUnsquashed,
  kAll,
};

// What a confined token needs for a field.
enum Rule {
  kMissing,  // The request is refused.
  kValue,    // The field refers to nothing.
  kMessage,  // The fields of the message have rules of their own.
  kUnset,    // The field must not be set.

  kInode,            // The inode is inside the subtree, was deleted there, or is open in the session.
  kInodeOrAncestor,  // Also allows the directories on the path to the subtree.
  kOwnInode,         // Like kInode, but being open is not enough.
  kDirectory,        // The directory is inside the subtree now.
  kLookupParent,     // Also allows the next `name` on the path to the subtree.
  kNewInodeParent,   // Like kDirectory, except that a reserved inode has no parent.
  kQuotaSubject,     // A directory strictly below the top of the subtree.
  kLockedInode,      // Like kInode, but anything may be unlocked.
  // Like kInode, but the id of any other inode is replaced by 0, so that the rest of a batch succeeds. That
  // includes a missing inode, whose id may later belong to another tenant.
  kListedInode,
  kListedDirectory,  // Like kDirectory, with the same replacement.
  kWrittenInode,     // Like kListedInode, but retains the id of a missing inode.
  kDeletionTime,     // Is moved back if it is in the future, so that the tombstone expires.
  // Only catalogs and single sources are read live. ReadSnapshot confines the rest by the snapshot's tree.
  kSnapshotRanges,

  // These are enforced where the value is used.
  kName,         // meta::CheckName, or meta::SetXattr.
  kExtent,       // ChunkRecord::IsValid. A new object must come from a grant to the token
                 // (docs/design/cluster.md).
  kOwnSession,   // The value is looked up only within the sessions of the token, or is a session's secret id.
  kOperation,    // A part of a nested request, which passes through this table.
  kSameFile,     // meta::AppendChunks requires the inode of the enclosing message.
  kVolumeSpace,  // Any space; see kVolumeUsers.
  kProven,       // A source in a snapshot needs a SubtreeProof. A list of changes has only readable inodes.
  kOwnEntry,     // The value only selects or describes an entry of the enclosing directory.
  kRecalled,     // Only the delegations inside the subtree are recalled.
};

struct Row {
  std::vector<std::string_view> messages;  // Without the suffix "Request".
  Callers callers = kUnrestricted;
  std::map<std::string_view, Rule> fields;
};

std::vector<Row> Table() {
  return {
      {{"GetRecords", "PrepareTransaction", "CommitTransaction", "FinishTransaction", "ResolveTransaction",
        "ForgetTransaction", "ConcludeTransaction", "ListTransactions", "LendRange", "BorrowRange",
        "LockForRepair", "WriteRecords", "PinState", "ResumeChanges", "UnpinState", "UpdateSnapshots",
        "UnInitSpace", "ImportEntries"},
       kUnrestricted},
      {{"ListFreed", "DropFreed", "ReturnLoans", "ListUnderusedPacks", "ListFragmentedChunks", "CheckUsage",
        "ListTrash", "Undelete", "DropTombstones", "PeekInode"},
       kWholeFs},
      {{"InitSpace", "AllocateSpace", "DeallocateSpace", "StatSpace", "MoveSpace", "ListSpace"},
       kVolumeUsers,
       {{"owner", kVolumeSpace},
        {"hint", kVolumeSpace},
        {"extents", kVolumeSpace},
        {"from", kVolumeSpace},
        {"to", kVolumeSpace}}},

      {{"Lookup", "GetDentry"}, kAll, {{"parent_inode_id", kLookupParent}, {"name", kName}}},
      {{"ReadDir", "ListDentry"},
       kAll,
       {{"dir_inode_id", kDirectory}, {"next_inode_id", kListedDirectory}, {"last", kValue}}},
      {{"Create", "Unlink", "RemoveDirectory", "DeleteDentry"},
       kAll,
       {{"parent_inode_id", kDirectory}, {"name", kName}}},
      {{"Link", "CreateDentry", "UpdateDentry", "Dentry"},
       kAll,
       {{"inode_id", kOwnInode}, {"parent_inode_id", kDirectory}, {"name", kName}, {"fs_id", kValue}}},
      {{"Rename"},
       kAll,
       {{"parent_inode_id", kDirectory},
        {"name", kName},
        {"new_parent_inode_id", kDirectory},
        {"new_name", kName}}},
      {{"Deletion"}, kAll, {{"time_ns", kDeletionTime}}},

      {{"CreateInode"}, kAll, {{"parent_inode_id", kNewInodeParent}}},
      {{"GetInode"}, kAll, {{"inode_id", kInodeOrAncestor}}},
      {{"UpdateInode", "DeleteInode", "ListChunks", "ZeroRange", "Allocate", "GetLock", "GetDirUsage"},
       kAll,
       {{"inode_id", kInode}, {"end", kValue}}},
      {{"SetXattr", "RemoveXattr", "GetXattr", "ListXattr"},
       kAll,
       {{"inode_id", kInode}, {"name", kName}, {"value", kValue}}},
      {{"GetInodes", "TouchInodes"}, kAll, {{"inode_id", kListedInode}}},
      {{"OpenInode"}, kAll, {{"inode_id", kListedInode}, {"watched_inode_id", kOwnSession}}},
      {{"AppendChunks"}, kAll, {{"inode_id", kWrittenInode}, {"chunk", kExtent}, {"attributes", kSameFile}}},
      {{"ReplaceChunks"}, kAll, {{"inode_id", kWrittenInode}, {"before", kExtent}, {"after", kExtent}}},
      {{"CloneRange"}, kAll, {{"from_inode_id", kInode}, {"to_inode_id", kInode}}},
      {{"CloneEntries"},
       kUnsquashed,
       {{"parent_inode_id", kDirectory},
        {"snapshot_id", kProven},
        {"proof", kProven},
        {"name", kName},
        {"inode_id", kListedInode}}},
      {{"RemoveEntries"}, kAll, {{"parent_inode_id", kDirectory}, {"name", kName}, {"inode_id", kOwnEntry}}},
      {{"RecallDelegations"}, kAll, {{"inode_id", kRecalled}}},
      {{"UpdateDirectoryCatalog"},
       kAll,
       {{"inode_id", kDirectory},
        {"add", kOwnEntry},
        {"remove", kOwnEntry},
        {"schedule", kOwnEntry},
        {"measured", kUnset},
        {"snapshot", kUnset},
        {"charged_bytes", kUnset}}},
      {{"ReadSnapshot"},
       kAll,
       {{"snapshot_id", kValue},
        {"range", kSnapshotRanges},
        {"proof", kSnapshotRanges},
        {"pin", kUnset},
        {"changed_in", kProven},
        {"parent_of", kProven},
        {"cursor", kValue}}},
      {{"AuthorizeFork"}, kAll, {{"snapshot_id", kValue}, {"proof", kProven}}},
      {{"SetQuota"}, kUnsquashed, {{"inode_id", kQuotaSubject}}},
      {{"ListQuotas"}, kAll, {{"after_inode_id", kValue}, {"owners", kUnset}}},  // It filters its result.
      {{"AllocateObjectIds", "GetUsage", "AdvanceStoreGeneration", "TakeCut"}, kAll},

      {{"OpenSession", "RenewSession", "CloseSession"}, kAll, {{"owner", kValue}, {"replayed_term", kValue}}},
      {{"CloseInode"}, kAll, {{"inode_id", kOwnSession}}},
      {{"DropLeases"},
       kAll,
       {{"number", kOwnSession},
        {"open_inode_id", kListedInode},
        {"watched_inode_id", kOwnSession},
        {"notice", kOwnSession}}},
      {{"SetLock"}, kAll, {{"inode_id", kLockedInode}}},
      {{"ReplayLocks"},
       kAll,
       {{"inode_id", kListedInode}, {"predecessor_session_id", kOwnSession}, {"predecessor_token", kValue}}},
      {{"FileLock"}, kAll, {{"owner", kOwnSession}, {"begin", kValue}, {"last", kValue}}},
      {{"AcquireDelegation"}, kAll, {{"inode_id", kOwnInode}, {"next_inode_id", kListedDirectory}}},
      {{"ReadDelegated"}, kAll, {{"begin", kOwnSession}, {"end", kOwnSession}}},
      {{"ApplyOperations"},
       kAll,
       {{"method", kOperation},
        {"request", kOperation},
        {"new_inode_id", kOwnSession},
        {"charge", kOwnSession},
        {"returned_inode_id", kOwnSession}}},
      {{"RunTransaction"},
       kAll,
       {{"method", kOperation},
        {"request", kOperation},
        {"reserved_inode_id", kOperation},
        {"snapshot_id", kProven},
        {"source_mac", kProven},
        {"session", kOwnSession}}},
  };
}

// Returns the rule for a field that its row does not list.
Rule DefaultRuleOf(const FieldDescriptor* field) {
  static const std::set<std::string_view> values = {"base_fingerprint",
                                                    "bytes",
                                                    "cookie",
                                                    "count",
                                                    "entries",
                                                    "gid",
                                                    "inodes",
                                                    "len",
                                                    "length",
                                                    "max_pairs",
                                                    "max_records",
                                                    "mode",
                                                    "pid",
                                                    "process",
                                                    "protection",
                                                    "rdev",
                                                    "step",
                                                    "store_generation",
                                                    "symlink",
                                                    "type",
                                                    "uid",
                                                    "umask",
                                                    "version"};
  const std::string& name = field->name();
  if (name == "header") return kOwnSession;
  if (field->message_type() != nullptr) return kMessage;
  const bool is_value = field->type() == FieldDescriptor::TYPE_BOOL || field->enum_type() != nullptr ||
                        name.ends_with("_ns") || name.ends_with("offset") || name.ends_with("order") ||
                        name.ends_with("size") || values.contains(name);
  return is_value ? kValue : kMissing;
}

struct MessageRules {
  Callers callers = kUnrestricted;
  std::vector<std::pair<const FieldDescriptor*, Rule>> fields;
};
using RulesByType = std::map<const Descriptor*, MessageRules>;

// A row also covers the message types that are declared inside its own.
void AddRow(const Row& row, const Descriptor* type, RulesByType* all) {
  CURVEFS_CHECK(type != nullptr && !all->contains(type));
  MessageRules& added = (*all)[type] = {row.callers};
  if (row.callers <= kWholeFs) return;
  for (int i = 0; i < type->field_count(); ++i) {
    const auto listed = row.fields.find(type->field(i)->name());
    const Rule rule = listed != row.fields.end() ? listed->second : DefaultRuleOf(type->field(i));
    if (rule != kValue && rule < kName) added.fields.emplace_back(type->field(i), rule);
  }
  for (int i = 0; i < type->nested_type_count(); ++i) AddRow(row, type->nested_type(i), all);
}

const MessageRules* RulesOf(const Descriptor* type) {
  static const RulesByType all = [] {
    RulesByType built;
    const auto* pool = proto::InitSpaceRequest::descriptor()->file()->pool();
    for (const Row& row : Table()) {
      for (const std::string_view message : row.messages) {
        const std::string name = "curvefs.proto." + std::string(message);
        const Descriptor* request = pool->FindMessageTypeByName(name + "Request");
        AddRow(row, request != nullptr ? request : pool->FindMessageTypeByName(name), &built);
      }
    }
    return built;
  }();
  const auto found = all.find(type);
  return found != all.end() ? &found->second : nullptr;
}

// ---- Its enforcement

Status NeedsFullTokenError() {
  return {Code::kAccessDenied,
          "the token is confined to a directory; this operation needs a token for the whole file system"};
}

struct Checker {
  const meta::Subtree& tree;
  const MetaTarget& target;
  uint64_t session;
  std::vector<InodeId>* remote;

  Status Check(Message* message) const {
    const MessageRules* rules = RulesOf(message->GetDescriptor());
    if (rules == nullptr) return NeedsFullTokenError();
    for (const auto& [field, rule] : rules->fields) RETURN_IF_ERROR(CheckField(message, field, rule));
    return {};
  }

  Status CheckField(Message* message, const FieldDescriptor* field, Rule rule) const {
    constexpr Duration kMaxClockSkew = std::chrono::minutes(10);
    const auto& fields = *message->GetReflection();
    const bool repeated = field->is_repeated();
    const int count = repeated ? fields.FieldSize(*message, field) : fields.HasField(*message, field);
    switch (rule) {
      case kMissing:
        return NeedsFullTokenError();
      case kUnset:
        return count > 0 ? NeedsFullTokenError() : Status();
      case kMessage:
        for (int i = 0; i < count; ++i) {
          RETURN_IF_ERROR(Check(repeated ? fields.MutableRepeatedMessage(message, field, i)
                                         : fields.MutableMessage(message, field)));
        }
        return {};
      case kDeletionTime:
        fields.SetInt64(
            message, field,
            std::min(fields.GetInt64(*message, field), target.copyset->now().ns + kMaxClockSkew.count()));
        return {};
      case kSnapshotRanges:
        return CheckLiveRanges(static_cast<proto::ReadSnapshotRequest&>(*message));
      default:
        break;
    }
    for (int i = 0; i < (repeated ? count : 1); ++i) {
      const InodeId inode(repeated ? fields.GetRepeatedUInt64(*message, field, i)
                                   : fields.GetUInt64(*message, field));
      const Status s = CheckInode(*message, inode, rule);
      const Code code = s.code();
      if (code == Code::kWrongPartition && remote != nullptr) {
        remote->push_back(inode);
      } else if ((rule == kListedDirectory && !s.ok()) ||
                 (rule == kWrittenInode && code == Code::kAccessDenied) ||
                 (rule == kListedInode && (code == Code::kAccessDenied || code == Code::kNotFound ||
                                           code == Code::kWrongPartition))) {
        repeated ? fields.SetRepeatedUInt64(message, field, i, 0) : fields.SetUInt64(message, field, 0);
      } else if (rule != kWrittenInode || code != Code::kNotFound) {
        RETURN_IF_ERROR(s);
      }
    }
    return {};
  }

  Status CheckLiveRanges(const proto::ReadSnapshotRequest& in) const {
    if (in.snapshot_id() != 0) return {};
    for (const auto& range : in.range()) {
      meta::ParsedKey key;
      const bool single = meta::ParseKey(range.begin(), &key) && range.end() == range.begin() + '\0';
      if (single && key.kind == meta::KeyKind::kDirectoryCatalog) {
        RETURN_IF_ERROR(tree.IsAncestorOfTop(key.inode) ? Status() : tree.CheckDirectory(key.inode));
      } else if (key.kind != meta::KeyKind::kCatalog && (!single || key.kind != meta::KeyKind::kSource)) {
        return NeedsFullTokenError();
      }
    }
    return in.has_changed_in() ? NeedsFullTokenError() : Status();
  }

  Status CheckInode(const Message& message, InodeId inode, Rule rule) const {
    switch (rule) {
      case kOwnInode:
        return tree.CheckInode(inode);
      case kDirectory:
      case kListedDirectory:
        return tree.CheckDirectory(inode);
      case kLookupParent:
        return tree.CheckLookup(inode, message.GetReflection()->GetString(
                                           message, message.GetDescriptor()->FindFieldByName("name")));
      case kNewInodeParent:
        return static_cast<const proto::CreateInodeRequest&>(message).reserve() && tree.top()
                   ? Status()
                   : tree.CheckDirectory(inode);
      case kQuotaSubject:
        return inode == tree.top() || meta::IsOwnerSubject(inode) ? NeedsFullTokenError()
                                                                  : tree.CheckDirectory(inode);
      default:
        break;
    }
    if (rule == kInodeOrAncestor && tree.IsAncestorOfTop(inode)) return {};
    if (rule == kLockedInode &&
        static_cast<const proto::SetLockRequest&>(message).lock().type() == proto::UNLOCK)
      return {};
    const Status s = tree.CheckInode(inode);
    const bool open = s.code() == Code::kAccessDenied &&
                      target.copyset->session_table().HasOpen(session, {target.fs, inode});
    return open ? Status() : s;
  }
};

}  // namespace rules
}  // namespace

Status CheckMayCall(const MetaTarget& target, const google::protobuf::Message& request) {
  if (!target.subdir && !target.squash.enabled()) return {};
  const rules::MessageRules* found = rules::RulesOf(request.GetDescriptor());
  const rules::Callers callers = found != nullptr ? found->callers : rules::kUnrestricted;
  if (target.subdir && callers <= (target.volume ? rules::kWholeFs : rules::kVolumeUsers))
    return rules::NeedsFullTokenError();
  if (target.squash.enabled() && (callers == rules::kUnrestricted || callers == rules::kUnsquashed))
    return {Code::kAccessDenied, "the token squashes root; this operation needs a token without squashing"};
  return {};
}

std::vector<std::string> FindMissingRules(const google::protobuf::Descriptor* request) {
  const rules::MessageRules* found = rules::RulesOf(request);
  if (found == nullptr) return {request->full_name()};
  std::vector<std::string> missing;
  for (const auto& [field, rule] : found->fields) {
    if (rule == rules::kMissing) missing.push_back(field->full_name());
    if (rule == rules::kMessage)
      std::ranges::move(FindMissingRules(field->message_type()), std::back_inserter(missing));
  }
  return missing;
}

Status ConfineOperation(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        google::protobuf::Message* request, std::optional<meta::Subtree>* tree,
                        std::vector<InodeId>* remote) {
  RETURN_IF_ERROR(CheckMayCall(target, *request));
  if (target.subdir) {
    const DelegationTable::Unguarded unguarded(target.copyset->delegations().table());
    if (!*tree) {
      ASSIGN_OR_RETURN(
          meta::Subtree created,
          meta::Subtree::At(reader, *target.subdir, target.copyset->exchange().remote_tree(reader.fs().fs)));
      tree->emplace(std::move(created));
    }
    const rules::Checker checker{**tree, target, session, remote};
    RETURN_IF_ERROR(checker.Check(request));
  }
  return target.squash.enabled() ? CheckSquashedRequest(target, reader, request) : Status();
}

Result<InodeId> Confine(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        google::protobuf::Message* request) {
  std::optional<meta::Subtree> tree;
  RETURN_IF_ERROR(ConfineOperation(target, reader, session, request, &tree));
  return tree ? tree->top() : InodeId();
}

}  // namespace curvefs::metaserver
