#include "client/meta/walk_tree.h"

#include <cstdint>
#include <ranges>
#include <utility>
#include <vector>

#include "common/base/format.h"
#include "common/base/wording.h"

namespace curvefs::fs {
namespace {

constexpr uint32_t kPage = 256;  // Directory entries per request.

// Returns the name of `child` in `dir`, or an empty string if it is no longer there.
std::string NameIn(client::NamespaceClient& meta, InodeId dir, InodeId child) {
  for (uint64_t cookie = 0;;) {
    auto page = meta.List(dir, cookie, kPage, false);
    if (!page || page->empty()) return {};
    for (const auto& entry : *page) {
      if (entry.dentry.inode == child) return entry.name;
    }
    cookie = page->back().cookie;
  }
}

}  // namespace

std::optional<std::string> PathOf(client::NamespaceClient& meta, InodeId dir) {
  std::string path;
  while (dir != meta.root()) {
    if (dir == kRootInode) return std::nullopt;
    auto inode = meta.GetInode(dir);
    if (!inode || !inode->parent) return "?" + path;
    path = "/" + NameIn(meta, inode->parent, dir) + path;
    dir = inode->parent;
  }
  return path.empty() ? "/" : path;
}

Result<InodeId> ResolveDirectory(client::NamespaceClient& meta, InodeId top, std::string_view path) {
  for (const auto component : std::views::split(path, '/')) {
    const std::string name(component.begin(), component.end());
    if (name.empty() || name == ".") continue;
    if (name == "..") return Fail(Code::kInvalid, "the path must not contain '..'");
    auto inode = meta.Lookup(top, name);
    if (inode && !inode->is_dir()) inode = Fail(Code::kNotDirectory);
    if (!inode)
      return Fail(inode.error().code(),
                  fmt::format("the lookup of '{}' failed: {}", name, ErrorText(inode.error())));
    top = inode->id;
  }
  return top;
}

Status WalkTree(client::NamespaceClient& meta, const meta::Inode& top,
                const std::function<Status(const std::string&, const meta::Inode&)>& visit) {
  RETURN_IF_ERROR(visit("", top));
  if (!top.is_dir()) return {};
  struct Level {
    InodeId dir;
    std::string path;
    uint64_t cookie = 0;
    size_t next = 0;
    std::vector<meta::DirEntry> page;
  };
  std::vector<Level> levels;
  levels.push_back({.dir = top.id});
  while (!levels.empty()) {
    Level& level = levels.back();
    if (level.next == level.page.size()) {
      auto page = meta.List(level.dir, level.cookie, kPage, true);
      if (!page && page.error().code() != Code::kNotFound)
        return page.error();  // kNotFound: the directory has been removed.
      if (!page || page->empty()) {
        levels.pop_back();
        continue;
      }
      level.page = *std::move(page);
      level.cookie = level.page.back().cookie;
      level.next = 0;
    }
    const auto& entry = level.page[level.next++];
    const std::string path = level.path.empty() ? entry.name : level.path + "/" + entry.name;
    RETURN_IF_ERROR(visit(path, entry.inode));
    if (entry.inode.is_dir()) levels.push_back({.dir = entry.inode.id, .path = path});
  }
  return {};
}

}  // namespace curvefs::fs
