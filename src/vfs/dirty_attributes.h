// DirtyAttributes holds attribute changes that will be committed in the same mutation as a file's next data,
// which saves a round trip on a shared file system (see ADR 0021). This mount reports the new values in the
// meantime.
//
// Timestamps that a program sets on a file with dirty data are deferred until that data is stored. For owner
// and mode, the caller records them here and flushes the file at once.
//
// Thread-safe.
#pragma once

#include <array>
#include <atomic>
#include <optional>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "meta/ops/attributes.h"

namespace curvefs::vfs {

// Copies from `earlier` the fields that `change` does not set.
inline void MergeEarlier(const meta::SetAttrOp& earlier, meta::SetAttrOp* change) {
  if (!change->mode) change->mode = earlier.mode;
  if (!change->uid) change->uid = earlier.uid;
  if (!change->gid) change->gid = earlier.gid;
  if (!change->atime) change->atime = earlier.atime;
  if (!change->mtime) change->mtime = earlier.mtime;
}

class DirtyAttributes {
 public:
  // Replaces the file's dirty attributes. Returns false, and does nothing, while a commit is in flight.
  //
  // If `deferred`, they stay until the next flush; otherwise the caller flushes and then removes what
  // remains. If the caller finds afterwards that the file has no dirty data, it must Remove() them.
  bool Put(InodeId inode, const meta::SetAttrOp& attributes, bool deferred) {
    MutexLock lock(mu_);
    File& file = files_[inode];
    if (file.committing) return false;
    file.attributes = attributes;
    file.deferred = deferred;
    any_ = true;
    return true;
  }
  // Defers attributes again after an attempt to commit them failed. Newer values take precedence.
  void Restore(InodeId inode, const meta::SetAttrOp& attributes) {
    MutexLock lock(mu_);
    File& file = files_[inode];
    meta::SetAttrOp both = file.attributes.value_or(meta::SetAttrOp{.inode = inode});
    MergeEarlier(attributes, &both);
    if (!both.ctime) both.ctime = attributes.ctime;
    file.attributes = both;
    file.deferred = any_ = true;
  }
  // Drops a dirty mtime, because a later write supersedes it.
  void NoteWrite(InodeId inode) {
    if (!any_) return;
    MutexLock lock(mu_);
    const auto it = files_.find(inode);
    if (it == files_.end()) return;
    if (it->second.attributes) it->second.attributes->mtime.reset();
    if (it->second.sent) it->second.sent->mtime.reset();  // So that EndCommit() still sees them as equal.
  }
  std::optional<meta::SetAttrOp> Get(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    return it == files_.end() ? std::nullopt : it->second.attributes;
  }
  // Returns the attributes to commit with the file's data. Must be followed by EndCommit().
  std::optional<meta::SetAttrOp> BeginCommit(InodeId inode) {
    MutexLock lock(mu_);
    File& file = files_[inode];
    file.committing = any_ = true;
    file.sent = file.attributes;
    return file.attributes;
  }
  void EndCommit(InodeId inode, bool stored) {
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    if (it == files_.end()) return;
    it->second.committing = false;
    if ((stored && it->second.attributes == it->second.sent) || !it->second.attributes) Erase(it);
  }
  // Removes and returns the dirty attributes.
  std::optional<meta::SetAttrOp> Remove(InodeId inode) {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    if (it == files_.end()) return std::nullopt;
    auto removed = std::exchange(it->second.attributes, std::nullopt);
    if (!it->second.committing) Erase(it);
    return removed;
  }
  // Returns the dirty attributes if they are deferred, which means that no caller is about to commit them.
  std::optional<meta::SetAttrOp> GetDeferred(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    return it == files_.end() || !it->second.deferred ? std::nullopt : it->second.attributes;
  }
  // Drops `attributes` after they were committed or the file was deleted, unless newer ones replaced them.
  void MarkCommitted(InodeId inode, const meta::SetAttrOp& attributes) {
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    if (it == files_.end() || it->second.attributes != attributes) return;
    it->second.attributes.reset();
    if (!it->second.committing) Erase(it);
  }
  std::vector<InodeId> ListDeferred() const {
    MutexLock lock(mu_);
    std::vector<InodeId> inodes;
    for (const auto& [inode, file] : files_) {
      if (file.attributes && file.deferred) inodes.push_back(inode);
    }
    return inodes;
  }

 private:
  struct File {
    std::optional<meta::SetAttrOp> attributes, sent;
    bool deferred = false, committing = false;
  };
  void Erase(std::unordered_map<InodeId, File>::iterator it) CURVEFS_REQUIRES(mu_) {
    files_.erase(it);
    any_ = !files_.empty();
  }

  std::atomic<bool> any_{false};
  mutable Mutex mu_;  // No other mutex is acquired while this one is held.
  std::unordered_map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
