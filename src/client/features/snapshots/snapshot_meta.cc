#include "client/features/snapshots/snapshot_meta.h"

#include <algorithm>

#include "client/features/snapshots/snapshots.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"

namespace curvefs::client {
namespace {

// The calls in progress can add more, for which the range of partition ids has ample space.
constexpr size_t kMaxSnapshotParts = 1 << 19;

}  // namespace

void SnapshotMeta::RestoreParts(std::span<const Part> parts, std::function<void(Part)> on_new_part) {
  for (const auto& [snapshot, partition] : parts) (void)Present(snapshot, MakeInodeId(partition, 1));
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
  return copy;
}

InodeId SnapshotMeta::Present(SnapshotId snapshot, InodeId inode) {
  if (!inode) return inode;
  if (snapshot == mounted_) return InodeId(inode.value + kMirrorOffset);
  const MutexLock lock(mu_);
  const PartitionId next(kFirstSnapshotPartition.value + static_cast<uint32_t>(parts_.size()));
  const auto [found, added] = partition_of_.try_emplace({snapshot, PartitionOf(inode)}, next);
  if (added) parts_.push_back(found->first);
  if (added && on_new_part_) on_new_part_(found->first);
  CURVEFS_CHECK(found->second < kFirstMirrorPartition);
  return MakeInodeId(found->second, inode.value);
}

meta::Inode SnapshotMeta::Present(SnapshotId snapshot, meta::Inode inode) {
  if (drops_privileges_) DropPrivileges(&inode);
  const bool is_top = inode.id == live_.root();
  inode.id = Present(snapshot, inode.id);
  inode.parent = !is_top                  ? Present(snapshot, inode.parent)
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
  return Origin{parts_[index].first, MakeInodeId(parts_[index].second, id.value)};
}

Result<meta::Inode> SnapshotMeta::RootOf(SnapshotId id, std::string_view name) {
  const auto root =
      reader_.Read(id, [&](const meta::Reader& reader) { return reader.GetInode(live_.root()); });
  if (root && root->nlink > 0) return Present(id, *root);
  if (!root && root.error().code() != Code::kNotFound && root.error().code() != Code::kStale) return root;
  return Fail(Code::kNotFound,
              fmt::format("the mounted directory did not exist when the snapshot '{}' was taken", name));
}

Status SnapshotMeta::MountSnapshot(std::string_view name) {
  // The first part records the mounted snapshot. Its name may belong to another snapshot by now.
  Result<Origin> first = OriginOf(MakeInodeId(kFirstSnapshotPartition, 1));
  if (!first) {
    ASSIGN_OR_RETURN(const proto::Snapshot snapshot, FindSnapshot(client_, name));
    ASSIGN_OR_RETURN(const meta::Inode root, RootOf(SnapshotId(snapshot.id()), name));
    first = OriginOf(root.id);
  }
  mounted_ = first->snapshot;
  drops_privileges_ = false;
  root_ = Present(mounted_, live_.root());
  return {};
}

template <typename Op>
Result<typename Op::Reply> SnapshotMeta::ReadSnapshotsDirectory(const Op& op) {
  if constexpr (std::is_same_v<Op, meta::GetInodeOp>) {
    // A link count of 1 means that the number of subdirectories is unknown.
    return meta::Inode{.id = kSnapshotsDirectory,
                       .mode = S_IFDIR | 0555,
                       .nlink = 1,
                       .atime = started_,
                       .mtime = started_,
                       .ctime = started_,
                       .parent = root_};
  } else if constexpr (std::is_same_v<Op, meta::LookupOp>) {
    ASSIGN_OR_RETURN(const SnapshotId id, client_.ResolveName(op.name));
    return RootOf(id, op.name);
  } else if constexpr (std::is_same_v<Op, meta::ReadDirOp>) {
    ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, ReadCatalog(client_));
    std::ranges::sort(*catalog.mutable_snapshot(), {}, &proto::Snapshot::id);
    std::vector<meta::DirEntry> entries;
    for (const proto::Snapshot& snapshot : catalog.snapshot()) {
      const uint64_t cookie = meta::kMaxReservedCookie + snapshot.id();
      if (!IsVisible(snapshot) || cookie <= op.cookie || entries.size() == op.max_entries) continue;
      const auto root = RootOf(SnapshotId(snapshot.id()), snapshot.name());
      if (root) entries.push_back({snapshot.name(), {root->id, S_IFDIR >> 12}, cookie, *root});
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
      const MutexLock lock(mu_);
      if (parts_.size() >= kMaxSnapshotParts)
        return Fail(Code::kNoMemory, "this mount has no inode numbers left for snapshots; mount it again");
    }
    if (op.routing_inode() == kSnapshotsDirectory) return ReadSnapshotsDirectory(op);
    ASSIGN_OR_RETURN(const Origin origin, OriginOf(op.routing_inode()));
    Op real = op;
    if constexpr (std::is_same_v<Op, meta::ReadDirOp>) {
      real.dir = origin.inode;
      ASSIGN_OR_RETURN(auto entries, reader_.List(origin.snapshot, real));
      for (meta::DirEntry& entry : entries) {
        entry.dentry.inode = Present(origin.snapshot, entry.dentry.inode);
        if (entry.inode.id) entry.inode = Present(origin.snapshot, std::move(entry.inode));
      }
      return entries;
    } else if constexpr (std::is_same_v<Op, meta::LookupOp>) {
      ASSIGN_OR_RETURN(meta::Inode inode, reader_.Lookup(origin.snapshot, origin.inode, real.name));
      return Present(origin.snapshot, std::move(inode));
    } else {
      real.inode = origin.inode;
      auto reply =
          reader_.Read(origin.snapshot, [&](const meta::Reader& reader) { return real.Evaluate(reader); });
      if constexpr (std::is_same_v<typename Op::Reply, meta::Inode>) {
        if (reply) return Present(origin.snapshot, *std::move(reply));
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
  auto reply = live_.Execute(real);
  if (reply || reply.error().code() != Code::kAccessDenied) return reply;
  return Fail(Code::kCrossDevice,
              "a token for a directory cannot share data with a snapshot; copy it with cp");
}

InodeId SnapshotMeta::ViewAt(InodeId parent, std::string_view name) const {
  if (parent != root_) return {};
  if (name == kSnapshotsName) return kSnapshotsDirectory;
  return name == kTrashName && parent == kRootInode ? kTrashDirectory : InodeId();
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
  return reader_.GetChunkRecords(origin.snapshot, origin.inode, offset, len);
}

}  // namespace curvefs::client
