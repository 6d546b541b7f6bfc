#include "server/metaserver/lease/watch_table.h"

#include <algorithm>
#include <utility>

namespace curvefs::metaserver {

void WatchTable::SetCovering(InodeRef file, Watched* watched, InodeId covering) {
  if (watched->covering == covering) return;
  if (const auto old = covered_.find({file.fs, watched->covering}); old != covered_.end()) {
    old->second.erase(file.inode);
    if (old->second.empty()) covered_.erase(old);
  }
  watched->covering = covering;
  if (covering) covered_[{file.fs, covering}].insert(file.inode);
}

void WatchTable::Watch(uint64_t session, const File& file, SendNotice send) {
  Watcher& watcher = watchers_[session];
  watcher.send = std::move(send);
  watcher.files.insert(file.ref);
  const auto [watched, added] = files_.try_emplace(file.ref, Watched{.version = file.version});
  watched->second.sessions.insert(session);
  if (added) SetCovering(file.ref, &watched->second, file.covering);
}

void WatchTable::Unwatch(uint64_t session, InodeRef file) {
  const auto watcher = watchers_.find(session);
  if (watcher == watchers_.end() || watcher->second.files.erase(file) == 0) return;
  if (watcher->second.files.empty()) watchers_.erase(watcher);
  Watched& watched = files_.at(file);
  watched.sessions.erase(session);
  if (!watched.sessions.empty()) return;
  SetCovering(file, &watched, InodeId());
  files_.erase(file);
}

void WatchTable::RemoveSession(uint64_t session) {
  const auto watcher = watchers_.find(session);
  if (watcher == watchers_.end()) return;
  for (const InodeRef file : std::set(watcher->second.files)) Unwatch(session, file);
}

void WatchTable::Clear() {
  watchers_.clear();
  files_.clear();
  covered_.clear();
  notices_.clear();
  RunFinishedWaiters();
}

std::vector<InodeId> WatchTable::WatchedByOthers(InodeRef inode, uint64_t holder) const {
  std::vector<InodeId> found;
  const auto add = [&](InodeId file) {
    const auto watched = files_.find({inode.fs, file});
    if (watched != files_.end() && watched->second.sessions.size() > watched->second.sessions.count(holder))
      found.push_back(file);
  };
  add(inode.inode);
  if (const auto covered = covered_.find(inode); covered != covered_.end())
    std::ranges::for_each(covered->second, add);
  return found;
}

void WatchTable::NoteCommitted(uint64_t writer, const File& file, SteadyTime now) {
  const auto found = files_.find(file.ref);
  if (found == files_.end()) return;
  SetCovering(file.ref, &found->second, file.covering);
  if (file.version <= found->second.version) return;
  found->second.version = file.version;
  for (const uint64_t session : std::set(found->second.sessions)) {
    if (session == writer) continue;
    const Watcher& watcher = watchers_.at(session);
    watcher.send(++last_notice_, file);
    if (!watcher.lagging) notices_[last_notice_] = {writer, session, now + kMaxWait};
  }
}

void WatchTable::Acknowledge(uint64_t session, uint64_t number) {
  if (const auto watcher = watchers_.find(session); watcher != watchers_.end())
    watcher->second.lagging = false;
  const auto notice = notices_.find(number);
  if (notice == notices_.end() || notice->second.session != session) return;
  notices_.erase(notice);
  RunFinishedWaiters();
}

bool WatchTable::HasNotices(uint64_t writer) const {
  return std::ranges::any_of(notices_, [&](const auto& notice) { return notice.second.writer == writer; });
}

void WatchTable::AfterNotices(uint64_t writer, std::function<void()> then) {
  waiters_.push_back({writer, last_notice_, std::move(then)});
}

void WatchTable::Tick(SteadyTime now) {
  for (; !notices_.empty() && notices_.begin()->second.deadline <= now; notices_.erase(notices_.begin())) {
    if (const auto watcher = watchers_.find(notices_.begin()->second.session); watcher != watchers_.end())
      watcher->second.lagging = true;
  }
  RunFinishedWaiters();
}

void WatchTable::RunFinishedWaiters() {
  std::vector<std::function<void()>> finished;
  std::erase_if(waiters_, [&](Waiter& waiter) {
    const auto is_awaited = [&](const auto& notice) { return notice.second.writer == waiter.writer; };
    if (std::any_of(notices_.begin(), notices_.upper_bound(waiter.last_notice), is_awaited)) return false;
    finished.push_back(std::move(waiter.then));
    return true;
  });
  for (const auto& then : finished) then();
}

}  // namespace curvefs::metaserver
