#include "meta/model/forks.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/gcm.h"
#include "common/base/injected_bug.h"
#include "common/base/protowire.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshot_retention.h"

namespace curvefs::meta {
namespace {

bool IsInherited(std::string_view key) {
  return key.size() >= kKeyHeader && std::ranges::count(kInheritedKinds, KindOfKey(key)) > 0;
}

// Clears the fields of an inode that describe records which are not inherited. In a fork of a directory,
// `root` becomes the child of a blank inode 1, which hides its former ancestors. Returns nullopt if nothing
// changes.
std::optional<std::string> WithoutBaseState(std::string_view key, std::string_view value, InodeId root) {
  constexpr int kFlagsField = 13, kAnchorField = 18, kTombstonesField = 19, kFirstSnapshotField = 24;
  if (KindOfKey(key) != KeyKind::kInode) return std::nullopt;
  const InodeId id = root != kRootInode ? SnapshotOwnerOf(key) : InodeId();
  if (id == kRootInode) return EncodeInode({.mode = S_IFDIR | 0755, .nlink = 2, .parent = kRootInode});
  const uint64_t flags = kHasQuota | (id ? uint64_t{kHasLinks} : 0);
  bool any = id == root;
  for (ProtoReader r(value); r.Next();) {
    any |= r.field() == kTombstonesField || r.field() >= kFirstSnapshotField ||
           (r.field() == kFlagsField && (r.number() & flags) != 0) || r.field() == kAnchorField;
  }
  auto inode = any ? DecodeInode(InodeId(), value) : Fail(Code::kNotFound);
  if (!inode) return std::nullopt;
  // Its primary parent may be outside the fork. See Txn::PutInode.
  if (id && inode->nlink > 0 && ((inode->flags & kHasLinks) != 0 || inode->anchor))
    inode->anchor = kRootInode;
  if (id == root) inode->parent = kRootInode;
  inode->flags &= ~uint32_t{kHasQuota};
  inode->snapshots_digest = inode->snapshot_bytes = inode->tombstones = 0;
  return EncodeInode(*inode);
}

}  // namespace

const std::string& MoveToFs(FsId fs, std::string_view key, std::string* out) {
  out->clear();
  PutBe(out, fs.value, sizeof(fs.value));
  return out->append(key.substr(sizeof(fs.value)));
}

Status ForkView::Base::Get(std::string_view key, std::string* value) const {
  std::string in_base;
  RETURN_IF_ERROR(snapshot_.Get(MoveToFs(fs_, key, &in_base), value));
  if (auto changed = WithoutBaseState(key, *value, root_)) *value = *std::move(changed);
  return {};
}

Status ForkView::Base::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  std::string from, until, in_fork;
  return snapshot_.Scan(MoveToFs(fs_, begin, &from), MoveToFs(fs_, end, &until),
                        [&](std::string_view key, std::string_view value) {
                          const std::optional<std::string> changed = WithoutBaseState(key, value, root_);
                          return visit(MoveToFs(FsOfKey(begin), key, &in_fork), changed ? *changed : value);
                        });
}

// Only the super block and the holds decide what a fork inherits, because no token can write them.
Result<const ForkView::Base*> ForkView::FindBase(std::string_view key) const {
  const FsContext fork{.fs = FsOfKey(key)};
  auto known = bases_.find(fork.fs);
  if (known == bases_.end()) {
    const Result<SuperBlock> super = Reader(stored_, fork).GetSuperBlock();
    if (!super && super.error().code() != Code::kNotFound) return Fail(super.error());
    std::map<PartitionId, Base> bases;
    for (std::string from = PartitionPrefix(fork.fs, PartitionId(0)); super && super->base.fs;) {
      const ForkBase& base = super->base;
      std::string next;
      RETURN_IF_ERROR(
          stored_.Scan(from, "", [&](std::string_view k, std::string_view) { return next = k, false; }));
      if (next.size() < kKeyHeader || FsOfKey(next) != fork.fs) break;
      const PartitionId partition = PartitionOfKey(next);
      from = kv::PrefixEnd(PartitionPrefix(fork.fs, partition));
      ASSIGN_OR_RETURN(const auto hold,
                       stored_.FindValue(HoldKey(base.fs, partition, base.snapshot, fork.fs)));
      ASSIGN_OR_RETURN(const auto value, stored_.FindValue(MarkerKey(base.fs, partition, base.snapshot)));
      if (auto marker = hold && value ? DecodeMarker(base.snapshot, *value) : Fail(Code::kNotFound))
        bases.try_emplace(partition, *this, base.fs, super->root, partition, *std::move(marker));
    }
    known = bases_.emplace(fork.fs, std::move(bases)).first;
  }
  const auto found = known->second.find(PartitionOfKey(key));
  return found != known->second.end() ? &found->second : nullptr;
}

Status ForkView::Get(std::string_view key, std::string* value) const {
  Status stored = stored_.Get(key, value);
  if (stored.code() != Code::kNotFound || !IsInherited(key)) return stored;
  ASSIGN_OR_RETURN(const Base* base, FindBase(key));
  if (base == nullptr || !base->marker().Covers(key)) return stored;
  ASSIGN_OR_RETURN(const auto version, FindVersion(stored_, key, kForkStart));
  return version ? stored : base->Get(key, value);
}

Result<bool> ForkView::ScanInherited(const Base& base, std::string from, std::string_view end,
                                     const Visitor& visit) const {
  for (size_t window = kMinWindowPairs; from < end; window = std::min(2 * window, kMaxWindowPairs)) {
    kv::Replacements changed, own;
    ASSIGN_OR_RETURN(std::string until, ReadVersions(stored_, from, end, kForkStart, window, &changed));
    size_t bytes = 0;
    RETURN_IF_ERROR(stored_.Scan(from, std::string(until), [&](std::string_view key, std::string_view value) {
      if (own.size() == window || bytes > kMaxWindowBytes) return until = key, false;
      bytes += value.size();
      own.emplace_back(key, value);
      return true;
    }));
    if (!changed.empty() && InjectedBug("fork_lists_deleted_records")) changed.clear();
    for (auto& [key, value] : changed) value.reset();
    kv::Replacements merged;  // Where both have a key, the union takes the pair from the first.
    std::ranges::set_union(own, changed, std::back_inserter(merged),
                           [](const auto& a, const auto& b) { return a.first < b.first; });
    ASSIGN_OR_RETURN(const bool more, kv::ScanReplaced(base, from, until, merged, visit));
    if (!more) return false;
    from = std::move(until);
  }
  return true;
}

Status ForkView::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  constexpr size_t kPartitionBytes = kKeyHeader - 1;
  if (begin.size() < kPartitionBytes || end.empty()) return stored_.Scan(begin, end, visit);
  ASSIGN_OR_RETURN(const Base* base, FindBase(begin));
  if (base == nullptr || end > kv::PrefixEnd(begin.substr(0, kPartitionBytes)))
    return stored_.Scan(begin, end, visit);
  std::string from(begin);
  for (const KeyKind kind : kInheritedKinds) {
    const std::string first = KindPrefix(FsOfKey(begin), PartitionOfKey(begin), kind);
    if (first >= end) break;
    const std::string until = std::min(base->marker().EndOfCovered(first), std::string(end));
    if (until <= from) continue;
    Result<bool> more = from < first ? kv::ScanReplaced(stored_, from, first, {}, visit) : true;
    if (more && *more) more = ScanInherited(*base, std::max(from, first), until, visit);
    if (!more || !*more) return StatusOnly(more);
    from = until;
  }
  return from < end ? stored_.Scan(from, end, visit) : Status();
}

std::string ForkGrantMac(std::string_view secret, uint64_t principal, InodeId root, const Quota& limits) {
  std::string input = "fork";
  for (const uint64_t number : {principal, root.value, limits.bytes, limits.inodes}) PutBe(&input, number, 8);
  return std::string(HmacSha256(secret, input).view());
}

}  // namespace curvefs::meta
