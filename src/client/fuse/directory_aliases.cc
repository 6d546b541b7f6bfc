#include "client/fuse/directory_aliases.h"

#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <thread>

#include "client/fuse/reply.h"
#include "common/base/blocking.h"
#include "common/base/clock.h"

namespace curvefs::fuse {
namespace {

constexpr Duration kMaxInvalidationWait = std::chrono::milliseconds(100);
constexpr Duration kMaxRepairWait = std::chrono::milliseconds(500);

// Has the kernel look up each name of `path`, without following symbolic links. Returns an errno or 0.
int LookUp(const std::vector<std::string>& path) {
  int at = AT_FDCWD;
  for (const std::string& name : path) {
    const int next = ::openat(at, name.c_str(), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), error = errno;
    if (at != AT_FDCWD) ::close(at);
    if (next < 0) return error;
    at = next;
  }
  if (at != AT_FDCWD) ::close(at);
  return 0;
}

}  // namespace

DirectoryAliases::DirectoryAliases(int fd, const SessionOptions& options)
    : fd_(fd), options_(options), table_(options.recovery) {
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

void DirectoryAliases::NoteLookup(InodeId dir, InodeId parent, std::string_view name) {
  MutexLock lock(mu_);
  const Dentry before = known_[dir].dentry;
  // If another directory has taken the name, the kernel can still have the old dentry in use.
  const bool had_dentry = known_[dir].lookups++ > 0;
  Put(dir, {parent, std::string(name)});
  if (!had_dentry || before.first == parent || jobs_.stopped()) return;
  const uint64_t number = ++submitted_;
  repaired_parents_.insert(parent);
  has_repairs_ = true;
  InvalidateAttributes(fd_, parent);  // The kernel then asks before it searches the parent again.
  jobs_.Post([this, dir, before, parent] { Repair(dir, before, parent); });
  const SteadyTime until = Clock::System().Steady() + kMaxInvalidationWait;
  while (invalidated_ < number && done_.WaitUntil(mu_, until)) {
  }
}

void DirectoryAliases::NoteNoDirectory(InodeId parent, std::string_view name) {
  const MutexLock lock(mu_);
  (void)RemoveDentry({parent, std::string(name)});
}

InodeId DirectoryAliases::Find(InodeId parent, std::string_view name) {
  const MutexLock lock(mu_);
  const auto found = directories_.find({parent, std::string(name)});
  return found == directories_.end() ? InodeId() : found->second;
}

bool DirectoryAliases::WasRenamed(InodeId dir, InodeId parent, std::string_view name) {
  const MutexLock lock(mu_);
  const auto found = known_.find(dir);
  return found != known_.end() && found->second.dentry.first == parent && found->second.dentry.second != name;
}

void DirectoryAliases::Repair(InodeId dir, const Dentry& old, InodeId parent) {
  if (old.first) InvalidateName(fd_, old.first, old.second);
  const bool in_use = InvalidateAttributes(fd_, dir);
  RelockableMutexLock lock(mu_);
  ++invalidated_;
  done_.NotifyAll();
  lock.Unlock();
  const std::vector<std::string> path = in_use ? PathTo(dir) : std::vector<std::string>();
  // Each attempt fails while some cross-directory rename is in progress.
  for (const SteadyTime until = Clock::System().Steady() + kMaxRepairWait;
       !path.empty() && !jobs_.stopped() && Clock::System().Steady() < until;) {
    const int error = WaitForKernel(/*keep_fd=*/-1, [&] {
      repair_thread_ = static_cast<uint32_t>(::syscall(SYS_gettid));
      return LookUp(path);
    });
    repair_thread_ = 0;
    if (error != ESTALE) break;
    std::this_thread::sleep_for(std::chrono::milliseconds(1));
  }
  lock.Lock();
  repaired_parents_.erase(repaired_parents_.find(parent));
  has_repairs_ = !repaired_parents_.empty();
  done_.NotifyAll();
}

std::vector<std::string> DirectoryAliases::PathTo(InodeId dir) {
  std::vector<std::string> path;
  const MutexLock lock(mu_);
  while (dir != kRootInode) {
    const auto found = known_.find(dir);
    // The dentries of several moved directories can form a cycle.
    if (found == known_.end() || path.size() >= known_.size()) return {};
    path.push_back(found->second.dentry.second);
    dir = found->second.dentry.first;
  }
  path.push_back(options_.mountpoint);
  std::ranges::reverse(path);
  return path;
}

bool DirectoryAliases::Await(InodeId dir, uint32_t thread) {
  const SteadyTime until = Clock::System().Steady() + kMaxRepairWait;
  const bool may_wait = thread == 0 || thread != repair_thread_;
  if (may_wait) AboutToBlock();
  const MutexLock lock(mu_);
  while (may_wait && repaired_parents_.contains(dir) && done_.WaitUntil(mu_, until)) {
  }
  return !repaired_parents_.contains(dir);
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
