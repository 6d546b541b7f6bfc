#include "client/local_state/fs_dir.h"

#include <absl/strings/str_split.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <string>
#include <vector>

#include "common/base/directory_id.h"
#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/layout.h"
#include "common/base/private_path.h"
#include "common/base/toml.h"
#include "common/base/uuid.h"
#include "store/cloud/location.h"
#include "store/codec/data_key.h"
#include "store/volume/block_device.h"

namespace curvefs::fs {
namespace {

constexpr std::string_view kDescriptionFile = "/curvefs.toml";
constexpr std::string_view kLockFile = "/LOCK";
constexpr std::array<std::string_view, 3> kStates = {"making", "loading", "ready"};  // Indexed by State.
constexpr std::pair<const char*, std::string StoreUrl::*> kStoreUrlKeys[] = {
    {"data", &StoreUrl::data},
    {"s3_endpoint", &StoreUrl::s3_endpoint},
    {"s3_region", &StoreUrl::s3_region},
    {"s3_style", &StoreUrl::s3_style},
    {"s3_ca", &StoreUrl::s3_ca},
    {"s3_sse", &StoreUrl::s3_sse},
    {"s3_storage_class", &StoreUrl::s3_storage_class}};

// A directory counts as empty if it contains only what a new ext4 file system or an interrupted creation
// leaves.
bool IsIgnorableEntry(const std::string& name) {
  return name == "lost+found" || name == "LOCK" || name == "curvefs.toml.tmp";
}

std::string Quoted(std::string_view text) {
  std::string out = "\"";
  for (char c : text) {
    auto byte = static_cast<unsigned char>(c);
    if (byte < 0x20 || byte >= 0x7f) {
      c = '_';
    } else if (c == '"' || c == '\\') {
      out += '\\';
    }
    out += c;
  }
  return out + '"';
}

std::string FormatLockHolder(const DirLockHolder& user) {
  return fmt::format("pid {}\ncommand {}\nmount_point {}\n", user.pid, user.command, user.mount_point);
}

DirLockHolder ParseLockHolder(std::string_view text) {
  DirLockHolder user;
  for (const auto line : absl::StrSplit(std::string(text), '\n')) {
    const std::pair<std::string, std::string> words = absl::StrSplit(line, absl::MaxSplits(' ', 1));
    const auto& [key, value] = words;
    if (key == "pid") user.pid = std::strtoll(value.c_str(), nullptr, 10);
    if (key == "command") user.command = value;
    if (key == "mount_point") user.mount_point = value;
  }
  return user;
}

std::string DescribeLockHolder(const DirLockHolder& user) {
  std::string text = user.pid == 0 ? "another process" : "process " + std::to_string(user.pid);
  if (!user.command.empty()) text += " (curvefs " + user.command + ")";
  if (!user.mount_point.empty()) text += ", mounted at " + user.mount_point;
  return text;
}

Status ValidateStoreUrl(const StoreUrl& url) {
  if (url.data.empty() || store::IsVolumeUrl(url.data)) return {};
  ASSIGN_OR_RETURN(auto location, store::cloud::Location::Parse(url.data));
  ASSIGN_OR_RETURN(auto endpoint, store::cloud::Endpoint::Parse(url.s3_endpoint, location.provider));
  return {};
}

}  // namespace

std::string FormatDescription(const FsDescription& d) {
  std::string text =
      "# This directory holds a CurveFS file system. Mount it with: curvefs mount --standalone DIR MNT\n"
      "# Do not edit or remove the files in it.\n";
  text += fmt::format("format = {}\nuuid = {}\nname = {}\nengine = {}\nchunk_size = {}\nblock_size = {}\n",
                      d.format, Quoted(d.uuid), Quoted(d.name), Quoted(EngineName(d.engine)), d.chunk_size,
                      d.block_size);
  const StoreUrl& p = d.url;
  if (store::IsVolumeUrl(p.data)) text += "data = " + Quoted(p.data) + "\n";
  if (p.in_s3()) {
    for (const auto& [key, field] : kStoreUrlKeys) text += fmt::format("{} = {}\n", key, Quoted(p.*field));
  }
  if (d.compress != store::Compression::kNone) {
    text += "compress = " + Quoted(store::CompressionName(d.compress)) + "\n";
  }
  if (!d.wrapped_key.empty()) text += "wrapped_key = " + Quoted(d.wrapped_key) + "\n";
  if (d.store_generation != 0) text += "store_generation = " + std::to_string(d.store_generation) + "\n";
  if (!d.directory_id.empty()) text += "directory_id = " + Quoted(d.directory_id) + "\n";
  text += "state = " + Quoted(kStates[static_cast<size_t>(d.state)]) + "\n";
  return text;
}

Result<FsDescription> ParseDescription(std::string_view text, const std::string& path) {
  toml::parse_result parsed = toml::parse(text);
  auto damaged = [&](const std::string& what) {
    return Fail(Code::kCorrupt, fmt::format("{} is damaged ({}); restore it from a backup", path, what));
  };
  if (!parsed) return damaged(std::string(parsed.error().description()));
  const toml::table& table = parsed.table();
  auto format = table["format"].value<int64_t>();
  if (!format || *format < 1) return damaged("no format version");
  if (*format > kDirFormatWithCuts) {
    return Fail(
        Code::kUnsupportedVersion,
        fmt::format("{}: the file system has format {}, but this program supports formats up to {}; use "
                    "the version of curvefs that created it, or a newer one",
                    path, *format, kDirFormatWithCuts));
  }
  for (const char* key : {"uuid", "name", "engine", "data", "s3_endpoint", "s3_region", "s3_style", "s3_ca",
                          "s3_sse", "s3_storage_class", "compress", "wrapped_key", "state"}) {
    // A value of the wrong type must not be treated as absent, which could select the wrong data store.
    if (table.contains(key) && !table[key].is_string())
      return damaged(fmt::format("{} is not a string", key));
  }
  FsDescription d;
  d.format = static_cast<uint32_t>(*format);
  d.uuid = table["uuid"].value_or(std::string());
  d.name = table["name"].value_or(std::string());
  d.chunk_size = table["chunk_size"].value_or(uint64_t{0});
  d.block_size = table["block_size"].value_or(uint64_t{0});
  for (const auto& [key, field] : kStoreUrlKeys) d.url.*field = table[key].value_or(std::string());
  auto compress = store::ParseCompression(table["compress"].value_or(std::string("none")));
  if (!compress) return damaged(compress.error().message());
  d.compress = *compress;
  if (Status url = ValidateStoreUrl(d.url); !url.ok()) return damaged(url.message());
  d.wrapped_key = table["wrapped_key"].value_or(std::string());
  if (auto with = store::WrappedWith(d.wrapped_key); !d.wrapped_key.empty() && !with)
    return damaged(with.error().message());
  d.store_generation = table["store_generation"].value_or(uint64_t{0});
  d.directory_id = table["directory_id"].value_or(std::string());
  auto state = std::ranges::find(kStates, table["state"].value_or(std::string()));
  if (state == kStates.end()) return damaged("no valid state");
  d.state = static_cast<FsDescription::State>(state - kStates.begin());
  auto engine = ParseEngine(table["engine"].value_or(std::string()));
  if (!engine) return damaged(engine.error().message());
  d.engine = *engine;
  if (!UuidBytes(d.uuid)) return damaged("no valid uuid");
  if (Layout::Make(d.block_size, d.chunk_size) != Layout{d.block_size, d.chunk_size} ||
      (d.chunk_size != kChunkSize && InjectedBug("restored_layout_refused"))) {
    return damaged(fmt::format("unsupported chunk size {} or block size {}", d.chunk_size, d.block_size));
  }
  return d;
}

Result<std::unique_ptr<FsDir>> FsDir::Open(Disk& disk, std::string path, Create create,
                                           const FsDescription& fresh, const DirLockHolder& user,
                                           bool read_only) {
  while (path.size() > 1 && path.back() == '/') path.pop_back();
  std::unique_ptr<FsDir> dir(new FsDir(disk, std::move(path)));
  const std::string& name = dir->dir_;
  ASSIGN_OR_RETURN(bool exists, disk.Exists(name));
  bool described = false;
  if (exists) {
    // This check precedes locking, so that no LOCK file is left in an unrelated directory.
    ASSIGN_OR_RETURN(std::vector<std::string> names, disk.List(name));
    described = std::ranges::find(names, kDescriptionFile.substr(1)) != names.end();
    auto other = std::ranges::find_if_not(names, IsIgnorableEntry);
    if (!described && other != names.end()) {
      if (create == Create::kNo || read_only)
        return Fail(Code::kNotFound,
                    fmt::format("{} is not a CurveFS file system (it contains '{}')", name, *other));
      return Fail(Code::kExists,
                  fmt::format("{} is not a CurveFS file system and not empty (it contains '{}'); "
                              "give an empty or a new directory",
                              name, *other));
    }
  }
  if (!described && (create == Create::kNo || read_only)) {
    return Fail(
        Code::kNotFound,
        fmt::format("{0} holds no CurveFS file system; 'curvefs mount --standalone {0} MNT' creates one",
                    name));
  }
  if (!exists) {
    RETURN_IF_ERROR(MakePrivateDirectory(disk, name));
    RETURN_IF_ERROR(disk.SyncDir(ParentDirectory(name)));
  }
  // There may be millions of objects, so the check stops at the directories that contain them.
  RETURN_IF_ERROR(CheckPrivateDirectory(disk, name, {.skip = "objects"}));
  RETURN_IF_ERROR(CheckPrivateDirectory(disk, dir->objects_dir(), {.follow_link = false, .depth = 1}));
  RETURN_IF_ERROR(dir->AcquireLock(user, read_only));
  RETURN_IF_ERROR(dir->ReadOrCreate(create, fresh, read_only));
  return dir;
}

Status FsDir::AcquireLock(const DirLockHolder& user, bool read_only) {
  read_only_ = read_only;
  const std::string path = dir_ + std::string(kLockFile);
  const bool shares = read_only && user.shares_reading && disk_.Exists(path).value_or(false);
  auto lock = shares ? Fail(Code::kReadOnly) : disk_.Lock(path);
  if (!lock) {
    Code code = lock.error().code();
    if (read_only &&
        (code == Code::kReadOnly || code == Code::kAccessDenied || code == Code::kNotPermitted)) {
      // Another process may have write access to the same directory, so a shared lock is still needed.
      auto reads = disk_.LockShared(path);
      if (reads) shared_lock_ = *std::move(reads);
      code = reads ? Code::kOk : reads.error().code();
      if (code != Code::kBusy) return {};
    }
    if (code != Code::kBusy) return lock.error();
    auto holder = ReadLockHolder(disk_, dir_);
    if (holder && holder->command == "library") {
      return {Code::kBusy,
              fmt::format("{} is in use by {}; disconnect that client first, or open all clients read-only",
                          dir_, DescribeLockHolder(*holder))};
    }
    return {Code::kBusy, fmt::format("{} is in use by {}; unmount it first with 'curvefs umount MNT'", dir_,
                                     DescribeLockHolder(holder ? *holder : DirLockHolder{}))};
  }
  lock_ = *std::move(lock);
  if (auto crashed = ReadLockHolder(disk_, dir_)) crashed_holder_ = *std::move(crashed);
  const std::string text = FormatLockHolder(user);
  Status written = lock_->Write(0, text);
  if (written.ok()) written = lock_->Truncate(text.size());
  if (written.ok() && !read_only) written = lock_->Sync();
  // Mounting must work on a full disk, because the user needs the mount to delete files.
  return read_only || written.code() == Code::kNoSpace ? Status() : written;
}

Status FsDir::ReadOrCreate(Create create, const FsDescription& fresh, bool read_only) {
  const std::string path = dir_ + std::string(kDescriptionFile);
  ASSIGN_OR_RETURN(bool exists, disk_.Exists(path));
  if (exists) {
    ASSIGN_OR_RETURN(std::string text, disk_.ReadWholeFile(path, 1 << 20));
    ASSIGN_OR_RETURN(description_, ParseDescription(text, path));
    if (description_.state == FsDescription::State::kLoading) {
      if (create == Create::kOrResume && description_.uuid == fresh.uuid) return {};
      return {Code::kExists, dir_ +
                                 " holds an unfinished 'curvefs restore' or 'curvefs load'; repeat the "
                                 "restore, or remove the directory and repeat the load"};
    }
    if (create == Create::kOrResume) create = Create::kMustBeEmpty;
    if (create == Create::kMustBeEmpty) {
      // A first mount that fails leaves only a description, whose identity and settings must not be used.
      const auto metadata = disk_.List(meta_dir());
      if (description_.ready() || !metadata || !metadata->empty())
        return {Code::kExists,
                dir_ + " already holds a CurveFS file system; give an empty or a new directory"};
    }
    if (!description_.ready() && (read_only || create == Create::kNo)) {
      return {Code::kNotFound,
              fmt::format("the creation of {} was interrupted; mount it read-write once to finish it", dir_)};
    }
  }
  if (!exists || create == Create::kMustBeEmpty) {
    description_ = fresh;
    if (description_.directory_id.empty()) description_.directory_id = DirectoryId(disk_, dir_);
    RETURN_IF_ERROR(Save());
  }
  if (!description_.ready()) {
    RETURN_IF_ERROR(disk_.MakeDir(meta_dir()));
    if (description_.url.data.empty()) RETURN_IF_ERROR(disk_.MakeDir(objects_dir()));
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
  }
  return {};
}

Status FsDir::Save() {
  return disk_.WriteFileAtomically(dir_ + std::string(kDescriptionFile), FormatDescription(description_));
}

Status FsDir::SetStoreUrl(const StoreUrl& url) {
  description_.url = url;
  return Save();
}

Status FsDir::SetWrappedKey(std::string wrapped_key) {
  description_.wrapped_key = std::move(wrapped_key);
  return Save();
}

std::string FsDir::CopyId() const {
  std::string id = DirectoryId(disk_, dir_);
  return description_.directory_id.empty() || description_.directory_id == id ? std::string() : id;
}

Status FsDir::RaiseFormat(uint32_t format) {
  const MutexLock lock(save_mu_);
  if (description_.format >= format) return {};
  const uint32_t before = std::exchange(description_.format, format);
  const Status s = Save();
  if (!s.ok()) description_.format = before;
  return s;
}

Status FsDir::SetStoreGeneration(uint64_t generation, bool adopt) {
  const MutexLock lock(save_mu_);
  FsDescription changed = description_;
  changed.store_generation = generation;
  if (adopt) changed.directory_id = DirectoryId(disk_, dir_);
  RETURN_IF_ERROR(
      disk_.WriteFileAtomically(dir_ + std::string(kDescriptionFile), FormatDescription(changed)));
  description_.store_generation = generation;
  description_.directory_id = std::move(changed.directory_id);
  return {};
}

Result<uint64_t> FsDir::AdvanceStoreGeneration(uint64_t minimum, uint32_t step) {
  const MutexLock lock(save_mu_);
  if (step == 0 || description_.store_generation < minimum) return description_.store_generation;
  FsDescription changed = description_;
  changed.store_generation += step;
  RETURN_IF_ERROR(
      disk_.WriteFileAtomically(dir_ + std::string(kDescriptionFile), FormatDescription(changed)));
  return description_.store_generation = changed.store_generation;
}

Status FsDir::MarkReady() {
  description_.state = FsDescription::State::kReady;
  return Save();
}

Status FsDir::MarkCopy(bool is_copy) {
  if (is_copy) return disk_.WriteFileAtomically(dir_ + "/copy", "");
  return IsMarkedCopy() ? disk_.Remove(dir_ + "/copy") : Status();
}

bool FsDir::IsMarkedCopy() const {
  return disk_.Exists(dir_ + "/copy").value_or(true);
}

Status FsDir::MarkClean() {
  if (lock_ == nullptr) return {};
  const bool crash_handled = !read_only_ && (recovered_ || !description_.url.in_s3());
  if (crash_handled || crashed_holder_.pid == 0) return lock_->Truncate(0);
  const std::string text = FormatLockHolder(crashed_holder_);
  RETURN_IF_ERROR(lock_->Write(0, text));
  return lock_->Truncate(text.size());
}

Result<DirLockHolder> FsDir::ReadLockHolder(Disk& disk, const std::string& dir) {
  ASSIGN_OR_RETURN(std::string text, disk.ReadWholeFile(dir + std::string(kLockFile), 64 << 10));
  if (text.empty()) return Fail(Code::kNotFound);
  return ParseLockHolder(text);
}

}  // namespace curvefs::fs
