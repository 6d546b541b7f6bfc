// Records of client write-back caches that hold pending uploads. See docs/design/data.md.
#include <algorithm>
#include <utility>

#include "meta/proto/shared_numbers.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxCaches = 1000;  // Per file system.
constexpr size_t kMaxCachesPerSubtree = kMaxCaches / 5;

const proto::WritebackCacheInfo* FindWritebackCache(const State& state, uint32_t fs, const std::string& id) {
  return state.Find<proto::WritebackCacheInfo>(CacheKey(fs, id));
}

Status CheckCacheLimits(const State& state, const proto::FsInfo& fs, const std::string& subdir) {
  size_t all = 0, own = 0;
  state.ForEach<proto::WritebackCacheInfo>(CacheKey(fs.fs_id(), ""), [&](const auto& cache) {
    ++all;
    own += !subdir.empty() && cache.subdir() == subdir;
  });
  if (all > kMaxCaches)
    return {Code::kTooBig,
            fmt::format("file system '{}' already has {} write-back caches with pending uploads",
                        fs.fs_name(), kMaxCaches)};
  if (own > kMaxCachesPerSubtree)
    return {Code::kTooBig, fmt::format("directory {} already has {} write-back caches with pending uploads",
                                       subdir, kMaxCachesPerSubtree)};
  return {};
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

bool DropWritebackCache(StateTxn& txn, uint32_t fs, const std::string& id) {
  const auto* row = FindWritebackCache(txn.state(), fs, id);
  if (row == nullptr) return false;
  txn.Remove(*row);
  return true;
}

std::vector<proto::WritebackCacheInfo> RevokedWritebackCaches(const State& state) {
  std::vector<proto::WritebackCacheInfo> revoked;
  for (const auto& [key, cache] : state.All<proto::WritebackCacheInfo>()) {
    const std::string& subdir = cache.subdir();
    if (subdir.empty()) continue;
    bool owned = false;
    state.ForEach<proto::FsToken>(TokenPrefix(cache.fs_id()), [&](const proto::FsToken& token) {
      owned |= !token.read_only() && token.subdir() == subdir;
    });
    if (!owned) revoked.push_back(cache);
  }
  return revoked;
}

Status SetWritebackCaches(StateTxn& txn, OpContext& context,
                          const proto::SetWritebackCachesRequest& request) {
  if (std::cmp_greater(request.cache_size() + request.done_size(), proto::kMaxCacheDirs))
    return {Code::kTooBig, "a mount can have at most 64 cache directories"};
  const State& state = txn.state();
  const proto::FsInfo* found = state.FindFs(request.fs_id());
  if (found == nullptr) return FsNotFound(request.fs_id());
  const auto* mount = state.Find<proto::Mountpoint>(MountKey(request.fs_id(), request.session_id()));
  if (mount == nullptr) return {Code::kFenced, "the mount's session has ended"};
  RETURN_IF_ERROR(CheckMountToken(state, *found, *mount, request.token(), context.now_s()));
  const auto* token = state.Find<proto::FsToken>(TokenKey(request.fs_id(), mount->token_id()));
  if (token != nullptr && token->read_only())
    return {Code::kNotPermitted, "a read-only token cannot register a write-back cache"};

  const std::string subdir = token != nullptr ? token->subdir() : std::string();
  const uint32_t fs = request.fs_id();
  for (const proto::WritebackCacheInfo& cache : request.done()) {
    const auto* known = FindWritebackCache(state, fs, cache.id());
    RETURN_IF_ERROR(CheckCacheOwner(known, subdir));
    if (known != nullptr && known->round() <= cache.round()) DropWritebackCache(txn, fs, cache.id());
  }
  for (proto::WritebackCacheInfo cache : request.cache()) {
    if (cache.id().empty() || cache.id().size() > proto::kMaxCacheIdBytes ||
        cache.host().size() + cache.dir().size() > kMaxText)
      return {Code::kInvalid, "the id, host or path of a cache directory is missing or too long"};
    const auto* known = FindWritebackCache(state, fs, cache.id());
    RETURN_IF_ERROR(CheckCacheOwner(known, subdir));
    // A late request is ignored. A token for a subdirectory cannot retain a record by claiming a high round.
    if (known != nullptr && known->subdir() == subdir && known->round() > cache.round()) continue;
    cache.set_fs_id(fs);
    cache.set_subdir(subdir);
    txn.Put(std::move(cache));
  }
  RETURN_IF_ERROR(CheckCacheLimits(state, *found, subdir));
  // Removals are never rate-limited: a leftover record would block the deletion of freed objects, and a mount
  // cannot remove more records than were added.
  return request.cache_size() == 0 ? Status() : CheckRate(context, *mount, txn.size(), txn.bytes());
}

}  // namespace curvefs::mds
