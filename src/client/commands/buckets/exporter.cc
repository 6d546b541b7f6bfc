#include "client/commands/buckets/exporter.h"

#include <set>
#include <sstream>

#include "client/commands/buckets/export_target.h"
#include "client/commands/buckets/transfer.h"
#include "client/features/maintenance/maintainer.h"
#include "client/features/snapshots/snapshot_meta.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "common/base/wording.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"

namespace curvefs::fs {
namespace {

namespace cloud = store::cloud;

constexpr size_t kMaxExportedKey = 1'024;
constexpr size_t kLargeUploads = 4;  // Each has several parts in memory.
constexpr Duration kCheckpointInterval = std::chrono::seconds(30);
// A receipt is a hidden extended attribute of an exported directory, which names the snapshot in one prefix.
constexpr std::string_view kReceiptPrefix = "curvefs.export.";
constexpr size_t kMaxReceipts = 256;

using ObjectVersions = std::map<std::string, std::string>;  // By the relative key.

// A hidden snapshot that is taken on demand, and deleted with this object.
class TemporarySnapshot {
 public:
  explicit TemporarySnapshot(SnapshotService& service) : service_(service) {}
  ~TemporarySnapshot() {
    const Status s =
        id_ ? service_.Delete([&](const proto::Snapshot& other) { return other.id() == id_.value; })
            : Status();
    if (!s.ok())
      LogWarning("failed to delete the snapshot of an export; it expires in a day", {{"error", s}});
  }

  Result<SnapshotId> Get() {
    if (id_) return id_;
    const auto created = service_.Create("", proto::Snapshot::TEMPORARY);
    if (created) return id_ = SnapshotId(created->id());
    if (created.error().code() != Code::kReadOnly) return Fail(created.error());
    return Fail(
        Code::kReadOnly,
        "a read-only mount cannot take a snapshot; use a writable one, or export a directory in .snapshots");
  }

  // Postpones the time at which mounts consider the snapshot abandoned. Thread-safe.
  Status KeepAlive() {
    const SteadyTime now = Clock::System().Steady();
    if (!id_ || now - renewed_.load() < std::chrono::hours(1)) return {};
    renewed_ = now;
    return client::UpdateCatalog(service_.client(), [&](proto::SnapshotCatalog& catalog) {
      for (proto::Snapshot& snapshot : *catalog.mutable_snapshot()) {
        if (snapshot.id() == id_.value) snapshot.set_created_ns(service_.client().Now().ns);
      }
      return Status();
    });
  }

 private:
  SnapshotService& service_;
  SnapshotId id_;
  std::atomic<SteadyTime> renewed_ = Clock::System().Steady();
};

// Fails if a file, live or in a snapshot, has imported data below the prefix. An object with the same key
// shows that, whatever name the server has, and even if the file needs an earlier version of it.
Status CheckNotImported(FileSystem& fs, const cloud::Location& target, const ObjectVersions& objects,
                        bool overwrites, TemporarySnapshot& present) {
  const std::string prefix = target.ToString() + "/";
  std::map<uint64_t, std::string> overlapping;
  ASSIGN_OR_RETURN(const auto sources, fs.buckets().ListSources());
  for (const proto::ImportSource& source : sources) {
    const std::string url = source.address().url() + "/";
    if (url.starts_with(prefix) || prefix.starts_with(url)) overlapping[source.id()] = url;
  }
  if (overlapping.empty() || objects.empty()) return {};
  // A fork cannot see which objects its origin and the other forks still need.
  if (overwrites && fs.is_fork())
    return {Code::kInvalid,
            fmt::format("{} is the source of an import that the origin of this fork may still "
                        "use; export to another prefix",
                        target.ToString())};
  const auto check = [&](std::string_view value, const char* owner) -> Status {
    const auto object =
        ForeignObject::Decode(meta::DecodeChunk(InodeId(), 0, value).value_or(meta::ChunkRecord()).foreign);
    const auto source = overlapping.find(object ? object->source : 0);
    if (source == overlapping.end()) return {};
    const std::string url = source->second + object->key;
    if (!url.starts_with(prefix) || !objects.contains(url.substr(prefix.size()))) return {};
    return {Code::kInvalid,
            fmt::format("{} is the source of an import, and {} has its data in {}; export to another prefix",
                        target.ToString(), owner, ToPrintable(url))};
  };
  client::SnapshotClient& client = fs.maintainer().snapshots().client();
  ASSIGN_OR_RETURN(const SnapshotId snapshot, present.Get());
  ASSIGN_OR_RETURN(const auto partitions, client.ListPartitions());
  for (const PartitionId partition : partitions) {
    const Status s = client::ForEachRecord(client, snapshot, partition, meta::KeyKind::kChunk,
                                           [&](std::string_view, std::string_view value) {
                                             return check(value, "a file in the tree or in the trash");
                                           });
    if (s.code() != Code::kNotFound) RETURN_IF_ERROR(s);  // The partition may be newer than the snapshot.
    RETURN_IF_ERROR(client::ForEachRecord(
        client, SnapshotId(), partition, meta::KeyKind::kVersion,
        [&](std::string_view key, std::string_view value) {
          const auto version = meta::DecodeVersion(key, value);
          const bool is_extent =
              version && version->value && meta::KindOfKey(version->key) == meta::KeyKind::kChunk;
          return is_extent ? check(*version->value, "a file in a snapshot or a backup") : Status();
        }));
  }
  return {};
}

ManifestEntry DescribeForExport(const meta::Inode& inode) {
  ManifestEntry entry{.mode = inode.mode,
                      .uid = inode.uid,
                      .gid = inode.gid,
                      .rdev = inode.rdev,
                      .mtime = inode.mtime,
                      .symlink = inode.symlink};
  if (!entry.has_object()) return entry;
  entry.size = inode.length;
  if (inode.nlink > 1) entry.inode = inode.id.value;
  // The change time distinguishes the versions that a restored file system numbers alike.
  entry.change = fmt::format(
      "{:x}", Xxh3(fmt::format("{} {} {} {} {} {} {} {}", inode.id, inode.version, inode.length,
                               inode.mtime.ns, inode.ctime.ns, inode.mode, inode.uid, inode.gid)));
  return entry;
}

class Exporter {
 public:
  Exporter(FileSystem& fs, const ExportOptions& options, const Bucket& bucket, TemporarySnapshot& present,
           ControlProgress& progress)
      : fs_(fs),
        options_(options),
        bucket_(bucket),
        present_(present),
        transfer_(progress,
                  {"uploaded", "uploaded_bytes", "total_bytes", "unchanged", "deleted", "kept", "escaped",
                   "warnings", "failed"},
                  options.dry_run) {}

  Result<ControlFields> Run() {
    const size_t skipped = bucket_.location.Key("").size();
    RETURN_IF_ERROR(bucket_.client->List(bucket_.location.Key(""), "", [&](cloud::ListedObject object) {
      objects_[object.key.erase(0, skipped)] = object.version;
      return transfer_.status().ok();
    }));
    RETURN_IF_ERROR(transfer_.status());
    RETURN_IF_ERROR(CheckNotImported(fs_, bucket_.location, objects_, options_.overwrite, present_));
    ASSIGN_OR_RETURN(const auto top, fs_.snapshot_meta().OriginOf(options_.top));
    RETURN_IF_ERROR(LoadState(top.inode));
    ASSIGN_OR_RETURN(snapshot_, top.snapshot ? top.snapshot : present_.Get());
    ASSIGN_OR_RETURN(const meta::Inode dir, reader_.Read(snapshot_, [&](const meta::Reader& r) {
      return r.GetDirectory(top.inode);
    }));
    RETURN_IF_ERROR(PlanDirectory(dir.id, "", ""));
    ASSIGN_OR_RETURN(ManifestEntry entry, Describe(dir, "."));
    PlanEntry("", dir.id, std::move(entry));
    PlanDeletions();
    if (!differs_ && state_.checkpoint_version.empty()) return transfer_.counters();

    RETURN_IF_ERROR(Begin(top.inode, /*live=*/!top.snapshot));
    RETURN_IF_ERROR(UploadAll());
    RETURN_IF_ERROR(Save(kCheckpointKey, &state_.checkpoint_version));
    if (NumberIn(transfer_.counters(), "failed") > 0) return transfer_.counters();
    RETURN_IF_ERROR(transfer_.ForEach(obsolete_.size(), [&](size_t i) { return Delete(obsolete_[i]); }));
    RETURN_IF_ERROR(Save(kManifestKey, &state_.manifest_version));
    if (!options_.dry_run)
      RETURN_IF_ERROR(ExplainConflict(target_->Delete(kCheckpointKey, state_.checkpoint_version)));
    return transfer_.counters();
  }

 private:
  struct Upload {
    std::string key;
    InodeId inode;
    ManifestEntry entry;
    std::string listed_version;  // From before the snapshot.
  };

  Status LoadState(InodeId top) {
    auto loaded = LoadManifest(*bucket_.client, bucket_.location);
    const bool successor = loaded && options_.overwrite && loaded->path == options_.path;
    if (loaded && (loaded->fs != fs_.uuid() || (loaded->inode != top.value && !successor))) {
      loaded =
          Fail(Code::kExists,
               fmt::format("{} has the export of another directory, {} in the file system {}",
                           bucket_.location.ToString(), ToPrintable(loaded->path), ToPrintable(loaded->fs)));
    }
    const Code code = StatusOnly(loaded).code();
    const bool unusable = code == Code::kExists || code == Code::kCorrupt;
    if (unusable && !options_.overwrite)
      return {code, loaded.error().message() + "; export to another prefix, or replace it with --overwrite"};
    if (!loaded && !unusable && code != Code::kNotFound) return loaded.error();
    state_ = loaded ? *std::move(loaded)
                    : Manifest{.id = NewUuid(),
                               .manifest_version = objects_[kManifestKey],
                               .checkpoint_version = objects_[kCheckpointKey]};
    for (const char* key : {kManifestKey, kCheckpointKey}) objects_.erase(key);
    state_.fs = fs_.uuid();
    state_.inode = top.value;
    state_.path = options_.path;
    state_.began = Clock::System().Wall();
    target_.emplace(bucket_, state_.id);
    earlier_.swap(state_.entries);
    return {};
  }

  // Names sort by age.
  std::string ReceiptName() const {
    return fmt::format("{}{:016x}.{:x}", kReceiptPrefix, state_.taken.ns, Xxh3(state_.id));
  }

  Result<std::set<std::string>> ListReceipts(InodeId dir) {
    const auto names = fs_.meta().Execute(meta::ListXattrsOp{dir});
    if (!names && names.error().code() != Code::kNotFound) return Fail(names.error());
    std::set<std::string> receipts;
    std::istringstream stream(names.value_or(""));
    for (std::string name; std::getline(stream, name, '\0');) {
      if (name.starts_with(kReceiptPrefix)) receipts.insert(name);
    }
    return receipts;
  }

  // Writes the first checkpoint, provided that the snapshot descends from the one in the bucket. The file
  // system shows that by having that snapshot, or its receipt. One that was restored to an earlier time has
  // neither.
  Status Begin(InodeId dir, bool live) {
    ASSIGN_OR_RETURN(auto catalog, client::ReadCatalog(fs_.maintainer().snapshots().client()));
    ASSIGN_OR_RETURN(const auto of_directories, fs_.snapshot_meta().ListSnapshots(dir));
    for (const auto& named : of_directories) *catalog.add_snapshot() = named.snapshot;
    const auto time_of = [&](uint32_t id) {
      const auto found = std::ranges::find(catalog.snapshot(), id, &proto::Snapshot::id);
      return found != catalog.snapshot().end() ? found->created_ns() : 0;
    };
    ASSIGN_OR_RETURN(auto receipts, ListReceipts(dir));
    const std::string previous = ReceiptName();
    const bool known = receipts.erase(previous) > 0 || time_of(state_.snapshot) == state_.taken.ns;
    const bool older = !known || (!live && time_of(snapshot_.value) < state_.taken.ns);
    // The new receipt covers the whole prefix, so the user must give up all of it.
    const bool all_selected = std::ranges::all_of(state_.entries, [&](const auto& entry) {
      return !entry.second.has_object() || options_.filter.Selects(entry.first);
    });
    if (older && !(options_.allow_older && all_selected)) {
      return {Code::kExists, fmt::format("{} may have newer data than the directory, which is from an older "
                                         "snapshot or has been restored; "
                                         "import what you need, and then export all of it with --allow-older",
                                         bucket_.location.ToString())};
    }
    if (options_.dry_run) return {};
    state_.snapshot = snapshot_.value;
    state_.taken.ns = time_of(snapshot_.value);
    if (state_.taken.ns == 0) return {Code::kNotFound, "the snapshot has been deleted"};
    const std::string receipt = ReceiptName();
    const uint64_t losses = fs_.vfs().CountLosses();
    // A read-only mount or a protected directory cannot store a receipt. The next export then needs the
    // snapshot.
    const bool stored = !fs_.read_only() && !fs_.vfs().admin().remounted_read_only() &&
                        fs_.meta().Execute(meta::SetXattrOp{.inode = dir, .name = receipt});
    if (stored) RETURN_IF_ERROR(fs_.vfs().SyncMetadata(losses));
    RETURN_IF_ERROR(Save(kCheckpointKey, &state_.checkpoint_version));
    if (!stored) return {};
    for (const std::string& old : {previous, receipts.size() >= kMaxReceipts ? *receipts.begin() : receipt}) {
      if (old != receipt) (void)fs_.meta().Execute(meta::RemoveXattrOp{dir, old});  // Best effort.
    }
    fs_.vfs().kernel_cache().NoteExternalChange(dir, "");
    return {};
  }

  // Returns the last component of the key. `names` has those of the directory, and receives the result.
  std::string ComponentOf(const meta::DirEntry& entry, bool at_top, std::set<std::string>* names) const {
    // Azure takes a backslash for a slash, and drops a final dot.
    const bool altered = bucket_.location.provider == cloud::Provider::kAzure &&
                         (entry.name.contains('\\') || entry.name.ends_with('.'));
    const bool valid = IsPrintableUtf8(entry.name) && !altered && !(at_top && entry.name == kExportStateName);
    if (valid && !entry.inode.is_symlink()) return entry.name;
    std::string stem = valid ? entry.name : cloud::UriEncode(entry.name, /*keep_slash=*/false) + "%name";
    const char* suffix = entry.inode.is_symlink() ? kLinkSuffix : "";
    while (!names->insert(stem + suffix).second) stem += "%name";
    return stem + suffix;
  }

  Result<ManifestEntry> Describe(const meta::Inode& inode, const std::string& path) {
    ManifestEntry entry = DescribeForExport(inode);
    if ((inode.flags & meta::kHasXattrs) == 0) return entry;
    size_t bytes = 0;
    RETURN_IF_ERROR(reader_.Read(snapshot_, [&](const meta::Reader& r) {
      const std::string prefix = meta::InodePrefix(r.fs().fs, meta::KeyKind::kXattr, inode.id);
      return r.view().ScanPrefix(prefix, [&](std::string_view key, std::string_view value) {
        const std::string_view name = key.substr(prefix.size());
        if (name.starts_with("curvefs.")) return true;  // It is hidden.
        bytes += name.size() + value.size();
        if (bytes <= kMaxManifestXattrBytes) entry.xattrs.emplace(name, value);
        return bytes <= kMaxManifestXattrBytes;
      });
    }));
    if (bytes > kMaxManifestXattrBytes)
      transfer_.Report("warnings", path, "its extended attributes beyond 256 KiB are not exported");
    return entry;
  }

  // The limit on keys bounds the depth of the recursion.
  Status PlanDirectory(InodeId dir, const std::string& path, const std::string& prefix) {
    constexpr uint32_t kEntriesPerPage = 1'000;
    std::vector<meta::DirEntry> entries;
    for (size_t expected = 0; entries.size() == expected; expected += kEntriesPerPage) {
      RETURN_IF_ERROR(transfer_.status());
      ASSIGN_OR_RETURN(auto page, reader_.List(snapshot_, {dir, entries.empty() ? 0 : entries.back().cookie,
                                                           kEntriesPerPage, /*with_inodes=*/true}));
      std::ranges::move(page, std::back_inserter(entries));
    }
    // Files that were created together share packs.
    std::ranges::stable_sort(entries, {}, [](const meta::DirEntry& entry) { return entry.inode.id; });
    std::set<std::string> names;
    for (const meta::DirEntry& entry : entries) names.insert(entry.name);
    for (const meta::DirEntry& child : entries) {
      const meta::Inode& inode = child.inode;
      const std::string component = ComponentOf(child, prefix.empty(), &names);
      const std::string key = prefix + component + (inode.is_dir() ? "/" : "");
      if (inode.is_dir() ? options_.filter.Excludes(key) : !options_.filter.Selects(key)) continue;
      if (bucket_.location.Key(key).size() > kMaxExportedKey) {
        transfer_.Report("failed", path + child.name,
                         "its key would exceed 1,024 bytes; rename or exclude it");
        continue;
      }
      ASSIGN_OR_RETURN(ManifestEntry entry, Describe(inode, path + child.name));
      if (component != child.name) entry.name = child.name;
      if (component != child.name + (inode.is_symlink() ? kLinkSuffix : ""))
        transfer_.Report("escaped", path + child.name, "its key is " + key);
      const uint64_t planned = planned_;
      if (inode.is_dir()) RETURN_IF_ERROR(PlanDirectory(inode.id, path + child.name + "/", key));
      if (planned_ > planned || options_.filter.Selects(key)) PlanEntry(key, inode.id, std::move(entry));
    }
    return {};
  }

  // Moves what is known about the key from `earlier_` and `objects_` to `state_`.
  void PlanEntry(const std::string& key, InodeId inode, ManifestEntry entry) {
    ++planned_;
    const auto before = earlier_.find(key);
    if (!entry.has_object()) {
      differs_ |= before == earlier_.end() || before->second != entry;
      // An object that had this key stays in the state until it has been deleted.
      if (before != earlier_.end() && before->second.has_object())
        return (void)successors_.emplace(key, std::move(entry));
      earlier_.erase(key);
      state_.entries[key] = std::move(entry);
      return;
    }
    const auto object = objects_.extract(key);
    const bool unchanged = before != earlier_.end() && object && before->second.change == entry.change &&
                           before->second.name == entry.name && before->second.version == object.mapped();
    if (unchanged) {  // Version 0.1.0 did not record these fields.
      differs_ |= before->second.xattrs != entry.xattrs || before->second.inode != entry.inode;
      before->second.xattrs = std::move(entry.xattrs);
      before->second.inode = entry.inode;
    }
    if (before != earlier_.end()) state_.entries.insert(earlier_.extract(before));
    if (unchanged) return transfer_.Count("unchanged");
    differs_ = true;
    transfer_.Count("total_bytes", entry.size);
    (entry.size > cloud::kUploadPartBytes ? large_ : small_)
        .push_back({key, inode, std::move(entry), object ? object.mapped() : ""});
  }

  void PlanDeletions() {
    for (const auto& [key, entry] : earlier_) {
      objects_.erase(key);
      if (options_.filter.Selects(key)) obsolete_.push_back(key);
    }
    // An interrupted export may have written more than it has recorded.
    for (const auto& [key, version] : std::exchange(objects_, {})) {
      if (!state_.checkpoint_version.empty() && !state_.entries.contains(key) && options_.filter.Selects(key))
        obsolete_.push_back(key);
    }
    differs_ |= !obsolete_.empty();
    state_.entries.merge(earlier_);
  }

  std::optional<ManifestEntry> FindRecorded(const std::string& key) {
    const MutexLock lock(mu_);
    const auto found = state_.entries.find(key);
    return found != state_.entries.end() ? std::optional(found->second) : std::nullopt;
  }

  // Returns what this export has written to the key, or nullopt if the object is absent or not its own.
  Result<std::optional<ManifestEntry>> FindOwn(const std::string& key, const cloud::ObjectInfo& info) {
    if (info.version.empty()) return std::nullopt;
    const auto recorded = FindRecorded(key);
    return recorded && recorded->version == info.version ? recorded : target_->Recognize(key, info);
  }

  Status UploadAll() {
    const auto upload = [this](Upload& file) -> Status {
      const Status s = Send(file);
      RETURN_IF_ERROR(transfer_.status());
      if (s.code() == Code::kUnavailable || s.code() == Code::kBusy || s.code() == Code::kAccessDenied ||
          IsOutOfSpace(s.code()))
        return s;
      if (!s.ok()) {
        transfer_.Report("failed", file.key,
                         s.code() == Code::kExists
                             ? "another program has written the object; --overwrite replaces it"
                             : ErrorText(s));
      }
      return SaveCheckpointIfDue();
    };
    RETURN_IF_ERROR(transfer_.ForEach(small_.size(), [&](size_t i) { return upload(small_[i]); }));
    std::atomic<size_t> next = 0;
    return transfer_.ForEach(kLargeUploads, [&](size_t) -> Status {
      for (size_t i; (i = next++) < large_.size();) RETURN_IF_ERROR(upload(large_[i]));
      return {};
    });
  }

  Status Send(Upload& file) {
    ManifestEntry& entry = file.entry;
    ASSIGN_OR_RETURN(const cloud::ObjectInfo info, target_->Describe(file.key));
    if (info.version != file.listed_version) RETURN_IF_ERROR(CheckNotDisplaced());
    ASSIGN_OR_RETURN(const auto own, FindOwn(file.key, info));
    if (!own && !info.version.empty() && !options_.overwrite) return Code::kExists;
    if (own && own->change == entry.change) {
      std::tie(entry.md5, entry.version) = std::tie(own->md5, own->version);
      transfer_.Count("unchanged");
    } else {
      std::optional<data::ReadStream> stream;
      uint64_t passes = 0, counted = 0;
      const auto read = [&](uint64_t offset, uint64_t n) {
        if (offset == 0) stream.emplace();
        passes += offset == 0;
        if (passes == 2) transfer_.Count("uploaded_bytes", offset - std::exchange(counted, offset));
        return Read(file, offset, n, &*stream);
      };
      if (!options_.dry_run) RETURN_IF_ERROR(target_->Write(file.key, info.version, read, &entry));
      transfer_.Count("uploaded_bytes", entry.size - counted);
      transfer_.NoteChange("uploaded", file.key);
    }
    const MutexLock lock(mu_);
    state_.entries[file.key] = std::move(entry);
    return {};
  }

  Result<BufferList> Read(const Upload& file, uint64_t offset, uint64_t n, data::ReadStream* stream) {
    constexpr uint64_t kReadBytes = 1 << 20;
    if (S_ISLNK(file.entry.mode)) return BufferList{BufferSlice::CopyOf(file.entry.symlink)};
    RETURN_IF_ERROR(transfer_.status());
    RETURN_IF_ERROR(present_.KeepAlive());
    const InodeId inode = fs_.snapshot_meta().Present(snapshot_, file.inode);
    BufferList bytes;
    for (uint64_t done = 0; done < n; done += kReadBytes) {
      auto piece = fs_.vfs().admin().data().Read(inode, offset + done, std::min(kReadBytes, n - done),
                                                 file.entry.size, stream);
      if (!piece)
        return Fail(piece.error().code() == Code::kIo ? piece.error()
                                                      : Status(Code::kIo, ErrorText(piece.error())));
      std::ranges::move(*piece, std::back_inserter(bytes));
    }
    return bytes;
  }

  Status Delete(const std::string& key) {
    const auto recorded = FindRecorded(key);
    if (!recorded || recorded->has_object()) {
      ASSIGN_OR_RETURN(const cloud::ObjectInfo info, target_->Describe(key));
      ASSIGN_OR_RETURN(const auto own, FindOwn(key, info));
      if (own) RETURN_IF_ERROR(CheckVersion(kCheckpointKey, state_.checkpoint_version));
      const Status s = !own               ? Code::kExists
                       : options_.dry_run ? Status()
                                          : target_->Delete(key, info.version);
      if (s.code() != Code::kExists) RETURN_IF_ERROR(s);
      if (s.ok()) transfer_.NoteChange("deleted", key);
      if (!s.ok() && recorded && !info.version.empty())
        transfer_.Report("kept", key, "another program has changed the object");
    }
    const MutexLock lock(mu_);
    state_.entries.erase(key);
    state_.entries.insert(successors_.extract(key));
    return {};
  }

  Status ExplainConflict(const Status& s) const {
    if (s.code() != Code::kExists) return s;
    return {Code::kBusy, fmt::format("another export to {} has begun; repeat this one when it has ended",
                                     bucket_.location.ToString())};
  }

  Status CheckVersion(const char* key, const std::string& version) const {
    return ExplainConflict(target_->CheckVersion(key, version));
  }

  // The objects of a later export have the same stamps. It has replaced the checkpoint before writing them.
  Status CheckNotDisplaced() {
    const MutexLock lock(save_mu_);
    return CheckVersion(kCheckpointKey, state_.checkpoint_version);
  }

  // Replaces the object that has `*version`, which it updates.
  Status Save(const char* key, std::string* version) {
    if (options_.dry_run) return {};
    const MutexLock saving(save_mu_);
    const SteadyTime began = Clock::System().Steady();
    std::string text;
    {
      const MutexLock lock(mu_);
      text = state_.Encode();
    }
    RETURN_IF_ERROR(CheckVersion(key, *version));
    ManifestEntry written{.size = text.size()};
    const auto read = [&](uint64_t offset, uint64_t n) {
      return BufferList{BufferSlice::CopyOf(std::string_view(text).substr(offset, n))};
    };
    RETURN_IF_ERROR(ExplainConflict(target_->Write(key, *version, read, &written)));
    *version = written.version;
    // Checkpoints take at most a twentieth of the time.
    const SteadyTime now = Clock::System().Steady();
    next_checkpoint_ = now + std::max<Duration>(kCheckpointInterval, 20 * (now - began));
    return {};
  }

  Status SaveCheckpointIfDue() {
    SteadyTime due = next_checkpoint_;
    if (Clock::System().Steady() < due || !next_checkpoint_.compare_exchange_strong(due, SteadyTime::max()))
      return {};
    return Save(kCheckpointKey, &state_.checkpoint_version);
  }

  FileSystem& fs_;
  const ExportOptions& options_;
  const Bucket& bucket_;
  TemporarySnapshot& present_;
  Transfer transfer_;
  client::SnapshotReader reader_{fs_.maintainer().snapshots().client()};
  SnapshotId snapshot_;
  std::optional<ExportTarget> target_;

  // The plan, which one thread makes.
  ObjectVersions objects_;
  decltype(Manifest::entries) earlier_, successors_;
  std::vector<Upload> small_, large_;
  std::vector<std::string> obsolete_;
  uint64_t planned_ = 0;  // Entries.
  bool differs_ = false;

  Mutex save_mu_;  // Held while the checkpoint is written. Acquired before `mu_`.
  Mutex mu_;       // Guards `state_.entries` and `successors_` once the plan is made.
  Manifest state_;
  std::atomic<SteadyTime> next_checkpoint_ = SteadyTime::max();
};

}  // namespace

Result<ControlFields> ExportTree(FileSystem& fs, const ExportOptions& options, ControlProgress& progress) {
  ASSIGN_OR_RETURN(const proto::BucketAddress address, fs.buckets().Complete(options.address));
  ASSIGN_OR_RETURN(const Bucket bucket, fs.buckets().Open(address));
  if (const std::string prefix = bucket.location.Key("");
      bucket.store_prefix &&
      (prefix.starts_with(*bucket.store_prefix) || bucket.store_prefix->starts_with(prefix)))
    return Fail(Code::kInvalid,
                fmt::format("{} overlaps the data store of this file system; export to another prefix",
                            address.url()));
  TemporarySnapshot present(fs.maintainer().snapshots());
  return Exporter(fs, options, bucket, present, progress).Run();
}

}  // namespace curvefs::fs
