// The first scan of the metadata. It parses every record and collects the facts for the later checks.
#include <algorithm>
#include <string>

#include "common/base/crc32c.h"
#include "common/base/foreign_object.h"
#include "common/base/format.h"
#include "meta/model/delegation.h"
#include "meta/model/forks.h"
#include "meta/model/well_formed.h"
#include "tools/fsck/fsck_checker.h"

namespace curvefs::tools {

using meta::KeyKind;
using Level = Finding::Level;

Status Checker::ScanAll() {
  // All records belong to one file system, whose id is part of its object names.
  RETURN_IF_ERROR(view_.Scan("", "", [&](std::string_view key, std::string_view) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed)) return true;
    fs_ = parsed.fs;
    return false;
  }));
  // The superblock sorts after the records that are checked against it, so read it first.
  std::string encoded;
  if (Status s = view_.Get(meta::SuperBlockKey(fs_), &encoded); !s.ok() && s.code() != Code::kNotFound)
    return s;
  object_fs_ = fs_;
  if (const auto super = meta::DecodeSuperBlock(encoded)) {
    object_fs_ = super->object_fs();
    chunk_size_ = super->chunk_size;
    encrypted_ = super->encrypted;
    fork_number_ = super->base.number;
    if (fork_number_ != 0) root_ = super->root;
  }
  if (fork_number_ != 0) RETURN_IF_ERROR(FindVisibleInodes());
  // Growing the tables would access their elements in a random order, which is slow once they are on disk.
  size_t inodes = 0, extents = 0;
  RETURN_IF_ERROR(view_.Scan("", "", [&](std::string_view key, std::string_view) {
    const KeyKind kind = meta::KindOfKey(key);
    inodes += kind == KeyKind::kInode;
    extents += kind == KeyKind::kChunk;
    return true;
  }));
  inodes_.reserve(inodes);
  object_facts_.reserve(extents);
  return view_.Scan("", "", [&](std::string_view key, std::string_view value) {
    ScanPair(key, value);
    return true;
  });
}

// Starts from the root, and from the inodes that the fork has created or deleted.
Status Checker::FindVisibleInodes() {
  std::vector<InodeId> directories;
  const auto add = [&](InodeId id, bool may_be_dir) {
    if (visible_.insert(id.value).second && may_be_dir) directories.push_back(id);
  };
  add(root_, true);
  RETURN_IF_ERROR(view_.Scan("", "", [&](std::string_view raw, std::string_view value) {
    meta::ParsedKey key;
    if (!meta::ParseKey(raw, &key)) return true;
    if (key.kind == KeyKind::kOrphan || key.kind == KeyKind::kTombstone) add(key.inode, true);
    if (key.kind == KeyKind::kMarker && key.snapshot == meta::kForkStart)
      first_own_inode_[key.partition] =
          meta::DecodeMarker(key.snapshot, value).value_or(meta::SnapshotMarker()).first_later_inode();
    return true;
  }));
  for (const auto& [partition, first] : first_own_inode_) {
    const std::string end = kv::PrefixEnd(meta::KindPrefix(fs_, partition, KeyKind::kDentry));
    RETURN_IF_ERROR(view_.Scan(meta::InodePrefix(fs_, KeyKind::kDentry, MakeInodeId(partition, first)), end,
                               [&](std::string_view raw, auto) {
                                 if (meta::ParsedKey key; meta::ParseKey(raw, &key)) add(key.inode, true);
                                 return true;
                               }));
  }
  while (!directories.empty()) {
    const std::string prefix = meta::InodePrefix(fs_, KeyKind::kDentry, directories.back());
    directories.pop_back();
    RETURN_IF_ERROR(view_.ScanPrefix(prefix, [&](std::string_view, std::string_view value) {
      if (const auto entry = meta::DecodeDentry(value)) add(entry->inode, S_ISDIR(entry->type << 12));
      return true;
    }));
  }
  return {};
}

void Checker::ScanPair(std::string_view raw_key, std::string_view value) {
  meta::ParsedKey key;
  if (!meta::ParseKey(raw_key, &key)) {
    AddRepairable("key", "malformed key (base64 {})", Base64Encode(raw_key));
    return Drop(raw_key);
  }
  PartitionFacts& partition = partitions_[key.partition.value];
  auto malformed = [&](const char* what) {
    AddRepairable("value", "malformed {} record of inode {}", what, key.inode);
    Drop(raw_key);
  };
  switch (key.kind) {
    case KeyKind::kInode: {
      if (IsHidden(key.inode)) return;
      auto inode = meta::DecodeInode(key.inode, value);
      if (!inode || !meta::IsWellFormed(*inode)) return malformed("inode");
      InodeFacts& facts = inodes_[key.inode.value];
      facts.mode = inode->mode;
      facts.nlink = inode->nlink;
      facts.flags = inode->flags;
      facts.tombstones = inode->tombstones;
      facts.length = inode->length;
      facts.bytes = inode->bytes;
      facts.parent = inode->parent;
      facts.symlink_size = inode->symlink.size();
      // The root is neither allocated from the counter nor counted.
      if (key.inode != kRootInode) ++partition.inodes;
      partition.highest_inode = std::max(partition.highest_inode, key.inode.value & kInodeCounterMask);
      return;
    }
    case KeyKind::kDentry:
      if (!meta::DecodeDentry(value)) malformed("dentry");
      return;  // ScanEntries checks it once all inodes are known.
    case KeyKind::kChunk: {
      const auto record = meta::DecodeChunk(key.inode, key.sequence, value);
      if (!record) return malformed("extent");
      if (IsHidden(key.inode) && IsInherited(record->object_id)) return;
      if (record->in_object()) CountObjectUse(*record, key.partition, key.inode);
      return CheckRecord(key, *record, raw_key);
    }
    case KeyKind::kXattr:
      if (!meta::IsWellFormed(key, value)) malformed("xattr");
      return;
    case KeyKind::kTombstone:
      if (!meta::IsWellFormed(key, value)) malformed("tombstone");
      return;
    case KeyKind::kOrphan:
    case KeyKind::kLink:
      return;
    case KeyKind::kSession:
    case KeyKind::kReplyCache:
    case KeyKind::kGrant:
    case KeyKind::kTenant:
    case KeyKind::kDelegation:
    case KeyKind::kAccount:
    case KeyKind::kLock:
    case KeyKind::kIntent:
    case KeyKind::kDecision:
    case KeyKind::kMutex:
      AddRepairable("key", "unexpected session or transaction record among the file metadata");
      return Drop(raw_key);
    case KeyKind::kQuota:
      if (!meta::DecodeQuota(value)) malformed("quota");
      return;
    case KeyKind::kSource:
      has_sources_ = true;
      return;
    case KeyKind::kHold:
    case KeyKind::kCatalog:
    case KeyKind::kDirectoryCatalog:  // The sweep removes that of a missing directory.
      return;
    case KeyKind::kMarker:
      if (!meta::DecodeMarker(key.snapshot, value)) malformed("snapshot");
      return;
    case KeyKind::kVersion: {
      const auto version = meta::DecodeVersion(raw_key, value);
      if (!version) return malformed("saved version");
      if (const auto extent = version->PinnedExtent()) CountVersion(*extent, key.partition);
      return;
    }
    case KeyKind::kPin:
      if (!key.object_id) return;  // See meta::RetainedVolumeBytes.
      FactsOf(key.object_id).pins = meta::DecodePinCount(value);
      FactsOf(key.object_id).partition = key.partition;
      return;
    case KeyKind::kRetained:
    case KeyKind::kFree: {
      auto object = meta::DecodeFreeObject(key.object_id, value);
      if (!object) return malformed("free object");
      ObjectFacts& facts = FactsOf(key.object_id);
      facts.freed = true;
      facts.retained = key.kind == KeyKind::kRetained;
      facts.partition = key.partition;
      if (facts.uses == 0)
        facts.name = {key.object_id, object->block, object->compaction,
                      object_fs_,    object->inode, object->location};
      NoteObjectId(key.object_id);
      return;
    }
    case KeyKind::kRefs: {
      auto refs = meta::DecodeRefs(value);
      if (!refs) return malformed("reference count");
      FactsOf(key.object_id).refs = *refs;
      FactsOf(key.object_id).partition = key.partition;
      return;
    }
    case KeyKind::kShared: {
      if (!meta::DecodeShared(key.object_id, value)) return malformed("shared object");
      FactsOf(key.object_id).shared = true;
      FactsOf(key.object_id).partition = key.partition;
      return;
    }
    case KeyKind::kLoan: {
      const auto record = meta::DecodeChunk(InodeId(), 0, value);
      if (!record || !record->in_object()) return malformed("loan");
      loans_[key.object_id.value].lender = key.partition;
      loans_[key.object_id.value].object = record->object_id;
      return CountObjectUse(*record, key.partition, record->object_inode);
    }
    case KeyKind::kSpace: {
      auto extents = meta::DecodeSpaceGroup(key.space_group, value);
      if (!extents) return malformed("volume space");
      space_records_.push_back({{key.partition, key.space_owner}, key.space_group, *std::move(extents)});
      return;
    }
    case KeyKind::kVolume: {
      const auto volume = meta::DecodeVolume(value);
      if (!volume || key.partition != PartitionId(0)) return malformed("volume");
      volume_ = *volume;
      return;
    }
    case KeyKind::kPartition: {
      auto record = meta::DecodePartition(value);
      if (!record) return malformed("partition");
      partition.stored = *record;
      return;
    }
    case KeyKind::kSuperBlock: {
      auto super = meta::DecodeSuperBlock(value);
      if (!super) return malformed("superblock");
      super_ = *std::move(super);
      fs_ = super_->fs;
      hash_seed_ = super_->hash_seed;
      return;
    }
  }
}

void Checker::CountObjectUse(const meta::ChunkRecord& record, PartitionId partition, InodeId user) {
  if (record.loan && !IsInherited(record.object_id)) {
    LoanFacts& loan = loans_[record.loan.value];
    if (!loan.lender) loan.object = record.object_id;
    loan.use = record;
    loan.counts.partition = partition;
    loan.counts.user = user;
    ++loan.counts.uses;
    return;
  }
  ObjectFacts& facts = object_facts_[record.object_id.value];
  const store::ObjectName name{record.object_id, record.block,        record.compaction,
                               object_fs_,       record.object_inode, record.location};
  if (facts.uses == 0) {
    facts.name = name;
    facts.size = record.object_size;
    facts.digest = record.digest;
    facts.user = user;
    facts.partition = PartitionOf(record.object_inode);
    if (!record.location.empty())
      partitions_[facts.partition.value].volume_bytes += TotalLength(record.location.extents);
  } else if (facts.name != name || facts.name.location != name.location || facts.size != record.object_size ||
             facts.digest != record.digest) {
    AddFinding(
        Level::kLost, "object-name",
        fmt::format("inodes {} and {} disagree about the name, location, size or checksum of object {}",
                    facts.user, user, name.ToString()));
  }
  ++facts.uses;
  facts.live += record.len;
  NoteObjectId(record.object_id);
}

void Checker::CountVersion(const meta::ChunkRecord& record, PartitionId partition) {
  ObjectFacts& facts = FactsOf(record.counted_id());
  ++facts.versions;
  facts.partition = partition;
  if (record.loan && !loans_[record.loan.value].lender) loans_[record.loan.value].object = record.object_id;
  if (record.loan || facts.uses > 0) return;
  facts.name = {record.object_id, record.block,        record.compaction,
                object_fs_,       record.object_inode, record.location};
  facts.size = record.object_size;
  facts.digest = record.digest;
  facts.user = record.object_inode;
}

void Checker::CheckRecord(const meta::ParsedKey& key, const meta::ChunkRecord& record,
                          std::string_view raw_key) {
  auto bad = [&](Level level, const char* what) {
    AddFinding(level, "chunk-record", fmt::format("inode {}, offset {}: {}", key.inode, record.offset, what));
    if (level == Level::kRepairable) Drop(raw_key);
  };
  if (record.end() > kMaxFileSize)
    return bad(Level::kRepairable, "the extent ends past the maximum file size");
  if (chunk_size_ != 0 && (record.offset / chunk_size_ != key.chunk_index ||
                           (record.end() - 1) / chunk_size_ != key.chunk_index)) {
    return bad(Level::kRepairable, "the extent is not within its chunk");
  }
  if (const auto object = ForeignObject::Decode(record.foreign)) {
    if (std::string source;
        view_.Get(meta::SourceKey(key.fs, object->source), &source).code() == Code::kNotFound)
      bad(Level::kLost, "the record of the imported bucket is missing");
  }
  if (record.is_inline()) {
    if (encrypted_) bad(Level::kLost, "unencrypted inline data in an encrypted file system");
    if (record.len > kMaxInlineRecord) bad(Level::kLost, "the inline data exceeds the size limit");
    if (Crc32c(record.inline_data) != record.inline_crc)
      bad(Level::kLost, "the inline data does not match its checksum");
  }
}

}  // namespace curvefs::tools
