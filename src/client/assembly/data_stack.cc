#include "client/assembly/data_stack.h"

#include <absl/strings/str_join.h>

#include <algorithm>
#include <utility>

#include "client/features/cache_group/cache_lender.h"
#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "store/cache/borrowed_cache.h"
#include "store/codec/data_key.h"

namespace curvefs::fs {
namespace {

constexpr size_t kMaxSecretFile = 64 << 10;
constexpr size_t kMaxMark = 1 << 20;
constexpr std::string_view kMarkLine = "cache_dir ";

std::string MarkPath(const FsDir& dir) {
  return dir.path() + "/writeback";
}

// Returns the cache directories that DIR/writeback lists, or none if the file does not exist.
Result<std::vector<std::string>> ReadWritebackMark(Disk& disk, const FsDir& dir) {
  ASSIGN_OR_RETURN(const bool there, disk.Exists(MarkPath(dir)));
  if (!there) return std::vector<std::string>();
  ASSIGN_OR_RETURN(const std::string text, disk.ReadWholeFile(MarkPath(dir), kMaxMark));
  auto dirs = ParseWritebackMark(text);
  if (!dirs) return Fail(Code::kCorrupt, MarkPath(dir) + ": " + dirs.error().message());
  return dirs;
}

Status ExtendWritebackMark(Disk& disk, const FsDir& dir, std::vector<std::string> dirs) {
  ASSIGN_OR_RETURN(const auto before, ReadWritebackMark(disk, dir));
  for (const std::string& d : before) {
    if (std::ranges::find(dirs, d) == dirs.end()) dirs.push_back(d);
  }
  if (before == dirs) return {};
  return disk.WriteFileAtomically(MarkPath(dir), FormatWritebackMark(dirs));
}

// Checks that each directory in `marked` is among those `given` and still exists.
Status CheckMarkedDirs(Disk& disk, const FsDir& dir, const std::vector<std::string>& marked,
                       const std::vector<std::string>& given) {
  for (const std::string& d : marked) {
    if (std::ranges::find(given, d) == given.end()) {
      return {Code::kInvalid,
              fmt::format("{0} has pending uploads in the cache directories {1}; mount it with "
                          "--cache-dir {1} until they are uploaded",
                          dir.path(), absl::StrJoin(marked, ":"))};
    }
    const std::string write = d + "/" + dir.description().uuid + "/write";
    ASSIGN_OR_RETURN(const bool there, disk.Exists(write));
    if (!there) {
      return {Code::kNotFound,
              fmt::format(
                  "{} has pending uploads in {}, which does not exist; mount the cache disk first. If the "
                  "disk is lost, remove {} and run 'curvefs fsck' to list the files that lost data",
                  dir.path(), write, MarkPath(dir))};
    }
  }
  return {};
}

}  // namespace

bool WarnIfUploadsPending(Disk& disk, const FsDir& dir) {
  const auto dirs = ReadWritebackMark(disk, dir);
  if (!dirs || dirs->empty()) return false;
  LogWarning(
      "the file system has pending uploads; a copy lacks their data until it is mounted with this "
      "--cache-dir",
      {{"fs", dir.path()}, {"cache_dir", absl::StrJoin(*dirs, ":")}});
  return true;
}

std::string FormatWritebackMark(const std::vector<std::string>& cache_dirs) {
  std::string text = "# These cache directories may hold objects that have not been uploaded yet.\n";
  for (const std::string& dir : cache_dirs) text += std::string(kMarkLine) + dir + "\n";
  return text;
}

Result<std::vector<std::string>> ParseWritebackMark(std::string_view text) {
  std::vector<std::string> dirs;
  while (!text.empty()) {
    const size_t end = text.find('\n');
    if (end == text.npos) return Fail(Code::kCorrupt, "the last line is truncated");
    const std::string_view line = text.substr(0, end);
    text.remove_prefix(end + 1);
    if (line.starts_with('#')) continue;
    if (!line.starts_with(kMarkLine) || line.size() == kMarkLine.size()) {
      return Fail(Code::kCorrupt, fmt::format("malformed line '{}'", line));
    }
    dirs.emplace_back(line.substr(kMarkLine.size()));
  }
  return dirs;
}

Result<Secret> ReadSecret(Disk& disk, const std::string& passphrase_file, const std::string& rsa_file,
                          const char* environment) {
  Secret secret;
  if (!passphrase_file.empty() && !rsa_file.empty()) {
    return Fail(Code::kInvalid, "give either --encrypt-passphrase-file or --encrypt-rsa-key, not both");
  }
  if (!rsa_file.empty()) {
    ASSIGN_OR_RETURN(secret.rsa_pem, disk.ReadWholeFile(rsa_file, kMaxSecretFile));
    if (secret.rsa_pem.empty()) return Fail(Code::kInvalid, rsa_file + " is empty");
    return secret;
  }
  if (passphrase_file.empty()) {
    if (environment != nullptr) secret.passphrase = environment;
    secret.from_environment = secret.given();
    return secret;
  }
  ASSIGN_OR_RETURN(secret.passphrase, disk.ReadWholeFile(passphrase_file, kMaxSecretFile));
  while (secret.passphrase.ends_with('\n') || secret.passphrase.ends_with('\r')) secret.passphrase.pop_back();
  if (secret.passphrase.empty()) return Fail(Code::kInvalid, passphrase_file + " contains no passphrase");
  return secret;
}

Status InitCodecs(const DataStackOptions& options, FsDescription* fresh, std::optional<DataKey>* key) {
  const ForkGuard guard;
  fresh->compress = options.compress.value_or(store::Compression::kNone);
  if (!options.secret.given()) return {};
  ASSIGN_OR_RETURN(*key, DataKey::Random());
  auto wrapped = options.secret.passphrase.empty()
                     ? store::WrapWithRsa(**key, fresh->uuid, options.secret.rsa_pem)
                     : store::WrapWithPassphrase(**key, fresh->uuid, options.secret.passphrase);
  if (!wrapped) return wrapped.error();
  fresh->wrapped_key = *std::move(wrapped);
  return {};
}

Result<std::optional<DataKey>> UnwrapDataKey(const StackOwner& owner, const Secret& secret, bool needed) {
  const ForkGuard guard;
  const FsDescription& d = owner.fs;
  if (d.wrapped_key.empty()) {
    if (!secret.given()) return std::nullopt;
    if (secret.from_environment) {
      LogWarning("ignoring the encryption key in the environment because the file system is not encrypted",
                 {{"fs", owner.name}});
      return std::nullopt;
    }
    return Fail(Code::kInvalid,
                fmt::format("{} was created without encryption; omit the passphrase or key. To encrypt the "
                            "data, create a new file system and copy the files",
                            owner.name));
  }
  const std::string& wrapped = secret.wrapped_key.empty() ? d.wrapped_key : secret.wrapped_key;
  auto with = store::WrappedWith(wrapped);
  if (!with)
    return Fail(with.error().code(),
                fmt::format("cannot read the wrapped key of {}: {}", owner.name, with.error().message()));
  const bool by_passphrase = *with == "passphrase";
  const std::string& given = by_passphrase ? secret.passphrase : secret.rsa_pem;
  if (given.empty()) {
    if (!needed && (!secret.given() || secret.from_environment)) return std::nullopt;
    if (!by_passphrase) {
      return Fail(
          Code::kAccessDenied,
          fmt::format("{} is encrypted; give its private RSA key with --encrypt-rsa-key PEM", owner.name));
    }
    return Fail(
        Code::kAccessDenied,
        fmt::format("{} is encrypted; give its passphrase with --encrypt-passphrase-file FILE, or in the "
                    "environment as {}",
                    owner.name, kPassphraseVariable));
  }
  auto key = store::Unwrap(wrapped, d.uuid, given);
  if (!key) return Fail(key.error().code(), owner.name + ": " + key.error().message());
  return std::optional(*std::move(key));
}

Result<DataStack> MakeDataStack(Disk& disk, const StackOwner& owner,
                                std::unique_ptr<store::ObjectStore> store, const DataStackOptions& options,
                                StackUse use, const std::optional<DataKey>& key) {
  const FsDescription& d = owner.fs;
  const bool mounts = use == StackUse::kMount || use == StackUse::kMountReadOnly;
  if (options.compress && *options.compress != d.compress) {
    return Fail(Code::kInvalid,
                fmt::format("{} was created with --compress {}, which cannot be changed; omit --compress",
                            owner.name, store::CompressionName(d.compress)));
  }
  std::optional<DataKey> data_key = key;
  if (!data_key) {
    ASSIGN_OR_RETURN(data_key, UnwrapDataKey(owner, options.secret, mounts && options.needs_key));
  }
  std::vector<std::string> marked;
  if (owner.dir != nullptr) {
    ASSIGN_OR_RETURN(marked, ReadWritebackMark(disk, *owner.dir));
    TimedDisk timed(disk, absl::StrJoin(marked, ":"), options.disk_timeouts, TimedCalls::Use::kRequired);
    RETURN_IF_ERROR(CheckMarkedDirs(timed, *owner.dir, marked, mounts ? options.cache_dirs : marked));
  }
  const std::vector<std::string>& dirs = mounts ? options.cache_dirs : marked;

  DataStack stack;
  stack.objects = std::move(store);
  stack.key = data_key;
  if (options.add_group && !options.serves_group) stack.objects = options.add_group(std::move(stack.objects));
  if (!dirs.empty()) {
    store::DiskCacheOptions cache;
    cache.dirs = dirs;
    cache.uuid = d.uuid;
    cache.size_bytes = options.cache_bytes;
    cache.free_space_ratio = options.free_space_ratio;
    cache.writeback = options.writeback && use == StackUse::kMount;
    cache.timeouts = options.disk_timeouts;
    cache.serves_group = options.serves_group;
    cache.read_only = use == StackUse::kCheck;
    cache.pending_only = !mounts;
    cache.upload_threads = use == StackUse::kMount ? options.upload_threads : 0;
    cache.before_writeback = owner.before_writeback;
    if (owner.dir != nullptr)
      cache.before_writeback = [&disk, dir = owner.dir, dirs] {
        return ExtendWritebackMark(disk, *dir, dirs);
      };
    auto opened = store::DiskCacheStore::Open(disk, std::move(stack.objects), std::move(cache));
    if (opened) {
      stack.cache = opened->get();
      stack.objects = *std::move(opened);
    }
    if (options.serves_group) stack.objects = options.add_group(std::move(stack.objects));
    const std::string home = dirs.front() + "/" + d.uuid;
    if (opened) {
      if (options.lend_cache && mounts) stack.objects = group::LendCache(std::move(stack.objects), home);
    } else if (opened.error().code() == Code::kBusy && options.borrow_busy_cache) {
      Log(options.writeback ? LogLevel::kWarning : LogLevel::kInfo,
          "another client owns the disk cache; this one reads through it, and writes directly to the store",
          {{"cache_dir", absl::StrJoin(dirs, ":")}});
      stack.objects = group::ReadThroughOwner(std::move(stack.objects), home);
      ASSIGN_OR_RETURN(stack.objects, store::BorrowDiskCache(disk, std::move(stack.objects), dirs, d.uuid));
    } else if (opened.error().code() == Code::kUnavailable && options.skip_hung_cache && !options.writeback &&
               marked.empty()) {
      LogError("continuing without the disk cache until the next upgrade or mount",
               {{"error", opened.error()}});
    } else {
      return Fail(opened.error());
    }
    const store::DiskCacheStats stats =
        stack.cache != nullptr ? stack.cache->stats() : store::DiskCacheStats();
    if (stats.waiting_objects > 0 && mounts) {
      LogInfo("found pending uploads in the write-back cache",
              {{"fs", owner.name}, {"objects", stats.waiting_objects}, {"bytes", stats.waiting_bytes}});
    }
  }
  if (d.compress != store::Compression::kNone || !d.wrapped_key.empty()) {
    stack.objects = store::MakeCodecStore(
        std::move(stack.objects),
        {.compression = d.compress, .encrypted = !d.wrapped_key.empty(), .key = std::move(data_key)});
  }
  return stack;
}

Result<bool> DrainUploads(store::DiskCacheStore& cache, const std::string& name,
                          const UploadProgress& keep_waiting) {
  cache.AwaitFills();
  Status drained = cache.Drain(keep_waiting);
  cache.SaveOrder();
  if (drained.code() == Code::kInterrupted) {
    LogInfo("leaving the pending uploads to the next mount", {{"fs", name}, {"reason", drained.message()}});
    return false;
  }
  if (!drained.ok()) return Fail(std::move(drained));
  if (cache.stats().waiting_objects == 0) return true;
  LogWarning("the uploads have finished, but their files could not be removed from a cache disk",
             {{"fs", name}});
  return false;
}

Status CheckNoUploadsLost(const store::DiskCacheStore* cache) {
  const uint64_t lost = cache != nullptr ? cache->stats().lost_objects : 0;
  if (lost == 0) return {};
  return {Code::kIo, fmt::format("the write-back cache has lost {} that had not been uploaded; run "
                                 "'curvefs fsck' to list the damaged files",
                                 CountOf(lost, "object"))};
}

Status RemoveWritebackMark(Disk& disk, const FsDir& dir) {
  ASSIGN_OR_RETURN(const bool marked, disk.Exists(MarkPath(dir)));
  if (!marked) return {};
  RETURN_IF_ERROR(disk.Remove(MarkPath(dir)));
  return disk.SyncDir(dir.path());
}

std::string CacheStatsText(const store::DiskCacheStats& s) {
  std::string text;
  for (auto [name, value] : std::initializer_list<std::pair<const char*, uint64_t>>{
           {"hits", s.hits},
           {"hit_bytes", s.hit_bytes},
           {"misses", s.misses},
           {"objects", s.objects},
           {"bytes", s.bytes},
           {"fills", s.fills},
           {"fills_skipped", s.fills_skipped},
           {"evicted", s.evicted},
           {"damaged", s.damaged},
           {"foreign", s.foreign},
           {"vanished", s.vanished},
           {"lost_objects", s.lost_objects},
           {"disk_errors", s.disk_errors},
           {"disks_out", s.disks_out},
           {"waiting_objects", s.waiting_objects},
           {"waiting_bytes", s.waiting_bytes},
           {"uploads", s.uploads},
           {"upload_failures", s.upload_failures},
           {"put_through", s.put_through},
       }) {
    text += fmt::format("cache_{} {}\n", name, value);
  }
  return text;
}

}  // namespace curvefs::fs
