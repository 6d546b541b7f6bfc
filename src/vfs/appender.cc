#include "vfs/appender.h"

#include <algorithm>

#include "base/blocking.h"
#include "client/request_context.h"

namespace curvefs::vfs {
namespace {

constexpr size_t kMaxGatheringFiles = 256;  // With more files than this, appends are not gathered.
constexpr uint32_t kMaxTimers = 16;
constexpr Duration kFirstPause = std::chrono::microseconds(200);
constexpr Duration kCheckCallerAfter =
    std::chrono::milliseconds(4);  // Then check whether the caller was killed.
constexpr Duration kLongestPause = std::chrono::milliseconds(100);

SteadyTime Now() {
  return Clock::System().Steady();
}

uint32_t TimerOf(InodeId inode) {
  return PartitionOf(inode).value % kMaxTimers;
}

}  // namespace

// Pins a file's entry in `files_`.
class Appender::Use {
 public:
  Use(Appender& owner, InodeId inode) : owner_(owner), inode_(inode) {
    MutexLock lock(owner_.mu_);
    file_ = &owner_.files_[inode];
    ++file_->users;
    crowded_ = owner_.files_.size() > kMaxGatheringFiles;
    owner_.any_ = true;
  }
  ~Use() {
    MutexLock lock(owner_.mu_);
    if (--file_->users == 0 && !file_->gathering) owner_.files_.erase(inode_);
    owner_.any_ = !owner_.files_.empty();
  }
  File& file() const { return *file_; }
  bool crowded() const { return crowded_; }

 private:
  Appender& owner_;
  const InodeId inode_;
  File* file_;
  bool crowded_;
};

// Stop all timers before any is destroyed, because a running one accesses `timers_`.
Appender::~Appender() {
  for (auto& [number, timer] : timers_) timer.Stop();
}

Status Appender::Append(InodeId inode, const BufferSlice& bytes, bool gather,
                        std::atomic<Code>* append_error) {
  const Use use(*this, inode);
  File& file = use.file();
  if (!LockUnlessCancelled(file.mu)) return CancelledError();
  const AdoptedLock file_lock(file.mu);
  gather = gather && bytes.size <= kMaxGathered / 2 && !use.crowded();
  if (!gather || !file.locked || file.gathered.size() + bytes.size > kMaxGathered || Now() >= file.due)
    RETURN_IF_ERROR(StoreGathered(inode, file, /*wait=*/true));
  if (const Code why = append_error != nullptr ? append_error->exchange(Code::kOk) : Code::kOk;
      why != Code::kOk)
    return why;
  if (!file.gathering) {
    if (!gather) return StoreBytes(inode, file, bytes, /*wait=*/true);
    RETURN_IF_ERROR(Lock(inode, file, /*wait=*/true));
    file.gathering = true;
    file.due = Now() + window_;
    StoreLater(inode);
  }
  const size_t before = file.gathered.size();
  file.gathered.resize(before + bytes.size);
  CopyOut({bytes}, file.gathered.data() + before);
  return {};
}

Status Appender::Store(InodeId inode) {
  if (!any_) return {};
  const Use use(*this, inode);
  File& file = use.file();
  if (!file.gathering) return {};
  if (!LockUnlessCancelled(file.mu)) return CancelledError();
  const AdoptedLock file_lock(file.mu);
  return StoreGathered(inode, file, /*wait=*/true);
}

Status Appender::StoreAll() {
  Status first;
  for (const InodeId inode : Inodes()) {
    if (Status s = Store(inode); first.ok()) first = std::move(s);
  }
  return first;
}

std::vector<InodeId> Appender::Inodes() {
  MutexLock lock(mu_);
  std::vector<InodeId> inodes;
  for (const auto& [inode, file] : files_) {
    if (file.gathering) inodes.push_back(inode);
  }
  return inodes;
}

void Appender::StoreLater(InodeId inode) {
  const uint32_t timer = TimerOf(inode);
  MutexLock lock(mu_);
  timers_.try_emplace(timer, window_, [this, timer] { StoreDue(timer); }).first->second.Schedule();
}

// Never waits for another mount: that mount could be waiting for the lock of the next file in this loop.
void Appender::StoreDue(uint32_t timer) {
  for (const InodeId inode : Inodes()) {
    if (TimerOf(inode) != timer) continue;
    const Use use(*this, inode);
    File& file = use.file();
    if (file.mu.TryLock()) {
      if (Now() >= file.due) (void)StoreGathered(inode, file, /*wait=*/false);
      file.mu.Unlock();
    }
    if (file.gathering) StoreLater(inode);
  }
}

// Returns kWouldBlock if another mount holds the lock, and `wait` is false or the caller was killed.
Status Appender::Lock(InodeId inode, File& file, bool wait) {
  for (const SteadyTime began = Now(); !file.locked;) {
    const Status s = target_.LockEnd(inode, true);
    file.locked = s.ok();
    // Back off in proportion to the time waited, so that many waiting mounts do not flood the leader.
    const Duration pause = std::clamp((Now() - began) / 2, kFirstPause, kLongestPause);
    if (s.code() != Code::kWouldBlock || !wait || (pause >= kCheckCallerAfter && client::CallerWasKilled()))
      return s;
    AboutToBlock();
    SleepFor(pause);
  }
  return {};
}

// Retries if the length changed, which a positioned write, a truncation or the loss of the lock with its
// session can cause. Always releases the lock.
Status Appender::StoreBytes(InodeId inode, File& file, const BufferSlice& bytes, bool wait) {
  for (;;) {
    RETURN_IF_ERROR(Lock(inode, file, wait));
    const Status s = target_.StoreAtEnd(inode, bytes);
    file.locked = false;
    (void)target_.LockEnd(inode, false);  // A failed unlock is replayed to the leader later.
    if (s.code() != Code::kBusy) return s;
    if (!wait || client::CallerWasKilled()) return Code::kWouldBlock;
  }
}

Status Appender::StoreGathered(InodeId inode, File& file, bool wait) {
  if (!file.gathering) return {};
  client::LetKilledCallerWait();
  const Status s = StoreBytes(inode, file, BufferSlice::CopyOf(file.gathered), wait);
  if (s.code() == Code::kWouldBlock) return s;
  if (!s.ok()) target_.OnAppendsDropped(inode, s);
  file.gathered.clear();
  file.gathering = false;
  return {};
}

}  // namespace curvefs::vfs
