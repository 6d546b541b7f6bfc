#include "client/library/path_resolver.h"

#include <limits.h>

#include <algorithm>
#include <utility>

namespace curvefs::library {
namespace {

constexpr int kMaxSymlinksPerPath = 40;  // As in Linux.

Result<meta::Inode> LookupChild(Context& context, const meta::Inode& dir, std::string_view name, bool last) {
  client::MetaClient& meta = context.file_system.meta();
  if (name == "." || (name == ".." && dir.id == meta.root())) return meta.GetInode(dir.id);
  if (name == "..") return meta.GetInode(dir.parent);
  if (name.size() > kMaxName) return Fail(Code::kNameTooLong);
  // The Vfs adds the virtual files, the effect of dirty data, the views of snapshots and the tracking of lost
  // names. Only the last two matter in the middle of a path.
  const bool concerns_view =
      name == client::kSnapshotsName || (IsSnapshotInode(dir.id) && meta.IsView(dir.id));
  if (!last && !concerns_view && context.vfs.CountLosses() == 0) return meta.Lookup(dir.id, name);
  ASSIGN_OR_RETURN(vfs::Entry entry, context.vfs.Lookup(context.caller, dir.id, name));
  context.vfs.Forget(entry.inode.id, 1);
  return std::move(entry.inode);
}

bool IsProtectedSymlink(const Context& context, const meta::Inode& dir, const meta::Inode& link) {
  constexpr uint32_t kPublic = S_ISVTX | S_IWOTH;
  return context.protections.symlinks && (dir.mode & kPublic) == kPublic && link.uid != context.user.uid &&
         link.uid != dir.uid;
}

}  // namespace

Result<Location> Locate(Context& context, std::string_view path, Follow follow) {
  if (path.empty()) return Fail(Code::kNotFound);
  if (path.size() >= PATH_MAX) return Fail(Code::kNameTooLong);
  client::MetaClient& meta = context.file_system.meta();
  const std::string_view parent = path.substr(0, path.find_last_of('/', path.find_last_not_of('/')) + 1);
  meta::Inode dir;
  bool searchable = false;                   // The permission to search `dir` has been checked.
  std::optional<DirectoryCache::Walk> walk;  // Set while the walk to `parent` can be cached.
  if (auto cached = context.directories.Find(parent); cached && parent.size() < path.size()) {
    dir = *std::move(cached);
    searchable = true;
    path.remove_prefix(parent.size());
  } else {
    walk.emplace();
    ASSIGN_OR_RETURN(dir, meta.GetInode(meta.root()));
  }
  std::string expanded;  // Holds the rest of the path after a symbolic link.
  for (int links = 0;;) {
    path.remove_prefix(std::min(path.find_first_not_of('/'), path.size()));
    if (path.empty()) return Location{.dir = dir, .inode = dir};
    const std::string_view name = path.substr(0, path.find('/'));
    path.remove_prefix(name.size());
    const bool last = path.find_first_not_of('/') == path.npos, slash = !path.empty();

    if (!dir.is_dir()) return Fail(Code::kNotDirectory);
    if (!std::exchange(searchable, false)) RETURN_IF_ERROR(context.CheckAccess(dir, vfs::kMayExecute));
    if (walk) context.directories.NoteSearch(&*walk, dir);
    if (walk && last) context.directories.Insert(*walk, parent, dir);
    Result<meta::Inode> child = LookupChild(context, dir, name, last);
    if (!child) {
      if (!last || child.error().code() != Code::kNotFound) return Fail(std::move(child).error());
      return Location{std::move(dir), std::string(name), std::nullopt, slash};
    }
    const bool follows = !last || follow == Follow::kAlways ||
                         follow == (slash ? Follow::kBeforeSlash : Follow::kWithoutSlash);
    if (child->is_symlink() && follows) {
      if (++links > kMaxSymlinksPerPath) return Fail(Code::kLoop);
      if (last && IsProtectedSymlink(context, dir, *child)) return Fail(Code::kAccessDenied);
      walk.reset();
      expanded = child->symlink + std::string(path);
      path = expanded;
      if (path.starts_with('/')) {
        ASSIGN_OR_RETURN(dir, meta.GetInode(meta.root()));
      }
    } else if (last) {
      return Location{std::move(dir), std::string(name), *std::move(child), slash};
    } else {
      if (walk) context.directories.NoteLookup(&*walk, dir.id, name, child->id);
      dir = *std::move(child);
    }
  }
}

Result<Location> LocateForCreation(Context& context, std::string_view path, Follow follow) {
  Result<Location> at = Locate(context, path, follow);
  if (at && at->name == client::kSnapshotsName && at->inode &&
      context.file_system.meta().IsView(at->inode->id))
    at->inode.reset();
  return at;
}

Result<meta::Inode> Resolve(Context& context, std::string_view path, Follow follow) {
  Result<Location> at = Locate(context, path, follow);
  if (!at) return Fail(std::move(at).error());
  if (!at->inode) return Fail(Code::kNotFound);
  if (at->trailing_slash && !at->inode->is_dir()) return Fail(Code::kNotDirectory);
  return *std::move(at->inode);
}

}  // namespace curvefs::library
