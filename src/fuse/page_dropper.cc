#include "fuse/page_dropper.h"

#include "fuse/reply.h"

namespace curvefs::fuse {

void PageDropper::Post(int fd, InodeId inode, std::function<void()> answer) {
  MutexLock lock(mu_);
  if (stop_) return;
  if (threads_.size() <= busy_ + jobs_.size() && threads_.size() < kMostThreads)
    threads_.emplace_back([this] { Main(); });
  jobs_.push_back({fd, inode, std::move(answer)});
  wake_.NotifyOne();
}

void PageDropper::Renew(int fd, const client::Vfs::Content& content, std::function<void()> answer) {
  Post(fd, content.inode, [this, fd, content, answer = std::move(answer)] {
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
    Job job = jobs_.front();
    jobs_.pop_front();
    ++busy_;
    lock.Unlock();
    WriteBackPages(job.fd, job.inode);
    job.answer();
    lock.Lock();
    --busy_;
  }
}

}  // namespace curvefs::fuse
