#include "client/vfs/import_claims.h"

#include "meta/model/ops/import.h"

namespace curvefs::vfs {

Status ImportClaims::Claim(meta::Inode* file) {
  constexpr Duration kRetryTime = std::chrono::seconds(10);
  if (!meta::IsUnwrittenImport(*file) || (file->flags & meta::kImmutable) != 0) return {};
  ASSIGN_OR_RETURN(const auto replies, meta_.AppendChunks({{.inode = file->id}}));
  const Status s = StatusOnly(replies.front());
  if (s.ok()) file->version = replies.front()->inode.version;
  const bool replaced = s.code() == Code::kNotPermitted || s.code() == Code::kNotFound;
  const SteadyTime now = clock_.Steady();
  const MutexLock lock(mu_);
  std::erase_if(awaited_, [now](const auto& entry) { return entry.second <= now; });
  if (!replaced) return s;
  awaited_[file->import_name] = now + kRetryTime;
  return Code::kStale;
}

bool ImportClaims::IsAwaited(const meta::Inode& file) {
  if (!file.is_file() || !meta::IsUnwrittenImport(file) || IsSnapshotInode(file.id)) return false;
  const MutexLock lock(mu_);
  const auto found = awaited_.find(file.import_name);
  return found != awaited_.end() && clock_.Steady() < found->second;
}

Result<meta::Inode> ImportClaims::Lookup(InodeId parent, std::string_view name) {
  for (InodeId refused;;) {
    ASSIGN_OR_RETURN(meta::Inode inode, meta_.Lookup(parent, name));
    // The open that follows reports any other error.
    if (inode.id == refused || !IsAwaited(inode) || Claim(&inode).code() != Code::kStale) return inode;
    refused = inode.id;
  }
}

}  // namespace curvefs::vfs
