// TreeLoad: random namespace operations on a small tree that spans several partitions. Only one client runs
// at a time. It records the replies for TreeCheck.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <random>
#include <set>
#include <string>

#include "meta/model/ops/create.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/rename.h"
#include "meta/model/transaction_runner.h"
#include "meta/model/tree_check_test.h"

namespace curvefs::meta {

class TreeClient : public PartitionCalls {
 public:
  // Returns the inode that gains or loses a name, if any. A copy may run at any time while the load exists.
  using Operation = std::function<Result<InodeId>(Txn&)>;
  // Runs the operation in the copyset of partition `at`. Returns kWrongPartition if it needs another.
  virtual Result<InodeId> Local(PartitionId at, const Operation& operation, LockedBy* by) = 0;
};

class TreeLoad {
 public:
  struct Options {
    uint64_t seed = 1;
    uint32_t partitions = 1;
    bool moves = false;  // Mostly move directories into one another.
    bool skip_rename_lock = false;
  };
  TreeLoad(const FsContext& fs, Options options) : fs_(fs), options_(options), random_(options.seed) {}

  void Operate(TreeClient& client) {
    if (options_.moves) return directories_.size() < 12 ? MakeDirectory(client) : Move(client);
    switch (Below(8)) {
      case 0:
        return MakeFile(client);
      case 1:
        return MakeDirectory(client);
      case 2:
      case 3:
        return Remove(client);
      case 4:
        return AddLink(client);
      default:
        return Move(client);
    }
  }

  const std::deque<LinkChange>& changes() const { return changes_; }
  uint64_t acknowledged() const { return acknowledged_; }

 private:
  struct Name {
    InodeId parent;
    std::string name;
    auto operator<=>(const Name&) const = default;
  };

  uint64_t Below(uint64_t n) { return random_() % n; }
  template <typename Set>
  Set::value_type AnyOf(const Set& set) {
    return *std::next(set.begin(), static_cast<std::ptrdiff_t>(Below(set.size())));
  }
  Name AnyName() { return {AnyOf(directories_), "n" + std::to_string(Below(4))}; }
  Name LikelyName() { return names_.empty() || Below(8) == 0 ? AnyName() : AnyOf(names_).first; }
  InodeId InodeAt(const Name& name) const { return names_.contains(name) ? names_.at(name) : InodeId(); }
  static Result<InodeId> IdOf(const Result<Inode>& inode) {
    if (!inode) return Fail(inode.error());
    return inode->id;
  }

  // Like a mount: tries a single copyset first and falls back to a transaction.
  Result<InodeId> Run(TreeClient& client, PartitionId at, const TreeClient::Operation& operation) {
    LockedBy by;
    Result<InodeId> result = client.Local(at, operation, &by);
    for (int round = 0; !result && result.error().code() == Code::kLocked; ++round) {
      (void)WaitForLock(client, by, round);
      result = client.Local(at, operation, &by);
    }
    if (result || result.error().code() != Code::kWrongPartition) return result;
    RETURN_IF_ERROR(RunTransaction(client, fs_, at, [&](Txn& t) -> Result<bool> {
      result = operation(t);
      if (!result) return Fail(result.error());
      return t.moves_directory() && !options_.skip_rename_lock;
    }));
    return result;
  }

  // Runs an operation that adds the name `at` (`links` is 1) or removes it (-1).
  Result<InodeId> Change(TreeClient& client, const Name& at, int links, TreeClient::Operation operation) {
    LinkChange& change = changes_.emplace_back(LinkChange{.links = links});
    const auto result = Run(client, PartitionOf(at.parent), [&change, operation](Txn& t) {
      auto inode = operation(t);
      if (inode) change.evaluated.insert(*inode);
      return inode;
    });
    change.unknown = !result && IsNoReply(result.error().code());
    if (!result) return result;
    change.acknowledged = *result;
    ++acknowledged_;
    if (links > 0) {
      names_[at] = *result;
    } else {
      names_.erase(at);
      directories_.erase(*result);
      files_.erase(*result);
    }
    return result;
  }

  void MakeFile(TreeClient& client) {
    const Name at = AnyName();
    const auto made = Change(client, at, 1, [at](Txn& t) {
      return IdOf(Create(t, {.parent = at.parent, .name = at.name, .mode = S_IFREG | 0644}));
    });
    if (made) files_.insert(*made);
  }

  void MakeDirectory(TreeClient& client) {
    const Name at = AnyName();
    const PartitionId in(static_cast<uint32_t>(Below(options_.partitions)));
    const auto reserved = Run(client, in, [in](Txn& t) { return IdOf(ReserveInode(t, in, S_IFDIR)); });
    if (!reserved) return;
    const auto made = Change(client, at, 1, [at, id = *reserved](Txn& t) {
      return IdOf(Create(t, {.parent = at.parent, .name = at.name, .mode = S_IFDIR | 0755, .reserved = id}));
    });
    if (made) directories_.insert(*made);
  }

  void Remove(TreeClient& client) {
    const Name at = LikelyName();
    (void)Change(client, at, -1, [at, directory = Below(2) == 0](Txn& t) {
      return IdOf(directory ? RemoveDirectory(t, at.parent, at.name) : Unlink(t, at.parent, at.name));
    });
  }

  void AddLink(TreeClient& client) {
    if (files_.empty()) return MakeFile(client);
    const Name at = AnyName();
    (void)Change(client, at, 1,
                 [at, file = AnyOf(files_)](Txn& t) { return IdOf(Link(t, file, at.parent, at.name)); });
  }

  // Picks a move that would form a cycle with the previous move if that is still in flight, without writing
  // any of its records: an ancestor of its target moves below the directory that it moves.
  void Counter(Name* from, Name* to) const {
    InodeId above;
    for (const auto& [name, inode] : names_) {
      if (inode == last_target_) above = name.parent;
      if (name.parent == last_moved_) to->parent = inode;
    }
    for (const auto& [name, inode] : names_) {
      if (inode == above) *from = name;
    }
  }

  void Move(TreeClient& client) {
    const bool exchange = Below(4) == 0;
    Name from = LikelyName(), to = exchange ? LikelyName() : AnyName();
    if (options_.moves && !exchange && Below(2) == 0) Counter(&from, &to);
    const InodeId moved = InodeAt(from), other = InodeAt(to);
    last_moved_ = moved;
    last_target_ = to.parent;
    const auto replaced = Change(client, from, -1, [=](Txn& t) -> Result<InodeId> {
      ASSIGN_OR_RETURN(const RenameReply reply,
                       Rename(t, {.parent = from.parent,
                                  .name = from.name,
                                  .new_parent = to.parent,
                                  .new_name = to.name,
                                  .kind = exchange ? RenameKind::kExchange : RenameKind::kReplace}));
      return reply.replaced ? reply.replaced->id : InodeId();
    });
    if (replaced && moved) names_[to] = moved;
    if (replaced && exchange && other) names_[from] = other;
  }

  const FsContext fs_;
  Options options_;
  std::mt19937_64 random_;
  // The probable state of the tree, so that most operations succeed.
  std::set<InodeId> directories_{kRootInode}, files_;
  std::map<Name, InodeId> names_;
  InodeId last_moved_, last_target_;  // Of the most recently started move.
  std::deque<LinkChange> changes_;
  uint64_t acknowledged_ = 0;
};

}  // namespace curvefs::meta
