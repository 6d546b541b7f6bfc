// The first scan of the metadata. It parses every record and collects the facts for the later checks.
#include <algorithm>
#include <string>

#include "base/crc32c.h"
#include "base/format.h"
#include "meta/acl.h"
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
  if (const auto super = meta::DecodeSuperBlock(encoded)) {
    chunk_size_ = super->chunk_size;
    encrypted_ = super->encrypted;
  }
  return view_.Scan("", "", [&](std::string_view key, std::string_view value) {
    ScanPair(key, value);
    return true;
  });
}

void Checker::ScanPair(std::string_view raw_key, std::string_view value) {
  meta::ParsedKey key;
  if (!meta::ParseKey(raw_key, &key)) {
    AddFinding(Level::kRepairable, "key", fmt::format("malformed key (base64 {})", Base64Encode(raw_key)));
    return Drop(raw_key);
  }
  PartitionFacts& partition = partitions_[key.partition.value];
  auto malformed = [&](const char* what) {
    AddFinding(Level::kRepairable, "value", fmt::format("malformed {} record of inode {}", what, key.inode));
    Drop(raw_key);
  };
  switch (key.kind) {
    case KeyKind::kInode: {
      auto inode = meta::DecodeInode(key.inode, value);
      if (!inode) return malformed("inode");
      InodeFacts& facts = inodes_[key.inode.value];
      facts.mode = inode->mode;
      facts.nlink = inode->nlink;
      facts.flags = inode->flags;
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
    case KeyKind::kChunk:
      return ScanExtent(key, raw_key, value);
    case KeyKind::kXattr:
      if (value.size() > kMaxXattrValue || key.name.size() > kMaxXattrName) malformed("xattr");
      return;
    case KeyKind::kOrphan:
    case KeyKind::kLink:
      return;
    case KeyKind::kSession:
    case KeyKind::kReplyCache:
    case KeyKind::kGrant:
    case KeyKind::kDelegation:
    case KeyKind::kAccount:
    case KeyKind::kLock:
    case KeyKind::kIntent:
    case KeyKind::kDecision:
    case KeyKind::kMutex:
      AddFinding(Level::kRepairable, "key",
                 "unexpected session or transaction record among the file metadata");
      return Drop(raw_key);
    case KeyKind::kQuota:
      if (!meta::DecodeQuota(value)) malformed("quota");
      return;
    case KeyKind::kFree: {
      auto object = meta::DecodeFreeObject(key.object_id, value);
      if (!object) return malformed("free object");
      ObjectFacts& facts = object_facts_[key.object_id.value];
      facts.freed = true;
      facts.partition = key.partition;
      if (facts.uses == 0)
        facts.name = {key.object_id, object->block, object->compaction, fs_, object->inode};
      NoteObjectId(key.object_id);
      return;
    }
    case KeyKind::kRefs: {
      auto refs = meta::DecodeRefs(value);
      if (!refs) return malformed("reference count");
      object_facts_[key.object_id.value].refs = *refs;
      object_facts_[key.object_id.value].partition = key.partition;
      return;
    }
    case KeyKind::kShared: {
      if (!meta::DecodeShared(key.object_id, value)) return malformed("shared object");
      object_facts_[key.object_id.value].shared = true;
      object_facts_[key.object_id.value].partition = key.partition;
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

void Checker::ScanExtent(const meta::ParsedKey& key, std::string_view raw_key, std::string_view value) {
  auto record = meta::DecodeChunk(key.inode, key.sequence, value);
  if (!record) {
    AddFinding(Level::kRepairable, "value", fmt::format("malformed extent record of inode {}", key.inode));
    return Drop(raw_key);
  }
  if (record->in_object()) CountObjectUse(*record, key.inode);
  CheckRecord(key, *record, raw_key);
}

void Checker::CountObjectUse(const meta::ChunkRecord& record, InodeId user) {
  ObjectFacts& facts = object_facts_[record.object_id.value];
  const object::ObjectName name{record.object_id, record.block, record.compaction, fs_, record.object_inode};
  if (facts.uses == 0) {
    facts.name = name;
    facts.size = record.object_size;
    facts.digest = record.digest;
    facts.user = user;
    facts.partition = PartitionOf(record.object_inode);
  } else if (facts.name != name || facts.size != record.object_size || facts.digest != record.digest) {
    AddFinding(Level::kLost, "object-name",
               fmt::format("inodes {} and {} disagree about the name, size or checksum of object {}",
                           facts.user, user, name.ToString()));
  }
  ++facts.uses;
  facts.live += record.len;
  NoteObjectId(record.object_id);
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
  if (record.in_object() && record.object_size > kBlockSize)
    bad(Level::kLost, "the object is larger than a block");
  if (record.is_inline()) {
    if (encrypted_) bad(Level::kLost, "unencrypted inline data in an encrypted file system");
    if (record.len > kMaxInlineRecord) bad(Level::kLost, "the inline data exceeds the size limit");
    if (Crc32c(record.inline_data) != record.inline_crc)
      bad(Level::kLost, "the inline data does not match its checksum");
  }
}

}  // namespace curvefs::tools
