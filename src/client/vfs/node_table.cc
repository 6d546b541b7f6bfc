#include "client/vfs/node_table.h"

#include <absl/container/flat_hash_set.h>

#include <algorithm>

#include "common/base/injected_bug.h"

namespace curvefs::vfs {
namespace {

// Beyond this many losses, those that have been reported are forgotten, oldest first.
constexpr size_t kMaxLosses = 200'000;

}  // namespace

NodeRef::~NodeRef() {
  if (node_ != nullptr) table_->Release(node_);
}

NodeRef NodeTable::FindOrExpectLength(InodeId inode, std::optional<uint64_t> length) {
  Shard& shard = ShardOf(inode);
  const MutexLock lock(shard.mu);
  const auto found = shard.entries.find(inode);
  if (found == shard.entries.end()) return {};
  if (!found->second.active) {
    if (!length) return {};
    KernelPages::Saved& pages = found->second.pages;
    pages.max_length = std::max<uint64_t>(pages.max_length, *length) & INT64_MAX;
    pages.may_be_shorter = *length < pages.max_length;
    return {};
  }
  ++found->second.node->references_;
  return {this, found->second.node};
}

NodeRef NodeTable::Activate(InodeId inode) {
  Shard& shard = ShardOf(inode);
  const MutexLock lock(shard.mu);
  Entry& entry = shard.entries[inode];
  if (!entry.active) {
    entry.node =
        shard.active.emplace_back(std::make_unique<Node>(inode, data_, recovery_, entry.pages)).get();
    entry.node->position_ = static_cast<uint32_t>(shard.active.size() - 1);
    entry.active = true;
  }
  ++entry.node->references_;
  return {this, entry.node};
}

void NodeTable::Release(Node* node) {
  std::unique_ptr<Node> idle;  // It is destroyed without the lock.
  Shard& shard = ShardOf(node->id);
  const MutexLock lock(shard.mu);
  CURVEFS_CHECK(node->references_ > 0);
  if (--node->references_ > 0 || node->opens_ > 0) return;
  shard.active.back()->position_ = node->position_;
  std::swap(shard.active[node->position_], shard.active.back());
  idle = std::move(shard.active.back());
  shard.active.pop_back();
  const auto entry = shard.entries.find(node->id);
  if (entry->second.lookups == 0) return shard.entries.erase(entry);
  entry->second.active = false;
  entry->second.pages = node->WithPages([](KernelPages& pages) { return pages.Save(); });
}

std::vector<NodeRef> NodeTable::ListActive() {
  std::vector<NodeRef> nodes;
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mu);
    for (const std::unique_ptr<Node>& node : shard.active) {
      ++node->references_;
      nodes.push_back({this, node.get()});
    }
  }
  return nodes;
}

size_t NodeTable::size() {
  size_t count = 0;
  for (Shard& shard : shards_) {
    const MutexLock lock(shard.mu);
    count += shard.entries.size();
  }
  return count;
}

// ---- References of the kernel

// Returns whether the inode must be purged.
bool NodeTable::EraseIfUnused(Entries& entries, Entries::iterator entry) {
  if (!entry->second.IsUnused()) return false;
  const bool purge = entry->second.orphan;
  entry->second.orphan = false;
  if (!entry->second.active) entries.erase(entry);
  return purge;
}

void NodeTable::AddLookup(InodeId inode) {
  Shard& shard = ShardOf(inode);
  const MutexLock lock(shard.mu);
  ++shard.entries[inode].lookups;
}

bool NodeTable::DropLookups(InodeId inode, uint64_t count) {
  Shard& shard = ShardOf(inode);
  const MutexLock lock(shard.mu);
  const auto entry = shard.entries.find(inode);
  if (entry == shard.entries.end()) return false;
  entry->second.lookups -= std::min<uint64_t>(entry->second.lookups, count);
  return EraseIfUnused(shard.entries, entry);
}

void NodeTable::AddHandle(Node& node, Handle handle) {
  node.AddHandle(std::move(handle));
  const MutexLock lock(ShardOf(node.id).mu);
  ++node.opens_;
}

bool NodeTable::NoteClosed(Node& node) {
  Shard& shard = ShardOf(node.id);
  const MutexLock lock(shard.mu);
  CURVEFS_CHECK(node.opens_ > 0);
  --node.opens_;
  return EraseIfUnused(shard.entries, shard.entries.find(node.id));
}

bool NodeTable::SetOrphan(InodeId inode, bool orphan) {
  Shard& shard = ShardOf(inode);
  const MutexLock lock(shard.mu);
  const auto entry = shard.entries.find(inode);
  if (entry == shard.entries.end()) return orphan;
  entry->second.orphan = orphan;
  return EraseIfUnused(shard.entries, entry);
}

bool NodeTable::IsOrphan(InodeId inode) {
  Shard& shard = ShardOf(inode);
  const MutexLock lock(shard.mu);
  const auto entry = shard.entries.find(inode);
  return entry != shard.entries.end() && entry->second.orphan;
}

bool NodeTable::IsOpen(Node& node) {
  const MutexLock lock(ShardOf(node.id).mu);
  return node.opens_ > 0;
}

// ---- Unsynced nodes

void NodeTable::NoteChange(Node& node, const Node::Change& change) {
  if (!node.NoteChange(change)) return;
  NodeRef queued = Activate(node.id);
  {
    const MutexLock lock(mu_);
    std::vector<NodeRef>& changed = changed_[PartitionOf(node.id)];
    changed.push_back(std::move(queued));
    if (changed.size() > 1) return;
  }
  on_work_();
}

std::vector<NodeRef> NodeTable::TakeUnsynced(std::optional<PartitionId> partition) {
  const MutexLock lock(mu_);
  if (partition) return std::exchange(changed_[*partition], {});
  std::vector<NodeRef> all = std::exchange(still_unsynced_, {});
  for (auto& [id, nodes] : changed_) std::ranges::move(std::exchange(nodes, {}), std::back_inserter(all));
  return all;
}

void NodeTable::Requeue(std::vector<NodeRef> nodes) {
  std::erase_if(nodes, [](const NodeRef& node) { return node->Dequeue(); });
  if (nodes.empty()) return;
  {
    const MutexLock lock(mu_);
    std::ranges::move(nodes, std::back_inserter(still_unsynced_));
  }
  on_work_();
}

// ---- Losses

void NodeTable::RecordLoss(Node& node, const Loss& loss) {
  const MutexLock lock(mu_);
  RecordLossLocked(node, loss);
}

void NodeTable::RecordLossLocked(Node& node, const Loss& loss) {
  node.RecordLoss(loss);
  ListAsLost(node);
  if (loss.kind == Loss::Kind::kSyncOnly || loss.kind == Loss::Kind::kReported) return;
  RecordLossLocked(*Activate(root_), {Loss::Kind::kSyncOnly, loss.cause, loss.error});
  ++loss_count_;
}

void NodeTable::ListAsLost(Node& node) {
  const std::optional<Node::LossState> loss = node.GetLoss();
  if (!loss) return;
  if (!std::exchange(node.listed_as_lost_, true)) lost_.push_back(Activate(node.id));
  for (const NewName& name : loss->names) lost_names_[name] = node.id;
  if (!loss->names.empty()) resolved_.clear();
  has_losses_ = true;
  on_work_();
}

// The refusal is cleared last, so that no thread can miss both it and the loss.
void NodeTable::CollectRefusal(Node& node) {
  using enum Loss::Kind;
  data::DirtyFile* buffer = node.buffer();
  if (buffer == nullptr || buffer->refusal() == Code::kOk) return;
  const MutexLock lock(mu_);
  const Code refusal = buffer->refusal();
  if (refusal == Code::kStale) {
    // Any program may have received the error. Only a writer that has closed the file is certain to know.
    RecordLossLocked(node, {node.failure_reported && !node.HasWriters() ? kReported : kData,
                            "the writes failed, and another mount has written the file since"});
  } else if (refusal == Code::kBusy) {
    RecordLossLocked(node,
                     {kData, "another mount has truncated or changed a page that a mapping has changed"});
  } else if (refusal == Code::kNotPermitted) {
    RecordLossLocked(node, {kData, "the file has become immutable"});
  } else if (refusal == Code::kAccessDenied) {
    RecordLossLocked(node, {kData, "the file was moved out of the directory that the token grants"});
  } else if (refusal == Code::kNotFound && IsOpen(node)) {  // A closed file was simply deleted.
    RecordLossLocked(node, {kData, "the file no longer exists"});
  }
  buffer->ClearRefusal();
}

void NodeTable::FailAllSyncs() {
  const NodeRef root = Activate(root_);
  for (const NodeRef& node : ListActive()) {
    if (node->id == root_ || node->buffer() != nullptr || IsOpen(*node))
      RecordLoss(*node, {Loss::Kind::kSyncOnly});
  }
}

Node::Restored NodeTable::Restore(Node& node, const RecoveryTable::NodeSlot& slot) {
  const MutexLock lock(mu_);
  const Node::Restored restored = node.Restore(slot);
  ListAsLost(node);
  ++loss_count_;
  return restored;
}

void NodeTable::NoteDeleted(Node& node, Node::Fate fate) {
  if (node.HasDataAtRisk()) NoteChange(node, {.data = true});
  node.Supersede(fate);
}

std::optional<NodeTable::LostName> NodeTable::FindLostName(InodeId parent, std::string_view name) {
  if (!has_losses_) return std::nullopt;
  const MutexLock lock(mu_);
  const auto found = lost_names_.find({parent, std::string(name)});
  return found != lost_names_.end() ? std::optional<LostName>({found->first, found->second}) : std::nullopt;
}

bool NodeTable::HasLostNames() {
  if (!has_losses_) return false;
  const MutexLock lock(mu_);
  return !lost_names_.empty();
}

std::vector<NodeTable::LostName> NodeTable::ListLostNames(InodeId parent) {
  std::vector<LostName> names;
  const MutexLock lock(mu_);
  for (auto at = lost_names_.lower_bound({parent, ""}); at != lost_names_.end(); ++at) {
    if (parent && at->first.parent != parent) break;
    names.push_back({at->first, at->second});
  }
  return names;
}

void NodeTable::MarkResolved(InodeId dir, uint64_t losses) {
  const MutexLock lock(mu_);
  if (resolved_.size() == kMaxLosses) resolved_.clear();
  if (losses == loss_count_) resolved_.insert(dir);
}

bool NodeTable::IsResolved(InodeId dir) {
  const MutexLock lock(mu_);
  return resolved_.contains(dir);
}

void NodeTable::PassOnName(const LostName& lost, bool gone, InodeId heir, std::optional<Loss::Kind> kind) {
  const MutexLock lock(mu_);
  if (lost_names_.erase(lost.name) == 0) return;
  const NodeRef old = Activate(lost.inode);
  const std::optional<Node::LossState> loss = old->GetLoss();
  if (!loss || std::ranges::count(loss->names, lost.name) == 0) return;
  bool inherits = kind && heir != lost.inode && (!loss->damaged || loss->write_error != Code::kOk);
  if (kind == Loss::Kind::kSyncOnly) {
    inherits = false;
    for (auto child = lost_names_.lower_bound({old->id, ""});
         gone && child != lost_names_.end() && child->first.parent == old->id;
         child = lost_names_.erase(child)) {
      lost_names_[{heir, child->first.name}] = child->second;
      Activate(child->second)->MoveLostName(child->first, heir);
      inherits = true;
    }
    if (inherits) resolved_.clear();
  }
  if (inherits && !InjectedBug("lost_name_not_inherited")) {
    const NodeRef node = Activate(heir);
    const bool was_reported = !loss->unreported && !node->GetLoss().value_or(Node::LossState()).unreported;
    node->RecordLoss({*kind, loss->cause});
    if (was_reported) node->MarkReported();
    ListAsLost(*node);
    ++loss_count_;
  }
  if (old->MoveLostName(lost.name, InodeId()) == 0 && gone) old->Supersede();
}

std::vector<NodeRef> NodeTable::ListLost() {
  std::vector<NodeRef> nodes;
  if (!has_losses_) return nodes;
  const MutexLock lock(mu_);
  size_t excess = lost_.size() - std::min(lost_.size(), kMaxLosses);
  std::erase_if(lost_, [&](const NodeRef& node) {
    const std::optional<Node::LossState> loss = node->GetLoss();
    const bool forget = loss && excess > 0 && !loss->unreported && node->id != root_;
    if (forget) node->Supersede();
    node->listed_as_lost_ = loss && !forget;
    if (node->listed_as_lost_) nodes.push_back(Activate(node->id));
    if (!node->listed_as_lost_ && excess > 0) --excess;
    return !node->listed_as_lost_;
  });
  absl::flat_hash_set<InodeId> listed;
  for (const NodeRef& node : nodes) listed.insert(node->id);
  std::erase_if(lost_names_, [&](const auto& name) { return !listed.contains(name.second); });
  return nodes;
}

}  // namespace curvefs::vfs
