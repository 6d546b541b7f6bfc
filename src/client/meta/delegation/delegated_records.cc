#include "client/meta/delegation/delegated_records.h"

#include <algorithm>

#include "meta/model/keys.h"

namespace curvefs::client {
namespace {

// Estimates of the overhead of the containers.
constexpr int64_t kBytesPerNode = sizeof(CachedInode) + sizeof(DelegatedInode) + 64;
constexpr int64_t kBytesPerRecord = 144;
// The entries of a larger directory are fetched one name at a time, unless it is being listed.
constexpr uint64_t kMaxPrefetchedEntries = 50'000;

int64_t BytesOfRecord(std::string_view key, const std::optional<std::string>& value) {
  return kBytesPerRecord + static_cast<int64_t>(key.size() + (value ? value->size() : 0));
}

}  // namespace

// ---- Reading

// Returns the end of the known range that contains `key`, or `key` if there is none.
std::string_view DelegatedRecords::KnownUntil(const Node& node, std::string_view key) {
  const auto after = node.known.upper_bound(key);
  return after == node.known.begin() ? key : std::max<std::string_view>(key, std::prev(after)->second);
}

// Records of one kind are usually read together, so this starts at the first that is not known.
DelegatedRecords::Range DelegatedRecords::RangeToFetch(const Node& node, std::string_view key) {
  if (meta::KindOfKey(key) == meta::KeyKind::kDentry && node.inode.length > kMaxPrefetchedEntries)
    return {std::string(key), std::string(key) + '\0'};
  const std::string_view all = key.substr(0, meta::kInodePrefix);
  return {std::string(KnownUntil(node, all)), kv::PrefixEnd(all)};
}

const DelegatedRecords::Node* DelegatedRecords::Access::Visit(InodeId inode) const {
  const Node* node = records_.Find(inode);
  if (node == nullptr && !missing_inode_) missing_inode_ = inode;
  if (node != nullptr && std::ranges::find(delegations_, node->delegation) == delegations_.end())
    delegations_.push_back(node->delegation);
  return node;
}

Status DelegatedRecords::Access::Get(std::string_view key, std::string* value) const {
  const InodeId owner = meta::OwnerOfKey(records_.fs_, key);
  if (!owner) return Code::kNotFound;
  const Node* node = Visit(owner);
  if (node == nullptr) return Code::kUnavailable;
  if (meta::KindOfKey(key) == meta::KeyKind::kInode) {
    *value = meta::EncodeInode(node->inode);
    return {};
  }
  if (const auto found = node->records.find(key); found != node->records.end()) {
    if (!found->second) return Code::kNotFound;
    *value = *found->second;
    return {};
  }
  if (node->created != 0 || KnownUntil(*node, key) != key) return Code::kNotFound;
  if (!missing_range_) missing_range_ = RangeToFetch(*node, key);
  return Code::kUnavailable;
}

// On a miss, the pairs before the first gap have already been visited.
Status DelegatedRecords::Access::Scan(std::string_view begin, std::string_view end,
                                      const Visitor& visit) const {
  const InodeId owner = meta::OwnerOfKey(records_.fs_, begin);
  CURVEFS_CHECK(owner && !end.empty());
  const Node* node = Visit(owner);
  if (node == nullptr) return Code::kUnavailable;
  const std::string_view known = node->created != 0 ? end : std::min(KnownUntil(*node, begin), end);
  for (auto it = node->records.lower_bound(begin); it != node->records.end() && it->first < known; ++it) {
    if (it->second && !visit(it->first, *it->second)) return {};
  }
  if (known >= end) return {};
  if (!missing_range_) missing_range_ = Range{std::string(known), std::string(end)};
  return Code::kUnavailable;
}

std::vector<InodeId> DelegatedRecords::CoveredBy(InodeId delegation) const {
  const auto found = covered_.find(delegation);
  return found == covered_.end() ? std::vector<InodeId>()
                                 : std::vector(found->second.begin(), found->second.end());
}

// ---- Writing

void DelegatedRecords::Account(Node* node, int64_t bytes) {
  node->bytes += static_cast<size_t>(bytes);
  bytes_ += static_cast<size_t>(bytes);
}

void DelegatedRecords::Unassign(const Node& node) {
  const auto found = covered_.find(node.delegation);
  if (found == covered_.end()) return;
  found->second.erase(node.inode.id);
  if (found->second.empty()) covered_.erase(found);
}

DelegatedRecords::Node& DelegatedRecords::PutInode(meta::Inode inode, InodeId delegation) {
  CURVEFS_CHECK(inode.id && delegation);
  Node& node = table_.FindOrAdd(inode.id).Delegate();
  if (!node.delegation) Account(&node, kBytesPerNode + static_cast<int64_t>(inode.symlink.size()));
  if (node.delegation != delegation) {
    Unassign(node);
    covered_[delegation].insert(inode.id);
    node.delegation = delegation;
  }
  node.inode = std::move(inode);
  return node;
}

void DelegatedRecords::Store(Node* node, std::string_view key, std::optional<std::string_view> value) {
  auto it = node->records.lower_bound(key);
  if (it != node->records.end() && it->first == key) {
    Account(node, -BytesOfRecord(key, it->second));
    it = node->records.erase(it);
  }
  if (!value && (node->created != 0 || KnownUntil(*node, key) != key)) return;
  it = node->records.emplace_hint(it, key, value ? std::optional(std::string(*value)) : std::nullopt);
  Account(node, BytesOfRecord(key, it->second));
}

void DelegatedRecords::Modify(std::string_view key, std::optional<std::string_view> value) {
  Node* node = Find(meta::OwnerOfKey(fs_, key));
  CURVEFS_CHECK(node != nullptr);
  Store(node, key, value);
}

void DelegatedRecords::Learn(const Range& range,
                             const std::vector<std::pair<std::string_view, std::string_view>>& pairs) {
  Node* node = Find(meta::OwnerOfKey(fs_, range.begin));
  CURVEFS_CHECK(node != nullptr && range.begin < range.end);
  if (node->created != 0) return;
  for (const auto& [key, value] : pairs) {
    if (!node->records.contains(key) && KnownUntil(*node, key) == key) Store(node, key, value);
  }
  std::string begin = range.begin, end = range.end;
  auto it = node->known.upper_bound(begin);
  if (it != node->known.begin() && std::prev(it)->second >= begin) --it;
  while (it != node->known.end() && it->first <= end) {
    begin = std::min(begin, it->first);
    end = std::max(end, it->second);
    it = node->known.erase(it);
    Account(node, -kBytesPerRecord);
  }
  node->known.emplace(std::move(begin), std::move(end));
  Account(node, kBytesPerRecord);
}

void DelegatedRecords::Drop(InodeId inode) {
  const Node* node = Find(inode);
  if (node == nullptr) return;
  Unassign(*node);
  bytes_ -= node->bytes;
  table_.Update(inode, std::mem_fn(&CachedInode::Return));
}

void DelegatedRecords::Clear() {
  for (const InodeId inode : List()) Drop(inode);
  CURVEFS_CHECK(covered_.empty() && bytes_ == 0);
}

}  // namespace curvefs::client
