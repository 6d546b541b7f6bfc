// Cache directories in which objects wait for their upload (docs/adr/0018-write-back-in-a-cluster.md).
#include <algorithm>
#include <utility>

#include "mds/ops/operations.h"
#include "proto/shared_numbers.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMostCaches = 1000;  // of a file system

Status CheckAllKnowCaches(const State& state, uint32_t fs) {
  std::string older;
  state.ForEach<proto::Mountpoint>(MountPrefix(fs), [&](const proto::Mountpoint& m) {
    if (m.data_level() < kKnowsWaitingCaches) older = m.host() + ":" + m.mount_dir();
  });
  if (older.empty()) return {};
  return {Code::kBusy, "the mount at " + older +
                           " is of an older curvefs, and would take what waits on a cache disk for lost"};
}

// A cache record belongs to a directory instead of a token, so that a mount can restart with a new token.
// `subdir` is the directory of the caller's token; empty for the whole file system.
Status CheckCacheOwner(const proto::WritebackCacheInfo* record, const std::string& subdir) {
  if (record == nullptr || (record->subdir() + "/").starts_with(subdir + "/")) return {};
  return {Code::kNotPermitted, "cache " + record->id() +
                                   " was recorded with a token for another directory; mount it with a token "
                                   "for that directory until its uploads are complete"};
}

}  // namespace

const proto::WritebackCacheInfo* FindWaitingCache(const State& state, const proto::FsInfo& fs,
                                                  const std::string& id) {
  const auto old = std::ranges::find(fs.waiting_cache(), id, &proto::WritebackCacheInfo::id);
  return old != fs.waiting_cache().end() ? &*old
                                         : state.Find<proto::WritebackCacheInfo>(CacheKey(fs.fs_id(), id));
}

size_t CountWaitingCaches(const State& state, const proto::FsInfo& fs) {
  auto count = static_cast<size_t>(fs.waiting_cache_size());
  state.ForEach<proto::WritebackCacheInfo>(CacheKey(fs.fs_id(), ""), [&](const auto&) { ++count; });
  return count;
}

void DropWaitingCache(StateTxn& draft, proto::FsInfo* fs, const std::string& id) {
  auto& old = *fs->mutable_waiting_cache();
  if (const auto it = std::ranges::find(old, id, &proto::WritebackCacheInfo::id); it != old.end()) {
    old.erase(it);
  } else if (const auto* row = draft.state().Find<proto::WritebackCacheInfo>(CacheKey(fs->fs_id(), id))) {
    draft.Remove(proto::WritebackCacheInfo(*row));
  }
}

Status SetWaitingCaches(StateTxn& draft, OpContext& v, const proto::SetWaitingCachesRequest& request) {
  if (std::cmp_greater(request.cache_size() + request.done_size(), proto::kMostCacheDirs))
    return {Code::kTooBig, "a mount has 64 cache directories at most"};
  const State& state = draft.state();
  const proto::FsInfo* found = state.Find<proto::FsInfo>(FsKey(request.fs_id()));
  if (found == nullptr) return {Code::kNotFound, "there is no such file system"};
  const auto* mount = state.Find<proto::Mountpoint>(MountKey(request.fs_id(), request.session_id()));
  if (mount == nullptr) return {Code::kFenced, "there is no such mount, or no more"};
  RETURN_IF_ERROR(CheckMountToken(state, *found, *mount, request.token(), v.now_s()));
  const auto* token = state.Find<proto::FsToken>(TokenKey(request.fs_id(), mount->token_id()));
  if (token != nullptr && token->read_only()) return {Code::kNotPermitted, "the token allows to read only"};
  if (request.cache_size() > 0) RETURN_IF_ERROR(CheckAllKnowCaches(state, request.fs_id()));

  const std::string subdir = token != nullptr ? token->subdir() : std::string();
  proto::FsInfo fs = *found;
  for (const proto::WritebackCacheInfo& cache : request.done()) {
    const auto* known = FindWaitingCache(state, fs, cache.id());
    RETURN_IF_ERROR(CheckCacheOwner(known, subdir));
    if (known != nullptr && known->round() <= cache.round()) DropWaitingCache(draft, &fs, cache.id());
  }
  for (proto::WritebackCacheInfo cache : request.cache()) {
    if (cache.id().empty() || cache.id().size() > proto::kMaxCacheIdBytes ||
        cache.host().size() + cache.dir().size() > kMaxText)
      return {Code::kInvalid, "a cache directory has an id, a host and a path"};
    const auto* known = FindWaitingCache(state, fs, cache.id());
    RETURN_IF_ERROR(CheckCacheOwner(known, subdir));
    // A late request is ignored. A token for a subdirectory cannot retain a record by claiming a high round.
    if (known != nullptr && known->subdir() == subdir && known->round() > cache.round()) continue;
    if (known != nullptr && known->fs_id() == 0) DropWaitingCache(draft, &fs, cache.id());  // from `fs`
    cache.set_fs_id(fs.fs_id());
    cache.set_subdir(subdir);
    draft.Put(std::move(cache));
  }
  if (CountWaitingCaches(state, fs) > kMostCaches)
    return {Code::kTooBig, "too many cache disks with objects that wait"};
  draft.Put(std::move(fs));
  // A record that stayed would keep all freed objects; and no more can go than have come.
  return request.cache_size() == 0 ? Status() : CheckRate(v, *mount, draft.size(), draft.bytes());
}

}  // namespace curvefs::mds
