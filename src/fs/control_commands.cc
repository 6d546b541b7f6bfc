#include "fs/control_commands.h"

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "fs/cluster_fs.h"
#include "fs/standalone.h"
#include "fs/walk_tree.h"
#include "fs/warmup.h"

namespace curvefs::fs {
namespace {

// compact: "inode", a file or the top of a tree. Tells "path" (below it) and the costs of reading each file
// that changed; the result is the sums.
Result<ControlFields> Compact(client::MetaClient& meta, vfs::Vfs& vfs, const ControlFields& arguments,
                              ControlProgress& progress) {
  if (vfs.remounted_read_only()) return Fail(Code::kReadOnly, "the mount is read-only");
  const InodeId top(FieldOr<uint64_t>(arguments, "inode", 0));
  if (!top) return Fail(Code::kInvalid, "compact needs 'inode'");
  ASSIGN_OR_RETURN(curvefs::meta::Inode inode, meta.GetInode(top));
  uint64_t files = 0, changed = 0, failed = 0;
  Status first;  // the others are compacted all the same
  vfs::ReadCost sum_before, sum_after;
  RETURN_IF_ERROR(
      WalkTree(meta, inode, [&](const std::string& path, const curvefs::meta::Inode& at) -> Status {
        if (progress.cancelled()) return Code::kInterrupted;
        if (!at.is_file()) return {};
        auto before = vfs.CostOfReading(at.id);
        Status s = before ? vfs.Compact(at.id, [&] { return progress.cancelled(); }) : before.error();
        auto after = s.ok() ? vfs.CostOfReading(at.id) : before;
        if (s.ok() && !after) s = after.error();
        if (s.code() == Code::kNotFound) return {};  // deleted meanwhile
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
        return progress.Tell({{"path", path},
                              {"objects_before", before->objects},
                              {"requests_before", before->requests},
                              {"objects_after", after->objects},
                              {"requests_after", after->requests}})
                   ? Status()
                   : Status(Code::kInterrupted);
      }));
  if (failed > 0)
    return Fail(first.code(), std::to_string(failed) + " of " + std::to_string(files + failed) +
                                  " files could not be compacted; the first: " + first.message());
  return ControlFields{{"files", files},
                       {"changed", changed},
                       {"objects_before", sum_before.objects},
                       {"requests_before", sum_before.requests},
                       {"objects_after", sum_after.objects},
                       {"requests_after", sum_after.requests}};
}

// ---- quotas ----

constexpr uint32_t kPage = 256;  // entries of a directory asked for at once

// The name of `child` in its directory; empty if it has none there any more.
std::string NameIn(client::MetaClient& meta, InodeId dir, InodeId child) {
  for (uint64_t cookie = 0;;) {
    auto page = meta.List(dir, cookie, kPage, false);
    if (!page || page->empty()) return {};
    for (const auto& entry : *page) {
      if (entry.dentry.inode == child) return entry.name;
    }
    cookie = page->back().cookie;
  }
}

// Where a directory is, from the root of the mount: "/a/b". None: it is outside.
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

// What the commands about quotas work on.
struct Mounted {
  client::MetaClient& meta;
  vfs::Vfs& vfs;
  bool read_only = false;

  Status CheckWritable() const {
    return read_only || vfs.remounted_read_only() ? Status(Code::kReadOnly, "the mount is read-only")
                                                  : Status();
  }
};

ControlFields FieldsOf(const client::Limit& q, const std::string& path) {
  return {{"inode", q.dir.value},       {"path", path},
          {"bytes", q.quota.bytes},     {"inodes", q.quota.inodes},
          {"used_bytes", q.used.bytes}, {"used_inodes", q.used.entries()}};
}

Result<meta::Inode> DirectoryOf(const Mounted& fs, const ControlFields& arguments) {
  ASSIGN_OR_RETURN(meta::Inode dir, fs.meta.GetInode(InodeId(FieldOr<uint64_t>(arguments, "inode", 0))));
  if (!dir.is_dir()) return Fail(Code::kNotDirectory, "only directories have quotas");
  return dir;
}

Result<ControlFields> QuotaOf(const Mounted& fs, InodeId dir) {
  // Tracks usage if it did not, with what is not stored yet.
  ASSIGN_OR_RETURN(const client::DirUsage used, fs.vfs.DirectoryUsage(dir));
  client::Limit q{.dir = dir, .quota = {}, .used = used};
  for (const client::Limit& above : fs.meta.LimitsAbove(dir)) {
    if (above.dir == dir) q.quota = above.quota;
  }
  return FieldsOf(q, PathOf(fs.meta, dir).value_or("?"));
}

// quota_set: "inode"; "bytes", "inodes": what is not given stays as it is, 0 takes the limit away.
Result<ControlFields> SetQuota(const Mounted& fs, const ControlFields& arguments) {
  RETURN_IF_ERROR(fs.CheckWritable());
  ASSIGN_OR_RETURN(meta::Inode dir, DirectoryOf(fs, arguments));
  ASSIGN_OR_RETURN(ControlFields now, QuotaOf(fs, dir.id));
  const meta::Quota quota{FieldOr<uint64_t>(arguments, "bytes", FieldOr<uint64_t>(now, "bytes", 0)),
                          FieldOr<uint64_t>(arguments, "inodes", FieldOr<uint64_t>(now, "inodes", 0))};
  RETURN_IF_ERROR(fs.meta.SetQuota(dir.id, quota));
  return QuotaOf(fs, dir.id);
}

Result<ControlFields> ListQuotas(const Mounted& fs, ControlProgress& progress) {
  uint64_t n = 0;
  ASSIGN_OR_RETURN(const std::vector<client::Limit> quotas, fs.meta.ListQuotas());
  for (const client::Limit& q : quotas) {
    const auto path = PathOf(fs.meta, q.dir);
    if (!path) continue;
    if (!progress.Tell(FieldsOf(q, *path))) return Fail(Code::kInterrupted);
    ++n;
  }
  return ControlFields{{"quotas", n}};
}

// quota_check: counts everything anew and tells the directories whose figures were wrong.
Result<ControlFields> CheckQuotas(const Mounted& fs, const ControlFields& arguments,
                                  ControlProgress& progress) {
  const bool repair = FieldOr<bool>(arguments, "repair", false);
  if (repair) RETURN_IF_ERROR(fs.CheckWritable());
  ASSIGN_OR_RETURN(client::DirUsage used, fs.vfs.DirectoryUsage(fs.meta.root()));
  ASSIGN_OR_RETURN(std::vector<InodeId> wrong, fs.meta.CheckUsage(repair));
  for (InodeId dir : wrong) {
    if (!progress.Tell({{"inode", dir.value}, {"path", PathOf(fs.meta, dir).value_or("?")}}))
      return Fail(Code::kInterrupted);
  }
  return ControlFields{{"wrong", uint64_t{wrong.size()}},
                       {"repaired", repair ? uint64_t{wrong.size()} : uint64_t{0}},
                       {"files", used.files},
                       {"directories", used.subdirs}};
}

// `mounted` is called for each request: the mount is not complete yet.
void AddQuotaCommands(ControlServer& server, const std::function<Mounted()>& mounted) {
  server.Add("quota_set", [=](const ControlFields& a, ControlProgress&) { return SetQuota(mounted(), a); });
  server.Add("quota_get", [=](const ControlFields& a, ControlProgress&) -> Result<ControlFields> {
    const Mounted fs = mounted();
    ASSIGN_OR_RETURN(meta::Inode dir, DirectoryOf(fs, a));
    return QuotaOf(fs, dir.id);
  });
  server.Add("quota_list",
             [=](const ControlFields&, ControlProgress& p) { return ListQuotas(mounted(), p); });
  server.Add("quota_check",
             [=](const ControlFields& a, ControlProgress& p) { return CheckQuotas(mounted(), a, p); });
}

// remount: the kernel mount is now "read_only", or writable. In the first case, syncs all earlier writes.
Result<ControlFields> NoteRemount(vfs::Vfs& vfs, const ControlFields& arguments) {
  const bool read_only = FieldOr<bool>(arguments, "read_only", false);
  vfs.SetRemountedReadOnly(read_only);
  if (read_only) RETURN_IF_ERROR(vfs.SyncFs());
  return ControlFields{};
}

}  // namespace

void AddControlCommands(ControlServer& server, Standalone& fs) {
  server.Add("remount", [&fs](const ControlFields& a, ControlProgress&) { return NoteRemount(fs.vfs(), a); });
  // Its copyset refuses changes by itself if it is read-only.
  AddQuotaCommands(server, [&fs] { return Mounted{fs.meta(), fs.vfs(), false}; });
  server.Add("warmup", [&fs](const ControlFields& a, ControlProgress& p) {
    return Warmup(fs.meta(), fs.cache(), a, p);
  });
  server.Add("compact", [&fs](const ControlFields& arguments, ControlProgress& progress) {
    return Compact(fs.meta(), fs.vfs(), arguments, progress);
  });
}

void AddControlCommands(ControlServer& server, ClusterFs& fs) {
  server.Add("remount", [&fs](const ControlFields& a, ControlProgress&) { return NoteRemount(fs.vfs(), a); });
  server.Add("warmup", [&fs](const ControlFields& a, ControlProgress& p) {
    return Warmup(fs.meta(), fs.cache(), a, p);
  });
  server.Add("compact", [&fs](const ControlFields& a, ControlProgress& p) -> Result<ControlFields> {
    if (fs.read_only()) return Fail(Code::kReadOnly, "the mount is read-only");
    return Compact(fs.meta(), fs.vfs(), a, p);
  });
  AddQuotaCommands(server, [&fs] { return Mounted{fs.meta(), fs.vfs(), fs.read_only()}; });
}

}  // namespace curvefs::fs
