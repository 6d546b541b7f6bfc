// CachedFile models the length and the pages that Linux caches of one regular file, together with the part of
// src/client/fuse that keeps them current.
//
// One lock stands for the locks of all pages. It also orders the changes of the length, so the races of the
// kernel's attribute versions do not occur. At most one program per mount may write the file at a time.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>

#include "client/vfs/vfs.h"
#include "test/sim/os/os.h"

namespace curvefs::sim {

class CachedFile;
class Kernel;

struct OpenFile {
  std::string path;
  int flags = 0;
  InodeId inode{};
  vfs::HandleId handle = 0;
  uint64_t generation = 0;
  os::Time opened{};
  bool direct = false;                   // Only mappings and sendfile(2) use the pages.
  std::shared_ptr<CachedFile> cached{};  // Null for a directory, and if the run has no kernel caches.
};

// All methods but NoteRelease must run in the mount process. The object survives the death of that process.
class CachedFile {
 public:
  CachedFile(Kernel& kernel, InodeId id) : kernel_(kernel), id_(id) {}

  // Set when a writeback cache has lost pages for lack of space. The file retains its length, as on ext4.
  static inline bool zeros_may_replace_data = false;

  // ---- System calls

  // Sets the handle of `file`. `created` is the reply to the request that has created the file, or null.
  Status Open(OpenFile* file, const vfs::Opened* created);
  void NoteRelease(const OpenFile& file);
  // Returns the whole file. Unless it `revalidates`, it trusts the cache, as sendfile(2) and mappings do.
  Result<std::string> Read(const OpenFile& file, bool revalidates);
  void BeginDirectRead();  // Linux writes the dirty pages back before a read that bypasses them.
  Status Write(const OpenFile& file, uint64_t offset, std::string_view data);
  // Writes through a shared mapping.
  Status Store(const OpenFile& file, uint64_t offset, std::string_view data);
  Status Truncate(const vfs::SetAttr& change);
  // Runs a request that changes the data from `offset` on, and returns the end of that change. An
  // `offset` beyond that end means that it only extends the file.
  Status ChangeRange(uint64_t offset, const std::function<Result<uint64_t>()>& request);
  // Writes the dirty pages back, as close(2) and fsync(2) do. Returns each error of a writeback once.
  Status Flush();

  // ---- Notifications

  void Invalidate(uint64_t begin = 0, uint64_t end = UINT64_MAX);  // Writes the pages back, and drops them.
  void DropStalePages(const vfs::StalePages& stale);
  // Forgets the requests that the previous process has not finished. Their pages are still dirty.
  void NoteRestart();
  void RepairAfterCrash();
  // A new inode has taken its place, so all calls fail.
  void MarkBad() { bad_ = true; }

 private:
  class PageLock;
  struct Page {
    std::string bytes;
    bool dirty = false;
  };

  vfs::Vfs& vfs() const;
  Status CheckUsable() const;
  Status Revalidate(bool by_handle);
  void Refresh();
  Status WriteDirect(const OpenFile& file, uint64_t offset, std::string_view data);
  Status AdmitWrite(const OpenFile& file);
  // The callers of the following hold the lock.
  Status Fill(const OpenFile& file, uint64_t begin, uint64_t end);
  Status Dirty(const OpenFile& file, uint64_t offset, std::string_view data);
  void CopyIn(uint64_t offset, std::string_view data, bool dirties);
  std::optional<std::string> CopyOutAll() const;
  void WriteBack(uint64_t begin = 0, uint64_t end = UINT64_MAX);
  void Drop(uint64_t begin = 0, uint64_t end = UINT64_MAX);
  void SetLength(uint64_t length);

  Kernel& kernel_;
  const InodeId id_;
  std::map<uint64_t, Page> pages_;  // By offset.
  uint64_t length_ = 0;
  uint64_t attribute_version_ = 0;  // Rises whenever the length is set.
  vfs::HandleId writer_ = 0;        // The handle for writeback.
  Status writeback_error_;
  bool locked_ = false, bad_ = false, has_dirty_times_ = false, writes_directly_ = false;
  bool needs_admission_ = false;  // The attributes are not cached, so a write(2) begins with a request.
};

}  // namespace curvefs::sim
