// Checks that the records of all partitions form one consistent tree that matches the replies to the clients.
#pragma once

#include <sys/stat.h>

#include <deque>
#include <map>
#include <set>
#include <string>

#include "meta/kv/view.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"

namespace curvefs::meta {

// An operation as its client observed it.
struct LinkChange {
  int links = 0;                // 1 if an inode gains a name, -1 if it loses one.
  std::set<InodeId> evaluated;  // The inodes affected in any evaluation, even after the client timed out.
  InodeId acknowledged;         // The inode in the reply, or 0 if the operation failed.
  bool unknown = false;         // There was no reply.
};

class TreeCheck {
 public:
  // Call once per store, after all transactions are finished and forgotten. `own` is a key of the copyset
  // itself, which is ignored.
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

  // Returns one line per inconsistency.
  std::string Findings(const std::deque<LinkChange>& changes) {
    for (const LinkChange& change : changes) Expect(change);
    nodes_.erase(InodeId());
    for (const auto& [id, node] : nodes_) Check(id, node);
    return findings_;
  }

 private:
  struct Node {
    Inode inode;  // Its id is 0 if there is no inode record.
    bool orphan = false;
    std::multiset<InodeId> named_in, parents;
    uint64_t entries = 0, subdirectories = 0;
    int least = 0, most = 0;  // Bounds on the number of names, according to the replies.
  };

  void Report(InodeId id, const std::string& what) {
    findings_ += "inode " + std::to_string(id.value) + ": " + what + "\n";
  }

  void Add(const ParsedKey& k, std::string_view value) {
    if (k.kind == KeyKind::kInode) nodes_[k.inode].inode = *DecodeInode(k.inode, value);
    if (k.kind == KeyKind::kOrphan) nodes_[k.inode].orphan = true;
    if (k.kind == KeyKind::kLink) nodes_[k.inode].parents.insert(k.parent);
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
      Report(id, std::to_string(node.least) + " to " + std::to_string(node.most) +
                     " names acknowledged, has " + std::to_string(names));
    }
    if (node.orphan != (inode.id && inode.nlink == 0)) Report(id, "links and orphan differ");
    if (!inode.id || inode.nlink == 0) {
      if (names != 0 || !node.parents.empty()) Report(id, "removed, with a name");
      if (node.entries != 0) Report(id, "removed, with entries");
      return;
    }
    auto parents = node.parents;
    if (id != kRootInode) parents.insert(inode.parent);
    if (parents != node.named_in) Report(id, "parent and link records");
    if (inode.nlink != (inode.is_dir() ? 2 + node.subdirectories : node.named_in.size()))
      Report(id, "link count");
    if (!inode.is_dir()) return;
    if (inode.length != node.entries) Report(id, "number of entries");
    InodeId at = id;
    for (size_t depth = 0; at != kRootInode && nodes_.contains(at) && depth < nodes_.size(); ++depth)
      at = nodes_.at(at).inode.parent;
    if (at != kRootInode) Report(id, "not below the root");
  }

  std::map<InodeId, Node> nodes_;
  std::string findings_;
};

}  // namespace curvefs::meta
