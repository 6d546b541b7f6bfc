#include "meta/model/delegation.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/protowire.h"

namespace curvefs::meta {

InodeId OwnerOfKey(FsId fs, std::string_view key) {
  if (key.size() < kInodePrefix || GetBe(key.data(), 4) != fs.value) return {};
  switch (KindOfKey(key)) {
    case KeyKind::kInode:
    case KeyKind::kDentry:
    case KeyKind::kChunk:
    case KeyKind::kXattr:
    case KeyKind::kLink:
      return MakeInodeId(PartitionOfKey(key), GetBe(key.data() + kKeyHeader, kInodePrefix - kKeyHeader));
    default:
      return {};
  }
}

// DelegationRecord in records.proto.
constexpr auto kDelegationFields = [](auto& io, auto& delegation) {
  io.Varint(1, delegation.parent.value);
  io.Varint(2, delegation.under_quota);
};

std::string EncodeDelegation(const Delegation& delegation) {
  return EncodeFields(kDelegationFields, delegation);
}

Result<Delegation> DecodeDelegation(std::string_view value) {
  Delegation delegation;
  if (!DecodeFields(value, kDelegationFields, delegation))
    return Fail(Code::kCorrupt, "malformed delegation record");
  return delegation;
}

bool DelegationAccount::ConsumeInodeId(uint64_t counter) {
  const auto range = std::ranges::find_if(inode_ids, [&](const InodeRange& r) { return counter < r.end; });
  if (range == inode_ids.end() || counter < range->begin) return false;
  range->begin = counter + 1;
  inode_ids.erase(inode_ids.begin(), range->begin == range->end ? range + 1 : range);
  return true;
}

// DelegationAccountRecord in records.proto.
std::string EncodeAccount(const DelegationAccount& account) {
  std::string out;
  ProtoWriter w(&out);
  w.Varint(1, account.version);
  for (const InodeRange& range : account.inode_ids) {
    w.Varint(2, range.begin);
    w.Varint(3, range.end);
  }
  w.Varint(4, account.granted.bytes);
  w.Varint(5, account.granted.inodes);
  w.Varint(6, account.used.bytes);
  w.Varint(7, account.used.inodes);
  for (const InodeId dir : account.quotas) w.Varint(8, dir.value);
  w.Varint(9, account.subtree.value);
  for (const InodeId owner : account.owners) w.Varint(10, owner.value);
  return out;
}

Result<DelegationAccount> DecodeAccount(std::string_view value) {
  DelegationAccount account;
  ProtoReader r(value);
  while (r.Next()) {
    if (r.field() == 1) account.version = r.number();
    if (r.field() == 2) account.inode_ids.push_back({r.number(), r.number()});
    if (r.field() == 3 && !account.inode_ids.empty()) account.inode_ids.back().end = r.number();
    if (r.field() == 4) account.granted.bytes = r.number();
    if (r.field() == 5) account.granted.inodes = r.number();
    if (r.field() == 6) account.used.bytes = r.number();
    if (r.field() == 7) account.used.inodes = r.number();
    if (r.field() == 8) account.quotas.emplace_back(r.number());
    if (r.field() == 9) account.subtree = InodeId(r.number());
    if (r.field() == 10) account.owners.emplace_back(r.number());
  }
  const auto is_valid = [](const InodeRange& range) { return 0 < range.begin && range.begin <= range.end; };
  if (!r.ok() || !std::ranges::all_of(account.inode_ids, is_valid))
    return Fail(Code::kCorrupt, "malformed delegation account record");
  return account;
}

}  // namespace curvefs::meta
