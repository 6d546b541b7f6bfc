#include "client/fuse/page_dropper.h"

#include "client/fuse/reply.h"

namespace curvefs::fuse {

void PageDropper::Post(InodeId inode, std::function<void()> reply) {
  Run([this, inode, reply = std::move(reply)] {
    FlushPages(fd_, inode);
    reply();
  });
}

void PageDropper::Run(Job job) {
  MutexLock lock(mu_);
  if (stop_) return;
  if (threads_.size() <= busy_ + jobs_.size() && threads_.size() < kMaxThreads)
    threads_.emplace_back([this] { Main(); });
  jobs_.push_back(std::move(job));
  wake_.NotifyOne();
}

void PageDropper::DropStalePages(const vfs::StalePages& stale, std::function<void()> reply) {
  Run([this, stale, reply = std::move(reply)] {
    if (stale.ranges.empty()) FlushPages(fd_, stale.inode);
    for (const auto& range : stale.ranges) FlushPages(fd_, stale.inode, range.begin, range.size());
    if (vfs_.kernel_cache().TruncatedSince(stale)) return reply();
    RaiseLength(fd_, stale.inode, stale.length);  // After the drop, because the old last page ends in zeros.
    vfs_.kernel_cache().NotePagesInvalidated(stale);
    reply();
  });
}

bool PageDropper::idle() {
  MutexLock lock(mu_);
  return jobs_.empty() && busy_ == 0;
}

void PageDropper::Stop() {
  {
    MutexLock lock(mu_);
    stop_ = true;
    wake_.NotifyAll();
  }
  for (std::thread& thread : threads_) {
    if (thread.joinable()) thread.join();
  }
}

void PageDropper::Main() {
  for (;;) {
    RelockableMutexLock lock(mu_);
    while (!stop_ && jobs_.empty()) wake_.Wait(mu_);
    if (stop_) return;
    Job job = std::move(jobs_.front());
    jobs_.pop_front();
    ++busy_;
    lock.Unlock();
    job();
    lock.Lock();
    --busy_;
  }
}

}  // namespace curvefs::fuse
