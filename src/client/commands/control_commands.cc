#include "client/commands/control_commands.h"

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "client/assembly/file_system.h"
#include "client/commands/trace.h"
#include "client/commands/warmup.h"
#include "client/features/cache_group/cache_group.h"
#include "client/features/maintenance/maintainer.h"
#include "client/meta/request_context.h"
#include "client/meta/walk_tree.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/wording.h"
#include "meta/model/owner_subject.h"

namespace curvefs::fs {
namespace {

// The command "compact". The argument "inode" is a file or the top of a tree. Reports the relative path and
// the read costs of each file that changed, and returns the totals. In between it reports "done_bytes" of
// "total_bytes".
Result<ControlFields> Compact(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  client::MetaClient& meta = fs.meta();
  vfs::Vfs& vfs = fs.vfs();
  const InodeId top = InodeIdOf(NumberIn(arguments, "inode"), meta.root());
  if (!top) return Fail(Code::kInvalid, "the command 'compact' needs the argument 'inode'");
  ASSIGN_OR_RETURN(meta::Inode inode, meta.GetInode(top));
  uint64_t files = 0, changed = 0, failed = 0;
  Status first;  // The first error. The remaining files are still compacted.
  vfs::ReadCost sum_before, sum_after;
  uint64_t done_bytes = 0, total_bytes = 0;
  RETURN_IF_ERROR(WalkTree(meta, inode, [&](const std::string&, const meta::Inode& at) {
    total_bytes += at.is_file() ? at.bytes : 0;
    return progress.CheckCancelled();
  }));
  const auto report = [&](uint64_t more_bytes) {
    return progress.ReportPeriodically(
        [&] { return ControlFields{{"done_bytes", done_bytes + more_bytes}, {"total_bytes", total_bytes}}; });
  };
  RETURN_IF_ERROR(WalkTree(meta, inode, [&](const std::string& path, const meta::Inode& at) -> Status {
    if (progress.cancelled()) return Code::kInterrupted;
    if (!at.is_file()) return {};
    auto before = vfs.admin().CostOfReading(at.id);
    Status s = before ? vfs.admin().Compact(
                            at.id, [&](uint64_t offset) { return report(std::min(offset, at.bytes)).ok(); })
                      : before.error();
    done_bytes += at.bytes;
    auto after = s.ok() ? vfs.admin().CostOfReading(at.id) : before;
    if (s.ok() && !after) s = after.error();
    if (s.code() == Code::kNotFound) return {};  // The file has been deleted.
    if (s.code() == Code::kInterrupted) return s;
    if (!s.ok()) {
      if (failed++ == 0) first = {s.code(), path + ": " + s.message()};
      return {};
    }
    ++files;
    sum_before += *before;
    sum_after += *after;
    if (*before == *after) return {};
    ++changed;
    return progress.Report({{"path", path},
                            {"objects_before", before->objects},
                            {"requests_before", before->requests},
                            {"objects_after", after->objects},
                            {"requests_after", after->requests}});
  }));
  if (failed > 0)
    return Fail(first.code(), fmt::format("{} of {} could not be compacted; the first error was: {}", failed,
                                          CountOf(files + failed, "file"), ErrorText(first)));
  return ControlFields{{"files", files},
                       {"changed", changed},
                       {"objects_before", sum_before.objects},
                       {"requests_before", sum_before.requests},
                       {"objects_after", sum_after.objects},
                       {"requests_after", sum_after.requests}};
}

ControlFields QuotaFields(const client::Limit& q, const std::string& path) {
  return {{"inode", q.dir.value},       {"path", path},
          {"bytes", q.quota.bytes},     {"inodes", q.quota.inodes},
          {"used_bytes", q.used.bytes}, {"used_inodes", q.used.entries()}};
}

ControlFields OwnerFields(const client::Limit& q) {
  ControlFields fields = QuotaFields(q, "");
  fields.erase("path");
  fields.erase("inode");
  fields[meta::IsGroupSubject(q.dir) ? "gid" : "uid"] = uint64_t{meta::UidOrGidOf(q.dir)};
  return fields;
}

// Returns the subject that the argument "uid", "gid" or "inode" names.
Result<InodeId> QuotaSubject(FileSystem& fs, const ControlFields& arguments) {
  for (const auto& [name, subject] :
       {std::pair("uid", &meta::UserSubject), std::pair("gid", &meta::GroupSubject)}) {
    if (NumberIn(arguments, name) > UINT32_MAX)
      return Fail(Code::kInvalid, fmt::format("the {} is too large", name));
    if (arguments.contains(name)) return subject(static_cast<uint32_t>(NumberIn(arguments, name)));
  }
  ASSIGN_OR_RETURN(meta::Inode dir,
                   fs.meta().GetInode(InodeIdOf(NumberIn(arguments, "inode"), fs.meta().root())));
  if (!dir.is_dir()) return Fail(Code::kNotDirectory, "only directories have quotas");
  return dir.id;
}

Result<std::vector<client::Limit>> OwnerUsage(FileSystem& fs) {
  // This makes the usage include dirty data.
  if (const auto used = fs.vfs().admin().DirectoryUsage(fs.meta().root()); !used) return Fail(used.error());
  return fs.meta().quotas().ListOwners();
}

Result<ControlFields> QuotaOf(FileSystem& fs, InodeId dir) {
  if (meta::IsOwnerSubject(dir)) {
    ASSIGN_OR_RETURN(const std::vector<client::Limit> owners, OwnerUsage(fs));
    const auto found = std::ranges::find(owners, dir, &client::Limit::dir);
    return OwnerFields(found != owners.end() ? *found : client::Limit{.dir = dir, .quota = {}, .used = {}});
  }
  // This starts usage tracking if necessary, and includes dirty data.
  ASSIGN_OR_RETURN(const client::DirUsage used, fs.vfs().admin().DirectoryUsage(dir));
  client::Limit q{.dir = dir, .quota = {}, .used = used};
  for (const client::Limit& above : fs.meta().LimitsAbove(dir)) {
    if (above.dir == dir) q.quota = above.quota;
  }
  return QuotaFields(q, PathOf(fs.meta(), dir).value_or("?"));
}

// The command "quota_set", with a subject and the arguments "bytes" and "inodes". A limit that is not given
// stays unchanged, and 0 removes it.
Result<ControlFields> SetQuota(FileSystem& fs, const ControlFields& arguments, ControlProgress&) {
  ASSIGN_OR_RETURN(const InodeId subject, QuotaSubject(fs, arguments));
  ASSIGN_OR_RETURN(ControlFields now, QuotaOf(fs, subject));
  const meta::Quota quota{FieldOr<uint64_t>(arguments, "bytes", NumberIn(now, "bytes")),
                          FieldOr<uint64_t>(arguments, "inodes", NumberIn(now, "inodes"))};
  if (IsSnapshotInode(subject)) return Fail(Code::kReadOnly);
  RETURN_IF_ERROR(fs.meta().quotas().SetQuota(subject, quota));
  return QuotaOf(fs, subject);
}

Result<ControlFields> ListQuotas(FileSystem& fs, const ControlFields&, ControlProgress& progress) {
  ASSIGN_OR_RETURN(const std::vector<client::Limit> quotas, fs.meta().quotas().ListQuotas());
  for (const client::Limit& q : quotas) {
    if (const auto path = PathOf(fs.meta(), q.dir)) RETURN_IF_ERROR(progress.Report(QuotaFields(q, *path)));
  }
  return ControlFields();
}

// The command "quota_check". Recounts the usage and reports each directory whose counters were wrong.
Result<ControlFields> CheckQuotas(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  const bool repair = FlagIn(arguments, "repair");
  ASSIGN_OR_RETURN(client::DirUsage used, fs.vfs().admin().DirectoryUsage(fs.meta().root()));
  ASSIGN_OR_RETURN(std::vector<InodeId> wrong, fs.meta().quotas().CheckUsage(repair));
  for (InodeId dir : wrong) {
    const std::string name =
        meta::IsOwnerSubject(dir)
            ? fmt::format("{} {}", meta::IsGroupSubject(dir) ? "group" : "user", meta::UidOrGidOf(dir))
            : PathOf(fs.meta(), dir).value_or("?");
    RETURN_IF_ERROR(progress.Report({{"inode", dir.value}, {"path", name}}));
  }
  return ControlFields{
      {"wrong", uint64_t{wrong.size()}}, {"files", used.files}, {"directories", used.subdirs}};
}

Result<ControlFields> GetQuota(FileSystem& fs, const ControlFields& arguments, ControlProgress&) {
  ASSIGN_OR_RETURN(const InodeId subject, QuotaSubject(fs, arguments));
  return QuotaOf(fs, subject);
}

Result<ControlFields> ReportOwners(FileSystem& fs, const ControlFields&, ControlProgress& progress) {
  ASSIGN_OR_RETURN(const std::vector<client::Limit> owners, OwnerUsage(fs));
  for (const client::Limit& owner : owners) {
    RETURN_IF_ERROR(progress.Report(OwnerFields(owner)));
  }
  return ControlFields();
}

// The command "remount", sent after the kernel flags have changed. It needs no right, because the flags come
// from the kernel. Through a read-only mount, it syncs all earlier writes.
Result<ControlFields> NoteRemount(FileSystem& fs, const ControlFields&, ControlProgress& progress) {
  fs.NoteRemount();
  if (!progress.opened_for_writing()) RETURN_IF_ERROR(fs.vfs().SyncFs());
  return ControlFields{};
}

// The command "locks". Reports each holder and waiter of the locks on the argument "inode". Reports
// none on a standalone file system, whose locks the kernel manages.
Result<ControlFields> ReportLocks(FileSystem& fs, const ControlFields& arguments, ControlProgress& progress) {
  if (!fs.is_cluster()) return ControlFields();
  const client::MetadataTimeLimit limit(std::chrono::seconds(10));
  ASSIGN_OR_RETURN(const auto locks, fs.meta().ListLocks(InodeIdOf(NumberIn(arguments, "inode"), fs.root())));
  for (const auto& [lock, client, waited] : locks) {
    const char* kind = lock.kind == meta::LockKind::kRange   ? "fcntl"
                       : lock.kind == meta::LockKind::kWhole ? "flock"
                                                             : "append";
    ControlFields fields{{"kind", std::string(kind)}, {"write", lock.type == meta::LockType::kWrite},
                         {"begin", lock.begin},       {"last", lock.last},
                         {"pid", uint64_t{lock.pid}}, {"client", client}};
    if (waited) fields["waited_ms"] = static_cast<uint64_t>(*waited / std::chrono::milliseconds(1));
    RETURN_IF_ERROR(progress.Report(fields));
  }
  return ControlFields();
}

// The command "probe". Times one request to the metadata and one to the data store.
Result<ControlFields> ProbeServers(FileSystem& fs, const ControlFields&, ControlProgress&) {
  constexpr Duration kProbeLimit = std::chrono::seconds(5);
  ControlFields fields;
  const auto timed = [&](const std::string& name, const std::function<Status()>& probe) {
    const SteadyTime began = Clock::System().Steady();
    const client::MetadataTimeLimit limit(kProbeLimit);
    const CancellationScope scope(&client::MetadataTimeLimit::Expired);
    const Status s = probe();
    fields[name + "_ns"] = static_cast<uint64_t>((Clock::System().Steady() - began).count());
    if (!s.ok()) fields[name + "_error"] = ErrorText(s);
  };
  timed("metadata", [&] {
    if (const auto usage = fs.meta().quotas().Usage(); !usage) return usage.error();
    // This needs a session, which an evicted mount does not have.
    if (!fs.is_cluster()) return Status();
    const auto locks = fs.meta().ListLocks(fs.meta().root());
    return StatusOnly(locks);
  });
  timed("store", [&]() -> Status {
    ASSIGN_OR_RETURN(const std::optional<Timestamp> now, fs.ProbeStore());
    if (now)
      fields["store_clock_skew_s"] =
          static_cast<uint64_t>(std::abs(now->sec() - Clock::System().Wall().sec()));
    return {};
  });
  fields["store_problem"] = fs.meters().store.CurrentProblem();
  return fields;
}

Result<ControlFields> ReportLosses(FileSystem& fs, const ControlFields&, ControlProgress& progress) {
  for (const auto& [path, cause, reported] : fs.vfs().admin().ListLosses(/*find_paths=*/true)) {
    RETURN_IF_ERROR(progress.Report({{"path", path}, {"cause", cause}, {"reported", reported}}));
  }
  return ControlFields{{"cache_problem", fs.cache() != nullptr ? fs.cache()->stats().disk_problem : ""},
                       {"backup_problem", fs.maintainer().backup_problem()}};
}

Result<ControlFields> WarmupCommand(FileSystem& fs, const ControlFields& arguments,
                                    ControlProgress& progress) {
  if (fs.group() != nullptr && fs.group()->confined() && FlagIn(arguments, "evict"))
    return Fail(Code::kAccessDenied, "a token for a directory cannot evict from a cache group");
  if (fs.cache() != nullptr && !FlagIn(arguments, "check")) fs.cache()->AwaitFills();
  return Warmup(fs.meta(), fs.warmable(), arguments, progress);
}

Result<ControlFields> TraceCommand(FileSystem& fs, const ControlFields& arguments,
                                   ControlProgress& progress) {
  return TraceOperations(fs.meta(), fs.meters().operations, arguments, progress);
}

}  // namespace

const std::vector<ControlCommand>& ControlCommands() {
  using enum ControlCommand::Right;
  using enum ControlCommand::Kind;
  constexpr uint32_t kAdminister = kWrite | kWholeFs | kUnsquashed;
  constexpr bool kForAllUsers = true;
  // clang-format off
  static const auto& commands = *new std::vector<ControlCommand>{
      {"remount", NoteRemount, kRead},
      {"probe", ProbeServers, kRead},
      {"losses", ReportLosses, kRead},
      {"locks", ReportLocks, kRead, {{"inode", kInode}}},
      {"trace", TraceCommand, kProcess, {{"milliseconds", kNumber}}},
      {"warmup", WarmupCommand, kRead,
       {{"inodes", kInodes}, {"threads", kNumber}, {"check", kFlag}, {"evict", kFlag, kProcess}}},
      {"compact", Compact, kWrite, {{"inode", kInode}}},
      {"clone", CloneCommand, kWrite | kUnsquashed,
       {{"source", kInode}, {"parent", kInode}, {"name", kEntryName}, {"target", kBytes}}, kForAllUsers},
      {"empty_tree", EmptyTreeCommand, kWrite, {{"inode", kInode}, {"uid", kNumber}, {"snapshots", kFlag}},
       kForAllUsers},
      {"import", ImportCommand, kAdminister,
       {{"inode", kInode}, {"address", kBytes}, {"include", kBytes}, {"exclude", kBytes}, {"dry_run", kFlag},
        {"created", kFlag}, {"delete", kFlag}, {"ignore_manifest", kFlag}, {"trust_manifest", kFlag}}},
      {"import_copy", ImportCopyCommand, kAdminister,
       {{"inode", kInode}, {"include", kBytes}, {"exclude", kBytes}}},
      {"export", ExportCommand, kProcess | kWholeFs | kUnsquashed,
       {{"inode", kInode}, {"address", kBytes}, {"include", kBytes}, {"exclude", kBytes}, {"dry_run", kFlag},
        {"overwrite", kFlag}, {"allow_older", kFlag}}},
      {"quota_get", GetQuota, kRead,
       {{"inode", kInode}, {"uid", kNumber, kWholeFs}, {"gid", kNumber, kWholeFs}}},
      {"quota_set", SetQuota, kWrite | kUnsquashed,
       {{"inode", kInnerInode}, {"uid", kNumber, kWholeFs}, {"gid", kNumber, kWholeFs},
        {"bytes", kNumber}, {"inodes", kNumber}}},
      {"quota_list", ListQuotas, kRead},
      {"quota_report", ReportOwners, kWholeFs},
      {"quota_check", CheckQuotas, kWholeFs, {{"repair", kFlag, kWrite}}},
      {"snapshot_create", SnapshotCreate, kWrite, {{"inode", kInode}, {"name", kBytes}}, kForAllUsers},
      {"snapshot_delete", SnapshotDelete, kWrite, {{"inode", kInode}, {"name", kBytes}}, kForAllUsers},
      {"snapshot_list", SnapshotList, kRead, {{"inode", kInode}}, kForAllUsers},
      {"snapshot_diff", SnapshotDiff, kRead,
       {{"old", kBytes}, {"new", kBytes}, {"present", kFlag, kWrite}, {"origin", kFlag}, {"inode", kInode}},
       kForAllUsers},
      {"snapshot_rollback", SnapshotRollback, kWrite | kUnsquashed,
       {{"inode", kInode}, {"entry", kBytes}, {"name", kBytes}, {"dry_run", kFlag}}, kForAllUsers},
      {"snapshot_schedule", SnapshotSchedule, kRead,
       {{"inode", kInode}, {"hourly", kNumber, kWrite}, {"daily", kNumber, kWrite}, {"weekly", kNumber, kWrite}},
       kForAllUsers},
      {"fork_create", ForkCreate, kHost | kProcess,
       {{"inode", kInode}, {"name", kBytes}, {"ttl_s", kNumber}, {"capacity", kNumber}, {"inodes", kNumber}}},
      {"fork_delete", ForkDelete, kHost | kProcess, {{"name", kBytes}}},
      {"schedule", SetSchedule, kWholeFs | kUnsquashed,
       {{"hourly", kNumber, kWrite}, {"daily", kNumber, kWrite}, {"weekly", kNumber, kWrite},
        {"backups", kNumber, kWrite}, {"backup_interval_s", kNumber, kWrite},
        {"backup_retention_s", kNumber, kWrite}}},
      {"backup_create", BackupCreate, kAdminister},
      {"backup_list", BackupList, kWholeFs, {{"id", kNumber}, {"verify", kFlag}}},
      {"trash_list", TrashList, kRead, {{"path", kBytes}}, kForAllUsers},
      {"trash_restore", TrashRestore, kWrite, {{"path", kBytes}, {"since_ns", kNumber}, {"age_ns", kNumber}},
       kForAllUsers},
      {"trash_empty", TrashEmpty, kWrite, {{"path", kBytes}}, kForAllUsers},
  };
  // clang-format on
  return commands;
}

Result<ControlFields> RunControlCommand(FileSystem& fs, const ControlRequest& request,
                                        ControlProgress& progress) {
  const auto command =
      std::ranges::find(ControlCommands(), std::string_view(request.command), &ControlCommand::name);
  if (command == ControlCommands().end()) {
    return Fail(Code::kNotSupported, fmt::format("the mount process does not support the command '{}'; check "
                                                 "that it runs the same version of curvefs",
                                                 request.command));
  }
  RETURN_IF_ERROR(AuthorizeControlRequest(fs, *command, request.arguments, progress));
  return command->handler(fs, request.arguments, progress);
}

}  // namespace curvefs::fs
