// The control commands for imports and exports. Text arguments are in base64, and lists of patterns are
// separated by zero bytes.
#include <absl/strings/str_split.h>

#include "client/commands/buckets/exporter.h"
#include "client/commands/buckets/importer.h"
#include "client/commands/control_commands.h"
#include "client/features/trash/trash_view.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/log.h"

namespace curvefs::fs {
namespace {

Result<proto::BucketAddress> AddressIn(const ControlFields& arguments) {
  ASSIGN_OR_RETURN(const std::string encoded, Base64Decode(TextIn(arguments, "address")));
  proto::BucketAddress address;
  if (!address.ParseFromString(encoded)) return Fail(Code::kInvalid, "the argument 'address' is malformed");
  return address;
}

Result<PathFilter> FilterIn(const ControlFields& arguments) {
  ASSIGN_OR_RETURN(const std::string include, Base64Decode(TextIn(arguments, "include")));
  ASSIGN_OR_RETURN(const std::string exclude, Base64Decode(TextIn(arguments, "exclude")));
  return PathFilter{absl::StrSplit(include, '\0', absl::SkipEmpty()),
                    absl::StrSplit(exclude, '\0', absl::SkipEmpty())};
}

Result<InodeId> DirectoryIn(FileSystem& fs, const ControlFields& arguments, bool writable) {
  ASSIGN_OR_RETURN(const meta::Inode dir,
                   fs.meta().GetInode(InodeIdOf(NumberIn(arguments, "inode"), fs.root())));
  if (!dir.is_dir()) return Fail(Code::kNotDirectory, "the path must be a directory");
  if (writable && IsSnapshotInode(dir.id))
    return Fail(Code::kReadOnly, "snapshots and the trash are read-only");
  return dir.id;
}

}  // namespace

Result<ControlFields> ImportCommand(FileSystem& fs, const ControlFields& arguments,
                                    ControlProgress& progress) {
  ImportOptions options{.top_is_new = FlagIn(arguments, "created"),
                        .dry_run = FlagIn(arguments, "dry_run"),
                        .force_deletion = FlagIn(arguments, "delete"),
                        .use_manifest = !FlagIn(arguments, "ignore_manifest"),
                        .trust_manifest = FlagIn(arguments, "trust_manifest")};
  ASSIGN_OR_RETURN(options.address, AddressIn(arguments));
  ASSIGN_OR_RETURN(options.filter, FilterIn(arguments));
  if (!options.dry_run || arguments.contains("inode")) {
    ASSIGN_OR_RETURN(options.top, DirectoryIn(fs, arguments, /*writable=*/true));
  }
  return ImportTree(fs, options, progress);
}

// The sender may run in the background, so the log has the outcome too.
Result<ControlFields> ImportCopyCommand(FileSystem& fs, const ControlFields& arguments,
                                        ControlProgress& progress) {
  ASSIGN_OR_RETURN(const PathFilter filter, FilterIn(arguments));
  ASSIGN_OR_RETURN(const InodeId top, DirectoryIn(fs, arguments, /*writable=*/true));
  auto result = CopyImportedData(fs, top, filter, progress);
  if (result) {
    LogInfo("finished copying imported data", {{"inode", top},
                                               {"bytes", NumberIn(*result, "copied_bytes")},
                                               {"failed_files", NumberIn(*result, "failed")}});
  } else {
    LogWarning("stopped copying imported data; repeat 'curvefs import --copy'",
               {{"inode", top}, {"error", result.error()}});
  }
  return result;
}

Result<ControlFields> ExportCommand(FileSystem& fs, const ControlFields& arguments,
                                    ControlProgress& progress) {
  ExportOptions options{.dry_run = FlagIn(arguments, "dry_run"),
                        .overwrite = FlagIn(arguments, "overwrite"),
                        .allow_older = FlagIn(arguments, "allow_older")};
  ASSIGN_OR_RETURN(options.address, AddressIn(arguments));
  ASSIGN_OR_RETURN(options.filter, FilterIn(arguments));
  ASSIGN_OR_RETURN(options.top, DirectoryIn(fs, arguments, /*writable=*/false));
  if (options.top == kSnapshotsDirectory || fs.meta().IsView(options.top) ||
      client::IsTrashInode(options.top))
    return Fail(Code::kInvalid, "give a directory of the live file system or of one snapshot");
  options.path = PathOf(fs.meta(), options.top).value_or("?");
  return ExportTree(fs, options, progress);
}

}  // namespace curvefs::fs
