#include "client/vfs/appender.h"

#include <algorithm>

#include "client/meta/request_context.h"
#include "common/base/blocking.h"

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

// Stop all timers before any is destroyed, because a running one accesses `timers_`.
void Appender::Stop() {
  mu_.AssertHeld();  // Only Append adds a timer.
  for (auto& [number, timer] : timers_) timer.Stop();
}

Status Appender::Append(Node& node, HandleId handle, const BufferSlice& bytes, bool gather) {
  if (!LockUnlessCancelled(node.appends.mu)) return CancelledError();
  const AdoptedLock file_lock(node.appends.mu);
  gather =
      gather && bytes.size <= kMaxGathered / 2 && (node.appends.gathering || count_ < kMaxGatheringFiles);
  // After a loss, the gathered appends must be dropped without this one.
  if (!gather || !node.appends.locked || node.appends.gathered.size() + bytes.size > kMaxGathered ||
      Now() >= node.appends.due || node.GetUncommitted().discards != node.appends.discards)
    RETURN_IF_ERROR(StoreGathered(node, /*wait=*/true));
  ASSIGN_OR_RETURN(const uint64_t discards, node.BeginWrite(handle));
  if (!node.appends.gathering) {
    node.appends.discards = discards;
    if (!gather) return StoreBytes(node, bytes, /*wait=*/true);
    RETURN_IF_ERROR(Lock(node, /*wait=*/true));
    node.appends.gathering = true;
    node.appends.due = Now() + window_;
    const MutexLock lock(mu_);
    gathering_.push_back(nodes_.Activate(node.id));
    ++count_;
    StoreLater(node.id);
  }
  const size_t before = node.appends.gathered.size();
  node.appends.gathered.resize(before + bytes.size);
  CopyOut({bytes}, node.appends.gathered.data() + before);
  return {};
}

Status Appender::Store(Node& node) {
  if (!node.appends.gathering) return {};
  if (!LockUnlessCancelled(node.appends.mu)) return CancelledError();
  const AdoptedLock file_lock(node.appends.mu);
  return StoreGathered(node, /*wait=*/true);
}

Status Appender::StoreAll() {
  Status first;
  for (const NodeRef& node : ListGathering()) {
    if (Status s = Store(*node); first.ok()) first = std::move(s);
  }
  return first;
}

std::vector<NodeRef> Appender::ListGathering() {
  const MutexLock lock(mu_);
  std::vector<NodeRef> nodes;
  for (const NodeRef& node : gathering_) nodes.push_back(nodes_.Activate(node->id));
  return nodes;
}

void Appender::StoreLater(InodeId inode) {
  const uint32_t timer = TimerOf(inode);
  timers_.try_emplace(timer, window_, [this, timer] { StoreDue(timer); }).first->second.Schedule();
}

// Never waits for another mount: that mount could be waiting for the lock of the next file in this loop.
void Appender::StoreDue(uint32_t timer) {
  for (const NodeRef& ref : ListGathering()) {
    Node& node = *ref;
    if (TimerOf(node.id) != timer) continue;
    if (node.appends.mu.TryLock()) {
      if (Now() >= node.appends.due) (void)StoreGathered(node, /*wait=*/false);
      node.appends.mu.Unlock();
    }
    const MutexLock lock(mu_);
    if (node.appends.gathering) StoreLater(node.id);
  }
}

// Returns kWouldBlock if another mount holds the lock, and `wait` is false or the caller was killed.
Status Appender::Lock(Node& node, bool wait) {
  for (const SteadyTime began = Now(); !node.appends.locked;) {
    const Status s = target_.LockEnd(node.id, true);
    node.appends.locked = s.ok();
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
Status Appender::StoreBytes(Node& node, const BufferSlice& bytes, bool wait) {
  for (;;) {
    RETURN_IF_ERROR(Lock(node, wait));
    const Status s = target_.StoreAtEnd(node, bytes, node.appends.discards, node.appends.gathering);
    node.appends.locked = false;
    (void)target_.LockEnd(node.id, false);  // A failed unlock is replayed to the leader later.
    if (s.code() != Code::kBusy) return s;
    if (!wait || client::CallerWasKilled()) return Code::kWouldBlock;
  }
}

Status Appender::StoreGathered(Node& node, bool wait) {
  if (!node.appends.gathering) return {};
  client::LetKilledCallerWait();
  const Status s = StoreBytes(node, BufferSlice::CopyOf(node.appends.gathered), wait);
  if (s.code() == Code::kWouldBlock) return s;
  if (!s.ok()) {
    nodes_.RecordLoss(node, {Loss::Kind::kWrite, "acknowledged appends could not be stored",
                             IsOutOfSpace(s.code()) ? s.code() : Code::kIo});
  }
  node.appends.gathered = {};
  node.appends.gathering = false;
  const MutexLock lock(mu_);
  count_ -= std::erase_if(gathering_, [&](const NodeRef& listed) { return listed.get() == &node; });
  return {};
}

}  // namespace curvefs::vfs
