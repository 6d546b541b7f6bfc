#include "common/base/format.h"
#include "common/base/hash.h"
#include "test/sim/system/system.h"
#include "tools/admin/access.h"
#include "tools/admin/file_systems.h"
#include "tools/admin/topology.h"

namespace curvefs::sim {
namespace {

// Returns the size and the hash of each file below `root`.
Result<std::map<std::string, std::string>> HashTree(Mount& mount, const std::string& root) {
  ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(mount, root));
  std::map<std::string, std::string> hashes;
  for (const std::string& path : paths) {
    ASSIGN_OR_RETURN(const std::string bytes, path.ends_with('/') || path.ends_with('@')
                                                  ? std::string()
                                                  : mount.ReadFile(root + path));
    hashes[path] = fmt::format("{}:{:x}", bytes.size(), Xxh3(bytes));
  }
  return hashes;
}

// Like HashTree, and adds the first name of each file, which reveals the hard links.
Result<std::map<std::string, std::string>> HashTreeWithLinks(Mount& mount, const std::string& root) {
  ASSIGN_OR_RETURN(auto hashes, HashTree(mount, root));
  std::map<uint64_t, std::string> first_names;
  for (auto& [path, hash] : hashes) {
    if (path.ends_with('/') || path.ends_with('@')) continue;
    ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(root + path));
    hash += " " + first_names.try_emplace(inode, path).first->second;
  }
  return hashes;
}

// Makes one change in `top`, or across the boundary between `top` and `outside`.
Status ChangeTree(Mount& mount, const std::string& top, const std::string& outside,
                  const std::string& new_name) {
  std::vector<std::string> entries, directories;
  for (const std::string& root : {top, outside}) {
    ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(mount, root));
    for (const std::string& path : paths) {
      if (path.ends_with('/')) directories.push_back(root + path);
      if (path != "/" && !path.ends_with('@')) entries.push_back(root + path);
    }
  }
  const std::string target = directories[os::Below(directories.size())] + new_name;
  if (entries.empty() || os::Chance(0.1)) return mount.MakeDirectory(target);
  const std::string entry = entries[os::Below(entries.size())];
  if (entry.ends_with('/')) {
    const std::string dir = entry.substr(0, entry.size() - 1);
    return target.starts_with(entry) ? RemoveTree(mount, dir) : mount.Rename(dir, target);
  }
  switch (os::Below(4)) {
    case 0:
      return mount.Remove(entry);
    case 1:
      return mount.Rename(entry, target);
    case 2:
      return mount.Link(entry, target);
    default:
      return mount.WithFile(entry, O_WRONLY, [&](const Mount::File& file) -> Status {
        RETURN_IF_ERROR(mount.Write(file, 0, new_name));
        return mount.Sync(file);
      });
  }
}

// Takes snapshots, and checks that they and their clones show one instant, and never change.
class Snapshots {
 public:
  explicit Snapshots(System& system) : system_(system) {}

  void Step() {
    Mount& mount = system_.RandomFullMount();
    if (copies_.size() < 4 && scenario().Enables("directory_snapshots", 2) && os::Chance(0.3))
      return CheckCommand(CloneWorkDirectory(mount));
    if (copies_.empty() || (copies_.size() < 4 && os::Chance(0.3))) return Create(mount);
    const auto copy = copies_.begin() + static_cast<ptrdiff_t>(os::Below(copies_.size()));
    if (copy->is_snapshot && scenario().Enables("clones", 2) && os::Chance(0.3))
      return CheckCommand(Clone(mount, *copy));
    CheckError(mount, Verify(mount, *copy));
    if (copy->is_snapshot && os::Chance(0.1))
      CheckCommand(
          StatusOnly(mount.Command("snapshot_diff", {{"old", Base64Encode(copy->name)}, {"present", true}})));
    const bool rolls_back = !copy->is_snapshot && scenario().Enables("rollbacks", 2);
    if (rolls_back) CheckCommand(RollBack(mount, *copy));
    if (!rolls_back && os::Chance(0.6)) return;
    const Status deleted = copy->is_snapshot ? StatusOnly(system_.RandomFullMount().Command(
                                                   "snapshot_delete", {{"name", Base64Encode(copy->name)}}))
                                             : RemoveClone(mount, copy->name);
    CheckCommand(deleted);
    if (copy->is_snapshot && deleted.ok() && mount.InodeNumber(copy->root()))
      os::Abort("wrong tree: the deleted snapshot " + copy->name + " is still visible");
    copies_.erase(copy);
  }

 private:
  struct Copy {
    std::string root() const { return (is_snapshot ? ".snapshots/" : "") + name + "/"; }

    std::string name;
    bool is_snapshot = true;
    System::Interval taken{};
    std::map<std::string, std::string> hashes{};  // Empty until it has been read.
    bool of_directory = false;                    // What was modified while it was taken is as after a crash.
  };

  void Create(Mount& mount) {
    Copy copy{.name = fmt::format("snapshot{}", ++last_number_), .taken = {.begin = os::Now()}};
    os::Trace("creates " + copy.name);
    const Status status = StatusOnly(mount.Command("snapshot_create", {{"name", Base64Encode(copy.name)}}));
    copy.taken.end = os::Now();
    CheckCommand(status);
    if (!status.ok()) return;
    copies_.push_back(copy);
    system_.snapshots[copy.name] = copy.taken;
  }

  static Status CommandOn(Mount& mount, const std::string& dir, const std::string& command,
                          const std::string& name) {
    ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(dir));
    return StatusOnly(mount.Command(command, {{"inode", inode}, {"name", Base64Encode(name)}}));
  }

  // Any mount, also the tenant, takes a snapshot of the directory in which the programs work. It is read
  // through a clone, after a pause in which a sweep may run.
  Status CloneWorkDirectory(Mount& mount) {
    Copy copy{.name = fmt::format("directory{}", ++last_number_),
              .taken = {.begin = os::Now()},
              .of_directory = true};
    RETURN_IF_ERROR(CommandOn(system_.RandomMount(), kWorkDirectory, "snapshot_create", copy.name));
    copy.taken.end = os::Now();
    os::Sleep(os::Between(1s, 30s));
    RETURN_IF_ERROR(Clone(mount, copy));
    os::Count("reached: a snapshot of a directory is cloned");
    if (os::Chance(0.3)) system_.directory_snapshots[copy.name] = copy.taken;
    if (system_.directory_snapshots.contains(copy.name)) return {};
    return CommandOn(system_.RandomMount(), kWorkDirectory, "snapshot_delete", copy.name);
  }

  static Status RemoveClone(Mount& mount, const std::string& name) {
    if (scenario().Enables("directory_snapshots", 2)) {
      ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(name));
      RETURN_IF_ERROR(StatusOnly(mount.Command("empty_tree", {{"inode", inode}, {"snapshots", true}})));
    }
    return RemoveTree(mount, name);
  }

  Status Clone(Mount& mount, const Copy& snapshot) {
    const Copy clone{fmt::format("clone{}", ++last_number_), false, snapshot.taken, snapshot.hashes,
                     snapshot.of_directory};
    RETURN_IF_ERROR(mount.MakeDirectory(clone.name));
    ASSIGN_OR_RETURN(const uint64_t parent, mount.InodeNumber(clone.name));
    ASSIGN_OR_RETURN(const uint64_t source,
                     mount.InodeNumber(snapshot.of_directory ? kWorkDirectory + ("/" + snapshot.root())
                                                             : snapshot.root() + kWorkDirectory));
    const std::string client = mount.client_id();
    const Status cloned = StatusOnly(mount.Command(
        "clone", {{"source", source}, {"parent", parent}, {"name", std::string(kWorkDirectory)}}));
    if (client != mount.client_id()) return {};  // A new mount has other inode numbers for snapshots.
    RETURN_IF_ERROR(cloned);
    copies_.push_back(clone);
    return {};
  }

  // Changes the clone, and checks that a rollback restores it and spares its neighbor. The clone is then no
  // longer the copy of a snapshot.
  Status RollBack(Mount& mount, const Copy& clone) {
    const std::string top = clone.root() + kWorkDirectory, outside = clone.root() + "outside";
    const auto change = [&]() -> Status {
      for (uint64_t left = 1 + os::Below(10); left > 0; --left)
        RETURN_IF_ERROR(ChangeTree(mount, top, outside, fmt::format("entry{}", ++last_number_)));
      return {};
    };
    const bool whole = !scenario().Enables("directory_snapshots", 2) || os::Chance(0.3);
    RETURN_IF_ERROR(mount.MakeDirectory(outside));
    RETURN_IF_ERROR(change());
    RETURN_IF_ERROR(CommandOn(mount, whole ? "" : top, "snapshot_create", clone.name));
    RETURN_IF_ERROR(change());
    RETURN_IF_ERROR(CommandOn(mount, whole ? "" : outside, "snapshot_create", clone.name + "-changed"));
    if (!whole) os::Sleep(os::Between(1s, 30s));
    fs::ControlFields request{{"name", Base64Encode(clone.name)}};
    ASSIGN_OR_RETURN(request["inode"], mount.InodeNumber(top));
    Status s = Code::kBusy;
    for (int attempt = 0; attempt < 3 && !s.ok(); ++attempt) {
      if (attempt > 0) os::Count("reached: a rollback is repeated");
      CheckCommand(s = StatusOnly(system_.RandomFullMount().Command("snapshot_rollback", request)));
    }
    RETURN_IF_ERROR(s);
    Mount& reader = system_.RandomFullMount();
    for (const auto& [dir, snapshot] :
         {std::pair(top, clone.name), std::pair(outside, clone.name + "-changed")}) {
      ASSIGN_OR_RETURN(const auto expected, HashTreeWithLinks(reader, dir + "/.snapshots/" + snapshot));
      ASSIGN_OR_RETURN(auto actual, HashTreeWithLinks(reader, dir));
      for (const auto& [path, hash] : expected) {
        if (actual[path] != hash)
          os::Abort(fmt::format("wrong tree: after a rollback, {}{} is '{}' instead of '{}'", dir, path,
                                actual[path], hash));
      }
      if (actual != expected) os::Abort("wrong tree: after a rollback, " + dir + " has additional entries");
    }
    os::Count("checked: rollback");
    if (!whole) os::Count("checked: rollback to a snapshot of a directory");
    return {};
  }

  Status Verify(Mount& mount, Copy& copy) {
    RETURN_IF_ERROR(system_.Verify({mount, copy.root(), copy.taken.begin, copy.taken.end}));
    ASSIGN_OR_RETURN(auto hashes, HashTree(mount, copy.root() + kWorkDirectory));
    if (copy.hashes.empty()) copy.hashes = hashes;
    for (const auto& [path, hash] : copy.hashes) {
      if (hashes[path] != hash)
        os::Abort(fmt::format("{} has changed: {} was {}, and is {}", copy.name, path, hash, hashes[path]));
    }
    if (hashes != copy.hashes) os::Abort(copy.name + " has gained files");
    os::Count(copy.is_snapshot ? "checked: snapshot" : "checked: clone");
    return {};
  }

  System& system_;
  std::vector<Copy> copies_;
  int last_number_ = 0;
};

Status SetQuota(Mount& mount) {
  ASSIGN_OR_RETURN(const uint64_t directory,
                   mount.InodeNumber(kWorkDirectory + std::string(os::OneOf({"", "/0", "/1"}))));
  fs::ControlFields quota{{"bytes", os::OneOf<uint64_t>({0, 256 << 10, 1 << 20, 1 << 30})},
                          {"inodes", os::OneOf<uint64_t>({0, 50, 1'000})}};
  os::Chance(0.8) ? quota["inode"] = directory : quota[os::OneOf({"uid", "gid"})] = kOtherUser;
  return StatusOnly(mount.Command("quota_set", quota));
}

// Sends one of the commands that change no file.
Status Examine(Mount& mount, uint64_t inode) {
  const auto [name, arguments] = os::OneOf<fs::ControlRequest>({
      {"probe"},
      {"losses"},
      {"quota_list"},
      {"quota_report"},
      {"quota_check"},
      {"snapshot_list"},
      {"trash_list"},
      {"backup_list", {{"verify", true}}},
      {"locks", {{"inode", inode}}},
      {"quota_get", {{"inode", inode}}},
      {"warmup", {{"inodes", std::vector{inode}}, {os::OneOf({"check", "evict"}), os::Chance(0.5)}}},
      {"schedule", {{"hourly", uint64_t{1}}}},
      {"snapshot_list", {{"inode", inode}}},
  });
  const Result<fs::ControlFields> result = mount.Command(name, arguments);
  // Some of the commands need a directory, a disk cache or S3.
  if (!result && (result.error() == Code::kNotDirectory || result.error() == Code::kNotSupported)) return {};
  // A new leader knows the locks only when the sessions of dead cache nodes and deleted forks have expired.
  if (!result && result.error() == Code::kUnavailable && name == "locks") return {};
  if (!result) return result.error();
  if (fs::NumberIn(*result, "wrong") > 0) os::Abort("wrong usage: the counters differ from a recount");
  return mount.Call("metrics", [](fs::FileSystem& fs) { return fs.MetricsText(), Status(); });
}

void StartOperator(System& system) {
  const Deployment& d = system.deployment;
  if (scenario().Enables("monitoring", 4)) {
    system.Repeat("monitoring", 40s, [&d] {
      (void)d.Administer(
          os::OneOf({"status", "top --count 1", "client list", "events", "fs list", "fs info fs",
                     "partition list fs", "topology list", "topology list metaserver", "copyset list"}));
    });
  }
  if (scenario().Enables("copyset_commands", 4)) {
    system.Repeat("copysets", 20s, [&d] {
      const std::string command = os::OneOf({"status", "digest", "checkpoint", "transfer", "transfer"});
      (void)RunCommand(fmt::format("copyset {} {}{} --server {}:8400", command, 1 + os::Below(2),
                                   command == "transfer" ? os::OneOf({" 1", " 2", " 3"}) : "",
                                   d.metaservers[os::Below(3)]->machine.address));
    });
  }
  if (!scenario().Enables("neighbors", 6)) return;
  system.Repeat("neighbors", 60s, [&d, number = 0]() mutable {
    const std::string name = fmt::format("neighbor{}", ++number);
    for (const char* command :
         {"fs create {0} --data s3://bucket/{0} --s3-endpoint http://store",
          "fs token create {} --expires 10s", "fs update {} --capacity 1GiB --trash 1h", "fs token list {}",
          "fs recovery-key replace {} --yes", "fs token revoke {} 1"}) {
      if (!d.Administer(fmt::format(fmt::runtime(command), name)).ok()) break;
    }
    (void)d.Administer("fs delete --yes --data " + name);
    Eventually("delete " + name, 20min, [&] {
      const Status status = d.Administer("fs delete --yes " + name);
      return status == Code::kNotFound ? Status() : status;
    });
    os::Sleep(10s);
  });
}

void StartClusterCommands(System& system) {
  StartOperator(system);
  const Deployment& d = system.deployment;
  const auto add = [&](const std::string& name, const std::function<Status(admin::Cluster&)>& command) {
    if (!scenario().Enables(name, 4)) return;
    system.Repeat(name, 60s, [&d, command] {
      admin::Cluster cluster = d.Connect();
      const Status status = command(cluster);
      os::Trace(fmt::format("ends: {}", status));
      CheckCommand(status);
      os::Sleep(5s);
    });
  };
  add("online_gc", [&d](admin::Cluster&) -> Status {
    // No object of a run reaches the age that the command requires. A lower one is safe unless a commit is
    // delayed.
    Scenario& s = scenario();
    const bool commits_promptly = !s.server_faults() && !s.store_faults() &&
                                  (!s.mount_faults() || s.only_mount_fault() == "mount_kill");
    const Duration age = commits_promptly ? 15s : tools::kMaxCommitDelay;
    ASSIGN_OR_RETURN(const auto report,
                     tools::RunClusterGc(d.source, d.access, {.remove = true, .older_than = age},
                                         /*idle=*/commits_promptly));
    if (report.deleted > 0) os::Count("reached: gc deletes objects of a mounted file system");
    return {};
  });
  add("online_fsck", [&d](admin::Cluster&) {
    const auto report = tools::RunClusterFsck(d.source, d.access, {});
    if (report) CheckFindings(*report);
    return StatusOnly(report);
  });
  add("growth", [](admin::Cluster& cluster) {
    const Status status =
        StatusOnly(admin::UpdateFs(cluster, Deployment::kFsName, {.partitions = os::OneOf({2u, 3u, 4u})}));
    // A zone counts until its host has been removed, but gets no new replica while the host leaves.
    if (scenario().Enables("shrinking", 4) && status.message().contains("different zones")) return Status();
    return status == Code::kInvalid ? Status() : status;  // It may have more partitions already.
  });
  // Zones 2 and 3 have one metaserver each, so the copysets lose one or two voters, and then regain them.
  add("shrinking", [](admin::Cluster& cluster) {
    const auto set_leaving = [&](uint32_t id, bool leaving) {
      proto::RetireMetaserverRequest request;
      request.set_metaserver_id(id);
      request.set_retired(leaving);
      request.set_leaving(leaving);
      const Status s = StatusOnly(
          cluster.mds().Call<proto::RetireMetaserverResponse>("TopologyService/RetireMetaserver", request));
      return s.ok() || s == Code::kNotFound;  // It may not have joined yet.
    };
    for (const uint32_t id : {3u, 2u}) {
      if (id == 3 || os::Below(2) == 0) set_leaving(id, true);
      os::Sleep(os::Between(2s, 25s));
    }
    const auto copysets = admin::ListCopysets(cluster);
    if (copysets && copysets->copyset_size() > 0 && copysets->copyset(0).peer_size() < 3)
      os::Count("reached: a copyset has shrunk");
    for (const uint32_t id : {2u, 3u}) {
      while (!set_leaving(id, false)) os::Sleep(1s);
    }
    return Status();
  });
  // Metaservers 1 and 4 are in one zone.
  if (d.metaservers.size() < 4) return;
  add("retirement", [](admin::Cluster& cluster) {
    const std::string id = os::OneOf({"1", "4"});
    const Status retired = StatusOnly(admin::SetMetaserverRetired(cluster, id, true));
    // The metaserver may not have joined yet.
    if (retired == Code::kNotFound && scenario().Enables("late_servers", 5)) return Status();
    os::Sleep(os::Between(5s, 40s));
    while (!admin::SetMetaserverRetired(cluster, id, false)) os::Sleep(1s);
    return retired;
  });
}

}  // namespace

void StartAdministration(System& system) {
  const auto on_mounts = [&](const std::string& name, const std::function<Status(Mount&)>& command) {
    system.Repeat(name, 20s, [&system, command] {
      Mount& mount = system.RandomMount();
      const Status status = command(mount);
      if (!mount.is_tenant) CheckCommand(status);  // A tenant may use only some commands.
    });
  };
  const auto on_files = [&](const std::string& name, const std::function<Status(Mount&, uint64_t)>& command) {
    on_mounts(name, [&programs = system.programs, command](Mount& mount) -> Status {
      ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(programs[os::Below(programs.size())]->path));
      const Status status = command(mount, inode);
      return status == Code::kNotFound ? Status() : status;  // The file may have been replaced.
    });
  };
  if (scenario().Enables("snapshots", 2))
    system.Repeat("snapshots", 10s, std::bind_front(&Snapshots::Step, Snapshots(system)));
  StartBackups(system);
  if (scenario().quotas()) on_mounts("quota", &SetQuota);
  if (scenario().Enables("compaction", 3)) {
    on_files("compact", [](Mount& mount, uint64_t inode) {
      return StatusOnly(mount.Command("compact", {{"inode", inode}}));
    });
  }
  if (scenario().Enables("examination", 3)) on_files("examination", &Examine);
  if (!scenario().standalone()) StartClusterCommands(system);
}

}  // namespace curvefs::sim
