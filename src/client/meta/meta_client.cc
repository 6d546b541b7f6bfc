#include "client/meta/meta_client.h"

#include "client/meta/cluster_meta.h"

namespace curvefs::client {

constexpr Duration kSnapshotTtl = std::chrono::hours(1);

const Clock& MetaClient::SharedClock(const Clock& local) const {
  return cluster_ != nullptr ? cluster_->clock() : local;
}

Result<CopysetSessionPtr> MetaClient::SessionFor(InodeId inode) {
  if (cluster_ == nullptr || IsSnapshotInode(inode)) return nullptr;
  return cluster_->router().SessionFor(inode);
}

CopysetSessionPtr MetaClient::FindSession(InodeId inode) {
  if (cluster_ == nullptr || IsSnapshotInode(inode)) return nullptr;
  return cluster_->router().ExistingSessionFor(PartitionOf(inode)).value_or(nullptr);
}

Status MetaClient::NoteAccess(InodeId inode, Timestamp time) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, SessionFor(inode));
  if (session) return session->meta->NoteAccess(inode, time);
  const auto updated = Execute(meta::SetAttrOp{.inode = inode, .atime = time, .touch_atime = true});
  return StatusOnly(updated);
}

Result<meta::Inode> MetaClient::OpenInode(InodeId inode) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, SessionFor(inode));
  return session ? session->meta->OpenInode(inode) : GetInode(inode);
}

void MetaClient::NoteClosed(InodeId inode) {
  if (const auto session = FindSession(inode)) session->meta->NoteClosed(inode);
}

Status MetaClient::SetLock(InodeId inode, const meta::FileLock& lock) {
  if (IsSnapshotInode(inode)) return {};  // The file cannot change, so its locks never conflict.
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, SessionFor(inode));
  return session ? session->meta->SetLock(inode, lock) : Status(Code::kNotSupported);
}

Result<std::optional<meta::FileLock>> MetaClient::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  if (IsSnapshotInode(inode)) return std::nullopt;
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, SessionFor(inode));
  return session ? session->meta->LockConflict(inode, wanted) : Fail(Code::kNotSupported);
}

Result<std::vector<ListedLock>> MetaClient::ListLocks(InodeId inode) {
  if (IsSnapshotInode(inode)) return {};
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, SessionFor(inode));
  return session ? session->meta->locks().List(inode) : Fail(Code::kNotSupported);
}

bool MetaClient::HoldsLock(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) {
  const auto session = FindSession(inode);
  return session && session->meta->locks().Holds(inode, which);
}

bool MetaClient::HasLostLock(InodeId inode) {
  const auto session = FindSession(inode);
  return session && session->meta->locks().HasLost(inode);
}

Status MetaClient::CheckLocks(InodeId inode) {
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, SessionFor(inode));
  if (!session) return {};
  const auto fence = session->meta->SessionFor(inode);
  return StatusOnly(fence);
}

bool MetaClient::ReleaseLocks(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) {
  const auto session = FindSession(inode);
  return session && session->meta->locks().Release(inode, which);
}

Duration MetaClient::AttrTtl(const meta::Inode& inode) {
  if (IsSnapshotInode(inode.id)) return IsTrashInode(inode.id) ? Duration() : kSnapshotTtl;
  const auto session = FindSession(inode.id);
  return session ? session->meta->AttrTtl(inode) : Duration();
}

Duration MetaClient::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  if (dir == kSnapshotsDirectory || IsTrashInode(inode)) return {};
  if (IsSnapshotInode(inode)) return IsView(dir) || IsView(inode) ? Duration() : kSnapshotTtl;
  const auto session = FindSession(dir);
  return session ? session->meta->NameTtl(dir, name, inode) : Duration();
}

bool MetaClient::IsDelegated(InodeId inode) {
  const auto session = FindSession(inode);
  return session && session->meta->delegations().Covers(inode);
}

bool MetaClient::DeferData(InodeId file, std::optional<uint64_t> version) {
  if (cluster_ == nullptr || !cluster_->MayDeferData()) return false;
  const auto session = FindSession(file);
  return session && session->meta->delegations().DeferData(file, version);
}

bool MetaClient::IsDataDeferred(InodeId file) {
  const auto session = FindSession(file);
  return session && session->meta->delegations().IsDataDeferred(file);
}

Status MetaClient::SyncPartition(PartitionId partition, bool urgent) {
  if (partition >= kFirstSnapshotPartition) return {};
  if (cluster_ == nullptr) return Sync();
  ASSIGN_OR_RETURN(const CopysetSessionPtr session, cluster_->router().ExistingSessionFor(partition));
  return session ? session->meta->delegations().Sync(urgent) : Status();
}

Status MetaClient::SyncOtherCopysets(PartitionId partition) {
  if (cluster_ == nullptr) return {};
  ASSIGN_OR_RETURN(const CopysetSessionPtr own, cluster_->router().ExistingSessionFor(partition));
  return cluster_->router().FlushDelegated(/*except=*/own.get());
}

void MetaClient::WatchData(InodeId file) {
  if (const auto session = FindSession(file)) session->meta->WatchData(file);
}

void MetaClient::ConfirmWatch(InodeId file) {
  if (const auto session = FindSession(file)) session->meta->ConfirmWatch(file);
}

void MetaClient::AwaitWatchers(InodeId file) {
  if (const auto session = FindSession(file)) session->meta->AwaitWatchers();
}

void MetaClient::HandleDeferredData(DeferredDataHandler handler) {
  if (cluster_ != nullptr) cluster_->router().HandleDeferredData(std::move(handler));
}

void MetaClient::WatchAttributes(AttributeWatcher watcher) {
  if (cluster_ != nullptr) cluster_->router().WatchAttributes(std::move(watcher));
}

void MetaClient::WatchLosses(LossWatcher watcher) {
  if (cluster_ != nullptr) cluster_->router().WatchLosses(std::move(watcher));
}

}  // namespace curvefs::client
