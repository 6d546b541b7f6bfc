#include "vfs/vfs_core.h"

#include <fcntl.h>

#include <algorithm>
#include <fstream>
#include <sstream>

#include "base/blocking.h"
#include "base/cancellation.h"
#include "base/log.h"
#include "client/rpc/pause.h"
#include "meta/acl.h"
#include "meta/ops/protection.h"

namespace curvefs::vfs {

Result<meta::Inode> VirtualFiles::Get(InodeId id) const {
  const bool config = id == IdOf(VirtualFile::kConfig);
  if (!config && !IsControl(id) && id != IdOf(VirtualFile::kStats)) return Fail(Code::kStale);
  meta::Inode inode;
  inode.id = id;
  inode.mode = S_IFREG | (id == IdOf(VirtualFile::kUserControl) ? 0666 : IsControl(id) ? 0600 : 0444);
  inode.uid = IsControl(id) ? control_uid_ : 0;
  inode.nlink = 1;
  inode.length = config ? config_bytes_ : 0;
  inode.atime = inode.mtime = inode.ctime = created_;
  return inode;
}

Result<std::vector<meta::ChunkRecord>> MetaChunkIndex::Records(InodeId inode, uint64_t offset, uint64_t len) {
  return meta_.GetChunkRecords(inode, offset, len);
}

// The data can never be committed and would occupy the write cache permanently. Open handles report the loss.
Status MetaChunkIndex::DiscardRefused(InodeId id, Code refusal) {
  if (refusal == Code::kNotPermitted) {
    LogError("discarded dirty data because the file has become immutable", {{"inode", id}});
  } else {
    LogError("discarded dirty data because the file was moved out of the directory that the token grants",
             {{"inode", id}});
  }
  (void)written_.Forget(id);
  lost_(id);
  return Code::kNotFound;
}

Result<std::vector<MetaChunkIndex::Appended>> MetaChunkIndex::Append(std::vector<FileRecords> files) {
  std::vector<meta::AppendRequest> requests;
  requests.reserve(files.size());
  for (auto& file : files) {
    requests.push_back({.inode = file.inode,
                        .records = std::move(file.records),
                        .written = written_.Get(file.inode),
                        .base_fingerprint = file.base_fingerprint,
                        .length = ExpectedLength(file.inode),
                        .attributes = meta_.shared() ? dirty_attrs_.BeginCommit(file.inode) : std::nullopt});
  }
  auto sent = [&](size_t i, bool stored) {
    if (meta_.shared()) dirty_attrs_.EndCommit(requests[i].inode, stored);
  };
  for (const auto& request : requests) pages_.BeginCommit(request.inode);
  const auto response = meta_.AppendChunks(requests);
  for (size_t i = 0; i < requests.size(); ++i) {
    const bool stored = response && i < response->size() && (*response)[i];
    pages_.EndCommit(requests[i].inode, stored ? std::optional((*response)[i]->inode.version) : std::nullopt);
  }
  if (!response) {
    for (size_t i = 0; i < requests.size(); ++i) sent(i, false);
    DiscardRunIfDenied(response.error());
    return Fail(response.error());
  }
  const auto& replies = *response;
  std::vector<Appended> appended;
  appended.reserve(replies.size());
  for (size_t i = 0; i < replies.size(); ++i) {
    const auto& reply = replies[i];
    if (!reply) {
      const Code code = reply.error().code();
      const bool refused = code == Code::kAccessDenied || code == Code::kNotPermitted;
      const Status why = refused ? DiscardRefused(requests[i].inode, code) : reply.error();
      sent(i, why.code() == Code::kNotFound);
      appended.push_back(Fail(why));
      continue;
    }
    if (requests[i].written) written_.MarkCommitted(requests[i].inode, *requests[i].written);
    sent(i, true);
    if (requests[i].length) {
      MutexLock lock(lengths_mu_);
      // The condition may have been removed meanwhile.
      if (auto it = lengths_.find(requests[i].inode); it != lengths_.end()) it->second = reply->inode.length;
    }
    std::vector<data::ChunkLoad> loads;
    for (const auto& c : reply->chunks)
      loads.push_back({c.chunk_index, c.records, c.live_bytes, c.inline_bytes, c.overwritten});
    appended.push_back(std::move(loads));
  }
  return appended;
}

void MetaChunkIndex::ExpectLength(InodeId inode, std::optional<uint64_t> length) {
  MutexLock lock(lengths_mu_);
  if (length) {
    lengths_[inode] = *length;
  } else {
    lengths_.erase(inode);
  }
}

std::optional<uint64_t> MetaChunkIndex::ExpectedLength(InodeId inode) {
  MutexLock lock(lengths_mu_);
  const auto it = lengths_.find(inode);
  return it == lengths_.end() ? std::nullopt : std::optional(it->second);
}

Result<std::vector<Status>> MetaChunkIndex::Replace(std::vector<Replacement> chunks) {
  std::vector<meta::ReplaceRequest> requests;
  requests.reserve(chunks.size());
  for (auto& c : chunks) requests.push_back({c.inode, std::move(c.before), std::move(c.after)});
  auto statuses = meta_.ReplaceChunks(requests);
  if (!statuses) DiscardRunIfDenied(statuses.error());
  return statuses;
}

void MetaChunkIndex::DiscardRunIfDenied(const Status& failure) {
  if (failure.code() != Code::kAccessDenied) return;
  BlockingLock lock(mu_);
  runs_.clear();
}

Result<ObjectId> MetaChunkIndex::AllocateObjectIds(InodeId file, uint32_t n) {
  if (!LockUnlessCancelled(mu_)) return Fail(CancelledError());
  const AdoptedLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  Run& run = runs_[PartitionOf(file)];
  if (n > run.end - run.next || (meta_.shared() && now >= run.expires)) {
    ASSIGN_OR_RETURN(const ObjectId first, meta_.AllocateObjectIds(PartitionOf(file), std::max(n, kRun)));
    run = {first.value, first.value + std::max(n, kRun), now + kRunLifetime};
  }
  return ObjectId(std::exchange(run.next, run.next + n));
}

bool VfsImpl::Core::HasLostData(InodeId inode) {
  if (!meta.shared() || data.DirtyEnd(inode) == 0) return false;
  // A mount that was frozen notices that it is fenced when it next relies on the delegation.
  if (meta.IsDataDeferred(inode)) (void)meta.GetInode(inode);
  return meta.CheckLocks(inode).code() == Code::kFenced;
}

Status VfsImpl::Core::AwaitDiscard(InodeId inode) {
  constexpr int kMaxPolls = 2'000;
  for (int polls = 0; HasLostData(inode); ++polls) {
    if (polls == kMaxPolls) return {Code::kIo, "earlier writes to the file were lost; see the mount's log"};
    client::PauseFor(std::chrono::milliseconds(5));
  }
  return {};
}

Result<meta::Inode> VfsImpl::Core::Attributes(InodeId id) {
  if (VirtualFiles::IsVirtual(id)) return virtuals.Get(id);
  const Dirty dirty = DirtyOf(id);
  ASSIGN_OR_RETURN(meta::Inode inode, meta.GetInode(id));
  ApplyDirty(&inode, dirty);
  return inode;
}

namespace {

// Returns whether the inode has no set-id bits, capabilities or ACLs, which chown and chmod can affect.
bool IsPlain(const meta::Inode& inode) {
  return (inode.mode & (S_ISUID | S_ISGID)) == 0 && (inode.flags & meta::kHasXattrs) == 0;
}

}  // namespace

std::optional<uint32_t> VfsImpl::Core::ModeInsteadOfAcl(InodeId id, std::string_view value) {
  if (!meta.shared() || data.DirtyEnd(id) == 0) return std::nullopt;
  const auto acl = meta::ParseAcl(value);
  const auto inode = Attributes(id);
  if (!acl || !meta::IsMinimal(*acl) || !inode || !IsPlain(*inode)) return std::nullopt;
  return (inode->mode & S_ISVTX) | meta::ModeOf(*acl);
}

Result<bool> VfsImpl::Core::SetAttributesWithData(meta::SetAttrOp* request) {
  const InodeId id = request->inode;
  // Under a delegation, a mutation of its own costs less than a flush. An mtime must follow the data anyway.
  if (!request->mtime && !request->atime && meta.IsDelegated(id)) return false;
  bool noted = false;
  if (written.Get(id) && data.DirtyEnd(id) > 0) {
    ASSIGN_OR_RETURN(const meta::Inode inode, meta.GetInode(id));
    meta::SetAttrOp set = *request;
    if (const auto had = dirty_attrs.Get(id)) MergeEarlier(*had, &set);
    // If owner and mode do not change, only the timestamps are new, and those can be deferred. A chown still
    // clears set-id bits and capabilities, even if the owner stays the same.
    const bool same = set.mode.value_or(inode.mode & 07777) == (inode.mode & 07777) &&
                      set.uid.value_or(inode.uid) == inode.uid && set.gid.value_or(inode.gid) == inode.gid;
    const bool times_only = same && (IsPlain(inode) || !(set.uid || set.gid || set.kill_suid_gid));
    if (times_only) set = {.inode = id, .atime = set.atime, .mtime = set.mtime};
    if (!set.ctime) set.ctime = clock.Wall();
    noted = dirty_attrs.Put(id, set, times_only);  // Fails if a commit is in flight.
    if (noted && times_only && written.Get(id)) return true;
    (void)data.Flush(id, true);
  }
  const auto left = dirty_attrs.Remove(id);
  if (noted && !left) return true;
  if (left) MergeEarlier(*left, request);
  return false;
}

void VfsImpl::Core::CommitDeferredAttributes(InodeId inode) {
  if (!dirty_attrs.GetDeferred(inode)) return;
  // Serialize with flushes, which may commit the attributes first.
  (void)data.MutateRange(inode, 0, 0, [&]() -> Status {
    const auto left = dirty_attrs.GetDeferred(inode);
    if (!left) return {};
    const auto set = meta.Execute(*left);
    // They stay deferred, unless the file is gone or has become immutable or append-only.
    if (!set && set.error().code() != Code::kNotFound && set.error().code() != Code::kNotPermitted)
      return set.error();
    if (left->mtime) (void)written.Forget(inode);
    dirty_attrs.MarkCommitted(inode, *left);
    return {};
  });
}

void VfsImpl::Core::AfterDiscard(InodeId inode) {
  if (data.DirtyEnd(inode) > 0) return;
  (void)written.Forget(inode);
  CommitDeferredAttributes(inode);
}

Entry VfsImpl::Core::MakeEntry(meta::Inode inode, bool maybe_dirty) {
  refs.AddLookup(inode.id);
  if (inode.is_file() && maybe_dirty) {
    const Dirty dirty = DirtyOf(inode.id);
    if (auto again = meta.GetInode(inode.id)) inode = *std::move(again);
    ApplyDirty(&inode, dirty);
  }
  return {std::move(inode), true};
}

void VfsImpl::Core::AfterUnlink(const meta::Inode& inode) {
  if (inode.nlink == 0 && refs.MarkOrphan(inode.id)) PurgeOrphan(inode.id);
}

void VfsImpl::Core::PurgeOrphan(InodeId inode) {
  data.Forget(inode);
  (void)written.Forget(inode);
  (void)dirty_attrs.Remove(inode);
  meta.ReleaseOrphan(inode);
}

bool VfsImpl::Core::UpdateAtime(const meta::Inode& inode) {
  if (options.read_only || remounted_read_only || options.atime == VfsOptions::Atime::kNoatime) return false;
  Timestamp now = clock.Wall();
  if (options.atime == VfsOptions::Atime::kRelatime) {
    // As the kernel does for local file systems: once after each change, and once a day.
    constexpr int64_t kDay = 86'400'000'000'000;
    bool due = inode.atime <= inode.mtime || inode.atime <= inode.ctime || now.ns - inode.atime.ns >= kDay;
    if (!due) return false;
  }
  if (now == inode.atime) return false;
  return meta.NoteAccess(inode.id, now).ok();
}

Status VfsImpl::Core::CheckWritable(InodeId inode) const {
  if (options.read_only || IsSnapshotInode(inode)) return Code::kReadOnly;
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotPermitted;
  return Status();
}

Status VfsImpl::Core::CheckWriteProtection(const meta::Inode& inode, const OpenFile* file,
                                           const WriteFlags& flags) {
  RETURN_IF_ERROR(meta::CheckNotImmutable(inode));
  // As on local file systems, the append-only flag does not affect handles that were open before it was set.
  if ((inode.flags & meta::kAppendOnly) == 0 || file == nullptr || !file->append_only || flags.at_end)
    return {};
  // The kernel writes pages back through any handle of the file.
  return flags.from_page_cache && files.HasUnrestrictedWriter(inode.id) ? Code::kOk : Code::kNotPermitted;
}

std::optional<VirtualFile> VfsImpl::Core::VirtualFileOf(InodeId parent, std::string_view name, bool bounded) {
  if (parent != meta.root()) return std::nullopt;
  const auto named = ParseVirtualName(name);
  if (!named) return std::nullopt;
  if (named->is_short) {
    // Programs keep a .config of their own in home directories, and one may be mounted as the root.
    // Only .stats is rare enough as a real name to be taken for the virtual file during an outage.
    bounded = bounded && named->file == VirtualFile::kStats;
    auto dir = bounded ? root.GetInode() : meta.GetInode(parent);
    if (dir && dir->uid != 0) return std::nullopt;
  }
  // A real entry takes precedence. It can exist if this mount's root is a subdirectory for other mounts.
  if (bounded ? root.HasEntry(name) : meta.Lookup(parent, name).has_value()) return std::nullopt;
  return named->file;
}

Status VfsImpl::Core::CheckNotVirtualName(InodeId parent, std::string_view name) {
  if (options.read_only || IsSnapshotInode(parent)) return Code::kReadOnly;
  if (VirtualFileOf(parent, name, /*bounded=*/false) || trash.IsName(parent, name))
    return Code::kNotPermitted;
  return Status();
}

Result<meta::Inode> VfsImpl::Core::Truncate(meta::SetAttrOp request) {
  Result<meta::Inode> reply = Fail(Code::kInvalid);
  const uint64_t size = *request.size;
  RETURN_IF_ERROR(appender.Store(request.inode));
  // Store the data that survives the truncation first. Otherwise a crash could leave zeros in its place.
  if (size > 0 && data.DirtyEnd(request.inode) > 0) (void)FlushFirst(request.inode);
  const Status truncated = data.MutateRange(request.inode, size, ~uint64_t{0}, [&]() -> Status {
    ++TruncationsOf(request.inode);
    const auto waiting = dirty_attrs.GetDeferred(request.inode);
    if (waiting) {
      const auto mtime = request.mtime;  // Truncation supersedes a deferred mtime.
      MergeEarlier(*waiting, &request);
      request.mtime = mtime;
    }
    do {  // A file with very many records is truncated in several steps.
      reply = meta.Execute(request);
      if (!reply) return reply.error();
      pages.NoteAttributes(*reply);
    } while (reply->length > size);
    if (waiting) dirty_attrs.MarkCommitted(request.inode, *waiting);
    return Status();
  });
  if (!truncated.ok()) return Fail(truncated);
  if (meta.shared()) AfterDiscard(request.inode);
  // Dirty data beyond `size` no longer counts toward quotas.
  if (meta.tracks_usage()) (void)meta.AnnounceLength(request.inode, size, /*exactly=*/true);
  return reply;
}

Status VfsImpl::Core::TouchWritten(InodeId inode, bool kill_suid_gid) {
  Timestamp now = clock.Wall();
  auto r = meta.Execute(
      meta::SetAttrOp{.inode = inode, .mtime = now, .ctime = now, .kill_suid_gid = kill_suid_gid});
  return r ? Status() : r.error();
}

bool VfsImpl::Core::HasCapabilities(const meta::Inode& inode, HandleId handle) {
  constexpr Duration kCacheTime = std::chrono::seconds(1);
  if ((inode.flags & meta::kHasXattrs) == 0) return false;
  const auto file = files.Find(handle);
  const SteadyTime now = clock.Steady();
  if (file && file->no_capabilities_until.load() > now) return false;
  const auto value = meta.Execute(meta::GetXattrOp{inode.id, "security.capability"});
  const bool none = !value && value.error().code() == Code::kNoAttribute;
  if (none && file) file->no_capabilities_until = now + kCacheTime;
  return !none;
}

bool MayActAsOwner(const Caller& caller, const meta::Inode& inode, Capability instead) {
  if (caller.uid == 0 || caller.uid == inode.uid) return true;
  if (caller.groups) return false;
  if (caller.pid == 0) return true;  // The caller is in another pid namespace, so rely on the kernel's check.
  const std::string process = "/proc/" + std::to_string(caller.pid);
  uint64_t capabilities = 0;
  std::ifstream status(process + "/status");
  for (std::string line; std::getline(status, line);)
    if (line.starts_with("CapEff:")) capabilities = std::strtoull(line.c_str() + 7, nullptr, 16);
  if ((capabilities >> static_cast<int>(instead) & 1) == 0) return false;
  // A capability in a user namespace applies only to the users mapped into it; see user_namespaces(7).
  std::ifstream map(process + "/uid_map");
  for (uint64_t inside, outside, n; map >> inside >> outside >> n;)
    if (inode.uid >= outside && inode.uid < outside + n) return true;
  return false;
}

std::vector<uint32_t> GroupsOf(const Caller& caller) {
  std::vector<uint32_t> groups{caller.gid};
  if (caller.groups) {
    groups.insert(groups.end(), caller.groups->begin(), caller.groups->end());
    return groups;
  }
  // FUSE does not pass supplementary groups. They are needed rarely enough to read them from /proc.
  std::ifstream status("/proc/" + std::to_string(caller.pid) + "/status");
  for (std::string line; std::getline(status, line);) {
    if (!line.starts_with("Groups:")) continue;
    std::istringstream numbers(line.substr(7));
    for (uint32_t gid; numbers >> gid;) groups.push_back(gid);
    break;
  }
  return groups;
}

bool InGroup(const Caller& caller, uint32_t gid) {
  return caller.uid == 0 || caller.gid == gid || std::ranges::count(GroupsOf(caller), gid) > 0;
}

Result<meta::Inode> VfsImpl::Core::DropForeignSetgid(const Caller& caller, meta::Inode inode) {
  if (!inode.is_file() || (inode.mode & (S_ISGID | S_IXGRP)) != S_ISGID ||
      !meta::CheckUnprotected(inode).ok() || InGroup(caller, inode.gid))
    return inode;
  return meta.Execute(meta::SetAttrOp{.inode = inode.id, .mode = inode.mode & 07777 & ~uint32_t{S_ISGID}});
}

Status VfsImpl::Core::SyncAndReportLoss() {
  Status s = meta.Sync();
  const uint64_t lost = meta.shared() ? meta.LostWriteCount() : 0;
  if (lost_writes_reported.exchange(lost) >= lost || !s.ok()) return s;
  return {Code::kIo, "acknowledged operations were lost with their delegation; see the mount's log"};
}

Status VfsImpl::Core::SyncMeta(HandleId handle) {
  Status s = SyncAndReportLoss();
  const uint64_t lost = Losses();
  const auto file = lost == 0 ? nullptr : files.Find(handle);
  if (!file || file->losses_reported.exchange(lost) == lost || !s.ok()) return s;
  return {Code::kIo, "acknowledged writes or metadata changes were lost; see the mount's log"};
}

Result<Opened> VfsImpl::Core::MakeOpened(InodeId inode, int flags) {
  refs.AddOpen(inode, (flags & O_ACCMODE) != O_RDONLY);
  Opened opened;
  opened.handle = files.Add(inode, flags, Losses());
  // The offset of an append is known only here, so the kernel must not cache the data at its own offset.
  opened.direct = meta.shared() && (options.direct_io || (flags & O_APPEND) != 0);
  return opened;
}

Result<Opened> VfsImpl::Core::MakeOpenedFile(const meta::Inode& inode, int flags) {
  ASSIGN_OR_RETURN(Opened opened, MakeOpened(inode.id, flags));
  if ((inode.flags & meta::kAppendOnly) != 0 && (flags & O_ACCMODE) != O_RDONLY) {
    files.Find(opened.handle)->append_only = true;
    opened.direct = true;  // A page does not show whether it was written at the end of the file.
  }
  if (!meta.shared()) return opened;
  pages.NoteLost(meta.LostWriteCount());
  opened.keep_cache = pages.Open(inode, opened.handle);
  return opened;
}

}  // namespace curvefs::vfs
