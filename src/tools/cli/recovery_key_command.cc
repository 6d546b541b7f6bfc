#include "tools/cli/recovery_key_command.h"

#include <cstdio>
#include <memory>

#include "client/local_state/token_file.h"
#include "common/base/format.h"
#include "common/net/recovery_key.h"
#include "tools/admin/access.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"

namespace curvefs::cli {
namespace {

struct RecoveryKeyArgs : MdsArgs {
  std::string file;
  bool confirmed = false;
};

Status PrintRecoveryKey(admin::Cluster& cluster, const RecoveryKeyArgs& args,
                        const admin::RecoveryKeyUpdate& update) {
  ASSIGN_OR_RETURN(const std::string key, admin::UpdateRecoveryKey(cluster, args.fs, update));
  PrintResult(args.json, {{"fs", args.fs}, {"recovery_key", key}}, key);
  return {};
}

Status RunRecoveryKeyShow(admin::Cluster& cluster, const RecoveryKeyArgs& args) {
  return PrintRecoveryKey(cluster, args, {});
}

Status RunRecoveryKeyReplace(admin::Cluster& cluster, const RecoveryKeyArgs& args) {
  if (!args.confirmed)
    return {Code::kInvalid,
            "the first backup with a new key deletes all earlier backups; confirm with --yes"};
  ASSIGN_OR_RETURN(const std::string key, net::NewRecoveryKey());
  return PrintRecoveryKey(cluster, args, {.new_key = key});
}

Status RunRecoveryKeyConfirm(admin::Cluster& cluster, const RecoveryKeyArgs& args) {
  ASSIGN_OR_RETURN(const std::string key, fs::ReadRecoveryKey(args.file));
  if (const auto same = admin::UpdateRecoveryKey(cluster, args.fs, {.saved_key = key}); !same)
    return same.error();
  PrintResult(args.json, {{"fs", args.fs}, {"recovery_key_confirmed", true}},
              fmt::format("{} has the current recovery key of '{}'", args.file, args.fs));
  return {};
}

}  // namespace

std::string AnnounceRecoveryKey(admin::Cluster& cluster, const std::string& fs_name, bool quiet) {
  const auto key = admin::UpdateRecoveryKey(cluster, fs_name, {});
  if (!key) {
    PrintWarning(fmt::format("failed to get the recovery key: {}; run 'curvefs fs recovery-key show {}'",
                             key.error().message(), fs_name));
  } else if (!quiet) {
    const std::string text = fmt::format(
        "Restoring a backup of '{0}' needs this recovery key:\n  {1}\n"
        "Save it outside the cluster, and run: curvefs fs recovery-key confirm {0} FILE\n",
        fs_name, *key);
    std::fputs(text.c_str(), stderr);
  }
  return key.value_or("");
}

void AddRecoveryKeyCommand(Command& parent) {
  constexpr char kShowExample[] = "curvefs fs recovery-key show home --mds 10.0.0.1:8300";
  auto args = std::make_shared<RecoveryKeyArgs>();
  Command& group =
      parent.AddCommand("recovery-key", "Manage the key that protects the backups of a file system");
  group.SetDescription(
      "The backups of a file system that requires tokens cannot be restored without this key. Save it "
      "outside the cluster, and confirm your copy.");
  group.AddExample(kShowExample);

  Command& show = group.AddCommand("show", "Print the recovery key");
  AddFsNameArgument(show, &args->fs);
  SetMdsAction(show, args, &RunRecoveryKeyShow);
  show.AddExample(kShowExample);

  Command& confirm =
      group.AddCommand("confirm", "Check your copy of the recovery key, which ends the reminders");
  AddFsNameArgument(confirm, &args->fs);
  confirm.AddPositional("FILE", &args->file, "File with the key.").Required();
  SetMdsAction(confirm, args, &RunRecoveryKeyConfirm);
  confirm.AddExample("curvefs fs recovery-key confirm home home.key --mds 10.0.0.1:8300");

  Command& replace =
      group.AddCommand("replace", "Replace a recovery key that has leaked, and print the new one");
  replace.SetDescription(
      "Existing backups need the old key. The first backup with the new key deletes them.");
  AddFsNameArgument(replace, &args->fs);
  replace.AddFlag("--yes", &args->confirmed, "Confirm the replacement.");
  SetMdsAction(replace, args, &RunRecoveryKeyReplace);
  replace.AddExample("curvefs fs recovery-key replace home --yes --mds 10.0.0.1:8300");
}

}  // namespace curvefs::cli
