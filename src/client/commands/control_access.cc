#include "client/commands/control_access.h"

#include <algorithm>
#include <map>
#include <set>

#include "client/assembly/file_system.h"
#include "client/features/snapshots/snapshot_meta.h"
#include "client/features/snapshots/snapshots.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/printable.h"

namespace curvefs::fs {
namespace {

bool HasOperandKind(const ControlValue& value, ControlCommand::Kind kind) {
  const auto* text = std::get_if<std::string>(&value);
  switch (kind) {
    case ControlCommand::kFlag:
      return std::holds_alternative<bool>(value);
    case ControlCommand::kNumber:
    case ControlCommand::kInode:
    case ControlCommand::kInnerInode:
      return std::holds_alternative<uint64_t>(value);
    case ControlCommand::kInodes:
      return std::holds_alternative<std::vector<uint64_t>>(value);
    case ControlCommand::kBytes:
      return text != nullptr;
    case ControlCommand::kEntryName:
      return text != nullptr && !text->contains('/') && !text->contains('\0') &&
             !std::set<std::string_view>{"", ".", "..", client::kSnapshotsName, client::kTrashName}.contains(
                 *text) &&
             !text->starts_with(".curvefs.");
  }
  return false;
}

Status CheckControlRights(FileSystem& fs, uint32_t rights, const ControlProgress& sender) {
  if ((rights & ControlCommand::kUnsquashed) != 0 && fs.squash().enabled())
    return {Code::kAccessDenied, "this mount squashes root; run the command on a mount without squashing"};
  if ((rights & ControlCommand::kHost) != 0 && sender.in_container())
    return {Code::kAccessDenied,
            "a process in a container cannot use the credentials of the mount; give it an invitation, and "
            "use that instead of the path"};
  if ((rights & ControlCommand::kWrite) != 0) RETURN_IF_ERROR(fs.CheckWritable());
  const bool needs_writer = (rights & ControlCommand::kWrite) != 0 ||
                            ((rights & ControlCommand::kProcess) != 0 && fs.CheckWritable().ok());
  if (needs_writer && !sender.opened_for_writing())
    return {Code::kReadOnly, "the mount is read-only at this path; run the command on a writable mount"};
  if ((rights & ControlCommand::kWholeFs) != 0 && !fs.snapshot_meta().shows_whole_fs())
    return {Code::kAccessDenied,
            "this mount shows only a directory; run the command on a mount of the whole file system"};
  return {};
}

// Follows the primary parents. `inside` starts with the mounted directory, and caches the results.
Result<bool> DescendsFromMount(client::MetaClient& meta, InodeId id, std::set<InodeId>* inside) {
  std::set<InodeId> chain;
  while (!inside->contains(id)) {
    if (!id || !chain.insert(id).second) return false;
    const Result<meta::Inode> inode = meta.GetInode(id);
    if (!inode && inode.error().code() != Code::kAccessDenied && inode.error().code() != Code::kNotFound)
      return Fail(inode.error());
    id = inode ? inode->parent : InodeId();
  }
  inside->merge(chain);
  return true;
}

// Returns the mounted directory in the snapshot of `id`, or the live one.
Result<InodeId> MountedDirectoryFor(client::SnapshotMeta& meta, InodeId id) {
  if (!IsSnapshotInode(id) || IsSnapshotInode(meta.root())) return meta.root();
  ASSIGN_OR_RETURN(const auto origin, meta.OriginOf(id));
  if (origin.top) return meta.Present(origin.snapshot, origin.top, origin.top);
  ASSIGN_OR_RETURN(const auto tops,
                   meta.List(kSnapshotsDirectory, 0, client::kMaxSnapshots, /*with_inodes=*/false));
  for (const auto& top : tops) {
    ASSIGN_OR_RETURN(const auto other, meta.OriginOf(top.dentry.inode));
    if (other.snapshot == origin.snapshot) return top.dentry.inode;
  }
  return Fail(Code::kStale, "the snapshot has been deleted");
}

Status CheckInsideMount(client::SnapshotMeta& meta, const std::vector<uint64_t>& numbers,
                        const ControlProgress& sender) {
  if (meta.root() == kRootInode) return {};
  const auto outside = [](InodeId id) {
    return Status(Code::kAccessDenied,
                  fmt::format("inode {} is not in the mounted directory", InodeNumberOf(id)));
  };
  std::set<InodeId> inside{meta.root()};
  std::map<InodeId, std::set<InodeId>> linked;  // Files that may have another name below the key.
  for (const uint64_t number : numbers) {
    const InodeId id = InodeIdOf(number, meta.root());
    ASSIGN_OR_RETURN(const bool descends, DescendsFromMount(meta, id, &inside));
    if (descends) continue;
    if (const auto inode = meta.GetInode(id); !inode || inode->is_dir() || inode->nlink < 2)
      return outside(id);
    ASSIGN_OR_RETURN(const InodeId top, MountedDirectoryFor(meta, id));
    linked[top].insert(id);
  }
  // No operation lists the names of a file, so this rare case needs a search.
  for (auto& [top, missing] : linked) {
    ASSIGN_OR_RETURN(const meta::Inode dir, meta.GetInode(top));
    const Status walked = WalkTree(meta, dir, [&](const std::string&, const meta::Inode& at) -> Status {
      missing.erase(at.id);
      return missing.empty() || sender.cancelled() ? Code::kInterrupted : Code::kOk;
    });
    if (!missing.empty()) return walked.ok() ? outside(*missing.begin()) : walked;
  }
  return {};
}

}  // namespace

Status AuthorizeControlRequest(FileSystem& fs, const ControlCommand& command, const ControlFields& arguments,
                               const ControlProgress& sender) {
  if (sender.user() && !command.for_all_users)
    return {Code::kAccessDenied, "only root and the user who mounted the file system may run this command"};
  uint32_t rights = command.rights;
  std::vector<uint64_t> inodes;
  for (const auto& [name, value] : arguments) {
    const auto operand =
        std::ranges::find(command.operands, std::string_view(name), &ControlCommand::Operand::name);
    if (operand == command.operands.end() || !HasOperandKind(value, operand->kind))
      return {Code::kInvalid, fmt::format("the argument '{}' of the command '{}' is unknown or invalid",
                                          ToPrintable(name), command.name)};
    if (operand->kind != ControlCommand::kFlag || std::get<bool>(value)) rights |= operand->rights;
    if (operand->kind == ControlCommand::kInodes)
      std::ranges::copy(std::get<std::vector<uint64_t>>(value), std::back_inserter(inodes));
    if (operand->kind == ControlCommand::kInode || operand->kind == ControlCommand::kInnerInode)
      inodes.push_back(std::get<uint64_t>(value));
    if (operand->kind == ControlCommand::kInnerInode && InodeIdOf(inodes.back(), fs.root()) == fs.root())
      rights |= ControlCommand::kWholeFs;
  }
  RETURN_IF_ERROR(CheckControlRights(fs, rights, sender));
  return CheckInsideMount(fs.snapshot_meta(), inodes, sender);
}

}  // namespace curvefs::fs
