// ExportTarget writes and deletes the objects of an export, without touching those of other programs.
//
// Each object has a *stamp* in its metadata, which names the export, the key, the MD5 of the data and the
// state of the inode. It identifies an object whose upload the manifest has not recorded.
#pragma once

#include <optional>
#include <string>

#include "client/commands/buckets/manifest.h"
#include "client/features/buckets/buckets.h"

namespace curvefs::fs {

// Thread-safe. The methods block. Keys are relative to the prefix, and an empty version means no object.
class ExportTarget {
 public:
  ExportTarget(Bucket bucket, std::string export_id)
      : bucket_(std::move(bucket)), id_(std::move(export_id)) {}

  Result<store::cloud::ObjectInfo> Describe(const std::string& key) const;
  // If this export has written the object and it is unchanged, returns its `change`, `md5` and
  // `version`. May download the object.
  Result<std::optional<ManifestEntry>> Recognize(const std::string& key,
                                                 const store::cloud::ObjectInfo& info) const;

  // These return kExists unless the object has the version `expected`, which the caller has just seen. Write
  // sets the `md5` and the `version` of `entry`, and reads large data twice.
  Status Write(const std::string& key, const std::string& expected, const store::cloud::UploadSource& read,
               ManifestEntry* entry) const;
  Status Delete(const std::string& key, const std::string& expected) const;
  Status CheckVersion(const std::string& key, const std::string& expected) const;

 private:
  std::string StampPrefix(const std::string& key) const;
  store::cloud::Fields MetadataOf(const ManifestEntry& entry) const;

  const Bucket bucket_;
  const std::string id_;
};

}  // namespace curvefs::fs
