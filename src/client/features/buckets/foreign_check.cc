#include "client/features/buckets/foreign_check.h"

#include <algorithm>
#include <set>

#include "client/data/parallel_loop.h"
#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/base/wording.h"
#include "meta/model/keys.h"

namespace curvefs::fs {
namespace {

Status ReadForeignObject(Buckets& buckets, const Bucket& bucket, const ForeignObject& object, uint64_t size,
                         uint64_t bytes) {
  const auto buffer = Buffer::Make(std::min(bytes, kBlockSize));
  for (uint64_t at = 0; at < bytes; at += kBlockSize)
    RETURN_IF_ERROR(
        buckets.ReadVersion(bucket, object, size, at, {buffer->data(), std::min(kBlockSize, bytes - at)}));
  return {};
}

}  // namespace

void ForeignCheck::AddSource(std::string_view record) {
  if (proto::ImportSource source; source.ParseFromString(std::string(record)))
    sources_[source.id()] = source.address();
}

void ForeignCheck::AddExtent(InodeId file, const meta::ChunkRecord& extent) {
  const auto object = extent.is_foreign() ? ForeignObject::Decode(extent.foreign) : std::nullopt;
  if (!object) return;
  Objects& objects = needed_[object->source];
  const auto [begin, end] = objects.equal_range(object->key);
  auto found = std::find_if(begin, end, [&](const auto& other) {
    return other.second.version == object->version && other.second.size == extent.object_size;
  });
  if (found == end) found = objects.emplace(object->key, Needed{object->version, extent.object_size});
  Needed& needed = found->second;
  ++needed.extents;
  if (needed.files.empty() || needed.files.back() != file) needed.files.push_back(file);
}

// A listing confirms a thousand objects per request. It is only a shortcut, so it may fail, and it stops
// early if the files need few of the objects.
void ForeignCheck::MarkListed(const Bucket& bucket, Objects& objects,
                              const std::function<bool()>& keep_going) {
  const std::string prefix = bucket.location.Key("");
  uint64_t budget = 100 * objects.size();
  (void)bucket.client->List(prefix, "", [&](const store::cloud::ListedObject& object) {
    const std::string_view key =
        std::string_view(object.key).substr(std::min(prefix.size(), object.key.size()));
    for (auto [it, end] = objects.equal_range(key); it != end; ++it)
      it->second.listed |= it->second.version == object.version && it->second.size == object.bytes;
    return key < objects.rbegin()->first && --budget > 0 && keep_going();
  });
}

Result<std::vector<ForeignCheck::Problem>> ForeignCheck::Run(
    Buckets& buckets, bool read_data, const std::function<Status(uint64_t)>& progress) {
  constexpr int kMaxFailuresInARow = 100;
  std::vector<Problem> problems;
  if (needed_.empty()) return problems;
  data::ParallelLoop workers(15);
  Mutex mu;  // Guards the next two variables, `unreachable` and `failures`.
  uint64_t done = 0;
  Status cancelled;
  const auto advance = [&](uint64_t n) {
    const MutexLock lock(mu);
    if (cancelled.ok()) cancelled = progress(done += n);
    return cancelled.ok();
  };
  for (auto& [source, objects] : needed_) {
    const Result<Bucket> bucket = sources_.contains(source)
                                      ? buckets.Open(sources_[source])
                                      : Fail(Code::kCorrupt, "the record of the bucket is missing");
    if (bucket && !read_data) MarkListed(*bucket, objects, [&] { return advance(0); });
    std::vector<const Objects::value_type*> left;
    for (const auto& entry : objects) {
      if (!entry.second.listed) left.push_back(&entry);
    }
    advance(objects.size() - left.size());
    Status unreachable = StatusOnly(bucket);  // Once it is set, further requests would fail too.
    int failures = 0;
    std::vector<Status> results(left.size());
    workers.Run(left.size(), [&](size_t i) {
      if (!advance(1)) return;
      RelockableMutexLock lock(mu);
      if (results[i] = unreachable; !results[i].ok()) return;
      lock.Unlock();
      const auto& [key, needed] = *left[i];
      results[i] = ReadForeignObject(buckets, *bucket, {source, key, needed.version}, needed.size,
                                     read_data ? needed.size : 1);
      lock.Lock();
      failures = results[i].ok() || results[i].code() == Code::kNotFound ? 0 : failures + 1;
      if (results[i].code() == Code::kUnavailable || failures == kMaxFailuresInARow) unreachable = results[i];
    });
    RETURN_IF_ERROR(cancelled);
    const std::string url = ToPrintable(sources_[source].url());
    Problem unchecked;
    for (size_t i = 0; i < left.size(); ++i) {
      const auto& [key, needed] = *left[i];
      if (results[i].ok()) continue;
      const bool missing = bucket && results[i].code() == Code::kNotFound;
      Problem& problem = missing ? problems.emplace_back() : unchecked;
      if (missing) {
        problem.status = {
            Code::kNotFound,
            fmt::format("the imported object {}/{} has been changed or deleted", url, ToPrintable(key))};
      } else if (problem.status.ok()) {
        problem.status = {Code::kIo,
                          fmt::format("imported objects in {} cannot be read: {}",
                                      url.empty() ? "an unknown bucket" : url, results[i].message())};
      }
      problem.extents += needed.extents;
      problem.files.insert(problem.files.end(), needed.files.begin(), needed.files.end());
    }
    if (!unchecked.status.ok()) problems.push_back(std::move(unchecked));
  }
  for (Problem& problem : problems) {
    std::ranges::sort(problem.files);
    problem.files.erase(std::ranges::unique(problem.files).begin(), problem.files.end());
  }
  return problems;
}

Result<VerifiedBackup> VerifyBackup(store::ObjectStore& store, Buckets& buckets, uint64_t id,
                                    const BackupKeys& keys, const BackupProgress& progress,
                                    const BackupFamily& family) {
  VerifiedBackup backup;
  ASSIGN_OR_RETURN(backup.archives, ListArchives(store));
  ASSIGN_OR_RETURN(backup.reader, BackupReader::Open(store, backup.archives, id, keys, family));
  ForeignCheck check;
  std::set<InodeId> deleted;
  const auto observe = [&](std::string_view raw_key, std::string_view value) -> Status {
    meta::ParsedKey key;
    if (meta::KindOfKey(raw_key) == meta::KeyKind::kDentry || !meta::ParseKey(raw_key, &key))
      return {};  // A restore skips a malformed record.
    if (key.kind == meta::KeyKind::kSource) check.AddSource(value);
    if (key.kind == meta::KeyKind::kChunk)
      check.AddExtent(key.inode, meta::DecodeChunk(key.inode, 0, value).value_or(meta::ChunkRecord()));
    if (key.kind == meta::KeyKind::kInode &&
        meta::DecodeInode(key.inode, value).value_or(meta::Inode()).nlink == 0)
      deleted.insert(key.inode);
    return {};
  };
  ASSIGN_OR_RETURN(const MissingObjects own, backup.reader->Verify(progress, observe));
  backup.missing_extents = own.extents + own.snapshot_extents;
  ASSIGN_OR_RETURN(const auto problems, check.Run(buckets, /*read_data=*/false, [&](uint64_t objects) {
    return progress(backup.reader->records() + objects);
  }));
  std::string example;
  for (const ForeignCheck::Problem& problem : problems) {
    // An import moves a file to the trash because its object is gone.
    if (std::ranges::all_of(problem.files, [&](InodeId file) { return deleted.contains(file); })) continue;
    if (problem.is_missing()) {
      backup.missing_extents += problem.extents;
      // Naming an imported object must not suggest that the file system's own objects are complete.
      if (example.empty() && own.extents + own.snapshot_extents == 0)
        example = "; " + problem.status.message();
    } else {
      backup.missing = problem.status;
    }
  }
  if (const uint64_t extents = backup.missing_extents; extents > 0)
    backup.missing = {Code::kCorrupt, fmt::format("the objects of {} are missing or damaged{}",
                                                  CountOf(extents, "extent"), example)};
  return backup;
}

}  // namespace curvefs::fs
