#include <sys/resource.h>

#include <algorithm>
#include <atomic>
#include <charconv>
#include <cstring>
#include <set>
#include <utility>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/limits.h"
#include "common/base/mutex.h"
#include "common/base/timed_disk.h"
#include "common/base/wording.h"
#include "store/object_format.h"
#include "store/object_lru.h"
#include "store/object_store.h"

namespace curvefs::store {
namespace {

constexpr uint64_t kObjectsPerDir = 4096;
constexpr size_t kMaxOpenFiles = 4096;     // Also at most a quarter of RLIMIT_NOFILE.
constexpr size_t kDirectFrom = 512 << 10;  // Objects and reads of this size or more bypass the page cache.
constexpr size_t kBounce = 128 << 10;      // Unaligned reads up to this size use one bounce buffer.
constexpr size_t kMaxSuspects = 10'000;    // With more, Sync fails until some are deleted.
// Another mount may have deleted an idle file, which occupies space for as long as it is open.
constexpr Duration kIdleFileTime = std::chrono::seconds(30);

uint64_t DirOf(const ObjectName& name) {
  return name.object_id.value / kObjectsPerDir;
}

std::string FanOutName(uint64_t dir) {
  return fmt::format("{:x}", dir);
}

size_t OpenFilesLimit() {
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return 64;
  return std::clamp<size_t>(limit.rlim_cur / 4, 64, kMaxOpenFiles);
}

// Parses the name of a fan-out directory. Accepts only the spelling that FanOutName produces.
bool ParseDir(std::string_view text, uint64_t* dir) {
  auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), *dir, 16);
  return error == std::errc() && end == text.data() + text.size() && FanOutName(*dir) == text;
}

// Writes a large object with direct I/O, so that the following sync has little to do. The data is first
// copied to one contiguous buffer, because a direct write of huge pages is about twice as fast as one of
// scattered 4 KiB pages. The write is padded to the direct I/O unit, and the padding is then truncated. See
// docs/design/data.md.
Status WriteLarge(File& file, const BufferList& data, size_t size, const std::string& trailer) {
  constexpr size_t kUnit = File::kDirectUnit;
  constexpr size_t kCapacity =
      (kMaxObjectFile + kUnit - 1) / kUnit * kUnit;  // A fixed size lets buffers be recycled.
  const size_t end = size + trailer.size();
  const size_t padded = (end + kUnit - 1) / kUnit * kUnit;
  auto buffer = Buffer::Make(kCapacity);
  CopyOut(data, buffer->data());
  std::memcpy(buffer->data() + size, trailer.data(), trailer.size());
  std::memset(buffer->data() + end, 0, padded - end);
  RETURN_IF_ERROR(file.WriteOwned(0, {buffer->data(), padded}, buffer));
  return file.Truncate(end);
}

Status WriteSmall(File& file, const BufferList& data, std::string& trailer) {
  std::vector<iovec> pieces;
  pieces.reserve(data.size() + 1);
  ForEachPiece(data, [&](const char* bytes, size_t n) { pieces.push_back({const_cast<char*>(bytes), n}); });
  pieces.push_back({trailer.data(), trailer.size()});
  return file.Write(0, pieces);
}

Status Damaged(const ObjectName& name, const std::string& what) {
  return {Code::kCorrupt,
          fmt::format("object {}: {}; restore the object's file from a backup, or delete the affected files, "
                      "which 'curvefs fsck --deep' lists",
                      name.ToString(), what)};
}

struct OpenObject {
  std::unique_ptr<File> file;
  ChecksumTable table;
  uint32_t name_tag = 0;  // See DirectoryStore::NameTag.
};

// Adds the tag to the CRC at the end of an object file, or removes it again.
void ToggleNameTag(uint32_t tag, std::string* tail) {
  for (size_t i = 0; i < sizeof tag && tail->size() >= sizeof tag; ++i)
    (*tail)[tail->size() - sizeof tag + i] ^= static_cast<char>(tag >> 8 * i);
}

class DirectoryStore final : public ObjectStore {
 public:
  DirectoryStore(Disk& disk, std::string dir, size_t open_files, bool replaces,
                 std::unique_ptr<Disk> owned = nullptr)
      : owned_disk_(std::move(owned)),
        disk_(disk),
        dir_(std::move(dir)),
        replaces_(replaces),
        open_(open_files, kIdleFileTime) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override;
  Status Sync(std::span<const ObjectName> names) override;
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Status Delete(const ObjectName& name) override;
  Status DeleteMany(std::span<const ObjectName> names) override;
  Result<ObjectStat> Stat(const ObjectName& name) override;
  Result<ChecksumTable> ReadChecksums(const ObjectName& name, uint32_t digest) override {
    ASSIGN_OR_RETURN(const auto object, OpenFor(name, digest));
    return object->table;
  }
  Result<Timestamp> WrittenAt(const ObjectName& name) override { return disk_.ModifiedAt(Path(name)); }
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override;
  Result<DiskSpace> Space() override { return disk_.Space(dir_); }

 private:
  std::string DirPath(uint64_t dir) const { return dir_ + "/" + FanOutName(dir); }
  std::string Path(const ObjectName& name) const { return dir_ + "/" + DirectoryStorePath(name); }

  // No digest shows that a foreign block or a part has the right data, so its file is bound to its name by
  // this number instead. Returns 0 for other objects.
  uint32_t NameTag(const ObjectName& name) const {
    if (!name.foreign && !(replaces_ && PartSize(name) > 0)) return 0;
    return std::max(static_cast<uint32_t>(Xxh3(name.ToString())), uint32_t{1});
  }

  std::shared_ptr<File> Root();
  Result<std::unique_ptr<File>> CreateEmpty(const ObjectName& name, const Trailer& trailer);
  Result<bool> IsStored(const ObjectName& name, const Trailer& trailer);
  Status MakeFanOutDir(uint64_t dir);
  Result<std::shared_ptr<const OpenObject>> Open(const ObjectName& name);
  Result<std::shared_ptr<const OpenObject>> OpenFor(const ObjectName& name, uint32_t digest);
  Status ReadUnits(const ObjectName& name, const OpenObject& object, uint64_t first, char* out, size_t n);
  Status SyncOne(const ObjectName& name);
  Status SyncEach(std::span<const ObjectName> names, bool root);
  Status Rewrite(const ObjectName& name);

  const std::unique_ptr<Disk> owned_disk_;  // Null, or the same as disk_.
  Disk& disk_;
  const std::string dir_;
  const bool replaces_;  // Put overwrites an existing object.
  ObjectLru<OpenObject> open_;

  // Held while a fan-out directory is created, which happens once per 4096 objects. A thread that syncs a
  // file in a new directory is then sure to see that the root needs a sync too.
  Mutex dirs_mu_;
  // The number of directories created, and how many of them are durable. The count starts at 1, because an
  // earlier process may have crashed before it synced one.
  uint64_t dirs_created_ CURVEFS_GUARDED_BY(dirs_mu_) = 1;
  uint64_t dirs_synced_ CURVEFS_GUARDED_BY(dirs_mu_) = 0;
  std::shared_ptr<File> root_ CURVEFS_GUARDED_BY(dirs_mu_);  // For SyncFileSystem.
  std::atomic<bool> has_root_ = false;

  // Objects whose sync failed. The kernel may have dropped their pages or marked them clean, so a second
  // fdatasync would succeed without writing anything. Sync therefore rewrites them to a new file.
  Mutex suspects_mu_;
  std::set<ObjectName> suspects_ CURVEFS_GUARDED_BY(suspects_mu_);
  // syncfs reports an error only once, to any caller, so it is not used again after a failed sync.
  std::atomic<bool> failed_ = false;
};

Status DirectoryStore::MakeFanOutDir(uint64_t dir) {
  MutexLock lock(dirs_mu_);
  RETURN_IF_ERROR(disk_.MakeDir(DirPath(dir)));
  ++dirs_created_;
  return {};
}

// Opens the root directory, or returns null. It is opened before the first write, because syncfs reports only
// the errors that occur after the open.
std::shared_ptr<File> DirectoryStore::Root() {
  MutexLock lock(dirs_mu_);
  if (root_ == nullptr) {
    if (auto opened = disk_.Open(dir_, Disk::Mode::kRead)) root_ = *std::move(opened);
    has_root_ = root_ != nullptr;
  }
  return root_;
}

// Examines an existing file. True: it is the object with this trailer, and intact. False: it is what an
// interrupted Put leaves, and may be replaced. kExists: it is another object.
Result<bool> DirectoryStore::IsStored(const ObjectName& name, const Trailer& trailer) {
  ASSIGN_OR_RETURN(const std::string bytes, disk_.ReadWholeFile(Path(name), 2 * kMaxObjectFile));
  const auto table = ParseTrailer(bytes.size(), bytes);
  if (!table && table.error().code() == Code::kCorrupt) return false;
  if (!table || !bytes.ends_with(trailer.bytes)) return Fail(NameConflict(name));
  return table->FindDamage(0, bytes.data(), table->data_bytes) == ~uint64_t{0};
}

// Returns null if the object is stored already.
Result<std::unique_ptr<File>> DirectoryStore::CreateEmpty(const ObjectName& name, const Trailer& trailer) {
  if (!has_root_) (void)Root();
  const std::string path = Path(name);
  auto file = disk_.Open(path, Disk::Mode::kCreateNew);
  if (!file && file.error().code() == Code::kNotFound) {
    RETURN_IF_ERROR(MakeFanOutDir(DirOf(name)));
    file = disk_.Open(path, Disk::Mode::kCreateNew);
  }
  if (!file && file.error().code() == Code::kExists) {
    if (!replaces_) {
      ASSIGN_OR_RETURN(const bool stored, IsStored(name, trailer));
      if (stored) return nullptr;
    }
    ASSIGN_OR_RETURN(file, disk_.Open(path, Disk::Mode::kCreate));
    RETURN_IF_ERROR((*file)->Truncate(0));
  }
  return file;
}

Result<uint32_t> DirectoryStore::Put(const ObjectName& name, const BufferList& data) {
  const size_t size = TotalSize(data);
  if (size > kMaxObjectData) return Fail(ObjectTooLarge(name));
  Trailer trailer = MakeTrailer(data);

  open_.Erase(name);
  ASSIGN_OR_RETURN(auto file, CreateEmpty(name, trailer));
  if (file == nullptr) return trailer.digest;
  auto object = std::make_shared<OpenObject>();
  ASSIGN_OR_RETURN(object->table, ParseTrailer(size + trailer.bytes.size(), trailer.bytes));
  ToggleNameTag(object->name_tag = NameTag(name), &trailer.bytes);
  Status s = size < kDirectFrom ? WriteSmall(*file, data, trailer.bytes)
                                : WriteLarge(*file, data, size, trailer.bytes);
  if (!s.ok()) {
    file.reset();
    (void)disk_.Remove(Path(name));  // Best effort: a file without a footer is not a valid object.
    return Fail(s.code(), fmt::format("failed to store object {}: {}", name.ToString(), s.message()));
  }
  // The file stays open for the sync that follows, and for readers.
  object->file = std::move(file);
  open_.Insert(name, std::move(object));
  return trailer.digest;
}

Status DirectoryStore::SyncOne(const ObjectName& name) {
  if (auto object = open_.Find(name)) return object->file->Sync();
  ASSIGN_OR_RETURN(auto file, disk_.Open(Path(name), Disk::Mode::kRead));
  return file->Sync();
}

Status DirectoryStore::SyncEach(std::span<const ObjectName> names, bool root) {
  std::set<uint64_t> dirs;
  for (const auto& name : names) {
    RETURN_IF_ERROR(SyncOne(name));
    dirs.insert(DirOf(name));
  }
  for (uint64_t dir : dirs) RETURN_IF_ERROR(disk_.SyncDir(DirPath(dir)));
  return root ? disk_.SyncDir(dir_) : Status();
}

// Reads the object back and, if it is intact, replaces its file by a new, synced one.
Status DirectoryStore::Rewrite(const ObjectName& name) {
  open_.Erase(name);
  ASSIGN_OR_RETURN(const std::string bytes, disk_.ReadWholeFile(Path(name), kMaxObjectFile));
  auto table = ParseTrailer(bytes.size(), bytes);
  if (!table) return Damaged(name, "after a failed sync, " + table.error().message());
  if (uint64_t at = table->FindDamage(0, bytes.data(), table->data_bytes); at != ~uint64_t{0}) {
    return Damaged(name, fmt::format("after a failed sync, wrong checksum at offset {}", at));
  }
  const std::string fresh = Path(name) + ".new";
  {
    ASSIGN_OR_RETURN(auto file, disk_.Open(fresh, Disk::Mode::kCreate));
    RETURN_IF_ERROR(file->Truncate(0));
    RETURN_IF_ERROR(file->Write(0, bytes));
    RETURN_IF_ERROR(file->Sync());
  }
  RETURN_IF_ERROR(disk_.Rename(fresh, Path(name)));
  MutexLock lock(suspects_mu_);
  suspects_.erase(name);
  return {};
}

Status DirectoryStore::Sync(std::span<const ObjectName> names) {
  if (names.empty()) return {};
  std::vector<ObjectName> suspects;
  {
    MutexLock lock(suspects_mu_);
    if (suspects_.size() > kMaxSuspects) {
      return {Code::kIo, fmt::format("{} in {} failed to sync; check the disk",
                                     CountOf(suspects_.size(), "object"), dir_)};
    }
    if (!suspects_.empty()) {
      for (const ObjectName& name : names) {
        if (suspects_.contains(name)) suspects.push_back(name);
      }
    }
  }
  uint64_t dirs_created, dirs_synced;
  {
    MutexLock lock(dirs_mu_);
    dirs_created = dirs_created_;
    dirs_synced = dirs_synced_;
  }
  Status result;
  for (const auto& name : suspects) {
    if (result.ok()) result = Rewrite(name);
  }
  if (result.ok()) {
    const auto root = names.size() > kDirectorySyncOneByOne && !failed_ ? Root() : nullptr;
    result = root != nullptr ? root->SyncFileSystem() : SyncEach(names, dirs_created != dirs_synced);
  }
  if (result.ok()) {
    MutexLock lock(dirs_mu_);
    dirs_synced_ = std::max(dirs_synced_, dirs_created);
    return {};
  }
  failed_ = true;
  MutexLock lock(suspects_mu_);
  suspects_.insert(names.begin(), names.end());
  return {result.code() == Code::kNotFound ? Code::kIo : result.code(),
          fmt::format("failed to sync objects in {}: {}", dir_, ErrorText(result))};
}

Result<std::shared_ptr<const OpenObject>> DirectoryStore::Open(const ObjectName& name) {
  if (auto object = open_.Find(name)) return object;
  auto fresh = std::make_shared<OpenObject>();
  auto opened = disk_.Open(Path(name), Disk::Mode::kRead);
  if (!opened) {
    if (opened.error().code() != Code::kNotFound) return Fail(opened.error());
    return Fail(Code::kNotFound, fmt::format("object {} does not exist at {}", name.ToString(), Path(name)));
  }
  fresh->file = *std::move(opened);
  ASSIGN_OR_RETURN(const uint64_t file_bytes, fresh->file->Size());
  std::string tail(std::min<uint64_t>(file_bytes, kMaxTrailerBytes), '\0');
  ASSIGN_OR_RETURN(const size_t got, fresh->file->Read(file_bytes - tail.size(), tail.data(), tail.size()));
  tail.resize(got);
  ToggleNameTag(fresh->name_tag = NameTag(name), &tail);
  auto table = ParseTrailer(file_bytes, tail);
  if (!table) {
    if (table.error().code() != Code::kCorrupt) return Fail(WithObjectName(name, table.error()));
    return Fail(Damaged(name, table.error().message()));
  }
  fresh->table = *std::move(table);
  open_.Insert(name, fresh);
  return fresh;
}

Result<std::shared_ptr<const OpenObject>> DirectoryStore::OpenFor(const ObjectName& name, uint32_t digest) {
  ASSIGN_OR_RETURN(auto object, Open(name));
  if (const uint32_t tag = NameTag(name); tag != 0 ? object->name_tag == tag : object->table.digest == digest)
    return object;
  open_.Erase(name);  // A repaired file is then picked up without a restart.
  return Fail(Damaged(name, "its digest does not match the metadata"));
}

// Reads and verifies `n` bytes that start at checksum unit `first` and end at the end of a unit or of the
// data.
Status DirectoryStore::ReadUnits(const ObjectName& name, const OpenObject& object, uint64_t first, char* out,
                                 size_t n) {
  auto got = n < kDirectFrom || name.hint.repeated ? object.file->Read(first * kChecksumUnit, out, n)
                                                   : object.file->ReadDirect(first * kChecksumUnit, out, n);
  if (!got) return WithObjectName(name, got.error());
  uint64_t at = *got < n ? first * kChecksumUnit + *got : object.table.FindDamage(first, out, n);
  if (at == ~uint64_t{0}) return {};
  open_.Erase(name);
  return Damaged(name, fmt::format("{} at offset {}", *got < n ? "truncated" : "wrong checksum", at));
}

Status DirectoryStore::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  ASSIGN_OR_RETURN(auto object, OpenFor(name, digest));
  const uint64_t size = object->table.data_bytes;
  if (offset > size || n > size - offset) {
    return Damaged(name, fmt::format("a read up to offset {} exceeds its size of {}", offset + n, size));
  }
  if (n == 0) return {};
  const uint64_t end = offset + n;
  uint64_t begin = offset / kChecksumUnit * kChecksumUnit;  // The checksum units that cover the read.
  uint64_t stop = std::min(size, UnitsOf(end) * kChecksumUnit);
  if (begin == offset && stop == end) return ReadUnits(name, *object, begin / kChecksumUnit, out, n);

  std::vector<char> bounce(std::min<uint64_t>(stop - begin, kBounce));
  if (stop - begin <= kBounce) {
    RETURN_IF_ERROR(ReadUnits(name, *object, begin / kChecksumUnit, bounce.data(), stop - begin));
    std::memcpy(out, bounce.data() + (offset - begin), n);
    return {};
  }
  if (begin < offset) {
    RETURN_IF_ERROR(ReadUnits(name, *object, begin / kChecksumUnit, bounce.data(), kChecksumUnit));
    const size_t head = begin + kChecksumUnit - offset;
    std::memcpy(out, bounce.data() + (offset - begin), head);
    out += head;
    begin += kChecksumUnit;
  }
  const uint64_t last =
      stop == end
          ? stop
          : end / kChecksumUnit * kChecksumUnit;  // The end of the units that are read directly into `out`.
  RETURN_IF_ERROR(ReadUnits(name, *object, begin / kChecksumUnit, out, last - begin));
  if (last < end) {
    RETURN_IF_ERROR(ReadUnits(name, *object, last / kChecksumUnit, bounce.data(), stop - last));
    std::memcpy(out + (last - begin), bounce.data(), end - last);
  }
  return {};
}

Status DirectoryStore::Delete(const ObjectName& name) {
  open_.Erase(name);
  {
    MutexLock lock(suspects_mu_);
    suspects_.erase(name);
  }
  Status s = disk_.Remove(Path(name));
  return s.code() == Code::kNotFound ? Status() : s;
}

Status DirectoryStore::DeleteMany(std::span<const ObjectName> names) {
  RETURN_IF_ERROR(ObjectStore::DeleteMany(names));
  std::set<uint64_t> dirs;
  for (const ObjectName& name : names) dirs.insert(DirOf(name));
  for (const uint64_t dir : dirs) {
    if (Status s = disk_.SyncDir(DirPath(dir)); !s.ok() && s.code() != Code::kNotFound) return s;
  }
  return {};
}

Result<ObjectStat> DirectoryStore::Stat(const ObjectName& name) {
  ASSIGN_OR_RETURN(auto object, Open(name));
  return ObjectStat{.size = object->table.data_bytes, .digest = object->table.digest};
}

Status DirectoryStore::ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) {
  uint64_t unknown = 0;
  std::vector<uint64_t> dirs;
  ASSIGN_OR_RETURN(const auto entries, disk_.List(dir_));
  for (const auto& entry : entries) {
    uint64_t dir;
    if (entry.starts_with("curvefs.json")) continue;  // The ownership marker of a shared directory.
    if (!ParseDir(entry, &dir)) {
      ++unknown;
    } else if (dir >= from.value / kObjectsPerDir) {
      dirs.push_back(dir);
    }
  }
  std::ranges::sort(dirs);
  bool keep_going = true;
  for (uint64_t dir : dirs) {
    if (!keep_going) break;
    ASSIGN_OR_RETURN(const auto files, disk_.List(DirPath(dir)));
    std::vector<ObjectName> names;
    for (const auto& file : files) {
      auto name = ObjectName::Parse(file);
      if (!name || DirOf(*name) != dir) {
        ++unknown;
      } else if (name->object_id >= from) {
        names.push_back(*name);
      }
    }
    std::ranges::sort(names);
    for (size_t i = 0; i < names.size() && keep_going; ++i) keep_going = visit({.name = names[i]});
  }
  if (foreign != nullptr) *foreign = unknown;
  return {};
}

}  // namespace

std::string DirectoryStorePath(const ObjectName& name) {
  return FanOutName(DirOf(name)) + "/" + name.ToString();
}

std::unique_ptr<ObjectStore> MakeDirectoryStore(Disk& disk, std::string dir, size_t open_files) {
  return std::make_unique<DirectoryStore>(
      disk, std::move(dir), open_files == 0 ? OpenFilesLimit() : open_files, /*replaces=*/false);
}

std::unique_ptr<ObjectStore> MakeTimedDirectoryStore(Disk& disk, std::string dir, Duration timeout) {
  auto timed =
      std::make_unique<TimedDisk>(disk, dir, DiskTimeouts{.full = timeout}, TimedCalls::Use::kRequired);
  Disk& used = *timed;
  return std::make_unique<DirectoryStore>(used, std::move(dir), OpenFilesLimit(), /*replaces=*/false,
                                          std::move(timed));
}

std::unique_ptr<ObjectStore> MakeCacheDirectoryStore(Disk& disk, std::string dir, size_t open_files) {
  return std::make_unique<DirectoryStore>(disk, std::move(dir), open_files, /*replaces=*/true);
}

}  // namespace curvefs::store
