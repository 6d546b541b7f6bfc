// Forks of the file system and of each other. Each member of the family has a mount of its own, and a model.
#include "client/features/snapshots/forks.h"

#include <absl/strings/str_split.h>

#include <ranges>
#include <thread>

#include "client/features/maintenance/maintainer.h"
#include "common/base/fork_objects.h"
#include "common/base/format.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"

namespace curvefs::sim {
namespace {

constexpr size_t kMaxMembers = 5;
constexpr char kAttribute[] = "user.stamp";

// The exact contents of one directory tree, which nothing else changes.
class TreeModel {
 public:
  static inline const std::string kTop = std::string(kWorkDirectory) + "/modeled";

  // Makes some changes durable. After a failure, the model omits the names that they have involved.
  Status Change(Mount& mount) {
    const os::Time begin = os::Now();
    Status status;
    for (uint64_t left = 1 + os::Below(12); left > 0 && status.ok(); --left) status = ChangeOnce(mount);
    const os::Time end = os::Now();
    const Status synced = mount.SyncAll();
    if (!status.ok() || !synced.ok() || (mount.disturbed && !mount.Confirms(begin, end, os::Now()))) {
      uncertain_.merge(involved_);
      std::erase_if(entries_, [this](const auto& entry) { return IsUncertain(entry.first); });
    }
    involved_.clear();
    return status.ok() ? synced : status;
  }

  // Aborts the run if the tree differs from the model. Returns the errors of the calls.
  Status Verify(Mount& mount) {
    for (const auto& [path, id] : entries_) {
      RETURN_IF_ERROR(id == kDirectory ? VerifyDirectory(mount, path) : VerifyFile(mount, path, id));
    }
    return {};
  }

 private:
  static constexpr uint32_t kDirectory = 0;
  struct File {
    std::string data, attribute;
    InodeId inode;  // Unset until the file has been verified. A fork inherits it.
  };

  static std::string NameOf(const std::string& path) { return path.substr(path.rfind('/') + 1); }
  [[noreturn]] static void Fail(const Mount& mount, const std::string& path, const std::string& problem) {
    os::Abort(fmt::format("wrong fork: on {}, {} {}", mount.machine.name, path, problem));
  }

  bool IsUncertain(const std::string& path) const {
    const std::vector<std::string> names = absl::StrSplit(path, '/');
    return std::ranges::any_of(names, [this](const auto& name) { return uncertain_.contains(name); });
  }

  // Returns an empty string if there is no such entry.
  std::string Pick(bool directory) const {
    std::vector<std::string> paths;
    for (const auto& [path, id] : entries_) {
      if ((id == kDirectory) == directory) paths.push_back(path);
    }
    return paths.empty() ? "" : paths[os::Below(paths.size())];
  }

  Status ChangeOnce(Mount& mount) {
    const uint32_t stamp = NewCells(1)[0];
    const std::string file = Pick(false), directory = Pick(true);
    const std::string fresh = fmt::format("{}/n{}", Pick(true), stamp);  // No name is used twice.
    involved_.insert(NameOf(fresh));
    switch (file.empty() ? os::Below(3) : entries_.size() > 16 ? 3 + os::Below(9) : os::Below(12)) {
      case 0:
        entries_[fresh] = kDirectory;
        return mount.MakeDirectory(fresh);
      case 1:
      case 2:
        entries_[fresh] = stamp;
        return Edit(mount, fresh, O_CREAT | O_EXCL);
      case 3:
        entries_[fresh] = entries_[file];
        return mount.Link(file, fresh);
      case 4:
        return Remove(mount, file);
      case 5:
        return Rename(mount, file, fresh);
      case 6: {
        const std::string replaced = Pick(false);
        return entries_[replaced] == entries_[file] ? Status() : Rename(mount, file, replaced);
      }
      case 7:
        return fresh.starts_with(directory + "/") ? Status() : Rename(mount, directory, fresh);
      case 8:
        if (directory == kTop || !uncertain_.empty()) return {};
        for (const std::string& path : Subtree(directory)) RETURN_IF_ERROR(Remove(mount, path));
        return {};
      case 9:
        return Copy(mount, file, fresh, stamp);
      default:
        return Edit(mount, file, 0);
    }
  }

  // Returns `top` and the paths below it, each before its parent.
  std::vector<std::string> Subtree(const std::string& top) const {
    std::vector<std::string> paths;
    for (const auto& [path, id] : entries_ | std::views::reverse) {
      if (path == top || path.starts_with(top + "/")) paths.push_back(path);
    }
    return paths;
  }

  Status Remove(Mount& mount, const std::string& path) {
    involved_.insert(NameOf(path));
    return mount.Remove(path, entries_.extract(path).mapped() == kDirectory);
  }

  Status Rename(Mount& mount, const std::string& from, const std::string& to) {
    involved_.insert({NameOf(from), NameOf(to)});
    for (const std::string& path : Subtree(from))
      entries_[to + path.substr(from.size())] = entries_.extract(path).mapped();
    return mount.Rename(from, to);
  }

  // The copy shares the objects. It is created in a directory that may belong to another partition.
  Status Copy(Mount& mount, const std::string& from, const std::string& to, uint32_t id) {
    const std::string temporary = fmt::format("{}/{}/{}.copy", kWorkDirectory, os::Below(2), NameOf(to));
    entries_[to] = id;
    files_[id].data = files_[entries_[from]].data;
    RETURN_IF_ERROR(mount.WithFile(from, O_RDONLY, [&](const Mount::File& source) {
      return mount.WithFile(temporary, O_RDWR | O_CREAT | O_EXCL, [&](const Mount::File& target) {
        return mount.Copy(source, 0, target, 0, files_[id].data.size());
      });
    }));
    return mount.Rename(temporary, to);
  }

  Status Edit(Mount& mount, const std::string& path, int flags) {
    for (const auto& [other, id] : entries_) {
      if (id == entries_[path]) involved_.insert(NameOf(other));
    }
    File& model = files_[entries_[path]];
    return mount.WithFile(path, O_RDWR | flags, [&](const Mount::File& file) -> Status {
      if (os::Chance(0.3)) {
        const bool removes = !model.attribute.empty() && os::Chance(0.5);
        model.attribute = removes ? "" : std::to_string(NewCells(1)[0]);
        RETURN_IF_ERROR(mount.Call(removes ? "removexattr" : "setxattr", file, [&](vfs::Vfs& vfs) {
          return removes ? vfs.RemoveXattr({}, file.inode, kAttribute)
                         : vfs.SetXattr({}, file.inode, kAttribute, model.attribute, false, false, false);
        }));
        if (flags == 0) return {};
      }
      const size_t offset = os::Chance(0.3) ? 0 : os::Below(model.data.size() + 100);
      if (flags == 0 && os::Chance(0.3)) return model.data.resize(offset), mount.Truncate(file, offset);
      const std::string data =
          EncodeCells(NewCells(1 + os::Below(5)), os::OneOf({8, 512, 8 << 10, 64 << 10}));
      model.data.resize(std::max(model.data.size(), offset + data.size()));
      model.data.replace(offset, data.size(), data);
      return mount.Write(file, offset, data);
    });
  }

  Status VerifyDirectory(Mount& mount, const std::string& directory) const {
    ASSIGN_OR_RETURN(const Mount::Entries listed, mount.List(directory));
    for (const auto& [name, type] : listed) {
      if (!uncertain_.contains(name) && !entries_.contains(directory + "/" + name))
        Fail(mount, directory, "has the additional entry " + name);
    }
    for (const auto& [path, id] : entries_) {
      if (path == directory + "/" + NameOf(path) && !listed.contains(NameOf(path)))
        Fail(mount, path, "is missing");
    }
    return {};
  }

  Status VerifyFile(Mount& mount, const std::string& path, uint32_t id) {
    File& model = files_[id];
    return mount.WithFile(path, O_RDONLY, [&](const Mount::File& file) -> Status {
      ASSIGN_OR_RETURN(const std::string data, mount.Read(file));
      if (data != model.data) Fail(mount, path, "has wrong data");
      if (model.inode && model.inode != file.inode) Fail(mount, path, "has another inode");
      model.inode = file.inode;
      return mount.Call("getxattr", file, [&](vfs::Vfs& vfs) -> Status {
        ASSIGN_OR_RETURN(const meta::Inode inode, vfs.GetAttr(file.inode));
        if (uncertain_.empty() && inode.nlink != std::ranges::count(entries_ | std::views::values, id))
          Fail(mount, path, "has a wrong link count");
        ASSIGN_OR_RETURN(const std::string names, vfs.ListXattr({}, file.inode));
        ASSIGN_OR_RETURN(const std::string value,
                         names.contains(kAttribute) ? vfs.GetXattr(file.inode, kAttribute) : std::string());
        if (value != model.attribute) Fail(mount, path, "has a wrong extended attribute");
        return {};
      });
    });
  }

  std::map<std::string, uint32_t> entries_{{kTop, kDirectory}};  // The values are keys of files_.
  std::map<uint32_t, File> files_;
  std::set<std::string> involved_, uncertain_;  // Names, not paths.
};

// Follows the command fork_create, which refuses a caller that it cannot find in /proc.
Result<client::NewFork> CreateFork(Mount& mount, const std::string& name, const std::string& path) {
  Result<client::NewFork> fork;
  RETURN_IF_ERROR(mount.Call(fmt::format("fork '{}' as {}", path, name), [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId directory, Mount::Resolve(fs, path));
    if (!path.contains(".snapshots")) RETURN_IF_ERROR(fs.vfs().SyncFs());
    fork = fs.forks()->Create(fs.snapshot_meta(), fs.maintainer().snapshots().client(), directory,
                              {.name = name});
    return StatusOnly(fork);
  }));
  return fork;
}

// The origin or a fork.
struct Member {
  Member(const std::string& fs_name, const Deployment& origin)
      : name(fs_name), deployment(origin), mount(fs_name + "-mount", deployment) {}

  const std::string name;
  Deployment deployment;
  Mount mount;
  TreeModel model;
  Member* base = nullptr;
  int depth = 0;
  System::Interval taken{};  // When the files of the programs were forked from the origin.
};

class Family final : public Forks {
 public:
  explicit Family(System& system) : system_(system) {
    Member& origin = *members_.emplace_back(new Member(Deployment::kFsName, system.deployment));
    origin.mount.Start();
    Must(origin.mount.MakeDirectory(TreeModel::kTop), "create a directory");
    for (int round = 0; round < 3; ++round) Must(origin.model.Change(origin.mount), "fill a directory");
  }

  void Step() {
    Member& member = *members_[os::Below(members_.size())];
    const bool is_base = std::ranges::count(members_, &member, &Member::base) > 0;
    if (members_.size() == 1 || (members_.size() < kMaxMembers && member.depth < 3 && os::Chance(0.3)))
      return CheckCommand(Fork(member));
    if (!is_base && member.base != nullptr && os::Chance(0.15)) return Delete(member);
    Change(member);
    Member& other = os::Chance(0.5) ? member : *members_[os::Below(members_.size())];
    if (os::Chance(0.2)) Check(other, other.mount.Remount());
    Check(other, Verify(other));
  }

  void Unmount() override {
    for (Member* member : members_) {
      Eventually("sync " + member->name, 3min, [&] { return member->mount.SyncAll(); });
      Must(member->mount.Unmount(), "unmount " + member->name);
    }
    DeleteUnknownForks();
  }

  void CheckFinalState(bool may_leak) override {
    CheckObjectsOfDeletedForks();
    for (Member* fork : members_ | std::views::drop(1)) {
      const tools::ClusterAccess access = FullAccess(*fork);
      bool leaks = may_leak || fork->mount.disturbed;
      Eventually("collect the garbage of " + fork->name, 3min, [&]() -> Status {
        ASSIGN_OR_RETURN(const auto report, tools::RunClusterGc(fork->deployment.source, access,
                                                                {.remove = true, .older_than = 0s}, true));
        if (report.found == 0) return {};
        if (!std::exchange(leaks, false))
          os::Abort("objects of a fork have leaked, such as " + report.objects.front().name.ToString());
        return {Code::kBusy, "a second pass must find nothing"};
      });
    }
    for (Member* fork : members_ | std::views::drop(1)) {
      CheckFindings(Must(tools::RunClusterFsck(fork->deployment.source, FullAccess(*fork),
                                               {.deep = true, .secret = fork->deployment.codecs.secret}),
                         "check " + fork->name));
      fork->mount.MountAgain();
      Must(Verify(*fork), "read " + fork->name);
      Must(fork->mount.Unmount(), "unmount " + fork->name);
      os::Count("checked: surviving fork");
    }
  }

  void DeleteAll() override {
    members_.resize(1);
    DeleteUnknownForks();
    CheckObjectsOfDeletedForks();
  }

 private:
  // The faults of the store reach every mount. So do those of a mount whose cache has pending uploads.
  void Check(Member& member, const Status& status) {
    const Mount& spared = *system_.mounts.front();
    member.mount.disturbed |= spared.disturbed;
    member.mount.recalls_may_time_out_from = spared.recalls_may_time_out_from;
    CheckError(member.mount, status);
  }

  // Returns a thread that soon interrupts the mount of a fork, in some runs.
  std::jthread MaybeInjectFault(Member& member) {
    if (member.base == nullptr || !scenario().mount_faults() || !os::Chance(0.2)) return {};
    // Forks may depend on its write-back cache.
    for (Member* other : members_) other->mount.disturbed |= other == &member || scenario().writeback();
    return std::jthread([&mount = member.mount] {
      os::Sleep(os::Between(1ms, 500ms));
      os::Trace("FAULT on " + mount.machine.name);
      os::Count("fault: crash of a fork's mount");
      os::Chance(0.5) ? mount.Kill(10ms) : mount.FailPower(os::Between(100ms, 3s));
    });
  }

  void Change(Member& member) {
    const std::jthread fault = MaybeInjectFault(member);
    Check(member, {});
    Check(member, member.model.Change(member.mount));
  }

  Status Verify(Member& member) {
    RETURN_IF_ERROR(member.model.Verify(member.mount));
    if (member.base == nullptr) return {};
    RETURN_IF_ERROR(system_.Verify({member.mount, "", member.taken.begin, member.taken.end}));
    os::Count(member.depth > 1 ? "checked: fork of a fork" : "checked: fork");
    return {};
  }

  // Forks the root or kWorkDirectory, either live or from a snapshot that the base has since departed from.
  Status Fork(Member& base) {
    Mount& mount = base.base == nullptr && os::Chance(0.8) ? system_.RandomMount() : base.mount;
    const std::string name = fmt::format("fork{}", ++last_number_);
    const std::string top = mount.is_tenant || os::Chance(0.5) ? kWorkDirectory : "";
    const bool of_snapshot = os::Chance(0.5) && (top.empty() || scenario().Enables("directory_snapshots", 2));
    const auto run = [&](const std::string& command) -> Status {
      ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(top));
      return StatusOnly(mount.Command(command, {{"inode", inode}, {"name", Base64Encode(name)}}));
    };
    const TreeModel model = base.model;
    System::Interval taken{.begin = os::Now()};
    if (of_snapshot) {
      RETURN_IF_ERROR(run("snapshot_create"));
      taken.end = os::Now();
      Change(base);
    }
    const std::jthread fault = MaybeInjectFault(base);
    const auto created = CreateFork(mount, name, of_snapshot ? top + "/.snapshots/" + name : top);
    if (!of_snapshot) taken.end = os::Now();
    if (of_snapshot && os::Chance(0.8)) CheckCommand(run("snapshot_delete"));
    if (!created) return created.error();

    Member& fork = *members_.emplace_back(new Member(name, system_.deployment));
    fork.deployment.source = created->source;
    fork.deployment.access.token = fork.deployment.tenant_token = created->token;
    fork.model = model;
    fork.base = &base;
    fork.depth = base.depth + 1;
    fork.taken = base.base == nullptr ? taken : base.taken;
    fork.mount.is_fork = true;
    fork.mount.is_tenant = !top.empty();
    fork.mount.disturbed = scenario().writeback() && base.mount.disturbed;
    fork.mount.Start();
    os::Count(of_snapshot ? "reached: fork of a snapshot" : "reached: fork of a live tree");
    if (os::Chance(0.5)) Change(base);
    Check(fork, Verify(fork));
    return {};
  }

  // If this fails, DeleteUnknownForks finishes it.
  void Delete(Member& fork) {
    std::erase(members_, &fork);
    Check(fork, fork.mount.Unmount());
    const Status status = fork.base->mount.Call(
        "delete " + fork.name, [&](fs::FileSystem& fs) { return fs.forks()->Delete(fork.name); });
    if (status != Code::kNotEmpty) CheckCommand(status);
    if (status.ok()) os::Count("reached: a fork is deleted");
  }

  // A command that has failed can leave a fork behind.
  void DeleteUnknownForks() {
    admin::Cluster cluster = system_.deployment.Connect();
    Eventually("delete forks", 10min, [&]() -> Status {
      ASSIGN_OR_RETURN(const auto all, admin::ListFileSystems(cluster));
      Status status;
      for (const proto::FsInfo& fs : all.fs() | std::views::reverse) {
        if (!fs.has_fork() || fs.state() == proto::FS_DELETING ||
            std::ranges::count(members_, fs.fs_name(), &Member::name) > 0)
          continue;
        if (Status s = client::DeleteFork(cluster.mds(), fs.fs_name(), system_.deployment.access.token);
            !s.ok())
          status = s;
      }
      return status;
    });
  }

  // The origin's gc deletes them, unless the maintenance service already has.
  void CheckObjectsOfDeletedForks() const {
    const Deployment& d = system_.deployment;
    admin::Cluster cluster = d.Connect();
    std::set<uint32_t> numbers;
    Eventually("finish the deletion of forks", 3min, [&]() -> Status {
      RETURN_IF_ERROR(StatusOnly(tools::RunClusterGc(d.source, d.access, {.remove = true}, /*idle=*/true)));
      ASSIGN_OR_RETURN(const auto all, admin::ListFileSystems(cluster));
      numbers.clear();
      for (const proto::FsInfo& fs : all.fs()) {
        if (fs.has_fork() && fs.state() == proto::FS_DELETING)
          return {Code::kBusy, fs.fs_name() + " remains"};
        numbers.insert(fs.fork().number());
      }
      return {};
    });
    for (const std::string& key : ListObjects(system_.has_replica ? "" : "fs/")) {
      const auto name = store::ObjectName::Parse(key.substr(key.rfind('/') + 1));
      if (name && !numbers.contains(ForkNumberOf(name->object_id)))
        os::Abort("an object of a deleted fork has leaked: " + key);
    }
  }

  // The first token of a directory's fork is confined to that directory.
  static tools::ClusterAccess FullAccess(const Member& fork) {
    tools::ClusterAccess access = fork.deployment.access;
    if (access.token.empty() || !fork.mount.is_tenant) return access;
    admin::Cluster cluster = fork.deployment.Connect();
    access.token =
        Must(admin::CreateToken(cluster, fork.name, {.subdir = "/", .trust_client = true}), "create a token")
            .secret;
    return access;
  }

  System& system_;
  std::vector<Member*> members_;  // The first is the origin. A simulated host is never destroyed.
  int last_number_ = 0;
};

}  // namespace

Forks* StartForks(System& system) {
  if (!scenario().forks()) return nullptr;
  auto* family = new Family(system);
  system.Repeat("forks", scenario().Choose("fork_pause_s", {2, 10}) * 1s, [family] { family->Step(); });
  return family;
}

}  // namespace curvefs::sim
