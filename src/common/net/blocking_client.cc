#include "common/net/blocking_client.h"

#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <algorithm>
#include <list>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/mutex.h"
#include "common/base/thread.h"
#include "common/net/asio_core.h"

namespace curvefs::net {

// asio has no accessor for its epoll descriptor, but an explicit instantiation may name a private member.
int EpollDescriptorOf(asio::detail::epoll_reactor& reactor);
template <int asio::detail::epoll_reactor::* kMember>
struct EpollAccess {
  friend int EpollDescriptorOf(asio::detail::epoll_reactor& reactor) { return reactor.*kMember; }
};
template struct EpollAccess<&asio::detail::epoll_reactor::epoll_fd_>;

// The standby thread sleeps on an epoll instance of its own, which watches that of the loop only while no
// thread drives it. A caller can therefore take and leave the loop without waking another thread.
class ClientLoop {
 public:
  // A blocked call. All fields are guarded by `mu_`.
  struct Waiter {
    CondVar wake;
    bool done = false;
    bool drives = false;
  };

  ClientLoop() {
    CURVEFS_CHECK(standby_fd_ >= 0 && ready_fd_ >= 0);
    for (const int fd : {loop_fd_, ready_fd_}) Watch(fd, 0, EPOLL_CTL_ADD);
    core_.wake_standby = [this] { WakeStandby(); };
    standby_ = Thread([this] { RunStandby(); });
    standby_.SetName("net-client");
  }

  ~ClientLoop() {
    {
      const MutexLock lock(mu_);
      CURVEFS_CHECK(waiters_.empty());
      stop_ = true;
      WakeStandby();
    }
    standby_.Join();
    const MutexLock lock(core_.mu);
    core_.unattended = false;
    ::close(standby_fd_);
    ::close(ready_fd_);
  }

  AsioLoop& loop() { return loop_; }

  // Runs `start` on the loop, and returns after Finish has been called there.
  void Await(Waiter& waiter, Loop::Task start) {
    const NetworkWait wait;
    RelockableMutexLock lock(mu_);
    waiter.drives = TryDrive();
    if (!waiter.drives) waiters_.push_back(&waiter);
    lock.Unlock();
    loop_.Post(std::move(start));
    lock.Lock();
    while (!waiter.done && !waiter.drives) waiter.wake.Wait(mu_);
    if (!waiter.drives) return;
    lock.Unlock();
    // Only a handler on this thread sets the flag now, so reading it needs no lock.
    const auto done = [&] { return waiter.done; };
    while (!loop_.RunUntil(done, std::chrono::hours(24))) {
    }
    StopDriving();
  }

  void Finish(Waiter& waiter) {
    const MutexLock lock(mu_);
    waiter.done = true;
    waiters_.remove(&waiter);
    waiter.wake.NotifyOne();
  }

  // Runs `task` on the loop, without waiting for another thread that drives it.
  void Dispatch(Loop::Task task) {
    if (loop_.InLoop()) return task();
    RelockableMutexLock lock(mu_);
    const bool drives = TryDrive();
    lock.Unlock();
    loop_.Post(std::move(task));
    if (drives) StopDriving();
  }

 private:
  void Watch(int fd, uint32_t events, int operation = EPOLL_CTL_MOD) const {
    epoll_event event{.events = events, .data = {}};
    CURVEFS_CHECK(::epoll_ctl(standby_fd_, operation, fd, &event) == 0);
  }
  void WakeStandby() const { Watch(ready_fd_, EPOLLIN | EPOLLONESHOT); }

  bool TryDrive() CURVEFS_REQUIRES(mu_) {
    if (std::exchange(driven_, true)) return false;
    Watch(loop_fd_, 0);
    const MutexLock lock(core_.mu);
    core_.unattended = false;
    return true;
  }

  // Passes the loop to the next waiter, or else to the standby thread.
  void StopDriving() {
    const bool drained = loop_.RunReady();
    const MutexLock lock(mu_);
    CURVEFS_CHECK(driven_);
    if (!waiters_.empty()) {
      waiters_.front()->drives = true;
      waiters_.front()->wake.NotifyOne();
      return waiters_.pop_front();
    }
    // Both happen under `mu_`. Otherwise the standby thread could consume the event, find the loop still
    // driven, and sleep again.
    driven_ = false;
    Watch(loop_fd_, EPOLLIN | EPOLLONESHOT);
    next_timer_ = core_.timers.empty() ? SteadyTime::max() : core_.timers.begin()->first;
    const MutexLock core_lock(core_.mu);
    core_.unattended = true;
    if (!drained || !core_.posted.empty() || !core_.delayed.empty() || next_timer_ < standby_until_)
      WakeStandby();
  }

  void RunStandby() {
    RelockableMutexLock lock(mu_);
    while (!stop_) {
      standby_until_ = {};
      if (TryDrive()) {
        lock.Unlock();
        StopDriving();
        lock.Lock();
      }
      standby_until_ = driven_ ? SteadyTime::max() : next_timer_;
      const Duration left =
          std::clamp<Duration>(standby_until_ - Clock::System().Steady(), {}, std::chrono::hours(1));
      lock.Unlock();
      epoll_event events[2];
      ::epoll_wait(standby_fd_, events, 2,
                   static_cast<int>(std::chrono::ceil<std::chrono::milliseconds>(left).count()));
      lock.Lock();
    }
  }

  AsioLoop loop_;
  AsioLoop::Core& core_ = *loop_.core();
  const int loop_fd_ = [this] {
    auto& reactor = asio::use_service<asio::detail::epoll_reactor>(core_.io);
    reactor.init_task();
    return EpollDescriptorOf(reactor);
  }();
  const int standby_fd_ = ::epoll_create1(EPOLL_CLOEXEC);
  const int ready_fd_ = ::eventfd(1, EFD_CLOEXEC);  // Always readable.

  Mutex mu_;  // Acquired by loop handlers. Ordered before the loop's mutex.
  bool driven_ CURVEFS_GUARDED_BY(mu_) = false;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;
  std::list<Waiter*> waiters_
      CURVEFS_GUARDED_BY(mu_);  // Blocked callers that are not driving. Empty unless `driven_`.
  SteadyTime next_timer_ CURVEFS_GUARDED_BY(mu_){};     // As of the last StopDriving.
  SteadyTime standby_until_ CURVEFS_GUARDED_BY(mu_){};  // Zero while the standby thread is awake.
  Thread standby_;
};

std::shared_ptr<ClientLoop> NewClientLoop() {
  return std::make_shared<ClientLoop>();
}

BlockingClient::BlockingClient(ClientOptions options, Client::Events events, std::shared_ptr<ClientLoop> loop)
    : loop_(std::move(loop)) {
  loop_->loop().Post([this, options = std::move(options), events = std::move(events)] {
    client_.emplace(loop_->loop(), options, events);
  });
}

BlockingClient::~BlockingClient() {
  CURVEFS_CHECK(!loop_->loop().InLoop());
  ClientLoop::Waiter waiter;
  loop_->Await(waiter, [&] {
    client_.reset();
    // The callback of a call that has failed at once is still queued.
    loop_->loop().Post([&] { loop_->Finish(waiter); });
  });
}

Result<std::string> BlockingClient::Call(FrameType type, std::string bytes, Duration deadline) {
  CURVEFS_CHECK(!loop_->loop().InLoop());
  const SteadyTime due = Clock::System().Steady() + deadline;
  struct : ClientLoop::Waiter {
    Result<std::string> result;
  } call;
  const auto start = [&] {
    client_->Call(type, std::move(bytes), due - Clock::System().Steady(),
                  [this, &call](Result<std::string> result) {
                    call.result = std::move(result);
                    loop_->Finish(call);
                  });
  };
  loop_->Await(call, std::ref(start));
  return std::move(call.result);
}

void BlockingClient::Notify(FrameType type, std::string bytes) {
  loop_->Dispatch(
      [this, type, bytes = std::move(bytes)]() mutable { client_->Notify(type, std::move(bytes)); });
}

void BlockingClient::Start(FrameType type, std::string bytes, Duration deadline, Client::Done done) {
  loop_->Dispatch([=, this] { client_->Call(type, bytes, deadline, done); });
}

}  // namespace curvefs::net
