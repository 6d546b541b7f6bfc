#include "client/fuse/directory_aliases.h"

#include <algorithm>

#include "client/fuse/reply.h"
#include "common/base/clock.h"

namespace curvefs::fuse {
namespace {

constexpr Duration kMaxInvalidationWait = std::chrono::milliseconds(100);

}  // namespace

DirectoryAliases::DirectoryAliases(vfs::RecoveryTable* table) : table_(table) {
  if (table_ == nullptr) return;
  const MutexLock lock(mu_);
  for (vfs::RecoveryTable::NameSlot* slot : table_->Directories()) {
    const InodeId dir(slot->inode.get()), parent(slot->parent.get());
    // One reference represents all earlier ones, because the kernel releases them together.
    known_[dir] = {.dentry = {}, .lookups = 1, .slot = slot};
    if (parent != InodeId()) Put(dir, {parent, slot->GetName()});
  }
}

// Returns the directory that had this dentry, or 0 if there was none.
InodeId DirectoryAliases::RemoveDentry(const Dentry& dentry) {
  auto it = directories_.find(dentry);
  if (it == directories_.end()) return {};
  const InodeId dir = it->second;
  directories_.erase(it);
  Known& known = known_[dir];
  known.dentry = {};
  if (known.slot != nullptr) known.slot->parent.set(0);
  return dir;
}

void DirectoryAliases::Put(InodeId dir, Dentry dentry) {
  Known& known = known_[dir];
  if (known.dentry == dentry) return;
  (void)RemoveDentry(dentry);
  directories_.erase(known.dentry);
  known.dentry = dentry;
  if (known.slot == nullptr && table_ != nullptr) known.slot = table_->AddDirectory(dir);
  if (known.slot != nullptr) known.slot->SetName(dentry.first, dentry.second);
  directories_[std::move(dentry)] = dir;
}

void DirectoryAliases::NoteLookup(int fd, InodeId dir, InodeId parent, std::string_view name) {
  MutexLock lock(mu_);
  const Dentry before = known_[dir].dentry;
  ++known_[dir].lookups;
  Put(dir, {parent, std::string(name)});
  if (before.first == InodeId() || before.first == parent || jobs_.stopped()) return;
  ++submitted_;
  jobs_.Run([this, fd, before] {
    InvalidateName(fd, before.first, before.second);
    const MutexLock finishing(mu_);
    ++finished_;
    done_.NotifyAll();
  });
  if (!WaitFor(submitted_)) overdue_ = true;
}

void DirectoryAliases::Await() {
  MutexLock lock(mu_);
  if (WaitFor(submitted_)) overdue_ = false;
}

bool DirectoryAliases::WaitFor(uint64_t number) {
  const SteadyTime until = Clock::System().Steady() + kMaxInvalidationWait;
  while (!jobs_.stopped() && finished_ < number && Clock::System().Steady() < until)
    done_.WaitUntil(mu_, until);
  return jobs_.stopped() || finished_ >= number;
}

void DirectoryAliases::NoteRename(InodeId parent, std::string_view name, InodeId new_parent,
                                  std::string_view new_name, bool exchange) {
  Dentry from{parent, name}, to{new_parent, new_name};
  MutexLock lock(mu_);
  const InodeId moved = RemoveDentry(from), other = RemoveDentry(to);
  if (moved != InodeId()) Put(moved, std::move(to));
  if (exchange && other != InodeId()) Put(other, std::move(from));
}

void DirectoryAliases::Forget(InodeId inode, uint64_t lookups) {
  MutexLock lock(mu_);
  auto it = known_.find(inode);
  if (it == known_.end()) return;
  it->second.lookups -= std::min(it->second.lookups, lookups);
  if (it->second.lookups > 0) return;
  directories_.erase(it->second.dentry);
  if (it->second.slot != nullptr) table_->RemoveDirectory(it->second.slot);
  known_.erase(it);
}

}  // namespace curvefs::fuse
