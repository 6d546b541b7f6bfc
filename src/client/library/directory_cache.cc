#include "client/library/directory_cache.h"

#include <algorithm>

namespace curvefs::library {

DirectoryCache::DirectoryCache(client::MetaClient& meta) : meta_(meta) {
  meta_.WatchAttributes({.changed = [](std::span<const InodeId>) { Invalidate(); },
                         .names_recalled =
                             [](const client::NameRecall&, const std::function<void()>&) {
                               Invalidate();
                               return true;
                             }});
}

void DirectoryCache::NoteSearch(Walk* walk, const meta::Inode& dir) {
  if (NeedsLease(dir.id)) walk->ttl = std::min(walk->ttl, meta_.AttrTtl(dir));
}

void DirectoryCache::NoteLookup(Walk* walk, InodeId dir, std::string_view name, InodeId child) {
  if (NeedsLease(dir) && name != ".") walk->ttl = std::min(walk->ttl, meta_.NameTtl(dir, name, child));
}

void DirectoryCache::Insert(const Walk& walk, std::string_view path, const meta::Inode& dir) {
  constexpr size_t kMaxEntries = 20'000;
  if (walk.ttl <= Duration::zero()) return;
  const MutexLock lock(mu_);
  if (entries_.size() >= kMaxEntries) entries_.clear();
  entries_[absl::string_view(path.data(), path.size())] = {dir, walk.generation, walk.started + walk.ttl};
}

std::optional<meta::Inode> DirectoryCache::Find(std::string_view path) {
  const MutexLock lock(mu_);
  const auto found = entries_.find(absl::string_view(path.data(), path.size()));
  if (found == entries_.end()) return std::nullopt;
  const Entry& entry = found->second;
  if (entry.generation != generation_ || Clock::System().Steady() >= entry.expires) return std::nullopt;
  return entry.dir;
}

}  // namespace curvefs::library
