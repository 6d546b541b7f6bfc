// RecoveryTable holds the nodes, handles and cached directory names that outlast the mount process, so that
// the next process can continue the mount (docs/design/client.md). Node and fuse::DirectoryAliases interpret
// the records.
//
// It lives in shared memory, and is consistent after every single store, because the process can be killed at
// any instruction. Only one process uses it at a time. Thread-safe, but each slot has only one writer.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/ids.h"
#include "common/base/mutex.h"

namespace curvefs::vfs {

class RecoveryTable {
 public:
  static constexpr size_t kBytes = 610 << 20;  // Only the pages in use are ever touched.

  // A word of the shared memory. Stores become visible to the next process in program order.
  class Word {
   public:
    uint64_t get() const { return value_.load(std::memory_order_acquire); }
    void set(uint64_t value) { value_.store(value, std::memory_order_release); }

   private:
    std::atomic<uint64_t> value_;
  };
  // The first word of a slot is zero while the slot is free, and is set last.
  struct NameSlot {
    Word inode, parent;
    char name[256];  // Ends with a zero byte. Valid if `parent` is not zero.
    void SetName(InodeId dir, std::string_view text);
    std::string GetName() const;
  };
  struct NodeSlot : NameSlot {
    Word state, length, loss_time, unused;
  };
  struct HandleSlot {
    Word id, inode, flags, state;
  };

  // `memory` has kBytes, is aligned to 8 bytes, and is either zero or was used by another table. It must
  // outlive this object.
  explicit RecoveryTable(void* memory);
  void Clear();  // Call it for a new connection, while no slot is in use.

  // The table has space for about a million slots of each kind. Beyond that, these return null.
  NodeSlot* AddNode(InodeId inode);
  HandleSlot* AddHandle(uint64_t id, InodeId inode, int flags, uint64_t state);
  void Remove(NodeSlot* slot);
  void Remove(HandleSlot* slot);
  std::vector<NodeSlot*> Nodes() const;
  std::vector<HandleSlot*> Handles() const;
  uint64_t next_handle() const;  // Greater than every id that was ever passed to AddHandle.
  // Returns whether AddNode has failed since the last call of this function.
  bool TakeOverflow();

  // The names under which the kernel has cached directories. AddDirectory returns null if the table is full.
  NameSlot* AddDirectory(InodeId inode);
  void RemoveDirectory(NameSlot* slot);
  std::vector<NameSlot*> Directories() const;

  // The kernel discards an inode when a lookup returns another generation number. The list has an inode once
  // for each new generation, and ignores additions beyond 65,536.
  std::vector<InodeId> Generations() const;
  void AddGeneration(InodeId inode);
  uint64_t snapshot_generation() const;  // It is random for each connection.

 private:
  struct Layout;
  void FindFreeSlots() CURVEFS_REQUIRES(mu_);

  Layout& shared_;
  mutable Mutex mu_;  // No other mutex is acquired while this one is held.
  std::vector<NodeSlot*> free_nodes_ CURVEFS_GUARDED_BY(mu_);
  std::vector<HandleSlot*> free_handles_ CURVEFS_GUARDED_BY(mu_);
  std::vector<NameSlot*> free_directories_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
