// ForeignCheck finds the foreign objects that extents need, but that their buckets no longer provide. fsck
// and the verification of a backup use it.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "client/features/backup/backup_reader.h"
#include "client/features/buckets/buckets.h"
#include "meta/model/records.h"

namespace curvefs::fs {

// Holds each distinct object in memory. Not thread-safe.
class ForeignCheck {
 public:
  struct Problem {
    // kNotFound if the object has been changed or deleted. Otherwise the check has failed, and the problem
    // stands for all objects of one source that could not be checked. The message names the object or source.
    Status status;
    std::vector<InodeId> files;  // In ascending order.
    uint64_t extents = 0;

    bool is_missing() const { return status.code() == Code::kNotFound; }
  };

  // These may be called in any order. They ignore a malformed source, and an extent that is not foreign.
  void AddSource(std::string_view record);
  void AddExtent(InodeId file, const meta::ChunkRecord& extent);

  // Checks that each object exists with its version and size. With `read_data`, also downloads it. Blocks.
  // `progress` receives the number of objects so far, one call at a time. Only its error fails the call.
  Result<std::vector<Problem>> Run(Buckets& buckets, bool read_data,
                                   const std::function<Status(uint64_t)>& progress);

 private:
  struct Needed {
    std::string version;
    uint64_t size = 0, extents = 0;
    std::vector<InodeId> files;
    bool listed = false;
  };
  using Objects = std::multimap<std::string, Needed, std::less<>>;  // By key.

  static void MarkListed(const Bucket& bucket, Objects& objects, const std::function<bool()>& keep_going);

  std::map<uint64_t, proto::BucketAddress> sources_;  // By id.
  std::map<uint64_t, Objects> needed_;                // By the id of the source.
};

// A backup whose archives are intact.
struct VerifiedBackup {
  std::vector<Archive> archives;  // All of its store.
  std::unique_ptr<BackupReader> reader;
  // The extents whose objects are missing from the store, or have been changed or deleted in an imported
  // bucket.
  uint64_t missing_extents = 0;
  // kCorrupt if there are such extents, or else kIo if an imported bucket cannot be read.
  Status missing;
};
// Like BackupReader::Verify, but also looks for the objects in imported buckets. Fails like
// BackupReader::Open.
Result<VerifiedBackup> VerifyBackup(store::ObjectStore& store, Buckets& buckets, uint64_t id,
                                    const BackupKeys& keys, const BackupProgress& progress,
                                    const BackupFamily& family = {});

}  // namespace curvefs::fs
