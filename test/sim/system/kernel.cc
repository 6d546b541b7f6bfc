#include "test/sim/system/kernel.h"

#include <algorithm>

#include "client/meta/request_context.h"
#include "test/sim/system/scenario.h"

namespace curvefs::sim {
namespace {

constexpr Duration kSlowNotice = 400ms;  // The leader waits for 500 ms, which includes the network.

Duration SchedulingDelay() {
  return os::Between(10us, 20ms);
}

}  // namespace

// Follows fuse::Session and fuse::Recovery::Resume.
void Kernel::Attach(vfs::Vfs& vfs, bool restarted, bool crashed) {
  const os::IgnoreRaces ignore;
  vfs_ = &vfs;
  dentries_.clear();
  references_.clear();
  replaced_.clear();
  notices_.clear();
  name_changes_in_progress_ = running_jobs_ = 0;
  restarted_ = restarted;
  if (restarted) last_slow_notice_ = os::Now();  // No process has handled the notices meanwhile.
  paused_ = true;
  for (const auto& [inode, file] : files_) file->NoteRestart();

  vfs::KernelCache& cache = vfs.kernel_cache();
  if (!has_writeback_cache_) {
    cache.WatchAttributes(
        {.changed = [](std::span<const InodeId>) {},
         .names_recalled = [this](const client::NameRecall& recall, const auto&) { return Recall(recall); },
         .data_changed = std::bind_front(&Kernel::HandleNotice, this)});
  }
  cache.WatchExternalChanges([this](InodeId directory, auto names) {
    for (const std::string_view name : names) Recall({.names = {{directory, std::string(name)}}});
  });
  if (restarted) {
    vfs.Recover(crashed, [&](InodeId inode, uint64_t kernel_length) {
      if (!crashed || !has_writeback_cache_) return;
      ReplaceIfShorter(inode, kernel_length);
      if (files_.contains(inode)) files_.at(inode)->RepairAfterCrash();
    });
  }
  const auto write_back_pages = [this](InodeId inode, uint64_t offset, std::function<void()> then) {
    Post(inode, SchedulingDelay(), [offset, then = std::move(then)](CachedFile& file) {
      file.Invalidate(offset);
      then();
    });
  };
  cache.Attach({.write_back_pages = write_back_pages,
                .maps_direct_files = scenario().Enables("maps_direct_files", 2)});
}

void Kernel::Detach() {
  SetPaused(true);
  while (has_running_jobs()) os::Sleep(5ms);
  Evict();
  vfs_->kernel_cache().Attach({});
  vfs_->kernel_cache().WatchAttributes({});
}

void Kernel::SetPaused(bool paused) {
  const os::IgnoreRaces ignore;
  paused_ = paused;
  os::Notify(&paused_);
}

void Kernel::Post(InodeId inode, Duration delay, std::function<void(CachedFile&)> job) {
  os::CurrentProcess().Spawn([this, inode, delay, job = std::move(job)] {
    const os::IgnoreRaces ignore;
    os::Sleep(delay);
    while (paused_) os::Wait(&paused_);
    const client::RequestContext context(0);
    ++running_jobs_;
    job(*GetFile(inode));
    --running_jobs_;
  });
}

// ---- Names

bool Kernel::Recall(const client::NameRecall& recall) {
  const os::IgnoreRaces ignore;
  ++name_events_;
  std::erase_if(dentries_, [&](const auto& dentry) {
    return recall.all || std::ranges::count(recall.directories, dentry.first.first) > 0 ||
           std::ranges::count(recall.names, dentry.first) > 0;
  });
  return true;
}

Result<vfs::Entry> Kernel::Lookup(InodeId directory, const std::string& name) {
  const os::IgnoreRaces ignore;
  const SteadyTime now = Clock::System().Steady();
  if (const auto cached = dentries_.find({directory, name});
      cached != dentries_.end() && now < cached->second.expiry) {
    os::Count("reached: cached dentry");
    return cached->second.entry;
  }
  const uint64_t events = name_events_;
  ASSIGN_OR_RETURN(const vfs::Entry entry, vfs_->Lookup({}, directory, name));
  const Duration ttl = vfs_->kernel_cache().NameTtl(directory, name, entry.inode.id);
  if (entry.cacheable && events == name_events_ && name_changes_in_progress_ == 0)
    dentries_[{directory, name}] = {entry, now + ttl};
  ++references_[entry.inode.id];
  return entry;
}

Status Kernel::ChangeNames(const std::function<Status()>& call) {
  const os::IgnoreRaces ignore;
  ++name_changes_in_progress_;
  dentries_.clear();
  const Status status = call();
  --name_changes_in_progress_;
  ++name_events_;
  return status;
}

// ---- Files

std::shared_ptr<CachedFile> Kernel::GetFile(InodeId inode) {
  const os::IgnoreRaces ignore;
  std::shared_ptr<CachedFile>& file = files_[inode];
  if (file == nullptr) file = std::make_shared<CachedFile>(*this, inode);
  return file;
}

void Kernel::Evict() {
  const os::IgnoreRaces ignore;
  dentries_.clear();
  std::erase_if(files_, [](const auto& file) { return file.second.use_count() == 1; });
  std::map<InodeId, uint64_t> unused;
  std::erase_if(references_,
                [&](const auto& held) { return !files_.contains(held.first) && unused.insert(held).second; });
  for (const auto& [inode, count] : unused) vfs_->Forget(inode, count);
}

// Follows Handlers::Watcher.
bool Kernel::HandleNotice(const client::FileVersion& file, std::function<void()> done) {
  const std::optional<vfs::StalePages> stale = vfs_->kernel_cache().FindStalePages(file);
  if (!stale) return true;
  const os::IgnoreRaces ignore;
  Post(file.inode, SchedulingDelay(),
       [this, stale, done = std::move(done), notice = notices_.insert(os::Now())](CachedFile& cached) {
         cached.DropStalePages(*stale);
         last_slow_notice_ = last_slow_notice();
         notices_.erase(notice);
         if (done) done();
       });
  return false;
}

os::Time Kernel::last_slow_notice() const {
  return !notices_.empty() && os::Now() - *notices_.begin() > kSlowNotice ? os::Now() : last_slow_notice_;
}

void Kernel::ReplaceIfShorter(InodeId inode, uint64_t kernel_length) {
  if (!restarted_ || kernel_length == 0) return;
  const Result<meta::Inode> now = vfs_->GetAttr(inode);
  if (!now || now->length >= kernel_length || !replaced_.insert(inode).second) return;
  GetFile(inode)->MarkBad();
  files_.erase(inode);
}

}  // namespace curvefs::sim
