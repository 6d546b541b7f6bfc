#include "common/base/mutex.h"

#include <gtest/gtest.h>

#include <atomic>
#include <chrono>
#include <future>
#include <thread>
#include <vector>

#include "common/base/blocking.h"

namespace curvefs {
namespace {

// The example from mutex.h.
class Counter {
 public:
  void Add() {
    MutexLock lock(mu_);
    ++count_;
    changed_.NotifyAll();
  }
  void WaitFor(int n) {
    MutexLock lock(mu_);
    while (count_ < n) changed_.Wait(mu_);
  }
  // Returns true if the count reached `n` before `time`.
  bool WaitUntil(int n, std::chrono::steady_clock::time_point time) {
    MutexLock lock(mu_);
    while (count_ < n) {
      if (!changed_.WaitUntil(mu_, time)) return count_ >= n;
    }
    return true;
  }

 private:
  Mutex mu_;
  CondVar changed_;
  int count_ CURVEFS_GUARDED_BY(mu_) = 0;
};

TEST(MutexTest, OneHolderAtATime) {
  struct {
    Mutex mu;
    int value CURVEFS_GUARDED_BY(mu) = 0;
  } shared;
  std::vector<std::thread> threads;
  for (int i = 0; i < 4; ++i) {
    threads.emplace_back([&] {
      for (int k = 0; k < 10'000; ++k) {
        MutexLock lock(shared.mu);
        ++shared.value;
      }
    });
  }
  for (auto& t : threads) t.join();
  MutexLock lock(shared.mu);
  EXPECT_EQ(shared.value, 40'000);
}

// Returns true if another thread can acquire the mutex now.
template <typename M>
bool IsFree(M& mu) {
  return std::async(std::launch::async,
                    [&] {
                      if (!mu.TryLock()) return false;
                      mu.Unlock();
                      return true;
                    })
      .get();
}

bool IsFreeForReaders(SharedMutex& mu) {
  return std::async(std::launch::async,
                    [&] {
                      if (!mu.TryLockShared()) return false;
                      mu.UnlockShared();
                      return true;
                    })
      .get();
}

TEST(MutexTest, ScopedLocksReleaseTheMutex) {
  Mutex mu;
  {
    MutexLock lock(mu);
    EXPECT_FALSE(IsFree(mu));
  }
  EXPECT_TRUE(IsFree(mu));
  {
    RelockableMutexLock lock(mu);
    EXPECT_FALSE(IsFree(mu));
    lock.Unlock();
    EXPECT_TRUE(IsFree(mu));
    lock.Lock();
    EXPECT_FALSE(IsFree(mu));
  }
  EXPECT_TRUE(IsFree(mu));
  {
    RelockableMutexLock lock(mu);
    lock.Unlock();
  }  // The destructor must not unlock again.
  EXPECT_TRUE(IsFree(mu));
}

TEST(MutexTest, TryLockForTimesOutOnlyWhileHeld) {
  Mutex mu;
  const auto acquire_within = [&](std::chrono::nanoseconds timeout) {
    if (!mu.TryLockFor(timeout)) return false;
    mu.Unlock();
    return true;
  };
  RelockableMutexLock held(mu);
  EXPECT_FALSE(std::async(std::launch::async, acquire_within, std::chrono::milliseconds(5)).get());
  auto waiter = std::async(std::launch::async, acquire_within, std::chrono::hours(1));
  held.Unlock();
  EXPECT_TRUE(waiter.get());
}

TEST(MutexTest, OneWriterOrManyReaders) {
  SharedMutex mu;
  {
    ReaderLock lock(mu);
    EXPECT_FALSE(IsFree(mu));
    EXPECT_TRUE(IsFreeForReaders(mu));
  }
  {
    WriterLock lock(mu);
    EXPECT_FALSE(IsFree(mu));
    EXPECT_FALSE(IsFreeForReaders(mu));
  }
  EXPECT_TRUE(IsFree(mu));
}

TEST(MutexTest, WaitingWriterBlocksNewReaders) {
  SharedMutex mu;
  std::thread writer;
  {
    ReaderLock lock(mu);
    writer = std::thread([&] { WriterLock wait(mu); });
    const auto limit = std::chrono::steady_clock::now() + std::chrono::seconds(20);
    while (IsFreeForReaders(mu) && std::chrono::steady_clock::now() < limit) std::this_thread::yield();
    EXPECT_FALSE(IsFreeForReaders(mu));
  }
  writer.join();
  EXPECT_TRUE(IsFreeForReaders(mu));
}

TEST(CondVarTest, WaitReleasesTheMutex) {
  Counter counter;
  std::thread other([&] {
    for (int i = 0; i < 3; ++i) counter.Add();
  });
  counter.WaitFor(3);
  other.join();
  counter.Add();
  counter.WaitFor(4);
}

TEST(CondVarTest, WaitUntilTimesOut) {
  Counter counter;
  const auto now = std::chrono::steady_clock::now();
  EXPECT_FALSE(counter.WaitUntil(1, now));
  EXPECT_FALSE(counter.WaitUntil(1, now + std::chrono::milliseconds(5)));
  EXPECT_GE(std::chrono::steady_clock::now() - now, std::chrono::milliseconds(5));
  std::thread other([&] { counter.Add(); });
  EXPECT_TRUE(counter.WaitUntil(1, now + std::chrono::hours(1)));
  other.join();
  counter.Add();  // Would deadlock if the mutex were still held.
}

// Another thread may change or destroy a guarded deadline during the wait.
TEST(CondVarTest, WaitUntilCopiesTheDeadline) {
  struct {
    Mutex mu;
    CondVar changed;
    std::chrono::steady_clock::time_point due CURVEFS_GUARDED_BY(mu);
  } shared;
  std::thread other;
  {
    MutexLock lock(shared.mu);
    shared.due = std::chrono::steady_clock::now() + std::chrono::hours(1);
    other = std::thread([&] {
      MutexLock theirs(shared.mu);
      shared.due = {};
      shared.changed.NotifyAll();
    });
    EXPECT_TRUE(shared.changed.WaitUntil(shared.mu, shared.due));
  }
  other.join();
}

TEST(BlockingLock, CallsTheHookOnlyIfItHasToWait) {
  Mutex mu;
  std::atomic<int> calls = 0;
  const auto take = [&] {
    BlockingHook hook([&] { ++calls, calls.notify_one(); });
    BlockingLock lock(mu);
  };
  take();
  EXPECT_EQ(calls, 0);
  RelockableMutexLock held(mu);
  std::thread other(take);
  calls.wait(0);
  held.Unlock();
  other.join();
  EXPECT_EQ(calls, 1);
}

}  // namespace
}  // namespace curvefs
