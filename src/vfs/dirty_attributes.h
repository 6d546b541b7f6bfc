// DirtyAttributes: attributes that go with the next content that is stored of a file, in one change. Times
// that a program sets on a file that it is writing wait here for that, as the time of the write does
// (WrittenTimes), and this mount shows them meanwhile. Owner and mode wait only where nobody else can look;
// otherwise whoever changes them notes them, and stores the content at once. For metadata that are far away.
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

// What was set before goes along where the new change says nothing of it.
inline void AddEarlier(const meta::SetAttrRequest& earlier, meta::SetAttrRequest* change) {
  if (!change->mode) change->mode = earlier.mode;
  if (!change->uid) change->uid = earlier.uid;
  if (!change->gid) change->gid = earlier.gid;
  if (!change->atime) change->atime = earlier.atime;
  if (!change->mtime) change->mtime = earlier.mtime;
}

class DirtyAttributes {
 public:
  // In the place of what was there. `wait`: for whatever stores the content next; else the caller does, and
  // takes back what is left. False: content is being stored without them. True and nothing to be stored
  // (which WrittenTimes says, asked afterwards): the caller must Take them back.
  // `stored`: the file as the metadata have it, see ChangedSince.
  bool Put(InodeId inode, const meta::SetAttrRequest& attributes, bool wait, const meta::Inode& stored) {
    MutexLock lock(mu_);
    File& file = files_[inode];
    if (file.sending) return false;
    if (!file.attributes) file.was = OwnerOf(stored);
    file.attributes = attributes;
    file.wait = wait;
    any_ = true;
    return true;
  }
  // What was taken, and could not be set: it waits again, for whatever comes next.
  void PutBack(InodeId inode, const meta::SetAttrRequest& attributes) {
    MutexLock lock(mu_);
    File& file = files_[inode];
    meta::SetAttrRequest both = file.attributes.value_or(meta::SetAttrRequest{.inode = inode});
    AddEarlier(attributes, &both);
    if (!both.ctime) both.ctime = attributes.ctime;
    file.attributes = both;
    file.wait = any_ = true;
  }
  // Whether somebody else has set owner or mode since the first of these began to wait.
  bool ChangedSince(const meta::Inode& stored) const {
    if (!any_) return false;
    MutexLock lock(mu_);
    auto it = files_.find(stored.id);
    return it != files_.end() && it->second.was && *it->second.was != OwnerOf(stored);
  }
  // The time of a write counts from here on, not one that was set before.
  void Wrote(InodeId inode) {
    if (!any_) return;
    MutexLock lock(mu_);
    const auto it = files_.find(inode);
    if (it == files_.end()) return;
    if (it->second.attributes) it->second.attributes->mtime.reset();
    if (it->second.sent) it->second.sent->mtime.reset();  // the rest is no news for that
  }
  std::optional<meta::SetAttrRequest> Get(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    return it == files_.end() ? std::nullopt : it->second.attributes;
  }
  // Content goes to the metadata, and these with it. To be followed by Sent.
  std::optional<meta::SetAttrRequest> Send(InodeId inode) {
    MutexLock lock(mu_);
    File& file = files_[inode];
    file.sending = any_ = true;
    file.sent = file.attributes;
    return file.attributes;
  }
  void Sent(InodeId inode, bool stored) {
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    if (it == files_.end()) return;
    it->second.sending = false;
    if ((stored && it->second.attributes == it->second.sent) || !it->second.attributes) Erase(it);
  }
  // What is still here goes another way, or nowhere.
  std::optional<meta::SetAttrRequest> Take(InodeId inode) {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    if (it == files_.end()) return std::nullopt;
    auto was = std::exchange(it->second.attributes, std::nullopt);
    if (!it->second.sending) Erase(it);
    return was;
  }
  // What waits: nobody else sees to it.
  std::optional<meta::SetAttrRequest> GetWaiting(InodeId inode) const {
    if (!any_) return std::nullopt;
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    return it == files_.end() || !it->second.wait ? std::nullopt : it->second.attributes;
  }
  // They are set, or there is nothing any more to set them on. Others that came meanwhile stay.
  void Settled(InodeId inode, const meta::SetAttrRequest& attributes) {
    MutexLock lock(mu_);
    auto it = files_.find(inode);
    if (it == files_.end() || it->second.attributes != attributes) return;
    it->second.attributes.reset();
    if (!it->second.sending) Erase(it);
  }
  std::vector<InodeId> Waiting() const {
    MutexLock lock(mu_);
    std::vector<InodeId> inodes;
    for (const auto& [inode, file] : files_) {
      if (file.attributes && file.wait) inodes.push_back(inode);
    }
    return inodes;
  }

 private:
  using Owner = std::array<uint32_t, 3>;
  static Owner OwnerOf(const meta::Inode& inode) { return {inode.mode, inode.uid, inode.gid}; }
  struct File {
    std::optional<meta::SetAttrRequest> attributes, sent;
    std::optional<Owner> was;  // in the metadata, when the first began to wait
    bool wait = false, sending = false;
  };
  void Erase(std::unordered_map<InodeId, File>::iterator it) CURVEFS_REQUIRES(mu_) {
    files_.erase(it);
    any_ = !files_.empty();
  }

  std::atomic<bool> any_{false};
  mutable Mutex mu_;  // a leaf
  std::unordered_map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
