#include "client/library/context.h"

#include <unistd.h>

#include <fstream>

#include "meta/model/ops/protection.h"

namespace curvefs::library {
namespace {

vfs::Identity SquashIdentity(vfs::Identity user, const meta::Squash& squash) {
  if (squash.MapUid(user.uid) != user.uid) user.groups.clear();
  user.uid = squash.MapUid(user.uid);
  user.gid = squash.MapGid(user.gid);
  for (uint32_t& group : user.groups) group = squash.MapGid(group);
  return user;
}

int ReadProtection(const std::string& name, int otherwise) {
  int value = 0;
  return std::ifstream("/proc/sys/fs/protected_" + name) >> value ? value : otherwise;
}

}  // namespace

Protections Protections::OfThisMachine() {
  const Protections defaults;
  return {.hard_links = ReadProtection("hardlinks", defaults.hard_links) != 0,
          .symlinks = ReadProtection("symlinks", defaults.symlinks) != 0,
          .regular = ReadProtection("regular", defaults.regular)};
}

Context::Context(fs::FileSystem& opened, const ContextOptions& options)
    : file_system(opened),
      vfs(opened.vfs()),
      user(SquashIdentity(options.user, opened.squash())),
      caller{.uid = user.uid,
             .gid = user.gid,
             .pid = static_cast<uint32_t>(::getpid()),
             .umask = options.umask,
             .groups = user.groups},
      protections(options.protections),
      locks(vfs, opened.is_cluster()),
      directories(opened.meta()),
      sync_metadata_(options.sync_metadata) {}

Result<meta::Acl> Context::AclOf(const meta::Inode& inode) {
  return vfs::ReadAccessAcl(vfs, inode);
}

Status Context::CheckAccess(const meta::Inode& inode, uint32_t wanted) {
  if ((wanted & vfs::kMayWrite) != 0) {
    RETURN_IF_ERROR(CheckWritable(inode.id));
    RETURN_IF_ERROR(meta::CheckNotImmutable(inode));
  }
  if (user.ActsAsOwnerOf(inode)) return vfs::CheckAccess(user, inode, {}, wanted);
  ASSIGN_OR_RETURN(const meta::Acl acl, AclOf(inode));
  return vfs::CheckAccess(user, inode, acl, wanted);
}

Status Context::CheckWritable(InodeId inode) const {
  return file_system.read_only() || IsSnapshotInode(inode) ? Code::kReadOnly : Code::kOk;
}

Status Context::FinishMutation(Status result) {
  DirectoryCache::Invalidate();
  return result.ok() && sync_metadata_ ? vfs.SyncMetadata(vfs.CountLosses()) : result;
}

}  // namespace curvefs::library
