#include "test/sim/system/mount.h"

#include <absl/strings/str_split.h>
#include <sys/mman.h>

#include "client/cluster/request_context.h"
#include "common/base/format.h"
#include "meta/proto/client_id.h"

namespace curvefs::sim {
namespace {

constexpr size_t kMaxFileBytes = 1 << 20;

struct NameInDirectory {
  InodeId directory;
  std::string name;
};

Result<NameInDirectory> ResolveParent(fs::FileSystem& fs, const std::string& path) {
  const size_t name = path.rfind('/') + 1;
  ASSIGN_OR_RETURN(const InodeId directory, Mount::Resolve(fs, path.substr(0, name)));
  return NameInDirectory{directory, path.substr(name)};
}

Result<InodeId> Forget(fs::FileSystem& fs, const Result<vfs::Entry>& entry) {
  if (!entry) return Fail(entry.error());
  fs.vfs().Forget(entry->inode.id, 1);
  return entry->inode.id;
}

}  // namespace

// ---- The process

Mount::Mount(const std::string& name, const Deployment& deployment) : Host(name), deployment_(deployment) {
  // The disk cache makes system calls of its own if its disk is Disk::Posix().
  machine.disk = new test::SimDisk;
}

fs::FileSystemOptions Mount::ChooseOptions() const {
  Scenario& s = scenario();
  fs::FileSystemOptions options{.stack = deployment_.codecs};
  if (deployment_.servers.empty()) {
    options.objects = deployment_.store;
    options.vfs.trash = s.trash();
    options.standalone.copyset.journal.segment_bytes = 1 << 20;
    options.standalone.copyset.checkpoint_journal_bytes =
        s.Choose("checkpoint_journal_bytes", {64 << 10, 256 << 20});
  } else {
    options.cluster = {.token = is_tenant ? deployment_.tenant_token : deployment_.access.token,
                       .session_owner = client_id_ + " " + machine.name,
                       .location = "/mnt",
                       .client_id = client_id_,
                       .version = CURVEFS_VERSION,
                       .delegations = !s.Enables(machine.name + ".sync_metadata", 6)};
    options.vfs.sync_interval = 250ms;
  }
  options.vfs.kernel_times = false;
  options.objects.s3_uploads = 4;
  options.objects.s3_timeout = s.Choose("s3_timeout_s", {5, 20, 60}) * 1s;
  options.data.inline_max = s.Choose("inline_max", {0, 256, 4 << 10, 4 << 10});
  options.data.staged_max = s.Choose("staged_max", {0, 8 << 10, 128 << 10});
  options.data.read_cache_bytes = options.data.write_cache_bytes =
      s.Choose("memory_cache_bytes", {8 << 20, 32 << 20});
  if (s.writeback() || s.Enables("disk_cache", 4)) options.stack.cache_dirs = {"/cache"};
  options.stack.cache_bytes = s.Choose("disk_cache_bytes", {4 << 20, 1 << 30});
  options.stack.writeback = s.writeback();
  options.stack.upload_threads = 2;
  return options;
}

// Follows the function of this name in client/mount/mount.cc.
void Mount::ConfigureRestarts(fs::FileSystemOptions* options) {
  options->on_session = [this](uint64_t copyset, uint64_t session) {
    const os::IgnoreRaces ignore;
    sessions_[copyset] = session;
  };
  options->on_snapshot_part = [this](auto part) {
    const os::IgnoreRaces ignore;
    snapshot_parts_.push_back(part);
  };
  if (!restart_) {
    sessions_.clear();
    snapshot_parts_.clear();
    return options->vfs.recovery->Clear();
  }
  std::set<InodeId> open;
  for (const auto* handle : options->vfs.recovery->Handles()) open.emplace(handle->inode.get());
  options->restart = restart_;
  options->restart->predecessor.sessions = sessions_;
  options->restart->predecessor.open_inodes = {open.begin(), open.end()};
  options->snapshot_parts = snapshot_parts_;
}

Status Mount::Main() {
  if (!restart_) {
    client_id_ = proto::MakeClientId(os::Below(UINT64_MAX));
    shared_memory_ = ::mmap(nullptr, vfs::RecoveryTable::kBytes, PROT_READ | PROT_WRITE,
                            MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  }
  vfs::RecoveryTable table(shared_memory_);
  fs::FileSystemOptions options = ChooseOptions();
  options.vfs.recovery = &table;
  ConfigureRestarts(&options);
  ASSIGN_OR_RETURN(auto opened, fs::FileSystem::Open(disk, Clock::System(), deployment_.source, options));
  if (restart_) opened->vfs().Recover(restart_->crashed, [](InodeId, uint64_t) {});
  restart_ = {.crashed = true, .live_root = opened->live_root(), .uuid = opened->uuid()};
  os::Trace("serves");
  for (fs::FileSystem* const file_system = opened.release();;) {
    file_system_ = file_system;
    os::Notify(this);
    upgrading_ = false;
    AwaitStopRequest();
    upgrading_ = true;
    os::Trace(fmt::format("refuses the upgrade: {}", HandOver()));
  }
}

// Follows the function of this name in client/mount/mount.cc, and returns only after a failure.
Status Mount::HandOver() {
  fs::FileSystem& fs = *file_system_;
  RETURN_IF_ERROR(fs.CheckRestartable());
  const client::RequestContext context(0);
  const client::MetadataTimeLimit limit(30s);
  file_system_ = nullptr;
  for (const os::Time deadline = os::Now() + 500ms; !calls_.empty(); os::Sleep(5ms)) {
    if (os::Now() > deadline) return Code::kBusy;
  }
  RETURN_IF_ERROR(fs.vfs().SyncFs());
  std::vector<client::HeldLock> locks = fs.HeldLocks();
  std::erase_if(locks, [](const auto& held) { return held.lock.kind == meta::LockKind::kAppend; });
  fs.vfs().admin().PrepareHandover();
  restart_->crashed = false;
  restart_->predecessor.locks = locks;
  os::Trace("exits for an upgrade");
  os::Count("reached: upgrade");
  // If an outage delays the next process, the sessions can expire.
  os::After(5s, [this] { disturbed |= file_system_ == nullptr; });
  Kill(10ms);
  return {};
}

void Mount::OnExit() {
  file_system_ = nullptr;
  if (!machine.powered) restart_.reset();
}

Status Mount::Unmount() {
  while (upgrading_) os::Sleep(100ms);
  return Call("umount", [](fs::FileSystem& fs) { return std::unique_ptr<fs::FileSystem>(&fs)->Shutdown(); });
}

// ---- System calls

void Mount::AwaitProcess() {
  while (file_system_ == nullptr) os::Wait(this);
}

std::string Mount::PendingCalls() const {
  return fmt::format("{}{}: [{}]", machine.name, file_system_ != nullptr ? "" : " (down)",
                     fmt::join(calls_, "; "));
}

Status Mount::Call(const std::string& description, const std::function<Status(fs::FileSystem&)>& call) {
  AwaitProcess();
  const os::Time begin = os::Now();
  const auto pending = calls_.insert(description);
  Status status(Code::kIo, "the mount process has died");
  const bool finished = process().Run([&, &fs = *file_system_] {
    const client::RequestContext context(0);
    status = call(fs);
  });
  calls_.erase(pending);
  if (!finished) AwaitProcess();
  os::Trace(
      fmt::format("{}: {} = {} ({})", machine.name, description, status, FormatDuration(os::Now() - begin)));
  os::Count("operations");
  return status;
}

Status Mount::Call(const std::string& description, const File& file,
                   const std::function<Status(vfs::Vfs&)>& call) {
  return Call(fmt::format("{} {} (inode {})", description, file.path, file.inode),
              [&](fs::FileSystem& fs) -> Status {
                if (file.generation != generation()) return {Code::kIo, "the machine has been restarted"};
                RETURN_IF_ERROR(fs.vfs().CheckHandle(file.inode, file.handle));
                return call(fs.vfs());
              });
}

Result<InodeId> Mount::Resolve(fs::FileSystem& fs, std::string_view path) {
  InodeId inode = fs.root();
  if (inode != kRootInode) path.remove_prefix(std::string_view(kWorkDirectory).size());
  for (const auto name : absl::StrSplit(std::string(path), '/', absl::SkipEmpty())) {
    ASSIGN_OR_RETURN(inode, Forget(fs, fs.vfs().Lookup({}, inode, std::string(name))));
  }
  return inode;
}

Status Mount::Open(fs::FileSystem& fs, File* file) {
  vfs::Vfs& vfs = fs.vfs();
  const int flags = file->flags & ~O_CREAT;
  file->generation = generation();
  ASSIGN_OR_RETURN(const auto at, ResolveParent(fs, file->path));
  Result<vfs::Entry> entry = vfs.Lookup({}, at.directory, at.name);
  Result<vfs::Opened> opened;
  if (entry) {
    opened = entry->inode.is_dir() ? vfs.OpenDir(entry->inode.id) : vfs.Open({}, entry->inode.id, flags);
  } else if (entry.error() == Code::kNotFound && (file->flags & O_CREAT) != 0) {
    ASSIGN_OR_RETURN(const auto created, vfs.Create({}, at.directory, at.name, 0644, flags));
    entry = created.entry;
    opened = created.opened;
  }
  ASSIGN_OR_RETURN(file->inode, Forget(fs, entry));
  if (opened) file->handle = opened->handle;
  return ErrorOf(opened);
}

Status Mount::WithFile(const std::string& path, int flags, const std::function<Status(const File&)>& use) {
  File file{path, flags};
  const std::string description =
      fmt::format("open {}{}{}", path, (flags & O_ACCMODE) == O_RDONLY ? "" : " for writing",
                  (flags & O_TRUNC) != 0 ? " O_TRUNC" : "");
  RETURN_IF_ERROR(Call(description, [&](fs::FileSystem& fs) { return Open(fs, &file); }));
  const Status used = use(file);
  bool released = false;
  const auto close = [&](vfs::Vfs& vfs) {
    const Status flushed = (flags & O_DIRECTORY) != 0 || deployment_.servers.empty()
                               ? Status()
                               : vfs.Flush(file.inode, file.handle);
    vfs.Release(file.inode, file.handle);
    released = true;
    return flushed;
  };
  const Status closed = Call("close", file, close);
  if (!released)
    (void)Call("release", file,
               [&](vfs::Vfs& vfs) { return vfs.Release(file.inode, file.handle), Status(); });
  return used.ok() ? closed : used;
}

Result<std::string> Mount::Read(const File& file) {
  std::string bytes;
  RETURN_IF_ERROR(Call("read", file, [&](vfs::Vfs& vfs) -> Status {
    ASSIGN_OR_RETURN(const BufferList data, vfs.Read(file.inode, file.handle, 0, kMaxFileBytes));
    bytes.resize(TotalSize(data));
    CopyOut(data, bytes.data());
    return {};
  }));
  return bytes;
}

Result<std::string> Mount::ReadFile(const std::string& path) {
  Result<std::string> bytes;
  RETURN_IF_ERROR(WithFile(path, O_RDONLY, [&](const File& file) {
    // Meanwhile the file may be modified, compacted or deleted.
    if (os::Chance(0.02) && Read(file)) {
      os::Sleep(os::Between(100ms, 15s));
      bytes = Read(file);
      return bytes ? Status()
                   : Status(Code::kIo, fmt::format("cannot read an open file again: {}", bytes.error()));
    }
    return ErrorOf(bytes = Read(file));
  }));
  return bytes;
}

Status Mount::Write(const File& file, uint64_t offset, std::string_view data) {
  os::Notify(&activity);
  const bool append = (file.flags & O_APPEND) != 0;
  return Call(fmt::format("write {}+{}", append ? "end" : std::to_string(offset), data.size()), file,
              [&](vfs::Vfs& vfs) {
                return ErrorOf(vfs.Write(file.inode, file.handle, offset, BufferSlice::CopyOf(data),
                                         {.append = append, .at_end = append}));
              });
}

Status Mount::Copy(const File& from, uint64_t from_offset, const File& to, uint64_t to_offset,
                   uint64_t bytes) {
  return Call(fmt::format("copy_file_range {} {}+{} to {}", from.path, from_offset, bytes, to_offset), to,
              [&](vfs::Vfs& vfs) -> Status {
                for (uint64_t done = 0; done < bytes;) {
                  ASSIGN_OR_RETURN(const size_t copied,
                                   vfs.CopyFileRange({}, from.inode, from_offset + done, to.inode,
                                                     to_offset + done, bytes - done));
                  if (copied == 0) return {Code::kIo, "the source is too short"};
                  done += copied;
                }
                return {};
              });
}

Status Mount::Sync(const File& file) {
  return Call("fsync", file, [&](vfs::Vfs& vfs) {
    return (file.flags & O_DIRECTORY) != 0 ? vfs.FsyncDir({}, file.inode, file.handle)
                                           : vfs.Fsync(file.inode, file.handle, /*data_only=*/false);
  });
}

Status Mount::SyncDirectory(const std::string& path) {
  if (path.empty())
    return Call("fsync /", [](fs::FileSystem& fs) { return fs.vfs().FsyncDir({}, fs.root(), 0); });
  return WithFile(path, O_RDONLY | O_DIRECTORY, [this](const File& directory) { return Sync(directory); });
}

Status Mount::MakeDirectory(const std::string& path) {
  return Call("mkdir " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const auto at, ResolveParent(fs, path));
    return ErrorOf(Forget(fs, fs.vfs().MkDir({}, at.directory, at.name, 0755)));
  });
}

Status Mount::Remove(const std::string& path, bool directory) {
  return Call("remove " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const auto at, ResolveParent(fs, path));
    return directory ? fs.vfs().RmDir({}, at.directory, at.name) : fs.vfs().Unlink({}, at.directory, at.name);
  });
}

Status Mount::Rename(const std::string& from, const std::string& to) {
  os::Notify(&activity);
  return Call("rename " + from + " " + to, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const auto source, ResolveParent(fs, from));
    ASSIGN_OR_RETURN(const auto target, ResolveParent(fs, to));
    return fs.vfs().Rename({}, source.directory, source.name, target.directory, target.name,
                           meta::RenameKind::kReplace);
  });
}

Status Mount::Link(const std::string& from, const std::string& to) {
  return Call("link " + from + " " + to, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId inode, Resolve(fs, from));
    ASSIGN_OR_RETURN(const auto target, ResolveParent(fs, to));
    return ErrorOf(Forget(fs, fs.vfs().Link({}, inode, target.directory, target.name)));
  });
}

Result<Mount::Entries> Mount::List(const std::string& path) {
  Entries entries;
  RETURN_IF_ERROR(Call("list " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId directory, Resolve(fs, path));
    return fs.vfs().ReadDir(directory, 0, /*attributes=*/os::Chance(0.5), [&](const vfs::DirEntry& entry) {
      if (entry.entry != nullptr) fs.vfs().Forget(entry.inode, 1);
      if (!entry.name.starts_with('.')) entries.emplace(entry.name, entry.type);
      return true;
    });
  }));
  return entries;
}

}  // namespace curvefs::sim
