#include "client/vfs/attribute_calls.h"

#include <algorithm>

#include "client/vfs/process_info.h"
#include "common/base/foreign_object.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "meta/model/acl.h"
#include "meta/model/ops/protection.h"
#include "store/cloud/encoding.h"

namespace curvefs::vfs {
namespace {

// A virtual extended attribute that describes, in JSON, where the file's data is stored.
constexpr std::string_view kInodeXattr = "curvefs.inode";
// Virtual extended attributes with the recursive usage of a directory, such as curvefs.dir.rfiles.
constexpr std::string_view kUsagePrefix = "curvefs.dir.";

// Accepts the namespaces of xattr(7). In the "system" namespace, only ACLs are supported.
Status CheckXattrName(std::string_view name) {
  if (name == meta::kAclAccess || name == meta::kAclDefault) return Status();
  for (std::string_view prefix : {"user.", "trusted.", "security."}) {
    if (name.starts_with(prefix)) return name.size() > prefix.size() ? Status() : Status(Code::kInvalid);
  }
  return Code::kNotSupported;
}

// Only the superuser sees the names of the trusted namespace (xattr(7)). Internal names are hidden.
std::string VisibleXattrs(std::string_view names, bool is_root) {
  std::string out;
  for (size_t at = 0; at < names.size();) {
    std::string_view name = names.substr(at, names.find('\0', at) - at);
    if (!name.starts_with("curvefs.") && (is_root || !name.starts_with("trusted.")))
      out.append(name).push_back('\0');
    at += name.size() + 1;
  }
  return out;
}

// Lists the ranges of the volume that hold the record's data. If the object is compressed or encrypted, lists
// those of the whole object.
std::string DescribeLocation(const meta::ChunkRecord& record) {
  constexpr size_t kMaxListedExtents = 6;
  const VolumeLocation& location = record.location;
  const VolumeExtents extents = location.data_bytes == record.object_size
                                    ? SliceExtents(location.extents, record.object_offset, record.len)
                                    : SliceExtents(location.extents, 0, location.data_bytes);
  if (extents.empty()) return {};
  std::string out = fmt::format(R"(,"volume_offset":{},"volume_extent_count":{},"volume_extents":[)",
                                extents.front().offset, extents.size());
  for (size_t i = 0; i < std::min(extents.size(), kMaxListedExtents); ++i)
    out += fmt::format("{}[{},{}]", i > 0 ? "," : "", extents[i].offset, extents[i].length);
  return out + "]";
}

// Lists as many records as fit in an attribute value. `more` means that `records` is already incomplete.
std::string DescribeInode(FsId fs, const Layout& layout, const meta::Inode& inode,
                          const std::vector<meta::ChunkRecord>& records, bool more) {
  constexpr size_t kMaxListBytes =
      kMaxXattrValue - 1024;  // Leaves space for one more record and the trailer.
  std::string out = fmt::format(R"({{"inode":{},"partition":{},"length":{},"bytes":{},"records":[)",
                                InodeNumberOf(inode.id), PartitionOf(inode.id), inode.length, inode.bytes);
  bool first = true;
  for (const auto& r : records) {
    const bool full = out.size() + 3 * r.foreign.size() > kMaxListBytes;
    more |= full;
    if (full) break;
    if (!first) out += ',';
    first = false;
    out += fmt::format(R"({{"offset":{},"len":{},"chunk":{})", r.offset, r.len, layout.ChunkOf(r.offset));
    if (r.in_object()) {
      store::ObjectName name{r.object_id, r.block, r.compaction, fs, r.object_inode};
      out += fmt::format(R"(,"kind":"object","object":"{}","object_offset":{})", name.ToString(),
                         r.object_offset);
      if (!r.location.empty()) out += DescribeLocation(r);
    } else if (const auto foreign = ForeignObject::Decode(r.foreign)) {
      out += fmt::format(R"(,"kind":"imported","object":"{}","object_offset":{})",
                         store::cloud::UriEncode(foreign->key, /*keep_slash=*/true), r.object_offset);
    } else {
      out += r.is_inline() ? ",\"kind\":\"inline\"" : ",\"kind\":\"zeros\"";
    }
    out += '}';
  }
  return out + (more ? "],\"truncated\":true}" : "]}");
}

}  // namespace

Result<meta::Inode> AttributeCalls::GetAttr(InodeId inode) {
  state_.Count(OperationKind::kGetAttr);
  if (inode == meta_.root()) return state_.root.GetInode();
  return attributes_.Get(inode);
}

Result<meta::Inode> AttributeCalls::SetAttributes(const Caller& caller, InodeId id, const SetAttr& change) {
  state_.Count(OperationKind::kSetAttr);
  RETURN_IF_ERROR(state_.CheckWritable(id));
  const NodeRef node = nodes_.Activate(id);
  RETURN_IF_ERROR(state_.appender.Store(*node));
  if (change.what & SetAttr::kCtime)
    state_.clock.ObserveKernelTime(change.ctime);  // Only the kernel can set the ctime.
  Timestamp now = state_.clock.Wall();
  meta::SetAttrOp request{.inode = id};
  if (change.what & SetAttr::kMode) request.mode = change.mode;
  if (change.what & SetAttr::kUid) request.uid = change.uid;
  if (change.what & SetAttr::kGid) request.gid = change.gid;
  if (change.what & SetAttr::kAtime) request.atime = change.atime;
  if (change.what & SetAttr::kAtimeNow) request.atime = now;
  if (change.what & SetAttr::kMtime) request.mtime = change.mtime;
  if (change.what & SetAttr::kMtimeNow) request.mtime = now;
  if (change.what & SetAttr::kCtime) request.ctime = change.ctime;
  request.kill_suid_gid = (change.what & SetAttr::kKillSuidGid) != 0;
  const bool resized = (change.what & SetAttr::kSize) != 0;
  if (!resized)
    (void)durability_.CommitDeferredLength(*node);  // It would undo a concurrent change of the times.
  // The metadata operation checks this too, but it may be deferred, and it cannot recognize the present time.
  ASSIGN_OR_RETURN(const meta::Inode committed, meta_.GetInode(id));
  if ((committed.flags & meta::kSuperseded) != 0 && !change.by_handle) return Fail(Code::kStale);
  if (!meta::CheckUnprotected(committed).ok()) {
    // The kernel sends the times of earlier writes, and would fail close(2) if they were refused.
    const bool after_writes = change.what == (SetAttr::kMtime | SetAttr::kCtime) &&
                              change.mtime == change.ctime && change.by_handle;
    if (after_writes && !meta::CheckNotImmutable(committed).ok()) return attributes_.Get(id);
    // Linux allows setting both times of an append-only inode to the present, but not just one.
    if (!after_writes && request.atime.has_value() != request.mtime.has_value())
      return Fail(Code::kNotPermitted);
    if (!request.ctime) request.ctime = now;
    RETURN_IF_ERROR(meta::CheckProtection(committed, request));
  }
  // After each unlink(2), the kernel sends the file's new ctime. It is not worth storing if nothing can read
  // it.
  if (committed.nlink == 0 && change.what == (SetAttr::kMtime | SetAttr::kCtime) &&
      change.mtime == committed.mtime && !nodes_.IsOpen(*node))
    return attributes_.Get(*node);
  auto check_owner = [&]() -> Status {
    if (!request.uid && !request.gid && !meta_.shared()) return {};
    ASSIGN_OR_RETURN(const meta::Inode current, attributes_.Get(id));
    // The kernel checked permissions against its cached owner, but another mount may have changed the owner
    // since. Clearing set-id bits is exempt: kernels before 5.12 do that on behalf of a writer, who need not
    // own the file.
    const uint32_t mode = current.mode & 07777;
    const bool drops_bits = request.mode && (*request.mode & mode) == *request.mode &&
                            (*request.mode | S_ISUID | S_ISGID) == (mode | S_ISUID | S_ISGID);
    const bool as_owner =
        (request.mode && !drops_bits) || (change.what & (SetAttr::kAtime | SetAttr::kMtime)) != 0;
    const Capability instead = as_owner ? Capability::kFowner : Capability::kChown;
    if (meta_.shared() && (as_owner || request.uid || request.gid)) {
      if (!caller.may_be_mapped && !MayActAsOwner(caller, current, instead)) return Code::kNotPermitted;
      // For a path, the kernel then looks the inode up again and repeats its check.
      if (change.checked_owner.value_or(current.uid) != current.uid && Identify(caller).uid != 0)
        return Code::kStale;
    }
    if (request.uid || request.gid) request.caller_in_group = InGroup(caller, current.gid);
    return {};
  };
  // Flush first, which can be slow, so that the ownership check below is not stale when it is used.
  if (caller.uid != 0 && (request.mode || request.uid || request.gid) && node->GetUncommitted().written &&
      !meta_.IsDelegated(id))
    attributes_.FlushAttributes(*node);
  // The new owner's quota must count the buffered data now, or it could refuse that data later.
  if ((request.uid || request.gid) && node->GetUncommitted().end > 0 && meta_.quotas().HasQuotas(id)) {
    ASSIGN_OR_RETURN(const meta::Inode current, meta_.GetInode(id));
    if (request.uid.value_or(current.uid) != current.uid || request.gid.value_or(current.gid) != current.gid)
      RETURN_IF_ERROR(durability_.FlushFirst(*node));
  }
  RETURN_IF_ERROR(check_owner());
  ASSIGN_OR_RETURN(const bool with_data,
                   !resized && meta_.shared() ? attributes_.SetAttributesWithData(*node, &request) : false);
  Result<meta::Inode> inode = Fail(Code::kInvalid);
  if (resized) {
    request.size = change.size;
    inode = extents_.Truncate(*node, request, change.handle);
    if (inode && request.kill_suid_gid) inode = attributes_.DropForeignSetgid(caller, *std::move(inode));
    if (inode) inode = attributes_.View(*node, [&] { return inode; });
  } else if (with_data) {
    inode = attributes_.Get(*node);
  } else {
    // The mutation supersedes some of the uncommitted state, but a flush may commit the rest meanwhile.
    const bool dirty = node->GetUncommitted().end > 0;
    inode = attributes_.ExecuteSetAttr(*node, request);
    if (inode && dirty) inode = attributes_.Get(*node);
  }
  if (inode) nodes_.NoteChange(*node, {});
  return inode;
}

Status AttributeCalls::SetProtection(InodeId id, uint32_t flags) {
  state_.Count(OperationKind::kSetAttr);
  RETURN_IF_ERROR(state_.CheckWritable(id));
  RETURN_IF_ERROR(durability_.Store(*nodes_.Activate(id), /*for_writer=*/false));
  const auto set = meta_.Execute(meta::SetAttrOp{.inode = id, .protection = flags});
  if (set) nodes_.NoteChange(id);
  return StatusOnly(set);
}

Status AttributeCalls::SetXattr(const Caller& caller, InodeId inode, std::string_view name,
                                std::string_view value, bool create, bool replace, bool kill_sgid) {
  state_.Count(OperationKind::kSetXattr);
  RETURN_IF_ERROR(state_.CheckWritable(inode));
  if (name.starts_with("curvefs.")) return Code::kNotPermitted;
  RETURN_IF_ERROR(CheckXattrName(name));
  const NodeRef node = nodes_.Activate(inode);
  if (name == meta::kAclAccess && node->HasWriters()) node->acl_changed = true;
  // `cp -p` sets the mode through a minimal ACL. As a mode change, it can be committed with the file data.
  if (const auto mode =
          name == meta::kAclAccess && !replace ? attributes_.ModeInsteadOfAcl(*node, value) : std::nullopt) {
    const auto set = SetAttributes(caller, inode, {.what = SetAttr::kMode, .mode = *mode});
    return StatusOnly(set);
  }
  // An ACL changes the mode, and a change of owner removes capabilities, so deferred attributes must be
  // committed first.
  if (!name.starts_with("user.") && node->GetUncommitted().attributes) attributes_.FlushAttributes(*node);
  auto r = meta_.Execute(meta::SetXattrOp{.inode = inode,
                                          .name = name,
                                          .value = value,
                                          .create = create,
                                          .replace = replace,
                                          .kill_sgid = kill_sgid});
  if (r) nodes_.NoteChange(*node, {});
  return StatusOnly(r);
}

Result<std::string> AttributeCalls::GetXattr(InodeId id, std::string_view name) {
  state_.Count(OperationKind::kGetXattr);
  if (VirtualFiles::IsVirtual(id)) return Fail(Code::kNoAttribute);
  if (name == kInodeXattr) {
    ASSIGN_OR_RETURN(meta::Inode inode, attributes_.Get(id));
    std::vector<meta::ChunkRecord> records;
    constexpr uint64_t kMaxScannedBytes = uint64_t{16} << 30;  // Limits the scan of a file with more data.
    const uint64_t length = inode.bytes > kMaxScannedBytes ? kMaxScannedBytes : inode.length;
    if (inode.is_file()) {
      ASSIGN_OR_RETURN(records, meta_.GetChunkRecords(id, 0, length));
    }
    return DescribeInode(meta_.object_fs(), state_.layout, inode, records, length < inode.length);
  }
  if (name.starts_with(kUsagePrefix)) {
    const std::string_view what = name.substr(kUsagePrefix.size());
    ASSIGN_OR_RETURN(meta::Inode inode, meta_.GetInode(id));
    if (!inode.is_dir()) return Fail(Code::kNoAttribute);
    if (what != "rfiles" && what != "rsubdirs" && what != "rbytes" && what != "rentries")
      return Fail(Code::kNoAttribute);
    ASSIGN_OR_RETURN(client::DirUsage u, state_.admin.DirectoryUsage(id));
    return std::to_string(what == "rfiles"     ? u.files
                          : what == "rsubdirs" ? u.subdirs
                          : what == "rbytes"   ? u.bytes
                                               : u.entries());
  }
  RETURN_IF_ERROR(CheckXattrName(name));
  if (id == meta_.root() && name == meta::kAclAccess) return state_.root.GetAccessAcl();
  return meta_.Execute(meta::GetXattrOp{id, name});
}

Result<std::string> AttributeCalls::ListXattr(const Caller& caller, InodeId inode) {
  state_.Count(OperationKind::kListXattr);
  if (VirtualFiles::IsVirtual(inode)) return std::string();
  ASSIGN_OR_RETURN(std::string names, meta_.Execute(meta::ListXattrsOp{inode}));
  return VisibleXattrs(names, names.contains("trusted.") && Identify(caller).uid == 0);
}

Status AttributeCalls::RemoveXattr(const Caller&, InodeId inode, std::string_view name) {
  state_.Count(OperationKind::kRemoveXattr);
  RETURN_IF_ERROR(state_.CheckWritable(inode));
  RETURN_IF_ERROR(CheckXattrName(name));
  auto r = meta_.Execute(meta::RemoveXattrOp{inode, name});
  if (r) nodes_.NoteChange(inode);
  return StatusOnly(r);
}

Result<StatFs> AttributeCalls::GetStatFs(InodeId inode) {
  state_.Count(OperationKind::kStatFs);
  // Read before the usage, so that data stored in between is not missed.
  const uint64_t dirty_bytes = state_.data.unstored_bytes();
  ASSIGN_OR_RETURN(const DiskSpace space, state_.objects.Space());
  ASSIGN_OR_RETURN(const client::MetaUsage usage, meta_.quotas().Usage());
  auto left = [](uint64_t limit, uint64_t used) { return limit > used ? limit - used : 0; };
  std::vector<client::Limit> limits;
  if (!VirtualFiles::IsVirtual(inode)) limits = meta_.LimitsAbove(inode);
  // Without announced lengths, the file system's usage covers stored data only.
  if (!limits.empty() && limits.back().dir == kRootInode && !meta_.quotas().tracks_usage())
    limits.back().used.bytes += dirty_bytes;
  auto bytes = std::ranges::find_if(limits, [](const client::Limit& l) { return l.quota.bytes > 0; });

  StatFs s{.total_bytes = space.total_bytes, .free_bytes = left(space.free_bytes, dirty_bytes)};
  // A bucket has a nominal size and reports all of it as free. The bytes in use are those of the metadata,
  // and the nominal size must restrict neither them nor a limit.
  if (space.free_bytes == space.total_bytes) {
    const uint64_t used_bytes = usage.bytes + dirty_bytes;
    s.total_bytes = std::max(space.total_bytes, 2 * used_bytes);
    s.free_bytes = bytes != limits.end() ? bytes->quota.bytes : s.total_bytes - used_bytes;
  }
  // An inode takes space only in the metadata; this estimates how many more would fit.
  constexpr uint64_t kInodeBytes = 512;
  s.free_inodes = space.free_bytes / kInodeBytes;
  s.total_inodes = usage.inodes + s.free_inodes;
  // Every quota bounds the free space. The nearest one determines the total.
  for (const client::Limit& l : limits) {
    if (l.quota.bytes > 0) s.free_bytes = std::min(s.free_bytes, left(l.quota.bytes, l.used.bytes));
    if (l.quota.inodes > 0) s.free_inodes = std::min(s.free_inodes, left(l.quota.inodes, l.used.entries()));
  }
  if (bytes != limits.end()) s.total_bytes = bytes->quota.bytes;
  auto inodes = std::ranges::find_if(limits, [](const client::Limit& l) { return l.quota.inodes > 0; });
  if (inodes != limits.end()) s.total_inodes = inodes->used.entries() + s.free_inodes;
  return s;
}

}  // namespace curvefs::vfs
