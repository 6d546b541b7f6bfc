#include "metaserver/space.h"

#include <string>
#include <string_view>

#include "base/bytes.h"
#include "meta/keys.h"

namespace curvefs::metaserver {

Status ForEachPartition(const kv::View& state, const std::function<bool(FsId, PartitionId)>& visit) {
  constexpr size_t kPartitionPrefix = meta::kKeyHeader - 1;
  for (std::string from = meta::KindPrefix(FsId(1), PartitionId(0), {}); !from.empty();) {
    std::string key;
    RETURN_IF_ERROR(state.Scan(from, "", [&](std::string_view k, std::string_view) {
      key = k;
      return false;
    }));
    if (key.empty()) return {};
    if (key.size() < meta::kKeyHeader) {  // none of a file system
      from = key + '\0';
      continue;
    }
    const FsId fs(static_cast<uint32_t>(GetBe(key.data(), 4)));
    const PartitionId partition = meta::PartitionOfKey(key);
    if (!visit(fs, partition)) return {};
    from = kv::PrefixEnd(key.substr(0, kPartitionPrefix));
  }
  return {};
}

Status LeapIds(const kv::View& state, kv::WriteBatch* batch) {
  constexpr uint64_t kInodes = uint64_t{1} << 32, kChunks = uint64_t{1} << 40;  // of 2^40, and of 2^62
  std::vector<std::string> keys;
  RETURN_IF_ERROR(ForEachPartition(state, [&](FsId fs, PartitionId partition) {
    keys.push_back(meta::PartitionKey(fs, partition));
    return true;
  }));
  for (const std::string& key : keys) {
    std::string value;
    const Status read = state.Get(key, &value);
    if (read.code() == Code::kNotFound) continue;  // another copyset's
    RETURN_IF_ERROR(read);
    ASSIGN_OR_RETURN(meta::PartitionRecord counters, meta::DecodePartition(value));
    counters.next_inode = std::min(counters.next_inode + kInodes, kInodeCounterMask + 1);
    counters.next_chunk += kChunks;
    batch->Set(key, meta::EncodePartition(counters));
  }
  return {};
}

Status FindFreed(const kv::View& state, FsId fs, PartitionId partition,
                 std::vector<object::ObjectName>* found, size_t max) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kFree);
  return state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view value) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed)) return true;
    if (auto f = meta::DecodeFreeObject(parsed.chunk, value))
      found->push_back(NameOf(fs, {f->chunk, f->block, f->compaction, f->inode}));
    return found->size() < max;
  });
}

Status FindSparse(const kv::View& state, FsId fs, PartitionId partition, size_t max, std::string* from,
                  std::vector<meta::SharedObject>* found) {
  const std::string all = meta::KindPrefix(fs, partition, meta::KeyKind::kRefs);
  if (!from->empty() && !from->starts_with(all)) return {Code::kInvalid, "a place in another partition"};
  const std::string begin = from->empty() ? all : *from;
  from->clear();
  return state.Scan(begin, kv::PrefixEnd(all), [&](std::string_view key, std::string_view value) {
    if (max-- == 0 || found->size() >= kSparseListed) {
      *from = key;
      return false;
    }
    meta::ParsedKey parsed;
    const auto refs = meta::DecodeRefs(value);
    std::string shared;
    // What is malformed is for fsck to say.
    if (!refs || refs->live == 0 || !meta::ParseKey(key, &parsed) ||
        !state.Get(meta::SharedKey(fs, partition, parsed.chunk), &shared).ok())
      return true;
    auto object = meta::DecodeShared(parsed.chunk, shared);
    if (object && refs->live < object->size / 2) found->push_back(*std::move(object));
    return true;
  });
}

Status FindOrphans(const kv::View& state, FsId fs, PartitionId partition,
                   const std::function<bool(InodeId)>& visit) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kOrphan);
  return state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view) {
    meta::ParsedKey parsed;
    return !meta::ParseKey(key, &parsed) || visit(parsed.inode);
  });
}

Result<bool> HasQuotas(const kv::View& state, const meta::SuperBlock& super) {
  if (super.capacity_bytes > 0 || super.capacity_inodes > 0) return true;
  const std::string begin = meta::KindPrefix(super.fs, PartitionId(0), meta::KeyKind::kQuota);
  bool any = false;
  RETURN_IF_ERROR(state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view, std::string_view) {
    any = true;
    return false;
  }));
  return any;
}

Status LoadQuotas(const kv::View& state, FsId fs, UsageTree* tree) {
  const std::string begin = meta::KindPrefix(fs, PartitionId(0), meta::KeyKind::kQuota);
  return state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view value) {
    meta::ParsedKey parsed;
    auto quota = meta::DecodeQuota(value);
    if (quota && meta::ParseKey(key, &parsed)) tree->SetQuota(parsed.inode, *quota);
    return true;
  });
}

Status AddToUsage(const kv::View& state, FsId fs, size_t max, UsageTree* tree) {
  const std::string begin = meta::InodeKey(fs, InodeId(tree->counted_to().value + 1));
  const std::string end = kv::PrefixEnd(meta::KindPrefix(fs, PartitionId(0), meta::KeyKind::kInode));
  size_t seen = 0;
  Status failure;
  RETURN_IF_ERROR(state.Scan(begin, end, [&](std::string_view key, std::string_view value) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed)) return true;
    auto inode = meta::DecodeInode(parsed.inode, value);
    if (!inode) {
      failure = inode.error();
      return false;
    }
    tree->Add(parsed.inode, meta::ShareOf(*inode));
    return ++seen < max;
  }));
  RETURN_IF_ERROR(failure);
  if (seen < max) tree->Complete();
  return {};
}

Status ChangeQuota(meta::Txn& txn, InodeId dir, const meta::Quota& quota, meta::SuperBlock* super) {
  const FsId fs = txn.fs().fs;
  ASSIGN_OR_RETURN(meta::Inode inode, txn.GetDirectory(dir));
  if (inode.nlink == 0) return Code::kNotFound;
  txn.PassQuotas();
  if (dir == kRootInode) {
    // The caller's copy may predate the last change of store_generation.
    std::string value;
    RETURN_IF_ERROR(txn.view().Get(meta::SuperBlockKey(fs), &value));
    ASSIGN_OR_RETURN(*super, meta::DecodeSuperBlock(value));
    super->capacity_bytes = quota.bytes;
    super->capacity_inodes = quota.inodes;
    txn.Set(meta::SuperBlockKey(fs), meta::EncodeSuperBlock(*super));
    return {};
  }
  if (quota.any()) {
    txn.Set(meta::QuotaKey(fs, dir), meta::EncodeQuota(quota));
    inode.flags |= meta::kHasQuota;
  } else {
    txn.DropQuota(&inode);
  }
  txn.PutInode(inode);
  return {};
}

}  // namespace curvefs::metaserver
