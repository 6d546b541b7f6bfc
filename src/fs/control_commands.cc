#include "fs/control_commands.h"

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/cancellation.h"
#include "base/format.h"
#include "base/inode_number.h"
#include "client/request_context.h"
#include "fs/file_system.h"
#include "fs/trace.h"
#include "fs/walk_tree.h"
#include "fs/warmup.h"
#include "meta/owner_subject.h"

namespace curvefs::fs {
namespace {

// The command "compact". The argument "inode" is a file or the top of a tree. Reports the relative path and
// the read costs of each file that changed, and returns the totals. In between it reports "done_bytes" of
// "total_bytes".
Result<ControlFields> Compact(client::MetaClient& meta, vfs::Vfs& vfs, const ControlFields& arguments,
                              ControlProgress& progress) {
  const InodeId top = InodeIdOf(FieldOr<uint64_t>(arguments, "inode", 0), meta.root());
  if (!top) return Fail(Code::kInvalid, "the command 'compact' needs the argument 'inode'");
  ASSIGN_OR_RETURN(curvefs::meta::Inode inode, meta.GetInode(top));
  uint64_t files = 0, changed = 0, failed = 0;
  Status first;  // The first error. The remaining files are still compacted.
  vfs::ReadCost sum_before, sum_after;
  uint64_t done_bytes = 0, total_bytes = 0;
  RETURN_IF_ERROR(WalkTree(meta, inode, [&](const std::string&, const curvefs::meta::Inode& at) {
    total_bytes += at.is_file() ? at.bytes : 0;
    return progress.cancelled() ? Status(Code::kInterrupted) : Status();
  }));
  SteadyTime next_report{};
  const auto report = [&](uint64_t more_bytes) {
    if (Clock::System().Steady() < next_report) return !progress.cancelled();
    next_report = Clock::System().Steady() + std::chrono::milliseconds(200);
    return progress.Report({{"done_bytes", done_bytes + more_bytes}, {"total_bytes", total_bytes}});
  };
  RETURN_IF_ERROR(
      WalkTree(meta, inode, [&](const std::string& path, const curvefs::meta::Inode& at) -> Status {
        if (progress.cancelled()) return Code::kInterrupted;
        if (!at.is_file()) return {};
        auto before = vfs.CostOfReading(at.id);
        Status s =
            before ? vfs.Compact(at.id, [&](uint64_t offset) { return report(std::min(offset, at.bytes)); })
                   : before.error();
        done_bytes += at.bytes;
        auto after = s.ok() ? vfs.CostOfReading(at.id) : before;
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
                                {"requests_after", after->requests}})
                   ? Status()
                   : Status(Code::kInterrupted);
      }));
  if (failed > 0)
    return Fail(first.code(), fmt::format("{} of {} files could not be compacted; the first error was: {}",
                                          failed, files + failed, first.message()));
  return ControlFields{{"files", files},
                       {"changed", changed},
                       {"objects_before", sum_before.objects},
                       {"requests_before", sum_before.requests},
                       {"objects_after", sum_after.objects},
                       {"requests_after", sum_after.requests}};
}

constexpr uint32_t kNameSearchPage = 256;  // Directory entries per request.

// Returns the name of `child` in `dir`, or an empty string if it is no longer there.
std::string NameIn(client::MetaClient& meta, InodeId dir, InodeId child) {
  for (uint64_t cookie = 0;;) {
    auto page = meta.List(dir, cookie, kNameSearchPage, false);
    if (!page || page->empty()) return {};
    for (const auto& entry : *page) {
      if (entry.dentry.inode == child) return entry.name;
    }
    cookie = page->back().cookie;
  }
}

// Returns the path of `dir` from the root of the mount, such as "/a/b", or nullopt if it is outside the
// mount.
std::optional<std::string> PathOf(client::MetaClient& meta, InodeId dir) {
  std::string path;
  while (dir != meta.root()) {
    if (dir == kRootInode) return std::nullopt;
    auto inode = meta.GetInode(dir);
    if (!inode || !inode->parent) return "?" + path;
    path = "/" + NameIn(meta, inode->parent, dir) + path;
    dir = inode->parent;
  }
  return path.empty() ? "/" : path;
}

// The parts of a file system that the commands use.
struct MountView {
  client::MetaClient& meta;
  vfs::Vfs& vfs;
  bool read_only = false;

  Status CheckWritable() const {
    return read_only || vfs.remounted_read_only() ? Status(Code::kReadOnly, "the mount is read-only")
                                                  : Status();
  }
};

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
Result<InodeId> QuotaSubject(const MountView& fs, const ControlFields& arguments) {
  for (const auto& [name, subject] :
       {std::pair("uid", &meta::UserSubject), std::pair("gid", &meta::GroupSubject)}) {
    if (arguments.contains(name))
      return subject(static_cast<uint32_t>(FieldOr<uint64_t>(arguments, name, 0)));
  }
  ASSIGN_OR_RETURN(meta::Inode dir,
                   fs.meta.GetInode(InodeIdOf(FieldOr<uint64_t>(arguments, "inode", 0), fs.meta.root())));
  if (!dir.is_dir()) return Fail(Code::kNotDirectory, "only directories have quotas");
  return dir.id;
}

Result<std::vector<client::Limit>> OwnerUsage(const MountView& fs) {
  // This makes the usage include dirty data.
  if (const auto used = fs.vfs.DirectoryUsage(fs.meta.root()); !used) return Fail(used.error());
  return fs.meta.ListOwners();
}

Result<ControlFields> QuotaOf(const MountView& fs, InodeId dir) {
  if (meta::IsOwnerSubject(dir)) {
    ASSIGN_OR_RETURN(const std::vector<client::Limit> owners, OwnerUsage(fs));
    const auto found = std::ranges::find(owners, dir, &client::Limit::dir);
    return OwnerFields(found != owners.end() ? *found : client::Limit{.dir = dir, .quota = {}, .used = {}});
  }
  // This starts usage tracking if necessary, and includes dirty data.
  ASSIGN_OR_RETURN(const client::DirUsage used, fs.vfs.DirectoryUsage(dir));
  client::Limit q{.dir = dir, .quota = {}, .used = used};
  for (const client::Limit& above : fs.meta.LimitsAbove(dir)) {
    if (above.dir == dir) q.quota = above.quota;
  }
  return QuotaFields(q, PathOf(fs.meta, dir).value_or("?"));
}

// The command "quota_set", with a subject and the arguments "bytes" and "inodes". A limit that is not given
// stays unchanged, and 0 removes it.
Result<ControlFields> SetQuota(const MountView& fs, const ControlFields& arguments) {
  RETURN_IF_ERROR(fs.CheckWritable());
  ASSIGN_OR_RETURN(const InodeId subject, QuotaSubject(fs, arguments));
  ASSIGN_OR_RETURN(ControlFields now, QuotaOf(fs, subject));
  const meta::Quota quota{FieldOr<uint64_t>(arguments, "bytes", FieldOr<uint64_t>(now, "bytes", 0)),
                          FieldOr<uint64_t>(arguments, "inodes", FieldOr<uint64_t>(now, "inodes", 0))};
  RETURN_IF_ERROR(fs.meta.SetQuota(subject, quota));
  return QuotaOf(fs, subject);
}

Result<ControlFields> ListQuotas(const MountView& fs, ControlProgress& progress) {
  uint64_t n = 0;
  ASSIGN_OR_RETURN(const std::vector<client::Limit> quotas, fs.meta.ListQuotas());
  for (const client::Limit& q : quotas) {
    const auto path = PathOf(fs.meta, q.dir);
    if (!path) continue;
    if (!progress.Report(QuotaFields(q, *path))) return Fail(Code::kInterrupted);
    ++n;
  }
  return ControlFields{{"quotas", n}};
}

// The command "quota_check". Recounts the usage and reports each directory whose counters were wrong.
Result<ControlFields> CheckQuotas(const MountView& fs, const ControlFields& arguments,
                                  ControlProgress& progress) {
  const bool repair = FieldOr<bool>(arguments, "repair", false);
  if (repair) RETURN_IF_ERROR(fs.CheckWritable());
  ASSIGN_OR_RETURN(client::DirUsage used, fs.vfs.DirectoryUsage(fs.meta.root()));
  ASSIGN_OR_RETURN(std::vector<InodeId> wrong, fs.meta.CheckUsage(repair));
  for (InodeId dir : wrong) {
    const std::string name =
        meta::IsOwnerSubject(dir)
            ? fmt::format("{} {}", meta::IsGroupSubject(dir) ? "group" : "user", meta::UidOrGidOf(dir))
            : PathOf(fs.meta, dir).value_or("?");
    if (!progress.Report({{"inode", dir.value}, {"path", name}})) return Fail(Code::kInterrupted);
  }
  return ControlFields{{"wrong", uint64_t{wrong.size()}},
                       {"repaired", repair ? uint64_t{wrong.size()} : uint64_t{0}},
                       {"files", used.files},
                       {"directories", used.subdirs}};
}

// `mounted` is called for each request, because the file system is still being opened when this runs.
void AddQuotaCommands(ControlServer& server, const std::function<MountView()>& mounted) {
  server.Add("quota_set", [=](const ControlFields& a, ControlProgress&) { return SetQuota(mounted(), a); });
  server.Add("quota_get", [=](const ControlFields& a, ControlProgress&) -> Result<ControlFields> {
    const MountView fs = mounted();
    ASSIGN_OR_RETURN(const InodeId subject, QuotaSubject(fs, a));
    return QuotaOf(fs, subject);
  });
  server.Add("quota_list",
             [=](const ControlFields&, ControlProgress& p) { return ListQuotas(mounted(), p); });
  server.Add("quota_report", [=](const ControlFields&, ControlProgress& p) -> Result<ControlFields> {
    ASSIGN_OR_RETURN(const std::vector<client::Limit> owners, OwnerUsage(mounted()));
    for (const client::Limit& owner : owners) {
      if (!p.Report(OwnerFields(owner))) return Fail(Code::kInterrupted);
    }
    return ControlFields{{"owners", uint64_t{owners.size()}}};
  });
  server.Add("quota_check",
             [=](const ControlFields& a, ControlProgress& p) { return CheckQuotas(mounted(), a, p); });
}

// The command "remount", sent after the kernel flags have changed. If "read_only" is set, syncs all earlier
// writes.
Result<ControlFields> NoteRemount(vfs::Vfs& vfs, const ControlFields& arguments) {
  const bool read_only = FieldOr<bool>(arguments, "read_only", false);
  vfs.SetRemountedReadOnly(read_only);
  if (read_only) RETURN_IF_ERROR(vfs.SyncFs());
  return ControlFields{};
}

// The command "locks". Reports each holder and waiter of the locks on the argument "inode". Fails with
// kNotSupported on a standalone file system, whose locks the kernel manages.
Result<ControlFields> ReportLocks(client::MetaClient& meta, const ControlFields& arguments,
                                  ControlProgress& progress) {
  const client::MetadataTimeLimit limit(std::chrono::seconds(10));
  ASSIGN_OR_RETURN(const auto locks,
                   meta.ListLocks(InodeIdOf(FieldOr<uint64_t>(arguments, "inode", 0), meta.root())));
  for (const auto& [lock, client, waited] : locks) {
    const char* kind = lock.kind == meta::LockKind::kRange   ? "fcntl"
                       : lock.kind == meta::LockKind::kWhole ? "flock"
                                                             : "append";
    ControlFields fields{{"kind", std::string(kind)}, {"write", lock.type == meta::LockType::kWrite},
                         {"begin", lock.begin},       {"last", lock.last},
                         {"pid", uint64_t{lock.pid}}, {"client", client}};
    if (waited) fields["waited_ms"] = static_cast<uint64_t>(*waited / std::chrono::milliseconds(1));
    if (!progress.Report(fields)) return Fail(Code::kInterrupted);
  }
  return ControlFields();
}

// The command "probe". Times one request to the metadata and one to the data store.
Result<ControlFields> ProbeServers(FileSystem& fs) {
  constexpr Duration kProbeLimit = std::chrono::seconds(5);
  ControlFields fields;
  const auto timed = [&](const std::string& name, const std::function<Status()>& probe) {
    const SteadyTime began = Clock::System().Steady();
    const client::MetadataTimeLimit limit(kProbeLimit);
    const CancellationScope scope(&client::MetadataTimeLimit::Expired);
    const Status s = probe();
    fields[name + "_ns"] = static_cast<uint64_t>((Clock::System().Steady() - began).count());
    if (!s.ok()) fields[name + "_error"] = s.ToString();
  };
  timed("metadata", [&] {
    if (const auto usage = fs.meta().Usage(); !usage) return usage.error();
    // This needs a session, which an evicted mount does not have.
    if (!fs.is_cluster()) return Status();
    const auto locks = fs.meta().ListLocks(fs.meta().root());
    return locks ? Status() : locks.error();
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

}  // namespace

void AddControlCommands(ControlServer& server, FileSystem& fs) {
  // The copyset of a standalone file system enforces read-only mode itself. Metaservers do not know about it.
  const auto view = [&fs] { return MountView{fs.meta(), fs.vfs(), fs.is_cluster() && fs.read_only()}; };
  server.Add("remount", [&fs](const ControlFields& a, ControlProgress&) { return NoteRemount(fs.vfs(), a); });
  server.Add("warmup", [&fs](const ControlFields& a, ControlProgress& p) {
    return Warmup(fs.meta(), fs.cache(), a, p);
  });
  server.Add("compact", [view](const ControlFields& a, ControlProgress& p) -> Result<ControlFields> {
    const MountView mount = view();
    RETURN_IF_ERROR(mount.CheckWritable());
    return Compact(mount.meta, mount.vfs, a, p);
  });
  AddQuotaCommands(server, view);
  server.Add("trace", [&fs](const ControlFields& a, ControlProgress& p) {
    return TraceOperations(fs.meta(), fs.meters().operations, a, p);
  });
  server.Add("locks",
             [&fs](const ControlFields& a, ControlProgress& p) { return ReportLocks(fs.meta(), a, p); });
  server.Add("losses", [&fs](const ControlFields&, ControlProgress& progress) -> Result<ControlFields> {
    for (const auto& [path, cause, reported] : fs.vfs().ListLosses(/*find_paths=*/true)) {
      if (!progress.Report({{"path", path}, {"cause", cause}, {"reported", reported}}))
        return Fail(Code::kInterrupted);
    }
    return ControlFields();
  });
  server.Add("probe", [&fs](const ControlFields&, ControlProgress&) { return ProbeServers(fs); });
}

}  // namespace curvefs::fs
