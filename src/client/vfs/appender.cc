#include "client/vfs/appender.h"

#include <algorithm>
#include <thread>

#include "base/blocking.h"
#include "base/limits.h"
#include "client/served_caller.h"

namespace curvefs::client {
namespace {

constexpr size_t kMostGathered = kStagedInlineMax;  // of a file: so it need not wait for the object store
constexpr size_t kMostFiles = 256;                  // beyond so many nothing is gathered
constexpr Duration kFirstPause = std::chrono::microseconds(200);
constexpr Duration kLongestPause = std::chrono::milliseconds(4);
constexpr Duration kAfterFailure = std::chrono::seconds(1);

SteadyTime Now() {
  return Clock::System().Steady();
}

}  // namespace

// Keeps the file's entry in place.
class Appender::Use {
 public:
  Use(Appender& owner, InodeId inode) : owner_(owner), inode_(inode) {
    MutexLock lock(owner_.mu_);
    file_ = &owner_.files_[inode];
    ++file_->users;
    crowded_ = owner_.files_.size() > kMostFiles;
    owner_.any_ = true;
  }
  ~Use() {
    MutexLock lock(owner_.mu_);
    if (--file_->users == 0 && file_->state == File::kEmpty) owner_.files_.erase(inode_);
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

Appender::Appender(Target& target, Duration window)
    : target_(target), window_(window), later_(window, [this] { StoreDue(); }) {}

Status Appender::Append(InodeId inode, const BufferSlice& bytes, bool gather) {
  const Use use(*this, inode);
  File& file = use.file();
  const BlockingLock turn(file.mu);
  gather = gather && bytes.size <= kMostGathered / 2 && !use.crowded();
  if (!gather || !file.locked || file.gathered.size() + bytes.size > kMostGathered || Now() >= file.due)
    CURVEFS_CHECK_OK(StoreGathered(inode, file, /*wait=*/true));
  if (file.state == File::kEmpty) {
    file.perhaps_at.reset();
    if (!gather) return StoreBytes(inode, file, bytes, /*wait=*/true);
    CURVEFS_CHECK_OK(Lock(inode, file, /*wait=*/true));
    file.state = File::kGathering;
    file.due = Now() + window_;
    later_.Ask();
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
  if (file.state == File::kEmpty) return {};
  const BlockingLock turn(file.mu);
  return StoreGathered(inode, file, /*wait=*/true);
}

void Appender::Show(InodeId inode) {
  if (any_ && Use(*this, inode).file().state == File::kGathering) (void)Store(inode);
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
    if (file.state != File::kEmpty) inodes.push_back(inode);
  }
  return inodes;
}

// It waits for no other mount, which might be waiting for the lock of the next file.
void Appender::StoreDue() {
  for (const InodeId inode : Inodes()) {
    const Use use(*this, inode);
    File& file = use.file();
    if (file.mu.TryLock()) {
      if (Now() >= file.due) (void)StoreGathered(inode, file, /*wait=*/false);
      file.mu.Unlock();
    }
    if (file.state != File::kEmpty) later_.Ask();
  }
}

Status Appender::Lock(InodeId inode, File& file, bool wait) {
  for (Duration pause = kFirstPause; !file.locked; pause = std::min(pause * 2, kLongestPause)) {
    const Status s = target_.LockEnd(inode, true);
    file.locked = s.ok();
    if (s.code() != Code::kWouldBlock || !wait) return s;
    if (pause == kLongestPause && CallerWasKilled()) return Code::kInterrupted;
    AboutToBlock();
    std::this_thread::sleep_for(pause);
  }
  return {};
}

// It begins anew if the end has moved: by a write or cut of another kind, or because the lock was lost with
// its session. The lock is given back in any case.
Status Appender::StoreBytes(InodeId inode, File& file, const BufferSlice& bytes, bool wait) {
  for (;;) {
    CURVEFS_CHECK_OK(Lock(inode, file, wait));
    std::optional<uint64_t> offset;
    const auto there = file.perhaps_at ? target_.HasAt(inode, *file.perhaps_at, bytes.view()) : false;
    const Status s = !there ? there.error() : *there ? Status() : target_.StoreAtEnd(inode, bytes, &offset);
    if (offset && (s.ok() || MayHaveHappened(s.code()))) file.perhaps_at = offset;
    file.locked = false;
    const Status unlocked = target_.LockEnd(inode, false);
    if (s.code() != Code::kBusy) return s.ok() ? unlocked : s;
    if (!wait || CallerWasKilled()) return wait ? Code::kInterrupted : Code::kWouldBlock;
  }
}

Status Appender::StoreGathered(InodeId inode, File& file, bool wait) {
  if (file.state == File::kEmpty) return {};
  const Status s = StoreBytes(inode, file, BufferSlice::CopyOf(file.gathered), wait);
  const Code code = s.code();
  if (code == Code::kWouldBlock) return s;
  if (IsNoRoom(code) || code == Code::kNotFound || code == Code::kAccessDenied || code == Code::kFileTooBig) {
    target_.Refused(inode, code);
  } else if (!s.ok()) {
    file.state = File::kFailed;
    file.due = Now() + kAfterFailure;
    return s;
  }
  file.gathered.clear();
  file.state = File::kEmpty;
  return s;
}

}  // namespace curvefs::client
