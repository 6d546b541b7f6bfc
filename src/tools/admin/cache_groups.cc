#include "tools/admin/cache_groups.h"

#include <map>
#include <utility>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"

namespace curvefs::admin {

std::vector<CacheGroupInfo> ListCacheGroups(const ClusterReport& report) {
  using Key = std::pair<std::string, std::string>;  // The names of the file system and the group.
  std::map<Key, CacheGroupInfo> groups;
  std::map<std::pair<Key, std::string>, std::vector<std::string>>
      complaints;  // By the address of the member.
  ForEachMountReport(report, [&](const proto::FsInfo& fs, const proto::Mountpoint& mount, const auto& entry) {
    const proto::CacheGroupReport& own = entry.report().cache_group();
    const bool is_member = !entry.cache_group().empty();
    const Key key{fs.fs_name(), ToPrintable(is_member ? entry.cache_group() : own.name())};
    if (key.second.empty()) return;
    CacheGroupInfo& group = groups.try_emplace(key, CacheGroupInfo{key.first, key.second}).first->second;
    const bool silent = entry.silent_ms() > kMountSilenceMs;
    ++group.clients;
    group.hits += own.hits();
    group.misses += own.misses();
    if (is_member) {
      group.members.push_back({ToPrintable(entry.cache_address()),
                               ToPrintable(mount.host() + ":" + mount.mount_dir()), entry.cache_capacity(),
                               own.cached_bytes(), own.served_bytes(),
                               silent             ? "it has stopped reporting"
                               : own.disk_fails() ? "its cache disk is full or fails"
                                                  : "",
                               own.damaged_objects()});
    }
    if (silent) return;
    if (!own.error().empty())
      group.error = fmt::format("{} cannot join it: {}", MountName(mount), ToPrintable(own.error()));
    for (const auto& [address, reason] : own.avoided())
      complaints[{key, address}].push_back(ToPrintable(reason));
  });
  std::vector<CacheGroupInfo> all;
  for (auto& [key, group] : groups) {
    for (CacheGroupInfo::Member& member : group.members) {
      if (const auto& reasons = complaints[{key, member.address}]; !reasons.empty())
        member.fault = fmt::format("it is avoided by {} of {} because {}", reasons.size(),
                                   CountOf(group.clients, "client"), reasons.front());
    }
    all.push_back(std::move(group));
  }
  return all;
}

}  // namespace curvefs::admin
