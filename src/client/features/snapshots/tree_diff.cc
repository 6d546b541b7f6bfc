#include "client/features/snapshots/tree_diff.h"

#include <absl/container/flat_hash_set.h>

#include <algorithm>
#include <map>

#include "common/base/format.h"
#include "meta/model/extents.h"

namespace curvefs::fs {
namespace {

constexpr size_t kMaxTreeChanges = 4'000'000;  // Each takes about 300 bytes.
constexpr size_t kInodesPerPrefetch = 2'000;
// Small files move from the metadata into packs, and from pack to pack, so their extents say little.
constexpr uint64_t kMaxComparedBytes = 1 << 20;

std::string PathInTree(const absl::flat_hash_map<InodeId, TreeEntry>& names, const TreeEntry& entry) {
  std::string path = "/" + entry.name;
  int depth = 0;
  for (auto dir = names.find(entry.parent); dir != names.end() && ++depth < meta::kMaxAncestorWalk;
       dir = names.find(dir->second.parent))
    path.insert(0, "/" + dir->second.name);
  return path;
}

// Returns whether two files of this length read the same bytes of the same objects.
bool HaveSameExtents(const std::vector<meta::ChunkRecord>& a, const std::vector<meta::ChunkRecord>& b,
                     uint64_t length) {
  const std::vector<meta::Piece> left = meta::Resolve(a, 0, length), right = meta::Resolve(b, 0, length);
  uint64_t at = 0;
  for (auto x = left.begin(), y = right.begin(); x != left.end() && y != right.end();) {
    const uint64_t end = std::min(x->end(), y->end());
    const auto source = [&](const std::vector<meta::ChunkRecord>& records, const meta::Piece& piece) {
      const meta::ChunkRecord part =
          piece.record < 0 ? meta::ChunkRecord()
                           : meta::SliceRecord(records[static_cast<size_t>(piece.record)], at, end);
      return std::tuple(part.object_id, part.block, part.compaction, part.object_offset, part.inline_data,
                        part.foreign);
    };
    if (source(a, *x) != source(b, *y)) return false;
    at = end;
    if (x->end() == end) ++x;
    if (y->end() == end) ++y;
  }
  return true;
}

// Descends only into the directories that contain an inode with a version between the snapshots, and into
// those that are not the same inode in both trees.
class TreeComparison {
 public:
  TreeComparison(client::SnapshotMeta& meta, client::SnapshotClient& client, data::DataCache& data,
                 TreeVersion from, TreeVersion to, const std::string& only,
                 const std::function<Status()>& check_cancelled)
      : meta_(meta),
        client_(client),
        data_(data),
        reader_(meta.reader()),
        from_(from),
        to_(to),
        only_(only),
        check_cancelled_(check_cancelled) {}

  Result<TreeDiff> Run() {
    RETURN_IF_ERROR(MarkChanged());
    RETURN_IF_ERROR(Walk());
    ASSIGN_OR_RETURN(const std::vector<InodeId> linked, FindUnmarkedLinks());
    if (!linked.empty()) {
      RETURN_IF_ERROR(Mark(linked));
      RETURN_IF_ERROR(Walk());
    }
    RETURN_IF_ERROR(MatchUnmatched());
    return std::move(diff_);
  }

 private:
  using Records = std::map<std::string, std::string>;
  using Listing = std::map<std::string, meta::Dentry>;

  // Compares all names below the marked directories. A second call starts over.
  Status Walk() {
    diff_ = {};
    unmatched_.clear();
    matched_before_ = matched_after_ = {};
    if (from_.top && to_.top) diff_.directories[to_.top] = from_.top;
    if (from_.top && to_.top && only_.empty())
      RETURN_IF_ERROR(
          Match({.inode = from_.top, .type = S_IFDIR >> 12}, {.inode = to_.top, .type = S_IFDIR >> 12}));
    RETURN_IF_ERROR(CompareDirectories(from_.top, to_.top, only_));
    // Corrupt metadata can have a cycle.
    for (absl::flat_hash_set<std::pair<InodeId, InodeId>> visited; !pending_.empty();) {
      const auto [before, after] = pending_.back();
      pending_.pop_back();
      if (visited.emplace(before, after).second) RETURN_IF_ERROR(CompareDirectories(before, after, ""));
    }
    return {};
  }

  // If a directory crosses the boundary of the tree, a file in it gains or loses a name there without any
  // change of its own. Returns such files if they have other names, which the walk may have skipped.
  Result<std::vector<InodeId>> FindUnmarkedLinks() {
    std::vector<InodeId> files, linked;
    for (const TreeChange& name : unmatched_) {
      for (const TreeEntry* entry : {&name.before, &name.after}) {
        if (entry->inode && !entry->is_dir() && !changed_.contains(entry->inode))
          files.push_back(entry->inode);
      }
    }
    // An inode without a version is the same in both snapshots, unless it is newer than the older one.
    const SnapshotId older = std::min(from_.snapshot, to_.snapshot);
    for (size_t i = 0; i < files.size(); ++i) {
      if (i % kInodesPerPrefetch == 0) {
        RETURN_IF_ERROR(check_cancelled_());
        reader_.PrefetchInodes(older,
                               std::span(files).subspan(i, std::min(files.size() - i, kInodesPerPrefetch)));
      }
      ASSIGN_OR_RETURN(const meta::Inode inode, Find(older, files[i]));
      if (inode.nlink > 1) linked.push_back(inode.id);
    }
    return linked;
  }

  // Returns an inode with id 0 if the snapshot has none, or none inside the token's directory.
  Result<meta::Inode> Find(SnapshotId snapshot, InodeId id) {
    if (missing_partitions_.contains(std::pair(snapshot, PartitionOf(id)))) return meta::Inode();
    auto inode = reader_.Read(snapshot, [&](const meta::Reader& reader) { return reader.GetInode(id); });
    if (!inode && inode.error().code() == Code::kStale)
      missing_partitions_.emplace(snapshot, PartitionOf(id));
    const Code code = StatusOnly(inode).code();
    if (code != Code::kNotFound && code != Code::kStale && code != Code::kAccessDenied) return inode;
    return inode.value_or(meta::Inode());
  }

  Result<Records> ReadRecords(SnapshotId snapshot, meta::KeyKind kind, InodeId id) {
    Records records;
    const std::string prefix = meta::InodePrefix(client_.context().fs, kind, id);
    RETURN_IF_ERROR(reader_.Read(snapshot, [&](const meta::Reader& reader) {
      return reader.view().ScanPrefix(prefix, [&](std::string_view key, std::string_view value) {
        records.emplace(key.substr(prefix.size()), value);
        return true;
      });
    }));
    return records;
  }

  Status MarkChanged() {
    std::vector<InodeId> inodes;
    const auto [first, last] = std::minmax(from_.snapshot, to_.snapshot);
    ASSIGN_OR_RETURN(const auto partitions, client_.ListPartitions());
    if (client_.confined()) {
      // No metaserver knows which changes in its partition lie below a directory in another one.
      const auto own =
          partitions.size() == 1 ? reader_.ListChanged(to_.snapshot, {first, last}) : Fail(Code::kTooBig);
      return own ? Mark(*own) : own.error().code() == Code::kTooBig ? MarkAll() : own.error();
    }
    for (const PartitionId partition : partitions) {
      RETURN_IF_ERROR(client::ForEachChangedKey(client_, partition, {first, last}, [&](std::string_view raw) {
        // Within one tick of the clock, a change of a name or an xattr can leave the inode's record as it
        // was.
        using enum meta::KeyKind;
        meta::ParsedKey key;
        if (meta::ParseKey(raw, &key) && (key.kind == kInode || key.kind == kLink || key.kind == kXattr))
          inodes.push_back(key.inode);
        return Status();
      }));
    }
    return Mark(inodes);
  }

  // The listings also give the reader the proofs for the hard links in both trees.
  Status MarkAll() {
    for (const TreeVersion& tree : {from_, to_}) {
      absl::flat_hash_set<InodeId> seen;
      for (std::vector<InodeId> stack{tree.top}; !stack.empty();) {
        const InodeId dir = stack.back();
        stack.pop_back();
        ASSIGN_OR_RETURN(const Listing entries, List(tree.snapshot, dir, dir == tree.top ? only_ : ""));
        for (const auto& [name, entry] : entries) {
          changed_.insert(entry.inode);
          if (entry.type == S_IFDIR >> 12 && seen.insert(entry.inode).second) stack.push_back(entry.inode);
        }
        RETURN_IF_ERROR(check_cancelled_());
      }
    }
    return {};
  }

  // Marks the inodes, and the directories above each of their names in `to_`.
  Status Mark(const std::vector<InodeId>& inodes) {
    std::vector<InodeId> stack;
    const auto mark = [&](InodeId id) {
      if (id && changed_.insert(id).second) stack.push_back(id);
    };
    std::ranges::for_each(inodes, mark);
    while (!stack.empty()) {
      RETURN_IF_ERROR(check_cancelled_());
      const auto rest = stack.end() - static_cast<ptrdiff_t>(std::min(stack.size(), kInodesPerPrefetch));
      const std::vector<InodeId> batch(rest, stack.end());
      stack.erase(rest, stack.end());
      reader_.PrefetchInodes(to_.snapshot, batch);
      for (const InodeId id : batch) {
        ASSIGN_OR_RETURN(const meta::Inode inode, Find(to_.snapshot, id));
        if (id != to_.top) mark(inode.parent);
        if ((inode.flags & meta::kHasLinks) == 0) continue;
        ASSIGN_OR_RETURN(const Records links, ReadRecords(to_.snapshot, meta::KeyKind::kLink, id));
        const std::string prefix = meta::InodePrefix(client_.context().fs, meta::KeyKind::kLink, id);
        for (const auto& [suffix, value] : links) {
          const std::string key = prefix + suffix;
          if (meta::ParsedKey link; meta::ParseKey(key, &link)) mark(link.parent);
        }
      }
    }
    return {};
  }

  // Returns whether `entry` is a directory that is strictly below the top of `tree`.
  Result<bool> IsDirectoryIn(const TreeVersion& tree, const TreeEntry& entry) {
    if (!entry.is_dir() || !tree.top || !only_.empty() || entry.inode == tree.top) return false;
    InodeId at = entry.inode;
    for (int depth = 0; at && at != tree.top && at != kRootInode && depth < meta::kMaxAncestorWalk; ++depth) {
      ASSIGN_OR_RETURN(const meta::Inode inode, Find(tree.snapshot, at));
      at = inode.nlink > 0 ? inode.parent : InodeId();
    }
    return at == tree.top;
  }

  Result<Listing> List(SnapshotId snapshot, InodeId dir, const std::string& only) {
    Listing entries;
    if (!dir) return entries;
    RETURN_IF_ERROR(reader_.Read(snapshot, [&](const meta::Reader& reader) -> Status {
      if (only.empty()) {
        return meta::ListDirectory(reader, dir, 0, [&](const meta::ListedEntry& entry) {
          entries.emplace(entry.name, entry.dentry);
          return true;
        });
      }
      const Result<meta::Dentry> dentry = reader.GetDentry(dir, only);
      if (dentry) entries.emplace(only, *dentry);
      return dentry || dentry.error().code() == Code::kNotFound ? Status() : dentry.error();
    }));
    return entries;
  }

  Status CompareDirectories(InodeId before, InodeId after, const std::string& only) {
    ASSIGN_OR_RETURN(Listing old_entries, List(from_.snapshot, before, only));
    ASSIGN_OR_RETURN(const Listing new_entries, List(to_.snapshot, after, only));
    if (!only.empty() && !old_entries.empty() && old_entries.begin()->second.type == S_IFDIR >> 12)
      return Code::kIsDirectory;
    std::vector<TreeChange> names;
    for (const auto& [name, now] : new_entries) {
      const auto found = old_entries.extract(name);
      const meta::Dentry old = found ? found.mapped() : meta::Dentry();
      if (old.inode != now.inode || changed_.contains(now.inode))
        names.push_back({{before, name, old.inode, old.type}, {after, name, now.inode, now.type}});
    }
    for (const auto& [name, old] : old_entries)
      names.push_back({.before = {before, name, old.inode, old.type}});
    for (size_t i = 0; i < names.size(); ++i) {
      RETURN_IF_ERROR(PrefetchFrom(names, i));
      RETURN_IF_ERROR(CompareName(names[i].before, names[i].after));
    }
    if (diff_.changes.size() + unmatched_.size() <= kMaxTreeChanges) return check_cancelled_();
    return {Code::kTooBig,
            fmt::format("the trees differ in more than {} entries; give one subdirectory at a time",
                        kMaxTreeChanges)};
  }

  // Call it for each index in order. It prefetches the inodes of the names that exist in both trees.
  Status PrefetchFrom(const std::vector<TreeChange>& names, size_t index) {
    if (index % kInodesPerPrefetch != 0) return {};
    std::vector<InodeId> before, after;
    for (size_t i = index; i < std::min(names.size(), index + kInodesPerPrefetch); ++i) {
      if (!names[i].before.inode || !names[i].after.inode) continue;
      before.push_back(names[i].before.inode);
      after.push_back(names[i].after.inode);
    }
    reader_.PrefetchInodes(from_.snapshot, before);
    reader_.PrefetchInodes(to_.snapshot, after);
    return check_cancelled_();
  }

  // Compares what one name refers to in the two trees.
  Status CompareName(const TreeEntry& old, const TreeEntry& now) {
    if (old.is_dir()) diff_.names_before[old.inode] = old;
    if (now.is_dir()) diff_.names_after[now.inode] = now;
    bool same = old.inode == now.inode;
    if (!same) {
      ASSIGN_OR_RETURN(const bool moved_away, IsDirectoryIn(to_, old));
      ASSIGN_OR_RETURN(const bool moved_here, IsDirectoryIn(from_, now));
      same = old.is_dir() && now.is_dir() && !moved_away && !moved_here;
      if (same) {  // Another user's directory must not become the one that a rollback fills.
        ASSIGN_OR_RETURN(const meta::Inode a, Find(from_.snapshot, old.inode));
        ASSIGN_OR_RETURN(const meta::Inode b, Find(to_.snapshot, now.inode));
        same = a.uid == b.uid;
      }
      if (!same && old.is_dir() && !moved_away) pending_.emplace_back(old.inode, InodeId());
      if (!same && now.is_dir()) pending_.emplace_back(moved_here ? now.inode : InodeId(), now.inode);
    }
    if (same && now.is_dir()) pending_.emplace_back(old.inode, now.inode);
    if (same) return Match(old, now);
    unmatched_.push_back({old, now});
    return {};
  }

  // Records that `now` is the counterpart of `old`.
  Status Match(const TreeEntry& old, const TreeEntry& now, bool renamed = false) {
    ASSIGN_OR_RETURN(const bool modified, Differ(old.inode, now.inode));
    if (now.is_dir()) diff_.directories[now.inode] = old.inode;
    if (!now.is_dir() && !modified) diff_.files[now.inode] = old.inode;
    if (!now.is_dir() && (!modified || old.inode == now.inode)) {
      matched_before_.insert(old.inode);
      matched_after_.insert(now.inode);
    }
    if (modified || renamed) diff_.changes.push_back({old, now, renamed, modified});
    return {};
  }

  // Pairs the entries that are left, first by inode and then by name.
  Status MatchUnmatched() {
    std::multimap<InodeId, TreeEntry*> removed;
    for (TreeChange& name : unmatched_) {
      if (name.before.inode) removed.emplace(name.before.inode, &name.before);
    }
    for (TreeChange& name : unmatched_) {
      const auto old = removed.extract(name.after.inode);
      if (!old) continue;
      RETURN_IF_ERROR(check_cancelled_());
      RETURN_IF_ERROR(
          Match(std::exchange(*old.mapped(), {}), std::exchange(name.after, {}), /*renamed=*/true));
    }
    for (size_t i = 0; i < unmatched_.size(); ++i) {
      RETURN_IF_ERROR(PrefetchFrom(unmatched_, i));
      RETURN_IF_ERROR(MatchByName(unmatched_[i].before, unmatched_[i].after));
    }
    return {};
  }

  Status MatchByName(const TreeEntry& old, const TreeEntry& now) {
    if (!old.inode || !now.inode || old.type != now.type || now.is_dir()) {
      if (old.inode) diff_.changes.push_back({.before = old});
      if (now.inode) diff_.changes.push_back({.after = now});
      return {};
    }
    // Equal data is not enough, because the names that are hard links must be the same in both trees.
    if (const auto known = diff_.files.find(now.inode);
        known != diff_.files.end() && known->second == old.inode)
      return {};
    if (!matched_before_.contains(old.inode) && !matched_after_.contains(now.inode)) return Match(old, now);
    diff_.changes.push_back({.before = old, .after = now, .modified = true});
    return {};
  }

  Result<bool> Differ(InodeId before, InodeId after) {
    const auto get = [&](SnapshotId snapshot, InodeId id) {
      return reader_.Read(snapshot, [&](const meta::Reader& reader) { return reader.GetInode(id); });
    };
    ASSIGN_OR_RETURN(const meta::Inode a, get(from_.snapshot, before));
    ASSIGN_OR_RETURN(const meta::Inode b, get(to_.snapshot, after));
    if (std::tie(a.mode, a.uid, a.gid, a.rdev, a.symlink) !=
            std::tie(b.mode, b.uid, b.gid, b.rdev, b.symlink) ||
        ((a.flags ^ b.flags) & meta::kProtectionFlags) != 0)
      return true;
    // The mtime of a directory changes with its entries, which are reported themselves.
    const bool same_version = a.id == b.id && a.version == b.version;
    if (a.mtime != b.mtime && (same_version || !a.is_dir())) return true;
    if (((a.flags | b.flags) & meta::kHasXattrs) != 0) {
      ASSIGN_OR_RETURN(const Records old, ReadRecords(from_.snapshot, meta::KeyKind::kXattr, before));
      ASSIGN_OR_RETURN(const Records now, ReadRecords(to_.snapshot, meta::KeyKind::kXattr, after));
      if (old != now) return true;
    }
    if (!a.is_file()) return false;
    if (a.length != b.length) return true;
    if (same_version || a.length == 0) return false;
    ASSIGN_OR_RETURN(const auto old, ReadExtents(from_.snapshot, a));
    ASSIGN_OR_RETURN(const auto now, ReadExtents(to_.snapshot, b));
    if (HaveSameExtents(old, now, a.length)) return false;
    if (a.length > kMaxComparedBytes) return true;
    const Result<std::string> old_data = ReadData(from_.snapshot, a), new_data = ReadData(to_.snapshot, b);
    return !old_data || !new_data || *old_data != *new_data;
  }

  Result<std::vector<meta::ChunkRecord>> ReadExtents(SnapshotId snapshot, const meta::Inode& file) {
    std::vector<meta::ChunkRecord> extents;
    const std::string prefix = meta::InodePrefix(client_.context().fs, meta::KeyKind::kChunk, file.id);
    RETURN_IF_ERROR(reader_.Read(snapshot, [&](const meta::Reader& reader) {
      return reader.ScanChunks(file.id, prefix, kv::PrefixEnd(prefix), 0, file.length,
                               [&](meta::ChunkRecord&& extent) {
                                 extents.push_back(std::move(extent));
                                 return true;
                               });
    }));
    return extents;
  }

  Result<std::string> ReadData(SnapshotId snapshot, const meta::Inode& file) {
    ASSIGN_OR_RETURN(const BufferList slices,
                     data_.Read(meta_.Present(snapshot, file.id), 0, file.length, file.length, nullptr));
    std::string bytes;
    ForEachPiece(slices, [&](const char* data, size_t size) { bytes.append(data, size); });
    return bytes;
  }

  client::SnapshotMeta& meta_;
  client::SnapshotClient& client_;
  data::DataCache& data_;
  client::SnapshotReader& reader_;
  const TreeVersion from_, to_;
  const std::string& only_;
  const std::function<Status()>& check_cancelled_;
  TreeDiff diff_;
  absl::flat_hash_set<std::pair<SnapshotId, PartitionId>> missing_partitions_;  // Newer than the snapshot.
  absl::flat_hash_set<InodeId> changed_;
  std::vector<std::pair<InodeId, InodeId>> pending_;  // Directories to compare. 0 stands for an empty one.
  std::vector<TreeChange> unmatched_;                 // The names that refer to different inodes.
  absl::flat_hash_set<InodeId> matched_before_, matched_after_;  // The files that have a counterpart.
};

}  // namespace

std::string TreeDiff::PathBefore(const TreeEntry& entry) const {
  return PathInTree(names_before, entry);
}

std::string TreeDiff::PathAfter(const TreeEntry& entry) const {
  return PathInTree(names_after, entry);
}

Result<TreeDiff> DiffTrees(client::SnapshotMeta& meta, client::SnapshotClient& client, data::DataCache& data,
                           TreeVersion from, TreeVersion to, const std::string& only,
                           const std::function<Status()>& check_cancelled) {
  return TreeComparison(meta, client, data, from, to, only, check_cancelled).Run();
}

}  // namespace curvefs::fs
