// ScanDetector recognizes a program that reads all files of a directory, by name or in listing order. Such a
// program needs whole packs, although its reads are scattered among them.
#pragma once

#include <array>
#include <unordered_map>

#include "client/meta/meta_client.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

// Thread-safe.
class ScanDetector {
 public:
  // `meta` must outlive the detector.
  explicit ScanDetector(client::MetaClient& meta) : meta_(meta) {}

  // Records a read from the start of a file. Lists its directory if IsScanning has lacked that listing.
  void NoteRead(const meta::Inode& file);
  // Returns true if the latest files are neighbors in one of those orders. Never blocks, so the data layer
  // can call it with its locks held.
  bool IsScanning();

 private:
  struct Position {
    int listed = 0, by_name = 0;
  };
  using Positions = std::unordered_map<InodeId, Position>;
  Positions ListFiles(InodeId dir);

  client::MetaClient& meta_;
  Mutex mu_;  // A leaf in the lock order.
  InodeId dir_ CURVEFS_GUARDED_BY(mu_);
  std::array<InodeId, 4> files_
      CURVEFS_GUARDED_BY(mu_);  // The latest files of `dir_`, oldest first, or zeros.
  InodeId listed_dir_ CURVEFS_GUARDED_BY(mu_);
  bool wants_listing_ CURVEFS_GUARDED_BY(mu_) = false;
  SteadyTime listed_at_ CURVEFS_GUARDED_BY(mu_);
  Positions positions_ CURVEFS_GUARDED_BY(mu_);  // The files of `listed_dir_`.
};

}  // namespace curvefs::vfs
