#include "client/features/snapshots/snapshot_meta.h"

#include <algorithm>
#include <set>

#include "client/features/snapshots/snapshots.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"

namespace curvefs::client {
namespace {

// Any user can add parts by listing the views of many directories. The views stop at the lower limit, so that
// /.snapshots remains usable. The calls in progress can add more, for which the partition ids have space.
constexpr size_t kMaxPartsForViews = 1 << 19, kMaxParts = 1 << 20;
// The id of a view is that of its directory in this snapshot, which cannot exist.
constexpr SnapshotId kViewSnapshot{UINT32_MAX};

}  // namespace

void SnapshotMeta::RestoreParts(std::span<const Part> parts, std::function<void(Part)> on_new_part) {
  for (const auto& [snapshot, partition, top] : parts)
    (void)Present(snapshot, MakeInodeId(partition, 1), top);
  on_new_part_ = std::move(on_new_part);
}

std::unique_ptr<SnapshotMeta> SnapshotMeta::CopyWithPrivileges() {
  std::vector<Part> parts;
  {
    const MutexLock lock(mu_);
    parts = parts_;
  }
  auto copy = std::make_unique<SnapshotMeta>(live_, client_);
  copy->RestoreParts(parts, nullptr);
  copy->drops_privileges_ = false;
  copy->reader_ = reader_;
  return copy;
}

InodeId SnapshotMeta::Present(SnapshotId snapshot, InodeId inode, InodeId top) {
  if (!inode) return inode;
  if (snapshot == mounted_) return InodeId(inode.value + kMirrorOffset);
  const MutexLock lock(mu_);
  const PartitionId next(kFirstSnapshotPartition.value + static_cast<uint32_t>(parts_.size()));
  const auto [found, added] = partition_of_.try_emplace(Part(snapshot, PartitionOf(inode), top), next);
  if (added) parts_.push_back(found->first);
  if (added && on_new_part_) on_new_part_(found->first);
  CURVEFS_CHECK(found->second < kFirstMirrorPartition);
  return MakeInodeId(found->second, inode.value);
}

meta::Inode SnapshotMeta::Present(SnapshotId snapshot, meta::Inode inode, InodeId top) {
  if (drops_privileges_) DropPrivileges(&inode);
  const bool is_top = inode.id == (top ? top : live_.root());
  inode.id = Present(snapshot, inode.id, top);
  inode.parent = !is_top                  ? Present(snapshot, inode.parent, top)
                 : top                    ? Present(kViewSnapshot, top)
                 : IsSnapshotInode(root_) ? root_
                                          : kSnapshotsDirectory;
  return inode;
}

Result<SnapshotMeta::Origin> SnapshotMeta::OriginOf(InodeId id) {
  if (!IsSnapshotInode(id)) return Origin{SnapshotId(), id};
  if (mounted_ && IsMirrorInode(id)) return Origin{mounted_, InodeId(id.value - kMirrorOffset)};
  const size_t index = PartitionOf(id).value - kFirstSnapshotPartition.value;
  const MutexLock lock(mu_);
  if (index >= parts_.size()) return Fail(Code::kStale, "the inode is not in a snapshot");
  const auto& [snapshot, partition, top] = parts_[index];
  return Origin{snapshot, MakeInodeId(partition, id.value), top};
}

Result<meta::Inode> SnapshotMeta::FindDirectory(SnapshotId snapshot, InodeId dir, InodeId below) {
  const auto read = [&](const meta::Reader& reader) -> Result<meta::Inode> {
    ASSIGN_OR_RETURN(const meta::Inode found, reader.GetDirectory(dir));
    meta::Inode at = found;
    bool is_below = !below || below == dir;
    for (int depth = 0; at.nlink > 0 && at.id != kRootInode && depth < meta::kMaxAncestorWalk; ++depth) {
      if (at.id == live_.root()) break;
      ASSIGN_OR_RETURN(at, reader.GetInode(at.parent));
      is_below |= at.id == below;
    }
    if (at.nlink == 0 || at.id != live_.root()) return Fail(Code::kNotFound);
    if (is_below) return found;
    ASSIGN_OR_RETURN(is_below, reader_->WasBelow(snapshot, at.id, below));
    return is_below ? Result<meta::Inode>(found) : Fail(Code::kNotFound);
  };
  Result<meta::Inode> found = reader_->Read(snapshot, read);
  // kStale: the partition is newer than the snapshot. kAccessDenied: it was outside the token's directory.
  const Code code = StatusOnly(found).code();
  if (code != Code::kNotFound && code != Code::kStale && code != Code::kAccessDenied) return found;
  return Fail(Code::kNotFound, fmt::format("the {}directory did not exist when the snapshot was taken",
                                           dir == live_.root() ? "mounted " : ""));
}

Result<meta::Inode> SnapshotMeta::RootOf(const Named& named, InodeId top) {
  const SnapshotId id(named.snapshot.id());
  ASSIGN_OR_RETURN(meta::Inode root, FindDirectory(id, top ? top : live_.root(), named.owner));
  return Present(id, std::move(root), top);
}

// The inode is coherent, so its digest shows whether the cached catalog is current.
Result<std::shared_ptr<const proto::SnapshotCatalog>> SnapshotMeta::CatalogOf(const meta::Inode& dir) {
  constexpr size_t kMaxCachedCatalogs = 64;
  if (const MutexLock lock(mu_);
      catalogs_.contains(dir.id) && catalogs_[dir.id]->version() == dir.snapshots_digest)
    return catalogs_[dir.id];
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, ReadCatalog(client_, dir.id));
  const MutexLock lock(mu_);
  if (catalogs_.size() >= kMaxCachedCatalogs) catalogs_.clear();
  return catalogs_[dir.id] = std::make_shared<const proto::SnapshotCatalog>(std::move(catalog));
}

Result<std::vector<SnapshotMeta::Named>> SnapshotMeta::ListSnapshots(InodeId dir, bool with_whole,
                                                                     std::optional<std::string_view> only) {
  std::vector<Named> all;
  std::set<std::string> names;
  const auto add = [&](const proto::SnapshotCatalog& catalog, InodeId owner, bool is_above_mount) {
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (IsVisible(snapshot) && (!only || snapshot.name() == *only) && names.insert(snapshot.name()).second)
        all.push_back({snapshot, owner, is_above_mount});
    }
  };
  bool in_mount = true;
  for (int depth = 0; dir && depth < meta::kMaxAncestorWalk && (!only || all.empty()); ++depth) {
    const Result<meta::Inode> inode = live_.GetInode(dir);
    if (!inode && (inode.error().code() == Code::kNotFound || inode.error().code() == Code::kAccessDenied))
      break;
    if (!inode) return Fail(inode.error());
    if (inode->snapshots_digest != 0) {
      ASSIGN_OR_RETURN(const auto catalog, CatalogOf(*inode));
      add(*catalog, dir, !in_mount);
    }
    in_mount &= dir != live_.root();
    dir = dir == kRootInode ? InodeId() : inode->parent;
  }
  if (!with_whole) return all;
  ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, ReadCatalog(client_));
  add(catalog, InodeId(), false);
  return all;
}

Result<SnapshotMeta::Named> SnapshotMeta::FindSnapshot(InodeId dir, std::string_view name) {
  ASSIGN_OR_RETURN(const std::vector<Named> found, ListSnapshots(dir, /*with_whole=*/false, name));
  if (!found.empty()) return found.front();
  ASSIGN_OR_RETURN(proto::Snapshot whole, client::FindSnapshot(client_, name));
  return Named{std::move(whole)};
}

// Each path walk through a view calls this. The name of a snapshot is cached under a lease, unlike the
// catalog.
Result<meta::Inode> SnapshotMeta::FindView(InodeId dir) {
  if (IsSnapshotInode(dir)) return Fail(Code::kNotFound);
  ASSIGN_OR_RETURN(const std::vector<Named> all, ListSnapshots(dir, /*with_whole=*/false));
  for (size_t i = 0; i < all.size(); ++i) {
    const bool is_newest = i + 1 == all.size() || all[i + 1].owner != all[i].owner;
    if (is_newest && FindDirectory(SnapshotId(all[i].snapshot.id()), dir, all[i].owner))
      return GetInode(Present(kViewSnapshot, dir));
  }
  std::string name;
  {
    const MutexLock lock(mu_);
    name = newest_name_;
  }
  const Result<SnapshotId> known = name.empty() ? Fail(Code::kNotFound) : client_.ResolveName(name);
  if (!known || !FindDirectory(*known, dir)) {
    ASSIGN_OR_RETURN(const proto::SnapshotCatalog catalog, ReadCatalog(client_));
    const proto::Snapshot* newest = nullptr;
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      if (IsVisible(snapshot) && (newest == nullptr || snapshot.id() > newest->id())) newest = &snapshot;
    }
    if (newest == nullptr) return Fail(Code::kNotFound);
    RETURN_IF_ERROR(StatusOnly(FindDirectory(SnapshotId(newest->id()), dir)));
    const MutexLock lock(mu_);
    newest_name_ = newest->name();
  }
  return GetInode(Present(kViewSnapshot, dir));
}

Result<InodeId> SnapshotMeta::FormerParentOf(InodeId entry) {
  ASSIGN_OR_RETURN(const Origin origin, OriginOf(entry));
  ASSIGN_OR_RETURN(const meta::Inode dir, FindDirectory(origin.snapshot, origin.inode));
  return Present(origin.snapshot, dir.parent);
}

bool SnapshotMeta::IsView(InodeId id) {
  return OriginOf(id).value_or(Origin()).snapshot == kViewSnapshot;
}

Status SnapshotMeta::MountSnapshot(std::string_view name) {
  // The first part records the mounted snapshot. Its name may belong to another snapshot by now.
  Result<Origin> first = OriginOf(MakeInodeId(kFirstSnapshotPartition, 1));
  if (!first) {
    ASSIGN_OR_RETURN(const Named named, FindSnapshot(live_.root(), name));
    ASSIGN_OR_RETURN(const meta::Inode root, RootOf(named, InodeId()));
    first = OriginOf(root.id);
  }
  mounted_ = first->snapshot;
  drops_privileges_ = false;
  root_ = Present(mounted_, live_.root());
  return {};
}

template <typename Op>
Result<typename Op::Reply> SnapshotMeta::ReadSnapshotsDirectory(const Op& op, InodeId top) {
  if constexpr (std::is_same_v<Op, meta::GetInodeOp>) {
    // A link count of 1 means that the number of subdirectories is unknown.
    return meta::Inode{.id = op.inode,
                       .mode = S_IFDIR | 0555,
                       .nlink = 1,
                       .atime = started_,
                       .mtime = started_,
                       .ctime = started_,
                       .parent = top ? top : root_};
  } else if constexpr (std::is_same_v<Op, meta::LookupOp>) {
    ASSIGN_OR_RETURN(auto found, ListSnapshots(top ? top : live_.root(), /*with_whole=*/false, op.name));
    if (found.empty()) {
      ASSIGN_OR_RETURN(const SnapshotId id, client_.ResolveName(op.name));
      found.emplace_back().snapshot.set_id(id.value);
    }
    return RootOf(found.front(), top);
  } else if constexpr (std::is_same_v<Op, meta::ReadDirOp>) {
    ASSIGN_OR_RETURN(std::vector<Named> all, ListSnapshots(top ? top : live_.root()));
    std::ranges::stable_sort(all, {}, [](const Named& named) { return named.snapshot.id(); });
    std::vector<meta::DirEntry> entries;
    for (uint64_t cookie = 0; const Named& named : all) {
      // A directory and its ancestors can share a cut.
      cookie = std::max(cookie + 1, meta::kMaxReservedCookie + (uint64_t{named.snapshot.id()} << 8));
      if (cookie <= op.cookie || entries.size() == op.max_entries) continue;
      const auto root = RootOf(named, top);
      if (root) entries.push_back({named.snapshot.name(), {root->id, S_IFDIR >> 12}, cookie, *root});
      if (!root && root.error().code() != Code::kNotFound) return Fail(root.error());
    }
    return entries;
  } else if constexpr (std::is_same_v<Op, meta::GetXattrOp>) {
    return Fail(Code::kNoAttribute);
  } else {
    return typename Op::Reply();
  }
}

template <typename Op>
Result<typename Op::Reply> SnapshotMeta::Run(const Op& op) {
  if constexpr (meta::kIsMutation<Op> || std::is_same_v<Op, meta::ListTrashOp> ||
                std::is_same_v<Op, meta::PeekInodeOp>) {
    return Fail(IsSnapshotInode(op.routing_inode()) ? Code::kReadOnly : Code::kCrossDevice);
  } else {
    if (IsTrashInode(op.routing_inode())) return trash_.Read(op);
    if (std::is_same_v<Op, meta::LookupOp> || std::is_same_v<Op, meta::ReadDirOp>) {
      const Origin at = OriginOf(op.routing_inode()).value_or(Origin());
      const MutexLock lock(mu_);
      if (parts_.size() >= (at.top || at.snapshot == kViewSnapshot ? kMaxPartsForViews : kMaxParts))
        return Fail(Code::kNoMemory, "this mount has no inode numbers left for snapshots; mount it again");
    }
    if (op.routing_inode() == kSnapshotsDirectory) return ReadSnapshotsDirectory(op, InodeId());
    ASSIGN_OR_RETURN(const Origin origin, OriginOf(op.routing_inode()));
    if (origin.snapshot == kViewSnapshot) return ReadSnapshotsDirectory(op, origin.inode);
    Op real = op;
    if constexpr (std::is_same_v<Op, meta::ReadDirOp>) {
      real.dir = origin.inode;
      ASSIGN_OR_RETURN(auto entries, reader_->List(origin.snapshot, real));
      for (meta::DirEntry& entry : entries) {
        entry.dentry.inode = Present(origin.snapshot, entry.dentry.inode, origin.top);
        if (entry.inode.id) entry.inode = Present(origin.snapshot, std::move(entry.inode), origin.top);
      }
      return entries;
    } else if constexpr (std::is_same_v<Op, meta::LookupOp>) {
      ASSIGN_OR_RETURN(meta::Inode inode, reader_->Lookup(origin.snapshot, origin.inode, real.name));
      return Present(origin.snapshot, std::move(inode), origin.top);
    } else {
      real.inode = origin.inode;
      auto reply =
          reader_->Read(origin.snapshot, [&](const meta::Reader& reader) { return real.Evaluate(reader); });
      if constexpr (std::is_same_v<typename Op::Reply, meta::Inode>) {
        if (reply) return Present(origin.snapshot, *std::move(reply), origin.top);
      } else if constexpr (std::is_same_v<Op, meta::GetXattrOp>) {
        if (drops_privileges_ && op.name.view() == kCapabilityXattr) return Fail(Code::kNoAttribute);
      } else if constexpr (std::is_same_v<Op, meta::ListXattrsOp>) {
        if (drops_privileges_ && reply) return WithoutCapability(*std::move(reply));
      }
      return reply;
    }
  }
}

Result<meta::CloneReply> SnapshotMeta::Run(const meta::CloneRangeOp& op) {
  if (IsSnapshotInode(op.to)) return Fail(Code::kReadOnly);
  if (IsTrashInode(op.from)) return Fail(Code::kCrossDevice);
  ASSIGN_OR_RETURN(const Origin origin, OriginOf(op.from));
  meta::CloneRangeOp real = op;
  real.from = origin.inode;
  real.from_snapshot = origin.snapshot;
  if (!client_.confined()) return live_.Execute(real);
  ASSIGN_OR_RETURN(const auto proofs, reader_->Prove(origin.snapshot, {&origin.inode, 1}));
  real.from_mac = proofs.front().mac();
  auto reply = live_.Execute(real);
  if (reply || reply.error().code() != Code::kAccessDenied) return reply;
  return Fail(Code::kCrossDevice,
              "the metaserver does not let a token for a directory share data with a snapshot");
}

InodeId SnapshotMeta::ViewAt(InodeId parent, std::string_view name) const {
  if (parent != root_) return {};
  if (name == kSnapshotsName) return kSnapshotsDirectory;
  return name == kTrashName && parent == live_.root() && shows_whole_fs() ? kTrashDirectory : InodeId();
}

Result<meta::AnyReply> SnapshotMeta::ExecuteAny(const meta::AnyOp& any) {
  return std::visit(
      [&]<typename Op>(const Op& op) -> Result<meta::AnyReply> {
        if (std::ranges::any_of(op.operands(), &IsSnapshotInode, &meta::Operand::inode)) return Run(op);
        // A real entry takes precedence. It can exist if this mount's root is a subdirectory for other
        // mounts.
        if constexpr (std::is_same_v<Op, meta::LookupOp>) {
          if (const InodeId view = ViewAt(op.parent, op.name)) {
            const auto real = live_.Execute(op);
            return real || real.error().code() != Code::kNotFound ? real : GetInode(view);
          }
        } else if constexpr (std::is_same_v<Op, meta::RenameOp>) {
          if (ViewAt(op.new_parent, op.new_name)) return Fail(Code::kNotPermitted);
        }
        return live_.ExecuteAny(any);
      },
      any);
}

Result<std::vector<meta::ChunkRecord>> SnapshotMeta::GetChunkRecords(InodeId inode, uint64_t offset,
                                                                     uint64_t len) {
  if (!IsSnapshotInode(inode)) return live_.GetChunkRecords(inode, offset, len);
  if (IsTrashInode(inode)) return trash_.GetChunkRecords(inode, offset, len);
  ASSIGN_OR_RETURN(const Origin origin, OriginOf(inode));
  return reader_->GetChunkRecords(origin.snapshot, origin.inode, offset, len);
}

}  // namespace curvefs::client
