#include "common/net/blocking_client.h"

#include <pthread.h>

#include <list>
#include <optional>
#include <thread>
#include <utility>

#include "common/base/blocking.h"
#include "common/base/mutex.h"

namespace curvefs::net {
namespace {

constexpr Duration kIdleDelay =
    std::chrono::milliseconds(1);  // Idle time before the background thread drives.
constexpr Duration kForever = std::chrono::hours(24 * 365);

// A blocked call. All fields are guarded by the client's mutex.
struct Waiter {
  CondVar wake;
  bool done = false;
  bool drive = false;  // This caller must take over the loop.
  Result<std::string> result;
};

}  // namespace

struct BlockingClient::Rep {
  Rep(ClientOptions options, Client::Events events)
      : client(std::in_place, loop, std::move(options), std::move(events)) {}

  AsioLoop loop;  // Run by the driving thread.
  std::optional<Client> client;

  Mutex mu;  // Acquired by loop handlers. Ordered before the loop's mutex.
  CondVar background_wake;
  bool driven CURVEFS_GUARDED_BY(mu) = false;  // Some thread is driving the loop.
  bool background_drives CURVEFS_GUARDED_BY(mu) = false;
  bool yield_requested CURVEFS_GUARDED_BY(mu) = false;  // Asks the background thread to stop driving.
  bool stop CURVEFS_GUARDED_BY(mu) = false;
  uint64_t calls CURVEFS_GUARDED_BY(mu) = 0;
  std::list<Waiter*> waiters CURVEFS_GUARDED_BY(mu);  // Blocked callers that are not driving.
  std::thread background;

  void RunBackgroundThread();
  void Drive(Waiter& waiter);
  void HandOver()
      CURVEFS_REQUIRES(mu);  // Passes the loop from the calling thread to the next waiter, if any.
  void FlushIfIdle();
};

BlockingClient::BlockingClient(ClientOptions options, Client::Events events)
    : rep_(std::make_unique<Rep>(std::move(options), std::move(events))) {
  rep_->background = std::thread([rep = rep_.get()] { rep->RunBackgroundThread(); });
  pthread_setname_np(rep_->background.native_handle(), "net-client");
}

BlockingClient::~BlockingClient() {
  {
    MutexLock lock(rep_->mu);
    rep_->stop = true;
    rep_->background_wake.NotifyOne();
  }
  rep_->loop.Post([] {});
  rep_->background.join();
  rep_->client.reset();
}

// The background thread, which drives the loop while no caller does.
void BlockingClient::Rep::RunBackgroundThread() {
  RelockableMutexLock lock(mu);
  while (!stop) {
    const uint64_t seen = calls;
    background_wake.WaitUntil(mu, Clock::System().Steady() + kIdleDelay);
    if (stop) return;
    if (driven || seen != calls) continue;
    driven = background_drives = true;
    yield_requested = false;
    lock.Unlock();
    auto should_stop = [this] {
      MutexLock again(mu);
      return stop || yield_requested;
    };
    loop.RunUntil(should_stop, kForever);
    lock.Lock();
    background_drives = false;
    HandOver();
  }
}

void BlockingClient::Rep::HandOver() {
  driven = !waiters.empty();
  if (!driven) return;
  Waiter* next = waiters.front();
  waiters.pop_front();
  next->drive = true;
  next->wake.NotifyOne();
}

void BlockingClient::Rep::Drive(Waiter& waiter) {
  // Only a handler on this thread sets the flag, so reading it needs no lock.
  auto done = [&] { return waiter.done; };
  if (!loop.RunUntil(done, kBriefWait)) {
    AboutToBlock();
    loop.RunUntil(done, kForever);
  }
  MutexLock lock(mu);
  HandOver();
}

// Sends queued messages now, by running one round if no thread is driving the loop.
void BlockingClient::Rep::FlushIfIdle() {
  RelockableMutexLock lock(mu);
  ++calls;
  if (driven) return;  // Posting the message has woken the driving thread.
  driven = true;
  lock.Unlock();
  loop.RunUntil([] { return true; }, Duration::zero());
  lock.Lock();
  HandOver();
}

Result<std::string> BlockingClient::Call(FrameType type, std::string bytes, Duration deadline) {
  Rep& rep = *rep_;
  Waiter waiter;
  RelockableMutexLock lock(rep.mu);
  ++rep.calls;
  bool drives = !rep.driven;
  if (drives) {
    rep.driven = true;
  } else {
    rep.waiters.push_back(&waiter);
    rep.yield_requested |= rep.background_drives;
  }
  lock.Unlock();
  rep.client->Call(type, std::move(bytes), deadline, [&rep, &waiter](Result<std::string> result) {
    MutexLock in(rep.mu);
    waiter.result = std::move(result);
    waiter.done = true;
    if (waiter.drive) return;  // The waiter's own thread is running this callback.
    rep.waiters.remove(&waiter);
    waiter.wake.NotifyOne();
  });
  if (drives) {
    rep.Drive(waiter);
    return std::move(waiter.result);
  }
  lock.Lock();
  const SteadyTime brief_deadline = Clock::System().Steady() + kBriefWait;
  while (!waiter.done && !waiter.drive && Clock::System().Steady() < brief_deadline)
    waiter.wake.WaitUntil(rep.mu, brief_deadline);
  if (!waiter.done && !waiter.drive) {
    lock.Unlock();
    AboutToBlock();
    lock.Lock();
  }
  while (!waiter.done && !waiter.drive) waiter.wake.Wait(rep.mu);
  if (!waiter.done) {
    lock.Unlock();
    rep.Drive(waiter);
  }
  return std::move(waiter.result);
}

void BlockingClient::Notify(FrameType type, std::string bytes) {
  rep_->client->Notify(type, std::move(bytes));
  rep_->FlushIfIdle();
}

void BlockingClient::Start(FrameType type, std::string bytes, Duration deadline, Client::Done done) {
  rep_->client->Call(type, std::move(bytes), deadline, std::move(done));
  rep_->FlushIfIdle();
}

}  // namespace curvefs::net
