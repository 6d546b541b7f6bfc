#include "common/base/timed_calls.h"

#include <pthread.h>

#include <algorithm>
#include <atomic>
#include <deque>
#include <set>
#include <thread>
#include <vector>

#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/mutex.h"

namespace curvefs {
namespace {

constexpr Duration kHelperIdleTime = std::chrono::milliseconds(200);
// A disk is slow if it has been reading for DiskTimeouts::brief, and has completed fewer reads than this. The
// latency of a single read would also condemn a good disk with a long queue.
constexpr int kMinReadsPerWindow = 50;
// The bounds of the pause, as multiples of DiskTimeouts::brief.
constexpr int kMinPauseFactor = 2, kMaxPauseFactor = 60;

thread_local const TimedCalls::Required* required_scope = nullptr;
thread_local std::atomic<bool>* call_progress = nullptr;
// The buffer of ReadIntoNewBuffer. RunRead resets it if an abandoned call may write to it.
thread_local std::shared_ptr<Buffer>* lent_buffer = nullptr;

}  // namespace

Result<std::shared_ptr<Buffer>> ReadIntoNewBuffer(size_t size, const std::function<Status(char*)>& fill) {
  std::shared_ptr<Buffer> buffer = Buffer::Make(size), lent = buffer;
  std::shared_ptr<Buffer>* const outer = std::exchange(lent_buffer, &lent);
  const Status filled = fill(buffer->data());
  lent_buffer = outer;
  RETURN_IF_ERROR(filled);
  if (lent != nullptr) return buffer;
  buffer = Buffer::Make(size);
  RETURN_IF_ERROR(fill(buffer->data()));
  return buffer;
}

struct TimedCalls::State : std::enable_shared_from_this<State> {
  struct Job {
    std::function<void()> work;
    SteadyTime began;
    Duration waited{};
    CondVar finished;
    std::atomic<bool> progressed = false;
    bool done = false, is_late = false, is_abandoned = false;
  };

  State(std::string named, DiskTimeouts timeouts, Use used)
      : path(std::move(named)), brief(timeouts.brief), full(std::max(timeouts.full, brief)), use(used) {}

  static SteadyTime Now() { return Clock::System().Steady(); }
  bool IsDead() const CURVEFS_REQUIRES(mu) { return abandoned > 0 && Now() - *late.begin() >= full; }
  std::string DescribeStall() const CURVEFS_REQUIRES(mu) {
    return fmt::format("the disk of {} has not responded for {}", path,
                       FormatDuration(Now() - *late.begin()));
  }

  void StartHelper() CURVEFS_REQUIRES(mu) {
    ++helpers;
    std::thread([self = shared_from_this()] { self->RunHelper(); }).detach();
  }

  void RunHelper() {
    ::pthread_setname_np(::pthread_self(), "cfs-disk");
    RelockableMutexLock lock(mu);
    for (;;) {
      ++idle;
      const SteadyTime until = Now() + kHelperIdleTime;
      while (queue.empty() && !stopping && queued.WaitUntil(mu, until)) {
      }
      --idle;
      if (queue.empty() && released.empty()) break;
      std::shared_ptr<Job> job;
      if (!queue.empty()) {
        job = std::move(queue.front());
        queue.pop_front();
      }
      auto resources = std::exchange(released, {});
      lock.Unlock();
      resources.clear();
      if (job != nullptr) {
        call_progress = &job->progressed;
        std::exchange(job->work, nullptr)();
        call_progress = nullptr;
      }
      lock.Lock();
      if (job != nullptr) Finish(*job);
    }
    --helpers;
    changed.NotifyAll();
  }

  void Finish(Job& job) CURVEFS_REQUIRES(mu) {
    job.done = true;
    job.finished.NotifyOne();
    if (!job.is_late) return;
    late.erase(late.find(job.began));
    if (late.empty()) LogInfo("a disk responds again", {{"path", path}});
    if (!job.is_abandoned || --abandoned > 0) return;
    BeginPause("has recently stopped responding");
    stalled = false;
    changed.NotifyAll();
  }

  void BeginPause(const char* cause) CURVEFS_REQUIRES(mu) {
    const SteadyTime now = Now();
    const bool recurs = pause_cause != nullptr && now - paused_until.load() < kMaxPauseFactor * brief;
    pause = recurs ? std::min(2 * pause, kMaxPauseFactor * brief) : kMinPauseFactor * brief;
    pause_cause = cause;
    paused_until = now + pause;
  }

  void RecordRead(Duration took) CURVEFS_REQUIRES(mu) {
    const SteadyTime now = Now();
    if (now < paused_until.load()) return;
    reading_time += std::min(took, now - std::exchange(measured_until, now));
    ++reads_done;
    if (reading_time < brief && reads_done < kMinReadsPerWindow) return;
    if (reads_done < kMinReadsPerWindow) {
      LogWarning("a disk is slow and is bypassed for a while; check it",
                 {{"path", path}, {"reads", reads_done}, {"time", reading_time}});
      BeginPause("is slow");
    }
    reading_time = {};
    reads_done = 0;
  }

  bool IsUnneeded() CURVEFS_REQUIRES(mu) {
    if (required_scope == nullptr || !required_scope->unneeded_) return false;
    mu.Unlock();
    const bool unneeded = required_scope->unneeded_();
    mu.Lock();
    return unneeded;
  }

  // Returns false if the caller gives up before the job is done.
  bool Await(Job& job, Duration limit) CURVEFS_REQUIRES(mu) {
    const Duration step = std::min(kCancellationInterval, brief / 4);
    Duration waited{};
    bool cancelled = false;
    for (SteadyTime last = job.began; !job.done;) {
      if (waited >= brief && !std::exchange(job.is_late, true)) {
        if (late.empty())
          LogWarning("a disk does not respond; check it", {{"path", path}, {"waited", waited}});
        late.insert(job.began);
      }
      if (waited >= limit || (waited >= brief && (cancelled || IsUnneeded()))) break;
      if (job.done) break;
      cancelled |= !WaitUnlessCancelled(job.finished, mu, last + step);
      // A pause of this process must not count against the disk.
      const SteadyTime now = Now();
      const Duration elapsed = std::min(now - std::exchange(last, now), 2 * step);
      waited = job.progressed.exchange(false) ? Duration() : waited + elapsed;
      job.waited += elapsed;
    }
    return job.done;
  }

  const std::string path;
  const Duration brief, full;
  const Use use;
  std::atomic<bool> stalled = false;  // abandoned > 0
  std::atomic<SteadyTime> paused_until{};

  mutable Mutex mu;  // Only the log's lock is acquired after it.
  CondVar queued;
  CondVar changed;  // Signals the end of a stall or of a helper.
  std::deque<std::shared_ptr<Job>> queue CURVEFS_GUARDED_BY(mu);
  std::vector<std::shared_ptr<void>> released CURVEFS_GUARDED_BY(mu);
  size_t helpers CURVEFS_GUARDED_BY(mu) = 0, idle CURVEFS_GUARDED_BY(mu) = 0;
  bool stopping CURVEFS_GUARDED_BY(mu) = false;
  std::multiset<SteadyTime> late CURVEFS_GUARDED_BY(mu);  // When each late job began.
  size_t abandoned CURVEFS_GUARDED_BY(mu) = 0;            // abandoned <= late.size()
  Duration pause CURVEFS_GUARDED_BY(mu){};
  const char* pause_cause CURVEFS_GUARDED_BY(mu) = nullptr;
  Duration reading_time CURVEFS_GUARDED_BY(mu){};  // For how long any read was in progress.
  SteadyTime measured_until CURVEFS_GUARDED_BY(mu){};
  int reads_done CURVEFS_GUARDED_BY(mu) = 0;
};

TimedCalls::Required::Required(std::function<bool()> unneeded)
    : unneeded_(std::move(unneeded)), outer_(std::exchange(required_scope, this)) {}

TimedCalls::Required::~Required() {
  required_scope = outer_;
}

TimedCalls::TimedCalls(std::string path, DiskTimeouts timeouts, Use use)
    : state_(std::make_shared<State>(std::move(path), timeouts, use)) {}

TimedCalls::~TimedCalls() {
  State& s = *state_;
  const MutexLock lock(s.mu);
  s.stopping = true;
  s.queued.NotifyAll();
  const SteadyTime until = State::Now() + s.brief;
  while (s.helpers > 0 && s.abandoned == 0 && s.changed.WaitUntil(s.mu, until)) {
  }
}

Status TimedCalls::Execute(std::function<void()> work, bool is_read) {
  State& s = *state_;
  const bool required = s.use == Use::kRequired || required_scope != nullptr;
  const auto job = std::make_shared<State::Job>();
  job->work = std::move(work);
  const MutexLock lock(s.mu);
  while (s.abandoned > 0) {
    const bool waits = required && !s.IsDead() && !s.IsUnneeded() &&
                       (s.abandoned == 0 || WaitUnlessCancelled(s.changed, s.mu, State::Now() + s.brief / 4));
    if (!waits && s.abandoned > 0) return {Code::kUnavailable, s.DescribeStall()};
  }
  job->began = State::Now();
  s.queue.push_back(job);
  s.queue.size() > s.idle ? s.StartHelper() : s.queued.NotifyOne();
  if (s.Await(*job, required ? s.full : s.brief)) {
    if (is_read && s.use == Use::kOptional) s.RecordRead(job->waited);
    return {};
  }
  job->is_abandoned = s.stalled = true;
  ++s.abandoned;
  return {Code::kTimedOut, s.DescribeStall()};
}

Result<size_t> TimedCalls::RunRead(char* out, size_t n, std::function<Result<size_t>(char*)> read) {
  std::shared_ptr<Buffer> buffer = lent_buffer != nullptr ? *lent_buffer : nullptr;
  const bool direct = buffer != nullptr && std::less_equal()(buffer->data(), out) &&
                      std::less_equal()(out + n, buffer->data() + buffer->size());
  if (!direct) buffer = Buffer::Make(n);
  char* const target = direct ? out : buffer->data();
  Result<size_t> got =
      Run([buffer, target, read = std::move(read)] { return read(target); }, /*is_read=*/true);
  if (direct && !got && got.error() == Code::kTimedOut) lent_buffer->reset();
  if (!direct && got) std::copy_n(target, *got, out);
  return got;
}

void TimedCalls::NoteProgress() {
  if (call_progress != nullptr) *call_progress = true;
}

void TimedCalls::Release(std::shared_ptr<void> resource) {
  State& s = *state_;
  const MutexLock lock(s.mu);
  s.released.push_back(std::move(resource));
  if (s.helpers == 0) s.StartHelper();
}

bool TimedCalls::stalled() const {
  return state_->stalled;
}

bool TimedCalls::dead() const {
  const State& s = *state_;
  const MutexLock lock(s.mu);
  return s.IsDead();
}

bool TimedCalls::avoided() const {
  return state_->stalled || State::Now() < state_->paused_until.load();
}

std::string TimedCalls::CurrentProblem() const {
  const State& s = *state_;
  const MutexLock lock(s.mu);
  if (!s.late.empty()) return s.DescribeStall();
  return avoided() ? fmt::format("the disk of {} {}", s.path, s.pause_cause) : "";
}

}  // namespace curvefs
