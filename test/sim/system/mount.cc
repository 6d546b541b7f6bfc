#include "test/sim/system/mount.h"

#include <absl/strings/str_split.h>
#include <sys/mman.h>

#include "client/commands/control_commands.h"
#include "client/meta/request_context.h"
#include "client/vfs/virtual_names.h"
#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "meta/proto/client_id.h"
#include "test/sim/system/data_store.h"

namespace curvefs::sim {
namespace {

constexpr size_t kReadBytes = 1 << 20;

// The application whose call this thread serves. The mount cannot look up simulated processes in /proc, and
// therefore distinguishes them by their users.
constinit thread_local uint32_t calling_user = 0;

vfs::Caller caller() {
  return {.uid = calling_user};
}

// Checks rule 7 of "Lost changes".
Status RejectQuotaError(const Status& status, const Mount::File& file) {
  if (status == Code::kQuotaExceeded && !DataStore::Get().has_been_full)
    os::Abort("wrong error: a quota has discarded a write to " + file.path);
  return status;
}

struct NameInDirectory {
  InodeId directory;
  std::string name;
};

Result<NameInDirectory> ResolveParent(fs::FileSystem& fs, const std::string& path) {
  const size_t name = path.rfind('/') + 1;
  ASSIGN_OR_RETURN(const InodeId directory, Mount::Resolve(fs, path.substr(0, name)));
  return NameInDirectory{directory, path.substr(name)};
}

// Appends the result of one read to `bytes`, and returns its size.
Result<size_t> ReadMore(vfs::Vfs& vfs, const Mount::File& file, std::string* bytes) {
  const size_t offset = bytes->size();
  ASSIGN_OR_RETURN(const BufferList data, vfs.Read(file.inode, file.handle, offset, kReadBytes));
  bytes->resize(offset + TotalSize(data));
  CopyOut(data, bytes->data() + offset);
  return TotalSize(data);
}

Result<std::string> ReadToEnd(vfs::Vfs& vfs, const Mount::File& file) {
  for (std::string bytes;;) {
    ASSIGN_OR_RETURN(const size_t size, ReadMore(vfs, file, &bytes));
    if (size < kReadBytes) return bytes;
  }
}

constexpr char kProcessDied[] = "the mount process has died";

Status FlushPages(const Mount::File& file) {
  return file.cached ? file.cached->Flush() : Status();
}

Status ChangeRange(const Mount::File& file, uint64_t offset,
                   const std::function<Result<uint64_t>()>& request) {
  return file.cached ? file.cached->ChangeRange(offset, request) : StatusOnly(request());
}

Result<size_t> CopySome(vfs::Vfs& vfs, const Mount::File& from, uint64_t from_offset, const Mount::File& to,
                        uint64_t to_offset, uint64_t bytes) {
  const auto copied = vfs.CopyFileRange({}, from.inode, from_offset, to.inode, to.handle, to_offset, bytes);
  if (copied || copied.error() != Code::kNotSupported) return copied;
  os::Count("reached: copy of imported data");  // The kernel then copies the bytes.
  ASSIGN_OR_RETURN(const BufferList read, vfs.Read(from.inode, from.handle, from_offset, bytes));
  BufferSlice data{Buffer::Make(TotalSize(read)), 0, TotalSize(read)};
  CopyOut(read, data.buffer->data());
  return vfs.Write(to.inode, to.handle, to_offset, std::move(data), {});
}

Result<fs::ControlFields> Exchange(vfs::Vfs& vfs, const Mount::File& control, const std::string& request) {
  RETURN_IF_ERROR(
      StatusOnly(vfs.Write(control.inode, control.handle, 0, BufferSlice::CopyOf(request + "\n"), {})));
  std::string reply;
  for (size_t size = 1; size > 0;) {
    ASSIGN_OR_RETURN(size, ReadMore(vfs, control, &reply));
  }
  const std::vector<std::string> lines = absl::StrSplit(reply, '\n', absl::SkipEmpty());
  ASSIGN_OR_RETURN(const fs::ControlLine last, fs::DecodeControlLine(lines.empty() ? "" : lines.back()));
  RETURN_IF_ERROR(last.error);
  return last.fields;
}

}  // namespace

Result<InodeId> Forget(vfs::Vfs& vfs, const Result<vfs::Entry>& entry) {
  if (!entry) return Fail(entry.error());
  vfs.Forget(entry->inode.id, 1);
  return entry->inode.id;
}

// ---- The process

Mount::Mount(const std::string& name, const Deployment& deployment) : Host(name), deployment_(deployment) {
  // The disk cache makes system calls of its own if its disk is Disk::Posix().
  machine.disk = new test::SimDisk;
  if (scenario().wrong_clocks()) machine.wall_clock_error += os::Between(1s, 96h) - 48h;
}

fs::FileSystemOptions Mount::ChooseOptions() const {
  Scenario& s = scenario();
  fs::FileSystemOptions options{.stack = deployment_.codecs, .run_command = &fs::RunControlCommand};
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
                       .delegations = !s.Enables(machine.name + ".sync_metadata", 8)};
    options.cluster.metadata_cache_bytes = s.Choose("metadata_cache_bytes", {64 << 10, 256 << 20, 256 << 20});
    options.cluster.idle_session_period = s.Choose("idle_session_ms", {700, 700, 10'000}) * 1ms;
    options.cluster.timeout = metadata_timeout;
    options.vfs.sync_interval = 250ms;
    if (s.cache_group()) {
      options.cluster.cache_group = Deployment::kCacheGroup;
      options.cluster.cache_listen = is_tenant ? "none" : machine.address + ":8500";
    }
  }
  options.vfs.kernel_times = has_writeback_cache();
  options.objects.s3_uploads = 4;
  options.objects.s3_timeout = s.store_timeout();
  options.data.inline_max = s.Choose("inline_max", {0, 256, 4 << 10, 4 << 10});
  options.data.staged_max = s.Choose("staged_max", {0, 8 << 10, 128 << 10});
  options.data.read_cache_bytes = options.data.write_cache_bytes =
      s.Choose("memory_cache_bytes", {8 << 20, 32 << 20});
  if (s.disk_cache()) options.stack.cache_dirs = {"/cache"};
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

// Follows fuse::Recovery::Resume, which makes the kernel replace the inode of a file that has become shorter.
void Mount::Recover(vfs::Vfs& vfs) {
  vfs.Recover(restart_->crashed, [&](InodeId id, uint64_t kernel_length) {
    if (!restart_->crashed || !deployment_.servers.empty() || kernel_length == 0) return;
    if (const auto inode = vfs.GetAttr(id); inode && inode->length < kernel_length) replaced_[id] = os::Now();
  });
}

Status Mount::Main() {
  if (!restart_) {
    last_sync_error_ = last_error_ = os::Now();
    client_id_ = proto::MakeClientId(os::Below(UINT64_MAX));
    shared_memory_ = ::mmap(nullptr, vfs::RecoveryTable::kBytes, PROT_READ | PROT_WRITE,
                            MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (scenario().kernel_caches()) kernel_ = new Kernel(/*has_writeback_cache=*/deployment_.servers.empty());
  }
  vfs::RecoveryTable table(shared_memory_);
  fs::FileSystemOptions options = ChooseOptions();
  options.vfs.recovery = &table;
  ConfigureRestarts(&options);
  ASSIGN_OR_RETURN(auto opened, fs::FileSystem::Open(disk, Clock::System(), deployment_.source, options));
  if (kernel_ != nullptr) {
    kernel_->Attach(opened->vfs(), restart_.has_value(), restart_ && restart_->crashed);
  } else if (restart_) {
    Recover(opened->vfs());
  }
  restart_ = {.crashed = true, .live_root = opened->live_root(), .uuid = opened->uuid()};
  os::Trace("serves");
  for (opened_ = opened.release();;) {
    file_system_ = opened_;
    if (kernel_ != nullptr) kernel_->SetPaused(false);
    os::Notify(this);
    upgrading_ = false;
    do AwaitStopRequest();
    while (file_system_ == nullptr);
    upgrading_ = true;
    os::Trace(fmt::format("refuses the upgrade: {}", HandOver()));
  }
}

// Follows the function of this name in client/mount/mount.cc, and returns only after a failure.
Status Mount::HandOver() {
  fs::FileSystem& fs = *file_system_;
  RETURN_IF_ERROR(fs.CheckRestartable(""));
  const client::RequestContext context(0);
  const client::MetadataTimeLimit limit(30s);
  file_system_ = nullptr;
  for (const os::Time deadline = os::Now() + 500ms;
       !calls_.empty() || (kernel_ != nullptr && kernel_->has_running_jobs()); os::Sleep(5ms)) {
    if (os::Now() > deadline) return Code::kBusy;
  }
  if (kernel_ != nullptr) kernel_->SetPaused(true);
  RETURN_IF_ERROR(fs.vfs().SyncFs());
  std::vector<client::HeldLock> locks = fs.HeldLocks();
  std::erase_if(locks, [](const auto& held) { return held.lock.kind == meta::LockKind::kAppend; });
  fs.vfs().admin().PrepareHandover();
  restart_->crashed = false;
  restart_->predecessor.locks = locks;
  os::Trace("exits for an upgrade");
  os::Count("reached: upgrade");
  disturbed |= shared_mappings > 0;  // The next process cannot merge their pages.
  // If an outage delays the next process, the sessions can expire.
  os::After(5s, [this] { disturbed |= file_system_ == nullptr; });
  Kill(10ms);
  return {};
}

void Mount::OnExit() {
  file_system_ = nullptr;
  if (!machine.powered) restart_.reset();
}

Status Mount::Shutdown(fs::FileSystem& fs) {
  const os::Time begin = os::Now();
  file_system_ = nullptr;
  restart_.reset();
  if (kernel_ != nullptr) kernel_->Detach();
  RETURN_IF_ERROR(std::unique_ptr<fs::FileSystem>(&fs)->Shutdown());
  confirmations_.push_back({last_error_, begin, os::Now()});
  return {};
}

Status Mount::Remount() {
  for (int polls = 0; file_system_ == nullptr || upgrading_ || open_files_ > 0 || !calls_.empty(); ++polls) {
    if (polls == 100) return {};
    os::Sleep(50ms);
  }
  fs::FileSystem& fs = *std::exchange(file_system_, nullptr);
  restart_.reset();
  Status status(Code::kIo, kProcessDied);
  os::Trace(machine.name + " is being unmounted");
  process().Run([&] { status = Shutdown(fs); });
  os::Trace(fmt::format("{}: umount = {}", machine.name, status));
  remounts_after_faults_ += disturbed;
  Kill(10ms);
  AwaitProcess();
  return status;
}

Status Mount::Unmount() {
  while (upgrading_) os::Sleep(100ms);
  return Call("umount", [this](fs::FileSystem& fs) { return Shutdown(fs); });
}

Status Mount::SyncAll() {
  const os::Time begin = os::Now();
  const Status status = Call("fsync /", [](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const vfs::Opened root, fs.vfs().OpenDir(fs.root()));
    const Status synced = fs.vfs().FsyncDir(fs.root(), root.handle);
    fs.vfs().Release(fs.root(), root.handle);
    return synced;
  });
  if (!status.ok()) last_sync_error_ = os::Now();
  if (status.ok()) confirmations_.push_back({last_sync_error_, begin, os::Now()});
  return status;
}

bool Mount::Confirms(os::Time begun, os::Time closed, os::Time deadline) const {
  return std::ranges::any_of(confirmations_, [&](const Confirmation& c) {
    return c.from < begun && closed <= c.to && c.at <= deadline;
  });
}

// ---- The timing of faults

void Mount::InviteFault(bool after_release) {
  if (scenario().faults_await_release() && !after_release) return;
  if (waiting_faults_ == 0 || (scenario().faults_await_queue() && !HasQueuedOperations())) return;
  if (waiting_faults_ == 0) return;  // The fault may have stopped waiting during that call.
  os::Notify(&waiting_faults_);
  os::Wait(&paused_programs_, os::Now() + os::OneOf<Duration>({100ms, 1min, 1min, 1min}));
}

bool Mount::AwaitInvitation(Duration limit) {
  ++waiting_faults_;
  const bool invited = os::Wait(&waiting_faults_, os::Now() + limit);
  // Meanwhile other programs reach their pauses. A queued operation is sent after 30 ms.
  if (invited && !scenario().faults_await_release())
    os::Sleep(os::Between(1ms, scenario().faults_await_queue() ? 30ms : 100ms));
  --waiting_faults_;
  return invited;
}

bool Mount::HasQueuedOperations() {
  bool queued = false;
  (void)Call("read the statistics", [&](fs::FileSystem& fs) {
    queued = !fs.meta().StatsText().contains("delegation_queued_operations 0\n");
    return Status();
  });
  return queued;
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
  Status status(Code::kIo, kProcessDied);
  const bool finished = process().Run([&, &fs = *file_system_, user = os::CurrentProcess().pid] {
    calling_user = static_cast<uint32_t>(user);
    const client::RequestContext context(0);
    status = call(fs);
  });
  calls_.erase(pending);
  if (!status.ok() && finished && status != Code::kWouldBlock && status != Code::kNotFound)
    last_error_ = os::Now();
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
    ASSIGN_OR_RETURN(inode, Forget(fs.vfs(), fs.vfs().Lookup({}, inode, std::string(name))));
  }
  return inode;
}

Status Mount::Open(fs::FileSystem& fs, File* file) {
  vfs::Vfs& vfs = fs.vfs();
  const int flags = file->flags & ~O_CREAT;
  file->generation = generation();
  file->opened = os::Now();
  ASSIGN_OR_RETURN(const auto at, ResolveParent(fs, file->path));
  const bool cached = kernel_ != nullptr && fs.meta().shared() && flags == O_RDONLY;
  Result<vfs::Entry> entry =
      cached ? kernel_->Lookup(at.directory, at.name) : vfs.Lookup({}, at.directory, at.name);
  std::optional<vfs::Opened> created;
  const bool is_temporary = (flags & O_TMPFILE) == O_TMPFILE;
  if (entry ? is_temporary : entry.error() == Code::kNotFound && (file->flags & O_CREAT) != 0) {
    ASSIGN_OR_RETURN(const auto result,
                     is_temporary ? vfs.TmpFile(caller(), *Forget(vfs, entry), 0644, flags & ~O_TMPFILE)
                                  : vfs.Create(caller(), at.directory, at.name, 0644, flags));
    entry = result.entry;
    created = result.opened;
    file->handle = created->handle;
  }
  if (!entry) return entry.error();
  file->inode = entry->inode.id;
  Status status;
  if (kernel_ != nullptr && entry->inode.is_file()) {
    file->cached = kernel_->GetFile(file->inode);
    status = file->cached->Open(file, created ? &*created : nullptr);
  } else if (!created) {
    const auto opened = entry->inode.is_dir() ? vfs.OpenDir(file->inode) : vfs.Open({}, file->inode, flags);
    if (opened) file->handle = opened->handle;
    status = StatusOnly(opened);
  }
  if (!cached) vfs.Forget(file->inode, 1);
  // The file was deleted after the lookup. The FUSE layer makes the kernel resolve the path again.
  return status == Code::kNotFound ? Status(Code::kStale) : status;
}

Status Mount::WithFile(const std::string& path, int flags, const std::function<Status(const File&)>& use) {
  File file{path, flags};
  const std::string description =
      fmt::format("open {}{}{}", path, (flags & O_ACCMODE) == O_RDONLY ? "" : " for writing",
                  (flags & O_TRUNC) != 0 ? " O_TRUNC" : "");
  const Status opened = Call(description, [&](fs::FileSystem& fs) { return Open(fs, &file); });
  if (file.handle == 0) return opened;
  ++open_files_;
  const os::Time reported = os::Now() + 25ms;
  Status used = opened.ok() ? use(file) : opened;
  // A deleted file can be purged if the mount pauses before it has reported the open (docs/semantics.md).
  if (used == Code::kNotFound &&
      std::ranges::any_of(hiccups, [&](os::Time at) { return at >= file.opened && at <= reported; }))
    used = Code::kStale;
  bool released = false;
  const auto close = [&](vfs::Vfs& vfs) {
    Status flushed = FlushPages(file);
    if (flushed.ok() && flags != O_DIRECTORY && !deployment_.servers.empty())
      flushed = vfs.Flush(file.inode, file.handle);
    vfs.Release(file.inode, file.handle);
    released = true;
    if (kernel_ != nullptr && os::Chance(0.03)) kernel_->Evict();
    return flushed;
  };
  const Status closed = RejectQuotaError(Call("close", file, close), file);
  // After a crash, the kernel resends the writeback of a standalone mount before it releases the handle.
  const auto resend = [&](vfs::Vfs& vfs) {
    if (deployment_.servers.empty()) (void)FlushPages(file);
    vfs.Release(file.inode, file.handle);
    return Status();
  };
  if (file.cached && !deployment_.servers.empty()) file.cached->NoteRelease(file);
  while (!released) released = Call("release", file, resend).message() != kProcessDied;
  if (file.cached && deployment_.servers.empty()) file.cached->NoteRelease(file);
  --open_files_;
  return used.ok() ? closed : used;
}

Result<std::string> Mount::Read(const File& file, bool revalidates) {
  Result<std::string> result;
  RETURN_IF_ERROR(Call(revalidates ? "read" : "sendfile", file, [&](vfs::Vfs& vfs) {
    if (replaced_.contains(file.inode) && file.opened < replaced_.at(file.inode))
      return Status(Code::kIo, "a crash has made the file shorter");
    if (file.cached && file.direct && revalidates) file.cached->BeginDirectRead();
    return StatusOnly(result = file.cached && !(file.direct && revalidates)
                                   ? file.cached->Read(file, revalidates)
                                   : ReadToEnd(vfs, file));
  }));
  return result;
}

Result<std::string> Mount::ReadFile(const std::string& path) {
  Result<std::string> bytes;
  RETURN_IF_ERROR(WithFile(path, O_RDONLY, [&](const File& file) -> Status {
    // Meanwhile the file may be modified, compacted or deleted.
    if (os::Chance(0.02) && Read(file)) {
      os::Sleep(os::Between(100ms, 15s));
      bytes = Read(file);
      // Neither a new leader nor a new session can attribute an orphan to the tenant if its directory is gone
      // too. See docs/design/cluster.md.
      if (!bytes && bytes.error() == Code::kNotFound && is_tenant && !scenario().is_calm())
        return bytes.error();
      if (!bytes && bytes.error().message().contains("lost in a restart") && is_tenant) {
        const auto current = Stat(path);
        if (!current) return current.error();
        if (current->id != file.inode) return Code::kNotFound;
      }
      return bytes ? Status()
                   : Status(Code::kIo, fmt::format("cannot read an open file again: {}", bytes.error()));
    }
    return StatusOnly(bytes = Read(file));
  }));
  return bytes;
}

Status Mount::Write(const File& file, uint64_t offset, std::string_view data) {
  os::Notify(&activity);
  const bool append = (file.flags & O_APPEND) != 0;
  return Call(fmt::format("write {}+{}", append ? "end" : std::to_string(offset), data.size()), file,
              [&](vfs::Vfs& vfs) {
                if (file.cached) return file.cached->Write(file, offset, data);
                return StatusOnly(vfs.Write(file.inode, file.handle, offset, BufferSlice::CopyOf(data),
                                            {.append = append, .at_end = append}));
              });
}

Status Mount::Store(const File& file, uint64_t offset, std::string_view data) {
  if (!file.cached) return Write(file, offset, data);
  return Call(fmt::format("store {}+{} in a mapping of", offset, data.size()), file,
              [&](vfs::Vfs&) { return file.cached->Store(file, offset, data); });
}

Status Mount::Truncate(const File& file, uint64_t size) {
  const vfs::SetAttr change{
      .what = vfs::SetAttr::kSize, .size = size, .by_handle = true, .handle = file.handle};
  return Call(fmt::format("ftruncate {}", size), file, [&](vfs::Vfs& vfs) {
    return file.cached ? file.cached->Truncate(change)
                       : StatusOnly(vfs.SetAttributes({}, file.inode, change));
  });
}

Status Mount::Fallocate(const File& file, uint32_t mode, uint64_t offset, uint64_t bytes) {
  return Call(fmt::format("fallocate {:#x} {}+{}", mode, offset, bytes), file, [&](vfs::Vfs& vfs) {
    return ChangeRange(file, mode == 0 ? UINT64_MAX : offset, [&]() -> Result<uint64_t> {
      RETURN_IF_ERROR(vfs.Fallocate({}, file.inode, file.handle, mode, offset, bytes));
      return offset + bytes;
    });
  });
}

Status Mount::SetAttributes(const File& file, const vfs::SetAttr& change) {
  return Call("setattr", file, [&](vfs::Vfs& vfs) -> Status {
    if (has_writeback_cache()) RETURN_IF_ERROR(FlushPages(file));
    return StatusOnly(vfs.SetAttributes({}, file.inode, change));
  });
}

Status Mount::Copy(const File& from, uint64_t from_offset, const File& to, uint64_t to_offset,
                   uint64_t bytes) {
  return Call(fmt::format("copy_file_range {} {}+{} to {}", from.path, from_offset, bytes, to_offset), to,
              [&](vfs::Vfs& vfs) -> Status {
                RETURN_IF_ERROR(FlushPages(from));
                for (uint64_t done = 0; done < bytes;) {
                  RETURN_IF_ERROR(ChangeRange(to, to_offset + done, [&]() -> Result<uint64_t> {
                    ASSIGN_OR_RETURN(const size_t copied, CopySome(vfs, from, from_offset + done, to,
                                                                   to_offset + done, bytes - done));
                    if (copied == 0) return Fail(Code::kIo, "the source is too short");
                    return to_offset + (done += copied);
                  }));
                }
                return {};
              });
}

Status Mount::Sync(const File& file) {
  return Call("fsync", file, [&](vfs::Vfs& vfs) -> Status {
    RETURN_IF_ERROR(RejectQuotaError(FlushPages(file), file));
    return (file.flags & O_DIRECTORY) != 0
               ? vfs.FsyncDir(file.inode, file.handle)
               : RejectQuotaError(vfs.Fsync(file.inode, file.handle, /*data_only=*/os::Chance(0.3)), file);
  });
}

Status Mount::SyncDirectory(const std::string& path) {
  return WithFile(path, O_RDONLY | O_DIRECTORY, [this](const File& directory) { return Sync(directory); });
}

Status Mount::MakeDirectory(const std::string& path) {
  return Call("mkdir " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const auto at, ResolveParent(fs, path));
    return StatusOnly(Forget(fs.vfs(), fs.vfs().MkDir(caller(), at.directory, at.name, 0755)));
  });
}

Status Mount::ChangeNames(const std::string& description,
                          const std::function<Status(fs::FileSystem&)>& call) {
  return Call(description, [&](fs::FileSystem& fs) {
    return kernel_ != nullptr ? kernel_->ChangeNames([&] { return call(fs); }) : call(fs);
  });
}

Status Mount::Remove(const std::string& path, bool directory) {
  return ChangeNames("remove " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const auto at, ResolveParent(fs, path));
    return directory ? fs.vfs().RmDir(caller(), at.directory, at.name)
                     : fs.vfs().Unlink(caller(), at.directory, at.name);
  });
}

Status Mount::Rename(const std::string& from, const std::string& to, meta::RenameKind kind) {
  os::Notify(&activity);
  return ChangeNames((kind == meta::RenameKind::kExchange ? "exchange " : "rename ") + from + " " + to,
                     [&](fs::FileSystem& fs) -> Status {
                       ASSIGN_OR_RETURN(const auto source, ResolveParent(fs, from));
                       ASSIGN_OR_RETURN(const auto target, ResolveParent(fs, to));
                       return fs.vfs().Rename(caller(), source.directory, source.name, target.directory,
                                              target.name, kind);
                     });
}

Status Mount::Link(const std::string& from, const std::string& to) {
  return Call("link " + from + " " + to, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId inode, Resolve(fs, from));
    ASSIGN_OR_RETURN(const auto target, ResolveParent(fs, to));
    return StatusOnly(Forget(fs.vfs(), fs.vfs().Link(caller(), inode, target.directory, target.name)));
  });
}

Status Mount::Link(const File& file, const std::string& to) {
  return Call("linkat " + to + " from", file, [&](vfs::Vfs& vfs) -> Status {
    ASSIGN_OR_RETURN(const auto target, ResolveParent(*opened_, to));
    return StatusOnly(Forget(vfs, vfs.Link(caller(), file.inode, target.directory, target.name)));
  });
}

Result<Mount::Entries> Mount::List(const std::string& path) {
  Entries entries;
  RETURN_IF_ERROR(Call("list " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId directory, Resolve(fs, path));
    fs.vfs().NoteListing(caller(), directory);
    return fs.vfs().ReadDir(directory, 0, /*attributes=*/os::Chance(0.5), [&](const vfs::DirEntry& entry) {
      if (entry.entry != nullptr) fs.vfs().Forget(entry.inode, 1);
      if (!entry.name.starts_with('.')) entries.emplace(entry.name, entry.type);
      return true;
    });
  }));
  return entries;
}

Result<meta::Inode> Mount::Stat(const std::string& path) {
  Result<meta::Inode> inode;
  RETURN_IF_ERROR(Call("stat " + path, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId id, Resolve(fs, path));
    return StatusOnly(inode = fs.vfs().GetAttr(id));
  }));
  return inode;
}

Result<uint64_t> Mount::InodeNumber(const std::string& path) {
  Result<InodeId> inode;
  RETURN_IF_ERROR(
      Call("stat " + path, [&](fs::FileSystem& fs) { return StatusOnly(inode = Resolve(fs, path)); }));
  return InodeNumberOf(*inode);
}

Result<fs::ControlFields> Mount::Command(const std::string& name, const fs::ControlFields& arguments) {
  const std::string request = fs::EncodeControlRequest({name, arguments});
  Result<fs::ControlFields> result;
  RETURN_IF_ERROR(Call(request, [&](fs::FileSystem& fs) -> Status {
    ASSIGN_OR_RETURN(const InodeId inode,
                     Forget(fs.vfs(), fs.vfs().Lookup({}, fs.root(), vfs::kControlName)));
    ASSIGN_OR_RETURN(const vfs::Opened opened, fs.vfs().Open({}, inode, O_RDWR));
    result = Exchange(fs.vfs(), {.inode = inode, .handle = opened.handle}, request);
    fs.vfs().Release(inode, opened.handle);
    return StatusOnly(result);
  }));
  return result;
}

}  // namespace curvefs::sim
