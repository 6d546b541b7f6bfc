// PageCacheTracker: of which version of a file's content the kernel has pages, where other mounts change
// files too (docs/adr/0027-open-files-follow-versions.md).
//
// The kernel drops a file's pages as it opens it, unless it is told to keep them, and whenever we say so.
// From then on all that it has were read at the version of that moment or at a later one; if the file has
// that version still, they are right, and have what this mount has written and not yet stored.
//
// A file is known from its first open until the kernel forgets it. Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <cstdint>
#include <optional>
#include <vector>

#include "base/ids.h"
#include "base/mutex.h"
#include "vfs/vfs.h"

namespace curvefs::vfs {

class PageCacheTracker {
 public:
  // Whether the kernel may keep what it has.
  bool Open(const meta::Inode& inode, HandleId handle);
  // The kernel has asked for something with the handle: so it has seen the answer to that open.
  void Seen(InodeId inode, HandleId handle);
  void Close(InodeId inode);
  void Forget(InodeId inode);

  // Of an open file: what the kernel must be brought to, if it may have pages of something else.
  std::optional<Vfs::Content> Newer(const meta::Inode& inode);
  bool CutSince(const Vfs::Content& content);
  void Reached(const Vfs::Content& content);
  // The kernel learns that length and mtime by a reply.
  void Told(const meta::Inode& inode);
  // The kernel drops all pages when it is told another mtime, also if that comes from its own writes. So
  // while it has many that are right, and the file is being written, a reader's request is better answered
  // with the one that it has, and not to be relied on. None: with the true one.
  std::optional<Timestamp> TimeForReader(const meta::Inode& inode);
  void Fetched(InodeId inode, uint64_t bytes);  // before they are read
  // After a write(2) is taken. The kernel unlocks its pages before it sends that, so they may have been
  // dropped and fetched again without it: they are to go before the next read.
  void Wrote(InodeId inode, data::Range range, bool appended);
  uint64_t Length(InodeId inode);  // as the kernel has it
  bool IsRead(InodeId inode);      // some was fetched while it has been open
  // The kernel has made it so long, at least.
  void Grown(InodeId inode, uint64_t end);
  // Before and after one commit of what went through the kernel's pages. `version`: that it gave, if any.
  void Storing(InodeId inode);
  void Stored(InodeId inode, std::optional<uint64_t> version);
  // Waits a moment for one that is under way: its version may be seen before it is known for our own.
  void AwaitStored(InodeId inode);

  // The pages are wrong whatever the version: something was written past them, or has been let go of.
  void Spoil(InodeId inode);
  // As of MetaClient::Lost. When it grows all are spoiled: versions may come a second time.
  void NoteLost(uint64_t lost);

 private:
  static constexpr uint64_t kUnknown = ~uint64_t{0} - 1;
  struct File {
    uint64_t version = kUnknown;
    HandleId dropper = 0;                    // whose open may not have dropped older pages yet
    uint64_t length = 0;                     // the newest that the kernel was told
    std::optional<uint64_t> length_version;  // none: any is newer
    uint32_t opens = 0, spoiled = 0;         // how often
    Timestamp mtime;                         // as it was told
    uint32_t fetched = 0;                    // pages since then
    uint32_t asked = ~0u;                    // by readers, since the last write
    bool ever_fetched = false;               // while it has been open
    bool storing = false;
    uint64_t writes = 0, last_overwrite = 0, dropped = 0;  // the others count in the first
    std::vector<data::Range> written;                      // the last of them, whose pages are yet to go

    void Spoil() {
      written.clear();
      version = kUnknown;
      length_version.reset();
      ++spoiled;
    }
  };
  File* Find(InodeId inode) CURVEFS_REQUIRES(mu_);

  Mutex mu_;  // a leaf
  absl::flat_hash_map<InodeId, File> files_ CURVEFS_GUARDED_BY(mu_);
  CondVar stored_;
  uint64_t lost_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace curvefs::vfs
