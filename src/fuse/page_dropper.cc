#include "fuse/page_dropper.h"

#include "fuse/reply.h"

namespace curvefs::fuse {

void PageDropper::Post(int fd, InodeId inode, std::function<void()> answer) {
  Run([fd, inode, answer = std::move(answer)] {
    WriteBackPages(fd, inode);
    answer();
  });
}

void PageDropper::Run(Job job) {
  MutexLock lock(mu_);
  if (stop_) return;
  if (threads_.size() <= busy_ + jobs_.size() && threads_.size() < kMostThreads)
    threads_.emplace_back([this] { Main(); });
  jobs_.push_back(std::move(job));
  wake_.NotifyOne();
}

void PageDropper::Renew(int fd, const vfs::Vfs::Content& content, std::function<void()> answer) {
  Run([this, fd, content, answer = std::move(answer)] {
    if (content.only.empty()) WriteBackPages(fd, content.inode);
    for (const auto& range : content.only) WriteBackPages(fd, content.inode, range.begin, range.size());
    if (vfs_.CutSince(content)) return answer();
    RaiseLength(fd, content.inode, content.length);  // not before: the old last page ends in zeros
    vfs_.KernelHas(content);
    answer();
  });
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
