// Checks of the namespace: dentries, directories, reachability, and the counters that follow from them.
#include <algorithm>
#include <set>
#include <string>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "meta/model/acl.h"
#include "meta/model/ops/create.h"
#include "meta/model/owner_subject.h"
#include "tools/fsck/fsck_checker.h"

namespace curvefs::tools {
namespace {

constexpr std::string_view kLostAndFoundName = "lost+found";

std::string Printable(std::string_view name) {
  return "'" + ToPrintable(name) + "'";
}

}  // namespace

using meta::KeyKind;
using Level = Finding::Level;

// The second scan. All inodes are known now, so it checks the records that belong to an inode.
Status Checker::ScanEntries() {
  RETURN_IF_ERROR(view_.Scan("", "", [&](std::string_view raw_key, std::string_view value) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw_key, &key) || repairs_.contains(std::string(raw_key))) return true;
    if (IsHidden(key.inode) || (key.kind == KeyKind::kLink && IsHidden(key.parent))) return true;
    InodeFacts* owner = Find(key.inode);
    auto ownerless = [&](const char* what) {
      AddRepairable("no-inode", "{} belongs to inode {}, which is missing or has the wrong type", what,
                    key.inode);
      Drop(raw_key);
      return true;  // The scan continues.
    };
    switch (key.kind) {
      case KeyKind::kDentry:
        if (auto dentry = meta::DecodeDentry(value)) ScanEntry(key, raw_key, *dentry, false);
        break;
      case KeyKind::kXattr:
        if (owner == nullptr) return ownerless("an extended attribute");
        owner->has_xattr = true;
        owner->access_acl |= key.name == meta::kAclAccess;
        owner->default_acl |= key.name == meta::kAclDefault;
        break;
      case KeyKind::kOrphan:
        if (owner == nullptr) return ownerless("an orphan record");
        owner->orphan = true;
        ++report_.orphans;
        break;
      case KeyKind::kTombstone:
        if (owner == nullptr) return ownerless("a tombstone");
        ++owner->deleted_names;
        break;
      case KeyKind::kQuota:
        if (!meta::IsOwnerSubject(key.inode) && (owner == nullptr || !owner->is_dir())) ownerless("a quota");
        break;
      case KeyKind::kLink: {
        std::string ignored;
        const std::string entry =
            meta::DentryKey(fs_, key.parent, meta::NameHash(hash_seed_, key.name), key.name);
        auto dentry = view_.Get(entry, &ignored).ok() ? meta::DecodeDentry(ignored) : Fail(Code::kNotFound);
        if (owner == nullptr || owner->is_dir() || !dentry || dentry->inode != key.inode) {
          AddRepairable("link-record",
                        "inode {} has a link record for {} in directory {}, but no such hard link exists",
                        key.inode, Printable(key.name), key.parent);
          Drop(raw_key);
        } else {
          owner->has_links = true;
        }
        break;
      }
      case KeyKind::kChunk: {
        if (owner == nullptr) owner = RecreateInode(key.inode);
        if (!owner->is_file()) return ownerless("an extent");
        if (auto record = meta::DecodeChunk(key.inode, key.sequence, value)) {
          if (!record->is_zeros()) owner->chunk_bytes += record->len;
          owner->chunk_end = std::max(owner->chunk_end, record->end());
          if (owner->recreated && record->end() > owner->length)
            EditInode(key.inode)->length = owner->length = record->end();
        }
        break;
      }
      default:
        break;
    }
    return true;
  }));
  for (const auto& [raw_key, dentry] : deferred_) {
    meta::ParsedKey key;
    if (meta::ParseKey(raw_key, &key)) ScanEntry(key, raw_key, dentry, true);
  }
  deferred_.clear();
  return {};
}

Status Checker::CheckComplete() const {
  if (incomplete_.empty()) return {};
  return {Code::kUnavailable, fmt::format("the metadata is incomplete: {}, which was not read; if etcd was "
                                          "restored, start all metaservers first",
                                          incomplete_)};
}

// Preserves the data of a file whose inode record is lost. Extents sort before dentries, so the file also
// retains its names.
Checker::InodeFacts* Checker::RecreateInode(InodeId id) {
  AddRepairable("no-inode", "inode {} has data but no inode record; a repair recreates it as a regular file",
                id);
  InodeFacts& facts = inodes_[id.value];
  facts.mode = S_IFREG | 0600;
  facts.nlink = 1;
  facts.recreated = true;
  meta::Inode* inode = EditInode(id);
  *inode = {.id = id, .mode = facts.mode, .nlink = 1};
  inode->atime = inode->mtime = inode->ctime = inode->btime = Clock::System().Wall();
  return &facts;
}

void Checker::ScanEntry(const meta::ParsedKey& key, std::string_view raw_key, const meta::Dentry& dentry,
                        bool deferred) {
  const std::string where = fmt::format("entry {} in inode {}", Printable(key.name), key.inode);
  auto drop = [&](std::string_view kind, const std::string& what) {
    AddFinding(Level::kRepairable, kind, where + ": " + what);
    Drop(raw_key);
  };
  InodeFacts* parent = Find(key.inode);
  InodeFacts* child = Find(dentry.inode);
  if (parent == nullptr || !parent->is_dir())
    return drop("entry-parent", "the parent is missing or is not a directory");
  if (child == nullptr) {
    if (const uint32_t partition = PartitionOf(dentry.inode).value; !partitions_.contains(partition))
      incomplete_ = fmt::format("{} points into partition {}", where, partition);
    return drop("entry-inode", fmt::format("points to inode {}, which does not exist", dentry.inode));
  }
  if (!meta::CheckName(key.name).ok()) return drop("entry-name", "the name is not valid");
  if (dentry.inode == root_) return drop("entry-inode", "points to the root directory");
  if (child->is_dir() && child->parent != key.inode && !deferred) {
    // A dentry that matches the directory's parent field has priority, and may come later in the scan.
    deferred_.push_back({std::string(raw_key), dentry});
    return;
  }
  if (child->is_dir() && child->names > 0) {
    return drop("directory-links", fmt::format("is a second name of directory {}", dentry.inode));
  }
  if (deferred) {
    AddRepairable("directory-parent", "{}: directory {} records inode {} as its parent", where, dentry.inode,
                  child->parent);
    child->parent = key.inode;
    EditInode(dentry.inode)->parent = key.inode;
  }
  const uint64_t hash = meta::NameHash(hash_seed_, key.name);
  if (super_ && hash != key.name_hash) {
    drop("entry-hash", "is stored under the wrong name hash");
    Set(meta::DentryKey(fs_, key.inode, hash, key.name),
        meta::EncodeDentry({dentry.inode, child->mode >> 12}));
  } else if (dentry.type != child->mode >> 12) {
    AddRepairable("entry-type", "{}: the file type differs from that of inode {}", where, dentry.inode);
    Set(std::string(raw_key), meta::EncodeDentry({dentry.inode, child->mode >> 12}));
  }
  if (!child->is_dir()) CountPrimaryName(key, dentry.inode, child);
  ++child->names;
  if (child->names == 1) child->named_in = key.inode;
  ++parent->entries;
  if (child->is_dir()) ++parent->subdirs;
}

// Every dentry of a file has a link record, except for the one in its primary parent.
void Checker::CountPrimaryName(const meta::ParsedKey& key, InodeId child_id, InodeFacts* child) {
  std::string value;
  const std::string link = meta::LinkKey(fs_, child_id, key.inode, key.name);
  if (view_.Get(link, &value).ok()) return;
  if (++child->primary_names == 1) {
    child->primary_parent = key.inode;
  } else if (super_) {
    AddRepairable("link-record", "entry {} in inode {} is a hard link to inode {} without a link record",
                  Printable(key.name), key.inode, child_id);
    Set(link, {});
    child->has_links = true;
  }
}

// Checks the parent field of a file, which names the directory that its usage is charged to.
void Checker::CheckPrimaryParent(InodeId id, const InodeFacts& facts) {
  if (!super_ || facts.is_dir() || facts.names == 0 || MayHaveHiddenNames(id, facts)) return;
  InodeId primary_parent = facts.primary_parent;
  if (facts.primary_names == 0) {
    // Every dentry has a link record. Make the first one the primary dentry.
    const std::string prefix = meta::InodePrefix(fs_, KeyKind::kLink, id);
    (void)view_.Scan(prefix, kv::PrefixEnd(prefix), [&](std::string_view raw_key, std::string_view) {
      meta::ParsedKey key;
      if (repairs_.contains(std::string(raw_key)) || !meta::ParseKey(raw_key, &key)) return true;
      primary_parent = key.parent;
      Drop(raw_key);
      return false;
    });
  }
  if (primary_parent == facts.parent && facts.primary_names > 0) return;
  AddRepairable("home",
                "{} has no primary entry in its recorded parent, inode {}; its usage should be charged to "
                "inode {}",
                DescribeInode(id), facts.parent, primary_parent);
  EditInode(id)->parent = primary_parent;
}

void Checker::CheckSuper() {
  if (!super_)
    AddFinding(
        Level::kLost, "super-block",
        "the superblock is missing; restore DIR/meta from a backup, or load a dump with 'curvefs load'");
  InodeFacts* root = Find(root_);
  if (root != nullptr && root->is_dir()) return;
  AddRepairable("root", "the root directory is missing");
  meta::Inode& inode = edited_inodes_[root_];  // Replaces any existing record.
  inode.id = root_;
  inode.parent = kRootInode;
  inode.mode = S_IFDIR | 0755;
  inode.nlink = 2;
  inodes_[root_.value] = {.mode = inode.mode, .nlink = 2, .parent = kRootInode};
}

// Returns true if valid dentries connect `dir` to the root.
bool Checker::Reaches(InodeId dir) {
  using Reach = InodeFacts::Reach;
  std::vector<InodeFacts*> ancestors;
  bool reached = false;
  for (InodeId at = dir;;) {
    InodeFacts* facts = Find(at);
    if (at == root_ || (facts != nullptr && facts->reach == Reach::kReached)) {
      reached = true;
      break;
    }
    if (facts == nullptr || facts->names == 0 || facts->reach == Reach::kVisiting) break;
    facts->reach = Reach::kVisiting;
    ancestors.push_back(facts);
    at = facts->named_in;
  }
  for (InodeFacts* facts : ancestors) facts->reach = reached ? Reach::kReached : Reach::kUnknown;
  return reached;
}

// Directories in a cycle have dentries but are unreachable from the root. Breaks each cycle at one dentry.
void Checker::CheckReachability() {
  for (auto& [number, facts] : inodes_) {
    const InodeId id(number);
    if (!facts.is_dir() || facts.names == 0 || Reaches(id)) continue;
    // Walk up to a directory that was seen before, which closes a cycle, or to one without a dentry, which
    // CheckLinks handles.
    std::set<InodeId> seen;
    InodeId at = id;
    while (Find(at) != nullptr && Find(at)->names > 0 && seen.insert(at).second) at = Find(at)->named_in;
    InodeFacts* cut = Find(at);
    if (cut == nullptr || cut->names == 0) continue;
    std::string prefix = meta::InodePrefix(fs_, KeyKind::kDentry, cut->named_in);
    (void)view_.Scan(prefix, kv::PrefixEnd(prefix), [&](std::string_view key, std::string_view value) {
      auto dentry = meta::DecodeDentry(value);
      if (!dentry || dentry->inode != at) return true;
      AddRepairable("directory-ring", "directory {} is its own ancestor", at);
      Drop(key);
      return false;
    });
    cut->names = 0;
  }
}

void Checker::CheckLinks(InodeId id, const InodeFacts& facts) {
  const bool named = facts.names > 0 || id == root_;
  if (named && facts.orphan) {
    AddRepairable("orphan", "{} is marked as an orphan but still has a name", DescribeInode(id));
    Drop(meta::OrphanKey(fs_, id));
  }
  if (facts.tombstones != facts.deleted_names) {
    AddRepairable("link-count", "{} has tombstone count {}, should be {}", DescribeInode(id),
                  facts.tombstones, facts.deleted_names);
    EditInode(id)->tombstones = facts.deleted_names;
  }
  if (!named) {
    if (facts.deleted_names > 0 && (facts.flags & meta::kRetired) != 0) return;  // It is in the trash.
    if (MayHaveHiddenNames(id, facts) && facts.nlink > 0) return;
    if (facts.orphan) return;  // The next mount purges it.
    AddRepairable("unreachable", "inode {} has no name; a repair moves it to /lost+found", id);
    return MoveToLostAndFound(id, facts);
  }
  const uint32_t links = facts.is_dir() ? 2 + facts.subdirs : facts.names;
  if (facts.nlink < links || (facts.nlink > links && !MayHaveHiddenNames(id, facts))) {
    AddRepairable("link-count", "{} has link count {}, should be {}", DescribeInode(id), facts.nlink, links);
    EditInode(id)->nlink = links;
  }
  if (!facts.is_dir()) return;
  if (facts.length != facts.entries) {
    AddRepairable("entry-count", "{} has entry count {}, should be {}", DescribeInode(id), facts.length,
                  facts.entries);
    EditInode(id)->length = facts.entries;
  }
  if (id == root_ && facts.parent != kRootInode) {
    AddRepairable("directory-parent", "the root is not its own parent");
    EditInode(id)->parent = kRootInode;
  }
}

void Checker::CheckAttributes(InodeId id, const InodeFacts& facts) {
  if (facts.bytes != facts.chunk_bytes) {
    AddRepairable("byte-count", "{} has byte count {}, but its extents hold {} bytes", DescribeInode(id),
                  facts.bytes, facts.chunk_bytes);
    EditInode(id)->bytes = facts.chunk_bytes;
  }
  if (facts.is_file() && facts.chunk_end > facts.length) {
    AddRepairable("length", "{} is {} bytes long, but has data up to offset {}", DescribeInode(id),
                  facts.length, facts.chunk_end);
    EditInode(id)->length = facts.chunk_end;
  }
  if (S_ISLNK(facts.mode) && (facts.symlink_size == 0 || facts.symlink_size != facts.length)) {
    AddRepairable("length", "{} is a symbolic link whose target is empty or does not match its length",
                  DescribeInode(id));
    EditInode(id)->length = facts.symlink_size;
  }
  uint32_t flags = facts.flags & ~(meta::kHasAccessAcl | meta::kHasDefaultAcl);
  if (facts.has_xattr) flags |= meta::kHasXattrs;
  if (facts.access_acl) flags |= meta::kHasAccessAcl;
  if (facts.default_acl) flags |= meta::kHasDefaultAcl;
  if (facts.has_links) flags |= meta::kHasLinks;
  if (facts.names > 0) flags &= ~uint32_t{meta::kRetired};
  if (flags != facts.flags) {
    AddRepairable("flags", "{} has flags that do not match its extended attributes or hard links",
                  DescribeInode(id));
    EditInode(id)->flags = flags;
  }
}

std::optional<InodeId> Checker::LostAndFound() {
  if (lost_and_found_ || !super_) return lost_and_found_;
  const std::string key =
      meta::DentryKey(fs_, root_, meta::NameHash(hash_seed_, kLostAndFoundName), kLostAndFoundName);
  std::string value;
  if (view_.Get(key, &value).ok()) {
    auto dentry = meta::DecodeDentry(value);
    if (dentry && Find(dentry->inode) != nullptr && Find(dentry->inode)->is_dir())
      lost_and_found_ = dentry->inode;
    return lost_and_found_;  // Unset if the name exists but is not a directory.
  }
  PartitionFacts& partition = partitions_[0];
  uint64_t counter = std::max(partition.highest_inode, kRootInode.value) + 1;
  if (partition.stored) counter = std::max(counter, partition.stored->next_inode);
  meta::Inode dir;
  dir.id = MakeInodeId(PartitionId(0), counter);
  dir.mode = S_IFDIR | 0700;
  dir.nlink = 2;
  dir.parent = root_;
  Set(meta::InodeKey(fs_, dir.id), meta::EncodeInode(dir));
  Set(key, meta::EncodeDentry({dir.id, dir.mode >> 12}));
  lost_and_found_ = dir.id;
  return lost_and_found_;
}

void Checker::MoveToLostAndFound(InodeId id, const InodeFacts& facts) {
  auto dir = LostAndFound();
  if (!dir || *dir == id) return;
  const std::string name = "#" + std::to_string(id.value);
  Set(meta::DentryKey(fs_, *dir, meta::NameHash(hash_seed_, name), name),
      meta::EncodeDentry({id, facts.mode >> 12}));
  if (facts.is_dir()) EditInode(id)->parent = *dir;
}

std::string Checker::PathOf(InodeId id) const {
  if (report_.findings.size() >= FsckReport::kMaxFindings) return "path not looked up";
  std::string path;
  for (int depth = 0; id != root_; ++depth) {
    auto found = inodes_.find(id.value);
    if (found == inodes_.end() || found->second.names == 0 || depth > 256) return "?" + path;
    const InodeId parent = found->second.named_in;
    std::string prefix = meta::InodePrefix(fs_, KeyKind::kDentry, parent), name;
    (void)view_.Scan(prefix, kv::PrefixEnd(prefix), [&](std::string_view raw_key, std::string_view value) {
      auto dentry = meta::DecodeDentry(value);
      meta::ParsedKey key;
      if (!dentry || dentry->inode != id || !meta::ParseKey(raw_key, &key)) return true;
      name = ToPrintable(key.name);
      return false;
    });
    path.insert(0, "/" + name);
    id = parent;
  }
  return path.empty() ? "/" : path;
}

std::string Checker::DescribeInode(InodeId id) const {
  return fmt::format("inode {} ({})", id, PathOf(id));
}

}  // namespace curvefs::tools
