// LostNames follows losses through the namespace. It finds the inodes that now have the names of lost
// creations and renames, and the losses below a directory. NodeTable stores the results. Thread-safe.
#pragma once

#include "client/meta/meta_client.h"
#include "client/vfs/node_table.h"

namespace curvefs::vfs {

bool IsBadPath(const Status& error);
Node::Fate FateOf(const Result<meta::Inode>& inode);
// Erases from `files` the inodes that have no name below the directory `top`. If that tree is very large,
// some may remain.
Status RetainBelow(client::MetaClient& meta, InodeId top, std::vector<InodeId>* files);

class LostNames {
 public:
  // The references must outlive this object.
  LostNames(client::MetaClient& meta, NodeTable& nodes) : meta_(meta), nodes_(nodes) {}

  // Call when a name has been given to `heir` or removed. See NodeTable::PassOnName.
  void PassOnName(InodeId parent, std::string_view name, InodeId heir, std::optional<Loss::Kind> kind = {});
  // Call when a lookup or a listing has found `inode` under a name, which may be a lost one.
  void NoteFound(InodeId parent, std::string_view name, const meta::Inode& inode);
  // Passes the lost names in and above a directory, or all if `dir` is zero, on to the inodes that have them
  // now.
  Status Resolve(InodeId dir, int depth = 0);
  Status Resolve(const meta::Inode& file) {
    return file.parent ? Resolve(file.nlink > 1 ? InodeId() : file.parent) : Status();
  }
  Status CheckTreeIntact(InodeId top);  // Fails once for the losses in and below a directory.

 private:
  client::MetaClient& meta_;
  NodeTable& nodes_;
};

}  // namespace curvefs::vfs
