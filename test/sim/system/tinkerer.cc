// The model test checks the results of these calls. Here they meet the faults, the snapshots and fsck.
#include <sys/stat.h>

#include "common/base/format.h"
#include "test/sim/system/programs.h"

namespace curvefs::sim {
namespace {

// An ACL in the format of <linux/posix_acl_xattr.h> that names kOtherUser.
std::string SampleAcl() {
  constexpr uint32_t kWords[] = {2,   0x7'0001, ~0u, 0x6'0002, kOtherUser, 0x5'0004,
                                 ~0u, 0x7'0010, ~0u, 0x4'0020, ~0u};
  return {reinterpret_cast<const char*>(kWords), sizeof kWords};
}

class Tinkerer final : public Program {
 public:
  void Step(Mount& mount) override {
    const std::string from = path + "/" + RandomName(), to = path + "/" + RandomName();
    using enum meta::RenameKind;
    const Status status = os::OneOf<std::function<Status()>>({
        [&] { return Create(mount); },
        [&] { return mount.Rename(from, to, os::OneOf({kReplace, kNoReplace, kExchange, kWhiteout})); },
        [&] { return mount.Link(from, to); },
        [&] { return mount.Remove(from, /*directory=*/os::Chance(0.3)); },
        [&] { return UseAttributes(mount, from); },
        [&] { return UseAttributes(mount, os::Chance(0.5) ? path : path + "/data"); },
        [&] {
          return mount.WithFile(path + "/data", O_RDWR | O_CREAT,
                                [&](const auto& file) { return UseFile(mount, file); });
        },
    })();
    using enum Code;
    CheckError(mount, status,
               {kNotFound, kStale, kExists, kInvalid, kBusy, kNotDirectory, kIsDirectory, kNotPermitted,
                kAccessDenied, kNoAttribute, kNotSupported, kWouldBlock, kNoSuchExtent});
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const Mount::Entries entries, view.mount.List(view.root + path));
    for (const auto& [entry, type] : entries) {
      RETURN_IF_ERROR(At(view.mount, "inspect", view.root + path + "/" + entry,
                         [&](vfs::Vfs& vfs, InodeId inode) -> Status {
                           ASSIGN_OR_RETURN(const meta::Inode attributes, vfs.GetAttr(inode));
                           if (S_ISLNK(attributes.mode)) {
                             ASSIGN_OR_RETURN(const std::string target, vfs.ReadLink(inode));
                             if (target != "target") os::Abort("wrong data: a symbolic link has changed");
                           }
                           const Result<std::string> tag = vfs.GetXattr(inode, "trusted.tag");
                           if (!tag && tag.error() != Code::kNoAttribute) return tag.error();
                           if (tag && *tag != "value")
                             os::Abort("wrong data: an extended attribute has changed");
                           return StatusOnly(vfs.ListXattr({}, inode));
                         }));
    }
    return {};
  }

 private:
  using Action = std::pair<const char*, std::function<Status(vfs::Vfs&, InodeId)>>;

  static std::string RandomName() { return os::OneOf({"a", "b", "c"}); }

  static Status At(Mount& mount, const std::string& verb, const std::string& target,
                   const Action::second_type& call) {
    return mount.Call(verb + " " + target, [&](fs::FileSystem& fs) -> Status {
      ASSIGN_OR_RETURN(const InodeId inode, Mount::Resolve(fs, target));
      return call(fs.vfs(), inode);
    });
  }

  Status Create(Mount& mount) const {
    const std::string entry = RandomName();
    const vfs::Caller user{
        .uid = kOtherUser, .gid = kOtherUser, .umask = 022, .groups = std::span<uint32_t>()};
    const auto [verb, call] = os::OneOf<Action>({
        {"symlink",
         [&](vfs::Vfs& vfs, InodeId dir) {
           return StatusOnly(Forget(vfs, vfs.Symlink(user, dir, entry, "target")));
         }},
        {"mkfifo",
         [&](vfs::Vfs& vfs, InodeId dir) {
           return StatusOnly(Forget(vfs, vfs.MkNod(user, dir, entry, S_IFIFO | 0644, 0)));
         }},
        {"mkdir", [&](vfs::Vfs& vfs,
                      InodeId dir) { return StatusOnly(Forget(vfs, vfs.MkDir(user, dir, entry, 0755))); }},
        {"O_TMPFILE",
         [&](vfs::Vfs& vfs, InodeId dir) -> Status {
           ASSIGN_OR_RETURN(const auto file, vfs.TmpFile(user, dir, 04755, O_RDWR));
           const InodeId inode = file.entry.inode.id;
           Status status =
               StatusOnly(vfs.Write(inode, file.opened.handle, 0,
                                    BufferSlice::CopyOf(EncodeCells(NewCells(1), os::OneOf({8, 8192}))),
                                    {.kill_suid_gid = true, .caller = user}));
           if (status.ok() && os::Chance(0.7))
             status = StatusOnly(Forget(vfs, vfs.Link(user, inode, dir, entry)));
           vfs.Release(inode, file.opened.handle);
           vfs.Forget(inode, 1);
           return status;
         }},
    });
    return At(mount, fmt::format("{} {} in", verb, entry), path, call);
  }

  static Status UseAttributes(Mount& mount, const std::string& target) {
    using Set = vfs::SetAttr;
    const Set change{.what = os::OneOf<uint32_t>({Set::kMode, Set::kUid, Set::kGid, Set::kAtime | Set::kMtime,
                                                  Set::kMtime | Set::kMtimeNow}),
                     .mode = os::OneOf({0700u, 02775u}),
                     .uid = os::OneOf<uint32_t>({0, kOtherUser}),
                     .gid = kOtherUser};
    const char* acl = os::OneOf({"system.posix_acl_access", "system.posix_acl_default"});
    const char* shown = os::OneOf({acl, "curvefs.inode", "curvefs.dir.rbytes", "security.capability"});
    const auto [verb, call] = os::OneOf<Action>({
        {"setattr", [&](vfs::Vfs& vfs, InodeId id) { return StatusOnly(vfs.SetAttributes({}, id, change)); }},
        {"setxattr",
         [&](vfs::Vfs& vfs, InodeId id) {
           return vfs.SetXattr({}, id, "trusted.tag", "value", os::Chance(0.3), false, false);
         }},
        {"setfacl", [&](vfs::Vfs& vfs,
                        InodeId id) { return vfs.SetXattr({}, id, acl, SampleAcl(), false, false, false); }},
        {"getxattr", [&](vfs::Vfs& vfs, InodeId id) { return StatusOnly(vfs.GetXattr(id, shown)); }},
        {"removexattr",
         [&](vfs::Vfs& vfs, InodeId id) { return vfs.RemoveXattr({}, id, os::OneOf({acl, "trusted.tag"})); }},
        {"statfs", [&](vfs::Vfs& vfs, InodeId id) { return StatusOnly(vfs.GetStatFs(id)); }},
        {"chattr",
         [&](vfs::Vfs& vfs, InodeId id) -> Status {
           // The flags would discard the writes of other mounts.
           if (target.rfind('/') + 2 == target.size())
             RETURN_IF_ERROR(vfs.SetProtection(id, meta::kProtectionFlags));
           return vfs.SetProtection(id, 0);
         }},
    });
    return At(mount, verb, target, call);
  }

  static Status UseFile(Mount& mount, const Mount::File& file) {
    for (int left = 4; left > 0; --left) {
      const uint64_t at = os::Below(os::OneOf({4'000, 600'000})), bytes = 1 + os::Below(20'000);
      const meta::FileLock lock{
          .kind = meta::LockKind::kRange,
          .type = os::OneOf({meta::LockType::kRead, meta::LockType::kWrite, meta::LockType::kUnlock}),
          .owner = file.handle,
          .begin = at,
          .last = at + bytes,
          .handle = file.handle};
      const bool locks = !scenario().standalone();
      const auto [verb, call] = os::OneOf<Action>({
          {"write",
           [&](vfs::Vfs& vfs, InodeId id) {
             return StatusOnly(vfs.Write(id, file.handle, at, BufferSlice::CopyOf(std::string(bytes, 'x')),
                                         {.sync = os::Chance(0.3)}));
           }},
          {"read",
           [&](vfs::Vfs& vfs, InodeId id) { return StatusOnly(vfs.Read(id, file.handle, at, bytes)); }},
          {"lseek", [&](vfs::Vfs& vfs, InodeId id) { return StatusOnly(vfs.Seek(id, at, os::Chance(0.5))); }},
          {"fallocate",
           [&](vfs::Vfs& vfs, InodeId id) {
             return vfs.Fallocate({}, id, file.handle, os::OneOf({0, FALLOC_FL_KEEP_SIZE}), at, bytes);
           }},
          {"ftruncate",
           [&](vfs::Vfs& vfs, InodeId id) {
             return StatusOnly(vfs.SetAttributes(
                 {}, id,
                 {.what = vfs::SetAttr::kSize, .size = at, .by_handle = true, .handle = file.handle}));
           }},
          {"F_SETLK",
           [&](vfs::Vfs& vfs, InodeId id) { return locks ? vfs.SetLock(id, file.handle, lock) : Status(); }},
          {"F_GETLK", [&](vfs::Vfs& vfs,
                          InodeId id) { return locks ? StatusOnly(vfs.LockConflict(id, lock)) : Status(); }},
          {"close a duplicate",
           [&](vfs::Vfs& vfs, InodeId id) {
             return locks && vfs.ReleaseLocks(id, lock.owner) ? vfs.Flush(id, file.handle) : Status();
           }},
      });
      RETURN_IF_ERROR(mount.Call(fmt::format("{} {}+{}", verb, at, bytes), file,
                                 [&](vfs::Vfs& vfs) { return call(vfs, file.inode); }));
    }
    return {};
  }
};

}  // namespace

Program* NewTinkerer() {
  return new Tinkerer;
}

}  // namespace curvefs::sim
