// Reads the records of a backup from the metadata, and writes them into an archive.
#pragma once

#include "client/features/backup/backup.h"

namespace curvefs::fs {

// Archives store the BackupSettings under consecutive keys of this kind, which the metadata does not have.
inline constexpr auto kSettingsKind = static_cast<meta::KeyKind>('m');

// Returns the settings that a backup records now, with the fields from the super block and without secrets.
Result<proto::BackupSettings> CurrentSettings(const BackupSite& site);
// Returns the catalog with the current holds of forks.
Result<proto::SnapshotCatalog> WithHolds(client::SnapshotClient& client, proto::SnapshotCatalog catalog);
// Returns the catalog that the backup of the snapshot `backup` contains.
proto::SnapshotCatalog CatalogOfBackup(const proto::SnapshotCatalog& catalog, SnapshotId backup);

// Writes an archive of `backup`, with its partitions in parallel. It is a delta to `base`, or full if that is
// null. Returns kStale if the snapshot of either has been deleted. `published` becomes true once the store
// may have the manifest.
Result<proto::BackupManifest> WriteArchive(const BackupSite& site, const proto::BackupSettings& settings,
                                           const proto::Snapshot& backup, const proto::Snapshot* base,
                                           const BackupProgress& progress, bool* published);

}  // namespace curvefs::fs
