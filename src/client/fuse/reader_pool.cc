#include "client/fuse/reader_pool.h"

#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <utility>

#include "common/base/status.h"

namespace curvefs::fuse {

ReaderPool::ReaderPool(int device_fd, int max_readers, std::function<void()> need_worker,
                       Duration park_timeout)
    : device_fd_(device_fd),
      epoll_fd_(::epoll_create1(EPOLL_CLOEXEC)),
      stop_fd_(::eventfd(0, EFD_CLOEXEC)),
      max_readers_(max_readers),
      need_worker_(std::move(need_worker)),
      park_timeout_(park_timeout) {
  epoll_event stop{.events = EPOLLIN, .data = {}};
  CURVEFS_CHECK(::epoll_ctl(epoll_fd_, EPOLL_CTL_ADD, stop_fd_, &stop) == 0);
}

ReaderPool::~ReaderPool() {
  ::close(epoll_fd_);
  ::close(stop_fd_);
}

// An empty mask of events would not do. The device does not say which event has occurred, so each request
// would still wake a parked worker inside the kernel.
void ReaderPool::WatchDevice(bool watch) {
  const bool was_watching = std::exchange(watching_, watch);
  if (!watch && !was_watching) return;
  const int operation = !watch ? EPOLL_CTL_DEL : was_watching ? EPOLL_CTL_MOD : EPOLL_CTL_ADD;
  epoll_event event{.events = EPOLLIN | EPOLLONESHOT, .data = {}};
  // Without the watch, which needs kernel memory, the vacancy is filled by a new worker.
  if (::epoll_ctl(epoll_fd_, operation, device_fd_, &event) != 0) watching_ = false;
}

bool ReaderPool::Enter(bool park) {
  RelockableMutexLock lock(mu_);
  for (int events = park; !stopped_ && readers_ >= wanted_;) {
    if (events == 0) return false;
    ++parked_;
    lock.Unlock();
    epoll_event event;
    events =
        ::epoll_wait(epoll_fd_, &event, 1, static_cast<int>(park_timeout_ / std::chrono::milliseconds(1)));
    lock.Lock();
    --parked_;
  }
  if (stopped_) return false;
  // Two readers can leave while this thread is waking up, and both count on it.
  ++readers_ < wanted_ ? FillVacancy(lock) : WatchDevice(false);
  return true;
}

void ReaderPool::FillVacancy(RelockableMutexLock& lock) {
  WatchDevice(parked_ > 0);
  if (watching_) return;
  lock.Unlock();
  need_worker_();
}

void ReaderPool::Leave() {
  RelockableMutexLock lock(mu_);
  --readers_;
  FillVacancy(lock);
}

bool ReaderPool::LeaveIfSpare() {
  MutexLock lock(mu_);
  const bool spare = readers_ > 1;
  wanted_ = readers_ -= spare;
  WatchDevice(false);
  return spare;
}

void ReaderPool::Grow() {
  RelockableMutexLock lock(mu_);
  if (wanted_ >= max_readers_ || readers_ < wanted_) return;
  ++wanted_;
  FillVacancy(lock);
}

void ReaderPool::Stop() {
  MutexLock lock(mu_);
  stopped_ = true;
  ::eventfd_write(stop_fd_, 1);
}

}  // namespace curvefs::fuse
