#include "client/meta/cache/access_times.h"

#include <algorithm>
#include <utility>

#include "common/base/cancellation.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

constexpr int kMaxUpdatesPerRequest = 2'000;  // The server's limit per request.
constexpr Duration kFinishTimeout = std::chrono::seconds(2);

}  // namespace

AccessTimes::AccessTimes(CopysetClient& copyset, Duration delay)
    : copyset_(copyset), send_task_(delay, [this] { Send(Duration()); }) {}

void AccessTimes::Note(InodeId inode, Timestamp time) {
  MutexLock lock(mu_);
  std::optional<Timestamp>& noted = table_.FindOrAdd(inode).unsent_atime;
  if (!noted) queue_.push_back(inode);
  noted = std::max(noted.value_or(time), time);
  any_ = true;
  if (queue_.size() >= kMaxUpdatesPerRequest) {
    send_task_.FlushNow();
  } else {
    send_task_.Schedule();
  }
}

void AccessTimes::Apply(meta::Inode* inode) {
  if (!any_.load(std::memory_order_relaxed)) return;
  MutexLock lock(mu_);
  table_.Get(inode->id).ApplyAccessTime(inode);
}

void AccessTimes::Forget(InodeId inode) {
  if (!any_.load(std::memory_order_relaxed)) return;
  MutexLock lock(mu_);
  table_.Update(inode, [](CachedInode& entry) { entry.unsent_atime.reset(); });
  while (table_.Get(inode).sent_atime && WaitUnlessCancelled(sent_, mu_)) {
  }
}

void AccessTimes::Finish() {
  send_task_.Stop();
  Send(kFinishTimeout);
}

// A zero `timeout` selects the CopysetClient's.
void AccessTimes::Send(Duration timeout) {
  RelockableMutexLock lock(mu_);
  for (;;) {
    proto::TouchInodesRequest request;
    for (; !queue_.empty() && request.touched_size() < kMaxUpdatesPerRequest; queue_.pop_front()) {
      CachedInode* entry = table_.Find(queue_.front());
      if (entry == nullptr || !entry->unsent_atime) continue;
      CURVEFS_CHECK(!entry->sent_atime);
      std::swap(entry->sent_atime, entry->unsent_atime);
      auto* touched = request.add_touched();
      touched->set_inode_id(queue_.front().value);
      touched->set_atime_ns(entry->sent_atime->ns);
    }
    any_ = !request.touched().empty();
    if (!any_) return;
    lock.Unlock();
    const auto response =
        copyset_.Mutate<proto::TouchInodesResponse>(proto::MetaCall::kTouchInodes, request, timeout);
    if (!response) {
      LogWarning("failed to update access times; the updates are lost",
                 {{"copyset", copyset_.copyset()}, {"error", response.error()}});
    }
    lock.Lock();
    for (const auto& touched : request.touched())
      table_.Update(InodeId(touched.inode_id()), [](CachedInode& entry) { entry.sent_atime.reset(); });
    sent_.NotifyAll();
  }
}

}  // namespace curvefs::client
