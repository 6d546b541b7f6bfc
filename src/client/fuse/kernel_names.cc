#include "client/fuse/kernel_names.h"

#include <algorithm>
#include <thread>

#include "client/fuse/kernel_attributes.h"

namespace curvefs::fuse {
namespace {

// Abseil's own string_view is not the standard one in every build.
absl::string_view AsKey(std::string_view name) {
  return {name.data(), name.size()};
}

// Returns the key of a name in an InvalidationLog. The empty name stands for all names of the directory.
InodeId LogKeyOf(InodeId dir, std::string_view name) {
  return InodeId(std::hash<std::string_view>()(name) + dir.value);
}

}  // namespace

void KernelNames::Record(InodeId dir, std::string_view name, Dentry dentry) {
  Directory& directory = directories_[dir];
  const auto [entry, added] = directory.dentries.try_emplace(AsKey(name));
  if (dentry.inode) entry->second.inode = dentry.inode;
  names_ += added;
  directory.last_grant = clock_.Steady();
  for (SteadyTime* time : {&entry->second.expiry, &directory.last_expiry, &last_expiry_})
    *time = std::max(*time, dentry.expiry);
}

KernelNames::Dentry KernelNames::Find(InodeId dir, std::string_view name) const {
  const auto directory = directories_.find(dir);
  if (directory == directories_.end()) return {};
  const auto entry = directory->second.dentries.find(AsKey(name));
  return entry == directory->second.dentries.end() ? Dentry() : entry->second;
}

void KernelNames::Prune(SteadyTime now) {
  names_ = 0;
  for (auto it = directories_.begin(); it != directories_.end();) {
    Directory& directory = it->second;
    absl::erase_if(directory.dentries, [&](const auto& entry) { return entry.second.expiry < now; });
    names_ += directory.dentries.size();
    if (directory.dentries.empty() && directory.contended_until < now) {
      directories_.erase(it++);
    } else {
      ++it;
    }
  }
  prune_at_ = std::max<size_t>(4096, 2 * names_);
}

Duration KernelNames::GrantTtl(uint64_t begun, InodeId dir, std::string_view name, InodeId inode,
                               Duration hold) {
  const Duration time = KernelTtl(hold);
  if (time == Duration()) return {};
  const SteadyTime now = clock_.Steady();
  const MutexLock lock(mu_);
  if (jobs_.stopped() || invalidations_.InvalidatedSince(begun, dir)) return {};
  if (const auto found = directories_.find(dir);
      found != directories_.end() && now < found->second.contended_until)
    return {};
  if (names_ >= prune_at_) Prune(now);
  Record(dir, name, {now + time + kKernelTtlMargin, inode});
  return time;
}

bool KernelNames::RecalledSince(uint64_t begun, InodeId dir, std::string_view name) {
  const MutexLock lock(mu_);
  return invalidations_.InvalidatedSince(begun, LogKeyOf(dir, name)) ||
         invalidations_.InvalidatedSince(begun, LogKeyOf(dir, ""));
}

bool KernelNames::Recall(const client::NameRecall& recall, std::function<void()> done) {
  const SteadyTime now = clock_.Steady();
  const MutexLock lock(mu_);
  if (recall.all) invalidations_.AddAll();
  bool must_expire = recall.all && last_expiry_ >= now;
  std::vector<std::pair<InodeId, std::string>> names, unchanged;
  SteadyTime last_grant{};
  for (const InodeId dir : recall.directories) {
    invalidations_.Add(dir);
    invalidations_.Add(LogKeyOf(dir, ""));
    const auto found = directories_.find(dir);
    if (found == directories_.end() || found->second.last_expiry < now) continue;
    must_expire |= !can_expire_;
    last_grant = std::max(last_grant, found->second.last_grant);
    for (const auto& [name, dentry] : found->second.dentries) {
      if (dentry.expiry >= now) unchanged.emplace_back(dir, name);
    }
  }
  for (const auto& [dir, name] : recall.names) {
    invalidations_.Add(dir);
    invalidations_.Add(LogKeyOf(dir, name));
    const auto found = directories_.find(dir);
    if (found == directories_.end()) continue;
    const bool cached = Find(dir, name).expiry >= now;
    if (cached) names.emplace_back(dir, name);
    if (cached || now < found->second.contended_until) found->second.contended_until = now + kContendedTime;
  }
  if (must_expire || (names.empty() && unchanged.empty())) return !must_expire;
  TaskQueue& queue = unchanged.empty() ? jobs_ : expiry_jobs_;
  queue.Post(
      [this, names = std::move(names), unchanged = std::move(unchanged), last_grant, done = std::move(done)] {
        // A reply that is still on its way to the kernel would renew an expired dentry.
        if (!unchanged.empty()) std::this_thread::sleep_for(last_grant + kKernelTtlMargin - clock_.Steady());
        for (const auto& [dir, name] : unchanged) InvalidateIfCached(dir, name, /*expire_only=*/true);
        for (const auto& [dir, name] : names) InvalidateIfCached(dir, name, /*expire_only=*/false);
        if (done) done();
      });
  return false;
}

std::optional<InodeId> KernelNames::FindCached(InodeId dir, std::string_view name) {
  const MutexLock lock(mu_);
  const Dentry dentry = Find(dir, name);
  return dentry.expiry >= clock_.Steady() ? std::optional(dentry.inode) : std::nullopt;
}

bool KernelNames::NoteMove(InodeId dir, std::string_view name, InodeId new_dir, std::string_view new_name,
                           InodeId moved) {
  const MutexLock lock(mu_);
  const SteadyTime until = Find(dir, name).expiry;
  if (until < clock_.Steady()) return false;
  Record(new_dir, new_name, {until, moved});
  return true;
}

void KernelNames::Expire(InodeId dir, std::string_view name) {
  jobs_.Post([this, dir, name = std::string(name)] { InvalidateIfCached(dir, name, /*expire_only=*/true); });
}

// A name stays recorded until it expires, even after its invalidation. A reply that granted it may still be
// on its way to the kernel, or a concurrent rename may have moved the dentry here.
void KernelNames::InvalidateIfCached(InodeId dir, std::string_view name, bool expire_only) {
  if (FindCached(dir, name)) invalidate_(dir, name, expire_only);
}

}  // namespace curvefs::fuse
