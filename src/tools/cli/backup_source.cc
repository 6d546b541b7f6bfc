#include "tools/cli/backup_source.h"

#include <cstdlib>

#include "client/commands/control_commands.h"
#include "client/local_state/token_file.h"
#include "common/base/format.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"

namespace curvefs::cli {

void BackupSource::AddKeyOptions(Command& command) {
  command.AddOption(
      "--encrypt-passphrase-file", "FILE", &passphrase_file,
      "File with the passphrase of an encrypted file system. Alternatively, set CURVEFS_PASSPHRASE.");
  command.AddOption("--encrypt-rsa-key", "FILE", &rsa_key_file,
                    "Private RSA key (PEM) of an encrypted file system.");
  command.AddOption("--recovery-key-file", "FILE", &recovery_key_file,
                    "File with the recovery key of a file system that requires tokens.");
}

void BackupSource::AddStoreOptions(Command& command) {
  command.AddOption("--s3-endpoint", "URL", &store.s3_endpoint, "Address of the S3 service. Default: AWS.");
  command.AddOption("--s3-region", "REGION", &store.s3_region, "Region of the bucket.");
  command.AddOption("--s3-style", "STYLE", &store.s3_style,
                    "How requests address the bucket, as for 'curvefs fs create'.");
  AddS3CaOption(command, &store.s3_ca);
}

Result<tools::OpenedBackup> BackupSource::Open(tools::OpenBackupOptions options, bool verifies_forks) const {
  options.store = store;
  ASSIGN_OR_RETURN(options.secret, fs::ReadSecret(Disk::Posix(), passphrase_file, rsa_key_file,
                                                  std::getenv(fs::kPassphraseVariable)));
  if (!recovery_key_file.empty()) {
    ASSIGN_OR_RETURN(options.recovery_key, fs::ReadRecoveryKey(recovery_key_file));
  }
  ProgressLine progress("verifying the backup");
  options.progress = [&](uint64_t records) {
    progress.ShowCount(records, 0, "records");
    return Status();
  };
  ASSIGN_OR_RETURN(tools::OpenedBackup backup, tools::OpenBackup(Disk::Posix(), options));
  options.id = 0;
  if (verifies_forks && !backup.superseded)
    RETURN_IF_ERROR(tools::VerifyBackupsOfForks(Disk::Posix(), options, *backup.verified.reader));
  return backup;
}

Result<std::vector<fs::ControlFields>> BackupSource::List(const fs::ControlFields& arguments) const {
  ASSIGN_OR_RETURN(const auto objects, fs::OpenStoreOfUnknownFs(Disk::Posix(), store));
  ASSIGN_OR_RETURN(const auto backups, fs::ListBackups(*objects));
  if (backups.empty())
    return Fail(Code::kNotFound,
                fmt::format("{} has no backups; check that this is the location of its curvefs.json. A file "
                            "system in S3 gets its first automatic backup when it is a minute old",
                            *store.data));
  std::vector<fs::ControlFields> rows;
  for (const fs::ListedBackup& backup : backups) {
    if (fs::FieldOr<uint64_t>(arguments, "id", backup.id) != backup.id) continue;
    rows.push_back(fs::BackupFields(backup));
    if (!backup.manifest || !fs::FlagIn(arguments, "verify")) continue;
    const Status verified = StatusOnly(
        Open({.id = backup.id, .finds_alternative = false, .with_forks = true}, /*verifies_forks=*/true));
    if (verified.code() != Code::kCorrupt) RETURN_IF_ERROR(verified);
    if (!verified.ok()) rows.back()["error"] = verified.message();
  }
  return rows;
}

}  // namespace curvefs::cli
