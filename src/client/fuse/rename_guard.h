// RenameGuard keeps the kernel from completing rename(2) without a request (docs/design/coherence.md).
//
// The kernel locks both directories, looks up the source and then the target, and returns success at once if
// both are the same inode (vfs_rename in fs/namei.c). That also happens if another mount moves the file to
// the target between the two lookups. No request shows that it belongs to a rename, so this class remembers
// the names under which the kernel may just have found each inode. If a lookup finds the inode under a
// further name, and the earlier one is gone, the reply names a *temporary node* instead. A rename then sends
// its request. Other calls get ESTALE from that node, and the kernel repeats their lookup.
//
// An earlier name stops counting after a few seconds, or once its directory has been seen unlocked.
//
// Thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>
#include <absl/container/inlined_vector.h>

#include <array>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "client/vfs/virtual_names.h"
#include "common/base/deferred_task.h"
#include "common/base/loop.h"
#include "meta/model/records.h"

namespace curvefs::fuse {

class RenameGuard {
  struct Period;

 public:
  // The recorded names, from the newest period to the oldest. A copy keeps them from expiring.
  using History = std::array<std::shared_ptr<Period>, 3>;
  // The kernel reports no thread id for a caller in a pid namespace that the mount cannot see.
  static constexpr uint32_t kAnyThread = 0;

  // `await_unlocked` returns when it has held the kernel's lock of a directory. A name is recorded for at
  // least two periods.
  explicit RenameGuard(std::function<void(InodeId dir)> await_unlocked,
                       Duration period = std::chrono::seconds(1));
  ~RenameGuard() { Stop(); }

  // Call before replying with an entry. `thread` is the only one that can use the dentry without a lookup.
  void NoteEntry(InodeId inode, InodeId dir, std::string_view name, uint32_t thread);
  // Call for the result of a lookup in `dir` if the kernel may have found the inode under an unknown name.
  void NoteUnknownName(const History& history, InodeId inode, InodeId dir);
  // Records that the kernel has dropped the dentry under the directory's lock, after Now() returned `since`.
  void NoteDropped(InodeId dir, std::string_view name, uint64_t since);
  uint64_t Now() const { return sequence_; }
  // Call for a recalled name that the kernel no longer caches. Does not wait.
  void NoteRecalled(InodeId dir, std::string_view name);

  History BeginLookup();
  // Returns the temporary node to reply with, or nullopt. It has one reference. `is_hard_link` returns
  // whether an earlier name and `name` refer to the inode at the same instant. It is called only for a file
  // with several names, and without a lock.
  std::optional<InodeId> Substitute(const History& history, const meta::Inode& found, InodeId dir,
                                    std::string_view name, uint32_t thread,
                                    const std::function<bool(InodeId, std::string_view)>& is_hard_link);

  static constexpr bool IsTemporary(InodeId node) {
    return vfs::IsVirtualInode(node) && (node.value & kTemporaryBit) != 0;
  }
  // Call for a request of `thread` on a temporary node. If it `can_redirect`, returns the inode that may
  // serve it. Otherwise waits, for at most a second, until another lookup will find the real inode.
  std::optional<InodeId> Resolve(InodeId node, uint32_t thread, bool can_redirect);
  void Forget(InodeId node);

  void Stop();

 private:
  static constexpr uint64_t kTemporaryBit = uint64_t{1} << (kInodeCounterBits - 1);

  struct Use {
    InodeId inode, dir;
    std::string name;  // Empty if unknown.
    uint64_t sequence = 0;
  };
  using Uses = absl::InlinedVector<Use, 1>;  // The newest is last.
  struct Name {
    uint64_t dropped = 0;  // The uses up to this sequence number have ended.
    bool any_thread = false;
  };
  struct Period {
    absl::flat_hash_map<InodeId, Uses> by_inode;  // The uses of kAnyThread.
    absl::flat_hash_map<uint32_t, Uses>
        by_thread;                              // The last two names that each other thread has looked up.
    absl::flat_hash_map<uint64_t, Name> names;  // The key is a hash of the directory and the name.
  };
  struct Temporary {
    InodeId inode;
    bool has_requests =
        false;           // The kernel sends a request before it uses the node for anything but stat(2).
    size_t awaited = 0;  // The directories that have not been seen unlocked yet.
  };

  void Add(Period& period, InodeId inode, InodeId dir, std::string_view name, uint32_t thread)
      CURVEFS_REQUIRES(mu_);
  void StartAwaiting(InodeId dir, std::string name, InodeId node) CURVEFS_REQUIRES(mu_);
  void StartNextPeriod();

  const std::function<void(InodeId)> await_unlocked_;
  const Duration period_;
  Mutex mu_;
  CondVar unlocked_;
  History history_ CURVEFS_GUARDED_BY(mu_);  // Also guards the periods.
  absl::flat_hash_map<InodeId, Temporary> temporaries_ CURVEFS_GUARDED_BY(mu_);
  uint64_t next_node_ CURVEFS_GUARDED_BY(mu_);
  std::atomic<uint64_t> sequence_ = 0;
  bool stopped_ CURVEFS_GUARDED_BY(mu_) = false;
  TaskQueue jobs_{/*max_running=*/8};
  // Counts periods instead of reading a clock, so that names do not expire while the process is frozen.
  std::unique_ptr<DeferredTask> timer_;  // Created under `mu_` by the first use, unless `stopped_`.
};

}  // namespace curvefs::fuse
