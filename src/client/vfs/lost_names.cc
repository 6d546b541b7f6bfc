#include "client/vfs/lost_names.h"

#include <dirent.h>

#include <map>

#include "client/meta/request_context.h"
#include "common/base/injected_bug.h"

namespace curvefs::vfs {
namespace {

// Marks the inodes below `top`, unless there are so many that it sets `*too_large`.
Status ListTree(client::MetaClient& meta, InodeId top, std::map<InodeId, bool>* is_inside, bool* too_large) {
  constexpr uint32_t kPage = 1024, kMaxPages = 1000;
  std::vector<std::pair<InodeId, uint64_t>> pending{{top, 0}};  // Directories, with the next cookie.
  for (uint32_t pages = 0; !pending.empty() && pages < kMaxPages; ++pages) {
    const auto [dir, cookie] = pending.back();
    pending.pop_back();
    ASSIGN_OR_RETURN(const auto page, meta.List(dir, cookie, kPage, false));
    if (!page.empty()) pending.emplace_back(dir, page.back().cookie);
    for (const auto& entry : page) {
      (*is_inside)[entry.dentry.inode] = true;
      if (entry.dentry.type == DT_DIR) pending.emplace_back(entry.dentry.inode, 0);
    }
  }
  *too_large = !pending.empty();
  return {};
}

}  // namespace

bool IsBadPath(const Status& error) {
  return error.code() == Code::kNotFound || error.code() == Code::kNotDirectory ||
         error.code() == Code::kNameTooLong;
}

Node::Fate FateOf(const Result<meta::Inode>& inode) {
  using enum Node::Fate;
  if (!inode) return inode.error().code() == Code::kNotFound ? kDeleted : kLives;
  return inode->nlink > 0 ? kLives : inode->tombstones > 0 ? kTrashed : kDeleted;
}

// Following the parents is fast, but an inode knows only one, and a copyset outside the tree may be down. In
// those cases, this lists the tree.
Status RetainBelow(client::MetaClient& meta, InodeId top, std::vector<InodeId>* files) {
  std::map<InodeId, bool> is_inside{{top, true}, {meta.root(), false}, {InodeId(), false}};
  bool must_list = false, too_large = false;
  for (const client::MetadataTimeLimit limit(std::chrono::seconds(1)); InodeId at : *files) {
    std::vector<InodeId> path;
    while (!must_list && is_inside.try_emplace(at, false).second) {
      path.push_back(at);
      const Result<meta::Inode> inode = meta.GetInode(at);
      must_list = inode ? inode->is_file() && inode->nlink > 1 : inode.error().code() != Code::kNotFound;
      at = inode ? inode->parent : InodeId();
    }
    for (const InodeId below : path) is_inside[below] = is_inside[at];
  }
  if (must_list) RETURN_IF_ERROR(ListTree(meta, top, &is_inside, &too_large));
  if (!too_large) std::erase_if(*files, [&](InodeId file) { return !is_inside[file]; });
  return {};
}

void LostNames::PassOnName(InodeId parent, std::string_view name, InodeId heir,
                           std::optional<Loss::Kind> kind) {
  const auto lost = nodes_.FindLostName(parent, name);
  if (lost) nodes_.PassOnName(*lost, FateOf(meta_.GetInode(lost->inode)) == Node::Fate::kDeleted, heir, kind);
}

void LostNames::NoteFound(InodeId parent, std::string_view name, const meta::Inode& inode) {
  if (const auto lost = nodes_.FindLostName(parent, name); lost && lost->inode != inode.id)
    PassOnName(parent, name, inode.id, inode.is_dir() ? Loss::Kind::kSyncOnly : Loss::Kind::kName);
}

// The kernel does not say which path a program has used, so this looks up all lost names that can be part of
// it. Once is enough, because the kernel must look up or list a name that another mount creates later.
Status LostNames::Resolve(InodeId dir, int depth) {
  constexpr int kMaxDepth = 256;
  if (!nodes_.HasLostNames() || IsSnapshotInode(dir) || nodes_.IsResolved(dir)) return {};
  const uint64_t losses = nodes_.loss_count();
  if (dir && dir != meta_.root() && depth < kMaxDepth) {
    const InodeId parent = meta_.GetInode(dir).value_or(meta::Inode()).parent;
    if (parent) RETURN_IF_ERROR(Resolve(parent, depth + 1));
  }
  for (const NodeTable::LostName& lost : nodes_.ListLostNames(dir)) {
    const Result<meta::Inode> heir = meta_.Lookup(lost.name.parent, lost.name.name);
    if (!heir && !IsBadPath(heir.error())) return heir.error();
    if (heir) NoteFound(lost.name.parent, lost.name.name, *heir);
  }
  nodes_.MarkResolved(dir, losses);
  return {};
}

// Programs also publish a whole tree by renaming it. That fails only once, so that a user can still move the
// damaged tree aside.
Status LostNames::CheckTreeIntact(InodeId top) {
  RETURN_IF_ERROR(Resolve(top));
  std::map<InodeId, bool> is_inside{{top, true}, {InodeId(), false}};
  bool listed = false, too_large = false;
  Status intact;
  for (const NodeRef& node : nodes_.ListLost()) {
    const std::optional<Node::LossState> loss = node->GetLoss();
    if (!loss || !loss->taints_tree) continue;
    std::vector<InodeId> path;
    InodeId at = node->id;
    // An inode knows the directory of only one of its names.
    if (const meta::Inode file = meta_.GetInode(at).value_or(meta::Inode());
        file.is_file() && file.nlink > 1) {
      if (!std::exchange(listed, true)) RETURN_IF_ERROR(ListTree(meta_, top, &is_inside, &too_large));
      if (too_large) is_inside[at] = true;
    }
    while (is_inside.try_emplace(at, false).second) {
      path.push_back(at);
      const Result<meta::Inode> inode = meta_.GetInode(at);
      if (!inode && inode.error().code() != Code::kNotFound) return inode.error();
      const auto lost = inode ? std::nullopt : nodes_.Activate(at)->GetLoss();
      at = inode ? inode->parent : lost && !lost->names.empty() ? lost->names.back().parent : InodeId();
    }
    if (!is_inside[at] || InjectedBug("rename_of_lost_tree")) continue;
    for (const InodeId below : path) is_inside[below] = true;
    node->MarkReported(/*by_rename_of_tree=*/true);
    intact = {Code::kIo, "the directory or something in it has lost changes; see 'curvefs status'"};
  }
  return intact;
}

}  // namespace curvefs::vfs
