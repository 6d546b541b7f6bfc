// Reads backups from a data store alone, for the commands that must work after all metadata is lost.
#pragma once

#include <string>
#include <vector>

#include "client/control/control_server.h"
#include "tools/backup/import.h"
#include "tools/cli/commands.h"

namespace curvefs::cli {

// The methods block, and never modify the store.
struct BackupSource {
  // These add options to a command. The object must outlive parsing.
  void AddKeyOptions(Command& command);
  void AddStoreOptions(Command& command);

  // Calls tools::OpenBackup with this store and these keys, and shows the progress. With `verifies_forks`,
  // the newest backup is intact only if the newest backups of its forks are.
  Result<tools::OpenedBackup> Open(tools::OpenBackupOptions options, bool verifies_forks = false) const;
  // Returns the rows that a mount would report for the control command "backup_list" with these arguments.
  Result<std::vector<fs::ControlFields>> List(const fs::ControlFields& arguments) const;

  fs::ObjectsOptions store;  // The caller sets `data`.
  std::string passphrase_file, rsa_key_file, recovery_key_file;
};

}  // namespace curvefs::cli
