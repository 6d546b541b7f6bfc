#include "client/vfs/recovery_table.h"

#include <algorithm>
#include <cstring>
#include <random>
#include <span>

namespace curvefs::vfs {
namespace {

constexpr size_t kSlots = 1 << 20, kGenerations = 1 << 16;

// Returns a free slot, or null. Raises `*used` if there is none below it.
template <typename Slot>
Slot* TakeSlot(Slot* slots, RecoveryTable::Word* used, std::vector<Slot*>* free) {
  if (!free->empty()) {
    Slot* slot = free->back();
    free->pop_back();
    return slot;
  }
  const uint64_t index = used->get();
  if (index == kSlots) return nullptr;
  used->set(index + 1);
  return &slots[index];
}

// Returns the slots among the first `count` that are in use, or those that are free.
template <typename Slot>
std::vector<Slot*> SelectSlots(Slot* slots, uint64_t count, auto key, bool in_use) {
  std::vector<Slot*> selected;
  for (Slot& slot : std::span(slots, count)) {
    if (((slot.*key).get() != 0) == in_use) selected.push_back(&slot);
  }
  return selected;
}

}  // namespace

// Different versions of CurveFS share this layout during an upgrade; see mount::kRestartFormat.
struct RecoveryTable::Layout {
  Word next_handle, handles_used, nodes_used, directories_used, generations_used, snapshot_generation,
      overflow;
  Word generations[kGenerations];
  HandleSlot handles[kSlots];
  NodeSlot nodes[kSlots];
  NameSlot directories[kSlots];
};

void RecoveryTable::NameSlot::SetName(InodeId dir, std::string_view text) {
  if (parent.get() == dir.value && text == name) return;
  parent.set(0);
  std::atomic_signal_fence(std::memory_order_seq_cst);  // The name must not change before that store.
  name[text.copy(name, sizeof name - 1)] = '\0';
  parent.set(dir.value);
}

std::string RecoveryTable::NameSlot::GetName() const {
  return {name, parent.get() == 0 ? 0 : ::strnlen(name, sizeof name)};
}

RecoveryTable::RecoveryTable(void* memory) : shared_(*static_cast<Layout*>(memory)) {
  static_assert(sizeof(Layout) <= kBytes);
  const MutexLock lock(mu_);
  FindFreeSlots();
}

void RecoveryTable::FindFreeSlots() {
  free_nodes_ = SelectSlots(shared_.nodes, shared_.nodes_used.get(), &NodeSlot::inode, /*in_use=*/false);
  free_handles_ = SelectSlots(shared_.handles, shared_.handles_used.get(), &HandleSlot::id, /*in_use=*/false);
  free_directories_ =
      SelectSlots(shared_.directories, shared_.directories_used.get(), &NameSlot::inode, /*in_use=*/false);
}

void RecoveryTable::Clear() {
  for (NodeSlot* slot : Nodes()) Remove(slot);
  for (HandleSlot* slot : Handles()) Remove(slot);
  for (NameSlot* slot : Directories()) RemoveDirectory(slot);
  for (Word* word : {&shared_.next_handle, &shared_.generations_used, &shared_.overflow}) word->set(0);
  shared_.snapshot_generation.set(std::random_device()());
}

RecoveryTable::NodeSlot* RecoveryTable::AddNode(InodeId inode) {
  const MutexLock lock(mu_);
  NodeSlot* slot = TakeSlot(shared_.nodes, &shared_.nodes_used, &free_nodes_);
  if (slot == nullptr) {
    shared_.overflow.set(1);
    return nullptr;
  }
  for (Word* word : {&slot->state, &slot->length, &slot->parent}) word->set(0);
  slot->inode.set(inode.value);
  return slot;
}

RecoveryTable::HandleSlot* RecoveryTable::AddHandle(uint64_t id, InodeId inode, int flags, uint64_t state) {
  const MutexLock lock(mu_);
  shared_.next_handle.set(std::max(shared_.next_handle.get(), id + 1));
  HandleSlot* slot = TakeSlot(shared_.handles, &shared_.handles_used, &free_handles_);
  if (slot == nullptr) return nullptr;
  slot->inode.set(inode.value);
  slot->flags.set(static_cast<uint32_t>(flags));
  slot->state.set(state);
  slot->id.set(id);
  return slot;
}

void RecoveryTable::Remove(NodeSlot* slot) {
  const MutexLock lock(mu_);
  slot->inode.set(0);
  free_nodes_.push_back(slot);
}

void RecoveryTable::Remove(HandleSlot* slot) {
  const MutexLock lock(mu_);
  slot->id.set(0);
  free_handles_.push_back(slot);
}

std::vector<RecoveryTable::NodeSlot*> RecoveryTable::Nodes() const {
  const MutexLock lock(mu_);
  return SelectSlots(shared_.nodes, shared_.nodes_used.get(), &NodeSlot::inode, /*in_use=*/true);
}

std::vector<RecoveryTable::HandleSlot*> RecoveryTable::Handles() const {
  const MutexLock lock(mu_);
  return SelectSlots(shared_.handles, shared_.handles_used.get(), &HandleSlot::id, /*in_use=*/true);
}

uint64_t RecoveryTable::next_handle() const {
  return std::max<uint64_t>(shared_.next_handle.get(), 1);
}

bool RecoveryTable::TakeOverflow() {
  const bool overflow = shared_.overflow.get() != 0;
  shared_.overflow.set(0);
  return overflow;
}

RecoveryTable::NameSlot* RecoveryTable::AddDirectory(InodeId inode) {
  const MutexLock lock(mu_);
  NameSlot* slot = TakeSlot(shared_.directories, &shared_.directories_used, &free_directories_);
  if (slot == nullptr) return nullptr;
  slot->parent.set(0);
  slot->inode.set(inode.value);
  return slot;
}

void RecoveryTable::RemoveDirectory(NameSlot* slot) {
  const MutexLock lock(mu_);
  slot->inode.set(0);
  free_directories_.push_back(slot);
}

std::vector<RecoveryTable::NameSlot*> RecoveryTable::Directories() const {
  const MutexLock lock(mu_);
  return SelectSlots(shared_.directories, shared_.directories_used.get(), &NameSlot::inode, /*in_use=*/true);
}

std::vector<InodeId> RecoveryTable::Generations() const {
  std::vector<InodeId> inodes;
  for (const Word& word : std::span(shared_.generations, shared_.generations_used.get()))
    inodes.emplace_back(word.get());
  return inodes;
}

void RecoveryTable::AddGeneration(InodeId inode) {
  const MutexLock lock(mu_);
  const uint64_t used = shared_.generations_used.get();
  if (used == kGenerations) return;
  shared_.generations[used].set(inode.value);
  shared_.generations_used.set(used + 1);
}

uint64_t RecoveryTable::snapshot_generation() const {
  return shared_.snapshot_generation.get();
}

}  // namespace curvefs::vfs
