// The control commands for the trash, which every user may send.
#include <unistd.h>

#include <algorithm>

#include "client/assembly/file_system.h"
#include "client/commands/control_commands.h"
#include "client/features/trash/trash_cursor.h"
#include "client/features/trash/trash_index.h"
#include "common/base/format.h"

namespace curvefs::fs {
namespace {

// On a mount that squashes root, no sender may see or restore the files of other users.
std::optional<vfs::ControlUser> TrashUser(const FileSystem& fs, const ControlProgress& progress) {
  const meta::Squash& squash = fs.squash();
  if (!squash.enabled()) return progress.user();
  vfs::ControlUser user = progress.user().value_or(vfs::ControlUser{::geteuid(), {::getegid()}});
  user.uid = squash.MapUid(user.uid);
  for (uint32_t& gid : user.groups) gid = squash.MapGid(gid);
  return user;
}

Result<TrashIndex> LoadTrash(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  ASSIGN_OR_RETURN(std::string path, Base64Decode(TextIn(arguments, "path")));
  while (path.ends_with('/')) path.pop_back();
  TrashIndex index(fs.meta(), TrashUser(fs, progress), std::move(path));
  RETURN_IF_ERROR(index.Load([&] { return progress.cancelled(); }));
  return index;
}

}  // namespace

Result<ControlFields> TrashList(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  ASSIGN_OR_RETURN(const TrashIndex index, LoadTrash(fs, arguments, progress));
  std::vector<const TrashIndex::Entry*> sorted;
  for (const TrashIndex::Entry& entry : index.entries()) sorted.push_back(&entry);
  std::ranges::stable_sort(sorted, {}, &TrashIndex::Entry::path);
  for (const TrashIndex::Entry* entry : sorted) {
    // On a standalone mount, a deleted file can still have dirty data.
    const meta::Inode inode =
        fs.meta().shared() ? entry->inode : fs.vfs().GetAttr(entry->inode.id).value_or(entry->inode);
    RETURN_IF_ERROR(progress.Report({{"path", Base64Encode(entry->path)},
                                     {"directory", inode.is_dir()},
                                     {"uid", uint64_t{inode.uid}},
                                     {"bytes", inode.is_dir() ? 0 : inode.length},
                                     {"deleted_ns", static_cast<uint64_t>(entry->id().time.ns)}}));
  }
  return ControlFields();
}

Result<ControlFields> TrashRestore(FileSystem& fs, const ControlFields& arguments,
                                   ControlProgress& progress) {
  ASSIGN_OR_RETURN(TrashIndex index, LoadTrash(fs, arguments, progress));
  std::optional<Timestamp> since;
  if (arguments.contains("since_ns")) since = {static_cast<int64_t>(NumberIn(arguments, "since_ns"))};
  if (arguments.contains("age_ns")) {
    const auto now_ns = static_cast<uint64_t>(fs.meta().SharedClock().Wall().ns);
    since = {static_cast<int64_t>(now_ns - std::min(now_ns, NumberIn(arguments, "age_ns")))};
  }
  const uint64_t losses = fs.vfs().CountLosses();
  ASSIGN_OR_RETURN(const TrashIndex::Restored restored,
                   index.Restore(since, [&](InodeId inode, std::string_view name) {
                     fs.vfs().kernel_cache().NoteExternalChange(inode, name);
                     return progress.CheckCancelled();
                   }));
  RETURN_IF_ERROR(fs.vfs().SyncMetadata(losses));
  return ControlFields{
      {"restored", restored.entries},    {"older", restored.older},
      {"nearby", restored.nearby},       {"nearby_since_ns", static_cast<uint64_t>(restored.nearby_since.ns)},
      {"conflicts", restored.conflicts}, {"denied", restored.denied},
      {"missing", restored.missing}};
}

Result<ControlFields> TrashEmpty(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  ASSIGN_OR_RETURN(const TrashIndex index, LoadTrash(fs, arguments, progress));
  const std::vector<meta::TombstoneId> ids = index.Droppable();
  const uint64_t losses = fs.vfs().CountLosses();
  uint64_t removed = 0;
  for (std::span left(ids); !left.empty();) {
    const size_t n = std::min<size_t>(left.size(), meta::kMaxTrashEntriesPerOp);
    ASSIGN_OR_RETURN(const uint64_t dropped, client::DropFromTrash(fs.meta(), left.first(n)));
    left = left.subspan(n);
    RETURN_IF_ERROR(progress.Report({{"done", removed += dropped}}));
  }
  RETURN_IF_ERROR(fs.vfs().SyncMetadata(losses));
  return ControlFields{{"removed", removed}};
}

}  // namespace curvefs::fs
