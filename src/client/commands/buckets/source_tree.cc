#include "client/commands/buckets/source_tree.h"

#include <algorithm>

#include "common/base/format.h"
#include "meta/model/ops/create.h"

namespace curvefs::fs {

using store::cloud::ListedObject;

Result<SourceEntry> SourceTree::Open(bool use_manifest) {
  const std::string url = bucket_.location.ToString();
  if (bucket_.store_prefix && bucket_.location.Key("").starts_with(*bucket_.store_prefix))
    return Fail(Code::kInvalid, fmt::format("{} is in the data store of this file system", url));
  // A listing explains a missing bucket or wrong credentials better than the search for a manifest does.
  bool any = false;
  RETURN_IF_ERROR(bucket_.client->List(bucket_.location.Key(""), "", [&](const ListedObject&) {
    any = true;
    return false;
  }));
  if (!any) {
    return Fail(Code::kNotFound,
                fmt::format("there are no objects below {}/; check the prefix. To remove the files of an "
                            "earlier import, add --delete",
                            url));
  }
  if (const Status s = use_manifest ? FindManifest() : Status(); !s.ok())
    return Fail(s.code(), s.message() + ". '--manifest ignore' imports the objects without a manifest");
  return SourceEntry{.is_dir = true, .recorded = Recorded({}), .unlisted = true};
}

// The prefix may be a directory within an export.
Status SourceTree::FindManifest() {
  for (store::cloud::Location at = bucket_.location;;
       at.prefix.resize(at.prefix.contains('/') ? at.prefix.rfind('/') : 0)) {
    auto found = LoadManifest(*bucket_.client, at);
    if (found) {
      manifest_ = *std::move(found);
      manifest_prefix_ = bucket_.location.Key("").substr(at.Key("").size());
      if (!manifest_.checkpoint_version.empty())
        transfer_.Report("warnings", ".",
                         "the export has not finished, so files and attributes may be missing");
      return {};
    }
    // S3 denies the request for a missing key if the permission to list is limited to a prefix.
    if (found.error().code() != Code::kNotFound && found.error().code() != Code::kAccessDenied)
      return found.error();
    if (at.prefix.empty()) return {};
  }
}

// One listing of all keys needs the fewest requests, but is sequential. If its first page shows large
// subdirectories, they are left to listings of their own.
Result<SourceTree::Objects> SourceTree::List(const std::string& prefix) {
  constexpr size_t kPage = 1'000, kSmallDirectory = 64, kMaxNested = 500'000;
  const size_t skipped = bucket_.location.Key("").size();
  Objects objects;
  size_t nested = 0, directories = 0;
  bool split = false;
  for (const bool delimited : {false, true}) {
    objects.clear();
    const auto visit = [&](ListedObject object) {
      object.key.erase(0, skipped);
      if (!object.key.starts_with(prefix)) return true;
      if (const size_t length = object.key.find('/', prefix.size()) + 1; length > 0) {
        ++nested;
        directories += objects.empty() || objects.back().key.compare(0, length, object.key, 0, length) != 0;
      }
      object.is_prefix &= delimited && object.key.size() > prefix.size();
      objects.push_back(std::move(object));
      if (objects.size() % kPage != 0) return true;
      transfer_.Count("pages");
      split = !delimited &&
              (nested > kMaxNested || (objects.size() == kPage && nested > kSmallDirectory * directories));
      return !split && transfer_.status().ok();
    };
    RETURN_IF_ERROR(bucket_.client->List(bucket_.location.Key(prefix), "", visit, delimited));
    RETURN_IF_ERROR(transfer_.status());
    if (!split) break;
  }
  if (!manifest_.entries.empty()) CompareWithManifest(prefix, &objects);
  std::erase_if(objects, [this](const ListedObject& object) { return !IsWanted(object); });
  return objects;
}

// Adds the entries that have no object, and reports the objects that the listing lacks.
void SourceTree::CompareWithManifest(const std::string& prefix, Objects* objects) {
  std::map<std::string_view, const ListedObject*> listed;
  for (const ListedObject& object : *objects) listed[object.key] = &object;
  Objects without_object;
  const std::string first = manifest_prefix_ + prefix;
  for (auto it = manifest_.entries.lower_bound(first);
       it != manifest_.entries.end() && it->first.starts_with(first); ++it) {
    ListedObject named{.key = it->first.substr(manifest_prefix_.size())};
    if (!it->second.has_object()) {
      without_object.push_back(std::move(named));
      continue;
    }
    const auto directory = listed.find(named.key.substr(0, named.key.find('/', prefix.size()) + 1));
    const bool listed_later = directory != listed.end() && directory->second->is_prefix;
    if (listed_later || !IsWanted(named)) continue;
    if (const auto found = listed.find(named.key); found == listed.end()) {
      // An unfinished export deletes objects before it removes their entries.
      transfer_.Report(
          manifest_.checkpoint_version.empty() ? "failed" : "warnings", named.key,
          "the manifest names this object, but the bucket lacks it; restore it, or use --exclude");
    } else if (found->second->bytes != it->second.size) {
      transfer_.Report("warnings", named.key, "the object has another size than in the manifest");
    }
  }
  std::ranges::move(without_object, std::back_inserter(*objects));
}

const ManifestEntry* SourceTree::FindInManifest(const std::string& key) const {
  const auto found = manifest_.entries.find(manifest_prefix_ + key);
  return found != manifest_.entries.end() ? &found->second : nullptr;
}

bool SourceTree::IsWanted(const ListedObject& object) const {
  if (bucket_.store_prefix && bucket_.location.Key(object.key).starts_with(*bucket_.store_prefix))
    return false;
  if (!manifest_.id.empty() && (object.key == kManifestKey || object.key == kCheckpointKey)) return false;
  return object.is_prefix ? !filter_.Excludes(object.key) : filter_.Selects(object.key);
}

const ManifestEntry* SourceTree::Recorded(const ListedObject& object) const {
  const ManifestEntry* entry = manifest_.entries.empty() ? nullptr : FindInManifest(object.key);
  // Another program may have stored an object under the key of a link, a directory or a special file.
  return entry != nullptr && (S_ISREG(entry->mode) || entry->Describes(object)) ? entry : nullptr;
}

// Returns false, and leaves `object` unchanged, if its name belongs to another entry.
bool SourceTree::TryAdd(const SourceEntry& dir, ListedObject& object, bool taken, Entries* entries) const {
  const size_t begin = dir.object.key.size();
  KeyName name = NameOfKey(std::string_view(object.key).substr(begin), taken);
  // An export has used the names of the file system, so they need no escaping.
  const size_t slash = object.key.find('/', begin);
  const ManifestEntry* recorded =
      slash == std::string::npos ? Recorded(object) : Recorded({.key = object.key.substr(0, slash + 1)});
  if (recorded != nullptr && !taken) {
    const std::string component = object.key.substr(begin, slash - begin);
    const std::string& exported = recorded->name.empty() ? component : recorded->name;
    const bool is_dir = slash != std::string::npos;
    if (meta::CheckName(exported).ok()) name = {exported, component.size() + is_dir, is_dir};
  }
  if (at_root_ && begin == 0 && IsReservedName(name.name)) return false;
  const std::string_view key = std::string_view(object.key).substr(0, begin + name.length);
  const auto [it, fresh] = entries->try_emplace(std::move(name.name));
  SourceEntry& entry = it->second;
  if (!fresh && !(name.is_dir && entry.is_dir && entry.object.key == key)) return false;
  entry.is_dir = name.is_dir;
  entry.escaped = dir.escaped || name.escaped;
  if (!name.is_dir || key.ends_with('/')) entry.recorded = recorded;
  if (!name.is_dir) {
    entry.object = std::move(object);
    return true;
  }
  entry.object.key = key;
  entry.unlisted |= object.is_prefix && object.key == key;
  entry.below.push_back(std::move(object));
  return true;
}

Result<SourceTree::Entries> SourceTree::ReadDirectory(SourceEntry& dir, bool* exists) {
  const std::string& prefix = dir.object.key;
  Objects objects = std::move(dir.below);
  if (dir.unlisted) {
    ASSIGN_OR_RETURN(objects, List(prefix));
  }
  *exists = !std::ranges::all_of(objects, &ListedObject::is_prefix);
  // Directories have the first choice of names.
  std::ranges::stable_partition(
      objects, [&](const ListedObject& o) { return o.key.find('/', prefix.size()) != std::string::npos; });
  Entries entries;
  for (ListedObject& object : objects) {
    if (object.key == prefix && object.bytes == 0) continue;  // The marker of the directory itself.
    if (!TryAdd(dir, object, /*taken=*/false, &entries) && !TryAdd(dir, object, /*taken=*/true, &entries))
      transfer_.Report("failed", object.key,
                       "the manifest gives its name to another file; use '--manifest ignore'");
  }
  return entries;
}

}  // namespace curvefs::fs
