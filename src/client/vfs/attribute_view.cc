#include "client/vfs/attribute_view.h"

#include <algorithm>

#include "client/vfs/process_info.h"
#include "meta/model/acl.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {
namespace {

// Returns whether the inode has no set-id bits, capabilities or ACLs, which chown and chmod can affect.
bool IsPlain(const meta::Inode& inode) {
  return (inode.mode & (S_ISUID | S_ISGID)) == 0 && (inode.flags & meta::kHasXattrs) == 0;
}

// Copies from `earlier` the fields that `change` does not set.
void MergeEarlier(const meta::SetAttrOp& earlier, meta::SetAttrOp* change) {
  if (!change->mode) change->mode = earlier.mode;
  if (!change->uid) change->uid = earlier.uid;
  if (!change->gid) change->gid = earlier.gid;
  if (!change->atime) change->atime = earlier.atime;
  if (!change->mtime) change->mtime = earlier.mtime;
}

}  // namespace

Result<meta::Inode> AttributeView::View(Node& node, absl::FunctionRef<Result<meta::Inode>()> read) {
  (void)state_.appender.Store(node);
  // This is read before the inode, so data that is committed in between appears in at least one of the two.
  data::Uncommitted dirty = node.GetUncommitted();
  const uint64_t deferred_length = node.deferred_length;
  ASSIGN_OR_RETURN(meta::Inode inode, read());
  // Another mount may have changed the file after a commit of that data.
  for (int attempt = 0;
       attempt < 4 && dirty.end > 0 && meta_.shared() && node.buffer()->IsOvertaken(inode.version);
       ++attempt) {
    node.buffer()->AwaitCommit(clock_.Steady() + std::chrono::milliseconds(200));
    const data::Uncommitted before = std::exchange(dirty, node.GetUncommitted());
    ASSIGN_OR_RETURN(inode, meta_.GetInode(node.id));
    if (dirty.visible_end >= before.visible_end) break;
  }
  if (dirty.end > 0 && meta_.shared()) {
    // A mount that was frozen or cut off may only now find out that the dirty data is lost.
    (void)meta_.CheckLocks(node.id);
    node.buffer()->CheckUnchanged(inode.version);
    nodes_.CollectRefusal(node);
    if (node.GetUncommitted().discards != dirty.discards) dirty = {};
  }
  if (!inode.is_file()) return inode;
  node.NoteMtime(inode);
  node.version = inode.version;  // Writeback of a mapping does not read the inode.
  if (dirty.written) {           // The commit of the data will have the same result.
    inode.mtime = *dirty.written >= inode.ctime ? *dirty.written : std::max(inode.mtime, *dirty.written);
    inode.ctime = std::max(inode.ctime, *dirty.written);
  }
  if (const auto& set = dirty.attributes) {
    inode.atime = set->atime.value_or(inode.atime);
    inode.mtime = set->mtime.value_or(inode.mtime);
    inode.ctime = std::max(inode.ctime, set->ctime.value_or(inode.ctime));
    inode.mode = (inode.mode & ~07777u) | set->mode.value_or(inode.mode & 07777);
    inode.uid = set->uid.value_or(inode.uid);
    inode.gid = set->gid.value_or(inode.gid);
  }
  inode.length = std::max({inode.length, dirty.visible_end, deferred_length});
  inode.bytes = std::max(inode.bytes, std::min(inode.bytes + dirty.bytes, inode.length));
  return inode;
}

Result<meta::Inode> AttributeView::Get(InodeId id) {
  if (VirtualFiles::IsVirtual(id)) return state_.virtuals.Get(id);
  const NodeRef node = nodes_.Find(id);
  return node ? Get(*node) : meta_.GetInode(id);
}

Entry AttributeView::MakeEntry(meta::Inode inode, bool maybe_dirty) {
  nodes_.AddLookup(inode.id);
  if (inode.is_file() && maybe_dirty) inode = Get(inode.id).value_or(inode);
  return {std::move(inode), true};
}

Result<bool> AttributeView::SetAttributesWithData(Node& node, meta::SetAttrOp* request) {
  // Under a delegation, a mutation of its own costs less than a flush. An mtime must follow the data anyway.
  if (!request->mtime && !request->atime && meta_.IsDelegated(node.id)) return false;
  const data::Uncommitted dirty = node.GetUncommitted();
  if (!dirty.written || dirty.end == 0) return false;
  ASSIGN_OR_RETURN(const meta::Inode inode, meta_.GetInode(node.id));
  meta::SetAttrOp set = *request;
  if (dirty.attributes) MergeEarlier(*dirty.attributes, &set);
  // If owner and mode do not change, only the timestamps are new, and those can be deferred. A chown still
  // clears set-id bits and capabilities, even if the owner stays the same.
  const bool same = set.mode.value_or(inode.mode & 07777) == (inode.mode & 07777) &&
                    set.uid.value_or(inode.uid) == inode.uid && set.gid.value_or(inode.gid) == inode.gid;
  const bool times_only = same && (IsPlain(inode) || !(set.uid || set.gid || set.kill_suid_gid));
  if (times_only) set = {.inode = node.id, .atime = set.atime, .mtime = set.mtime};
  if (!set.ctime) set.ctime = clock_.Wall();
  const bool attached = node.buffer()->SetAttributes(set);
  if (attached && (times_only || InjectedBug("owner_waits_for_data"))) return true;
  (void)data_.Flush(node.id, true);
  const data::Uncommitted left = node.GetUncommitted();
  if (attached && !left.attributes && left.discards == dirty.discards) return true;
  // Only the earlier attributes have been acknowledged.
  if (attached) node.buffer()->ClearAttributes(set);
  if (attached && dirty.attributes) node.buffer()->SetAttributes(*dirty.attributes);
  return false;
}

Result<meta::Inode> AttributeView::ExecuteSetAttr(Node& node, meta::SetAttrOp request) {
  const std::optional<meta::SetAttrOp> deferred = node.GetUncommitted().attributes;
  // A truncation or an explicit mtime overrides the time of writes that are not stored yet.
  const bool sets_mtime = request.mtime || request.size;
  // Any other mutation leaves the deferred times with the data, which would otherwise override them.
  if (deferred && (sets_mtime || request.atime)) {
    const auto mtime = request.mtime;
    MergeEarlier(*deferred, &request);
    if (request.size) request.mtime = mtime;
  }
  if (node.buffer() != nullptr && (sets_mtime || request.mtime)) node.buffer()->ClearWriteTime();
  ASSIGN_OR_RETURN(meta::Inode inode, meta_.Execute(request));
  node.NoteMtime(inode);
  if (deferred && (sets_mtime || request.atime)) node.buffer()->ClearAttributes(*deferred);
  return inode;
}

void AttributeView::CommitDeferredAttributes(Node& node) {
  if (const data::Uncommitted dirty = node.GetUncommitted(); !dirty.attributes || dirty.end > 0) return;
  // Serialize with flushes, which may commit the attributes first.
  (void)data_.MutateRange(node.id, 0, 0, [&]() -> Status {
    const auto left = node.GetUncommitted().attributes;
    if (!left) return {};
    const auto set = ExecuteSetAttr(node, *left);
    // They stay deferred, unless the file is gone or has become immutable or append-only.
    if (set || set.error().code() == Code::kNotFound || set.error().code() == Code::kNotPermitted)
      node.buffer()->ClearAttributes(*left);
    return {};
  });
}

void AttributeView::FlushAttributes(Node& node) {
  (void)data_.Flush(node.id, true);
  CommitDeferredAttributes(node);
}

std::optional<uint32_t> AttributeView::ModeInsteadOfAcl(Node& node, std::string_view value) {
  if (!meta_.shared() || node.GetUncommitted().end == 0) return std::nullopt;
  const auto acl = meta::ParseAcl(value);
  const auto inode = Get(node);
  if (!acl || !meta::IsMinimal(*acl) || !inode || !IsPlain(*inode)) return std::nullopt;
  return (inode->mode & S_ISVTX) | meta::ModeOf(*acl);
}

bool AttributeView::UpdateAtime(const meta::Inode& inode) {
  if (options_.read_only || state_.admin.remounted_read_only() ||
      options_.atime == VfsOptions::Atime::kNoatime)
    return false;
  Timestamp now = clock_.Wall();
  if (options_.atime == VfsOptions::Atime::kRelatime) {
    // As the kernel does for local file systems: once after each change, and once a day.
    constexpr int64_t kDay = 86'400'000'000'000;
    bool due = inode.atime <= inode.mtime || inode.atime <= inode.ctime || now.ns - inode.atime.ns >= kDay;
    if (!due || inode.ctime < options_.inherited_before) return false;
  }
  if (now == inode.atime) return false;
  return meta_.NoteAccess(inode.id, now).ok();
}

Result<meta::Inode> AttributeView::DropForeignSetgid(const Caller& caller, meta::Inode inode) {
  if (!inode.is_file() || (inode.mode & (S_ISGID | S_IXGRP)) != S_ISGID ||
      !meta::CheckUnprotected(inode).ok() || InGroup(caller, inode.gid))
    return inode;
  return meta_.Execute(meta::SetAttrOp{.inode = inode.id, .mode = inode.mode & 07777 & ~uint32_t{S_ISGID}});
}

}  // namespace curvefs::vfs
