// DelegatedRecords is a mount's copy of the records that its delegations cover, including its own unsent
// modifications. The mount evaluates operations over it with the functions in src/meta/model
// (docs/design/coherence.md).
//
// The copy is partial. An evaluation reads through an Access, which reports what was missing. The caller then
// discards the result, fetches those records, passes them to Learn and evaluates again. A local modification
// takes precedence over fetched records, however late they arrive.
//
// Records that no delegation covers, such as reference counts, read as absent, and writes to them are
// dropped. No reply depends on them, and the leader maintains them. Not thread-safe.
#pragma once

#include <absl/container/flat_hash_map.h>
#include <absl/container/flat_hash_set.h>
#include <absl/container/inlined_vector.h>

#include <optional>
#include <string>
#include <vector>

#include "client/meta/cache/inode_table.h"
#include "meta/kv/view.h"
#include "meta/model/delegation.h"

namespace curvefs::client {

class DelegatedRecords {
 public:
  // The keys [begin, end), all of one inode and one kind.
  struct Range {
    std::string begin, end;
  };

  using Node = DelegatedInode;

  // The view for one evaluation. A read of something that is not cached fails with kUnavailable.
  class Access final : public kv::View {
   public:
    explicit Access(const DelegatedRecords& records) : records_(records) {}
    Status Get(std::string_view key, std::string* value) const override;
    Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

    // The delegations that cover what was read.
    const absl::InlinedVector<InodeId, 4>& delegations() const { return delegations_; }
    // The first inode that had no node, or 0.
    InodeId missing_inode() const { return missing_inode_; }
    // What to fetch for the first missing record of an inode that has a node.
    const std::optional<Range>& missing_range() const { return missing_range_; }

   private:
    const Node* Visit(InodeId inode) const;

    const DelegatedRecords& records_;
    mutable absl::InlinedVector<InodeId, 4> delegations_;
    mutable InodeId missing_inode_;
    mutable std::optional<Range> missing_range_;
  };

  // The records are stored in `table`, which must outlive this object.
  DelegatedRecords(FsId fs, InodeTable& table) : fs_(fs), table_(table) {}

  // Returns null if the inode has no node. The pointer is valid until the node is dropped.
  Node* Find(InodeId inode) const { return table_.Get(inode).delegated(); }

  // Creates or updates the node of an inode, and assigns it to `delegation`.
  Node& PutInode(meta::Inode inode, InodeId delegation);
  // Modifies a dentry, chunk record, extended attribute or link. Nullopt deletes it. Its inode must have a
  // node.
  void Modify(std::string_view key, std::optional<std::string_view> value);
  // Caches a range of an inode that has a node. `pairs` must be everything that the leader has in it.
  void Learn(const Range& range, const std::vector<std::pair<std::string_view, std::string_view>>& pairs);

  // Returns the inodes whose nodes a delegation covers.
  std::vector<InodeId> CoveredBy(InodeId delegation) const;
  void Drop(InodeId inode);
  std::vector<InodeId> List() const { return table_.List(&CachedInode::delegated); }  // In ascending order.
  void Clear();

  // An estimate of the memory in use.
  size_t bytes() const { return bytes_; }

 private:
  static std::string_view KnownUntil(const Node& node, std::string_view key);
  static Range RangeToFetch(const Node& node, std::string_view key);
  void Store(Node* node, std::string_view key, std::optional<std::string_view> value);
  void Unassign(const Node& node);
  void Account(Node* node, int64_t bytes);

  const FsId fs_;
  InodeTable& table_;
  absl::flat_hash_map<InodeId, absl::flat_hash_set<InodeId>> covered_;  // By delegation.
  size_t bytes_ = 0;
};

}  // namespace curvefs::client
