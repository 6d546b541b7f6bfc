#include "fuse/recovery_table.h"

#include <algorithm>
#include <optional>
#include <random>

#include "base/status.h"

namespace curvefs::fuse {
namespace {

constexpr uint32_t kSlots = 1 << 20, kChanges = 1 << 14, kGenerations = 1 << 16;

// A word of the shared memory. Stores become visible to the next process in program order.
class Word {
 public:
  uint64_t get() const { return value_.load(std::memory_order_acquire); }
  void set(uint64_t value) { value_.store(value, std::memory_order_release); }

 private:
  std::atomic<uint64_t> value_;
};

// Returns a free slot, and raises `*used` if there is none below it.
std::optional<uint32_t> TakeSlot(std::vector<uint32_t>* free, Word* used) {
  if (!free->empty()) {
    const uint32_t slot = free->back();
    free->pop_back();
    return slot;
  }
  const auto slot = static_cast<uint32_t>(used->get());
  if (slot == kSlots) return std::nullopt;
  used->set(slot + 1);
  return slot;
}

constexpr uint64_t kUnsynced = 1, kLocked = 2, kLoss = 4;

}  // namespace

// Different versions of CurveFS share this layout during an upgrade; see mount::kRestartFormat. The first
// word of a slot is zero while it is free, and is set last.
struct RecoveryTable::Layout {
  Word next_handle, handles_used, files_used, generations_used;
  Word epoch, synced_epoch;  // A change is durable if its epoch is below `synced_epoch`.
  struct {
    Word inode, epoch;
  } changes[2][kChanges];
  Word generations[kGenerations];  // An inode appears once for each new generation.
  struct {
    Word id, inode, flags;
  } handles[kSlots];
  struct {
    Word inode, state, length;
  } files[kSlots];
  Word snapshot_generation;  // It is random for each connection.
};

RecoveryTable::RecoveryTable(void* memory) : shared_(*static_cast<Layout*>(memory)) {
  static_assert(sizeof(Layout) <= kBytes);
  const MutexLock lock(mu_);
  Load();
}

void RecoveryTable::Load() {
  handle_slots_.clear();
  files_.clear();
  free_handles_.clear();
  free_files_.clear();
  generations_.clear();
  absl::flat_hash_map<InodeId, uint32_t> handles_of;
  for (uint32_t slot = 0; slot < shared_.handles_used.get(); ++slot) {
    if (const uint64_t id = shared_.handles[slot].id.get()) {
      handle_slots_[id] = slot;
      ++handles_of[InodeId(shared_.handles[slot].inode.get())];
    } else {
      free_handles_.push_back(slot);
    }
  }
  // A file is added before its first handle and removed after its last one.
  for (uint32_t slot = 0; slot < shared_.files_used.get(); ++slot) {
    const InodeId inode(shared_.files[slot].inode.get());
    if (const auto it = handles_of.find(inode); it != handles_of.end()) {
      files_[inode] = {.slot = slot, .handles = it->second, .version = ++version_};
    } else if (inode.value != 0 && (shared_.files[slot].state.get() & (kUnsynced | kLoss)) != 0) {
      files_[inode] = {.slot = slot, .version = ++version_};
    } else {
      shared_.files[slot].inode.set(0);
      free_files_.push_back(slot);
    }
  }
  for (uint32_t i = 0; i < shared_.generations_used.get(); ++i)
    ++generations_[InodeId(shared_.generations[i].get())];
}

RecoveryTable::File* RecoveryTable::FindOrAddFile(InodeId inode) {
  if (const auto it = files_.find(inode); it != files_.end()) return &it->second;
  const auto slot = TakeSlot(&free_files_, &shared_.files_used);
  if (!slot) return nullptr;
  shared_.files[*slot].state.set(0);
  shared_.files[*slot].length.set(0);
  shared_.files[*slot].inode.set(inode.value);
  return &(files_[inode] = {.slot = *slot, .version = ++version_});
}

void RecoveryTable::RemoveFileIfUnused(InodeId inode) {
  const File file = files_.at(inode);
  if (file.handles > 0 || file.writes > 0) return;
  const bool marked = (shared_.files[file.slot].state.get() & (kUnsynced | kLoss)) != 0;
  if (marked && files_.size() <= kSlots / 2) return;  // The other half is reserved for open files.
  shared_.files[file.slot].inode.set(0);
  free_files_.push_back(file.slot);
  files_.erase(inode);
}

void RecoveryTable::Clear() {
  EndMetadataSync(BeginMetadataSync());
  const MutexLock lock(mu_);
  for (const auto& [id, slot] : handle_slots_) shared_.handles[slot].id.set(0);
  for (const auto& [inode, file] : files_) shared_.files[file.slot].state.set(0);
  shared_.generations_used.set(0);
  shared_.snapshot_generation.set(std::random_device()());
  shared_.next_handle.set(0);
  Load();
}

std::vector<RecoveryTable::Handle> RecoveryTable::Handles() const {
  const MutexLock lock(mu_);
  std::vector<Handle> handles;
  for (const auto& [id, slot] : handle_slots_) {
    const InodeId inode(shared_.handles[slot].inode.get());
    const auto& file = shared_.files[files_.at(inode).slot];
    handles.push_back({.id = id,
                       .inode = inode,
                       .flags = static_cast<int>(shared_.handles[slot].flags.get()),
                       .unsynced = (file.state.get() & kUnsynced) != 0,
                       .locked = (file.state.get() & kLocked) != 0,
                       .length = file.length.get()});
  }
  return handles;
}

uint64_t RecoveryTable::next_handle() const {
  return std::max<uint64_t>(shared_.next_handle.get(), 1);
}

void RecoveryTable::AddHandle(uint64_t id, InodeId inode, int flags, uint64_t length) {
  if (id == 0) return;
  const MutexLock lock(mu_);
  shared_.next_handle.set(std::max(shared_.next_handle.get(), id + 1));
  if (handle_slots_.contains(id)) return;
  const auto slot = TakeSlot(&free_handles_, &shared_.handles_used);
  if (!slot) return;
  File* file = FindOrAddFile(inode);
  if (file == nullptr) return free_handles_.push_back(*slot);
  Word& known = shared_.files[file->slot].length;
  if (file->handles++ == 0) known.set(std::max(known.get(), length));
  shared_.handles[*slot].inode.set(inode.value);
  shared_.handles[*slot].flags.set(static_cast<uint32_t>(flags));
  shared_.handles[*slot].id.set(id);
  handle_slots_[id] = *slot;
}

void RecoveryTable::RemoveHandle(uint64_t id) {
  const MutexLock lock(mu_);
  const auto found = handle_slots_.extract(id);
  if (found.empty()) return;
  shared_.handles[found.mapped()].id.set(0);
  free_handles_.push_back(found.mapped());
  const auto file = files_.find(InodeId(shared_.handles[found.mapped()].inode.get()));
  CURVEFS_CHECK(file != files_.end());
  --file->second.handles;
  RemoveFileIfUnused(file->first);
}

bool RecoveryTable::HasHandle(uint64_t id) const {
  const MutexLock lock(mu_);
  return handle_slots_.contains(id);
}

RecoveryTable::Ticket RecoveryTable::BeginWrite(InodeId inode) {
  const MutexLock lock(mu_);
  File* file = FindOrAddFile(inode);
  if (file == nullptr) return {};
  auto& slot = shared_.files[file->slot];
  slot.state.set(slot.state.get() | kUnsynced);
  file->version = ++version_;
  return {inode, file->writes++ == 0 ? file->version : 0};
}

void RecoveryTable::EndWrite(InodeId inode) {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  if (it == files_.end() || it->second.writes == 0) return;  // The table was full at BeginWrite.
  if (--it->second.writes == 0 && it->second.handles == 0) RemoveFileIfUnused(inode);
}

RecoveryTable::Ticket RecoveryTable::BeginSync(InodeId inode) const {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  return {inode, it == files_.end() || it->second.writes > 0 ? 0 : it->second.version};
}

std::vector<RecoveryTable::Ticket> RecoveryTable::BeginSyncOfUnsynced() const {
  const MutexLock lock(mu_);
  std::vector<Ticket> tickets;
  for (const auto& [inode, file] : files_) {
    if ((shared_.files[file.slot].state.get() & kUnsynced) != 0)
      tickets.push_back({inode, file.writes > 0 ? 0 : file.version});
  }
  return tickets;
}

void RecoveryTable::EndSync(const Ticket& ticket) {
  const MutexLock lock(mu_);
  const auto it = files_.find(ticket.inode);
  if (it == files_.end() || it->second.version != ticket.version) return;
  Word& state = shared_.files[it->second.slot].state;
  state.set(state.get() & ~kUnsynced);
  RemoveFileIfUnused(ticket.inode);
}

void RecoveryTable::SetLength(InodeId inode, uint64_t length, bool exactly) {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  if (it == files_.end()) return;
  Word& known = shared_.files[it->second.slot].length;
  known.set(exactly ? length : std::max(known.get(), length));
}

void RecoveryTable::SetLocked(InodeId inode, bool locked) {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  if (it == files_.end()) return;
  Word& state = shared_.files[it->second.slot].state;
  state.set((state.get() & ~kLocked) | (locked ? kLocked : 0));
}

uint64_t RecoveryTable::LengthOf(InodeId inode) const {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  return it == files_.end() ? 0 : shared_.files[it->second.slot].length.get();
}

void RecoveryTable::MarkLoss(InodeId inode) {
  const MutexLock lock(mu_);
  const File* file = FindOrAddFile(inode);
  if (file == nullptr) return;
  Word& state = shared_.files[file->slot].state;
  state.set(state.get() | kLoss);
}

bool RecoveryTable::TakeLoss(InodeId inode) {
  const MutexLock lock(mu_);
  const auto it = files_.find(inode);
  if (it == files_.end()) return false;
  Word& state = shared_.files[it->second.slot].state;
  if ((state.get() & kLoss) == 0) return false;
  state.set(state.get() & ~kLoss);
  RemoveFileIfUnused(inode);
  return true;
}

void RecoveryTable::NoteChange(InodeId inode, Change kind) {
  const MutexLock lock(mu_);
  // The multiplier keeps the first inodes of different partitions apart.
  auto& change =
      shared_.changes[static_cast<int>(kind)][(inode.value + PartitionOf(inode).value * 997) % kChanges];
  change.inode.set(inode.value);
  change.epoch.set(shared_.epoch.get());
}

uint64_t RecoveryTable::BeginMetadataSync() {
  const MutexLock lock(mu_);
  shared_.epoch.set(shared_.epoch.get() + 1);
  return shared_.epoch.get();
}

void RecoveryTable::EndMetadataSync(uint64_t epoch) {
  const MutexLock lock(mu_);
  shared_.synced_epoch.set(std::max(shared_.synced_epoch.get(), epoch));
}

std::vector<InodeId> RecoveryTable::UnsyncedChanges(std::optional<Change> only) const {
  std::vector<InodeId> inodes;
  const uint64_t synced_epoch = shared_.synced_epoch.get();
  for (const Change kind : {Change::kEntries, Change::kAttributes}) {
    if (only && kind != *only) continue;
    for (const auto& change : shared_.changes[static_cast<int>(kind)]) {
      if (change.inode.get() != 0 && change.epoch.get() >= synced_epoch)
        inodes.emplace_back(change.inode.get());
    }
  }
  return inodes;
}

uint64_t RecoveryTable::GenerationOf(InodeId inode) const {
  // Each mount numbers the inodes of snapshots differently. An NFS file handle includes the generation, so a
  // handle from an earlier mount becomes stale instead of naming another file.
  if (IsSnapshotInode(inode)) return shared_.snapshot_generation.get();
  if (shared_.generations_used.get() == 0) return 0;
  const MutexLock lock(mu_);
  const auto it = generations_.find(inode);
  return it == generations_.end() ? 0 : it->second;
}

void RecoveryTable::NewGeneration(InodeId inode) {
  const MutexLock lock(mu_);
  const uint64_t used = shared_.generations_used.get();
  if (used == kGenerations) return;
  shared_.generations[used].set(inode.value);
  shared_.generations_used.set(used + 1);
  ++generations_[inode];
}

}  // namespace curvefs::fuse
