// DelegationGuard is a view that finds the delegations with which a request conflicts.
//
// Reading a record that a delegation covers fails, and adds the delegation to conflict(). The caller must
// check conflict() whatever the evaluation returned. If it is not empty, the caller discards the result,
// recalls the delegations and evaluates again. Conflicts follow from the keys, so no operation can omit one.
//
// An instance serves a single evaluation. Not thread-safe.
#pragma once

#include "meta/copyset/usage_tracker.h"
#include "meta/kv/view.h"
#include "meta/model/txn.h"
#include "server/metaserver/delegation/delegation_table.h"
#include "server/metaserver/replica/request_mode.h"

namespace curvefs::metaserver {

class DelegationGuard final : public kv::View {
 public:
  struct Request {
    uint64_t session = 0;  // 0 for none.
    bool mutation = false;
    RequestMode mode;
  };

  // `base`, `table` and `fs` must outlive the guard.
  DelegationGuard(const kv::View& base, DelegationTable& table, const meta::FsContext& fs, Request request)
      : base_(base), table_(table), fs_(fs), request_(request) {}

  Status Get(std::string_view key, std::string* value) const override;
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

  // Adds the conflicts that the reads of a successful mutation do not reveal. `batch` holds the writes of
  // `txn`, and `tracker` has the usage before them, or is null if usage is not tracked. A mutation conflicts
  // if it:
  //  - moves a file under a delegation, or locks a covered record for a transaction;
  //  - changes a quota, moves a directory across one, or needs space that is reserved for an allowance;
  //  - moves a directory into or out of the subtree to which a holder is confined.
  void CheckWrites(const meta::Txn& txn, const kv::WriteBatch& batch, const UsageTracker* tracker);

  const DelegationConflict& conflict() const { return conflict_; }
  // Returns whether CheckWrites has found a holder's batch that uses only reserved quota. Its operations have
  // been acknowledged, so it must succeed even if an open orphan has taken that space since.
  bool within_allowance() const { return within_allowance_; }

 private:
  bool IsChecked(std::string_view key) const;
  bool IsExempt(const DelegationTable::Entry& entry) const;
  Status CheckKey(std::string_view key) const;
  Status CheckInode(const meta::Inode& inode) const;
  void CheckQuotas(const meta::Txn& txn, const UsageTree* usage);
  void CheckSubtrees(const meta::Txn& txn, std::string_view dentry_key);
  std::set<InodeId> AncestorsOf(InodeId dir) const;

  const kv::View& base_;
  DelegationTable& table_;
  const meta::FsContext& fs_;
  const Request request_;
  mutable InodeId last_passed_;  // Consecutive reads usually concern the same inode.
  mutable DelegationConflict conflict_;
  bool within_allowance_ = false;
};

}  // namespace curvefs::metaserver
