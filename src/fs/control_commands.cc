#include "fs/control_commands.h"

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/format.h"
#include "fs/file_system.h"
#include "fs/walk_tree.h"
#include "fs/warmup.h"

namespace curvefs::fs {
namespace {

// The command "compact". The argument "inode" is a file or the top of a tree. Reports the relative path and
// the read costs of each file that changed, and returns the totals.
Result<ControlFields> Compact(client::MetaClient& meta, vfs::Vfs& vfs, const ControlFields& arguments,
                              ControlProgress& progress) {
  const InodeId top(FieldOr<uint64_t>(arguments, "inode", 0));
  if (!top) return Fail(Code::kInvalid, "the command 'compact' needs the argument 'inode'");
  ASSIGN_OR_RETURN(curvefs::meta::Inode inode, meta.GetInode(top));
  uint64_t files = 0, changed = 0, failed = 0;
  Status first;  // The first error. The remaining files are still compacted.
  vfs::ReadCost sum_before, sum_after;
  RETURN_IF_ERROR(
      WalkTree(meta, inode, [&](const std::string& path, const curvefs::meta::Inode& at) -> Status {
        if (progress.cancelled()) return Code::kInterrupted;
        if (!at.is_file()) return {};
        auto before = vfs.CostOfReading(at.id);
        Status s = before ? vfs.Compact(at.id, [&] { return progress.cancelled(); }) : before.error();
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

Result<meta::Inode> QuotaDirectory(const MountView& fs, const ControlFields& arguments) {
  ASSIGN_OR_RETURN(meta::Inode dir, fs.meta.GetInode(InodeId(FieldOr<uint64_t>(arguments, "inode", 0))));
  if (!dir.is_dir()) return Fail(Code::kNotDirectory, "only directories have quotas");
  return dir;
}

Result<ControlFields> QuotaOf(const MountView& fs, InodeId dir) {
  // This starts usage tracking if necessary, and includes dirty data.
  ASSIGN_OR_RETURN(const client::DirUsage used, fs.vfs.DirectoryUsage(dir));
  client::Limit q{.dir = dir, .quota = {}, .used = used};
  for (const client::Limit& above : fs.meta.LimitsAbove(dir)) {
    if (above.dir == dir) q.quota = above.quota;
  }
  return QuotaFields(q, PathOf(fs.meta, dir).value_or("?"));
}

// The command "quota_set", with the arguments "inode", "bytes" and "inodes". A limit that is not given stays
// unchanged, and 0 removes it.
Result<ControlFields> SetQuota(const MountView& fs, const ControlFields& arguments) {
  RETURN_IF_ERROR(fs.CheckWritable());
  ASSIGN_OR_RETURN(meta::Inode dir, QuotaDirectory(fs, arguments));
  ASSIGN_OR_RETURN(ControlFields now, QuotaOf(fs, dir.id));
  const meta::Quota quota{FieldOr<uint64_t>(arguments, "bytes", FieldOr<uint64_t>(now, "bytes", 0)),
                          FieldOr<uint64_t>(arguments, "inodes", FieldOr<uint64_t>(now, "inodes", 0))};
  RETURN_IF_ERROR(fs.meta.SetQuota(dir.id, quota));
  return QuotaOf(fs, dir.id);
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
    if (!progress.Report({{"inode", dir.value}, {"path", PathOf(fs.meta, dir).value_or("?")}}))
      return Fail(Code::kInterrupted);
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
    ASSIGN_OR_RETURN(meta::Inode dir, QuotaDirectory(fs, a));
    return QuotaOf(fs, dir.id);
  });
  server.Add("quota_list",
             [=](const ControlFields&, ControlProgress& p) { return ListQuotas(mounted(), p); });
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
}

}  // namespace curvefs::fs
