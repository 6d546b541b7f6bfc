#include "tools/backup/outdated_copy.h"

#include <algorithm>

#include "client/features/backup/archive.h"
#include "common/base/format.h"
#include "meta/model/keys.h"
#include "meta/proto/metaserver.pb.h"
#include "tools/backup/import.h"
#include "tools/fsck/offline.h"

namespace curvefs::tools {

Status CheckCopyIsCurrent(store::ObjectStore& store,
                          const std::function<Result<std::string>()>& read_catalog) {
  uint64_t newest = 0;
  ASSIGN_OR_RETURN(const std::vector<fs::Archive> archives, fs::ListArchives(store));
  for (const fs::Archive& archive : archives) newest = archive.has_manifest() ? archive.id : newest;
  if (newest == 0) return {};
  ASSIGN_OR_RETURN(const std::string encoded, read_catalog());
  proto::SnapshotCatalog catalog;
  if (catalog.ParseFromString(encoded) &&
      std::ranges::any_of(catalog.snapshot(), [&](const auto& s) { return s.backup_id() >= newest; }))
    return {};
  return {Code::kNotPermitted,
          fmt::format(
              "the data store has backup {}, which this copy does not know, and which may have newer files; "
              "restore that backup with 'curvefs restore --takeover', or pass --force to give those files up",
              newest)};
}

Status CheckHasNoForks(store::ObjectStore& store) {
  ASSIGN_OR_RETURN(const ForkBackups forks, ListBackupsOfForks(store));
  if (forks.empty()) return {};
  return {
      Code::kNotPermitted,
      "the data store has backups of forks, which a standalone owner would destroy; restore into a cluster, "
      "or restore without --takeover and give the forks up with 'curvefs takeover --force'"};
}

Status CheckCopyIsCurrent(Disk& disk, const std::string& path) {
  ASSIGN_OR_RETURN(const auto dir, fs::FsDir::Open(disk, path, fs::FsDir::Create::kNo, {},
                                                   {.command = "takeover"}, /*read_only=*/true));
  if (const fs::StoreUrl& url = dir->description().url; url.in_s3()) {
    ASSIGN_OR_RETURN(const auto family,
                     fs::OpenObjects(disk, *dir, url, {.with_forks = true}, fs::ObjectsUse::kRead));
    RETURN_IF_ERROR(CheckHasNoForks(*family.store));
  }
  ASSIGN_OR_RETURN(const auto objects, OpenOfflineObjects(disk, *dir, /*write=*/false, {}));
  return CheckCopyIsCurrent(*objects, [&]() -> Result<std::string> {
    ASSIGN_OR_RETURN(const auto metadata, OfflineStore::Open(disk, *dir, {.truncate_at_corruption = true}));
    std::string encoded;
    const Status s = metadata->view().Get(meta::CatalogKey(FsId(1)), &encoded);
    if (s.code() != Code::kNotFound) RETURN_IF_ERROR(s);
    return encoded;
  });
}

}  // namespace curvefs::tools
