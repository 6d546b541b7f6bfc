#include "object/cache/cache_disk.h"

#include <sys/stat.h>

#include <algorithm>
#include <map>

#include "base/log.h"
#include "base/private_path.h"
#include "object/object_format.h"
#include "object/open_objects.h"

namespace curvefs::object {
namespace {

constexpr size_t kMaxOrderBytes = 128 << 20;
constexpr size_t kOpenFiles = 256;  // of each of the two directories

std::string ParentOf(const std::string& path) {
  const size_t slash = path.find_last_of('/');
  if (slash == std::string::npos) return ".";
  return slash == 0 ? "/" : path.substr(0, slash);
}

Status MakeAncestors(Disk& disk, const std::string& path) {
  const std::string parent = ParentOf(path);
  ASSIGN_OR_RETURN(const bool exists, disk.Exists(parent));
  if (exists || parent == path) return {};
  RETURN_IF_ERROR(MakeAncestors(disk, parent));
  RETURN_IF_ERROR(disk.MakeDir(parent));
  return disk.SyncDir(ParentOf(parent));
}

// What says nothing about the disk's health.
bool IsOrdinary(Code code) {
  switch (code) {
    case Code::kOk:
    case Code::kNotFound:
    case Code::kExists:
    case Code::kCorrupt:
    case Code::kUnsupportedVersion:
    case Code::kNoSpace:
    case Code::kTooBig:
    case Code::kNoMemory:  // or no file descriptor
      return true;
    default:
      return false;
  }
}

// Calls visit(fan-out directory, file name) for everything two levels below `dir`, and one level for what is
// no directory.
Status Walk(Disk& disk, const std::string& dir,
            const std::function<Status(const std::string& fan_out, const std::string& file)>& visit) {
  ASSIGN_OR_RETURN(const auto fan_outs, disk.List(dir));
  for (const auto& fan_out : fan_outs) {
    auto files = disk.List(dir + "/" + fan_out);
    if (!files) {
      if (files.error().code() != Code::kNotDirectory) return files.error();
      RETURN_IF_ERROR(visit("", fan_out));
      continue;
    }
    for (const auto& file : *files) RETURN_IF_ERROR(visit(fan_out, file));
  }
  return {};
}

// The object that a file is, if it lies where a directory store would look for it.
Result<ObjectName> NameAt(const std::string& fan_out, const std::string& file) {
  ASSIGN_OR_RETURN(const ObjectName name, ObjectName::Parse(file));
  if (DirectoryStorePath(name) != fan_out + "/" + file) return Fail(Code::kInvalid);
  return name;
}

// A simulated disk has no symbolic links.
Result<std::string> Resolve(Disk& disk, const std::string& path) {
  if (&disk != &Disk::Posix()) return path;
  return WalkPath(path, [](const std::string&, const struct stat*) { return Status(); });
}

}  // namespace

Status CacheDisk::MakeDirs(const std::string& dir) {
  for (const std::string& path : {dir, path_, path_ + "/read", path_ + "/write", DamagedDir()}) {
    ASSIGN_OR_RETURN(const bool there, disk_.Exists(path));
    if (there) continue;
    RETURN_IF_ERROR(MakePrivateDirectory(disk_, path));
    RETURN_IF_ERROR(disk_.SyncDir(ParentOf(path)));
  }
  // In a sticky directory, another user may have created `path_` at any time before it existed.
  return CheckPrivateDirectory(disk_, path_, {.follow_link = false, .depth = 1});
}

Result<std::unique_ptr<CacheDisk>> CacheDisk::Open(Disk& disk, const std::string& dir,
                                                   const std::string& uuid, bool read_only, Found* found) {
  std::unique_ptr<CacheDisk> d(new CacheDisk(disk, dir + "/" + uuid));
  d->read_ = MakeCacheDirectoryStore(disk, d->path_ + "/read", kOpenFiles);
  d->write_ = MakeCacheDirectoryStore(disk, d->path_ + "/write", kOpenFiles);
  // Checksums do not authenticate an object, so no other user may ever have been able to write here.
  RETURN_IF_ERROR(CheckPrivateDirectory(disk, d->path_, {.follow_link = false}));
  ASSIGN_OR_RETURN(d->resolved_path_, Resolve(disk, d->path_));
  if (read_only) {
    ASSIGN_OR_RETURN(const bool there, disk.Exists(d->path_ + "/write"));
    if (!there) return d;
  } else {
    MutexLock lock(d->recover_mu_);
    RETURN_IF_ERROR(d->Acquire());
  }
  RETURN_IF_ERROR(d->ScanWrite(read_only, found));
  RETURN_IF_ERROR(d->ScanRead(read_only, found));
  return d;
}

// Creates the missing directories and takes the lock, unless this object holds it already.
Status CacheDisk::Acquire() {
  RETURN_IF_ERROR(MakeDirs(ParentOf(path_)));
  if (lock_ != nullptr && HoldsLockFile()) return {};
  auto lock = disk_.Lock(path_ + "/LOCK");
  if (!lock && lock.error().code() == Code::kBusy) {
    return {Code::kBusy, "the cache directory " + path_ +
                             " is in use by another process; a cache directory serves one mount of a "
                             "file system: give another --cache-dir, or unmount the other one"};
  }
  if (!lock) return lock.error();
  const uint64_t identity = IdentifyLockFile();
  if (identity == 0) return {Code::kNotFound, path_ + "/LOCK was deleted right after its creation"};
  lock_ = *std::move(lock);
  lock_identity_ = identity;
  return {};
}

// Returns a nonzero number that distinguishes the file named LOCK from any replacement, or 0 if there is no
// such file. The inode number cannot be reused while lock_ is open. A simulated disk has no inode numbers.
uint64_t CacheDisk::IdentifyLockFile() {
  const std::string path = path_ + "/LOCK";
  if (&disk_ != &Disk::Posix()) return disk_.Exists(path).value_or(true) ? 1 : 0;
  struct stat st{};
  if (::lstat(path.c_str(), &st) != 0) {
    const Result<bool> exists = disk_.Exists(path);  // an I/O error is no evidence that the file is gone
    return !exists && exists.error().code() == Code::kIo ? lock_identity_.load() : 0;
  }
  return std::max<uint64_t>(st.st_ino ^ (uint64_t{st.st_dev} << 40), 1);
}

bool CacheDisk::HoldsLockFile() {
  return IdentifyLockFile() == lock_identity_;
}

bool CacheDisk::IsAttached() {
  if (lock_identity_ != 0 && !detached_ && !HoldsLockFile()) Recover();
  return !detached_;
}

void CacheDisk::Recover() {
  MutexLock lock(recover_mu_);
  const auto exists = [this](const char* name) { return disk_.Exists(path_ + name).value_or(true); };
  if (!detached_ && HoldsLockFile() && exists("/read") && exists("/write") && exists("/damaged")) return;
  const Status s = [&]() -> Status {
    recover_mu_.AssertHeld();
    // Only the original location was checked at mount time. Another one could lead into the mount itself.
    ASSIGN_OR_RETURN(const std::string resolved, Resolve(disk_, path_));
    if (resolved != resolved_path_) {
      return {Code::kInvalid, "a symbolic link now leads to " + resolved + " instead of " + resolved_path_ +
                                  "; remove the link, or mount again"};
    }
    RETURN_IF_ERROR(CheckPrivateDirectory(disk_, path_, {.follow_link = false}));
    RETURN_IF_ERROR(MakeAncestors(disk_, ParentOf(path_)));
    RETURN_IF_ERROR(Acquire());
    ASSIGN_OR_RETURN(new_root_, disk_.Open(path_ + "/write", Disk::Mode::kRead));
    return {};
  }();
  if (s.ok()) {
    errors_ = 0;
    out_ = detached_ = false;
    Log(LogLevel::kWarning,
        "recreated a cache directory that was emptied, deleted or replaced path=" + path_);
  } else if (!detached_.exchange(true)) {
    Log(LogLevel::kError,
        "a cache directory was emptied, deleted or replaced, and is out of use until it can be recreated "
        "path=" +
            path_ + " error=" + s.ToString());
  } else {
    return;
  }
  changed_ = true;
}

bool CacheDisk::HasFile(const ObjectName& name, bool written) {
  return IsAttached() &&
         disk_.Exists(path_ + (written ? "/write/" : "/read/") + DirectoryStorePath(name)).value_or(true);
}

Result<std::shared_ptr<Buffer>> CacheDisk::ReadWritten(const ObjectName& name, uint32_t digest) {
  auto bytes = write_->ReadWhole(name, digest);
  if (bytes || bytes.error().code() != Code::kNotFound) return bytes;
  return read_->ReadWhole(name, digest);
}

Result<bool> CacheDisk::Restore(const ObjectName& name, uint32_t digest) {
  if (!detached_) Recover();
  MutexLock lock(recover_mu_);
  const std::string path = path_ + "/write/" + DirectoryStorePath(name);
  if (!detached_ && disk_.Exists(path).value_or(false)) return false;
  ASSIGN_OR_RETURN(const auto bytes, ReadWritten(name, digest));
  if (detached_) return Fail(Code::kIo, path_ + " is out of use");
  // Readers may open the file at any time, so it must appear atomically.
  const BufferSlice data{bytes, 0, bytes->size()};
  Status s = disk_.MakeDir(ParentOf(path));
  if (s.ok()) s = disk_.WriteFileAtomically(path, std::string(data.view()) + MakeTrailer({data}).bytes);
  if (s.ok()) s = disk_.SyncDir(path_ + "/write");
  if (!s.ok()) return Fail(Code::kIo, "failed to restore " + path + ": " + s.ToString());
  (void)LinkForReading(name);  // best effort: without the link the object is not cached after its upload
  return true;
}

// To sync many objects, write_ syncs the file system that it opened first. A recreated directory may be on
// another one.
Status CacheDisk::SyncWritten(std::span<const ObjectName> names) {
  RETURN_IF_ERROR(write_->Sync(names));
  if (names.size() <= kDirectorySyncOneByOne) return {};
  std::shared_ptr<File> root;
  {
    MutexLock lock(recover_mu_);
    root = new_root_;
  }
  return root != nullptr ? root->SyncFileSystem() : Status();
}

// If only the footer is damaged, the table of checksums says that the rest is what was written.
Result<std::optional<CacheDisk::Waiting>> CacheDisk::MendFooter(const ObjectName& name) {
  const std::string path = path_ + "/write/" + DirectoryStorePath(name);
  ASSIGN_OR_RETURN(std::string file, disk_.ReadWholeFile(path, kMaxObjectFile));
  const auto data_bytes = DataBytesOf(file.size());
  if (!data_bytes || *data_bytes == 0) return std::optional<Waiting>();
  const Trailer trailer = MakeTrailer({BufferSlice::CopyOf(std::string_view(file).substr(0, *data_bytes))});
  const size_t table = trailer.bytes.size() - kFooterBytes;
  if (file.compare(*data_bytes, table, trailer.bytes, 0, table) != 0) return std::optional<Waiting>();
  file.replace(*data_bytes, file.npos, trailer.bytes);
  RETURN_IF_ERROR(disk_.WriteFileAtomically(path, file));
  return Waiting{{name, file.size()}, trailer.digest};
}

Status CacheDisk::ScanWrite(bool read_only, Found* found) {
  const std::string dir = path_ + "/write";
  if (!read_only) {
    // What a process before us removed shall not come back either: nobody remembers it.
    ASSIGN_OR_RETURN(const auto fan_outs, disk_.List(dir));
    for (const std::string& fan_out : fan_outs) {
      Status s = disk_.SyncDir(dir + "/" + fan_out);
      if (!s.ok() && s.code() != Code::kNotDirectory) return s;
    }
    RETURN_IF_ERROR(disk_.SyncDir(dir));
    RETURN_IF_ERROR(disk_.SyncDir(DamagedDir()));  // what was set aside
  }
  RETURN_IF_ERROR(Walk(disk_, dir, [&](const std::string& fan_out, const std::string& file) -> Status {
    auto name = NameAt(fan_out, file);
    if (!name) {
      ++found->foreign;  // could be somebody's; the disk is ours, the last copy of something may not be
      return {};
    }
    auto stat = write_->Stat(*name);
    if (stat) {
      found->waiting.push_back({{*name, stat->size + TrailerBytes(stat->size)}, stat->digest});
      return {};
    }
    const Code code = stat.error().code();
    if (code == Code::kIo && !read_only) {
      Log(LogLevel::kError, "object " + name->ToString() + " cannot be read (" + stat.error().ToString() +
                                ") and was not uploaded yet; it is put aside in " + DamagedDir() +
                                ", and a file may lack it: run curvefs fsck");
      return SetAside(*name);
    }
    if (code != Code::kCorrupt) return stat.error();
    if (!read_only) {
      ASSIGN_OR_RETURN(const auto mended, MendFooter(*name));
      if (mended) {
        found->waiting.push_back(*mended);
        return {};
      }
    }
    ++found->torn;
    if (read_only) return {};
    RETURN_IF_ERROR(RemoveWritten(*name));
    return read_->Delete(*name);
  }));
  if (read_only) return {};
  for (const Waiting& w : found->waiting) {
    // Best effort: without it the object is not kept once it is uploaded.
    if (Status s = LinkForReading(w.object.name); !s.ok() && s.code() != Code::kExists) Note(s);
  }
  return SyncAllRemoved();
}

std::vector<CachedObject> CacheDisk::LoadOrder() {
  auto bytes = disk_.ReadWholeFile(path_ + "/order", kMaxOrderBytes);
  if (!bytes) return {};
  auto order = DecodeCacheOrder(*bytes);
  if (!order) return {};  // a hint only: then the objects count as used in the order in which they are listed
  return *std::move(order);
}

Status CacheDisk::ScanRead(bool read_only, Found* found) {
  const std::string dir = path_ + "/read";
  std::set<ObjectName> waiting;
  for (const Waiting& w : found->waiting) waiting.insert(w.object.name);
  const std::vector<CachedObject> order = LoadOrder();
  std::map<ObjectName, size_t> known;
  for (size_t i = 0; i < order.size(); ++i) known[order[i].name] = i;

  std::vector<std::pair<size_t, CachedObject>> there;  // with its place in the order
  RETURN_IF_ERROR(Walk(disk_, dir, [&](const std::string& fan_out, const std::string& file) -> Status {
    const std::string path = dir + "/" + (fan_out.empty() ? "" : fan_out + "/") + file;
    auto name = NameAt(fan_out, file);
    if (name && waiting.contains(*name)) return {};
    uint64_t bytes = 0;
    auto place = order.size();
    if (name && known.contains(*name)) {
      place = known[*name];
      bytes = order[place].bytes;
    } else if (name) {
      ASSIGN_OR_RETURN(auto opened, disk_.Open(path, Disk::Mode::kRead));
      ASSIGN_OR_RETURN(bytes, opened->Size());
    }
    if (!name || bytes > kMaxObjectFile || there.size() >= kMaxCachedObjects) {
      ++found->foreign;
      if (!read_only) (void)disk_.Remove(path);  // best effort: a directory stays, and so may a file
      return {};
    }
    there.emplace_back(place, CachedObject{*name, bytes});
    return {};
  }));
  std::ranges::stable_sort(there, {}, [](const auto& entry) { return entry.first; });
  for (auto& [place, object] : there) found->cached.push_back(object);
  return {};
}

Status CacheDisk::LinkForReading(const ObjectName& name) {
  const std::string path = DirectoryStorePath(name);
  const std::string from = path_ + "/write/" + path, to = path_ + "/read/" + path;
  Status s = disk_.Link(from, to);
  if (s.code() != Code::kNotFound) return s;
  RETURN_IF_ERROR(disk_.MakeDir(ParentOf(to)));
  return disk_.Link(from, to);
}

Status CacheDisk::RemoveWritten(const ObjectName& name) {
  Status s = write_->Delete(name);
  // After the removal: a sync of the directory before it says nothing about it.
  MutexLock lock(removals_mu_);
  if (!s.ok()) {
    unremoved_.insert(name);
    return s;
  }
  unremoved_.erase(name);
  removals_.emplace(ParentOf(path_ + "/write/" + DirectoryStorePath(name)), name);
  if (removals_.size() <= kMaxUnsyncedRemovals) return {};
  std::set<std::string> dirs;
  for (const auto& removal : removals_) dirs.insert(removal.first);
  return SyncRemovedDirs(dirs);
}

Status CacheDisk::SyncRemovedDirs(const std::set<std::string>& dirs) {
  for (const std::string& dir : dirs) {
    Status s = disk_.SyncDir(dir);
    if (!s.ok() && s.code() != Code::kNotFound) return s;
    std::erase_if(removals_, [&](const auto& removal) { return removal.first == dir; });
  }
  return {};
}

Status CacheDisk::SyncRemoved(std::span<const ObjectName> names) {
  std::vector<ObjectName> again;
  {
    MutexLock lock(removals_mu_);
    if (!unremoved_.empty()) {
      for (const ObjectName& name : names) {
        if (unremoved_.contains(name)) again.push_back(name);
      }
    }
  }
  for (const ObjectName& name : again) RETURN_IF_ERROR(RemoveWritten(name));
  MutexLock lock(removals_mu_);
  if (removals_.empty()) return {};
  std::set<std::string> dirs;
  for (const ObjectName& name : names) {
    for (std::string dir : {ParentOf(path_ + "/write/" + DirectoryStorePath(name)), DamagedDir()}) {
      if (removals_.contains({dir, name})) dirs.insert(std::move(dir));
    }
  }
  return SyncRemovedDirs(dirs);
}

Status CacheDisk::SyncAllRemoved() {
  MutexLock lock(removals_mu_);
  std::set<std::string> dirs;
  for (const auto& [dir, name] : removals_) dirs.insert(dir);
  return SyncRemovedDirs(dirs);
}

Status CacheDisk::SetAside(const ObjectName& name) {
  Status s = disk_.Rename(path_ + "/write/" + DirectoryStorePath(name), DamagedDir() + "/" + name.ToString());
  (void)read_->Delete(name);  // best effort: it is noticed when it is read
  if (!s.ok() && s.code() != Code::kNotFound) return s;
  {
    // A rename is durable only with both of its directories; RemoveWritten notes the other.
    MutexLock lock(removals_mu_);
    removals_.emplace(DamagedDir(), name);
  }
  return RemoveWritten(name);
}

Status CacheDisk::SaveOrder(std::span<const CachedObject> objects) {
  return disk_.WriteFileAtomically(path_ + "/order", EncodeCacheOrder(objects));
}

void CacheDisk::Note(const Status& status) {
  if (IsOrdinary(status.code())) return;
  if (errors_.fetch_add(1) + 1 < kMaxErrors || out_.exchange(true)) return;
  Log(LogLevel::kError, "the cache disk " + path_ + " fails and is taken out of use until the next mount (" +
                            status.ToString() + "); data are read from the store meanwhile");
}

}  // namespace curvefs::object
