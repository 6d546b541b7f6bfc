#include "server/metaserver/process/sync_thread.h"

#include <pthread.h>

#include <cstdlib>
#include <utility>

#include "common/base/log.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kTrimInterval = std::chrono::seconds(5);
constexpr Duration kDiskProbeInterval = std::chrono::seconds(5), kDiskStallTime = std::chrono::seconds(5);
constexpr Duration kDeadDiskTimeout = std::chrono::minutes(1);

// A metaserver with a dead disk still sends heartbeats, so the MDS would never replace its replicas unless it
// exits. A full disk is exempt, because space may be freed.
void ExitIfDiskIsDead(const Status& status, SteadyTime now, SteadyTime* failing_since) {
  if (status.ok() || status.code() == Code::kNoSpace) {
    *failing_since = {};
  } else if (*failing_since == SteadyTime()) {
    *failing_since = now;
  } else if (now - *failing_since >= kDeadDiskTimeout) {
    LogError("exiting because the Raft log could not be written for a minute; check the disk",
             {{"error", status}});
    std::_Exit(EXIT_FAILURE);
  }
}

}  // namespace

SyncThread::SyncThread(raft::LogStore& log, std::function<void()> after_sync, std::function<void()> probe)
    : log_(log), after_sync_(std::move(after_sync)), probe_(std::move(probe)), thread_([this] { Main(); }) {
  pthread_setname_np(thread_.native_handle(), "log-sync");
}

SyncThread::~SyncThread() {
  {
    const MutexLock lock(mu_);
    stop_ = true;
  }
  wake_.NotifyOne();
  thread_.join();
}

void SyncThread::Sync(Loop& loop, std::function<void(Status)> done) {
  {
    const MutexLock lock(mu_);
    waiting_.push_back({&loop, std::move(done)});
  }
  wake_.NotifyOne();
}

Duration SyncThread::StalledFor() const {
  const SteadyTime since = busy_since_;
  const Duration time = since == SteadyTime() ? Duration() : Clock::System().Steady() - since;
  return time >= kDiskStallTime ? time : Duration();
}

void SyncThread::Main() {
  std::vector<Waiting> taken;
  SteadyTime failing_since{};
  RelockableMutexLock lock(mu_);
  while (true) {
    const SteadyTime probe_at = Clock::System().Steady() + kDiskProbeInterval;
    while (!stop_ && waiting_.empty() && wake_.WaitUntil(mu_, probe_at)) {
    }
    if (stop_) return;
    taken.swap(waiting_);
    lock.Unlock();
    const SteadyTime begin = Clock::System().Steady();
    busy_since_ = begin;
    if (taken.empty()) {
      probe_();
    } else {
      const Status status = log_.Sync();
      const SteadyTime end = Clock::System().Steady();
      times_.Record(end - begin);
      ExitIfDiskIsDead(status, end, &failing_since);
      if (status.ok()) after_sync_();
      for (Waiting& w : taken) w.loop->Post([done = std::move(w.done), status] { done(status); });
      taken.clear();
    }
    busy_since_ = SteadyTime();
    lock.Lock();
  }
}

void DiskJobs::Run(std::function<void()> work, std::function<void()> then) {
  background_.Post([&loop = loop_, work = std::move(work), then = std::move(then)]() mutable {
    work();
    loop.Post(std::move(then));
  });
}

void TrimPeriodically(raft::LogStore& log, Loop& background) {
  background.After(kTrimInterval, [&log, &background] {
    if (Status s = log.Trim(); !s.ok()) LogWarning("failed to trim the Raft log", {{"error", s}});
    TrimPeriodically(log, background);
  });
}

}  // namespace curvefs::metaserver
