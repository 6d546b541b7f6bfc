// Helpers for the tests of backups, and for the simulator.
#pragma once

#include <map>
#include <string>

#include "client/features/backup/backup_reader.h"
#include "client/features/backup/backup_records.h"
#include "test/support/memory_object_store.h"

namespace curvefs::fs {

using Records = std::map<std::string, std::string, std::less<>>;

// Returns the records that a restore of the backup `id` would write.
inline Result<Records> RestoredRecords(store::ObjectStore& store, const BackupKeys& keys, uint64_t id) {
  ASSIGN_OR_RETURN(const std::vector<Archive> archives, ListArchives(store));
  ASSIGN_OR_RETURN(const auto reader, BackupReader::Open(store, archives, id, keys));
  RETURN_IF_ERROR(reader->Scan([](uint64_t) { return Status(); }, [](auto, auto) { return Status(); }));
  Records records;
  for (size_t step = 0; step < reader->steps(); ++step) {
    RETURN_IF_ERROR(reader->ReadStep(step, [&](std::string_view key, std::optional<std::string_view> value) {
      value ? (void)records.insert_or_assign(std::string(key), *value)
            : (void)records.erase(std::string(key));
      return Status();
    }));
  }
  return records;
}

// Like RestoredRecords, for a new full archive of the snapshot of `backup`.
inline Result<Records> RecordsOfFullArchive(const BackupSite& site, const proto::Snapshot& backup) {
  const auto store = store::MakeMemoryObjectStore();
  const BackupSite elsewhere{site.client, *store, site.keys, site.settings};
  ASSIGN_OR_RETURN(const proto::BackupSettings settings, CurrentSettings(site));
  bool published = false;
  const BackupProgress progress = [](uint64_t) { return Status(); };
  RETURN_IF_ERROR(StatusOnly(WriteArchive(elsewhere, settings, backup, nullptr, progress, &published)));
  return RestoredRecords(*store, site.keys, backup.backup_id());
}

}  // namespace curvefs::fs
