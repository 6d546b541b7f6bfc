// Subtree: decides which inodes a token for one directory may access. See docs/design/cluster.md.
//
// An instance serves a single request. It resolves the path when it is created, and tests an inode by walking
// up its parents. The Check methods return kAccessDenied for an inode
// outside the subtree, kNotFound for one that does not exist, and kTooBig once the instance has read too many
// records. Not thread-safe.
#pragma once

#include <map>
#include <optional>
#include <string_view>
#include <vector>

#include "meta/model/txn.h"

namespace curvefs::meta {

// Returns the directory that decides which tokens may access the inode.
inline InodeId NearestDirectoryOf(const Inode& inode) {
  return inode.parent ? inode.parent : inode.anchor ? inode.anchor : inode.former_parent;
}

// The part of the directory tree that other copysets hold. A method returns kUnavailable if the caller must
// wait.
class RemoteTree {
 public:
  virtual ~RemoteTree() = default;
  virtual bool IsRemote(InodeId inode) = 0;
  // These require a remote inode, and return 0 if there is no such directory.
  virtual Result<InodeId> ParentOf(InodeId dir) = 0;
  virtual Result<InodeId> Lookup(InodeId inode, std::string_view name) = 0;
};

class Subtree {
 public:
  // `path` is absolute, such as "/a/b". It and `reader` must outlive the result. If the path does not lead to
  // a directory, the subtree is empty. `remote` is null if `reader` has the whole file system.
  static Result<Subtree> At(const Reader& reader, std::string_view path, RemoteTree* remote = nullptr);
  // Likewise, for the directory `top`. No inode counts as its ancestor.
  static Subtree Below(const Reader& reader, InodeId top, RemoteTree* remote = nullptr) {
    Subtree tree(reader, remote);
    tree.top_ = top;
    return tree;
  }

  InodeId top() const { return top_; }  // The root of the subtree, or 0 if it is empty.

  // Accepts an inode that has a name inside the subtree, or that was deleted there and may still be open.
  Status CheckInode(InodeId id) const;
  // Accepts a directory that is currently inside the subtree, so that its entries may be modified.
  Status CheckDirectory(InodeId id) const;

  // A mount also needs limited access outside its subtree.

  // Returns whether `id` is a directory on the path to the subtree. A mount may read its attributes.
  bool IsAncestorOfTop(InodeId id) const;
  // Like CheckDirectory(parent), but also allows looking up the components of the path.
  Status CheckLookup(InodeId parent, std::string_view name) const;

 private:
  struct Step {
    InodeId parent;
    std::string_view name;
  };
  Subtree(const Reader& reader, RemoteTree* remote) : reader_(reader), remote_(remote) {}
  bool IsRemote(InodeId id) const { return remote_ != nullptr && remote_->IsRemote(id); }
  Result<InodeId> FindSubdirectory(InodeId parent, std::string_view name) const;
  Result<Inode> GetAncestor(InodeId dir) const;
  Result<Inode> Get(InodeId id) const;
  Result<bool> IsInside(InodeId dir) const;
  Result<bool> WasInside(Inode deleted) const;
  Result<bool> HasLinkInside(InodeId file) const;

  const Reader& reader_;
  RemoteTree* remote_;
  std::vector<Step> path_;
  InodeId top_;
  mutable std::map<InodeId, bool> inside_;  // Memoizes IsInside.
  mutable size_t reads_ = 0;
};

// Sets the anchor of every orphan that `txn` created to `top`, so that it stays accessible from that
// subtree even after its real parent is removed.
Status AnchorOrphans(Txn& txn, InodeId top);

}  // namespace curvefs::meta
