// FakeVfs is a Vfs for the tests of this directory. It records each call as a line of text, and returns the
// values that the test has stored in its public fields.
#pragma once

#include <atomic>
#include <cstdlib>
#include <optional>
#include <sstream>
#include <string>
#include <utility>
#include <vector>

#include "client/vfs/vfs.h"
#include "common/base/format.h"
#include "common/base/mutex.h"

namespace curvefs::fuse {

class CallRecorder {
 public:
  std::atomic<Code> fail = Code::kOk;  // Unless it is kOk, every call that can fail returns it.

  // Returns and clears the recorded calls, each as "name argument argument ...".
  std::vector<std::string> TakeCalls() {
    MutexLock guard(mu_);
    return std::exchange(calls_, {});
  }
  // Like TakeCalls(), joined with "; ".
  std::string TakeCall() {
    std::string all;
    for (const std::string& call : TakeCalls()) all += (all.empty() ? "" : "; ") + call;
    return all;
  }

 protected:
  template <typename T>
  static const T& Printable(const T& value) {
    return value;
  }
  static uint64_t Printable(InodeId inode) { return inode.value; }
  static std::string Printable(const vfs::Caller& c) {
    return fmt::format("{}/{}/{}/{:o}", c.uid, c.gid, c.pid, c.umask);
  }
  static std::string Octal(uint32_t mode) { return fmt::format("0{:o}", mode); }

  template <typename... T>
  void Note(std::string_view name, const T&... arguments) {
    std::ostringstream line;
    line << name;
    ((line << ' ' << Printable(arguments)), ...);
    MutexLock guard(mu_);
    calls_.push_back(line.str());
  }

  // Returns `value`, or the error that the test has requested.
  template <typename T>
  Result<T> Outcome(T value) {
    if (const Code code = fail; code != Code::kOk) return Fail(code);
    return value;
  }

 private:
  Mutex mu_;
  std::vector<std::string> calls_ CURVEFS_GUARDED_BY(mu_);
};

class FakeKernelCache : public vfs::KernelCache, public CallRecorder {
 public:
  bool has_writers = false;
  std::atomic<bool> needs_admission = false;
  Duration attr_ttl{};
  client::AttributeWatcher watcher;  // The argument of the last WatchAttributes().

  void Attach(Kernel) override {}
  bool MayAppearExternally(InodeId, std::string_view name) override { return name == ".trash"; }
  bool WritersMustWait() override { return false; }
  bool NeedsAdmission(InodeId) override { return needs_admission; }
  Result<bool> AdmitWrite(InodeId inode, vfs::HandleId handle) override {
    if (!needs_admission) return false;
    Note("admit_write", inode, handle);
    return Outcome(false);
  }
  bool HasWriters(InodeId) override { return has_writers; }
  bool AclChangedWhileWritten(InodeId) override { return false; }
  std::optional<vfs::StalePages> FindStalePages(const meta::Inode&) override { return std::nullopt; }
  std::optional<vfs::StalePages> FindStalePages(const client::FileVersion&) override { return std::nullopt; }
  bool GrowsOverStalePages(const meta::Inode&) override { return false; }
  void AwaitAppliedAppends(InodeId) override {}
  void AwaitQuiet(InodeId) override {}
  void BeginInvalidation(InodeId) override {}
  void EndInvalidation(InodeId, bool) override {}
  void NoteRecalled(InodeId) override {}
  bool HasRemoved(InodeId) override { return true; }
  void BeginExtension(InodeId) override {}
  void EndExtension(InodeId) override {}
  bool BeginGrowth(const vfs::StalePages& stale) override {
    return stale.truncated_from == 0 && stale.length > 0;
  }
  bool TakeOverwrittenProgram(const meta::Inode&) override { return false; }
  bool TruncatedSince(const vfs::StalePages&) override { return false; }
  void NotePagesInvalidated(const vfs::StalePages&) override {}
  std::optional<Timestamp> MtimeForReader(const meta::Inode&) override { return std::nullopt; }
  Duration AttrTtl(const meta::Inode&) override { return attr_ttl; }
  Duration NameTtl(InodeId, std::string_view, InodeId) override { return attr_ttl; }
  void WatchAttributes(client::AttributeWatcher w) override { watcher = std::move(w); }
  void WatchExternalChanges(ExternalWatcher) override {}
  void NoteExternalChanges(InodeId, std::span<const std::string_view>) override {}
};

class FakeVfs : public vfs::Vfs, public FakeKernelCache {
 public:
  vfs::Entry entry;
  vfs::Opened opened;
  BufferList content;
  std::string text;                    // A symlink target or an extended attribute.
  std::vector<std::string> names;      // The entries of every directory. Their cookies are 1, 2, and so on.
  uint64_t number = 0;                 // The result of CopyFileRange() and Seek().
  std::optional<meta::FileLock> lock;  // The result of LockConflict().
  std::atomic<bool> crossed_locks{false};  // Lock owners 5 and 6 block each other.

  BufferSlice written;  // The data of the last Write().

  Result<vfs::Entry> Lookup(const vfs::Caller& c, InodeId parent, std::string_view name) override {
    Note("lookup", c, parent, name);
    return Outcome(entry);
  }
  void Forget(InodeId inode, uint64_t count) override { Note("forget", inode, count); }
  Result<vfs::Entry> MkNod(const vfs::Caller& c, InodeId parent, std::string_view name, uint32_t mode,
                           uint32_t rdev) override {
    Note("mknod", c, parent, name, Octal(mode), rdev);
    return Outcome(entry);
  }
  Result<vfs::Entry> MkDir(const vfs::Caller& c, InodeId parent, std::string_view name,
                           uint32_t mode) override {
    Note("mkdir", c, parent, name, Octal(mode));
    return Outcome(entry);
  }
  Result<vfs::Entry> Symlink(const vfs::Caller& c, InodeId parent, std::string_view name,
                             std::string_view target) override {
    Note("symlink", c, parent, name, target);
    return Outcome(entry);
  }
  Result<vfs::Entry> Link(const vfs::Caller& c, InodeId inode, InodeId parent,
                          std::string_view name) override {
    Note("link", c, inode, parent, name);
    return Outcome(entry);
  }
  Status Unlink(const vfs::Caller& c, InodeId parent, std::string_view name) override {
    Note("unlink", c, parent, name);
    return fail.load();
  }
  Status RmDir(const vfs::Caller& c, InodeId parent, std::string_view name) override {
    Note("rmdir", c, parent, name);
    return fail.load();
  }
  Status Rename(const vfs::Caller& c, InodeId parent, std::string_view name, InodeId new_parent,
                std::string_view new_name, meta::RenameKind mode) override {
    Note("rename", c, parent, name, new_parent, new_name, static_cast<int>(mode));
    return fail.load();
  }
  Result<std::string> ReadLink(InodeId inode) override {
    Note("readlink", inode);
    return Outcome(text);
  }

  Result<meta::Inode> GetAttr(InodeId inode) override {
    Note("getattr", inode);
    return Outcome(entry.inode);
  }
  Result<meta::Inode> SetAttributes(const vfs::Caller& c, InodeId inode, const vfs::SetAttr& a) override {
    Note("setattr", c, inode, a.what, Octal(a.mode), a.uid, a.gid, a.size, a.atime.ns, a.mtime.ns,
         a.ctime.ns);
    return Outcome(entry.inode);
  }
  Status SetProtection(InodeId inode, uint32_t flags) override {
    Note("setprotection", inode, flags);
    return fail.load();
  }
  Status SetXattr(const vfs::Caller& c, InodeId inode, std::string_view name, std::string_view value,
                  bool create, bool replace, bool kill_sgid) override {
    Note("setxattr", c, inode, name, value, create, replace, kill_sgid);
    return fail.load();
  }
  Result<std::string> GetXattr(InodeId inode, std::string_view name) override {
    Note("getxattr", inode, name);
    return Outcome(text);
  }
  Result<std::string> ListXattr(const vfs::Caller& c, InodeId inode) override {
    Note("listxattr", c, inode);
    return Outcome(text);
  }
  Status RemoveXattr(const vfs::Caller& c, InodeId inode, std::string_view name) override {
    Note("removexattr", c, inode, name);
    return fail.load();
  }
  Result<vfs::StatFs> GetStatFs(InodeId) override {
    Note("statfs");
    return Outcome(vfs::StatFs{40960, 8192, 100, 90});
  }

  Result<Created> Create(const vfs::Caller& c, InodeId parent, std::string_view name, uint32_t mode,
                         int flags) override {
    Note("create", c, parent, name, Octal(mode), flags);
    return Outcome(Created{entry, opened});
  }
  Result<Created> TmpFile(const vfs::Caller& c, InodeId parent, uint32_t mode, int flags) override {
    Note("tmpfile", c, parent, Octal(mode), flags);
    return Outcome(Created{entry, opened});
  }
  Result<vfs::Opened> Open(const vfs::Caller& c, InodeId inode, int flags, bool kill_suid_gid) override {
    Note("open", c, inode, flags, kill_suid_gid);
    return Outcome(opened);
  }
  Result<BufferList> Read(InodeId inode, vfs::HandleId handle, uint64_t offset, size_t n, bool) override {
    Note("read", inode, handle, offset, n);
    return Outcome(content);
  }
  Result<size_t> Write(InodeId inode, vfs::HandleId handle, uint64_t offset, BufferSlice data,
                       WriteFlags f) override {
    Note("write", inode, handle, offset, data.size, f.append, f.from_page_cache, f.sync, f.kill_suid_gid);
    written = data;
    return Outcome(data.size);
  }
  Status Flush(InodeId inode, vfs::HandleId handle) override {
    Note("flush", inode, handle);
    return fail.load();
  }
  Status SetLock(InodeId inode, vfs::HandleId handle, meta::FileLock l) override {
    Note("set_lock", inode, handle, static_cast<int>(l.kind), static_cast<int>(l.type), l.owner, l.begin,
         l.last);
    return fail.load();
  }
  Result<std::optional<meta::FileLock>> LockConflict(InodeId inode, const meta::FileLock& l) override {
    Note("lock_conflict", inode, static_cast<int>(l.kind), static_cast<int>(l.type), l.owner, l.begin,
         l.last);
    if (crossed_locks) return std::optional(meta::FileLock{.owner = l.owner ^ 3, .pid = 4});
    return Outcome(lock);
  }
  bool SyncsWrites(InodeId, vfs::HandleId) override { return false; }
  bool ReleaseLocks(InodeId inode, uint64_t owner) override {
    Note("release_locks", inode, owner);
    return false;
  }
  Status Fsync(InodeId inode, vfs::HandleId handle, bool data_only) override {
    Note("fsync", inode, handle, data_only);
    return fail.load();
  }
  Status SyncFs() override {
    Note("syncfs");
    return fail.load();
  }
  bool Release(InodeId inode, vfs::HandleId handle) override {
    Note("release", inode, handle);
    return false;
  }
  Status Control(InodeId, vfs::HandleId, std::string_view) override { return Code::kNotSupported; }

  Status Fallocate(const vfs::Caller& c, InodeId inode, vfs::HandleId, uint32_t mode, uint64_t offset,
                   uint64_t len) override {
    Note("fallocate", c, inode, mode, offset, len);
    return fail.load();
  }
  Result<size_t> CopyFileRange(const vfs::Caller& c, InodeId from, uint64_t from_offset, InodeId to,
                               vfs::HandleId, uint64_t to_offset, uint64_t len) override {
    Note("copy", c, from, from_offset, to, to_offset, len);
    return Outcome<size_t>(number);
  }
  Result<uint64_t> Seek(InodeId inode, uint64_t offset, bool data) override {
    Note("seek", inode, offset, data);
    return Outcome(number);
  }

  Result<vfs::Opened> OpenDir(InodeId inode) override {
    Note("opendir", inode);
    return Outcome(opened);
  }
  Status ReadDir(InodeId inode, uint64_t cookie, bool attributes,
                 const std::function<bool(const vfs::DirEntry&)>& visit, bool) override {
    Note("readdir", inode, cookie, attributes);
    for (uint64_t i = cookie; i < names.size(); ++i) {
      vfs::Entry child = entry;
      child.inode.id = InodeId(100 + i);
      vfs::DirEntry item{names[i], child.inode.id, 8, i + 1, attributes ? &child : nullptr};
      if (!visit(item)) break;
    }
    return fail.load();
  }
  Status FsyncDir(InodeId inode, vfs::HandleId handle) override {
    Note("fsyncdir", inode, handle);
    return fail.load();
  }

  vfs::KernelCache& kernel_cache() override { return *this; }
  Status CheckHandle(InodeId, vfs::HandleId) override { return {}; }
  Status CheckLossesReported() override { return {}; }

  // No FUSE request leads to these functions.
  void Recover(bool, const std::function<void(InodeId, uint64_t)>&) override {}
  bool HasCommands(bool) override { return false; }
  uint64_t CountLosses() override { return 0; }
  Status SyncMetadata(uint64_t) override { return {}; }
  vfs::Admin& admin() override { std::abort(); }
  Status Shutdown() override { return {}; }
};

}  // namespace curvefs::fuse
