#include "store/cache/cache_disk.h"

#include <sys/stat.h>

#include <algorithm>
#include <limits>
#include <map>

#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/private_path.h"
#include "common/base/wording.h"
#include "store/object_format.h"

namespace curvefs::store {
namespace {

constexpr size_t kMaxOrderBytes = 128 << 20;
constexpr size_t kOpenFiles = 256;  // For each of read/ and write/.

Status MakeAncestors(Disk& disk, const std::string& path) {
  const std::string parent = ParentDirectory(path);
  ASSIGN_OR_RETURN(const bool exists, disk.Exists(parent));
  if (exists || parent == path) return {};
  RETURN_IF_ERROR(MakeAncestors(disk, parent));
  RETURN_IF_ERROR(disk.MakeDir(parent));
  return disk.SyncDir(ParentDirectory(parent));
}

// Returns true if the code is no sign of a failing disk.
bool IsHarmless(Code code) {
  switch (code) {
    case Code::kOk:
    case Code::kNotFound:
    case Code::kExists:
    case Code::kCorrupt:
    case Code::kUnsupportedVersion:
    case Code::kNoSpace:
    case Code::kTooBig:
    case Code::kUnavailable:  // A disk that hangs is out of use only until it responds again.
    case Code::kNoMemory:     // Includes running out of file descriptors.
      return true;
    default:
      return false;
  }
}

// Calls `visit` for each entry of each subdirectory of `dir`. For a file directly in `dir`, `fan_out` is
// empty.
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

// Parses the name of an object file. Fails if the file is in the wrong fan-out directory.
Result<ObjectName> NameAt(const std::string& fan_out, const std::string& file) {
  ASSIGN_OR_RETURN(const ObjectName name, ObjectName::Parse(file));
  if (DirectoryStorePath(name) != fan_out + "/" + file) return Fail(Code::kInvalid);
  return name;
}

// A cache directory without the file `format` has version 1. The check must precede the scan, which deletes
// the files that it does not recognize.
Status CheckCacheFormat(Disk& disk, const std::string& dir) {
  constexpr size_t kMaxFormatBytes = 64;
  const auto text = disk.ReadWholeFile(dir + "/format", kMaxFormatBytes);
  if (!text) return text.error().code() == Code::kNotFound ? Status() : text.error();
  const std::string version = text->substr(0, text->find('\n'));
  if (version == "1") return {};
  return {Code::kUnsupportedVersion,
          fmt::format("{} has format {}, but this program supports only format 1; upgrade CurveFS", dir,
                      version)};
}

// A simulated disk has no symbolic links.
Result<std::string> Resolve(TimedDisk& timed, const std::string& path) {
  return timed.Run([path](Disk& disk) -> Result<std::string> {
    if (&disk != &Disk::Posix()) return path;
    return WalkPath(path, [](const std::string&, const struct stat*) { return Status(); });
  });
}

// Returns a nonzero number that distinguishes the file named LOCK from any replacement, or 0 if there is no
// such file. The inode number cannot be reused while the file is open. A simulated disk has no inode numbers.
uint64_t IdentifyLock(Disk& disk, const std::string& dir, uint64_t known) {
  const std::string path = dir + "/LOCK";
  if (&disk != &Disk::Posix()) return disk.Exists(path).value_or(true) ? 1 : 0;
  struct stat st{};
  if (::lstat(path.c_str(), &st) != 0) {
    const Result<bool> exists = disk.Exists(path);  // An I/O error is no evidence that the file is gone.
    return !exists && exists.error().code() == Code::kIo ? known : 0;
  }
  return std::max<uint64_t>(st.st_ino ^ (uint64_t{st.st_dev} << 40), 1);
}

constexpr int kWholeTree = std::numeric_limits<int>::max();

}  // namespace

CacheDisk::CacheDisk(Disk& disk, std::string path, DiskTimeouts timeouts)
    : disk_(disk, path, timeouts, TimedCalls::Use::kOptional), path_(std::move(path)) {
  disk_.SetOpenCheck(
      [dir = path_, identity = lock_identity_](Disk& inner, const std::string& file) -> Status {
        const uint64_t known = *identity;
        if (known == 0 || !file.starts_with(dir + "/read/") || IdentifyLock(inner, dir, known) == known)
          return {};
        return Code::kNotFound;
      });
}

Status CacheDisk::CheckPrivate(int depth) {
  return disk_.Run([path = path_, depth](Disk& disk) {
    return CheckPrivateDirectory(disk, path, {.follow_link = false, .depth = depth});
  });
}

Status CacheDisk::MakeDirs(const std::string& dir) {
  for (const std::string& path : {dir, path_, path_ + "/read", path_ + "/write", DamagedDir()}) {
    ASSIGN_OR_RETURN(const bool there, disk_.Exists(path));
    if (there) continue;
    RETURN_IF_ERROR(disk_.Run([path](Disk& disk) { return MakePrivateDirectory(disk, path); }));
    RETURN_IF_ERROR(disk_.SyncDir(ParentDirectory(path)));
  }
  // In a sticky directory, another user may have created `path_` at any time before it existed.
  return CheckPrivate(/*depth=*/1);
}

Result<std::unique_ptr<CacheDisk>> CacheDisk::Open(Disk& inner, const std::string& dir,
                                                   const std::string& uuid, bool read_only,
                                                   DiskTimeouts timeouts, ScanResult* found) {
  std::unique_ptr<CacheDisk> d(new CacheDisk(inner, dir + "/" + uuid, timeouts));
  TimedDisk& disk = d->disk_;
  const TimedCalls::Required required;
  d->read_ = MakeCacheDirectoryStore(disk, d->path_ + "/read", kOpenFiles);
  d->write_ = MakeCacheDirectoryStore(disk, d->path_ + "/write", kOpenFiles);
  // Checksums do not authenticate an object, so no other user may ever have been able to write here.
  RETURN_IF_ERROR(d->CheckPrivate(kWholeTree));
  ASSIGN_OR_RETURN(d->resolved_path_, Resolve(disk, d->path_));
  RETURN_IF_ERROR(CheckCacheFormat(disk, d->path_));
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
  RETURN_IF_ERROR(MakeDirs(ParentDirectory(path_)));
  if (lock_ != nullptr && HoldsLockFile()) return {};
  auto lock = disk_.Lock(path_ + "/LOCK");
  if (!lock && lock.error().code() == Code::kBusy) {
    return {Code::kBusy,
            fmt::format("the cache directory {} is in use by another process, and only one mount can use "
                        "it; choose a different --cache-dir, or unmount the other mount",
                        path_)};
  }
  if (!lock) return lock.error();
  const uint64_t identity = IdentifyLockFile();
  if (identity == 0) return {Code::kNotFound, path_ + "/LOCK was deleted right after its creation"};
  lock_ = *std::move(lock);
  *lock_identity_ = identity;
  return {};
}

uint64_t CacheDisk::IdentifyLockFile() {
  const uint64_t known = *lock_identity_;
  return disk_
      .Run([dir = path_, known](Disk& disk) -> Result<uint64_t> { return IdentifyLock(disk, dir, known); })
      .value_or(known);
}

bool CacheDisk::HoldsLockFile() {
  return IdentifyLockFile() == *lock_identity_;
}

bool CacheDisk::IsAttached() {
  if (*lock_identity_ != 0 && !detached_ && !HoldsLockFile()) Recover();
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
      return {Code::kInvalid,
              fmt::format("a symbolic link now leads to {} instead of {}; remove the link, or mount again",
                          resolved, resolved_path_)};
    }
    RETURN_IF_ERROR(CheckPrivate(kWholeTree));
    RETURN_IF_ERROR(MakeAncestors(disk_, ParentDirectory(path_)));
    RETURN_IF_ERROR(Acquire());
    ASSIGN_OR_RETURN(new_root_, disk_.Open(path_ + "/write", Disk::Mode::kRead));
    return {};
  }();
  if (s.ok()) {
    errors_ = 0;
    failed_ = detached_ = false;
    LogWarning("recreated a cache directory that was emptied, deleted or replaced", {{"path", path_}});
  } else if (!detached_.exchange(true)) {
    LogError(
        "a cache directory was emptied, deleted or replaced, and is out of use until it can be recreated",
        {{"path", path_}, {"error", s}});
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
  if (detached_) return Fail(Code::kIo, fmt::format("the cache directory {} is out of use", path_));
  // Readers may open the file at any time, so it must appear atomically.
  const BufferSlice data{bytes, 0, bytes->size()};
  Status s = disk_.MakeDir(ParentDirectory(path));
  if (s.ok()) s = disk_.WriteFileAtomically(path, std::string(data.view()) + MakeTrailer({data}).bytes);
  if (s.ok()) s = disk_.SyncDir(path_ + "/write");
  if (!s.ok()) return Fail(Code::kIo, fmt::format("failed to restore {}: {}", path, ErrorText(s)));
  (void)LinkForReading(name);  // Best effort: without the link the object is not cached after its upload.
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

// Rewrites the footer if the checksum table shows that the data is intact. Returns nullopt otherwise.
Result<std::optional<CacheDisk::PendingUpload>> CacheDisk::RepairFooter(const ObjectName& name) {
  const std::string path = path_ + "/write/" + DirectoryStorePath(name);
  ASSIGN_OR_RETURN(std::string file, disk_.ReadWholeFile(path, kMaxObjectFile));
  const auto data_bytes = DataBytesOf(file.size());
  if (!data_bytes || *data_bytes == 0) return std::optional<PendingUpload>();
  const Trailer trailer = MakeTrailer({BufferSlice::CopyOf(std::string_view(file).substr(0, *data_bytes))});
  const size_t table = trailer.bytes.size() - kFooterBytes;
  if (file.compare(*data_bytes, table, trailer.bytes, 0, table) != 0) return std::optional<PendingUpload>();
  file.replace(*data_bytes, file.npos, trailer.bytes);
  RETURN_IF_ERROR(disk_.WriteFileAtomically(path, file));
  return PendingUpload{{name, file.size()}, trailer.digest};
}

Status CacheDisk::ScanWrite(bool read_only, ScanResult* found) {
  const std::string dir = path_ + "/write";
  if (!read_only) {
    // An earlier process may have left removals that are not durable, and nothing records which.
    ASSIGN_OR_RETURN(const auto fan_outs, disk_.List(dir));
    for (const std::string& fan_out : fan_outs) {
      Status s = disk_.SyncDir(dir + "/" + fan_out);
      if (!s.ok() && s.code() != Code::kNotDirectory) return s;
    }
    RETURN_IF_ERROR(disk_.SyncDir(dir));
    RETURN_IF_ERROR(disk_.SyncDir(DamagedDir()));
  }
  RETURN_IF_ERROR(Walk(disk_, dir, [&](const std::string& fan_out, const std::string& file) -> Status {
    auto name = NameAt(fan_out, file);
    if (!name) {
      ++found->foreign;  // It is not deleted, because it could be the only copy of something.
      return {};
    }
    auto stat = write_->Stat(*name);
    if (stat) {
      found->pending.push_back({{*name, stat->size + TrailerBytes(stat->size)}, stat->digest});
      return {};
    }
    const Code code = stat.error().code();
    if (code == Code::kIo && !read_only) {
      LogError(
          "a pending upload cannot be read and is being quarantined; run 'curvefs fsck' to list the damaged "
          "files",
          {{"object", name->ToString()}, {"path", DamagedDir()}, {"error", stat.error()}});
      return Quarantine(*name);
    }
    if (code != Code::kCorrupt) return stat.error();
    if (!read_only) {
      ASSIGN_OR_RETURN(const auto repaired, RepairFooter(*name));
      if (repaired) {
        found->pending.push_back(*repaired);
        return {};
      }
    }
    ++found->torn;
    if (read_only) return {};
    RETURN_IF_ERROR(RemoveWritten(*name));
    return read_->Delete(*name);
  }));
  if (read_only) return {};
  for (const PendingUpload& w : found->pending) {
    // Best effort: without the link the object is not cached after its upload.
    if (Status s = LinkForReading(w.object.name); !s.ok() && s.code() != Code::kExists) RecordResult(s);
  }
  return SyncAllRemoved();
}

std::vector<CachedObject> CacheDisk::LoadOrder() {
  auto bytes = disk_.ReadWholeFile(path_ + "/order", kMaxOrderBytes);
  if (!bytes) return {};
  auto order = DecodeCacheOrder(*bytes);
  if (!order) return {};  // The order is only a hint. Without it, the order of the directory listing is used.
  return *std::move(order);
}

Status CacheDisk::ScanRead(bool read_only, ScanResult* found) {
  const std::string dir = path_ + "/read";
  std::set<ObjectName> pending;
  for (const PendingUpload& w : found->pending) pending.insert(w.object.name);
  const std::vector<CachedObject> order = LoadOrder();
  std::map<ObjectName, size_t> known;
  for (size_t i = 0; i < order.size(); ++i) known[order[i].name] = i;

  std::vector<std::pair<size_t, CachedObject>> there;  // Each with its LRU position.
  RETURN_IF_ERROR(Walk(disk_, dir, [&](const std::string& fan_out, const std::string& file) -> Status {
    const std::string path = dir + "/" + (fan_out.empty() ? "" : fan_out + "/") + file;
    auto name = NameAt(fan_out, file);
    if (name && pending.contains(*name)) return {};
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
      if (!read_only) (void)disk_.Remove(path);  // Best effort.
      return {};
    }
    there.emplace_back(place, CachedObject{*name, bytes});
    return {};
  }));
  std::ranges::stable_sort(there, {}, [](const auto& entry) { return entry.first; });
  for (auto& [place, object] : there) found->cached.push_back(object);
  return {};
}

void CacheDisk::DeleteCached(const ObjectName& name) {
  const Status s = read_->Delete(name);
  RecordResult(s);
  if (s != Code::kUnavailable) return;
  const MutexLock lock(undeleted_mu_);
  undeleted_.insert(name);
}

std::set<ObjectName> CacheDisk::TakeUndeleted() {
  const MutexLock lock(undeleted_mu_);
  return std::exchange(undeleted_, {});
}

Status CacheDisk::LinkForReading(const ObjectName& name) {
  const std::string path = DirectoryStorePath(name);
  const std::string from = path_ + "/write/" + path, to = path_ + "/read/" + path;
  Status s = disk_.Link(from, to);
  if (s.code() != Code::kNotFound) return s;
  RETURN_IF_ERROR(disk_.MakeDir(ParentDirectory(to)));
  return disk_.Link(from, to);
}

Status CacheDisk::RemoveWritten(const ObjectName& name) {
  Status s = write_->Delete(name);
  // Record the removal only now, because an earlier sync of the directory does not cover it.
  MutexLock lock(removals_mu_);
  if (!s.ok()) {
    unremoved_.insert(name);
    return s;
  }
  unremoved_.erase(name);
  removals_.emplace(ParentDirectory(path_ + "/write/" + DirectoryStorePath(name)), name);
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
    for (std::string dir : {ParentDirectory(path_ + "/write/" + DirectoryStorePath(name)), DamagedDir()}) {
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

Status CacheDisk::Quarantine(const ObjectName& name) {
  Status s = disk_.Rename(path_ + "/write/" + DirectoryStorePath(name), DamagedDir() + "/" + name.ToString());
  (void)read_->Delete(name);  // Best effort: a read would detect the damage.
  if (!s.ok() && s.code() != Code::kNotFound) return s;
  {
    // A rename is durable once both directories are synced. RemoveWritten records the other one.
    MutexLock lock(removals_mu_);
    removals_.emplace(DamagedDir(), name);
  }
  return RemoveWritten(name);
}

Status CacheDisk::SaveOrder(std::span<const CachedObject> objects) {
  return disk_.WriteFileAtomically(path_ + "/order", EncodeCacheOrder(objects));
}

std::string CacheDisk::CurrentProblem() const {
  if (failed_) return fmt::format("the disk of {} has failed repeatedly", path_);
  if (detached_) return fmt::format("{} was deleted or replaced, and cannot be recreated", path_);
  return disk_.calls().CurrentProblem();
}

void CacheDisk::RecordResult(const Status& status) {
  if (IsHarmless(status.code())) return;
  if (errors_.fetch_add(1) + 1 < kMaxErrors || failed_.exchange(true)) return;
  LogError("a cache disk has failed repeatedly and is out of use until the next mount; reads go to the store",
           {{"path", path_}, {"error", status}});
}

}  // namespace curvefs::store
