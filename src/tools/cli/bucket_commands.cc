// `curvefs import` and `curvefs export`. They run control commands.
#include <absl/strings/str_join.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstdio>
#include <filesystem>

#include "common/base/daemon.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/private_path.h"
#include "common/config/values.h"
#include "meta/proto/metaserver.pb.h"
#include "store/cloud/location.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/output.h"

namespace curvefs::cli {
namespace {

struct TransferArgs {
  proto::BucketAddress address;
  std::string path, manifest = "use";
  std::vector<std::string> include, exclude;
  bool dry_run = false, json = false, copy = false, background = false, remove = false, overwrite = false,
       allow_older = false;
};

// Runs the control commands of one import or export, and prints their events and their summed counters.
class TransferRun {
 public:
  explicit TransferRun(const TransferArgs& args) : args_(args) {}

  // The progress line shows the counter `measure`.
  Status Call(const FilePath& dir, fs::ControlRequest request, const std::string& activity,
              const std::string& measure) {
    request.arguments["include"] = Base64Encode(absl::StrJoin(args_.include, std::string(1, '\0')));
    request.arguments["exclude"] = Base64Encode(absl::StrJoin(args_.exclude, std::string(1, '\0')));
    ProgressLine line(activity);
    const auto on_progress = [&](const fs::ControlFields& fields) {
      if (fields.contains("event")) {
        line.Clear();
        ShowEvent(fields);
      } else if (NumberIn(fields, measure) == 0 && fields.contains("pages")) {
        line.ShowCount(NumberIn(fields, "pages"), 0, "pages of keys");
      } else {
        line.ShowCount(NumberIn(fields, measure), NumberIn(fields, "total_bytes"),
                       measure.ends_with("bytes") ? "bytes" : measure);
      }
    };
    ASSIGN_OR_RETURN(const fs::ControlFields result, dir.Call(request, on_progress));
    for (const auto& [name, value] : result) {
      if (name != "pages" && name != "total_bytes") counters_[name] += NumberIn(result, name);
    }
    return {};
  }

  uint64_t Count(const std::string& counter) { return counters_[counter]; }
  std::string Size(const std::string& counter) { return config::RoundedSize(Count(counter)); }

  // Prints `text` and those of the counters that are not 0.
  void Summarize(std::string text, std::initializer_list<const char*> counters) {
    for (const char* name : counters) {
      if (Count(name) > 0) text += fmt::format(", {} {}", Count(name), name);
    }
    if (!args_.json) Print("{}{}\n", args_.dry_run ? "dry run: " : "", text);
    std::fflush(stdout);
  }

  Status Finish(std::string_view consequence) {
    Json json(counters_);
    json["events"] = events_;
    if (args_.json) PrintJson(json);
    std::fflush(stdout);
    if (Count("failed") == 0) return {};
    return {Code::kIo, fmt::format("{} failed, so {}", CountOf(Count("failed"), "path"), consequence)};
  }

 private:
  void ShowEvent(const fs::ControlFields& fields) {
    const std::string event = TextIn(fields, "event") == "warnings" ? "warning" : TextIn(fields, "event");
    const std::string path = ToPrintable(Base64Decode(TextIn(fields, "path")).value_or("?")),
                      detail = TextIn(fields, "detail");
    if (args_.json) return events_.push_back({{"event", event}, {"path", path}, {"detail", detail}});
    Print("{} {}{}{}\n", event, path, detail.empty() ? "" : ": ", detail);
  }

  const TransferArgs& args_;
  std::map<std::string, uint64_t> counters_;
  Json events_ = Json::array();
};

Result<fs::ControlFields> TransferArguments(const TransferArgs& args) {
  RETURN_IF_ERROR(StatusOnly(store::cloud::Location::Parse(args.address.url(), /*is_data_store=*/false)));
  return fs::ControlFields{{"address", Base64Encode(args.address.SerializeAsString())},
                           {"dry_run", args.dry_run}};
}

// Returns the directory, which it creates unless this is a dry run. Otherwise returns its closest ancestor.
Result<FilePath> PrepareImportDirectory(const FilePath& target, bool dry_run) {
  const FilePath dir = target.Child(".");
  const auto found = dir.Stat(/*follow_link=*/true);
  if (found) return dir;
  std::filesystem::path path = target.path;
  if (!path.has_filename()) path = path.parent_path();
  if (found.error().code() != Code::kNotFound || path == "." || !path.has_filename())
    return Fail(found.error());
  const std::string above = path.has_parent_path() ? path.parent_path().string() : ".";
  ASSIGN_OR_RETURN(const FilePath parent, PrepareImportDirectory({target.client, above, above}, dry_run));
  RETURN_IF_ERROR(StatusOnly(parent.Root()));
  if (dry_run) return parent;
  const mode_t mask = ::umask(UserUmask());
  const Status made = target.CreateDirectory(0777 & ~UserUmask());
  ::umask(mask);
  RETURN_IF_ERROR(made);
  return dir;
}

// With --background, `detach` lets the command return, and this process continues with the copy.
Status RunImport(Connections& connections, const TransferArgs& args, const std::function<void()>& detach) {
  ASSIGN_OR_RETURN(fs::ControlFields arguments, TransferArguments(args));
  arguments.insert({{"delete", args.remove},
                    {"ignore_manifest", args.manifest == "ignore"},
                    {"trust_manifest", args.manifest == "trust"}});
  ASSIGN_OR_RETURN(const FilePath target, connections.OpenFile(args.path, Connections::kWrite));
  arguments["created"] = !target.Stat(/*follow_link=*/true);
  ASSIGN_OR_RETURN(const FilePath dir, PrepareImportDirectory(target, args.dry_run));
  if (const auto st = target.Stat(/*follow_link=*/true)) arguments["inode"] = st->st_ino;
  TransferRun run(args);
  if (const Status s = run.Call(dir, {"import", arguments}, "importing", "objects"); !s.ok()) {
    // The next attempt must create the directory again to give it the attributes from a manifest.
    if (FlagIn(arguments, "created"))
      target.client ? curvefs_rmdir(target.client, target.path.c_str()) : ::rmdir(target.path.c_str());
    return s;
  }
  run.Summarize(fmt::format("found {} ({})", CountOf(run.Count("objects"), "object"), run.Size("bytes")),
                {"added", "updated", "removed", "unchanged", "kept", "escaped", "archived", "failed"});
  if (!args.copy || args.background) RETURN_IF_ERROR(run.Finish("the import is incomplete"));
  if (!args.copy) return {};
  if (args.background) detach();
  RETURN_IF_ERROR(run.Call(dir, {"import_copy", {{"inode", arguments["inode"]}}}, "copying", "copied_bytes"));
  run.Summarize("copied " + run.Size("copied_bytes"), {});
  return run.Finish("some data is still only in the bucket");
}

Status RunImportInBackground(Connections& connections, TransferArgs args) {
  if (args.path.contains("://"))
    return {Code::kInvalid, "--background needs a path in a mount, whose log has the result"};
  std::error_code error;
  args.path = std::filesystem::absolute(args.path, error);  // The child leaves the working directory.
  if (error) return FromErrno(error.value(), "resolve the path");
  return RunInBackground([&](Readiness& readiness) {
    bool detached = false;
    const Status s = RunImport(connections, args, [&] {
      detached = true;
      readiness.Ready();
    });
    if (!detached) readiness.Failed(s);
    return s.ok() ? 0 : 1;
  });
}

Status RunExport(Connections& connections, const TransferArgs& args) {
  ASSIGN_OR_RETURN(fs::ControlFields arguments, TransferArguments(args));
  ASSIGN_OR_RETURN(const FilePath source, connections.OpenFile(args.path, Connections::kWrite));
  ASSIGN_OR_RETURN(const auto st, source.Stat(/*follow_link=*/true));
  if (!S_ISDIR(st.st_mode)) return FromErrno(ENOTDIR, args.path);
  arguments.insert({{"inode", st.st_ino}, {"overwrite", args.overwrite}, {"allow_older", args.allow_older}});
  TransferRun run(args);
  RETURN_IF_ERROR(run.Call(source.Child("."), {"export", arguments}, "exporting", "uploaded_bytes"));
  run.Summarize(
      fmt::format("uploaded {} ({})", CountOf(run.Count("uploaded"), "object"), run.Size("uploaded_bytes")),
      {"deleted", "unchanged", "kept", "escaped", "failed"});
  return run.Finish("the export has deleted nothing and has written no manifest");
}

constexpr char kBucketUrlHelp[] = "s3://BUCKET/PREFIX, or the same with gs:// or az://.";

void AddTransferOptions(Command& command, TransferArgs* args) {
  command.AddFlag("--dry-run", &args->dry_run, "List the changes without making them.");
  command
      .AddOption("--include", "PATTERN", &args->include,
                 "Consider only the keys that match one such pattern.")
      .Repeated();
  command
      .AddOption("--exclude", "PATTERN", &args->exclude,
                 "Leave the keys alone that match, such as '*.tmp' or '/logs'.")
      .Repeated();
  AddJsonFlag(command, &args->json);
  command.BeginSection("Bucket");
  proto::BucketAddress& address = args->address;
  command.AddOption("--s3-endpoint", "URL", address.mutable_endpoint(),
                    "Server of the bucket. Default: that of the data store or of the mount's environment.");
  command.AddOption("--s3-region", "REGION", address.mutable_region(), "Region of the bucket.");
  command
      .AddOption("--s3-style", "STYLE", address.mutable_style(),
                 "Whether the path or the host name has the bucket's name.")
      .OneOf({"path", "virtual"});
  command.AddOption("--profile", "NAME", address.mutable_profile(),
                    "Profile that has the credentials on each mount's machine, or 'anonymous' for a public "
                    "bucket. Default: the mount's own credentials.");
  command.BeginSection("Connection");
}

}  // namespace

void AddImportCommand(Command& parent) {
  auto args = std::make_shared<TransferArgs>();
  Command& command = parent.AddCommand("import", "Make the objects in a bucket appear as files");
  command.SetDescription(
      "The data stays in the bucket, which is only read. Repeat the command to continue it, or to follow "
      "changes in the "
      "bucket; files that were changed locally stay. The mount accesses the bucket with its own "
      "credentials.");
  command.AddPositional("URL", args->address.mutable_url(), kBucketUrlHelp).Required();
  command
      .AddPositional("PATH", &args->path,
                     "A directory in a mount, or its URL. It is created if it is missing.")
      .Required();
  command
      .AddFlag("--copy", &args->copy, "Then copy the data into the file system, while the files stay in use.")
      .Excludes("--dry-run");
  command.AddFlag("--background", &args->background, "Return before the copy. The mount logs its result.")
      .Needs("--copy");
  command.AddFlag(
      "--delete", &args->remove,
      "Remove files whose objects are gone even if their data has been copied, or if the prefix is empty.");
  command
      .AddOption("--manifest", "MODE", &args->manifest,
                 "What to do with the manifest of an export. Only 'trust' restores owners, ACLs, devices and "
                 "set-id bits, and permissions beyond those of PATH.")
      .OneOf({"use", "trust", "ignore"});
  AddTransferOptions(command, args.get());
  command.AddExample("curvefs import s3://datasets/imagenet /mnt/imagenet");
  Connections::SetAction(command, [args](Connections& connections) {
    return args->background ? RunImportInBackground(connections, *args)
                            : RunImport(connections, *args, nullptr);
  });
}

void AddExportCommand(Command& parent) {
  auto args = std::make_shared<TransferArgs>();
  Command& command = parent.AddCommand("export", "Write a snapshot of a tree as plain objects");
  command.SetDescription(
      "Repeat the command to continue it, or to send what has changed. It deletes only objects that it has "
      "written, "
      "and does so last. The mount accesses the bucket with its own credentials.");
  command.AddPositional("PATH", &args->path, "A directory in a mount or in a snapshot, or its URL.")
      .Required();
  command.AddPositional("URL", args->address.mutable_url(), kBucketUrlHelp).Required();
  command.AddFlag("--overwrite", &args->overwrite,
                  "Replace objects that another program has written or changed.");
  command.AddFlag("--allow-older", &args->allow_older,
                  "Replace an export that may be newer than the directory, as after a restore.");
  AddTransferOptions(command, args.get());
  command.AddExample("curvefs export /mnt/results s3://archive/results");
  Connections::SetAction(command, [args](Connections& connections) { return RunExport(connections, *args); });
}

}  // namespace curvefs::cli
