// Whether the records of all partitions make one whole tree, which holds what clients were told.
#pragma once

#include <sys/stat.h>

#include <deque>
#include <map>
#include <set>
#include <string>

#include "kv/view.h"
#include "meta/keys.h"
#include "meta/records.h"

namespace curvefs::meta {

// An operation, as its client knows it.
struct LinkChange {
  int links = 0;                // 1: an inode gets a name; -1: loses one
  std::set<InodeId> evaluated;  // which, by any evaluation, also one after the client has given up
  InodeId acknowledged;         // which, by the answer; none if it was refused
  bool unknown = false;         // there was no answer
};

class TreeCheck {
 public:
  // Each store once, when all transactions are finished and forgotten. `own`: a key that is of no file
  // system.
  void Add(const kv::View& store, std::string_view own = {}) {
    const Status s = store.Scan("", "", [&](std::string_view key, std::string_view value) {
      if (ParsedKey k; ParseKey(key, &k)) {
        Add(k, value);
      } else if (key != own) {
        findings_ += "a malformed key\n";
      }
      return true;
    });
    CURVEFS_CHECK(s.ok());
  }

  // A line for each; empty: all is well.
  std::string Findings(const std::deque<LinkChange>& changes) {
    for (const LinkChange& change : changes) Expect(change);
    nodes_.erase(InodeId());
    for (const auto& [id, node] : nodes_) Check(id, node);
    return findings_;
  }

 private:
  struct Node {
    Inode inode;  // without an id: there is none
    bool orphan = false;
    std::multiset<InodeId> named_in, homes;
    uint64_t entries = 0, subdirectories = 0;
    int least = 0, most = 0;  // names, by what clients were told
  };

  void Say(InodeId id, const std::string& what) {
    findings_ += "inode " + std::to_string(id.value) + ": " + what + "\n";
  }

  void Add(const ParsedKey& k, std::string_view value) {
    if (k.kind == KeyKind::kInode) nodes_[k.inode].inode = *DecodeInode(k.inode, value);
    if (k.kind == KeyKind::kOrphan) nodes_[k.inode].orphan = true;
    if (k.kind == KeyKind::kLink) nodes_[k.inode].homes.insert(k.parent);
    if (k.kind == KeyKind::kLock || k.kind == KeyKind::kIntent || k.kind == KeyKind::kDecision)
      findings_ += "a record of a transaction is left\n";
    if (k.kind != KeyKind::kDentry) return;
    const Dentry dentry = *DecodeDentry(value);
    nodes_[dentry.inode].named_in.insert(k.inode);
    ++nodes_[k.inode].entries;
    nodes_[k.inode].subdirectories += dentry.type == S_IFDIR >> 12;
  }

  void Expect(const LinkChange& change) {
    nodes_[change.acknowledged].least += change.links;
    nodes_[change.acknowledged].most += change.links;
    if (!change.unknown) return;
    for (const InodeId id : change.evaluated)
      (change.links < 0 ? nodes_[id].least : nodes_[id].most) += change.links;
  }

  void Check(InodeId id, const Node& node) {
    const Inode& inode = node.inode;
    const auto names = static_cast<int>(node.named_in.size());
    if (names < node.least || names > node.most) {
      Say(id, std::to_string(node.least) + " to " + std::to_string(node.most) + " names acknowledged, has " +
                  std::to_string(names));
    }
    if (node.orphan != (inode.id && inode.nlink == 0)) Say(id, "links and orphan differ");
    if (!inode.id || inode.nlink == 0) {
      if (names != 0 || !node.homes.empty()) Say(id, "removed, with a name");
      if (node.entries != 0) Say(id, "removed, with entries");
      return;
    }
    auto homes = node.homes;
    if (id != kRootInode) homes.insert(inode.parent);
    if (homes != node.named_in) Say(id, "parent and link records");
    if (inode.nlink != (inode.is_dir() ? 2 + node.subdirectories : node.named_in.size()))
      Say(id, "link count");
    if (!inode.is_dir()) return;
    if (inode.length != node.entries) Say(id, "number of entries");
    InodeId at = id;
    for (size_t depth = 0; at != kRootInode && nodes_.contains(at) && depth < nodes_.size(); ++depth)
      at = nodes_.at(at).inode.parent;
    if (at != kRootInode) Say(id, "not below the root");
  }

  std::map<InodeId, Node> nodes_;
  std::string findings_;
};

}  // namespace curvefs::meta
