// PathFinder finds the paths of inodes, for traces and reports. The kernel names inodes, not paths, so it
// learns some names from its caller, and finds the others by listing the parent directory. Not thread-safe.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "client/meta/meta_client.h"
#include "client/meta/request_context.h"
#include "client/vfs/operation_monitor.h"
#include "common/base/format.h"
#include "common/base/printable.h"

namespace curvefs::vfs {

class PathFinder {
 public:
  explicit PathFinder(client::MetaClient& meta) : meta_(meta) {}

  using Entry = std::pair<InodeId, std::string>;  // The parent, which is 0 if it is unknown, and the name.
  void Add(InodeId inode, Entry entry) {
    inodes_[entry] = inode;
    entries_[inode] = std::move(entry);
  }

  // Call it after the paths of the operation have been determined.
  void Learn(const OperationRecord& r) {
    if (entries_.size() > kMaxEntries) {
      entries_.clear();
      inodes_.clear();
      listed_.clear();
    }
    if (r.error != 0 || r.name == "." || r.name == "..") return;
    if (r.found) Add(r.found, {r.inode, r.name});
    if (r.kind != OperationKind::kRename) return;
    if (const auto moved = inodes_.extract({r.inode, r.name}))
      Add(moved.mapped(), {r.new_parent, r.new_name});
  }

  // Returns the path from the root of the mount. A part that is unknown appears as "<inode N>".
  std::string PathOf(InodeId inode, std::string_view name) {
    constexpr int kMaxDepth = 256;  // Outdated entries can form a cycle.
    std::string path = name.empty() ? "" : "/" + ToPrintable(name);
    for (int depth = 0; inode != meta_.root(); ++depth) {
      if (!entries_.contains(inode)) Search(inode);
      const Entry& entry = entries_[inode];
      if (!entry.first || depth == kMaxDepth) return fmt::format("<inode {}>{}", inode, path);
      path.insert(0, "/" + ToPrintable(entry.second));
      inode = entry.first;
    }
    return path.empty() ? "/" : path;
  }

 private:
  static constexpr size_t kMaxEntries = 500'000;

  // Retains the whole listing, because siblings are usually accessed together.
  void Search(InodeId inode) {
    constexpr uint32_t kPage = 1024;
    // While the metaservers are down, the caller must go on without paths.
    if (Clock::System().Steady() < pause_until_) return;
    const client::MetadataTimeLimit limit(std::chrono::seconds(1));
    const InodeId parent = meta_.GetInode(inode).value_or(meta::Inode()).parent;
    for (uint64_t cookie = 0; parent && entries_.size() <= kMaxEntries && listed_[parent] < kMaxListings;) {
      const auto page = meta_.List(parent, cookie, kPage, false);
      if (!page || page->empty()) break;
      for (const auto& entry : *page) Add(entry.dentry.inode, {parent, entry.name});
      cookie = page->back().cookie;
    }
    ++listed_[parent];
    if (client::MetadataTimeLimit::Expired())
      pause_until_ = Clock::System().Steady() + std::chrono::seconds(5);
  }

  static constexpr int kMaxListings = 3;  // Per directory.
  client::MetaClient& meta_;
  std::unordered_map<InodeId, Entry> entries_;
  std::map<Entry, InodeId> inodes_;
  std::unordered_map<InodeId, int> listed_;
  SteadyTime pause_until_{};
};

}  // namespace curvefs::vfs
