// The functions of curvefs/curvefs.h. They check pointers, find the client, and convert results to errno
// values.
#include <string.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <variant>

#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/forks.h"
#include "client/library/attributes.h"
#include "client/library/bulk_reads.h"
#include "client/library/client_registry.h"
#include "client/library/names.h"
#include "client/library/path_resolver.h"
#include "common/base/error_numbers.h"
#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/config/log.h"
#include "curvefs/curvefs.h"

static_assert(sizeof(long) == 8, "the API passes off_t and struct stat, whose sizes vary on 32-bit systems");

namespace curvefs::library {
namespace {

// It has no destructor, so exit handlers can still call the library.
constinit thread_local char last_error[2048] = {};

struct Path {
  const char* text;
  Follow follow = Follow::kAlways;
};
Path LinkItself(const char* text) {
  return {text, Follow::kBeforeSlash};
}
// What a call operates on: the whole client, a path or a descriptor.
using Target = std::variant<std::monostate, Path, int>;

int ErrorNumberOf(const Status& status) {
  return status.code() == Code::kLoop ? ELOOP : ToErrno(status.code());
}

template <typename T>
Code CodeOf(const Result<T>& result) {
  return result ? Code::kOk : result.error().code();
}
Code CodeOf(const Status& status) {
  return status.code();
}

// One call of the API. Its Run methods return a non-negative result or a negative errno value.
class Call {
 public:
  Call(curvefs_t* handle, const char* operation, Target target = {})
      : handle_(handle), operation_(operation), target_(target) {
    if (const auto* path = std::get_if<Path>(&target_)) Needs(path->text);
  }

  // Makes the call fail with EFAULT if `pointer` is null, unless `size` is 0.
  Call& Needs(const void* pointer, size_t size = 1) {
    has_null_pointer_ |= pointer == nullptr && size > 0;
    return *this;
  }

  // Records the message "OPERATION TARGET: REASON", and returns -error.
  int Report(int error, std::string_view reason) const {
    const auto* path = std::get_if<Path>(&target_);
    char* end = fmt::format_to(last_error, "{}", operation_);
    if (path != nullptr && path->text != nullptr)
      end = fmt::format_to(end, " {}", std::string_view(path->text).substr(0, sizeof last_error / 4));
    if (const int* fd = std::get_if<int>(&target_)) end = fmt::format_to(end, " descriptor {}", *fd);
    if (reason.empty()) reason = std::strerror(error);
    *fmt::format_to_n(end, static_cast<size_t>(std::end(last_error) - end - 1), ": {}", reason).out = '\0';
    return -error;
  }
  int ReportNoClient() const { return Report(ENOTCONN, "the client is invalid or has been disconnected"); }
  int Finish(const Status& status) const {
    return status.ok() ? 0 : Report(ErrorNumberOf(status), status.message());
  }
  template <typename T>
  ssize_t Finish(const Result<T>& result) const {
    return result ? static_cast<ssize_t>(*result) : Finish(result.error());
  }

  // Returns `body()`.
  ssize_t Run(const auto& body) const try {
    if (has_null_pointer_) return Report(EFAULT, "a required pointer is null");
    const CallScope scope;
    return body();
  } catch (const std::bad_alloc&) {
    return Report(ENOMEM, "");
  } catch (const std::exception& error) {
    return Report(EIO, error.what());
  }

  // In the following methods, `body` returns a Status or the Result of a number.

  // Calls `body(Session&)`.
  ssize_t RunOnSession(const auto& body) const {
    return Run([&]() -> ssize_t {
      const std::shared_ptr<Client> client = FindClient(handle_);
      if (client == nullptr) return ReportNoClient();
      const auto result = client->WithSession(body);
      return CodeOf(result) == Code::kBadHandle && client->disconnected() ? ReportNoClient() : Finish(result);
    });
  }

  // Calls `body(OpenFile&)` with the file of the target descriptor.
  template <typename Body>
  ssize_t RunOnFile(const Body& body) const {
    return RunOnSession([&](Session& session) -> std::invoke_result_t<Body, OpenFile&> {
      ASSIGN_OR_RETURN(const auto file, session.descriptors().Find(std::get<int>(target_)));
      return body(*file);
    });
  }

  // Calls `body(Context&, const meta::Inode&)` with the inode of the target path or descriptor.
  template <typename Body>
  ssize_t RunOnInode(const Body& body) const {
    return RunOnSession([&](Session& session) -> std::invoke_result_t<Body, Context&, const meta::Inode&> {
      const auto* path = std::get_if<Path>(&target_);
      if (path == nullptr) {
        ASSIGN_OR_RETURN(const auto file, session.descriptors().Find(std::get<int>(target_)));
        ASSIGN_OR_RETURN(const meta::Inode inode, file->GetAttributes());
        return body(session.context(), inode);
      }
      ASSIGN_OR_RETURN(meta::Inode inode, Resolve(session.context(), path->text, path->follow));
      for (int attempt = 1;; ++attempt) {
        auto result = body(session.context(), inode);
        if (!IsInodeGone(CodeOf(result)) || attempt == kMaxResolveAttempts) return result;
        const InodeId previous = inode.id;
        ASSIGN_OR_RETURN(inode, Resolve(session.context(), path->text, path->follow));
        if (inode.id == previous) return result;
      }
    });
  }

 private:
  curvefs_t* const handle_;
  const char* const operation_;
  const Target target_;
  bool has_null_pointer_ = false;
};

using meta::Inode;

Status Connect(const char* source, const char* const* options, const curvefs_identity* identity,
               curvefs_t** out) {
  PrepareProcess();
  std::vector<std::string> list;
  for (; options != nullptr && *options != nullptr; ++options) list.emplace_back(*options);
  std::shared_ptr<const ClientSettings> settings;
  {
    const ForkGuard guard;  // This initializes the option table and the log.
    ASSIGN_OR_RETURN(ClientSettings made, MakeClientSettings(source, list, identity));
    const config::MountConfig& config = made.request.config;
    if (config.is_given("log-file") || config.is_given("log-level"))
      RETURN_IF_ERROR(config::StartLog(config.log_file.empty() ? "-" : config.log_file, config.log_level));
    settings = std::make_shared<const ClientSettings>(std::move(made));
  }
  ASSIGN_OR_RETURN(auto session, Session::Open(*settings, /*parent=*/nullptr));
  *out = RegisterClient(std::make_shared<Client>(std::move(settings), std::move(session)));
  return {};
}

Result<size_t> CopyXattrResult(const Result<std::string>& value, void* out, size_t size) {
  if (!value) return Fail(value.error());
  if (size == 0) return value->size();
  if (size < value->size()) return Fail(Code::kBufferTooSmall, "the buffer is too small");
  return value->copy(static_cast<char*>(out), size);
}

int CallStat(curvefs_t* client, Target target, struct stat* out) {
  return Call(client, "stat", target).Needs(out).RunOnInode([&](Context&, const Inode& inode) {
    *out = ToStat(inode);
    return Status();
  });
}

int CallChmod(curvefs_t* client, Target target, mode_t mode) {
  return Call(client, "chmod", target).RunOnInode([&](Context& context, const Inode& inode) {
    return ChangeMode(context, inode, mode);
  });
}

int CallChown(curvefs_t* client, Target target, uid_t uid, gid_t gid) {
  return Call(client, "chown", target).RunOnInode([&](Context& context, const Inode& inode) {
    return ChangeOwner(context, inode, uid, gid);
  });
}

int CallUtimens(curvefs_t* client, Target target, const timespec* times) {
  return Call(client, "utimens", target).RunOnInode([&](Context& context, const Inode& inode) {
    return ChangeTimes(context, inode, times);
  });
}

ssize_t CallGetXattr(curvefs_t* client, Target target, const char* name, void* value, size_t size) {
  return Call(client, "getxattr", target)
      .Needs(name)
      .Needs(value, size)
      .RunOnInode([&](Context& context, const Inode& inode) {
        return CopyXattrResult(GetXattr(context, inode, name), value, size);
      });
}

int CallSetXattr(curvefs_t* client, Target target, const char* name, const void* value, size_t size,
                 int flags) {
  return Call(client, "setxattr", target)
      .Needs(name)
      .Needs(value, size)
      .RunOnInode([&](Context& context, const Inode& inode) {
        return SetXattr(context, inode, name, {static_cast<const char*>(value), size}, flags);
      });
}

ssize_t CallListXattr(curvefs_t* client, Target target, char* names, size_t size) {
  return Call(client, "listxattr", target)
      .Needs(names, size)
      .RunOnInode([&](Context& context, const Inode& inode) {
        return CopyXattrResult(context.vfs.ListXattr(context.caller, inode.id), names, size);
      });
}

int CallRemoveXattr(curvefs_t* client, Target target, const char* name) {
  return Call(client, "removexattr", target)
      .Needs(name)
      .RunOnInode([&](Context& context, const Inode& inode) { return RemoveXattr(context, inode, name); });
}

Result<client::ForkClient*> ForksOf(fs::FileSystem& file_system) {
  if (file_system.forks() == nullptr) return Fail(Code::kNotSupported, "forks need a cluster");
  return file_system.forks();
}

Status CreateFork(Context& context, const Inode& dir, const client::ForkOptions& options, char** source,
                  char** token) {
  fs::FileSystem& fs = context.file_system;
  ASSIGN_OR_RETURN(client::ForkClient* const forks, ForksOf(fs));
  if (!dir.is_dir()) return Code::kNotDirectory;
  if (dir.id == kSnapshotsDirectory || fs.meta().IsView(dir.id) || client::IsTrashInode(dir.id))
    return {Code::kInvalid, "give a directory of the live file system or of one snapshot"};
  RETURN_IF_ERROR(context.CheckAccess(dir, vfs::kMayRead | vfs::kMayExecute));
  if (!IsSnapshotInode(dir.id)) RETURN_IF_ERROR(context.vfs.SyncFs());
  ASSIGN_OR_RETURN(const client::NewFork fork,
                   forks->Create(fs.snapshot_meta(), fs.maintainer().snapshots().client(), dir.id, options));
  const bool needs_token = fork.invitation.empty() && !fork.token.empty();
  *source = ::strdup((fork.invitation.empty() ? fork.source : fork.invitation).c_str());
  if (*source != nullptr && (!needs_token || (*token = ::strdup(fork.token.c_str())) != nullptr)) return {};
  std::free(std::exchange(*source, nullptr));
  (void)forks->Delete(options.name);
  throw std::bad_alloc();
}

// The system calls report an exhausted lock table as ENOLCK.
int LockResult(ssize_t result) {
  return result == -ENOMEM ? -ENOLCK : static_cast<int>(result);
}

}  // namespace

extern "C" {

const char* curvefs_version() {
  return CURVEFS_VERSION;
}

const char* curvefs_last_error() {
  return last_error;
}

int curvefs_connect(const char* source, const char* const* options, const curvefs_identity* identity,
                    curvefs_t** client) {
  Call call(nullptr, "connect", Path{source});
  if (identity != nullptr) call.Needs(identity->groups, identity->group_count);
  if (client != nullptr) *client = nullptr;
  return call.Needs(client).Run([&] { return call.Finish(Connect(source, options, identity, client)); });
}

int curvefs_disconnect(curvefs_t* client) {
  const Call call(client, "disconnect");
  return call.Run([&] {
    const std::shared_ptr<Client> removed = UnregisterClient(client);
    return removed != nullptr ? call.Finish(removed->Disconnect()) : call.ReportNoClient();
  });
}

int curvefs_syncfs(curvefs_t* client) {
  return Call(client, "syncfs").RunOnSession([](Session& session) {
    Context& context = session.context();
    return context.vfs.FsyncDir(context.file_system.root(), /*handle=*/0);
  });
}

int curvefs_statvfs(curvefs_t* client, const char* path, struct statvfs* out) {
  return Call(client, "statvfs", Path{path})
      .Needs(out)
      .RunOnInode([&](Context& context, const Inode& inode) -> Status {
        ASSIGN_OR_RETURN(*out, GetStatVfs(context, inode));
        return {};
      });
}

int curvefs_open(curvefs_t* client, const char* path, int flags, mode_t mode) {
  return Call(client, "open", Path{path}).RunOnSession([&](Session& session) -> Result<int> {
    ASSIGN_OR_RETURN(const auto file, OpenFile::Open(session.context(), path, flags, mode));
    return session.descriptors().Add(file);
  });
}

int curvefs_close(curvefs_t* client, int fd) {
  return Call(client, "close", fd).RunOnSession([&](Session& session) {
    return session.descriptors().Close(fd);
  });
}

ssize_t curvefs_read(curvefs_t* client, int fd, void* buffer, size_t size) {
  return Call(client, "read", fd).Needs(buffer, size).RunOnFile([&](OpenFile& file) {
    return file.Read({static_cast<char*>(buffer), size});
  });
}

ssize_t curvefs_pread(curvefs_t* client, int fd, void* buffer, size_t size, off_t offset) {
  return Call(client, "read", fd).Needs(buffer, size).RunOnFile([&](OpenFile& file) {
    return file.ReadAt(offset, {static_cast<char*>(buffer), size});
  });
}

ssize_t curvefs_write(curvefs_t* client, int fd, const void* buffer, size_t size) {
  return Call(client, "write", fd).Needs(buffer, size).RunOnFile([&](OpenFile& file) {
    return file.Write({static_cast<const char*>(buffer), size});
  });
}

ssize_t curvefs_pwrite(curvefs_t* client, int fd, const void* buffer, size_t size, off_t offset) {
  return Call(client, "write", fd).Needs(buffer, size).RunOnFile([&](OpenFile& file) {
    return file.WriteAt(offset, {static_cast<const char*>(buffer), size});
  });
}

off_t curvefs_lseek(curvefs_t* client, int fd, off_t offset, int whence) {
  return Call(client, "lseek", fd).RunOnFile([&](OpenFile& file) { return file.Seek(offset, whence); });
}

int curvefs_fsync(curvefs_t* client, int fd) {
  return Call(client, "fsync", fd).RunOnFile([](OpenFile& file) { return file.Sync(); });
}

int curvefs_fallocate(curvefs_t* client, int fd, int mode, off_t offset, off_t length) {
  return Call(client, "fallocate", fd).RunOnFile([&](OpenFile& file) {
    return file.Fallocate(mode, offset, length);
  });
}

ssize_t curvefs_copy_file_range(curvefs_t* client, int from_fd, off_t from_offset, int to_fd, off_t to_offset,
                                size_t size) {
  return Call(client, "copy_file_range", from_fd).RunOnSession([&](Session& session) -> Result<size_t> {
    ASSIGN_OR_RETURN(const auto from, session.descriptors().Find(from_fd));
    ASSIGN_OR_RETURN(const auto to, session.descriptors().Find(to_fd));
    return to->CopyFrom(*from, from_offset, to_offset, size);
  });
}

int curvefs_read_files(curvefs_t* client, curvefs_read_request* requests, size_t count) {
  Call call(client, "read_files");
  if (count > PTRDIFF_MAX / sizeof *requests) return call.Report(EINVAL, "the count is out of range");
  const std::span all(requests, requests != nullptr ? count : 0);
  for (const curvefs_read_request& request : all) call.Needs(request.path);
  std::vector<Result<size_t>> results;
  int error = call.Needs(requests, count).RunOnSession([&](Session& session) {
    results = ReadFiles(session.context(), all);
    return Status();
  });
  for (curvefs_read_request& request : all) request.result = error;
  // In reverse order, so that the message of the first failure remains.
  for (size_t i = results.size(); i-- > 0;) {
    all[i].result = Call(client, "read", Path{all[i].path}).Finish(results[i]);
    if (all[i].result < 0) error = static_cast<int>(all[i].result);
  }
  return error;
}

int curvefs_warmup(curvefs_t* client, const char* path) {
  return Call(client, "warmup", Path{path}).RunOnInode(&WarmCache);
}

ssize_t curvefs_readdir(curvefs_t* client, int fd, curvefs_dirent* entries, size_t count, int flags) {
  return Call(client, "readdir", fd).Needs(entries, count).RunOnFile([&](OpenFile& file) -> Result<size_t> {
    if (count == 0 || (flags & ~CURVEFS_READDIR_STAT) != 0)
      return Fail(Code::kInvalid, "the count is 0, or a flag is unknown");
    return file.ReadEntries({entries, count}, flags == CURVEFS_READDIR_STAT);
  });
}

int curvefs_mkdir(curvefs_t* client, const char* path, mode_t mode) {
  return Call(client, "mkdir", Path{path}).RunOnSession([&](Session& session) {
    return MkDir(session.context(), path, mode);
  });
}

int curvefs_mknod(curvefs_t* client, const char* path, mode_t mode, dev_t device) {
  return Call(client, "mknod", Path{path}).RunOnSession([&](Session& session) {
    return MkNod(session.context(), path, mode, device);
  });
}

int curvefs_rmdir(curvefs_t* client, const char* path) {
  return Call(client, "rmdir", Path{path}).RunOnSession([&](Session& session) {
    return RmDir(session.context(), path);
  });
}

int curvefs_unlink(curvefs_t* client, const char* path) {
  return Call(client, "unlink", Path{path}).RunOnSession([&](Session& session) {
    return Unlink(session.context(), path);
  });
}

int curvefs_rename(curvefs_t* client, const char* path, const char* new_path, unsigned flags) {
  return Call(client, "rename", Path{path}).Needs(new_path).RunOnSession([&](Session& session) {
    return Rename(session.context(), path, new_path, flags);
  });
}

int curvefs_link(curvefs_t* client, const char* path, const char* new_path) {
  return Call(client, "link", LinkItself(path))
      .Needs(new_path)
      .RunOnInode([&](Context& context, const Inode& inode) { return Link(context, inode, new_path); });
}

int curvefs_flink(curvefs_t* client, int fd, const char* new_path) {
  return Call(client, "link", fd).Needs(new_path).RunOnFile([&](OpenFile& file) {
    return file.AddName(new_path);
  });
}

int curvefs_symlink(curvefs_t* client, const char* target, const char* path) {
  return Call(client, "symlink", Path{path}).Needs(target).RunOnSession([&](Session& session) {
    return Symlink(session.context(), target, path);
  });
}

ssize_t curvefs_readlink(curvefs_t* client, const char* path, char* buffer, size_t size) {
  return Call(client, "readlink", LinkItself(path))
      .Needs(buffer, size)
      .RunOnInode([&](Context& context, const Inode& inode) -> Result<size_t> {
        if (size == 0) return Fail(Code::kInvalid, "the size of the buffer is 0");
        ASSIGN_OR_RETURN(const std::string target, context.vfs.ReadLink(inode.id));
        return target.copy(buffer, size);
      });
}

int curvefs_access(curvefs_t* client, const char* path, int mode) {
  return Call(client, "access", Path{path}).RunOnInode([&](Context& context, const Inode& inode) -> Status {
    if ((mode & ~(R_OK | W_OK | X_OK)) != 0) return {Code::kInvalid, "the mode has an unknown bit"};
    return context.CheckAccess(inode, static_cast<uint32_t>(mode));
  });
}

int curvefs_truncate(curvefs_t* client, const char* path, off_t length) {
  return Call(client, "truncate", Path{path}).RunOnInode([&](Context& context, const Inode& inode) {
    return Truncate(context, inode, length, /*handle=*/0);
  });
}

int curvefs_ftruncate(curvefs_t* client, int fd, off_t length) {
  return Call(client, "truncate", fd).RunOnSession([&](Session& session) -> Status {
    ASSIGN_OR_RETURN(const auto file, session.descriptors().Find(fd));
    if (!file->writable()) return {Code::kInvalid, "the descriptor is not open for writing"};
    ASSIGN_OR_RETURN(const meta::Inode inode, file->GetAttributes());
    return Truncate(session.context(), inode, length, file->handle());
  });
}

int curvefs_flock(curvefs_t* client, int fd, int operation) {
  return LockResult(
      Call(client, "flock", fd).RunOnFile([&](OpenFile& file) { return file.LockWholeFile(operation); }));
}

int curvefs_lock_range(curvefs_t* client, int fd, int command, struct flock* lock) {
  return LockResult(Call(client, "lock_range", fd).Needs(lock).RunOnFile([&](OpenFile& file) {
    return file.LockRange(command, lock);
  }));
}

int curvefs_stat(curvefs_t* client, const char* path, struct stat* out) {
  return CallStat(client, Path{path}, out);
}
int curvefs_lstat(curvefs_t* client, const char* path, struct stat* out) {
  return CallStat(client, LinkItself(path), out);
}
int curvefs_fstat(curvefs_t* client, int fd, struct stat* out) {
  return CallStat(client, fd, out);
}

int curvefs_chmod(curvefs_t* client, const char* path, mode_t mode) {
  return CallChmod(client, Path{path}, mode);
}
int curvefs_fchmod(curvefs_t* client, int fd, mode_t mode) {
  return CallChmod(client, fd, mode);
}

int curvefs_chown(curvefs_t* client, const char* path, uid_t uid, gid_t gid) {
  return CallChown(client, Path{path}, uid, gid);
}
int curvefs_lchown(curvefs_t* client, const char* path, uid_t uid, gid_t gid) {
  return CallChown(client, LinkItself(path), uid, gid);
}
int curvefs_fchown(curvefs_t* client, int fd, uid_t uid, gid_t gid) {
  return CallChown(client, fd, uid, gid);
}

int curvefs_utimens(curvefs_t* client, const char* path, const timespec* times) {
  return CallUtimens(client, Path{path}, times);
}
int curvefs_lutimens(curvefs_t* client, const char* path, const timespec* times) {
  return CallUtimens(client, LinkItself(path), times);
}
int curvefs_futimens(curvefs_t* client, int fd, const timespec* times) {
  return CallUtimens(client, fd, times);
}

ssize_t curvefs_getxattr(curvefs_t* client, const char* path, const char* name, void* value, size_t size) {
  return CallGetXattr(client, Path{path}, name, value, size);
}
ssize_t curvefs_lgetxattr(curvefs_t* client, const char* path, const char* name, void* value, size_t size) {
  return CallGetXattr(client, LinkItself(path), name, value, size);
}
ssize_t curvefs_fgetxattr(curvefs_t* client, int fd, const char* name, void* value, size_t size) {
  return CallGetXattr(client, fd, name, value, size);
}

int curvefs_setxattr(curvefs_t* client, const char* path, const char* name, const void* value, size_t size,
                     int flags) {
  return CallSetXattr(client, Path{path}, name, value, size, flags);
}
int curvefs_lsetxattr(curvefs_t* client, const char* path, const char* name, const void* value, size_t size,
                      int flags) {
  return CallSetXattr(client, LinkItself(path), name, value, size, flags);
}
int curvefs_fsetxattr(curvefs_t* client, int fd, const char* name, const void* value, size_t size,
                      int flags) {
  return CallSetXattr(client, fd, name, value, size, flags);
}

ssize_t curvefs_listxattr(curvefs_t* client, const char* path, char* names, size_t size) {
  return CallListXattr(client, Path{path}, names, size);
}
ssize_t curvefs_llistxattr(curvefs_t* client, const char* path, char* names, size_t size) {
  return CallListXattr(client, LinkItself(path), names, size);
}
ssize_t curvefs_flistxattr(curvefs_t* client, int fd, char* names, size_t size) {
  return CallListXattr(client, fd, names, size);
}

int curvefs_removexattr(curvefs_t* client, const char* path, const char* name) {
  return CallRemoveXattr(client, Path{path}, name);
}
int curvefs_lremovexattr(curvefs_t* client, const char* path, const char* name) {
  return CallRemoveXattr(client, LinkItself(path), name);
}
int curvefs_fremovexattr(curvefs_t* client, int fd, const char* name) {
  return CallRemoveXattr(client, fd, name);
}

int curvefs_create_fork(curvefs_t* client, const char* path, const char* name, uint64_t ttl_s, char** source,
                        char** token) {
  for (char** out : {source, token}) {
    if (out != nullptr) *out = nullptr;
  }
  Call call(client, "create_fork", Path{path});
  return call.Needs(name).Needs(source).Needs(token).RunOnInode([&](Context& context, const Inode& dir) {
    return CreateFork(context, dir, {.name = name, .ttl_s = ttl_s}, source, token);
  });
}

int curvefs_delete_fork(curvefs_t* client, const char* name) {
  return Call(client, "delete_fork", Path{name}).RunOnSession([&](Session& session) -> Status {
    ASSIGN_OR_RETURN(auto* const forks, ForksOf(session.context().file_system));
    return forks->Delete(name);
  });
}

}  // extern "C"

}  // namespace curvefs::library
