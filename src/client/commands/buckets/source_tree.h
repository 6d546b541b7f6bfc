// SourceTree presents the keys below a prefix as directories, for an import. It applies the filter, the
// escaping of names, and the manifest of an export.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "client/commands/buckets/key_names.h"
#include "client/commands/buckets/manifest.h"
#include "client/commands/buckets/transfer.h"
#include "client/features/buckets/buckets.h"

namespace curvefs::fs {

// All keys are relative to the prefix.
struct SourceEntry {
  store::cloud::ListedObject object;  // For a directory, only the key: the common start of those below it.
  bool is_dir = false;
  bool escaped = false;                     // Its name, or that of a directory above it.
  const ManifestEntry* recorded = nullptr;  // Owned by the SourceTree.
  // For a directory: whether it needs a listing of its own, and otherwise the objects below it.
  bool unlisted = false;
  std::vector<store::cloud::ListedObject> below;
};

// The constructor's arguments must outlive it. The methods block.
class SourceTree {
 public:
  using Entries = std::map<std::string, SourceEntry>;  // By file name.

  // `at_root` means that the top becomes the root of the file system, which has reserved names.
  SourceTree(const Bucket& bucket, const PathFilter& filter, bool at_root, Transfer& transfer)
      : bucket_(bucket), filter_(filter), at_root_(at_root), transfer_(transfer) {}

  // Returns the top directory, or kNotFound if the prefix has no objects. Call it first, and once.
  Result<SourceEntry> Open(bool use_manifest);
  // Consumes `dir.below`. Sets `*exists` unless the filter has left nothing for certain. Thread-safe.
  Result<Entries> ReadDirectory(SourceEntry& dir, bool* exists);
  // Returns the manifest's entry for a key, or null. Thread-safe.
  const ManifestEntry* FindInManifest(const std::string& key) const;

 private:
  using Objects = std::vector<store::cloud::ListedObject>;

  Status FindManifest();
  Result<Objects> List(const std::string& prefix);
  void CompareWithManifest(const std::string& prefix, Objects* objects);
  bool IsWanted(const store::cloud::ListedObject& object) const;
  const ManifestEntry* Recorded(const store::cloud::ListedObject& object) const;
  bool TryAdd(const SourceEntry& dir, store::cloud::ListedObject& object, bool taken, Entries* entries) const;

  const Bucket& bucket_;
  const PathFilter& filter_;
  const bool at_root_;
  Transfer& transfer_;
  Manifest manifest_;
  std::string manifest_prefix_;  // The keys in `manifest_` have this in front.
};

}  // namespace curvefs::fs
