// The manifest of an export: what it has written, and the attributes that a listing does not show.
// docs/reference/formats.md has the format.
#pragma once

#include <sys/stat.h>

#include <map>
#include <string>

#include "store/cloud/client.h"

namespace curvefs::fs {

// Relative to the prefix. The checkpoint has the same format, and exists while an export is unfinished.
inline constexpr char kExportStateName[] = ".curvefs-export";
inline constexpr char kManifestKey[] = ".curvefs-export/manifest.jsonl";
inline constexpr char kCheckpointKey[] = ".curvefs-export/checkpoint.jsonl";
// The key of a symbolic link ends with this, and the object holds its target, as with `rclone --links`.
inline constexpr char kLinkSuffix[] = ".rclonelink";

// The total size of the names and values of one entry's extended attributes. It bounds the length of a line.
inline constexpr size_t kMaxManifestXattrBytes = 256 << 10;

struct ManifestEntry {
  std::string name;  // The file name, if it differs from the last component of the key.
  uint32_t mode = 0, uid = 0, gid = 0, rdev = 0;
  Timestamp mtime;
  std::string symlink;
  std::map<std::string, std::string> xattrs;  // Includes the ACLs.
  // The remaining fields are set if there is an object.
  uint64_t size = 0;
  std::string change;   // Changes whenever the inode does.
  std::string md5;      // In hexadecimal.
  std::string version;  // Of the object.
  uint64_t inode = 0;   // Set if the inode has several names.

  bool has_object() const { return S_ISREG(mode) || S_ISLNK(mode); }
  // Returns false if another program has replaced the object.
  bool Describes(const store::cloud::ListedObject& object) const {
    return object.version == version || object.version == md5;
  }
  friend bool operator==(const ManifestEntry&, const ManifestEntry&) = default;
};

struct Manifest {
  std::string id;         // Random, and the same for all exports of one tree to one prefix.
  std::string fs, path;   // The UUID of the file system, and the exported directory.
  uint64_t inode = 0;     // Of that directory.
  Timestamp began;        // Of the export that wrote it.
  uint32_t snapshot = 0;  // The id of the exported snapshot.
  Timestamp taken;        // Of that snapshot. Unlike the id, it is not used again after a restore.
  // By the relative key. That of a directory ends with a slash, and that of the top is empty.
  std::map<std::string, ManifestEntry, std::less<>> entries;

  // Not stored: the versions that the two keys had when it was loaded. Empty if a key was absent.
  std::string manifest_version, checkpoint_version;

  std::string Encode() const;
};

// Loads the checkpoint below `location`, or else the manifest. Returns kNotFound if neither exists, and
// kCorrupt or kUnsupportedVersion if it cannot be parsed. Its names and modes are valid. Blocks.
Result<Manifest> LoadManifest(store::cloud::Client& client, const store::cloud::Location& location);

// Passes one version of an object to `sink`, in pieces.
Status ReadWholeObject(store::cloud::Client& client, const std::string& key,
                       const store::cloud::ObjectInfo& info,
                       const std::function<Status(const BufferSlice&)>& sink);

}  // namespace curvefs::fs
