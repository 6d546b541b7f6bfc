#include "vfs/vfs_core.h"

#include <fcntl.h>

#include <algorithm>
#include <fstream>
#include <sstream>

#include "base/blocking.h"
#include "base/cancellation.h"
#include "base/log.h"
#include "meta/acl.h"

namespace curvefs::vfs {

Result<meta::Inode> VirtualFiles::Get(InodeId id) const {
  const bool config = id == IdOf(VirtualFile::kConfig);
  if (!config && !IsControl(id) && id != IdOf(VirtualFile::kStats)) return Fail(Code::kStale);
  meta::Inode inode;
  inode.id = id;
  inode.mode = S_IFREG | (IsControl(id) ? 0600 : 0444);
  inode.uid = IsControl(id) ? control_uid_ : 0;
  inode.nlink = 1;
  inode.length = config ? config_bytes_ : 0;
  inode.atime = inode.mtime = inode.ctime = created_;
  return inode;
}

Result<std::vector<meta::ChunkRecord>> MetaChunkIndex::Records(InodeId inode, uint64_t offset, uint64_t len) {
  return meta_.Records(inode, offset, len);
}

Result<std::optional<uint64_t>> MetaChunkIndex::MayAppend(InodeId id) {
  if (kept_back_ == nullptr) return std::nullopt;
  const auto may = kept_back_->MayStore(id, [&](bool exposed) -> Result<uint64_t> {
    ASSIGN_OR_RETURN(const meta::Inode inode, meta_.GetInode(id));
    // The version says nothing of these.
    if (exposed && late_.ChangedSince(inode)) (void)late_.Take(id);
    return inode.version;
  });
  if (may || (may.error().code() != Code::kStale && may.error().code() != Code::kNotFound)) return may;
  (void)written_.Forget(id);
  (void)late_.Take(id);
  if (may.error().code() == Code::kStale) lost_(id);
  return Fail(Code::kNotFound);
}

void MetaChunkIndex::Clean(InodeId id) {
  if (kept_back_ != nullptr) kept_back_->Stored(id);
}

// Kept, it would fill the write cache for good. Who has the file open is told.
Status MetaChunkIndex::OutOfReach(InodeId id) {
  Log(LogLevel::kError, "what was written last to inode " + std::to_string(id.value) +
                            " is dropped: the file has left the directory that the token is for");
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
                        .made_of = file.made_of,
                        .length = Followed(file.inode),
                        .version = file.version,
                        .attributes = meta_.shared() ? late_.Send(file.inode) : std::nullopt});
  }
  auto sent = [&](size_t i, bool stored) {
    if (meta_.shared()) late_.Sent(requests[i].inode, stored);
  };
  for (const auto& request : requests) pages_.Storing(request.inode);
  const auto answer = meta_.AppendChunks(requests);
  for (size_t i = 0; i < requests.size(); ++i) {
    const bool stored = answer && i < answer->size() && (*answer)[i];
    pages_.Stored(requests[i].inode, stored ? std::optional((*answer)[i]->inode.version) : std::nullopt);
  }
  if (!answer) {
    for (size_t i = 0; i < requests.size(); ++i) sent(i, false);
    DiscardRunIfDenied(answer.error());
    return Fail(answer.error());
  }
  const auto& replies = *answer;
  std::vector<Appended> appended;
  appended.reserve(replies.size());
  for (size_t i = 0; i < replies.size(); ++i) {
    const auto& reply = replies[i];
    if (!reply) {
      const Status why =
          reply.error().code() == Code::kAccessDenied ? OutOfReach(requests[i].inode) : reply.error();
      sent(i, why.code() == Code::kNotFound);
      appended.push_back(Fail(why));
      continue;
    }
    if (requests[i].written) written_.Stored(requests[i].inode, *requests[i].written);
    if (kept_back_ != nullptr)
      kept_back_->Changed(requests[i].inode, reply->inode.length, 1, reply->inode.version);
    // An older metaserver has taken the content alone.
    const bool missing = requests[i].attributes && !reply->has_attributes;
    sent(i, !missing || meta_.SetAttributes(*requests[i].attributes).has_value());
    if (requests[i].length) {
      MutexLock lock(lengths_mu_);
      // Perhaps it is over meanwhile.
      if (auto it = lengths_.find(requests[i].inode); it != lengths_.end()) it->second = reply->inode.length;
    }
    std::vector<data::ChunkLoad> loads;
    for (const auto& c : reply->chunks)
      loads.push_back({c.chunk_index, c.records, c.live_bytes, c.inline_bytes, c.overwritten});
    appended.push_back(std::move(loads));
  }
  return appended;
}

void MetaChunkIndex::Follow(InodeId inode, std::optional<uint64_t> length) {
  MutexLock lock(lengths_mu_);
  if (length) {
    lengths_[inode] = *length;
  } else {
    lengths_.erase(inode);
  }
}

std::optional<uint64_t> MetaChunkIndex::Followed(InodeId inode) {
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
  next_ = end_;
}

Result<ObjectId> MetaChunkIndex::NewChunks(uint32_t n) {
  if (!LockUnlessCancelled(mu_)) return Fail(CancelledError());
  const AdoptedLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  if (n > end_ - next_ || (meta_.shared() && now >= run_expires_)) {
    ASSIGN_OR_RETURN(ObjectId first, meta_.NewChunks(std::max(n, kRun)));
    run_expires_ = now + kRunLifetime;
    next_ = first.value;
    end_ = first.value + std::max(n, kRun);
  }
  ObjectId first(next_);
  next_ += n;
  return first;
}

Result<meta::Inode> Vfs::Core::Attributes(InodeId id) {
  if (VirtualFiles::IsVirtual(id)) return virtuals.Get(id);
  const Dirty dirty = DirtyOf(id);
  ASSIGN_OR_RETURN(meta::Inode inode, meta.GetInode(id));
  ApplyDirty(&inode, dirty);
  return inode;
}

namespace {

// Without set-id bits, capabilities and access lists, all of which a change of owner or mode may change.
bool IsPlain(const meta::Inode& inode) {
  return (inode.mode & (S_ISUID | S_ISGID)) == 0 && (inode.flags & meta::kHasXattrs) == 0;
}

bool SetsOwner(const meta::SetAttrRequest& change) {
  return change.mode || change.uid || change.gid;
}

}  // namespace

std::optional<uint32_t> Vfs::Core::ModeInsteadOfAcl(InodeId id, std::string_view value) {
  if (!meta.shared() || data.DirtyEnd(id) == 0) return std::nullopt;
  const auto acl = meta::ParseAcl(value);
  const auto inode = Attributes(id);
  if (!acl || !meta::IsMinimal(*acl) || !inode || !IsPlain(*inode)) return std::nullopt;
  return (inode->mode & S_ISVTX) | meta::ModeOf(*acl);
}

bool Vfs::Core::OwnerMayWait(const meta::SetAttrRequest& request) {
  const InodeId id = request.inode;
  if (options.kept_back == nullptr || !written.Get(id) || data.DirtyEnd(id) == 0) return false;
  const auto had = late.Get(id);
  if (!SetsOwner(request) && !(had && SetsOwner(*had))) return false;
  const auto inode = meta.GetInode(id);
  return inode && inode->length == 0 && inode->bytes == 0 && IsPlain(*inode) &&
         (request.mode.value_or(0) & (S_ISUID | S_ISGID)) == 0 && KeepBack(*inode);
}

bool Vfs::Core::LetOwnerWait(const meta::SetAttrRequest& request) {
  const InodeId id = request.inode;
  const auto stored = meta.GetInode(id);
  if (!stored) return false;
  const auto had = late.Get(id);
  meta::SetAttrRequest set = request;
  if (had) AddEarlier(*had, &set);
  if (!set.ctime) set.ctime = clock.Wall();
  if (!late.Put(id, set, /*wait=*/true, *stored)) return false;  // content is on its way without them
  if (OwnerMayWait(request)) return true;
  // Some has been stored without them meanwhile; or with them.
  if (!late.Take(id)) return true;
  if (had) late.PutBack(id, *had);
  return false;
}

Result<bool> Vfs::Core::SetWithContent(meta::SetAttrRequest* request) {
  const InodeId id = request->inode;
  bool noted = false;
  if (written.Get(id) && data.DirtyEnd(id) > 0) {
    ASSIGN_OR_RETURN(const meta::Inode inode, meta.GetInode(id));
    meta::SetAttrRequest set = *request;
    if (const auto had = late.Get(id)) AddEarlier(*had, &set);
    // As it is already: only the time of the change is new, and comes with the content. Set-id bits and
    // capabilities go all the same.
    const bool same = set.mode.value_or(inode.mode & 07777) == (inode.mode & 07777) &&
                      set.uid.value_or(inode.uid) == inode.uid && set.gid.value_or(inode.gid) == inode.gid;
    const bool times_only = same && (IsPlain(inode) || !(set.uid || set.gid || set.kill_suid_gid));
    if (times_only) set = {.inode = id, .atime = set.atime, .mtime = set.mtime};
    if (!set.ctime) set.ctime = clock.Wall();
    noted = late.Put(id, set, times_only, inode);  // else other content is on its way, and goes first
    if (noted && times_only && written.Get(id)) return true;
    (void)data.Flush(id, true);
  }
  const auto left = late.Take(id);
  if (noted && !left) return true;
  if (left) AddEarlier(*left, request);
  return false;
}

void Vfs::Core::SetWaiting(InodeId inode) {
  if (!late.GetWaiting(inode)) return;
  // In turn with content, which may take them along.
  (void)data.Change(inode, 0, 0, [&]() -> Status {
    const auto left = late.GetWaiting(inode);
    if (!left) return {};
    const auto set = meta.SetAttributes(*left);
    if (!set && set.error().code() != Code::kNotFound) return set.error();  // they wait on
    if (left->mtime) (void)written.Forget(inode);
    late.Settled(inode, *left);
    return {};
  });
}

void Vfs::Core::Dropped(InodeId inode) {
  if (data.DirtyEnd(inode) > 0) return;
  (void)written.Forget(inode);
  SetWaiting(inode);
}

Entry Vfs::Core::MakeEntry(meta::Inode inode, bool maybe_dirty) {
  refs.AddLookup(inode.id);
  if (inode.is_file() && maybe_dirty) {
    const Dirty dirty = DirtyOf(inode.id);
    if (auto again = meta.GetInode(inode.id)) inode = *std::move(again);
    ApplyDirty(&inode, dirty);
  }
  return {std::move(inode), true};
}

void Vfs::Core::AfterUnlink(const meta::Inode& inode) {
  if (inode.nlink == 0 && refs.MarkOrphan(inode.id)) Reclaim(inode.id);
}

void Vfs::Core::Reclaim(InodeId inode) {
  data.Forget(inode);
  (void)written.Forget(inode);
  (void)late.Take(inode);
  if (options.kept_back != nullptr) options.kept_back->Stored(inode);
  meta.ReleaseOrphan(inode);
}

bool Vfs::Core::Accessed(const meta::Inode& inode) {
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

Status Vfs::Core::CheckWritable(InodeId inode) const {
  if (options.read_only) return Code::kReadOnly;
  if (VirtualFiles::IsVirtual(inode)) return Code::kNotPermitted;
  return Status();
}

std::optional<VirtualFile> Vfs::Core::VirtualFileOf(InodeId parent, std::string_view name, bool bounded) {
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
  // A real one comes first: the root of this mount may be a directory of others.
  if (bounded ? root.HasEntry(name) : meta.Lookup(parent, name).has_value()) return std::nullopt;
  return named->file;
}

Status Vfs::Core::CheckNotVirtualName(InodeId parent, std::string_view name) {
  if (options.read_only) return Code::kReadOnly;
  if (VirtualFileOf(parent, name, /*bounded=*/false) || trash.IsName(parent, name))
    return Code::kNotPermitted;
  return Status();
}

Result<meta::Inode> Vfs::Core::Truncate(meta::SetAttrRequest request) {
  Result<meta::Inode> reply = Fail(Code::kInvalid);
  const uint64_t size = *request.size;
  RETURN_IF_ERROR(appender.Store(request.inode));
  // What stays of what was written goes first: the new length would show zeros if that were lost.
  if (size > 0 && data.DirtyEnd(request.inode) > 0) (void)FlushFirst(request.inode);
  const Status cut = data.Change(request.inode, size, ~uint64_t{0}, [&]() -> Status {
    ++CutsOf(request.inode);
    const auto waiting = late.GetWaiting(request.inode);
    if (waiting) {
      const auto mtime = request.mtime;  // the length changes the time anew
      AddEarlier(*waiting, &request);
      request.mtime = mtime;
    }
    uint64_t steps = 0;
    do {  // a file of very many records takes several steps
      reply = meta.SetAttributes(request);
      if (!reply) return reply.error();
      pages.Told(*reply);
      ++steps;
    } while (reply->length > size);
    if (waiting) late.Settled(request.inode, *waiting);
    if (options.kept_back != nullptr) options.kept_back->Changed(request.inode, size, steps, reply->version);
    return Status();
  });
  if (!cut.ok()) return Fail(cut);
  if (meta.shared()) Dropped(request.inode);
  // What was dirty beyond is gone.
  if (meta.tracks_usage()) (void)meta.AnnounceLength(request.inode, size, /*exactly=*/true);
  return reply;
}

Status Vfs::Core::TouchWritten(InodeId inode, bool kill_suid_gid) {
  Timestamp now = clock.Wall();
  auto r = meta.SetAttributes({.inode = inode, .mtime = now, .ctime = now, .kill_suid_gid = kill_suid_gid});
  return r ? Status() : r.error();
}

bool Vfs::Core::HasCapabilities(const meta::Inode& inode, HandleId handle) {
  constexpr Duration kKnown = std::chrono::seconds(1);
  if ((inode.flags & meta::kHasXattrs) == 0) return false;
  const auto file = files.Find(handle);
  const SteadyTime now = clock.Steady();
  if (file && file->plain_until.load() > now) return false;
  const auto value = meta.GetXattr(inode.id, "security.capability");
  const bool none = !value && value.error().code() == Code::kNoAttribute;
  if (none && file) file->plain_until = now + kKnown;
  return !none;
}

bool MayActAsOwner(const Caller& caller, const meta::Inode& inode, Capability instead) {
  if (caller.uid == 0 || caller.uid == inode.uid) return true;
  if (caller.pid == 0) return true;  // in another pid namespace: the kernel has asked already
  const std::string process = "/proc/" + std::to_string(caller.pid);
  uint64_t capabilities = 0;
  std::ifstream status(process + "/status");
  for (std::string line; std::getline(status, line);)
    if (line.starts_with("CapEff:")) capabilities = std::strtoull(line.c_str() + 7, nullptr, 16);
  if ((capabilities >> static_cast<int>(instead) & 1) == 0) return false;
  // In a user namespace it counts for the users that are in it: user_namespaces(7).
  std::ifstream map(process + "/uid_map");
  for (uint64_t inside, outside, n; map >> inside >> outside >> n;)
    if (inode.uid >= outside && inode.uid < outside + n) return true;
  return false;
}

bool InGroup(const Caller& caller, uint32_t gid) {
  if (caller.uid == 0 || caller.gid == gid) return true;
  // The kernel does not hand over supplementary groups; they matter rarely enough to look them up.
  std::ifstream status("/proc/" + std::to_string(caller.pid) + "/status");
  for (std::string line; std::getline(status, line);) {
    if (!line.starts_with("Groups:")) continue;
    std::istringstream groups(line.substr(7));
    for (uint32_t g; groups >> g;) {
      if (g == gid) return true;
    }
    break;
  }
  return false;
}

Result<meta::Inode> Vfs::Core::DropForeignSetgid(const Caller& caller, meta::Inode inode) {
  if (!inode.is_file() || (inode.mode & (S_ISGID | S_IXGRP)) != S_ISGID || InGroup(caller, inode.gid))
    return inode;
  return meta.SetAttributes({.inode = inode.id, .mode = inode.mode & 07777 & ~uint32_t{S_ISGID}});
}

Status Vfs::Core::SyncMeta(HandleId handle) {
  Status s = meta.Sync();
  const uint64_t lost = Losses();
  const auto file = lost == 0 ? nullptr : files.Find(handle);
  if (!file || file->lost_told.exchange(lost) == lost || !s.ok()) return s;
  return {Code::kIo, "changes that had been answered are lost, see the log"};
}

Result<Opened> Vfs::Core::MakeOpened(InodeId inode, int flags) {
  refs.AddOpen(inode, (flags & O_ACCMODE) != O_RDONLY);
  Opened opened;
  opened.handle = files.Add(inode, flags, Losses());
  // Where another mount appends too, only we know where the bytes go, not the kernel's pages.
  opened.direct = meta.shared() && (options.direct_io || (flags & O_APPEND) != 0);
  return opened;
}

Result<Opened> Vfs::Core::MakeOpenedFile(const meta::Inode& inode, int flags) {
  ASSIGN_OR_RETURN(Opened opened, MakeOpened(inode.id, flags));
  if (!meta.shared()) return opened;
  pages.NoteLost(meta.Lost());
  opened.keep_cache = pages.Open(inode, opened.handle);
  return opened;
}

}  // namespace curvefs::vfs
