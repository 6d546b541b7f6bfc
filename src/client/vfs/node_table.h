// NodeTable is the one table of the inodes that the mount has in use. An inode that only the kernel refers to
// is *idle*: it has an entry of 32 bytes and no Node. It is *active* while a NodeRef refers to its node,
// which each handle, each running call, and the lists of unsynced and of lost nodes do.
//
// Thread-safe. No method blocks or calls the metadata client. Lock order: the mutex of the lists, a shard,
// and the mutex of a node.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <array>
#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "client/vfs/node.h"

namespace curvefs::vfs {

class NodeTable;

// A counted reference to a node, or null. It must not be destroyed under the mutex of a node.
class NodeRef {
 public:
  NodeRef() = default;
  NodeRef(NodeRef&& other) noexcept : table_(other.table_), node_(std::exchange(other.node_, nullptr)) {}
  NodeRef& operator=(NodeRef other) noexcept {
    std::swap(table_, other.table_);
    std::swap(node_, other.node_);
    return *this;
  }
  ~NodeRef();

  explicit operator bool() const { return node_ != nullptr; }
  Node* get() const { return node_; }
  Node* operator->() const { return node_; }
  Node& operator*() const { return *node_; }

 private:
  friend class NodeTable;
  NodeRef(NodeTable* table, Node* node) : table_(table), node_(node) {}

  NodeTable* table_ = nullptr;
  Node* node_ = nullptr;
};

class NodeTable {
 public:
  // `data` and `recovery` must outlive the table. `recovery` may be null. `root` is the mounted directory.
  // `on_work` is called when a node has become unsynced or has had a loss. It must not block.
  NodeTable(data::DataCache& data, RecoveryTable* recovery, InodeId root, std::function<void()> on_work)
      : data_(data), recovery_(recovery), root_(root), on_work_(std::move(on_work)) {}

  NodeRef Find(InodeId inode) {
    return FindOrExpectLength(inode, std::nullopt);
  }  // Returns null unless the inode is active.
  NodeRef Activate(InodeId inode);
  // Like Find. If the inode is idle, calls the equivalent of KernelPages::ExpectLength.
  NodeRef FindOrExpectLength(InodeId inode, std::optional<uint64_t> length);
  std::vector<NodeRef> ListActive();
  size_t size();

  // ---- References of the kernel. The functions that return bool return true if the inode has become an
  // orphan without lookups and handles. The caller must then purge it.

  void AddLookup(InodeId inode);
  [[nodiscard]] bool DropLookups(InodeId inode, uint64_t count);
  void AddHandle(Node& node, Handle handle);
  [[nodiscard]] bool NoteClosed(Node& node);  // Call after Node::RemoveHandle.
  [[nodiscard]] bool SetOrphan(InodeId inode, bool orphan);
  bool IsOrphan(InodeId inode);
  bool IsOpen(Node& node);

  // ---- Unsynced nodes

  void NoteChange(Node& node, const Node::Change& change);
  void NoteChange(InodeId inode, const Node::Change& change = {}) { NoteChange(*Activate(inode), change); }
  // Removes and returns the queued nodes of all partitions, or those of one partition that have been queued
  // since its last sync. The caller must pass them to Requeue, which retains those that are still unsynced.
  std::vector<NodeRef> TakeUnsynced(std::optional<PartitionId> partition);
  void Requeue(std::vector<NodeRef> nodes);

  // ---- Losses

  // Records the loss in the node, and in the root, because an fsync of the root covers the whole mount.
  void RecordLoss(Node& node, const Loss& loss);
  // Turns a refusal that a flush has left in the node's write buffer into a loss.
  void CollectRefusal(Node& node);
  // Makes the next fsync of every inode in use fail, after a loss that cannot be attributed to one.
  void FailAllSyncs();
  // Calls Node::Restore, and lists the node if it has a loss.
  Node::Restored Restore(Node& node, const RecoveryTable::NodeSlot& slot);
  // Supersedes the loss of a file that has been deleted.
  void NoteDeleted(Node& node, Node::Fate fate);

  // A lost creation or rename is also a loss of the name, which passes to the next inode that has that name.
  struct LostName {
    NewName name;
    InodeId inode;
  };
  std::optional<LostName> FindLostName(InodeId parent, std::string_view name);
  bool HasLostNames();
  // Returns the lost names in a directory, or in all if `parent` is zero.
  std::vector<LostName> ListLostNames(InodeId parent);
  // Records that the lost names that lead to `dir`, and those in it, have been looked up. A later loss undoes
  // it, so `losses` is the loss_count() from before the lookups.
  void MarkResolved(InodeId dir, uint64_t losses);
  bool IsResolved(InodeId dir);
  // Ends the loss of a name. With `kind`, `heir` records a loss of that kind, unless the writer has received
  // the error. For kSyncOnly, the heir is a directory, and takes over the lost names in the old one. If the
  // old inode is `gone`, its loss is superseded.
  void PassOnName(const LostName& lost, bool gone, InodeId heir, std::optional<Loss::Kind> kind);
  // Returns the nodes that have a loss, oldest first. Also forgets the losses that have been superseded, and
  // the oldest reported ones beyond a limit.
  std::vector<NodeRef> ListLost();
  bool has_losses() const { return has_losses_; }
  uint64_t loss_count() const { return loss_count_; }  // Rises with each loss.

 private:
  friend class NodeRef;
  struct Entry {
    uint64_t lookups : 62 = 0;
    uint64_t orphan : 1 = 0;
    uint64_t active : 1 = 0;
    union {
      KernelPages::Saved pages = {};  // If idle.
      Node* node;                     // If active.
    };
    bool IsUnused() const { return lookups == 0 && !(active && node->opens_ > 0); }
  };
  static_assert(sizeof(Entry) == 24);
  using Entries = absl::flat_hash_map<InodeId, Entry>;
  struct alignas(64) Shard {
    Mutex mu;
    Entries entries CURVEFS_GUARDED_BY(mu);
    std::vector<std::unique_ptr<Node>> active CURVEFS_GUARDED_BY(mu);  // Indexed by Node::position_.
  };

  Shard& ShardOf(InodeId inode) { return shards_[inode.value % shards_.size()]; }
  static bool EraseIfUnused(Entries& entries, Entries::iterator entry);
  void Release(Node* node);
  void RecordLossLocked(Node& node, const Loss& loss) CURVEFS_REQUIRES(mu_);
  void ListAsLost(Node& node) CURVEFS_REQUIRES(mu_);

  data::DataCache& data_;
  RecoveryTable* const recovery_;
  const InodeId root_;
  const std::function<void()> on_work_;
  std::array<Shard, 16> shards_;  // Declared before the lists, which hold references.

  std::atomic<bool> has_losses_ = false;
  std::atomic<uint64_t> loss_count_ = 0;
  Mutex mu_;
  std::map<PartitionId, std::vector<NodeRef>> changed_ CURVEFS_GUARDED_BY(mu_);
  std::vector<NodeRef> still_unsynced_ CURVEFS_GUARDED_BY(mu_);
  std::vector<NodeRef> lost_ CURVEFS_GUARDED_BY(mu_);  // Some of the losses may have been superseded.
  std::map<NewName, InodeId> lost_names_ CURVEFS_GUARDED_BY(mu_);
  std::set<InodeId> resolved_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::vfs
