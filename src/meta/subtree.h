// Subtree: a directory and all that is below it, as far as a token for that directory reaches
// (docs/adr/0026-tokens-for-directories.md).
//
// Pure, and good for one evaluation: the path is followed anew each time, and whether an inode is inside is
// found by walking up from it. All that is on the way must be in this copyset. Each check gives kAccessDenied
// for what is outside, kNotFound for what is not there, kTooBig when all checks together have read too many
// records, or an error of the view.
#pragma once

#include <map>
#include <optional>
#include <string_view>
#include <vector>

#include "meta/txn.h"

namespace curvefs::meta {

class Subtree {
 public:
  // `path`: "/a/b"; it and `reader` outlive the subtree. If it leads to no directory, nothing is inside.
  static Result<Subtree> At(const Reader& reader, std::string_view path);

  InodeId top() const { return top_; }  // 0: there is none

  // It has a name inside, or was deleted there: it may be open yet. What lies in the trash counts if it was
  // changed at `trashed_since` or later; without that, never.
  Status CheckInode(InodeId id, std::optional<Timestamp> trashed_since) const;
  // Names may be changed in it: it is inside now.
  Status CheckDirectory(InodeId id) const;

  // What a mount needs of the outside. The attributes of the directories on the way to the top:
  bool IsOnTheWay(InodeId id) const;
  // that way itself, and the directories that deleted names go to at about `now`; not what is in those:
  Status CheckLookup(InodeId parent, std::string_view name, Timestamp now) const;
  // and to make these, for the owner of the root alone.
  Status CheckCreate(InodeId parent, std::string_view name, uint32_t mode, uint32_t uid, Timestamp now) const;

 private:
  struct Step {
    InodeId parent;
    std::string_view name;
  };
  explicit Subtree(const Reader& reader) : reader_(reader) {}
  Result<Inode> Get(InodeId id) const;
  Result<bool> IsInside(InodeId dir) const;
  Result<bool> WasInside(Inode deleted) const;
  Result<bool> HasLinkInside(InodeId file) const;
  Result<bool> IsDeleted(const Inode& inode) const;
  Result<bool> IsTrash(InodeId dir) const;
  Result<bool> IsWayToTrash(InodeId parent, std::string_view name, Timestamp now) const;

  const Reader& reader_;
  std::vector<Step> way_;
  InodeId top_;
  mutable std::map<InodeId, bool> inside_;  // directories that have been walked through
  mutable size_t reads_ = 0;
};

// What `txn` has left without a name stays inside the subtree at `top`, also when the directory that it was
// in is gone.
Status KeepOrphansInside(Txn& txn, InodeId top);

}  // namespace curvefs::meta
